//! The ways in which a request can run. They differ in their memory and their rounds, and not in their rows.

use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded, unknown};

/// The key of a row, and its score.
pub type Listed = (Key, f64);

/// One of them. All [parties](super::exchange) of a query need the same.
#[derive(Debug, Clone, Default)]
pub enum Manner {
    /// Each party sends the content of all rows that the reply may have.
    #[default]
    Eager,
    /// For many rows of FT.SEARCH, parties first send keys, and then the content of the rows that the reply has.
    KeysFirst,
    /// The cursor of an aggregation gets only the keys of its rows.
    Listing,
    /// The aggregation computes the rows of some of these keys. It needs the views of its listing.
    Page(Vec<Listed>),
}
encoded!(enum Manner, "the manner of a query" { 0 => Eager, 1 => KeysFirst, 2 => Listing, 3 => Page(keys) });
