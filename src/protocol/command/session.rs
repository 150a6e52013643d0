//! The records of client sessions, as the log, snapshots and senders encode them.
//!
//! A node that forwards requests, and a balancer, has a session and numbers its requests. The log keeps their replies
//! until the sender acknowledges them (Raft thesis, 6.3).
//!
//! ```text
//! replies = session (fixed), owner (fixed), first number, count, texts as a string
//! texts   = string string ...       the last one also stands for all further numbers
//! numbers = gap length gap length ...       ranges in ascending order; each gap counts from the previous range
//! ```

use std::ops::Range;

use crate::wire::number::parse_u64;

use super::binary::{Malformed, Reader, put_fixed, put_number, put_string};

/// The highest bit of the session of a balancer. That of a node does not have it.
pub const OF_BALANCER: u64 = 1 << 63;

/// Identifies a request that is executed once, however often it is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestId {
    /// The session of its sender.
    pub session: u64,
    /// Its number there; 0 if the session consists of this request only.
    pub number: u64,
    /// A hash of the login that may read its reply; 0 if a node has numbered it.
    pub owner: u64,
}

impl RequestId {
    /// The id of a request without a session.
    pub fn single(id: u64) -> RequestId {
        RequestId {
            session: id,
            number: 0,
            owner: 0,
        }
    }

    /// The id `session:number` that a balancer has sent, without an owner.
    pub fn parse(text: &[u8]) -> Option<RequestId> {
        let at = memchr::memchr(b':', text)?;
        Some(RequestId {
            session: parse_u64(&text[..at])? | OF_BALANCER,
            number: parse_u64(&text[at + 1..]).filter(|number| (1..u64::MAX).contains(number))?,
            owner: 0,
        })
    }

    /// The id of the request that puts back the element of this one. The odd factor keeps it apart from other sessions.
    pub fn of_revocation(self) -> RequestId {
        RequestId::single(self.token().wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// The id by which other shards know a request that a node has numbered for `shard`.
    pub fn outside_of(self, shard: u16) -> RequestId {
        RequestId {
            session: self.session ^ (u64::from(shard) + 1),
            ..self
        }
    }

    /// The id that is finished if the attempt with this guard must not run, because a later one runs in another shard.
    pub fn of_attempt(self, guard: RequestId) -> RequestId {
        RequestId {
            session: self.token().wrapping_mul(0xbf58_476d_1ce4_e5b9) & !OF_BALANCER,
            ..guard
        }
    }

    /// The id that is finished if a balancer has numbered this request before a move began.
    pub fn before_move(self) -> RequestId {
        RequestId {
            session: self.session & !OF_BALANCER,
            ..self
        }
    }

    /// The id that is finished if an attempt of this request has ended without a reply in the log.
    pub fn of_unlogged_reply(self) -> RequestId {
        RequestId {
            session: self.session.wrapping_mul(0x94d0_49bb_1331_11eb) & !OF_BALANCER,
            ..self
        }
    }

    /// The id of the part of a client's command for one shard, or the reverse. Once keys have moved, its reply must not
    /// pass for that of another part, or of the whole.
    pub fn of_part(self, shard: u16) -> RequestId {
        RequestId {
            owner: self.owner ^ ((u64::from(shard) + 1) << 48),
            ..self
        }
    }

    /// Whether a client has chosen it. That client may send other attempts through other nodes at any time.
    pub fn is_of_client(self) -> bool {
        self.owner != 0
    }

    /// Whether a balancer has numbered it: it sends the request again if its connection is closed.
    pub fn is_of_balancer(self) -> bool {
        self.is_of_client() && self.number > 0
    }

    /// The id in one number, with which a blocked command is recognized.
    pub fn token(self) -> u64 {
        self.session.wrapping_add(self.number)
    }
}

/// The replies to consecutive requests of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replies<'a> {
    /// The first request.
    pub first: RequestId,
    /// Number of requests, at least 1.
    pub count: u64,
    /// The replies as strings, at least one.
    pub texts: &'a [u8],
}

impl<'a> Replies<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.first.session, out);
        put_fixed(self.first.owner, out);
        put_number(self.first.number, out);
        put_number(self.count, out);
        put_string(self.texts, out);
    }

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (session, owner, number) = (reader.fixed()?, reader.fixed()?, reader.number()?);
        let (count, texts) = (reader.number()?, reader.string()?);
        if count == 0 || number.checked_add(count).is_none() {
            return Err(Malformed::Number);
        }
        let mut rest = Reader::new(texts);
        rest.string()?;
        while rest.left() > 0 {
            rest.string()?;
        }
        let first = RequestId {
            session,
            number,
            owner,
        };
        Ok(Replies {
            first,
            count,
            texts,
        })
    }

    /// The reply to the request with this number, which is one of them.
    pub fn get(&self, number: u64) -> &'a [u8] {
        let mut reader = Reader::new(self.texts);
        let texts = std::iter::from_fn(|| reader.string().ok());
        let wanted = texts.take((number - self.first.number) as usize + 1);
        wanted.last().unwrap_or_default()
    }
}

/// Encodes ranges, which are not empty and ascend with gaps between them.
pub fn encode_numbers(ranges: &[Range<u64>]) -> Vec<u8> {
    let (mut out, mut end) = (Vec::new(), 0);
    for range in ranges {
        put_number(range.start - end, &mut out);
        put_number(range.end - range.start, &mut out);
        end = range.end;
    }
    out
}

/// The inverse of [`encode_numbers`].
///
/// # Errors
/// A range is empty, touches the previous one, or exceeds 64 bits.
pub fn decode_numbers(bytes: &[u8]) -> Result<Vec<Range<u64>>, Malformed> {
    let (mut reader, mut ranges, mut end) = (Reader::new(bytes), Vec::new(), 0_u64);
    while reader.left() > 0 {
        let (gap, len) = (reader.number()?, reader.number()?);
        let start = end.checked_add(gap).filter(|_| gap > 0 || end == 0);
        let range = start.and_then(|start| Some(start..start.checked_add(len)?));
        let range = range.filter(|_| len > 0).ok_or(Malformed::Number)?;
        end = range.end;
        ranges.push(range);
    }
    Ok(ranges)
}

/// The numbers up to `last` that are not `pending`: what a sender acknowledges.
pub fn finished_numbers(last: u64, mut pending: Vec<u64>) -> Vec<Range<u64>> {
    pending.sort_unstable();
    let (mut ranges, mut start) = (Vec::new(), 1);
    for end in pending.into_iter().chain([last + 1]) {
        ranges.extend((start < end).then_some(start..end));
        start = end + 1;
    }
    ranges
}

/// The numbers that are in either of two valid [encoded](encode_numbers) sets, encoded.
pub fn united_numbers(one: &[u8], other: &[u8]) -> Vec<u8> {
    let both = [one, other].map(|it| decode_numbers(it).expect("the numbers were checked"));
    let mut ranges = both.concat();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let is_joined = next.start <= last.end;
        if is_joined {
            last.end = last.end.max(next.end);
        }
        is_joined
    });
    encode_numbers(&ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_overlap_or_touch_are_united() {
        let [one, other] =
            [[1..3, 5..9, 20..21], [3..4, 6..7, 12..30]].map(|it| encode_numbers(&it));
        assert_eq!(
            decode_numbers(&united_numbers(&one, &other)),
            Ok(vec![1..4, 5..9, 12..30])
        );
        assert_eq!(united_numbers(&[], &one), one);
    }

    #[test]
    fn pending_numbers_are_left_out_of_an_acknowledgement() {
        let ranges = finished_numbers(300, vec![7, 1, 300, 8]);
        assert_eq!(ranges, [2..7, 9..300]);
        assert_eq!(decode_numbers(&encode_numbers(&ranges)), Ok(ranges));
        assert_eq!(finished_numbers(0, Vec::new()), []);
    }

    #[test]
    fn empty_and_touching_ranges_are_malformed() {
        for bytes in [&[1, 0][..], &[1, 1, 0, 1], &[1]] {
            assert!(decode_numbers(bytes).is_err(), "{bytes:?}");
        }
    }
}
