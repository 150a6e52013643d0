//! MULTI, EXEC, DISCARD, WATCH, UNWATCH.

use crate::cluster::transaction as cluster_transaction;
use crate::exec::command::Handle;
use crate::node::clients::client::Client;
use crate::node::context::{Context, Flow};
use crate::order::outcome::{Failure, Refusal};
use crate::server::access;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// MULTI.
pub fn multi(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    match &client.transaction {
        Some(_) => reply.error("ERR MULTI calls can not be nested"),
        None => {
            client.transaction = Some(Box::default());
            reply.ok();
        }
    }
    Flow::Continue
}

/// DISCARD.
pub fn discard(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if ctx.client().transaction.take().is_none() {
        return ctx.error("ERR DISCARD without MULTI");
    }
    end_watches(ctx);
    ctx.reply.ok();
    Flow::Continue
}

/// WATCH key ...
pub fn watch(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.client().transaction.is_some() {
        return ctx.error("ERR WATCH inside MULTI is not allowed");
    }
    // WATCH runs no other command, so it needs no handlers.
    cluster_transaction::watch(ctx, args.skip(1), |_, _, _| Flow::Continue)
}

/// UNWATCH.
pub fn unwatch(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    // EXEC ends them. Until then its transaction may be undone, and has to check them again in its next run.
    if !ctx.in_transaction {
        end_watches(ctx);
    }
    ctx.reply.ok();
    Flow::Continue
}

/// Ends the watches of the client.
pub fn end_watches(ctx: &mut Context<'_, '_, '_>) {
    cluster_transaction::unwatch(ctx.node, ctx.net.now(), ctx.conn);
}

/// Fails an EXEC that cannot start because of `text`.
pub fn abort(ctx: &mut Context<'_, '_, '_>, text: &[u8]) {
    ctx.client().transaction = None;
    end_watches(ctx);
    let reason = text.strip_prefix(b"ERR ").unwrap_or(text);
    let text = [b"EXECABORT Transaction discarded because of: ", reason].concat();
    ctx.reply.error_bytes(&text);
}

/// EXEC.
pub fn exec(ctx: &mut Context<'_, '_, '_>, handle: Handle) -> Flow {
    let Some(transaction) = ctx.client().transaction.take() else {
        return ctx.error("ERR EXEC without MULTI");
    };
    if transaction.is_broken {
        end_watches(ctx);
        let text = "EXECABORT Transaction discarded because of previous errors.";
        return ctx.fail(Failure::refused(Refusal::Denied, text));
    }
    if let Some(text) = access::denial_of_queued(ctx, &transaction) {
        end_watches(ctx);
        return ctx.fail(Failure::refused(Refusal::Denied, text));
    }
    let flow = cluster_transaction::exec(ctx, &transaction, handle);
    if flow.is_retried() {
        ctx.client().transaction = Some(transaction);
    }
    flow
}
