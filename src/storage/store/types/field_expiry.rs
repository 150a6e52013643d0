//! The expiry of hash fields.
//!
//! The records are drawn in [`collection`](crate::store::structures::collection). Only hashes in the encodings
//! `HashFlatExpiring` and `HashTreeExpiring` have any of this.
//!
//! A field that has expired stays until a change of a small hash, or a sweep, finds it. It is absent for every reader,
//! so replicas may remove it at different times.

use std::collections::BTreeSet;

use crate::store::structures::collection::{Collection, Element, HASH_BYTES, View};
use crate::store::structures::records::{self, Records, split_expiry};
use crate::store::structures::sequence::{Items, Sequence};
use crate::store::structures::tree::Tree;
use crate::store::{Entry, is_expired};
use crate::wire::request::OwnedArgs;

const TIME_BYTES: usize = 8;

/// When the fields of a hash expire, in Unix milliseconds. It includes the fields that have expired and are not
/// removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) struct FieldTimes {
    /// After this time one field has expired; `u64::MAX`: none expires.
    pub(in crate::store) first_ms: u64,
    /// After this time all have; `u64::MAX`: one does not expire.
    pub(in crate::store) last_ms: u64,
}

impl FieldTimes {
    /// The times of a value without expiring fields.
    pub(in crate::store) const NEVER: FieldTimes = FieldTimes {
        first_ms: u64::MAX,
        last_ms: u64::MAX,
    };
    /// The length of its encoding.
    pub(in crate::store) const BYTES: usize = 2 * TIME_BYTES;

    /// The times of a hash in an encoding for expiring fields.
    pub(in crate::store) fn of(entry: Entry<'_>) -> FieldTimes {
        let view = View::of(entry);
        let last_ms = match view.names.map(Items::Tree) {
            Some(times) if times.len() < view.items.len() => None,
            Some(times) => times.get(times.len().saturating_sub(1)).map(time_of),
            None => view.fields().map(|it| it.1.unwrap_or(u64::MAX)).max(),
        };
        FieldTimes {
            first_ms: view.next_expiry().unwrap_or(u64::MAX),
            last_ms: last_ms.unwrap_or(u64::MAX),
        }
    }

    /// When the first field expires, unless none does.
    pub(in crate::store) fn first(self) -> Option<u64> {
        (self.first_ms < u64::MAX).then_some(self.first_ms)
    }

    pub(in crate::store) fn encode(self) -> [u8; FieldTimes::BYTES] {
        (u128::from(self.last_ms) << 64 | u128::from(self.first_ms)).to_le_bytes()
    }

    pub(in crate::store) fn decode(bytes: [u8; FieldTimes::BYTES]) -> FieldTimes {
        let both = u128::from_le_bytes(bytes);
        FieldTimes {
            first_ms: both as u64,
            last_ms: (both >> 64) as u64,
        }
    }
}

/// The time of a record in the second tree of a hash.
fn time_of(record: &[u8]) -> u64 {
    let time = record.first_chunk();
    time.map_or(u64::MAX, |time| u64::from_be_bytes(*time))
}

/// The records of a flat hash without the fields that had expired at this time.
pub(in crate::store) fn unexpired(flat: &[u8], at_ms: u64) -> Vec<u8> {
    let mut left = Vec::with_capacity(flat.len());
    let all = Records(flat).filter(|record| !is_expired(split_expiry(record).0, at_ms));
    all.for_each(|record| records::push(&mut left, &[record]));
    left
}

impl Entry<'_> {
    /// Whether the key is absent at this time: it has expired, or all fields of the hash have.
    #[inline]
    pub fn has_expired(&self, at_ms: u64) -> bool {
        let view = || View::of(*self).at(at_ms);
        is_expired(self.expire_at_ms, at_ms)
            || self.encoding.has_expiring_fields() && view().has_only_expired()
    }

    /// When the next field of a hash expires, unless none does after this time.
    pub fn next_field_expiry(&self, at_ms: u64) -> Option<u64> {
        let has_expiring_fields = self.encoding.has_expiring_fields();
        has_expiring_fields.then(|| View::of(*self).at(at_ms).next_expiry())?
    }
}

impl<'a> View<'a> {
    /// Number of fields that have expired and are not removed yet.
    pub(in crate::store) fn expired(self) -> usize {
        let before = self.at_ms.to_be_bytes();
        match (self.items, self.names) {
            _ if !self.encoding.has_expiring_fields() => 0,
            (_, Some(times)) => {
                times
                    .seek(Some(self.at_ms), &|time| time < &before[..])
                    .0
                    .index
            }
            _ => {
                let all = self.items.all();
                all.filter(|record| self.has_expired(record)).count()
            }
        }
    }

    /// The names of the fields that [`Collection::remove_expired`] removes, the earliest first.
    pub(in crate::store) fn expired_names(self, most: usize) -> OwnedArgs {
        let name = |record| self.element(record).0;
        let Some(times) = self.names else {
            let mut due: Vec<_> = self.items.all().filter(|it| self.has_expired(it)).collect();
            due.sort_by_key(|record| split_expiry(record).0);
            return due.into_iter().map(name).collect();
        };
        let (mut last, mut repeats) = (&[][..], 0);
        let due = Items::Tree(times).iter(0..self.expired().min(most));
        let records = due.filter_map(|time| {
            repeats = if std::mem::replace(&mut last, time) == time {
                repeats + 1
            } else {
                0
            };
            self.items.get(self.positions_of(time).nth(repeats)?)
        });
        records.map(name).collect()
    }

    /// The positions of the fields that a record of the second tree may stand for: several may have the same hash.
    fn positions_of(self, time: &[u8]) -> impl Iterator<Item = usize> {
        let hash = &time[TIME_BYTES..];
        let first = hash.first_chunk().map(|hash| u64::from_be_bytes(*hash));
        let begin = self.items.seek(first, &|record| record < hash).0.index;
        let same = (begin..).zip(self.items.iter(begin..self.items.len()));
        let same = same.take_while(move |(_, record)| record.starts_with(hash));
        same.filter(move |(_, record)| {
            split_expiry(self.without_hash(record)).0 == Some(time_of(time))
        })
        .map(|(at, _)| at)
    }

    /// Whether there are fields, and all have expired.
    pub(in crate::store) fn has_only_expired(self) -> bool {
        match self.items {
            Items::Flat(bytes) => !bytes.is_empty() && self.fields().next().is_none(),
            Items::Tree(tree) => {
                let may_all_expire = self.names.is_some_and(|times| times.len() == tree.len());
                may_all_expire && tree.len() > 0 && self.len() == 0
            }
        }
    }

    /// When the next field expires, unless none does.
    pub(in crate::store) fn next_expiry(self) -> Option<u64> {
        if let Some(times) = self.names {
            return Items::Tree(times).get(self.expired()).map(time_of);
        }
        self.fields().filter_map(|(_, at_ms)| at_ms).min()
    }

    /// Whether the field of a record in `items` has expired.
    #[inline]
    pub(in crate::store) fn has_expired(self, record: &[u8]) -> bool {
        self.encoding.has_expiring_fields()
            && is_expired(split_expiry(self.without_hash(record)).0, self.at_ms)
    }

    /// All fields of a hash with their values, and when they expire.
    pub(in crate::store) fn fields(self) -> impl Iterator<Item = (Element<'a>, Option<u64>)> {
        let all = self
            .items
            .all()
            .filter(move |record| !self.has_expired(record));
        all.map(move |record| {
            let (expire_at_ms, _) = split_expiry(self.without_hash(record));
            (self.element(record), expire_at_ms)
        })
    }

    /// The position of the next field that has not expired, beginning with this one; the last one is followed by the
    /// first. There is one.
    pub(in crate::store) fn unexpired_from(self, index: usize) -> usize {
        if !self.encoding.has_expiring_fields() {
            return index;
        }
        let len = self.items.len();
        let has_expired = |record: &&[u8]| self.has_expired(record);
        let after = self.items.iter(index..len).take_while(has_expired).count();
        match index + after < len {
            true => index + after,
            false => self.items.all().take_while(has_expired).count(),
        }
    }

    /// As many different positions of fields that have not expired. There are more of them.
    pub(in crate::store) fn unexpired(self, chosen: BTreeSet<usize>) -> BTreeSet<usize> {
        if !self.encoding.has_expiring_fields() {
            return chosen;
        }
        let (len, mut found) = (self.items.len(), BTreeSet::new());
        for index in chosen {
            let mut index = self.unexpired_from(index);
            while !found.insert(index) {
                index = self.unexpired_from((index + 1) % len);
            }
        }
        found
    }
}

impl Collection {
    /// Records in the second tree that a field with this hash expires at another time.
    pub(in crate::store) fn move_time(
        &mut self,
        hash: [u8; HASH_BYTES],
        old_ms: Option<u64>,
        new_ms: Option<u64>,
    ) {
        let seek = |times: &Tree, at_ms: u64| {
            let record = [at_ms.to_be_bytes(), hash];
            let (at, _) = times.seek(Some(at_ms), &|other| other < record.as_flattened());
            (at, record)
        };
        if let Some(old_ms) = old_ms {
            let (at, _) = seek(&self.names, old_ms);
            self.names.remove_at(&at);
        }
        if let Some(new_ms) = new_ms {
            let (at, record) = seek(&self.names, new_ms);
            self.names.put_at(Err(at), &[record.as_flattened()]);
        }
    }

    /// Removes up to `most` fields that have expired, all of a small hash. Returns their number.
    pub(in crate::store) fn remove_expired(&mut self, most: usize) -> usize {
        let expired = self.view().expired();
        if expired == 0 {
            return 0;
        }
        self.is_changed = true;
        if let Sequence::Flat(bytes) = &mut self.items {
            *bytes = unexpired(bytes, self.at_ms);
            return expired;
        }
        let expired = expired.min(most);
        let due: Vec<Box<[u8]>> = Items::Tree(&self.names)
            .iter(0..expired)
            .map(Box::from)
            .collect();
        self.names.remove(0..expired);
        for time in due {
            let at = self.view().positions_of(&time).next();
            if let Some(at) = at {
                self.items.remove(at..at + 1);
            }
        }
        expired
    }
}
