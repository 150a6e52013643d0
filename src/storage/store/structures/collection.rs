//! Lists, sets, hashes and sorted sets, as elements with a name and a value.
//!
//! ```text
//! record of     flat                                  in a tree
//! list          value                                 value
//! set           member                                hash, member
//! hash          length of the field, field, value     hash, length of the field, field, value
//!               80 00, expiry, the same               hash, 80 00, expiry, the same; and in a second: expiry, hash
//! sorted set    length of the score, score, member    score, member; and in a second tree: hash, score, member
//! ```
//!
//! A small collection is flat: the value of its key, like a string. It becomes [`Large`] when it has more elements than
//! Redis keeps in a listpack, or longer ones, and remains so. Sorted sets are in the order of their scores, with
//! members in the order of their bytes. Large sets and hashes are in the order of the hashes of their names, small ones
//! in the order of insertion. So the order depends on the elements and the operations only, and is the same on all
//! replicas.
//!
//! A hash has records with an expiry only in an encoding of its own, which it keeps: others pay nothing for them.
//! Fields that have expired are absent for every reader from the next millisecond on; see [`View::at`]. The second tree
//! has them in the order of their times: they are counted and removed without a search.
//!
//! The hash has no secret: no choice of names unbalances a tree. It is SipHash-1-3. A score is stored so that its eight
//! bytes have the order of the numbers. A flat sorted set omits the zeros at their end; a small integer takes two bytes
//! then.

use std::ops::Range;

use siphasher::sip::SipHasher13;

use super::cursor::Cursor;
use super::large::{Large, stored_len};
use super::records::{self, Records, split_expiry};
use super::sequence::{Items, Sequence};
use super::tree::Tree;
use crate::command::op::{Encoding, ValueType};
use crate::command::operands::{
    FIELD_EXPIRY_MARK, SCORE_BYTES, score_bytes, score_of, score_order,
};
use crate::store::cold::chunk;
use crate::store::memory::entry::{varint, write_varint};
use crate::store::{Entry, is_expired};
use crate::wire::number;

/// Redis's `hash-max-listpack-entries`, `zset-max-listpack-entries` and `set-max-listpack-entries`.
const ELEMENTS_MAX: usize = 128;
/// Redis's `hash-max-listpack-value` and the like.
const ELEMENT_BYTES_MAX: usize = 64;
/// Redis's `set-max-intset-entries`.
pub(in crate::store) const INTEGERS_MAX: usize = 512;
/// Bits of a cursor of HSCAN and the like. Some clients keep it in a double.
const CURSOR_BITS: u32 = 52;
/// A flat list becomes a tree when it gets longer.
pub(in crate::store) const LIST_BYTES_MAX: usize = 2048;
pub(in crate::store) const HASH_BYTES: usize = 8;

/// A collection in the store.
#[derive(Clone, Copy)]
pub(in crate::store) struct View<'a> {
    pub(in crate::store) encoding: Encoding,
    pub(in crate::store) items: Items<'a>,
    pub(in crate::store) names: Option<&'a Tree>,
    /// Fields that had expired at this time are absent, except for methods on positions; 0: none are.
    pub(in crate::store) at_ms: u64,
}

/// Where a name is, or would be inserted. Of a large sorted set, that is in the second tree.
#[derive(Clone, Copy)]
pub(in crate::store) struct Spot {
    cursor: Cursor,
    /// The hash of the name, in a tree.
    hash: [u8; HASH_BYTES],
}

/// An element that was found.
#[derive(Clone, Copy)]
pub(in crate::store) struct Found<'a> {
    pub(in crate::store) at: Spot,
    pub(in crate::store) value: &'a [u8],
    /// When it expires: only fields of a hash do.
    pub(in crate::store) expire_at_ms: Option<u64>,
}

/// A name and its value: a field and its value, a member and its score. A member of a set and an element of a list have
/// no value.
pub(in crate::store) type Element<'a> = (&'a [u8], &'a [u8]);

fn has_second_tree(encoding: Encoding) -> bool {
    matches!(
        encoding,
        Encoding::SortedSetTree | Encoding::Stream | Encoding::HashTreeExpiring
    )
}

/// The hash by which a name is sorted.
pub(in crate::store) fn hash_of(name: &[u8]) -> [u8; HASH_BYTES] {
    SipHasher13::new_with_keys(0, 0).hash(name).to_be_bytes()
}

/// Splits a record of a flat collection.
#[inline(always)]
pub(super) fn split_flat(kind: ValueType, record: &[u8]) -> Element<'_> {
    match (kind, record) {
        (ValueType::SortedSet, [len, rest @ ..]) => {
            let (score, member) = rest.split_at(usize::from(*len));
            (member, score)
        }
        _ => split(kind, record),
    }
}

/// Appends a record to a flat sorted set.
pub(in crate::store) fn push_scored(flat: &mut Vec<u8>, score: f64, member: &[u8]) {
    let score = score_bytes(score);
    let score = without_zeros(&score);
    records::push(flat, &[&[score.len() as u8], score, member]);
}

/// Appends an element of a list or an entry of a stream to a flat collection.
#[inline]
pub(in crate::store) fn push_item(flat: &mut Vec<u8>, encoding: Encoding, record: &[u8]) {
    match encoding {
        Encoding::Stream => records::push(flat, &[&[0], record]),
        _ => records::push(flat, &[record]),
    }
}

/// The bytes of a score as a flat sorted set has them.
fn without_zeros(score: &[u8]) -> &[u8] {
    let len = score.iter().rposition(|&byte| byte != 0);
    &score[..len.map_or(0, |last| last + 1)]
}

/// Splits a record of a large collection, without its hash.
#[inline(always)]
fn split(kind: ValueType, record: &[u8]) -> Element<'_> {
    match kind {
        ValueType::Hash => {
            let (_, record) = split_expiry(record);
            let (len, begin) = varint(record, 0);
            record[begin..].split_at(len)
        }
        ValueType::SortedSet => {
            let (score, member) = record.split_at(SCORE_BYTES);
            (member, score)
        }
        _ => (record, &[]),
    }
}

/// Searches a tree that is sorted by hashes for a name. Its record is returned without the hash.
fn find_hashed<'a>(tree: &'a Tree, kind: ValueType, name: &[u8]) -> (Spot, Option<&'a [u8]>) {
    let hash = hash_of(name);
    let before = |record: &[u8]| {
        let (other, rest) = record.split_first_chunk().unwrap_or((&hash, &[]));
        u64::from_be_bytes(*other) < u64::from_be_bytes(hash)
            || *other == hash && split(kind, rest).0 < name
    };
    let (cursor, record) = tree.seek(Some(u64::from_be_bytes(hash)), &before);
    let rest = record.and_then(|record| record.strip_prefix(&hash));
    (
        Spot { cursor, hash },
        rest.filter(|rest| split(kind, rest).0 == name),
    )
}

impl<'a> View<'a> {
    pub(in crate::store) fn of(entry: Entry<'a>) -> View<'a> {
        let is_sorted = has_second_tree(entry.encoding);
        View {
            encoding: entry.encoding,
            items: match entry.large {
                Some(large) => Items::Tree(&large.items),
                None => Items::Flat(entry.value),
            },
            names: entry.large.filter(|_| is_sorted).map(|large| &large.names),
            at_ms: 0,
        }
    }

    /// The collection without the fields that had expired at this time.
    #[inline]
    pub(in crate::store) fn at(self, at_ms: u64) -> View<'a> {
        View { at_ms, ..self }
    }

    pub(in crate::store) fn len(self) -> usize {
        match self.encoding.has_expiring_fields() {
            false => self.items.len(),
            true => self.items.len() - self.expired(),
        }
    }

    #[inline]
    pub(in crate::store) fn without_hash(self, record: &[u8]) -> &[u8] {
        let kind = self.encoding.value_type();
        match self.items {
            Items::Tree(_) if matches!(kind, ValueType::Hash | ValueType::Set) => {
                &record[HASH_BYTES..]
            }
            _ => record,
        }
    }

    /// The element of a record in `items`.
    #[inline(always)]
    pub(in crate::store) fn element(self, record: &'a [u8]) -> Element<'a> {
        let kind = self.encoding.value_type();
        match self.items {
            Items::Flat(_) => split_flat(kind, record),
            Items::Tree(_) => split(kind, self.without_hash(record)),
        }
    }

    /// The elements in this range, which must exist.
    pub(in crate::store) fn elements(
        self,
        range: Range<usize>,
    ) -> impl ExactSizeIterator<Item = Element<'a>> {
        self.items
            .iter(range)
            .map(move |record| self.element(record))
    }

    /// All elements of a collection that is not a hash.
    pub(in crate::store) fn all(self) -> impl Iterator<Item = Element<'a>> {
        self.items.all().map(move |record| self.element(record))
    }

    /// The records by which names are found.
    fn by_name(self) -> Items<'a> {
        match self.names {
            Some(names) if self.encoding == Encoding::SortedSetTree => Items::Tree(names),
            _ => self.items,
        }
    }

    /// The element with a name, also if it has expired, or where it would be inserted.
    #[inline]
    pub(in crate::store) fn locate(self, name: &[u8]) -> Result<Found<'a>, Spot> {
        let kind = self.encoding.value_type();
        let (at, found) = match self.by_name() {
            Items::Flat(bytes) => {
                let (cursor, record) = records::find(bytes, (0, 0), |record| {
                    let other = split_flat(kind, record).0;
                    // Names often differ only at their end.
                    other.last() == name.last() && other == name
                });
                let hash = [0; HASH_BYTES];
                (
                    Spot { cursor, hash },
                    record.map(|it| (it, split_flat(kind, it).1)),
                )
            }
            Items::Tree(tree) => {
                let (at, record) = find_hashed(tree, kind, name);
                (at, record.map(|it| (it, split(kind, it).1)))
            }
        };
        let (record, value) = found.ok_or(at)?;
        let expire_at_ms = match kind {
            ValueType::Hash => split_expiry(record).0,
            _ => None,
        };
        Ok(Found {
            at,
            value,
            expire_at_ms,
        })
    }

    /// The value of a name.
    #[inline]
    pub(in crate::store) fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        self.get_timed(name).map(|found| found.value)
    }

    /// The value of a field, and when it expires.
    #[inline]
    pub(in crate::store) fn get_timed(self, name: &[u8]) -> Option<Found<'a>> {
        let found = self.locate(name).ok();
        found.filter(|found| !is_expired(found.expire_at_ms, self.at_ms))
    }

    /// Where a member with this score is, or would be inserted, in the order of scores.
    pub(in crate::store) fn rank(self, score: &[u8], member: &[u8]) -> Cursor {
        let score = score_order(score);
        let before =
            |(other, its_score): Element<'_>| (score_order(its_score), other) < (score, member);
        match self.items {
            Items::Tree(tree) => {
                tree.seek(Some(score), &|it| before(split(ValueType::SortedSet, it)))
                    .0
            }
            Items::Flat(bytes) => {
                records::find(bytes, (0, 0), |it| {
                    !before(split_flat(ValueType::SortedSet, it))
                })
                .0
            }
        }
    }

    /// Elements for HSCAN and the like, and the next cursor. Those of a small collection are returned at once. In a
    /// large one, a cursor is the first [`CURSOR_BITS`] bits of a hash: an element that exists during the whole scan is
    /// returned exactly once.
    pub(in crate::store) fn scan(self, cursor: u64, count: usize) -> (Vec<Element<'a>>, u64) {
        let Items::Tree(tree) = self.by_name() else {
            return match self.encoding.has_expiring_fields() {
                false => (self.all().collect(), 0),
                true => (self.fields().map(|(field, _)| field).collect(), 0),
            };
        };
        let kind = self.encoding.value_type();
        // A longer cursor is a whole hash, which an earlier release has returned.
        let first = match cursor >> CURSOR_BITS {
            0 => cursor << (64 - CURSOR_BITS),
            _ => cursor,
        };
        let (begin, _) = tree.seek(Some(first), &|record| record < &first.to_be_bytes()[..]);
        let (mut found, mut seen, mut last) = (Vec::new(), 0, None);
        for record in Items::Tree(tree).iter(begin.index..tree.len()) {
            let (hash, rest) = record.split_at(HASH_BYTES);
            let hash = hash
                .first_chunk()
                .map_or(0, |bytes| u64::from_be_bytes(*bytes));
            let position = hash >> (64 - CURSOR_BITS);
            if seen >= count && last != Some(position) {
                return (found, position);
            }
            if !self.has_expired(record) {
                found.push(split(kind, rest));
            }
            seen += 1;
            last = Some(position);
        }
        (found, 0)
    }

    /// Appends the elements as a flat collection has them.
    pub(in crate::store) fn flatten(self, range: Range<usize>, out: &mut Vec<u8>) {
        let kind = self.encoding.value_type();
        if let (ValueType::Stream, Some(state)) = (kind, self.names) {
            let len = stored_len(state);
            let of_state = Items::Tree(state).iter(range.start.min(len)..range.end.min(len));
            of_state.for_each(|record| records::push(out, &[&[1], record]));
            let entries = range.start.saturating_sub(len)..range.end.saturating_sub(len);
            return (self.items).for_each(entries, false, |it| push_item(out, self.encoding, it));
        }
        self.items
            .for_each(range, false, |record| match (kind, self.items) {
                (ValueType::SortedSet, Items::Tree(_)) => {
                    let (member, score) = split(kind, record);
                    push_scored(out, score_of(score), member);
                }
                _ => records::push(out, &[self.without_hash(record)]),
            });
    }
}

/// A collection that is being changed.
pub(in crate::store) struct Collection {
    pub(in crate::store) encoding: Encoding,
    pub(in crate::store) items: Sequence,
    pub(in crate::store) names: Tree,
    pub(in crate::store) is_changed: bool,
    /// The time of the change; see [`View::at`].
    pub(in crate::store) at_ms: u64,
}

impl Collection {
    /// A collection without elements. While it is flat, they are added to `buffer`, which is empty.
    pub(in crate::store) fn empty(kind: ValueType, buffer: Vec<u8>) -> Collection {
        match kind.empty() {
            Encoding::Stream => Collection::large(Encoding::Stream, Large::default()),
            encoding => Collection::flat(encoding, buffer),
        }
    }

    /// A flat collection with these records.
    pub(in crate::store) fn flat(encoding: Encoding, records: Vec<u8>) -> Collection {
        Collection {
            encoding,
            items: Sequence::Flat(records),
            names: Tree::default(),
            is_changed: false,
            at_ms: 0,
        }
    }

    /// A large collection.
    pub(in crate::store) fn large(encoding: Encoding, large: Large) -> Collection {
        Collection {
            encoding,
            items: Sequence::Tree(large.items),
            names: large.names,
            is_changed: false,
            at_ms: 0,
        }
    }

    /// Takes the records of a flat collection. Empty if it is large.
    pub(in crate::store) fn take_flat(&mut self) -> Vec<u8> {
        match &mut self.items {
            Sequence::Flat(bytes) => std::mem::take(bytes),
            Sequence::Tree(_) => Vec::new(),
        }
    }

    /// The elements, if the collection is large.
    pub(in crate::store) fn into_large(self) -> Option<Large> {
        match self.items {
            Sequence::Tree(items) if self.encoding.is_tree() => Some(Large {
                items,
                names: self.names,
            }),
            _ => None,
        }
    }

    pub(in crate::store) fn view(&self) -> View<'_> {
        let is_sorted = has_second_tree(self.encoding);
        View {
            encoding: self.encoding,
            items: self.items.items(),
            names: is_sorted.then_some(&self.names),
            at_ms: self.at_ms,
        }
    }

    /// Adds elements that a flat collection of the same type has.
    pub(in crate::store) fn extend(&mut self, flat: &[u8]) {
        let kind = self.encoding.value_type();
        for record in Records(flat) {
            let (name, value) = split_flat(kind, record);
            match kind {
                ValueType::SortedSet => {
                    self.set_score(self.find_score(name), name, score_of(value));
                }
                ValueType::Stream => self.add_stream_record(record),
                ValueType::Hash => drop(self.set_until(name, value, split_expiry(record).0)),
                ValueType::Set => drop(self.set(name, value)),
                ValueType::List | ValueType::Module => self.insert(usize::MAX, name),
                ValueType::String => unreachable!("a string has no elements"),
            }
        }
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        match self.encoding {
            Encoding::HashTreeExpiring => self.items.is_empty() || self.view().has_only_expired(),
            Encoding::Stream => self.items.is_empty() && self.names.len() == 0,
            _ => self.items.is_empty(),
        }
    }

    /// If it is a list or a stream with elements that are spilled before other values: the binary logarithm of its
    /// bytes in memory.
    #[inline]
    pub(in crate::store) fn hot_middle(&self) -> Option<u32> {
        let Sequence::Tree(tree) = &self.items else {
            return None;
        };
        let bytes = tree.hot_bytes();
        chunk::has_hot_middle(self.encoding, bytes).then(|| bytes.ilog2())
    }

    fn make_large(&mut self) {
        let (mut large, flat) = (
            Collection::large(self.encoding.large(), Large::default()),
            self.take_flat(),
        );
        large.extend(&flat);
        let at_ms = self.at_ms;
        *self = large;
        (self.is_changed, self.at_ms) = (true, at_ms);
    }

    /// Sets the value of a field, which then has no expiry, or adds a member. Returns whether it is new.
    pub(in crate::store) fn set(&mut self, name: &[u8], value: &[u8]) -> bool {
        self.set_until(name, value, None)
    }

    /// Sets the value and the expiry of a field, or adds a member. Returns whether it is new.
    pub(in crate::store) fn set_until(
        &mut self,
        name: &[u8],
        value: &[u8],
        expire_at_ms: Option<u64>,
    ) -> bool {
        let found = self.view().locate(name);
        self.set_at(
            found.map(|it| (it.at, it.expire_at_ms)),
            (name, value),
            expire_at_ms,
        )
    }

    /// Gives a field the value that `change` makes of its present one, with a single search. It keeps its expiry.
    pub(in crate::store) fn update<V: AsRef<[u8]>, E>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(Option<&[u8]>) -> Result<V, E>,
    ) -> Result<V, E> {
        let found = self.view().locate(name);
        let live = found
            .ok()
            .filter(|it| !is_expired(it.expire_at_ms, self.at_ms));
        let value = change(live.map(|it| it.value))?;
        let expire_at_ms = live.and_then(|it| it.expire_at_ms);
        self.set_at(
            found.map(|it| (it.at, it.expire_at_ms)),
            (name, value.as_ref()),
            expire_at_ms,
        );
        Ok(value)
    }

    /// `found`: the position and the expiry of the name, or where it is inserted.
    pub(in crate::store) fn set_at(
        &mut self,
        found: Result<(Spot, Option<u64>), Spot>,
        (name, value): Element<'_>,
        expire_at_ms: Option<u64>,
    ) -> bool {
        let old_ms = found.ok().and_then(|(_, old_ms)| old_ms);
        let (Ok((Spot { cursor, hash }, _)) | Err(Spot { cursor, hash })) = found;
        let found = found.and(Ok(cursor)).or(Err(cursor));
        let is_set = self.encoding.value_type() == ValueType::Set;
        if is_set && found.is_ok() {
            return false;
        }
        self.is_changed = true;
        let count = found.map_or(cursor.index, |_| 0) + 1;
        if !self.encoding.is_tree() && !self.may_stay_flat(count, name, value) {
            self.make_large();
            return self.set_until(name, value, expire_at_ms);
        }
        if expire_at_ms.is_some() {
            self.encoding = self.encoding.with_expiring_fields();
        }
        let hash = self.encoding.is_tree().then_some(hash);
        if let Some(hash) = hash.filter(|_| old_ms != expire_at_ms) {
            self.move_time(hash, old_ms, expire_at_ms);
        }
        let mut head = [0; 20];
        let mut len = 0;
        if let Some(at_ms) = expire_at_ms {
            let (mark, time) = (FIELD_EXPIRY_MARK, at_ms.to_le_bytes());
            len = mark.len() + time.len();
            head[..mark.len()].copy_from_slice(&mark);
            head[mark.len()..len].copy_from_slice(&time);
        }
        if !is_set {
            len = write_varint(&mut head, len, name.len());
        }
        let hash = hash.as_ref().map_or(&[][..], |hash| hash);
        self.items.put_at(found, &[hash, &head[..len], name, value]);
        found.is_err() || is_expired(old_ms, self.at_ms)
    }

    /// Sets the encoding that a collection of `count` elements with these names has.
    pub(in crate::store) fn adjust_encoding<'n>(
        &mut self,
        count: usize,
        mut names: impl Iterator<Item = &'n [u8]>,
    ) {
        if !names.all(|name| self.may_stay_flat(count, name, &[])) {
            self.encoding = self.encoding.large();
        }
    }

    /// Whether the collection is still small with a new or changed element.
    fn may_stay_flat(&mut self, count: usize, name: &[u8], value: &[u8]) -> bool {
        if self.encoding == Encoding::Integers {
            if number::parse_i64(name).is_some() {
                return count <= INTEGERS_MAX;
            }
            self.encoding = Encoding::SetFlat;
        }
        count <= ELEMENTS_MAX && name.len().max(value.len()) <= ELEMENT_BYTES_MAX
    }

    /// Removes a field or a member. Returns whether it existed.
    pub(in crate::store) fn remove_name(&mut self, name: &[u8]) -> bool {
        let Some(Found {
            at,
            value,
            expire_at_ms,
        }) = self.view().get_timed(name)
        else {
            return false;
        };
        if self.encoding == Encoding::SortedSetTree {
            let rank = self.view().rank(value, name);
            self.items.remove_at(&rank);
            self.names.remove_at(&at.cursor);
        } else {
            self.items.remove_at(&at.cursor);
        }
        if self.encoding == Encoding::HashTreeExpiring {
            self.move_time(at.hash, expire_at_ms, None);
        }
        self.is_changed = true;
        true
    }

    /// The position of a member in the records by name and its score, or the position at which it would be inserted.
    pub(in crate::store) fn find_score(&self, member: &[u8]) -> Result<(Spot, f64), Spot> {
        let found = self.view().locate(member);
        found.map(|it| (it.at, score_of(it.value)))
    }

    /// Sets the score of a member. `found`: what [`find_score`](Self::find_score) returns for it.
    pub(in crate::store) fn set_score(
        &mut self,
        found: Result<(Spot, f64), Spot>,
        member: &[u8],
        score: f64,
    ) {
        let new = score_bytes(score);
        let old = found.ok().map(|(_, old)| old);
        if old == Some(score) {
            return;
        }
        let (Ok((Spot { cursor, hash }, _)) | Err(Spot { cursor, hash })) = found;
        let count = found.map_or(cursor.index, |_| 0) + 1;
        if !self.encoding.is_tree() && !self.may_stay_flat(count, member, &[]) {
            self.make_large();
            return self.set_score(self.find_score(member), member, score);
        }
        self.is_changed = true;
        if let Some(old) = old {
            let at = match self.encoding.is_tree() {
                true => self.view().rank(&score_bytes(old), member),
                false => cursor,
            };
            self.items.remove_at(&at);
        }
        let at = self.view().rank(&new, member);
        if !self.encoding.is_tree() {
            let new = without_zeros(&new);
            self.items
                .put_at(Err(at), &[&[new.len() as u8], new, member]);
        } else {
            self.items.put_at(Err(at), &[&new, member]);
            self.names
                .put_at(old.map(|_| cursor).ok_or(cursor), &[&hash, &new, member]);
        }
    }

    /// Removes the elements in this range, not of a hash.
    pub(in crate::store) fn remove(&mut self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        self.is_changed = true;
        if self.encoding == Encoding::SortedSetTree && range.len() == self.names.len() {
            self.names.remove(range.clone());
        } else if self.encoding == Encoding::SortedSetTree {
            for record in self.items.items().iter(range.clone()) {
                let member = &record[SCORE_BYTES..];
                if let (at, Some(_)) = find_hashed(&self.names, ValueType::SortedSet, member) {
                    self.names.remove_at(&at.cursor);
                }
            }
        }
        self.items.remove(range);
    }

    /// Inserts a value into a list.
    pub(in crate::store) fn insert(&mut self, index: usize, value: &[u8]) {
        self.items.insert(index, &[value]);
        self.check_list();
    }

    /// Replaces a value of a list.
    pub(in crate::store) fn replace(&mut self, index: usize, value: &[u8]) {
        self.items.replace(index, &[value]);
        self.check_list();
    }

    fn check_list(&mut self) {
        self.is_changed = true;
        if let Sequence::Flat(bytes) = &self.items
            && bytes.len() > LIST_BYTES_MAX
        {
            self.make_large();
        }
    }
}
