//! Results as the messages `RowDescription` and `DataRow`, with values as text or binary.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Field, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::arrow::json::writer::{EncoderOptions, make_encoder};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use pgwire::messages::Message;
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use serde::{Deserialize, Serialize};

use super::types;

/// Begins the comment with [`Wanted`]. It follows the query, because the node examines the first words.
const MARK: &str = "\n-- postgres ";

/// What a session requests with a query.
#[derive(Clone, Serialize, Deserialize)]
pub struct Wanted {
    /// False: only the columns.
    pub needs_rows: bool,
    /// The format codes of the columns.
    pub formats: Vec<i16>,
    /// The result of `current_user`. It grants no permissions.
    pub user: String,
}

impl Wanted {
    /// The text for the node.
    pub fn append_to(&self, sql: &str) -> String {
        format!("{sql}{MARK}{}", serde_json::json!(self))
    }

    /// The reverse of [`append_to`](Self::append_to).
    pub fn take(text: &mut String) -> Option<Wanted> {
        let (sql, json) = text.rsplit_once(MARK)?;
        let wanted = serde_json::from_str(json).ok()?;
        text.truncate(sql.len());
        Some(wanted)
    }
}

/// Writes a result. It has the name and the type of each column, and whether it is binary.
pub struct Encoder(Vec<(String, u32, bool)>);

fn put(message: &impl Message, out: &mut Vec<u8>) -> Result<()> {
    let mut bytes = BytesMut::with_capacity(message.message_length() + 1);
    message
        .encode(&mut bytes)
        .map_err(|cause| exec_datafusion_err!("{cause}"))?;
    out.extend_from_slice(&bytes);
    Ok(())
}

impl Encoder {
    /// An encoder for these columns.
    ///
    /// # Errors
    /// They are too many for the protocol.
    pub fn new(columns: Vec<(String, DataType)>, formats: &[i16]) -> Result<Encoder> {
        if i16::try_from(columns.len()).is_err() {
            return plan_err!("a result may have {} columns", i16::MAX);
        }
        let columns = columns.iter().enumerate().map(|(at, it)| {
            (
                it.0.replace('\0', "\u{fffd}"),
                types::of(&it.1),
                types::is_binary(formats, at),
            )
        });
        Ok(Encoder(columns.collect()))
    }

    /// Appends the description of the columns.
    pub fn write_columns(&self, out: &mut Vec<u8>) -> Result<()> {
        let field = |(name, kind, is_binary): &(String, u32, bool)| {
            let bytes = types::ALL
                .iter()
                .find(|it| it.0 == *kind)
                .map_or(-1, |it| it.3);
            FieldDescription::new(name.clone(), 0, 0, *kind, bytes, -1, (*is_binary).into())
        };
        put(
            &RowDescription::new(self.0.iter().map(field).collect()),
            out,
        )
    }

    /// Appends rows.
    ///
    /// # Errors
    /// A value is beyond the range of PostgreSQL's type.
    pub fn write_rows(&self, batch: &RecordBatch, out: &mut Vec<u8>) -> Result<()> {
        let mut rows = vec![BytesMut::new(); batch.num_rows()];
        for (array, &(_, kind, is_binary)) in batch.columns().iter().zip(&self.0) {
            let array = normalize(array, kind)?;
            let formatter = ArrayFormatter::try_new(&array, &FormatOptions::new())?;
            for (at, row) in rows.iter_mut().enumerate() {
                let value = match is_binary {
                    _ if array.is_null(at) => {
                        row.put_i32(-1);
                        continue;
                    }
                    true => binary(&array, at, kind),
                    false => {
                        text(&array, at, kind, formatter.value(at).try_to_string()?).into_bytes()
                    }
                };
                row.put_i32(value.len() as i32);
                row.put_slice(&value);
            }
        }
        rows.into_iter()
            .try_for_each(|it| put(&DataRow::new(it, self.0.len() as i16), out))
    }
}

/// Converts a column to the one type of Arrow from which a type of PostgreSQL is written.
fn normalize(array: &ArrayRef, kind: u32) -> Result<ArrayRef> {
    let data_type = match kind {
        types::BOOL => DataType::Boolean,
        types::BYTEA => DataType::Binary,
        types::INT2 | types::INT4 | types::INT8 => DataType::Int64,
        types::FLOAT4 => DataType::Float32,
        types::FLOAT8 => DataType::Float64,
        types::DATE => DataType::Date32,
        types::TIME => DataType::Time64(TimeUnit::Microsecond),
        types::TIMESTAMP | types::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, None),
        types::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
        types::JSON => {
            let (field, options) = (
                Arc::new(Field::new("", array.data_type().clone(), true)),
                EncoderOptions::default().with_explicit_nulls(true),
            );
            let mut encoder = make_encoder(&field, array, &options)?;
            let json = |at| {
                array.is_valid(at).then(|| {
                    let mut bytes = Vec::new();
                    encoder.encode(at, &mut bytes);
                    String::from_utf8_lossy(&bytes).into_owned()
                })
            };
            return Ok(Arc::new(
                (0..array.len()).map(json).collect::<StringArray>(),
            ));
        }
        _ => DataType::Utf8,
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
        types::TIMESTAMPTZ => formatted.replace('T', " ") + "+00",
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
        types::INT4 => integer(4),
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
