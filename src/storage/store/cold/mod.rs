//! Cold values: those that a store keeps on disk only.
//!
//! ```text
//!   value ── spill: written to a value file ──▶ stub ── a write, or a second read soon afterwards ──▶ value
//!                                                └─ a read: from the cache, or else from the file
//! ```
//!
//! - [`stub`]: what stays in the entry. Undo, RENAME, COPY and snapshots treat it like a short string.
//! - `chunk`: the same for adjacent elements of a long list or stream.
//! - [`search`]: the choice of values. [`spill`]: their file. `whole`, `chunked`: their replacement by stubs.
//! - [`cache`], `reader`, `fetch`: reads, which block on the disk after a miss. [`prefetch`] makes misses rare,
//!   and a [`survey`] finds what it has to read.
//! - [`detached`]: the values of indexed documents, which other threads read.
//! - [`due_hashes`]: the reads for the sweep of expired fields.
//! - [`blocks`]: stubs in the blocks of a snapshot.
//!
//! Invariants: no reply and no change of the log depends on which values are cold; a spill and a load give a snapshot
//! in progress the former entry first, as a write does; of a key with uncommitted writes only chunks are spilled,
//! because other patches need the value.

pub mod blocks;
pub mod cache;
pub(super) mod chunk;
mod chunked;
pub mod detached;
pub mod due_hashes;
mod fetch;
pub mod needs;
pub mod prefetch;
mod read_ids;
pub(super) mod reader;
pub(super) mod retained;
pub mod search;
pub mod spill;
pub mod stub;
pub mod survey;
mod whole;
