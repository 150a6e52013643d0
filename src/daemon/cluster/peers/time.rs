//! The time by which keys expire: see [`clocks`](crate::node::peers::clocks).

use crate::node::Node;
use crate::node::peers::{Cluster, Peers};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::quote;

use crate::cluster::health::readiness;

/// Ticks between two messages with this node's clock.
const CLOCK_TICKS: u64 = 10;

/// Sets the present time for a turn.
pub fn begin(cx: &mut Cx<'_, Node>) {
    let (now, wall_ms) = (cx.net.now(), cx.net.wall_ms());
    let peers = cx.app.cluster.peers();
    let agreed_ms = peers.and_then(|peers| peers.clocks.unix_ms(now));
    let unix_ms = agreed_ms.unwrap_or(wall_ms);
    cx.app.engine.set_time(now, wall_ms, unix_ms);
}

/// The members have changed.
pub fn on_map(cx: &mut Cx<'_, Node>) {
    let (now, wall_ms) = (cx.net.now(), cx.net.wall_ms());
    if let Some(peers) = cx.app.cluster.peers_mut() {
        agree(peers, now, wall_ms);
    }
    begin(cx);
}

/// The lines with this node's clock, state, zone and commit indices.
pub fn message(node: &Node, wall_ms: u64) -> String {
    let mut zone = Vec::new();
    quote::double_quoted(node.config.zone().as_bytes(), &mut zone);
    let (state, zone) = (node.state(), String::from_utf8_lossy(&zone));
    let line = |commits| format!("REPL CLOCK {wall_ms} {state} {zone} {commits}");
    let lines: Vec<String> = readiness::commits(&node.engine)
        .into_iter()
        .map(line)
        .collect();
    lines.join("\r\n")
}

/// Another node has sent its clock.
pub fn on_clock(cluster: &mut Cluster, net: &Net<'_, Node>, name: &str, wall_ms: u64) {
    let (now, own_ms) = (net.now(), net.wall_ms());
    if let Some(peers) = cluster.peers_mut() {
        peers.clocks.on_clock(name, now, wall_ms);
        agree(peers, now, own_ms);
    }
}

/// Determines the time of the cluster.
fn agree(peers: &mut Peers, now: Nanos, wall_ms: u64) {
    if let Some(map) = peers.map.as_ref().filter(|_| peers.own.node != 0) {
        let others = map
            .nodes
            .iter()
            .filter(|(node, _)| **node != peers.own.node);
        let others: Vec<&str> = others.map(|(_, member)| member.name.as_str()).collect();
        peers.clocks.agree(now, wall_ms, &others);
    }
}

/// At every tick: reads this node's clock, and sends it to the others.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let (now, wall_ms) = (cx.net.now(), cx.net.wall_ms());
    // The followers of a new leader are not ready without its commit index.
    let is_due = readiness::take_leader_change(&cx.app.engine, &mut cx.app.cluster)
        || (cx.app.cluster.peers()).is_some_and(|it| it.ticks.is_multiple_of(CLOCK_TICKS));
    let message = is_due.then(|| message(cx.app, wall_ms));
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    agree(peers, now, wall_ms);
    if let Some(message) = message {
        let links = peers.links.iter().map(|(_, link)| link);
        let ready = links.filter(|link| link.is_ready());
        ready.for_each(|link| link.send_line(&mut cx.net, &message));
        report(peers);
    }
}

/// Logs which clocks have become wrong or right.
fn report(peers: &mut Peers) {
    for (node, difference_ms) in peers.clock_differences() {
        let member = peers.map.as_ref().and_then(|map| map.nodes.get(&node));
        let address = member.map_or_else(String::new, |member| format!(" at {}", member.address));
        let seconds = difference_ms.unsigned_abs() / 1_000;
        let side = ["behind", "ahead of"][usize::from(difference_ms > 0)];
        match peers.clocks.take_change(node, difference_ms) {
            Some(true) => log::warn!(
                "node {node}{address}: its clock is {seconds} s {side} those of the majority, which decide when keys \
                 expire; synchronize it"
            ),
            Some(false) => log::info!("node {node}{address}: its clock is right again"),
            None => {}
        }
    }
}
