//! The dictionary, and the containers of collections.

pub(super) mod bulk;
pub mod collection;
pub(super) mod cursor;
pub(super) mod dict;
mod flat;
pub mod large;
pub(super) mod leaf;
pub(super) mod marked;
pub(super) mod records;
pub(super) mod removals;
pub(super) mod scan;
pub(super) mod sequence;
pub(super) mod table;
pub(super) mod tree;
