//! The memory that a command takes while it runs: it asks first, and fails before it has changed a key.
//!
//! A replica cannot fail an operation of the log. So reads and the interpreter ask as their results grow, and the
//! leader asks for a write before it executes it; see [`undo_bytes`].

use std::cell::Cell;

use super::Entry;
use super::stored_key::StoredKey;
use super::structures::collection::View;
use super::structures::records::LEAF_BYTES_MAX;
use super::types::sorted_set;
use super::undo::save::COPIED_BYTES_MAX;
use crate::command::op::{Action, ValueType};
use crate::command::operands::SortedRange;
use crate::machine::{account, allocator};
use crate::testing::buggify::{self, Size};
use crate::wire::reply::NO_MEMORY_LEFT;

/// So many bytes are always granted: a full node still runs small commands.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;
/// Elements that a scan examines if there is no memory for as many as its `COUNT` asks for.
const SCAN_COUNT_MIN: usize = 1_000;
/// Bytes of an undo record, or of a noted edit, besides the data.
const RECORD_BYTES: usize = 64;

thread_local! {
    /// The last refusal on this thread. The error itself is only a text, which passes through all types.
    static REFUSED: Cell<Option<Refused>> = const { Cell::new(None) };
}

/// The memory that a command has asked for in vain.
#[derive(Debug, Clone, Copy)]
pub struct Refused {
    /// The bytes that the process would have allocated with it.
    peak: usize,
}

impl Refused {
    /// Returns and forgets the last refusal on this thread.
    pub fn take() -> Option<Refused> {
        REFUSED.take()
    }

    /// Makes it the last refusal on this thread.
    pub fn record(self) {
        REFUSED.set(Some(self));
    }

    /// The least memory that the command needs. Call it after the command has freed what it had.
    pub fn bytes(self) -> usize {
        self.peak.saturating_sub(allocator::requested_bytes())
    }
}

/// A simulated node is short of memory at far smaller sizes.
#[inline(always)]
fn unchecked_bytes() -> usize {
    buggify::size(Size::SpareBytes, UNCHECKED_BYTES_MAX)
}

/// Whether a command may take so many bytes. This is for one that can do without them.
#[inline]
pub fn is_available(bytes: usize) -> bool {
    bytes <= unchecked_bytes() || account::can_spare(bytes)
}

/// Asks for so many bytes.
///
/// # Errors
/// The process cannot spare them.
#[inline]
pub fn ask(bytes: usize) -> Result<(), &'static str> {
    match is_available(bytes) {
        true => Ok(()),
        false => Err(refuse(bytes)),
    }
}

/// As [`ask`], for a command that has `taken` so many bytes in earlier steps, each of which may have been small.
///
/// # Errors
/// The process cannot spare them.
pub fn ask_further(bytes: usize, taken: usize) -> Result<(), &'static str> {
    // Nothing is measured during the command, and the allocator rounds up by as much as a quarter.
    let uncounted = taken / 4;
    match taken + bytes <= unchecked_bytes() || account::can_spare(bytes + uncounted) {
        true => Ok(()),
        false => Err(refuse(bytes + uncounted)),
    }
}

/// Records that the present command lacks so many further bytes, and returns its error.
#[cold]
pub fn refuse(bytes: usize) -> &'static str {
    let peak = allocator::requested_bytes().saturating_add(bytes);
    Refused { peak }.record();
    NO_MEMORY_LEFT
}

/// Appends an item, and asks for the memory if the vector has to grow.
#[inline]
pub(in crate::store) fn push<T>(all: &mut Vec<T>, item: T) -> Result<(), &'static str> {
    if all.len() == all.capacity() {
        ask(2 * size_of_val(&all[..]))?;
    }
    all.push(item);
    Ok(())
}

/// Collects items, and asks for their memory.
pub(in crate::store) fn collect<T>(
    mut items: impl Iterator<Item = T>,
) -> Result<Vec<T>, &'static str> {
    let least = items.size_hint().0;
    ask(least.saturating_mul(size_of::<T>()))?;
    let mut all = Vec::with_capacity(least);
    items.try_for_each(|item| push(&mut all, item))?;
    Ok(all)
}

/// The `count` of a scan over `len` elements, or a lower one: its cursor lets the client continue.
pub fn scan_count(count: usize, len: usize) -> usize {
    // Two slices for each element, in a vector that doubles.
    let bytes = count.min(len) * 3 * size_of::<[&[u8]; 2]>();
    if is_available(bytes) {
        count
    } else {
        SCAN_COUNT_MIN
    }
}

/// Bytes that storing a flat collection of `count` elements takes: its copies for the log, sorting, and its trees.
pub fn stored_bytes(kind: ValueType, count: usize, flat_bytes: usize) -> usize {
    match kind {
        ValueType::SortedSet => 5 * flat_bytes + 80 * count,
        ValueType::Set => 4 * flat_bytes + 56 * count,
        _ => 4 * flat_bytes,
    }
}

/// Bytes that serializing a value takes: its elements, the payload, and the reply.
pub fn serialized_bytes(entry: Entry<'_>) -> usize {
    let Some(large) = entry.large else {
        return 3 * entry.value.len();
    };
    let each = match entry.encoding.value_type() {
        ValueType::Stream => 256,
        _ => 64,
    };
    4 * large.items.allocated() + each * large.items.len()
}

/// Bytes that the undo log takes at most for a removal of this key, or of many of its elements.
pub fn undo_bytes(stored: StoredKey<'_>, action: &Action<'_>) -> usize {
    if !stored.encoding.is_tree() {
        let copied = Some(stored.value_len()).filter(|&len| len <= COPIED_BYTES_MAX);
        return 3 * (copied.unwrap_or(0) + RECORD_BYTES);
    }
    if action.value_type() != Some(stored.value_type()) || stored.chunked().is_some() {
        return 0;
    }
    let entry = stored.read();
    let large = entry.large.expect("a tree is a large collection");
    let (view, len) = (View::of(entry), large.items.len());
    // Elements that are removed one by one are noted, in a buffer that doubles. The leaves of the names are copied.
    let bytes_of = |count: usize| {
        let noted = 3 * count * (RECORD_BYTES + large.items.allocated() / len.max(1));
        noted + large.names.allocated().min(count * LEAF_BYTES_MAX)
    };
    // An upper bound that is always granted saves the search for the range.
    if bytes_of(len) <= UNCHECKED_BYTES_MAX {
        return bytes_of(len);
    }
    let within = |range| sorted_set::positions(view, range).len();
    let count = match *action {
        Action::SPop { count, .. } | Action::ZPopMin { count } | Action::ZPopMax { count } => {
            count.most().min(len)
        }
        Action::ZRemRangeByRank { start, stop } => within(SortedRange::Rank { start, stop }),
        Action::ZRemRangeByScore { min, max } => within(SortedRange::Score { min, max }),
        Action::ZRemRangeByLex { min, max } => within(SortedRange::Lex { min, max }),
        _ => 0,
    };
    // The trees move to the undo log as they are.
    if count == len { 0 } else { bytes_of(count) }
}
