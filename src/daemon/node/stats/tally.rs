//! Which of the runs and nodes of a request count it.

/// What a run of a request adds to MONITOR and the statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tally {
    /// Everything.
    First {
        /// Whether it counts in `total_commands_processed`, which only the node of its client does.
        is_own: bool,
    },
    /// Its duration and its error: its call was counted at an earlier run.
    Again,
    /// Only the commands of its script: this node has forwarded it to itself, and counts it as the sender.
    Looped,
}

impl Default for Tally {
    fn default() -> Tally {
        Tally::First { is_own: true }
    }
}

impl Tally {
    /// Whether its call is counted and shown by MONITOR.
    #[inline]
    pub fn counts(self) -> bool {
        matches!(self, Tally::First { .. })
    }
}
