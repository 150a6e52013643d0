//! The counts that the present run of a unit has added, so that they can be taken back if that run is undone.

use super::slowlog::LogType;
use crate::command::id::CommandId;
use crate::node::context::Context;

/// A counter that a command raises.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Counter {
    /// The calls of a command in one bucket of its histogram.
    Calls(CommandId, usize),
    /// `total_commands_processed`.
    Processed,
    /// The calls of a command that have returned an error.
    Failed(CommandId),
    /// Those that were rejected.
    Rejected(CommandId),
    /// The errors with this code.
    Errors(String),
    /// The entries of a log of commands.
    Logged(LogType),
}

/// The counts since it was opened.
#[derive(Debug, Default)]
pub struct Journal {
    is_open: bool,
    /// Each counter once, so a long script needs no more memory than a short one.
    counts: Vec<(Counter, u64)>,
    /// The counters of keys at the opening.
    reads: u64,
    misses: u64,
    expired: u64,
}

impl Journal {
    /// Whether counts are noted.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Lets the counts so far stand.
    #[inline]
    pub fn close(&mut self) {
        self.is_open = false;
    }

    /// Notes that a counter was raised, if the journal is open.
    pub(super) fn note(&mut self, counter: Counter, count: u64) {
        if !self.is_open {
            return;
        }
        match self.counts.iter_mut().find(|(it, _)| *it == counter) {
            Some((_, total)) => *total += count,
            None => self.counts.push((counter, count)),
        }
    }
}

impl Context<'_, '_, '_> {
    /// Begins to note counts.
    pub fn open_journal(&mut self) {
        // The quick commands before this one are not in the statistics yet, and must not be taken back.
        self.node.metrics.stats.journal.close();
        if self.node.metrics.run.command.is_some() {
            self.end_run();
        }
        let keys = &self.node.engine.changes;
        let journal = &mut self.node.metrics.stats.journal;
        journal.is_open = true;
        journal.counts.clear();
        journal.reads = keys.reads;
        journal.misses = keys.misses;
        journal.expired = keys.expired;
    }

    /// Takes back the counts since the journal was opened, and closes it.
    pub fn revert_journal(&mut self) {
        if !self.node.metrics.stats.journal.is_open {
            return;
        }
        self.end_run();
        let metrics = &mut self.node.metrics;
        let journal = std::mem::take(&mut metrics.stats.journal);
        let keys = &mut self.node.engine.changes;
        keys.reads = journal.reads;
        keys.misses = journal.misses;
        keys.expired = journal.expired;
        let stats = &mut metrics.stats;
        for (counter, count) in journal.counts {
            // Another client may have reset the statistics during a long script.
            let lower = |total: &mut u64| *total = total.saturating_sub(count);
            match counter {
                Counter::Calls(command, bucket) => {
                    lower(&mut stats.of(command).calls);
                    lower(&mut stats.of(command).histogram[bucket]);
                }
                Counter::Processed => lower(&mut stats.commands),
                Counter::Failed(command) => lower(&mut stats.of(command).failed),
                Counter::Rejected(command) => lower(&mut stats.of(command).rejected),
                Counter::Errors(code) => lower(stats.errors.entry(code).or_default()),
                Counter::Logged(kind) => metrics.command_logs[kind].remove_latest(count),
            }
        }
        // `INFO` lists no code without an error.
        stats.errors.retain(|_, count| *count > 0);
    }
}
