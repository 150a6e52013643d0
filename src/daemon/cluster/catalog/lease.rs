//! The messages of the [lease on the catalog](crate::node::catalog::lease).
//!
//! Each node sends its state to each member, as `REPL LEASE`, whenever it has changed: at least with every round, twice
//! a second. The message precedes the Raft messages and requests of its turn, and waits for no long frame. A node that
//! learns of a later epoch requests the map from one member, so a map reaches every node that has any link.

use crate::cluster::forwarding::forward;
use crate::cluster::peers::inbound;
use crate::node::Node;
use crate::node::catalog::lease::Message;
use crate::node::catalog::renewal;
use crate::node::catalog::state::UnconfirmedChange;
use crate::node::clients::client::Client;
use crate::node::clients::{answer, closing};
use crate::node::context::{Context, Flow};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::topology::map::META;
use crate::wire::reply;
use crate::wire::request::Args;

/// The reply to a change that was not confirmed in time.
const NOT_CONFIRMED: &str = "UNKNOWN the change is stored, but a shard has no reachable majority: its nodes may not have it yet";

/// Ticks without a lease for which a replica of the meta shard expects a later map from its log.
const LOG_TICKS_MAX: u64 = 10;

/// REPL LEASE epoch digest settled round granted wants-map.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(message) = Message::parse(args.skip(2).iter()) else {
        log::warn!("closing a node's link: malformed REPL LEASE");
        return Flow::Close;
    };
    let (sender, now) = (inbound::sender(ctx), ctx.net.clock());
    let (seed, is_current) = (ctx.node.engine.hash_seed(), ctx.node.has_current_catalog());
    let (Some(member), Some(peers)) = (&mut ctx.node.catalog.member, ctx.node.cluster.peers_mut())
    else {
        return Flow::Continue;
    };
    member.is_outdated = true;
    match sender {
        Some(sender) => member.lease.on_message(now, sender, message),
        // There is no link to it, so the grant is a reply.
        None if member.lease.on_message_of_other(now, message) => {
            ctx.reply.array(1);
            ctx.reply.int(message.round.cast_signed());
        }
        // It was removed, and gets no maps any more. The next handshake refuses it, so that its clients need not wait.
        None if message.epoch < member.lease.epoch() => return Flow::Close,
        None => {}
    }
    if let Some(map) = peers.map.as_ref().filter(|_| message.wants_map)
        && let Some(link) = sender.and_then(|sender| peers.links.to_mut(sender))
        && link.is_ready()
        && link.announced.epoch.max(message.epoch) < map.epoch
    {
        link.announced.epoch = map.epoch;
        link.send_map(ctx.net, "MAP", map, seed);
    }
    if !is_current && member.lease.lacks_catalog_of(message) {
        close_listeners(ctx.node, ctx.net);
    }
    Flow::Continue
}

/// Closes the clients that receive data without a request. The messages that follow on a link may be later than an
/// acknowledged change that forbids them, and cannot wait for the map.
fn close_listeners(node: &mut Node, net: &mut Net<'_, Node>) {
    let is_listening = |client: &&Client| {
        let is_tailing = node.listeners.tails.contains(client.conn);
        client.is_subscribed() || client.modes.is_monitor || is_tailing
    };
    let listeners = node.clients.iter().filter(is_listening);
    let mut listeners: Vec<ConnId> = listeners.map(|client| client.conn).collect();
    listeners.retain(|&conn| !closing::has_begun(&node.clients, net, conn));
    if !listeners.is_empty() {
        let count = listeners.len();
        log::warn!(
            "closing {count} subscribers and monitors: this node has missed a change of the catalog"
        );
    }
    for conn in listeners {
        answer::revoke(node, net, conn);
    }
}

/// At the end of a turn, before other messages are sent: acts on what has changed, and sends it to the members.
pub fn flush(cx: &mut Cx<'_, Node>) {
    let Some(member) = &mut cx.app.catalog.member else {
        return;
    };
    if std::mem::take(&mut member.is_outdated) {
        renewal::update_validity(cx);
        answer_changes(cx);
    }
    let (state, keyspace) = (&cx.app.catalog, &cx.app.engine.keyspace);
    // The log comes first: after a loss of data, another member may have a map that the cluster has lost.
    let has_log = keyspace.meta().is_some() && keyspace.leader(META).is_some();
    let expects_entry = has_log && state.validity.expired_ticks < LOG_TICKS_MAX;
    let (Some(member), Some(peers)) = (&state.member, cx.app.cluster.peers_mut()) else {
        return;
    };
    for (node, link) in peers.other_links() {
        let wants_map = state.validity.source == Some(node) && !expects_entry;
        let message = member.lease.message_for(node, wants_map);
        if link.announced.lease != message {
            link.announced.lease = message;
            link.send_line(&mut cx.net, &format!("REPL LEASE {message}"));
        }
    }
}

/// Answers the changes that are confirmed or have waited too long.
fn answer_changes(cx: &mut Cx<'_, Node>) {
    let member = cx.app.catalog.member.as_mut();
    let Some(member) = member.filter(|member| !member.unconfirmed.is_empty()) else {
        return;
    };
    let confirmed = member.lease.confirmed();
    let is_over = |it: &mut UnconfirmedChange| it.epoch <= confirmed || it.ticks_left == 0;
    let over: Vec<_> = member.unconfirmed.extract_if(.., is_over).collect();
    for change in over {
        let reply = match change.epoch <= confirmed {
            true => change.reply,
            false => reply::encoded(change.client.format, |reply| reply.error(NOT_CONFIRMED)),
        };
        forward::deliver(cx, &change.client, (Outcome::Executed, &reply));
    }
}
