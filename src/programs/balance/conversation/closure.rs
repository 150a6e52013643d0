//! Why the balancer disconnects a client. The log has one line for each.

use std::fmt;

/// Why a client cannot continue, on its node or on another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closure {
    /// Its node has closed the connection on purpose.
    Killed,
    /// It has closed its side, and may not get the element that it has waited for.
    Left,
    /// Its node was lost while it had a request or a state that no other node can take over.
    NotRepeatable,
    /// Its node was lost after a part of a reply, or with messages that it had not read.
    Cut,
    /// It is a subscriber, and has a [gap](super::delivery).
    Gap,
    /// Two nodes that had the same request have ended, or have not returned in time.
    LostTwice,
    /// The next node has another reply to a request that restores its state.
    StateRejected,
    /// A write that has to be repeated is no longer permitted.
    Denied,
    /// No leader has decided on a request that was repeated.
    Undecided,
    /// No node has answered in time.
    NoNode,
    /// Its node has sent something that is no reply.
    Malformed,
    /// The cluster id that it has read is no longer that of the nodes.
    NewClusterId,
    /// Its requests without a reply exceed the limit of one client, and no reply will free their memory.
    TooManyRequests,
    /// Other clients need its memory.
    NoMemory,
}

impl fmt::Display for Closure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Closure::Killed => "its node has killed it, for CLIENT KILL or a limit on clients",
            Closure::Left => "it has closed its side of the connection before its reply",
            Closure::NotRepeatable => "its node was lost, and its request or state cannot move to another one",
            Closure::Cut => "its node was lost during a reply, or with messages that it had not read",
            Closure::Gap => "it is a subscriber, and may have missed messages",
            Closure::LostTwice => "two nodes were lost while they had its request, which may be the cause",
            Closure::StateRejected => "a node no longer accepts its login, settings, subscriptions or transaction",
            Closure::Denied => "its user has lost the permission for a write that may have been executed",
            Closure::Undecided => "the leader keeps changing, and its write may have been executed",
            Closure::NoNode => "no node has answered for ten seconds, and it has a transaction or a write that may have been executed",
            Closure::NewClusterId => "the cluster has restarted, and no longer has the id that it has read",
            Closure::TooManyRequests => "its transaction or its requests without a reply exceed the limit of one client",
            Closure::NoMemory => "the memory of the balancer is exhausted, and it is among the largest clients",
            Closure::Malformed => "its node has sent a malformed reply",
        })
    }
}
