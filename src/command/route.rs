//! The router: which shards the keys of a unit are in. Commands, transactions, the commands of scripts and the receiver
//! of a forwarded unit all use it.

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

/// The ownership table: which shard has which keys.
#[derive(Debug, Clone, Copy)]
pub struct Owners {
    shards: u16,
}

impl Owners {
    /// The slots are divided evenly among so many shards.
    #[inline]
    pub fn new(shards: u16) -> Owners {
        Owners { shards }
    }

    /// What a unit with these keys needs.
    #[inline]
    pub fn of_keys<'k>(self, keys: impl Iterator<Item = &'k [u8]>) -> Reach {
        self.of_slots(keys.map(slot::of_key))
    }

    /// What a unit with keys in these slots needs; [`slot::ALL`] stands for any.
    #[inline]
    pub fn of_slots(self, slots: impl Iterator<Item = u16>) -> Reach {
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
    pub fn of_command(self, spec: &CommandSpec, args: Args<'_>) -> Reach {
        let has_keys = spec.keys != Keys::NONE && spec.is(flag::WRITE | flag::READONLY);
        match () {
            () if has_keys || spec.is_script() => self.of_slots(spec.slots(args)),
            () if spec.is_on_all_keys() && self.shards > 1 => Reach::All,
            () if spec.is_on_all_keys() => Reach::One(0),
            () if spec.group == Group::Cluster => self.of_named_slot(spec, args),
            () => Reach::None,
        }
    }

    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT need the shard of their slot, if their arguments are valid.
    fn of_named_slot(self, spec: &CommandSpec, args: Args<'_>) -> Reach {
        match parse::data(spec, args, Time::default(), 0) {
            Some(Ok(Command::Many(
                Many::CountKeysInSlot { slot } | Many::GetKeysInSlot { slot, .. },
            ))) => self.of_slots([slot].into_iter()),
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
