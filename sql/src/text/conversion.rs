//! Columns that stay text, and are converted only where a query compares them or computes with them.
//!
//! In `WHERE day LIKE '%/01/%' ORDER BY day`, the first `day` is the text in the file. The second becomes
//! `convert_text(day, 'how')`. The function's second argument is a [`Reading`] in JSON, so that any engine can run it.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, exec_err, internal_err, plan_datafusion_err};
use datafusion::logical_expr::{
    self, ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::sql::sqlparser::ast::{Expr, Statement, Value, VisitorMut};
use datafusion::sql::sqlparser::tokenizer::Span;
use serde::{Deserialize, Serialize};

use super::column::{Column, NewKeys};
use super::kind::Kind;
use super::options::Options;
use super::records::Problem;
use super::values::{self, Notation, Precision, Width};
use crate::misfit::{self, Tables};
use crate::source;
use crate::syntax::{tree, walk};

const FUNCTION: &str = "convert_text";
/// Follows the name of a converted column in a plan, which needs different names for `max(t)` with and without it.
pub const MARK: &str = " (as converted)";

/// How the texts of a column are converted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Reading {
    pub column: String,
    pub kind: Kind,
    pub options: Options,
    /// The table if the kind follows from a sample.
    pub sampled: Tables,
    /// Texts up to this length are compared with the column as texts: they may be prefixes, as in `zip < '1'`.
    #[serde(skip)]
    pub prefix_len: usize,
}

impl Reading {
    /// A value as DataFusion parses it; `None`: the column's reading does not accept it.
    fn literal(&self, text: &str) -> Option<Value> {
        match self.kind {
            Kind::Moment(order, _) => {
                let (moment, precision) = values::moment(text, order, &self.options.date_formats)?;
                Some(Value::SingleQuotedString(match precision {
                    Precision::Day => moment.date().to_string(),
                    _ => moment.to_string(),
                }))
            }
            Kind::Time => {
                values::time_of_day(text).map(|_| Value::SingleQuotedString(text.to_owned()))
            }
            _ => match values::number(text, Notation::Plain)?.width {
                Width::Float => Some(Value::Number(text.to_owned(), false)),
                _ => Some(Value::SingleQuotedString(text.to_owned())),
            },
        }
    }
}

/// The occurrences of columns in a query that have a reading.
#[derive(Debug, Clone, Default)]
pub struct Conversions {
    /// By their place in the query: the reading, and the column unless it has that type already.
    pub all: HashMap<Span, (Arc<Reading>, Option<Expr>)>,
}

impl Conversions {
    /// Converts the columns in a statement, and the dates with which they are compared.
    pub fn apply(mut self, statement: &mut Statement) {
        walk::change(statement, &mut self);
    }

    /// A comparison with a text that has no such reading, such as `t >= '2026-01'`, remains one of texts.
    fn compare<'e>(&mut self, column: &Expr, others: impl IntoIterator<Item = &'e mut Expr>) {
        let Some(span) = tree::subject(column).and_then(tree::place) else {
            return;
        };
        let Some((reading, _)) = self.all.get(&span) else {
            return;
        };
        let literals = others
            .into_iter()
            .filter_map(|it| Some((reading.literal(&source::text(it)?), it)));
        let literals: Option<Vec<_>> = literals.map(|(text, it)| Some((text?, it))).collect();
        let is_prefix = |it: &Value| matches!(it, Value::SingleQuotedString(text) if text.len() <= reading.prefix_len);
        match literals.filter(|all| all.is_empty() || !all.iter().all(|it| is_prefix(&it.0))) {
            Some(all) => all
                .into_iter()
                .for_each(|(value, it)| *it = Expr::value(value)),
            None => drop(self.all.remove(&span)),
        }
    }
}

impl VisitorMut for Conversions {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::BinaryOp { left, op, right } if tree::is_range(op) || tree::is_equality(op) => {
                self.compare(left, [&mut **right]);
                self.compare(right, [&mut **left]);
            }
            Expr::Between {
                expr, low, high, ..
            } => self.compare(expr, [&mut **low, &mut **high]),
            Expr::InList { expr, list, .. } => self.compare(expr, list),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some((reading, Some(column))) = tree::place(expr).and_then(|it| self.all.get(&it)) {
            let how = serde_json::to_string(&**reading).expect("a reading has no maps");
            let how = Expr::value(Value::SingleQuotedString(how));
            *expr = tree::call(FUNCTION, [column.clone(), how]);
        }
        ControlFlow::Continue(())
    }
}

/// The function that converts a text. It returns values of other types unchanged.
pub fn function() -> ScalarUDF {
    Convert(Signature::any(2, Volatility::Immutable)).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Convert(Signature);

fn parse(argument: Option<&ScalarValue>) -> Result<Reading> {
    let text = argument.and_then(|it| it.try_as_str()?);
    text.and_then(|it| serde_json::from_str(it).ok())
        .ok_or_else(|| plan_datafusion_err!("{FUNCTION} is internal: use CAST"))
}

impl ScalarUDFImpl for Convert {
    fn name(&self) -> &str {
        FUNCTION
    }

    fn schema_name(&self, args: &[logical_expr::Expr]) -> Result<String> {
        let names = args.iter().take(1).map(|it| it.schema_name().to_string());
        Ok(names.collect::<String>() + MARK)
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type depends on the second argument")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let data_type = match args.arg_fields[0].data_type() {
            own if own.is_string() => parse(args.scalar_arguments[1])?.kind.data_type(),
            own => own.clone(),
        };
        Ok(Arc::new(Field::new(FUNCTION, data_type, true)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let reading = match &call.args[..] {
            [texts, ColumnarValue::Scalar(how)] if texts.data_type().is_string() => {
                parse(Some(how))?
            }
            _ => return Ok(call.args[0].clone()),
        };
        let texts = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?;
        let (name, kind) = (&reading.column, &reading.kind);
        let mut column = Column::new(name, kind, call.return_type(), NewKeys::Match);
        for text in texts.as_string::<i32>() {
            let Some(text) = text else {
                column.push_null();
                continue;
            };
            if let Err(Problem::Misfit(reason) | Problem::Malformed(reason)) =
                column.push_text(&reading.options, text)
            {
                return exec_err!("{}", misfit::text(reading.sampled, &reason));
            }
        }
        Ok(ColumnarValue::Array(column.finish()?))
    }
}
