//! Numbers, dates and missing values as people and programs write them.

use std::borrow::Cow;

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Weekday};
use serde::{Deserialize, Serialize};

/// Digits of the widest integer.
pub const DIGITS_MAX: u8 = 38;
/// Digits that every floating-point number holds exactly.
const EXACT_DIGITS: usize = 15;
/// Digits that distinguish all floating-point numbers. Programs round to so many, so the last one may be lost.
const PRINTED_DIGITS: usize = 17;
/// Digits from which an integer with a plus sign is a telephone number.
const TELEPHONE_DIGITS: usize = 7;
/// Values that mean NULL in a column of numbers, dates or booleans, in any letter case.
const MISSING: [&str; 12] = [
    "", "na", "n/a", "#n/a", "n.a.", "null", "none", "nil", "\\n", "-", "?", ".",
];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The separators of numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Notation {
    /// `1234.5`
    Plain,
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

/// The types of numbers, from the narrowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Width {
    /// 64 bits.
    Integer,
    /// Up to [`DIGITS_MAX`] digits.
    Wide,
    /// Floating point.
    Float,
}

/// A number that was found in a text.
pub struct Number<'a> {
    /// Its text as Rust parses it.
    pub text: Cow<'a, str>,
    /// The narrowest type for it.
    pub width: Width,
    /// Whether an integer type would lose something, as with `02134` and `+4930123456`.
    pub is_code: bool,
    /// Whether a floating-point type would lose something, as with `02134` and `9007199254740993`.
    pub is_rounded: bool,
    /// Whether it is written as identifiers are, such as `12E3`. Programs add a sign or a point.
    pub is_exponent_code: bool,
}

/// Parses a number without surrounding blanks.
pub fn number(text: &str, notation: Notation) -> Option<Number<'_>> {
    let is_plain = notation != Notation::Comma || !text.contains('.');
    if let Some(number) = plain_number(text).filter(|_| is_plain) {
        return Some(number);
    }
    // Accountants write (2.50) and 2.50-. Without a fraction, these are more often footnotes and grades.
    let accounting = (text.strip_prefix('(').and_then(|it| it.strip_suffix(')')))
        .or_else(|| text.strip_suffix('-'))
        .filter(|it| it.contains(['.', ',']));
    let negative = accounting.or_else(|| text.strip_prefix(['-', '\u{2212}']));
    let digits = negative.unwrap_or(text.strip_prefix('+').unwrap_or(text));
    let (point, group) = match notation {
        Notation::Comma => (',', '.'),
        _ => ('.', ','),
    };
    let (whole, fraction) = match digits.split_once(point) {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (digits, None),
    };
    let groups: Vec<&str> = whole
        .split([group, ' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'])
        .collect();
    let is_address = fraction.is_none()
        && whole.split('.').count() == 4
        && groups.iter().all(|it| it.parse::<u8>().is_ok());
    let is_grouped = notation != Notation::Plain
        && (1..=3).contains(&groups[0].len())
        && !groups[0].starts_with('0')
        && groups[1..].iter().all(|it| it.len() == 3);
    if digits.starts_with(['+', '-']) || is_address || groups.len() > 1 && !is_grouped {
        return None;
    }
    let mut plain = String::from(if negative.is_some() { "-" } else { "" });
    plain.extend(groups);
    plain.extend(fraction.into_iter().flat_map(|it| [".", it]));
    let Number {
        width,
        is_code,
        is_rounded,
        ..
    } = plain_number(&plain)?;
    let is_code = is_code || fraction.is_none() && whole.contains(' ');
    Some(Number {
        text: Cow::Owned(plain),
        width,
        is_code,
        is_rounded,
        is_exponent_code: false,
    })
}

/// Parses the most common numbers, such as `-12.50`, which every type holds exactly. Returns their digits as an integer,
/// and how many of them follow the point. [`number`] parses all others.
#[inline]
pub fn short_number(text: &str) -> Option<(i64, usize)> {
    let (sign, digits) = match text.as_bytes() {
        [b'-', rest @ ..] => (-1, rest),
        all => (1, all),
    };
    if digits.len() > EXACT_DIGITS || matches!(digits, [] | [b'0', b'0'..=b'9', ..]) {
        return None;
    }
    let (mut value, mut places) = (0, 0);
    for (at, &byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => value = value * 10 + i64::from(byte - b'0'),
            b'.' if places == 0 && at > 0 && at + 1 < digits.len() => {
                places = digits.len() - at - 1
            }
            _ => return None,
        }
    }
    // An integer has no negative zero.
    (sign > 0 || value > 0).then_some((sign * value, places))
}

fn plain_number(text: &str) -> Option<Number<'_>> {
    let digits = match text.as_bytes() {
        [b'+' | b'-', rest @ ..] => rest,
        all => all,
    };
    let is_padded = matches!(digits, [b'0', b'0'..=b'9', ..]);
    let whole = digits.iter().take_while(|it| it.is_ascii_digit()).count();
    let (width, is_rounded) = match &digits[whole..] {
        [] if whole == 0 => return None,
        [] if whole <= EXACT_DIGITS => (Width::Integer, false),
        [] if whole > usize::from(DIGITS_MAX) => (Width::Float, true),
        [] => {
            let value: i128 = text.parse().ok()?;
            let width = i64::try_from(value).map_or(Width::Wide, |_| Width::Integer);
            (width, value as f64 as i128 != value)
        }
        [b'.', rest @ ..] if whole > 0 && rest.iter().all(u8::is_ascii_digit) => {
            (Width::Float, is_too_precise(text))
        }
        b"NaN" | b"nan" | b"inf" | b"Inf" | b"Infinity" if whole == 0 => (Width::Float, false),
        _ if text.parse::<f64>().is_ok_and(f64::is_finite) => (Width::Float, is_too_precise(text)),
        _ => return None,
    };
    let has_exponent = digits.get(whole) == Some(&b'E');
    Some(Number {
        text: Cow::Borrowed(text),
        width,
        is_code: is_padded || whole >= TELEPHONE_DIGITS && text.starts_with('+'),
        is_exponent_code: has_exponent
            && whole > 0
            && digits[whole + 1..].iter().all(u8::is_ascii_digit),
        is_rounded: is_padded || is_rounded,
    })
}

/// Whether a fraction has more digits than any double needs, and would lose them.
fn is_too_precise(number: &str) -> bool {
    number.len() > PRINTED_DIGITS
        && significant_digits(number).len() > PRINTED_DIGITS
        && !fits_double(number)
}

/// The digits of a number without its exponent, and without zeros at both ends.
fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}

/// Whether the nearest double has the digits of `number`. Programs print the fewest digits, or a fixed number of them.
pub fn fits_double(number: &str) -> bool {
    if number.len() <= EXACT_DIGITS && !number.bytes().any(|it| it.is_ascii_alphabetic()) {
        return true;
    }
    let Some(value) = number.parse::<f64>().ok().filter(|it| it.is_finite()) else {
        return false;
    };
    let digits = significant_digits(number);
    // No double has more digits, and the formatter limits their number.
    let places = digits.len().saturating_sub(1).min(800);
    digits == significant_digits(&format!("{value:e}"))
        || digits == significant_digits(&format!("{value:.places$e}"))
}

/// Parses `true` and `false`, in any letter case.
pub fn boolean(text: &str) -> Option<bool> {
    let is = |word: &str| text.eq_ignore_ascii_case(word);
    (is("true") || is("false")).then(|| is("true"))
}

/// Parses `yes` and `no`, their initials, and booleans, in any letter case.
pub fn answer(text: &str) -> Option<bool> {
    let is = |words: [&str; 3]| words.iter().any(|it| text.eq_ignore_ascii_case(it));
    let is_true = is(["yes", "y", "t"]);
    boolean(text).or((is_true || is(["no", "n", "f"])).then_some(is_true))
}

/// Whether a text is a common mark for a missing value.
pub fn is_missing(text: &str) -> bool {
    MISSING.iter().any(|mark| text.eq_ignore_ascii_case(mark))
}

/// How `01/02/2026` is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Order {
    /// Not at all: only forms with one meaning, such as `2026-02-01`, `01.02.2026` and `1 Feb 2026`.
    Evident,
    /// As 1 February.
    DayFirst,
    /// As 2 January.
    MonthFirst,
}

/// The smallest unit of a date or time, from the largest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Precision {
    Day,
    Second,
    Millisecond,
    Microsecond,
    Nanosecond,
}

/// Whether a text begins as a date of ISO 8601.
#[inline]
pub fn is_iso(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [
            b'0'..=b'9',
            b'0'..=b'9',
            b'0'..=b'9',
            _,
            b'-',
            _,
            b'0'..=b'9',
            b'-',
            _,
            _,
            ..
        ]
    )
}

/// Parses a date with an optional time, which is converted to UTC if it has an offset. `formats`: those of
/// `strftime`; if there are some, only ISO 8601 is accepted besides. A year of two digits needs a format with `%y`.
pub fn moment(text: &str, order: Order, formats: &[String]) -> Option<(NaiveDateTime, Precision)> {
    // `%Y` also accepts `65`, as a year of the first century.
    let has_century = |(time, _): &(NaiveDateTime, Precision)| {
        let year = time.year();
        !(0..100).contains(&year) || text.contains(&format!("{year:04}"))
    };
    let formatted = formats
        .iter()
        .filter_map(|format| formatted_moment(text, format))
        .find(has_century);
    if formatted.is_some() || !formats.is_empty() && !is_iso(text) {
        return formatted;
    }
    usual_moment(text, |day| date(day, order))
}

/// The precision of a date or time whose year has two digits, such as `25/03/65`; `None` for any other text.
pub fn precision_without_century(text: &str, order: Order) -> Option<Precision> {
    let in_any_century = |date: &str| {
        let (year, month, day) = date_parts(date, order).filter(|it| it.0.len() == 2)?;
        // The century only serves to check the day. In this one, `00` is a leap year.
        let year = 2000 + digits(year, 2)?;
        NaiveDate::from_ymd_opt(year.cast_signed(), month, digits(day, 2)?)
    };
    usual_moment(text, in_any_century).map(|it| it.1)
}

/// Whether a text is a date with an optional time, in any order and with or without its century.
pub fn resembles_date(text: &str) -> bool {
    let fits = |order| {
        moment(text, order, &[]).is_some() || precision_without_century(text, order).is_some()
    };
    fits(Order::DayFirst) || fits(Order::MonthFirst)
}

/// Parses a month, a date or a time in a format of `strftime`.
fn formatted_moment(text: &str, format: &str) -> Option<(NaiveDateTime, Precision)> {
    let zoned = DateTime::parse_from_str(text, format).map(|it| it.naive_utc());
    if let Ok(time) = zoned.or_else(|_| NaiveDateTime::parse_from_str(text, format)) {
        return Some((time, Precision::Microsecond));
    }
    // A month stands for its first day.
    let month = |_| NaiveDate::parse_from_str(&format!("1 {text}"), &format!("%d {format}"));
    let day = NaiveDate::parse_from_str(text, format).or_else(month);
    Some((day.ok()?.into(), Precision::Day))
}

/// Parses a date with an optional day of the week before it, and an optional time after it.
fn usual_moment(
    text: &str,
    parse_date: impl Fn(&str) -> Option<NaiveDate>,
) -> Option<(NaiveDateTime, Precision)> {
    let text = without_weekday(text).unwrap_or(text);
    let Some(colon) = text.bytes().position(|it| it == b':') else {
        return Some((parse_date(text)?.into(), Precision::Day));
    };
    let at = text[..colon].rfind([' ', 'T'])?;
    let day = parse_date(text[..at].trim_end_matches([' ', ',']))?;
    let (time, offset, precision) = time(&text[at + 1..])?;
    let moment = day.and_time(time).checked_sub_signed(offset)?;
    let fits =
        precision < Precision::Nanosecond || moment.and_utc().timestamp_nanos_opt().is_some();
    fits.then_some((moment, precision))
}

/// Whether a text that [`moment`] accepts has an offset, or names UTC.
pub fn has_offset(text: &str, formats: &[String]) -> bool {
    if formats
        .iter()
        .any(|it| DateTime::parse_from_str(text, it).is_ok())
    {
        return true;
    }
    let Some(colon) = text.bytes().position(|it| it == b':') else {
        return false;
    };
    match &text.as_bytes()[colon..] {
        [.., b'Z' | b'z'] | [.., b'U', b'T', b'C'] | [.., b'G', b'M', b'T'] => true,
        // In another format, a date with hyphens may follow the time.
        _ if !formats.is_empty() && !is_iso(text) => false,
        clock => clock.iter().any(|it| matches!(it, b'+' | b'-')),
    }
}

/// The date after a day of the week, as in `Thu, 15 Jan 2026`.
pub fn without_weekday(text: &str) -> Option<&str> {
    let starts_with_letter = text.starts_with(|it: char| it.is_ascii_alphabetic());
    let (word, rest) = starts_with_letter.then(|| text.split_once(' '))??;
    word.trim_end_matches(',').parse::<Weekday>().ok()?;
    Some(rest)
}

/// The value of up to `len_max` digits.
#[inline]
fn digits(text: &str, len_max: usize) -> Option<u32> {
    let add = |sum: u32, byte: u8| {
        byte.is_ascii_digit()
            .then(|| sum * 10 + u32::from(byte - b'0'))
    };
    (1..=len_max)
        .contains(&text.len())
        .then(|| text.bytes().try_fold(0, add))?
}

/// Parses a date without a time. Its year must have four digits.
#[inline]
pub fn date(text: &str, order: Order) -> Option<NaiveDate> {
    let (year, month, day) = match is_iso(text) && text.len() == 10 {
        true => (text.get(..4)?, digits(text.get(5..7)?, 2)?, text.get(8..)?),
        false => date_parts(text, order)?,
    };
    let year = digits(year, 4).filter(|_| year.len() == 4)?;
    NaiveDate::from_ymd_opt(year.cast_signed(), month, digits(day, 2)?)
}

/// Year, month and day.
fn date_parts(text: &str, order: Order) -> Option<(&str, u32, &str)> {
    const SEPARATORS: [char; 5] = ['-', '/', '.', ' ', ','];
    let mut parts = text.split(SEPARATORS).filter(|it| !it.is_empty());
    let (Some(one), Some(two), Some(three), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return None;
    };
    let named = |word: &str| {
        let is_start = |name: &&str| {
            name.get(..word.len())
                .is_some_and(|it| it.eq_ignore_ascii_case(word))
        };
        let month = MONTHS
            .iter()
            .position(is_start)
            .filter(|_| word.len() >= 3)?;
        Some(month as u32 + 1)
    };
    match (named(one), named(two)) {
        (Some(month), _) => return Some((three, month, two)),
        (_, Some(month)) if one.len() == 4 => return Some((one, month, three)),
        (_, Some(month)) => return Some((three, month, one)),
        _ => {}
    }
    let separator = text.strip_prefix(one)?.chars().next()?;
    let is_regular = text.len() == one.len() + two.len() + three.len() + 2
        && text.matches(separator).count() == 2;
    let (year, month, day) = match (separator, one.len(), three.len(), order) {
        _ if !is_regular => return None,
        ('-' | '/', 4, _, _) => (one, two, three),
        // Versions have the same form, but no leading zeros.
        ('.', 4, 2, _) if two.len() == 2 => (one, two, three),
        ('.', 2, 2, _) if two.len() == 2 => (three, two, one),
        ('.', _, 4, _) => (three, two, one),
        ('/', _, _, Order::DayFirst) | ('-', _, 4, Order::DayFirst) => (three, two, one),
        ('/', _, _, Order::MonthFirst) | ('-', _, 4, Order::MonthFirst) => (three, one, two),
        _ => return None,
    };
    Some((year, digits(month, 2)?, day))
}

/// Parses a time of day without a zone. Returns nanoseconds since midnight.
pub fn time_of_day(text: &str) -> Option<i64> {
    let has_minutes = text
        .split_once(':')?
        .1
        .bytes()
        .take_while(u8::is_ascii_digit)
        .count()
        == 2;
    let (time, ..) =
        time(text).filter(|_| has_minutes && !text.contains(['+', '-', 'Z', 'z', 'T']))?;
    (time - NaiveTime::MIN).num_nanoseconds()
}

/// Parses `H:MM[:SS[.fraction]] [AM|PM] [Z|UTC|offset]`. Returns the time and its offset from UTC.
fn time(text: &str) -> Option<(NaiveTime, TimeDelta, Precision)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != ':' && c != '.');
    let (clock, rest) = text.split_at(end.unwrap_or(text.len()));
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    let (hour, minute) = clock.split_once(':')?;
    let (minute, second) = minute.split_once(':').unwrap_or((minute, "0"));
    let (hour, rest) = (digits(hour, 2)?, rest.trim_start());
    let (hour, zone) = match rest.split_at_checked(2) {
        Some(("AM" | "am", zone)) if hour <= 12 => (hour % 12, zone.trim_start()),
        Some(("PM" | "pm", zone)) if hour <= 12 => (hour % 12 + 12, zone.trim_start()),
        _ => (hour, rest),
    };
    let minutes = match zone.split_at_checked(1) {
        _ if matches!(zone, "" | "Z" | "z" | "UTC" | "GMT") => 0,
        Some((sign @ ("+" | "-"), offset)) => {
            let (hours, minutes) = offset.split_at_checked(2)?;
            let minutes = minutes.trim_start_matches(':');
            let minutes = if minutes.is_empty() {
                0
            } else {
                digits(minutes, 2)?
            };
            i64::from(digits(hours, 2)? * 60 + minutes) * if sign == "-" { -1 } else { 1 }
        }
        _ => return None,
    };
    let precision = match fraction.len() {
        0 => Precision::Second,
        1..=3 => Precision::Millisecond,
        4..=6 => Precision::Microsecond,
        _ => Precision::Nanosecond,
    };
    let nanoseconds = match fraction {
        "" => 0,
        _ => digits(fraction, 9)? * 10u32.pow(9 - fraction.len() as u32),
    };
    let time =
        NaiveTime::from_hms_nano_opt(hour, digits(minute, 2)?, digits(second, 2)?, nanoseconds)?;
    Some((time, TimeDelta::minutes(minutes), precision))
}
