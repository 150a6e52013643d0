//! The functions that DataFusion lacks, and those for which it would return a wrong result or a needless error.

mod arithmetic;
pub mod bytes;
pub mod casts;
pub mod chain;
mod common;
pub mod declared;
pub mod intervals;
pub mod jsonb;
mod objects;
pub mod postgres;
pub mod rowwise;
pub mod series;
pub mod sliding;
pub mod sum;
pub mod tag;
pub mod templates;

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::execution::FunctionRegistry;

use crate::corrections::aliases::Aliases;
use crate::corrections::common_columns::CommonColumns;
use crate::corrections::scalars;
use crate::rules::postponed::Postponer;
use crate::text::conversion::Conversion;

/// Adds the functions of JSON and Marline's own ones. Engines need the same ones to plan and to run a task.
///
/// # Errors
/// DataFusion rejects one.
pub fn register(registry: &mut dyn FunctionRegistry) -> Result<()> {
    registry.register_expr_planner(Arc::new(objects::Arrows))?;
    datafusion_functions_json::register_all(registry)?;
    registry.register_udaf(sum::function())?;
    for conversion in [Conversion::Value, Conversion::SortKey, Conversion::KeyText] {
        registry.register_udf(Arc::new(conversion.function()))?;
    }
    registry.register_expr_planner(Arc::new(Postponer))?;
    registry.register_expr_planner(Arc::new(CommonColumns))?;
    registry.register_expr_planner(Arc::new(Aliases))?;
    let intervals = intervals::Function::ALL.map(intervals::Function::function);
    for function in common::functions().into_iter().chain(intervals).chain([
        scalars::function(),
        declared::Column::function(),
        chain::function(),
    ]) {
        registry.register_udf(Arc::new(function))?;
    }
    let others = [declared::OBJECT, templates::FORMAT, templates::PARSE];
    for function in [bytes::ALL, jsonb::ALL, postgres::ALL, &others].concat() {
        registry.register_udf(Arc::new(function.into()))?;
    }
    for function in sliding::functions() {
        registry.register_udaf(Arc::new(function))?;
    }
    arithmetic::register(registry)
}
