//! A cache near its [hard limit](super::shortage) evicts keys for a write that needs much memory.
//!
//! ```text
//!   a long request ───────────────────────┐
//!                                         ├─▶ demand ─▶ the write waits ─▶ evictions ─▶ it runs
//!   a run that lacks memory ─▶ is undone ─┘
//! ```
//!
//! Invariant: no key is evicted for a demand that the evictable keys cannot meet. A write may learn only in a later run
//! that it needs more than that.

use std::ops::Range;

use super::admit::Needs;
use super::hold::{self, Running};
use super::overload::COPIES;
use super::shortage::{SETTLE_NANOS, freed_soon, is_cache, kept_bytes};
use super::sizes::Limits;
use crate::command::spec::CommandSpec;
use crate::features::eviction;
use crate::features::search::long_documents::WORDS_DO_NOT_FIT;
use crate::node::clients::ticket::REPEATED;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::node::shortage::{Demand, RoomWait, WAIT_NANOS_MAX};
use crate::node::waits::Reason;
use crate::node::{Memory, Node};
use crate::reactor::timer::Nanos;
use crate::store::working::Refused;
use crate::wire::reply::{NO_MEMORY_LEFT, Reply, encoded};

/// A demand lasts so long after the last run of its write.
const DEMAND_NANOS: Nanos = 100_000_000;
/// A write that has lacked memory asks for this part more than it had. So it needs few runs, also if it learns its
/// need in small steps.
const GROWTH_DIVISOR: usize = 4;

/// The room with which the node can spare so many bytes.
fn room_for(memory: &Memory, spare_bytes: usize) -> usize {
    let account = &memory.account;
    spare_bytes.saturating_add_signed(account.room() - account.spare())
}

/// The bytes of keys that demands leave: those that the policy may not evict, and half of the space for the others. So
/// one client does not evict the hot keys of all. `None`: the node is no cache.
fn key_bytes_min(node: &Node) -> Option<usize> {
    let kept = kept_bytes(&node.memory, &node.config).filter(|_| is_cache(node))?;
    let evictable = eviction::ranking(node)?.evictable_bytes();
    let lasting = node.engine.keyspace.dataset_bytes() - evictable;
    Some(lasting.max(kept + lasting / 2))
}

/// The most bytes that the node can spare after evictions. 0 if it is no cache.
fn spare_bytes_max(node: &Node) -> usize {
    key_bytes_min(node).map_or(0, |kept| {
        let evicted = node.engine.keyspace.dataset_bytes().saturating_sub(kept);
        (evicted + freed_soon(node)).saturating_add_signed(node.memory.account.spare())
    })
}

/// Lets the node evict keys until it can spare so many bytes.
fn demand(node: &mut Node, spare_bytes: usize, now: Nanos) {
    let earlier = node.memory.hard_limit.demand;
    node.memory.hard_limit.demand = Demand {
        bytes: room_for(&node.memory, spare_bytes).max(earlier.at(now)),
        key_bytes_min: match earlier.at(now) {
            0 => key_bytes_min(node).unwrap_or(usize::MAX),
            _ => earlier.key_bytes_min,
        },
        until: now + DEMAND_NANOS,
    };
}

/// How long a write waits for so many spare bytes. Evictions follow the memory of this node; the other nodes report
/// theirs soon afterwards.
fn wait_nanos_max(memory: &Memory, spare_bytes: usize) -> Nanos {
    match spare_bytes > memory.account.spare_bytes() {
        true => WAIT_NANOS_MAX,
        false => SETTLE_NANOS,
    }
}

/// Whether a long request that the node holds waits for a cache to make room. `is_refused`: it lacks the memory now.
///
/// Another node may have to run it at once. So it asks for further copies, such as those of a leader and of Lua.
#[cold]
pub fn awaits_copies(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    bytes: usize,
    is_refused: bool,
) -> bool {
    let is_compound = spec.is_script() || ctx.client().transaction.is_some();
    let further = bytes * if is_compound { COPIES } else { 1 };
    let is_tight = (COPIES - 1) * bytes + further > ctx.node.memory.account.spare_bytes();
    (is_refused || is_tight) && demand_room(ctx, bytes..bytes, further)
}

/// Lets a cache make room for the copies of the present request, and if possible for `further` bytes. Of its bytes,
/// the node has yet to receive the `missing` ones. Returns false if that cannot succeed, or has taken too long.
#[cold]
pub fn demand_room(ctx: &mut Context<'_, '_, '_>, missing: Range<usize>, further: usize) -> bool {
    let (received, bytes) = (missing.start, missing.end);
    let is_allowed = bytes <= ctx.node.config.options.request_bytes_max
        && ctx.client().peer.is_none()
        && ctx.client().connection.login.may_write();
    let (node, now) = (&*ctx.node, ctx.net.now());
    if !is_allowed || !is_cache(node) {
        return false;
    }
    let copies = bytes * COPIES - received;
    let wait = (node.waiting.requests.get(ctx.requester())).filter(|it| it.reason == Reason::Room);
    let waits = match wait {
        // The replicas free their memory later than this node, and no other client waits behind this request.
        Some(wait) if bytes * COPIES > Limits::of(node).spare_of_others() => {
            now - wait.since <= WAIT_NANOS_MAX
        }
        Some(wait) => now - wait.since <= wait_nanos_max(&node.memory, copies),
        None => copies <= spare_bytes_max(node),
    };
    if waits {
        demand(ctx.node, copies + further, now);
    }
    waits
}

/// Whether the reply after the first `before` bytes is the error of a lack of memory.
#[cold]
fn is_lack(reply: &Reply<'_>, before: usize) -> bool {
    let is = |text| reply.written_from(before) == encoded(reply.format(), |it| it.error(text));
    reply.lacks_memory() && (is(NO_MEMORY_LEFT) || is(WORDS_DO_NOT_FIT))
}

/// Follows a run that may have lacked memory. Returns true if the node makes room, and the run has to be undone.
#[cold]
pub(super) fn awaits_room(
    ctx: &mut Context<'_, '_, '_>,
    needs: Needs,
    running: &Running<'_>,
    is_single: bool,
) -> bool {
    let can_undo = match is_single {
        true => !hold::has_written(ctx),
        false => !ctx.run.has_lasting_effect,
    };
    let can_wait = needs.may_await_room()
        && running.shard.is_some()
        && running.flags & REPEATED == 0
        && ctx.request.attempt == Attempt::Wait
        && can_undo
        && is_lack(&ctx.reply, running.before);
    ctx.reply.take_lack_of_memory();
    Refused::take().is_some_and(|it| can_wait && begin_wait(ctx, it))
}

/// Demands the memory that the present unit has lacked. Returns false if that cannot succeed, or has taken too long.
fn begin_wait(ctx: &mut Context<'_, '_, '_>, refused: Refused) -> bool {
    let (requester, now) = (ctx.requester(), ctx.net.now());
    let node = &mut *ctx.node;
    let earlier = node.waiting.requests.carried.get(&requester);
    let since = earlier.and_then(|it| it.room).map_or(now, |it| it.since);
    let spare = node.memory.account.spare_bytes();
    let bytes = refused.bytes().max(spare + spare / GROWTH_DIVISOR).max(1);
    if now - since > WAIT_NANOS_MAX || bytes > spare_bytes_max(node) {
        return false;
    }
    let carried = node.waiting.requests.carried.entry(requester).or_default();
    carried.room = Some(RoomWait { bytes, since });
    demand(node, bytes, now);
    true
}

/// Lets a write wait until the memory is free that an earlier run has lacked.
#[cold]
pub(super) fn wait(ctx: &mut Context<'_, '_, '_>) -> Option<Flow> {
    let (requester, now) = (ctx.requester(), ctx.net.now());
    let node = &mut *ctx.node;
    let RoomWait { bytes, since } = node.waiting.requests.carried.get(&requester)?.room?;
    let spare = (node.memory.account.spare_bytes()).min(Limits::of(node).spare_of_others());
    if bytes > spare && now - since <= wait_nanos_max(&node.memory, bytes) {
        demand(node, bytes, now);
        return Some(Flow::Waits(Reason::Room));
    }
    // A task of this write may take that memory before its next run.
    node.waiting.requests.carried.get_mut(&requester)?.room = Some(RoomWait { bytes: 0, since });
    None
}
