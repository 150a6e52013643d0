//! The values of modules: a type id, then parts with their codes.

use std::io::Read;

use super::error::RdbError;
use super::input::Input;
use super::output::{length, string};
use super::value::{Module, Part, Value};

/// The codes of parts.
const END: u64 = 0;
const SIGNED: u64 = 1;
const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;
/// Bits of a type id for the version.
const VERSION_BITS: u32 = 10;
/// Alphabet of module names, with six bits for each letter.
const MODULE_LETTERS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Decodes the name of a module from its type id: nine letters, and ten bits for the version.
pub(super) fn name(id: u64) -> String {
    let letter =
        |at: u32| char::from(MODULE_LETTERS[(id >> (VERSION_BITS + 6 * at)) as usize & 0x3f]);
    (0..9).rev().map(letter).collect()
}

/// The version of a module's format in its type id.
pub(super) fn version(id: u64) -> u16 {
    (id % (1 << VERSION_BITS)) as u16
}

/// What [`skip`] has passed.
#[derive(Default)]
pub(super) struct Skipped {
    /// The bytes of its strings.
    pub(super) string_bytes: u64,
    /// Whether it has a float, or an integer other than 0.
    has_number: bool,
}

impl Skipped {
    /// Whether it has only zeros and empty strings, as a module saves if it has nothing to list.
    pub(super) fn is_empty(&self) -> bool {
        self.string_bytes == 0 && !self.has_number
    }
}

/// Skips the values of a module, each of which begins with its type.
pub(super) fn skip<R: Read>(input: &mut Input<R>) -> Result<Skipped, RdbError> {
    let mut skipped = Skipped::default();
    loop {
        match input.length()? {
            END => return Ok(skipped),
            SIGNED | UNSIGNED => skipped.has_number |= input.length()? != 0,
            code @ (FLOAT | DOUBLE) => {
                input.skip(if code == FLOAT { 4 } else { 8 })?;
                skipped.has_number = true;
            }
            STRING => {
                let bytes = input.measure_string()?;
                skipped.string_bytes = skipped.string_bytes.saturating_add(bytes);
            }
            other => return Err(unknown(input, other)),
        }
    }
}

fn unknown<R: Read>(input: &Input<R>, code: u64) -> RdbError {
    input.error(format!("unknown type {code} of a module value"))
}

/// Reads the value of a module, or skips it if its type is not wanted.
pub(super) fn read<R: Read>(input: &mut Input<R>) -> Result<Value, RdbError> {
    let id = input.length()?;
    let (name, version) = (name(id), version(id));
    if !(input.is_module_wanted)(&name) {
        skip(input)?;
        return Ok(Value::Other(format!("module {name}").into()));
    }
    let parts = parts(input)?;
    Ok(Value::Module(Box::new(Module {
        name,
        version,
        parts,
    })))
}

/// Reads what a module has saved.
pub(super) fn parts<R: Read>(input: &mut Input<R>) -> Result<Vec<Part>, RdbError> {
    let mut parts = Vec::new();
    loop {
        parts.push(match input.length()? {
            END => return Ok(parts),
            SIGNED | UNSIGNED => Part::Integer(input.length()?),
            FLOAT => Part::Float(f32::from_le_bytes(input.array()?)),
            DOUBLE => Part::Double(f64::from_le_bytes(input.array()?)),
            STRING => Part::String(input.string()?),
            other => return Err(unknown(input, other)),
        });
    }
}

/// Appends the value of a module.
pub(super) fn write(module: &Module, out: &mut Vec<u8>) {
    write_type(module, out);
    for part in &module.parts {
        write_part(part, out);
    }
    length(END, out);
}

fn write_type(module: &Module, out: &mut Vec<u8>) {
    let position = |letter| MODULE_LETTERS.iter().position(|it| *it == letter);
    let letters = module
        .name
        .bytes()
        .map(|it| position(it).expect("the name of a type has no other letters"));
    let name = letters.fold(0, |id, letter| id << 6 | letter as u64);
    length(name << VERSION_BITS | u64::from(module.version), out);
}

/// Appends a part; of a long string, what precedes its bytes.
fn write_part(part: &Part, out: &mut Vec<u8>) {
    match part {
        // Redis saves signed integers with the code of unsigned ones, too.
        Part::Integer(number) => {
            length(UNSIGNED, out);
            length(*number, out);
        }
        Part::Float(number) => {
            length(FLOAT, out);
            out.extend(number.to_le_bytes());
        }
        Part::Double(number) => {
            length(DOUBLE, out);
            out.extend(number.to_le_bytes());
        }
        Part::String(text) => {
            length(STRING, out);
            string(text, out);
        }
        Part::Long(bytes) => {
            length(STRING, out);
            length(*bytes as u64, out);
        }
    }
}

/// A [long](super::long) value of a module that is being written.
pub(super) struct OpenModule {
    /// The parts of its outline that are not written.
    rest: std::vec::IntoIter<Part>,
    /// The bytes of a string, or the suggestions, that precede them.
    missing: usize,
}

impl OpenModule {
    /// Appends what precedes the first of so many elements.
    pub(super) fn begin(outline: &Module, elements: usize, out: &mut Vec<u8>) -> OpenModule {
        write_type(outline, out);
        if outline.suggestions().is_some() {
            write_part(&Part::Integer(elements as u64), out);
            return OpenModule {
                rest: Vec::new().into_iter(),
                missing: elements,
            };
        }
        let mut open = OpenModule {
            rest: outline.parts.clone().into_iter(),
            missing: 0,
        };
        open.advance(out);
        open
    }

    /// Appends the next part of the long value. The last one ends it.
    pub(super) fn add(&mut self, part: &Value, out: &mut Vec<u8>) {
        match part {
            Value::String(piece) => out.extend_from_slice(piece),
            Value::Module(suggestions) => {
                for own in &suggestions.parts[1..] {
                    write_part(own, out);
                }
            }
            _ => unreachable!("a module's value has no such part"),
        }
        self.missing -= part.element_count();
        self.advance(out);
    }

    /// Appends the outline up to the next missing bytes, or to its end.
    fn advance(&mut self, out: &mut Vec<u8>) {
        while self.missing == 0 {
            let Some(part) = self.rest.next() else {
                return length(END, out);
            };
            write_part(&part, out);
            if let Part::Long(bytes) = part {
                self.missing = bytes;
            }
        }
    }
}
