//! Queries outside of transactions, and the upkeep of indexes at the end of each turn.
//!
//! A query waits until its index is scanned, has a short backlog or has indexed the one that the query met, and a
//! thread is free. It then gets views of all shards at one moment. They are at least as late as the lease with which
//! it was admitted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, NO_INDEX, Result, TIMEOUT};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::{Request, Views};
use marline_indexes::search::results::Outcome;

use super::cursors;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::spec::CommandSpec;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::context::Context;
use crate::node::searches::{Query, Running};
use crate::reactor::app::Cx;
use crate::reactor::backend::Background;
use crate::reactor::timer::Nanos;
use crate::store::indexing::upkeep::Upkeep;
use crate::store::modules::json::write_answer;
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::{Args, OwnedArgs};

const TIMEOUT_MS: u64 = 30_000;
const TIDY_NANOS: Nanos = 500_000_000;
/// The changes that a query indexes itself, instead of waiting for a build.
const BACKLOG_MAX: usize = 8;
const THREADS: usize = Background::Requests.threads();

/// The error of a node that [lacks shards](lacks_shards).
pub const SEVERAL_SHARDS: &str = "ERR search is not supported in a cluster with several shards";
const MOVED: &str = "TRYAGAIN the replica was replaced or moved while the query waited";

/// Whether other nodes may lead a part of the keys.
pub fn lacks_shards(node: &Node) -> bool {
    node.peers.is_some() && node.engine.keyspace.count().max(node.owners().shards()) > 1
}

/// The memory of one query. Its reply takes as much again, in a buffer that doubles.
pub(super) fn spare_bytes(node: &Node) -> usize {
    (node.memory.account.spare_bytes() / (3 * THREADS)).max(1 << 20)
}

/// Adds the present request.
pub(super) fn add(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Result<()> {
    let catalog = ctx
        .node
        .engine
        .keyspace
        .shard_mut(MAIN)
        .store_mut()
        .committed_catalog(ctx.db);
    let (words, is_resp3) = (
        Vec::from_iter(args.iter()),
        ctx.reply.format() != ReplyFormat::Resp2,
    );
    let timeout_ms =
        Request::parse(catalog.find(args.at(1))?, &words, is_resp3)?.timeout_ms(TIMEOUT_MS);
    let since = ctx.net.clock();
    let deadline = since + timeout_ms * 1_000_000;
    // The ticks of the node are exact enough for longer times.
    if deadline - since < TIDY_NANOS {
        ctx.net
            .call_later(Duration::from_nanos(deadline - ctx.net.now()), |_| {});
    }
    let (ticket, args) = (ctx.reserve_reply(spec.id, MAIN), OwnedArgs::copy(args));
    ctx.node.waiting.searches.waiting.push_back(Query {
        ticket,
        args,
        since,
        deadline,
        builds: Vec::new(),
    });
    Ok(())
}

/// Continues the indexes and the queries. Returns whether it has answered one.
pub fn advance(cx: &mut Cx<'_, Node>) -> bool {
    let (now, mut has_answered) = (cx.net.now(), false);
    let mut upkeep = Upkeep {
        is_thorough: cx.app.waiting.searches.tidy_at <= now,
        ..Upkeep::default()
    };
    if upkeep.is_thorough {
        cx.app.waiting.searches.tidy_at = now + TIDY_NANOS;
        cursors::expire(cx.app, &mut cx.net);
    }
    keep_indexes(cx, &mut upkeep);
    for query in &cx.app.waiting.searches.running {
        let is_over = query.deadline <= now || cx.app.clients.get(query.ticket.conn).is_none();
        query.is_stopped.store(is_over, Ordering::Relaxed);
    }
    let count = cx.app.waiting.searches.waiting.len();
    for _ in 0..count {
        let query = cx.app.waiting.searches.waiting.pop_front();
        let Some(mut query) = query.filter(|it| cx.app.clients.get(it.ticket.conn).is_some())
        else {
            continue;
        };
        match open(cx.app, &mut query, now) {
            Ok(None) => cx.app.waiting.searches.waiting.push_back(query),
            Ok(Some(opened)) => start(cx, query, opened),
            Err(error) => {
                answer::deliver_long(cx, &query.ticket, encode(query.ticket.format, &Err(error)));
                has_answered = true;
            }
        }
    }
    if count > 0 {
        keep_indexes(cx, &mut upkeep);
    }
    for (jobs, lane) in upkeep
        .jobs
        .into_iter()
        .zip([Background::Upkeep, Background::Compaction])
    {
        jobs.into_iter()
            .for_each(|job| cx.net.defer_to_background(lane, job, |_, ()| {}));
    }
    if upkeep.has_scanned {
        cx.net.call_later(Duration::ZERO, |_| {});
    }
    has_answered
}

fn keep_indexes(cx: &mut Cx<'_, Node>, upkeep: &mut Upkeep) {
    let keyspace = &mut cx.app.engine.keyspace;
    cx.net.keep_alive_during(|| {
        for number in 0..keyspace.count() {
            keyspace.shard_mut(number).store_mut().keep_indexes(upkeep);
        }
    });
}

/// The definition and the views of a query; `None` if it has to wait.
fn open(
    node: &mut Node,
    query: &mut Query,
    now: Nanos,
) -> Result<Option<(Arc<Definition>, Views)>> {
    let main = node.engine.keyspace.shard(MAIN);
    match () {
        () if query.deadline <= now => return Err(TIMEOUT),
        () if lacks_shards(node) => return Err(Error(SEVERAL_SHARDS.into())),
        () if main.is_absent() || main.is_loading() => return Err(Error(MOVED.into())),
        // A write whose outcome its client does not know must not arrive after the query.
        () if node.waiting.searches.running.len() == THREADS
            || node.waiting.fences.batches_left > 0 =>
        {
            return Ok(None);
        }
        () => {}
    }
    let mut views = Views {
        all: Vec::new(),
        at_ms: node.engine.at_ms(),
        progress: 1.0,
    };
    let (keyspace, mut definition, mut is_ready) = (&mut node.engine.keyspace, None, true);
    for shard in 0..usize::from(keyspace.count()) {
        let store = keyspace.shard_mut(shard as u16).store_mut();
        let (index, progress) = store
            .committed_index(query.ticket.db, query.args.args().at(1))
            .ok_or(NO_INDEX)?;
        views.progress = progress.min(views.progress);
        if views.progress < 1.0 {
            is_ready = query.ticket.command == CommandId::FtInfo;
        } else {
            query
                .builds
                .resize(query.builds.len().max(shard + 1), index.builds());
            is_ready &=
                index.backlog() <= BACKLOG_MAX || index.builds().abs_diff(query.builds[shard]) >= 2;
        }
        views
            .all
            .extend(is_ready.then(|| index.view(views.progress == 1.0)));
        definition = is_ready.then(|| Arc::clone(index.definition()));
    }
    Ok(definition.map(|it| (it, views)))
}

fn encode(format: ReplyFormat, result: &Result<Answer>) -> Vec<u8> {
    encoded(format, |reply| match result {
        Ok(answer) => write_answer(answer, reply),
        Err(error) => reply.error(&error.0),
    })
}

fn start(cx: &mut Cx<'_, Node>, query: Query, (definition, views): (Arc<Definition>, Views)) {
    let Query {
        ticket,
        args,
        since,
        deadline,
        ..
    } = query;
    let (is_stopped, bytes, is_resp3) = (
        Arc::<AtomicBool>::default(),
        spare_bytes(cx.app),
        ticket.format != ReplyFormat::Resp2,
    );
    let (flag, own) = (Arc::clone(&is_stopped), Arc::clone(&is_stopped));
    cx.app.waiting.searches.running.push(Running {
        ticket,
        deadline,
        is_stopped,
    });
    // Returns the reply, or else an outcome that needs the node.
    let run = move || {
        let (words, is_stopped) = (Vec::from_iter(args.args().iter()), || {
            flag.load(Ordering::Relaxed)
        });
        match Request::parse(&definition, &words, is_resp3)
            .and_then(|it| it.run(views, &Allowance::new(bytes, &is_stopped)))
        {
            Ok(Outcome::Complete(answer)) => Ok(encode(ticket.format, &Ok(answer))),
            Err(error) => Ok(encode(ticket.format, &Err(error))),
            Ok(outcome) => Err(outcome),
        }
    };
    cx.net
        .defer_to_background(Background::Requests, run, move |cx, result| {
            cx.app
                .waiting
                .searches
                .running
                .retain(|it| !Arc::ptr_eq(&it.is_stopped, &own));
            let reply = result.unwrap_or_else(|outcome| {
                encode(
                    ticket.format,
                    &cursors::conclude(cx.app, &mut cx.net, (ticket.db, is_resp3, since), outcome),
                )
            });
            answer::deliver_long(cx, &ticket, reply);
        });
}
