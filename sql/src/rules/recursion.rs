//! Gives a time in a recursive query microseconds, if one of the two parts needs them for its [`fractions`].
//!
//! DataFusion takes the types from the first part, before it has seen the second, and rejects another unit there.
//! Its error names the column. The query is then planned again, with each part in a subquery that converts the column.

use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::TimeUnit::Microsecond;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{LogicalPlan, RecursiveQuery};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Query, Select, SetExpr, TableFactor, VisitorMut};
use datafusion::sql::sqlparser::{dialect::GenericDialect, parser::Parser};
use regex::Regex;

use super::written::{all_columns, project};
use super::{fractions, units};
use crate::nominal;
use crate::syntax::{tree, walk};

/// The alias of such a subquery, before the index of the column.
const ALIAS: &str = "has microseconds in column ";

/// A column of times whose types differ between the parts of a recursive query.
#[derive(PartialEq)]
pub struct Mismatch {
    query: String,
    at: usize,
}

impl Mismatch {
    /// The column that an error is about.
    pub fn of(error: &DataFusionError) -> Option<Mismatch> {
        static MESSAGE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"Recursive CTE '(.*)' column (\d+) has type (Timestamp|Duration)")
                .expect("the pattern is valid")
        });
        let text = error.find_root().to_string();
        let parts = MESSAGE.captures(&text)?;
        Some(Mismatch {
            query: parts[1].to_owned(),
            at: parts[2].parse::<usize>().ok()?.checked_sub(1)?,
        })
    }

    /// Lets both parts convert the column.
    pub fn widen(&mut self, statement: &mut Statement) {
        if let Statement::Statement(tree) = statement {
            walk::change(tree, self);
        }
    }

    fn enclose(&self, part: &mut SetExpr) {
        let text = format!("SELECT * FROM (SELECT 1) AS \"{ALIAS}{}\"", self.at);
        let mut select = Parser::new(&GenericDialect {})
            .try_with_sql(&text)
            .and_then(|mut it| it.parse_select())
            .expect("the query is valid");
        if let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation {
            std::mem::swap(&mut *subquery.body, part);
            *part = SetExpr::Select(Box::new(select));
        }
    }
}

impl VisitorMut for Mismatch {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let recursive = query.with.iter_mut().filter(|it| it.recursive);
        for table in recursive.flat_map(|it| &mut it.cte_tables) {
            if tree::normalized(&table.alias.name) == self.query
                && let SetExpr::SetOperation { left, right, .. } = &mut *table.query.body
            {
                self.enclose(left);
                self.enclose(right);
            }
        }
        ControlFlow::Continue(())
    }
}

/// The column that a subquery converts, if [`Mismatch::widen`] has added it.
fn widened_column(relation: &TableFactor) -> Option<usize> {
    let TableFactor::Derived { alias, .. } = relation else {
        return None;
    };
    alias.as_ref()?.name.value.strip_prefix(ALIAS)?.parse().ok()
}

/// The `SELECT` of a part, inside the added subqueries.
pub fn own_select(part: &mut SetExpr) -> Option<&mut Select> {
    let SetExpr::Select(select) = part else {
        return None;
    };
    if select
        .from
        .iter()
        .all(|it| widened_column(&it.relation).is_none())
    {
        return Some(&mut **select);
    }
    match &mut select.from[0].relation {
        TableFactor::Derived { subquery, .. } => own_select(&mut subquery.body),
        _ => None,
    }
}

/// Plans the added subqueries.
#[derive(Debug)]
pub struct Widener;

impl RelationPlanner for Widener {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let Some(at) = widened_column(&relation) else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        if let TableFactor::Derived { alias, .. } = &mut relation {
            *alias = None;
        }
        let part = context.plan(relation)?;
        let mut columns = all_columns(&part);
        if let Some(column) = columns.get_mut(at) {
            let (table, name) = column.qualified_name();
            fractions::refine(column, part.schema().field(at).data_type(), Microsecond);
            *column = column.clone().alias_qualified(table, name);
        }
        let planned = PlannedRelation::new(project(part, columns)?, None);
        Ok(RelationPlanning::Planned(Box::new(planned)))
    }
}

/// Fails with a [`Mismatch`] if only the rules have given a part microseconds, as they do for an average.
pub fn check_units(query: &RecursiveQuery) -> Result<()> {
    for part in [&query.static_term, &query.recursive_term] {
        for (at, field) in query.schema.fields().iter().enumerate() {
            let (own, found) = (field.data_type(), part.schema().field(at).data_type());
            if fractions::finer_type(own, Microsecond).as_ref() == Some(found) {
                return plan_err!(
                    "Recursive CTE '{}' column {} has type {own} but needs {found}",
                    query.name,
                    at + 1
                );
            }
        }
    }
    Ok(())
}

/// Gives the rows that a recursive query reads from itself the [nominal types](units) of its first part.
pub fn inherit_units(step: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::RecursiveQuery(mut query) = step else {
        return Ok(Transformed::no(step));
    };
    let marked = LogicalPlan::clone(&query.recursive_term).transform_up(|step| {
        let is_own =
            matches!(&step, LogicalPlan::TableScan(it) if it.table_name.table() == query.name);
        if !is_own || step.schema().fields().len() != query.schema.fields().len() {
            return Ok(Transformed::no(step));
        }
        let mut columns = all_columns(&step);
        for (at, column) in columns.iter_mut().enumerate() {
            if let Some(nominal) = units::of_column(&query.static_term, at, &[]) {
                let (table, name) = column.qualified_name();
                *column = nominal::mark(column.clone(), &nominal).alias_qualified(table, name);
            }
        }
        project(step, columns).map(Transformed::yes)
    });
    query.recursive_term = Arc::new(marked.data()?);
    Ok(Transformed::yes(LogicalPlan::RecursiveQuery(query)))
}
