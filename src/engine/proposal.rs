//! From a command that writes to changes in the log.
//!
//! | command | changes | decided |
//! |---|---|---|
//! | on one key | one | when it is applied |
//! | MSET, DEL, UNLINK, FLUSHALL | one for each key or shard | when they are applied |
//! | MSETNX, RENAME, COPY, BITOP | depend on the present values | when they are proposed, under latches |
//!
//! Within a transaction, a command that is decided when it is proposed must see the effect of the commands before it.
//! The changes of the transaction are then also made in an [`Overlay`], a small store with copies of the keys involved.

mod collections;
mod execute;

use std::borrow::Cow;

use crate::command::data::{BitOperator, Command, Counted, Many};
use crate::command::encode::Change;
use crate::command::op::{Action, Encoding, Event, Op, Set, SetAnswer, SetExpiry};
use crate::command::spec::{CommandSpec, flag};
use crate::shared::Shared;
use crate::slot;
use crate::store::{Entry, HashSeed, WRONG_TYPE};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::batches::{Changes, ChangesAnswer, PendingWork};
use super::keyspace::Keyspace;
use super::overlay::Overlay;

/// Whether the changes of a command depend on keys that it does not change one by one. No change to its keys may be
/// pending when it is proposed.
pub fn reads_before_write(command: &Command<'_>) -> bool {
    match command {
        Command::One(_) => false,
        Command::Many(many) => matches!(
            many,
            Many::Rename { .. }
                | Many::Copy { .. }
                | Many::Move { .. }
                | Many::Restore { .. }
                | Many::BitOp { .. }
                | Many::MoveMember { .. }
                | Many::MoveElement { .. }
                | Many::PopFirst { .. }
                | Many::StoreRange { .. }
                | Many::StorePlaces { .. }
                | Many::MergeElements { .. }
                | Many::ReadGroup(_)
                | Many::ReadStreams { .. }
                | Many::Combine(_)
                | Many::Sort(_)
                | Many::Set {
                    only_if_none_exists: true,
                    ..
                }
        ),
    }
}

/// What a write takes, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// A few bytes of the log.
    Little,
    /// A whole value in the log: RENAME and MOVE.
    Log,
    /// More memory.
    Memory,
}

impl Space {
    /// All variants in order.
    pub const ALL: [Space; 3] = [Space::Little, Space::Log, Space::Memory];

    /// What a command takes.
    pub fn of(spec: &CommandSpec, command: Option<&Command<'_>>) -> Space {
        match command {
            _ if spec.is(flag::DENYOOM) => Space::Memory,
            Some(Command::Many(Many::Rename { .. } | Many::Move { .. })) => Space::Log,
            _ => Space::Little,
        }
    }
}

/// Whether a command answers `OK` whatever its keys hold.
pub fn always_answers_ok(command: &Command<'_>) -> bool {
    match command {
        Command::One(op) => {
            matches!(&op.action, Action::Set(set) if set.condition.is_none() && set.answer == SetAnswer::Ok)
        }
        Command::Many(many) => matches!(
            many,
            Many::Flush
                | Many::FlushDatabase
                | Many::SwapDatabases { .. }
                | Many::Set {
                    only_if_none_exists: false,
                    ..
                }
        ),
    }
}

/// What RENAME, COPY and MOVE give another key.
struct Content {
    value: Shared,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
}

/// Adds the changes of commands to the open entries of the shards.
pub struct Proposal<'k> {
    keyspace: &'k mut Keyspace,
    /// The database of the present command.
    db: u8,
    at_ms: u64,
    /// The shard that the commands are restricted to.
    only: Option<u16>,
    /// For a transaction with a command that [reads before it writes](reads_before_write).
    overlay: Option<Box<Overlay>>,
    /// The combined values of a BITOP, if they are known.
    combined: Option<&'k [u8]>,
    /// Slots of the changes of the present command.
    slots: Vec<u16>,
}

impl<'k> Proposal<'k> {
    /// A proposal of commands as of `at_ms`; commands on all keys are restricted to the shard `only`.
    pub fn new(keyspace: &'k mut Keyspace, at_ms: u64, only: Option<u16>) -> Self {
        Proposal {
            keyspace,
            db: 0,
            at_ms,
            only,
            overlay: None,
            combined: None,
            slots: Vec::new(),
        }
    }

    /// Lets each command see the changes of the commands before it. `seed` is the node's hash seed: a client that knew
    /// the seed could choose keys that collide.
    pub fn with_overlay(mut self, seed: HashSeed) -> Self {
        let spare = self.keyspace.spare_overlay().take();
        self.overlay = spare.or_else(|| Some(Box::new(Overlay::new(seed))));
        self
    }

    /// Sets the result of [`combine`] for the values of a BITOP.
    pub fn with_combined(mut self, combined: Option<&'k [u8]>) -> Self {
        self.combined = combined;
        self
    }

    /// Bytes proposed since the last batch.
    pub fn open_bytes(&self) -> usize {
        self.keyspace.open_bytes()
    }

    /// Proposes a command of a client that uses the database `db`. Returns what remains to be done when its changes are
    /// committed.
    pub fn add(&mut self, db: u8, command: &Command<'_>) -> PendingWork {
        self.db = db;
        let many = match command {
            Command::One(op) => {
                self.record(op);
                let slot = slot::of_key(op.key);
                self.keyspace.propose(slot, op);
                return PendingWork::Change { slot };
            }
            Command::Many(Many::Flush) => return self.change_all(&Change::Flush),
            Command::Many(Many::FlushDatabase) => {
                return self.change_all(&Change::FlushDatabase(db));
            }
            &Command::Many(Many::SwapDatabases { one, other }) => {
                return self.change_all(&Change::SwapDatabases(one, other));
            }
            Command::Many(many) => many,
        };
        let answer = self.add_many(many);
        PendingWork::Changes(Box::new(Changes {
            slots: std::mem::take(&mut self.slots),
            answer,
            kept: None,
        }))
    }

    /// Proposes a change without a key.
    fn change_all(&mut self, change: &Change<'_>) -> PendingWork {
        self.keyspace.propose_change(self.only, change);
        if let Some(overlay) = &mut self.overlay {
            overlay.change_all(change);
        }
        PendingWork::Flush(self.only)
    }

    fn add_many(&mut self, many: &Many<'_>) -> ChangesAnswer {
        match *many {
            Many::Set {
                pairs,
                only_if_none_exists,
            } => self.set(pairs, only_if_none_exists),
            Many::Count {
                what: Counted::Del,
                keys,
            } => self.delete(keys),
            Many::Rename {
                from,
                to,
                only_if_absent,
            } => self.rename(from, to, only_if_absent),
            Many::Copy {
                from,
                to,
                to_db,
                replace,
            } => self.copy(from, (to_db, to), replace),
            Many::Move { key, to_db } => self.move_key(key, to_db),
            Many::Restore {
                key,
                payload,
                expire_at_ms,
                ahead_ms,
                replace,
            } => self.restore(key, (payload, ahead_ms), expire_at_ms, replace),
            Many::BitOp {
                operator,
                destination,
                sources,
            } => self.bit_op(operator, destination, sources),
            Many::MergeElements { keys } => self.merge_elements(keys),
            Many::Combine(ref combine) => self.combine(combine),
            Many::Sort(ref sort) => self.sort(sort),
            Many::ReadGroup(ref read) => self.read_group(read),
            Many::MoveMember { from, to, member } => self.move_member(from, to, member),
            Many::MoveElement {
                from,
                to,
                from_end,
                to_end,
                timeout_ms: _,
            } => self.move_element([from, to], [from_end, to_end]),
            Many::PopFirst {
                keys, pop, count, ..
            } => self.pop_first(keys, pop, count),
            Many::StoreRange {
                from,
                to,
                range,
                page,
            } => self.store_range(from, to, range, page),
            Many::StorePlaces {
                from,
                to,
                ref search,
                with_distances,
                is_search,
            } => {
                let event = match is_search {
                    true => Event::GeoSearchStore,
                    false => Event::GeoRadiusStore,
                };
                self.store_places(from, to, (search, with_distances), event)
            }
            _ => unreachable!("commands that read are not proposed"),
        }
    }

    fn delete(&mut self, keys: Args<'_>) -> ChangesAnswer {
        let db = self.db;
        keys.iter()
            .for_each(|key| self.change(db, key, Action::Del));
        ChangesAnswer::Deleted
    }

    fn change(&mut self, db: u8, key: &[u8], action: Action<'_>) {
        let op = Op { db, key, action };
        self.record(&op);
        let slot = slot::of_key(key);
        self.slots.push(slot);
        self.keyspace.propose(slot, &op);
    }

    /// Makes a change visible to the following commands of the same transaction.
    fn record(&mut self, op: &Op<'_>) {
        if let Some(overlay) = &mut self.overlay {
            let mut unread = Vec::new();
            let mut reply = Reply::discarded(&mut unread);
            let lookup = |db| self.keyspace.lookup(db, op.key, self.at_ms);
            overlay.apply(op, lookup, self.at_ms, &mut reply);
        }
    }

    /// The entry of a key as it will be when this command is applied.
    fn lookup(&self, db: u8, key: &[u8]) -> Option<Entry<'_>> {
        match &self.overlay {
            Some(overlay) => match overlay.below(db, key) {
                Some(below) => self.keyspace.lookup(below, key, self.at_ms),
                None => overlay.store.lookup(db, key, self.at_ms),
            },
            None => self.keyspace.lookup(db, key, self.at_ms),
        }
    }

    /// The content of a key.
    fn take_reference(&mut self, key: &[u8]) -> Option<Content> {
        let (db, at_ms) = (self.db, self.at_ms);
        let entry = self.lookup(db, key)?;
        let (expire_at_ms, encoding) = (entry.expire_at_ms, entry.encoding);
        let value = match &mut self.overlay {
            Some(overlay) => match overlay.below(db, key) {
                Some(below) => self.keyspace.share(below, key, at_ms),
                None => overlay.store.share(db, key, at_ms),
            },
            None => self.keyspace.share(db, key, at_ms),
        };
        Some(Content {
            value: value?,
            expire_at_ms,
            encoding,
        })
    }

    /// Gives a key this content.
    fn put(&mut self, db: u8, key: &[u8], content: &Content, event: Event) {
        let put = Action::Put {
            value: &content.value,
            expire_at_ms: content.expire_at_ms,
            encoding: content.encoding,
            event,
        };
        self.change(db, key, put);
    }

    /// Whether a key exists after the changes so far.
    pub fn exists(&self, db: u8, key: &[u8]) -> bool {
        self.lookup(db, key).is_some()
    }

    fn set(&mut self, pairs: Args<'_>, only_if_none_exists: bool) -> ChangesAnswer {
        let mut keys = pairs.iter().step_by(2);
        let db = self.db;
        if only_if_none_exists && keys.any(|key| self.exists(db, key)) {
            return ChangesAnswer::Int(0);
        }
        for (key, value) in pairs.iter().step_by(2).zip(pairs.iter().skip(1).step_by(2)) {
            let set = Set {
                value,
                expiry: SetExpiry::Clear,
                condition: None,
                answer: SetAnswer::Silent,
            };
            self.change(db, key, Action::Set(set));
        }
        match only_if_none_exists {
            true => ChangesAnswer::Int(1),
            false => ChangesAnswer::Ok,
        }
    }

    fn rename(&mut self, from: &[u8], to: &[u8], only_if_absent: bool) -> ChangesAnswer {
        let Some(content) = self.take_reference(from) else {
            return ChangesAnswer::Error("ERR no such key".to_owned());
        };
        let db = self.db;
        if only_if_absent && self.exists(db, to) {
            return ChangesAnswer::Int(0);
        }
        if from != to {
            let event = Event::RenameFrom;
            self.change(db, from, Action::Remove { event });
            self.put(db, to, &content, Event::RenameTo);
        }
        match only_if_absent {
            true => ChangesAnswer::Int(1),
            false => ChangesAnswer::Ok,
        }
    }

    fn copy(&mut self, from: &[u8], (db, to): (u8, &[u8]), replace: bool) -> ChangesAnswer {
        let Some(content) = self.take_reference(from) else {
            return ChangesAnswer::Int(0);
        };
        if !replace && self.exists(db, to) {
            return ChangesAnswer::Int(0);
        }
        self.put(db, to, &content, Event::CopyTo);
        ChangesAnswer::Int(1)
    }

    fn move_key(&mut self, key: &[u8], to_db: u8) -> ChangesAnswer {
        let db = self.db;
        let Some(content) = self.take_reference(key) else {
            return ChangesAnswer::Int(0);
        };
        if self.exists(to_db, key) {
            return ChangesAnswer::Int(0);
        }
        let event = Event::MoveFrom;
        self.change(db, key, Action::Remove { event });
        self.put(to_db, key, &content, Event::MoveTo);
        ChangesAnswer::Int(1)
    }

    fn bit_op(&mut self, operator: BitOperator, to: &[u8], sources: Args<'_>) -> ChangesAnswer {
        let entries = self.entries(sources);
        if entries
            .iter()
            .flatten()
            .any(|entry| entry.string().is_none())
        {
            return ChangesAnswer::Error(WRONG_TYPE.to_owned());
        }
        let combined = match self.combined {
            Some(combined) => Cow::Borrowed(combined),
            None => {
                let values = entries.into_iter();
                let values = values.map(|entry| entry.map_or(&[][..], |entry| entry.value));
                let values: Vec<&[u8]> = values.collect();
                Cow::Owned(combine(operator, &values))
            }
        };
        let action = match combined.is_empty() {
            true => Action::Del,
            false => Action::Put {
                value: &combined,
                expire_at_ms: None,
                encoding: Encoding::Raw,
                event: Event::Set,
            },
        };
        self.change(self.db, to, action);
        ChangesAnswer::Int(combined.len() as i64)
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        if let Some(mut overlay) = self.overlay.take() {
            overlay.reset();
            *self.keyspace.spare_overlay() = Some(overlay);
        }
    }
}

/// The bytes of `values` combined; shorter values are padded with zero bytes.
pub fn combine(operator: BitOperator, values: &[&[u8]]) -> Vec<u8> {
    let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
    let mut combined = Vec::with_capacity(len);
    combined.extend_from_slice(values.first().copied().unwrap_or_default());
    combined.resize(len, 0);
    if operator == BitOperator::Not {
        combined.iter_mut().for_each(|byte| *byte = !*byte);
    }
    for value in values.iter().skip(1) {
        let (overlap, rest) = combined.split_at_mut(value.len());
        let pairs = overlap.iter_mut().zip(*value);
        match operator {
            BitOperator::And => {
                pairs.for_each(|(byte, other)| *byte &= other);
                rest.fill(0);
            }
            BitOperator::Or => pairs.for_each(|(byte, other)| *byte |= other),
            BitOperator::Xor => pairs.for_each(|(byte, other)| *byte ^= other),
            BitOperator::Not => unreachable!("NOT takes one value"),
        }
    }
    combined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_different_lengths_are_padded_with_zeros() {
        let (long, short): (&[u8], &[u8]) = (b"\xff\x0f\x01", b"\x0f");
        for (operator, pair, expected) in [
            (BitOperator::And, [long, short], &[0x0f, 0, 0][..]),
            (BitOperator::And, [short, long], &[0x0f, 0, 0]),
            (BitOperator::Or, [short, long], &[0xff, 0x0f, 1]),
            (BitOperator::Xor, [long, short], &[0xf0, 0x0f, 1]),
            (BitOperator::Or, [b"", b""], b""),
        ] {
            assert_eq!(combine(operator, &pair), expected);
        }
        assert_eq!(combine(BitOperator::Not, &[short]), [0xf0]);
    }
}
