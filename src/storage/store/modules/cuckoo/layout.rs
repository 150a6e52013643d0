//! The bytes of a cuckoo filter. Numbers are little-endian.
//!
//! ```text
//! filter: header, the next slot of an unfinished compaction or 0 (8), the slots of each sub-filter
//! header: items (8), buckets (8), deletions (8), sub-filters (8), bucket size (2), iterations (2), expansion (2)
//! ```
//!
//! A slot is one byte: a fingerprint, or 0. The header is also the first chunk of `CF.SCANDUMP`.

use std::ops::Range;

use crate::command::modules::cuckoo::Options;
use crate::store::modules::Keep;
use crate::store::modules::filters::{number, take_integer};
use crate::store::modules::key::{Content, Stored, checked_len};
use crate::store::murmur::hash64;
use crate::wire::rdb::value::Part;

pub(in crate::store::modules) const HEADER_BYTES: usize = 38;
pub(super) const FIRST_SLOT: usize = HEADER_BYTES + 8;
/// The version of a dump. Earlier ones have the default options.
const VERSION: u16 = 4;

/// An item: the hash that selects one of its buckets, and its fingerprint.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub(super) hash: u64,
    pub(super) fingerprint: u8,
}

impl Item {
    pub(super) fn of(text: &[u8]) -> Item {
        let hash = hash64(text, 0);
        Item {
            hash,
            fingerprint: (hash % 255) as u8 + 1,
        }
    }

    /// The hash that selects its other bucket.
    pub(super) fn other_hash(self) -> u64 {
        self.hash ^ (u64::from(self.fingerprint) * 0x5BD1_E995)
    }
}

/// The position and the shape of a sub-filter.
#[derive(Clone, Copy)]
pub(super) struct SubFilter {
    at: usize,
    buckets: usize,
    bucket_size: usize,
}

impl SubFilter {
    pub(super) fn range(self) -> Range<usize> {
        self.at..self.at + self.buckets * self.bucket_size
    }

    /// The slots of the bucket that a hash selects.
    pub(super) fn bucket(self, hash: u64) -> Range<usize> {
        let start = self.at + (hash as usize & (self.buckets - 1)) * self.bucket_size;
        start..start + self.bucket_size
    }

    pub(super) fn buckets_of(self, item: Item) -> [Range<usize>; 2] {
        [self.bucket(item.hash), self.bucket(item.other_hash())]
    }
}

/// The counters and the options of a filter.
#[derive(Clone, Copy)]
pub(super) struct Header {
    pub(super) items: u64,
    /// Those of the first sub-filter: a power of two.
    pub(super) buckets: u64,
    /// Since the start of the last compaction.
    pub(super) deletions: u64,
    /// The number of sub-filters.
    pub(super) count: u64,
    pub(super) bucket_size: u16,
    pub(super) iterations: u16,
    /// A power of two, or 0.
    pub(super) expansion: u16,
}

impl Header {
    pub(super) fn new(options: Options) -> Header {
        Header {
            items: 0,
            buckets: (options.capacity / options.bucket_size)
                .next_power_of_two()
                .into(),
            deletions: 0,
            count: 1,
            bucket_size: options.bucket_size as u16,
            iterations: options.iterations as u16,
            expansion: match options.expansion {
                0 => 0,
                factor => factor.next_power_of_two() as u16,
            },
        }
    }

    pub(super) fn read(bytes: &[u8; HEADER_BYTES]) -> Header {
        Header {
            items: number(&bytes[..8]),
            buckets: number(&bytes[8..16]),
            deletions: number(&bytes[16..24]),
            count: number(&bytes[24..32]),
            bucket_size: number(&bytes[32..34]) as u16,
            iterations: number(&bytes[34..36]) as u16,
            expansion: number(&bytes[36..]) as u16,
        }
    }

    /// The header of a whole filter.
    pub(super) fn of(filter: &[u8]) -> Option<Header> {
        Some(Header::read(filter.first_chunk()?)).filter(|it| it.filter_bytes() == Ok(filter.len()))
    }

    pub(super) fn write(self, filter: &mut [u8]) {
        let counts = [self.items, self.buckets, self.deletions, self.count];
        let options = [self.bucket_size, self.iterations, self.expansion];
        filter[..32].copy_from_slice(counts.map(u64::to_le_bytes).as_flattened());
        filter[32..HEADER_BYTES].copy_from_slice(options.map(u16::to_le_bytes).as_flattened());
    }

    /// The length of its filter, or why there can be none.
    pub(super) fn filter_bytes(self) -> Result<usize, &'static str> {
        let is_valid = self.buckets.is_power_of_two()
            && (1..=u16::MAX.into()).contains(&self.count)
            && (1..=u8::MAX.into()).contains(&self.bucket_size)
            && self.iterations > 0
            && (self.expansion.is_power_of_two() || self.expansion == 0 && self.count == 1);
        if !is_valid {
            return Err("Couldn't create filter!");
        }
        let (mut len, mut slots) = (
            FIRST_SLOT,
            u128::from(self.buckets) * u128::from(self.bucket_size),
        );
        for _ in 0..self.count {
            len = checked_len(len as u128 + slots)?;
            slots *= u128::from(self.expansion);
        }
        Ok(len)
    }

    /// The sub-filters of a valid header, the oldest first.
    pub(super) fn sub_filters(self) -> impl Iterator<Item = SubFilter> {
        let first = SubFilter {
            at: FIRST_SLOT,
            buckets: self.buckets as usize,
            bucket_size: self.bucket_size.into(),
        };
        let next = move |last: &SubFilter| {
            Some(SubFilter {
                at: last.range().end,
                buckets: last.buckets * usize::from(self.expansion),
                ..*last
            })
        };
        std::iter::successors(Some(first), next).take(self.count as usize)
    }
}

pub(super) fn save(value: Stored<'_>, keep: Keep<'_>) -> (u16, Vec<Part>) {
    let (filter, mut parts) = (value.as_bytes().unwrap_or_default(), Vec::new());
    if let Some(it) = Header::of(filter) {
        parts.extend([it.count, it.buckets, it.items, it.deletions].map(Part::Integer));
        parts.extend(
            [it.bucket_size, it.iterations, it.expansion].map(|it| Part::Integer(it.into())),
        );
        for sub_filter in it.sub_filters() {
            parts.push(Part::Integer(sub_filter.buckets as u64));
            parts.push(keep(&filter[sub_filter.range()]));
        }
    }
    (VERSION, parts)
}

pub(super) fn load(version: u16, mut parts: &[Part]) -> Option<Content> {
    let mut next = || take_integer(&mut parts);
    let (count, buckets, items) = (next()?, next()?, next()?);
    let (deletions, options) = match version {
        ..VERSION => (0, [2, 20, 1]),
        VERSION => (next()?, [next()?, next()?, next()?]),
        _ => return None,
    };
    let [Ok(bucket_size), Ok(iterations), Ok(expansion)] = options.map(u16::try_from) else {
        return None;
    };
    let header = Header {
        items,
        buckets,
        deletions,
        count,
        bucket_size,
        iterations,
        expansion,
    };
    header.filter_bytes().ok()?;
    let mut start = [0; FIRST_SLOT];
    header.write(&mut start);
    let mut pieces = vec![&start[..]];
    for sub_filter in header.sub_filters() {
        if version == VERSION && take_integer(&mut parts)? != sub_filter.buckets as u64 {
            return None;
        }
        match parts.split_off_first()? {
            Part::String(slots) if slots.len() == sub_filter.range().len() => pieces.push(slots),
            _ => return None,
        }
    }
    parts.is_empty().then(|| Content::Bytes(pieces.concat()))
}
