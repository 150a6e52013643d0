//! The bootstrap: from a list of addresses to a cluster, in any order of starts and with crashes at any time.

use std::time::Duration;

use marline::node::Node;
use marline::testing::failpoint::Point;

use super::script::{play, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

#[test]
fn a_cluster_bootstraps_in_any_order_of_starts() {
    for order in ["1 2 3", "1 3 2", "2 1 3", "2 3 1", "3 1 2", "3 2 1"] {
        let text = format!(
            "start {}
             all have leaders within 3 s
             node 1: SET a 1 -> OK
             node 2: GET a -> 1
             node 3: INCR a -> 2
             replicas are equal",
            order.replace(' ', "\nsleep 400 ms\nstart ")
        );
        play(seed(), &text);
    }
}

#[test]
fn the_bootstrap_waits_for_all_listed_nodes() {
    for late in 1..=3 {
        let others: Vec<String> = (1..=3)
            .filter(|&it| it != late)
            .map(|it| it.to_string())
            .collect();
        let text = format!(
            "start {}
             sleep 3 s
             node {}: SET a 1 -> -CLUSTERDOWN the cluster is starting*
             start {late}
             all have leaders within 3 s
             node {late}: SET a 1 -> OK
             replicas are equal",
            others.join(" "),
            others[0]
        );
        play(seed(), &text);
    }
}

/// The node crashes after some milliseconds of the bootstrap, and restarts.
#[test]
fn a_node_may_crash_at_any_time_of_the_bootstrap() {
    for node in 1..=3 {
        for time_ms in (0..40).chain((40..600).step_by(40)) {
            let mut world = World::new(Plan::new(seed() * 1_000 + time_ms));
            world.nodes().for_each(|node| world.start(node));
            world.run_for(Duration::from_micros(time_ms * 500));
            world.crash(node);
            world.run_for(Duration::from_millis(time_ms * 7 % 50));
            world.start(node);
            world.run_until("all shards have leaders", |world| world.has_leaders());
            let is_bootstrapped = |world: &mut World| {
                let shards = world.shards().len();
                let is_member = |node: usize| {
                    let standings = world.node(node).map(Node::replica_statuses);
                    standings.is_some_and(|it| it.count() == shards)
                };
                world.nodes().all(is_member)
            };
            let is_bootstrapped = world.run_within(Duration::from_secs(2), is_bootstrapped);
            assert!(is_bootstrapped, "node {node} after {time_ms} ms");
            let reply = world.request(node, "SET a 1");
            assert_eq!(reply, "OK", "node {node} after {time_ms} ms");
            world.wait_until_replicas_are_equal();
        }
    }
}

/// The bootstrapping node crashes when one of the others has the map. The third one connects to it again before it
/// receives the map.
#[test]
fn a_node_that_has_the_first_map_sends_it_to_others() {
    let mut world = World::new(Plan::new(seed()));
    let is_member = |world: &World, node: usize| {
        world
            .node(node)
            .is_some_and(|it| it.replica_statuses().next().is_some())
    };
    world.nodes().for_each(|node| world.start(node));
    let [first, second, third] = in_order(&world);
    let is_known = |world: &World| is_member(world, first);
    world.run_until("the first node has the map", |world| is_known(world));
    world.delay_link(first, third, Duration::from_millis(300), 0);
    world.run_until("the second node has the map", |world| {
        is_member(world, second)
    });
    assert!(!is_member(&world, third));
    world.cut(first, third);
    world.crash(first);
    world.heal();
    world.start(first);
    world.run_until("all nodes have the map", |world| {
        (1..=3).all(|node| is_member(world, node)) && world.has_leaders()
    });
    world.wait_until_replicas_are_equal();
}

/// The bootstrapping node crashes when its map is durable and the first record of its replicas is not. No other node
/// has the map. After the restart, no leader could send the first entries to new replicas.
#[test]
fn a_bootstrap_restarts_after_a_crash_between_the_map_and_the_first_record() {
    let mut world = World::new(Plan::new(seed()));
    world.nodes().for_each(|node| world.start(node));
    let [first, second, third] = in_order(&world);
    world.arm_failpoint(first, Some(Point::RecordsTaken), 0);
    let text = format!(
        "sleep 1 s
         node {second}: SET a 1 -> -CLUSTERDOWN the cluster is starting*
         start {first}
         all have leaders within 3 s
         node {third}: SET a 1 -> OK
         replicas are equal",
    );
    play_in(world, &text);
}

/// The nodes in the order of their names; the first one bootstraps the cluster.
fn in_order(world: &World) -> [usize; 3] {
    let mut nodes = [1, 2, 3];
    nodes.sort_by_key(|&node| &world.node(node).unwrap().lifecycle.name);
    nodes
}

/// All nodes stop at their first hit of a failpoint, and restart.
#[test]
fn a_cluster_bootstraps_after_all_nodes_have_stopped_at_any_failpoint() {
    for &point in Point::ALL {
        let mut world = World::new(Plan::new(seed()));
        for node in world.nodes() {
            world.arm_failpoint(node, Some(point), 0);
            world.start(node);
        }
        world.run_for(Duration::from_millis(500));
        for node in world.nodes() {
            world.disarm_failpoint(node);
            if !world.is_up(node) {
                world.start(node);
            }
        }
        world.run_until(point.name(), |world| world.has_leaders());
        assert_eq!(world.request(1, "SET a 1"), "OK", "{}", point.name());
        world.wait_until_replicas_are_equal();
    }
}

/// Three of five nodes stop before they persist anything, among them all replicas of some shard. The node that sends
/// them the map may have no replica of the meta shard.
#[test]
fn three_of_five_nodes_may_crash_before_they_persist_the_bootstrap() {
    let all =
        (1..=5).flat_map(|a| (a + 1..=5).flat_map(move |b| (b + 1..=5).map(move |c| [a, b, c])));
    for stopped in all {
        let mut world = World::new(Plan {
            nodes: 5,
            shards: 4,
            ..Plan::new(seed())
        });
        for node in world.nodes() {
            if stopped.contains(&node) {
                world.arm_failpoint(node, Some(Point::BootstrapReplicasCreated), 0);
            }
            world.start(node);
        }
        world.run_for(Duration::from_millis(500));
        // One of the nodes with the map is unreachable for a while.
        let unreachable = (1..=5).find(|node| !stopped.contains(node)).unwrap();
        for node in stopped {
            world.cut(unreachable, node);
            world.disarm_failpoint(node);
            if !world.is_up(node) {
                world.start(node);
            }
        }
        world.run_for(Duration::from_millis(300));
        world.heal();
        world.run_until("all shards have leaders", |world| world.has_leaders());
        assert_eq!(world.request(1, "SET a 1"), "OK", "{stopped:?}");
        world.wait_until_replicas_are_equal();
    }
}

#[test]
fn a_cluster_works_without_disks() {
    let plan = Plan {
        has_disks: false,
        ..Plan::new(seed())
    };
    let mut world = World::bootstrapped(plan);
    for node in world.nodes() {
        assert_eq!(world.request(node, "INCR a"), node.to_string());
    }
    world.wait_until_replicas_are_equal();
}

#[test]
fn a_node_accepts_the_version_of_its_cluster_and_later_ones() {
    let name = "0".repeat(40);
    let mut world = World::bootstrapped(Plan::new(seed()));
    let too_old = "-ERR all nodes of this cluster have been upgraded to version 30";
    for (version, run, expected) in [
        ("10", "1", too_old),
        ("11", "1", too_old),
        ("11", "1/28", too_old),
        ("11", "1/29", too_old),
        ("11", "1/30", "11 "),
        ("11", "1/one", "-ERR a node's version is a number"),
    ] {
        world.close_request_clients();
        let hello = format!("REPL HELLO {version} - {name} {run} node:9 node:8");
        let reply = world.request(1, &hello);
        assert!(reply.starts_with(expected), "{hello}: {reply}");
    }
}

/// As in a rolling upgrade.
#[test]
fn nodes_of_two_versions_form_one_cluster() {
    for seed in seed()..seed() + 4 {
        let mut world = World::bootstrapped(Plan {
            mixes_versions: true,
            ..Plan::new(seed)
        });
        for node in 1..=3 {
            world.kill(node);
            world.start(node);
            world.run_until("all shards have leaders", |world| world.has_leaders());
            world.run_until("the node replies", |world| {
                world.request(node, "INCR a") == node.to_string()
            });
        }
        world.wait_until_replicas_are_equal();
    }
}

#[test]
fn the_number_of_shards_can_be_corrected_before_the_bootstrap() {
    for wrong in [1, 5] {
        let mut world = World::new(Plan::new(seed()));
        world.set_shards(wrong);
        let alone = (1..=3).map(|node| format!("start {node}\nsleep 1 s\nkill {node}\n"));
        let mut world = play_in(world, &alone.collect::<String>());
        world.set_shards(2);
        let text = "start all
             all have leaders within 3 s
             node 1: MSET a 1 b 2 -> OK
             restart all
             all have leaders within 10 s
             node 2: MGET a b -> *2 1 2
             node 3: CONFIG GET shards -> *2 shards 2
             replicas are equal";
        play_in(world, text);
    }
}

/// The node gets the first map, creates the replicas that it names, and then learns that others have replaced them.
#[test]
fn a_founder_may_return_after_its_replicas_were_replaced() {
    for late in 1..=5 {
        let mut world = World::new(Plan {
            nodes: 5,
            shards: 3,
            replace_after: "1s",
            ..Plan::new(seed())
        });
        world.nodes().for_each(|node| world.start(node));
        world.arm_failpoint(late, Some(Point::ClusterEntered), 0);
        world.run_for(Duration::from_secs(8));
        world.disarm_failpoint(late);
        if !world.is_up(late) {
            world.start(late);
        }
        play_in(
            world,
            &format!(
                "sleep 3 s\nnode {late}: SET a 1 -> OK\nrebalanced within 60 s\nreplicas are equal"
            ),
        );
    }
}
