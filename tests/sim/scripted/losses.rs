//! Replicas that lose synced data while another one lags behind.

use std::collections::BTreeMap;
use std::time::Duration;

use marline::cluster::members::repair;
use marline::directory::files::MAP;
use marline::disk::wal::manifest::MANIFEST;
use marline::testing::buggify::{self, Size};
use marline::topology::map::META;

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Backup, World};

type Files = BTreeMap<String, Vec<u8>>;

/// Three stopped or isolated nodes. `SET a 2` is acknowledged, and is on `leader` and `follower` only.
struct Crashed {
    world: World,
    leader: usize,
    follower: usize,
    lagging: usize,
    /// The disk of `follower` before that write.
    earlier: (Files, Backup),
}

/// `more`: steps after the write.
fn crashed(plan: Plan, more: &str) -> Crashed {
    let plan = Plan {
        shards: 1,
        segment_bytes: 16 << 10,
        ..plan
    };
    let mut world = play_in(
        World::bootstrapped(plan),
        "write 20 values of 1 KiB
         node 1: SET a 1 -> OK
         replicas are equal
         node 1: SAVE -> OK
         node 2: SAVE -> OK
         node 3: SAVE -> OK
         write 20 values of 1 KiB
         replicas are equal",
    );
    let leader = world.leader(0).unwrap();
    assert_eq!(world.leader(META), Some(leader));
    let (follower, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    // The write must not be the first record of a segment.
    let newest = |world: &World| world.files(follower).into_keys().next_back();
    let full = newest(&world);
    while newest(&world) == full {
        world = play_in(world, "write 1 values of 1 KiB");
    }
    world.run_for(Duration::from_secs(2));
    let earlier = (world.files(follower), world.back_up(follower));
    let steps = format!(
        "partition {lagging} from rest
         node {leader}: SET a 2 -> OK
         {}
         kill {leader} {follower}
         heal",
        more.replace("leader", &leader.to_string())
    );
    Crashed {
        world: play_in(world, &steps),
        leader,
        follower,
        lagging,
        earlier,
    }
}

/// Applies a loss to the files of a stopped node.
fn lose(world: &mut World, node: usize, loss: &str, earlier: &Files) {
    let (files, disk) = (world.files(node), world.open_files(node).disk);
    let named = |prefix: &str| {
        let names = files.keys().filter(|name| name.starts_with(prefix));
        names.map(String::as_str).collect::<Vec<_>>()
    };
    let segments = named("wal-");
    assert!(segments.len() > 1, "{segments:?}");
    let newest = *segments.last().unwrap();
    let remove = |names: &[&str]| names.iter().for_each(|name| disk.remove(name).unwrap());
    let mut bytes = files[newest].clone();
    let pairs = earlier[newest].iter().zip(&bytes);
    let same = pairs.take_while(|(old, new)| old == new).count();
    match loss {
        "newest segment" => return remove(&[newest]),
        "first segment" => return remove(&segments[..1]),
        "all segments" => return remove(&segments),
        "all segments and the manifest" => return remove(&[&segments[..], &[MANIFEST]].concat()),
        "snapshots" => return remove(&named("snapshot-")),
        "truncated" => bytes.truncate(same),
        "zeros" => bytes[same..].fill(0),
        "older copy" => bytes.clone_from(&earlier[newest]),
        _ => panic!("unknown loss: {loss}"),
    }
    world.install_file(node, newest, &bytes);
}

#[test]
fn follower_that_has_lost_synced_data_does_not_vote_and_the_write_survives() {
    let losses = [
        "newest segment",
        "first segment",
        "all segments",
        "all segments and the manifest",
        "snapshots",
        "truncated",
        "zeros",
        "older copy",
    ];
    for (loss, is_encrypted) in losses.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let plan = Plan {
            is_encrypted,
            ..Plan::new(seed())
        };
        let mut it = crashed(plan, "");
        let (leader, follower) = (it.leader, it.follower);
        lose(&mut it.world, follower, loss, &it.earlier.0);
        let world = play_in(it.world, &format!("start {follower}\nsleep 5 s"));
        assert_eq!(world.leader(0), None, "{loss}: a leader lacks the write");
        assert!(
            repair::pending(&world.node(follower).unwrap().cluster).is_some(),
            "{loss}"
        );
        let mut world = play_in(world, &format!("start {leader}"));
        world.run_until("the follower is a member again", |world| {
            world
                .node(follower)
                .is_some_and(|it| it.cluster.place().is_some())
        });
        play_in(
            world,
            &format!(
                "rebalanced within 60 s
                 replicas are equal
                 kill {leader}
                 sleep 3 s
                 node {follower}: GET a -> 2"
            ),
        );
    }
}

/// The link to a paused member stays open for seconds. An admission would take the majority from its shard.
#[test]
fn damaged_member_is_not_replaced_while_another_replica_of_its_shard_is_silent() {
    let mut world = World::bootstrapped(Plan {
        nodes: 5,
        replicas: 3,
        shards: 4,
        ..Plan::new(seed())
    });
    world.run_for(Duration::from_secs(3));
    let voters = |shard| -> Vec<usize> {
        let is_voter = |&node: &usize| {
            let (map, own) = world.node(node).unwrap().cluster.place().unwrap();
            map.voters(shard).iter().any(|it| it.node() == own)
        };
        world.nodes().filter(is_voter).collect()
    };
    // The meta shard keeps its majority and its leader.
    let paused = world.nodes().find(|it| !voters(META).contains(it)).unwrap();
    let mut shared = (0..4).map(voters).find(|it| it.contains(&paused)).unwrap();
    shared.retain(|&it| it != paused && Some(it) != world.leader(META));
    let damaged = shared[0];
    world.kill(damaged);
    let disk = world.open_files(damaged).disk;
    for name in world
        .files(damaged)
        .keys()
        .filter(|it| it.starts_with("wal-"))
    {
        disk.remove(name).unwrap();
    }
    world.pause(paused);
    world.run_for(Duration::from_millis(1_200));
    world.start(damaged);
    world.run_for(Duration::from_secs(3));
    assert!(repair::pending(&world.node(damaged).unwrap().cluster).is_some());
    world.resume(paused);
    world.run_until("the damaged node is a member again", |world| {
        world
            .node(damaged)
            .is_some_and(|it| it.cluster.place().is_some())
    });
}

/// The whole directory of the follower is an old copy, which no file shows. It elects the lagging replica, and the
/// acknowledged writes are lost. Then the former leader returns.
fn diverged(plan: Plan, before: &str, after: &str) -> (World, usize) {
    let mut it = crashed(plan, before);
    let (leader, follower, lagging) = (it.leader, it.follower, it.lagging);
    it.world.restore(follower, &it.earlier.1);
    let steps = format!(
        "start {follower}
         sleep 5 s
         node {lagging}: GET a -> 1
         {}
         start {leader}",
        after.replace("lagging", &lagging.to_string())
    );
    (play_in(it.world, &steps), leader)
}

/// Checks that a node has the data of the others, also after a restart and as their leader.
fn assert_reverted(world: World, node: usize) -> World {
    let steps = format!(
        "replicas are equal
         restart {node}
         sleep 1 s
         replicas are equal
         node {node}: CLUSTER FAILOVER -> OK
         node {node}: INCR a -> 2
         node {node}: EXISTS lost -> 0
         replicas are equal"
    );
    let world = play_in(world, &steps);
    assert_eq!(world.map().unwrap().next_node, 4, "no member was replaced");
    world
}

#[test]
fn replica_whose_committed_log_differs_gets_the_state_of_the_leader() {
    let writes = |line: &str, count| format!("node {line} -> *\n").repeat(count);
    let saved = "node leader: SAVE -> OK\nsleep 300 ms";
    for (lost, end, new) in [
        (2, "", 0),
        (30, "", 0),
        (30, saved, 0),
        (2, "", 30),
        (2, saved, 30),
        (5, saved, 5),
    ] {
        let before = writes("leader: INCR lost", lost) + end;
        let (world, node) = diverged(
            Plan::new(seed()),
            &before,
            &writes("lagging: INCR new", new),
        );
        assert_reverted(world, node);
    }
}

#[test]
fn diverged_replica_is_repaired_if_the_leader_has_only_a_snapshot_of_the_same_length() {
    buggify::set(Size::LogRetained, Some(1));
    for new in 0..8 {
        let before = "node leader: INCR lost -> *\n".repeat(5);
        let after = "node lagging: INCR new -> *\n".repeat(new) + "node lagging: SAVE -> OK";
        let (world, node) = diverged(Plan::new(seed()), &before, &after);
        assert_reverted(world, node);
    }
    buggify::set(Size::LogRetained, None);
}

#[test]
fn diverged_replica_is_repaired_after_a_crash_in_any_disk_call() {
    let before = "node leader: INCR lost -> *\n".repeat(5) + "node leader: SAVE -> OK";
    for calls in (0..16).map(|call| call * 2 + seed() % 2) {
        let (mut world, node) = diverged(Plan::new(seed()), &before, "");
        world.crash_in_disk_call(node, calls);
        world.run_for(Duration::from_secs(3));
        world.repair_disk(node);
        assert_reverted(play_in(world, &format!("restart {node}\nsleep 1 s")), node);
    }
}

#[test]
fn diverged_replica_of_the_meta_shard_returns_to_the_map_of_the_cluster() {
    let before = "node leader: ACL SETUSER lost on nopass -> OK
                  node leader: ACL SETUSER gone on nopass -> OK";
    let (world, node) = diverged(
        Plan::new(seed()),
        before,
        "node lagging: ACL SETUSER new on nopass -> OK",
    );
    let steps = format!("sleep 5 s\nreplicas are equal\nnode {node}: ACL USERS -> *2 default new");
    assert_reverted(play_in(world, &steps), node);
}

#[test]
fn a_majority_whose_committed_logs_differ_gets_the_state_of_the_leader() {
    let plan = Plan {
        shards: 1,
        ..Plan::new(seed())
    };
    let start = "node 1: SET a 1 -> OK\nreplicas are equal\nsleep 2 s\nkill all";
    let mut world = play_in(World::bootstrapped(plan), start);
    let common = [1, 2, 3].map(|node| world.back_up(node));
    let writes = "node 1: INCR lost -> *\n".repeat(30);
    let steps = format!("start all\nall have leaders within 9 s\n{writes}sleep 2 s\nkill all");
    world = play_in(world, &steps);
    let lost = [2, 3].map(|node| world.back_up(node));
    (1..)
        .zip(&common)
        .for_each(|(node, disk)| world.restore(node, disk));
    let terms = "start all\nall have leaders within 9 s\nsleep 2 s\nkill all\n".repeat(6);
    world = play_in(world, &terms);
    (2..)
        .zip(&lost)
        .for_each(|(node, disk)| world.restore(node, disk));
    let steps = "start 1 2\nsleep 5 s\nstart 3\nsleep 5 s";
    assert_reverted(play_in(world, steps), 2);
}

#[test]
fn follower_that_learns_of_a_lost_entry_does_not_elect_a_replica_without_it() {
    let mut world = play_in(
        World::bootstrapped(Plan {
            shards: 1,
            ..Plan::new(seed())
        }),
        "node 1: SET a 1 -> OK\nreplicas are equal",
    );
    let leader = world.leader(0).unwrap();
    let (follower, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let backup = world.back_up(follower);
    world.isolate(lagging);
    assert_eq!(world.request(leader, "SET a 2"), "OK");
    world.kill(follower);
    world.restore(follower, &backup);
    world.start(follower);
    // The follower knows the leader from its first heartbeat, and has not received the entry yet.
    world.run_until("the follower knows the leader", |world| {
        let node = world
            .node(follower)
            .filter(|node| !node.engine.is_loading());
        node.is_some_and(|node| node.engine.keyspace.leader(0).is_some())
    });
    let world = play_in(world, &format!("kill {leader}\nheal\nsleep 10 s"));
    let last_index = |node| {
        world
            .replicas(0)
            .into_iter()
            .find(|it| it.0 == node)
            .unwrap()
            .1
            .last_index
    };
    assert_eq!(
        (world.leader(0), last_index(follower)),
        (None, last_index(lagging))
    );
    play_in(
        world,
        &format!("start {leader}\nsleep 5 s\nnode {lagging}: GET a -> 2\nreplicas are equal"),
    );
}

#[test]
fn first_member_without_the_meta_shard_keeps_its_log_if_it_has_lost_its_map() {
    let plan = Plan {
        nodes: 5,
        shards: 4,
        ..Plan::new(seed())
    };
    let mut world = play_in(
        World::bootstrapped(plan),
        "write 20 values of 1 KiB\nreplicas are equal",
    );
    let with_meta = world.nodes_with_replica(META);
    let node = world.nodes().find(|it| !with_meta.contains(it)).unwrap();
    let entries = |world: &World| {
        let replicas = world.node(node).unwrap().replica_statuses();
        replicas.map(|it| it.last_index).sum::<u64>()
    };
    let before = entries(&world);
    world.kill(node);
    world.open_files(node).disk.remove(MAP).unwrap();
    world.start(node);
    world.run_until("the node has a map", |world| {
        world
            .node(node)
            .is_some_and(|it| it.cluster.place().is_some())
    });
    assert!(entries(&world) >= before);
    play_in(
        world,
        &format!(
            "rebalanced within 20 s\nreplicas are equal\nrestart {node}\nsleep 2 s\nreplicas are equal"
        ),
    );
}
