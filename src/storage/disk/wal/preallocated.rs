//! Preallocated segments: files with their final length on the disk, ready to become segments of the log.

use std::io;
use std::sync::Arc;

use super::super::{Disk, fill_with_zeros};
use super::{NUMBER_MAX, number_in};
use crate::testing::failpoint::{self, Point};

const PREFIX: &str = "spare-";
/// So many old segments are kept for reuse, however little space there is.
const FILES_MIN: usize = 2;

/// A preallocated segment.
pub struct Preallocated {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// Id of the key that encrypts its old records, 0 for plaintext; `None` if it has none.
    pub(super) key_id: Option<u32>,
}

/// A segment to preallocate, on any thread, while the log is in use.
pub struct PreallocationPlan {
    name: String,
    bytes: u64,
    /// Whether its file exists. It may have old records then, which zeros must replace.
    exists: bool,
    /// Whether it is for long records, whose syncs gain less from written blocks than the zeros would cost.
    pub is_for_bulk: bool,
}

impl PreallocationPlan {
    /// Length of the segment.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Allocates the blocks of the file, as a rule by writing zeros, and syncs it.
    ///
    /// # Errors
    /// The disk's; the file is removed then.
    pub fn make(self, disk: &dyn Disk) -> io::Result<Preallocated> {
        let (name, part) = (&self.name, 0..self.bytes);
        let made = match self.is_for_bulk && !self.exists {
            true => disk.allocate(name, part).and_then(|()| disk.sync(name)),
            false => fill_with_zeros(disk, name, part),
        };
        if let Err(error) = made {
            // If it cannot be removed either, the next process finds it.
            let _ = disk.remove(&self.name);
            return Err(error);
        }
        failpoint::reach(Point::SegmentPreallocated);
        Ok(Preallocated {
            name: self.name,
            bytes: self.bytes,
            key_id: None,
        })
    }
}

/// The preallocated segments of one log.
pub(super) struct Pool {
    disk: Arc<dyn Disk>,
    /// Usual length. A longer record gets a longer segment.
    bytes: u64,
    ready: Vec<Preallocated>,
    /// A file of an earlier process, to be overwritten.
    leftover: Option<String>,
    next: u64,
}

impl Pool {
    /// Keeps one file of an earlier process for reuse and removes the rest.
    pub(super) fn open(disk: Arc<dyn Disk>, bytes: u64) -> io::Result<Pool> {
        let mut pool = Pool {
            bytes,
            ready: Vec::new(),
            leftover: None,
            next: 1,
            disk,
        };
        for file in pool.disk.list()? {
            let Some(number) = number_in(&file.name, PREFIX).filter(|n| *n < NUMBER_MAX) else {
                continue;
            };
            pool.next = pool.next.max(number + 1);
            if pool.leftover.is_none() && file.bytes <= bytes {
                pool.leftover = Some(file.name);
            } else {
                pool.disk.remove(&file.name)?;
            }
        }
        Ok(pool)
    }

    /// Returns true if a segment of the usual length is ready.
    #[inline]
    pub(super) fn is_ready(&self) -> bool {
        self.ready.iter().any(|file| file.bytes == self.bytes)
    }

    /// Length of the longest segment that is ready; 0: there is none.
    #[inline]
    pub(super) fn longest(&self) -> u64 {
        self.ready.iter().map(|file| file.bytes).max().unwrap_or(0)
    }

    /// The bytes of all segments that are ready.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.ready.iter().map(|file| file.bytes).sum()
    }

    /// The number of files that so many bytes allow.
    fn files_max(&self, bytes_max: u64) -> usize {
        FILES_MIN.max(bytes_max.div_ceil(self.bytes) as usize)
    }

    /// Returns true if an old segment should be kept for reuse.
    pub(super) fn has_room(&self, bytes_max: u64) -> bool {
        self.ready.len() < self.files_max(bytes_max)
    }

    /// The position of a segment of the usual length, if there are more of these than so many bytes allow.
    pub(super) fn surplus(&self, bytes_max: u64) -> Option<usize> {
        let mut usual = (0..self.ready.len()).filter(|&at| self.ready[at].bytes == self.bytes);
        usual.nth(self.files_max(bytes_max))
    }

    /// Removes the segments of the usual length beyond so many bytes.
    pub(super) fn trim(&mut self, bytes_max: u64) -> io::Result<()> {
        while let Some(at) = self.surplus(bytes_max) {
            self.disk.remove(&self.ready[at].name)?;
            self.ready.swap_remove(at);
        }
        Ok(())
    }

    /// An unused file name.
    pub(super) fn new_name(&mut self) -> String {
        self.next += 1;
        format!("{PREFIX}{:016x}", self.next - 1)
    }

    pub(super) fn add(&mut self, file: Preallocated) {
        self.ready.push(file);
    }

    /// Takes the shortest segment of at least `needed` bytes, preallocating one if none is ready.
    pub(super) fn take(&mut self, needed: u64) -> io::Result<Preallocated> {
        if self.longest() < needed {
            self.make(needed)?;
        }
        let at = (0..self.ready.len())
            .filter(|&at| self.ready[at].bytes >= needed)
            .min_by_key(|&at| self.ready[at].bytes)
            .expect("one is ready");
        Ok(self.ready.swap_remove(at))
    }

    /// Plans another segment of at least `needed` bytes. It replaces one that was preallocated for a long record and is
    /// still too short.
    pub(super) fn plan(&mut self, needed: u64) -> PreallocationPlan {
        let is_short = |file: &Preallocated| self.bytes < file.bytes && file.bytes < needed;
        let short = self.ready.iter().position(is_short);
        let existing = short.map(|at| self.ready.swap_remove(at).name);
        let existing = existing.or_else(|| self.leftover.take());
        PreallocationPlan {
            exists: existing.is_some(),
            is_for_bulk: false,
            name: existing.unwrap_or_else(|| self.new_name()),
            bytes: self.bytes.max(needed),
        }
    }

    /// Preallocates another segment of at least `needed` bytes.
    pub(super) fn make(&mut self, needed: u64) -> io::Result<()> {
        let made = self.plan(needed).make(&*self.disk)?;
        self.add(made);
        Ok(())
    }

    /// Removes the files whose old records are not encrypted with this key.
    pub(super) fn keep_only(&mut self, key_id: u32) -> io::Result<()> {
        let is_stale = |file: &Preallocated| file.key_id.is_some_and(|id| id != key_id);
        while let Some(at) = self.ready.iter().position(is_stale) {
            self.disk.remove(&self.ready[at].name)?;
            self.ready.swap_remove(at);
        }
        Ok(())
    }
}
