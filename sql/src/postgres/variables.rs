//! The settings that a session has, and the values that each accepts.

use std::time::Duration;

use super::link::{Failure, Result, UNSUPPORTED};
use super::literals::boolean;
use crate::zone;

/// The version of PostgreSQL whose catalog clients may expect.
pub const VERSION: &str = "15.0";
/// The longest text of a setting, or name of a savepoint. A session keeps many copies of them.
pub const TEXT_BYTES_MAX: usize = 1024;
pub const APPLICATION: &str = "application_name";
pub const DIALECT: &str = "sql_dialect";
pub const MESSAGES: &str = "client_min_messages";
pub const READ_ONLY: &str = "default_transaction_read_only";
pub const TIMEOUT: &str = "statement_timeout";
pub const USER: &str = "session_authorization";
pub const ZONE: &str = "TimeZone";

/// The values of `client_min_messages`, from the most messages to the fewest.
pub const LEVELS: &[&str] = &[
    "debug5", "debug4", "debug3", "debug2", "debug1", "debug", "log", "info", "notice", "warning",
    "error",
];

/// The values that a setting accepts.
enum Values {
    /// Its default, and these with the same effect, in lower case and without blanks.
    Fixed(&'static [&'static str]),
    Any,
    Boolean,
    Choice(&'static [&'static str]),
    Duration,
    Schemas,
    Zone,
}

/// A setting.
pub struct Variable {
    pub name: &'static str,
    pub default: &'static str,
    values: Values,
    /// Whether the client receives each change in a message `ParameterStatus`.
    pub is_reported: bool,
}

const fn silent(name: &'static str, default: &'static str, values: Values) -> Variable {
    Variable {
        name,
        default,
        values,
        is_reported: false,
    }
}

const fn reported(name: &'static str, default: &'static str, values: Values) -> Variable {
    Variable {
        is_reported: true,
        ..silent(name, default, values)
    }
}

const FIXED: Values = Values::Fixed(&[]);
const ISOLATION: Values = Values::Fixed(&["readuncommitted"]);
const LOCALE: Values = Values::Fixed(&["posix", "c.utf-8"]);

#[rustfmt::skip]
pub const ALL: &[Variable] = &[
    reported(APPLICATION, "", Values::Any),
    silent("bytea_output", "hex", FIXED),
    reported("client_encoding", "UTF8", Values::Fixed(&["utf-8", "unicode", "sql_ascii"])),
    silent(MESSAGES, "notice", Values::Choice(LEVELS)),
    reported("DateStyle", "ISO, MDY", Values::Fixed(&["iso", "mdy", "iso,us"])),
    silent("default_transaction_isolation", "read committed", ISOLATION),
    reported(READ_ONLY, "off", Values::Boolean),
    silent("extra_float_digits", "1", Values::Fixed(&["2", "3"])),
    silent("idle_in_transaction_session_timeout", "0", FIXED),
    reported("in_hot_standby", "off", FIXED),
    reported("integer_datetimes", "on", FIXED),
    reported("IntervalStyle", "postgres", FIXED),
    reported("is_superuser", "off", FIXED),
    silent("jit", "off", Values::Boolean),
    silent("lc_collate", "C", LOCALE),
    silent("lc_ctype", "C", LOCALE),
    silent("lc_messages", "C", LOCALE),
    silent("lc_monetary", "C", LOCALE),
    silent("lc_numeric", "C", LOCALE),
    silent("lc_time", "C", LOCALE),
    // Queries take no locks.
    silent("lock_timeout", "0", Values::Duration),
    silent("max_identifier_length", "63", FIXED),
    silent("max_index_keys", "32", FIXED),
    silent("role", "none", FIXED),
    silent("search_path", "public", Values::Schemas),
    reported("server_encoding", "UTF8", FIXED),
    reported("server_version", VERSION, FIXED),
    silent("server_version_num", "150000", FIXED),
    reported(USER, "", FIXED),
    // These clients expect PostgreSQL's results, whatever `sql-dialect` gives the command `SQL`.
    silent(DIALECT, "postgresql", Values::Choice(&["datafusion", "postgresql"])),
    reported("standard_conforming_strings", "on", Values::Fixed(&["true"])),
    silent(TIMEOUT, "0", Values::Duration),
    reported(ZONE, "UTC", Values::Zone),
    silent("transaction_isolation", "read committed", ISOLATION),
    silent("transaction_read_only", "off", Values::Boolean),
];

/// The setting with a name. Names of several words, such as `TIME ZONE`, are without blanks.
pub fn find(name: &str) -> Option<&'static Variable> {
    let name = match name {
        "transactionisolationlevel" => "transaction_isolation",
        "sessionauthorization" => USER,
        _ => &name.replace('-', "_"),
    };
    ALL.iter().find(|it| it.name.eq_ignore_ascii_case(name))
}

/// Parses a time such as `1500`, in milliseconds, or `2min`.
pub fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let seconds = match unit {
        "" | "ms" => 0.001,
        "s" => 1.0,
        "min" => 60.0,
        "h" => 3600.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number.trim().parse::<f64>().ok()? * seconds).ok()
}

/// The name that PostgreSQL gives to the zone this many minutes east of Greenwich, such as `<+02>-02`.
pub fn offset_name(minutes: i32) -> String {
    let amount = match (minutes.unsigned_abs() / 60, minutes.unsigned_abs() % 60) {
        (hours, 0) => format!("{hours:02}"),
        (hours, minutes) => format!("{hours:02}:{minutes:02}"),
    };
    match minutes < 0 {
        true => format!("<-{amount}>+{amount}"),
        false => format!("<+{amount}>-{amount}"),
    }
}

fn zone_name(text: &str) -> Option<String> {
    let name = match (text.parse::<f64>(), zone::named(text)) {
        (Ok(hours), _) => hours
            .is_finite()
            .then(|| offset_name((hours * 60.0) as i32))?,
        (_, Some(name)) => name.to_owned(),
        (_, None) => text.to_uppercase(),
    };
    zone::parse(&name).map(|_| name)
}

/// Whether a search path finds the tables, or deliberately none: all of them are in `public`.
fn is_search_path(text: &str) -> bool {
    let schemas: Vec<_> = text
        .split(',')
        .map(|it| it.trim().trim_matches('"'))
        .collect();
    schemas.contains(&"public") || schemas.iter().all(|it| matches!(*it, "" | "pg_catalog"))
}

impl Variable {
    /// The values that it accepts, in words.
    pub fn describe(&self) -> String {
        match self.values {
            Values::Fixed(_) => "cannot be changed".to_owned(),
            Values::Any => "any text".to_owned(),
            Values::Boolean => "on or off".to_owned(),
            Values::Choice(all) => format!("one of {}", all.join(", ")),
            Values::Duration => "milliseconds, or a time such as '30s'".to_owned(),
            Values::Schemas => "a list of schemas with public".to_owned(),
            Values::Zone => "a time zone such as 'Europe/Berlin'".to_owned(),
        }
    }

    /// The value that `SHOW` returns after it is set to a text. `initial`: its value at the login.
    pub fn parse(&self, text: &str, initial: &str) -> Result<String> {
        let (name, folded) = (self.name, |it: &str| it.to_lowercase().replace(' ', ""));
        let value = match self.values {
            Values::Fixed(others) => {
                if folded(text) != folded(initial) && !others.contains(&&*folded(text)) {
                    let message = format!("the setting {name} is always '{initial}'");
                    return Err(Failure::new(UNSUPPORTED, message));
                }
                Some(initial.to_owned())
            }
            Values::Any => {
                Some(text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace('\0', " "))
            }
            Values::Boolean => boolean(text).map(|it| if it { "on" } else { "off" }.to_owned()),
            Values::Choice(all) => Some(folded(text)).filter(|it| all.contains(&&**it)),
            Values::Duration => duration(text).map(|_| text.to_owned()),
            Values::Schemas => is_search_path(text).then(|| text.to_owned()),
            Values::Zone => zone_name(text),
        };
        value.ok_or_else(|| Failure::new("22023", format!("{name} must be {}", self.describe())))
    }
}
