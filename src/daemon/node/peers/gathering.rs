//! Gatherings: requests to several shards whose replies are needed together.
//!
//! ```text
//!   request ─┬─▶ part 0 ─▶ reply ─┬─▶ split command: merged, and sent to its client
//!            └─▶ part 1 ─▶ reply ─┘   poll: kept, until the unit that waits has ended
//! ```
//!
//! A part that fails has its error as its reply, so every gathering becomes complete.

use std::collections::{BTreeMap, BTreeSet};

use super::merge::{self, Merge};
use crate::command::session::RequestId;
use crate::node::clients::ticket::Ticket;
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::id::ConnId;
use crate::wire::decode::Value;
use crate::wire::reply;

/// The reply if the outcome of a part is unknown.
const UNKNOWN: &str = "UNKNOWN a node that leads one of the shards was lost: in any shard the write was either applied or never will be";
/// Appended to the error of a part that writes.
const IN_ONE_SHARD: &[u8] = b" in that shard; other shards may have executed their part";

/// What a poll is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topic {
    /// All keys after so many steps. The next step waits for it.
    Keys(u64),
    /// The deletion of the documents of an index.
    Purge,
    /// Earlier attempts of a request in these shards.
    Request(RequestId, BTreeSet<u16>),
    /// The sizes of so many shards.
    Sizes(u16),
    /// A query on an index.
    Search,
    /// What the replicas of this node must have applied before they are read.
    CatchUp,
}

/// What the replies of a gathering are for.
pub enum Purpose {
    /// A client's command that was split.
    Split {
        /// The client that waits.
        ticket: Ticket,
        /// Whether the command writes.
        is_write: bool,
        /// Makes the reply to the command.
        merge: Merge,
    },
    /// A poll of the leader of a shard.
    Poll(Topic),
}

/// The replies to some parts.
pub struct Gathering {
    purpose: Purpose,
    /// By part; empty until it has arrived.
    pub replies: Vec<Vec<u8>>,
    outcomes: Vec<Outcome>,
    missing: usize,
}

impl Gathering {
    /// Whether all parts have their replies.
    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Whether all replies so far are results, and none reports a failure of the cluster.
    pub fn is_executed(&self) -> bool {
        self.outcomes.iter().all(|&it| it == Outcome::Executed)
    }

    /// The topic, if it is a poll.
    pub fn topic(&self) -> Option<&Topic> {
        match &self.purpose {
            Purpose::Poll(topic) => Some(topic),
            Purpose::Split { .. } => None,
        }
    }

    /// The decoded replies.
    ///
    /// # Errors
    /// The most severe error among them, with its outcome.
    pub fn values(&self) -> Result<Vec<Value>, (Outcome, Vec<u8>)> {
        debug_assert!(self.is_complete());
        let values: Vec<Value> = self.replies.iter().map(|it| merge::decode(it)).collect();
        let errors =
            values
                .iter()
                .zip(&self.outcomes)
                .filter_map(|(value, &outcome)| match value {
                    Value::Error(text) => Some((outcome, text)),
                    _ => None,
                });
        match errors
            .rev()
            .max_by_key(|&(outcome, text)| severity(outcome, text))
        {
            Some((outcome, text)) => Err((outcome, text.clone())),
            None => Ok(values),
        }
    }

    /// The client of a split command, with the outcome and the reply.
    fn finish(self) -> Option<(Ticket, Outcome, Vec<u8>)> {
        let values = self.values();
        drop(self.replies);
        let Purpose::Split {
            ticket,
            is_write,
            merge,
        } = self.purpose
        else {
            return None;
        };
        let (outcome, error) = match values {
            Ok(values) => {
                let merged = reply::encoded(ticket.format, |it| merge(values, it));
                return Some((ticket, Outcome::Executed, merged));
            }
            Err(error) if !is_write => error,
            Err((Outcome::Unknown, _)) => (Outcome::Unknown, UNKNOWN.into()),
            // The other shards keep the replies of their parts.
            Err((Outcome::Refused(Refusal::Unavailable), text)) => {
                (Outcome::Undecided, [&text, IN_ONE_SHARD].concat())
            }
            Err((_, text)) => (Outcome::Executed, [&text, IN_ONE_SHARD].concat()),
        };
        Some((
            ticket,
            outcome,
            reply::encoded(ticket.format, |it| it.error_bytes(&error)),
        ))
    }
}

/// Severity of the error of a part: the most severe one is the reply. No part is a script, so the code is the node's.
fn severity(outcome: Outcome, text: &[u8]) -> u8 {
    match text.split(|&byte| byte == b' ').next() {
        _ if outcome == Outcome::Unknown => 4,
        Some(b"UNKNOWN") => 3,
        Some(b"CLUSTERDOWN") => 2,
        Some(b"TRYAGAIN") => 1,
        _ => 0,
    }
}

/// The gatherings of a node. A token is never used again, so a late reply to a poll that has ended finds none.
#[derive(Default)]
pub struct Gatherings {
    by_token: BTreeMap<u64, Gathering>,
    last_token: u64,
}

impl Gatherings {
    /// Adds one with so many parts, and returns its token.
    pub fn begin(&mut self, purpose: Purpose, parts: usize) -> u64 {
        let gathering = Gathering {
            purpose,
            replies: vec![Vec::new(); parts],
            outcomes: vec![Outcome::Executed; parts],
            missing: parts,
        };
        self.last_token += 1;
        self.by_token.insert(self.last_token, gathering);
        self.last_token
    }

    /// Adds the reply to a part. If that completes a split command, returns its client, its outcome and its reply.
    pub fn add(
        &mut self,
        (token, part): (u64, usize),
        (outcome, reply): (Outcome, &[u8]),
    ) -> Option<(Ticket, Outcome, Vec<u8>)> {
        let gathering = self.by_token.get_mut(&token)?;
        assert!(gathering.replies[part].is_empty(), "a part has one reply");
        (gathering.replies[part], gathering.outcomes[part]) = (reply.to_vec(), outcome);
        gathering.missing -= 1;
        match gathering.is_complete() && gathering.topic().is_none() {
            true => self.remove(token)?.finish(),
            false => None,
        }
    }

    /// The gathering with a token, unless it has ended.
    pub fn get(&self, token: u64) -> Option<&Gathering> {
        self.by_token.get(&token)
    }

    /// Ends a gathering.
    pub fn remove(&mut self, token: u64) -> Option<Gathering> {
        self.by_token.remove(&token)
    }

    /// The client that waits for a split command.
    pub fn client(&self, token: u64) -> Option<ConnId> {
        match self.get(token)?.purpose {
            Purpose::Split { ticket, .. } => Some(ticket.conn),
            Purpose::Poll(_) => None,
        }
    }

    /// All that have not ended.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Gathering> {
        self.by_token.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_the_most_severe_error() {
        let texts = ["ERR x", "TRYAGAIN x", "CLUSTERDOWN x", "UNKNOWN x"];
        assert!(texts.is_sorted_by_key(|text| severity(Outcome::Executed, text.as_bytes())));
        assert!(
            severity(Outcome::Unknown, b"UNKNOWN x") > severity(Outcome::Executed, b"UNKNOWN x")
        );
    }

    #[test]
    fn a_late_reply_to_a_poll_that_has_ended_reaches_no_other_gathering() {
        let mut all = Gatherings::default();
        let ended = all.begin(Purpose::Poll(Topic::Sizes(1)), 1);
        all.remove(ended);
        let token = all.begin(Purpose::Poll(Topic::Sizes(2)), 2);
        all.add((ended, 0), (Outcome::Executed, b":7\r\n"));
        all.add((token, 1), (Outcome::Executed, b":2\r\n"));
        assert!(!all.get(token).unwrap().is_complete());
        all.add((token, 0), (Outcome::Executed, b":1\r\n"));
        assert_eq!(
            all.get(token).unwrap().values(),
            Ok(vec![Value::Int(1), Value::Int(2)])
        );
    }
}
