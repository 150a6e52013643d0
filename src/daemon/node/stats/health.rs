//! The health of a cluster or a standalone node: one function for `INFO`, the page, the metrics, `doctor` and the log.
//!
//! Every node judges all members, by the [states](Node::state) that they send each second.
//!
//! | verdict | meaning |
//! |---|---|
//! | `Healthy` | no finding is a warning or a danger |
//! | `Degraded` | one is; reads work, so the health check of a balancer passes |
//! | `Failing` | this node cannot serve a shard |

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::finding::Level::{Danger, Notice, Warning};
use super::finding::{Finding, KINDS, Level};
use super::overview::{number_in, text_in};
use super::value_damage::ValueDamage;
use crate::catalog::settings::LAST_BACKUP;
use crate::command::ranges::SHARDS_MAX;
use crate::compact::CompactSort;
use crate::config::shell;
use crate::node::peers::clocks::DIFFERENCE_MS_MAX;
use crate::node::peers::{Cluster, Peers};
use crate::node::{Engine, Node};
use crate::reactor::timer::Nanos;
use crate::topology::map::{Map, NodeId, Placement, ReplicaId, shard_name};
use crate::topology::zones::{self, ZONES_MIN};

/// Percent of its limit from which the memory of a node is short.
const MEMORY_PERCENT_MAX: u64 = 90;
/// With fewer replicas, a shard accepts no writes while one of them is down.
const REPLICAS_MIN: usize = 3;
/// Findings that the verdict names.
const NAMED_MAX: usize = 3;

/// The result of [`Node::health`].
#[derive(Debug, Default)]
pub struct Health {
    /// A sentence that begins with `Healthy`, `Degraded` or `Failing`.
    pub verdict: String,
    /// The worst first.
    pub findings: Vec<Finding>,
}

impl Node {
    /// The health of the cluster, as this node sees it.
    pub fn health(&self, now: Nanos) -> Health {
        let mut health = Health::default();
        let (mut is_failing, mut outlook) = match self.cluster.peers().zip(self.cluster.place()) {
            Some((peers, (map, _))) => {
                health.examine_members(self, peers, map, now);
                health.examine_replicas(self, map);
                health.examine_zones(map);
                let outlook = health.examine_majorities(peers, map);
                match peers.own.is_removed {
                    true => (true, "this node was removed from the cluster".to_owned()),
                    false if !outlook.0 && self.cluster.is_cut_off() => {
                        (true, "this node reaches no leader of a shard".to_owned())
                    }
                    false => outlook,
                }
            }
            None => {
                let state = self.state();
                health.examine_resources(self, 0, &state);
                health.examine_indexes(self, &[(0, state)]);
                let reason = self.unready_reason();
                (
                    reason.is_some(),
                    reason.unwrap_or_else(|| "a single node, without replicas".to_owned()),
                )
            }
        };
        if let Some(caller) = self.missed_by() {
            let fix = format!(
                "{}; if it is another server, remove that member with CLUSTER FORGET or stop its cluster, and restart this node",
                caller.remedy()
            );
            let own = self.cluster.place().map_or(0, |(_, own)| own);
            health.add((Danger, "replicas", own), caller.problem(), &fix);
            is_failing = true;
            "it refuses commands".clone_into(&mut outlook);
        }
        health.examine_backup(self);
        health.findings.extend(self.standby_findings(now));
        health
            .findings
            .compact_sort_by_key(|finding| Reverse(finding.level));
        let problems = health
            .findings
            .iter()
            .filter(|finding| finding.level > Notice);
        let mut parts: Vec<&str> = problems
            .take(NAMED_MAX)
            .map(|finding| &*finding.text)
            .collect();
        let state = match () {
            () if is_failing => "Failing",
            () if parts.is_empty() => "Healthy",
            () => "Degraded",
        };
        parts.push(&outlook);
        health.verdict = format!("{state}: {}", parts.join("; "));
        health
    }

    /// Seconds since the latest backup that `marline backup` has stored was begun.
    pub fn backup_age_s(&self) -> Option<u64> {
        let at_s = self
            .catalog
            .current
            .settings
            .get(LAST_BACKUP)?
            .parse()
            .ok()?;
        Some((self.engine.unix_ms() / 1000).saturating_sub(at_s))
    }

    /// Logs the findings that have appeared, got another next step, or ended since the last call.
    pub fn log_health(&mut self, now: Nanos) {
        let (findings, logged) = (self.health(now).findings, &self.metrics.logged_findings);
        let is_among = |all: &[Finding], it: &Finding| all.iter().any(|other| other.is_like(it));
        for ended in logged.iter().filter(|it| !is_among(&findings, it)) {
            log::info!("health: no longer the case: {}", ended.text);
        }
        // Conditions of one kind differ by their next step, such as a slow disk and one that fills.
        let is_logged = |it: &Finding| {
            logged
                .iter()
                .any(|old| old.is_like(it) && old.fix == it.fix)
        };
        for Finding {
            level, text, fix, ..
        } in findings.iter().filter(|it| !is_logged(it))
        {
            let level = if *level == Notice {
                log::Level::Info
            } else {
                log::Level::Warn
            };
            log::log!(level, "health: {text}; {fix}");
        }
        self.metrics.logged_findings = findings;
    }
}

impl Health {
    fn add(&mut self, (level, kind, node): (Level, &'static str, NodeId), text: String, fix: &str) {
        debug_assert!(KINDS.contains(&kind), "the metrics know every kind");
        let fix = fix.to_owned();
        self.findings.push(Finding {
            level,
            kind,
            node,
            text,
            fix,
        });
    }

    fn examine_memory(&mut self, node: &Node, id: NodeId, name: &str, state: &str) {
        let has = |field| text_in(state, field).is_some();
        let percent_of = |part, whole| {
            let [part, whole] = [part, whole].map(|it| number_in(state, it).unwrap_or(0));
            part.saturating_mul(100).checked_div(whole).unwrap_or(0)
        };
        let percent = percent_of("used_memory", "memory_limit");
        let cold_percent = percent_of("cold_bytes", "tiering_size");
        let lacks_tiering_size = cold_percent >= MEMORY_PERCENT_MAX;
        // A node that spills keeps its memory nearly full.
        let is_short = percent >= MEMORY_PERCENT_MAX && (lacks_tiering_size || !has("spill_room"));
        let (level, text) = match () {
            () if has("out_of_memory") => {
                (Danger, "is out of memory and rejects writes".to_owned())
            }
            () if !is_short || has("evicts") && !has("no_ttls") => return,
            () if lacks_tiering_size => (Warning, format!("uses {cold_percent} % of tiering-size")),
            () => (Warning, format!("uses {percent} % of its memory")),
        };
        let limit = match lacks_tiering_size {
            true => "tiering-size",
            false => "maxmemory and the memory of the node",
        };
        let reshard = (node.cluster.place()).and_then(|(map, _)| reshard_command(node, map, 1));
        let fix = format!(
            "delete keys, choose a maxmemory-policy that evicts, or raise {limit}; or add nodes and run {}",
            reshard.unwrap_or_else(|| node.command_line("spread"))
        );
        self.add((level, "memory", id), format!("{name} {text}"), &fix);
    }

    /// The memory, the disk and the certificate of the node `id`, which has this state.
    fn examine_resources(&mut self, node: &Node, id: NodeId, state: &str) {
        let name = node.cluster.describe(id);
        let (number, has) = (
            |field| number_in(state, field),
            |field| text_in(state, field).is_some(),
        );
        self.examine_memory(node, id, &name, state);
        let needed = number("disk_needed").unwrap_or(0);
        let fix = "free space or enlarge the disk; no restart is needed";
        if has("disk_full") {
            self.add(
                (Danger, "disk", id),
                format!("{name} has a full disk and rejects writes"),
                fix,
            );
        } else if let Some(free) = number("disk_free").filter(|&free| free < needed) {
            self.add(
                (Warning, "disk", id),
                format!("{name} has only {} MiB of disk space left", free >> 20),
                fix,
            );
        } else if has("disk_slow") {
            self.add(
                (Warning, "disk", id),
                format!("the disk of {name} stalls"),
                "look at its other load, or replace it",
            );
        }
        self.examine_values(&node.cluster, id, &name, state);
        self.examine_history(id, &name, state);
        self.examine_certificate(id, &name, state);
    }

    fn examine_values(&mut self, cluster: &Cluster, id: NodeId, name: &str, state: &str) {
        let Some(damage) = ValueDamage::in_state(state) else {
            return;
        };
        let (shard, file) = (shard_name(damage.shard), damage.pattern());
        let text = match damage.is_corruption {
            true => format!("{name} has a damaged value file in shard {shard}: {file}"),
            false => format!("{name} cannot read a value file of shard {shard}: {file}"),
        };
        let fix = match cluster.place() {
            _ if !damage.is_corruption => "check its disk; the node reads the file again by itself",
            Some((map, _)) if map.voters(damage.shard).len() >= REPLICAS_MIN => {
                "it repairs itself when all members are up, and another replica is intact; check its disk"
            }
            Some(_) => {
                "add nodes until there are three replicas, then it repairs itself; check its disk"
            }
            None => {
                "stop it; marline check DIR lists the damaged keys, and marline recover --drop-damaged DIR removes them"
            }
        };
        self.add((Danger, "disk", id), text, fix);
    }

    fn examine_history(&mut self, id: NodeId, name: &str, state: &str) {
        if let Some(time) = number_in(state, "history_shortfall").map(duration) {
            let text = format!("the history of {name} is {time} shorter than keep-history");
            let fix = "enlarge its disk, or lower keep-history";
            self.add((Warning, "history", id), text, fix);
        }
    }

    fn examine_certificate(&mut self, id: NodeId, name: &str, state: &str) {
        let signed = |field| text_in(state, field)?.parse::<i64>().ok();
        let renewal = signed("renewal").map(|level| (level, signed("renewal_s").unwrap_or(0)));
        if let Some((level @ 1.., left_s)) = renewal {
            let level = if level > 1 { Danger } else { Warning };
            let when = match left_s {
                ..0 => "has expired".to_owned(),
                0..172_800 => format!("expires in {}", duration(left_s.unsigned_abs())),
                _ => format!("expires in {} days", left_s / 86_400),
            };
            let fix =
                "renew its files, for example with marline tls init; the node loads them by itself";
            self.add(
                (level, "certificate", id),
                format!("the certificate of {name} or its authority {when}"),
                fix,
            );
        }
    }

    /// Mostly notices: a build ends by itself, and invalid values are a matter of the application.
    fn examine_indexes(&mut self, node: &Node, states: &[(NodeId, String)]) {
        let all = |field| {
            states
                .iter()
                .filter_map(move |(id, it)| Some((number_in(it, field)?, *id)))
        };
        if let Some((left, id)) = all("unscanned").max() {
            let (name, percent) = (node.cluster.describe(id), 100_u64.saturating_sub(left));
            let text =
                format!("an index is being built: {name} has scanned {percent} % of the keys");
            self.add(
                (Notice, "indexing", 0),
                text,
                "its queries wait until the leaders have finished",
            );
        } else if let Some((left, id)) = all("unlinked").max() {
            let (name, percent) = (node.cluster.describe(id), 100_u64.saturating_sub(left));
            let text = format!(
                "a vector graph is being built: {name} has added {percent} % of the vectors"
            );
            self.add(
                (Notice, "indexing", 0),
                text,
                "its queries scan the other vectors, and are slower until then",
            );
        }
        for (count, id) in all("left_out") {
            let text = format!(
                "{} cannot index long documents, so the queries of their indexes fail: {count}{}",
                node.cluster.describe(id),
                node.describe_left_out(id),
            );
            let fix = format!(
                "shorten them, delete keys, or add memory; for a key: {} ft.info INDEX",
                node.command_line("cli")
            );
            self.add((Warning, "unindexed", id), text, &fix);
        }
        if let Some(count) = all("unindexed").map(|it| it.0).reduce(u64::saturating_add) {
            let text =
                format!("keys that queries do not find because of an invalid value: {count}");
            let fix = format!(
                "correct them; for a key and the reason: {} ft.info INDEX",
                node.command_line("cli")
            );
            self.add((Notice, "unindexed", 0), text, &fix);
        }
    }

    fn examine_backup(&mut self, node: &Node) {
        let max_s = node.config.values.number("backup-max-age");
        let text = match node.backup_age_s() {
            _ if max_s == 0 || node.engine.is_loading() => return,
            Some(age_s) if age_s <= max_s => return,
            Some(age_s) => format!("the latest backup is {} old", duration(age_s)),
            None => "there is no backup yet".to_owned(),
        };
        let fix = "start marline backup --every TIME, or read why it fails in its output";
        self.add((Warning, "backup", 0), text, fix);
    }

    fn examine_members(&mut self, node: &Node, peers: &Peers, map: &Map, now: Nanos) {
        let voters = map
            .placements
            .iter()
            .take(shards_with_keys(&node.engine, map))
            .flat_map(Placement::all);
        let with_keys: BTreeSet<NodeId> = voters.map(ReplicaId::node).collect();
        let (health, mut versions) = (&peers.membership.health, BTreeSet::new());
        let mut states = Vec::new();
        for (&id, member) in &map.nodes {
            if let Some(outage) = health.outages.get(&id).filter(|outage| outage.is_reported) {
                let seconds = now.saturating_sub(outage.since) / 1_000_000_000;
                self.add_unreachable(node, map, id, seconds);
                continue;
            }
            let state = node.state_of(id);
            self.examine_resources(node, id, &state);
            if text_in(&state, "own_backup_key").is_some() {
                let text = format!(
                    "only the keyring of {} opens its part of a backup",
                    map.describe(id)
                );
                let fix = "run marline keys add FILE, keep that file, and start all nodes with --backup-keys FILE";
                self.add((Notice, "backup", id), text, fix);
            }
            self.examine_move(node, &state);
            if !state.is_empty() {
                versions.insert(text_in(&state, "version").unwrap_or("unknown").to_owned());
            }
            if member.is_active() && !with_keys.contains(&id) {
                self.add_idle(node, map, id);
            }
            states.push((id, state));
        }
        self.examine_indexes(node, &states);
        if versions.len() > 1 {
            let text = format!(
                "the nodes have the versions {}",
                Vec::from_iter(versions).join(" and ")
            );
            self.add(
                (Warning, "versions", 0),
                text,
                &format!(
                    "finish the upgrade; for the version of each node: {} --cluster",
                    node.command_line("cli")
                ),
            );
        }
        for (id, ms) in peers.clock_differences() {
            if ms.unsigned_abs() > DIFFERENCE_MS_MAX {
                let text = format!(
                    "the clock of {} differs by {ms} ms from that of the cluster",
                    map.describe(id)
                );
                self.add(
                    (Warning, "clock", id),
                    text,
                    "on the machine of that node: timedatectl set-ntp true",
                );
            }
        }
    }

    /// The state of the leader of `main` shows a pause, and the tags that have not moved.
    fn examine_move(&mut self, node: &Node, state: &str) {
        if let Some(count) = number_in(state, "tags_stayed") {
            let fix = &format!(
                "for their names and the remedy: {} cluster ranges",
                node.command_line("cli")
            );
            let text = format!("large tags or keys are pinned to their former shard: {count}");
            self.add((Warning, "move", 0), text, fix);
        }
        if text_in(state, "move_paused").is_some() {
            let fix = &format!(
                "the move continues by itself; for the reason: {}",
                node.command_line("spread")
            );
            self.add(
                (Warning, "move", 0),
                "a move of keys is paused".to_owned(),
                fix,
            );
        }
    }

    fn add_unreachable(&mut self, node: &Node, map: &Map, id: NodeId, seconds: u64) {
        let (peers, cli) = (node.cluster.peers(), node.command_line("cli"));
        let fix = match peers.map_or(0, |it| it.membership.health.shards_without_majority) {
            0 if map.nodes[&id].is_lost => {
                format!("wait until a new member has replaced it: {cli} --cluster --wait 600")
            }
            0 => format!(
                "start it; if it is lost: {cli} cluster forget {}",
                shell::word(&map.argument_for(id))
            ),
            _ => "start it".to_owned(),
        };
        let level = if map.replicas_on(id).is_empty() {
            Warning
        } else {
            Danger
        };
        let text = format!(
            "{} has been down for {}",
            map.describe(id),
            duration(seconds)
        );
        self.add((level, "unreachable", id), text, &fix);
    }

    fn add_idle(&mut self, node: &Node, map: &Map, id: NodeId) {
        let first = match reshard_command(node, map, 0) {
            Some(command) => format!("give it keys with {command}"),
            None if shards_with_keys(&node.engine, map) > 1 => {
                "wait until replicas have moved to it".to_owned()
            }
            None => format!("give it keys with {}", node.command_line("spread")),
        };
        let fix = format!(
            "{first}; or keep it as a spare, use it with a higher CONFIG SET replicas, or remove it: {} cluster forget {}",
            node.command_line("cli"),
            shell::word(&map.argument_for(id))
        );
        self.add(
            (Notice, "idle", id),
            format!("{} is idle: it holds no keys", map.describe(id)),
            &fix,
        );
    }

    fn examine_replicas(&mut self, node: &Node, map: &Map) {
        let counts = map.every_placement().map(|(_, it)| it.replicas.len());
        let (fewest, wanted) = (counts.min().unwrap_or(0), usize::from(map.replicas));
        let active = map.active_nodes();
        if fewest < wanted {
            let fix = match active.first().filter(|_| active.len() < wanted) {
                Some(id) => format!(
                    "start a node on another machine, with the options of this one and --join {}",
                    map.nodes[id].address
                ),
                None => format!(
                    "wait until they are copied: {} --cluster --wait 600",
                    node.command_line("cli")
                ),
            };
            self.add(
                (Warning, "replicas", 0),
                format!("a shard has {fewest} of {wanted} replicas"),
                &fix,
            );
        } else if wanted < REPLICAS_MIN {
            self.add(
                (Warning, "replicas", 0),
                format!("replicas is only {wanted}"),
                &format!("{} config set replicas 3", node.command_line("cli")),
            );
        }
    }

    /// A cluster that is all in one zone or on one machine is taken to be so on purpose.
    fn examine_zones(&mut self, map: &Map) {
        let all = map.zones();
        let count = all.values().collect::<BTreeSet<_>>().len();
        let mut weak = map
            .every_placement()
            .filter_map(|(_, it)| zones::indispensable(&all, it));
        if let Some(zone) = weak.next().filter(|_| count > 1) {
            let fix = match count < ZONES_MIN {
                true => "add a node in a third zone",
                false => {
                    "unless replicas are moving, add nodes to the other zones, and use an odd number of replicas"
                }
            };
            self.add(
                (Warning, "zones", 0),
                format!("writes stop if the zone {} fails", zone.escape_debug()),
                fix,
            );
        }
    }

    /// Returns whether a shard with keys lacks its majority, and how many more failures the cluster tolerates.
    fn examine_majorities(&mut self, peers: &Peers, map: &Map) -> (bool, String) {
        let outages = &peers.membership.health.outages;
        let spare = |placement: &Placement| {
            let reachable = placement
                .replicas
                .iter()
                .filter(|it| !outages.contains_key(&it.node()));
            reachable
                .count()
                .checked_sub(placement.replicas.len() / 2 + 1)
        };
        let stopped = map
            .placements
            .iter()
            .filter(|it| spare(it).is_none())
            .count();
        let has_outage = outages.values().any(|outage| outage.is_reported);
        if has_outage && (stopped > 0 || spare(&map.meta).is_none()) {
            let text = match stopped {
                0 => "members, users and settings cannot change".to_owned(),
                _ => format!("{stopped} of {} shards accept no writes", map.shards),
            };
            self.add(
                (Danger, "majority", 0),
                text,
                "start the nodes that are down",
            );
        }
        let outlook = match map.placements.iter().map(spare).min().flatten() {
            None => "writes wait for a majority of the replicas".to_owned(),
            Some(0) if outages.is_empty() => "writes stop if any node fails".to_owned(),
            Some(0) => "one more failure stops writes".to_owned(),
            Some(1) => "any one node may fail".to_owned(),
            Some(more) => format!("any {more} nodes may fail"),
        };
        (stopped > 0, outlook)
    }
}

/// Number of the shards that own keys, or do so after the running move.
fn shards_with_keys(engine: &Engine, map: &Map) -> usize {
    let Some(layout) = engine.owners().layout() else {
        return map.shards.into();
    };
    let spread = [&layout.from, &layout.to]
        .into_iter()
        .filter(|it| it.prefixes.values().any(|&is_spread| is_spread));
    spread.map(|it| it.slots.shards).max().unwrap_or(1).into()
}

/// The command that adds shards, if spread keys have too few replicas for the nodes and so many further ones.
fn reshard_command(node: &Node, map: &Map, further: usize) -> Option<String> {
    let (shards, nodes) = (
        shards_with_keys(&node.engine, map),
        map.nodes.len() + further,
    );
    let wanted = (2 * nodes).clamp(16, SHARDS_MAX.into());
    (shards > 1 && shards * usize::from(map.replicas) < nodes)
        .then(|| format!("{} cluster reshard {wanted}", node.command_line("cli")))
}

pub(super) fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}
