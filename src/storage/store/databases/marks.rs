//! The first bytes of the blocks of a snapshot, which name their database.

use crate::config::DATABASES;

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

/// Makes a block one of this database, before its entries.
pub(in crate::store) fn begin_block(db: u8, block: &mut Vec<u8>) {
    if db > 0 {
        block.splice(0..0, [MARK, db]);
    }
}
