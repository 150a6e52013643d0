//! Keeps the [lease](super::lease) of a member in step with its map, its disk and its clocks.

use crate::node::Node;
use crate::node::catalog::state::CatalogState;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::Cluster;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::lease::elapsed;
use crate::shard::state::Clocks;
use crate::topology::map::{NodeId, Placement};

use super::admission;
use super::lease::Lease;
use super::state::{MemberState, UnconfirmedChange};

/// Ticks between two rounds of a node that has a lease. Without one, it begins a round at every tick.
const ROUND_TICKS: u64 = 5;
/// Ticks for which the reply to a stored change waits: more than twice the time of a grant.
const CONFIRM_TICKS_MAX: u64 = 50;

fn clocks(net: &Net<'_, Node>) -> Clocks {
    let (now, wall_ms) = (net.now(), net.wall_ms());
    Clocks { now, wall_ms }
}

/// Whether the node is a member of a cluster, and so needs a lease.
pub fn is_in_use(catalog: &CatalogState) -> bool {
    catalog.member.is_some()
}

/// The node has applied a map and its catalog.
pub fn on_map(cx: &mut Cx<'_, Node>) {
    let (state, Some(peers)) = (&mut cx.app.catalog, cx.app.cluster.peers()) else {
        return;
    };
    let Some(map) = &peers.map else { return };
    // After a loss of data, the meta shard may return to an earlier map. The node then begins as after a start.
    if (state.member.as_ref()).is_none_or(|member| member.lease.epoch() >= map.epoch) {
        // The former state may have given grants since this turn has begun.
        let mut lease = Lease::new(cx.net.clock(), cx.net.random());
        let computed = clocks(&cx.net);
        lease.begin_round(computed);
        state.validity.until = state.validity.until.min(computed.now);
        state.validity.expired_ticks = 0;
        let former = state.member.take();
        let mut unconfirmed = former.map_or_else(Vec::new, |member| member.unconfirmed);
        // Their maps may be lost, and their epochs used again.
        for change in &mut unconfirmed {
            (change.epoch, change.ticks_left) = (u64::MAX, 0);
        }
        state.member = Some(Box::new(MemberState {
            lease,
            computed,
            is_outdated: true,
            unconfirmed,
        }));
    }
    if let Some(member) = &mut state.member {
        member.lease.on_map(peers.own.node, map);
        member.is_outdated = true;
    }
}

/// The map of this epoch is on disk, or the node has no disk.
pub fn on_persisted(catalog: &mut CatalogState, epoch: u64) {
    if let Some(member) = &mut catalog.member {
        member.lease.on_persisted(epoch);
        member.is_outdated = true;
    }
}

/// Whether the voters of a shard may be changed as the map of this node demands.
pub fn allows_move(catalog: &CatalogState, placement: &Placement) -> bool {
    let member = catalog.member.as_ref();
    member.is_none_or(|member| member.lease.is_settled_by(placement))
}

/// At the start of a turn: ends the lease if the wall clock shows a pause that the monotonic clock has missed.
pub fn begin_turn(cx: &mut Cx<'_, Node>) {
    let (state, clocks) = (&mut cx.app.catalog, clocks(&cx.net));
    if let Some(member) = &mut state.member
        && (clocks.now..Nanos::MAX).contains(&state.validity.until)
        && elapsed(member.computed, clocks) >= state.validity.until - member.computed.now
    {
        (state.validity.until, member.is_outdated) = (clocks.now, true);
    }
}

/// At every tick, also while the node loads its data.
pub fn tick(cx: &mut Cx<'_, Node>) {
    admission::tick(cx.app, &mut cx.net);
    let state = &mut cx.app.catalog;
    let (Some(member), Some(peers)) = (&mut state.member, cx.app.cluster.peers()) else {
        return;
    };
    let is_due = peers.ticks.is_multiple_of(ROUND_TICKS) || cx.net.now() >= state.validity.until;
    if is_due {
        member.lease.begin_round(clocks(&cx.net));
    }
    for change in &mut member.unconfirmed {
        change.ticks_left = change.ticks_left.saturating_sub(1);
    }
    member.is_outdated |= is_due || !member.lease.is_settled() || !member.unconfirmed.is_empty();
}

/// A node that does not have this one in its map has granted a round.
pub fn on_grant(catalog: &mut CatalogState, from: Option<NodeId>, round: i64) {
    if let (Some(member), Some(from)) = (&mut catalog.member, from) {
        member.lease.on_grant(from, round.cast_unsigned(), 0);
        member.is_outdated = true;
    }
}

/// Sends `reply` to a client when the map of this node is confirmed. Leases must be [in use](is_in_use).
pub fn confirm(catalog: &mut CatalogState, cluster: &Cluster, client: Ticket, reply: Vec<u8>) {
    let map = cluster.peers().and_then(|peers| peers.map.as_ref());
    let (member, map) = (catalog.member.as_mut().zip(map)).expect("leases are in use");
    member.is_outdated = true;
    member.unconfirmed.push(UnconfirmedChange {
        epoch: map.epoch,
        client,
        reply,
        ticks_left: CONFIRM_TICKS_MAX,
    });
}

/// Computes when the lease ends, and retries the commands that have waited for it.
pub fn update_validity(cx: &mut Cx<'_, Node>) {
    let (state, clocks) = (&mut cx.app.catalog, clocks(&cx.net));
    let (Some(member), Some(peers)) = (&mut state.member, cx.app.cluster.peers()) else {
        return;
    };
    member.lease.advance(clocks);
    member.computed = clocks;
    let validity = &mut state.validity;
    validity.source = member.lease.source(|node| peers.is_reachable(node));
    let had_expired = validity.until <= cx.net.clock();
    validity.until = match member.lease.remaining(clocks) {
        0 => validity.until.min(clocks.now),
        remaining => clocks.now.saturating_add(remaining),
    };
    if had_expired && clocks.now < validity.until {
        cx.app.catalog.has_been_current = true;
        admission::resume(&mut cx.app.waiting, &mut cx.app.catalog, &mut cx.net);
        // Forwarded commands are retried at the end of a turn.
        cx.net.request_turn();
    }
}
