//! The merging t-digest (Dunning and Ertl, 2019), with the capacity and the scale of Redis.
//!
//! ```text
//! 64-bit little-endian words:
//!   head:       compression, minimum, maximum, merged centroids, their weight, total weight, compressions so far
//!   centroids:  mean, weight; first the merged ones in ascending order, then those that were added since
//! ```
//!
//! All arithmetic is exactly rounded, and the sort is stable, so replicas compute the same bits.

use std::f64::consts::TAU;

use crate::store::modules::sketch::{Checked, MALFORMED, Steps, ln, long_word};

pub(super) const HEAD_BYTES: usize = 56;
pub(super) const CENTROID_BYTES: usize = 16;
const COMPRESSION_MAX: u64 = 100_000;
/// The most observations. A dump has weights as doubles, which are exact up to here.
const WEIGHT_MAX: u64 = 1 << 53;
const OVERFLOW: &str = "ERR T-Digest: overflow detected";

/// Neighbouring observations: their mean and their number.
#[derive(Clone, Copy)]
pub(super) struct Centroid {
    pub(super) mean: f64,
    pub(super) weight: u64,
}

impl Centroid {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.mean.to_le_bytes());
        out.extend(self.weight.to_le_bytes());
    }

    /// Takes over the observations of the next centroid.
    fn absorb(&mut self, next: Centroid) {
        self.weight += next.weight;
        let (part, whole) = (next.weight as f64, self.weight as f64);
        self.mean = match self.mean + (next.mean - self.mean) * part / whole {
            mean if mean <= next.mean => mean,
            _ => between(self.mean, next.mean, part / whole),
        };
    }
}

/// The value at a fraction of the way from `low` to `high`, also if their distance overflows.
pub(super) fn between(low: f64, high: f64, fraction: f64) -> f64 {
    (low * (1.0 - fraction) + high * fraction).clamp(low, high)
}

/// A t-digest without its centroids.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) compression: u64,
    pub(super) min: f64,
    pub(super) max: f64,
    pub(super) merged: usize,
    pub(super) merged_weight: u64,
    pub(super) weight: u64,
    pub(super) compressions: u64,
}

impl Head {
    /// The head of an empty digest.
    pub(super) fn new(compression: u64) -> Checked<Head> {
        if !(1..=COMPRESSION_MAX).contains(&compression) {
            return Err("ERR T-Digest: the compression is at most 100000");
        }
        Ok(Head {
            compression,
            min: f64::MAX,
            max: f64::MIN,
            merged: 0,
            merged_weight: 0,
            weight: 0,
            compressions: 0,
        })
    }

    /// The head of a stored digest, and its centroids.
    pub(super) fn of(stored: Option<&[u8]>) -> Checked<(Head, &[[u8; CENTROID_BYTES]])> {
        let stored = stored.ok_or("ERR T-Digest: key does not exist")?;
        let [
            compression,
            min,
            max,
            merged,
            merged_weight,
            weight,
            compressions,
        ] = std::array::from_fn(|at| long_word(stored, at));
        let (min, max, merged) = (f64::from_bits(min), f64::from_bits(max), merged as usize);
        let centroids = stored.get(HEAD_BYTES..).ok_or(MALFORMED)?.as_chunks().0;
        if compression > COMPRESSION_MAX
            || merged > centroids.len()
            || !(merged_weight..=WEIGHT_MAX).contains(&weight)
        {
            return Err(MALFORMED);
        }
        Ok((
            Head {
                compression,
                min,
                max,
                merged,
                merged_weight,
                weight,
                compressions,
            },
            centroids,
        ))
    }

    pub(super) fn encode(&self) -> [[u8; 8]; HEAD_BYTES / 8] {
        let (min, max, merged) = (self.min.to_bits(), self.max.to_bits(), self.merged as u64);
        [
            self.compression,
            min,
            max,
            merged,
            self.merged_weight,
            self.weight,
            self.compressions,
        ]
        .map(u64::to_le_bytes)
    }

    /// A digest has fewer centroids than this.
    pub(super) fn capacity(&self) -> usize {
        6 * self.compression as usize + 10
    }

    /// Widens the range of the observations. [`f64::min`] leaves the sign of a zero to the platform.
    pub(super) fn cover(&mut self, min: f64, max: f64) {
        if min < self.min {
            self.min = min;
        }
        if max > self.max {
            self.max = max;
        }
    }

    /// Counts a new centroid.
    pub(super) fn count(&mut self, new: Centroid) -> Checked<()> {
        if new.weight > WEIGHT_MAX - self.weight {
            return Err(OVERFLOW);
        }
        self.weight += new.weight;
        self.cover(new.mean, new.mean);
        Ok(())
    }
}

/// A decoded t-digest.
pub(super) struct Digest {
    pub(super) head: Head,
    pub(super) centroids: Vec<Centroid>,
}

impl Digest {
    pub(super) fn new(compression: u64) -> Checked<Digest> {
        Head::new(compression).map(|head| Digest {
            head,
            centroids: Vec::new(),
        })
    }

    pub(super) fn of(stored: Option<&[u8]>) -> Checked<Digest> {
        let (head, encoded) = Head::of(stored)?;
        let (mut centroids, mut left) = (Vec::with_capacity(encoded.len()), head.weight);
        for bytes in encoded {
            let (mean, weight) = (f64::from_bits(long_word(bytes, 0)), long_word(bytes, 1));
            if !(head.min..=head.max).contains(&mean) || !(1..=left).contains(&weight) {
                return Err(MALFORMED);
            }
            left -= weight;
            centroids.push(Centroid { mean, weight });
        }
        let is_valid = left == 0 && centroids[..head.merged].is_sorted_by_key(|it| it.mean);
        is_valid
            .then_some(Digest { head, centroids })
            .ok_or(MALFORMED)
    }

    /// A copy of a stored digest, with all centroids merged.
    pub(super) fn compressed(steps: &Steps, stored: Option<&[u8]>) -> Checked<Digest> {
        let mut digest = Digest::of(stored)?;
        digest.compress(steps).map(|()| digest)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + CENTROID_BYTES * self.centroids.len());
        bytes.extend(self.head.encode().as_flattened());
        self.centroids.iter().for_each(|it| it.encode(&mut bytes));
        bytes
    }

    pub(super) fn add(&mut self, steps: &Steps, new: Centroid) -> Checked<()> {
        let most = self.head.capacity() - 1;
        if self.centroids.len() >= most {
            self.compress(steps)?;
            if self.centroids.len() >= most {
                return Err(OVERFLOW);
            }
        }
        self.head.count(new).map(|()| self.centroids.push(new))
    }

    /// Sorts the centroids, and marks them as merged.
    pub(super) fn sort(&mut self) {
        self.centroids
            .sort_by(|one, other| one.mean.total_cmp(&other.mean));
        (self.head.merged, self.head.merged_weight) = (self.centroids.len(), self.head.weight);
    }

    /// Joins neighbours. At the quantile `q`, the limit of a weight is proportional to `q (1 - q)`.
    pub(super) fn compress(&mut self, steps: &Steps) -> Checked<()> {
        if self.head.merged == self.centroids.len() {
            return Ok(());
        }
        steps.spend(self.centroids.len())?;
        self.sort();
        let (total, mut before) = (self.head.weight as f64, 0);
        let scale = self.head.compression as f64 / (TAU * total * ln(total));
        self.centroids.dedup_by(|next, last| {
            let joined = last.weight + next.weight;
            let ends = [before, before + joined].map(|it| it as f64 / total);
            let fits = ends.iter().all(|q| joined as f64 * scale <= q * (1.0 - q));
            match fits {
                true => last.absorb(*next),
                false => before += last.weight,
            }
            fits
        });
        self.head.merged = self.centroids.len();
        self.head.compressions = self.head.compressions.wrapping_add(1);
        Ok(())
    }
}
