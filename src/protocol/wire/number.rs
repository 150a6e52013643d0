//! Integers of the protocol.

/// Parses a canonical signed decimal: optional `-`, no `+`, no leading zero, no blanks, within `i64`. Same as Redis's
/// `string2ll`: a value is accepted if printing it gives the same bytes.
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    match digits {
        [] => return None,
        [b'0'] => return (!negative).then_some(0),
        [b'0', ..] => return None,
        _ if digits.len() > 19 => return None,
        _ => {}
    }
    let mut value: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value
            .checked_mul(10)?
            .checked_add(u64::from(digit - b'0'))?;
    }
    if negative {
        0i64.checked_sub_unsigned(value)
    } else {
        i64::try_from(value).ok()
    }
}

/// Parses a canonical unsigned decimal (no sign, no leading zero), within `u64`.
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    match text {
        [b'0'] => return Some(0),
        [] | [b'0', ..] => return None,
        _ if text.len() > 20 => return None,
        _ => {}
    }
    text.iter().try_fold(0u64, |value, &digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        value.checked_mul(10)?.checked_add(digit)
    })
}

/// The integer whose digits [`format_f64`] returns for a number, if there is one.
pub fn as_integer(value: f64) -> Option<i64> {
    let integer = value as i64;
    let is_same = (integer as f64).to_bits() == value.to_bits();
    (is_same && integer.unsigned_abs() <= 1 << 62).then_some(integer)
}

/// A floating-point number with the fewest digits that identify it, laid out as in Redis 8: `1.5`, `1e+20`, `inf`.
pub fn format_f64(value: f64) -> String {
    if let Some(integer) = as_integer(value) {
        return integer.to_string();
    }
    let magnitude = value.abs();
    if value.is_nan() {
        return "nan".to_owned();
    }
    if magnitude == 0.0 || (1e-3..1e4).contains(&magnitude) || !value.is_finite() {
        return value.to_string();
    }
    // Mostly a Unix time with a fraction.
    if (1e4..1e15).contains(&magnitude) {
        let text = value.to_string();
        if text.bytes().rev().take(7).any(|byte| byte == b'.') {
            return text;
        }
    }
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The power of ten of the last digit.
    match exponent + 1 - digits {
        -6..=7 => value.to_string(),
        _ => format!("{mantissa}e{exponent:+}"),
    }
}

/// A number as C's `%g` prints it with so many digits.
pub fn general(value: f64, digits: usize) -> String {
    let scientific = format!("{value:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let exponent: isize = exponent.parse().unwrap_or(0);
    match (digits - 1).checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => trimmed(&format!("{value:.decimals$}")),
        _ => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_integers_parse() {
        for (text, want) in [
            ("0", Some(0)),
            ("7", Some(7)),
            ("-7", Some(-7)),
            ("9223372036854775807", Some(i64::MAX)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("-9223372036854775809", None),
            ("18446744073709551616", None),
            ("", None),
            ("-", None),
            ("-0", None),
            ("00", None),
            ("01", None),
            ("+1", None),
            (" 1", None),
            ("1 ", None),
            ("1.0", None),
            ("1e3", None),
        ] {
            assert_eq!(parse_i64(text.as_bytes()), want, "{text:?}");
        }
    }

    #[test]
    fn a_large_number_has_an_exponent_from_seven_decimals_on() {
        assert_eq!(format_f64(1_798_690_632.123_456), "1798690632.123456");
        assert_eq!(format_f64(-10_000.123_456_7), "-1.00001234567e+4");
    }

    #[test]
    fn unsigned_integers_reach_u64_max() {
        assert_eq!(parse_u64(b"18446744073709551615"), Some(u64::MAX));
        assert_eq!(parse_u64(b"18446744073709551616"), None);
        assert_eq!(parse_u64(b"-1"), None);
        assert_eq!(parse_u64(b"0"), Some(0));
        assert_eq!(parse_u64(b"007"), None);
    }
}
