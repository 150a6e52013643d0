//! The one way in: every unit of a client, of another node, or that runs again, is submitted here.
//!
//! ```text
//!   client ─┐                      ┌─ here ──▶ admit ─▶ execute ─▶ hold ─▶ wake blocked clients
//!   peer   ─┼─▶ Unit ─▶ submit ─▶ route
//!   retry  ─┘                      └─ elsewhere ─▶ message ─▶ submit there
//! ```

use crate::command::spec::CommandSpec;
use crate::exec::command::{self, Handle, Step};
use crate::exec::run::Place;
use crate::exec::unit::{self, Unit};
use crate::exec::{once, preconditions, wake};
use crate::features::loans::gate;
use crate::features::moves::sampling;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::wire::request::Args;

use super::forwarding::fence;
use super::route::{self, Destination, Route};

/// Runs a unit on this node, or forwards it.
#[inline]
pub fn submit(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    to: Destination,
    handle: Handle,
) -> Flow {
    if ctx.request.guard.is_some() && !ctx.node.waiting.fences.is_empty() {
        fence::activate(ctx);
    }
    let place = match ctx.node.peers {
        None if ctx.request.id.is_some() && route::has_typed_error(ctx, unit) => Place::Node,
        None => Place::Leader(0),
        Some(_) => match route::route(ctx, unit, to) {
            Route::Here(place) => place,
            Route::Done(flow) => return flow,
        },
    };
    if let (Some(id), Place::Leader(shard)) = (ctx.request.id, place) {
        once::mark_unlogged(ctx.node, shard, id);
    }
    let flow = preconditions::around(
        ctx,
        unit,
        place,
        #[inline(always)]
        |ctx| run_here(ctx, unit, place, handle),
    );
    let flow = match (flow, place) {
        (Flow::Waits(reason), Place::Leader(shard))
            if reason.needs_forwarding() && to != Destination::Here(shard) =>
        {
            route::forward(ctx, unit, shard)
        }
        (flow, _) => flow,
    };
    // A read that runs again serves no blocked command: further reads may precede one in its pipeline.
    if ctx.node.waiting.blocked.queues.has_ready()
        && !flow.is_retried()
        && ctx.request.attempt != Attempt::Withdraw
    {
        wake::serve(ctx.node, ctx.net, handle);
    }
    flow
}

/// Runs a unit on this node, and counts it for the advice on moves.
#[inline(always)]
fn run_here(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, place: Place, handle: Handle) -> Flow {
    let counted = match place {
        Place::Leader(shard) if ctx.node.peers.is_some() => Some(shard),
        _ => None,
    };
    if let Some(shard) = counted {
        sampling::begin(ctx.node, unit, shard);
    }
    let flow = match place {
        Place::Leader(shard) if ctx.node.has_loans() && !gate::is_free(ctx, unit, shard) => {
            gate::run(ctx, unit, shard, handle)
        }
        _ => unit.run(ctx, place, handle),
    };
    if let Some(shard) = counted {
        let is_unfinished = flow.is_retried() || flow == Flow::Pending;
        sampling::end(&mut ctx.node.moves, unit, shard, is_unfinished);
    }
    flow
}

/// Parses a command, and submits it if it is on keys or a script. Any other one runs on this node.
#[inline]
pub fn command(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    to: Destination,
    handle: Handle,
) -> Flow {
    unit::advance_time(ctx);
    let step = Step::parse(ctx, spec, args);
    if !matches!(step, Step::Server) {
        // It reads its keys later, so no other request of its connection may be pending.
        let is_alone = spec.reads_later() && ctx.request.ticket.is_none();
        if is_alone && ctx.has_earlier_replies() {
            return Flow::Drain;
        }
        return match submit(ctx, &Unit::command(spec, args, &step), to, handle) {
            Flow::Pending if is_alone => Flow::Barrier,
            flow => flow,
        };
    }
    command::execute(ctx, spec, args, &step, handle)
}
