//! The job that writes records to the log, on the disk thread or on the node's own.

use std::collections::VecDeque;
use std::io;

use crate::disk::wal::writer::Wal;
use crate::disk::wal::{ActiveKey, is_full};
use crate::shard::section::RecordData;
use crate::testing::failpoint::{self, Point};

use super::{INLINE_BYTES_MAX, Record};

/// A job that writes records.
pub(super) struct WriteJob {
    pub(super) records: VecDeque<Record>,
    /// Whether to sync each record.
    pub(super) sync: bool,
    /// Version of the format that the records may need.
    pub(super) version: u16,
    pub(super) recycle_below: u64,
    pub(super) new_key: Option<Option<ActiveKey>>,
}

/// A job that is short enough for the caller's own thread.
pub struct ShortWrite {
    pub(super) job: WriteJob,
    pub(super) wal: Box<Wal>,
}

impl ShortWrite {
    /// Writes its record. The result is for `Engine::complete_write`.
    pub fn run(self) -> Written {
        self.job.run(self.wal)
    }
}

/// The result of a job that writes records.
pub struct Written {
    pub(super) wal: Box<Wal>,
    /// Records in the log, with the number of their segment.
    pub(super) done: Vec<(u64, Record)>,
    /// Records that are not.
    pub(super) left: VecDeque<Record>,
    /// Whether all of `done` are synced.
    pub(super) is_synced: bool,
    /// Segments below this number are still to be removed; 0: none.
    pub(super) recycle_below: u64,
    pub(super) error: Option<io::Error>,
}

impl WriteJob {
    /// Whether it only copies a few bytes into a file that has space for them.
    #[inline(always)]
    pub(super) fn is_small_copy(&self, wal: &Wal) -> bool {
        let bytes = self.records.iter().map(|record| record.bytes);
        let bytes: usize = bytes.sum();
        !self.sync
            && self.new_key.is_none()
            && self.version <= wal.version()
            && self.recycle_below == 0
            && self.records.len() == 1
            && !self.records[0].must_sync
            && bytes <= INLINE_BYTES_MAX
            && bytes as u64 <= wal.room_in_segment()
    }

    pub(super) fn run(self, mut wal: Box<Wal>) -> Written {
        let mut left = self.records;
        let mut done = Vec::with_capacity(left.len());
        failpoint::reach(Point::RecordsTaken);
        wal.raise_version(self.version);
        let mut error = self.new_key.and_then(|key| wal.set_key(key).err());
        let mut is_synced = false;
        while error.is_none()
            && let Some(mut record) = left.pop_front()
        {
            // An awaited record must not wait for the space of the ones after it.
            let with_sync = self.sync && (record.is_awaited || left.is_empty()) || record.must_sync;
            match (record.payload).with_pieces(|it| wal.append_pieces(it, with_sync)) {
                Ok(segment) => {
                    record.payload = RecordData::default();
                    done.push((segment, record));
                    is_synced = with_sync;
                }
                Err(failure) => {
                    // An empty record that finds no space is dropped: the next record has the same effect.
                    if record.is_awaited || record.must_sync || !is_full(&failure) {
                        left.push_front(record);
                    }
                    error = Some(failure);
                }
            }
        }
        failpoint::reach(Point::RecordsPersisted);
        // Removing segments also helps when there was no space, but hard states must be written again first.
        let can_recycle = !left.iter().any(|record| record.must_sync);
        if self.recycle_below > 0 && can_recycle && error.as_ref().is_none_or(is_full) {
            error = wal.recycle(self.recycle_below).err().or(error);
        }
        Written {
            wal,
            done,
            left,
            is_synced,
            recycle_below: if can_recycle { 0 } else { self.recycle_below },
            error,
        }
    }
}
