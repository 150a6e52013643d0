//! Group commit in a cluster: 50 clients that each wait for their reply, on disks whose syncs take 2 ms.

use std::time::Duration;

use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const CLIENTS: usize = 50;
const SYNC: Duration = Duration::from_millis(2);
const WRITES: usize = 3_000;

/// Writes per sync of the leader and per second. `node` chooses the node of the clients, given the leader. They take
/// turns to compute for `pause` after each reply, as threads of one process do.
fn measure(node: fn(usize) -> usize, pause: Duration) -> (usize, u64) {
    let plan = Plan {
        shards: 1,
        segment_bytes: 1 << 20,
        ..Plan::new(seed())
    };
    let mut world = play_in(World::bootstrapped(plan), "node 1: SET a 1 -> OK");
    let leader = world.leader(0).unwrap();
    world.nodes().for_each(|node| world.steady_disk(node, SYNC));
    let clients: Vec<_> = (0..CLIENTS).map(|_| world.connect(node(leader))).collect();
    world.run_for(Duration::from_secs(1));
    let syncs = |world: &World| world.node(leader).unwrap().engine.log.stats.records as usize;
    let (syncs_before, start) = (syncs(&world), world.net.now());
    for client in &clients {
        world.send(*client, "INCR a");
        world.run_for(SYNC / CLIENTS as u32);
    }
    let mut answered = 0;
    while answered < WRITES {
        world.run_for(Duration::from_micros(50));
        for client in &clients {
            if let Some(reply) = world.line(*client) {
                reply.parse::<u64>().unwrap();
                answered += 1;
                world.run_for(pause);
                world.send(*client, "INCR a");
            }
        }
    }
    let rate = answered as u64 * 1_000_000_000 / (world.net.now() - start);
    let per_sync = answered / (syncs(&world) - syncs_before);
    println!("pause {pause:?}: {per_sync} writes per sync, {rate} per second");
    (per_sync, rate)
}

/// If two halves of the clients took turns, there would be 25 writes per sync and fewer than 12,500 per second.
#[test]
fn clients_that_write_again_soon_all_share_each_sync() {
    let (per_sync, rate) = measure(|leader| leader, Duration::from_micros(10));
    assert!(per_sync >= 40 && rate >= 13_000, "{per_sync}, {rate}");
}

#[test]
fn clients_of_a_follower_all_share_each_sync() {
    let (per_sync, rate) = measure(|leader| leader % 3 + 1, Duration::from_micros(10));
    assert!(per_sync >= 40 && rate >= 13_000, "{per_sync}, {rate}");
}

/// The clients can send 10,000 writes per second if they never all wait.
#[test]
fn batches_do_not_wait_for_clients_that_compute_between_writes() {
    let (_, rate) = measure(|leader| leader, Duration::from_micros(100));
    assert!(rate >= 8_500, "{rate}");
}

#[test]
fn a_blocked_command_times_out_while_writers_take_all_the_room() {
    let plan = Plan {
        shards: 1,
        ..Plan::new(seed())
    };
    let mut world = play_in(World::bootstrapped(plan), "node 1: SET a 1 -> OK");
    let leader = world.leader(0).unwrap();
    world.nodes().for_each(|node| world.steady_disk(node, SYNC));
    let (writer, waiter) = (world.connect(leader), world.connect(leader));
    buggify::set(Size::Uncommitted, Some(1));
    world.send(writer, &["INCR a"; WRITES].join("\n"));
    world.run_for(Duration::from_millis(100));
    world.send(waiter, "BLPOP q 0.5");
    let reply = world.wait_for_line(waiter, Duration::from_secs(1));
    buggify::set(Size::Uncommitted, None);
    assert_eq!(reply.as_deref(), Some("(nil)"));
}
