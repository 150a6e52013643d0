//! Keeps the [files of vector graphs](graph_file) in step with the indexes.
//!
//! Twice a second, a *round* lists the directory and compares it with the indexes of one shard after the other. One job
//! for each shard then loads, saves and removes files. So no command has to report a change, and no two jobs touch the
//! same file. No error stops the node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::graph::Graph;
use marline_indexes::search::index::Index;

use crate::directory::files::Files;
use crate::directory::graph_file;
use crate::disk::cache::GraphName;
use crate::disk::real::lacks_descriptors;
use crate::disk::wal::is_full;
use crate::node::{Node, Stopping};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::store::indexing::state::{Cache, Saved};

const ROUND_NANOS: Nanos = 500_000_000;
/// Time between two attempts to write a file.
const RETRY_NANOS: Nanos = 10_000_000_000;
/// Time between two saves for each node of a graph: about 6 MB a second.
const NODE_NANOS: Nanos = 20_000;
/// A graph is saved when this part of it has changed.
const BUSY_DIVISOR: u64 = 10;
/// The same for a graph that has stopped changing.
const QUIET_DIVISOR: u64 = 100;

/// The rounds that try to load a file, while the process lacks memory or file descriptors.
const LOADS_MAX: u8 = 20;

/// An index that waits for its file.
struct Load {
    db: u8,
    definition: Arc<Definition>,
    file: Option<GraphName>,
    graphs: Vec<Arc<Graph>>,
    saved: Option<Saved>,
    may_retry: bool,
}

/// The work for one shard.
#[derive(Default)]
struct Plan {
    shard: u16,
    /// The state of a file that is written now.
    present: Saved,
    is_final: bool,
    may_write: bool,
    listed: BTreeSet<GraphName>,
    kept: BTreeSet<GraphName>,
    loads: Vec<Load>,
    saves: Vec<(GraphName, Vec<Arc<Graph>>)>,
    /// The indexes whose file is missing or outdated.
    unsaved: usize,
    /// The error of a save.
    failure: Option<String>,
}

impl Plan {
    fn add_load(&mut self, name: GraphName, index: &Index, cache: &mut Cache) {
        cache.loads = cache.loads.saturating_add(1);
        // A SWAPDB may have preceded the stop.
        let mut others = self.listed.range(
            GraphName { db: 0, ..name }..=GraphName {
                db: u8::MAX,
                ..name
            },
        );
        let file = self.listed.get(&name).or(others.next()).copied();
        self.kept.extend(file);
        self.loads.push(Load {
            db: name.db,
            definition: Arc::clone(index.definition()),
            file,
            graphs: Vec::new(),
            saved: None,
            may_retry: cache.loads < LOADS_MAX,
        });
    }

    fn add_save(&mut self, name: GraphName, index: &Index, cache: &mut Cache) {
        let mut graphs = index.graphs();
        graphs.retain(|it| it.linked() > 0);
        if graphs.is_empty() {
            cache.saved = None;
            return;
        }
        let nodes: u64 = graphs.iter().map(|it| it.linked() as u64).sum();
        let changes = graphs.iter().map(|it| it.changes()).sum();
        let present = Saved {
            db: name.db,
            changes,
            ..self.present
        };
        let is_quiet = std::mem::replace(&mut cache.seen_changes, changes) == changes;
        let saved = cache
            .saved
            .as_mut()
            .filter(|it| (it.db, it.key_id) == (present.db, present.key_id));
        self.kept.extend(saved.is_some().then_some(name));
        let (is_outdated, is_due) = match saved {
            None => (true, true),
            Some(saved) if cache.has_failed || !self.listed.contains(&name) => (
                true,
                self.is_final || present.at >= saved.at + RETRY_NANOS + nodes * NODE_NANOS,
            ),
            Some(saved) if saved.changes == changes => {
                saved.snapshot_ms = present.snapshot_ms;
                (false, false)
            }
            Some(saved) => {
                let changed = changes.abs_diff(saved.changes);
                let divisor = if is_quiet {
                    QUIET_DIVISOR
                } else {
                    BUSY_DIVISOR
                };
                let is_worthwhile =
                    changed * divisor >= nodes || saved.snapshot_ms != present.snapshot_ms;
                let is_due = is_worthwhile && present.at >= saved.at + nodes * NODE_NANOS;
                (changed * QUIET_DIVISOR >= nodes, self.is_final || is_due)
            }
        };
        self.unsaved += usize::from(is_outdated || !is_quiet || index.graph_progress().waiting > 0);
        if is_due && self.may_write {
            (cache.saved, cache.is_saving) = (Some(present), true);
            self.saves.push((name, graphs));
        }
    }

    fn needs_disk(&self) -> bool {
        !self.saves.is_empty()
            || self.loads.iter().any(|it| it.file.is_some())
            || !self.listed.is_subset(&self.kept)
    }

    /// Runs on another thread. The loaded graphs may take `spare_bytes`.
    fn run(mut self, files: &Files, mut spare_bytes: usize) -> Plan {
        self.loads.retain_mut(|load| {
            let Some(file) = load.file else { return true };
            let name = file.text();
            match graph_file::load(files, &name, &load.definition, spare_bytes) {
                Ok((graphs, key_id)) => {
                    let nodes: usize = graphs.iter().map(|it| it.linked()).sum();
                    log::info!("loaded the graphs of {nodes} vectors from {name}");
                    spare_bytes =
                        spare_bytes.saturating_sub(graphs.iter().map(|it| it.bytes()).sum());
                    (load.graphs, load.saved) = (
                        graphs,
                        Some(Saved {
                            db: file.db,
                            key_id,
                            ..self.present
                        }),
                    );
                }
                Err(error) if load.may_retry && graph_file::is_transient(&error) => return false,
                Err(error) => log::warn!(
                    "cannot use the cache {name} ({error}): its vector graphs are built again"
                ),
            }
            true
        });
        for (name, graphs) in self.saves.drain(..) {
            if let Err(error) = graph_file::save(files, &name.text(), &graphs) {
                // The next attempt may need the space of the former file.
                if is_full(&error) && !lacks_descriptors(&error) {
                    self.kept.remove(&name);
                }
                self.failure = Some(error.to_string());
            } else {
                self.kept.insert(name);
            }
        }
        for name in self.listed.difference(&self.kept) {
            // After a failure, the next round finds the file again.
            let _ = files.disk.remove(&name.text());
        }
        self
    }
}

/// Begins a round if one is due. A node that stops has a last one, which saves every change.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let is_final = cx.app.lifecycle.stopping != Stopping::No;
    let (engine, state) = (&cx.app.engine, &mut cx.app.indexes.graph_files);
    if state.is_running
        || state.is_final
        || !is_final && cx.net.now() < state.next_at
        || engine.is_loading()
    {
        return;
    }
    (state.next_at, state.is_final) = (cx.net.now() + ROUND_NANOS, is_final);
    state.is_running =
        engine.snapshots.has_graphs || engine.keyspace.replicas().any(|it| it.store().has_graphs());
    if !state.is_running {
        state.unsaved.clear();
        return;
    }
    let Some(disk) = engine.snapshots.files().map(|it| Arc::clone(&it.disk)) else {
        return continue_round(cx, 0, BTreeSet::new());
    };
    let list = move || {
        disk.list()
            .map(|all| BTreeSet::from_iter(all.iter().filter_map(|it| GraphName::parse(&it.name))))
    };
    cx.net.defer_to_thread(list, |cx, listed| match listed {
        Ok(listed) => {
            cx.app.engine.snapshots.has_graphs = !listed.is_empty();
            continue_round(cx, 0, listed);
        }
        Err(_) => cx.app.indexes.graph_files.is_running = false,
    });
}

/// On a node that stops: returns true until the last round has ended.
pub fn save_before_stop(cx: &mut Cx<'_, Node>) -> bool {
    tick(cx);
    cx.app.indexes.graph_files.is_running
}

/// Examines a shard. `listed` has the files of this shard and of later ones.
fn continue_round(cx: &mut Cx<'_, Node>, shard: u16, mut listed: BTreeSet<GraphName>) {
    // The step after the last shard removes the files of all further ones.
    let is_last = shard >= cx.app.engine.keyspace.count();
    let later = (!is_last).then(|| {
        listed.split_off(&GraphName {
            shard: shard + 1,
            index: 0,
            db: 0,
        })
    });
    let plan = plan(cx.app, cx.net.now(), shard, listed);
    let conclude = move |cx: &mut Cx<'_, Node>, plan| {
        conclude(cx.app, plan);
        match later {
            Some(later) => {
                _ = cx.net.call_later(Duration::ZERO, move |cx| {
                    continue_round(cx, shard + 1, later);
                });
            }
            None => cx.app.indexes.graph_files.is_running = false,
        }
    };
    let spare_bytes = cx.app.memory.account.spare_bytes() / 2;
    match cx
        .app
        .engine
        .snapshots
        .files()
        .filter(|_| plan.needs_disk())
        .cloned()
    {
        Some(files) => {
            cx.app.engine.snapshots.has_graphs = true;
            cx.net
                .defer_to_thread(move || plan.run(&files, spare_bytes), conclude);
        }
        None => conclude(cx, plan),
    }
}

fn plan(node: &mut Node, now: Nanos, shard: u16, listed: BTreeSet<GraphName>) -> Plan {
    let (engine, state) = (&mut node.engine, &mut node.indexes.graph_files);
    let has_files = engine.snapshots.files().is_some();
    let mut plan = Plan {
        shard,
        present: Saved {
            key_id: engine
                .snapshots
                .files()
                .and_then(Files::active_key)
                .map_or(0, |it| it.0),
            at: now,
            snapshot_ms: engine.snapshots.saved_ms,
            ..Saved::default()
        },
        is_final: state.is_final,
        may_write: !engine.is_disk_failing(),
        listed,
        ..Plan::default()
    };
    if shard < engine.keyspace.count() && !engine.keyspace.shard(shard).is_absent() {
        let replica = engine.keyspace.shard_mut(shard);
        // After a start, the end of the log may have keys and indexes that the files know already.
        let first_end = *state
            .first_ends
            .entry(shard)
            .or_insert(replica.last_index());
        if replica.awaits_file() || replica.applied().index < first_end.min(replica.last_index()) {
            return Plan::default();
        }
        replica.store_mut().for_each_cache(&mut |db, index, cache| {
            let name = GraphName::of(shard, db, &index.definition().name);
            if !cache.is_loaded {
                plan.add_load(name, index, cache);
            } else if has_files {
                plan.add_save(name, index, cache);
            }
        });
    }
    state.unsaved.insert(shard, plan.unsaved + plan.loads.len());
    plan
}

fn conclude(node: &mut Node, plan: Plan) {
    let (keyspace, state) = (&mut node.engine.keyspace, &mut node.indexes.graph_files);
    if plan.shard < keyspace.count() {
        keyspace
            .shard_mut(plan.shard)
            .store_mut()
            .end_graph_saves(plan.failure.is_some());
        for Load {
            db,
            definition,
            graphs,
            saved,
            ..
        } in plan.loads
        {
            keyspace.shard_mut(plan.shard).store_mut().restore_graphs(
                db,
                &definition,
                &graphs,
                saved,
            );
        }
    }
    state.has_failed = state.has_failed && state.unsaved.values().any(|&it| it > 0);
    if let Some(error) = plan.failure
        && !std::mem::replace(&mut state.has_failed, true)
    {
        log::warn!(
            "cannot save vector graphs ({error}): until a retry succeeds, a restart builds them again"
        );
    }
}
