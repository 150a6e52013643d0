//! Earlier states of shards as a section of a [backup].

use std::io;

use crate::directory::backup;
use crate::directory::files::Files;
use crate::directory::formats::store_format;
use crate::directory::restore::write_blocks;
use crate::disk::encryption::Keyring;
use crate::disk::header::MOVES_FORMAT;
use crate::disk::wal::SEGMENT_BYTES;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;

/// Space that a backup of earlier states leaves for the log. A shorter backup leaves as much as it takes.
const FREE_BYTES_MIN: u64 = 2 * SEGMENT_BYTES;

/// Writes and publishes a section without a catalog from shards in memory, of a cluster that had `count` shards.
///
/// # Errors
/// The disk's, or it is nearly full: the node would then remove the history from which the shards were built.
pub fn write(
    files: &Files,
    name: &str,
    count: u16,
    shards: Vec<Recovery>,
    keyring: Option<&Keyring>,
) -> io::Result<()> {
    let meta = Meta {
        shards: shards
            .iter()
            .map(|it| it.number() + 1)
            .fold(count, u16::max),
        parts: shards.iter().map(|it| it.part(it.replica())).collect(),
    };
    let format = shards
        .iter()
        .map(|it| store_format(it.store()))
        .fold(MOVES_FORMAT, u16::max);
    let mut writer = backup::create(files, name, &meta, None, format, keyring)?;
    let mut written = 0;
    for mut shard in shards {
        shard.store_mut().begin_snapshot();
        write_blocks(
            files,
            shard.number(),
            shard.store_mut(),
            &mut |tag, block| {
                let free = files.backups.free_bytes().unwrap_or(u64::MAX);
                written += block.len() as u64;
                match free >= block.len() as u64 + FREE_BYTES_MIN.min(written) {
                    true => writer.block(tag, block),
                    false => Err(io::Error::other(
                        "the disk lacks the space for a copy of the earlier keys; enlarge it, or use marline restore --until \
                     with a directory on another disk",
                    )),
                }
            },
        )?;
    }
    writer.finish().map(drop)
}
