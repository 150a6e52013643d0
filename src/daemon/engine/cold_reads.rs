//! Prefetching: the reads of [cold values](crate::store::cold::prefetch) on other threads, for commands and for the
//! entries that a follower applies.
//!
//! The values that are requested in one turn are divided into jobs at its end.

use super::tiers::reads::AppliedValues;
use super::{Engine, Thread};
use crate::command::encode::{self, Change};
use crate::store::cold::cache::Presence;
use crate::store::cold::needs::Need;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};
use crate::store::cold::survey::Survey;
use crate::store::databases::Databases;
use crate::testing::buggify::{self, Size};

/// Values that a follower requests at once.
const AHEAD_VALUES_MAX: usize = 1_024;
/// The entries of a shard that may wait for values.
const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// Passes the cold values that the changes of an entry with this time need to `found`, until it returns false. The next
/// chunks of a consumer are among them: a later change of the same entry may need these.
pub(super) fn for_each_value(
    store: &Databases,
    changes: &[u8],
    at_ms: u64,
    found: &mut dyn FnMut(ColdValue) -> bool,
) {
    for change in encode::changes(changes) {
        if let Change::One(op) = change {
            let mut survey = Survey::default();
            store.survey(
                op.db,
                op.key,
                at_ms,
                Need::Operation(&op.action),
                &mut survey,
            );
            if !survey
                .values
                .into_iter()
                .chain(survey.ahead)
                .all(&mut *found)
            {
                return;
            }
        }
    }
}

impl<T: Default + 'static> Engine<T> {
    /// Whether a unit may request values now. If not, a job ends later. Their size does not matter: a large request
    /// would never have its turn among small ones.
    pub fn may_request(&self) -> bool {
        self.cold_reads.bytes <= self.tiering.cache_bytes
    }

    /// Whether so many further bytes may be read ahead.
    pub fn may_prefetch(&self, bytes: usize) -> bool {
        let requested = self.cold_reads.bytes;
        requested == 0 || requested + bytes <= self.tiering.cache_bytes
    }

    /// Whether a follower waits for values or spills with so many entries that it should accept no further ones.
    pub fn lags_behind_reads(&self, shard: u16) -> bool {
        let bytes_max = buggify::size(Size::Uncommitted, BACKLOG_BYTES_MAX);
        let waits = self.cold_reads.of_followers.contains_key(&shard)
            || self.spills.awaiting.contains(&shard);
        waits && {
            let replica = self.keyspace.shard(shard);
            let unapplied = replica.kept_log_bytes() - replica.applied_log_bytes();
            unapplied > bytes_max && replica.foreign_entries().next().is_some()
        }
    }

    /// Gives the queued values to the threads.
    pub(super) fn start_reads(&mut self) {
        while self.cold_reads.has_job() {
            let values = self.cold_reads.take_job();
            let number = self.cold_reads.jobs_begun;
            self.cold_reads.jobs_begun += 1;
            self.cold_reads.running.insert(number, self.clock.now);
            let read = move || {
                // The disk then reads all of them at the same time.
                values[1..].iter().for_each(ColdValue::announce);
                Vec::from_iter(values.into_iter().map(|it| (it.read(), it)))
            };
            self.defer(Thread::Reads, read, move |engine, results| {
                let reads = &mut engine.cold_reads;
                for (fetched, value) in results {
                    reads.on_read(&value);
                    value.insert(fetched);
                }
                reads.running.remove(&number);
                reads.has_progress = true;
                for (&shard, it) in &mut reads.of_followers {
                    if it.pinned.is_complete() {
                        engine.keyspace.resume_applying(shard);
                    }
                }
            });
        }
    }

    /// Whether the next entry of the shard with this index waits for values. They are requested together with those of
    /// later entries.
    #[cold]
    pub(super) fn awaits_values(&mut self, index: usize) -> bool {
        let (shard, reads) = (&self.keyspace.shards()[index], &mut self.cold_reads);
        let (store, number) = (shard.store(), shard.number());
        // A sole replica lets keys expire by its clock, so it must not lag behind its log.
        let may_wait = !store.cold().is_empty() && !shard.is_alone();
        let Some(next) = shard.foreign_entries().next().filter(|_| may_wait) else {
            return false;
        };
        // The values of applied entries stay pinned until those of the next ones are.
        let mut earlier = reads.of_followers.remove(&number);
        let requested = earlier.take_if(|it| next.index <= it.last_index);
        let is_new = requested.is_none();
        let mut ahead = requested.unwrap_or_else(|| AppliedValues {
            last_index: next.index,
            pinned: PinnedValues::default(),
        });
        // The chunks of an entry depend on the entries before it, and on the chunks that it has read first.
        if is_new || store.cold().chunks > 0 && ahead.pinned.is_complete() {
            let mut values_left = buggify::size(Size::Job, AHEAD_VALUES_MAX);
            let mut bytes_left =
                (self.tiering.cache_bytes / usize::from(self.keyspace.count())).max(1);
            for entry in shard.foreign_entries().filter(|it| !it.is_members) {
                ahead.last_index = ahead.last_index.max(entry.index);
                let mut is_missing = false;
                for_each_value(store, &entry.changes, entry.at_ms, &mut |value| {
                    is_missing |= value.presence() != Presence::Cached;
                    values_left -= 1;
                    bytes_left = bytes_left.saturating_sub(value.bytes());
                    reads.pin(value, &mut ahead.pinned);
                    values_left > 0 && bytes_left > 0
                });
                // Later entries are examined only once, and only if there is time.
                let is_only = entry.index == next.index && !(is_new && is_missing);
                if is_only || values_left == 0 || bytes_left == 0 {
                    break;
                }
            }
        }
        let is_complete = ahead.pinned.is_complete();
        reads.of_followers.insert(number, ahead);
        // A replica must not campaign with former members.
        !is_complete && shard.foreign_entries().all(|it| !it.is_members)
    }

    /// A shard has applied all entries that it can.
    pub(super) fn release_values(&mut self, index: usize) {
        let number = self.keyspace.shards()[index].number();
        self.cold_reads.of_followers.remove(&number);
    }
}
