//! The engine without a network: its jobs run inline, on a simulated disk.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::sync::Arc;

use marline::config::Sync;
use marline::data::files::Files;
use marline::data::identity::Identity;
use marline::engine::keyspace::Keyspace;
use marline::engine::snapshots::{Policy, QueuedBackup};
use marline::engine::startup::LoadOptions;
use marline::engine::{Engine, Event};
use marline::store::HashSeed;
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
            Event::ContinueSnapshot => engine.continue_snapshot(now),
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
    engine.tick(1, &POLICY, false);
    assert!(engine.keyspace.is_snapshotting(SHARDS - 1));
    engine.remove_replica(0);
    let events = run(&mut engine, 1);
    let is_failed = |event: &Event<()>| matches!(event, Event::BackupFinished(_, Err(_)));
    assert!(events.iter().any(is_failed), "the backup is incomplete");
    for shard in 0..SHARDS {
        assert!(
            !engine.keyspace.is_snapshotting(shard),
            "shard {shard} cannot be saved any more"
        );
    }
}
