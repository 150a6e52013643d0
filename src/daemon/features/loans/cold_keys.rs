//! A lender reads the [cold values](crate::features::tiering::values) of a loan before it locks their keys, and the
//! chunks for further calls before it answers these. A step of a move reads the values of the next one.

use super::{remote, shared_grant, trial};
use crate::command::data::{Command, Time};
use crate::command::encode::{self, Change};
use crate::command::op::Action;
use crate::command::remote::{Call, Task};
use crate::command::stream_id::StreamId;
use crate::features::tiering::{Tiering, needs, values};
use crate::loan::message::{Demand, Refusal, Request};
use crate::node::{Engine, Node};
use crate::store::cold::cache::Presence;
use crate::store::cold::needs::Need;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};
use crate::store::cold::survey::Survey;
use crate::store::working;

/// Stands for the attempt of the next step. Those of units begin at a random number below 2^63.
const OF_STEP: u64 = u64::MAX;

/// The cold values and chunks that the images and the calls of a loan need.
///
/// # Errors
/// The read of one has failed.
fn survey(engine: &Engine, shard: u16, demand: &Demand) -> Result<Survey, Refusal> {
    let (lent, mut survey) = (
        remote::lent(engine, shard, demand),
        Survey::new(engine.keyspace.streams),
    );
    for (db, key, stored) in lent.stored().filter(|it| !lent.is_unread(it.1, it.2)) {
        let earlier = survey.values.len();
        let is_copied = match demand.shared_guards() {
            Some(_) => stored.remote_bytes() <= shared_grant::key_bytes_max(),
            None => !lent.is_remote(key, stored) && stored.image_bytes() <= demand.bytes_max(),
        };
        survey.add(
            stored,
            if is_copied {
                Need::Everything
            } else {
                Need::Value
            },
        );
        let queries = lent.queries.filter(|_| stored.has_chunks() && !is_copied);
        for call in queries
            .and_then(|it| it.calls.get(&(db, key.into())))
            .into_iter()
            .flatten()
        {
            for_each_need(call, db, engine.time(), &mut |need| {
                survey.add(stored, need);
            });
        }
        if (survey.values[earlier..].iter()).any(|it| it.presence() == Presence::Failed) {
            return Err(Refusal::Unreadable(key.into()));
        }
    }
    Ok(survey)
}

/// Passes what a call reads of its key to `add`, as far as that is known before the calls that precede it have run.
fn for_each_need(call: &Call, db: u8, time: Time, add: &mut dyn FnMut(Need<'_>)) {
    match (&call.task, trial::parsed(call, db, time)) {
        (_, Some(Command::One(op))) => add(Need::Operation(&op.action)),
        (_, Some(Command::Many(many))) => {
            _ = needs::of_operations(&many, &mut |_, need| add(need));
        }
        (Task::Operation(op), _) if let Ok((Change::One(op), _)) = encode::decode(op) => {
            add(Need::Operation(&op.action));
        }
        (&Task::End(is_first), _) => add(Need::Operation(&Action::LIndex {
            index: if is_first { 0 } else { -1 },
        })),
        (&Task::Entries(ms, number, count), _) => {
            let action = needs::entries_after(StreamId { ms, number }, count as usize);
            add(Need::Operation(&action));
        }
        _ => {}
    }
}

/// Whether the values of a request are in memory. If not, their reads have begun, or begin at a later call.
///
/// # Errors
/// One cannot be read.
pub(super) fn prefetch(node: &mut Node, shard: u16, request: &Request) -> Result<bool, Refusal> {
    if node
        .engine
        .keyspace
        .shard(shard)
        .store()
        .value_cache()
        .is_none()
    {
        return Ok(true);
    }
    if node.tiering.is_reading_lent(shard, request.attempt) {
        return Ok(false);
    }
    let surveyed = survey(&node.engine, shard, &request.demand);
    let Survey { values, ahead, .. } =
        surveyed.inspect_err(|_| release(&mut node.tiering, shard, request))?;
    values::request_ahead(&mut node.engine, &ahead);
    let absent = values.iter().filter(|it| it.presence() == Presence::Absent);
    let bytes = absent.map(ColdValue::bytes).sum();
    // A loan that is too large is refused, or has remote keys.
    if values.is_empty() || !working::is_available(bytes) {
        return Ok(true);
    }
    if bytes > 0 && !node.engine.may_request() {
        return Ok(false);
    }
    let mut pinned = PinnedValues::default();
    (values.into_iter()).for_each(|it| node.engine.cold_reads.pin(it, &mut pinned));
    let is_complete = pinned.is_complete();
    let now = node.metrics.clock();
    node.tiering.keep_lent(shard, request.attempt, pinned, now);
    Ok(is_complete)
}

/// The keys of a request were granted or refused.
pub(super) fn release(tiering: &mut Tiering, shard: u16, request: &Request) {
    tiering.release_lent(shard, request.attempt);
}

/// Reads the values that the next step of a move needs, and keeps them for it.
pub(crate) fn keep_for_step(node: &mut Node, shard: u16, values: Vec<ColdValue>) {
    let mut pinned = PinnedValues::default();
    // A read that has failed is repeated only after its value is unpinned.
    if values.iter().any(|it| it.presence() == Presence::Failed) || values.is_empty() {
        node.tiering.release_lent(shard, OF_STEP);
        return;
    }
    (values.into_iter()).for_each(|it| node.engine.cold_reads.pin(it, &mut pinned));
    let now = node.metrics.clock();
    node.tiering.keep_lent(shard, OF_STEP, pinned, now);
}
