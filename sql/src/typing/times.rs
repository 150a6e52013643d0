//! Times with a zone, and arithmetic with dates and intervals.
//!
//! A `timestamptz` has the zone of the session in its type. DataFusion's own setting for that zone stays unset: it
//! changes the functions of one engine, but not of those that run the tasks.

use chrono::{DateTime, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue, plan_datafusion_err};
use datafusion::functions::datetime::expr_fn::{
    date_part, now, to_local_time, to_timestamp_micros,
};
use datafusion::functions::expr_fn::round;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::sqlparser::ast::BinaryOperator as Operator;
use datafusion::logical_expr::{Expr, cast, lit};
use marline_reader::records::excerpt;

use super::place::{Place, cast_to, change};
use crate::functions::intervals::{self, Function, INTERVAL};
use crate::functions::postgres::{FROM_ZONE, IN_ZONE, SCALE, SECONDS, SHIFT};
use crate::functions::{series, templates};
use crate::nominal;
use crate::rules::{constant, fractions, text_literal};
use crate::zone;

fn has_zone(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(_)))
}

/// Whether a type is an interval or the difference of two times.
pub fn is_span(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Interval(_) | DataType::Duration(_))
}

/// The type with which a function returns a time of this type as a `timestamptz`.
fn instant_type(place: &Place, own: &DataType, zone: &str) -> DataType {
    match own {
        DataType::Timestamp(unit, _) if !place.is_postgres() => {
            DataType::Timestamp(*unit, Some(zone.into()))
        }
        _ => zone::instant_type(zone),
    }
}

/// The `timestamptz` for a time in UTC.
fn from_utc(place: &Place, time: Expr) -> Expr {
    let own = place.data_type(&time);
    let [utc, shown] = [zone::UTC, &place.typing.zone].map(|it| instant_type(place, &own, it));
    cast(cast(time, utc), shown)
}

/// The value of a literal as a time of this type. `None`: DataFusion reads it.
pub fn literal(place: &Place, expr: &Expr, data_type: &DataType) -> Option<Expr> {
    let text = text_literal(expr)?;
    let (local, own) = match data_type {
        DataType::Interval(_) => {
            let has_unit = text.trim().parse::<f64>().is_err();
            let is_read =
                has_unit || place.differs("a number that is cast to an interval counts months");
            return is_read.then(|| lit(intervals::with_units(text)));
        }
        DataType::Timestamp(..) | DataType::Date32 => zone::split(text)?,
        _ => return None,
    };
    let time: DateTime<Utc> = match data_type {
        DataType::Timestamp(_, Some(zone)) => zone::instant(local, own.unwrap_or(zone))?,
        DataType::Date32 if place.is_postgres() => return Some(lit(local.date().to_string())),
        DataType::Timestamp(..)
            if own.is_none() || place.differs("a timestamp with an offset is converted to UTC") =>
        {
            local.and_utc()
        }
        _ => return None,
    };
    let value = ScalarValue::from(time.to_rfc3339());
    value.cast_to(data_type).ok().map(lit)
}

/// Reads literals as the times beside them, and dates and local times in the zone of the session.
pub fn unify(place: &Place, values: &mut [&mut Expr], types: &[DataType]) -> Result<()> {
    let instant = zone::instant_type(&place.typing.zone);
    let is_instant = |it: &DataType| matches!(it, DataType::Timestamp(_, Some(zone)) if **zone == place.typing.zone);
    let common = match types.iter().find(|it| it.is_temporal()) {
        _ if types.iter().any(is_instant) => instant,
        _ if place.is_postgres()
            && types.iter().any(|it| matches!(it, DataType::Timestamp(..))) =>
        {
            zone::LOCAL
        }
        Some(own) if is_span(own) && place.is_postgres() => INTERVAL,
        Some(own) if place.is_postgres() => own.clone(),
        _ => return Ok(()),
    };
    for (value, own) in values.iter_mut().zip(types) {
        if let Some(time) = literal(place, value, &common) {
            let name = value.schema_name().to_string();
            **value = if place.is_postgres() {
                time
            } else {
                time.alias(name)
            };
        } else if matches!(common, DataType::Timestamp(..)) && *own == DataType::Date32 {
            cast_to(value, &common);
        }
    }
    Ok(())
}

/// An arithmetic operation with a time; `None` if DataFusion computes it from the converted operands.
pub fn compute(
    place: &Place,
    left: &mut Expr,
    operator: &Operator,
    right: &mut Expr,
    types: &[DataType; 2],
) -> Result<Option<Expr>> {
    let [one, other] = types;
    let scale = |span: &Expr, factor: &Expr, divisor: &Expr| {
        Some(SCALE.call([span, factor, divisor].map(Expr::clone)))
    };
    match operator {
        Operator::Multiply if is_span(one) && other.is_numeric() => {
            return Ok(scale(left, right, &lit(1)));
        }
        Operator::Multiply if is_span(other) && one.is_numeric() => {
            return Ok(scale(right, left, &lit(1)));
        }
        Operator::Divide if is_span(one) && other.is_numeric() => {
            return Ok(scale(left, &lit(1), right));
        }
        Operator::Plus if matches!(one, DataType::Timestamp(..)) => {
            if let Some(text) = literal(place, right, &INTERVAL) {
                *right = cast(text, INTERVAL);
            }
        }
        Operator::Minus if *one == DataType::Date32 && text_literal(right).is_some() => {
            cast_to(right, one)
        }
        Operator::Minus if !types.iter().any(is_span) => unify(place, &mut [left, right], types)?,
        _ => {}
    }
    if is_span(one) {
        fractions::keep(place.schema, right, left);
    } else if is_span(&place.data_type(right)) {
        fractions::keep(place.schema, left, right);
    }
    let shift = |time: &Expr, span: Expr| {
        Some(from_utc(
            place,
            SHIFT.call([time.clone(), span, lit(&place.typing.zone)]),
        ))
    };
    // Arrow fails if the sum is in an hour in which the clocks are changed.
    let is_local = |it: &DataType| has_zone(it) && !zone::is_utc(&place.typing.zone);
    let has_days = |span: &Expr| match place.data_type(span) {
        DataType::Duration(_) => place.differs("each day in a difference of times has 24 hours"),
        own => is_span(&own),
    };
    match (one, other) {
        _ if is_local(one) && has_days(right) => match operator {
            Operator::Plus => return Ok(shift(left, right.clone())),
            Operator::Minus if matches!(other, DataType::Duration(_)) => {
                return Ok(shift(left, -Function::Fields.call(right.clone())));
            }
            Operator::Minus => return Ok(shift(left, -right.clone())),
            _ => {}
        },
        _ if is_local(other) && *operator == Operator::Plus && has_days(left) => {
            return Ok(shift(right, left.clone()));
        }
        (DataType::Date32, _) if is_span(other) => fit_date(place, left, right),
        (_, DataType::Date32) if is_span(one) => fit_date(place, right, left),
        _ => {}
    }
    Ok(None)
}

/// Makes a date a timestamp if its sum with an interval is one.
fn fit_date(place: &Place, date: &mut Expr, span: &Expr) {
    let has_hours = matches!(constant(span), Some(ScalarValue::IntervalMonthDayNano(Some(it))) if !intervals::has_whole_days(it));
    if has_hours || place.is_postgres() {
        cast_to(date, &zone::LOCAL);
    }
}

/// Converts a `timestamptz` to the time that the clocks of the session show. A cast would return that in UTC.
pub fn to_local(place: &Place, time: &mut Expr) {
    if place.typing.zone != zone::UTC && has_zone(&place.data_type(time)) {
        change(time, |it| to_local_time(vec![it]));
    }
}

/// `time AT TIME ZONE zone`
fn at_zone(place: &Place, name: Expr, mut time: Expr) -> Result<Expr> {
    let mut own = place.data_type(&time);
    if (own == DataType::Date32 || own.is_string())
        && place.differs("AT TIME ZONE reads a date or a text in that zone")
    {
        own = zone::instant_type(&place.typing.zone);
        time = cast(literal(place, &time, &own).unwrap_or(time), own.clone());
    }
    let Some(text) = text_literal(&name) else {
        return Ok(match has_zone(&own) {
            true => IN_ZONE.call([time, name]),
            false => from_utc(place, FROM_ZONE.call([time, name])),
        });
    };
    let is_offset = text.starts_with(['+', '-']) && text.parse::<Tz>().is_ok();
    let zone = match zone::named(text) {
        Some(named) => Some(named.into()),
        None if is_offset && !place.differs("AT TIME ZONE counts an offset to the east") => {
            Some(text.into())
        }
        None => zone::parse(text),
    };
    let zone =
        zone.ok_or_else(|| plan_datafusion_err!("there is no time zone {}", excerpt(text)))?;
    let unit = match (&own, place.is_postgres()) {
        (DataType::Timestamp(unit, _), false) if has_zone(&own) => *unit,
        (_, false) => TimeUnit::Nanosecond,
        (_, true) => TimeUnit::Microsecond,
    };
    let there = cast(time.clone(), DataType::Timestamp(unit, Some(zone)));
    Ok(match own {
        DataType::Timestamp(TimeUnit::Microsecond, Some(_)) if !place.is_postgres() => {
            to_local_time(vec![nominal::like(there, time)])
        }
        DataType::Timestamp(_, Some(_)) => to_local_time(vec![there]),
        _ if place.typing.has_one_zone() => cast(
            there,
            DataType::Timestamp(unit, Some(place.typing.zone.as_str().into())),
        ),
        _ => there,
    })
}

/// Whether a format is one of PostgreSQL's templates instead of one of `strftime`.
fn is_template(place: &Place, format: &Expr) -> bool {
    let format = constant(format);
    place.is_postgres()
        || format
            .as_ref()
            .and_then(|it| it.try_as_str()?)
            .is_some_and(|it| !it.contains('%'))
}

/// Whether the format of a value of this type names one of DataFusion's two notations of durations.
fn is_style(data_type: &DataType, format: &Expr) -> bool {
    matches!(data_type, DataType::Duration(_))
        && text_literal(format)
            .is_some_and(|it| matches!(&*it.to_lowercase(), "pretty" | "iso8601"))
}

/// Converts the texts with offsets that a function reads as times, and the times whose unit is too coarse for it.
pub fn fit_arguments(place: &Place, call: &mut ScalarFunction) {
    match (call.func.name(), &mut call.args[..]) {
        ("to_date" | "to_time", [time]) | ("to_char", [time, _]) => place.as_instant(time),
        (
            "age" | "date_bin" | "date_diff" | "date_part" | "date_trunc" | "generate_series"
            | "range" | "timezone" | "to_local_time",
            all,
        ) => all.iter_mut().for_each(|it| place.as_instant(it)),
        _ => {}
    }
    if call.func.name() == "date_bin" {
        // DataFusion would read a local origin in UTC.
        if let [_, time, origin] = &mut call.args[..]
            && !zone::is_utc(&place.typing.zone)
            && has_zone(&place.data_type(time))
            && let DataType::Timestamp(unit, None) = place.data_type(origin)
        {
            cast_to(
                origin,
                &DataType::Timestamp(unit, Some(place.typing.zone.as_str().into())),
            );
        }
        fractions::keep_in_bins(place.schema, &mut call.args);
    }
}

/// A call of a function of times; `None` if DataFusion computes it from the converted arguments.
pub fn call(place: &Place, call: &mut ScalarFunction) -> Result<Option<Expr>> {
    let instant = zone::instant_type(&place.typing.zone);
    let first = call
        .args
        .first()
        .map_or(DataType::Null, |it| place.data_type(it));
    let (whole, is_utc) = (
        Expr::ScalarFunction(call.clone()),
        place.typing.zone == zone::UTC,
    );
    let today = || to_local_time(vec![from_utc(place, now())]);
    Ok(Some(match (call.func.name(), &mut call.args[..]) {
        ("timezone", [name, time]) => at_zone(place, name.clone(), time.clone())?,
        ("current_date" | "current_time", []) if !is_utc => cast(today(), place.data_type(&whole)),
        ("to_char", [value, format])
            if first.is_numeric() || is_template(place, format) && !is_style(&first, format) =>
        {
            templates::FORMAT.call([value.clone(), format.clone()])
        }
        ("to_date", [text, format]) if is_template(place, format) => cast(
            templates::PARSE.call([text.clone(), format.clone()]),
            DataType::Date32,
        ),
        ("to_timestamp", [text, format]) if is_template(place, format) => cast(
            templates::PARSE.call([text.clone(), format.clone()]),
            instant,
        ),
        ("to_timestamp", [text]) if first.is_string() && !is_utc => cast(text.clone(), instant),
        ("to_timestamp", [seconds])
            if first.is_floating()
                && place.differs("to_timestamp does not round to microseconds") =>
        {
            let micros = round(vec![cast(seconds.clone(), DataType::Float64) * lit(1e6)]);
            from_utc(
                place,
                to_timestamp_micros(vec![cast(micros, DataType::Int64)]),
            )
        }
        ("now", []) | ("from_unixtime", [_]) => from_utc(place, whole),
        (name, _) if name.starts_with("to_timestamp") => from_utc(place, whole),
        ("date_trunc", [_, time])
            if place.is_postgres() && place.data_type(time) == DataType::Date32 =>
        {
            return place.convert(time, &instant).map(|()| None);
        }
        ("date_part", [_, _]) => return part(place, call.clone(), false).map(Some),
        (name @ ("generate_series" | "range"), all) => {
            return Ok(<&[Expr; 3]>::try_from(&*all)
                .ok()
                .and_then(|it| series::list(name, &first, it)));
        }
        ("date_bin", [_, time, origin]) => {
            let types = [place.data_type(time), place.data_type(origin)];
            return unify(place, &mut [time, origin], &types).map(|()| None);
        }
        ("age", all) | ("date_diff", [_, all @ ..]) => {
            let mut values: Vec<_> = all.iter_mut().collect();
            let types: Vec<_> = values.iter().map(|it| place.data_type(it)).collect();
            unify(place, &mut values, &types)?;
            values.into_iter().for_each(|it| to_local(place, it));
            return Ok(None);
        }
        _ => return Ok(None),
    }))
}

/// A part of a time as a `numeric`, or else as a `double precision`.
pub fn part(place: &Place, call: ScalarFunction, is_exact: bool) -> Result<Expr> {
    let (Some(unit), Some(time)) = (call.args.first().and_then(text_literal), call.args.get(1))
    else {
        return Ok(Expr::ScalarFunction(call));
    };
    let (unit, is_interval) = (
        unit.to_ascii_lowercase(),
        matches!(place.data_type(time), DataType::Interval(_)),
    );
    let is_changed = match unit.trim_end_matches('s') {
        "second" | "millisecond" => place.differs("the seconds of a time have no fraction"),
        "epoch" if is_interval => place.differs("the epoch of an interval has years of 360 days"),
        _ => place.is_postgres(),
    };
    if !is_changed {
        return Ok(Expr::ScalarFunction(call));
    }
    let micros = || match place.data_type(time) {
        DataType::Duration(_) => date_part(lit("epoch"), time.clone()) % lit(60.0) * lit(1e6),
        _ => cast(
            date_part(lit("microsecond"), time.clone()),
            DataType::Float64,
        ),
    };
    let (mut value, scale) = match unit.trim_end_matches('s') {
        "second" => (micros() / lit(1e6), 6),
        "millisecond" => (micros() / lit(1e3), 3),
        "epoch" if is_interval => (SECONDS.call([time.clone()]), 6),
        "epoch" => (Expr::ScalarFunction(call), 6),
        _ => (Expr::ScalarFunction(call), 0),
    };
    place.convert(
        &mut value,
        &if is_exact {
            DataType::Decimal128(20, scale)
        } else {
            DataType::Float64
        },
    )?;
    Ok(value)
}

/// A bound of `generate_series` in a type that DataFusion accepts. A series of dates has their midnights.
pub fn bound_of_series(place: &Place, mut bound: Expr) -> Result<Expr> {
    match place.data_type(&bound) {
        DataType::Timestamp(_, zone) => {
            cast_to(&mut bound, &DataType::Timestamp(TimeUnit::Nanosecond, zone))
        }
        DataType::Date32 => {
            cast_to(
                &mut bound,
                &DataType::Timestamp(
                    TimeUnit::Nanosecond,
                    Some(place.typing.zone.as_str().into()),
                ),
            );
        }
        own if own.is_integer() => place.convert(&mut bound, &DataType::Int64)?,
        _ => {}
    }
    Ok(bound)
}
