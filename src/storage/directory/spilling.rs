//! Spills while shards are loaded. A snapshot from another node or a backup has all its values, and the log those that
//! were written since the last snapshot: they may exceed the memory many times. So may a single entry of the log, whose
//! short changes load cold values: a [`GrowthLimit`] spills between them, in a start and on a running replica.
//!
//! No snapshot knows these files yet. If the process ends before the next one, its next start removes them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::compaction;
use super::files::{Files, parse_snapshot_name};
use crate::disk::Damage;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::file_bytes_max;
use crate::disk::wal::is_full;
use crate::shard::recovery::Recovery;
use crate::store::cold::search::SpillSearch;
use crate::store::databases::Databases;
use crate::topology::map::META;

/// The keys grow by this part of their limit, and of a value file, between two attempts to spill.
const STEP_DIVISOR: usize = 64;
/// A load that exceeds its limit then leaves this part of it free, for the buffers of the node and the gaps that its
/// spills leave: nothing defragments a store while it loads. Keys that fit are not spilled for that.
const SPARE_DIVISOR: usize = 8;
/// Within a section of the log, the keys may exceed what a load keeps by this part. So keys that fit the limit of the
/// load stay in memory.
const SLACK_DIVISOR: usize = SPARE_DIVISOR - 1;

/// Keeps the keys of loaded shards within a limit.
pub struct LoadSpills {
    files: Files,
    /// The bytes of the keys that an attempt leaves.
    kept_bytes: usize,
    /// The time with which removed files enter the history, if there is one.
    history_ms: Option<u64>,
    /// The value files of a shard whose node is running. Otherwise they are opened.
    given: Option<Arc<ValueFiles>>,
    /// The bytes of the keys at which the next attempt is due.
    due_bytes: usize,
    /// See [`SpillSearch::leaves_expiring_hashes`].
    pub leaves_expiring_hashes: bool,
    /// By shard: the bytes of memory that spills have freed.
    pub freed: BTreeMap<u16, usize>,
    /// The values and chunks that it has replaced by stubs.
    pub values: usize,
    /// The bytes of the values in its files.
    pub value_bytes: usize,
}

/// The limit of one store while committed changes are applied to it, so that nothing can wait for another thread.
pub struct GrowthLimit {
    /// The number of its shard.
    shard: u16,
    /// The bytes of the store that an attempt leaves.
    kept_bytes: usize,
    /// The bytes by which the store may exceed them.
    slack_bytes: usize,
    /// The bytes of the store at which the next attempt is due.
    due_bytes: usize,
    /// The error that has ended its attempts.
    pub error: Option<io::Error>,
}

impl GrowthLimit {
    /// The limit of a store that may grow by `room` bytes, and briefly by `slack_bytes` more.
    pub fn new(shard: u16, store: &Databases, room: isize, slack_bytes: usize) -> GrowthLimit {
        let kept_bytes = bytes_of(store).saturating_add_signed(room);
        GrowthLimit {
            shard,
            kept_bytes,
            slack_bytes,
            // A store that is too large already is not searched before it has grown.
            due_bytes: kept_bytes.max(bytes_of(store)).saturating_add(slack_bytes),
            error: None,
        }
    }

    /// The same limit, whose first attempt follows any growth.
    pub fn due_at_once(mut self, store: &Databases) -> GrowthLimit {
        self.due_bytes = bytes_of(store);
        self
    }

    /// Whether the store has outgrown its limit.
    #[inline]
    pub fn is_due(&self, store: &Databases) -> bool {
        bytes_of(store) > self.due_bytes && self.error.is_none()
    }

    /// Spills values until the store is within its limit, or has no further ones.
    #[cold]
    pub fn relieve(&mut self, spills: &mut LoadSpills, store: &mut Databases, at_ms: u64) {
        while let excess @ 1.. = bytes_of(store).saturating_sub(self.kept_bytes) {
            match spills.spill(self.shard, store, at_ms, excess) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.error = Some(error);
                    break;
                }
            }
        }
        self.due_bytes = self.kept_bytes.max(bytes_of(store)) + self.slack_bytes;
    }
}

/// The memory that the keys of a store use.
pub(super) fn bytes_of(store: &Databases) -> usize {
    store.memory_bytes() - store.free_bytes()
}

fn total(shards: &[Recovery]) -> usize {
    shards.iter().map(|it| bytes_of(it.store())).sum()
}

/// The part of a limit that a load keeps to once it spills.
pub fn without_spare(bytes_max: usize) -> usize {
    bytes_max - bytes_max / SPARE_DIVISOR
}

impl LoadSpills {
    /// Spills for a start, when the keys take more than so many bytes.
    pub fn new(files: Files, bytes_max: usize, history_ms: Option<u64>) -> LoadSpills {
        LoadSpills {
            files,
            kept_bytes: without_spare(bytes_max),
            history_ms,
            given: None,
            due_bytes: bytes_max,
            leaves_expiring_hashes: false,
            freed: BTreeMap::new(),
            values: 0,
            value_bytes: 0,
        }
    }

    /// Spills for one shard of a running node, which begins no other spill of that shard meanwhile.
    pub fn beside(files: Files, kept_bytes: usize, values: Arc<ValueFiles>) -> LoadSpills {
        LoadSpills {
            given: Some(values),
            kept_bytes,
            ..LoadSpills::new(files, kept_bytes, None)
        }
    }

    /// Leaves the spare memory free from the beginning, because an earlier part of the load has spilled.
    pub fn keep_spare(&mut self) {
        self.due_bytes = self.kept_bytes;
    }

    /// Spills values of these shards, if their keys exceed the limit. On a full disk the values stay in memory.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn relieve(&mut self, shards: &mut [Recovery]) -> Result<(), Damage> {
        if self.due_bytes == usize::MAX || total(shards) <= self.due_bytes {
            return Ok(());
        }
        let step = self.kept_bytes.max(file_bytes_max()) / STEP_DIVISOR;
        let mut fruitful =
            Vec::from_iter((0..shards.len()).filter(|&it| shards[it].number() != META));
        while let excess @ 1.. = total(shards).saturating_sub(self.kept_bytes)
            && let Some(&largest) = fruitful
                .iter()
                .max_by_key(|&&it| shards[it].store().key_bytes())
        {
            let shard = &mut shards[largest];
            let at_ms = shard.applied().at_ms;
            match self.spill(shard.number(), shard.store_mut(), at_ms, excess + 2 * step) {
                Ok(true) => {}
                Ok(false) => fruitful.retain(|&it| it != largest),
                Err(error) => return self.fail(&error),
            }
        }
        self.due_bytes = self.kept_bytes.max(total(shards) + step);
        Ok(())
    }

    /// The limit of one of these shards for its next section of the log. `None`: it spills nothing.
    pub fn growth_limit(&self, shards: &[Recovery], number: u16) -> Option<GrowthLimit> {
        let shard = shards.get(usize::from(number))?;
        if self.due_bytes == usize::MAX || shard.number() != number {
            return None;
        }
        // If other shards take the memory, `relieve` spills them after the record.
        let room = self.kept_bytes.saturating_sub(total(shards));
        let slack_bytes = self.kept_bytes.max(file_bytes_max()) / SLACK_DIVISOR;
        Some(GrowthLimit::new(
            number,
            shard.store(),
            room.cast_signed(),
            slack_bytes,
        ))
    }

    /// Ends the spills after an error.
    ///
    /// # Errors
    /// Its cause is not a full disk.
    pub fn fail(&mut self, error: &io::Error) -> Result<(), Damage> {
        if !is_full(error) {
            let reason = format!("cannot write a value file: {error}");
            return Err(Damage::new("the directory", 0, reason).of_intact_file());
        }
        log::warn!("cannot write a value file: {error}; further values stay in memory");
        self.due_bytes = usize::MAX;
        Ok(())
    }

    /// Spills up to so many bytes of a shard. Returns whether it has further values.
    fn spill(
        &mut self,
        number: u16,
        store: &mut Databases,
        at_ms: u64,
        bytes: usize,
    ) -> io::Result<bool> {
        let mut search = SpillSearch::new(bytes);
        search.takes_ties = true;
        search.leaves_expiring_hashes = self.leaves_expiring_hashes;
        let search = store.search_spill(search, at_ms);
        let is_fruitful = search.is_fruitful();
        let Some(mut spill) = search.into_spill() else {
            return Ok(false);
        };
        let values = self.value_files(number, store)?;
        let name = values.name_for_spill(spill.count());
        let first = name.ids.start;
        let file = self.files.write_values(name, |it| spill.write(it, first))?;
        self.value_bytes += file.value_bytes as usize;
        values.add_spill(file);
        let before = store.key_bytes();
        let count = store.finish_spill(&spill, &values);
        self.values += count;
        *self.freed.entry(number).or_default() += before.saturating_sub(store.key_bytes());
        Ok(is_fruitful && count > 0)
    }

    /// The value files of a shard. Before the first spill of a start, removes those that its snapshot does not need: a
    /// node that fails to start again and again would otherwise fill its disk.
    fn value_files(&self, number: u16, store: &Databases) -> io::Result<Arc<ValueFiles>> {
        let own = store.value_files();
        let is_later = self.freed.contains_key(&number);
        if let Some(values) = self.given.as_ref().or(own.filter(|_| is_later)) {
            return Ok(Arc::clone(values));
        }
        let listed = self.files.disk.list()?;
        let values = match own {
            Some(values) => Arc::clone(values),
            None => {
                let opened = ValueFiles::open(&self.files.disk, &listed, number, 0, &|_| None);
                Arc::new(opened.map_err(io::Error::other)?)
            }
        };
        let snapshots = listed.iter().filter_map(|it| parse_snapshot_name(&it.name));
        // An older snapshot may need them.
        if snapshots.filter(|it| it.0 == number).count() <= 1 {
            compaction::retire(&self.files, &values.take_leftovers(), self.history_ms)?;
        }
        Ok(values)
    }
}
