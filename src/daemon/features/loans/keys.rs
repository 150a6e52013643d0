//! KEYS across shards: the keys of one moment, although each shard [searches](crate::exec::key_search) in slices.
//!
//! ```text
//!   FIND ─▶ FIND ─┬─ no shard has changed, and none has lent keys ─────────────────┬─▶ FOUND ─▶ reply
//!                 └─ otherwise: lock all lenders ─▶ FIND ─▶ the locks have held ───┘
//! ```
//!
//! The leader of `main` polls all shards. The first round takes as long as the scans. A later one only looks up the
//! keys that have changed, so the lenders are locked for a round trip, whatever their size. While they are, only `main`
//! changes, and the moment of the result is that of its own search. No step of a move runs meanwhile.

use super::state::{KeysRead, KeysStage, Progress};
use super::{borrow, poll, replica};
use crate::command::ranges::MAIN;
use crate::exec::blocking::can_write;
use crate::loan::borrower::Status;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::gathering::Topic;
use crate::node::peers::merge::{self, items};
use crate::node::peers::messages::Message;
use crate::node::waits::Reason;
use crate::reactor::timer::Nanos;
use crate::wire::decode::Value;
use crate::wire::reply::encoded;

/// How long the lenders stay locked at most. The borrower keeps them for longer, so that they cannot lapse unnoticed.
const LOCKED_NANOS_MAX: Nanos = 2_000_000_000;
const KEPT_TICKS: u32 = 30;
/// How often the shards are searched again, because a leader has changed or has not answered under the lock.
const REPETITIONS_MAX: u32 = 3;
/// The error after that.
const UNSTEADY: &str =
    "TRYAGAIN leaders of shards have changed or stalled while their keys were searched";

/// Why a run ends without the keys.
enum Interruption {
    Waits(Reason),
    Fails(Vec<u8>),
}

/// The reply to KEYS.
///
/// # Errors
/// What it has to wait for.
pub(super) fn read(ctx: &mut Context<'_, '_, '_>, pattern: &[u8]) -> Result<Vec<u8>, Reason> {
    let earlier = ctx.progress.as_mut().ok_or(Reason::Shards)?.keys.take();
    let is_stepping =
        ctx.node.moves.has_next_step() || ctx.node.engine.keyspace.ledger(MAIN).is_stepping();
    let mut read = match earlier {
        Some(read) => read,
        None if is_stepping => return Err(Reason::Step),
        None => {
            let id = ctx.net.random();
            let stage = KeysStage::Scanning(find(ctx, id, pattern));
            Box::new(KeysRead {
                id,
                stage,
                repetitions: 0,
            })
        }
    };
    let result = advance(ctx, &mut read, pattern);
    progress(ctx).keys = Some(read);
    let format = ctx.reply.format();
    match result {
        Ok(parts) => Ok(encoded(format, |reply| {
            merge::keys(usize::MAX)(parts, reply);
        })),
        Err(Interruption::Fails(text)) => Ok(encoded(format, |reply| reply.error_bytes(&text))),
        Err(Interruption::Waits(reason)) => Err(reason),
    }
}

/// Takes all stages that need not wait. Returns the keys of each shard.
fn advance(
    ctx: &mut Context<'_, '_, '_>,
    read: &mut KeysRead,
    pattern: &[u8],
) -> Result<Vec<Value>, Interruption> {
    let id = read.id;
    loop {
        let next = match read.stage {
            KeysStage::Scanning(first) => {
                let states = replies(&ctx.node.cluster, first)?;
                Some(match states.len() {
                    1 => KeysStage::Fetching(fetch(ctx, id, &states)),
                    _ => KeysStage::Validating {
                        first,
                        second: find(ctx, id, pattern),
                    },
                })
            }
            KeysStage::Validating { first, second } => {
                let states = replies(&ctx.node.cluster, second)?;
                // `main` may have committed a write to lent keys that their lender still lacks.
                let has_lent = |state: &Value| items(state).get(1) != Some(&Value::Int(0));
                Some(
                    match states == replies(&ctx.node.cluster, first)?
                        && !states.iter().any(has_lent)
                    {
                        true => KeysStage::Fetching(fetch(ctx, id, &states)),
                        false => KeysStage::Locking,
                    },
                )
            }
            KeysStage::Locking => {
                lock(ctx)?;
                Some(KeysStage::Locked {
                    poll: find(ctx, id, pattern),
                    since: ctx.net.now(),
                })
            }
            KeysStage::Locked { poll, since } => {
                let status = progress(ctx)
                    .unit
                    .and_then(|unit| ctx.node.loans.borrower.status(unit));
                let has_held = matches!(status, Some(Status::Ready(..)))
                    && ctx.net.now() < since + LOCKED_NANOS_MAX;
                let states = has_held
                    .then(|| replies(&ctx.node.cluster, poll))
                    .transpose()?;
                if let Some(unit) = progress(ctx).unit.take() {
                    ctx.node.loans.borrower.remove(unit);
                }
                states.map(|states| KeysStage::Fetching(fetch(ctx, id, &states)))
            }
            KeysStage::Fetching(poll) => {
                let parts = replies(&ctx.node.cluster, poll)?;
                if parts.iter().all(|part| matches!(part, Value::Array(_))) {
                    return Ok(parts);
                }
                None
            }
        };
        read.stage = match next {
            Some(stage) => stage,
            None if read.repetitions == REPETITIONS_MAX => {
                return Err(Interruption::Fails(UNSTEADY.into()));
            }
            None => {
                read.repetitions += 1;
                KeysStage::Scanning(find(ctx, id, pattern))
            }
        };
    }
}

/// Locks all lenders for the present unit.
fn lock(ctx: &mut Context<'_, '_, '_>) -> Result<(), Interruption> {
    if !can_write(ctx.node, MAIN) {
        return Err(Interruption::Waits(Reason::Shards));
    }
    replica::update_roles(ctx.node, ctx.net);
    let unit = progress(ctx).unit;
    let borrower = &mut ctx.node.loans.borrower;
    match unit.and_then(|unit| Some((unit, borrower.status(unit)?))) {
        Some((unit, Status::Ready(..))) => {
            borrower.keep(unit, KEPT_TICKS);
            return Ok(());
        }
        Some((_, Status::Failed(_))) => {
            return Err(Interruption::Fails(borrow::UNAVAILABLE.into()));
        }
        Some((_, Status::Waiting)) => {}
        None => {
            let unit = ctx.node.lock_lenders();
            progress(ctx).unit = Some(unit);
        }
    }
    Err(Interruption::Waits(Reason::Loan))
}

/// Sends FIND to all shards. Returns the token of that poll.
fn find(ctx: &mut Context<'_, '_, '_>, id: u64, pattern: &[u8]) -> u64 {
    let shards = ctx.node.engine.owners().shards();
    ask(ctx, (0..shards).map(|_| Message::Find(id, pattern)))
}

/// Sends FOUND to all shards, whose replies to FIND are `states`. Returns the token of that poll.
fn fetch(ctx: &mut Context<'_, '_, '_>, id: u64, states: &[Value]) -> u64 {
    let version = |state| items(state).first().map_or(0, merge::count).cast_unsigned();
    ask(
        ctx,
        states
            .iter()
            .map(|state| Message::Found(id, version(state))),
    )
}

/// Sends one message to each shard, in a poll that lasts until the unit ends.
fn ask<'m>(ctx: &mut Context<'_, '_, '_>, messages: impl Iterator<Item = Message<'m>>) -> u64 {
    let questions = (0..).zip(messages.map(|it| it.encode()));
    let topic = Topic::Keys(ctx.node.engine.owners().steps());
    let token = poll::begin(
        &mut ctx.node.cluster,
        ctx.net,
        (topic, ctx.db),
        questions.collect(),
    );
    progress(ctx).polls.push(token);
    token
}

/// The replies of a poll, by shard.
fn replies(cluster: &Cluster, token: u64) -> Result<Vec<Value>, Interruption> {
    let poll = cluster.poll(token).filter(|it| it.is_complete());
    let poll = poll.ok_or(Interruption::Waits(Reason::Poll(token)))?;
    poll.values().map_err(|(_, text)| Interruption::Fails(text))
}

fn progress<'c>(ctx: &'c mut Context<'_, '_, '_>) -> &'c mut Progress {
    let progress = ctx.progress.as_deref_mut();
    progress.expect("only a forwarded unit reads across shards")
}
