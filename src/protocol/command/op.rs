//! Operations on one key.
//!
//! Every data command consists of these. A command with several keys (MSET, RENAME, BITOP ...) is split above the
//! store into one [`Op`] per key, so that each of them concerns one shard and the log of a shard needs nothing else.
//!
//! ```text
//! string.rs   0x04 "APPEND" Append { value: &'a [u8] }  ─┬─▶ Action::Append { value }          here
//! bitmap.rs   ...                                        ├─▶ its bytes in the log, both ways   here, encode.rs
//! generic.rs  ...                                        └─▶ its text: APPEND key value        here, encode.rs
//! ```
//!
//! The tables stand beside the parsers of their commands; this file generates [`Action`] from all of them. Options of
//! operations and events are declared below, each with its code in the log.
//!
//! Times are unix milliseconds, absolute: the parser resolves relative ones, so that the same [`Op`] gives the same
//! state on every replica whenever it is applied.

use super::binary::{Coded, Malformed, Reader};
use super::field::{Field, Line};
use super::modules::ModuleCall;
use super::operands::{
    AddOptions, ElementScan, FieldCondition, GeoDetails, GeoSearch, HashPart, ListSearch, Page,
    PopCount, Random, RandomChoice, ScoreBound, ScoredMembers, Side, SortedRange,
};
use super::stream_id::{
    Count, DeliveredAt, EntriesAdded, EntriesRead, Force, IdmpDuration, IdmpMaxSize, JustId,
    LastId, MaxDeletedId, MkStream, NewId, NoAck, NoMkStream, Now, OptionalId, PendingDetail,
    RetryCount, StreamId, Trim,
};
use super::stream_options::{CountedIds, References, Release, StreamOptions};
use super::strings::{FieldPairs, Fields, Strings};

/// An operation on one key. Borrows its strings from the request.
#[derive(Debug, Clone, PartialEq)]
pub struct Op<'a> {
    /// The database, below `config::DATABASES`.
    pub db: u8,
    /// The key, at most `config::KEY_BYTES_MAX` long if the operation writes.
    pub key: &'a [u8],
    /// The operation.
    pub action: Action<'a>,
}

/// Tag of SET, which is not in a table: its options share one byte.
const SET: u8 = 0x01;
/// Tag of FLUSHALL, which has no key; see [`encode`](super::encode).
pub(super) const FLUSH: u8 = 0x10;
/// Precedes an operation in another database than 0.
pub(super) const DATABASE: u8 = 0x11;
/// Tag of FLUSHDB.
pub(super) const FLUSH_DATABASE: u8 = 0x12;
/// Tag of SWAPDB.
pub(super) const SWAP_DATABASES: u8 = 0x13;
/// Tag of a reply that is kept.
pub(super) const REPLY: u8 = 0x14;
/// Tag of a transaction whose reply is kept.
pub(super) const TRANSACTION: u8 = 0x15;

/// Tag of RENAME, MOVE and COPY.
pub(super) const TRANSFER: u8 = 0x16;
/// Tag of the replies of a client session.
pub(super) const REPLIES: u8 = 0x78;
/// Tag of the finished numbers of a client session.
pub(super) const FINISHED: u8 = 0x79;
/// The tag of the record of a loan.
pub(super) const LOAN: u8 = 0x7a;
/// Tag of the definition of an index.
pub(super) const INDEX: u8 = 0x7c;

/// The type that the value must have for an operation.
macro_rules! value_type {
    (Any) => {
        None
    };
    ($type:ident) => {
        Some(ValueType::$type)
    };
}

/// Generates [`Action`] from two lists: operations that read, and operations that write with tag and command name. Each
/// names the type of value that it needs, or `Any`.
macro_rules! define_actions {
    (
        [$($(#[$read_doc:meta])+ $read_of:ident $read:ident $({ $($read_field:ident: $read_type:ty),+ })?,)+]
        [$($(#[$doc:meta])+ $tag:literal $name:literal $of:ident $write:ident $({ $($field:ident: $type:ty),+ })?,)+]
    ) => {
        /// What an operation does with its key. The doc comments begin with the reply.
        #[expect(missing_docs, reason = "the text of a variant names its fields")]
        #[derive(Debug, Clone, PartialEq)]
        pub enum Action<'a> {
            $($(#[$read_doc])+ $read $({ $($read_field: $read_type),+ })?,)+
            /// SET with all its options; see [`Set`].
            Set(Set<'a>),
            $($(#[$doc])+ $write $({ $($field: $type),+ })?,)+
        }

        /// Tag, variant of [`Action`], and the names and types of the fields of each operation in the log. The table in
        /// docs/internals/file-formats.md is generated from it.
        pub const LOG_OPERATIONS: &[(u8, &str, &[&str])] = &[
            (SET, "Set", &["set: Set"]),
            $(($tag, stringify!($write), &[$($(concat!(stringify!($field), ": ", stringify!($type))),+)?]),)+
        ];

        const _: () = assert!($(0 < $tag && $tag < 0x80)&&+, "tags are 0x01 to 0x7f");

        impl<'a> Action<'a> {
            /// Whether the operation may change the store.
            #[inline]
            pub fn is_write(&self) -> bool {
                !matches!(self, $(Action::$read { .. })|+)
            }

            /// The type that the value must have if the key exists; `None` if any will do.
            #[inline]
            #[expect(unreachable_patterns, reason = "the first ones have a type of their own")]
            pub fn value_type(&self) -> Option<ValueType> {
                match self {
                    Action::Set(set) if set.answer == SetAnswer::OldValue => Some(ValueType::String),
                    Action::Set(_) => None,
                    Action::Count { of }
                    | Action::ScanElements { of, .. }
                    | Action::RandomElement { of, .. }
                    | Action::RandomElements { of, .. } => Some(*of),
                    $(Action::$read { .. } => value_type!($read_of),)+
                    $(Action::$write { .. } => value_type!($of),)+
                }
            }

            /// Whether an operation has this tag. A tag that is used twice does not compile.
            #[deny(unreachable_patterns)]
            pub(super) fn has_tag(tag: u8) -> bool {
                match tag {
                    FLUSH | DATABASE | FLUSH_DATABASE | SWAP_DATABASES | REPLY | TRANSACTION | TRANSFER => false,
                    REPLIES | FINISHED | INDEX => false,
                    SET $(| $tag)+ => true,
                    _ => false,
                }
            }

            /// The first byte of the operation in the log.
            ///
            /// # Panics
            /// The operation only reads.
            #[inline]
            pub(super) fn tag(&self) -> u8 {
                match self {
                    Action::Set(_) => SET,
                    $(Action::$write { .. } => $tag,)+
                    $(Action::$read { .. })|+ => panic!("{self:?} changes nothing"),
                }
            }

            /// Appends the fields.
            pub(super) fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    Action::Set(set) => set.encode(out),
                    $(Action::$write $({ $($field),+ })? => { $($($field.encode(out);)+)? })+
                    $(Action::$read { .. })|+ => {}
                }
            }

            /// Reads the fields of the operation with this tag.
            pub(super) fn decode(tag: u8, reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(match tag {
                    SET => Action::Set(Set::decode(reader)?),
                    $($tag => Action::$write $({ $($field: Field::decode(reader)?),+ })?,)+
                    unknown => return Err(Malformed::Tag(unknown)),
                })
            }

            /// Appends the operation as a command.
            pub(super) fn describe(&self, key: &[u8], line: &mut Line) {
                match self {
                    Action::Set(set) => set.describe(key, line),
                    $(Action::$write $({ $($field),+ })? => {
                        line.word($name);
                        line.argument(key);
                        $($($field.describe(line);)+)?
                    })+
                    $(Action::$read { .. })|+ => panic!("{self:?} changes nothing"),
                }
            }
        }
    };
}

all_operations! { define_actions }

/// Declares an enum whose variants have codes in the log, which never change, and a word in commands or notifications.
macro_rules! coded {
    ($(#[$doc:meta])+ enum $type:ident = $what:literal; $($(#[$about:meta])+ $variant:ident = $code:literal $word:literal,)+) => {
        $(#[$doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum $type {
            $($(#[$about])+ $variant = $code,)+
        }

        impl $type {
            /// All variants, in the order of their codes.
            pub const ALL: [$type; [$($code),+].len()] = [$($type::$variant),+];

            /// The word for it in commands or notifications; empty if there is none.
            pub fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $word,)+
                }
            }
        }

        impl Coded for $type {
            #[inline]
            fn code(self) -> u8 {
                self as u8
            }

            #[inline]
            fn of(code: u8) -> Result<Self, Malformed> {
                match code {
                    $($code => Ok($type::$variant),)+
                    _ => Err(Malformed::Code { field: $what, code }),
                }
            }
        }
    };
}

/// SET and its older forms.
#[derive(Debug, Clone, PartialEq)]
pub struct Set<'a> {
    /// The new value.
    pub value: &'a [u8],
    /// The new expiry.
    pub expiry: SetExpiry,
    /// The condition under which the value is set.
    pub condition: Option<SetCondition>,
    /// The form of the reply.
    pub answer: SetAnswer,
}

/// What SET does to the expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetExpiry {
    /// Removes it.
    Clear,
    /// KEEPTTL.
    Keep,
    /// Sets it to this time. A time in the past is stored and notified as well, but the key counts as absent.
    At(u64),
}

impl SetExpiry {
    /// Whether it is a time that is not after `now_ms`.
    #[inline]
    pub fn has_passed(self, now_ms: u64) -> bool {
        matches!(self, SetExpiry::At(at_ms) if at_ms <= now_ms)
    }
}

coded! {
    /// NX and XX of SET.
    enum SetCondition = "the condition of SET";
    /// Only if the key does not exist.
    Absent = 1 "NX",
    /// Only if the key exists.
    Present = 2 "XX",
}

coded! {
    /// The reply of SET and its older forms.
    enum SetAnswer = "the answer of SET";
    /// `OK`, or nil if the condition is not met (SET, SETEX).
    Ok = 0 "",
    /// 1, or 0 if the condition is not met (SETNX).
    Integer = 1 "",
    /// The old value or nil, whether the new one is set or not (GETSET, SET with GET).
    OldValue = 2 "GET",
    /// Nothing (parts of MSET).
    Silent = 3 "",
}

/// What GETEX does to the expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GetExExpiry {
    /// Leaves it.
    Keep,
    /// PERSIST (event `persist` if there was an expiry).
    Clear,
    /// Sets it (event `expire`; a time in the past deletes the key, event `del`).
    At(u64),
}

coded! {
    /// Conditions of EXPIRE. A key without an expiry counts as expiring infinitely late.
    enum ExpireCondition = "the condition of EXPIRE";
    /// Only if the key has no expiry.
    Absent = 1 "NX",
    /// Only if the key has an expiry.
    Present = 2 "XX",
    /// Only if the new expiry is later than the current one.
    Later = 3 "GT",
    /// Only if the new expiry is earlier than the current one.
    Earlier = 4 "LT",
    /// Both XX and GT.
    PresentAndLater = 5 "XX GT",
    /// Both XX and LT.
    PresentAndEarlier = 6 "XX LT",
}

impl ExpireCondition {
    /// Whether an expiry may replace the present one, `now`.
    pub fn is_met(self, at_ms: i64, now: Option<u64>) -> bool {
        let is_later = now.is_some_and(|now| i128::from(at_ms) > i128::from(now));
        let is_earlier = now.is_none_or(|now| i128::from(at_ms) < i128::from(now));
        match self {
            ExpireCondition::Absent => now.is_none(),
            ExpireCondition::Present => now.is_some(),
            ExpireCondition::Later | ExpireCondition::PresentAndLater => is_later,
            ExpireCondition::Earlier => is_earlier,
            ExpireCondition::PresentAndEarlier => now.is_some() && is_earlier,
        }
    }
}

/// The unit and the base of a time to live.
#[expect(missing_docs, reason = "the text of a variant names its fields")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TtlForm {
    /// TTL: seconds left, rounded to the nearest as in Redis.
    Seconds,
    /// PTTL: milliseconds left.
    Milliseconds,
    /// EXPIRETIME: unix seconds, rounded to the nearest. `ahead_ms`: see [`Time`](super::data::Time).
    UnixSeconds { ahead_ms: u64 },
    /// PEXPIRETIME: unix milliseconds.
    UnixMilliseconds { ahead_ms: u64 },
}

/// A range of a value; negative positions count from the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// First position.
    pub start: i64,
    /// Last position, included.
    pub end: i64,
    /// Unit of the positions.
    pub unit: Unit,
}

/// The range of BITPOS. Without an end, a search for 0 continues beyond the last byte.
#[expect(missing_docs, reason = "the text of a variant names its fields")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BitPosRange {
    /// No positions given.
    All,
    /// Only a start given, in bytes.
    From { start: i64 },
    /// Both positions given.
    Closed(Range),
}

/// Unit of the positions of a [`Range`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    Byte,
    /// Bits.
    Bit,
}

/// One subcommand of BITFIELD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BitFieldOp {
    /// Width in bits: 1..=63 unsigned, 1..=64 signed.
    pub bits: u8,
    /// Whether the field is in two's complement.
    pub signed: bool,
    /// Position of the first bit of the field.
    pub offset: u64,
    /// The subcommand.
    pub verb: BitFieldVerb,
}

/// The subcommands of BITFIELD, each with the OVERFLOW that applies to it.
#[expect(missing_docs, reason = "the text of a variant names its fields")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BitFieldVerb {
    /// The field.
    Get,
    /// The old field; stores `value`, fitted into the width by `overflow`.
    Set { value: i64, overflow: Overflow },
    /// The new field; adds `delta`.
    IncrBy { delta: i64, overflow: Overflow },
}

coded! {
    /// OVERFLOW: what happens if a result does not fit into its bit field.
    enum Overflow = "the overflow of BITFIELD";
    /// It is reduced modulo the width.
    Wrap = 0 "WRAP",
    /// It becomes the nearest limit.
    Saturate = 1 "SAT",
    /// Nothing is stored; the reply is nil.
    Fail = 2 "FAIL",
}

coded! {
    /// The type of a value, and how it was made or is stored, as far as `OBJECT ENCODING` shows it. Bits 3 to 5 of a
    /// code are the type.
    enum Encoding = "an encoding";
    /// `int` if the value is a canonical integer, else `embstr` up to 44 bytes, else `raw`.
    Plain = 0 "",
    /// As `Plain`, but never `int` (INCRBYFLOAT).
    Text = 1 "",
    /// Always `raw` (APPEND, SETRANGE, SETBIT, BITFIELD, BITOP).
    Raw = 2 "",
    /// A short list.
    ListFlat = 0x08 "listpack",
    /// A long list.
    ListTree = 0x0a "quicklist",
    /// A set of integers.
    Integers = 0x10 "intset",
    /// A small set.
    SetFlat = 0x11 "listpack",
    /// A large set.
    SetTree = 0x12 "hashtable",
    /// A small sorted set.
    SortedSetFlat = 0x18 "listpack",
    /// A large sorted set.
    SortedSetTree = 0x1a "skiplist",
    /// A small hash.
    HashFlat = 0x20 "listpack",
    /// A small hash with fields that expire, or that once did.
    HashFlatExpiring = 0x21 "listpackex",
    /// A large hash.
    HashTree = 0x22 "hashtable",
    /// A large hash with fields that expire, or that once did.
    HashTreeExpiring = 0x23 "hashtable",
    /// A stream.
    Stream = 0x2a "stream",
    /// Of a module type: its number, and bytes.
    ModuleBytes = 0x30 "raw",
    /// Of a module type: few records, of which the first is its number.
    ModuleFlat = 0x31 "raw",
    /// The same with many records.
    ModuleTree = 0x32 "raw",
}

/// The type of a value.
#[expect(missing_docs, reason = "the names are the types'")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueType {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
    /// Any [module type](super::modules).
    Module,
}

impl ValueType {
    /// All types, in the order of their numbers in [`Encoding`].
    pub const ALL: [ValueType; 7] = [
        ValueType::String,
        ValueType::List,
        ValueType::Set,
        ValueType::SortedSet,
        ValueType::Hash,
        ValueType::Stream,
        ValueType::Module,
    ];

    /// The name that TYPE returns, unless a module type has its own.
    pub fn name(self) -> &'static str {
        match self {
            ValueType::String => "string",
            ValueType::List => "list",
            ValueType::Set => "set",
            ValueType::SortedSet => "zset",
            ValueType::Hash => "hash",
            ValueType::Stream => "stream",
            ValueType::Module => "module",
        }
    }

    /// The encoding of an empty collection of this type.
    pub fn empty(self) -> Encoding {
        match self {
            ValueType::String => Encoding::Plain,
            ValueType::List => Encoding::ListFlat,
            ValueType::Set => Encoding::Integers,
            ValueType::SortedSet => Encoding::SortedSetFlat,
            ValueType::Hash => Encoding::HashFlat,
            ValueType::Stream => Encoding::Stream,
            ValueType::Module => Encoding::ModuleFlat,
        }
    }
}

impl Encoding {
    /// The type of the value.
    #[inline]
    pub fn value_type(self) -> ValueType {
        ValueType::ALL[usize::from(self.code() >> 3)]
    }

    /// Whether the value consists of bytes instead of records.
    #[inline]
    pub fn is_bytes(self) -> bool {
        self.value_type() == ValueType::String || self == Encoding::ModuleBytes
    }

    /// Whether the value is a large collection.
    #[inline]
    pub fn is_tree(self) -> bool {
        matches!(
            self,
            Encoding::ListTree
                | Encoding::SetTree
                | Encoding::SortedSetTree
                | Encoding::HashTree
                | Encoding::HashTreeExpiring
                | Encoding::Stream
                | Encoding::ModuleTree
        )
    }

    /// Whether the value is a hash whose fields may expire.
    #[inline]
    pub fn has_expiring_fields(self) -> bool {
        matches!(
            self,
            Encoding::HashFlatExpiring | Encoding::HashTreeExpiring
        )
    }

    /// The encoding of a hash of the same size whose fields may expire.
    pub fn with_expiring_fields(self) -> Encoding {
        match self {
            Encoding::HashFlat => Encoding::HashFlatExpiring,
            Encoding::HashTree => Encoding::HashTreeExpiring,
            _ => self,
        }
    }

    /// The encoding of a large collection of the same type.
    pub fn large(self) -> Encoding {
        match self.value_type() {
            ValueType::List => Encoding::ListTree,
            ValueType::Set => Encoding::SetTree,
            ValueType::SortedSet => Encoding::SortedSetTree,
            ValueType::Hash if self.has_expiring_fields() => Encoding::HashTreeExpiring,
            ValueType::Hash => Encoding::HashTree,
            ValueType::Module if !self.is_bytes() => Encoding::ModuleTree,
            ValueType::String | ValueType::Stream | ValueType::Module => self,
        }
    }
}

coded! {
    /// What happened to a key, by the names of keyspace notifications. One operation reports its events in this order,
    /// but `hexpired` first and `del` last.
    enum Event = "an event";
    /// The key had expired and was removed.
    Expired = 0 "expired",
    /// The key was created (class `n`).
    New = 1 "new",
    /// SET and other commands that replace a whole value.
    Set = 2 "set",
    /// INCR, DECR, INCRBY, DECRBY.
    IncrBy = 3 "incrby",
    /// INCRBYFLOAT.
    IncrByFloat = 4 "incrbyfloat",
    /// APPEND.
    Append = 5 "append",
    /// SETRANGE.
    SetRange = 6 "setrange",
    /// SETBIT and BITFIELD.
    SetBit = 7 "setbit",
    /// An expiry was set.
    Expire = 8 "expire",
    /// An expiry was removed.
    Persist = 9 "persist",
    /// The key was deleted.
    Del = 10 "del",
    /// The old name of RENAME.
    RenameFrom = 11 "rename_from",
    /// The new name of RENAME.
    RenameTo = 12 "rename_to",
    /// The destination of COPY.
    CopyTo = 13 "copy_to",
    /// A read found no key (class `m`).
    KeyMiss = 14 "keymiss",
    /// The key left for another database.
    MoveFrom = 15 "move_from",
    /// The key came from another database.
    MoveTo = 16 "move_to",
    /// HSET, HSETNX, HMSET.
    HSet = 17 "hset",
    /// HDEL.
    HDel = 18 "hdel",
    /// HINCRBY.
    HIncrBy = 19 "hincrby",
    /// HINCRBYFLOAT.
    HIncrByFloat = 20 "hincrbyfloat",
    /// SADD.
    SAdd = 21 "sadd",
    /// SREM.
    SRem = 22 "srem",
    /// SPOP.
    SPop = 23 "spop",
    /// SINTERSTORE.
    SInterStore = 24 "sinterstore",
    /// SUNIONSTORE.
    SUnionStore = 25 "sunionstore",
    /// SDIFFSTORE.
    SDiffStore = 26 "sdiffstore",
    /// ZADD.
    ZAdd = 27 "zadd",
    /// ZINCRBY, ZADD with INCR.
    ZIncr = 28 "zincr",
    /// ZREM.
    ZRem = 29 "zrem",
    /// ZREMRANGEBYRANK.
    ZRemRangeByRank = 30 "zremrangebyrank",
    /// ZREMRANGEBYSCORE.
    ZRemRangeByScore = 31 "zremrangebyscore",
    /// ZREMRANGEBYLEX.
    ZRemRangeByLex = 32 "zremrangebylex",
    /// ZPOPMIN.
    ZPopMin = 33 "zpopmin",
    /// ZPOPMAX.
    ZPopMax = 34 "zpopmax",
    /// ZINTERSTORE.
    ZInterStore = 35 "zinterstore",
    /// ZUNIONSTORE.
    ZUnionStore = 36 "zunionstore",
    /// ZDIFFSTORE.
    ZDiffStore = 37 "zdiffstore",
    /// ZRANGESTORE.
    ZRangeStore = 38 "zrangestore",
    /// LPUSH, LPUSHX.
    LPush = 39 "lpush",
    /// RPUSH, RPUSHX.
    RPush = 40 "rpush",
    /// LPOP.
    LPop = 41 "lpop",
    /// RPOP.
    RPop = 42 "rpop",
    /// LINSERT.
    LInsert = 43 "linsert",
    /// LSET.
    LSet = 44 "lset",
    /// LREM.
    LRem = 45 "lrem",
    /// LTRIM.
    LTrim = 46 "ltrim",
    /// SORT with STORE.
    SortStore = 47 "sortstore",
    /// XADD.
    XAdd = 48 "xadd",
    /// XTRIM, XADD with MAXLEN or MINID.
    XTrim = 49 "xtrim",
    /// XDEL.
    XDel = 50 "xdel",
    /// XSETID.
    XSetId = 51 "xsetid",
    /// XGROUP CREATE.
    XGroupCreate = 52 "xgroup-create",
    /// XGROUP SETID.
    XGroupSetId = 53 "xgroup-setid",
    /// XGROUP DESTROY.
    XGroupDestroy = 54 "xgroup-destroy",
    /// XGROUP CREATECONSUMER.
    XGroupCreateConsumer = 55 "xgroup-createconsumer",
    /// XGROUP DELCONSUMER.
    XGroupDelConsumer = 56 "xgroup-delconsumer",
    /// GEOSEARCHSTORE.
    GeoSearchStore = 57 "geosearchstore",
    /// GEORADIUS and GEORADIUSBYMEMBER with STORE.
    GeoRadiusStore = 58 "georadiusstore",
    /// PFADD and PFMERGE.
    PfAdd = 59 "pfadd",
    /// RESTORE.
    Restore = 60 "restore",
    /// The key was removed for lack of memory (`maxmemory`).
    Evicted = 61 "evicted",
    /// HEXPIRE and the like, HSETEX and HGETEX with a time.
    HExpire = 62 "hexpire",
    /// HPERSIST, HGETEX with PERSIST.
    HPersist = 63 "hpersist",
    /// Fields of a hash had expired and were removed.
    HExpired = 64 "hexpired",
}

/// What an operation did, for WATCH and notifications: bit 0 is set if the key was modified, and one bit for each
/// event, at the position after its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Effect(pub(super) u128);
