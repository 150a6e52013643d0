//! Followers that lag behind the log in memory get their entries from the leader's files.

use std::time::Duration;

use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const SEGMENT_BYTES: u64 = 16 << 10;

/// A cluster whose logs keep little in memory, and a node that leads all its shards.
fn cluster(plan: Plan) -> (World, usize) {
    buggify::set(Size::LogRetained, Some(500));
    buggify::set(Size::LogSnapshot, Some(500));
    buggify::set(Size::Backlog, Some(1 << 20));
    let mut world = World::bootstrapped(Plan {
        segment_bytes: SEGMENT_BYTES,
        ..plan
    });
    lead(&mut world, 1);
    (world, 1)
}

fn lead(world: &mut World, node: usize) {
    assert_eq!(world.request(node, "CLUSTER FAILOVER"), "OK");
    world.run_for(SECOND);
}

/// Appends about 100 kB to some keys of all shards, so that a lost or a repeated entry changes them.
fn write(world: &mut World, node: usize, text: &str) {
    for number in 0..200 {
        let command = format!("APPEND key{} {}", number % 20, text.repeat(500));
        assert!(world.request(node, &command).parse::<u64>().is_ok());
    }
}

/// The numbers of snapshots and of feeds that a node has begun to send.
fn sent(world: &World, node: usize) -> (u64, u64) {
    let peers = world.node(node).unwrap().cluster.peers().unwrap();
    (peers.snapshots.sent, peers.feeds.begun)
}

fn kept_bytes(world: &World, node: usize) -> u64 {
    world.node(node).unwrap().engine.backlog_bytes()
}

fn save(world: &mut World, node: usize) {
    assert_eq!(world.request(node, "SAVE"), "OK");
    world.run_for(SECOND / 2);
}

#[test]
fn a_follower_that_was_away_needs_no_snapshot() {
    for is_encrypted in [false, true] {
        let (world, leader) = cluster(Plan {
            is_encrypted,
            ..Plan::new(seed())
        });
        buggify::set(Size::Fragment, Some(3_000));
        let mut world = play_in(world, "crash 3");
        write(&mut world, leader, "a");
        // This record is longer than a segment.
        let long = format!("SET long {}", "v".repeat(50_000));
        assert_eq!(world.request(leader, &long), "OK");
        write(&mut world, leader, "b");
        let steps = "load begins\nstart 3\nsleep 2 s\nload ends\nreplicas are equal";
        let world = play_in(world, steps);
        let (snapshots, feeds) = sent(&world, leader);
        assert!(snapshots == 0 && feeds > 0, "{snapshots} {feeds}");
        assert!(
            world
                .node(leader)
                .unwrap()
                .cluster
                .peers()
                .unwrap()
                .feeds
                .running
                .is_empty()
        );
    }
}

#[test]
fn a_feed_that_ends_between_two_ticks_is_not_followed_by_a_snapshot() {
    for nth in 0..8 {
        let (world, leader) = cluster(Plan::new(seed() + nth));
        let mut world = play_in(world, "crash 3");
        write(&mut world, leader, "a");
        // During the feed, Raft repeats its request for a snapshot at each write.
        let steps = "load begins\nstart 3\nsleep 2 s\nload ends\nreplicas are equal";
        let (snapshots, feeds) = sent(&play_in(world, steps), leader);
        assert!(snapshots == 0 && feeds > 0, "{nth}: {snapshots} {feeds}");
    }
}

#[test]
fn saved_segments_stay_until_the_follower_has_them() {
    let (world, leader) = cluster(Plan::new(seed()));
    let mut world = play_in(world, "crash 3");
    write(&mut world, leader, "a");
    save(&mut world, leader);
    assert!(kept_bytes(&world, leader) >= 100_000);
    let world = play_in(world, "start 3\nreplicas are equal\nsleep 1 s");
    assert_eq!((sent(&world, leader).0, kept_bytes(&world, leader)), (0, 0));
    let files = world.files(leader);
    assert!(files.keys().filter(|it| it.starts_with("wal-")).count() <= 2);
    play_in(world, "restart 1\nreplicas are equal");
}

#[test]
fn a_node_starts_with_segments_that_it_has_kept() {
    let (world, leader) = cluster(Plan::new(seed()));
    let mut world = play_in(world, "crash 3");
    write(&mut world, leader, "a");
    save(&mut world, leader);
    let steps = "restart 1\nstart 3\nall have leaders within 5 s\nreplicas are equal";
    assert_eq!(play_in(world, steps).request(leader, "STRLEN key0"), "5000");
}

#[test]
fn kept_segments_give_way_to_their_limit_a_full_disk_and_a_new_key() {
    let ways: [fn(&mut World, usize); 3] = [
        |_, _| buggify::set(Size::Backlog, Some(50_000)),
        |world, node| {
            world.limit_disk(node, Some(0));
            while !world.node(node).unwrap().engine.log.is_full() {
                world.request(node, &format!("SET full {}", "v".repeat(1_000)));
            }
            world.run_for(SECOND / 5);
            world.limit_disk(node, None);
        },
        |world, node| assert_eq!(world.request(node, "KEY ROTATE"), "2"),
    ];
    for give_way in ways {
        let (world, leader) = cluster(Plan {
            is_encrypted: true,
            ..Plan::new(seed())
        });
        let mut world = play_in(world, "crash 3");
        write(&mut world, leader, "a");
        save(&mut world, leader);
        assert!(kept_bytes(&world, leader) > 0);
        give_way(&mut world, leader);
        world.run_for(SECOND);
        assert_eq!(kept_bytes(&world, leader), 0);
        // A feed may have begun before the leader noticed the crash.
        let (_, feeds) = sent(&world, leader);
        let world = play_in(world, "start 3\nreplicas are equal");
        assert_eq!(sent(&world, leader).1, feeds);
    }
}

#[test]
fn entries_that_were_replaced_reach_no_follower() {
    let (world, leader) = cluster(Plan {
        nodes: 5,
        replicas: 5,
        shards: 1,
        ..Plan::new(seed())
    });
    let mut world = play_in(
        world,
        "crash 5
         partition 1 from rest
         node 1 receives SET lost 1
         sleep 50 ms
         node 1 receives SET lost 2
         sleep 3 s
         node 2: SET kept 1 -> OK
         heal
         sleep 2 s",
    );
    lead(&mut world, leader);
    write(&mut world, leader, "a");
    let mut world = play_in(world, "start 5\nreplicas are equal");
    assert_eq!(world.request(5, "EXISTS lost kept"), "1");
    assert_eq!(sent(&world, leader).0, 0);
}

#[test]
fn a_former_leader_with_many_uncommitted_entries_needs_few_attempts() {
    let (world, former) = cluster(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    let mut world = play_in(world, "partition 1 from rest");
    for _ in 0..100 {
        let client = world.connect(former);
        world.send(client, "SET lost 1");
        world.run_for(SECOND / 200);
    }
    let mut world = play_in(world, "sleep 3 s");
    let last_index = |world: &World, node| {
        world
            .node(node)
            .unwrap()
            .engine
            .keyspace
            .shard(0)
            .last_index()
    };
    assert!(last_index(&world, former) > last_index(&world, 2) + 50);
    let leader = (2..=3).find(|&it| world.node(it).unwrap().engine.keyspace.is_leader(0));
    write(&mut world, leader.unwrap(), "a");
    // The next leader begins to probe at the end of its log.
    let next = 5 - leader.unwrap();
    lead(&mut world, next);
    write(&mut world, next, "b");
    let world = play_in(world, "heal\nreplicas are equal");
    let (snapshots, feeds) = sent(&world, next);
    assert!(
        snapshots == 0 && (1..10).contains(&feeds),
        "{snapshots} {feeds}"
    );
}

#[test]
fn a_damaged_segment_costs_a_snapshot() {
    let (world, leader) = cluster(Plan::new(seed()));
    let mut world = play_in(world, "crash 3");
    write(&mut world, leader, "a");
    save(&mut world, leader);
    let names = world.files(leader).into_keys();
    let segments: Vec<String> = names.filter(|it| it.starts_with("wal-")).collect();
    world.flip(leader, &segments[segments.len() / 2], 1_000);
    let world = play_in(world, "start 3\nreplicas are equal");
    assert!(sent(&world, leader).0 > 0 && world.is_up(leader));
}

#[test]
fn one_snapshot_suffices_however_long_it_takes() {
    let (world, leader) = cluster(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    let mut world = play_in(world, "crash 3");
    buggify::set(Size::Backlog, Some(1));
    write(&mut world, leader, "a");
    buggify::set(Size::Backlog, Some(1 << 20));
    buggify::set(Size::SnapshotBlock, Some(100));
    buggify::set(Size::BlocksAhead, Some(1));
    buggify::set(Size::SnapshotSlice, Some(1));
    let mut world = play_in(world, "start 3\nslow 3 from 1 by 100 ms");
    world.run_until("a snapshot is sent", |it| sent(it, leader).0 > 0);
    write(&mut world, leader, "b");
    let peers = world.node(leader).unwrap().cluster.peers().unwrap();
    assert!(
        peers.snapshots.outgoing.is_some(),
        "the writes came too late"
    );
    let world = play_in(world, "sleep 3 s\nheal\nreplicas are equal");
    let (snapshots, feeds) = sent(&world, leader);
    assert!(snapshots == 1 && feeds > 0, "{snapshots} {feeds}");
}
