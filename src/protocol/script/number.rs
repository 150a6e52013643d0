//! Numbers as integers and as text, in the way of C on x86-64.

use crate::wire::number::format_f64;

const TWO_TO_THE_63: f64 = 9_223_372_036_854_775_808.0;

/// `(long long) value`: the lowest integer if it is out of range.
pub(super) fn signed(value: f64) -> i64 {
    match value.abs() < TWO_TO_THE_63 {
        true => value as i64,
        false => i64::MIN,
    }
}

/// `(unsigned long) value`; a negative number is converted as a signed one.
pub(super) fn unsigned(value: f64) -> u64 {
    match value >= TWO_TO_THE_63 {
        true => (signed(value - TWO_TO_THE_63) ^ i64::MIN).cast_unsigned(),
        false => signed(value).cast_unsigned(),
    }
}

/// A number as the argument of a command.
pub(super) fn argument(value: f64) -> String {
    match value.is_nan() && value.is_sign_negative() {
        true => "-nan".to_owned(),
        // The sum of -0 and 0 is 0.
        false => format_f64(value + 0.0),
    }
}

/// `%.Ng`: at most this number of digits, without zeros at the end.
pub(super) fn general(value: f64, digits: usize) -> String {
    if !value.is_finite() {
        return value.to_string().to_lowercase();
    }
    // Up to 15 digits, the shortest text that identifies a number is also its rounded one.
    if digits <= f64::DIGITS as usize && (1e-4..1.0e15).contains(&value.abs()) {
        let text = value.to_string();
        if text.len() <= digits {
            return text;
        }
    }
    let text = format!("{value:.*e}", digits - 1);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if exponent < -4 || exponent >= digits as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    let decimals = digits as i32 - 1 - exponent;
    without_zeros(&format!("{value:.*}", decimals.unsigned_abs() as usize))
}

/// The length and the value of the number at the beginning of `text`, as `strtod` reads it.
pub(super) fn strtod(text: &[u8]) -> Option<(usize, f64)> {
    let sign = usize::from(matches!(text, [b'+' | b'-', ..]));
    let rest = &text[sign..];
    let begins = |word: &&str| {
        rest.get(..word.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    if let [b'0', b'x' | b'X', digits @ ..] = rest
        && let Some((len, magnitude)) = hexadecimal(digits)
    {
        return Some((
            sign + 2 + len,
            if text[0] == b'-' {
                -magnitude
            } else {
                magnitude
            },
        ));
    }
    let len = match ["infinity", "inf", "nan"].into_iter().find(begins) {
        Some(word) => word.len(),
        None => lengths(rest, 10, b'e')?.1,
    };
    Some((
        sign + len,
        str::from_utf8(&text[..sign + len]).ok()?.parse().ok()?,
    ))
}

/// The lengths of `digits[.digits]` at the beginning of `text`, without and with the exponent after `mark`.
fn lengths(text: &[u8], radix: u32, mark: u8) -> Option<(usize, usize)> {
    let digits = |from: usize, radix| {
        let rest = text.iter().skip(from);
        rest.take_while(|&&byte| char::from(byte).is_digit(radix))
            .count()
    };
    let whole = digits(0, radix);
    let has_point = text.get(whole) == Some(&b'.');
    let fraction = if has_point {
        digits(whole + 1, radix)
    } else {
        0
    };
    let mantissa = whole + usize::from(has_point) + fraction;
    let begin = mantissa + 1 + usize::from(matches!(text.get(mantissa + 1), Some(b'+' | b'-')));
    let has_mark = text
        .get(mantissa)
        .is_some_and(|byte| byte.eq_ignore_ascii_case(&mark));
    let len = match digits(begin, 10) {
        count @ 1.. if has_mark => begin + count,
        _ => mantissa,
    };
    (whole + fraction > 0).then_some((mantissa, len))
}

/// The same as [`strtod`] for what follows `0x`.
fn hexadecimal(text: &[u8]) -> Option<(usize, f64)> {
    let (mantissa, len) = lengths(text, 16, b'p')?;
    let digits = text[..mantissa]
        .iter()
        .filter_map(|&byte| char::from(byte).to_digit(16));
    let value = digits.fold(0.0, |value, digit| value * 16.0 + f64::from(digit));
    let point = text[..mantissa].iter().position(|&byte| byte == b'.');
    let exponent = text
        .get(mantissa + 1..len)
        .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    let shift = point.map_or(0, |at| 4 * (mantissa - at - 1));
    Some((
        len,
        value * f64::exp2(exponent.unwrap_or(0.0) - shift as f64),
    ))
}
