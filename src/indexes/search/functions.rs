//! The functions of [expressions](super::expression). Those on texts count bytes, and times are in UTC.

use std::ops::RangeInclusive;

use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

use super::cell::{Cell, position};
use super::error::{Error, Result, at_most};
use super::limits::{COMPUTED_BYTES_MAX, FIELDS_MAX, PATTERN_BYTES_MAX};
use crate::command::geohash::Position;

const DAY_SECONDS: i64 = 86_400;

/// Computes a value from as many arguments as the function has.
pub(super) type Function = fn(&[Cell]) -> Result<Cell>;

/// The function with a name in upper case, and the numbers of its arguments.
pub(super) fn find(name: &str) -> Option<(RangeInclusive<usize>, Function)> {
    Some(match name {
        "LOG" => (1..=1, |args| Ok(numeric(args, f64::ln))),
        "LOG2" => (1..=1, |args| Ok(numeric(args, f64::log2))),
        "EXP" => (1..=1, |args| Ok(numeric(args, f64::exp))),
        "SQRT" => (1..=1, |args| Ok(numeric(args, f64::sqrt))),
        "ABS" => (1..=1, |args| Ok(numeric(args, f64::abs))),
        "CEIL" => (1..=1, |args| Ok(numeric(args, f64::ceil))),
        "FLOOR" => (1..=1, |args| Ok(numeric(args, f64::floor))),
        "UPPER" => (1..=1, |args| Ok(recased(args, <[u8]>::to_ascii_uppercase))),
        "LOWER" => (1..=1, |args| Ok(recased(args, <[u8]>::to_ascii_lowercase))),
        "STRLEN" => (1..=1, |args| Ok(Cell::Number(text(&args[0])?.len() as f64))),
        "STARTSWITH" => (2..=2, |args| {
            Ok(Cell::truth(text(&args[0])?.starts_with(text(&args[1])?)))
        }),
        "CONTAINS" => (2..=2, contains),
        "SUBSTR" => (3..=3, substring),
        "FORMAT" => (1..=FIELDS_MAX, format),
        "SPLIT" => (1..=3, split),
        "TO_NUMBER" => (1..=1, |args| number(&args[0]).map(Cell::Number)),
        "TO_STR" => (1..=1, |args| Ok(Cell::Text(args[0].to_text()))),
        "TIMEFMT" => (1..=2, format_time),
        "PARSETIME" => (2..=2, parse_time),
        "MINUTE" => (1..=1, |args| Ok(of_time(args, |at, _| at - at % 60))),
        "HOUR" => (1..=1, |args| Ok(of_time(args, |at, _| at - at % 3_600))),
        "DAY" => (1..=1, |args| {
            Ok(of_time(args, |at, _| at - at % DAY_SECONDS))
        }),
        "MONTH" => (1..=1, |args| {
            Ok(of_time(args, |at, it| {
                (at / DAY_SECONDS + 1 - i64::from(it.day())) * DAY_SECONDS
            }))
        }),
        "DAYOFWEEK" => (1..=1, |args| {
            Ok(of_time(args, |_, it| {
                it.weekday().to_sunday_zero_offset().into()
            }))
        }),
        "DAYOFMONTH" => (1..=1, |args| Ok(of_time(args, |_, it| it.day().into()))),
        "DAYOFYEAR" => (1..=1, |args| {
            Ok(of_time(args, |_, it| i64::from(it.day_of_year()) - 1))
        }),
        "MONTHOFYEAR" => (1..=1, |args| {
            Ok(of_time(args, |_, it| i64::from(it.month()) - 1))
        }),
        "YEAR" => (1..=1, |args| Ok(of_time(args, |_, it| it.year().into()))),
        "GEODISTANCE" => (2..=4, |args| {
            Ok(Cell::Number(distance_m(args).unwrap_or(f64::NAN)))
        }),
        _ => return None,
    })
}

pub(super) fn number(value: &Cell) -> Result<f64> {
    value
        .to_number()
        .ok_or_else(|| Error::new("NUMERIC_VALUE_INVALID", "Invalid numeric value"))
}

fn text(value: &Cell) -> Result<&[u8]> {
    match value.plain() {
        Cell::Text(text) => Ok(text),
        _ => Err(Error::arguments(
            "Invalid type for an argument of a function. Expected string",
        )),
    }
}

/// An optional argument with a short text.
fn setting<'a>(argument: Option<&'a Cell>, default: &'a [u8]) -> Result<&'a [u8]> {
    let text = argument.map_or(Ok(default), text)?;
    at_most(
        "The length of a format or of separators",
        text.len(),
        PATTERN_BYTES_MAX,
    )
    .and(Ok(text))
}

fn numeric(args: &[Cell], function: fn(f64) -> f64) -> Cell {
    Cell::Number(args[0].to_number().map_or(f64::NAN, function))
}

fn recased(args: &[Cell], function: fn(&[u8]) -> Vec<u8>) -> Cell {
    text(&args[0]).map_or(Cell::Null, |it| Cell::Text(function(it)))
}

/// The number of occurrences, which may overlap.
fn contains(args: &[Cell]) -> Result<Cell> {
    let (all, part) = (text(&args[0])?, text(&args[1])?);
    let (finder, mut start, mut count) = (memchr::memmem::Finder::new(part), 0, 0);
    while let Some(at) = all.get(start..).and_then(|rest| finder.find(rest)) {
        (start, count) = (start + at + 1, count + 1);
        at_most(
            "The length of all occurrences",
            count * part.len(),
            COMPUTED_BYTES_MAX,
        )?;
    }
    Ok(Cell::Number(count as f64))
}

fn substring(args: &[Cell]) -> Result<Cell> {
    let place = |len: usize, at: f64| {
        ((if at <= -1.0 {
            len as f64 + at.trunc()
        } else {
            at
        }) as usize)
            .min(len)
    };
    let all = text(&args[0])?;
    let rest = &all[place(all.len(), number(&args[1])?)..];
    Ok(Cell::Text(
        rest[..place(rest.len(), number(&args[2])?)].to_vec(),
    ))
}

fn format(args: &[Cell]) -> Result<Cell> {
    let (mut pattern, mut values, mut out) = (text(&args[0])?.iter(), args[1..].iter(), Vec::new());
    while let Some(&byte) = pattern.next() {
        match (byte == b'%').then(|| pattern.next()) {
            None | Some(Some(b'%')) => out.push(byte),
            Some(Some(b's')) => match values.next().map(Cell::plain) {
                Some(Cell::Null) => out.extend(b"(null)"),
                Some(value) => out.extend(value.to_text()),
                None => return Err(Error::arguments("Not enough arguments for format")),
            },
            Some(_) => return Err(Error::arguments("Unknown format specifier passed")),
        }
        at_most(
            "The length of a computed text",
            out.len(),
            COMPUTED_BYTES_MAX,
        )?;
    }
    Ok(Cell::Text(out))
}

fn split(args: &[Cell]) -> Result<Cell> {
    let (separators, stripped) = (setting(args.get(1), b",")?, setting(args.get(2), b" ")?);
    let trimmed = |piece: &[u8]| {
        let is_kept = |byte| !stripped.contains(byte);
        Some(Cell::Text(
            piece[piece.iter().position(is_kept)?..=piece.iter().rposition(is_kept)?].to_vec(),
        ))
    };
    let pieces = text(&args[0])?
        .split(|it| separators.contains(it))
        .filter_map(trimmed);
    let most = COMPUTED_BYTES_MAX / size_of::<Cell>();
    let pieces: Vec<Cell> = pieces.take(most + 1).collect();
    at_most("The number of pieces", pieces.len(), most).and(Ok(Cell::List(pieces)))
}

fn time(value: &Cell) -> Option<Zoned> {
    let seconds = value.to_number().filter(|it| it.is_finite())?;
    Some(
        Timestamp::from_second(seconds as i64)
            .ok()?
            .to_zoned(TimeZone::UTC),
    )
}

fn of_time(args: &[Cell], function: fn(i64, DateTime) -> i64) -> Cell {
    let time = time(&args[0]).filter(|it| it.year() >= 1970);
    time.map_or(Cell::Null, |it| {
        Cell::Number(function(it.timestamp().as_second(), it.datetime()) as f64)
    })
}

fn format_time(args: &[Cell]) -> Result<Cell> {
    let format = setting(args.get(1), b"%FT%TZ")?;
    let posix = strtime::Config::new().custom(strtime::PosixCustom::new());
    let text = time(&args[0]).and_then(|it| {
        strtime::BrokenDownTime::from(&it)
            .to_string_with_config(&posix, format)
            .ok()
    });
    Ok(text
        .filter(|it| !it.is_empty())
        .map_or(Cell::Null, |it| Cell::Text(it.into())))
}

fn parse_time(args: &[Cell]) -> Result<Cell> {
    let parsed = strtime::parse(setting(args.get(1), b"")?, text(&args[0])?);
    let time = parsed.and_then(|it| {
        it.to_timestamp()
            .or_else(|_| Offset::UTC.to_timestamp(it.to_datetime()?))
    });
    Ok(time.map_or(Cell::Null, |it| Cell::Number(it.as_second() as f64)))
}

/// Each of the two places is a text, or two numbers.
fn distance_m(args: &[Cell]) -> Option<f64> {
    let mut args = args.iter();
    let mut place = || {
        let first = args.next()?;
        match first.to_number() {
            Some(longitude) => Some(Position {
                longitude,
                latitude: args.next()?.to_number()?,
            }),
            None => position(text(first).ok()?),
        }
    };
    Some((place()?.distance_m(place()?) * 100.0).round() / 100.0)
}
