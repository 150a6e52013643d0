//! The syntax tree of a query, before DataFusion plans it.

mod aggregates;
mod dialect;
pub mod mentions;
pub mod names;
pub mod parse;
mod paths;
mod tree;
pub mod views;
pub mod walk;
