//! The fast path of [`parse`](super::parse::parse): from a valid text to the same bytes, with half of the
//! instructions. Each function takes the remaining text, and returns what follows its part; `None` if that is invalid.

use std::borrow::Cow;

use super::build::{self, Builder, Open};
use super::flat::{self, DEPTH_MAX, POWERS};
use super::number::{Number, Precision};

/// An integer of so many digits fits into an `i64`.
const INTEGER_DIGITS_MAX: usize = 18;
/// A short decimal has at most so many digits before its point.
const WHOLE_DIGITS_MAX: usize = 8;
/// A short string is copied as one block of this length, and then cut.
const BLOCK_BYTES: usize = 32;
const ONES: u64 = u64::MAX / 0xFF;

/// The flat value of a text, if that is valid.
pub(super) fn scan(text: &[u8]) -> Option<Vec<u8>> {
    let mut builder = Builder::with_capacity(text.len() + BLOCK_BYTES);
    let rest = value(&mut builder, text, 0)?;
    (rest.iter().all(|it| b" \n\t\r".contains(it)) && flat::is_text(text)).then_some(builder.out)
}

/// Skips the blanks before a token.
#[inline(always)]
fn at(token: u8, mut text: &[u8]) -> Option<&[u8]> {
    loop {
        match *text.first()? {
            first if first == token => return Some(text),
            b'!'.. => return None,
            b' ' | b'\n' | b'\t' | b'\r' => std::hint::cold_path(),
            _ => return None,
        }
        text = &text[1..];
    }
}

/// Skips blanks and a token.
#[inline(always)]
fn after(token: u8, text: &[u8]) -> Option<&[u8]> {
    at(token, text)?.get(1..)
}

/// Appends a value that has `depth` containers around it.
#[inline(always)]
fn value<'t>(builder: &mut Builder, mut text: &'t [u8], depth: usize) -> Option<&'t [u8]> {
    let (tag, rest) = loop {
        let (first, rest) = text.split_first()?;
        match first {
            b'"' => return string(&mut builder.out, text, None),
            b'{' => return object(builder, rest, depth + 1),
            b'[' => return array(builder, rest, depth + 1),
            b't' => break (flat::TRUE, text.strip_prefix(b"true")),
            b'f' => break (flat::FALSE, text.strip_prefix(b"false")),
            b'n' => break (flat::NULL, text.strip_prefix(b"null")),
            b' ' | b'\n' | b'\t' | b'\r' => text = rest,
            _ => return number(&mut builder.out, text),
        }
    };
    builder.out.push(tag);
    rest
}

#[inline(never)]
fn array<'t>(builder: &mut Builder, mut text: &'t [u8], depth: usize) -> Option<&'t [u8]> {
    let mut array = (depth <= DEPTH_MAX).then(|| Open::new(&mut builder.out, flat::ARRAY))?;
    if after(b']', text).is_none() {
        loop {
            array.add_element();
            text = value(builder, text, depth)?;
            let Some(rest) = after(b',', text) else { break };
            text = rest;
        }
    }
    array.close(&mut builder.out);
    after(b']', text)
}

#[inline(never)]
fn object<'t>(builder: &mut Builder, mut text: &'t [u8], depth: usize) -> Option<&'t [u8]> {
    let mut object = (depth <= DEPTH_MAX).then(|| Open::new(&mut builder.out, flat::OBJECT))?;
    if after(b'}', text).is_none() {
        loop {
            let mut digest = 0;
            let rest = string(&mut builder.out, at(b'"', text)?, Some(&mut digest))?;
            builder.count_name(&mut object, digest);
            text = value(builder, after(b':', rest)?, depth)?;
            let Some(rest) = after(b',', text) else { break };
            text = rest;
        }
    }
    builder.close_object(object);
    after(b'}', text)
}

/// The number of bytes before the first quote, backslash or control character.
#[inline(always)]
pub(super) fn plain_len(text: &[u8]) -> usize {
    let mut len = 0;
    for word in text.as_chunks().0 {
        match special_bytes(u64::from_le_bytes(*word)) {
            0 => len += word.len(),
            marks => return len + marks.trailing_zeros() as usize / 8,
        }
    }
    len + special_bytes(flat::little_endian(&text[len..])).trailing_zeros() as usize / 8
}

/// The highest bit of the first quote, backslash or control character in a word. Later bytes may have theirs set too.
#[inline(always)]
fn special_bytes(word: u64) -> u64 {
    let below = |inverted: u8, bound: u8| {
        (word ^ (ONES * u64::from(inverted))).wrapping_sub(ONES * u64::from(bound))
    };
    // With its second bit inverted, a quote follows the control characters.
    (below(2, 0x21) | below(b'\\', 1)) & !word & (ONES << 7)
}

/// Appends the string that a text begins with. Sets its [digest](build::digest), if that is wanted.
#[inline(always)]
fn string<'t>(out: &mut Vec<u8>, text: &'t [u8], wanted: Option<&mut u64>) -> Option<&'t [u8]> {
    if let Some(block) = text.first_chunk::<BLOCK_BYTES>() {
        let mut digest = 0;
        for (at, word) in block[1..].as_chunks().0.iter().enumerate() {
            let word = u64::from_le_bytes(*word);
            let marks = special_bytes(word);
            if marks == 0 {
                digest = build::mixed(digest, word);
                continue;
            }
            let (start, len) = (out.len(), 8 * at + marks.trailing_zeros() as usize / 8);
            if block[1 + len] != b'"' {
                break;
            }
            if let Some(wanted) = wanted {
                *wanted = build::mixed(digest, word & ((marks ^ (marks - 1)) >> 8));
            }
            // The tag replaces the quote.
            out.extend_from_slice(block);
            out[start] = len as u8;
            out.truncate(start + 1 + len);
            return Some(&text[len + 2..]);
        }
    }
    any_string(out, &text[1..], wanted)
}

#[inline(never)]
fn any_string<'t>(out: &mut Vec<u8>, text: &'t [u8], digest: Option<&mut u64>) -> Option<&'t [u8]> {
    let (body, rest) = match text.split_at(plain_len(text)) {
        (body, [b'"', rest @ ..]) => (Cow::Borrowed(body), rest),
        _ => unescaped(text).map(|it| (Cow::Owned(it.0), it.1))?,
    };
    build::put_string(out, &body);
    if let Some(digest) = digest {
        *digest = build::digest(&body);
    }
    Some(rest)
}

#[cold]
fn unescaped(mut text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let unit = |text: &mut &[u8]| {
        let mut digits = text
            .split_off(..4)?
            .iter()
            .map(|&it| char::from(it).to_digit(16));
        digits.try_fold(0, |sum, digit| Some(sum << 4 | digit?))
    };
    let mut body = Vec::with_capacity(text.len().min(256));
    loop {
        body.extend_from_slice(text.split_off(..plain_len(text))?);
        if let [b'"', rest @ ..] = text {
            return Some((body, rest));
        }
        match *text.split_off(..2)? {
            [b'\\', b'u'] => {
                let mut code = unit(&mut text)?;
                if (0xD800..0xDC00).contains(&code) {
                    text = text.strip_prefix(b"\\u")?;
                    let low = unit(&mut text).filter(|it| (0xDC00..0xE000).contains(it))?;
                    code = 0x10000 + ((code & 0x3FF) << 10 | low & 0x3FF);
                }
                body.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            }
            [b'\\', letter] => body
                .push(b"\"\n\\/\t\r\x08\x0C"[b"\"n\\/trbf".iter().position(|&it| it == letter)?]),
            _ => return None,
        }
    }
}

/// Removes one or more digits, and appends them to a number, which may wrap around. Returns their count.
#[inline(always)]
fn take_digits(text: &mut &[u8], number: &mut u64) -> Option<usize> {
    let mut count = 0;
    while let Some(digit @ ..10) = text.get(count).map(|&it| u64::from(it ^ b'0')) {
        (*number, count) = (number.wrapping_mul(10).wrapping_add(digit), count + 1);
    }
    *text = &text[count..];
    (count > 0).then_some(count)
}

#[inline(never)]
fn number<'t>(out: &mut Vec<u8>, text: &'t [u8]) -> Option<&'t [u8]> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (mut rest, mut digits, mut places, is_negative) =
        (unsigned, 0, 0, unsigned.len() < text.len());
    let whole = take_digits(&mut rest, &mut digits).filter(|&it| unsigned[0] != b'0' || it == 1)?;
    if let [b'.', fraction @ ..] = rest {
        rest = fraction;
        places = take_digits(&mut rest, &mut digits)?;
    }
    if let [b'e' | b'E', b'+' | b'-', exponent @ ..] | [b'e' | b'E', exponent @ ..] = rest {
        rest = exponent;
        take_digits(&mut rest, &mut 0)?;
    } else if let Some((tag, bits)) = match (places, whole, is_negative) {
        (0, ..=INTEGER_DIGITS_MAX, false) => Some((flat::POSITIVE, digits)),
        (0, ..=INTEGER_DIGITS_MAX, true) if digits > 0 => Some((flat::NEGATIVE, digits - 1)),
        // `-0` is a float.
        (_, ..=WHOLE_DIGITS_MAX, _) if places < POWERS.len() => {
            Some(build::decimal(digits, places, is_negative))
        }
        _ => None,
    } {
        build::put_bits(out, tag, bits);
        return Some(rest);
    }
    put_long_number(out, &text[..text.len() - rest.len()]).and(Some(rest))
}

#[inline(never)]
fn put_long_number(out: &mut Vec<u8>, text: &[u8]) -> Option<()> {
    let text = str::from_utf8(text).ok()?;
    let number = match text.parse() {
        Ok(integer) if (i64::MIN.into()..=u64::MAX.into()).contains(&integer) => {
            Number::Integer(integer)
        }
        _ => Precision::Double.round(text.parse().ok()?)?,
    };
    build::put_number(out, number);
    Some(())
}
