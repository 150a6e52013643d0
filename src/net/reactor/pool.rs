//! Thread pool for blocking and long jobs: a fixed number of named threads, started by the first job.
//! If the system refuses a thread, each later job tries again. While the pool has none, its caller runs the job.
//!
//! A job delivers its own result (through the reactor's inbox), so the pool only runs closures, first in, first out.
//! When the pool is dropped, waiting jobs are dropped and its threads end. A panic in a job ends the process in release
//! builds; in other builds the thread continues and the result is never delivered.
#![expect(
    clippy::disallowed_methods,
    reason = "the one place that starts threads"
)]

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use log::error;
use marline_base::machine::allocator;
use marline_base::pulse;

use super::backend::Job;

/// What a low priority adds to the nice value.
const LOW_PRIORITY: i32 = 5;
/// How long a thread with a low priority runs before it yields.
const SLICE: Duration = Duration::from_micros(700);

/// The stack of a thread, as the standard library chooses it.
const STACK_BYTES: usize = 2 << 20;
/// The stack of a thread that does not recurse. `ulimit -d` also counts the part that is never used.
pub(super) const SMALL_STACK_BYTES: usize = 512 << 10;

/// Starts a thread with a small stack, for work that mostly waits.
///
/// # Panics
/// The system cannot create a thread.
pub fn spawn_waiting(name: &str, work: impl FnOnce() + Send + 'static) {
    let builder = thread::Builder::new().name(name.to_owned());
    let started = builder.stack_size(SMALL_STACK_BYTES).spawn(work);
    started.expect("the system can create a thread");
}

/// A fixed number of threads and one queue.
pub struct Pool {
    name: &'static str,
    shared: Arc<Shared>,
    threads: usize,
    /// The threads that are running.
    started: usize,
    /// Whether the last attempt to start one has failed, which is logged once.
    has_failed: bool,
    stack_bytes: usize,
    has_low_priority: bool,
    is_frugal: bool,
}

struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

struct Queue {
    jobs: VecDeque<Job>,
    closed: bool,
}

impl Pool {
    /// A pool of `threads` threads (at least one), named `name` and a number.
    pub fn new(name: &'static str, threads: usize) -> Self {
        let queue = Mutex::new(Queue {
            jobs: VecDeque::new(),
            closed: false,
        });
        Pool {
            name,
            shared: Arc::new(Shared {
                queue,
                changed: Condvar::new(),
            }),
            threads: threads.max(1),
            started: 0,
            has_failed: false,
            stack_bytes: STACK_BYTES,
            has_low_priority: false,
            is_frugal: false,
        }
    }

    /// The same pool, whose threads yield the processor to others. Only Linux has a priority for each thread.
    pub fn with_low_priority(mut self) -> Self {
        self.has_low_priority = cfg!(target_os = "linux");
        self
    }

    /// The same pool, for jobs that do not recurse. Its threads have small stacks, and keep no freed allocations.
    pub fn frugal(mut self) -> Self {
        self.is_frugal = true;
        self.stack_bytes = SMALL_STACK_BYTES;
        self
    }

    /// Queues `job`.
    pub fn spawn(&mut self, job: Job) {
        while self.started < self.threads {
            if let Err(error) = self.start_thread() {
                if !self.has_failed {
                    error!(
                        "cannot start thread {}-{}: {error}",
                        self.name, self.started
                    );
                }
                self.has_failed = true;
                break;
            }
            self.has_failed = false;
            self.started += 1;
        }
        if self.started == 0 {
            // No later job may come, and a client may wait for this one.
            return run(job);
        }
        self.shared.lock().jobs.push_back(job);
        self.shared.changed.notify_one();
    }

    fn start_thread(&self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let has_low_priority = self.has_low_priority;
        let is_frugal = self.is_frugal;
        let work = move || {
            if has_low_priority {
                // After a failure, the thread only competes with the reactor.
                let _ = rustix::process::nice(LOW_PRIORITY);
                return shared.work_in_slices();
            }
            match is_frugal {
                true => allocator::without_thread_cache(|| shared.work()),
                false => shared.work(),
            }
        };
        let builder = thread::Builder::new().name(format!("{}-{}", self.name, self.started));
        builder.stack_size(self.stack_bytes).spawn(work).map(drop)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut queue = self.shared.lock();
        queue.closed = true;
        queue.jobs.clear();
        drop(queue);
        self.shared.changed.notify_all();
    }
}

fn run(job: Job) {
    if catch_unwind(AssertUnwindSafe(job)).is_err() {
        error!(
            "a job panicked on thread {}",
            thread::current().name().unwrap_or("?")
        );
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`work`](Self::work). Whatever its priority, a running thread keeps its processor until a tick of the
    /// scheduler, often 4 ms later. So it yields, and the reactor waits for one slice at most.
    fn work_in_slices(&self) {
        while let Some(job) = self.next() {
            let mut since = Instant::now();
            let mut on_pulse = || {
                if since.elapsed() >= SLICE {
                    thread::yield_now();
                    since = Instant::now();
                }
            };
            pulse::scope(&mut on_pulse, || run(job));
        }
    }

    fn work(&self) {
        while let Some(job) = self.next() {
            run(job);
        }
    }

    /// Waits for the next job. Returns `None` when the pool is dropped.
    fn next(&self) -> Option<Job> {
        let mut queue = self.lock();
        loop {
            if queue.closed {
                return None;
            }
            if let Some(job) = queue.jobs.pop_front() {
                return Some(job);
            }
            queue = self
                .changed
                .wait(queue)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn thread_of_next_job(pool: &mut Pool) -> thread::Thread {
        let (sender, receiver) = mpsc::channel();
        pool.spawn(Box::new(move || sender.send(thread::current()).unwrap()));
        receiver.recv_timeout(Duration::from_secs(60)).unwrap()
    }

    #[test]
    fn a_job_runs_without_a_thread_and_the_next_one_starts_the_pool() {
        let mut pool = Pool::new("test", 1);
        pool.stack_bytes = isize::MAX as usize / 2;
        assert_eq!(thread_of_next_job(&mut pool).id(), thread::current().id());
        pool.stack_bytes = STACK_BYTES;
        assert_eq!(thread_of_next_job(&mut pool).name(), Some("test-0"));
    }
}
