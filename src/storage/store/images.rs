//! Images: the state of keys as operations of the log, with which a [loan](crate::loan) hands them to another shard.

mod listing;
mod lock_time;

use std::collections::BTreeSet;

use super::Entry;
use super::databases::Databases;
use super::stored_key::StoredKey;
use crate::command::codec::Key;
use crate::command::encode;
use crate::command::loan::{Claim, Extent};
use crate::command::op::{Action, Encoding, Event, Op, ValueType};
use crate::command::remote::Queries;
use crate::testing::buggify::{self, Size};

/// What each key of a listing counts for in the size of a loan, in bytes.
const LISTED_BYTES: usize = 64;
/// A larger key is [remote](crate::command::remote), and a larger listing is partial. Copying so many bytes takes about
/// as much CPU time as two further rounds.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// Appends the operation that gives a key this state.
pub fn put(db: u8, key: &[u8], entry: Option<Entry<'_>>, out: &mut Vec<u8>) {
    let value = entry.map(|entry| entry.flat()).unwrap_or_default();
    let action = entry.map_or(Action::Del, |entry| Action::Put {
        event: Event::Restore,
        encoding: entry.encoding,
        value: &value,
        expire_at_ms: entry.expire_at_ms,
    });
    encode::encode_op(&Op { db, key, action }, out);
}

/// The shortest entry with the same type and expiry, for a unit that does not read the value.
pub(super) fn placeholder(stored: StoredKey<'_>) -> Entry<'_> {
    let (encoding, value): (_, &[u8]) = match stored.value_type() {
        ValueType::String => (Encoding::Plain, &[]),
        ValueType::List => (Encoding::ListFlat, &[0]),
        ValueType::Set => (Encoding::SetFlat, &[0]),
        ValueType::SortedSet => (Encoding::SortedSetFlat, &[1, 0]),
        ValueType::Hash => (Encoding::HashFlat, &[1, 0]),
        ValueType::Stream => (Encoding::Stream, &[]),
        ValueType::Module => (
            Encoding::ModuleBytes,
            stored.module_head().unwrap_or_default(),
        ),
    };
    Entry {
        value,
        encoding,
        expire_at_ms: stored.expire_at_ms,
        large: None,
        continues: false,
    }
}

/// The keys of a claim in one shard at one time.
pub struct Lent<'a> {
    /// The store of the shard.
    pub store: &'a Databases,
    /// The claim.
    pub claim: &'a Claim,
    /// Its keys whose values the unit does not read.
    pub unread: &'a BTreeSet<Key>,
    /// The queries of the unit; `None` if it needs all images.
    pub queries: Option<&'a Queries>,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
}

impl Lent<'_> {
    /// The named keys that exist, with their databases.
    pub fn stored(&self) -> impl Iterator<Item = (u8, &[u8], StoredKey<'_>)> {
        self.store.iter().flat_map(move |(db, store)| {
            let keys = self.claim.keys.iter();
            keys.filter_map(move |key| Some((db, &key[..], store.lookup(key, self.at_ms)?)))
        })
    }

    /// Whether a named key stays in its shard, where its operations are executed.
    pub fn is_remote(&self, key: &[u8], stored: StoredKey<'_>) -> bool {
        self.queries.is_some_and(|it| !it.images.contains(key))
            && stored.remote_bytes() > buggify::size(Size::LentKey, COPIED_BYTES_MAX)
    }

    /// Whether a placeholder can stand for a named key. That of a hash would not expire with its last field.
    pub fn is_unread(&self, key: &[u8], stored: StoredKey<'_>) -> bool {
        self.unread.contains(key) && !stored.encoding.has_expiring_fields()
    }

    /// The named keys that are remote, with their databases.
    pub fn remote(&self) -> impl Iterator<Item = (u8, &[u8], StoredKey<'_>)> {
        self.stored().filter(|it| self.is_remote(it.1, it.2))
    }

    /// The named keys that exist, with their databases. Those whose values are not copied have placeholders.
    pub fn named(&self) -> impl Iterator<Item = (u8, &[u8], StoredKey<'_>)> {
        self.stored().map(|(db, key, stored)| {
            match self.is_unread(key, stored) || self.is_remote(key, stored) {
                true => (db, key, placeholder(stored).into()),
                false => (db, key, stored),
            }
        })
    }

    /// Whether the unit lists keys, and gets only those that it [selects](Self::select).
    pub fn is_selective(&self) -> bool {
        self.claim.extent == Extent::Listing
            && self.queries.is_some()
            && LISTED_BYTES * self.store.len() > buggify::size(Size::LentKey, COPIED_BYTES_MAX)
    }

    fn lists_all(&self) -> bool {
        self.claim.extent == Extent::Listing && !self.is_selective()
    }

    /// An estimate of the length of the [images](Self::images), which reads no value.
    pub fn bytes(&self) -> usize {
        let named = self
            .named()
            .map(|(_, key, it)| key.len() + it.image_bytes());
        named.sum::<usize>() + usize::from(self.lists_all()) * LISTED_BYTES * self.store.len()
    }

    /// The operations that create these keys in an empty store.
    pub fn images(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.lists_all() {
            self.store.for_each(self.at_ms, &mut |db, key, stored| {
                put(db, key, Some(placeholder(stored)), &mut out);
            });
        }
        for (db, key, stored) in self.named() {
            put(db, key, Some(stored.read()), &mut out);
        }
        out
    }
}
