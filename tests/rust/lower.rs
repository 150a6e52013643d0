//! The tests of the reactor, the disk and the store, which build without the daemon. They share a process, like those
//! of `main.rs`. `cargo test --workspace --test lower store::` runs one module.

mod disk;
mod reactor;
#[expect(dead_code, reason = "no test here has a time bound")]
mod settings;
mod store;
