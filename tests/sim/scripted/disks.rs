//! Leaders with a full or a slow disk: another node takes over.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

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

#[test]
fn a_long_write_gets_an_error_while_snapshots_fail_on_a_full_disk() {
    let mut world = World::bootstrapped(Plan {
        nodes: 1,
        is_standalone: true,
        shards: 1,
        segment_bytes: 16 << 10,
        ..Plan::new(seed())
    });
    let mut values = (0..).map(|at| {
        let mut random = fastrand::Rng::with_seed(at);
        let value: String = (0..1_000).map(|_| random.alphanumeric()).collect();
        format!("SET key:{at} {value}")
    });
    for write in values.by_ref().take(200) {
        assert_eq!(world.request(1, &write), "OK");
    }
    world.limit_disk(1, Some(0));
    while world.request(1, &values.next().unwrap()) == "OK" {}
    world.request(1, "BGSAVE");
    // Enough for the next segment, so that no further allocation is tried.
    world.limit_disk(1, Some(40 << 10));
    world.run_for(Duration::from_secs(5));
    let client = world.connect(1);
    let script = "redis.call('DEL', 'key:0') redis.call('SET', 'long', string.rep('x', 900000))";
    world.send(client, &format!("EVAL \"{script}\" 0\nDEL key:0"));
    let replies = [(); 2].map(|()| world.wait_for_line(client, Duration::from_secs(5)));
    let is_refused = |it: &String| it.starts_with("-NOSPACE");
    assert!(replies[0].as_ref().is_some_and(is_refused), "{replies:?}");
    assert!(replies[1].is_some(), "a later write has no reply");
    assert_eq!(world.request(1, "EXISTS long"), "0");
}
