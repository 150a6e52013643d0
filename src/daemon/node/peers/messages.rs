//! Requests for the leader of a shard, and their encoding as the arguments of a [frame](super::frames).
//!
//! ```text
//!   a command          as the client has sent it
//!   an FT.* command    PERMIT permit command
//!   its deletions      PURGE token index
//!   a script           EVAL mode rules text count key ... argument ...
//!   a function         FCALL mode rules name count epoch key ... argument ...
//!   an invalid call    EVAL e error
//!   a blocking command as the client has sent it, then: client u64 | token u64 | withdrawn u8     with `WAITS`
//!   a transaction      EXEC client watched part ...               each part a command or a call, encoded
//!   watches            WATCH client key ...      UNWATCH client
//!   the end of a wait  UNWATCH client B
//!   numbers            REPL ACK session numbers
//!   a fence            REPL FENCE session numbers
//!   an element         RETURN command
//!   a revocation       REVOKE command
//!   across shards      BORROW crossing message
//!   all keys           PART command
//!   earlier attempts   ASK id-and-guard numbers
//!   a sample of keys   CENSUS count
//!   further shards     GROW number-and-weight
//!   a part of a query  QUERY part
//!   a part of KEYS     FIND id pattern      FOUND id version      since version 30, like the next two
//!   the last write     READINDEX -
//!   CLIENT PAUSE       PAUSE state
//!   waiting units      RECALL client ids
//! ```
//!
//! `client` is the id of a client on its node, 8 bytes; in EXEC it is empty without watches. `watched` has 4 bytes.
//! Integers are little-endian. `mode` is `r` for a script that may only read, otherwise `w`. A `k` is added if the
//! sender relies on a function to use only its declared keys, and a `c` if its client may cache the reply. The client's
//! command and the name of its user follow, each after a blank.

use std::borrow::Cow;
use std::rc::Rc;

use crate::command::codec::Encoded;
use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::CommandSpec;
use crate::command::{resolve, table};
use crate::loan::message::Crossing;
use crate::node::auth::permit::Permit;
use crate::wire::number;
use crate::wire::request::{Args, OwnedArgs};

use super::frames::{self, WAITS};

/// The name of [`Message::Pause`], which is also sent to nodes themselves.
pub const PAUSE: &[u8] = b"PAUSE";

/// What the leader does for a blocking command without an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Attempt {
    /// It waits, and executes the command when there is one.
    #[default]
    Wait,
    /// It replies with nil, and executes nothing: the command has waited long enough, or EXEC has lost its watches.
    Withdraw,
    /// The same, and it puts back the element that an earlier attempt has removed: the client has left.
    Revoke,
}

/// A call of a script or a function.
#[derive(Debug, Clone)]
pub struct ScriptCall<'a> {
    /// The command of the client.
    pub spec: &'static CommandSpec,
    /// The text of the script, or the name of the function.
    pub program: &'a [u8],
    /// For a function: the epoch of the sender's cluster map. The leader may not have the library yet.
    pub epoch: Option<u64>,
    /// Whether it may only read.
    pub is_readonly: bool,
    /// Whether the leader reports the keys that it reads.
    pub is_cached: bool,
    /// For a function: whether the sender relies on it to use only its declared keys.
    pub is_confined: bool,
    /// The name of the client's user.
    pub user: Cow<'a, str>,
    /// The rules of that user and of its token, a line for each; empty if the commands need no check.
    pub rules: Cow<'a, str>,
    /// Its keys.
    pub keys: Args<'a>,
    /// Its other arguments.
    pub arguments: Args<'a>,
}

/// A request for the leader of a shard.
#[derive(Debug, Clone)]
pub enum Message<'a> {
    /// A command of a client, or a request about the cluster.
    Command(Args<'a>),
    /// An `FT.*` command of a client.
    Search(Rc<Permit>, Args<'a>),
    /// This shard deletes the documents of an index, if this is the token of that purge.
    Purge(u64, &'a [u8]),
    /// A call, or the error that the client's node has found in it. An earlier attempt may have a reply all the same.
    Script(Result<ScriptCall<'a>, Cow<'a, str>>),
    /// A command that may wait for elements.
    Blocking {
        /// The command.
        args: Args<'a>,
        /// The id of its client.
        client: u64,
        /// The [token](crate::command::session::RequestId::token) of its id. Version 29 expects it.
        token: u64,
        /// What happens without an element.
        attempt: Attempt,
    },
    /// EXEC with its commands.
    Transaction {
        /// The id of its client, if that watches keys.
        client: Option<u64>,
        /// How many: a new leader does not know those that were watched before its election.
        watched: u32,
        /// Its commands, each [encoded](Message::encode).
        parts: Args<'a>,
    },
    /// The client with this id watches these keys.
    Watch(u64, Args<'a>),
    /// The client with this id watches no keys any more.
    Unwatch(u64),
    /// The client with this id no longer waits for elements.
    Unblock(u64),
    /// The sender of this session needs the replies with these encoded numbers no more.
    Acknowledge(u64, &'a [u8]),
    /// No request of this session with one of these encoded numbers is executed any more.
    Fence(u64, &'a [u8]),
    /// This command puts back an element whose client has left. No limit rejects it.
    Return(Args<'a>),
    /// The client of this blocking command has left the balancer.
    Revoke(Args<'a>),
    /// The part of this shard in a read of all keys, for the leader of `main`.
    Part(Args<'a>),
    /// What does this shard know of a request? No attempt of it with a lower guard runs here any more. If the
    /// shard has recently owned its keys, the encoded numbers of its pipeline follow.
    Ask(RequestId, Option<RequestId>, &'a [u8]),
    /// The size of this shard, and a sample of so many keys.
    Census(u16),
    /// For the meta shard: so many shards are in use, and `main` has this weight.
    Grow(u16, u16),
    /// An encoded [part](crate::features::search::messages::Part) of a query across shards.
    Query(&'a [u8]),
    /// The client with this id takes back its last units, if they have not begun. Their ids have 8 bytes each.
    Recall(u64, &'a [u8]),
    /// This shard brings its [search](crate::exec::key_search) with this id and this pattern up to the present.
    Find(u64, &'a [u8]),
    /// The keys of the search with this id, if it has this version.
    Found(u64, u64),
    /// The index up to which a replica must apply the log of this shard to have every acknowledged write.
    ReadIndex,
    /// The encoded [state](crate::node::pause) of CLIENT PAUSE. The reply follows the commit of all earlier writes.
    Pause(&'a [u8]),
}

fn fixed(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

impl<'a> Message<'a> {
    /// Its arguments, [encoded](frames::encode_args).
    pub fn encode(&self) -> Box<[u8]> {
        let args = match *self {
            Message::Return(args) => return frames::encode_joined(&[b"RETURN"], args),
            Message::Part(args) => return frames::encode_joined(&[b"PART"], args),
            Message::Ask(id, guard, numbers) => {
                frames::command(&[b"ASK", &(id, guard).encode(), numbers])
            }
            Message::Query(part) => frames::command(&[b"QUERY", part]),
            Message::Recall(client, ids) => {
                frames::command(&[b"RECALL", &client.to_le_bytes(), ids])
            }
            Message::Find(id, pattern) => frames::command(&[b"FIND", &id.to_le_bytes(), pattern]),
            Message::Found(id, version) => {
                frames::command(&[b"FOUND", &id.to_le_bytes(), &version.to_le_bytes()])
            }
            Message::ReadIndex => frames::command(&[b"READINDEX", b"-"]),
            Message::Pause(state) => frames::command(&[PAUSE, state]),
            Message::Census(count) => frames::command(&[b"CENSUS", &count.encode()]),
            Message::Grow(shards, weight) => {
                frames::command(&[b"GROW", &(shards, weight).encode()])
            }
            Message::Search(ref permit, args) => {
                return frames::encode_joined(&[b"PERMIT", &permit.encode()], args);
            }
            Message::Purge(token, index) => {
                frames::command(&[b"PURGE", &token.to_le_bytes(), index])
            }
            Message::Revoke(args) => return frames::encode_joined(&[b"REVOKE"], args),
            Message::Command(args) => return frames::encode_args(args),
            Message::Script(Ok(ref call)) => call.encode(),
            Message::Script(Err(ref text)) => frames::command(&[b"EVAL", b"e", text.as_bytes()]),
            Message::Blocking {
                args,
                client,
                token,
                attempt,
            } => {
                let (mut args, ids) =
                    (OwnedArgs::copy(args), [client, token].map(u64::to_le_bytes));
                args.push(&[ids.as_flattened(), &[(attempt == Attempt::Withdraw).into()]].concat());
                args
            }
            Message::Transaction {
                client,
                watched,
                parts,
            } => {
                let client = client.map_or_else(Vec::new, |id| id.to_le_bytes().into());
                return frames::encode_joined(&[b"EXEC", &client, &watched.to_le_bytes()], parts);
            }
            Message::Watch(client, keys) => {
                return frames::encode_joined(&[b"WATCH", &client.to_le_bytes()], keys);
            }
            Message::Unwatch(client) => frames::command(&[b"UNWATCH", &client.to_le_bytes()]),
            Message::Unblock(client) => frames::command(&[b"UNWATCH", &client.to_le_bytes(), b"B"]),
            Message::Fence(session, numbers) => {
                frames::command(&[b"REPL", b"FENCE", session.to_string().as_bytes(), numbers])
            }
            Message::Acknowledge(session, numbers) => {
                frames::command(&[b"REPL", b"ACK", session.to_string().as_bytes(), numbers])
            }
        };
        frames::encode_args(args.args())
    }

    /// The message in a request with these flags, and its command.
    ///
    /// # Errors
    /// The text of the error reply: the command is unknown, or the message is malformed.
    #[inline]
    pub fn decode(
        args: Args<'a>,
        flags: u8,
    ) -> Result<(&'static CommandSpec, Message<'a>), Vec<u8>> {
        let Some(spec) = resolve::command(args) else {
            let rest = Some(args.skip(1)).filter(|rest| !rest.is_empty());
            let found = rest.and_then(|rest| match args.at(0) {
                b"PERMIT" => decode_search(args),
                b"PURGE" => Some((
                    table::spec(CommandId::Repl),
                    Message::Purge(fixed(rest.at(0))?, rest.get(1)?),
                )),
                b"RETURN" => Some((resolve::command(rest)?, Message::Return(rest))),
                b"REVOKE" => Some((resolve::command(rest)?, Message::Revoke(rest))),
                b"PART" => Some((resolve::command(rest)?, Message::Part(rest))),
                b"QUERY" => Some((table::spec(CommandId::Repl), Message::Query(rest.at(0)))),
                name => Some((table::spec(CommandId::Repl), decode_of_node(name, rest)?)),
            });
            return found.ok_or_else(|| resolve::unknown(args));
        };
        let client = || args.get(1).and_then(fixed);
        let message = match spec.id {
            _ if flags & WAITS != 0 => decode_blocking(args),
            _ if spec.is_script() => decode_script(spec, args).map(Message::Script),
            CommandId::Exec => decode_transaction(args),
            CommandId::Watch => client().map(|client| Message::Watch(client, args.skip(2))),
            CommandId::Unwatch if args.len() > 2 => client().map(Message::Unblock),
            CommandId::Unwatch => client().map(Message::Unwatch),
            CommandId::ReplAck => number::parse_u64(args.at(2))
                .map(|session| Message::Acknowledge(session, args.at(3))),
            CommandId::ReplFence => {
                number::parse_u64(args.at(2)).map(|session| Message::Fence(session, args.at(3)))
            }
            _ => Some(Message::Command(args)),
        };
        let malformed = || format!("ERR malformed {} from another node", spec.typed_name());
        Ok((spec, message.ok_or_else(malformed)?))
    }

    /// The message in a part of a transaction, and its command; `None` if that is unknown.
    pub fn decode_part(args: Args<'a>) -> Option<(&'static CommandSpec, Message<'a>)> {
        let Some(spec) = resolve::command(args) else {
            return decode_search(args);
        };
        let message = match spec.is_script() {
            true => Message::Script(decode_script(spec, args)?),
            false => Message::Command(args),
        };
        Some((spec, message))
    }
}

fn decode_of_node<'a>(name: &[u8], args: Args<'a>) -> Option<Message<'a>> {
    let bytes = args.at(0);
    match name {
        b"ASK" => Encoded::decode(bytes)
            .ok()
            .map(|(id, guard)| Message::Ask(id, guard, args.get(1).unwrap_or_default())),
        b"RECALL" => Some(Message::Recall(fixed(bytes)?, args.get(1)?)),
        b"FIND" => Some(Message::Find(fixed(bytes)?, args.get(1)?)),
        b"FOUND" => Some(Message::Found(fixed(bytes)?, fixed(args.get(1)?)?)),
        b"READINDEX" => Some(Message::ReadIndex),
        PAUSE => Some(Message::Pause(bytes)),
        b"CENSUS" => Encoded::decode(bytes).ok().map(Message::Census),
        b"GROW" => Encoded::decode(bytes)
            .ok()
            .map(|(shards, weight)| Message::Grow(shards, weight)),
        _ => None,
    }
}

/// Whether the arguments are those of a [`Message::Search`].
#[inline]
pub fn has_permit(args: Args<'_>) -> bool {
    args.len() > 2 && args.at(0) == b"PERMIT"
}

fn decode_search(args: Args<'_>) -> Option<(&'static CommandSpec, Message<'_>)> {
    let command = has_permit(args).then(|| args.skip(2))?;
    let spec = resolve::command(command).filter(|it| it.is_search() && it.takes(command.len()))?;
    let permit = Permit::decode(args.at(1)).ok()?;
    Some((spec, Message::Search(Rc::new(permit), command)))
}

fn decode_blocking(args: Args<'_>) -> Option<Message<'_>> {
    let last = Some(args.len() - 1).filter(|&last| last > 0)?;
    let ([client, token], [is_withdrawn]) = args.at(last).as_chunks() else {
        return None;
    };
    Some(Message::Blocking {
        args: args.take(last),
        client: u64::from_le_bytes(*client),
        token: u64::from_le_bytes(*token),
        attempt: match is_withdrawn {
            0 => Attempt::Wait,
            _ => Attempt::Withdraw,
        },
    })
}

fn decode_transaction(args: Args<'_>) -> Option<Message<'_>> {
    let watched = args.get(2)?.try_into().ok()?;
    Some(Message::Transaction {
        client: fixed(args.at(1)),
        watched: u32::from_le_bytes(watched),
        parts: args.skip(3),
    })
}

fn decode_script<'a>(
    spec: &'static CommandSpec,
    args: Args<'a>,
) -> Option<Result<ScriptCall<'a>, Cow<'a, str>>> {
    let (mode, rules) = (args.get(1)?, String::from_utf8_lossy(args.get(2)?));
    if mode == b"e" {
        return Some(Err(rules));
    }
    let mut words = mode.splitn(3, |&byte| byte == b' ');
    let access = words.next()?;
    let sent = words.next().and_then(table::find);
    let count = usize::try_from(number::parse_u64(args.get(4)?)?).ok()?;
    let epoch = match spec.id == CommandId::Fcall {
        true => Some(number::parse_u64(args.get(5)?)?),
        false => None,
    };
    let values =
        Some(args.skip(5 + usize::from(epoch.is_some()))).filter(|it| count <= it.len())?;
    Some(Ok(ScriptCall {
        spec: sent.unwrap_or(spec),
        program: args.at(3),
        epoch,
        is_readonly: access.starts_with(b"r"),
        is_cached: access.ends_with(b"c"),
        is_confined: access.contains(&b'k'),
        user: String::from_utf8_lossy(words.next().unwrap_or_default()),
        rules,
        keys: values.take(count),
        arguments: values.skip(count),
    }))
}

impl ScriptCall<'_> {
    fn encode(&self) -> OwnedArgs {
        let mut mode = String::from(if self.is_readonly { "r" } else { "w" });
        mode.extend(self.is_confined.then_some('k'));
        mode.extend(self.is_cached.then_some('c'));
        mode.extend([" ", self.spec.name, " ", &self.user]);
        let name = self.epoch.map_or("EVAL", |_| "FCALL");
        let [name, mode, rules] = [name, &mode, &self.rules].map(str::as_bytes);
        let count = self.keys.len().to_string();
        let mut args = frames::command(&[name, mode, rules, self.program, count.as_bytes()]);
        if let Some(epoch) = self.epoch {
            args.push(epoch.to_string().as_bytes());
        }
        let values = self.keys.iter().chain(self.arguments.iter());
        values.for_each(|value| args.push(value));
        args
    }
}

/// The [encoded](Message::encode) message of a unit for which `main` borrows keys.
pub fn with_crossing(crossing: &Crossing, message: Box<[u8]>) -> Box<[u8]> {
    frames::prefixed(&[b"BORROW", &crossing.encode()], message)
}

/// The inverse of [`with_crossing`]; `None` if the arguments are those of another message.
pub fn split_crossing(args: Args<'_>) -> Option<(Crossing, Args<'_>)> {
    let crossing = args.get(1).filter(|_| has_crossing(args))?;
    Some((Crossing::decode(crossing).ok()?, args.skip(2)))
}

/// Whether the arguments are those of a query on an index, or of a part of one. No request of its client is pending.
fn is_query(args: Args<'_>) -> bool {
    let args = if has_crossing(args) {
        args.skip(2)
    } else {
        args
    };
    args.get(0) == Some(b"QUERY")
        || has_permit(args) && Message::decode(args, 0).is_ok_and(|it| it.0.effect.is_read())
}

/// Whether the arguments are those of a request that writes nothing and follows no other one of its client, so that it
/// need not wait behind a paused write.
pub fn is_independent(args: Args<'_>) -> bool {
    let name = args.get(0).unwrap_or_default();
    let is_keys = has_crossing(args) && args.at(2).eq_ignore_ascii_case(b"KEYS");
    matches!(name, b"FIND" | b"FOUND" | b"READINDEX" | PAUSE) || is_keys || is_query(args)
}

/// Whether the arguments are those of a unit across shards.
pub fn has_crossing(args: Args<'_>) -> bool {
    args.len() > 2 && args.at(0) == b"BORROW"
}

/// The arguments in the result of [`Message::encode`]; `None` if they are malformed.
pub fn arguments(mut encoded: &[u8]) -> Option<OwnedArgs> {
    frames::take_args(&mut encoded, &mut Vec::new())
        .ok()
        .map(OwnedArgs::copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments as releases send them.
    const SENT: [(&[&[u8]], u8); 14] = [
        (&[b"SET", b"k", b"v"], 0),
        (
            &[
                b"EVAL",
                b"w evalsha app",
                b"on ~k +get",
                b"return 1",
                b"1",
                b"k",
                b"a",
            ],
            0,
        ),
        (
            &[b"FCALL", b"r fcall_ro ", b"", b"name", b"0", b"7", b"a"],
            0,
        ),
        (&[b"EVAL", b"e", b"NOSCRIPT No matching script."], 0),
        (&[b"BLPOP", b"q", b"0", b"clientidtoken123\x01"], WAITS),
        (&[b"EXEC", b"clientid", b"\x02\0\0\0", b"part"], 0),
        (&[b"EXEC", b"", b"\0\0\0\0", b"part"], 0),
        (&[b"WATCH", b"clientid", b"a", b"b"], 0),
        (&[b"UNWATCH", b"clientid", b"B"], 0),
        (&[b"REPL", b"ACK", b"7", b"\x01\x02"], 0),
        (&[b"RETURN", b"LPUSH", b"q", b"job"], 0),
        (&[b"REPL", b"FENCE", b"7", b"\x01\x02"], 0),
        (&[b"REVOKE", b"BLPOP", b"q", b"0"], 0),
        (&[b"EVAL", b"rc eval_ro app", b"", b"return 1", b"0"], 0),
    ];

    #[test]
    fn a_decoded_message_is_encoded_as_it_was_sent() {
        for (words, flags) in SENT {
            let args = frames::command(words);
            let (_, message) = Message::decode(args.args(), flags).expect("a message");
            assert_eq!(
                message.encode(),
                frames::encode_args(args.args()),
                "{message:?}"
            );
        }
    }

    #[test]
    fn a_message_without_its_fixed_arguments_is_an_error() {
        for (at, len) in [
            (1, 4),
            (1, 5),
            (2, 5),
            (3, 2),
            (4, 3),
            (5, 2),
            (7, 1),
            (8, 1),
            (9, 3),
            (10, 1),
        ] {
            let (words, flags) = SENT[at];
            assert!(
                Message::decode(frames::command(&words[..len]).args(), flags).is_err(),
                "{at}"
            );
        }
    }
}
