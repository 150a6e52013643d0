//! Changes to bytes that are not applied yet. Which slots a write changes depends on its earlier changes, but the undo
//! log needs all of them in advance.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::store::modules::key::ModuleKey;

const BLOCK_BYTES: usize = 64;
type Block = [u8; BLOCK_BYTES];

/// Stored bytes, followed by any number of zeros, with copies of the changed blocks.
pub(super) struct Draft<'a> {
    stored: &'a [u8],
    blocks: BTreeMap<usize, Block>,
}

#[inline]
fn block_of(stored: &[u8], number: usize) -> Block {
    let rest = stored.get(number * BLOCK_BYTES..).unwrap_or_default();
    rest.first_chunk().copied().unwrap_or_else(|| {
        let mut block = [0; BLOCK_BYTES];
        block[..rest.len()].copy_from_slice(rest);
        block
    })
}

impl<'a> Draft<'a> {
    pub(super) fn new(stored: &'a [u8]) -> Draft<'a> {
        Draft {
            stored,
            blocks: BTreeMap::new(),
        }
    }

    #[inline]
    fn block(&self, number: usize) -> Block {
        self.blocks
            .get(&number)
            .copied()
            .unwrap_or_else(|| block_of(self.stored, number))
    }

    /// The block with a number, to be changed.
    pub(super) fn block_mut(&mut self, number: usize) -> &mut Block {
        self.blocks
            .entry(number)
            .or_insert_with(|| block_of(self.stored, number))
    }

    /// The blocks that a range touches: the position of each, its bytes, and its part of the range.
    #[inline]
    fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = (usize, Block, Range<usize>)> {
        (range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES)).map(move |number| {
            let at = number * BLOCK_BYTES;
            (
                at,
                self.block(number),
                range.start.saturating_sub(at)..(range.end - at).min(BLOCK_BYTES),
            )
        })
    }

    pub(super) fn get(&self, at: usize) -> u8 {
        self.block(at / BLOCK_BYTES)[at % BLOCK_BYTES]
    }

    /// Sets a byte, and returns the former one.
    pub(super) fn replace(&mut self, at: usize, byte: u8) -> u8 {
        std::mem::replace(
            &mut self.block_mut(at / BLOCK_BYTES)[at % BLOCK_BYTES],
            byte,
        )
    }

    /// The first position of a byte within a range.
    pub(super) fn find(&self, range: Range<usize>, byte: u8) -> Option<usize> {
        self.pieces(range)
            .find_map(|(at, block, mut part)| Some(at + part.find(|&it| block[it] == byte)?))
    }

    pub(super) fn is_zero(&self, range: Range<usize>) -> bool {
        self.pieces(range)
            .all(|(_, block, part)| block[part].iter().fold(0, |all, it| all | it) == 0)
    }

    /// The changes that lead to its first `len` bytes.
    pub(super) fn into_changes(mut self, len: usize) -> Changes {
        self.blocks.retain(|&number, block| {
            number * BLOCK_BYTES < len && *block != block_of(self.stored, number)
        });
        Changes {
            len,
            blocks: self.blocks,
        }
    }
}

/// The new length of a value, and its changed blocks.
pub(super) struct Changes {
    pub(super) len: usize,
    blocks: BTreeMap<usize, Block>,
}

impl Changes {
    pub(super) fn apply(&self, key: &mut ModuleKey<'_, '_, '_>) {
        if self.blocks.is_empty() {
            return;
        }
        let range =
            |number: &usize| number * BLOCK_BYTES..((number + 1) * BLOCK_BYTES).min(self.len);
        key.truncate(self.len);
        key.overwrite(self.len, self.blocks.keys().map(range), |bytes| {
            for (number, block) in &self.blocks {
                bytes[range(number)].copy_from_slice(&block[..range(number).len()]);
            }
        });
    }
}
