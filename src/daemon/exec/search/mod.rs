//! The commands on indexes.
//!
//! A query reads committed keys on another thread: see [`queue`]. Its connection has no other request pending
//! meanwhile, so it sees the earlier writes of its client, and no later one. In a transaction or a script, it runs at
//! once on the latest keys.

mod cursors;
pub mod queue;

use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::Request;

use crate::command::data::SearchKind;
use crate::command::spec::CommandSpec;
use crate::node::context::{self, Context, Flow};
use crate::pulse;
use crate::store::modules::json::write_answer;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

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
            interpreter.list_indexes(reply);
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
    let (since, bytes, is_resp3) = (
        ctx.net.clock(),
        queue::spare_bytes(ctx.node),
        ctx.reply.format() != ReplyFormat::Resp2,
    );
    let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
    let outcome = ctx.net.keep_alive_during(|| {
        let ((definition, views), words) = (
            interpreter.latest_views(args.at(1))?,
            Vec::from_iter(args.iter()),
        );
        let request = Request::parse(&definition, &words, is_resp3)?;
        if request.timeout_ms().is_some_and(|it| it > 0) {
            return Err(Error(
                "ERR TIMEOUT is not supported in a transaction or a script".into(),
            ));
        }
        let never = || {
            pulse::tick(1);
            false
        };
        request.run(views, &Allowance::new(bytes, &never))
    })?;
    write_answer(
        &cursors::conclude(ctx.node, ctx.net, (ctx.db, is_resp3, since), outcome)?,
        &mut ctx.reply,
    );
    Ok(())
}
