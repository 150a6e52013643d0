//! The frames of `REPL SHARE`, in which a balancer sends the commands of many clients over one connection.
//!
//! ```text
//!   requests  = session (fixed), session of the guards (fixed), request request ...
//!   request   = id, shard, number, guard, client as a string, text as a string
//!   responses = response response ...
//!   response  = id, 0                                        declined: nothing was changed
//!             | id, code of the outcome, reply as a string
//! ```
//!
//! The fields are those of [`binary`](super::binary). A node sends each frame of responses as a bulk string.

use super::binary::{Reader, put_fixed, put_number, put_string};
use super::id::CommandId;
use super::parse;
use super::spec::{CommandSpec, Group, Keys, flag};
use crate::order::outcome::Outcome;
use crate::wire::request::Args;

/// The most requests in a frame.
pub const REQUESTS_MAX: usize = 128;
/// A read with a longer reply is declined: it would delay the replies to other clients.
pub const REPLY_BYTES_MAX: usize = 32 << 10;
/// The code of a declined request. No outcome has it.
const DECLINED: u8 = 0;

/// The beginning of a frame of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sessions {
    /// The client session that numbers the writes.
    pub of_numbers: u64,
    /// The session of the guards.
    pub of_guards: u64,
}

impl Sessions {
    /// Their length in a frame, in bytes.
    pub const BYTES: usize = 16;

    /// Appends them.
    pub fn put(self, out: &mut Vec<u8>) {
        put_fixed(self.of_numbers, out);
        put_fixed(self.of_guards, out);
    }
}

/// A command of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedRequest<'f> {
    /// Differs from that of each other request without a response on its connection.
    pub id: u64,
    /// The shard in which the balancer expects its keys.
    pub shard: u16,
    /// Its number in the client session; 0 for a read.
    pub number: u64,
    /// The guard of its client's own connection.
    pub guard: u64,
    /// The address of its client, a blank, and the client's name. Each may be empty.
    pub client: &'f [u8],
    /// The command as the client has sent it.
    pub text: &'f [u8],
}

impl<'f> SharedRequest<'f> {
    /// Appends it to a frame.
    #[inline]
    pub fn put(&self, out: &mut Vec<u8>) {
        for number in [self.id, self.shard.into(), self.number, self.guard] {
            put_number(number, out);
        }
        put_string(self.client, out);
        put_string(self.text, out);
    }

    fn take(reader: &mut Reader<'f>) -> Option<Self> {
        // A range of numbers ends after its last one.
        let is_valid = |number: &u64| *number < u64::MAX;
        Some(SharedRequest {
            id: reader.number().ok()?,
            shard: reader.number().ok()?.try_into().ok()?,
            number: reader.number().ok().filter(is_valid)?,
            guard: reader.number().ok().filter(is_valid).filter(|&it| it > 0)?,
            client: reader.string().ok()?,
            text: reader.string().ok()?,
        })
    }
}

/// Decodes a frame of requests; `None` if it is malformed or has too many.
pub fn decode_requests(frame: &[u8]) -> Option<(Sessions, Vec<SharedRequest<'_>>)> {
    let mut reader = Reader::new(frame);
    let sessions = Sessions {
        of_numbers: reader.fixed().ok()?,
        of_guards: reader.fixed().ok()?,
    };
    let mut requests = Vec::new();
    while reader.left() > 0 && requests.len() < REQUESTS_MAX {
        requests.push(SharedRequest::take(&mut reader)?);
    }
    (reader.left() == 0).then_some((sessions, requests))
}

/// What a node has done with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedAnswer<'f> {
    /// It has changed nothing, and the request needs its client's own connection.
    Declined,
    /// The request has ended with this outcome and this reply.
    Ended(Outcome, &'f [u8]),
}

impl<'f> SharedAnswer<'f> {
    /// Appends it as the response to a request.
    #[inline]
    pub fn put(self, id: u64, out: &mut Vec<u8>) {
        put_number(id, out);
        match self {
            SharedAnswer::Declined => out.push(DECLINED),
            SharedAnswer::Ended(outcome, reply) => {
                out.push(outcome.code());
                put_string(reply, out);
            }
        }
    }

    /// Reads the next response of a frame, and the id of its request; `None` if it is malformed.
    #[inline]
    pub fn take(reader: &mut Reader<'f>) -> Option<(u64, Self)> {
        let id = reader.number().ok()?;
        let answer = match reader.byte().ok()? {
            DECLINED => SharedAnswer::Declined,
            code => SharedAnswer::Ended(Outcome::from_code(code)?, reader.string().ok()?),
        };
        Some((id, answer))
    }
}

/// Whether a command may use a shared connection: it names all its keys, never waits, and never runs on another thread.
/// A write must also have a short reply, because it cannot be declined after its execution.
#[inline]
pub fn is_shareable(spec: &CommandSpec, args: Args<'_>) -> bool {
    if !spec.is(flag::READONLY) {
        return has_short_reply(spec, args);
    }
    spec.parser.is_some()
        && spec.keys != Keys::NONE
        && spec.group != Group::Module
        && spec.id != CommandId::Lcs
        && !spec.is(flag::BLOCKING)
        && !spec.has_key_patterns()
}

/// Whether a command is a write whose reply has no stored value.
#[rustfmt::skip]
fn has_short_reply(spec: &CommandSpec, args: Args<'_>) -> bool {
    use CommandId::{
        Append, Decr, Decrby, Del, Delifeq, Expire, Expireat, Geoadd, Hdel, Hexpire, Hincrby, Hincrbyfloat, Hmset,
        Hpexpire, Hset, Hsetex, Hsetnx, Incr, Incrby, Incrbyfloat, Lpush, Lpushx, Lrem, Lset, Ltrim, Mset, Persist,
        Pexpire, Pexpireat, Pfadd, Psetex, Rpush, Rpushx, Sadd, Set, Setbit, Setex, Setnx, Srem, Unlink, Xack, Xadd,
        Xdel, Xtrim, Zadd, Zincrby, Zrem, Zremrangebylex, Zremrangebyrank, Zremrangebyscore,
    };
    match spec.id {
        Set => !args.iter().skip(3).any(|word| parse::is(word, "GET")),
        Append | Decr | Decrby | Del | Delifeq | Expire | Expireat | Geoadd | Hdel | Hexpire | Hincrby
        | Hincrbyfloat | Hmset | Hpexpire | Hset | Hsetex | Hsetnx | Incr | Incrby | Incrbyfloat | Lpush | Lpushx
        | Lrem | Lset | Ltrim | Mset | Persist | Pexpire | Pexpireat | Pfadd | Psetex | Rpush | Rpushx | Sadd
        | Setbit | Setex | Setnx | Srem | Unlink | Xack | Xadd | Xdel | Xtrim | Zadd | Zincrby | Zrem
        | Zremrangebylex | Zremrangebyrank | Zremrangebyscore => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::resolve;
    use crate::wire::request::OwnedArgs;

    const SESSIONS: Sessions = Sessions {
        of_numbers: 7,
        of_guards: u64::MAX,
    };
    const REQUEST: SharedRequest<'_> = SharedRequest {
        id: 300,
        shard: 1_000,
        number: 1 << 40,
        guard: 1,
        client: b"10.0.0.7:51324 worker",
        text: b"INCR a\r\n",
    };

    fn frame(request: SharedRequest<'_>, count: usize) -> Vec<u8> {
        let mut frame = Vec::new();
        SESSIONS.put(&mut frame);
        (0..count).for_each(|_| request.put(&mut frame));
        frame
    }

    #[test]
    fn a_frame_is_decoded_only_if_it_is_whole_and_within_its_limits() {
        for count in [0, 1, REQUESTS_MAX] {
            let expected = Some((SESSIONS, vec![REQUEST; count]));
            assert_eq!(decode_requests(&frame(REQUEST, count)), expected);
        }
        assert_eq!(decode_requests(&frame(REQUEST, REQUESTS_MAX + 1)), None);
        let whole = frame(REQUEST, 1);
        for len in (0..whole.len()).filter(|&it| it != Sessions::BYTES) {
            assert_eq!(decode_requests(&whole[..len]), None, "{len} bytes");
        }
        for (number, guard) in [(u64::MAX, 1), (1, u64::MAX), (1, 0)] {
            let invalid = SharedRequest {
                number,
                guard,
                ..REQUEST
            };
            assert_eq!(decode_requests(&frame(invalid, 1)), None);
        }
    }

    #[test]
    fn responses_keep_their_ids_and_outcomes() {
        let answers = [
            (0, SharedAnswer::Ended(Outcome::Executed, b":1\r\n")),
            (500, SharedAnswer::Declined),
            (2, SharedAnswer::Ended(Outcome::Undecided, b"")),
        ];
        let mut frame = Vec::new();
        answers.iter().for_each(|(id, it)| it.put(*id, &mut frame));
        let mut reader = Reader::new(&frame);
        assert_eq!(
            answers.map(|_| SharedAnswer::take(&mut reader)),
            answers.map(Some)
        );
        assert_eq!(SharedAnswer::take(&mut reader), None);
    }

    #[test]
    fn commands_that_may_wait_or_writes_that_return_values_are_not_shareable() {
        let is = |line: &str| {
            let args: OwnedArgs = line.split(' ').map(str::as_bytes).collect();
            is_shareable(resolve::command(args.args()).unwrap(), args.args())
        };
        for line in [
            "GET a",
            "HGETALL a",
            "MGET a b",
            "SET a get EX 1",
            "XADD a * f v",
        ] {
            assert!(is(line), "{line}");
        }
        let others = "SET a 1 get,LPOP a,BLPOP a 0,XREAD STREAMS a 0,KEYS *,LCS a b,SORT_RO a,JSON.GET a,EVAL_RO a 1 a,PING";
        for line in others.split(',') {
            assert!(!is(line), "{line}");
        }
    }
}
