//! The records of loans, as the log, snapshots and messages encode them. [`crate::loan`] describes the protocol.
//!
//! ```text
//! record = 0, name, time (fixed), claim, optional request id      a lender takes or extends a lock
//!        | 1, name                                                it releases the lock
//!        | 2, return                                              `main` adds a return to its outbox
//!        | 3, lender, name                                        it removes one
//! name   = serial (fixed), attempt (fixed)
//! claim  = extent, number of keys, each key as a string
//! return = lender, name, time (fixed), changes as a string, reply as a string
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;

use super::binary::{Malformed, Reader, put_fixed, put_number, put_string};
use super::session::RequestId;

/// The shard that executes the units whose keys are in several shards. It never lends.
pub const MAIN: u16 = 0;

/// The name of a key. A loan covers the keys of that name in all databases.
pub type Key = Box<[u8]>;

/// How much of a shard a unit needs besides the keys that it names, in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Extent {
    /// Nothing.
    #[default]
    Keys,
    /// All other keys, without reading them: FLUSHALL, FLUSHDB and SWAPDB.
    Shard,
    /// All other keys, with their names and types: DBSIZE, KEYS, SCAN and RANDOMKEY.
    Listing,
}

/// The keys that a unit needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Claim {
    /// The keys that it names.
    pub keys: BTreeSet<Key>,
    /// Whether it needs the other keys too.
    pub extent: Extent,
}

impl Claim {
    /// Whether it needs nothing.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.is_whole()
    }

    /// Whether it needs the whole shard.
    pub fn is_whole(&self) -> bool {
        self.extent > Extent::Keys
    }

    /// Whether it includes all that `other` needs.
    pub fn covers(&self, other: &Claim) -> bool {
        self.extent >= other.extent && self.keys.is_superset(&other.keys)
    }

    /// Whether two units with these claims on one shard have to take turns.
    pub fn conflicts(&self, other: &Claim) -> bool {
        self.is_whole() || other.is_whole() || !self.keys.is_disjoint(&other.keys)
    }

    /// Adds all that `other` needs.
    pub fn add(&mut self, other: &Claim) {
        self.extent = self.extent.max(other.extent);
        self.keys.extend(other.keys.iter().cloned());
    }
}

/// Identifies a committed lock within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockName {
    /// Its number: a shard counts its locks from 1. A late request of the same attempt gets another one.
    pub serial: u64,
    /// The attempt that has requested it.
    pub attempt: u64,
}

/// Keys that a shard has lent.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lock {
    /// Its name.
    pub name: LockName,
    /// When it was first taken, in Unix milliseconds.
    pub at_ms: u64,
    /// Its keys.
    pub claim: Claim,
    /// The id of the unit, if this shard has referred it to `main`. No other attempt of it runs until the return.
    pub request: Option<RequestId>,
}

/// The end of a loan.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Return {
    /// The shard that has lent the keys.
    pub lender: u16,
    /// Their lock.
    pub lock: LockName,
    /// The time of the unit, in Unix milliseconds.
    pub at_ms: u64,
    /// [Encoded](super::encode) changes: flushes and exchanges of databases, then the state of each changed key.
    pub changes: Bytes,
    /// The reply to the [request](Lock::request) of the lock; empty if there is none, or the unit was not executed.
    pub reply: Bytes,
}

/// A change of the locks or of the outbox.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Record {
    /// A lender takes a lock, or replaces it by one with more keys.
    Lock(Lock),
    /// It releases a lock, if it has that. The serial counts as used in any case.
    Unlock(LockName),
    /// `main` has to deliver a return.
    Outbox(Return),
    /// The return of a lock is committed at this lender.
    Forget(u16, LockName),
}

/// A value within a record or a message of loans.
pub trait Encoded: Sized {
    /// Appends its bytes.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads it.
    ///
    /// # Errors
    /// The bytes are malformed.
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// Its bytes.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// The value that consists of exactly these bytes.
    ///
    /// # Errors
    /// They are malformed.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let value = Self::take(&mut reader)?;
        match reader.rest().first() {
            Some(&code) => Err(unknown("the end of a loan", code)),
            None => Ok(value),
        }
    }
}

/// The error of a code without a meaning.
pub fn unknown(field: &'static str, code: u8) -> Malformed {
    Malformed::Code { field, code }
}

/// Encodes a struct as its fields in this order, or an enum as a code and the fields of its variant.
macro_rules! encoded {
    (struct $type:ident { $($field:ident),+ }) => {
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(Encoded::put(&self.$field, out);)+
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                Ok($type { $($field: Encoded::take(reader)?),+ })
            }
        }
    };
    (enum $type:ident, $name:literal { $($code:literal => $variant:ident $(($($field:ident),+))?),+ $(,)? }) => {
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $($type::$variant $(($($field),+))? => {
                        out.push($code);
                        $($(Encoded::put($field, out);)+)?
                    })+
                }
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                match reader.byte()? {
                    $($code => {
                        $($(let $field = Encoded::take(reader)?;)+)?
                        Ok($type::$variant $(($($field),+))?)
                    })+
                    code => Err(unknown($name, code)),
                }
            }
        }
    };
}
pub(crate) use encoded;

encoded! { enum Extent, "the extent of a claim" { 0 => Keys, 1 => Shard, 2 => Listing } }
encoded! { struct Claim { extent, keys } }
encoded! { struct LockName { serial, attempt } }
encoded! { struct Lock { name, at_ms, claim, request } }
encoded! { struct Return { lender, lock, at_ms, changes, reply } }
encoded! {
    enum Record, "the record of a loan" {
        0 => Lock(lock),
        1 => Unlock(name),
        2 => Outbox(returned),
        3 => Forget(lender, name),
    }
}

macro_rules! numbers {
    ($($type:ty),+) => {
        $(impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                put_number((*self).into(), out);
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.number()?.try_into().map_err(|_| Malformed::Number)
            }
        })+
    };
}
numbers!(u8, u16, u32);

impl Encoded for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_fixed(*self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed()
    }
}

impl Encoded for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.code()
    }
}

impl Encoded for RequestId {
    fn put(&self, out: &mut Vec<u8>) {
        (self.session, (self.number, self.owner)).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (session, (number, owner)) = Encoded::take(reader)?;
        let id = RequestId {
            session,
            number,
            owner,
        };
        (number < u64::MAX).then_some(id).ok_or(Malformed::Number)
    }
}

impl Encoded for Key {
    fn put(&self, out: &mut Vec<u8>) {
        put_string(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.string().map(Key::from)
    }
}

impl Encoded for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_string(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.string().map(Bytes::copy_from_slice)
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<A: Encoded, B: Encoded> Encoded for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

impl<T: Encoded + Ord> Encoded for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.number()?).map(|_| T::take(reader)).collect()
    }
}
