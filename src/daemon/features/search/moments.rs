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
use std::time::Duration;

use bytes::Bytes;
use marline_indexes::search::error::{Error, Result};

use super::messages::{Found, Group, NO_DEFINITION, Opened, Opening, Part};
use super::searches::{Moment, Readiness, Stage, Subject};
use super::{parts, vacancies, views};
use crate::command::codec::{Encoded, Key, Trailing};
use crate::command::loan::{Claim, Extent};
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::exec::admit;
use crate::exec::blocking::can_write;
use crate::features::loans::borrow::UNAVAILABLE;
use crate::features::loans::replica;
use crate::loan::borrower::Status;
use crate::loan::message::Demand;
use crate::node::Node;
use crate::node::peers::gathering::Gathering;
use crate::node::peers::merge;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::wire::decode::Value;

/// After so many disturbed attempts, no loan begins until the views are open.
const FREE_ATTEMPTS: u32 = 2;
/// How long that lasts at most. It doubles with each further attempt, up to so many times.
const HOLD_NANOS: Nanos = 100_000_000;
const DOUBLINGS_MAX: u32 = 4;
/// How long a moment waits for returns, or for the lease.
const STAGE_NANOS_MAX: Nanos = 10_000_000_000;
/// The ends of views are collected for so long. A round of their own would take a third of a short query's CPU time.
const CLOSING_DELAY: Duration = Duration::from_millis(5);

/// A moment whose views are opened after this call.
pub(super) fn join(cx: &mut Cx<'_, Node>, subject: Subject) -> Result<Rc<RefCell<Moment>>> {
    let definition = views::definition(&mut cx.app.engine, MAIN, (subject.db, &subject.name))?;
    let all = &mut cx.app.searches.moments;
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
        found: BTreeMap::new(),
        views: BTreeMap::new(),
        returned: Vec::new(),
    }));
    all.push(Rc::clone(&moment));
    Ok(moment)
}

/// Continues all moments, and ends those without a query. Returns whether one has become open or has failed.
pub(super) fn advance(cx: &mut Cx<'_, Node>) -> bool {
    let (mut opening, mut failures, mut has_ended) = (BTreeSet::new(), 0, false);
    for shared in cx.app.searches.moments.clone() {
        let moment = &mut *shared.borrow_mut();
        // The list and its copy have one reference each.
        let is_used = Rc::strong_count(&shared) > 2;
        let is_pending = |it: &Moment| matches!(it.stage, Stage::Opening(..) | Stage::Repairing(_));
        while (is_used && !opening.contains(&moment.subject) || is_pending(moment))
            && let Some(stage) = next_stage(cx, moment).unwrap_or_else(|it| Some(Stage::Failed(it)))
        {
            (moment.stage, moment.since) = (stage, cx.net.now());
            has_ended |= !moment.is_opening();
        }
        if !is_used && !is_pending(moment) {
            close(cx, moment);
            cx.app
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
    let (hold, now) = (&mut cx.app.searches.hold, cx.net.now());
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
    let is_same_term = node.loans.term() == Some(moment.term);
    let next = match &moment.stage {
        Stage::Open | Stage::Failed(_) => return Ok(None),
        Stage::Opening(token, asked) => {
            let poll = node
                .cluster
                .poll(*token)
                .is_some_and(Gathering::is_complete);
            let Some(poll) = poll.then(|| node.cluster.end_poll(*token)).flatten() else {
                return Ok(None);
            };
            return on_poll(cx, moment, &poll, &asked.clone()).map(Some);
        }
        &Stage::Repairing(unit) => return repair(cx, moment, unit),
        Stage::Returning(returns) if is_same_term => {
            let ledger = node.engine.keyspace.ledger(MAIN);
            (returns
                .iter()
                .all(|it| node.loans.borrower.has_returned(ledger, it)))
            .then(|| request_views(cx, moment))
        }
        Stage::Checking if is_same_term && !moment.is_disturbed => {
            let lacking = Vec::from_iter(shards_with(moment, Found::Undefined));
            let definition = views::definition(
                &mut node.engine,
                MAIN,
                (moment.subject.db, &moment.subject.name),
            )?;
            match () {
                () if !Arc::ptr_eq(&definition, &moment.definition) => begin(cx, moment)?,
                () if !admit::has_lease(node, &cx.net, MAIN) => None,
                () if lacking.is_empty() => {
                    record_vacancy(cx, moment);
                    Some(Stage::Open)
                }
                () => {
                    moment.failures = 0;
                    Some(begin_repair(cx, &definition.name, &lacking))
                }
            }
        }
        Stage::Queued | Stage::Returning(_) | Stage::Checking => begin(cx, moment)?,
    };
    match next.is_none() && cx.net.now() > moment.since + STAGE_NANOS_MAX {
        true => Err(Error(UNAVAILABLE.into())),
        false => Ok(next),
    }
}

/// Begins an attempt, if this node leads `main`. It waits for the returns of uncommitted units too.
fn begin(cx: &mut Cx<'_, Node>, moment: &mut Moment) -> Result<Option<Stage>> {
    close(cx, moment);
    let Some(term) = cx.app.loans.term() else {
        return Ok(None);
    };
    let was_disturbed = std::mem::take(&mut moment.is_disturbed);
    cx.app.searches.counts.repeated += u64::from(was_disturbed);
    (moment.term, moment.failures) = (term, moment.failures + u32::from(was_disturbed));
    moment.definition = views::definition(
        &mut cx.app.engine,
        MAIN,
        (moment.subject.db, &moment.subject.name),
    )?;
    let outbox = cx.app.engine.keyspace.ledger(MAIN).latest().outbox().iter();
    let returns = outbox.filter(|it| !it.1.changes.is_empty()).map(|it| *it.0);
    Ok(Some(Stage::Returning(returns.collect())))
}

fn shards_with(moment: &Moment, found: Found) -> impl Iterator<Item = u16> {
    let all = moment.found.iter();
    all.filter(move |it| it.1.0 == found).map(|it| *it.0)
}

/// Records what an attempt has found that was not disturbed.
fn record_vacancy(cx: &mut Cx<'_, Node>, moment: &Moment) {
    if shards_with(moment, Found::Unsure).next().is_none()
        && can_write(cx.app, MAIN)
        && !cx.app.engine.lacks_space(MAIN)
        && cx.app.loans.borrower.pausing().is_none()
    {
        let (db, shards) = (
            moment.subject.db,
            shards_with(moment, Found::Vacant).collect(),
        );
        if vacancies::add(cx.app, db, &moment.definition, &shards) {
            cx.net.request_turn();
        }
    }
}

fn request_views(cx: &mut Cx<'_, Node>, moment: &mut Moment) -> Stage {
    if moment.is_disturbed {
        return Stage::Checking;
    }
    let node = &*cx.app;
    let catalog = node
        .engine
        .keyspace
        .shard(MAIN)
        .store()
        .catalog(moment.subject.db);
    let state = (vacancies::latest_layout(&node.engine), catalog);
    moment.shards = vacancies::shards_of(&node.engine, &node.cluster, state, &moment.definition);
    // One request goes to each leader.
    let mut groups = BTreeMap::<_, Vec<u16>>::new();
    for &shard in &moment.shards {
        let leader = node.known_leader(shard);
        groups.entry(leader.ok_or(shard)).or_default().push(shard);
    }
    request(cx, moment, groups.into_values().collect())
}

/// Asks the first shard of each group for a view of all.
fn request(cx: &mut Cx<'_, Node>, moment: &Moment, groups: Vec<Vec<u16>>) -> Stage {
    let readiness = moment.subject.readiness;
    let (asked, fingerprint) = (
        groups.iter().map(|it| it[0]).collect(),
        moment.definition.fingerprint(),
    );
    let all = groups.into_iter().map(|mut others| {
        let (shard, accepts_former) = (others.remove(0), readiness == Readiness::Former);
        let opening = Opening {
            name: moment.definition.name[..].into(),
            fingerprint,
            may_be_partial: readiness == Readiness::Partial,
            group: Trailing(Some(Group {
                others,
                accepts_former,
            })),
        };
        (shard, Part::Open(opening))
    });
    Stage::Opening(
        parts::send(&mut cx.app.cluster, &mut cx.net, moment.subject.db, all),
        asked,
    )
}

/// Notes the views of a complete poll. The shards that their leaders have left out are asked one by one.
fn on_poll(
    cx: &mut Cx<'_, Node>,
    moment: &mut Moment,
    poll: &Gathering,
    asked: &[u16],
) -> Result<Stage> {
    let mut is_ready = true;
    for (&first, reply) in asked.iter().zip(&poll.replies) {
        let alone = |view, found| Opened {
            view,
            shards: [(first, found)].into(),
        };
        let opened = match merge::decode(reply) {
            Value::Int(NO_DEFINITION) => alone(None, Found::Undefined),
            Value::Int(id) => alone(Some(id.cast_unsigned()), Found::Unsure),
            Value::Bulk(bytes) if let Ok(opened) = Opened::decode(&bytes) => opened,
            _ => {
                is_ready = false;
                continue;
            }
        };
        moment.views.extend(opened.view.map(|id| (first, id)));
        let found = opened.shards.into_iter().map(|it| (it.0, (it.1, first)));
        moment.found.extend(found);
    }
    poll.values().map_err(|(_, text)| parts::error(&text))?;
    if !is_ready || shards_with(moment, Found::Undefined).any(|it| it == MAIN) {
        // A hold would not make an index ready.
        moment.failures = 0;
        return Ok(Stage::Queued);
    }
    let left = moment
        .shards
        .iter()
        .filter(|it| !moment.found.contains_key(it));
    Ok(match Vec::from_iter(left.map(|&it| vec![it])) {
        left if left.is_empty() || moment.is_disturbed => Stage::Checking,
        left => request(cx, moment, left),
    })
}

/// Ends the views. Each leader gets those keys of the replies that it has.
fn close(cx: &mut Cx<'_, Node>, moment: &mut Moment) {
    let mut keys = BTreeMap::<u16, Vec<Key>>::new();
    for key in std::mem::take(&mut moment.returned) {
        let found = moment.found.get(&cx.app.engine.owners().of_key(&key));
        if let Some(&(_, first)) = found {
            keys.entry(first).or_default().push(key);
        }
    }
    moment.found.clear();
    for (shard, id) in std::mem::take(&mut moment.views) {
        let closings = &mut cx.app.searches.closings;
        if closings.is_empty() {
            cx.net.call_later(CLOSING_DELAY, send_closings);
        }
        let part = Part::Close(id, Trailing(keys.remove(&shard)));
        let of_db = closings.entry(moment.subject.db).or_default();
        of_db.push((shard, part));
    }
}

fn send_closings(cx: &mut Cx<'_, Node>) {
    let closings = std::mem::take(&mut cx.app.searches.closings);
    // Views also end with their links.
    if cx.app.cluster.is_none() {
        return;
    }
    for (db, all) in closings {
        let token = parts::send(&mut cx.app.cluster, &mut cx.net, db, all.into_iter());
        cx.app.cluster.end_poll(token);
    }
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
                Bytes::from(store.redefinition(moment.subject.db, &moment.definition.name));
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
