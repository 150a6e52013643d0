//! Commands about the clients of all nodes: each node contributes a part, and the node of the client combines them.

use std::collections::BTreeSet;

use crate::command::id::CommandId;
use crate::node::clients::client::SubscriptionKind;
use crate::wire::decode::Value;
use crate::wire::reply::Reply;

/// What a command asks of each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// The names of this kind that have subscribers: PUBSUB CHANNELS, SHARDCHANNELS and NUMPAT.
    Names(SubscriptionKind),
    /// Each name with the number of its subscribers: PUBSUB NUMSUB and SHARDNUMSUB.
    Subscribers(SubscriptionKind),
    /// The lines of CLIENT LIST.
    List,
    /// The number of clients that CLIENT KILL closes.
    Kill,
    /// The number of clients that CLIENT UNBLOCK unblocks.
    Unblock,
}

impl Question {
    /// The question of a command; `None` if it concerns one node.
    pub fn of(command: CommandId) -> Option<Question> {
        use SubscriptionKind::{Channel, Pattern, ShardChannel};
        let all = [
            (CommandId::PubsubChannels, Question::Names(Channel)),
            (
                CommandId::PubsubShardchannels,
                Question::Names(ShardChannel),
            ),
            (CommandId::PubsubNumpat, Question::Names(Pattern)),
            (CommandId::PubsubNumsub, Question::Subscribers(Channel)),
            (
                CommandId::PubsubShardnumsub,
                Question::Subscribers(ShardChannel),
            ),
            (CommandId::ClientList, Question::List),
            (CommandId::ClientKill, Question::Kill),
            (CommandId::ClientUnblock, Question::Unblock),
        ];
        all.into_iter().find(|it| it.0 == command).map(|it| it.1)
    }
}

/// The combined parts of the nodes that have answered.
#[derive(Debug)]
pub struct Survey {
    /// The question.
    pub question: Question,
    /// The parts so far.
    pub value: Value,
    /// Whether it is CLIENT KILL with a single address, whose reply is no number.
    pub is_by_address: bool,
    /// Whether other nodes are left out.
    pub is_local: bool,
    /// Whether CLIENT KILL has selected its own client.
    pub closes: bool,
}

impl Survey {
    /// Adds the part of a node. An error, such as that of a user whom only other nodes know, adds nothing.
    pub fn add(&mut self, part: Value) {
        match (&mut self.value, part) {
            (Value::Int(sum), Value::Int(count)) => *sum += count,
            (Value::Bulk(lines), Value::Bulk(more)) => lines.extend(more),
            (Value::Array(all), Value::Array(more))
                if matches!(self.question, Question::Names(_)) =>
            {
                all.extend(more);
            }
            (Value::Array(all), Value::Array(more)) => {
                for pair in all.iter_mut().zip(more) {
                    if let (Value::Int(sum), Value::Int(count)) = pair {
                        *sum += count;
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether other nodes cannot change the reply.
    pub fn is_complete(&self) -> bool {
        let is_for_one = self.is_by_address || self.question == Question::Unblock;
        self.is_local
            || matches!(self.value, Value::Error(_))
            || is_for_one && self.value != Value::Int(0)
    }

    /// Writes the reply to the client.
    pub fn write(&self, reply: &mut Reply<'_>) {
        match (&self.value, self.question) {
            (Value::Int(0), _) if self.is_by_address => reply.error("ERR No such client"),
            (Value::Int(_), _) if self.is_by_address => reply.ok(),
            (Value::Bulk(lines), _) => reply.verbatim(&String::from_utf8_lossy(lines)),
            (Value::Array(all), Question::Names(kind)) => {
                let names = all.iter().filter_map(|name| match name {
                    Value::Bulk(name) => Some(name),
                    _ => None,
                });
                let names: BTreeSet<&Vec<u8>> = names.collect();
                if kind == SubscriptionKind::Pattern {
                    return reply.count(names.len());
                }
                reply.array(names.len());
                names.into_iter().for_each(|name| reply.bulk(name));
            }
            (value, _) => write_part(value, reply),
        }
    }
}

/// Writes a part as it is.
pub fn write_part(value: &Value, reply: &mut Reply<'_>) {
    match value {
        Value::Int(count) => reply.int(*count),
        Value::Bulk(bytes) => reply.bulk(bytes),
        Value::Error(text) => reply.error_bytes(text),
        Value::Array(all) => {
            reply.array(all.len());
            all.iter().for_each(|value| write_part(value, reply));
        }
        _ => reply.nil(),
    }
}
