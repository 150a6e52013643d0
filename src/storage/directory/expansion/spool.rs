//! The temporary file `stubs-<random number>`, which has entries of a snapshot until they are expanded.
//!
//! A block is a list of `database u8 | entry string`.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use crate::command::binary::{Reader, put_string};
use crate::directory::files::{self, Files};
use crate::disk::snapshot_file::BlockPlace;
use crate::disk::snapshot_file::random::BlockReader;
use crate::disk::snapshot_file::write::SnapshotWriter;

/// Where a block is in the file.
#[derive(Clone, Copy)]
pub(super) struct Place {
    begin: BlockPlace,
    end: u64,
}

enum State {
    Absent,
    Writing(String, Box<SnapshotWriter>),
    /// The name of a file to remove, and its reader unless that could not be opened.
    Ended(String, Option<BlockReader>),
}

/// A file that is created with its first block, and read after its last one.
pub(super) struct Spool {
    files: Files,
    state: State,
}

/// Appends an entry of this database to a block.
pub(super) fn push(db: u8, entry: &[u8], block: &mut Vec<u8>) {
    block.push(db);
    put_string(entry, block);
}

/// What `decode` makes of each entry of a block; `None` if one is malformed.
pub(super) fn entries<T>(
    block: &[u8],
    decode: impl Fn(u8, &[u8]) -> Option<T>,
) -> Option<VecDeque<T>> {
    let (mut reader, mut all) = (Reader::new(block), VecDeque::new());
    while reader.left() > 0 {
        all.push_back(decode(reader.byte().ok()?, reader.string().ok()?)?);
    }
    Some(all)
}

impl Spool {
    pub(super) fn new(files: Files) -> Spool {
        let state = State::Absent;
        Spool { files, state }
    }

    pub(super) fn append(&mut self, block: &[u8]) -> io::Result<Place> {
        if matches!(self.state, State::Absent) {
            self.state = self.create()?;
        }
        let State::Writing(_, writer) = &mut self.state else {
            unreachable!("no block follows the end of the input");
        };
        let begin = writer.next_place();
        writer.block(0, block)?;
        let end = writer.next_place().offset;
        Ok(Place { begin, end })
    }

    fn create(&self) -> io::Result<State> {
        let (mut entropy, mut number) = ((self.files.entropy)(), [0; 8]);
        entropy(&mut number);
        let name = files::stubs_name(u64::from_le_bytes(number));
        let (disk, key) = (Arc::clone(&self.files.disk), self.files.active_key());
        let writer = SnapshotWriter::create(disk, &name, key, &mut entropy, &[])?;
        Ok(State::Writing(name, Box::new(writer)))
    }

    /// No further block is appended.
    pub(super) fn end_input(&mut self) -> io::Result<()> {
        if let State::Writing(name, writer) = std::mem::replace(&mut self.state, State::Absent) {
            self.state = State::Ended(name.clone(), None);
            writer.finish_as_cache()?;
            let (disk, keys) = (Arc::clone(&self.files.disk), |id| self.files.secret(id));
            let (reader, _) = BlockReader::open(disk, &name, &keys).map_err(io::Error::other)?;
            self.state = State::Ended(name, Some(reader));
        }
        Ok(())
    }

    /// After the end of the input: the [`entries`] of a block.
    pub(super) fn read<T>(
        &self,
        Place { begin, end }: Place,
        decode: impl Fn(u8, &[u8]) -> Option<T>,
    ) -> io::Result<VecDeque<T>> {
        let State::Ended(_, Some(reader)) = &self.state else {
            unreachable!("a block with a place is in the file");
        };
        let mut block = Vec::new();
        let stored = reader.read_stored(begin.offset..end);
        let decoded = stored.and_then(|stored| reader.decode(begin, &stored, &mut block));
        decoded.map_err(io::Error::other)?;
        let malformed = || io::Error::other(reader.damage(begin.offset, "malformed stubs"));
        entries(&block, decode).ok_or_else(malformed)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if let State::Ended(name, _) = &self.state {
            // If it cannot be removed now, the next start removes it.
            let _ = self.files.disk.remove(name);
        }
    }
}
