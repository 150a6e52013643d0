//! The integration tests, linked into one executable. `cargo test --test main durable::` runs one module.
//!
//! The tests share a process, so none may change its environment, directory or limits. [`settings`] has the variables
//! that all of them obey.

#[path = "cli/main.rs"]
mod cli;
mod client;
#[path = "cluster_commands/main.rs"]
mod cluster_commands;
mod cluster_plan;
#[path = "cluster_sim/main.rs"]
mod cluster_sim;
mod command_encode;
#[path = "disk_files/main.rs"]
mod disk_files;
#[path = "disk_wal/main.rs"]
mod disk_wal;
#[path = "durable/main.rs"]
mod durable;
mod engine;
#[path = "fuzz/replay.rs"]
mod fuzz;
mod layers;
mod manual;
mod process;
mod protocol;
mod reactor_descriptors;
mod reactor_faults;
mod reactor_lines;
mod reactor_sim;
mod reactor_twisted;
mod releases;
mod session;
mod settings;
mod shard_groups;
#[path = "sim/main.rs"]
#[expect(dead_code, reason = "the command line is for scripts/sim")]
mod sim;
mod sim_seeds;
mod store_cases;
mod store_fields;
mod store_model;
mod store_redis;
mod store_snapshot;
mod store_streams;
mod undo;
