//! Unions, intersections and differences of sets and sorted sets.

use crate::wire::request::Args;

/// A combination of sets or sorted sets.
#[derive(Debug, Clone)]
pub struct Combine<'a> {
    /// How they are combined.
    pub operator: SetOperator,
    /// Whether the result is a sorted set. Its sources may be sets, whose members then have the score 1.
    pub is_sorted: bool,
    /// Their keys.
    pub sources: Args<'a>,
    /// A factor for the scores of each source; 1 for those without one.
    pub weights: Vec<f64>,
    /// The score of a member that several sources have.
    pub aggregate: Aggregate,
    /// What is done with the result.
    pub answer: CombineAnswer<'a>,
}

/// See [`Combine`].
#[expect(missing_docs, reason = "the names say it")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Intersection,
    /// The members of the first source that no other one has.
    Difference,
}

/// The options of AGGREGATE.
#[expect(missing_docs, reason = "the names are Redis's")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights, whatever the scores are.
    Count,
}

impl Aggregate {
    /// The score of a member that two sources have.
    pub fn of(self, a: f64, b: f64) -> f64 {
        match self {
            // The sum of both infinities is 0, as in Redis.
            Aggregate::Sum | Aggregate::Count if (a + b).is_nan() => 0.0,
            Aggregate::Sum | Aggregate::Count => a + b,
            Aggregate::Min => a.min(b),
            Aggregate::Max => a.max(b),
        }
    }
}

/// What is done with a combination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CombineAnswer<'a> {
    /// The reply is its elements.
    Elements {
        /// WITHSCORES.
        with_scores: bool,
    },
    /// The reply is their number.
    Count {
        /// At most this number.
        limit: usize,
    },
    /// It replaces a key; the reply is the number of elements.
    Store {
        /// That key.
        to: &'a [u8],
    },
}
