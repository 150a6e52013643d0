//! The memory of all clients together, in all [loops](super::loops).

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;

use super::balancer::{Balancer, Client};
use super::loops::Holdings;

/// The memory of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Measured {
    bytes: usize,
    /// Whether `maxmemory-clients` may disconnect it.
    is_evictable: bool,
    id: ConnId,
}

/// The most memory of all clients, and that of those which `maxmemory-clients` concerns.
fn bytes_max(app: &Balancer) -> (usize, usize) {
    let of_all = app.limits.memory_bytes / 4;
    match app.limits.clients_bytes {
        0 => (of_all, of_all),
        of_nodes => (of_all, of_nodes.min(of_all)),
    }
}

/// Disconnects clients if they may take too much. Their memory has grown by no more than what was received, and the
/// other loops may have received as much.
#[inline]
pub fn evict(cx: &mut Cx<'_, Balancer>) {
    let (bytes, received) = cx.app.limits.measured;
    let growth = (cx.net.stats().bytes_read - received) as usize;
    if bytes + growth * cx.app.siblings.loops() > bytes_max(cx.app).1 {
        measure(cx);
    }
}

/// Adds up the memory of the clients, disconnects the largest ones until all are within the limits, and shows the other
/// loops the result. If one of those has a larger client, it does so itself.
pub(super) fn measure(cx: &mut Cx<'_, Balancer>) {
    let measure = |(&id, client): (&ConnId, &Client)| {
        let upstream = client.upstream.and_then(|key| cx.app.upstreams.get(key));
        let conversation = &client.conversation;
        let replies = upstream.map_or(0, |it| it.partial.len())
            + conversation.early_reply_bytes()
            + cx.net.out_memory_of(id);
        Measured {
            bytes: client.input_bytes + conversation.bytes() + replies,
            is_evictable: !conversation.settings().avoids_eviction(),
            id,
        }
    };
    let mut all: Vec<Measured> = cx.app.clients.iter().map(measure).collect();
    let (others, (all_max, bytes_max)) = (cx.app.siblings.of_others(), bytes_max(cx.app));
    let before = holdings(cx.app, &all);
    let is_forced = before.bytes + others.bytes > all_max;
    let (mut total, largest_of_others) = match is_forced {
        true => (before.bytes + others.bytes, others.largest_bytes),
        false => (
            before.evictable_bytes + others.evictable_bytes,
            others.largest_evictable_bytes,
        ),
    };
    if total > bytes_max {
        all.sort_unstable();
    }
    for client in all
        .iter_mut()
        .rev()
        .filter(|it| is_forced || it.is_evictable)
    {
        if total <= bytes_max || client.bytes < largest_of_others {
            break;
        }
        let bytes = std::mem::take(&mut client.bytes);
        log::warn!("closing a client: it takes {bytes} of {total} bytes of all clients");
        total -= bytes;
        cx.net.abort(client.id);
    }
    cx.app.siblings.publish(holdings(cx.app, &all));
    cx.app.limits.measured = (total, cx.net.stats().bytes_read);
}

fn holdings(app: &Balancer, clients: &[Measured]) -> Holdings {
    let all = clients.iter().map(|it| it.bytes);
    let evictable = clients
        .iter()
        .filter(|it| it.is_evictable)
        .map(|it| it.bytes);
    Holdings {
        clients: clients.len(),
        connections: app.sockets() - clients.len(),
        bytes: all.clone().sum(),
        evictable_bytes: evictable.clone().sum(),
        largest_bytes: all.max().unwrap_or(0),
        largest_evictable_bytes: evictable.max().unwrap_or(0),
    }
}
