//! The load of a node and the state of its cluster, for people and for the other nodes.
//!
//! Every second each node takes a [`Sample`] and sends it to the others, so that every node can show all of them.

use std::collections::VecDeque;
use std::fmt;

use crate::node::{Node, Stopping};

/// Samples that are kept: 15 minutes.
const SAMPLES_MAX: usize = 900;
/// The quantiles of a sample, in thousandths.
const QUANTILES: [u64; 3] = [500, 990, 999];
/// Longest text with the load of another node.
const STATE_BYTES_MAX: usize = 512;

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
    histogram: Vec<u64>,
}

impl History {
    /// The latest sample.
    pub fn latest(&self) -> Sample {
        self.samples.back().copied().unwrap_or_default()
    }

    /// Adds a sample. `histogram`: all requests by latency.
    fn add(&mut self, sample: Sample, histogram: &[u64]) {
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

impl Node {
    /// Takes the sample of a second.
    pub fn take_sample(&mut self) {
        let replicas = self.engine.keyspace.replicas();
        let lags = replicas.flat_map(|shard| {
            let index = shard.last_index();
            let followers = shard.followers().into_iter();
            followers.map(move |follower| index.saturating_sub(follower.matched))
        });
        let lag = lags.max().unwrap_or_default();
        let sample = Sample {
            unix_s: self.engine.unix_ms() / 1000,
            commands: self.metrics.rates.commands.per_second,
            took_us: [0; 3],
            memory: self.engine.keyspace.memory_bytes(),
            clients: self.clients.len(),
            lag,
        };
        let histogram = self.metrics.stats.latencies.buckets;
        self.metrics.history.add(sample, &histogram);
    }

    /// Another node has sent its load.
    pub fn on_state(&mut self, name: &str, state: &[u8]) {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"=,._-".contains(byte);
        let is_valid = state.len() <= STATE_BYTES_MAX && state.iter().all(is_plain);
        if let Some(peers) = self.peers.as_mut().filter(|_| is_valid) {
            let state = String::from_utf8_lossy(state).into_owned();
            let states = &mut peers.membership.health.states;
            let members = peers.map.iter().flat_map(|map| map.nodes.values());
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            states.retain(|known, _| names.contains(&known.as_str()));
            states.insert(name.to_owned(), state);
        }
    }

    /// Why the node should get no requests; `None`: it should.
    pub fn unready_reason(&self) -> Option<String> {
        let health = self.peers.as_ref().map(|peers| &peers.membership.health);
        let has_map = self.peers.as_ref().is_none_or(|peers| peers.map.is_some());
        match () {
            () if self.is_loading() => Some("the data are being loaded".to_owned()),
            () if self.lifecycle.stopping != Stopping::No => {
                Some("the node is stopping".to_owned())
            }
            () if !has_map => {
                let reason = health
                    .map(|health| health.waiting.as_str())
                    .unwrap_or_default();
                Some(format!("the node is waiting for its cluster: {reason}"))
            }
            () if health
                .is_some_and(|health| health.shards_without_majority > 0 || health.is_isolated) =>
            {
                Some("a shard lacks a majority of its replicas".to_owned())
            }
            () => None,
        }
    }

    /// The state of the cluster in a sentence. It begins with `Healthy`, `Degraded` or `Failing`.
    pub fn verdict(&self, now: u64) -> String {
        let Some((map, peers)) = self
            .peers
            .as_ref()
            .and_then(|it| Some((it.map.as_ref()?, it)))
        else {
            return match self.unready_reason() {
                Some(reason) => format!("Failing: {reason}"),
                None => "Healthy: a single node, without replicas".to_owned(),
            };
        };
        let outages = &peers.membership.health.outages;
        let reported = outages.iter().filter(|(_, outage)| outage.is_reported);
        let mut down: Vec<String> = reported
            .map(|(id, outage)| {
                let seconds = now.saturating_sub(outage.since) / 1_000_000_000;
                format!("node {id} has been down for {}", duration(seconds))
            })
            .collect();
        // How many more nodes may fail before a shard lacks its majority.
        let spare = (0..map.shards).map(|shard| {
            let voters = map.voters(shard);
            let reachable = voters.iter().filter(|it| !outages.contains_key(&it.node()));
            reachable.count() as i64 - (voters.len() / 2 + 1) as i64
        });
        let (state, rest) = match spare.min().unwrap_or_default() {
            ..=-1 => (
                "Failing",
                "writes wait for a majority of the replicas".to_owned(),
            ),
            0 if down.is_empty() => ("Degraded", "writes stop if any node fails".to_owned()),
            0 => ("Degraded", "one more failure stops writes".to_owned()),
            1 => ("Healthy", "any one node may fail".to_owned()),
            more => ("Healthy", format!("any {more} nodes may fail")),
        };
        let state = if down.is_empty() || state == "Failing" {
            state
        } else {
            "Degraded"
        };
        down.push(rest);
        format!("{state}: {}", down.join("; "))
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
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
