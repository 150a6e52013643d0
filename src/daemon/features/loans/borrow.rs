//! A unit in `main` whose keys are in several shards: it requests them, and runs on their images.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::outbox::TOO_LARGE;
use super::sharing::{self, Next};
use super::{pieces, rehearsal, replica, searching};
use crate::command::codec::{Key, Trailing};
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::remote::Queries;
use crate::command::route::Reach;
use crate::engine::borrowed::Missed;
use crate::exec::command::Handle;
use crate::exec::missing::Missing;
use crate::exec::run::Place;
use crate::exec::unit::Unit;
use crate::exec::{admit, blocking, once};
use crate::loan;
use crate::loan::borrower::{Loan, Status};
use crate::loan::message::{Crossing, Demand, Refusal, Terms};
use crate::node::context::{Context, Flow, Request};
use crate::node::peers::messages::Attempt;
use crate::node::waits::Reason;
use crate::wire::reply::NO_MEMORY_LEFT;

/// The error of a unit whose keys have not arrived in time.
pub const UNAVAILABLE: &str = "CLUSTERDOWN the keys of another shard were not available in time: the command was not executed";

/// The error of a script whose runs have not come to an end.
const TOO_MANY_RUNS: &str = "ERR the script keeps naming further keys of other shards: nothing was changed; declare its keys";
/// The same, if it has only waited for replies of large keys.
const TOO_MANY_CALLS: &str = "ERR the script has too many dependent calls on a large key of another shard: nothing was changed; use a {tag}";
/// Runs after which the time of a script stands still.
const RUNS_BEFORE_PIN: u32 = 3;
/// Runs that have computed other names than the one before, after which the other writes of `main` wait.
const CHANGES_BEFORE_PAUSE: u32 = 2;
/// The most attempts of a unit that end because a remote key or a field has expired since its lock. Fields may expire
/// in every millisecond, so the next attempt takes them as they were at the time of the lock.
const OUTDATED_MAX: u32 = 2;

/// What becomes of a unit.
pub(super) enum Verdict {
    /// It has run, with this result.
    Ran(Result<Flow, Missing>),
    /// It has done nothing, and waits.
    Waits(Reason),
    /// It is not executed, and gets this error.
    Fails(&'static str),
    /// The same, because a lender cannot read the value of this key.
    CannotRead(Key),
}

/// Takes the next step of an admitted unit.
pub(super) fn run(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, handle: Handle) -> Verdict {
    note_detour(ctx, unit);
    if admit::refusal(ctx.node, MAIN, unit.needs, ctx.request.lack).is_some()
        && ctx.request.attempt != Attempt::Withdraw
    {
        return Verdict::Ran(unit.execute(ctx, Place::Leader(MAIN), handle));
    }
    if ctx.node.engine.keyspace.ledger(MAIN).is_stepping() {
        return Verdict::Waits(Reason::Step);
    }
    if let Some(progress) = &mut ctx.progress {
        ctx.node
            .loans
            .renew(progress, ctx.node.engine.keyspace.owners().steps());
    }
    if !blocking::can_write(ctx.node, MAIN) {
        return Verdict::Waits(Reason::Shards);
    }
    replica::update_roles(ctx.node, ctx.net);
    if let Some(verdict) = run_in_pipeline(ctx, unit, handle) {
        return verdict;
    }
    let Some(progress) = &ctx.progress else {
        return Verdict::Waits(Reason::Shards);
    };
    match progress
        .unit
        .and_then(|it| Some((it, ctx.node.loans.borrower.status(it)?)))
    {
        Some((number, Status::Ready(..))) => {
            if let Some(verdict) = await_parts(ctx, number) {
                return verdict;
            }
            if is_complete(ctx, number) {
                return execute(ctx, unit, number, handle);
            }
        }
        Some((_, Status::Failed(refusal))) => {
            let has_all_keys = progress.missed.0.is_none();
            if let (Refusal::Unavailable, Some(progress)) = (refusal, &mut ctx.progress) {
                progress.sharing.get_or_insert_default().has_timed_out = true;
            }
            return Verdict::Fails(match refusal {
                Refusal::Unavailable => UNAVAILABLE,
                Refusal::TooManyRuns if has_all_keys => TOO_MANY_CALLS,
                Refusal::TooManyRuns => TOO_MANY_RUNS,
                Refusal::TooLarge => TOO_LARGE,
                Refusal::NoMemory => NO_MEMORY_LEFT,
                Refusal::Overtaken => once::OVERTAKEN,
                Refusal::Unreadable(key) => return Verdict::CannotRead(key.clone()),
            });
        }
        Some((_, Status::Waiting)) => {}
        None => {
            let demands = demands(
                ctx,
                unit,
                progress.crossing.as_ref().unwrap_or(&Crossing::default()),
            );
            if follows_timeout(ctx, demands.keys().copied()) {
                return Verdict::Fails(UNAVAILABLE);
            }
            let number = ctx.node.loans.borrower.add(demands);
            ctx.progress
                .iter_mut()
                .for_each(|it| it.unit = Some(number));
            // Without foreign keys among the declared ones, it is ready at once.
            return run(ctx, unit, handle);
        }
    }
    Verdict::Waits(Reason::Loan)
}

/// Whether a unit has waited behind one that has failed, and needs a lender that is still silent.
pub(super) fn follows_timeout(
    ctx: &Context<'_, '_, '_>,
    mut lenders: impl Iterator<Item = u16>,
) -> bool {
    let sharing = ctx.progress.as_ref().and_then(|it| it.sharing.as_ref());
    sharing.is_some_and(|it| it.overdue > 0)
        && lenders.any(|it| ctx.node.loans.borrower.is_silent(it))
}

/// Notes whether the keys of a unit are in one lender.
fn note_detour(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) {
    if let Some(progress) = ctx.progress.as_deref_mut() {
        progress.is_detour = (progress.crossing.as_ref())
            .is_none_or(|it| *it == Crossing::default())
            && matches!(unit.reach(ctx.node.engine.owners()), Reach::One(shard) if shard != MAIN);
        // A script may write to undeclared keys of `main`.
        ctx.request.lack.is_decisive = progress.is_detour && !unit.has_script();
    }
}

/// Lets a unit use a loan that it shares with others of its pipeline. `None`: it needs one of its own.
fn run_in_pipeline(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    handle: Handle,
) -> Option<Verdict> {
    let crossing = ctx.progress.as_ref()?.crossing.clone().unwrap_or_default();
    match sharing::advance(ctx, unit)? {
        Next::Wait => return Some(Verdict::Waits(Reason::Loan)),
        Next::GiveUp(number) => {
            let own = demands(ctx, unit, &crossing);
            ctx.node.loans.borrower.replace(number, own);
        }
        Next::Run => {
            let (result, missed) = run_on_images(ctx, unit, 0, handle);
            if missed.is_empty() {
                return Some(Verdict::Ran(result));
            }
            let crossing = ctx.progress.as_mut()?.crossing.get_or_insert_default();
            crossing.claim.add(&missed.claim);
        }
    }
    None
}

/// Whether a unit can run on its grants. Otherwise it requests the next pieces of its images, the answers to the calls
/// of a rehearsal, or new locks because a remote key or a field has expired.
fn is_complete(ctx: &mut Context<'_, '_, '_>, number: u64) -> bool {
    let status = ctx.node.loans.borrower.status(number);
    let (Some(Status::Ready(loans, _)), Some(progress)) = (status, &mut ctx.progress) else {
        unreachable!("the caller has seen the status");
    };
    let at_ms = ctx.node.engine.at_ms();
    let mut answered = loans.values().filter_map(Loan::answered);
    if progress.remote.outdated < OUTDATED_MAX && answered.any(|(_, it)| it.until_ms < at_ms) {
        progress.remote.outdated += 1;
        ctx.node.loans.borrower.release(number);
        return false;
    }
    let mut queries = pieces::receive(&mut progress.remote, loans);
    // The next piece is requested again after this round.
    queries.extend(rehearsal::receive(loans));
    if queries.is_empty() {
        return true;
    }
    progress.remote.rounds_without_run += 1;
    replica::with_borrower(ctx.node, |borrower, replica| {
        borrower.query(
            replica,
            number,
            (BTreeMap::new(), queries),
            &Demand::default(),
        );
    });
    false
}

/// What every lender has to know of the present request.
fn base_demand(request: &Request, unit: &Unit<'_>) -> Demand {
    let own = request.id.filter(|id| !id.is_of_client());
    Demand {
        guard: request.guard.or(own.map(|id| id.outside_of(MAIN))),
        only_reads: !unit.needs.may_write,
        queries: Trailing(Some(Queries::default())),
        ..Demand::default()
    }
}

/// What a unit needs for its first run, by lender.
fn demands(
    ctx: &Context<'_, '_, '_>,
    unit: &Unit<'_>,
    crossing: &Crossing,
) -> BTreeMap<u16, Demand> {
    let (owners, mut claim) = (ctx.node.engine.owners(), unit.claim(Claim::of_command));
    claim.add(&crossing.claim);
    claim
        .keys
        .extend(crossing.watched.keys.iter().map(|(_, key)| key.clone()));
    // Later commands do not wait for a unit whose sender has taken it for one within a shard.
    let pipeline = ctx
        .pipeline
        .as_deref()
        .filter(|_| crossing.claim.is_empty() && unit.needs.may_write);
    let is_detour = ctx.progress.as_ref().is_some_and(|it| it.is_detour);
    let base = Demand {
        terms: Trailing(is_detour.then_some(Terms::Detour)),
        pipeline: ctx.request.id.zip(pipeline.map(Bytes::copy_from_slice)),
        ..base_demand(&ctx.request, unit)
    };
    let read = unit.claim(Claim::of_values);
    let demand = |(lender, claim): (u16, Claim)| {
        let unread = claim
            .keys
            .difference(&read.keys)
            .filter(|_| !read.is_whole() && !unit.has_script());
        (
            lender,
            Demand {
                unread: unread.cloned().collect(),
                claim,
                ..base.clone()
            },
        )
    };
    let mut demands: BTreeMap<u16, Demand> =
        owners.lenders(claim).into_iter().map(demand).collect();
    for key in &crossing.watched.keys {
        if let Some(Demand { watched, .. }) = demands.get_mut(&owners.of_key(&key.1)) {
            watched.client = crossing.watched.client;
            watched.keys.insert(key.clone());
        }
    }
    if let Some((home, token)) = crossing.referral {
        demands.entry(home).or_insert(base).referral = Some(token);
    }
    demands
}

/// Runs a unit that has its grants. If it lacks further keys, it is undone and requests them.
fn execute(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, number: u64, handle: Handle) -> Verdict {
    let (engine, state) = (&mut ctx.node.engine, &ctx.node.loans);
    let Some(Status::Ready(loans, runs)) = state.borrower.status(number) else {
        unreachable!("the caller has seen the status");
    };
    let granted = || {
        loans
            .values()
            .filter_map(|it| Some((&it.demand.claim, &it.grant.as_ref()?.contents)))
    };
    for (_, contents) in granted() {
        ctx.request.lack.memory |= contents.lacks_memory;
        ctx.request.lack.space |= contents.lacks_space;
        if contents.watches_until_ms < engine.at_ms() {
            ctx.request.attempt = Attempt::Withdraw;
        }
    }
    engine.keyspace.begin_borrowing(
        granted().map(|(claim, it)| (claim, &it.images[..])),
        ctx.progress.as_mut().and_then(|it| it.missed.0.take()),
        engine.at_ms(),
    );
    for (&lender, loan) in loans {
        if let Some((queries, answers)) = loan.answered() {
            (engine.keyspace).add_answers(lender, queries, answers, engine.at_ms());
        }
    }
    let progress = &ctx.progress.as_ref().expect("the unit has waited").remote;
    pieces::add_to_images(&mut engine.keyspace, progress);
    let runs = runs.saturating_sub(progress.rounds_without_run);
    searching::exchange(ctx);
    let (result, missed) = run_on_images(ctx, unit, runs, handle);
    searching::exchange(ctx);
    if missed.is_empty() {
        return Verdict::Ran(result);
    }
    if !missed.lacks_keys() {
        searching::keep(ctx, number);
        return await_parts(ctx, number).expect("the run has begun a poll");
    }
    request_missed(ctx, unit, (number, runs), missed);
    Verdict::Waits(Reason::Loan)
}

/// What becomes of a unit that lacks the lenders' parts of a query.
fn await_parts(ctx: &mut Context<'_, '_, '_>, number: u64) -> Option<Verdict> {
    let awaited = searching::awaited(ctx, number).transpose()?;
    Some(awaited.map_or_else(Verdict::Fails, |it| Verdict::Waits(Reason::Poll(it))))
}

/// Runs a unit on the images that the keyspace has, and drops them. If it has lacked something, it is undone.
fn run_on_images(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    runs: u32,
    handle: Handle,
) -> (Result<Flow, Missing>, Missed) {
    pin(ctx, unit, runs);
    // The lenders have the write only after its commit.
    ctx.request.acks_on_leader = false;
    let mut unit = Unit { ..*unit };
    (unit.needs.sees_latest, unit.needs.borrows) = (true, true);
    let result = unit.execute(ctx, Place::Leader(MAIN), handle);
    ctx.node.engine.pin_random(None);
    let missed = ctx.node.engine.keyspace.end_borrowing();
    if missed.is_empty() {
        ctx.node.metrics.stats.loans.units += 1;
    } else {
        ctx.node.metrics.stats.loans.reruns += 1;
        let is_undone = result.as_ref().map_or(true, |flow| flow.is_retried());
        assert!(is_undone, "a unit that has lacked a key is undone");
    }
    (result, missed)
}

/// Requests what a unit has lacked in its last run, after so many earlier ones.
fn request_missed(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    (number, runs): (u64, u32),
    missed: Missed,
) {
    let bytes_max = loan::bytes_max(ctx.progress.as_ref().is_some_and(|it| it.is_detour));
    let has_diverged = missed.remote.has_diverged;
    let has_changed = missed.unused.is_some() || has_diverged;
    let claims = ctx.node.engine.owners().lenders(missed.claim);
    let (queries, base) = (
        missed.remote.into_queries(runs, bytes_max),
        base_demand(&ctx.request, unit),
    );
    replica::with_borrower(ctx.node, |borrower, replica| {
        borrower.query(replica, number, (claims, queries), &base);
    });
    if let Some(progress) = &mut ctx.progress {
        progress.missed = (missed.first, progress.missed.1 + u32::from(has_changed));
        progress.remote.has_diverged |= has_diverged;
        if has_changed && progress.missed.1 >= CHANGES_BEFORE_PAUSE {
            ctx.node.loans.borrower.pause(number);
        }
    }
}

/// Lets a unit need the same as in its last run: with the same random numbers, and in the end the same TIME.
fn pin(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, runs: u32) {
    let Some(progress) = ctx.progress.as_mut() else {
        return;
    };
    let now_us = ctx.node.engine.unit_us(ctx.net.clock());
    let (seed, unix_us) = progress
        .pinned
        .get_or_insert_with(|| (ctx.net.random(), now_us));
    if runs < RUNS_BEFORE_PIN && !progress.remote.has_diverged {
        *unix_us = now_us;
    }
    ctx.node.engine.pin_random(Some(*seed));
    if unit.has_script() {
        ctx.node.engine.pin_time(*unix_us);
        ctx.node.scripts.seed(*seed);
        rehearsal::prepare(&ctx.node.engine, runs, *seed);
    }
}
