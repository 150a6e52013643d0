//! Commands over several shards that need not be atomic: split, forwarded, and combined.
//!
//! ```text
//!   MGET a b c ─┬─▶ shard of a and c: MGET a c ─▶ [1, 3] ─┬─▶ [1, 2, 3]
//!               └─▶ shard of b:       MGET b   ─▶ [2] ────┘
//! ```
//!
//! Each part is [forwarded](super::forward) like any command, also to shards that this node leads, and so keeps its
//! order among the others. The replies to the parts are requested in RESP2 and written in the client's format.
//!
//! The parts run at different times: what is read is not a snapshot, and of `DEL` some parts may be
//! executed and others not. The most severe error is then the reply.
//!
//! | command | parts | combination |
//! |---|---|---|
//! | MGET | the keys of each shard | the values in the order of the keys |
//! | EXISTS, TOUCH, DEL, UNLINK | the keys of each shard | the sum |
//! | MIGRATE, with loans | the keys of each shard | `NOKEY` if all parts have that reply, else `OK` |
//! | DBSIZE | all shards | the sum |
//! | KEYS | all shards | all keys, one shard after the other |
//! | FLUSHALL, FLUSHDB, without loans | all shards | `OK` |
//! | WAIT, WAITAOF | all shards | the fewest copies |
//! | RANDOMKEY | DBSIZE of all shards, then RANDOMKEY of one, chosen by its size | that key |
//!
//! SCAN is forwarded unchanged to the shard in its cursor. Once keys can move, `main` runs the reads of all keys.

use std::collections::BTreeMap;

use crate::command::id::CommandId;
use crate::command::layout::MOVES_VERSION;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::node::Node;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames;
use crate::node::peers::gathering::{Combined, Gathering};
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

use super::forward;

/// Whether a command can be split by its keys.
pub fn is_divisible(command: CommandId) -> bool {
    matches!(
        command,
        CommandId::Mget | CommandId::Exists | CommandId::Touch | CommandId::Del | CommandId::Unlink
    )
}

/// Splits a command by the shards of its keys.
pub fn by_keys(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Flow {
    let (combined, parts) = split_by_keys(ctx.node, spec, args);
    match scatter(ctx, spec, combined, parts) {
        _ if spec.id == CommandId::Migrate => Flow::Barrier,
        flow => flow,
    }
}

/// How the replies of a command's parts are combined, and these parts with their shards.
pub(in crate::cluster) fn split_by_keys(
    node: &Node,
    spec: &CommandSpec,
    args: Args<'_>,
) -> (Combined, Vec<(u16, OwnedArgs)>) {
    let keyspace = &node.engine.keyspace;
    let mut part_of_shard = vec![u16::MAX; keyspace.count().into()];
    let mut part_of_key = Vec::with_capacity(args.len() - 1);
    let mut parts: Vec<(u16, OwnedArgs)> = Vec::new();
    let first = spec.keys.positions(args).next().unwrap_or(args.len());
    for key in args.skip(first).iter() {
        let shard = keyspace.shard_of(key);
        let part = &mut part_of_shard[usize::from(shard)];
        if *part == u16::MAX {
            *part = parts.len() as u16;
            let mut words = OwnedArgs::with_capacity(first + 2, spec.name.len() + 2 * key.len());
            args.take(first).iter().for_each(|word| words.push(word));
            parts.push((shard, words));
        }
        parts[usize::from(*part)].1.push(key);
        part_of_key.push(*part);
    }
    let combined = match spec.id {
        CommandId::Mget => Combined::Values {
            values: parts.iter().map(|_| Vec::new().into_iter()).collect(),
            part_of_key,
        },
        CommandId::Migrate => Combined::NoKey,
        _ => Combined::Sum(0),
    };
    (combined, parts)
}

/// Splits WATCH by the shards of its keys.
pub fn watch(ctx: &mut Context<'_, '_, '_>, client: u64, keys: Args<'_>) -> Flow {
    let (owners, mut by_shard) = (ctx.node.owners(), BTreeMap::<u16, OwnedArgs>::new());
    keys.iter()
        .for_each(|key| by_shard.entry(owners.of_key(key)).or_default().push(key));
    let parts = by_shard.iter().filter_map(|(&shard, keys)| {
        let message = Message::Watch(client, keys.args()).encode(ctx.node.common_version());
        Some((shard, messages::arguments(&message)?))
    });
    let parts = parts.collect();
    scatter(ctx, table::spec(CommandId::Watch), Combined::Ok, parts)
}

/// Splits a command on all keys by shards.
pub fn by_shards(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Flow {
    let shards = ctx.node.owners().shards();
    let (combined, part) = match spec.id {
        CommandId::Dbsize => (Combined::Sum(0), OwnedArgs::copy(args)),
        CommandId::Keys => (Combined::Keys(Vec::new()), OwnedArgs::copy(args)),
        CommandId::Wait | CommandId::Waitaof => {
            (Combined::Least(Vec::new()), OwnedArgs::copy(args))
        }
        CommandId::Randomkey => {
            let sizes = vec![0; shards.into()];
            (Combined::Sizes(sizes), frames::command(&[b"DBSIZE"]))
        }
        _ => (Combined::Ok, OwnedArgs::copy(args)),
    };
    let parts = (0..shards).map(|shard| (shard, part.clone())).collect();
    scatter(ctx, spec, combined, parts)
}

fn scatter(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    combined: Combined,
    parts: Vec<(u16, OwnedArgs)>,
) -> Flow {
    let is_write = spec.is(flag::WRITE);
    let gathering = Gathering {
        flags: forward::flags(ctx),
        id: forward::chosen_id(ctx),
        reply: ctx.reserve_reply(spec.id, 0),
        db: ctx.db,
        is_write,
        parts_left: 0,
        error: None,
        combined,
    };
    let now = ctx.net.now();
    if matches!(gathering.combined, Combined::Least(_)) {
        ctx.client().pending.wait = Some(gathering.reply);
    }
    if let Some((shard, _)) = parts.last().filter(|_| is_write) {
        ctx.client().last_write = Some(*shard);
    }
    if let Some(peers) = &mut ctx.node.peers {
        let key = peers.gatherings.insert(gathering);
        send_parts(ctx.node, now, key, parts);
    }
    Flow::Pending
}

fn send_parts(node: &mut Node, now: Nanos, key: usize, parts: Vec<(u16, OwnedArgs)>) {
    let Some(peers) = &mut node.peers else { return };
    let gathering = &mut peers.gatherings[key];
    gathering.parts_left = parts.len();
    let (db, flags, is_write) = (gathering.db, gathering.flags, gathering.is_write);
    // RANDOMKEY sends two requests to one shard, and any key is a correct reply. No write follows WAIT.
    let is_numbered = !matches!(
        gathering.reply.command,
        CommandId::Randomkey | CommandId::Wait | CommandId::Waitaof
    );
    let id = gathering.id.filter(|_| is_numbered);
    failpoint::reach(Point::PartsSent);
    for (part, (shard, args)) in parts.into_iter().enumerate() {
        let reply_to = ReplyTo::Part {
            gathering: key,
            part,
        };
        let mut request =
            ForwardedRequest::new(reply_to, db, ReplyFormat::Resp2, flags, args.args());
        let id = id.map(|id| match node.common_version() >= MOVES_VERSION {
            true => id.of_part(shard),
            false => id,
        });
        (request.id, request.is_unnumbered_read) = (id, !is_write && is_numbered);
        forward::send(node, now, shard, is_write, request);
    }
}

/// Processes the reply to a part. Returns the outcome and the reply to the client if that is complete.
pub fn on_reply(
    cx: &mut Cx<'_, Node>,
    key: usize,
    part: usize,
    reply: (Outcome, &[u8]),
) -> Option<(Ticket, Outcome, Vec<u8>)> {
    let (now, random) = (cx.net.now(), cx.net.random());
    let gatherings = &mut cx.app.peers.as_mut()?.gatherings;
    let gathering = &mut gatherings[key];
    if !gathering.add(part, reply) {
        return None;
    }
    if let Some(shard) = gathering.next_shard(random) {
        let part = frames::command(&[b"RANDOMKEY"]);
        send_parts(cx.app, now, key, vec![(shard, part)]);
        return None;
    }
    failpoint::reach(Point::PartsGathered);
    Some(gatherings.remove(key).finish())
}
