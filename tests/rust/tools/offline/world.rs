//! Data directories on a simulated disk, written like those of a node: log segments, snapshots and backups.

use std::sync::Arc;

use marline::command::op::{Action, Op, Set, SetAnswer, SetExpiry};
use marline::directory::backup;
use marline::directory::files::{self, Files, Keys};
use marline::directory::identity::{self, Identity};
use marline::directory::loading;
use marline::disk::Disk;
use marline::disk::encryption::{Entropy, Keyring};
use marline::disk::snapshot_file::write::SnapshotWriter;
use marline::disk::wal::ActiveKey;
use marline::disk::wal::writer::Wal;
use marline::shard::Shard;
use marline::shard::meta::Meta;
use marline::shard::recovery::Recovery;
use marline::store::{HashSeed, Stamp};
use marline::tools::check::Check;
use marline::tools::offline::Verdict;
use marline::wire::reply::Reply;
use marline_storage::store::Taker;
use simulation::disk::SimDisk;

pub(crate) const SHARDS: u16 = 3;
pub(crate) const SEED: HashSeed = HashSeed(1, 2);
/// 2026-11-23T20:10:00Z
pub(crate) const AT_MS: u64 = 1_795_464_600_000;
const SEGMENT_BYTES: u64 = 1024;

pub(crate) fn entropy() -> Entropy {
    let mut random = fastrand::Rng::with_seed(11);
    Box::new(move |bytes| random.fill(bytes))
}

/// A keyring with two keys.
pub(crate) fn keyring() -> Keyring {
    let (disk, mut random) = (SimDisk::new(1), entropy());
    let mut keyring = Keyring::create(&disk, "keys", AT_MS, &mut random).unwrap();
    keyring.rotate(&disk, "keys", AT_MS, &mut random).unwrap();
    keyring
}

/// The shards and the data directory of a node.
pub(crate) struct World {
    pub(crate) disk: Arc<SimDisk>,
    pub(crate) backups: Arc<SimDisk>,
    keyring: Option<Keyring>,
    shards: Vec<Shard>,
    wal: Wal,
    at_ms: u64,
}

impl World {
    /// Loads the directory like a node at startup.
    pub(crate) fn start(disk: Arc<SimDisk>, keyring: Option<Keyring>) -> World {
        let shared: Arc<dyn Disk> = Arc::clone(&disk) as Arc<dyn Disk>;
        let names: Vec<String> = disk.contents().into_keys().collect();
        if !names.iter().any(|name| name == files::IDENTITY) {
            let node = "n".repeat(40);
            let identity = Identity {
                shards: SHARDS,
                node,
                seed: SEED,
            };
            identity::write(Arc::clone(&shared), &mut entropy(), &identity).unwrap();
        }
        let shards = identity::read(Arc::clone(&shared)).unwrap().shards;
        let secret = |id| keyring.as_ref()?.secret(id);
        let mut recoveries: Vec<Recovery> = (0..shards)
            .map(|number| Recovery::new(number, SEED))
            .collect();
        for name in names {
            if let Some((shard, _)) = files::parse_snapshot_name(&name) {
                let place = &mut recoveries[usize::from(shard)];
                let disk = Arc::clone(&shared);
                let mut keep = |recovery| *place = recovery;
                loading::load_snapshot(
                    disk,
                    &name,
                    &secret,
                    &|it| Recovery::new(it, SEED),
                    &mut |_, _| {},
                    &mut keep,
                )
                .unwrap();
            }
        }
        let end = loading::replay_log(&*shared, &secret, &mut recoveries, &mut |_, _| {}).unwrap();
        let mut record = Vec::new();
        let mut shards = Vec::new();
        for recovery in recoveries {
            recovery.write_tail(&mut record);
            shards.push(recovery.finish());
        }
        let key = keyring.as_ref().map(Keyring::active);
        let key = key.map(|(id, secret)| ActiveKey { id, secret });
        let wal = Wal::open(shared, key, entropy(), &end, SEGMENT_BYTES).unwrap();
        let backups = Arc::new(SimDisk::new(3));
        let at_ms = AT_MS;
        let mut world = World {
            disk,
            backups,
            keyring,
            shards,
            wal,
            at_ms,
        };
        world.commit(record);
        world
    }

    fn commit(&mut self, mut record: Vec<u8>) {
        for shard in &mut self.shards {
            shard.propose();
            shard.process_ready(Some(&mut record), 1);
        }
        self.wal.append(&record, true).unwrap();
        for shard in &mut self.shards {
            shard.on_persisted(1);
            shard.process_ready(Some(&mut Vec::new()), 2);
            while shard.next_committed().is_some() {
                shard.apply_entry(&mut |_, _, _| {}, &mut |_, _| {});
            }
        }
    }

    /// Sets keys in every shard, in a batch each. Some of them expire.
    pub(crate) fn fill(&mut self, from: u32, to: u32) {
        for number in from..to {
            self.at_ms += 10;
            let (key, value) = (format!("key:{number}"), format!("value {number}"));
            let expiry = match number % 4 {
                0 => SetExpiry::At(self.at_ms + 1_000_000),
                1 => SetExpiry::At(self.at_ms + 5),
                _ => SetExpiry::Clear,
            };
            let action = Action::Set(Set {
                value: value.as_bytes(),
                expiry,
                condition: None,
                answer: SetAnswer::Ok,
            });
            let op = Op {
                db: 0,
                key: key.as_bytes(),
                action,
            };
            let shards = self.shards.len();
            let at = Stamp {
                at_ms: self.at_ms,
                mark: self.at_ms,
            };
            self.shards[number as usize % shards].execute(
                &op,
                at,
                &mut Reply::discarded(&mut Vec::new()),
            );
            self.commit(Vec::new());
        }
    }

    /// Sets the clock ahead. The next write has this time.
    pub(crate) fn set_time(&mut self, at_ms: u64) {
        self.at_ms = at_ms;
    }

    fn write_snapshot(&mut self, name: &str, numbers: &[u16], is_backup: bool) {
        let shards = self.shards.len() as u16;
        let parts = numbers
            .iter()
            .map(|&number| self.shards[usize::from(number)].part());
        let meta = Meta {
            shards,
            parts: parts.collect(),
        };
        let keyring = self.keyring.clone().map(Arc::new);
        let files = Files {
            disk: Arc::clone(&self.disk) as Arc<dyn Disk>,
            backups: Arc::clone(&self.backups) as Arc<dyn Disk>,
            keys: keyring.map(|keyring| Keys {
                disk: Arc::new(SimDisk::new(1)),
                name: "keys".to_owned(),
                keyring,
            }),
            entropy,
            segment_bytes: SEGMENT_BYTES,
            ballast_bytes: 0,
        };
        let mut writer = match is_backup {
            true => backup::create(&files, name, &meta, None, 1, None),
            false => {
                let (disk, key) = (Arc::clone(&files.disk), files.active_key());
                SnapshotWriter::create(disk, name, key, &mut entropy(), &meta.encode())
            }
        }
        .unwrap();
        for &number in numbers {
            let store = self.shards[usize::from(number)].store_mut();
            store.begin_snapshot();
            while !store.advance_snapshot(Taker::Saver, 10) {}
            while store.snapshot_bytes(Taker::Saver) > 0 {
                let block = store.take_snapshot_block(Taker::Saver, 100);
                writer.block(u32::from(number), &block).unwrap();
            }
        }
        writer.finish().unwrap();
    }

    /// Writes a snapshot of a shard. Older snapshots and log segments are kept.
    pub(crate) fn snapshot(&mut self, shard: u16) -> String {
        let index = self.shards[usize::from(shard)].applied().index;
        let name = files::snapshot_name(shard, index);
        self.write_snapshot(&name, &[shard], false);
        name
    }

    pub(crate) fn backup(&mut self, name: &str) {
        let all: Vec<u16> = (0..self.shards.len() as u16).collect();
        self.backup_shards(name, &all);
    }

    /// A backup as the leader of these shards creates it.
    pub(crate) fn backup_shards(&mut self, name: &str, shards: &[u16]) {
        self.write_snapshot(name, shards, true);
    }

    /// Digests of all shards at the latest time in the data.
    pub(crate) fn digests(&self) -> Vec<String> {
        let at_ms = self.shards.iter().map(|shard| shard.applied().at_ms).max();
        let digest = |shard: &Shard| format!("{:016x}", shard.store().digest(at_ms.unwrap()));
        self.shards.iter().map(digest).collect()
    }
}

/// A directory with two snapshots of shard 1, one of shard 0, several log segments and a backup.
pub(crate) fn world(keyring: Option<Keyring>) -> World {
    let mut world = World::start(Arc::new(SimDisk::new(2)), keyring);
    world.fill(0, 20);
    world.snapshot(1);
    world.fill(20, 30);
    world.snapshot(0);
    world.snapshot(1);
    world.backup("monday");
    world.fill(30, 40);
    world
}

/// Runs `marline check`, and returns its result and its output.
pub(crate) fn check(
    disk: &Arc<SimDisk>,
    backups: Option<&Arc<SimDisk>>,
    keyring: Option<&Keyring>,
    is_verbose: bool,
) -> (Verdict, Vec<String>) {
    let mut lines = Vec::new();
    let check = Check {
        disk: Arc::clone(disk) as Arc<dyn Disk>,
        backups: backups.map(|disk| Arc::clone(disk) as Arc<dyn Disk>),
        keyring: keyring.cloned().map(Arc::new),
        seed: SEED,
        is_verbose,
    };
    let verdict = check.run(&mut |line| lines.push(line.to_owned())).unwrap();
    (verdict, lines)
}

/// The digests in the output of `marline check`.
pub(crate) fn digests_in(lines: &[String]) -> Vec<String> {
    let digest = |line: &String| Some(line.split_once("digest ")?.1.to_owned());
    lines.iter().filter_map(digest).collect()
}
