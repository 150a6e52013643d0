//! Silent faults of a device: it reports no error, and only checksums detect them.
//!
//! ```text
//!  Bit          a bit of a byte flips
//!  Block        4 KiB become zeros
//!  StaleSector  a sector has its previous contents again: a write that the device acknowledged but did not do
//!  Misdirected  the next write lands elsewhere in its file, some sectors away
//! ```
//!
//! They affect the durable contents. Readers see the first three at once, except where newer bytes wait in memory for a
//! sync. A misdirected write is read at its intended place, from memory, until the machine crashes.
//!
//! All choices are drawn from the given generator; a disk without such faults draws nothing. Deliberately absent:
//! damage across files, and damage to the directory.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::{Contents, SECTOR_BYTES, SimDisk, State};

const BLOCK_BYTES: usize = 4096;

/// A kind of silent fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rot {
    /// A bit flips.
    Bit,
    /// A block of 4 KiB, or the rest of the file in the last one, becomes zeros.
    Block,
    /// A sector has its previous contents again. Only possible after [`SimDisk::keep_old_sectors`].
    StaleSector,
    /// The next suitable write goes to another place of its file.
    Misdirected,
}

impl Rot {
    /// All kinds.
    pub const ALL: [Rot; 4] = [Rot::Bit, Rot::Block, Rot::StaleSector, Rot::Misdirected];
}

impl Contents {
    /// Keeps the contents of the sectors that a sync is about to overwrite.
    pub(super) fn keep_old_sectors(&mut self) {
        let written = self.pending.iter().filter(|write| !write.bytes.is_empty());
        let sectors = written.flat_map(|write| {
            let last = write.offset + write.bytes.len() - 1;
            write.offset / SECTOR_BYTES..=last / SECTOR_BYTES
        });
        for sector in sectors.collect::<BTreeSet<usize>>() {
            let begin = sector * SECTOR_BYTES;
            if let Some(old) = self.durable.get(begin..begin + SECTOR_BYTES) {
                self.old_sectors.insert(sector, old.to_vec());
            }
        }
    }

    /// Replaces durable bytes, and the current ones where they were the same.
    fn corrupt(&mut self, offset: usize, bytes: &[u8]) {
        for (at, byte) in (offset..).zip(bytes) {
            let old = std::mem::replace(&mut self.durable[at], *byte);
            if let Some(current) = self.current.get_mut(at).filter(|current| **current == old) {
                *current = *byte;
            }
        }
    }

    /// The durable length as the only element, or nothing if it is 0.
    fn length(&self) -> Vec<usize> {
        Vec::from_iter(Some(self.durable.len()).filter(|length| *length > 0))
    }

    /// Offsets of the blocks that are not all zeros.
    fn full_blocks(&self) -> Vec<usize> {
        let blocks = self.durable.chunks(BLOCK_BYTES).enumerate();
        let full = blocks.filter(|(_, block)| block.iter().any(|byte| *byte != 0));
        full.map(|(number, _)| number * BLOCK_BYTES).collect()
    }

    /// Offsets of the sectors whose previous contents are kept and differ.
    fn changed_sectors(&self) -> Vec<usize> {
        let changed = |(sector, old): (&usize, &Vec<u8>)| {
            let begin = sector * SECTOR_BYTES;
            let now = self.durable.get(begin..begin + SECTOR_BYTES)?;
            (now != old).then_some(begin)
        };
        self.old_sectors.iter().filter_map(changed).collect()
    }
}

impl State {
    /// Draws one of the selected files that has any `places`, and one of its places.
    fn draw(
        &self,
        rng: &mut Rng,
        select: impl Fn(&str) -> bool,
        places: impl Fn(&Contents) -> Vec<usize>,
    ) -> Option<(String, usize, usize)> {
        let selected = self.names.iter().filter(|(name, _)| select(name));
        let found = selected.map(|(name, file)| (name, *file, places(&self.files[*file])));
        let found: Vec<_> = found.filter(|(_, _, places)| !places.is_empty()).collect();
        let (name, file, places) = rng.choice(&found)?;
        Some(((*name).clone(), *file, *rng.choice(places)?))
    }

    fn flip_bit(&mut self, rng: &mut Rng, select: impl Fn(&str) -> bool) -> Option<String> {
        let (name, file, length) = self.draw(rng, select, Contents::length)?;
        let (at, mask) = (rng.usize(..length), 1 << rng.u8(..8));
        let byte = self.files[file].durable[at] ^ mask;
        self.files[file].corrupt(at, &[byte]);
        self.count("flipped bit", 1);
        Some(format!("{name}: bit {mask:#04x} of byte {at} flips"))
    }

    fn zero_block(&mut self, rng: &mut Rng, select: impl Fn(&str) -> bool) -> Option<String> {
        let (name, file, at) = self.draw(rng, select, Contents::full_blocks)?;
        let contents = &mut self.files[file];
        let length = BLOCK_BYTES.min(contents.durable.len() - at);
        contents.corrupt(at, &[0; BLOCK_BYTES][..length]);
        self.count("zeroed block", 1);
        Some(format!("{name}: {length} bytes at {at} become zeros"))
    }

    fn revert_sector(&mut self, rng: &mut Rng, select: impl Fn(&str) -> bool) -> Option<String> {
        let (name, file, at) = self.draw(rng, select, Contents::changed_sectors)?;
        let contents = &mut self.files[file];
        let old = contents.old_sectors.remove(&(at / SECTOR_BYTES))?;
        contents.corrupt(at, &old);
        self.count("stale sector", 1);
        Some(format!("{name}: the sector at {at} has its old contents"))
    }

    /// The offset on the device of a write to `offset`: the same, unless it is misdirected.
    pub(super) fn lands_at(&mut self, name: &str, offset: usize, bytes: usize) -> usize {
        let Some(mut rng) = self.misdirection.take() else {
            return offset;
        };
        let length = (self.names.get(name)).map_or(0, |file| self.files[*file].current.len());
        let (sectors, intended) = (length.div_ceil(SECTOR_BYTES), offset / SECTOR_BYTES);
        let others: Vec<usize> = (0..sectors).filter(|other| *other != intended).collect();
        let Some(other) = rng.choice(&others).filter(|_| bytes > 0) else {
            self.misdirection = Some(rng);
            return offset;
        };
        let at = other * SECTOR_BYTES + offset % SECTOR_BYTES;
        self.count("misdirected write", 1);
        let what = format!("{name}: {bytes} bytes written to {offset} go to {at}");
        self.misdirected = Some(what);
        at
    }
}

impl SimDisk {
    /// Keeps the previous contents of each sector from now on, for [`Rot::StaleSector`]. Takes at most as much memory
    /// as the files.
    pub fn keep_old_sectors(&self) {
        self.state().keeps_old_sectors = true;
    }

    /// Injects a fault into one of the files that `select` accepts; a misdirected write may be to any file. Returns a
    /// description in one line, or `None` if no such fault is possible.
    pub fn rot(&self, kind: Rot, rng: &mut Rng, select: impl Fn(&str) -> bool) -> Option<String> {
        let mut state = self.state();
        match kind {
            Rot::Bit => state.flip_bit(rng, select),
            Rot::Block => state.zero_block(rng, select),
            Rot::StaleSector => state.revert_sector(rng, select),
            Rot::Misdirected => {
                state.misdirection = Some(rng.fork());
                Some("the next suitable write is misdirected".to_owned())
            }
        }
    }

    /// A description of the last misdirected write, in one line.
    pub fn misdirected_write(&self) -> Option<String> {
        self.state().misdirected.clone()
    }
}
