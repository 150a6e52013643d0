//! Classes of failpoints: which ones a node reaches only in certain runs.

use marline_base::testing::failpoint::Point;

/// Whether a node reaches this point while it starts, and seldom or never later.
pub fn is_at_start(point: Point) -> bool {
    matches!(
        point,
        Point::LogDirectorySynced
            | Point::RecordsRewritten
            | Point::ReplayBegun
            | Point::SegmentReplayed
            | Point::LeftoversRemoved
            | Point::IdentityBegun
            | Point::IdentityKnown
            | Point::SnapshotLoaded
            | Point::LogReplayed
            | Point::ShardsRecovered
            | Point::SectionRead
            | Point::LogOpened
            | Point::FirstRecordSynced
            | Point::StartEnded
    )
}

/// Whether nodes reach this point only if nodes join and leave, or lose their data.
pub fn needs_membership_changes(point: Point) -> bool {
    matches!(
        point,
        Point::JointConfigEntered
            | Point::JointConfigLeft
            | Point::LogReplaced
            | Point::SnapshotInstalled
            | Point::ReplicaRemoved
            | Point::ReplicaCreated
            | Point::SnapshotSendBegun
            | Point::BlocksSent
            | Point::ReceiverReady
            | Point::SnapshotSendEnded
            | Point::SnapshotReceiveBegun
            | Point::BlocksReceived
            | Point::SnapshotReceived
            | Point::JoinRequested
            | Point::MapProposed
            | Point::MembershipRequested
            | Point::MembersProposed
    )
}

/// Whether nodes reach this point only in a cluster with several shards.
pub fn needs_several_shards(point: Point) -> bool {
    matches!(
        point,
        Point::PartsSent | Point::PartReceived | Point::PartsGathered
    )
}

/// Whether nodes reach this point only if they save snapshots.
pub fn needs_snapshots(point: Point) -> bool {
    matches!(
        point,
        Point::SegmentRemoved
            | Point::SegmentRecycled
            | Point::RecycledSegmentSynced
            | Point::HardStatesQueued
            | Point::SnapshotBegun
            | Point::SnapshotPublished
            | Point::LogTruncated
            | Point::OldSnapshotsRemoved
            | Point::SnapshotLoaded
    )
}
