//! Time zones: their names in PostgreSQL and in Arrow, and times that end with one.

use std::sync::{Arc, LazyLock};

use chrono::{DateTime, Months, NaiveDateTime, TimeDelta, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, IntervalMonthDayNano, TimeUnit};
use marline_reader::profile::Profile;
use regex::Regex;

/// The zone of a session in UTC. Its spelling differs from those in files, whose times are written with their offset.
pub const UTC: &str = "+0000";
/// `timestamp`, with the precision and the range that PostgreSQL's clients expect.
pub const LOCAL: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// `timestamptz`, shown in a zone.
pub fn instant_type(zone: &str) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()))
}

/// Whether the zone of a session is UTC, in any spelling of [`parse`].
pub fn is_utc(zone: &str) -> bool {
    matches!(zone, UTC | "+00:00" | "-00:00")
}

/// The same type without the zone [`UTC`], also in its lists and objects.
pub fn without_utc(data_type: &DataType) -> DataType {
    replace(data_type, &|own| (own != UTC).then(|| own.into()))
}

/// The same type with another zone for each `timestamptz`, also in its lists and objects.
pub fn replace(data_type: &DataType, other: &dyn Fn(&str) -> Option<Arc<str>>) -> DataType {
    let field =
        |it: &FieldRef| Arc::new(Field::clone(it).with_data_type(replace(it.data_type(), other)));
    match data_type {
        DataType::Timestamp(unit, Some(zone)) => DataType::Timestamp(*unit, other(zone)),
        DataType::List(element) => DataType::List(field(element)),
        DataType::Struct(all) => DataType::Struct(all.iter().map(field).collect()),
        _ => data_type.clone(),
    }
}

/// The spelling of a name of the time zone database.
pub fn named(text: &str) -> Option<&'static str> {
    let mut all = chrono_tz::TZ_VARIANTS.iter().map(|it| it.name());
    all.find(|it| it.eq_ignore_ascii_case(text))
}

/// Arrow's name for a zone of PostgreSQL. As in POSIX, `UTC+2` and `+02:00` are west of Greenwich.
pub fn parse(text: &str) -> Option<Arc<str>> {
    static POSIX: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:[A-Za-z]{3,}|<[^>]*>)?([+-]?)([01]?[0-9])(?::([0-5][0-9]))?$")
            .expect("it is valid")
    });
    match named(text) {
        Some("UTC" | "Etc/UTC" | "GMT" | "Etc/GMT") => Some(UTC.into()),
        Some(name) => Some(name.into()),
        None => {
            let parts = POSIX.captures(text)?;
            let sign = if &parts[1] == "-" { '+' } else { '-' };
            let minutes = parts.get(3).map_or("00", |it| it.as_str());
            Some(format!("{sign}{:0>2}:{minutes}", &parts[2]).into())
        }
    }
}

/// A time in ISO 8601, whose seconds are optional, and its offset or zone for Arrow.
pub fn split(text: &str) -> Option<(NaiveDateTime, Option<&str>)> {
    static TIME: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(
            r"^([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[ T]([0-9]{1,2}:[0-9]{2})(:[0-9.]+)?)? *(.+)?$",
        )
        .expect("it is valid")
    });
    if text.trim() == "epoch" {
        return Some((NaiveDateTime::default(), Some(UTC)));
    }
    let parts = TIME.captures(text.trim())?;
    let part = |at: usize| parts.get(at).map(|it| it.as_str());
    let (minutes, seconds) = (part(2).unwrap_or("00:00"), part(3).unwrap_or(":00"));
    let zone = match part(4) {
        None => None,
        Some("Z" | "z") => Some(UTC),
        Some(zone) if zone.parse::<Tz>().is_ok() => Some(zone),
        Some(zone) => Some(named(zone)?),
    };
    Some((
        format!("{}T{minutes}{seconds}", &parts[1]).parse().ok()?,
        zone,
    ))
}

/// The names of the columns in which a time has an offset.
pub fn with_offsets(columns: &[(String, Profile)]) -> impl Iterator<Item = String> {
    columns
        .iter()
        .filter(|it| it.1.has_offsets)
        .map(|it| it.0.clone())
}

/// The instant at which the clocks of a zone show a time. In the hours in which they are changed, PostgreSQL reads a
/// repeated time with the later offset, and a skipped one with the earlier.
pub fn instant(local: NaiveDateTime, zone: &str) -> Option<DateTime<Utc>> {
    let (zone, day) = (zone.parse::<Tz>().ok()?, TimeDelta::days(1));
    let find = |time: NaiveDateTime| Some(time.and_local_timezone(zone).latest()?.to_utc());
    find(local).or_else(|| find(local.checked_sub_signed(day)?)?.checked_add_signed(day))
}

/// The sum of an instant and an interval, whose months and days are those of the calendar in a zone.
pub fn add(
    mut time: DateTime<Utc>,
    span: IntervalMonthDayNano,
    zone: &str,
) -> Option<DateTime<Utc>> {
    if span.months != 0 || span.days != 0 {
        let (start, months) = (local(time, zone)?, Months::new(span.months.unsigned_abs()));
        let moved = if span.months < 0 {
            start.checked_sub_months(months)
        } else {
            start.checked_add_months(months)
        };
        time = instant(
            moved?.checked_add_signed(TimeDelta::days(span.days.into()))?,
            zone,
        )?;
    }
    time.checked_add_signed(TimeDelta::nanoseconds(span.nanoseconds))
}

/// The time that the clocks of a zone show at an instant.
pub fn local(instant: DateTime<Utc>, zone: &str) -> Option<NaiveDateTime> {
    Some(
        instant
            .with_timezone(&zone.parse::<Tz>().ok()?)
            .naive_local(),
    )
}
