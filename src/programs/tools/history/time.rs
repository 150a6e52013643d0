//! Times of writes as text.

use jiff::Timestamp;

use crate::config::table::parse_seconds;

/// RFC 3339 in UTC, with milliseconds.
pub(in crate::tools) fn format(at_ms: u64) -> String {
    let time = Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or(Timestamp::MAX);
    format!("{time:.3}")
}

/// Parses a time with its zone, an age with its unit, or Unix seconds, into Unix milliseconds.
pub(in crate::tools) fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let at_ms = if is_number(seconds) && is_number(fraction) {
        // Other lengths are a date, milliseconds, or an age without its unit.
        format!("{seconds}{fraction:0<3.3}")
            .parse()
            .ok()
            .filter(|_| seconds.len() == 10)
    } else if let Some(age_s) = parse_seconds(text).filter(|_| !text.starts_with('+')) {
        now_ms.checked_sub(u64::from(age_s) * 1000)
    } else {
        text.replace(" UTC", "Z")
            .parse::<Timestamp>()
            .ok()
            .and_then(|it| it.as_millisecond().try_into().ok())
    };
    at_ms.ok_or_else(|| {
        format!(
            "--until: '{text}' is not a time with its zone (2026-11-23T20:10:00Z, 2026-11-23T21:10+01:00), an age (10m) \
             or Unix seconds"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_MS: u64 = 1_795_464_600_250;

    #[test]
    fn times_with_a_zone_ages_and_unix_seconds_are_parsed() {
        assert_eq!(format(AT_MS), "2026-11-23T20:10:00.250Z");
        for text in [
            &format(AT_MS),
            "2026-11-23 21:10:00.25+01:00",
            "2026-11-23 20:10:00.250 UTC",
            "10m",
            "1795464600.25",
            "1795464600.250999",
        ] {
            assert_eq!(parse(text, AT_MS + 600_000), Ok(AT_MS), "{text}");
        }
    }

    #[test]
    fn ambiguous_times_are_rejected() {
        for text in [
            "",
            "10",
            "+10m",
            "20261123",
            "1795464600250",
            "2026-11-23",
            "2026-11-23T20:10:00",
            "1969-01-01T00:00Z",
        ] {
            assert!(parse(text, AT_MS).is_err(), "{text}");
        }
    }
}
