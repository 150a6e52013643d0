//! Commands about the node: TIME, SAVE, SHUTDOWN, WAIT, MEMORY, DEBUG.

use std::time::Duration;

use crate::cluster::forwarding::wait as cluster_wait;
use crate::cluster::forwarding::wait::request::Wanted;
use crate::cluster::replicas::sentinel;
use crate::command::parse::{self, SYNTAX};
use crate::config::REDIS_VERSION;
use crate::machine::{allocator, usage};
use crate::node::clients::client_memory;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, DelayedReply, Flow, LateReply, Observer, Until};
use crate::node::peers::Cluster;
use crate::node::{Engine, Node};
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::server::shutdown;
use crate::topology::map::{ReplicaId, shard_name};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// The error of commands that need a data directory.
pub const MEMORY_ONLY: &str = "ERR this node keeps everything in memory (--data none)";
/// The reply if a snapshot or backup fails.
pub const SAVING_FAILED: &str = "ERR saving failed, see the log; acknowledged writes are not lost";
/// How often MEMORY PURGE looks whether removed values are freed, and the time in between.
const PURGE_CHECKS: (u32, Duration) = (500, Duration::from_millis(2));
/// Longest DEBUG SLEEP in seconds.
const SLEEP_SECONDS_MAX: f64 = 86_400.0;

/// TIME.
pub fn time(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let unix_us = ctx.node.engine.unit_us(ctx.net.clock());
    let reply = &mut ctx.reply;
    reply.array(2);
    reply.bulk((unix_us / 1_000_000).to_string().as_bytes());
    reply.bulk((unix_us % 1_000_000).to_string().as_bytes());
    Flow::Continue
}

/// LOLWUT. Its arguments only select the artwork of Redis.
pub fn lolwut(_: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let own = crate::release::VERSION;
    reply.verbatim(&format!("Marline {own}, Redis ver. {REDIS_VERSION}\n"));
}

/// MEMORY DOCTOR.
pub fn memory_doctor(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let keyspace = &it.node.engine.keyspace;
    let (keys, data) = (keyspace.len(), keyspace.memory_bytes());
    let [resident, _] = usage::resident_bytes();
    reply.verbatim(&match data.checked_div(keys) {
        None => "There are no keys; nothing to say about memory.\n".to_owned(),
        Some(each) => format!(
            "{keys} keys take {data} bytes, {each} bytes a key; the process holds {resident} bytes.\n"
        ),
    });
}

/// MEMORY MALLOC-STATS.
pub fn memory_malloc_stats(_: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.verbatim("The allocator keeps no statistics of its own; see MEMORY STATS.\n");
}

/// MEMORY PURGE. A transaction or script cannot wait for other threads: it returns what is free already.
pub fn memory_purge(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if ctx.in_transaction {
        allocator::return_free_pages();
        ctx.node.memory.account.measure();
        ctx.reply.ok();
        return Flow::Continue;
    }
    ctx.node.engine.free_removed();
    purge_when_freed(&ctx.node.engine, ctx.net, ctx.conn, PURGE_CHECKS.0);
    Flow::Later(LateReply::WHEN_DONE)
}

fn purge_when_freed(engine: &Engine, net: &mut Net<'_, Node>, conn: ConnId, checks: u32) {
    if checks > 0 && engine.keyspace.is_freeing() {
        net.call_later(PURGE_CHECKS.1, move |cx| {
            purge_when_freed(&cx.app.engine, &mut cx.net, conn, checks - 1);
        });
    } else {
        net.defer_computation(allocator::return_free_pages, move |cx, ()| {
            cx.app.memory.account.measure();
            cx.net.post(conn, Message::Done(TaskResult::Ok));
        });
    }
}

/// MEMORY STATS, with Redis's fields. Those about memory that Marline does not have are 0.
pub fn memory_stats(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let keyspace = &it.node.engine.keyspace;
    let (keys, data) = (keyspace.len(), keyspace.memory_bytes());
    let clients = client_memory::total(it.node, it.net);
    let (total, [resident, _]) = (allocator::requested_bytes(), usage::resident_bytes());
    let (_, scripts) = it.node.scripts.usage();
    let peak = it.node.metrics.stats.memory_peak.max(total);
    let unused = resident.saturating_sub(total);
    let ratio = |part: usize, whole: usize| part as f64 / whole.max(1) as f64;
    let (count, number) = (Field::Count, Field::Number);
    let fields = [
        ("peak.allocated", count(peak)),
        ("total.allocated", count(total)),
        ("startup.allocated", count(0)),
        ("replication.backlog", count(keyspace.reserved().log)),
        ("clients.slaves", count(0)),
        ("clients.normal", count(clients)),
        ("cluster.links", count(0)),
        ("aof.buffer", count(0)),
        ("lua.caches", count(scripts)),
        ("functions.caches", count(0)),
        ("overhead.total", count(total.saturating_sub(data))),
        ("keys.count", count(keys)),
        (
            "keys.bytes-per-key",
            count(data.checked_div(keys).unwrap_or(0)),
        ),
        ("dataset.bytes", count(data)),
        ("dataset.percentage", number(100.0 * ratio(data, total))),
        ("peak.percentage", number(100.0 * ratio(total, peak))),
        ("allocator.allocated", count(total)),
        ("allocator.active", count(resident)),
        ("allocator.resident", count(resident)),
        (
            "allocator-fragmentation.ratio",
            number(ratio(resident, total)),
        ),
        ("allocator-fragmentation.bytes", count(unused)),
        ("allocator-rss.ratio", number(1.0)),
        ("allocator-rss.bytes", count(0)),
        ("rss-overhead.ratio", number(1.0)),
        ("rss-overhead.bytes", count(0)),
        ("fragmentation", number(ratio(resident, total))),
        ("fragmentation.bytes", count(unused)),
    ];
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        match value {
            Field::Count(value) => reply.count(value),
            Field::Number(value) => reply.double(value),
        }
    }
}

/// A value of MEMORY STATS.
enum Field {
    Count(usize),
    Number(f64),
}

/// ROLE: every node accepts all commands, as a master does; but see [`sentinel::reported_master`].
pub fn role(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(master) = sentinel::reported_master(it.node) {
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(master.host().as_bytes());
        reply.int(master.port().into());
        reply.bulk(b"connected");
        return reply.int(it.node.engine.keyspace.log_index().cast_signed());
    }
    reply.array(3);
    reply.bulk(b"master");
    reply.int(it.node.engine.keyspace.log_index().cast_signed());
    reply.array(0);
}

/// WAIT numreplicas timeout. A standalone node has no replicas: only the time can pass.
pub fn wait(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let wanted = match Wanted::parse(args, false) {
        Ok(wanted) => wanted,
        Err(text) => return ctx.error(text),
    };
    if ctx.node.cluster.is_some() {
        return cluster_wait::wait(ctx, wanted);
    }
    if wanted.replicas == 0 || ctx.in_transaction {
        ctx.reply.int(0);
        return Flow::Continue;
    }
    let until = match wanted.ms {
        0 => Until::Never,
        ms => Until::Time(ctx.net.now().saturating_add(ms.saturating_mul(1_000_000))),
    };
    Flow::Later(LateReply {
        until,
        answer: DelayedReply::Zero,
    })
}

/// WAITAOF numlocal numreplicas timeout.
pub fn wait_for_sync(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    const NO_LOG: &str =
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
    match Wanted::parse(args, true) {
        Err(text) => ctx.error(text),
        Ok(wanted) if wanted.local == Some(true) && ctx.node.engine.log.is_none() => {
            ctx.error(NO_LOG)
        }
        Ok(wanted) => cluster_wait::wait(ctx, wanted),
    }
}

/// DEBUG SLEEP seconds: only this client waits.
pub fn debug_sleep(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let text = std::str::from_utf8(args.at(2)).ok();
    let seconds = text.and_then(|text| text.parse::<f64>().ok());
    let Some(seconds) = seconds.filter(|seconds| (0.0..=SLEEP_SECONDS_MAX).contains(seconds))
    else {
        return ctx.error("ERR value is not a valid float");
    };
    if ctx.in_transaction || seconds == 0.0 {
        ctx.reply.ok();
        return Flow::Continue;
    }
    let until = ctx.net.now().saturating_add((seconds * 1e9) as u64);
    Flow::Later(LateReply {
        until: Until::Time(until),
        answer: DelayedReply::Ok,
    })
}

fn start_saving(ctx: &mut Context<'_, '_, '_>) -> Flow {
    ctx.node.engine.snapshots.queue_all(false);
    ctx.reply.simple("Background saving started");
    Flow::Continue
}

/// SAVE: answered when all changed shards are saved. Other clients do not wait.
pub fn save(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let snapshots = &mut ctx.node.engine.snapshots;
    if snapshots.files().is_none() {
        return ctx.error(MEMORY_ONLY);
    }
    if ctx.in_transaction {
        return start_saving(ctx);
    }
    snapshots.queue_all(false);
    snapshots.notify_when_finished();
    ctx.node.waiting.snapshots.push(ctx.conn);
    Flow::Later(LateReply::WHEN_DONE)
}

/// BGREWRITEAOF.
pub fn shorten_log(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if ctx.node.engine.snapshots.files().is_none() {
        return ctx.error(MEMORY_ONLY);
    }
    ctx.node.engine.snapshots.queue_all(false);
    ctx.reply
        .simple("Background append only file rewriting started");
    Flow::Continue
}

/// BGSAVE [SCHEDULE | CANCEL].
pub fn bgsave(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if args.len() == 2 && parse::is(args.at(1), "CANCEL") {
        return ctx.error(match ctx.node.engine.snapshots.is_busy() {
            true => "ERR snapshots cannot be cancelled: the log is shortened only after them",
            false => "ERR Background saving is currently not in progress or scheduled",
        });
    }
    let is_valid = |word: &[u8]| parse::is(word, "SCHEDULE");
    if args.len() > 2 || !args.get(1).is_none_or(is_valid) {
        ctx.reply.error_bytes(&SYNTAX.text);
        return Flow::Continue;
    }
    match ctx.node.engine.snapshots.files() {
        None => ctx.error(MEMORY_ONLY),
        Some(_) => start_saving(ctx),
    }
}

/// A shard of this node whose other reachable replicas are no majority.
fn shard_that_needs(cluster: &Cluster) -> Option<u16> {
    let peers = cluster.peers()?;
    let map = peers.map.as_ref()?;
    let is_other = |it: &&ReplicaId| it.node() != peers.own.node && peers.is_reachable(it.node());
    let mut shards = map
        .replicas_on(peers.own.node)
        .into_iter()
        .map(|(shard, _)| shard);
    shards.find(|&shard| {
        let voters = map.voters(shard);
        voters.iter().filter(is_other).count() * 2 <= voters.len()
    })
}

/// SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]: no reply; the connection ends with the node.
/// A node always hands over its leadership first, which is what FAILOVER requests.
pub fn shutdown(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    const OPTIONS: [&str; 7] = [
        "NOSAVE", "SAVE", "NOW", "FORCE", "SAFE", "FAILOVER", "ABORT",
    ];
    let options = args.skip(1);
    let is_option = |word: &[u8]| OPTIONS.iter().any(|option| parse::is(word, option));
    let has = |option| options.iter().any(|word| parse::is(word, option));
    let is_abort = has("ABORT");
    if !options.iter().all(is_option) || is_abort && options.len() > 1 {
        ctx.reply.error_bytes(&SYNTAX.text);
        return Flow::Continue;
    }
    if is_abort {
        return ctx.error("ERR No shutdown in progress.");
    }
    // The client expects its keys after the next start. Redis also stays up if it cannot save.
    if has("SAVE") && !has("FORCE") && ctx.node.engine.snapshots.files().is_none() {
        return ctx.error(MEMORY_ONLY);
    }
    if has("SAFE")
        && !has("FORCE")
        && let Some(shard) = shard_that_needs(&ctx.node.cluster)
    {
        let shard = shard_name(shard);
        return ctx.error(&format!(
            "ERR Errors trying to SHUTDOWN: shard {shard} has no majority without this node"
        ));
    }
    log::info!("stopping: SHUTDOWN from {}", ctx.client().connection.peer);
    if let Some(script) = &mut ctx.node.waiting.script {
        script.is_killed = true;
    }
    shutdown::stop(ctx.node, ctx.net);
    Flow::Close
}
