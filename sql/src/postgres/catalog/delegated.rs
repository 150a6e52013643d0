//! Lets DataFusion compute the functions and operators that have nothing to do with the catalog, one row at a time.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::{DFSchema, DataFusionError, Result, internal_err};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, Expr, ExprWithAlias, Ident, SetExpr, VisitorMut};

use super::compiler::{Compiler, Typed};
use super::definitions::parser;
use super::values::{self, Type, Value};
use crate::errors;
use crate::syntax::walk;
use crate::typing::{marks, place::Typing};

fn column(at: usize) -> Expr {
    Expr::Identifier(Ident::new(format!("c{at}")))
}

fn unsupported(cause: DataFusionError) -> DataFusionError {
    DataFusionError::NotImplemented(errors::message(&cause))
}

/// Replaces the operands of an expression by the columns `c0`, `c1` and so on. Literals stay.
#[derive(Default)]
struct Operands {
    depth: usize,
    found: Vec<Expr>,
}

impl VisitorMut for Operands {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let is_literal =
            matches!(expr, Expr::Value(it) if !matches!(it.value, ast::Value::Placeholder(_)));
        if self.depth == 1 && !is_literal {
            self.found
                .push(std::mem::replace(expr, column(self.found.len())));
        }
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

impl Compiler<'_> {
    /// Compiles the operands of an expression, and leaves the operation to DataFusion.
    pub fn delegate(&mut self, expr: &Expr) -> Result<Typed> {
        let (mut operation, mut operands) = (expr.clone(), Operands::default());
        walk::change_expr(&mut operation, &mut operands);
        let mut operands = self.exprs(&operands.found)?;
        // A function gets a `regclass` as its name.
        for operand in operands
            .iter_mut()
            .filter(|it| matches!(expr, Expr::Function(_)) && it.kind.is_reference())
        {
            *operand = self.convert(operand.clone(), &operand.kind.sent());
        }
        self.operation(operation, operands).map_err(unsupported)
    }

    /// Lets DataFusion compute a cast, whose operand is compiled already.
    pub fn delegate_cast(&self, cast: &Expr, operand: Typed) -> Result<Typed> {
        let mut cast = cast.clone();
        if let Expr::Cast { expr, .. } = &mut cast {
            **expr = column(0);
        }
        self.operation(cast, vec![operand]).map_err(unsupported)
    }

    /// An expression with the marks that give it the meaning of the session's dialect.
    fn marked(&self, expr: Expr) -> Result<Expr> {
        let mut query = parser("VALUES (NULL)")?.parse_query()?;
        if let SetExpr::Values(all) = &mut *query.body {
            all.rows[0].content = vec![expr];
        }
        let dialect = self
            .state
            .config()
            .get_extension::<Typing>()
            .map(|it| it.dialect);
        let statement = Statement::Statement(Box::new(ast::Statement::Query(query)));
        if let Statement::Statement(tree) = marks::mark(statement, dialect.unwrap_or_default())
            && let ast::Statement::Query(query) = *tree
            && let SetExpr::Values(mut all) = *query.body
        {
            return Ok(all.rows.remove(0).content.remove(0));
        }
        internal_err!("marks have changed the form of a query")
    }

    fn operation(&self, expr: Expr, operands: Vec<Typed>) -> Result<Typed> {
        let kinds: Vec<_> = operands.iter().map(|it| it.kind.clone()).collect();
        let field =
            |(at, kind): (usize, &Type)| Field::new(format!("c{at}"), kind.in_arrow(), true);
        let schema = Arc::new(Schema::new(Vec::from_iter(
            kinds.iter().enumerate().map(field),
        )));
        let columns = Arc::new(DFSchema::try_from(Arc::clone(&schema))?);
        let logical = self.state.create_logical_expr_from_sql_expr(
            ExprWithAlias {
                expr: self.marked(expr)?,
                alias: None,
            },
            &columns,
        )?;
        let context = SimplifyContext::builder()
            .with_schema(Arc::clone(&columns))
            .with_config_options(Arc::clone(self.state.config_options()))
            .with_current_time();
        let simplifier = ExprSimplifier::new(context.build());
        let logical = simplifier.simplify(simplifier.coerce(logical, &columns)?)?;
        let is_volatile = logical.is_volatile();
        let physical = self.state.create_physical_expr(logical, &columns)?;
        // Consecutive rows often have the same operands, and a regular expression is compiled in each call.
        let last = RefCell::new(None::<(Vec<Value>, Value)>);
        Ok(Typed::apply(
            Type::of(&physical.data_type(&schema)?),
            operands,
            move |operands, _| {
                if let Some((_, result)) = last
                    .borrow()
                    .as_ref()
                    .filter(|it| it.0 == operands && !is_volatile)
                {
                    return Ok(result.clone());
                }
                let arrays = operands
                    .chunks(1)
                    .zip(&kinds)
                    .map(|(value, kind)| values::to_array(value, kind));
                let options = RecordBatchOptions::new().with_row_count(Some(1));
                let batch = RecordBatch::try_new_with_options(
                    Arc::clone(&schema),
                    arrays.collect::<Result<_>>()?,
                    &options,
                )?;
                let result = Value::of(&physical.evaluate(&batch)?.into_array(1)?, 0)?;
                last.replace(Some((operands.to_vec(), result.clone())));
                Ok(result)
            },
        ))
    }
}
