//! Nodes whose values are on disk only: starts, transfers, backups, compaction and damage.

use std::time::Duration;

use marline::directory::loading::LIBRARIES;
use marline::disk::snapshot_file::read::SnapshotReader;
use marline::node::peers::snapshot_transfer::Stage;
use marline::store::Taker;
use marline::store::databases;
use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 120;

/// A cluster with one shard, which node 1 leads. A follower that was away needs a snapshot.
pub(super) fn cluster(plan: Plan) -> World {
    buggify::set(Size::HotBytes, Some(1));
    buggify::set(Size::ValueFile, Some(16 << 10));
    buggify::set(Size::LogRetained, Some(500));
    buggify::set(Size::Backlog, Some(1));
    let mut world = World::bootstrapped(Plan { shards: 1, ..plan });
    if !plan.is_standalone {
        assert_eq!(world.request(1, "CLUSTER FAILOVER"), "OK");
    }
    world.run_for(SECOND);
    world
}

pub(super) fn standalone(seed: u64) -> World {
    cluster(Plan {
        nodes: 1,
        is_standalone: true,
        ..Plan::new(seed)
    })
}

/// A value that hardly compresses.
pub(super) fn value(number: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(number as u64);
    (0..500).map(|_| rng.alphanumeric()).collect()
}

fn set(world: &mut World, number: usize) {
    let command = format!("SET key{number} {}", value(number));
    assert_eq!(world.request(1, &command), "OK");
}

pub(super) fn check(world: &mut World, numbers: impl IntoIterator<Item = usize>) {
    for number in numbers {
        let reply = world.request(1, &format!("GET key{number}"));
        assert_eq!(reply.trim_matches('"'), value(number), "key{number}");
    }
}

pub(super) fn hot_keys(world: &World, node: usize) -> usize {
    let (shard, mut count) = (world.node(node).unwrap().engine.keyspace.shard(0), 0);
    (shard.store()).for_each(0, &mut |_, _, it| count += usize::from(it.stub().is_none()));
    count
}

/// Sets so many keys, and waits until they are cold on node 1.
pub(super) fn fill(world: &mut World, count: usize) {
    (0..count).for_each(|number| set(world, number));
    world.run_until("all values are cold", |world| hot_keys(world, 1) == 0);
}

pub(super) fn save(world: &mut World) {
    assert_eq!(world.request(1, "SAVE"), "OK");
    world.run_for(SECOND);
}

/// The names and lengths of the files of a node that begin with `prefix`.
pub(super) fn files(world: &World, node: usize, prefix: &str) -> Vec<(String, usize)> {
    let own = world.files(node).into_iter();
    let own = own.filter(|(name, _)| name.starts_with(prefix));
    own.map(|(name, bytes)| (name, bytes.len())).collect()
}

pub(super) fn bytes(world: &World, prefix: &str) -> usize {
    files(world, 1, prefix).iter().map(|it| it.1).sum()
}

fn snapshots_sent(world: &World) -> u64 {
    world
        .node(1)
        .unwrap()
        .cluster
        .peers()
        .unwrap()
        .snapshots
        .sent
}

#[test]
fn a_snapshot_keeps_its_stubs_and_a_start_reads_no_value() {
    let mut world = standalone(seed());
    fill(&mut world, KEYS);
    save(&mut world);
    assert!(bytes(&world, "snapshot-") < KEYS * 40);
    buggify::set(Size::HotBytes, None);
    let mut world = play_in(world, "restart 1\nall have leaders within 3 s");
    assert_eq!(hot_keys(&world, 1), 0);
    check(&mut world, 0..KEYS);
}

#[test]
fn a_follower_and_a_backup_get_the_values_instead_of_stubs() {
    for is_encrypted in [false, true] {
        let plan = Plan {
            is_encrypted,
            ..Plan::new(seed())
        };
        let mut world = play_in(cluster(plan), "crash 3");
        fill(&mut world, KEYS);
        let mut world = play_in(world, "start 3\nreplicas are equal");
        assert_eq!(snapshots_sent(&world), 1);
        assert!(!world.request(1, "BACKUP all").starts_with('-'));
        let own = world.node(1).unwrap().engine.snapshots.files().unwrap();
        let opened = SnapshotReader::open(own.backups.clone(), "all", &|id| own.secret(id));
        let (mut reader, mut block, mut count) = (opened.unwrap().0, Vec::new(), 0);
        while let Some(tag) = reader.next(&mut block).unwrap() {
            let entries = if tag & LIBRARIES == 0 {
                &block[..]
            } else {
                &[]
            };
            let read = databases::read_block(entries, &mut |_, key, entry| {
                let number = str::from_utf8(&key[3..]).unwrap().parse().unwrap();
                assert_eq!(entry.value, value(number).as_bytes());
                true
            });
            count += read.unwrap();
        }
        assert_eq!((count, hot_keys(&world, 1)), (KEYS, 0));
        assert_eq!(files(&world, 1, "stubs-"), []);
    }
}

#[test]
fn compaction_merges_files_and_frees_the_space_of_deleted_values() {
    let mut world = standalone(seed());
    fill(&mut world, KEYS);
    let (count, before) = (files(&world, 1, "values-").len(), bytes(&world, "values-"));
    save(&mut world);
    assert!(files(&world, 1, "values-").len() <= count / 2);
    for number in (0..KEYS).filter(|it| it % 4 > 0) {
        assert_eq!(world.request(1, &format!("DEL key{number}")), "1");
    }
    save(&mut world);
    assert!(bytes(&world, "values-") < before * 2 / 5);
    check(&mut world, (0..KEYS).step_by(4));
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    save(&mut world);
    assert_eq!(files(&world, 1, "values-"), []);
}

#[test]
fn a_replaced_replica_frees_its_former_values() {
    let mut world = cluster(Plan::new(seed()));
    fill(&mut world, KEYS);
    world.run_until("node 3 has spilled", |world| hot_keys(world, 3) == 0);
    assert_eq!(world.request(3, "SAVE"), "OK");
    let mut world = play_in(world, "crash 3");
    (0..KEYS).for_each(|number| set(&mut world, number));
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    let world = play_in(world, "start 3\nreplicas are equal\nsleep 2 s");
    assert_eq!(
        (snapshots_sent(&world), files(&world, 3, "values-")),
        (1, vec![])
    );
}

fn is_expanding(world: &mut World) -> bool {
    let node = world.node(1).unwrap();
    let outgoing = node.cluster.peers().unwrap().snapshots.outgoing.as_ref();
    outgoing.is_some_and(|it| {
        it.stage == Stage::Reading && !node.engine.keyspace.is_snapshotting(it.shard, Taker::Saver)
    })
}

#[test]
fn compaction_waits_for_the_transfer_of_an_earlier_snapshot() {
    let mut world = play_in(cluster(Plan::new(seed())), "crash 3");
    fill(&mut world, KEYS);
    buggify::set(Size::BlocksAhead, Some(1));
    buggify::set(Size::ValueFile, Some(2 << 10));
    let mut world = play_in(world, "start 3\nslow 1 from 3 by 100 ms");
    world.run_until("the store is free again", is_expanding);
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    save(&mut world);
    assert!(is_expanding(&mut world));
    let world = play_in(world, "heal\nreplicas are equal\nsleep 1 s");
    assert_eq!((snapshots_sent(&world), bytes(&world, "values-")), (1, 0));
}

#[test]
fn spills_and_loads_during_snapshots_lose_no_value() {
    let mut world = standalone(seed());
    buggify::set(Size::SnapshotSlice, Some(1));
    world.slow_cpu(1, Duration::from_micros(300));
    world.slow_disk(1, Some(Duration::from_millis(20)));
    for round in 1..=8 {
        let count = 15 * round;
        (count - 15..count).for_each(|number| set(&mut world, number));
        for number in (0..count).step_by(round) {
            world.request(1, "BGSAVE");
            check(&mut world, [number, number]);
            set(&mut world, count - 1 - number);
        }
        world.run_for(SECOND);
        check(&mut world, 0..count);
        world = play_in(world, "restart 1\nall have leaders within 10 s");
        check(&mut world, 0..count);
    }
}

#[test]
fn a_snapshot_has_the_values_that_are_loaded_while_it_is_taken() {
    let mut world = standalone(seed());
    fill(&mut world, KEYS);
    buggify::set(Size::HotBytes, None);
    buggify::set(Size::SnapshotSlice, Some(1));
    world.slow_cpu(1, Duration::from_micros(300));
    let is_taken = |world: &mut World| {
        world
            .node(1)
            .unwrap()
            .engine
            .keyspace
            .is_snapshotting(0, Taker::Saver)
    };
    let client = world.connect(1);
    world.send(client, "BGSAVE");
    world.run_until("the snapshot begins", is_taken);
    check(&mut world, (0..5).flat_map(|it| [it, it]));
    assert!(is_taken(&mut world) && hot_keys(&world, 1) == 5);
    let mut world = play_in(world, "sleep 2 s\nrestart 1\nall have leaders within 10 s");
    check(&mut world, 0..KEYS);
}

#[test]
fn a_changed_value_does_not_become_a_stub() {
    let mut world = standalone(seed());
    world.slow_disk(1, Some(Duration::from_millis(150)));
    for number in 0..60 {
        assert_eq!(
            world.request(1, &format!("SET key {}", value(number))),
            "OK"
        );
        world.run_for(Duration::from_millis(5 * number as u64));
        assert_eq!(world.request(1, "GET key").trim_matches('"'), value(number));
    }
}

#[test]
fn a_power_failure_in_any_disk_call_loses_no_value() {
    for calls in 0..70 {
        let mut world = standalone(seed() + calls);
        fill(&mut world, 50);
        let doomed = Vec::from_iter((1..50).step_by(2).map(|it| format!("key{it}")));
        assert_eq!(world.request(1, &format!("DEL {}", doomed.join(" "))), "25");
        (50..60).for_each(|number| set(&mut world, number));
        world.crash_in_disk_call(1, calls);
        let client = world.connect(1);
        world.send(client, "BGSAVE");
        world.run_for(SECOND);
        let mut world = play_in(
            world,
            "power off\nstart 1\nall have leaders within 3 s\nsleep 1 s",
        );
        check(&mut world, (0..50).step_by(2).chain(50..60));
        assert_eq!(world.request(1, "FLUSHALL"), "OK");
        save(&mut world);
        assert_eq!(files(&world, 1, "values-"), [], "after {calls} calls");
    }
}

#[test]
fn values_stay_in_memory_while_the_disk_is_full() {
    let mut world = standalone(seed());
    buggify::set(Size::HotBytes, None);
    (0..20).for_each(|number| set(&mut world, number));
    world.limit_disk(1, Some(0));
    buggify::set(Size::HotBytes, Some(1));
    world.run_for(3 * SECOND);
    assert_eq!(
        (hot_keys(&world, 1), files(&world, 1, "values-")),
        (20, vec![])
    );
    world.limit_disk(1, None);
    world.run_until("all values are cold", |world| hot_keys(world, 1) == 0);
    check(&mut world, 0..20);
}

#[test]
fn a_damaged_or_foreign_value_reaches_no_client_and_no_backup() {
    // Another node has a value of the same length under the same id.
    let mut other = standalone(seed());
    assert_eq!(other.request(1, &format!("SET key0 {}", value(1))), "OK");
    other.run_for(SECOND);
    let name = files(&other, 1, "values-").remove(0).0;
    let foreign = other.files(1).remove(&name).unwrap();
    let script = r#"EVAL "return redis.pcall('GET', KEYS[1])" 1 key0"#;
    for (is_foreign, command) in [(false, "GET key0"), (true, "GET key0"), (false, script)] {
        let mut world = standalone(seed());
        fill(&mut world, 1);
        save(&mut world);
        world.kill(1);
        if is_foreign {
            world.install_file(1, &name, &foreign);
            world.note_damage(1, "a file of another node");
        } else {
            world.flip(1, &name, 400);
        }
        let mut world = play_in(world, "start 1\nall have leaders within 3 s");
        assert!(world.request(1, "BACKUP all").starts_with('-'));
        assert!(world.request(1, command).starts_with("-IOERR"));
        // This command reads without prefetching.
        let client = world.connect(1);
        world.send(client, "REPL DIGEST");
        assert_eq!(world.wait_for_line(client, SECOND), None);
        assert!(world.has_stopped_by_rot(1));
    }
}

#[test]
fn a_member_without_one_of_its_value_files_is_repaired() {
    let mut world = cluster(Plan::new(seed()));
    fill(&mut world, KEYS);
    world.run_until("node 3 has spilled", |world| hot_keys(world, 3) == 0);
    assert_eq!(world.request(3, "SAVE"), "OK");
    world.run_for(SECOND);
    world.kill(3);
    let name = files(&world, 3, "values-").remove(0).0;
    world.open_files(3).disk.remove(&name).unwrap();
    world.note_damage(3, "a value file is lost");
    world.start(3);
    world.run_until("node 3 is repaired", |world| !world.has_rot(3));
    assert_ne!(files(&world, 3, "damaged.values-"), []);
    let world = play_in(world, "rebalanced within 60 s\nreplicas are equal");
    assert_ne!(files(&world, 3, "damaged.snapshot-"), []);
    let world = play_in(world, "sleep 1 s");
    assert_eq!(files(&world, 3, "damaged.values-"), []);
}
