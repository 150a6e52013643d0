//! The snapshot of a shard that this node no longer holds. Once it is durable, the shard's log entries are removed.

use std::io;
use std::sync::Arc;

use crate::directory::files::{self, Files};
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::shard::meta::{Meta, Part};

/// Gives a tombstone the position of its shard's newest snapshot file, if that is later. A start loads the newest file,
/// and would miss the entries after it. A former replica may have written it, or received it without installing it.
pub(super) fn supersede_files(files: &Files, tombstone: &mut Part) -> io::Result<()> {
    let listed = files.disk.list()?;
    let all = listed
        .iter()
        .filter_map(|it| files::parse_snapshot_name(&it.name));
    let later = all.filter(|it| it.0 == tombstone.shard && it.1 > tombstone.applied.index);
    let Some((shard, index)) = later.max() else {
        return Ok(());
    };
    let name = files::snapshot_name(shard, index);
    let opened = SnapshotReader::open(Arc::clone(&files.disk), &name, &|id| files.secret(id));
    // A damaged file is replaced as well.
    if let Some(part) = opened
        .ok()
        .and_then(|(_, meta)| Meta::decode(&meta).ok()?.parts.pop())
    {
        tombstone.applied = part.applied;
        tombstone.state.term = tombstone.state.term.max(part.applied.term);
    }
    tombstone.applied.index = index;
    Ok(())
}
