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

use crate::cluster::redirect::notices;
use crate::command::id::CommandId;
use crate::command::modules::json;
use crate::command::resolve;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::command::Handle;
use crate::exec::sizes::Limits;
use crate::exec::{waits, wake};
use crate::features::loans::aside;
use crate::features::loans::state::{Loans, Progress};
use crate::features::search::vacancies;
use crate::node::clients::answer;
use crate::node::clients::ticket::Requester;
use crate::node::context::{Context, Flow};
use crate::node::peers::forwarded::{Lane, Turn};
use crate::node::peers::frames::{self, ANY, Head, NO_WRITE_PENDING, Request};
use crate::node::peers::unlogged::UNLOGGED;
use crate::node::peers::{Cluster, messages};
use crate::node::waits::Reason;
use crate::node::{Node, prefetch};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::META;
use crate::wire::request::Args;

use super::wait::follower;
use super::{received, sessions};
use crate::cluster::peers::inbound;
use crate::cluster::pubsub::broadcast;

/// How long the commands of other nodes run in one turn before the next ones wait.
const SLICE_NANOS: Nanos = 10_000_000;

/// The response to a request for the leader of the meta shard that was not forwarded to it.
pub const NOT_DIRECT: &str = "ERR this command must be sent within REPL FORWARD";

/// Unsent bytes on a link at which commands that arrive on it wait, and the least such limit if memory is short.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const RESPONSE_BYTES_MIN: usize = 1 << 20;
/// That limit is this part of the spare memory: both nodes copy a frame of responses, and the links are several.
const RESPONSE_DIVISOR: usize = 16;

/// REPL FORWARD: a frame of requests.
pub fn requests(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, handle: Handle) -> Flow {
    if args.at(2).is_empty() {
        // A ping: see the module `links`.
        ctx.reply.bulk(&[]);
        return Flow::Continue;
    }
    let frame = inbound::whole_frame(ctx.client(), args.at(2));
    let frame = &frame[..];
    let mut ranges = std::mem::take(&mut ctx.node.scratch.ranges);
    let (mut rest, mut prefetched_to) = (frame, frame.len());
    while !rest.is_empty() {
        if rest.len() <= prefetched_to {
            prefetched_to = prefetch::prefetch_forwarded(&ctx.node.engine, rest);
        }
        match frames::take_request(&mut rest, &mut ranges) {
            Ok(request) if request.head.shard == ANY && notices::receive(ctx, request.args) => {}
            Ok(request) if request.head.shard == ANY => match request.args.at(0) {
                follower::APPLIED => follower::receive(ctx, &request),
                UNLOGGED => sessions::on_unlogged(&mut ctx.node.cluster, request.args),
                _ => broadcast::serve(ctx, &request),
            },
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
    let Some(peers) = ctx.node.cluster.peers_mut() else {
        return;
    };
    failpoint::reach(Point::CommandReceived);
    let is_alone = |is_kind: fn(&CommandSpec) -> bool| {
        request.head.flags & NO_WRITE_PENDING != 0
            && resolve::command(request.args).is_some_and(is_kind)
    };
    let is_unit = || is_alone(resolve::is_unit) || messages::is_independent(request.args);
    let turn = peers.forwarded.on_request(lane, request.head, is_unit);
    if turn == Turn::Waits || !attempt(ctx.node, ctx.net, (lane, turn), request, handle) {
        failpoint::reach(Point::CommandParked);
        if let Some(peers) = ctx.node.cluster.peers_mut() {
            peers
                .forwarded
                .park(lane, request, is_alone(|spec| spec.is(flag::READONLY)));
        }
    }
}

/// Runs parked commands that need not wait any longer. Returns true if there were any.
pub fn resume(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    let peers = cx.app.cluster.peers_mut();
    let Some(peers) = peers.filter(|peers| !peers.forwarded.is_empty()) else {
        return false;
    };
    let mut has_run = false;
    cx.app.metrics.end_run(cx.net.clock());
    // The first lane may take all the room for uncommitted writes.
    let mut lanes: Vec<_> = peers.forwarded.take_parked().into_iter().collect();
    let first = cx.net.random() as usize % lanes.len();
    lanes.rotate_left(first);
    for (lane, mut parked) in lanes {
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
        // A read that has waited briefly, as for the lease, must not stay behind writes that wait for a long pause.
        has_run |= parked.run_independent(|read| {
            attempt(cx.app, &mut cx.net, (lane, Turn::Overtakes), read, handle)
        });
        if let Some(peers) = cx.app.cluster.peers_mut() {
            peers.forwarded.put_back(lane, parked);
        }
    }
    cx.app.metrics.end_run(cx.net.clock());
    has_run
}

/// Runs the units whose keys are available now. Returns true if there were any.
pub fn resume_aside(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    if cx.app.loans.aside().is_empty() {
        return false;
    }
    // Blocked clients get the elements of a return before any later command.
    wake::serve_unlocked(cx.app, &mut cx.net, handle);
    cx.app.metrics.end_run(cx.net.clock());
    let has_run = aside::resume(
        cx.app,
        &mut cx.net,
        &|node, net, place, request, progress| {
            run(node, net, place, request, Some(progress), handle)
        },
    );
    cx.app.metrics.end_run(cx.net.clock());
    has_run
}

/// At the end of a turn: whether commands wait for the next one, because they have used up their time in this one.
pub fn awaits_turn(cluster: &Cluster, loans: &Loans) -> bool {
    is_sliced(cluster)
        && (cluster.peers())
            .is_some_and(|peers| !peers.forwarded.is_empty() || !loans.aside().is_empty())
}

/// Whether forwarded commands have used up their time in this turn.
fn is_sliced(cluster: &Cluster) -> bool {
    (cluster.peers()).is_some_and(|peers| peers.forwarded.turn_nanos > SLICE_NANOS)
}

/// Runs or rejects a command, or sets it aside. Returns false if it has to wait in its lane.
#[inline]
fn attempt(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    place: (Lane, Turn),
    request: &Request<'_>,
    handle: Handle,
) -> bool {
    // With one shard, most requests cannot be set aside.
    let may_wait = node.has_loans()
        || !node.loans.aside().is_empty()
        || may_leave_lane(node, request.head.shard, request.args);
    if !may_wait || request.head.shard == META {
        return run(node, net, place, request, None, handle).is_none();
    }
    aside::attempt(
        node,
        net,
        place,
        request,
        &|node, net, place, request, progress| {
            run(node, net, place, request, Some(progress), handle)
        },
    )
}

/// Whether a request may wait for an index, a task or the disk, and so [leave its lane](Reason::leaves_lane).
#[inline]
fn may_leave_lane(node: &Node, shard: u16, args: Args<'_>) -> bool {
    let has_commands = |spec: &CommandSpec| spec.is_script() || spec.id == CommandId::Exec;
    node.indexes.is_congested()
        || node.engine.has_value_files()
        || messages::has_permit(args)
        || vacancies::has_indexes(node, shard) && resolve::command(args).is_some_and(has_commands)
        || args.get(0).is_some_and(|name| json::TYPE.has_command(name))
}

/// Runs or rejects a command, and notes its wait. Returns the reason, if it has one.
#[inline]
fn run(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    place: (Lane, Turn),
    request: &Request<'_>,
    progress: Option<&mut Progress>,
    handle: Handle,
) -> Option<Reason> {
    let ((conn, _), _) = place;
    let number = Some(request.head.id);
    let requester = Requester { conn, number };
    let awaited = run_or_reject(node, net, place, request, progress, handle);
    match awaited {
        Some(reason) => node.waiting.requests.note(net, requester, reason),
        None if node.waiting.requests.is_empty() => {}
        None => waits::end(&mut node.waiting, net, requester),
    }
    awaited
}

#[cold]
fn response_bytes_max(node: &Node) -> usize {
    let of_others = Limits::of(node).spare_of_others();
    let spare = node.memory.account.spare_bytes().min(of_others);
    RESPONSE_BYTES_MAX.min(spare / RESPONSE_DIVISOR)
}

fn run_or_reject(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (lane, turn): (Lane, Turn),
    request: &Request<'_>,
    progress: Option<&mut Progress>,
    handle: Handle,
) -> Option<Reason> {
    let Head { id, shard, .. } = request.head;
    let link = lane.0;
    let peers = node.cluster.peers();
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
        match progress.is_some_and(|it| it.referral.is_some()) && request.head.request.is_some() {
            true => answer::reject_undecided(&mut node.cluster, link, shard, id),
            false => answer::reject_forwarded(&node.engine, &mut node.cluster, link, shard, id),
        }
        return None;
    }
    let response_bytes = peers.map_or(0, |peers| peers.forwarded.response_bytes(link));
    let unsent = net.out_len_of(link) + response_bytes;
    let is_congested = unsent > RESPONSE_BYTES_MIN && unsent > response_bytes_max(node);
    let lacks_catalog = !node.has_current_catalog() && shard != META;
    match () {
        () if is_congested => Some(Reason::Link),
        () if is_sliced(&node.cluster) => Some(Reason::Turn),
        () if lacks_catalog => Some(Reason::Catalog),
        () if node.is_transferring(shard) => Some(Reason::Log(shard)),
        () => received::run(node, net, (link, turn, is_own), request, progress, handle),
    }
}
