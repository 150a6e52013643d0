//! Numbered requests run once: a repeated one gets the reply of the attempt that was executed.
//!
//! [`Sessions`](crate::store::sessions::Sessions) keeps the replies. With a standalone node, shard 0 keeps all.

use std::ops::Range;

use crate::command::id::CommandId;
use crate::command::session::{RequestId, decode_numbers};
use crate::command::spec::{CommandSpec, flag};
use crate::engine::keyspace::View;
use crate::engine::keyspace::replicas::Keeping;
use crate::node::clients::held::Notice;
use crate::node::clients::ticket::{Origin, Ticket};
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Response};
use crate::node::{Engine, Node};
use crate::order::outcome::{Failure, Outcome, Refusal};
use crate::store::sessions::session::{Found, NOTE};
use crate::wire::reply::encoded;
use crate::wire::request::{Args, OwnedArgs};

/// The reply to a request that may have been executed, if its first reply is not available.
pub(crate) const FORGOTTEN: &str =
    "UNKNOWN the command may have been executed, and its reply is no longer kept";
/// The reply to a write whose connection the balancer has given up. No client receives it.
pub const FENCED: Failure<'_> = Failure::refused(
    Refusal::Fenced,
    "ERR the balancer has closed the connection of this command: it was not executed",
);
/// The first byte of the reply to a blocking command that has to wait in `main` instead. Its arguments follow. The log
/// keeps no outcome beside a reply, and no other reply of a blocking command begins with this byte.
pub const GOES_TO_MAIN: u8 = 1;
/// The reply to a repeated request that has failed before, if it would now take effect behind a later one.
pub(crate) const OVERTAKEN: &str = "TRYAGAIN the command has failed on a node that was lost, and later ones have run: it was not executed";
/// An error is kept in place of a longer reply.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// Replies to requests without an effect wait for the next write, up to this many bytes.
const UNLOGGED_BYTES_MAX: usize = 16 << 20;
/// Acknowledgements wait for the next write, unless they free more than this on the followers.
const FREED_BYTES_MAX: usize = 256 << 10;

pub(crate) fn find<'n>(node: &'n Node, shard: u16, id: RequestId, is_repeated: bool) -> Found<'n> {
    let sessions = node.engine.keyspace.shard(shard).store().sessions();
    sessions.find(id, is_repeated, node.engine.at_ms())
}

/// Whether a request must not be executed any more.
pub fn is_decided(node: &Node, shard: u16, id: RequestId) -> bool {
    matches!(
        find(node, shard, id, false),
        Found::Reply(_) | Found::Unknown
    )
}

/// Whether the connection with this guard is fenced, or its request has been repeated in another shard since.
#[inline]
pub fn is_fenced(node: &Node, shard: u16, id: Option<RequestId>, guard: RequestId) -> bool {
    is_decided(node, shard, guard)
        || node.engine.owners().layout().is_some()
            && id.is_some_and(|id| is_decided(node, shard, id.of_attempt(guard)))
}

/// Whether a request has a reply that only this leader knows.
pub fn is_unlogged(engine: &Engine, shard: u16, id: RequestId) -> bool {
    let sessions = engine.keyspace.shard(shard).store().sessions();
    sessions.is_unlogged(id)
}

/// The reply that a request has got.
pub fn kept_reply(node: &Node, shard: u16, id: RequestId) -> Option<&[u8]> {
    match find(node, shard, id, false) {
        Found::Reply(reply) => Some(reply),
        Found::New | Found::Note(_) | Found::Unknown => None,
    }
}

/// Whether a reply to a blocking command, which was stored without its outcome, refers it to `main`.
pub fn is_referral(reply: &[u8]) -> bool {
    reply.first() == Some(&GOES_TO_MAIN)
}

/// Rejects the present request if the guard of its connection is fenced. Returns true if it did.
#[inline(always)]
pub fn reject_late(ctx: &mut Context<'_, '_, '_>, shard: u16) -> bool {
    let is_late = ctx
        .request
        .guard
        .is_some_and(|guard| is_fenced(ctx.node, shard, ctx.request.id, guard));
    if is_late {
        end_connection(ctx, shard);
        ctx.fail(FENCED);
    }
    is_late
}

/// Fences the guard of the present request, which is not executed here: the later ones of its connection would
/// overtake its attempt in another shard.
#[cold]
pub(crate) fn end_connection(ctx: &mut Context<'_, '_, '_>, shard: u16) {
    let Some(guard) = ctx
        .request
        .guard
        .filter(|&it| !is_decided(ctx.node, shard, it))
    else {
        return;
    };
    let (at_ms, keyspace) = (ctx.node.engine.at_ms(), &mut ctx.node.engine.keyspace);
    if keyspace.can_execute(shard) {
        keyspace.shard_mut(shard).sessions_mut().fence(
            guard.session,
            std::slice::from_ref(&(guard.number..guard.number + 1)),
            at_ms,
        );
    }
    if let Some(client) = ctx
        .node
        .clients
        .get_mut(ctx.conn)
        .filter(|it| it.is_guarded())
    {
        client.pending.order.on_refused();
    }
}

/// Replies to the present request as before, if it must not be executed. Returns true if it did.
#[inline]
pub fn repeat_reply(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, shard: u16) -> bool {
    let Some(id) = ctx.request.id else {
        return false;
    };
    match find(ctx.node, shard, id, ctx.request.is_repeated) {
        Found::New | Found::Note(_) => return false,
        Found::Reply(reply) => {
            if spec.is(flag::BLOCKING) && is_referral(reply) {
                ctx.outcome = Outcome::Referred;
            }
            ctx.reply.raw(reply);
        }
        Found::Unknown => ctx.reply.error(FORGOTTEN),
    }
    ctx.node.metrics.stats.repeated_replies += 1;
    ctx.node.engine.keyspace.see_all();
    true
}

/// The error of the present request, which has no kept reply, if a later one of its pipeline has. Its earlier attempt
/// has then ended in a way that could not be kept: on a full disk, for example, or before it reached this shard.
#[inline(always)]
pub fn overtaken_error(
    ctx: &Context<'_, '_, '_>,
    command: CommandId,
    shard: u16,
) -> Option<&'static str> {
    // XREAD keeps no reply, and can read again: no write follows it before its reply.
    let pipeline = ctx
        .pipeline
        .as_ref()
        .filter(|_| command != CommandId::Xread)?;
    overtaken_error_in(ctx, pipeline, shard)
}

/// As [`overtaken_error`], for a request with the encoded numbers of its pipeline.
#[inline(never)]
fn overtaken_error_in(
    ctx: &Context<'_, '_, '_>,
    pipeline: &[u8],
    shard: u16,
) -> Option<&'static str> {
    let pipeline = decode_numbers(pipeline).ok()?;
    let id = ctx.request.id?;
    let sessions = ctx.node.engine.keyspace.shard(shard).store().sessions();
    // After CLIENT ACK LEADER, any write may have ended without a logged reply.
    let may_have_ended = ctx.request.acks_on_leader || may_have_ended(&ctx.node.engine, shard, id);
    (may_have_ended && sessions.is_overtaken(id, &pipeline)).then_some(OVERTAKEN)
}

/// Whether a request without a kept reply has to count as ended if a later one has a reply in a shard. If keys have
/// just moved, the two may have had different shards: only a [mark](crate::node::peers::unlogged) shows that.
pub(crate) fn may_have_ended(engine: &Engine, shard: u16, id: RequestId) -> bool {
    let at_ms = engine.at_ms();
    let sessions = engine.keyspace.shard(shard).store().sessions();
    let has_moved = engine
        .owners()
        .layout()
        .is_some_and(|it| it.is_recent(at_ms));
    !has_moved || sessions.has_ended(id, at_ms)
}

/// Whether a later request of the present one's pipeline has a reply in a shard.
pub(super) fn is_followed(ctx: &Context<'_, '_, '_>, shard: u16) -> bool {
    let sessions = ctx.node.engine.keyspace.shard(shard).store().sessions();
    let pipeline = ctx.pipeline.as_ref().and_then(|it| decode_numbers(it).ok());
    (ctx.request.id.zip(pipeline)).is_some_and(|(id, it)| sessions.is_overtaken(id, &it))
}

/// Notes that a request ends without a reply in the log, if a balancer may repeat it. If another node has forwarded it
/// with this ticket, that node is notified: it may send the later requests to another leader.
#[cold]
pub fn note_unlogged(cluster: &mut Cluster, id: Option<RequestId>, ticket: Option<Ticket>) {
    let (Some(id), Some(peers)) = (id.filter(|it| it.is_of_balancer()), cluster.peers_mut()) else {
        return;
    };
    (peers.unlogged).add(peers.ticks, id.session, id.number..id.number + 1);
    if let Some(ticket) = ticket.filter(|it| it.origin == Origin::Peer) {
        (peers.forwarded).respond(ticket.conn, ticket.number, Response::Unlogged);
    }
}

/// Before a request runs on the leader of a shard: marks the [unlogged](note_unlogged) requests of its sender there.
#[inline]
pub fn mark_unlogged(engine: &mut Engine, cluster: &Cluster, shard: u16, id: RequestId) {
    let numbers = cluster.peers().and_then(|it| it.unlogged.of(id.session));
    if let Some(numbers) = numbers
        && engine.keyspace.can_execute(shard)
    {
        let at_ms = engine.at_ms();
        let sessions = engine.keyspace.shard_mut(shard).sessions_mut();
        sessions.mark_ended(id.session, numbers, at_ms);
    }
}

/// Keeps an error of the leader as the reply to a request: a later write takes it into the log, so that a repeated
/// request does not run behind that write.
#[cold]
pub fn keep_error(node: &mut Node, shard: u16, id: Option<RequestId>, error: &[u8]) {
    let can_keep = node.engine.keyspace.can_execute(shard);
    if let Some(id) = id.filter(|&id| id.number > 0 && can_keep && !is_decided(node, shard, id)) {
        let at_ms = node.engine.at_ms();
        (node.engine.keyspace).keep_reply(shard, id, error, at_ms, Keeping::default());
    }
}

/// Keeps the reply after the first `before` bytes as that of a request. `must_commit`: it may be sent only when it is
/// committed, because the request has an effect or another attempt could have one.
#[inline]
pub fn keep_reply(
    ctx: &mut Context<'_, '_, '_>,
    (shard, id): (u16, RequestId),
    before: usize,
    must_commit: bool,
) {
    let has_published = || {
        let mut notices = ctx.node.listeners.notices.iter();
        notices.any(|notice| matches!(notice, Notice::Published(..)))
    };
    let must_commit = must_commit || has_published();
    // Without a number, an id whose request has had no effect stays free.
    if id.number == 0 && !must_commit {
        return;
    }
    let accepts_writes = ctx.node.lifecycle.stopping.accepts_writes();
    ctx.reply.copy_shared(before);
    let reply = ctx.reply.written_from(before);
    let error = (reply.len() > KEPT_BYTES_MAX)
        .then(|| encoded(ctx.reply.format(), |it| it.error(FORGOTTEN)));
    let (reply, engine) = (error.as_deref().unwrap_or(reply), &mut ctx.node.engine);
    let at_ms = engine.at_ms();
    let unlogged = engine
        .keyspace
        .shard(shard)
        .store()
        .sessions()
        .unlogged_bytes();
    let is_latest = must_commit || ctx.scope.view == View::Latest;
    // The open batch of a standalone node may have no entry in the shard that keeps the reply.
    let is_in_batch = || is_latest && !engine.batches.is_split() && engine.keyspace.has_open();
    let is_due = must_commit || unlogged > UNLOGGED_BYTES_MAX && accepts_writes || is_in_batch();
    let keeping = Keeping { is_due, is_latest };
    engine.keyspace.keep_reply(shard, id, reply, at_ms, keeping);
    // A reply that an undo removes must not have been sent.
    if must_commit || is_latest && engine.keyspace.shard(shard).has_open_entry() {
        engine.keyspace.see_all();
    }
}

/// The reply after the first `before` bytes, as another shard keeps it.
pub(crate) fn copy_reply(ctx: &mut Context<'_, '_, '_>, before: usize) -> Vec<u8> {
    ctx.reply.fail_if_over_limit(before);
    ctx.reply.copy_shared(before);
    match ctx.reply.written_from(before) {
        reply if reply.len() <= KEPT_BYTES_MAX => reply.to_vec(),
        _ => encoded(ctx.reply.format(), |it| it.error(FORGOTTEN)),
    }
}

/// Lets the kept reply of the present request wait for an entry that has it, also on a full disk.
#[cold]
pub fn commit_reply(ctx: &mut Context<'_, '_, '_>, shard: u16) {
    let is_unlogged = ctx
        .request
        .id
        .is_some_and(|id| is_unlogged(&ctx.node.engine, shard, id));
    if is_unlogged && ctx.node.lifecycle.stopping.accepts_writes() {
        let engine = &mut ctx.node.engine;
        engine.keyspace.confirm(shard, engine.at_ms());
    }
}

/// Keeps the arguments with which the present request waits, for its attempts at later leaders.
pub fn keep_note(ctx: &mut Context<'_, '_, '_>, shard: u16, args: Args<'_>) {
    if let Some(id) = ctx.request.id {
        let mut note = vec![NOTE];
        frames::put_args(&mut note, args);
        let engine = &mut ctx.node.engine;
        let keeping = Keeping {
            is_due: true,
            is_latest: true,
        };
        (engine.keyspace).keep_reply(shard, id, &note, engine.at_ms(), keeping);
    }
}

/// The arguments that an earlier attempt of the present request has kept with [`keep_note`].
pub fn note(ctx: &Context<'_, '_, '_>, shard: u16) -> Option<OwnedArgs> {
    let Found::Note(mut note) = find(ctx.node, shard, ctx.request.id?, false) else {
        return None;
    };
    let mut ranges = Vec::new();
    frames::take_args(&mut note, &mut ranges)
        .ok()
        .map(OwnedArgs::copy)
}

/// The sender of a session needs the replies with these numbers no more. Has no effect unless this node leads the
/// shard.
pub fn acknowledge(node: &mut Node, shard: u16, session: u64, numbers: &[Range<u64>]) {
    let can_write = !node.is_transferring(shard)
        && !node.engine.lacks_space(shard)
        && node.lifecycle.stopping.accepts_writes()
        && node.waiting.script.is_none();
    let (at_ms, keyspace) = (node.engine.at_ms(), &mut node.engine.keyspace);
    if keyspace.can_execute(shard) {
        let replica = keyspace.shard_mut(shard);
        replica.sessions_mut().acknowledge(session, numbers, at_ms);
        if can_write && replica.store().sessions().freed_bytes() > FREED_BYTES_MAX {
            keyspace.open_entry(shard, at_ms);
        }
    }
}
