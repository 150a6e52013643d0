//! Functions of texts, numbers, lists and intervals that PostgreSQL has and DataFusion lacks.

use std::cell::RefCell;

use chrono::{DateTime, Datelike, NaiveDateTime, Utc};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray};
use datafusion::arrow::compute::{partition, sort};
use datafusion::arrow::datatypes::{DataType, Float64Type, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err};
use marline_reader::records::excerpt;
use regex::{Captures, Regex};

use super::intervals::{self, DAY_NANOS};
use super::rowwise::Type::{
    Any, Boolean, Element, Float, Integer, Interval, ListsOfTexts, Shown, Text, Texts, Timestamp,
    Timestamps,
};
use super::rowwise::{Function, Row, function, texts};
use crate::postgres::{arrays, literals};
use crate::zone;

/// Times in a series, which is one list.
const SERIES_MAX: usize = 2_000_000;

/// The cast to text.
pub const SHOW: Function = function("as text", &[Shown], Text, |it| Ok(it.text(0).into()));
/// The text of a `double precision` with the 15 digits that a cast to `numeric` keeps.
pub const DIGITS: Function = function("significant digits", &[Float], Text, |it| {
    Ok(format!("{:.14e}", it.float(0))
        .parse()
        .unwrap_or(f64::NAN)
        .to_string()
        .into())
});
pub const ROUND_EVEN: Function = function("round to even", &[Float], Float, |it| {
    Ok(it.float(0).round_ties_even().into())
});
/// An interval multiplied by one number and divided by another. Fractions of a month or day pass to the next unit.
pub const SCALE: Function = function(
    "scaled interval",
    &[Interval, Float, Float],
    Interval,
    |it| {
        let scale = |amount: f64| amount * it.float(1) / it.float(2);
        let months = scale(it.interval(0).months.into());
        let days = scale(it.interval(0).days.into()) + (months.fract() * 30e6).round() / 1e6;
        let nanos = scale(it.interval(0).nanoseconds as f64) + days.fract() * DAY_NANOS as f64;
        match nanos.is_finite() {
            true => interval(
                months as i128,
                days as i128,
                ((nanos / 1e3).round() as i128).saturating_mul(1000),
            ),
            false => exec_err!("an interval is divided by zero, or out of range"),
        }
    },
);
/// `substring(text FROM pattern)`
pub const MATCHED: Function = function("matched text", &[Text, Text], Text, |it| {
    with_regex(it, |regex| {
        ScalarValue::Utf8(
            regex
                .captures(it.text(0))
                .and_then(|it| groups(&it).remove(0)),
        )
    })
});
/// `regexp_match`
pub const FIRST_MATCH: Function = function("first match", &[Text, Text], Texts, |it| {
    with_regex(it, |regex| {
        regex
            .captures(it.text(0))
            .map_or(ScalarValue::Null, |it| texts(groups(&it)))
    })
})
.and(Text, 1);
/// A pattern of `LIKE` with another escape character, as one with backslashes.
pub const ESCAPED: Function = function("pattern with backslashes", &[Text, Text], Text, |it| {
    let (mut pattern, mut letters) = (String::new(), it.text(0).chars());
    while let Some(letter) = letters.next() {
        match (letter, it.text(1).starts_with(letter)) {
            (_, true) => match letters.next() {
                Some(next @ ('%' | '_' | '\\')) => pattern.extend(['\\', next]),
                Some(next) => pattern.push(next),
                None => return exec_err!("a pattern of LIKE cannot end with its escape character"),
            },
            ('\\', false) => pattern.push_str(r"\\"),
            _ => pattern.push(letter),
        }
    }
    Ok(pattern.into())
});
/// A sum of intervals divided by a count. The arguments are the sums of their lengths, months and days, and the count.
pub const SHARE_OF_SUM: Function = function(
    "share of sum",
    &[Any, Integer, Integer, Integer],
    Interval,
    share_of_sum,
);
/// The cast of a text such as `{1,2}` to an array.
pub const ELEMENTS: Function = function("elements of text", &[Text], Texts, |it| {
    arrays::parse(it.text(0)).map(texts)
});
/// The cast of an array to `VARCHAR(n)[]`.
pub const SHORTEN: Function = function("shortened texts", &[Texts, Integer], Texts, |it| {
    let length = usize::try_from(it.integer(1)).unwrap_or_default();
    let shorten = |text: Option<String>| Some(text?.chars().take(length).collect());
    Ok(texts(it.texts(0).into_iter().map(shorten)))
});
/// `AT TIME ZONE` with a computed zone: for a `timestamptz`, and for a `timestamp`, whose result is in UTC.
pub const IN_ZONE: Function = function("time in zone", &[Timestamp, Text], Timestamp, |it| {
    in_zone(it, |time, zone| zone::local(time.and_utc(), zone))
});
pub const FROM_ZONE: Function = function("time from zone", &[Timestamp, Text], Timestamp, |it| {
    in_zone(it, |time, zone| {
        Some(zone::instant(time, zone)?.naive_utc())
    })
});

/// The sum of a time in UTC and an interval in a zone.
pub const SHIFT: Function = function(
    "shifted time",
    &[Timestamp, Interval, Text],
    Timestamp,
    |it| {
        let time = zone::add(it.timestamp(0)?.and_utc(), it.interval(1), it.text(2));
        time.map(micros)
            .ok_or_else(|| exec_datafusion_err!("a time is out of range"))
    },
);
/// True if Arrow can compute that sum as the bound of a window; otherwise an error.
pub const BOUND: Function = function("has bound", &[Timestamp, Interval, Text], Boolean, |it| {
    let (time, zone) = (it.timestamp(0)?, it.text(2));
    match TimestampMicrosecondType::add_month_day_nano(
        time.and_utc().timestamp_micros(),
        it.interval(1),
        zone.parse()?,
    ) {
        Some(_) => Ok(true.into()),
        None => exec_err!(
            "the RANGE of the row at {time} UTC ends in an hour in which the clocks of {zone} are changed: \
             order the window by a TIMESTAMP, or write the distance in hours"
        ),
    }
});
/// A series of such sums.
pub const SERIES: Function = function(
    "series of times",
    &[Timestamp, Timestamp, Interval, Text],
    Timestamps,
    series,
);
/// The seconds of an interval, whose years have 365.25 days.
pub const SECONDS: Function = function("seconds of interval", &[Interval], Float, |it| {
    let excess = f64::from(it.interval(0).months / 12) * 5.25 * 86_400.0;
    Ok((intervals::length(it.interval(0)) as f64 / 1e9 + excess).into())
});
/// The text of an interval as Arrow reads it.
pub const WITH_UNITS: Function = function("text of interval", &[Text], Text, |it| {
    Ok(intervals::with_units(it.text(0)).into())
});
/// `percentile_cont` of a list of numbers. DataFusion keeps only six digits of the position between two of them.
pub const INTERPOLATE: Function = function("interpolated percentile", &[Any, Float], Float, |it| {
    let (all, share) = (sort(&list(it)?, None)?, it.float(1));
    if !(0.0..=1.0).contains(&share) {
        return exec_err!("the percentile {share} is not between 0 and 1");
    }
    let known = all.slice(all.null_count(), all.len() - all.null_count());
    let Some(numbers) = known
        .as_primitive_opt::<Float64Type>()
        .filter(|it| !it.is_empty())
    else {
        return Ok(ScalarValue::Null);
    };
    let position = share * (numbers.len() - 1) as f64;
    let [low, high] = [position.floor(), position.ceil()].map(|it| numbers.value(it as usize));
    Ok(if low == high {
        low
    } else {
        low + (high - low) * position.fract()
    }
    .into())
});

/// All of these functions. Those with blanks in their names are parts of operators or [macros](crate::syntax::macros).
pub const ALL: &[Function] = &[
    SHOW,
    DIGITS,
    ROUND_EVEN,
    SCALE,
    MATCHED,
    FIRST_MATCH,
    ESCAPED,
    SHARE_OF_SUM,
    ELEMENTS,
    SHORTEN,
    IN_ZONE,
    SHIFT,
    BOUND,
    SERIES,
    SECONDS,
    WITH_UNITS,
    INTERPOLATE,
    FROM_ZONE,
    function("age", &[Timestamp, Timestamp], Interval, |it| {
        age(it.timestamp(0)?, it.timestamp(1)?)
    }),
    function("justify_interval", &[Interval], Interval, |it| {
        let (length, day) = (intervals::length(it.interval(0)), i128::from(DAY_NANOS));
        interval(length / day / 30, length / day % 30, length % day)
    }),
    function("justify_hours", &[Interval], Interval, |it| {
        let (own, day) = (it.interval(0), i128::from(DAY_NANOS));
        let length = i128::from(own.days) * day + i128::from(own.nanoseconds);
        interval(own.months.into(), length / day, length % day)
    }),
    function("justify_days", &[Interval], Interval, |it| {
        let days = i128::from(it.interval(0).months) * 30 + i128::from(it.interval(0).days);
        interval(days / 30, days % 30, it.interval(0).nanoseconds.into())
    }),
    function(
        "width_bucket",
        &[Float, Float, Float, Integer],
        Integer,
        width_bucket,
    ),
    function("format", &[Text], Text, format).and(Shown, usize::MAX),
    function("quote_ident", &[Text], Text, |it| {
        Ok(literals::identifier(it.text(0)).into())
    }),
    function("quote_literal", &[Shown], Text, |it| {
        Ok(literals::quote(it.text(0)).into())
    }),
    function("parse_ident", &[Text], Texts, |it| {
        Ok(texts(
            literals::name_parts(it.text(0))?.into_iter().map(Some),
        ))
    }),
    function("regexp_split_to_array", &[Text, Text], Texts, split).and(Text, 1),
    function("all matches", &[Text, Text], ListsOfTexts, all_matches).and(Text, 1),
    function("mode of sorted", &[Any], Element, |it| {
        let all = list(it)?;
        let runs = partition(std::slice::from_ref(&all))?.ranges();
        let longest = runs.iter().rev().max_by_key(|it| it.len());
        longest.map_or(Ok(ScalarValue::Null), |it| {
            ScalarValue::try_from_array(&all, it.start)
        })
    }),
    function(
        "percentile of sorted",
        &[Any, Float],
        Element,
        |it| match (list(it)?, it.float(1)) {
            (all, _) if all.is_empty() => Ok(ScalarValue::Null),
            (all, share @ 0.0..=1.0) => ScalarValue::try_from_array(
                &all,
                ((share * all.len() as f64).ceil() as usize).max(1) - 1,
            ),
            (_, share) => exec_err!("the percentile {share} is not between 0 and 1"),
        },
    ),
];

fn micros(time: DateTime<Utc>) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(Some(time.timestamp_micros()), None)
}

fn series(row: &Row) -> Result<ScalarValue> {
    let (step, end) = (row.interval(2), row.timestamp(1)?.and_utc());
    let direction = intervals::length(step).cmp(&0);
    let all = std::iter::successors(Some(row.timestamp(0)?.and_utc()), |it| {
        zone::add(*it, step, row.text(3))
    });
    let all = all
        .take_while(|it| it.cmp(&end) != direction)
        .take(SERIES_MAX + 1);
    let all: Vec<_> = all.map(|it| Some(it.timestamp_micros())).collect();
    if direction.is_eq() || all.len() > SERIES_MAX {
        return exec_err!(
            "a series of times needs a step other than 0, and has at most {SERIES_MAX} rows"
        );
    }
    Ok(ScalarValue::List(
        ListArray::from_iter_primitive::<TimestampMicrosecondType, _, _>([Some(all)]).into(),
    ))
}

fn in_zone(
    row: &Row,
    convert: fn(NaiveDateTime, &str) -> Option<NaiveDateTime>,
) -> Result<ScalarValue> {
    let time = row.timestamp(0)?;
    match zone::parse(row.text(1)).and_then(|it| convert(time, &it)) {
        Some(time) => Ok(micros(time.and_utc())),
        None => exec_err!("there is no time zone {}", excerpt(row.text(1))),
    }
}

fn list(row: &Row) -> Result<ArrayRef> {
    match row.any(0)? {
        ScalarValue::List(it) => Ok(it.value(0)),
        other => exec_err!("{} is no list", other.data_type()),
    }
}

fn interval(months: i128, days: i128, nanos: i128) -> Result<ScalarValue> {
    match (months.try_into(), days.try_into(), nanos.try_into()) {
        (Ok(months), Ok(days), Ok(nanos)) => Ok(ScalarValue::new_interval_mdn(months, days, nanos)),
        _ => exec_err!("an interval is out of range"),
    }
}

fn share_of_sum(row: &Row) -> Result<ScalarValue> {
    let ScalarValue::Decimal128(Some(length), ..) = row.any(0)? else {
        return exec_err!("this function is internal: use sum");
    };
    let [months, days, count] = [1, 2, 3].map(|at| i128::from(row.integer(at)));
    let (day, count) = (i128::from(DAY_NANOS), count.max(1));
    // What remains of the months and the days passes to the next unit.
    let (months, days) = (months / count, (days + months % count * 30) / count);
    let mut nanos = length.saturating_sub((months * 30 + days) * count * day);
    if count > 1 {
        nanos = nanos.saturating_add(nanos.signum() * count * 500) / (count * 1000) * 1000;
    }
    // The time of an interval has at most 292 years.
    interval(months, days, nanos).or_else(|_| interval(months, days + nanos / day, nanos % day))
}

/// The difference of each field. A borrowed month has the days of that of the earlier time.
fn age(one: NaiveDateTime, other: NaiveDateTime) -> Result<ScalarValue> {
    let (early, late, sign) = if one < other {
        (one, other, -1)
    } else {
        (other, one, 1)
    };
    let nanos = (late.time() - early.time())
        .num_nanoseconds()
        .unwrap_or_default();
    let days = i128::from(late.day()) - i128::from(early.day()) - i128::from(nanos < 0);
    let month = |it: NaiveDateTime| i128::from(it.year()) * 12 + i128::from(it.month());
    let borrowed = i128::from(days < 0);
    interval(
        sign * (month(late) - month(early) - borrowed),
        sign * (days + borrowed * i128::from(early.num_days_in_month())),
        sign * i128::from(nanos.rem_euclid(DAY_NANOS)),
    )
}

fn width_bucket(row: &Row) -> Result<ScalarValue> {
    let (low, high, count) = (row.float(1), row.float(2), row.integer(3) as f64);
    if low == high || count < 1.0 {
        return exec_err!("width_bucket needs different bounds and a positive count");
    }
    let bucket = ((row.float(0) - low) * count / (high - low)).floor() + 1.0;
    Ok((bucket.clamp(0.0, count + 1.0) as i64).into())
}

/// Supports `%[position$][-][width]` before `s`, `I` and `L`.
fn format(row: &Row) -> Result<ScalarValue> {
    let invalid = || {
        exec_datafusion_err!(
            "format: {} does not fit its arguments",
            excerpt(row.text(0))
        )
    };
    let (mut text, mut rest, mut at) = (String::new(), row.text(0), 0);
    while let Some((before, after)) = rest.split_once('%') {
        let (options, after) =
            after.split_at(after.find(['s', 'I', 'L', '%']).ok_or_else(invalid)?);
        let kind;
        (kind, rest) = after.split_at(1);
        text += before;
        if (options, kind) == ("", "%") {
            text += kind;
            continue;
        }
        let (position, width) = options
            .split_once('$')
            .map_or((Some(at + 1), options), |it| (it.0.parse().ok(), it.1));
        at = position
            .filter(|it| (1..row.count()).contains(it))
            .ok_or_else(invalid)?;
        let value = match (kind, row.optional(at)) {
            ("s", value) => value.unwrap_or_default().to_owned(),
            ("L", value) => value.map_or("NULL".to_owned(), literals::quote),
            ("I", Some(value)) => literals::identifier(value),
            _ => return Err(invalid()),
        };
        text += &match width
            .parse::<i16>()
            .map(|it| (it < 0, usize::from(it.unsigned_abs())))
        {
            Ok((true, width)) => format!("{value:<width$}"),
            Ok((false, width)) => format!("{value:>width$}"),
            Err(_) if width.is_empty() => value,
            Err(_) => return Err(invalid()),
        };
    }
    Ok((text + rest).into())
}

/// Applies the pattern in the second argument, with the flags in the third. It is compiled once for equal rows.
fn with_regex(row: &Row, apply: impl FnOnce(&Regex) -> ScalarValue) -> Result<ScalarValue> {
    thread_local!(static LAST: RefCell<Option<Regex>> = const { RefCell::new(None) });
    let flags = row.optional(2).unwrap_or_default().replace(['g', 's'], "");
    let pattern = format!("(?s{flags}){}", row.text(1));
    let regex = match LAST.take().filter(|it| it.as_str() == pattern) {
        Some(known) => known,
        None => Regex::new(&pattern).map_err(|cause| exec_datafusion_err!("{cause}"))?,
    };
    Ok(LAST.with_borrow_mut(|last| apply(last.insert(regex))))
}

/// The groups of a match; the whole match if the pattern has none.
fn groups(found: &Captures) -> Vec<Option<String>> {
    let all = found.iter().skip(usize::from(found.len() > 1));
    all.map(|it| Some(it?.as_str().to_owned())).collect()
}

fn all_matches(row: &Row) -> Result<ScalarValue> {
    let is_global = row.optional(2).is_some_and(|it| it.contains('g'));
    with_regex(row, |regex| {
        let found = regex
            .captures_iter(row.text(0))
            .take(if is_global { usize::MAX } else { 1 });
        let all: Vec<_> = found.map(|it| texts(groups(&it))).collect();
        ScalarValue::List(ScalarValue::new_list_nullable(
            &all,
            &DataType::new_list(DataType::Utf8, true),
        ))
    })
}

/// An empty match at either end does not split.
fn split(row: &Row) -> Result<ScalarValue> {
    let (text, mut start, mut parts) = (row.text(0), 0, Vec::new());
    with_regex(row, |regex| {
        for found in regex
            .find_iter(text)
            .filter(|it| it.end() > 0 && it.start() < text.len())
        {
            parts.push(&text[start..found.start()]);
            start = found.end();
        }
        parts.push(&text[start..]);
        texts(parts.into_iter().map(|it| Some(it.to_owned())))
    })
}
