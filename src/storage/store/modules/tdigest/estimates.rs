//! The distribution that a t-digest estimates.
//!
//! A centroid of one observation occupies one whole rank. Any other has its mean at the middle of its ranks. Values
//! between centroids are interpolated.

use super::digest::{Centroid, Digest, between};

/// A value, and the ranks at which the estimate is exactly that value.
#[derive(Clone, Copy)]
struct Knot {
    value: f64,
    from: f64,
    to: f64,
    /// The number of observations before its centroid.
    before: f64,
}

/// The estimated value of each rank. Without observations, values and fractions are NaN.
pub(super) struct Curve {
    knots: Vec<Knot>,
    total: f64,
}

impl Curve {
    /// The curve of a compressed digest.
    pub(super) fn of(digest: &Digest) -> Curve {
        let Digest { head, centroids } = digest;
        let single = |value, before| Knot {
            value,
            from: before,
            to: before + 1.0,
            before,
        };
        let (mut knots, mut before) = (Vec::with_capacity(centroids.len() + 2), 0.0);
        if centroids.first().is_some_and(|it| it.weight > 1) {
            knots.push(single(head.min, 0.0));
        }
        for &Centroid { mean, weight } in centroids {
            let middle = before + weight as f64 / 2.0;
            knots.push(match weight {
                1 => single(mean, before),
                _ => Knot {
                    value: mean,
                    from: middle,
                    to: middle,
                    before,
                },
            });
            before += weight as f64;
        }
        if centroids.last().is_some_and(|it| it.weight > 1) {
            knots.push(single(head.max, before - 1.0));
        }
        Curve {
            knots,
            total: before,
        }
    }

    /// The knots before and at a position.
    fn around(&self, at: usize) -> (Option<Knot>, Option<Knot>) {
        (
            self.knots[..at].last().copied(),
            self.knots.get(at).copied(),
        )
    }

    /// The value below which a fraction of the observations is.
    pub(super) fn quantile(&self, fraction: f64) -> f64 {
        let rank = fraction * self.total;
        match self.around(self.knots.partition_point(|it| it.from <= rank)) {
            (Some(low), Some(high)) if rank > low.to => {
                let (past, ahead) = (rank - low.to, high.from - rank);
                match (low.value * ahead + high.value * past) / (past + ahead) {
                    value if value.is_finite() => value.clamp(low.value, high.value),
                    _ => between(low.value, high.value, past / (past + ahead)),
                }
            }
            (low, _) => low.map_or(f64::NAN, |it| it.value),
        }
    }

    /// The fraction of the observations below a value. Those that equal it count half.
    pub(super) fn fraction_below(&self, value: f64) -> f64 {
        let rank = match self.around(self.knots.partition_point(|it| it.value < value)) {
            (_, Some(equal)) if equal.value == value => {
                let (_, next) = self.around(self.knots.partition_point(|it| it.value <= value));
                equal
                    .before
                    .midpoint(next.map_or(self.total, |it| it.before))
            }
            (Some(low), Some(high)) => {
                let (ranks, span) = (high.from - low.to, high.value - low.value);
                low.to
                    + match (ranks * span).is_finite() {
                        true => ranks * (value - low.value) / span,
                        false => {
                            ranks * (value.midpoint(-low.value) / high.value.midpoint(-low.value))
                        }
                    }
            }
            (None, _) => 0.0,
            (_, None) => self.total,
        };
        rank / self.total
    }
}

/// The mean of the observations between two quantiles of a compressed digest; NaN if there are none.
pub(super) fn trimmed_mean(digest: &Digest, low: f64, high: f64) -> f64 {
    let total = digest.head.weight as f64;
    let (from, to) = ((total * low).floor(), (total * high).ceil());
    let (mut before, mut sum, mut shares) = (0.0, 0.0, 0.0);
    for &Centroid { mean, weight } in &digest.centroids {
        let after = before + weight as f64;
        let within = (to.min(after) - from.max(before)).max(0.0);
        sum += mean * within;
        shares += mean * (within / (to - from));
        before = after;
    }
    // The sum is more exact, but may overflow.
    if sum.is_finite() {
        sum / (to - from)
    } else {
        shares
    }
}
