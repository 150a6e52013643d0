//! Commands for shards that other nodes lead: forwarded to the leader, executed once.
//!
//! ```text
//!   command ─▶ route of its shard ─┬─▶ link to the leader ─▶ response ─▶ client (in the order of its commands)
//!                 ▲                └── waits: no leader is known, or the former one still has requests
//!                 └─ rejected: another node leads the shard
//! ```
//!
//! - The commands for one shard reach its leaders in the order in which they arrived here; see
//!   [`routes`](crate::node::peers::routes).
//! - A rejected command is sent again. So is one whose link breaks: a write has a [number](super::sessions), by which
//!   the next leader knows whether it was executed. While a member has no sessions, its outcome is unknown instead.
//! - A forwarded command is not forwarded again: a node that does not lead the shard rejects it.
//! - A command that finds no leader for ten seconds fails; it was not executed.

use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{parse, resolve, table};
use crate::exec::{account, blocking, call};
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::Location;
use crate::node::clients::held::{BLOCKING, FORWARDED, Held, SILENT, WAITED};
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::{
    self, ACK_ON_LEADER, FRESH, Head, NO_TOUCH, NO_WRITE_PENDING, REPEATABLE, REPEATED, WAITS,
};
use crate::node::peers::gathering;
use crate::node::peers::request::{ForwardedRequest, PendingReply, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::peers::{KEPT_REPLIES_VERSION, SESSIONS_VERSION};
use crate::node::pubsub::invalidation;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, NodeId, ReplicaId};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::sessions;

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

/// A flag if it is set.
fn set(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

/// The flags of requests for the present client.
pub fn flags(ctx: &mut Context<'_, '_, '_>) -> u8 {
    let (is_repeated, client) = (ctx.request.is_repeated, ctx.client());
    set(REPEATED, is_repeated)
        | set(NO_TOUCH, client.modes.no_touch)
        | set(ACK_ON_LEADER, client.modes.ack_on_leader)
        | set(NO_WRITE_PENDING, !client.pending.has_writes)
}

/// The id that the present client has chosen for its command, if the leader can receive it in the head.
pub fn chosen_id(ctx: &Context<'_, '_, '_>) -> Option<RequestId> {
    let has_sessions = ctx.node.common_version() >= SESSIONS_VERSION;
    ctx.request.id.filter(|_| has_sessions)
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
        // The first attempt may have run through a node that has the script.
        Err(text) if ctx.request.is_repeated => {
            let failed = frames::command(&[b"EVAL", b"e", text.as_bytes()]);
            forward_as(ctx, spec.id, failed.args(), shard, true)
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

/// Sends the command of a client to the leader of its shard. `random`: its id, if it can get no number.
pub fn send_blocked(node: &mut Node, now: Nanos, conn: ConnId, random: u64) {
    let (version, commands) = (node.common_version(), &node.waiting.blocked.commands);
    let Some((shard, id)) = commands.get(&conn).map(|it| (it.shard, it.id)) else {
        return;
    };
    let id = id.or_else(|| sessions::next_id(node, shard));
    let Some(command) = node.waiting.blocked.commands.get_mut(&conn) else {
        return;
    };
    (command.location, command.is_withdrawing) = (Location::Running, command.is_ending);
    let id = *command.id.insert(id.unwrap_or(RequestId::single(random)));
    let spec = table::spec(command.reply.command);
    let is_repeatable = version >= SESSIONS_VERSION
        || version >= KEPT_REPLIES_VERSION
            && (resolve::removes_elements(spec) || command.is_ending);
    let (ids, mut args) = (
        [command.client, id.token()].map(u64::to_le_bytes),
        command.args.clone(),
    );
    args.push(&[ids.as_flattened(), &[command.is_ending.into()]].concat());
    let flags = WAITS | set(REPEATABLE, is_repeatable) | set(REPEATED, command.is_repeated);
    let (reply, db) = (command.reply, command.db);
    let mut request =
        ForwardedRequest::new(ReplyTo::Client(reply), db, reply.format, flags, args.args());
    request.id = (version >= SESSIONS_VERSION).then_some(id);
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

/// As [`forward_as`] for a command that writes and has an id in its arguments.
pub fn forward_repeatable(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    ctx.count(command);
    let reply = ctx.reserve_reply(command);
    let flags = flags(ctx) | REPEATABLE;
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
    let mut request =
        ForwardedRequest::new(ReplyTo::Client(reply), ctx.db, reply.format, flags, args);
    request.id = chosen_id(ctx);
    // WATCH and WAIT return nothing that a later write changes.
    request.is_unnumbered_read = !is_write
        && !matches!(
            reply.command,
            CommandId::Watch | CommandId::Wait | CommandId::Waitaof
        );
    let now = ctx.net.now();
    ctx.node.metrics.stats.forwarded += 1;
    send(ctx.node, now, shard, is_write, request);
}

/// Sends a request to the leader of a shard, at the end of the turn. A write gets an id unless it has one.
pub fn send(
    node: &mut Node,
    now: Nanos,
    shard: u16,
    is_write: bool,
    mut request: ForwardedRequest,
) {
    if is_write
        && request.id.is_none()
        && request.flags & (WAITS | REPEATABLE) == 0
        && shard != META
    {
        request.id = sessions::next_id(node, shard);
    }
    let Some(peers) = &mut node.peers else { return };
    let kind = match (
        is_write,
        request.id.is_some() || request.flags & REPEATABLE != 0,
    ) {
        (false, _) => Kind::Read,
        (true, false) => Kind::Write,
        (true, true) => Kind::Repeatable,
    };
    let is_counted = request.is_unnumbered_read && request.id.is_none();
    let conn = is_counted.then(|| request.reply_to.client(&peers.gatherings));
    let client = conn.flatten().and_then(|conn| node.clients.get_mut(conn));
    (request.shard, request.is_write) = (shard, is_write);
    request.is_unnumbered_read = client.is_some();
    let is_repeated = kind == Kind::Repeatable && request.flags & REPEATED != 0;
    let position = peers.requests.add(shard, kind, now, request);
    if is_repeated {
        peers.requests.mark_repeated(shard);
    }
    if let Some(reads) = client.map(|client| &mut client.pending.unnumbered) {
        if reads.count == 0 {
            reads.first = position;
        }
        reads.count += 1;
    }
}

/// Sends a request of the node itself to the leader of a shard. The response is ignored; the caller repeats the request
/// if necessary.
pub fn send_own(node: &mut Node, now: Nanos, shard: u16, is_write: bool, args: &[&[u8]]) {
    let args = frames::command(args);
    let request = ForwardedRequest::new(ReplyTo::None, 0, ReplyFormat::Resp2, 0, args.args());
    send(node, now, shard, is_write, request);
}

/// Forwards the held reads of clients for a shard that this node no longer leads, and removes them from the batch.
pub fn retry_reads(node: &mut Node, now: Nanos, held: &mut Held) {
    held.replies.retain(|reply| {
        let (ticket, details) = (&reply.ticket, reply.details.as_ref());
        // The balancer repeats its reads itself, after the writes before them.
        let is_plain = !ticket.has(FORWARDED | BLOCKING | WAITED)
            && !ticket.is_of_balancer()
            && table::spec(ticket.command).parser.is_some();
        let (Some(args), Some(peers), true) = (
            details.and_then(|it| it.read.as_ref()),
            &mut node.peers,
            is_plain,
        ) else {
            return true;
        };
        let reply_to = ReplyTo::Client(PendingReply {
            conn: ticket.conn,
            number: ticket.number,
            is_silent: ticket.has(SILENT),
            command: ticket.command,
            format: ticket.format,
        });
        let request = ForwardedRequest::new(reply_to, ticket.db, ticket.format, 0, args.args());
        peers.requests.add_early(ticket.shard, now, request);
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

/// Sends the waiting requests of all shards; see [`pump`].
pub fn pump_all(node: &mut Node, is_tick: bool) {
    let shards = node.peers.as_ref().map(|peers| peers.requests.waiting());
    shards
        .into_iter()
        .flatten()
        .for_each(|shard| pump(node, shard, is_tick));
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
        failpoint::reach(Point::CommandForwarded);
        if has_caches && let Some(conn) = request.reply_to.client(gatherings) {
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
            request: request.id,
        };
        frames::put_head(out, head);
        out.extend_from_slice(&request.args);
    };
    peers.requests.send(shard, leader, is_tick, put);
}
