//! Hashes of Redis 8.10 whose field names are in a shared *template*.
//!
//! ```text
//! template               id, number of fields, fields                  an item of the dump, before the keys
//! in a dump              listpack of the id and the values | id, values
//! in a payload of DUMP   ( 0, listpack of the fields | 1, number of fields, fields ),
//!                        listpack of an id and the values | values
//! ```

use std::io::Read;

use super::error::RdbError;
use super::input::Input;
use super::packed;
use super::read::{strings, unpacked};
use super::value::Value;
use crate::wire::number::parse_u64;
use crate::wire::request::{Args, OwnedArgs};

/// The types, by where the fields are and by whether the values are a listpack.
pub(super) const INLINE_PACKED: u8 = 29;
const SHARED_PACKED: u8 = 30;
const INLINE: u8 = 31;
pub(super) const SHARED: u8 = 32;

/// Reads a template, and keeps it for the hashes that follow.
pub(super) fn define<R: Read>(input: &mut Input<R>) -> Result<(), RdbError> {
    let id = input.length()?;
    let fields = strings(input, 1)?;
    input.templates.insert(id, fields);
    Ok(())
}

/// Reads a hash of one of the four types.
pub(super) fn read<R: Read>(kind: u8, input: &mut Input<R>) -> Result<Value, RdbError> {
    let (fields, values) = match kind {
        INLINE_PACKED => (inline_fields(input)?, packed_values(input)?.1),
        SHARED_PACKED => {
            let (id, values) = packed_values(input)?;
            (shared_fields(id, input)?, values)
        }
        _ => {
            let fields = match kind {
                INLINE => inline_fields(input)?,
                _ => shared_fields(input.length()?, input)?,
            };
            let mut values = OwnedArgs::default();
            for _ in 0..fields.args().len() {
                input.push_string(&mut values)?;
            }
            (fields, values)
        }
    };
    let hash = interleaved(fields.args(), values.args());
    let hash = hash.ok_or_else(|| input.error("a hash does not fit its template"))?;
    Ok(Value::Hash(hash))
}

fn inline_fields<R: Read>(input: &mut Input<R>) -> Result<OwnedArgs, RdbError> {
    match input.length()? {
        0 => unpacked(input, packed::listpack),
        1 => strings(input, 1),
        _ => Err(input.error("the fields of a hash have an unknown format")),
    }
}

fn shared_fields<R: Read>(id: u64, input: &Input<R>) -> Result<OwnedArgs, RdbError> {
    let fields = input.templates.get(&id).cloned();
    fields.ok_or_else(|| input.error("a hash has an unknown template"))
}

/// The id of a template, and the values.
fn packed_values<R: Read>(input: &mut Input<R>) -> Result<(u64, OwnedArgs), RdbError> {
    let words = unpacked(input, packed::listpack)?;
    let id = words.args().get(0).and_then(parse_u64);
    let id = id.ok_or_else(|| input.error("a hash has no template"))?;
    Ok((id, OwnedArgs::copy(words.args().skip(1))))
}

/// Each field followed by its value; `None` if their numbers differ.
fn interleaved(fields: Args<'_>, values: Args<'_>) -> Option<OwnedArgs> {
    let pairs = fields.iter().zip(values.iter());
    (fields.len() == values.len()).then(|| pairs.flat_map(<[&[u8]; 2]>::from).collect())
}
