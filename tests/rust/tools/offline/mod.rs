//! `marline check` and `marline backup --verify`, on simulated and real disks.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]
#![allow(
    clippy::disallowed_methods,
    reason = "tests may use the clock and threads"
)]

mod backup;
mod check;
mod command_line;
mod world;
