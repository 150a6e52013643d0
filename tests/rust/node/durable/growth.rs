//! Disk usage of a node that restarts often or writes long records.

use std::time::Duration;

use simulation::disk::Crash;

use super::script::line_client;
use super::world::{Disks, World};

#[test]
fn segments_do_not_accumulate_over_restarts() {
    let mut disks = Disks {
        // Many times the size of the records that a start writes.
        segment_bytes: 64 << 10,
        ..Disks::plain()
    };
    for nth in 0..20 {
        let mut world = World::start(&disks);
        let client = line_client(&mut world);
        assert_eq!(world.request(client, &format!("SET k {nth}")), "OK");
        world.run_for(Duration::from_secs(2));
        disks = disks.crashed(Crash::LoseAll);
    }
    let names = disks.data.contents().into_keys();
    let segments = names.filter(|name| name.starts_with("wal-")).count();
    assert!(segments <= 3, "{:?}", disks.data);
}

#[test]
fn preallocated_segments_for_long_batches_do_not_accumulate() {
    let disks = Disks::plain();
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(100));
    let clients: Vec<_> = (0..50).map(|_| line_client(&mut world)).collect();
    world.run_for(Duration::from_secs(5));
    let mut rng = fastrand::Rng::with_seed(7);
    let mut is_waiting = vec![false; clients.len()];
    let (mut replies, end) = (0, world.net.now() + 10_000_000_000);
    while world.net.now() < end {
        for (client, is_waiting) in clients.iter().zip(&mut is_waiting) {
            if *is_waiting {
                *is_waiting = world.received(*client).is_empty();
                replies += usize::from(!*is_waiting);
            } else if rng.u8(..8) == 0 {
                let value = "x".repeat(rng.usize(100..3_000));
                world.send(*client, &format!("SET key {value}\n"));
                *is_waiting = true;
            }
        }
        world.run_for(Duration::from_millis(2));
        let files = disks.data.contents();
        let preallocated = files.keys().filter(|name| name.starts_with("spare-"));
        assert!(preallocated.count() <= 4, "{:?}", disks.data);
    }
    assert!(replies > 1_000, "{replies}");
}

/// A snapshot contains all keys, however few have changed.
#[test]
fn a_few_writes_an_hour_cause_no_snapshot() {
    let disks = Disks::plain();
    let mut world = World::start(&disks);
    let client = line_client(&mut world);
    assert_eq!(world.request(client, "SAVE"), "OK");
    let snapshots = || {
        let names = disks.data.contents().into_keys();
        let snapshots = names.filter(|name| name.starts_with("snapshot-"));
        snapshots.collect::<Vec<_>>()
    };
    let before = snapshots();
    for nth in 0..6 {
        assert_eq!(world.request(client, &format!("SET k {nth}")), "OK");
        world.run_for(Duration::from_secs(600));
    }
    assert_eq!(snapshots(), before);
}
