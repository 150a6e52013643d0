//! Functions that convert the texts of a column to their values, or to keys in the order of these.
//!
//! Their second argument is a [`Reading`] in JSON, so that any engine can run them.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, ListArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::substring::substring;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, exec_err, internal_err, plan_datafusion_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, lit,
};
use marline_reader::kind::Kind;
use marline_reader::reading::{RANK_CHARS, Rank, Reading};
use marline_reader::records::{Problem, excerpt};
use marline_reader::values::{has_offset, is_iso, moment};

use super::column::{Column, NewKeys};
use super::types;
use crate::{misfit, zone};

/// What a text is converted to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Conversion {
    Value,
    /// The result of [`Rank::key`]; NULL for a mark such as `NA`.
    SortKey,
    /// The text in such a key, also in a list.
    KeyText,
}

impl Conversion {
    /// The function. It returns values of other types than text unchanged.
    pub fn function(self) -> ScalarUDF {
        Convert(self, Signature::any(2, Volatility::Immutable)).into()
    }

    /// A call of the function.
    pub fn call(self, text: Expr, reading: &Reading) -> Expr {
        let how = serde_json::to_string(reading).expect("a reading has no maps");
        self.function().call(vec![text, lit(how)])
    }

    /// The arguments of an expression that is such a call.
    pub fn arguments(self, expr: &Expr) -> Option<(&Expr, Reading)> {
        match expr {
            Expr::ScalarFunction(call) if call.name() == self.name() => Some((
                call.args.first()?,
                self.parse(call.args.get(1)?.as_literal()).ok()?,
            )),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Conversion::Value => "convert_text",
            Conversion::SortKey => "sort_key",
            Conversion::KeyText => "key_text",
        }
    }

    fn parse(self, argument: Option<&ScalarValue>) -> Result<Reading> {
        let text = argument.and_then(|it| it.try_as_str()?);
        text.and_then(|it| serde_json::from_str(it).ok())
            .ok_or_else(|| plan_datafusion_err!("{} is internal: use CAST", self.name()))
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Convert(Conversion, Signature);

impl ScalarUDFImpl for Convert {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type depends on the second argument")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let data_type = match (args.arg_fields[0].data_type(), self.0) {
            (own, _) if !own.is_string() => own.clone(),
            (_, Conversion::Value) => {
                types::data_type(&self.0.parse(args.scalar_arguments[1])?.kind)
            }
            _ => DataType::Utf8,
        };
        Ok(Arc::new(Field::new(self.name(), data_type, true)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let reading = match &call.args[..] {
            [texts, ColumnarValue::Scalar(how)]
                if texts.data_type().is_string() || self.0 == Conversion::KeyText =>
            {
                self.0.parse(Some(how))?
            }
            _ => return Ok(call.args[0].clone()),
        };
        let input = call.args[0].to_array(call.number_rows)?;
        let texts = || cast(&input, &DataType::Utf8);
        Ok(ColumnarValue::Array(match self.0 {
            Conversion::Value => values(texts()?.as_string(), &reading, call.return_type())?,
            Conversion::SortKey => sort_keys(texts()?.as_string(), &reading)?,
            Conversion::KeyText => key_texts(&input)?,
        }))
    }
}

fn key_texts(keys: &ArrayRef) -> Result<ArrayRef> {
    let Some(lists) = keys.as_list_opt::<i32>() else {
        return Ok(substring(
            &cast(keys, &DataType::Utf8)?,
            RANK_CHARS as i64,
            None,
        )?);
    };
    let (field, offsets, keys, nulls) = lists.clone().into_parts();
    Ok(Arc::new(ListArray::try_new(
        field,
        offsets,
        key_texts(&keys)?,
        nulls,
    )?))
}

fn values(texts: &StringArray, reading: &Reading, data_type: &DataType) -> Result<ArrayRef> {
    let new_keys = if reading.sampled == 0 {
        NewKeys::Match
    } else {
        NewKeys::Reject
    };
    let mut column = Column::new(&reading.column, &reading.kind, data_type, new_keys);
    column.rejects_offsets = reading.sampled != 0 && !reading.has_offsets;
    for text in texts {
        let pushed = match text {
            Some(text) if data_type.is_nested() && text.starts_with(['{', '[']) => {
                column.push_json(&reading.options, text)
            }
            Some(text) => {
                let completed = with_offset(text.trim(), reading)?;
                column.push_text(&reading.options, completed.as_deref().unwrap_or(text))
            }
            None => {
                column.push_null();
                continue;
            }
        };
        if let Err(reason) = pushed.map_err(Problem::into_reason) {
            return exec_err!("{}", misfit::text(reading.sampled, &reason));
        }
    }
    Ok(column.finish()?)
}

/// A local time with the offset of the reading's default zone; `None` for any other text.
fn with_offset(text: &str, reading: &Reading) -> Result<Option<String>> {
    let formats = &reading.options.date_formats;
    if let (Some(default), Kind::Moment(order, _)) = (&reading.default_zone, &reading.kind)
        && default != "UTC"
        && !has_offset(text, formats)
        && let Some((local, _)) = moment(text, *order, formats)
    {
        // Only all rows show whether it is from the query or from the file.
        if reading.sampled != 0 {
            let reason = format!(
                "{} in the column {} has no offset",
                excerpt(text),
                reading.column
            );
            return exec_err!("{}", misfit::text(reading.sampled, &reason));
        }
        return Ok(zone::instant(local, default).map(|it| it.to_rfc3339()));
    }
    Ok(None)
}

fn sort_keys(texts: &StringArray, reading: &Reading) -> Result<ArrayRef> {
    // A date in a local form may give the column another type than its sample.
    let needs_iso = reading.sampled != 0 && matches!(reading.kind, Kind::Moment(..));
    let rank = |text: &str| -> Result<Option<Rank>> {
        let completed = with_offset(text.trim(), reading)?;
        Ok(reading.rank(completed.as_deref().unwrap_or(text)))
    };
    let key = |text: &str| match rank(text)?.filter(|_| !needs_iso || is_iso(text)) {
        Some(rank) => Ok(Some(rank.key(text))),
        None if reading.options.is_missing(text.trim()) => Ok(None),
        // The query has added it, as in `UNION ALL SELECT 'Total'`.
        None if reading.sampled == 0 => Ok(Some(Rank::LAST.key(text))),
        None => {
            let reason = format!(
                "{} has no place in the order of the column {}",
                excerpt(text),
                reading.column
            );
            exec_err!("{}", misfit::text(reading.sampled, &reason))
        }
    };
    Ok(Arc::new(
        texts
            .iter()
            .map(|it| it.map_or(Ok(None), key))
            .collect::<Result<StringArray>>()?,
    ))
}
