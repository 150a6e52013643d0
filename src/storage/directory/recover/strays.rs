//! Strays: keys that a node has, although the latest layout gives them to a shard that lacks them.
//!
//! The log of that shard is lost, or ends before the step that has moved such a key. The two replicas may be on
//! different machines, so the key is saved in a backup, which the operator imports into the running cluster.
//!
//! Invariant: a key has the same value in the strays of all nodes, so they can be imported in any order. Only
//! partial copies have further values, and are imported last.

use std::io;

use crate::command::encode;
use crate::directory::files::Files;
use crate::directory::relocation::{Fate, Relocation};
use crate::directory::{backup, restore};
use crate::disk::encryption::Keyring;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::databases::Databases;
use crate::store::{HashSeed, Stamp, images};

/// Prefix of the names of the backups with partial copies.
pub const PARTIAL_PREFIX: &str = "partial-";
/// Bytes of the keys that are copied at once.
const BATCH_BYTES: usize = 1 << 20;

/// A backup with strays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StrayFile {
    /// From the latest logs of their shards.
    Latest,
    /// From replicas that lack the last entries of their shards.
    Earlier,
    /// From the interrupted copy of a large bundle in a latest log.
    Partial,
    /// From such a copy in a replica that lacks the last entries of its shard.
    EarlierPartial,
}

impl StrayFile {
    /// All of them, in the order of their imports.
    pub const ALL: [StrayFile; 4] = [
        StrayFile::Latest,
        StrayFile::Earlier,
        StrayFile::Partial,
        StrayFile::EarlierPartial,
    ];

    /// Its name in the recovery into the cluster with this id.
    pub fn name(self, cluster: u64) -> String {
        match self {
            StrayFile::Latest => format!("strays-{cluster:016x}.backup"),
            StrayFile::Earlier => format!("strays-{cluster:016x}-earlier.backup"),
            StrayFile::Partial => format!("{PARTIAL_PREFIX}{cluster:016x}.backup"),
            StrayFile::EarlierPartial => format!("{PARTIAL_PREFIX}{cluster:016x}-earlier.backup"),
        }
    }
}

/// Writes the backups with the strays of one node.
pub(super) struct Strays<'s> {
    pub(super) relocation: &'s Relocation,
    pub(super) files: &'s Files,
    /// The id of the new cluster.
    pub(super) cluster: u64,
    /// Format version of the logs.
    pub(super) format: u16,
    /// Encrypts the backups in place of the node's keyring.
    pub(super) keyring: Option<&'s Keyring>,
}

impl Strays<'_> {
    /// Writes a backup with the strays of replicas whose hidden keys are shown, unless there are none.
    pub(super) fn save(&self, file: StrayFile, replicas: &[Recovery]) -> io::Result<()> {
        let fate = match file {
            StrayFile::Latest | StrayFile::Earlier => Fate::Moves,
            StrayFile::Partial | StrayFile::EarlierPartial => Fate::Spare,
        };
        let mut part = Recovery::new(0, HashSeed(0, 0)).part(SOLE_REPLICA);
        for replica in replicas {
            let before = part.keys;
            self.relocation
                .for_each(replica, fate, &mut |_, _, _| part.keys += 1);
            if part.keys > before {
                part.applied.at_ms = part.applied.at_ms.max(replica.at_ms());
            }
        }
        if part.keys == 0 {
            return Ok(());
        }
        let meta = Meta {
            shards: 1,
            parts: vec![part],
        };
        let name = file.name(self.cluster);
        let mut writer = backup::create(self.files, &name, &meta, None, self.format, self.keyring)?;
        for replica in replicas {
            let (mut batch, mut written) = (Vec::new(), Ok(()));
            let seed = replica.store().seed();
            self.relocation
                .for_each(replica, fate, &mut |db, key, entry| {
                    if written.is_ok() {
                        images::put(db, key, Some(entry), &mut batch);
                    }
                    if batch.len() >= BATCH_BYTES {
                        written = self.write_batch(&mut writer, &std::mem::take(&mut batch), seed);
                    }
                });
            written.and_then(|()| self.write_batch(&mut writer, &batch, seed))?;
        }
        writer.finish().map(drop)
    }

    /// Appends the keys that these images create.
    fn write_batch(
        &self,
        writer: &mut SnapshotWriter,
        images: &[u8],
        seed: HashSeed,
    ) -> io::Result<()> {
        let mut store = Databases::new(seed);
        for change in encode::changes(images) {
            store.change(&change, Stamp::committed(0), &mut |_, _, _| {});
        }
        store.begin_snapshot();
        restore::write_blocks(self.files, 0, &mut store, &mut |tag, block| {
            writer.block(tag, block)
        })
    }
}
