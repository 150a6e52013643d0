//! The type of a column and the way its values are written.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use serde::{Deserialize, Serialize};

use super::form::Pattern;
use super::values::{DIGITS_MAX, Notation, Order, Precision, Width};

/// How the values of a column are converted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// No value was seen. The type is text.
    Unknown,
    Text,
    /// Text that the query sorts. Its numbers and dates must have this pattern.
    Sorted(Pattern),
    /// Any JSON as text; strings without their quotes.
    Mixed,
    Boolean,
    /// `is_loose`: leading zeros and excess digits may be lost.
    Number {
        notation: Notation,
        width: Width,
        is_loose: bool,
    },
    Moment(Order, Precision),
    /// A time of day.
    Time,
    List(Box<Kind>),
    Struct(Vec<(String, Kind)>),
}

impl Kind {
    /// The type that holds all values.
    pub fn data_type(&self) -> DataType {
        match self {
            Kind::Unknown | Kind::Text | Kind::Sorted(_) | Kind::Mixed => DataType::Utf8,
            Kind::Boolean => DataType::Boolean,
            Kind::Number {
                width: Width::Integer,
                ..
            } => DataType::Int64,
            Kind::Number {
                width: Width::Wide, ..
            } => DataType::Decimal128(DIGITS_MAX, 0),
            Kind::Number {
                width: Width::Float,
                ..
            } => DataType::Float64,
            Kind::Moment(_, Precision::Day) => DataType::Date32,
            Kind::Moment(_, Precision::Second) => DataType::Timestamp(TimeUnit::Second, None),
            Kind::Moment(_, Precision::Millisecond) => {
                DataType::Timestamp(TimeUnit::Millisecond, None)
            }
            Kind::Moment(_, Precision::Microsecond) => {
                DataType::Timestamp(TimeUnit::Microsecond, None)
            }
            Kind::Moment(_, Precision::Nanosecond) => {
                DataType::Timestamp(TimeUnit::Nanosecond, None)
            }
            Kind::Time => DataType::Time64(TimeUnit::Nanosecond),
            Kind::List(element) => {
                DataType::List(Arc::new(Field::new_list_field(element.data_type(), true)))
            }
            Kind::Struct(fields) => {
                let field =
                    |(name, kind): &(String, Kind)| Field::new(name, kind.data_type(), true);
                DataType::Struct(fields.iter().map(field).collect())
            }
        }
    }

    /// The number of arrays in its type.
    pub fn size(&self) -> usize {
        match self {
            Kind::List(element) => 1 + element.size(),
            Kind::Struct(fields) => 1 + fields.iter().map(|it| it.1.size()).sum::<usize>(),
            _ => 1,
        }
    }

    /// Whether later rows could add a type or a field, without which a query cannot be planned.
    pub fn is_incomplete(&self) -> bool {
        match self {
            Kind::Unknown | Kind::Struct(_) => true,
            Kind::List(element) => element.is_incomplete(),
            _ => false,
        }
    }
}
