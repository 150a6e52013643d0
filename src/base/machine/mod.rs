//! This process on its machine.
//!
//! - [`usage`]: its memory, CPU time and disk space, and their limits.
//! - [`allocator`]: what it has allocated. [`account`]: how much more it may. [`reservation`]: what a job will.
//! - [`fragmentation`]: how pages with few allocations become free. [`mappings`]: how many holes they may leave.
//! - [`systemd`]: notifications to its service manager.

pub mod account;
pub mod allocator;
pub mod fragmentation;
pub mod mappings;
pub mod reservation;
pub mod systemd;
pub mod usage;
