//! Addresses that change: a member is its name, wherever it is.

use std::time::Duration;

use marline::cluster::health;

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// A cluster whose nodes run in containers.
fn containers(seed: u64) -> World {
    World::bootstrapped(Plan {
        has_containers: true,
        ..Plan::new(seed)
    })
}

#[test]
fn a_node_that_returns_at_another_address_takes_part_again() {
    for node in 1..=3 {
        let text = format!(
            "node 1: SET a 1 -> OK
             kill {node}
             move {node} to 127.0.0.1:9001
             all have leaders within 4 s
             start {node}
             sleep 3 s
             node {node}: INCR a -> 2
             replicas are equal",
        );
        let world = play_bootstrapped(seed(), &text);
        let map = world.map().unwrap().encode();
        assert!(map.contains(" 127.0.0.1:9001\n"), "{map}");
    }
}

#[test]
fn nodes_that_exchange_their_addresses_form_a_cluster_again() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             power off
             exchange 1 and 2
             start all
             all have leaders within 5 s
             node 1: INCR a -> 2
             # While the third one runs.
             kill 1
             kill 2
             exchange 1 and 2
             start 1 2
             all have leaders within 5 s
             node 3: INCR a -> 3
             kill 3
             all have leaders within 5 s
             node 1: INCR a -> 4
             start 3
             sleep 3 s
             replicas are equal",
        );
    }
}

/// The leader knows one of the others only, which knows them all.
#[test]
fn two_of_three_nodes_may_move_at_once() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             power off
             move old to 127.0.0.1:9001
             move other to 127.0.0.1:9002
             start all
             all have leaders within 5 s
             sleep 3 s
             node 1: INCR a -> 2
             node 2: INCR a -> 3
             node 3: INCR a -> 4
             replicas are equal",
        );
    }
}

#[test]
fn containers_may_all_get_new_addresses() {
    for seed in seed()..seed() + 10 {
        play_in(
            containers(seed),
            "node 1: SET a 1 -> OK
             power off
             move 1 to 10.0.0.2:8001
             move 2 to 10.0.0.3:8001
             move 3 to 10.0.0.9:8001
             start all
             all have leaders within 8 s
             node 1: INCR a -> 2
             kill 2
             move 2 to 10.0.0.10:8001
             start 2
             sleep 3 s
             node 2: INCR a -> 3
             replicas are equal",
        );
    }
}

/// Whether the three nodes have links to all others.
fn is_linked(world: &mut World) -> bool {
    (1..=3).all(|node| {
        let peers = world.node(node).unwrap().cluster.peers().unwrap();
        let mut members = peers.map.iter().flat_map(|map| map.nodes.keys());
        peers.map.is_some() && members.all(|&it| peers.is_reachable(it))
    })
}

/// The addresses of the three nodes in the cluster map.
fn recorded_addresses(world: &World) -> [String; 3] {
    [1, 2, 3].map(|node| {
        let (_, id) = world.node(node).unwrap().cluster.place().unwrap();
        world.map().unwrap().nodes[&id].address.to_string()
    })
}

const NAMES: [&str; 3] = ["node-1:8001", "node-2:8001", "node-3:8001"];

/// The links that were opened meanwhile stay, until one of them breaks.
#[test]
fn links_heal_after_names_have_led_to_the_wrong_nodes() {
    // The nodes to which the three names lead.
    let lookups = [[1, 3, 2], [2, 3, 1], [1, 3, 3], [1, 1, 3]];
    for (has_tls, stale) in [false, true]
        .map(|tls| lookups.map(|it| (tls, it)))
        .concat()
    {
        for (one, other) in [(1, 2), (1, 3), (2, 3)] {
            let case = format!("{stale:?}, TLS {has_tls}, {one} and {other}");
            let mut world = World::bootstrapped(Plan {
                has_containers: true,
                has_tls,
                ..Plan::new(seed())
            });
            world.run_for(Duration::from_secs(2));
            (1..=3).for_each(|node| world.kill(node));
            (1..=3).for_each(|node| world.start(node));
            (1..=3).for_each(|node| world.misdirect(node, stale[node - 1]));
            world.run_for(Duration::from_secs(6));
            (1..=3).for_each(|node| world.misdirect(node, node));
            world.reset_connections(one, other);
            world.run_for(Duration::from_secs(10));
            assert!(is_linked(&mut world), "{case}");
            assert_eq!(recorded_addresses(&world), NAMES, "{case}");
            for node in 1..=3 {
                assert_eq!(world.request(node, "INCR a"), node.to_string(), "{case}");
            }
        }
    }
}

#[test]
fn a_bootstrap_continues_after_two_names_have_led_to_one_node() {
    let mut world = World::new(Plan {
        has_containers: true,
        ..Plan::new(seed())
    });
    (1..=3).for_each(|node| world.start(node));
    world.misdirect(2, 3);
    world.run_for(Duration::from_secs(6));
    assert!(world.map().is_none());
    world.misdirect(2, 2);
    assert!(world.run_within(Duration::from_secs(15), is_linked));
    assert_eq!(world.request(2, "SET a 1"), "OK");
    assert_eq!(recorded_addresses(&world), NAMES);
}

#[test]
fn names_that_lead_to_other_nodes_are_given_up_after_five_minutes() {
    let mut world = containers(seed());
    world.run_for(Duration::from_secs(2));
    (2..=3).for_each(|node| world.kill(node));
    (2..=3).for_each(|node| world.start(node));
    (2..=3).for_each(|node| world.misdirect(node, 5 - node));
    world.run_for(Duration::from_secs(280));
    assert!(is_linked(&mut world));
    assert_eq!(recorded_addresses(&world), NAMES);
    world.run_for(Duration::from_secs(50));
    assert!(is_linked(&mut world));
    // The others try both the exchanged name and the IP address from which the node connects.
    let recorded = recorded_addresses(&world);
    for node in 2..=3 {
        let working = [NAMES[4 - node].to_owned(), world.address(node).to_string()];
        assert!(working.contains(&recorded[node - 1]), "{recorded:?}");
    }
}

/// The copy has the name and the log of a member, at another address.
#[test]
fn a_copy_of_a_running_member_stops_and_the_cluster_does_not_notice() {
    for seed in seed()..seed() + 5 {
        let mut world = World::bootstrapped(Plan {
            joiners: 1,
            ..Plan::new(seed)
        });
        assert_eq!(world.request(1, "SET a 1"), "OK");
        world.wait_until_replicas_are_equal();
        let backup = world.back_up(1);
        world.restore(4, &backup);
        world.start(4);
        world.let_stop(4);
        let has_stopped = world.run_within(Duration::from_secs(5), |world| !world.is_up(4));
        assert!(has_stopped, "seed {seed}");
        for (node, count) in (1..=3).zip(2..) {
            assert_eq!(world.request(node, "INCR a"), count.to_string());
        }
        let health = |node| {
            &world
                .node(node)
                .unwrap()
                .cluster
                .peers()
                .unwrap()
                .membership
                .health
        };
        assert!(
            (1..=3).all(|node| health(node).outages.is_empty()),
            "seed {seed}"
        );
    }
}

#[test]
fn unreachable_members_and_shards_without_a_majority_are_known() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    let health = |world: &World| {
        let health = &world
            .node(1)
            .unwrap()
            .cluster
            .peers()
            .unwrap()
            .membership
            .health;
        let reported = health.outages.values().filter(|outage| outage.is_reported);
        (reported.count(), health.shards_without_majority)
    };
    world.kill(2);
    world.run_for(Duration::from_secs(3));
    assert_eq!(health(&world), (1, 0));
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    assert_eq!(health(&world), (2, 2));
    world.start(2);
    world.start(3);
    world.run_for(Duration::from_secs(3));
    assert_eq!(health(&world), (0, 0));
}

#[test]
fn a_node_that_waits_knows_why() {
    let reason = |world: &World| health::waiting_reason(world.node(1).unwrap());
    let mut world = World::new(Plan::new(seed()));
    world.start(1);
    world.start(2);
    world.run_for(Duration::from_secs(3));
    assert_eq!(
        reason(&world),
        "no link to 127.0.0.1:8003: connection refused"
    );
    let mut world = World::new(Plan {
        has_containers: true,
        ..Plan::new(seed())
    });
    world.start(1);
    world.start(2);
    world.run_for(Duration::from_secs(3));
    assert_eq!(
        reason(&world),
        "no link to node-3:8001: its name cannot be resolved"
    );
}
