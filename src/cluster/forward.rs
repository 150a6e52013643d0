//! Commands for shards that other nodes lead: forwarded to the leader, executed at most once.
//!
//! ```text
//!   command ─▶ route of its shard ─┬─▶ link to the leader ─▶ response ─▶ client (in the order of its commands)
//!                 ▲                └── waits: no leader is known, or the former one still has requests
//!                 └─ rejected: another node leads the shard
//! ```
//!
//! - The commands for one shard reach its leaders in the order in which they arrived here; see
//!   [`routes`](crate::node::peers::routes).
//! - A rejected command is sent again. If a link breaks, reads are sent again; the outcome of a write is unknown, and
//!   the client receives that error. A write is never sent twice if it may have been executed.
//! - A forwarded command is not forwarded again: a node that does not lead the shard rejects it.
//! - A command that finds no leader for ten seconds fails; it was not executed.

use slab::Slab;

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{parse, resolve, table};
use crate::exec::{account, blocking, call};
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::Location;
use crate::node::clients::held::{BLOCKING, FORWARDED, Held, SILENT, WAITED};
use crate::node::context::{Context, Flow};
use crate::node::peers::KEPT_REPLIES_VERSION;
use crate::node::peers::frames::{
    self, ACK_ON_LEADER, FRESH, Head, NO_TOUCH, NO_WRITE_PENDING, REPEATABLE, REPEATED, WAITS,
};
use crate::node::peers::gathering::{self, Gathering};
use crate::node::peers::request::{ForwardedRequest, PendingReply, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::pubsub::invalidation;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{NodeId, ReplicaId};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

/// Ticks after which another replica is tried if no leader is known.
const GUESS_TICKS: u64 = 10;

/// Whether a reply is the error for a write with an unknown outcome. Errors of scripts may begin with the same word.
fn is_unknown_outcome(reply: &[u8]) -> bool {
    let text = reply.strip_prefix(b"-").map(<[u8]>::trim_ascii_end);
    let texts = [answer::UNKNOWN, gathering::UNKNOWN];
    text.is_some_and(|text| texts.iter().any(|known| known.as_bytes() == text))
}

/// Sends a client the reply to its command.
pub fn deliver(cx: &mut Cx<'_, Node>, pending: &PendingReply, reply: &[u8]) {
    let is_admin = table::spec(pending.command).is(flag::ADMIN);
    if !is_admin
        && is_unknown_outcome(reply)
        && answer::disconnects_if_unknown(cx.app, pending.conn)
    {
        return answer::disconnect(cx.app, &mut cx.net, pending.conn);
    }
    if let Some(text) = reply.strip_prefix(b"-") {
        let line = text.split(|&byte| matches!(byte, b'\r' | b'\n')).next();
        let stats = &mut cx.app.metrics.stats;
        stats.of(pending.command).failed += 1;
        stats.count_error(line.unwrap_or_default());
    }
    let client = cx.app.clients.get_mut(pending.conn);
    if let Some(client) = client.filter(|_| table::spec(pending.command).is(flag::READONLY)) {
        client.pending.on_forwarded_reply(reply.len());
    }
    let reply = if pending.is_silent { &[][..] } else { reply };
    answer::deliver(cx, pending.conn, pending.number, reply);
}

/// The flags of requests for the present client.
pub fn flags(ctx: &mut Context<'_, '_, '_>) -> u8 {
    let client = ctx.client();
    let set = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
    set(NO_TOUCH, client.modes.no_touch)
        | set(ACK_ON_LEADER, client.modes.ack_on_leader)
        | set(NO_WRITE_PENDING, !client.pending.has_writes)
}

/// Forwards a command to the leader of its shard.
pub fn forward(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    forward_as(ctx, spec.id, args, shard, spec.is(flag::WRITE))
}

/// Forwards a script to the leader of its shard, unless it is invalid.
pub fn forward_script(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    match call::parse(ctx, spec, args) {
        Ok(call) => {
            invalidation::on_read(ctx.node, ctx.conn, call.keys.iter());
            forward_as(
                ctx,
                spec.id,
                call.encode(ctx.node).args(),
                shard,
                !call.is_readonly,
            )
        }
        Err(text) => {
            account::reject(ctx, Some(spec), text.as_bytes());
            Flow::Continue
        }
    }
}

/// Forwards a command that may wait to the leader of its shard.
pub fn forward_blocking(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    let command = parse::data(spec, args, ctx.node.engine.time(), ctx.db).and_then(Result::ok);
    let Some(timeout_ms) = command.as_ref().and_then(blocking::timeout_ms) else {
        return forward(ctx, spec, args, shard);
    };
    blocking::begin(ctx, spec, args, shard, timeout_ms);
    let (now, random, conn) = (ctx.net.now(), ctx.net.random(), ctx.conn);
    send_blocked(ctx.node, now, conn, random);
    Flow::Barrier
}

/// Sends the command of a client to the leader of its shard. `random`: its id, if it has none.
pub fn send_blocked(node: &mut Node, now: Nanos, conn: ConnId, random: u64) {
    let keeps_replies = node.common_version() >= KEPT_REPLIES_VERSION;
    let Some(command) = node.waiting.blocked.commands.get_mut(&conn) else {
        return;
    };
    (command.location, command.is_withdrawing) = (Location::Running, command.is_ending);
    let spec = table::spec(command.reply.command);
    let is_repeatable = keeps_replies && (resolve::removes_elements(spec) || command.is_ending);
    let (client, mut args) = (command.client, command.args.clone());
    let id = *command.id.get_or_insert(random);
    args.push(
        &[
            &client.to_le_bytes()[..],
            &id.to_le_bytes(),
            &[command.is_ending.into()],
        ]
        .concat(),
    );
    let request = ForwardedRequest {
        reply_to: ReplyTo::Client(command.reply),
        db: command.db,
        format: command.reply.format,
        flags: WAITS | if is_repeatable { REPEATABLE } else { 0 },
        args: frames::encode_args(args.args()),
    };
    let shard = command.shard;
    send(node, now, shard, true, request);
}

/// Forwards `args` as the present client's `command`: the response is its reply.
pub fn forward_as(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    shard: u16,
    is_write: bool,
) -> Flow {
    ctx.count(command);
    let flags = flags(ctx);
    let reply = ctx.reserve_reply(command);
    forward_with(ctx, reply, args, (shard, is_write), flags);
    Flow::Pending
}

/// As [`forward_as`] for a command that writes and has an id.
pub fn forward_repeatable(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    ctx.count(command);
    let reply = ctx.reserve_reply(command);
    let is_repeated = if ctx.request.is_repeated { REPEATED } else { 0 };
    let flags = flags(ctx) | REPEATABLE | is_repeated;
    forward_with(ctx, reply, args, (shard, true), flags);
    Flow::Pending
}

/// Forwards `args`: the response is this reply of the present client.
pub fn forward_for(
    ctx: &mut Context<'_, '_, '_>,
    reply: PendingReply,
    args: Args<'_>,
    shard: u16,
    is_write: bool,
) {
    let flags = flags(ctx);
    forward_with(ctx, reply, args, (shard, is_write), flags);
}

fn forward_with(
    ctx: &mut Context<'_, '_, '_>,
    reply: PendingReply,
    args: Args<'_>,
    (shard, is_write): (u16, bool),
    flags: u8,
) {
    let request = ForwardedRequest {
        format: reply.format,
        reply_to: ReplyTo::Client(reply),
        db: ctx.db,
        flags,
        args: frames::encode_args(args),
    };
    let now = ctx.net.now();
    ctx.node.metrics.stats.forwarded += 1;
    send(ctx.node, now, shard, is_write, request);
}

/// Sends a request to the leader of a shard.
pub fn send(node: &mut Node, now: Nanos, shard: u16, is_write: bool, request: ForwardedRequest) {
    if let Some(peers) = &mut node.peers {
        let kind = match (is_write, request.flags & REPEATABLE) {
            (false, _) => Kind::Read,
            (true, 0) => Kind::Write,
            (true, _) => Kind::Repeatable,
        };
        peers.requests.add(shard, kind, now, request);
        pump(node, shard, false);
    }
}

/// Sends a request of the node itself to the leader of a shard. The response is ignored; the caller repeats the request
/// if necessary.
pub fn send_own(node: &mut Node, now: Nanos, shard: u16, is_write: bool, args: &[&[u8]]) {
    let request = ForwardedRequest {
        reply_to: ReplyTo::None,
        db: 0,
        format: ReplyFormat::Resp2,
        flags: 0,
        args: frames::encode_args(frames::command(args).args()),
    };
    send(node, now, shard, is_write, request);
}

/// Forwards the held reads of clients for a shard that this node no longer leads, and removes them from the batch.
pub fn retry_reads(node: &mut Node, now: Nanos, held: &mut Held) {
    held.replies.retain(|reply| {
        let (ticket, details) = (&reply.ticket, reply.details.as_ref());
        let is_plain = !ticket.has(FORWARDED | BLOCKING | WAITED)
            && table::spec(ticket.command).parser.is_some();
        let (Some(args), Some(peers), true) = (
            details.and_then(|it| it.read.as_ref()),
            &mut node.peers,
            is_plain,
        ) else {
            return true;
        };
        let request = ForwardedRequest {
            reply_to: ReplyTo::Client(PendingReply {
                conn: ticket.conn,
                number: ticket.number,
                is_silent: ticket.has(SILENT),
                command: ticket.command,
                format: ticket.format,
            }),
            db: ticket.db,
            format: ticket.format,
            flags: 0,
            args: frames::encode_args(args.args()),
        };
        peers.requests.add_early(ticket.shard, now, request);
        pump(node, ticket.shard, false);
        false
    });
}

/// The node that leads a shard, as far as this node knows.
pub fn leader_of(node: &Node, shard: u16) -> Option<NodeId> {
    let peers = node.peers.as_ref()?;
    let keyspace = &node.engine.keyspace;
    let leader = keyspace.leader(shard).map(|id| ReplicaId(id).node());
    let hint = peers.requests.hint(shard);
    let hint = hint.filter(|&node| peers.is_reachable(node));
    // Without a replica and a hint, the replicas of the map are tried in turn.
    let guess = || {
        let voters = peers.map.as_ref()?.voters(shard);
        let nodes = voters.iter().map(|id| id.node());
        let nodes: Vec<NodeId> = nodes.filter(|&id| peers.is_reachable(id)).collect();
        let at = (peers.ticks / GUESS_TICKS) as usize % nodes.len().max(1);
        nodes.get(at).copied()
    };
    let is_absent = keyspace.is_absent(shard);
    leader.or(hint).or_else(|| is_absent.then(guess)?)
}

/// The client that waits for the response to a request.
fn client_of(reply_to: &ReplyTo, gatherings: &Slab<Gathering>) -> Option<ConnId> {
    match reply_to {
        ReplyTo::Client(reply) => Some(reply.conn),
        ReplyTo::Part { gathering, .. } => Some(gatherings.get(*gathering)?.reply.conn),
        ReplyTo::None => None,
    }
}

/// Sends the waiting requests of a shard, if its leader is known and reachable. `is_tick`: time has passed since the
/// last attempt.
pub fn pump(node: &mut Node, shard: u16, is_tick: bool) {
    let leader = leader_of(node, shard);
    let (Some(peers), Some(leader)) = (&mut node.peers, leader) else {
        return;
    };
    if leader == peers.own.node && peers.is_transferring(shard) {
        return;
    }
    let link = peers.links.to_mut(leader);
    let Some(link) = link.filter(|link| link.is_ready()) else {
        return;
    };
    let out = &mut link.requests;
    let has_caches = !node.listeners.tracking.is_empty();
    let (clients, gatherings) = (&node.clients, &peers.gatherings);
    let broadcast = &mut peers.broadcast;
    let put = |id, [is_fresh, is_repeated]: [bool; 2], request: &ForwardedRequest| {
        let set = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        failpoint::reach(Point::CommandForwarded);
        if has_caches && let Some(conn) = client_of(&request.reply_to, gatherings) {
            let tracking = clients.get(conn).and_then(|it| it.tracking.as_ref());
            if tracking.is_some_and(|it| it.skips_own) {
                broadcast.add_own_write(id, conn);
            }
        }
        let head = Head {
            id,
            shard,
            db: request.db,
            format: request.format,
            flags: request.flags | set(FRESH, is_fresh) | set(REPEATED, is_repeated),
        };
        frames::put_head(out, head);
        out.extend_from_slice(&request.args);
    };
    peers.requests.send(shard, leader, is_tick, put);
}
