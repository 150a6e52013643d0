//! Postpones the checks of types until the plan exists.
//!
//! DataFusion rejects `sum(zip)` while it resolves the names. Its only hook with types is that for binary operators.
//! So each operation becomes the operand of such an operator. If the operation is invalid, the hook hides the types of
//! its operands: they count as NULL, which fits everywhere, until the rules convert them or report the error.

use std::fmt::Display;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result, internal_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Select, UnaryOperator, Value, VisitorMut,
};

use crate::syntax::{tree, walk};

/// Enclose the type after the name of a cast. A plan needs different names for `max(x)` and `max(x::VARCHAR)`.
const CAST_MARKS: [char; 2] = ['\u{E000}', '\u{E001}'];
/// The operators: for a cast, for another operation, and for operands that must be booleans or numbers.
const CAST: &str = "is a cast";
const OPERATION: &str = "is an operation";
const CONDITION: &str = "is a condition";
const NUMBER: &str = "is a number";

/// Adds the operators to a statement. `renames_casts`: also outside aggregates, as `SELECT x, x::DATE` needs it. The
/// result of a cast is then no longer found under the name of its operand.
pub fn mark(mut statement: Statement, renames_casts: bool) -> Statement {
    if let Statement::Statement(tree) = &mut statement {
        walk::change(tree, &mut Marker { renames_casts });
    }
    statement
}

/// The operand whose type an expression hides.
pub fn operand(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::ScalarFunction(call) if call.func.inner().is::<Hidden>() => call.args.first(),
        _ => None,
    }
}

fn wrap(expr: &mut ast::Expr, operator: &str) {
    tree::wrap(expr, operator, Value::Null);
}

/// A text of DataFusion without the marks of casts.
pub fn without_marks(text: &str) -> String {
    let mut parts = text.split(CAST_MARKS[0]);
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|it| it.split_once(CAST_MARKS[1]).map_or(it, |it| it.1));
    [first].into_iter().chain(rest).collect()
}

/// A mark that makes a name unique, and that [`without_marks`] removes.
pub fn invisible(detail: impl Display) -> String {
    format!("{}{detail}{}", CAST_MARKS[0], CAST_MARKS[1])
}

/// Adds the operators.
struct Marker {
    renames_casts: bool,
}

/// Plans the operators.
#[derive(Debug)]
pub struct Postponer;

impl VisitorMut for Marker {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let conditions = [
            &mut select.selection,
            &mut select.having,
            &mut select.qualify,
        ];
        conditions
            .into_iter()
            .flatten()
            .for_each(|it| wrap(it, CONDITION));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        use ast::Expr as E;
        match expr {
            E::UnaryOp {
                op: UnaryOperator::Not,
                expr,
            } => wrap(expr, CONDITION),
            E::UnaryOp {
                op: UnaryOperator::Minus,
                expr,
            } if !matches!(**expr, E::Value(_) | E::Interval(_)) => wrap(expr, NUMBER),
            E::Cast { expr: operand, .. }
                if self.renames_casts && !matches!(**operand, E::Value(_)) =>
            {
                wrap(expr, CAST);
            }
            E::Function(_)
            | E::BinaryOp { .. }
            | E::IsDistinctFrom(..)
            | E::IsNotDistinctFrom(..)
            | E::Substring { .. }
            | E::Trim { .. }
            | E::Position { .. }
            | E::Overlay { .. }
            | E::Extract { .. }
            | E::Ceil { .. }
            | E::Floor { .. } => wrap(expr, OPERATION),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

impl ExprPlanner for Postponer {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let BinaryOperator::Custom(operator) = &expr.op else {
            return Ok(PlannerResult::Original(expr));
        };
        let data_type = expr.left.get_type(schema).unwrap_or(DataType::Null);
        let is_text = data_type.is_string();
        Ok(PlannerResult::Planned(match operator.as_str() {
            CAST => {
                let mark = invisible(&data_type);
                disguise(expr.left, data_type, mark)
            }
            OPERATION => postpone(expr.left, schema)?,
            CONDITION if is_text => hide(expr.left, DataType::Boolean),
            NUMBER if is_text || data_type.is_unsigned_integer() => {
                hide(expr.left, DataType::Int64)
            }
            CONDITION | NUMBER => expr.left,
            _ => return Ok(PlannerResult::Original(expr)),
        }))
    }
}

fn postpone(mut operation: Expr, schema: &DFSchema) -> Result<Expr> {
    let first = match &mut operation {
        Expr::Alias(_) => {
            return operation
                .map_children(|it| postpone(it, schema).map(Transformed::yes))
                .data();
        }
        Expr::AggregateFunction(call) => call.params.args.first_mut(),
        Expr::WindowFunction(call) => call.params.args.first_mut(),
        _ => None,
    };
    if let Some(cast @ Expr::Cast(_)) = first {
        let name = format!(
            "{}{}",
            cast.schema_name(),
            invisible(&cast.get_type(schema)?)
        );
        *cast = cast.clone().alias(name);
    }
    if operation.get_type(schema).is_ok() {
        return Ok(operation);
    }
    // A few functions do not accept NULL.
    for data_type in [
        DataType::Null,
        DataType::Utf8,
        DataType::Float64,
        DataType::Date32,
    ] {
        let hidden = operation.clone().map_children(|it| {
            let is_hidden =
                it.as_literal().is_none() && it.get_type(schema).is_ok_and(|it| !it.is_nested());
            Ok(Transformed::yes(if is_hidden {
                hide(it, data_type.clone())
            } else {
                it
            }))
        })?;
        if hidden.data.get_type(schema).is_ok() {
            return Ok(hidden.data);
        }
    }
    Ok(operation)
}

/// An operand that has another type until the rules convert it.
pub fn hide(operand: Expr, data_type: DataType) -> Expr {
    disguise(operand, data_type, String::new())
}

fn disguise(operand: Expr, data_type: DataType, mark: String) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    ScalarUDF::from(Hidden(data_type, signature, mark)).call(vec![operand])
}

/// Has another type than its operand, or a mark after its name.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Hidden(DataType, Signature, String);

impl ScalarUDFImpl for Hidden {
    fn name(&self) -> &str {
        ""
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(format!("{}{}", args[0].schema_name(), self.2))
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.0.clone())
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("an operand was not converted")
    }
}
