//! Where the replies to a client go: to its connection, or to the front end that converts them (HTTP).

use std::borrow::Cow;
use std::time::Duration;

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::Insertion;
use crate::wire::reply::ReplyFormat;

use super::client::Clients;
use super::message::Message;
use crate::node::{Config, Node};

/// How long a message waits for the reply to a write, unless the client uses RESP2.
const PUSH_DELAY_MAX: Duration = Duration::from_millis(250);

/// Whether a client can be sent another message that it has not requested. It is closed if it has read too few,
/// because publishers do not slow down for slow subscribers.
/// `unsent`: bytes of replies that precede the message and were not handed to the connection.
pub fn accepts_push(
    clients: &Clients,
    config: &Config,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    unsent: usize,
) -> bool {
    let client = clients.get(conn);
    if client.is_some_and(|it| it.pending.last_replies.is_some()) {
        return false;
    }
    let bytes_max = config.options.pushed_bytes_max;
    let is_accepted = net.out_len_of(conn) + unsent <= bytes_max;
    if !is_accepted {
        let address = clients.address_of(conn);
        let mebibytes = bytes_max >> 20;
        log::warn!(
            "closing client {address}: {mebibytes} MiB of unread pushed messages; see client-push-limit"
        );
        net.abort(conn);
    }
    is_accepted
}

/// Sends a message to a client whose session is not running. It follows the pending replies if one of their commands
/// may have caused it: a write, or in RESP2 the EXEC that has subscribed. A command that waits delays no message.
pub fn push(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId, message: &[u8]) {
    let kept = node
        .clients
        .get(conn)
        .map_or(0, |it| it.pending.queue.published_bytes());
    if !accepts_push(&node.clients, &node.config, net, conn, kept) {
        return;
    }
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let (pending, is_resp2) = (
        &mut client.pending,
        client.modes.format == ReplyFormat::Resp2,
    );
    let blocked = node.waiting.blocked.commands.get(&conn).map(|it| it.ticket);
    let end = (blocked.or(pending.wait)).map_or(pending.queue.assigned(), |it| it.number);
    if end <= pending.queue.next_number() || !(pending.has_writes || is_resp2) {
        return push_now(&mut node.clients, net, conn, message);
    }
    if pending.queue.push_after(end - 1, message) && !is_resp2 {
        net.call_later(PUSH_DELAY_MAX, move |cx| {
            let client = cx.app.clients.get_mut(conn);
            let due = client.map(|it| it.pending.queue.take_published(end - 1));
            if let Some(due) = due.filter(|it| !it.is_empty()) {
                push_now(&mut cx.app.clients, &mut cx.net, conn, &due);
            }
        });
    }
}

/// Sends messages after the replies that are corked.
fn push_now(clients: &mut Clients, net: &mut Net<'_, Node>, conn: ConnId, messages: &[u8]) {
    let corked = clients.get_mut(conn).map(|it| it.pending.queue.uncork());
    if let Some(corked) = corked.filter(|it| !it.is_empty()) {
        net.write_to(conn, &corked);
    }
    net.write_to(conn, messages);
}

/// Sends `out`, with long values inserted at their positions, and clears it.
pub fn send(
    clients: &mut Clients,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    out: &mut Vec<u8>,
    shared: Vec<Insertion>,
) {
    let pending = clients.get_mut(conn).map(|client| &mut client.pending);
    if pending.as_ref().is_some_and(|it| it.last_replies.is_some()) {
        // Errors have taken the place of these replies.
        return out.clear();
    }
    let Some(unconverted) = pending.and_then(|it| it.unconverted.as_mut()) else {
        net.write_with_shared(conn, out, shared);
        return;
    };
    if out.is_empty() && shared.is_empty() {
        return;
    }
    unconverted.bytes.extend_from_slice(&joined(out, shared));
    out.clear();
    if unconverted.bytes.len() > unconverted.bytes_max {
        log::warn!(
            "closing client {}: a reply exceeds client-output-limit",
            clients.address_of(conn)
        );
        return net.abort(conn);
    }
    net.post(conn, Message::Replied);
}

/// `bytes` with long values inserted at their positions.
pub fn joined(bytes: &[u8], shared: Vec<Insertion>) -> Cow<'_, [u8]> {
    if shared.is_empty() {
        return bytes.into();
    }
    let (mut all, mut copied) = (Vec::new(), 0);
    for (at, value) in shared {
        all.extend_from_slice(&bytes[copied..at]);
        all.extend_from_slice(&value);
        copied = at;
    }
    all.extend_from_slice(&bytes[copied..]);
    all.into()
}
