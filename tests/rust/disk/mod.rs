//! The log and the other files of a node. `contract` is a module of `contracts.rs`.

mod files;
mod wal;
