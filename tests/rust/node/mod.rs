//! Whole nodes: client sessions, durability, and real processes.

mod cluster;
mod durable;
mod process;
mod session;
