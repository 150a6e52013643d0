//! The engine without a network: its jobs run inline, on a simulated disk.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::sync::Arc;

use marline::command::encode::Change;
use marline::config::Sync;
use marline::directory::files::{Files, parse_snapshot_name};
use marline::directory::identity::Identity;
use marline::directory::{loading, map_file};
use marline::engine::keyspace::Keyspace;
use marline::engine::snapshots::{Policy, QueuedBackup};
use marline::engine::startup::LoadOptions;
use marline::engine::{Engine, Event};
use marline::shard::members::Members;
use marline::shard::recovery::Recovery;
use marline::shard::section::HardState;
use marline::shard::state::NO_REPLICA;
use marline::store::HashSeed;
use marline_storage::store::Taker;
use simulation::disk::SimDisk;

const SHARDS: u16 = 3;
const SEED: HashSeed = HashSeed(1, 2);
const POLICY: Policy = Policy {
    keep_ms: 0,
    log_bytes_max: 1 << 30,
    interval_ms: None,
};

/// Runs all jobs and snapshots to their end, and returns the other events.
fn run(engine: &mut Engine<()>, now: u64) -> Vec<Event<()>> {
    let mut events = Vec::new();
    while let Some(event) = engine.poll(now) {
        match event {
            Event::Run(job) => engine.complete((job.run)(), now),
            Event::Write(write) => engine.complete_write(write.run(), 0),
            Event::ContinueReader(reader, _) => engine.continue_reader(reader, now),
            event => events.push(event),
        }
    }
    events
}

fn loaded() -> Engine<()> {
    let mut engine = Engine::new(Keyspace::new(SHARDS, SEED), SEED);
    let files = Files {
        disk: Arc::new(SimDisk::new(1)),
        backups: Arc::new(SimDisk::new(2)),
        keys: None,
        entropy: || Box::new(|bytes| bytes.fill(7)),
        segment_bytes: 1 << 16,
        ballast_bytes: 1 << 12,
    };
    let options = LoadOptions {
        identity: Identity {
            shards: SHARDS,
            node: "0".repeat(40),
            seed: SEED,
        },
        is_shard_count_given: true,
        is_standalone: true,
        directory: "data".to_owned(),
        address: "127.0.0.1:8001".to_owned(),
        sync: Sync::Always,
        tracking: None,
        hot_bytes_max: None,
        upgraded_version: 0,
        has_tiering: false,
    };
    engine.load(files, options, 0);
    let events = run(&mut engine, 0);
    assert!(
        matches!(events[..], [Event::Loaded(_)]),
        "the directory is new"
    );
    engine
}

#[test]
fn a_backup_that_loses_a_shard_releases_the_others() {
    let mut engine = loaded();
    engine.queue_backup(QueuedBackup {
        keyring: None,
        name: "monday".to_owned(),
        shards: (0..SHARDS).collect(),
        catalog: None,
    });
    engine.tick(1, &POLICY);
    assert!(engine.keyspace.is_snapshotting(SHARDS - 1, Taker::Saver));
    engine.remove_replica(0);
    let events = run(&mut engine, 1);
    let is_failed = |event: &Event<()>| matches!(event, Event::BackupFinished(_, Err(_)));
    assert!(events.iter().any(is_failed), "the backup is incomplete");
    for shard in 0..SHARDS {
        assert!(
            !engine.keyspace.is_snapshotting(shard, Taker::Saver),
            "shard {shard} cannot be saved any more"
        );
    }
}

/// Fills several segments of the log with entries of the first shard.
fn write_segments(engine: &mut Engine<()>) {
    for _ in 0..9 {
        let change = Change::One(map_file::put_text(b"key", &[b'v'; 16_000]));
        engine.keyspace.change(0, &change, 1, &mut engine.changes);
        run(engine, 1);
    }
}

/// The first shard, as the next start would load it.
fn stored(engine: &Engine<()>) -> Recovery {
    let disk = &engine.snapshots.files().unwrap().disk;
    loading::load_shards(disk, &|_| None, &mut |_, _| {})
        .unwrap()
        .shards
        .remove(0)
}

fn begin_snapshot(engine: &mut Engine<()>) {
    write_segments(engine);
    engine.snapshots.queue_all(false);
    engine.tick(1, &POLICY);
}

#[test]
fn the_files_load_while_a_replaced_replica_waits_for_its_snapshot() {
    let mut engine = loaded();
    begin_snapshot(&mut engine);
    run(&mut engine, 1);
    write_segments(&mut engine);
    engine.remove_replica(0);
    engine.keyspace.create_replica(0, 7 << 32 | 1, SEED);
    engine.tick(2, &POLICY);
    run(&mut engine, 2);
    assert_eq!(stored(&engine).replica(), NO_REPLICA);
}

#[test]
fn the_files_load_if_a_replica_is_removed_while_its_snapshot_is_synced() {
    let mut engine = loaded();
    begin_snapshot(&mut engine);
    let (disk, mut is_removed) = (Arc::clone(&engine.snapshots.files().unwrap().disk), false);
    while let Some(event) = engine.poll(1) {
        match event {
            Event::Run(job) => {
                let completion = (job.run)();
                let mut names = disk.list().unwrap().into_iter().map(|it| it.name);
                if !is_removed && names.any(|it| parse_snapshot_name(&it).is_some()) {
                    write_segments(&mut engine);
                    engine.remove_replica(0);
                    is_removed = true;
                }
                engine.complete(completion, 1);
                stored(&engine);
            }
            Event::Write(write) => engine.complete_write(write.run(), 0),
            Event::ContinueReader(reader, _) => engine.continue_reader(reader, 1),
            _ => {}
        }
    }
    assert_eq!(stored(&engine).replica(), NO_REPLICA);
}

#[test]
fn a_base_in_the_log_does_not_revive_a_removed_replica() {
    let (base, mut replica) = (
        Recovery::bootstrap(7, &Members::from_voters(&[7]), Vec::new()),
        Recovery::new(0, SEED),
    );
    replica.apply_base(&base).unwrap();
    let mut tombstone = Recovery::tombstone(0, replica.applied(), HardState::default(), SEED);
    tombstone.apply_base(&base).unwrap();
    assert_eq!(tombstone.replica(), NO_REPLICA);
}
