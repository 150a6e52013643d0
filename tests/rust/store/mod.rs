//! The store: replies, changes, snapshots and undo. `measure` is a program of its own.

mod cases;
mod encode;
mod fields;
mod layout;
mod model;
mod redis;
mod snapshot;
mod streams;
mod undo;
