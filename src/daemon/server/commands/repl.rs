//! REPL STATUS, DIGEST and TAIL: the replicas of this node, for operators.

use std::fmt::Write;

use crate::command::parse;
use crate::engine::marks::Marked;
use crate::exec::admit::{self, Needs};
use crate::node::context::{Context, Flow, Observer};
use crate::node::pubsub::tail;
use crate::shard::Shard;
use crate::topology::map::{ReplicaId, shard_name};
use crate::wire::number;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

const NO_MARK: &str = "TRYAGAIN the connection has no mark, or a leader has changed since";
const TOO_MANY_VALUES: &str = "ERR the keys that have changed since the mark take more than 8 MiB, or a database was flushed or swapped";

/// REPL STATUS: a line for each replica on this node.
pub fn status(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let replicas = it.node.engine.keyspace.replicas();
    let lines = replicas.map(|shard| {
        let role = match shard.is_leader() {
            true => "leader",
            false if shard.members().learners.contains(&shard.replica()) => "learner",
            false => "follower",
        };
        let leader = shard.leader().map(|id| ReplicaId(id).node().to_string());
        let leader = leader.unwrap_or_else(|| "-".to_owned());
        let (state, applied) = (shard.hard_state(), shard.applied().index);
        let (number, keys) = (shard_name(shard.number()), shard.store().len());
        let (term, commit, index) = (state.term, state.commit, shard.last_index());
        let mut line = format!(
            "shard={number} role={role} leader={leader} term={term} index={index} commit={commit} \
             applied={applied} keys={keys} last_term={}",
            shard.last_term()
        );
        if shard.is_leader() {
            let digits = it.node.lifecycle.run_id.get(..8).unwrap_or_default();
            let run = u32::from_str_radix(digits, 16).unwrap_or(0);
            let _ = write!(line, " term_start={} run={run}", shard.last_term_start());
        }
        for follower in shard.followers() {
            let node = ReplicaId(follower.replica).node();
            let lag = index.saturating_sub(follower.matched);
            let state = if follower.is_active { "" } else { "(away)" };
            let _ = write!(line, " lag-{node}={lag}{state}");
        }
        line
    });
    write_lines(reply, &lines.collect::<Vec<_>>());
}

/// REPL DIGEST: a line for each replica on this node. Replicas that have applied the same entries return the same
/// digest, whatever has expired since: it covers the committed keys that were alive at the time stamp of the last
/// entry. Reads every key; other clients wait meanwhile.
pub fn digest(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let keyspace = &mut ctx.node.engine.keyspace;
    let loaded = keyspace.replicas().filter(|shard| !shard.is_loading());
    let numbers: Vec<u16> = loaded.map(Shard::number).collect();
    let lines = numbers.into_iter().map(|number| {
        let shard = keyspace.shard_mut(number);
        let (index, digest) = (shard.applied().index, shard.digest());
        format!(
            "shard={} applied={index} digest={digest:016x}",
            shard_name(number)
        )
    });
    write_lines(&mut ctx.reply, &lines.collect::<Vec<_>>());
    Flow::Continue
}

fn write_lines(reply: &mut Reply<'_>, lines: &[String]) {
    if reply.format() == ReplyFormat::Line {
        return reply.lines(lines);
    }
    reply.array(lines.len());
    lines.iter().for_each(|line| reply.bulk(line.as_bytes()));
}

/// REPL TAIL [shard [index]]: streams the log, from an entry on if one is named.
pub fn tail(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let shards = u64::from(ctx.node.engine.keyspace.count());
    let shard = match args.get(2) {
        None => None,
        Some(word) if args.len() == 3 && parse::is(word, "MARK") => return mark(ctx),
        Some(word) if args.len() == 3 && parse::is(word, "VALUES") => return values(ctx),
        Some(text) => match number::parse_u64(text).filter(|&shard| shard < shards) {
            Some(shard) => Some(shard as u16),
            None => return ctx.error("ERR no such shard"),
        },
    };
    let mut lines = Vec::new();
    if let (Some(shard), Some(text)) = (shard, args.get(3)) {
        let Some(from) = number::parse_u64(text).filter(|&from| from > 0) else {
            return ctx.error("ERR index must be a positive integer");
        };
        match tail::lines_after(&ctx.node.engine, shard, from - 1) {
            Some(found) => lines = found,
            None => {
                return ctx.error(
                    "ERR that log entry is no longer in memory: copy the keys first, then tail from the current entry",
                );
            }
        }
    }
    ctx.reply.ok();
    lines.iter().for_each(|line| ctx.reply.simple(line));
    ctx.node.listeners.tails.add(ctx.conn, shard);
    ctx.node.engine.reports_entries = true;
    Flow::Continue
}

/// REPL TAIL MARK.
fn mark(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let id = ctx.client().id;
    ctx.node
        .engine
        .marks
        .insert(id, Marked::new(&ctx.node.engine.keyspace));
    ctx.reply.ok();
    Flow::Continue
}

/// REPL TAIL VALUES: the keys that have changed since the mark, which ends.
fn values(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let (id, engine) = (ctx.client().id, &mut ctx.node.engine);
    let Some(marked) = engine
        .marks
        .remove(&id)
        .filter(|it| it.is_valid(&engine.keyspace))
    else {
        return ctx.error(NO_MARK);
    };
    let waiting = marked
        .shards()
        .find_map(|shard| admit::wait(ctx, shard, Needs::default()));
    if let Some(flow) = waiting {
        ctx.node.engine.marks.insert(id, marked);
        return flow;
    }
    match marked.put(
        ctx.node.engine.time(),
        &mut ctx.node.engine.keyspace,
        &mut ctx.reply,
    ) {
        true => Flow::Continue,
        false => ctx.error(TOO_MANY_VALUES),
    }
}
