//! Reads values of all types. Redis has replaced the formats of most types several times.

use std::io::Read;

use super::bitmap::{self, BITMAP};
use super::error::RdbError;
use super::input::{DECODED_RATIO_MAX, Input};
use super::packed::{self, Unpack};
use super::value::Value;
use super::{VALKEY_VERSIONS, VERSION_WITH_TEMPLATES, module, stream, template};
use crate::wire::number::parse_i64;
use crate::wire::request::OwnedArgs;

pub(super) const STRING: u8 = 0;
pub(super) const LIST: u8 = 1;
pub(super) const SET: u8 = 2;
pub(super) const HASH: u8 = 4;
pub(super) const SORTED_SET: u8 = 5;
const MODULE_BEFORE_GA: u8 = 6;
pub(super) const MODULE: u8 = 7;
/// Type 22 of Valkey 9; Redis uses the number for another format.
pub(super) const VALKEY_HASH: u8 = 22;
pub(super) const EXPIRING_HASH: u8 = 24;
/// A sparse array of Redis 8.8.
const ARRAY: u8 = 28;
/// A path hash of Valkey 9.2; Redis uses the number for another type.
const PATH_HASH: u8 = 23;
/// Sets of Redis 8.12 whose members may expire: as a listpack, and as single members.
const EXPIRING_SET_PACKED: u8 = 34;
const EXPIRING_SET: u8 = 35;
/// The container of an element that is not in a listpack.
const PLAIN_NODE: u64 = 1;
const NOT_A_NUMBER: &str = "a score is not a number";

/// Fails if values of this type cannot be read, or the type is unknown.
pub(super) fn require_known<R: Read>(
    kind: u8,
    version: u32,
    input: &Input<R>,
) -> Result<(), RdbError> {
    let is_valkey = VALKEY_VERSIONS.contains(&version);
    match kind {
        MODULE_BEFORE_GA => Err(input.error(
            "a module value in the format before Redis 4.0 cannot be skipped, so the rest of the file cannot be read",
        )),
        0..=5 | 7 | 9..=PATH_HASH => Ok(()),
        EXPIRING_HASH..=ARRAY if !is_valkey => Ok(()),
        // Experimental builds of earlier versions have used the next number for another type.
        template::INLINE_PACKED..=template::SHARED if !is_valkey && version >= VERSION_WITH_TEMPLATES => Ok(()),
        BITMAP..=EXPIRING_SET if !is_valkey && version > VERSION_WITH_TEMPLATES => Ok(()),
        _ => Err(input.error(format!("unknown type {kind}"))),
    }
}

/// Reads a value of a type that is known.
pub(super) fn read<R: Read>(
    kind: u8,
    is_valkey: bool,
    input: &mut Input<R>,
) -> Result<Value, RdbError> {
    Ok(match kind {
        STRING => Value::String(input.string()?),
        LIST => Value::List(strings(input, 1)?),
        SET => Value::Set(strings(input, 1)?),
        HASH => Value::Hash(strings(input, 2)?),
        3 | SORTED_SET => sorted_set(input, kind == SORTED_SET)?,
        MODULE => module::read(input)?,
        9 => pairs(input, packed::zipmap)?,
        10 => Value::List(unpacked(input, packed::ziplist)?),
        11 => Value::Set(unpacked(input, packed::intset)?),
        12 => with_scores(input, packed::ziplist)?,
        13 => pairs(input, packed::ziplist)?,
        14 | 18 => Value::List(nodes(input, kind == 18)?),
        16 => pairs(input, packed::listpack)?,
        17 => with_scores(input, packed::listpack)?,
        20 => Value::Set(unpacked(input, packed::listpack)?),
        15 | 19 | 21 | 26 | 27 => Value::Stream(Box::new(stream::read(kind, input)?)),
        VALKEY_HASH if is_valkey => hash(input, Expiry::After)?,
        VALKEY_HASH => hash(input, Expiry::Before)?,
        EXPIRING_HASH => hash(input, Expiry::BeforeFromEarliest)?,
        template::INLINE_PACKED..=template::SHARED => template::read(kind, input)?,
        BITMAP => bitmap::read(input)?,
        EXPIRING_SET_PACKED | EXPIRING_SET => expiring_set(kind, input)?,
        PATH_HASH if is_valkey => {
            for _ in 0..input.length()? {
                input.skip_string()?;
                strings(input, 2)?;
            }
            Value::Other("path hash".into())
        }
        ARRAY => {
            skip_array(input)?;
            Value::Other("array".into())
        }
        _ => {
            if kind == 25 {
                input.skip(8)?;
            }
            triples(input)?
        }
    })
}

/// A set whose members may expire. It is skipped if one does: without that time, the member would stay for ever.
fn expiring_set<R: Read>(kind: u8, input: &mut Input<R>) -> Result<Value, RdbError> {
    // The earliest expiry.
    input.skip(8)?;
    let mut members = OwnedArgs::default();
    let mut has_expiry = false;
    if kind == EXPIRING_SET {
        for _ in 0..input.length()? {
            has_expiry |= input.length()? > 0;
            input.push_string(&mut members)?;
        }
    } else {
        let words = unpacked(input, packed::listpack)?;
        let mut words = words.args().iter();
        while let Some(member) = words.next() {
            has_expiry |= words.next() != Some(b"0");
            members.push(member);
        }
    }
    Ok(match has_expiry {
        true => Value::Other("set with expiring members".into()),
        false => Value::Set(members),
    })
}

fn skip_array<R: Read>(input: &mut Input<R>) -> Result<(), RdbError> {
    let count = input.length()?;
    if input.length()? == 1 {
        // The next index of ARINSERT.
        input.length()?;
    }
    for _ in 0..count {
        let (_index, kind) = (input.length()?, input.length()?);
        match kind {
            0 | 3 => input.skip_string()?,
            1 | 2 => input.skip(8)?,
            _ => return Err(input.error("an element of an array has an unknown type")),
        }
    }
    Ok(())
}

/// A number of elements of `width` strings each.
pub(super) fn strings<R: Read>(input: &mut Input<R>, width: u64) -> Result<OwnedArgs, RdbError> {
    let count = input.length()?;
    // The count may be wrong.
    let expected = (count.min(128) * width) as usize;
    let mut all = OwnedArgs::with_capacity(expected, 16 * expected);
    for _ in 0..count {
        for _ in 0..width {
            input.push_string(&mut all)?;
        }
    }
    Ok(all)
}

fn unpack<R: Read>(
    input: &mut Input<R>,
    unpack: Unpack,
    out: &mut OwnedArgs,
) -> Result<(), RdbError> {
    let bytes = input.string()?;
    input.reserve(DECODED_RATIO_MAX * bytes.len())?;
    unpack(&bytes, out).ok_or_else(|| input.error("a collection is invalid"))
}

/// The elements of a packed collection.
pub(super) fn unpacked<R: Read>(
    input: &mut Input<R>,
    function: Unpack,
) -> Result<OwnedArgs, RdbError> {
    let mut all = OwnedArgs::default();
    unpack(input, function, &mut all)?;
    Ok(all)
}

fn pairs<R: Read>(input: &mut Input<R>, function: Unpack) -> Result<Value, RdbError> {
    let all = unpacked(input, function)?;
    match all.args().len().is_multiple_of(2) {
        true => Ok(Value::Hash(all)),
        false => Err(input.error("a field has no value")),
    }
}

fn score(text: &[u8]) -> Option<f64> {
    let score = std::str::from_utf8(text).ok()?.parse();
    score.ok().filter(|score: &f64| !score.is_nan())
}

fn with_scores<R: Read>(input: &mut Input<R>, function: Unpack) -> Result<Value, RdbError> {
    let all = unpacked(input, function)?;
    let (mut members, mut scores) = (OwnedArgs::default(), Vec::new());
    let mut words = all.args().iter();
    while let Some(member) = words.next() {
        let score = words.next().and_then(score);
        scores.push(score.ok_or_else(|| input.error("a member has no score"))?);
        members.push(member);
    }
    Ok(Value::SortedSet(members, scores))
}

fn sorted_set<R: Read>(input: &mut Input<R>, is_binary: bool) -> Result<Value, RdbError> {
    let (mut members, mut scores) = (OwnedArgs::default(), Vec::new());
    for _ in 0..input.length()? {
        members.push(&input.string()?);
        scores.push(match is_binary {
            true => match f64::from_le_bytes(input.array()?) {
                score if score.is_nan() => return Err(input.error(NOT_A_NUMBER)),
                score => score,
            },
            false => match input.byte()? {
                253 => return Err(input.error(NOT_A_NUMBER)),
                254 => f64::INFINITY,
                255 => f64::NEG_INFINITY,
                length => {
                    let text = input.bytes(length.into())?;
                    score(&text).ok_or_else(|| input.error(NOT_A_NUMBER))?
                }
            },
        });
    }
    Ok(Value::SortedSet(members, scores))
}

/// The nodes of a list, each of which is packed, or one element.
fn nodes<R: Read>(input: &mut Input<R>, is_listpack: bool) -> Result<OwnedArgs, RdbError> {
    let mut all = OwnedArgs::default();
    for _ in 0..input.length()? {
        match is_listpack {
            false => unpack(input, packed::ziplist, &mut all)?,
            true if input.length()? == PLAIN_NODE => all.push(&input.string()?),
            true => unpack(input, packed::listpack, &mut all)?,
        }
    }
    Ok(all)
}

/// How the expiry of a field is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expiry {
    /// Before the field, as a number; 0: none.
    Before,
    /// The same, but counted from the millisecond before the earliest time, which precedes the fields.
    BeforeFromEarliest,
    /// After the value, as a time; -1: none.
    After,
}

/// A hash whose fields may expire.
fn hash<R: Read>(input: &mut Input<R>, expiry: Expiry) -> Result<Value, RdbError> {
    let (mut fields, mut times) = (OwnedArgs::default(), Vec::new());
    let before_ms = match expiry {
        Expiry::BeforeFromEarliest => u64::from_le_bytes(input.array()?).saturating_sub(1),
        Expiry::Before | Expiry::After => 0,
    };
    for _ in 0..input.length()? {
        let before = match expiry {
            Expiry::After => 0,
            Expiry::Before | Expiry::BeforeFromEarliest => input.length()?,
        };
        fields.push(&input.string()?);
        fields.push(&input.string()?);
        times.push(match expiry {
            Expiry::After => u64::try_from(i64::from_le_bytes(input.array()?)).ok(),
            _ => Some(before)
                .filter(|&time| time > 0)
                .map(|time| before_ms.saturating_add(time)),
        });
    }
    Ok(Value::hash(fields, times))
}

/// The same as one listpack: field, value, expiry.
fn triples<R: Read>(input: &mut Input<R>) -> Result<Value, RdbError> {
    let words = unpacked(input, packed::listpack)?;
    let (mut fields, mut times) = (OwnedArgs::default(), Vec::new());
    for (number, word) in words.args().iter().enumerate() {
        match number % 3 {
            2 => {
                let time = parse_i64(word).and_then(|time| u64::try_from(time).ok());
                let time = time.ok_or_else(|| input.error("the expiry of a field is invalid"))?;
                times.push(Some(time).filter(|&time| time > 0));
            }
            _ => fields.push(word),
        }
    }
    match words.args().len().is_multiple_of(3) {
        true => Ok(Value::hash(fields, times)),
        false => Err(input.error("a field has no expiry")),
    }
}
