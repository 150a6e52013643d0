//! Batches for a thread that sleeps in a poll.

use std::sync::{Arc, Mutex};

use mio::Waker;

use super::lock;

pub(super) struct Mailbox<T> {
    state: Mutex<State<T>>,
    waker: Arc<Waker>,
}

struct State<T> {
    items: Vec<T>,
    /// The receiver is in a poll that may wait, and has not been woken.
    is_sleeping: bool,
}

impl<T> Mailbox<T> {
    pub(super) fn new(waker: Arc<Waker>) -> Mailbox<T> {
        let state = Mutex::new(State {
            items: Vec::new(),
            is_sleeping: false,
        });
        Mailbox { state, waker }
    }

    /// Moves `items` into the box.
    pub(super) fn put(&self, items: &mut Vec<T>) {
        if items.is_empty() {
            return;
        }
        let mut state = lock(&self.state);
        state.items.append(items);
        let was_sleeping = std::mem::take(&mut state.is_sleeping);
        drop(state);
        if was_sleeping && let Err(error) = self.waker.wake() {
            log::warn!("cannot wake a thread: {error}");
        }
    }

    pub(super) fn is_sleeping(&self) -> bool {
        lock(&self.state).is_sleeping
    }

    /// Before the receiver's poll. If this returns true, the next item ends its wait.
    pub(super) fn may_sleep(&self) -> bool {
        let mut state = lock(&self.state);
        state.is_sleeping = state.items.is_empty();
        state.is_sleeping
    }

    /// After the receiver's poll: appends all items to `into`.
    pub(super) fn take(&self, into: &mut Vec<T>) {
        let mut state = lock(&self.state);
        state.is_sleeping = false;
        into.append(&mut state.items);
    }
}
