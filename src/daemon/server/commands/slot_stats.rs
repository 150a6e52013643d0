//! CLUSTER SLOT-STATS: keys, memory, CPU time and traffic by hash slot.
//!
//! The keys are counted in slices, between which other commands run. In a transaction or a script they are counted at
//! once.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cluster::redirect::masters;
use crate::command::id::CommandId;
use crate::command::parse::{INVALID_SLOT, SYNTAX, is};
use crate::compact::CompactSort;
use crate::engine::keyspace::slots::SlotScan;
use crate::exec::command::NO_CLUSTER;
use crate::node::clients::answer;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::stats::slots::SlotStats;
use crate::node::{Engine, Node};
use crate::reactor::net::Net;
use crate::slot::SLOTS;
use crate::wire::number;
use crate::wire::reply::{Reply, encoded};
use crate::wire::request::Args;

const METRICS: [&str; 5] = [
    "key-count",
    "memory-bytes",
    "cpu-usec",
    "network-bytes-in",
    "network-bytes-out",
];
const INVALID_LIMIT: &str =
    "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
const UNKNOWN_METRIC: &str = "ERR Unrecognized sort metric for ORDERBY.";
const REPEATED_FILTER: &str = "ERR Multiple filters of the same type are disallowed.";
const WRONG_FORM: &str =
    "ERR unknown subcommand or wrong number of arguments for 'SLOT-STATS'. Try CLUSTER HELP.";

struct Query {
    slots: RangeInclusive<u16>,
    /// The position of the metric to sort by in [`METRICS`], and whether the order is descending.
    order: Option<(usize, bool)>,
    limit: usize,
}

/// A query whose keys are being counted.
struct Counting {
    query: Query,
    shards: Vec<u16>,
    /// The positions of the reported metrics in [`METRICS`].
    metrics: Vec<usize>,
    scan: SlotScan,
}

fn enabled_metrics(stats: &SlotStats) -> Vec<usize> {
    let enabled = [
        true,
        stats.has_memory,
        stats.has_cpu,
        stats.has_network,
        stats.has_network,
    ];
    (0..METRICS.len()).filter(|&at| enabled[at]).collect()
}

/// Parses the arguments after the subcommand.
fn parse(args: Args<'_>, metrics: &[usize]) -> Result<Query, Vec<u8>> {
    let number = |text| number::parse_i64(text).and_then(|it| u16::try_from(it).ok());
    let mut query = Query {
        slots: 0..=SLOTS - 1,
        order: None,
        limit: SLOTS.into(),
    };
    if args.len() == 3 && is(args.at(0), "SLOTSRANGE") {
        let slot = |at| {
            number(args.at(at))
                .filter(|&slot| slot < SLOTS)
                .ok_or(INVALID_SLOT)
        };
        let (start, end) = (slot(1)?, slot(2)?);
        if start > end {
            return Err(format!(
                "ERR Start slot number {start} is greater than end slot number {end}"
            )
            .into());
        }
        query.slots = start..=end;
        return Ok(query);
    }
    if !is(args.at(0), "ORDERBY") {
        return Err(WRONG_FORM.into());
    }
    let metric = metrics
        .iter()
        .find(|&&at| args.at(1).eq_ignore_ascii_case(METRICS[at].as_bytes()));
    let metric = *metric.ok_or(UNKNOWN_METRIC)?;
    let (mut limit, mut is_descending, mut words) = (None, None, args.skip(2).iter());
    while let Some(word) = words.next() {
        let is_repeated = if is(word, "ASC") || is(word, "DESC") {
            is_descending.replace(is(word, "DESC")).is_some()
        } else {
            let count = words
                .next()
                .filter(|_| is(word, "LIMIT"))
                .ok_or(SYNTAX.text)?;
            let count = number(count).filter(|count| (1..=SLOTS).contains(count));
            limit.replace(count.ok_or(INVALID_LIMIT)?).is_some()
        };
        if is_repeated {
            return Err(REPEATED_FILTER.into());
        }
    }
    query.order = Some((metric, is_descending.unwrap_or(true)));
    query.limit = limit.unwrap_or(SLOTS).into();
    Ok(query)
}

/// The shards that this node leads; if there are none, those that it has a replica of.
fn own_shards(engine: &Engine) -> Vec<u16> {
    let keyspace = &engine.keyspace;
    let is_master = (0..keyspace.count()).any(|shard| keyspace.is_leader(shard));
    let is_own =
        |&shard: &u16| keyspace.is_leader(shard) || !is_master && !keyspace.is_absent(shard);
    (0..keyspace.count()).filter(is_own).collect()
}

/// CLUSTER SLOT-STATS SLOTSRANGE start end | ORDERBY metric [LIMIT limit] [ASC | DESC].
pub fn slot_stats(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.node.cluster.is_none() {
        return ctx.error(NO_CLUSTER);
    }
    let (stats, keyspace) = (&ctx.node.metrics.slots, &ctx.node.engine.keyspace);
    let metrics = enabled_metrics(stats);
    let query = match parse(args.skip(2), &metrics) {
        Ok(query) => query,
        Err(text) => {
            ctx.reply.error_bytes(&text);
            return Flow::Continue;
        }
    };
    let slots = masters::slots(ctx.node);
    let named: BTreeSet<u16> = query.slots.clone().map(|it| slots.of(it)).collect();
    let mut shards = own_shards(&ctx.node.engine);
    // After a move, any shard may have keys of a slot.
    shards.retain(|shard| named.contains(shard) || keyspace.owners().layout().is_some());
    let scan = keyspace.begin_slots(&shards, stats.has_memory);
    let mut counting = Counting {
        query,
        shards,
        metrics,
        scan,
    };
    while !counting.advance(&mut ctx.node.engine) {
        if !ctx.in_transaction {
            let ticket = ctx.reserve_reply(CommandId::ClusterSlotStats, 0);
            schedule_slice(ctx.net, ticket, counting);
            return Flow::Barrier;
        }
        ctx.net.keep_alive();
    }
    counting.reply(ctx.node, &mut ctx.reply);
    Flow::Continue
}

fn schedule_slice(net: &mut Net<'_, Node>, ticket: Ticket, mut counting: Counting) {
    net.call_later(Duration::ZERO, move |cx| {
        if cx.app.clients.get(ticket.conn).is_none() {
            return;
        }
        if !counting.advance(&mut cx.app.engine) {
            return schedule_slice(&mut cx.net, ticket, counting);
        }
        let out = encoded(ticket.format, |reply| counting.reply(cx.app, reply));
        answer::deliver_long(cx, &ticket, out);
    });
}

impl Counting {
    /// Counts one slice. Returns true if the count is complete.
    fn advance(&mut self, engine: &mut Engine) -> bool {
        let at_ms = engine.at_ms();
        engine.keyspace.continue_slots(&mut self.scan, at_ms)
    }

    /// Replies, without the shards that have left the node during the count.
    fn reply(&self, node: &Node, reply: &mut Reply<'_>) {
        let (keyspace, query) = (&node.engine.keyspace, &self.query);
        let shown = masters::slots(node);
        let has_moved = keyspace.owners().layout().is_some();
        let is_own = |&slot: &u16| {
            let (shard, [keys, _]) = (shown.of(slot), self.scan.totals[usize::from(slot)]);
            self.shards.binary_search(&shard).is_ok() && !keyspace.is_absent(shard)
                || has_moved && keys > 0
        };
        let row = |slot: u16| {
            let [keys, bytes] = self.scan.totals[usize::from(slot)];
            let [nanos, received, sent] = node.metrics.slots.of(slot);
            (slot, [keys, bytes, nanos / 1_000, received, sent])
        };
        let mut rows: Vec<_> = query.slots.clone().filter(is_own).map(row).collect();
        match query.order {
            Some((metric, true)) => rows.compact_sort_by_key(|(_, values)| Reverse(values[metric])),
            Some((metric, false)) => rows.compact_sort_by_key(|(_, values)| values[metric]),
            None => {}
        }
        rows.truncate(query.limit);
        reply.array(rows.len());
        for (slot, values) in rows {
            reply.array(2);
            reply.int(slot.into());
            reply.map(self.metrics.len());
            for &metric in &self.metrics {
                reply.bulk(METRICS[metric].as_bytes());
                reply.int(values[metric].cast_signed());
            }
        }
    }
}
