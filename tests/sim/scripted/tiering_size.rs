//! `tiering-size`: when values are spilled, when the policy applies, and which clients wait for the disk.

use std::ops::Range;
use std::time::Duration;

use marline::shard::Shard;
use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
pub(super) const MAXMEMORY: usize = 300_000;
/// Their values take ten times the memory.
pub(super) const KEYS: usize = 3_000;
const VALUE_BYTES: usize = 1_000;

pub(super) fn plan(nodes: usize) -> Plan {
    Plan {
        nodes,
        is_standalone: nodes == 1,
        shards: 1,
        eviction: "noeviction",
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    }
}

/// Nodes with `maxmemory` and this `tiering-size`. Node 1 leads.
pub(super) fn tiered(plan: Plan, size: usize) -> World {
    buggify::set(Size::ValueFile, Some(256 << 10));
    buggify::set(Size::Uncommitted, Some(20_000));
    let mut world = World::bootstrapped(plan);
    if !plan.is_standalone && plan.shards == 1 {
        assert_eq!(world.request(1, "CLUSTER FAILOVER"), "OK");
    }
    let set = format!("CONFIG SET maxmemory {MAXMEMORY} tiering-size {size}");
    assert_eq!(world.request(1, &set), "OK");
    world.run_for(SECOND);
    world
}

pub(super) fn value(number: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(number as u64);
    (0..VALUE_BYTES).map(|_| rng.alphanumeric()).collect()
}

pub(super) fn pipeline(
    world: &mut World,
    node: usize,
    commands: impl Iterator<Item = String>,
) -> Vec<String> {
    let (client, mut replies) = (world.connect(node), Vec::new());
    for chunk in Vec::from_iter(commands).chunks(100) {
        world.send(client, &chunk.join("\n"));
        for _ in chunk {
            let line = world.wait_for_line(client, 15 * SECOND).unwrap();
            replies.push(line.trim_matches('"').to_owned());
        }
    }
    world.close(client);
    replies
}

fn set(world: &mut World, numbers: Range<usize>) -> Vec<String> {
    pipeline(
        world,
        1,
        numbers.map(|it| format!("SET key{it} {}", value(it))),
    )
}

pub(super) fn fill(world: &mut World, numbers: Range<usize>) {
    assert_eq!(set(world, numbers.clone()), vec!["OK"; numbers.len()]);
}

fn check(world: &mut World, node: usize, numbers: Range<usize>) {
    let replies = pipeline(
        world,
        node,
        numbers.clone().map(|it| format!("GET key{it}")),
    );
    for (number, reply) in numbers.zip(replies) {
        assert_eq!(reply, value(number), "key{number}");
    }
}

fn delete(world: &mut World, numbers: Range<usize>) {
    let replies = pipeline(world, 1, numbers.clone().map(|it| format!("DEL key{it}")));
    assert_eq!(replies, vec!["1"; numbers.len()]);
}

pub(super) fn memory(world: &World, node: usize) -> usize {
    world.node(node).unwrap().engine.keyspace.dataset_bytes()
}

fn cold_bytes(world: &World, node: usize) -> usize {
    world.node(node).unwrap().engine.keyspace.cold().bytes
}

pub(super) fn is_cold(world: &World, node: usize, key: &str) -> bool {
    let keyspace = &world.node(node).unwrap().engine.keyspace;
    keyspace.lookup(0, key.as_bytes(), 0).unwrap().is_cold()
}

/// The first keys whose values are cold on node 1.
pub(super) fn cold_keys<const COUNT: usize>(world: &World) -> [usize; COUNT] {
    let mut cold = (0..).filter(|it| is_cold(world, 1, &format!("key{it}")));
    [(); COUNT].map(|()| cold.next().unwrap())
}

/// The values that the reactors of all running nodes have read themselves.
pub(super) fn blocking_reads(world: &mut World) -> u64 {
    world.run_for(SECOND / 5);
    let nodes = world.nodes().filter_map(|it| world.node(it));
    nodes
        .map(|it| it.engine.tiering_report().counts.blocking_reads)
        .sum()
}

pub(super) fn value_file_bytes(world: &World) -> usize {
    let files = world.files(1).into_iter();
    files
        .filter(|it| it.0.starts_with("values-"))
        .map(|it| it.1.len())
        .sum()
}

#[test]
fn ten_times_the_memory_stays_within_it_also_in_a_start_and_a_transfer() {
    buggify::set(Size::LogRetained, Some(500));
    buggify::set(Size::Backlog, Some(1));
    buggify::set(Size::SnapshotBlock, Some(8 << 10));
    let mut world = play_in(tiered(plan(3), 10 << 20), "crash 3");
    for start in (0..KEYS).step_by(100) {
        fill(&mut world, start..start + 100);
        assert!(memory(&world, 1) < MAXMEMORY * 5 / 4, "after {start} keys");
    }
    // Node 2 has all values in its log, and node 3 gets them in a snapshot.
    let mut world = play_in(world, "restart 2\nstart 3");
    let mut has_seen_load = false;
    world.run_until("all nodes have the keys", |world| {
        // The health report takes a node that loads for one that spills, not for a full one.
        for node in world.nodes().filter_map(|it| world.node(it)) {
            if node.engine.is_loading() || node.engine.keyspace.replicas().any(Shard::is_loading) {
                let state = node.state();
                assert!(
                    state.contains("spill_room") && !state.contains("out_of_memory"),
                    "{state}"
                );
                has_seen_load = true;
            }
        }
        assert!(
            world
                .nodes()
                .all(|it| memory(world, it) < MAXMEMORY * 5 / 4)
        );
        (world.nodes()).all(|it| world.node(it).unwrap().engine.keyspace.len() == KEYS)
    });
    assert!(has_seen_load);
    let mut world = play_in(
        world,
        "sleep 3 s\nreplicas are equal\nrestart 3\nall have leaders within 10 s",
    );
    world.run_for(3 * SECOND);
    let of_snapshots = world
        .files(3)
        .into_iter()
        .filter(|it| it.0.starts_with("snapshot-"));
    assert!(of_snapshots.map(|it| it.1.len()).sum::<usize>() < MAXMEMORY);
    assert_eq!(world.request(3, "CLUSTER FAILOVER"), "OK");
    check(&mut world, 3, 0..KEYS);
}

/// Runs until a node has appended to these keys, and returns the most memory that its keys have taken meanwhile.
fn peak_until_appended(world: &mut World, node: usize, numbers: &Range<usize>) -> usize {
    let last = format!("key{}", numbers.end - 1);
    let mut peak = 0;
    world.run_until("the node has applied the appends", |world| {
        peak = peak.max(memory(world, node));
        let keyspace = &world.node(node).unwrap().engine.keyspace;
        let stored = keyspace.lookup(0, last.as_bytes(), 0);
        stored.is_some_and(|it| it.value_len() > VALUE_BYTES)
    });
    peak
}

fn check_appended(world: &mut World, node: usize, numbers: Range<usize>) {
    let replies = pipeline(
        world,
        node,
        numbers.clone().map(|it| format!("GET key{it}")),
    );
    for (number, reply) in numbers.zip(replies) {
        assert_eq!(reply, value(number) + "!", "key{number}");
    }
}

#[test]
fn a_follower_spills_within_an_entry_that_loads_three_times_its_memory() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..KEYS);
    world.run_for(SECOND);
    let numbers = 0..900;
    let client = world.connect(1);
    let script = "for at = 0, 899 do redis.call('APPEND', 'key' .. at, '!') end";
    world.send(client, &format!("EVAL \"{script}\" 0"));
    let peak = peak_until_appended(&mut world, 2, &numbers);
    assert!(peak < MAXMEMORY * 5 / 4, "{peak}");
    // The values of those spills are in no snapshot yet.
    let mut world = play_in(world, "sleep 1 s\nrestart 2\nsleep 3 s\nreplicas are equal");
    assert_eq!(world.request(2, "CLUSTER FAILOVER"), "OK");
    check_appended(&mut world, 2, numbers);
}

#[test]
fn a_follower_that_catches_up_on_short_changes_of_cold_values_stays_within_its_memory() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..KEYS);
    let mut world = play_in(world, "sleep 1 s\ncrash 3");
    let numbers = 0..2_000;
    let appends = numbers.clone().map(|it| format!("APPEND key{it} !"));
    assert_eq!(pipeline(&mut world, 1, appends), ["1001"; 2_000]);
    let mut world = play_in(world, "start 3");
    let peak = peak_until_appended(&mut world, 3, &numbers);
    assert!(peak < MAXMEMORY * 5 / 4, "{peak}");
    let mut world = play_in(world, "sleep 3 s\nreplicas are equal");
    assert_eq!(world.request(3, "CLUSTER FAILOVER"), "OK");
    check_appended(&mut world, 3, numbers);
}

#[test]
fn commands_on_declared_keys_do_not_block_a_reactor() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..KEYS);
    world.run_for(SECOND);
    // Node 2 forwards.
    for (node, start) in [(1, 0), (2, 1_000)] {
        check(&mut world, node, start..start + 300);
        let appends = (start + 300..start + 600).map(|it| format!("APPEND key{it} !"));
        assert_eq!(pipeline(&mut world, node, appends), ["1001"; 300]);
        let [one, other] = [600, 601].map(|it| format!("key{}", start + it));
        let sum = "return #redis.call('GET', KEYS[1]) + #redis.call('GET', KEYS[2])";
        assert_eq!(
            world.request(node, &format!("EVAL \"{sum}\" 2 {one} {other}")),
            "2000"
        );
        let or = format!("BITOP OR or{node} key{} key{}", start + 602, start + 603);
        assert_eq!(world.request(node, &or), "1000");
    }
    assert_eq!(blocking_reads(&mut world), 0);
    play_in(world, "replicas are equal");
}

#[test]
fn a_push_reads_the_destinations_of_the_clients_that_it_wakes() {
    let mut world = tiered(plan(3), 10 << 20);
    let clients = [1, 2].map(|node| {
        let push = format!("RPUSH taken{node} {}", value(node));
        assert_eq!(world.request(node, &push), "1");
        let client = world.connect(node);
        world.send(client, &format!("BLMOVE jobs taken{node} LEFT RIGHT 0"));
        world.run_for(SECOND);
        client
    });
    fill(&mut world, 0..KEYS);
    assert!(is_cold(&world, 1, "taken1") && is_cold(&world, 1, "taken2"));
    assert_eq!(world.request(3, "RPUSH jobs a b"), "2");
    let replies = clients.map(|it| world.wait_for_line(it, SECOND).unwrap());
    assert_eq!(replies, ["a", "b"]);
    assert_eq!(world.request(1, "LLEN taken2"), "2");
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn a_lender_reads_its_values_before_it_locks_them() {
    let mut world = tiered(
        Plan {
            shards: 3,
            ..plan(3)
        },
        10 << 20,
    );
    fill(&mut world, 0..KEYS / 2);
    world.run_for(SECOND);
    let sum = "return #redis.call('GET', KEYS[1]) + #redis.call('GET', KEYS[2])";
    let scripts = (0..100).map(|it| format!("EVAL \"{sum}\" 2 key{it} key{}", 100 + it));
    assert_eq!(pipeline(&mut world, 1, scripts), ["2000"; 100]);
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn a_move_reads_its_values_on_other_threads_and_their_new_shards_spill_them() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..KEYS);
    buggify::set(Size::StepKeys, Some(40));
    assert_eq!(world.request(1, "CLUSTER RESHARD 3"), "OK");
    assert_eq!(world.request(1, "CLUSTER SPREAD key FORCE"), "OK");
    moves::finish(&mut world);
    assert_ne!(
        world
            .node(1)
            .unwrap()
            .engine
            .keyspace
            .shard(1)
            .store()
            .cold()
            .keys,
        0
    );
    assert!(memory(&world, 1) < MAXMEMORY * 5 / 4);
    assert_eq!(blocking_reads(&mut world), 0);
    check(&mut world, 1, 0..KEYS);
}

#[test]
fn the_leadership_leaves_a_node_whose_reads_hang() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..1_000);
    let ([number], client) = (cold_keys(&world), world.connect(2));
    world.slow_reads(1, 60 * SECOND);
    world.send(client, &format!("GET key{number}"));
    let reply = world.wait_for_line(client, 10 * SECOND).unwrap();
    assert_eq!(reply.trim_matches('"'), value(number));
    assert_ne!(world.leader(0), Some(1));
}

#[test]
fn a_slow_disk_delays_only_the_clients_of_cold_keys() {
    for (nodes, entrance) in [(1, 1), (3, 2)] {
        let mut world = tiered(plan(nodes), 10 << 20);
        fill(&mut world, 0..KEYS);
        assert_eq!(world.request(1, "SET hot 1"), "OK");
        world.run_for(SECOND);
        let [number] = cold_keys(&world);
        let (slow, quick) = (world.connect(entrance), world.connect(entrance));
        world.run_for(SECOND / 10);
        world.slow_reads(1, SECOND / 2);
        world.send(slow, &format!("GET key{number}\nGET hot"));
        world.run_for(SECOND / 50);
        world.send(quick, "GET hot");
        assert_eq!(
            world
                .wait_for_line(quick, SECOND / 10)
                .unwrap()
                .trim_matches('"'),
            "1"
        );
        assert_eq!(world.line(slow), None);
        for expected in [value(number), "1".to_owned()] {
            assert_eq!(
                world.wait_for_line(slow, SECOND).unwrap().trim_matches('"'),
                expected
            );
        }
    }
}

#[test]
fn writes_get_oom_when_tiering_size_is_reached_until_keys_are_deleted() {
    let mut world = tiered(plan(3), 1_000_000);
    let replies = set(&mut world, 0..1_500);
    let accepted = replies.iter().take_while(|it| *it == "OK").count();
    assert!((1_150..1_330).contains(&accepted), "{accepted}");
    assert!(replies[1_499].starts_with("-OOM"), "{}", replies[1_499]);
    assert!((1_000_000..=1_000_000 + VALUE_BYTES).contains(&cold_bytes(&world, 1)));
    check(&mut world, 1, 0..accepted);
    delete(&mut world, 0..300);
    fill(&mut world, 0..200);
}

#[test]
fn writes_get_oom_if_the_values_are_too_short_to_be_spilled() {
    let mut world = tiered(plan(1), 10 << 20);
    let writes = (0..8_000).map(|it| format!("SET short{it} {}", "v".repeat(40)));
    assert!(pipeline(&mut world, 1, writes)[7_999].starts_with("-OOM"));
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    fill(&mut world, 0..1_000);
}

#[test]
fn a_cache_evicts_only_what_exceeds_both_limits_and_keeps_its_hot_keys_in_memory() {
    for nodes in [1, 3] {
        let eviction = "allkeys-lru";
        let mut world = tiered(
            Plan {
                eviction,
                ..plan(nodes)
            },
            1_000_000,
        );
        for start in (0..KEYS).step_by(50) {
            fill(&mut world, start..start + 50);
            check(&mut world, 1, 0..20);
            world.run_for(SECOND);
        }
        let keys: usize = world.request(1, "DBSIZE").parse().unwrap();
        assert!((1_100..1_300).contains(&keys), "{keys} keys");
        for node in world.nodes() {
            assert!(memory(&world, node) <= MAXMEMORY && cold_bytes(&world, node) <= 1_001_000);
            assert!(
                (0..20).all(|it| !is_cold(&world, node, &format!("key{it}"))),
                "node {node}"
            );
        }
    }
}

#[test]
fn followers_keep_the_values_in_memory_that_are_read_on_the_leader() {
    let mut world = tiered(plan(3), 10 << 20);
    for start in (0..1_500).step_by(30) {
        fill(&mut world, start..start + 30);
        check(&mut world, 1, 0..20);
        world.run_for(SECOND);
    }
    assert!((0..20).all(|it| !is_cold(&world, 2, &format!("key{it}"))));
    assert!(is_cold(&world, 2, "key20"));
}

#[test]
fn no_value_goes_cold_after_tiering_is_switched_off_and_all_stay_readable() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..1_000);
    assert_eq!(world.request(2, "CONFIG SET tiering-size 0"), "OK");
    world.run_for(SECOND);
    let cold = cold_bytes(&world, 1);
    assert!(set(&mut world, 1_000..1_200)[199].starts_with("-OOM"));
    (0..2).for_each(|_| check(&mut world, 1, 0..1_000));
    assert_eq!(cold_bytes(&world, 1), cold);
    let mut world = play_in(world, "restart 1\nall have leaders within 10 s\nsleep 1 s");
    assert!(memory(&world, 1) < MAXMEMORY * 5 / 4);
    assert_eq!(world.request(2, "CONFIG SET tiering-size 10mb"), "OK");
    world.run_for(SECOND);
    fill(&mut world, 1_000..1_500);
    check(&mut world, 2, 0..1_500);
}

#[test]
fn deleted_and_flushed_values_free_their_files_without_a_further_write() {
    let mut world = tiered(plan(1), 10 << 20);
    fill(&mut world, 0..KEYS);
    assert_eq!(world.request(1, "SAVE"), "OK");
    world.run_for(SECOND);
    let before = value_file_bytes(&world);
    delete(&mut world, 0..KEYS * 2 / 3);
    world.run_for(40 * SECOND);
    assert!(value_file_bytes(&world) < before / 2);
    check(&mut world, 1, KEYS * 2 / 3..KEYS);
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    world.run_for(60 * SECOND);
    assert!(value_file_bytes(&world) > 0, "unflush needs them");
    world.run_for(60 * SECOND);
    assert_eq!(value_file_bytes(&world), 0);
}

#[test]
fn a_full_disk_gives_nospace_and_deleting_keys_cures_it() {
    let mut world = tiered(plan(1), 100 << 20);
    fill(&mut world, 0..1_000);
    world.run_for(SECOND);
    world.limit_disk_visibly(1, 2 << 20);
    // A snapshot frees the space of the log, so the first errors pass.
    let (mut count, mut failures) = (1_000, 0);
    while failures < 5 {
        let replies = set(&mut world, count..count + 20);
        let accepted = replies.iter().take_while(|it| *it == "OK").count();
        assert!(
            replies
                .iter()
                .all(|it| it == "OK" || it.starts_with("-NOSPACE")),
            "{replies:?}"
        );
        (count, failures) = (
            count + accepted,
            if accepted > 0 { 0 } else { failures + 1 },
        );
        world.run_for(if accepted < 20 {
            2 * SECOND
        } else {
            SECOND / 100
        });
    }
    check(&mut world, 1, 0..count);
    let deletes = (0..count).step_by(4).map(|it| format!("DEL key{it}"));
    assert!(pipeline(&mut world, 1, deletes).iter().all(|it| it == "1"));
    world.run_for(15 * SECOND);
    fill(&mut world, count + 20..count + 60);
}

/// Leaves the disks space for their logs, but not for spills, and lets the nodes exceed their memory.
pub(super) fn fill_disks(world: &mut World) {
    fill(world, KEYS..KEYS + 100);
    for node in world.members() {
        let free = world.node(node).unwrap().engine.spill_space_bytes() / 2;
        world.limit_disk_visibly(node, free);
    }
    let limit = memory(world, 1) - 50 * VALUE_BYTES;
    assert_eq!(
        world.request(1, &format!("CONFIG SET maxmemory {limit}")),
        "OK"
    );
    world.run_until("writes need space", |world| {
        world.node(1).unwrap().is_disk_full()
    });
}

#[test]
fn a_full_disk_ends_a_sync_that_keeps_deleted_values() {
    let mut world = tiered(plan(1), 100 << 20);
    fill(&mut world, 0..KEYS);
    world.run_for(SECOND);
    let client = world.connect(1);
    // It reads a few values in each of its slow steps.
    buggify::set(Size::ValueFile, Some(2 << 10));
    world.slow_disk(1, Some(SECOND / 20));
    world.send(client, "REPLCONF rdb-only 1\nSYNC");
    world.run_for(SECOND);
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    assert_eq!(world.request(1, "SAVE"), "OK");
    world.run_for(SECOND);
    assert!(value_file_bytes(&world) > 2_000 * VALUE_BYTES);
    assert!(world.node(1).unwrap().waiting.dump.is_some());
    fill_disks(&mut world);
    world.run_for(SECOND);
    assert!(world.is_closed(client));
    world.slow_disk(1, None);
    world.run_for(2 * SECOND);
    assert!(value_file_bytes(&world) < 500 * VALUE_BYTES);
    fill(&mut world, 0..100);
}

#[test]
fn nodes_without_space_for_spills_hand_over_and_a_majority_of_them_stops_the_writes() {
    let mut world = tiered(plan(3), 100 << 20);
    fill(&mut world, 0..1_000);
    world.run_for(SECOND);
    // Enough for the log, but less than a spill leaves.
    let free = |world: &World, node| world.node(node).unwrap().engine.spill_space_bytes() - 1;
    world.limit_disk_visibly(1, free(&world, 1));
    for start in (1_000..1_200).step_by(10) {
        set(&mut world, start..start + 10);
        world.run_for(SECOND / 5);
    }
    assert_ne!(world.leader(0), Some(1));
    fill(&mut world, 1_000..1_200);
    let follower = 5 - world.leader(0).unwrap();
    world.limit_disk_visibly(follower, free(&world, follower));
    let is_refused = |start: usize| {
        world.run_for(SECOND / 5);
        set(&mut world, start..start + 10)[0].starts_with("-NOSPACE")
    };
    assert!((1_200..1_400).step_by(10).any(is_refused));
    delete(&mut world, 0..100);
    check(&mut world, 1, 100..1_200);
}

#[test]
fn values_that_are_read_in_a_cycle_return_to_the_memory_if_they_fit() {
    let mut world = tiered(plan(1), 10 << 20);
    fill(&mut world, 0..KEYS);
    // Four times the cache.
    let keys: [usize; MAXMEMORY / 4 / VALUE_BYTES] = cold_keys(&world);
    for number in keys.repeat(6) {
        check(&mut world, 1, number..number + 1);
    }
    let cold = keys
        .iter()
        .filter(|it| is_cold(&world, 1, &format!("key{it}")));
    assert!(cold.count() < keys.len() / 4);
}

#[test]
fn a_read_of_more_than_the_cache_has_its_turn_among_small_ones() {
    let mut world = tiered(plan(1), 10 << 20);
    fill(&mut world, 0..KEYS);
    let keys: [usize; 250] = cold_keys(&world);
    let (large, small) = keys.split_at(50);
    world.slow_reads(1, SECOND / 10);
    let client = world.connect(1);
    for (at, number) in small.iter().enumerate() {
        let other = world.connect(1);
        world.send(other, &format!("GET key{number}"));
        world.run_for(SECOND / 30);
        if at == 5 {
            let names = String::from_iter(large.iter().map(|it| format!(" key{it}")));
            world.send(client, &format!("MGET{names}"));
        }
    }
    assert!(world.line(client).unwrap().contains(&value(large[49])));
}

#[test]
fn a_follower_with_slow_reads_keeps_few_entries_waiting() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..1_000);
    let cold = (0..).find(|it| is_cold(&world, 3, &format!("key{it}")));
    let cold = cold.unwrap();
    world.slow_reads(3, 5 * SECOND);
    assert_eq!(world.request(1, &format!("APPEND key{cold} !")), "1001");
    fill(&mut world, 1_000..2_000);
    let replica = world.node(3).unwrap().engine.keyspace.shard(0);
    let waiting = replica.kept_log_bytes() - replica.applied_log_bytes();
    assert!((1..MAXMEMORY).contains(&waiting), "{waiting} bytes");
    world.slow_reads(3, Duration::ZERO);
    world.run_for(10 * SECOND);
    let store = world.node(3).unwrap().engine.keyspace.shard(0).store();
    assert_eq!(store.len(), 2_000);
}
