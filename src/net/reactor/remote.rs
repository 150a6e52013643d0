//! Calls into the reactor from other threads.
//!
//! Remote calls and job results are appended to one list under a mutex. The first item in an empty list wakes the loop,
//! which takes the whole list once per turn. Items that arrive meanwhile wait for the next turn. Order is kept.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::app::{App, Cx};
use super::backend::Wake;

/// A call from another thread.
type RemoteCall<A> = Box<dyn FnOnce(&mut Cx<'_, A>) + Send>;

/// An item for the reactor's thread.
pub(super) enum Item<A: App> {
    Call(RemoteCall<A>),
    /// The result of the job with this key.
    Finished(usize, Box<dyn Any + Send>),
}

/// Items from other threads, and the function that wakes the reactor.
pub(super) struct Inbox<A: App> {
    items: Mutex<Vec<Item<A>>>,
    wake: Wake,
}

impl<A: App> Inbox<A> {
    pub(super) fn new(wake: Wake) -> Self {
        Inbox {
            items: Mutex::new(Vec::new()),
            wake,
        }
    }

    pub(super) fn put(&self, item: Item<A>) {
        let mut items = self.lock();
        let first = items.is_empty();
        items.push(item);
        drop(items);
        if first {
            (self.wake)();
        }
    }

    /// Swaps the list with an empty one.
    pub(super) fn take(&self, empty: &mut Vec<Item<A>>) {
        std::mem::swap(&mut *self.lock(), empty);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Item<A>>> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle with which other threads run code on the reactor's thread.
pub struct Remote<A: App> {
    inbox: Arc<Inbox<A>>,
}

impl<A: App> Clone for Remote<A> {
    fn clone(&self) -> Self {
        Remote {
            inbox: Arc::clone(&self.inbox),
        }
    }
}

impl<A: App> Remote<A> {
    pub(super) fn new(inbox: Arc<Inbox<A>>) -> Self {
        Remote { inbox }
    }

    /// Runs `call` on the reactor's thread in its next turn, and wakes it. Calls from one thread keep their order.
    /// Calls made after the reactor has finally stopped are not run.
    pub fn call(&self, call: impl FnOnce(&mut Cx<'_, A>) + Send + 'static) {
        self.inbox.put(Item::Call(Box::new(call)));
    }
}
