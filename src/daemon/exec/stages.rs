//! The stages of a unit. [`submit`] lists them, and is the one way in: for a unit of a client, of another node, or one
//! that runs again.
//!
//! ```text
//!   request ─▶ route ─▶ admit ─▶ fetch ─▶ execute ─▶ hold ─▶ release, when its batch is committed
//!      ▲         │        │        │         │ lacks keys, values, an index or memory
//!      │      forward     ▼        ▼         ▼
//!      └─── wake ◀────── park ◀──────────── undo, and discard its traces
//! ```
//!
//! A stage that parks a unit returns [`Flow::Waits`]. The entrance of the unit keeps it, and submits it again when
//! [its reason has ended](crate::node::waits). The unit then passes all stages again, because its leader may have
//! changed.
//!
//! Invariants:
//!
//! 1. A parked unit has done nothing. It has left no change, reply or message, no line of `MONITOR` and no count.
//!    Only one that waits for its own [task](super::tasks) has its line already.
//! 2. A unit is whole or absent: one that exceeds a limit is undone, and gets an error.
//! 3. A reply that depends on an uncommitted write is [held](super::hold) until that is [released](super::release).

use super::admit::{self, Space};
use super::command::{self, Handle, Step};
use super::hold::{self, Running};
use super::missing::{Missing, RunState};
use super::run::{self, Place, Plan};
use super::unit::{self, Unit, Work};
use super::{demands, once, reads, traces, wake};
use crate::cluster::forwarding::fence;
use crate::cluster::route::{self, Destination, Route};
use crate::command::ranges::MAIN;
use crate::command::spec::CommandSpec;
use crate::engine::keyspace::View;
use crate::features::loans::state::Obstacle;
use crate::features::loans::{gate, outbox};
use crate::features::moves::sampling;
use crate::features::search::{vacancies, waiting_units};
use crate::features::{search, tiering};
use crate::node::clients::ticket::{ACK_ON_LEADER, REPEATED};
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::node::pubsub::notifications;
use crate::node::waits::Reason;
use crate::order::outcome::Outcome;
use crate::wire::request::Args;

/// Parses a command, and submits it if it is on keys or a script. Any other one runs on this node.
#[inline]
pub fn command(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    to: Destination,
    handle: Handle,
) -> Flow {
    unit::advance_time(ctx);
    let step = Step::parse(ctx, spec, args);
    if matches!(step, Step::Server) {
        return command::execute(ctx, spec, args, &step, handle);
    }
    // It reads its keys later, so no other request of its connection may be pending.
    let is_alone = spec.reads_later() && ctx.request.ticket.is_none();
    if is_alone && ctx.has_earlier_replies() {
        return Flow::Drain;
    }
    match submit(ctx, &Unit::command(spec, args, &step), to, handle) {
        Flow::Pending if is_alone => Flow::Barrier,
        flow => flow,
    }
}

/// Takes a unit through its stages.
#[inline]
pub fn submit(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    to: Destination,
    handle: Handle,
) -> Flow {
    // Route. The unit continues here if this node leads its shard, or if it needs no leader.
    let place = match find_place(ctx, unit, to) {
        Route::Here(place) => place,
        Route::Done(flow) => return flow,
    };
    let flow = 'here: {
        if ctx.request.attempt == Attempt::Revoke
            && let Some(flow) = revoke(ctx, unit, place, handle)
        {
            break 'here flow;
        }
        // Admit. It waits for the end of a pause, for the lease, and for room in the log and in memory.
        if let Place::Leader(shard) = place
            && let Some(flow) = admit::wait(ctx, shard, unit.needs)
        {
            break 'here flow;
        }
        // Fetch. A write waits for a congested index; a transaction or script for its indexes and declared cold keys.
        if let Some(flow) = fetch(ctx, unit, place) {
            break 'here flow;
        }
        // Execute and hold. A single command may still wait for a cold value before it begins. A run that has begun
        // and lacks anything is undone, and the unit is parked.
        match run_with_loans(ctx, unit, place, handle) {
            Ok(flow) => flow,
            Err(missing) => park(ctx, missing),
        }
    };
    if let (Flow::Waits(reason), Place::Leader(shard)) = (flow, place) {
        // Only a forwarded unit can wait for other shards, so the node forwards that of its own client to itself.
        let is_forwarded = to == Destination::Here(shard);
        if reason.needs_forwarding() && !is_forwarded {
            return route::forward(ctx, unit, shard);
        }
    }
    if flow.is_retried() {
        return flow;
    }
    if let Some((watcher, _)) = unit.watched() {
        ctx.node.end_watches(watcher, None);
    }
    // Blocked clients get the elements that it has added. A read that runs again serves none of them: further reads
    // may precede a blocking command in its pipeline.
    if ctx.node.waiting.blocked.queues.has_ready() && ctx.request.attempt != Attempt::Withdraw {
        wake::serve(ctx.node, ctx.net, handle);
    }
    flow
}

/// Decides where a unit runs, and forwards it if that is another node.
#[inline(always)]
fn find_place(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, to: Destination) -> Route {
    // The writes that its balancer has given up must not take effect after it.
    if ctx.request.guard.is_some() && !ctx.node.waiting.fences.is_empty() {
        fence::activate(ctx);
    }
    if ctx.node.cluster.is_none() {
        // The error of a numbered request would be held, and so lack the syntax of the command.
        let needs_no_leader = ctx.request.id.is_some() && route::has_typed_error(ctx, unit);
        return Route::Here(match needs_no_leader {
            true => Place::Node,
            false => Place::Leader(MAIN),
        });
    }
    let route = route::route(ctx, unit, to);
    if let (Some(id), &Route::Here(Place::Leader(shard))) = (ctx.request.id, &route) {
        once::mark_unlogged(&mut ctx.node.engine, &ctx.node.cluster, shard, id);
    }
    route
}

/// Submits the unit that takes back a blocking command whose client has left. `None`: this is no command on a leader.
#[cold]
fn revoke(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    place: Place,
    handle: Handle,
) -> Option<Flow> {
    let (Work::Command(args, _), Place::Leader(shard)) = (unit.work, place) else {
        return None;
    };
    if ctx.node.has_loans()
        && let Some(flow) = gate::inquire(ctx, unit, shard)
    {
        return Some(flow);
    }
    Some(unit.revoke(ctx, args, shard, &|ctx, inverse| {
        submit(ctx, inverse, Destination::Here(shard), handle)
    }))
}

/// Lets a unit wait for what it is known to need.
///
/// A single command passes: a repeated request that has its reply already needs no value. Instead, [`command::execute`]
/// calls [`require`](tiering::values::require) before each command. For a `GET` of a cold value that returns
/// [`Flow::Waits`], with which the run ends in [`suspend`].
#[inline(always)]
fn fetch(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, place: Place) -> Option<Flow> {
    if let Some(flow) = search::hold_back(ctx, unit, place) {
        return Some(flow);
    }
    if !unit.has_commands() {
        return None;
    }
    ctx.run = RunState::default();
    waiting_units::fetch(ctx, unit, place).or_else(|| tiering::units::fetch(ctx, unit))
}

/// Executes a unit. If shards lend keys, their gate lets it wait for locks, or runs it on the keys of other shards.
#[inline(always)]
fn run_with_loans(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    place: Place,
    handle: Handle,
) -> Result<Flow, Missing> {
    let shard_of_cluster = match place {
        Place::Leader(shard) if ctx.node.cluster.is_some() => Some(shard),
        _ => None,
    };
    if let Some(shard) = shard_of_cluster {
        sampling::begin(ctx.node, unit, shard);
    }
    let result = match shard_of_cluster {
        Some(shard) if ctx.node.has_loans() && !gate::is_free(ctx, unit, shard) => {
            gate::run(ctx, unit, shard, handle)
        }
        _ => unit.execute(ctx, place, handle),
    };
    if let Some(shard) = shard_of_cluster {
        let has_ended = matches!(result, Ok(flow) if !flow.is_retried() && flow != Flow::Pending);
        sampling::end(&mut ctx.node.moves, unit, shard, !has_ended);
    }
    result
}

/// Runs an admitted unit once, and sends or holds its reply. `work` executes its commands, and gets whether it is
/// [withdrawn](Attempt::Withdraw).
///
/// # Errors
/// What the run has lacked. It is undone.
#[inline]
pub fn execute(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    work: impl FnOnce(&mut Context<'_, '_, '_>, bool) -> Flow,
) -> Result<Flow, Missing> {
    debug_assert!(!ctx.in_transaction, "units are not nested");
    let needs = plan.needs;
    let shard = plan.place.shard();
    let is_withdrawn = plan.is_withdrawn(ctx);
    let view = plan.view(ctx);
    // A write is undone if the process has no memory for its reply, which may hold the elements that it has removed.
    let may_lack_reply = ctx.reply.has_lowered_limit() && needs.may_write && !plan.is_unconditional;
    let is_single = plan.is_single && !needs.borrows && !may_lack_reply;
    let mut running = hold::begin(ctx, plan.spec.id, shard, view, is_single);

    // The kept reply of a late read would lack the rejected writes before it.
    let has_effect = needs.may_write || ctx.request.id.is_some();
    let is_answered = shard.is_some_and(|shard| {
        once::repeat_reply(ctx, plan.spec, shard) || has_effect && once::reject_late(ctx, shard)
    });
    if is_answered {
        running.flags |= REPEATED;
        ctx.remove_attempts();
        reads::on_repeated(ctx, plan.spec);
    } else if !is_withdrawn && let Some(failure) = plan.refusal(ctx) {
        run::refuse(ctx, plan.spec, failure);
        // A repetition of the request has to get the same error.
        if ctx.request.id.is_some() && ctx.node.lifecycle.stopping.accepts_writes() {
            running.flags = plan.flags(ctx, Flow::Continue) & !ACK_ON_LEADER;
            running.again = plan.again;
            hold::end(ctx, &running);
        }
        return Ok(Flow::Continue);
    }

    traces::begin(ctx, is_single);
    let flow = match is_answered {
        true => Flow::Continue,
        false => work(ctx, is_withdrawn),
    };
    if flow.is_unfinished() {
        suspend(ctx, plan, &running, flow);
        return Ok(flow);
    }
    if !is_single {
        if let Some(missing) = take_missing(ctx, plan, &running) {
            undo(ctx, &running, is_single);
            return Err(missing);
        }
        finish_compound(ctx, plan, &running);
    }
    if ctx.reply.lacks_memory() && demands::awaits_room(ctx, needs, &running, is_single) {
        undo(ctx, &running, is_single);
        return Err(Missing::Memory);
    }
    traces::keep(ctx);

    if view == View::Latest {
        running.flags |= plan.flags(ctx, flow);
        running.again = plan.again;
        // A write that has logged nothing is a read: without a lease, a committed entry has to confirm it.
        let has_only_read = needs.may_write && !hold::has_written(ctx) && !is_withdrawn;
        if has_only_read
            && let Some(shard) = shard
            && !admit::has_lease(ctx.node, ctx.net, shard)
        {
            let engine = &mut ctx.node.engine;
            engine.keyspace.confirm(shard, engine.at_ms());
            ctx.logged = engine.keyspace.logged();
        }
    }
    hold::end(ctx, &running);
    let closes_after_reply = flow == Flow::Close && ctx.is_held;
    Ok(if closes_after_reply {
        Flow::Barrier
    } else {
        flow
    })
}

/// Ends a run without a reply: the command is retried, or its reply follows later.
fn suspend(ctx: &mut Context<'_, '_, '_>, plan: &Plan<'_>, running: &Running<'_>, flow: Flow) {
    debug_assert!(
        !hold::has_written(ctx) || flow == Flow::Barrier,
        "an unfinished unit has no effect"
    );
    // A task has begun: a read takes effect at this run, so `MONITOR` shows it now, and not at the run that replies.
    if flow == Flow::Waits(Reason::Task) {
        return traces::keep(ctx);
    }
    if flow.is_retried() {
        return undo(ctx, running, true);
    }
    traces::keep(ctx);
    // A blocking command that waits returns its borrowed keys.
    if plan.needs.borrows
        && let Some(shard) = running.shard
    {
        outbox::fill(ctx, running);
        notifications::hold(ctx.node, shard);
    }
}

/// What a run of several operations has lacked, apart from memory.
fn take_missing(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    running: &Running<'_>,
) -> Option<Missing> {
    if let Some(missing) = ctx.run.missing.take() {
        return Some(missing);
    }
    if ctx.run.is_in_vain(&ctx.node.engine.keyspace) {
        return Some(Missing::Grants);
    }
    // Queries skip a shard without documents of their index, so `main` has to write the first one.
    let lender = running.shard?;
    let may_refer = lender != MAIN && plan.needs.is_gated;
    if !may_refer || ctx.abort.is_some() || !hold::has_written(ctx) {
        return None;
    }
    let keys = vacancies::first_documents(ctx.node, lender)?;
    Some(Missing::Keys(Obstacle::Foreign(keys)))
}

/// Ends a run of several operations that has lacked nothing. If it has exceeded a limit, an error takes its place.
fn finish_compound(ctx: &mut Context<'_, '_, '_>, plan: &Plan<'_>, running: &Running<'_>) {
    let space = plan.needs.space.unwrap_or(Space::Little);
    if let Some(text) = ctx.abort.take() {
        hold::abort(ctx, running, &text);
    } else if let Some(text) =
        admit::limit_error(ctx, space).or_else(|| admit::index_error(ctx, plan.needs))
    {
        hold::abort(ctx, running, text);
    }
    // The messages to its own client follow its reply.
    if !ctx.pushed.is_empty() {
        let pushed = std::mem::take(&mut ctx.pushed);
        ctx.reply.raw(&pushed);
    }
    if plan.needs.borrows {
        outbox::fill(ctx, running);
    }
}

/// Takes a run back, so that its unit can run again. One that `has_no_changes` needs no undo of the store.
#[cold]
fn undo(ctx: &mut Context<'_, '_, '_>, running: &Running<'_>, has_no_changes: bool) {
    match has_no_changes {
        true => ctx.reply.discard_from(running.before),
        false => hold::undo(ctx, running),
    }
    traces::discard(ctx);
    ctx.pushed.clear();
    ctx.abort = None;
    ctx.db = running.db;
    ctx.outcome = Outcome::Executed;
}

/// Lets a unit wait for what its last run has lacked.
#[cold]
pub fn park(ctx: &mut Context<'_, '_, '_>, missing: Missing) -> Flow {
    match missing {
        Missing::Values(values) => tiering::units::wait_for_missed(ctx, values),
        Missing::Index(index) => waiting_units::wait_for_missed(ctx, index),
        // The run has demanded it.
        Missing::Memory => Flow::Waits(Reason::Room),
        // The gate of loans requests keys itself. Without it, only a change of the shards can bring them.
        Missing::Keys(_) | Missing::Grants => Flow::Waits(Reason::Shards),
    }
}
