//! What a lookup finds: the type, the size and the expiry of a key.
//!
//! The value needs a second call, [`StoredKey::read`]. So the readers of values are those that call it, and commands
//! such as DEL, EXPIRE and TYPE do not depend on where a value is.

use super::structures::large::Large;
use super::{Entry, images, is_expired};
use crate::command::op::{Encoding, ValueType};

/// A key in a store.
#[derive(Clone, Copy, Debug)]
pub struct StoredKey<'a> {
    /// Unix milliseconds after which the key is expired.
    pub expire_at_ms: Option<u64>,
    /// The type of the value, and how it was made, for `OBJECT ENCODING`.
    pub encoding: Encoding,
    value: &'a [u8],
    large: Option<&'a Large>,
}

impl<'a> From<Entry<'a>> for StoredKey<'a> {
    #[inline]
    fn from(entry: Entry<'a>) -> StoredKey<'a> {
        StoredKey {
            expire_at_ms: entry.expire_at_ms,
            encoding: entry.encoding,
            value: entry.value,
            large: entry.large,
        }
    }
}

impl<'a> StoredKey<'a> {
    /// The key with its value.
    #[inline]
    pub fn read(self) -> Entry<'a> {
        self.resident()
    }

    /// The part of the key that is always in memory.
    #[inline]
    fn resident(self) -> Entry<'a> {
        Entry {
            value: self.value,
            expire_at_ms: self.expire_at_ms,
            encoding: self.encoding,
            large: self.large,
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
        self.resident().type_name()
    }

    /// The byte with the number of the module type, if the value has one.
    pub(super) fn module_head(self) -> Option<&'a [u8]> {
        self.resident().module_head()
    }

    /// Length of [`Entry::value`]: 0 for a large collection.
    #[inline]
    pub fn value_len(self) -> usize {
        self.value.len()
    }

    /// Length of the value, if it is a string.
    #[inline]
    pub fn string_len(self) -> Option<usize> {
        (self.value_type() == ValueType::String).then(|| self.value_len())
    }

    /// About the size of the image of the value.
    pub fn image_bytes(self) -> usize {
        images::bytes(self.resident())
    }

    /// As [`image_bytes`](Self::image_bytes), with the consumer groups of a stream.
    pub fn remote_bytes(self) -> usize {
        images::remote_bytes(self.resident())
    }

    /// Bytes of the value, or of both trees of a large collection.
    pub(super) fn value_bytes(self) -> usize {
        self.large.map_or(self.value_len(), Large::allocated)
    }

    /// Whether the key is absent at this time: it has expired, or all fields of the hash have.
    #[inline]
    pub fn has_expired(self, at_ms: u64) -> bool {
        is_expired(self.expire_at_ms, at_ms)
            || self.encoding.has_expiring_fields() && self.resident().has_expired(at_ms)
    }

    /// When the next field of a hash expires, unless none does after this time.
    pub fn next_field_expiry(self, at_ms: u64) -> Option<u64> {
        self.resident().next_field_expiry(at_ms)
    }
}
