//! The start and the end of a unit: whether its reply and its notices are sent now, or held with a batch.

use crate::command::id::CommandId;
use crate::engine::interpreter::Scope;
use crate::engine::keyspace::View;
use crate::node::clients::held::{Again, Details, HeldReply, Notice};
use crate::node::clients::ticket::{
    ACK_ON_LEADER, BLOCKING, CLOSES, READ, REPEATED, RETRY, Ticket,
};
use crate::node::context::Context;
use crate::node::pubsub::notifications;
use crate::node::pubsub::tracking::Writer;
use crate::order::outcome::{Failure, Outcome};
use crate::wire::reply::Reply;

use super::once;

/// A unit that is running.
pub struct Running<'a> {
    /// Its command.
    pub command: CommandId,
    /// The shard that this node leads for it; `None`: it needs no leader.
    pub shard: Option<u16>,
    /// Flags of its [`Ticket`].
    pub flags: u16,
    /// The database in which it has begun.
    pub db: u8,
    /// Returns a copy of it, if it runs again after its batch is lost.
    pub again: Option<&'a dyn Fn() -> Again>,
    /// Where its reply begins.
    pub before: usize,
}

/// Begins a unit. Unless it `is_single`, one operation or none, it can be undone alone.
#[inline]
pub(super) fn begin<'a>(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    shard: Option<u16>,
    view: View,
    is_single: bool,
) -> Running<'a> {
    let engine = &mut ctx.node.engine;
    let only = shard.filter(|_| engine.batches.is_split());
    if !is_single {
        engine.keyspace.begin_unit();
        ctx.run.has_lasting_effect = false;
        ctx.run.published_bytes = 0;
    }
    engine.keyspace.take_saw_uncommitted();
    ctx.scope = Scope {
        only,
        view,
        // A reply that is kept must be in the entry of its write.
        is_single: is_single && ctx.request.id.is_none(),
    };
    (ctx.logged, ctx.is_held) = (engine.keyspace.logged(), false);
    Running {
        command,
        shard,
        flags: 0,
        db: ctx.db,
        again: None,
        before: ctx.reply.len(),
    }
}

/// Whether the present unit has changed anything.
#[inline]
pub fn has_written(ctx: &Context<'_, '_, '_>) -> bool {
    ctx.node.engine.keyspace.logged() != ctx.logged
}

/// Undoes a unit, and replaces its reply by an error.
pub fn abort(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>, text: &str) {
    undo(ctx, unit);
    ctx.fail(Failure::failed(text));
}

/// Undoes a unit, and removes its reply.
pub(super) fn undo(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>) {
    let (engine, notices) = (&mut ctx.node.engine, &mut ctx.node.listeners.notices);
    ctx.net.keep_alive_during(|| engine.keyspace.undo_unit());
    engine.changes.keys.clear();
    engine.changes.fields.clear();
    engine.changes.swaps.clear();
    engine.changes.has_flushed = false;
    notices.clear();
    ctx.logged = engine.keyspace.logged();
    ctx.reply.discard_from(unit.before);
}

/// Ends a unit. If its reply or its notices depend on uncommitted writes, they move to the batch of the latest ones.
#[inline]
pub(super) fn end(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>) {
    ctx.reply.fail_if_over_limit(unit.before);
    let has_written = has_written(ctx);
    if ctx.request.id.is_some() && unit.flags & REPEATED == 0 {
        let can_write = can_write(ctx, unit.shard.unwrap_or(0));
        keep_reply(
            ctx,
            unit,
            has_written || ctx.request.must_commit && can_write,
        );
    }
    if ctx.request.must_commit
        && !has_written
        && let Some(shard) = unit.shard
        && !can_write(ctx, shard)
    {
        once::note_unlogged(&mut ctx.node.cluster, ctx.request.id, ctx.request.ticket);
    }
    if unit.flags & RETRY != 0 {
        once::commit_reply(ctx, unit.shard.unwrap_or(0));
    }
    let changes = &ctx.node.engine.changes;
    if !changes.keys.is_empty() || changes.has_flushed {
        let request = ctx.request.serial;
        notifications::collect(
            ctx.node,
            Writer {
                conn: ctx.conn,
                request,
            },
        );
    }
    let has_notices = !ctx.node.listeners.notices.is_empty();
    if let (View::Latest, Some(shard)) = (ctx.scope.view, unit.shard) {
        let has_seen = ctx.node.engine.keyspace.take_saw_uncommitted();
        // A long value is sent without a copy only if it is the next reply.
        if has_written
            || has_seen
            || has_notices
            || follows_held(ctx)
            || ctx.reply.has_shared() && ctx.has_earlier_replies()
        {
            hold(ctx, unit, shard);
        }
    }
    if has_notices && !ctx.is_held {
        notifications::deliver(ctx);
    }
}

/// Whether a reply without an effect may open an entry of a shard.
#[inline]
fn can_write(ctx: &Context<'_, '_, '_>, shard: u16) -> bool {
    !ctx.node.engine.lacks_space(shard) && ctx.node.lifecycle.stopping.accepts_writes()
}

/// Whether an earlier unit of the present client may be undone and run again at another leader. The present one must
/// then run again too, also if it has seen nothing of it.
#[inline]
fn follows_held(ctx: &mut Context<'_, '_, '_>) -> bool {
    ctx.request.follows_write
        && ctx.node.engine.batches.is_split()
        && (!ctx.request.acks_on_leader || ctx.has_earlier_replies())
}

/// Keeps the reply of a unit if its request has an id. Other attempts that wait get it too.
#[inline]
pub fn keep_reply(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>, must_commit: bool) {
    let (Some(id), Some(shard)) = (ctx.request.id, unit.shard) else {
        return;
    };
    // An XREAD that may wait can read again: no write follows it before its reply.
    if unit.command != CommandId::Xread || ctx.request.client == 0 {
        once::keep_reply(ctx, (shard, id), unit.before, must_commit);
        ctx.node.waiting.blocked.queues.on_decided(id);
    }
}

fn hold(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>, shard: u16) {
    if !has_written(ctx) && ctx.node.engine.hold(shard, 0, 0).is_none() {
        return;
    }
    let (mut ticket, needs_place) = match ctx.request.ticket {
        Some(ticket) => (ticket, false),
        None => (ctx.new_ticket(unit.command, shard), true),
    };
    (ticket.db, ticket.flags) = (unit.db, ticket.flags | unit.flags);
    let details =
        (unit.again.is_some() || ctx.reply.has_shared()).then(|| details(&mut ctx.reply, unit));
    let (node, outcome) = (&mut *ctx.node, ctx.outcome);
    let again = details.as_ref().and_then(|details| details.again.as_ref());
    let (reply, notices) = (
        ctx.reply.written_from(unit.before),
        &mut node.listeners.notices,
    );
    let bytes = reply.len()
        + size_of::<HeldReply>()
        + again.map_or(0, Again::bytes)
        + notices.iter().map(notice_bytes).sum::<usize>();
    let Some(batch) = node.engine.hold(shard, 1, bytes) else {
        return;
    };
    batch.acks_on_leader |= ticket.has(ACK_ON_LEADER);
    let held = &mut batch.held;
    held.bytes.extend_from_slice(reply);
    if !notices.is_empty() {
        held.notices.append(notices);
    }
    let mut last = None;
    if let Some(client) = node.clients.get_mut(ctx.conn).filter(|_| needs_place) {
        // Invalidations have their places between the replies.
        let may_merge =
            details.is_none() && client.tracking.is_none() && outcome == Outcome::Executed;
        let pending = &mut client.pending;
        let shared = details.iter().flat_map(|details| &details.shared);
        pending.bytes += std::mem::take(&mut ctx.request.bytes)
            + reply.len()
            + shared.map(|(_, it)| it.len()).sum::<usize>();
        pending.count += 1;
        pending.has_writes = true;
        let precedes = |last: &&mut HeldReply| {
            last.ticket.number + 1 == pending.queue.assigned()
                && last.details.is_none()
                && last.outcome == outcome
                && can_merge(&last.ticket, &ticket)
        };
        last = held
            .replies
            .last_mut()
            .filter(|_| may_merge)
            .filter(precedes);
        match last {
            Some(_) => pending.queue.merge(),
            None => ticket.number = pending.queue.assign(ticket.place()),
        }
        pending.order.on_held(shard, pending.queue.assigned() - 1);
    }
    let end = held.bytes.len();
    match last {
        Some(last) => (last.count, last.end) = (last.count + 1, end),
        None => held.replies.push(HeldReply {
            ticket,
            count: 1,
            outcome,
            end,
            details,
        }),
    }
    ctx.reply.truncate(unit.before);
    (ctx.is_held, ctx.outcome) = (true, Outcome::Executed);
}

fn details(reply: &mut Reply<'_>, unit: &Running<'_>) -> Box<Details> {
    let shared = reply.take_shared().into_iter();
    Box::new(Details {
        again: unit.again.map(|copy| copy()),
        shared: shared
            .map(|(at, value)| (at - unit.before, value))
            .collect(),
    })
}

/// Whether two replies can be released, or fail, as one.
#[inline]
fn can_merge(one: &Ticket, other: &Ticket) -> bool {
    let is_plain = !one.has(READ | BLOCKING | CLOSES | REPEATED | RETRY);
    let kind = |it: &Ticket| (it.conn, it.flags, it.format, it.id.is_some());
    is_plain && kind(one) == kind(other)
}

fn notice_bytes(notice: &Notice) -> usize {
    size_of::<Notice>()
        + match notice {
            Notice::Published(_, args) => args.bytes(),
            Notice::Changed((_, key), ..) | Notice::Returned((_, key)) => key.len(),
            Notice::Fields(fields) => fields.iter().map(|(_, names)| names.bytes()).sum(),
            Notice::AllChanged(_) => 0,
        }
}
