//! Codes of 8 bits for each dimension, and the bounds of a distance that follow from two of them.
//!
//! A code is the difference of a vector from a *centre*, with a scale of its own. Any centre is correct; one amid the
//! vectors makes the bounds tighter. For the cosine, vectors are normalized first.

use std::sync::Arc;

use super::simd::{LANES, LINE_BYTES, Level};
use super::vector::Space;

/// The squared lengths between which no sum of `f32` overflows or loses its precision.
const SQUARES: (f32, f32) = (1e-24, 1e30);
/// After this is added to a small float, its low bits are the nearest integer.
const ROUNDER: f32 = (3 << 22) as f32;

/// The numbers that belong to a code.
#[derive(Clone, Copy)]
pub(super) struct Scale {
    /// The value of one unit.
    step: f32,
    /// The squared length of the code, in values.
    square: f32,
    /// An upper bound of the Euclidean distance between the code and its vector.
    error: f32,
    /// For the inner product: minus that of the centre and the difference.
    bias: f32,
    /// For the inner product: the inverse of the vector's squared length. Otherwise 1.
    weight: f32,
}

impl Scale {
    /// The scale of a node without a code, which is infinitely far from all others.
    pub(super) const BLANK: Scale = Scale {
        step: 0.0,
        square: f32::INFINITY,
        error: 0.0,
        bias: f32::INFINITY,
        weight: 1.0,
    };
}

/// Why a vector has no code.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Irregular {
    /// All its distances are NaN.
    Undefined,
    /// It is infinite, or too long or too short for a bound.
    Extreme,
}

/// A code that is compared with others.
#[derive(Clone, Copy)]
pub(super) struct Target<'c> {
    pub(super) code: &'c [i8],
    pub(super) scale: Scale,
    /// Whether estimates are inner products. Links never use these, because they are no metric.
    pub(super) is_product: bool,
}

impl Target<'_> {
    /// A number in the order of the distances from other codes. It is never NaN.
    #[inline(always)]
    pub(super) fn estimate(&self, level: Level, code: &[i8], scale: Scale) -> f32 {
        let product = self.scale.step * scale.step * level.dot(self.code, code) as f32;
        match self.is_product {
            true => scale.bias - product,
            false => {
                (self.scale.square + scale.square - 2.0 * product).max(0.0)
                    * scale.weight
                    * self.scale.weight
            }
        }
    }
}

#[inline(always)]
fn fold(one: &[f32], other: &[f32], step: impl Fn(f32, f32, f32) -> f32) -> [f32; LANES] {
    let mut lanes = [0.0; LANES];
    for (one, other) in one
        .as_chunks::<LANES>()
        .0
        .iter()
        .zip(other.as_chunks::<LANES>().0)
    {
        for at in 0..LANES {
            lanes[at] = step(lanes[at], one[at], other[at]);
        }
    }
    // Otherwise the compiler vectorizes for the caller's sum, and not for this loop.
    std::hint::black_box(lanes)
}

fn dot(level: Level, one: &[f32], other: &[f32]) -> f32 {
    level
        .run(
            #[inline(always)]
            || fold(one, other, |sum, a, b| sum + a * b),
        )
        .iter()
        .sum()
}

/// Writes the code of some values, and leaves its errors in them. Returns the value of one unit.
#[inline(always)]
fn quantize(values: &mut [f32], code: &mut [i8]) -> f32 {
    let peak = values
        .iter()
        .fold(0, |peak, it| it.abs().to_bits().max(peak));
    let step = (f32::from_bits(peak) / 127.0).max(1e-18);
    let inverse = step.recip();
    for (value, unit) in values.iter_mut().zip(code) {
        let rounded = *value * inverse + ROUNDER;
        *unit = rounded.to_bits() as i8;
        *value -= (rounded - ROUNDER) * step;
    }
    step
}

/// Computes the codes of a field.
#[derive(Clone)]
pub(super) struct Coder {
    pub(super) space: Space,
    pub(super) is_product: bool,
    is_cosine: bool,
    centre: Arc<[f32]>,
    centre_length: f64,
    /// An upper bound of the relative error of a sum over all dimensions.
    rounding: f32,
}

impl Coder {
    /// The bytes of a code.
    pub(super) fn width(space: &Space) -> usize {
        space.dimensions.next_multiple_of(LINE_BYTES)
    }

    /// A coder whose centre is the median of some vectors.
    pub(super) fn new(space: &Space, sample: &[&[u8]]) -> Coder {
        let mut coder = Coder {
            space: space.clone(),
            is_product: space.metric == "IP",
            is_cosine: space.metric == "COSINE",
            centre: Arc::default(),
            centre_length: 0.0,
            rounding: (space.dimensions / LANES + 2 * LANES) as f32 * f32::EPSILON,
        };
        let sample = Vec::from_iter(sample.iter().filter_map(|it| coder.values(it).ok()));
        let median = |at: usize| {
            let mut all = Vec::from_iter(sample.iter().map(|it| it.0[at]));
            all.sort_unstable_by(f32::total_cmp);
            all.get(all.len() / 2).copied().unwrap_or(0.0)
        };
        coder.centre = (0..Coder::width(space)).map(median).collect();
        coder.centre_length = coder
            .centre
            .iter()
            .map(|&it| f64::from(it).powi(2))
            .sum::<f64>()
            .sqrt();
        coder
    }

    /// Whether the centre of some vectors would halve the errors of their codes.
    pub(super) fn has_drifted(&self, sample: &[&[u8]]) -> bool {
        let errors = |coder: &Coder| -> f32 {
            sample
                .iter()
                .filter_map(|it| Some(coder.encode(it).ok()?.1.error))
                .map(|it| it * it)
                .sum()
        };
        errors(self) > 4.0 * errors(&Coder::new(&self.space, sample))
    }

    /// The padded elements of a vector, and their squared length.
    fn values(&self, vector: &[u8]) -> Result<(Vec<f32>, f32), Irregular> {
        let mut values = vec![0.0; Coder::width(&self.space)];
        self.space.decode(vector, &mut values);
        match dot(self.space.level, &values, &values) {
            square if square.is_nan() => Err(Irregular::Undefined),
            square if square > SQUARES.1 => Err(Irregular::Extreme),
            square if !self.is_cosine => Ok((values, square)),
            _ if vector.iter().all(|&it| it == 0) => Err(Irregular::Undefined),
            square if square < SQUARES.0 => Err(Irregular::Extreme),
            square => {
                let factor = square.sqrt().recip();
                values.iter_mut().for_each(|it| *it *= factor);
                Ok((values, 1.0))
            }
        }
    }

    pub(super) fn encode(&self, vector: &[u8]) -> Result<(Vec<i8>, Scale), Irregular> {
        let ((mut values, whole), level) = (self.values(vector)?, self.space.level);
        values
            .iter_mut()
            .zip(&*self.centre)
            .for_each(|(it, centre)| *it -= centre);
        let (bias, weight) = match self.is_product {
            true => (
                -dot(level, &values, &self.centre),
                whole.max(SQUARES.0).recip(),
            ),
            false => (0.0, 1.0),
        };
        let mut code = vec![0; values.len()];
        let step = level.run(
            #[inline(always)]
            || quantize(&mut values, &mut code),
        );
        let square = step * step * level.dot(&code, &code) as f32;
        // The further terms cover the rounding of an estimate, that of the elements, and underflow.
        let error = dot(level, &values, &values).sqrt()
            + 1e-3 * square.sqrt()
            + f32::EPSILON * whole.sqrt()
            + 1e-15;
        Ok((
            code,
            Scale {
                step,
                square,
                error,
                bias,
                weight,
            },
        ))
    }

    /// The share of the errors that a distance is unlikely to exceed: they have no common direction.
    pub(super) fn likely_share(&self) -> f32 {
        (3.0 / (self.space.dimensions as f32).sqrt()).min(1.0)
    }

    /// A lower bound of the exact distance for a query's estimate. It is certain if the `share` of the errors is 1.
    #[inline]
    pub(super) fn least(&self, estimate: f32, [query, node]: [Scale; 2], share: f32) -> f64 {
        if estimate == f32::INFINITY {
            return f64::INFINITY;
        }
        if self.is_product {
            let lengths = [query, node].map(|it| it.square.sqrt() + it.error);
            let error = share * (query.error * lengths[1] + node.error * lengths[0]);
            let [one, other] = lengths.map(|it| f64::from(it) + self.centre_length);
            let rounding = f64::from(share * self.rounding) * one * other + f64::from(f32::EPSILON);
            let shared = 1.0 - self.centre_length * self.centre_length + f64::from(query.bias);
            return shared + f64::from(estimate - error) - rounding;
        }
        let (length, error) = (estimate.sqrt(), query.error + node.error);
        let certain = (length - error).max(0.0);
        let square = (certain * certain).max(estimate - error * (2.0 * share * length + error));
        f64::from(match self.is_cosine {
            true => square / 2.0 - 4.0 * self.rounding,
            false => square * (1.0 - self.rounding),
        })
    }
}
