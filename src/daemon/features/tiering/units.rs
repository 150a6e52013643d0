//! Transactions and scripts on [cold values](super::values): they wait for their declared keys, and are undone at
//! another one. A script does not declare its chunks.

use super::needs::{self, Parsed};
use super::values::{may_wait, missing_bytes, wait};
use crate::command::id::CommandId;
use crate::command::loan::Claim;
use crate::command::parse;
use crate::engine::keyspace::View;
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::store::cold::cache::Presence;
use crate::store::cold::needs::Need;
use crate::store::cold::prefetch::ColdValue;
use crate::store::cold::survey::Survey;
use crate::store::working;
use crate::wire::request::Args;

/// How often a transaction or script is undone for values.
const UNDONE_RUNS_MAX: u32 = 2;

/// Lets a unit wait for the values of the keys that it declares, unless the process lacks the memory for all of them.
pub(crate) fn wait_for_declared(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Flow> {
    if !ctx.node.engine.has_value_files() || !may_wait(ctx) {
        return None;
    }
    let (mut db, node) = (ctx.db, &mut *ctx.node);
    let (time, mut survey) = (
        node.engine.time(),
        Survey::new(node.engine.keyspace.streams),
    );
    let has_chunks = node.engine.keyspace.cold().chunks > 0;
    let mut add = |node: &mut Node, db: u8, key: &[u8], need: Need<'_>| {
        (node.engine.keyspace).survey((db, key), need, View::Latest, time.at_ms, &mut survey);
    };
    let mut add_command = |node: &mut Node, db: u8, spec, args, keys: Option<Args<'_>>| {
        if let Some(keys) = keys {
            return keys.iter().for_each(|key| add(node, db, key, Need::Value));
        }
        match has_chunks
            .then(|| parse::data(spec, args, time, db))
            .flatten()
        {
            Some(Ok(ref command)) => {
                let parsed = Parsed {
                    spec,
                    args,
                    command,
                };
                needs::for_each(node, parsed, &mut |node, key, need| {
                    add(node, db, key, need);
                });
            }
            _ => (Claim::of_values(spec, args).keys.iter())
                .for_each(|key| add(node, db, key, Need::Value)),
        }
    };
    match unit.work {
        Work::Command(args, Step::Script(Ok(call))) => {
            add_command(node, db, unit.spec, args, Some(call.keys));
        }
        Work::Command(args, Step::Data(Ok(_))) => add_command(node, db, unit.spec, args, None),
        Work::Transaction(exec) => {
            for part in &exec.parts {
                match &part.call {
                    Some(Ok(call)) => add_command(node, db, part.spec, part.args, Some(call.keys)),
                    Some(Err(_)) => {}
                    None if part.spec.id == CommandId::Select => {
                        db = parse::selected(part.args).unwrap_or(db);
                    }
                    None => add_command(node, db, part.spec, part.args, None),
                }
            }
        }
        Work::Command(..) | Work::Watch(..) => {}
    }
    let values = survey.values;
    let is_missing =
        |it: &ColdValue| matches!(it.presence(), Presence::Absent | Presence::Requested);
    let fits = working::is_available(missing_bytes(&values));
    (fits && values.iter().any(is_missing)).then(|| wait(ctx, values))
}

/// Precedes a transaction or a script. Returns its flow if it waits for the values of its declared keys.
#[inline]
pub fn fetch(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Flow> {
    if !ctx.node.engine.has_value_files() {
        return None;
    }
    if let Some(flow) = wait_for_declared(ctx, unit) {
        return Some(flow);
    }
    let carried = ctx.node.waiting.requests.carried.get(&ctx.requester());
    let earlier = carried.and_then(|it| it.cold.as_ref());
    // A script that finds one key in each run would otherwise run once for each of them.
    let has_runs_left = earlier.is_none_or(|it| it.undone_runs < UNDONE_RUNS_MAX);
    ctx.run.may_await_values = may_wait(ctx) && ctx.can_stall() && has_runs_left;
    None
}

/// Lets a unit wait for the values for which its run was undone.
pub fn wait_for_missed(ctx: &mut Context<'_, '_, '_>, values: Vec<ColdValue>) -> Flow {
    let flow = wait(ctx, values);
    let requester = ctx.requester();
    let carried = ctx.node.waiting.requests.carried.get_mut(&requester);
    let state = carried.and_then(|it| it.cold.as_mut());
    state.expect("the request waits").undone_runs += 1;
    flow
}
