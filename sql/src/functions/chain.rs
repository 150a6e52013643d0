//! A [long chain](crate::syntax::chains) of `+`, `-`, `*` or `||` as one call: `marline_chain('+ -', a, b, c)`.
//!
//! It computes from the left, and each step has the types, the rounding and the overflows of its operator.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, internal_err, plan_datafusion_err, plan_err};
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};

use super::arithmetic;

/// The name of the function.
pub const NAME: &str = "marline_chain";

/// The function.
pub fn function() -> ScalarUDF {
    Chain(Signature::variadic_any(Volatility::Immutable)).into()
}

/// The operators in the first argument of a call with so many arguments.
///
/// # Errors
/// They do not fit the other arguments.
pub fn operators(text: Option<&str>, arguments: usize) -> Result<Vec<Operator>> {
    let operator = |word| {
        use Operator::{Minus, Multiply, Plus, StringConcat};
        let mut all = [Plus, Minus, Multiply, StringConcat].into_iter();
        let found = all.find(|it| it.to_string() == word);
        found.ok_or_else(|| plan_datafusion_err!("{NAME} has no operator {word}"))
    };
    let words = text.unwrap_or_default().split(' ');
    let all = words.map(operator).collect::<Result<Vec<_>>>()?;
    match all.len() + 2 == arguments {
        true => Ok(all),
        false => plan_err!("{NAME} needs one operator between two operands"),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Chain(Signature);

impl ScalarUDFImpl for Chain {
    fn name(&self) -> &str {
        NAME
    }

    /// DataFusion computes the name whenever it needs the type. The real one is in an alias.
    fn schema_name(&self, _: &[Expr]) -> Result<String> {
        Ok(NAME.to_owned())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type of a chain depends on its operators")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let text = args.scalar_arguments[0].and_then(|it| it.try_as_str()?);
        let operators = operators(text, args.arg_fields.len())?;
        let mut result = args.arg_fields[1].data_type().clone();
        for (operator, field) in operators.iter().zip(&args.arg_fields[2..]) {
            let coercer = BinaryTypeCoercer::new(&result, operator, field.data_type());
            result = coercer.get_result_type()?;
        }
        let is_nullable = args.arg_fields.iter().any(|it| it.is_nullable());
        Ok(Arc::new(Field::new(NAME, result, is_nullable)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let text = match &call.args[0] {
            ColumnarValue::Scalar(text) => text.try_as_str().flatten(),
            ColumnarValue::Array(_) => None,
        };
        let operators = operators(text, call.args.len())?;
        let (rows, mut result) = (call.number_rows, call.args[1].clone());
        for (operator, operand) in operators.iter().zip(&call.args[2..]) {
            let types = [result.data_type(), operand.data_type()];
            let (left, right) =
                BinaryTypeCoercer::new(&types[0], operator, &types[1]).get_input_types()?;
            let batch = RecordBatch::try_from_iter([
                ("left", result.cast_to(&left, None)?.into_array(rows)?),
                ("right", operand.cast_to(&right, None)?.into_array(rows)?),
            ])?;
            let column = |name, at| Arc::new(Column::new(name, at));
            let step = BinaryExpr::new(column("left", 0), *operator, column("right", 1));
            let computed = step.with_fail_on_overflow(true).evaluate(&batch);
            result = match computed {
                Err(cause) if left.is_integer() => return Err(arithmetic::overflow(&cause, &left)),
                other => other?,
            };
        }
        Ok(result)
    }
}
