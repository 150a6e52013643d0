//! Snapshots: the content of a store at one moment, gathered in slices while the store keeps changing.
//!
//! Nothing is copied when a snapshot begins. A walk over the tables, in the order of their numbers, emits every entry
//! that it finds. An operation that is about to change or remove an entry that was not emitted yet emits the old entry
//! first. So each entry that existed at the beginning is emitted once, in no particular order, and the longest pause is
//! one slice, or one large value that is about to be written.
//!
//! Each snapshot has its own record of its [`progress`], and each [`Taker`] may have one at the same time. A table that
//! a split adds comes last in the walk. If the store is cleared during a snapshot, its dictionary is set aside without
//! further writes, and the snapshot continues there.
//!
//! A large collection is emitted in parts, from a copy that shares its nodes, so that it may change meanwhile. All but
//! the first of them add elements to the collection.
//!
//! A long string is shared until it is emitted, so that removing or replacing it takes no memory. One that exceeds a
//! slice is copied over several slices, to a block of its own.
//! If the process has no memory for a copy that is necessary, the snapshot [fails](Snapshot::has_failed).
//!
//! A block is a list of entries. Blocks are loaded in their order:
//!
//! ```text
//! +-------+---------+-----------+----------------+-----+-------+
//! | flags | key len | value len | expiry         | key | value |
//! | u8    | number  | number    | fixed, may be  |     |       |
//! |       |         |           | absent         |     |       |
//! +-------+---------+-----------+----------------+-----+-------+
//! flags: bits 0..=1 and 3..=5 encoding code, bit 2 has an expiry, bit 6 the value continues
//!
//! k = v, expiring at 1700000000000:   04 01 01 00 68 e5 cf 8b 01 00 00 6b 76
//! ```
//!
//! An entry whose value is [cold](super::cold) follows the byte `38`, and has its stub in place of the value.
//! The parts of a collection with [chunks](super::cold::chunk) follow `39` if they have elements, and `3a` if chunks.
//!
//! Number and fixed are those of [`binary`](crate::command::binary). Expired entries that are not yet removed are
//! included, because later changes in the log may concern them. Access times are not included.
//!
//! Not here: compression, checksums, files, which belong to the writer of the blocks.

mod progress;

use std::collections::VecDeque;
use std::ops::Range;

use super::cold::chunk::{Chunk, may_have_chunks};
use super::cold::stub::Stub;
use super::memory::entry::Head;
use super::memory::heap::Heap;
use super::memory::long::Long;
use super::structures::collection::View;
use super::structures::dict::Place;
use super::structures::large::Large;
use super::structures::table::Table;
use super::{Entry, Taker};
use crate::command::binary::{Coded, Malformed, Reader, put_fixed, put_number};
use crate::command::op::Encoding;
use crate::config::VALUE_BYTES_MAX;
use crate::machine::account;
use crate::shared::{SHARED_BYTES_MIN, Shared};
use progress::Progress;

/// Bytes that one slice gathers, plus the rest of its last entry.
const SLICE_BYTES: usize = 256 << 10;
/// Bytes before the key of an entry, with those that name the database of its block.
const HEAD_BYTES_MAX: usize = 32;
const ENCODING: u8 = 0b11_1011;
const EXPIRY: u8 = 0b100;
const CONTINUES: u8 = 0b100_0000;
/// The byte before an entry with a stub. As flags, it would have no valid encoding.
const STUB: u8 = 0x38;
/// The same before a part with the elements of a collection that also has chunks.
const HOT_PART: u8 = 0x39;
/// The same before a part with chunks.
const CHUNKS: u8 = 0x3a;
/// Elements that a part of a large collection is made of at a time.
const PART_ELEMENTS: usize = 64;
/// Bytes of one part of a large collection, plus the rest of its last element.
const PART_BYTES: usize = 64 << 10;
/// Bytes of copies that a snapshot takes however little memory is left.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;

/// A snapshot in progress.
pub(super) struct Snapshot {
    pub(super) taker: Taker,
    pub(super) progress: Progress,
    /// Only keys that begin with this are emitted.
    prefix: Box<[u8]>,
    /// The emitted entries.
    gathered: Vec<u8>,
    /// Bytes of `gathered` that are already taken.
    taken: usize,
    /// Large collections that are not emitted completely.
    large: VecDeque<Part>,
    /// Long strings that are not emitted yet, as they were at the beginning.
    strings: Vec<OldString>,
    /// The string that is being copied to a block of its own.
    copy: Option<LongCopy>,
    /// Such blocks that are complete.
    long_blocks: VecDeque<Vec<u8>>,
    has_failed: bool,
}

/// An entry with a long string.
struct OldString {
    key: Box<[u8]>,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    value: Shared,
}

/// The block of one string, with the capacity for all of it.
struct LongCopy {
    block: Vec<u8>,
    value: Shared,
    /// Bytes of the value that are in the block.
    copied: usize,
}

/// A large collection of which some elements are emitted.
struct Part {
    key: Box<[u8]>,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    elements: Large,
    /// The next element.
    next: usize,
}

/// The work that one slice of the walk may still do.
pub(super) struct Budget {
    /// Tables and entries.
    steps: usize,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(steps: usize) -> Budget {
        Budget {
            steps,
            bytes: SLICE_BYTES,
        }
    }

    /// Spends one step and this many bytes.
    fn spend(&mut self, bytes: usize) {
        self.steps = self.steps.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    fn is_spent(&self) -> bool {
        self.steps == 0 || self.bytes == 0
    }
}

impl Snapshot {
    /// Begins a snapshot of a dictionary with so many tables.
    pub(super) fn new(taker: Taker, tables: u32, prefix: &[u8]) -> Snapshot {
        Snapshot {
            taker,
            progress: Progress::new(tables),
            prefix: prefix.into(),
            gathered: Vec::new(),
            taken: 0,
            large: VecDeque::new(),
            strings: Vec::new(),
            copy: None,
            long_blocks: VecDeque::new(),
            has_failed: false,
        }
    }

    /// Whether the process had no memory for a copy. The snapshot then never completes, and has to be abandoned.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Fails unless the process has the memory for a copy of so many bytes beside the gathered ones. Returns whether it
    /// has.
    fn admit(&mut self, bytes: usize) -> bool {
        // The buffer may have to move.
        let needed = bytes + self.gathered.len();
        if needed > UNCHECKED_BYTES_MAX && !account::can_take(needed) {
            (self.gathered, self.taken, self.strings) = (Vec::new(), 0, Vec::new());
            self.copy = None;
            self.long_blocks.clear();
            self.has_failed = true;
        }
        !self.has_failed
    }

    /// Bytes that are gathered and not yet taken.
    pub(super) fn bytes(&self) -> usize {
        self.short_bytes() + self.long_blocks.iter().map(Vec::len).sum::<usize>()
    }

    fn short_bytes(&self) -> usize {
        self.gathered.len() - self.taken
    }

    pub(super) fn capacity(&self) -> usize {
        let copy = self.copy.iter().map(|it| &it.block);
        let blocks = copy.chain(&self.long_blocks).chain([&self.gathered]);
        blocks.map(Vec::capacity).sum::<usize>() + self.progress.bytes()
    }

    /// Whether every entry is gathered.
    pub(super) fn is_complete(&self) -> bool {
        let has_rest = !self.large.is_empty() || self.has_strings();
        !self.has_failed && !has_rest && self.progress.next_table().is_none()
    }

    fn has_strings(&self) -> bool {
        !self.strings.is_empty() || self.copy.is_some()
    }

    /// Emits a shared string, or begins its copy.
    fn emit_string(&mut self, old: OldString, heap: &mut Heap, budget: &mut Budget) {
        let entry = Entry {
            value: &old.value,
            expire_at_ms: old.expire_at_ms,
            encoding: old.encoding,
            large: None,
            continues: false,
        };
        let len = old.value.len();
        if self.admit(len) && len > SLICE_BYTES {
            let mut block = Vec::with_capacity(HEAD_BYTES_MAX + old.key.len() + len);
            put_head(&old.key, entry, &mut block);
            let (value, copied) = (old.value, 0);
            self.copy = Some(LongCopy {
                block,
                value,
                copied,
            });
            return;
        }
        if !self.has_failed {
            put_entry(&old.key, entry, &mut self.gathered);
        }
        budget.spend(len);
        heap.free_value(Long::Shared(old.value));
    }

    /// Copies a further part of a string.
    fn continue_copy(&mut self, mut copy: LongCopy, heap: &mut Heap, budget: &mut Budget) {
        let end = copy.value.len().min(copy.copied + SLICE_BYTES);
        copy.block.extend_from_slice(&copy.value[copy.copied..end]);
        budget.spend(end - copy.copied);
        copy.copied = end;
        if end < copy.value.len() {
            self.copy = Some(copy);
        } else {
            self.long_blocks.push_back(copy.block);
            heap.free_value(Long::Shared(copy.value));
        }
    }

    /// Emits the shared strings and the rest of large collections. Returns false if the slice ends before
    /// them. What has changed meanwhile exists only here: it is freed with the removed values of the heap.
    pub(super) fn emit_parts(&mut self, heap: &mut Heap, budget: &mut Budget) -> bool {
        while !budget.is_spent() {
            if let Some(copy) = self.copy.take() {
                self.continue_copy(copy, heap, budget);
                // Memory is set aside for one copy, so its block is written before the next one begins.
                if self.copy.is_none() {
                    return false;
                }
            } else if let Some(old) = self.strings.pop() {
                self.emit_string(old, heap, budget);
            } else {
                break;
            }
        }
        if self.has_failed || self.has_strings() {
            return false;
        }
        while let Some(part) = self.large.front_mut() {
            if budget.is_spent() {
                return false;
            }
            let before = self.gathered.len();
            if part.emit(&mut self.gathered) {
                let part = self.large.pop_front();
                part.into_iter().for_each(|it| heap.free_later(it.elements));
            }
            budget.spend(self.gathered.len() - before);
        }
        true
    }

    /// Frees the collections of an abandoned snapshot with the removed values of the heap.
    pub(super) fn abandon(self, heap: &mut Heap) {
        self.large
            .into_iter()
            .for_each(|it| heap.free_later(it.elements));
        for old in self.strings {
            heap.free_value(Long::Shared(old.value));
        }
        if let Some(copy) = self.copy {
            heap.free_value(Long::Shared(copy.value));
            heap.free_value(Long::Shared(copy.block.into()));
        }
    }

    /// Emits the entries of the next table. Returns false if the budget is spent before its end.
    pub(super) fn walk(&mut self, table: &Table, heap: &mut Heap, budget: &mut Budget) -> bool {
        if budget.is_spent() {
            return false;
        }
        let number = self.progress.next_table().expect("the caller has it");
        if !self.progress.is_table_done(number) {
            // Each entry is a miss of the cache: fetched together, they take half of the time.
            table.addresses().for_each(|at| heap.prefetch(at));
            for (slot, at) in table.index().slots() {
                if self.progress.finish(number, slot) {
                    budget.spend(self.emit(at, heap));
                }
                if budget.is_spent() {
                    return false;
                }
            }
        }
        budget.spend(0);
        self.progress.pass_table();
        true
    }

    /// Emits the entry at `at`, unless it is done, before it changes. An entry that is about to be added (`None`) does
    /// not belong to this snapshot.
    pub(super) fn preserve(
        &mut self,
        table: &Table,
        place: Place,
        at: Option<u32>,
        heap: &mut Heap,
    ) {
        if self.progress.is_table_done(place.table) {
            return;
        }
        let slot = match at {
            Some(at) => table.index().slot_of(place.hash, at),
            None => table.index().free_slot(place.hash),
        };
        let was_pending = self.progress.finish(place.table, slot);
        if was_pending && let Some(at) = at {
            self.emit(at, heap);
        }
    }

    /// Appends an entry. Returns how many bytes that are.
    fn emit(&mut self, at: u32, heap: &mut Heap) -> usize {
        let bytes = heap.get(at);
        let head = Head::read(bytes);
        if !head.key(bytes).starts_with(&self.prefix) {
            return 0;
        }
        let outside = head.outside().map(|place| heap.outside(place));
        let (expire_at_ms, encoding) = (head.expiry(bytes), head.encoding());
        let (before, len) = (
            self.gathered.len(),
            outside.map_or(0, |it| it.bytes().len()),
        );
        if let Some(elements) = outside.and_then(Long::large) {
            self.large.push_back(Part {
                key: head.key(bytes).into(),
                expire_at_ms,
                encoding,
                elements: elements.clone(),
                next: 0,
            });
        } else if let Some(place) = head.outside().filter(|_| len >= SHARED_BYTES_MIN) {
            // A change in place copies it.
            if self.admit(len) {
                self.strings.push(OldString {
                    key: head.key(bytes).into(),
                    expire_at_ms,
                    encoding,
                    value: heap.share_outside(place),
                });
            }
            return len;
        } else if self.admit(len) {
            let value = outside.map_or_else(|| head.inline(bytes), Long::bytes);
            let entry = Entry {
                value,
                expire_at_ms,
                encoding,
                large: None,
                continues: false,
            };
            if head.is_stub() {
                self.gathered.push(STUB);
            }
            put_entry(head.key(bytes), entry, &mut self.gathered);
        }
        self.gathered.len().saturating_sub(before)
    }

    /// Returns the block of a long string, one of `block_bytes` or up to one entry more, or all that is gathered.
    pub(super) fn take(&mut self, block_bytes: usize) -> Vec<u8> {
        if let Some(block) = self.long_blocks.pop_front() {
            return block;
        }
        let block = self.first_entries(block_bytes);
        // The longer part keeps the buffer: a long value is not copied.
        if block * 2 >= self.short_bytes() {
            let rest = self.gathered.split_off(self.taken + block);
            let mut taken = std::mem::replace(&mut self.gathered, rest);
            taken.drain(..std::mem::take(&mut self.taken));
            return taken;
        }
        let taken = self.gathered[self.taken..][..block].to_vec();
        self.taken += block;
        // The taken part is cut off once it is as long as the rest, so that each byte moves once or twice.
        if self.taken >= self.short_bytes() {
            self.gathered = self.gathered.split_off(self.taken);
            self.taken = 0;
        }
        taken
    }

    /// Length of the first entries that fill a block.
    fn first_entries(&self, block_bytes: usize) -> usize {
        let gathered = &self.gathered[self.taken..];
        if gathered.len() <= block_bytes {
            return gathered.len();
        }
        let mut reader = Reader::new(gathered);
        loop {
            read_record(&mut reader).expect("a snapshot gathers whole entries");
            let len = gathered.len() - reader.left();
            if len >= block_bytes {
                return len;
            }
        }
    }
}

impl Part {
    /// The end of the next elements, of `len` in all, and their chunk if they are cold.
    fn step(&self, len: usize) -> (usize, Option<&Chunk>) {
        let items = &self.elements.items;
        // The state of a stream precedes its entries.
        let state = len - items.len();
        match self.next.checked_sub(state) {
            _ if !items.has_chunks() => (len.min(self.next + PART_ELEMENTS), None),
            None => (state.min(self.next + PART_ELEMENTS), None),
            Some(index) => {
                let span = items.span_at(index);
                (state + span.positions.end, span.chunk)
            }
        }
    }

    /// Appends the next part. Returns true if it was the last one.
    fn emit(&mut self, out: &mut Vec<u8>) -> bool {
        let (mut value, begin) = (Vec::with_capacity(PART_BYTES), self.next);
        let entry = Entry {
            value: &[],
            expire_at_ms: self.expire_at_ms,
            encoding: self.encoding,
            large: Some(&self.elements),
            continues: begin > 0,
        };
        let (view, len) = (View::of(entry), self.elements.flat_len(self.encoding));
        let has_chunks = self.step(len).1.is_some();
        while self.next < len && value.len() < PART_BYTES {
            let (end, chunk) = self.step(len);
            match chunk {
                Some(chunk) if has_chunks => chunk.encode(self.encoding, &mut value),
                None if !has_chunks => view.flatten(self.next..end, &mut value),
                _ => break,
            }
            self.next = end;
        }
        if self.elements.items.has_chunks() {
            out.push(if has_chunks { CHUNKS } else { HOT_PART });
        }
        let entry = Entry {
            value: &value,
            ..entry
        };
        put_entry(&self.key, entry, out);
        self.next == len
    }
}

pub(super) fn put_entry(key: &[u8], entry: Entry<'_>, out: &mut Vec<u8>) {
    put_head(key, entry, out);
    out.extend_from_slice(entry.value);
}

/// Appends all of an entry but its value.
#[inline]
fn put_head(key: &[u8], entry: Entry<'_>, out: &mut Vec<u8>) {
    let expiry = if entry.expire_at_ms.is_some() {
        EXPIRY
    } else {
        0
    };
    let continues = if entry.continues { CONTINUES } else { 0 };
    out.push(entry.encoding.code() | expiry | continues);
    put_number(key.len() as u64, out);
    put_number(entry.value.len() as u64, out);
    if let Some(at_ms) = entry.expire_at_ms {
        put_fixed(at_ms, out);
    }
    out.extend_from_slice(key);
}

/// What an entry of a block has in place of its value.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// The value, or a part of it.
    Value,
    Stub(Stub),
    /// Elements of a collection that also has chunks.
    HotPart,
    /// Encoded chunks.
    Chunks,
}

/// An entry of a block, which may be cold.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    pub(super) entry: Entry<'a>,
    pub(super) form: Form,
}

/// The next entry of a block.
#[inline]
pub(super) fn read_record<'a>(reader: &mut Reader<'a>) -> Result<Record<'a>, Malformed> {
    let Some(&code @ STUB..=CHUNKS) = reader.rest().first() else {
        let (key, entry) = read_entry(reader)?;
        let form = Form::Value;
        return Ok(Record { key, entry, form });
    };
    reader.byte()?;
    let (key, entry) = read_unchecked(reader)?;
    let Entry {
        value, encoding, ..
    } = entry;
    let form = match code {
        STUB if !entry.continues => Stub::decode(value, encoding).map(Form::Stub),
        HOT_PART if may_have_chunks(encoding) => {
            encoding.check(value).ok().and(Some(Form::HotPart))
        }
        CHUNKS if may_have_chunks(encoding) => {
            Chunk::are_valid(value, encoding).then_some(Form::Chunks)
        }
        _ => None,
    };
    let field = "the mark of a cold entry";
    let form = form.ok_or(Malformed::Code { field, code })?;
    Ok(Record { key, entry, form })
}

/// The place of the entry within which these entries end, if it has a value: it is then no stub and has no chunks.
pub(super) fn unfinished_entry(entries: &[u8]) -> Option<Range<usize>> {
    let mut reader = Reader::new(entries);
    let mut last = entries;
    while read_record(&mut reader).is_ok() {
        last = reader.rest();
    }
    let mut head = Reader::new(last);
    let flags = head
        .byte()
        .ok()
        .filter(|it| !(STUB..=CHUNKS).contains(it))?;
    let key_len = usize::try_from(head.key_len().ok()?).ok()?;
    let value_len = usize::try_from(head.number().ok()?).ok()?;
    if flags & EXPIRY != 0 {
        head.time().ok()?;
    }
    if value_len > VALUE_BYTES_MAX {
        return None;
    }
    let end = entries.len() - head.left() + key_len + value_len;
    (end > entries.len()).then_some(entries.len() - last.len()..end)
}

/// The next entry of a block and its key. A stub is malformed here.
#[inline]
pub(super) fn read_entry<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], Entry<'a>), Malformed> {
    let (key, entry) = read_unchecked(reader)?;
    entry.encoding.check(entry.value)?;
    Ok((key, entry))
}

#[inline]
fn read_unchecked<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], Entry<'a>), Malformed> {
    let flags = reader.byte()?;
    if flags & !(ENCODING | EXPIRY | CONTINUES) != 0 {
        return Err(Malformed::Code {
            field: "the flags of an entry",
            code: flags,
        });
    }
    let (key_len, value_len) = (reader.key_len()?, reader.number()?);
    let expire_at_ms = match flags & EXPIRY {
        0 => None,
        _ => Some(reader.time()?),
    };
    let (key, value) = (reader.bytes(key_len)?, reader.bytes(value_len)?);
    let entry = Entry {
        value,
        expire_at_ms,
        encoding: Coded::of(flags & ENCODING)?,
        large: None,
        continues: flags & CONTINUES != 0,
    };
    Ok((key, entry))
}
