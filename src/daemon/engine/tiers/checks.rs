//! The state of the scrub, and the damage of the value files.

use crate::directory::repair::is_former_values;
use crate::directory::scrub::Position;
use crate::disk::{Damage, FileInfo};
use crate::reactor::timer::Nanos;

/// What a node knows about the integrity of its value files.
#[derive(Default)]
pub(in crate::engine) struct Checks {
    /// The damaged files with their shards as of the last tick, corruptions first.
    pub(in crate::engine) damages: Vec<(u16, Damage)>,
    /// No repair begins before this time.
    pub(in crate::engine) repair_at: Nanos,
    /// Whether the directory has value files that a repair has put aside.
    pub(in crate::engine) has_former_values: bool,
    /// The result of the last step of the scrub.
    pub(in crate::engine) position: Option<Position>,
    /// The time of its next step; the greatest one while a step runs.
    pub(in crate::engine) step_at: Nanos,
}

impl Checks {
    /// Takes the files that a start has found.
    pub(super) fn note_files(&mut self, listed: &[FileInfo]) {
        self.has_former_values = listed.iter().any(|it| is_former_values(&it.name));
    }
}
