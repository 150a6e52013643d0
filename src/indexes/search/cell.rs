//! The value of a column in a row.

use std::cmp::Ordering;

use super::words::number;
use crate::command::geohash::Position;
use crate::json::answer::Answer;
use crate::wire::number::general;

/// A value. Its order is that of sorting and grouping: null, numbers, texts, lists.
#[derive(Debug, Clone)]
pub(super) enum Cell {
    Null,
    Number(f64),
    Text(Vec<u8>),
    List(Vec<Cell>),
    /// A value with which steps compute, and another one for the reply, such as all matches of a path.
    Matches(Box<(Cell, Answer)>),
}

fn integer(value: f64) -> Option<i64> {
    Some(value as i64).filter(|&it| it as f64 == value && it != i64::MAX)
}

/// The place in a text such as `13.4,52.5`.
pub(super) fn position(text: &[u8]) -> Option<Position> {
    let at = text.iter().position(|it| b", ".contains(it))?;
    let place = Position {
        longitude: number(&text[..at])?,
        latitude: number(text[at + 1..].trim_ascii())?,
    };
    place.is_valid().then_some(place)
}

/// About the bytes of memory that a reply takes.
pub(super) fn answer_bytes(answer: &Answer) -> usize {
    size_of::<Answer>()
        + match answer {
            Answer::Bulk(text) => text.len(),
            Answer::Array(all) | Answer::Map(all) => all.iter().map(answer_bytes).sum(),
            _ => 0,
        }
}

impl Cell {
    pub(super) fn truth(is_true: bool) -> Cell {
        Cell::Number(is_true.into())
    }

    /// The value with which steps compute.
    pub(super) fn plain(&self) -> &Cell {
        match self {
            Cell::Matches(both) => &both.0,
            _ => self,
        }
    }

    /// The elements of a list, or else the value itself.
    pub(super) fn elements(&self) -> &[Cell] {
        match self {
            Cell::List(all) => all,
            _ => std::slice::from_ref(self),
        }
    }

    pub(super) fn to_number(&self) -> Option<f64> {
        match self.plain() {
            Cell::Number(value) => Some(*value),
            Cell::Text(text) => number(text),
            _ => None,
        }
    }

    pub(super) fn to_text(&self) -> Vec<u8> {
        match self.plain() {
            Cell::Number(value) => integer(*value)
                .map_or_else(|| general(*value, 12), |it| it.to_string())
                .into(),
            Cell::Text(text) => text.clone(),
            _ => Vec::new(),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self.plain() {
            Cell::Number(value) => *value != 0.0,
            Cell::Text(text) => !text.is_empty(),
            Cell::List(all) => !all.is_empty(),
            _ => false,
        }
    }

    /// About the bytes of memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Cell>()
            + match self {
                Cell::Null | Cell::Number(_) => 0,
                Cell::Text(text) => text.len(),
                Cell::List(all) => all.iter().map(Cell::bytes).sum(),
                Cell::Matches(both) => both.0.bytes() + answer_bytes(&both.1),
            }
    }

    /// Its reply. Unless that `is_typed`, a number is a text.
    pub(super) fn into_answer(self, is_typed: bool) -> Answer {
        match self {
            Cell::Null => Answer::Nil,
            Cell::Number(value) if is_typed => {
                integer(value).map_or(Answer::Double(value), Answer::Integer)
            }
            Cell::Number(_) => Answer::Bulk(self.to_text()),
            Cell::Text(text) => Answer::Bulk(text),
            Cell::List(all) => {
                Answer::Array(all.into_iter().map(|it| it.into_answer(is_typed)).collect())
            }
            Cell::Matches(both) => both.1,
        }
    }

    fn rank(&self) -> u8 {
        match self.plain() {
            Cell::Null => 0,
            Cell::Number(value) => 1 + u8::from(value.is_nan()),
            Cell::Text(_) => 3,
            Cell::List(_) | Cell::Matches(_) => 4,
        }
    }
}

/// The order of two sort keys. A missing one is the last in both directions.
pub(super) fn order(one: Option<&Cell>, other: Option<&Cell>, is_descending: bool) -> Ordering {
    match (one, other) {
        (Some(one), Some(other)) if is_descending => other.cmp(one),
        (Some(one), Some(other)) => one.cmp(other),
        _ => one.is_none().cmp(&other.is_none()),
    }
}

impl Ord for Cell {
    fn cmp(&self, other: &Cell) -> Ordering {
        match (self.plain(), other.plain()) {
            (Cell::Number(one), Cell::Number(other))
                if let Some(order) = one.partial_cmp(other) =>
            {
                order
            }
            (Cell::Text(one), Cell::Text(other)) => one.cmp(other),
            (Cell::List(one), Cell::List(other)) => one.cmp(other),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Cell {
    fn partial_cmp(&self, other: &Cell) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cell {
    fn eq(&self, other: &Cell) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cell {}
