//! Units: a command, a script or a transaction is admitted, executed, and its reply sent or held.

use crate::command::data::{Command, Many};
use crate::command::id::CommandId;
use crate::command::op::{Action, SetAnswer};
use crate::command::resolve;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::engine::keyspace::View;
use crate::node::clients::held::{ACK_ON_LEADER, BLOCKING, CLOSES, READ, REPEATED};
use crate::node::context::{Attempt, Context, Flow};
use crate::node::pubsub::invalidation;
use crate::wire::request::{Args, OwnedArgs};

use super::admit::{self, Needs, OUT_OF_MEMORY, Space};
use super::command::{self, Handle, Step};
use super::{account, blocking, hold, once};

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

struct Unit<'a> {
    spec: &'static CommandSpec,
    place: Place,
    needs: Needs,
    /// Whether it is one operation, or only reads.
    is_single: bool,
    /// Whether it replies with `OK` whatever its keys hold.
    is_unconditional: bool,
    /// Its arguments, if it is one command.
    args: Option<Args<'a>>,
}

/// Runs a command or a script.
#[inline]
pub fn command(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    place: Place,
    handle: Handle,
) -> Flow {
    advance_time(ctx);
    let step = Step::parse(ctx, spec, args);
    let execute = |ctx: &mut Context<'_, '_, '_>| command::execute(ctx, spec, args, &step, handle);
    let needs = step.needs(spec, args);
    let (is_single, is_unconditional) = match &step {
        Step::Server => return execute(ctx),
        Step::Data(Ok(command)) => (
            !needs.may_write || matches!(command, Command::One(_)),
            always_answers_ok(command),
        ),
        Step::Data(Err(_)) => (true, false),
        Step::Script(_) => (false, false),
    };
    run(
        ctx,
        &Unit {
            spec,
            place,
            needs,
            is_single,
            is_unconditional,
            args: Some(args),
        },
        execute,
    )
}

/// Runs the commands of a transaction, unless it is [withdrawn](Attempt::Withdraw). Afterwards [`Context::db`] is the
/// database that it has selected.
pub fn transaction(
    ctx: &mut Context<'_, '_, '_>,
    queued: &[OwnedArgs],
    place: Place,
    handle: Handle,
) -> Flow {
    advance_time(ctx);
    let commands = queued.iter().map(OwnedArgs::args);
    let commands: Vec<_> = commands
        .filter_map(|args| Some((resolve::command(args)?, args)))
        .collect();
    let needs = commands
        .iter()
        .fold(Needs::default(), |needs, &(spec, args)| {
            needs.and(Step::parse(ctx, spec, args).needs(spec, args))
        });
    let unit = Unit {
        spec: table::spec(CommandId::Exec),
        place,
        needs,
        is_single: false,
        is_unconditional: false,
        args: None,
    };
    run(ctx, &unit, |ctx| {
        if ctx.request.attempt == Attempt::Withdraw {
            ctx.reply.nil_array();
            return Flow::Continue;
        }
        let (db, mut flow) = (ctx.db, Flow::Continue);
        ctx.reply.array(commands.len());
        ctx.in_transaction = true;
        // The reads were noted for the cache of the client before EXEC, by the mode that it had then.
        let mut has_new_mode = false;
        for &(spec, args) in &commands {
            has_new_mode |= matches!(
                spec.id,
                CommandId::ClientTracking | CommandId::ClientCaching
            );
            if has_new_mode {
                invalidation::on_request(ctx.node, ctx.conn, spec, args);
            }
            flow = flow.or(command::execute_part(ctx, spec, args, handle));
            if ctx.abort.is_some() {
                ctx.db = db;
                break;
            }
        }
        ctx.in_transaction = false;
        flow
    })
}

/// After a slow unit, the expiries of the next one must not count from the beginning of the turn. Within a unit time
/// stands still.
#[inline]
fn advance_time(ctx: &mut Context<'_, '_, '_>) {
    if ctx.node.waiting.script.is_none() {
        ctx.node.engine.advance_time(ctx.node.metrics.clock());
    }
}

#[inline]
fn run(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    execute: impl FnOnce(&mut Context<'_, '_, '_>) -> Flow,
) -> Flow {
    let (needs, is_withdrawn) = (unit.needs, ctx.request.attempt == Attempt::Withdraw);
    let shard = match unit.place {
        Place::Leader(shard) => Some(shard),
        Place::Node => None,
    };
    if let Some(flow) = shard.and_then(|shard| admit::wait(ctx, shard, needs)) {
        return flow;
    }
    let view = view(ctx, unit);
    let mut running = hold::begin(ctx, unit.spec.id, shard, view, unit.is_single);
    let mut flow = Flow::Continue;
    if shard.is_some_and(|shard| once::repeat_reply(ctx, shard)) {
        running.flags |= REPEATED;
        blocking::remove_attempts(ctx);
    } else if let Some(text) = admit::refusal(ctx.node, needs).filter(|_| !is_withdrawn) {
        refuse(ctx, unit.spec, text);
        if ctx.node.lifecycle.stopping.accepts_writes() {
            hold::keep_reply(ctx, &running, false);
        }
        return flow;
    } else {
        flow = execute(ctx);
    }
    if flow.is_unfinished() {
        return flow;
    }
    if !unit.is_single {
        end_compound(ctx, unit, &running);
    }
    if view == View::Latest {
        running.flags |= flags(ctx, unit, flow);
        running.read = unit.args.filter(|_| !needs.may_write);
        // A unit that has logged nothing is a read: without a lease, a committed entry has to confirm it.
        if let Some(shard) =
            shard.filter(|_| needs.may_write && !hold::has_written(ctx) && !is_withdrawn)
            && !admit::has_lease(ctx.node, ctx.net, shard)
        {
            let engine = &mut ctx.node.engine;
            engine.keyspace.open_entry(shard, engine.at_ms());
            engine.keyspace.see_all();
            ctx.logged = engine.keyspace.logged();
        }
    }
    hold::end(ctx, &running);
    if ctx.node.waiting.blocked.queues.has_ready() {
        blocking::serve(ctx.node, ctx.net);
    }
    if flow == Flow::Close && ctx.is_held {
        Flow::Barrier
    } else {
        flow
    }
}

/// Undoes a unit of several operations if it has exceeded a limit, and adds the messages to its own client.
fn end_compound(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, running: &hold::Running<'_>) {
    let space = unit.needs.space.unwrap_or(Space::Little);
    if let Some(text) = ctx.abort.take().or_else(|| admit::limit_error(ctx, space)) {
        hold::abort(ctx, running, text);
    }
    if !ctx.pushed.is_empty() {
        let pushed = std::mem::take(&mut ctx.pushed);
        ctx.reply.raw(&pushed);
    }
}

/// What the reads of a unit see. After its own writes, a client sees all writes.
#[inline]
fn view(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> View {
    let follows_write = |ctx: &mut Context<'_, '_, '_>| match ctx.forwarded {
        Some(forwarded) => forwarded.has_writes,
        None => ctx.ticket.is_some() || ctx.client().pending.has_writes,
    };
    let keyspace = &ctx.node.engine.keyspace;
    let is_latest = unit.needs.sees_latest
        || (ctx.request.is_repeated || ctx.request.is_of_balancer()) && unit.place != Place::Node
        || keyspace.has_uncommitted()
            && unit.place != Place::Node
            && (unit.needs.reads_other_keys && keyspace.undo_records() > REWOUND_MAX
                || follows_write(ctx));
    if is_latest {
        View::Latest
    } else {
        View::Committed
    }
}

/// The flags of the ticket, if the reply to a unit is held.
#[inline]
fn flags(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, flow: Flow) -> u16 {
    let set = |flag: u16, is_set: bool| if is_set { flag } else { 0 };
    let acks_on_leader = unit.is_unconditional
        && ctx.node.engine.batches.is_split()
        && match ctx.forwarded {
            Some(forwarded) => forwarded.ack_on_leader,
            None => ctx.client().modes.ack_on_leader,
        };
    set(READ, !unit.needs.may_write)
        | set(BLOCKING, unit.spec.is(flag::BLOCKING))
        | set(CLOSES, flow == Flow::Close)
        | set(ACK_ON_LEADER, acks_on_leader)
}

#[cold]
fn refuse(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, text: &str) {
    match spec.id {
        CommandId::Exec if text == OUT_OF_MEMORY => ctx.reply.error(&format!(
            "EXECABORT Transaction discarded because of: {text}"
        )),
        CommandId::Exec => ctx.reply.error(text),
        _ => account::reject(ctx, Some(spec), text.as_bytes()),
    }
}

/// Whether a command answers `OK` whatever its keys hold.
#[inline]
fn always_answers_ok(command: &Command<'_>) -> bool {
    match command {
        Command::One(op) => {
            matches!(&op.action, Action::Set(set) if set.condition.is_none() && set.answer == SetAnswer::Ok)
        }
        Command::Many(many) => matches!(
            many,
            Many::Flush
                | Many::FlushDatabase
                | Many::SwapDatabases { .. }
                | Many::Set {
                    only_if_none_exists: false,
                    ..
                }
        ),
    }
}
