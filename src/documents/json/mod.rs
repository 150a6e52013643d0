//! JSON documents, their paths, and the commands of Redis 8.8 on one document.
//!
//! ```text
//!   arguments ─▶ Command ─┬─ reads::run ──▶ answer
//!                         └─ writes::run ─▶ answer, patch ─▶ log ─▶ apply, on every replica
//! ```
//!
//! A command changes nothing itself. It resolves its path, checks everything, and returns a [`patch`]. So a command
//! that fails has no effect, and replicas evaluate no path and compute no number.
//!
//! A document is either [`flat`] bytes or, if it is large, [`records`]. A [`value`] hides that difference.

pub mod answer;
pub mod apply;
pub mod budget;
mod build;
pub mod cbor;
pub mod command;
pub mod describe;
pub mod error;
pub mod flat;
pub mod number;
pub mod parse;
pub mod patch;
pub mod path;
mod patterns;
pub mod print;
pub mod reads;
pub mod records;
mod scan;
pub mod select;
#[cfg(test)]
mod tests;
pub mod value;
pub mod writes;
