//! Keeps the parts of the collections with chunks in their order, in bounded memory, and then expands them.
//!
//! A snapshot may alternate between databases. Their parts are expanded one database after the other, so that those of
//! a key follow each other.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use super::spool::{self, Place, Spool};
use crate::directory::files::Files;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::file_bytes_max;
use crate::store::cold::blocks::{ChunkedLength, ChunkedPart};
use crate::store::cold::stub::Stub;

/// A block of the spool has this part of the bytes of a value file.
const BLOCK_DIVISOR: usize = 64;

/// A copy of a part.
struct Saved {
    db: u8,
    bytes: Box<[u8]>,
    stubs: Vec<Stub>,
    /// So many of its chunks are expanded.
    expanded: usize,
}

impl Saved {
    fn decode(db: u8, bytes: &[u8]) -> Option<Saved> {
        Some(Saved {
            db,
            stubs: ChunkedPart::decode(db, bytes)?.stubs().collect(),
            bytes: bytes.into(),
            expanded: 0,
        })
    }
}

/// The parts of one database: the `loaded` ones, those in the spool, and the `last` ones.
#[derive(Default)]
struct Queue {
    loaded: VecDeque<Saved>,
    places: VecDeque<Place>,
    /// A block that is not full.
    last: Vec<u8>,
    /// Those of the keys whose expansion has not begun.
    lengths: VecDeque<ChunkedLength>,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.loaded.is_empty() && self.places.is_empty() && self.last.is_empty()
    }

    fn pop(&mut self, spool: &Spool) -> io::Result<Option<Saved>> {
        if self.loaded.is_empty() {
            self.loaded = match self.places.pop_front() {
                Some(place) => spool.read(place, Saved::decode)?,
                None => {
                    let last = spool::entries(&std::mem::take(&mut self.last), Saved::decode);
                    last.expect("a snapshot gathers valid parts")
                }
            };
        }
        Ok(self.loaded.pop_front())
    }
}

/// The parts of a snapshot that are not expanded yet.
pub(super) struct Parts {
    spool: Spool,
    /// By database. None is empty.
    queues: BTreeMap<u8, Queue>,
}

impl Parts {
    pub(super) fn new(files: Files) -> Parts {
        Parts {
            spool: Spool::new(files),
            queues: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, part: ChunkedPart<'_>) {
        let queue = self.queues.entry(part.db).or_default();
        spool::push(part.db, part.bytes, &mut queue.last);
        if part.is_first() {
            queue.lengths.push_back(ChunkedLength::default());
        }
        part.count(
            queue
                .lengths
                .back_mut()
                .expect("a snapshot begins each collection"),
        );
    }

    /// Appends the last parts to the spool, if they fill a block.
    pub(super) fn save_if_full(&mut self) -> io::Result<()> {
        for queue in self.queues.values_mut() {
            if queue.last.len() > file_bytes_max() / BLOCK_DIVISOR {
                let block = std::mem::take(&mut queue.last);
                queue.places.push_back(self.spool.append(&block)?);
            }
        }
        Ok(())
    }

    /// No further part is added.
    pub(super) fn end_input(&mut self) -> io::Result<()> {
        self.spool.end_input()
    }

    /// Whether all parts were expanded.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// A block of ordinary parts with about so many bytes of the next elements. `lengths` receives those of the keys
    /// that begin in it.
    pub(super) fn expand(
        &mut self,
        values: &ValueFiles,
        bytes_max: usize,
        lengths: &mut Vec<ChunkedLength>,
    ) -> io::Result<Vec<u8>> {
        let mut block = Vec::new();
        let Some(mut first) = self.queues.first_entry() else {
            return Ok(block);
        };
        let queue = first.get_mut();
        while block.len() < bytes_max
            && let Some(mut saved) = queue.pop(&self.spool)?
        {
            let part = ChunkedPart::decode(saved.db, &saved.bytes).expect("it was decoded before");
            if part.is_first() && saved.expanded == 0 {
                lengths.extend(queue.lengths.pop_front());
            }
            if saved.stubs.is_empty() {
                part.expand_elements(&mut block);
            }
            while block.len() < bytes_max
                && let Some(stub) = saved.stubs.get(saved.expanded)
            {
                let value = stub.read(values).map_err(io::Error::other)?;
                part.expand_chunk(saved.expanded, &value, &mut block);
                saved.expanded += 1;
            }
            if saved.expanded < saved.stubs.len() {
                queue.loaded.push_front(saved);
            }
        }
        if queue.is_empty() {
            first.remove();
        }
        Ok(block)
    }
}
