//! The algorithm HeavyKeeper (Gong and others, 2018).
//!
//! A bucket counts one item. Each occurrence of another item lowers that count with the probability `decay ^ count`,
//! and takes the bucket over at zero. A min-heap has the items with the highest counts; ties break as in Redis.

use super::layout::{Draft, FINGERPRINT, HEAD_WORDS, NEXT, POSITION, RANDOM, USED};
use crate::store::modules::sketch::{Checked, Steps, ln};
use crate::store::murmur::hash32;

/// The seed of Redis's fingerprints.
const FINGERPRINT_SEED: u32 = 1919;
/// The steps for changing a bucket or a position of the heap, and for drawing a decay.
const CHANGE_STEPS: usize = 4;

/// The entry of an item that is in the heap.
pub(super) fn find(steps: &Steps, sketch: &Draft<'_>, item: &[u8]) -> Checked<Option<u32>> {
    let fingerprint = hash32(item, FINGERPRINT_SEED);
    let mut number = sketch.get(sketch.shape.chain(fingerprint));
    while number > 0 {
        steps.spend(1 + item.len() / 1024)?;
        let entry = sketch.shape.entry(number);
        if sketch.get(entry + FINGERPRINT) == fingerprint && sketch.item(number) == item {
            return Ok(Some(number));
        }
        number = sketch.get(entry + NEXT);
    }
    Ok(None)
}

/// The estimated count of an item. As in Redis, it is 0 for an item of the heap whose buckets have decayed below the
/// heap's minimum.
pub(super) fn count(steps: &Steps, sketch: &Draft<'_>, item: &[u8]) -> Checked<u32> {
    let least = find(steps, sketch, item)?.map_or(0, |_| sketch.get(sketch.shape.heap(0)));
    let fingerprint = hash32(item, FINGERPRINT_SEED);
    let buckets = sketch
        .shape
        .grid
        .cells(steps, item)?
        .map(|cell| HEAD_WORDS + 2 * cell);
    let most = buckets
        .filter(|&at| sketch.get(at) == fingerprint)
        .map(|at| sketch.get(at + 1))
        .max();
    Ok(most.filter(|it| *it >= least).unwrap_or(0))
}

/// Counts occurrences of an item. Returns the item that it expels from the heap.
pub(super) fn add(
    steps: &Steps,
    sketch: &mut Draft<'_>,
    item: &[u8],
    amount: u32,
) -> Checked<Option<Vec<u8>>> {
    let (shape, fingerprint, mut most) = (sketch.shape, hash32(item, FINGERPRINT_SEED), 0);
    let mut random =
        Random(u64::from(sketch.get(RANDOM)) | u64::from(sketch.get(RANDOM + 1)) << 32);
    for at in shape
        .grid
        .cells(steps, item)?
        .map(|cell| HEAD_WORDS + 2 * cell)
    {
        let (before, is_own) = (sketch.get(at + 1), sketch.get(at) == fingerprint);
        let (foreign, own) = match is_own || before == 0 {
            true => (0, before.saturating_add(amount)),
            false => contest(steps, &mut random, shape.decay, before, amount)?,
        };
        if foreign == 0 && !is_own {
            sketch.set(at, fingerprint);
        }
        if foreign + own != before {
            steps.spend(CHANGE_STEPS)?;
            sketch.set(at + 1, foreign + own);
        }
        most = most.max(own);
    }
    sketch.set(RANDOM, random.0 as u32);
    sketch.set(RANDOM + 1, (random.0 >> 32) as u32);
    if most < sketch.get(shape.heap(0)) {
        return Ok(None);
    }
    if let Some(number) = find(steps, sketch, item)? {
        let position = sketch.get(shape.entry(number) + POSITION);
        return sift_down(steps, sketch, position as usize, most, number).map(|()| None);
    }
    let (number, expelled) = vacate_root(steps, sketch)?;
    let (entry, chain) = (shape.entry(number), shape.chain(fingerprint));
    sketch.set_item(number, item)?;
    sketch.set(entry + FINGERPRINT, fingerprint);
    sketch.set(entry + NEXT, sketch.get(chain));
    sketch.set(chain, number);
    sift_down(steps, sketch, 0, most, number).map(|()| expelled)
}

/// Returns an entry for a new root of the heap, and the item of the former root.
fn vacate_root(steps: &Steps, sketch: &mut Draft<'_>) -> Checked<(u32, Option<Vec<u8>>)> {
    let shape = sketch.shape;
    let number = sketch.get(shape.heap(0) + 1);
    if number == 0 {
        sketch.set(USED, sketch.get(USED).saturating_add(1));
        return Ok((sketch.get(USED), None));
    }
    let mut link = shape.chain(sketch.get(shape.entry(number) + FINGERPRINT));
    while sketch.get(link) != number {
        steps.spend(1)?;
        link = shape.entry(sketch.get(link)) + NEXT;
    }
    sketch.set(link, sketch.get(shape.entry(number) + NEXT));
    Ok((number, Some(sketch.item(number).to_vec())))
}

/// Puts an entry with its count at a position of the heap, or below. It passes an equal count only in its first step.
fn sift_down(
    steps: &Steps,
    sketch: &mut Draft<'_>,
    start: usize,
    count: u32,
    number: u32,
) -> Checked<()> {
    let (shape, mut next) = (sketch.shape, Some(start));
    while let Some(position) = next {
        steps.spend(CHANGE_STEPS)?;
        let children = 2 * position + 1..shape.k.min(2 * position + 3);
        let least = children
            .map(|child| (sketch.get(shape.heap(child)), child))
            .min();
        let rising =
            least.filter(|&(other, _)| other < count || other == count && position == start);
        let (count, number) = rising.map_or((count, number), |(other, child)| {
            (other, sketch.get(shape.heap(child) + 1))
        });
        sketch.set(shape.heap(position), count);
        sketch.set(shape.heap(position) + 1, number);
        if number > 0 {
            sketch.set(shape.entry(number) + POSITION, position as u32);
        }
        next = rising.map(|(_, child)| child);
    }
    Ok(())
}

/// Lets `amount` occurrences decay the `count` of another item. Returns the counts of that item and of the new one,
/// one of which is 0. The occurrence that empties the bucket counts for the new item.
fn contest(
    steps: &Steps,
    random: &mut Random,
    decay: f64,
    mut count: u32,
    mut amount: u32,
) -> Checked<(u32, u32)> {
    if decay == 1.0 {
        return Ok((
            count.saturating_sub(amount),
            amount.saturating_sub(count - 1),
        ));
    }
    while amount > 0 {
        // The occurrences before the next decay have a geometric distribution, so one draw skips them all.
        let (chance, draw) = (power(decay, count), random.fraction());
        if draw >= chance * f64::from(amount) || 1.0 - chance == 1.0 {
            break;
        }
        steps.spend(CHANGE_STEPS)?;
        let skipped = match draw < chance {
            true => 0,
            false => (ln(1.0 - draw) / ln(1.0 - chance)) as u32,
        };
        if skipped >= amount {
            break;
        }
        if count == 1 {
            return Ok((0, amount - skipped));
        }
        (count, amount) = (count - 1, amount - skipped - 1);
    }
    Ok((count, 0))
}

/// Unlike [`f64::powi`], this has the same result on every platform.
fn power(mut base: f64, mut exponent: u32) -> f64 {
    let mut result = 1.0;
    while exponent > 0 {
        if exponent & 1 == 1 {
            result *= base;
        }
        (base, exponent) = (base * base, exponent >> 1);
    }
    result
}

/// SplitMix64. Logged writes depend on its numbers, which a library might change.
struct Random(u64);

impl Random {
    /// The next number from 0 to below 1.
    fn fraction(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ bits >> 31) >> 11) as f64 / (1_u64 << 53) as f64
    }
}
