//! Leaders with a full or a slow disk: another node takes over.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::{Plan, World};

/// A cluster with short log segments and a key `a`, and the leader of its shard.
fn with_leader(seed: u64) -> (World, usize) {
    let plan = Plan {
        segment_bytes: 16 << 10,
        ..Plan::new(seed)
    };
    let world = play_in(World::bootstrapped(plan), "node 1: SET a 1 -> OK");
    let leader = world.leader(world.shard_of("a")).unwrap();
    (world, leader)
}

/// Writes through all nodes for a while. Returns the longest time that a write took.
fn write_for(world: &mut World, time: Duration) -> Duration {
    let (value, end) = ("x".repeat(1_000), world.net.now() + time.as_nanos() as u64);
    let mut longest = 0;
    while world.net.now() < end {
        for node in 1..=3 {
            let start = world.net.now();
            assert_eq!(world.request(node, &format!("SET a {value}")), "OK");
            longest = longest.max(world.net.now() - start);
        }
        world.run_for(Duration::from_millis(20));
    }
    Duration::from_nanos(longest)
}

#[test]
fn another_node_leads_within_5_s_if_the_disk_of_the_leader_is_full() {
    for seed in seed()..seed() + 2 {
        let (mut world, full) = with_leader(seed);
        world.limit_disk(full, Some(0));
        let text = format!("SET a {}", "x".repeat(1_000));
        while world.request(full, &text) == "OK" {}
        world.run_for(Duration::from_secs(5));
        // Also after the leader has been back in the eyes of the map for long.
        write_for(&mut world, Duration::from_secs(60));
        world.limit_disk(full, None);
        write_for(&mut world, Duration::from_secs(60));
        assert_eq!(
            world.leader(world.shard_of("a")),
            Some(full),
            "it leads again"
        );
        world.wait_until_replicas_are_equal();
    }
}

#[test]
fn another_node_leads_within_10_s_if_the_disk_of_the_leader_is_slow() {
    for seed in seed()..seed() + 2 {
        let (mut world, slow) = with_leader(seed);
        world.slow_disk(slow, Some(Duration::from_secs(3)));
        write_for(&mut world, Duration::from_secs(10));
        let longest = write_for(&mut world, Duration::from_secs(60));
        assert!(longest < Duration::from_secs(1), "a write took {longest:?}");
    }
}
