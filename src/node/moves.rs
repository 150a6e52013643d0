//! The state of moves on a node. All but the announced layout belongs to the leader of `main`.

pub mod writes;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::command::layout::Layout;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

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
    /// When the last one has begun, and its bytes.
    pub last: (Nanos, u64),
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
    pub announced: Option<Arc<Layout>>,
    /// The second in which this node has last passed its layout on.
    pub relayed: u64,
    /// The progress of the running move.
    pub mover: Mover,
    /// A sample of the recent writes in `main`.
    pub writes: writes::Writes,
    /// Number of shards for which the fences of this node were sent.
    pub fenced_shards: u16,
}
