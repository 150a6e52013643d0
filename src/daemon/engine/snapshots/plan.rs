//! The plan for the disk: from the sizes of all shards, when snapshots are due and what space is kept.
//!
//! ```text
//!   │ snapshots │ log │ spare segments │ ballast │ free: the next round of snapshots │ free: more log │
//! ```
//!
//! A *round* saves the changed shards one after the other. Each new file replaces an old one, and the log is shortened
//! only after the last. With ample space, a round is due when the log is as long as the snapshots, so that a written
//! byte costs two. While keys move, it waits for a longer log: the move would outdate its files at once.

use crate::store::databases::Databases;

/// A ratio of file bytes to memory is used if it is known for so many bytes of keys.
const SAMPLE_BYTES_MIN: u64 = 1 << 20;
/// A round for lack of space waits for a log of this part of what it writes, and of so many segments.
const EARLY_DIVISOR: u64 = 16;
const EARLY_SEGMENTS_MIN: u64 = 2;
/// During a move, the log may be so many times as long as the keys. A node logs each moved byte up to twice.
const MOVE_FACTOR: u64 = 3;

/// The latest snapshot of a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SavedSize {
    /// The bytes of the file.
    pub file_bytes: u64,
    /// The bytes that its keys took in memory.
    pub key_bytes: u64,
    /// The number of flushes that the store had seen.
    pub flushes: u64,
}

impl SavedSize {
    /// That of a store at this moment, without a file.
    pub(in crate::engine) fn of(store: &Databases) -> SavedSize {
        SavedSize {
            file_bytes: 0,
            key_bytes: store.key_bytes() as u64,
            flushes: store.flushes(),
        }
    }
}

/// One shard, for the plan.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShardSize {
    /// The bytes of its latest snapshot.
    saved: u64,
    /// Those that its next one will have.
    next: u64,
    /// Whether only its files have the keys of a flush, which `marline unflush` needs.
    is_flushed: bool,
}

impl ShardSize {
    /// `saved`: `None` if the size of its snapshot is unknown.
    pub(super) fn new(saved: Option<SavedSize>, key_bytes: u64, flushes: u64) -> ShardSize {
        let saved = saved.unwrap_or(SavedSize {
            file_bytes: key_bytes,
            key_bytes,
            flushes,
        });
        let next = match saved.key_bytes {
            ..SAMPLE_BYTES_MIN => key_bytes,
            then => {
                (u128::from(saved.file_bytes) * u128::from(key_bytes) / u128::from(then)) as u64
            }
        };
        ShardSize {
            saved: saved.file_bytes,
            next,
            is_flushed: flushes != saved.flushes,
        }
    }

    /// Whether its next snapshot would free at least half of the latest one, which nothing else needs.
    pub(super) fn has_halved(self) -> bool {
        !self.is_flushed && 2 * self.next < self.saved
    }
}

/// The files besides the snapshots.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Space {
    /// `snapshot-log-size`.
    pub(super) log_bytes_min: u64,
    /// The bytes that were logged since the last round began.
    pub(super) log_bytes: u64,
    pub(super) segment_bytes: u64,
    pub(super) spare_segment_bytes: u64,
    /// The length of the ballast, and its least length.
    pub(super) ballast_bytes: u64,
    pub(super) ballast_bytes_min: u64,
    /// The bytes of the history.
    pub(super) history_bytes: u64,
    /// The free space that the compaction of value files needs.
    pub(super) compaction_bytes: u64,
    /// With the history and the segments for followers, which give way to a write; `None`: unknown.
    pub(super) free_bytes: Option<u64>,
    /// Whether keys move between shards.
    pub(super) is_moving: bool,
}

impl Space {
    /// During a round: counts as free what the round has taken since `at_rest`, and will return.
    pub(super) fn include_round(&mut self, at_rest: &Space) {
        let for_log = |it: &Space| Some(it.free_bytes? + it.spare_segment_bytes + it.log_bytes);
        if let (Some(then), Some(now)) = (for_log(at_rest), for_log(self)) {
            self.free_bytes = self.free_bytes.map(|it| it + then.saturating_sub(now));
        }
    }
}

/// What follows from the sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskPlan {
    /// The length of the log at which a round is due.
    pub log_bytes_max: u64,
    /// Whether a round would free at least half of the snapshots, because keys were deleted.
    pub has_shrunk: bool,
    /// The length of the ballast: enough for a round on a full disk.
    pub ballast_bytes: u64,
    /// The bytes of released segments that are kept for reuse, so that the next log needs no zeros.
    pub spare_segment_bytes: u64,
    /// The bytes of released segments that may be kept for followers.
    pub backlog_bytes: u64,
    /// The free space that the node should have: for the ballast, a round, and `snapshot-log-size`.
    pub needed_bytes: u64,
    /// Whether keys move between shards, which fills the log with long records.
    pub is_moving: bool,
}

impl DiskPlan {
    pub(super) fn new(shards: &[ShardSize], space: Space) -> DiskPlan {
        let sum = |of: fn(&ShardSize) -> u64| shards.iter().map(of).sum::<u64>();
        let (saved, next) = (sum(|it| it.saved), sum(|it| it.next));
        let kept = sum(|it| if it.is_flushed { it.saved } else { it.next });
        // At its peak, a round has added all growth, and has two files of one shard.
        let doubled = shards.iter().map(|it| it.saved.min(it.next)).max();
        let round = sum(|it| it.next.saturating_sub(it.saved)) + doubled.unwrap_or(0);
        let round = round + space.compaction_bytes;
        let ballast_bytes = round.max(1).next_multiple_of(space.ballast_bytes_min);
        let reserved = round + ballast_bytes.saturating_sub(space.ballast_bytes);
        let unused = space.free_bytes.map(|it| it + space.spare_segment_bytes);
        let log_bytes_max = match space.is_moving {
            true => MOVE_FACTOR * space.log_bytes_min.max(saved).max(next),
            false => space.log_bytes_min.max(saved.min(kept)),
        };
        let has_shrunk = saved.saturating_sub(kept) >= kept.max(space.ballast_bytes_min);
        let mut plan = DiskPlan {
            log_bytes_max,
            has_shrunk,
            is_moving: space.is_moving,
            ballast_bytes,
            spare_segment_bytes: 0,
            backlog_bytes: 0,
            needed_bytes: (reserved + space.log_bytes_min)
                .saturating_sub(space.spare_segment_bytes),
        };
        // If not even a round fits, the disk runs full in any case, and the round then gets the space of the ballast.
        if let Some(for_log) = unused.map_or(Some(u64::MAX), |it| it.checked_sub(reserved)) {
            // The other half is for the writes during the round.
            let half = for_log.saturating_add(space.log_bytes) / 2;
            let least = (next / EARLY_DIVISOR).max(EARLY_SEGMENTS_MIN * space.segment_bytes);
            plan.log_bytes_max = plan.log_bytes_max.min(half.max(least));
            plan.spare_segment_bytes = plan.log_bytes_max.min(for_log / 2);
            let planned = 2 * plan.log_bytes_max + space.history_bytes;
            plan.backlog_bytes = for_log.saturating_sub(planned);
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const SPACE: Space = Space {
        log_bytes_min: 256 * MB,
        log_bytes: 0,
        segment_bytes: 16 * MB,
        spare_segment_bytes: 0,
        ballast_bytes: 0,
        ballast_bytes_min: 32 * MB,
        history_bytes: 0,
        compaction_bytes: 0,
        free_bytes: None,
        is_moving: false,
    };

    /// A shard whose file takes half of its memory, with these megabytes of keys at its snapshot and now.
    fn shard(then: u64, now: u64) -> ShardSize {
        let saved = SavedSize {
            file_bytes: then * MB / 2,
            key_bytes: then * MB,
            flushes: 0,
        };
        ShardSize::new(Some(saved), now * MB, 0)
    }

    #[test]
    fn the_log_follows_all_snapshots_and_the_ballast_the_largest_one_and_all_growth() {
        let plan = DiskPlan::new(&[shard(2048, 2048), shard(256, 512), shard(2, 2)], SPACE);
        assert_eq!(plan.log_bytes_max, 1153 * MB);
        assert_eq!(plan.ballast_bytes, (1024 + 128) * MB);
        assert_eq!(plan.spare_segment_bytes, plan.log_bytes_max);
        let unsaved = DiskPlan::new(&[shard(0, 40); 4], SPACE);
        assert_eq!(
            (unsaved.log_bytes_max, unsaved.ballast_bytes),
            (256 * MB, 160 * MB)
        );
    }

    #[test]
    fn on_a_disk_of_the_size_in_the_manual_a_round_begins_while_it_fits() {
        let (keys, log_bytes) = (4096 * MB, 100 * MB);
        let disk = 3 * keys + 2 * SPACE.log_bytes_min + 256 * MB;
        let space = Space {
            log_bytes,
            ballast_bytes: keys,
            free_bytes: Some(disk - 2 * keys - log_bytes),
            ..SPACE
        };
        let plan = DiskPlan::new(&[shard(8192, 8192)], space);
        assert_eq!(plan.log_bytes_max, 384 * MB);
        assert!(plan.needed_bytes <= space.free_bytes.unwrap());
        assert!(plan.spare_segment_bytes + keys <= space.free_bytes.unwrap());
    }

    #[test]
    fn a_move_postpones_the_round_as_far_as_the_disk_allows() {
        let log_bytes_max = |free: u64| {
            let space = Space {
                ballast_bytes: 512 * MB,
                free_bytes: Some(free * MB),
                is_moving: true,
                ..SPACE
            };
            DiskPlan::new(&[shard(1024, 1024)], space).log_bytes_max
        };
        assert_eq!(log_bytes_max(8192), 1536 * MB);
        assert_eq!(log_bytes_max(1536), 512 * MB);
    }

    #[test]
    fn followers_get_only_the_space_that_no_round_needs() {
        let backlog_bytes = |free: u64| {
            let space = Space {
                ballast_bytes: 512 * MB,
                free_bytes: Some(free * MB),
                ..SPACE
            };
            DiskPlan::new(&[shard(1024, 1024)], space).backlog_bytes
        };
        assert_eq!([1536, 2048].map(backlog_bytes), [0, 512 * MB]);
    }

    #[test]
    fn a_running_round_plans_with_the_space_that_it_will_return_or_that_was_added() {
        let log_bytes_max = |at_rest: u64, now: u64| {
            let with = |free: u64| Space {
                ballast_bytes: 1024 * MB,
                free_bytes: Some(free * MB),
                ..SPACE
            };
            let mut space = with(now);
            space.include_round(&with(at_rest));
            DiskPlan::new(&[shard(2048, 2048)], space).log_bytes_max
        };
        assert_eq!(log_bytes_max(2048, 1100), 512 * MB);
        assert_eq!(log_bytes_max(1100, 2048), 512 * MB);
    }

    #[test]
    fn deleted_keys_return_their_space_but_flushed_ones_stay_restorable() {
        assert!(!DiskPlan::new(&[shard(2048, 1100)], SPACE).has_shrunk);
        let deleted = DiskPlan::new(&[shard(2048, 200)], SPACE);
        assert_eq!(
            (deleted.has_shrunk, deleted.log_bytes_max),
            (true, 256 * MB)
        );
        let flushed = ShardSize {
            is_flushed: true,
            ..shard(2048, 0)
        };
        let flushed = DiskPlan::new(&[flushed], SPACE);
        assert_eq!(
            (flushed.has_shrunk, flushed.log_bytes_max),
            (false, 1024 * MB)
        );
    }
}
