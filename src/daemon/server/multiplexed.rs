//! `REPL SHARE`: the commands of many clients of a balancer, on [one connection](crate::command::multiplex).
//!
//! ```text
//!   request ─┬─ runs at once on this leader ─┬─▶ response, in the reply to its frame
//!            │                               └─▶ a write: response after its commit
//!            └─ declined: the balancer sends it on its client's own connection
//! ```
//!
//! No request waits or is forwarded, so none delays another client. Whatever a session would let wait, refuse or show
//! in `MONITOR` is declined; the client's own session then does that. A request has the login, the database and the
//! format of the shared connection, and the guard of its client's own one.
//!
//! The writes of a client are adjacent in their frame. After one that was not executed, the others are declined.

use crate::cluster::forwarding::{fence, sessions};
use crate::cluster::route::{self, Destination};
use crate::command::multiplex::{
    self, REPLY_BYTES_MAX, Sessions, SharedAnswer, SharedRequest, is_shareable,
};
use crate::command::ranges::MAIN;
use crate::command::resolve;
use crate::command::route::Reach;
use crate::command::session::{OF_BALANCER, RequestId};
use crate::command::spec::CommandSpec;
use crate::exec::command::Step;
use crate::exec::stages::submit;
use crate::exec::unit::{self, Unit};
use crate::node::clients::client::{Client, Modes};
use crate::node::clients::ticket::{Origin, Ticket};
use crate::node::context::{Context, Flow, Request};
use crate::node::{Node, Scratch, prefetch};
use crate::order::outcome::Outcome;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, Limits, Parser, Progress};

use super::handlers::handle;

/// After this time, the rest of a frame is declined: other clients and commits do not wait for many slow commands.
const FRAME_NANOS_MAX: Nanos = 5_000_000;

/// What the requests of a frame have in common.
struct Frame {
    /// Later requests are declined.
    deadline: Nanos,
    sessions: Sessions,
    modes: Modes,
    /// The [owner](RequestId::owner) of their replies; 0 if there is no write.
    owner: u64,
}

/// What has become of a request so far.
enum Attempted {
    Declined,
    /// Its reply is complete.
    Ended(Outcome),
    /// Its reply waits for a commit.
    Held,
}

/// The last write of a frame so far.
#[derive(Clone, Copy)]
struct LastWrite {
    guard: u64,
    /// Otherwise the balancer may send it again, and no later write of its client may overtake it.
    is_executed: bool,
}

/// Whether responses can be sent on a connection at any time. Through a balancer, they would pass for replies.
fn may_share(client: &Client) -> bool {
    client.connection.login.is_authenticated
        && client.connection.guard.is_none()
        && client.pending.unconverted.is_none()
        && client.transaction.is_none()
        && matches!(client.modes.format, ReplyFormat::Resp2 | ReplyFormat::Resp3)
}

/// Runs the requests of a frame. `None`: it is malformed, or its connection cannot be shared.
#[inline(never)]
pub(super) fn serve(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Option<Flow> {
    let (sessions, requests) = multiplex::decode_requests(args.at(2))?;
    let (now, deadline) = (ctx.net.now(), ctx.node.metrics.clock() + FRAME_NANOS_MAX);
    let client = Some(ctx.client()).filter(|it| may_share(it))?;
    client.connection.active = now;
    client.connection.last_command = Some(spec.id);
    client.modes.is_shared = true;
    let has_writes = requests.iter().any(|it| it.number > 0);
    let frame = Frame {
        deadline,
        sessions,
        modes: client.modes,
        owner: if has_writes {
            client.connection.login.owner()
        } else {
            0
        },
    };
    let mut responses = std::mem::take(&mut ctx.node.scratch.responses);
    let mut parser = std::mem::take(&mut ctx.node.scratch.parser);
    let mut out = std::mem::take(&mut ctx.node.scratch.forwarded);
    let (mut ended, mut last_write) = (0, None::<LastWrite>);
    ctx.node.engine.keyspace.set_touching(!frame.modes.no_touch);
    for requests in requests.chunks(prefetch::KEYS_MAX) {
        prefetch::prefetch_texts(
            &ctx.node.engine,
            &ctx.node.config,
            frame.modes.db,
            requests.iter().map(|it| it.text),
        );
        for request in requests {
            out.clear();
            let attempted = match last_write.filter(|it| it.guard == request.guard) {
                Some(earlier) if !earlier.is_executed => Attempted::Declined,
                earlier => attempt(ctx, &frame, request, earlier, &mut parser, &mut out),
            };
            last_write = (request.number > 0).then_some(LastWrite {
                guard: request.guard,
                is_executed: matches!(
                    attempted,
                    Attempted::Held | Attempted::Ended(Outcome::Executed)
                ),
            });
            match attempted {
                Attempted::Declined => {
                    ctx.node.metrics.stats.declined += 1;
                    SharedAnswer::Declined.put(request.id, &mut responses);
                }
                Attempted::Ended(outcome) => {
                    ended += 1;
                    SharedAnswer::Ended(outcome, &out).put(request.id, &mut responses);
                }
                Attempted::Held => ctx.client().pending.arrivals.add_one(now),
            }
        }
    }
    ctx.node.engine.keyspace.set_touching(true);
    ctx.node.scratch.forwarded = Scratch::reuse(out);
    ctx.node.scratch.parser = parser;
    let took = ctx.net.clock().saturating_sub(now);
    ctx.node.metrics.stats.latencies.add(took, ended);
    // A frame of held writes gets no reply: that would wake the balancer for nothing.
    if !responses.is_empty() || requests.is_empty() {
        ctx.reply.bulk(&responses);
    }
    ctx.node.scratch.responses = Scratch::reuse(responses);
    Some(Flow::Continue)
}

/// Whether the state of the node lets every command run at once, and none be shown with its client.
#[inline]
fn is_undisturbed(node: &Node) -> bool {
    node.has_current_catalog()
        && !node.engine.is_loading()
        && node.missed_by().is_none()
        && !node.catalog.is_standby
        && node.waiting.script.is_none()
        && node.waiting.pause.is_none()
        && node.listeners.monitors.is_empty()
        && node.lifecycle.stopping.accepts_writes()
        && (node.cluster.is_none() || !route::has_no_map(&node.cluster))
}

/// The command of a request, unless it has to be declined for its arguments or its user.
#[inline]
fn permitted(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<&'static CommandSpec> {
    let spec =
        resolve::command(args).filter(|it| it.takes(args.len()) && is_shareable(it, args))?;
    let login = &ctx.client().connection.login;
    let is_allowed = login.is_unlimited || login.check(spec, args).is_ok();
    is_allowed.then_some(spec)
}

/// Runs a request, and writes its reply to `out`. `earlier`: the write of its client that precedes it in the frame.
#[inline]
fn attempt(
    outer: &mut Context<'_, '_, '_>,
    frame: &Frame,
    request: &SharedRequest<'_>,
    earlier: Option<LastWrite>,
    parser: &mut Parser,
    out: &mut Vec<u8>,
) -> Attempted {
    let limits = Limits::trusted(outer.node.config.options.argument_bytes_max);
    let consumed = request.text.len();
    if parser.next(request.text, &limits, false) != Ok(Progress::Request { consumed }) {
        *parser = Parser::default();
        return Attempted::Declined;
    }
    let args = parser.args(request.text);
    let is_welcome = outer.node.metrics.clock() <= frame.deadline && is_undisturbed(outer.node);
    let Some(spec) = permitted(outer, args).filter(|_| is_welcome) else {
        return Attempted::Declined;
    };
    let reply = outer.node.reply(out, frame.modes.format, 2).sharing();
    let mut ctx = Context::new(outer.node, outer.net, reply, outer.conn);
    (ctx.db, ctx.shared_client) = (frame.modes.db, Some(request.client));
    ctx.request = facts(ctx.conn, frame, request, spec);
    ctx.request.follows_write = earlier.is_some();
    let flow = run(&mut ctx, request.shard, spec, args);
    let is_write = request.number > 0;
    match flow {
        None => Attempted::Declined,
        Some(flow) if flow.is_retried() => {
            let requester = ctx.requester();
            ctx.node.waiting.requests.carried.remove(&requester);
            Attempted::Declined
        }
        Some(flow) if ctx.is_held || flow.is_unfinished() => Attempted::Held,
        Some(_) if !is_write && ctx.reply.total_len() > REPLY_BYTES_MAX => Attempted::Declined,
        Some(_) => {
            ctx.reply.copy_shared(0);
            Attempted::Ended(ctx.outcome)
        }
    }
}

/// The facts of a request for the executor.
#[inline]
fn facts(conn: ConnId, frame: &Frame, request: &SharedRequest<'_>, spec: &CommandSpec) -> Request {
    let id = (request.number > 0).then_some(RequestId {
        session: frame.sessions.of_numbers | OF_BALANCER,
        number: request.number,
        owner: frame.owner,
    });
    Request {
        ticket: Some(Ticket {
            origin: Origin::Shared,
            conn,
            number: request.id,
            format: frame.modes.format,
            command: spec.id,
            db: frame.modes.db,
            shard: request.shard,
            flags: 0,
            id,
        }),
        bytes: request.text.len(),
        guard: Some(RequestId {
            session: frame.sessions.of_guards | OF_BALANCER,
            number: request.guard,
            owner: 0,
        }),
        ..Request::with_id(id)
    }
}

/// Submits a command if its keys are in the expected shard, and this node leads that. `None`: nothing was done.
#[inline]
fn run(
    ctx: &mut Context<'_, '_, '_>,
    shard: u16,
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Option<Flow> {
    // A fence goes first. Until it is committed, no request of its shard runs here.
    if !ctx.node.waiting.fences.is_empty() {
        fence::activate(ctx);
    }
    unit::advance_time(ctx);
    let step = Step::parse(ctx, spec, args);
    let unit = Unit::command(spec, args, &step);
    let is_valid = matches!(step, Step::Data(Ok(_)))
        && match ctx.request.id {
            Some(_) => sessions::has_sessions(&ctx.node.engine, &ctx.node.cluster),
            None => !unit.needs.may_write,
        };
    // The balancer keeps the reads of one shard in order only if it knows which ones those are.
    let is_here = match ctx.node.cluster.peers() {
        None => shard == MAIN,
        Some(_) => {
            unit.reach(ctx.node.engine.owners()) == Reach::One(shard)
                && route::runs_here(ctx.node, shard)
        }
    };
    (is_valid && is_here).then(|| submit(ctx, &unit, Destination::Here(shard), handle))
}
