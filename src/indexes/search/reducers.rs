//! The functions of `REDUCE`. All are exact, also those that Redis approximates.
//!
//! Of equal values, that of the first row counts. A state has the key of that row, so that parties can be merged.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

use super::cell::{self, Cell};
use super::error::{Error, MALFORMED, Result, shown};
use super::expression::Resolve;
use super::limits::Allowance;
use super::loading::bare;
use super::words::{Words, keyword};
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded, unknown};

const SAMPLE_MAX: usize = 1_000;

#[derive(Clone, Copy)]
enum Function {
    Count,
    /// The first value, its change by a number, and the result for it and the count of numbers.
    Fold(f64, fn(f64, f64) -> f64, fn(f64, f64) -> f64),
    Deviation,
    Quantile(f64),
    Distinct,
    List,
    /// The column to sort by, and whether it descends.
    First(Option<usize>, bool),
    Sample(usize),
}

/// What a function has seen of one group.
enum State {
    /// A count, and the value of a fold.
    Folded(usize, f64),
    /// A count, the mean, and the sum of squared deviations.
    Moments(usize, f64, f64),
    Numbers(Vec<f64>),
    Distinct(BTreeSet<Cell>),
    List(BTreeMap<Cell, Key>),
    /// The key of the first row so far, its sort key and its value.
    First(Option<Key>, Option<Cell>, Option<Cell>),
    /// A count, and the values of the rows with the least hashes.
    Sample(usize, BTreeMap<u64, Cell>),
}
encoded!(enum State, "the state of a reducer" {
    0 => Folded(count, value),
    1 => Moments(count, mean, squares),
    2 => Numbers(all),
    3 => Distinct(all),
    4 => List(all),
    5 => First(key, by, value),
    6 => Sample(count, all),
});

/// The key of a row, which is empty for a group, and its cells.
type Input<'r> = (&'r [u8], &'r [Option<Cell>]);

pub(super) struct Reducer {
    column: usize,
    function: Function,
}

impl Reducer {
    pub(super) fn parse(
        function: &[u8],
        mut words: Words<'_>,
        resolve: Resolve<'_>,
    ) -> Result<Reducer> {
        let name = &keyword(function)[..];
        let argument = (name != "COUNT").then(|| words.word(name));
        let function = match name {
            "COUNT" => Function::Count,
            "SUM" => Function::Fold(
                0.0,
                |sum, it| sum + it,
                |sum, count| if count > 0.0 { sum } else { f64::NAN },
            ),
            "AVG" => Function::Fold(0.0, |sum, it| sum + it, |sum, count| sum / count),
            "MIN" => Function::Fold(f64::INFINITY, f64::min, |it, _| it),
            "MAX" => Function::Fold(f64::NEG_INFINITY, f64::max, |it, _| it),
            "STDDEV" => Function::Deviation,
            "QUANTILE" => Function::Quantile(words.within(name, 0.0..=1.0)?),
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::Distinct,
            "TOLIST" => Function::List,
            "FIRST_VALUE" => {
                let by = words.after("BY")?.map(|it| resolve(bare(it))).transpose()?;
                Function::First(by, by.is_some() && !words.has("ASC") && words.has("DESC"))
            }
            "RANDOM_SAMPLE" => Function::Sample(words.within(name, ..=SAMPLE_MAX)?),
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
        words.end().and(Ok(Reducer { column, function }))
    }

    fn start(&self) -> State {
        match self.function {
            Function::Count => State::Folded(0, 0.0),
            Function::Fold(first, ..) => State::Folded(0, first),
            Function::Deviation => State::Moments(0, 0.0, 0.0),
            Function::Quantile(_) => State::Numbers(Vec::new()),
            Function::Distinct => State::Distinct(BTreeSet::new()),
            Function::List => State::List(BTreeMap::new()),
            Function::First(..) => State::First(None, None, None),
            Function::Sample(_) => State::Sample(0, BTreeMap::new()),
        }
    }

    /// Adds a row. Returns about the bytes by which the state has grown.
    fn add(&self, state: &mut State, (key, row): Input<'_>) -> usize {
        let cell = |at: usize| row.get(at)?.as_ref().filter(|it| **it != Cell::Null);
        let size = |cell: Option<&Cell>| cell.map_or(0, Cell::bytes);
        let (value, mut bytes) = (cell(self.column), 0);
        let elements = value.map_or(&[][..], Cell::elements);
        let numbers = elements.iter().filter_map(Cell::to_number);
        match (self.function, state, value) {
            (Function::Count, State::Folded(count, _), _) => *count += 1,
            (Function::First(column, is_descending), State::First(first, least, kept), _) => {
                let by = column.and_then(cell);
                if first.is_none() || cell::order(by, least.as_ref(), is_descending).is_lt() {
                    let old = first.as_ref().map_or(0, |it| it.len())
                        + size(least.as_ref())
                        + size(kept.as_ref());
                    bytes = (key.len() + size(by) + size(value)).saturating_sub(old);
                    (*first, *least, *kept) = (Some(key.into()), by.cloned(), value.cloned());
                }
            }
            (_, _, None) => {}
            (Function::Fold(_, next, _), State::Folded(count, value), _) => {
                numbers.for_each(|it| (*count, *value) = (*count + 1, next(*value, it)));
            }
            (_, State::Moments(count, mean, squares), _) => {
                numbers.for_each(|it| add_moments((count, mean, squares), (1, it, 0.0)));
            }
            (_, State::Numbers(all), _) => {
                all.extend(numbers.inspect(|_| bytes += 2 * size_of::<f64>()));
            }
            (_, State::Distinct(all), Some(value)) => {
                bytes = usize::from(all.insert(value.clone())) * 2 * value.bytes();
            }
            (_, State::List(all), _) => {
                for value in elements {
                    all.entry(value.clone()).or_insert_with(|| {
                        bytes += 2 * value.bytes() + key.len();
                        key.into()
                    });
                }
            }
            (Function::Sample(most), State::Sample(count, all), Some(value)) => {
                // Each replica draws the same sample.
                *count += usize::from(key.is_empty());
                all.insert(
                    XxHash3_64::oneshot_with_seed(*count as u64, key),
                    value.clone(),
                );
                let dropped = if all.len() > most {
                    all.pop_last()
                } else {
                    None
                };
                bytes = 2 * value
                    .bytes()
                    .saturating_sub(dropped.map_or(0, |it| it.1.bytes()));
            }
            _ => unreachable!("a state has the kind of its function"),
        }
        bytes
    }

    /// Adds the state of another party.
    fn merge(&self, state: &mut State, other: State) -> Result<()> {
        match (self.function, state, other) {
            (function, State::Folded(count, value), State::Folded(more, other)) => {
                *count = count.saturating_add(more);
                if let Function::Fold(_, next, _) = function {
                    *value = next(*value, other);
                }
            }
            (_, State::Moments(count, mean, squares), State::Moments(more, other, of_other)) => {
                add_moments((count, mean, squares), (more, other, of_other));
            }
            (_, State::Numbers(all), State::Numbers(other)) => all.extend(other),
            (_, State::Distinct(all), State::Distinct(other)) => all.extend(other),
            (_, State::List(all), State::List(other)) => {
                for (value, key) in other {
                    let earlier = all.remove_entry(&value).filter(|it| it.1 < key);
                    all.extend([earlier.unwrap_or((value, key))]);
                }
            }
            (
                Function::First(_, is_descending),
                State::First(first, least, kept),
                State::First(key, by, value),
            ) => {
                let order = cell::order(by.as_ref(), least.as_ref(), is_descending);
                if first.is_none() || order.then_with(|| key.cmp(first)).is_lt() {
                    (*first, *least, *kept) = (key, by, value);
                }
            }
            (Function::Sample(most), State::Sample(_, all), State::Sample(_, other)) => {
                all.extend(other);
                while all.len() > most {
                    all.pop_last();
                }
            }
            _ => return Err(MALFORMED),
        }
        Ok(())
    }

    fn finish(&self, state: State) -> Cell {
        Cell::Number(match (self.function, state) {
            (Function::Fold(.., result), State::Folded(count, value)) => {
                result(value, count as f64)
            }
            (_, State::Folded(count, _)) => count as f64,
            (_, State::Moments(count, _, squares)) => {
                (squares / (count as f64 - 1.0).max(1.0)).sqrt()
            }
            (Function::Quantile(share), State::Numbers(mut all)) => {
                all.sort_unstable_by(f64::total_cmp);
                let rank = (share * all.len() as f64).ceil() as usize;
                all.get(rank.saturating_sub(1)).copied().unwrap_or(f64::NAN)
            }
            (_, State::Numbers(_)) => unreachable!("a state has the kind of its function"),
            (_, State::Distinct(all)) => all.len() as f64,
            (_, State::List(all)) => return Cell::List(all.into_keys().collect()),
            (_, State::First(.., value)) => return value.unwrap_or(Cell::Null),
            (_, State::Sample(_, all)) => return Cell::List(all.into_values().collect()),
        })
    }
}

/// Welford's update, for any count of further numbers.
fn add_moments((count, mean, squares): (&mut usize, &mut f64, &mut f64), other: (usize, f64, f64)) {
    if other.0 > 0 {
        *count = count.saturating_add(other.0);
        let distance = (other.1 - *mean) * other.0 as f64;
        *mean = if *count == other.0 {
            other.1
        } else {
            *mean + distance / *count as f64
        };
        *squares += other.2 + distance * (other.1 - *mean);
    }
}

/// The groups of one `GROUPBY`.
#[derive(Default)]
pub(super) struct Groups {
    /// By their values: the key of the first row, and a state for each reducer.
    all: BTreeMap<Vec<Cell>, (Key, Vec<State>)>,
}
encoded!(struct Groups { all });

impl Groups {
    /// Adds a row to the group with these values.
    pub(super) fn add(
        &mut self,
        reducers: &[Reducer],
        values: Vec<Cell>,
        row: Input<'_>,
        allowance: &Allowance<'_>,
    ) -> Result<()> {
        let mut bytes = 0;
        let (_, states) = self.all.entry(values).or_insert_with_key(|values| {
            bytes = (2 + reducers.len()) * size_of::<State>()
                + row.0.len()
                + values.iter().map(Cell::bytes).sum::<usize>();
            (row.0.into(), reducers.iter().map(Reducer::start).collect())
        });
        allowance.keep(bytes)?;
        reducers
            .iter()
            .zip(states)
            .try_for_each(|(it, state)| allowance.keep(it.add(state, row)))
    }

    /// Adds the groups of another party.
    pub(super) fn merge(&mut self, reducers: &[Reducer], other: Groups) -> Result<()> {
        for (values, (key, others)) in other.all {
            if others.len() != reducers.len() {
                return Err(MALFORMED);
            }
            let (values, (key, mut states)) = match self.all.remove_entry(&values) {
                Some(earlier) if earlier.1.0 < key => earlier,
                Some((_, (_, states))) => (values, (key, states)),
                None => (values, (key, reducers.iter().map(Reducer::start).collect())),
            };
            for ((reducer, state), other) in reducers.iter().zip(&mut states).zip(others) {
                reducer.merge(state, other)?;
            }
            self.all.insert(values, (key, states));
        }
        Ok(())
    }

    /// The cells of each group, in the order of their values.
    pub(super) fn finish(self, reducers: &[Reducer]) -> impl Iterator<Item = Vec<Option<Cell>>> {
        self.all.into_iter().map(|(values, (_, states))| {
            let results = reducers
                .iter()
                .zip(states)
                .map(|(it, state)| it.finish(state));
            values.into_iter().chain(results).map(Some).collect()
        })
    }
}
