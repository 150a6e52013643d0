//! The command-line tools, the workers of jobs and the balancer.
//!
//! They reach a node only as its clients, or through its files.

use marline_base::{compact, config, date, machine, text};
use marline_net::{reactor, tls};
use marline_protocol::{access, catalog, client, command, order, script, slot, wire};
use marline_storage::{directory, disk, shard, store, topology};

// L1
pub mod balance;
pub mod tools;
// L2
pub mod jobs;
