//! The keys of a shard, in memory, in its Raft group and on disk.
//!
//! Nothing here uses a socket or knows a client, so that offline tools can use all of it.

#[macro_use]
extern crate marline_base;

use marline_base::{compact, config, date, machine, pulse, secrets, shared, testing, text};
use marline_protocol::{catalog, command, script, slot, wire};

// L1
pub mod disk;
// L2
pub mod store;
// L3
pub mod loan;
pub mod topology;
// L4
pub mod shard;
// L5
pub mod directory;
