//! `--sync 1s`: a crash may lose the writes of the last second, and what is left is a consistent prefix.

use std::time::Duration;

use fastrand::Rng;
use simulation::disk::Crash;

use super::script::line_client;
use super::world::{Client, Disks, World};
use super::{is_full_run, seeds};

const SYNC: [(&str, &str); 1] = [("sync", "1s")];
/// One second, plus the delay of the timer and of the disk.
const LOST_MAX: Duration = Duration::from_millis(1_200);

/// Disks with long segments, because the start of a new segment syncs the previous one.
fn one_segment() -> Disks {
    Disks {
        segment_bytes: 1 << 20,
        ..Disks::plain()
    }
}

/// Writes increasing numbers until a time, and returns when each was acknowledged.
fn write(world: &mut World, client: Client, until: Duration, rng: &mut Rng) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    while world.net.now() < until.as_nanos() as u64 {
        let number = acknowledged.len();
        // The keys are in three shards.
        let text = format!("MSET a {number} b {number}\nAPPEND c ,{number}\n");
        world.send(client, &text);
        assert!(world.lines(client, 2).starts_with("OK\n"));
        acknowledged.push(world.net.now());
        match rng.u8(..20) {
            // The next writes arrive while snapshots are created.
            0 => drop(world.request(client, "BGSAVE")),
            1..10 => world.run_for(Duration::from_millis(rng.u64(..80))),
            _ => {}
        }
    }
    acknowledged
}

/// Counts the numbers that are left. Each must be complete and have all before it.
fn recovered(disks: &Disks, what: &str) -> usize {
    let mut world = World::start_with(disks, &SYNC, 1);
    assert_eq!(world.fatal(), None, "{what}");
    let client = line_client(&mut world);
    let [a, b, c] = ["a", "b", "c"].map(|key| world.request(client, &format!("GET {key}")));
    assert_eq!(a, b, "{what}: MSET over two shards is atomic");
    let appended = c.split(',').skip(1).count();
    let all: String = (0..appended).map(|number| format!(",{number}")).collect();
    assert_eq!(
        c,
        if appended == 0 {
            "(nil)".to_owned()
        } else {
            all
        },
        "{what}"
    );
    let set = a.parse::<usize>().map_or(0, |number| number + 1);
    assert!(
        set == appended || set == appended + 1,
        "{what}: {set} and {appended}"
    );
    appended
}

#[test]
fn a_crash_loses_at_most_the_last_second_and_leaves_a_prefix() {
    let count = if is_full_run() { 200 } else { 25 };
    for seed in seeds(count) {
        let mut rng = Rng::with_seed(seed);
        let disks = one_segment();
        let mut world = World::start_with(&disks, &SYNC, seed);
        let client = line_client(&mut world);
        let until = Duration::from_millis(rng.u64(500..6_000));
        let acknowledged = write(&mut world, client, until, &mut rng);
        let required = world.net.now().saturating_sub(LOST_MAX.as_nanos() as u64);
        let required = acknowledged.iter().filter(|at| **at < required).count();
        for how in [
            Crash::LoseAll,
            Crash::KeepAll,
            Crash::Random(seed),
            Crash::Random(!seed),
        ] {
            let what = format!("seed {seed}, {how:?}");
            let recovered = recovered(&disks.crashed(how), &what);
            assert!(recovered >= required, "{what}: {recovered} of {required}");
        }
    }
}

#[test]
fn an_orderly_stop_loses_nothing() {
    for sync in ["always", "1s", "never"] {
        let mut rng = Rng::with_seed(1);
        let disks = one_segment();
        let mut world = World::start_with(&disks, &[("sync", sync)], 1);
        let client = line_client(&mut world);
        let acknowledged = write(&mut world, client, Duration::from_millis(1_500), &mut rng);
        world.stop();
        assert_eq!(world.fatal(), None);
        let recovered = recovered(&disks.crashed(Crash::LoseAll), sync);
        assert_eq!(recovered, acknowledged.len(), "--sync {sync}");
    }
}

/// Records long enough for the disk thread, so that it is nearly always busy.
#[test]
fn a_busy_disk_is_synced_every_second() {
    let disks = Disks {
        segment_bytes: 16 << 20,
        ..Disks::plain()
    };
    let mut world = World::start_with_on_slow_disk(&disks, &SYNC, Duration::from_millis(200));
    let clients = [(); 2].map(|()| line_client(&mut world));
    world.run_for(Duration::from_secs(3));
    let value = "x".repeat(70_000);
    let (mut written, mut waits) = (Vec::new(), [None; 2]);
    let end = world.net.now() + 8_000_000_000;
    let mut next = 1_000;
    while world.net.now() < end {
        for (client, wait) in clients.iter().zip(&mut waits) {
            match *wait {
                None => {
                    let set = format!("*3\r\n$3\r\nSET\r\n$4\r\n{next}\r\n$70000\r\n{value}\r\n");
                    world.send(*client, &set);
                    *wait = Some(next);
                    next += 1;
                }
                Some(number) if world.received(*client) == "OK\n" => {
                    written.push((world.net.now(), number));
                    *wait = None;
                }
                Some(_) => {}
            }
        }
        world.run_for(Duration::from_millis(1));
    }
    let required = world.net.now() - LOST_MAX.as_nanos() as u64 - 400_000_000;
    let mut restarted = World::start_with(&disks.crashed(Crash::LoseAll), &SYNC, 1);
    let client = line_client(&mut restarted);
    let mut count = 0;
    for (_, number) in written.iter().filter(|(at, _)| *at < required) {
        assert_eq!(
            restarted.request(client, &format!("EXISTS {number}")),
            "1",
            "{number}"
        );
        count += 1;
    }
    assert!(count > 20, "only {count} writes were older than a second");
}
