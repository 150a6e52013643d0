//! Back-pressure: a write under a prefix waits while an index with that prefix is far behind.
//!
//! Reads, deletions and writes of other keys do not wait, nor does a unit that has begun to borrow keys.

use crate::command::loan::Claim;
use crate::exec::admit::Space;
use crate::exec::unit::Unit;
use crate::node::context::{Context, Flow};
use crate::node::waits::Reason;

/// Lets a unit wait if it may add a document to a congested index.
#[cold]
pub(super) fn wait(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Flow> {
    let (needs, keyspace) = (unit.needs, &ctx.node.engine.keyspace);
    let may_add = needs.space == Some(Space::Memory) || needs.may_write && unit.has_script();
    let is_congested = |key: &[u8]| {
        let shard = keyspace.shard_of(key);
        keyspace.is_leader(shard) && keyspace.shard(shard).store().is_congested(ctx.db, key)
    };
    let waits = may_add
        && !needs.is_due
        // A shared request is declined, and waits on its client's own connection.
        && (ctx.can_stall() || ctx.shared_client.is_some())
        && unit
            .claim(Claim::of_command)
            .keys
            .iter()
            .any(|it| is_congested(it));
    waits.then_some(Flow::Waits(Reason::Index))
}
