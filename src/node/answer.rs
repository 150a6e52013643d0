//! The end of a batch: its changes are applied, and its commands answered in their order.
//!
//! The replies of one client are sent in the order of its commands. Within a batch that is the order of the commands;
//! over several batches, and with replies from other nodes, [`ReplyQueue`](super::reply_queue::ReplyQueue) restores it.

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{resolve, table};
use crate::engine::Outcome;
use crate::engine::batches::{Changes, ChangesAnswer, PendingWork};
use crate::engine::keyspace::KeyChanges;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::Insertion;
use crate::slot;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{MAP_KEY, META};
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::client::Client;
use super::context::{Context, Flow};
use super::message::{
    ANSWERED, FORWARDED, INNER, Message, NO_TOUCH, Pending, SILENT, TIMED, Ticket,
};
use super::peers::frames::Response;
use super::reply_queue::CORK;
use super::{
    Node, Scratch, blocking, functions, invalidation, notifications, output, slowlog, write,
};

/// Runs any command that changes no key: the server layer passes its dispatcher.
pub type Execute = fn(&mut Context<'_, '_, '_>, &'static CommandSpec, Args<'_>) -> Flow;

/// The reply if nothing was done because another node leads the shard.
const NOT_LEADER: &str = "TRYAGAIN the shard has a new leader: the command was not executed";
/// The reply if the outcome is unknown.
pub const UNKNOWN: &str =
    "UNKNOWN the leader of the shard was lost: the write was either applied or never will be";

/// Applies and answers the commands of a batch.
pub fn finish(cx: &mut Cx<'_, Node>, commands: Vec<Pending>, outcome: Outcome, execute: Execute) {
    // A run of timed commands ends with the batch: the clock is not read for each client.
    let now = cx.net.clock();
    cx.app.metrics.end_run(now);
    if outcome != Outcome::Committed {
        report_lost(cx.app, &commands);
    }
    failpoint::reach(Point::BatchEnded);
    for of_client in commands.chunk_by(|a, b| a.ticket.conn == b.ticket.conn) {
        finish_client(cx, of_client, outcome, execute);
    }
    let now = cx.net.clock();
    let node = &mut *cx.app;
    node.metrics.end_run(now);
    node.engine.batches.recycle(commands);
    node.waiting
        .latches
        .retry(&node.engine.batches, &mut cx.net);
}

/// Reports writes that were acknowledged by the leader only and may be lost.
fn report_lost(node: &mut Node, commands: &[Pending]) {
    let is_answered = |command: &&Pending| command.ticket.flags & ANSWERED != 0;
    let count = commands.iter().filter(is_answered).count() as u64;
    if count > 0 {
        node.metrics.stats.leader_acked_lost += count;
        log::warn!(
            "{count} writes that only this node had acknowledged (CLIENT ACK LEADER) may be lost"
        );
    }
}

/// Whether a client is disconnected if the outcome of its write is unknown. Programs written for Redis know what to do
/// then, but many stop at an error that Redis does not have. People and HTTP clients get the error.
pub fn disconnects_if_unknown(node: &Node, conn: ConnId) -> bool {
    let is_program = |client: &Client| {
        let format = client.modes.format;
        matches!(format, ReplyFormat::Resp2 | ReplyFormat::Resp3)
            && client.pending.unconverted.is_none()
    };
    node.config.options.disconnects_if_unknown && node.clients.get(conn).is_some_and(is_program)
}

/// Applies and answers consecutive commands of one client.
fn finish_client(cx: &mut Cx<'_, Node>, commands: &[Pending], outcome: Outcome, execute: Execute) {
    let conn = commands[0].ticket.conn;
    let mut out = std::mem::take(&mut cx.app.scratch.replies);
    let is_connected = cx.app.clients.get(conn).is_some();
    let bytes_max = cx.app.config.options.output_bytes_max;
    let mut reply = Reply::new(&mut out, commands[0].ticket.format).with_bytes_max(bytes_max);
    if commands[0].ticket.flags & FORWARDED == 0 {
        reply = reply.sharing();
    }
    let mut ctx = Context::new(cx.app, &mut cx.net, reply, conn);
    // Where the reply to the present command begins, and its number; commands of the transaction that are left.
    let (mut begin, mut number, mut parts_left) = (0, 0, 0);
    let (mut is_closing, mut late) = (false, 0);
    for command in commands {
        let ticket = &command.ticket;
        if !ctx.in_transaction {
            (begin, number) = (ctx.reply.len(), ticket.number);
            ctx.reply.set_format(ticket.format);
        }
        let execute = Some(execute).filter(|_| is_connected);
        ctx.db = ticket.db;
        ctx.ticket = Some((ticket.number, ticket.flags));
        let flow = finish_one(&mut ctx, command, outcome, execute);
        if flow == Flow::Pending {
            late += 1;
            continue;
        }
        is_closing |= flow == Flow::Close;
        if let PendingWork::Exec(count) = command.work {
            parts_left = count;
            ctx.in_transaction = true;
        } else if ctx.in_transaction {
            parts_left -= 1;
        }
        if parts_left == 0 {
            ctx.in_transaction = false;
            // After a missing reply, the client would take the next one for it.
            let is_unanswered = is_closing && outcome != Outcome::Committed;
            if is_unanswered || ticket.flags & (SILENT | ANSWERED) != 0 {
                ctx.reply.truncate(begin);
            }
            let pushed = std::mem::take(&mut ctx.pushed);
            ctx.reply.raw(&pushed);
            if !is_unanswered && ticket.flags & ANSWERED == 0 {
                put_in_order(&mut ctx, command, (number, begin), outcome);
            }
        }
    }
    failpoint::reach(Point::CommandApplied);
    let is_cut = ctx.reply.is_over_limit();
    let shared = ctx.reply.take_shared();
    drop(ctx);
    if is_cut {
        let address = cx.app.clients.address_of(conn);
        log::warn!("closing client {address}: a reply exceeds client-output-limit");
        cx.net.abort(conn);
    } else if is_connected {
        write_out(cx, conn, &mut out, shared);
        failpoint::reach(Point::ReplyWritten);
        if is_closing {
            cx.net.lose(conn);
        }
    }
    cx.app.scratch.replies = Scratch::reuse(out);
    if !is_connected && outcome == Outcome::Committed {
        blocking::put_back(cx.app, commands);
    }
    match conn {
        ConnId::NONE => cx.app.memory.on_finished(commands),
        _ => on_answered(cx, conn, commands.len() as u32 - late),
    }
}

/// Commands of a client have been answered.
fn on_answered(cx: &mut Cx<'_, Node>, conn: ConnId, count: u32) {
    let client = cx.app.clients.get_mut(conn);
    let Some(client) = client.filter(|client| client.peer.is_none()) else {
        return;
    };
    let acks_on_leader = client.modes.ack_on_leader;
    let pending = &mut client.pending;
    pending.count -= count;
    if pending.count == 0 {
        // What the leader alone has acknowledged may not be applied yet.
        (pending.bytes, pending.longest, pending.has_writes) = (0, 0, acks_on_leader);
        if std::mem::take(&mut pending.notify_when_drained) {
            cx.net.post(conn, Message::Drained);
        }
    }
}

/// Acknowledges commands that only wait for the leader's own log. Their replies stay pending until the batch is
/// finished.
pub fn acknowledge(cx: &mut Cx<'_, Node>, commands: &mut [Pending]) {
    let mut out = Vec::new();
    for command in commands.iter_mut().filter(|command| command.ack_on_leader) {
        command.ack_on_leader = false;
        let ticket = &mut command.ticket;
        ticket.flags |= ANSWERED;
        out.clear();
        if ticket.flags & SILENT == 0 {
            Reply::new(&mut out, ticket.format).ok();
        }
        match ticket.flags & FORWARDED {
            0 => send(cx, ticket.conn, ticket.number, &out),
            _ => respond(cx.app, ticket.conn, ticket.number, Response::Reply(&out)),
        }
    }
}

/// Adds a response to a forwarded command to those of this turn.
pub fn respond(node: &mut Node, link: ConnId, id: u64, response: Response<'_>) {
    if let Some(peers) = &mut node.peers {
        peers.forwarded.respond(link, id, response);
    }
}

/// Rejects a forwarded command because another node leads its shard.
pub fn reject_forwarded(node: &mut Node, link: ConnId, shard: u16, id: u64) {
    let leader = node.engine.keyspace.leader(shard).unwrap_or(0);
    if let Some(peers) = &mut node.peers {
        peers.forwarded.reject((link, shard), id, leader);
    }
}

/// Sends a client the reply to the pending command with this number, which another node or a later turn returned.
pub fn deliver(cx: &mut Cx<'_, Node>, conn: ConnId, number: u64, reply: &[u8]) {
    failpoint::reach(Point::ForwardedReplyDelivered);
    send(cx, conn, number, reply);
    on_answered(cx, conn, 1);
}

/// The place of a reply that is computed after its command has run.
#[derive(Clone, Copy)]
pub struct LateReply {
    /// The connection of the client, or the link of the node that forwarded the command.
    pub conn: ConnId,
    /// Number of the reply, or id of the forwarded request.
    pub number: u64,
    /// [`SILENT`], [`FORWARDED`].
    pub flags: u8,
    /// Format of the reply.
    pub format: ReplyFormat,
}

/// Sends a reply that was computed after its command had run.
pub fn deliver_late(cx: &mut Cx<'_, Node>, to: LateReply, mut reply: Vec<u8>) {
    if to.flags & FORWARDED != 0 {
        respond(cx.app, to.conn, to.number, Response::Reply(&reply));
    } else if let Some(client) = cx.app.clients.get_mut(to.conn) {
        if to.flags & SILENT != 0 {
            reply.clear();
        }
        let queue = &mut client.pending.queue;
        match queue.is_next(to.number) {
            true => {
                queue.advance(&mut reply);
                write_out(cx, to.conn, &mut reply, Vec::new());
            }
            false => queue.keep(to.number, &reply),
        }
        on_answered(cx, to.conn, 1);
    }
    cx.net.free(reply);
}

fn send(cx: &mut Cx<'_, Node>, conn: ConnId, number: u64, reply: &[u8]) {
    let Some(client) = cx.app.clients.get_mut(conn) else {
        return;
    };
    let queue = &mut client.pending.queue;
    if !queue.is_next(number) {
        return queue.keep(number, reply);
    }
    let mut out = std::mem::take(&mut cx.app.scratch.forwarded);
    out.extend_from_slice(reply);
    queue.advance(&mut out);
    write_out(cx, conn, &mut out, Vec::new());
    cx.app.scratch.forwarded = Scratch::reuse(out);
}

/// Writes replies to a client, or corks them until the rest of their burst has arrived.
fn write_out(cx: &mut Cx<'_, Node>, conn: ConnId, out: &mut Vec<u8>, shared: Vec<Insertion>) {
    let node = &mut *cx.app;
    if !shared.is_empty() {
        let client = node.clients.get_mut(conn);
        let mut corked = client.map_or_else(Vec::new, |client| client.pending.queue.uncork());
        output::send(
            &mut node.clients,
            &mut cx.net,
            conn,
            &mut corked,
            Vec::new(),
        );
        output::send(&mut node.clients, &mut cx.net, conn, out, shared);
        return;
    }
    let may_cork = node.engine.batches.is_split() && node.lifecycle.stopping.accepts_writes();
    let client = node.clients.get_mut(conn).filter(|_| may_cork);
    if client.is_some_and(|client| client.peer.is_none() && client.pending.queue.cork(out)) {
        if node.waiting.corks.add(conn) {
            cx.net.call_later(CORK, on_cork_timer);
        }
    } else {
        output::send(&mut node.clients, &mut cx.net, conn, out, shared);
    }
}

fn on_cork_timer(cx: &mut Cx<'_, Node>) {
    if uncork(cx.app, &mut cx.net) {
        cx.net.call_later(CORK, on_cork_timer);
    }
}

/// Sends replies that have been corked long enough. Returns true if there are more; a second call sends those.
pub fn uncork(node: &mut Node, net: &mut Net<'_, Node>) -> bool {
    let (due, is_more) = node.waiting.corks.take_due();
    for conn in due {
        let client = node.clients.get_mut(conn);
        let mut corked = client.map_or_else(Vec::new, |client| client.pending.queue.uncork());
        if !corked.is_empty() {
            failpoint::reach(Point::RepliesUncorked);
            output::send(&mut node.clients, net, conn, &mut corked, Vec::new());
        }
    }
    is_more
}

/// Moves the reply with this number, which begins at `begin`, to its place in the order: it stays in the output if it
/// is the next one. The reply to a forwarded command goes to its node.
fn put_in_order(
    ctx: &mut Context<'_, '_, '_>,
    last: &Pending,
    (number, begin): (u64, usize),
    outcome: Outcome,
) {
    let Some(client) = ctx.node.clients.get_mut(ctx.conn) else {
        return;
    };
    if client.peer.is_some() {
        match outcome {
            Outcome::NotLeader => reject_forwarded(ctx.node, ctx.conn, last.shard, number),
            _ => {
                ctx.reply.fail_if_over_limit(begin);
                let reply = Response::Reply(ctx.reply.written_from(begin));
                respond(ctx.node, ctx.conn, number, reply);
            }
        }
        return ctx.reply.truncate(begin);
    }
    let queue = &mut client.pending.queue;
    if queue.is_next(number) {
        queue.advance(ctx.reply.out());
    } else {
        ctx.reply.copy_shared(begin);
        queue.keep(number, ctx.reply.written_from(begin));
        ctx.reply.truncate(begin);
    }
}

/// Applies and answers one command. `execute` is `None` if the client is gone.
fn finish_one(
    ctx: &mut Context<'_, '_, '_>,
    command: &Pending,
    outcome: Outcome,
    execute: Option<Execute>,
) -> Flow {
    let (ticket, work) = (&command.ticket, &command.work);
    let (before, errors) = (ctx.reply.len(), ctx.reply.errors());
    if ticket.flags & TIMED != 0 {
        ctx.end_run();
    }
    if ticket.flags & NO_TOUCH != 0 {
        ctx.node.engine.keyspace.set_touching(false);
    }
    let is_read = matches!(work, PendingWork::Run(_)) && !ctx.in_transaction;
    let mut flow = Flow::Continue;
    ctx.node.engine.batches.on_finished(work);
    match (outcome, execute) {
        // A read needs no space, but a former leader does not know the latest values.
        (Outcome::NoSpace, Some(execute)) if is_read => flow = apply(ctx, command, execute),
        (Outcome::Committed, Some(execute)) => flow = apply(ctx, command, execute),
        // The replies are dropped, but an EXEC must have as many as commands.
        (Outcome::Committed, None) => {
            apply(ctx, command, |ctx, _, _| {
                ctx.reply.ok();
                Flow::Continue
            });
        }
        _ if ctx.in_transaction => {}
        // Some job queues stop at an error of a command that waits.
        (Outcome::NotLeader, _)
            if ticket.flags & FORWARDED == 0 && table::spec(ticket.command).is(flag::BLOCKING) =>
        {
            flow = Flow::Close;
        }
        (Outcome::Unknown, _)
            if ticket.flags & (FORWARDED | ANSWERED) == 0
                && !is_read
                && disconnects_if_unknown(ctx.node, ctx.conn) =>
        {
            flow = Flow::Close;
        }
        _ => ctx.reply.error(match outcome {
            Outcome::Unknown if !is_read => UNKNOWN,
            Outcome::Committed | Outcome::NoSpace => write::NO_SPACE_LEFT,
            Outcome::NotLeader | Outcome::Unknown => NOT_LEADER,
        }),
    }
    if ctx.node.engine.changes.recording {
        notifications::report_changes(ctx);
    }
    if ticket.flags & NO_TOUCH != 0 {
        ctx.node.engine.keyspace.set_touching(true);
    }
    if ticket.flags & (INNER | FORWARDED) == 0 {
        if ctx.reply.errors() != errors {
            ctx.count_error(ticket.command, before);
        }
        ctx.count(ticket.command);
    }
    if ticket.flags & TIMED != 0 {
        end_timing(ctx, ticket);
    }
    flow
}

/// Records the duration of a command that was timed individually.
fn end_timing(ctx: &mut Context<'_, '_, '_>, ticket: &Ticket) {
    let took_us = ctx.end_run() / 1_000;
    let spec = table::spec(ticket.command);
    ctx.node.record_command_latency(spec, took_us);
    if let Some(args) = &ticket.args
        && ctx.node.clients.get(ctx.conn).is_some()
    {
        slowlog::record(ctx, spec, args.args(), took_us);
    }
}

/// Applies the changes of a committed command, or runs a command that reads.
fn apply(ctx: &mut Context<'_, '_, '_>, command: &Pending, execute: Execute) -> Flow {
    let engine = &mut ctx.node.engine;
    match &command.work {
        PendingWork::Change { slot } => {
            let changes = &mut engine.changes;
            engine.keyspace.apply_next(*slot, &mut ctx.reply, changes);
        }
        PendingWork::Changes(changes) => {
            apply_changes(ctx, changes);
            if let ChangesAnswer::Script(_, messages) = &changes.answer {
                publish(ctx, messages, execute);
            }
        }
        PendingWork::Flush(only) => {
            let swapped = engine.keyspace.apply_flush(*only);
            engine.changes.writes += 1;
            invalidation::on_all_changed(ctx.node);
            if let Some(databases) = swapped {
                notifications::on_swap(ctx.node, databases);
            }
            ctx.reply.ok();
        }
        PendingWork::Run(args) if command.ticket.flags & FORWARDED != 0 => {
            engine.keyspace.restrict(Some(command.shard));
            let flow = run(ctx, args, execute);
            ctx.node.engine.keyspace.restrict(None);
            return flow;
        }
        PendingWork::Run(args) => return run(ctx, args, execute),
        PendingWork::Exec(count) => ctx.reply.array(*count),
        PendingWork::Map => {
            let index = engine.keyspace.index_of(META);
            let changes = &mut KeyChanges::default();
            engine.keyspace.apply_entry(index, changes);
            let at_ms = engine.at_ms();
            let meta = engine.keyspace.meta();
            match meta.and_then(|meta| meta.lookup(0, MAP_KEY, at_ms)) {
                Some(map) if returns_map(command.ticket.command) => ctx.reply.bulk(map.value),
                _ => ctx.reply.ok(),
            }
        }
    }
    Flow::Continue
}

/// Whether the response to a request for a new cluster map is that map.
pub fn returns_map(command: CommandId) -> bool {
    matches!(command, CommandId::ReplSetuser | CommandId::ReplDeluser)
        || functions::is_change(command)
}

fn apply_changes(ctx: &mut Context<'_, '_, '_>, changes: &Changes) {
    let engine = &mut ctx.node.engine;
    if let ChangesAnswer::Streams(_) = changes.answer {
        changes.answer.reply(0, &mut ctx.reply);
        for &slot in &changes.slots {
            let recorded = &mut engine.changes;
            engine.keyspace.apply_next(slot, &mut ctx.reply, recorded);
        }
        return;
    }
    if changes.slots.contains(&slot::ALL) {
        invalidation::on_all_changed(ctx.node);
    }
    let engine = &mut ctx.node.engine;
    let (mut deleted, mut unread, mut swaps) = (0, Vec::new(), Vec::new());
    for &slot in &changes.slots {
        unread.clear();
        let mut reply = Reply::discarded(&mut unread);
        if slot == slot::ALL {
            let swapped = engine.keyspace.apply_flush(None);
            swapped.into_iter().for_each(|it| swaps.push(it));
            continue;
        }
        let recorded = &mut engine.changes;
        let has_deleted = engine.keyspace.apply_next(slot, &mut reply, recorded);
        deleted += i64::from(has_deleted);
    }
    for databases in swaps {
        notifications::on_swap(ctx.node, databases);
    }
    changes.answer.reply(deleted, &mut ctx.reply);
}

/// Publishes the messages of a script. Those to its own client follow the reply.
fn publish(ctx: &mut Context<'_, '_, '_>, messages: &[OwnedArgs], execute: Execute) {
    let (end, was_in_transaction) = (ctx.reply.len(), ctx.in_transaction);
    ctx.in_transaction = true;
    for message in messages {
        run(ctx, message, execute);
        ctx.reply.truncate(end);
    }
    ctx.in_transaction = was_in_transaction;
    if !was_in_transaction {
        let pushed = std::mem::take(&mut ctx.pushed);
        ctx.reply.raw(&pushed);
    }
}

fn run(ctx: &mut Context<'_, '_, '_>, args: &OwnedArgs, execute: Execute) -> Flow {
    let args = args.args();
    resolve::command(args).map_or(Flow::Continue, |spec| execute(ctx, spec, args))
}
