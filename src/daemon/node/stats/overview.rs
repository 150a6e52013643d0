//! The load and the resources of a node, for people and for the other nodes.
//!
//! Every second each node takes a [`Sample`] and sends it to the others, so that every node can show all of them.

use super::history::Sample;
use super::value_damage::ValueDamage;
use crate::catalog::settings::ZONE;
use crate::config::NODES_MAX;
use crate::machine::usage;
use crate::node::peers::Cluster;
use crate::node::{Config, Node, Stopping};
use crate::release::{self, VERSION};
use crate::tls::expiry;
use crate::topology::map::{META, NodeId};

/// Longest text with the load of another node.
const STATE_BYTES_MAX: usize = 512;
/// Bytes of a zone that distinguish it from others.
const ZONE_BYTES_MAX: usize = 256;

impl Node {
    /// On the leader of `main`: the number of tags that a move has left in their shards, if there are any.
    fn stayed_tags(&self) -> Option<i64> {
        if !self.moves.is_mover() {
            return None;
        }
        let layout = self.engine.owners().layout()?;
        Some(layout.to.stayed.len() as i64).filter(|&it| it > 0)
    }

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
            clients: self.clients.admitted_count(),
            lag,
        };
        let histogram = self.metrics.stats.latencies.buckets;
        self.metrics.history.add(sample, &histogram);
    }

    /// The load, the release and the resources of this node, as fields of `INFO NODES`.
    pub fn state(&self) -> String {
        let (options, engine) = (&self.config.options, &self.engine);
        let (load, commit) = (self.metrics.history.latest(), release::commit());
        let (used, room) = (self.used_bytes(), self.memory.account.room());
        let hard_limit = used.saturating_add_signed(room);
        let limit = Some(options.memory.bytes_max).filter(|it| (1..hard_limit).contains(it));
        let is_cache = options.memory.bytes_max > 0 && options.memory.eviction.is_some();
        // Writes are rejected in the shards that it leads, and by the leaders that it has warned.
        let is_stuck = self.memory.is_exhausted
            && (self.led_shards().any(|(shard, _)| shard != META)
                || self.evictions.has_warned_leaders());
        let is_excessive = self.excess_bytes() > 0 && self.spill_room_of_load() == 0;
        let is_full = self.is_at_hard_limit()
            || engine.keyspace.is_full()
            || is_excessive && (!is_cache || is_stuck);
        let limit = limit.unwrap_or(hard_limit);
        let (keys, log_size) = (self.engine.key_fields(), options.snapshot_log_bytes);
        let mut state = format!(
            "{load},version={VERSION},commit={commit},used_memory={used},memory_limit={limit},{keys},log_size={log_size}"
        );
        let certificates = &self.lifecycle.certificates;
        let (expires_ms, renewal) = (
            certificates.first_end_ms(),
            certificates.renewal(engine.unix_ms()),
        );
        let needs_ttls = options.memory.eviction.is_some_and(|it| it.only_expiring);
        let optional = [
            (
                "disk_free",
                options
                    .data
                    .as_deref()
                    .and_then(usage::free_bytes)
                    .map(u64::cast_signed),
            ),
            (
                "disk_needed",
                (engine.snapshots.files())
                    .map(|_| engine.snapshots.plan.needed_bytes.cast_signed()),
            ),
            (
                "certificate_days",
                expires_ms.map(|it| expiry::days_left(it, engine.unix_ms())),
            ),
            ("renewal", renewal.map(|it| it.level.into())),
            (
                "renewal_s",
                renewal.filter(|it| it.level > 0).map(|it| it.left_s),
            ),
            (
                "own_backup_key",
                (options.encryption_keys.is_some() && options.backup_keys.is_none()).then_some(1),
            ),
            ("move_paused", self.moves.is_paused().then_some(1)),
            ("tags_stayed", self.stayed_tags()),
            ("evicts", is_cache.then_some(1)),
            (
                "no_ttls",
                (needs_ttls && engine.keyspace.expiring() == 0).then_some(1),
            ),
            ("out_of_memory", is_full.then_some(1)),
            ("disk_full", self.is_disk_full().then_some(1)),
            ("disk_slow", engine.is_disk_failing().then_some(1)),
            (
                "history_shortfall",
                Some(engine.history.shortfall_s.cast_signed()).filter(|&it| it > 0),
            ),
        ];
        let optional = optional.into_iter().chain(self.store_fields());
        state.extend(optional.filter_map(|(name, value)| Some(format!(",{name}={}", value?))));
        state
    }

    /// The fields of the state about indexes and value files.
    fn store_fields(&self) -> impl Iterator<Item = (&'static str, Option<i64>)> {
        let damage = self.engine.value_damage().map(ValueDamage::fields);
        let tiering = [
            ("tiering_size", self.config.cold_bytes_max()),
            ("cold_bytes", self.engine.keyspace.cold().bytes),
            (
                "spill_room",
                self.spill_room().max(self.spill_room_of_load()),
            ),
        ];
        let tiering = tiering.map(|(name, bytes)| (name, Some(bytes as i64).filter(|&it| it > 0)));
        (tiering.into_iter().chain(damage.into_iter().flatten())).chain(self.index_fields())
    }

    /// The [state](Self::state) of a member, as it has last sent it. A node without a cluster map has the id 0.
    pub fn state_of(&self, node: NodeId) -> String {
        let Some(peers) = self.cluster.peers().filter(|peers| peers.own.node != node) else {
            return self.state();
        };
        let member = peers.map.as_ref().and_then(|map| map.nodes.get(&node));
        let state = member.and_then(|member| peers.membership.health.states.get(&member.name));
        state.cloned().unwrap_or_default()
    }

    /// Why the node should get no requests; `None`: it should.
    pub fn unready_reason(&self) -> Option<String> {
        let health = self.cluster.peers().map(|peers| &peers.membership.health);
        let has_map = self.cluster.peers().is_none_or(|peers| peers.map.is_some());
        match () {
            () if self.engine.is_loading() => Some("the data are being loaded".to_owned()),
            () if self.lifecycle.stopping != Stopping::No => {
                Some("the node is stopping".to_owned())
            }
            () if let Some(caller) = self.missed_by() => Some(caller.problem()),
            () if !has_map => {
                let reason = health
                    .map(|health| health.waiting.as_str())
                    .unwrap_or_default();
                Some(format!("the node is waiting for its cluster: {reason}"))
            }
            () => Some(self.cluster.peers()?.readiness.unready?.to_string()),
        }
    }
}

impl Config {
    /// Its `availability-zone`, as far as it is announced.
    pub fn zone(&self) -> &str {
        let zone = self.values.get(ZONE);
        &zone[..zone.floor_char_boundary(ZONE_BYTES_MAX)]
    }
}

impl Cluster {
    /// Another node has sent its state and its zone.
    pub fn on_state(&mut self, name: &str, state: &[u8], zone: &[u8]) {
        if let Some(peers) = self.peers_mut().filter(|_| zone.len() <= ZONE_BYTES_MAX) {
            let zones = &mut peers.membership.zones;
            // Those of former members have gathered. The present ones are sent again.
            if zones.len() > 2 * NODES_MAX {
                zones.clear();
            }
            zones.insert(name.to_owned(), String::from_utf8_lossy(zone).into_owned());
        }
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"=,._-".contains(byte);
        let is_valid = state.len() <= STATE_BYTES_MAX && state.iter().all(is_plain);
        if let Some(peers) = self.peers_mut().filter(|_| is_valid) {
            let state = String::from_utf8_lossy(state).into_owned();
            let states = &mut peers.membership.health.states;
            let members = peers.map.iter().flat_map(|map| map.nodes.values());
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            states.retain(|known, _| names.contains(&known.as_str()));
            states.insert(name.to_owned(), state);
        }
    }

    /// Whether the majorities of all shards are silent, or the leader of one for longer than an election takes.
    pub(super) fn is_cut_off(&self) -> bool {
        let peers = self.peers();
        peers.is_some_and(|it| it.membership.health.is_isolated || it.readiness.lacks_leader())
    }
}

/// A field of the [state](Node::state) of a node.
pub fn text_in<'s>(state: &'s str, name: &str) -> Option<&'s str> {
    state
        .split(',')
        .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

/// The same as a number.
pub fn number_in(state: &str, name: &str) -> Option<u64> {
    text_in(state, name)?.parse().ok()
}
