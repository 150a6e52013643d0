//! What the operations on streams are made of. Those that stand in the log have their bytes here.

use std::fmt;

use super::binary::{Coded, Malformed, Reader, put_fixed, put_number};
use super::field::{Field, Line};
use crate::wire::request::Args;

/// Redis's error for a group of a stream that does not exist.
pub const GROUP_NEEDS_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want \
                                   to use the MKSTREAM option to create an empty stream automatically.";

/// The id of an entry of a stream: a time in Unix milliseconds, and a number among those of the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct StreamId {
    /// The time.
    pub ms: u64,
    /// The number.
    pub number: u64,
}

/// Length of an id in a stored stream.
pub const ID_BYTES: usize = 16;

impl StreamId {
    /// The largest id.
    pub const MAX: StreamId = StreamId {
        ms: u64::MAX,
        number: u64::MAX,
    };

    /// The next id, if there is one.
    pub fn next(self) -> Option<StreamId> {
        match self.number.checked_add(1) {
            Some(number) => Some(StreamId { number, ..self }),
            None => Some(StreamId {
                ms: self.ms.checked_add(1)?,
                number: 0,
            }),
        }
    }

    /// The id before this one, if there is one.
    pub fn previous(self) -> Option<StreamId> {
        match self.number.checked_sub(1) {
            Some(number) => Some(StreamId { number, ..self }),
            None => Some(StreamId {
                ms: self.ms.checked_sub(1)?,
                number: u64::MAX,
            }),
        }
    }

    /// Bytes that are in the order of the ids.
    pub fn to_bytes(self) -> [u8; ID_BYTES] {
        (u128::from(self.ms) << 64 | u128::from(self.number)).to_be_bytes()
    }

    /// The id of these bytes.
    pub fn from_bytes(bytes: &[u8]) -> StreamId {
        let id = bytes
            .first_chunk()
            .map_or(0, |bytes| u128::from_be_bytes(*bytes));
        StreamId {
            ms: (id >> 64) as u64,
            number: id as u64,
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.number)
    }
}

impl Field<'_> for StreamId {
    fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.ms, out);
        put_number(self.number, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(StreamId {
            ms: reader.fixed()?,
            number: reader.number()?,
        })
    }

    fn describe(&self, line: &mut Line) {
        line.word(&self.to_string());
    }
}

impl Field<'_> for Vec<StreamId> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|id| id.encode(out));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.number()?;
        if count > reader.left() as u64 {
            return Err(Malformed::Truncated);
        }
        (0..count).map(|_| StreamId::decode(reader)).collect()
    }

    fn describe(&self, line: &mut Line) {
        self.iter().for_each(|id| id.describe(line));
    }
}

/// An id with the word that precedes it in a command, if it is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OptionalId(pub Option<StreamId>);

impl Field<'_> for OptionalId {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0.is_some().code());
        if let Some(id) = self.0 {
            id.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let is_given = reader.code::<bool>()?;
        let id = is_given.then(|| StreamId::decode(reader));
        Ok(OptionalId(id.transpose()?))
    }

    /// The last id that a group has delivered, or `$`.
    fn describe(&self, line: &mut Line) {
        match self.0 {
            Some(id) => id.describe(line),
            None => line.word("$"),
        }
    }
}

/// The id that XADD gives to an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewId {
    /// `*`: the present time.
    Next,
    /// `ms-*`: the next number.
    NextOf(u64),
    /// This one.
    Given(StreamId),
}

impl Field<'_> for NewId {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            NewId::Next => out.push(0),
            NewId::NextOf(ms) => {
                out.push(1);
                put_fixed(ms, out);
            }
            NewId::Given(id) => {
                out.push(2);
                id.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            0 => Ok(NewId::Next),
            1 => reader.fixed().map(NewId::NextOf),
            2 => StreamId::decode(reader).map(NewId::Given),
            code => Err(Malformed::Code {
                field: "the id of XADD",
                code,
            }),
        }
    }

    fn describe(&self, line: &mut Line) {
        match self {
            NewId::Next => line.word("*"),
            NewId::NextOf(ms) => line.word(&format!("{ms}-*")),
            NewId::Given(id) => id.describe(line),
        }
    }
}

/// The present time in Unix milliseconds, when the command was proposed; no command has an argument for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now(pub u64);

impl Field<'_> for Now {
    fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.0, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed().map(Now)
    }

    fn describe(&self, _: &mut Line) {}
}

/// Which entries XADD and XTRIM remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trim {
    /// None.
    None,
    /// All but this number of the latest ones.
    MaxLen {
        /// The number.
        len: u64,
        /// Whether some more may remain.
        is_approximate: bool,
    },
    /// Those before an id.
    MinId {
        /// The id.
        id: StreamId,
        /// Whether some more may remain.
        is_approximate: bool,
    },
}

impl Trim {
    /// Whether the command has `~`.
    pub fn is_approximate(self) -> bool {
        match self {
            Trim::None => false,
            Trim::MaxLen { is_approximate, .. } | Trim::MinId { is_approximate, .. } => {
                is_approximate
            }
        }
    }
}

impl Field<'_> for Trim {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Trim::None => out.push(0),
            Trim::MaxLen {
                len,
                is_approximate,
            } => {
                out.push(1 + is_approximate.code());
                put_number(len, out);
            }
            Trim::MinId { id, is_approximate } => {
                out.push(3 + is_approximate.code());
                id.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            0 => Ok(Trim::None),
            code @ 1..=2 => Ok(Trim::MaxLen {
                len: reader.number()?,
                is_approximate: code == 2,
            }),
            code @ 3..=4 => Ok(Trim::MinId {
                id: StreamId::decode(reader)?,
                is_approximate: code == 4,
            }),
            code => Err(Malformed::Code {
                field: "how a stream is trimmed",
                code,
            }),
        }
    }

    fn describe(&self, line: &mut Line) {
        let sign = |is_approximate: bool| if is_approximate { "~" } else { "=" };
        match *self {
            Trim::None => {}
            Trim::MaxLen {
                len,
                is_approximate,
            } => {
                line.word("MAXLEN");
                line.word(sign(is_approximate));
                line.number(len);
            }
            Trim::MinId { id, is_approximate } => {
                line.word("MINID");
                line.word(sign(is_approximate));
                id.describe(line);
            }
        }
    }
}

/// A word that a command has or not.
macro_rules! switches {
    ($($(#[$doc:meta])+ $name:ident $word:literal,)+) => {
        $(
            $(#[$doc])+
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub struct $name(pub bool);

            impl Field<'_> for $name {
                fn encode(&self, out: &mut Vec<u8>) {
                    out.push(self.0.code());
                }

                fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                    reader.code().map($name)
                }

                fn describe(&self, line: &mut Line) {
                    if self.0 {
                        line.word($word);
                    }
                }
            }
        )+
    };
}

switches! {
    /// Whether XADD adds to an existing stream only.
    NoMkStream "NOMKSTREAM",
    /// Whether XGROUP CREATE creates the stream if necessary.
    MkStream "MKSTREAM",
    /// Whether the reply has ids only.
    JustId "JUSTID",
    /// Whether entries count as acknowledged when they are read.
    NoAck "NOACK",
    /// Whether XCLAIM also takes entries that were not delivered to anybody.
    Force "FORCE",
}

/// A number of entries with the word that precedes it, if it is given.
macro_rules! counts {
    ($($(#[$doc:meta])+ $name:ident $word:literal,)+) => {
        $(
            $(#[$doc])+
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub struct $name(pub Option<u64>);

            impl Field<'_> for $name {
                fn encode(&self, out: &mut Vec<u8>) {
                    out.push(self.0.is_some().code());
                    if let Some(number) = self.0 {
                        put_fixed(number, out);
                    }
                }

                fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                    let is_given = reader.code::<bool>()?;
                    is_given.then(|| reader.fixed()).transpose().map($name)
                }

                fn describe(&self, line: &mut Line) {
                    if let Some(number) = self.0 {
                        line.word($word);
                        line.number(number);
                    }
                }
            }
        )+
    };
}

counts! {
    /// How many entries a group has read.
    EntriesRead "ENTRIESREAD",
    /// How many entries were ever added.
    EntriesAdded "ENTRIESADDED",
    /// The number of deliveries.
    RetryCount "RETRYCOUNT",
    /// Largest number of entries.
    Count "COUNT",
    /// The most entries that approximate trimming removes; 0: any number.
    Limit "LIMIT",
    /// The time in milliseconds after which XREADGROUP takes the pending entries of other consumers.
    ClaimIdle "CLAIM",
    /// How long the messages of idempotent producers are kept, in seconds.
    IdmpDuration "IDMP-DURATION",
    /// How many messages of each idempotent producer are kept.
    IdmpMaxSize "IDMP-MAXSIZE",
}

/// The largest id of a deleted entry, if it is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MaxDeletedId(pub Option<StreamId>);

/// The last id that a group has delivered, if it is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastId(pub Option<StreamId>);

macro_rules! named_ids {
    ($($name:ident $word:literal)+) => {
        $(impl Field<'_> for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                OptionalId(self.0).encode(out);
            }

            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                OptionalId::decode(reader).map(|id| $name(id.0))
            }

            fn describe(&self, line: &mut Line) {
                if let Some(id) = self.0 {
                    line.word($word);
                    id.describe(line);
                }
            }
        })+
    };
}

named_ids! { MaxDeletedId "MAXDELETEDID" LastId "LASTID" }

/// When claimed entries count as delivered, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveredAt(pub u64);

impl Field<'_> for DeliveredAt {
    fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.0, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed().map(DeliveredAt)
    }

    fn describe(&self, line: &mut Line) {
        line.word("TIME");
        line.number(self.0);
    }
}

/// The arguments of XPENDING with a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingDetail<'a> {
    /// First id.
    pub first: StreamId,
    /// Last id, included.
    pub last: StreamId,
    /// Largest number of entries.
    pub count: usize,
    /// Only entries of this consumer.
    pub consumer: Option<&'a [u8]>,
    /// Only entries that were delivered so long ago.
    pub min_idle_ms: u64,
}

/// Where XREAD begins in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFrom {
    /// After this id.
    After(StreamId),
    /// `+`: at the last entry.
    Last,
    /// `$`: after the last entry.
    New,
}

/// The arguments of XREADGROUP.
#[derive(Debug, Clone)]
pub struct GroupRead<'a> {
    /// The group.
    pub group: &'a [u8],
    /// The consumer.
    pub consumer: &'a [u8],
    /// The streams.
    pub keys: Args<'a>,
    /// For each stream: `None` for new entries, or the id after which the pending ones of the consumer follow.
    pub after: Vec<Option<StreamId>>,
    /// Largest number of entries of each stream.
    pub count: Option<usize>,
    /// NOACK.
    pub no_ack: bool,
    /// The argument of CLAIM.
    pub claim_ms: Option<u64>,
    /// How long it may wait for an entry, in milliseconds; 0: without end.
    pub timeout_ms: Option<u64>,
    /// The present time in Unix milliseconds.
    pub now_ms: u64,
}
