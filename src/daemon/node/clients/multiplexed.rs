//! The responses on a [shared connection](crate::command::multiplex) that follow later than their frame.

use crate::command::multiplex::SharedAnswer;
use crate::node::Node;
use crate::node::peers::link::put_bulk;
use crate::order::outcome::Outcome;
use crate::reactor::net::Net;

use super::ticket::Ticket;

/// Responds to a request whose reply was held.
pub(super) fn respond(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
    outcome: Outcome,
    reply: &[u8],
) {
    let Some(client) = node.clients.get_mut(ticket.conn) else {
        return;
    };
    let latencies = &mut node.metrics.stats.latencies;
    client.pending.arrivals.answer(1, net.clock(), latencies);
    // A held read has seen uncommitted writes, which the later reads of its client may have missed.
    let answer = match ticket.id {
        Some(_) => SharedAnswer::Ended(outcome, reply),
        None => SharedAnswer::Declined,
    };
    let mut frame = std::mem::take(&mut node.scratch.responses);
    answer.put(ticket.number, &mut frame);
    put_bulk(net, ticket.conn, &[], &frame);
    frame.clear();
    node.scratch.responses = frame;
}
