//! Gives each step of a [long chain](crate::syntax::chains) the rewrite of its operator.

use std::fmt::Write;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Metadata};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::expr::{Placeholder, ScalarFunction};
use datafusion::logical_expr::planner::{PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, binary_expr, lit};

use super::operators;
use super::place::Place;
use crate::depth::DEPTH_MAX;
use crate::functions::chain;
use crate::rules::text_literal;
use crate::syntax::chains;

/// The operands of one call, all of which are in memory at once. Further ones follow in an enclosing call.
const OPERANDS_MAX: usize = 128;

/// Steps that one call computes.
struct Run {
    operands: Vec<Expr>,
    operators: Vec<String>,
    /// The type of its result.
    data_type: DataType,
    /// The tags of its first operand, such as that of `jsonb`. The result of an operator has none.
    tags: Metadata,
}

impl Run {
    fn new(place: &Place, first: Expr) -> Result<Run> {
        let tags = match first {
            Expr::BinaryExpr(_) => Metadata::default(),
            _ => first.to_field(place.schema)?.1.metadata().clone(),
        };
        Ok(Run {
            tags,
            data_type: first.get_type(place.schema)?,
            operands: vec![first],
            operators: Vec::new(),
        })
    }

    /// An expression with the type of its result, whose rewrite takes constant time.
    fn stand_in(&self) -> Expr {
        let field = Field::new("", self.data_type.clone(), true);
        let field = Arc::new(field.with_metadata(self.tags.clone()));
        Expr::Placeholder(Placeholder::new_with_field(String::new(), Some(field)))
    }

    fn into_expr(mut self) -> Expr {
        if self.operators.is_empty() {
            return self.operands.remove(0);
        }
        self.operands.insert(0, lit(self.operators.join(" ")));
        chain::function().call(self.operands)
    }
}

/// Whether no planner but [`operators`] changes a step with these types.
fn is_plain(operator: Operator, left: &DataType, right: &DataType) -> bool {
    let is_number = |it: &DataType| it.is_numeric() && !it.is_unsigned_integer();
    match operator {
        Operator::StringConcat => left.is_string() && !right.is_nested(),
        Operator::Minus => is_number(left) && (right.is_numeric() || right.is_null()),
        _ => left.is_numeric() && (right.is_numeric() || right.is_null()),
    }
}

/// The rewritten call, under the name of its nested form.
///
/// # Errors
/// An operand needs that [nested form](chains::nested).
pub fn rewrite(place: &Place, call: ScalarFunction) -> Result<Expr> {
    let all = chain::operators(call.args.first().and_then(text_literal), call.args.len())?;
    let mut operands = call.args.into_iter().skip(1);
    let first = operands.next().expect("the operands were counted");
    let mut name = first.schema_name().to_string();
    let (mut run, mut depth) = (Run::new(place, first)?, 0);
    for (operator, right) in all.into_iter().zip(operands) {
        let _ = write!(name, " {operator} {}", right.schema_name());
        let own = right.get_type(place.schema)?;
        // The type of a parameter is inferred from its operator.
        let is_parameter = own.is_null() && right.as_literal().is_none();
        let is_typed = text_literal(&right).is_some() && place.is_postgres();
        if is_parameter
            || depth > DEPTH_MAX
            || !is_typed && !is_plain(operator, &run.data_type, &own)
        {
            return plan_err!(
                "a chain of {operator} with more than {DEPTH_MAX} operands cannot have {own} after {}: compute it in steps",
                run.data_type
            );
        }
        if run.operands.len() == OPERANDS_MAX {
            run = Run::new(place, run.into_expr())?;
            depth += 1;
        }
        run = add(place, run, operator, right)?;
        depth += usize::from(run.operators.is_empty());
    }
    Ok(run.into_expr().alias(name))
}

/// Adds a step to a run. If its rewrite converts the left operand, it begins a new run.
fn add(place: &Place, mut run: Run, operator: Operator, right: Expr) -> Result<Run> {
    let op = chains::operator(&operator.to_string()).expect("both have the same operators");
    let rewrite = |left, right| {
        let op = op.clone();
        operators::rewrite(place, RawBinaryExpr { op, left, right })
    };
    if let PlannerResult::Original(step) = rewrite(run.stand_in(), right.clone())?
        && step.left == run.stand_in()
    {
        let own = step.right.get_type(place.schema)?;
        run.data_type =
            BinaryTypeCoercer::new(&run.data_type, &operator, &own).get_result_type()?;
        run.operators.push(operator.to_string());
        run.operands.push(step.right);
        run.tags.clear();
        return Ok(run);
    }
    let result = match rewrite(run.into_expr(), right)? {
        PlannerResult::Planned(result) => result,
        PlannerResult::Original(step) => binary_expr(step.left, operator, step.right),
    };
    Run::new(place, result)
}
