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
//! | MIGRATE | the keys of each shard | `NOKEY` if all parts have that reply, else `OK` |
//! | DBSIZE | all shards | the sum |
//! | KEYS, before version 30 | all shards | all keys, one shard after the other |
//! | RANDOMKEY | DBSIZE and RANDOMKEY of all shards | the key of one, chosen by its size |
//!
//! SCAN is forwarded unchanged to the shard in its cursor. Once keys can move, `main` runs the reads of all keys.

use std::collections::BTreeMap;

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::node::Engine;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Purpose;
use crate::node::peers::merge::{self, Merge};
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::{Cluster, frames};
use crate::order::outcome::Outcome;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

use super::forward;
use super::wait::writes;

/// Whether a command can be split by its keys.
pub fn is_divisible(command: CommandId) -> bool {
    matches!(
        command,
        CommandId::Mget | CommandId::Exists | CommandId::Touch | CommandId::Del | CommandId::Unlink
    )
}

/// Splits a command by the shards of its keys.
pub fn by_keys(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Flow {
    let (merge, parts) = split_by_keys(&ctx.node.engine, spec, args);
    match scatter(ctx, spec, merge, parts) {
        _ if spec.id == CommandId::Migrate => Flow::Barrier,
        flow => flow,
    }
}

/// How the replies of a command's parts are merged, and these parts with their shards.
pub(in crate::cluster) fn split_by_keys(
    engine: &Engine,
    spec: &CommandSpec,
    args: Args<'_>,
) -> (Merge, Vec<(u16, OwnedArgs)>) {
    let keyspace = &engine.keyspace;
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
    let merge = match spec.id {
        CommandId::Mget => merge::values(part_of_key),
        CommandId::Migrate => merge::migrated(),
        _ => merge::sum(),
    };
    (merge, parts)
}

/// Splits WATCH by the shards of its keys.
pub fn watch(ctx: &mut Context<'_, '_, '_>, client: u64, keys: Args<'_>) -> Flow {
    let (owners, mut by_shard) = (ctx.node.engine.owners(), BTreeMap::<u16, OwnedArgs>::new());
    keys.iter()
        .for_each(|key| by_shard.entry(owners.of_key(key)).or_default().push(key));
    let parts = by_shard.iter().filter_map(|(&shard, keys)| {
        let message = Message::Watch(client, keys.args()).encode();
        Some((shard, messages::arguments(&message)?))
    });
    let parts = parts.collect();
    scatter(ctx, table::spec(CommandId::Watch), merge::ok(), parts)
}

/// Splits a command on all keys by shards.
pub fn by_shards(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Flow {
    let mut requests = vec![OwnedArgs::copy(args)];
    let merge = match spec.id {
        CommandId::Dbsize => merge::sum(),
        CommandId::Keys => merge::keys(usize::MAX),
        CommandId::Randomkey => {
            requests.insert(0, frames::command(&[b"DBSIZE"]));
            merge::random_key(ctx.net.random())
        }
        _ => merge::ok(),
    };
    let of_shard = |shard| requests.iter().map(move |it| (shard, it.clone()));
    let parts = (0..ctx.node.engine.owners().shards())
        .flat_map(of_shard)
        .collect();
    scatter(ctx, spec, merge, parts)
}

fn scatter(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    merge: Merge,
    parts: Vec<(u16, OwnedArgs)>,
) -> Flow {
    let (is_write, now) = (spec.is(flag::WRITE), ctx.net.now());
    let (flags, id) = (forward::flags(ctx), ctx.request.id);
    let ticket = ctx.reserve_reply(spec.id, 0);
    if is_write {
        for (shard, _) in &parts {
            writes::note(ctx, *shard);
        }
    }
    let Some(peers) = ctx.node.cluster.peers_mut() else {
        return Flow::Pending;
    };
    let token = peers.gatherings.begin(
        Purpose::Split {
            ticket,
            is_write,
            merge,
        },
        parts.len(),
    );
    // RANDOMKEY sends two requests to one shard, and any key is a correct reply.
    let is_numbered = spec.id != CommandId::Randomkey;
    failpoint::reach(Point::PartsSent);
    for (part, (shard, args)) in parts.into_iter().enumerate() {
        let reply_to = ReplyTo::Part(token, part);
        let mut request =
            ForwardedRequest::new(reply_to, ctx.db, ReplyFormat::Resp2, flags, args.args());
        let id = id.filter(|_| is_numbered).map(|id| id.of_part(shard));
        (request.id, request.is_unnumbered_read) = (id, !is_write && is_numbered);
        forward::send(
            &mut ctx.node.clients,
            &mut ctx.node.cluster,
            now,
            shard,
            is_write,
            request,
        );
    }
    Flow::Pending
}

/// Processes the reply to a part of any gathering. Returns the outcome and the reply to a client if that is complete.
pub fn on_reply(
    cluster: &mut Cluster,
    part: (u64, usize),
    reply: (Outcome, &[u8]),
) -> Option<(Ticket, Outcome, Vec<u8>)> {
    failpoint::reach(Point::PartReceived);
    let ended = cluster.peers_mut()?.gatherings.add(part, reply)?;
    failpoint::reach(Point::PartsGathered);
    Some(ended)
}
