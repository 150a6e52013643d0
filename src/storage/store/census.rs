//! A sample of the keys of a shard, from which the sizes of ranges and prefixes are estimated.

use super::Sample;
use super::databases::Databases;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};
use crate::command::ranges::{PREFIX_BYTES_MAX, Ranges};
use crate::slot;

/// All that decides on the owner of a key, unless that is pinned.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The beginning of its name.
    pub text: Key,
    slot: u16,
}

impl Name {
    /// That of a key.
    pub fn of(key: &[u8]) -> Name {
        let name = slot::hash_tag(key);
        Name {
            text: name[..name.len().min(PREFIX_BYTES_MAX)].into(),
            slot: slot::of_key(key),
        }
    }

    /// Its shard.
    pub fn owner(&self, ranges: &Ranges) -> u16 {
        ranges.owner_of_name(&self.text, || self.slot)
    }
}

/// A sampled key, which stands for others.
#[derive(Debug, Clone)]
pub struct Share {
    /// Its name.
    pub name: Name,
    /// Number of those keys.
    pub keys: u64,
    /// Their bytes of memory, and those of their cold values.
    pub bytes: u64,
}

/// The sample of one shard.
#[derive(Debug, Clone, Default)]
pub struct Census {
    /// Bytes of memory and of cold values of all keys. Those of rare large ones are missing from the shares.
    pub bytes: u64,
    /// The sampled keys.
    pub shares: Vec<Share>,
}

encoded! { struct Name { text, slot } }
encoded! { struct Share { name, keys, bytes } }
encoded! { struct Census { bytes, shares } }

/// Bytes that the index takes for a key.
pub const INDEX_BYTES: usize = 8;

/// Scans of a database that has hidden keys.
const CALLS_MAX: usize = 16;

impl Databases {
    /// Samples about so many keys: the first ones in the order of hashes. It is exact if there are no more.
    pub fn census(&self, most: usize, at_ms: u64) -> Census {
        let mut census = Census::default();
        for (_, store) in self.iter().filter(|(_, it)| !it.is_empty()) {
            let (all, all_bytes) = (
                store.len() as u64,
                (store.memory_bytes() - store.free_bytes() + store.dict.heap().cold().bytes) as u64,
            );
            let (wanted, mut samples, mut cursor) =
                ((most * store.len()).div_ceil(self.len()), Vec::new(), 0);
            // Most keys may be hidden.
            let mut calls = 0..CALLS_MAX;
            while samples.len() < wanted && (self.hidden_keys() == 0 || calls.next().is_some()) {
                cursor = store.scan(cursor, wanted - samples.len(), 0, &mut |key| {
                    samples.extend(store.sample_of(key, at_ms));
                });
                if cursor == 0 {
                    break;
                }
            }
            census.bytes += all_bytes;
            census.shares.extend(shares(samples, all, all_bytes));
        }
        census
    }
}

/// Divides the keys and the bytes of a database among its samples.
///
/// The unsampled bytes go to the smallest samples first. So a rare large key stands only for what the others leave, and
/// for correspondingly few keys.
fn shares(mut samples: Vec<Sample<'_>>, all: u64, all_bytes: u64) -> Vec<Share> {
    samples.sort_by_key(|it| it.bytes + it.cold_bytes);
    let bytes_of = |it: &Sample<'_>| (it.bytes + it.cold_bytes + INDEX_BYTES) as u64;
    let mut left = all_bytes.saturating_sub(samples.iter().map(bytes_of).sum());
    let (count, mut shares) = (samples.len() as u64, Vec::<Share>::new());
    let (mut common, mut common_keys) = (0, all);
    for it in &samples {
        let due = bytes_of(it) * all.saturating_sub(count) / count;
        let of_others = left.min(due);
        left -= of_others;
        let keys = 1 + of_others / bytes_of(it);
        match of_others == due || common == 0 {
            true => common += 1,
            false => common_keys = common_keys.saturating_sub(keys),
        }
        shares.push(Share {
            name: Name::of(it.key),
            keys,
            bytes: bytes_of(it) + of_others,
        });
    }
    for (nth, share) in (0..common).zip(&mut shares) {
        share.keys = (nth + 1) * common_keys / common - nth * common_keys / common;
    }
    shares
}
