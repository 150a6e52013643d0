//! PostgreSQL's templates for `to_char`, `to_date` and `to_timestamp`, such as `YYYY-MM-DD` and `FM999,990.00`.

use bigdecimal::{BigDecimal, RoundingMode, Signed};
use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, TimeZone, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::{DataType, IntervalMonthDayNano};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err};
use marline_reader::records::excerpt;

use super::intervals;
use super::rowwise::Type::{Any, Text};
use super::rowwise::{Function, Row, function};
use crate::zone;

pub const FORMAT: Function = function("to_char by template", &[Any, Text], Text, format);
/// Returns ISO 8601, with an offset if the template has one.
pub const PARSE: Function = function("time by template", &[Text, Text], Text, parse);

/// The fields of a time with their formats in `strftime`, if they have one. A field precedes those that begin it.
const FIELDS: &str = "HH24=%H HH12=%I HH=%I MI=%M SSSSS SSSS SS=%S MS=%3f US=%6f FF3=%3f FF6=%6f FF AM=%p PM=%p A.M. P.M. \
    Y,YYY YYYY=%Y YYY YY=%y Y IYYY=%G IYY IY=%g IW=%V IDDD ID=%u I MONTH=%B MON=%b MM=%m DAY=%A DY=%a DDD=%j DD=%d D WW W \
    CC J Q RM TZH:TZM=%:z TZH=%:::z TZM TZ=%Z OF=%:z AD BC A.D. B.C. FX";

enum Part<'a> {
    Letter(char),
    Field(Field<'a>),
}

struct Field<'a> {
    name: &'static str,
    format: &'static str,
    /// Its letter case is that of the result.
    written: &'a str,
    /// False after `FM`.
    is_padded: bool,
    /// `TH`, `th`, or empty.
    ordinal: &'a str,
}

fn unsupported<T>(field: &str) -> Result<T> {
    exec_err!(
        "the field {field} of a template is not supported here: put plain text in double quotes"
    )
}

fn field(template: &str) -> Option<(Field<'_>, &str)> {
    let bare = ["FM", "fm", "TM", "tm"]
        .iter()
        .find_map(|it| template.strip_prefix(it));
    let start = bare.unwrap_or(template);
    FIELDS.split(' ').find_map(|entry| {
        let (name, format) = entry.split_once('=').unwrap_or((entry, ""));
        let (written, rest) = start
            .split_at_checked(name.len())
            .filter(|it| it.0.eq_ignore_ascii_case(name))?;
        let suffix = rest
            .split_at_checked(2)
            .filter(|it| matches!(it.0, "TH" | "th"));
        let (ordinal, rest) = suffix.unwrap_or(("", rest));
        let is_valid = [name, &name.to_lowercase(), "Month", "Mon", "Day", "Dy"].contains(&written);
        is_valid.then_some((
            Field {
                name,
                format,
                written,
                is_padded: bare.is_none(),
                ordinal,
            },
            rest,
        ))
    })
}

fn parts(template: &str) -> Vec<Part<'_>> {
    let (mut all, mut letters, mut is_quoted) = (Vec::new(), template.chars(), false);
    loop {
        if !is_quoted && let Some((field, rest)) = field(letters.as_str()) {
            all.push(Part::Field(field));
            letters = rest.chars();
            continue;
        }
        match letters.next() {
            None => return all,
            Some('"') => is_quoted = !is_quoted,
            Some('\\') if is_quoted || letters.as_str().starts_with('"') => {
                all.extend(letters.next().map(Part::Letter))
            }
            Some(letter) => all.push(Part::Letter(letter)),
        }
    }
}

impl Field<'_> {
    /// Applies the letter case, the padding and the suffix to a value.
    fn adapt(&self, value: String) -> String {
        if !value.starts_with('+')
            && let Ok(number) = value.parse::<u64>()
        {
            let suffix = match (number % 10, number % 100 / 10 == 1) {
                (1, false) => "st",
                (2, false) => "nd",
                (3, false) => "rd",
                _ => "th",
            };
            let digits = if self.is_padded || self.format.ends_with('f') {
                value
            } else {
                number.to_string()
            };
            return match self.ordinal {
                "TH" => digits + &suffix.to_uppercase(),
                "th" => digits + suffix,
                _ => digits,
            };
        }
        let width = if self.is_padded && matches!(self.name, "MONTH" | "DAY") {
            9
        } else {
            0
        };
        let value = format!("{value:width$}");
        match self.written {
            it if it == self.name => value.to_uppercase(),
            it if it.starts_with(char::is_lowercase) => value.to_lowercase(),
            _ => value,
        }
    }

    /// `zone`: `None` for a time without one.
    fn of_time(&self, instant: DateTime<Utc>, zone: Option<&str>) -> Result<String> {
        let time = instant.with_timezone(&zone.unwrap_or(zone::UTC).parse::<Tz>()?);
        Ok(match (self.name, zone) {
            ("Q", _) => time.quarter().to_string(),
            ("D", _) => time.weekday().number_from_sunday().to_string(),
            ("W", _) => (time.day0() / 7 + 1).to_string(),
            ("WW", _) => format!("{:02}", time.ordinal0() / 7 + 1),
            ("OF", _) => time
                .format("%:z")
                .to_string()
                .trim_end_matches(":00")
                .to_owned(),
            ("TZ", None) => String::new(),
            ("TZ", Some(zone::UTC)) => "UTC".to_owned(),
            ("TZ", Some(name)) => name.parse::<chrono_tz::Tz>().map_or(name.to_owned(), |it| {
                it.offset_from_utc_datetime(&instant.naive_utc())
                    .to_string()
            }),
            _ if self.format.is_empty() => return unsupported(self.written),
            _ => time.format(self.format).to_string(),
        })
    }

    fn of_interval(&self, interval: IntervalMonthDayNano) -> Result<String> {
        let (months, micros) = (i64::from(interval.months), interval.nanoseconds / 1000);
        let (amount, width) = match self.name {
            "YYYY" => (months / 12, 4),
            "MM" => (months % 12, 2),
            "DD" => (interval.days.into(), 2),
            "HH24" => (micros / 3_600_000_000, 2),
            "MI" => (micros / 60_000_000 % 60, 2),
            "SS" => (micros / 1_000_000 % 60, 2),
            "MS" => (micros / 1000 % 1000, 3),
            "US" => (micros % 1_000_000, 6),
            _ => return unsupported(self.written),
        };
        Ok(format!(
            "{amount:0width$}",
            width = width + usize::from(amount < 0 && self.name != "DD")
        ))
    }
}

fn format(row: &Row) -> Result<ScalarValue> {
    let (value, template) = (row.any(0)?, row.text(1));
    let write = |of: &dyn Fn(&Field) -> Result<String>| {
        let texts = parts(template).into_iter().map(|part| match part {
            Part::Letter(it) => Ok(it.to_string()),
            Part::Field(it) => Ok(it.adapt(of(&it)?)),
        });
        texts.collect::<Result<String>>().map(ScalarValue::from)
    };
    let (time, zone) = match value.data_type() {
        DataType::Interval(_) | DataType::Duration(_) => {
            let interval = intervals::to_fields(&value.to_array()?)?.value(0);
            return write(&|it| it.of_interval(interval));
        }
        DataType::Time32(_) | DataType::Time64(_) => (
            format!("1970-01-01T{}", value.cast_to(&DataType::Utf8)?).into(),
            None,
        ),
        DataType::Timestamp(_, zone) => (value, zone),
        it if it.is_temporal() => (value, None),
        _ => match value.cast_to(&DataType::Utf8)?.to_string() {
            text if text.parse::<f64>().is_ok() => {
                return format_number(&text, template).map(ScalarValue::from);
            }
            _ => (value, None),
        },
    };
    let micros = i64::try_from(time.cast_to(&zone::LOCAL)?)?;
    let instant = DateTime::from_timestamp_micros(micros)
        .ok_or_else(|| exec_datafusion_err!("a time is out of range"))?;
    write(&|it| it.of_time(instant, zone.as_deref()))
}

/// Supports `FM`, `S` at the start, `9`, `0`, both separators, and symbols before and after the number.
fn format_number(number: &str, template: &str) -> Result<String> {
    let upper = template.to_uppercase().replace('G', ",").replace('D', ".");
    let (is_padded, bare) = (!upper.contains("FM"), upper.replace("FM", ""));
    let is_symbol = |it: char| !it.is_alphanumeric() && !".,\"".contains(it);
    let (before, rest) = bare.split_at(bare.len() - bare.trim_start_matches(is_symbol).len());
    let (core, after) = rest.split_at(rest.trim_end_matches(is_symbol).len());
    let unsigned = core.strip_prefix('S').unwrap_or(core);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let consists = |text: &str, letters: &str| text.chars().all(|it| letters.contains(it));
    let number = number
        .parse::<BigDecimal>()
        .ok()
        .filter(|it| it.fractional_digit_count().abs() < 400);
    let number = number.filter(|_| template.len() < 1000);
    let Some(number) =
        number.filter(|_| consists(whole, "90,") && consists(fraction, "90") && !core.is_empty())
    else {
        return exec_err!(
            "to_char needs a finite number and a template of FM, S, 9, 0, G and D, not {}",
            excerpt(template)
        );
    };
    let number = number.with_scale_round(fraction.len() as i64, RoundingMode::HalfUp);
    let text = number.abs().to_plain_string();
    let (digits, decimals) = text.split_once('.').unwrap_or((&text, ""));
    let needed = if is_padded {
        fraction.len()
    } else {
        fraction.trim_end_matches('9').len()
    };
    let decimals = &decimals[..decimals.trim_end_matches('0').len().max(needed)];
    let digits = if decimals.is_empty() {
        digits
    } else {
        digits.trim_start_matches('0')
    };
    let width = whole.trim_start_matches(['9', ',']).replace(',', "").len();
    let (mut digits, mut written) = (format!("{digits:0>width$}"), String::new());
    for place in whole.chars().rev() {
        let letter = if place == ',' {
            (!digits.is_empty()).then_some(place)
        } else {
            digits.pop()
        };
        written = letter.into_iter().chain(written.chars()).collect();
    }
    let written = match (digits.is_empty(), unsigned.contains('.')) {
        (false, _) => unsigned.replace(['9', '0'], "#"),
        (true, true) => format!("{written}.{decimals}"),
        (true, false) => written,
    };
    let sign = match (number.is_negative(), core.starts_with('S')) {
        (true, _) => "-",
        (false, true) => "+",
        (false, false) => "",
    };
    let width = if is_padded { unsigned.len() + 1 } else { 0 };
    Ok(format!(
        "{before}{:>width$}{after}",
        sign.to_owned() + &written
    ))
}

/// As in PostgreSQL, any separator matches any other one, and the text or the template may end early.
fn parse(row: &Row) -> Result<ScalarValue> {
    let (mut rest, mut parsed) = (row.text(0).trim(), Parsed::new());
    let invalid = |cause: chrono::ParseError| {
        exec_datafusion_err!(
            "{} does not fit the template {}: {cause}",
            excerpt(row.text(0)),
            excerpt(row.text(1))
        )
    };
    for part in parts(row.text(1)) {
        rest = match part {
            _ if rest.is_empty() => break,
            Part::Letter(' ') if rest.starts_with(['+', '-']) && parsed.minute().is_some() => rest,
            Part::Letter(letter) => rest
                .strip_prefix(|it: char| letter.is_alphanumeric() || !it.is_alphanumeric())
                .unwrap_or(rest),
            Part::Field(it) if matches!(it.format, "" | "%Z") => return unsupported(it.written),
            Part::Field(it) if it.format.ends_with('f') => {
                let after = rest.trim_start_matches(|it: char| it.is_ascii_digit());
                let fraction = format!(".{}", &rest[..rest.len() - after.len()]);
                chrono::format::parse(&mut parsed, &fraction, StrftimeItems::new("%.f"))
                    .map_err(invalid)?;
                after
            }
            Part::Field(it) => {
                let items = StrftimeItems::new(if it.format.ends_with('z') {
                    "%#z"
                } else {
                    it.format
                });
                let after =
                    chrono::format::parse_and_remainder(&mut parsed, rest.trim_start(), items)
                        .map_err(invalid)?;
                after.get(it.ordinal.len()..).unwrap_or_default()
            }
        };
    }
    // A part that is set already rejects another value.
    if parsed.isoweek().is_some() {
        let _ = parsed.set_weekday(chrono::Weekday::Mon);
    } else if parsed.ordinal().is_none() {
        let _ = (parsed.set_month(1), parsed.set_day(1));
    }
    let _ = (
        parsed.set_ampm(false),
        parsed.set_hour12(12),
        parsed.set_minute(0),
    );
    let time = parsed.to_naive_datetime_with_offset(0).map_err(invalid)?;
    let offset = parsed.to_fixed_offset().map(|it| it.to_string());
    Ok(format!("{time}{}", offset.unwrap_or_default()).into())
}
