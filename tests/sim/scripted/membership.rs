//! Nodes that join and leave while clients keep working.

use std::collections::BTreeSet;
use std::time::Duration;

use marline::node::peers::handshake::EARLIER_RELEASE;
use marline::node::peers::{OLDEST_VERSION, VERSION};
use marline::testing::buggify::{self, Size};

use super::script::{play, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// Three nodes, and one that may join.
fn plan(seed: u64) -> Plan {
    Plan {
        joiners: 1,
        shards: 8,
        ..Plan::new(seed)
    }
}

fn cluster(seed: u64) -> World {
    World::bootstrapped(plan(seed))
}

/// All replicas, each with its shard.
fn replicas(world: &World) -> BTreeSet<(u16, u64)> {
    let map = world.map().unwrap();
    let of = |(shard, placement): (u16, &marline::topology::map::Placement)| {
        let all: Vec<_> = placement.all().map(|it| (shard, it.0)).collect();
        all
    };
    map.every_placement().flat_map(of).collect()
}

#[test]
fn a_node_joins_under_load_without_client_errors() {
    for seed in seed()..seed() + 2 {
        let world = play_in(
            cluster(seed),
            "write 40 values of 64 KiB
             load begins",
        );
        let before = replicas(&world);
        let world = play_in(
            world,
            "join 4
             rebalanced within 60 s
             sleep 3 s
             load ends
             node 4: SET a 1 -> OK
             node 1: GET a -> 1
             replicas are equal",
        );
        let after = replicas(&world);
        let moved = after.difference(&before).count();
        assert!(
            moved * 10 <= before.len() * 3,
            "{moved} of {}",
            before.len()
        );
        assert!(moved > 0, "no replica moved");
    }
}

#[test]
fn a_running_node_is_removed_under_load() {
    for seed in seed()..seed() + 2 {
        play_in(
            cluster(seed),
            "join 4
             rebalanced within 60 s
             write 20 values of 64 KiB
             load begins
             node 2: CLUSTER FORGET 1 -> OK
             rebalanced within 60 s
             sleep 3 s
             load ends
             replicas are equal
             crash 1
             node 2: SET a 1 -> OK
             node 3: GET a -> 1
             node 4: GET a -> 1",
        );
    }
}

#[test]
fn a_crashed_node_is_removed() {
    for seed in seed()..seed() + 4 {
        play_in(
            cluster(seed),
            "join 4
             rebalanced within 60 s
             node 1: SET a 1 -> OK
             crash 2
             sleep 2 s
             node 3: CLUSTER FORGET 2 -> OK
             rebalanced within 60 s
             replicas are equal
             node 4: GET a -> 1
             crash 1
             sleep 3 s
             node 3: GET a -> 1
             node 4: SET a 2 -> OK
             # The removed nodes do no harm when they return.
             start 1 2
             sleep 5 s
             node 1: GET a -> 2
             node 3: GET a -> 2
             rebalanced within 20 s",
        );
    }
}

#[test]
fn a_node_that_lost_its_disk_rejoins_automatically() {
    for seed in seed()..seed() + 4 {
        for node in 1..=3 {
            play_in(
                cluster(seed),
                &format!(
                    "node 1: SET a 1 -> OK
                     write 10 values of 64 KiB
                     wipe {node}
                     sleep 1 s
                     start {node}
                     rebalanced within 90 s
                     replicas are equal
                     node {node}: GET a -> 1
                     node {node}: SET a 2 -> OK
                     crash {}
                     node {node}: GET a -> 2",
                    1 + node % 3
                ),
            );
        }
    }
}

/// A restarted replica must know that the last membership change is finished. Otherwise it asks the removed replicas
/// for votes.
#[test]
fn a_finished_membership_change_survives_restarts() {
    for seed in seed()..seed() + 4 {
        play_in(
            World::bootstrapped(Plan::new(seed)),
            "wipe 3
             sleep 1 s
             start 3
             rebalanced within 60 s
             wipe 1
             crash 2
             crash 3
             start 2 3
             start 1
             rebalanced within 60 s
             replicas are equal",
        );
    }
}

#[test]
fn a_machine_leaves_and_rejoins_with_an_empty_directory() {
    for seed in seed()..seed() + 2 {
        play_in(
            cluster(seed),
            "join 4
             rebalanced within 60 s
             node 1: SET a 1 -> OK
             load begins
             node 2: CLUSTER LEAVE -> OK
             rebalanced within 60 s
             load ends
             wipe 2
             join 2
             rebalanced within 60 s
             replicas are equal
             node 2: GET a -> 1
             restart all
             all have leaders within 10 s
             rebalanced within 30 s
             node 2: GET a -> 1
             replicas are equal",
        );
    }
}

#[test]
fn a_node_joins_through_a_node_that_is_joining() {
    let plan = Plan {
        joiners: 2,
        ..plan(seed())
    };
    play_in(
        World::bootstrapped(plan),
        "wipe 1
         sleep 3 s
         start 1
         sleep 100 ms
         # Through the first running node.
         join 4
         rebalanced within 60 s
         node 4: SET a 1 -> OK",
    );
}

#[test]
fn shards_with_one_replica_move_without_data_loss() {
    for seed in seed()..seed() + 4 {
        let plan = Plan {
            replicas: 1,
            ..plan(seed)
        };
        play_in(
            World::bootstrapped(plan),
            "node 1: SET a 1 -> OK
             load begins
             join 4
             rebalanced within 90 s
             node 1: CLUSTER FORGET 2 -> OK
             rebalanced within 90 s
             load ends
             node 3: GET a -> 1",
        );
    }
}

#[test]
fn a_restarted_replica_leads_after_it_learns_that_it_is_the_only_member() {
    for ms in (0..300).step_by(25) {
        let mut world = World::bootstrapped(Plan {
            replicas: 1,
            resolution_ns: 5_000_000,
            ..plan(seed())
        });
        world.set_round_trips(Duration::from_millis(50));
        let mut world = play_in(world, "node 1: SET a 1 -> OK\njoin 4");
        world.run_until("the new replica leads the joint group", |world| {
            world
                .node(4)
                .unwrap()
                .replica_statuses()
                .any(|it| it.is_leader && it.members.is_joint())
        });
        world.run_for(Duration::from_millis(ms));
        play_in(
            world,
            "kill 4\nstart 4\nrebalanced within 90 s\nnode 4: GET a -> 1",
        );
    }
}

#[test]
fn a_power_failure_does_not_undo_a_move_with_sync_never() {
    for (seed, replicas) in (seed()..).zip([1, 1, 2, 3]) {
        let plan = Plan {
            replicas,
            sync: "never",
            ..plan(seed)
        };
        play_in(
            World::bootstrapped(plan),
            "join 4
             rebalanced within 90 s
             sleep 2 s
             power off
             start all
             all have leaders within 10 s
             rebalanced within 10 s
             node 4: SET a 1 -> OK",
        );
    }
}

#[test]
fn a_power_failure_during_a_join_loses_nothing() {
    for seed in seed()..seed() + 12 {
        let late = 1_500 + seed * 337 % 4_000;
        play_in(
            cluster(seed),
            &format!(
                "node 1: SET a 1 -> OK
                 write 10 values of 64 KiB
                 join 4
                 sleep {late} ms
                 node 1: INCR a -> 2
                 power off
                 sleep 1 s
                 start all
                 all have leaders within 10 s
                 rebalanced within 90 s
                 replicas are equal
                 node 4: GET a -> 2"
            ),
        );
    }
}

#[test]
fn restarts_during_a_join_lose_nothing() {
    for seed in seed()..seed() + 12 {
        let late = 1_000 + seed * 337 % 3_000;
        let (node, other) = (1 + seed % 4, 1 + (seed + 1) % 4);
        play_in(
            cluster(seed),
            &format!(
                "node 1: SET a 1 -> OK
                 write 10 values of 64 KiB
                 join 4
                 sleep {late} ms
                 restart {node}
                 sleep 700 ms
                 restart {other}
                 rebalanced within 90 s
                 replicas are equal
                 node 4: GET a -> 1"
            ),
        );
    }
}

#[test]
fn a_joining_node_that_crashes_for_good_can_be_removed() {
    for seed in seed()..seed() + 4 {
        let late = 2_100 + seed * 337 % 1_000;
        play_in(
            cluster(seed),
            &format!(
                "node 1: SET a 1 -> OK
                 join 4
                 sleep {late} ms
                 crash 4
                 sleep 80 s
                 node 1: CLUSTER FORGET 4 -> OK
                 rebalanced within 90 s
                 replicas are equal
                 node 2: GET a -> 1"
            ),
        );
    }
}

#[test]
fn shards_of_a_removed_node_return_and_survive_a_restart() {
    for seed in seed()..seed() + 4 {
        play_in(
            cluster(seed),
            "write 10 values of 64 KiB
             node 1: SET a 1 -> OK
             join 4
             rebalanced within 60 s
             node 1: SET a 2 -> OK
             node 1: CLUSTER FORGET 4 -> OK
             rebalanced within 60 s
             node 1: SET a 3 -> OK
             replicas are equal
             power off
             start 1 2 3
             all have leaders within 10 s
             node 1: GET a -> 3
             rebalanced within 60 s
             replicas are equal",
        );
    }
}

fn cluster_with_one_shard(seed: u64) -> World {
    World::bootstrapped(Plan {
        shards: 1,
        ..Plan::new(seed)
    })
}

/// A follower that will need a snapshot: it has been away for so long that the leader does not keep the log for it.
const BEHIND: &str = "
    node 1: SET a 1 -> OK
    old is leader of a
    other is follower of a
    write 10 values of 256 KiB
    crash other
    sleep 35 s
    node old: SET b 1 -> OK
    write 40 values of 512 KiB to one key";

#[test]
fn a_follower_gets_its_snapshot_after_crashes_of_either_side() {
    for seed in seed()..seed() + 9 {
        let late = 100 + seed * 177 % 1_500;
        let fault = ["crash old", "crash other", "partition old from other"][seed as usize % 3];
        play_in(
            cluster_with_one_shard(seed),
            &format!(
                "{BEHIND}
                 disk of other takes 40 ms
                 start other
                 sleep {late} ms
                 {fault}
                 sleep 3 s
                 heal
                 restart old other
                 rebalanced within 60 s
                 replicas are equal
                 node other: GET b -> 1"
            ),
        );
    }
}

/// The leader must not wait for replies of the old process.
#[test]
fn a_snapshot_is_sent_again_after_its_receiver_restarts() {
    for seed in seed()..seed() + 4 {
        for point in [
            "snapshot-receive-begun",
            "blocks-received",
            "snapshot-received",
        ] {
            play_in(
                cluster_with_one_shard(seed),
                &format!(
                    "{BEHIND}
                     halt other at {point}
                     start other
                     other halts within 5 s
                     start other
                     sleep 3 s
                     node other: READONLY -> OK
                     node other: GET b -> 1
                     replicas are equal"
                ),
            );
        }
    }
}

#[test]
fn the_frames_of_a_snapshot_that_arrive_together_share_one_timer() {
    buggify::set(Size::SnapshotBlock, Some(1));
    let steps = format!("write 200 values of 1 KiB\n{BEHIND}\nstart other");
    let mut world = play_in(cluster_with_one_shard(seed()), &steps);
    let mut timers_max = 0;
    world.run_within(Duration::from_secs(3), |world| {
        let usage = world.nodes().filter_map(|node| world.resource_usage(node));
        timers_max = usage.map(|usage| usage.timers).fold(timers_max, usize::max);
        false
    });
    buggify::set(Size::SnapshotBlock, None);
    let peers = world
        .nodes()
        .filter_map(|it| world.node(it)?.cluster.peers());
    assert_eq!(peers.map(|it| it.snapshots.received).sum::<u64>(), 1);
    assert!(timers_max < 10, "a node had {timers_max} timers");
    play_in(world, "replicas are equal");
}

/// The log must be kept until the follower has caught up, and not only until it has the snapshot.
#[test]
fn a_follower_that_lags_behind_under_load_needs_one_snapshot() {
    for seed in seed()..seed() + 4 {
        let world = play_in(
            cluster_with_one_shard(seed),
            &format!(
                "{BEHIND}
                 third is follower of a
                 disk of old takes 30 ms
                 disk of third takes 30 ms
                 slow other from old by 20 ms
                 start other
                 write 160 values of 512 KiB to one key
                 reset old and other
                 write 40 values of 512 KiB to one key
                 heal
                 sleep 2 s
                 replicas are equal"
            ),
        );
        let nodes = world.nodes().filter_map(|node| world.node(node));
        let peers = nodes.filter_map(|node| node.cluster.peers());
        let sent: u64 = peers.map(|peers| peers.snapshots.sent).sum();
        assert_eq!(sent, 1, "snapshots were sent");
    }
}

#[test]
fn a_member_that_is_paused_while_it_receives_a_snapshot_completes_it_afterwards() {
    for seed in seed()..seed() + 4 {
        for late in [150, 400, 700] {
            play_in(
                cluster_with_one_shard(seed),
                &format!(
                    "{BEHIND}
                     disk of other takes 40 ms
                     start other
                     sleep {late} ms
                     pause other
                     sleep 25 s
                     resume other
                     sleep 10 s
                     node other: READONLY -> OK
                     node other: GET b -> 1
                     replicas are equal"
                ),
            );
        }
    }
}

#[test]
fn a_node_that_joins_a_small_cluster_has_its_replicas_within_4_s() {
    for seed in seed()..seed() + 4 {
        let plan = Plan {
            shards: 1,
            ..plan(seed)
        };
        play_in(
            World::bootstrapped(plan),
            "node 1: SET a 1 -> OK
             join 4
             rebalanced within 4 s
             node 4: INCR a -> 2",
        );
    }
}

#[test]
fn killed_processes_lose_no_acknowledged_writes_with_sync_1s() {
    for seed in seed()..seed() + 5 {
        let plan = Plan {
            sync: "1s",
            ..plan(seed)
        };
        let late = 1_500 + seed * 337 % 3_000;
        play_in(
            World::bootstrapped(plan),
            &format!(
                "node 1: SET a 1 -> OK
                 join 4
                 sleep {late} ms
                 node 2: INCR a -> 2
                 kill 1 2 3 4
                 start all
                 all have leaders within 10 s
                 node 3: GET a -> 2
                 kill 1
                 sleep 3 s
                 node 3: INCR a -> 3
                 kill 2 3
                 start 1 2 3
                 rebalanced within 90 s
                 node 1: GET a -> 3
                 replicas are equal"
            ),
        );
    }
}

#[test]
fn the_meta_leader_may_crash_during_a_join() {
    for seed in seed()..seed() + 8 {
        let late = 1_000 + seed * 437 % 4_000;
        let mut world = play_in(
            cluster(seed),
            &format!(
                "node 1: SET a 1 -> OK
                 join 4
                 sleep {late} ms"
            ),
        );
        let leader = world.leader(marline::topology::map::META).unwrap();
        world.crash(leader);
        play_in(
            world,
            &format!(
                "sleep 4 s
                 start {leader}
                 rebalanced within 90 s
                 replicas are equal
                 node 4: GET a -> 1"
            ),
        );
    }
}

/// A removed replica cannot vote any more to confirm its removal. The shard must stay available while one of the
/// remaining replicas is down.
#[test]
fn a_replica_is_removed_only_when_the_others_can_elect_without_it() {
    for seed in seed()..seed() + 6 {
        let world = play_in(
            cluster(seed),
            "node 1: SET a 1 -> OK
             sleep 1 s
             crash 3
             join 4
             sleep 20 s
             power off
             restart 1
             restart 2
             restart 4
             sleep 10 s
             node 1: INCR a -> 2
             node 4: INCR a -> 3",
        );
        let map = world.map().unwrap();
        let has_moved = |(_, it): (u16, &marline::topology::map::Placement)| {
            it.next.is_none() && it.replicas.iter().any(|it| it.node() == 4)
        };
        assert!(map.every_placement().any(has_moved), "{}", map.encode());
        for shard in world.shards() {
            assert!(world.leader(shard).is_some(), "shard {shard} is lost");
        }
    }
}

#[test]
fn a_node_before_the_last_release_is_refused_with_the_remedy() {
    let mut world = World::new(Plan::new(seed()));
    world.set_version(3, OLDEST_VERSION - 1);
    let world = play_in(
        world,
        "start 1 2 3
         sleep 5 s
         node 1: SET a 1 -> -CLUSTERDOWN*",
    );
    let refusals = &world.node(1).unwrap().access.admission.refusals;
    assert_eq!(Vec::from_iter(refusals.values()), [EARLIER_RELEASE]);
    play_in(
        world,
        "upgrade 3
         restart 3
         all have leaders within 20 s
         node 1: SET a 1 -> OK",
    );
}

#[test]
fn an_upgraded_cluster_rejects_older_nodes() {
    for seed in seed()..seed() + 5 {
        let world = play(
            seed,
            "downgrade 1 2 3
             start 1 2 3
             sleep 5 s
             node 1: INCR a -> 1
             node 1: COPY a {a}1 -> 1
             upgrade 1 2 3
             restart 1
             sleep 5 s
             node 2: INCR a -> 2
             node 1: RENAME {a}1 {a}2 -> OK
             restart 2
             sleep 5 s
             node 1: INCR a -> 3
             restart 3
             sleep 5 s
             node 3: INCR a -> 4
             node 1: RENAME {a}2 {a}3 -> OK
             node 2: GET {a}3 -> 1
             replicas are equal",
        );
        assert_eq!(world.map().unwrap().version, VERSION);
    }
}

#[test]
fn a_node_whose_copy_was_given_up_finds_the_next_leader() {
    let mut world = World::bootstrapped(Plan {
        nodes: 4,
        shards: 1,
        ..Plan::new(seed())
    });
    let inside = world.nodes_with_replica(0);
    let spare = world.nodes().find(|it| !inside.contains(it)).unwrap();
    assert_eq!(world.request(inside[0], "CONFIG SET replicas 4"), "OK");
    world.run_until("the empty replica knows its leader", |it| {
        it.node(spare)
            .unwrap()
            .engine
            .keyspace
            .shard(0)
            .leader()
            .is_some()
    });
    world.isolate(spare);
    let leader = world.leader(0).unwrap();
    let steps = format!(
        "node {leader}: CONFIG SET replicas 3 -> OK
         sleep 70 s
         heal
         rebalanced within 20 s
         kill {leader}
         node {spare}: SET a 1 -> OK"
    );
    play_in(world, &steps);
}

#[test]
fn the_late_join_of_an_earlier_process_does_not_displace_the_next_one() {
    let mut world = play_in(cluster(seed()), "join 4");
    world.run_until("it is admitted", |it| it.map().unwrap().nodes.len() == 4);
    let admitted = world.map().unwrap().nodes.clone();
    let mut world = play_in(world, "pause 4\nsleep 4 s");
    let (now, address) = (world.net.now(), world.address(4).to_string());
    let request: [&[u8]; 4] = [b"REPL", b"JOIN", &[b'7'; 40], address.as_bytes()];
    let node = world.node_mut(1).unwrap();
    marline::cluster::members::membership::request(
        &mut node.clients,
        &mut node.cluster,
        now,
        &request,
    );
    let world = play_in(world, "sleep 1 s\nresume 4\nrebalanced within 60 s");
    assert!(world.map().unwrap().nodes.keys().eq(admitted.keys()));
}
