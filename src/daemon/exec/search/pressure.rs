//! Back-pressure: a write under a prefix waits while an index with that prefix is far behind.
//!
//! Reads, deletions and writes of other keys do not wait, nor does a unit that has begun to borrow keys.

use std::time::Duration;

use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::exec::admit::Space;
use crate::exec::unit::Unit;
use crate::node::Node;
use crate::node::clients::message::Message;
use crate::node::context::{Context, Flow};
use crate::node::loans::Awaited;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

/// The time after which a stalled command runs again at the latest.
const PAUSE_NANOS: Nanos = 20_000_000;

/// Lets the present request wait until the next [`resume`].
pub(super) fn stall(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let indexes = &mut ctx.node.waiting.indexes;
    match &mut ctx.progress {
        Some(progress) => progress.awaited = Some(Awaited::Tick),
        None => _ = indexes.stalled.insert(ctx.conn),
    }
    if indexes.resume_at.is_none() {
        indexes.resume_at = Some(ctx.net.now() + PAUSE_NANOS);
        ctx.net
            .call_later(Duration::from_nanos(PAUSE_NANOS), |_| {});
    }
    Flow::Locked
}

/// Runs the stalled requests again in the next turn.
pub(super) fn resume(node: &mut Node, net: &mut Net<'_, Node>) {
    if node.waiting.indexes.resume_at.take().is_some() {
        // A request of this node continues its purge only if it is admitted again.
        for (&(shard, ..), purge) in &mut node.waiting.indexes.purges {
            if shard == MAIN || node.peers.is_none() {
                purge.until = 0;
            }
        }
        for conn in std::mem::take(&mut node.waiting.indexes.stalled) {
            net.post(conn, Message::Resume);
        }
        node.loans.is_due = true;
        net.call_later(Duration::ZERO, |_| {});
    }
}

/// Lets a unit wait if it may add a document to a congested index.
#[cold]
pub fn wait(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Flow> {
    let (needs, keyspace) = (unit.needs, &ctx.node.engine.keyspace);
    let may_add = needs.space == Some(Space::Memory) || needs.may_write && unit.has_script();
    let is_congested = |key: &[u8]| {
        let shard = keyspace.shard_of(key);
        keyspace.is_leader(shard) && keyspace.shard(shard).store().is_congested(ctx.db, key)
    };
    let waits = may_add
        && !needs.is_due
        && ctx.can_stall()
        && unit
            .claim(Claim::of_command)
            .keys
            .iter()
            .any(|it| is_congested(it));
    waits.then(|| stall(ctx))
}
