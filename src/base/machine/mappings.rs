//! Keeps the process within the kernel's limit on the number of its mappings, `vm.max_map_count`.
//!
//! Under `ulimit -d` or `-v`, jemalloc returns free pages by unmapping them, and each hole splits a mapping. At the
//! limit no thread starts, and pages that cannot be unmapped are lost. So while three quarters of the mappings are in
//! use, free pages stay with the allocator, which uses them again. They count as used memory.
//!
//! The allocator cannot tell which free runs would leave holes. If they are many, it returns them over ten seconds, as
//! it does by itself, and a thread stops that in time.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use super::allocator;

const STACK_BYTES: usize = 256 << 10;
/// The time between two counts. Within it, the allocator returns a hundredth of the pages that were just freed.
const USUAL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two counts while the allocator has more free runs than mappings are left.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two counts while it returns no pages. Counting that many mappings takes some milliseconds.
const LONG_INTERVAL: Duration = Duration::from_secs(5);

/// The mappings that the process may have; unset if the allocator does not unmap.
static BUDGET: OnceLock<usize> = OnceLock::new();
/// The holes that may be added until the next count. It is locked while pages are returned: a count would miss those
/// that are admitted, but not unmapped yet.
static HOLES_LEFT: Mutex<usize> = Mutex::new(0);

fn holes_left() -> MutexGuard<'static, usize> {
    HOLES_LEFT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the thread, if the allocator unmaps its free pages.
#[expect(
    clippy::disallowed_methods,
    reason = "no result depends on this thread"
)]
pub fn guard() {
    if !allocator::unmaps_free_pages() {
        return;
    }
    let text = fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    let Ok(limit) = text.trim().parse::<usize>() else {
        return;
    };
    let budget = *BUDGET.get_or_init(|| limit / 4 * 3);
    let watch = move || {
        loop {
            thread::sleep(regulate(budget));
        }
    };
    let thread = thread::Builder::new().name("mappings".to_owned());
    if let Err(error) = thread.stack_size(STACK_BYTES).spawn(watch) {
        log::warn!("cannot start the thread that counts the memory mappings: {error}");
    }
}

/// Pauses or resumes the allocator's own returning of pages. Returns the time until the next call.
fn regulate(budget: usize) -> Duration {
    let mut holes_left = holes_left();
    let runs = allocator::runs();
    // Each mapping has a run that is in use. Without a free descriptor, nothing is known.
    let counted = (runs.used >= budget).then(|| count().unwrap_or(budget));
    let left = counted.map(|it| budget.saturating_sub(it));
    *holes_left = left.unwrap_or(0);
    let keeps = left == Some(0);
    let has_changed = allocator::keep_free_pages(keeps);
    drop(holes_left);
    match has_changed {
        true if keeps => log::warn!(
            "free memory is not returned, because the process has {budget} mappings: raise vm.max_map_count and restart"
        ),
        // The allocator's own thread has stopped until further pages are freed.
        true => allocator::return_free_pages(),
        false => {}
    }
    match left {
        Some(0) => LONG_INTERVAL,
        Some(left) if runs.free > left => SHORT_INTERVAL,
        _ => USUAL_INTERVAL,
    }
}

fn count() -> Option<usize> {
    let lines = BufReader::new(File::open("/proc/self/maps").ok()?).split(b'\n');
    Some(lines.map_while(Result::ok).count())
}

/// Calls `purge` with whether all free pages may be returned at once.
#[cfg(feature = "jemalloc")]
pub(super) fn admit_holes<T>(purge: impl FnOnce(bool) -> T) -> T {
    let Some(&budget) = BUDGET.get() else {
        return purge(true);
    };
    let mut left = holes_left();
    let runs = allocator::runs();
    let fits = runs.free < *left;
    if fits {
        *left -= runs.free;
    }
    purge(fits || runs.used < budget)
}
