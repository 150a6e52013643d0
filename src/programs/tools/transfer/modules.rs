//! Long values of modules: the commands that build them part by part, and their whole values where there are none.
//!
//! | type | commands |
//! |---|---|
//! | filters | `LOADCHUNK` |
//! | JSON documents | `JSON.SET` of each member, `JSON.ARRAPPEND` and `JSON.STRAPPEND` |
//! | suggestions | `FT.SUGADD` |
//! | sketches | none |

use serde_core::de::IgnoredAny;

use super::parts::{PART_BYTES, Parts, Stop};
use crate::command::modules::{bloom, json};
use crate::machine::usage::Memory;
use crate::tools::failure::Failure;
use crate::wire::rdb::long::LongValue;
use crate::wire::rdb::value::{ELEMENT_BYTES, Module, Part, Value};

/// A value that is sent whole is in memory up to so many times: as itself, its payload, and the request.
pub(super) const SENT_COPIES: usize = 5;

/// Whether a Marline server has commands that build this value.
pub(super) fn has_commands(long: &LongValue, outline: &Module) -> bool {
    long.first_chunk.is_some() || outline.suggestions().is_some() || is_document(outline)
}

/// Whether this is a JSON document.
pub(super) fn is_document(module: &Module) -> bool {
    module.name == json::TYPE.name
}

/// Whether this process has the memory for so many copies of a value.
pub(super) fn has_memory_for(long: &LongValue, copies: usize) -> bool {
    let needed = copies * long.totals.bytes;
    needed.cast_signed() <= Memory::limits().left_after(&Memory::used())
}

/// The command that reads the chunks of this filter.
pub(super) fn scan_command(filter: &Module) -> &'static str {
    match filter.name == bloom::TYPE.name {
        true => "BF.SCANDUMP",
        false => "CF.SCANDUMP",
    }
}

fn load_command(filter: &Module) -> &'static str {
    match filter.name == bloom::TYPE.name {
        true => "BF.LOADCHUNK",
        false => "CF.LOADCHUNK",
    }
}

/// Sends the commands of a value that [has some](has_commands).
pub(super) fn add(
    parts: &mut Parts<'_, '_>,
    long: &LongValue,
    outline: &Module,
) -> Result<(), Stop> {
    if let Some(first_chunk) = &long.first_chunk {
        return add_filter(parts, long, load_command(outline), first_chunk);
    }
    if is_document(outline) {
        let whole = long.whole_module(outline).map_err(unreadable)?;
        let [Part::String(text)] = whole.parts.as_slice() else {
            unreachable!("a document is saved as its text");
        };
        return set(parts, b"$", text);
    }
    for part in long.parts() {
        let Value::Module(part) = part.map_err(unreadable)? else {
            unreachable!("the parts of suggestions are suggestions");
        };
        add_suggestions(parts, &part)?;
    }
    Ok(())
}

fn unreadable(reason: String) -> Stop {
    Stop::Failed(Failure::error(reason))
}

fn add_filter(
    parts: &mut Parts<'_, '_>,
    long: &LongValue,
    command: &str,
    first_chunk: &[u8],
) -> Result<(), Stop> {
    // An iterator counts from 1, and points after its chunk.
    let mut iterator: usize = 1;
    parts.add(command.as_bytes(), [b"1".as_slice(), first_chunk])?;
    for part in long.parts() {
        let Value::String(chunk) = part.map_err(unreadable)? else {
            unreachable!("the parts of a filter are strings");
        };
        iterator += chunk.len();
        parts.add(
            command.as_bytes(),
            [iterator.to_string().as_bytes(), &chunk],
        )?;
    }
    Ok(())
}

fn add_suggestions(parts: &mut Parts<'_, '_>, part: &Module) -> Result<(), Stop> {
    for suggestion in part.parts[1..].chunks(3) {
        let [
            Part::String(text),
            Part::Double(score),
            Part::String(payload),
        ] = suggestion
        else {
            unreachable!("a suggestion is saved as its text, its score and its payload");
        };
        // A dump ends both strings with a zero byte.
        let [text, payload] = [text, payload].map(|it| &it[..it.len() - 1]);
        let score = format!("{score:e}");
        parts.add(b"FT.SUGADD", [text, score.as_bytes(), b"PAYLOAD", payload])?;
    }
    Ok(())
}

/// Sets the value at a path. `text` is valid JSON without blanks, here and below.
fn set(parts: &mut Parts<'_, '_>, path: &[u8], text: &[u8]) -> Result<(), Stop> {
    let Some(empty) = empty_if_long(text) else {
        return parts.add(b"JSON.SET", [path, text]);
    };
    parts.add(b"JSON.SET", [path, empty])?;
    fill(parts, path, text)
}

/// The empty value of the type of `text`, if that is too long for one command.
fn empty_if_long(text: &[u8]) -> Option<&'static [u8]> {
    match text[0] {
        _ if text.len() <= PART_BYTES => None,
        b'{' => Some(b"{}"),
        b'[' => Some(b"[]"),
        _ => Some(b"\"\""),
    }
}

/// Adds the members, elements or characters of `text` to the empty value at a path.
fn fill(parts: &mut Parts<'_, '_>, path: &[u8], text: &[u8]) -> Result<(), Stop> {
    match text[0] {
        b'{' => fill_object(parts, path, text),
        b'[' => fill_array(parts, path, text),
        _ => fill_string(parts, path, text),
    }
}

fn fill_object(parts: &mut Parts<'_, '_>, path: &[u8], text: &[u8]) -> Result<(), Stop> {
    let mut words = words_within(text);
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        // A path escapes nothing else.
        let name = unquoted(name).replace('\\', "\\\\").replace('"', "\\\"");
        set(
            parts,
            &[path, b"[\"", name.as_bytes(), b"\"]"].concat(),
            value,
        )?;
    }
    Ok(())
}

fn fill_array(parts: &mut Parts<'_, '_>, path: &[u8], text: &[u8]) -> Result<(), Stop> {
    let mut args = vec![path];
    let mut bytes = 0;
    let mut elements = words_within(text).enumerate().peekable();
    while let Some((index, element)) = elements.next() {
        let empty = empty_if_long(element);
        args.push(empty.unwrap_or(element));
        bytes += element.len() + ELEMENT_BYTES;
        if bytes >= PART_BYTES || elements.peek().is_none() {
            parts.add(b"JSON.ARRAPPEND", args.iter().copied())?;
            args.truncate(1);
            bytes = 0;
        }
        if empty.is_some() {
            fill(
                parts,
                &[path, format!("[{index}]").as_bytes()].concat(),
                element,
            )?;
        }
    }
    Ok(())
}

fn fill_string(parts: &mut Parts<'_, '_>, path: &[u8], text: &[u8]) -> Result<(), Stop> {
    /// Each command copies the string so far, so the pieces are longer than other parts.
    const PIECE_BYTES: usize = 4 * PART_BYTES;
    let string = unquoted(text);
    let mut rest = string.as_str();
    while !rest.is_empty() {
        let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
        let quoted = serde_json::to_vec(piece).expect("a string is valid JSON");
        parts.add(b"JSON.STRAPPEND", [path, &quoted])?;
        rest = after;
    }
    Ok(())
}

fn unquoted(text: &[u8]) -> String {
    serde_json::from_slice(text).expect("the strings of a document are valid")
}

/// The texts of the elements of an array, or of the names and values of an object.
fn words_within(container: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = &container[1..container.len() - 1];
    std::iter::from_fn(move || {
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        values.next()?.expect("the text of a document is valid");
        let (word, after) = rest.split_at(values.byte_offset());
        // A comma or a colon follows all words but the last one.
        rest = after.get(1..).unwrap_or_default();
        Some(word)
    })
}
