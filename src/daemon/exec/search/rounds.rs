//! A query across shards on the leader of `main`: it asks the views of a moment, and combines their answers.

use std::sync::Arc;

use marline_indexes::search::error::Result;
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::Next;

use super::jobs::{self, Finished};
use super::{access, moments, parts};
use crate::command::id::CommandId;
use crate::node::Node;
use crate::node::peers::search::{Part, Question};
use crate::node::searches::{Pending, Query, Stage, Task};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::wire::reply::ReplyFormat;

/// The queries that wait for answers at the same time, and the same with those that have waited for long.
const POLLS_MAX: usize = 2 * jobs::THREADS;
const ALL_POLLS_MAX: usize = 16 * POLLS_MAX;
const LONG_POLL_NANOS: Nanos = 100_000_000;
/// Answers of so many bytes are combined quickly.
const SHORT_ANSWERS_BYTES_MAX: usize = 256 << 10;

/// The number of the queries that wait for answers.
#[derive(Default)]
pub(super) struct Polls {
    recent: usize,
    all: usize,
}

impl Polls {
    pub(super) fn of<'t>(tasks: impl Iterator<Item = &'t Task>, now: Nanos) -> Polls {
        let mut polls = Polls::default();
        for task in tasks {
            if let Task::Query(query) = task
                && query.poll.is_some()
            {
                polls.all += 1;
                polls.recent += usize::from(now - query.asked_at < LONG_POLL_NANOS);
            }
        }
        polls
    }

    /// Counts a further one, if there may be one.
    fn add(&mut self) -> bool {
        let has_room = self.recent < POLLS_MAX && self.all < ALL_POLLS_MAX;
        self.recent += usize::from(has_room);
        self.all += usize::from(has_room);
        has_room
    }
}

/// Whether a poll is complete, and a thread can combine its answers.
fn can_combine(node: &Node, query: &Query, token: u64) -> bool {
    node.poll(token).is_some_and(|poll| {
        let answers = poll.replies.iter().chain(query.rounds.iter().flatten());
        let is_long = answers.map(Vec::len).sum::<usize>() > SHORT_ANSWERS_BYTES_MAX;
        poll.is_complete() && jobs::has_thread(node, is_long)
    })
}

/// The result of a round.
enum Combined {
    /// The answers so far, and the next question.
    Ask(Vec<Vec<Vec<u8>>>, Vec<u8>),
    Done(Finished),
    /// A shard has another leader, which lacks the view.
    Lost,
}

/// Continues a query. Returns it if it has to wait.
pub(super) fn advance(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    mut query: Query,
    polls: &mut Polls,
) -> Result<Option<Query>> {
    let Some(moment) = query.moment.clone() else {
        let subject = (
            pending.ticket.db,
            query.args.args().at(1).into(),
            pending.ticket.command == CommandId::FtInfo,
        );
        query.moment = Some(moments::join(cx, subject)?);
        return Ok(Some(query));
    };
    match (&moment.borrow().stage, query.poll) {
        (Stage::Failed(error), _) => return Err(error.clone()),
        (Stage::Open, None) if polls.add() => {
            access::check(
                cx.app,
                &cx.net,
                (pending.ticket.conn, &query.permit),
                &moment.borrow().definition,
            )?;
            ask(cx, &pending, &mut query, Vec::new())?;
        }
        (_, Some(token)) if can_combine(cx.app, &query, token) => {
            combine(cx, pending, query);
            return Ok(None);
        }
        _ => {}
    }
    Ok(Some(query))
}

fn ask(cx: &mut Cx<'_, Node>, pending: &Pending, query: &mut Query, text: Vec<u8>) -> Result<()> {
    let question = Question {
        args: query.args.clone(),
        is_resp3: pending.ticket.format != ReplyFormat::Resp2,
        text: text.into(),
        timeout_ms: pending
            .deadline
            .saturating_sub(cx.net.now())
            .div_ceil(1_000_000),
        bytes_max: parts::answer_bytes_max(cx.app),
    };
    parts::check_length(cx.app, &question)?;
    let moment = query
        .moment
        .as_ref()
        .expect("the query has its views")
        .borrow();
    let all = moment
        .views
        .iter()
        .map(|(&shard, &id)| (shard, Part::Ask(id, question.clone())));
    query.asked_at = cx.net.now();
    query.poll = Some(parts::send(cx.app, &mut cx.net, pending.ticket.db, all));
    Ok(())
}

/// Combines the answers of a complete poll on another thread.
fn combine(cx: &mut Cx<'_, Node>, pending: Pending, mut query: Query) {
    let poll = query
        .poll
        .take()
        .and_then(|it| cx.app.end_poll(it))
        .expect("the poll is complete");
    let definition = Arc::clone(
        &query
            .moment
            .as_ref()
            .expect("the query has its views")
            .borrow()
            .definition,
    );
    let (args, mut rounds, format) = (
        query.args.clone(),
        std::mem::take(&mut query.rounds),
        pending.ticket.format,
    );
    let (replies, used) = (poll.replies, Arc::clone(&definition));
    let work = move |allowance: &Allowance<'_>| {
        let Some(answers) = parts::answers(&replies)? else {
            return Ok(Combined::Lost);
        };
        drop(replies);
        rounds.push(answers);
        let request = (args.args(), format != ReplyFormat::Resp2);
        Ok(
            match jobs::with_request(&definition, request, |it| it.combine(&rounds, allowance))? {
                Next::Ask(text) => Combined::Ask(rounds, text),
                Next::Done(outcome) => Combined::Done(Finished::new(format, outcome)),
            },
        )
    };
    jobs::start(cx, pending, None, work, move |cx, combined| {
        match combined {
            Combined::Done(finished) => {
                return finished.deliver(cx, &pending, (&query.permit, &used));
            }
            Combined::Lost => query.moment = None,
            Combined::Ask(rounds, text) => {
                query.rounds = rounds;
                if let Err(error) = ask(cx, &pending, &mut query, text) {
                    return jobs::fail(cx, &pending, &error);
                }
            }
        }
        cx.app
            .waiting
            .searches
            .waiting
            .push_front((pending, Task::Query(query)));
    });
}
