//! Marline: a distributed key-value store and data processor that you drive by typing lines.
//!
//! The API consists of [`client`], [`reactor`], [`tls`] and [`wire::decode`]. The other modules are public
//! only for the binary and the tests: they are hidden here, and change without notice.
//!
//! The modules are declared from the lowest layer to the highest. A module imports only from lower layers, never from
//! another module of its own layer; `tests/rust/layers.rs` reads this file and fails on any other import.
//!
//! ```text
//!       main.rs                      the roles of the binary: node, cli, backup, check, import, leave
//!  L12  process/                     the process of a node: start, signals, reload, the SQL engine
//!  L11  server/                      sessions of clients, command handlers, the main loop
//!  L10  cluster/                     the cluster protocol: forwarding, membership, snapshots for replicas
//!  L9   exec/                        how a command, a transaction or a script runs on the node that leads its keys
//!  L8   node/  jobs/                 the state of a node; jobs and their workers
//!  L7   engine/  tools/  balance/    shards, log and snapshots without the network; command-line tools; one address
//!                                    for a cluster
//!  L6   data/                        the data directory: its files and its identity
//!  L5   shard/                       one Raft group
//!  L4   topology/  loan/             the cluster map and its changes; the protocol of units across shards
//!  L3   store/  client/  access/     deterministic apply(operation, time) -> reply; the Rust client library; users and
//!       catalog/                     their permissions; users, functions, tables and settings as stored text
//!  L2   command/  script/  tls/      the command table; arguments <-> commands <-> log records; Lua; certificates
//!  L1   reactor/  wire/  disk/  slot the event loop; the text protocol; files; key -> slot -> shard
//!       order/                       the order of one connection's units
//!  L0   named  shared  config       enums with names; long values without copies; options, defaults and limits;
//!       pulse  testing/  text        a callback from within long computations; failpoints for tests; users' text files
//!       machine/  release            the memory, CPU time and disk space of this process; its version and commit
//! ```

// L0
#[macro_use]
#[doc(hidden)]
pub mod named;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod pulse;
#[doc(hidden)]
pub mod release;
#[doc(hidden)]
pub mod shared;
#[doc(hidden)]
pub mod testing;
#[doc(hidden)]
pub mod text;
// L1
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod order;
pub mod reactor;
#[doc(hidden)]
pub mod slot;
pub mod wire;
// L2
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod script;
pub mod tls;
// L3
#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod catalog;
pub mod client;
#[doc(hidden)]
pub mod store;
// L4
#[doc(hidden)]
pub mod loan;
#[doc(hidden)]
pub mod topology;
// L5
#[doc(hidden)]
pub mod shard;
// L6
#[doc(hidden)]
pub mod data;
// L7
#[doc(hidden)]
pub mod balance;
#[doc(hidden)]
pub mod engine;
#[doc(hidden)]
pub mod tools;
// L8
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod node;
// L9
#[doc(hidden)]
pub mod exec;
// L10
#[doc(hidden)]
pub mod cluster;
// L11
#[doc(hidden)]
pub mod server;
// L12
#[doc(hidden)]
pub mod process;
