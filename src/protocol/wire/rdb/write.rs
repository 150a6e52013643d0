//! Values as DUMP returns them: type, value, version (2, little-endian), CRC64 of all that (8). FUNCTION DUMP returns
//! libraries in the same way, any number of opcodes with the code.

use super::error::RdbError;
use super::input::{Allowance, Input, crc64};
use super::output::{length, string};
use super::packed::TrailingLength;
use super::value::{Stream, Value};
use super::{LIBRARY, VALKEY_VERSIONS, VERSION_MAX, VERSION_WITH_TEMPLATES};
use super::{bitmap, module, read, stream};
use crate::wire::request::Args;

/// The version of Redis 7.0.
const VERSION: u16 = 10;
/// The version of Redis 7.2, the first one with two times of a consumer.
const VERSION_WITH_TWO_TIMES: u16 = 11;
/// The version of Redis 7.4, the first one with fields that expire.
const VERSION_WITH_FIELD_EXPIRY: u16 = 12;
/// The version of Redis 8.8, the first one with released entries of streams.
const VERSION_WITH_RELEASED: u16 = 14;
/// The version of Valkey 9, the first one with fields that expire.
const VALKEY_VERSION: u16 = 80;
const FOOTER_BYTES: usize = 10;

/// The servers that a value is written for. Only hashes with fields that expire differ, and streams that
/// [need Redis 8.8](Stream::needs_redis_8_8) or have a [disputed length](Value::has_disputed_length).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// The same as Redis, and consumers always keep both of their times.
    Marline,
    /// Redis 8.8 and later.
    Redis,
    /// Redis 7.4 to 8.6.
    Redis7,
    /// Valkey 9 and later.
    Valkey,
}

/// Why a payload cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadError {
    /// Its version is not supported, or its checksum is wrong.
    Footer,
    /// The value is invalid.
    Value,
    /// The process cannot spare the memory for the value.
    Memory,
}

/// Reads what DUMP has returned, also that of Redis and Valkey.
///
/// # Errors
/// It is damaged, or from an unknown version.
pub fn read_payload(payload: &[u8]) -> Result<Value, PayloadError> {
    read_payload_with(payload, |_| false)
}

/// As [`read_payload`], but reads the value of a module instead of skipping it, if the name of its type `is_wanted`.
///
/// # Errors
/// It is damaged, or from an unknown version.
pub fn read_payload_with(
    payload: &[u8],
    is_wanted: fn(&str) -> bool,
) -> Result<Value, PayloadError> {
    read_payload_within(payload, is_wanted, |_| true)
}

/// As [`read_payload_with`], but asks `may_take` for further bytes of memory as the value grows. A compressed payload
/// stands for up to 88 times its length, and a bitmap or a stream for far more.
///
/// # Errors
/// It is damaged, from an unknown version, or needs more memory.
pub fn read_payload_within(
    payload: &[u8],
    is_wanted: fn(&str) -> bool,
    may_take: fn(usize) -> bool,
) -> Result<Value, PayloadError> {
    let (bytes, version) = without_footer(payload)?;
    read_within(bytes, may_take, |input| {
        input.is_module_wanted = is_wanted;
        let kind = input.byte()?;
        read::require_known(kind, version, input)?;
        read::read(kind, VALKEY_VERSIONS.contains(&version), input)
    })
}

/// Lets `read` decode all of these bytes, with the memory that `may_take` grants.
fn read_within<T>(
    bytes: &[u8],
    may_take: fn(usize) -> bool,
    read: impl FnOnce(&mut Input<&[u8]>) -> Result<T, RdbError>,
) -> Result<T, PayloadError> {
    let mut input = Input::new(bytes);
    input.allowance = Some(Allowance::new(may_take, bytes.len()));
    match read(&mut input) {
        Ok(value) if input.offset() == bytes.len() as u64 => Ok(value),
        _ if input.allowance.is_some_and(|it| it.is_exceeded) => Err(PayloadError::Memory),
        _ => Err(PayloadError::Value),
    }
}

/// The payload without its version and checksum, and that version.
fn without_footer(payload: &[u8]) -> Result<(&[u8], u32), PayloadError> {
    let footer = payload.len().checked_sub(FOOTER_BYTES);
    let (bytes, footer) = payload.split_at(footer.ok_or(PayloadError::Footer)?);
    let (version, sum) = footer.split_at(2);
    let version = u32::from(u16::from_le_bytes([version[0], version[1]]));
    let is_valkey = VALKEY_VERSIONS.contains(&version);
    let is_known = version <= VERSION_MAX || is_valkey;
    // Since 8.10, Redis omits the checksum of the payloads that it sends to replicas.
    let has_no_sum = sum == [0; 8] && version >= VERSION_WITH_TEMPLATES && !is_valkey;
    let is_intact = || crc64(&payload[..payload.len() - sum.len()]).to_le_bytes() == *sum;
    if !is_known || !(has_no_sum || is_intact()) {
        return Err(PayloadError::Footer);
    }
    Ok((bytes, version))
}

fn push_footer(version: u16, out: &mut Vec<u8>) {
    out.extend(version.to_le_bytes());
    out.extend(crc64(out).to_le_bytes());
}

/// Reads what FUNCTION DUMP has returned: the code of each library.
///
/// # Errors
/// It is damaged, from an unknown version, contains something else, or needs more memory than `may_take` grants.
pub fn read_libraries(
    payload: &[u8],
    may_take: fn(usize) -> bool,
) -> Result<Vec<Vec<u8>>, PayloadError> {
    let (bytes, _) = without_footer(payload)?;
    read_within(bytes, may_take, |input| {
        let mut libraries = Vec::new();
        while !input.is_at_end()? {
            if input.byte()? != LIBRARY {
                return Err(input.error("expected a library"));
            }
            libraries.push(input.string()?);
        }
        Ok(libraries)
    })
}

/// The code of libraries as FUNCTION DUMP returns it.
pub fn libraries_payload<'c>(libraries: impl Iterator<Item = &'c [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in libraries {
        out.push(LIBRARY);
        string(code, &mut out);
    }
    push_footer(VERSION, &mut out);
    out
}

/// The name of the type, if a payload is the value of a module.
pub fn module_name(payload: &[u8]) -> Option<String> {
    let id = Input::new(payload.strip_prefix(&[read::MODULE])?).length();
    id.ok().map(module::name)
}

/// The bytes of the decompressed strings, if a payload is the value of a module.
pub fn module_bytes(payload: &[u8]) -> Option<u64> {
    let mut input = Input::new(payload.strip_prefix(&[read::MODULE])?);
    input.length().ok()?;
    Some(module::skip(&mut input).ok()?.string_bytes)
}

/// The bytes of its string, if a payload is a bitmap. A short payload may stand for the longest string.
pub fn bitmap_bytes(payload: &[u8]) -> Option<u64> {
    let mut input = Input::new(payload.strip_prefix(&[bitmap::BITMAP])?);
    input.length().ok()
}

/// Whether a payload is a hash in a format with the expiry of its fields.
pub fn has_field_expiry(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(22..=25))
}

/// A value as DUMP returns it. Redis 7.0 and later can read it, but a hash with fields that expire needs Redis 7.4,
/// and a stream with idempotent producers, released entries or a disputed length 8.8.
pub fn payload(value: &Value) -> Vec<u8> {
    payload_in(value, Dialect::Redis)
}

/// As [`payload`], in a dialect.
pub fn payload_in(value: &Value, dialect: Dialect) -> Vec<u8> {
    // With the version of Redis 8.8, each server either reads the short form or refuses the payload.
    let form = match dialect == Dialect::Redis && value.has_disputed_length() {
        true => TrailingLength::Short,
        false => TrailingLength::Padded,
    };
    let mut out = encoded(value, dialect, form);
    let version = match (value, dialect) {
        _ if form == TrailingLength::Short => VERSION_WITH_RELEASED,
        (Value::ExpiringHash(..), Dialect::Valkey) => VALKEY_VERSION,
        (Value::ExpiringHash(..), _) => VERSION_WITH_FIELD_EXPIRY,
        _ if out.first() == Some(&stream::WITH_TWO_TIMES) => VERSION_WITH_TWO_TIMES,
        _ if out.first() == Some(&stream::WITH_RELEASED) => VERSION_WITH_RELEASED,
        _ => VERSION,
    };
    push_footer(version, &mut out);
    out
}

/// The format in which a stream is written for a dialect.
pub(super) fn stream_kind(stream: &Stream, dialect: Dialect) -> u8 {
    match dialect {
        Dialect::Marline | Dialect::Redis if stream.needs_redis_8_8() => stream::WITH_RELEASED,
        Dialect::Marline if stream.has_two_times() => stream::WITH_TWO_TIMES,
        _ => stream::STREAM,
    }
}

/// The type of a value and its bytes; nothing for one that was skipped.
pub(super) fn encoded(value: &Value, dialect: Dialect, form: TrailingLength) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    match value {
        Value::Stream(stream) => {
            let kind = stream_kind(stream, dialect);
            out.push(kind);
            stream::write(kind, stream, form, &mut out);
        }
        Value::Module(value) => {
            out.push(read::MODULE);
            module::write(value, &mut out);
        }
        Value::Other(_) => {}
        Value::Long(_) => unreachable!("a long value is written in parts"),
        _ => {
            let earliest_ms = match value {
                Value::ExpiringHash(_, times) => times.iter().flatten().min().copied(),
                _ => None,
            };
            let layout = ElementLayout::new(value, earliest_ms, dialect);
            out.push(layout.kind);
            layout.write_head(value.element_count(), &mut out);
            layout.write_elements(value, &mut out);
        }
    }
    out
}

/// The format of a string, or of a collection that is no stream: a head with the length, and then the elements.
#[derive(Clone, Copy)]
pub(super) struct ElementLayout {
    /// The type in a dump.
    pub(super) kind: u8,
    /// Redis stores the expiry of fields relative to this time.
    earliest_ms: u64,
}

impl ElementLayout {
    /// The format for values of this type. `earliest_ms`: when the first field of a hash expires.
    pub(super) fn new(value: &Value, earliest_ms: Option<u64>, dialect: Dialect) -> ElementLayout {
        let kind = match value {
            Value::String(_) => read::STRING,
            Value::List(_) => read::LIST,
            Value::Set(_) => read::SET,
            Value::SortedSet(..) => read::SORTED_SET,
            Value::Hash(_) => read::HASH,
            Value::ExpiringHash(..) if dialect == Dialect::Valkey => read::VALKEY_HASH,
            Value::ExpiringHash(..) => read::EXPIRING_HASH,
            _ => unreachable!("this type has another format"),
        };
        ElementLayout {
            kind,
            earliest_ms: earliest_ms.unwrap_or_default(),
        }
    }

    /// Appends what precedes `count` elements.
    pub(super) fn write_head(self, count: usize, out: &mut Vec<u8>) {
        if self.kind == read::EXPIRING_HASH {
            out.extend(self.earliest_ms.to_le_bytes());
        }
        length(count as u64, out);
    }

    /// Appends the elements of a value, or of one of its parts.
    pub(super) fn write_elements(self, part: &Value, out: &mut Vec<u8>) {
        match part {
            Value::String(text) => out.extend_from_slice(text),
            Value::ExpiringHash(fields, times) => self.write_fields(fields.args(), times, out),
            // Only other parts of this hash have fields that expire.
            Value::Hash(fields) if self.kind != read::HASH => {
                self.write_fields(fields.args(), &[], out);
            }
            Value::List(all) | Value::Set(all) | Value::Hash(all) => {
                all.args().iter().for_each(|word| string(word, out));
            }
            Value::SortedSet(members, scores) => {
                for (member, score) in members.args().iter().zip(scores) {
                    string(member, out);
                    out.extend(score.to_le_bytes());
                }
            }
            _ => unreachable!("this type has another format"),
        }
    }

    /// Appends fields with their values and their expiry. Those beyond `times` have none.
    fn write_fields(self, words: Args<'_>, times: &[Option<u64>], out: &mut Vec<u8>) {
        for at in 0..words.len() / 2 {
            let time = times.get(at).copied().flatten();
            if self.kind == read::EXPIRING_HASH {
                length(time.map_or(0, |time| time - self.earliest_ms + 1), out);
            }
            string(words.at(2 * at), out);
            string(words.at(2 * at + 1), out);
            if self.kind == read::VALKEY_HASH {
                out.extend(time.unwrap_or(u64::MAX).to_le_bytes());
            }
        }
    }
}
