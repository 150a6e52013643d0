//! The router: which shards the keys of a unit are in. Commands, transactions, the commands of scripts and the receiver
//! of a forwarded unit all use it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::codec::Key;
use super::id::CommandId::{
    Del, Exists, Mset, Msetex, Msetnx, Psetex, Set, Setex, Setnx, Type, Unlink,
};
use super::layout::Layout;
use super::loan::{Claim, Extent};
use super::ranges::MAIN;
use super::ranges::Slots;
use crate::slot;
use crate::wire::request::Args;

use super::data::{Command, Many, Time};
use super::parse;
use super::spec::{CommandSpec, Group, Keys, flag};

/// The shards that a unit needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reach {
    /// None: it runs on any node.
    #[default]
    None,
    /// The leader of any one shard: it names no key, but may use some.
    Any,
    /// This one.
    One(u16),
    /// Several, by the keys that it names.
    Several,
    /// All, of which there are several.
    All,
}

impl Reach {
    /// What two parts of a unit need together.
    pub fn and(self, other: Reach) -> Reach {
        match (self, other) {
            (Reach::None, reach) | (reach, Reach::None) => reach,
            (Reach::Any, reach) | (reach, Reach::Any) => reach,
            (Reach::All, _) | (_, Reach::All) => Reach::All,
            (one, other) if one == other => one,
            _ => Reach::Several,
        }
    }

    /// Whether the leader of this shard has all that is needed.
    pub fn is_within(self, shard: u16) -> bool {
        self.and(Reach::One(shard)) == Reach::One(shard)
    }
}

impl Claim {
    /// What a command or a call of a script needs, apart from the keys that scripts and patterns compute.
    pub fn of_command(spec: &CommandSpec, args: Args<'_>) -> Claim {
        let has_keys = spec.is(flag::WRITE | flag::READONLY) || spec.is_script();
        let keys = spec.keys.positions(args).filter(|_| has_keys);
        let is_on_slot = spec.group == Group::Cluster && spec.parser.is_some();
        Claim {
            keys: keys.map(|at| args.at(at).into()).collect(),
            extent: match spec.is_on_all_keys() || is_on_slot {
                true if spec.is(flag::WRITE) || spec.is_search() => Extent::Shard,
                true => Extent::Listing,
                false => Extent::Keys,
            },
        }
    }

    /// What must not be lent while a command runs within one shard. Patterns may name any of its keys.
    pub fn of_access(spec: &CommandSpec, args: Args<'_>) -> Claim {
        let mut claim = Claim::of_command(spec, args);
        if spec.has_key_patterns() && spec.reads_other_keys(args) {
            claim.extent = Extent::Shard;
        }
        claim
    }

    /// The keys whose values a command may read. Of its other keys, it needs the type and the expiry at most.
    pub fn of_values(spec: &CommandSpec, args: Args<'_>) -> Claim {
        match spec.id {
            Del | Exists | Mset | Msetex | Msetnx | Psetex | Setex | Setnx | Type | Unlink => {
                Claim::default()
            }
            Set if args.iter().skip(3).all(needs_no_value) => Claim::default(),
            _ => Claim::of_access(spec, args),
        }
    }

    /// The claim of these keys.
    pub fn of_keys<'k>(keys: impl Iterator<Item = &'k [u8]>) -> Claim {
        Claim {
            keys: keys.map(Into::into).collect(),
            extent: Extent::Keys,
        }
    }
}

/// Whether a word among the options of SET leaves the former value unread.
fn needs_no_value(word: &[u8]) -> bool {
    let options = ["EX", "PX", "EXAT", "PXAT", "KEEPTTL", "NX", "XX"];
    word.iter().all(u8::is_ascii_digit) || options.iter().any(|it| parse::is(word, it))
}

/// The ownership table: which shard has which keys.
#[derive(Debug, Clone)]
pub struct Owners {
    shards: u16,
    layout: Option<Arc<Layout>>,
}

impl Owners {
    /// The slots are divided evenly among so many shards.
    #[inline]
    pub fn new(shards: u16) -> Owners {
        Owners {
            shards,
            layout: None,
        }
    }

    /// The owners in a layout.
    pub fn of(layout: Arc<Layout>) -> Owners {
        Owners {
            shards: layout.shards,
            layout: Some(layout),
        }
    }

    /// The layout; `None` before the first move.
    #[inline]
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    /// Number of shards that may have keys.
    #[inline]
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// Number of shards with which the cluster was created.
    #[inline]
    pub fn first_shards(&self) -> u16 {
        self.layout().map_or(self.shards, |it| it.first_shards)
    }

    /// Number of the steps of all moves so far.
    #[inline]
    pub fn steps(&self) -> u64 {
        self.layout().map_or(0, |it| it.boundary.steps)
    }

    /// The slots as cluster clients see them. A cluster that was created with one shard keeps its one master.
    pub fn shown_slots(&self) -> Slots {
        match self.layout() {
            None => Slots::even(self.shards),
            Some(it) => {
                let ranges = if it.boundary.preparing > 0 && it.boundary.left > 0 {
                    &it.from
                } else {
                    &it.to
                };
                match it.first_shards > 1 && ranges.range_of(b"").1 {
                    true => ranges.slots.clone(),
                    false => Slots::even(1),
                }
            }
        }
    }

    /// The shard that has a key.
    #[inline]
    pub fn of_key(&self, key: &[u8]) -> u16 {
        match &self.layout {
            None => slot::shard_of(slot::of_key(key), self.shards),
            Some(layout) => layout.owner(key),
        }
    }

    /// The shards that have these keys of any databases.
    pub fn shards_of<'k>(&self, keys: impl IntoIterator<Item = &'k (u8, Key)>) -> BTreeSet<u16> {
        keys.into_iter().map(|(_, key)| self.of_key(key)).collect()
    }

    /// The parts of a claim that other shards than [`MAIN`] have to lend.
    pub fn lenders(&self, claim: Claim) -> BTreeMap<u16, Claim> {
        let mut parts = BTreeMap::<u16, Claim>::new();
        for shard in (0..self.shards).take_while(|_| claim.is_whole()) {
            parts.entry(shard).or_default().extent = claim.extent;
        }
        for key in claim.keys {
            parts.entry(self.of_key(&key)).or_default().keys.insert(key);
        }
        parts.remove(&MAIN);
        parts
    }

    /// What a unit with these keys needs.
    #[inline]
    pub fn of_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Reach {
        match self.shards {
            1 => Reach::One(0),
            _ => keys.fold(Reach::Any, |reach, key| {
                reach.and(Reach::One(self.of_key(key)))
            }),
        }
    }

    /// Before the first move: what a unit with keys in these slots needs; [`slot::ALL`] stands for any.
    #[inline]
    pub fn of_slots(&self, slots: impl Iterator<Item = u16>) -> Reach {
        if self.shards == 1 {
            return Reach::One(0);
        }
        slots.fold(Reach::Any, |reach, slot| match slot {
            slot::ALL => reach.and(Reach::Several),
            slot => reach.and(Reach::One(slot::shard_of(slot, self.shards))),
        })
    }

    /// What a command or a call of a script needs.
    #[inline]
    pub fn of_command(&self, spec: &CommandSpec, args: Args<'_>) -> Reach {
        let has_keys = spec.keys != Keys::NONE && spec.is(flag::WRITE | flag::READONLY);
        match () {
            () if has_keys || spec.is_script() => match self.shards > 1 && self.layout.is_some() {
                true if spec.reads_other_keys(args) => Reach::Several,
                true => self.of_keys(spec.keys.positions(args).map(|at| args.at(at))),
                false => self.of_slots(spec.slots(args)),
            },
            () if spec.is_on_all_keys() && self.shards > 1 => Reach::All,
            () if spec.is_on_all_keys() => Reach::One(0),
            () if spec.group == Group::Cluster => self.of_named_slot(spec, args),
            () => Reach::None,
        }
    }

    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT need the shard of their slot, if their arguments are valid.
    fn of_named_slot(&self, spec: &CommandSpec, args: Args<'_>) -> Reach {
        match parse::data(spec, args, Time::default(), 0) {
            Some(Ok(Command::Many(
                Many::CountKeysInSlot { slot } | Many::GetKeysInSlot { slot, .. },
            ))) => match self.shards > 1 && self.layout.is_some() {
                true => Reach::All,
                false => self.of_slots([slot].into_iter()),
            },
            _ => Reach::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::resolve;
    use crate::wire::request::OwnedArgs;

    fn reach(shards: u16, line: &str) -> Reach {
        let mut args = OwnedArgs::default();
        line.split(' ').for_each(|word| args.push(word.as_bytes()));
        let spec = resolve::command(args.args()).expect("a command");
        Owners::new(shards).of_command(spec, args.args())
    }

    #[test]
    fn a_command_needs_the_shards_of_its_keys() {
        // `a` has slot 15495, `b` 3300.
        for (line, expected) in [
            ("PING", Reach::None),
            ("GET a", Reach::One(1)),
            ("MSET b a {b}c a", Reach::One(0)),
            ("MGET a b", Reach::Several),
            ("SORT b BY {b}*", Reach::One(0)),
            ("SORT b BY *", Reach::Several),
            ("EVAL text 0 a", Reach::Any),
            ("FCALL_RO name 1 a b", Reach::One(1)),
            ("DBSIZE", Reach::All),
            ("CLUSTER COUNTKEYSINSLOT 9000", Reach::One(1)),
            ("CLUSTER COUNTKEYSINSLOT -1", Reach::None),
        ] {
            assert_eq!(reach(2, line), expected, "{line}");
            let with_one = if expected == Reach::None {
                expected
            } else {
                Reach::One(0)
            };
            assert_eq!(reach(1, line), with_one, "{line}");
        }
    }

    #[test]
    fn only_keys_of_one_shard_are_within_it() {
        assert!(
            [Reach::None, Reach::Any, Reach::One(1)]
                .iter()
                .all(|it| it.is_within(1))
        );
        assert!(
            ![Reach::One(0), Reach::Several, Reach::All]
                .iter()
                .any(|it| it.is_within(1))
        );
    }
}
