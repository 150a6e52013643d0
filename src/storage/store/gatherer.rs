//! Entries of a snapshot as keys of a Redis dump. A snapshot has a large collection in several parts.

use super::Entry;
use super::serialized::value_of;
use crate::command::op::Encoding;
use crate::wire::rdb::Key;

/// A complete entry as a key of a dump, with its expired fields.
pub fn key_of(db: u8, key: &[u8], entry: Entry<'_>) -> Key {
    let expires_ms = entry.expire_at_ms;
    Key {
        db: db.into(),
        name: key.to_vec(),
        expires_ms: expires_ms.map(|at| i64::try_from(at).unwrap_or(i64::MAX)),
        value: value_of(entry, 0, 0),
    }
}

/// Joins the parts of each key.
#[derive(Default)]
pub struct Gatherer {
    last: Option<Gathered>,
}

/// A key, and the parts of its value so far.
struct Gathered {
    db: u8,
    key: Vec<u8>,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    value: Vec<u8>,
}

impl Gatherer {
    /// Adds the next entry. Returns the previous key if that is complete now.
    pub fn add(&mut self, db: u8, key: &[u8], entry: Entry<'_>) -> Option<Key> {
        if let Some(last) = self.last.as_mut().filter(|_| entry.continues) {
            last.value.extend_from_slice(entry.value);
            return None;
        }
        let complete = self.finish();
        self.last = Some(Gathered {
            db,
            key: key.to_vec(),
            expire_at_ms: entry.expire_at_ms,
            encoding: entry.encoding,
            value: entry.value.to_vec(),
        });
        complete
    }

    /// Returns the last key.
    pub fn finish(&mut self) -> Option<Key> {
        let last = self.last.take()?;
        let entry = Entry {
            value: &last.value,
            expire_at_ms: last.expire_at_ms,
            encoding: last.encoding,
            large: None,
            continues: false,
        };
        Some(key_of(last.db, &last.key, entry))
    }
}
