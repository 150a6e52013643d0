//! The state of a node while [`recovery`](super::recovery) loads its data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::snapshots::plan::SavedSize;
use crate::config::Sync;
use crate::directory::files::Files;
use crate::directory::identity::Identity;
use crate::directory::spilling::LoadSpills;
use crate::directory::usage_file::Tail;
use crate::disk::Damage;
use crate::disk::wal::manifest::Snapshots;
use crate::disk::wal::replay::End;
use crate::reactor::timer::Nanos;
use crate::shard::recovery::Recovery;
use crate::store::memory::usage::Tracking;
use crate::topology::map::Map;

/// Progress of loading; threads add to it.
#[derive(Debug, Default)]
pub struct Progress {
    /// Bytes of the files to be read.
    pub bytes_total: AtomicU64,
    /// Bytes that were read.
    pub bytes_read: AtomicU64,
    /// Keys loaded from snapshots.
    pub keys: AtomicU64,
}

impl Progress {
    /// Progress in percent.
    pub fn percent(&self) -> u64 {
        let total = self.bytes_total.load(Ordering::Relaxed).max(1);
        (self.bytes_read.load(Ordering::Relaxed) * 100 / total).min(100)
    }
}

/// How a data directory is loaded.
pub struct LoadOptions {
    /// The identity that a new directory gets.
    pub identity: Identity,
    /// Whether the number of shards was configured: an existing directory must have the same one.
    pub is_shard_count_given: bool,
    /// Whether the node is neither a member of a cluster nor about to become one.
    pub is_standalone: bool,
    /// The data directory, for messages.
    pub directory: String,
    /// The address of the node, for messages.
    pub address: String,
    /// When records are synced.
    pub sync: Sync,
    /// What the eviction policy needs to know about the use of keys, if anything.
    pub tracking: Option<Tracking>,
    /// The memory of the keys above which values are spilled, if there are or may be cold ones.
    pub hot_bytes_max: Option<usize>,
    /// The version that a cluster map has once all members have this release.
    pub upgraded_version: u32,
    /// Whether `tiering-size` is set.
    pub has_tiering: bool,
}

/// What was loaded, beside the shards.
pub struct Loaded {
    /// The identity of the directory.
    pub identity: Identity,
    /// The last cluster map that was stored.
    pub map: Option<Map>,
    /// If the keys have their usage from before the stop: that of the entries which are not applied yet.
    pub usage: Option<Vec<Tail>>,
}

/// The state of a start.
#[derive(Default)]
pub(super) struct Startup {
    pub(super) loading: Option<Loading>,
    /// The first record of a log that could not be begun on a full disk.
    pub(super) unwritten: Option<FirstRecord>,
    pub(super) marked: Option<Marked>,
}

/// The corruption of a value file for which the last process has stopped.
pub(super) struct Marked {
    pub(super) damage: Damage,
    /// Whether the data are loaded nevertheless, because the cluster has not admitted a repair.
    pub(super) is_tolerated: bool,
}

impl Startup {
    pub(super) fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    pub(super) fn progress(&self) -> Option<&Progress> {
        self.loading.as_ref().map(|loading| &*loading.progress)
    }
}

/// Data that are being loaded.
pub(super) struct Loading {
    pub(super) options: LoadOptions,
    pub(super) files: Files,
    pub(super) progress: Arc<Progress>,
    pub(super) started: Nanos,
    /// Number of snapshots that are not loaded yet.
    pub(super) snapshots_left: usize,
    /// By index; `None` until its snapshot is loaded.
    pub(super) shards: Vec<Option<Recovery>>,
    pub(super) map: Option<Map>,
    /// The first damage in a snapshot.
    pub(super) damage: Option<Damage>,
    pub(super) usage: Option<Vec<Tail>>,
    /// By shard: the size of its loaded snapshot.
    pub(super) sizes: BTreeMap<u16, SavedSize>,
    /// Set if values are spilled while they are loaded.
    pub(super) spilling: Option<Spilling>,
}

/// The spills of a start.
pub(super) struct Spilling {
    /// The memory of all keys.
    pub(super) bytes_max: usize,
    /// The time with which removed files enter the history, if there is one.
    pub(super) history_ms: Option<u64>,
    /// Whether the stored map has a member of the last release.
    pub(super) leaves_expiring_hashes: bool,
    /// The shards whose snapshots were loaded with spills.
    pub(super) shards: BTreeSet<u16>,
}

impl Spilling {
    /// The spills for shards that have this part of the memory.
    pub(super) fn of_part(&self, files: &Files, part: u64, of: u64) -> LoadSpills {
        let bytes_max = self.bytes_max as u128 * u128::from(part) / u128::from(of.max(1));
        let mut spills = LoadSpills::new(files.clone(), bytes_max as usize, self.history_ms);
        spills.leaves_expiring_hashes = self.leaves_expiring_hashes;
        spills
    }

    /// The spills for the replay of the log.
    pub(super) fn of_replay(&self, files: &Files) -> LoadSpills {
        let mut spills = self.of_part(files, 1, 1);
        if !self.shards.is_empty() {
            spills.keep_spare();
        }
        spills
    }
}

/// The first record of the new segment.
pub(super) struct FirstRecord {
    pub(super) files: Files,
    /// Name of the node.
    pub(super) node: String,
    pub(super) end: End,
    /// The snapshots that the log continues.
    pub(super) snapshots: Snapshots,
    /// Version of the format.
    pub(super) version: u16,
    pub(super) payload: Vec<u8>,
    pub(super) number: u64,
    pub(super) last_indices: Vec<(u16, u64)>,
}
