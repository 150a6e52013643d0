//! This process on its machine.
//!
//! - [`usage`]: its memory, CPU time and disk space, and their limits.
//! - [`allocator`]: what it has allocated. [`account`]: how much more it may.
//! - [`systemd`]: notifications to its service manager.

pub mod account;
pub mod allocator;
pub mod systemd;
pub mod usage;
