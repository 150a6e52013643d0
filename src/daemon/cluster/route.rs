//! Where a unit runs: here, on the leader of its shard, on several nodes, or nowhere.
//!
//! [`Owners`](crate::command::route::Owners) finds the shards of its keys; this file adds what the node knows of their
//! leaders, and of the client.

use crate::command::data::{Command, Many, SearchKind};
use crate::command::id::CommandId;
use crate::command::ranges::{MAIN, SHARDS_MAX};
use crate::command::route::{Owners, Reach};
use crate::command::spec::{CommandSpec, flag};
use crate::engine::cursor::ALL_SLOTS;
use crate::engine::keyspace::cursor_shard;
use crate::exec::account;
use crate::exec::admit::STOPPING;
use crate::exec::command::Step;
use crate::exec::run::{self, Place};
use crate::exec::unit::{Unit, Work};
use crate::features::loans::{across, deferred};
use crate::features::search::vacancies;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::pubsub::monitor;
use crate::node::waits::Reason;
use crate::order::outcome::{Failure, Outcome};
use crate::wire::request::Args;

use super::forwarding::wait::writes;
use super::forwarding::{outbound, scatter_gather, validation};
use super::health::isolation;
use super::members::bootstrap;
use super::redirect;

/// The error of a command that must be atomic and whose keys are in several shards.
const CROSSSLOT: &str =
    "CROSSSLOT Keys in request don't hash to the same shard: give them a common {tag}";

/// What is known about the shard of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// Nothing: it is the command of a client.
    Open,
    /// It needs the leader of this shard.
    Shard(u16),
    /// It was sent to this node as the leader of this shard, and is not forwarded.
    Here(u16),
    /// It needs several shards.
    Across,
    /// It has no keys, and runs on this node.
    Node,
}

/// What becomes of a unit.
pub enum Route {
    /// It runs on this node.
    Here(Place),
    /// It was forwarded, has to wait, or was rejected.
    Done(Flow),
}

fn rejected(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, text: &str) -> Route {
    account::reject(ctx, Some(spec), (Outcome::Failed, text.as_bytes()));
    Route::Done(Flow::Continue)
}

/// Decides where a unit runs, and forwards it if that is another node.
pub fn route(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, to: Destination) -> Route {
    // A node that stops would not wait for the reply of the leader.
    if !ctx.node.lifecycle.stopping.accepts_writes()
        && unit.needs.may_write
        && ctx.request.ticket.is_none()
        && !matches!(to, Destination::Here(_) | Destination::Node)
    {
        return Route::Done(refuse_while_stopping(ctx, unit.spec));
    }
    let shard = match (to, unit.work) {
        (Destination::Open, Work::Command(args, step)) => match shard_of(ctx, unit, args, step) {
            Ok(shard) if let Some(text) = redirect::moved(ctx, unit.spec, args, shard) => {
                return rejected(ctx, unit.spec, &text);
            }
            Ok(shard) => shard,
            Err(route) => return route,
        },
        (Destination::Open, _) => {
            unreachable!("the shard of a transaction is known when it is queued")
        }
        (Destination::Shard(shard), _) => shard,
        (Destination::Here(shard), _) => return check_received(ctx, unit, shard),
        (Destination::Across, _) => return Route::Done(send_across(ctx, unit)),
        (Destination::Node, _) => return on_node(ctx),
    };
    if ctx.node.has_loans()
        && let Some(flow) = deferred::order(ctx, unit, shard)
    {
        return Route::Done(flow);
    }
    if runs_here(ctx.node, shard) {
        return Route::Here(Place::Leader(shard));
    }
    Route::Done(forward(ctx, unit, shard))
}

/// Starts a unit whose keys are in several shards: with a loan, unless it only reads and can do without one.
fn send_across(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    match validation::is_divisible_read(ctx, unit) && !across::takes_read(ctx, unit) {
        true => validation::send(ctx, unit),
        false => across::send(ctx, unit),
    }
}

/// Keeps a write from running. A program gets no reply before its connection is closed: unlike after an error, it then
/// sends the write to another node. After an earlier write of the same pipeline it gets an
/// [error](crate::node::clients::closing), because it would send that one again too.
#[cold]
fn refuse_while_stopping(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec) -> Flow {
    if answer::disconnects_if_unknown(&ctx.node.clients, &ctx.node.config, ctx.conn)
        && !ctx.client().is_guarded()
    {
        return Flow::Waits(Reason::Stop);
    }
    run::refuse(ctx, spec, STOPPING);
    Flow::Continue
}

/// Forwards a unit to the leader of a shard, when the order of its connection allows that.
pub fn forward(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Flow {
    match outbound::may_leave(ctx, [shard].into_iter(), outbound::is_write(unit)) {
        true => outbound::send(ctx, unit, shard),
        false => Flow::Drain,
    }
}

/// The receiver checks again that it has all keys. Of a command on all keys, it executes the part of its shard.
fn check_received(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Route {
    match unit.reach(ctx.node.engine.owners()) {
        reach if reach == Reach::All || reach.is_within(shard) => Route::Here(Place::Leader(shard)),
        _ if ctx.node.engine.owners().layout().is_some() => Route::Here(Place::Leader(shard)),
        _ if shard == MAIN && ctx.node.has_loans() && unit.spec.id != CommandId::Migrate => {
            Route::Here(Place::Leader(shard))
        }
        _ => rejected(ctx, unit.spec, CROSSSLOT),
    }
}

/// A unit that needs no leader runs after everything that its client has requested before.
fn on_node(ctx: &mut Context<'_, '_, '_>) -> Route {
    match ctx.has_earlier_replies() {
        true => Route::Done(Flow::Drain),
        false => Route::Here(Place::Node),
    }
}

/// Whether a unit is a typed command with invalid arguments. It needs no leader: its error gets the syntax of the
/// command, which only the client's node adds, and only to a reply that is not held.
pub fn has_typed_error(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    let Work::Command(_, Step::Data(Err(error))) = unit.work else {
        return false;
    };
    ctx.is_typed && error.without_key.is_none()
}

/// The shard whose leader a client's command needs.
///
/// # Errors
/// What becomes of the command if it needs none, or several.
fn shard_of(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    args: Args<'_>,
    step: &Step<'_>,
) -> Result<u16, Route> {
    let (spec, reach) = (unit.spec, unit.reach(ctx.node.engine.owners()));
    if has_typed_error(ctx, unit) {
        return Err(Route::Here(Place::Node));
    }
    if reach != Reach::None && has_no_map(&ctx.node.cluster) {
        let text = bootstrap::waiting_text(&ctx.node.cluster, &ctx.node.config);
        run::refuse(ctx, spec, Failure::unavailable(&text));
        return Err(Route::Done(Flow::Continue));
    }
    if ctx.node.has_loans() && borrows(ctx, unit, reach) {
        if is_local_query(ctx, step) {
            return Err(Route::Here(Place::Leader(MAIN)));
        }
        return Err(Route::Done(send_across(ctx, unit)));
    }
    let shard = match (reach, step) {
        (Reach::One(shard), _) => shard,
        (Reach::Any, _) => 0,
        (Reach::All, Step::Data(Ok(Command::Many(Many::Scan { cursor, .. })))) => {
            let shard =
                Some(cursor_shard(*cursor)).filter(|&it| it < ctx.node.engine.owners().shards());
            return shard.ok_or(Route::Here(Place::Node));
        }
        (Reach::All, Step::Data(Ok(_))) => {
            return Err(in_parts(ctx, spec, args, scatter_gather::by_shards));
        }
        (Reach::None | Reach::All, _) => return Err(Route::Here(Place::Node)),
        (Reach::Several, _) if scatter_gather::is_divisible(spec.id) => {
            return Err(in_parts(ctx, spec, args, scatter_gather::by_keys));
        }
        (Reach::Several, Step::Data(Err(_))) => return Err(Route::Here(Place::Node)),
        (Reach::Several, _) => {
            return Err(in_parts(ctx, spec, args, scatter_gather::by_keys));
        }
    };
    let is_invalid_write = matches!(step, Step::Data(Err(_))) && spec.is(flag::WRITE);
    if unit.needs.sees_latest || is_invalid_write {
        writes::note(ctx, shard);
    } else if ctx.client().allows_stale_reads()
        // A read that a balancer has numbered must not see the write that follows it when both are repeated.
        && (!ctx.request.must_commit || spec.is(flag::BLOCKING))
        && let Some(route) = route_stale_read(ctx, unit, shard)
    {
        return Err(route);
    }
    Ok(shard)
}

/// Whether a command is a query of an index whose documents are all in `main`, which this node leads. It has no earlier
/// request to follow, and needs no other shard, so the node does not forward it to itself.
fn is_local_query(ctx: &mut Context<'_, '_, '_>, step: &Step<'_>) -> bool {
    let Step::Data(Ok(Command::Many(Many::Search(SearchKind::Query, args)))) = step else {
        return false;
    };
    ctx.request.id.is_none()
        && ctx.request.ticket.is_none()
        && !ctx.has_earlier_replies()
        && runs_here(ctx.node, MAIN)
        && vacancies::is_within_main(&mut ctx.node.engine, &ctx.node.cluster, ctx.db, args.at(1))
}

/// Whether a command runs in `main` on borrowed keys, and not in parts.
fn borrows(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, reach: Reach) -> bool {
    let layout = ctx.node.engine.owners().layout();
    match reach {
        Reach::All => {
            unit.needs.may_write
                || unit.spec.is_search()
                || match unit.work {
                    // Another node may have got the layout first.
                    Work::Command(_, Step::Data(Ok(Command::Many(Many::Scan { cursor, .. }))))
                        if cursor_shard(*cursor) == ALL_SLOTS =>
                    {
                        ctx.node.engine.owners().shards() <= SHARDS_MAX
                    }
                    Work::Command(_, Step::Data(Ok(Command::Many(Many::Keys { .. }))))
                        if ctx.node.cluster.is_cluster_upgraded() =>
                    {
                        true
                    }
                    Work::Command(_, Step::Data(Ok(_))) => {
                        layout.is_some()
                            || ctx
                                .node
                                .cluster
                                .place()
                                .is_some_and(|(map, _)| map.growth.is_some())
                    }
                    Work::Command(..) | Work::Transaction(_) | Work::Watch(..) => false,
                }
        }
        Reach::Several => {
            // It was atomic before the keys were spread, or their tag was split. And a balancer may repeat it when
            // it would have other parts.
            let is_whole = layout.is_some_and(|it| {
                it.first_shards == 1 || ctx.request.id.is_some() || unit.has_split_tag(it)
            });
            (is_whole || !scatter_gather::is_divisible(unit.spec.id))
                && unit.spec.id != CommandId::Migrate
        }
        Reach::None | Reach::Any | Reach::One(_) => false,
    }
}

/// Forwards a command in the parts into which `split` divides it.
fn in_parts(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    split: fn(&mut Context<'_, '_, '_>, &CommandSpec, Args<'_>) -> Flow,
) -> Route {
    let shards = 0..ctx.node.engine.keyspace.count();
    if !deferred::may_split(ctx, spec) || !outbound::may_leave(ctx, shards, spec.is(flag::WRITE)) {
        return Route::Done(Flow::Drain);
    } else if let Some(flow) = across::follow_failure(ctx, false) {
        return Route::Done(flow);
    }
    monitor::report(ctx, spec, args);
    Route::Done(split(ctx, spec, args))
}

/// After READONLY the local replica answers, after everything that the client has requested before. Until it has caught
/// up, that is left to the leader (`None`), unless there can be none.
fn route_stale_read(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Route> {
    let keyspace = &ctx.node.engine.keyspace;
    let replica = (!keyspace.is_absent(shard)).then(|| keyspace.shard(shard));
    let replica = replica.filter(|replica| replica.was_complete())?;
    // The keys may be on their way to it.
    let state = replica.store().ledger().committed();
    if state.steps() != keyspace.owners().steps()
        && !unit
            .reach(&Owners::of(state.layout()?.clone()))
            .is_within(shard)
    {
        return None;
    }
    if !replica.has_caught_up() && !isolation::lacks_quorum(ctx.node.cluster.peers()?, shard) {
        let waits = Route::Done(Flow::Waits(Reason::Leader));
        return replica.leader().is_none().then_some(waits);
    }
    Some(on_node(ctx))
}

/// Whether this node leads a shard, and no earlier command is on its way to another one.
pub fn runs_here(node: &Node, shard: u16) -> bool {
    let is_leader = node.engine.keyspace.is_leader(shard) && !node.is_transferring(shard);
    is_leader && !has_forwarded(&node.cluster, shard)
}

/// Whether the node has no cluster map yet, or no longer a valid one.
pub fn has_no_map(cluster: &Cluster) -> bool {
    let peers = cluster.peers();
    peers.is_none_or(|peers| peers.map.is_none() || peers.own.is_removed)
}

/// Whether forwarded commands for a shard are pending: a command that ran here now would overtake them.
fn has_forwarded(cluster: &Cluster, shard: u16) -> bool {
    let peers = cluster.peers();
    peers.is_some_and(|peers| peers.requests.has_pending(shard))
}
