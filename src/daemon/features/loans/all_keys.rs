//! DBSIZE, KEYS, SCAN and the like in a cluster whose keys can move.
//!
//! The leader of `main` polls all shards between two steps, so that each key is in exactly one part. Steps and such
//! reads take turns.

use super::poll::{self, Question};
use crate::command::data::{Command, Many};
use crate::command::ranges::MAIN;
use crate::engine::cursor::Cursor;
use crate::node::Engine;
use crate::node::context::Context;
use crate::node::peers::frames;
use crate::node::peers::gathering::Topic;
use crate::node::peers::merge::{self, items, text};
use crate::node::peers::messages::Message;
use crate::node::waits::Reason;
use crate::wire::decode::Value;
use crate::wire::number;
use crate::wire::reply::{self, Reply};
use crate::wire::request::{Args, OwnedArgs};

/// Keys that SCAN requests of a shard at least. Its reply ends where the first shard has stopped.
const PART_KEYS_MIN: usize = 4;

/// The reply to a read of all keys.
///
/// # Errors
/// What it has to wait for.
pub(super) fn read(
    ctx: &mut Context<'_, '_, '_>,
    args: Args<'_>,
    command: &Command<'_>,
) -> Result<Vec<u8>, Reason> {
    let (shards, topic) = (
        ctx.node.engine.owners().shards(),
        Topic::Keys(ctx.node.engine.owners().steps()),
    );
    if ctx.node.moves.has_next_step() && poll::find(ctx, &topic).is_none() {
        return Err(Reason::Step);
    }
    let token = poll::complete(ctx, topic, || questions(args, command, shards))?;
    let parts = ctx
        .node
        .cluster
        .poll(token)
        .expect("the poll is complete")
        .values();
    Ok(reply::encoded(ctx.reply.format(), |reply| match parts {
        Ok(parts) => combine(&ctx.node.engine, command, parts, reply),
        Err((_, text)) => reply.error_bytes(&text),
    }))
}

fn questions(args: Args<'_>, command: &Command<'_>, shards: u16) -> Vec<Question> {
    let parts = match *command {
        Command::Many(Many::Scan { cursor, count, .. }) => {
            let cursor = Cursor::parse(cursor, Some(Cursor::FIRST))
                .number()
                .to_string();
            let count = (count.div_ceil(shards.into()).saturating_mul(3) / 2)
                .max(PART_KEYS_MIN)
                .to_string();
            let head = [args.at(0), cursor.as_bytes()].into_iter();
            vec![
                head.chain(args.skip(2).iter())
                    .chain([b"COUNT", count.as_bytes()])
                    .collect(),
            ]
        }
        Command::Many(Many::RandomKey) => {
            vec![frames::command(&[b"DBSIZE"]), OwnedArgs::copy(args)]
        }
        _ => vec![OwnedArgs::copy(args)],
    };
    let of_shard = |shard| {
        parts
            .iter()
            .map(move |it| (shard, Message::Part(it.args()).encode()))
    };
    (0..shards).flat_map(of_shard).collect()
}

fn combine(engine: &Engine, command: &Command<'_>, parts: Vec<Value>, reply: &mut Reply<'_>) {
    let texts = || parts.iter().flat_map(items).filter_map(text);
    match *command {
        Command::Many(Many::Scan { cursor, .. }) => {
            let next = texts()
                .filter_map(number::parse_u64)
                .map(|it| Cursor::parse(it, Some(Cursor::END)))
                .min();
            let keys = parts
                .iter()
                .flat_map(items)
                .flat_map(items)
                .filter_map(text)
                .collect();
            let order = engine.keyspace.shard(MAIN).store();
            Cursor::parse(cursor, Some(Cursor::FIRST)).reply(
                next.unwrap_or(Cursor::END),
                keys,
                order,
                reply,
            );
        }
        Command::Many(Many::RandomKey) => {
            merge::random_key(engine.time().random)(parts, reply);
        }
        Command::Many(Many::DbSize | Many::CountKeysInSlot { .. }) => merge::sum()(parts, reply),
        Command::Many(Many::GetKeysInSlot { count, .. }) => merge::keys(count)(parts, reply),
        _ => merge::keys(usize::MAX)(parts, reply),
    }
}
