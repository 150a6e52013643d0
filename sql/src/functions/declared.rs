//! Converts the field of a key to the type that its table declares. A value that does not fit is reported with its key.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Float64Array, StringArray, new_null_array,
};
use datafusion::arrow::compute::{cast, concat};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::arrow::json::ReaderBuilder;
use datafusion::common::{Result, ScalarValue, exec_err, internal_err, plan_datafusion_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, lit,
};
use marline_reader::records::excerpt;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::rowwise::{Function, Type, function};
use super::{intervals, jsonb};
use crate::zone;

/// Returns the value of a key, which is its second argument, if that is an object of JSON.
pub const OBJECT: Function = function(
    "object of key",
    &[Type::Text, Type::Text],
    Type::Text,
    |it| match it.text(0).trim_start() {
        text if text.starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok() => {
            Ok(text.into())
        }
        _ => exec_err!(
            "the key {} has no object of JSON; use a narrower pattern",
            it.text(1)
        ),
    },
);

/// A declared column. It is an argument of the function, so that any engine can run that.
#[derive(Serialize, Deserialize)]
pub struct Column {
    /// Also the name of its field.
    pub name: String,
    /// The type as it is written, and in Arrow.
    pub declaration: String,
    pub data_type: String,
    pub is_json: bool,
    pub is_required: bool,
}

impl Column {
    /// The function for DataFusion.
    pub fn function() -> ScalarUDF {
        Convert(Signature::string(3, Volatility::Immutable)).into()
    }

    /// The value of the column for the text of a field. Rows whose `key` is NULL are not in the table.
    pub fn convert(&self, text: Expr, key: Expr) -> Expr {
        Column::function().call(vec![text, key, lit(serde_json::json!(self).to_string())])
    }

    fn parse(argument: Option<&ScalarValue>) -> Result<Column> {
        let column = argument.and_then(|it| serde_json::from_str(it.try_as_str()??).ok());
        column.ok_or_else(|| plan_datafusion_err!("this function is internal: use CAST"))
    }

    /// The number in a type such as `VARCHAR(20)`.
    fn length(&self) -> Option<usize> {
        self.declaration
            .strip_suffix(')')?
            .split_once('(')?
            .1
            .parse()
            .ok()
    }

    /// Returns NULL for the texts that do not fit.
    fn values(&self, texts: &StringArray, data_type: &DataType) -> Result<ArrayRef> {
        let changed = |change: fn(&str) -> Option<String>| {
            StringArray::from_iter(texts.iter().map(|it| change(it?)))
        };
        let values = match data_type {
            _ if self.is_json => return Ok(Arc::new(changed(jsonb::normalize))),
            _ if data_type.is_nested() && !texts.is_empty() => {
                let value = |it: Option<&str>| nested(it?, data_type);
                let all = texts
                    .iter()
                    .map(|it| value(it).unwrap_or_else(|| new_null_array(data_type, 1)));
                let all: Vec<_> = all.collect();
                return Ok(concat(&Vec::from_iter(all.iter().map(AsRef::as_ref)))?);
            }
            _ if data_type.is_nested() => return Ok(new_null_array(data_type, 0)),
            DataType::Interval(_) => {
                return Ok(cast(
                    &changed(|it| Some(intervals::with_units(it))),
                    data_type,
                )?);
            }
            _ if self.declaration == "UUID" => {
                let is_valid = |text: &&str| {
                    let digits = text.trim_matches(['{', '}']).replace('-', "");
                    digits.len() == 32 && digits.bytes().all(|it| it.is_ascii_hexdigit())
                };
                return Ok(cast(
                    &StringArray::from_iter(texts.iter().map(|it| it.filter(is_valid))),
                    data_type,
                )?);
            }
            _ if data_type.is_floating() => {
                let trimmed = StringArray::from_iter(texts.iter().map(|it| it.map(str::trim)));
                let numbers = cast(&cast(&trimmed, data_type)?, &DataType::Float64)?;
                // Arrow reads a number that is too large as infinity.
                let pairs = numbers.as_primitive::<Float64Type>().iter().zip(texts);
                let fitting = pairs.map(|(number, text)| {
                    number.filter(|it| {
                        !it.is_infinite() || text.is_some_and(|it| it.contains(['i', 'I']))
                    })
                });
                return Ok(cast(&Float64Array::from_iter(fitting), data_type)?);
            }
            _ if let Some(length) = self.length()
                && data_type.is_string() =>
            {
                let fitting = texts
                    .iter()
                    .map(|it| it.filter(|it| it.chars().count() <= length));
                return Ok(cast(&StringArray::from_iter(fitting), data_type)?);
            }
            _ => cast(texts, data_type)?,
        };
        if values.null_count() == texts.null_count() {
            return Ok(values);
        }
        // Arrow needs a time with seconds, and no blanks around a value.
        let complete = |text: &str| {
            let time =
                zone::split(text).map(|it| format!("{} {}", it.0, it.1.unwrap_or(zone::UTC)));
            Some(time.unwrap_or_else(|| text.trim().to_owned()))
        };
        Ok(cast(&changed(complete), data_type)?)
    }
}

/// A list or an object of JSON as an array of one value.
fn nested(text: &str, data_type: &DataType) -> Option<ArrayRef> {
    let read = |data_type: DataType| {
        let builder =
            ReaderBuilder::new_with_field(Field::new("", data_type, true)).with_batch_size(2);
        let batch = builder
            .with_coerce_primitive(true)
            .build(text.as_bytes())
            .ok()?
            .next()?
            .ok()?;
        (batch.num_rows() == 1).then(|| Arc::clone(batch.column(0)))
    };
    // The reader would cut the fraction off a number.
    let texts = ColumnarValue::Array(read(with_texts(data_type))?);
    texts.cast_to(data_type, None).ok()?.into_array(1).ok()
}

/// The same lists and objects, of texts.
fn with_texts(data_type: &DataType) -> DataType {
    let field = |it: &FieldRef| Field::new(it.name(), with_texts(it.data_type()), true);
    match data_type {
        DataType::List(it) | DataType::FixedSizeList(it, _) => DataType::List(field(it).into()),
        DataType::Struct(all) => DataType::Struct(all.iter().map(field).collect()),
        _ => DataType::Utf8,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Convert(Signature);

impl ScalarUDFImpl for Convert {
    fn name(&self) -> &str {
        "declared column"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type depends on the third argument")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let data_type = Column::parse(args.scalar_arguments[2])?.data_type.parse()?;
        Ok(Arc::new(Field::new(self.name(), data_type, true)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [texts, keys, ColumnarValue::Scalar(column)] = &call.args[..] else {
            return internal_err!("the third argument is no constant");
        };
        let column = Column::parse(Some(column))?;
        let [texts, keys] = [texts, keys].map(|it| {
            it.cast_to(&DataType::Utf8, None)?
                .into_array(call.number_rows)
        });
        let (texts, keys) = (texts?, keys?);
        let values = column.values(texts.as_string(), call.return_type())?;
        let is_misfit = |&at: &usize| {
            values.is_null(at) && keys.is_valid(at) && (column.is_required || texts.is_valid(at))
        };
        let Some(at) = (0..values.len()).find(is_misfit) else {
            return Ok(ColumnarValue::Array(values));
        };
        let (key, name) = (keys.as_string::<i32>().value(at), &column.name);
        match texts
            .is_valid(at)
            .then(|| excerpt(texts.as_string::<i32>().value(at)))
        {
            Some(text) => exec_err!(
                "the key {key} has {text} in its field {name}, which is declared as {}",
                column.declaration
            ),
            None => exec_err!(
                "the key {key} has no value in its field {name}, which is declared as NOT NULL"
            ),
        }
    }
}
