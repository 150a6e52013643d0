//! Where the replies to a client go: to its connection, or to the front end that converts them (HTTP).

use std::borrow::Cow;
use std::ops::Deref;
use std::time::Duration;

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::{Insertion, SHARED_BYTES_MIN, Shared, SharedSlice};
use crate::wire::reply::ReplyFormat;

use super::client::Clients;
use super::client_memory::EXHAUSTED_EIGHTHS;
use super::message::Message;
use crate::node::{Config, Node};

/// How long a message waits for the reply to a write, unless the client uses RESP2.
const PUSH_DELAY_MAX: Duration = Duration::from_millis(250);
/// A client with fewer unread bytes gets a message however little memory the process has.
const UNREAD_BYTES_MIN: usize = 1 << 10;

/// An encoded message for several clients. Their connections share a long one.
pub enum Pushed {
    /// Each connection gets a copy.
    Short(Vec<u8>),
    /// Each connection gets a reference.
    Long(Shared),
}

impl From<Vec<u8>> for Pushed {
    fn from(bytes: Vec<u8>) -> Pushed {
        match bytes.len() < SHARED_BYTES_MIN {
            true => Pushed::Short(bytes),
            false => Pushed::Long(bytes.into()),
        }
    }
}

impl Deref for Pushed {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Pushed::Short(bytes) => bytes,
            Pushed::Long(bytes) => bytes,
        }
    }
}

/// Whether the process has the memory for a further message to a client, which is closed otherwise: it must not
/// continue after a gap. `unsent`: as for [`accepts_push`]. `bytes`: those that have to be copied.
pub fn has_memory_for_push(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    unsent: usize,
    bytes: usize,
) -> bool {
    // Short messages are noticed as they add up.
    let long_bytes = if bytes < SHARED_BYTES_MIN { 0 } else { bytes };
    if node.memory.account.eighths_left(long_bytes) >= EXHAUSTED_EIGHTHS
        || net.out_len_of(conn) + unsent + bytes < UNREAD_BYTES_MIN
    {
        return true;
    }
    if !net.is_disconnecting_of(conn) {
        let address = node.clients.address_of(conn);
        log::warn!("closing client {address}: the process has no memory for its pushed messages");
        node.metrics.stats.evicted_clients += 1;
    }
    net.abort(conn);
    false
}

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
pub fn push(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId, message: &Pushed) {
    let kept = node
        .clients
        .get(conn)
        .map_or(0, |it| it.pending.queue.published_bytes());
    if !accepts_push(&node.clients, &node.config, net, conn, kept) {
        return;
    }
    let Some(client) = node.clients.get(conn) else {
        return;
    };
    let pending = &client.pending;
    let is_resp2 = client.modes.format == ReplyFormat::Resp2;
    let blocked = node.waiting.blocked.commands.get(&conn).map(|it| it.ticket);
    let end = (blocked.or(pending.wait)).map_or(pending.queue.assigned(), |it| it.number);
    let is_due = end <= pending.queue.next_number() || !(pending.has_writes || is_resp2);
    // A message that waits is copied. Another one is shared, or leaves with the next write.
    let copied = if is_due { 0 } else { message.len() };
    if !has_memory_for_push(node, net, conn, kept, copied) {
        return;
    }
    if is_due {
        push_now(&mut node.clients, net, conn, message);
        // The copies for thousands of clients cannot all wait for the end of the turn.
        if node.memory.account.spare() < 0 {
            net.send_now(conn);
        }
        return;
    }
    let queue = node.clients.get_mut(conn).map(|it| &mut it.pending.queue);
    if queue.is_some_and(|it| it.push_after(end - 1, message)) && !is_resp2 {
        net.call_later(PUSH_DELAY_MAX, move |cx| {
            let client = cx.app.clients.get_mut(conn);
            let due = client.map(|it| it.pending.queue.take_published(end - 1));
            if let Some(due) = due.filter(|it| !it.is_empty()) {
                push_now(&mut cx.app.clients, &mut cx.net, conn, &due.into());
            }
        });
    }
}

/// Sends messages after the replies that are corked.
fn push_now(clients: &mut Clients, net: &mut Net<'_, Node>, conn: ConnId, messages: &Pushed) {
    let corked = clients.get_mut(conn).map(|it| it.pending.queue.uncork());
    if let Some(corked) = corked.filter(|it| !it.is_empty()) {
        net.write_to(conn, &corked);
    }
    match messages {
        Pushed::Short(bytes) => net.write_to(conn, bytes),
        Pushed::Long(bytes) => {
            let all = SharedSlice::new(bytes.clone(), 0..bytes.len());
            net.write_with_shared(conn, &mut Vec::new(), vec![(0, all)])
        }
    };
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
