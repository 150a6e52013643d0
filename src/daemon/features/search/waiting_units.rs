//! Transactions and scripts wait for an index that is not ready, having done nothing.
//!
//! Their queries run on the reactor, so each would otherwise build an index of its own while all clients wait. A
//! transaction is examined before it begins. A unit with a script is undone at its first such query, and runs again
//! when the index is ready. A unit that has changed a definition or the node, or has borrowed keys, cannot wait.

use super::TIMEOUT_MS;
use super::indexes::{IndexName, QueryPatience, UnitWait};
use super::searches::Builds;
use super::unready::{is_worth_waiting, must_wait};
use super::vacancies::has_indexes;
use crate::command::data::{Command, Many, SearchKind};
use crate::command::id::CommandId;
use crate::command::parse;
use crate::exec::command::Step;
use crate::exec::run::Place;
use crate::exec::unit::{Exec, Unit, Work};
use crate::node::context::{Context, Flow};
use crate::node::waits::Reason;
use crate::reactor::timer::Nanos;

/// How long a unit waits. Its queries then get the error of a timeout.
const WAIT_NANOS_MAX: Nanos = TIMEOUT_MS * 1_000_000;

/// The first index that a transaction queries and that is not ready.
fn first_unready(
    ctx: &mut Context<'_, '_, '_>,
    exec: &Exec<'_>,
    has_waited: bool,
) -> Option<IndexName> {
    let mut db = ctx.db;
    for part in &exec.parts {
        if part.spec.id == CommandId::Select {
            db = parse::selected(part.args).unwrap_or(db);
        } else if part.spec.is_search() {
            match part.parse(ctx) {
                Step::Data(Ok(Command::Many(Many::Search(SearchKind::Define, _)))) => return None,
                Step::Data(Ok(Command::Many(Many::Search(SearchKind::Query, args)))) => {
                    let name = args.at(1).into();
                    let index = IndexName { db, name };
                    if must_wait(ctx.node, &index, has_waited) {
                        return Some(index);
                    }
                }
                _ => {}
            }
        }
    }
    None
}

/// Lets the present unit wait for an index.
fn wait(ctx: &mut Context<'_, '_, '_>, index: IndexName, builds: Builds) -> Flow {
    let (requester, now) = (ctx.requester(), ctx.net.now());
    let carried = ctx
        .node
        .waiting
        .requests
        .carried
        .entry(requester)
        .or_default();
    let since = carried.index.as_ref().map_or(now, |it| it.since);
    carried.index = Some(UnitWait {
        index,
        since,
        builds,
    });
    Flow::Waits(Reason::Index)
}

/// Precedes a transaction or script. Returns its flow if it waits for an index.
pub fn fetch(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, place: Place) -> Option<Flow> {
    if !matches!(place, Place::Leader(shard) if has_indexes(ctx.node, shard)) {
        return None;
    }
    let carried = ctx.node.waiting.requests.carried.get(&ctx.requester());
    let earlier = carried.and_then(|it| it.index.clone());
    let is_overdue = (earlier.as_ref()).is_some_and(|it| ctx.net.now() - it.since > WAIT_NANOS_MAX);
    let may_wait = !is_overdue && ctx.can_stall();
    let has_waited = earlier.is_some();
    if may_wait {
        if let Some(mut it) = earlier
            && is_worth_waiting(ctx.node, &it.index, &mut it.builds)
        {
            return Some(wait(ctx, it.index, it.builds));
        }
        if let Work::Transaction(exec) = unit.work
            && let Some(index) = first_unready(ctx, exec, has_waited)
        {
            return Some(wait(ctx, index, Builds::new()));
        }
    }
    ctx.run.queries = QueryPatience {
        may_wait,
        has_waited,
        is_overdue,
        has_defined: false,
    };
    None
}

/// Lets a unit wait for the index for which its run was undone.
pub fn wait_for_missed(ctx: &mut Context<'_, '_, '_>, index: IndexName) -> Flow {
    wait(ctx, index, Builds::new())
}
