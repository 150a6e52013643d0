//! The type of several values together.

use datafusion::common::Result;
use datafusion::logical_expr::Expr;

use super::place::Place;
use super::{bytes, json, numbers, times};

/// Gives values that are compared, or are results of one expression, the common type that PostgreSQL would choose.
pub fn unify(place: &Place, mut values: Vec<&mut Expr>) -> Result<()> {
    let mut types: Vec<_> = values.iter().map(|it| place.data_type(it)).collect();
    if types.iter().any(|it| it.is_temporal()) {
        for (value, own) in values.iter_mut().zip(&mut types) {
            if let Some(instant) = place.instant_type(value) {
                place.as_instant(value);
                *own = instant;
            }
        }
    }
    times::unify(place, &mut values, &types)?;
    bytes::unify(place, &mut values);
    json::unify(place, &mut values)?;
    numbers::unify(place, &mut values, &types)
}
