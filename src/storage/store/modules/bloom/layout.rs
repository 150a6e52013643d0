//! The bytes of a scalable Bloom filter. Numbers are little-endian.
//!
//! ```text
//! filter:     flags (4), expansion (4), sub-filters
//! sub-filter: bytes (8), bits (8), items (8), error rate (8), bits per item (8), hash functions (4), capacity (8),
//!             exponent (1), the bits
//! ```
//!
//! Every replica computes the size of a new sub-filter, with integers and the basic operations of IEEE 754 only.

use std::ops::Range;

use crate::command::modules::bloom::Options;
use crate::store::modules::filters::number;
use crate::store::modules::key::checked_len;
use crate::store::murmur::{hash32, hash64};

pub(super) const SETTINGS_BYTES: usize = 8;
pub(super) const HEAD_BYTES: usize = 53;
/// The most sub-filters, and the most hash functions. No error rate can be halved so often.
pub(super) const HALVINGS_MAX: usize = 1_100;
/// The most items of a sub-filter. The sum for all of them fits into a reply.
const ITEMS_MAX: u64 = 1 << 52;

/// The flags. Filters from before RedisBloom 2 may lack the first two.
const UNROUNDED: u32 = 1;
const WIDE_HASHES: u32 = 4;
const NONSCALING: u32 = 8;

/// ln 2 and its square, with the digits that Redis has.
#[expect(clippy::approx_constant, reason = "sizes must equal those of Redis")]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

pub(super) const FULL: &str = "ERR non scaling filter is full";

/// The two hashes of an item.
#[derive(Clone, Copy)]
pub(super) struct Hash(u64, u64);

/// What all sub-filters of a filter share.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) flags: u32,
    pub(super) expansion: u32,
}

impl Settings {
    /// The settings and the first sub-filter of a new filter.
    pub(super) fn create(options: Options) -> Result<(Settings, SubFilter), &'static str> {
        let (flag, error_rate) = match options.is_scaling {
            true => (0, options.error_rate / 2.0),
            false => (NONSCALING, options.error_rate),
        };
        let settings = Settings {
            flags: UNROUNDED | WIDE_HASHES | flag,
            expansion: options.expansion,
        };
        if error_rate == 0.0 {
            return Err("ERR could not create filter");
        }
        Ok((
            settings,
            settings.sub_filter(SETTINGS_BYTES, options.capacity.into(), error_rate)?,
        ))
    }

    #[inline]
    pub(super) fn read(filter: &[u8]) -> Option<Settings> {
        let bytes = filter.first_chunk::<SETTINGS_BYTES>()?;
        Some(Settings {
            flags: number(&bytes[..4]) as u32,
            expansion: number(&bytes[4..]) as u32,
        })
    }

    pub(super) fn encode(self) -> [u8; SETTINGS_BYTES] {
        (u64::from(self.expansion) << 32 | u64::from(self.flags)).to_le_bytes()
    }

    pub(super) fn is_valid(self) -> bool {
        self.flags & !(UNROUNDED | WIDE_HASHES | NONSCALING) == 0
    }

    pub(super) fn is_scaling(self) -> bool {
        self.flags & NONSCALING == 0
    }

    pub(super) fn has_wide_hashes(self) -> bool {
        self.flags & WIDE_HASHES != 0
    }

    #[inline]
    pub(super) fn hash(self, item: &[u8]) -> Hash {
        if self.has_wide_hashes() {
            let first = hash64(item, 0xC6A4_A793_5BD1_E995);
            return Hash(first, hash64(item, first));
        }
        let first = hash32(item, 0x9747_B28C);
        Hash(first.into(), hash32(item, first).into())
    }

    /// The sub-filter that follows the last of `count`.
    pub(super) fn next(self, last: SubFilter, count: usize) -> Result<SubFilter, &'static str> {
        let capacity = last.capacity.saturating_mul(self.expansion.into());
        let error_rate = last.error_rate / 2.0;
        if !self.is_scaling() {
            return Err(FULL);
        }
        if capacity == 0 || error_rate == 0.0 || count >= HALVINGS_MAX {
            return Err("ERR problem inserting into filter");
        }
        self.sub_filter(last.range().end, capacity, error_rate)
    }

    fn sub_filter(
        self,
        at: usize,
        mut capacity: u64,
        error_rate: f64,
    ) -> Result<SubFilter, &'static str> {
        let bits_per_item = negative_ln(error_rate) / LN_2_SQUARED;
        let needed = capacity as f64 * bits_per_item;
        let (mut bits, mut exponent) = ((needed as u128).max(1), 0);
        if self.flags & UNROUNDED == 0 {
            exponent = bits.ilog2() as u8 + 1;
            bits = 1 << exponent;
            let spare_bits = (bits as f64 - needed).trunc();
            capacity = capacity.saturating_add((spare_bits / bits_per_item) as u64);
        }
        let bytes = 8 * bits.div_ceil(64);
        checked_len((at + HEAD_BYTES) as u128 + bytes)?;
        Ok(SubFilter {
            at,
            bytes: bytes as usize,
            bits: 8 * bytes as u64,
            items: 0,
            error_rate,
            bits_per_item,
            hashes: hash_count(bits_per_item),
            capacity,
            exponent,
        })
    }
}

fn hash_count(bits_per_item: f64) -> u32 {
    (LN_2 * bits_per_item).ceil() as u32
}

/// -ln x for 0 < x <= 1/2, from a series in fixed point. The logarithms of C libraries differ in their last bit.
fn negative_ln(mut x: f64) -> f64 {
    const POINT: u32 = 74;
    const DIGITS: u32 = f64::MANTISSA_DIGITS;
    // -ln(1 - y) is the sum of y^k / k.
    let series = |y: f64| {
        let (y, mut power) = ((y * (1_u64 << DIGITS) as f64) as u128, 1_u128 << POINT);
        let terms = (1..=POINT).map(|k| {
            power = (power * y) >> DIGITS;
            power / u128::from(k)
        });
        terms.sum::<u128>()
    };
    let mut doublings = 0;
    while x > 0.0 && x < 0.5 {
        (x, doublings) = (2.0 * x, doublings + 1);
    }
    (doublings * series(0.5) + series(1.0 - x)) as f64 / (1_u128 << POINT) as f64
}

/// The head of a sub-filter.
#[derive(Clone, Copy)]
pub(super) struct SubFilter {
    /// The position of the head in the filter.
    pub(super) at: usize,
    pub(super) bytes: usize,
    pub(super) bits: u64,
    pub(super) items: u64,
    pub(super) error_rate: f64,
    pub(super) bits_per_item: f64,
    pub(super) hashes: u32,
    pub(super) capacity: u64,
    /// If it is not 0, two to this power is the number of bits in use.
    pub(super) exponent: u8,
}

impl SubFilter {
    #[inline(always)]
    pub(super) fn read(at: usize, head: &[u8; HEAD_BYTES]) -> SubFilter {
        SubFilter {
            at,
            bytes: number(&head[..8]) as usize,
            bits: number(&head[8..16]),
            items: number(&head[16..24]),
            error_rate: f64::from_bits(number(&head[24..32])),
            bits_per_item: f64::from_bits(number(&head[32..40])),
            hashes: number(&head[40..44]) as u32,
            capacity: number(&head[44..52]),
            exponent: head[52],
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let words = [
            self.bytes as u64,
            self.bits,
            self.items,
            self.error_rate.to_bits(),
            self.bits_per_item.to_bits(),
        ];
        let mut head = words.map(u64::to_le_bytes).concat();
        head.extend(self.hashes.to_le_bytes());
        head.extend(self.capacity.to_le_bytes());
        head.push(self.exponent);
        head
    }

    /// Whether all bits of an item are within its bytes.
    #[inline(always)]
    fn is_addressable(self) -> bool {
        (self.bytes as u64).checked_mul(8) == Some(self.bits)
            && self.bits.unbounded_shr(self.exponent.into()) > 0
            && (1..=HALVINGS_MAX).contains(&(self.hashes as usize))
    }

    /// Whether a head from a client is acceptable, apart from its size.
    pub(super) fn is_valid(self) -> bool {
        self.is_addressable()
            && self.error_rate > 0.0
            && self.error_rate < 1.0
            && self.hashes == hash_count(self.bits_per_item)
            && self.items.max(self.capacity) <= ITEMS_MAX
    }

    /// The position of its bits in the filter.
    #[inline]
    pub(super) fn range(self) -> Range<usize> {
        self.at + HEAD_BYTES..self.at + HEAD_BYTES + self.bytes
    }

    /// The position of its number of items in the filter.
    pub(super) fn counter(self) -> Range<usize> {
        self.at + 16..self.at + 24
    }

    /// The number of items that it still takes.
    pub(super) fn vacancies(self) -> usize {
        self.capacity.saturating_sub(self.items) as usize
    }

    /// The bits of an item: each as the position of a byte in the filter, and a mask.
    #[inline(always)]
    pub(super) fn probes(self, Hash(first, step): Hash) -> impl Iterator<Item = (usize, u8)> {
        let bits = match self.exponent {
            0 => self.bits,
            exponent => 1 << exponent,
        };
        let start = self.range().start;
        (0..u64::from(self.hashes)).map(move |nth| {
            let bit = first.wrapping_add(step.wrapping_mul(nth)) % bits;
            (start + (bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// The sub-filters of a filter, the oldest first.
#[inline]
pub(super) fn sub_filters(filter: &[u8]) -> impl Iterator<Item = SubFilter> {
    let mut at = SETTINGS_BYTES;
    std::iter::from_fn(move || {
        let (head, rest) = filter.get(at..)?.split_first_chunk()?;
        let next = Some(SubFilter::read(at, head))
            .filter(|it| it.bytes <= rest.len() && it.is_addressable())?;
        at = next.range().end;
        Some(next)
    })
}

/// Whether a sub-filter has all bits of an item.
#[inline]
pub(super) fn contains(filter: &[u8], hash: Hash) -> bool {
    sub_filters(filter).any(|it| it.probes(hash).all(|(at, mask)| filter[at] & mask != 0))
}
