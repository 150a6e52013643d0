//! Scalar functions that are computed row by row. Each is an entry in a table: its name, its types, and its code.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use chrono::{DateTime, NaiveDateTime};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, new_empty_array};
use datafusion::arrow::datatypes::{
    DataType, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::intervals::{self, INTERVAL};
use crate::postgres::values;
use crate::zone;

/// The type of an argument or of a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Boolean,
    Integer,
    Float,
    Text,
    Texts,
    ListsOfTexts,
    Bytes,
    Timestamp,
    Timestamps,
    Interval,
    Jsonb,
    /// An argument of any type; a result of the type of the first argument.
    Any,
    /// An argument of any type, which the code gets as PostgreSQL's text.
    Shown,
    /// An argument of any type, which the code gets as JSON.
    Encoded,
    /// A result that is an element of the first argument.
    Element,
}

impl Type {
    fn data_type(self, given: &DataType) -> DataType {
        match self {
            Type::Boolean => DataType::Boolean,
            Type::Integer => DataType::Int64,
            Type::Float => DataType::Float64,
            Type::Text | Type::Jsonb => DataType::Utf8,
            Type::Texts => DataType::new_list(DataType::Utf8, true),
            Type::ListsOfTexts => DataType::new_list(Type::Texts.data_type(given), true),
            Type::Bytes => DataType::Binary,
            Type::Timestamp => zone::LOCAL,
            Type::Timestamps => DataType::new_list(zone::LOCAL, true),
            Type::Interval if !matches!(given, DataType::Duration(_)) => INTERVAL,
            Type::Element => match given {
                DataType::List(it) | DataType::LargeList(it) | DataType::FixedSizeList(it, _) => {
                    it.data_type().clone()
                }
                _ => DataType::Null,
            },
            Type::Any | Type::Shown | Type::Encoded | Type::Interval => given.clone(),
        }
    }

    fn accepts(self, given: &DataType) -> bool {
        match (self, given) {
            (_, DataType::Dictionary(_, values)) => self.accepts(values),
            _ if given.is_null() || given.is_string() && self != Type::Texts => true,
            (Type::Integer, _) => given.is_integer(),
            (Type::Float, _) => given.is_numeric(),
            (Type::Texts, _) => given.is_list(),
            (Type::Bytes, _) => given.is_binary(),
            (Type::Timestamp, DataType::Date32 | DataType::Date64 | DataType::Timestamp(..)) => {
                true
            }
            _ => self.data_type(given) == *given,
        }
    }
}

/// Computes a row. It may return `ScalarValue::Null` for any type.
type Code = fn(&Row) -> Result<ScalarValue>;

/// A function. Its result is NULL if one of its required arguments is.
#[derive(Debug, Clone, Copy)]
pub struct Function {
    pub name: &'static str,
    required: &'static [Type],
    /// The type of further arguments, and their greatest number.
    further: (Type, usize),
    pub result: Type,
    code: Code,
}

/// A function with a fixed number of arguments.
pub const fn function(
    name: &'static str,
    required: &'static [Type],
    result: Type,
    code: Code,
) -> Function {
    Function {
        name,
        required,
        further: (Type::Any, 0),
        result,
        code,
    }
}

impl Function {
    /// The same function with up to `count` further arguments, which may be NULL.
    pub const fn and(self, further: Type, count: usize) -> Function {
        Function {
            further: (further, count),
            ..self
        }
    }

    /// A call of the function.
    pub fn call(self, arguments: impl Into<Vec<Expr>>) -> Expr {
        ScalarUDF::from(self).call(arguments.into())
    }

    /// The type of the argument at a position.
    pub fn argument(&self, at: usize) -> Type {
        *self.required.get(at).unwrap_or(&self.further.0)
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Function) -> bool {
        self.name == other.name
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        static SIGNATURE: LazyLock<Signature> =
            LazyLock::new(|| Signature::user_defined(Volatility::Immutable));
        &SIGNATURE
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let further = given.len().checked_sub(self.required.len());
        let pairs = given
            .iter()
            .enumerate()
            .map(|(at, it)| (self.argument(at), it));
        if further.is_none_or(|it| it > self.further.1)
            || !pairs.clone().all(|it| it.0.accepts(it.1))
        {
            return plan_err!("the function {} cannot take these arguments", self.name);
        }
        Ok(pairs.map(|it| it.0.data_type(it.1)).collect())
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        let first = given.first().filter(|_| self.result != Type::Interval);
        Ok(self.result.data_type(first.unwrap_or(&DataType::Null)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut arguments = Vec::new();
        for (at, argument) in call.args.iter().enumerate() {
            let array = argument.to_array(call.number_rows)?;
            arguments.push(match self.argument(at) {
                Type::Shown => Arc::new(values::texts(&array)?) as ArrayRef,
                Type::Encoded => Arc::new(values::json(&array)?),
                Type::Interval => Arc::new(intervals::to_fields(&array)?),
                _ => array,
            });
        }
        let null = ScalarValue::try_from(call.return_type())?;
        let compute = |at: usize| {
            let row = Row {
                arguments: &arguments,
                at,
            };
            let is_known = (0..self.required.len()).all(|it| row.has(it));
            let value = is_known.then(|| (self.code)(&row)).transpose()?;
            Ok(value
                .filter(|it| !it.is_null())
                .unwrap_or_else(|| null.clone()))
        };
        let results = (0..call.number_rows)
            .map(compute)
            .collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(match results.is_empty() {
            true => new_empty_array(call.return_type()),
            false => ScalarValue::iter_to_array(results)?,
        }))
    }
}

/// The arguments in one row. Each is read by the method for its [`Type`].
pub struct Row<'a> {
    arguments: &'a [ArrayRef],
    at: usize,
}

impl Row<'_> {
    /// The number of arguments.
    pub fn count(&self) -> usize {
        self.arguments.len()
    }

    /// Whether an argument is given, and is not NULL.
    pub fn has(&self, at: usize) -> bool {
        let array = self.arguments.get(at);
        array.is_some_and(|it| !it.data_type().is_null() && it.is_valid(self.at))
    }

    pub fn text(&self, at: usize) -> &str {
        self.arguments[at].as_string::<i32>().value(self.at)
    }

    /// A further argument that is text.
    pub fn optional(&self, at: usize) -> Option<&str> {
        self.has(at).then(|| self.text(at))
    }

    pub fn texts(&self, at: usize) -> Vec<Option<String>> {
        let list = self.arguments[at].as_list::<i32>().value(self.at);
        list.as_string::<i32>()
            .iter()
            .map(|it| it.map(str::to_owned))
            .collect()
    }

    pub fn bytes(&self, at: usize) -> &[u8] {
        self.arguments[at].as_binary::<i32>().value(self.at)
    }

    pub fn integer(&self, at: usize) -> i64 {
        self.arguments[at]
            .as_primitive::<Int64Type>()
            .value(self.at)
    }

    pub fn float(&self, at: usize) -> f64 {
        self.arguments[at]
            .as_primitive::<Float64Type>()
            .value(self.at)
    }

    pub fn interval(&self, at: usize) -> IntervalMonthDayNano {
        self.arguments[at]
            .as_primitive::<IntervalMonthDayNanoType>()
            .value(self.at)
    }

    pub fn timestamp(&self, at: usize) -> Result<NaiveDateTime> {
        let micros = self.arguments[at]
            .as_primitive::<TimestampMicrosecondType>()
            .value(self.at);
        let time = DateTime::from_timestamp_micros(micros).map(|it| it.naive_utc());
        time.ok_or_else(|| exec_datafusion_err!("a time is out of range"))
    }

    pub fn any(&self, at: usize) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.arguments[at], self.at)
    }
}

/// A result of the type [`Type::Texts`].
pub fn texts(all: impl IntoIterator<Item = Option<String>>) -> ScalarValue {
    let all: Vec<_> = all.into_iter().map(ScalarValue::Utf8).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&all, &DataType::Utf8))
}
