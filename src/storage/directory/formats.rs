//! The version of the file format that a state needs.

use crate::command::layout::Layout;
use crate::disk::header::{BUNDLES_FORMAT, MOVES_FORMAT};

/// The version of a log, a snapshot or a backup with this layout.
pub fn layout_format(layout: &Layout) -> u16 {
    match layout.extension {
        Some(_) => BUNDLES_FORMAT,
        None => MOVES_FORMAT,
    }
}
