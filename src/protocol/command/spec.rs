//! One row of the command table: all facts of a command.

use std::ops::Range;

use super::data::Parser;
use super::effect::{Affinity, Effect, RunsOn};
use super::id::CommandId;
use super::key_access::{self, KeyAccess};
use super::modules::MODULE_TYPES;
use super::tip::Tip;
use super::{migrate, sort};
use crate::slot;
use crate::wire::number;
use crate::wire::request::Args;

/// One command or subcommand.
#[derive(Debug)]
pub struct CommandSpec {
    /// Its name in code.
    pub id: CommandId,
    /// Its name on the wire, in lower case; that of a subcommand is `container|name`.
    pub name: &'static str,
    /// Number of arguments including the name: exactly `n`, or at least `-n` if negative.
    pub arity: i8,
    /// Bits of [`flag`].
    pub flags: u32,
    /// Positions of the arguments that are keys.
    pub keys: Keys,
    /// The group of commands to which it belongs.
    pub group: Group,
    /// The version of Redis or Valkey that introduced it. Marline's own commands have a 7.0 version, because
    /// clients compare it with `redis_version`.
    pub since: &'static str,
    /// What it changes, and so how often it may run.
    pub effect: Effect,
    /// Where it runs in a cluster.
    pub runs_on: RunsOn,
    /// Which connection of the balancer may carry it.
    pub affinity: Affinity,
    /// How it uses its keys. The ACL relies on this.
    pub key_access: KeyAccess,
    /// The tips for clients in `COMMAND INFO`.
    pub tips: &'static [Tip],
    /// Its time complexity in Marline. A key and an element count as constant in size.
    pub complexity: &'static str,
    /// The arguments, in Redis's notation.
    pub syntax: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// The parser of its arguments; `None` unless it is a data command.
    pub parser: Option<Parser>,
}

impl CommandSpec {
    /// Whether it concerns all keys.
    pub fn is_on_all_keys(&self) -> bool {
        self.runs_on == RunsOn::AllShards
    }

    /// Whether it is a command on indexes.
    #[inline]
    pub fn is_search(&self) -> bool {
        self.group == Group::Module && self.is_on_all_keys()
    }

    /// Whether it may read keys after its turn, in slices or on another thread.
    #[inline]
    pub fn reads_later(&self) -> bool {
        self.is_search() || self.id == CommandId::Keys
    }

    /// The arguments by which a client of a cluster chooses the node: the keys, or the shard channels.
    pub fn routing_arguments(&self) -> Keys {
        match self.key_access.has(key_access::NOT_KEY) {
            true if matches!(self.effect, Effect::Subscription) => Keys::ALL,
            true => Keys::ONE,
            false => self.keys,
        }
    }

    /// Whether it may read keys that its arguments do not name.
    pub fn reads_other_keys(&self, args: Args<'_>) -> bool {
        let has_patterns = self.has_key_patterns() && sort::pattern_slots(args).next().is_some();
        self.is_on_all_keys() || self.group == Group::Cluster || has_patterns
    }

    /// Whether it adds to a list, a sorted set or a stream, and so may signal that earlier writes are done.
    #[inline]
    pub fn is_push(&self) -> bool {
        matches!(self.group, Group::List | Group::SortedSet | Group::Stream)
            && self.is(flag::DENYOOM)
    }

    /// Whether it runs a script or a function.
    #[inline]
    pub fn is_script(&self) -> bool {
        use CommandId::{Eval, EvalRo, Evalsha, EvalshaRo, Fcall, FcallRo};
        matches!(
            self.id,
            Eval | EvalRo | Evalsha | EvalshaRo | Fcall | FcallRo
        )
    }

    /// Whether its arguments may have patterns that name further keys.
    pub fn has_key_patterns(&self) -> bool {
        matches!(self.id, CommandId::Sort | CommandId::SortRo)
    }

    /// Slots of its keys, also of those that patterns name; [`slot::ALL`] if these may be in several.
    pub fn slots(&self, args: Args<'_>) -> impl Iterator<Item = u16> {
        let keys = self.keys.positions(args);
        let keys = keys.map(move |at| slot::of_key(args.at(at)));
        let named = self.has_key_patterns().then(|| sort::pattern_slots(args));
        keys.chain(named.into_iter().flatten())
    }
}

/// The first position at which GEORADIUSBYMEMBER has an option; GEORADIUS has its unit there.
const OPTIONS_OF_SEARCH: usize = 5;

/// Which arguments are keys: every `step`th from `first` to `last` (negative: from the end), and those after their
/// number, which is argument `count`. `first` and `count` are 0 if there are none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keys {
    /// Position of the first key.
    pub first: i8,
    /// Position of the last key.
    pub last: i8,
    /// Distance between two keys.
    pub step: i8,
    /// Position of the number of keys that follow it; it has another meaning in [`STREAMS`](Keys::STREAMS) and
    /// [`STORED`](Keys::STORED), [`SORTED`](Keys::SORTED) and [`MIGRATED`](Keys::MIGRATED).
    pub count: u8,
}

impl Keys {
    /// No argument is a key.
    pub const NONE: Keys = Keys::new(0, 0, 0);
    /// The first argument.
    pub const ONE: Keys = Keys::new(1, 1, 1);
    /// The first two arguments.
    pub const TWO: Keys = Keys::new(1, 2, 1);
    /// All arguments.
    pub const ALL: Keys = Keys::new(1, -1, 1);
    /// Every other argument.
    pub const PAIRS: Keys = Keys::new(1, -1, 2);
    /// Every third argument.
    pub const TRIPLES: Keys = Keys::new(1, -1, 3);
    /// The second argument.
    pub const SECOND: Keys = Keys::new(2, 2, 1);
    /// All arguments from the second on.
    pub const FROM_SECOND: Keys = Keys::new(2, -1, 1);

    /// The first half of the arguments after the word `STREAMS`.
    pub const STREAMS: Keys = Keys {
        count: u8::MAX,
        ..Keys::NONE
    };
    /// The first argument, and those after the options `STORE` and `STOREDIST`.
    pub const STORED: Keys = Keys {
        count: u8::MAX,
        ..Keys::ONE
    };
    /// The first argument, and the one after the option `STORE` of SORT.
    pub const SORTED: Keys = Keys {
        count: u8::MAX - 1,
        ..Keys::ONE
    };
    /// The third argument, or those after the option `KEYS` of MIGRATE.
    pub const MIGRATED: Keys = Keys {
        count: u8::MAX - 2,
        ..Keys::new(3, 3, 1)
    };
    /// All arguments but the last one.
    pub const ALL_BUT_LAST: Keys = Keys::new(1, -2, 1);
    /// The arguments after their number, which is the second one.
    pub const COUNTED_SECOND: Keys = Keys {
        count: 2,
        ..Keys::NONE
    };
    /// The arguments after their number, which is the first one.
    pub const COUNTED: Keys = Keys {
        count: 1,
        ..Keys::NONE
    };
    /// Every other argument after the number of keys, which is the first one.
    pub const COUNTED_PAIRS: Keys = Keys {
        step: 2,
        ..Keys::COUNTED
    };
    /// The first argument, and those after their number, which is the second one.
    pub const COUNTED_AFTER_ONE: Keys = Keys {
        count: 2,
        ..Keys::ONE
    };

    const fn new(first: i8, last: i8, step: i8) -> Keys {
        Keys {
            first,
            last,
            step,
            count: 0,
        }
    }

    /// Positions of the keys in a request.
    #[inline]
    pub fn positions(self, args: Args<'_>) -> impl Iterator<Item = usize> {
        let last = match self.last {
            last if last < 0 => args.len().saturating_sub(last.unsigned_abs().into()),
            last => last.unsigned_abs().into(),
        };
        let first = usize::from(self.first.unsigned_abs());
        let mut positions = Positions {
            fixed: first..if first == 0 {
                0
            } else {
                args.len().min(last + 1)
            },
            counted: 0..0,
            step: usize::from(self.step.max(1).unsigned_abs()),
            named: Vec::new().into_iter(),
        };
        if self.count > 0 {
            self.add_movable(args, &mut positions);
        }
        positions
    }

    /// Adds the keys whose positions depend on other arguments.
    fn add_movable(self, args: Args<'_>, positions: &mut Positions) {
        let len = args.len();
        match self {
            Keys::STORED => {
                let is_store = |word: &[u8]| {
                    word.eq_ignore_ascii_case(b"STORE") || word.eq_ignore_ascii_case(b"STOREDIST")
                };
                // A key that is named like the option is not the option.
                let mut is_key = false;
                let stored = (OPTIONS_OF_SEARCH + 1..len).filter(|&at| {
                    is_key = !is_key && is_store(args.at(at - 1));
                    is_key
                });
                positions.named = Vec::from_iter(stored).into_iter();
            }
            Keys::SORTED => positions.named = Vec::from_iter(sort::destination(args)).into_iter(),
            Keys::MIGRATED => positions.fixed = migrate::key_positions(args),
            Keys::STREAMS => {
                let first = streams_position(args) + 1;
                positions.counted = first..first + len.saturating_sub(first) / 2;
            }
            _ => {
                let first = usize::from(self.count) + 1;
                let count = args.get(first - 1).and_then(number::parse_u64);
                let count = usize::try_from(count.unwrap_or(0)).unwrap_or(usize::MAX);
                positions.counted = first..len.min(first + count.min(len) * positions.step);
            }
        }
    }
}

/// See [`Keys::positions`].
struct Positions {
    fixed: Range<usize>,
    /// The keys that follow their number, or the word `STREAMS`.
    counted: Range<usize>,
    /// The distance between the keys in both ranges.
    step: usize,
    /// The keys that follow an option.
    named: std::vec::IntoIter<usize>,
}

impl Iterator for Positions {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let range = match (self.fixed.is_empty(), self.counted.is_empty()) {
            (false, _) => &mut self.fixed,
            (_, false) => &mut self.counted,
            _ => return self.named.next(),
        };
        range.start += self.step;
        Some(range.start - self.step)
    }
}

/// Position of the option `STREAMS`, or the number of arguments without it. A group or consumer may have that name too.
fn streams_position(args: Args<'_>) -> usize {
    let mut at = 1;
    while let Some(word) = args.get(at) {
        if word.eq_ignore_ascii_case(b"STREAMS") {
            return at;
        }
        let is_group = word.eq_ignore_ascii_case(b"GROUP");
        at += if is_group { 3 } else { 1 };
    }
    args.len()
}

/// Groups of commands, as in Redis's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum Group {
    String,
    Bitmap,
    HyperLogLog,
    List,
    Set,
    SortedSet,
    Geo,
    Hash,
    Stream,
    Module,
    Keyspace,
    Transaction,
    Pubsub,
    Connection,
    Server,
    Scripting,
    Cluster,
    None,
}

impl Group {
    /// The names that `HELP @group` accepts, the most common first. Each module has its own.
    pub fn topics() -> impl Iterator<Item = &'static str> {
        [
            Group::String,
            Group::Hash,
            Group::List,
            Group::Set,
            Group::SortedSet,
            Group::Stream,
            Group::Geo,
            Group::Keyspace,
            Group::Bitmap,
            Group::HyperLogLog,
            Group::Transaction,
            Group::Pubsub,
            Group::Connection,
            Group::Server,
            Group::Scripting,
            Group::Cluster,
        ]
        .into_iter()
        .map(Group::name)
        .chain(MODULE_TYPES.iter().map(|it| &it.category[1..]))
    }

    /// The name in `HELP`.
    pub fn name(self) -> &'static str {
        match self {
            Group::String => "string",
            Group::Bitmap => "bitmap",
            Group::HyperLogLog => "hyperloglog",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted_set",
            Group::Geo => "geo",
            Group::Hash => "hash",
            Group::Stream => "stream",
            Group::Module => "module",
            Group::Keyspace => "generic",
            Group::Transaction => "transactions",
            Group::Pubsub => "pubsub",
            Group::Connection => "connection",
            Group::Server | Group::None => "server",
            Group::Scripting => "scripting",
            Group::Cluster => "cluster",
        }
    }

    /// The name in `COMMAND DOCS`.
    pub fn documented_name(self) -> &'static str {
        match self == Group::SortedSet {
            true => "sorted-set",
            false => self.name(),
        }
    }

    /// Redis's ACL category of the group.
    pub(super) fn category(self) -> Option<&'static str> {
        match self {
            Group::String => Some("@string"),
            Group::Bitmap => Some("@bitmap"),
            Group::HyperLogLog => Some("@hyperloglog"),
            Group::List => Some("@list"),
            Group::Set => Some("@set"),
            Group::SortedSet => Some("@sortedset"),
            Group::Geo => Some("@geo"),
            Group::Hash => Some("@hash"),
            Group::Stream => Some("@stream"),
            Group::Keyspace => Some("@keyspace"),
            Group::Transaction => Some("@transaction"),
            Group::Pubsub => Some("@pubsub"),
            Group::Connection => Some("@connection"),
            Group::Scripting => Some("@scripting"),
            Group::Module | Group::Server | Group::Cluster | Group::None => None,
        }
    }
}

/// Properties of a command, by Redis's names.
pub mod flag {
    #![expect(missing_docs, reason = "the names are Redis's")]
    pub const WRITE: u32 = 1;
    pub const READONLY: u32 = 1 << 1;
    pub const DENYOOM: u32 = 1 << 2;
    pub const ADMIN: u32 = 1 << 3;
    pub const PUBSUB: u32 = 1 << 4;
    pub const NOSCRIPT: u32 = 1 << 5;
    pub const LOADING: u32 = 1 << 6;
    pub const SKIP_SLOWLOG: u32 = 1 << 7;
    pub const FAST: u32 = 1 << 8;
    pub const NO_AUTH: u32 = 1 << 9;
    pub const NO_MULTI: u32 = 1 << 10;
    pub const ALLOW_BUSY: u32 = 1 << 11;
    pub const BLOCKING: u32 = 1 << 14;
    /// Only an ACL category.
    pub const DANGEROUS: u32 = 1 << 12;
    /// Only an ACL category.
    pub const ADMIN_ONLY_IN_ACL: u32 = 1 << 13;
    /// It waits for replicas: `blocking` for COMMAND, but it waits for no key.
    pub const WAITS: u32 = 1 << 15;
    /// Its name is `container|name`.
    pub const SUBCOMMAND: u32 = 1 << 16;
}
