//! A standalone node becomes a cluster when another one joins it.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

fn plan(seed: u64) -> Plan {
    Plan {
        nodes: 1,
        is_standalone: true,
        joiners: 2,
        shards: 1,
        snapshot_interval: Some(Duration::from_secs(1)),
        ..Plan::new(seed)
    }
}

fn started(plan: Plan) -> World {
    play_in(World::new(plan), "start 1\nsleep 1 s")
}

#[test]
fn a_standalone_node_grows_to_three_with_its_keys_settings_and_clients() {
    for (seed, has_disks) in (seed()..).zip([true, true, false]) {
        let plan = Plan {
            has_disks,
            has_containers: seed % 2 == 0,
            has_tls: seed % 2 == 0,
            ..plan(seed)
        };
        play_in(
            started(plan),
            "node 1: SET a 1 -> OK
             node 1: CONFIG SET maxclients 77 -> OK
             write 10 values of 64 KiB
             node 1 receives BLMOVE jobs active LEFT LEFT 0
             node 1: MULTI -> OK
             node 1: INCR a -> QUEUED
             load begins
             sleep 100 ms
             join 2 3
             rebalanced within 20 s
             node 2: CLUSTER FAILOVER -> OK
             node 1: EXEC -> *1 2
             node 3: RPUSH jobs first -> 1
             node 1 replies first
             load ends
             replicas are equal
             crash 1
             node 3: CONFIG GET maxclients -> *2 maxclients 77
             node 3: CONFIG GET redis-mode -> *2 redis-mode standalone
             node 3: INCR a -> 3",
        );
    }
}

#[test]
fn wait_counts_no_copy_of_an_earlier_write_that_a_new_node_lacks() {
    let mut world = play_in(started(plan(seed())), "node 1: SET a 1 -> OK\njoin 2");
    world.run_until("node 2 is a member", |world| {
        world.map().is_some_and(|map| map.nodes.len() == 2)
    });
    play_in(world, "crash 2\nnode 1: WAIT 1 100 -> 0");
}

#[test]
fn a_power_failure_at_any_moment_of_the_change_loses_nothing() {
    for (seed, late_ms) in (seed()..).zip((0..600).step_by(25)) {
        let mut world = play_in(
            started(Plan {
                is_encrypted: seed % 2 == 0,
                ..plan(seed)
            }),
            "node 1: SET a 1 -> OK
             sleep 900 ms
             node 1: INCR a -> 2
             disk of 1 takes 150 ms
             join 2",
        );
        world.run_until("node 1 is a cluster", |world| world.map().is_some());
        let text = format!(
            "sleep {late_ms} ms
             restart 1
             rebalanced within 60 s
             node 1: INCR a -> 3
             sleep 3 s
             restart 1 2
             all have leaders within 20 s
             node 2: GET a -> 3"
        );
        play_in(world, &text);
    }
}

/// The reply of a node that has started without the data of the member at its address.
const NO_MEMBER: &str = "-CLUSTERDOWN this node is not the member*";

fn grown(plan: Plan) -> World {
    play_in(
        started(plan),
        "node 1: SET a 1 -> OK\njoin 2 3\nrebalanced within 20 s",
    )
}

fn verdict(world: &World, node: usize) -> String {
    world.node(node).unwrap().health(0).verdict
}

#[test]
fn the_first_node_refuses_commands_after_losing_its_disk_until_it_joins() {
    for (seed, has_secret) in (seed()..).zip([false, true]) {
        let plan = Plan {
            has_secret,
            has_containers: has_secret,
            has_tls: has_secret,
            ..plan(seed)
        };
        let text = format!(
            "wipe 1
             start 1
             sleep 2 s
             node 1: SET a 2 -> {NO_MEMBER}
             node 1: GET a -> {NO_MEMBER}
             node 1: PUBLISH news 1 -> {NO_MEMBER}
             node 1: ACL SETUSER app on nopass -> {NO_MEMBER}
             node 1: MULTI -> OK
             node 1: INCR a -> {NO_MEMBER}
             node 1: DISCARD -> OK
             restart 1
             sleep 2 s
             partition 1 from 2 3
             sleep 30 s
             node 1: SET a 2 -> {NO_MEMBER}
             heal
             node 2: INCR a -> 2"
        );
        let world = play_in(grown(plan), &text);
        assert!(verdict(&world, 1).starts_with("Failing: this node is not the member"));
        play_in(
            world,
            "wipe 1\njoin 1\nsleep 5 s\nrebalanced within 60 s\nnode 1: INCR a -> 3",
        );
    }
}

#[test]
fn keys_that_were_written_before_the_members_call_are_kept() {
    let text = format!(
        "power off
         wipe 1
         start 1
         sleep 90 s
         node 1: SET b 1 -> OK
         node 1: MULTI -> OK
         node 1: INCR b -> QUEUED
         start 2 3
         sleep 5 s
         node 1: EXEC -> -EXECABORT*
         node 1: INCR b -> {NO_MEMBER}
         node 1: FLUSHALL -> {NO_MEMBER}
         node 1: GET b -> 1
         node 2: GET a -> 1
         restart 1
         sleep 5 s
         node 1: INCR b -> 2"
    );
    play_in(grown(plan(seed())), &text);
}

#[test]
fn a_cluster_that_the_first_node_creates_again_refuses_commands() {
    for (seed, has_secret) in (seed()..).zip([false, true]) {
        let plan = Plan {
            is_standalone: false,
            has_secret,
            ..plan(seed)
        };
        let text = format!(
            "wipe 1
             start 1
             sleep 7 s
             node 1: SET a 2 -> {NO_MEMBER}
             restart 1
             sleep 2 s
             node 1: GET a -> {NO_MEMBER}
             node 2: INCR a -> 2"
        );
        let world = play_in(grown(plan), &text);
        assert!(verdict(&world, 1).starts_with("Failing: "));
    }
}

#[test]
fn a_caller_without_the_right_secret_stops_no_node() {
    let plan = Plan {
        has_secret: true,
        ..plan(seed())
    };
    play_in(
        grown(plan),
        "wipe 1\nsecrets of 1 are other\nstart 1\nsleep 3 s\nnode 1: INCR b -> 1",
    );
}

#[test]
fn a_standalone_node_stays_one_without_the_right_secret_or_with_several_shards() {
    for (plan, step) in [
        (
            Plan {
                has_secret: true,
                ..plan(seed())
            },
            "secrets of 2 are wrong",
        ),
        (plan(seed()), "node 1: ACL SETUSER app on nopass -> OK"),
        (
            Plan {
                shards: 2,
                ..plan(seed())
            },
            "",
        ),
    ] {
        let world = play_in(
            started(plan),
            &format!("{step}\njoin 2\nsleep 3 s\nnode 1: INCR a -> 1"),
        );
        assert!(world.node(1).unwrap().cluster.is_none(), "{step}");
    }
}
