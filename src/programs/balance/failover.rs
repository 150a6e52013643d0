//! What becomes of the clients of a node that fails, and of a connection to a node that ends.

use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;

use super::balancer::{Balancer, Client, Message, Upstream};
use super::connections::{abandon, release_former, retire};
use super::conversation::Loss;
use super::conversation::closure::Closure;
use super::fence::Closing;
use super::nodes::SUSPECTED;
use super::relay::{
    UNKNOWN, connect_idle, disconnect, errors, give_up, is_late, log_closure, pause_client,
    pause_client_for, raise_fence, reply_unknown, settle,
};
use super::{closing, flow, handover};

/// Moves the clients of a node to others: all of them, or those that lose nothing by it. Of these, a client that still
/// gets replies moves when it has all. A subscriber would have a gap, so it waits for its [handover] if it can.
pub(super) fn evacuate(cx: &mut Cx<'_, Balancer>, node: usize, is_forced: bool) {
    let (app, now, mut abandoned) = (&mut *cx.app, cx.net.now(), Vec::new());
    let answers = !app
        .nodes
        .is_silent_for(node, Duration::from_nanos(SUSPECTED), now);
    let keeps_subscribers = !app.nodes.releases_subscribers(node, now);
    for (key, upstream) in app.upstreams.iter_mut().filter(|(_, it)| it.node == node) {
        let client = upstream.owner.and_then(|id| app.clients.get(&id));
        let stays_subscribed =
            keeps_subscribers && client.is_some_and(|it| it.conversation.is_subscribed());
        if answers && !is_forced && (stays_subscribed || upstream.former_owner.is_some()) {
            continue;
        }
        let can_move = !upstream.is_streaming
            && client.is_none_or(|it| it.conversation.can_continue() && !it.has_left());
        let gets_replies = answers
            && now.saturating_sub(upstream.active_at) < SUSPECTED
            && client.is_some_and(|it| it.conversation.expects_replies());
        upstream.is_draining = can_move;
        abandoned.extend((is_forced || can_move && !gets_replies).then_some(key));
    }
    for (_, link) in app
        .sharing
        .links
        .iter_mut()
        .filter(|(_, it)| it.node == node)
    {
        match !is_forced && answers && now.saturating_sub(link.active_at) < SUSPECTED {
            true => link.retire(&mut cx.net),
            false => link.abandon(&mut cx.net),
        }
    }
    for key in abandoned {
        abandon(cx, key, Loss::Abandoned);
    }
}

/// A recovery has replaced the cluster: closes all connections to its former members.
pub(super) fn on_cluster_replaced(cx: &mut Cx<'_, Balancer>) {
    for node in 0..cx.app.nodes.len() {
        evacuate(cx, node, true);
    }
    for &watch in cx.app.watches.values() {
        cx.net.abort(watch);
    }
}

/// The balancer follows its cluster to a new id. A client that has read the id relies on it as long as its connection
/// lasts, so it is disconnected: an export, for example, must not follow.
pub(super) fn on_cluster_restarted(cx: &mut Cx<'_, Balancer>) {
    let clients = cx.app.clients.iter();
    let checking = clients.filter(|(_, it)| it.conversation.has_read_cluster_id);
    let ids: Vec<ConnId> = checking.map(|(&id, _)| id).collect();
    for id in ids {
        close(cx, id, Closure::NewClusterId);
    }
}

/// The connection to a node was closed, or could not be established.
pub(super) fn on_lost(cx: &mut Cx<'_, Balancer>, key: usize, was_connected: bool) {
    let owner = cx.app.upstreams.get(key).and_then(|it| it.owner);
    continue_elsewhere(cx, key, was_connected);
    if let Some(id) = owner {
        flow::regulate(cx, id);
    }
}

/// Removes a connection to a node that has ended, and lets its client continue on another one if it can.
fn continue_elsewhere(cx: &mut Cx<'_, Balancer>, key: usize, was_connected: bool) {
    let now = cx.net.now();
    retire(cx.app, key);
    let Some(mut upstream) = cx.app.upstreams.try_remove(key) else {
        return;
    };
    release_former(cx, upstream.former.take());
    if let Some(id) = upstream.former_owner {
        return handover::fail(cx, id);
    }
    let client = upstream.owner.and_then(|id| cx.app.clients.get_mut(&id));
    let client = client.filter(|client| client.upstream == Some(key));
    let has_requests = (client.as_ref())
        .is_some_and(|it| it.conversation.is_waiting() && !it.conversation.has_ended());
    // Connections are also closed for a good reason: after QUIT, or because no client needs them.
    let has_failed = upstream.connector.is_some() && upstream.loss == Loss::Closed;
    let is_subscribed = client
        .as_ref()
        .is_some_and(|it| it.conversation.is_subscribed());
    let is_too_slow = has_failed && is_subscribed && upstream.lags_until > now;
    if has_failed && (!was_connected || has_requests) && !is_too_slow {
        cx.app.nodes.avoid(upstream.node, now);
    }
    let (Some(id), Some(client)) = (upstream.owner, client) else {
        return;
    };
    client.upstream = None;
    if client.handover.is_some() {
        return handover::fail(cx, id);
    }
    // After a failed attempt the next one waits, or a node that closes each connection would be dialed without a pause.
    let needs_tracking = upstream.was_established && client.conversation.settings().is_tracking();
    if !was_connected || resume_elsewhere(cx, id, &upstream, upstream.is_streaming || is_too_slow) {
        let client = cx.app.clients.get(&id);
        let backoff = client.and_then(|it| it.conversation.backoff());
        match upstream.loss {
            _ if is_late(cx, id) => give_up(cx, id),
            Loss::Refused => pause_client(cx, id),
            Loss::Closed if was_connected && let Some(pause) = backoff => {
                pause_client_for(cx, id, pause);
            }
            Loss::Closed | Loss::Abandoned => settle(cx, id),
        }
        if needs_tracking && upstream.loss != Loss::Refused {
            connect_idle(cx, id);
        }
    }
}

/// Prepares the requests of a client for another node, or fails them. Returns false if it is disconnected.
/// `is_cut`: it misses replies or messages that no other node can send.
fn resume_elsewhere(cx: &mut Cx<'_, Balancer>, id: ConnId, lost: &Upstream, is_cut: bool) -> bool {
    let (now, app, loss) = (cx.net.now(), &mut *cx.app, lost.loss);
    let Some(client) = app.clients.get_mut(&id) else {
        return false;
    };
    let was_waiting = u64::from(client.conversation.is_waiting());
    let has_left = client.has_left() && client.http.is_none() && loss != Loss::Refused;
    let resumed = match () {
        () if is_cut => Err(Closure::Cut),
        () if has_left => Err(Closure::Left),
        () => {
            let node = app.nodes.suspect(lost.node);
            (client.conversation).on_lost(loss, &node, now)
        }
    };
    if let Ok(message) = resumed {
        app.metrics.counters.repeated.inc_by(was_waiting);
        // A client that waits for an element also waits for a node that has one.
        let is_refused = loss == Loss::Refused && client.conversation.has_unsent();
        client.failing_since =
            match was_waiting > 0 && !client.conversation.is_blocked() || is_refused {
                true => client.failing_since.or(Some(now)),
                false => None,
            };
        client.conversation.convert(message, &mut app.buffer);
        cx.net.write_buf_to(id, &mut app.buffer);
        return true;
    }
    app.metrics.counters.lost.inc_by(was_waiting);
    let may_write_later = client.conversation.may_write_later();
    // The lost node knows nothing of a shared write.
    let is_known = lost.has_ended && !client.conversation.has_shared();
    let gets_error = client.http.is_some() || client.takes_unknown();
    // A node closes a connection whose bytes are only passed on after QUIT, too.
    let has_ended = lost.has_ended && client.conversation.is_unread();
    if let Some(closure) = resumed
        .err()
        .filter(|_| (!gets_error || is_cut) && !has_ended)
    {
        log_closure(app, id, closure);
    }
    if may_write_later {
        // The connections of a node that is killed end in order too.
        if let Some(&watch) = app.watches.get(&lost.node).filter(|_| is_known) {
            app.clients.entry(id).and_modify(|it| it.is_closing = true);
            let (node, doubts) = (lost.node, lost.doubts);
            app.fence.closing.push(Closing {
                client: id,
                node,
                doubts,
                is_cut,
                is_streaming: lost.is_streaming,
            });
            cx.net.post(watch, Message::Confirm(id));
            return false;
        }
        raise_fence(cx);
    }
    fail_client(cx, id, is_cut, lost.is_streaming)
}

/// Ends the clients that wait for a sign of life of their node, as far as `condition` holds. `doubts`: its answer.
pub(super) fn end_closing(
    cx: &mut Cx<'_, Balancer>,
    doubts: Option<i64>,
    condition: impl Fn(&Closing) -> bool,
) {
    let ended: Vec<Closing> = cx
        .app
        .fence
        .closing
        .extract_if(.., |it| condition(it))
        .collect();
    for closing in ended {
        if closing.doubts != doubts {
            raise_fence(cx);
        }
        let client = cx.app.clients.get(&closing.client);
        let is_waiting = client.is_some_and(|it| !it.conversation.is_revoking());
        if is_waiting && fail_client(cx, closing.client, closing.is_cut, closing.is_streaming) {
            settle(cx, closing.client);
        }
    }
}

/// Disconnects a client whose requests cannot be repeated. Returns true if it has got errors and keeps its connection.
fn fail_client(cx: &mut Cx<'_, Balancer>, id: ConnId, is_cut: bool, is_streaming: bool) -> bool {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return false;
    };
    if !is_cut && client.takes_unknown() {
        reply_unknown(cx, id);
        return true;
    }
    client.is_closing = client.http.is_none() || is_cut;
    if is_streaming {
        // No error can follow the beginning of a reply.
        disconnect(cx, id);
        return false;
    } else if client.is_closing {
        closing::begin(cx, id);
        return false;
    }
    let response = errors(cx.net.wall_ms(), client, UNKNOWN);
    client.conversation.fail();
    cx.net.write_to(id, &response);
    true
}

/// Disconnects a client whose requests must not continue on another connection, unless it gets errors instead.
pub(super) fn close(cx: &mut Cx<'_, Balancer>, id: ConnId, closure: Closure) {
    let is_unknown = matches!(
        closure,
        Closure::NotRepeatable | Closure::Denied | Closure::Undecided | Closure::LostTwice
    );
    let stays = is_unknown && cx.app.clients.get(&id).is_some_and(Client::takes_unknown);
    if !stays {
        log_closure(cx.app, id, closure);
    }
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let may_write_later = client.conversation.may_write_later();
    if stays {
        let key = client.upstream.take();
        reply_unknown(cx, id);
        if let Some(key) = key {
            abandon(cx, key, Loss::Abandoned);
        }
    } else {
        closing::begin(cx, id);
    }
    if may_write_later {
        raise_fence(cx);
    }
    if stays {
        settle(cx, id);
    }
}
