//! Conversions of intervals, which have months, days and a time, and of the durations between two timestamps.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Decimal128Array, IntervalMonthDayNanoArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

/// The type of intervals in these functions.
pub const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const LENGTH: DataType = DataType::Decimal128(38, 0);
pub const DAY_NANOS: i64 = 86_400_000_000_000;

/// A function of an interval, a duration, or the text of an interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Its nanoseconds. As in PostgreSQL, a month has 30 days.
    Length,
    /// The same interval with a time below 24 hours.
    Fields,
    /// The interval itself; an error unless it has whole days.
    WholeDays,
    /// Its months, and its days. A duration has a day for each 24 hours.
    Months,
    Days,
}

impl Function {
    /// All of them.
    pub const ALL: [Function; 5] = [
        Function::Length,
        Function::Fields,
        Function::WholeDays,
        Function::Months,
        Function::Days,
    ];

    /// The function for DataFusion.
    pub fn function(self) -> ScalarUDF {
        Intervals(self, Signature::any(1, Volatility::Immutable)).into()
    }

    /// A call of it.
    pub fn call(self, argument: Expr) -> Expr {
        self.function().call(vec![argument])
    }
}

/// Whether the time of an interval is a multiple of 24 hours.
pub fn has_whole_days(interval: IntervalMonthDayNano) -> bool {
    interval.nanoseconds % DAY_NANOS == 0
}

/// The text of an interval as Arrow reads it: `1 hours 30 minutes` for `1:30`, and `90 seconds` for `90`.
pub fn with_units(text: &str) -> String {
    let expand = |word: &str| {
        let sign = if word.starts_with('-') { "-" } else { "" };
        let parts = word
            .trim_start_matches(['+', '-'])
            .splitn(3, ':')
            .zip(["hours", "minutes", "seconds"]);
        match word.contains(':') {
            true => Vec::from_iter(parts.map(|(amount, unit)| format!("{sign}{amount} {unit}")))
                .join(" "),
            false => word.to_owned(),
        }
    };
    let words = text.replace("- ", "-").replace("+ ", "").replace(" +", " ");
    let unit = if words.trim().parse::<f64>().is_ok() {
        " seconds"
    } else {
        ""
    };
    Vec::from_iter(words.split(' ').map(expand)).join(" ") + unit
}

/// The nanoseconds of an interval.
pub fn length(interval: IntervalMonthDayNano) -> i128 {
    let days = i128::from(interval.months) * 30 + i128::from(interval.days);
    days * i128::from(DAY_NANOS) + i128::from(interval.nanoseconds)
}

/// Adds the days in `nanos` to those of an interval, and gives it the rest as its time.
fn with_time(interval: IntervalMonthDayNano, nanos: i128) -> Result<IntervalMonthDayNano> {
    let day = i128::from(DAY_NANOS);
    match i32::try_from(i128::from(interval.days) + nanos / day) {
        Ok(days) => Ok(IntervalMonthDayNano::new(
            interval.months,
            days,
            (nanos % day) as i64,
        )),
        Err(_) => exec_err!("an interval has too many days"),
    }
}

/// DataFusion's own cast fails for durations above 292 years.
fn to_intervals(values: &ArrayRef) -> Result<IntervalMonthDayNanoArray> {
    let unit_nanos = match values.data_type() {
        DataType::Duration(TimeUnit::Second) => 1_000_000_000,
        DataType::Duration(TimeUnit::Millisecond) => 1_000_000,
        DataType::Duration(TimeUnit::Microsecond) => 1_000,
        _ => {
            let values = ColumnarValue::Array(Arc::clone(values)).cast_to(&INTERVAL, None)?;
            return Ok(values.into_array(1)?.as_primitive().clone());
        }
    };
    let units = cast(values, &DataType::Int64)?;
    let convert = |it: i64| with_time(IntervalMonthDayNano::ZERO, i128::from(it) * unit_nanos);
    units.as_primitive::<Int64Type>().try_unary(convert)
}

/// Intervals as they are, and durations as days and a time below 24 hours, like PostgreSQL's difference of two times.
///
/// # Errors
/// The values have another type.
pub fn to_fields(values: &ArrayRef) -> Result<IntervalMonthDayNanoArray> {
    match values.data_type() {
        DataType::Duration(_) => {
            to_intervals(values)?.try_unary(|it| with_time(it, it.nanoseconds.into()))
        }
        _ => to_intervals(values),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Intervals(Function, Signature);

impl ScalarUDFImpl for Intervals {
    fn name(&self) -> &str {
        match self.0 {
            Function::Length => "length of interval",
            Function::Fields => "fields of interval",
            Function::WholeDays => "whole days",
            Function::Months => "months of interval",
            Function::Days => "days of interval",
        }
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(match self.0 {
            Function::Length => LENGTH,
            Function::Months | Function::Days => DataType::Int64,
            Function::Fields | Function::WholeDays => INTERVAL,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let all = to_fields(&call.args[0].to_array(call.number_rows)?)?;
        Ok(ColumnarValue::Array(match self.0 {
            Function::Length => {
                let lengths: Decimal128Array = all.unary(length);
                Arc::new(lengths.with_data_type(LENGTH))
            }
            Function::Fields => {
                Arc::new(all.try_unary::<_, IntervalMonthDayNanoType, _>(|it| {
                    with_time(it, it.nanoseconds.into())
                })?)
            }
            Function::Months => Arc::new(all.unary::<_, Int64Type>(|it| it.months.into())),
            Function::Days => Arc::new(all.unary::<_, Int64Type>(|it| it.days.into())),
            Function::WholeDays if all.iter().flatten().all(has_whole_days) => Arc::new(all),
            Function::WholeDays => {
                return exec_err!(
                    "a date cannot take the hours of a computed interval: cast it to TIMESTAMP"
                );
            }
        }))
    }
}
