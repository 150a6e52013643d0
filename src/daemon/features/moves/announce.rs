//! `LAYOUT layout`, a request for a node: by it, nodes route keys of whose shards they have no replica.
//!
//! The leader of `main` sends each committed layout at once. Every other node sends its own on a new link, and then at
//! most once a second. A node with an outdated one only takes a detour.

use std::sync::Arc;

use crate::cluster::forwarding::forward;
use crate::command::codec::Encoded;
use crate::command::layout::Layout;
use crate::command::ranges::MAIN;
use crate::features::moves::state::Moves;
use crate::node::Node;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::frames::{self, Head};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::wire::reply::{self, Reply};

const RELAY_TICKS: u64 = 10;
/// The first byte of the response to a move that is accepted. The layout follows.
pub(super) const ACCEPTED: u8 = b'L';

/// At the end of a turn: sends the layout on the links that lack it.
pub fn flush(node: &mut Node) {
    let (Some(layout), Some(peers)) = (
        node.engine.keyspace.owners().layout(),
        node.cluster.peers_mut(),
    ) else {
        return;
    };
    let is_due = node.engine.keyspace.is_leader(MAIN)
        || std::mem::replace(&mut node.moves.relayed, peers.ticks / RELAY_TICKS)
            != node.moves.relayed;
    for (_, link) in peers.other_links() {
        if link.announced.layout < layout.boundary.version && (is_due || link.announced.layout == 0)
        {
            link.announced.layout = layout.boundary.version;
            frames::put_request(
                &mut link.requests,
                Head::of_node(0),
                frames::command(&[b"LAYOUT", &layout.encode()]).args(),
            );
        }
    }
}

/// Receives a committed layout.
pub fn receive(moves: &mut Moves, bytes: &[u8]) {
    match Arc::<Layout>::decode(bytes) {
        Ok(layout) => {
            moves.announced = moves
                .announced
                .take()
                .into_iter()
                .chain([layout])
                .max_by_key(|it| it.boundary.version);
        }
        Err(error) => log::warn!("dropping a malformed layout of another node: {error}"),
    }
}

/// Between units: uses the layout that was received, once this node is a member.
#[inline]
pub fn adopt(node: &mut Node) {
    if node.moves.announced.is_some()
        && node.cluster.place().is_some()
        && !node.engine.is_loading()
        && let Some(layout) = node.moves.announced.take()
    {
        node.engine.set_layout(layout);
    }
}

/// The response to a move. The next command of its client sees it among the pending ones.
pub fn on_accepted(cx: &mut Cx<'_, Node>, ticket: &Ticket, (outcome, response): (Outcome, &[u8])) {
    let Some(layout) = response.strip_prefix(&[ACCEPTED]) else {
        return forward::deliver(cx, ticket, (outcome, response));
    };
    receive(&mut cx.app.moves, layout);
    forward::deliver(
        cx,
        ticket,
        (
            outcome,
            &reply::encoded(ticket.format, |it: &mut Reply<'_>| it.ok()),
        ),
    );
}
