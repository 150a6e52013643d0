//! A number that the service of a standby raises in the catalog of the source, and then stores in the standby.
//!
//! Elections and compaction keep it, so a source with a lower one was reverted. It is raised only if it is not lower.

use std::time::{Duration, Instant};

use super::position::Positions;
use crate::client::cluster_id::ClusterId;
use crate::tools::unix_ms;

/// How often it is raised while the source has writes. Each time, the source gets a new cluster map.
const INTERVAL: Duration = Duration::from_secs(30);
/// The digits of an id that stay when a standalone node grows into a cluster.
const LASTING_DIGITS: usize = 8;

/// The mark of one standby.
pub(in crate::tools) struct Mark {
    standby: String,
    /// The highest number that the source has acknowledged; 0 if there is none.
    pub(super) number: u64,
    tried_at: Option<Instant>,
    /// The positions before the last raise.
    covered: Positions,
}

impl Mark {
    pub(in crate::tools) fn new(standby: ClusterId, number: u64) -> Mark {
        Mark {
            standby: standby.to_string()[..LASTING_DIGITS].to_owned(),
            number,
            tried_at: None,
            covered: Positions::new(),
        }
    }

    /// The command that checks the mark, and raises it to `next`.
    pub(super) fn command(&self, next: u64) -> String {
        format!("REPL STANDBY MARK {} {} {next}", self.standby, self.number)
    }

    /// The next number, if one is due. It is a time, so that it also exceeds those from before a `--reset`.
    pub(super) fn begin_raise(&mut self, positions: &Positions) -> Option<u64> {
        if self.covered == *positions || self.tried_at.is_some_and(|it| it.elapsed() < INTERVAL) {
            return None;
        }
        self.tried_at = Some(Instant::now());
        Some(unix_ms().cast_unsigned().max(self.number.saturating_add(1)))
    }

    /// The source has acknowledged `number`, after it had these positions.
    pub(super) fn on_raised(&mut self, number: u64, positions: Positions) {
        self.number = number;
        self.covered = positions;
    }
}
