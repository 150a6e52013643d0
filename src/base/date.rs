//! Timestamps as text: `2026-11-23T20:10:00Z`, RFC 3339 in UTC, whole seconds, years 1970 to 9999.

use jiff::SignedDuration;
use jiff::civil::DateTime;

const FORMAT: &str = "%Y-%m-%dT%H:%M:%SZ";
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// 9999-12-31T23:59:59Z.
const LAST_S: i64 = 253_402_300_799;

/// Formats unix milliseconds, rounded down to seconds. Times after the year 9999 become its last second.
pub fn format(at_ms: u64) -> String {
    let seconds = i64::try_from(at_ms / 1000).map_or(LAST_S, |seconds| seconds.min(LAST_S));
    (EPOCH + SignedDuration::from_secs(seconds))
        .strftime(FORMAT)
        .to_string()
}

/// Parses a text that [`format`] has produced into unix milliseconds; `None` for any other text.
pub fn parse(text: &str) -> Option<u64> {
    let time = DateTime::strptime(FORMAT, text).ok()?;
    let at_ms = u64::try_from(time.duration_since(EPOCH).as_secs()).ok()? * 1000;
    // strptime accepts more, such as a sign before a number.
    (format(at_ms) == text).then_some(at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 86_400;

    #[test]
    fn known_times_are_formatted_and_parsed() {
        for (at_s, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (1_795_464_600, "2026-11-23T20:10:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (LAST_S as u64, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(format(at_s * 1000 + 999), text);
            assert_eq!(parse(text), Some(at_s * 1000), "{text}");
        }
        assert_eq!(format(u64::MAX), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn every_day_round_trips() {
        for day in 0..LAST_S as u64 / DAY_S {
            let at_ms = (day * DAY_S + day % DAY_S) * 1000;
            assert_eq!(parse(&format(at_ms)), Some(at_ms), "day {day}");
        }
    }

    #[test]
    fn other_texts_are_rejected() {
        for text in [
            "",
            "2026-11-23",
            "2026-11-23T20:10:00",
            "2026-11-23T20:10:00z",
            "2026-11-23 20:10:00Z",
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2026-01-00T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:60:00Z",
            "1969-12-31T23:59:59Z",
            "+026-01-01T00:00:00Z",
            "2026-01-01T00:00:00Zé",
            "202é-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
