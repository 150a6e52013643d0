//! The snapshots that a recovery writes.

use std::io;
use std::sync::Arc;

use crate::directory::files::{self, Files};
use crate::directory::formats::keys_format;
use crate::directory::restore;
use crate::disk::Disk;
use crate::disk::header::SESSIONS_FORMAT;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;

/// Saves a shard as that of `replica`, on a node with this number of shards and this format of its log.
pub(super) fn write_snapshot(
    files: &Files,
    shard: &mut Recovery,
    replica: u64,
    (shards, format): (u16, u16),
) -> io::Result<()> {
    let name = files::snapshot_name(shard.number(), shard.applied().index);
    write_snapshot_to(files, &files.disk, &name, shard, replica, (shards, format))
}

/// Like [`write_snapshot`], into any file.
pub(super) fn write_snapshot_to(
    files: &Files,
    disk: &Arc<dyn Disk>,
    name: &str,
    shard: &mut Recovery,
    replica: u64,
    (shards, format): (u16, u16),
) -> io::Result<()> {
    let (number, parts) = (shard.number(), vec![shard.part(replica)]);
    let store = shard.store_mut();
    store.begin_snapshot();
    let format = match format >= SESSIONS_FORMAT && store.snapshot_sessions() {
        true => format,
        false => keys_format(format),
    };
    let (disk, entropy, meta) = (
        Arc::clone(disk),
        &mut (files.entropy)(),
        Meta { shards, parts }.encode(),
    );
    let writer =
        SnapshotWriter::create_with(disk, name, files.active_key(), entropy, &meta, (format, 0))?;
    restore::write_store(files, writer, number, store)
}
