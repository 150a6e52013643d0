//! `KEYS` over many keys, and `LCS` of long values, as [tasks](super::tasks).
//!
//! Both read committed keys. A transaction or a script runs them at once.

use super::key_search;
use super::tasks::{self, Work};
use crate::command::data::{LcsAnswer, Many};
use crate::command::spec::CommandSpec;
use crate::node::context::{Context, Flow};
use crate::shared::Shared;
use crate::store::types::lcs;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::Args;

/// Pairs of bytes that LCS compares at once: about two milliseconds. A trial compares ten times as many.
const LCS_PAIRS_MAX: usize = 1 << 18;
const TRIAL_FACTOR: usize = 10;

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
            // The client must see its own writes.
            if keyspace.has_uncommitted() && ctx.request.follows_write {
                return ctx.has_earlier_replies().then_some(Flow::Drain);
            }
            let (ticket, stop) = tasks::begin(ctx, spec, args, only.unwrap_or(0));
            key_search::start(ctx, ticket, stop, pattern);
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
