//! What a unit does next on the leader of its shard: it runs, waits for locks, borrows, or is referred to `main`.
//!
//! A script that meets a foreign key outside of `main` keeps its place in its own shard, which *refers* it: `main`
//! executes it, and always borrows from that shard. The lock has the id of the request, and the return its reply. So
//! one shard decides on every attempt of a request, whichever keys that attempt would use. The same happens to any
//! unit whose keys have moved since its sender has chosen the shard, or that writes the first document of a
//! [vacant](vacancies) one.
//!
//! `main` refers a read to itself if it [borrows unexpectedly](is_unexpected_read).

use super::borrow::{self, Verdict};
use super::state::{Obstacle, Referral};
use super::{all_keys, inquiry, keys};
use crate::command::data::{Command, Many};
use crate::command::id::CommandId;
use crate::command::layout::PREPARING_STEPS;
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::exec::admit::{Needs, Space};
use crate::exec::command::{Handle, Step};
use crate::exec::missing::Missing;
use crate::exec::run::{self, Place, Plan};
use crate::exec::unit::{Unit, Work};
use crate::exec::{blocking, once, stages};
use crate::features::search::vacancies;
use crate::features::tiering::units;
use crate::loan::message::{Crossing, Watched};
use crate::node::Listeners;
use crate::node::clients::answer::UNKNOWN;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames;
use crate::node::peers::messages::{Attempt, Message};
use crate::node::waits::Reason;
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::timer::Nanos;
use crate::store::cold::prefetch::unreadable_error;
use crate::wire::reply::encoded;
use crate::wire::request::{Args, OwnedArgs};

/// The error of a unit whose key has been lent for too long.
const LOCKED: &str = "CLUSTERDOWN a key is locked by a command across shards that has not ended: the command was not executed";

/// The error of the part of a command whose sender has missed that keys move.
pub const OUTDATED: &str =
    "TRYAGAIN keys have just moved to other shards: the command was not executed";
/// Time for the return of an overdue lock, after `main` has answered its unit.
const RETURN_NANOS_MAX: Nanos = 1_000_000_000;

/// Whether a unit can run without [`run`]: it is a command on keys of its own shard, none of which is lent.
#[inline]
pub fn is_free(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> bool {
    matches!(unit.work, Work::Command(_, Step::Data(_)))
        && !ctx.node.engine.keyspace.ledger(shard).has_locks()
        && (shard != MAIN || ctx.node.loans.borrower.pausing().is_none() && !crosses(ctx, unit))
        && (ctx.node.engine.owners().layout().is_none()
            || unit.reach(ctx.node.engine.owners()).is_within(shard)
                && (shard == MAIN || !may_add_document(ctx, unit, shard))
                && inquiry::doubted(ctx, unit, shard).is_none()
                && ctx.progress.as_ref().is_none_or(|it| it.referral.is_none()))
}

/// Whether a command in a lender may have to be referred for the first document of an index.
#[inline]
fn may_add_document(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> bool {
    unit.needs.space > Some(Space::Little)
        && matches!(unit.work, Work::Command(_, Step::Data(Ok(command)))
            if vacancies::may_add_document(ctx.node, shard, unit.spec, command))
}

/// Before a revocation: asks the shards that its keys have left. `None`: this shard knows the earlier attempts.
pub fn inquire(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Flow> {
    let verdict = inquiry::run(ctx, unit, shard)?;
    let result = conclude(ctx, unit, shard, verdict);
    Some(result.unwrap_or_else(|missing| stages::park(ctx, missing)))
}

/// Runs an admitted unit on the leader of a shard, unless it has to wait for keys.
///
/// # Errors
/// What its run has lacked besides keys.
#[inline(never)]
pub fn run(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    handle: Handle,
) -> Result<Flow, Missing> {
    let mut unit = Unit { ..*unit };
    unit.needs.is_gated = true;
    let mut verdict = decide(ctx, &unit, shard, handle);
    // An element that is put back has no client that could try again. A shard that has referred it does so itself.
    let referral = || ctx.progress.as_ref()?.crossing.as_ref()?.referral;
    let has_failed = matches!(verdict, Verdict::Fails(_) | Verdict::CannotRead(_));
    if unit.needs.is_due && has_failed && referral().is_none() {
        if let Some(progress) = &mut ctx.progress {
            ctx.node.end_unit(progress);
        }
        verdict = Verdict::Waits(Reason::Shards);
    }
    conclude(ctx, &unit, shard, verdict)
}

fn conclude(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    verdict: Verdict,
) -> Result<Flow, Missing> {
    let fail = |ctx: &mut Context<'_, '_, '_>, text: &str| {
        let error = encoded(ctx.reply.format(), |it| it.error(text));
        answer(ctx, unit, shard, (Outcome::Failed, &error))
    };
    match verdict {
        Verdict::Ran(result) => result,
        Verdict::Waits(reason) => Ok(Flow::Waits(reason)),
        Verdict::Fails(text) => fail(ctx, text),
        Verdict::CannotRead(key) => fail(ctx, &unreadable_error(&key)),
    }
}

fn decide(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16, handle: Handle) -> Verdict {
    if let Some(verdict) =
        follow_referral(ctx, unit, shard).or_else(|| inquiry::run(ctx, unit, shard))
    {
        return verdict;
    }
    // A query takes no lock, and waits for none.
    if shard == MAIN && unit.spec.is_search() && !unit.needs.may_write {
        return Verdict::Ran(unit.execute(ctx, Place::Leader(shard), handle));
    }
    let own = ctx.progress.as_ref().and_then(|it| it.unit);
    let is_paused = shard == MAIN
        && unit.needs.may_write
        && !unit.needs.is_due
        && ctx
            .node
            .loans
            .borrower
            .pausing()
            .is_some_and(|it| Some(it) != own);
    let (crosses, locked) = (
        shard == MAIN && crosses(ctx, unit),
        locked_claim(ctx, unit, shard),
    );
    if shard == MAIN
        && let Some(pattern) = pattern_of_all_shards(ctx, unit)
        && !needs_no_keys(ctx, unit, shard)
    {
        return keys::read(ctx, pattern).map_or_else(Verdict::Waits, |reply| {
            Verdict::Ran(answer(ctx, unit, shard, (Outcome::Executed, &reply)))
        });
    }
    if locked.is_none()
        && ctx.node.engine.owners().layout().is_some()
        && !needs_no_keys(ctx, unit, shard)
        && let Some(verdict) = among_moved(ctx, unit, shard, handle)
    {
        return verdict;
    }
    if (is_paused || crosses || locked.is_some()) && !needs_no_keys(ctx, unit, shard) {
        return match locked {
            Some(claim) => {
                // A forced copy may have paused its keys since it has borrowed. No step runs beside that loan.
                if let Some(number) = ctx.progress.as_mut().and_then(|it| it.unit.take()) {
                    ctx.node.loans.borrower.remove(number);
                }
                await_unlock(ctx, shard, claim)
            }
            None if is_paused => Verdict::Waits(Reason::Exclusion),
            None if is_unexpected_read(ctx, unit) => refer_read(ctx, unit),
            None if units::wait_for_declared(ctx, unit).is_some() => Verdict::Waits(Reason::Disk),
            None => borrow::run(ctx, unit, handle),
        };
    }
    match unit.execute(ctx, Place::Leader(shard), handle) {
        Err(Missing::Keys(Obstacle::Locked(claim))) => await_unlock(ctx, shard, claim),
        Err(Missing::Keys(Obstacle::Foreign(claim))) => on_foreign(ctx, unit, shard, claim, handle),
        result => Verdict::Ran(result),
    }
}

/// The pattern of a unit in `main` that is KEYS on all shards, if they can search at one moment.
fn pattern_of_all_shards<'u>(ctx: &Context<'_, '_, '_>, unit: &Unit<'u>) -> Option<&'u [u8]> {
    let Work::Command(_, Step::Data(Ok(Command::Many(Many::Keys { pattern })))) = unit.work else {
        return None;
    };
    let owners = ctx.node.engine.owners();
    let progress = ctx.progress.as_ref()?;
    // A sender that lacks the layout knows only `main`, and has not marked the command.
    let was_one_shard = owners.layout().is_some() && owners.first_shards() == 1;
    let is_whole = progress.crossing.is_some() || was_one_shard && !progress.is_part;
    (is_whole && ctx.node.cluster.is_cluster_upgraded()).then_some(pattern)
}

/// Whether a unit in `main` is known to need other shards. Otherwise a command on all keys is the part of `main`.
fn crosses(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    let reach = unit.reach(ctx.node.engine.owners());
    ctx.progress
        .as_ref()
        .is_some_and(|it| it.crossing.is_some())
        || match (reach, unit.work) {
            (_, Work::Watch(..)) => false,
            (Reach::All, Work::Command(..)) => {
                unit.needs.may_write && ctx.node.engine.owners().layout().is_some()
            }
            _ => !reach.is_within(MAIN),
        }
}

/// Whether the sender of a read that has to borrow takes it for one within `main`.
///
/// It sees uncommitted writes, but the later reads of its client do not. They must wait until its reply is committed.
fn is_unexpected_read(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    !unit.needs.may_write
        && !ctx.request.follows_write
        && (ctx.progress.as_ref()).is_some_and(|it| it.crossing.is_none())
        && matches!(unit.work, Work::Command(_, Step::Data(Ok(it))) if blocking::timeout_ms(it).is_none())
        && unit.claim(Claim::of_command).keys.len() > 1
}

/// Refers an unexpected read, unless it would only wait for the same timeout as the unit before it.
fn refer_read(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Verdict {
    let lenders = ctx
        .node
        .engine
        .owners()
        .lenders(unit.claim(Claim::of_command));
    match borrow::follows_timeout(ctx, lenders.into_keys()) {
        true => Verdict::Fails(borrow::UNAVAILABLE),
        false => refer(ctx, unit, MAIN, Crossing::default()),
    }
}

/// Handles reads of all keys in a cluster whose keys can move, and units whose keys have left a lender.
fn among_moved(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    handle: Handle,
) -> Option<Verdict> {
    let (owners, progress) = (ctx.node.engine.owners(), ctx.progress.as_ref());
    match (unit.reach(owners), unit.work) {
        (Reach::All, Work::Command(args, Step::Data(Ok(command))))
            if !unit.needs.may_write && !progress.is_some_and(|it| it.is_part) =>
        {
            // A sender without the layout has sent these to all of its shards, and the other commands to one.
            let is_split = matches!(
                unit.spec.id,
                CommandId::Dbsize | CommandId::Keys | CommandId::Randomkey
            );
            if shard != MAIN && !is_split {
                return Some(on_foreign(ctx, unit, shard, Claim::default(), handle));
            }
            if is_split
                && owners.first_shards() > 1
                && progress.is_none_or(|it| it.crossing.is_none())
            {
                return (owners.steps() > PREPARING_STEPS.into())
                    .then_some(Verdict::Fails(OUTDATED));
            }
            Some(
                all_keys::read(ctx, args, command).map_or_else(Verdict::Waits, |reply| {
                    Verdict::Ran(answer(ctx, unit, shard, (Outcome::Executed, &reply)))
                }),
            )
        }
        (Reach::All, Work::Command(..)) | (_, Work::Watch(..)) => None,
        (reach, _) if reach.is_within(shard) => None,
        _ if unit.spec.id == CommandId::Migrate => Some(Verdict::Fails(OUTDATED)),
        _ if shard == MAIN => None,
        (_, Work::Command(args, Step::Data(Ok(command))))
            if blocking::timeout_ms(command).is_some() =>
        {
            Some(send_to_main(ctx, unit, shard, args))
        }
        _ => Some(on_foreign(
            ctx,
            unit,
            shard,
            unit.claim(Claim::of_command),
            handle,
        )),
    }
}

/// Returns a blocking command to its node, with the ids that `$` has stood for. In `main` it can wait for any key.
fn send_to_main(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    args: Args<'_>,
) -> Verdict {
    if ctx.progress.is_none() {
        return Verdict::Waits(Reason::Shards);
    }
    let earlier = once::note(ctx, shard).or(ctx.remove_attempts().map(|it| it.args));
    let mut response = vec![once::GOES_TO_MAIN];
    frames::put_args(
        &mut response,
        earlier.as_ref().map_or(args, OwnedArgs::args),
    );
    // The id of a balancer goes with it, and is not decided here.
    let id = ctx.request.id;
    ctx.request.id.take_if(|id| id.is_of_client());
    let result = answer(ctx, unit, shard, (Outcome::Referred, &response));
    ctx.request.id = id;
    Verdict::Ran(result)
}

/// The keys that the client of a transaction watches in a shard.
fn watched(listeners: &Listeners, unit: &Unit<'_>, shard: u16) -> Watched {
    unit.watched()
        .map_or_else(Watched::default, |(watcher, _)| Watched {
            client: watcher.id,
            keys: listeners.watches.keys_of(watcher, shard).cloned().collect(),
        })
}

/// The keys that a unit declares or watches, if one of them is lent.
fn locked_claim(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Claim> {
    let ledger = Some(ctx.node.engine.keyspace.ledger(shard)).filter(|it| it.has_locks())?;
    let mut claim = unit.claim(Claim::of_access);
    claim.keys.extend(
        watched(&ctx.node.listeners, unit, shard)
            .keys
            .into_iter()
            .map(|(_, key)| key),
    );
    let is_locked = ledger.holders(&claim).next().is_some();
    is_locked.then_some(claim)
}

fn await_unlock(ctx: &mut Context<'_, '_, '_>, shard: u16, claim: Claim) -> Verdict {
    let ledger = ctx.node.engine.keyspace.ledger(shard);
    let is_overdue = ledger
        .holders(&claim)
        .any(|it| ctx.node.loans.is_overdue(shard, it));
    if is_overdue {
        return Verdict::Fails(LOCKED);
    }
    if let Some(progress) = &mut ctx.progress {
        progress.locked = Some(claim);
    }
    Verdict::Waits(Reason::Lock)
}

/// Whether a request has its reply already, or is fenced.
pub(crate) fn is_decided(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> bool {
    let guard = ctx
        .request
        .guard
        .filter(|_| unit.needs.may_write || ctx.request.id.is_some());
    ctx.request
        .id
        .is_some_and(|id| once::is_decided(ctx.node, shard, id))
        || guard.is_some_and(|guard| once::is_fenced(ctx.node, shard, ctx.request.id, guard))
}

/// Whether a unit is answered without an execution.
fn needs_no_keys(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> bool {
    let can_withdraw = match unit.work {
        Work::Command(_, Step::Data(Ok(command))) => blocking::timeout_ms(command).is_some(),
        Work::Transaction(_) => true,
        Work::Command(..) | Work::Watch(..) => false,
    };
    can_withdraw && ctx.request.attempt == Attempt::Withdraw
        || unit.watched().is_some_and(|it| {
            run::is_watch_broken(&ctx.node.engine, &ctx.node.listeners, (it, shard))
        })
        || is_decided(ctx, unit, shard)
}

/// A unit has met keys of other shards, and has done nothing.
fn on_foreign(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    claim: Claim,
    handle: Handle,
) -> Verdict {
    ctx.node.metrics.stats.loans.reruns += 1;
    let crossing = Crossing {
        referral: None,
        claim,
        watched: watched(&ctx.node.listeners, unit, shard),
    };
    match &mut ctx.progress {
        Some(progress) if shard == MAIN => {
            progress.crossing = Some(crossing);
            borrow::run(ctx, unit, handle)
        }
        _ => refer(ctx, unit, shard, crossing),
    }
}

/// Lets a unit wait in its place, while `main` executes it as a request of its own.
fn refer(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    crossing: Crossing,
) -> Verdict {
    let Some(progress) = &mut ctx.progress else {
        return Verdict::Waits(Reason::Shards);
    };
    let token = ctx.net.random().max(1);
    progress.referral = Some(token);
    progress.crossing = Some(Crossing {
        referral: (shard != MAIN).then_some((shard, token)),
        ..crossing
    });
    if let Work::Command(args, _) = unit.work
        && unit.needs.is_due
    {
        progress.referred = Some(Message::Return(args).encode());
    }
    let (term, id) = (ctx.node.engine.keyspace.term(shard), ctx.request.id);
    ctx.node.loans.referrals.insert(
        token,
        Referral {
            term,
            id,
            guard: ctx.request.guard,
            ticket: ctx.request.ticket,
            tally: ctx.request.tally,
            response: None,
        },
    );
    Verdict::Waits(Reason::Referral)
}

/// Waits for the outcome of a request that this or an earlier leader has referred to `main`. `None`: it is not there.
fn follow_referral(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Verdict> {
    let id = ctx.request.id;
    if let Some(attempt) = id.and_then(|id| ctx.node.engine.keyspace.ledger(shard).holder_of(id)) {
        // A script may run for longer than a lock should last.
        let referral = ctx
            .progress
            .as_ref()
            .and_then(|it| ctx.node.loans.referrals.get(&it.referral?));
        let is_running = referral.is_some_and(|it| {
            it.response
                .as_ref()
                .is_none_or(|(.., at)| ctx.net.now() < at + RETURN_NANOS_MAX)
        });
        return Some(
            match !is_running && ctx.progress.is_some() && ctx.node.loans.is_overdue(shard, attempt)
            {
                true => Verdict::Ran(Ok(ctx.fail(UNKNOWN))),
                false => Verdict::Waits(Reason::Referral),
            },
        );
    }
    let token = ctx
        .progress
        .as_ref()?
        .referral
        .filter(|_| !is_decided(ctx, unit, shard))?;
    if ctx.node.loans.referrals.get(&token)?.response.is_none() {
        return Some(Verdict::Waits(Reason::Referral));
    }
    // It only reads, or it was not executed and gets no lock from now on.
    let (outcome, reply, _) = ctx.node.loans.referrals.remove(&token)?.response?;
    let outcome = match outcome {
        Outcome::Unknown | Outcome::Refused(Refusal::Fenced | Refusal::Unavailable) => None,
        Outcome::Executed => Some(outcome),
        // This shard keeps the error, so no other attempt changes it.
        _ => Some(Outcome::Failed),
    };
    if shard == MAIN && outcome == Some(Outcome::Failed) {
        let sharing = &mut ctx.progress.as_mut()?.sharing;
        sharing.get_or_insert_default().has_timed_out = true;
    }
    Some(match outcome.filter(|_| !unit.needs.is_due) {
        Some(outcome) => Verdict::Ran(answer(ctx, unit, shard, (outcome, &reply))),
        None => Verdict::Waits(Reason::Shards),
    })
}

/// Ends a unit with this reply, which is kept and held like that of an execution.
fn answer(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    (outcome, reply): (Outcome, &[u8]),
) -> Result<Flow, Missing> {
    let needs = Needs {
        may_write: unit.needs.may_write,
        ..Needs::LATEST
    };
    stages::execute(
        ctx,
        &Plan::new(unit.spec, Place::Leader(shard), needs),
        |ctx, _| {
            ctx.remove_attempts();
            ctx.set_outcome(outcome);
            ctx.reply.raw(reply);
            Flow::Continue
        },
    )
}
