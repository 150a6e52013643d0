//! `REPL TAKEOVER`: sends and receives the markers of a [cut](crate::node::pubsub::cuts).
//!
//! ```text
//!   balancer ── REPL TAKEOVER guard ──▶ new node ── PRECUT guard ───────▶ every other node
//!                               every other node ── PRECUTOK guard ─────▶ new node
//!                                       new node ── CUT guard origins ──▶ every other node
//!          every other node, after the first CUT ── the same message ───▶ every other node
//!   new node, former node ── Mark::Cut, after the markers of all origins ▶ balancer
//! ```
//!
//! As in the snapshots of Chandy and Lamport, a node sends its marker before it processes anything that follows the
//! marker of another one. So a message that is published after the reply to another one never precedes it in the cut.
//! `PRECUT` ensures that every node has the `LISTEN` of the new node by then, whose marker may not be the first.
//!
//! The origins are the nodes that either of the two reaches. If one of them sends no marker, the cut stays incomplete,
//! and the balancer treats that as a gap.

use std::collections::BTreeSet;

use crate::cluster::peers::inbound;
use crate::command::session::RequestId;
use crate::node::Node;
use crate::node::clients::output;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::{self, Head};
use crate::node::pubsub::cuts::{Guard, OWN};
use crate::order::mark::Mark;
use crate::reactor::net::Net;
use crate::topology::map::NodeId;
use crate::wire::number;
use crate::wire::request::{Args, OwnedArgs};

/// The name of the marker.
pub(super) const REQUEST: &[u8] = b"CUT";
/// The request that announces a cut, and the one that confirms it.
pub(super) const ANNOUNCEMENT: &[u8] = b"PRECUT";
pub(super) const CONFIRMATION: &[u8] = b"PRECUTOK";

/// The content of a marker.
struct Marker {
    guard: Guard,
    /// The node of the new connection, and those that it reaches.
    origins: Vec<NodeId>,
}

impl Marker {
    fn decode(args: Args<'_>) -> Option<Marker> {
        let guard = decode_guard(args)?;
        let numbers = args.iter().skip(3).map(number::parse_u64);
        let origins = numbers.map(|it| NodeId::try_from(it?).ok());
        Some(Marker {
            guard,
            origins: origins.collect::<Option<_>>()?,
        })
    }
}

/// A request with this name and a guard.
fn encode_guard(name: &[u8], (session, number): Guard) -> OwnedArgs {
    let session = session.to_string();
    let number = number.to_string();
    frames::command(&[name, session.as_bytes(), number.as_bytes()])
}

fn decode_guard(args: Args<'_>) -> Option<Guard> {
    let session = number::parse_u64(args.get(1)?)?;
    let number = number::parse_u64(args.get(2)?)?;
    Some((session, number))
}

/// REPL TAKEOVER session:number. Returns `None` if the connection cannot take over.
pub fn begin(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let former = RequestId::parse(args.at(2))?;
    ctx.node.cluster.peers()?;
    let cuts = &mut ctx.node.listeners.cuts;
    if !cuts.take_over(ctx.conn, (former.session, former.number)) {
        return None;
    }
    ctx.reply.ok();
    Some(Flow::Continue)
}

/// At the end of a turn: announces the cuts that were requested. The other nodes must have been sent `LISTEN` before,
/// so that this node gets all key events after their markers.
pub fn flush(node: &mut Node, net: &mut Net<'_, Node>) {
    for guard in std::mem::take(&mut node.listeners.cuts.requested) {
        let Some(peers) = node.cluster.peers_mut() else {
            return;
        };
        let request = encode_guard(ANNOUNCEMENT, guard);
        let mut nodes = BTreeSet::new();
        for (other, link) in peers.other_links().filter(|(_, it)| it.is_upgraded()) {
            frames::put_request(&mut link.requests, Head::of_node(0), request.args());
            nodes.insert(other);
        }
        match nodes.is_empty() {
            true => start(node, net, guard),
            false => node.listeners.cuts.on_announced(guard, nodes),
        }
    }
}

/// Confirms the announcement of another node.
pub(super) fn on_announcement(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let (Some(sender), Some(guard)) = (inbound::sender(ctx), decode_guard(args)) else {
        return;
    };
    if let Some(link) = ctx
        .node
        .cluster
        .peers_mut()
        .and_then(|it| it.link_to(sender))
    {
        let request = encode_guard(CONFIRMATION, guard);
        frames::put_request(&mut link.requests, Head::of_node(0), request.args());
    }
}

/// Processes such a confirmation. The last one starts the cut.
pub(super) fn on_confirmation(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let (Some(sender), Some(guard)) = (inbound::sender(ctx), decode_guard(args)) else {
        return;
    };
    if ctx.node.listeners.cuts.on_confirmed(guard, sender) {
        start(ctx.node, ctx.net, guard);
    }
}

/// Sends the first marker of a cut.
fn start(node: &mut Node, net: &mut Net<'_, Node>, guard: Guard) {
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let own = peers.own.node;
    let others = peers.other_links().map(|(other, _)| other);
    let origins = others.chain([own]).collect();
    send_once(node, net, &Marker { guard, origins });
}

/// Processes the marker of another node. The first one of a cut makes this node send its own.
pub(super) fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let (Some(sender), Some(marker)) = (inbound::sender(ctx), Marker::decode(args)) else {
        return;
    };
    apply(ctx.node, ctx.net, &marker, sender);
    // The new node would not wait for the marker of a node that it does not reach, so that must not complete the cut.
    let own = ctx.node.cluster.peers().map(|it| it.own.node);
    if own.is_some_and(|it| marker.origins.contains(&it)) {
        send_once(ctx.node, ctx.net, &marker);
    }
}

/// Puts the marker between the messages of this node, for all other nodes and for itself, unless it is there already.
fn send_once(node: &mut Node, net: &mut Net<'_, Node>, marker: &Marker) {
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    if !node.listeners.cuts.note_sent(net.now(), marker.guard) {
        return;
    }
    let mut request = encode_guard(REQUEST, marker.guard);
    for origin in &marker.origins {
        request.push(origin.to_string().as_bytes());
    }
    for (_, link) in peers.other_links().filter(|(_, it)| it.is_upgraded()) {
        frames::put_request(&mut link.requests, Head::of_node(0), request.args());
    }
    apply(node, net, marker, OWN);
}

fn apply(node: &mut Node, net: &mut Net<'_, Node>, marker: &Marker, origin: NodeId) {
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let own = peers.own.node;
    let listed = marker.origins.iter().copied().filter(|&it| it != own);
    let mut origins: BTreeSet<NodeId> = listed.chain([OWN]).collect();
    origins.extend(peers.other_links().map(|(other, _)| other));
    if let Some(conn) = (node.listeners.cuts).on_marker(marker.guard, origin, &origins) {
        let mut mark = Vec::new();
        Mark::Cut.write(&mut mark);
        output::push(node, net, conn, &mark.into());
    }
}
