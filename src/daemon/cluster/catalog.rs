//! The [catalog](crate::catalog) of a cluster, which is part of its map.
//!
//! ```text
//!   ACL SETUSER app >secret ~app:* ─▶ REPL SETUSER app #hash ~app:* ─▶ leader of the meta shard ─▶ the next map
//!                    OK ◀─ no node has a lease on an earlier catalog ◀─ the map, committed
//! ```
//!
//! The leader applies each request to the catalog of the current map, so that concurrent changes do not overwrite each
//! other. Like a write, it has a [number](sessions), and is made once although leaders change.
//!
//! Passwords leave the node of the client as hashes. The response is the new map. The node of the client
//! answers when that map is [confirmed](lease).

pub mod lease;

use std::time::Duration;

use crate::node::Node;
use crate::node::catalog::{self, renewal};
use crate::node::clients::client::Clients;
use crate::node::clients::message::TaskResult;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::{Cluster, frames};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::{META, Map};
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::Args;

use super::forwarding::{forward, sessions};
use super::members::apply_map;

/// Sends a [change](catalog::changed) to the leader of the meta shard. Deferred settings have no client.
pub fn request(
    clients: &mut Clients,
    cluster: &mut Cluster,
    now: Nanos,
    reply: Ticket,
    args: Args<'_>,
) {
    let mut request = ForwardedRequest::new(ReplyTo::Client(reply), 0, ReplyFormat::Resp2, 0, args);
    request.id = sessions::next_id(cluster, META);
    forward::send(clients, cluster, now, META, true, request);
}

/// The response to a change: the map or an error. The client is answered when its own node has applied the map.
pub fn on_response(
    cx: &mut Cx<'_, Node>,
    pending: Ticket,
    request: &[u8],
    (outcome, response): (Outcome, &[u8]),
) {
    let is_deferred = pending.conn == ConnId::NONE;
    if let Some(error) = response.strip_prefix(b"-") {
        if is_deferred {
            return cx.app.on_deferred_stored(None);
        }
        let out = reply::encoded(pending.format, |reply| reply.error_bytes(error));
        return forward::deliver(cx, &pending, (outcome, &out));
    }
    let begin = response.iter().position(|&byte| byte == b'\n');
    let text = begin.map_or(&[][..], |begin| &response[begin + 1..]);
    let map = text.strip_suffix(b"\r\n").map(Map::decode);
    let request = request.to_vec();
    // Not here: the map may remove links whose responses have arrived and are not processed yet.
    cx.net.call_later(Duration::ZERO, move |cx| {
        let has_map = matches!(map, Some(Ok(_)));
        match map {
            Some(Ok(map)) => apply_map::apply_if_newer(cx, map),
            Some(Err(reason)) => log::error!("malformed cluster map from another node: {reason}"),
            None => {}
        }
        let (mut request, mut ranges) = (&request[..], Vec::new());
        let args = frames::take_args(&mut request, &mut ranges).ok();
        if is_deferred {
            return cx.app.on_deferred_stored(args);
        }
        let result = args.map(|args| catalog::result(pending.command, args));
        let out = reply::encoded(pending.format, |reply| match result {
            Some(TaskResult::Count(count)) => reply.count(count),
            Some(TaskResult::Bulk(name)) => reply.bulk(&name),
            _ => reply.ok(),
        });
        if has_map && renewal::is_in_use(&cx.app.catalog) {
            renewal::confirm(&mut cx.app.catalog, &cx.app.cluster, pending, out);
        } else {
            forward::deliver(cx, &pending, (outcome, &out));
        }
    });
}
