//! The type of a column and the way its values are written.

use serde::{Deserialize, Serialize};

use crate::values::{Notation, Order, Precision, Width};

/// How the values of a column are converted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
    /// The kind that keeps each value as it is written, in the same lists and objects.
    pub fn as_written(&self) -> Kind {
        match self {
            Kind::List(element) => Kind::List(Box::new(element.as_written())),
            Kind::Struct(fields) => Kind::Struct(
                fields
                    .iter()
                    .map(|it| (it.0.clone(), it.1.as_written()))
                    .collect(),
            ),
            _ => Kind::Mixed,
        }
    }

    /// Whether its values are texts.
    pub fn is_text(&self) -> bool {
        matches!(self, Kind::Unknown | Kind::Text | Kind::Mixed)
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
