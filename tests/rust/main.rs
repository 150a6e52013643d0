//! The integration tests, linked into one executable. `cargo test --test main node::durable::` runs one module.
//!
//! The tests share a process, so none may change its environment, directory or limits. [`settings`] has the variables
//! that all of them obey. The tests of the lower crates are in `lower.rs`.

mod dead_values;
#[path = "../fuzz/replay.rs"]
mod fuzz;
mod layers;
mod loan_model;
mod manual;
mod node;
mod node_process;
mod releases;
#[path = "../sim/scripted/mod.rs"]
mod scripted;
#[path = "../sim/seeds.rs"]
mod seeds;
mod settings;
mod shard;
#[path = "../sim/main.rs"]
#[expect(dead_code, reason = "the command line is for scripts/sim")]
mod sim;
mod store {
    mod chunks;
    mod cold;
    mod filters;
    mod sketches;
    mod streams;
    mod undo;
}
mod tools;
