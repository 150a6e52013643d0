//! The time by which keys expire.
//!
//! It is the Unix time that the caller gives, but never earlier than the time in the log. If the clocks are behind
//! that, because an earlier one was wrong, time goes on by the monotonic clock, 3 % slower until the clocks have caught
//! up. So a key that is set to expire in a second does, whatever the clocks have shown before. Absolute expiries are
//! converted when a command is parsed; see [`Time`](crate::command::data::Time).

use std::cell::Cell;

use crate::reactor::timer::Nanos;
use crate::shard::state::Clocks;

/// While time is ahead of the clocks, this part of it is left out.
const SLOWDOWN: Nanos = 32;
/// Smaller differences are normal: the clocks of two leaders may differ.
const AHEAD_MS_MIN: u64 = 1_000;
/// Microseconds that are so far ahead of the milliseconds are slowed down.
const AHEAD_US_MAX: u64 = 5_000;

/// Time, as the caller gives it.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The monotonic clock.
    pub(super) now: Nanos,
    /// The wall clock of this node, read once per turn.
    wall_ms: u64,
    /// The present time according to all known clocks, in Unix milliseconds.
    pub(super) unix_ms: u64,
    /// The same in microseconds, and the monotonic clock at that moment, from which later microseconds follow.
    micros: (u64, Nanos),
    /// Whether the microseconds are slowed down until the clocks have caught up.
    are_micros_slow: bool,
    /// The reply of TIME in the current unit, once the unit has asked for it.
    pub(super) unit_us: Option<u64>,
    /// The time by which keys expire, in Unix milliseconds.
    pub(super) at_ms: u64,
    /// The earliest value that `at_ms` may have, and the monotonic clock when it had it.
    floor: (u64, Nanos),
    /// The latest time that was kept. `floor` alone does not ensure it: within a turn, `now` may be an older reading.
    kept_ms: u64,
    /// Number of expired keys when a standalone node last wrote the time into its log.
    pub(super) expired_before: u64,
    /// Whether it is reported to be ahead of the clocks.
    is_ahead: bool,
    /// Number of random numbers so far.
    randoms: Cell<u64>,
    /// The state of the random numbers of a unit that may run several times.
    pub(super) pinned: Option<Cell<u64>>,
}

impl Clock {
    /// Sets the present time. `wall_ms` is this node's own clock, `unix_ms` what is taken for the time.
    pub(super) fn set(&mut self, now: Nanos, wall_ms: u64, unix_ms: u64) {
        (self.now, self.wall_ms, self.unix_ms) = (now, wall_ms, unix_ms);
        self.at_ms = unix_ms.max(self.earliest()).max(self.kept_ms);
    }

    /// Corrects the microseconds if they contradict `unix_ms`, a reading of the clocks. They go back only after a large
    /// step: a reading is too early if the process was preempted after it, or if a member's clock has arrived late.
    pub(super) fn align_micros(&mut self, now: Nanos, unix_ms: u64) {
        let (first_us, shown_us) = (unix_ms.saturating_mul(1_000), self.unix_us(now));
        let ahead_us = shown_us.checked_sub(first_us);
        match ahead_us.filter(|&it| it <= AHEAD_MS_MIN * 1_000) {
            None => (self.micros, self.are_micros_slow) = ((first_us, now), false),
            Some(AHEAD_US_MAX..) if !self.are_micros_slow => {
                (self.micros, self.are_micros_slow) = ((shown_us, now), true);
            }
            Some(_) => {}
        }
    }

    /// The Unix time in microseconds when the monotonic clock shows `now`.
    pub(super) fn unix_us(&self, now: Nanos) -> u64 {
        let (unix_us, since) = self.micros;
        let passed = now.saturating_sub(since);
        let left_out = passed / SLOWDOWN * Nanos::from(self.are_micros_slow);
        unix_us.saturating_add((passed - left_out) / 1_000)
    }

    /// The arguments of [`set`](Self::set) when the monotonic clock shows `now`, if a millisecond has passed.
    #[inline]
    pub(super) fn advanced(&self, now: Nanos) -> Option<(Nanos, u64, u64)> {
        let ms = now.saturating_sub(self.now) / 1_000_000;
        (ms > 0).then(|| {
            (
                self.now + ms * 1_000_000,
                self.wall_ms + ms,
                self.unix_ms + ms,
            )
        })
    }

    /// A random number that need not be secret: it chooses among elements, the same ones on all replicas. (SplitMix64;
    /// Steele, Lea and Flood, 2014.)
    #[inline]
    pub(super) fn random(&self) -> u64 {
        let (state, salt) = self
            .pinned
            .as_ref()
            .map_or((&self.randoms, self.unix_ms), |it| (it, 0));
        state.set(state.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut mixed = state.get() ^ salt;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn earliest(&self) -> u64 {
        let (at_ms, since) = self.floor;
        let passed = self.now.saturating_sub(since);
        at_ms.saturating_add((passed - passed / SLOWDOWN) / 1_000_000)
    }

    /// From now on, time is never earlier than `at_ms`.
    pub(super) fn keep(&mut self, at_ms: u64) {
        if at_ms > self.earliest() {
            self.floor = (at_ms, self.now);
        }
        self.kept_ms = self.kept_ms.max(at_ms);
        self.at_ms = self.at_ms.max(at_ms);
    }

    /// How far time is ahead of the clocks, in milliseconds. 0 if it is only as much as clocks usually differ.
    pub(super) fn ahead_ms(&self) -> u64 {
        let ahead_ms = self.at_ms.saturating_sub(self.unix_ms);
        if ahead_ms > AHEAD_MS_MIN { ahead_ms } else { 0 }
    }

    /// Logs when time has come to be ahead of the clocks, and when they have caught up.
    pub(super) fn report(&mut self) {
        let seconds = self.ahead_ms() / 1_000;
        match (std::mem::replace(&mut self.is_ahead, seconds > 0), seconds) {
            (false, 1..) => log::warn!(
                "the clock is {seconds} s behind the time of the last write: either it is wrong, or it was wrong then. \
                 Time goes on from there, so keys expire as requested"
            ),
            (true, 0) => log::info!("the clock has caught up with the time of the last write"),
            _ => {}
        }
    }

    /// The clocks of this node when the monotonic one shows `now`.
    pub(super) fn clocks(&self, now: Nanos) -> Clocks {
        Clocks {
            now,
            wall_ms: self.wall_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_time_holds_after_an_older_reading_of_the_monotonic_clock() {
        let mut clock = Clock::default();
        clock.keep(5_000);
        clock.set(1_100_000, 0, 0);
        clock.keep(5_001);
        clock.set(1_000_000, 0, 0);
        assert_eq!(clock.at_ms, 5_001);
    }

    const SECOND: Nanos = 1_000_000_000;

    #[test]
    fn microseconds_rise_whatever_the_phase_of_the_two_clocks() {
        let (mut clock, mut last) = (Clock::default(), 0);
        for us in (0..100_000).step_by(37) {
            let unix_us = 1_700_000_000_000_400 + us;
            clock.align_micros(us * 1_000, unix_us / 1_000);
            let shown = clock.unix_us(us * 1_000);
            assert!(last < shown && unix_us - shown < 1_000);
            last = shown;
        }
    }

    #[test]
    fn microseconds_rise_within_a_turn_and_follow_a_clock_that_is_set_back() {
        let mut clock = Clock::default();
        clock.align_micros(SECOND, 5_000);
        for us in 0..3_500 {
            clock.now = SECOND + us * 1_000;
            assert_eq!(clock.unix_us(clock.now), 5_000_000 + us);
        }
        clock.align_micros(SECOND + 3_600_000, 5_003);
        assert_eq!(clock.unix_us(SECOND + 3_601_000), 5_003_601);
        clock.align_micros(2 * SECOND, 4_000);
        assert_eq!(clock.unix_us(2 * SECOND), 4_000_000);
    }

    #[test]
    fn microseconds_rise_after_a_late_reading_and_return_to_a_clock_that_stays_behind() {
        for late_turns in [1, u64::MAX] {
            let (mut clock, mut last) = (Clock::default(), 0);
            let mut unix_us = 0;
            for turn in 0..10_000_u64 {
                let is_late = turn >= 100 && turn - 100 < late_turns;
                unix_us = 5_000_000 + turn * 300 - 40_000 * u64::from(is_late);
                clock.align_micros(turn * 300_000, unix_us / 1_000);
                let shown = clock.unix_us(turn * 300_000);
                assert!(last < shown, "turn {turn}: {shown} after {last}");
                last = shown;
            }
            assert!(
                last.abs_diff(unix_us) <= AHEAD_US_MAX,
                "{last} at {unix_us}"
            );
        }
    }

    #[test]
    fn time_goes_on_while_the_clocks_are_behind_it_until_they_agree() {
        let mut clock = Clock::default();
        clock.set(0, 5_000, 5_000);
        clock.keep(clock.at_ms);
        // The clock was five seconds ahead. Each turn takes less than a millisecond.
        let mut now = 0;
        while now < 100 * SECOND {
            now += SECOND / 3_000;
            let before = clock.at_ms;
            clock.set(now, now / 1_000_000, now / 1_000_000);
            clock.keep(clock.at_ms);
            assert!(clock.at_ms >= before);
        }
        assert_eq!(clock.at_ms, 5_000 + 100_000 - 100_000 / 32);
        clock.set(200 * SECOND, 0, 200_000);
        assert_eq!((clock.at_ms, clock.ahead_ms()), (200_000, 0));
    }

    #[test]
    fn a_time_that_was_not_kept_is_corrected() {
        let mut clock = Clock::default();
        clock.set(0, 0, 900_000);
        clock.keep(1_000);
        clock.set(SECOND, 0, 2_000);
        assert_eq!(clock.at_ms, 2_000);
        clock.keep(u64::MAX);
        clock.set(2 * SECOND, 0, 3_000);
        assert_eq!(clock.at_ms, u64::MAX);
    }
}
