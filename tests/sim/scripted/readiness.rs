//! A node is ready if it serves some shard, and has caught up in each of its shards that has a leader.

use std::time::Duration;

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);

fn reason(world: &World, node: usize) -> Option<String> {
    world.node(node).unwrap().unready_reason()
}

fn is_ready(world: &World, node: usize) -> bool {
    reason(world, node).is_none()
}

fn wait_until_ready(world: &mut World, nodes: &[usize]) {
    world.run_until("ready", |it| nodes.iter().all(|&node| is_ready(it, node)));
}

/// A cluster whose nodes are ready.
fn cluster(plan: Plan) -> World {
    let mut world = World::bootstrapped(Plan {
        resolution_ns: 1_000_000,
        ..plan
    });
    wait_until_ready(&mut world, &Vec::from_iter(1..=plan.nodes));
    world
}

/// Runs for a time, in which these nodes must be ready at every moment.
#[track_caller]
fn stay_ready(world: &mut World, nodes: &[usize], time: Duration) {
    world.run_within(time, |it| nodes.iter().any(|&node| !is_ready(it, node)));
    for &node in nodes {
        assert_eq!(reason(world, node), None, "node {node}");
    }
}

/// The number of shards, with the meta shard, in which a node votes.
fn votes(world: &World, node: usize) -> usize {
    let (map, id) = world.node(node).unwrap().cluster.place().unwrap();
    let voters = map.every_placement().flat_map(|(_, it)| &it.replicas);
    voters.filter(|it| it.node() == id).count()
}

#[test]
fn a_node_with_an_empty_disk_is_ready_when_the_next_one_may_stop() {
    for (has_containers, has_vanished) in [(false, false), (true, false), (true, true)] {
        let plan = Plan {
            shards: 4,
            has_containers,
            ..Plan::new(seed())
        };
        let mut world = play_in(cluster(plan), "write 20 values of 64 KiB");
        if has_vanished {
            world.vanish(3);
        }
        world.wipe(3);
        world.start(3);
        world.run_until("ready", |it| {
            assert_eq!([reason(it, 1), reason(it, 2)], [None, None]);
            is_ready(it, 3)
        });
        assert_eq!(votes(&world, 3), 5);
        world.kill(1);
        for key in 0..20 {
            assert_eq!(world.request(2, &format!("SET fill{key} 1")), "OK");
        }
    }
}

#[test]
fn a_replacement_that_restarts_during_the_copy_still_waits_for_all_replicas() {
    let mut world = cluster(Plan {
        shards: 8,
        ..Plan::new(seed())
    });
    world.wipe(3);
    world.start(3);
    world.run_until("some replicas", |it| {
        it.node(3).unwrap().cluster.place().is_some() && votes(it, 3) == 2
    });
    world.kill(3);
    world.start(3);
    wait_until_ready(&mut world, &[3]);
    assert_eq!(votes(&world, 3), 9);
}

#[test]
fn a_new_member_waits_for_its_share_and_a_spare_for_nothing() {
    for (shards, share) in [(8, 6), (1, 0)] {
        let mut world = cluster(Plan {
            shards,
            joiners: 1,
            ..Plan::new(seed())
        });
        world.join_on_start(4);
        world.start(4);
        wait_until_ready(&mut world, &[4]);
        assert_eq!(votes(&world, 4), share, "{shards} shards");
        stay_ready(&mut world, &[1, 2, 3, 4], 10 * SECOND);
    }
}

#[test]
fn nodes_stay_ready_while_they_get_further_replicas() {
    let mut world = cluster(Plan {
        nodes: 4,
        shards: 1,
        ..Plan::new(seed())
    });
    world.run_for(SECOND);
    let client = world.connect(1);
    for command in ["SPREAD c: FORCE", "RESHARD 8", "LEAVE"] {
        world.send(client, &format!("CLUSTER {command}"));
        stay_ready(&mut world, &[2, 3, 4], 30 * SECOND);
        assert_eq!(world.line(client).as_deref(), Some("OK"), "{command}");
    }
    assert_eq!(world.map().unwrap().nodes.len(), 3);
}

#[test]
fn a_restarted_node_is_not_ready_while_its_leaders_cannot_connect_to_it() {
    let plan = Plan {
        nodes: 5,
        shards: 8,
        has_containers: true,
        ..Plan::new(seed())
    };
    let mut world = play_in(
        cluster(plan),
        "kill 3\n sleep 5 s\n write 40 values of 1 KiB",
    );
    let applied =
        |world: &World, node, shard| world.node(node).unwrap().engine.keyspace.applied(shard);
    let written =
        Vec::from_iter((0..8).map(|shard| applied(&world, world.leader(shard).unwrap(), shard)));
    world.start(3);
    world.misdirect(3, 1);
    if !world.run_within(10 * SECOND, |it| is_ready(it, 3)) {
        world.misdirect(3, 3);
        wait_until_ready(&mut world, &[3]);
    }
    let (map, id) = world.node(3).unwrap().cluster.place().unwrap();
    for shard in (0..8).filter(|&shard| map.voters(shard).iter().any(|it| it.node() == id)) {
        assert!(
            applied(&world, 3, shard) >= written[usize::from(shard)],
            "shard {shard}"
        );
    }
}

/// A follower that waits for a snapshot gets only heartbeats, whose commit index it has reached.
#[test]
fn a_restarted_node_is_ready_when_it_has_its_backlog() {
    for values in [40, 400] {
        let plan = Plan {
            snapshot_interval: Some(SECOND),
            ..Plan::new(seed())
        };
        let text = format!("kill 3\n sleep 35 s\n write {values} values of 256 KiB");
        let mut world = play_in(cluster(plan), &text);
        let applied = |world: &World, node, shard| {
            let keyspace = &world.node(node).unwrap().engine.keyspace;
            keyspace.applied(shard)
        };
        let written = [0, 1].map(|shard| applied(&world, world.leader(shard).unwrap(), shard));
        world.steady_disk(3, Duration::from_millis(50));
        world.start(3);
        wait_until_ready(&mut world, &[3]);
        for (shard, index) in (0..).zip(written) {
            assert!(applied(&world, 3, shard) >= index, "{values} values");
        }
    }
}

#[test]
fn a_slow_follower_becomes_ready_under_load_and_stays_so_through_an_election() {
    let mut world = cluster(Plan::new(seed()));
    world.kill(3);
    world.start_load();
    world.steady_disk(3, Duration::from_millis(100));
    world.start(3);
    wait_until_ready(&mut world, &[3]);
    stay_ready(&mut world, &[1, 2, 3], 15 * SECOND);
    world.finish_load().unwrap();
    let leader = world.leader(0).unwrap();
    world.vanish(leader);
    let others = Vec::from_iter((1..=3).filter(|&it| it != leader));
    stay_ready(&mut world, &others, 15 * SECOND);
}

#[test]
fn a_follower_whose_disk_hangs_is_not_ready_until_it_has_caught_up() {
    let mut world = cluster(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    let leader = world.leader(0).unwrap();
    let follower = 1 + leader % 3;
    world.stall_disk(follower, 20 * SECOND);
    assert_eq!(world.request(leader, "SET a 1"), "OK");
    stay_ready(&mut world, &[1, 2, 3], 9 * SECOND);
    world.run_for(4 * SECOND);
    let expected = "the node has not caught up in shard 0";
    assert_eq!(reason(&world, follower).as_deref(), Some(expected));
    wait_until_ready(&mut world, &[follower]);
}

#[test]
fn nodes_stay_ready_while_some_shards_lose_and_regain_their_majority() {
    let mut world = cluster(Plan {
        nodes: 5,
        shards: 8,
        ..Plan::new(seed())
    });
    let down = world.nodes_with_replica(0)[..2].to_vec();
    let up = Vec::from_iter((1..=5).filter(|it| !down.contains(it)));
    down.iter().for_each(|&node| world.kill(node));
    stay_ready(&mut world, &up, 20 * SECOND);
    assert_eq!(world.leader(0), None);
    // A rolling restart can continue.
    world.kill(up[0]);
    world.start(up[0]);
    wait_until_ready(&mut world, &up);
    down.iter().for_each(|&node| world.start(node));
    stay_ready(&mut world, &up, 20 * SECOND);
    stay_ready(&mut world, &down, SECOND);
}

#[test]
fn a_node_that_reaches_no_majority_is_not_ready_also_after_its_start() {
    let mut world = cluster(Plan {
        nodes: 4,
        shards: 1,
        ..Plan::new(seed())
    });
    for node in 1..=4 {
        world.isolate(node);
        world.run_for(3 * SECOND);
        let expected = "no shard has a leader and a majority that the node reaches";
        assert_eq!(reason(&world, node).as_deref(), Some(expected));
        world.kill(node);
        world.start(node);
        assert!(!world.run_within(5 * SECOND, |it| is_ready(it, node)));
        world.heal();
        wait_until_ready(&mut world, &[1, 2, 3, 4]);
    }
}
