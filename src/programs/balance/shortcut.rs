//! Chooses between a client's own connection and the [shared ones](super::sharing).

use crate::command::multiplex::REPLY_BYTES_MAX;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

use super::balancer::{Balancer, Upstream};
use super::budget::{Budget, Watermark};
use super::flow::WINDOW_BYTES;
use super::sharing::Awaited;

/// After this time, the next request uses the client's own connection: its node counts the idle time, and the client
/// may have to move.
const ABSENCE_MAX: Nanos = 1_000_000_000;

/// A pipeline with longer replies uses its client's own connection: they would delay those of the other clients.
const REPLY_WINDOW_BYTES: usize = 64 << 10;

/// What has become of the unsent requests of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// They need its own connection.
    Own,
    /// They are sent on shared ones, or wait for earlier replies.
    Shared,
}

/// The guard of a client's own connection, if its requests may leave that now.
fn guard_of(own: &Upstream, now: Nanos) -> Option<u64> {
    let is_due = now.saturating_sub(own.sent_at) > ABSENCE_MAX;
    let is_working = own.conn.is_some() && !own.is_draining && !own.is_half_closed;
    own.guard.filter(|_| is_working && !is_due)
}

/// Whether the replies to so many shared reads fit into the budget, even if each is as long as a node allows. A shared
/// connection is always read.
#[inline]
fn has_room(budget: &Budget, reads: usize) -> bool {
    let fits = reads * REPLY_BYTES_MAX <= budget.bytes_at(Watermark::Pipelines);
    fits && budget.is_below(Watermark::Replies)
}

/// Sends the requests of a client on shared connections, if they may take those.
#[inline]
pub(super) fn send(cx: &mut Cx<'_, Balancer>, id: ConnId) -> Way {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let Some(client) = app.clients.get_mut(&id) else {
        return Way::Shared;
    };
    let (conversation, nodes) = (&mut client.conversation, &app.nodes);
    let otherwise = match conversation.has_shared() {
        true => Way::Shared,
        false => Way::Own,
    };
    // Its own connection has no window of requests, and can be paused without delaying other clients.
    let is_bulk = conversation.pending_bytes() > WINDOW_BYTES
        || conversation.expected_reply_bytes() > REPLY_WINDOW_BYTES;
    if is_bulk || cx.net.is_congested_of(id) {
        conversation.end_routing();
        return otherwise;
    }
    let is_allowed = conversation.may_share(&app.sharing.rules, nodes.routes_version);
    let own = client
        .upstream
        .filter(|_| is_allowed && app.numbering.is_accepted);
    let own = own.map(|key| &mut app.upstreams[key]);
    let own = own.filter(|it| nodes.get(it.node).offer.is_known());
    let Some((guard, own)) = own.and_then(|it| Some((guard_of(it, now)?, it))) else {
        return otherwise;
    };
    if otherwise == Way::Own && conversation.is_waiting() {
        return Way::Shared;
    }
    let requests = app.sharing.awaited_count() + conversation.next_shards().len();
    if !conversation.is_burst() && !has_room(&app.budget, requests * app.siblings.loops()) {
        conversation.end_routing();
        return otherwise;
    }
    let profile = conversation.profile(client.address);
    let mut chosen = std::mem::take(&mut app.sharing.chosen);
    let (is_long_burst, mut has_all) = (conversation.has_long_burst(), true);
    for shard in conversation.next_shards() {
        let leader = nodes
            .routes
            .as_ref()
            .map_or(Some(own.node), |it| it.leader(shard));
        let leader = leader.filter(|&it| nodes.can_use(it, now) && app.fence.admits(it));
        let link = leader.zip(profile.as_ref());
        match link.and_then(|(node, profile)| app.sharing.open_link(node, profile)) {
            Some(key) => chosen.push(key),
            None => has_all = false,
        }
    }
    if has_all {
        own.active_at = now;
        app.metrics.counters.direct.inc_by(chosen.len() as u64);
        for &key in chosen.iter().filter(|_| is_long_burst) {
            app.sharing.make_room(&mut cx.net, key, chosen.len());
        }
        for &key in &chosen {
            if !is_long_burst {
                app.sharing.make_room(&mut cx.net, key, 1);
            }
            let (serial, request) = conversation.take_shared(&mut app.numbering, guard, now);
            let awaited = Awaited { client: id, serial };
            app.sharing.add(&mut cx.net, key, awaited, request);
        }
    } else {
        conversation.end_routing();
    }
    chosen.clear();
    app.sharing.chosen = chosen;
    if has_all { Way::Shared } else { otherwise }
}
