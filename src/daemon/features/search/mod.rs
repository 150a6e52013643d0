//! The commands on indexes.
//!
//! A query reads committed keys on another thread: see [`queue`]. Its connection has no other request pending
//! meanwhile, so it sees the earlier writes of its client, and no later one. In a transaction or a script, it runs at
//! once on the latest keys.
//!
//! With several shards, the leader of `main` runs all of them: `moments` opens views, `rounds` asks these, and
//! [`parts`] answers in each shard.
//!
//! [`searches`] has the state of the queries, and [`indexes`] that of the upkeep and of cursors.

pub mod access;
mod cursors;
mod finished;
pub mod graph_files;
mod in_unit;
pub mod indexes;
mod jobs;
mod kept_views;
pub mod long_documents;
pub mod messages;
mod moments;
mod openings;
pub mod parts;
mod pressure;
pub mod purge;
pub mod queue;
mod room;
mod rounds;
pub mod searches;
mod surveys;
pub mod unready;
mod upkeep;
mod usage;
pub mod vacancies;
mod views;
pub mod waiting_units;

use marline_documents::json::answer::Answer;
use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::{Surroundings, with_dialect};
use marline_indexes::search::results::Outcome;

use crate::command::data::SearchKind;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::spec::CommandSpec;
use crate::exec::run::Place;
use crate::exec::tasks;
use crate::exec::unit::Unit;
use crate::node::auth::permit::Permit;
use crate::node::context::{Context, Flow};
use crate::reactor::timer::Nanos;
use crate::store::modules::json::write_answer;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;
use searches::{Pending, Query, Readiness, Task};

const TIMEOUT_MS: u64 = 30_000;
const SHORT_NANOS: Nanos = 500_000_000;

/// Lets a write wait while an index of its key is far behind, and `FT.DROPINDEX` while its documents are deleted.
#[inline(always)]
pub fn hold_back(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, place: Place) -> Option<Flow> {
    if ctx.node.indexes.is_congested()
        && let Some(flow) = pressure::wait(ctx, unit)
    {
        return Some(flow);
    }
    let drops_index = matches!(unit.spec.id, CommandId::FtDropindex | CommandId::FtDrop);
    if drops_index && place == Place::Leader(MAIN) {
        return purge::wait(ctx, unit);
    }
    None
}

/// Executes a command, or begins it.
pub fn execute(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    kind: SearchKind,
    args: Args<'_>,
) -> Flow {
    let permit = access::permit(ctx, spec, args);
    if (ctx.in_transaction || matches!(kind, SearchKind::Define | SearchKind::List))
        && let Err(error) = access::check_latest(ctx, &permit, spec, args)
    {
        return ctx.error(&error.0);
    }
    let result = match kind {
        SearchKind::Define => {
            ctx.run.queries.has_defined = true;
            in_unit::define(ctx, args)
        }
        SearchKind::List => list(ctx, spec, args),
        SearchKind::Cursor => match cursors::command(ctx, &permit, args) {
            Ok(Some(page)) => return begin(ctx, spec, args, (*page, TIMEOUT_MS)),
            result => result.map(drop),
        },
        SearchKind::Query if ctx.in_transaction => run_at_once(ctx, &permit, args),
        SearchKind::Query => match prepare(ctx, permit, spec, args) {
            Ok(query) => return begin(ctx, spec, args, query),
            Err(error) => Err(error),
        },
    };
    result.map_or_else(|error| fail(ctx, &error), |()| Flow::Continue)
}

/// Replies with an error. After that of an unreadable document, a transaction or script is undone.
fn fail(ctx: &mut Context<'_, '_, '_>, error: &Error) -> Flow {
    if ctx.in_transaction && error.is_unreadable() {
        ctx.abort = Some(error.0.clone());
    }
    ctx.error(&error.0)
}

fn list(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Result<()> {
    let (mut interpreter, reply) = ctx.interpreter();
    match spec.id {
        CommandId::FtDefinitions => interpreter.list_definitions(reply),
        CommandId::FtDictdump => interpreter.list_words(args.at(1), reply),
        CommandId::FtSyndump => {
            write_answer(
                &interpreter.catalog().find(args.at(1))?.synonyms.dump(),
                reply,
            );
        }
        _ => interpreter.list_indexes(reply),
    }
    Ok(())
}

fn run_at_once(ctx: &mut Context<'_, '_, '_>, permit: &Permit, args: Args<'_>) -> Result<()> {
    unready::check(ctx.node, &mut ctx.run, ctx.db, args.at(1))?;
    let command = with_dialect(args, ctx.node.searches.settings.dialect);
    let args = command.args();
    let (since, format) = (ctx.net.clock(), ctx.reply.format());
    let outcome = in_unit::query(ctx, args, format)?;
    let definition = ctx.interpreter().0.catalog().find(args.at(1)).cloned()?;
    let request = (ctx.db, format != ReplyFormat::Resp2, since);
    let has_cursor = matches!(outcome, Outcome::Cursor(_) | Outcome::Cursors(_));
    let answer = cursors::conclude(ctx.node, ctx.net, request, (permit, &definition), outcome)?;
    if has_cursor && let Answer::Array(items) | Answer::Map(items) = &answer {
        for item in items {
            if let Answer::Integer(id) = item {
                ctx.node.indexes.opened.push((ctx.db, id.cast_unsigned()));
            }
        }
    }
    write_answer(&answer, &mut ctx.reply);
    Ok(())
}

/// The query of the present request, and its timeout in milliseconds.
fn prepare(
    ctx: &mut Context<'_, '_, '_>,
    permit: Permit,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Result<(Query, u64)> {
    let definition = views::definition(&mut ctx.node.engine, MAIN, (ctx.db, args.at(1)))?;
    access::check(ctx.node, ctx.net, (ctx.conn, &permit), &definition)?;
    let request = (args, ctx.reply.format() != ReplyFormat::Resp2);
    jobs::with_request(&definition, request, &Manner::Eager, |it| {
        let mut surroundings = Surroundings {
            notes_keys: usage::is_recorded(&ctx.node.config),
            ..Surroundings::default()
        };
        for name in it.dictionaries() {
            access::check_dictionary(ctx.node, ctx.net, (ctx.conn, &permit), name)?;
            let store = ctx.node.engine.keyspace.shard_mut(MAIN).store_mut();
            surroundings.dictionaries = store.committed_catalog(ctx.db).dictionaries().clone();
        }
        let settings = ctx.node.searches.settings;
        let query = Query {
            permit,
            args: with_dialect(args, settings.dialect),
            readiness: match spec.id {
                CommandId::FtInfo | CommandId::FtExplain | CommandId::FtExplaincli => {
                    Readiness::Partial
                }
                _ => Readiness::Former,
            },
            surroundings,
            manner: Manner::KeysFirst,
            can_list: it.can_list(),
            ..Query::default()
        };
        Ok((query, it.timeout_ms(settings.timeout_ms)))
    })
}

/// Adds the query of the present request to the [`queue`].
fn begin(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    (query, timeout_ms): (Query, u64),
) -> Flow {
    let since = ctx.net.clock();
    let deadline = since + timeout_ms * 1_000_000;
    // The ticks of the node are exact enough for longer times.
    if deadline - since < SHORT_NANOS {
        ctx.net.request_turn_at(deadline);
    }
    let pending = Pending {
        ticket: tasks::begin(ctx, spec, args, MAIN).0,
        since,
        deadline,
        is_long: false,
        is_wide: jobs::is_wide(query.args.args()),
    };
    let searches = &mut ctx.node.searches;
    searches.waiting.push_back((pending, Task::Query(query)));
    searches.counts.queries += u64::from(spec.id != CommandId::FtCursor);
    Flow::Pending
}
