//! `SET`, `SHOW` and transactions, which drivers send by themselves.
//!
//! A transaction only reads, and each of its queries sees its own moment. That is `READ COMMITTED`, and leaves nothing
//! to commit or to roll back.

use std::collections::BTreeMap;

use pgwire::messages::startup::ParameterStatus;

use super::link::{Failure, Link, Result, UNSUPPORTED};

/// The version of PostgreSQL whose catalog clients may expect.
pub const VERSION: &str = "15.0";
/// Name, value, and other values with the same effect; `*`: any, because no result depends on it.
const ALL: [(&str, &str, &[&str]); 12] = [
    ("application_name", "", &["*"]),
    (
        "client_encoding",
        "UTF8",
        &["utf-8", "unicode", "sql_ascii"],
    ),
    ("client_min_messages", "notice", &["*"]),
    ("DateStyle", "ISO, MDY", &["iso"]),
    ("extra_float_digits", "1", &["2", "3"]),
    ("integer_datetimes", "on", &[]),
    ("IntervalStyle", "postgres", &[]),
    ("search_path", "public", &[]),
    ("server_version", VERSION, &[]),
    ("standard_conforming_strings", "on", &[]),
    ("TimeZone", "UTC", &["etc/utc", "gmt"]),
    ("transaction_isolation", "read committed", &[]),
];

/// The state of a session.
pub struct Settings {
    values: [String; ALL.len()],
    pub is_in_transaction: bool,
}

fn position(name: &str) -> Result<usize> {
    let found = ALL.iter().position(|it| it.0.eq_ignore_ascii_case(name));
    found.ok_or_else(|| Failure::new("42704", format!("Marline has no setting {name}")))
}

impl Settings {
    /// Applies the parameters of a new connection, and reports the settings to it.
    pub fn new(parameters: &BTreeMap<String, String>, link: &mut Link) -> Result<Settings> {
        let mut settings = Settings {
            values: ALL.map(|it| it.1.to_owned()),
            is_in_transaction: false,
        };
        for (name, value) in parameters {
            // JDBC always sends the zone of its machine, and uses the one that is reported.
            if !matches!(&**name, "user" | "database" | "TimeZone")
                && !name.starts_with("_pq_.")
                && !value.is_empty()
            {
                settings.set(name, value)?;
            }
        }
        for ((name, ..), value) in ALL.iter().zip(&settings.values) {
            link.put(ParameterStatus::new((*name).to_owned(), value.clone()))?;
        }
        Ok(settings)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let at = position(name)?;
        let (name, own, others) = ALL[at];
        if others == ["*"] {
            value.clone_into(&mut self.values[at]);
        } else if ![own, "default"]
            .iter()
            .chain(others)
            .any(|it| it.eq_ignore_ascii_case(value))
        {
            return Err(Failure::new(
                UNSUPPORTED,
                format!("the setting {name} is always '{own}'"),
            ));
        }
        Ok(())
    }

    /// The name and the value of the setting in the words after `SHOW`, which are in lower case.
    pub fn show(&self, words: &[&str]) -> Option<(&str, &str)> {
        let at = match words {
            ["transaction", "isolation", "level"] => position("transaction_isolation"),
            _ => position(&words.concat()),
        };
        at.ok().map(|at| (ALL[at].0, &*self.values[at]))
    }

    /// Runs `SET` or a statement for transactions, and returns its tag.
    pub fn run(&mut self, words: &[&str]) -> Result<&'static str> {
        let check = |modes: &[&str]| match modes.iter().find(|it| {
            !"transaction work isolation level read committed uncommitted only write , as"
                .split(' ')
                .any(|mode| mode == **it)
        }) {
            Some(mode) => Err(Failure::new(
                UNSUPPORTED,
                format!("a transaction cannot be {mode}: it is always READ COMMITTED"),
            )),
            None => Ok(()),
        };
        let tag = match words {
            ["set", "session" | "local", rest @ ..] if rest.len() < 16 => {
                return self.run(&[&["set"], rest].concat());
            }
            ["set", "transaction" | "characteristics", modes @ ..] => {
                return check(modes).map(|()| "SET");
            }
            ["set", "time", "zone", value] => return self.set("TimeZone", value).map(|()| "SET"),
            ["set", name, "=" | "to", value @ ..] => {
                return self
                    .set(name, &value.join(" ").replace(" ,", ","))
                    .map(|()| "SET");
            }
            ["savepoint", _] => return Ok("SAVEPOINT"),
            ["release", ..] => return Ok("RELEASE"),
            ["rollback", "to", ..] => return Ok("ROLLBACK"),
            ["begin" | "start", modes @ ..] => check(modes).map(|()| "BEGIN")?,
            ["commit" | "end", modes @ ..] => check(modes).map(|()| "COMMIT")?,
            ["rollback" | "abort", modes @ ..] => check(modes).map(|()| "ROLLBACK")?,
            _ => {
                return Err(Failure::new(
                    "42601",
                    format!("this form of {} is not supported", words[0].to_uppercase()),
                ));
            }
        };
        self.is_in_transaction = tag == "BEGIN";
        Ok(tag)
    }
}
