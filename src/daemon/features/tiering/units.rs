//! Transactions and scripts on [cold values](super::values). They wait for their declared keys. Of other keys and of
//! chunks they learn only while they run.
//!
//! From the first missing value on, a run is a *trial*: each command that lacks a value is [skipped](skip), and the
//! unit continues. So one run finds the values of a whole loop, such as that of BullMQ over its jobs. The trial is then
//! undone, and the unit waits for all these values.
//!
//! Invariant: a trial [ends](end_trial) before anything that no undo takes back, and before a read of the disk.

use std::collections::BTreeMap;

use super::needs::{self, Parsed};
use super::values::{may_wait, missing_bytes, wait};
use crate::command::data::Command;
use crate::command::id::CommandId;
use crate::command::loan::Claim;
use crate::command::parse;
use crate::command::spec::flag;
use crate::disk::values::name::ValueId;
use crate::engine::keyspace::View;
use crate::exec::command::Step;
use crate::exec::missing::{Missing, UNDONE};
use crate::exec::unit::{Unit, Work};
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::store::cold::cache::Presence;
use crate::store::cold::needs::Need;
use crate::store::cold::prefetch::ColdValue;
use crate::store::cold::survey::Survey;
use crate::store::database::Store;
use crate::store::{HashSeed, working};
use crate::wire::request::Args;

/// The values that the trials of a unit find may take this part of the spare memory: a write copies its value, and the
/// replies need memory too. The reactor reads further ones, one after the other.
const AWAITED_DIVISOR: usize = 4;

/// The values that a trial has lacked, by shard and id. They are read in this order, which is that of their files.
#[derive(Default)]
pub struct MissedValues(BTreeMap<(u16, ValueId), ColdValue>);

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
    let pinned_bytes = earlier.map_or(0, |it| it.pinned.bytes());
    if may_wait(ctx) && ctx.can_stall() {
        let bytes_max = (ctx.node.memory.account.spare_bytes() + pinned_bytes) / AWAITED_DIVISOR;
        ctx.run.awaitable_bytes = bytes_max.saturating_sub(pinned_bytes);
    }
    None
}

/// Notes the values that a command of a unit lacks, and replies in its place. The run is a trial from now on.
pub(super) fn skip(
    ctx: &mut Context<'_, '_, '_>,
    parsed: Parsed<'_, '_>,
    values: Vec<ColdValue>,
) -> Flow {
    let run = &mut ctx.run;
    run.miss(Missing::Values(MissedValues::default()));
    let mut may_continue = false;
    if let Some(Missing::Values(MissedValues(missed))) = &mut run.missing {
        for value in values {
            let bytes = value.bytes();
            if missed.insert((value.shard(), value.id()), value).is_none() {
                run.awaitable_bytes = run.awaitable_bytes.saturating_sub(bytes);
            }
        }
        may_continue = run.awaitable_bytes > 0;
    }
    if !may_continue {
        ctx.abort = Some(UNDONE.into());
        return ctx.error(UNDONE);
    }
    // Scripts expect that a key may be absent, so most of them continue after its reply.
    match parsed.command {
        // Such a command would create the key, at any length. Most of them return a count.
        Command::One(_) if parsed.spec.is(flag::DENYOOM) => ctx.reply.int(0),
        Command::One(op) => {
            Store::new(HashSeed(0, 0)).apply(op, ctx.node.engine.at_ms(), &mut ctx.reply);
        }
        Command::Many(_) => ctx.reply.nil(),
    }
    Flow::Continue
}

/// Whether the present run has skipped a command.
#[inline]
pub fn is_trial(ctx: &Context<'_, '_, '_>) -> bool {
    matches!(ctx.run.missing, Some(Missing::Values(_)))
}

/// If the run is a trial, ends it with an error of the present command, and returns true.
#[inline]
pub fn end_trial(ctx: &mut Context<'_, '_, '_>) -> bool {
    let is_trial = is_trial(ctx);
    if is_trial {
        ctx.abort = Some(UNDONE.into());
        ctx.error(UNDONE);
    }
    is_trial
}

/// Lets a unit wait for the values that its trial has lacked.
pub fn wait_for_missed(ctx: &mut Context<'_, '_, '_>, MissedValues(values): MissedValues) -> Flow {
    wait(ctx, values.into_values().collect())
}
