//! Which shard owns a key while no move runs.
//!
//! The *name* of a key is its `{tag}`, or else the whole key. The longest listed prefix of the name is its *range*. A
//! range is in `main`, or *spread* by the hash slots of its keys.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Range, RangeInclusive};

use super::binary::{Malformed, Reader};
use super::codec::{Encoded, Key, encoded, unknown};
use super::layout::bundle::Hindrance;
use crate::slot::{self, SLOTS};

/// The shard that has the keys which are not spread, and executes the units across shards. It never lends.
pub const MAIN: u16 = 0;
/// The most ranges of a cluster.
pub const RANGES_MAX: usize = 1024;
/// So many are tried one after the other.
const FEW_RANGES: usize = 16;
/// The longest prefix of a range, in bytes.
pub const PREFIX_BYTES_MAX: usize = 256;
/// The most shards of a cluster whose keys move.
pub const SHARDS_MAX: u16 = 1024;

/// The shard of each hash slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slots {
    /// Number of shards, with `main` also if that has no slot.
    pub shards: u16,
    /// The first slot and the shard of each run of slots, in ascending order.
    runs: Vec<(u16, u16)>,
}

impl Slots {
    /// The slots of a cluster that was created with so many shards.
    pub fn even(shards: u16) -> Slots {
        let runs = (0..shards)
            .map(|it| (*slot::range_of_shard(it, shards).start(), it))
            .collect();
        Slots { shards, runs }
    }

    /// The shard of a slot.
    #[inline]
    pub fn of(&self, slot: u16) -> u16 {
        self.runs[self.runs.partition_point(|it| it.0 <= slot) - 1].1
    }

    /// The runs of slots in ascending order, each with its shard.
    pub fn runs(&self) -> impl Iterator<Item = (RangeInclusive<u16>, u16)> {
        let ends = self.runs[1..].iter().map(|it| it.0).chain([SLOTS]);
        self.runs
            .iter()
            .zip(ends)
            .map(|(&(first, shard), end)| (first..=end - 1, shard))
    }

    /// The slots divided evenly among these shards. As few as possible get another one.
    fn divided(&self, holders: Range<u16>) -> Slots {
        let share = |it: u16| {
            it.checked_sub(holders.start)
                .map_or(0, |it| slot::range_of_shard(it, holders.len() as u16).len())
        };
        let mut room: Vec<usize> = (0..holders.end).map(share).collect();
        let mut take = |shard: &u16| {
            room.get_mut(usize::from(*shard))
                .filter(|it| **it > 0)
                .map(|it| *it -= 1)
                .is_some()
        };
        let kept: Vec<Option<u16>> = (0..SLOTS)
            .map(|it| Some(self.of(it)).filter(&mut take))
            .collect();
        let mut free = (0..)
            .zip(room)
            .flat_map(|(shard, room)| std::iter::repeat_n(shard, room));
        let owners = kept.into_iter().filter_map(|it| it.or_else(|| free.next()));
        let mut runs: Vec<(u16, u16)> = (0..).zip(owners).collect();
        runs.dedup_by_key(|it| it.1);
        Slots {
            shards: holders.end,
            runs,
        }
    }

    fn is_valid(&self) -> bool {
        self.shards <= SHARDS_MAX
            && self.runs.first().is_some_and(|it| it.0 == 0)
            && self.runs.is_sorted_by(|one, next| one.0 < next.0)
            && self
                .runs
                .iter()
                .all(|it| it.0 < SLOTS && it.1 < self.shards)
    }
}

/// What an operator has requested.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Move {
    /// Spread this prefix. A cluster with one shard gets so many.
    Spread(Key, u16),
    /// Bring this prefix to `main`.
    Gather(Key),
    /// Divide the slots among so many shards.
    Reshard(u16),
    /// Bring the pinned keys to the other keys of their tags. The cluster requests this itself.
    Unite,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Move::Spread(prefix, _) => write!(f, "SPREAD \"{}\"", prefix.escape_ascii()),
            Move::Gather(prefix) => write!(f, "GATHER \"{}\"", prefix.escape_ascii()),
            Move::Reshard(shards) => write!(f, "RESHARD {shards}"),
            Move::Unite => f.write_str("the move of the pinned keys"),
        }
    }
}

/// The owner of each key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ranges {
    /// By prefix: whether the range is spread. The empty prefix is always listed.
    pub prefixes: BTreeMap<Key, bool>,
    /// The owners of spread keys.
    pub slots: Slots,
    /// The keys that were too large for an earlier release to move, with the shards in which they have stayed.
    pub pinned: BTreeMap<Key, u16>,
    /// The names whose keys could not be copied, with the shards in which they have stayed. The
    /// [layout](super::layout) encodes them.
    pub stayed: BTreeMap<Key, (u16, Hindrance)>,
}

impl Ranges {
    /// Those of a cluster that was created with so many shards.
    pub fn first(shards: u16) -> Ranges {
        Ranges {
            prefixes: [(Key::default(), shards > 1)].into(),
            slots: Slots::even(shards),
            pinned: BTreeMap::new(),
            stayed: BTreeMap::new(),
        }
    }

    /// The prefix of the range of a name, and whether that is spread.
    pub fn range_of(&self, mut name: &[u8]) -> (&[u8], bool) {
        // A search would compare the name with the empty prefix. With AVX-512, `memcmp` takes over 100 ns for the
        // dangling pointer of that.
        if self.prefixes.len() <= FEW_RANGES {
            let mut longer_first = self.prefixes.iter().rev();
            let found = longer_first.find(|(it, _)| it.is_empty() || name.starts_with(it));
            let (prefix, &is_spread) = found.expect("the empty prefix is listed");
            return (prefix, is_spread);
        }
        loop {
            let mut before = self
                .prefixes
                .range::<[u8], _>((Bound::Unbounded, Bound::Included(name)));
            let (prefix, &is_spread) = before.next_back().expect("the empty prefix is listed");
            if name.starts_with(prefix) {
                return (prefix, is_spread);
            }
            name = &name[..common_len(name, prefix)];
        }
    }

    /// Whether a name with this prefix may be spread.
    pub fn spreads_some(&self, prefix: &[u8]) -> bool {
        let later = (self.prefixes).range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        self.range_of(prefix).1
            || later
                .take_while(|it| it.0.starts_with(prefix))
                .any(|it| *it.1)
    }

    /// The shard of a key.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> u16 {
        let name = slot::hash_tag(key);
        (self.pinned.get(key).copied())
            .or_else(|| Some(self.stayed.get(name)?.0))
            .unwrap_or_else(|| self.owner_of_name(name, || slot::of_key(key)))
    }

    /// The keys and names that are not where their ranges place them, with their shards.
    fn exceptions(&self) -> impl Iterator<Item = (&Key, u16)> {
        let pinned = self.pinned.iter().map(|(key, &shard)| (key, shard));
        pinned.chain(self.stayed.iter().map(|(name, it)| (name, it.0)))
    }

    /// The shard of the keys with this name and slot that are not pinned.
    #[inline]
    pub fn owner_of_name(&self, name: &[u8], slot: impl FnOnce() -> u16) -> u16 {
        match self.range_of(name).1 {
            true => self.slots.of(slot()),
            false => MAIN,
        }
    }

    /// Whether the names that begin with a prefix, and with no longer one of either side, have other owners there.
    pub fn differs_at(&self, other: &Ranges, prefix: &[u8]) -> bool {
        let [own, other] = [self, other]
            .map(|it| (it.range_of(prefix).1 && it.slots.shards > 1).then_some(&it.slots));
        own != other
    }

    /// Whether a shard other than `main` may have keys with another owner there.
    pub fn loses(&self, shard: u16, other: &Ranges) -> bool {
        let mut prefixes = self.prefixes.keys().chain(other.prefixes.keys());
        let may_be_pinned = self.exceptions().any(|it| it.1 == shard)
            || other.exceptions().any(|it| self.owner(it.0) == shard);
        may_be_pinned
            || shard < self.slots.shards
                && prefixes.any(|it| self.range_of(it).1 && self.differs_at(other, it))
    }

    /// Whether any key has another owner there.
    pub fn differs(&self, other: &Ranges) -> bool {
        let mut prefixes = self.prefixes.keys().chain(other.prefixes.keys());
        !self.exceptions().eq(other.exceptions()) || prefixes.any(|it| self.differs_at(other, it))
    }

    /// The ranges after a move. `main` gets slots only in a cluster that was created with several shards.
    pub fn after(&self, request: &Move, first_shards: u16) -> Ranges {
        let mut next = Ranges {
            pinned: BTreeMap::new(),
            stayed: BTreeMap::new(),
            ..self.clone()
        };
        let divided = |shards: u16| {
            self.slots
                .divided(u16::from(first_shards == 1 && shards > 1)..shards)
        };
        match *request {
            Move::Spread(ref prefix, shards) => {
                next.set(prefix, true);
                if self.slots.shards == 1 {
                    next.slots = divided(shards);
                }
            }
            Move::Gather(ref prefix) => {
                next.set(prefix, false);
                next.prefixes
                    .retain(|it, is_spread| !(*is_spread && it.starts_with(prefix)));
            }
            Move::Reshard(shards) => next.slots = divided(shards),
            Move::Unite => {}
        }
        next
    }

    /// Lists a prefix. If that only takes back its earlier entry, it is no range of its own any more.
    fn set(&mut self, prefix: &[u8], is_spread: bool) {
        let was_opposite = self.prefixes.insert(prefix.into(), is_spread) == Some(!is_spread);
        if was_opposite
            && prefix
                .split_last()
                .is_some_and(|(_, shorter)| self.range_of(shorter).1 == is_spread)
        {
            self.prefixes.remove(prefix);
        }
    }

    /// Whether all owners are among the first so many shards.
    pub(super) fn is_within(&self, shards: u16) -> bool {
        self.exceptions().all(|it| it.1 < shards)
            && (self.slots.shards <= shards || self.prefixes.values().all(|it| !it))
    }

    fn is_valid(&self) -> bool {
        self.prefixes.contains_key(&Key::default())
    }
}

/// The length of the longest common prefix.
pub fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter()
        .zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

impl Encoded for Ranges {
    fn put(&self, out: &mut Vec<u8>) {
        self.prefixes.put(out);
        self.slots.put(out);
        self.pinned.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let ranges = Ranges {
            prefixes: Encoded::take(reader)?,
            slots: Encoded::take(reader)?,
            pinned: Encoded::take(reader)?,
            stayed: BTreeMap::new(),
        };
        Some(ranges)
            .filter(Ranges::is_valid)
            .ok_or(Malformed::Number)
    }
}

encoded! { struct Slots { shards, runs } if Slots::is_valid }
encoded! { enum Move, "a move" { 0 => Spread(prefix, shards), 1 => Gather(prefix), 2 => Reshard(shards), 3 => Unite } }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_the_range_of_its_longest_prefix_among_few_or_many() {
        let word = |number: u32| format!("{number:b}").split_off(1).into_bytes();
        let mut ranges = Ranges::first(1);
        for number in (2..8 * FEW_RANGES as u32).step_by(3) {
            ranges.prefixes.insert(word(number).into(), number % 2 == 0);
            for name in (1..512).map(word) {
                let listed = ranges.prefixes.iter().filter(|it| name.starts_with(it.0));
                let (prefix, &is_spread) = listed.max_by_key(|it| it.0.len()).unwrap();
                assert_eq!(ranges.range_of(&name), (&prefix[..], is_spread));
            }
        }
    }
}
