//! How the texts of a column are read as values, and ordered by them.

use serde::{Deserialize, Serialize};

use crate::kind::Kind;
use crate::options::Options;
use crate::values::{self, Notation, Order, Width};

/// Characters of a sort key before its text.
pub const RANK_CHARS: usize = 36;

/// How the texts of a column are converted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reading {
    pub column: String,
    pub kind: Kind,
    /// Whether a time has an offset. All times of the column are then instants.
    #[serde(default)]
    pub has_offsets: bool,
    /// The zone of the times without an offset among those with one; `None` if there are no such times.
    pub default_zone: Option<String>,
    pub options: Options,
    /// A bit for each table of the query whose sample has decided the kind; 0 if all rows have.
    pub sampled: u64,
}

/// The place of a value in its order: a coarse part, and a fine one of 80 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(u64, u128);

impl Rank {
    /// The place of texts that have no value.
    pub const LAST: Rank = Rank(u64::MAX, 0);

    /// The rank of a number without surrounding blanks.
    pub fn of_number(text: &str, notation: Notation) -> Option<Rank> {
        let number = values::number(text, notation)?;
        // The addition turns a negative zero into zero.
        let near = number.text.parse::<f64>().ok()? + 0.0;
        let error = match number.width {
            Width::Float => 0,
            _ => number.text.parse::<i128>().ok()? - near as i128,
        };
        let bits = if near < 0.0 {
            !near.to_bits()
        } else {
            near.to_bits() | 1 << 63
        };
        Some(Rank(bits, (error + (1 << 79)).cast_unsigned()))
    }

    /// A text whose bytes are in the order of the ranks, and for equal ranks in that of `text`, with which it ends.
    pub fn key(self, text: &str) -> String {
        format!("{:016x}{:020x}{text}", self.0, self.1)
    }
}

impl Reading {
    /// The rank of a text; `None`: it is no number, date or time of this reading.
    pub fn rank(&self, text: &str) -> Option<Rank> {
        let text = text.trim();
        match self.kind {
            Kind::Number { notation, .. } => Rank::of_number(text, notation),
            Kind::Time => Some(Rank(values::time_of_day(text)?.cast_unsigned(), 0)),
            Kind::Moment(order, _) => {
                let moment = values::moment(text, order, &self.options.date_formats)?
                    .0
                    .and_utc();
                Some(Rank(
                    moment.timestamp().cast_unsigned() ^ 1 << 63,
                    moment.timestamp_subsec_nanos().into(),
                ))
            }
            _ => None,
        }
    }

    /// The reading of these values after a cast to text.
    pub fn formatted(&self) -> Reading {
        let mut reading = self.clone();
        if let Kind::Number { notation, .. } = &mut reading.kind {
            *notation = Notation::Plain;
        }
        reading
    }

    /// The reading that gives the texts of two columns their values, if there is one.
    pub fn merge(&self, other: &Reading) -> Option<Reading> {
        let kind = match (&self.kind, &other.kind) {
            _ if self.options.date_formats != other.options.date_formats => return None,
            (
                &Kind::Number {
                    notation, width, ..
                },
                &Kind::Number {
                    notation: second,
                    width: wider,
                    ..
                },
            ) => {
                let notation = match [(notation, width), (second, wider)] {
                    _ if notation == second => notation,
                    [(Notation::Plain, width), (local, _)]
                    | [(local, _), (Notation::Plain, width)]
                        if local == Notation::Point || width < Width::Float =>
                    {
                        local
                    }
                    _ => return None,
                };
                Kind::Number {
                    notation,
                    width: width.max(wider),
                    is_loose: true,
                }
            }
            (&Kind::Moment(order, one), &Kind::Moment(second, other))
            | (&Kind::Moment(second, other), &Kind::Moment(order, one))
                if second == order || second == Order::Evident =>
            {
                Kind::Moment(order, one.max(other))
            }
            (one, other) if one == other => one.clone(),
            _ => return None,
        };
        Some(Reading {
            kind,
            has_offsets: self.has_offsets || other.has_offsets,
            default_zone: self.default_zone.clone().or(other.default_zone.clone()),
            sampled: self.sampled | other.sampled,
            ..self.clone()
        })
    }
}
