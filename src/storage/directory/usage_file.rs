//! The [summary](crate::store::usage_summary) of the usage of keys as a file of the [cache](crate::disk::cache).
//!
//! The meta block has [`TITLE`], one byte for what was recorded, and the time of the summary in eight bytes. The data
//! blocks together have the slots.

use std::io::{self, Read, Write};

use super::cache_file;
use super::files::Files;
use crate::disk::DIRECTORY;
use crate::disk::cache::USAGE;
use crate::disk::wal::is_full;
use crate::shard::recovery::Recovery;
use crate::store::memory::usage::Tracking;
use crate::store::usage_summary::{SavedUsages, UsageSummary};

const TITLE: &[u8] = b"usage";

fn code_of(tracking: Tracking) -> u8 {
    match tracking {
        Tracking::Recency => 0,
        Tracking::Modification => 1,
        Tracking::Frequency { .. } => 2,
    }
}

/// Replaces the file, durably: an older one would let hot keys seem cold. The inner error is the disk's, or it is
/// nearly full.
///
/// # Errors
/// The directory cannot be synced. The process must stop, because other names may have been lost with this one.
pub fn save(files: &Files, summary: &UsageSummary) -> io::Result<io::Result<()>> {
    let code = code_of(summary.tracking);
    let meta = [TITLE, &[code], &summary.at_ms.to_le_bytes()].concat();
    let saved = cache_file::save(files, USAGE, &meta, |out| out.write_all(&summary.slots));
    if saved.is_err() {
        return Ok(saved);
    }
    match files.disk.sync(DIRECTORY) {
        Err(error) if !is_full(&error) => Err(error),
        synced => Ok(synced),
    }
}

/// Reads the file; `None` if it is for another policy.
fn load(files: &Files, tracking: Tracking) -> io::Result<Option<UsageSummary>> {
    let (mut input, [code, at_ms @ ..]) = cache_file::open::<9>(files, USAGE, TITLE)?;
    if code != code_of(tracking) {
        return Ok(None);
    }
    let mut slots = Vec::new();
    input.read_to_end(&mut slots)?;
    Ok(Some(UsageSummary {
        tracking,
        at_ms: u64::from_le_bytes(at_ms),
        slots,
    }))
}

/// Reads the file if there is one, and removes it if it is of no use.
fn take(files: &Files, tracking: Option<Tracking>) -> Option<UsageSummary> {
    files.disk.list().ok()?.iter().find(|it| it.name == USAGE)?;
    let summary = match tracking.map(|it| load(files, it)) {
        Some(Ok(summary)) => summary,
        Some(Err(error)) => {
            log::warn!(
                "cannot use the cache {USAGE} ({error}): eviction learns again which keys are hot"
            );
            None
        }
        None => None,
    };
    if summary.is_none() {
        remove(files);
    }
    summary
}

/// Removes the file, if there is one.
pub fn remove(files: &Files) {
    // After a failure, the next start finds the file again.
    let _ = files.disk.remove(USAGE);
}

/// The usage of the keys in the last entries of a shard's log, which are applied only after an election.
#[derive(Debug)]
pub struct Tail {
    /// The shard.
    pub shard: u16,
    /// The index of the last of these entries.
    pub last_index: u64,
    /// Their keys.
    pub usages: SavedUsages,
}

/// Gives the keys of loaded shards the usage that the policy needs. `None`: the file did not have it.
pub fn restore(
    files: &Files,
    tracking: Option<Tracking>,
    now_ms: u64,
    shards: &mut [Recovery],
) -> Option<Vec<Tail>> {
    let Some(mut summary) = take(files, tracking) else {
        // Loaded keys have the time of a write, which would be misread as a frequency.
        if let Some(frequency @ Tracking::Frequency { .. }) = tracking {
            let empty = UsageSummary::new(frequency, 0);
            shards.iter_mut().for_each(|it| it.restore_usage(&empty));
        }
        return None;
    };
    // The reads between the summary and a crash are unknown, so its keys do not age until the last write.
    let written_ms = shards.iter().map(Recovery::at_ms).max().unwrap_or(0);
    // If the clock was set back, a use in the future would count as one long ago.
    summary.at_ms = summary.at_ms.max(written_ms).min(now_ms);
    let restore = |shard: &mut Recovery| {
        shard.restore_usage(&summary);
        let mut usages = SavedUsages::new(summary.tracking);
        shard.for_each_unapplied_key(&mut |db, key| usages.add(&summary, db, key));
        Tail {
            shard: shard.number(),
            last_index: shard.last_index(),
            usages,
        }
    };
    Some(shards.iter_mut().map(restore).collect())
}
