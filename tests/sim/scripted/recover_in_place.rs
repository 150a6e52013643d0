//! A cluster that is larger than one node loses the majority of some shards, and is recovered in place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use marline::directory::files::{Files, RECOVERING};
use marline::directory::recover::apply::apply;
use marline::directory::recover::plan::{Plan as Recovery, Remains};
use marline::directory::recover::{Survivor, report};
use marline::directory::{backup, loading};
use marline::disk::encryption::Keyring;
use marline::testing::buggify::{self, Size};
use marline::topology::map::META;
use simulation::disk::{Crash, SimDisk};

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};
use crate::sim::moves;

const MILLISECOND: Duration = Duration::from_millis(1);
/// Keys that are written once, before any fault.
const OLD_KEYS: usize = 120;

/// The files of the stopped members, by node.
pub(super) type Remaining = BTreeMap<usize, Files>;

/// Six nodes with the keys `old:N` in `main`, and three further shards. A move takes a dozen steps.
fn cluster(seed: u64) -> World {
    buggify::set(Size::StepKeys, Some(10));
    let mut world = World::bootstrapped(Plan {
        nodes: 6,
        shards: 1,
        is_encrypted: seed.is_multiple_of(2),
        resolution_ns: 1_000_000,
        ..Plan::new(seed)
    });
    let pairs: String = (0..OLD_KEYS).map(|it| format!(" old:{it} {it}")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    assert_eq!(world.request(1, "ACL SETUSER app on nopass"), "OK");
    run_move(&mut world, 1, "RESHARD 4");
    play_in(world, "rebalanced within 60 s\nreplicas are equal")
}

pub(super) fn run_move(world: &mut World, node: usize, words: &str) {
    assert_eq!(world.request(node, &format!("CLUSTER {words}")), "OK");
    moves::finish(world);
}

/// Clients of which each unit creates two keys of its own.
#[derive(Default)]
struct Units {
    /// By node: the client, and its pending unit.
    pending: BTreeMap<usize, (Client, usize)>,
    /// By unit: whether it was acknowledged.
    acknowledged: Vec<bool>,
}

impl Units {
    fn run(&mut self, world: &mut World, milliseconds: u32) {
        for _ in 0..milliseconds {
            for node in world.members() {
                let client = match self.pending.get(&node) {
                    None => world.connect(node),
                    Some(&(client, unit)) => {
                        let Some(reply) = world.line(client) else {
                            continue;
                        };
                        self.acknowledged[unit] = reply == "OK";
                        client
                    }
                };
                let unit = self.acknowledged.len();
                world.send(client, &format!("MSET a:{unit} 1 b:{unit} 1"));
                self.pending.insert(node, (client, unit));
                self.acknowledged.push(false);
            }
            world.run_for(MILLISECOND);
        }
    }
}

fn open(world: &World, nodes: &[usize]) -> Remaining {
    nodes
        .iter()
        .map(|&node| (node, world.open_files(node)))
        .collect()
}

/// The keyring of the reports.
fn shared(remaining: &Remaining) -> Option<&Arc<Keyring>> {
    Some(&remaining.values().next()?.keys.as_ref()?.keyring)
}

pub(super) fn plan(remaining: &Remaining) -> Result<Recovery, String> {
    let (keyrings, mut reports) = (Vec::from_iter(shared(remaining).cloned()), Vec::new());
    for files in remaining.values() {
        for name in report::create(files, shared(remaining))? {
            reports.extend(report::read(&files.disk, name, &keyrings)?);
        }
    }
    Recovery::of(reports)
}

/// Applies a plan to all directories. Returns the names and the values of the strays.
fn apply_all(plan: &Recovery, remaining: &Remaining) -> Vec<(String, String)> {
    let (keyrings, mut strays) = (Vec::from_iter(shared(remaining).cloned()), Vec::new());
    for files in remaining.values() {
        for name in apply(plan, files, shared(remaining)).unwrap().strays {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let read = backup::read(
                &files.backups,
                &name,
                &keyrings,
                &mut |_| {},
                &mut |_, key, entry| {
                    strays.push((text(key), text(entry.value)));
                    true
                },
            );
            read.unwrap();
        }
    }
    strays
}

/// The keys in the latest log of each shard.
fn remaining_keys(remaining: &Remaining) -> BTreeSet<String> {
    let mut latest = BTreeMap::new();
    for files in remaining.values() {
        let secret = |id| files.secret(id);
        let last_entries = Survivor::load(&files.disk, &secret).unwrap().last_entries;
        for shard in loading::load_directory(&files.disk, &secret, &mut |_, _| {})
            .unwrap()
            .shards
        {
            let last = last_entries.get(&shard.number()).copied();
            if latest
                .get(&shard.number())
                .is_none_or(|(known, _)| *known < last)
            {
                latest.insert(shard.number(), (last, shard));
            }
        }
    }
    let mut keys = BTreeSet::new();
    for (_, shard) in latest.values() {
        shard.store().for_each(0, &mut |_, key, _| {
            keys.insert(key.escape_ascii().to_string());
        });
    }
    keys
}

/// Starts the recovered nodes, imports the strays, and waits until the cluster is whole. Returns its keys.
fn start(
    world: &mut World,
    remaining: &Remaining,
    strays: &[(String, String)],
) -> BTreeSet<String> {
    remaining.keys().for_each(|&node| world.start(node));
    let first = *remaining.keys().next().unwrap();
    world.run_for(2_000 * MILLISECOND);
    moves::finish(world);
    for (key, value) in strays {
        let reply = world.request(first, &format!("SET {key} {value} NX"));
        assert!(!reply.starts_with('-'), "{reply}");
    }
    world.wait_until_balanced(60_000 * MILLISECOND);
    world.wait_until_replicas_are_equal();
    for &node in remaining.keys() {
        (0..world.shard_count()).for_each(|shard| moves::check_owners(world, node, shard));
        let pending = world.node(node).unwrap().pending_work();
        assert!(pending.contains(&("locks and returns", 0)), "{pending:?}");
    }
    assert_eq!(world.request(first, "ACL USERS"), "*2 app default");
    let listed = world.request(first, "KEYS *");
    let keys: BTreeSet<String> = listed.split(' ').skip(1).map(str::to_owned).collect();
    assert_eq!(world.request(first, "DBSIZE"), keys.len().to_string());
    keys
}

/// Loses nodes under load and during a move, after others have fallen behind. Returns what the recovery has met.
fn lose_and_recover(seed: u64) -> Vec<&'static str> {
    let (mut rng, mut world, mut units) = (Rng::with_seed(seed), cluster(seed), Units::default());
    let mut nodes: Vec<usize> = world.nodes().collect();
    rng.shuffle(&mut nodes);
    let spread = "SPREAD \"\" FORCE";
    let request = *rng
        .choice(&[
            spread,
            "GATHER \"\"",
            "RESHARD 3",
            "RESHARD 6",
            "SPREAD \"\"",
        ])
        .unwrap();
    if request != spread {
        run_move(&mut world, 1, spread);
    }
    // The first node falls behind first, and the last ones are lost: most often, the others of one of its shards.
    let of_shard = world.nodes_with_replica(rng.u16(..4));
    nodes.sort_by_key(|it| of_shard.contains(it));
    nodes.swap(0, 3);
    units.run(&mut world, 20);
    assert_eq!(world.request(nodes[5], &format!("CLUSTER {request}")), "OK");
    for &node in &nodes[..rng.usize(..3)] {
        units.run(&mut world, rng.u32(..400));
        world.isolate(node);
    }
    let longest = *rng.choice(&[100, 600, 2_500]).unwrap();
    units.run(&mut world, rng.u32(..longest));
    let mut world = play_in(world, "power off\nheal");
    let remaining = open(
        &world,
        &nodes[..*rng.choice(&[2, 3, 4, 4, 4, 4, 4, 5]).unwrap()],
    );
    let (before, plan) = (remaining_keys(&remaining), plan(&remaining).unwrap());
    let strays = apply_all(&plan, &remaining);
    let keys = start(&mut world, &remaining, &strays);
    let context = format!("seed {seed}, {:?}", plan.warnings);
    assert_eq!(
        before.difference(&keys).next(),
        None,
        "a remaining key is lost: {context}"
    );
    let is_whole = plan
        .groups
        .range(..META)
        .all(|it| it.1.remains == Remains::Majority);
    let is_silent = plan.warnings.is_empty() && plan.lost_shards().is_empty();
    assert!(is_silent || !is_whole, "needless warnings: {context}");
    assert!(
        !is_silent || (0..OLD_KEYS).all(|it| keys.contains(&format!("old:{it}"))),
        "{context}"
    );
    for (unit, &is_acknowledged) in units.acknowledged.iter().enumerate() {
        let [a, b] = ["a", "b"].map(|it| keys.contains(&format!("{it}:{unit}")));
        assert!(
            a == b || !is_silent,
            "unit {unit} is partial without a warning: {context}"
        );
        assert!(
            a || !is_acknowledged || !is_whole,
            "unit {unit} is lost: {context}"
        );
    }
    run_move(&mut world, nodes[0], "GATHER \"\"");
    assert_eq!(
        world.request(nodes[1], "DBSIZE"),
        keys.len().to_string(),
        "{context}"
    );
    let met = [
        ("every majority", is_whole),
        ("an exact minority", is_silent && !is_whole),
        (
            "a partial unit",
            plan.warnings.iter().any(|it| it.contains("across shards")),
        ),
        ("strays", !strays.is_empty()),
        ("a lost shard", !plan.lost_shards().is_empty()),
        ("a lost main", plan.lost_shards().contains(&0)),
        (
            "a lost meta shard",
            plan.groups[&META].remains == Remains::Nothing,
        ),
    ];
    met.into_iter()
        .filter_map(|(name, is_met)| is_met.then_some(name))
        .collect()
}

#[test]
fn after_random_losses_no_remaining_key_is_lost_and_no_unit_is_partial_without_a_warning() {
    for seed in (0..4).map(|nth| 4 * seed() + nth) {
        println!("seed {seed}: {:?}", lose_and_recover(seed));
    }
}

/// A spread cluster without a pending write, and the nodes with a replica of `main`.
fn spread_cluster() -> (World, Vec<usize>) {
    let mut world = cluster(seed());
    run_move(&mut world, 1, "SPREAD \"\" FORCE");
    let world = play_in(world, "rebalanced within 60 s\nreplicas are equal");
    let of_main = world.nodes_with_replica(0);
    (world, of_main)
}

#[test]
fn replicas_that_lack_the_last_entries_get_them_and_keep_their_votes() {
    let (mut world, of_main) = spread_cluster();
    let leader = world.leader(0).unwrap();
    world.kill(*of_main.iter().find(|it| **it != leader).unwrap());
    assert_eq!(world.request(leader, "FLUSHALL"), "OK");
    let mut world = play_in(
        world,
        &format!("node {leader}: MSET a 1 b 2 c 3 -> OK\npower off"),
    );
    let remaining = open(&world, &Vec::from_iter(world.nodes()));
    let plan = plan(&remaining).unwrap();
    assert!(
        plan.map
            .every_placement()
            .all(|(_, it)| it.replicas.len() == 3)
    );
    assert_eq!(apply_all(&plan, &remaining), []);
    assert_eq!(
        Vec::from_iter(start(&mut world, &remaining, &[])),
        ["a", "b", "c"]
    );
}

#[test]
fn a_replica_that_lacks_more_than_the_tail_is_replaced() {
    let (mut world, _) = spread_cluster();
    let behind = world.nodes_with_replica(1)[0];
    let number = world.node(behind).unwrap().cluster.place().unwrap().1;
    world.kill(behind);
    let mut world = play_in(world, "sleep 3 s\nwrite 60 values of 32 KiB\npower off");
    let remaining = open(&world, &Vec::from_iter(world.nodes()));
    let plan = plan(&remaining).unwrap();
    let voters = Vec::from_iter(plan.map.voters(1).iter().map(|it| it.node()));
    assert!(voters.len() == 2 && !voters.contains(&number), "{voters:?}");
    apply_all(&plan, &remaining);
    assert_eq!(start(&mut world, &remaining, &[]).len(), OLD_KEYS + 60);
}

#[test]
fn keys_of_two_shards_that_are_behind_a_move_are_saved_as_strays() {
    let mut world = cluster(seed());
    let (of_main, mut others) = (world.nodes_with_replica(0), world.nodes());
    // The one that is ahead shows that the keys have moved.
    let (behind, ahead) = (of_main[0], others.find(|it| !of_main.contains(it)).unwrap());
    world.kill(behind);
    world.run_for(3_000 * MILLISECOND);
    run_move(&mut world, ahead, "SPREAD \"\" FORCE");
    let mut world = play_in(world, "power off");
    let remaining = open(&world, &[behind, ahead]);
    let plan = plan(&remaining).unwrap();
    assert!(
        plan.warnings
            .iter()
            .any(|it| it.contains("an earlier step of a move")),
        "{:?}",
        plan.warnings
    );
    let strays = apply_all(&plan, &remaining);
    assert!((1..OLD_KEYS).contains(&strays.len()), "{strays:?}");
    assert_eq!(start(&mut world, &remaining, &strays).len(), OLD_KEYS);
}

#[test]
fn the_copy_of_a_large_tag_is_kept_if_its_source_has_removed_the_keys() {
    let mut world = cluster(seed());
    run_move(&mut world, 1, "SPREAD probe: FORCE");
    world.wait_until_balanced(60_000 * MILLISECOND);
    let of_main = world.nodes_with_replica(0);
    let is_apart = |shard| {
        world
            .nodes_with_replica(shard)
            .iter()
            .any(|it| !of_main.contains(it))
    };
    let mut tags = (0..).map(|it| format!("probe:{it}"));
    let tag = tags.find(|it| is_apart(world.shard_of(it))).unwrap();
    let target = world.shard_of(&tag);
    let of_target = world.nodes_with_replica(target);
    let behind = *of_target.iter().find(|it| !of_main.contains(it)).unwrap();
    let ahead = *of_main.iter().find(|it| !of_target.contains(it)).unwrap();
    run_move(&mut world, 1, "GATHER probe:");
    let pairs: String = (0..200).map(|it| format!(" {{{tag}}}{it} 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    assert_eq!(world.request(1, "CONFIG SET move-rate 2000"), "OK");
    world.run_for(2_000 * MILLISECOND);
    assert_eq!(world.request(1, "CLUSTER SPREAD probe: FORCE"), "OK");
    world.run_until("most keys are copied", |it| {
        let keyspace = &it.node(behind).unwrap().engine.keyspace;
        keyspace.shard(target).store().hidden_keys() > 150
    });
    world.kill(behind);
    moves::finish(&mut world);
    let mut world = play_in(world, "sleep 1 s\npower off");
    let remaining = open(&world, &[behind, ahead]);
    let plan = plan(&remaining).unwrap();
    let is_named = |it: &String| it.contains("be incomplete");
    assert!(plan.warnings.iter().any(is_named), "{:?}", plan.warnings);
    let strays = apply_all(&plan, &remaining);
    let keys = start(&mut world, &remaining, &strays);
    let kept = keys.iter().filter(|it| it.contains(&tag)).count();
    assert!((120..200).contains(&kept), "{kept} keys");
}

#[test]
fn a_lost_majority_that_returns_stops_serving() {
    let (world, of_main) = spread_cluster();
    let mut world = play_in(
        world,
        "node 1: CLUSTER GATHER x -> OK\nsleep 3 s\npower off",
    );
    let (lost, kept) = (
        &of_main[..2],
        world.nodes().filter(|it| !of_main[..2].contains(it)),
    );
    let remaining = open(&world, &Vec::from_iter(kept));
    apply_all(&plan(&remaining).unwrap(), &remaining);
    assert_eq!(start(&mut world, &remaining, &[]).len(), OLD_KEYS);
    let (one, other, member) = (lost[0], lost[1], of_main[2]);
    let steps = format!(
        "node {member}: SET x new -> OK
         start {one} {other}
         sleep 5 s
         node {one}: SET x old -> -CLUSTERDOWN removed from the cluster*
         node {other}: GET x -> -CLUSTERDOWN removed from the cluster*
         node {member}: GET x -> new"
    );
    play_in(world, &steps);
}

#[test]
fn a_reported_node_starts_only_after_a_cancellation_and_then_needs_a_new_report() {
    let (world, _) = spread_cluster();
    let mut world = play_in(world, "power off");
    let remaining = open(&world, &[1, 2, 3, 4, 5, 6]);
    let outdated = plan(&remaining).unwrap();
    for (node, files) in &remaining {
        assert!(world.files(*node).contains_key(RECOVERING));
        assert_eq!(report::cancel(files, shared(&remaining)), Ok(true));
    }
    world = play_in(
        world,
        "start all\nsleep 3 s\nnode 1: FLUSHALL -> OK\nsleep 1 s\npower off",
    );
    let remaining = open(&world, &[1, 2, 3, 4, 5, 6]);
    let files = world.files(1);
    let error = apply(&outdated, &remaining[&1], shared(&remaining)).unwrap_err();
    assert!(
        error.contains("has changed since the report") && world.files(1) == files,
        "{error}"
    );
}

#[test]
fn a_plan_without_one_of_the_nodes_is_refused_once_another_is_applied() {
    let (world, _) = spread_cluster();
    let world = play_in(world, "power off");
    let (all, fewer) = (open(&world, &[1, 2, 3, 4]), open(&world, &[1, 2, 3]));
    let (first, second) = (plan(&all).unwrap(), plan(&fewer).unwrap());
    assert!(
        apply(&second, &all[&4], shared(&all))
            .unwrap_err()
            .contains("do not include")
    );
    apply(&first, &all[&1], shared(&all)).unwrap();
    assert!(
        apply(&second, &all[&1], shared(&all))
            .unwrap_err()
            .contains("another plan")
    );
    assert!(plan(&fewer).unwrap_err().contains("another plan"));
    assert_eq!(plan(&all).unwrap().map, first.map);
}

#[test]
fn recovery_is_repeated_from_its_reports_after_a_crash_in_any_disk_call() {
    let (world, of_main) = spread_cluster();
    let mut world = play_in(world, "power off");
    // Its own shards continue, and it gets lost ones.
    let nodes = [of_main[0], of_main[1]];
    let copy = |world: &World, node, call| {
        let disk = SimDisk::new(call);
        world
            .files(node)
            .iter()
            .for_each(|(name, bytes)| disk.install(name, bytes));
        (
            disk.clone(),
            Files {
                disk: Arc::new(disk),
                ..world.open_files(node)
            },
        )
    };
    let first = plan(&open(&world, &nodes)).unwrap();
    let digests = |files: &Files| {
        let shards = loading::load_directory(&files.disk, &|id| files.secret(id), &mut |_, _| {})
            .unwrap()
            .shards;
        Vec::from_iter(shards.iter().map(|it| (it.replica(), it.store().digest(0))))
    };
    let mut results = BTreeSet::new();
    for call in 0.. {
        let [(disk, own), (_, other)] = nodes.map(|node| copy(&world, node, call));
        let remaining = Remaining::from([(nodes[0], own), (nodes[1], other)]);
        disk.crash_at(call);
        let is_done = apply(&first, &remaining[&nodes[0]], shared(&remaining)).is_ok();
        disk.crash(Crash::Random(call));
        let repeated = plan(&remaining).unwrap();
        assert_eq!(repeated.map, first.map, "call {call}");
        apply_all(&repeated, &remaining);
        assert!(remaining.values().all(|it| {
            it.disk
                .list()
                .unwrap()
                .iter()
                .all(|file| file.name != RECOVERING)
        }));
        results.insert(digests(&remaining[&nodes[0]]));
        if is_done {
            assert!(call > 10 && results.len() == 1, "call {call}: {results:?}");
            break;
        }
    }
    // After a complete recovery, the same steps are a further one.
    let remaining = open(&world, &nodes);
    let before = remaining_keys(&remaining);
    apply_all(&first, &remaining);
    let second = plan(&remaining).unwrap();
    assert_eq!(
        (second.former.cluster, second.lost_shards()),
        (first.map.cluster, vec![])
    );
    apply_all(&second, &remaining);
    assert_eq!(start(&mut world, &remaining, &[]), before);
}
