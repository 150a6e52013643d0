//! `+`, `-` and `*` of integers that fail if the result is too large. DataFusion's operators wrap around.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, DataFusionError, Result, exec_datafusion_err};
use datafusion::config::ConfigOptions;
use datafusion::execution::FunctionRegistry;
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
};
use datafusion::physical_expr_common::datum::apply;

const OPERATORS: [(Operator, &str); 3] = [
    (Operator::Plus, "checked_add"),
    (Operator::Minus, "checked_subtract"),
    (Operator::Multiply, "checked_multiply"),
];

/// Adds the functions, and the rule that replaces the operators by them.
///
/// # Errors
/// DataFusion rejects one.
pub fn register(registry: &mut dyn FunctionRegistry) -> Result<()> {
    for function in OPERATORS.iter().filter_map(|it| function(it.0)) {
        registry.register_udf(Arc::new(function))?;
    }
    registry.register_expr_planner(Arc::new(SignedDifferences))?;
    registry.register_function_rewrite(Arc::new(CheckOperators))
}

fn function(operator: Operator) -> Option<ScalarUDF> {
    let &(operator, name) = OPERATORS.iter().find(|it| it.0 == operator)?;
    Some(
        Checked {
            operator,
            name,
            signature: Signature::numeric(2, Volatility::Immutable),
        }
        .into(),
    )
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked {
    operator: Operator,
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        self.name
    }

    /// The name of the operation that it replaces: other parts of the plan refer to that.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names: Vec<_> = args.iter().map(|it| it.schema_name().to_string()).collect();
        Ok(names.join(&format!(" {} ", self.operator)))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let is_nullable = args.arg_fields.iter().any(|it| it.is_nullable());
        Ok(Arc::new(Field::new(
            self.name,
            args.arg_fields[0].data_type().clone(),
            is_nullable,
        )))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let kernel = match self.operator {
            Operator::Plus => numeric::add,
            Operator::Minus => numeric::sub,
            _ => numeric::mul,
        };
        apply(&call.args[0], &call.args[1], kernel).map_err(|it| overflow(&it, call.return_type()))
    }
}

/// The error for people, after that of an operation on integers of this type.
pub fn overflow(cause: &DataFusionError, data_type: &DataType) -> DataFusionError {
    let text = cause.to_string();
    let operands = text.rsplit(": ").next().unwrap_or_default();
    exec_datafusion_err!(
        "overflow of {data_type} in {operands}: cast an operand to DECIMAL(38, 0) or DOUBLE"
    )
}

#[derive(Debug)]
struct CheckOperators;

impl FunctionRewrite for CheckOperators {
    fn name(&self) -> &str {
        "CheckOperators"
    }

    fn rewrite(
        &self,
        expr: Expr,
        schema: &DFSchema,
        _: &ConfigOptions,
    ) -> Result<Transformed<Expr>> {
        if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = &expr
            && let Some(function) = function(*op)
            && let (Ok(one), Ok(other)) = (left.get_type(schema), right.get_type(schema))
            && one.is_integer()
            && other.is_integer()
            // DataFusion computes with decimals if no type of integers holds both operands.
            && (one.is_signed_integer() == other.is_signed_integer() || ![one, other].contains(&DataType::UInt64))
        {
            return Ok(Transformed::yes(
                function.call(vec![(**left).clone(), (**right).clone()]),
            ));
        }
        Ok(Transformed::no(expr))
    }
}

/// Subtracts unsigned integers as signed ones: the difference of two `row_number()` may be negative.
#[derive(Debug)]
struct SignedDifferences;

impl ExprPlanner for SignedDifferences {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_unsigned = |operand: &Expr| {
            operand
                .get_type(schema)
                .is_ok_and(|it| it.is_unsigned_integer())
        };
        Ok(
            match expr.op == BinaryOperator::Minus
                && is_unsigned(&expr.left)
                && is_unsigned(&expr.right)
            {
                true => PlannerResult::Planned(
                    cast(expr.left, DataType::Int64) - cast(expr.right, DataType::Int64),
                ),
                false => PlannerResult::Original(expr),
            },
        )
    }
}
