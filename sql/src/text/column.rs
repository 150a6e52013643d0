//! Converts values to the arrays of Arrow. A value that would be changed by its column's type is rejected,
//! except that a declared `DECIMAL` rounds it.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, BooleanBuilder, Date32Builder, Decimal128Builder, Float64Builder, Int64Builder,
    ListArray, NullBufferBuilder, StringBuilder, StructArray,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::kernels::cast_utils::parse_decimal;
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Date32Type, Decimal128Type};
use datafusion::arrow::error::ArrowError;
use marline_reader::json::{self, Value};
use marline_reader::kind::Kind;
use marline_reader::options::Options;
use marline_reader::records::{Problem, excerpt};
use marline_reader::values::{self, DIGITS_MAX, Notation, Precision, Width};
use serde::{Deserialize, Serialize};

use super::types;
use crate::schema::fold;

/// All that fit into 64 bits.
const POWERS_OF_TEN: [i64; 19] = {
    let (mut powers, mut at) = ([1; 19], 1);
    while at < powers.len() {
        powers[at] = 10 * powers[at - 1];
        at += 1;
    }
    powers
};

/// The values of a column so far.
enum Values {
    Text(StringBuilder),
    Boolean(BooleanBuilder),
    /// Also times.
    Integer(Int64Builder),
    /// With precision and scale.
    Decimal(Decimal128Builder, u8, i8),
    Float(Float64Builder),
    Date(Date32Builder),
    /// The elements, and the length of each list.
    List(Box<Column>, Vec<usize>, NullBufferBuilder),
    Struct(Object, NullBufferBuilder),
}

/// Builds the array of a column or field.
pub struct Column {
    name: String,
    kind: Kind,
    data_type: DataType,
    values: Values,
    /// Whether a time with an offset is a misfit, because the sample has only local times.
    pub rejects_offsets: bool,
}

/// What happens to a key of JSON that is not exactly the name of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewKeys {
    /// It is a misfit: a field may be missing.
    Reject,
    /// It is a misfit if it is a name in another letter case, and skipped otherwise.
    RejectSimilar,
    /// It stands for the name in another letter case, if there is one and the object has no value for that.
    Match,
}

/// Builds the fields of objects.
pub struct Object {
    /// `None`: the query does not need the field.
    pub columns: Vec<Option<Column>>,
    positions: HashMap<String, usize>,
    folded: HashMap<String, usize>,
    new_keys: NewKeys,
}

impl Object {
    /// A builder for fields with these names.
    pub fn new<'a>(
        fields: impl Iterator<Item = (&'a String, Option<Column>)>,
        new_keys: NewKeys,
    ) -> Object {
        let (names, columns): (Vec<_>, Vec<_>) = fields.unzip();
        Object {
            columns,
            positions: names.iter().map(|it| (*it).clone()).zip(0..).collect(),
            folded: names.iter().map(|it| fold(it)).zip(0..).collect(),
            new_keys,
        }
    }

    /// Appends an object. If a key is repeated, its last value counts.
    ///
    /// # Errors
    /// It is invalid, or does not fit the fields.
    pub fn push(&mut self, options: &Options, text: &str) -> Result<(), Problem> {
        let (mut found, mut new) = (vec!["null"; self.columns.len()], None);
        json::for_each_field(text, |key, value| match self.positions.get(key) {
            Some(&at) => found[at] = value,
            None => match (self.new_keys, self.folded.get(&fold(key))) {
                (NewKeys::Match, Some(&at)) if found[at] == "null" => found[at] = value,
                (NewKeys::Reject, _) | (NewKeys::RejectSimilar, Some(_)) => {
                    new = Some(excerpt(key))
                }
                _ => {}
            },
        })?;
        if let Some(key) = new {
            return Err(Problem::Misfit(format!("the field {key} is new")));
        }
        let mut columns = self
            .columns
            .iter_mut()
            .zip(found)
            .filter_map(|(it, value)| Some((it.as_mut()?, value)));
        columns.try_for_each(|(column, value)| column.push_json(options, value))
    }

    /// Appends NULL to all fields.
    pub fn push_null(&mut self) {
        self.columns
            .iter_mut()
            .flatten()
            .for_each(Column::push_null);
    }
}

impl Column {
    /// An empty column. `data_type`: that of the kind, or a declared one. `new_keys`: for objects in it.
    pub fn new(name: &str, kind: &Kind, data_type: &DataType, new_keys: NewKeys) -> Column {
        let decimal =
            |precision, scale| Values::Decimal(Decimal128Builder::new(), precision, scale);
        let values = match (kind, data_type) {
            (Kind::Boolean, _) => Values::Boolean(BooleanBuilder::new()),
            (Kind::Number { .. }, DataType::Decimal128(precision, scale)) => {
                decimal(*precision, *scale)
            }
            (Kind::Number { .. }, DataType::UInt64) => decimal(DIGITS_MAX, 0),
            (
                Kind::Number {
                    width: Width::Float,
                    ..
                },
                _,
            ) => Values::Float(Float64Builder::new()),
            (Kind::Moment(_, Precision::Day), _) => Values::Date(Date32Builder::new()),
            (Kind::Number { .. } | Kind::Moment(..) | Kind::Time, _) => {
                Values::Integer(Int64Builder::new())
            }
            (Kind::List(kind), DataType::List(element)) => {
                let elements = Column::new(name, kind, element.data_type(), new_keys);
                Values::List(Box::new(elements), Vec::new(), NullBufferBuilder::new(0))
            }
            (Kind::Struct(kinds), DataType::Struct(fields)) => {
                let columns = kinds.iter().zip(fields).map(|((name, kind), field)| {
                    (
                        name,
                        Some(Column::new(name, kind, field.data_type(), new_keys)),
                    )
                });
                Values::Struct(Object::new(columns, new_keys), NullBufferBuilder::new(0))
            }
            _ => Values::Text(StringBuilder::new()),
        };
        Column {
            name: name.to_owned(),
            kind: kind.clone(),
            data_type: data_type.clone(),
            values,
            rejects_offsets: false,
        }
    }

    /// Appends NULL.
    pub fn push_null(&mut self) {
        match &mut self.values {
            Values::Text(values) => values.append_null(),
            Values::Boolean(values) => values.append_null(),
            Values::Integer(values) => values.append_null(),
            Values::Decimal(values, ..) => values.append_null(),
            Values::Float(values) => values.append_null(),
            Values::Date(values) => values.append_null(),
            Values::List(_, lengths, nulls) => {
                lengths.push(0);
                nulls.append_null();
            }
            Values::Struct(object, nulls) => {
                object.push_null();
                nulls.append_null();
            }
        }
    }

    /// Appends a cell of CSV or a string of JSON.
    ///
    /// # Errors
    /// It does not fit the type.
    pub fn push_text(&mut self, options: &Options, text: &str) -> Result<(), Problem> {
        if options.is_null(text) {
            self.push_null();
            return Ok(());
        }
        if let Values::Text(values) = &mut self.values {
            match (&self.kind, &self.data_type) {
                (Kind::Unknown, _) if !options.is_missing(text.trim()) => {
                    return Err(self.misfit(text));
                }
                (_, DataType::Timestamp(..) | DataType::Time64(_) | DataType::Date32)
                    if options.is_missing(text.trim()) =>
                {
                    values.append_null()
                }
                _ => values.append_value(text),
            }
            return Ok(());
        }
        if self.convert_common(options, text).is_some() {
            return Ok(());
        }
        let trimmed = text.trim();
        match self.convert(options, trimmed, None) {
            Some(()) => {}
            None if options.is_missing(trimmed) => self.push_null(),
            None => return Err(self.misfit(text)),
        }
        Ok(())
    }

    /// Appends a value of JSON.
    ///
    /// # Errors
    /// It is invalid, or does not fit the type.
    pub fn push_json(&mut self, options: &Options, text: &str) -> Result<(), Problem> {
        match (json::value(text)?, &mut self.values) {
            (Value::Null, _) => self.push_null(),
            (Value::Text(_), Values::List(..) | Values::Struct(..)) if text != "\"\"" => {
                return Err(self.misfit(text));
            }
            (Value::Text(text), _) => self.push_text(options, &text)?,
            (_, Values::Text(values)) if self.kind == Kind::Mixed => values.append_value(text),
            (Value::List, Values::List(elements, lengths, nulls)) => {
                let all = json::elements(text)?;
                all.iter()
                    .try_for_each(|it| elements.push_json(options, it))?;
                lengths.push(all.len());
                nulls.append_non_null();
            }
            (Value::Object, Values::Struct(object, nulls)) => {
                object.push(options, text)?;
                nulls.append_non_null();
            }
            _ => self
                .convert(options, text, Some(Notation::Plain))
                .ok_or_else(|| self.misfit(text))?,
        }
        Ok(())
    }

    fn misfit(&self, text: &str) -> Problem {
        Problem::Misfit(format!(
            "{} in the column {} is not of the type {}",
            excerpt(text),
            self.name,
            self.data_type
        ))
    }

    /// As [`convert`](Self::convert), but faster and only for short numbers and dates of ISO 8601.
    fn convert_common(&mut self, options: &Options, text: &str) -> Option<()> {
        let (notation, width) = match (&self.kind, &mut self.values) {
            (
                &Kind::Number {
                    notation, width, ..
                },
                _,
            ) => (notation, width),
            (&Kind::Moment(order, _), Values::Date(values))
                if text.len() == 10 && values::is_iso(text) && options.date_formats.is_empty() =>
            {
                values.append_value(values::date(text, order)?.to_epoch_days());
                return Some(());
            }
            _ => return None,
        };
        let (digits, places) = values::short_number(text)?;
        match &mut self.values {
            _ if places > 0 && notation == Notation::Comma => return None,
            Values::Integer(values) if places == 0 && fits(&self.data_type, digits) => {
                values.append_value(digits)
            }
            Values::Decimal(values, precision, scale) if width == Width::Float => {
                let zeros = usize::try_from(*scale).ok()?.checked_sub(places)?;
                let value = digits.checked_mul(*POWERS_OF_TEN.get(zeros)?)?;
                let limit = POWERS_OF_TEN.get(usize::from(*precision));
                let fits = limit.is_none_or(|it| value.unsigned_abs() < it.unsigned_abs());
                values.append_value(fits.then_some(value.into())?);
            }
            // Both are exact, so the quotient is rounded correctly.
            Values::Float(values) => {
                values.append_value(digits as f64 / POWERS_OF_TEN[places] as f64)
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends a number, date or boolean. `notation`: if it is not that of the column.
    fn convert(&mut self, options: &Options, text: &str, notation: Option<Notation>) -> Option<()> {
        match (&self.kind, &mut self.values) {
            (Kind::Boolean, Values::Boolean(values)) => values.append_value(values::answer(text)?),
            (
                &Kind::Number {
                    notation: usual,
                    width,
                    is_loose,
                },
                values,
            ) => {
                let number = values::number(text, notation.unwrap_or(usual))?;
                let is_changed = if width == Width::Float {
                    number.is_rounded || notation.is_none() && number.is_exponent_code
                } else {
                    number.is_code
                };
                if is_changed && !is_loose {
                    return None;
                }
                // Spreadsheets and pandas write 12.0 for an integer.
                let integer = || match number.width {
                    Width::Float if is_loose && number.text.contains('.') => {
                        number.text.trim_end_matches('0').trim_end_matches('.')
                    }
                    _ => &number.text,
                };
                match values {
                    Values::Integer(values) => values.append_value(
                        integer()
                            .parse()
                            .ok()
                            .filter(|it| fits(&self.data_type, *it))?,
                    ),
                    Values::Decimal(values, ..) if width < Width::Float => {
                        values.append_value(integer().parse().ok()?)
                    }
                    Values::Decimal(values, precision, scale) => {
                        values.append_value(decimal(&number.text, *precision, *scale)?);
                    }
                    Values::Float(values) => values.append_value(number.text.parse().ok()?),
                    _ => return None,
                }
            }
            (Kind::Time, Values::Integer(values)) => {
                values.append_value(values::time_of_day(text)?)
            }
            (&Kind::Moment(order, precision), values) => {
                let (moment, found) = values::moment(text, order, &options.date_formats)?;
                if self.rejects_offsets && values::has_offset(text, &options.date_formats) {
                    return None;
                }
                let utc = moment.and_utc();
                match (values, precision) {
                    (Values::Date(values), _)
                        if found == Precision::Day || moment == moment.date().into() =>
                    {
                        values.append_value(Date32Type::from_naive_date(moment.date()));
                    }
                    _ if found > precision => return None,
                    (Values::Integer(values), Precision::Second) => {
                        values.append_value(utc.timestamp())
                    }
                    (Values::Integer(values), Precision::Millisecond) => {
                        values.append_value(utc.timestamp_millis())
                    }
                    (Values::Integer(values), Precision::Microsecond) => {
                        values.append_value(utc.timestamp_micros())
                    }
                    (Values::Integer(values), _) => values.append_value(utc.timestamp_nanos_opt()?),
                    _ => return None,
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Removes the values and returns them.
    ///
    /// # Errors
    /// Arrow cannot convert one to the declared type.
    pub fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let cast = |array: &ArrayRef, to: &DataType| {
            cast_with_options(
                array,
                to,
                &CastOptions {
                    safe: false,
                    ..CastOptions::default()
                },
            )
        };
        let array: ArrayRef = match (&mut self.values, &self.data_type) {
            (Values::Text(values), DataType::Timestamp(..) | DataType::Date32) => {
                // JSON may have the number of units since 1970.
                let texts: ArrayRef = Arc::new(values.finish());
                let integer = if self.data_type == DataType::Date32 {
                    DataType::Int32
                } else {
                    DataType::Int64
                };
                cast(&texts, &integer).unwrap_or(texts)
            }
            (Values::Text(values), _) => Arc::new(values.finish()),
            (Values::Boolean(values), _) => Arc::new(values.finish()),
            (Values::Integer(values), DataType::Timestamp(..)) => cast(
                &(Arc::new(values.finish()) as ArrayRef),
                &types::data_type(&self.kind),
            )?,
            (Values::Integer(values), _) => Arc::new(values.finish()),
            (Values::Decimal(values, precision, scale), _) => Arc::new(
                values
                    .finish()
                    .with_precision_and_scale(*precision, *scale)?,
            ),
            (Values::Float(values), _) => Arc::new(values.finish()),
            (Values::Date(values), _) => Arc::new(values.finish()),
            (Values::List(elements, lengths, nulls), DataType::List(field)) => {
                let offsets = OffsetBuffer::from_lengths(lengths.drain(..));
                Arc::new(ListArray::try_new(
                    Arc::clone(field),
                    offsets,
                    elements.finish()?,
                    nulls.finish(),
                )?)
            }
            (Values::Struct(object, nulls), DataType::Struct(fields)) => {
                let arrays = object
                    .columns
                    .iter_mut()
                    .flatten()
                    .map(Column::finish)
                    .collect::<Result<_, _>>()?;
                Arc::new(StructArray::try_new(
                    fields.clone(),
                    arrays,
                    nulls.finish(),
                )?)
            }
            (Values::List(..) | Values::Struct(..), _) => {
                unreachable!("they are built for these types only")
            }
        };
        cast(&array, &self.data_type)
    }
}

/// Parses a decimal number, and rounds halves away from zero. Arrow drops the further digits.
fn decimal(text: &str, precision: u8, scale: i8) -> Option<i128> {
    let parse = |precision, scale| parse_decimal::<Decimal128Type>(text, precision, scale).ok();
    let finer = (scale < DIGITS_MAX.cast_signed()).then(|| parse(DIGITS_MAX, scale + 1));
    let Some(finer) = finer.flatten() else {
        return parse(precision, scale);
    };
    Some((finer + 5 * finer.signum()) / 10).filter(|it| it.abs() < 10i128.pow(precision.into()))
}

/// Whether a type of integers has a value.
#[inline]
fn fits(data_type: &DataType, value: i64) -> bool {
    match data_type {
        DataType::Int8 => i8::try_from(value).is_ok(),
        DataType::Int16 => i16::try_from(value).is_ok(),
        DataType::Int32 => i32::try_from(value).is_ok(),
        DataType::UInt8 => u8::try_from(value).is_ok(),
        DataType::UInt16 => u16::try_from(value).is_ok(),
        DataType::UInt32 => u32::try_from(value).is_ok(),
        _ => true,
    }
}
