//! PostgreSQL's `bytea`. DataFusion takes the letters of a text for bytes, and does not know the notation `\x00ff`.

use datafusion::logical_expr::Expr;

use super::place::{Place, change};
use crate::functions::bytes::PARSE;
use crate::rules::text_literal;

/// Reads a text in quotes as a `bytea`.
pub fn read_literal(value: &mut Expr) {
    if text_literal(value).is_some() {
        change(value, |it| PARSE.call([it]));
    }
}

/// Reads the texts in quotes among some values as `bytea`, if another one has that type.
pub fn unify(place: &Place, values: &mut [&mut Expr]) {
    if place.is_postgres() && values.iter().any(|it| place.data_type(it).is_binary()) {
        values.iter_mut().for_each(|it| read_literal(it));
    }
}
