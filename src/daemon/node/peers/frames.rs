//! Frames between nodes: commands of clients and their responses.
//!
//! ```text
//!   requests  = request request ...
//!   request   = id u64 | shard u16 | database * 16 + reply format u8 | flags u8
//!               | [client] | [request id] | [guard] | arguments
//!   client    = u64                                       if 4 is added to the reply format
//!   request id = session u64 | number u64 | owner u64     with the flag `NUMBERED`
//!   guard     = session u64 | number u64 | [pipeline]     if 8 is added to the reply format
//!   pipeline  = length u32 | encoded numbers              with the flag `REPEATED`
//!   arguments = count u32 | length u32 bytes ...
//!   responses = response response ...
//!   response  = id u64 | 0 | length u32 | reply          the reply, in the requested format
//!             | id u64 | 1 | replica u64                 not done: this replica leads (0: unknown)
//!             | id u64 | 2                               not done: retry
//!             | id u64 | 3                               not done: the client waits for elements
//!             | client u64 | 4                           there are elements for this client
//!             | client u64 | 5 | command u64 | length u32 | reply     the reply to a command that has waited
//!             | id u64 | 6                               the next leader knows whether it was done
//!             | id u64 | 7 | length u32 | arguments      INVALIDATE; the id is that of a flush, or 0
//!             | id u64 | 8 | length u32 | [arguments]    before its reply: the keys that a script has read, if known
//!             | id u64 | 9 | outcome u8 | length u32 | reply          the reply and the code of its outcome
//!             | id u64 | 10                              before its reply: the log may never have that reply
//!             | id u64 | 11                              not done: RECALL has named it
//! ```
//!
//! Integers are little-endian. The shard [`ANY`] addresses the node itself. The sender chooses the ids; a request with
//! id 0 is not answered. A command is restricted to the shard of its request: `DBSIZE` counts the keys of that shard.
//!
//! [`messages`](super::messages) has the arguments of requests for a shard. Those for a node are `EVENT` and `LISTEN`
//! for keyspace notifications, and commands that run on all nodes.

use std::ops::Range;

use crate::command::session::RequestId;
use crate::order::outcome::Outcome;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

/// In place of a shard: the node itself.
pub const ANY: u16 = u16::MAX;

/// The access time of keys stays unchanged.
pub const NO_TOUCH: u8 = 1;
/// A [`RequestId`] follows the flags. Set and removed when the head is encoded and decoded.
const NUMBERED: u8 = 1 << 7;
/// Added to the code of the reply format: a guard follows.
const GUARDED: u8 = 1 << 3;
/// Added to the code of the reply format: a client follows.
const OF_CLIENT: u8 = 1 << 2;
/// Another leader may have executed the command, or this one.
pub const REPEATED: u8 = 1 << 6;
/// The sender had no other request for this shard pending.
pub const FRESH: u8 = 1 << 2;
/// The client waits for the leader only.
pub const ACK_ON_LEADER: u8 = 1 << 3;
/// The command may wait for elements: see [`Message::Blocking`](super::messages::Message::Blocking).
pub const WAITS: u8 = 1 << 5;
/// The client waits for no write: a read need not wait for the pending writes of its shard.
pub const NO_WRITE_PENDING: u8 = 1 << 4;

/// A command with these arguments.
pub fn command(args: &[&[u8]]) -> OwnedArgs {
    let mut owned = OwnedArgs::default();
    args.iter().for_each(|argument| owned.push(argument));
    owned
}

/// A request in its frame.
#[derive(Debug, Clone, Copy)]
pub struct Request<'f> {
    /// Id, shard, format and flags.
    pub head: Head,
    /// If a balancer repeats it: the encoded numbers of all that it repeats for the same client.
    pub pipeline: &'f [u8],
    /// The command.
    pub args: Args<'f>,
}

/// The head of a request.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    /// The sender's id of the request.
    pub id: u64,
    /// The shard it is for, or [`ANY`].
    pub shard: u16,
    /// The database of the command, below 16.
    pub db: u8,
    /// Format of the reply.
    pub format: ReplyFormat,
    /// [`NO_TOUCH`], [`FRESH`], [`ACK_ON_LEADER`], [`NO_WRITE_PENDING`], [`WAITS`], [`REPEATED`].
    pub flags: u8,
    /// The id with which the command runs once.
    pub request: Option<RequestId>,
    /// The guard of its client's connection.
    pub guard: Option<RequestId>,
    /// Requests with the same number keep their order while one waits for keys.
    pub client: u64,
}

/// The response to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response<'f> {
    /// The reply of a node itself.
    Reply(&'f [u8]),
    /// The outcome and the reply.
    Ended(Outcome, &'f [u8]),
    /// Nothing was done: another replica leads; 0 if it is unknown.
    NotLeader(u64),
    /// The node leads no more, and does not know whether the command was committed.
    Undecided,
    /// The reply that follows is [not logged](super::unlogged).
    Unlogged,
    /// Nothing was done: the sender has [taken it back](super::messages::Message::Recall).
    Recalled,
    /// Nothing was done: retry.
    Retry,
    /// Nothing was done: the client waits for elements.
    Waiting,
    /// Not to a request: there are elements for the client with this id.
    Ready,
    /// Not to a request: the client with this id gets this reply to the command with the first id.
    Served(u64, &'f [u8]),
    /// Not to a request: keys have changed, as these encoded arguments of INVALIDATE name them.
    Invalidated(&'f [u8]),
    /// The reply follows: a script of the request has read these encoded keys; unknown ones if this is empty.
    Read(&'f [u8]),
}

impl Head {
    /// The head of a request to a node itself.
    pub fn of_node(id: u64) -> Head {
        Head {
            id,
            shard: ANY,
            db: 0,
            format: ReplyFormat::Resp2,
            flags: 0,
            request: None,
            guard: None,
            client: 0,
        }
    }

    fn has_pipeline(&self) -> bool {
        self.guard.is_some() && self.flags & REPEATED != 0
    }
}

/// Appends a request.
pub fn put_request(out: &mut Vec<u8>, head: Head, args: Args<'_>) {
    put_head(out, head, &[]);
    put_args(out, args);
}

/// Appends the head of a request, and its [pipeline](Request::pipeline).
pub fn put_head(out: &mut Vec<u8>, head: Head, pipeline: &[u8]) {
    out.extend_from_slice(&head.id.to_le_bytes());
    out.extend_from_slice(&head.shard.to_le_bytes());
    let flags = head.flags | head.request.map_or(0, |_| NUMBERED);
    out.extend_from_slice(&[
        head.db << 4
            | format_code(head.format)
            | head.guard.map_or(0, |_| GUARDED)
            | if head.client == 0 { 0 } else { OF_CLIENT },
        flags,
    ]);
    if head.client != 0 {
        out.extend_from_slice(&head.client.to_le_bytes());
    }
    if let Some(id) = head.request {
        out.extend_from_slice(
            [id.session, id.number, id.owner]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
    }
    if let Some(guard) = head.guard {
        out.extend_from_slice(
            [guard.session, guard.number]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
    }
    if head.has_pipeline() {
        out.extend_from_slice(&(pipeline.len() as u32).to_le_bytes());
        out.extend_from_slice(pipeline);
    }
}

/// Encodes arguments as in a request.
pub fn encode_args(args: Args<'_>) -> Box<[u8]> {
    encode_joined(&[], args)
}

/// Encodes the arguments `first`, followed by `rest`. It allocates only the result: a request can be very long.
pub fn encode_joined(first: &[&[u8]], rest: Args<'_>) -> Box<[u8]> {
    let first_len: usize = first.iter().map(|argument| 4 + argument.len()).sum();
    let rest_len: usize = rest.iter().map(|argument| 4 + argument.len()).sum();
    let mut out = Vec::with_capacity(4 + first_len + rest_len);
    out.extend_from_slice(&((first.len() + rest.len()) as u32).to_le_bytes());
    first.iter().for_each(|it| put_argument(&mut out, it));
    rest.iter().for_each(|it| put_argument(&mut out, it));
    out.into()
}

/// Puts further arguments before [encoded](encode_args) ones, within the same allocation if that can grow.
pub fn prefixed(first: &[&[u8]], encoded: Box<[u8]>) -> Box<[u8]> {
    let count = encoded.first_chunk().expect("the count comes first");
    let count = u32::from_le_bytes(*count) + first.len() as u32;
    let mut beginning = count.to_le_bytes().to_vec();
    first.iter().for_each(|it| put_argument(&mut beginning, it));
    let mut out = Vec::from(encoded);
    out.reserve_exact(beginning.len() - 4);
    out.splice(..4, beginning);
    out.into()
}

/// Appends arguments as in a request.
pub fn put_args(out: &mut Vec<u8>, args: Args<'_>) {
    out.extend_from_slice(&(args.len() as u32).to_le_bytes());
    args.iter().for_each(|it| put_argument(out, it));
}

#[inline]
fn put_argument(out: &mut Vec<u8>, argument: &[u8]) {
    out.extend_from_slice(&(argument.len() as u32).to_le_bytes());
    out.extend_from_slice(argument);
}

/// Appends a response.
pub fn put_response(out: &mut Vec<u8>, id: u64, response: Response<'_>) {
    out.extend_from_slice(&id.to_le_bytes());
    match response {
        Response::Reply(reply) | Response::Invalidated(reply) | Response::Read(reply) => {
            out.push(match response {
                Response::Invalidated(_) => 7,
                Response::Read(_) => 8,
                _ => 0,
            });
            out.extend_from_slice(&(reply.len() as u32).to_le_bytes());
            out.extend_from_slice(reply);
        }
        Response::Ended(outcome, reply) => {
            out.extend_from_slice(&[9, outcome.code()]);
            out.extend_from_slice(&(reply.len() as u32).to_le_bytes());
            out.extend_from_slice(reply);
        }
        Response::NotLeader(leader) => {
            out.push(1);
            out.extend_from_slice(&leader.to_le_bytes());
        }
        Response::Retry => out.push(2),
        Response::Waiting => out.push(3),
        Response::Ready => out.push(4),
        Response::Undecided => out.push(6),
        Response::Unlogged => out.push(10),
        Response::Recalled => out.push(11),
        Response::Served(command, reply) => {
            out.push(5);
            out.extend_from_slice(&command.to_le_bytes());
            out.extend_from_slice(&(reply.len() as u32).to_le_bytes());
            out.extend_from_slice(reply);
        }
    }
}

const MALFORMED: &str = "malformed frame";

/// Takes the first request off `frame`. `ranges` receives the positions of its arguments.
///
/// # Errors
/// The frame is malformed.
pub fn take_request<'c, 'f: 'c>(
    frame: &mut &'f [u8],
    ranges: &'c mut Vec<Range<usize>>,
) -> Result<Request<'c>, &'static str> {
    let (head, pipeline) = take_head(frame)?;
    let args = take_args(frame, ranges)?;
    Ok(Request {
        head,
        pipeline,
        args,
    })
}

fn take_head<'f>(frame: &mut &'f [u8]) -> Result<(Head, &'f [u8]), &'static str> {
    let id = u64::from_le_bytes(array(frame)?);
    let shard = u16::from_le_bytes(array(frame)?);
    let [db_and_format, flags] = array(frame)?;
    let format = format_of(db_and_format & 0xf & !(GUARDED | OF_CLIENT))?;
    let mut number = || array(frame).map(u64::from_le_bytes);
    let client = match db_and_format & OF_CLIENT {
        0 => 0,
        _ => Some(number()?).filter(|&it| it != 0).ok_or(MALFORMED)?,
    };
    let request = match flags & NUMBERED {
        0 => None,
        _ => Some(RequestId {
            session: number()?,
            number: number()?,
            owner: number()?,
        }),
    };
    let guard = match db_and_format & GUARDED {
        0 => None,
        _ => Some(RequestId {
            session: number()?,
            number: number()?,
            owner: 0,
        }),
    };
    if request.iter().chain(&guard).any(|id| id.number == u64::MAX) {
        return Err(MALFORMED);
    }
    let head = Head {
        id,
        shard,
        db: db_and_format >> 4,
        format,
        flags: flags & !NUMBERED,
        request,
        guard,
        client,
    };
    let pipeline = head.has_pipeline().then(|| bytes(frame)).transpose()?;
    Ok((head, pipeline.unwrap_or_default()))
}

/// Takes arguments off `frame`, at least one. `ranges` receives their positions.
///
/// # Errors
/// The frame is malformed.
pub fn take_args<'c, 'f: 'c>(
    frame: &mut &'f [u8],
    ranges: &'c mut Vec<Range<usize>>,
) -> Result<Args<'c>, &'static str> {
    let text = *frame;
    ranges.clear();
    for _ in 0..u32::from_le_bytes(array(frame)?) {
        let len = bytes(frame)?.len();
        let end = text.len() - frame.len();
        ranges.push(end - len..end);
    }
    match ranges.is_empty() {
        true => Err(MALFORMED),
        false => Ok(Args::new(text, ranges)),
    }
}

/// The database of a request, and its first two arguments.
pub type Beginning<'f> = (u8, [&'f [u8]; 2]);

/// Takes the first request off `frame` and returns its database and its first two arguments; `None` if it has fewer.
///
/// # Errors
/// The frame is malformed.
pub fn skim<'f>(frame: &mut &'f [u8]) -> Result<Option<Beginning<'f>>, &'static str> {
    let db = take_head(frame)?.0.db;
    let count = u32::from_le_bytes(array(frame)?);
    let mut first_two = [&[][..]; 2];
    for at in 0..count as usize {
        let argument = bytes(frame)?;
        if let Some(place) = first_two.get_mut(at) {
            *place = argument;
        }
    }
    Ok((count >= 2).then_some((db, first_two)))
}

/// Takes the first response off `frame`, with the id of its request.
///
/// # Errors
/// The frame is malformed.
pub fn take_response<'f>(frame: &mut &'f [u8]) -> Result<(u64, Response<'f>), &'static str> {
    let id = u64::from_le_bytes(array(frame)?);
    let response = match array(frame)? {
        [0] => Response::Reply(bytes(frame)?),
        [1] => Response::NotLeader(u64::from_le_bytes(array(frame)?)),
        [2] => Response::Retry,
        [3] => Response::Waiting,
        [4] => Response::Ready,
        [6] => Response::Undecided,
        [7] => Response::Invalidated(bytes(frame)?),
        [8] => Response::Read(bytes(frame)?),
        [10] => Response::Unlogged,
        [11] => Response::Recalled,
        [9] => {
            let [code] = array(frame)?;
            Response::Ended(Outcome::from_code(code).ok_or(MALFORMED)?, bytes(frame)?)
        }
        [5] => Response::Served(u64::from_le_bytes(array(frame)?), bytes(frame)?),
        _ => return Err(MALFORMED),
    };
    Ok((id, response))
}

fn array<const N: usize>(frame: &mut &[u8]) -> Result<[u8; N], &'static str> {
    let (array, rest) = frame.split_first_chunk::<N>().ok_or(MALFORMED)?;
    *frame = rest;
    Ok(*array)
}

fn bytes<'f>(frame: &mut &'f [u8]) -> Result<&'f [u8], &'static str> {
    let len = u32::from_le_bytes(array(frame)?) as usize;
    let (bytes, rest) = frame.split_at_checked(len).ok_or(MALFORMED)?;
    *frame = rest;
    Ok(bytes)
}

fn format_code(format: ReplyFormat) -> u8 {
    match format {
        ReplyFormat::Resp2 => 0,
        ReplyFormat::Resp3 => 1,
        ReplyFormat::Line => 2,
        ReplyFormat::Json => 3,
    }
}

fn format_of(code: u8) -> Result<ReplyFormat, &'static str> {
    match code {
        0 => Ok(ReplyFormat::Resp2),
        1 => Ok(ReplyFormat::Resp3),
        2 => Ok(ReplyFormat::Line),
        3 => Ok(ReplyFormat::Json),
        _ => Err(MALFORMED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_decoded_and_truncated_ones_rejected() {
        let args = command(&[b"SET", b"k", b""]);
        let mut frame = Vec::new();
        let head = Head {
            id: 7,
            shard: 3,
            db: 15,
            format: ReplyFormat::Line,
            flags: REPEATED,
            request: Some(RequestId::single(9)),
            guard: Some(RequestId::single(8)),
            client: 5,
        };
        put_head(&mut frame, head, &[9, 2]);
        frame.extend_from_slice(&encode_args(args.args()));
        for len in 0..frame.len() {
            let request = take_request(&mut &frame[..len], &mut Vec::new()).is_err();
            assert!(request && skim(&mut &frame[..len]).is_err(), "{len} bytes");
        }
        let (mut rest, mut ranges) = (&frame[..], Vec::new());
        let Request {
            head,
            pipeline,
            args,
        } = take_request(&mut rest, &mut ranges).expect("a request");
        assert_eq!(pipeline, [9, 2]);
        assert!(rest.is_empty());
        assert_eq!(
            (head.id, head.shard, head.db, head.flags),
            (7, 3, 15, REPEATED)
        );
        assert_eq!(head.format, ReplyFormat::Line);
        assert_eq!(head.guard, Some(RequestId::single(8)));
        let args: Vec<&[u8]> = args.iter().collect();
        assert_eq!(args, [&b"SET"[..], b"k", b""]);
        let mut rest = &frame[..];
        assert_eq!(skim(&mut rest), Ok(Some((15, [&b"SET"[..], b"k"]))));
        assert!(rest.is_empty());
    }

    #[test]
    fn responses_are_decoded_and_truncated_ones_rejected() {
        for response in [
            Response::Reply(b"+OK\r\n"),
            Response::Ended(Outcome::Unknown, b"-UNKNOWN\r\n"),
            Response::NotLeader(9),
            Response::Retry,
            Response::Invalidated(b"keys"),
            Response::Served(7, b":1\r\n"),
        ] {
            let mut frame = Vec::new();
            put_response(&mut frame, 5, response);
            let mut rest = &frame[..];
            assert_eq!(take_response(&mut rest), Ok((5, response)));
            assert!(rest.is_empty());
            for len in 0..frame.len() {
                assert!(take_response(&mut &frame[..len]).is_err());
            }
        }
    }
}
