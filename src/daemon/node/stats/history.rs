//! The samples of the last minutes, for the charts of the page.

use std::collections::VecDeque;
use std::fmt;

/// Samples that are kept: 15 minutes.
const SAMPLES_MAX: usize = 900;

/// The quantiles of a sample, in thousandths.
const QUANTILES: [u64; 3] = [500, 990, 999];

/// The load of a node during a second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    /// When it ended, in Unix seconds.
    pub unix_s: u64,
    /// Commands per second.
    pub commands: u64,
    /// p50, p99 and p99.9 of the latency of requests, in microseconds: upper bounds, powers of two.
    pub took_us: [u64; 3],
    /// Memory of keys and values, in bytes.
    pub memory: usize,
    /// Open connections of clients.
    pub clients: usize,
    /// Log entries that a follower of a shard led here lacks: those of the furthest one.
    pub lag: u64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (
            Sample {
                commands,
                memory,
                clients,
                lag,
                ..
            },
            [p50, p99, p999],
        ) = (self, self.took_us);
        write!(
            f,
            "commands={commands},p50_us={p50},p99_us={p99},p999_us={p999},memory={memory},clients={clients},lag={lag}"
        )
    }
}

/// The samples of the last 15 minutes.
#[derive(Debug, Default)]
pub struct History {
    /// Oldest first.
    pub samples: VecDeque<Sample>,
    /// Requests by latency at the last sample.
    pub(super) histogram: Vec<u64>,
}

impl History {
    /// The latest sample.
    pub fn latest(&self) -> Sample {
        self.samples.back().copied().unwrap_or_default()
    }

    /// Adds a sample. `histogram`: all requests by latency.
    pub(super) fn add(&mut self, sample: Sample, histogram: &[u64]) {
        let before = std::mem::replace(&mut self.histogram, histogram.to_vec());
        // After CONFIG RESETSTAT the counters are lower.
        let since = |(bucket, &now): (usize, &u64)| {
            let before = before.get(bucket).copied().unwrap_or_default();
            now.checked_sub(before).unwrap_or(now)
        };
        let new: Vec<u64> = histogram.iter().enumerate().map(since).collect();
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        let took_us = QUANTILES.map(|quantile| quantile_us(&new, quantile));
        self.samples.push_back(Sample { took_us, ..sample });
    }
}

/// The upper bound of the bucket with this quantile; 0 without calls.
fn quantile_us(histogram: &[u64], thousandths: u64) -> u64 {
    let all: u64 = histogram.iter().sum();
    let rank = (all * thousandths).div_ceil(1000);
    let mut counted = 0;
    let bucket = histogram.iter().position(|count| {
        counted += count;
        counted >= rank
    });
    bucket.filter(|_| all > 0).map_or(0, |bucket| 1 << bucket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_last_second() {
        let mut history = History::default();
        let mut histogram = [0; 32];
        histogram[2] = 1000;
        history.add(Sample::default(), &histogram);
        assert_eq!(history.latest().took_us, [4, 4, 4]);
        histogram[1] += 98;
        histogram[5] += 2;
        history.add(Sample::default(), &histogram);
        assert_eq!(history.latest().took_us, [2, 32, 32]);
        history.add(Sample::default(), &histogram);
        assert_eq!(history.latest().took_us, [0, 0, 0]);
        (0..SAMPLES_MAX).for_each(|_| history.add(Sample::default(), &histogram));
        assert_eq!(history.samples.len(), SAMPLES_MAX);
    }
}
