//! A callback from within long computations, which lets a busy node keep its links alive.
//!
//! Loops whose length depends on the data report their work with [`tick`]. After a fixed amount of work, the callback
//! of the innermost [`scope`] on this thread runs; without a scope, nothing happens. The callback cannot reach the data
//! of the computation, so results stay deterministic.

use std::cell::Cell;

use scoped_tls_hkt::scoped_thread_local;

/// Work between two calls of the callback. A unit is one step in a collection: 10 ns to a few microseconds.
pub const INTERVAL: usize = 256;
/// Bytes that are copied in one unit of work.
const UNIT_BYTES: usize = 4 << 10;

thread_local! {
    /// Work until the next call. It carries over between scopes, so that many short computations count as a long one.
    static LEFT: Cell<usize> = const { Cell::new(INTERVAL) };
}

scoped_thread_local!(static mut CALLBACK: for<'a> &'a mut (dyn FnMut() + 'a));

/// Runs `work`, during which `callback` is called regularly.
#[inline]
pub fn scope<R>(callback: &mut dyn FnMut(), work: impl FnOnce() -> R) -> R {
    CALLBACK.set(callback, work)
}

/// Reports units of work.
#[inline]
pub fn tick(units: usize) {
    match LEFT.get().checked_sub(units) {
        Some(left @ 1..) => LEFT.set(left),
        _ => call(),
    }
}

/// Reports a step that copies so many bytes.
#[inline]
pub fn tick_bytes(bytes: usize) {
    tick(1 + bytes / UNIT_BYTES);
}

#[cold]
fn call() {
    LEFT.set(INTERVAL);
    if CALLBACK.is_set() {
        CALLBACK.with(|callback| callback());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_adds_up_over_scopes_and_calls_back_only_within_one() {
        let mut calls = 0;
        tick(INTERVAL);
        for _ in 0..3 * INTERVAL {
            scope(&mut || calls += 1, || tick(1));
        }
        assert_eq!(calls, 3);
        scope(&mut || calls += 1, || tick_bytes(100 << 20));
        tick(INTERVAL);
        assert_eq!(calls, 4);
    }
}
