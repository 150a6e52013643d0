//! Replies to the parts of a command that was split over several shards, and their combination.

use crate::command::session::RequestId;
use crate::order::outcome::{Outcome, Refusal};
use crate::testing::failpoint::{self, Point};
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::reply::Reply;

use crate::node::clients::ticket::Ticket;

/// Longest value in the reply to a part, in bytes.
const TEXT_BYTES_MAX: usize = 2 << 30;
/// The reply if the outcome of a part is unknown.
const UNKNOWN: &str = "UNKNOWN a node that leads one of the shards was lost: in any shard the write was either applied or never will be";
/// The reply if that of a part cannot be decoded.
pub const MALFORMED: &str = "ERR malformed reply from another node";
/// Appended to the error of a part that writes.
const IN_ONE_SHARD: &[u8] = b" in that shard; other shards may have executed their part";

/// A split command whose parts are pending.
pub struct Gathering {
    /// The client that waits.
    pub reply: Ticket,
    /// The database of the command.
    pub db: u8,
    /// Flags of the requests.
    pub flags: u8,
    /// The id that its client has chosen, which all parts share.
    pub id: Option<RequestId>,
    /// Whether the command writes.
    pub is_write: bool,
    /// Number of unanswered parts.
    pub parts_left: usize,
    /// The most severe error so far, with its outcome.
    pub error: Option<(Outcome, Vec<u8>)>,
    /// The combination of the replies so far.
    pub combined: Combined,
}

/// The combined replies of the parts.
pub enum Combined {
    /// Their sum.
    Sum(i64),
    /// Values in the order of the keys.
    Values {
        /// By key: the part that holds it.
        part_of_key: Vec<u16>,
        /// By part.
        values: Vec<std::vec::IntoIter<Value>>,
    },
    /// The least number of WAIT, or the two of WAITAOF.
    Least(Vec<i64>),
    /// All keys.
    Keys(Vec<Value>),
    /// `OK`.
    Ok,
    /// For MIGRATE: no part has found a key.
    NoKey,
    /// For RANDOMKEY: the number of keys of each shard.
    Sizes(Vec<u64>),
    /// The sizes of shards that were not asked, and a random key of one that was.
    Key(Vec<u64>, Option<Vec<u8>>),
}

impl AsRef<Ticket> for Gathering {
    fn as_ref(&self) -> &Ticket {
        &self.reply
    }
}

impl Gathering {
    /// Adds the reply to a part. Returns true if it was the last one.
    pub fn add(&mut self, part: usize, (outcome, reply): (Outcome, &[u8])) -> bool {
        failpoint::reach(Point::PartReceived);
        match decode(reply) {
            Value::Error(text) => {
                let is_worse = |(known, before): &(Outcome, Vec<u8>)| {
                    severity(outcome, &text) > severity(*known, before)
                };
                if self.error.as_ref().is_none_or(is_worse) {
                    self.error = Some((outcome, text));
                }
            }
            value => self.combined.add(part, value),
        }
        self.parts_left -= 1;
        self.parts_left == 0
    }

    /// The shard that is asked next for a random key, if one has to be.
    pub fn next_shard(&mut self, random: u64) -> Option<u16> {
        match self.error {
            Some(_) => None,
            None => self.combined.next_shard(random),
        }
    }

    /// The outcome and the reply to the client.
    pub fn finish(self) -> (Ticket, Outcome, Vec<u8>) {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, self.reply.format);
        let outcome = match self.error {
            None => {
                self.combined.write(&mut reply);
                Outcome::Executed
            }
            Some((outcome, text)) if !self.is_write => {
                reply.error_bytes(&text);
                outcome
            }
            Some((Outcome::Unknown, _)) => {
                reply.error(UNKNOWN);
                Outcome::Unknown
            }
            Some((outcome, text)) => {
                reply.error_bytes(&[&text, IN_ONE_SHARD].concat());
                match outcome {
                    // The other shards keep the replies of their parts.
                    Outcome::Refused(Refusal::Unavailable) => Outcome::Undecided,
                    _ => Outcome::Executed,
                }
            }
        };
        (self.reply, outcome, out)
    }
}

/// Decodes the reply of another node.
pub fn decode(reply: &[u8]) -> Value {
    let mut decoder = Decoder::new(Limits {
        text_bytes_max: TEXT_BYTES_MAX,
        ..Limits::default()
    });
    decoder.feed(reply);
    match decoder.next_value() {
        Ok(Some(value)) => value,
        _ => Value::Error(MALFORMED.into()),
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

impl Combined {
    /// Adds the reply to a part.
    pub fn add(&mut self, part: usize, value: Value) {
        match (self, value) {
            (Combined::Sum(sum), Value::Int(count)) => *sum += count,
            (Combined::Values { values, .. }, Value::Array(all)) => values[part] = all.into_iter(),
            (Combined::Least(least), value) => {
                let values = match value {
                    Value::Array(values) => values,
                    value => vec![value],
                };
                least.resize(values.len(), i64::MAX);
                for (least, value) in least.iter_mut().zip(values) {
                    *least = if let Value::Int(count) = value {
                        count.min(*least)
                    } else {
                        0
                    };
                }
            }
            (all @ Combined::NoKey, Value::Simple(text)) if text == b"OK" => *all = Combined::Ok,
            (Combined::Keys(keys), Value::Array(mut all)) => keys.append(&mut all),
            (Combined::Sizes(sizes), Value::Int(count)) => sizes[part] = count.unsigned_abs(),
            (Combined::Key(_, key), Value::Bulk(found)) => *key = Some(found),
            _ => {}
        }
    }

    fn next_shard(&mut self, random: u64) -> Option<u16> {
        let mut sizes = match self {
            Combined::Sizes(sizes) | Combined::Key(sizes, None) => std::mem::take(sizes),
            _ => return None,
        };
        let total: u64 = sizes.iter().sum();
        let mut nth = random.checked_rem(total).unwrap_or(0);
        let shard = sizes.iter().position(|&size| {
            let is_here = nth < size;
            nth = nth.saturating_sub(size);
            is_here
        });
        if let Some(shard) = shard {
            // A shard whose keys have all expired is not asked again.
            sizes[shard] = 0;
        }
        *self = Combined::Key(sizes, None);
        shard.map(|shard| shard as u16)
    }

    /// Writes the reply to the whole command.
    pub fn write(self, reply: &mut Reply<'_>) {
        match self {
            Combined::Sum(sum) => reply.int(sum),
            Combined::Least(least) => {
                if least.len() > 1 {
                    reply.array(least.len());
                }
                least.into_iter().for_each(|count| reply.int(count));
            }
            Combined::Ok => reply.ok(),
            Combined::NoKey => reply.simple("NOKEY"),
            Combined::Keys(keys) => {
                reply.array(keys.len());
                keys.iter().for_each(|key| write_bulk(key, reply));
            }
            Combined::Values {
                part_of_key,
                mut values,
            } => {
                reply.array(part_of_key.len());
                for part in part_of_key {
                    let value = values[usize::from(part)].next();
                    write_bulk(&value.unwrap_or(Value::Nil), reply);
                }
            }
            Combined::Sizes(_) => reply.nil(),
            Combined::Key(_, key) => reply.bulk_or_nil(key.as_deref()),
        }
    }
}

fn write_bulk(value: &Value, reply: &mut Reply<'_>) {
    match value {
        Value::Bulk(text) => reply.bulk(text),
        _ => reply.nil(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::reply::ReplyFormat;

    #[test]
    fn values_are_returned_in_the_order_of_their_keys() {
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let mut combined = Combined::Values {
            part_of_key: vec![0, 1, 0, 1],
            values: vec![Vec::new().into_iter(), Vec::new().into_iter()],
        };
        combined.add(1, Value::Array(vec![bulk("b"), Value::Nil]));
        combined.add(0, Value::Array(vec![bulk("a"), bulk("c")]));
        let mut out = Vec::new();
        combined.write(&mut Reply::new(&mut out, ReplyFormat::Resp3));
        assert_eq!(out, b"*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n_\r\n");
    }

    #[test]
    fn a_random_key_is_requested_from_each_shard_with_keys_at_most_once() {
        let mut combined = Combined::Sizes(vec![0, 3, 0, 2]);
        assert_eq!(combined.next_shard(4), Some(3));
        assert_eq!(combined.next_shard(4), Some(1));
        assert_eq!(combined.next_shard(4), None);
        let mut combined = Combined::Key(vec![1], Some(b"k".to_vec()));
        assert_eq!(combined.next_shard(0), None);
    }

    #[test]
    fn an_unknown_outcome_is_the_most_severe_error() {
        let texts = ["ERR x", "TRYAGAIN x", "CLUSTERDOWN x", "UNKNOWN x"];
        assert!(texts.is_sorted_by_key(|text| severity(Outcome::Executed, text.as_bytes())));
        assert!(
            severity(Outcome::Unknown, b"UNKNOWN x") > severity(Outcome::Executed, b"UNKNOWN x")
        );
    }
}
