//! Small collections of Redis, each of which is one string in a dump.
//!
//! ```text
//! listpack   bytes (4), count (2), entries, ff       entry: encoding, bytes, its length backwards
//! ziplist    bytes (4), offset (4), count (2), entries, ff       entry: length of the one before, encoding, bytes
//! intset     bytes of an integer (4), count (4), integers
//! zipmap     count, pairs, ff       pair: length, field, length, unused, value, unused bytes
//! ```
//!
//! Integers are little-endian, except the lengths of strings within encodings. Integers become decimal text. Sources:
//! `listpack.md` by Salvatore Sanfilippo, and the comments in `ziplist.c`, `intset.h` and `zipmap.c` of Redis 7.0.

use crate::wire::number::parse_i64;
use crate::wire::request::{Args, OwnedArgs};

/// Marks the end.
const END: u8 = 0xff;
/// Bytes before the first entry of a listpack.
const LISTPACK_HEADER_BYTES: usize = 6;
const ZIPLIST_HEADER_BYTES: usize = 10;
/// Precedes a length that does not fit into one byte.
const LONG: u8 = 0xfe;

/// The encoding and the length before a string of 4 KiB or more in a listpack.
const LONG_STRING_HEADER_BYTES: usize = 5;
/// The largest sizes that two, three and four groups of seven bits hold.
const DISPUTED_ENTRY_BYTES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// Appends the elements of a packed collection to a list. `None`: the bytes are invalid.
pub(super) type Unpack = fn(&[u8], &mut OwnedArgs) -> Option<()>;

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(count)?;
    *rest = after;
    Some(taken)
}

fn byte(rest: &mut &[u8]) -> Option<u8> {
    take(rest, 1).map(|bytes| bytes[0])
}

/// A little-endian integer of up to eight bytes.
fn signed(bytes: &[u8]) -> i64 {
    let is_negative = bytes.last().is_some_and(|&byte| byte >= 0x80);
    let mut wide = [if is_negative { 0xff } else { 0 }; 8];
    wide[..bytes.len()].copy_from_slice(bytes);
    i64::from_le_bytes(wide)
}

fn length(rest: &mut &[u8]) -> Option<usize> {
    let bytes = take(rest, 4)?.first_chunk()?;
    usize::try_from(u32::from_le_bytes(*bytes)).ok()
}

fn push_integer(value: i64, out: &mut OwnedArgs) {
    out.push(value.to_string().as_bytes());
}

/// The form of the length that follows an entry of a listpack, in groups of seven bits. Servers disagree on it for
/// three [sizes](is_disputed), and each misreads the entries after the other form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrailingLength {
    /// With a first group of zeros, as in most releases.
    Padded,
    /// Without it, as in the first releases of Redis 8.8 and 8.10 and of Valkey 9.1, and in Valkey 8.0.8. Later
    /// releases of Redis convert it in dumps of version 14 and 15.
    Short,
}

impl TrailingLength {
    /// Its bytes after an entry of `count` bytes.
    fn bytes(self, count: usize) -> impl ExactSizeIterator<Item = u8> {
        let is_padded = self == TrailingLength::Padded && DISPUTED_ENTRY_BYTES.contains(&count);
        let groups = count.ilog2() / 7 + 1 + u32::from(is_padded);
        (0..groups).rev().map(move |at| {
            let continues = if at + 1 < groups { 0x80 } else { 0 };
            (count >> (7 * at)) as u8 & 0x7f | continues
        })
    }
}

/// Whether the two forms differ for this string.
pub(super) fn is_disputed(word: &[u8]) -> bool {
    DISPUTED_ENTRY_BYTES.contains(&(LONG_STRING_HEADER_BYTES + word.len()))
}

/// The most entries that [`listpack`] reads from these bytes.
pub(super) fn listpack_entries_max(bytes: &[u8]) -> usize {
    /// Only the count in the header of a longer listpack is relied on, and then checked.
    const SHORT_BYTES_MAX: usize = 64 << 10;
    let stated = bytes.get(4..).and_then(<[u8]>::first_chunk);
    match stated.map(|it| u16::from_le_bytes(*it)) {
        Some(count) if count < u16::MAX && bytes.len() > SHORT_BYTES_MAX => count.into(),
        // An entry has two bytes or more.
        _ => bytes.len() / 2,
    }
}

pub(super) fn listpack(bytes: &[u8], out: &mut OwnedArgs) -> Option<()> {
    let mut rest = bytes.get(LISTPACK_HEADER_BYTES..)?;
    let mut entries_left = listpack_entries_max(bytes);
    loop {
        let before = rest.len();
        let first = byte(&mut rest)?;
        let low = usize::from(first);
        let text = match first {
            END => return rest.is_empty().then_some(()),
            0x00..=0x7f => None,
            0x80..=0xbf => Some(low & 0x3f),
            0xc0..=0xdf => None,
            0xe0..=0xef => Some((low & 0xf) << 8 | usize::from(byte(&mut rest)?)),
            0xf0 => Some(length(&mut rest)?),
            _ => None,
        };
        entries_left = entries_left.checked_sub(1)?;
        match text {
            Some(count) => out.push(take(&mut rest, count)?),
            None => {
                let value = match first {
                    0x00..=0x7f => i64::from(first),
                    0xc0..=0xdf => {
                        let value = i64::from(first & 0x1f) << 8 | i64::from(byte(&mut rest)?);
                        if value < 1 << 12 {
                            value
                        } else {
                            value - (1 << 13)
                        }
                    }
                    0xf1 => signed(take(&mut rest, 2)?),
                    0xf2 => signed(take(&mut rest, 3)?),
                    0xf3 => signed(take(&mut rest, 4)?),
                    0xf4 => signed(take(&mut rest, 8)?),
                    _ => return None,
                };
                push_integer(value, out);
            }
        }
        let count = before - rest.len();
        let form = match rest.first()? {
            0 => TrailingLength::Padded,
            _ => TrailingLength::Short,
        };
        let expected = form.bytes(count);
        let found = take(&mut rest, expected.len())?;
        if !found.iter().copied().eq(expected) {
            return None;
        }
    }
}

pub(super) fn ziplist(bytes: &[u8], out: &mut OwnedArgs) -> Option<()> {
    let mut rest = bytes.get(ZIPLIST_HEADER_BYTES..)?;
    loop {
        match byte(&mut rest)? {
            END => return rest.is_empty().then_some(()),
            LONG => drop(take(&mut rest, 4)?),
            _ => {}
        }
        let first = byte(&mut rest)?;
        let low = usize::from(first & 0x3f);
        let integer_bytes = match first {
            0x00..=0x3f => {
                out.push(take(&mut rest, low)?);
                continue;
            }
            0x40..=0x7f => {
                let count = low << 8 | usize::from(byte(&mut rest)?);
                out.push(take(&mut rest, count)?);
                continue;
            }
            0x80 => {
                let count = u32::from_be_bytes(*take(&mut rest, 4)?.first_chunk()?);
                out.push(take(&mut rest, usize::try_from(count).ok()?)?);
                continue;
            }
            0xf1..=0xfd => {
                push_integer(i64::from(first & 0xf) - 1, out);
                continue;
            }
            0xc0 => 2,
            0xd0 => 4,
            0xe0 => 8,
            0xf0 => 3,
            0xfe => 1,
            _ => return None,
        };
        push_integer(signed(take(&mut rest, integer_bytes)?), out);
    }
}

pub(super) fn intset(mut bytes: &[u8], out: &mut OwnedArgs) -> Option<()> {
    let (width, count) = (length(&mut bytes)?, length(&mut bytes)?);
    if !matches!(width, 2 | 4 | 8) || bytes.len() != width.checked_mul(count)? {
        return None;
    }
    bytes
        .chunks_exact(width)
        .for_each(|integer| push_integer(signed(integer), out));
    Some(())
}

pub(super) fn zipmap(bytes: &[u8], out: &mut OwnedArgs) -> Option<()> {
    let mut rest = bytes.get(1..)?;
    let length_of = |first, rest: &mut &[u8]| match first {
        LONG => length(rest),
        first => Some(usize::from(first)),
    };
    loop {
        let first = byte(&mut rest)?;
        if first == END {
            return rest.is_empty().then_some(());
        }
        let count = length_of(first, &mut rest)?;
        out.push(take(&mut rest, count)?);
        let first = byte(&mut rest)?;
        let count = length_of(first, &mut rest)?;
        let unused = byte(&mut rest)?;
        out.push(take(&mut rest, count)?);
        take(&mut rest, unused.into())?;
    }
}

/// Words as a listpack. Integers are stored as such, which streams require.
pub(super) fn to_listpack(words: Args<'_>, form: TrailingLength) -> Vec<u8> {
    let mut out = vec![0; LISTPACK_HEADER_BYTES];
    for word in words.iter() {
        let before = out.len();
        match parse_i64(word) {
            Some(number @ 0..=127) => out.push(number as u8),
            Some(number) => {
                out.push(0xf4);
                out.extend(number.to_le_bytes());
            }
            None => {
                out.push(0xf0);
                out.extend((word.len() as u32).to_le_bytes());
                out.extend_from_slice(word);
            }
        }
        let count = out.len() - before;
        out.extend(form.bytes(count));
    }
    out.push(END);
    let count = u16::try_from(words.len()).unwrap_or(u16::MAX);
    let total = (out.len() as u32).to_le_bytes();
    out[..4].copy_from_slice(&total);
    out[4..LISTPACK_HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpack(function: Unpack, bytes: &[u8]) -> Option<Vec<String>> {
        let mut out = OwnedArgs::default();
        function(bytes, &mut out)?;
        let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
        Some(out.args().iter().map(text).collect())
    }

    fn check(function: Unpack, bytes: &[u8], expected: &[&str]) {
        let expected: Vec<String> = expected.iter().map(|&word| word.to_owned()).collect();
        assert_eq!(unpack(function, bytes), Some(expected));
        for end in 0..bytes.len() {
            assert_eq!(unpack(function, &bytes[..end]), None, "{end} bytes");
        }
    }

    #[test]
    fn both_forms_of_a_trailing_length_are_read_and_a_wrong_one_is_not() {
        let padded = Vec::from_iter(TrailingLength::Padded.bytes(16_383));
        let short = Vec::from_iter(TrailingLength::Short.bytes(16_383));
        assert_eq!((padded, short), (vec![0, 0xff, 0xff], vec![0x7f, 0xff]));
        for boundary in [127, 16_383, 2_097_151] {
            for len in boundary - 8..boundary + 3 {
                let long = vec![b'x'; len];
                let words = OwnedArgs::from_iter([long.as_slice(), b"300"]);
                let forms = [TrailingLength::Padded, TrailingLength::Short];
                let [padded, short] = forms.map(|it| to_listpack(words.args(), it));
                assert_eq!(padded != short, is_disputed(&long), "{len}");
                for mut bytes in [padded, short] {
                    let mut found = OwnedArgs::default();
                    assert!(
                        listpack(&bytes, &mut found).is_some() && found == words,
                        "{len}"
                    );
                    bytes[LISTPACK_HEADER_BYTES + LONG_STRING_HEADER_BYTES + len] ^= 1;
                    assert_eq!(listpack(&bytes, &mut found), None, "{len}");
                }
            }
        }
    }

    #[test]
    fn every_encoding_is_read_and_no_shorter_input() {
        let listpack_entries =
            b"\x05\x01\x81a\x02\xc0\xff\x02\xdf\xff\x02\xe0\x01b\x03\xf0\x01\0\0\0c\x06\
            \xf1\xff\xff\x03\xf2\x01\0\0\x04\xf3\0\0\0\x80\x05\xf4\0\0\0\0\0\0\0\x80\x09\xff";
        let expected = [
            "5",
            "a",
            "255",
            "-1",
            "b",
            "c",
            "-1",
            "1",
            "-2147483648",
            "-9223372036854775808",
        ];
        let bytes = [&[0; LISTPACK_HEADER_BYTES][..], listpack_entries].concat();
        check(listpack, &bytes, &expected);
        let ziplist_entries =
            b"\0\x01a\xfe\x03\0\0\0\x40\x01b\0\x80\0\0\0\x01c\0\xc0\xfe\xff\0\xd0\x01\0\0\0\
            \0\xe0\x02\0\0\0\0\0\0\0\0\xf0\x03\0\0\0\xfe\xfd\0\xf1\0\xfd\xff";
        let expected = ["a", "b", "c", "-2", "1", "2", "3", "-3", "0", "12"];
        let bytes = [&[0; ZIPLIST_HEADER_BYTES][..], ziplist_entries].concat();
        check(ziplist, &bytes, &expected);
        check(intset, b"\x02\0\0\0\x02\0\0\0\xff\xff\x05\0", &["-1", "5"]);
        let bytes = b"\x02\x01a\x02\x01bc\0\xfe\x01\0\0\0d\x01\0e\xff";
        check(zipmap, bytes, &["a", "bc", "d", "e"]);
    }
}
