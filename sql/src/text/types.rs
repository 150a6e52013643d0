//! From the kinds of the reader to the types of Arrow, and back.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use marline_reader::chooser::Chooser;
use marline_reader::kind::Kind;
use marline_reader::profile::Profile;
use marline_reader::values::{DIGITS_MAX, Order, Precision, Width};

/// The type that holds all values of a kind.
pub fn data_type(kind: &Kind) -> DataType {
    match kind {
        Kind::Unknown | Kind::Text | Kind::Mixed => DataType::Utf8,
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
        Kind::Moment(_, Precision::Millisecond) => DataType::Timestamp(TimeUnit::Millisecond, None),
        Kind::Moment(_, Precision::Microsecond) => DataType::Timestamp(TimeUnit::Microsecond, None),
        Kind::Moment(_, Precision::Nanosecond) => DataType::Timestamp(TimeUnit::Nanosecond, None),
        Kind::Time => DataType::Time64(TimeUnit::Nanosecond),
        Kind::List(element) => {
            DataType::List(Arc::new(Field::new_list_field(data_type(element), true)))
        }
        Kind::Struct(fields) => {
            let field = |(name, kind): &(String, Kind)| Field::new(name, data_type(kind), true);
            DataType::Struct(fields.iter().map(field).collect())
        }
    }
}

/// The kind of a column with a declared type.
///
/// # Errors
/// Its values have two readings.
pub fn declare(
    chooser: &Chooser,
    name: &str,
    data_type: &DataType,
    profile: &Profile,
) -> Result<Kind, String> {
    let none = Profile::default();
    match data_type {
        DataType::Boolean => Ok(Kind::Boolean),
        _ if data_type.is_numeric() => {
            let width = if data_type.is_integer() {
                Width::Integer
            } else {
                Width::Float
            };
            let notation = chooser.declared_notation(name, profile);
            notation.map(|notation| Kind::Number {
                notation,
                width,
                is_loose: true,
            })
        }
        // Arrow converts ISO 8601 to any time zone, and also reads the times of JSON as integers.
        DataType::Timestamp(..) if !profile.has_local_dates => Ok(Kind::Mixed),
        // The declaration asks for the day alone.
        DataType::Date32
            if !profile.has_local_dates && profile.moments[0] > Some(Precision::Day) =>
        {
            Ok(Kind::Mixed)
        }
        DataType::Date32 | DataType::Timestamp(..) if !profile.has_literals => {
            let order = chooser.order(name, profile).unwrap_or(Ok(Order::Evident));
            let precision = if *data_type == DataType::Date32 {
                Precision::Day
            } else {
                Precision::Microsecond
            };
            order.map(|order| Kind::Moment(order, precision))
        }
        DataType::List(element) => {
            let profile = profile.elements.as_deref().unwrap_or(&none);
            Ok(Kind::List(Box::new(declare(
                chooser,
                name,
                element.data_type(),
                profile,
            )?)))
        }
        DataType::Struct(fields) => {
            let field = |it: &Arc<Field>| {
                Ok((
                    it.name().clone(),
                    declare(chooser, it.name(), it.data_type(), &none)?,
                ))
            };
            fields
                .iter()
                .map(field)
                .collect::<Result<_, _>>()
                .map(Kind::Struct)
        }
        _ => Ok(Kind::Mixed),
    }
}
