//! Scalar functions that DuckDB has and DataFusion lacks. Each returns NULL if an argument is NULL.

use std::fmt::Write;
use std::sync::Arc;

use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, Utc};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, StringArray, TimestampMicrosecondArray,
};
use datafusion::arrow::datatypes::{DataType, Int64Type, TimeUnit, TimestampMicrosecondType};
use datafusion::common::{Result, exec_datafusion_err, exec_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use marline_reader::records::excerpt;
use regex::Regex;

const TEXT: DataType = DataType::Utf8;
const TIME: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
const INTEGER: DataType = DataType::Int64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Function {
    Strftime,
    Strptime,
    DateDiff,
    RegexpExtract,
    Md5,
}

/// All of these functions.
pub fn functions() -> [ScalarUDF; 5] {
    use Function::{DateDiff, Md5, RegexpExtract, Strftime, Strptime};
    [Strftime, Strptime, DateDiff, RegexpExtract, Md5]
        .map(|it| Common(it, Signature::user_defined(Volatility::Immutable)).into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Common(Function, Signature);

impl ScalarUDFImpl for Common {
    fn name(&self) -> &str {
        match self.0 {
            Function::Strftime => "strftime",
            Function::Strptime => "strptime",
            Function::DateDiff => "date_diff",
            Function::RegexpExtract => "regexp_extract",
            Function::Md5 => "md5",
        }
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let wanted = match (self.0, given) {
            (Function::Strftime, [_, second]) if second.is_temporal() => vec![TEXT, TIME],
            (Function::Strftime, _) => vec![TIME, TEXT],
            (Function::Strptime, _) | (Function::RegexpExtract, [_, _]) => vec![TEXT, TEXT],
            (Function::DateDiff, _) => vec![TEXT, TIME, TIME],
            (Function::RegexpExtract, _) => vec![TEXT, TEXT, INTEGER],
            (Function::Md5, _) => vec![TEXT],
        };
        match given.len() == wanted.len() && given.iter().zip(&wanted).all(|it| fits(it.0, it.1)) {
            true => Ok(wanted),
            false => plan_err!("the function {} cannot take these arguments", self.name()),
        }
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(match self.0 {
            Function::Strptime => TIME,
            Function::DateDiff => INTEGER,
            _ => TEXT,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let all = ColumnarValue::values_to_arrays(&call.args)?;
        let text = |at: usize, row| all[at].as_string::<i32>().value(row);
        let time = |at: usize, row| {
            let micros = all[at]
                .as_primitive::<TimestampMicrosecondType>()
                .value(row);
            DateTime::from_timestamp_micros(micros)
                .ok_or_else(|| exec_datafusion_err!("a time in {} is out of range", self.name()))
        };
        let (format_at, mut regex) = (usize::from(*all[0].data_type() == TIME), None);
        match self.0 {
            Function::Strftime => each::<StringArray, _>(&all, |row| {
                strftime(time(1 - format_at, row)?, text(format_at, row))
            }),
            Function::Strptime => each::<TimestampMicrosecondArray, _>(&all, |row| {
                strptime(text(0, row), text(1, row))
            }),
            Function::DateDiff => each::<Int64Array, _>(&all, |row| {
                date_diff(text(0, row), [time(1, row)?, time(2, row)?])
            }),
            Function::Md5 => {
                each::<StringArray, _>(&all, |row| Ok(format!("{:x}", md5::compute(text(0, row)))))
            }
            Function::RegexpExtract => each::<StringArray, _>(&all, |row| {
                let group = all
                    .get(2)
                    .map_or(0, |it| it.as_primitive::<Int64Type>().value(row));
                extract(&mut regex, text(0, row), text(1, row), group)
            }),
        }
    }
}

fn fits(given: &DataType, wanted: &DataType) -> bool {
    match given {
        DataType::Dictionary(_, values) => fits(values, wanted),
        DataType::Date32 | DataType::Date64 | DataType::Timestamp(..) => *wanted == TIME,
        _ => given.is_null() || given.is_string() || given.is_integer() && *wanted == INTEGER,
    }
}

/// Computes the rows in which no argument is NULL.
fn each<A: Array + FromIterator<Option<T>> + 'static, T>(
    arguments: &[ArrayRef],
    mut compute: impl FnMut(usize) -> Result<T>,
) -> Result<ColumnarValue> {
    let rows = (0..arguments[0].len()).map(|row| {
        arguments
            .iter()
            .all(|it| it.is_valid(row))
            .then(|| compute(row))
            .transpose()
    });
    Ok(ColumnarValue::Array(Arc::new(rows.collect::<Result<A>>()?)))
}

/// In DuckDB, `%f` has microseconds and `%g` milliseconds. `fractions`: what replaces them.
fn with_fractions(format: &str, fractions: &[(&str, &str)]) -> String {
    let replace = |part: &str| {
        fractions
            .iter()
            .fold(part.to_owned(), |text, it| text.replace(it.0, it.1))
    };
    format
        .split("%%")
        .map(replace)
        .collect::<Vec<_>>()
        .join("%%")
}

fn strftime(time: DateTime<Utc>, format: &str) -> Result<String> {
    let (mut text, own) = (
        String::new(),
        with_fractions(format, &[("%f", "%6f"), ("%g", "%3f")]),
    );
    write!(text, "{}", time.format(&own))
        .map_err(|_| exec_datafusion_err!("strftime: the format {} is invalid", excerpt(format)))?;
    Ok(text)
}

/// Returns microseconds. Parts that the format lacks are those of 1900-01-01 00:00.
fn strptime(text: &str, format: &str) -> Result<i64> {
    let own = with_fractions(
        format,
        &[(".%f", "%.f"), (".%g", "%.f"), ("%f", "%6f"), ("%g", "%3f")],
    );
    let mut parts = Parsed::new();
    let parsed =
        chrono::format::parse(&mut parts, text.trim(), StrftimeItems::new(&own)).and_then(|()| {
            // A part that is set already rejects another value.
            if parts.timestamp().is_none() {
                if parts.to_naive_date().is_err() {
                    let _ = (
                        parts.set_month(1),
                        parts.set_day(1),
                        parts.year_mod_100().is_none().then(|| parts.set_year(1900)),
                    );
                }
                let _ = (
                    parts.set_ampm(false),
                    parts.set_hour12(12),
                    parts.set_minute(0),
                );
            }
            let _ = parts.set_offset(0);
            parts.to_datetime()
        });
    match parsed {
        Ok(time) => Ok(time.timestamp_micros()),
        Err(cause) => exec_err!(
            "strptime: {} does not have the format {}: {cause}",
            excerpt(text),
            excerpt(format)
        ),
    }
}

/// The boundaries of a unit between two times; for weeks, the whole ones.
fn date_diff(unit: &str, times: [DateTime<Utc>; 2]) -> Result<i64> {
    let between = |[start, end]: [i64; 2], length: i64| {
        end.div_euclid(length)
            .saturating_sub(start.div_euclid(length))
    };
    let months = times.map(|it| i64::from(it.year()) * 12 + i64::from(it.month0()));
    let (seconds, micros) = (
        times.map(|it| it.timestamp()),
        times.map(|it| it.timestamp_micros()),
    );
    Ok(match unit.to_ascii_lowercase().trim_end_matches('s') {
        "year" => between(months, 12),
        "quarter" => between(months, 3),
        "month" => between(months, 1),
        "week" => between(seconds, 86_400) / 7,
        "day" => between(seconds, 86_400),
        "hour" => between(seconds, 3600),
        "minute" => between(seconds, 60),
        "second" => between(seconds, 1),
        "millisecond" => between(micros, 1000),
        "microsecond" => between(micros, 1),
        _ => {
            return exec_err!(
                "date_diff: {} is not a unit such as 'year', 'day' or 'second'",
                excerpt(unit)
            );
        }
    })
}

/// A group of the first match; empty without one. `last`: the pattern of the previous row.
fn extract<'a>(
    last: &mut Option<Regex>,
    text: &'a str,
    pattern: &str,
    group: i64,
) -> Result<&'a str> {
    let regex = match last.take().filter(|it| it.as_str() == pattern) {
        Some(known) => known,
        None => {
            Regex::new(pattern).map_err(|cause| exec_datafusion_err!("regexp_extract: {cause}"))?
        }
    };
    let Some(group) = usize::try_from(group)
        .ok()
        .filter(|it| *it < regex.captures_len())
    else {
        return exec_err!(
            "regexp_extract: the pattern {} has no group {group}",
            excerpt(pattern)
        );
    };
    Ok(last
        .insert(regex)
        .captures(text)
        .and_then(|it| it.get(group))
        .map_or("", |it| it.as_str()))
}
