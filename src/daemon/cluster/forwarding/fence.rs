//! Fences: a write that was given up with an unknown outcome does not arrive late.
//!
//! ```text
//!   sender gives up a write ─▶ fence: its number ─▶ leader: committed ─▶ the sender's later requests for that shard
//!   the write, if it still arrives ───────────────▶ leader: its number is finished, so it is not executed
//! ```
//!
//! A node gives up a write when its leader is lost for too long, and when it disconnects its client.
//! It fences the numbers of its own [session](super::sessions). Because the fence is committed, later reads also see
//! the writes that were executed and not committed yet.
//!
//! The writes that a balancer only passes on have no numbers, so each of its connections has one: its *guard*, which
//! the writes of that connection carry to their leader. The balancer sends every node the guards of its closed
//! connections before it sends that node anything else. A tool that copies keys has guards of its own, also behind a
//! balancer.
//!
//! A fence is an acknowledgement that is committed, so the log has no change of its own for it.

use crate::command::id::CommandId;
use crate::command::session::{OF_BALANCER, RequestId, decode_numbers, united_numbers};
use crate::exec::run;
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::waits::Reason;
use crate::node::{Engine, Node};
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::topology::map::META;
use crate::wire::number;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

/// Length of the numbers in REPL GUARD. Each repeated request carries them to its leader.
const PIPELINE_BYTES_MAX: usize = 4 << 10;
/// The error of REPL FENCE with other arguments.
const MALFORMED: &str = "ERR REPL FENCE needs a session and ranges of numbers";

/// REPL GUARD session:number \[numbers\]. Returns the limits that the balancer has to know.
pub fn guard(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let may_set = ctx.client().may_set_guard();
    let (connection, guard) = (&mut ctx.client().connection, RequestId::parse(args.at(2)));
    let pipeline = args.get(3);
    let is_malformed = args.len() > 4
        || pipeline.is_some_and(|it| it.len() > PIPELINE_BYTES_MAX || decode_numbers(it).is_err());
    if guard.is_none() || !may_set || is_malformed {
        return ctx.error("ERR REPL GUARD needs session:number, once for each connection");
    }
    (connection.guard, connection.pipeline) = (guard, pipeline.map(Into::into));
    let (needs_login, options) = (!connection.login.is_authenticated, &ctx.node.config.options);
    ctx.reply.simple(&format!(
        "OK {} {} {} {} {}",
        options.argument_bytes_max,
        options.request_bytes_max,
        options.client_memory_max,
        u8::from(needs_login),
        u8::from(options.answers_before_closing)
    ));
    Flow::Continue
}

/// REPL FENCE session numbers. Returns the node's [doubts](crate::node::clients::fences::Fences::doubts).
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let (Some(session), Ok(numbers)) = (number::parse_u64(args.at(2)), decode_numbers(args.at(3)))
    else {
        return ctx.error(MALFORMED);
    };
    ctx.client().modes.is_watch = true;
    let (fences, clients) = (&mut ctx.node.waiting.fences, &ctx.node.clients);
    if !numbers.is_empty() {
        fences.add(ctx.conn, session | OF_BALANCER, args.at(3), |conn| {
            clients.get(conn).is_some()
        });
    }
    ctx.reply.int(fences.doubts.cast_signed());
    Flow::Continue
}

/// Before a unit is routed: passes the waiting fences of its balancer on to all shards.
#[cold]
pub fn activate(ctx: &mut Context<'_, '_, '_>) {
    let (node, now) = (&mut *ctx.node, ctx.net.now());
    let is_ready =
        !node.engine.is_loading() && node.cluster.peers().is_none_or(|peers| peers.map.is_some());
    let Some(RequestId { session, .. }) = ctx.request.guard.filter(|_| is_ready) else {
        return;
    };
    let Some(numbers) = node.waiting.fences.take(session) else {
        return;
    };
    if node.cluster.is_none() {
        // A restart closes all connections, so the fence need not be committed.
        finish(&mut node.engine, 0, session, &numbers);
        node.waiting.fences.batches_left = node.engine.batches.unfinished();
    } else {
        for shard in (0..node.engine.keyspace.count()).chain([META]) {
            send(&mut node.cluster, now, shard, session, &numbers);
        }
    }
}

/// Sends a fence to the leader of a shard. Later requests for that shard wait until it is committed. It joins a waiting
/// fence of the same session: they would be committed one after the other.
pub fn send(cluster: &mut Cluster, now: Nanos, shard: u16, session: u64, numbers: &[u8]) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    for waiting in peers.requests.waiting_fences(shard) {
        let (id, earlier) = decode(waiting);
        if id == session {
            waiting.args = Message::Fence(session, &united_numbers(&earlier, numbers)).encode();
            return;
        }
    }
    let message = Message::Fence(session, numbers).encode();
    let request = ForwardedRequest::encoded(ReplyTo::None, 0, ReplyFormat::Resp2, 0, message);
    peers.requests.add(shard, Kind::Fence, now, request);
}

/// Passes the pending fences on to the shards that were added since the last call.
pub fn extend(node: &mut Node, now: Nanos) {
    let count = node.engine.keyspace.count();
    let old = std::mem::replace(&mut node.waiting.fences.shards, count);
    for shard in (0..old).take_while(|_| old < count) {
        let Some(peers) = node.cluster.peers() else {
            return;
        };
        let (own, pending): (u64, Vec<_>) = (
            peers.session.id,
            peers.requests.fences(shard).map(decode).collect(),
        );
        for (session, numbers) in pending {
            let session = if session == own {
                RequestId::single(own).outside_of(shard).session
            } else {
                session
            };
            (old..count).for_each(|added| send(&mut node.cluster, now, added, session, &numbers));
        }
    }
}

/// The session and the numbers of a fence that this node has sent.
fn decode(request: &ForwardedRequest) -> (u64, Vec<u8>) {
    let args = messages::arguments(&request.args).unwrap_or_default();
    let Ok((_, Message::Fence(session, numbers))) = Message::decode(args.args(), 0) else {
        unreachable!("the node has built the message");
    };
    (session, numbers.to_vec())
}

/// The fence with this id has got an error, and is sent again. If the disk of its leader is full, the requests behind
/// it go first: reads must work then, and deletions may make room.
pub fn on_error(cx: &mut Cx<'_, Node>, id: u64, outcome: Outcome) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    match outcome == Outcome::Refused(Refusal::NoSpace) {
        true => peers.requests.on_unstored(id),
        false => peers.requests.on_undecided(id),
    }
}

/// A fence for a shard that this node leads. The response follows its commit.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, session: u64, numbers: &[u8]) -> Flow {
    if decode_numbers(numbers).is_err() {
        return ctx.error(MALFORMED);
    }
    if !ctx.node.lifecycle.stopping.accepts_writes() {
        return Flow::Waits(Reason::Stop);
    }
    run::effect(ctx, CommandId::ReplFence, shard, |ctx| {
        finish(&mut ctx.node.engine, shard, session, numbers);
        let engine = &mut ctx.node.engine;
        engine.keyspace.confirm(shard, engine.at_ms());
        ctx.reply.ok();
    })
}

fn finish(engine: &mut Engine, shard: u16, session: u64, numbers: &[u8]) {
    let numbers = decode_numbers(numbers).expect("they were checked when they arrived");
    let at_ms = engine.at_ms();
    engine
        .keyspace
        .shard_mut(shard)
        .sessions_mut()
        .fence(session, &numbers, at_ms);
}
