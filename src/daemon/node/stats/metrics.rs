//! Counters of the node, and how commands are timed without reading the clock for each.
//!
//! Reading the clock costs up to a tenth of a SET. A *run* of the same quick command shares two readings; commands that
//! may take long are timed individually.

use std::collections::BTreeMap;

use super::journal::{Counter, Journal};
use crate::command::id::CommandId;
use crate::command::rows::ROWS;
use crate::engine::histogram::{BUCKETS, Histogram, bucket};
use crate::reactor::stats::Stats as ReactorStats;
use crate::reactor::timer::Nanos;
use crate::store::indexing::report::IndexReport;

use super::events::Events;
use super::history::History;
use super::hot_keys::HotKeys;
use super::latency::LatencyEvents;
use super::slots::SlotStats;
use super::slowlog::CommandLogs;

/// Error codes that are counted individually.
const ERROR_CODES_MAX: usize = 128;

/// Counters of one command.
#[derive(Debug, Clone, Copy, Default)]
pub struct CommandStats {
    /// Calls that ran.
    pub calls: u64,
    /// Their total duration.
    pub nanos: u64,
    /// Calls that were rejected before they ran.
    pub rejected: u64,
    /// Calls that ran and returned an error.
    pub failed: u64,
    /// Calls by duration; see [`BUCKETS`].
    pub histogram: [u64; BUCKETS],
}

/// Counters of the shards that this node leads.
#[derive(Debug, Default)]
pub struct LoanStats {
    /// Units that have run on borrowed keys.
    pub units: u64,
    /// Runs that were undone because they lacked a key of another shard.
    pub reruns: u64,
    /// Units that have waited for a lent key.
    pub waits: u64,
    /// Units of its own clients that this node has recalled from the former shard of their keys.
    pub recalled: u64,
    /// Calls that were executed on remote keys, in all rounds.
    pub calls: u64,
    /// Bytes of images, replies and changes that were granted to units or returned by them.
    pub bytes: u64,
}

/// Counters since the start or CONFIG RESETSTAT.
#[derive(Debug, Default)]
pub struct Stats {
    by_command: Vec<CommandStats>,
    /// Commands that ran for clients of this node, without the subcommands of REPL, which nodes and balancers exchange.
    pub commands: u64,
    /// Commands of clients that another node executed.
    pub forwarded: u64,
    /// Commands on shared connections that were returned to their balancer.
    pub declined: u64,
    /// Units across shards.
    pub loans: LoanStats,
    /// The time from the arrival of requests to their replies.
    pub latencies: Histogram,
    /// Accepted connections.
    pub connections: u64,
    /// Connections that were rejected because of `maxclients`.
    pub rejected_connections: u64,
    /// Clients that were closed because of `maxmemory-clients`.
    pub evicted_clients: u64,
    /// Writes that were acknowledged by the leader only and may be lost.
    pub leader_acked_lost: u64,
    /// Requests that were not executed because an earlier attempt was.
    pub repeated_replies: u64,
    /// Error replies by code.
    pub errors: BTreeMap<String, u64>,
    /// Largest memory of keys and values, in bytes.
    pub memory_peak: usize,
    /// What the present run of a unit has added.
    pub journal: Journal,
}

impl Stats {
    /// The counters of a command.
    pub fn of(&mut self, command: CommandId) -> &mut CommandStats {
        if self.by_command.is_empty() {
            self.by_command.resize(ROWS.len(), CommandStats::default());
        }
        &mut self.by_command[command as usize]
    }

    /// Counters of all commands that were called or rejected, by name.
    pub fn used(&self) -> impl Iterator<Item = (&'static str, &CommandStats)> {
        let all = ROWS.iter().zip(&self.by_command);
        let used = all.filter(|(_, stats)| stats.calls + stats.rejected > 0);
        used.map(|(spec, stats)| (spec.name, stats))
    }

    /// Counts an error reply by its code, the first word of `text`.
    pub fn count_error(&mut self, text: &[u8]) {
        let code = text.split(|&byte| byte == b' ').next().unwrap_or_default();
        let code = String::from_utf8_lossy(&code[..code.len().min(32)]).into_owned();
        if self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code.clone()).or_default() += 1;
            self.journal.note(Counter::Errors(code), 1);
        }
    }

    /// Counts a call that has returned an error.
    pub fn count_failed(&mut self, command: CommandId) {
        self.of(command).failed += 1;
        self.journal.note(Counter::Failed(command), 1);
    }

    /// Counts a call that was rejected before it ran.
    pub fn count_rejected(&mut self, command: CommandId) {
        self.of(command).rejected += 1;
        self.journal.note(Counter::Rejected(command), 1);
    }

    /// Counts calls of a command that took `nanos` together. `is_own`: they are of clients of this node.
    pub fn add_run(&mut self, (command, is_own): (CommandId, bool), count: u64, nanos: u64) {
        let bucket = bucket(nanos / count.max(1));
        let stats = self.of(command);
        stats.calls += count;
        stats.nanos += nanos;
        stats.histogram[bucket] += count;
        let is_processed = is_own && !ROWS[command as usize].name.starts_with("repl|");
        let processed = if is_processed { count } else { 0 };
        self.commands += processed;
        if self.journal.is_open() {
            self.journal.note(Counter::Calls(command, bucket), count);
            self.journal.note(Counter::Processed, processed);
        }
    }
}

/// Rates per second: exponential means over about 1.6 s, as steady as Redis's mean of 16 samples.
#[derive(Debug, Default)]
pub struct Rates {
    /// Commands.
    pub commands: Rate,
    /// Bytes read from clients.
    pub bytes_read: Rate,
    /// Bytes written to clients.
    pub bytes_written: Rate,
}

/// The rate of a counter.
#[derive(Debug, Default)]
pub struct Rate {
    /// Per second.
    pub per_second: u64,
    last: u64,
}

impl Rate {
    /// Takes a sample of the counter. `samples`: samples per second.
    pub fn sample(&mut self, count: u64, samples: u64) {
        let added = count.saturating_sub(self.last);
        self.last = count;
        self.per_second = (self.per_second * 15 + added * samples) / 16;
    }
}

/// The run of commands that is being timed.
#[derive(Debug, Default)]
pub(super) struct Run {
    /// The command, and whether it runs for clients of this node.
    pub(super) command: Option<(CommandId, bool)>,
    pub(super) count: u64,
    since: Nanos,
}

/// Everything that the node measures.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Counters.
    pub stats: Stats,
    /// Rates.
    pub rates: Rates,
    /// The last minutes.
    pub history: History,
    /// The latest changes in the cluster.
    pub events: Events,
    /// The findings about the health that the log has.
    pub logged_findings: Vec<super::finding::Finding>,
    /// By shard: the latest sample of its indexes.
    pub(super) indexes: Vec<IndexReport>,
    /// The reactor's counters at the last CONFIG RESETSTAT.
    pub reactor_base: ReactorStats,
    /// Slow and large commands.
    pub command_logs: CommandLogs,
    /// The current or last measurement of HOTKEYS.
    pub hot_keys: Option<Box<HotKeys>>,
    /// The measurements of CLUSTER SLOT-STATS.
    pub slots: SlotStats,
    /// Latency spikes.
    pub latency: LatencyEvents,
    /// Whether every command is timed individually, because a threshold or the statistics of slots need that.
    pub times_each: bool,
    pub(super) run: Run,
}

impl Metrics {
    /// The last reading of the monotonic clock. A session takes one after it has received its requests.
    #[inline]
    pub fn clock(&self) -> Nanos {
        self.run.since
    }

    /// Ends the present run. Returns its duration in nanoseconds.
    pub fn end_run(&mut self, now: Nanos) -> u64 {
        let nanos = now.saturating_sub(self.run.since);
        self.run.since = now;
        if let Some(command) = self.run.command.take() {
            let count = std::mem::take(&mut self.run.count);
            self.stats.add_run(command, count, nanos);
        }
        nanos
    }
}
