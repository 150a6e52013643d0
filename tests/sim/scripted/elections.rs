//! The election timeout: how long a shard has no leader, and leases while the timeout changes.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// A cluster of one shard with this timeout, whose nodes were started at different moments.
fn cluster(seed: u64, timeout_ms: u64) -> World {
    let mut world = World::new(Plan {
        shards: 1,
        ..Plan::new(seed)
    });
    for node in world.nodes() {
        world.start(node);
        world.run_for(Duration::from_millis(world.net.random() % 100));
    }
    let steps = format!(
        "all have leaders within 5 s
         node 1: CONFIG SET election-timeout {timeout_ms} -> OK
         sleep 2 s"
    );
    play_in(world, &steps)
}

/// The first candidate may lack the last entry, and the other follower may still be bound by its promise.
#[test]
fn write_waits_little_longer_than_the_timeout_after_the_death_of_the_leader() {
    for (timeout_ms, pause_ms_max) in [(300, 400), (1_000, 1_150)] {
        for seed in seed()..seed() + 12 {
            let mut world = cluster(seed, timeout_ms);
            let leader = world.leader(0).unwrap();
            let (lagging, other) = match seed % 2 {
                0 => (leader % 3 + 1, (leader + 1) % 3 + 1),
                _ => ((leader + 1) % 3 + 1, leader % 3 + 1),
            };
            assert_eq!(world.request(leader, "GET a"), "(nil)");
            world.cut(leader, lagging);
            assert_eq!(world.request(leader, "SET a 1"), "OK");
            world.kill(leader);
            let killed = world.net.now();
            world.run_until("another node leads", |world| world.leader(0).is_some());
            assert_eq!(world.request(other, "INCR a"), "2");
            let pause_ms = (world.net.now() - killed) / 1_000_000;
            assert!(
                pause_ms <= pause_ms_max,
                "{pause_ms} ms instead of {timeout_ms}"
            );
        }
    }
}

/// The time from `fault` of a leader that has just answered reads to the next write on another node, in milliseconds.
fn pause_ms(seed: u64, fault: fn(&mut World, usize)) -> u64 {
    let mut world = cluster(seed, 1_000);
    let leader = world.leader(0).unwrap();
    for _ in 0..20 + seed % 10 {
        assert_eq!(world.request(leader, "GET a"), "(nil)");
        world.run_for(Duration::from_millis(10));
    }
    fault(&mut world, leader);
    let began = world.net.now();
    assert_eq!(world.request(leader % 3 + 1, "INCR a"), "1");
    (world.net.now() - began) / 1_000_000
}

#[test]
fn a_killed_leader_is_replaced_within_400_ms_and_a_silent_one_only_after_the_timeout() {
    for seed in seed()..seed() + 12 {
        let [killed, silent] = [World::kill, World::pause].map(|fault| pause_ms(seed, fault));
        assert!(killed <= 400 && silent >= 700, "{killed} and {silent} ms");
    }
}

#[test]
fn a_leader_whose_links_are_reset_again_and_again_stays() {
    let mut world = cluster(seed(), 1_000);
    let leader = world.leader(0).unwrap();
    let term = |world: &World| world.node(leader).unwrap().engine.keyspace.term(0);
    let before = term(&world);
    for _ in 0..20 {
        for other in world.nodes().filter(|&it| it != leader) {
            world.reset_connections(leader, other);
        }
        world.run_for(Duration::from_millis(470));
    }
    assert_eq!((world.leader(0), term(&world)), (Some(leader), before));
}

#[test]
fn reads_of_a_distant_leader_wait_for_no_round_trip_between_the_nodes() {
    let mut world = cluster(seed(), 1_000);
    let leader = world.leader(0).unwrap();
    world.set_round_trips(Duration::from_millis(150));
    let client = world.connect(leader);
    let mut waits = Vec::new();
    for _ in 0..400 {
        world.send(client, "GET a");
        world.run_for(Duration::from_millis(20));
        waits.push(world.node(leader).unwrap().waiting.requests.iter().len());
    }
    assert!(waits[100..].iter().all(|&it| it == 0), "{waits:?}");
}

#[test]
fn long_timeout_keeps_a_leader_that_is_silent_for_three_seconds() {
    let mut world = cluster(seed(), 5_000);
    let leader = world.leader(0).unwrap();
    world.pause(leader);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.leader(0), Some(leader));
    world.run_for(Duration::from_secs(4));
    assert_ne!(world.leader(0), Some(leader));
}

/// The followers get the short timeout, or restart with it, while the isolated leader has a lease of the long one.
#[test]
fn no_leader_is_elected_during_a_lease_while_the_timeout_gets_shorter() {
    for (seed, restarts) in (seed()..seed() + 4).zip([false, true].into_iter().cycle()) {
        let mut world = cluster(seed, 1_000);
        let old = world.leader(0).unwrap();
        assert_eq!(world.request(old, "GET a"), "(nil)");
        world.isolate(old);
        for node in world.nodes().filter(|&node| node != old) {
            if restarts {
                world.kill(node);
                world.start(node);
                world.run_for(Duration::from_millis(50));
            }
            world.set_election_timeout(node, 300);
        }
        assert!(world.readers().any(|reader| reader == (old, 0)));
        world.run_until("another node leads", |world| {
            world.leader(0).is_some_and(|it| it != old)
        });
        assert!(!world.readers().any(|reader| reader == (old, 0)));
    }
}

/// Only a distant leader has a lease that outlasts the restart of its followers and their short timeout.
#[test]
fn no_leader_is_elected_during_a_long_lease_after_the_followers_have_restarted() {
    for seed in seed()..seed() + 4 {
        let mut world = cluster(seed, 1_000);
        let old = world.leader(0).unwrap();
        let client = world.connect(old);
        world.set_round_trips(Duration::from_millis(150));
        for _ in 0..50 {
            world.send(client, "GET a");
            world.run_for(Duration::from_millis(20));
        }
        // The lease is renewed when half of it is over, so the seeds isolate the leader at different ages of it.
        world.set_round_trips(Duration::ZERO);
        for _ in 0..seed % 4 * 5 {
            world.send(client, "GET a");
            world.run_for(Duration::from_millis(20));
        }
        world.isolate(old);
        for node in world.nodes().filter(|&node| node != old) {
            world.kill(node);
            world.start(node);
        }
        world.run_for(Duration::from_millis(50));
        for node in world.nodes().filter(|&node| node != old) {
            world.set_election_timeout(node, 300);
        }
        assert!(world.readers().any(|reader| reader == (old, 0)));
        world.run_until("another node leads", |world| {
            world.leader(0).is_some_and(|it| it != old)
        });
        assert!(!world.readers().any(|reader| reader == (old, 0)));
    }
}

/// One follower is cut off and votes for any candidate. The other one stalls within the turn of a tick, renews the
/// lease in that turn, and then receives nothing more.
#[test]
fn no_leader_is_elected_during_a_lease_that_a_stalled_follower_has_renewed() {
    let read_for = |world: &mut World, leader: usize, time: Duration| {
        let client = world.connect(leader);
        let end = world.net.now() + time.as_nanos() as u64;
        while let Some(left @ 1..) = end.checked_sub(world.net.now()) {
            world.send(client, "GET a");
            world.run_for(Duration::from_nanos(left.min(10_000_000)));
        }
    };
    for stall_ms in (200..400).step_by(20) {
        let mut world = cluster(seed() + stall_ms, 1_000);
        let old = world.leader(0).unwrap();
        let mut followers: Vec<usize> = world.nodes().filter(|&it| it != old).collect();
        // The first rank has the shortest timeout.
        followers.sort_by_key(|&it| world.node(it).unwrap().cluster.place().unwrap().1);
        let [stalled, lost] = followers[..] else {
            panic!("{followers:?}");
        };
        world.partition(old, lost);
        read_for(&mut world, old, Duration::from_millis(500));
        let left = world.stall_turn(stalled, Duration::from_millis(stall_ms));
        read_for(&mut world, old, left + Duration::from_millis(2));
        world.isolate(old);
        assert!(world.readers().any(|reader| reader == (old, 0)));
        world.run_until("another node leads", |world| {
            world.leader(0).is_some_and(|it| it != old)
        });
        assert!(
            !world.readers().any(|reader| reader == (old, 0)),
            "the former leader still answers reads after a stall of {stall_ms} ms"
        );
        assert_eq!(world.net.fired()["stalled turn"], 1);
    }
}

/// Member 2 of five dies as the leader. Member 4 has a longer log and votes for no other. Members 1 and 3 campaign
/// together, and a round trip is about the difference of their timeouts.
#[test]
fn split_votes_end_whatever_the_round_trip_is() {
    let cases = (340..=420).step_by(20);
    for (round_trip_ms, gap_ms) in cases.flat_map(|it| [(it, 200), (it, 300), (it, 400)]) {
        let mut world = World::bootstrapped(Plan {
            nodes: 5,
            replicas: 5,
            shards: 1,
            resolution_ns: 10_000_000,
            ..Plan::new(seed())
        });
        world.run_for(Duration::from_secs(3));
        let mut nodes = [1, 2, 3, 4, 5];
        nodes.sort_by_key(|&it| world.node(it).unwrap().cluster.place().unwrap().1);
        let [first, leader, third, _, fifth] = nodes;
        let address = world.address(leader);
        let failover = format!("FAILOVER TO {} {}", address.ip(), address.port());
        assert_eq!(world.request(leader, &failover), "OK");
        world.run_for(Duration::from_secs(1));
        world.cut(leader, third);
        world.run_for(Duration::from_millis(gap_ms));
        world.cut(leader, first);
        world.cut(leader, fifth);
        let client = world.connect(leader);
        world.send(client, "SET a 1");
        world.run_for(Duration::from_millis(50));
        world.crash(leader);
        world.set_round_trips(Duration::from_millis(round_trip_ms));
        let has_leader = world.run_within(Duration::from_secs(8), |it| it.leader(0).is_some());
        assert!(has_leader, "round trips of {round_trip_ms} ms");
    }
}
