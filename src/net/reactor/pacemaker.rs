//! The thread that sends keep-alives while the loop is in a step that cannot send them itself.
//!
//! It has a duplicate of each socket, and shares the state of its encryption. The loop holds the lock while it writes
//! to one of these sockets, and notes whether it has stopped between two messages: only then may the thread add one.
#![expect(
    clippy::disallowed_methods,
    reason = "this thread runs while the loop cannot"
)]

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use super::id::ConnId;
use super::timer::{Nanos, nanos};
use super::transport::Encryption;

/// A connection with a keep-alive.
pub(super) struct Line {
    pub(super) socket: Box<dyn Write + Send>,
    pub(super) encryption: Option<Encryption>,
    pub(super) message: &'static [u8],
    /// Whether everything that was sent ends with a whole message.
    pub(super) is_between: bool,
    /// Whether the socket has taken only a part of a keep-alive: the connection cannot be used any more.
    pub(super) is_broken: bool,
}

impl Line {
    /// Errors are left to the loop, which gets them too.
    fn beat(&mut self) {
        match &self.encryption {
            _ if !self.is_between || self.is_broken => {}
            Some(encryption) => encryption.send(self.message, &mut self.socket),
            None => {
                let written = self.socket.write(self.message);
                self.is_broken = written.is_ok_and(|bytes| bytes < self.message.len());
            }
        }
    }
}

/// What the loop and the thread share. The thread ends with it.
#[derive(Default)]
pub(super) struct Pacemaker {
    lines: Mutex<BTreeMap<ConnId, Line>>,
    /// The number of the work that the loop is doing; 0: it waits.
    work: AtomicU64,
    /// The length of work at which keep-alives end.
    limit: AtomicU64,
}

impl Pacemaker {
    /// Starts the thread, which looks at the loop once in every `interval`.
    pub(super) fn start(interval: Duration) -> Arc<Pacemaker> {
        let pacemaker = Arc::new(Pacemaker::default());
        let weak = Arc::downgrade(&pacemaker);
        let builder = thread::Builder::new()
            .name("keepalive".to_owned())
            .stack_size(super::pool::SMALL_STACK_BYTES);
        if let Err(error) = builder.spawn(move || run(&weak, interval)) {
            log::error!("cannot start the thread for keep-alives: {error}");
        }
        pacemaker
    }

    pub(super) fn lines(&self) -> MutexGuard<'_, BTreeMap<ConnId, Line>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The loop does the work with this number, for which keep-alives are sent up to `limit`; 0: it waits.
    pub(super) fn set_work(&self, work: u64, limit: Nanos) {
        self.limit.store(limit, Ordering::Relaxed);
        self.work.store(work, Ordering::Relaxed);
    }
}

fn run(pacemaker: &Weak<Pacemaker>, interval: Duration) {
    let (mut last, mut lasted) = (0, 0);
    while let Some(it) = pacemaker.upgrade() {
        let work = it.work.load(Ordering::Relaxed);
        lasted = match work != 0 && work == last {
            true => lasted + nanos(interval),
            false => 0,
        };
        if (1..=it.limit.load(Ordering::Relaxed)).contains(&lasted) {
            it.lines().values_mut().for_each(Line::beat);
        }
        last = work;
        drop(it);
        thread::sleep(interval);
    }
}
