//! The order of a pipeline over several shards: data precede their signal.
//!
//! ```text
//!   SET job:1 …    SET job:2 …     ─▶ their shards ─▶ answered ─┐
//!   LPUSH queue 1  LPUSH queue 2   ─▶ deferred ─────────────────┴─▶ the shard of the queue
//! ```
//!
//! A unit is deferred while its connection has pending writes of a lower [rank](Rank) in other shards. Later writes to
//! its shard queue behind it, and the other commands of the same turn go on. A deferred unit is a request that has its
//! place among the replies, but no route yet. The deferred units leave together when all others are answered, so that
//! they share their commits. If that takes long, each leaves when its earlier units are answered.
//!
//! After a step of a move, the same key may lead to another shard. A unit then waits for all pending ones. Those
//! that are [recalled](recall) from their former shard are deferred too.
//!
//! A script may use any key, unless it is [confined](confinement). So it keeps its order in all shards. So
//! does a unit with a `{tag}` whose keys are moving.

use super::pending::spread;
use super::{across, confinement, recall};
use crate::cluster::forwarding::outbound::{self, Way};
use crate::cluster::forwarding::wait::writes;
use crate::cluster::forwarding::{forward, sessions, validation};
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::node::Node;
use crate::node::clients::client::{Client, Clients};
use crate::node::clients::spread::{Rank, Spread};
use crate::node::context::{Context, Flow};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

/// After this time, a deferred unit no longer waits for later ones: their timeouts would add to its own.
const PATIENCE_NANOS: Nanos = 1_000_000_000;

/// Defers a client's unit for one shard, or lets it wait. `None`: it starts now.
#[inline]
pub(crate) fn order(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Flow> {
    if ctx.request.ticket.is_some() {
        return None;
    }
    if spread(ctx).has_atomic_reads {
        return Some(validation::follow(ctx, unit));
    }
    let (rank, deferred) = (Rank::of(unit.spec), ctx.node.loans.deferred.get(&ctx.conn));
    // Deferred units wait for the replies of all others.
    if deferred.is_some_and(|it| it.since != ctx.net.now() || unit.spec.is(flag::BLOCKING)) {
        return Some(Flow::Drain);
    }
    let is_queued = deferred.is_some_and(|it| it.shards.contains(&shard));
    let is_open = match unit.work {
        Work::Command(_, Step::Script(Ok(call))) => {
            !confinement::holds(&ctx.node.scripts, &call.program)
        }
        _ => rank == Rank::Compound && unit.has_script(),
    };
    let is_open = is_open
        || ctx
            .node
            .engine
            .owners()
            .layout()
            .is_some_and(|it| unit.has_split_tag(it));
    if is_open && unit.needs.may_write {
        writes::of_client(ctx).add_anywhere();
    }
    if spread(ctx).has_crossing && (shard != MAIN || unit.spec.is(flag::BLOCKING)) {
        return Some(across::follow(ctx, unit, shard, is_open));
    }
    // A request that `main` repeats fails if a later one has a reply there, and so does a read while keys move.
    let precedes_main = shard != MAIN && across::is_repeated_in_main(ctx, unit);
    if precedes_main && ctx.request.is_repeated {
        return Some(across::send(ctx, unit));
    }
    let is_kept = unit.needs.may_write
        || precedes_main
        || ctx.request.id.is_some()
            && ctx
                .node
                .engine
                .owners()
                .layout()
                .is_some_and(|it| it.is_recent(ctx.node.engine.at_ms()));
    let is_numbered_wait = ctx.request.id.is_some() && unit.timeout_ms().is_some();
    let (steps, spread) = (ctx.node.engine.owners().steps(), spread(ctx));
    spread.add(Reach::One(shard), is_kept.then_some(rank));
    spread.is_strict |= is_open || precedes_main;
    if spread.may_collide() || spread.steps != steps {
        return Some(Flow::Drain);
    }
    // If it is repeated, a later reply in any shard must mean that it has timed out.
    spread.is_strict |= is_numbered_wait;
    let is_deferred = is_queued || spread.defers(shard, rank, is_kept);
    let can_run = !matches!(unit.work, Work::Command(_, Step::Script(Err(_))));
    if can_run && let Some(flow) = across::follow_failure(ctx, is_open) {
        return Some(flow);
    }
    is_deferred.then(|| defer(ctx, unit, shard, rank))
}

fn defer(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16, rank: Rank) -> Flow {
    let is_plain = !unit.spec.is(flag::BLOCKING) && unit.watched().is_none();
    if !is_plain || !outbound::is_write(unit) || ctx.request.is_repeated {
        return Flow::Drain;
    }
    outbound::send_with(ctx, unit, shard, Way::Deferred(rank))
}

/// Whether a client's command may start that runs in parts.
pub(crate) fn may_split(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec) -> bool {
    let steps = ctx.node.engine.owners().steps();
    let (has_deferred, spread) = (ctx.node.loans.deferred.contains_key(&ctx.conn), spread(ctx));
    spread.add(Reach::Several, spec.is(flag::WRITE).then_some(Rank::Plain));
    let is_ordered = has_deferred || spread.has_crossing || spread.has_atomic_reads;
    !is_ordered && !spread.may_collide() && spread.steps == steps
}

/// Sends the deferred units of the clients whose other units are answered. Returns those that must fail, because a
/// balancer repeats an earlier one.
pub(crate) fn release(cx: &mut Cx<'_, Node>) -> Vec<ForwardedRequest> {
    let mut refused = Vec::new();
    let (clients, all) = (&cx.app.clients, &mut cx.app.loans.deferred);
    all.retain(|&conn, _| clients.get(conn).is_some());
    let due = all.iter().filter(|(conn, it)| {
        // Nothing may follow the fence of a connection that this node closes.
        !cx.net.is_disconnecting_of(**conn)
            && clients
                .get(**conn)
                .is_some_and(|client| client.pending.count as usize == it.requests.len())
    });
    for conn in due.map(|(&conn, _)| conn).collect::<Vec<ConnId>>() {
        if !awaits_balancer(cx, conn) {
            release_client(cx, conn, &mut refused);
        }
    }
    release_late(cx);
    refused
}

/// Whether the recalled units of a client wait like any that [follows a failure](across::follow_failure): in another
/// shard, their replies would not keep the balancer from repeating the failed request.
fn awaits_balancer(cx: &mut Cx<'_, Node>, conn: ConnId) -> bool {
    if !is_recalled(&cx.app.clients, conn) {
        return false;
    }
    let is_silent = cx.app.waiting.failures.wait(conn, true, cx.net.now());
    if let Some(client) = (cx.app.clients.get_mut(conn)).filter(|_| is_silent == Some(true)) {
        client.pending.order.on_refused();
    }
    is_silent == Some(false)
}

/// Sends the first deferred unit of each client that has waited too long, if only later units have no reply.
fn release_late(cx: &mut Cx<'_, Node>) {
    let (now, clients, mut late) = (cx.net.now(), &cx.app.clients, Vec::new());
    let failures = &cx.app.waiting.failures;
    cx.app.loans.deferred.retain(|&conn, deferred| {
        // After CLIENT ACK LEADER, a reply does not show that its write is committed.
        let client = clients.get(conn).filter(|it| !it.modes.ack_on_leader);
        if now > deferred.since + PATIENCE_NANOS
            && !cx.net.is_disconnecting_of(conn)
            && let Some(Client { pending, .. }) = client
            && let Some((first, _)) = deferred.requests.first()
            && let ReplyTo::Client(ticket) = first.reply_to
            && pending.queue.is_next(ticket.number)
            && pending.order.may_start()
            && let is_recalled = pending.spread.recalled_at.is_some()
            && !(is_recalled && failures.contains(conn))
        {
            late.push((deferred.requests.remove(0).0, is_recalled));
        }
        !deferred.requests.is_empty()
    });
    for (mut request, is_recalled) in late {
        if is_recalled {
            recall::reroute(cx.app.engine.owners(), &mut request);
        }
        send(cx, request);
    }
}

fn send(cx: &mut Cx<'_, Node>, mut request: ForwardedRequest) {
    let (shard, is_write) = (request.shard, request.is_write);
    // A write of its client may leave together with a recalled read.
    if !is_write && request.id.is_none() {
        request.id = sessions::next_id(&mut cx.app.cluster, shard);
    }
    forward::send(
        &mut cx.app.clients,
        &mut cx.app.cluster,
        cx.net.now(),
        shard,
        is_write,
        request,
    );
}

fn release_client(cx: &mut Cx<'_, Node>, conn: ConnId, refused: &mut Vec<ForwardedRequest>) {
    let Some(mut deferred) = cx.app.loans.deferred.remove(&conn) else {
        return;
    };
    let mut requests = std::mem::take(&mut deferred.requests);
    if cx
        .app
        .clients
        .get(conn)
        .is_some_and(|it| !it.pending.order.may_start())
    {
        let numbered =
            requests.extract_if(.., |(it, _)| it.id.is_some_and(RequestId::is_of_balancer));
        refused.extend(numbered.map(|(request, _)| request));
    }
    deferred.shards.clear();
    let mut spread = Spread::new(cx.app.engine.owners());
    let is_recalled = is_recalled(&cx.app.clients, conn);
    for (mut request, rank) in requests {
        if is_recalled && !spread.may_collide() {
            spread.is_strict |= !recall::reroute(cx.app.engine.owners(), &mut request);
        }
        let shard = request.shard;
        spread.add(Reach::One(shard), Some(rank));
        let is_queued = deferred.shards.contains(&shard) || spread.may_collide();
        match is_queued || spread.defers(shard, rank, true) {
            true => deferred.insert(request, rank),
            false => send(cx, request),
        }
    }
    if !deferred.requests.is_empty() {
        cx.app.loans.deferred.insert(conn, deferred);
    }
}

fn is_recalled(clients: &Clients, conn: ConnId) -> bool {
    (clients.get(conn)).is_some_and(|it| it.pending.spread.recalled_at.is_some())
}

/// Sends the deferred units of a client that has left by itself. A balancer repeats its own. After a recall they might
/// overtake the earlier ones, so they are dropped like the commands that have not begun.
pub fn send_left(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let deferred = cx.app.loans.deferred.remove(&conn);
    let deferred = deferred.filter(|_| !is_recalled(&cx.app.clients, conn));
    for (request, _) in deferred.into_iter().flat_map(|it| it.requests) {
        if !request.id.is_some_and(RequestId::is_of_balancer) {
            send(cx, request);
        }
    }
}
