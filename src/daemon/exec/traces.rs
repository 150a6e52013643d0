//! What a run leaves besides its changes and its reply: lines of `MONITOR`, counts, entries of the slow log, and
//! cursors.
//!
//! A run that is undone has to leave none of them, or a unit would appear once for each of its runs. Lines are held
//! until the run has ended. Counts are added at once, because `INFO` in a transaction shows them, and are taken back by
//! the [journal](crate::node::stats::journal). The time of an undone run stays in the statistics, because it was spent.
//! So do its bytes in those of hot keys and slots.

use crate::node::context::Context;
use crate::node::pubsub::monitor;

/// The most bytes of lines that a script holds: it may run millions of commands. Beyond that, they are sent, and appear
/// again if it is undone. Other units hold more while the process can spare the memory.
const HELD_BYTES_MAX: usize = 4 << 20;

/// The lines of `MONITOR` that a run has not sent yet.
#[derive(Default)]
pub struct MonitorLines {
    lines: Vec<String>,
    bytes: usize,
}

/// Begins the traces of a run. One that `is_single` is counted only after its one command, so it needs no journal
/// unless that [fails for a lack of memory](on_error).
#[inline]
pub(super) fn begin(ctx: &mut Context<'_, '_, '_>, is_single: bool) {
    match is_single {
        true => ctx.node.metrics.stats.journal.close(),
        false => ctx.open_journal(),
    }
    if !ctx.node.listeners.monitors.is_empty() {
        ctx.run.monitored = Some(MonitorLines::default());
    }
}

/// Precedes the count of an error. After a lack of memory, a cache may make room and run the command again.
pub(super) fn on_error(ctx: &mut Context<'_, '_, '_>) {
    if ctx.reply.lacks_memory() && !ctx.node.metrics.stats.journal.is_open() {
        ctx.open_journal();
    }
}

/// Sends a line to the monitors, or holds it while the present run may be undone.
pub fn add_line(ctx: &mut Context<'_, '_, '_>, line: String) {
    // The run will be undone, and its next commands may follow from replies that no client gets.
    if ctx.run.missing.is_some() && ctx.in_script {
        return;
    }
    // A line for the client itself is part of its reply, and is discarded with that.
    let own = ctx.conn;
    let is_held = ctx.run.monitored.is_some();
    monitor::send(ctx, &line, |conn| conn == own || !is_held);
    if let Some(held) = &mut ctx.run.monitored {
        held.bytes += line.len();
        held.lines.push(line);
        if held.bytes > HELD_BYTES_MAX && (ctx.in_script || ctx.node.memory.account.spare() < 0) {
            send_lines(ctx);
        }
    }
}

#[cold]
fn send_lines(ctx: &mut Context<'_, '_, '_>) {
    let held = ctx.run.monitored.take().unwrap_or_default();
    let own = ctx.conn;
    for line in held.lines {
        monitor::send(ctx, &line, |conn| conn != own);
    }
}

/// Ends the traces of a run that is not undone: sends its lines, and lets its counts and cursors stand.
#[inline]
pub(super) fn keep(ctx: &mut Context<'_, '_, '_>) {
    ctx.node.metrics.stats.journal.close();
    if ctx.run.monitored.is_some() {
        send_lines(ctx);
    }
    ctx.node.indexes.keep_opened();
}

/// Removes the traces of a run that is undone.
pub(super) fn discard(ctx: &mut Context<'_, '_, '_>) {
    ctx.revert_journal();
    ctx.run.monitored = None;
    ctx.node.indexes.close_opened();
}
