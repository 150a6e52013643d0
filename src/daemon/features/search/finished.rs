//! What follows the run of a query: its reply, or for a large cursor a further run.
//!
//! ```text
//!   all rows ── too large ─▶ a listing of their keys ─▶ a page ─▶ reply ── FT.CURSOR READ ─▶ a page ─▶ …
//!                                                        └─ too large: half of it
//! ```

use std::sync::Arc;

use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, LACKS_FIELD, QUERY_TOO_LARGE, Result};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::results::Outcome;

use super::searches::{Builds, Pending, Query, Readiness, Task};
use super::{cursors, jobs, parts, room, usage};
use crate::command::codec::Key;
use crate::exec::tasks;
use crate::node::Node;
use crate::reactor::app::Cx;
use crate::store::modules::json::write_answer;
use crate::wire::reply::{ReplyFormat, encoded};

/// The result of a query, as far as another thread can prepare its reply.
pub(super) enum Finished {
    /// With the keys of its documents, if they count as used.
    Encoded(Vec<u8>, Vec<Key>),
    NeedsNode(Outcome, Vec<Key>),
    /// It needs a field that FT.ALTER has added.
    LacksField,
    /// It has lacked memory, with this error.
    TooLarge(Error),
}

fn encode(format: ReplyFormat, answer: &Answer) -> Vec<u8> {
    encoded(format, |reply| write_answer(answer, reply))
}

/// What a query does next.
enum Next {
    Reply(Vec<u8>),
    Run(Box<Query>),
}

impl Finished {
    /// # Errors
    /// The query has failed, and not for lack of memory.
    pub(super) fn new(
        format: ReplyFormat,
        outcome: Result<Outcome>,
        keys: Vec<Key>,
    ) -> Result<Finished> {
        match outcome {
            Ok(Outcome::Complete(answer)) => Ok(Finished::Encoded(encode(format, &answer), keys)),
            Ok(outcome) => Ok(Finished::NeedsNode(outcome, keys)),
            Err(error) if error == LACKS_FIELD => Ok(Finished::LacksField),
            Err(error) if error == QUERY_TOO_LARGE || error.0 == parts::TOO_LONG => {
                Ok(Finished::TooLarge(error))
            }
            Err(error) => Err(error),
        }
    }

    /// Sends the reply, or lets the query run again.
    pub(super) fn deliver(
        self,
        cx: &mut Cx<'_, Node>,
        pending: Pending,
        query: Query,
        definition: &Arc<Definition>,
    ) {
        match self.next(cx, &pending, query, definition) {
            Ok(Next::Reply(reply)) => tasks::finish(cx, &pending.ticket, reply),
            Ok(Next::Run(query)) => {
                let pending = Pending {
                    is_long: false,
                    ..pending
                };
                (cx.app.searches.waiting).push_front((pending, Task::Query(*query)));
                cx.net.request_turn();
            }
            Err(error) => jobs::fail(cx, &pending, &error),
        }
    }

    fn next(
        self,
        cx: &mut Cx<'_, Node>,
        &Pending { ticket, since, .. }: &Pending,
        query: Query,
        definition: &Arc<Definition>,
    ) -> Result<Next> {
        let (node, is_resp3) = (&mut *cx.app, ticket.format != ReplyFormat::Resp2);
        let answer = match self {
            Finished::Encoded(reply, keys) => {
                usage::on_reply(&mut node.engine, ticket.db, &query, keys);
                return Ok(Next::Reply(reply));
            }
            Finished::LacksField => {
                return Ok(Next::Run(Box::new(Query {
                    readiness: Readiness::Whole,
                    builds: Builds::new(),
                    views: None,
                    moment: None,
                    ..query
                })));
            }
            Finished::TooLarge(error) => return smaller(query).map(Next::Run).ok_or(error),
            Finished::NeedsNode(Outcome::Cursor(rows), _)
                if query.can_list && rows.bytes > room::for_cursor(node) =>
            {
                cx.net.defer_to_thread(move || drop(rows), |_, ()| {});
                return Ok(Next::Run(smaller(query).expect("it can list")));
            }
            Finished::NeedsNode(Outcome::Cursor(keys), _)
                if matches!(query.manner, Manner::Listing) && !keys.is_empty() =>
            {
                let source = (ticket.db, query, definition);
                return cursors::open_listed(node, &mut cx.net, source, keys).map(Next::Run);
            }
            Finished::NeedsNode(Outcome::Page(rows), _) => {
                match cursors::read_page(node, &mut cx.net, (ticket.db, is_resp3), &query, rows)? {
                    Ok(answer) => answer,
                    Err(again) => return Ok(Next::Run(again)),
                }
            }
            Finished::NeedsNode(outcome, keys) => {
                // A cursor may read each document once.
                if !matches!(outcome, Outcome::Cursor(_) | Outcome::Cursors(_)) {
                    usage::on_reply(&mut node.engine, ticket.db, &query, keys);
                }
                let (request, source) = ((ticket.db, is_resp3, since), (&query.permit, definition));
                cursors::conclude(node, &mut cx.net, request, source, outcome)?
            }
        };
        Ok(Next::Reply(encode(ticket.format, &answer)))
    }
}

/// The query in a manner that takes less memory, if there is one.
fn smaller(mut query: Query) -> Option<Box<Query>> {
    match &mut query.manner {
        Manner::Page(keys) if keys.len() > 1 => keys.truncate(keys.len() / 2),
        manner if std::mem::take(&mut query.can_list) => *manner = Manner::Listing,
        _ => return None,
    }
    Some(Box::new(query))
}
