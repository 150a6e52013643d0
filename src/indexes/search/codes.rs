//! Codes of 8 bits for each dimension, and the bounds of a distance that follow from two of them.
//!
//! A code is the difference of a vector from a *centre*, with a scale of its own. Any centre is correct; one amid the
//! vectors makes the bounds tighter. For the cosine, vectors are normalized first.
//!
//! An element of a code is `16 * high + low - ZERO`. A stored code has all high digits, and then all low ones. Memory
//! bounds the speed of a walk, and the first half shows for most nodes that they are too far.

use std::sync::Arc;

use super::simd::{LANES, LINE_BYTES, Level};
use super::vector::Space;

/// The squared lengths between which no sum of `f32` overflows or loses its precision.
const SQUARES: (f32, f32) = (1e-24, 1e30);
/// After this is added to a small float, its low bits are the nearest integer.
const ROUNDER: f32 = (3 << 22) as f32;
/// The digits of zero, amid the values of its high digit, and the greatest element.
pub(super) const ZERO: u8 = 0x88;
const PEAK: f32 = (u8::MAX - ZERO) as f32;
/// Twice the standard deviation of a low digit.
const LOW_SPREAD: f32 = 9.2;
/// With a greater share, a few elements dominate a code, and its low digits are the other elements, not noise.
const LOW_SHARE_MAX: f32 = 0.05;
/// Two vectors count as equally long if their lengths differ by at most this share of their distance.
const LENGTH_SHARE_MAX: f32 = 0.05;
/// The words of a cache line, and a word whose bytes are 1.
const LINE_WORDS: usize = LINE_BYTES / 8;
const EACH_BYTE: u64 = u64::MAX / 255;

/// The numbers that belong to a code. They are in one cache line.
#[derive(Clone, Copy)]
#[repr(align(32))]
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
    /// The share of the low digits in `square`, or 0.
    low_share: f32,
    /// The sum of the elements.
    sum: i32,
}

impl Scale {
    /// The scale of a node without a code, which is infinitely far from all others.
    pub(super) const BLANK: Scale = Scale {
        step: 0.0,
        square: f32::INFINITY,
        error: 0.0,
        bias: f32::INFINITY,
        weight: 1.0,
        low_share: 0.0,
        sum: 0,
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

/// The stored code whose elements have these digits.
fn split(digits: &[u8]) -> Vec<u8> {
    let (mut code, mask) = (vec![0; digits.len()], 15 * EACH_BYTE);
    let (digits, words) = (digits.as_chunks().0, code.as_chunks_mut().0);
    let half = words.len() / 2;
    for at in 0..half {
        let first = at + at / LINE_WORDS * LINE_WORDS;
        let [one, other] = [first, first + LINE_WORDS].map(|it| u64::from_le_bytes(digits[it]));
        words[at] = (one >> 4 & mask | other & !mask).to_le_bytes();
        words[half + at] = (one & mask | (other & mask) << 4).to_le_bytes();
    }
    code
}

/// The elements of a stored code, as signed bytes.
#[inline(always)]
fn join(code: &[u8], elements: &mut [u8]) {
    let (high, low) = code
        .as_chunks::<8>()
        .0
        .as_chunks::<LINE_WORDS>()
        .0
        .split_at(code.len() / LINE_BYTES / 2);
    let lines = elements
        .as_chunks_mut()
        .0
        .as_chunks_mut::<{ 2 * LINE_WORDS }>()
        .0;
    // No byte borrows from the next one.
    let signed =
        |digits: u64| (digits.wrapping_sub(8 * EACH_BYTE) ^ (0x80 * EACH_BYTE)).to_le_bytes();
    let mask = 15 * EACH_BYTE;
    for ((&high, &low), out) in high.iter().zip(low).zip(lines) {
        for at in 0..LINE_WORDS {
            let (high, low) = (u64::from_le_bytes(high[at]), u64::from_le_bytes(low[at]));
            out[at] = signed((high & mask) << 4 | low & mask);
            out[at + LINE_WORDS] = signed(high & !mask | low >> 4 & mask);
        }
    }
}

/// A code that is compared with others.
pub(super) struct Target {
    level: Level,
    elements: Vec<u8>,
    pub(super) scale: Scale,
    /// Whether estimates are inner products. Links never use these, because they are no metric.
    is_product: bool,
}

impl Target {
    pub(super) fn new(level: Level, code: &[u8], scale: Scale) -> Target {
        let mut elements = vec![0; code.len()];
        level.run(
            #[inline(always)]
            || join(code, &mut elements),
        );
        Target {
            level,
            elements,
            scale,
            is_product: false,
        }
    }

    /// The inner product with half of a stored code, in the units of its digits.
    #[inline(always)]
    fn dot(&self, digits: &[u8]) -> i32 {
        self.level.dot(&self.elements, digits) - 8 * self.scale.sum
    }

    /// A number in the order of the distances from other codes. It is never NaN.
    #[inline(always)]
    pub(super) fn estimate(&self, code: &[u8], scale: Scale) -> f32 {
        let (high, low) = code.split_at(code.len() / 2);
        self.distance(
            self.scale.step * scale.step * (16 * self.dot(high) + self.dot(low)) as f32,
            scale,
        )
    }

    /// A likely lower bound of the estimate, from the high digits alone. The low digits may point in the direction of
    /// their own code, but hardly in that of its difference from the target.
    #[inline(always)]
    pub(super) fn guess(&self, high: &[u8], scale: Scale) -> f32 {
        if scale.low_share > LOW_SHARE_MAX {
            return f32::NEG_INFINITY;
        }
        let (own, square) = (self.scale, scale.square.min(f32::MAX / 2.0));
        let product = own.step * scale.step * (16 * self.dot(high)) as f32
            + scale.low_share * square.max(own.square);
        let difference = (own.square + square - 2.0 * product).max(0.0).sqrt();
        // The mean of a low digit is half a unit below that of zero.
        let offset = (scale.step * scale.sum as f32 - own.step * own.sum as f32).max(0.0) / 2.0;
        self.distance(
            product + scale.step * (LOW_SPREAD * difference + offset),
            scale,
        )
    }

    #[inline(always)]
    fn distance(&self, product: f32, scale: Scale) -> f32 {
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

/// Writes the digits of some values, and leaves their errors. Returns the value of one unit, and the sum of the units.
#[inline(always)]
fn quantize(values: &mut [f32], code: &mut [u8]) -> (f32, i32) {
    let peak = values
        .iter()
        .fold(0, |peak, it| it.abs().to_bits().max(peak));
    let step = (f32::from_bits(peak) / PEAK).max(1e-18);
    let (inverse, mut sum) = (step.recip(), 0);
    for (value, unit) in values.iter_mut().zip(code) {
        let rounded = *value * inverse + ROUNDER;
        *unit = (rounded.to_bits() as u8).wrapping_add(ZERO);
        sum += i32::from(rounded.to_bits() as i8);
        *value -= (rounded - ROUNDER) * step;
    }
    (step, sum)
}

/// Computes the codes of a field.
#[derive(Clone)]
pub(super) struct Coder {
    pub(super) space: Space,
    is_product: bool,
    is_cosine: bool,
    /// For the inner product of vectors with unequal lengths: the nearest ones are outliers, to which few links lead.
    pub(super) prefers_outliers: bool,
    centre: Arc<[f32]>,
    centre_length: f64,
    /// An upper bound of the relative error of a sum over all dimensions.
    rounding: f32,
}

impl Coder {
    /// The bytes of a code.
    pub(super) fn width(space: &Space) -> usize {
        space.dimensions.next_multiple_of(2 * LINE_BYTES)
    }

    /// A coder whose centre is the median of some vectors.
    pub(super) fn new(space: &Space, sample: &[&[u8]]) -> Coder {
        let mut coder = Coder {
            space: space.clone(),
            is_product: space.metric == "IP",
            is_cosine: space.metric == "COSINE",
            prefers_outliers: false,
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
        coder.prefers_outliers = coder.is_product
            && sample.iter().any(|(values, square)| {
                let (first, first_square) = &sample[0];
                let gap: f32 = values
                    .iter()
                    .zip(first)
                    .map(|(a, b)| (a - b) * (a - b))
                    .sum();
                (square.sqrt() - first_square.sqrt()).abs() > LENGTH_SHARE_MAX * gap.sqrt()
            });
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

    pub(super) fn encode(&self, vector: &[u8]) -> Result<(Vec<u8>, Scale), Irregular> {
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
        let mut digits = vec![0; values.len()];
        let (step, sum) = level.run(
            #[inline(always)]
            || quantize(&mut values, &mut digits),
        );
        let code = split(&digits);
        let own = Target::new(
            level,
            &code,
            Scale {
                sum,
                ..Scale::BLANK
            },
        );
        let (high, low) = code.split_at(code.len() / 2);
        let low = own.dot(low);
        let units = (16 * own.dot(high) + low) as f32;
        let square = step * step * units;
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
                low_share: low.max(0) as f32 / units.max(1.0),
                sum,
            },
        ))
    }

    /// The target for the vector of a query.
    pub(super) fn query(&self, vector: &[u8]) -> Result<Target, Irregular> {
        let (code, scale) = self.encode(vector)?;
        Ok(Target {
            is_product: self.is_product,
            ..Target::new(self.space.level, &code, scale)
        })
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
