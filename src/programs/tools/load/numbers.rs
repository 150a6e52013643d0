//! Numbers that keep their digits in a document, which has integers of 64 bits and doubles.

use std::borrow::Cow;

use marline_reader::values::fits_double;

/// The greatest integer that programs read correctly if all their numbers are doubles, as in JavaScript and an index.
const SAFE_INTEGER_MAX: u64 = 1 << 53;

/// Whether a number has neither a fraction nor an exponent.
pub(super) fn is_integer(number: &str) -> bool {
    let digits = number.strip_prefix('-').unwrap_or(number);
    digits.bytes().all(|it| it.is_ascii_digit())
}

/// Whether a cell loses nothing as a number. Long integers are ids, and `+49` is a code.
pub(super) fn is_exact_cell(number: &str) -> bool {
    match number.strip_prefix('+') {
        Some(rest) if is_integer(rest) => false,
        _ if is_integer(number) => {
            (number.parse::<i64>()).is_ok_and(|it| it.unsigned_abs() <= SAFE_INTEGER_MAX)
        }
        _ => fits_double(number),
    }
}

/// Whether a document keeps the digits of a number of JSON.
pub(super) fn is_exact_literal(number: &str) -> bool {
    match is_integer(number) {
        true => number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok(),
        false => fits_double(number),
    }
}

/// `12` for `12.00`, as spreadsheets and pandas write whole numbers. Other numbers stay as they are.
pub(super) fn without_zero_fraction(number: &str) -> &str {
    match number.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|it| it == b'0') => whole,
        _ => number,
    }
}

/// A number such as `+.5` or `5.` in the syntax of JSON.
pub(super) fn as_json(number: &str) -> String {
    let sign = if number.starts_with('-') { "-" } else { "" };
    let number = number.trim_start_matches(['+', '-']);
    let (mantissa, exponent) = number.split_at(number.find(['e', 'E']).unwrap_or(number.len()));
    let before = if mantissa.starts_with('.') { "0" } else { "" };
    let after = if mantissa.ends_with('.') { "0" } else { "" };
    [sign, before, mantissa, after, exponent].concat()
}

/// Valid JSON in which the numbers that a document would round are strings. Python's `NaN` becomes `null`.
pub(super) fn with_exact_numbers(json: &str) -> Cow<'_, str> {
    let bytes = json.as_bytes();
    let (mut changed, mut copied, mut at) = (String::new(), 0, 0);
    while let Some(&first) = bytes.get(at) {
        let start = at;
        at += 1;
        match first {
            b'"' => {
                while bytes.get(at).is_some_and(|it| *it != b'"') {
                    at += 1 + usize::from(bytes[at] == b'\\');
                }
                at += 1;
            }
            b'-' | b'0'..=b'9' | b'N' | b'I' => {
                let is_part = |it: &&u8| it.is_ascii_alphanumeric() || b"+-.".contains(it);
                at += bytes[at..].iter().take_while(is_part).count();
                let number = &json[start..at];
                if !is_exact_literal(number) {
                    changed.push_str(&json[copied..start]);
                    match number {
                        "NaN" => changed.push_str("null"),
                        _ => changed.extend(["\"", number, "\""]),
                    }
                    copied = at;
                }
            }
            _ => {}
        }
    }
    match copied {
        0 => json.into(),
        _ => (changed + &json[copied..]).into(),
    }
}
