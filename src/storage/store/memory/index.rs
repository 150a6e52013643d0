//! The index of a small table: from the hash of a key to the address of its entry.
//!
//! ```text
//! line, one cache line long:  [tags: 12 x u8][overflow: u32][addresses: 12 x u32]
//!
//! hash: ......................... hhhhhhhh hhhhhhhh hhhhhhhh hhhhhhhh tttttttt
//!       the directory's bits      home line = h * 20 / 2^32        tag; 0 counts as 1
//! ```
//!
//! An address is in the home line of its key or, if that was full, in the first line after it with a free slot; the
//! last line is followed by the first. So a search nearly always takes one cache miss: in a full table, one key in ten
//! is outside of its home line. Tag 0 marks a free slot.
//!
//! `overflow` counts the addresses that did not fit into a line. A search ends at a line where it is 0. Removing an
//! address decrements the counters on its way, so that no tombstones are necessary.
//!
//! The index is an array inside its table: the way from the directory to a line is arithmetic, without another memory
//! access.
//!
//! Invariants: a line was full whenever an address passed it, and `overflow` is the number of addresses whose way from
//! their home line leads past it.
//!
//! Source: the overflow counters are those of F14 (Bronson & Shi, "Open-sourcing F14 for faster, more memory-efficient
//! hash tables", 2019).
//!
//! Not here: keys, which the caller compares, and the number of addresses, which the table counts.

use prefetch_index::prefetch_index;

/// Lines of an index.
const LINES: usize = 20;
/// Addresses in a line.
const SLOTS: usize = 12;
/// Most addresses in an index: one slot in 16 stays free, so that few keys are outside of their home line and searches
/// are short.
pub(in crate::store) const ADDRESSES_MAX: usize = LINES * SLOTS / 16 * 15;
/// Slots of an index.
pub(in crate::store) const SLOTS_MAX: usize = LINES * SLOTS;
/// The tag of a free slot.
const FREE: u8 = 0;
/// The lowest bit of each tag of a line, the highest bit, and all bits below the highest.
const LOWEST: u128 = 0x0101_0101_0101_0101_0101_0101;
const HIGHEST: u128 = LOWEST << 7;
const LOWER: u128 = HIGHEST - LOWEST;

/// See the module.
#[derive(Clone)]
#[repr(C, align(64))]
struct Line {
    tags: [u8; SLOTS],
    overflow: u32,
    addresses: [u32; SLOTS],
}

const _: () = assert!(size_of::<Line>() == 64);

/// The remaining slots of an iteration over a line: the highest bit of the byte of each.
struct Slots(u128);

/// The place of an address in its index, below [`SLOTS_MAX`]. It stays the same until the address is removed.
#[derive(Clone, Copy)]
pub(in crate::store) struct Slot(pub(in crate::store) usize);

/// See the module.
pub(in crate::store) struct Index([Line; LINES]);

impl Index {
    /// An index without addresses.
    pub(in crate::store) const EMPTY: Index = Index([const { Line::EMPTY }; LINES]);

    /// The address under `hash` for which `matches` returns true.
    #[inline]
    pub(in crate::store) fn find(&self, hash: u64, matches: impl Fn(u32) -> bool) -> Option<u32> {
        let (tag, mut number) = (tag_of(hash), home(hash));
        for _ in 0..LINES {
            let line = &self.0[number];
            let mut addresses = line.slots(tag).map(|slot| line.addresses[slot]);
            if let Some(at) = addresses.find(|&at| matches(at)) {
                return Some(at);
            }
            if line.overflow == 0 {
                return None;
            }
            number = next_line(number);
        }
        None
    }

    /// Fetches the home line of `hash` into the cache.
    #[inline]
    pub(in crate::store) fn prefetch(&self, hash: u64) {
        prefetch_index(&self.0, home(hash));
    }

    /// The address that a search for `hash` most likely returns, by home line and tag only.
    #[inline]
    pub(in crate::store) fn guess(&self, hash: u64) -> Option<u32> {
        let line = &self.0[home(hash)];
        let slot = line.slots(tag_of(hash)).next()?;
        Some(line.addresses[slot])
    }

    /// Adds an address. There must be a free slot.
    pub(in crate::store) fn insert(&mut self, hash: u64, at: u32) {
        let mut number = home(hash);
        loop {
            let line = &mut self.0[number];
            if let Some(slot) = line.slots(FREE).next() {
                line.tags[slot] = tag_of(hash);
                line.addresses[slot] = at;
                break;
            }
            line.overflow += 1;
            number = next_line(number);
        }
    }

    /// Replaces `at`, which exists under `hash`, by `new_at`.
    pub(in crate::store) fn repoint(&mut self, hash: u64, at: u32, new_at: u32) {
        let (number, slot) = self.locate(hash, at);
        self.0[number].addresses[slot] = new_at;
    }

    /// Removes `at`, which exists under `hash`.
    pub(in crate::store) fn remove(&mut self, hash: u64, at: u32) {
        let (number, slot) = self.locate(hash, at);
        self.0[number].tags[slot] = FREE;
        let mut on_the_way = home(hash);
        while on_the_way != number {
            self.0[on_the_way].overflow -= 1;
            on_the_way = next_line(on_the_way);
        }
    }

    /// The slot of `at`, which exists under `hash`.
    pub(in crate::store) fn slot_of(&self, hash: u64, at: u32) -> Slot {
        let (number, slot) = self.locate(hash, at);
        Slot(number * SLOTS + slot)
    }

    /// The slot that [`insert`](Self::insert) would take now. There must be a free one.
    pub(in crate::store) fn free_slot(&self, hash: u64) -> Slot {
        let mut number = home(hash);
        loop {
            if let Some(slot) = self.0[number].slots(FREE).next() {
                return Slot(number * SLOTS + slot);
            }
            number = next_line(number);
        }
    }

    /// All addresses with their slots.
    pub(in crate::store) fn slots(&self) -> impl Iterator<Item = (Slot, u32)> + '_ {
        let all = self
            .0
            .iter()
            .flat_map(|it| it.tags.iter().zip(&it.addresses));
        all.enumerate()
            .filter(|(_, (tag, _))| **tag != FREE)
            .map(|(slot, (_, &at))| (Slot(slot), at))
    }

    /// The line and the slot of `at`.
    fn locate(&self, hash: u64, at: u32) -> (usize, usize) {
        let mut number = home(hash);
        for _ in 0..LINES {
            let line = &self.0[number];
            let mut slots = line.slots(tag_of(hash));
            if let Some(slot) = slots.find(|&slot| line.addresses[slot] == at) {
                return (number, slot);
            }
            number = next_line(number);
        }
        unreachable!("an entry's address is in the index")
    }

    /// All addresses, in no particular order.
    pub(in crate::store) fn addresses(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().flat_map(|line| {
            let slots = line.tags.iter().zip(&line.addresses);
            slots.filter(|&(&tag, _)| tag != FREE).map(|(_, &at)| at)
        })
    }
}

impl Line {
    const EMPTY: Line = Line {
        tags: [FREE; SLOTS],
        overflow: 0,
        addresses: [0; SLOTS],
    };

    /// The slots with this tag.
    #[inline]
    fn slots(&self, tag: u8) -> Slots {
        let mut bytes = [0; 16];
        bytes[..SLOTS].copy_from_slice(&self.tags);
        let differing = u128::from_le_bytes(bytes) ^ (LOWEST * u128::from(tag));
        // The sum carries into the highest bit of a byte that is not 0 below it, and never out of the byte.
        let different = ((differing & LOWER) + LOWER) | differing;
        Slots(!different & HIGHEST)
    }
}

impl Iterator for Slots {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        if self.0 == 0 {
            return None;
        }
        let slot = self.0.trailing_zeros() / u8::BITS;
        self.0 &= self.0 - 1;
        Some(slot as usize)
    }
}

/// The home line of a key.
#[inline]
fn home(hash: u64) -> usize {
    let bits = u64::from((hash >> u8::BITS) as u32);
    ((bits * LINES as u64) >> u32::BITS) as usize
}

#[inline]
fn next_line(number: usize) -> usize {
    if number + 1 == LINES { 0 } else { number + 1 }
}

#[inline]
fn tag_of(hash: u64) -> u8 {
    (hash as u8).max(FREE + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index and its expected content: hashes with addresses.
    struct Model {
        index: Index,
        held: Vec<(u64, u32)>,
        random: fastrand::Rng,
        next: u32,
    }

    fn seed() -> u64 {
        let given = std::env::var("MARLINE_SEED").ok();
        let seed = given.and_then(|text| text.parse().ok());
        let seed = seed.unwrap_or(1);
        println!("MARLINE_SEED={seed}");
        seed
    }

    impl Model {
        fn new(seed: u64) -> Model {
            Model {
                index: Index::EMPTY,
                held: Vec::new(),
                random: fastrand::Rng::with_seed(seed),
                next: 0,
            }
        }

        fn address(&mut self) -> u32 {
            self.next += 1;
            self.next
        }

        fn insert(&mut self, hash: u64) {
            let at = self.address();
            let free = self.index.free_slot(hash);
            self.index.insert(hash, at);
            assert_eq!(self.index.slot_of(hash, at).0, free.0);
            assert!(self.index.slots().any(|it| (it.0.0, it.1) == (free.0, at)));
            self.held.push((hash, at));
        }

        fn remove(&mut self) {
            let nth = self.random.usize(..self.held.len());
            let (hash, at) = self.held.swap_remove(nth);
            self.index.remove(hash, at);
            assert_eq!(self.index.find(hash, |found| found == at), None);
        }

        fn repoint(&mut self) {
            let nth = self.random.usize(..self.held.len());
            let ((hash, at), new_at) = (self.held[nth], self.address());
            self.index.repoint(hash, at, new_at);
            self.held[nth].1 = new_at;
        }

        /// The expected overflow counters.
        fn overflow(&self) -> [u32; LINES] {
            let mut overflow = [0; LINES];
            for &(hash, at) in &self.held {
                let mut number = home(hash);
                while number != self.index.locate(hash, at).0 {
                    overflow[number] += 1;
                    number = next_line(number);
                }
            }
            overflow
        }

        fn check(&self) {
            for &(hash, at) in &self.held {
                assert_eq!(self.index.find(hash, |found| found == at), Some(at));
                assert_eq!(self.index.find(hash, |_| false), None);
                let is_held = |guess| self.held.iter().any(|&(_, held)| held == guess);
                assert!(self.index.guess(hash).is_none_or(is_held));
            }
            let mut held: Vec<u32> = self.held.iter().map(|&(_, at)| at).collect();
            let mut found: Vec<u32> = self.index.addresses().collect();
            held.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, held);
            let overflow = self.index.0.each_ref().map(|line| line.overflow);
            assert_eq!(overflow, self.overflow());
        }
    }

    #[test]
    fn an_index_with_colliding_hashes_agrees_with_a_model() {
        let seed = seed();
        let spread = |random: &mut fastrand::Rng| random.u64(..);
        let one_home = |random: &mut fastrand::Rng| u64::from(random.u8(..)) | 9 << 36;
        let one_tag = |random: &mut fastrand::Rng| random.u64(..) & !0xFF;
        let few = |random: &mut fastrand::Rng| (random.u64(..3) << 38) | random.u64(..2);
        let equal = |_: &mut fastrand::Rng| u64::MAX;
        let hashes: [fn(&mut fastrand::Rng) -> u64; 5] = [spread, one_home, one_tag, few, equal];
        for hash in hashes {
            let mut model = Model::new(seed);
            for round in 0..2400 {
                // The index fills, stays full, empties, and fills again.
                let inserts = [10, 5, 1][round / 400 % 3];
                let has_room = model.held.len() < LINES * SLOTS;
                match model.random.usize(..11) {
                    dice if has_room && dice < inserts || model.held.is_empty() => {
                        let hash = hash(&mut model.random);
                        model.insert(hash);
                    }
                    10 => model.repoint(),
                    _ => model.remove(),
                }
                if round % 20 == 0 || model.held.len() < 3 {
                    model.check();
                }
            }
            while !model.held.is_empty() {
                model.remove();
            }
            model.check();
            assert!(model.index.0.iter().all(|line| line.tags == [FREE; SLOTS]));
        }
    }

    #[test]
    fn in_a_full_index_one_address_in_eight_is_outside_of_its_home_line() {
        let mut random = fastrand::Rng::with_seed(7);
        let (rounds, mut outside) = (100, 0);
        for _ in 0..rounds {
            let mut index = Index::EMPTY;
            for at in 0..ADDRESSES_MAX as u32 {
                let hash = random.u64(..);
                index.insert(hash, at);
                outside += usize::from(index.locate(hash, at).0 != home(hash));
            }
        }
        assert!(outside * 8 < rounds * ADDRESSES_MAX, "{outside}");
    }
}
