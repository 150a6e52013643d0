//! What every command leaves behind, whatever its origin: a line of MONITOR, counters, and entries of the command logs.

use super::{documents, traces};
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::node::context::{Context, Flow, Request};
use crate::node::pubsub::monitor;
use crate::node::stats::recording;
use crate::node::stats::slowlog::LogType;
use crate::node::stats::tally::Tally;
use crate::order::outcome::Outcome;
use crate::reactor::timer::Nanos;
use crate::wire::reply;
use crate::wire::request::{Args, OwnedArgs};

/// Longest request that is timed as part of a run, in bytes.
const QUICK_BYTES_MAX: usize = 4096;

/// A command as its client has sent it.
#[derive(Clone, Copy)]
pub enum Shown<'a> {
    /// These arguments.
    Args(Args<'a>),
    /// What this function returns: another node has forwarded it in another form.
    Built(&'a dyn Fn() -> OwnedArgs),
}

impl Shown<'_> {
    fn with(self, show: impl FnOnce(Args<'_>)) {
        match self {
            Shown::Args(args) => show(args),
            Shown::Built(build) => show(build().args()),
        }
    }
}

/// Whether a command always takes a short time, so that it can be timed as part of a run. No subcommand does.
#[inline]
pub fn is_short(spec: &CommandSpec) -> bool {
    spec.is(flag::FAST) || spec.id == CommandId::Set
}

/// Whether this node counts the command and its error as its sender.
fn is_counted(request: &Request) -> bool {
    request.tally == Tally::Looped
}

/// Whether MONITOR shows a command after it has run: EXEC follows the commands of its transaction, and a command that
/// waited for the hash of a password or for a lease is shown once.
fn is_reported_later(spec: &CommandSpec) -> bool {
    matches!(
        spec.id,
        CommandId::Exec | CommandId::Auth | CommandId::Hello | CommandId::Watch
    )
}

/// Runs a command with `run`, and accounts for it as its [`Tally`] demands.
#[inline]
pub fn call(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    shown: Shown<'_>,
    run: impl FnOnce(&mut Context<'_, '_, '_>) -> Flow,
) -> Flow {
    let is_monitored = !ctx.node.listeners.monitors.is_empty();
    if is_monitored && !is_reported_later(spec) && !documents::has_job(ctx) {
        shown.with(|args| monitor::report(ctx, spec, args));
    }
    let (metrics, request_bytes) = (&ctx.node.metrics, ctx.request.bytes);
    let is_tracked = metrics.hot_keys.as_ref().is_some_and(|it| it.is_active());
    let is_quick =
        is_short(spec) && request_bytes <= QUICK_BYTES_MAX && !metrics.times_each && !is_tracked;
    let started = (!is_quick).then(|| {
        ctx.end_run();
        ctx.node.metrics.clock()
    });
    let (before, errors) = (ctx.reply.len(), ctx.reply.errors());
    let total_before = ctx.reply.total_len();
    let flow = run(ctx);
    if is_monitored && is_reported_later(spec) && !flow.is_retried() {
        shown.with(|args| monitor::report(ctx, spec, args));
    }
    if flow.is_unfinished() {
        return flow;
    }
    if ctx.reply.errors() != errors {
        count_error(ctx, spec, before);
    }
    let (logs, reply_bytes) = (
        &ctx.node.metrics.command_logs,
        ctx.reply.total_len().saturating_sub(total_before),
    );
    // The size of a queued command is known only from its arguments.
    let may_be_large = request_bytes >= logs.request_bytes || ctx.in_transaction;
    if (may_be_large || reply_bytes >= logs.reply_bytes) && !ctx.in_script {
        log_if_large(ctx, spec, shown, reply_bytes);
    }
    match started {
        Some(started) => end_timing(ctx, spec, shown, started, reply_bytes),
        None => ctx.count(spec.id),
    }
    flow
}

/// Counts the reply after the first `before` bytes if it is an error, and not only contains one.
#[cold]
fn count_error(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, before: usize) {
    let is_part = ctx.in_transaction;
    if is_part || !is_counted(&ctx.request) && reply::is_error(ctx.reply.written_from(before)) {
        traces::on_error(ctx);
        ctx.count_error(spec.id, before);
    }
    ctx.is_error_counted = false;
}

/// The size of a request in RESP.
fn encoded_len(args: Args<'_>) -> usize {
    let header = |count: usize| count.checked_ilog10().unwrap_or(0) as usize + 4;
    let words = args.iter().map(|word| header(word.len()) + word.len() + 2);
    header(args.len()) + words.sum::<usize>()
}

fn log_if_large(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    shown: Shown<'_>,
    reply_bytes: usize,
) {
    let logs = &ctx.node.metrics.command_logs;
    let (large_request, large_reply) = (logs.request_bytes, logs.reply_bytes);
    if spec.is(flag::SKIP_SLOWLOG) {
        return;
    }
    shown.with(|args| {
        let request_bytes = encoded_len(args);
        if request_bytes >= large_request {
            recording::slow_command(ctx, LogType::LargeRequest, spec, args, request_bytes as u64);
        }
        if reply_bytes >= large_reply {
            recording::slow_command(ctx, LogType::LargeReply, spec, args, reply_bytes as u64);
        }
    });
}

fn end_timing(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    shown: Shown<'_>,
    started: Nanos,
    reply_bytes: usize,
) {
    ctx.net.keep_alive();
    ctx.end_run();
    let nanos = ctx.node.metrics.clock().saturating_sub(started);
    let stats = &mut ctx.node.metrics.stats;
    match ctx.request.tally {
        Tally::First { is_own } => stats.add_run((spec.id, is_own), 1, nanos),
        Tally::Again => stats.add_run((spec.id, false), 0, nanos),
        Tally::Looped => {}
    }
    let (took_us, threshold) = (nanos / 1_000, ctx.node.config.options.slowlog_threshold_us);
    let is_skipped = std::mem::take(&mut ctx.request.is_in_slow_log) || spec.is(flag::SKIP_SLOWLOG);
    if threshold.is_some_and(|threshold| took_us >= threshold) && !is_skipped {
        shown.with(|args| recording::slow_command(ctx, LogType::Slow, spec, args, took_us));
    }
    // The commands of a transaction count, and a script as a whole.
    let is_counted_once = !ctx.in_script && !spec.is(flag::SKIP_SLOWLOG);
    if let Some(hot_keys) = &mut ctx.node.metrics.hot_keys
        && is_counted_once
        && hot_keys.is_active_at(ctx.net.now())
    {
        shown.with(|args| {
            hot_keys.add(
                spec,
                args,
                [nanos, (encoded_len(args) + reply_bytes) as u64],
            );
        });
    }
    let slots = &mut ctx.node.metrics.slots;
    if slots.is_measuring() && is_counted_once {
        shown.with(|args| {
            slots.add(
                spec,
                args,
                [nanos, encoded_len(args) as u64, reply_bytes as u64],
            );
        });
    }
    ctx.node.record_command_latency(spec, took_us);
}

/// Replies with the error of a command that was not admitted, and counts that.
pub fn reject(
    ctx: &mut Context<'_, '_, '_>,
    spec: Option<&CommandSpec>,
    (outcome, text): (Outcome, &[u8]),
) {
    ctx.set_outcome(outcome);
    if !is_counted(&ctx.request) {
        traces::on_error(ctx);
        let stats = &mut ctx.node.metrics.stats;
        if let Some(spec) = spec {
            stats.count_rejected(spec.id);
        }
        stats.count_error(text);
    }
    ctx.reply.error_bytes(text);
}
