//! The end of a unit on borrowed keys: what it has changed joins its own entry, and returns from there.

use bytes::Bytes;

use super::replica;
use super::state::Progress;
use crate::command::ranges::MAIN;
use crate::exec::hold::{self, Running};
use crate::exec::once;
use crate::loan;
use crate::node::clients::ticket::REPEATED;
use crate::node::context::Context;

/// The error of a unit whose keys are too large for a loan.
pub(super) const TOO_LARGE: &str = "ERR the command needs several shards, and more than 64 MiB of the keys or values of one: nothing was changed";

/// Returns the borrowed keys of the present unit, which has been executed.
#[cold]
pub(crate) fn fill(ctx: &mut Context<'_, '_, '_>, unit: &Running<'_>) {
    let mut changed = ctx
        .node
        .engine
        .keyspace
        .changed_images(ctx.node.engine.at_ms());
    // A unit that is referred for the first document of an index would not have had that limit.
    let is_detour = ctx.progress.as_ref().is_some_and(|it| {
        let referral = it.crossing.as_ref().and_then(|it| it.referral);
        it.is_detour || referral.is_some_and(|it| changed.keys().eq([&it.0]))
    });
    let bytes_max = loan::bytes_max(is_detour);
    if changed.values().any(|changes| changes.len() > bytes_max) {
        hold::abort(ctx, unit, TOO_LARGE);
        changed.clear();
    }
    let missed = ctx.node.engine.keyspace.end_borrowing();
    assert!(missed.is_empty(), "a unit commits only on its own keys");
    if let Some(open) = ctx.progress.as_deref_mut().and_then(Progress::shared_loan) {
        changed.values().for_each(|it| open.images.update(it));
        // The reply waits for the entry that gets the returns.
        return ctx.node.engine.keyspace.confirm(MAIN, open.at_ms);
    }
    let progress = ctx
        .progress
        .as_ref()
        .expect("the unit has waited for its keys");
    let number = progress.unit.expect("the borrower has the unit");
    let referral = progress
        .crossing
        .as_ref()
        .and_then(|crossing| crossing.referral);
    // The shard that has referred the unit keeps its reply.
    let home = referral
        .map(|(shard, _)| shard)
        .filter(|_| unit.flags & REPEATED == 0);
    let mut reply = home.map(|shard| (shard, once::copy_reply(ctx, unit.before)));
    replica::with_borrower(ctx.node, |borrower, replica| {
        borrower.on_executed(replica, number, |lender| {
            let reply = reply
                .take_if(|(home, _)| *home == lender)
                .map(|(_, reply)| reply);
            [changed.remove(&lender), reply].map(|it| it.map_or_else(Bytes::new, Bytes::from))
        });
    });
    assert!(changed.is_empty(), "each changed key has a lender");
}
