//! `generate_series` and `range` of times in a zone. DataFusion ends a series in the hour in which the clocks are changed.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::catalog::{TableFunction, TableFunctionArgs, TableFunctionImpl, TableProvider};
use datafusion::common::{Column, NullHandling, Result, ScalarValue, UnnestOptions};
use datafusion::datasource::ViewTable;
use datafusion::functions_nested::expr_fn::array_remove;
use datafusion::functions_table;
use datafusion::logical_expr::{Expr, LogicalPlanBuilder, cast, lit};
use datafusion::prelude::SessionContext;

use super::intervals::INTERVAL;
use super::postgres::SERIES;
use crate::zone;

/// The list of a series; `None` if its first bound has the type `first`, whose clocks are never changed.
pub fn list(function: &str, first: &DataType, [start, end, step]: &[Expr; 3]) -> Option<Expr> {
    let DataType::Timestamp(_, Some(zone)) = first else {
        return None;
    };
    zone::named(zone)?;
    let end = cast(end.clone(), zone::instant_type(zone));
    let mut times = SERIES.call([start.clone(), end.clone(), step.clone(), lit(&**zone)]);
    if function == "range" {
        times = array_remove(times, cast(end, zone::LOCAL));
    }
    let types = [zone::UTC, zone].map(|it| DataType::new_list(zone::instant_type(it), true));
    Some(types.into_iter().fold(times, cast))
}

/// Replaces both functions in `FROM`.
pub fn register(context: &SessionContext) {
    for own in [functions_table::generate_series(), functions_table::range()] {
        context.register_udtf(own.name(), Arc::new(Series(Arc::clone(&own))));
    }
}

/// A function in `FROM`, with that of DataFusion.
#[derive(Debug)]
struct Series(Arc<TableFunction>);

/// Whether a value is a date or a time without a zone.
fn is_local(value: &ScalarValue) -> bool {
    matches!(
        value.data_type(),
        DataType::Date32 | DataType::Timestamp(_, None)
    )
}

impl TableFunctionImpl for Series {
    fn call_with_args(&self, call: TableFunctionArgs) -> Result<Arc<dyn TableProvider>> {
        let [Expr::Literal(start, _), end, step] = call.exprs() else {
            return self.0.function().call_with_args(call);
        };
        let first = start.data_type();
        let fit = |argument: &Expr, to: &DataType| match argument.as_literal() {
            Some(value) if first.is_temporal() && value.data_type().is_string() => {
                value.cast_to(to).map(lit)
            }
            Some(value) if matches!(to, DataType::Timestamp(_, Some(_))) && is_local(value) => {
                value.cast_to(to).map(lit)
            }
            _ => Ok(argument.clone()),
        };
        let all = [lit(start.clone()), fit(end, &first)?, fit(step, &INTERVAL)?];
        let has_days = matches!(
            all[2].as_literal(),
            Some(ScalarValue::IntervalMonthDayNano(Some(it))) if it.months != 0 || it.days != 0
        );
        let (DataType::Timestamp(_, zone), true, Some(times)) =
            (&first, has_days, list(self.0.name(), &first, &all))
        else {
            return self
                .0
                .function()
                .call_with_args(TableFunctionArgs::new(&all, call.session()));
        };
        let element = DataType::Timestamp(TimeUnit::Nanosecond, zone.clone());
        let rows = LogicalPlanBuilder::empty(true)
            .project([cast(times, DataType::new_list(element, true)).alias("value")])?
            .unnest_columns_with_options(
                vec![Column::from_name("value")],
                UnnestOptions::new().with_null_handling(NullHandling::Drop),
            )?;
        Ok(Arc::new(ViewTable::new(rows.build()?, None)))
    }
}
