//! The allocator of the binary: what it has handed out, what that takes, and returning the rest to the system.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use cap::Cap;

/// The allocator of the binary.
#[cfg(feature = "jemalloc")]
pub type Allocator = tikv_jemallocator::Jemalloc;
/// The allocator of the binary.
#[cfg(not(feature = "jemalloc"))]
pub type Allocator = std::alloc::System;

/// Its name in `INFO`.
pub const NAME: &str = match cfg!(feature = "jemalloc") {
    true => "jemalloc",
    false => "system",
};

/// The variables with which allocators keep no address space that they do not use. They read them before `main`.
pub const SPARING_VARIABLES: [(&str, &str); 2] = [
    (
        "_RJEM_MALLOC_CONF",
        "retain:false,narenas:1,max_background_threads:1",
    ),
    ("MALLOC_ARENA_MAX", "1"),
];

static ALLOCATOR: OnceLock<&'static Cap<Allocator>> = OnceLock::new();

/// What the allocator holds besides the requested bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Excess {
    /// Bytes by which it has rounded allocations up: as much as a quarter of each.
    pub rounding: usize,
    /// Bytes of free pages that it has not returned yet.
    pub free: usize,
    /// Unused bytes in pages that also have allocations.
    pub unused: usize,
}

/// The allocations of one size that share pages.
#[derive(Debug, Clone, Copy)]
pub struct SizeClass {
    /// The size to which they are rounded up.
    pub bytes: usize,
    /// The bytes of all of them.
    pub used_bytes: usize,
    /// The bytes of their pages.
    pub page_bytes: usize,
}

/// The numbers of the allocator's runs of consecutive pages.
#[derive(Debug, Clone, Copy, Default)]
pub struct Runs {
    /// Those that have allocations.
    pub used: usize,
    /// The free ones that it has not returned.
    pub free: usize,
}

/// Registers the global allocator, which counts the requested bytes. The binary declares it: a library that did would
/// force it on every program that only wants the client.
pub fn register(allocator: &'static Cap<Allocator>) {
    ALLOCATOR.get_or_init(|| allocator);
}

/// Turns transparent huge pages off for this process and its children. The kernel would otherwise fill up the pages
/// that the allocator has returned, and the process would grow while it is idle.
pub fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        log::debug!("cannot turn off transparent huge pages: {error}");
    }
}

/// Bytes that were requested and are not freed; 0 if no allocator is registered.
#[inline]
pub fn requested_bytes() -> usize {
    ALLOCATOR.get().map_or(0, |allocator| allocator.allocated())
}

/// Bytes that this thread has freed so far. The allocator of the C library reports nothing.
pub fn freed_bytes() -> u64 {
    #[cfg(feature = "jemalloc")]
    if ALLOCATOR.get().is_some() {
        return jemalloc::FREED
            .with(|counter| counter.map_or(0, tikv_jemalloc_ctl::thread::ThreadLocal::get));
    }
    0
}

/// Asks the allocator, which takes some tens of microseconds. The allocator of the C library reports nothing.
pub fn excess() -> Excess {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(excess)) = ALLOCATOR.get().map(|_| jemalloc::excess()) {
        return excess;
    }
    Excess::default()
}

/// The size classes in ascending order, as of the last call of [`excess`]. The allocator of the C library reports none.
pub fn size_classes() -> Vec<SizeClass> {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(classes)) = ALLOCATOR.get().map(|_| jemalloc::size_classes()) {
        return classes;
    }
    Vec::new()
}

/// Calls `run` while this thread keeps no freed allocations for itself.
pub fn without_thread_cache<T>(run: impl FnOnce() -> T) -> T {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(true)) = ALLOCATOR.get().map(|_| jemalloc::set_thread_cache(false)) {
        let result = run();
        if let Err(error) = jemalloc::set_thread_cache(true) {
            log::warn!("cannot enable the cache of the allocator again: {error}");
        }
        return result;
    }
    run()
}

/// The bytes that jemalloc gives to an allocation of so many: it has four sizes in each doubling.
#[inline]
pub fn rounded(bytes: usize) -> usize {
    const STEP_BYTES_MIN: usize = 16;
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(STEP_BYTES_MIN))
}

/// Asks the allocator, which takes about a tenth of a millisecond. The allocator of the C library reports nothing.
pub(super) fn runs() -> Runs {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(runs)) = ALLOCATOR.get().map(|_| jemalloc::runs()) {
        return runs;
    }
    Runs::default()
}

/// Whether each run that the allocator returns is unmapped, as with the [`SPARING_VARIABLES`].
pub(super) fn unmaps_free_pages() -> bool {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(retains)) = ALLOCATOR.get().map(|_| jemalloc::retains()) {
        return !retains;
    }
    false
}

/// Stops or resumes the returning of free pages within ten seconds. Allocations of 8 MiB or more are always returned.
/// Returns whether that is a change.
#[cfg_attr(not(feature = "jemalloc"), expect(unused_variables))]
pub(super) fn keep_free_pages(keeps: bool) -> bool {
    #[cfg(feature = "jemalloc")]
    if let Some(Ok(has_kept)) = ALLOCATOR.get().map(|_| jemalloc::pause_decay(keeps)) {
        return has_kept != keeps;
    }
    false
}

/// Returns free pages to the system now, instead of within ten seconds, as far as the [mappings](super::mappings)
/// suffice.
pub fn return_free_pages() {
    #[cfg(feature = "jemalloc")]
    if ALLOCATOR.get().is_some()
        && let Err(error) = super::mappings::admit_holes(jemalloc::purge)
    {
        log::warn!("cannot return free memory to the system: {error}");
    }
}

/// As [`return_free_pages`], on a thread of its own, unless one is doing that already.
#[expect(
    clippy::disallowed_methods,
    reason = "no result depends on this thread"
)]
pub fn begin_returning_free_pages() {
    const STACK_BYTES: usize = 256 << 10;
    static IS_RUNNING: AtomicBool = AtomicBool::new(false);
    let run = || {
        return_free_pages();
        IS_RUNNING.store(false, Ordering::Relaxed);
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    if !IS_RUNNING.swap(true, Ordering::Relaxed) && thread.spawn(run).is_err() {
        run();
    }
}

#[cfg(feature = "jemalloc")]
mod jemalloc {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tikv_jemalloc_ctl::{Access, AsName, Name, Result, arenas, epoch, stats, thread};

    thread_local! {
        pub(super) static FREED: Option<thread::ThreadLocal<u64>> = thread::deallocatedp::read().ok();
    }

    /// The number that stands for the sum of all arenas.
    const ALL: u32 = 4096;

    static IS_PAUSED: AtomicBool = AtomicBool::new(false);

    fn read<T: Copy>(name: &str) -> Result<T>
    where
        Name: Access<T>,
    {
        name.name().read()
    }

    pub(super) fn excess() -> Result<super::Excess> {
        // Other threads allocate and free meanwhile.
        let before = super::requested_bytes();
        epoch::advance()?;
        let requested = before.max(super::requested_bytes());
        let (allocated, active) = (stats::allocated::read()?, stats::active::read()?);
        Ok(super::Excess {
            rounding: allocated.saturating_sub(requested),
            free: stats::resident::read()?.saturating_sub(active + stats::metadata::read()?),
            unused: active.saturating_sub(allocated),
        })
    }

    pub(super) fn size_classes() -> Result<Vec<super::SizeClass>> {
        let count: u32 = "arenas.nbins\0".name().read()?;
        let class = |bin: u32| {
            let bytes: usize = read(&format!("arenas.bin.{bin}.size\0"))?;
            let slabs: usize = read(&format!("stats.arenas.{ALL}.bins.{bin}.curslabs\0"))?;
            Ok(super::SizeClass {
                bytes,
                used_bytes: bytes
                    * read::<usize>(&format!("stats.arenas.{ALL}.bins.{bin}.curregs\0"))?,
                page_bytes: slabs * read::<usize>(&format!("arenas.bin.{bin}.slab_size\0"))?,
            })
        };
        (0..count).map(class).collect()
    }

    /// Returns whether the cache was enabled before.
    pub(super) fn set_thread_cache(is_enabled: bool) -> Result<bool> {
        "thread.tcache.enabled\0".name().update(is_enabled)
    }

    pub(super) fn runs() -> Result<super::Runs> {
        epoch::advance()?;
        let large = |count: &str| read::<u64>(&format!("stats.arenas.{ALL}.large.{count}\0"));
        let mut runs = super::Runs {
            used: large("nmalloc")?.saturating_sub(large("ndalloc")?) as usize,
            free: 0,
        };
        let bins: u32 = "arenas.nbins\0".name().read()?;
        for bin in 0..bins {
            runs.used += read::<usize>(&format!("stats.arenas.{ALL}.bins.{bin}.curslabs\0"))?;
        }
        // The runs of later classes have 8 MiB or more, so they are few.
        const CLASSES: u32 = 40;
        for class in 0..CLASSES {
            runs.free += read::<usize>(&format!("stats.arenas.{ALL}.extents.{class}.ndirty\0"))?;
        }
        Ok(runs)
    }

    pub(super) fn retains() -> Result<bool> {
        "opt.retain\0".name().read()
    }

    /// The number of the arena for allocations of 8 MiB or more. The others precede it.
    fn huge_arena() -> Result<u32> {
        "opt.narenas\0".name().read()
    }

    /// The setting of an arena for the time in which it returns free pages. One that was never used has none.
    fn decay_of(arena: u32) -> String {
        format!("arena.{arena}.dirty_decay_ms\0")
    }

    /// The decay time that an arena should have now.
    fn wanted_decay(arena: u32) -> Result<isize> {
        const NEVER: isize = -1;
        match IS_PAUSED.load(Ordering::Relaxed) && arena < huge_arena()? {
            true => Ok(NEVER),
            false => "opt.dirty_decay_ms\0".name().read(),
        }
    }

    /// Returns whether the decay was paused before.
    pub(super) fn pause_decay(is_paused: bool) -> Result<bool> {
        let was_paused = IS_PAUSED.swap(is_paused, Ordering::Relaxed);
        for arena in 0..huge_arena()? {
            let wanted = wanted_decay(arena)?;
            // Each change begins the time again.
            if read::<isize>(&decay_of(arena)).is_ok_and(|it| it != wanted && it != 0) {
                decay_of(arena).name().write(wanted)?;
            }
        }
        Ok(was_paused)
    }

    /// An arena whose decay time is set to 0 returns all of its free pages.
    pub(super) fn purge(includes_small: bool) -> Result<()> {
        let first = if includes_small { 0 } else { huge_arena()? };
        for arena in first..arenas::narenas::read()? {
            let name = decay_of(arena);
            if name.name().write(0_isize).is_ok() {
                name.name().write(wanted_decay(arena)?)?;
            }
        }
        Ok(())
    }
}
