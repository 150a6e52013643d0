//! The bytes of a top-k sketch, and changes that are not stored yet.
//!
//! ```text
//! 32-bit little-endian words:
//!   head:     decay (2), state of the random numbers (2), k, width, depth, entries in use, bytes of expelled items
//!   buckets:  width * depth times: fingerprint, count
//!   heap:     k times: count, entry
//!   chains:   k times: the first entry whose fingerprint has this remainder
//!   entries:  k times: fingerprint, position in the heap, next entry of the chain, start and length of the item
//! then the items
//! ```
//!
//! Entries are numbered from 1, so an empty sketch has zeros after its head. A new item is appended. When expelled
//! items take a quarter of the value, they are removed.

use std::collections::BTreeMap;

use crate::store::modules::key::{Content, ModuleKey, NO_EVENT, checked_len};
use crate::store::modules::sketch::{Checked, Grid, MALFORMED, long_word, word};

const K_MAX: u64 = 1_000_000;

/// Words of the head.
pub(super) const RANDOM: usize = 2;
const K: usize = 4;
pub(super) const USED: usize = 7;
const UNUSED_BYTES: usize = 8;
pub(super) const HEAD_WORDS: usize = 9;

/// Words of an entry.
pub(super) const FINGERPRINT: usize = 0;
pub(super) const POSITION: usize = 1;
pub(super) const NEXT: usize = 2;
const START: usize = 3;
const LEN: usize = 4;
const ENTRY_WORDS: usize = 5;

/// The parameters of a sketch, which determine the indexes of its words.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) k: usize,
    pub(super) grid: Grid,
    pub(super) decay: f64,
}

impl Shape {
    pub(super) fn new([k, width, depth]: [u64; 3], decay: f64) -> Checked<Shape> {
        if !(decay > 0.0 && decay <= 1.0) {
            return Err("TopK: invalid decay value. must be '<= 1' & '> 0'");
        }
        if !(1..=K_MAX).contains(&k) {
            return Err("ERR k of a top-k sketch is at most 1000000");
        }
        let shape = Shape {
            k: k as usize,
            grid: Grid::new(width, depth)?,
            decay,
        };
        checked_len(shape.empty_bytes() as u128).map(|_| shape)
    }

    /// The index of the count at a position of the heap. Its entry follows.
    pub(super) fn heap(self, position: usize) -> usize {
        HEAD_WORDS + 2 * (self.grid.size() + position)
    }

    /// The index of the start of a fingerprint's chain.
    pub(super) fn chain(self, fingerprint: u32) -> usize {
        self.heap(self.k) + fingerprint as usize % self.k
    }

    /// The index of the first word of an entry.
    pub(super) fn entry(self, number: u32) -> usize {
        self.heap(self.k) + self.k + ENTRY_WORDS * number as usize - ENTRY_WORDS
    }

    /// The length of the value without items.
    pub(super) fn empty_bytes(self) -> usize {
        4 * self.entry(self.k as u32 + 1)
    }

    /// Turns zeros into an empty sketch.
    pub(super) fn write_head(self, bytes: &mut [u8]) {
        bytes[..8].copy_from_slice(&self.decay.to_le_bytes());
        for (at, value) in (K..).zip([self.k as u32, self.grid.width, self.grid.depth]) {
            set_word(bytes, at, value);
        }
    }

    /// Appends an item to a value that is being built, and enters it at a position of the heap.
    pub(super) fn push(self, bytes: &mut Vec<u8>, position: usize, listed: &Listed<'_>) {
        let (number, chain) = (word(bytes, USED) + 1, self.chain(listed.fingerprint));
        let entry = [
            listed.fingerprint,
            position as u32,
            word(bytes, chain),
            bytes.len() as u32,
            listed.item.len() as u32,
        ];
        for (at, value) in (self.entry(number)..).zip(entry) {
            set_word(bytes, at, value);
        }
        for at in [USED, chain, self.heap(position) + 1] {
            set_word(bytes, at, number);
        }
        set_word(bytes, self.heap(position), listed.count);
        bytes.extend_from_slice(listed.item);
        crate::pulse::tick_bytes(listed.item.len());
    }
}

fn set_word(bytes: &mut [u8], index: usize, value: u32) {
    bytes[4 * index..][..4].copy_from_slice(&value.to_le_bytes());
}

/// An item in the heap.
#[derive(Default)]
pub(super) struct Listed<'a> {
    pub(super) item: &'a [u8],
    pub(super) fingerprint: u32,
    pub(super) count: u32,
}

/// A stored sketch with the changes of a command, which may still fail.
pub(super) struct Draft<'a> {
    pub(super) shape: Shape,
    stored: &'a [u8],
    words: BTreeMap<u32, u32>,
    appended: Vec<u8>,
}

/// What a command stores.
pub(super) enum Change {
    Whole(Vec<u8>),
    Parts {
        words: BTreeMap<u32, u32>,
        appended: Vec<u8>,
        len: usize,
    },
}

impl<'a> Draft<'a> {
    pub(super) fn of(stored: Option<&'a [u8]>) -> Checked<Self> {
        let stored = stored.ok_or("TopK: key does not exist")?;
        let sizes = [K, K + 1, K + 2].map(|at| word(stored, at).into());
        match Shape::new(sizes, f64::from_bits(long_word(stored, 0))) {
            Ok(shape) if shape.empty_bytes() <= stored.len() => Ok(Draft {
                shape,
                stored,
                words: BTreeMap::new(),
                appended: Vec::new(),
            }),
            _ => Err(MALFORMED),
        }
    }

    pub(super) fn get(&self, index: usize) -> u32 {
        self.words
            .get(&(index as u32))
            .map_or_else(|| word(self.stored, index), |it| *it)
    }

    pub(super) fn set(&mut self, index: usize, value: u32) {
        self.words.insert(index as u32, value);
    }

    /// The buckets, without the changes.
    pub(super) fn buckets(&self) -> &'a [u8] {
        &self.stored[4 * HEAD_WORDS..4 * self.shape.heap(0)]
    }

    /// The item of an entry.
    pub(super) fn item(&self, number: u32) -> &[u8] {
        let [start, len] = [START, LEN].map(|it| self.get(self.shape.entry(number) + it) as usize);
        let item = match start.checked_sub(self.stored.len()) {
            Some(start) => self.appended.get(start..start + len),
            None => self.stored.get(start..start + len),
        };
        item.unwrap_or_default()
    }

    /// Replaces the item of an entry.
    pub(super) fn set_item(&mut self, number: u32, item: &[u8]) -> Checked<()> {
        let (entry, start) = (
            self.shape.entry(number),
            self.stored.len() + self.appended.len(),
        );
        let unused = self.get(UNUSED_BYTES).saturating_add(self.get(entry + LEN));
        checked_len((start + item.len()).saturating_sub(unused as usize) as u128)?;
        self.set(UNUSED_BYTES, unused);
        self.set(entry + START, start as u32);
        self.set(entry + LEN, item.len() as u32);
        self.appended.extend_from_slice(item);
        Ok(())
    }

    /// The item at each position of the heap, if it has one.
    pub(super) fn heap(&self) -> impl Iterator<Item = Option<Listed<'_>>> {
        (0..self.shape.k).map(|position| {
            crate::pulse::tick(1);
            let [count, number] = [0, 1].map(|it| self.get(self.shape.heap(position) + it));
            (number > 0).then(|| Listed {
                item: self.item(number),
                fingerprint: self.get(self.shape.entry(number) + FINGERPRINT),
                count,
            })
        })
    }

    pub(super) fn finish(self) -> Checked<Change> {
        let (shape, len) = (self.shape, self.stored.len() + self.appended.len());
        if self
            .words
            .keys()
            .next_back()
            .is_some_and(|at| 4 * *at as usize >= shape.empty_bytes())
        {
            return Err(MALFORMED);
        }
        if self.get(UNUSED_BYTES) as usize <= len / 4 && checked_len(len as u128).is_ok() {
            return Ok(Change::Parts {
                words: self.words,
                appended: self.appended,
                len,
            });
        }
        let mut bytes = Vec::with_capacity(len);
        bytes.extend_from_slice(&self.stored[..4 * shape.heap(0)]);
        for (&at, &value) in self.words.range(..shape.heap(0) as u32) {
            set_word(&mut bytes, at as usize, value);
        }
        bytes[4 * USED..4 * HEAD_WORDS].fill(0);
        bytes.resize(shape.empty_bytes(), 0);
        for (position, listed) in self.heap().enumerate() {
            if let Some(listed) = listed {
                shape.push(&mut bytes, position, &listed);
            }
        }
        Ok(Change::Whole(bytes))
    }
}

impl Change {
    pub(super) fn store(self, mut key: ModuleKey<'_, '_, '_>) -> Checked<()> {
        match self {
            Change::Whole(bytes) => key.replace(&Content::Bytes(bytes), NO_EVENT)?,
            Change::Parts {
                words,
                appended,
                len,
            } => {
                let ranges = words.keys().map(|&at| 4 * at as usize..4 * at as usize + 4);
                key.overwrite(len, ranges, |bytes| {
                    words
                        .iter()
                        .for_each(|(&at, &value)| set_word(bytes, at as usize, value));
                    bytes[len - appended.len()..].copy_from_slice(&appended);
                });
            }
        }
        Ok(())
    }
}
