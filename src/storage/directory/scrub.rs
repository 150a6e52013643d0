//! The scrub: verifies the checksums of all value files in turn, because neither a start nor a snapshot reads them.
//!
//! Each file has a share of the period by its size, and is verified when that time has passed. The file `scrub` keeps
//! the position, so a restart continues the round and catches up. Its meta block is `<time> <shard> <id>`.
//!
//! A round goes from the last file to the first one. New files thus cannot keep it from ending.

use std::io;
use std::sync::Arc;

use super::files::{Files, SCRUB};
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::values::ValueFiles;
use crate::disk::values::name::ValueId;

/// How far the scrub has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The end of the share of the last verified file, in Unix milliseconds.
    at_ms: u64,
    /// The shard of that file.
    shard: u16,
    /// Its first id.
    id: ValueId,
}

impl Position {
    /// `None` if the file is missing or invalid.
    fn read(files: &Files) -> Option<Position> {
        let (_, meta) = SnapshotReader::open(Arc::clone(&files.disk), SCRUB, &|_| None).ok()?;
        let mut words = str::from_utf8(&meta).ok()?.split(' ');
        Some(Position {
            at_ms: words.next()?.parse().ok()?,
            shard: words.next()?.parse().ok()?,
            id: words.next()?.parse().ok()?,
        })
    }

    fn write(self, files: &Files) -> io::Result<()> {
        let text = format!("{} {} {}", self.at_ms, self.shard, self.id);
        let (disk, entropy) = (Arc::clone(&files.disk), &mut (files.entropy)());
        SnapshotWriter::create(disk, SCRUB, None, entropy, text.as_bytes())?.finish_as_cache()
    }
}

/// One step of the scrub.
pub struct Step {
    /// The value files of the shards, in the order of their numbers.
    pub shards: Vec<Arc<ValueFiles>>,
    /// The result of the step before; `None` after a start.
    pub position: Option<Position>,
    /// The present time, in Unix milliseconds.
    pub now_ms: u64,
    /// The time for all files.
    pub period_ms: u64,
}

impl Step {
    /// Verifies the next file if it is due, and one that has failed a read. The shards note what is found. Blocks on
    /// the disk.
    pub fn run(&self, files: &Files) -> Position {
        let unreadable = self.shards.iter().find_map(|values| {
            let damage = values.damages().into_iter().find(|it| !it.is_corruption)?;
            Some((values, damage.file))
        });
        if let Some((values, name)) = unreadable {
            values.verify(&files.disk, &name);
        }
        let saved = self.position.or_else(|| Position::read(files));
        let mut position = saved.unwrap_or(Position {
            at_ms: self.now_ms,
            shard: 0,
            id: 0,
        });
        // The clock may have been set back. After a long stop, one round is enough.
        let earliest_ms = self.now_ms.saturating_sub(self.period_ms);
        position.at_ms = position.at_ms.clamp(earliest_ms, self.now_ms);
        let next = self.verify_next(files, position);
        let position = next.unwrap_or(position);
        if (next.is_some() || saved.is_none())
            && let Err(error) = position.write(files)
        {
            log::debug!("cannot save the position of the scrub: {error}");
        }
        position
    }

    /// Verifies the file after `position`, and returns the new position. `None` if no file is due.
    fn verify_next(&self, files: &Files, position: Position) -> Option<Position> {
        let all = Vec::from_iter(self.shards.iter().flat_map(|values| {
            let current = values.current().into_iter();
            current.map(move |file| (values, file))
        }));
        let last = (position.shard, position.id);
        let next = (all.iter()).rfind(|(_, it)| (it.name.shard, it.name.ids.start) < last);
        let (values, file) = next.or(all.last())?;
        let total: u128 = all.iter().map(|(_, it)| u128::from(it.value_bytes)).sum();
        let share_ms = u128::from(self.period_ms) * u128::from(file.value_bytes) / total.max(1);
        let at_ms = position.at_ms + share_ms as u64;
        (at_ms <= self.now_ms).then(|| {
            values.verify(&files.disk, &file.name.text());
            Position {
                at_ms,
                shard: file.name.shard,
                id: file.name.ids.start,
            }
        })
    }
}
