//! Hash slots: the mapping from a key to its slot, and from a slot to its shard.
//!
//! A *slot* is one of 16,384 hash buckets, computed as in Redis Cluster (CRC16/XMODEM of the key, or of its `{tag}`),
//! so that cluster clients and `CLUSTER KEYSLOT` agree. A *shard* is a contiguous range of slots. The placement of
//! shards on nodes is in `topology`.
//!
//! Source: Redis Cluster specification, "Key distribution model" and "Hash tags".

use std::ops::RangeInclusive;

use crc::{CRC_16_XMODEM, Crc, Table};

/// Number of slots. Part of the protocol; must never change.
pub const SLOTS: u16 = 16_384;

/// In place of a slot: all of them.
pub const ALL: u16 = u16::MAX;

static CRC16: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

/// The part of `key` that is hashed: between the first `{` and the next `}` if that is not empty, otherwise the whole
/// key. Keys with the same tag have the same slot.
pub fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', key) else {
        return key;
    };
    let inner = &key[open + 1..];
    match memchr::memchr(b'}', inner) {
        Some(close) if close > 0 => &inner[..close],
        _ => key,
    }
}

/// The slot of `key`, `0..SLOTS`.
pub fn of_key(key: &[u8]) -> u16 {
    CRC16.checksum(hash_tag(key)) % SLOTS
}

/// The slot of every key that begins with `prefix`; `None` if they may be in several.
pub fn of_prefix(prefix: &[u8]) -> Option<u16> {
    (hash_tag(prefix).len() < prefix.len()).then(|| of_key(prefix))
}

/// The shard of `slot` if the slots are divided into `shards` ranges of equal length (+-1).
pub fn shard_of(slot: u16, shards: u16) -> u16 {
    debug_assert!(slot < SLOTS && shards > 0 && shards <= SLOTS);
    (u32::from(slot) * u32::from(shards) / u32::from(SLOTS)) as u16
}

/// The slots of `shard` if the slots are divided into `shards` ranges; the inverse of [`shard_of`].
pub fn range_of_shard(shard: u16, shards: u16) -> RangeInclusive<u16> {
    debug_assert!(shard < shards && shards <= SLOTS);
    let first = |shard: u32| (shard * u32::from(SLOTS)).div_ceil(u32::from(shards)) as u16;
    let shard = u32::from(shard);
    first(shard)..=first(shard + 1) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_equal_those_of_redis_cluster() {
        assert_eq!(of_key(b"123456789"), 0x31C3 % SLOTS);
        assert_eq!(of_key(b"foo"), 12182);
        assert_eq!(of_key(b""), 0);
        assert_eq!(
            of_key(b"{user1000}.following"),
            of_key(b"{user1000}.followers")
        );
        assert_eq!(
            of_key(b"foo{}{bar}"),
            CRC16.checksum(b"foo{}{bar}") % SLOTS,
            "an empty tag is no tag"
        );
        assert_eq!(
            of_key(b"foo{{bar}}zap"),
            of_key(b"{bar"),
            "the tag begins after the first brace"
        );
        assert_eq!(
            of_key(b"foo{bar}{zap}"),
            of_key(b"bar"),
            "the first tag counts"
        );
    }

    #[test]
    fn shards_are_contiguous_and_of_equal_size() {
        for shards in [1, 3, 16, 1000, SLOTS] {
            let mut sizes = vec![0u32; usize::from(shards)];
            let mut last = 0;
            for slot in 0..SLOTS {
                let shard = shard_of(slot, shards);
                assert!(shard == last || shard == last + 1, "ranges are contiguous");
                last = shard;
                sizes[usize::from(shard)] += 1;
            }
            let (least, most) = (sizes.iter().min().unwrap(), sizes.iter().max().unwrap());
            assert!(most - least <= 1, "{shards} shards: {least}..{most}");
        }
    }

    #[test]
    fn range_of_shard_is_the_inverse_of_shard_of() {
        for shards in [1, 2, 3, 7, 16, 1000, SLOTS - 1, SLOTS] {
            let mut next = 0;
            for shard in 0..shards {
                let slots = range_of_shard(shard, shards);
                assert_eq!(*slots.start(), next, "shard {shard} of {shards}");
                next = slots.end() + 1;
                for slot in slots {
                    assert_eq!(shard_of(slot, shards), shard);
                }
            }
            assert_eq!(next, SLOTS);
        }
    }
}
