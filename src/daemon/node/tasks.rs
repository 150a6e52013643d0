//! The state of [tasks](crate::exec::tasks): the requests that run in slices, or on other threads.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::clients::ticket::Requester;
use crate::reactor::app::App;
use crate::reactor::backend::Background;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::request::OwnedArgs;

/// A request to end some work, which any thread can see.
#[derive(Debug, Clone, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    /// Requests the end.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether the end was requested.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A request whose work continues after its turn. Dropping it cancels that work.
pub struct Task {
    /// When it began.
    pub since: Nanos,
    /// Its words, if its end has to account for them.
    pub args: Option<OwnedArgs>,
    /// Set when it is cancelled, or has timed out.
    pub stop: StopFlag,
}

impl Task {
    /// A task that begins at this time.
    pub fn new(since: Nanos, args: Option<OwnedArgs>) -> Task {
        let stop = StopFlag::default();
        Task { since, args, stop }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.stop.set();
    }
}

/// A group of threads. The work in one does not delay that in the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// Queries of indexes, which divide the spare memory.
    Queries,
    /// Work on long values, which may take all spare memory.
    Values,
}

impl Pool {
    /// Its threads in the reactor.
    pub const fn background(self) -> Background {
        match self {
            Pool::Queries => Background::Requests,
            Pool::Values => Background::Documents,
        }
    }

    /// The number of its threads for trials.
    pub const fn trial_threads(self) -> usize {
        match self {
            Pool::Queries => 2,
            Pool::Values => 1,
        }
    }

    /// The number of its other threads.
    pub const fn regular_threads(self) -> usize {
        self.background().threads() - self.trial_threads()
    }
}

/// The busy threads of a pool.
#[derive(Debug, Clone, Copy, Default)]
pub struct Busy {
    /// Those without the limit of a trial.
    pub regular: usize,
    /// The others.
    pub trials: usize,
}

/// Starts work on another thread.
pub type Start<A> = Box<dyn FnOnce(&mut A, &mut Net<'_, A>)>;

/// Work of [`Pool::Values`] that has no thread yet.
pub struct Queued<A: App> {
    /// The flag of its task.
    pub stop: StopFlag,
    /// Whether a trial has not sufficed for it.
    pub is_long: bool,
    /// Starts it.
    pub start: Start<A>,
}

/// All tasks of a node.
pub struct Tasks<A: App> {
    /// Those whose reply has a ticket.
    pub unanswered: BTreeMap<Requester, Task>,
    /// By pool.
    pub busy: [Busy; 2],
    /// The oldest first.
    pub queue: VecDeque<Queued<A>>,
}

impl<A: App> Default for Tasks<A> {
    fn default() -> Tasks<A> {
        Tasks {
            unanswered: BTreeMap::new(),
            busy: Default::default(),
            queue: VecDeque::new(),
        }
    }
}

impl<A: App> Tasks<A> {
    /// Whether work can start in a pool now. Long work needs a regular thread.
    pub fn has_thread(&self, pool: Pool, is_long: bool) -> bool {
        !self.is_next_trial(pool)
            || !is_long && self.busy[pool as usize].trials < pool.trial_threads()
    }

    /// Whether the next work in a pool is a trial.
    pub fn is_next_trial(&self, pool: Pool) -> bool {
        self.busy[pool as usize].regular >= pool.regular_threads()
    }

    /// The first unanswered task of a connection.
    pub fn first_of(&self, conn: ConnId) -> Option<(&Requester, &Task)> {
        self.unanswered.range(Requester::all_of(conn)).next()
    }

    /// Cancels the tasks of a closed connection.
    pub fn cancel(&mut self, conn: ConnId) {
        let all = Requester::all_of(conn);
        self.unanswered.extract_if(all, |_, _| true).for_each(drop);
    }
}
