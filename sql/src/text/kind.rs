//! The type of a column and the way its values are written, as they follow from its profile and from the query.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use serde::{Deserialize, Serialize};

use super::options::{Format, Options};
use super::profile::Profile;
use super::values::{DIGITS_MAX, Notation, Order, Precision, Width};
use crate::syntax::uses::Uses;

/// How the values of a column are converted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// No value was seen. The type is text.
    Unknown,
    Text,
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

/// Decides the kinds of the columns of a table.
pub struct Chooser<'a> {
    options: &'a Options,
    uses: &'a Uses,
    format: Format,
    /// The notation and the order that other columns reveal.
    notation: Option<Notation>,
    order: Option<Order>,
    /// Whether decimal commas are to be expected, as with semicolons.
    expects_commas: bool,
    /// The error if the query computes with a column that has two readings.
    pub ambiguity: Option<String>,
    /// Why columns with which the query computes are text.
    pub obstacles: Vec<String>,
}

/// The reading that at least one column requires and none contradicts.
fn evidence<T: PartialEq>(mut readings: impl Iterator<Item = T>) -> Option<T> {
    let first = readings.next()?;
    readings.all(|it| it == first).then_some(first)
}

impl<'a> Chooser<'a> {
    /// A chooser for a table with these columns.
    pub fn new(
        options: &'a Options,
        uses: &'a Uses,
        format: Format,
        expects_commas: bool,
        columns: &[(String, Profile)],
    ) -> Chooser<'a> {
        let notations = columns.iter().filter_map(|(_, it)| match it.numbers {
            [_, Some(_), None] => Some(Notation::Point),
            [_, None, Some(_)] => Some(Notation::Comma),
            _ => None,
        });
        let orders = columns.iter().filter_map(|(_, it)| match it.moments {
            [_, Some(_), None] => Some(Order::DayFirst),
            [_, None, Some(_)] => Some(Order::MonthFirst),
            _ => None,
        });
        let (notation, order) = (evidence(notations), evidence(orders));
        Chooser {
            options,
            uses,
            format,
            notation,
            order,
            expects_commas,
            ambiguity: None,
            obstacles: Vec::new(),
        }
    }

    /// The notation of a column of numbers; `None` if there are others.
    fn notation(&self, name: &str, profile: &Profile) -> Option<Result<Notation, String>> {
        let is_doubtful = |example: &String| {
            format!(
                "the numbers of the column {name}, such as {example}, have thousands or decimals: use the option \
                 decimal_separator='.' or decimal_separator=',' of read_csv or read_json"
            )
        };
        if let Some(notation) = self.options.notation {
            return profile.numbers[notation as usize].map(|_| Ok(notation));
        }
        Some(
            match (
                profile.numbers.map(|it| it.is_some()),
                &profile.separated,
                self.notation,
            ) {
                ([_, false, false], ..) => return None,
                ([_, false, true], ..) | ([_, true, true], Some(_), Some(Notation::Comma)) => {
                    Ok(Notation::Comma)
                }
                ([is_plain, true, true], Some(example), None)
                    if !is_plain || self.expects_commas =>
                {
                    Err(is_doubtful(example))
                }
                ([true, ..], ..) => Ok(Notation::Plain),
                _ => Ok(Notation::Point),
            },
        )
    }

    /// The order of a column of dates; `None` if there are other values.
    fn order(&self, name: &str, profile: &Profile) -> Option<Result<Order, String>> {
        Some(match profile.moments.map(|it| it.is_some()) {
            [true, ..] => Ok(Order::Evident),
            [_, true, false] => Ok(Order::DayFirst),
            [_, false, true] => Ok(Order::MonthFirst),
            [_, false, false] => return None,
            [_, true, true] => self.order.ok_or_else(|| {
                let example = profile.first.as_deref().unwrap_or_default();
                format!(
                    "the dates of the column {name}, such as {example}, begin with the day or the month: use the \
                     option dateformat='%d/%m/%Y' or dateformat='%m/%d/%Y' of read_csv or read_json"
                )
            }),
        })
    }

    /// The kind of a column without a declared type, and a note for `DESCRIBE`.
    pub fn detect(&mut self, name: &str, profile: &Profile) -> (Kind, String) {
        let has_texts = profile.has_scalars() || profile.mark.is_some();
        let kind = match (&profile.elements, &profile.fields) {
            _ if profile.is_irregular => Kind::Mixed,
            (None, None) => return self.detect_scalar(name, profile),
            (Some(elements), None) if !has_texts => {
                Kind::List(Box::new(self.detect(name, elements).0))
            }
            (None, Some(fields)) if !has_texts && !fields.all.is_empty() => {
                let field =
                    |(name, it): &(String, Profile)| (name.clone(), self.detect(name, it).0);
                Kind::Struct(fields.all.iter().map(field).collect())
            }
            _ => Kind::Mixed,
        };
        let note = if kind == Kind::Mixed {
            "values of several types, as JSON"
        } else {
            ""
        };
        (kind, note.to_owned())
    }

    fn detect_scalar(&mut self, name: &str, profile: &Profile) -> (Kind, String) {
        let usage = self.uses.of(name);
        let text = if profile.has_literals {
            Kind::Mixed
        } else {
            Kind::Text
        };
        if !profile.has_scalars() {
            let number = Kind::Number {
                notation: Notation::Plain,
                width: Width::Integer,
                is_loose: false,
            };
            return (
                if usage.is_number {
                    number
                } else {
                    Kind::Unknown
                },
                "no values".to_owned(),
            );
        }
        let (kind, mut notes) = match self.convertible(name, profile, usage.is_number) {
            Ok((kind, note)) => (kind, Vec::from_iter(note.map(str::to_owned))),
            Err(Reason::Ambiguity(reason)) => {
                if usage.is_computed {
                    self.ambiguity.get_or_insert_with(|| reason.clone());
                }
                return (text, reason);
            }
            Err(Reason::Text(reason)) => {
                if usage.is_number && !reason.is_empty() {
                    self.obstacles
                        .push(format!("the column {name} is text: it has {reason}"));
                }
                let has_numbers = profile
                    .obstacle
                    .as_ref()
                    .zip(profile.first.as_ref())
                    .is_none_or(|(it, first)| !it.starts_with(first));
                return (text, if has_numbers { reason } else { String::new() });
            }
        };
        notes.extend(profile.mark.iter().map(|mark| format!("{mark} is NULL")));
        // A query that takes such values apart itself gets them as they are written.
        match !notes.is_empty() && usage.is_text && !usage.is_computed {
            true => (text, String::new()),
            false => (kind, notes.join("; ")),
        }
    }

    /// The kind of a column that is not text, and a note if its values are not written as programs do.
    fn convertible(
        &self,
        name: &str,
        profile: &Profile,
        is_loose: bool,
    ) -> Result<(Kind, Option<&'static str>), Reason> {
        // JSON has its own numbers and booleans, and its dates of ISO 8601 sort correctly as text.
        let are_strings = self.format == Format::Json && !profile.has_literals;
        if profile.is_boolean && !are_strings {
            return Ok((Kind::Boolean, None));
        }
        if profile.is_time && profile.has_local_times && self.uses.of(name).is_computed {
            return Ok((Kind::Time, Some("times of day")));
        }
        if let Some(order) = self
            .order(name, profile)
            .filter(|_| !are_strings || profile.has_local_dates)
        {
            let order = order.map_err(Reason::Ambiguity)?;
            let note = match order {
                Order::Evident => profile.has_local_dates.then_some("dates in a local format"),
                Order::DayFirst => Some("day before month"),
                Order::MonthFirst => Some("month before day"),
            };
            let precision = profile.moments[order as usize].unwrap_or(Precision::Day);
            return Ok((Kind::Moment(order, precision), note));
        }
        let Some(notation) = self
            .notation(name, profile)
            .filter(|_| !are_strings || is_loose)
        else {
            return Err(Reason::Text(profile.obstacle.clone().unwrap_or_default()));
        };
        let notation = notation.map_err(Reason::Ambiguity)?;
        let numbers = profile.numbers[notation as usize].expect("the notation fits");
        let width = numbers.width;
        if !is_loose
            && if width == Width::Float {
                numbers.is_rounded
            } else {
                numbers.is_code
            }
        {
            return Err(Reason::Text(
                "leading zeros, or digits that a number would lose".to_owned(),
            ));
        }
        let note = match notation {
            Notation::Plain => (width == Width::Wide).then_some("integers beyond 64 bits"),
            Notation::Point => Some("thousands separators"),
            Notation::Comma => Some("decimal comma"),
        };
        Ok((
            Kind::Number {
                notation,
                width,
                is_loose,
            },
            note,
        ))
    }

    /// The kind of a column with a declared type.
    pub fn declare(&mut self, name: &str, data_type: &DataType, profile: &Profile) -> Kind {
        let none = Profile::default();
        let kind = match data_type {
            DataType::Boolean => Ok(Kind::Boolean),
            _ if data_type.is_numeric() => {
                let width = if data_type.is_integer() {
                    Width::Integer
                } else {
                    Width::Float
                };
                let fallback = self
                    .options
                    .notation
                    .or(self.notation)
                    .unwrap_or(Notation::Plain);
                let notation = self.notation(name, profile).unwrap_or(Ok(fallback));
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
                let order = self.order(name, profile).unwrap_or(Ok(Order::Evident));
                let precision = if *data_type == DataType::Date32 {
                    Precision::Day
                } else {
                    Precision::Microsecond
                };
                order.map(|order| Kind::Moment(order, precision))
            }
            DataType::List(element) => {
                let profile = profile.elements.as_deref().unwrap_or(&none);
                Ok(Kind::List(Box::new(self.declare(
                    name,
                    element.data_type(),
                    profile,
                ))))
            }
            DataType::Struct(fields) => {
                let field = |it: &Arc<Field>| {
                    (
                        it.name().clone(),
                        self.declare(it.name(), it.data_type(), &none),
                    )
                };
                Ok(Kind::Struct(fields.iter().map(field).collect()))
            }
            _ => Ok(Kind::Mixed),
        };
        kind.unwrap_or_else(|reason| {
            self.ambiguity.get_or_insert(reason);
            Kind::Mixed
        })
    }
}

/// Why a column is text.
enum Reason {
    /// Its values have two readings: the message.
    Ambiguity(String),
    /// It has this, which is not a number.
    Text(String),
}
