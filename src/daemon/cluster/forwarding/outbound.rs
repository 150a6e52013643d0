//! A unit for a shard that another node leads becomes a [message](crate::node::peers::messages) to that node.

use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::call::Call;
use crate::exec::command::Step;
use crate::exec::unit::{Exec, Unit, Work};
use crate::exec::{account, blocking};
use crate::features::search::access;
use crate::loan::message::Crossing;
use crate::node::clients::spread::Rank;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::{REPEATED, WAITS};
use crate::node::peers::messages::{self, Attempt, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::pubsub::monitor;
use crate::order::outcome::Outcome;
use crate::testing::failpoint::{self, Point};
use crate::wire::request::{Args, OwnedArgs};

use super::{forward, sessions};

/// How a unit gets to its shard.
#[derive(Clone, Copy)]
pub enum Way<'c> {
    /// At the end of the turn.
    Direct,
    /// The same, as a unit across shards. A blocking command needs no crossing: it declares all of its keys.
    Across(&'c Crossing),
    /// When the earlier writes of its client are answered: see [`deferred`](crate::features::loans::deferred).
    Deferred(Rank),
}

impl Way<'_> {
    fn rank(self) -> Option<Rank> {
        match self {
            Way::Deferred(rank) => Some(rank),
            Way::Direct | Way::Across(_) => None,
        }
    }
}

/// Whether the [order](crate::order) of its connection lets the present request be forwarded to these shards now.
pub fn may_leave(
    ctx: &mut Context<'_, '_, '_>,
    mut shards: impl Iterator<Item = u16>,
    is_write: bool,
) -> bool {
    let Some(client) = ctx.node.clients.get(ctx.conn) else {
        return true;
    };
    let (order, engine) = (&client.pending.order, &ctx.node.engine);
    shards.all(|shard| order.may_leave(shard, || engine.is_idle(shard)))
        && (!is_write
            || sessions::number_reads(&mut ctx.node.clients, &mut ctx.node.cluster, ctx.conn))
}

/// Whether a unit is forwarded with a number.
pub fn is_write(unit: &Unit<'_>) -> bool {
    match unit.work {
        Work::Transaction(exec) => !only_reads(exec),
        _ if unit.spec.is_search() => !unit.spec.effect.is_read(),
        _ => unit.needs.may_write || unit.spec.is(flag::WRITE) || unit.timeout_ms().is_some(),
    }
}

fn only_reads(exec: &Exec<'_>) -> bool {
    exec.parts.iter().all(|part| part.spec.effect.is_read())
}

/// Forwards a unit to the leader of a shard. The response is its reply.
pub fn send(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Flow {
    send_with(ctx, unit, shard, Way::Direct)
}

/// A message with the [`Crossing`] of its unit, if that has one.
fn wrapped(message: Box<[u8]>, way: Way<'_>) -> Box<[u8]> {
    let Way::Across(crossing) = way else {
        return message;
    };
    messages::with_crossing(crossing, message)
}

/// As [`send`], in another way.
pub fn send_with(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16, way: Way<'_>) -> Flow {
    let spec = unit.spec;
    let (args, step) = match unit.work {
        Work::Command(args, step) => (args, step),
        Work::Transaction(exec) => return send_transaction(ctx, exec, shard, way),
        Work::Watch(watcher, keys) => {
            let message = Message::Watch(watcher.id, keys).encode();
            forward::request(ctx, spec.id, message, shard, false);
            return Flow::Pending;
        }
    };
    let message = match step {
        // The first attempt may have run through a node that has the script.
        Step::Script(Err(text)) if !ctx.request.is_repeated => {
            account::reject(ctx, Some(spec), (Outcome::Failed, text.as_bytes()));
            return Flow::Continue;
        }
        Step::Script(call) => encode_call(ctx, call, false),
        Step::Data(_) if ctx.request.attempt == Attempt::Revoke => Message::Revoke(args).encode(),
        Step::Data(_) if let Some(timeout_ms) = unit.timeout_ms() => {
            monitor::report(ctx, spec, args);
            blocking::park(ctx, spec, args, shard, timeout_ms);
            send_blocked(ctx, args);
            return Flow::Barrier;
        }
        Step::Data(_) if unit.needs.is_due => Message::Return(args).encode(),
        Step::Data(_) | Step::Server => encode_command(ctx, spec, args),
    };
    monitor::report(ctx, spec, args);
    forward::request_with(
        ctx,
        spec.id,
        wrapped(message, way),
        (shard, is_write(unit)),
        way.rank(),
    );
    match spec.id == CommandId::Migrate {
        // It deletes its keys later: no command of its client may run before.
        true => Flow::Barrier,
        false => Flow::Pending,
    }
}

#[inline]
fn encode_command(ctx: &Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Box<[u8]> {
    let message = match spec.is_search() {
        true => Message::Search(access::permit(ctx, spec, args).into(), args),
        false => Message::Command(args),
    };
    message.encode()
}

fn encode_call(
    ctx: &mut Context<'_, '_, '_>,
    call: &Result<Call<'_>, String>,
    is_part: bool,
) -> Box<[u8]> {
    let mut call = call.as_ref().map(|call| call.message(ctx.node));
    // A transaction with a script keeps its order in all shards, so it relies on no verdict.
    if is_part && let Ok(call) = &mut call {
        call.is_confined = false;
    }
    Message::Script(call.map_err(Into::into)).encode()
}

/// Sends an attempt of the blocked command of the present client.
fn send_blocked(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let ticket = ctx.node.waiting.blocked.commands[&ctx.conn].ticket;
    let id = ticket
        .id
        .or_else(|| sessions::next_id(&mut ctx.node.cluster, ticket.shard));
    let id = id.expect("only a member of a cluster forwards commands");
    let Some(command) = ctx.node.waiting.blocked.commands.get_mut(&ctx.conn) else {
        return;
    };
    let attempt = command.on_sent(id);
    let message = Message::Blocking {
        args,
        client: command.client,
        token: id.token(),
        attempt,
    };
    let flags = WAITS | forward::flag_if(REPEATED, command.is_repeated);
    let reply_to = ReplyTo::Client(command.ticket);
    let message = message.encode();
    let mut request = ForwardedRequest::encoded(reply_to, ticket.db, ticket.format, flags, message);
    request.id = Some(id);
    forward::send(
        &mut ctx.node.clients,
        &mut ctx.node.cluster,
        ctx.net.now(),
        ticket.shard,
        true,
        request,
    );
}

fn send_transaction(
    ctx: &mut Context<'_, '_, '_>,
    exec: &Exec<'_>,
    shard: u16,
    way: Way<'_>,
) -> Flow {
    let (db, mut parts) = (ctx.db, OwnedArgs::default());
    for part in &exec.parts {
        parts.push(&encode_part(ctx, part.spec, part.args));
    }
    let selected = Some(std::mem::replace(&mut ctx.db, db)).filter(|&selected| selected != db);
    ctx.client().pending.selected = selected;
    // No leader knows so many watched keys.
    let has_lost_watches = ctx.request.attempt == Attempt::Withdraw;
    let watched = exec.watched.map_or(0, |(_, count)| count as u32);
    let message = Message::Transaction {
        client: (exec.watched.map(|(watcher, _)| watcher.id))
            .or(has_lost_watches.then_some(ctx.request.client)),
        watched: if has_lost_watches { u32::MAX } else { watched },
        parts: parts.args(),
    };
    failpoint::reach(Point::TransactionForwarded);
    forward::request_with(
        ctx,
        CommandId::Exec,
        wrapped(message.encode(), way),
        (shard, !only_reads(exec)),
        way.rank(),
    );
    match selected {
        // The next command needs the database.
        Some(_) => Flow::Barrier,
        None => Flow::Pending,
    }
}

/// Accounts for a command of a transaction that is forwarded, and returns it as the leader expects it.
fn encode_part(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Box<[u8]> {
    monitor::report(ctx, spec, args);
    ctx.count(spec.id);
    if spec.id == CommandId::Select {
        ctx.db = parse::selected(args).unwrap_or(ctx.db);
    } else if spec.id == CommandId::ScriptLoad {
        // A later command may call it. An error is reported by the leader.
        drop(ctx.node.scripts.add(args.at(2), true));
    } else if spec.is_script()
        && let Step::Script(call) = Step::parse(ctx, spec, args)
    {
        return encode_call(ctx, &call, true);
    }
    encode_command(ctx, spec, args)
}
