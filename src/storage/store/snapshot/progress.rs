//! Which entries of a dictionary a snapshot still has to emit.
//!
//! An entry keeps its [`Slot`] in the index of its table until it is removed or the table splits, also if it moves in
//! the heap. So one bit for each slot suffices: 32 bytes for a table. Nothing is noted in the dictionary itself, so
//! snapshots do not disturb each other, and an abandoned one leaves nothing behind.

use crate::store::memory::index::{SLOTS_MAX, Slot};
use crate::store::structures::table::Table;

const WORD_BITS: usize = u64::BITS as usize;

/// A bit for each slot of a table, set if the snapshot needs nothing from it. The bits of free slots have no meaning.
type DoneSlots = [u64; SLOTS_MAX.div_ceil(WORD_BITS)];

const NONE_DONE: DoneSlots = [0; _];
const ALL_DONE: DoneSlots = [u64::MAX; _];

/// The slots that one snapshot has finished, and the position of its walk.
pub(in crate::store) struct Progress {
    /// By the numbers of the tables.
    tables: Vec<DoneSlots>,
    /// The next table of the walk. All earlier ones are done.
    next: u32,
}

impl Progress {
    /// No slot is done yet. The memory comes zeroed from the system, so this takes no time.
    pub(in crate::store) fn new(tables: u32) -> Progress {
        Progress {
            tables: vec![NONE_DONE; tables as usize],
            next: 0,
        }
    }

    /// Bytes of its memory.
    pub(super) fn bytes(&self) -> usize {
        self.tables.capacity() * size_of::<DoneSlots>()
    }

    /// The next table of the walk, unless it has passed all.
    pub(in crate::store) fn next_table(&self) -> Option<u32> {
        let has_more = (self.next as usize) < self.tables.len();
        has_more.then_some(self.next)
    }

    /// The walk has emitted all entries of its next table.
    pub(super) fn pass_table(&mut self) {
        self.tables[self.next as usize] = ALL_DONE;
        self.next += 1;
    }

    /// Whether the snapshot needs nothing from a table.
    pub(super) fn is_table_done(&self, table: u32) -> bool {
        table < self.next || self.tables[table as usize] == ALL_DONE
    }

    /// Notes that a slot is done. Returns false if it already was.
    pub(super) fn finish(&mut self, table: u32, slot: Slot) -> bool {
        let (word, bit) = word_and_bit(slot);
        let word = &mut self.tables[table as usize][word];
        let was_pending = *word & bit == 0;
        *word |= bit;
        was_pending
    }

    /// Before a split, which gives the entries other slots: the sorted addresses of those that are not done.
    pub(in crate::store) fn pending(&self, number: u32, table: &Table) -> Vec<u32> {
        let done = &self.tables[number as usize];
        let mut pending = Vec::new();
        for (slot, at) in table.index().slots() {
            let (word, bit) = word_and_bit(slot);
            if done[word] & bit == 0 {
                pending.push(at);
            }
        }
        pending.sort_unstable();
        pending
    }

    /// After a split: finds the [`pending`](Self::pending) entries in its halves. The upper one is the last table.
    pub(in crate::store) fn on_split(
        &mut self,
        number: u32,
        [lower, upper]: [&Table; 2],
        pending: &[u32],
    ) {
        assert!(
            number >= self.next || pending.is_empty(),
            "the walk leaves no entry behind"
        );
        self.tables[number as usize] = all_but(pending, lower);
        self.tables.push(all_but(pending, upper));
    }
}

/// The slots of a table, except those with these sorted addresses.
fn all_but(pending: &[u32], table: &Table) -> DoneSlots {
    let mut done = ALL_DONE;
    for (slot, at) in table.index().slots() {
        if pending.binary_search(&at).is_ok() {
            let (word, bit) = word_and_bit(slot);
            done[word] &= !bit;
        }
    }
    done
}

fn word_and_bit(slot: Slot) -> (usize, u64) {
    (slot.0 / WORD_BITS, 1 << (slot.0 % WORD_BITS))
}
