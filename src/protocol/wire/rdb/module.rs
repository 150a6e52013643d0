//! Skips the values of modules, which consist of parts with their types.

use std::io::Read;

use super::error::RdbError;
use super::input::Input;

/// Alphabet of module names, with six bits for each letter.
const MODULE_LETTERS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Decodes the name of a module from its type id: nine letters, and ten bits for the version.
pub(super) fn name(id: u64) -> String {
    let letter = |at: u32| char::from(MODULE_LETTERS[(id >> (10 + 6 * at)) as usize & 0x3f]);
    (0..9).rev().map(letter).collect()
}

/// Skips the values of a module, each of which begins with its type.
pub(super) fn skip<R: Read>(input: &mut Input<R>) -> Result<(), RdbError> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => {
                input.length()?;
            }
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            5 => input.skip_string()?,
            other => return Err(input.error(format!("unknown type {other} of a module value"))),
        }
    }
}
