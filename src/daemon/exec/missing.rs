//! What a run of a unit can lack, and the state by which its commands decide whether it may be undone for that.

use super::traces::MonitorLines;
use crate::engine::borrowed::Borrowed;
use crate::engine::keyspace::Keyspace;
use crate::features::loans::state::Obstacle;
use crate::features::search::indexes::{IndexName, QueryPatience};
use crate::features::tiering::units::MissedValues;

/// The error of a command that lacks something. Its run is undone, so it reaches no client.
pub const UNDONE: &str = "the unit runs again";

/// Why a run is undone, and its unit runs again.
pub enum Missing {
    /// These cold values.
    Values(MissedValues),
    /// An index that is not ready.
    Index(IndexName),
    /// Memory, which a cache is freeing for it.
    Memory,
    /// Keys that are lent, or in other shards.
    Keys(Obstacle),
    /// Further keys or answers of its lenders. [`Keyspace::end_borrowing`] returns them.
    Grants,
}

/// What the commands of one run of a unit have in common.
#[derive(Default)]
pub struct RunState {
    /// The first thing that one of them has lacked.
    pub missing: Option<Missing>,
    /// Whether one has done what no undo takes back. The later ones then have to do without waiting.
    pub has_lasting_effect: bool,
    /// The bytes of the messages that they have published.
    pub published_bytes: usize,
    /// The bytes of further cold values for which a transaction or script is undone. At 0 the reactor reads them.
    pub awaitable_bytes: usize,
    /// What its queries do if their index is not ready.
    pub queries: QueryPatience,
    /// Their lines for `MONITOR`; `None` outside of a run, and without monitors.
    pub monitored: Option<MonitorLines>,
}

impl RunState {
    /// Lets the run be undone for something, unless it has lacked another thing before.
    pub fn miss(&mut self, missing: Missing) {
        self.missing.get_or_insert(missing);
    }

    /// Whether the run is going to be undone, because it has lacked a key, a value or an index.
    #[inline]
    pub fn is_in_vain(&self, keyspace: &Keyspace) -> bool {
        self.missing.is_some() || keyspace.borrowed().is_some_and(Borrowed::has_missed)
    }
}
