//! How soon followers apply a write, and how many messages that takes.

mod wait;

use std::time::Duration;

use marline::testing::failpoint::{self, Point};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const MS: Duration = Duration::from_millis(1);

fn cluster() -> World {
    let plan = Plan {
        shards: 1,
        segment_bytes: 1 << 20,
        ..Plan::new(seed())
    };
    let mut world = play_in(World::bootstrapped(plan), "node 1: SET a 1 -> OK");
    world
        .nodes()
        .for_each(|node| world.steady_disk(node, 2 * MS));
    world.run_for(1_000 * MS);
    world
}

/// Sends the leader these lines in each of 200 rounds, each after the reply to the one before it. Returns the number of
/// Raft messages in a round.
fn rounds(world: &mut World, lines: &[&str], after_each: impl Fn(&mut World)) -> f64 {
    let client = world.connect(world.leader(0).unwrap());
    let received = || failpoint::hits()[&Point::MessageReceived];
    let before = received();
    for _ in 0..200 {
        for line in lines {
            world.send(client, line);
            let reply = (0..20_000).find_map(|_| {
                world.run_for(MS / 20);
                world.line(client)
            });
            reply.unwrap().parse::<u64>().unwrap();
        }
        after_each(world);
    }
    (received() - before) as f64 / 200.0
}

fn assert_applied_after(world: &mut World, time: Duration) {
    let applied = |world: &World, node| world.node(node).unwrap().engine.keyspace.applied(0);
    let index = applied(world, world.leader(0).unwrap());
    world.run_for(time);
    assert!(world.nodes().all(|node| applied(world, node) >= index));
}

#[test]
fn successive_writes_take_one_append_and_one_response_for_each_follower() {
    let messages = rounds(&mut cluster(), &["INCR a"], |_| {});
    assert!((4.0..4.3).contains(&messages), "{messages} with heartbeats");
}

#[test]
fn followers_apply_a_last_write_within_milliseconds() {
    rounds(&mut cluster(), &["INCR a", "INCR a"], |world| {
        assert_applied_after(world, 4 * MS);
    });
}

#[test]
fn followers_apply_at_once_what_a_client_has_waited_for() {
    rounds(&mut cluster(), &["INCR a", "WAIT 1 0"], |world| {
        assert_applied_after(world, MS / 2);
    });
}

#[test]
fn followers_apply_each_write_at_once_while_a_client_reads_from_one() {
    let mut world = cluster();
    let reader = world.connect(world.leader(0).unwrap() % 3 + 1);
    let set_mode = |world: &mut World, mode| {
        world.send(reader, mode);
        world.run_for(10 * MS);
        assert_eq!(world.line(reader).unwrap(), "OK");
    };
    set_mode(&mut world, "READONLY");
    for _ in 0..2 {
        rounds(&mut world, &["INCR a"], |world| {
            assert_applied_after(world, MS / 2);
        });
        world.run_for(11_000 * MS);
    }
    set_mode(&mut world, "READWRITE");
    world.run_for(11_000 * MS);
    assert!(rounds(&mut world, &["INCR a"], |_| {}) < 4.3);
}
