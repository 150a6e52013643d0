//! The result of a lookup: the type, the size and the expiry of a key.
//!
//! The value needs a second call, [`StoredKey::read`], which waits for the disk if it is [cold](super::cold). Commands
//! such as DEL, EXPIRE and TYPE do not call it.

use super::cold::prefetch::{ColdValue, PinnedValues};
use super::cold::reader::ColdReader;
use super::cold::stub::Stub;
use super::structures::large::Large;
use super::types::field_expiry::FieldTimes;
use super::{Entry, is_expired};
use crate::command::modules::ModuleType;
use crate::command::op::{Encoding, ValueType};

/// A key in a store.
#[derive(Clone, Copy)]
pub struct StoredKey<'a> {
    /// Unix milliseconds after which the key is expired.
    pub expire_at_ms: Option<u64>,
    /// The type of the value, and how it was made, for `OBJECT ENCODING`.
    pub encoding: Encoding,
    /// The value, or its stub.
    bytes: &'a [u8],
    large: Option<&'a Large>,
    /// Set if the value is cold, or has chunks.
    reader: Option<&'a ColdReader>,
}

impl<'a> From<Entry<'a>> for StoredKey<'a> {
    #[inline]
    fn from(entry: Entry<'a>) -> StoredKey<'a> {
        StoredKey {
            expire_at_ms: entry.expire_at_ms,
            encoding: entry.encoding,
            bytes: entry.value,
            large: entry.large,
            reader: None,
        }
    }
}

impl<'a> StoredKey<'a> {
    /// The same key, whose stub or chunks this reader reads.
    #[inline]
    pub(super) fn read_by(self, reader: &'a ColdReader) -> StoredKey<'a> {
        let reader = Some(reader);
        StoredKey { reader, ..self }
    }

    /// The reader, if the value is cold or has chunks.
    #[inline]
    pub(super) fn reader(self) -> Option<&'a ColdReader> {
        self.reader
    }

    /// Whether the whole value is cold.
    #[inline]
    pub fn is_cold(self) -> bool {
        self.reader.is_some() && self.large.is_none()
    }

    /// The collection, if it has chunks. Their records must not be borrowed from it: they would stay in memory.
    #[inline]
    pub(super) fn chunked(self) -> Option<&'a Large> {
        self.reader.and(self.large)
    }

    /// Whether it is a list or a stream of which some elements are cold.
    #[inline]
    pub fn has_chunks(self) -> bool {
        self.chunked().is_some()
    }

    /// The length of the value if that is cold, or of its chunks.
    pub fn cold_bytes(self) -> usize {
        match self.chunked() {
            Some(large) => large.items.cold().bytes,
            None => self.stub().map_or(0, |it| it.len),
        }
    }

    /// The stub, if the value is cold.
    #[inline]
    pub fn stub(self) -> Option<Stub> {
        self.is_cold()
            .then(|| Stub::in_entry(self.bytes, self.encoding))
    }

    /// The key with its value.
    #[inline]
    pub fn read(self) -> Entry<'a> {
        let (value, large) = match self.reader {
            None => (self.bytes, self.large),
            Some(reader) => read_cold(reader, self.bytes, self.large, self.encoding),
        };
        Entry {
            value,
            expire_at_ms: self.expire_at_ms,
            encoding: self.encoding,
            large,
            continues: false,
        }
    }

    /// The type of the value.
    #[inline]
    pub fn value_type(self) -> ValueType {
        self.encoding.value_type()
    }

    /// The name that TYPE returns.
    pub fn type_name(self) -> &'static str {
        let module = self.module_head().and_then(|head| ModuleType::of(head[0]));
        module.map_or(self.value_type().name(), |it| it.name)
    }

    /// The byte with the number of the module type, if the value has one.
    pub(super) fn module_head(self) -> Option<&'a [u8]> {
        match self.reader {
            None => self.read().module_head(),
            Some(_) => Stub::module_head(self.bytes, self.encoding),
        }
    }

    /// Length of [`Entry::value`]: 0 for a large collection.
    #[inline]
    pub fn value_len(self) -> usize {
        match self.stub() {
            None => self.bytes.len(),
            Some(_) if self.encoding.is_tree() => 0,
            Some(stub) => stub.len,
        }
    }

    /// Length of the value, if it is a string.
    #[inline]
    pub fn string_len(self) -> Option<usize> {
        (self.value_type() == ValueType::String).then(|| self.value_len())
    }

    /// The bytes of both trees of a large collection, as they are or were in memory.
    fn tree_bytes(self) -> Option<[usize; 2]> {
        match self.stub() {
            Some(stub) => self.encoding.is_tree().then_some(stub.tree_bytes),
            None => (self.large).map(|it| [it.items.allocated(), it.names.allocated()]),
        }
    }

    /// About the size of the image of the value.
    pub fn image_bytes(self) -> usize {
        self.tree_bytes()
            .map_or_else(|| self.value_len(), |[items, _]| items)
    }

    /// As [`image_bytes`](Self::image_bytes), with the consumer groups of a stream.
    pub fn remote_bytes(self) -> usize {
        match self.encoding {
            Encoding::Stream => self.value_bytes(),
            _ => self.image_bytes(),
        }
    }

    /// Bytes of the value, or of both trees of a large collection.
    pub(super) fn value_bytes(self) -> usize {
        self.tree_bytes()
            .map_or_else(|| self.value_len(), |[items, names]| items + names)
    }

    /// Whether the key is absent at this time: it has expired, or all fields of the hash have.
    #[inline]
    pub fn has_expired(self, at_ms: u64) -> bool {
        is_expired(self.expire_at_ms, at_ms)
            || self.encoding.has_expiring_fields() && self.has_only_expired_fields(at_ms)
    }

    fn has_only_expired_fields(self, at_ms: u64) -> bool {
        match self.is_cold() {
            true => self.field_times().last_ms < at_ms,
            false => self.read().has_expired(at_ms),
        }
    }

    /// When its fields expire. A cold value is not read.
    pub(super) fn field_times(self) -> FieldTimes {
        match self.is_cold() {
            _ if !self.encoding.has_expiring_fields() => FieldTimes::NEVER,
            true => Stub::field_times(self.bytes),
            false => FieldTimes::of(self.read()),
        }
    }

    /// When the next field of a hash expires, unless none does after this time. A cold hash is read only if it has
    /// expired fields that no sweep has removed yet.
    pub fn next_field_expiry(self, at_ms: u64) -> Option<u64> {
        if !self.encoding.has_expiring_fields() {
            return None;
        }
        if self.is_cold() && self.field_times().first_ms >= at_ms {
            return self.field_times().first();
        }
        // If the value is damaged, any field may be next.
        self.try_read()
            .map_or(Some(at_ms), |it| it.next_field_expiry(at_ms))
    }

    /// As [`read`](Self::read), for a caller that no [survey](super::cold::survey) precedes and that can do without the
    /// value. `None`: it cannot be read from the disk.
    pub(super) fn try_read(self) -> Option<Entry<'a>> {
        let mut pinned = PinnedValues::default();
        let is_readable = ColdValue::of(self).is_none_or(|it| pinned.add_blocking(&it));
        is_readable.then(|| self.read())
    }
}

#[cold]
fn read_cold<'a>(
    reader: &'a ColdReader,
    stub: &[u8],
    chunked: Option<&Large>,
    encoding: Encoding,
) -> (&'a [u8], Option<&'a Large>) {
    let value = match chunked {
        Some(large) => reader.retain_clone(large),
        None => reader.retain(Stub::in_entry(stub, encoding), encoding),
    };
    (value.bytes(), value.large())
}
