//! Commands that other nodes forward to the leader of their shard.
//!
//! They run like those of a client, on behalf of the link's session; responses carry the id of the request. What this
//! node cannot execute because it does not lead the shard is rejected, and with it everything that the sender sends
//! before it knows ([`FRESH`](crate::node::peers::frames::FRESH)), so that no command overtakes an earlier one.
//!
//! ```text
//!   link ─▶ command ─┬─▶ run ─▶ response
//!                    ├─▶ not admitted yet, leadership being transferred, or link congested: parked,
//!                    │   and with it later commands of the same link and shard, except reads of other clients
//!                    └─▶ another node leads: rejected
//! ```

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::call;
use crate::exec::command::Handle;
use crate::exec::unit::{self, Place};
use crate::node::clients::answer;
use crate::node::context::{Attempt, Context, Flow, ForwardedCommand};
use crate::node::peers::forwarded::{Lane, Turn};
use crate::node::peers::frames::{
    self, ACK_ON_LEADER, ANY, Head, NO_TOUCH, NO_WRITE_PENDING, REPEATED, Request, Response, WAITS,
};
use crate::node::{Node, Scratch, prefetch};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::{broadcast, inbound, membership, sessions, transaction, wait};

/// The response to a command that must not be forwarded.
const NOT_FORWARDABLE: &str = "ERR this command cannot be forwarded";

/// The response to a request for the leader of the meta shard that was not forwarded to it.
pub const NOT_DIRECT: &str = "ERR this command must be sent within REPL FORWARD";

/// Unsent bytes on a link at which commands that arrive on it wait.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// REPL FORWARD: a frame of requests.
pub fn requests(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, handle: Handle) -> Flow {
    if args.at(2).is_empty() {
        // A ping: see the module `links`.
        ctx.reply.bulk(&[]);
        return Flow::Continue;
    }
    let frame = inbound::whole_frame(ctx, args.at(2));
    let frame = &frame[..];
    let mut ranges = std::mem::take(&mut ctx.node.scratch.ranges);
    let (mut rest, mut prefetched_to) = (frame, frame.len());
    while !rest.is_empty() {
        if rest.len() <= prefetched_to {
            prefetched_to = prefetch::prefetch_forwarded(ctx.node, rest);
        }
        match frames::take_request(&mut rest, &mut ranges) {
            Ok(request) if request.head.shard == ANY => broadcast::serve(ctx, &request),
            Ok(request) => serve(ctx, &request, handle),
            Err(reason) => {
                log::warn!("closing a node's link: {reason}");
                return Flow::Close;
            }
        }
    }
    ctx.node.scratch.ranges = ranges;
    Flow::Continue
}

/// Runs a command, unless earlier ones of its lane wait.
fn serve(ctx: &mut Context<'_, '_, '_>, request: &Request<'_>, handle: Handle) {
    let lane = (ctx.conn, request.head.shard);
    let Some(peers) = &mut ctx.node.peers else {
        return;
    };
    failpoint::reach(Point::CommandReceived);
    let is_alone = |is_kind: fn(&CommandSpec) -> bool| {
        request.head.flags & NO_WRITE_PENDING != 0
            && resolve::command(request.args).is_some_and(is_kind)
    };
    let is_unit = || is_alone(resolve::is_unit);
    let turn = peers.forwarded.on_request(lane, request.head, is_unit);
    if turn == Turn::Waits || !attempt(ctx.node, ctx.net, (lane, turn), request, handle) {
        failpoint::reach(Point::CommandParked);
        if let Some(peers) = &mut ctx.node.peers {
            peers
                .forwarded
                .park(lane, request, is_alone(|spec| spec.is(flag::READONLY)));
        }
    }
}

/// Runs parked commands that need not wait any longer. Returns true if there were any.
pub fn resume(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    let peers = cx.app.peers.as_mut();
    let Some(peers) = peers.filter(|peers| !peers.forwarded.is_empty()) else {
        return false;
    };
    let mut has_run = false;
    cx.app.metrics.end_run(cx.net.clock());
    for (lane, mut parked) in peers.forwarded.take_parked() {
        while let Some(first) = parked.commands.front()
            && attempt(
                cx.app,
                &mut cx.net,
                (lane, Turn::Next),
                &first.request(),
                handle,
            )
        {
            parked.commands.pop_front();
            has_run = true;
        }
        if let Some(peers) = &mut cx.app.peers {
            peers.forwarded.put_back(lane, parked);
        }
    }
    cx.app.metrics.end_run(cx.net.clock());
    has_run
}

/// Runs or rejects a command. Returns false if it has to wait.
fn attempt(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (lane, turn): (Lane, Turn),
    request: &Request<'_>,
    handle: Handle,
) -> bool {
    let Head {
        id,
        shard,
        db,
        format,
        flags,
        request: request_id,
    } = request.head;
    let link = lane.0;
    let peers = node.peers.as_ref();
    let sender = node
        .clients
        .get(link)
        .and_then(|client| client.peer.as_ref());
    let is_own = sender
        .zip(peers)
        .is_some_and(|(sender, peers)| sender.name == peers.own.name);
    // A leader that stops without a successor leaves the commands of other nodes to the next one.
    let is_leaving = !is_own && !node.lifecycle.stopping.accepts_writes();
    let is_rejecting = peers.is_some_and(|peers| peers.forwarded.is_rejecting(lane));
    if is_rejecting || is_leaving || !node.engine.keyspace.is_leader(shard) {
        answer::reject_forwarded(node, link, shard, id);
        return true;
    }
    let response_bytes = peers.map_or(0, |peers| peers.forwarded.response_bytes(link));
    let is_congested = net.out_len_of(link) + response_bytes > RESPONSE_BYTES_MAX;
    if is_congested || node.is_transferring(shard) {
        return false;
    }
    let mut out = std::mem::take(&mut node.scratch.forwarded);
    let reply = Reply::new(&mut out, format).with_bytes_max(node.config.options.output_bytes_max);
    let mut ctx = Context::new(node, net, reply, link);
    ctx.db = db;
    ctx.request.bytes = request.args.iter().map(<[u8]>::len).sum();
    (ctx.request.id, ctx.request.is_repeated) = (request_id, flags & REPEATED != 0);
    ctx.forwarded = Some(ForwardedCommand {
        id,
        shard,
        is_own,
        ack_on_leader: flags & ACK_ON_LEADER != 0,
        has_writes: flags & NO_WRITE_PENDING == 0,
        overtakes: turn == Turn::Overtakes,
        client: 0,
    });
    let flow = run(&mut ctx, request, handle);
    ctx.reply.fail_if_over_limit(0);
    match flow {
        _ if ctx.is_held => {}
        Flow::Pending | Flow::Locked => {}
        Flow::Continue => answer::respond(node, link, id, Response::Reply(&out)),
        Flow::Close | Flow::Wait(_) | Flow::Paused | Flow::Drain | Flow::Barrier => {
            out.clear();
            Reply::new(&mut out, format).error(NOT_FORWARDABLE);
            answer::respond(node, link, id, Response::Reply(&out));
        }
    }
    node.scratch.forwarded = Scratch::reuse(out);
    flow != Flow::Locked
}

fn run(ctx: &mut Context<'_, '_, '_>, request: &Request<'_>, handle: Handle) -> Flow {
    let (Head { shard, flags, .. }, mut args) = (request.head, request.args);
    let Some(spec) = resolve::command(args) else {
        ctx.reply.error_bytes(&resolve::unknown(args));
        return Flow::Continue;
    };
    ctx.request.id.take_if(|_| !resolve::is_unit(spec));
    if flags & WAITS != 0 {
        read_ids(ctx, args.at(args.len() - 1));
        args = args.take(args.len() - 1);
    }
    if let Some(request) = membership::parse(spec.id, args) {
        return membership::decide(ctx, &request);
    }
    if flags & NO_TOUCH != 0 {
        ctx.node.engine.keyspace.set_touching(false);
    }
    let flow = match spec.id {
        id if membership::returns_map(id) => membership::decide_on_contents(ctx, id, args),
        CommandId::ReplAck => sessions::receive(ctx, args),
        CommandId::Wait | CommandId::Waitaof => wait::serve(ctx, spec.id, args, shard),
        CommandId::Exec => transaction::serve_exec(ctx, args, handle),
        CommandId::Watch => transaction::serve_watch(ctx, args),
        CommandId::Unwatch => transaction::serve_unwatch(ctx, args),
        CommandId::Fcall if call::lacks_library(ctx.node, args) => Flow::Locked,
        _ if (spec.parser.is_some() || spec.is_script()) && spec.takes(args.len()) => {
            unit::command(ctx, spec, args, Place::Leader(shard), handle)
        }
        _ => ctx.error(NOT_FORWARDABLE),
    };
    if flags & NO_TOUCH != 0 {
        ctx.node.engine.keyspace.set_touching(true);
    }
    flow
}

/// Reads the last argument of a command with the flag [`WAITS`].
fn read_ids(ctx: &mut Context<'_, '_, '_>, bytes: &[u8]) {
    let (ids, rest) = bytes.as_chunks();
    let id = |at: usize| ids.get(at).copied().map(u64::from_le_bytes);
    if let Some(forwarded) = &mut ctx.forwarded {
        forwarded.client = id(0).unwrap_or(0);
    }
    ctx.request.id = ctx.request.id.or(id(1).map(RequestId::single));
    ctx.request.attempt = match rest {
        [0] => Attempt::Wait,
        [_] => Attempt::Withdraw,
        _ => Attempt::Notify,
    };
}
