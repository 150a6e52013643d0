//! A unit in `main` that has locked all lenders, and waits for their parts of its queries.

use super::state::Searching;
use crate::loan::borrower::Status;
use crate::node::context::Context;
use crate::node::peers::gathering::Gathering;
use crate::reactor::timer::Nanos;
use crate::shard::state::TICK_NANOS;

/// How long it keeps the locks: half of the time after which they are overdue.
const LOCKED_NANOS_MAX: Nanos = 5_000_000_000;

/// The error of a unit that has not got all parts by then.
const TOO_SLOW: &str = "SEARCH_TIMEOUT The shards have not answered the queries of the transaction or script in time: nothing was changed";

/// The poll for which the ready unit with this number waits, or its error. Those of an earlier attempt are outdated.
pub(super) fn awaited(
    ctx: &mut Context<'_, '_, '_>,
    number: u64,
) -> Result<Option<u64>, &'static str> {
    let (Some(Status::Ready(loans, _)), Some(progress)) =
        (ctx.node.loans.borrower.status(number), &mut ctx.progress)
    else {
        unreachable!("the caller has seen the status");
    };
    let attempt = loans
        .values()
        .find_map(|it| Some(it.grant.as_ref()?.lock.attempt));
    let searching = &mut progress.searching;
    if searching.polls.is_empty() || searching.attempt != attempt {
        searching
            .polls
            .values()
            .for_each(|&it| drop(ctx.node.cluster.end_poll(it)));
        *searching = Searching {
            attempt,
            at_ms: ctx.node.engine.at_ms(),
            since: ctx.net.clock(),
            ..Searching::default()
        };
    }
    let is_answered = |it: &Gathering| it.is_complete() && it.is_executed();
    match searching
        .polls
        .values()
        .find(|&&it| !ctx.node.cluster.poll(it).is_some_and(is_answered))
    {
        None => Ok(None),
        Some(&token)
            if ctx.net.now() < searching.since + LOCKED_NANOS_MAX
                && ctx
                    .node
                    .cluster
                    .poll(token)
                    .is_some_and(Gathering::is_executed) =>
        {
            Ok(Some(token))
        }
        Some(_) => Err(TOO_SLOW),
    }
}

/// Before a run, gives the node the polls of the present unit; after it, takes them back.
pub(super) fn exchange(ctx: &mut Context<'_, '_, '_>) {
    if let Some(progress) = &mut ctx.progress {
        ctx.node.searches.swap_locked(&mut progress.searching);
    }
}

/// Keeps the locks, the keys of `main` and the time of a unit, so that its next run asks the same questions.
pub(super) fn keep(ctx: &mut Context<'_, '_, '_>, number: u64) {
    let progress = ctx.progress.as_mut().expect("the unit has waited");
    let left = (progress.searching.since + LOCKED_NANOS_MAX).saturating_sub(ctx.net.now());
    progress.remote.has_diverged = true;
    ctx.node
        .loans
        .borrower
        .keep(number, (left / TICK_NANOS) as u32);
    ctx.node.loans.borrower.pause(number);
}
