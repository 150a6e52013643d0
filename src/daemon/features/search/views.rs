//! Views of the committed keys of this node's shards.
//!
//! A request waits until its index is scanned, and has a short backlog or has indexed the one that the request met. Its
//! views are at least as late as the lease with which it was admitted.

use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, NO_INDEX, Result};
use marline_indexes::search::request::Views;

use super::searches::{Builds, Readiness};
use super::{jobs, room};
use crate::node::{Engine, Node};
use crate::store::indexing::upkeep::LAGGING;

/// The changes that a query indexes itself, instead of waiting for a build.
const BACKLOG_MAX: usize = 8;

pub(super) const MOVED: &str = "TRYAGAIN the replica was replaced or moved while the query waited";

/// The committed definition of an index or an alias in a shard.
pub(super) fn definition(
    engine: &mut Engine,
    shard: u16,
    (db, name): (u8, &[u8]),
) -> Result<Arc<Definition>> {
    let shard = engine.keyspace.shard_mut(shard);
    if shard.is_absent() || shard.is_loading() {
        return Err(Error(MOVED.into()));
    }
    shard.store_mut().committed_catalog(db).find(name).cloned()
}

/// The views of some shards at this moment; `None` if the request has to wait.
pub(super) fn open(
    node: &mut Node,
    shards: impl Iterator<Item = u16>,
    (db, name, readiness): (u8, &[u8], Readiness),
    builds: &mut Builds,
) -> Result<Option<Views>> {
    let mut views = Views {
        all: Vec::new(),
        at_ms: node.engine.at_ms(),
        progress: 1.0,
    };
    // A write whose outcome its client does not know must not arrive after the query.
    let mut is_ready = node.waiting.fences.batches_left == 0;
    let (spare_bytes, mut backlog_bytes) = (jobs::spare_bytes(&node.memory), 0);
    let may_be_partial = readiness == Readiness::Partial;
    for shard in shards {
        if !may_be_partial {
            room::check_index(node, (shard, db), name)?;
        }
        let store = node.engine.keyspace.shard_mut(shard).store_mut();
        let (_, progress) = store.committed_index(db, name).ok_or(NO_INDEX)?;
        let accepts_former = readiness == Readiness::Former && progress < LAGGING;
        let former = accepts_former.then(|| store.former_index(db, name));
        let is_former = matches!(former, Some(Some(_)));
        let (index, progress) = match former.flatten() {
            Some(former) => (former, 1.0),
            None => store.committed_index(db, name).ok_or(NO_INDEX)?,
        };
        views.progress = progress.min(views.progress);
        is_ready &= match views.progress < 1.0 {
            true => may_be_partial && views.progress < LAGGING,
            false => {
                index
                    .builds()
                    .abs_diff(*builds.entry(shard).or_insert(index.builds()))
                    >= 2
                    || index.backlog() <= BACKLOG_MAX
            }
        };
        backlog_bytes += index.backlog_bytes();
        is_ready &= views.progress < 1.0 || backlog_bytes <= spare_bytes;
        if is_ready {
            let mut view = index.view(views.progress == 1.0);
            if is_former {
                view = view.of_former(index.definition());
            }
            // No key is marked, so the store has the value of each living document.
            view = view.read_by(store.document_reader());
            views
                .all
                .push(store.ledger().committed().without_hidden(view));
        }
    }
    Ok(is_ready.then_some(views))
}
