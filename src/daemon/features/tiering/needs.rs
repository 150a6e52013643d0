//! What a command reads of each of its keys, for a [survey](crate::store::cold::survey).

use crate::command::data::{Command, Many, Pop};
use crate::command::op::Action;
use crate::command::spec::CommandSpec;
use crate::command::stream_id::{ReadFrom, StreamId};
use crate::engine::interpreter::collections::pop_action;
use crate::engine::interpreter::streams::action_of;
use crate::engine::keyspace::DbKey;
use crate::node::clients::blocked::{Interest, Waiter};
use crate::node::{Engine, Node, Waiting};
use crate::store::cold::needs::Need;
use crate::wire::request::Args;

/// A command with the words that it was parsed from.
#[derive(Clone, Copy)]
pub(super) struct Parsed<'c, 'a> {
    pub(super) spec: &'c CommandSpec,
    pub(super) args: Args<'a>,
    pub(super) command: &'c Command<'a>,
}

/// The operation that reads up to `count` entries of a stream after an id.
pub(crate) fn entries_after(id: StreamId, count: usize) -> Action<'static> {
    Action::XRange {
        first: id.next().unwrap_or(StreamId::MAX),
        last: StreamId::MAX,
        count,
        is_reversed: false,
    }
}

/// Passes each key whose value a command may read to `add`.
#[inline]
pub(super) fn for_each<'a>(
    node: &mut Node,
    parsed: Parsed<'_, 'a>,
    add: &mut impl FnMut(&mut Node, &'a [u8], Need<'_>),
) {
    match parsed.command {
        Command::One(op) => add(node, op.key, Need::Operation(&op.action)),
        Command::Many(many) => of_many(node, parsed, many, add),
    }
}

fn of_many<'a>(
    node: &mut Node,
    Parsed { spec, args, .. }: Parsed<'_, 'a>,
    many: &Many<'a>,
    add: &mut dyn FnMut(&mut Node, &'a [u8], Need<'_>),
) {
    let keyspace = &node.engine.keyspace;
    match *many {
        Many::Set { .. } | Many::SetEx { .. } | Many::Count { .. } | Many::Restore { .. } => {}
        Many::Move { .. } => {}
        Many::Rename { from, to, .. } | Many::Copy { from, to, .. }
            if keyspace.shard_of(from) == keyspace.shard_of(to) => {}
        Many::Rename { from, .. } | Many::Copy { from, .. } => {
            add(node, from, Need::Everything);
        }
        Many::Sort(ref sort) => add(node, sort.key, Need::Everything),
        _ if of_operations(many, &mut |key, need| add(node, key, need)) => {}
        _ => {
            let need = match many {
                Many::Migrate(_) => Need::Everything,
                _ => Need::Value,
            };
            (spec.keys.positions(args)).for_each(|at| add(node, args.at(at), need));
        }
    }
}

/// Passes the keys of a command that reads a part of lists or streams to `add`. Returns false for any other command.
pub fn of_operations<'a>(many: &Many<'a>, add: &mut dyn FnMut(&'a [u8], Need<'_>)) -> bool {
    match *many {
        Many::MoveElement {
            from, to, from_end, ..
        } => {
            add(
                from,
                Need::Operation(&pop_action(Pop::List(from_end), None)),
            );
            add(to, Need::Value);
        }
        Many::PopFirst {
            keys, pop, count, ..
        } => {
            let action = pop_action(pop, count.map(|it| it as u64));
            keys.iter()
                .for_each(|key| add(key, Need::Operation(&action)));
        }
        Many::ReadStreams {
            keys,
            ref after,
            count,
            ..
        } => {
            for (key, &from) in keys.iter().zip(after) {
                let last = Action::XRange {
                    first: StreamId::default(),
                    last: StreamId::MAX,
                    count: 1,
                    is_reversed: true,
                };
                match from {
                    ReadFrom::After(id) => add(key, Need::Operation(&entries_after(id, count))),
                    ReadFrom::Last => add(key, Need::Operation(&last)),
                    ReadFrom::New => add(key, Need::Value),
                }
            }
        }
        Many::ReadGroup(ref read) => {
            for (key, &after) in read.keys.iter().zip(&read.after) {
                add(key, Need::Operation(&action_of(read, after, read.now_ms)));
            }
        }
        _ => return false,
    }
    true
}

/// The lists of the same shard to which the first `count` clients that wait for a list will move its elements.
pub(super) fn destinations(
    engine: &Engine,
    waiting: &Waiting,
    key: &DbKey,
    count: usize,
) -> Vec<Box<[u8]>> {
    let (queues, keyspace) = (&waiting.blocked.queues, &engine.keyspace);
    let next = |after: u64| queues.next(key, &Interest::List, after);
    let waiters = std::iter::successors(next(0), |&(number, _)| next(number));
    let destination = |(_, waiter): (u64, &Waiter)| match waiter.command(engine.time())? {
        Command::Many(Many::MoveElement { to, .. }) => {
            (keyspace.shard_of(to) == keyspace.shard_of(&key.1)).then(|| to.into())
        }
        _ => None,
    };
    waiters.take(count).filter_map(destination).collect()
}
