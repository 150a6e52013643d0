//! Durations, counted by powers of two.

use std::fmt;

use crate::reactor::timer::Nanos;

/// Number of buckets. Bucket `n` counts durations of less than `2^n` microseconds, the last one also all longer ones.
pub const BUCKETS: usize = 32;

/// The bucket of a duration.
#[inline]
pub fn bucket(nanos: Nanos) -> usize {
    let bits = u64::BITS - (nanos / 1_000).leading_zeros();
    (bits as usize).min(BUCKETS - 1)
}

/// The duration in microseconds that `percent` of those in the buckets do not exceed, interpolated within its bucket.
pub fn percentile_us(buckets: &[u64; BUCKETS], percent: f64) -> f64 {
    let mut rank = buckets.iter().sum::<u64>() as f64 * percent / 100.0;
    for (bucket, &count) in buckets.iter().enumerate().filter(|(_, count)| **count > 0) {
        let (count, end) = (count as f64, 1_u64 << bucket);
        if rank <= count {
            return (end / 2) as f64 + (end - end / 2) as f64 * rank / count;
        }
        rank -= count;
    }
    0.0
}

/// Durations, counted by powers of two.
#[derive(Debug, Clone, Copy, Default)]
pub struct Histogram {
    /// The counts; see [`BUCKETS`].
    pub buckets: [u64; BUCKETS],
    /// The sum of all durations.
    nanos: u128,
}

impl Histogram {
    /// The histogram with these counts, whose durations add up to `nanos`.
    pub fn new(buckets: [u64; BUCKETS], nanos: Nanos) -> Histogram {
        let nanos = nanos.into();
        Histogram { buckets, nanos }
    }

    /// Adds `count` equal durations.
    #[inline]
    pub fn add(&mut self, nanos: Nanos, count: u32) {
        self.buckets[bucket(nanos)] += u64::from(count);
        self.nanos += u128::from(nanos) * u128::from(count);
    }
}

impl fmt::Display for Histogram {
    /// The field of INFO: `count=3,usec=700,below_128=2,below_512=1`, without empty buckets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count: u64 = self.buckets.iter().sum();
        write!(f, "count={count},usec={}", self.nanos / 1_000)?;
        let mut used = self
            .buckets
            .iter()
            .enumerate()
            .filter(|(_, count)| **count > 0);
        used.try_for_each(|(bucket, count)| write!(f, ",below_{}={count}", 1_u64 << bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_below_the_next_power_of_two() {
        let mut histogram = Histogram::default();
        histogram.add(127_999, 2);
        histogram.add(128_000, 1);
        assert_eq!(
            histogram.to_string(),
            "count=3,usec=383,below_128=2,below_256=1"
        );
        let percentiles = [50.0, 100.0].map(|percent| percentile_us(&histogram.buckets, percent));
        assert_eq!(percentiles, [112.0, 256.0]);
        assert_eq!((bucket(999), bucket(Nanos::MAX)), (0, BUCKETS - 1));
    }
}
