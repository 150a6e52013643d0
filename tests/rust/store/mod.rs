//! The store: replies, changes and snapshots. `measure` is a program of its own. `chunks`, `cold`, `filters`,
//! `sketches`, `streams` and `undo` need the interpreter of the daemon, and are modules of `main.rs`.

mod cases;
mod encode;
mod fields;
mod layout;
mod model;
mod redis;
mod snapshot;
