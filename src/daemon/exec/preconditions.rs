//! What the features let a unit wait for, beside the [admission](super::admit) that all units need.

use super::run::Place;
use super::unit::Unit;
use crate::command::id::CommandId;
use crate::command::modules::json;
use crate::command::ranges::MAIN;
use crate::command::resolve;
use crate::command::spec::CommandSpec;
use crate::features::search::{pressure, purge, vacancies, waiting_units};
use crate::features::tiering::units;
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages;
use crate::wire::request::Args;

/// Runs a unit with `run`, unless it has to wait.
#[inline(always)]
pub fn around(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    place: Place,
    run: impl FnOnce(&mut Context<'_, '_, '_>) -> Flow,
) -> Flow {
    if ctx.node.indexes.is_congested()
        && let Some(flow) = pressure::wait(ctx, unit)
    {
        return flow;
    }
    if matches!(unit.spec.id, CommandId::FtDropindex | CommandId::FtDrop)
        && place == Place::Leader(MAIN)
        && let Some(flow) = purge::wait(ctx, unit)
    {
        return flow;
    }
    let may_query =
        matches!(place, Place::Leader(shard) if waiting_units::may_query(ctx.node, unit, shard));
    if may_query && let Some(flow) = waiting_units::begin(ctx, unit) {
        return flow;
    }
    let may_be_cold = units::is_compound(ctx.node, unit);
    let flow = match may_be_cold.then(|| units::begin(ctx, unit)) {
        Some(Some(flow)) => flow,
        _ => run(ctx),
    };
    let flow = match may_be_cold {
        true => units::end(ctx, flow),
        false => flow,
    };
    match may_query {
        true => waiting_units::end(ctx, flow),
        false => flow,
    }
}

/// Whether a forwarded request may wait for an index, a task or the disk, and so [leave its
/// lane](crate::node::waits::Reason::leaves_lane).
#[inline]
pub fn may_wait(node: &Node, shard: u16, args: Args<'_>) -> bool {
    let has_commands = |spec: &CommandSpec| spec.is_script() || spec.id == CommandId::Exec;
    node.indexes.is_congested()
        || node.engine.has_value_files()
        || messages::has_permit(args)
        || vacancies::has_indexes(node, shard) && resolve::command(args).is_some_and(has_commands)
        || args.get(0).is_some_and(|name| json::TYPE.has_command(name))
}
