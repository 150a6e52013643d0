//! The state of each node's disk and memory, which it announces to the others.
//!
//! ```text
//!   DISK <ok|impaired> [is_failing lacks_memory spare_bytes log_bytes wants_snapshots is_indexing is_building]
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::reactor::id::ConnId;
use crate::topology::map::NodeId;
use crate::wire::number;
use crate::wire::request::{Args, OwnedArgs};

/// A number of bytes that no request reaches.
pub const PLENTY: usize = 4 << 30;

/// What a node announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condition {
    /// Whether it should lead no shard: it is failing, or its disk was recently.
    pub is_impaired: bool,
    /// Whether it could not lead now: its disk is full or slow, it loads a snapshot, or it stops.
    pub is_failing: bool,
    /// Whether it has no memory for more data.
    pub lacks_memory: bool,
    /// The memory that it has for a while, up to [`PLENTY`].
    pub spare_bytes: usize,
    /// What its log can still take; [`PLENTY`] unless its disk is full.
    pub log_bytes: usize,
    /// Whether it has had no memory for log entries for a while: a snapshot may be smaller than its data.
    pub wants_snapshots: bool,
    /// Whether it builds an index or a vector graph, so that its queries would wait or be slow.
    pub is_indexing: bool,
    /// Whether it starts its SQL engine, or builds an index and that advances: it is worth waiting for.
    pub is_building: bool,
}

impl Default for Condition {
    fn default() -> Condition {
        Condition {
            is_impaired: false,
            is_failing: false,
            lacks_memory: false,
            spare_bytes: PLENTY,
            log_bytes: PLENTY,
            wants_snapshots: false,
            is_indexing: false,
            is_building: false,
        }
    }
}

impl Condition {
    /// Whether the node builds an index, and that advances.
    pub fn builds_index(&self) -> bool {
        self.is_building && self.is_indexing
    }

    /// The request that announces it.
    pub fn encode(&self) -> OwnedArgs {
        let state = if self.is_impaired { "impaired" } else { "ok" };
        let (is_failing, lacks_memory) = (u8::from(self.is_failing), u8::from(self.lacks_memory));
        let (spare, log, wants) = (
            self.spare_bytes,
            self.log_bytes,
            u8::from(self.wants_snapshots),
        );
        let (indexes, builds) = (u8::from(self.is_indexing), u8::from(self.is_building));
        let text = format!(
            "DISK {state} {is_failing} {lacks_memory} {spare} {log} {wants} {indexes} {builds}"
        );
        text.split(' ').map(str::as_bytes).collect()
    }

    /// The condition in such a request.
    pub fn decode(args: Args<'_>) -> Condition {
        let is_impaired = args.get(1) == Some(b"impaired");
        let number = |at| Some(number::parse_u64(args.get(at)?)? as usize);
        Condition {
            is_impaired,
            is_failing: number(2).map_or(is_impaired, |it| it > 0),
            lacks_memory: number(3).is_some_and(|it| it > 0),
            spare_bytes: number(4).unwrap_or(PLENTY),
            log_bytes: number(5).unwrap_or(PLENTY),
            wants_snapshots: number(6).is_some_and(|it| it > 0),
            is_indexing: number(7).is_some_and(|it| it > 0),
            is_building: number(8).is_some_and(|it| it > 0),
        }
    }
}

/// What no majority of a shard's replicas has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// Space on the disk.
    Disk,
    /// Memory for more data.
    Memory,
}

/// Ticks without progress after which no node waits for a build.
const STALLED_TICKS: u64 = 300;

/// So often the work may grow before it ends, by further replicas and indexes, or by a scan that begins again.
const SETBACKS_MAX: u32 = 100;

/// The progress of the first scans of a node's indexes.
#[derive(Debug, Default)]
pub struct Building {
    /// The work that they have left.
    left: f64,
    /// The tick at which that has last changed.
    changed: u64,
    /// How often it has grown since there was none.
    setbacks: u32,
}

impl Building {
    /// Notes the work that is `left` at a tick. Returns whether there is some, and it is being done.
    pub fn advances(&mut self, left: f64, tick: u64) -> bool {
        self.setbacks = (self.setbacks + u32::from(left > self.left)) * u32::from(left > 0.0);
        if std::mem::replace(&mut self.left, left) != left {
            self.changed = tick;
        }
        left > 0.0 && tick < self.changed + STALLED_TICKS && self.setbacks <= SETBACKS_MAX
    }
}

/// What the other nodes have announced.
#[derive(Debug, Default)]
pub struct Conditions {
    /// By the link on which it has arrived, unless it is the default.
    announced: BTreeMap<ConnId, (NodeId, Condition)>,
    /// The members that have closed their link while they were failing, as a node does that stops. The next tick
    /// removes a member that leads a shard: it has not handed that over, or it is back.
    pub withdrawn: BTreeSet<NodeId>,
    /// By shard, as of the last tick.
    pub shortages: BTreeMap<u16, Shortage>,
    /// For how many ticks the memory of this node has been critical.
    pub critical_ticks: u64,
    /// The progress of its indexes.
    pub building: Building,
    /// The condition that this node has announced last.
    pub own: Condition,
}

impl Conditions {
    /// Records the condition that has arrived on a link; `None`: it is closed, or not that of a member.
    pub fn note(&mut self, conn: ConnId, announced: Option<(NodeId, Condition)>) {
        if announced.is_none()
            && let Some((member, last)) = self.announced.get(&conn)
            && last.is_failing
        {
            self.withdrawn.insert(*member);
        }
        match announced.filter(|(_, it)| *it != Condition::default()) {
            Some(announced) => self.announced.insert(conn, announced),
            None => self.announced.remove(&conn),
        };
    }

    /// Whether a member, which may be this node, is failing or lacks memory or disk space.
    pub fn has_shortage(&self) -> bool {
        let mut all = self.announced.values().map(|it| &it.1).chain([&self.own]);
        all.any(|it| it.is_failing || it.lacks_memory || it.log_bytes < PLENTY)
    }

    /// The condition of another node.
    pub fn of(&self, node: NodeId) -> Condition {
        let found = self.announced.values().find(|(of, _)| *of == node);
        found.map(|(_, it)| *it).unwrap_or_default()
    }

    /// Whether another node lacks memory or disk space.
    pub fn has_full(&self) -> bool {
        let mut all = self.announced.values();
        all.any(|(_, it)| it.lacks_memory || it.log_bytes < PLENTY)
    }

    /// The memory that each of the other nodes has for a while.
    pub fn spare_bytes(&self) -> usize {
        let all = self.announced.values().map(|(_, it)| it.spare_bytes);
        all.filter(|&bytes| bytes < PLENTY)
            .min()
            .unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_advances_until_it_ends_or_stalls() {
        let mut it = Building::default();
        let steps = [
            (2.0, 0),
            (0.1, 290),
            (8.0, 580),
            (7.0, 870),
            (7.0, 1170),
            (0.0, 1171),
            (3.0, 2000),
        ];
        let found = steps.map(|(left, tick)| it.advances(left, tick));
        assert_eq!(found, [true, true, true, true, false, false, true]);
        let again = |tick| it.advances(1.0 + (tick % 2) as f64, tick);
        assert_eq!(Vec::from_iter((2000..2300).map(again)).pop(), Some(false));
    }

    #[test]
    fn a_condition_is_read_back_and_an_impaired_node_of_an_earlier_version_is_failing() {
        let condition = Condition {
            is_impaired: true,
            lacks_memory: true,
            log_bytes: 0,
            is_indexing: true,
            is_building: true,
            ..Condition::default()
        };
        assert_eq!(Condition::decode(condition.encode().args()), condition);
        assert!(Condition::decode(condition.encode().args().take(2)).is_failing);
    }
}
