//! The store of a database: a deterministic dictionary of byte strings with expiry. A shard has several
//! [`databases`].
//!
//! ```text
//! Store::apply(op, at) ── visit: one key, found once ── apply: effect and reply of each operation
//!                          └─ dict: directory over small tables ── table: index ── heap: entries
//!                             snapshot: the content of a dictionary at one moment, taken while it changes
//! ```
//!
//! - Only operations and their undo change it. The same operations at the same times in the same order give the
//!   same state and the same replies on every replica. The store reads no clock. (The [`memory::usage`] of keys is not
//!   part of the state, because reads are not replicated.)
//! - A key is hashed once per operation. Reads and overwrites allocate nothing.
//! - No call takes long: see [`structures`] for growth and iteration, and [`memory`]. The exceptions are
//!   operations on huge values, which take time in proportion to their bytes.
//! - An expired key is absent for every reader from the millisecond after its expiry on. It is removed when an
//!   operation finds it, and by `Store::sweep`. A read removes it only if no write with an earlier time can follow
//!   (`Store::set_settled`), because reads are not in the log.
//! - A write that is not committed yet leaves records in the [`undo`] log. Its key is *pending*: reads and sweeps do
//!   not remove it, even if it has expired.
//! - A value is a string or a collection: a list, a set, a sorted set, a hash or a stream. [`modules`] has
//!   further types.
//! - A value may be [`cold`]. Reading it then blocks on the disk.
//!
//! Not here: operations on several keys (split above the store), the choice of keys to evict, the writing of files.

mod apply;
pub mod census;
pub mod cold;
pub mod columns;
pub mod damaged;
pub mod database;
pub mod databases;
pub mod defragment;
pub mod departure;
pub mod gatherer;
pub mod images;
pub mod indexing;
pub mod ledger;
mod load;
pub mod long_dump;
mod marking;
pub mod memory;
pub mod modules;
pub mod moving;
mod murmur;
mod sending;
pub mod serialized;
pub mod sessions;
mod snapshot;
pub mod stored_key;
pub mod structures;
pub mod types;
pub mod undo;
pub mod usage_summary;
mod visit;
#[doc(hidden)]
pub mod working;

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use crate::command::op::{Encoding, ValueType};

use structures::large::Large;
use undo::undo_log::{COMMITTED, Mark};

/// The error of an operation on a value of another type.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
const WOULD_OVERFLOW: &str = "ERR increment or decrement would overflow";
const NOT_FINITE: &str = "ERR increment would produce NaN or Infinity";
const TOO_LONG: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

/// The secret key of a store's hash function, which keeps clients from choosing keys that collide. All replicas of a
/// cluster have the same one, because a SCAN that one of them began may be continued by another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashSeed(pub u64, pub u64);

impl fmt::Display for HashSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x} {:016x}", self.0, self.1)
    }
}

impl FromStr for HashSeed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let numbers = text.split_once(' ');
        numbers
            .and_then(|(first, second)| Some(HashSeed(number(first)?, number(second)?)))
            .ok_or("a hash seed is two hexadecimal numbers")
    }
}

impl HashSeed {
    #[inline]
    fn hash(self, key: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.0, self.1).hash(key)
    }
}

/// The hash of a key in one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The position of the key in the order of a scan.
    pub fn position(self) -> u64 {
        self.0 >> (64 - crate::command::layout::POSITION_BITS)
    }
}

/// A key with its value; see [`StoredKey::read`](stored_key::StoredKey::read).
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The bytes; those of a collection are drawn in `collection.rs`. Empty if it is a large one.
    pub value: &'a [u8],
    /// Unix milliseconds after which the key is expired.
    pub expire_at_ms: Option<u64>,
    /// The type of the value, and how it was made, for `OBJECT ENCODING`.
    pub encoding: Encoding,
    /// The elements of a large collection.
    pub large: Option<&'a Large>,
    /// Whether these are more elements of the collection that an earlier entry of a snapshot began.
    pub continues: bool,
}

/// A key that could be evicted.
#[derive(Debug, Clone, Copy)]
pub struct Sample<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Unix milliseconds after which it is expired.
    pub expire_at_ms: Option<u64>,
    /// How well it can be missed: seconds since its last access, or 255 minus the counter of its accesses.
    pub coldness: u32,
    /// Seconds for which it has been unused at least.
    pub idle_seconds: u32,
    /// Bytes of memory that it takes.
    pub bytes: usize,
    /// The length of its value if that is cold, or of its chunks.
    pub cold_bytes: usize,
}

impl<'a> Entry<'a> {
    /// The value, if it is a string.
    pub fn string(&self) -> Option<&'a [u8]> {
        (self.encoding.value_type() == ValueType::String).then_some(self.value)
    }
}

/// The time of an operation, and the mark of its undo records.
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// The mark; [`COMMITTED`] if the operation is never undone.
    pub mark: Mark,
}

impl Stamp {
    /// The stamp of an operation that is never undone.
    pub fn committed(at_ms: u64) -> Stamp {
        Stamp {
            at_ms,
            mark: COMMITTED,
        }
    }
}

/// The memory that an operation borrows its value from.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// Contains the operation.
    pub buffer: &'a Bytes,
    /// Bytes of its allocation.
    pub allocated: usize,
}

/// Whether an entry has expired. As in Redis, it still exists in the millisecond of its expiry.
#[inline]
pub(in crate::store) fn is_expired(expire_at_ms: Option<u64>, at_ms: u64) -> bool {
    expire_at_ms.is_some_and(|expire_at_ms| at_ms > expire_at_ms)
}

/// The owner of a snapshot. Each has one at a time, so a query never waits for a backup, nor the reverse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taker {
    /// It saves all keys: in a file, on another node, or for a client of `SYNC`.
    Saver,
    /// A scan for SQL.
    Query,
}
