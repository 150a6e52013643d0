//! What other nodes send on links that they opened, after the [handshake](super::handshake).
//!
//! A malformed frame closes the link. A well-formed message that the shard rejects is dropped, as if the network had
//! lost it.

use std::borrow::Cow;
use std::time::Duration;

use crate::node::Node;
use crate::node::clients::client::Client;
use crate::node::context::{Context, Flow};
use crate::node::pubsub::invalidation;
use crate::reactor::id::ConnId;
use crate::shard::peer;
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{self, Map, NodeId};
use crate::wire::number;
use crate::wire::request::Args;

use super::identity;
use super::links::{self, FRAME_BYTES_MAX};
use super::{hash_seed, time};
use crate::cluster::health::{condition, readiness};
use crate::cluster::members::{apply_map, bootstrap};

/// REPL OPEN: the node sends its messages and requests on this connection from now on. Those on former ones must not
/// run after newer ones. What this node has sent to it may not arrive any more either.
pub fn open(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let Some(peer) = &mut ctx.client().peer else {
        return Flow::Continue;
    };
    peer.is_open = true;
    let name = peer.name.clone();
    let mut former = ctx.node.clients.links_of(&name);
    former.retain(|&conn| conn != ctx.conn);
    for &conn in &former {
        let address = ctx.node.clients.address_of(conn);
        log::info!("node at {address}: it has connected again, closing its former link");
        ctx.net.abort(conn);
    }
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        links::suspect(peers, &name, !former.is_empty());
    }
    // Changes that it could not report before.
    invalidation::invalidate_all(&mut ctx.node.clients, &mut ctx.node.listeners);
    Flow::Continue
}

/// The id of the node at the other end of the session; `None` if it is not a member.
pub fn sender(ctx: &mut Context<'_, '_, '_>) -> Option<NodeId> {
    sender_on(ctx.node, ctx.conn)
}

/// As [`sender`], for the session of the connection `conn`.
pub fn sender_on(node: &mut Node, conn: ConnId) -> Option<NodeId> {
    let map = node.cluster.peers()?.map.as_ref()?;
    let client = node.clients.get_mut(conn)?;
    let peer = client.peer.as_mut()?;
    if peer.epoch != map.epoch {
        (peer.node, peer.epoch) = (map.node_by_name(&peer.name).unwrap_or(0), map.epoch);
    }
    Some(peer.node).filter(|&node| node != 0)
}

/// REPL PART: the beginning of the next frame.
pub fn part(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(peer) = &mut ctx.client().peer else {
        return Flow::Close;
    };
    peer.part.extend_from_slice(args.at(2));
    match peer.part.len() > FRAME_BYTES_MAX {
        true => Flow::Close,
        false => Flow::Continue,
    }
}

/// A frame whose last piece is `end`.
pub fn whole_frame<'f>(client: &mut Client, end: &'f [u8]) -> Cow<'f, [u8]> {
    match &mut client.peer {
        Some(peer) if !peer.part.is_empty() => {
            let mut frame = std::mem::take(&mut peer.part);
            frame.extend_from_slice(end);
            Cow::Owned(frame)
        }
        _ => Cow::Borrowed(end),
    }
}

/// REPL RAFT: messages of Raft.
pub fn messages(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(from) = sender(ctx).filter(|_| !identity::is_removed(&ctx.node.cluster)) else {
        return Flow::Continue;
    };
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.busy.remove(&from);
    }
    condition::announce_if_full(ctx.node);
    // Not the time of the turn: the process may have stalled since, and these messages may have arrived meanwhile.
    let now = ctx.net.clock();
    let mut rest = args.at(2);
    while !rest.is_empty() {
        let (shard, message, used) = match peer::decode(rest) {
            Ok(decoded) => decoded,
            Err(reason) => {
                log::warn!(
                    "closing link of {}: {reason}",
                    ctx.node.cluster.describe(from)
                );
                return Flow::Close;
            }
        };
        rest = &rest[used..];
        if !message.entries.is_empty()
            && (condition::drops_entries(ctx.node, shard)
                || ctx.node.engine.lags_behind_reads(shard))
        {
            continue;
        }
        failpoint::reach(Point::MessageReceived);
        let step = || ctx.node.engine.keyspace.step(now, shard, message, from);
        if let Err(reason) = ctx.net.keep_alive_during(step) {
            let shard = map::shard_name(shard);
            log::debug!("shard {shard}: dropped a message of node {from}: {reason}");
        }
    }
    Flow::Continue
}

/// REPL ADDRESS name address: where the sender reaches a member.
pub fn address(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let (name, address) = (str::from_utf8(args.at(2)), str::from_utf8(args.at(3)));
    let address = address.ok().and_then(|text| text.parse().ok());
    if let (Some(peers), Ok(name), Some(address)) = (ctx.node.cluster.peers_mut(), name, address)
        && peers.announce(name, address)
    {
        ctx.net.call_later(Duration::ZERO, links::reconcile);
    }
    Flow::Continue
}

/// REPL PLAN shards replicas addresses names, from a node that belongs to no cluster.
pub fn plan(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let words = args.skip(2).iter().map(String::from_utf8_lossy);
    let plan = words.collect::<Vec<_>>().join(" ");
    if let Some(peer) = &mut ctx.client().peer {
        peer.plan = plan;
    }
    let names = args.iter().last().unwrap_or_default();
    if ctx
        .node
        .cluster
        .peers()
        .is_some_and(|it| names.starts_with(it.own.name.as_bytes()))
    {
        ctx.net
            .call_later(Duration::ZERO, bootstrap::begin_if_first);
    }
    Flow::Continue
}

/// REPL CLOCK: the wall clock of the sender, its state, its zone and its commit indices.
pub fn clock(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(wall_ms) = number::parse_u64(args.at(2)) else {
        log::warn!("closing a node's link: malformed clock");
        return Flow::Close;
    };
    let peer = ctx.client().peer.as_ref();
    let name = peer.map_or_else(String::new, |peer| peer.name.clone());
    time::on_clock(&mut ctx.node.cluster, ctx.net, &name, wall_ms);
    let [state, zone] = [3, 4].map(|at| args.get(at).unwrap_or_default());
    ctx.node.cluster.on_state(&name, state, zone);
    if sender(ctx).is_some() {
        readiness::on_commits(&mut ctx.node.cluster, args.get(5).unwrap_or_default());
    }
    Flow::Continue
}

/// REPL MAP: the hash seed of the cluster, and its latest map.
pub fn map(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    with_map(ctx, args, |ctx, map, seed| {
        hash_seed::on_map(ctx, &map, seed);
        apply_map::on_map(ctx, map, seed);
    })
}

/// REPL BOOTSTRAP: the hash seed of the cluster, and its first map.
pub fn first_map(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    with_map(ctx, args, bootstrap::on_first_map)
}

fn with_map(
    ctx: &mut Context<'_, '_, '_>,
    args: Args<'_>,
    process: fn(&mut Context<'_, '_, '_>, Map, HashSeed),
) -> Flow {
    match decode_map(args.at(2)) {
        Ok((map, seed)) => process(ctx, map, seed),
        Err(reason) => {
            log::warn!("closing a node's link: malformed cluster map: {reason}");
            return Flow::Close;
        }
    }
    Flow::Continue
}

/// Decodes a line with the hash seed, and the map after it.
pub(in crate::cluster) fn decode_map(frame: &[u8]) -> Result<(Map, HashSeed), String> {
    let end = frame.iter().position(|&byte| byte == b'\n');
    let (seed, map) = frame.split_at(end.map_or(0, |end| end + 1));
    let seed = String::from_utf8_lossy(seed).trim_end().parse()?;
    Ok((Map::decode(map)?, seed))
}
