//! Changes between a client's own connection and its [direct](super::direct) ones.

use crate::order::mark::Mark;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

use super::balancer::Balancer;
use super::connections::{self, is_open, release, release_former};
use super::direct::Former;

/// A direct connection is closed after this time without a request.
const UNUSED: Nanos = 10_000_000_000;
/// After this time, the next request uses the client's own connection: its node counts the idle time, and it may have
/// to move.
const ABSENCE_MAX: Nanos = 1_000_000_000;

/// The longest time for which a login without a reply delays the next one.
const LOGIN_MAX: Nanos = 10_000_000_000;
/// The time after which nodes have forgotten a failed login.
const REJECTED: Nanos = 660_000_000_000;

/// How the unsent requests of a client go on.
pub(super) enum Way {
    /// Through its own connection.
    Home,
    /// Through the direct one with this key.
    Direct(usize),
    /// After its return.
    Wait,
}

/// Gives a client the connection that its unsent requests take.
pub(super) fn steer(cx: &mut Cx<'_, Balancer>, id: ConnId) -> Way {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return Way::Wait;
    };
    let (direct, conversation) = (&mut client.direct, &client.conversation);
    let (leader, is_single) = (direct.leader.take(), conversation.has_single_command());
    if direct.home.is_some() {
        if let Some(key) = client.upstream.filter(|_| is_single) {
            return Way::Direct(key);
        }
        return match come_back(cx, id) {
            true => steer(cx, id),
            false => Way::Wait,
        };
    }
    if std::mem::replace(&mut direct.changes, conversation.changes()) != direct.changes {
        direct.detours = 0;
        close_all(cx, id);
    }
    let leader = leader.filter(|_| is_single);
    (leader.and_then(|it| go_away(cx, id, it))).map_or(Way::Home, Way::Direct)
}

/// Gives a client a connection to a node, unless it has to use its own. Returns its key.
fn go_away(cx: &mut Cx<'_, Balancer>, id: ConnId, node: usize) -> Option<usize> {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let has_room = app.clients.len() + app.upstreams.len() < app.direct.sockets_max;
    let client = app.clients.get_mut(&id)?;
    let home = &app.upstreams[client.upstream?];
    let is_due = now.saturating_sub(home.active_at) > ABSENCE_MAX || home.lags_until == Nanos::MAX;
    let is_usable = app.nodes.can_use(node, now)
        && app.fence.admits(node)
        && app.nodes.get(home.node).offer.is_known();
    if home.node == node || home.conn.is_none() || is_due || !is_usable {
        return None;
    }
    let (direct, upstreams) = (&mut client.direct, &app.upstreams);
    let leads_there = |it: &Former| {
        (upstreams.get(it.key)).is_some_and(|up| (up.conn, up.node) == (Some(it.conn), node))
    };
    let found = direct.parked.iter().position(leads_there);
    let parked = found.map(|at| direct.parked.swap_remove(at));
    if parked.is_none() {
        direct.detours = direct.detours.saturating_add(1);
        let is_wanted = direct.detours >= app.direct.detours_min && !direct.is_rejected;
        let has_login = client.conversation.settings().has_login();
        let may_open = has_room && (!has_login || now >= app.direct.logins_wait_until);
        (is_wanted && may_open && app.nodes.offer_mut(node).take_place()).then_some(())?;
        direct.detours = 0;
        if has_login {
            app.direct.logins_wait_until = now + LOGIN_MAX;
        }
    }
    let home = park(cx, id);
    let key = match parked {
        Some(parked) => activate(cx, id, parked),
        None => connections::open(cx, node, id),
    };
    let client = cx.app.clients.get_mut(&id)?;
    (client.upstream, client.direct.home) = (Some(key), home);
    cx.app.metrics.direct.inc();
    Some(key)
}

/// Takes the established connection that a client uses from it.
fn park(cx: &mut Cx<'_, Balancer>, id: ConnId) -> Option<Former> {
    let client = cx.app.clients.get_mut(&id)?;
    debug_assert!(!client.conversation.is_waiting(), "a request is pending");
    let key = client.upstream.take()?;
    let upstream = &mut cx.app.upstreams[key];
    (upstream.owner, upstream.parked_for) = (None, Some(id));
    let (conn, marks) = (
        upstream.conn?,
        std::mem::take(&mut client.conversation.marks),
    );
    Some(Former { key, conn, marks })
}

/// Gives a client a parked connection that is still open. Returns its key.
fn activate(cx: &mut Cx<'_, Balancer>, id: ConnId, parked: Former) -> usize {
    let upstream = &mut cx.app.upstreams[parked.key];
    (upstream.owner, upstream.parked_for) = (Some(id), None);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        (client.upstream, client.conversation.marks) = (Some(parked.key), parked.marks);
    }
    parked.key
}

/// Lets a client return to its own connection. Returns false if it is not away, or its direct one is not free yet.
pub(super) fn come_back(cx: &mut Cx<'_, Balancer>, id: ConnId) -> bool {
    let client = cx.app.clients.get(&id);
    let client = client.filter(|it| it.direct.home.is_some() && !it.conversation.is_waiting());
    let upstream = client.and_then(|it| cx.app.upstreams.get_mut(it.upstream?));
    let Some((conn, upstream)) = upstream.and_then(|it| Some((it.conn?, it))) else {
        return false;
    };
    let is_lagging = std::mem::take(&mut upstream.lags_until) == Nanos::MAX;
    let parked = park(cx, id);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.direct.parked.extend(parked);
    }
    go_home(cx, id);
    if is_lagging {
        cx.net.resume_reading_of(conn);
        connections::pause(cx, id);
    }
    true
}

/// Gives a client without a connection its own one again, unless that was closed meanwhile.
fn go_home(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get_mut(&id);
    let home = client.and_then(|it| it.direct.home.take());
    if let Some(home) = home.filter(|it| is_open(cx.app, it)) {
        activate(cx, id, home);
    }
}

/// The connection that a client was using has ended. Returns true if it was a direct one that had no request, so that
/// the client continues as if it had never left.
pub(super) fn on_lost(cx: &mut Cx<'_, Balancer>, id: ConnId) -> bool {
    let client = cx.app.clients.get(&id);
    match client.filter(|it| it.direct.home.is_some()) {
        None => return false,
        Some(client) if client.conversation.is_waiting() => {
            close_all(cx, id);
            return false;
        }
        Some(_) => go_home(cx, id),
    }
    true
}

/// A node has accepted the settings of a client on a new connection.
pub(super) fn on_accepted(app: &mut Balancer, id: ConnId, now: Nanos) {
    let client = app.clients.get(&id).filter(|it| it.direct.home.is_some());
    let has_logged_in = client.is_some_and(|it| it.conversation.settings().has_login());
    if has_logged_in && app.direct.logins_wait_until <= now + LOGIN_MAX {
        app.direct.logins_wait_until = 0;
    }
}

/// A node has rejected the client of a new connection. If that was a direct one, returns the client: it opens no more.
pub(super) fn on_rejected(cx: &mut Cx<'_, Balancer>, key: usize) -> Option<ConnId> {
    let owner = cx.app.upstreams.get(key).and_then(|it| it.owner);
    let client = owner.and_then(|id| Some((id, cx.app.clients.get_mut(&id)?)));
    let (id, client) = client.filter(|(_, it)| it.direct.home.is_some())?;
    (client.upstream, client.direct.is_rejected) = (None, true);
    if client.conversation.settings().has_login() {
        cx.app.direct.logins_wait_until = cx.net.now() + REJECTED;
    }
    release(cx, key, true);
    go_home(cx, id);
    Some(id)
}

/// The client that a node kills by sending `data` on a connection which no client uses.
pub(super) fn killed_client(app: &Balancer, key: usize, data: &[u8]) -> Option<ConnId> {
    let client = app.upstreams.get(key)?.parked_for;
    client.filter(|_| Mark::parse(data) == Some(Mark::Killed))
}

/// Closes all connections of a client except the one that it uses.
pub(super) fn close_all(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let (parked, home) = (
        std::mem::take(&mut client.direct.parked),
        client.direct.home.take(),
    );
    for former in parked.into_iter().chain(home) {
        release_former(cx, Some(former));
    }
}

/// At every tick: closes the direct connections that are unused, or whose places are needed.
pub(super) fn tick(cx: &mut Cx<'_, Balancer>) {
    let (now, app, mut closed) = (cx.net.now(), &mut *cx.app, Vec::new());
    let sockets = app.clients.len() + app.upstreams.len();
    let mut excess = sockets.saturating_sub(app.direct.sockets_max);
    for client in app.clients.values_mut() {
        closed.extend(client.direct.parked.extract_if(.., |parked| {
            let upstream = app.upstreams.get(parked.key);
            let Some(upstream) = upstream.filter(|it| it.conn == Some(parked.conn)) else {
                return true;
            };
            let is_closed = excess > 0
                || now.saturating_sub(upstream.active_at) > UNUSED
                || app
                    .nodes
                    .offer_mut(upstream.node)
                    .revokes(upstream.opened_at);
            excess = excess.saturating_sub(is_closed.into());
            is_closed
        }));
    }
    for former in closed {
        release_former(cx, Some(former));
    }
}
