//! Replicas follow the machines: no step costs a majority, spares take over, and zones may fail.

use marline::node::stats::finding::Level;
use marline::topology::map::ReplicaId;

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// The findings of a node, each as its kind and level.
fn findings(world: &World, node: usize) -> Vec<(&'static str, Level)> {
    let health = world.node(node).unwrap().health(world.net.now());
    health
        .findings
        .iter()
        .map(|it| (it.kind, it.level))
        .collect()
}

#[track_caller]
fn assert_all_on(world: &World, nodes: &[u32]) {
    let map = world.map().unwrap();
    for (_, placement) in map.every_placement() {
        let mut found: Vec<u32> = placement.all().map(ReplicaId::node).collect();
        found.sort_unstable();
        assert_eq!(found, nodes, "{}", map.encode());
    }
}

#[test]
fn a_node_that_the_majority_needs_leaves_only_after_the_dead_one() {
    let world = play_bootstrapped(
        seed(),
        "node 1: SET a 1 -> OK
         crash 3
         sleep 3 s
         node 2: CLUSTER LEAVE -> -ERR node 2 at 127.0.0.1:8002 is needed for a majority: first start node 3 at *
         node 1: CLUSTER FORGET 3 -> OK
         node 2: CLUSTER LEAVE -> OK
         rebalanced within 30 s
         node 1: INCR a -> 2",
    );
    assert_all_on(&world, &[1]);
    assert_eq!(findings(&world, 1), [("replicas", Level::Warning)]);
}

#[test]
fn a_node_keeps_its_votes_if_another_one_has_just_vanished() {
    for leaving in [1, 2] {
        let world = play_in(
            World::bootstrapped(Plan {
                joiners: 1,
                ..Plan::new(seed())
            }),
            &format!(
                "node 1: SET a 1 -> OK
                 sleep 2 s
                 vanish 3
                 node {leaving}: CLUSTER LEAVE -> OK
                 sleep 10 s
                 node 1: INCR a -> 2
                 node 1: CLUSTER FORGET 3 -> OK
                 join 4
                 rebalanced within 90 s
                 node 4: INCR a -> 3"
            ),
        );
        assert_all_on(&world, &[3 - leaving, 4]);
    }
}

#[test]
fn a_container_with_the_name_of_a_lost_member_replaces_it() {
    for (seed, start) in (seed()..).zip(["start", "join", "start", "join"]) {
        let world = play_in(
            World::bootstrapped(Plan {
                has_containers: true,
                ..Plan::new(seed)
            }),
            &format!(
                "node 1: SET a 1 -> OK
                 wipe 3
                 move 3 to 10.0.0.9:8001
                 sleep 3 s
                 {start} 3
                 rebalanced within 30 s
                 node 3: GET a -> 1"
            ),
        );
        assert_all_on(&world, &[1, 2, 4]);
        let members = world.map().unwrap().nodes.values();
        let hosts: Vec<&str> = members.map(|it| it.address.host()).collect();
        assert_eq!(hosts, ["node-1", "node-2", "node-3"]);
    }
}

#[test]
fn a_spare_takes_over_after_the_time_and_the_old_member_may_return() {
    let world = play_in(
        World::bootstrapped(Plan {
            joiners: 1,
            shards: 1,
            replace_after: "0",
            ..Plan::new(seed())
        }),
        "node 1: SET a 1 -> OK
         join 4
         rebalanced within 10 s
         crash 1
         sleep 10 s
         node 2: CONFIG SET replace-after 20s -> OK
         sleep 5 s",
    );
    assert_all_on(&world, &[1, 2, 3]);
    assert_eq!(
        findings(&world, 2),
        [("unreachable", Level::Danger), ("idle", Level::Notice)]
    );
    let world = play_in(world, "sleep 10 s");
    assert_all_on(&world, &[2, 3, 4]);
    let world = play_in(
        world,
        "crash 2
         node 4: INCR a -> 2
         start 1
         sleep 5 s
         node 1: INCR a -> 3
         sleep 25 s
         replicas are equal",
    );
    assert_all_on(&world, &[1, 3, 4]);
}

#[test]
fn nodes_with_keys_take_over_only_what_fits_into_their_memory() {
    let world = play_in(
        World::bootstrapped(Plan {
            nodes: 4,
            shards: 4,
            replace_after: "5s",
            ..Plan::new(seed())
        }),
        "write 64 values of 64 KiB
         node 1: CONFIG SET maxmemory 3900kb -> OK
         crash 4
         sleep 15 s",
    );
    assert_eq!(world.map().unwrap().replicas_on(4).len(), 3);
    let world = play_in(world, "node 1: CONFIG SET maxmemory 0 -> OK\nsleep 10 s");
    assert_all_on(&world, &[1, 2, 3]);
}

#[test]
fn the_number_of_replicas_rises_and_falls_also_while_two_nodes_are_down() {
    let world = play_in(
        World::bootstrapped(Plan {
            nodes: 5,
            ..Plan::new(seed())
        }),
        "node 1: SET a 1 -> OK
         node 5: CONFIG SET replicas 5 -> OK
         node 4: CONFIG GET replicas -> *2 replicas 5
         rebalanced within 30 s
         restart 5
         sleep 6 s
         node 5: CONFIG GET replicas -> *2 replicas 5",
    );
    assert_all_on(&world, &[1, 2, 3, 4, 5]);
    let world = play_in(
        world,
        "crash 1 2
         sleep 3 s
         node 3: INCR a -> 2
         node 3: CONFIG SET replicas default -> OK
         sleep 20 s
         node 4: CONFIG GET replicas -> *2 replicas 3
         node 4: INCR a -> 3",
    );
    assert_all_on(&world, &[3, 4, 5]);
}

#[test]
fn any_one_of_three_zones_may_fail_whether_its_nodes_were_first_or_have_joined() {
    for nodes in [6, 3] {
        let mut world = World::bootstrapped(Plan {
            nodes,
            joiners: 6 - nodes,
            zones: 3,
            shards: 4,
            ..Plan::new(seed())
        });
        world = play_in(world, "sleep 2 s");
        if nodes == 3 {
            assert_eq!(findings(&world, 1), [("zones", Level::Warning)]);
            world = play_in(world, "join 4 5 6\nsleep 3 s\nrebalanced within 60 s");
        }
        assert_eq!(
            world.map().unwrap().epoch == 1,
            nodes == 6,
            "a new cluster moves nothing"
        );
        assert_eq!(findings(&world, 1), []);
        for zone in ["1 2", "3 4", "5 6"] {
            let text = format!(
                "crash {zone}\nsleep 3 s\nall have leaders within 5 s\nstart {zone}\nsleep 6 s"
            );
            world = play_in(world, &text);
        }
    }
}

#[test]
fn a_wrong_clock_and_a_lost_majority_are_findings() {
    let world = play_bootstrapped(seed(), "clock of 2 jumps 1 h\nsleep 3 s");
    assert_eq!(findings(&world, 1), [("clock", Level::Warning)]);
    let world = play_in(world, "crash 2 3\nsleep 3 s");
    assert!(findings(&world, 1).contains(&("majority", Level::Danger)));
}
