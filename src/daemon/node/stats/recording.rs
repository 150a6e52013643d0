//! How commands and events enter the statistics, the latency monitor and the slow log.

use std::net::SocketAddr;

use super::journal::Counter;
use crate::command::id::CommandId;
use crate::command::redaction::redact;
use crate::command::spec::{CommandSpec, flag};
use crate::node::Node;
use crate::node::context::Context;
use crate::node::stats::tally::Tally;
use crate::wire::request::{Args, OwnedArgs};

use super::latency::Spike;
use super::slowlog::{LogType, SlowCommand, shorten_to};

/// Spikes kept for each event.
const SPIKES_MAX: usize = 160;

impl Node {
    /// Records the duration of a command if it reaches the threshold.
    pub fn record_command_latency(&mut self, spec: &CommandSpec, took_us: u64) {
        let event = match spec.is(flag::FAST) {
            true => "fast-command",
            false => "command",
        };
        self.record_latency(event, took_us / 1_000);
    }

    /// Records a spike if it reaches the threshold.
    pub fn record_latency(&mut self, event: &'static str, ms: u64) {
        let threshold = self.config.options.latency_threshold_ms;
        if threshold.is_none_or(|threshold| ms < threshold) {
            return;
        }
        let at_seconds = self.engine.unix_ms() / 1000;
        let spikes = self.metrics.latency.entry(event).or_default();
        spikes.max_ms = spikes.max_ms.max(ms);
        match spikes.latest.back_mut() {
            Some(last) if last.at_seconds == at_seconds => last.ms = last.ms.max(ms),
            _ => spikes.latest.push_back(Spike { at_seconds, ms }),
        }
        if spikes.latest.len() > SPIKES_MAX {
            spikes.latest.pop_front();
        }
    }
}

impl Context<'_, '_, '_> {
    /// Counts a command that ran as part of the present run.
    #[inline]
    pub fn count(&mut self, command: CommandId) {
        let Tally::First { is_own } = self.request.tally else {
            return;
        };
        let command = (command, is_own);
        if self.node.metrics.run.command != Some(command) {
            self.end_run();
            self.node.metrics.run.command = Some(command);
        }
        self.node.metrics.run.count += 1;
    }

    /// Ends the present run. Returns its duration in nanoseconds.
    pub fn end_run(&mut self) -> u64 {
        let now = self.net.clock();
        self.node.metrics.end_run(now)
    }

    /// Counts the error reply that was written after the first `before` bytes.
    pub fn count_error(&mut self, command: CommandId, before: usize) {
        let stats = &mut self.node.metrics.stats;
        stats.count_failed(command);
        if std::mem::take(&mut self.is_error_counted) {
            return;
        }
        let text = self.reply.written_from(before);
        let text = text.strip_prefix(b"-").unwrap_or(b"ERR");
        stats.count_error(text.split(|&byte| byte == b'\r').next().unwrap_or_default());
    }
}

/// The client of the present command. On a shared connection, its address counts only from a trusted proxy.
fn address_and_name(ctx: &Context<'_, '_, '_>) -> (String, Vec<u8>) {
    let client = ctx.node.clients.get(ctx.conn);
    let own_address = ctx.node.clients.address_of(ctx.conn);
    let Some(text) = ctx.shared_client else {
        return (
            own_address,
            client.map_or_else(Vec::new, |it| it.name().to_vec()),
        );
    };
    let text = String::from_utf8_lossy(text);
    let (address, name) = text.split_once(' ').unwrap_or_default();
    let proxy = client.and_then(|it| it.connection.peer.ip());
    let trusted = &ctx.node.config.options.trusted_proxies;
    let is_trusted = |named: &SocketAddr| proxy.is_some_and(|it| trusted.accepts(it, *named));
    let named = address.parse().ok().filter(is_trusted);
    let name = name.bytes().filter(u8::is_ascii_graphic).collect();
    (named.map_or(own_address, |it| it.to_string()), name)
}

/// Adds a command to a log.
pub fn slow_command(
    ctx: &mut Context<'_, '_, '_>,
    kind: LogType,
    spec: &CommandSpec,
    args: Args<'_>,
    amount: u64,
) {
    let (address, client_name) = address_and_name(ctx);
    let at_seconds = (ctx.node.engine.unix_ms() / 1000).cast_signed();
    let redacted = redact(spec, args);
    let args = redacted.as_ref().map_or(args, OwnedArgs::args);
    let args = shorten_to(args, ctx.node.metrics.command_logs.kept);
    let log = &mut ctx.node.metrics.command_logs[kind];
    let id = log.next_id;
    log.next_id += 1;
    log.commands.push_front(SlowCommand {
        id,
        at_seconds,
        amount,
        args,
        address,
        client_name,
    });
    log.commands.truncate(log.len_max);
    ctx.node
        .metrics
        .stats
        .journal
        .note(Counter::Logged(kind), 1);
}
