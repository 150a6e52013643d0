//! Numbers as text, in the way of C.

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
