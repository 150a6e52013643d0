//! The running node: its clients, its shards and its part in a cluster.
//!
//! What needs the state of a running node is here. It never calls a program.

use marline_base::{compact, config, machine, pulse, release, secrets, shared, testing, text};
use marline_net::{reactor, tls};
use marline_protocol::{access, catalog, client, command, order, script, slot, wire};
use marline_storage::{directory, disk, loan, shard, store, topology};

// L1
pub mod engine;
// L2, with cycles
pub mod cluster;
pub mod exec;
pub mod features;
pub mod node;
// L3
pub mod server;
