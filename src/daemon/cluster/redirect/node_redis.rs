//! Which programs of node-redis survive `SMIGRATED`.
//!
//! Other libraries read the slots again after that message. node-redis edits its own table instead, and emits an
//! `error` event if it cannot, which ends a program without a listener. No message is safe with all its options.
//! So **by default it gets one only from a node that departs,** whose loss would fail its commands anyway.
//! `cluster-notices all` adds the changes of masters. With either setting, for version 6.4:
//!
//! | the program | after the message | so it gets one |
//! |---|---|---|
//! | has `useReplicas` | an error if slots go to a replica; failed reads from a removed master | never |
//! | has ended its last sharded subscription on the node | an error | never |
//! | has a sharded subscription | subscribes again, and misses the messages in between | if the node departs |
//!
//! Without the message, it keeps using its nodes, which forward its commands.
//!
//! With `minimizeConnections`, `useReplicas` has no effect on any connection until the first read. Until then the
//! program sends the same bytes as one with the default options, which needs the message, and as a standalone client,
//! which fails with `MOVED`. If `cluster-redirects` rules out the last, `MOVED` is tried first: it suits all options.
//!
//! The connection that shows such a program may lead to another member, and only the IP address relates it to the
//! others. So each member keeps sending the addresses that it finds: `HOSTS never=address departure=address …`. Earlier
//! releases ignore these words. A member that has restarted gets its earlier findings back from the others.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::command::id::CommandId;
use crate::node::clients::client::{Client, Clients};
use crate::node::peers::frames::{self, Head};
use crate::node::peers::notices::{Notices, Tolerance};
use crate::node::peers::{Cluster, Peers};
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::request::OwnedArgs;

use super::turns;

/// Ticks between two searches for such programs.
const SEARCH_TICKS: u64 = 5;
/// The age of a connection by which the other members have reported its program.
const REPORTED_AGE: Nanos = 700_000_000;
/// How long a report holds. It outlasts a restart of its sender.
const REPORT_LIFETIME: Nanos = 60_000_000_000;
/// Ticks after a start in which a new connection may belong to a program that has kept this node in its table.
const RETURN_TICKS: u64 = 100;
/// How long a client of a departing node must be silent to get the message instead of `MOVED`.
const SILENCE: Nanos = 500_000_000;

/// The address of a listener that may be node-redis: it has named no other library.
fn host_of(client: &Client) -> Option<IpAddr> {
    let labels = client.connection.labels.as_deref();
    if labels.is_some_and(|it| !it.library.is_empty() && !it.library.starts_with(b"node-redis")) {
        return None;
    }
    client.connection.peer.ip().map(|it| it.to_canonical())
}

/// Whether a listener is node-redis, or names no library and has requested the messages as node-redis does.
pub(super) fn is_possible(notices: &Notices, conn: ConnId, client: &Client) -> bool {
    host_of(client).is_some() && notices.with_endpoint_type.contains(&conn)
}

/// Whether the message for a listener has to wait, because a report of its program may still arrive.
pub(super) fn is_too_new(now: Nanos, notices: &Notices, client: &Client) -> bool {
    !notices.is_departing()
        && host_of(client).is_some()
        && now - client.connection.since < REPORTED_AGE
}

/// Whether a listener that `cluster-redirects` names may still get `MOVED`, or is following it.
pub(super) fn may_follow_moved(now: Nanos, notices: &Notices, client: &Client) -> bool {
    notices.is_departing() && now - client.connection.active.max(notices.changed_at) < SILENCE
}

/// Whether the current message may harm the program of a listener.
pub(super) fn may_be_harmed(notices: &Notices, client: &Client) -> bool {
    host_of(client).is_some_and(|host| {
        let has = |tolerance| notices.fragile.hosts.contains_key(&(host, tolerance));
        has(Tolerance::Never) || has(Tolerance::Departure) && !notices.is_departing()
    })
}

/// A connection has ended. node-redis closes the one for sharded subscriptions after its last one.
pub(super) fn on_closed(clients: &Clients, cluster: &mut Cluster, conn: ConnId) {
    let (Some(peers), Some(client)) = (cluster.peers_mut(), clients.get(conn)) else {
        return;
    };
    let notices = &mut peers.notices;
    if client.connection.last_command == Some(CommandId::Sunsubscribe)
        && notices.listeners.contains_key(&conn)
        && let Some(host) = host_of(client)
    {
        let is_there = |it: &&ConnId| clients.get(**it).and_then(host_of) == Some(host);
        notices
            .fragile
            .unsubscribed
            .extend(notices.listeners.keys().filter(is_there));
    }
    notices.fragile.unsubscribed.remove(&conn);
}

/// At every tick, before messages are sent: finds such programs among the listeners, and reports them.
pub(super) fn tick(now: Nanos, clients: &Clients, cluster: &mut Cluster) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    return_reports(peers);
    let notices = &mut peers.notices;
    if peers.ticks < RETURN_TICKS {
        let fragile = &mut notices.fragile;
        let is_reported = |conn: &&ConnId| {
            let host = clients.get(**conn).and_then(host_of);
            host.is_some_and(|it| fragile.hosts.contains_key(&(it, Tolerance::Never)))
        };
        let returned: Vec<ConnId> = notices
            .listeners
            .keys()
            .filter(is_reported)
            .copied()
            .collect();
        fragile.unsubscribed.extend(returned);
    }
    if !notices.has_unsent && !peers.ticks.is_multiple_of(SEARCH_TICKS) {
        return;
    }
    let limit = |conn: &ConnId| {
        let client = clients.get(*conn)?;
        if client.modes.allow_stale_reads || notices.fragile.unsubscribed.contains(conn) {
            return Some((host_of(client)?, Tolerance::Never));
        }
        client.subscriptions.as_deref()?.shard_channels.first()?;
        Some((host_of(client)?, Tolerance::Departure))
    };
    let found: BTreeSet<(IpAddr, Tolerance)> = notices.listeners.keys().filter_map(limit).collect();
    let hosts = &mut notices.fragile.hosts;
    hosts.retain(|_, reported_at| now - *reported_at < REPORT_LIFETIME);
    hosts.extend(found.iter().map(|&it| (it, now)));
    if !found.is_empty() {
        turns::announce(peers, &found.iter().map(word).collect::<Vec<_>>());
    }
}

/// Sends all reports on the new links. Their members may have restarted.
fn return_reports(peers: &mut Peers) {
    let hosts = std::mem::take(&mut peers.notices.fragile.hosts);
    for (_, link) in peers.other_links() {
        if !hosts.is_empty() && !link.announced.has_hosts {
            let mut request = OwnedArgs::default();
            request.push(b"HOSTS");
            for report in hosts.keys() {
                request.push(word(report).as_bytes());
            }
            frames::put_request(&mut link.requests, Head::of_node(0), request.args());
        }
    }
    peers.notices.fragile.hosts = hosts;
}

fn word((host, tolerance): &(IpAddr, Tolerance)) -> String {
    match tolerance {
        Tolerance::Never => format!("never={host}"),
        Tolerance::Departure => format!("departure={host}"),
    }
}

/// Reads a word of another member's `HOSTS`, if it reports such a program.
pub(super) fn parse_report(word: &[u8]) -> Option<(IpAddr, Tolerance)> {
    match str::from_utf8(word).ok()?.split_once('=')? {
        ("never", host) => Some((host.parse().ok()?, Tolerance::Never)),
        ("departure", host) => Some((host.parse().ok()?, Tolerance::Departure)),
        _ => None,
    }
}
