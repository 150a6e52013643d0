//! The monotonic clock of a node, as a function of the network time.
//!
//! The clock is linear since its rate last changed, rounded down to a nanosecond. It is continuous and never goes back.
//! [`Clock::network_time_of`] is the inverse, rounded up: at the returned time the clock has reached the requested
//! value, so a timer is due.

use crate::reactor::timer::Nanos;

const MILLION: u128 = 1_000_000;

/// A running monotonic clock with a drift, initially 0.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// Network time of the last change of the rate.
    since: Nanos,
    /// The clock at that time.
    reading: Nanos,
    /// Drift in parts per million; positive if the clock is fast.
    drift_ppm: i32,
    /// Whether it stands still, as in a suspended machine.
    is_stopped: bool,
}

impl Clock {
    /// Progress of the clock per million nanoseconds.
    fn rate(self) -> u128 {
        (1_000_000 + i64::from(self.drift_ppm))
            .unsigned_abs()
            .into()
    }

    /// The clock at the network time `now`.
    pub(crate) fn read(self, now: Nanos) -> Nanos {
        if self.is_stopped {
            return self.reading;
        }
        if self.drift_ppm == 0 {
            return self.reading.saturating_add(now.saturating_sub(self.since));
        }
        let passed = u128::from(now.saturating_sub(self.since));
        (self.reading).saturating_add(saturated(passed * self.rate() / MILLION))
    }

    /// The first network time at which the clock reaches `at`, not before the last change of the rate.
    pub(crate) fn network_time_of(self, at: Nanos) -> Nanos {
        if self.is_stopped && at > self.reading {
            return Nanos::MAX;
        }
        if self.drift_ppm == 0 {
            return self.since.saturating_add(at.saturating_sub(self.reading));
        }
        let ahead = u128::from(at.saturating_sub(self.reading));
        (self.since).saturating_add(saturated((ahead * MILLION).div_ceil(self.rate())))
    }

    /// Changes the drift from `now` on.
    pub(crate) fn set_drift(&mut self, now: Nanos, drift_ppm: i32) {
        *self = Clock {
            since: now,
            reading: self.read(now),
            drift_ppm,
            ..*self
        };
    }

    /// Stops the clock or lets it go on, from `now` on.
    pub(crate) fn set_stopped(&mut self, now: Nanos, is_stopped: bool) {
        *self = Clock {
            since: now,
            reading: self.read(now),
            is_stopped,
            ..*self
        };
    }
}

fn saturated(nanos: u128) -> Nanos {
    Nanos::try_from(nanos).unwrap_or(Nanos::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_continuous_and_its_inverse_is_never_too_early() {
        let seed = 1;
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut step = move || {
            let most = [3, 1_000, 3_000_000_000][rng.usize(..3)];
            (rng.u64(..most), rng.i32(-200_000..=200_000))
        };
        let (mut clock, mut now, mut reading) = (Clock::default(), 0, 0);
        for round in 0..20_000 {
            now += step().0;
            assert!(clock.read(now) >= reading, "seed {seed}, round {round}");
            reading = clock.read(now);
            let at = reading + step().0;
            let when = clock.network_time_of(at);
            assert!(clock.read(when) >= at, "seed {seed}, round {round}");
            let before = when.checked_sub(1).filter(|before| *before >= now);
            let is_first = before.is_none_or(|before| clock.read(before) < at);
            assert!(is_first, "seed {seed}, round {round}");
            if round % 4 == 0 {
                clock.set_drift(now, step().1);
                assert_eq!(clock.read(now), reading, "seed {seed}, round {round}");
            }
        }
        clock.set_drift(now, -200_000);
        assert_eq!(clock.read(now + 10) - reading, 8);
        assert_eq!(clock.network_time_of(Nanos::MAX), Nanos::MAX);
    }

    #[test]
    fn a_stopped_clock_goes_on_where_it_was_stopped() {
        let mut clock = Clock::default();
        clock.set_stopped(10, true);
        assert_eq!((clock.read(50), clock.network_time_of(10)), (10, 10));
        assert_eq!(clock.network_time_of(11), Nanos::MAX);
        clock.set_stopped(50, false);
        assert_eq!((clock.read(51), clock.network_time_of(11)), (11, 51));
    }

    #[test]
    fn a_clock_without_drift_shows_the_network_time() {
        let clock = Clock::default();
        for time in [0, 1, 999_999, 1_000_001, Nanos::MAX] {
            assert_eq!(
                (clock.read(time), clock.network_time_of(time)),
                (time, time)
            );
        }
    }
}
