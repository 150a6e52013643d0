//! `marline backup`: `fetch` writes a backup of a node or cluster into a file, `schedule` repeats that, and
//! [`verify`] checks one. `cut` lets all shards show one moment.

pub(super) mod cut;
pub(super) mod fetch;
pub(super) mod schedule;
pub mod verify;
