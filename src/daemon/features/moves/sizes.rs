//! The sizes of the shards, as the leader of `main` polls them.
//!
//! Spread keys fill their shards evenly, but `main` may have any size. Its *weight* in the cluster map is that size in
//! units of another shard, so that the nodes with `main` get fewer others.

use crate::cluster::forwarding::forward;
use crate::command::codec::Encoded;
use crate::command::layout::Layout;
use crate::command::ranges::{MAIN, Ranges};
use crate::features::loans::poll::{self, Question};
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::{Gathering, Topic};
use crate::node::peers::messages::Message;
use crate::node::waits::Reason;
use crate::node::{Engine, Node};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::census::Census;
use crate::topology::map::META;

/// Keys that are sampled in `main`, and in all other shards together.
const SAMPLED_KEYS: u16 = 10_000;
/// The first byte of the response to CENSUS.
const COUNTED: u8 = b'C';
/// The time between two polls for the weight: while the map lacks shards, and otherwise.
const URGENT_NANOS: Nanos = 500_000_000;
const REGULAR_NANOS: Nanos = 5_000_000_000;
/// Smaller shards count as this large, so that a few keys move no replica.
const WEIGHED_BYTES_MIN: f64 = 256.0 * 1024.0;

/// CENSUS.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, count: u16) -> Flow {
    if !ctx.node.engine.keyspace.can_execute(shard) {
        return Flow::Waits(Reason::Log(shard));
    }
    ctx.reply
        .raw(&(COUNTED, own(&ctx.node.engine, shard, count)).encode());
    Flow::Continue
}

fn own(engine: &Engine, shard: u16, count: u16) -> Census {
    engine
        .keyspace
        .shard(shard)
        .store()
        .census(count.into(), engine.at_ms())
}

fn questions(shards: u16, count: u16) -> Vec<Question> {
    (MAIN + 1..shards)
        .map(|it| (it, Message::Census((2 * count).div_ceil(shards)).encode()))
        .collect()
}

/// The census of each shard, from the replies of a poll. One that has not answered has none.
fn collect(engine: &Engine, replies: &[Vec<u8>], count: u16) -> Vec<Option<Census>> {
    let others = replies
        .iter()
        .map(|it| Census::decode(it.strip_prefix(&[COUNTED])?).ok());
    [Some(own(engine, MAIN, count))]
        .into_iter()
        .chain(others)
        .collect()
}

/// The census of each shard for the present command, or what that has to wait for.
pub(super) fn of_all(ctx: &mut Context<'_, '_, '_>) -> Result<Vec<Option<Census>>, Reason> {
    let shards = ctx.node.engine.owners().shards();
    if shards == 1 {
        return Ok(collect(&ctx.node.engine, &[], SAMPLED_KEYS));
    }
    let questions = || questions(shards, SAMPLED_KEYS);
    let token = poll::complete(ctx, Topic::Sizes(shards), questions)?;
    let poll = ctx.node.cluster.poll(token).expect("the poll is complete");
    Ok(collect(&ctx.node.engine, &poll.replies, SAMPLED_KEYS))
}

/// The bytes of each shard once its keys have these owners.
pub(super) fn predicted(shards: &[Census], ranges: &Ranges) -> Vec<u64> {
    let mut bytes = vec![0; shards.len().max(ranges.slots.shards.into())];
    for (shard, census) in shards.iter().enumerate() {
        bytes[shard] += census
            .bytes
            .saturating_sub(census.shares.iter().map(|it| it.bytes).sum());
        census
            .shares
            .iter()
            .for_each(|it| bytes[usize::from(it.name.owner(ranges))] += it.bytes);
    }
    bytes
}

/// The weight of `main` among shards with these bytes, of which so many are in use.
pub(super) fn weight(bytes: &[u64], used: u16) -> f64 {
    let each = bytes[1..].iter().sum::<u64>() as f64 / f64::from(used.max(2) - 1);
    (bytes[0] as f64 / each.max(WEIGHED_BYTES_MIN)).min(used.into())
}

/// At each tick on the leader of `main`: lets the cluster map have the shards of the layout, and the weight.
pub(super) fn weigh(node: &mut Node, net: &mut Net<'_, Node>, layout: &Layout) {
    let (Some((map, _)), used) = (node.cluster.place(), layout.to.slots.shards) else {
        return;
    };
    if layout.shards_in_step() == 1 && map.growth.is_none() {
        return;
    }
    let known = map
        .growth
        .as_ref()
        .filter(|it| it.used_shards == used)
        .map(|it| f64::from(it.main_weight));
    let count = if layout.moves.is_empty() {
        0
    } else {
        SAMPLED_KEYS / 4
    };
    let Some((token, count)) = node.moves.mover.weighing else {
        if net.now() >= node.moves.mover.weighed_at + known.map_or(URGENT_NANOS, |_| REGULAR_NANOS)
        {
            let token = poll::begin(
                &mut node.cluster,
                net,
                (Topic::Sizes(layout.shards), 0),
                questions(layout.shards, count),
            );
            (node.moves.mover.weighing, node.moves.mover.weighed_at) =
                (Some((token, count)), net.now());
        }
        return;
    };
    let is_complete = node.cluster.poll(token).is_some_and(Gathering::is_complete);
    let Some(poll) = is_complete.then(|| node.cluster.end_poll(token)).flatten() else {
        return;
    };
    node.moves.mover.weighing = None;
    let shards: Option<Vec<Census>> = collect(&node.engine, &poll.replies, count)
        .into_iter()
        .collect();
    let weight = shards
        .filter(|_| count > 0 || layout.moves.is_empty())
        .map(|it| weight(&predicted(&it, &layout.to), used));
    // Replicas move only after a clear change.
    if let Some(weight) =
        weight.filter(|now| known.is_none_or(|it| (now - it).abs() > 0.75 + it / 5.0))
    {
        forward::send_own(
            &mut node.clients,
            &mut node.cluster,
            net.now(),
            META,
            true,
            &Message::Grow(used, weight.round() as u16),
        );
    }
}
