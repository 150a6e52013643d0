//! The state of moves on a node. All but the announced layout belongs to the leader of `main`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::samples::{Sample, Samples};
use crate::command::layout::Layout;
use crate::command::spec::CommandSpec;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;
use crate::wire::request::Args;

/// The next step of the running move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextStep {
    /// The version of the layout that it continues.
    pub version: u64,
    /// Its positions in the order of hashes.
    pub positions: Range<u64>,
    /// Its number at the borrower; `None` while it waits for reads of all keys.
    pub unit: Option<u64>,
}

/// The state of the leader of `main` in one term.
#[derive(Default)]
pub struct Mover {
    /// The term; `None` if another node leads.
    pub term: Option<u64>,
    /// The step that has begun.
    pub step: Option<NextStep>,
    /// The positions that the next one may take; 0 before the first one.
    pub width: u64,
    /// Whether the copy of a large bundle is up to date, so that the next step locks it.
    pub is_copied: bool,
    /// Whether the leader of another shard was busy at the last step.
    pub is_lender_busy: bool,
    /// When the last one has asked for its locks, and its bytes.
    pub last: (Nanos, u64),
    /// Steps in a row that have lacked the space for a copy.
    pub copy_failures: u32,
    /// How long a step waits for its grants; 0 before the first one.
    pub patience: Nanos,
    /// Since when the next step has given way to scripts that search for their keys.
    pub held_up_since: Option<Nanos>,
    /// No step begins before this time.
    pub rests_until: Nanos,
    /// Why the last step was given up.
    pub pause: Option<String>,
    /// By node: its last reported state, and the bytes that it has gained since.
    pub gained: BTreeMap<NodeId, (String, i64)>,
    /// The poll for the sizes of the shards, and the number of keys that it samples.
    pub weighing: Option<(u64, u16)>,
    /// When the last one has begun.
    pub weighed_at: Nanos,
}

/// The moves of a node.
#[derive(Default)]
pub struct Moves {
    /// The latest layout from another node, until the end of the turn.
    pub(super) announced: Option<Arc<Layout>>,
    /// The second in which this node has last passed its layout on.
    pub(super) relayed: u64,
    /// The progress of the running move.
    pub(super) mover: Mover,
    /// A sample of the recent writes in `main`.
    pub(super) writes: Samples,
    /// A sample of its reads.
    pub(super) reads: Samples,
    /// A sample of its commands that may use all keys, also of those within other units.
    pub(super) listings: Samples,
    /// The writes in the other shards that this node leads. Each tick drops a tenth, so this is about their rate.
    pub(super) spread_writes: u64,
    /// Counts the departures that this node has computed.
    pub(super) departures: u32,
}

/// Without `move-rate`, a move gives way to so many writes a second in `main`, or on one node in other shards.
pub(super) const BUSY_WRITES: u64 = 100;

impl Moves {
    /// Whether this node leads `main`, and so takes the steps.
    pub fn is_mover(&self) -> bool {
        self.mover.term.is_some()
    }

    /// Whether a step has begun, and is not logged yet.
    pub fn has_next_step(&self) -> bool {
        self.mover.step.is_some()
    }

    /// Whether the last step was given up.
    pub fn is_paused(&self) -> bool {
        self.mover.pause.is_some()
    }

    /// Whether a poll for the sizes of the shards is open.
    pub fn is_weighing(&self) -> bool {
        self.mover.weighing.is_some()
    }

    /// Whether the shards other than `main` that this node leads have so many writes that a move gives way.
    pub fn are_lenders_busy(&self) -> bool {
        self.spread_writes >= BUSY_WRITES
    }

    /// The samples of the writes, or of the reads.
    #[inline]
    pub(super) fn samples(&mut self, may_write: bool) -> &mut Samples {
        match may_write {
            true => &mut self.writes,
            false => &mut self.reads,
        }
    }

    /// The sample of the current unit, if it has one.
    #[inline]
    pub fn open_sample(&mut self) -> Option<&mut Sample> {
        self.writes.open.as_mut().or(self.reads.open.as_mut())
    }

    /// Counts a command in `main` if it may use all keys. `within` names its unit, unless it is one itself.
    #[inline]
    pub fn count_listing(&mut self, spec: &CommandSpec, args: Args<'_>, within: &str) {
        if spec.is_on_all_keys() || spec.has_key_patterns() && spec.reads_other_keys(args) {
            self.listings.count(|| [spec.name, within].concat());
        }
    }
}
