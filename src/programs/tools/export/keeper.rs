//! What the [mirror](super::mirror) needs from `marline standby`, whose target must stay usable at all times.

use std::time::Instant;

use crate::tools::failure::Failure;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::reader::Name;

/// A round that has ended.
#[derive(Clone, Copy)]
pub(in crate::tools) struct Round {
    /// The target has all writes before this time.
    pub(in crate::tools) begun: Instant,
    /// Whether its keys form a state of the source.
    pub(in crate::tools) is_whole: bool,
    /// Whether it has accepted all search indexes.
    pub(in crate::tools) has_indexes: bool,
}

/// Keeps the state of a standby.
pub(in crate::tools) trait Keeper {
    /// The size of the keys that may wait for the end of a round.
    fn buffer_bytes(&self) -> usize;

    /// Whether the keys of the target form a state of the source.
    fn is_whole(&self) -> bool;

    /// Whether the target has rejected writes or evicted keys since the last round.
    fn is_full(&self) -> bool;

    /// Notes that the target has rejected writes or evicted keys.
    fn on_rejected(&self);

    /// Stores [marks](super::mark) that cover all that was read from the source. It must precede each write of that.
    /// `names`: the keys that will be written.
    fn before_writing(&self, names: &mut dyn Iterator<Item = &Name>) -> Result<(), Failure>;

    /// Stores that keys are written outside of a transaction from now on.
    fn before_mixing(&self) -> Result<(), Failure>;

    /// Copies the users, the settings and the tables. Unless `ends_round`, it may return at once after a recent copy.
    fn copy_catalog(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        ends_round: bool,
    ) -> Result<(), Failure>;

    /// Notes the end of a round.
    fn on_round(&self, round: Round) -> Result<(), Failure>;
}
