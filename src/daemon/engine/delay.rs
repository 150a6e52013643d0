//! The delay of the next batch on a disk that syncs slowly.
//!
//! Clients that were just answered often send their next writes a moment later. Without a delay they miss the next
//! batch, so that two halves of the clients take turns, and each write takes two syncs:
//!
//! ```text
//!   no delay   │ sync of A │ sync of B │ sync of A │ sync of B │      half of the clients in each sync
//!   delay      │ sync of A │ │ sync of A, B │ │ sync of A, B │        all in each, after A has written again
//! ```
//!
//! If `answered` commands return while `waiting` others are in the open batch, one sync for both is faster than one
//! for each if all return within a sync: the answered ones within their share of it. That time is the *window*. The
//! next batch is delayed until as many commands have arrived as were answered, at most for the window.
//!
//! A delay in vain leaves the disk idle, and timers of the kernel may add up to a millisecond to it. Each window is
//! therefore observed, also without a delay, and a batch is delayed only if most recent windows were met. Clients that
//! compute between their writes, and writes that do not follow replies, cause no delay.
//!
//! In a cluster, the next batch also waits for the commit of the last one, at most for one more sync; the window begins
//! then. Otherwise it would reach followers that are still syncing, and from then on each batch would take two syncs.
//!
//! The lenders of a unit write at the same time, and replicate each other. A record of lenders therefore *gathers* for
//! a moment, so that one sync has the entries of all, and often the locks of the next unit too.

use crate::reactor::timer::Nanos;

/// Shortest sync after which a batch is delayed.
const SLOW_SYNC_NANOS: Nanos = 1_000_000;
/// The time for which a record of lenders gathers, if a sync takes at least twice as long.
const GATHERING_NANOS: Nanos = 800_000;
/// Longest window, and longest wait for a commit.
const WINDOW_NANOS_MAX: Nanos = 10_000_000;
/// If a commit takes longer than so many syncs, the followers are too far away to wait for them.
const NEAR_SYNCS_MAX: Nanos = 3;
/// What a window that is met adds to the score if it is for all pending commands. One for a part of them weighs less:
/// it may be shorter than a round trip.
const FULL_WEIGHT: usize = 64;
/// The score from which batches are delayed.
const DELAYING_SCORE: usize = 2 * FULL_WEIGHT;
const SCORE_MAX: usize = 6 * FULL_WEIGHT;
/// A missed window subtracts so many times its weight.
const MISS_FACTOR: usize = 2;

/// The time in which the clients that a commit has answered are expected to write again.
struct Window {
    until: Nanos,
    /// Number of commands that have not arrived.
    missing: usize,
    weight: usize,
}

/// Decides whether the next batch is delayed.
#[derive(Default)]
pub(super) struct Delay {
    /// How long the last sync that a batch has waited for took; 0 if that was not slow.
    sync_ns: Nanos,
    /// Until then the commit of a persisted batch is awaited.
    commit_until: Option<Nanos>,
    window: Option<Window>,
    score: usize,
    /// The end of the last delay for which a timer was set.
    timer: Nanos,
    /// The number of the last record that has gathered, and until when.
    gathering: (u64, Nanos),
}

impl Delay {
    /// A sync that took `sync_ns` has persisted a batch. The last commit took `commit_ns` from its proposal.
    pub(super) fn on_synced(&mut self, now: Nanos, sync_ns: Nanos, commit_ns: Nanos) {
        let is_slow = sync_ns >= SLOW_SYNC_NANOS;
        self.sync_ns = if is_slow { sync_ns } else { 0 };
        let is_awaited = is_slow && commit_ns <= NEAR_SYNCS_MAX * sync_ns;
        self.commit_until = is_awaited.then(|| now + sync_ns.min(WINDOW_NANOS_MAX));
    }

    /// A commit has answered commands, while `waiting` others are pending.
    pub(super) fn on_committed(&mut self, now: Nanos, answered: usize, waiting: usize) {
        if self.sync_ns > 0 && answered > 0 {
            self.commit_until = None;
            let share = self.sync_ns / (answered + waiting) as Nanos * answered as Nanos;
            let window = self.window.get_or_insert(Window {
                until: now,
                missing: 0,
                weight: 0,
            });
            window.until = (window.until.max(now) + share).min(now + WINDOW_NANOS_MAX);
            window.missing += answered;
            window.weight += FULL_WEIGHT * answered / (answered + waiting);
        }
    }

    /// The open record, which has this number, has only entries of lenders. Returns the time for a timer, once.
    pub(super) fn gather(&mut self, now: Nanos, record: u64, sync_ns: Nanos) -> Option<Nanos> {
        (self.gathering.0 != record && sync_ns >= 2 * GATHERING_NANOS).then(|| {
            self.gathering = (record, now + GATHERING_NANOS);
            self.gathering.1
        })
    }

    /// Whether that record still waits.
    pub(super) fn is_gathering(&self, now: Nanos, record: u64) -> bool {
        self.gathering.0 == record && now < self.gathering.1
    }

    /// Commands have joined an open batch.
    #[inline]
    pub(super) fn on_arrived(&mut self, commands: usize) {
        if let Some(window) = &mut self.window {
            window.missing = window.missing.saturating_sub(commands);
        }
    }

    /// Ends the waits that are met or over. `has_proposed`: whether a batch waits for its commit.
    pub(super) fn advance(&mut self, now: Nanos, has_proposed: bool) {
        if !has_proposed {
            self.commit_until = None;
        } else if self.commit_until.take_if(|until| now >= *until).is_some() {
            self.score = self.score.saturating_sub(MISS_FACTOR * FULL_WEIGHT);
        }
        if let Some(window) = self
            .window
            .take_if(|window| window.missing == 0 || now >= window.until)
        {
            self.score = match window.missing {
                0 => (self.score + window.weight).min(SCORE_MAX),
                _ => self.score.saturating_sub(MISS_FACTOR * window.weight),
            };
        }
    }

    /// Whether [`advance`](Self::advance) has a wait to end.
    #[inline]
    pub(super) fn is_waiting(&self) -> bool {
        self.window.is_some() || self.commit_until.is_some()
    }

    /// Until when the next batch has to wait at most, if it has to.
    pub(super) fn until(&self) -> Option<Nanos> {
        let window = self
            .window
            .as_ref()
            .filter(|_| self.score >= DELAYING_SCORE);
        window.map(|window| window.until).max(self.commit_until)
    }

    /// As [`until`](Self::until), each time once: the caller sets a timer.
    pub(super) fn take_timer(&mut self) -> Option<Nanos> {
        let until = self.until().filter(|&until| until != self.timer)?;
        self.timer = until;
        Some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Nanos = 1_000_000;

    #[test]
    fn the_next_batch_waits_for_the_commit_of_near_followers_only() {
        let mut delay = Delay::default();
        delay.on_synced(10 * MS, 2 * MS, 4 * MS);
        assert_eq!(delay.until(), Some(12 * MS));
        delay.on_committed(11 * MS, 1, 1);
        assert_eq!(delay.until(), None);
        delay.on_synced(20 * MS, 2 * MS, 50 * MS);
        assert_eq!(delay.until(), None);
    }
}
