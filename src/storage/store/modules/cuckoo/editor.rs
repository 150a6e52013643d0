//! Additions, deletions and compactions. They choose the same slots as Redis, but the work of one command is limited.
//! Replicas repeat them, so the limits are part of the format.

use super::draft::{Changes, Draft};
use super::layout::{FIRST_SLOT, HEADER_BYTES, Header, Item, SubFilter};
use crate::pulse;
use crate::store::modules::filters::number;

/// A command does not expand a filter beyond so many sub-filters.
const SUB_FILTERS_MAX: u64 = 256;
/// Once a command has displaced so many items, each further addition may displace only a few.
const DISPLACEMENTS_MAX: usize = 1 << 18;
const LATE_ITERATIONS_MAX: usize = 20;
/// The steps of a compaction at its start or for CF.COMPACT, and for each later deletion. A step reads one slot, or
/// searches one sub-filter.
const COMPACTION_STEPS: usize = 1 << 17;
const DELETION_STEPS: usize = 1 << 10;
/// A compaction starts when the deletions exceed this part of the items.
const DELETED_PART: f64 = 0.1;

pub(super) const TOO_MANY: &str = "Maximum expansions reached";

/// A filter during one write.
pub(super) struct Editor<'a> {
    pub(super) header: Header,
    sub_filters: Vec<SubFilter>,
    slots: Draft<'a>,
    /// The next slot of an unfinished compaction, or 0.
    cursor: usize,
    displacements: usize,
}

impl<'a> Editor<'a> {
    /// `stored` is empty for a new filter.
    pub(super) fn new(header: Header, stored: &'a [u8]) -> Result<Editor<'a>, &'static str> {
        header.filter_bytes()?;
        Ok(Editor {
            header,
            sub_filters: header.sub_filters().collect(),
            slots: Draft::new(stored),
            cursor: stored.get(HEADER_BYTES..FIRST_SLOT).map_or(0, number) as usize,
            displacements: 0,
        })
    }

    pub(super) fn finish(mut self) -> Changes {
        let len = self.last().range().end;
        let start = self.slots.block_mut(0);
        self.header.write(start);
        start[HEADER_BYTES..FIRST_SLOT].copy_from_slice(&(self.cursor as u64).to_le_bytes());
        self.slots.into_changes(len)
    }

    fn last(&self) -> SubFilter {
        *self.sub_filters.last().expect("a filter has a sub-filter")
    }

    /// The first slot with this content in the two buckets of an item.
    fn find_in(&self, sub_filter: SubFilter, item: Item, content: u8) -> Option<usize> {
        pulse::tick(1);
        sub_filter
            .buckets_of(item)
            .into_iter()
            .find_map(|it| self.slots.find(it, content))
    }

    /// As [`find_in`](Self::find_in), in the newest sub-filter that has such a slot.
    fn find(&self, item: Item, content: u8) -> Option<usize> {
        self.sub_filters
            .iter()
            .rev()
            .find_map(|&it| self.find_in(it, item, content))
    }

    pub(super) fn contains(&self, item: Item) -> bool {
        self.find(item, item.fingerprint).is_some()
    }

    pub(super) fn add(&mut self, item: Item) -> Result<(), &'static str> {
        if let Some(slot) = self.find(item, 0) {
            self.slots.replace(slot, item.fingerprint);
        } else if !self.displace(item) {
            self.expand()?;
            self.slots
                .replace(self.last().bucket(item.hash).start, item.fingerprint);
        }
        self.header.items = self.header.items.wrapping_add(1);
        Ok(())
    }

    /// Adds an item to the last sub-filter by moving others. Returns false, and changes nothing, if that fails.
    fn displace(&mut self, mut item: Item) -> bool {
        let mut iterations = usize::from(self.header.iterations);
        if self.displacements >= DISPLACEMENTS_MAX {
            iterations = iterations.min(LATE_ITERATIONS_MAX);
        }
        let (last, mut former) = (self.last(), Vec::new());
        for nth in 0..iterations {
            pulse::tick(1);
            self.displacements += 1;
            let slot = last.bucket(item.hash).start + nth % usize::from(self.header.bucket_size);
            item.fingerprint = self.slots.replace(slot, item.fingerprint);
            item.hash = item.other_hash();
            if let Some(free) = self.slots.find(last.bucket(item.hash), 0) {
                self.slots.replace(free, item.fingerprint);
                return true;
            }
            former.push((slot, item.fingerprint));
        }
        for (slot, fingerprint) in former.into_iter().rev() {
            self.slots.replace(slot, fingerprint);
        }
        false
    }

    fn expand(&mut self) -> Result<(), &'static str> {
        if self.header.expansion == 0 {
            return Err("Filter is full");
        }
        if self.header.count >= SUB_FILTERS_MAX {
            return Err(TOO_MANY);
        }
        let expanded = Header {
            count: self.header.count + 1,
            ..self.header
        };
        expanded.filter_bytes()?;
        self.header = expanded;
        self.sub_filters.extend(expanded.sub_filters().last());
        Ok(())
    }

    /// Removes an item once, and returns whether it was found.
    pub(super) fn remove(&mut self, item: Item) -> bool {
        let Some(slot) = self.find(item, item.fingerprint) else {
            return false;
        };
        self.slots.replace(slot, 0);
        let header = &mut self.header;
        header.items = header.items.wrapping_sub(1);
        header.deletions = header.deletions.wrapping_add(1);
        if self.cursor > 0 {
            self.continue_compaction(DELETION_STEPS, false);
        } else if header.count > 1 && header.deletions as f64 > header.items as f64 * DELETED_PART {
            self.compact(false);
        }
        true
    }

    /// Starts or continues a compaction, from the newest sub-filter on. Unless it `is_thorough`, it ends with the first
    /// one that keeps an item.
    pub(super) fn compact(&mut self, is_thorough: bool) {
        if self.cursor == 0 {
            self.cursor = self.last().range().start;
        }
        self.header.deletions = 0;
        self.continue_compaction(COMPACTION_STEPS, is_thorough);
    }

    fn continue_compaction(&mut self, mut steps: usize, is_thorough: bool) {
        let begun = self
            .sub_filters
            .partition_point(|it| it.range().start <= self.cursor);
        for nth in (1..begun).rev() {
            let range = self.sub_filters[nth].range();
            while self.cursor < range.end {
                if steps == 0 {
                    return;
                }
                steps = steps.saturating_sub(1 + self.relocate(nth, self.cursor));
                self.cursor += 1;
            }
            match self.slots.is_zero(range) {
                true if nth + 1 == self.sub_filters.len() => {
                    self.sub_filters.pop();
                    self.header.count -= 1;
                }
                false if !is_thorough => break,
                _ => {}
            }
            self.cursor = self.sub_filters[nth - 1].range().start;
        }
        self.cursor = 0;
    }

    /// Moves the item in a slot of the `nth` sub-filter to the oldest one that has a free slot for it. Returns the
    /// number of searched sub-filters.
    fn relocate(&mut self, nth: usize, slot: usize) -> usize {
        let fingerprint = self.slots.get(slot);
        if fingerprint == 0 {
            return 0;
        }
        // The number of a bucket has all bits of the hash that the smaller sub-filters use.
        let bucket =
            (slot - self.sub_filters[nth].range().start) / usize::from(self.header.bucket_size);
        let item = Item {
            hash: bucket as u64,
            fingerprint,
        };
        for earlier in 0..nth {
            if let Some(free) = self.find_in(self.sub_filters[earlier], item, 0) {
                self.slots.replace(free, fingerprint);
                self.slots.replace(slot, 0);
                return earlier + 1;
            }
        }
        nth
    }
}
