//! The load of a node and the state of its cluster, for people and for the other nodes.
//!
//! Every second each node takes a [`Sample`] and sends it to the others, so that every node can show all of them.

use super::history::Sample;
use crate::node::{Node, Stopping};

/// Longest text with the load of another node.
const STATE_BYTES_MAX: usize = 512;

/// Ticks without a leader that answers, after which the node is not ready: longer than an election.
const LEADERLESS_TICKS_MAX: u64 = 30;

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
            () if health.is_some_and(|health| health.leaderless_ticks > LEADERLESS_TICKS_MAX) => {
                Some("the leader of a shard cannot be reached".to_owned())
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
