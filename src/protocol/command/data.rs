//! Data commands: one operation on one key, or something made of several.
//!
//! [`Parser`] is the way to get there: the function that the command table has for each data command.

use std::borrow::Cow;

use super::combine::{Combine, CombineAnswer};
use super::conditional::Conditional;
use super::increment::Increment;
use super::migrate::Migrate;
use super::modules::{Merge, ModuleCall, Planned};
use super::op::{Action, Op, SetCondition, SetExpiry};
use super::operands::{End, GeoSearch, Page, SortedRange};
use super::sort::Sort;
use super::stream_id::{GroupRead, ReadFrom};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// A data command, parsed.
#[derive(Debug, Clone)]
pub enum Command<'a> {
    /// Concerns one key.
    One(Op<'a>),
    /// Concerns several keys, or the keyspace; split above the store.
    Many(Many<'a>),
}

/// A command that is not one operation on one key.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the text of a variant names its fields")]
pub enum Many<'a> {
    /// MGET: the values in order, nil for absent keys.
    Get { keys: Args<'a> },
    /// MSET and MSETNX: `pairs` alternates keys and values.
    Set {
        pairs: Args<'a>,
        only_if_none_exists: bool,
    },
    /// MSETEX: `condition` must be met by all keys.
    SetEx {
        pairs: Args<'a>,
        condition: Option<SetCondition>,
        expiry: SetExpiry,
    },
    /// SET IFEQ, DELEX and the like.
    If(Box<Conditional<'a>>),
    /// INCREX.
    Increment(Box<Increment<'a>>),
    /// JSON.MGET: the reply to `call` for each of `keys`, or nil if it has another type.
    ModuleReads {
        keys: Args<'a>,
        call: ModuleCall<'a>,
    },
    /// A write of a module type.
    Planned(Planned<'a>),
    /// CMS.MERGE and TDIGEST.MERGE.
    ModuleMerge(Box<Merge<'a>>),
    /// A command on indexes, with all its words.
    Search(SearchKind, Args<'a>),
    /// DEL, UNLINK, EXISTS and TOUCH: the sum over `keys`.
    Count { what: Counted, keys: Args<'a> },
    /// RENAME, RENAMENX.
    Rename {
        from: &'a [u8],
        to: &'a [u8],
        only_if_absent: bool,
    },
    /// COPY, to a key of the database `to_db`.
    Copy {
        from: &'a [u8],
        to: &'a [u8],
        to_db: u8,
        replace: bool,
    },
    /// MOVE.
    Move { key: &'a [u8], to_db: u8 },
    /// RESTORE; `payload` is what DUMP has returned. `ahead_ms`: see [`Time`].
    Restore {
        key: &'a [u8],
        payload: &'a [u8],
        expire_at_ms: Option<u64>,
        ahead_ms: u64,
        replace: bool,
        idle_seconds: Option<u64>,
        frequency: Option<u8>,
    },
    /// MIGRATE.
    Migrate(Box<Migrate<'a>>),
    /// BITOP.
    BitOp {
        operator: BitOperator,
        destination: &'a [u8],
        sources: Args<'a>,
    },
    /// PFCOUNT with several keys.
    CountElements { keys: Args<'a> },
    /// PFMERGE into the first key.
    MergeElements { keys: Args<'a> },
    /// SINTER, ZUNIONSTORE and the like.
    Combine(Box<Combine<'a>>),
    /// SMOVE: `member` is one argument.
    MoveMember {
        from: &'a [u8],
        to: &'a [u8],
        member: Args<'a>,
    },
    /// LMOVE, RPOPLPUSH. `timeout_ms`: how long it may wait for an element (0: without end); `None`: not at all.
    MoveElement {
        from: &'a [u8],
        to: &'a [u8],
        from_end: End,
        to_end: End,
        timeout_ms: Option<u64>,
    },
    /// LMPOP, ZMPOP, BLPOP: from the first of `keys` that exists. `timeout_ms` as above. `count`: `None` if the reply
    /// is not nested (BLPOP).
    PopFirst {
        keys: Args<'a>,
        pop: Pop,
        count: Option<usize>,
        timeout_ms: Option<u64>,
    },
    /// XREAD.
    ReadStreams {
        keys: Args<'a>,
        after: Vec<ReadFrom>,
        count: usize,
        timeout_ms: Option<u64>,
    },
    /// XREADGROUP.
    ReadGroup(Box<GroupRead<'a>>),
    /// ZRANGESTORE.
    StoreRange {
        to: &'a [u8],
        from: &'a [u8],
        range: SortedRange<'a>,
        page: Page,
    },
    /// GEOSEARCHSTORE if `is_search`, otherwise GEORADIUS and GEORADIUSBYMEMBER with STORE.
    StorePlaces {
        to: &'a [u8],
        from: &'a [u8],
        search: Box<GeoSearch<'a>>,
        with_distances: bool,
        is_search: bool,
    },
    /// SORT.
    Sort(Box<Sort<'a>>),
    /// LCS.
    Lcs {
        keys: [&'a [u8]; 2],
        answer: LcsAnswer,
    },
    /// KEYS.
    Keys { pattern: &'a [u8] },
    /// SCAN and CLUSTERSCAN; `count` is at least 1, `of_type` is the name of a type.
    Scan {
        cursor: u64,
        pattern: Option<&'a [u8]>,
        count: usize,
        of_type: Option<&'a [u8]>,
        slot: Option<u16>,
    },
    /// RANDOMKEY.
    RandomKey,
    /// DBSIZE.
    DbSize,
    /// CLUSTER COUNTKEYSINSLOT: the number of keys in a slot below `slot::SLOTS`.
    CountKeysInSlot { slot: u16 },
    /// CLUSTER GETKEYSINSLOT: up to `count` keys of such a slot.
    GetKeysInSlot { slot: u16, count: usize },
    /// FLUSHALL.
    Flush,
    /// FLUSHDB.
    FlushDatabase,
    /// SWAPDB.
    SwapDatabases { one: u8, other: u8 },
}

/// What [`Many::Search`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchKind {
    /// It changes a definition, an alias or a dictionary.
    Define,
    /// It reads an index.
    Query,
    /// It reads definitions, such as FT._LIST.
    List,
    /// FT.CURSOR.
    Cursor,
}

/// What [`Many::PopFirst`] removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pop {
    /// Elements at this end of a list.
    List(End),
    /// Members with the lowest scores.
    Min,
    /// Members with the highest scores.
    Max,
}

/// What [`Many::Count`] does with each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the commands'")]
pub enum Counted {
    Del,
    Exists,
    Touch,
}

/// The operators of BITOP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the operators'")]
pub enum BitOperator {
    And,
    Or,
    Xor,
    Not,
    Diff,
    Diff1,
    AndOr,
    One,
}

/// The form of the reply of LCS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LcsAnswer {
    /// The subsequence itself.
    Text,
    /// LEN: its length.
    Length,
    /// IDX: the matching ranges of at least `len_min` bytes.
    Ranges {
        /// MINMATCHLEN.
        len_min: u64,
        /// WITHMATCHLEN: whether the reply has their lengths.
        with_len: bool,
    },
}

impl Command<'_> {
    /// Whether the command may change the store.
    #[inline]
    pub fn is_write(&self) -> bool {
        match self {
            Command::One(op) => op.action.is_write(),
            Command::Many(many) => many.is_write(),
        }
    }

    /// Whether the command runs on the leader of its shard: it writes, or it waits for others that do.
    pub fn runs_on_leader(&self) -> bool {
        let waits = matches!(
            self,
            Command::Many(Many::ReadStreams {
                timeout_ms: Some(_),
                ..
            })
        );
        waits || self.is_write()
    }
}

impl Many<'_> {
    /// Whether the command may change the store.
    #[inline]
    pub fn is_write(&self) -> bool {
        match self {
            Many::Set { .. }
            | Many::SetEx { .. }
            | Many::If(_)
            | Many::Increment(_)
            | Many::Planned(_)
            | Many::ModuleMerge(_)
            | Many::Count {
                what: Counted::Del, ..
            }
            | Many::Rename { .. }
            | Many::Copy { .. }
            | Many::Move { .. }
            | Many::BitOp { .. }
            | Many::MoveMember { .. }
            | Many::MoveElement { .. }
            | Many::PopFirst { .. }
            | Many::StoreRange { .. }
            | Many::StorePlaces { .. }
            | Many::MergeElements { .. }
            | Many::ReadGroup(_)
            | Many::Restore { .. }
            | Many::Migrate(_)
            | Many::Flush
            | Many::FlushDatabase
            | Many::SwapDatabases { .. } => true,
            Many::Combine(combine) => matches!(combine.answer, CombineAnswer::Store { .. }),
            Many::Search(kind, _) => *kind == SearchKind::Define,
            Many::Sort(sort) => sort.to.is_some(),
            Many::Get { .. }
            | Many::ModuleReads { .. }
            | Many::Count {
                what: Counted::Exists | Counted::Touch,
                ..
            }
            | Many::Lcs { .. }
            | Many::CountElements { .. }
            | Many::ReadStreams { .. }
            | Many::Keys { .. }
            | Many::Scan { .. }
            | Many::RandomKey
            | Many::DbSize
            | Many::CountKeysInSlot { .. }
            | Many::GetKeysInSlot { .. } => false,
        }
    }
}

/// The arguments of a data command, for its parser.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The name of the command as errors repeat it.
    pub name: &'static str,
    /// All arguments, the name first. Their number fits the arity of the command.
    pub args: Args<'a>,
    /// The first argument that is a key; the name if none is.
    pub key: &'a [u8],
    /// When the command runs.
    pub time: Time,
    /// The database of the client.
    pub db: u8,
}

/// The present time, in Unix milliseconds, and a random number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Time {
    /// The time by which keys expire, and the base of relative expiries.
    pub at_ms: u64,
    /// How far it is ahead of the clocks, because they were wrong earlier. Clients know only the clocks, so absolute
    /// expiries differ by this between a command and the store.
    pub ahead_ms: u64,
    /// Decides what SPOP and the like choose.
    pub random: u64,
}

impl Time {
    /// The time while the clocks agree with it.
    pub const fn exact(at_ms: u64) -> Time {
        Time {
            at_ms,
            ahead_ms: 0,
            random: 0,
        }
    }
}

/// Parses the arguments of one command.
pub type Parser = for<'a> fn(Call<'a>) -> Parsed<'a>;

/// A data command, or the error to reply with.
pub type Parsed<'a> = Result<Command<'a>, ArgumentError>;

impl<'a> Call<'a> {
    /// The command that does `action` with the key.
    #[inline]
    pub fn one(self, action: Action<'a>) -> Parsed<'a> {
        let Call { db, key, .. } = self;
        Ok(Command::One(Op { db, key, action }))
    }
}

/// Why arguments are rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArgumentError {
    /// The text of the error reply, with its code.
    pub text: Cow<'static, [u8]>,
    /// The reply instead if the key does not exist: Redis checks some arguments only after it has found the key.
    pub without_key: Option<WithoutKey>,
}

/// The reply of a command whose key does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutKey {
    /// Nil.
    Nil,
    /// An integer.
    Int(i64),
    /// An error.
    Error(&'static str),
    /// The end of HSCAN and the like, without elements.
    NoElements,
}

impl WithoutKey {
    /// Replies.
    pub fn reply(self, reply: &mut Reply<'_>) {
        match self {
            WithoutKey::Nil => reply.nil(),
            WithoutKey::Int(number) => reply.int(number),
            WithoutKey::Error(text) => reply.error(text),
            WithoutKey::NoElements => {
                reply.array(2);
                reply.bulk(b"0");
                reply.array(0);
            }
        }
    }
}

impl ArgumentError {
    /// An error with a fixed text.
    pub const fn new(text: &'static str) -> ArgumentError {
        ArgumentError {
            text: Cow::Borrowed(text.as_bytes()),
            without_key: None,
        }
    }

    /// The same error, but another reply if the key does not exist.
    pub fn or_without_key(self, answer: WithoutKey) -> ArgumentError {
        ArgumentError {
            without_key: Some(answer),
            ..self
        }
    }
}

impl From<Vec<u8>> for ArgumentError {
    fn from(text: Vec<u8>) -> Self {
        ArgumentError {
            text: Cow::Owned(text),
            without_key: None,
        }
    }
}
