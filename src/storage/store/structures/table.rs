//! A small table: at most a few hundred keys, so that iterating over it takes microseconds.
//!
//! ```text
//! index: 20 lines  --address-->  heap: [entry]
//! ```
//!
//! The index holds only addresses: 64 bytes for twelve, tags included. The entries are in the heap of the dictionary,
//! which is passed to every method that needs them.
//!
//! The index is an array inside the table and has its full size from the beginning: most tables fill up, and an array
//! that never grows does not fragment memory.
//!
//! Invariants: every address in the index is that of an entry; `keys` counts them; no entry expires before
//! `earliest_ms`, and no field of a hash; `expiring` counts the entries with an expiry, `expiring_hashes` those whose
//! fields may expire.

use super::collection::View;
use super::large::Large;
use crate::command::op::Encoding;
use crate::shared::Shared;
use crate::store::cold::stub::Stub;
use crate::store::memory::entry::{self, Body, Head, INLINE_BYTES_MAX, Label, NEVER};
use crate::store::memory::heap::Heap;
use crate::store::memory::index::{self, Index};
use crate::store::memory::long::Long;
use crate::store::{Entry, HashSeed};

/// A property of keys.
pub(in crate::store) type KeyTest<'f> = &'f dyn Fn(&[u8]) -> bool;

/// A table with this many entries splits before the next one is added.
pub(in crate::store) const ENTRIES_MAX: usize = index::ADDRESSES_MAX;
/// Bytes per key of a table that is three quarters full.
pub(in crate::store) const INDEX_BYTES_PER_KEY: usize = size_of::<Table>() * 4 / (ENTRIES_MAX * 3);

/// Counts of a table, summed up by the dictionary.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Tally {
    pub(in crate::store) keys: usize,
    pub(in crate::store) expiring: usize,
    pub(in crate::store) expiring_hashes: usize,
}

/// A value to store under a key.
#[derive(Clone, Copy)]
pub(in crate::store) struct Item<'a> {
    pub(in crate::store) key: &'a [u8],
    pub(in crate::store) value: &'a [u8],
    pub(in crate::store) expire_at_ms: Option<u64>,
    pub(in crate::store) encoding: Encoding,
    pub(in crate::store) access: u32,
    /// A reference to the value that the store may keep instead of a copy.
    pub(in crate::store) shared: Option<&'a Shared>,
    /// The elements, if the value is a large collection. `value` is not used then.
    pub(in crate::store) large: Option<&'a Large>,
    /// Whether `value` is the stub of a cold value.
    pub(in crate::store) is_stub: bool,
}

impl<'a> Item<'a> {
    /// The item with a value that [`Long::duplicate`] has returned.
    pub(in crate::store) fn with_value(self, value: &'a Long) -> Item<'a> {
        let shared = match value {
            Long::Shared(shared) => Some(shared),
            Long::Owned(_) | Long::Large(_) => None,
        };
        Item {
            value: value.bytes(),
            shared,
            large: value.large(),
            ..self
        }
    }

    /// The value for a place outside of the heap's pages.
    fn to_long(self) -> Long {
        match (self.large, self.shared) {
            (Some(large), _) => Long::Large(Box::new(large.clone())),
            (_, Some(value)) => Long::Shared(value.clone()),
            _ => Long::Owned(self.value.to_vec()),
        }
    }

    /// Adds the value to the heap.
    fn add_outside(&self, heap: &mut Heap) -> Body<'a> {
        let place = heap.add_outside(self.to_long());
        heap.list_if_long(place, self.encoding, self.key);
        Body::Outside(place)
    }

    /// When the next field of a hash expires.
    fn next_field_expiry(&self) -> Option<u64> {
        if self.is_stub {
            return Stub::field_times(self.value).first();
        }
        let entry = Entry {
            value: self.value,
            expire_at_ms: None,
            encoding: self.encoding,
            large: self.large,
            continues: false,
        };
        View::of(entry).next_expiry()
    }

    /// The place of a value that is not outside.
    #[inline]
    fn inline(&self) -> Body<'a> {
        match self.is_stub {
            false => Body::Inline(self.value),
            true => Body::Cold(self.value),
        }
    }

    #[inline]
    fn is_outside(&self) -> bool {
        self.value.len() > INLINE_BYTES_MAX || self.large.is_some()
    }
}

/// See the module.
pub(in crate::store) struct Table {
    index: Index,
    earliest_ms: u64,
    keys: u32,
    expiring: u32,
    expiring_hashes: u32,
    depth: u8,
}

impl Table {
    /// An empty table.
    pub(in crate::store) fn new(depth: u8) -> Table {
        Table {
            index: Index::EMPTY,
            earliest_ms: u64::MAX,
            keys: 0,
            expiring: 0,
            expiring_hashes: 0,
            depth,
        }
    }

    /// Number of leading bits of the hash that all keys of this table share.
    pub(in crate::store) fn depth(&self) -> u8 {
        self.depth
    }

    pub(in crate::store) fn len(&self) -> usize {
        self.keys as usize
    }

    /// No entry expires before this time.
    pub(in crate::store) fn earliest_ms(&self) -> u64 {
        self.earliest_ms
    }

    #[inline]
    pub(in crate::store) fn tally(&self) -> Tally {
        Tally {
            keys: self.len(),
            expiring: self.expiring as usize,
            expiring_hashes: self.expiring_hashes as usize,
        }
    }

    #[inline]
    pub(in crate::store) fn index(&self) -> &Index {
        &self.index
    }

    #[inline]
    pub(in crate::store) fn find(&self, hash: u64, key: &[u8], heap: &Heap) -> Option<u32> {
        self.index.find(hash, |at| {
            let bytes = heap.get(at);
            Head::read(bytes).key(bytes) == key
        })
    }

    /// Addresses of all entries, in no particular order.
    pub(in crate::store) fn addresses(&self) -> impl Iterator<Item = u32> + '_ {
        self.index.addresses().take(self.len())
    }

    /// Adds a key that does not exist. The table is not full.
    pub(in crate::store) fn insert(&mut self, hash: u64, item: &Item<'_>, heap: &mut Heap) {
        assert!(self.len() < ENTRIES_MAX, "the table is not full");
        let label = Label {
            encoding: item.encoding,
            expiry: item.expire_at_ms,
            access: item.access,
        };
        let body = match item.is_outside() {
            false => item.inline(),
            true => item.add_outside(heap),
        };
        if item.is_stub {
            heap.count_stub(item.value, item.encoding);
        }
        let at = heap.add(label, item.key, body);
        self.count_expiry(None, item.expire_at_ms);
        self.count_fields(Encoding::Plain, item.encoding, || item.next_field_expiry());
        self.index.insert(hash, at);
        self.keys += 1;
    }

    /// Replaces the entry at `at`.
    pub(in crate::store) fn replace(
        &mut self,
        hash: u64,
        at: u32,
        item: &Item<'_>,
        heap: &mut Heap,
    ) {
        let bytes = heap.get(at);
        let head = Head::read(bytes);
        self.count_expiry(head.expiry(bytes), item.expire_at_ms);
        self.count_fields(head.encoding(), item.encoding, || item.next_field_expiry());
        if head.is_stub() {
            heap.uncount_stub(at);
        }
        if item.is_stub {
            heap.count_stub(item.value, item.encoding);
        }
        let kept_field = head.has_expiry_field().then_some(NEVER);
        let label = Label {
            encoding: item.encoding,
            expiry: item.expire_at_ms.or(kept_field),
            access: item.access,
        };
        let body = match (head.outside(), item.is_outside()) {
            (None, false) => item.inline(),
            (None, true) => item.add_outside(heap),
            (Some(place), false) => {
                heap.remove_outside(place);
                item.inline()
            }
            (Some(place), true)
                if item.large.is_none() && heap.outside(place).is_reusable_for(item.value) =>
            {
                heap.change_outside(place, |old| overwrite(old, item.value));
                Body::Outside(place)
            }
            (Some(place), true) => {
                heap.remove_outside(place);
                item.add_outside(heap)
            }
        };
        self.rewrite(hash, at, label, item.key, body, heap);
    }

    /// Rewrites the entry at `at`. Returns its new address, which the index has as well.
    fn rewrite(
        &mut self,
        hash: u64,
        at: u32,
        label: Label,
        key: &[u8],
        body: Body<'_>,
        heap: &mut Heap,
    ) -> u32 {
        let new_at = heap.rewrite(at, label, key, body);
        if new_at != at {
            self.index.repoint(hash, at, new_at);
        }
        new_at
    }

    /// Replaces the address of an entry that was moved.
    pub(in crate::store) fn repoint(&mut self, hash: u64, at: u32, new_at: u32) {
        self.index.repoint(hash, at, new_at);
    }

    /// Removes the entry at `at`.
    pub(in crate::store) fn remove(&mut self, hash: u64, at: u32, heap: &mut Heap) {
        self.index.remove(hash, at);
        self.keys -= 1;
        let bytes = heap.get(at);
        let head = Head::read(bytes);
        self.count_expiry(head.expiry(bytes), None);
        self.count_fields(head.encoding(), Encoding::Plain, || None);
        if let Some(place) = head.outside() {
            heap.remove_outside(place);
        } else if head.is_stub() {
            heap.uncount_stub(at);
        }
        heap.free(at);
    }

    /// Updates the counts for an entry whose expiry changes.
    fn count_expiry(&mut self, old: Option<u64>, new: Option<u64>) {
        self.expiring -= u32::from(old.is_some());
        if let Some(at_ms) = new {
            self.expiring += 1;
            self.earliest_ms = self.earliest_ms.min(at_ms);
        } else if self.expiring == 0 && self.expiring_hashes == 0 {
            self.earliest_ms = u64::MAX;
        }
    }

    /// Updates the counts for an entry whose encoding changes. `next_ms` returns when the next of its fields expires.
    #[inline]
    fn count_fields(
        &mut self,
        old: Encoding,
        new: Encoding,
        next_ms: impl FnOnce() -> Option<u64>,
    ) {
        self.expiring_hashes -= u32::from(old.has_expiring_fields());
        if new.has_expiring_fields() {
            self.expiring_hashes += 1;
            self.earliest_ms = self.earliest_ms.min(next_ms().unwrap_or(u64::MAX));
        }
    }

    /// Records the encoding of a large hash that was changed in place, and when its next field expires.
    pub(in crate::store) fn update_hash(&mut self, at: u32, encoding: Encoding, heap: &mut Heap) {
        let bytes = heap.get_mut(at);
        let head = Head::read(bytes);
        head.write_encoding(bytes, encoding);
        let next_ms = || first_field_expiry(heap, at);
        self.count_fields(head.encoding(), encoding, next_ms);
    }

    /// Sets or removes the expiry.
    pub(in crate::store) fn set_expiry(
        &mut self,
        hash: u64,
        at: u32,
        expire_at_ms: Option<u64>,
        heap: &mut Heap,
    ) {
        let bytes = heap.get_mut(at);
        let head = Head::read(bytes);
        self.count_expiry(head.expiry(bytes), expire_at_ms);
        if head.has_expiry_field() {
            head.write_expiry(bytes, expire_at_ms.unwrap_or(NEVER));
        } else if expire_at_ms.is_some() {
            let old = bytes[..head.end()].to_vec();
            let label = Label {
                expiry: expire_at_ms,
                ..head.label(&old)
            };
            self.rewrite(hash, at, label, head.key(&old), head.body(&old), heap);
        }
    }

    /// The value to be changed in place, zero-padded to at least `len` bytes. Its encoding becomes raw.
    pub(in crate::store) fn edit<'h>(
        &mut self,
        hash: u64,
        at: u32,
        len: usize,
        heap: &'h mut Heap,
    ) -> &'h mut [u8] {
        let bytes = heap.get_mut(at);
        let head = Head::read(bytes);
        assert!(!head.is_stub(), "a value is loaded before it is edited");
        if head.encoding() != Encoding::ModuleBytes {
            head.write_encoding(bytes, Encoding::Raw);
        }
        if let Some(place) = head.outside() {
            return heap.change_outside(place, |value| grow_zeroed(value, len));
        }
        if len <= head.inline(bytes).len() {
            return head.inline_mut(heap.get_mut(at));
        }
        let old = bytes[..head.end()].to_vec();
        let label = Head::read(&old).label(&old);
        let mut value = head.inline(&old).to_vec();
        grow_zeroed(&mut value, len);
        if len <= INLINE_BYTES_MAX {
            let at = self.rewrite(hash, at, label, head.key(&old), Body::Inline(&value), heap);
            let bytes = heap.get_mut(at);
            return Head::read(bytes).inline_mut(bytes);
        }
        let place = heap.add_outside(Long::Owned(value));
        self.rewrite(hash, at, label, head.key(&old), Body::Outside(place), heap);
        heap.change_outside(place, |_| {})
    }

    /// Removes expired entries, calls `removed` for each key, and returns their number. `due` receives the keys of
    /// hashes with expired fields. Keys for which `is_pending` returns true stay as they are.
    pub(in crate::store) fn sweep(
        &mut self,
        (at_ms, is_pending): (u64, KeyTest<'_>),
        heap: &mut Heap,
        seed: HashSeed,
        removed: &mut dyn FnMut(&[u8]),
        due: &mut Vec<Box<[u8]>>,
    ) -> usize {
        let (mut earliest_ms, mut expired) = (u64::MAX, Vec::new());
        for at in self.index.addresses() {
            let bytes = heap.get(at);
            let head = Head::read(bytes);
            match head.expiry(bytes) {
                Some(expire_at_ms) if at_ms > expire_at_ms && !is_pending(head.key(bytes)) => {
                    removed(head.key(bytes));
                    expired.push(at);
                }
                expiry => earliest_ms = earliest_ms.min(expiry.unwrap_or(u64::MAX)),
            }
            if head.encoding().has_expiring_fields()
                && let Some(next_ms) = first_field_expiry(heap, at)
            {
                earliest_ms = earliest_ms.min(next_ms);
                if at_ms > next_ms && !is_pending(head.key(bytes)) {
                    due.push(head.key(bytes).into());
                }
            }
        }
        for &at in &expired {
            self.remove(hash_of(at, heap, seed), at, heap);
        }
        self.earliest_ms = earliest_ms;
        expired.len()
    }

    /// Moves the entries whose next hash bit is set to a new table, which it returns. Both tables are one bit deeper
    /// then.
    pub(in crate::store) fn split(&mut self, heap: &Heap, seed: HashSeed) -> Table {
        let bit = 1u64 << (63 - self.depth);
        let mut halves = [0; 2].map(|_| Table::new(self.depth + 1));
        for at in self.index.addresses() {
            let hash = hash_of(at, heap, seed);
            halves[usize::from(hash & bit != 0)].take_over(self, hash, at, heap);
        }
        let [lower, upper] = halves;
        assert_eq!(lower.len() + upper.len(), self.len());
        *self = lower;
        upper
    }

    /// Adds the entry at `at` of a table that is being dissolved.
    #[inline]
    pub(in crate::store) fn take_over(&mut self, from: &Table, hash: u64, at: u32, heap: &Heap) {
        let bytes = heap.get(at);
        let head = Head::read(bytes);
        self.count_expiry(None, head.expiry(bytes));
        self.count_fields(Encoding::Plain, head.encoding(), || Some(from.earliest_ms));
        self.index.insert(hash, at);
        self.keys += 1;
    }
}

/// Replaces the entry at the start of `bytes`, if only its value changes and keeps its length. Returns whether it did.
/// The table is not affected.
#[inline]
pub(in crate::store) fn replace_in_place(bytes: &mut [u8], item: &Item<'_>) -> bool {
    let head = Head::read(bytes);
    let is_inline = head.outside().is_none() && !item.is_outside();
    let expires = head.has_expiry_field() || item.expire_at_ms.is_some();
    let fields_expire = [head.encoding(), item.encoding].map(Encoding::has_expiring_fields);
    if !is_inline || head.is_stub() || item.is_stub || expires || fields_expire != [false; 2] {
        return false;
    }
    let value = head.inline_mut(bytes);
    if value.len() != item.value.len() {
        return false;
    }
    value.copy_from_slice(item.value);
    head.write_encoding(bytes, item.encoding);
    entry::write_access(bytes, item.access);
    true
}

/// When the first field of the hash at `at` expires. It has an encoding for expiring fields, and may be cold.
fn first_field_expiry(heap: &Heap, at: u32) -> Option<u64> {
    let bytes = heap.get(at);
    let head = Head::read(bytes);
    match head.is_stub() {
        true => Stub::field_times(head.inline(bytes)).first(),
        false => View::of(heap.entry(at)).next_expiry(),
    }
}

pub(in crate::store) fn hash_of(at: u32, heap: &Heap, seed: HashSeed) -> u64 {
    let bytes = heap.get(at);
    seed.hash(Head::read(bytes).key(bytes))
}

/// Copies `new` into `old`. Reuses the memory unless it is too small or more than twice as large.
fn overwrite(old: &mut Vec<u8>, new: &[u8]) {
    if old.capacity() < new.len() || old.capacity() / 2 > new.len() {
        *old = new.to_vec();
    } else {
        old.clear();
        old.extend_from_slice(new);
    }
}

/// Zero-pads `value` to at least `len` bytes. A value that more than doubles gets fresh zero pages instead of written
/// zeros; otherwise the capacity grows by at least a quarter.
fn grow_zeroed(value: &mut Vec<u8>, len: usize) {
    if len <= value.len() {
        return;
    }
    if len > value.capacity() {
        if len / 2 > value.len() {
            let mut grown = vec![0; len];
            grown[..value.len()].copy_from_slice(value);
            *value = grown;
            return;
        }
        value.reserve_exact((len - value.len()).max(value.len() / 4));
    }
    value.resize(len, 0);
}
