//! Keys that expire while writes to them are in progress.

use std::time::Duration;

use simulation::disk::Crash;

use super::script::line_client;
use super::world::{Disks, World};

/// Each write is sent shortly before its key expires, and persisted after that. Meanwhile a reader sees the key as
/// expired; the write must still take effect as of the time at which it was received.
#[test]
fn a_read_of_an_expired_key_does_not_undo_an_earlier_write() {
    for (write, reply, after) in [
        ("PERSIST key", "1", "5 = -1"),
        ("INCR key", "6", "(nil) = -2"),
        ("SET key 7 KEEPTTL", "OK", "(nil) = -2"),
        ("APPEND key 6", "2", "(nil) = -2"),
        ("PEXPIRE key 100000000", "1", "5 = 1"),
        ("GETSET key 8", "5", "8 = -1"),
    ] {
        let disks = Disks::plain();
        let mut world = World::on_slow_disk(&disks, Duration::from_secs(2));
        world.run_for(Duration::from_secs(10));
        let [client, reader] = [(); 2].map(|()| line_client(&mut world));
        // The key exists when the write is sent, and expires long before it is persisted.
        world.request(client, "SET key 5");
        world.request(client, "PEXPIRE key 20000");
        let ttl_ms: u64 = world.request(reader, "PTTL key").parse().unwrap();
        world.run_for(Duration::from_millis(ttl_ms - 20));
        world.send(client, &format!("{write}\n"));
        world.run_for(Duration::from_millis(40));
        let received = world.received(client);
        assert_eq!(received, "", "{write}: the disk is too fast for this test");
        assert_eq!(world.request(reader, "GET key"), "(nil)", "{write}");
        assert_eq!(world.request(reader, "EXISTS key"), "0", "{write}");
        let disks_before_write = disks.crashed(Crash::LoseAll);
        assert_eq!(world.lines(client, 1).trim_end(), reply, "{write}");
        let state = |world: &mut World| {
            let client = line_client(world);
            let (value, ttl) = (
                world.request(client, "GET key"),
                world.request(client, "TTL key"),
            );
            format!("{value} = {}", ttl.parse::<i64>().unwrap().min(1))
        };
        assert_eq!(state(&mut world), after, "{write}");
        let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
        assert_eq!(state(&mut restarted), after, "{write}, after a crash");
        let mut restarted = World::start(&disks_before_write);
        assert_eq!(
            state(&mut restarted),
            "(nil) = -2",
            "{write}, which was lost"
        );
    }
}

/// A batch contains a read and then a write to the same key, received while the key existed. When the batch is
/// persisted, the key has expired, and the next batch, with a later time, is already submitted.
#[test]
fn a_read_does_not_expire_a_key_that_a_later_write_in_its_batch_persists() {
    let mut late_persists = 0;
    for margin_ms in (10..2_000).step_by(10) {
        let disks = Disks::plain();
        let mut world = World::on_slow_disk(&disks, Duration::from_secs(2));
        world.run_for(Duration::from_secs(10));
        let [first, reader, writer, last] = [(); 4].map(|()| line_client(&mut world));
        // Shifts the random durations of the following disk calls in each round.
        for _ in 0..margin_ms / 10 % 8 {
            world.request(first, "SET key 5");
        }
        // These clients do not send a new command at once, so batches are not delayed for them.
        world.send(first, &"SET key 5\n".repeat(8));
        world.lines(first, 8);
        world.run_for(Duration::from_secs(2));
        world.request(first, "PEXPIRE key 20000");
        let ttl_ms: u64 = world.request(first, "PTTL key").parse().unwrap();
        world.run_for(Duration::from_millis(ttl_ms - margin_ms));
        world.send(first, "SET other 1\n");
        world.run_for(Duration::from_millis(1));
        world.send(reader, "SET third 1\nGET key\n");
        world.send(writer, "PERSIST key\n");
        world.lines(first, 1);
        world.send(last, "APPEND key x\n");
        let received = [world.lines(reader, 2), world.lines(writer, 1)];
        assert_ne!(
            received,
            ["OK\n(nil)\n", "1\n"],
            "an expired key was persisted"
        );
        late_persists += usize::from(received[1] == "1\n" && margin_ms < 100);
        world.lines(last, 1);
        let dump = world.dump();
        let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
        assert_eq!(restarted.dump(), dump, "{margin_ms} ms, {received:?}");
    }
    assert!(late_persists > 0, "the expiry never passed during a batch");
}

/// After a restart, the last write is applied only when the node leads again. Keys whose time has passed must not be
/// removed before that.
#[test]
fn expired_keys_are_not_removed_before_the_log_is_applied() {
    for (write, after) in [
        ("PERSIST key", "5"),
        ("INCR key", "(nil)"),
        ("APPEND key 6", "(nil)"),
    ] {
        let disks = Disks::plain();
        let mut world = World::start(&disks);
        let client = line_client(&mut world);
        world.request(client, "SET key 5");
        world.request(client, "PEXPIRE key 5000");
        world.request(client, write);
        let disks = disks.crashed(Crash::LoseAll);
        world.run_for(Duration::from_secs(10));
        // A slow disk leaves time for expiry scans during the start.
        let mut restarted = World::on_slow_disk(&disks, Duration::from_secs(2));
        restarted.run_for(Duration::from_secs(10));
        let client = line_client(&mut restarted);
        assert_eq!(restarted.request(client, "GET key"), after, "{write}");
        assert_eq!(
            restarted
                .request(client, "TTL key")
                .parse::<i64>()
                .unwrap()
                .min(-1),
            if after == "5" { -1 } else { -2 }
        );
    }
}

/// The clock was wrong when the last key was written, and is right after the restart; or it is set back while the node
/// runs.
#[test]
fn keys_expire_in_time_after_the_clock_was_ahead() {
    const DAY_MS: i64 = 86_400_000;
    for restarts in [true, false] {
        let disks = Disks::plain();
        let mut world = World::start(&disks);
        let node = world.node.backend_mut().node();
        let client = line_client(&mut world);
        world.net.set_wall_skew_ms(node, 30 * DAY_MS);
        world.run_for(Duration::from_secs(1));
        world.request(client, "SET key 5");
        if restarts {
            world = World::start(&disks.crashed(Crash::LoseAll));
        } else {
            world.net.set_wall_skew_ms(node, 0);
        }
        let client = line_client(&mut world);
        let lock = "SET lock me NX PX 1000";
        assert_eq!(world.request(client, lock), "OK");
        world.run_for(Duration::from_millis(900));
        assert_eq!(world.request(client, lock), "(nil)", "{restarts}");
        world.run_for(Duration::from_millis(200));
        assert_eq!(world.request(client, lock), "OK", "{restarts}");
    }
}

/// A client that computes an expiry from its own clock, which is right.
#[test]
fn absolute_expiries_follow_the_clock_after_it_was_ahead() {
    const DAY_MS: i64 = 86_400_000;
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let node = world.node.backend_mut().node();
    let client = line_client(&mut world);
    world.net.set_wall_skew_ms(node, 30 * DAY_MS);
    world.run_for(Duration::from_secs(1));
    world.request(client, "SET key 5");
    world.net.set_wall_skew_ms(node, 0);
    world.run_for(Duration::from_secs(1));
    let time = world.request(client, "TIME");
    let seconds: u64 = time
        .trim_start_matches("*2 ")
        .split(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    let (at, at_ms) = (seconds + 100, (seconds + 100) * 1_000);
    for command in [
        format!("SET key 5 EXAT {at}"),
        format!("SET key 5 PXAT {at_ms}"),
        format!("GETEX key EXAT {at}"),
        format!("GETEX key PXAT {at_ms}"),
        format!("EXPIREAT key {at}"),
        format!("PEXPIREAT key {at_ms} NX"),
        format!("MULTI\nSET key 5 PXAT {at_ms}\nEXEC"),
    ] {
        world.request(client, "SET key 5");
        world.send(client, &format!("{command}\n"));
        world.run_for(Duration::from_secs(1));
        world.received(client);
        assert_eq!(world.request(client, "GET key"), "5", "{command}");
        let left: u64 = world.request(client, "TTL key").parse().unwrap();
        assert!((80..=100).contains(&left), "{command}: {left} s left");
        let expires_at: u64 = world.request(client, "EXPIRETIME key").parse().unwrap();
        assert!(expires_at.abs_diff(at) <= 1, "{command}: {expires_at}");
    }
    assert_eq!(
        world.request(client, &format!("EXPIREAT key {}", seconds - 1)),
        "1"
    );
    assert_eq!(world.request(client, "GET key"), "(nil)");
}

/// The clock is set back before a restart, to when the key was written.
#[test]
fn expired_keys_do_not_reappear_after_a_restart_with_an_earlier_clock() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    world.request(client, "SET key 5 EX 100");
    world.run_for(Duration::from_secs(103));
    assert_eq!(world.request(client, "GET key"), "(nil)");
    let mut restarted = World::start_loading(&disks.crashed(Crash::LoseAll), &[], 1);
    let node = restarted.node.backend_mut().node();
    restarted.net.set_wall_skew_ms(node, 0);
    restarted.run_for(Duration::from_secs(1));
    let client = line_client(&mut restarted);
    assert_eq!(restarted.request(client, "GET key"), "(nil)");
}

#[test]
fn a_read_behind_a_pending_write_removes_an_expired_key() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    for round in 0..20 {
        world.request(client, "SET {k}a 1 PX 10");
        world.run_for(Duration::from_millis(20));
        world.send(client, "SET {k}b 1\nGET {k}a\nDEL {k}b\nDBSIZE\n");
        assert_eq!(world.lines(client, 4), "OK\n(nil)\n1\n0\n", "round {round}");
    }
}
