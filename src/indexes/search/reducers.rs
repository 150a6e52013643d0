//! The functions of `REDUCE`. All are exact, also those that Redis approximates.

use std::collections::BTreeSet;

use twox_hash::XxHash3_64;

use super::cell::{self, Cell};
use super::error::{Error, Result, shown};
use super::expression::Resolve;
use super::loading::bare;
use super::words::{Words, keyword};

const SAMPLE_MAX: usize = 1_000;

/// A function, and what it has seen of one group.
#[derive(Clone)]
enum State {
    Count,
    /// A value that each number changes, and the result for it and their count.
    Fold(f64, fn(f64, f64) -> f64, fn(f64, f64) -> f64),
    /// Welford's mean, and sum of squared deviations.
    Deviation(f64, f64),
    Quantile(f64, Vec<f64>),
    Distinct(BTreeSet<Cell>),
    List(BTreeSet<Cell>),
    /// The column to sort by and whether it descends; the sort key and the value so far.
    First(Option<(usize, bool)>, Box<[Option<Cell>; 2]>),
    Sample(usize, Vec<Cell>),
}

#[derive(Clone)]
pub(super) struct Reducer {
    column: usize,
    /// The values so far.
    count: usize,
    state: State,
}

impl Reducer {
    pub(super) fn parse(
        function: &[u8],
        mut words: Words<'_>,
        resolve: Resolve<'_>,
    ) -> Result<Reducer> {
        let name = &keyword(function)[..];
        let argument = (name != "COUNT").then(|| words.word(name));
        let state = match name {
            "COUNT" => State::Count,
            "SUM" => State::Fold(
                0.0,
                |sum, it| sum + it,
                |sum, count| if count > 0.0 { sum } else { f64::NAN },
            ),
            "AVG" => State::Fold(0.0, |sum, it| sum + it, |sum, count| sum / count),
            "MIN" => State::Fold(f64::INFINITY, f64::min, |it, _| it),
            "MAX" => State::Fold(f64::NEG_INFINITY, f64::max, |it, _| it),
            "STDDEV" => State::Deviation(0.0, 0.0),
            "QUANTILE" => State::Quantile(words.within(name, 0.0..=1.0)?, Vec::new()),
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => State::Distinct(BTreeSet::new()),
            "TOLIST" => State::List(BTreeSet::new()),
            "FIRST_VALUE" => {
                let by = words.after("BY")?.map(|it| resolve(bare(it))).transpose()?;
                State::First(
                    by.map(|it| (it, !words.has("ASC") && words.has("DESC"))),
                    Box::default(),
                )
            }
            "RANDOM_SAMPLE" => State::Sample(words.within(name, ..=SAMPLE_MAX)?, Vec::new()),
            _ => {
                return Err(Error::new(
                    "REDUCER_NOT_FOUND",
                    format_args!("No such reducer: {}", shown(function)),
                ));
            }
        };
        if name == "QUANTILE" && !words.0.is_empty() {
            words.within("the resolution of QUANTILE", 1..=SAMPLE_MAX)?;
        }
        let column = argument.map_or(Ok(0), |it| resolve(bare(it?)))?;
        words.end().and(Ok(Reducer {
            column,
            count: 0,
            state,
        }))
    }

    /// Adds a row. Returns about the bytes by which it has grown.
    pub(super) fn add(&mut self, row: &[Option<Cell>]) -> usize {
        let cell = |at: usize| row.get(at)?.as_ref().filter(|it| **it != Cell::Null);
        let size = |cells: &[Option<Cell>]| cells.iter().flatten().map(Cell::bytes).sum::<usize>();
        let insert = |all: &mut BTreeSet<Cell>, it: &Cell| {
            if all.insert(it.clone()) {
                2 * it.bytes()
            } else {
                0
            }
        };
        let mut bytes = 0;
        match (&mut self.state, cell(self.column)) {
            (State::Count, _) => {}
            (State::First(by, first), value) => {
                let key = by.and_then(|it| cell(it.0));
                if self.count == 0
                    || by.is_some_and(|it| cell::order(key, first[0].as_ref(), it.1).is_lt())
                {
                    let old = std::mem::replace(&mut **first, [key.cloned(), value.cloned()]);
                    bytes = size(&**first).saturating_sub(size(&old));
                }
            }
            (_, None) => return 0,
            (State::Distinct(all), Some(value)) => bytes = insert(all, value),
            (State::List(all), Some(value)) => {
                bytes = value.elements().iter().map(|it| insert(all, it)).sum();
            }
            (State::Sample(most, all), Some(value)) => {
                // Each replica draws the same sample.
                let random = XxHash3_64::oneshot_with_seed(self.count as u64, &value.to_text());
                let at = if all.len() < *most {
                    all.len()
                } else {
                    (random % (self.count as u64 + 1)) as usize
                };
                if at < *most {
                    all.splice(at..all.len().min(at + 1), [value.clone()]);
                    bytes = value.bytes();
                }
            }
            (_, Some(value)) => {
                return value
                    .elements()
                    .iter()
                    .filter_map(Cell::to_number)
                    .map(|it| self.add_number(it))
                    .sum();
            }
        }
        self.count += 1;
        bytes
    }

    fn add_number(&mut self, number: f64) -> usize {
        self.count += 1;
        match &mut self.state {
            State::Fold(value, next, _) => *value = next(*value, number),
            State::Deviation(mean, squares) => {
                let distance = number - *mean;
                *mean += distance / self.count as f64;
                *squares += distance * (number - *mean);
            }
            State::Quantile(_, all) => {
                all.push(number);
                return 2 * size_of::<f64>();
            }
            _ => unreachable!("the function takes any value"),
        }
        0
    }

    pub(super) fn finish(self) -> Cell {
        let count = self.count as f64;
        match self.state {
            State::Count => Cell::Number(count),
            State::Fold(value, _, result) => Cell::Number(result(value, count)),
            State::Deviation(_, squares) => Cell::Number((squares / (count - 1.0).max(1.0)).sqrt()),
            State::Quantile(share, mut all) => {
                all.sort_unstable_by(f64::total_cmp);
                Cell::Number(
                    all.get(((share * count).ceil() as usize).saturating_sub(1))
                        .copied()
                        .unwrap_or(f64::NAN),
                )
            }
            State::Distinct(all) => Cell::Number(all.len() as f64),
            State::List(all) => Cell::List(all.into_iter().collect()),
            State::First(_, mut first) => first[1].take().unwrap_or(Cell::Null),
            State::Sample(_, all) => Cell::List(all),
        }
    }
}
