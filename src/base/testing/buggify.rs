//! Buggify: replaces constants with small or unusual values in simulated clusters, so that rare code paths run often
//! (Zhou et al., "FoundationDB", SIGMOD 2021).
//!
//! ```text
//!   simulation:  set(Size::LogRetained, Some(700)) ─▶ runs a cluster ─▶ set(Size::LogRetained, None)
//!   code:        let bytes_max = buggify::size(Size::LogRetained, kept_bytes_max);
//! ```
//!
//! A log retains at least 16 MiB of applied entries for followers that were away. In a short run no follower falls
//! that far behind, so no snapshot is sent. With 700 bytes retained, every short outage ends in a snapshot. Each
//! constant that may be replaced is a [`Size`]; the code must be correct with any value from 1 on.
//!
//! Values are thread-local, because a simulated cluster runs on one thread. Without debug assertions, as in a release
//! build, [`size`] returns its second argument. With them, a real node takes values from the variable `BUGGIFY`.
//!
//! Deliberately absent: values that an operator may want to choose (those are options), and values that all nodes of a
//! cluster must agree on.

#[cfg(debug_assertions)]
use std::cell::Cell;

/// A constant that a simulation may replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// Bytes of applied entries that a log retains for followers.
    LogRetained,
    /// Bytes of applied entries that a log retains while a snapshot is being sent.
    LogSnapshot,
    /// Bytes of one message between replicas.
    Message,
    /// Bytes of an entry that is not split.
    Fragment,
    /// Append messages that a follower has not acknowledged.
    Inflight,
    /// Bytes of committed entries that raft returns at once.
    Committed,
    /// Entries of a store that are added to a snapshot in one turn.
    SnapshotSlice,
    /// Bytes of a block of a snapshot.
    SnapshotBlock,
    /// Blocks of a snapshot that were sent and not acknowledged.
    BlocksAhead,
    /// Pending commands of one client.
    PendingReplies,
    /// Bytes of corked replies.
    Corked,
    /// Bytes of replies after which a batch is submitted.
    BatchReply,
    /// Ticks between two scans for expired keys.
    SweepRounds,
    /// Pages of a store after which writes are rejected.
    StorePages,
    /// Bytes or keys from which on a command runs on another thread or in slices, and a snapshot replaces a store
    /// through its file.
    Job,
    /// Uncommitted bytes above which writers wait.
    Uncommitted,
    /// Keys that a step of a move examines.
    StepKeys,
    /// Bytes of a key that is not too large to move.
    MovedKey,
    /// Bytes of a borrowed key that is not remote, and of a listing that is whole; runs before a rehearsal.
    LentKey,
    /// Bytes of a JSON document that is flat, and of a flat container in a larger one.
    FlatDocument,
    /// Bytes of the entries, and of the segments, that a leader may send from its files. The former follow
    /// [`Size::LogRetained`] unless this is set.
    Backlog,
    /// Bytes of the keys of a shard above which values are spilled to disk. Without it, none are.
    HotBytes,
    /// Bytes of the shortest value that is spilled.
    ColdValue,
    /// Bytes of the values in a value file.
    ValueFile,
    /// Milliseconds in which the scrub verifies all value files.
    ScrubPeriod,
    /// Bytes of a chunk of a list or a stream.
    Chunk,
    /// If set beside `HotBytes`, each turn ends with all values cold, so that each command meets them so.
    ColdTurns,
    /// Bytes of memory that the process can spare. A simulation sets them before each turn of a node.
    SpareBytes,
}

impl Size {
    /// All sizes, in the order of their declaration.
    pub const ALL: [Size; 28] = [
        Size::LogRetained,
        Size::LogSnapshot,
        Size::Message,
        Size::Fragment,
        Size::Inflight,
        Size::Committed,
        Size::SnapshotSlice,
        Size::SnapshotBlock,
        Size::BlocksAhead,
        Size::PendingReplies,
        Size::Corked,
        Size::BatchReply,
        Size::SweepRounds,
        Size::StorePages,
        Size::Job,
        Size::Uncommitted,
        Size::StepKeys,
        Size::MovedKey,
        Size::LentKey,
        Size::FlatDocument,
        Size::Backlog,
        Size::HotBytes,
        Size::ColdValue,
        Size::ValueFile,
        Size::ScrubPeriod,
        Size::Chunk,
        Size::ColdTurns,
        Size::SpareBytes,
    ];
}

/// Returns the default: this build has no debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn size(_: Size, default: usize) -> usize {
    default
}

#[cfg(debug_assertions)]
thread_local! {
    /// The value of each size; 0: the default.
    static VALUES: [Cell<usize>; Size::ALL.len()] = const { [const { Cell::new(0) }; Size::ALL.len()] };
}

/// Returns the value that was set on this thread, or the default.
#[cfg(debug_assertions)]
#[inline]
pub fn size(size: Size, default: usize) -> usize {
    match VALUES.with(|values| values[size as usize].get()) {
        0 => default,
        value => value,
    }
}

/// Sets a size on this thread; `None` restores the default.
#[cfg(debug_assertions)]
pub fn set(size: Size, value: Option<usize>) {
    VALUES.with(|values| values[size as usize].set(value.unwrap_or(0)));
}

/// Sets the sizes in a list such as `LentKey=1,Job=60` on this thread.
///
/// # Errors
/// The item that names no size, or has no number.
#[cfg(debug_assertions)]
pub fn set_listed(list: &str) -> Result<(), &str> {
    for item in list.split_terminator(',') {
        let (name, value) = item.split_once('=').ok_or(item)?;
        let size = Size::ALL.into_iter().find(|it| format!("{it:?}") == name);
        set(size.ok_or(item)?, Some(value.parse().or(Err(item))?));
    }
    Ok(())
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "sizes are thread-local")]
    fn a_size_is_replaced_on_one_thread_until_it_is_reset() {
        for (at, which) in Size::ALL.into_iter().enumerate() {
            assert_eq!(which as usize, at);
            set(which, Some(3));
            assert_eq!(
                (
                    size(which, 500),
                    size(Size::ALL[(at + 1) % Size::ALL.len()], 500)
                ),
                (3, 500)
            );
            let on_other_thread = std::thread::spawn(move || size(which, 500)).join();
            assert_eq!(on_other_thread.expect("the thread ends"), 500);
            set(which, None);
            assert_eq!(size(which, 500), 500);
        }
    }
}
