//! The memory of all clients together, and its limit, `maxmemory-clients`.
//!
//! A client's memory is what it has sent and the node has not finished (requests, transactions, subscriptions), and
//! what it has not read. Adding it up for every client takes time, so it is done only when the limit may be exceeded:
//! since the last time, memory has grown by no more than what was received and what was added to the output.
//!
//! Whatever the limit is, large clients are closed when the process has no memory to spare, and those that do not read
//! when writes or queries wait for their memory.

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

use super::client::{Client, Measured};
use super::{answer, closing};
use crate::node::Node;
use crate::node::shortage::WAIT_NANOS_MAX;

/// Clients with fewer bytes are not closed for the memory of the process: that would not help.
const LARGE_BYTES: usize = 64 << 10;
/// The same once most of the reserve is used up: thousands of smaller ones have then taken it.
const CRITICAL_LARGE_BYTES: usize = 8 << 10;
/// With fewer eighths of the reserve left, those smaller clients are closed.
const CRITICAL_EIGHTHS: isize = 3;
/// With fewer eighths left, a client is closed as soon as its buffers grow.
pub const EXHAUSTED_EIGHTHS: isize = 2;
/// Bytes that all clients together may keep, however little memory the process has.
const TOTAL_BYTES_MIN: usize = 4 << 20;
/// A client does not read if it has so much unsent output, which has not fallen for so long.
pub const UNREAD_BYTES_MIN: usize = 1 << 20;
const UNREAD_NANOS: Nanos = 1_000_000_000;

/// Clients other than nodes, and the memory of each in bytes.
fn clients<'n>(
    node: &'n Node,
    net: &'n Net<'_, Node>,
) -> impl Iterator<Item = (&'n Client, usize)> {
    let clients = node.clients.iter().filter(|client| client.peer.is_none());
    clients.map(|client| (client, client.memory(net.out_memory_of(client.conn))))
}

/// The memory of all clients and their cursors, in bytes.
pub fn total(node: &Node, net: &Net<'_, Node>) -> usize {
    clients(node, net).map(|(_, bytes)| bytes).sum::<usize>() + node.indexes.cursor_bytes()
}

/// The memory of cursors, and the buffers of the clients that wait for no write, in bytes.
pub fn of_readers(node: &Node, net: &Net<'_, Node>) -> usize {
    let is_writing = |client: &Client| client.pending.count > 0 && client.pending.has_writes;
    let readers = clients(node, net).filter(|(client, _)| !is_writing(client));
    let buffers = readers.map(|(_, bytes)| bytes - size_of::<Client>());
    buffers.sum::<usize>() + node.indexes.cursor_bytes()
}

/// Closes the clients that take the most memory, until all together take no more than the limit.
pub fn evict(node: &mut Node, net: &mut Net<'_, Node>) {
    let bytes_max = Some(node.config.options.client_memory_max).filter(|&it| it > 0);
    let bytes_max = bytes_max.unwrap_or(usize::MAX);
    let last = node.clients.measured;
    let received = (net.stats().bytes_read - last.received) as usize;
    let unsent = net.unsent_bytes().saturating_sub(last.unsent);
    let account = &node.memory.account;
    // A snapshot may be using what is set aside for it.
    let spare = account.spare() + account.set_aside_bytes().cast_signed();
    if last.bytes + received + unsent <= bytes_max
        && (spare >= 0 || received + unsent < LARGE_BYTES)
    {
        return;
    }
    let large_bytes = match account.eighths_left(0) < CRITICAL_EIGHTHS {
        true => CRITICAL_LARGE_BYTES,
        false => LARGE_BYTES,
    };
    // Clients that only wait for their last replies free their memory soon.
    let leaving =
        clients(node, net).filter(|(it, _)| closing::has_begun(&node.clients, net, it.conn));
    let leaving_bytes: usize = leaving.map(|(_, bytes)| bytes).sum();
    let mut lacking = spare.min(0).unsigned_abs().saturating_sub(leaving_bytes);
    let evictable = clients(node, net).filter(|(client, _)| {
        let is_closing = closing::has_begun(&node.clients, net, client.conn);
        !client.modes.no_evict && !is_closing
    });
    let mut evictable: Vec<(usize, ConnId)> = evictable
        .map(|(client, bytes)| (bytes, client.conn))
        .collect();
    let mut total = evictable.iter().map(|&(bytes, _)| bytes).sum::<usize>();
    evictable.sort_unstable_by_key(|&(bytes, _)| bytes);
    while let Some((bytes, conn)) = evictable.pop() {
        let limit = match () {
            () if total > bytes_max => "maxmemory-clients",
            () if lacking > 0 && bytes >= large_bytes && total > TOTAL_BYTES_MIN => {
                "the process can spare"
            }
            () => break,
        };
        log::warn!(
            "closing client {}: it takes {bytes} of {total} bytes of all clients, more than {limit}",
            node.clients.address_of(conn)
        );
        (total, lacking) = (total - bytes, lacking.saturating_sub(bytes));
        node.metrics.stats.evicted_clients += 1;
        // Unsent replies must free their memory at once.
        let needs_notice = node.clients.get(conn).is_some_and(Client::is_guarded)
            || closing::needs_errors(node, conn);
        match needs_notice && net.out_len_of(conn) == 0 {
            true => answer::kill(node, net, conn),
            false => net.abort(conn),
        }
    }
    node.clients.measured = Measured {
        bytes: total,
        received: net.stats().bytes_read,
        unsent: net.unsent_bytes(),
    };
}

/// Ten times a second: closes the largest clients that do not read, if writes wait and that gives them the memory.
pub fn evict_unread(node: &mut Node, net: &mut Net<'_, Node>) {
    let earlier = std::mem::take(&mut node.memory.hard_limit.unread);
    node.memory.hard_limit.unread_bytes = 0;
    if !node.memory.account.is_near_limit() {
        return;
    }
    let (now, mut stopped) = (net.now(), Vec::new());
    let evictable = clients(node, net).filter(|(client, _)| !client.modes.no_evict);
    for (conn, bytes) in Vec::from_iter(evictable.map(|(client, bytes)| (client.conn, bytes))) {
        let length = net.out_len_of(conn);
        if length >= UNREAD_BYTES_MIN {
            let unfallen = earlier.get(&conn).filter(|it| it.0 <= length);
            let since = unfallen.map_or(now, |it| it.1);
            node.memory.hard_limit.unread.insert(conn, (length, since));
            node.memory.hard_limit.unread_bytes += if since < now { bytes } else { 0 };
            stopped.extend((now - since >= UNREAD_NANOS).then_some((bytes, conn)));
        }
    }
    let (account, waited_at) = (&node.memory.account, node.memory.hard_limit.waited_at);
    let freed = stopped.iter().map(|it| it.0).sum::<usize>().cast_signed();
    if waited_at.is_none_or(|it| now - it > WAIT_NANOS_MAX) || account.room() + freed < 0 {
        return;
    }
    let mut lacking = (account.margin() - account.room()).max(0).cast_unsigned();
    stopped.sort_unstable();
    while lacking > 0
        && let Some((bytes, conn)) = stopped.pop()
    {
        log::warn!(
            "closing client {}: it does not read, and writes wait for its {bytes} bytes of memory",
            node.clients.address_of(conn)
        );
        lacking = lacking.saturating_sub(bytes);
        node.metrics.stats.evicted_clients += 1;
        net.abort(conn);
    }
}
