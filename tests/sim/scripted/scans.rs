//! SCAN returns every key exactly once, also if another node continues it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

const KEYS: usize = 200;

fn cluster(plan: Plan) -> World {
    let mut world = World::bootstrapped(plan);
    for key in 0..KEYS {
        assert_eq!(world.request(1, &format!("SET key{key} 1")), "OK");
    }
    world
}

/// Scans all keys, each call at another node, and calls `disturb` once in each shard.
fn check_scan(world: &mut World, disturb: impl Fn(&mut World, usize)) {
    let (mut seen, mut cursor) = (BTreeMap::<String, usize>::new(), "0".to_owned());
    for call in 0.. {
        if call % 15 == 4 {
            disturb(world, call / 15);
        }
        let members = world.members();
        let text = format!("SCAN {cursor} COUNT 7");
        let mut reply = world.request(members[call % members.len()], &text);
        while reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-TRYAGAIN") {
            world.run_for(Duration::from_millis(100));
            reply = world.request(members[call % members.len()], &text);
        }
        let mut words = reply.split(' ').skip(1);
        cursor = words.next().unwrap().to_owned();
        for key in words.skip(1) {
            *seen.entry(key.to_owned()).or_default() += 1;
        }
        if cursor == "0" {
            assert!(call > 20, "the scan was not disturbed");
            break;
        }
    }
    let repeated = seen.values().filter(|&&count| count > 1).count();
    assert_eq!((seen.len(), repeated), (KEYS, 0), "keys, repeated keys");
}

#[test]
fn a_scan_continues_on_the_next_leader() {
    let mut world = cluster(Plan::new(seed()));
    for node in world.nodes() {
        assert_eq!(world.request(node, "READONLY"), "OK");
    }
    check_scan(&mut world, |world, _| {
        let leader = world.leader(world.shard_of("key1")).unwrap();
        world.crash(leader);
        world.run_until("all shards have leaders", |world| world.has_leaders());
        world.start(leader);
    });
}

#[test]
fn a_scan_continues_after_a_restart_of_all_nodes() {
    let mut world = cluster(Plan {
        snapshot_interval: Some(Duration::from_secs(1)),
        ..Plan::new(seed())
    });
    check_scan(&mut world, |world, _| {
        world.run_for(Duration::from_secs(2));
        world.nodes().for_each(|node| world.crash(node));
        world.nodes().for_each(|node| world.start(node));
        world.run_until("all shards have leaders", |world| world.has_leaders());
    });
}

#[test]
fn a_scan_continues_on_nodes_that_have_joined() {
    let mut world = cluster(Plan {
        joiners: 3,
        ..Plan::new(seed())
    });
    check_scan(&mut world, |world, time| {
        let (old, new) = (time + 1, time + 4);
        world.start(new);
        world.wait_until_balanced(Duration::from_secs(60));
        assert_eq!(world.request(new, &format!("CLUSTER FORGET {old}")), "OK");
        world.wait_until_balanced(Duration::from_secs(60));
    });
}
