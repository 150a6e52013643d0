//! The lookups that count as `keyspace_hits` or `keyspace_misses`, and whose miss is the event `keymiss`: those that
//! Redis makes in order to read. An operation reports its own miss; a command on several keys looks at them itself.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crate::command::conditional::Condition;
use crate::command::data::Many;
use crate::command::op::{Action, BitFieldVerb, Effect, Event, Op, SetAnswer};
use crate::disk::values::name::ValueId;
use crate::store::cold::prefetch::{ColdValue, PinnedValues, READ_COPIES, unreadable_error};
use crate::store::stored_key::StoredKey;
use crate::store::{Entry, working};

use super::Interpreter;

/// The lookups of a command that cannot count them while it holds their results.
#[derive(Default)]
pub(super) struct Deferred {
    /// The error for the first cold value that could not be read.
    failure: RefCell<Option<String>>,
    /// The shards and the ids of the cold values that were read. The stores retain them until the command ends.
    retained: RefCell<BTreeSet<(u16, ValueId)>>,
    /// Their bytes.
    retained_bytes: Cell<usize>,
    reads: Cell<u64>,
    misses: Cell<u64>,
    /// The missed keys, if events are recorded.
    missed: RefCell<Vec<Box<[u8]>>>,
}

impl Interpreter<'_> {
    /// Counts the lookup of an operation before it runs, if it has one.
    #[inline]
    pub(super) fn count_operation(&mut self, op: &Op<'_>) {
        self.changes.reads += u64::from(match &op.action {
            Action::Set(set) => set.answer == SetAnswer::OldValue,
            Action::BitField { ops } => ops.iter().all(|op| op.verb == BitFieldVerb::Get),
            Action::XRevised { action, .. } => counts_as_write(action),
            Action::MemoryUsage { .. } | Action::DebugObject => false,
            Action::Encoding | Action::Frequency | Action::IdleTime | Action::RefCount => {
                self.count_silent_miss(op.key);
                true
            }
            action => !action.is_write() || counts_as_write(action),
        });
    }

    /// A miss of OBJECT is counted, but is no event.
    #[cold]
    fn count_silent_miss(&mut self, key: &[u8]) {
        self.prepare([key]);
        self.changes.misses += u64::from(self.lookup(key).is_none());
    }

    /// Counts the lookups of the keys that a command reads without an operation, and records their use.
    pub(super) fn count_sources(&mut self, many: &Many<'_>) {
        match *many {
            Many::Copy { from, .. }
            | Many::StoreRange { from, .. }
            | Many::StorePlaces { from, .. } => self.count_lookups([from]),
            Many::BitOp { sources: keys, .. }
            | Many::CountElements { keys }
            | Many::MergeElements { keys } => self.count_lookups(keys.iter()),
            Many::Sort(ref sort) => self.keyspace.touch(self.db, sort.key, self.time.at_ms),
            Many::Lcs { keys, .. } => self.count_lookups(keys),
            Many::Combine(ref combine) => self.count_lookups(combine.sources.iter()),
            Many::ModuleMerge(ref merge) => self.count_lookups(merge.sources.iter()),
            // Once for the ids, and once for the entries.
            Many::ReadStreams { keys, .. } => self.count_lookups(keys.iter().chain(keys.iter())),
            Many::ReadGroup(ref read) => {
                self.count_lookups(read.keys.iter().chain(read.keys.iter()));
            }
            Many::If(ref it) if matches!(it.condition, Condition::Matches { .. }) => {
                // SET compares only a value that exists.
                if !matches!(it.action, Action::Set(_)) || self.lookup(it.key).is_some() {
                    self.count_lookups([it.key]);
                }
            }
            Many::Get { .. }
            | Many::Set { .. }
            | Many::SetEx { .. }
            | Many::If(_)
            | Many::Increment(_)
            | Many::ModuleReads { .. }
            | Many::Planned(_)
            | Many::Search(..)
            | Many::Count { .. }
            | Many::Rename { .. }
            | Many::Move { .. }
            | Many::Restore { .. }
            | Many::Migrate(_)
            | Many::MoveMember { .. }
            | Many::MoveElement { .. }
            | Many::PopFirst { .. }
            | Many::Keys { .. }
            | Many::Scan { .. }
            | Many::RandomKey
            | Many::DbSize
            | Many::CountKeysInSlot { .. }
            | Many::GetKeysInSlot { .. }
            | Many::Flush
            | Many::FlushDatabase
            | Many::SwapDatabases { .. } => {}
        }
    }

    /// Counts the lookup of a key that does not exist.
    pub fn count_miss(&mut self, key: &[u8]) {
        self.changes.reads += 1;
        self.changes.add(self.db, key, miss());
    }

    fn count_lookups<'a>(&mut self, keys: impl IntoIterator<Item = &'a [u8]>) {
        for key in keys {
            self.prepare([key]);
            match self.outline(key) {
                Some(_) => {
                    self.changes.reads += 1;
                    self.keyspace.touch(self.db, key, self.time.at_ms);
                }
                None => self.count_miss(key),
            }
        }
    }

    /// Looks a key up, and notes that in `deferred`.
    pub(super) fn lookup_deferred(&self, key: &[u8], deferred: &Deferred) -> Option<Entry<'_>> {
        let stored = self.lookup(key);
        // No check before the command has known this key.
        let mut pinned = PinnedValues::default();
        if let Some(value) = stored.and_then(ColdValue::of) {
            let mut failure = deferred.failure.borrow_mut();
            let id = (self.keyspace.shard_of(key), value.id());
            if failure.is_none() && deferred.retained.borrow_mut().insert(id) {
                let taken = deferred.retained_bytes.get();
                deferred.retained_bytes.set(taken + value.bytes());
                *failure = match working::ask_further((1 + READ_COPIES) * value.bytes(), taken) {
                    Err(text) => Some(text.to_owned()),
                    Ok(()) => (!pinned.add_blocking(&value)).then(|| unreadable_error(key)),
                };
            }
            if failure.is_some() {
                return None;
            }
        }
        let entry = stored.map(StoredKey::read);
        deferred.reads.update(|count| count + 1);
        match (entry, self.changes.recording) {
            (None, true) => deferred.missed.borrow_mut().push(key.into()),
            (None, false) => deferred.misses.update(|count| count + 1),
            (Some(_), _) => {}
        }
        entry
    }

    /// Counts such lookups. Returns the error of the command if one could not read its cold value.
    pub(super) fn count_deferred(&mut self, deferred: Deferred) -> Option<String> {
        self.changes.reads += deferred.reads.get();
        self.changes.misses += deferred.misses.get();
        for key in deferred.missed.into_inner() {
            self.changes.add(self.db, &key, miss());
        }
        deferred.failure.into_inner()
    }
}

fn counts_as_write(action: &Action<'_>) -> bool {
    use Action::{GetDel, GetEx, XAck, XAckDel, XAutoClaim, XClaim};
    matches!(
        action,
        GetDel | GetEx { .. } | XAck { .. } | XAckDel { .. } | XClaim { .. } | XAutoClaim { .. }
    )
}

fn miss() -> Effect {
    let mut effect = Effect::default();
    effect.add(Event::KeyMiss);
    effect
}
