//! The leader of `main` opens the views of a [`Moment`]. `tests/rust/loan_model/queries.rs` has the model.
//!
//! ```text
//!   queued ─▶ returning ─▶ opening ─▶ checking ─▶ open
//!                 ▲                      │ a unit or a step has changed keys of the index, or the term is another one
//!                 └──────────────────────┘
//! ```
//!
//! An index has one attempt at a time. The queries that arrive meanwhile share the next moment.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result};

use super::{parts, views};
use crate::command::codec::Key;
use crate::command::loan::{Claim, Extent};
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::exec::admit;
use crate::exec::blocking::can_write;
use crate::exec::loans::borrow::UNAVAILABLE;
use crate::exec::loans::replica;
use crate::loan::borrower::Status;
use crate::loan::message::Demand;
use crate::node::Node;
use crate::node::peers::gathering::Gathering;
use crate::node::peers::merge;
use crate::node::peers::search::{NO_DEFINITION, Opening, Part};
use crate::node::searches::{Moment, Stage};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::slot;
use crate::wire::decode::Value;

/// After so many disturbed attempts, no loan begins until the views are open.
const FREE_ATTEMPTS: u32 = 2;
/// How long that lasts at most. It doubles with each further attempt, up to so many times.
const HOLD_NANOS: Nanos = 100_000_000;
const DOUBLINGS_MAX: u32 = 4;
/// How long a moment waits for returns, or for the lease.
const STAGE_NANOS_MAX: Nanos = 10_000_000_000;

/// A moment whose views are opened after this call.
pub(super) fn join(cx: &mut Cx<'_, Node>, subject: (u8, Key, bool)) -> Result<Rc<RefCell<Moment>>> {
    let definition = views::definition(cx.app, MAIN, (subject.0, &subject.1))?;
    let all = &mut cx.app.waiting.searches.moments;
    let fits = |it: &Moment| matches!(it.stage, Stage::Queued) && it.subject == subject;
    if let Some(queued) = all.iter().find(|it| fits(&it.borrow())) {
        return Ok(Rc::clone(queued));
    }
    let moment = Rc::new(RefCell::new(Moment {
        subject,
        definition,
        term: 0,
        is_disturbed: false,
        failures: 0,
        stage: Stage::Queued,
        since: cx.net.now(),
        shards: BTreeSet::new(),
        views: BTreeMap::new(),
    }));
    all.push(Rc::clone(&moment));
    Ok(moment)
}

/// Continues all moments, and ends those without a query. Returns whether one has become open or has failed.
pub(super) fn advance(cx: &mut Cx<'_, Node>) -> bool {
    let (mut opening, mut failures, mut has_ended) = (BTreeSet::new(), 0, false);
    for shared in cx.app.waiting.searches.moments.clone() {
        let moment = &mut *shared.borrow_mut();
        // The list and its copy have one reference each.
        let is_used = Rc::strong_count(&shared) > 2;
        let is_pending = |it: &Moment| matches!(it.stage, Stage::Opening(_) | Stage::Repairing(_));
        while (is_used && !opening.contains(&moment.subject) || is_pending(moment))
            && let Some(stage) = next_stage(cx, moment).unwrap_or_else(|it| Some(Stage::Failed(it)))
        {
            (moment.stage, moment.since) = (stage, cx.net.now());
            has_ended |= !moment.is_opening();
        }
        if !is_used && !is_pending(moment) {
            close(cx, moment);
            cx.app
                .waiting
                .searches
                .moments
                .retain(|it| !Rc::ptr_eq(it, &shared));
        } else if is_used && moment.is_opening() {
            opening.insert(moment.subject.clone());
            failures = failures.max(moment.failures);
        }
    }
    hold(cx, failures);
    has_ended
}

/// Holds loans back for a moment with so many failures. After a hold, loans run for as long as it has lasted.
fn hold(cx: &mut Cx<'_, Node>, failures: u32) {
    let (hold, now) = (&mut cx.app.waiting.searches.hold, cx.net.now());
    match failures.checked_sub(FREE_ATTEMPTS) {
        None => hold.end = hold.end.min(now),
        Some(more) if now >= 2 * hold.end - hold.start => {
            *hold = now..now + (HOLD_NANOS << more.min(DOUBLINGS_MAX));
        }
        Some(_) => {}
    }
    let is_held = hold.contains(&now);
    if std::mem::replace(&mut cx.app.loans.borrower.is_held, is_held) && !is_held {
        cx.net.request_turn();
    }
}

/// `None`: the moment stays in its stage.
fn next_stage(cx: &mut Cx<'_, Node>, moment: &mut Moment) -> Result<Option<Stage>> {
    replica::update_roles(cx.app, &mut cx.net);
    let node = &mut *cx.app;
    let is_same_term = node.loans.term == Some(moment.term);
    let next = match &moment.stage {
        Stage::Open | Stage::Failed(_) => return Ok(None),
        &Stage::Opening(token) => return on_poll(node, moment, token),
        &Stage::Repairing(unit) => return repair(cx, moment, unit),
        Stage::Returning(returns) if is_same_term => {
            let ledger = node.engine.keyspace.ledger(MAIN);
            (returns
                .iter()
                .all(|it| node.loans.borrower.has_returned(ledger, it)))
            .then(|| request_views(cx, moment))
        }
        Stage::Checking(lacking) if is_same_term && !moment.is_disturbed => {
            let definition = views::definition(node, MAIN, (moment.subject.0, &moment.subject.1))?;
            match () {
                () if !Arc::ptr_eq(&definition, &moment.definition) => begin(cx, moment)?,
                () if !admit::has_lease(node, &cx.net, MAIN) => None,
                () if lacking.is_empty() => Some(Stage::Open),
                () => {
                    moment.failures = 0;
                    Some(begin_repair(cx, &definition.name, lacking))
                }
            }
        }
        Stage::Queued | Stage::Returning(_) | Stage::Checking(_) => begin(cx, moment)?,
    };
    match next.is_none() && cx.net.now() > moment.since + STAGE_NANOS_MAX {
        true => Err(Error(UNAVAILABLE.into())),
        false => Ok(next),
    }
}

/// Begins an attempt, if this node leads `main`. It waits for the returns of uncommitted units too.
fn begin(cx: &mut Cx<'_, Node>, moment: &mut Moment) -> Result<Option<Stage>> {
    close(cx, moment);
    let Some(term) = cx.app.loans.term else {
        return Ok(None);
    };
    let was_disturbed = std::mem::take(&mut moment.is_disturbed);
    cx.app.waiting.searches.repeated += u64::from(was_disturbed);
    (moment.term, moment.failures) = (term, moment.failures + u32::from(was_disturbed));
    moment.definition = views::definition(cx.app, MAIN, (moment.subject.0, &moment.subject.1))?;
    let outbox = cx.app.engine.keyspace.ledger(MAIN).latest().outbox().iter();
    let returns = outbox.filter(|it| !it.1.changes.is_empty()).map(|it| *it.0);
    Ok(Some(Stage::Returning(returns.collect())))
}

/// The shards that may have keys of an index, once all returns of `main` have arrived.
fn shards_of(node: &Node, definition: &Definition) -> BTreeSet<u16> {
    let layout = node.engine.keyspace.ledger(MAIN).latest().layout();
    let is_settled = layout.is_none_or(|it| it.moves.is_empty() && !it.may_split_tags());
    let owner = |key: &[u8]| layout.map_or_else(|| node.owners().of_key(key), |it| it.owner(key));
    match is_settled
        && definition
            .prefixes
            .iter()
            .all(|it| slot::of_prefix(it).is_some())
    {
        true => definition.prefixes.iter().map(|it| owner(it)).collect(),
        false => (0..node.owners().shards()).collect(),
    }
}

fn request_views(cx: &mut Cx<'_, Node>, moment: &mut Moment) -> Stage {
    if moment.is_disturbed {
        return Stage::Checking(Vec::new());
    }
    let opening = Part::Open(Opening {
        name: moment.definition.name[..].into(),
        fingerprint: moment.definition.fingerprint(),
        may_be_partial: moment.subject.2,
    });
    moment.shards = shards_of(cx.app, &moment.definition);
    let all = moment.shards.iter().map(|&it| (it, opening.clone()));
    Stage::Opening(parts::send(cx.app, &mut cx.net, moment.subject.0, all))
}

/// Notes the views, once all shards have replied.
fn on_poll(node: &mut Node, moment: &mut Moment, token: u64) -> Result<Option<Stage>> {
    let is_complete = node.poll(token).is_some_and(Gathering::is_complete);
    let Some(poll) = is_complete.then(|| node.end_poll(token)).flatten() else {
        return Ok(None);
    };
    let mut lacking = Vec::new();
    for (&shard, reply) in moment.shards.iter().zip(&poll.replies) {
        match merge::decode(reply) {
            Value::Int(NO_DEFINITION) => lacking.push(shard),
            Value::Int(id) => _ = moment.views.insert(shard, id.cast_unsigned()),
            _ => {}
        }
    }
    if poll
        .values()
        .map_err(|(_, text)| parts::error(&text))?
        .contains(&Value::Nil)
        || lacking.contains(&MAIN)
    {
        // A hold would not make an index ready.
        moment.failures = 0;
        return Ok(Some(Stage::Queued));
    }
    Ok(Some(Stage::Checking(lacking)))
}

fn close(cx: &mut Cx<'_, Node>, moment: &mut Moment) {
    let all = std::mem::take(&mut moment.views)
        .into_iter()
        .map(|(shard, id)| (shard, Part::Close(id)));
    let token = parts::send(cx.app, &mut cx.net, moment.subject.0, all);
    cx.app.end_poll(token);
}

/// Locks the lenders that lack a definition. A recovery may have given them an empty or an earlier state.
fn begin_repair(cx: &mut Cx<'_, Node>, name: &[u8], lenders: &[u16]) -> Stage {
    log::warn!(
        "the shards {lenders:?} lack the index \"{}\", and build it now",
        name.escape_ascii()
    );
    let claim = Claim {
        extent: Extent::Shard,
        ..Claim::default()
    };
    let demand = Demand {
        claim,
        ..Demand::default()
    };
    cx.net.request_turn();
    Stage::Repairing(
        cx.app
            .loans
            .borrower
            .add(lenders.iter().map(|&it| (it, demand.clone())).collect_map()),
    )
}

/// Returns these locks with the latest definition.
fn repair(cx: &mut Cx<'_, Node>, moment: &Moment, unit: u64) -> Result<Option<Stage>> {
    match cx.app.loans.borrower.status(unit) {
        Some(Status::Ready(..)) if can_write(cx.app, MAIN) => {
            let store = cx.app.engine.keyspace.shard(MAIN).store();
            let changes =
                Bytes::from(store.redefinition(moment.subject.0, &moment.definition.name));
            replica::with_borrower(cx.app, |borrower, replica| {
                borrower.on_executed(replica, unit, |_| [changes.clone(), Bytes::new()]);
            });
            cx.net.request_turn();
        }
        Some(Status::Ready(..) | Status::Waiting) => return Ok(None),
        Some(Status::Failed(_)) => {
            cx.app.loans.borrower.remove(unit);
            return Err(Error(UNAVAILABLE.into()));
        }
        None => {}
    }
    Ok(Some(Stage::Queued))
}
