//! The memory of all clients together, and its limit, `maxmemory-clients`.
//!
//! A client's memory is what it has sent and the node has not finished (requests, transactions, subscriptions), and
//! what it has not read. Adding it up for every client takes time, so it is done only when the limit may be exceeded:
//! since the last time, memory has grown by no more than what was received and what was added to the output.

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;

use super::client::{Client, Measured};
use crate::node::Node;

/// Clients other than nodes, and the memory of each in bytes.
fn clients<'n>(
    node: &'n Node,
    net: &'n Net<'_, Node>,
) -> impl Iterator<Item = (&'n Client, usize)> {
    let clients = node.clients.iter().filter(|client| client.peer.is_none());
    clients.map(|client| (client, client.memory(net.out_memory_of(client.conn))))
}

/// The memory of all clients in bytes.
pub fn total(node: &Node, net: &Net<'_, Node>) -> usize {
    clients(node, net).map(|(_, bytes)| bytes).sum()
}

/// Closes the clients that take the most memory, until all together take no more than the limit.
pub fn evict(node: &mut Node, net: &mut Net<'_, Node>) {
    let bytes_max = node.config.options.client_memory_max;
    let last = node.clients.measured;
    let received = (net.stats().bytes_read - last.received) as usize;
    let unsent = net.unsent_bytes().saturating_sub(last.unsent);
    if bytes_max == 0 || last.bytes + received + unsent <= bytes_max {
        return;
    }
    let evictable = clients(node, net).filter(|(client, _)| {
        let is_closing = net.is_disconnecting_of(client.conn);
        !client.modes.no_evict && !is_closing
    });
    let mut evictable: Vec<(usize, ConnId)> = evictable
        .map(|(client, bytes)| (bytes, client.conn))
        .collect();
    let mut total = evictable.iter().map(|&(bytes, _)| bytes).sum::<usize>();
    evictable.sort_unstable_by_key(|&(bytes, _)| bytes);
    while total > bytes_max
        && let Some((bytes, conn)) = evictable.pop()
    {
        log::warn!(
            "closing client {}: it takes {bytes} of {total} bytes of all clients, more than maxmemory-clients",
            node.clients.address_of(conn)
        );
        total -= bytes;
        node.metrics.stats.evicted_clients += 1;
        net.abort(conn);
    }
    node.clients.measured = Measured {
        bytes: total,
        received: net.stats().bytes_read,
        unsent: net.unsent_bytes(),
    };
}
