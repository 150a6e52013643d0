//! Subqueries that stand for one value, but may have several rows.
//!
//! In a cluster, DataFusion joins such a subquery, and so repeats the outer rows. It refuses a correlated one. Here the
//! subquery collects its values in a list, and a function returns the only one or fails.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, Int32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{JoinType, Result, exec_err, plan_err};
use datafusion::functions_aggregate::expr_fn::array_agg;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};

use super::correlated::is_correlated;

/// The function that returns the only element of a list.
pub fn function() -> ScalarUDF {
    OnlyRow(Signature::any(1, Volatility::Immutable)).into()
}

/// Corrects one operation.
pub fn correct(expr: &mut Expr) -> Result<()> {
    let Expr::ScalarSubquery(query) = expr else {
        return Ok(());
    };
    let rows = &query.subquery;
    // DataFusion checks that its groups are those of the correlation.
    let is_grouped =
        |it: &LogicalPlan| Ok(matches!(it, LogicalPlan::Aggregate(_)) && is_correlated(it));
    if has_one_row(rows) || rows.schema().fields().len() != 1 || rows.exists(is_grouped)? {
        return Ok(());
    }
    let values = array_agg(rows.schema().qualified_field(0).into()).alias("values of the subquery");
    let mut builder = LogicalPlanBuilder::from(Arc::clone(rows));
    if !is_correlated(rows) {
        builder = builder.limit(0, Some(2))?;
    }
    query.subquery = Arc::new(builder.aggregate(Vec::<Expr>::new(), [values])?.build()?);
    *expr = function().call(vec![std::mem::take(expr)]);
    Ok(())
}

/// Whether a plan has at most one row.
fn has_one_row(step: &LogicalPlan) -> bool {
    match step {
        LogicalPlan::Aggregate(it) if it.group_expr.is_empty() => true,
        LogicalPlan::Limit(_) | LogicalPlan::Values(_) => step.max_rows().is_some_and(|it| it <= 1),
        LogicalPlan::Join(it) if it.join_type == JoinType::Full => false,
        LogicalPlan::EmptyRelation(_) => true,
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Distinct(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::SubqueryAlias(_) => step.inputs().into_iter().all(has_one_row),
        _ => false,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OnlyRow(Signature);

impl ScalarUDFImpl for OnlyRow {
    fn name(&self) -> &str {
        "only row"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match &types[0] {
            DataType::List(element) => Ok(element.data_type().clone()),
            _ => plan_err!("the function {} needs a list", self.name()),
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let lists = call.args[0].to_array(call.number_rows)?;
        let position = |(at, &start): (usize, &i32)| {
            let length = lists.as_list::<i32>().value_length(at);
            match if lists.is_valid(at) { length } else { 0 } {
                0 => Ok(None),
                1 => Ok(Some(start)),
                _ => exec_err!("a subquery that stands for one value has several rows"),
            }
        };
        let starts = lists
            .as_list::<i32>()
            .value_offsets()
            .iter()
            .take(lists.len());
        let positions: Int32Array = starts.enumerate().map(position).collect::<Result<_>>()?;
        let values = lists.as_list::<i32>().values();
        Ok(ColumnarValue::Array(take(values, &positions, None)?))
    }
}
