//! Turns a backup, or an [earlier state](super::past), into the data directory of a standalone node.
//!
//! ```text
//!   identity := restoring   from now on no node starts here
//!   catalog                 that of the backup; if the directory has users, they stay instead
//!   remove the old data     not backups or unknown files
//!   snapshot-…              copied block by block, so the data need not fit into memory
//!   identity := a new one   from now on a node starts here
//! ```
//!
//! Each step is durable before the next. After a crash, nodes reject the directory and the restore can be repeated.

use std::io;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::directory::formats::{keys_format, layout_format, store_format};
use crate::disk::encryption::Keyring;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{DIRECTORY, Disk};
use crate::shard::members::Members;
use crate::shard::meta::{CONTINUES, Meta, Part, split_block};
use crate::shard::recovery::Recovery;
use crate::shard::section::HardState;
use crate::shard::state::SOLE_REPLICA;
use crate::store::Taker;
use crate::store::databases::Databases;

use super::backup::{self, Backup};
use super::catalog_file;
use super::expansion::{Expansion, Slice};
use super::files::{self, Files, Kind};
use super::identity::{self, Identity};
use super::loading::{CATALOG, LIBRARIES};

/// Entries of a store that are gathered at once for a snapshot, and bytes of its blocks.
const SLICE_ENTRIES: usize = 32;
const BLOCK_BYTES: usize = 256 << 10;

/// A backup that was verified and decrypted.
pub struct Source {
    /// Its directory.
    pub disk: Arc<dyn Disk>,
    /// Its file name.
    pub name: String,
    /// The keyrings of its sections.
    pub keyrings: Vec<Arc<Keyring>>,
    /// What [`backup::read`] has returned.
    pub backup: Backup,
}

/// Replaces the data in `target` by a backup. Returns the names of the files in it that are not Marline's.
///
/// # Errors
/// A disk's, or the backup has changed.
pub fn restore(source: &Source, target: &Files, identity: &Identity) -> io::Result<Vec<String>> {
    replace(target, identity, source.backup.catalog.clone(), || {
        let mut offset = 0;
        for section in &source.backup.sections {
            offset = copy_section(source, offset, section.parts.as_deref(), target)?;
        }
        Ok(())
    })
}

/// As [`restore`], from shards in memory. Each is freed before the next is requested.
///
/// # Errors
/// The disk's.
pub fn restore_shards(
    shards: impl Iterator<Item = io::Result<Recovery>>,
    catalog: Catalog,
    target: &Files,
    identity: &Identity,
) -> io::Result<Vec<String>> {
    replace(target, identity, catalog, || {
        for shard in shards {
            let mut shard = shard?;
            let mut part = shard.part(SOLE_REPLICA);
            part.applied.term = 1;
            part.state = HardState {
                term: 1,
                ..HardState::default()
            };
            let format = store_format(shard.store());
            let writer = create_snapshot(target, identity.shards, &part, format)?;
            shard.store_mut().begin_snapshot();
            write_store(target, writer, shard.number(), shard.store_mut())?;
        }
        Ok(())
    })
}

fn replace(
    target: &Files,
    identity: &Identity,
    mut catalog: Catalog,
    write_snapshots: impl FnOnce() -> io::Result<()>,
) -> io::Result<Vec<String>> {
    let (disk, entropy) = (|| Arc::clone(&target.disk), &mut (target.entropy)());
    // The stored users are newer: the backup may have none, or passwords that were revoked since.
    let stored = catalog_file::read_stored(&target.disk).map_err(io::Error::other)?;
    if !stored.users.is_empty() {
        catalog.users = stored.users;
    }
    identity::begin_restore(disk(), entropy)?;
    catalog_file::write(&target.disk, entropy, &catalog)?;
    let unknown = clear(&*target.disk)?;
    write_snapshots()?;
    identity::end_restore(disk(), entropy, identity)?;
    Ok(unknown)
}

/// Removes the data and the cluster map. Returns the names of unknown files.
fn clear(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let mut unknown = Vec::new();
    for file in disk.list()? {
        match files::kind(&file.name) {
            Kind::Identity | Kind::Catalog => {}
            Kind::Unknown if [files::RECOVERING, files::RECOVERED].contains(&&*file.name) => {
                disk.remove(&file.name)?;
            }
            Kind::Unknown => unknown.push(file.name),
            Kind::Map
            | Kind::Segment
            | Kind::Manifest
            | Kind::Preallocated
            | Kind::Snapshot(..)
            | Kind::Values
            | Kind::Marker
            | Kind::Scrub
            | Kind::Graph
            | Kind::Usage
            | Kind::History
            | Kind::Ballast
            | Kind::Temporary => disk.remove(&file.name)?,
        }
    }
    disk.sync(DIRECTORY)?;
    Ok(unknown)
}

/// Writes a snapshot of each shard of the section at `offset`. Returns the offset of the next section.
fn copy_section(
    source: &Source,
    offset: u64,
    verified: Option<&[Part]>,
    target: &Files,
) -> io::Result<u64> {
    let changed = || io::Error::other(format!("{} has changed since it was verified", source.name));
    let opened = backup::open(&source.disk, &source.name, offset, &source.keyrings);
    let (mut reader, meta) = opened.map_err(io::Error::other)?;
    let meta = Meta::decode(&meta)
        .ok()
        .filter(|meta| Some(&*meta.parts) == verified);
    let parts = meta.ok_or_else(changed)?.parts;
    let of_keys = keys_format(reader.version());
    let mut next = |block: &mut Vec<u8>| reader.next(block).map_err(io::Error::other);
    let mut block = Vec::new();
    let mut tag = next(&mut block)?;
    if let Some(CATALOG | LIBRARIES) = tag {
        tag = next(&mut block)?;
    }
    for part in parts {
        let shard = u32::from(part.shard);
        let layout = source.backup.layouts.get(&part.shard);
        let format = layout.map_or(of_keys, |it| layout_format(it).max(of_keys));
        let mut writer = create_snapshot(target, source.backup.shards, &part, format)?;
        while let Some(of_shard) = tag.filter(|tag| tag & !CONTINUES == shard) {
            writer.block(of_shard, &block)?;
            tag = next(&mut block)?;
        }
        writer.finish()?;
    }
    match tag {
        None => Ok(reader.position()),
        Some(_) => Err(changed()),
    }
}

/// Begins the snapshot of a shard of a standalone node, which has this number of shards.
fn create_snapshot(
    target: &Files,
    shards: u16,
    part: &Part,
    format: u16,
) -> io::Result<SnapshotWriter> {
    let name = files::snapshot_name(part.shard, part.applied.index);
    let parts = vec![Part {
        replica: SOLE_REPLICA,
        members: Members::from_voters(&[SOLE_REPLICA]),
        ..*part
    }];
    let (disk, entropy) = (Arc::clone(&target.disk), &mut (target.entropy)());
    let (key, meta) = (target.active_key(), Meta { shards, parts }.encode());
    // Earlier releases must reject the directory: they would start without the users of its catalog.
    let format = format.max(catalog_file::FORMAT);
    SnapshotWriter::create_with(disk, &name, key, entropy, &meta, (format, 0))
}

/// Writes and publishes the snapshot that the store of the shard `number` has begun.
pub(super) fn write_store(
    files: &Files,
    mut writer: SnapshotWriter,
    number: u16,
    store: &mut Databases,
) -> io::Result<()> {
    write_blocks(files, number, store, &mut |tag, block| {
        writer.block(tag, block)
    })?;
    writer.finish().map(drop)
}

/// Passes the blocks of the snapshot that the store of the shard `number` has begun to `write`, with their tags.
/// They have all values, also the cold ones.
pub(super) fn write_blocks(
    files: &Files,
    number: u16,
    store: &mut Databases,
    write: &mut dyn FnMut(u32, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (mut expansion, mut is_gathered) = (Expansion::begin(store, files), false);
    while !is_gathered || expansion.is_some() {
        let slice = Slice::of(expansion, || next_blocks(store));
        is_gathered |= slice.is_last;
        let expanded = slice.expand()?;
        let blocks = expanded.blocks.into_iter();
        for (tag, block) in blocks.flat_map(|it| split_block(number, it)) {
            write(tag, &block)?;
        }
        expansion = expanded.expansion;
    }
    Ok(())
}

/// The next blocks of the snapshot of a store, and whether they are the last ones.
pub(super) fn next_blocks(store: &mut Databases) -> (Vec<Vec<u8>>, bool) {
    let is_done = store.advance_snapshot(Taker::Saver, SLICE_ENTRIES);
    let mut blocks = store.take_session_blocks();
    while store.snapshot_bytes(Taker::Saver) >= BLOCK_BYTES
        || is_done && store.snapshot_bytes(Taker::Saver) > 0
    {
        blocks.push(store.take_snapshot_block(Taker::Saver, BLOCK_BYTES));
    }
    (blocks, is_done)
}
