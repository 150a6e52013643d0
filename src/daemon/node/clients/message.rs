//! Messages to sessions.

/// A message to a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// The reason to wait has passed: retry.
    Resume,
    /// All pending replies of the client are sent.
    Drained,
    /// The client is [being disconnected](super::closing): its remaining requests get errors.
    Refuse,
    /// Replies have to be [converted](super::pending::PendingReplies::unconverted).
    Replied,
    /// A task has finished.
    Done(TaskResult),
    /// The time of a [`Wait`](crate::node::context::Wait) has come.
    TimeReached,
}

/// The result of a task, as a reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskResult {
    /// `OK`.
    Ok,
    /// An error.
    Error(String),
    /// A number.
    Count(usize),
    /// A string.
    Bulk(Vec<u8>),
    /// The reply was sent already.
    Sent,
    /// A map of maps.
    Fields(Vec<(String, Vec<(&'static str, String)>)>),
}
