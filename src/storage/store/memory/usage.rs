//! What a store records about the use of its keys, for OBJECT IDLETIME and FREQ and for eviction: 24 bits of an entry.
//!
//! ```text
//! recency      unix seconds of the last access, modulo 2^24
//! modification the same of the last write
//! frequency    unix minutes, modulo 2^16 | counter, 8 bits
//! ```
//!
//! The counter is that of Redis: an access increments it with a probability that falls as it grows, so that 255 stands
//! for about a million accesses, and it is decremented with time.

/// Counter of a new key: it is not evicted before it could be used again.
const COUNTER_NEW: u32 = 5;
const COUNTER_MAX: u32 = 255;

/// What is recorded. After a change, what was recorded before is misread until each key is used again, as in Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Tracking {
    /// The time of the last access.
    #[default]
    Recency,
    /// The time of the last write.
    Modification,
    /// How often the key is used.
    Frequency {
        /// How slowly the counter grows.
        log_factor: u32,
        /// Minutes after which the counter of an unused key is decremented; 0: never.
        decay_minutes: u32,
    },
}

/// How one operation is recorded.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) struct Usage {
    pub(in crate::store) tracking: Tracking,
    /// Whether reads are recorded.
    pub(in crate::store) touching: bool,
    /// Decides whether the counter is incremented.
    pub(in crate::store) random: u32,
}

impl Usage {
    /// For changes that are not a use of their key.
    pub(in crate::store) const UNRECORDED: Usage = Usage {
        tracking: Tracking::Recency,
        touching: false,
        random: 0,
    };

    /// The new record of a key that is used; `old`: the previous one.
    #[inline]
    pub(in crate::store) fn next(self, old: impl FnOnce() -> Option<u32>, at_ms: u64) -> u32 {
        match self.tracking {
            Tracking::Recency | Tracking::Modification => second(at_ms),
            Tracking::Frequency { log_factor, .. } => {
                let counter = match old() {
                    None => COUNTER_NEW,
                    Some(old) => {
                        let counter = self.tracking.counter(old, at_ms);
                        let steps = counter.saturating_sub(COUNTER_NEW) * log_factor + 1;
                        let is_counted = self.random < u32::MAX / steps;
                        COUNTER_MAX.min(counter + u32::from(is_counted))
                    }
                };
                minute(at_ms) << 8 | counter
            }
        }
    }
}

impl Tracking {
    /// How often a key is used, 0 to 255.
    pub(in crate::store) fn counter(self, record: u32, at_ms: u64) -> u32 {
        let elapsed = minute(at_ms).wrapping_sub(record >> 8) & 0xFFFF;
        let counter = record & 0xFF;
        match self {
            Tracking::Frequency { decay_minutes, .. } if decay_minutes > 0 => {
                counter.saturating_sub(elapsed / decay_minutes)
            }
            _ => counter,
        }
    }

    /// The record of a key that was last used this many seconds ago, or has this counter; `None` if the one that is
    /// recorded is not given.
    pub(in crate::store) fn record_of(
        self,
        (idle_seconds, counter): (Option<u64>, Option<u8>),
        at_ms: u64,
    ) -> Option<u32> {
        match self {
            Tracking::Frequency { .. } => Some(minute(at_ms) << 8 | u32::from(counter?)),
            Tracking::Recency | Tracking::Modification => {
                // A day below the end of the range, at which it wraps around to 0.
                let idle = idle_seconds?.min(0xFF_FFFF - 86_400) as u32;
                Some(second(at_ms).wrapping_sub(idle) & 0xFF_FFFF)
            }
        }
    }

    /// Seconds for which a key has been unused at least. A frequency has the time in minutes.
    pub(in crate::store) fn idle_seconds(self, record: u32, at_ms: u64) -> u32 {
        match self {
            Tracking::Recency | Tracking::Modification => idle_seconds(record, at_ms),
            Tracking::Frequency { .. } => {
                (minute(at_ms).wrapping_sub(record >> 8) & 0xFFFF).saturating_sub(1) * 60
            }
        }
    }

    /// The record of a key that was not used after its creation.
    pub(in crate::store) fn record_of_new(self, created_ms: u64) -> u32 {
        let usage = Usage {
            tracking: self,
            ..Usage::UNRECORDED
        };
        usage.next(|| None, created_ms)
    }

    /// The coldness of a key that was not used after its creation.
    pub fn coldness_of_new(self, created_ms: u64, at_ms: u64) -> u32 {
        self.coldness(self.record_of_new(created_ms), at_ms)
    }

    /// How well a key can be missed: the seconds since its last access, or 255 minus its counter.
    pub(in crate::store) fn coldness(self, record: u32, at_ms: u64) -> u32 {
        match self {
            Tracking::Recency | Tracking::Modification => idle_seconds(record, at_ms),
            Tracking::Frequency { .. } => COUNTER_MAX - self.counter(record, at_ms),
        }
    }
}

/// Seconds since the last access.
pub(in crate::store) fn idle_seconds(record: u32, at_ms: u64) -> u32 {
    second(at_ms).wrapping_sub(record) & 0xFF_FFFF
}

fn second(at_ms: u64) -> u32 {
    (at_ms / 1_000) as u32 & 0xFF_FFFF
}

fn minute(at_ms: u64) -> u32 {
    (at_ms / 60_000) as u32 & 0xFFFF
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    const TRACKING: Tracking = Tracking::Frequency {
        log_factor: 10,
        decay_minutes: 1,
    };

    #[test]
    fn the_counter_grows_with_the_logarithm_of_the_accesses() {
        // The table in Redis's documentation of lfu-log-factor.
        let mut random = fastrand::Rng::with_seed(1);
        for (accesses, expected) in [(100, 8..14), (1_000, 14..24), (100_000, 130..155)] {
            let mut record = None;
            for _ in 0..accesses {
                let usage = Usage {
                    tracking: TRACKING,
                    touching: true,
                    random: random.u32(..),
                };
                record = Some(usage.next(|| record, MINUTE_MS));
            }
            let counter = TRACKING.counter(record.unwrap_or(0), MINUTE_MS);
            assert!(
                expected.contains(&counter),
                "{accesses} accesses: {counter}"
            );
        }
    }

    #[test]
    fn the_counter_of_an_unused_key_is_decremented_with_time() {
        let record = minute(65_535 * MINUTE_MS) << 8 | 100;
        for (minutes, expected) in [(0, 100), (1, 99), (50, 50), (100, 0), (1_000, 0)] {
            let at_ms = (65_535 + minutes) * MINUTE_MS;
            assert_eq!(TRACKING.counter(record, at_ms), expected);
        }
        assert_eq!(Tracking::Recency.coldness(second(5_000), 9_000), 4);
    }
}
