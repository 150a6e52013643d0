//! The log and the other files of a node. `contract` is a module of `kernel.rs`.

mod files;
mod wal;
