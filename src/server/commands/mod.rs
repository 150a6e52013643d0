//! The handlers of all commands that are not on keys, by subject. [`handlers`](super::handlers) lists them.

pub mod acl;
pub mod backup;
pub mod client;
pub mod cluster;
pub mod command;
pub mod config;
pub mod connection;
pub mod function;
pub mod help;
pub mod hotkeys;
pub mod info;
pub mod key;
mod key_specifications;
pub mod latency;
pub mod marks;
pub mod pubsub;
pub mod repl;
pub mod requirepass;
pub mod script;
pub mod sentinel;
pub mod server;
pub mod slot_stats;
pub mod slowlog;
pub mod sql;
pub mod sync;
pub mod tracking;
pub mod transaction;
