//! Values of all types.

use std::borrow::Cow;

use crate::wire::request::OwnedArgs;

/// Bytes for each element in addition to its own, at most, in a payload or a request.
pub const ELEMENT_BYTES: usize = 24;

/// The value of a key.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string, uncompressed.
    String(Vec<u8>),
    /// The elements of a list.
    List(OwnedArgs),
    /// The members of a set.
    Set(OwnedArgs),
    /// The members of a sorted set, and their scores.
    SortedSet(OwnedArgs, Vec<f64>),
    /// The fields of a hash, each followed by its value.
    Hash(OwnedArgs),
    /// The same of a hash with fields that expire, and the Unix time in milliseconds at which each field does, if any.
    ExpiringHash(OwnedArgs, Vec<Option<u64>>),
    /// A stream.
    Stream(Box<Stream>),
    /// A value that was skipped: what it is.
    Other(Cow<'static, str>),
}

impl Value {
    /// A hash with the expiry of each field, which may have none.
    pub fn hash(fields: OwnedArgs, times: Vec<Option<u64>>) -> Value {
        match times.iter().any(Option::is_some) {
            true => Value::ExpiringHash(fields, times),
            false => Value::Hash(fields),
        }
    }

    /// The strings of a collection that is no stream.
    fn words(&self) -> Option<&OwnedArgs> {
        match self {
            Value::List(all) | Value::Set(all) | Value::Hash(all) => Some(all),
            Value::SortedSet(all, _) | Value::ExpiringHash(all, _) => Some(all),
            Value::String(_) | Value::Stream(_) | Value::Other(_) => None,
        }
    }

    /// Whether it is a collection without elements, which no key can have. A stream can be empty.
    pub fn is_empty_collection(&self) -> bool {
        self.words().is_some_and(|words| words.args().is_empty())
    }

    /// The approximate size of its payload.
    pub fn bytes(&self) -> usize {
        let bytes = |words: &OwnedArgs| {
            words
                .args()
                .iter()
                .map(|word| word.len() + ELEMENT_BYTES)
                .sum::<usize>()
        };
        match self {
            Value::String(text) => text.len(),
            Value::Stream(stream) => stream.entries.iter().map(|(_, fields)| bytes(fields)).sum(),
            value => value.words().map_or(0, bytes),
        }
    }
}

/// The id of an entry of a stream: milliseconds and a sequence number.
pub type Id = (u64, u64);

/// A stream.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stream {
    /// The entries in the order of their ids, with their fields and values.
    pub entries: Vec<(Id, OwnedArgs)>,
    /// The last id.
    pub last: Id,
    /// The largest id of a deleted entry.
    pub max_deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
    /// The groups of consumers.
    pub groups: Vec<Group>,
}

/// A group of consumers.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The last id that it has received.
    pub last: Id,
    /// How many entries it has read, if that is known.
    pub read: Option<u64>,
    /// The consumers, each with the Unix time in milliseconds of its last command.
    pub consumers: Vec<(Vec<u8>, u64)>,
    /// Entries that were received and not acknowledged.
    pub pending: Vec<Pending>,
}

/// An entry that was received and not acknowledged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Pending {
    /// Its id.
    pub id: Id,
    /// When it was delivered last, in Unix milliseconds.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
    /// The index of its consumer.
    pub consumer: usize,
}
