//! The syntax tree of a query, before DataFusion plans it.

mod aggregates;
pub mod chains;
pub mod dialect;
mod macros;
pub mod mentions;
pub mod names;
pub mod ordinals;
pub mod parse;
mod paths;
mod postgres;
pub mod repeated;
pub mod row_values;
mod rows;
pub mod titles;
pub mod tree;
pub mod views;
pub mod walk;
