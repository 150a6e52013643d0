//! The records of loans, as the log, snapshots and messages encode them. Storage's `loan` describes the protocol.
//!
//! ```text
//! record = 0, name, time (fixed), claim, optional request id      a lender takes or extends a lock
//!        | 1, name                                                it releases the lock
//!        | 2, return                                              `main` adds a return to its outbox
//!        | 3, lender, name                                        it removes one
//!        | 4, layout                                              a move begins, changes or ends
//!        | 5, boundary                                            a step of a move
//!        | 6, optional marking                                    the bundle that a shard sends, receives or purges
//!        | 7, bytes as a string, whether they end with an item    a piece of that bundle
//!        | 8, position (fixed), position (fixed)                  its hidden keys between these are removed
//! name   = serial (fixed), attempt (fixed)
//! claim  = extent, number of keys, each key as a string
//! return = lender, name, time (fixed), changes as a string, reply as a string
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::binary::{Malformed, Reader};
use super::codec::{Encoded, Key, encoded, unknown};
use super::layout::bundle::Marking;
use super::layout::{Boundary, Layout};
use super::session::RequestId;

/// How much of a shard a unit needs besides the keys that it names, in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Extent {
    /// Nothing.
    #[default]
    Keys,
    /// All other keys, without reading them: FLUSHALL, FLUSHDB, SWAPDB, and the commands on indexes.
    Shard,
    /// All other keys, with their names and types: DBSIZE, KEYS, SCAN and RANDOMKEY.
    Listing,
    /// The keys that a move hands over between these two positions in the order of hashes.
    Step(u64, u64),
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
    /// When it was taken or last extended, in Unix milliseconds. Writes to its named keys are executed at this time.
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
    /// [Encoded](super::encode) changes: the operations on remote keys, flushes and exchanges of databases, and then
    /// the state of each other changed key.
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
    /// The shard has this layout from now on.
    Layout(Arc<Layout>),
    /// A step of a move. The changes up to the next record are those of the keys that it hands over.
    Step(Boundary),
    /// The shard sends, receives or purges this large bundle from now on, or none.
    Mark(Option<Marking>),
    /// Changes of the hidden bundle, and whether they end with a whole one. If not, they wait for the next piece.
    Piece(Bytes, bool),
    /// The hidden keys between these two positions are removed.
    Purge(u64, u64),
}

/// Whether an encoded record is one of a move. Only those may be among the changes of a return.
pub fn is_of_move(record: &[u8]) -> bool {
    matches!(record.first(), Some(4..=8))
}

encoded! { enum Extent, "the extent of a claim" { 0 => Keys, 1 => Shard, 2 => Listing, 3 => Step(start, end) } }
encoded! { struct Claim { extent, keys } }
encoded! { struct LockName { serial, attempt } }
encoded! { struct Lock { name, at_ms, claim, request } }
encoded! { struct Return { lender, lock, at_ms, changes, reply } }
encoded! {
    enum Record, "the record of a loan" {
        0 => Lock(lock),
        1 => Unlock(name),
        2 => Outbox(returned),
        3 => Forget(lender, name), 4 => Layout(layout), 5 => Step(boundary),
        6 => Mark(marking), 7 => Piece(bytes, is_whole), 8 => Purge(start, end),
    }
}
