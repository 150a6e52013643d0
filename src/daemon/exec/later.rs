//! `KEYS` over many keys, and `LCS` of long values, as [tasks](super::tasks).
//!
//! Both read committed keys. A transaction or a script runs them at once.

use std::time::Duration;

use super::tasks::{self, Work};
use crate::command::data::{LcsAnswer, Many};
use crate::command::spec::CommandSpec;
use crate::engine::keyspace::keys::KeysScan;
use crate::node::Node;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::tasks::StopFlag;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::shared::Shared;
use crate::store::types::lcs;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::Args;

/// Pairs of bytes that LCS compares at once: about two milliseconds. A trial compares ten times as many.
const LCS_PAIRS_MAX: usize = 1 << 18;
const TRIAL_FACTOR: usize = 10;
/// The error of KEYS if the node has lost a replica in between.
const MOVED: &str = "TRYAGAIN a shard was moved to another node while its keys were searched";

/// Starts a command that takes long. `None`: it is executed at once.
pub fn start(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    many: &Many<'_>,
) -> Option<Flow> {
    let (db, only, at_ms) = (ctx.db, ctx.scope.only, ctx.node.engine.at_ms());
    let keyspace = &mut ctx.node.engine.keyspace;
    match *many {
        _ if keyspace.borrowed().is_some() => return None,
        Many::Keys { pattern } if keyspace.has_many_keys(db, only) => {
            let (scan, has_uncommitted) = (
                keyspace.begin_keys(db, pattern, only),
                keyspace.has_uncommitted(),
            );
            // The client must see its own writes.
            if has_uncommitted && ctx.request.follows_write {
                return ctx.has_earlier_replies().then_some(Flow::Drain);
            }
            let (ticket, stop) = tasks::begin(ctx, spec, args, only.unwrap_or(0));
            schedule_slice(ctx.net, ticket, stop, Box::new(scan));
        }
        Many::Lcs { keys, answer } if !keys.iter().any(|key| keyspace.is_pending(db, key)) => {
            let len = |key| keyspace.lookup(db, key, at_ms)?.string_len();
            let [a, b] = keys.map(|key| len(key).unwrap_or(0));
            let pairs_max = buggify::size(Size::Job, LCS_PAIRS_MAX);
            if a * b <= pairs_max {
                return None;
            }
            let is_long = a * b > TRIAL_FACTOR * pairs_max;
            let [a, b] = keys.map(|key| keyspace.share(db, key, at_ms));
            let comparison = Comparison {
                values: [a?, b?],
                answer,
                format: ctx.reply.format(),
                is_long,
            };
            let (ticket, stop) = tasks::begin(ctx, spec, args, only.unwrap_or(0));
            tasks::compute(ctx.node, ctx.net, stop, comparison, move |cx, _, reply| {
                tasks::finish(cx, &ticket, reply);
            });
        }
        _ => return None,
    }
    Some(Flow::Pending)
}

/// LCS of two values that stay as they are.
struct Comparison {
    values: [Shared; 2],
    answer: LcsAnswer,
    format: ReplyFormat,
    is_long: bool,
}

impl Work for Comparison {
    type Output = Vec<u8>;

    fn run(&mut self, is_trial: bool) -> Option<Vec<u8>> {
        let [a, b] = &self.values;
        let fits = !is_trial || !self.is_long;
        fits.then(|| encoded(self.format, |reply| lcs::reply(a, b, self.answer, reply)))
    }
}

fn schedule_slice(net: &mut Net<'_, Node>, ticket: Ticket, stop: StopFlag, scan: Box<KeysScan>) {
    net.call_later(Duration::ZERO, move |cx| run_slice(cx, ticket, stop, scan));
}

fn run_slice(cx: &mut Cx<'_, Node>, ticket: Ticket, stop: StopFlag, mut scan: Box<KeysScan>) {
    let (engine, format) = (&mut cx.app.engine, ticket.format);
    if stop.is_set() {
        return;
    }
    if engine.keyspace.has_lost(&scan) {
        return tasks::finish(cx, &ticket, encoded(format, |reply| reply.error(MOVED)));
    }
    let at_ms = engine.at_ms();
    if !engine.keyspace.continue_committed_keys(&mut scan, at_ms) {
        return schedule_slice(&mut cx.net, ticket, stop, scan);
    }
    let encode = move || encoded(format, |reply| scan.reply(reply));
    cx.net
        .defer_to_thread(encode, move |cx, reply| tasks::finish(cx, &ticket, reply));
}
