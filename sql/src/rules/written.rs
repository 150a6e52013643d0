//! Takes the cells of a column, as they are written, from the scan to the step that needs them as text.
//!
//! They are an additional column in each step between. A group of equal values has the least of their cells.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, Result};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, LogicalPlan, LogicalPlanBuilder, Projection, TableScan, Union, cast,
    ident, when,
};
use marline_reader::reading::Reading;

use super::meant;
use crate::text::conversion::Conversion;
use crate::text::scan::TextTable;

/// The cells behind an expression, if it only selects values. `of_column` returns those of a column.
pub fn of_expr(expr: &Expr, of_column: &mut dyn FnMut(&Expr) -> Option<Expr>) -> Option<Expr> {
    if let Some((inner, _)) = meant::parts(expr) {
        return of_expr(inner, of_column);
    }
    if let Some((text, reading)) = Conversion::Value.arguments(expr) {
        return Some(match reading.kind.as_written() {
            kind if kind.is_text() => text.clone(),
            kind => Conversion::Value.call(text.clone(), &Reading { kind, ..reading }),
        });
    }
    let mut cells = expr.clone();
    match &mut cells {
        Expr::Column(_) | Expr::OuterReferenceColumn(..) => return of_column(expr),
        Expr::Alias(alias) => return of_expr(&alias.expr, of_column),
        Expr::Literal(..) => return Some(cast(cells, DataType::Utf8)),
        Expr::Cast(it) if it.expr.as_literal().is_some() => return of_expr(&it.expr, of_column),
        Expr::Case(case) => {
            for result in case
                .when_then_expr
                .iter_mut()
                .map(|it| &mut it.1)
                .chain(&mut case.else_expr)
            {
                **result = of_expr(result, of_column)?;
            }
        }
        Expr::ScalarFunction(call) => match call.name() {
            "get_field" | "array_element" => call.args[0] = of_expr(&call.args[0], of_column)?,
            "nullif" => {
                return when(
                    expr.clone().is_not_null(),
                    of_expr(&call.args[0], of_column)?,
                )
                .end()
                .ok();
            }
            "coalesce" | "nvl" => {
                for it in &mut call.args {
                    *it = when(it.clone().is_not_null(), of_expr(it, of_column)?)
                        .end()
                        .ok()?;
                }
            }
            _ => return None,
        },
        _ => return None,
    }
    Some(cells)
}

/// Whether DataFusion fails if one result has words and values of this type.
pub fn excludes_words(data_type: &DataType) -> bool {
    data_type.is_temporal() || *data_type == DataType::Boolean
}

/// The `cells` of a value as text, or NULL where the value is NULL.
pub fn unless_null(value: &Expr, cells: Expr) -> Result<Expr> {
    when(value.clone().is_not_null(), cast(cells, DataType::Utf8)).end()
}

/// Adds columns of cells to plans, each with a name of its own.
#[derive(Default)]
pub struct Cells {
    count: usize,
}

impl Cells {
    /// Adds the cells of a column to the result of a plan, and returns their column. `None`: it is computed.
    pub fn add(&mut self, plan: &mut LogicalPlan, column: &Column) -> Option<Column> {
        self.count += 1;
        let name = format!("as written {}", self.count);
        *plan = self.extend(
            plan.clone(),
            plan.schema().maybe_index_of_column(column)?,
            &name,
        )?;
        plan.schema()
            .columns()
            .into_iter()
            .find(|it| it.name == name)
    }

    fn of_input(&mut self, input: &mut Arc<LogicalPlan>, expr: &Expr) -> Option<Expr> {
        of_expr(expr, &mut |it| {
            self.add(Arc::make_mut(input), it.try_as_col()?)
                .map(Expr::Column)
        })
    }

    fn extend_union(&mut self, union: &Union, at: usize, name: &str) -> Option<LogicalPlan> {
        let part = |input: &Arc<LogicalPlan>| {
            let all = Projection::try_new(all_columns(input), Arc::clone(input)).ok()?;
            self.extend(LogicalPlan::Projection(all), at, name)
                .map(Arc::new)
        };
        let parts = union.inputs.iter().map(part).collect::<Option<_>>()?;
        Union::try_new_with_loose_types(parts)
            .ok()
            .map(LogicalPlan::Union)
    }

    /// The step with the cells of its column `at` as a further column `name`.
    fn extend(&mut self, mut step: LogicalPlan, at: usize, name: &str) -> Option<LogicalPlan> {
        let column = Column::from(step.schema().qualified_field(at));
        match &mut step {
            LogicalPlan::TableScan(scan) => return self.extend(convert_after(scan, at)?, at, name),
            LogicalPlan::Projection(it) => it
                .expr
                .push(self.of_input(&mut it.input, &it.expr[at])?.alias(name)),
            LogicalPlan::Distinct(Distinct::On(it)) => it.select_expr.push(
                self.of_input(&mut it.input, &it.select_expr[at])?
                    .alias(name),
            ),
            LogicalPlan::Aggregate(it) if matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => {
                let (group, least) = (
                    *grouping_set_to_exprlist(&it.group_expr).ok()?.get(at)?,
                    format!("least {name}"),
                );
                it.aggr_expr
                    .push(min(self.of_input(&mut it.input, group)?).alias(&least));
                // A row of totals has no cell.
                let cell = when(Expr::Column(column).is_not_null(), ident(least))
                    .end()
                    .ok()?;
                let columns = [all_columns(&step), vec![cell.alias(name)]].concat();
                return Projection::try_new(columns, Arc::new(step.recompute_schema().ok()?))
                    .ok()
                    .map(LogicalPlan::Projection);
            }
            LogicalPlan::Aggregate(it) => it
                .aggr_expr
                .push(min(self.of_input(&mut it.input, it.group_expr.get(at)?)?).alias(name)),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let groups =
                    Aggregate::try_new(Arc::clone(input), all_columns(input), Vec::new()).ok()?;
                return self.extend(LogicalPlan::Aggregate(groups), at, name);
            }
            LogicalPlan::Union(union) => return self.extend_union(union, at, name),
            LogicalPlan::SubqueryAlias(it) => {
                it.input = Arc::new(self.extend(LogicalPlan::clone(&it.input), at, name)?)
            }
            LogicalPlan::Unnest(it) if it.struct_type_columns.is_empty() => {
                let source = it.dependency_indices[at];
                if let Some((_, list)) = it.list_type_columns.iter().find(|it| it.0 == source) {
                    (list.depth == 1).then(|| it.exec_columns.push(Column::from_name(name)))?;
                }
                it.input = Arc::new(self.extend(LogicalPlan::clone(&it.input), source, name)?);
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Join(_) => {
                let mut inputs: Vec<_> = step.inputs().into_iter().cloned().collect();
                let (at, input) = inputs
                    .iter_mut()
                    .find_map(|it| Some((it.schema().maybe_index_of_column(&column)?, it)))?;
                *input = self.extend(input.clone(), at, name)?;
                step = step
                    .map_children(|_| Ok(Transformed::yes(inputs.remove(0))))
                    .ok()?
                    .data;
            }
            _ => return None,
        }
        step.recompute_schema().ok()
    }
}

/// The columns of a plan as expressions.
pub fn all_columns(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema()
        .columns()
        .into_iter()
        .map(Expr::Column)
        .collect()
}

/// A plan with the result of a scan, which reads one column as text and converts it afterwards.
fn convert_after(scan: &TableScan, at: usize) -> Option<LogicalPlan> {
    let provider = source_as_provider(&scan.source).ok()?;
    let (table, reading) = provider.downcast_ref::<TextTable>()?.with_text_at(at)?;
    let cells = LogicalPlanBuilder::scan(
        format!("cells_{at}"),
        provider_as_source(Arc::new(table)),
        None,
    )
    .ok()?;
    let mut columns = all_columns(cells.plan());
    columns[at] = Conversion::Value
        .call(columns[at].clone(), &reading)
        .alias(&reading.column);
    cells
        .project(columns)
        .ok()?
        .alias(scan.table_name.clone())
        .ok()?
        .build()
        .ok()
}

/// A step that returns these expressions over the columns of `step`.
pub fn project(step: LogicalPlan, columns: Vec<Expr>) -> Result<LogicalPlan> {
    match columns == all_columns(&step) {
        true => Ok(step),
        false => Projection::try_new(columns, Arc::new(step)).map(LogicalPlan::Projection),
    }
}
