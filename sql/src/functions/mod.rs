//! Where Marline computes differently from DataFusion, which would return a wrong result or a needless error.

mod arithmetic;
pub mod casts;
mod common;
pub mod intervals;
mod objects;
pub mod sliding;
mod sum;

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
    registry.register_udaf(Arc::new(sum::CheckedSum::default().into()))?;
    for conversion in [Conversion::Value, Conversion::SortKey, Conversion::KeyText] {
        registry.register_udf(Arc::new(conversion.function()))?;
    }
    registry.register_expr_planner(Arc::new(Postponer))?;
    registry.register_expr_planner(Arc::new(CommonColumns))?;
    registry.register_expr_planner(Arc::new(Aliases))?;
    let intervals = intervals::Function::ALL.map(intervals::Function::function);
    for function in common::functions()
        .into_iter()
        .chain(intervals)
        .chain([scalars::function()])
    {
        registry.register_udf(Arc::new(function))?;
    }
    for function in sliding::functions() {
        registry.register_udaf(Arc::new(function))?;
    }
    arithmetic::register(registry)
}
