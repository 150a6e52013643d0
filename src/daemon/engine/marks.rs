//! The keys that have changed since a client's mark, and their values at one moment.
//!
//! `marline export` reads keys one after the other. With these values, they form a state that has existed.

use std::collections::{BTreeMap, BTreeSet};

use super::keyspace::{DbKey, Keyspace, View};
use crate::command::codec::Encoded;
use crate::command::data::Time;
use crate::command::encode::{self, Change};
use crate::command::loan::{self, Record};
use crate::command::op::{Action, Op, TtlForm};
use crate::compact::CollectMap;
use crate::store::stored_key::StoredKey;
use crate::wire::reply::Reply;

/// The most that the keys of a mark and their values may take: other clients wait while they are read.
const BYTES_MAX: usize = 8 << 20;
/// What a key counts besides its name and value.
const KEY_BYTES: usize = 128;

/// The changes since a mark.
pub struct Marked {
    /// The shards that this node has led at the mark, with their terms. Only a leader applies every entry.
    terms: BTreeMap<u16, u64>,
    keys: BTreeSet<DbKey>,
    /// Above the limit, `keys` is incomplete.
    bytes: usize,
}

impl Marked {
    /// Sets a mark.
    pub fn new(keyspace: &Keyspace) -> Marked {
        let led = (0..keyspace.count()).filter(|&it| keyspace.is_leader(it));
        let terms = led.map(|it| (it, keyspace.term(it))).collect_map();
        Marked {
            terms,
            keys: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// The shards whose changes it has.
    pub fn shards(&self) -> impl Iterator<Item = u16> {
        self.terms.keys().copied()
    }

    /// Adds the keys of a committed entry.
    pub(super) fn on_applied(&mut self, shard: u16, changes: &[u8]) {
        if !self.terms.contains_key(&shard) || self.bytes > BYTES_MAX {
            return;
        }
        let mut has_piece = false;
        for change in encode::changes(changes) {
            match change {
                // The keys of a copied bundle arrive without operations, so their changes are unknown.
                Change::Loan(record) if loan::is_of_move(record) => match Record::decode(record) {
                    Ok(Record::Piece(..)) => has_piece = true,
                    Ok(Record::Mark(None)) if has_piece => self.bytes = usize::MAX,
                    _ => {}
                },
                Change::One(op) => self.add((op.db, op.key)),
                Change::Transfer(it) => [it.from, it.to].into_iter().for_each(|key| self.add(key)),
                _ if change.is_bookkeeping() => {}
                _ => self.bytes = usize::MAX,
            }
        }
    }

    fn add(&mut self, (db, key): (u8, &[u8])) {
        if self.bytes <= BYTES_MAX && self.keys.insert((db, key.into())) {
            self.bytes += KEY_BYTES + key.len();
        }
    }

    /// Whether this node has led its shards ever since.
    pub fn is_valid(&self, keyspace: &Keyspace) -> bool {
        self.terms
            .iter()
            .all(|(&shard, &term)| keyspace.is_leader(shard) && keyspace.term(shard) == term)
    }

    /// Replies with its shards, and then for each key with its database, name, DUMP and PEXPIRETIME in the
    /// committed state, also if it is lent. Returns false instead if that is too much.
    pub fn put(&self, time: Time, keyspace: &mut Keyspace, reply: &mut Reply<'_>) -> bool {
        // The mark at its new owner has a key that has moved away.
        let keys: Vec<&DbKey> = self
            .keys
            .iter()
            .filter(|it| self.terms.contains_key(&keyspace.shard_of(&it.1)))
            .collect();
        let size = |(db, key): &&DbKey| {
            keyspace.rewind(*db, key);
            let bytes = keyspace
                .shard(keyspace.shard_of(key))
                .lookup(*db, key, time.at_ms)
                .map_or(0, StoredKey::image_bytes);
            keyspace.forward();
            bytes
        };
        let bytes: usize = keys.iter().map(size).sum();
        if self.bytes.saturating_add(bytes) > BYTES_MAX {
            return false;
        }
        reply.array(1 + keys.len());
        reply.array(self.terms.len());
        self.shards().for_each(|shard| reply.int(shard.into()));
        for &(db, ref key) in keys {
            reply.array(4);
            reply.int(db.into());
            reply.bulk(key);
            let ahead_ms = time.ahead_ms;
            for action in [
                Action::Dump { ahead_ms },
                Action::Ttl {
                    form: TtlForm::UnixMilliseconds { ahead_ms },
                },
            ] {
                keyspace.read(&Op { db, key, action }, View::Committed, time.at_ms, reply);
                keyspace.forward();
            }
        }
        true
    }
}
