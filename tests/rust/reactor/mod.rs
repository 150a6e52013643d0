//! The event loop, on the real and on a simulated network. `contract` is a module of `contracts.rs`.

mod descriptors;
mod faults;
mod lines;
mod sim;
mod twisted;
