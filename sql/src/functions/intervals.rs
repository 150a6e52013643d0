//! Conversions of intervals, which have months, days and a time, and of the durations between two timestamps.

use std::sync::Arc;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::{
    DataType, DurationMicrosecondType, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit, TimeUnit,
};
use datafusion::common::{Result, exec_datafusion_err, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
};

/// The type of durations in these functions.
pub const DURATION: DataType = DataType::Duration(TimeUnit::Microsecond);
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const DAY_MICROS: i64 = 86_400_000_000;

/// A function with one argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// The duration of an interval. As in PostgreSQL, a month has 30 days.
    Length,
    /// A duration as days and a time.
    Fields,
    /// The interval itself; an error unless it has whole days.
    WholeDays,
}

impl Function {
    /// All of them.
    pub const ALL: [Function; 3] = [Function::Length, Function::Fields, Function::WholeDays];

    /// The function for DataFusion.
    pub fn function(self) -> ScalarUDF {
        Intervals(self, Signature::any(1, Volatility::Immutable)).into()
    }

    /// A call of it.
    pub fn call(self, argument: Expr) -> Expr {
        let data_type = match self {
            Function::Fields => DURATION,
            _ => INTERVAL,
        };
        self.function().call(vec![cast(argument, data_type)])
    }
}

/// Whether the time of an interval is a multiple of 24 hours.
pub fn has_whole_days(interval: IntervalMonthDayNano) -> bool {
    interval.nanoseconds % (DAY_MICROS * 1000) == 0
}

fn length(interval: IntervalMonthDayNano) -> Result<i64> {
    let days = i64::from(interval.months) * 30 + i64::from(interval.days);
    days.checked_mul(DAY_MICROS)
        .and_then(|it| it.checked_add(interval.nanoseconds / 1000))
        .ok_or_else(|| exec_datafusion_err!("an interval of {days} days is too long to compare"))
}

fn fields(micros: i64) -> IntervalMonthDayNano {
    let days = i32::try_from(micros / DAY_MICROS).expect("2^63 microseconds are 107 million days");
    IntervalMonthDayNano::new(0, days, micros % DAY_MICROS * 1000)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Intervals(Function, Signature);

impl ScalarUDFImpl for Intervals {
    fn name(&self) -> &str {
        match self.0 {
            Function::Length => "length of interval",
            Function::Fields => "fields of duration",
            Function::WholeDays => "whole days",
        }
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(match self.0 {
            Function::Length => DURATION,
            _ => INTERVAL,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let values = call.args[0].to_array(call.number_rows)?;
        let durations = values.as_primitive_opt::<DurationMicrosecondType>();
        let intervals = values.as_primitive_opt::<IntervalMonthDayNanoType>();
        Ok(ColumnarValue::Array(match (self.0, durations, intervals) {
            (Function::Fields, Some(all), _) => {
                Arc::new(all.unary::<_, IntervalMonthDayNanoType>(fields))
            }
            (Function::Length, _, Some(all)) => {
                Arc::new(all.try_unary::<_, DurationMicrosecondType, _>(length)?)
            }
            (Function::WholeDays, _, Some(all)) => match all.iter().flatten().all(has_whole_days) {
                true => Arc::clone(&values),
                false => {
                    return exec_err!(
                        "a date cannot take the hours of a computed interval: cast it to TIMESTAMP"
                    );
                }
            },
            _ => return exec_err!("the function {} cannot take this argument", self.name()),
        }))
    }
}
