//! A loan that several units share: consecutive ones of a connection, and those that wait for the same keys.
//!
//! ```text
//!   LEND the keys of all units ─▶ GRANT ─▶ unit 1 ─▶ unit 2 ─▶ … ─▶ one return for each lender
//!                                          └─────── one entry of main ───────┘
//! ```
//!
//! To the [borrower](super::borrower) and the lenders, these units are one. Each unit runs on the images of its own
//! keys as the earlier ones have left them, and keeps its own id, reply and errors. A connection has one attempt at a
//! time, and holds no lock while it waits for another attempt, so sharing adds no deadlock.

use std::collections::{BTreeMap, BTreeSet};

use super::borrower::Loan;
use super::message::{Demand, Exclusions, Terms};
use crate::command::codec::{Key, Trailing};
use crate::command::encode::{self, Change};
use crate::command::loan::Claim;
use crate::command::remote::Queries;
use crate::command::route::Owners;
use crate::command::session::RequestId;

/// The largest image of one key in a shared loan, in bytes. Each of its units may load and write it again.
pub const KEY_BYTES_MAX: usize = 16 << 10;
/// The most that one lender grants for a shared loan, in bytes.
pub const GRANT_BYTES_MAX: usize = 4 << 20;

/// The keys that one or more units declare.
#[derive(Debug, Default)]
pub struct Declared {
    /// All declared keys.
    pub keys: BTreeSet<Key>,
    /// The keys whose values may be read.
    pub read: BTreeSet<Key>,
}

impl Declared {
    /// The demands of a shared loan of these keys, by lender. `guards` are those of all its units.
    pub fn demands(
        self,
        owners: &Owners,
        guards: &[RequestId],
        only_reads: bool,
    ) -> BTreeMap<u16, Demand> {
        let demand = |(lender, claim): (u16, Claim)| {
            let demand = Demand {
                unread: claim.keys.difference(&self.read).cloned().collect(),
                claim,
                only_reads,
                queries: Trailing(Some(Queries::default())),
                terms: Trailing(Some(Terms::Shared(guards.to_vec()))),
                ..Demand::default()
            };
            (lender, demand)
        };
        let claim = Claim {
            keys: self.keys,
            ..Claim::default()
        };
        owners.lenders(claim).into_iter().map(demand).collect()
    }
}

/// The state of a borrowed key in one database.
#[derive(Debug)]
struct Image {
    /// The encoded operation that gives the key this state.
    operation: Vec<u8>,
    is_changed: bool,
}

/// The borrowed keys with one name.
#[derive(Debug)]
struct Borrowed {
    lender: u16,
    /// Whether the images have the values, and not only types and expiries.
    has_values: bool,
    /// Whether a blocked client of the lender waits for it.
    is_awaited: bool,
    /// By database.
    images: BTreeMap<u8, Image>,
}

/// The keys of a granted shared loan, as the units so far have left them.
#[derive(Debug, Default)]
pub struct Images {
    keys: BTreeMap<Key, Borrowed>,
    /// The locked keys that were too large for the grants.
    pub large: BTreeSet<Key>,
    /// Whether a unit has changed a key for which a blocked client waits.
    pub has_woken: bool,
    /// Whether a unit has left an image above [`KEY_BYTES_MAX`].
    pub has_grown: bool,
    /// Bytes of all images that units have left, also of those that later units have replaced.
    pub changed_bytes: usize,
}

impl Images {
    /// The images in the grants of these loans, by lender.
    pub fn new(loans: &BTreeMap<u16, Loan>) -> Images {
        let mut all = Images::default();
        for (&lender, Loan { demand, grant, .. }) in loans {
            let contents = &grant.as_ref().expect("the loan is granted").contents;
            // Without exclusions, the images may be placeholders of large keys.
            let Some(Exclusions { large, awaited }) = &contents.exclusions else {
                all.large.extend(demand.claim.keys.iter().cloned());
                continue;
            };
            for key in demand.claim.keys.difference(large) {
                let borrowed = Borrowed {
                    lender,
                    has_values: !demand.unread.contains(key),
                    is_awaited: awaited.contains(key),
                    images: BTreeMap::new(),
                };
                all.keys.insert(key.clone(), borrowed);
            }
            all.large.extend(large.iter().cloned());
            all.put(&contents.images, false);
        }
        all
    }

    /// The images of these keys; `None` if the loan lacks one of them, or a value that may be read.
    pub fn of(&self, declared: &Declared) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for key in &declared.keys {
            let is_sufficient = |it: &&Borrowed| it.has_values || !declared.read.contains(key);
            for image in self.keys.get(key).filter(is_sufficient)?.images.values() {
                out.extend_from_slice(&image.operation);
            }
        }
        Some(out)
    }

    /// Takes over the encoded images of the keys that a unit has changed.
    pub fn update(&mut self, changes: &[u8]) {
        self.changed_bytes += changes.len();
        self.put(changes, true);
    }

    fn put(&mut self, mut operations: &[u8], is_changed: bool) {
        while !operations.is_empty() {
            let (change, len) = encode::decode(operations).expect("the images are valid");
            let (operation, rest) = operations.split_at(len);
            operations = rest;
            let Change::One(op) = change else {
                assert!(!is_changed, "no unit on all keys shares a loan");
                continue;
            };
            let Some(borrowed) = self.keys.get_mut(op.key) else {
                assert!(!is_changed, "a unit changes only keys that are borrowed");
                continue;
            };
            self.has_grown |= is_changed && len > KEY_BYTES_MAX;
            self.has_woken |= is_changed && borrowed.is_awaited;
            let image = Image {
                operation: operation.to_vec(),
                is_changed,
            };
            borrowed.images.insert(op.db, image);
        }
    }

    /// By lender: the changes that give its keys their last state.
    pub fn into_changes(self) -> BTreeMap<u16, Vec<u8>> {
        let mut changes = BTreeMap::<u16, Vec<u8>>::new();
        for Borrowed { lender, images, .. } in self.keys.into_values() {
            for image in images.into_values().filter(|it| it.is_changed) {
                changes.entry(lender).or_default().extend(image.operation);
            }
        }
        changes
    }
}
