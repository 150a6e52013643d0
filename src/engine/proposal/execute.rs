//! Commands of a script: each is executed at once, on the keys as the commands before it have left them.

use crate::command::data::{Command, Counted, Many};
use crate::command::encode::Change;
use crate::command::glob::Glob;
use crate::command::op::{Action, Op};
use crate::command::sort::Sort;
use crate::command::stream_id::GroupRead;
use crate::engine::keyspace::{KeyChanges, put_keys};
use crate::slot;
use crate::store::{Store, hyperloglog_ops, lcs, multi_key, sort, stream};
use crate::wire::reply::Reply;

use super::Proposal;

impl Proposal<'_> {
    /// Executes a command in the database `db`: proposes its changes, and replies. [`with_overlay`](Self::with_overlay)
    /// must precede. SCAN and RANDOMKEY do not see the changes before them.
    pub fn execute(&mut self, db: u8, command: &Command<'_>, random: u64, reply: &mut Reply<'_>) {
        self.db = db;
        match command {
            Command::One(op) if op.action.is_write() => {
                if let Some(overlay) = &mut self.overlay {
                    let lookup = |db| self.keyspace.lookup(db, op.key, self.at_ms);
                    overlay.apply(op, lookup, self.at_ms, reply);
                }
                let slot = slot::of_key(op.key);
                self.slots.push(slot);
                self.keyspace.propose(slot, op);
            }
            Command::One(op) => self.read_one(op, reply),
            Command::Many(many) => self.execute_many(many, random, reply),
        }
    }

    /// Whether the latest keys of a shard are known; see [`Shard::has_earlier_terms`].
    ///
    /// [`Shard::has_earlier_terms`]: crate::shard::Shard::has_earlier_terms
    pub fn knows(&self, shard: u16) -> bool {
        self.keyspace.shard(shard).has_earlier_terms()
    }

    /// Number of shards.
    pub fn shard_count(&self) -> u16 {
        self.keyspace.count()
    }

    /// Slots of the changes that were executed, in order.
    pub fn take_slots(&mut self) -> Vec<u16> {
        std::mem::take(&mut self.slots)
    }

    fn read_one(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) {
        let Some(overlay) = &mut self.overlay else {
            return;
        };
        match overlay.below(op.db, op.key) {
            Some(db) => {
                let (changes, action) = (&mut KeyChanges::default(), op.action.clone());
                let command = Command::One(Op { db, action, ..*op });
                (self.keyspace).read(&command, db, self.at_ms, || 0, reply, changes);
            }
            None => {
                overlay.store.apply(op, self.at_ms, reply);
            }
        }
    }

    fn execute_many(&mut self, many: &Many<'_>, random: u64, reply: &mut Reply<'_>) {
        let db = self.db;
        match *many {
            Many::Get { keys } => {
                reply.array(keys.len());
                for key in keys.iter() {
                    let action = Action::GetIfString;
                    self.read_one(&Op { db, key, action }, reply);
                }
            }
            Many::Count { what, keys } => {
                let mut count = 0;
                for key in keys.iter() {
                    if self.exists(db, key) {
                        count += 1;
                        if what == Counted::Del {
                            self.change(db, key, Action::Del);
                        }
                    }
                }
                reply.count(count);
            }
            Many::Lcs { keys, answer } => {
                lcs::reply_to(keys.map(|key| self.lookup(db, key)), answer, reply);
            }
            Many::ReadStreams {
                keys,
                ref after,
                count,
                ..
            } => {
                let streams: Vec<_> = keys.iter().zip(self.entries(keys)).collect();
                stream::read(&streams, after, count, reply);
            }
            Many::ReadGroup(ref read) => self.execute_group_read(read, random, reply),
            Many::Combine(ref combine) if !many.is_write() => {
                multi_key::reply_combined(combine, &self.entries(combine.sources), reply);
            }
            Many::Sort(ref sort) if !many.is_write() => self.read_sorted(sort, reply),
            Many::CountElements { keys } => {
                hyperloglog_ops::reply_to_count(&self.entries(keys), reply);
            }
            Many::Keys { pattern } => put_keys(&self.keys(pattern), reply),
            Many::DbSize => reply.count(self.size()),
            Many::Flush => self.execute_change(&Change::Flush, reply),
            Many::FlushDatabase => self.execute_change(&Change::FlushDatabase(db), reply),
            Many::SwapDatabases { one, other } => {
                self.execute_change(&Change::SwapDatabases(one, other), reply);
            }
            Many::Scan { .. }
            | Many::RandomKey
            | Many::CountKeysInSlot { .. }
            | Many::GetKeysInSlot { .. } => {
                let (command, changes) = (Command::Many(many.clone()), &mut KeyChanges::default());
                (self.keyspace).read(&command, db, self.at_ms, || random, reply, changes);
            }
            Many::Set { .. }
            | Many::Rename { .. }
            | Many::Copy { .. }
            | Many::Move { .. }
            | Many::Restore { .. }
            | Many::BitOp { .. }
            | Many::Combine(_)
            | Many::Sort(_)
            | Many::MoveMember { .. }
            | Many::MoveElement { .. }
            | Many::PopFirst { .. }
            | Many::StoreRange { .. }
            | Many::StorePlaces { .. }
            | Many::MergeElements { .. } => self.add_many(many).reply(0, reply),
        }
    }

    fn read_sorted(&self, sort: &Sort<'_>, reply: &mut Reply<'_>) {
        sort::reply(sort, &|key| self.lookup(self.db, key), self.at_ms, reply);
    }

    fn execute_group_read(&mut self, read: &GroupRead<'_>, random: u64, reply: &mut Reply<'_>) {
        let reads = match self.group_reads(read) {
            Ok(reads) if reads.is_empty() => return reply.nil_array(),
            Ok(reads) => reads,
            Err(text) => return reply.error_bytes(&text),
        };
        stream::begin_streams(reads.len(), reply);
        let db = self.db;
        for (key, action) in reads {
            self.execute(db, &Command::One(Op { db, key, action }), random, reply);
        }
    }

    fn execute_change(&mut self, change: &Change<'_>, reply: &mut Reply<'_>) {
        self.change_all(change);
        self.slots.push(slot::ALL);
        reply.ok();
    }

    /// The keys of the present database that match a pattern.
    fn keys(&self, pattern: &[u8]) -> Vec<Box<[u8]>> {
        let Some(overlay) = &self.overlay else {
            return Vec::new();
        };
        let (db, at_ms) = (self.db, self.at_ms);
        let mut found = match overlay.below[usize::from(db)] {
            Some(below) => self.keyspace.keys(below, pattern, at_ms),
            None => Vec::new(),
        };
        found.retain(|key| !overlay.keys[usize::from(db)].contains(key));
        let glob = Glob::new(pattern);
        if let Some(store) = overlay.store.get(db) {
            store.for_each(at_ms, &mut |key, _| {
                if glob.matches(key) {
                    found.push(key.into());
                }
            });
        }
        found
    }

    /// Number of keys in the present database, as DBSIZE counts them: with expired ones that are not removed.
    fn size(&self) -> usize {
        let Some(overlay) = &self.overlay else {
            return 0;
        };
        let db = self.db;
        let unchanged = overlay.below[usize::from(db)].map_or(0, |below| {
            let changed = overlay.keys[usize::from(db)].iter();
            let changed = changed.filter(|key| self.keyspace.exists(below, key, 0));
            self.keyspace.size(below) - changed.count()
        });
        let store = overlay.store.get(db);
        unchanged + store.map_or(0, Store::len)
    }
}
