//! Failpoints: named places in the code at which a simulation can stop a node, to test recovery from exactly there.
//!
//! ```text
//!   driver: arm(2, Some(Point::SegmentRenamed), 0)
//!           enter(2) ─▶ catch(a turn or a job of node 2) ─▶ leave
//!                          code: … rename … reach(Point::SegmentRenamed) ── the armed hit unwinds the stack ──┐
//!           Err(Halted { node: 2, point }) ◀──────────────────────────────────────────────────────────────────┘
//!           drops the process, discards what its disk had not synced, starts another process
//! ```
//!
//! A crash at a random time seldom falls between two steps that belong together. So these steps have names: before and
//! after everything that makes something durable, visible or sent. A campaign of the simulator stops nodes at each
//! point, and fails if a point was never reached.
//!
//! A node is identified by its number in the simulated network. State is thread-local: a simulated cluster, including
//! its disk and pool threads, runs on one thread, so parallel tests do not interfere. Outside the simulator nothing is
//! armed, and a point costs one increment.
//!
//! Without debug assertions, as in a release build, [`reach`] is empty and compiles to nothing.
//!
//! Invariants: the hit that stops a node also disarms it; code that runs outside [`enter`] and [`leave`] is never
//! stopped. Unwinding runs destructors, which a power failure does not: a simulated disk must reject calls meanwhile.
//!
//! Deliberately absent: failures that are returned as errors (simulated disks and networks have those), delays, and
//! conditions other than counts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::OnceLock;

named! {
    /// A place where a node can be stopped: the step that has just been done, or is next.
    enum Point;

    // The log.

    /// A record has its place in a segment; nothing of it is written.
    RecordFramed = "record-framed",
    /// A record is written and not synced.
    RecordWritten = "record-written",
    /// A record is durable, and the caller does not know yet.
    RecordSynced = "record-synced",
    /// Next: a segment is created from a preallocated one.
    SegmentBegun = "segment-begun",
    /// A segment is durable under the name of a preallocated one.
    SegmentSynced = "segment-synced",
    /// A segment has its name; a crash may undo the rename.
    SegmentRenamed = "segment-renamed",
    /// A segment is durable under its own name.
    SegmentNamed = "segment-named",
    /// An obsolete segment is removed; a crash may bring it back.
    SegmentRemoved = "segment-removed",
    /// An obsolete segment is renamed for reuse; a crash may undo the rename.
    SegmentRecycled = "segment-recycled",
    /// The rename of a recycled segment is durable.
    RecycledSegmentSynced = "recycled-segment-synced",
    /// The directory of a log that was read is synced; its last records may not be durable yet.
    LogDirectorySynced = "log-directory-synced",
    /// Records that may not be durable are written again and not synced.
    RecordsRewritten = "records-rewritten",
    /// A segment is preallocated.
    SegmentPreallocated = "segment-preallocated",
    /// The headers of all segments are read.
    ReplayBegun = "replay-begun",
    /// The records of a segment are read.
    SegmentReplayed = "segment-replayed",

    // Files that are written as a whole.

    /// Next: a file is written. Leftovers of an earlier attempt are removed.
    FileBegun = "file-begun",
    /// A part of a file is written.
    FileWritten = "file-written",
    /// All of a file is written and not synced.
    FileEnded = "file-ended",
    /// A file is durable under its temporary name.
    FileSynced = "file-synced",
    /// A file has its name; a crash may undo the rename.
    FileRenamed = "file-renamed",
    /// A file is durable under its name.
    FileNamed = "file-named",
    /// Next: the identity file of the data directory is written.
    IdentityBegun = "identity-begun",
    /// Next: the cluster map is written.
    MapFileBegun = "map-file-begun",

    // A start.

    /// Unfinished files are removed.
    LeftoversRemoved = "leftovers-removed",
    /// The identity of the data directory is read.
    IdentityKnown = "identity-known",
    /// A shard is loaded from its snapshot.
    SnapshotLoaded = "snapshot-loaded",
    /// The log is read to its end.
    LogReplayed = "log-replayed",
    /// The shards are recovered; the log is not open for writing yet.
    ShardsRecovered = "shards-recovered",
    /// The log is open for writing.
    LogOpened = "log-opened",
    /// The first record of a start is durable.
    FirstRecordSynced = "first-record-synced",
    /// Everything is in memory; no other node has been contacted.
    StartEnded = "start-ended",

    // The disk thread.

    /// The disk thread has taken records from its queue.
    RecordsTaken = "records-taken",
    /// The disk thread has written its records.
    RecordsPersisted = "records-persisted",
    /// The node receives the result of a write.
    WriteResultReceived = "write-result-received",
    /// The current terms and votes are queued for the log; old segments are removed next.
    HardStatesQueued = "hard-states-queued",
    /// The ballast file has its size; a crash may remove its name.
    BallastFilled = "ballast-filled",

    // Writes.

    /// Commands of clients are proposed to raft.
    BatchProposed = "batch-proposed",
    /// Next: a record is sent to the disk thread.
    RecordSubmitted = "record-submitted",
    /// A record is durable; raft is not notified yet.
    RecordDurable = "record-durable",
    /// A record is durable, and raft is notified.
    RaftNotified = "raft-notified",
    /// An entry is committed and not applied.
    EntryCommitted = "entry-committed",
    /// All committed entries of a shard are applied.
    ShardApplied = "shard-applied",
    /// Next: the outcome of a batch is applied and its clients get their replies.
    BatchEnded = "batch-ended",
    /// A client's commands are applied; the replies are not sent.
    CommandApplied = "command-applied",
    /// The replies to a client are sent or corked.
    ReplyWritten = "reply-written",
    /// Next: corked replies are sent.
    RepliesUncorked = "replies-uncorked",
    /// Next: a client gets a reply that came from another node.
    ForwardedReplyDelivered = "forwarded-reply-delivered",

    // Raft.

    /// Raft has returned its `Ready`: entries to persist and messages to send.
    ReadyTaken = "ready-taken",
    /// The entries and the hard state of a `Ready` are in a record.
    RecordFilled = "record-filled",
    /// A `Ready` is persisted; the messages that waited for it are sent next.
    ReadyPersisted = "ready-persisted",
    /// This replica has become the leader.
    LeaderElected = "leader-elected",
    /// This replica has stepped down.
    LeaderSteppedDown = "leader-stepped-down",
/// A former leader is about to undo its uncommitted writes.
WritesUndone = "writes-undone",
    /// A vote is granted, and neither persisted nor sent.
    VoteGranted = "vote-granted",
    /// A joint configuration is entered: decisions need two majorities.
    JointConfigEntered = "joint-config-entered",
    /// A joint configuration is left.
    JointConfigLeft = "joint-config-left",
    /// Raft was asked to transfer the leadership.
    TransferRequested = "transfer-requested",
    /// Next: a snapshot replaces the log.
    LogReplaced = "log-replaced",
    /// A snapshot has replaced the store; the disk does not show it yet.
    SnapshotInstalled = "snapshot-installed",
    /// A shard's section of a record is read; the entries that it commits are not applied.
    SectionRead = "section-read",
    /// A replica is replaced by a tombstone.
    ReplicaRemoved = "replica-removed",
    /// A replica is created empty; its leader will send it everything.
    ReplicaCreated = "replica-created",

    // Snapshots.

    /// A snapshot is started.
    SnapshotBegun = "snapshot-begun",
    /// A snapshot is durable; the log is not truncated yet.
    SnapshotPublished = "snapshot-published",
    /// The removal of segments that a snapshot replaces is queued.
    LogTruncated = "log-truncated",
    /// Older snapshots are removed; a crash may bring them back.
    OldSnapshotsRemoved = "old-snapshots-removed",
    /// Next: a leader sends a snapshot to a follower.
    SnapshotSendBegun = "snapshot-send-begun",
    /// Next: blocks of a snapshot are sent.
    BlocksSent = "blocks-sent",
    /// The follower has received the snapshot.
    ReceiverReady = "receiver-ready",
    /// Sending has ended, with or without success.
    SnapshotSendEnded = "snapshot-send-ended",
    /// A leader starts to send a snapshot to this node.
    SnapshotReceiveBegun = "snapshot-receive-begun",
    /// Blocks of a snapshot are received.
    BlocksReceived = "blocks-received",
    /// A received snapshot is durable; raft is not notified yet.
    SnapshotReceived = "snapshot-received",

    // Links.

    /// Another node has accepted a connection.
    LinkDialed = "link-dialed",
    /// The handshake with another node is complete.
    LinkEstablished = "link-established",
    /// A link is lost.
    LinkLost = "link-lost",
    /// A handshake of another node is valid; the reply is not sent.
    LinkAccepted = "link-accepted",
    /// A message for a replica is received.
    MessageReceived = "message-received",
    /// All messages of a turn to other nodes are encoded.
    MessagesReady = "messages-ready",
    /// Messages and commands are sent, replies are not.
    MessagesSent = "messages-sent",

    // Forwarded commands.

    /// Next: a command is sent to another node.
    CommandForwarded = "command-forwarded",
    /// The reply to a forwarded command is received.
    ForwardedReplyReceived = "forwarded-reply-received",
    /// Another node has returned a command without running it.
    ForwardRejected = "forward-rejected",
    /// A forwarded command gets no reply: its client gets an error.
    ForwardFailed = "forward-failed",
    /// A command of another node is received.
    CommandReceived = "command-received",
    /// A command of another node waits for locked keys or for a new leader.
    CommandParked = "command-parked",
    /// A command of another node is done; the reply is not sent.
    CommandServed = "command-served",
    /// A command of another node is returned without running it.
    CommandReturned = "command-returned",
    /// A command over several shards is split into parts.
    PartsSent = "parts-sent",
    /// The reply to a part is received.
    PartReceived = "part-received",
    /// The replies to all parts are received; the client has no reply yet.
    PartsGathered = "parts-gathered",
    /// A transaction is forwarded to the leader of its keys.
    TransactionForwarded = "transaction-forwarded",
    /// Keys are watched for a client of another node.
    WatchServed = "watch-served",
    /// Next: the transaction of a client of another node runs.
    TransactionServed = "transaction-served",

    // Membership.

    /// The first cluster map is created and not persisted.
    ClusterBootstrapped = "cluster-bootstrapped",
    /// The replicas of a bootstrapping node are created in memory.
    BootstrapReplicasCreated = "bootstrap-replicas-created",
    /// The first map is durable on this node; the other nodes get it next.
    BootstrapPersisted = "bootstrap-persisted",
    /// The other nodes have the first map; elections start next.
    BootstrapSent = "bootstrap-sent",
    /// A node requests to join.
    JoinRequested = "join-requested",
    /// A new map is proposed.
    MapProposed = "map-proposed",
    /// The leader of the meta shard receives a membership request.
    MembershipRequested = "membership-requested",
    /// A change of the members of a shard is proposed.
    MembersProposed = "members-proposed",
    /// Next: the map is sent to another node.
    MapSent = "map-sent",
    /// The map of another node is received.
    MapReceived = "map-received",
    /// A new map is in effect; the replicas are still those of the previous one.
    MapApplied = "map-applied",
    /// Next: a new member writes the cluster's number of shards and hash seed to its identity file.
    ClusterEntered = "cluster-entered",
    /// Next: the leadership of a shard is transferred.
    LeaderTransferBegun = "leader-transfer-begun",
    /// A leadership transfer has succeeded or was given up.
    LeaderTransferEnded = "leader-transfer-ended",
}

const COUNT: usize = Point::ALL.len();

/// The panic payload with which a stopped node unwinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Halted {
    /// The number of the node in the simulated network.
    pub node: usize,
    /// The point at which it stopped; `None`: it has [aborted](abort).
    pub point: Option<Point>,
}

/// The hit at which a node will stop.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(debug_assertions), expect(dead_code, reason = "`reach` is empty"))]
struct Armed {
    /// `None`: any point.
    point: Option<Point>,
    /// Hits to ignore before the node stops.
    passes: u64,
}

/// The state that every hit reads. It has no destructor, so that thread-local access is cheap.
struct Counts {
    hits: [Cell<u64>; COUNT],
    kills: [Cell<u64>; COUNT],
    /// The node whose code runs.
    running: Cell<Option<usize>>,
    /// Whether that node is armed.
    is_armed: Cell<bool>,
    /// The node that has [aborted](abort), until its stack has unwound.
    aborted: Cell<Option<usize>>,
}

thread_local! {
    static COUNTS: Counts = const {
        Counts {
            hits: [const { Cell::new(0) }; COUNT],
            kills: [const { Cell::new(0) }; COUNT],
            running: Cell::new(None),
            is_armed: Cell::new(false),
            aborted: Cell::new(None),
        }
    };
    static ARMED: RefCell<BTreeMap<usize, Armed>> = const { RefCell::new(BTreeMap::new()) };
}

/// Does nothing: this build has no debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn reach(_: Point) {}

/// Marks a place in the code. If the running node was [armed](arm) for this hit, the stack unwinds to [`catch`]; the
/// panic hook is not called.
#[cfg(debug_assertions)]
#[inline]
pub fn reach(point: Point) {
    let is_armed = COUNTS.with(|counts| {
        let hits = &counts.hits[point as usize];
        hits.set(hits.get() + 1);
        counts.is_armed.get()
    });
    if is_armed {
        reach_armed(point);
    }
}

#[cfg(debug_assertions)]
#[cold]
fn reach_armed(point: Point) {
    let Some(node) = COUNTS.with(|counts| counts.running.get()) else {
        return;
    };
    let must_stop = ARMED.with_borrow_mut(|armed| {
        let it = armed.get_mut(&node);
        let Some(it) = it.filter(|it| it.point.is_none_or(|wanted| wanted == point)) else {
            return false;
        };
        let must_stop = it.passes == 0;
        it.passes = it.passes.saturating_sub(1);
        must_stop
    });
    if must_stop {
        COUNTS.with(|counts| {
            let kills = &counts.kills[point as usize];
            kills.set(kills.get() + 1);
        });
        disarm(node);
        leave();
        let point = Some(point);
        panic::resume_unwind(Box::new(Halted { node, point }));
    }
}

/// What follows an [`abort`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequel {
    /// Nothing.
    Exit,
    /// A new start, which finds the cause on the disk, and mends it or exits.
    Restart,
}

/// Reports the reason of an [`abort`], and ends the process.
static EXIT: OnceLock<fn(&str, Sequel) -> !> = OnceLock::new();

/// Sets how [`abort`] ends the process. Without it, that panics.
pub fn set_exit(exit: fn(&str, Sequel) -> !) {
    assert!(EXIT.set(exit).is_ok(), "a process has one way to end");
}

/// Ends the process after an error from which no caller can continue. A simulated node unwinds to [`catch`] instead.
#[cold]
pub fn abort(reason: &str, sequel: Sequel) -> ! {
    let Some(node) = COUNTS.with(|counts| counts.running.get()) else {
        match EXIT.get() {
            Some(exit) => exit(reason, sequel),
            None => panic!("{reason}"),
        }
    };
    log::error!("{reason}");
    leave();
    COUNTS.with(|counts| counts.aborted.set(Some(node)));
    panic::resume_unwind(Box::new(Halted { node, point: None }));
}

/// Continues the [`abort`] of a simulated node, after a library has caught the unwinding.
#[inline]
pub fn resume_abort() {
    if cfg!(debug_assertions)
        && let Some(node) = COUNTS.with(|counts| counts.aborted.get())
    {
        panic::resume_unwind(Box::new(Halted { node, point: None }));
    }
}

/// Attributes all code that this thread runs to a node, until [`leave`].
pub fn enter(node: usize) {
    let is_armed = is_armed(node);
    COUNTS.with(|counts| {
        counts.running.set(Some(node));
        counts.is_armed.set(is_armed);
    });
}

/// Ends [`enter`]: code that this thread runs belongs to no node.
pub fn leave() {
    COUNTS.with(|counts| {
        counts.running.set(None);
        counts.is_armed.set(false);
    });
}

/// Runs code of a node that may stop at a point.
///
/// # Errors
/// It stopped. Drop everything that `run` was working on; its state is inconsistent.
///
/// # Panics
/// With every other panic of `run`.
pub fn catch<T>(run: impl FnOnce() -> T) -> Result<T, Halted> {
    panic::catch_unwind(AssertUnwindSafe(run)).map_err(|payload| {
        COUNTS.with(|counts| counts.aborted.set(None));
        match payload.downcast::<Halted>() {
            Ok(halted) => *halted,
            Err(other) => panic::resume_unwind(other),
        }
    })
}

/// Arms a node: it stops at `point` (`None`: at any point) after `passes` hits that are ignored. Replaces an earlier
/// setting of the node, and takes effect at the next [`enter`], even if the node has restarted meanwhile.
pub fn arm(node: usize, point: Option<Point>, passes: u64) {
    ARMED.with_borrow_mut(|armed| armed.insert(node, Armed { point, passes }));
}

/// Disarms a node.
pub fn disarm(node: usize) {
    ARMED.with_borrow_mut(|armed| armed.remove(&node));
}

/// Whether a node is armed and has not stopped yet.
pub fn is_armed(node: usize) -> bool {
    ARMED.with_borrow(|armed| armed.contains_key(&node))
}

/// Hits of each point on this thread since the last [`reset`], by all nodes and outside of them. Points without hits
/// are absent.
pub fn hits() -> BTreeMap<Point, u64> {
    COUNTS.with(|counts| by_point(&counts.hits))
}

/// Nodes that were stopped at each point on this thread since the last [`reset`]. Points without any are absent.
pub fn kills() -> BTreeMap<Point, u64> {
    COUNTS.with(|counts| by_point(&counts.kills))
}

fn by_point(counts: &[Cell<u64>; COUNT]) -> BTreeMap<Point, u64> {
    let all = Point::ALL
        .iter()
        .map(|&point| (point, counts[point as usize].get()));
    all.filter(|&(_, count)| count > 0).collect()
}

/// Resets this thread: disarms all nodes, ends [`enter`], and clears all counts.
pub fn reset() {
    leave();
    ARMED.with_borrow_mut(BTreeMap::clear);
    COUNTS.with(|counts| {
        let all = counts.hits.iter().chain(&counts.kills);
        all.for_each(|count| count.set(0));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMED: Point = Point::RecordFramed;
    const WRITTEN: Point = Point::RecordWritten;

    /// Lets a node reach these points; returns where it stopped.
    fn run(node: usize, points: &[Point]) -> Option<Halted> {
        enter(node);
        let ran = catch(|| points.iter().copied().for_each(reach));
        leave();
        ran.err()
    }

    #[test]
    fn point_names_are_unique_and_lowercase() {
        for &point in Point::ALL {
            assert_eq!(Point::named(point.name()), Some(point));
            let is_of_name = |byte: u8| byte.is_ascii_lowercase() || byte == b'-';
            assert!(point.name().bytes().all(is_of_name), "{}", point.name());
        }
        assert_eq!(Point::named("none"), None);
    }

    #[test]
    #[cfg(debug_assertions)]
    fn an_armed_node_stops_once_at_the_chosen_hit() {
        reset();
        arm(1, Some(FRAMED), 1);
        assert_eq!(run(2, &[FRAMED, FRAMED, FRAMED]), None, "not armed");
        assert_eq!(
            run(1, &[WRITTEN, FRAMED, WRITTEN]),
            None,
            "the first hit is ignored"
        );
        let halted = Halted {
            node: 1,
            point: Some(FRAMED),
        };
        assert_eq!(run(1, &[WRITTEN, FRAMED, WRITTEN]), Some(halted));
        assert!(!is_armed(1));
        assert_eq!(run(1, &[FRAMED]), None);
        let count = |counts: &BTreeMap<Point, u64>, point| counts.get(&point).copied();
        assert_eq!(count(&hits(), FRAMED), Some(6));
        assert_eq!(
            count(&hits(), WRITTEN),
            Some(3),
            "nothing runs after the stop"
        );
        assert_eq!(count(&kills(), FRAMED), Some(1));
        assert_eq!(count(&kills(), WRITTEN), None);
        reset();
        assert!(hits().is_empty() && kills().is_empty());
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_node_armed_without_a_point_stops_at_any_unless_disarmed() {
        reset();
        arm(1, None, 2);
        let halted = run(1, &[FRAMED, WRITTEN, WRITTEN]);
        assert_eq!(halted.and_then(|it| it.point), Some(WRITTEN));
        arm(1, None, 0);
        disarm(1);
        assert_eq!(run(1, &[FRAMED]), None);
        arm(1, None, 0);
        reach(FRAMED);
        assert!(is_armed(1), "code outside of a node does not stop");
        reset();
        assert!(!is_armed(1));
    }

    #[test]
    #[cfg(debug_assertions)]
    fn other_panics_are_passed_on_unchanged() {
        let caught = panic::catch_unwind(|| catch(|| panic::resume_unwind(Box::new("other"))));
        let payload = caught.expect_err("the panic is passed on");
        assert_eq!(payload.downcast_ref::<&str>(), Some(&"other"));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[expect(clippy::disallowed_methods, reason = "failpoints are thread-local")]
    fn a_node_is_armed_on_one_thread_only() {
        reset();
        arm(1, None, 0);
        let on_other_thread = std::thread::spawn(|| run(1, &[FRAMED])).join();
        assert_eq!(on_other_thread.expect("the thread ends"), None);
        assert!(is_armed(1));
        reset();
    }
}
