//! What the [health](super::health) of a cluster consists of.

use crate::topology::map::NodeId;

/// The subjects of findings, as `INFO` and the metrics name them.
pub const KINDS: [&str; 16] = [
    "majority",
    "unreachable",
    "memory",
    "disk",
    "replicas",
    "idle",
    "zones",
    "versions",
    "certificate",
    "clock",
    "backup",
    "move",
    "history",
    "indexing",
    "unindexed",
    "standby",
];

/// How urgent a finding is. The numbers are the exit codes of `marline doctor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The cluster is healthy nevertheless.
    Notice = 0,
    /// Something will fail, or a failure would not be tolerated.
    Warning = 1,
    /// Something has failed.
    Danger = 2,
}

/// A condition that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How urgent it is.
    pub level: Level,
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// The member concerned; 0: the whole cluster, or a standalone node.
    pub node: NodeId,
    /// What is the case.
    pub text: String,
    /// The next step.
    pub fix: String,
}

impl Finding {
    /// Whether both describe the same condition, perhaps with other figures.
    pub fn is_like(&self, other: &Finding) -> bool {
        (self.level, self.kind, self.node) == (other.level, other.kind, other.node)
    }
}
