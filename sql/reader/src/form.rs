//! Whether the values of a column of text resemble numbers or dates, and whether they are in order as text.

use crate::records;
use crate::values::{self, Notation};

/// Bytes of the longest number or date.
const BYTES_MAX: usize = 48;
/// Codes and words after which a column is text for certain, unless it has many more numbers or dates.
const ODD_MAX: u64 = 1000;
/// Characters before or after an amount.
const AFFIXES: [char; 13] = [
    '$', '€', '£', '¥', '₹', '%', '°', '<', '>', '~', '*', ' ', '\u{a0}',
];

/// Words before or after an amount.
const UNITS: [&str; 22] = [
    "R$", "US$", "A$", "C$", "USD", "EUR", "GBP", "CHF", "JPY", "CAD", "AUD", "INR", "Rs.", "Rs",
    "kr", "zł", "Kč", "kg", "km", "KB", "MB", "GB",
];

/// Values with equal patterns are in order as text. A value without one is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Pattern(u64);

/// What a value resembles.
pub enum Form {
    /// Also with a currency or a percent sign.
    Number(Option<Pattern>),
    /// Also a month, a time or a duration.
    Date(Option<Pattern>),
    /// An identifier with digits, such as `12a`.
    Code,
    Word,
}

impl Form {
    /// The form of a text without surrounding blanks.
    pub fn of(text: &str) -> Form {
        if text.len() > BYTES_MAX || text.starts_with('#') || !text.bytes().any(is_digit) {
            return Form::Word;
        }
        // A date of ISO 8601 is no number, and the attempt to parse it as one allocates.
        let as_number = if values::is_iso(text) {
            None
        } else {
            number(text)
        };
        as_number.or_else(|| date(text)).unwrap_or(Form::Code)
    }
}

fn is_digit(byte: u8) -> bool {
    byte.is_ascii_digit()
}

/// A hash of a text in which the digits of the first `masked` bytes are equal.
fn pattern(text: &str, masked: usize) -> Pattern {
    let add = |hash: u64, (at, byte): (usize, u8)| {
        let byte = if at < masked && is_digit(byte) {
            0
        } else {
            byte
        };
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    };
    Pattern(text.bytes().enumerate().fold(1, add))
}

fn number(text: &str) -> Option<Form> {
    let unsigned = text.trim_start_matches(['-', '\u{2212}', '(']);
    let without = |unit: &str| {
        unsigned
            .strip_prefix(unit)
            .filter(|it| unit.ends_with('$') || it.starts_with(' '))
            .or(unsigned.strip_suffix(unit))
    };
    let amount = UNITS.into_iter().find_map(without).unwrap_or(unsigned);
    let amount = amount.trim_matches(AFFIXES).trim_end_matches(')');
    // India groups digits in pairs before the last three.
    let groups = || amount.split('.').take(1).flat_map(|it| it.rsplit(','));
    if groups().take(2).map(str::len).eq([3, 2])
        && groups().nth(2).is_some()
        && groups().all(|it| it.bytes().all(is_digit))
    {
        return Some(Form::Number(Some(pattern(text, text.len()))));
    }
    let number = values::number(amount, Notation::Point)
        .or_else(|| values::number(amount, Notation::Comma))?;
    // Telephone numbers.
    if number.is_code && amount.contains(['+', ' ']) {
        return None;
    }
    let is_sortable = unsigned.len() == text.len() && !amount.contains(['-', 'e', 'E']);
    let end = text.rfind(amount)? + amount.len();
    let whole = match (text.contains(','), text.find('.')) {
        (false, Some(point)) => point,
        _ => end,
    };
    Some(Form::Number(
        is_sortable.then(|| pattern(&text[..whole], whole)),
    ))
}

fn date(text: &str) -> Option<Form> {
    /// Bytes of `2026-01-01T10:00`.
    const MINUTES_END: usize = 16;
    let bytes = text.as_bytes();
    let begins_with_year = bytes.len() >= 10 && bytes[..4].iter().all(|it| is_digit(*it));
    let (day, _) = text.split_at_checked(10).unwrap_or((text, ""));
    if values::is_iso(text) || begins_with_year && is_date(day) {
        let offset = (MINUTES_END..bytes.len()).find(|at| matches!(bytes[*at], b'+' | b'-'));
        let is_sortable = !text.ends_with(['M', 'm']);
        return Some(Form::Date(
            is_sortable.then(|| pattern(text, offset.unwrap_or(bytes.len()))),
        ));
    }
    if let Some((hours, rest)) = text.split_once(':')
        && (1..=3).contains(&hours.len())
        && hours.bytes().all(is_digit)
    {
        let clock = rest.trim_end_matches([' ', 'A', 'P', 'M', 'a', 'p', 'm']);
        let is_clock = matches!(clock.as_bytes(), [b'0'..=b'5', b'0'..=b'9', rest @ ..]
            if rest.iter().all(|it| is_digit(*it) || b":.".contains(it)));
        let colons = clock.matches(':').count();
        let own = Pattern((hours.len() * 8 + colons) as u64);
        return (is_clock && colons < 2).then(|| Form::Date((clock == rest).then_some(own)));
    }
    // A duration of pandas or PostgreSQL.
    if let Some((days, time)) = text.split_once(" day")
        && days.parse::<i64>().is_ok()
        && time
            .trim_start_matches('s')
            .bytes()
            .all(|it| is_digit(it) || b" ,:.+".contains(&it))
    {
        return Some(Form::Date(Some(pattern(text, text.len()))));
    }
    // A time follows the date after a blank, or after a colon as in the logs of web servers.
    let start = text.split(':').next()?;
    let before_time = start.rsplit_once(' ').map_or(start, |it| it.0);
    let is_month = || {
        let (month, year) = text.split_once([' ', '-', '/'])?;
        let is_named = month.starts_with(char::is_alphabetic);
        Some((is_named || year.len() == 4) && is_date(&format!("1/{month}/{year}")))
    };
    (is_date(start) || is_date(before_time) || is_month() == Some(true)).then_some(Form::Date(None))
}

/// Whether a text is a date in any order, also with hyphens and a year of two digits.
fn is_date(text: &str) -> bool {
    values::resembles_date(&text.replace('-', "/"))
}

/// The forms of the values of a column.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    numbers: u64,
    dates: u64,
    codes: u64,
    words: u64,
    /// That of the first number or date.
    pattern: Option<Pattern>,
    has_several_patterns: bool,
    /// The first code or word, with its line.
    pub odd: Option<String>,
    /// The first number or date that is out of order as text, with its line.
    pub unsorted: Option<String>,
}

impl Tally {
    /// Adds a text without surrounding blanks.
    pub fn add(&mut self, line: u64, text: &str) {
        if self.codes + self.words > ODD_MAX && !self.has_quantities() {
            return;
        }
        let form = Form::of(text);
        let example = || records::example(text, line);
        *match form {
            Form::Number(_) => &mut self.numbers,
            Form::Date(_) => &mut self.dates,
            Form::Code => &mut self.codes,
            Form::Word => &mut self.words,
        } += 1;
        if let Form::Number(own) | Form::Date(own) = form {
            self.pattern = self.pattern.or(own);
            self.has_several_patterns |= own.is_none() || own != self.pattern;
            if self.has_several_patterns && self.unsorted.is_none() {
                self.unsorted = Some(example());
            }
        } else if self.odd.is_none() {
            self.odd = Some(example());
        }
    }

    /// Adds the values of another file.
    pub fn merge(&mut self, other: &Tally) {
        self.numbers += other.numbers;
        self.dates += other.dates;
        self.codes += other.codes;
        self.words += other.words;
        self.pattern = self.pattern.or(other.pattern);
        self.has_several_patterns |=
            other.has_several_patterns || other.pattern.is_some_and(|it| Some(it) != self.pattern);
        self.odd = self.odd.take().or_else(|| other.odd.clone());
        self.unsorted = self.unsorted.take().or_else(|| other.unsorted.clone());
    }

    /// Whether the column consists of numbers or dates, with exceptions. Where codes are common, numbers are codes too.
    pub fn has_quantities(&self) -> bool {
        let quantities = self.numbers.max(self.dates);
        let all = self.numbers + self.dates + self.codes + self.words;
        quantities * 2 > all && self.codes * 10 <= all
    }

    /// Whether there are more dates than numbers.
    pub fn has_dates(&self) -> bool {
        self.dates > self.numbers
    }

    /// Whether the order of its numbers and dates may differ from that of their texts.
    pub fn is_unsorted(&self) -> bool {
        self.has_several_patterns && self.numbers + self.dates > 1
    }

    /// The pattern of all numbers and dates.
    pub fn pattern(&self) -> Option<Pattern> {
        self.pattern.filter(|_| !self.has_several_patterns)
    }
}
