//! How a command uses its keys: the flags of Redis's key specifications. The ACL derives read and write permissions
//! from them, and `COMMAND` reports them.

use crate::wire::request::Args;

/// The value is only read.
pub const RO: u16 = 1;
/// The value is read and changed.
pub const RW: u16 = 1 << 1;
/// The value is replaced without being read.
pub const OW: u16 = 1 << 2;
/// The key is deleted without being read.
pub const RM: u16 = 1 << 3;
/// The reply or another key reveals the value. It needs the permission to read.
pub const ACCESS: u16 = 1 << 4;
/// Existing data may change.
pub const UPDATE: u16 = 1 << 5;
/// Data are only added.
pub const INSERT: u16 = 1 << 6;
/// Data are removed.
pub const DELETE: u16 = 1 << 7;
/// The argument is no key, but clients choose the node by its slot.
pub const NOT_KEY: u16 = 1 << 8;
/// The key specification may miss keys.
pub const INCOMPLETE: u16 = 1 << 9;
/// The flags depend on the arguments.
const VARIABLE: u16 = 1 << 10;
/// The flags that need the permission to write.
pub const CHANGES: u16 = UPDATE | INSERT | DELETE;

/// The names of the flags, in the order of their bits.
const NAMES: [&str; 11] = [
    "RO",
    "RW",
    "OW",
    "RM",
    "access",
    "update",
    "insert",
    "delete",
    "not_key",
    "incomplete",
    "variable_flags",
];

/// How a command uses its keys.
#[derive(Debug)]
pub struct KeyAccess {
    /// The flags of its keys in their order. The last entry also applies to all further keys.
    pub(super) flags: &'static [u16],
    /// The flags of a request, if they depend on its arguments.
    pub(super) of_arguments: Option<fn(Args<'_>) -> u16>,
}

impl KeyAccess {
    /// The flags of the `nth` key, counted from 0, as the key specification states them.
    ///
    /// # Panics
    /// The command has neither keys nor shard channels.
    #[inline]
    pub fn declared(&self, nth: usize) -> u16 {
        let flags = self.flags[nth.min(self.flags.len() - 1)];
        flags | self.of_arguments.map_or(0, |_| VARIABLE)
    }

    /// The flags of the `nth` key in a request.
    ///
    /// # Panics
    /// As for [`declared`](Self::declared).
    #[inline]
    pub fn of(&self, nth: usize, args: Args<'_>) -> u16 {
        match self.of_arguments {
            Some(flags_of) => flags_of(args),
            None => self.declared(nth),
        }
    }

    /// Whether the declared flags of any key include one of `flags`.
    pub const fn has(&self, flags: u16) -> bool {
        let mut rest = self.flags;
        while let [first, others @ ..] = rest {
            if *first & flags != 0 {
                return true;
            }
            rest = others;
        }
        false
    }
}

/// The names of flags, in Redis's order.
pub fn names(flags: u16) -> Vec<&'static str> {
    let bits = (0..NAMES.len()).filter(|bit| flags & 1 << bit != 0);
    bits.map(|bit| NAMES[bit]).collect()
}

fn has_option(options: Args<'_>, names: &[&str]) -> bool {
    let is_named = |word: &[u8]| {
        names
            .iter()
            .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    options.iter().any(is_named)
}

/// SET: a comparison reveals the value, like GET.
pub(super) fn of_set(args: Args<'_>) -> u16 {
    match has_option(args.skip(3), &["GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]) {
        true => RW | ACCESS | UPDATE,
        false => OW | UPDATE,
    }
}

/// DELEX: a comparison reveals the value.
pub(super) fn of_delex(args: Args<'_>) -> u16 {
    match args.len() {
        2 => RM | DELETE,
        _ => RW | ACCESS | DELETE,
    }
}

/// BITFIELD.
pub(super) fn of_bitfield(args: Args<'_>) -> u16 {
    match has_option(args.skip(2), &["SET", "INCRBY"]) {
        true => RW | ACCESS | UPDATE,
        false => RO | ACCESS,
    }
}
