//! Large collections that are made at once: results of commands, restored values, and those of snapshots.

use super::collection::{Collection, hash_of, split_flat};
use super::large::Large;
use super::records::Records;
use super::tree::{ONE_LEAF_RECORDS_MAX, TreeBuilder, is_one_leaf};
use crate::command::op::{Encoding, ValueType};
use crate::command::operands::{score_bytes, score_of};
use crate::pulse;

/// The hash of a name, as a number that has the order of a large collection.
pub(in crate::store) fn hash_order(name: &[u8]) -> u64 {
    u64::from_be_bytes(hash_of(name))
}

/// Sorts in linear time if the items are a few sorted runs. Equal ones keep their order.
pub(in crate::store) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    items.sort_by(|one, other| {
        pulse::tick(1);
        key(one).cmp(&key(other))
    });
}

/// The records of a flat collection in the order of their hashes, with these. Of equal names, the last one counts.
fn by_hash(kind: ValueType, flat: &[u8]) -> Vec<(u64, &[u8])> {
    let name = |record| split_flat(kind, record).0;
    let hashed = |record| {
        pulse::tick_bytes(name(record).len());
        (hash_order(name(record)), record)
    };
    let mut all: Vec<(u64, &[u8])> = Records(flat).map(hashed).collect();
    sort_by_key(&mut all, |&(hash, _)| hash);
    for equal in all.chunk_by_mut(|one, other| one.0 == other.0) {
        sort_by_key(equal, |&(_, record)| name(record));
    }
    all.dedup_by(|later, kept| {
        let is_repeated = later.0 == kept.0 && name(later.1) == name(kept.1);
        if is_repeated {
            *kept = *later;
        }
        is_repeated
    });
    all
}

impl Large {
    /// A collection with the elements that a flat one has, if this encoding is that of a large one.
    pub(in crate::store) fn from_flat(encoding: Encoding, flat: &[u8]) -> Option<Large> {
        if !encoding.is_tree() {
            return None;
        }
        let kind = encoding.value_type();
        let (mut items, mut names) = (TreeBuilder::default(), TreeBuilder::default());
        match kind {
            ValueType::List | ValueType::Module => {
                Records(flat).for_each(|record| items.push(&[record]));
            }
            ValueType::Set | ValueType::Hash
                if !encoding.has_expiring_fields()
                    && !is_one_leaf(
                        Records(flat).take(ONE_LEAF_RECORDS_MAX + 1).count(),
                        flat.len(),
                    ) =>
            {
                for (hash, record) in by_hash(kind, flat) {
                    items.push(&[&hash.to_be_bytes(), record]);
                }
            }
            ValueType::SortedSet => {
                let scored = by_hash(kind, flat).into_iter().map(|(hash, record)| {
                    let (member, score) = split_flat(kind, record);
                    let score = score_bytes(score_of(score));
                    names.push(&[&hash.to_be_bytes(), &score, member]);
                    (u64::from_be_bytes(score), member)
                });
                let mut scored: Vec<(u64, &[u8])> = scored.collect();
                sort_by_key(&mut scored, |&element| element);
                for (score, member) in scored {
                    items.push(&[&score.to_be_bytes(), member]);
                }
            }
            _ => {
                let mut all = Collection::large(encoding, Large::default());
                all.extend(flat);
                return all.into_large();
            }
        }
        Some(Large {
            items: items.finish(),
            names: names.finish(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::collection::push_scored;
    use super::super::records;
    use super::super::sequence::Items;
    use super::*;

    #[test]
    fn a_collection_that_is_made_at_once_equals_one_made_by_insertions() {
        let mut random = fastrand::Rng::with_seed(3);
        for kind in [
            ValueType::List,
            ValueType::Set,
            ValueType::Hash,
            ValueType::SortedSet,
        ] {
            let (encoding, mut flat) = (kind.empty().large(), Vec::new());
            for _ in 0..5_000 {
                let name = random.u32(..3_000).to_string().into_bytes();
                let score = [0.0, -0.0, -1.5, f64::INFINITY, random.f64()][random.usize(..5)];
                match kind {
                    ValueType::SortedSet => push_scored(&mut flat, score, &name),
                    ValueType::Hash => records::push(
                        &mut flat,
                        &[&[name.len() as u8], &name, &score.to_be_bytes()],
                    ),
                    _ => records::push(&mut flat, &[&name]),
                }
            }
            let mut inserted = Collection::large(encoding, Large::default());
            inserted.extend(&flat);
            let (inserted, made) = (
                inserted.into_large().unwrap(),
                Large::from_flat(encoding, &flat).unwrap(),
            );
            assert!(made.items.len() > 2_000);
            assert!(
                Items::Tree(&made.items)
                    .all()
                    .eq(Items::Tree(&inserted.items).all()),
                "{kind:?}"
            );
            assert!(
                Items::Tree(&made.names)
                    .all()
                    .eq(Items::Tree(&inserted.names).all()),
                "{kind:?}"
            );
        }
    }
}
