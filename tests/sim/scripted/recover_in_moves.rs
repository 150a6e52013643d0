//! Recoveries from nodes that have stopped at different moments of a move.
//!
//! One cluster moves its keys out and back while they are written, and the files of all nodes are kept for each moment.
//! Each case recovers some nodes, each from a moment of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use marline::command::layout::bundle::Stage;
use marline::directory::files::Files;
use marline::directory::recover::apply::apply;
use marline::directory::recover::plan::{Plan as RecoveryPlan, Remains};
use marline::directory::recover::{Recovered, Survivor};
use marline::directory::{backup, loading};
use marline::shard::recovery::Recovery;
use marline::testing::buggify::{self, Size};
use simulation::disk::{Crash, SimDisk};

use super::recover_in_place::{Remaining, plan, run_move};
use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const CASES: usize = 100;
/// Length of the values that are copied in pieces.
const LONG_BYTES: usize = 3_000;

/// The files of each node.
type Moment = BTreeMap<usize, BTreeMap<String, Vec<u8>>>;
/// The length of each value. Writes only append, so a later or more complete value is longer.
type Lengths = BTreeMap<String, usize>;

fn record_moves() -> (World, Vec<Moment>) {
    buggify::set(Size::StepKeys, Some(4));
    buggify::set(Size::MovedKey, Some(100));
    let mut world = World::bootstrapped(Plan {
        nodes: 5,
        shards: 1,
        is_encrypted: false,
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    });
    run_move(&mut world, 1, "RESHARD 4");
    // The tag `c` has many keys, and the key `a` a long value.
    let small = (0..30).flat_map(|it| [format!("small:{it}"), format!("{{c}}{it}")]);
    let pairs: String = small.map(|key| format!(" {key} x")).collect();
    let last = LONG_BYTES - 1;
    let steps = format!(
        "rebalanced within 60 s
         node 1: MSET{pairs} -> OK
         node 1: SETRANGE a {last} x -> {LONG_BYTES}
         node 1: FT.CREATE first SCHEMA n TAG -> OK
         replicas are equal"
    );
    let mut world = play_in(world, &steps);
    let client = world.connect(1);
    let mut moments = Vec::new();
    let mut has_purged = false;
    for (words, index) in [("SPREAD \"\" FORCE", "second"), ("GATHER \"\"", "third")] {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        world.send(client, &format!("FT.CREATE {index} SCHEMA n TAG"));
        let mut positions = Vec::new();
        while let Some(layout) = world.layout().filter(|it| !it.moves.is_empty()) {
            has_purged |= layout
                .copying()
                .is_some_and(|it| matches!(it.stage, Stage::Purging(..)));
            let now = Vec::from_iter(world.replicas(0).iter().map(|it| it.1.applied));
            if now != positions {
                positions = now;
                moments.push(world.nodes().map(|it| (it, world.files(it))).collect());
                if world.line(client).is_some() {
                    world.send(client, &format!("APPEND small:{} x", moments.len() % 30));
                }
            }
            world.run_for(Duration::from_millis(1));
        }
    }
    assert!(
        has_purged && moments.len() > 50,
        "{} moments",
        moments.len()
    );
    (play_in(world, "power off"), moments)
}

/// A copy of the files of a node, with its disk.
fn files_at(world: &World, moment: &Moment, node: usize) -> (SimDisk, Files) {
    let disk = SimDisk::new(0);
    for (name, bytes) in &moment[&node] {
        disk.install(name, bytes);
    }
    let files = Files {
        disk: Arc::new(disk.clone()),
        ..world.open_files(node)
    };
    (disk, files)
}

fn shards(files: &Files) -> Vec<Recovery> {
    let directory = loading::load_directory(&files.disk, &|id| files.secret(id), &mut |_, _| {});
    directory.unwrap().shards
}

/// The longest state of each key in some replicas, and the names of their indexes.
#[derive(Default)]
struct Contents {
    lengths: Lengths,
    indexes: BTreeSet<Vec<u8>>,
}

impl Contents {
    fn add_indexes(&mut self, shard: &Recovery) {
        let definitions = shard.store().catalog(0).definitions();
        self.indexes.extend(definitions.map(|it| it.name.to_vec()));
    }

    /// Those of all replicas, with the keys of the tag that are hidden: each of them is whole.
    fn before(remaining: &Remaining) -> Contents {
        let mut all = Contents::default();
        for shard in remaining.values().flat_map(shards) {
            let mut add = |key: &[u8], length: usize| {
                let known = all
                    .lengths
                    .entry(key.escape_ascii().to_string())
                    .or_default();
                *known = length.max(*known);
            };
            shard
                .store()
                .for_each(0, &mut |_, key, entry| add(key, entry.value_len()));
            let hidden = shard.store().get(0).unwrap().hidden_at(&(0..1 << 38));
            hidden.iter().for_each(|key| add(key, 1));
            all.add_indexes(&shard);
        }
        all
    }

    /// Adds a replica of the recovered cluster.
    fn add_recovered(&mut self, shard: &Recovery) {
        let layout = shard.store().ledger().latest().layout().unwrap();
        shard.store().for_each(0, &mut |_, key, entry| {
            assert_eq!(layout.owner(key), shard.number(), "{}", key.escape_ascii());
            let known = self
                .lengths
                .insert(key.escape_ascii().to_string(), entry.read().value.len());
            assert!(
                known.is_none_or(|it| it == entry.read().value.len()),
                "replicas differ"
            );
        });
        if shard.number() == 0 {
            self.add_indexes(shard);
        }
    }

    fn check(&self, before: &Contents, warnings: &[String], case: &str) {
        for (key, length) in &before.lengths {
            let kept = self.lengths.get(key);
            assert!(
                kept >= Some(length),
                "{key} had {length} bytes, and has {kept:?}: {case}, {warnings:?}"
            );
        }
        let is_cut = self.lengths.get("a").is_some_and(|&it| it < LONG_BYTES);
        let is_named = warnings
            .iter()
            .any(|it| it.contains("\"a\" was interrupted"));
        assert!(
            is_named || !is_cut,
            "no warning names a partial value: {case}, {warnings:?}"
        );
    }
}

/// Recovers in place, and imports the strays. Returns the names of their files, too.
fn in_place(plan: &RecoveryPlan, remaining: &Remaining) -> (Contents, Vec<String>) {
    assert_eq!(
        Vec::from_iter(plan.map.former_clusters()),
        [plan.former.cluster]
    );
    let mut after = Contents::default();
    let mut strays = Vec::new();
    for files in remaining.values() {
        let applied = apply(plan, files, None).unwrap();
        strays.extend(applied.strays.into_iter().map(|name| (name, files)));
        let is_voter = |shard| {
            plan.map
                .voters(shard)
                .iter()
                .any(|it| it.node() == applied.node)
        };
        for shard in shards(files).iter().filter(|it| is_voter(it.number())) {
            after.add_recovered(shard);
        }
    }
    strays.sort_by_key(|it| it.0.starts_with("partial"));
    for (name, files) in &strays {
        let read = backup::read(
            &files.backups,
            name,
            &[],
            &mut |_| {},
            &mut |_, key, entry| {
                after
                    .lengths
                    .entry(key.escape_ascii().to_string())
                    .or_insert(entry.value.len());
                true
            },
        );
        read.unwrap();
    }
    (after, strays.into_iter().map(|it| it.0).collect())
}

/// Recovers the first node with the directories of the others.
fn recover_first(remaining: &Remaining) -> Result<Recovered, String> {
    let mut all = remaining
        .values()
        .map(|it| Survivor::load(&it.disk, &|id| it.secret(id)));
    let mut survivor = all.next().unwrap()?;
    all.try_for_each(|it| survivor.take_later(it?))?;
    survivor.recover(remaining.values().next().unwrap())
}

/// The result of that; `None` if the nodes lack a shard.
fn on_one_node(remaining: &Remaining) -> Option<(Contents, Vec<String>)> {
    let files = remaining.values().next().unwrap();
    match recover_first(remaining) {
        Ok(recovered) => {
            let mut after = Contents::default();
            shards(files).iter().for_each(|it| after.add_recovered(it));
            Some((after, recovered.warnings))
        }
        Err(error) => {
            assert!(error.contains("has no replica of shard"), "{error}");
            None
        }
    }
}

#[test]
fn every_key_and_index_of_a_remaining_replica_is_kept_with_its_latest_value() {
    let (world, moments) = record_moves();
    let mut rng = Rng::with_seed(seed());
    let mut files = BTreeSet::new();
    for _ in 0..CASES {
        let mut nodes = Vec::from_iter(world.nodes());
        rng.shuffle(&mut nodes);
        let last = rng.usize(..moments.len());
        let lag = *rng.choice(&[3, 20, last, last]).unwrap();
        let chosen = nodes[..rng.usize(1..4)].iter();
        let chosen =
            Vec::from_iter(chosen.map(|&node| (node, last.saturating_sub(rng.usize(..=lag)))));
        let copy = |&(node, at): &(usize, usize)| (node, files_at(&world, &moments[at], node).1);
        let remaining: Remaining = chosen.iter().map(copy).collect();
        let before = Contents::before(&remaining);
        let plan = plan(&remaining).unwrap();
        let (after, strays) = in_place(&plan, &remaining);
        after.check(&before, &plan.warnings, &format!("{chosen:?} in place"));
        // A majority of `main` decides alone: in a real cluster, no lender is ahead of it.
        if plan.groups[&0].remains != Remains::Majority {
            assert_eq!(after.indexes, before.indexes, "{chosen:?} in place");
        }
        files.extend(strays);
        if let Some((after, warnings)) = on_one_node(&chosen.iter().map(copy).collect()) {
            after.check(&before, &warnings, &format!("{chosen:?} on one node"));
            assert_eq!(after.indexes, before.indexes, "{chosen:?} on one node");
        }
    }
    assert!(files.iter().any(|it| it.contains("earlier")), "{files:?}");
}

#[test]
fn keys_of_a_superseded_replica_outlast_a_crash_in_any_disk_call() {
    let (world, moments) = record_moves();
    let has = |node, shard: usize| shards(&world.open_files(node))[shard].has_replica();
    let pairs = world
        .nodes()
        .flat_map(|own| world.nodes().map(move |other| (own, other)));
    // The other node has a later `main`, but not all shards that its keys have moved to.
    let (own, other) = pairs
        .filter(|&(own, other)| has(own, 0) && has(other, 0) && (1..4).any(|it| !has(other, it)))
        .find(|&(own, other)| (1..4).all(|it| has(own, it) || has(other, it)))
        .unwrap();
    for call in 0.. {
        let (disk, files) = files_at(&world, &moments[0], own);
        let later = files_at(&world, &moments[moments.len() / 2], other).1;
        let mut remaining = Remaining::from([(0, files), (1, later)]);
        let before = Contents::before(&remaining);
        disk.crash_at(disk.calls() + call);
        let is_done = recover_first(&remaining).is_ok();
        disk.crash(Crash::Random(call));
        // With its record, the directory belongs to the new cluster.
        if recover_first(&remaining).is_err_and(|it| it.contains("another cluster")) {
            remaining.remove(&1);
            recover_first(&remaining).unwrap();
        }
        let mut after = Contents::default();
        shards(&remaining[&0])
            .iter()
            .for_each(|it| after.add_recovered(it));
        after.check(&before, &[], &format!("call {call}"));
        if is_done {
            assert!(call > 10 && remaining[&0].backups.list().unwrap().is_empty());
            break;
        }
    }
}
