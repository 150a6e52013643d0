//! What the node counts and reports about itself.

pub mod arrivals;
pub mod events;
pub mod finding;
pub mod health;
pub mod history;
pub mod hot_keys;
mod indexes;
pub mod journal;
pub mod latency;
pub mod leaders;
pub mod log_lines;
pub mod metrics;
pub mod overview;
pub mod recording;
pub mod slots;
pub mod slowlog;
mod standby;
pub mod status;
pub mod stopwatch;
mod takeovers;
pub mod tally;
pub mod value_damage;
mod view;
