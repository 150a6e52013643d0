//! The leader of `main` takes one step after the other.
//!
//! ```text
//!   due ─▶ reads of all keys end ─▶ LEND to all shards ─▶ all grants ─┬─▶ logged ─▶ committed ─▶ due
//!                                                                     └─▶ no room: paused for a second
//! ```
//!
//! A step queues among the other loans, and none runs beside it. It begins only when all earlier ones have started:
//! otherwise a long queue for one key would stop the reads of all keys, and use up the patience of the step.

use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::state::{BUSY_WRITES, Mover, NextStep};
use super::step::copying::Advance;
use super::step::{self, Handover};
use super::{commands, room};
use crate::command::layout::bundle::Stage;
use crate::command::layout::{Layout, POSITIONS, PREPARING_STEPS};
use crate::command::loan::{Claim, Extent};
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::exec::blocking::can_write;
use crate::features::loans::replica::with_borrower;
use crate::features::loans::state::Loans;
use crate::features::moves::state::Moves;
use crate::loan::borrower::Status;
use crate::loan::message::{Contents, Demand};
use crate::node::peers::gathering::Topic;
use crate::node::{Config, Node};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::departure::Departure;

/// The time after which a step is tried again that was given up.
const PAUSE_NANOS: Nanos = 1_000_000_000;
/// A step waits this many times as long for its grants as earlier ones have, but at least the time that follows. Then
/// it releases the other shards for a while. Steps that take longer than a pause are left to the borrower's timeouts.
const PATIENCE_FACTOR: Nanos = 4;
const PATIENCE_NANOS_MIN: Nanos = 100_000_000;
const RELEASE_NANOS: Nanos = 300_000_000;
/// How long a step lets scripts search for their keys: the time of one. Overlapping ones would stop the move for good.
const HELD_UP_NANOS_MAX: Nanos = 10_000_000_000;
/// Steps in a row that lack the space for a copy, after which it is given up.
const COPY_ATTEMPTS: u32 = 10;
/// The time in which all nodes learn of the first move, before a key moves.
const NOTICE_NANOS: Nanos = 300_000_000;
/// A move that gives way rests this many times as long as a step has taken, unless the step was below these bytes.
const REST_FACTOR: Nanos = 5;
const LIGHT_BYTES: u64 = 64 << 10;
/// After a large key has left, a move rests so long for each of its bytes, and at most the time that follows. The
/// replicas of its source free it meanwhile, which would prolong the locks of the next steps if cores are few.
const FREEING_NANOS_PER_BYTE: Nanos = 2;
const FREEING_NANOS_MAX: Nanos = 2_000_000_000;
/// The positions of the first step, before the sizes of keys are known, and by what factor the next one may have more.
const FIRST_WIDTH: u64 = POSITIONS >> 12;
const GROWTH_MAX: u64 = 16;

/// The layout, if this node leads `main` and has committed it. Ends the mover of an earlier term.
pub(super) fn led_layout(node: &mut Node) -> Option<Arc<Layout>> {
    node.engine.owners().layout()?;
    let keyspace = &node.engine.keyspace;
    let term = keyspace.can_execute(MAIN).then(|| keyspace.term(MAIN));
    if node.moves.mover.term != term {
        let old = std::mem::replace(
            &mut node.moves.mover,
            Mover {
                term,
                ..Mover::default()
            },
        );
        old.weighing
            .and_then(|(token, _)| node.cluster.end_poll(token));
    }
    let keyspace = &node.engine.keyspace;
    let (latest, known) = (
        keyspace.ledger(MAIN).latest().layout()?,
        node.engine.owners().layout()?,
    );
    (can_write(node, MAIN) && latest.boundary.version == known.boundary.version)
        .then(|| Arc::clone(latest))
}

/// At the end of a turn: begins the next step, or executes it.
pub fn advance(node: &mut Node, net: &mut Net<'_, Node>) {
    let Some(layout) = led_layout(node) else {
        return;
    };
    let has_work = !layout.moves.is_empty() || !layout.to.pinned.is_empty();
    if has_work && layout.extension.is_none() {
        let extended = layout.extended(node.engine.at_ms());
        return commands::log_layout(node, Arc::new(extended));
    }
    give_way(&mut node.moves, &node.config, net);
    let (version, is_due) = (layout.boundary.version, is_due(node, &layout, net.now()));
    let (mover, loans) = (&mut node.moves.mover, &mut node.loans);
    // The step would wait for that unit, and all later units for the step. It keeps its place in the queue.
    let is_held_up = !layout.moves.is_empty()
        && loans.borrower.has_long_search()
        && net.now() < *mover.held_up_since.get_or_insert(net.now()) + HELD_UP_NANOS_MAX;
    if let Some(NextStep {
        unit: Some(unit), ..
    }) = mover.step.take_if(|it| it.version != version || is_held_up)
    {
        loans.borrower.remove(unit);
    }
    if layout.moves.is_empty() {
        loans.borrower.end_reservation();
    } else if mover.step.is_none() && loans.borrower.reserve() && is_due && !is_held_up {
        let positions = layout.next_positions(width(mover, &layout));
        mover.step = Some(NextStep {
            version,
            positions,
            unit: None,
        });
        mover.last.1 = 0;
    }
    let Some(NextStep {
        positions, unit, ..
    }) = &mut mover.step
    else {
        return;
    };
    // A cut among the first shard alone has no lock.
    let polls = || {
        node.cluster
            .peers()
            .into_iter()
            .flat_map(|it| it.gatherings.iter())
    };
    if unit.is_none()
        && (loans.has_cut() || polls().any(|it| matches!(it.topic(), Some(Topic::Keys(_)))))
    {
        return;
    }
    let unit = *unit.get_or_insert_with(|| {
        // A wait for a cut holds no lock. So it counts neither for the timeout of the step, nor for the pause after it.
        mover.last.0 = net.now();
        let claim = Claim {
            extent: Extent::Step(positions.start, positions.end),
            ..Claim::default()
        };
        let demand = Demand {
            claim,
            ..Demand::default()
        };
        loans.borrower.add_reserved(
            (MAIN + 1..layout.shards_in_step())
                .map(|it| (it, demand.clone()))
                .collect_map(),
        )
    });
    let positions = positions.clone();
    let result = match loans.borrower.status(unit) {
        Some(Status::Waiting) => {
            return release_if_late(&mut node.loans, &mut node.moves, net.now(), unit);
        }
        Some(Status::Ready(..)) => execute(node, net, &layout, (unit, positions)),
        Some(Status::Failed(_)) | None => {
            Err("a shard has no leader, or does not answer".to_owned())
        }
    };
    end_step(
        &mut node.loans,
        &mut node.moves,
        net.now(),
        (&layout, unit),
        result,
    );
}

/// The positions that the next step may take.
fn width(mover: &Mover, layout: &Layout) -> u64 {
    match (layout.copying(), mover.width) {
        (Some(_), _) => mover.is_copied.into(),
        (None, 0) => FIRST_WIDTH,
        (None, width) => width,
    }
}

/// Gives a step up if one shard is slow, as during an election: the clients of the others wait for their locks. It
/// keeps its place in the queue.
fn release_if_late(loans: &mut Loans, moves: &mut Moves, now: Nanos, unit: u64) {
    let mover = &mut moves.mover;
    if (1..PAUSE_NANOS).contains(&mover.patience) && now > mover.last.0 + mover.patience {
        loans.borrower.remove(unit);
        (mover.step, mover.rests_until) = (None, now + RELEASE_NANOS);
        mover.patience += mover.patience / 2;
    }
}

/// A step was logged, or is given up.
fn end_step(
    loans: &mut Loans,
    moves: &mut Moves,
    now: Nanos,
    (layout, unit): (&Layout, u64),
    result: Result<(), String>,
) {
    loans.borrower.end_reservation();
    let mover = &mut moves.mover;
    mover.held_up_since = None;
    if let Err(reason) = &result {
        loans.borrower.remove(unit);
        mover.rests_until = now + PAUSE_NANOS;
        if mover.pause.as_ref() != Some(reason) {
            log::warn!("{} is paused: {reason}", layout.moves[0]);
        }
    }
    (mover.step, mover.pause) = (None, result.err());
}

/// Once after each committed step: rests if clients write.
fn give_way(moves: &mut Moves, config: &Config, net: &mut Net<'_, Node>) {
    let mover = &mut moves.mover;
    if mover.last.1 < LIGHT_BYTES || config.values.number("move-rate") > 0 {
        return;
    }
    let bytes = std::mem::take(&mut mover.last.1);
    let took_ms = (net.now() - mover.last.0) / 1_000_000;
    log::debug!("a step has moved {bytes} bytes in {took_ms} ms");
    if mover.is_lender_busy || moves.writes.in_last_second() >= BUSY_WRITES {
        let rest = (REST_FACTOR * (net.now() - mover.last.0)).min(PAUSE_NANOS);
        mover.rests_until = mover.rests_until.max(net.now() + rest);
        net.request_turn_at(net.now() + rest);
    }
}

/// The time that so many bytes take at the rate of the option.
fn paced(config: &Config, bytes: u64) -> Nanos {
    (bytes * 1_000_000_000)
        .checked_div(config.values.number("move-rate"))
        .unwrap_or(0)
}

/// Whether a move runs, has its shards, and may take its next step.
fn is_due(node: &Node, layout: &Layout, now: Nanos) -> bool {
    let Mover {
        rests_until, last, ..
    } = node.moves.mover;
    !layout.moves.is_empty()
        && now >= rests_until
        && (layout.boundary.preparing > 0 || now >= last.0 + paced(&node.config, last.1))
        && node.waiting.pause.is_none()
        && node.cluster.place().is_some_and(|(map, _)| {
            map.growth.is_some() && map.used_shards() == layout.to.slots.shards
        })
}

/// Logs a step that has its grants.
///
/// # Errors
/// Why it cannot be taken now.
fn execute(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    layout: &Layout,
    (unit, positions): (u64, Range<u64>),
) -> Result<(), String> {
    let Some(Status::Ready(loans, _)) = node.loans.borrower.status(unit) else {
        unreachable!("the caller has seen the status");
    };
    let granted = loans.values().filter_map(|it| it.grant.as_ref());
    let lent: Vec<Contents> = granted.map(|it| it.contents.clone()).collect();
    if lent.iter().any(|it| it.lacks_space) || node.engine.lacks_space(MAIN) {
        return Err("a disk or a shard is full".to_owned());
    }
    node.moves.mover.is_lender_busy = lent.iter().any(|it| it.is_busy);
    let own = step::departure(node, MAIN, positions.clone());
    let lent = (lent.iter()).filter_map(|it| Some((it.departure.0.as_ref()?, &it.images[..])));
    let found: Vec<_> = [(&own.0, &own.1[..])]
        .into_iter()
        .chain(lent)
        .filter(|it| it.0.end >= positions.start)
        .collect();
    if found.len() != usize::from(layout.shards_in_step())
        || !step::is_ordered(node, MAIN, &positions)
    {
        return Err("the shards do not agree on the order of their keys yet".to_owned());
    }
    let mut handover = fitting(node, layout, &found)?;
    step::apply(node, MAIN, &handover.changes[0]);
    with_borrower(node, |borrower, replica| {
        borrower.on_executed(replica, unit, |it| {
            [
                std::mem::take(&mut handover.changes[usize::from(it)]).into(),
                Bytes::new(),
            ]
        });
    });
    report(layout, &handover);
    plan_next(
        &mut node.moves,
        &node.config,
        net,
        layout,
        &handover,
        found.iter().map(|it| it.0.keys).sum(),
    );
    Ok(())
}

/// The step for which the nodes have the memory. A large tag stays if they keep lacking that for its copy.
///
/// # Errors
/// They lack it for other keys.
fn fitting(
    node: &mut Node,
    layout: &Layout,
    found: &[(&Departure, &[u8])],
) -> Result<Handover, String> {
    let handover = Handover::of(layout, found, &node.engine, false);
    let Advance { begun, bytes, .. } = handover.advance;
    let fits = begun.map_or(Ok(()), |it| room::check_copy(node, it));
    let copy_fails = match fits {
        Ok(()) => match room::take(node, &handover.gains) {
            Ok(()) => return Ok(handover),
            Err(reason) if bytes == 0 => return Err(reason),
            Err(reason) => reason,
        },
        Err(reason) => reason,
    };
    node.moves.mover.copy_failures += 1;
    // A copy that has begun is purged even if the move then has to pause.
    let can_give_up = layout.may_leave_tag() || layout.copying().is_some();
    if node.moves.mover.copy_failures < COPY_ATTEMPTS || !can_give_up {
        return Err(copy_fails);
    }
    let handover = Handover::of(layout, found, &node.engine, true);
    room::take(node, &handover.gains).map(|()| handover)
}

/// Logs the keys that a step leaves in their shards, and the end of a move.
fn report(layout: &Layout, handover: &Handover) {
    let shown = |name: &[u8]| name[..name.len().min(100)].escape_ascii().to_string();
    if let Some((bundle, shard, hindrance)) = &handover.advance.stayed {
        let (name, reason) = (shown(bundle.name()), hindrance.text());
        log::warn!("the keys with the name or tag \"{name}\" stay in shard {shard}: {reason}");
    }
    let width = handover.advance.end - layout.boundary.start;
    if layout.boundary.left == width
        && layout.boundary.preparing <= 1
        && handover.advance.copying.is_none()
    {
        log::info!("{} is complete", layout.moves[0]);
    }
}

/// Sets the size and the time of the step after this one. `keys`: those of all shards that lose some.
fn plan_next(
    moves: &mut Moves,
    config: &Config,
    net: &mut Net<'_, Node>,
    layout: &Layout,
    Handover { advance, bytes, .. }: &Handover,
    keys: u64,
) {
    let bytes = if advance.is_urgent { 0 } else { *bytes };
    let (budget, width, delay) = (
        step::budget(config),
        advance.end - layout.boundary.start,
        paced(config, bytes),
    );
    let mover = &mut moves.mover;
    // A step that lists tags or copies a large bundle shows nothing about the sizes of the next keys.
    if layout.boundary.preparing > 0 || width > 0 && layout.copying().is_none() {
        let by_bytes = (width * budget.bytes as u64 / bytes.max(1))
            .clamp(width / GROWTH_MAX, width * GROWTH_MAX);
        mover.width = by_bytes.min(POSITIONS * budget.keys as u64 / keys.max(1));
    }
    mover.patience = (PATIENCE_FACTOR * (net.now() - mover.last.0))
        .max(mover.patience / 8 * 7)
        .max(PATIENCE_NANOS_MIN);
    mover.copy_failures = 0;
    (mover.last.1, mover.is_copied) = (bytes, advance.is_complete);
    if layout.boundary.steps + 1 == u64::from(PREPARING_STEPS) {
        mover.rests_until = net.now() + NOTICE_NANOS;
    }
    if let Some(Stage::Sending(_, sent)) = layout.copying().map(|it| it.stage)
        && advance.removals.is_some()
    {
        let rest = (FREEING_NANOS_PER_BYTE * sent).min(FREEING_NANOS_MAX);
        mover.rests_until = net.now() + rest;
        net.request_turn_at(mover.rests_until);
    }
    net.call_later(
        Duration::from_nanos((mover.last.0 + delay).saturating_sub(net.now())),
        |_| {},
    );
}
