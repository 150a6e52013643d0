//! Entries of a snapshot as keys of a Redis dump. A snapshot has a large collection in several parts.

use std::collections::BTreeMap;

use super::Entry;
use super::serialized::value_of;
use super::structures::records::Records;
use crate::command::op::{Encoding, ValueType};
use crate::wire::rdb::Key;
use crate::wire::rdb::value::Value;

/// Bytes in a [`Piece`] of a string.
const STRING_PIECE_BYTES: usize = 4 << 10;

/// A complete entry as a key of a dump, with its expired fields.
pub fn key_of(db: u8, key: &[u8], entry: Entry<'_>) -> Key {
    key_with(db, key, entry.expire_at_ms, value_of(entry, 0, 0))
}

/// A key of a dump with this value.
pub fn key_with(db: u8, key: &[u8], expires_ms: Option<u64>, value: Value) -> Key {
    Key {
        db: db.into(),
        name: key.to_vec(),
        expires_ms: expires_ms.map(|at| i64::try_from(at).unwrap_or(i64::MAX)),
        value,
    }
}

/// Some bytes of a flat value.
pub enum Piece<'v> {
    /// Elements of a collection, or bytes of a string. Consecutive ones form a flat value with the same encoding.
    Elements(&'v [u8]),
    /// A record of a stream that is no entry, or the type of a module's value. All of these form a flat value without
    /// elements.
    State(&'v [u8]),
}

/// Divides a string or a flat collection into short pieces.
pub fn pieces(encoding: Encoding, mut flat: &[u8]) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        if encoding.value_type() == ValueType::String {
            let bytes = flat.split_off(..flat.len().min(STRING_PIECE_BYTES))?;
            return (!bytes.is_empty()).then_some(Piece::Elements(bytes));
        }
        let mut rest = Records(flat);
        let record = rest.next()?;
        let bytes = flat.split_off(..flat.len() - rest.0.len())?;
        let is_state = match encoding {
            Encoding::Stream => !record.starts_with(&[0]),
            Encoding::ModuleTree => record.len() == 1,
            _ => false,
        };
        Some(match is_state {
            true => Piece::State(bytes),
            false => Piece::Elements(bytes),
        })
    })
}

/// Receives a whole entry with its database and its key.
pub type OnWhole<'f> = &'f mut dyn FnMut(u8, &[u8], Entry<'_>);

/// Joins the parts of each key. Between two of them, a snapshot has the keys that were written meanwhile, and any of
/// other databases. It has no other large collection of the same database there.
#[derive(Default)]
pub struct Gatherer {
    /// The last large collection of each database.
    last: BTreeMap<u8, Gathered>,
}

/// A key, and the parts of its value so far.
struct Gathered {
    key: Vec<u8>,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    value: Vec<u8>,
}

impl Gathered {
    fn entry(&self) -> Entry<'_> {
        Entry {
            value: &self.value,
            expire_at_ms: self.expire_at_ms,
            encoding: self.encoding,
            large: None,
            continues: false,
        }
    }

    fn pass(self, db: u8, on_whole: OnWhole<'_>) {
        on_whole(db, &self.key, self.entry());
    }
}

impl Gatherer {
    /// Adds the next entry, and passes on at most one that is complete now.
    ///
    /// # Errors
    /// It continues a collection that has not begun.
    pub fn add(
        &mut self,
        (db, key): (u8, &[u8]),
        entry: Entry<'_>,
        on_whole: OnWhole<'_>,
    ) -> Result<(), &'static str> {
        if entry.continues {
            let last = self.last.get_mut(&db).filter(|it| it.key == key);
            let last =
                last.ok_or("the snapshot has elements of a collection that does not exist")?;
            last.value.extend_from_slice(entry.value);
        } else if entry.encoding.is_tree() {
            let begun = Gathered {
                key: key.to_vec(),
                expire_at_ms: entry.expire_at_ms,
                encoding: entry.encoding,
                value: entry.value.to_vec(),
            };
            if let Some(complete) = self.last.insert(db, begun) {
                complete.pass(db, on_whole);
            }
        } else {
            on_whole(db, key, entry);
        }
        Ok(())
    }

    /// Takes the elements so far of the last large collection of a database, if they are `wanted`. Its entry will have
    /// only the later ones.
    pub fn take_if(&mut self, db: u8, wanted: impl FnOnce(Entry<'_>) -> bool) -> Option<Vec<u8>> {
        let last = self.last.get_mut(&db)?;
        wanted(last.entry()).then(|| std::mem::take(&mut last.value))
    }

    /// Passes on the last entries.
    pub fn finish(&mut self, on_whole: OnWhole<'_>) {
        for (db, last) in std::mem::take(&mut self.last) {
            last.pass(db, on_whole);
        }
    }
}
