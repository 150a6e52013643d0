//! The command-line tools and the client library. `offline` is a module of `kernel.rs`.

mod cli;
mod client;
