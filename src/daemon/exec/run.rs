//! The plan of one run of a unit, and the runs that no session begins: writes of the node itself, and resumed requests.

use super::admit::{self, Needs, OUT_OF_MEMORY};
use super::{account, once, stages};
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::engine::keyspace::{DbKey, View};
use crate::node::clients::answer;
use crate::node::clients::held::Again;
use crate::node::clients::ticket::{ACK_ON_LEADER, BLOCKING, CLOSES, READ, RETRY, Ticket};
use crate::node::clients::transaction::{LeaderTerm, Watcher};
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::node::{Engine, Listeners, Node};
use crate::order::outcome::Failure;
use crate::reactor::net::Net;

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
    pub(super) fn shard(self) -> Option<u16> {
        match self {
            Place::Leader(shard) => Some(shard),
            Place::Node => None,
        }
    }
}

/// What the stages must know of a unit.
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

    /// Whether the unit replies without an execution: its sender has withdrawn it, or a watched key has changed.
    #[inline]
    pub(super) fn is_withdrawn(&self, ctx: &Context<'_, '_, '_>) -> bool {
        let watched = self.watched.zip(self.place.shard());
        ctx.request.attempt == Attempt::Withdraw
            || watched.is_some_and(|it| is_watch_broken(&ctx.node.engine, &ctx.node.listeners, it))
    }

    /// What its reads see.
    #[inline]
    pub(super) fn view(&self, ctx: &Context<'_, '_, '_>) -> View {
        if self.needs.sees_latest {
            return View::Latest;
        }
        if self.place == Place::Node {
            return View::Committed;
        }
        let keyspace = &ctx.node.engine.keyspace;
        let is_slow_to_rewind =
            || self.needs.reads_other_keys && keyspace.undo_records() > REWOUND_MAX;
        // A client sees its own writes, and so does one whose earlier writes have an unknown outcome.
        let may_follow_write =
            || ctx.request.follows_write || ctx.node.waiting.fences.batches_left > 0;
        let sees_uncommitted =
            keyspace.has_uncommitted() && (may_follow_write() || is_slow_to_rewind());
        match ctx.request.sees_latest() || sees_uncommitted {
            true => View::Latest,
            false => View::Committed,
        }
    }

    /// Why it is not executed.
    #[inline]
    pub(super) fn refusal(&self, ctx: &Context<'_, '_, '_>) -> Option<Failure<'static>> {
        let shard = self.place.shard();
        admit::refusal(ctx.node, shard.unwrap_or(0), self.needs, ctx.request.lack)
            .or_else(|| once::overtaken_error(ctx, self.spec.id, shard?).map(Failure::failed))
    }

    /// The flags of its ticket, if its reply is held.
    #[inline]
    pub(super) fn flags(&self, ctx: &Context<'_, '_, '_>, flow: Flow) -> u16 {
        let set = |flag: u16, is_set: bool| if is_set { flag } else { 0 };
        let acks_on_leader = ctx.request.acks_on_leader
            && self.is_unconditional
            && ctx.node.engine.batches.is_split();
        set(READ, !self.needs.may_write)
            | set(BLOCKING, self.spec.is(flag::BLOCKING))
            | set(CLOSES, flow == Flow::Close)
            | set(ACK_ON_LEADER, acks_on_leader)
            | set(RETRY, ctx.request.is_repeated && self.is_retry(ctx))
    }

    /// Whether a repeated unit is a [`RETRY`].
    #[cold]
    fn is_retry(&self, ctx: &Context<'_, '_, '_>) -> bool {
        self.needs.may_write
            && self.place != Place::Node
            && ctx.request.id.is_some_and(|id| id.number > 0)
            && ctx.node.engine.batches.is_split()
    }
}

/// Runs a write of the node itself as a unit of `command`, on a shard that this node leads.
pub fn effect(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    shard: u16,
    write: impl FnOnce(&mut Context<'_, '_, '_>),
) -> Flow {
    if let Some(flow) = admit::wait(ctx, shard, Needs::DUE) {
        return flow;
    }
    let plan = Plan::new(table::spec(command), Place::Leader(shard), Needs::DUE);
    let result = stages::execute(ctx, &plan, |ctx, _| {
        write(ctx);
        Flow::Continue
    });
    result.unwrap_or_else(|missing| stages::park(ctx, missing))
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
pub fn leader_term(engine: &Engine, shard: u16) -> LeaderTerm {
    let term = engine.keyspace.term(shard);
    LeaderTerm { shard, term }
}

/// Whether one of so many keys that a client watches in a shard has changed.
pub(crate) fn is_watch_broken(
    engine: &Engine,
    listeners: &Listeners,
    ((watcher, count), shard): ((Watcher, usize), u16),
) -> bool {
    let has_expired = |key: &DbKey, until_ms| engine.has_expired(key, until_ms);
    let expected = (leader_term(engine, shard), count);
    !listeners
        .watches
        .is_unbroken(watcher, expected, has_expired)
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
