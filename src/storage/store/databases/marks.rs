//! The first bytes of the blocks of a snapshot, which name their database and show the length of a long one.

use std::ops::Range;

use crate::config::DATABASES;
use crate::disk::snapshot_file::BLOCK_BYTES_MAX;
use crate::store::snapshot::unfinished_entry;

/// First byte of a block that is not from database 0. No entry begins with it, or with a larger one.
pub(super) const MARK: u8 = 0x80;

/// Splits a block of a snapshot into the number of its database and the entries.
///
/// # Errors
/// There is no such database.
pub(super) fn split_block(block: &[u8]) -> Result<(u8, &[u8]), String> {
    match *block {
        [MARK, db @ 1..DATABASES, ref entries @ ..] => Ok((db, entries)),
        [MARK, ..] => Err("the number of the database is invalid".to_owned()),
        _ => Ok((0, block)),
    }
}

/// As [`split_block`]; `None` for a block without entries, such as one with client sessions.
pub(in crate::store) fn split_entries(block: &[u8]) -> Result<Option<(u8, &[u8])>, String> {
    match block.first() {
        Some(&first) if first > MARK => Ok(None),
        _ => split_block(block).map(Some),
    }
}

/// The place in its block of the entry with a long value within which the first pieces of that block end.
pub(crate) fn long_entry(pieces: &[u8]) -> Option<Range<usize>> {
    let (_, entries) = split_entries(pieces).ok()??;
    let mark_len = pieces.len() - entries.len();
    unfinished_entry(entries).map(|it| mark_len + it.start..mark_len + it.end)
}

/// Appends the next piece of a block from a file. The first of several pieces shows how much memory all of them need: a
/// buffer that grows would briefly hold a long string twice.
pub(crate) fn join_piece(block: &mut Vec<u8>, piece: &[u8]) {
    let is_first_of_several = block.is_empty() && piece.len() == BLOCK_BYTES_MAX;
    if is_first_of_several && let Some(entry) = long_entry(piece) {
        block.reserve_exact(entry.end);
    }
    block.reserve_exact(piece.len());
    block.extend_from_slice(piece);
}

/// Makes a block one of this database, before its entries.
pub(in crate::store) fn begin_block(db: u8, block: &mut Vec<u8>) {
    if db > 0 {
        block.splice(0..0, [MARK, db]);
    }
}
