//! The syntax tree of a query, before DataFusion plans it.

mod collector;
mod dialect;
pub mod names;
pub mod parse;
mod paths;
mod positions;
mod results;
mod rewritten;
pub mod tree;
pub mod uses;
pub mod walk;
