//! Queries outside of transactions.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use marline_indexes::search::error::{Error, LACKS_FIELD, Result, TIMEOUT};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::manner::Manner;

use super::finished::Finished;
use super::indexes::IndexName;
use super::rounds::{self, Polls};
use super::searches::{Moment, Pending, Query, Stage, Subject, Task};
use super::unready;
use super::{
    access, cursors, jobs, moments, openings, parts, room, surveys, upkeep, vacancies, views,
};
use crate::command::ranges::MAIN;
use crate::node::clients::answer;
use crate::node::clients::ticket::{Origin, Requester};
use crate::node::peers::Cluster;
use crate::node::waits::Reason;
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::wire::reply::ReplyFormat;

/// The time within which other shards usually open their views.
const OPENING_NANOS: Nanos = 10_000_000;

/// Continues the indexes and the queries. Returns whether there may be messages for other nodes.
#[inline(always)]
pub fn advance(cx: &mut Cx<'_, Node>) -> bool {
    if upkeep::is_due(&cx.app.engine, &cx.app.indexes, cx.net.now()) {
        upkeep::advance(cx);
    }
    let searches = &cx.app.searches;
    let is_idle =
        searches.waiting.is_empty() && searches.running.is_empty() && searches.moments.is_empty();
    !is_idle && advance_queries(cx)
}

#[inline(never)]
fn advance_queries(cx: &mut Cx<'_, Node>) -> bool {
    let searches = &cx.app.searches;
    // A cursor may keep a moment open for long.
    let is_changing = |it: &Rc<RefCell<Moment>>| {
        Rc::strong_count(it) == 1 || !matches!(it.borrow().stage, Stage::Open)
    };
    let is_busy = searches.waiting.len() + searches.running.len() > 0
        || searches.moments.iter().any(is_changing);
    if is_busy {
        stop_jobs(cx);
        advance_waiting(cx);
        if moments::advance(cx) {
            advance_waiting(cx);
        }
        surveys::advance(cx);
        if (cx.app.searches.waiting.iter()).any(|it| may_await_builds(&it.1)) {
            upkeep::hasten(cx);
        }
    }
    is_busy
}

/// Whether a task has yet to open views of this node.
fn may_await_builds(task: &Task) -> bool {
    match task {
        Task::Open(..) => true,
        Task::Query(query) => query.moment.is_none(),
        Task::Answer(..) => false,
    }
}

/// Whether a request needs no reply. If its shard has another leader, it returns to its node: that sends nothing to
/// the new leader until then.
fn abandon(node: &mut Node, Pending { ticket, .. }: &Pending) -> bool {
    let is_gone = node.clients.get(ticket.conn).is_none();
    let is_deposed =
        !is_gone && ticket.origin == Origin::Peer && !node.engine.keyspace.is_leader(ticket.shard);
    if is_deposed {
        answer::reject_forwarded(
            &node.engine,
            &mut node.cluster,
            ticket.conn,
            ticket.shard,
            ticket.number,
        );
    }
    if is_gone || is_deposed {
        let requester = Requester::of_ticket(ticket);
        node.waiting.tasks.unanswered.remove(&requester);
    }
    is_gone || is_deposed
}

/// Stops the jobs of the requests that need no reply, or have timed out.
fn stop_jobs(cx: &mut Cx<'_, Node>) {
    for pending in cx.app.searches.running.clone() {
        let unanswered = &cx.app.waiting.tasks.unanswered;
        let Some(task) = unanswered.get(&Requester::of_ticket(&pending.ticket)) else {
            continue;
        };
        if pending.deadline <= cx.net.now() {
            task.stop.set();
        }
        abandon(cx.app, &pending);
    }
}

fn advance_waiting(cx: &mut Cx<'_, Node>) {
    let poll_of = |task: &Task| match task {
        Task::Query(query) => query.poll,
        Task::Open(..) | Task::Answer(..) => None,
    };
    let waiting = &cx.app.searches.waiting;
    let mut polls = Polls::of(waiting.iter().map(|it| &it.1));
    for _ in 0..waiting.len() {
        let (pending, task) = cx.app.searches.waiting.pop_front().expect("it was counted");
        let poll = poll_of(&task);
        let result = match () {
            () if abandon(cx.app, &pending) => Ok(None),
            () if pending.deadline <= cx.net.now() => Err(TIMEOUT),
            () => advance_task(cx, pending, task, &mut polls),
        };
        let requester = Requester::of_ticket(&pending.ticket);
        let now = cx.net.now();
        match &result {
            Ok(Some(Task::Query(query))) if awaits_index(cx.app, &pending, query, now) => {
                cx.app
                    .waiting
                    .requests
                    .record(requester, Reason::Index, now);
            }
            _ => drop(cx.app.waiting.requests.end(requester, now)),
        }
        match result.inspect_err(|error| jobs::fail(cx, &pending, error)) {
            Ok(Some(task)) => cx.app.searches.waiting.push_back((pending, task)),
            _ => drop(poll.and_then(|it| cx.app.cluster.end_poll(it))),
        }
    }
}

/// Whether a query that has not started waits for its index, and not for a thread or for other shards.
fn awaits_index(node: &mut Node, pending: &Pending, query: &Query, now: Nanos) -> bool {
    let Some(moment) = &query.moment else {
        return query.lacks_views;
    };
    // The other shards do not report why their views are late, but they build the index at the same time as this node.
    let moment = moment.borrow();
    let is_late = now > pending.since + OPENING_NANOS && !matches!(moment.stage, Stage::Open);
    is_late && {
        let Subject { db, name, .. } = moment.subject.clone();
        unready::is_unready(node, &IndexName { db, name })
    }
}

/// Continues a task. Returns it if it has to wait.
fn advance_task(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    task: Task,
    polls: &mut Polls,
) -> Result<Option<Task>> {
    Ok(match task {
        Task::Open(opening, mut builds) => (!openings::open(cx, pending, &opening, &mut builds)?)
            .then_some(Task::Open(opening, builds)),
        _ if room::awaits_replies(cx, pending.since) => Some(task),
        Task::Query(query)
            if is_across_shards(
                &mut cx.app.engine,
                &cx.app.cluster,
                pending.ticket.db,
                &query,
            ) =>
        {
            if !cx.app.engine.keyspace.is_leader(MAIN) {
                return Err(Error(views::MOVED.into()));
            }
            rounds::advance(cx, pending, query, polls)?.map(Task::Query)
        }
        _ if !jobs::has_thread(&cx.app.waiting, &cx.app.searches, &pending, pending.is_long) => {
            Some(task)
        }
        Task::Query(query) => start(cx, pending, query)?.map(Task::Query),
        Task::Answer(kept, question) => {
            parts::start(cx, pending, kept, question);
            None
        }
    })
}

/// Whether a query needs the views of other shards.
fn is_across_shards(engine: &mut Engine, cluster: &Cluster, db: u8, query: &Query) -> bool {
    let has_lenders = cluster.is_some() && engine.owners().shards() > 1;
    has_lenders
        && query.views.is_none()
        && (query.moment.is_some()
            || !vacancies::is_within_main(engine, cluster, db, query.args.args().at(1)))
}

/// Starts a query on a node that has all documents. Returns it if it has to wait.
fn start(cx: &mut Cx<'_, Node>, pending: Pending, mut query: Query) -> Result<Option<Query>> {
    let (ticket, name) = (pending.ticket, query.args.args().at(1));
    let definition = match query.cursor {
        Some(id) => cursors::definition(cx.app, (ticket.db, id))?,
        None => views::definition(&mut cx.app.engine, MAIN, (ticket.db, name))?,
    };
    access::check(cx.app, &cx.net, (ticket.conn, &query.permit), &definition)?;
    let shards = match cx.app.cluster.peers() {
        Some(_) => MAIN..MAIN + 1,
        None => 0..cx.app.engine.owners().shards(),
    };
    let subject = (ticket.db, name, query.readiness);
    let views = match query.views.clone() {
        Some(views) => Some(views),
        None => views::open(cx.app, shards, subject, &mut query.builds)?,
    };
    query.lacks_views = views.is_none();
    let Some(mut views) = views else {
        return Ok(Some(query));
    };
    let is_trial = jobs::is_next_trial(&cx.app.waiting);
    let again = is_trial.then(|| Task::Query(query.clone()));
    let (args, manner, used) = (
        query.args.clone(),
        query.manner.clone(),
        Arc::clone(&definition),
    );
    let surroundings = query.surroundings.clone();
    let work = move |allowance: &Allowance<'_>| {
        let mut kept = None;
        if matches!(manner, Manner::Listing) {
            views = kept.insert(views.indexed(&definition)).clone();
        }
        let request = (args.args(), ticket.format != ReplyFormat::Resp2);
        jobs::with_request(&definition, request, &manner, |request| {
            let mut request = request.within(&surroundings);
            match request.run(views, allowance) {
                Err(error) if is_trial && error != LACKS_FIELD => Err(error),
                outcome => Ok((
                    Finished::new(ticket.format, outcome, request.returned())?,
                    kept,
                )),
            }
        })
    };
    jobs::start(cx, pending, again, work, move |cx, (finished, kept)| {
        query.views = query.views.or(kept);
        finished.deliver(cx, pending, query, &used);
    });
    Ok(None)
}
