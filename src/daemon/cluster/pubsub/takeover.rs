//! `REPL TAKEOVER`: sends and receives the markers of a [cut](crate::node::pubsub::cuts).
//!
//! ```text
//!   balancer ── REPL TAKEOVER guard ──▶ new node ── CUT guard starter origins ──▶ every other node
//!                                every other node ── the same message ──────────▶ every other node
//!   new node, former node ── Mark::Cut, after the markers of all origins ───────▶ balancer
//! ```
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
use crate::wire::request::Args;

/// The name of the marker.
pub(super) const REQUEST: &[u8] = b"CUT";
/// The first version whose nodes know it.
const VERSION: u32 = 30;

/// The content of a marker.
struct Marker {
    guard: Guard,
    /// The node of the new connection.
    starter: NodeId,
    /// The nodes that the starter reaches, and itself.
    origins: Vec<NodeId>,
}

impl Marker {
    fn decode(args: Args<'_>) -> Option<Marker> {
        let mut numbers = args.iter().skip(1).map(number::parse_u64);
        let guard = (numbers.next()??, numbers.next()??);
        let mut nodes = numbers.map(|it| NodeId::try_from(it?).ok());
        Some(Marker {
            guard,
            starter: nodes.next()??,
            origins: nodes.collect::<Option<_>>()?,
        })
    }
}

/// REPL TAKEOVER session:number. Returns `None` if the connection cannot take over.
pub fn begin(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let former = RequestId::parse(args.at(2))?;
    ctx.node.peers.as_ref()?;
    let cuts = &mut ctx.node.listeners.cuts;
    if !cuts.take_over(ctx.conn, (former.session, former.number)) {
        return None;
    }
    ctx.reply.ok();
    Some(Flow::Continue)
}

/// At the end of a turn: starts the cuts that were requested. The other nodes must have been sent `LISTEN` before, so
/// that this node gets all key events after their markers.
pub fn flush(node: &mut Node, net: &mut Net<'_, Node>) {
    for guard in std::mem::take(&mut node.listeners.cuts.requested) {
        let Some(peers) = &mut node.peers else { return };
        let starter = peers.own.node;
        let others = peers.other_links().map(|(other, _)| other);
        let marker = Marker {
            guard,
            starter,
            origins: others.chain([starter]).collect(),
        };
        send(node, net, &marker);
    }
}

/// Processes the marker of another node. That of the starter makes this node send its own.
pub(super) fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let (Some(sender), Some(marker)) = (inbound::sender(ctx), Marker::decode(args)) else {
        return;
    };
    apply(ctx.node, ctx.net, &marker, sender);
    if sender == marker.starter {
        send(ctx.node, ctx.net, &marker);
    }
}

/// Puts the marker between the messages of this node, for all other nodes and for itself.
fn send(node: &mut Node, net: &mut Net<'_, Node>, marker: &Marker) {
    let Some(peers) = &mut node.peers else { return };
    let mut request = frames::command(&[REQUEST]);
    let nodes = [&marker.starter].into_iter().chain(&marker.origins);
    let (session, number) = marker.guard;
    for word in [session, number]
        .into_iter()
        .chain(nodes.map(|&it| it.into()))
    {
        request.push(word.to_string().as_bytes());
    }
    for (_, link) in peers.other_links().filter(|(_, it)| it.speaks(VERSION)) {
        frames::put_request(&mut link.requests, Head::of_node(0), request.args());
    }
    apply(node, net, marker, OWN);
}

fn apply(node: &mut Node, net: &mut Net<'_, Node>, marker: &Marker, origin: NodeId) {
    let Some(peers) = &mut node.peers else { return };
    let own = peers.own.node;
    let listed = marker.origins.iter().copied().filter(|&it| it != own);
    let mut origins: BTreeSet<NodeId> = listed.chain([OWN]).collect();
    origins.extend(peers.other_links().map(|(other, _)| other));
    if let Some(conn) = (node.listeners.cuts).on_marker(marker.guard, origin, &origins) {
        let mut mark = Vec::new();
        Mark::Cut.write(&mut mark);
        output::push(node, net, conn, &mark);
    }
}
