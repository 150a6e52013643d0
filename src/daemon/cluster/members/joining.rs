//! The address under which a node joins.
//!
//! A node that listens on all addresses does not know its host name. It proposes those of its `--cluster` list and of
//! its certificate, each in a `REPL JOIN`. The member that it asks admits it only where it has answered a connection:
//!
//! 1. at the address of a member, which it then replaces;
//! 2. else at the first proposed name that works;
//! 3. else at the IP address from which it has connected.
//!
//! Any other node joins under the address that it announces, provided that its certificate is valid there.

use std::time::Duration;

use crate::config::address::Address;
use crate::node::context::{Context, Flow};
use crate::node::peers::link::Link;
use crate::node::peers::{Applicant, Peers};
use crate::node::{Config, Lifecycle, Node};
use crate::reactor::app::Cx;
use crate::testing::failpoint::{self, Point};
use crate::wire::request::Args;

use super::membership;
use crate::cluster::peers::{identity, links};

/// Ticks that a node of `--cluster` waits for the first map before it asks to join.
const JOIN_DELAY_TICKS: u64 = 20;
/// Ticks for which an answer at one address is awaited before the next one is tried.
const ANSWER_TICKS: u64 = 20;
/// Ticks after the last attempt at which a node is refused; it then asks again.
const REFUSAL_TICKS: u64 = 50;
/// Addresses that are tried for one node.
const ADDRESSES_MAX: usize = 16;

/// Whether the node with this name answers on a link.
fn leads_to(link: &Link, name: &str) -> bool {
    link.identity()
        .is_some_and(|identity| identity.name == name)
}

/// The addresses that this node proposes for itself.
fn proposals(config: &Config, lifecycle: &Lifecycle, peers: &Peers) -> Vec<Address> {
    let (own, mut all) = (&peers.own, Vec::new());
    if own.learns_address {
        let is_own = |it: &&Address| {
            peers
                .links
                .at(it)
                .is_some_and(|link| leads_to(link, &own.name))
        };
        all.extend(config.options.cluster.iter().filter(is_own).cloned());
        let names = lifecycle.certificate_hosts.iter().flat_map(|it| &it.names);
        all.extend(names.filter_map(|name| own.address.with_host(name)));
    }
    all.truncate(ADDRESSES_MAX - 1);
    all.push(own.address.clone());
    all
}

/// At every tick: a node without a cluster asks all nodes that it is connected to, until it gets a map. A member stops
/// looking for the nodes that no longer ask.
pub(in crate::cluster) fn tick(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let (ticks, applicants) = (peers.ticks, &mut peers.membership.applicants);
    if applicants
        .extract_if(.., |_, it| ticks - it.requested > ANSWER_TICKS)
        .count()
        > 0
    {
        links::reconcile(cx);
    }
    let Some(peers) = cx.app.cluster.peers().filter(|it| it.map.is_none()) else {
        return;
    };
    // A node of --cluster may be a member already.
    if !peers.own.is_joining && ticks < JOIN_DELAY_TICKS
        || identity::certificate_error(&cx.app.config, &cx.app.lifecycle).is_some()
    {
        return;
    }
    failpoint::reach(Point::JoinRequested);
    for address in proposals(&cx.app.config, &cx.app.lifecycle, peers) {
        let line = format!("REPL JOIN {} {address}", peers.own.name);
        // Also nodes that belonged to no cluster at the handshake: they may by now.
        let ready = peers.links.iter().filter(|(_, link)| link.is_ready());
        ready.for_each(|(_, link)| link.send_line(&mut cx.net, &line));
    }
}

/// REPL JOIN name address, from a node that belongs to no cluster: the leader of the meta shard decides.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let peer = ctx
        .node
        .clients
        .get(ctx.conn)
        .and_then(|it| it.peer.as_deref());
    let (Some(peer), Some(peers)) = (
        peer,
        ctx.node.cluster.peers_mut().filter(|it| it.map.is_some()),
    ) else {
        return Flow::Continue;
    };
    let address = match peer.is_host_unknown {
        false => Some(&peer.address),
        true => find(peers, &peer.name),
    };
    if let Some(address) = address.map(ToString::to_string) {
        let request = [&b"REPL"[..], b"JOIN", args.at(2), address.as_bytes()];
        membership::request(
            &mut ctx.node.clients,
            &mut ctx.node.cluster,
            ctx.net.now(),
            &request,
        );
        return Flow::Continue;
    }
    let proposed = String::from_utf8_lossy(args.at(3)).parse().ok();
    let proposed = proposed
        .filter(Address::is_valid)
        .unwrap_or_else(|| peer.address.clone());
    ctx.net.call_later(Duration::ZERO, links::reconcile);
    match search(peers, &peer.name, proposed) {
        Ok(()) => Flow::Continue,
        Err(failures) => ctx.error(&format!("ERR the cluster cannot reach this node: start it with --announce HOST:PORT ({failures})")),
    }
}

/// The address at which the node with this name has answered.
fn find<'p>(peers: &'p Peers, name: &str) -> Option<&'p Address> {
    let members = peers
        .map
        .iter()
        .flat_map(|map| map.nodes.values())
        .map(|it| &it.address);
    let proposed = peers
        .membership
        .applicants
        .get(name)
        .into_iter()
        .flat_map(|it| &it.addresses);
    members
        .chain(proposed)
        .find(|it| peers.links.at(it).is_some_and(|link| leads_to(link, name)))
}

/// Notes an address of the node with this name, and tries the next one if that is due.
///
/// # Errors
/// Why each of them has failed.
fn search(peers: &mut Peers, name: &str, proposed: Address) -> Result<(), String> {
    let (ticks, membership) = (peers.ticks, &mut peers.membership);
    let new = || Applicant {
        since: ticks,
        ..Applicant::default()
    };
    let it = membership
        .applicants
        .entry(name.to_owned())
        .or_insert_with(new);
    it.requested = ticks;
    if !it.addresses.contains(&proposed) && it.addresses.len() < ADDRESSES_MAX {
        it.addresses.push(proposed);
    }
    let failure = |address: &Address| match peers.links.at(address)? {
        link if link.is_ready() => Some(format!("{address}: another node answers there")),
        link => Some(format!("{address}: {}", link.failures.reason.as_ref()?)),
    };
    let failures: Option<Vec<String>> = it.addresses[..it.tried].iter().map(failure).collect();
    // It may still answer at the address of an unreachable member.
    let has_failed = failures.is_some() && (it.tried > 0 || membership.health.outages.is_empty());
    if it.tried < it.addresses.len() && (has_failed || ticks - it.since >= ANSWER_TICKS) {
        (it.tried, it.since) = (it.tried + 1, ticks);
    } else if let Some(failures) = failures.filter(|_| ticks - it.since >= REFUSAL_TICKS) {
        it.since = ticks;
        return Err(failures.join("; "));
    }
    Ok(())
}
