//! Sums of cells whose notation is not known yet.

use crate::values::{self, Notation};

const NOTATIONS: [Notation; 2] = [Notation::Point, Notation::Comma];

/// The value of a cell in each of the [`NOTATIONS`].
pub fn values(cell: &str) -> [Option<f64>; 2] {
    NOTATIONS.map(|notation| values::number(cell.trim(), notation)?.text.parse().ok())
}

/// The sum of a column in each of the [`NOTATIONS`].
#[derive(Default, Clone)]
pub struct Sum {
    pub totals: [f64; 2],
    /// The cells that are not zero.
    pub terms: u64,
}

impl Sum {
    /// Adds a cell, unless it is no number.
    pub fn add(&mut self, cell: &str) {
        let values = values(cell).map(Option::unwrap_or_default);
        self.totals = [0, 1].map(|at| self.totals[at] + values[at]);
        self.terms += u64::from(values != [0.0; 2]);
    }

    /// Whether a cell has this sum in one of the notations, apart from rounding.
    pub fn equals(&self, cell: &str) -> bool {
        let mut pairs = self.totals.iter().zip(values(cell));
        pairs.any(|(sum, total)| total.is_some_and(|it| (it - sum).abs() <= sum.abs() / 1000.0))
    }
}
