//! `marline backup`: `fetch` writes a backup of a node or cluster into a file, and [`verify`] checks one.

pub(super) mod fetch;
pub mod verify;
