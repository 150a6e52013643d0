//! `marline backup`: `fetch` writes a backup of a node or cluster into a file, `schedule` repeats that, and
//! [`verify`] checks one. `cut` lets all shards show one moment. `source` finds the right cluster among the hosts,
//! and `directory` has the files of a schedule. `past` fetches earlier states.

pub(super) mod cut;
mod directory;
pub(super) mod fetch;
pub(super) mod past;
pub(super) mod schedule;
pub(super) mod source;
pub mod verify;
