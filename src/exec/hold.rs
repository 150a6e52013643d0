//! The start and the end of a unit: whether its reply and its notices are sent now, or held with a batch.

use crate::command::id::CommandId;
use crate::engine::interpreter::Scope;
use crate::engine::keyspace::View;
use crate::node::clients::held::{
    ACK_ON_LEADER, BLOCKING, CLOSES, Details, FORWARDED, HeldReply, Notice, READ, REPEATED, Ticket,
    WAITED,
};
use crate::node::context::Context;
use crate::node::peers::{REDIS_8_VERSION, TRANSFERS_VERSION};
use crate::node::pubsub::notifications;
use crate::node::pubsub::tracking::Writer;

use crate::wire::request::{Args, OwnedArgs};

use super::once;

/// A unit that is running.
pub struct Running<'a> {
    /// Its command.
    pub command: CommandId,
    /// The shard that this node leads for it; `None`: it needs no leader.
    pub shard: Option<u16>,
    /// Flags of its [`Ticket`].
    pub flags: u16,
    /// Its arguments, if it only reads and can run again.
    pub read: Option<Args<'a>>,
    /// Where its reply begins.
    pub before: usize,
}

/// Begins a unit. Unless it `is_single`, one operation or none, it can be undone alone.
#[inline]
pub fn begin<'a>(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    shard: Option<u16>,
    view: View,
    is_single: bool,
) -> Running<'a> {
    let logs_transfers = ctx.node.common_version() >= TRANSFERS_VERSION;
    let has_earlier_replicas = ctx.node.common_version() < REDIS_8_VERSION;
    let engine = &mut ctx.node.engine;
    let only = shard.filter(|_| engine.batches.is_split());
    if !is_single {
        engine.keyspace.begin_unit();
    }
    engine.keyspace.take_saw_uncommitted();
    ctx.scope = Scope {
        only,
        view,
        logs_transfers,
        has_earlier_replicas,
        // A reply that is kept must be in the entry of its write.
        is_single: is_single && ctx.request.id.is_none(),
    };
    (ctx.logged, ctx.is_held) = (engine.keyspace.logged(), false);
    Running {
        command,
        shard,
        flags: 0,
        read: None,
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
    let (engine, notices) = (&mut ctx.node.engine, &mut ctx.node.listeners.notices);
    ctx.net.keep_alive_during(|| engine.keyspace.undo_unit());
    engine.changes.keys.clear();
    engine.changes.fields.clear();
    engine.changes.swaps.clear();
    engine.changes.has_flushed = false;
    notices.clear();
    ctx.logged = engine.keyspace.logged();
    ctx.reply.discard_from(unit.before);
    ctx.reply.error(text);
}

/// Ends a unit. If its reply or its notices depend on uncommitted writes, they move to the batch of the latest ones.
#[inline]
pub fn end(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>) {
    ctx.reply.fail_if_over_limit(unit.before);
    let has_written = has_written(ctx);
    if ctx.request.id.is_some() && unit.flags & REPEATED == 0 {
        let can_write =
            !ctx.node.engine.log.is_full() && ctx.node.lifecycle.stopping.accepts_writes();
        keep_reply(
            ctx,
            unit,
            has_written || ctx.request.is_of_balancer() && can_write,
        );
    }
    let changes = &ctx.node.engine.changes;
    if !changes.keys.is_empty() || changes.has_flushed {
        let request = ctx.forwarded.map_or(0, |forwarded| forwarded.id);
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
            || ctx.reply.has_shared() && ctx.client().pending.count > 0
        {
            hold(ctx, unit, shard);
        }
    }
    if has_notices && !ctx.is_held {
        notifications::deliver(ctx);
    }
}

/// Keeps the reply of a unit if its request has an id. Other attempts that wait get it too.
#[inline]
pub fn keep_reply(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>, must_commit: bool) {
    let (Some(id), Some(shard)) = (ctx.request.id, unit.shard) else {
        return;
    };
    // An XREAD that may wait can read again: no write follows it before its reply.
    let may_wait =
        ctx.ticket.is_some() || id.is_of_client() || ctx.forwarded.is_some_and(|it| it.client != 0);
    if unit.command != CommandId::Xread || !may_wait {
        once::keep_reply(ctx, (shard, id), unit.before, must_commit);
        ctx.node.waiting.blocked.queues.on_decided(id);
    }
}

fn hold(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>, shard: u16) {
    if !has_written(ctx) && ctx.node.engine.hold(shard, 0, 0).is_none() {
        return;
    }
    let mut ticket = ctx.ticket(unit.command, shard);
    ticket.flags |= unit.flags;
    let details = (unit.read.is_some() || ctx.reply.has_shared()).then(|| {
        let shared = ctx.reply.take_shared().into_iter();
        let shared = shared
            .map(|(at, value)| (at - unit.before, value))
            .collect();
        Box::new(Details {
            read: unit.read.map(OwnedArgs::copy),
            shared,
        })
    });
    let (is_in_session, node) = (ctx.is_in_session(), &mut *ctx.node);
    let (reply, notices) = (
        ctx.reply.written_from(unit.before),
        &mut node.listeners.notices,
    );
    let bytes =
        reply.len() + size_of::<HeldReply>() + notices.iter().map(notice_bytes).sum::<usize>();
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
    if let Some(client) = node.clients.get_mut(ctx.conn).filter(|_| is_in_session) {
        let pending = &mut client.pending;
        let shared = details.iter().flat_map(|details| &details.shared);
        pending.bytes += std::mem::take(&mut ctx.request.bytes)
            + reply.len()
            + shared.map(|(_, it)| it.len()).sum::<usize>();
        pending.count += 1;
        (pending.has_writes, pending.has_held) = (true, true);
        let precedes = |last: &&mut HeldReply| {
            last.ticket.number + 1 == pending.queue.assigned()
                && last.details.is_none()
                && can_merge(&last.ticket, &ticket)
        };
        last = held
            .replies
            .last_mut()
            .filter(|_| details.is_none())
            .filter(precedes);
        if last.is_none() {
            ticket.number = pending.queue.assign();
        }
    }
    let end = held.bytes.len();
    match last {
        Some(last) => (last.count, last.end) = (last.count + 1, end),
        None => held.replies.push(HeldReply {
            ticket,
            count: 1,
            end,
            details,
        }),
    }
    ctx.reply.truncate(unit.before);
    ctx.is_held = true;
}

/// Whether two replies can be released, or fail, as one.
#[inline]
fn can_merge(one: &Ticket, other: &Ticket) -> bool {
    let is_plain = !one.has(FORWARDED | READ | BLOCKING | WAITED | CLOSES);
    is_plain && (one.conn, one.flags, one.format) == (other.conn, other.flags, other.format)
}

fn notice_bytes(notice: &Notice) -> usize {
    size_of::<Notice>()
        + match notice {
            Notice::Published(_, args) => args.bytes(),
            Notice::Changed((_, key), ..) => key.len(),
            Notice::Fields(fields) => fields.iter().map(|(_, names)| names.bytes()).sum(),
            Notice::AllChanged => 0,
        }
}
