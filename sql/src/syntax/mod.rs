//! The syntax tree of a query, before DataFusion plans it.

mod aggregates;
pub mod dialect;
pub mod mentions;
pub mod names;
pub mod parse;
mod paths;
pub mod tree;
pub mod views;
pub mod walk;
