//! The key of an operation, as a module type sees it. A value has one of two forms, and begins with the number of its
//! type, which the type itself does not see.
//!
//! | form | suits | undo of a small change |
//! |---|---|---|
//! | bytes | filters, sketches, small documents | the overwritten bytes |
//! | ordered records, flat while they are few and in a tree otherwise | large documents | the edits of the tree |
//!
//! Deliberately absent: the time and random numbers. A parser puts what an operation needs into its arguments.

use std::ops::Range;

use crate::command::modules::ModuleType;
use crate::command::op::{Encoding, Event, ValueType};
use crate::config::VALUE_BYTES_MAX;
use crate::shared::{SHARED_BYTES_MIN, Shared};
use crate::store::structures::collection::{Collection, LIST_BYTES_MAX, View};
use crate::store::structures::large::Large;
use crate::store::structures::records;
use crate::store::structures::sequence::Items;
use crate::store::structures::table::Item;
use crate::store::visit::Visit;
use crate::store::{Entry, TOO_LONG};

/// The error of a change of bytes in records, or of records in bytes.
const OTHER_FORM: &str = "ERR the value has another form than this operation needs";
/// The event of a change that has no notification.
pub const NO_EVENT: u8 = u8::MAX;
/// The most bytes of a filter or a sketch. Its dump fits into one argument.
/// A logged write may have failed in part at this limit, which thus belongs to the format.
const PADDED_BYTES_MAX: usize = 500 << 20;
/// The smallest page of the supported systems.
const PAGE_BYTES: usize = 4 << 10;

/// The length of a filter or a sketch.
///
/// # Errors
/// It exceeds the limit.
pub fn checked_len(bytes: u128) -> Result<usize, &'static str> {
    match bytes <= PADDED_BYTES_MAX as u128 {
        true => Ok(bytes as usize),
        false => Err("ERR a filter or a sketch may take at most 500 MiB"),
    }
}

impl<'a> Entry<'a> {
    /// The byte with the number of the module type, if the value has one.
    pub(in crate::store) fn module_head(&self) -> Option<&'a [u8]> {
        match self.encoding {
            Encoding::ModuleBytes => self.value.get(..1),
            Encoding::ModuleFlat | Encoding::ModuleTree => View::of(*self).items.get(0)?.get(..1),
            _ => None,
        }
    }

    /// The module type, if the value has one.
    pub(in crate::store) fn module_type(&self) -> Option<&'static ModuleType> {
        ModuleType::of(self.module_head()?[0])
    }

    /// The name that TYPE returns.
    pub fn type_name(&self) -> &'static str {
        self.module_type()
            .map_or(self.encoding.value_type().name(), |it| it.name)
    }
}

/// A value in the store.
#[derive(Clone, Copy)]
pub enum Stored<'a> {
    /// Its bytes.
    Bytes(&'a [u8]),
    /// Its records.
    Records(Records<'a>),
}

impl<'a> Stored<'a> {
    /// The bytes of memory that it takes.
    pub fn bytes(self) -> usize {
        match self {
            Stored::Bytes(bytes) | Stored::Records(Records(Items::Flat(bytes))) => bytes.len(),
            Stored::Records(Records(Items::Tree(tree))) => tree.allocated(),
        }
    }

    /// Its bytes, unless it has records.
    pub fn as_bytes(self) -> Option<&'a [u8]> {
        match self {
            Stored::Bytes(bytes) => Some(bytes),
            Stored::Records(_) => None,
        }
    }

    /// The value of an entry that has a module type.
    pub(super) fn of(entry: Entry<'a>) -> Stored<'a> {
        match entry.encoding.is_bytes() {
            true => Stored::Bytes(&entry.value[1..]),
            false => Stored::Records(Records(View::of(entry).items)),
        }
    }
}

/// A whole value that is not stored yet.
pub enum Content {
    /// Its bytes.
    Bytes(Vec<u8>),
    /// Its records: at least one.
    Records(Vec<Vec<u8>>),
}

impl Content {
    /// The encoding and the flat value; `None` without records.
    pub(super) fn flat(&self, of: &ModuleType) -> Option<(Encoding, Vec<u8>)> {
        let all = match self {
            Content::Bytes(bytes) => {
                return Some((Encoding::ModuleBytes, [&[of.number], &bytes[..]].concat()));
            }
            Content::Records(all) if all.is_empty() => return None,
            Content::Records(all) => all,
        };
        let mut flat = Vec::new();
        records::push(&mut flat, &[&[of.number]]);
        all.iter().for_each(|it| records::push(&mut flat, &[it]));
        Some(match flat.len() > LIST_BYTES_MAX {
            true => (Encoding::ModuleTree, flat),
            false => (Encoding::ModuleFlat, flat),
        })
    }
}

/// The records of a value. In a tree, finding one takes logarithmic time.
#[derive(Clone, Copy)]
pub struct Records<'a>(pub(in crate::store) Items<'a>);

impl<'a> Records<'a> {
    /// Their number.
    pub fn count(self) -> usize {
        self.0.len() - 1
    }

    /// The record at a position.
    pub fn get(self, at: usize) -> Option<&'a [u8]> {
        self.0.get(at.checked_add(1)?)
    }

    /// Those of the records in a range that exist.
    pub fn iter(self, range: Range<usize>) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let end = range.end.min(self.count());
        self.0.iter(range.start.min(end) + 1..end + 1)
    }

    /// In sorted records: the position of the first one for which `is_before` is false.
    pub fn partition_point(self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let is_head = |record: &[u8]| {
            record.len() == 1 && self.0.get(0).is_some_and(|it| std::ptr::eq(it, record))
        };
        self.0
            .seek(None, &|record| is_head(record) || is_before(record))
            .0
            .index
            - 1
    }
}

/// Records that are being changed. Each method panics for a position that they do not have.
pub struct RecordsMut<'c> {
    all: &'c mut Collection,
    of: &'static ModuleType,
}

impl RecordsMut<'_> {
    /// The records as they are now; `None` if there are none.
    pub fn records(&self) -> Option<Records<'_>> {
        (!self.all.is_empty()).then(|| Records(self.all.items.items()))
    }

    fn count(&self) -> usize {
        self.records().map_or(0, Records::count)
    }

    /// Inserts a record before a position.
    pub fn insert(&mut self, at: usize, record: &[u8]) {
        assert!(at <= self.count());
        if self.all.is_empty() {
            self.all.insert(0, &[self.of.number]);
        }
        self.all.insert(at + 1, record);
    }

    /// Replaces the record at a position.
    pub fn replace(&mut self, at: usize, record: &[u8]) {
        assert!(at < self.count());
        self.all.replace(at + 1, record);
    }

    /// Removes the records in a range.
    pub fn remove(&mut self, range: Range<usize>) {
        assert!(range.end <= self.count());
        match range.len() == self.count() && !range.is_empty() {
            true => self.all.remove(0..range.end + 1),
            false => self.all.remove(range.start + 1..range.end + 1),
        }
    }
}

/// A key that is missing, or has a value of one module type. Changes keep the expiry. The last one of an
/// operation may name the position of its event in [`ModuleType::events`].
pub struct ModuleKey<'v, 'd, 'k> {
    visit: &'v mut Visit<'d, 'k>,
    of: &'static ModuleType,
    is_write: bool,
}

impl<'v, 'd, 'k> ModuleKey<'v, 'd, 'k> {
    /// Records the access, or the miss of a read.
    pub(super) fn new(
        visit: &'v mut Visit<'d, 'k>,
        of: &'static ModuleType,
        is_write: bool,
    ) -> Self {
        if !is_write {
            visit.access_key();
        }
        ModuleKey {
            visit,
            of,
            is_write,
        }
    }

    /// The value, if the key exists.
    pub fn value(&self) -> Option<Stored<'_>> {
        self.visit.entry().map(Stored::of)
    }

    /// The bytes of the value, if the key exists. Records have none.
    #[inline]
    pub fn bytes(&self) -> Option<&[u8]> {
        Some(self.value()?.as_bytes().unwrap_or_default())
    }

    /// Changes bytes in place, without an event. The key is first created, or padded with zeros to `len`; it must not
    /// have records. `change` may overwrite `ranges`, and the bytes that were added.
    #[inline]
    pub fn overwrite<R>(
        &mut self,
        len: usize,
        ranges: impl IntoIterator<Item = Range<usize>>,
        change: impl FnOnce(&mut [u8]) -> R,
    ) -> R {
        self.changed(NO_EVENT);
        if !self.visit.exists() {
            self.visit
                .put_silently(&[self.of.number], None, Encoding::ModuleBytes);
            self.visit.resume();
        }
        let old = self.bytes().expect("the value has no records").len();
        let ranges = ranges.into_iter().map(|it| it.start + 1..it.end + 1);
        let result = self.visit.edit(len + 1, ranges, |value, _| {
            // The account of the process's memory counts only pages that were written.
            value[old + 1..]
                .iter_mut()
                .step_by(PAGE_BYTES)
                .for_each(|it| *it = std::hint::black_box(0));
            change(&mut value[1..])
        });
        self.visit.resume();
        result
    }

    /// Replaces the bytes by a copy of the first `len`, if there are more. It has no event.
    pub fn truncate(&mut self, len: usize) {
        let Some(bytes) = self.bytes().filter(|it| it.len() > len) else {
            return;
        };
        let kept = Shared::from([&[self.of.number], &bytes[..len]].concat());
        self.changed(NO_EVENT);
        self.visit.store(&Item {
            key: self.visit.key(),
            value: &kept,
            expire_at_ms: self.visit.expiry(),
            encoding: Encoding::ModuleBytes,
            access: self.visit.access(),
            shared: (len >= SHARED_BYTES_MIN).then_some(&kept),
            large: None,
            is_stub: false,
        });
        self.visit.resume();
    }

    fn changed(&mut self, event: u8) {
        assert!(
            self.is_write,
            "a read is not logged, so it must change nothing"
        );
        self.visit.effect.set_modified();
        self.visit.effect.add_module_event(self.of, event);
    }

    /// Replaces the value, also by one of the other form. The key is deleted if that has no records.
    ///
    /// # Errors
    /// Its bytes are too many.
    pub fn replace(mut self, content: &Content, event: u8) -> Result<(), &'static str> {
        match content.flat(self.of) {
            Some((encoding, flat)) if encoding.is_bytes() && flat.len() > VALUE_BYTES_MAX => {
                return Err(TOO_LONG);
            }
            Some((encoding, flat)) => self
                .visit
                .put_silently(&flat, self.visit.expiry(), encoding),
            None if self.visit.exists() => self.visit.remove(Event::Del),
            None => return Ok(()),
        }
        self.changed(event);
        Ok(())
    }

    /// Replaces the value by bytes, without an event. This is the only change that removes the expiry.
    pub fn recreate(mut self, bytes: &[u8]) {
        self.visit.put_silently(
            &[&[self.of.number], bytes].concat(),
            None,
            Encoding::ModuleBytes,
        );
        self.changed(NO_EVENT);
    }

    /// Replaces the value by records in a tree, the first of which is the number of the type.
    pub(super) fn replace_tree(mut self, tree: &Large, event: u8) {
        self.visit.put_tree(tree, Encoding::ModuleTree);
        self.changed(event);
    }

    /// Deletes the key, without the event `del`.
    pub fn delete(mut self, event: u8) {
        if self.visit.remove_silently() {
            self.changed(event);
        }
    }

    /// Overwrites bytes: each patch is a position and the new bytes. Missing bytes before them are added as zeros.
    ///
    /// # Errors
    /// The value has records, or would become too long.
    pub fn patch(mut self, patches: &[(usize, &[u8])], event: u8) -> Result<(), &'static str> {
        let ends = patches
            .iter()
            .map(|(at, bytes)| at.saturating_add(bytes.len()));
        let len = ends.max().unwrap_or(0);
        if len >= VALUE_BYTES_MAX {
            return Err(TOO_LONG);
        }
        if let Some(Stored::Records(_)) = self.value() {
            return Err(OTHER_FORM);
        }
        let ranges = patches.iter().map(|(at, bytes)| *at..at + bytes.len());
        self.overwrite(len, ranges, |value| {
            for &(at, bytes) in patches {
                value[at..][..bytes.len()].copy_from_slice(bytes);
            }
        });
        self.changed(event);
        Ok(())
    }

    /// Changes the records. The key is created with the first one, and deleted with the last one.
    ///
    /// # Errors
    /// The value has bytes.
    pub fn edit<R>(
        mut self,
        event: u8,
        change: impl FnOnce(&mut RecordsMut<'_>) -> R,
    ) -> Result<R, &'static str> {
        if let Some(Stored::Bytes(_)) = self.value() {
            return Err(OTHER_FORM);
        }
        let of = self.of;
        let (result, is_changed) = self.visit.edit_collection(ValueType::Module, |all| {
            (change(&mut RecordsMut { all, of }), all.is_changed)
        });
        if is_changed {
            self.changed(event);
        }
        Ok(result)
    }
}
