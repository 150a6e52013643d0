//! A query across shards on the leader of `main`: it asks the views of a moment, and combines their answers.

use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::Result;
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::Next;

use super::finished::Finished;
use super::messages::{Part, Question};
use super::searches::{AnswerLength, Pending, Query, Stage, Subject, Task};
use super::{access, cursors, jobs, moments, parts};
use crate::command::codec::Trailing;
use crate::command::id::CommandId;
use crate::node::Node;
use crate::reactor::app::Cx;
use crate::wire::reply::ReplyFormat;

/// The queries that wait at the same time for answers of any length, and the further ones whose answers are small.
const FULL_POLLS_MAX: usize = 2 * jobs::THREADS;
const SMALL_POLLS_MAX: usize = SMALL_DIVISOR * FULL_POLLS_MAX / 2;
/// A small answer has at most this part of the longest one.
const SMALL_DIVISOR: usize = 16;
/// Answers of so many bytes are combined quickly.
const SHORT_ANSWERS_BYTES_MAX: usize = 256 << 10;
/// The reactor itself combines so many bytes of answers to an FT.SEARCH of so many bytes, in less than a millisecond.
const TINY_ANSWERS_BYTES_MAX: usize = 4 << 10;
const TINY_REQUEST_BYTES_MAX: usize = 512;

/// The number of the queries that wait for answers.
#[derive(Default)]
pub(super) struct Polls {
    full: usize,
    small: usize,
}

impl Polls {
    pub(super) fn of<'t>(tasks: impl Iterator<Item = &'t Task>) -> Polls {
        let mut polls = Polls::default();
        for task in tasks {
            if let Task::Query(query) = task
                && query.poll.is_some()
            {
                polls.count(query.answers);
            }
        }
        polls
    }

    fn count(&mut self, answers: AnswerLength) {
        match answers {
            AnswerLength::Small => self.small += 1,
            AnswerLength::Any => self.full += 1,
        }
    }

    /// Counts the poll of a query, if there may be a further one. Slow queries thus do not delay a small one.
    fn add(&mut self, query: &mut Query) -> bool {
        query.answers = match query.has_long_answers {
            _ if self.full < FULL_POLLS_MAX => AnswerLength::Any,
            false if self.small < SMALL_POLLS_MAX => AnswerLength::Small,
            _ => return false,
        };
        self.count(query.answers);
        true
    }
}

/// Whether a poll is complete, and a thread can combine its answers.
fn can_combine(node: &Node, pending: &Pending, query: &Query, token: u64) -> bool {
    node.cluster.poll(token).is_some_and(|poll| {
        let answers = poll.replies.iter().chain(query.rounds.iter().flatten());
        let is_long = answers.map(Vec::len).sum::<usize>() > SHORT_ANSWERS_BYTES_MAX;
        poll.is_complete() && jobs::has_thread(&node.waiting, &node.searches, pending, is_long)
    })
}

/// The result of a round.
enum Combined {
    /// The answers so far, and the next question.
    Ask(Vec<Vec<Vec<u8>>>, Vec<u8>),
    Done(Finished),
    /// A shard has another leader, which lacks the view.
    Lost,
    /// An answer is not small. The query begins again.
    Long,
}

/// Continues a query. Returns it if it has to wait.
pub(super) fn advance(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    mut query: Query,
    polls: &mut Polls,
) -> Result<Option<Query>> {
    let Some(moment) = query.moment.clone() else {
        let subject = Subject {
            db: pending.ticket.db,
            name: query.args.args().at(1).into(),
            readiness: query.readiness,
        };
        query.moment = Some(moments::join(cx, subject)?);
        return Ok(Some(query));
    };
    match (&moment.borrow().stage, query.poll) {
        (Stage::Failed(error), _) => return Err(error.clone()),
        (Stage::Open, None) if polls.add(&mut query) => {
            access::check(
                cx.app,
                &cx.net,
                (pending.ticket.conn, &query.permit),
                &moment.borrow().definition,
            )?;
            ask(cx, &pending, &mut query, Vec::new())?;
        }
        (_, Some(token)) if can_combine(cx.app, &pending, &query, token) => {
            combine(cx, pending, query);
            return Ok(None);
        }
        _ => {}
    }
    Ok(Some(query))
}

fn ask(cx: &mut Cx<'_, Node>, pending: &Pending, query: &mut Query, text: Vec<u8>) -> Result<()> {
    let moment = query
        .moment
        .as_ref()
        .expect("the query has its views")
        .borrow();
    let question = Question {
        args: query.args.clone(),
        is_resp3: pending.ticket.format != ReplyFormat::Resp2,
        text: text.into(),
        timeout_ms: pending
            .deadline
            .saturating_sub(cx.net.now())
            .div_ceil(1_000_000),
        bytes_max: match query.answers {
            AnswerLength::Any => parts::answer_bytes_max(&cx.app.memory, moment.views.len()),
            AnswerLength::Small => {
                parts::answer_bytes_max(&cx.app.memory, moment.views.len()) / SMALL_DIVISOR as u64
            }
        },
        manner: Trailing(Some(query.manner.clone()).filter(|it| !matches!(it, Manner::Eager))),
    };
    parts::check_length(&cx.app.memory, question.bytes(), moment.views.len())?;
    let all = moment
        .views
        .iter()
        .map(|(&shard, &id)| (shard, Part::Ask(id, question.clone())));
    query.poll = Some(parts::send(
        &mut cx.app.cluster,
        &mut cx.net,
        pending.ticket.db,
        all,
    ));
    Ok(())
}

/// Whether the reactor combines these answers itself. The steps of an aggregation, and the synonyms of a word, may take
/// long whatever the answers are.
fn is_tiny(pending: &Pending, query: &Query, definition: &Definition, replies: &[Vec<u8>]) -> bool {
    let answers = replies.iter().chain(query.rounds.iter().flatten());
    pending.ticket.command == CommandId::FtSearch
        && definition.synonyms.is_empty()
        && query.args.bytes() <= TINY_REQUEST_BYTES_MAX
        && answers.map(Vec::len).sum::<usize>() <= TINY_ANSWERS_BYTES_MAX
}

/// Combines the answers of a complete poll, usually on another thread.
fn combine(cx: &mut Cx<'_, Node>, pending: Pending, mut query: Query) {
    let poll = query
        .poll
        .take()
        .and_then(|it| cx.app.cluster.end_poll(it))
        .expect("the poll is complete");
    let moment = query.moment.as_ref().expect("the query has its views");
    let definition = Arc::clone(&moment.borrow().definition);
    let is_tiny = is_tiny(&pending, &query, &definition, &poll.replies);
    let (args, mut rounds, format) = (
        query.args.clone(),
        std::mem::take(&mut query.rounds),
        pending.ticket.format,
    );
    let (replies, used) = (poll.replies, Arc::clone(&definition));
    let (is_small, manner) = (query.answers == AnswerLength::Small, query.manner.clone());
    let surroundings = query.surroundings.clone();
    let done = move |outcome, keys| Finished::new(format, outcome, keys).map(Combined::Done);
    let work = move |allowance: &Allowance<'_>| {
        let answers = match parts::answers(&replies) {
            Ok(Some(answers)) => answers,
            Ok(None) => return Ok(Combined::Lost),
            Err(error) if is_small && error.0 == parts::TOO_LONG => return Ok(Combined::Long),
            Err(error) => return done(Err(error), Vec::new()),
        };
        drop(replies);
        rounds.push(answers);
        let request = (args.args(), format != ReplyFormat::Resp2);
        jobs::with_request(&definition, request, &manner, |request| {
            let mut request = request.within(&surroundings);
            match request.combine(&rounds, allowance) {
                Ok(Next::Ask(text)) => Ok(Combined::Ask(rounds, text)),
                Ok(Next::Done(outcome)) => done(Ok(outcome), request.returned()),
                Err(error) => done(Err(error), Vec::new()),
            }
        })
    };
    let then = move |cx: &mut Cx<'_, Node>, combined| {
        match combined {
            Combined::Done(finished) => return finished.deliver(cx, pending, query, &used),
            Combined::Lost if let Some(id) = query.cursor => {
                let error = cursors::end(&mut cx.app.indexes, &mut cx.net, (pending.ticket.db, id));
                if pending.ticket.command == CommandId::FtCursor {
                    return jobs::fail(cx, &pending, &error);
                }
                // The client has no rows yet.
                (query.manner, query.cursor, query.moment) = (Manner::Listing, None, None);
            }
            Combined::Lost => query.moment = None,
            Combined::Long => query.has_long_answers = true,
            Combined::Ask(rounds, text) => {
                query.rounds = rounds;
                match ask(cx, &pending, &mut query, text) {
                    Ok(()) => {}
                    // The keys of the reply are too many for each shard to get them.
                    Err(_) if matches!(query.manner, Manner::KeysFirst) => {
                        (query.manner, query.rounds) = (Manner::Eager, Vec::new());
                    }
                    Err(error) => return jobs::fail(cx, &pending, &error),
                }
            }
        }
        let waiting = &mut cx.app.searches.waiting;
        waiting.push_front((pending, Task::Query(query)));
    };
    match is_tiny {
        true => jobs::run_short(cx, pending, work, then),
        false => jobs::start(cx, pending, None, work, then),
    }
}
