//! The reply to a client's WAIT or WAITAOF. It is sent once: after the count, the timeout, or CLIENT UNBLOCK.

use crate::cluster::forwarding::forward;
use crate::node::Node;
use crate::node::clients::client::Clients;
use crate::node::clients::ticket::Ticket;
use crate::node::clients::written::Copies;
use crate::node::peers::merge;
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::wire::decode::Value;
use crate::wire::reply::encoded;

use super::writes::known_term;

/// Whether the WAIT of a client has no reply yet.
pub(super) fn is_pending(clients: &Clients, ticket: &Ticket) -> bool {
    let wait = clients.get(ticket.conn).and_then(|it| it.pending.wait);
    wait.is_some_and(|it| it.number == ticket.number)
}

/// Ends the WAIT of a client if it is pending. Returns its ticket, with the client's format.
pub(super) fn take_pending(
    clients: &mut Clients,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
) -> Option<Ticket> {
    let client = clients.get_mut(ticket.conn)?;
    let wait = (client.pending.wait).take_if(|it| it.number == ticket.number)?;
    if let Some(timer) = client.written.as_mut().and_then(|it| it.timer.take()) {
        net.cancel(timer);
    }
    Some(wait)
}

/// All leaders have answered. `least` is the least of their counts or an error, in RESP2.
pub fn on_gathered(cx: &mut Cx<'_, Node>, ticket: &Ticket, outcome: Outcome, least: &[u8]) {
    let least = merge::decode(least);
    if let Value::Error(text) = &least {
        if let Some(wait) = take_pending(&mut cx.app.clients, &mut cx.net, ticket) {
            let error = encoded(wait.format, |it| it.error_bytes(text));
            forward::deliver(cx, &wait, (outcome, &error));
        }
        return;
    }
    let pair = merge::items(&least);
    let copies = Copies {
        local: pair.first().map(|it| merge::count(it) > 0),
        replicas: usize::try_from(merge::count(pair.last().unwrap_or(&least))).unwrap_or(0),
    };
    deliver(cx, ticket, copies);
}

/// Sends a client the reply to its WAIT, unless that has ended.
pub(super) fn deliver(cx: &mut Cx<'_, Node>, ticket: &Ticket, copies: Copies) {
    let Some(wait) = take_pending(&mut cx.app.clients, &mut cx.net, ticket) else {
        return;
    };
    let written = cx
        .app
        .clients
        .get(wait.conn)
        .and_then(|it| it.written.as_ref());
    let changed = written
        .map(|it| it.changed_terms(|shard| known_term(&cx.app.engine, &cx.app.cluster, shard)));
    let client = cx.app.clients.get_mut(wait.conn);
    let written = client.and_then(|it| it.written.as_mut());
    let copies = written.map_or(copies, |it| {
        it.end_wait(copies, changed.unwrap_or_default())
    });
    let out = encoded(wait.format, |reply| copies.reply(reply));
    forward::deliver(cx, &wait, (Outcome::Executed, &out));
}
