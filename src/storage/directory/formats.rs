//! The version of the file format that a state needs.

use crate::command::layout::Layout;
use crate::command::modules::DOCUMENTS_FORMAT;
use crate::disk::header::{BUNDLES_FORMAT, FIRST_VERSION, MOVES_FORMAT};
use crate::store::databases::Databases;

/// The version of a log, a snapshot or a backup with this layout.
pub fn layout_format(layout: &Layout) -> u16 {
    match layout.extension {
        Some(_) => BUNDLES_FORMAT,
        None => MOVES_FORMAT,
    }
}

/// The version of a snapshot or a backup with the keys, the indexes and the layout of a shard.
pub fn store_format(store: &Databases) -> u16 {
    match store.ledger().latest().layout() {
        _ if let Some(format) = store.modules_format() => format,
        Some(layout) => layout_format(layout),
        None => FIRST_VERSION,
    }
}

/// The version that the keys and indexes of a node may need, if its log has the version `of_log`.
pub fn keys_format(of_log: u16) -> u16 {
    match of_log >= DOCUMENTS_FORMAT {
        true => of_log,
        false => FIRST_VERSION,
    }
}
