//! Rows such as `(a, b)` and `ROW(a, b)` in PostgreSQL's dialect. DataFusion treats them as objects.

use datafusion::arrow::datatypes::DataType;
use datafusion::functions::core::expr_fn::get_field;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::utils::conjunction;

use super::place::Place;

/// The fields of a row; `None` for other values.
fn fields(place: &Place, value: &Expr) -> Option<Vec<Expr>> {
    if let Expr::ScalarFunction(call) = value
        && call.name() == "struct"
    {
        return Some(call.args.clone());
    }
    let DataType::Struct(all) = place.data_type(value) else {
        return None;
    };
    // Only these names distinguish a row of a subquery from an object of a file, which PostgreSQL would have as JSON.
    let is_row = all
        .iter()
        .enumerate()
        .all(|(at, it)| *it.name() == format!("c{at}"));
    is_row.then(|| {
        Vec::from_iter(
            all.iter()
                .map(|it| get_field(value.clone(), it.name().as_str())),
        )
    })
}

/// `IS NULL` or `IS NOT NULL` of a row, which holds if `test` does for each field; `None` for other values.
pub fn test_fields(place: &Place, value: &Expr, test: fn(Expr) -> Expr) -> Option<Expr> {
    conjunction(fields(place, value)?.into_iter().map(test))
}
