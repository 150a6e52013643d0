//! The kinds of faults.

/// A kind of fault that the nemesis injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A machine loses power.
    Crash,
    /// A machine disappears without closing its connections.
    Vanish,
    /// A machine loses power in the middle of a disk call.
    CrashInDiskCall,
    /// A process is killed; its disk keeps everything.
    Kill,
    /// All machines lose power.
    CrashAll,
    /// A process is paused (SIGSTOP).
    Pause,
    /// A process stalls within a turn, after it has read its clocks.
    StalledTurn,
    /// A machine is suspended: its monotonic clock stands still, and it is disconnected for a moment longer.
    Suspend,
    /// Disk calls are slow.
    SlowDisk,
    /// Disk calls hang for a while.
    StallDisk,
    /// One disk call fails.
    DiskError,
    /// One disk read fails.
    ReadError,
    /// All disk calls fail from one on.
    DiskFailure,
    /// A disk is full.
    DiskFull,
    /// One node or all exceed `maxmemory` by far. In a seed with shortages, their processes can spare little instead.
    MemoryFull,
    /// Some nodes have another election timeout.
    ElectionTimeout,
    /// The wall clock of one node, always the same, is set ahead or right.
    ClockJump,
    /// A monotonic clock runs too fast or too slow.
    ClockDrift,
    /// Links of a node have high latency and lose messages.
    SlowLinks,
    /// Links of a node deliver nothing for a while, then everything.
    ClogLinks,
    /// Connections of a node are reset.
    ResetConnections,
    /// Links of a node are blocked in one direction or both.
    Partition,
    /// Links of a node are blocked and restored repeatedly.
    FlapLinks,
    /// The nodes are partitioned into two groups.
    Split,
    /// The disk of a machine is replaced by an empty one.
    Wipe,
    /// Data on a disk are corrupted.
    Rot,
    /// The disk of a machine is replaced by an old copy.
    Restore,
    /// Files of a member are lost or damaged while the replicas differ.
    LostFiles,
    /// A node has another cluster secret than the others.
    WrongSecret,
    /// A node joins.
    Join,
    /// A member is removed with CLUSTER FORGET.
    Leave,
    /// An operator changes the number of replicas.
    Replicas,
    /// A node stops at a failpoint.
    Halt,
    /// One link is blocked in one direction.
    OneWayLink,
    /// Round trips between all nodes take up to half of the election timeout.
    LongRoundTrips,
    /// Commands and turns of a node take time.
    SlowCpu,
    /// One node or all slightly exceed `maxmemory`, and have keys evicted.
    Eviction,
    /// An operator moves leaders with FAILOVER.
    Failover,
    /// All nodes but one are down for longer than commands wait.
    Outage,
    /// A node is down, and lookups of names time out.
    SilentNameServer,
    /// The balancer is paused.
    BalancerPause,
    /// The balancer is killed.
    BalancerKill,
    /// Links of the balancer are blocked, clogged or reset.
    BalancerLinks,
    /// A leader is partitioned from all other nodes.
    IsolateLeader,
    /// A leader is partitioned from a follower, and another follower restarts repeatedly.
    UnstableFollowers,
    /// A leader is partitioned from a follower, and is isolated just after a stalled turn of another one.
    StalledFollower,
    /// All wall clocks are set, and a leader is replaced.
    LeaderClockJump,
    /// A partition during a leadership transfer.
    TransferPartition,
    /// A partition or a restart right after an election.
    ElectionPartition,
    /// A partition between the nodes that know of a membership change and the others.
    MembershipPartition,
}

impl FaultKind {
    /// The kinds that any cluster may have. The others are triggered, or drawn separately.
    pub const ALL: [FaultKind; 39] = [
        FaultKind::Crash,
        FaultKind::Vanish,
        FaultKind::CrashInDiskCall,
        FaultKind::Kill,
        FaultKind::CrashAll,
        FaultKind::Pause,
        FaultKind::Suspend,
        FaultKind::SlowDisk,
        FaultKind::StallDisk,
        FaultKind::DiskError,
        FaultKind::ReadError,
        FaultKind::DiskFailure,
        FaultKind::DiskFull,
        FaultKind::ClockJump,
        FaultKind::ClockDrift,
        FaultKind::SlowLinks,
        FaultKind::ClogLinks,
        FaultKind::ResetConnections,
        FaultKind::Partition,
        FaultKind::FlapLinks,
        FaultKind::Split,
        FaultKind::Wipe,
        FaultKind::Rot,
        FaultKind::Restore,
        FaultKind::LostFiles,
        FaultKind::Join,
        FaultKind::Leave,
        FaultKind::Halt,
        FaultKind::IsolateLeader,
        FaultKind::UnstableFollowers,
        FaultKind::LeaderClockJump,
        FaultKind::OneWayLink,
        FaultKind::LongRoundTrips,
        FaultKind::SlowCpu,
        FaultKind::Failover,
        FaultKind::Outage,
        FaultKind::BalancerPause,
        FaultKind::BalancerKill,
        FaultKind::BalancerLinks,
    ];

    /// Whether the fault needs several nodes.
    pub fn needs_peers(self) -> bool {
        matches!(
            self,
            FaultKind::SlowLinks
                | FaultKind::ClogLinks
                | FaultKind::ResetConnections
                | FaultKind::Partition
                | FaultKind::FlapLinks
                | FaultKind::Split
                | FaultKind::IsolateLeader
                | FaultKind::UnstableFollowers
                | FaultKind::StalledFollower
                | FaultKind::LeaderClockJump
                | FaultKind::OneWayLink
                | FaultKind::LongRoundTrips
                | FaultKind::Failover
                | FaultKind::ElectionTimeout
                | FaultKind::WrongSecret
        )
    }

    /// Whether the fault needs a balancer.
    pub fn needs_balancer(self) -> bool {
        matches!(
            self,
            FaultKind::BalancerPause | FaultKind::BalancerKill | FaultKind::BalancerLinks
        )
    }

    /// Whether the fault needs a running node.
    pub(super) fn needs_running_node(self) -> bool {
        matches!(
            self,
            FaultKind::Crash
                | FaultKind::Vanish
                | FaultKind::Kill
                | FaultKind::Pause
                | FaultKind::StalledTurn
                | FaultKind::Suspend
                | FaultKind::CrashInDiskCall
                | FaultKind::DiskError
                | FaultKind::ReadError
                | FaultKind::DiskFailure
                | FaultKind::DiskFull
                | FaultKind::Halt
        )
    }

    /// Whether the fault sets the wall clocks of a majority.
    pub fn sets_clocks(self) -> bool {
        self == FaultKind::LeaderClockJump
    }

    /// Whether the fault needs a cluster whose members change.
    pub fn changes_members(self) -> bool {
        matches!(self, FaultKind::Join | FaultKind::Leave)
    }

    /// Whether a node loses acknowledged data.
    pub fn loses_disks(self) -> bool {
        matches!(
            self,
            FaultKind::Wipe | FaultKind::Rot | FaultKind::Restore | FaultKind::LostFiles
        )
    }
}
