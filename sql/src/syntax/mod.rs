//! The syntax tree of a query, before DataFusion plans it.

mod dialect;
pub mod names;
pub mod parse;
mod paths;
pub mod tree;
pub mod uses;
