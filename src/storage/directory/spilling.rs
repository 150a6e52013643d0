//! Spills while shards are loaded. A snapshot from another node or a backup has all its values, and the log those that
//! were written since the last snapshot: they may exceed the memory many times.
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
use crate::topology::map::META;

/// The keys grow by this part of their limit, and of a value file, between two attempts to spill.
const STEP_DIVISOR: usize = 64;
/// A load that exceeds its limit then leaves this part of it free, for the buffers of the node and the gaps that its
/// spills leave: nothing defragments a store while it loads. Keys that fit are not spilled for that.
const SPARE_DIVISOR: usize = 8;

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
    /// By shard: the bytes of memory that spills have freed.
    pub freed: BTreeMap<u16, usize>,
}

fn bytes_of(shard: &Recovery) -> usize {
    shard.store().memory_bytes() - shard.store().free_bytes()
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
            freed: BTreeMap::new(),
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
        let total = |shards: &[Recovery]| shards.iter().map(bytes_of).sum::<usize>();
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
            match self.spill(&mut shards[largest], excess + 2 * step) {
                Ok(true) => {}
                Ok(false) => fruitful.retain(|&it| it != largest),
                Err(error) if is_full(&error) => {
                    log::warn!("cannot write a value file: {error}; further values stay in memory");
                    self.due_bytes = usize::MAX;
                    return Ok(());
                }
                Err(error) => {
                    let reason = format!("cannot write a value file: {error}");
                    return Err(Damage::new("the directory", 0, reason).of_intact_file());
                }
            }
        }
        self.due_bytes = self.kept_bytes.max(total(shards) + step);
        Ok(())
    }

    /// Spills up to so many bytes of a shard. Returns whether it has further values.
    fn spill(&mut self, shard: &mut Recovery, bytes: usize) -> io::Result<bool> {
        let (number, at_ms) = (shard.number(), shard.applied().at_ms);
        let mut search = SpillSearch::new(bytes);
        search.takes_ties = true;
        let search = shard.store_mut().search_spill(search, at_ms);
        let is_fruitful = search.is_fruitful();
        let Some(mut spill) = search.into_spill() else {
            return Ok(false);
        };
        let values = self.value_files(shard)?;
        let name = values.name_for_spill(spill.count());
        let first = name.ids.start;
        values.add_spill(self.files.write_values(name, |it| spill.write(it, first))?);
        let before = shard.store().key_bytes();
        let count = shard.store_mut().finish_spill(&spill, &values);
        *self.freed.entry(number).or_default() += before.saturating_sub(shard.store().key_bytes());
        Ok(is_fruitful && count > 0)
    }

    /// The value files of a shard. Before the first spill of a start, removes those that its snapshot does not need: a
    /// node that fails to start again and again would otherwise fill its disk.
    fn value_files(&self, shard: &Recovery) -> io::Result<Arc<ValueFiles>> {
        let (own, number) = (shard.store().value_files(), shard.number());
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
