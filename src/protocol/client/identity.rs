//! The check that a connection leads to the program's cluster, without I/O: for the balancer, tools and library.
//!
//! ```text
//!   start               every given address ─ CLUSTER ID ─▶ Answer ─▶ choose ─▶ Expected
//!   each connection     its first request   ─ CLUSTER ID ─▶ Answer ─▶ Expected::check ─▶ requests, or the next address
//! ```
//!
//! A running node never changes its cluster, so one answer holds as long as the connection. `CLUSTER ID` needs no
//! login. A member of a cluster is also asked for its [`Details`], by which the [choice](super::choice) recognizes
//! recoveries and restarts.

use std::str::FromStr;

use super::cluster_id::{ClusterId, WrongCluster};
use super::error::TOO_MANY_CLIENTS;
use crate::wire::decode::Value;

/// The request for the id.
pub const QUESTION: &[u8] = b"*2\r\n$7\r\nCLUSTER\r\n$2\r\nID\r\n";
/// The request for the [`Details`].
pub const DETAILS_QUESTION: &[u8] = b"*3\r\n$7\r\nCLUSTER\r\n$2\r\nID\r\n$7\r\nDETAILS\r\n";
/// The header with the id in a node's response to `GET /healthz`; [`NO_ID`] while the node has none.
pub const HEADER: &str = "Marline-Cluster-Id";
/// The value of [`HEADER`] while a node loads its data or waits for its cluster.
pub const NO_ID: &str = "none";

/// What a member reports beside its id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    /// The clusters that recoveries have replaced by its own.
    pub former: Vec<ClusterId>,
    /// Whether it runs with `--data none`.
    pub is_in_memory: bool,
}

impl Details {
    /// Reads the reply to [`DETAILS_QUESTION`].
    pub fn of_reply(reply: &Value) -> Details {
        let mut lines = reply.text().unwrap_or_default().lines();
        let former = lines
            .clone()
            .filter_map(|line| line.strip_prefix("replaces ")?.parse().ok());
        Details {
            former: former.collect(),
            is_in_memory: lines.any(|line| line == "data none"),
        }
    }

    /// The reply to [`DETAILS_QUESTION`] of a node with this id.
    pub fn text(&self, id: ClusterId) -> String {
        let data = if self.is_in_memory { "none" } else { "disk" };
        let mut text = format!("id {id}\ndata {data}\n");
        text.extend(self.former.iter().map(|it| format!("replaces {it}\n")));
        text
    }
}

/// The result of asking an address for its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The id of a standalone node, or of a member that was not asked for more.
    Id(ClusterId),
    Member(ClusterId, Details),
    /// The error of a node that has no id yet: it loads its data, or waits for its cluster.
    NotReady(Vec<u8>),
    /// A server without ids, such as Redis.
    Anonymous,
    /// No reply.
    Unreachable,
}

impl Answer {
    pub fn id(&self) -> Option<ClusterId> {
        match self {
            Answer::Id(id) | Answer::Member(id, _) => Some(*id),
            _ => None,
        }
    }

    /// Whether it is from a member with `--data none`.
    pub(super) fn is_in_memory(&self) -> bool {
        matches!(self, Answer::Member(_, details) if details.is_in_memory)
    }

    /// Reads the reply to [`QUESTION`].
    pub fn of_reply(reply: &Value) -> Answer {
        match reply {
            Value::Error(text) if is_denial(text) || is_unsupported(text) => Answer::Anonymous,
            Value::Error(text) => Answer::NotReady(text.clone()),
            reply => Answer::of_text(reply.text()),
        }
    }

    /// Reads the value of [`HEADER`].
    pub fn of_header(value: &str) -> Answer {
        match value {
            NO_ID => Answer::NotReady(b"CLUSTERDOWN this node has no cluster id yet".to_vec()),
            id => Answer::of_text(Some(id)),
        }
    }

    /// Asks a server through `call`, which returns the reply to a request.
    pub fn ask<E>(mut call: impl FnMut(&[u8]) -> Result<Value, E>) -> Result<Answer, E> {
        match Answer::of_reply(&call(QUESTION)?) {
            Answer::Id(id) if !id.is_standalone() => {
                let details = Details::of_reply(&call(DETAILS_QUESTION)?);
                Ok(Answer::Member(id, details))
            }
            answer => Ok(answer),
        }
    }

    /// The error with which the server has refused the connection itself, and closes it.
    pub fn rejection(&self) -> Option<&[u8]> {
        match self {
            Answer::NotReady(text) if is_rejection(text) => Some(text),
            _ => None,
        }
    }

    fn of_text(id: Option<&str>) -> Answer {
        let id = id.and_then(|id| id.parse().ok());
        id.map_or(Answer::Anonymous, Answer::Id)
    }
}

fn is_denial(error: &[u8]) -> bool {
    error.starts_with(b"NOAUTH") || error.starts_with(b"NOPERM")
}

fn is_rejection(error: &[u8]) -> bool {
    error == TOO_MANY_CLIENTS
        || error.starts_with(b"DENIED")
        || error.starts_with(b"ERR this port is for HTTP")
}

fn is_unsupported(error: &[u8]) -> bool {
    error.starts_with(b"ERR") && !is_rejection(error)
}

/// Why a connection must not be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The node has no id yet, and has returned this error.
    NotReady(Vec<u8>),
    Wrong(WrongCluster),
}

/// The cluster that a program uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Expected {
    /// The one that its addresses will [select](choose).
    #[default]
    Undecided,
    /// The first one that reports an id. So far the program has met only servers without one.
    First,
    Id(ClusterId),
    /// The user has turned the check off.
    Any,
}

impl Expected {
    /// Checks the answer on a connection, and keeps its id if that is the first one, or that of a node that has grown.
    pub fn check(&mut self, answer: &Answer) -> Result<(), Refusal> {
        let foreign = |expected, found| Refusal::Wrong(WrongCluster::Foreign { expected, found });
        match (*self, answer) {
            (Expected::Any, _) => {}
            (_, Answer::NotReady(error)) => return Err(Refusal::NotReady(error.clone())),
            (Expected::Id(own), Answer::Id(id) | Answer::Member(id, _)) if !own.matches(*id) => {
                return Err(foreign(own, Some(*id)));
            }
            (Expected::Id(own), Answer::Anonymous) => return Err(foreign(own, None)),
            (Expected::Undecided, Answer::Id(id)) if id.is_standalone() => {
                return Err(Refusal::NotReady(UNCONFIRMED.into()));
            }
            (Expected::Undecided, _) | (_, Answer::Unreachable) => {
                return Err(Refusal::NotReady(UNDECIDED.into()));
            }
            (_, Answer::Id(id) | Answer::Member(id, _)) => *self = Expected::Id(*id),
            (_, Answer::Anonymous) => {}
        }
        Ok(())
    }

    /// The id, if it is known.
    pub fn id(self) -> Option<ClusterId> {
        match self {
            Expected::Id(id) => Some(id),
            _ => None,
        }
    }
}

/// The error for a standalone node that lacks the majority which [`choose`] demands.
pub const UNCONFIRMED: &str = "CLUSTERDOWN only a standalone node is ready among several addresses, and it may be a \
    member that has lost its data: to use it, give only its address, or --cluster-id any";
/// The error for any other node while no cluster is chosen.
pub const UNDECIDED: &str = "CLUSTERDOWN the other addresses have not reported their cluster yet";

/// Parses the value of `--cluster-id`.
impl FromStr for Expected {
    type Err = String;

    fn from_str(text: &str) -> Result<Expected, String> {
        match text {
            "any" => Ok(Expected::Any),
            id => id.parse().map(Expected::Id).map_err(|_| {
                format!("--cluster-id needs the reply of CLUSTER ID, or any, not '{text}'")
            }),
        }
    }
}

/// Selects the cluster of the addresses that a program was given. `None` in `answers`: that address has not been asked,
/// or its reply is pending.
///
/// The cluster is the one that more than half of the addresses report, or else the only one that any reports. A
/// standalone node needs that majority among three or more addresses, and while another node is not ready: it may be a
/// member that has lost its disk.
///
/// # Errors
/// All addresses have answered, and have reported several clusters without such a majority.
pub fn choose(answers: &[(String, Option<Answer>)]) -> Result<Expected, WrongCluster> {
    let ids = answers
        .iter()
        .filter_map(|(address, answer)| Some((address.clone(), answer.as_ref()?.id()?)));
    let ids: Vec<(String, ClusterId)> = ids.collect();
    // A node may have answered just before it has grown.
    let votes = |id: ClusterId| ids.iter().filter(|(_, it)| it.matches(id)).count();
    let best = ids.iter().map(|(_, id)| *id).max_by_key(|&id| votes(id));
    let has = |fits: fn(&Answer) -> bool| answers.iter().flat_map(|(_, it)| it).any(fits);
    let may_be_cluster = answers.len() > 2 || has(|it| matches!(it, Answer::NotReady(_)));
    Ok(match best {
        Some(id) if 2 * votes(id) > answers.len() => Expected::Id(id),
        _ if answers.iter().any(|(_, answer)| answer.is_none()) => Expected::Undecided,
        Some(id) if votes(id) < ids.len() => return Err(WrongCluster::Ambiguous(ids)),
        Some(id) if id.is_standalone() && may_be_cluster => Expected::Undecided,
        Some(id) => Expected::Id(id),
        None if has(|it| matches!(it, Answer::Anonymous)) => Expected::First,
        None => Expected::Undecided,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "aaaaaaaa00000001";
    const B: &str = "bbbbbbbb00000001";
    const ALONE: &str = "cccccccc";

    fn answer(word: &str) -> Option<Answer> {
        match word {
            "?" => None,
            "down" => Some(Answer::Unreachable),
            "loading" => Some(Answer::NotReady(b"LOADING".to_vec())),
            word => Some(Answer::of_text(Some(word))),
        }
    }

    fn chosen(words: &[&str]) -> Option<Expected> {
        let answers = words.iter().map(|word| (String::new(), answer(word)));
        choose(&answers.collect::<Vec<_>>()).ok()
    }

    #[test]
    fn the_majority_of_the_addresses_or_their_only_cluster_is_chosen() {
        let cases: [(&[&str], Option<Expected>); 14] = [
            (&[A], A.parse().ok()),
            (&[A, A, "?"], A.parse().ok()),
            (&[ALONE, A, A], A.parse().ok()),
            (&[A, "down", "loading"], A.parse().ok()),
            (&["aaaaaaaa", A], A.parse().ok()),
            (&["redis", A], A.parse().ok()),
            (&["down", ALONE], ALONE.parse().ok()),
            (&[B, "?", "?"], Some(Expected::Undecided)),
            (&[ALONE, "loading", "down"], Some(Expected::Undecided)),
            (&[ALONE, "down", "down"], Some(Expected::Undecided)),
            (&["down", "loading"], Some(Expected::Undecided)),
            (&["redis", "down"], Some(Expected::First)),
            (&[A, B], None),
            (&[ALONE, A, "down"], None),
        ];
        for (words, expected) in cases {
            assert_eq!(chosen(words), expected, "{words:?}");
        }
    }

    #[test]
    fn the_first_id_is_kept_and_follows_only_the_growth_of_its_node() {
        let mut expected = Expected::First;
        let steps = [
            ("redis", true),
            ("aaaaaaaa", true),
            ("redis", false),
            (B, false),
            (A, true),
            ("aaaaaaaa", false),
            ("aaaaaaaa00000002", false),
            ("loading", false),
        ];
        for (word, is_accepted) in steps {
            let result = expected.check(&answer(word).unwrap());
            assert_eq!(result.is_ok(), is_accepted, "{word}");
        }
        assert_eq!(expected.id(), A.parse().ok());
    }
}
