//! Attaches a meaning to an expression. The optimizer removes it again.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use marline_reader::meaning::Meaning;

/// An expression with the value of `expr` and this meaning.
pub fn attach(expr: Expr, meaning: &Meaning) -> Expr {
    match meaning {
        Meaning::Plain => expr,
        _ => ScalarUDF::from(Meant(
            meaning.clone(),
            Signature::any(1, Volatility::Immutable),
        ))
        .call(vec![expr]),
    }
}

/// The arguments of [`attach`], if `expr` is its result.
pub fn parts(expr: &Expr) -> Option<(&Expr, &Meaning)> {
    let Expr::ScalarFunction(call) = expr else {
        return None;
    };
    Some((
        call.args.first()?,
        &call.func.inner().downcast_ref::<Meant>()?.0,
    ))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Meant(Meaning, Signature);

impl ScalarUDFImpl for Meant {
    fn name(&self) -> &str {
        "meant"
    }

    fn signature(&self) -> &Signature {
        &self.1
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
