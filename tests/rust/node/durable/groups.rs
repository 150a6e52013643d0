//! Group commit: one sync for the concurrent writes of many clients.

use std::time::Duration;

use super::script::line_client;
use super::world::{Disks, World};

const CLIENTS: u64 = 50;

#[test]
fn concurrent_writes_of_many_clients_share_one_sync() {
    let disks = Disks {
        segment_bytes: 1 << 20,
        ..Disks::plain()
    };
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(100));
    let clients: Vec<_> = (0..CLIENTS).map(|_| line_client(&mut world)).collect();
    world.run_for(Duration::from_secs(5));
    let (calls, first, rest) = (disks.data.calls(), clients[0], &clients[1..]);
    world.send(first, "SET key-0 v\n");
    world.run_for(Duration::from_micros(500));
    for (number, client) in (1..).zip(rest) {
        world.send(*client, &format!("SET key-{number} v\nINCR counter\n"));
    }
    assert_eq!(world.lines(first, 1), "OK\n");
    for client in rest {
        assert!(world.lines(*client, 2).starts_with("OK\n"));
    }
    // A write, a sync and a note in the manifest for the first command, and the same for all others together.
    assert_eq!(disks.data.calls() - calls, 6);
    assert_eq!(
        world.request(first, "GET counter"),
        (CLIENTS - 1).to_string()
    );
}

/// Disk calls until each client has `rounds` replies. Each sends its next write when it has the reply to the last one;
/// `at_first` of them start before the others.
fn disk_calls_of_closed_loop_clients(at_first: usize, rounds: usize) -> u64 {
    let disks = Disks {
        segment_bytes: 1 << 20,
        ..Disks::plain()
    };
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(40));
    let clients: Vec<_> = (0..CLIENTS).map(|_| line_client(&mut world)).collect();
    world.run_for(Duration::from_secs(5));
    let calls = disks.data.calls();
    let (first, rest) = clients.split_at(at_first);
    for client in first {
        world.send(*client, "INCR counter\n");
    }
    world.run_for(Duration::from_millis(1));
    for client in rest {
        world.send(*client, "INCR counter\n");
    }
    let mut replies = vec![0; clients.len()];
    while replies.iter().any(|count| *count < rounds) {
        world.run_for(Duration::from_micros(100));
        for (client, count) in clients.iter().zip(&mut replies) {
            if !world.received(*client).is_empty() {
                *count += 1;
                world.send(*client, "INCR counter\n");
            }
        }
    }
    disks.data.calls() - calls
}

#[test]
fn clients_that_write_again_at_once_share_the_next_sync() {
    let rounds = 60;
    for at_first in [1, CLIENTS as usize / 2, CLIENTS as usize] {
        let calls = disk_calls_of_closed_loop_clients(at_first, rounds);
        // One write and one sync for each round, and some syncs too short to wait for more writes. Without waiting it
        // would be more than 300.
        assert!(calls <= 4 * rounds as u64, "{at_first}: {calls} calls");
    }
}

#[test]
fn a_batch_is_not_delayed_for_clients_that_do_not_write_again() {
    let disks = Disks::plain();
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(40));
    let [one, other] = [(); 2].map(|()| line_client(&mut world));
    world.run_for(Duration::from_secs(5));
    let mut longest = 0;
    for _ in 0..50 {
        world.send(one, "SET key 1\n");
        world.run_for(Duration::from_millis(1));
        let start = world.net.now();
        world.send(other, "SET key 2\n");
        world.lines(other, 1);
        longest = longest.max(world.net.now() - start);
        world.received(one);
        world.run_for(Duration::from_millis(100));
    }
    // The rest of the running sync, a delay of at most 10 ms, and one more sync; each takes at most 40 ms.
    assert!(longest < 95_000_000, "{longest} ns");
}

/// The first bytes that a client receives for a pipeline, if a sync takes 1.5 ms.
fn first_replies(pipeline: &str) -> String {
    let disks = Disks {
        segment_bytes: 1 << 20,
        ..Disks::plain()
    };
    let mut world = World::on_slow_disk(&disks, Duration::ZERO);
    let client = line_client(&mut world);
    assert_eq!(world.request(client, "SADD queues default"), "1");
    world.run_for(Duration::from_secs(5));
    world.net.set_disk_delay(0, 1_500_000);
    world.send(client, pipeline);
    let mut received = String::new();
    world.run_until(|world| {
        received = world.received(client);
        !received.is_empty()
    });
    received
}

#[test]
fn replies_before_a_write_are_sent_with_its_reply_unless_one_is_to_a_read() {
    assert_eq!(
        first_replies("SADD queues default\nLPUSH queue job\n"),
        "0\n1\n"
    );
    assert_eq!(
        first_replies("MULTI\nINCR counter\nEXEC\n"),
        "OK\nQUEUED\n*1 1\n"
    );
    assert_eq!(first_replies("SCARD queues\nLPUSH queue job\n"), "1\n");
}
