//! Values as PostgreSQL writes them, as text or binary.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Field, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::arrow::json::writer::{EncoderOptions, make_encoder};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::Result;

use super::{arrays, types};
use crate::dialects::Dialect;
use crate::functions::intervals;
use crate::zone;

const TEXT_OPTIONS: FormatOptions =
    FormatOptions::new().with_timestamp_tz_format(Some("%Y-%m-%dT%H:%M:%S%.f %::z"));

/// The values of a column whose type is `kind`.
///
/// # Errors
/// One is beyond the range of that type.
pub fn encode(
    array: &ArrayRef,
    kind: u32,
    is_binary: bool,
    dialect: Dialect,
) -> Result<Vec<Option<Vec<u8>>>> {
    let array = normalize(array, kind, dialect)?;
    let (formatter, element) = (
        ArrayFormatter::try_new(&array, &TEXT_OPTIONS)?,
        types::element(kind),
    );
    let value = |at: usize| {
        Ok(match element {
            Some(element) => {
                let all = encode(
                    &array.as_list::<i32>().value(at),
                    element.id,
                    is_binary,
                    dialect,
                )?;
                match is_binary {
                    true => arrays::encode(element.id, &all),
                    false => arrays::write(
                        all.iter()
                            .map(|it| it.as_deref().map(String::from_utf8_lossy)),
                    )
                    .into(),
                }
            }
            None if is_binary => binary(&array, at, kind),
            None => text(&array, at, kind, formatter.value(at).try_to_string()?).into_bytes(),
        })
    };
    (0..array.len())
        .map(|at| array.is_valid(at).then(|| value(at)).transpose())
        .collect()
}

/// The texts of a column, as a cast in PostgreSQL returns them.
///
/// # Errors
/// As for [`encode`].
pub fn texts(array: &ArrayRef) -> Result<StringArray> {
    let all = encode(
        array,
        types::with_arrays(array.data_type()),
        false,
        Dialect::Postgres,
    )?;
    Ok(all
        .iter()
        .map(|it| it.as_deref().map(String::from_utf8_lossy))
        .collect())
}

/// The values of a column in JSON, as `to_jsonb` returns them.
///
/// # Errors
/// As for [`encode`].
pub fn json(array: &ArrayRef) -> Result<StringArray> {
    match array.data_type() {
        DataType::Interval(_) | DataType::Duration(_) => {
            json(&(Arc::new(texts(array)?) as ArrayRef))
        }
        it if it.is_numeric() || it.is_null() => texts(array),
        _ => {
            let format = "%Y-%m-%dT%H:%M:%S%.f%:z".to_owned();
            json_with(
                array,
                EncoderOptions::default().with_timestamp_tz_format(format),
            )
        }
    }
}

fn json_with(array: &ArrayRef, options: EncoderOptions) -> Result<StringArray> {
    let field = Arc::new(Field::new("", array.data_type().clone(), true));
    let options = options.with_explicit_nulls(true);
    let mut encoder = make_encoder(&field, array, &options)?;
    let json = |at: usize| {
        array.is_valid(at).then(|| {
            let mut bytes = Vec::new();
            encoder.encode(at, &mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        })
    };
    Ok((0..array.len()).map(json).collect())
}

/// Converts a column to the one type of Arrow from which a type of PostgreSQL is written.
fn normalize(array: &ArrayRef, kind: u32, dialect: Dialect) -> Result<ArrayRef> {
    let (own, is_postgres) = (array.data_type(), dialect == Dialect::Postgres);
    let data_type = match kind {
        types::BOOL => DataType::Boolean,
        types::BYTEA => DataType::Binary,
        types::INT2 | types::INT4 | types::INT8 | types::OID => DataType::Int64,
        types::FLOAT4 => DataType::Float32,
        types::FLOAT8 => DataType::Float64,
        types::DATE => DataType::Date32,
        types::TIME => DataType::Time64(TimeUnit::Microsecond),
        types::TIMESTAMP => zone::LOCAL,
        types::TIMESTAMPTZ => match own {
            DataType::Timestamp(_, Some(zone)) => zone::instant_type(zone),
            _ => zone::instant_type(zone::UTC),
        },
        types::INTERVAL if is_postgres => return Ok(Arc::new(intervals::to_fields(array)?)),
        types::INTERVAL => intervals::INTERVAL,
        types::JSON if own.is_nested() => {
            return Ok(Arc::new(json_with(array, EncoderOptions::default())?));
        }
        types::NUMERIC if is_postgres && *own == types::ANY_NUMERIC => {
            let texts = normalize(array, types::TEXT, dialect)?;
            let all = texts.as_string::<i32>().iter();
            let trimmed = all.map(|it| Some(it?.trim_end_matches('0').trim_end_matches('.')));
            return Ok(Arc::new(StringArray::from_iter(trimmed)));
        }
        _ => match own {
            DataType::List(it) | DataType::LargeList(it) | DataType::FixedSizeList(it, _) => {
                DataType::List(Arc::clone(it))
            }
            _ if types::element(kind).is_some() => DataType::new_list(DataType::Utf8, true),
            _ => DataType::Utf8,
        },
    };
    Ok(cast_with_options(
        array,
        &data_type,
        &CastOptions {
            safe: false,
            ..CastOptions::default()
        },
    )?)
}

/// `formatted`: the value as Arrow writes it.
fn text(array: &ArrayRef, at: usize, kind: u32, formatted: String) -> String {
    match kind {
        types::BOOL => formatted[..1].to_owned(),
        types::BYTEA => format!("\\x{formatted}"),
        types::FLOAT4 | types::FLOAT8 => {
            formatted.trim_end_matches(".0").replace("inf", "Infinity")
        }
        types::TIMESTAMP => formatted.replace('T', " "),
        types::TIMESTAMPTZ => formatted
            .trim_end_matches(":00")
            .replace(' ', "")
            .replace('T', " "),
        types::INTERVAL => interval(array.as_primitive::<IntervalMonthDayNanoType>().value(at)),
        _ => formatted,
    }
}

/// An interval in the style `postgres`, such as `1 year 2 days 03:00:00`.
fn interval(value: IntervalMonthDayNano) -> String {
    let (mut parts, mut plus) = (Vec::new(), "");
    let amounts = [
        (value.months / 12, "year"),
        (value.months % 12, "mon"),
        (value.days, "day"),
    ];
    for (amount, unit) in amounts.into_iter().filter(|it| it.0 != 0) {
        let sign = if amount > 0 { plus } else { "" };
        let plural = if amount == 1 { "" } else { "s" };
        parts.push(format!("{sign}{amount} {unit}{plural}"));
        plus = if amount < 0 { "+" } else { "" };
    }
    let micros = value.nanoseconds.unsigned_abs() / 1000;
    if micros > 0 || parts.is_empty() {
        let sign = if value.nanoseconds < 0 { "-" } else { plus };
        let (minutes, seconds) = (micros / 60_000_000, (micros % 60_000_000) as f64 / 1e6);
        let time = format!(
            "{sign}{:02}:{:02}:{seconds:09.6}",
            minutes / 60,
            minutes % 60
        );
        parts.push(time.trim_end_matches('0').trim_end_matches('.').to_owned());
    }
    parts.join(" ")
}

fn binary(array: &ArrayRef, at: usize, kind: u32) -> Vec<u8> {
    let integer = |bytes: usize| {
        array.as_primitive::<Int64Type>().value(at).to_be_bytes()[8 - bytes..].to_vec()
    };
    match kind {
        types::BOOL => vec![array.as_boolean().value(at).into()],
        types::BYTEA => array.as_binary::<i32>().value(at).to_vec(),
        types::INT2 => integer(2),
        types::INT4 | types::OID => integer(4),
        types::JSONB => [&[1], array.as_string::<i32>().value(at).as_bytes()].concat(),
        types::INT8 => integer(8),
        types::FLOAT4 => array
            .as_primitive::<Float32Type>()
            .value(at)
            .to_be_bytes()
            .into(),
        types::FLOAT8 => array
            .as_primitive::<Float64Type>()
            .value(at)
            .to_be_bytes()
            .into(),
        types::NUMERIC => types::encode_numeric(array.as_string::<i32>().value(at)),
        types::DATE => array
            .as_primitive::<Date32Type>()
            .value(at)
            .saturating_sub(types::EPOCH_DAYS)
            .to_be_bytes()
            .into(),
        types::TIME => array
            .as_primitive::<Time64MicrosecondType>()
            .value(at)
            .to_be_bytes()
            .into(),
        types::TIMESTAMP | types::TIMESTAMPTZ => array
            .as_primitive::<TimestampMicrosecondType>()
            .value(at)
            .saturating_sub(types::EPOCH_MICROS)
            .to_be_bytes()
            .into(),
        types::INTERVAL => {
            let value = array.as_primitive::<IntervalMonthDayNanoType>().value(at);
            [
                &(value.nanoseconds / 1000).to_be_bytes()[..],
                &value.days.to_be_bytes(),
                &value.months.to_be_bytes(),
            ]
            .concat()
        }
        _ => array.as_string::<i32>().value(at).into(),
    }
}
