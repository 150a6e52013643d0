//! How clients in cluster mode learn of new masters and members without `MOVED`.
//!
//! Every node accepts every key, so such a client would never read the slots again. And a node cannot distinguish its
//! connections from those of the same library in standalone mode. So each notice is one that a standalone client
//! survives with its default options:
//!
//! | library | notice | in cluster mode | in standalone mode |
//! |---|---|---|---|
//! | redis-py, go-redis | the push message `SMIGRATED` | reads the slots | ignores it |
//! | node-redis | the same | assigns the slots in it to their masters | ignores it |
//! | ioredis | a closed connection before a request | reads the slots, repeats the request | reconnects, repeats it |
//!
//! A client gets `SMIGRATED` only after `CLIENT MAINT_NOTIFICATIONS ON`. A connection of ioredis is closed only if
//! ioredis at the same address has read the slots or asked for Sentinel's master. It may have asked any member, so the
//! members send each other these addresses: `HOSTS address …`. By default it is closed only if the node departs or
//! ioredis lacks a member. With `cluster-notices all`, a change of masters suffices.
//!
//! By default, [node-redis](node_redis) gets a message only if the node departs. The members send theirs in
//! [turns].

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::cluster::peers::inbound;
use crate::command::id::CommandId;
use crate::command::parse::{self, SYNTAX};
use crate::command::ranges::MAIN;
use crate::node::clients::client::{Client, Clients};
use crate::node::clients::output;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::{self, Head};
use crate::node::peers::notices::{Notices, Table};
use crate::node::peers::{Cluster, Peers};
use crate::node::{Config, Node, Stopping};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

use super::masters;
use super::{assignments, node_redis, turns};

/// Least time between two changes, unless the node departs. Leaders often change in quick succession.
const INTERVAL: Nanos = 1_000_000_000;
/// Least age of a connection that is closed, unless the node departs.
const CLOSED_AGE_MIN: Nanos = 2_000_000_000;
/// A read of this length may have ended in the middle of what the client has written at once.
const CUT_READ_BYTES: usize = 16 << 10;
/// Silence after which a connection to a replica counts as unused.
const UNUSED: Nanos = 500_000_000;
/// How long ioredis may send commands to any node while it reads the slots.
const FALLBACK: Nanos = 1_000_000_000;

/// ioredis sends these itself. If one gets no reply, it drops the node and does not read the slots again.
const CHANGES_OF_ROLE: [&[u8]; 2] = [b"*1\r\n$8\r\nreadonly\r\n", b"*1\r\n$9\r\nreadwrite\r\n"];

const ENDPOINT_TYPES: [&str; 5] = [
    "internal-ip",
    "internal-fqdn",
    "external-ip",
    "external-fqdn",
    "none",
];
const NEEDS_RESP3: &str = "ERR maintenance notifications need RESP3: send HELLO 3 first";

fn has_library(client: &Client, name: &[u8]) -> bool {
    let labels = client.connection.labels.as_deref();
    labels.is_some_and(|it| it.library.starts_with(name))
}

/// Whether `cluster-redirects` names a client: by the beginning of its library or its name.
pub(super) fn is_named(config: &Config, client: &Client) -> bool {
    let labels = client.connection.labels.as_deref();
    let has_label = |name: &[u8]| {
        labels.is_some_and(|it| it.library.starts_with(name) || it.name.starts_with(name))
    };
    let names = config.values.get("cluster-redirects").split(',');
    (names.map(str::trim)).any(|name| name == "*" || !name.is_empty() && has_label(name.as_bytes()))
}

fn is_ioredis(client: &Client) -> bool {
    has_library(client, b"ioredis") || has_library(client, b"iovalkey")
}

/// Whether the library reads all slots after any `SMIGRATED`, and reads its connection only for a reply.
fn is_redis_py(client: &Client) -> bool {
    has_library(client, b"redis-py")
}

fn host_of(client: &Client) -> Option<IpAddr> {
    client.connection.peer.ip().map(|it| it.to_canonical())
}

/// CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]. The type concerns only `MOVING`, which is never sent.
pub fn listen(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let is_on = parse::is(args.at(2), "ON");
    let has_type = args.len() == 5
        && parse::is(args.at(3), "moving-endpoint-type")
        && ENDPOINT_TYPES.iter().any(|it| parse::is(args.at(4), it));
    if !(is_on || parse::is(args.at(2), "OFF")) || args.len() > 3 && !has_type {
        ctx.reply.error_bytes(&SYNTAX.text);
        return Flow::Continue;
    } else if is_on && ctx.client().modes.format != ReplyFormat::Resp3 {
        return ctx.error(NEEDS_RESP3);
    }
    // The balancer follows the changes itself.
    let is_listener = is_on && !ctx.client().is_guarded();
    let uses_replicas = ctx.client().modes.allow_stale_reads;
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        let notices = &mut peers.notices;
        // A client that connects to a departing node has outdated slots.
        let version = (notices.version).saturating_sub(notices.is_departing().into());
        // The next tick also reports a program that uses replicas.
        notices.has_unsent |= version < notices.version || uses_replicas;
        notices
            .with_endpoint_type
            .extend(has_type.then_some(ctx.conn));
        match is_listener {
            true => notices.listeners.insert(ctx.conn, version),
            false => notices.listeners.remove(&ctx.conn),
        };
    }
    ctx.reply.ok();
    Flow::Continue
}

fn is_up(peers: &Peers, member: NodeId) -> bool {
    member == peers.own.node || peers.is_reachable(member)
}

/// The current table; `None` while a shard has no reachable replica.
fn table(node: &Node) -> Option<Table> {
    let (peers, slots) = (node.cluster.peers()?, masters::slots(node));
    let master = |(_, shard)| {
        let master = masters::master(node, shard).filter(|&it| is_up(peers, it));
        Some((shard, master.or_else(|| masters::substitute(peers, shard))?))
    };
    let masters: BTreeMap<u16, NodeId> = slots.runs().map(master).collect::<Option<_>>()?;
    let is_going =
        node.lifecycle.stopping != Stopping::No || !masters::stays(peers, peers.own.node);
    Some(Table {
        is_departing: is_going && masters.values().all(|&it| it != peers.own.node),
        slots,
        masters,
    })
}

/// Compares the masters and members with those of the last comparison.
fn compare(cx: &mut Cx<'_, Node>) {
    let (now, main) = (cx.net.now(), masters::master(cx.app, MAIN));
    let is_stopping = cx.app.lifecycle.stopping != Stopping::No;
    let (Some(new), Some(peers)) = (table(cx.app), cx.app.cluster.peers_mut()) else {
        return;
    };
    let departs = new.is_departing && !peers.notices.is_departing();
    let is_early = peers.notices.version > 0 && now - peers.notices.changed_at < INTERVAL;
    let Some(map) = (peers.map.as_ref()).filter(|_| departs || !(is_early || is_stopping)) else {
        return;
    };
    let shown = new.masters.keys().flat_map(|&shard| map.voters(shard));
    let staying = shown
        .map(|it| it.node())
        .filter(|&it| masters::stays(peers, it));
    let (staying, own): (Vec<NodeId>, _) = (staying.collect(), peers.own.node);
    let notices = &mut peers.notices;
    notices.members.retain(|it, _| map.nodes.contains_key(it));
    let count = notices.members.len();
    for &member in &staying {
        notices.members.entry(member).or_insert(now);
    }
    notices.anchor = staying.into_iter().filter(|&it| Some(it) != main).min();
    let Some(old) = notices.table.replace(new.clone()) else {
        return;
    };
    notices.has_new_master |= old.masters != new.masters;
    let is_lost =
        |(shard, &master): (&u16, &NodeId)| master == own && new.masters.get(shard) != Some(&own);
    let has_lost = old.masters.iter().any(is_lost);
    let is_kept = |it: (&u16, &NodeId)| *it.1 == own && !is_lost(it);
    if old.masters != new.masters && !old.masters.iter().any(is_kept) {
        notices.exchanged_at = Some(now);
    }
    // node-redis pauses its commands for each message. With one shard, its former master forwards them instead.
    let has_moved = departs || old.slots != new.slots || has_lost && new.masters.len() > 1;
    let has_changed = has_moved || has_lost || notices.members.len() > count;
    if has_changed && cx.app.config.values.get("cluster-notices") != "no" {
        notices.version += 1;
        (notices.changed_at, notices.has_unsent) = (now, true);
        // Below 2^53, so that it is exact in JavaScript.
        notices.sequence = (cx.net.wall_ms() << 10 | (u64::from(own) % 1024)).cast_signed();
        if has_moved {
            notices.moved_version = notices.version;
        }
    }
}

/// Whether a listener that has this version lacks a change that concerns it.
fn is_due(notices: &Notices, client: &Client, version: u64) -> bool {
    let latest = match is_redis_py(client) {
        true => notices.version,
        false => notices.moved_version,
    };
    version < latest && client.modes.format == ReplyFormat::Resp3 && !client.is_subscribed()
}

/// Whether a listener gets no message for the current change.
fn is_withheld(config: &Config, peers: &Peers, conn: ConnId, client: &Client) -> bool {
    let notices = &peers.notices;
    let is_for_all = notices.is_departing() || config.values.get("cluster-notices") == "all";
    // node-redis splits an address at its first colon.
    let mut members = peers.map.iter().flat_map(|map| map.nodes.values());
    !is_for_all && node_redis::is_possible(notices, conn, client)
        || !is_redis_py(client) && members.any(|it| it.address.host().contains(':'))
        || node_redis::may_be_harmed(notices, client)
}

/// Whether the message for a listener has to wait for this node's [turn](turns).
fn needs_turn(node: &Node, conn: ConnId) -> bool {
    let (Some(peers), Some(client)) = (node.cluster.peers(), node.clients.get(conn)) else {
        return false;
    };
    node_redis::is_possible(&peers.notices, conn, client)
        && !is_withheld(&node.config, peers, conn, client)
}

fn push(cx: &mut Cx<'_, Node>, conns: &[ConnId]) {
    let Some(peers) = cx.app.cluster.peers_mut().filter(|_| !conns.is_empty()) else {
        return;
    };
    let version = peers.notices.version;
    (peers.notices.listeners).extend(conns.iter().map(|&conn| (conn, version)));
    let usual = assignments::usual(peers);
    let [for_unnamed, for_named] = [false, true]
        .map(|is_certain| assignments::for_node_redis(cx.net.now(), peers, is_certain));
    for &conn in conns {
        let (Some(peers), Some(client)) = (cx.app.cluster.peers(), cx.app.clients.get(conn)) else {
            continue;
        };
        let edits_slots = node_redis::is_possible(&peers.notices, conn, client);
        let message = match edits_slots {
            true if has_library(client, b"node-redis") => &for_named,
            true => &for_unnamed,
            false => &usual,
        };
        let Some(message) =
            (message.as_ref()).filter(|_| !is_withheld(&cx.app.config, peers, conn, client))
        else {
            continue;
        };
        output::push(cx.app, &mut cx.net, conn, &message.clone().into());
        if let Some(peers) = cx.app.cluster.peers_mut()
            && edits_slots
            && peers.notices.is_departing()
        {
            peers.notices.dismissed.insert(conn);
        }
    }
}

/// At every tick: finds changes, and sends them to the listeners that need not wait for their next request.
pub fn tick(cx: &mut Cx<'_, Node>) {
    if cx.app.cluster.is_none() || cx.app.engine.is_loading() {
        return;
    }
    masters::announce(&cx.app.engine, &mut cx.app.cluster);
    compare(cx);
    let now = cx.net.now();
    node_redis::tick(now, &cx.app.clients, &mut cx.app.cluster);
    let is_stopping = cx.app.lifecycle.stopping != Stopping::No;
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    send_hosts(peers);
    turns::tick(now, peers, is_stopping);
    if peers.notices.has_unsent {
        send_due(cx);
    }
}

/// Whether the message for a listener has to wait for another reason than this node's turn.
fn must_wait(now: Nanos, node: &Node, conn: ConnId) -> bool {
    let (Some(peers), Some(client)) = (node.cluster.peers(), node.clients.get(conn)) else {
        return false;
    };
    // node-redis fails the commands that have no reply five seconds after the message.
    node.waiting.blocked.commands.contains_key(&conn)
        || node_redis::is_too_new(now, &peers.notices, client)
        || needs_turn(node, conn)
            && is_named(&node.config, client)
            && node_redis::may_follow_moved(now, &peers.notices, client)
}

fn send_due(cx: &mut Cx<'_, Node>) {
    let (now, node) = (cx.net.now(), &*cx.app);
    let Some(notices) = node.cluster.peers().map(|it| &it.notices) else {
        return;
    };
    let due = notices.listeners.iter().filter(|&(&conn, &version)| {
        node.clients.get(conn).is_some_and(|it| {
            is_due(notices, it, version) && (notices.is_departing() || !is_redis_py(it))
        })
    });
    let (mut waiting, ready): (Vec<ConnId>, Vec<ConnId>) =
        (due.map(|(&conn, _)| conn)).partition(|&it| must_wait(now, node, it));
    let (in_turn, mut ready): (Vec<ConnId>, Vec<ConnId>) =
        ready.into_iter().partition(|&it| needs_turn(node, it));
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    if in_turn.is_empty() {
        peers.notices.turns.own = None;
    } else {
        // A node that stops stays for its turn, and until the clients have applied the message.
        cx.app.lifecycle.redirected_at = Some(now);
        match turns::take(now, peers) {
            true => ready.extend(in_turn),
            false => waiting.extend(in_turn),
        }
    }
    peers.notices.has_unsent = !waiting.is_empty();
    push(cx, &ready);
}

/// A client has sent `data`. `is_between`: all its earlier requests are complete and have started. Returns false if
/// the input must be ignored, because the connection is closed after its pending replies.
#[inline]
pub fn accepts_input(cx: &mut Cx<'_, Node>, data: &[u8], is_between: bool) -> bool {
    let (conn, node) = (cx.net.id(), &mut *cx.app);
    let (Some(peers), Some(client)) = (node.cluster.peers(), node.clients.get(conn)) else {
        return true;
    };
    let notices = &peers.notices;
    if is_ioredis(client) {
        let is_known = host_of(client).is_some_and(|it| notices.hosts.contains(it))
            && match node.config.values.get("cluster-notices") {
                "members" => notices.version > 0 || notices.has_new_master,
                setting => setting == "all",
            };
        return !is_known || client.connection.is_proxied || accepts_ioredis(cx, data, is_between);
    }
    if notices.version > 0
        && (notices.is_departing() || is_redis_py(client))
        && (notices.listeners.get(&conn)).is_some_and(|&it| is_due(notices, client, it))
        && is_between
    {
        // A client that always has a blocking command gets its message only here.
        let (now, is_redirected) = (cx.net.now(), is_named(&node.config, client));
        if !needs_turn(node, conn)
            || !is_redirected
                && (node.cluster.peers_mut()).is_some_and(|it| turns::take_at_once(now, it))
        {
            push(cx, &[conn]);
        }
    }
    true
}

fn accepts_ioredis(cx: &mut Cx<'_, Node>, data: &[u8], is_between: bool) -> bool {
    let (conn, now, node) = (cx.net.id(), cx.net.now(), &mut *cx.app);
    let main = masters::leader(node, MAIN);
    let follows_masters = node.config.values.get("cluster-notices") == "all";
    let (Some(peers), Some(client)) = (node.cluster.peers(), node.clients.get_mut(conn)) else {
        return true;
    };
    let (notices, since, active) = (
        &peers.notices,
        client.connection.since,
        client.connection.active,
    );
    let labels = client.labels_mut();
    // In standalone mode, ioredis fails the rest of a pipeline that is answered in part.
    let was_cut = std::mem::replace(&mut labels.has_long_read, data.len() >= CUT_READ_BYTES);
    if now - active > UNUSED {
        labels.used_since = now;
    }
    // Without a connection to its master, ioredis sends all commands to a replica, after READONLY.
    labels.needs_latest = now - labels.used_since.max(since) < FALLBACK
        && main.is_some_and(|it| peers.is_reachable(it));
    let has_late_login = labels.has_late_login;
    // ioredis does not ask the node that has closed the connection, so it must know another one that closes none. The
    // anchor closes only a connection on which ioredis takes it for the only master.
    let is_known = |it: &NodeId| {
        *it != peers.own.node && notices.members.get(it).is_some_and(|&at| at <= since)
    };
    let is_former_master = !client.modes.allow_stale_reads
        && (notices.table.as_ref()).is_some_and(|it| it.masters.len() == 1);
    let knows_other = match notices.anchor {
        Some(anchor) if anchor == peers.own.node && is_former_master => {
            (notices.members.keys()).any(|it| is_known(it) && masters::stays(peers, *it))
        }
        anchor => anchor.as_ref().is_some_and(is_known),
    };
    let lacks_member = notices.members.values().any(|&shown_at| shown_at > since);
    let is_outdated = since < notices.changed_at
        && (follows_masters || lacks_member || notices.is_departing())
        // ioredis writes to a replica only if it has lost its master while it was idle.
        || follows_masters && client.modes.allow_stale_reads && client.is_writing();
    let is_closed = is_outdated
        && (notices.is_departing() || knows_other && now - since >= CLOSED_AGE_MIN)
        && (is_between && !was_cut)
        && !CHANGES_OF_ROLE.iter().any(|it| data.starts_with(it))
        && client.is_plain()
        && !(has_late_login || client.modes.ack_on_leader || client.modes.no_evict)
        && client.watched.keys.is_empty();
    if is_closed {
        let address = &client.connection.peer;
        log::debug!("closing client {address}: ioredis has to read the slots again");
        match client.pending.count {
            0 => cx.net.lose_connection(),
            _ => client.pending.notify_when_drained = true,
        }
    }
    !is_closed
}

/// A connection has ended. ioredis reads the slots, and asks Sentinel, on one that it closes afterwards.
pub fn on_closed(clients: &Clients, cluster: &mut Cluster, conn: ConnId) {
    node_redis::on_closed(clients, cluster, conn);
    let (Some(peers), Some(client)) = (cluster.peers_mut(), clients.get(conn)) else {
        return;
    };
    let notices = &mut peers.notices;
    notices.listeners.remove(&conn);
    notices.with_endpoint_type.remove(&conn);
    notices.dismissed.remove(&conn);
    let has_asked = matches!(
        client.connection.last_command,
        Some(
            CommandId::ClusterSlots
                | CommandId::SentinelGetMasterAddrByName
                | CommandId::SentinelSentinels
        )
    );
    if let Some(host) = host_of(client).filter(|_| has_asked && is_ioredis(client))
        && notices.hosts.insert(host)
    {
        notices.hosts.unsent.push(host);
    }
}

/// Sends all addresses on a new link, and on the others those that this node has found since the last tick.
fn send_hosts(peers: &mut Peers) {
    let mut hosts = std::mem::take(&mut peers.notices.hosts);
    let unsent = std::mem::take(&mut hosts.unsent);
    for (_, link) in peers.other_links() {
        let addresses = match std::mem::replace(&mut link.announced.has_hosts, true) {
            true => unsent.clone(),
            false => hosts.iter().collect(),
        };
        if !addresses.is_empty() {
            let mut request = OwnedArgs::default();
            request.push(b"HOSTS");
            for address in addresses {
                request.push(address.to_string().as_bytes());
            }
            frames::put_request(&mut link.requests, Head::of_node(0), request.args());
        }
    }
    peers.notices.hosts = hosts;
}

/// Processes a request of another member if it is `LEADS` or `HOSTS`. Returns whether it is.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> bool {
    match args.at(0) {
        b"LEADS" => {
            let sender = inbound::sender(ctx);
            masters::on_announced(&mut ctx.node.cluster, sender, args);
        }
        b"HOSTS" => {
            let sender = inbound::sender(ctx);
            on_hosts(ctx.net.now(), &mut ctx.node.cluster, sender, args);
        }
        _ => return false,
    }
    true
}

/// HOSTS: adds the addresses that another member knows, and its [turns].
fn on_hosts(now: Nanos, cluster: &mut Cluster, sender: Option<NodeId>, args: Args<'_>) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    let parse = |word: &[u8]| str::from_utf8(word).ok()?.parse::<IpAddr>().ok();
    for address in args.skip(1).iter().filter_map(parse) {
        peers.notices.hosts.insert(address);
    }
    for report in args.skip(1).iter().filter_map(node_redis::parse_report) {
        peers.notices.fragile.hosts.insert(report, now);
    }
    if let Some(sender) = sender {
        for word in args.skip(1).iter() {
            turns::on_word(now, peers, sender, word);
        }
    }
}
