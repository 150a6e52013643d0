//! Values of all types.

use std::borrow::Cow;

use super::long::LongValue;
use super::packed;
use crate::wire::request::OwnedArgs;

/// Bytes for each element in addition to its own, at most, in a payload or a request.
pub const ELEMENT_BYTES: usize = 24;

/// The value of a key.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string, uncompressed.
    String(Vec<u8>),
    /// The elements of a list.
    List(OwnedArgs),
    /// The members of a set.
    Set(OwnedArgs),
    /// The members of a sorted set, and their scores.
    SortedSet(OwnedArgs, Vec<f64>),
    /// The fields of a hash, each followed by its value.
    Hash(OwnedArgs),
    /// The same of a hash with fields that expire, and the Unix time in milliseconds at which each field does, if any.
    ExpiringHash(OwnedArgs, Vec<Option<u64>>),
    /// A stream.
    Stream(Box<Stream>),
    /// The value of a module.
    Module(Box<Module>),
    /// A value whose elements are not in memory.
    Long(Box<LongValue>),
    /// A value that was skipped: what it is.
    Other(Cow<'static, str>),
}

impl Value {
    /// A hash with the expiry of each field, which may have none.
    pub fn hash(fields: OwnedArgs, times: Vec<Option<u64>>) -> Value {
        match times.iter().any(Option::is_some) {
            true => Value::ExpiringHash(fields, times),
            false => Value::Hash(fields),
        }
    }

    /// The strings of a collection that is no stream.
    fn words(&self) -> Option<&OwnedArgs> {
        match self {
            Value::List(all) | Value::Set(all) | Value::Hash(all) => Some(all),
            Value::SortedSet(all, _) | Value::ExpiringHash(all, _) => Some(all),
            Value::String(_)
            | Value::Stream(_)
            | Value::Module(_)
            | Value::Long(_)
            | Value::Other(_) => None,
        }
    }

    /// The [outline](LongValue::outline) of a long value, and any other value as it is.
    pub fn outline(&self) -> &Value {
        match self {
            Value::Long(long) => &long.outline,
            value => value,
        }
    }

    /// The number of elements, members, fields, entries or suggestions; for a string, of its bytes.
    pub fn element_count(&self) -> usize {
        match self {
            Value::String(text) => text.len(),
            Value::List(all) | Value::Set(all) | Value::SortedSet(all, _) => all.args().len(),
            Value::Hash(all) | Value::ExpiringHash(all, _) => all.args().len() / 2,
            Value::Stream(stream) => stream.entries.len(),
            Value::Long(long) => long.totals.elements,
            Value::Module(module) => module.suggestions().map_or(0, |(count, _)| count),
            Value::Other(_) => 0,
        }
    }

    /// Lets the fields of a hash expire earlier by this time.
    pub(super) fn expire_earlier(&mut self, ms: u64) {
        match self {
            Value::ExpiringHash(_, times) => {
                let times = times.iter_mut().flatten();
                times.for_each(|at| *at = at.saturating_sub(ms));
            }
            Value::Long(long) => long.expire_earlier(ms),
            _ => {}
        }
    }

    /// Whether it is a collection without elements, which no key can have. A stream can be empty.
    pub fn is_empty_collection(&self) -> bool {
        match self {
            Value::Module(it) => it.name == SUGGESTIONS && it.parts == [Part::Integer(0)],
            _ => self.words().is_some_and(|words| words.args().is_empty()),
        }
    }

    /// Whether it has suggestions that Redis would drop or alter when it loads them.
    pub fn has_foreign_suggestions(&self) -> bool {
        let is_foreign = |own: &[Part]| {
            matches!(own, [Part::String(text), Part::Double(score)]
                if !is_suggestion_of_redis(text.strip_suffix(&[0]).unwrap_or(text), *score))
        };
        match self {
            Value::Module(it) => it.name == SUGGESTIONS && it.parts.windows(2).any(is_foreign),
            Value::Long(long) => long.totals.has_foreign_suggestions,
            _ => false,
        }
    }

    /// Whether it is a stream with a field or value of 16,378, 2,097,146 or 268,435,450 bytes, for which no payload
    /// exists that all servers read. They disagree on the length after such an entry of a listpack.
    pub fn has_disputed_length(&self) -> bool {
        let stream = match self {
            Value::Stream(stream) => stream,
            Value::Long(long) => return long.totals.has_disputed_length,
            _ => return false,
        };
        let mut words = stream.entries.iter().flat_map(|(_, it)| it.args().iter());
        words.any(packed::is_disputed)
    }

    /// The approximate size of its payload.
    pub fn bytes(&self) -> usize {
        let bytes = |words: &OwnedArgs| {
            words
                .args()
                .iter()
                .map(|word| word.len() + ELEMENT_BYTES)
                .sum::<usize>()
        };
        match self {
            Value::String(text) => text.len(),
            Value::Stream(stream) => stream.entries.iter().map(|(_, fields)| bytes(fields)).sum(),
            Value::Module(module) => module.bytes(),
            Value::Long(long) => long.totals.bytes,
            value => value.words().map_or(0, bytes),
        }
    }
}

/// The type of lists of suggestions.
const SUGGESTIONS: &str = "trietype0";

/// Whether Redis stores a suggestion unchanged. It drops long texts and the score 0, and cuts emoji.
pub fn is_suggestion_of_redis(text: &[u8], score: f64) -> bool {
    let is_plain = |it: &str| it.chars().count() < 256 && it.chars().all(|it| it.len_utf16() == 1);
    (1..=512).contains(&text.len())
        && str::from_utf8(text).is_ok_and(is_plain)
        && score as f32 != 0.0
}

/// The value of a module.
#[derive(Debug, Clone, PartialEq)]
pub struct Module {
    /// The name of its type: nine letters, digits, `-` or `_`.
    pub name: String,
    /// The version of its format, below 1,024.
    pub version: u16,
    /// What the module has saved.
    pub parts: Vec<Part>,
}

/// One of the numbers and strings that a module has saved.
#[derive(Debug, Clone, PartialEq)]
pub enum Part {
    /// An integer. A negative one is in two's complement.
    Integer(u64),
    /// A number with single precision.
    Float(f32),
    /// A number with double precision.
    Double(f64),
    /// A string.
    String(Vec<u8>),
    /// In the outline of a [`LongValue`]: a string of so many bytes, which are in its next parts.
    Long(usize),
}

impl Module {
    /// The approximate size of its payload.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(Part::bytes).sum()
    }

    /// Of a list of suggestions: their number, and the parts after it.
    pub fn suggestions(&self) -> Option<(usize, &[Part])> {
        match self.parts.as_slice() {
            [Part::Integer(count), rest @ ..] if self.name == SUGGESTIONS => {
                Some((*count as usize, rest))
            }
            _ => None,
        }
    }
}

impl Part {
    fn bytes(&self) -> usize {
        match self {
            Part::String(text) => ELEMENT_BYTES + text.len(),
            Part::Long(bytes) => ELEMENT_BYTES + bytes,
            Part::Integer(_) | Part::Float(_) | Part::Double(_) => ELEMENT_BYTES,
        }
    }
}

/// The id of an entry of a stream: milliseconds and a sequence number.
pub type Id = (u64, u64);

/// A stream.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stream {
    /// The entries in the order of their ids, with their fields and values.
    pub entries: Vec<(Id, OwnedArgs)>,
    /// The last id.
    pub last: Id,
    /// The largest id of a deleted entry.
    pub max_deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
    /// The groups of consumers.
    pub groups: Vec<Group>,
    /// The state of idempotent `XADD`.
    pub producers: Producers,
}

impl Stream {
    /// Whether it has state that only the format of Redis 8.8 holds. Counters alone are not worth that format.
    pub fn needs_redis_8_8(&self) -> bool {
        let (own, default) = (&self.producers, Producers::default());
        let mut pending = self.groups.iter().flat_map(|group| &group.pending);
        (own.duration_seconds, own.messages_max) != (default.duration_seconds, default.messages_max)
            || !own.messages.is_empty()
            || pending.any(|entry| entry.consumer.is_none())
    }

    /// Whether a consumer has two different times, which the format of Redis 7.0 does not hold.
    pub fn has_two_times(&self) -> bool {
        let mut consumers = self.groups.iter().flat_map(|group| &group.consumers);
        consumers.any(|(_, times)| !times.is_single())
    }
}

/// The settings, counters and messages of the idempotent producers of a stream.
#[derive(Debug, Clone, PartialEq)]
pub struct Producers {
    /// How long a message is kept.
    pub duration_seconds: u64,
    /// How many messages of one producer are kept.
    pub messages_max: u64,
    /// The messages, grouped by producer, the oldest first.
    pub messages: Vec<Message>,
    /// Messages that were ever added.
    pub added: u64,
    /// Messages that were sent again.
    pub duplicates: u64,
}

impl Default for Producers {
    /// Redis's `stream-idmp-duration` and `stream-idmp-maxsize`.
    fn default() -> Self {
        Producers {
            duration_seconds: 100,
            messages_max: 100,
            messages: Vec::new(),
            added: 0,
            duplicates: 0,
        }
    }
}

/// A message of an idempotent producer.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    /// The name of the producer.
    pub producer: Vec<u8>,
    /// The name that the producer has given it.
    pub name: Vec<u8>,
    /// The entry that it has added.
    pub id: Id,
}

/// The times of a consumer, in Unix milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Times {
    /// Its last command.
    pub seen_ms: u64,
    /// Its last delivery, if it had one.
    pub active_ms: Option<u64>,
}

impl Times {
    /// The times in a format that has only one.
    pub fn single(ms: u64) -> Times {
        Times {
            seen_ms: ms,
            active_ms: Some(ms),
        }
    }

    /// Whether such a format holds them.
    pub fn is_single(self) -> bool {
        self.active_ms == Some(self.seen_ms)
    }
}

/// A group of consumers.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The last id that it has received.
    pub last: Id,
    /// How many entries it has read, if that is known.
    pub read: Option<u64>,
    /// The consumers, each with its times.
    pub consumers: Vec<(Vec<u8>, Times)>,
    /// Entries that were received and not acknowledged.
    pub pending: Vec<Pending>,
}

impl Group {
    /// Gives the released entries to a consumer with an empty name.
    pub(super) fn assign_released(&mut self) {
        let known = self.consumers.iter().position(|(name, _)| name.is_empty());
        let index = known.unwrap_or(self.consumers.len());
        for entry in self.pending.iter_mut().filter(|it| it.consumer.is_none()) {
            (entry.consumer, entry.delivered_ms) = (Some(index), 0);
            if index == self.consumers.len() {
                self.consumers.push((Vec::new(), Times::single(0)));
            }
        }
    }
}

/// An entry that was received and not acknowledged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Pending {
    /// Its id.
    pub id: Id,
    /// When it was delivered last, in Unix milliseconds. Of a released entry: its rank among those.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
    /// The index of its consumer; `None` if `XNACK` has released it.
    pub consumer: Option<usize>,
}
