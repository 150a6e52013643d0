//! The layout of a cluster whose keys have moved, or are moving. The leader of `main` logs each change of it.
//!
//! ```text
//!   order of hashes   0 ├──────── to ────────┼──────── from ────────┤ POSITIONS
//!                                          start ─────── left ─────▶
//! ```
//!
//! The keys in the interval that is left have their owner of `from`, all others that of `to`. Each step shortens it.
//! It may wrap around, so that a move is reversed by exchanging the two sides.
//!
//! With an [`Extension`], a key has the position of its `{tag}`, so that a tag has one owner. Without one, as in the
//! layouts of earlier releases, it has that of its whole name.

pub mod bundle;

use siphasher::sip::SipHasher13;
use std::collections::BTreeSet;
use std::ops::Range;

use self::bundle::{Bundle, Copying, Hindrance, Stage};
use super::binary::{Malformed, Reader};
use super::codec::{Encoded, Key, Trailing, encoded};
use super::ranges::{MAIN, Move, Ranges, SHARDS_MAX, Slots};
use crate::slot;

/// Bits of a position in the order of hashes, as in a SCAN cursor.
pub const POSITION_BITS: u32 = 38;
/// Number of positions.
pub const POSITIONS: u64 = 1 << POSITION_BITS;
/// Steps without keys with which a move begins. The first one gives all shards the layout. The second one tells them
/// which requests may have been executed without it.
pub const PREPARING_STEPS: u8 = 2;

/// With so many tags that have stayed, a move pauses if it lacks the space for a further one.
const STAYED_MAX: usize = 64;
/// Twice the time for which a balancer repeats a request, in milliseconds.
const RECENT_MS: u64 = 120_000;

/// The part of a layout that every step changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Boundary {
    /// Counts all changes of the layout.
    pub version: u64,
    /// Counts the steps of all moves. No key changes its owner between two of them.
    pub steps: u64,
    /// The steps without keys that are left.
    pub preparing: u8,
    /// The position at which the next step begins.
    pub start: u64,
    /// Number of positions that are left.
    pub left: u64,
    /// Whether all shards have the rest of the layout, or get it from the outbox.
    pub is_shared: bool,
}

/// The part of a layout that moves tags whole, and large keys in pieces. Stored layouts before format 7 lack it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Extension {
    /// Whether the running move orders the keys by their tags. One that began without that keeps its order.
    is_by_tag: bool,
    /// Whether the pending moves let the clients of a tag wait if they write faster than it is copied.
    is_forced: bool,
    /// The large bundle at the boundary, or the one whose keys are purged.
    copying: Option<Copying>,
    /// When it was added, in Unix milliseconds. Earlier steps may have left expired keys in their former shards.
    pub since_ms: u64,
}

/// The owners of all keys, and the moves that are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Layout {
    /// The progress of the running move.
    pub boundary: Boundary,
    /// Number of shards with which the cluster was created.
    pub first_shards: u16,
    /// Number of shards that may have keys. It never decreases.
    pub shards: u16,
    /// The hash seed by which the running move orders the keys.
    pub seed: (u64, u64),
    /// The owners before the running move.
    pub from: Ranges,
    /// The owners after it.
    pub to: Ranges,
    /// The running move, and those that follow it.
    pub moves: Vec<Move>,
    /// When the last move of keys has ended or was reversed, in Unix milliseconds.
    ended_ms: u64,
    /// Every prefix that has ever been spread.
    ever_spread: BTreeSet<Key>,
    /// Every division of the slots that there has ever been.
    ever_slots: BTreeSet<Slots>,
    /// `None` in a stored layout of format 5, until its next step.
    pub extension: Option<Extension>,
}

impl Layout {
    /// That of a cluster that was created with so many shards.
    pub fn first(shards: u16) -> Layout {
        Layout {
            boundary: Boundary::default(),
            first_shards: shards,
            shards,
            seed: (0, 0),
            from: Ranges::first(shards),
            to: Ranges::first(shards),
            moves: Vec::new(),
            ended_ms: 0,
            ever_spread: (shards > 1).then(Key::default).into_iter().collect(),
            ever_slots: [Slots::even(shards)].into(),
            extension: None,
        }
    }

    /// The same layout with an extension. If it has pinned keys, they move after the running move.
    pub fn extended(&self, at_ms: u64) -> Layout {
        let mut next = self.changed();
        next.extension.get_or_insert(Extension {
            since_ms: at_ms,
            ..Extension::default()
        });
        if next.moves.is_empty() {
            next.begin();
        }
        next
    }

    /// The same layout with forced moves; `None` if that changes nothing.
    pub fn forced(&self) -> Option<Layout> {
        let mut next = self.changed();
        let extension = next.extension.as_mut()?;
        (!std::mem::replace(&mut extension.is_forced, true) && !self.moves.is_empty())
            .then_some(next)
    }

    /// This layout with the next version number, before the other shards get it.
    fn changed(&self) -> Layout {
        self.at(Boundary {
            version: self.boundary.version + 1,
            is_shared: false,
            ..self.boundary
        })
    }

    /// Whether the running move orders the keys by their tags.
    #[inline]
    pub fn is_by_tag(&self) -> bool {
        self.extension.as_ref().is_some_and(|it| it.is_by_tag)
    }

    /// Whether a bundle moves even if its clients have to wait. A single key always does: its tag would be split.
    pub fn is_forced(&self) -> bool {
        (self.extension.as_ref()).is_some_and(|it| it.is_forced || !it.is_by_tag)
    }

    /// Whether a further tag may stay in its shard for lack of space. Each one makes the layout longer.
    pub fn may_leave_tag(&self) -> bool {
        self.is_by_tag() && self.to.stayed.len() < STAYED_MAX
    }

    /// The large bundle that is copied or purged.
    pub fn copying(&self) -> Option<&Copying> {
        self.extension.as_ref()?.copying.as_ref()
    }

    /// The name of the bundle of a key in the running move.
    #[inline]
    pub fn name_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        match self.is_by_tag() {
            true => slot::hash_tag(key),
            false => key,
        }
    }

    /// The bundle of a key in the running move.
    pub fn bundle_of(&self, key: &[u8]) -> Bundle {
        match self.is_by_tag() {
            true => Bundle::Tag(slot::hash_tag(key).into()),
            false => Bundle::Key(key.into()),
        }
    }

    /// The hash of the bundle of a key.
    pub fn hash(&self, key: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.seed.0, self.seed.1).hash(self.name_of(key))
    }

    /// The position of a key in the order of the running move.
    pub fn position(&self, key: &[u8]) -> u64 {
        self.hash(key) >> (64 - POSITION_BITS)
    }

    /// Whether the running move takes a key from this shard.
    pub fn leaves(&self, shard: u16, key: &[u8]) -> bool {
        self.from.owner(key) == shard && self.to.owner(key) != shard
    }

    /// The shard of a key.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> u16 {
        let (Boundary { start, left, .. }, to) = (self.boundary, self.to.owner(key));
        let from = if left == 0 { to } else { self.from.owner(key) };
        match from != to && self.position(key).wrapping_sub(start) % POSITIONS < left {
            true => from,
            false => to,
        }
    }

    /// Whether the step over these positions gives a key another owner.
    pub fn moves_in(&self, positions: &Range<u64>, key: &[u8]) -> bool {
        self.from.owner(key) != self.to.owner(key) && positions.contains(&self.position(key))
    }

    /// Whether keys with the same `{tag}` may be in different shards.
    #[inline]
    pub fn may_split_tags(&self) -> bool {
        self.boundary.left > 0 && !self.is_by_tag() || !self.to.pinned.is_empty()
    }

    /// Whether the tag of this key may be split among shards.
    pub fn splits_tag(&self, key: &[u8]) -> bool {
        let (name, mut pinned) = (
            slot::hash_tag(key),
            self.from.pinned.keys().chain(self.to.pinned.keys()),
        );
        name.len() < key.len()
            && (self.from.differs_at(&self.to, name) || pinned.any(|it| slot::hash_tag(it) == name))
    }

    /// The shards to which a node may ever have sent a unit that declares this key.
    pub fn homes(&self, key: &[u8]) -> BTreeSet<u16> {
        let was_spread = self
            .ever_spread
            .iter()
            .any(|it| slot::hash_tag(key).starts_with(it));
        let owners = self
            .ever_slots
            .iter()
            .filter(|_| was_spread)
            .map(|it| it.of(slot::of_key(key)));
        owners
            .filter(|&it| it < self.shards)
            .chain([MAIN])
            .collect()
    }

    /// Whether keys may have moved since the first attempt of a request that is repeated at this time.
    #[inline]
    pub fn is_recent(&self, at_ms: u64) -> bool {
        self.boundary.left > 0 || self.has_just_ended(at_ms)
    }

    fn has_just_ended(&self, at_ms: u64) -> bool {
        at_ms < self.ended_ms.saturating_add(RECENT_MS)
    }

    /// The shards that may have owned a key during that time.
    pub fn recent_owners(&self, key: &[u8], at_ms: u64) -> BTreeSet<u16> {
        match self.has_just_ended(at_ms) {
            true => self.homes(key),
            false => [self.from.owner(key), self.owner(key)].into(),
        }
    }

    /// The ranges after all accepted moves.
    pub fn goal(&self) -> Ranges {
        self.moves
            .iter()
            .skip(1)
            .fold(self.to.clone(), |ranges, it| {
                ranges.after(it, self.first_shards)
            })
    }

    /// The layout that has accepted a move; `None` if that would change nothing. No key has another owner in it.
    pub fn accept(&self, request: &Move, at_ms: u64) -> Option<Layout> {
        let (before, mut next) = (self.goal(), self.changed());
        let after = before.after(request, self.first_shards);
        if after == before || self.moves.last() == Some(request) {
            return None;
        }
        let is_reverse = match (self.moves.first(), request) {
            (Some(Move::Reshard(_)), Move::Reshard(shards)) => *shards == self.from.slots.shards,
            (Some(Move::Spread(running, _)), Move::Gather(prefix)) => {
                running == prefix && !self.from.range_of(prefix).1
            }
            (Some(Move::Gather(running)), Move::Spread(prefix, _)) => {
                running == prefix && self.from.range_of(prefix).1
            }
            _ => false,
        };
        if is_reverse {
            let Boundary { start, left, .. } = self.boundary;
            (next.moves[0], next.ended_ms) = (request.clone(), at_ms);
            std::mem::swap(&mut next.from, &mut next.to);
            if let Some(extension) = &mut next.extension {
                extension.copying = self.copying().map(Copying::abandoned);
            }
            next.boundary.start = (start + left) % POSITIONS;
            next.boundary.left = (POSITIONS - left) * u64::from(self.from.differs(&self.to));
            // It must also hold after the moves that wait, and for longer prefixes.
            let goal = next.goal();
            next.moves.extend(
                (goal.prefixes != after.prefixes
                    || self.moves.len() > 1 && goal.slots.shards != after.slots.shards)
                    .then(|| request.clone()),
            );
            next.prepare();
        } else {
            next.moves.push(request.clone());
            if self.moves.is_empty() {
                next.begin();
            }
        }
        Some(next)
    }

    /// Begins the first of the moves, if there is one.
    fn begin(&mut self) {
        self.from = self.to.clone();
        if let Some(extension) = &mut self.extension {
            // A tag moves whole from one shard, so its pinned keys first join the others.
            extension.is_by_tag = self.to.pinned.is_empty();
            extension.is_forced &= !self.moves.is_empty();
            if !extension.is_by_tag {
                self.moves.insert(0, Move::Unite);
            }
        }
        if let Some(request) = self.moves.first() {
            self.to = self.from.after(request, self.first_shards);
            (self.boundary.start, self.boundary.left) =
                (0, POSITIONS * u64::from(self.from.differs(&self.to)));
            self.ever_slots.insert(self.to.slots.clone());
            if let Move::Spread(prefix, _) = request {
                self.ever_spread.insert(prefix.clone());
            }
            self.prepare();
        }
    }

    /// A cluster that keeps its only shard needs no step.
    fn prepare(&mut self) {
        self.boundary.preparing = PREPARING_STEPS * u8::from(self.shards_in_step() > 1);
        self.end_if_done();
    }

    fn end_if_done(&mut self) {
        if (self.boundary.preparing, self.boundary.left) == (0, 0) && self.copying().is_none() {
            self.moves.remove(0);
            self.begin();
        }
    }

    /// Number of shards that take part in the next step.
    pub fn shards_in_step(&self) -> u16 {
        self.shards.max(self.to.slots.shards)
    }

    /// The positions of the next step: at most so many. A copy is handed over alone, and a purge locks no key.
    pub fn next_positions(&self, most: u64) -> Range<u64> {
        let most = self.copying().map_or(most, |it| {
            most.min(matches!(it.stage, Stage::Sending(..)).into())
        });
        let Boundary {
            start,
            left,
            preparing,
            ..
        } = self.boundary;
        start..(start + most.min(left) * u64::from(preparing == 0)).min(POSITIONS)
    }

    /// This layout with another state of its copy, and with a further tag that stays in a shard. The caller then
    /// applies [`after_step`](Self::after_step).
    pub fn with_copying(
        &self,
        copying: Option<Copying>,
        stayed: Option<&(Bundle, u16, Hindrance)>,
    ) -> Layout {
        let mut next = self.clone();
        if let Some(&(ref bundle, shard, hindrance)) = stayed {
            assert!(self.is_by_tag(), "only a whole tag stays");
            (next.to.stayed).insert(bundle.name().into(), (shard, hindrance));
        }
        if let Some(extension) = &mut next.extension {
            extension.copying = copying;
        }
        next
    }

    /// The layout after a step up to the position `end`.
    pub fn after_step(&self, end: u64, (seed, at_ms): ((u64, u64), u64)) -> Layout {
        let (mut next, old) = (self.clone(), self.boundary);
        if old.left == POSITIONS && old.preparing > 0 {
            next.seed = seed;
        }
        next.shards = self.shards_in_step();
        next.boundary = Boundary {
            version: old.version + 1,
            steps: old.steps + 1,
            preparing: old.preparing.saturating_sub(1),
            start: end % POSITIONS,
            left: old.left - (end - old.start),
            is_shared: true,
        };
        if old.left > 0 && next.boundary.left == 0 {
            next.ended_ms = at_ms;
        }
        next.end_if_done();
        next
    }

    /// The time by which the keys have expired that earlier moves may have left in a replica. No step removes a key
    /// that the leader has swept.
    pub fn left_until_ms(&self) -> u64 {
        self.extension
            .as_ref()
            .map_or(u64::MAX, |it| it.since_ms.max(self.ended_ms))
    }

    /// The same layout at another boundary.
    pub fn at(&self, boundary: Boundary) -> Layout {
        Layout {
            boundary,
            ..self.clone()
        }
    }

    fn is_valid(&self) -> bool {
        let Boundary { start, left, .. } = self.boundary;
        (1..=self.shards).contains(&self.first_shards)
            && self.shards <= SHARDS_MAX
            && start < POSITIONS
            && left <= POSITIONS
            && (left == 0 || self.from.is_within(self.shards))
            && (left == POSITIONS || self.to.is_within(self.shards))
            && self.copying().is_none_or(|it| {
                let purging = match it.stage {
                    Stage::Sending(..) => it.source,
                    Stage::Purging(shard, _) => shard,
                };
                it.source.max(it.target).max(purging) < self.shards
            })
    }
}

encoded! { struct Boundary { version, steps, preparing, start, left, is_shared } }
encoded! { struct Extension { is_by_tag, is_forced, copying, since_ms } }

/// The extension and the names that have stayed are last, so that a layout without them has the bytes of format 5.
impl Encoded for Layout {
    fn put(&self, out: &mut Vec<u8>) {
        self.boundary.put(out);
        (self.first_shards, (self.shards, self.seed)).put(out);
        self.from.put(out);
        self.to.put(out);
        self.moves.put(out);
        self.ended_ms.put(out);
        self.ever_spread.put(out);
        self.ever_slots.put(out);
        if let Some(extension) = &self.extension {
            extension.put(out);
            self.from.stayed.put(out);
            self.to.stayed.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut layout = Layout {
            boundary: Encoded::take(reader)?,
            first_shards: Encoded::take(reader)?,
            shards: Encoded::take(reader)?,
            seed: Encoded::take(reader)?,
            from: Encoded::take(reader)?,
            to: Encoded::take(reader)?,
            moves: Encoded::take(reader)?,
            ended_ms: Encoded::take(reader)?,
            ever_spread: Encoded::take(reader)?,
            ever_slots: Encoded::take(reader)?,
            extension: Trailing::take(reader)?.0,
        };
        if layout.extension.is_some() {
            (layout.from.stayed, layout.to.stayed) = Encoded::take(reader)?;
        }
        Some(layout)
            .filter(Layout::is_valid)
            .ok_or(Malformed::Number)
    }
}
