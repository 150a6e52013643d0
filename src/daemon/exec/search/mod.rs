//! The commands on indexes.
//!
//! A query reads committed keys on another thread: see [`queue`]. Its connection has no other request pending
//! meanwhile, so it sees the earlier writes of its client, and no later one. In a transaction or a script, it runs at
//! once on the latest keys.

mod cursors;
pub mod queue;

use std::cell::RefCell;

use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::Request;

use crate::command::data::SearchKind;
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::node::context::{self, Context, Flow};
use crate::pulse;
use crate::store::modules::json::write_answer;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

/// The default time of a query in a transaction or a script, for which all other clients wait.
const TIMEOUT_MS: u64 = 5_000;

/// Executes a command, or begins it.
pub fn execute(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    kind: SearchKind,
    args: Args<'_>,
) -> Flow {
    let result = match kind {
        _ if queue::lacks_shards(ctx.node) => Err(Error(queue::SEVERAL_SHARDS.into())),
        SearchKind::Define => {
            let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
            ctx.net
                .keep_alive_during(|| interpreter.define_index(args))
                .map(|()| ctx.reply.ok())
        }
        SearchKind::List => {
            let (mut interpreter, reply) = ctx.interpreter();
            match spec.id {
                CommandId::FtDefinitions => interpreter.list_definitions(reply),
                _ => interpreter.list_indexes(reply),
            }
            Ok(())
        }
        SearchKind::Cursor => cursors::command(ctx, args),
        SearchKind::Query if ctx.in_transaction => run_at_once(ctx, args),
        SearchKind::Query => match queue::add(ctx, spec, args) {
            Ok(()) => return Flow::Pending,
            failed => failed,
        },
    };
    result.map_or_else(|error| ctx.error(&error.0), |()| Flow::Continue)
}

fn run_at_once(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Result<()> {
    let (since, is_resp3) = (ctx.net.clock(), ctx.reply.format() != ReplyFormat::Resp2);
    let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
    let (definition, views) = ctx
        .net
        .keep_alive_during(|| interpreter.latest_views(args.at(1)))?;
    let words = Vec::from_iter(args.iter());
    let request = Request::parse(&definition, &words, is_resp3)?;
    let (deadline, net) = (
        since + request.timeout_ms(TIMEOUT_MS) * 1_000_000,
        RefCell::new(&mut *ctx.net),
    );
    let is_over = || {
        let mut net = net.borrow_mut();
        net.keep_alive_during(|| pulse::tick(pulse::INTERVAL));
        net.clock() >= deadline
    };
    let outcome = request.run(
        views,
        &Allowance::new(queue::spare_bytes(ctx.node), &is_over),
    )?;
    write_answer(
        &cursors::conclude(ctx.node, ctx.net, (ctx.db, is_resp3, since), outcome)?,
        &mut ctx.reply,
    );
    Ok(())
}
