//! Limits of this process: it must never be a burden for the node beside it.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

/// Queries that run at the same time; others wait in the node, which also divides the slots among its users.
pub const SLOTS: usize = 6;
/// The nice value: a tenth of a CPU that another process wants as well.
const NICE: i32 = 10;
/// The heartbeat. The node warns of an engine that sends `u`: it was built without optimisation. The newline flushes it.
const HEARTBEAT: &[u8] = if cfg!(debug_assertions) {
    b"u\n"
} else {
    b"\n"
};
/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time between two checks while the memory that the engine shares with the node is nearly used up.
const SHORT_INTERVAL: Duration = Duration::from_millis(5);
/// Bytes that a query may allocate within [`INTERVAL`].
const BURST_BYTES: usize = 256 << 20;
/// Bytes that this process may keep however much the node uses: they are part of the node's reserve.
const IDLE_BYTES: usize = 32 << 20;
/// The exit code when the memory is exceeded.
const EXIT_MEMORY: i32 = 3;
/// The exit code when operations occupy all threads.
const EXIT_STUCK: i32 = 4;
/// Processor time of each thread after which that is the case. Time in which other processes run does not count.
const STUCK_SECONDS: i64 = 5;

/// The slots whose query has ended, but whose thread has not.
static STUCK_SLOTS: AtomicUsize = AtomicUsize::new(0);

/// Waits for the thread of a query that has ended.
pub async fn await_thread<T>(end: impl Future<Output = T>) -> T {
    STUCK_SLOTS.fetch_add(1, Ordering::Relaxed);
    let result = end.await;
    STUCK_SLOTS.fetch_sub(1, Ordering::Relaxed);
    result
}

/// Lowers the priority of this thread and all later ones, and ends the process together with the node.
///
/// # Errors
/// The system's.
pub fn apply() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        use thread_priority::{NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy};

        set_parent_process_death_signal(Some(Signal::KILL))?;
        // A thread with this policy never interrupts the node when it wakes up (sched(7)). With SCHED_IDLE it would
        // get 0.3 % of a busy CPU.
        // Some sandboxes reject the policy; queries work without it.
        let batch = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Batch);
        // The crate's scale goes from 0 for nice 19 to 99 for nice -20.
        let priority = (((19 - NICE) * 99 / 39) as u8)
            .try_into()
            .map_err(io::Error::other)?;
        let thread = thread_priority::thread_native_id();
        if thread_priority::set_thread_priority_and_policy(
            thread,
            ThreadPriority::Crossplatform(priority),
            batch,
        )
        .is_ok()
        {
            return Ok(());
        }
    }
    rustix::process::nice(NICE)?;
    Ok(())
}

/// Starts the thread that sends heartbeats to the node, on the standard output. Call it before [`apply`], so that it
/// also runs on a busy machine, and send the runtime to it afterwards.
///
/// The thread ends the process if it uses more than `memory` bytes, or `with_node` bytes together with the node, or if
/// no thread takes another task or query. DataFusion can neither limit nor cancel some operations, such as a function
/// that returns very long texts.
pub fn start_watchdog(memory: usize, with_node: usize) -> mpsc::Sender<Handle> {
    let (sender, runtimes) = mpsc::channel::<Handle>();
    let tick = move || {
        let node = resident(&std::os::unix::process::parent_id().to_string()).unwrap_or(0);
        let left = with_node.saturating_sub(node).max(IDLE_BYTES);
        let mut own = resident("self").unwrap_or(0);
        if own > memory.min(left) / 2 {
            return_free_pages();
            own = resident("self").unwrap_or(0);
        }
        if own > memory.min(left) {
            let limit = if own > memory {
                "sql-memory"
            } else {
                "the node leaves"
            };
            eprintln!(
                "marline-sql: a query needs more than {limit}, {} MiB",
                memory.min(left) >> 20
            );
            std::process::exit(EXIT_MEMORY);
        }
        if io::stdout().write_all(HEARTBEAT).is_err() {
            // The node has ended.
            std::process::exit(0);
        }
        std::thread::sleep(if left - own < BURST_BYTES {
            SHORT_INTERVAL
        } else {
            INTERVAL
        });
    };
    std::thread::spawn(move || {
        let Ok(runtime) = runtimes.recv() else { return };
        let used_seconds = || clock_gettime(ClockId::ProcessCPUTime).tv_sec;
        loop {
            let deadline = used_seconds() + STUCK_SECONDS * runtime.metrics().num_workers() as i64;
            let probe = runtime.spawn(async {});
            tick();
            while !probe.is_finished() || STUCK_SLOTS.load(Ordering::Relaxed) == SLOTS {
                if used_seconds() > deadline {
                    eprintln!("marline-sql: a query that cannot be cancelled occupies all threads");
                    std::process::exit(EXIT_STUCK);
                }
                tick();
            }
        }
    });
    sender
}

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns free pages to the system now, instead of within ten seconds.
fn return_free_pages() {
    #[cfg(feature = "jemalloc")]
    {
        use tikv_jemalloc_ctl::{Access, AsName, arenas};

        let usual: isize = "opt.dirty_decay_ms\0".name().read().unwrap_or(0);
        for arena in 0..arenas::narenas::read().unwrap_or(0) {
            // A decay time of 0 returns them. An arena that was never used has no settings.
            let name = format!("arena.{arena}.dirty_decay_ms\0");
            let _ = (name.name().write(0_isize)).and_then(|()| name.name().write(usual));
        }
    }
}

/// Bytes of memory that a process uses, without the pages of its program. `None`: the system has no `/proc`.
fn resident(process: &str) -> Option<usize> {
    let text = std::fs::read_to_string(format!("/proc/{process}/statm")).ok()?;
    let pages = |field| text.split(' ').nth(field)?.parse::<usize>().ok();
    Some(pages(1)?.saturating_sub(pages(2)?) * rustix::param::page_size())
}
