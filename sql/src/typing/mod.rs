//! Operations whose meaning depends on the types of their operands, the dialect and the time zone.
//!
//! They are rewritten while DataFusion resolves the names, so that later operations see the final types. Its only hook
//! with types is that for binary operators, so [`mark`] makes each other operation the operand of such an operator.
//!
//! In the default dialect, a rewritten operation keeps its name. Where PostgreSQL has another meaning, a notice is kept.
//!
//! - [`operators`], [`casts`], [`calls`]: the rewrites. [`json`], [`times`], [`numbers`]: their parts for these types.
//! - [`names`]: the types that names such as `TIMESTAMPTZ` stand for.

mod calls;
mod casts;
mod json;
mod marks;
pub mod names;
mod numbers;
mod operators;
mod times;

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions::core::expr_fn::arrow_cast;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator;
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};

use crate::request::Dialect;
use crate::rules::text_literal;
use crate::zone;
pub use marks::{Mark, mark};

/// The dialect and the time zone of a query, and its notices.
#[derive(Debug)]
pub struct Typing {
    pub dialect: Dialect,
    pub zone: String,
    notices: Mutex<BTreeSet<&'static str>>,
}

impl Typing {
    /// The state before a query is planned.
    pub fn new(dialect: Dialect, zone: &str) -> Typing {
        Typing {
            dialect,
            zone: zone.to_owned(),
            notices: Mutex::default(),
        }
    }

    fn notices(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns and forgets the places in which PostgreSQL would compute another result.
    pub fn take_notices(&self) -> Vec<String> {
        let all = std::mem::take(&mut *self.notices()).into_iter();
        all.map(|it| format!("{it}, unlike in PostgreSQL: SET sql_dialect = postgresql"))
            .collect()
    }

    /// Whether times with any zone are converted to that of the session. By default, those of files keep theirs.
    pub fn has_one_zone(&self) -> bool {
        self.dialect == Dialect::Postgres || self.zone != zone::UTC
    }
}

/// What the operands of an operation can refer to.
struct Place<'a> {
    typing: &'a Typing,
    schema: &'a DFSchema,
}

impl Place<'_> {
    fn is_postgres(&self) -> bool {
        self.typing.dialect == Dialect::Postgres
    }

    /// Whether PostgreSQL's meaning applies where the dialects differ. `notice` describes the other one.
    fn differs(&self, notice: &'static str) -> bool {
        if !self.is_postgres() {
            self.typing.notices().insert(notice);
        }
        self.is_postgres()
    }

    /// The type of an expression; that of NULL if it is invalid, which DataFusion reports later.
    fn data_type(&self, expr: &Expr) -> DataType {
        match expr.get_type(self.schema) {
            Ok(DataType::Dictionary(_, values)) => *values,
            other => other.unwrap_or(DataType::Null),
        }
    }

    /// Casts an expression. Unlike a plain cast, the result has another name than its operand.
    fn convert(&self, expr: &mut Expr, to: &DataType) -> Result<()> {
        *expr = match expr.as_literal() {
            Some(value) => lit(value.cast_to(to)?),
            None if self.data_type(expr) == *to => return Ok(()),
            None => arrow_cast(std::mem::take(expr), lit(to.to_string())),
        };
        Ok(())
    }

    /// Gives values that are compared, or are results of one expression, the common type that PostgreSQL would choose.
    fn unify(&self, mut values: Vec<&mut Expr>) -> Result<()> {
        let types: Vec<_> = values.iter().map(|it| self.data_type(it)).collect();
        times::unify(self, &mut values, &types)?;
        json::unify(self, &mut values)?;
        numbers::unify(self, &mut values, &types)
    }

    fn rewrite(&self, expr: Expr, mark: Mark, detail: &str) -> Result<Expr> {
        match (mark, expr) {
            (Mark::Cast, Expr::Cast(it)) => casts::rewrite(self, it, detail),
            (Mark::Column, Expr::Column(column)) => Ok(self.column_of_table(column).into()),
            (Mark::Extract, Expr::ScalarFunction(call)) => times::extract(self, call),
            (Mark::Series, bound) => times::bound_of_series(self, bound),
            (Mark::Recursive, value) => numbers::widen(self, value),
            (_, other) => calls::rewrite(self, other),
        }
    }

    /// The column of a table that an alias hides, or else the alias.
    fn column_of_table(&self, column: Column) -> Column {
        let mut found = self
            .schema
            .qualified_fields_with_unqualified_name(&column.name);
        found.retain(|it| it.0.is_some());
        match found[..] {
            [only] => only.into(),
            _ => column,
        }
    }
}

/// Replaces an expression by a function of it.
fn change(expr: &mut Expr, function: impl FnOnce(Expr) -> Expr) {
    *expr = function(std::mem::take(expr));
}

/// Casts an expression, which keeps its name.
fn cast_to(expr: &mut Expr, to: &DataType) {
    change(expr, |it| cast(it, to.clone()));
}

impl ExprPlanner for Typing {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let place = Place {
            typing: self,
            schema,
        };
        let BinaryOperator::Custom(operator) = &expr.op else {
            return operators::rewrite(&place, expr);
        };
        let Some(mark) = Mark::of(operator) else {
            return Ok(PlannerResult::Original(expr));
        };
        // Programs may rely on the name of a result. An invalid operation never had one.
        let keeps_name = !place.is_postgres() && expr.left.get_type(schema).is_ok();
        let name = keeps_name.then(|| expr.left.schema_name().to_string());
        let result = place.rewrite(
            expr.left,
            mark,
            text_literal(&expr.right).unwrap_or_default(),
        )?;
        Ok(PlannerResult::Planned(match name {
            Some(name) if name != result.schema_name().to_string() => result.alias(name),
            _ => result,
        }))
    }
}
