//! The memory for the entries of a store: slots of a few sizes, cut from pages of one size.
//!
//! ```text
//! page (32 KiB): [slot][slot][free ->][slot][free -> none][ not yet used ...    all slots of one class
//! address: u32 = page * 4096 + position in the page, in units of 8 bytes        32 GiB a store
//! ```
//!
//! Slot sizes grow in steps of 8 bytes up to 128, then in eight steps per doubling up to 4 KiB: an entry wastes four
//! bytes on average, larger ones six percent. A longer entry (its key has kilobytes) gets a page of its own of exactly
//! its length.
//!
//! Why not one growing byte array per table, with compaction? Measured with 10 M keys of 16 bytes and values of 32: all
//! tables grow at the same pace, so that the arrays which they free have sizes that are never allocated again. Resident
//! memory was 85 bytes per key, and 125 after values of other lengths were written, of which 66 and 83 were in use.
//! With pages of one size the allocator has nothing to fragment, an entry does not move when others change, and a table
//! splits by moving numbers only.
//!
//! Values longer than [`entry::INLINE_BYTES_MAX`] are not in pages but in a slab of [`Long`] values.
//!
//! A page that is less than five eighths full, while the other pages of its class have enough free slots for its
//! entries, is reported by [`Heap::take_sparse`]. The dictionary, which knows the addresses, then moves its entries
//! out. That costs at most two moves per freed slot, and one page per write.
//!
//! A free slot begins with a byte that no entry begins with, followed by the position of the next free slot.
//!
//! Invariants: `live` counts the slots in use, [`Class`] sums over pages; a page with free slots is in the list
//! `available` of its class, at position `listed_at`, unless it is being emptied; a page without a live slot is freed,
//! unless it is the only available one of its class.

mod outside;

use std::collections::{BTreeMap, BTreeSet};

use prefetch_index::prefetch_index;
use slab::Slab;

use super::entry::{self, Body, Head, Label};
use super::long::Long;
use super::prefetch::Step;
use crate::command::op::Encoding;
use crate::store::Entry;
use crate::store::cold::stub::ColdSize;
use crate::testing::buggify::{self, Size};

const PAGE_BYTES: usize = 32 * 1024;
const UNIT_BYTES: usize = 8;
const PAGE_UNITS: usize = PAGE_BYTES / UNIT_BYTES;
/// Longest entry in a shared page, in units.
const SHARED_UNITS_MAX: usize = 512;
/// Up to this size, every number of units is a class.
const FINE_UNITS_MAX: usize = 16;
const CLASSES: usize = 56;
/// The class of pages with one long entry.
const ALONE: u8 = CLASSES as u8;
/// The class of unused page numbers.
const UNUSED: u8 = ALONE + 1;
/// Bytes of a cache line.
const LINE_BYTES: usize = 64;
/// Bytes of an entry that are prefetched: a small collection is searched from its start to its end.
const PREFETCH_BYTES_MAX: usize = 8 * LINE_BYTES;
/// Strings from this length on are listed, so that the longest is found quickly.
const HUGE_BYTES: usize = 8 << 20;
/// First byte of a free slot.
const FREE: u8 = 0xFF;
/// End of the list of free slots; not a valid position.
const NONE: u16 = u16::MAX;
const PAGES_MAX: usize = 1 << 20;
/// Pages that are left when the heap counts as full: what is written until that is noticed must fit.
const PAGES_SPARE: usize = 1 << 15;

struct Page {
    bytes: Box<[u8]>,
    class: u8,
    /// Slots in use.
    live: u16,
    /// The first free slot, which has the position of the next one.
    free: u16,
    /// Start of the part that was never used.
    fresh: u16,
    /// Position in `available` of its class, while it has free slots.
    listed_at: u32,
    /// Whether it is in `sparse`.
    is_reported: bool,
}

/// The pages of one class.
#[derive(Default)]
struct Class {
    /// Pages with free slots.
    available: Vec<u32>,
    pages: usize,
    /// Slots in use.
    live: usize,
}

/// See the module.
pub(in crate::store) struct Heap {
    pages: Vec<Page>,
    classes: [Class; CLASSES],
    unused: Vec<u32>,
    sparse: Vec<u32>,
    outside: Slab<Long>,
    /// Places in `outside` of the strings that have at least [`HUGE_BYTES`], and of some that had.
    huge: BTreeSet<usize>,
    /// By their places in `outside`: the keys of the lists and streams with a hot middle, and of some that had one.
    long_keys: BTreeMap<usize, Box<[u8]>>,
    /// Removed values whose memory is freed on another thread.
    freed: Vec<Long>,
    bytes: usize,
    /// Bytes of shared pages that no entry uses.
    free_bytes: usize,
    /// The entries with stubs, which the tables count, and the chunks of the outside values.
    cold: ColdSize,
}

impl Heap {
    pub(in crate::store) fn new() -> Heap {
        Heap {
            pages: Vec::new(),
            classes: std::array::from_fn(|_| Class::default()),
            unused: Vec::new(),
            sparse: Vec::new(),
            outside: Slab::new(),
            huge: BTreeSet::new(),
            long_keys: BTreeMap::new(),
            freed: Vec::new(),
            bytes: 0,
            free_bytes: 0,
            cold: ColdSize::default(),
        }
    }

    /// Bytes of allocated memory, used or not.
    pub(in crate::store) fn bytes(&self) -> usize {
        let lists = self.pages.capacity() * size_of::<Page>();
        self.bytes + lists + self.outside.capacity() * size_of::<Long>()
    }

    /// Bytes of allocated pages that new entries can use.
    pub(in crate::store) fn free_bytes(&self) -> usize {
        self.free_bytes
    }

    #[inline]
    pub(in crate::store) fn cold(&self) -> ColdSize {
        self.cold
    }

    /// Counts the stub of an entry that is added.
    pub(in crate::store) fn count_stub(&mut self, stub: &[u8], encoding: Encoding) {
        self.cold.add(stub, encoding);
    }

    /// Counts the stub of the entry at `at`, which is replaced or removed.
    #[cold]
    pub(in crate::store) fn uncount_stub(&mut self, at: u32) {
        let (page, position) = split(at);
        let bytes = &self.pages[page].bytes[position * UNIT_BYTES..];
        let head = Head::read(bytes);
        self.cold.remove(head.inline(bytes), head.encoding());
    }

    /// Length of the longest string if it has megabytes; otherwise it may be 0.
    pub(in crate::store) fn longest_string(&self) -> usize {
        let strings = self.huge.iter().filter_map(|&it| self.outside.get(it));
        strings.map(|it| it.bytes().len()).max().unwrap_or(0)
    }

    /// Lists a string if it is huge.
    #[inline]
    fn note_length(&mut self, place: usize) {
        let is_huge = |it: &Long| it.bytes().len() >= HUGE_BYTES;
        if is_huge(&self.outside[place]) && self.huge.insert(place) {
            (self.huge).retain(|&it| self.outside.get(it).is_some_and(is_huge));
        }
    }

    /// Whether no writes should be accepted that need memory.
    pub(in crate::store) fn is_full(&self) -> bool {
        let pages_max = buggify::size(Size::StorePages, PAGES_MAX - PAGES_SPARE);
        self.pages.len() - self.unused.len() > pages_max
    }

    /// The bytes from the start of the entry at `at` to the end of its page.
    #[inline]
    pub(in crate::store) fn get(&self, at: u32) -> &[u8] {
        let (page, position) = split(at);
        &self.pages[page].bytes[position * UNIT_BYTES..]
    }

    /// The entry at `at`, whose value is not cold.
    #[inline]
    pub(in crate::store) fn entry(&self, at: u32) -> Entry<'_> {
        let bytes = self.get(at);
        let head = Head::read(bytes);
        debug_assert!(!head.is_stub());
        self.entry_of(head, bytes)
    }

    /// The entry with this head and these bytes. If it has a stub, that is its value.
    #[inline]
    pub(in crate::store) fn entry_of<'h>(&'h self, head: Head, bytes: &'h [u8]) -> Entry<'h> {
        let outside = head.outside().map(|place| self.outside(place));
        Entry {
            value: outside.map_or_else(|| head.inline(bytes), Long::bytes),
            expire_at_ms: head.expiry(bytes),
            encoding: head.encoding(),
            large: outside.and_then(Long::large),
            continues: false,
        }
    }

    /// Fetches the slot at `at` into the cache, at most [`PREFETCH_BYTES_MAX`].
    #[inline]
    pub(in crate::store) fn prefetch(&self, at: u32) {
        let (number, position) = split(at);
        let page = &self.pages[number];
        let begin = position * UNIT_BYTES;
        let len = (units_of(page.class) * UNIT_BYTES).min(PREFETCH_BYTES_MAX);
        for line in 0..len.div_ceil(LINE_BYTES) {
            prefetch_index(&page.bytes, begin + line * LINE_BYTES);
        }
        prefetch_index(&page.bytes, begin + len - 1);
    }

    /// Whether any value is outside of the pages.
    pub(in crate::store) fn has_outside(&self) -> bool {
        !self.outside.is_empty()
    }

    /// Takes a step after [`Step::Entry`]. `None`: the entry has no large collection.
    pub(in crate::store) fn prefetch_outside(&self, at: u32, step: Step) -> Option<()> {
        let large = self.outside(Head::read(self.get(at)).outside()?).large()?;
        for tree in [&large.items, &large.names] {
            match step {
                Step::Index | Step::Entry => {}
                Step::Trees => prefetch_index(std::slice::from_ref(tree), 0),
                Step::Roots => tree.prefetch_root(),
                Step::Records => tree.prefetch_ends(),
            }
        }
        Some(())
    }

    #[inline]
    pub(in crate::store) fn get_mut(&mut self, at: u32) -> &mut [u8] {
        let (page, position) = split(at);
        &mut self.pages[page].bytes[position * UNIT_BYTES..]
    }

    /// Adds an entry and returns its address.
    pub(in crate::store) fn add(&mut self, label: Label, key: &[u8], body: Body<'_>) -> u32 {
        let at = self.allocate(entry::len(label, key, body));
        entry::write(self.get_mut(at), label, key, body);
        at
    }

    /// Replaces the entry at `at` and returns its address, which may be a new one.
    #[inline]
    pub(in crate::store) fn rewrite(
        &mut self,
        at: u32,
        label: Label,
        key: &[u8],
        body: Body<'_>,
    ) -> u32 {
        let len = entry::len(label, key, body);
        let class = self.pages[split(at).0].class;
        let at = if class != ALONE && class_of(len) == Some(class) {
            at
        } else {
            let new_at = self.allocate(len);
            self.free(at);
            new_at
        };
        entry::write(self.get_mut(at), label, key, body);
        at
    }

    /// Bytes of the slot at `at`.
    pub(in crate::store) fn slot_bytes(&self, at: u32) -> usize {
        let page = &self.pages[split(at).0];
        match page.class {
            ALONE => page.bytes.len(),
            class => units_of(class) * UNIT_BYTES,
        }
    }

    fn allocate(&mut self, len: usize) -> u32 {
        let Some(class) = class_of(len) else {
            let page = self.add_page(ALONE, len);
            self.pages[page].live = 1;
            return address(page, 0);
        };
        let number = match self.classes[usize::from(class)].available.last() {
            Some(&number) => number as usize,
            None => {
                let number = self.add_page(class, PAGE_BYTES);
                self.list(number);
                number
            }
        };
        self.classes[usize::from(class)].live += 1;
        self.free_bytes -= units_of(class) * UNIT_BYTES;
        let page = &mut self.pages[number];
        page.live += 1;
        let position = page.take_slot();
        if !page.has_free_slot() {
            self.unlist(number);
        }
        address(number, position)
    }

    /// Frees the slot at `at`, but not the outside value of its entry.
    pub(in crate::store) fn free(&mut self, at: u32) {
        let (number, position) = split(at);
        if self.pages[number].class == ALONE {
            return self.drop_page(number);
        }
        if !self.pages[number].has_free_slot() {
            self.list(number);
        }
        let page = &mut self.pages[number];
        page.give_slot(position);
        page.live -= 1;
        self.free_bytes += units_of(page.class) * UNIT_BYTES;
        let class = &mut self.classes[usize::from(page.class)];
        class.live -= 1;
        if page.live == 0 && class.available.len() > 1 {
            self.unlist(number);
            self.drop_page(number);
        } else if !page.is_reported && is_sparse(page, class) {
            page.is_reported = true;
            self.sparse.push(number as u32);
        }
    }

    /// A page that should be emptied, if there is one. It gets no new entries. The caller moves all entries of
    /// [`Heap::live`] with [`Heap::relocate`], which frees the page after the last one.
    pub(in crate::store) fn take_sparse(&mut self) -> Option<u32> {
        let number = self.sparse.pop()?;
        let page = &mut self.pages[number as usize];
        if !std::mem::take(&mut page.is_reported) || page.live == 0 {
            return None;
        }
        if !is_sparse(page, &self.classes[usize::from(page.class)]) {
            return None;
        }
        self.unlist(number as usize);
        Some(number)
    }

    /// Addresses of the entries of a page.
    pub(in crate::store) fn live(&self, page: u32) -> Vec<u32> {
        let number = page as usize;
        let page = &self.pages[number];
        (0..page.fresh)
            .step_by(units_of(page.class))
            .filter(|&position| page.bytes[usize::from(position) * UNIT_BYTES] != FREE)
            .map(|position| address(number, position))
            .collect()
    }

    /// Moves an entry out of a page that is being emptied, and returns its new address.
    pub(in crate::store) fn relocate(&mut self, at: u32) -> u32 {
        let (number, position) = split(at);
        let class = self.pages[number].class;
        let len = units_of(class) * UNIT_BYTES;
        let begin = position * UNIT_BYTES;
        let new_at = self.allocate(len);
        let (new_number, new_position) = split(new_at);
        let new_begin = new_position * UNIT_BYTES;
        let [old, new] = self
            .pages
            .get_disjoint_mut([number, new_number])
            .expect("a page that is being emptied gets no new entries");
        new.bytes[new_begin..new_begin + len].copy_from_slice(&old.bytes[begin..begin + len]);
        old.live -= 1;
        self.classes[usize::from(class)].live -= 1;
        self.free_bytes += len;
        if self.pages[number].live == 0 {
            self.drop_page(number);
        }
        new_at
    }

    fn add_page(&mut self, class: u8, len: usize) -> usize {
        let page = Page {
            bytes: vec![0; len].into_boxed_slice(),
            class,
            live: 0,
            free: NONE,
            fresh: 0,
            listed_at: 0,
            is_reported: false,
        };
        self.bytes += len;
        if class != ALONE {
            self.classes[usize::from(class)].pages += 1;
            self.free_bytes += PAGE_BYTES;
        }
        if let Some(number) = self.unused.pop() {
            self.pages[number as usize] = page;
            return number as usize;
        }
        assert!(
            self.pages.len() < PAGES_MAX,
            "a store holds at most 32 GiB of entries"
        );
        self.pages.push(page);
        self.pages.len() - 1
    }

    fn drop_page(&mut self, number: usize) {
        let page = &mut self.pages[number];
        self.bytes -= page.bytes.len();
        page.bytes = Box::default();
        if page.class != ALONE {
            self.classes[usize::from(page.class)].pages -= 1;
            self.free_bytes -= PAGE_BYTES;
        }
        page.class = UNUSED;
        page.is_reported = false;
        self.unused.push(number as u32);
    }

    fn list(&mut self, number: usize) {
        let page = &mut self.pages[number];
        let list = &mut self.classes[usize::from(page.class)].available;
        page.listed_at = list.len() as u32;
        list.push(number as u32);
    }

    fn unlist(&mut self, number: usize) {
        let page = &self.pages[number];
        let at = page.listed_at;
        let list = &mut self.classes[usize::from(page.class)].available;
        let removed = list.swap_remove(at as usize);
        assert_eq!(
            removed as usize, number,
            "a listed page has the position of its place in the list"
        );
        if let Some(&moved) = list.get(at as usize) {
            self.pages[moved as usize].listed_at = at;
        }
    }
}

/// Whether emptying this page saves enough memory and the other pages of its class have free slots for its entries.
fn is_sparse(page: &Page, class: &Class) -> bool {
    let slots = PAGE_UNITS / units_of(page.class);
    usize::from(page.live) * 8 < slots * 5 && (class.pages - 1) * slots >= class.live
}

impl Page {
    /// Takes a free slot, which must exist, and returns its position.
    fn take_slot(&mut self) -> u16 {
        let position = self.free;
        if position == NONE {
            let position = self.fresh;
            self.fresh += units_of(self.class) as u16;
            return position;
        }
        let begin = usize::from(position) * UNIT_BYTES;
        assert_eq!(self.bytes[begin], FREE);
        self.free = u16::from_le_bytes([self.bytes[begin + 1], self.bytes[begin + 2]]);
        position
    }

    fn give_slot(&mut self, position: usize) {
        let begin = position * UNIT_BYTES;
        let [low, high] = self.free.to_le_bytes();
        self.bytes[begin..begin + 3].copy_from_slice(&[FREE, low, high]);
        self.free = position as u16;
    }

    fn has_free_slot(&self) -> bool {
        self.free != NONE || usize::from(self.fresh) + units_of(self.class) <= PAGE_UNITS
    }
}

fn address(page: usize, position: u16) -> u32 {
    debug_assert!(page < PAGES_MAX && usize::from(position) < PAGE_UNITS);
    (page * PAGE_UNITS) as u32 + u32::from(position)
}

#[inline]
fn split(at: u32) -> (usize, usize) {
    (at as usize / PAGE_UNITS, at as usize % PAGE_UNITS)
}

/// The class of entries of `len` bytes; `None` if they are too long for a shared page.
#[inline]
fn class_of(len: usize) -> Option<u8> {
    let units = len.div_ceil(UNIT_BYTES);
    if units <= FINE_UNITS_MAX {
        return Some((units - 1) as u8);
    }
    if units > SHARED_UNITS_MAX {
        return None;
    }
    // Eight steps from 2^n to 2^(n+1), n being 4 or more.
    let octave = (units - 1).ilog2() as usize;
    let step = (units - 1 - (1 << octave)) >> (octave - 3);
    Some((FINE_UNITS_MAX + (octave - 4) * 8 + step) as u8)
}

/// Units of a slot of `class`.
#[inline]
fn units_of(class: u8) -> usize {
    let class = usize::from(class);
    if class < FINE_UNITS_MAX {
        return class + 1;
    }
    let (octave, step) = (
        (class - FINE_UNITS_MAX) / 8 + 4,
        (class - FINE_UNITS_MAX) % 8,
    );
    (1 << octave) + ((step + 1) << (octave - 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_gets_the_smallest_slot_that_fits() {
        for len in 1..=SHARED_UNITS_MAX * UNIT_BYTES {
            let class = class_of(len).expect("short enough");
            assert!(
                usize::from(class) < CLASSES && units_of(class) * UNIT_BYTES >= len,
                "{len}"
            );
            assert!(
                class == 0 || units_of(class - 1) * UNIT_BYTES < len,
                "{len}"
            );
        }
        assert_eq!(class_of(SHARED_UNITS_MAX * UNIT_BYTES + 1), None);
        assert_eq!(units_of(ALONE - 1), SHARED_UNITS_MAX);
    }

    #[test]
    fn slots_are_reused_and_empty_pages_freed() {
        let label = Label {
            encoding: Encoding::Plain,
            expiry: None,
            access: 0,
        };
        let mut heap = Heap::new();
        let mut random = fastrand::Rng::with_seed(3);
        let mut held: Vec<(u32, Vec<u8>)> = Vec::new();
        let mut high = 0;
        for round in 0..60_000 {
            if round % 20_000 < 12_000 {
                let len = if random.u8(..) == 0 {
                    random.usize(..60_000)
                } else {
                    random.usize(..200)
                };
                let key = vec![random.u8(..); len];
                held.push((heap.add(label, &key, Body::Inline(b"")), key));
            } else if !held.is_empty() {
                let (at, key) = held.swap_remove(random.usize(..held.len()));
                assert_eq!(Head::read(heap.get(at)).key(heap.get(at)), key);
                heap.free(at);
            }
            high = high.max(heap.bytes());
        }
        for (at, key) in held.drain(..) {
            assert_eq!(Head::read(heap.get(at)).key(heap.get(at)), key);
            heap.free(at);
        }
        assert!(high > 4 << 20);
        assert!(
            heap.pages
                .iter()
                .all(|page| page.live == 0 || page.class == UNUSED)
        );
        let kept = heap
            .pages
            .iter()
            .filter(|page| page.class != UNUSED)
            .count();
        assert!(
            kept <= CLASSES && heap.bytes <= CLASSES * PAGE_BYTES,
            "{kept} pages kept"
        );
    }
}
