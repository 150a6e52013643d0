//! Strays: keys that a recovered shard has, although the latest layout gives them to a shard that lacks them.
//!
//! Both logs end before the step that has moved such a key. The two shards may be on different machines, so the key is
//! removed from its former owner and saved in a backup, which the operator imports into the running cluster.

use std::collections::BTreeMap;
use std::io;

use crate::command::encode;
use crate::directory::files::Files;
use crate::directory::relocation::Relocation;
use crate::directory::{backup, restore};
use crate::disk::encryption::Keyring;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::databases::Databases;
use crate::store::{HashSeed, Stamp, images};

/// Bytes of the keys that are copied at once.
const BATCH_BYTES: usize = 1 << 20;

/// The misplaced keys of the shards that are behind a move. Those on other nodes are only outlines, without keys.
pub(super) struct Strays<'s> {
    relocation: &'s Relocation,
    shards: &'s [Recovery],
    /// The shards with strays, the latest first: an import without overwriting keeps the first value of a key.
    behind: Vec<u16>,
}

impl<'s> Strays<'s> {
    /// The strays of shards to which the outbox is applied.
    pub(super) fn of(relocation: &'s Relocation, shards: &'s [Recovery]) -> Strays<'s> {
        let behind = relocation.behind_by_age(shards).into_iter().rev().collect();
        Strays {
            relocation,
            shards,
            behind,
        }
    }

    /// The name of the backup for the new cluster with this id.
    pub(super) fn name(cluster: u64) -> String {
        format!("strays-{cluster:016x}.backup")
    }

    /// Adds the changes that give each shard the latest layout, and remove the keys of other shards from it.
    pub(super) fn add_changes(&self, changes: &mut BTreeMap<u16, Vec<u8>>) {
        if self.behind.is_empty() {
            return;
        }
        for (shard, layout) in self.relocation.layouts(self.shards) {
            changes.entry(shard).or_default().extend(layout);
        }
        for &from in &self.behind {
            let own = changes.entry(from).or_default();
            self.relocation
                .for_each_misplaced(self.shards, from, &mut |db, key, _| {
                    images::put(db, key, None, own);
                });
        }
    }

    /// Writes the backup with the strays of the chosen shards, unless there are none.
    pub(super) fn save(
        &self,
        is_chosen: impl Fn(u16) -> bool,
        (files, name): (&Files, &str),
        (format, keyring): (u16, Option<&Keyring>),
    ) -> io::Result<()> {
        let chosen: Vec<u16> = self
            .behind
            .iter()
            .copied()
            .filter(|&it| is_chosen(it))
            .collect();
        let mut part = Recovery::new(0, HashSeed(0, 0)).part(SOLE_REPLICA);
        part.applied.at_ms = self.shards.iter().map(Recovery::at_ms).max().unwrap_or(0);
        for &from in &chosen {
            self.relocation
                .for_each_misplaced(self.shards, from, &mut |_, _, missing| {
                    part.keys += u64::from(missing.is_some());
                });
        }
        if part.keys == 0 {
            return Ok(());
        }
        let meta = Meta {
            shards: 1,
            parts: vec![part],
        };
        let mut writer = backup::create(files, name, &meta, None, format, keyring)?;
        for from in chosen {
            let (mut batch, mut written) = (Vec::new(), Ok(()));
            let seed = self.shards[usize::from(from)].store().seed();
            self.relocation
                .for_each_misplaced(self.shards, from, &mut |db, key, missing| {
                    if let Some((_, entry)) = missing.filter(|_| written.is_ok()) {
                        images::put(db, key, Some(entry), &mut batch);
                    }
                    if batch.len() >= BATCH_BYTES {
                        written = write_batch(&mut writer, &std::mem::take(&mut batch), seed);
                    }
                });
            written.and_then(|()| write_batch(&mut writer, &batch, seed))?;
        }
        writer.finish().map(drop)
    }
}

/// Appends the keys that these images create.
fn write_batch(writer: &mut SnapshotWriter, images: &[u8], seed: HashSeed) -> io::Result<()> {
    let mut store = Databases::new(seed);
    for change in encode::changes(images) {
        store.change(&change, Stamp::committed(0), &mut |_, _, _| {});
    }
    store.begin_snapshot();
    restore::write_blocks(0, &mut store, &mut |tag, block| writer.block(tag, block))
}
