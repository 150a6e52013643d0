//! Bitmaps of Redis 8.12. They become strings, on which the commands for bits have the same replies.
//!
//! ```text
//! bitmap     its length in bytes, a string with the set bits in the portable 64-bit format of Roaring
//! ```

use std::io::Read;

use roaring::RoaringTreemap;

use super::error::RdbError;
use super::input::{DECODED_RATIO_MAX, Input};
use super::value::Value;
use crate::config::VALUE_BYTES_MAX;

/// The type in a dump.
pub(super) const BITMAP: u8 = 33;

/// Reads a bitmap. One that is too long for a string is skipped.
pub(super) fn read<R: Read>(input: &mut Input<R>) -> Result<Value, RdbError> {
    let len = input.length()?;
    let serialized = input.string()?;
    if len > VALUE_BYTES_MAX as u64 {
        return Ok(Value::Other("bitmap of more than 512 MiB".into()));
    }
    input.reserve(len as usize + DECODED_RATIO_MAX * serialized.len())?;
    let bits = RoaringTreemap::deserialize_from(serialized.as_slice()).ok();
    let bits = bits.filter(|it| it.max().is_none_or(|last| last / 8 < len));
    let bits = bits.ok_or_else(|| input.error("a bitmap is invalid"))?;
    let mut bytes = vec![0; len as usize];
    // The longest string has 2^32 bits, so only the first of the 32-bit bitmaps has any.
    for (_, low_bits) in bits.bitmaps() {
        // A few bytes may stand for billions of consecutive bits.
        let mut rest = low_bits.iter();
        while let Some(range) = rest.next_range() {
            set_bits(&mut bytes, *range.start() as usize, *range.end() as usize);
        }
    }
    Ok(Value::String(bytes))
}

/// Sets the bits from `first` to `last`. The first bit of a string is the highest of its first byte.
fn set_bits(bytes: &mut [u8], first: usize, last: usize) {
    let from_first = 0xff >> (first % 8);
    let up_to_last = 0xff << (7 - last % 8);
    match &mut bytes[first / 8..=last / 8] {
        [only] => *only |= from_first & up_to_last,
        [head, middle @ .., tail] => {
            *head |= from_first;
            middle.fill(0xff);
            *tail |= up_to_last;
        }
        [] => unreachable!("a range has a bit"),
    }
}
