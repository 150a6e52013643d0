//! FAILOVER and CLUSTER FAILOVER: leaders that an operator chooses.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

fn cluster(seed: u64, shards: u16) -> World {
    let plan = Plan {
        shards,
        ..Plan::new(seed)
    };
    play_in(
        World::bootstrapped(plan),
        "node 1: SET a 1 -> OK\nsleep 5 s",
    )
}

/// The number of shards that each of the three nodes leads.
fn led(world: &World, shards: u16) -> [usize; 3] {
    [1, 2, 3].map(|node| {
        let is_led = |&shard: &u16| world.leader(shard) == Some(node);
        (0..shards).filter(is_led).count()
    })
}

fn to(world: &World, node: usize) -> String {
    let address = world.address(node);
    format!("FAILOVER TO {} {}", address.ip(), address.port())
}

/// A leader and its two followers.
fn roles(world: &World) -> [usize; 3] {
    let leader = world.leader(0).unwrap();
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

#[test]
fn chosen_leader_stays_over_restarts_and_clients_notice_nothing() {
    for seed in seed()..seed() + 3 {
        let mut world = cluster(seed, 1);
        world.start_load();
        for (asked, target) in [(1, 2), (2, 3), (1, 1), (3, 1)] {
            assert_eq!(world.request(asked, &to(&world, target)), "OK");
            assert_eq!(world.leader(0), Some(target));
        }
        assert_eq!(world.request(2, "FAILOVER"), "OK");
        assert_ne!(world.leader(0), Some(1));
        assert_eq!(world.request(3, "CLUSTER FAILOVER"), "OK");
        assert_eq!(world.leader(0), Some(3));
        world.finish_load().unwrap();
        let world = play_in(world, "restart all\nsleep 20 s\nreplicas are equal");
        assert_eq!(world.leader(0), Some(3));
    }
}

#[test]
fn chosen_leaders_of_several_shards_stay_until_they_are_balanced() {
    let mut world = cluster(seed(), 6);
    assert_eq!(world.request(2, "FAILOVER"), "OK");
    world.run_for(Duration::from_secs(20));
    assert_eq!(led(&world, 6), [3, 0, 3]);
    assert_eq!(world.request(2, "CLUSTER FAILOVER"), "OK");
    world.run_for(Duration::from_secs(20));
    assert_eq!(led(&world, 6), [0, 6, 0]);
    assert_eq!(world.request(1, "FAILOVER BALANCE"), "OK");
    assert_eq!(led(&world, 6), [2, 2, 2]);
}

#[test]
fn failover_to_a_lagging_node_is_reverted_unless_it_is_forced() {
    for (option, is_forced) in [("TIMEOUT 2000", false), ("TIMEOUT 2000 FORCE", true)] {
        let mut world = cluster(seed(), 1);
        let [leader, slow, _] = roles(&world);
        world.stall_disk(slow, Duration::from_secs(8));
        for _ in 0..30 {
            assert_eq!(world.request(leader, "SET a 2"), "OK");
        }
        let reply = world.request(leader, &format!("{} {option}", to(&world, slow)));
        assert!(reply.starts_with("-ERR FAILOVER timed out"), "{reply}");
        // A disk counts as slow for 30 s.
        world.run_for(Duration::from_secs(45));
        assert_eq!(world.leader(0), Some(if is_forced { slow } else { leader }));
    }
}

#[test]
fn aborted_failover_keeps_the_leader() {
    let mut world = cluster(seed(), 1);
    let [leader, slow, _] = roles(&world);
    world.stall_disk(slow, Duration::from_secs(8));
    for _ in 0..30 {
        assert_eq!(world.request(leader, "SET a 2"), "OK");
    }
    let command = to(&world, slow);
    let world = play_in(
        world,
        &format!(
            "node {leader}: FAILOVER ABORT -> -ERR No failover in progress.
             node {leader} receives {command}
             sleep 1 s
             node {leader}: FAILOVER -> -ERR FAILOVER already in progress.
             node {leader}: FAILOVER ABORT -> OK
             node {leader} replies -ERR FAILOVER was aborted
             sleep 45 s"
        ),
    );
    assert_eq!(world.leader(0), Some(leader));
}

#[test]
fn later_failover_takes_precedence_over_an_abandoned_one() {
    for (is_aborted, has_same_target) in [(false, false), (false, true), (true, false)] {
        let mut world = cluster(seed(), 1);
        let [_, first, other] = roles(&world);
        let command = to(&world, first);
        let abandon = match is_aborted {
            true => format!(
                "node {first} receives {command}
                 sleep 5 ms
                 node {first}: FAILOVER ABORT -> OK"
            ),
            false => format!("node {first}: {command} TIMEOUT 1 -> -ERR FAILOVER timed out*"),
        };
        world = play_in(world, &format!("{abandon}\nsleep 500 ms"));
        let target = if has_same_target { first } else { other };
        let epoch = world.map().unwrap().epoch;
        assert_eq!(world.request(other, &to(&world, target)), "OK");
        for _ in 0..150 {
            world.run_for(Duration::from_millis(100));
            assert_eq!(world.leader(0), Some(target));
        }
        // One map with the later choice, and at most one that reverts the abandoned one.
        let maps = world.map().unwrap().epoch - epoch;
        assert!(maps <= 2, "{maps} maps");
    }
}

#[test]
fn impossible_failovers_are_rejected() {
    let world = cluster(seed(), 1);
    let [leader, gone, _] = roles(&world);
    let command = to(&world, gone);
    play_in(
        world,
        &format!(
            "kill {gone}
             sleep 1 s
             node {leader}: {command} -> -ERR FAILOVER target replica is not online.
             node {leader}: FAILOVER TO 127.0.0.1 1 -> -ERR FAILOVER target HOST and PORT is not a replica.
             node {leader}: FAILOVER FORCE -> -ERR FAILOVER with force option requires both*
             node {leader}: FAILOVER TIMEOUT 0 -> -ERR FAILOVER timeout must be greater than 0
             node {leader}: FAILOVER TO 127.0.0.1 -> -ERR syntax error*
             node {leader}: CLUSTER FAILOVER TAKEOVER -> -ERR a node cannot take over without a majority*"
        ),
    );
}
