//! The [parts](Part) of queries across shards: their polls on the leader of `main`, and their answers in each shard.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, NO_INDEX, Result};
use marline_indexes::search::limits::{Allowance, TIMEOUT_MS_MAX};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::Views;

use super::messages::{LockedKeys, Part, Question};
use super::searches::{Builds, KEPT_NANOS, Kept, Pending, Task};
use super::{jobs, openings, usage};
use crate::command::codec::Encoded;
use crate::exec::admit::{self, Needs};
use crate::exec::tasks;
use crate::features::loans::poll;
use crate::node::clients::ticket::Requester;
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Topic;
use crate::node::peers::messages::Message;
use crate::node::peers::{Cluster, merge};
use crate::node::{Memory, Node, tasks as state};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::cold::detached::blocking;
use crate::wire::decode::Value;
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::OwnedArgs;

/// The limit of the length of an answer, which depends on the memory of its receiver.
const ANSWER_BYTES: Range<usize> = 1 << 20..256 << 20;

pub(super) const TOO_LONG: &str =
    "OOM the part of one shard in the result is too long: request fewer rows or fields";

/// Sends parts to their shards. Returns the token of the poll.
pub(super) fn send(
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    db: u8,
    parts: impl Iterator<Item = (u16, Part)>,
) -> u64 {
    let questions = parts.map(|(shard, it)| (shard, Message::Query(&it.encode()).encode()));
    let questions = questions.collect();
    poll::begin(cluster, net, (Topic::Search, db), questions)
}

/// The longest answer that this node takes from each of so many parties.
pub(super) fn answer_bytes_max(memory: &Memory, parties: usize) -> u64 {
    (jobs::spare_bytes(memory) / parties.max(1)).clamp(ANSWER_BYTES.start, ANSWER_BYTES.end) as u64
}

/// Checks that this node can send a question of so many bytes to so many parties.
pub(super) fn check_length(memory: &Memory, bytes: usize, parties: usize) -> Result<()> {
    match bytes * parties <= jobs::spare_bytes(memory).min(ANSWER_BYTES.end) {
        true => Ok(()),
        false => Err(Error(
            "OOM the query is too long to be sent to all shards".into(),
        )),
    }
}

/// An error reply of a shard.
pub(super) fn error(text: &[u8]) -> Error {
    Error(String::from_utf8_lossy(text).into_owned().into())
}

/// The answers of a complete poll; `None` if a shard lacks its view.
pub(super) fn answers(replies: &[Vec<u8>]) -> Result<Option<Vec<Vec<u8>>>> {
    let bytes = |reply: &Vec<u8>| match merge::decode(reply) {
        Value::Bulk(bytes) => Ok(Some(bytes)),
        Value::Error(text) => Err(error(&text)),
        _ => Ok(None),
    };
    replies.iter().map(bytes).collect()
}

/// Leaves the shards that this node cannot read out of an opening, and counts the uses of returned keys.
fn on_arrival(ctx: &mut Context<'_, '_, '_>, part: &mut Part) {
    match part {
        Part::Open(opening) => {
            if let Some(group) = &mut opening.group.0 {
                (group.others).retain(|&it| openings::can_read(ctx.node, ctx.net, it));
            }
        }
        Part::Close(_, keys) => {
            usage::touch(
                &mut ctx.node.engine,
                ctx.db,
                keys.0.as_deref().unwrap_or_default(),
            );
        }
        _ => {}
    }
}

/// Executes an encoded part on the leader of a shard, or begins it.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, part: &[u8]) -> Flow {
    let (Ok(mut part), Some(ticket)) = (Part::decode(part), ctx.request.ticket) else {
        return ctx.error("ERR malformed QUERY from another node");
    };
    if matches!(part, Part::Open(_) | Part::Locked(..))
        && let Some(flow) = admit::wait(ctx, shard, Needs::default())
    {
        return flow;
    }
    on_arrival(ctx, &mut part);
    let (searches, since) = (&mut ctx.node.searches, ctx.net.clock());
    let after = |ms: u64| since + ms.min(TIMEOUT_MS_MAX) * 1_000_000;
    let (deadline, task) = match part {
        Part::Open(opening) => (after(TIMEOUT_MS_MAX), Task::Open(opening, Builds::new())),
        Part::Ask(id, question) if let Some(kept) = searches.views.get(&(ticket.conn, id)) => {
            kept.until.store(since + KEPT_NANOS, Ordering::Relaxed);
            let is_page = matches!(question.manner.0, Some(Manner::Page(_)));
            kept.has_cursor.fetch_or(is_page, Ordering::Relaxed);
            (
                after(question.timeout_ms),
                Task::Answer(Arc::clone(kept), question),
            )
        }
        Part::Ask(id, _) | Part::Close(id, _) => {
            if let Some(kept) = searches.views.remove(&(ticket.conn, id)) {
                if searches.closed.is_empty() {
                    ctx.net.call_later(Duration::ZERO, drop_closed);
                }
                searches.closed.push(kept);
            }
            ctx.reply.nil();
            return Flow::Continue;
        }
        Part::Locked(keys, _)
            if !ctx
                .node
                .engine
                .keyspace
                .ledger(shard)
                .latest()
                .locks()
                .contains_key(&keys.attempt) =>
        {
            ctx.reply.nil();
            return Flow::Continue;
        }
        Part::Locked(keys, question) => {
            match answer_locked(ctx, (shard, after(question.timeout_ms)), keys, &question) {
                Ok(bytes) => ctx.reply.bulk(&bytes),
                Err(error) => ctx.reply.error(&error.0),
            }
            return Flow::Continue;
        }
    };
    let unanswered = &mut ctx.node.waiting.tasks.unanswered;
    unanswered.insert(Requester::of_ticket(&ticket), state::Task::new(since, None));
    ctx.node.searches.waiting.push_back((
        Pending {
            ticket,
            since,
            deadline,
            is_long: false,
            is_wide: matches!(&task, Task::Answer(_, it) if jobs::is_wide(it.args.args())),
        },
        task,
    ));
    Flow::Pending
}

/// Frees the views that a turn has closed, in one job: each may keep the last reference to large segments.
fn drop_closed(cx: &mut Cx<'_, Node>) {
    let closed = std::mem::take(&mut cx.app.searches.closed);
    cx.net.defer_to_thread(move || drop(closed), |_, ()| {});
}

fn answer_of(
    definition: &Definition,
    views: Views,
    question: &Question,
    allowance: &Allowance<'_>,
) -> Result<Vec<u8>> {
    let request = (question.args.args(), question.is_resp3);
    let manner = question.manner.0.as_ref().unwrap_or(&Manner::Eager);
    let bytes = jobs::with_request(definition, request, manner, |it| {
        it.answer(views, &question.text, allowance)
    })?;
    Some(bytes)
        .filter(|it| it.len() as u64 <= question.bytes_max)
        .ok_or(Error(TOO_LONG.into()))
}

/// Answers a question about a view on another thread.
pub(super) fn start(cx: &mut Cx<'_, Node>, pending: Pending, kept: Arc<Kept>, question: Question) {
    let again = jobs::is_next_trial(&cx.app.waiting)
        .then(|| Task::Answer(Arc::clone(&kept), question.clone()));
    let work = move |allowance: &Allowance<'_>| {
        let bytes = answer_of(&kept.definition, kept.views.clone(), &question, allowance)?;
        Ok(encoded(ReplyFormat::Resp2, |it| it.bulk(&bytes)))
    };
    jobs::start(cx, pending, again, work, move |cx, reply| {
        tasks::finish(cx, &pending.ticket, reply);
    });
}

/// The index that these commands define. It is usually in the shard's catalog, and many synonyms take long to insert.
fn definition_of(commands: &[OwnedArgs], own: &Catalog) -> Result<Arc<Definition>> {
    let name = commands.first().and_then(|it| it.args().get(1));
    if let Ok(known) = own.find(name.ok_or(NO_INDEX)?)
        && known.all_commands().eq(commands.iter().cloned())
    {
        return Ok(Arc::clone(known));
    }
    let mut catalog = Catalog::default();
    for command in commands {
        catalog.apply(catalog.check(command.args())?);
    }
    catalog.definitions().next().cloned().ok_or(NO_INDEX)
}

fn answer_locked(
    ctx: &mut Context<'_, '_, '_>,
    (shard, deadline): (u16, Nanos),
    LockedKeys {
        at_ms,
        commands,
        borrowed,
        ..
    }: LockedKeys,
    question: &Question,
) -> Result<Vec<u8>> {
    let store = ctx.node.engine.keyspace.shard_mut(shard).store_mut();
    let definition = &definition_of(&commands, store.catalog(ctx.db))?;
    let view = ctx.net.keep_alive_during(|| {
        let removed = borrowed.into_iter().map(|key| (key, None));
        let view = store.view_of(ctx.db, definition);
        view.map(|it| blocking(|| it.with(removed.collect()).indexed(definition, at_ms)))
    })?;
    let views = Views {
        all: vec![view],
        at_ms,
        progress: 1.0,
    };
    jobs::at_once(ctx, deadline, |allowance| {
        answer_of(definition, views, question, allowance)
    })
}

/// Drops the views that no question can reach any more.
pub(super) fn expire(cx: &mut Cx<'_, Node>) {
    let (node, now) = (&mut *cx.app, cx.net.now());
    for lost in node.searches.views.extract_if(.., |&(link, _), it| {
        it.until.load(Ordering::Relaxed) <= now
            || node.clients.get(link).is_none()
            || !node.engine.keyspace.is_leader(it.pending.ticket.shard)
    }) {
        cx.net.defer_to_thread(move || drop(lost), |_, ()| {});
    }
}
