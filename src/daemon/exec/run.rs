//! The steps of every unit: it is admitted, executed once, and its reply is sent or held.

use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::engine::keyspace::{DbKey, View};
use crate::features::loans::state::Obstacle;
use crate::features::loans::{access, outbox};
use crate::features::search::vacancies;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::held::Again;
use crate::node::clients::ticket::{
    ACK_ON_LEADER, BLOCKING, CLOSES, READ, REPEATED, RETRY, Ticket,
};
use crate::node::clients::transaction::{LeaderTerm, Watcher};
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::node::pubsub::notifications;
use crate::node::waits::Reason;
use crate::order::outcome::{Failure, Outcome};
use crate::reactor::net::Net;

use super::admit::{self, Needs, OUT_OF_MEMORY, Space};
use super::{account, demands, hold, once, reads};

/// A read of all keys sees the committed state unless there are more undo records: each takes a fraction of a
/// microsecond.
const REWOUND_MAX: usize = 1_000;

/// Where a unit runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// On the leader of this shard, which is this node. On a standalone node, shard 0 stands for all.
    Leader(u16),
    /// On this node, whatever it leads: the unit has no keys, or may read stale ones.
    Node,
}

impl Place {
    /// The shard that this node leads for the unit.
    #[inline(always)]
    fn shard(self) -> Option<u16> {
        match self {
            Place::Leader(shard) => Some(shard),
            Place::Node => None,
        }
    }
}

/// What the steps must know of a unit.
pub struct Plan<'a> {
    /// Its command.
    pub spec: &'static CommandSpec,
    /// Where it runs.
    pub place: Place,
    /// What it needs in order to begin.
    pub needs: Needs,
    /// Whether it is one operation, or only reads.
    pub is_single: bool,
    /// Whether it replies with `OK` whatever its keys hold.
    pub is_unconditional: bool,
    /// The client whose watches must be unbroken, and the number of its keys.
    pub watched: Option<(Watcher, usize)>,
    /// Returns a copy of it, if it runs again after its batch is lost.
    pub again: Option<&'a dyn Fn() -> Again>,
}

impl Plan<'_> {
    /// The plan of a unit of several operations that does not run again.
    pub fn new(spec: &'static CommandSpec, place: Place, needs: Needs) -> Self {
        Plan {
            spec,
            place,
            needs,
            is_single: false,
            is_unconditional: false,
            watched: None,
            again: None,
        }
    }
}

/// Runs a unit. `execute` gets whether it is [withdrawn](Attempt::Withdraw).
#[inline]
pub fn run(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    execute: impl FnOnce(&mut Context<'_, '_, '_>, bool) -> Flow,
) -> Flow {
    let (needs, shard) = (plan.needs, plan.place.shard());
    if let Some(flow) = shard
        .filter(|_| !needs.is_admitted)
        .and_then(|shard| admit::wait(ctx, shard, needs))
    {
        return flow;
    }
    debug_assert!(!ctx.in_transaction, "units are not nested");
    let is_withdrawn = ctx.request.attempt == Attempt::Withdraw
        || plan
            .watched
            .zip(shard)
            .is_some_and(|it| is_watch_broken(ctx.node, it));
    let view = view(ctx, plan);
    // A write is undone if the process has no memory for its reply, which may hold the elements that it has removed.
    let is_single = plan.is_single
        && !needs.borrows
        && !(ctx.reply.has_lowered_limit() && needs.may_write && !plan.is_unconditional);
    let mut running = hold::begin(ctx, plan.spec.id, shard, view, is_single);
    // The kept reply of a late read would lack the rejected writes before it.
    let (mut flow, has_effect) = (Flow::Continue, needs.may_write || ctx.request.id.is_some());
    if shard.is_some_and(|shard| {
        once::repeat_reply(ctx, plan.spec, shard) || has_effect && once::reject_late(ctx, shard)
    }) {
        running.flags |= REPEATED;
        ctx.remove_attempts();
        reads::on_repeated(ctx, plan.spec);
    } else if let Some(failure) = refusal(ctx, plan, shard).filter(|_| !is_withdrawn) {
        refuse(ctx, plan.spec, failure);
        if ctx.request.id.is_some() && ctx.node.lifecycle.stopping.accepts_writes() {
            (running.flags, running.again) = (flags(ctx, plan, flow) & !ACK_ON_LEADER, plan.again);
            hold::end(ctx, &running);
        }
        return flow;
    } else {
        flow = execute(ctx, is_withdrawn);
    }
    if flow.is_unfinished() {
        return suspend(ctx, plan, &running, flow);
    }
    if !is_single && !end_compound(ctx, plan, &running) {
        // The caller knows what it has lacked.
        return Flow::Waits(Reason::Turn);
    }
    if ctx.reply.lacks_memory()
        && demands::on_lack(ctx, needs.may_await_room(), &running, is_single)
    {
        return Flow::Waits(Reason::Room);
    }
    if view == View::Latest {
        running.flags |= flags(ctx, plan, flow);
        running.again = plan.again;
        // A unit that has logged nothing is a read: without a lease, a committed entry has to confirm it.
        if let Some(shard) =
            shard.filter(|_| needs.may_write && !hold::has_written(ctx) && !is_withdrawn)
            && !admit::has_lease(ctx.node, ctx.net, shard)
        {
            let engine = &mut ctx.node.engine;
            engine.keyspace.confirm(shard, engine.at_ms());
            ctx.logged = engine.keyspace.logged();
        }
    }
    hold::end(ctx, &running);
    if flow == Flow::Close && ctx.is_held {
        Flow::Barrier
    } else {
        flow
    }
}

/// Runs a write of the node itself as a unit of `command`, on a shard that this node leads.
pub fn effect(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    shard: u16,
    write: impl FnOnce(&mut Context<'_, '_, '_>),
) -> Flow {
    let plan = Plan::new(table::spec(command), Place::Leader(shard), Needs::DUE);
    run(ctx, &plan, |ctx, _| {
        write(ctx);
        Flow::Continue
    })
}

/// Calls `run` for a request whose reply has its place already, and sends that reply if it is complete.
pub fn resume(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    ticket: Ticket,
    run: impl FnOnce(&mut Context<'_, '_, '_>) -> Flow,
) -> Flow {
    let mut out = Vec::new();
    let mut ctx = Context::resumed(node, net, &mut out, ticket);
    let flow = run(&mut ctx);
    if flow == Flow::Continue && !ctx.is_held {
        let outcome = ctx.outcome;
        answer::answer(node, net, &ticket, 1, (outcome, &out), Vec::new());
    }
    flow
}

/// The term in which this node leads a shard.
pub fn leader_term(node: &Node, shard: u16) -> LeaderTerm {
    let term = node.engine.keyspace.term(shard);
    LeaderTerm { shard, term }
}

/// Whether one of so many keys that a client watches in a shard has changed.
pub(crate) fn is_watch_broken(
    node: &Node,
    ((watcher, count), shard): ((Watcher, usize), u16),
) -> bool {
    let has_expired = |key: &DbKey, until_ms| node.engine.has_expired(key, until_ms);
    let expected = (leader_term(node, shard), count);
    !node
        .listeners
        .watches
        .is_unbroken(watcher, expected, has_expired)
}

/// Ends the run of a unit whose reply follows later. A blocking command that waits returns its borrowed keys.
fn suspend(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    running: &hold::Running<'_>,
    flow: Flow,
) -> Flow {
    debug_assert!(
        !hold::has_written(ctx) || flow == Flow::Barrier,
        "an unfinished unit has no effect"
    );
    if let Some(shard) = running
        .shard
        .filter(|_| plan.needs.borrows && !flow.is_retried())
    {
        outbox::fill(ctx, running);
        notifications::hold(ctx.node, shard);
    }
    flow
}

/// Undoes a unit of several operations if it has exceeded a limit, and adds the messages to its own client.
/// Returns false if it has lacked a key: it is undone, and has no reply.
fn end_compound(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    running: &hold::Running<'_>,
) -> bool {
    if let Some(lender) = running
        .shard
        .filter(|&it| it != MAIN && plan.needs.is_admitted)
        && ctx.obstacle.is_none()
        && ctx.abort.is_none()
        && hold::has_written(ctx)
    {
        ctx.obstacle = vacancies::first_documents(ctx.node, lender).map(Obstacle::Foreign);
    }
    let is_trial = access::is_trial(ctx.node, ctx.obstacle.as_ref());
    ctx.node.indexes.end_run(is_trial);
    if is_trial {
        hold::undo(ctx, running);
        (ctx.abort, ctx.db, ctx.outcome) = (None, running.db, Outcome::Executed);
        ctx.pushed.clear();
        return false;
    }
    let space = plan.needs.space.unwrap_or(Space::Little);
    let error = ctx.abort.take().or_else(|| admit::limit_error(ctx, space));
    if let Some(text) = error.or_else(|| admit::index_error(ctx, plan.needs)) {
        let failure = ctx.node.tiering.failure.take();
        hold::abort(ctx, running, failure.as_deref().unwrap_or(text));
    }
    if !ctx.pushed.is_empty() {
        let pushed = std::mem::take(&mut ctx.pushed);
        ctx.reply.raw(&pushed);
    }
    if plan.needs.borrows {
        outbox::fill(ctx, running);
    }
    true
}

/// What the reads of a unit see. After its own writes, a client sees all writes.
#[inline]
fn view(ctx: &Context<'_, '_, '_>, plan: &Plan<'_>) -> View {
    let (keyspace, request) = (&ctx.node.engine.keyspace, &ctx.request);
    let is_latest = plan.needs.sees_latest
        || request.sees_latest() && plan.place != Place::Node
        || keyspace.has_uncommitted()
            && plan.place != Place::Node
            && (plan.needs.reads_other_keys && keyspace.undo_records() > REWOUND_MAX
                || request.follows_write
                || ctx.node.waiting.fences.batches_left > 0);
    if is_latest {
        View::Latest
    } else {
        View::Committed
    }
}

/// The flags of the ticket, if the reply to a unit is held.
#[inline]
fn flags(ctx: &Context<'_, '_, '_>, plan: &Plan<'_>, flow: Flow) -> u16 {
    let set = |flag: u16, is_set: bool| if is_set { flag } else { 0 };
    let acks_on_leader =
        ctx.request.acks_on_leader && plan.is_unconditional && ctx.node.engine.batches.is_split();
    set(READ, !plan.needs.may_write)
        | set(BLOCKING, plan.spec.is(flag::BLOCKING))
        | set(CLOSES, flow == Flow::Close)
        | set(ACK_ON_LEADER, acks_on_leader)
        | set(RETRY, ctx.request.is_repeated && is_retry(ctx, plan))
}

/// Whether a repeated unit is a [`RETRY`].
#[cold]
fn is_retry(ctx: &Context<'_, '_, '_>, plan: &Plan<'_>) -> bool {
    plan.needs.may_write
        && plan.place != Place::Node
        && ctx.request.id.is_some_and(|id| id.number > 0)
        && ctx.node.engine.batches.is_split()
}

/// Why a unit is not executed.
#[inline]
fn refusal(
    ctx: &Context<'_, '_, '_>,
    plan: &Plan<'_>,
    shard: Option<u16>,
) -> Option<Failure<'static>> {
    admit::refusal(ctx.node, shard.unwrap_or(0), plan.needs, ctx.request.lack)
        .or_else(|| once::overtaken_error(ctx, plan.spec.id, shard?).map(Failure::failed))
}

/// Rejects a unit that has done nothing.
#[cold]
pub fn refuse(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, failure: Failure<'_>) {
    let Failure { outcome, text } = failure;
    match spec.id == CommandId::Exec {
        true if text == OUT_OF_MEMORY => {
            let text = format!("EXECABORT Transaction discarded because of: {text}");
            ctx.fail(Failure::new(outcome, &text));
        }
        true => drop(ctx.fail(failure)),
        false => account::reject(ctx, Some(spec), (outcome, text.as_bytes())),
    }
}
