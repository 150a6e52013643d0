//! Operations whose meaning depends on the types of their operands, the dialect and the time zone.
//!
//! They are rewritten while DataFusion resolves the names, so that later operations see the final types. Its only hook
//! with types is that for binary operators, so [`marks`] makes each other operation the operand of such an operator.
//!
//! In DataFusion's dialect, a rewritten operation keeps its name. Where PostgreSQL has another meaning, a notice is kept.
//!
//! - [`operators`], [`casts`], [`calls`], [`aggregates`], [`chains`]: the rewrites.
//! - [`json`], [`times`], [`numbers`], [`texts`], [`bytes`], [`rows`]: their parts for these types.
//! - [`planner`]: the hook. [`place`]: what it knows. [`common`]: the type of several values together.
//! - [`names`]: the types that names such as `TIMESTAMPTZ` stand for.

mod aggregates;
mod bytes;
mod calls;
mod casts;
mod chains;
mod common;
pub mod json;
pub mod marks;
mod names;
mod numbers;
mod operators;
pub mod place;
mod planner;
mod rows;
mod texts;
mod times;
