//! Texts whose times have offsets, such as `"2026-01-01T10:00:00Z"` in JSON, in a session outside UTC.
//!
//! They stay texts, but an operation on times reads them as `timestamptz`. [`typing`](crate::typing) applies the zone
//! of the session while names are resolved, and the [`rules`](crate::rules) find these texts only afterwards. So a
//! query that has some is planned a second time, with their names. It then also knows that the difference of other
//! texts with times is no number.

use std::collections::BTreeMap;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::logical_expr::{Expr, cast};
use marline_reader::kind::Kind;
use marline_reader::reading::Reading;
use marline_reader::values::Precision;

use crate::nominal;
use crate::text::conversion::Conversion;
use crate::zone;

/// The `timestamptz` that texts are converted to; `None` if they have no offsets, or the session is in UTC.
pub fn data_type(zone: &str, reading: &Reading) -> Option<DataType> {
    let unit = match reading.kind {
        _ if !reading.has_offsets || zone::is_utc(zone) => return None,
        Kind::Moment(_, Precision::Nanosecond) => TimeUnit::Nanosecond,
        Kind::Moment(..) => TimeUnit::Microsecond,
        _ => return None,
    };
    Some(DataType::Timestamp(unit, Some(zone.into())))
}

/// The type of texts with dates and times of day while names are resolved; `None` for other texts.
pub fn planned_type(zone: &str, reading: &Reading) -> Option<DataType> {
    data_type(zone, reading).or_else(|| match reading.kind {
        Kind::Moment(_, Precision::Day) => None,
        Kind::Moment(..) if reading.has_offsets => Some(zone::instant_type(zone)),
        Kind::Moment(..) => Some(zone::LOCAL),
        _ => None,
    })
}

/// The value of a text of any kind, in a session with this zone.
pub fn value_of_text(zone: &str, text: Expr, reading: &Reading) -> Expr {
    let mut reading = reading.clone();
    let (Some(DataType::Timestamp(unit, _)), Kind::Moment(_, precision)) =
        (data_type(zone, &reading), &mut reading.kind)
    else {
        return Conversion::Value.call(text, &reading);
    };
    let nominal = match precision {
        Precision::Second => TimeUnit::Second,
        Precision::Millisecond => TimeUnit::Millisecond,
        _ => unit,
    };
    *precision = Precision::Microsecond.max(*precision);
    // The query may add a local time, as in `coalesce(placed, '2026-01-01 10:00')`.
    reading.default_zone.get_or_insert_with(|| zone.to_owned());
    let instant = from_utc(zone, Conversion::Value.call(text, &reading), unit);
    nominal::mark(instant, &DataType::Timestamp(nominal, None))
}

/// The sort key of a text of any kind, in a session with this zone. It has the order of [`value_of_text`].
pub fn sort_key(zone: &str, text: Expr, reading: &Reading) -> Expr {
    let mut reading = reading.clone();
    if data_type(zone, &reading).is_some() {
        reading.default_zone.get_or_insert_with(|| zone.to_owned());
    }
    Conversion::SortKey.call(text, &reading)
}

/// The `timestamptz` for a time in UTC. A single cast would read that in the zone.
pub fn from_utc(zone: &str, time: Expr, unit: TimeUnit) -> Expr {
    let types = [zone::UTC, zone].map(|it| DataType::Timestamp(unit, Some(it.into())));
    types.into_iter().fold(time, cast)
}

/// The names of the texts in a query, each with the type of its times if it has some.
#[derive(Debug, Clone, Default)]
pub struct TimeTexts(BTreeMap<String, Option<DataType>>);

impl TimeTexts {
    /// Adds a text. If two subqueries have other kinds of texts under one name, only the rules convert them.
    pub fn add(&mut self, text: &Expr, data_type: Option<DataType>) {
        let name = text.schema_name().to_string();
        let known = self.0.entry(name).or_insert_with(|| data_type.clone());
        *known = match (known.take(), data_type) {
            (Some(DataType::Timestamp(one, zone)), Some(DataType::Timestamp(other, same)))
                if zone == same =>
            {
                Some(DataType::Timestamp(one.max(other), zone))
            }
            _ => None,
        };
    }

    /// Whether no text has times.
    pub fn is_empty(&self) -> bool {
        self.0.values().all(Option::is_none)
    }

    /// The type of the times in a text. A cast has the name of its operand, but returns plain text.
    pub fn get(&self, text: &Expr) -> Option<DataType> {
        if self.0.is_empty() || matches!(text, Expr::Cast(_) | Expr::TryCast(_)) {
            return None;
        }
        self.0.get(&text.schema_name().to_string())?.clone()
    }
}
