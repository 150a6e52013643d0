//! Marks a time with its *nominal type*: the one whose unit a cast counts, see [`crate::rules::units`].

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
    lit,
};

/// The name of the function that is the mark.
pub const NOMINAL: &str = "nominal";

/// An expression with the value and the name of `value`, and the nominal type of `model`, which is never computed.
pub fn like(value: Expr, model: Expr) -> Expr {
    ScalarUDF::from(Nominal(Signature::any(2, Volatility::Immutable))).call(vec![value, model])
}

/// As [`like`], for a known type.
pub fn mark(value: Expr, nominal: &DataType) -> Expr {
    like(value, cast(lit(ScalarValue::Null), nominal.clone()))
}

/// The mark. The optimizer removes it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Nominal(Signature);

impl ScalarUDFImpl for Nominal {
    fn name(&self) -> &str {
        NOMINAL
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args[0].schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn simplify(&self, mut args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(ExprSimplifyResult::Simplified(args.remove(0)))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(call.args.remove(0))
    }
}
