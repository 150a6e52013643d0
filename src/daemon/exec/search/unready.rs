//! What a query in a transaction or script does if its index is not ready.
//! [`waiting_units`](super::waiting_units) lets its unit wait.

use std::sync::Arc;

use marline_indexes::search::error::{Result, TIMEOUT};

use super::{in_unit, jobs, room};
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::node::Node;
use crate::node::indexes::IndexName;
use crate::node::searches::Builds;
use crate::store::indexing::upkeep::LAGGING;
use crate::wire::request::Args;

/// The changes that each query of a unit indexes itself, instead of waiting for a build.
const BACKLOG_MAX: usize = 1 << 10;

/// Whether a unit begins to wait for an index.
pub(super) fn must_wait(node: &mut Node, index: &IndexName, accepts_backlog: bool) -> bool {
    match accepts_backlog {
        true => is_unready(node, index),
        false => is_worth_waiting(node, index, &mut Builds::new()),
    }
}

/// Whether a unit waits for an index, or for the builds of its backlog. `builds`: as its last call has left them.
pub(super) fn is_worth_waiting(node: &mut Node, index: &IndexName, builds: &mut Builds) -> bool {
    if is_unready(node, index) {
        builds.clear();
        return true;
    }
    let mut is_behind = false;
    for shard in 0..node.engine.keyspace.count() {
        if node.engine.keyspace.shard(shard).is_absent()
            || room::check_index(node, (shard, index.db), &index.name).is_err()
        {
            continue;
        }
        let store = node.engine.keyspace.shard_mut(shard).store_mut();
        if let Some((index, _)) = store.committed_index(index.db, &index.name) {
            let ended = index
                .builds()
                .abs_diff(*builds.entry(shard).or_insert(index.builds()));
            is_behind |= ended < 2 && index.backlog() > BACKLOG_MAX;
        }
    }
    is_behind
}

/// Whether a replica on this node is still building an index, and will complete it.
fn is_unready(node: &mut Node, index: &IndexName) -> bool {
    let (db, name, spare_bytes) = (index.db, &index.name[..], jobs::spare_bytes(node));
    (0..node.engine.keyspace.count()).any(|shard| {
        let replica = node.engine.keyspace.shard(shard);
        let latest = replica.store().catalog(db).find(name).cloned();
        let Some(latest) = latest.ok().filter(|_| !replica.is_absent()) else {
            return false;
        };
        if room::check_index(node, (shard, db), name).is_err() {
            return false;
        }
        let store = node.engine.keyspace.shard_mut(shard).store_mut();
        store
            .committed_index(db, name)
            .is_none_or(|(index, progress)| {
                !Arc::ptr_eq(index.definition(), &latest)
                    || progress < LAGGING
                    || index.backlog_bytes() > spare_bytes
            })
    })
}

/// Precedes a query of the present unit.
///
/// # Errors
/// The index is not ready, and the unit is undone or has waited for too long.
pub(super) fn check(node: &mut Node, db: u8, name: &[u8]) -> Result<()> {
    let unit = &node.waiting.indexes.unit;
    let may_wait = unit.may_wait && node.engine.keyspace.borrowed().is_none();
    if unit.awaited.is_some() {
        return Err(in_unit::UNDONE);
    }
    if unit.has_defined || !may_wait && !unit.is_overdue {
        return Ok(());
    }
    let name = name.into();
    let index = IndexName { db, name };
    match must_wait(node, &index, unit.has_waited || !may_wait) {
        false => Ok(()),
        true if may_wait => {
            node.waiting.indexes.unit.awaited = Some(index);
            Err(in_unit::UNDONE)
        }
        true => Err(TIMEOUT),
    }
}

/// Whether a script waits for the index of this command, before it borrows the other shards for it.
pub fn is_awaited(node: &mut Node, db: u8, spec: &CommandSpec, args: Args<'_>) -> bool {
    use CommandId::{FtAggregate, FtHybrid, FtInfo, FtSearch, FtTagvals};
    matches!(
        spec.id,
        FtSearch | FtAggregate | FtHybrid | FtTagvals | FtInfo
    ) && check(node, db, args.at(1)).is_err()
        && node.waiting.indexes.unit.awaited.is_some()
}
