//! The memory of all clients together.

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;

use super::balancer::{Balancer, Client};

/// Disconnects the clients that take the most memory, until all together are within the limits. Their memory is added
/// up only if it may be too much: it has grown by no more than what was received.
pub fn evict(cx: &mut Cx<'_, Balancer>) {
    let (limits, received) = (cx.app.limits, cx.net.stats().bytes_read);
    let own_max = limits.memory_bytes / 4;
    let bytes_max = match limits.clients_bytes {
        0 => own_max,
        of_nodes => of_nodes.min(own_max),
    };
    if limits.measured.0 + (received - limits.measured.1) as usize <= bytes_max {
        return;
    }
    let measure = |(&id, client): (&ConnId, &Client)| {
        let upstream = client.upstream.and_then(|key| cx.app.upstreams.get(key));
        let replies = upstream.map_or(0, |it| it.partial.len()) + cx.net.out_memory_of(id);
        let bytes = client.input_bytes + client.conversation.bytes() + replies;
        (bytes, client.conversation.settings().avoids_eviction(), id)
    };
    let mut all: Vec<_> = cx.app.clients.iter().map(measure).collect();
    let mut total: usize = all.iter().map(|(bytes, ..)| bytes).sum();
    if total <= own_max {
        all.retain(|(_, avoids_eviction, _)| !avoids_eviction);
        total = all.iter().map(|(bytes, ..)| bytes).sum();
    }
    all.sort_unstable();
    while total > bytes_max
        && let Some((bytes, _, id)) = all.pop()
    {
        log::warn!("closing a client: it takes {bytes} of {total} bytes of all clients");
        total -= bytes;
        cx.net.abort(id);
    }
    cx.app.limits.measured = (total, received);
}
