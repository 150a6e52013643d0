//! A full disk: writes are rejected with NOSPACE, in the order of the commands, and no client hangs.

use std::time::Duration;

use fastrand::Rng;
use marline::disk::Disk;
use simulation::disk::{Crash, Fault};

use super::script::{self, Outcome, check, line_client, play};
use super::world::{Client, Disks, World};
use super::{is_full_run, seed};

const NO_SPACE: &str = "-NOSPACE";

/// A write that starts a new segment, which is preallocated.
fn long_write() -> String {
    format!("SET stuck {}\n", "x".repeat(700))
}

/// Makes every disk call fail with ENOSPC from now on, even one that overwrites existing bytes.
fn fail_all_writes(disks: &Disks) {
    let call = disks.data.calls();
    disks.data.fail_at(call, Fault::Enospc, true);
}

fn used(disks: &Disks) -> u64 {
    let files = disks.data.contents();
    files.values().map(|bytes| bytes.len() as u64).sum()
}

/// Returns a node and a client whose write was submitted to the disk and cannot be persisted for lack of space.
fn with_pending_write() -> (Disks, World, Client) {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    world.request(client, "SET before 1");
    world.run_for(Duration::from_millis(500));
    fail_all_writes(&disks);
    world.send(client, &long_write());
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.received(client), "");
    (disks, world, client)
}

#[test]
fn a_batch_without_space_is_rejected_completely() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let [one, other, third] = [(); 3].map(|()| line_client(&mut world));
    world.request(one, "SET before 1");
    world.run_for(Duration::from_millis(500));
    let dump = world.dump();
    disks.data.limit(0);
    let long = "x".repeat(2_000);
    world.send(
        one,
        &format!("SET a {long}\nGET before\nAPPEND before 2\nGET before\n"),
    );
    world.send(
        other,
        &format!("MULTI\nSET b {long}\nGET before\nMSET before 2 c 3\nDEL before\nEXEC\n"),
    );
    world.send(
        third,
        &format!("MSET d {long} e 1\nDEL before\nFLUSHALL\nGET before\n"),
    );
    let received = world.lines(one, 4);
    let lines: Vec<&str> = received.lines().collect();
    assert!(
        lines[0].starts_with(NO_SPACE) && lines[2].starts_with(NO_SPACE),
        "{received}"
    );
    assert_eq!((lines[1], lines[3]), ("1", "1"));
    let received = world.lines(other, 6);
    assert!(
        received.lines().last().unwrap().starts_with(NO_SPACE),
        "{received}"
    );
    let received = world.lines(third, 4);
    assert!(
        received
            .lines()
            .take(3)
            .all(|line| line.starts_with(NO_SPACE)),
        "{received}"
    );
    assert_eq!(received.lines().last(), Some("1"));
    assert_eq!(world.dump(), dump);
    // The rejected commands hold no locks: commands that read before they write can run.
    assert_eq!(world.request(one, "COPY before a"), "1");
    assert_eq!(world.request(other, "RENAME a b"), "OK");
    let dump = world.dump();
    let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
    assert_eq!(restarted.dump(), dump);
}

#[test]
fn a_write_too_long_for_the_disk_is_rejected_alone() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    world.request(client, "SET before 1");
    world.run_for(Duration::from_secs(1));
    disks.data.limit(used(&disks) + (3 << 10));
    for _ in 0..3 {
        let reply = world.request(client, &format!("SET long {}", "x".repeat(8_000)));
        assert!(reply.starts_with(NO_SPACE), "{reply}");
        assert_eq!(world.request(client, "SET short 1"), "OK");
    }
    assert_eq!(world.request(client, "EXISTS long"), "0");
}

#[test]
fn deletes_are_rejected_if_the_log_cannot_be_opened() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    world.request(client, "SET before 1");
    let disks = disks.crashed(Crash::LoseAll);
    for name in disks.data.contents().into_keys() {
        if name.starts_with("spare-") || name == "ballast" {
            disks.data.remove(&name).unwrap();
        }
    }
    disks.data.limit(0);
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    assert_eq!(world.request(client, "GET before"), "1");
    for command in ["SET k v", "DEL before"] {
        assert!(
            world.request(client, command).starts_with(NO_SPACE),
            "{command}"
        );
    }
    disks.data.limit(u64::MAX);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.request(client, "DEL before"), "1");
}

#[test]
fn rejections_follow_earlier_replies() {
    let (disks, mut world, client) = with_pending_write();
    world.send(client, "SET refused 1\nGET before\n");
    let mut other = line_client(&mut world);
    assert!(world.request(other, "SET k v").starts_with(NO_SPACE));
    assert_eq!(world.request(other, "GET before"), "1");
    world.send(other, "WATCH before\nMULTI\nGET before\nGET stuck\nEXEC\n");
    let received = world.lines(other, 5);
    assert!(received.ends_with("\n*2 1 (nil)\n"), "{received}");
    assert_eq!(world.received(client), "");
    disks.data.heal();
    let received = world.lines(client, 3);
    assert_eq!(received.lines().next(), Some("OK"), "{received}");
    assert_eq!(received.lines().last(), Some("1"), "{received}");
    world.run_for(Duration::from_secs(3));
    other = line_client(&mut world);
    assert_eq!(world.request(other, "SET k v"), "OK");
}

#[test]
fn commands_on_a_key_whose_write_finds_no_space_wait_for_it() {
    let disks = Disks::plain();
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(50));
    let [writer, copier, transactor, other] = [(); 4].map(|()| line_client(&mut world));
    world.request(writer, "SET kept 1");
    world.send(transactor, "WATCH kept\nMULTI\nSET new 1\nEXEC\n");
    world.lines(transactor, 4);
    world.send(transactor, "WATCH stuck\nMULTI\nSET kept 2\n");
    world.lines(transactor, 3);
    world.run_for(Duration::from_secs(1));
    fail_all_writes(&disks);
    // COPY and EXEC see the write. Only then does the lack of space show.
    world.send(writer, &long_write());
    world.run_for(Duration::from_micros(200));
    world.send(copier, "COPY stuck copied\n");
    world.send(transactor, "EXEC\n");
    world.run_for(Duration::from_secs(1));
    let received = [writer, copier, transactor].map(|client| world.received(client));
    assert_eq!(received, ["", "", "(nil)\n"]);
    // There is space for the pending write, and not for the ballast.
    disks.data.heal();
    disks.data.limit(used(&disks) + (2 << 10));
    assert_eq!(world.lines(writer, 1), "OK\n");
    let is_copied = !world.lines(copier, 1).starts_with(NO_SPACE);
    assert_eq!(world.request(other, "EXISTS copied") == "1", is_copied);
    assert_eq!(world.request(other, "DEL stuck"), "1");
    disks.data.limit(u64::MAX);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.request(other, "SET stuck v"), "OK");
}

#[test]
fn new_space_goes_to_deletes_before_the_ballast() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    world.request(client, "MSET before 1 other 1");
    disks.data.limit(0);
    // Short changes use up the space that is reserved for them and for deletes.
    while !world
        .request(client, "PEXPIRE other 99999999")
        .starts_with(NO_SPACE)
    {
        world.run_for(Duration::from_millis(1));
    }
    // Each attempt has a little more space.
    let mut capacity = used(&disks);
    let before = capacity;
    while world.request(client, "DEL before") != "1" {
        capacity += 256;
        disks.data.limit(capacity);
        world.run_for(Duration::from_secs(2));
        assert!(capacity < before + (2 << 10), "{:?}", disks.data);
    }
    assert!(world.request(client, "SET k v").starts_with(NO_SPACE));
    assert_eq!(world.request(client, "DEL other"), "1");
}

#[test]
fn a_write_is_acknowledged_if_the_next_record_finds_no_space() {
    for nth in 0..16 {
        let disks = Disks::encrypted();
        let mut world = World::start(&disks);
        let client = line_client(&mut world);
        world.request(client, "SET before 1");
        world.run_for(Duration::from_secs(1));
        fail_all_writes(&disks);
        world.send(client, &long_write());
        world.run_for(Duration::from_millis(500));
        // The new key starts another segment after the pending record.
        let other = line_client(&mut world);
        assert_eq!(world.request(other, "KEY ROTATE"), "2");
        let call = disks.data.calls() + nth;
        disks.data.fail_at(call, Fault::Enospc, false);
        world.run_for(Duration::from_secs(5));
        if world.fatal().is_some() {
            // A directory that cannot be synced stops the node, for any error.
            continue;
        }
        assert_eq!(world.received(client), "OK\n", "{nth}");
        assert_eq!(world.request(other, "SET k v"), "OK", "{nth}");
        let dump = world.dump();
        let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
        assert_eq!(restarted.dump(), dump);
    }
}

#[test]
fn a_save_completes_if_its_sync_found_no_space() {
    let mut saved = 0;
    for nth in 0..60 {
        let disks = Disks::plain();
        let mut world = World::start_with(&disks, &[("sync", "never")], 1);
        let [client, saver] = [(); 2].map(|()| line_client(&mut world));
        world.request(client, "SET before 1");
        world.run_for(Duration::from_secs(1));
        // The record waits for space, and so does the sync of SAVE, if that is the failing call.
        disks
            .data
            .fail_at(disks.data.calls() + 2, Fault::Enospc, false);
        world.send(client, &long_write());
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.received(client), "", "{nth}");
        let call = disks.data.calls() + nth;
        disks.data.fail_at(call, Fault::Enospc, false);
        world.send(saver, "SAVE\n");
        world.run_for(Duration::from_secs(10));
        if world.fatal().is_some() {
            // A failed sync of acknowledged writes or of the directory stops the node.
            continue;
        }
        assert_eq!(world.received(client), "OK\n", "{nth}");
        assert!(!world.received(saver).is_empty(), "{nth}");
        saved += 1;
    }
    assert!(saved > 40, "{saved} of 60");
}

#[test]
fn a_node_stops_while_a_write_waits_for_space() {
    let (_, mut world, _) = with_pending_write();
    world.stop();
}

#[test]
fn a_disk_that_fills_up_at_any_size_does_not_stop_the_node() {
    let stride = if is_full_run() { 8 } else { 300 };
    for more in (0..12_000).skip(seed() as usize % stride).step_by(stride) {
        let mut rng = Rng::with_seed(seed());
        let steps = script::random(&mut rng, 120, &["SAVE", "BGSAVE"]);
        let disks = Disks::plain();
        let mut world = World::start(&disks);
        world.run_for(Duration::from_secs(1));
        let files = disks.data.contents();
        let used: usize = files.values().map(Vec::len).sum();
        disks.data.limit((used + more) as u64);
        let mut history = play(&mut world, &steps, &mut rng, Some(&disks.data));
        disks.data.limit(u64::MAX);
        world.run_for(Duration::from_secs(10));
        assert_eq!(world.fatal(), None, "{more}");
        let last = play(&mut world, &script::parse("SET the end"), &mut rng, None);
        assert_eq!(last[0].1, Outcome::Done("OK".to_owned()), "{more}");
        history.extend(last);
        for how in [Crash::LoseAll, Crash::Random(more as u64)] {
            check(
                &disks.crashed(how),
                &history,
                &format!("{more} bytes, {how:?}"),
            );
        }
    }
}

#[test]
fn a_save_succeeds_when_there_is_space_again() {
    for nth in 0..40 {
        let disks = Disks {
            segment_bytes: 64 << 10,
            ..Disks::plain()
        };
        let mut world = World::start(&disks);
        let client = line_client(&mut world);
        for round in 1..=2 {
            for key in 0..20 {
                world.request(client, &format!("SET key-{key} {round}"));
            }
            if round == 1 {
                assert_eq!(world.request(client, "SAVE"), "OK");
                world.run_for(Duration::from_secs(1));
            }
        }
        disks
            .data
            .fail_at(disks.data.calls() + nth, Fault::Enospc, false);
        world.request(client, "SAVE");
        world.run_for(Duration::from_secs(10));
        assert_eq!(world.fatal(), None, "{nth}: {:?}", disks.data);
        disks.data.heal();
        assert_eq!(world.request(client, "SAVE"), "OK");
        world.run_for(Duration::from_secs(1));
        let names = disks.data.contents().into_keys();
        let snapshots = names.filter(|name| name.starts_with("snapshot-")).count();
        assert_eq!(snapshots, 4, "{nth}: {:?}", disks.data);
        let dump = world.dump();
        let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
        assert_eq!(restarted.dump(), dump);
    }
}

#[test]
fn writes_are_acknowledged_if_the_log_cannot_be_truncated() {
    let mut survived = 0;
    for nth in 0..60 {
        let disks = Disks::plain();
        let mut world = World::start(&disks);
        let [writer, saver] = [(); 2].map(|()| line_client(&mut world));
        for key in 0..40 {
            world.request(writer, &format!("SET key-{key} {key}"));
        }
        world.send(saver, "SAVE\n");
        disks
            .data
            .fail_at(disks.data.calls() + nth, Fault::Enospc, false);
        for _ in 0..40 {
            let reply = world.request(writer, "INCR number");
            assert!(!reply.is_empty() || world.fatal().is_some(), "{nth}");
        }
        survived += usize::from(world.fatal().is_none());
    }
    assert!(survived > 30, "{survived} of 60");
}

#[test]
fn deletes_do_not_wait_for_a_record_without_clients() {
    let disks = Disks {
        segment_bytes: 64 << 10,
        ..Disks::plain()
    };
    let mut world = World::start(&disks);
    let [client, saver] = [(); 2].map(|()| line_client(&mut world));
    world.request(client, "SET before 1");
    world.run_for(Duration::from_secs(1));
    disks.data.limit(0);
    // SAVE detects that the disk is full.
    assert!(world.request(saver, "SAVE").starts_with("-ERR"));
    assert!(world.request(client, "SET k v").starts_with(NO_SPACE));
    for wait in 0..20 {
        world.run_for(Duration::from_millis(170 + 13 * wait));
        let start = world.net.now();
        world.request(client, "DEL before");
        let took = world.net.now() - start;
        assert!(took < 50_000_000, "DEL took {took} ns");
    }
}

#[test]
fn writes_are_accepted_5_s_after_most_keys_were_deleted() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    // The log is long when the disk fills up.
    world.request(client, "CONFIG SET snapshot-log-size 256mb");
    world.run_for(Duration::from_secs(1));
    disks.data.limit(used(&disks) + (100 << 10));
    let value = "x".repeat(700);
    let mut keys = 0;
    while world.request(client, &format!("SET key-{keys} {value}")) == "OK" {
        keys += 1;
    }
    assert!(keys > 50, "{keys}");
    for key in 0..keys * 3 / 4 {
        assert_eq!(world.request(client, &format!("DEL key-{key}")), "1");
    }
    world.run_for(Duration::from_secs(5));
    for key in 0..keys / 2 {
        let reply = world.request(client, &format!("SET key-{key} {value}"));
        assert_eq!(reply, "OK", "{key} of {keys}");
    }
}
