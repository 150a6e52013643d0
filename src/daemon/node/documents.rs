//! The JSON commands that wait for [another thread](crate::exec::documents).

use std::sync::Arc;

use super::tasks::Task;
use crate::reactor::timer::Nanos;
use crate::store::modules::Rejection;
use crate::store::modules::json::detached::{Detached, Output};
use crate::store::working::Refused;

/// A command that has run.
pub struct Finished {
    /// The command, with its patches.
    pub command: Detached,
    /// Its reply.
    pub output: Result<Output, Rejection>,
    /// The memory that it has lacked, if that is its error.
    pub refused: Option<Refused>,
    /// The [baseline](super::Waiting::baseline), which is dropped last.
    pub baseline: Arc<usize>,
}

/// The work for one request.
pub struct Job {
    /// Its task.
    pub task: Task,
    /// Of a read whose result stays valid when its keys change: the term in which it has read them.
    pub read_in_term: Option<u64>,
    /// Its result, when the other thread has ended.
    pub result: Option<Finished>,
    /// When that result is dropped if the request has not run again.
    pub expires_at: Nanos,
}
