//! [Remote keys](crate::command::remote) in the course of a unit: `main` forwards commands, and a lender answers them.

use std::collections::BTreeMap;

use super::rehearsal::{self, Clock};
use super::trial::{Bounds, execute, parsed};
use crate::command::codec::{Encoded, Key};
use crate::command::data::{Command, Time};
use crate::command::remote::{Answer, Answers, Call, Queries, RemoteKey, Task};
use crate::command::resolve;
use crate::command::spec::{CommandSpec, flag};
use crate::engine::keyspace::Keyspace;
use crate::exec::admit::{self, Space};
use crate::exec::sizes::LONG_BYTES;
use crate::features::search::long_documents;
use crate::loan::BYTES_MAX;
use crate::loan::message::{Demand, Refusal};
use crate::node::context::Context;
use crate::node::{Engine, Node};
use crate::store::images::Lent;
use crate::store::types::excerpts;
use crate::wire::request::Args;

/// In `main`: begins a command of a unit that borrows, and lets a lender execute it if possible. Returns whether it has
/// its reply.
#[cold]
pub(crate) fn forward(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    command: &Command<'_>,
) -> bool {
    let keyspace = &ctx.node.engine.keyspace;
    keyspace.begin_borrowing_command(ctx.in_script, spec.is(flag::FAST));
    let (mut interpreter, reply) = ctx.interpreter();
    interpreter.forward(args, command, reply)
}

/// In a lender: the keys of a demand as they are now.
pub(super) fn lent<'a>(engine: &'a Engine, shard: u16, demand: &'a Demand) -> Lent<'a> {
    Lent {
        store: engine.keyspace.shard(shard).store(),
        claim: &demand.claim,
        unread: &demand.unread,
        queries: demand.queries.0.as_ref(),
        at_ms: engine.at_ms(),
    }
}

/// Why a lender does not grant images of so many bytes.
pub(super) fn size_refusal(node: &Node, bytes: usize, bytes_max: usize) -> Option<Refusal> {
    match bytes {
        ..=LONG_BYTES => None,
        bytes if bytes > bytes_max => Some(Refusal::TooLarge),
        bytes => admit::length_error(node, bytes).map(|_| Refusal::NoMemory),
    }
}

/// In a lender: the images and the answers for a demand whose lock has this time.
///
/// # Errors
/// They are too large, or the process lacks the memory for them.
pub(super) fn grant(
    node: &mut Node,
    shard: u16,
    demand: &Demand,
    lock_ms: u64,
    clock: Clock<'_>,
) -> Result<(Vec<u8>, Option<Answers>), Refusal> {
    let lent = lent(&node.engine, shard, demand);
    let Some(queries) = &demand.queries.0 else {
        return Ok((lent.images(), None));
    };
    // No new lock has preceded the request for these.
    if !queries.images.is_empty() {
        size_refusal(node, lent.bytes(), demand.bytes_max()).map_or(Ok(()), Err)?;
    }
    let (mut images, mut answers) = (lent.images(), outlines(&lent, lock_ms));
    if lent.is_selective() {
        let listing = lent.select(&queries.selections, BYTES_MAX, &mut images);
        answers.listing = Some(listing.ok_or(Refusal::TooLarge)?);
    }
    answer(node, shard, demand, &mut answers, clock)?;
    Ok((images, Some(answers)))
}

/// The remote keys of a loan as they are at the time of its lock, without answers.
fn outlines(lent: &Lent<'_>, lock_ms: u64) -> Answers {
    let (mut keys, mut until_ms) = (BTreeMap::new(), u64::MAX);
    for (db, key, stored) in lent.remote() {
        let expiries = [stored.expire_at_ms, stored.next_field_expiry(lock_ms)];
        until_ms = expiries.into_iter().flatten().fold(until_ms, u64::min);
        let remote = RemoteKey {
            bytes: stored.remote_bytes() as u64,
            has_pieces: excerpts::has_pieces(stored),
            outline: excerpts::outline(Some(stored)).into(),
            answers: Vec::new(),
        };
        keys.insert((db, key.into()), remote);
    }
    Answers {
        at_ms: lock_ms,
        until_ms,
        keys,
        listing: None,
    }
}

/// A call that a lender executes.
struct Due<'q> {
    place: &'q (u8, Key),
    call: &'q Call,
    command: Option<Command<'q>>,
    /// Whether its unit may never make it, nor any later call on its key.
    is_optional: bool,
}

/// The calls on the remote keys among `answers`, without a rehearsal. The optional ones are last, so that a limit
/// refuses a loan only for what its unit needs.
fn due_calls<'q>(queries: &'q Queries, answers: &Answers, time: Time) -> Vec<Due<'q>> {
    let mut all = Vec::new();
    for (place, calls) in (queries.calls.iter()).filter(|it| answers.keys.contains_key(it.0)) {
        let last_needed = calls.iter().rposition(|it| !it.is_guess);
        for (at, call) in calls.iter().enumerate() {
            if !matches!(call.task, Task::Rehearse(_)) {
                all.push(Due {
                    place,
                    call,
                    command: parsed(call, place.0, time),
                    is_optional: Some(at) > last_needed,
                });
            }
        }
    }
    all.sort_by_key(|it| it.is_optional);
    all
}

/// Executes the calls on the remote keys among `answers`, adds their results, and undoes them.
///
/// # Errors
/// The results are too large, or the process lacks the memory for a call.
fn answer(
    node: &mut Node,
    shard: u16,
    demand: &Demand,
    answers: &mut Answers,
    clock: Clock<'_>,
) -> Result<(), Refusal> {
    let queries = demand.queries.0.as_ref().expect("they have answers");
    let time = Time {
        at_ms: answers.at_ms,
        ..node.engine.time()
    };
    let due = due_calls(queries, answers, time);
    if due.is_empty() {
        return Ok(());
    }
    for it in due.iter().filter(|it| it.call.task == Task::Piece(0)) {
        let bytes = answers.keys[it.place].bytes as usize;
        size_refusal(node, bytes, demand.bytes_max()).map_or(Ok(()), Err)?;
    }
    node.metrics.stats.loans.calls += due.len() as u64;
    let (all, memory) = (&node.engine.keyspace, &node.config.options.memory);
    let (other_bytes, others_expire) = match memory.bytes_max {
        0 => (0, false),
        _ => (
            all.dataset_bytes() - all.shard_bytes(shard),
            all.expiring() > 0,
        ),
    };
    let bounds = Bounds {
        memory,
        account: &node.memory.account,
        peers: node.cluster.peers(),
        time,
        other_bytes,
        others_expire,
    };
    node.engine.keyspace.try_out(shard, |keyspace| {
        let left = execute_all(keyspace, &bounds, &due, answers, demand.bytes_max())?;
        if let Some((place, it)) = rehearsal::asked(queries) {
            let calls = rehearsal::foresee(keyspace, &bounds, answers, place, it, left, clock);
            if let Some(key) = answers.keys.get_mut(place) {
                key.answers.push(Answer::of_reply(calls.encode()));
            }
        }
        Ok(())
    })
}

/// Adds the answers to calls, up to the first optional one that exceeds a limit. Returns what is `left` of the bytes.
fn execute_all(
    keyspace: &mut Keyspace,
    bounds: &Bounds<'_>,
    calls: &[Due<'_>],
    answers: &mut Answers,
    mut left: usize,
) -> Result<usize, Refusal> {
    let mut index_room = usize::MAX;
    for due in calls {
        let (&(db, ref key), command) = (due.place, due.command.as_ref());
        let answer = if command.is_some_and(|it| !bounds.allows(keyspace, db, it)) {
            Err(Refusal::NoMemory)
        } else {
            index_room = long_documents::room(bounds.limits(keyspace));
            let answer = execute(keyspace, bounds.time, (db, key), (due.call, command), left);
            (answer.filter(|it| it.bytes() <= left)).ok_or(Refusal::TooLarge)
        };
        if answer.is_err() && due.is_optional {
            break;
        }
        let (answer, key) = (answer?, answers.keys.get_mut(due.place));
        left -= answer.bytes();
        key.expect("the key is remote").answers.push(answer);
    }
    let may_add = calls.iter().any(|it| takes_space(it.call));
    match may_add && keyspace.has_long_writes() && keyspace.promise_room(index_room).is_err() {
        true => Err(Refusal::NoMemory),
        false => Ok(left),
    }
}

/// Whether a call may add data.
fn takes_space(call: &Call) -> bool {
    match &call.task {
        Task::Command(args) | Task::Stored(args) if !args.args().is_empty() => {
            resolve::command(args.args()).is_some_and(|it| Space::of(it) > Space::Little)
        }
        _ => false,
    }
}
