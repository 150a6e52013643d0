//! Whole nodes: client sessions, durability, and real processes.

mod cluster;
mod confinement;
mod durable;
mod handlers;
mod process;
mod session;
