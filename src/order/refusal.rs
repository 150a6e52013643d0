//! Errors after which the balancer repeats a request, and those that follow it, through another connection.

/// Why a node has not answered a request, which another node or a later attempt can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// It has not executed the request.
    NotExecuted,
    /// It has lost the leadership, and the next leader knows whether the request was executed.
    Undecided,
    /// A long script runs. A client gets this error unless its request was on another node before.
    Busy,
    /// This attempt is not permitted; an earlier one may have been executed.
    Denied,
}

/// The refusal that a reply is.
pub fn refusal(reply: &[u8]) -> Option<Refusal> {
    const NOT_EXECUTED: [&[u8]; 8] = [
        b"LOADING the files of this node are damaged",
        b"CLUSTERDOWN the cluster is starting",
        b"LOADING Marline is loading",
        b"ERR the node is stopping",
        b"TRYAGAIN this node accepts no numbered requests yet",
        b"TRYAGAIN the shard has a new leader: the command was not executed",
        b"CLUSTERDOWN this node is ",
        b"CLUSTERDOWN removed from the cluster",
    ];
    const DENIED: [&[u8]; 6] = [
        b"NOPERM ",
        b"NOAUTH ",
        b"EXECABORT Transaction discarded because of previous errors",
        b"EXECABORT Transaction discarded because of: BUSY ",
        b"EXECABORT Transaction discarded because of: NOPERM ",
        b"EXECABORT Transaction discarded because of: NOAUTH ",
    ];
    let text = reply.strip_prefix(b"-")?;
    if text.starts_with(b"TRYAGAIN the shard has a new leader: repeat the request") {
        return Some(Refusal::Undecided);
    }
    let is_one_of = |all: &[&[u8]]| all.iter().any(|known| text.starts_with(known));
    match () {
        () if text.starts_with(b"BUSY ") => Some(Refusal::Busy),
        () if is_one_of(&DENIED) => Some(Refusal::Denied),
        () => is_one_of(&NOT_EXECUTED).then_some(Refusal::NotExecuted),
    }
}
