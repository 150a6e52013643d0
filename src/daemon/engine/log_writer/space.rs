//! Disk space for the log: the next segment and the ballast are allocated before they are needed.
//!
//! ```text
//!   enough ── no segment can be allocated ─▶ full: writes are rejected, the ballast is removed
//!      ▲                                      │ snapshots shorten the log; then another attempt every second
//!      └── segment and ballast allocated ─────┘
//! ```
//!
//! The ballast has the length in the [plan](crate::engine::snapshots::plan): space for snapshots on a full disk.
//!
//! A batch is proposed only if its record has space ([`Engine::room_for`]), so that a batch without space can be
//! rejected before anything of it is done.

use std::io;

use crate::directory::files::BALLAST;
use crate::disk::wal::is_full;
use crate::disk::wal::preallocated::Preallocated;
use crate::disk::wal::writer::Wal;
use crate::disk::{DIRECTORY, Disk};
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};

use super::super::{Engine, Thread};
use super::{Log, Room};

/// Time between two attempts on a full disk.
const RETRY_NANOS: Nanos = 1_000_000_000;
/// A ballast that has been longer than needed by this part, and for so long, is created again.
const SURPLUS_DIVISOR: u64 = 4;
const SURPLUS_NANOS: Nanos = 20_000_000_000;
/// One that is more than so many times as long gives way at once: after a deletion, writes may need its space.
const SHRINK_FACTOR: u64 = 2;

impl Log {
    /// Whether a record of at most `bytes` bytes can be written without allocating space.
    fn has_room(&self, bytes: usize) -> bool {
        let room = self.wal.as_deref().map_or(0, Wal::room);
        bytes as u64 <= room
    }
}

/// Creates the ballast file with `step` bytes, or extends it by as many towards `wanted`. Returns its length.
fn extend_ballast(disk: &dyn Disk, step: u64, wanted: u64) -> io::Result<u64> {
    let files = disk.list()?;
    let ballast = files.iter().find(|file| file.name == BALLAST);
    let length = ballast.map_or(0, |file| file.bytes);
    let next = (length + step).min(wanted);
    if next <= length {
        return Ok(length);
    }
    let extended = (disk.allocate(BALLAST, length..next))
        .and_then(|()| disk.sync(BALLAST))
        .inspect(|()| failpoint::reach(Point::BallastFilled))
        .and_then(|()| disk.sync(DIRECTORY));
    match extended {
        Ok(()) => Ok(next),
        Err(error) if is_full(&error) && length >= step => {
            log::warn!("the disk has no space for another snapshot of {wanted} bytes");
            Ok(wanted)
        }
        Err(error) => {
            // The file may not exist. If it cannot be removed now, the next attempt extends it.
            let _ = disk.remove(BALLAST);
            Err(error)
        }
    }
}

/// The result of an allocation.
struct Allocated {
    segment: Option<Preallocated>,
    /// Whether the segment was to be longer than usual, for one long record.
    is_long: bool,
    /// The length of the ballast, if it was extended.
    outcome: io::Result<Option<u64>>,
}

impl<T: Default + 'static> Engine<T> {
    /// Whether the log, which no job holds, has space for a record of at most `bytes` bytes. If not, space is
    /// allocated: now, or on a full disk at the next attempt.
    pub(in super::super) fn room_for(&mut self, bytes: usize) -> Room {
        let Some(log) = &mut self.log.log else {
            return Room::Enough;
        };
        let is_denied = std::mem::take(&mut log.space.is_denied);
        if log.has_room(bytes) {
            return Room::Enough;
        }
        let is_full = log.space.full_until.is_some();
        // The attempts on a full disk add nothing to a segment that is ready.
        let is_ready = log.wal.as_ref().is_some_and(|it| !it.needs_preallocation());
        if is_denied || is_full && is_ready {
            return Room::None;
        }
        if !is_full {
            self.preallocate(bytes as u64);
        }
        Room::Soon
    }

    /// Rejects writes from now on, and removes the ballast, so that deletes and snapshots can free space.
    pub(in super::super) fn on_disk_full(&mut self, error: &io::Error) {
        let retry_at = self.clock.now + RETRY_NANOS;
        let Some(log) = &mut self.log.log else { return };
        if log.space.full_until.replace(retry_at).is_none() {
            log::error!(
                "disk full ({error}): writes are rejected until there is space; reads and deletes go on"
            );
        }
        self.remove_ballast();
    }

    fn remove_ballast(&mut self) {
        let Some(log) = &mut self.log.log else { return };
        if std::mem::take(&mut log.space.ballast_bytes) > 0 {
            let disk = log.files.disk.clone();
            log.space.is_removing_ballast = true;
            self.defer(
                Thread::Pool,
                move || disk.remove(BALLAST),
                |engine, removed| {
                    if let Some(log) = &mut engine.log.log {
                        log.space.is_removing_ballast = false;
                    }
                    if let Err(error) = removed {
                        log::warn!("cannot remove the ballast file: {error}");
                    }
                },
            );
        }
    }

    /// The bytes of released segments that are kept for reuse now.
    pub(super) fn spare_segment_bytes_max(&self) -> u64 {
        match self.log.is_full() {
            true => 0,
            false => self.snapshots.plan.spare_segment_bytes,
        }
    }

    /// Removes the spare segments that the plan does not want, and a ballast that is longer than it needs.
    pub(in crate::engine) fn release_unplanned_space(&mut self) {
        let (spare_max, wanted) = (
            self.spare_segment_bytes_max(),
            self.snapshots.plan.ballast_bytes,
        );
        let (is_saving, now) = (self.snapshots.is_busy(), self.clock.now);
        let Some(log) = self.log.log.as_mut().filter(|it| it.is_open) else {
            return;
        };
        let has_surplus = (log.wal.as_ref()).is_some_and(|it| it.has_more_spare_than(spare_max));
        // No segment has a lower number than 1.
        log.recycle_below = log.recycle_below.max(has_surplus.into());
        let is_idle = !is_saving && !log.space.is_allocating && log.space.full_until.is_none();
        let is_long = log.space.ballast_bytes > wanted + wanted / SURPLUS_DIVISOR;
        let since = log.space.long_ballast_since.unwrap_or(now);
        log.space.long_ballast_since = is_long.then_some(since);
        let is_far_too_long = log.space.ballast_bytes > SHRINK_FACTOR * wanted;
        if is_idle && (is_far_too_long || is_long && now - since >= SURPLUS_NANOS) {
            self.remove_ballast();
        }
        if has_surplus {
            self.run_log();
        }
    }

    /// Accepts writes again, if they were rejected.
    pub(super) fn accept_writes(&mut self) {
        if let Some(log) = &mut self.log.log
            && log.space.full_until.take().is_some()
        {
            log.space.room_bytes = None;
            log::info!("the disk has space again: writes are accepted");
        }
    }

    /// Allocates the next segment, with room for a record of `bytes` bytes, and the ballast, if they do not exist. Not
    /// while a job holds the log: its records must find space first.
    pub(super) fn preallocate(&mut self, bytes: u64) {
        let is_saving = self.snapshots.is_busy();
        let Some(log) = &mut self.log.log else { return };
        let Some(wal) = log.wal.as_mut().filter(|_| !log.space.is_allocating) else {
            return;
        };
        let needs_segment = wal.needs_preallocation() || wal.room() < bytes;
        // The batch grows while it waits.
        let mut plan = needs_segment.then(|| wal.plan_preallocation(bytes + bytes / 4));
        if let Some(plan) = &mut plan {
            plan.is_for_bulk = self.snapshots.plan.is_moving;
        }
        let step = log.files.ballast_bytes;
        let wanted = step.max(self.snapshots.plan.ballast_bytes);
        // On a full disk, snapshots use the space of the ballast to shorten the log.
        let is_used = is_saving || log.space.is_removing_ballast;
        let needs_ballast = log.space.ballast_bytes < wanted && !is_used;
        if plan.is_none() && !needs_ballast {
            return;
        }
        log.space.is_allocating = true;
        let (disk, segment_bytes) = (log.files.disk.clone(), log.files.segment_bytes);
        let is_long = plan
            .as_ref()
            .is_some_and(|plan| plan.bytes() > segment_bytes);
        let allocate = move || {
            let segment = plan.map(|plan| plan.make(&*disk)).transpose();
            let (segment, outcome) = match segment {
                Ok(segment) if needs_ballast => {
                    (segment, extend_ballast(&*disk, step, wanted).map(Some))
                }
                Ok(segment) => (segment, Ok(None)),
                Err(error) => (None, Err(error)),
            };
            Allocated {
                segment,
                is_long,
                outcome,
            }
        };
        self.defer(Thread::Pool, allocate, Engine::on_allocated);
    }

    fn on_allocated(&mut self, allocated: Allocated) {
        let Some(log) = &mut self.log.log else { return };
        log.space.is_allocating = false;
        log.space.is_denied = allocated.outcome.is_err();
        if allocated.segment.is_some() {
            log.space.next_segment = allocated.segment;
            log.update_wal();
        }
        match allocated.outcome {
            Ok(ballast_bytes) => {
                log.space.ballast_bytes = ballast_bytes.unwrap_or(log.space.ballast_bytes);
                if log.space.ballast_bytes > 0 {
                    self.accept_writes();
                }
                self.run_log();
            }
            // Only an unusually long record finds no space.
            Err(error) if is_full(&error) && allocated.is_long => {}
            Err(error) if is_full(&error) => self.on_disk_full(&error),
            Err(error) => self.fail_disk(&error),
        }
    }
}
