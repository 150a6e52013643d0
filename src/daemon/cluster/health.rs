//! The state of the cluster in the log: one line for each change, not for each attempt.
//!
//! - a member that cannot be reached, with the reason, and its return;
//! - shards without a majority of reachable replicas, and their recovery;
//! - why a node that belongs to no cluster still waits.
//!
//! `condition` reports disks and memory; `overdue`: writes that no majority stores; [`isolation`]: a node that is cut
//! off; `readiness`: whether this node should get requests.

pub(super) mod condition;
pub mod isolation;
pub(super) mod overdue;
pub(super) mod readiness;

use crate::config::address::Address;
use crate::config::shell;
use crate::directory::recover;
use crate::node::peers::link::Link;
use crate::node::peers::{Outage, Peers};
use crate::node::{Config, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::shard::state::TICK_NANOS;
use crate::topology::map::{Map, Member, NodeId};

/// Ticks after which an unreachable member, or a node that waits, is reported. A restart may be faster.
const REPORT_TICKS: u64 = 10;

/// At every tick: logs what has changed.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let mut has_changed = false;
    match peers.map.take() {
        Some(map) => {
            has_changed = check_members(peers, &map, now);
            peers.map = Some(map);
        }
        None if peers.ticks.is_multiple_of(REPORT_TICKS) && peers.ticks > 0 => {
            let reason = waiting_reason(cx.app);
            if let Some(peers) = cx.app.cluster.peers_mut()
                && peers.membership.health.waiting != reason
            {
                log::warn!("waiting: {reason}");
                peers.membership.health.waiting = reason;
            }
        }
        None => {}
    }
    if has_changed {
        check_shards(cx.app);
    }
}

/// Returns true if a member was reported.
fn check_members(peers: &mut Peers, map: &Map, now: Nanos) -> bool {
    let mut outages = std::mem::take(&mut peers.membership.health.outages);
    let before = outages.len();
    outages.retain(|node, _| map.nodes.contains_key(node));
    let mut has_changed = outages.len() != before;
    for (&node, member) in map
        .nodes
        .iter()
        .filter(|(node, _)| **node != peers.own.node)
    {
        let address = &member.address;
        if peers.is_reachable(node) {
            if let Some(outage) = outages.remove(&node).filter(|outage| outage.is_reported) {
                let seconds = now.saturating_sub(outage.since) / 1_000_000_000;
                log::info!("node {node} at {address} is reachable again after {seconds} s");
                has_changed = true;
            }
            continue;
        }
        let outage = outages.entry(node).or_insert(Outage {
            since: now,
            is_reported: false,
        });
        let is_due = now.saturating_sub(outage.since) >= REPORT_TICKS * TICK_NANOS;
        if is_due && !outage.is_reported {
            let reason = outage_reason(peers, map, member);
            log::warn!("node {node} at {address} cannot be reached: {reason}");
            outage.is_reported = true;
            has_changed = true;
        }
    }
    peers.membership.health.outages = outages;
    has_changed
}

/// Why a member cannot be reached.
fn outage_reason<'p>(peers: &'p Peers, map: &Map, member: &Member) -> &'p str {
    let link = peers.links.at(&member.address);
    let answering = link.and_then(Link::identity);
    match answering {
        _ if member.is_lost => "a new member replaces it",
        Some(it) if map.node_by_name(&it.name).is_none() => {
            "a new node answers there, which replaces the member when it has joined"
        }
        _ => failure(peers, &member.address),
    }
}

/// Why there is no link to an address.
fn failure<'p>(peers: &'p Peers, address: &Address) -> &'p str {
    match peers.links.at(address) {
        Some(link) if link.is_ready() => {
            "another node answers there; start the member at a free address, or remove it with CLUSTER FORGET"
        }
        Some(Link { failures, .. }) => failures.reason.as_deref().unwrap_or("it does not answer"),
        None => "it does not answer",
    }
}

/// Reports how many shards lack a majority, if that or the advice has changed.
fn check_shards(node: &mut Node) {
    let (doctor, values) = (node.command_line("doctor"), &node.config.values);
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let Some(map) = &peers.map else { return };
    let health = &mut peers.membership.health;
    let missing: Vec<NodeId> = health.outages.keys().copied().collect();
    let lacks_majority = |shard: &u16| {
        let voters = map.voters(*shard);
        let reachable = voters.iter().filter(|it| !missing.contains(&it.node()));
        reachable.count() * 2 <= voters.len()
    };
    let count = (0..map.shards).filter(lacks_majority).count();
    let before = std::mem::replace(&mut health.shards_without_majority, count);
    let is_alone = missing.len() + 1 >= map.nodes.len();
    let was_alone = std::mem::replace(&mut health.is_alone, is_alone);
    if count == before && (count == 0 || is_alone == was_alone) {
        return;
    }
    let shards = map.shards;
    if count == 0 {
        return log::info!("every shard has a majority of its replicas again");
    }
    let missing: Vec<String> = missing.iter().map(|&it| map.describe(it)).collect();
    log::error!(
        "{count} of {shards} shards have no majority and accept no writes: unreachable: {}",
        missing.join(", ")
    );
    let [directory, keyring] = ["data", "encryption-keys"].map(|name| match values.get(name) {
        path @ ("" | "none") => path.to_owned(),
        path => shell::absolute(path),
    });
    let advice = match is_alone {
        true => recover::advice(map, peers.own.node, &directory, &keyring),
        false => format!(
            "compare the logs of the remaining nodes, to find the one for marline recover: {doctor}"
        ),
    };
    log::error!("start those nodes; only if they are lost for good, {advice}");
}

/// Why this node, which belongs to no cluster, still waits.
pub fn waiting_reason(node: &Node) -> String {
    let options = &node.config.options;
    let Some(peers) = node.cluster.peers() else {
        return String::new();
    };
    if let Some(reason) = super::peers::identity::certificate_error(&node.config, &node.lifecycle) {
        return reason;
    }
    let identity = |address: &Address| peers.links.at(address)?.identity();
    if let Some(address) = &options.join {
        return match identity(address) {
            None => format!("no link to {address}: {}", failure(peers, address)),
            Some(it) if it.name == peers.own.name => {
                format!("--join {address} leads to this node itself")
            }
            Some(it) if it.cluster.is_none() => {
                format!(
                    "the node at {address} belonged to no cluster when this one connected to it; if it waits for one \
                     itself, name a member in --join"
                )
            }
            Some(_) => format!("the cluster of {address} has not accepted this node yet"),
        };
    }
    let (found, missing): (Vec<&Address>, Vec<&Address>) =
        (options.cluster.iter()).partition(|address| identity(address).is_some());
    let listening = node.lifecycle.listening;
    let is_own = |address: &&Address| identity(address).is_some_and(|it| it.name == peers.own.name);
    let mut reasons = Vec::new();
    if !found.iter().any(is_own) {
        reasons.push(format!(
            "no address of --cluster leads to this node, which listens on {listening}"
        ));
    }
    for address in missing {
        reasons.push(format!("no link to {address}: {}", failure(peers, address)));
    }
    for (at, address) in found.iter().enumerate() {
        let name = identity(address).map(|it| it.name.as_str());
        if let Some(same) = found[..at]
            .iter()
            .find(|it| identity(it).map(|it| it.name.as_str()) == name)
        {
            reasons.push(format!("{same} and {address} lead to the same node"));
        }
        let cluster = identity(address).and_then(|it| it.cluster);
        reasons.extend(cluster.map(|id| {
            format!(
                "the node at {address} is in the cluster {id:016x}, which is asked to accept this node; if that is wrong, \
                 stop this node and correct --cluster"
            )
        }));
        let plan = name.and_then(|name| node.clients.plan_of(name));
        reasons.extend(plan.and_then(|plan| plan_difference(&node.config, address, plan)));
    }
    match reasons.is_empty() {
        true => "the --cluster lists of its nodes may lead to different nodes".to_owned(),
        false => reasons.join("; "),
    }
}

/// How the plan of the node at `address` differs from that of this node.
fn plan_difference(config: &Config, address: &Address, plan: &str) -> Option<String> {
    let options = &config.options;
    let own = [
        ("--shards", usize::from(options.shards)),
        ("--replicas", usize::from(options.replicas)),
        ("a --cluster list of length", options.cluster.len()),
    ];
    let differs = |(&(name, own), their): (&(&str, usize), &str)| {
        let differs = their != own.to_string();
        differs.then(|| format!("the node at {address} has {name} {their}, this one {own}"))
    };
    own.iter().zip(plan.split(' ')).find_map(differs)
}
