//! What has become of a request. The outcome travels beside the reply, because a script can return any text.
//!
//! ```text
//!   executor ── outcome, reply ──▶ held ──▶ response to another node ──▶ mark, reply ──▶ balancer, client library
//! ```
//!
//! Code decides by the outcome, never by the text. Only the replies before a connection has marks have none: see
//! [`of_text`].

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Outcome {
    /// The reply is its result, which may be an error. A kept reply counts as executed.
    #[default]
    Executed,
    /// It has no effect, and the error is its final reply.
    Failed,
    /// This attempt has no effect.
    Refused(Refusal),
    /// The node has lost the leadership, and the next leader knows whether the request was executed.
    Undecided,
    /// It was executed or never will be.
    Unknown,
    /// A blocking command has to wait in `main`. The reply has its arguments.
    Referred,
}

/// Why a node has not executed a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The node starts, stops, is no member or no longer leads. Another one can execute the request.
    Unavailable,
    /// A long script runs. A client gets this error unless its request was on another node before.
    Busy,
    /// This attempt is not permitted; an earlier one may have been executed.
    Denied,
    /// The balancer has given up the connection of the request.
    Fenced,
    /// The log had no space for its batch.
    NoSpace,
}

/// The code of each outcome in frames and marks. Codes never change their meaning.
const CODES: [(u8, Outcome); 10] = [
    (b'e', Outcome::Executed),
    (b'f', Outcome::Failed),
    (b'u', Outcome::Refused(Refusal::Unavailable)),
    (b'b', Outcome::Refused(Refusal::Busy)),
    (b'd', Outcome::Refused(Refusal::Denied)),
    (b'g', Outcome::Refused(Refusal::Fenced)),
    (b's', Outcome::Refused(Refusal::NoSpace)),
    (b'n', Outcome::Undecided),
    (b'x', Outcome::Unknown),
    (b'm', Outcome::Referred),
];

impl Outcome {
    /// Its code in frames and marks.
    #[inline]
    pub fn code(self) -> u8 {
        let row = CODES.iter().find(|(_, outcome)| *outcome == self);
        row.expect("each outcome has a code").0
    }

    /// The outcome with this code.
    #[inline]
    pub fn from_code(code: u8) -> Option<Outcome> {
        let row = CODES.iter().find(|(known, _)| *known == code);
        row.map(|&(_, outcome)| outcome)
    }

    /// Whether a balancer sends the request to another node, and with it those that follow.
    pub fn moves_client(self) -> bool {
        matches!(
            self,
            Outcome::Refused(Refusal::Unavailable) | Outcome::Undecided
        )
    }
}

/// An error that is not the result of an execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure<'t> {
    /// What has become of the request.
    pub outcome: Outcome,
    /// The error, beginning with its code.
    pub text: &'t str,
}

impl<'t> Failure<'t> {
    /// An error with this outcome.
    pub const fn new(outcome: Outcome, text: &'t str) -> Self {
        Failure { outcome, text }
    }

    /// The final reply to a request that has no effect.
    pub const fn failed(text: &'t str) -> Self {
        Failure::new(Outcome::Failed, text)
    }

    /// The error of an attempt that has no effect.
    pub const fn refused(reason: Refusal, text: &'t str) -> Self {
        Failure::new(Outcome::Refused(reason), text)
    }

    /// The error of a node that cannot execute a request now, although another one can.
    pub const fn unavailable(text: &'t str) -> Self {
        Failure::refused(Refusal::Unavailable, text)
    }
}

/// The beginnings of the errors of nodes, with their outcomes. The first match counts.
const ERRORS: [(&str, Outcome); 23] = {
    use Outcome::{Failed, Refused, Undecided, Unknown};
    use Refusal::{Busy, Denied, Fenced, NoSpace, Unavailable};
    const AWAY: Outcome = Refused(Unavailable);
    [
        ("LOADING the files of this node are damaged", AWAY),
        ("LOADING Marline is loading", AWAY),
        ("CLUSTERDOWN the cluster is starting", AWAY),
        ("CLUSTERDOWN this node is ", AWAY),
        ("CLUSTERDOWN removed from the cluster", AWAY),
        ("ERR the node is stopping", AWAY),
        ("TRYAGAIN this node accepts no numbered requests yet", AWAY),
        ("TRYAGAIN the shard has a new leader: the command was", AWAY),
        ("TRYAGAIN the shard has a new leader: repeat", Undecided),
        ("BUSY ", Refused(Busy)),
        ("NOPERM ", Refused(Denied)),
        ("NOAUTH ", Refused(Denied)),
        (
            "EXECABORT Transaction discarded because of previous",
            Refused(Denied),
        ),
        (
            "EXECABORT Transaction discarded because of: BUSY ",
            Refused(Denied),
        ),
        (
            "EXECABORT Transaction discarded because of: NOPERM ",
            Refused(Denied),
        ),
        (
            "EXECABORT Transaction discarded because of: NOAUTH ",
            Refused(Denied),
        ),
        (
            "ERR the balancer has closed the connection of this command",
            Refused(Fenced),
        ),
        ("NOSPACE ", Refused(NoSpace)),
        (
            "UNKNOWN the leader of the shard was lost: the write",
            Unknown,
        ),
        (
            "UNKNOWN a node that leads one of the shards was lost",
            Unknown,
        ),
        ("CLUSTERDOWN ", Failed),
        ("TRYAGAIN ", Failed),
        ("OOM ", Failed),
    ]
};

/// The outcome of a reply that has no mark, judged by its text. A script can mislead it.
pub fn of_text(reply: &[u8]) -> Outcome {
    let text = (reply.strip_prefix(b"-")).or_else(|| reply.strip_prefix(b"{\"error\":\""));
    let known = text.and_then(|text| {
        (ERRORS.iter()).find(|(beginning, _)| text.starts_with(beginning.as_bytes()))
    });
    known.map_or(Outcome::Executed, |&(_, outcome)| outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outcome_is_found_by_its_code() {
        for (code, outcome) in CODES {
            assert_eq!(outcome.code(), code);
            assert_eq!(Outcome::from_code(code), Some(outcome));
        }
        assert_eq!(Outcome::from_code(b'?'), None);
    }

    #[test]
    fn errors_without_marks_are_recognized_in_every_format() {
        let unknown = "UNKNOWN the leader of the shard was lost: the write was either applied or never will be";
        for reply in [
            format!("-{unknown}\r\n"),
            format!("-{unknown}\n"),
            format!("{{\"error\":\"{unknown}\"}}\n"),
        ] {
            assert_eq!(of_text(reply.as_bytes()), Outcome::Unknown, "{reply}");
        }
        for reply in ["+BUSY now\r\n", "-5\n", "-ERR syntax error\r\n", ""] {
            assert_eq!(of_text(reply.as_bytes()), Outcome::Executed, "{reply}");
        }
    }
}
