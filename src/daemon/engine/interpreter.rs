//! The interpreter of data commands: it splits each into operations on single keys, executes these, and replies.
//!
//! Every data command of a leader runs here, whatever its origin. The log has the operations that have changed a key,
//! not the command: followers need no other vocabulary, and no key of another shard.
//!
//! - `generic`: strings and keys of any type. `collections`, `streams`: several keys of the other types.
//! - `conditional`: writes whose conditions are decided here, so that the log has plain operations.
//! - `all_keys`: commands on a whole database. `stream_settings`: writes that depend on options of the node.
//! - `lookups`: hits and misses. `remote`: borrowed keys that stay in their lenders. `modules`: module types.

mod all_keys;
pub(crate) mod collections;
mod conditional;
mod generic;
mod lookups;
mod modules;
pub mod remote;
mod search;
mod stream_settings;
pub(crate) mod streams;

use crate::command::data::{Command, Many, Time};
use crate::command::encode::{Change, TransferKind};
use crate::command::op::{Action, Effect, Op};
use crate::pulse;
use crate::store::serialized::value_of;
use crate::store::stored_key::StoredKey;
use crate::store::{Entry, Source, working};
use crate::wire::rdb::write::payload;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::keyspace::{KeyChanges, Keyspace, View};

/// What is the same for all commands of a unit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scope {
    /// The shard that commands on all keys are restricted to.
    pub only: Option<u16>,
    /// What reads see. A unit that may write has the latest view.
    pub view: View,
    /// Whether the unit is a single operation.
    pub is_single: bool,
}

/// Executes commands of one database at one time.
pub struct Interpreter<'k> {
    /// The keys.
    pub keyspace: &'k mut Keyspace,
    /// Receives the effects on them.
    pub changes: &'k mut KeyChanges,
    /// The database.
    pub db: u8,
    /// The time, and a random number.
    pub time: Time,
    /// The scope of the unit.
    pub scope: Scope,
}

/// A key as MIGRATE sends it.
#[derive(PartialEq, Eq)]
pub struct Serialized {
    /// The reply of DUMP.
    pub payload: Vec<u8>,
    /// The expiry.
    pub expire_at_ms: Option<u64>,
}

/// The error reply of a command that has changed nothing and has not replied.
type Failure = &'static str;

/// The error of a call that no leader of `main` makes.
const MALFORMED: Failure = "ERR malformed request from another node";

impl Interpreter<'_> {
    /// Executes a command, and writes exactly one reply.
    #[inline]
    pub fn execute(&mut self, command: &Command<'_>, reply: &mut Reply<'_>) {
        match command {
            Command::One(op) => drop(self.operate(op, reply)),
            Command::Many(many) => self
                .execute_many(many, reply)
                .unwrap_or_else(|text| reply.error(text)),
        }
        self.keyspace.forward();
    }

    /// Whether a key exists.
    pub fn exists(&mut self, key: &[u8]) -> bool {
        self.prepare([key]);
        let exists = self.outline(key).is_some();
        self.keyspace.forward();
        exists
    }

    /// Bytes that [`serialize`](Self::serialize) takes for a key.
    pub fn serialized_bytes(&mut self, key: &[u8]) -> usize {
        self.prepare([key]);
        let bytes = self.entry(key).map_or(0, working::serialized_bytes);
        self.keyspace.forward();
        bytes
    }

    /// The value of a key without the fields that had expired at `at_ms`, and its expiry.
    pub fn serialize(&mut self, key: &[u8], at_ms: u64) -> Option<Serialized> {
        self.prepare([key]);
        let serialized = self.entry(key).map(|entry| Serialized {
            payload: payload(&value_of(entry, at_ms, self.time.ahead_ms)),
            expire_at_ms: entry.expire_at_ms,
        });
        self.keyspace.forward();
        serialized
    }

    /// Executes an operation on one key.
    #[inline]
    fn operate(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) -> Effect {
        pulse::tick(1);
        match op.action {
            Action::XRevised { .. } => self.operate_with_settings(op, reply),
            _ if self.keyspace.streams.idempotency.is_some() => {
                self.operate_with_settings(op, reply)
            }
            _ => self.apply(op, reply),
        }
    }

    /// The same, as the operation is.
    #[inline]
    fn apply(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) -> Effect {
        self.apply_from(op, None, reply)
    }

    /// The same for a value within `source`, which the store then need not copy.
    #[inline]
    fn apply_from(
        &mut self,
        op: &Op<'_>,
        source: Option<Source<'_>>,
        reply: &mut Reply<'_>,
    ) -> Effect {
        if self.needs_lender(op) {
            return self.call_operation(op, reply);
        }
        if self.changes.records_fields {
            return self.operate_with_fields(op, reply);
        }
        let (at_ms, is_single) = (self.time.at_ms, self.scope.is_single);
        self.count_operation(op);
        let effect = if op.action.is_write() {
            let (index, logged) = (self.keyspace.index_of_key(op.key), self.keyspace.logged());
            let effect = self
                .keyspace
                .write(index, at_ms, |shard, at| match is_single {
                    true => shard.execute_alone(op, at, reply),
                    false => shard.execute_from(op, source, at, reply),
                });
            if self.keyspace.logged() == logged {
                self.keyspace.see(index, op.db, op.key);
            } else if let Some(mut remote) = self.keyspace.remote() {
                remote.replace(op.db, op.key);
            }
            effect
        } else {
            self.keyspace.read(op, self.scope.view, at_ms, reply)
        };
        self.changes.add(op.db, op.key, effect);
        effect
    }

    /// Executes an operation, and records the names of the hash fields that it changes.
    #[cold]
    fn operate_with_fields(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) -> Effect {
        let number = self.keyspace.shard_of(op.key);
        let first = self.changes.begin_fields(self.keyspace.shard_mut(number));
        self.changes.records_fields = false;
        let effect = self.apply(op, reply);
        self.changes.records_fields = true;
        self.changes
            .end_fields(self.keyspace.shard_mut(number), first);
        effect
    }

    /// Executes an operation on a key of the database `db`, without a reply.
    fn operate_in(&mut self, db: u8, key: &[u8], action: Action<'_>) -> Effect {
        self.operate(
            &Op { db, key, action },
            // An empty buffer would be reallocated.
            &mut Reply::discarded(&mut Vec::with_capacity(32)),
        )
    }

    /// Executes an operation on a key of the present database, without a reply.
    fn change(&mut self, key: &[u8], action: Action<'_>) -> Effect {
        self.operate_in(self.db, key, action)
    }

    /// Must precede a [`lookup`](Self::lookup) in a command that only reads.
    fn prepare<'a>(&mut self, keys: impl IntoIterator<Item = &'a [u8]>) {
        if self.scope.view == View::Committed && self.keyspace.has_uncommitted() {
            keys.into_iter()
                .for_each(|key| self.keyspace.rewind(self.db, key));
        }
    }

    /// Must precede a read of keys that the command does not name.
    fn prepare_all(&mut self) {
        match self.scope.view {
            View::Committed => self
                .keyspace
                .rewind_all(self.keyspace.range_of(self.scope.only)),
            View::Latest => self.keyspace.see_all(),
        }
    }

    fn lookup(&self, key: &[u8]) -> Option<StoredKey<'_>> {
        self.keyspace.lookup(self.db, key, self.time.at_ms)
    }

    /// As [`lookup`](Self::lookup), with the value.
    fn entry(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.lookup(key).map(StoredKey::read)
    }

    /// As [`lookup`](Self::lookup), for a command that needs only the type and the expiry.
    fn outline(&self, key: &[u8]) -> Option<StoredKey<'_>> {
        self.keyspace.outline(self.db, key, self.time.at_ms)
    }

    fn entries(&mut self, keys: Args<'_>) -> Vec<Option<Entry<'_>>> {
        self.prepare(keys.iter());
        keys.iter().map(|key| self.entry(key)).collect()
    }

#[rustfmt::skip]
    fn execute_many(&mut self, many: &Many<'_>, reply: &mut Reply<'_>) -> Result<(), Failure> {
    let db = self.db;
    self.count_sources(many);
    match *many {
        Many::Get { keys } => self.get(keys, reply),
        Many::Set { pairs, only_if_none_exists } => self.set(pairs, only_if_none_exists, reply),
        Many::SetEx { pairs, condition, expiry } => reply.int(self.set_all(pairs, condition, expiry).into()),
        Many::If(ref conditional) => self.run_if(conditional, reply)?,
        Many::Increment(ref increment) => self.increment(increment, reply)?,
        Many::ModuleReads { keys, call } => self.read_modules(keys, call, reply),
        Many::Planned(planned) => self.write_planned(planned, reply).unwrap_or_else(|text| reply.error(&text)),
        Many::ModuleMerge(ref merge) => self.merge_modules(merge).map(|()| reply.ok())?,
        Many::Count { what, keys } => reply.count(self.count(what, keys)),
        Many::Rename { from, to, only_if_absent } => self.rename(from, to, only_if_absent, reply)?,
        Many::Copy { from, to, to_db, replace } => {
            reply.int(self.transfer(TransferKind::Copy, from, (to_db, to), replace).into());
        }
        Many::Move { key, to_db } => reply.int(self.transfer(TransferKind::Move, key, (to_db, key), false).into()),
        Many::Restore { key, payload, expire_at_ms, ahead_ms, replace, idle_seconds, frequency } => {
            self.restore(key, (payload, ahead_ms), expire_at_ms, replace)?;
            self.keyspace.set_usage(db, key, (idle_seconds, frequency), self.time.at_ms);
            reply.ok();
        }
        Many::Migrate(_) | Many::Search(..) => return Err("ERR Command not allowed inside a transaction"),
        Many::BitOp { operator, destination, sources } => reply.count(self.bit_op(operator, destination, sources)?),
        Many::Lcs { keys, answer } => self.lcs(keys, answer, reply),
        Many::CountElements { keys } => self.count_elements(keys, reply),
        Many::MergeElements { keys } => self.merge_elements(keys).map(|()| reply.ok())?,
        Many::Combine(ref combine) => self.combine(combine, reply)?,
        Many::Sort(ref sort) => self.sort(sort, reply)?,
        Many::MoveMember { from, to, member } => reply.int(self.move_member(from, to, member)?.into()),
        Many::MoveElement { from, to, from_end, to_end, timeout_ms: _ } => {
            self.move_element([from, to], [from_end, to_end], reply)?;
        }
        Many::PopFirst { keys, pop, count, timeout_ms: _ } => self.pop_first(keys, pop, count, reply)?,
        Many::StoreRange { to, .. } | Many::StorePlaces { to, .. } => {
            let (value, event) = self.selected(many)?;
            reply.count(self.store(to, &value, event)?);
        }
        Many::ReadStreams { keys, ref after, count, timeout_ms: _ } => self.read_streams(keys, after, count, reply),
        Many::ReadGroup(ref read) => self.read_group(read, reply),
        Many::Keys { pattern } => self.keys(pattern, reply),
        Many::Scan { cursor, pattern, count, of_type, slot } => self.scan(cursor, (pattern, of_type, slot), count, reply),
        Many::RandomKey => self.random_key(reply),
        Many::DbSize => reply.count(self.size()),
        Many::CountKeysInSlot { slot } => reply.count(self.keys_of_slot(slot, usize::MAX).len()),
        Many::GetKeysInSlot { slot, count } => super::keyspace::put_keys(&self.keys_of_slot(slot, count), reply),
        Many::Flush => self.change_all(&Change::Flush, reply),
        Many::FlushDatabase => self.change_all(&Change::FlushDatabase(db), reply),
        Many::SwapDatabases { one, other } => self.change_all(&Change::SwapDatabases(one, other), reply),
    }
    Ok(())
}
}
