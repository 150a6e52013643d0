//! [Remote keys](crate::command::remote) in the course of a unit: `main` forwards commands, and a lender answers them.

use std::collections::BTreeMap;

use crate::command::data::{Command, Time};
use crate::command::id::CommandId;
use crate::command::remote::{Answer, Answers, Call, Queries, RemoteKey, Task};
use crate::command::spec::{CommandSpec, flag};
use crate::command::{parse, resolve};
use crate::engine::interpreter::{Interpreter, Scope};
use crate::engine::keyspace::{KeyChanges, Keyspace, View};
use crate::exec::admit::{self, Space};
use crate::exec::search::long_documents;
use crate::exec::sizes::{LONG_BYTES, Limits};
use crate::loan::BYTES_MAX;
use crate::loan::message::{Demand, Refusal};
use crate::node::Node;
use crate::node::context::Context;
use crate::store::images::{self, Lent};
use crate::store::types::excerpts;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

/// In `main`: begins a command of a unit that borrows, and lets a lender execute it if possible. Returns whether it has
/// its reply.
#[cold]
pub(in crate::exec) fn forward(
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
pub(super) fn lent<'a>(node: &'a Node, shard: u16, demand: &'a Demand) -> Lent<'a> {
    Lent {
        store: node.engine.keyspace.shard(shard).store(),
        claim: &demand.claim,
        unread: &demand.unread,
        queries: demand.queries.0.as_ref(),
        at_ms: node.engine.at_ms(),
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
) -> Result<(Vec<u8>, Option<Answers>), Refusal> {
    let lent = lent(node, shard, demand);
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
    answer(node, shard, (queries, demand.bytes_max()), &mut answers)?;
    Ok((images, Some(answers)))
}

/// The remote keys of a loan as they are at the time of its lock, without answers.
fn outlines(lent: &Lent<'_>, lock_ms: u64) -> Answers {
    let (mut keys, mut until_ms) = (BTreeMap::new(), u64::MAX);
    for (db, key, entry) in lent.remote() {
        let expiries = [entry.expire_at_ms, entry.next_field_expiry(lock_ms)];
        until_ms = expiries.into_iter().flatten().fold(until_ms, u64::min);
        let remote = RemoteKey {
            bytes: images::remote_bytes(entry) as u64,
            has_pieces: excerpts::has_pieces(entry),
            outline: excerpts::outline(Some(entry)).into(),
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

/// Executes the calls on the remote keys among `answers`, adds their results, and undoes them.
///
/// # Errors
/// The results are too large, or the process lacks the memory for a call.
fn answer(
    node: &mut Node,
    shard: u16,
    (queries, bytes_max): (&Queries, usize),
    answers: &mut Answers,
) -> Result<(), Refusal> {
    let time = Time {
        at_ms: answers.at_ms,
        ..node.engine.time()
    };
    let mut tasks = Vec::new();
    for (place, calls) in &queries.calls {
        for call in calls.iter().filter(|_| answers.keys.contains_key(place)) {
            let command = parsed(call, place.0, time);
            if call.task == Task::Piece(0) {
                size_refusal(node, answers.keys[place].bytes as usize, bytes_max)
                    .map_or(Ok(()), Err)?;
            }
            tasks.push((place, call, command));
        }
    }
    if tasks.is_empty() {
        return Ok(());
    }
    node.metrics.stats.loans.calls += tasks.len() as u64;
    let (all, memory) = (&node.engine.keyspace, &node.config.options.memory);
    let (other_bytes, others_expire) = match memory.bytes_max {
        0 => (0, false),
        _ => (
            all.dataset_bytes() - all.shard_bytes(shard),
            all.expiring() > 0,
        ),
    };
    let takes_space = |call: &Call| match &call.task {
        Task::Command(args) | Task::Stored(args) if !args.args().is_empty() => {
            resolve::command(args.args()).is_some_and(|it| Space::of(it) > Space::Little)
        }
        _ => false,
    };
    let may_add = tasks.iter().any(|it| takes_space(it.1));
    node.engine.keyspace.try_out(shard, |keyspace| {
        let (mut left, mut index_room) = (bytes_max, usize::MAX);
        for (place, call, command) in tasks {
            let limits = Limits {
                memory,
                account: &node.memory.account,
                peers: node.peers.as_deref(),
                keyspace,
                at_ms: time.at_ms,
                other_bytes,
                others_expire,
            };
            if command
                .as_ref()
                .is_some_and(|it| limits.error(place.0, it).is_some())
            {
                return Err(Refusal::NoMemory);
            }
            index_room = long_documents::room(limits);
            let task = (call, command.as_ref());
            let answer = execute(keyspace, time, (place.0, &place.1), task, left);
            let answer = answer.filter(|it| it.bytes() <= left);
            let answer = answer.ok_or(Refusal::TooLarge)?;
            left -= answer.bytes();
            let key = answers.keys.get_mut(place).expect("the key is remote");
            key.answers.push(answer);
        }
        match may_add && keyspace.has_long_writes() && keyspace.promise_room(index_room).is_err() {
            true => Err(Refusal::NoMemory),
            false => Ok(()),
        }
    })
}

/// The command of a call, at the time of the lock. The id of XADD stays the same when the lock is extended.
fn parsed(call: &Call, db: u8, mut time: Time) -> Option<Command<'_>> {
    let (Task::Command(args) | Task::Stored(args)) = &call.task else {
        return None;
    };
    let args = Some(args.args()).filter(|it| !it.is_empty())?;
    let spec = resolve::command(args).filter(|spec| spec.takes(args.len()))?;
    time.random = call.random;
    if spec.id == CommandId::Xadd {
        time.at_ms = time.at_ms.min(call.at_ms);
    }
    parse::data(spec, args, time, db)?.ok()
}

/// The answer to a call; `None` if its reply exceeds `bytes_max`.
fn execute(
    keyspace: &mut Keyspace,
    time: Time,
    (db, key): (u8, &[u8]),
    (call, command): (&Call, Option<&Command<'_>>),
    bytes_max: usize,
) -> Option<Answer> {
    let mut changes = KeyChanges {
        recording: true,
        records_fields: true,
        ..KeyChanges::default()
    };
    let mut interpreter = Interpreter {
        keyspace,
        changes: &mut changes,
        db,
        time,
        scope: Scope {
            view: View::Latest,
            ..Scope::default()
        },
    };
    let mut out = Vec::new();
    let format = [ReplyFormat::Resp2, ReplyFormat::Resp3][usize::from(call.is_resp3)];
    let mut reply = Reply::new(&mut out, format).with_bytes_max(bytes_max);
    let answer = interpreter.answer(key, (&call.task, command), &mut reply);
    (!reply.is_over_limit()).then(|| Answer {
        reply: out.into(),
        ..answer
    })
}
