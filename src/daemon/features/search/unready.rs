//! What a query in a transaction or script does if its index is not ready.
//! [`waiting_units`](super::waiting_units) lets its unit wait.

use std::sync::Arc;

use marline_indexes::search::error::{Result, TIMEOUT};
use marline_indexes::search::index::Index;

use super::indexes::IndexName;
use super::searches::Builds;
use super::{in_unit, jobs, room};
use crate::command::data::{Command, Many, SearchKind};
use crate::command::parse;
use crate::command::spec::CommandSpec;
use crate::exec::missing::{Missing, RunState};
use crate::node::Node;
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
        if let Some(Found::Scanned(it)) = find(node, shard, index) {
            let ended = it
                .builds()
                .abs_diff(*builds.entry(shard).or_insert(it.builds()));
            is_behind |= ended < 2 && it.backlog() > BACKLOG_MAX;
        }
    }
    is_behind
}

/// Whether a replica on this node is still building an index, and will complete it.
pub(super) fn is_unready(node: &mut Node, index: &IndexName) -> bool {
    let spare_bytes = jobs::spare_bytes(&node.memory);
    (0..node.engine.keyspace.count()).any(|shard| match find(node, shard, index) {
        None => false,
        Some(Found::Unscanned) => true,
        Some(Found::Scanned(it)) => it.backlog_bytes() > spare_bytes,
    })
}

/// The state of the latest definition of an index in one replica.
enum Found<'n> {
    /// It is not committed, or its first scan has not ended.
    Unscanned,
    Scanned(&'n Index),
}

/// `None`: there is no such index, or it cannot advance.
fn find<'n>(node: &'n mut Node, shard: u16, index: &IndexName) -> Option<Found<'n>> {
    let (replica, name) = (node.engine.keyspace.shard(shard), &index.name[..]);
    let latest = replica.store().catalog(index.db).find(name).cloned();
    let latest = latest.ok().filter(|_| !replica.is_absent())?;
    // The unit itself may have run SWAPDB, whose commit it cannot await.
    let db = replica.store().committed_number(index.db);
    room::check_index(node, (shard, db), name).ok()?;
    let store = node.engine.keyspace.shard_mut(shard).store_mut();
    Some(match store.committed_index(db, name) {
        Some((it, progress)) if Arc::ptr_eq(it.definition(), &latest) && progress >= LAGGING => {
            Found::Scanned(it)
        }
        _ => Found::Unscanned,
    })
}

/// Precedes a query of the present unit.
///
/// # Errors
/// The index is not ready, and the unit is undone or has waited for too long.
pub(super) fn check(node: &mut Node, run: &mut RunState, db: u8, name: &[u8]) -> Result<()> {
    if run.missing.is_some() {
        return Err(in_unit::UNDONE);
    }
    let patience = &run.queries;
    let may_wait =
        patience.may_wait && node.engine.keyspace.borrowed().is_none() && !run.has_lasting_effect;
    // The query then builds what the index lacks.
    if patience.has_defined || !may_wait && !patience.is_overdue {
        return Ok(());
    }
    let name = name.into();
    let index = IndexName { db, name };
    match must_wait(node, &index, patience.has_waited || !may_wait) {
        false => Ok(()),
        true if may_wait => {
            run.miss(Missing::Index(index));
            Err(in_unit::UNDONE)
        }
        true => Err(TIMEOUT),
    }
}

/// Lets a script be undone for the index of a command, if that is a query and the script can wait.
pub fn check_command(
    node: &mut Node,
    run: &mut RunState,
    db: u8,
    spec: &CommandSpec,
    args: Args<'_>,
) {
    let parsed = parse::data(spec, args, node.engine.time(), db);
    if let Some(Ok(Command::Many(Many::Search(SearchKind::Query, _)))) = parsed {
        // The query itself returns any other error, in the run that has the other shards.
        _ = check(node, run, db, args.at(1));
    }
}
