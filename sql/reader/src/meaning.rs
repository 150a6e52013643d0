//! What a column is besides its type: its order, and its values for operations that need another type.

use std::sync::Arc;

use crate::form::Pattern;
use crate::kind::Kind;
use crate::reading::Reading;
use crate::values;

/// What is known about the values of a column or an expression.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Meaning {
    /// Nothing but their type.
    #[default]
    Plain,
    /// A constant, which takes the meaning of the values that it is combined with.
    Constant,
    /// A constant such as `'Total'`, which is no number, time or boolean.
    Word,
    /// Text without values.
    Empty,
    /// Numbers, dates or booleans that were converted from text.
    Typed(Arc<Reading>),
    Text(Arc<Texts>),
    List(Arc<Meaning>),
    Struct(Arc<[(String, Meaning)]>),
}

/// A column of text.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Texts {
    /// Its kind is text unless all texts have values.
    pub reading: Reading,
    pub sorting: Sorting,
    /// Whether a cast of SQL would not find these values, as for `1,5` or `NA`.
    pub is_local: bool,
    /// The first text that is not a number, with its line; may be empty.
    pub obstacle: String,
}

/// The order of a column of text.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Sorting {
    Text,
    /// That of text, which is right because its numbers or dates have one form.
    Uniform(Option<Pattern>),
    /// By value, then by text. Bounds up to `prefix_len` are prefixes, as in `zip < '1'`.
    Values {
        prefix_len: usize,
    },
    /// None, with the message: that of text would mislead.
    Refused(String),
    /// None, with the message: the texts have two readings, so they have no values either.
    Ambiguous(String),
}

impl Texts {
    /// A column in the order of text.
    pub fn new(reading: Reading) -> Texts {
        Texts {
            reading,
            sorting: Sorting::Text,
            is_local: false,
            obstacle: String::new(),
        }
    }

    fn merge(&self, other: &Texts) -> Texts {
        use Sorting::{Ambiguous, Refused, Text, Values};
        let (reading, name) = (self.reading.merge(&other.reading), &self.reading.column);
        let sorting = match (&self.sorting, &other.sorting) {
            (it @ Ambiguous(_), _)
            | (_, it @ Ambiguous(_))
            | (it @ Refused(_), _)
            | (_, it @ Refused(_)) => it.clone(),
            (Text, _) | (_, Text) => Text,
            (one, other) if one == other && reading.is_some() => one.clone(),
            (Values { .. }, Values { .. }) if reading.is_some() => Values { prefix_len: 0 },
            _ => Refused(format!(
                "the column {name} would be compared as text, because it is combined with values of another form: \
                 cast each part to its type, or the result to VARCHAR for the order of text"
            )),
        };
        Texts {
            reading: reading.unwrap_or_else(|| Reading {
                kind: Kind::Text,
                ..self.reading.clone()
            }),
            sorting,
            is_local: self.is_local || other.is_local,
            obstacle: self.obstacle.clone().max(other.obstacle.clone()),
        }
    }
}

impl Meaning {
    /// The meaning of a text in a query.
    pub fn of_literal(text: &str) -> Meaning {
        match text.contains(char::is_numeric) || values::boolean(text).is_some() {
            true => Meaning::Constant,
            false => Meaning::Word,
        }
    }

    /// Whether some of the values are known to be no numbers, times or booleans.
    pub fn has_words(&self) -> bool {
        match self {
            Meaning::Text(texts) => {
                texts.reading.kind.is_text() && !matches!(texts.sorting, Sorting::Ambiguous(_))
            }
            _ => *self == Meaning::Word,
        }
    }

    /// The meaning of dates or booleans as they are written. Dates keep their order.
    pub fn as_written(&self) -> Meaning {
        match self {
            Meaning::Typed(reading) if reading.kind != Kind::Boolean => {
                Meaning::Text(Arc::new(Texts {
                    sorting: Sorting::Values { prefix_len: 0 },
                    is_local: true,
                    ..Texts::new(Reading::clone(reading))
                }))
            }
            _ => Meaning::Plain,
        }
    }

    /// The meaning of the values of two columns together, as in a union.
    pub fn merge(self, other: Meaning) -> Meaning {
        use Meaning::{Constant, Empty, List, Plain, Struct, Text, Typed, Word};
        match (self, other) {
            (Constant, it)
            | (it, Constant)
            | (Word, it)
            | (it, Word)
            | (Empty, it)
            | (it, Empty) => it,
            (Typed(one), Typed(other)) => one.merge(&other).map_or(Plain, |it| Typed(Arc::new(it))),
            (Text(one), Text(other)) => Text(Arc::new(one.merge(&other))),
            (Text(texts), Typed(typed)) | (Typed(typed), Text(texts)) => {
                match (&texts.sorting, texts.reading.merge(&typed.formatted())) {
                    (Sorting::Values { .. }, Some(reading)) if !texts.is_local => {
                        Text(Arc::new(Texts {
                            sorting: Sorting::Values { prefix_len: 0 },
                            ..Texts::new(reading)
                        }))
                    }
                    _ => Text(texts),
                }
            }
            // Other values do not resolve a doubt, and follow the order of the column.
            (Text(texts), Plain) | (Plain, Text(texts)) => Text(texts),
            (one @ List(_), other @ List(_)) => {
                List(Arc::new(one.element().merge(other.element())))
            }
            (Struct(fields), other @ Struct(_)) => Struct(
                fields
                    .iter()
                    .map(|(name, it)| (name.clone(), it.clone().merge(other.field(name))))
                    .collect(),
            ),
            _ => Plain,
        }
    }

    /// The meaning of the elements of a list.
    pub fn element(&self) -> Meaning {
        match self {
            Meaning::List(element) => Meaning::clone(element),
            _ => Meaning::Plain,
        }
    }

    /// The meaning of a field of an object.
    pub fn field(&self, name: &str) -> Meaning {
        let Meaning::Struct(fields) = self else {
            return Meaning::Plain;
        };
        fields
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.clone())
            .unwrap_or_default()
    }

    /// The order for `DESCRIBE`, unless it is that of the type.
    pub fn describe_order(&self) -> Option<&'static str> {
        let Meaning::Text(texts) = self else {
            return None;
        };
        match (&texts.sorting, &texts.reading.kind) {
            (Sorting::Values { .. }, Kind::Number { .. }) => Some("ordered as numbers"),
            (Sorting::Values { .. }, _) => Some("ordered as times"),
            (Sorting::Refused(_) | Sorting::Ambiguous(_), _) => Some("no order"),
            _ => None,
        }
    }
}
