//! Long waits without a fault: what causes them, whom they affect, and that the contract accepts them.

use std::time::Duration;

use marline::reactor::timer::Nanos;
use marline::testing::buggify::{self, Size};

use super::seed;
use super::world::connection::Format;
use super::world::plan::Plan;
use super::world::{Client, Entrance, World};
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
/// The contract accepts a longer wait only with a cause.
const LONG_NS: Nanos = 9_000_000_000;

/// A client that keeps some copies of one command pending. Each reply must be the next number.
struct Counter {
    client: Client,
    command: String,
    window: u64,
    sent: u64,
    answered: u64,
    answered_at: Nanos,
    longest_wait: Nanos,
}

impl Counter {
    fn new(world: &World, client: Client, command: &str, window: u64) -> Counter {
        Counter {
            client,
            command: command.to_owned(),
            window,
            sent: 0,
            answered: 0,
            answered_at: world.net.now(),
            longest_wait: 0,
        }
    }

    fn run(&mut self, world: &mut World) {
        while let Some(reply) = world.line(self.client) {
            self.answered += 1;
            assert_eq!(reply, self.answered.to_string());
            let wait = world.net.now() - self.answered_at;
            self.longest_wait = self.longest_wait.max(wait);
            self.answered_at = world.net.now();
        }
        while self.sent - self.answered < self.window {
            world.send(self.client, &self.command);
            self.sent += 1;
        }
    }
}

/// A connection whose waits are checked.
fn open(world: &mut World) -> Client {
    world.open(Entrance::Node(1), Format::Line)
}

fn advance(world: &mut World) {
    world.run_for(Duration::from_millis(20));
    world.check_silences();
}

#[test]
fn a_forced_move_holds_only_the_clients_of_its_tag_however_long_the_copy_takes() {
    buggify::set(Size::StepKeys, Some(10));
    buggify::set(Size::MovedKey, Some(100));
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        resolution_ns: 10_000_000,
        ..Plan::new(seed())
    });
    assert_eq!(world.request(1, "CLUSTER RESHARD 3"), "OK");
    moves::finish(&mut world);
    let fill =
        "EVAL \"for n = 1, 2000 do redis.call('RPUSH', KEYS[1], n) end return 1\" 1 {c:q}list";
    assert_eq!(world.request(1, fill), "1");
    let write = format!(
        "EVAL \"redis.call('LSET', KEYS[2], 0, ARGV[1]) return redis.call('INCR', KEYS[1])\" 2 {{c:q}}n {{c:q}}list {}",
        "x".repeat(1_000)
    );
    let [held, other] = [(); 2].map(|()| open(&mut world));
    let mut held = Counter::new(&world, held, &write, 8);
    let mut other = Counter::new(&world, other, "INCR {stays}n", 1);
    assert_eq!(world.request(1, "CLUSTER SPREAD c: FORCE"), "OK");
    while !world.layout().unwrap().moves.is_empty() || held.longest_wait < LONG_NS / 2 {
        assert!(world.net.now() < 20 * LONG_NS, "{:?}", world.layout());
        held.run(&mut world);
        other.run(&mut world);
        advance(&mut world);
    }
    assert_ne!(world.shard_of("c:q"), 0);
    assert!(held.longest_wait > LONG_NS, "{}", held.longest_wait);
    assert!(other.longest_wait < LONG_NS / 9, "{}", other.longest_wait);
}

#[test]
fn units_get_their_keys_in_turn_while_the_commits_of_a_lender_take_seconds() {
    buggify::set(Size::Inflight, Some(1));
    buggify::set(Size::Message, Some(37));
    buggify::set(Size::Fragment, Some(10));
    let mut world = World::bootstrapped(Plan {
        shards: 3,
        resolution_ns: 10_000_000,
        ..Plan::new(seed())
    });
    assert_eq!(["b", "c", "g"].map(|it| world.shard_of(it)), [0, 1, 1]);
    world.run_for(3 * SECOND);
    let write = format!(
        "EVAL \"redis.call('SET', KEYS[2], ARGV[1]) return redis.call('INCR', KEYS[1])\" 2 g {{g}}log {}",
        "x".repeat(500)
    );
    let writer = world.connect(world.leader(1).unwrap());
    let mut writer = Counter::new(&world, writer, &write, 4);
    let mut clients = Vec::from_iter((0..3).map(|_| open(&mut world)));
    let (start, mut replies) = (world.net.now(), Vec::new());
    writer.run(&mut world);
    for &client in &clients {
        let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
        world.send(client, &format!("EVAL \"{script}\" 2 b c"));
    }
    while !clients.is_empty() {
        writer.run(&mut world);
        advance(&mut world);
        clients.retain(|&it| world.line(it).map(|reply| replies.push(reply)).is_none());
    }
    let took = world.net.now() - start;
    assert!(took > LONG_NS, "{took}");
    // A unit whose own attempts take ten seconds fails, without an effect.
    replies.retain(|it| !it.starts_with("-CLUSTERDOWN the keys of another shard"));
    assert_eq!(replies, ["1", "2", "3"][..replies.len().max(1)]);
    world.close(writer.client);
    world.run_for(10 * SECOND);
    let count = replies.len();
    assert_eq!(world.request(1, "MGET b c"), format!("*2 {count} {count}"));
}

/// The pops keep the leader at its limit, but a blocking command shows no progress: it may have waited for an element.
#[test]
fn a_queue_at_the_limit_of_uncommitted_bytes_moves_although_its_writes_get_oom() {
    const PAIRS: usize = 250;
    buggify::set(Size::Uncommitted, Some(100));
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        resolution_ns: 20_000_000,
        ..Plan::new(seed())
    });
    let leader = world.leader(0).unwrap();
    let list = "l".repeat(200);
    let fill = format!("RPUSH {list}{}", " job".repeat(PAIRS));
    assert_eq!(world.request(leader, &fill), PAIRS.to_string());
    world.set_maxmemory(leader, 1);
    let mut clients = Vec::new();
    for _ in 0..PAIRS {
        for command in [&format!("BLPOP {list} 0"), "SET k v"] {
            let client = world.open(Entrance::Node(leader), Format::Line);
            world.send(client, command);
            clients.push(client);
        }
    }
    let (start, mut replies) = (world.net.now(), Vec::new());
    while !clients.is_empty() {
        assert!(world.net.now() - start < 20 * LONG_NS);
        advance(&mut world);
        clients.retain(|&it| world.line(it).map(|reply| replies.push(reply)).is_none());
    }
    let took = world.net.now() - start;
    assert!(took > LONG_NS, "{took}");
    let count = |part: &str| replies.iter().filter(|it| it.contains(part)).count();
    assert_eq!([count(" job"), count("-OOM")], [PAIRS; 2]);
}
