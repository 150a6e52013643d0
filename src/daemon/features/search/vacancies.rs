//! Which shards a query asks. `tests/rust/loan_model/vacancies.rs` has the model.
//!
//! A lender without documents of a [local](is_local) index is *vacant*. It refers a write of the first one to `main`,
//! so `main` can record it, and leave it out until a return gives it a key of that index.

use std::collections::BTreeSet;

use marline_indexes::search::catalog::{Catalog, Vacancy};
use marline_indexes::search::definition::Definition;

use super::long_documents::may_write_document;
use crate::command::data::Command;
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::loan::Claim;
use crate::command::op::{Action, Op};
use crate::command::ranges::MAIN;
use crate::command::spec::{CommandSpec, Group};
use crate::config::DATABASES;
use crate::node::peers::Cluster;
use crate::node::{Engine, Node};
use crate::slot;
use crate::store::indexing::occupancy::is_local;

/// Whether a shard has an index.
#[inline]
pub fn has_indexes(node: &Node, shard: u16) -> bool {
    let keyspace = &node.engine.keyspace;
    shard < keyspace.count() && keyspace.shard(shard).store().index_count() > 0
}

fn is_settled(layout: &Layout) -> bool {
    layout.moves.is_empty() && !layout.may_split_tags()
}

/// The epoch of the vacancies that hold with a layout of `main`. A move or a recovery begins another one.
pub(super) fn epoch(cluster: &Cluster, layout: Option<&Layout>) -> Option<(u64, u64)> {
    let layout = layout.filter(|it| is_settled(it))?;
    Some((cluster.peers()?.cluster_id()?, layout.boundary.version))
}

/// The latest layout of `main`.
pub(super) fn latest_layout(engine: &Engine) -> Option<&Layout> {
    let layout = engine.keyspace.ledger(MAIN).latest().layout();
    layout.map(|it| &**it)
}

/// The shards that may have documents of an index in one state of `main`, once its returns have arrived.
pub(super) fn shards_of(
    engine: &Engine,
    cluster: &Cluster,
    (layout, catalog): (Option<&Layout>, &Catalog),
    definition: &Definition,
) -> BTreeSet<u16> {
    let owner = |key: &[u8]| layout.map_or_else(|| engine.owners().of_key(key), |it| it.owner(key));
    let has_tags = (definition.prefixes.iter()).all(|it| slot::of_prefix(it).is_some());
    if has_tags && layout.is_none_or(is_settled) {
        return definition.prefixes.iter().map(|it| owner(it)).collect();
    }
    let vacancy = epoch(cluster, layout).and_then(|it| catalog.vacancy(&definition.name, it));
    let is_asked = |shard: &u16| vacancy.is_none_or(|it| !it.shards.contains(shard));
    (0..engine.owners().shards()).filter(is_asked).collect()
}

/// Whether the committed state of `main` has all documents of an index.
pub fn is_within_main(engine: &mut Engine, cluster: &Cluster, db: u8, name: &[u8]) -> bool {
    let store = engine.keyspace.shard_mut(MAIN).store_mut();
    let catalog = store.committed_catalog(db).clone();
    let layout = engine.keyspace.ledger(MAIN).committed().layout();
    let state = (layout.map(|it| &**it), &catalog);
    (catalog.find(name))
        .is_ok_and(|it| shards_of(engine, cluster, state, it).into_iter().eq([MAIN]))
}

fn log(node: &mut Node, db: u8, name: &[u8], vacancy: &Vacancy) {
    let (command, engine) = (vacancy.command(name), &mut node.engine);
    let change = Change::Index(db, command.args().into());
    (engine.keyspace).change(MAIN, &change, engine.at_ms(), &mut engine.changes);
}

/// On the leader of `main`: records the shards that an undisturbed moment has found vacant. Returns whether
/// that has needed an entry.
pub(super) fn add(
    node: &mut Node,
    db: u8,
    definition: &Definition,
    shards: &BTreeSet<u16>,
) -> bool {
    let layout = latest_layout(&node.engine);
    let Some(epoch) = epoch(&node.cluster, layout).filter(|_| is_local(layout, definition)) else {
        return false;
    };
    let catalog = node.engine.keyspace.shard(MAIN).store().catalog(db);
    let known = catalog.vacancy(&definition.name, epoch);
    let is_new = known.is_none_or(|it| !it.shards.is_superset(shards));
    if is_new {
        let shards = known.map_or_else(|| shards.clone(), |it| &it.shards | shards);
        log(node, db, &definition.name, &Vacancy { epoch, shards });
    }
    is_new
}

/// Whether a key may be a document after an operation of a return.
pub fn may_occupy(op: &Op<'_>) -> bool {
    !matches!(op.action, Action::Del | Action::Remove { .. })
}

/// There: precedes the return with these encoded changes in the log.
pub fn before_return(node: &mut Node, changes: &[u8]) {
    if !has_indexes(node, MAIN) {
        return;
    }
    let has_swap = encode::changes(changes).any(|it| matches!(it, Change::SwapDatabases(..)));
    for change in encode::changes(changes) {
        let Change::One(op) = change else {
            continue;
        };
        let databases = if has_swap {
            0..DATABASES
        } else {
            op.db..op.db + 1
        };
        for db in databases.filter(|_| may_occupy(&op)) {
            let store = node.engine.keyspace.shard_mut(MAIN).store_mut();
            for name in store.indexes_of(db, op.key) {
                let catalog = node.engine.keyspace.shard(MAIN).store().catalog(db);
                let lender = node.engine.owners().of_key(op.key);
                // This node may not know the epoch of the record yet.
                let vacancy = catalog
                    .last_vacancy(&name)
                    .filter(|it| it.shards.contains(&lender));
                if let Some(mut vacancy) = vacancy.cloned() {
                    vacancy.shards.remove(&lender);
                    log(node, db, &name, &vacancy);
                }
            }
        }
    }
}

/// Whether a write that takes space may give a lender a document.
#[inline]
pub fn may_add_document(
    node: &Node,
    shard: u16,
    spec: &CommandSpec,
    command: &Command<'_>,
) -> bool {
    match command {
        Command::One(_) => may_write_document(&node.engine.keyspace, command),
        _ => {
            matches!(spec.group, Group::Hash | Group::Module | Group::Keyspace)
                && has_indexes(node, shard)
        }
    }
}

/// On the leader of a lender: the keys for which the present unit has to be undone, and referred to `main`.
pub fn first_documents(node: &mut Node, shard: u16) -> Option<Claim> {
    let keys = has_indexes(node, shard).then(|| node.engine.keyspace.first_documents(shard))?;
    (!keys.is_empty()).then(|| Claim {
        keys,
        ..Claim::default()
    })
}
