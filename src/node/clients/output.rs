//! Where the replies to a client go: to its connection, or to the front end that converts them (HTTP).

use std::borrow::Cow;

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::Insertion;

use super::client::Clients;
use super::message::Message;
use crate::node::Node;

/// Unread pushed messages at which a client is closed, in bytes. Publishers do not slow down for slow subscribers.
const PUSHED_BYTES_MAX: usize = 32 << 20;

/// Whether a client can be sent another message that it has not requested. It is closed if it has read too few.
/// `unsent`: bytes of replies that precede the message and were not handed to the connection.
pub fn accepts_push(
    clients: &Clients,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    unsent: usize,
) -> bool {
    let is_accepted = net.out_len_of(conn) + unsent <= PUSHED_BYTES_MAX;
    if !is_accepted {
        let address = clients.address_of(conn);
        log::warn!("closing client {address}: 32 MiB of unread pushed messages");
        net.abort(conn);
    }
    is_accepted
}

/// Sends `out`, with long values inserted at their positions, and clears it.
pub fn send(
    clients: &mut Clients,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    out: &mut Vec<u8>,
    shared: Vec<Insertion>,
) {
    let client = clients.get_mut(conn);
    let Some(unconverted) = client.and_then(|client| client.pending.unconverted.as_mut()) else {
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
