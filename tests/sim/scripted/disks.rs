//! Leaders with a full or a slow disk: another node takes over.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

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

/// Sends a write that the stalled disk of the leader delays, and another one that waits for the next batch.
fn stall_with_two_writes(world: &mut World, leader: usize, time: Duration) -> [Client; 2] {
    let clients = [(); 2].map(|()| world.connect(leader));
    world.stall_disk(leader, time);
    for client in clients {
        world.send(client, "INCR a");
        world.run_for(Duration::from_millis(100));
    }
    clients
}

#[test]
fn own_clients_get_no_error_when_a_leader_hands_over_after_a_stall() {
    for seed in seed()..seed() + 3 {
        let (mut world, old) = with_leader(seed);
        let clients = stall_with_two_writes(&mut world, old, Duration::from_millis(1_600));
        let replies = clients.map(|it| world.wait_for_line(it, Duration::from_secs(5)));
        assert_eq!(replies, ["2", "3"].map(|it| Some(it.to_owned())));
        world.run_for(Duration::from_secs(2));
        assert!(
            world
                .leader(world.shard_of("a"))
                .is_some_and(|it| it != old)
        );
    }
}

#[test]
fn another_node_leads_within_3_s_if_writes_wait_for_a_disk_that_hangs() {
    for seed in seed()..seed() + 3 {
        let (mut world, old) = with_leader(seed);
        let [_, later] = stall_with_two_writes(&mut world, old, Duration::from_secs(60));
        let reply = world.wait_for_line(later, Duration::from_secs(3));
        assert!(reply.is_some_and(|it| it.starts_with("-TRYAGAIN")));
        world.run_for(Duration::from_millis(300));
        assert!(
            world
                .leader(world.shard_of("a"))
                .is_some_and(|it| it != old)
        );
        assert_eq!(world.request(old % 3 + 1, "GET a"), "2");
    }
}

#[test]
fn a_leader_stays_if_all_disks_stall_together() {
    for seed in seed()..seed() + 8 {
        let (mut world, leader) = with_leader(seed);
        let shard = world.shard_of("a");
        let terms =
            |world: &World| Vec::from_iter(world.replicas(shard).iter().map(|it| it.1.term));
        // The followers begin to write later, so the leader is the first to notice its disk.
        for node in (1..=3).filter(|&node| node != leader) {
            world.delay_link(leader, node, Duration::from_millis(150), 0);
        }
        let before = terms(&world);
        (1..=3).for_each(|node| world.stall_disk(node, Duration::from_secs(4)));
        assert_eq!(world.request(leader % 3 + 1, "INCR a"), "2");
        world.run_for(Duration::from_secs(5));
        assert_eq!(terms(&world), before, "seed {seed}");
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
