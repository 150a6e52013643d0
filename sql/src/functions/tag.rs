//! Types of PostgreSQL that Arrow lacks, such as `jsonb`: the metadata of a field names them while a query is planned.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

const KEY: &str = "marline:type";

/// The value of `expr` with the type of this object id; `None`: with its type in Arrow.
pub fn attach(expr: Expr, kind: Option<u32>) -> Expr {
    declare(expr, kind, false)
}

/// As [`attach`], for a column that may be declared as `NOT NULL`. The optimizer does not rely on that.
pub fn declare(expr: Expr, kind: Option<u32>, is_required: bool) -> Expr {
    ScalarUDF::from(Tag(
        kind,
        Signature::any(1, Volatility::Immutable),
        is_required,
    ))
    .call(vec![expr])
}

/// The type that [`attach`] has given to a field.
pub fn of(field: &Field) -> Option<u32> {
    field.metadata().get(KEY)?.parse().ok()
}

/// The argument of [`attach`], if `expr` is its result.
pub fn operand(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::ScalarFunction(call) if call.func.inner().is::<Tag>() => call.args.first(),
        _ => None,
    }
}

/// The same field with the type and the `NOT NULL` of another one.
pub fn copy(field: Field, other: &Field) -> Field {
    let is_nullable = field.is_nullable() && other.is_nullable();
    field
        .with_nullable(is_nullable)
        .with_metadata(HashMap::<_, _>::from_iter(
            of(other).map(|it| (KEY.to_owned(), it.to_string())),
        ))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Tag(Option<u32>, Signature, bool);

impl ScalarUDFImpl for Tag {
    fn name(&self) -> &str {
        "tag"
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args[0].schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let metadata =
            HashMap::<_, _>::from_iter(self.0.map(|it| (KEY.to_owned(), it.to_string())));
        let field = Field::new(self.name(), args.arg_fields[0].data_type().clone(), !self.2);
        Ok(Arc::new(field.with_metadata(metadata)))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(call.args.remove(0))
    }
}
