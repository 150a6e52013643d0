//! One account for all memory of the process, as the kernel counts it.
//!
//! ```text
//!   0                                   room() = 0          spare() = 0            the limit
//!   ├── data, log, and everything else ─────┼── clients, Lua ───┼── replication, logins ──┤
//!                                           └──────────────── the reserve ────────────────┘
//! ```
//!
//! Asking the kernel takes longer than a command. Between two measurements, the account follows the bytes that are
//! requested from the allocator, and it measures again when these have moved by a step. If memory is short, it also
//! measures when much was freed, and the allocator's free pages are returned first.

use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering};

use super::allocator;
use super::usage::{LIMITS_INTERVAL, Memory};
use crate::testing::buggify::{self, Size};

/// The reserve is this part of the limit.
const RESERVE_DIVISOR: usize = 10;
/// It has at least so many bytes, unless that is more than a quarter of the limit.
const RESERVE_BYTES_MIN: usize = 64 << 20;
/// The margin is this part of the reserve.
const MARGIN_DIVISOR: usize = 4;
/// A step is this part of the limit or of the target.
const STEP_DIVISOR: usize = 64;
const STEP_BYTES_MIN: usize = 1 << 20;
/// The step for reports.
const REPORTED_STEP_BYTES: usize = STEP_BYTES_MIN / 4;
/// Steps are so many times shorter while the reserve is in use.
const RESERVE_STEPS: usize = 4;
/// The free pages that the kernel takes back in a few milliseconds. After evictions they are scattered, and each needs
/// a system call that interrupts the other cores.
const QUICKLY_RETURNED_BYTES: usize = 2 << 20;
/// Stands for no limit. It is small enough that sums do not overflow.
const UNLIMITED: usize = 1 << 60;

/// The requested bytes at which an eighth of the reserve is left, as of the last measurement.
static HARD_CEILING: AtomicIsize = AtomicIsize::new(isize::MAX);
/// The same for half of the reserve.
static SPARE_CEILING: AtomicIsize = AtomicIsize::new(isize::MAX);

/// Whether the process survives so many more bytes. This is for copies that cannot wait, and may use the reserve.
pub fn can_take(bytes: usize) -> bool {
    (allocator::requested_bytes() + bytes).cast_signed() <= HARD_CEILING.load(Ordering::Relaxed)
}

/// As [`Account::spare_bytes`], without a new measurement.
#[inline]
pub fn spare_bytes() -> usize {
    let requested = allocator::requested_bytes().cast_signed();
    let spare = within_simulation(SPARE_CEILING.load(Ordering::Relaxed) - requested);
    spare.max(0).cast_unsigned()
}

/// Whether a command may take so many more bytes while it runs; see [`Account::spare`].
pub fn can_spare(bytes: usize) -> bool {
    let spare = spare_bytes();
    // Nothing is measured during the command, so what it has freed must not stay resident.
    if (spare / 8..=spare).contains(&bytes) {
        allocator::return_free_pages();
    }
    bytes <= spare
}

/// Limits spare bytes to those of the simulated node whose turn it is. All such nodes share one allocator.
#[inline(always)]
fn within_simulation(spare: isize) -> isize {
    spare.min(buggify::size(Size::SpareBytes, isize::MAX.cast_unsigned()).cast_signed())
}

/// The result of a measurement.
#[derive(Debug, Clone, Copy)]
struct Measured {
    requested: usize,
    /// [`allocator::freed_bytes`] at that time.
    freed: u64,
    /// The bytes after which the next measurement is due.
    step: usize,
    /// The requested bytes at which the reserve begins.
    ceiling: isize,
    rounding: usize,
    unused: usize,
    is_short: bool,
}

/// The memory that the process may still take, updated between measurements from the requested bytes.
#[derive(Debug)]
pub struct Account {
    /// `None`: the memory is neither limited nor measured, as in simulations.
    limits: Option<Memory>,
    /// When the limits are read again, in nanoseconds of the caller's clock.
    limits_due: u64,
    bytes_max: usize,
    reserve: usize,
    /// The size near which the process keeps few free pages, whatever its limits are.
    target: usize,
    step: usize,
    /// Bytes that are kept free besides the reserve.
    set_aside: usize,
    measured: Cell<Measured>,
}

impl Default for Account {
    fn default() -> Account {
        Account {
            limits: None,
            limits_due: 0,
            bytes_max: UNLIMITED,
            reserve: 0,
            target: UNLIMITED,
            step: UNLIMITED,
            set_aside: 0,
            measured: Cell::new(Measured {
                requested: 0,
                freed: 0,
                step: UNLIMITED,
                ceiling: UNLIMITED.cast_signed(),
                rounding: 0,
                unused: 0,
                is_short: false,
            }),
        }
    }
}

/// The part of a limit that data cannot take.
#[inline]
pub fn reserve_of(bytes_max: usize) -> usize {
    (bytes_max / RESERVE_DIVISOR).max(RESERVE_BYTES_MIN.min(bytes_max / 4))
}

impl Account {
    /// The account of this process.
    pub fn new(limits: Memory) -> Account {
        let mut account = Account::default();
        account.set_limits(limits);
        account
    }

    fn set_limits(&mut self, limits: Memory) {
        (self.limits, self.bytes_max) = (Some(limits), limits.least().min(UNLIMITED));
        self.reserve = reserve_of(self.bytes_max);
        self.set_target(self.target);
    }

    /// Reads the limits of the process again if that is due. Returns whether they have changed.
    #[inline]
    pub fn follow_limits(&mut self, now_nanos: u64) -> bool {
        now_nanos >= self.limits_due && self.read_limits(now_nanos)
    }

    fn read_limits(&mut self, now_nanos: u64) -> bool {
        let Some(known) = self.limits else {
            return false;
        };
        self.limits_due = now_nanos + LIMITS_INTERVAL.as_nanos() as u64;
        let changed = known.changed_limits();
        changed.inspect(|&it| self.set_limits(it)).is_some()
    }

    /// The limit of the resident memory in bytes, which the other processes of a cgroup share.
    pub fn resident_bytes_max(&self) -> usize {
        self.limits.map_or(usize::MAX, |limits| limits.resident)
    }

    /// Sets the size that the process should not exceed by free pages: `maxmemory`; 0: none.
    pub fn set_target(&mut self, bytes: usize) {
        self.target = Some(bytes).filter(|&it| it > 0).unwrap_or(UNLIMITED);
        self.step = (self.bytes_max.min(self.target) / STEP_DIVISOR).max(STEP_BYTES_MIN);
        self.measure();
    }

    /// Keeps so many bytes free besides the reserve, from the next measurement on.
    pub fn set_aside(&mut self, bytes: usize) {
        self.set_aside = bytes;
    }

    /// The bytes that are kept free besides the reserve.
    pub fn set_aside_bytes(&self) -> usize {
        self.set_aside
    }

    /// The lowest limit of the process, in bytes.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Bytes that data may still take. Negative if the reserve is in use.
    #[inline]
    pub fn room(&self) -> isize {
        let requested = allocator::requested_bytes();
        let last = self.measured.get();
        if requested.abs_diff(last.requested) > last.step
            || last.is_short && allocator::freed_bytes() > last.freed + 2 * last.step as u64
        {
            self.measure();
        }
        self.measured.get().ceiling - requested.cast_signed()
    }

    /// The room that a node tries to keep for the writes that arrive while it makes room.
    pub fn margin(&self) -> isize {
        (self.reserve / MARGIN_DIVISOR).cast_signed()
    }

    /// Whether there is less room than that.
    pub fn is_near_limit(&self) -> bool {
        self.room() < self.margin()
    }

    /// Bytes that can still be taken for a while: requests, replies, copies, and the values of scripts.
    #[inline]
    pub fn spare(&self) -> isize {
        within_simulation(self.room() + (self.reserve / 2).cast_signed())
    }

    /// As [`spare`](Self::spare), but at least 0.
    #[inline]
    pub fn spare_bytes(&self) -> usize {
        self.spare().max(0).cast_unsigned()
    }

    /// Whether less than three eighths of the reserve are left, once the `pending` bytes are taken.
    pub fn is_critical(&self, pending: usize) -> bool {
        self.spare() < pending.cast_signed() - (self.reserve / 8).cast_signed()
    }

    /// Whether less than a quarter of the reserve is left, once the `pending` bytes are taken.
    pub fn is_exhausted(&self, pending: usize) -> bool {
        self.spare() < pending.cast_signed() - (self.reserve / 4).cast_signed()
    }

    /// The eighths of the reserve that are left once the `pending` bytes are taken. This decides whether clients are
    /// closed, so it includes what is set aside: a snapshot may be using that for a moment.
    #[inline]
    pub fn eighths_left(&self, pending: usize) -> isize {
        let left =
            self.room() + (self.set_aside + self.reserve).cast_signed() - pending.cast_signed();
        left / (self.reserve / 8).max(1).cast_signed()
    }

    /// The memory that so many of the requested bytes take, with their share of the allocator's rounding.
    pub fn with_rounding(&self, bytes: usize) -> usize {
        let Measured {
            requested,
            rounding,
            ..
        } = self.measured.get();
        bytes + (rounding as u128 * bytes as u128 / requested.max(bytes).max(1) as u128) as usize
    }

    /// Bytes by which the allocator had rounded allocations up at the last measurement.
    pub fn rounding_bytes(&self) -> usize {
        self.measured.get().rounding
    }

    /// Unused bytes in the pages of the allocator that also had allocations, at the last measurement.
    pub fn unused_bytes(&self) -> usize {
        self.measured.get().unused
    }

    /// Whether the process was so near its limit or its target that it should be measured often.
    pub fn is_short(&self) -> bool {
        self.measured.get().is_short
    }

    /// Measures for a report, unless the requested bytes have hardly changed since the last measurement.
    pub fn refresh(&self) {
        if allocator::requested_bytes().abs_diff(self.measured.get().requested)
            > REPORTED_STEP_BYTES
        {
            self.measure();
        }
    }

    /// Asks the allocator and the kernel.
    #[cold]
    pub fn measure(&self) {
        let Some(limits) = &self.limits else { return };
        let (requested, excess) = (allocator::requested_bytes(), allocator::excess());
        let left = || {
            let mut used = Memory::used();
            // Pages that were not touched yet are not resident.
            used.resident = used.resident.max(requested + excess.rounding);
            limits.left_after(&used)
        };
        let mut left_bytes = left();
        let is_short = left_bytes < (self.bytes_max / 2).cast_signed()
            || requested + excess.rounding + excess.free > self.target - self.target / 4;
        let step = match left_bytes < self.reserve.cast_signed() {
            true => self.step / RESERVE_STEPS,
            false => self.step,
        };
        let free_max = match requested + excess.rounding + excess.free > self.target {
            true => step / 2,
            false => 2 * step,
        };
        if is_short && excess.free > free_max {
            // Near the limit, the room depends on it.
            if excess.free > QUICKLY_RETURNED_BYTES && left_bytes > 2 * self.reserve.cast_signed() {
                allocator::begin_returning_free_pages();
            } else {
                allocator::return_free_pages();
                left_bytes = left();
            }
        }
        let kept = (self.reserve + self.set_aside).cast_signed();
        let end = requested.cast_signed().saturating_add(left_bytes);
        HARD_CEILING.store(end - (self.reserve / 8).cast_signed(), Ordering::Relaxed);
        SPARE_CEILING.store(end - (self.reserve / 2).cast_signed(), Ordering::Relaxed);
        self.measured.set(Measured {
            requested,
            freed: allocator::freed_bytes(),
            step,
            ceiling: end - kept,
            rounding: excess.rounding,
            unused: excess.unused,
            is_short,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_a_tenth_but_more_of_a_small_limit() {
        let reserves = [128, 256, 512, 2000].map(|mebibytes| reserve_of(mebibytes << 20) >> 20);
        assert_eq!(reserves, [32, 64, 64, 200]);
    }
}
