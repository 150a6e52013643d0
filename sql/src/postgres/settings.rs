//! `SET`, `SHOW` and transactions, which drivers send by themselves.
//!
//! A transaction only reads, and each of its queries sees its own moment. That is `READ COMMITTED`, and leaves nothing
//! to commit or to roll back.

use std::collections::BTreeMap;
use std::time::Duration;

use pgwire::messages::startup::ParameterStatus;

use super::link::{Failure, Link, Result, UNSUPPORTED};

/// The version of PostgreSQL whose catalog clients may expect.
pub const VERSION: &str = "15.0";
const TIMEOUT: &str = "statement_timeout";
/// Name, value, and other values with the same effect; `*`: any value is kept.
const ALL: [(&str, &str, &[&str]); 16] = [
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
    ("max_identifier_length", "63", &[]),
    ("search_path", "public", &["$user, public"]),
    ("server_encoding", "UTF8", &[]),
    ("server_version", VERSION, &[]),
    ("server_version_num", "150000", &[]),
    ("standard_conforming_strings", "on", &[]),
    (TIMEOUT, "0", &["*"]),
    ("TimeZone", "UTC", &["etc/utc", "gmt"]),
    ("transaction_isolation", "read committed", &[]),
];

/// The state of a session.
pub struct Settings {
    values: [String; ALL.len()],
    /// The values after the login, which `RESET` restores.
    defaults: [String; ALL.len()],
    /// The values that the end of the transaction restores: without `SET LOCAL` for a commit, and for a rollback.
    committed: [String; ALL.len()],
    begun: [String; ALL.len()],
    pub user: String,
    pub is_in_transaction: bool,
}

fn position(name: &str) -> Result<usize> {
    let found = ALL.iter().position(|it| it.0.eq_ignore_ascii_case(name));
    found.ok_or_else(|| Failure::new("42704", format!("Marline has no setting {name}")))
}

/// Parses a time such as `1500`, in milliseconds, or `2min`.
fn duration(text: &str) -> Option<Duration> {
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

impl Settings {
    /// Applies the parameters of a new connection, and reports the settings to it.
    pub fn new(parameters: &BTreeMap<String, String>, link: &mut Link) -> Result<Settings> {
        let values = ALL.map(|it| it.1.to_owned());
        let mut settings = Settings {
            defaults: values.clone(),
            committed: values.clone(),
            begun: values.clone(),
            values,
            user: parameters
                .get("user")
                .map_or("default", String::as_str)
                .to_owned(),
            is_in_transaction: false,
        };
        for (name, value) in parameters {
            match &**name {
                // JDBC always sends the zone of its machine, and uses the one that is reported.
                "user" | "database" | "TimeZone" => {}
                _ if name.starts_with("_pq_.") || value.is_empty() => {}
                "options" => {
                    for option in value.split_whitespace().filter(|it| *it != "-c") {
                        let (name, value) = option.split_once('=').unwrap_or((option, ""));
                        settings.set(
                            name.trim_start_matches("-c").trim_start_matches("--"),
                            value,
                        )?;
                    }
                }
                // asyncpg puts its encoding in quotes.
                _ => settings.set(name, value.trim_matches('\''))?,
            }
        }
        settings.defaults = settings.values.clone();
        for ((name, ..), value) in ALL.iter().zip(&settings.values) {
            link.put(ParameterStatus::new((*name).to_owned(), value.clone()))?;
        }
        Ok(settings)
    }

    /// The values of all settings, by their names in lower case.
    pub fn all(&self) -> BTreeMap<String, String> {
        let names = ALL.iter().map(|it| it.0.to_lowercase());
        names.zip(self.values.clone()).collect()
    }

    /// The time after which a query is cancelled.
    pub fn timeout(&self) -> Duration {
        let time = self.show(&[TIMEOUT]).and_then(|it| duration(it.1));
        time.filter(|it| !it.is_zero()).unwrap_or(Duration::MAX)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let at = position(name)?;
        let (name, own, others) = ALL[at];
        let value = if value == "default" {
            self.defaults[at].as_str()
        } else {
            value
        };
        if name == TIMEOUT && duration(value).is_none() {
            return Err(Failure::new(
                "22023",
                format!("{name} must be milliseconds, or a time such as '30s'"),
            ));
        }
        if others == ["*"] {
            value.clone_into(&mut self.values[at]);
            value.clone_into(&mut self.committed[at]);
        } else if ![own]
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

    /// Runs `SET`, `RESET` or a statement for transactions, and returns its tag.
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
            ["set", extent @ ("session" | "local"), rest @ ..] if rest.len() < 16 => {
                let committed = self.committed.clone();
                self.run(&[&["set"], rest].concat())?;
                if *extent == "local" {
                    self.committed = committed;
                }
                "SET"
            }
            ["reset", "all"] => {
                self.values = self.defaults.clone();
                self.committed = self.defaults.clone();
                "RESET"
            }
            ["reset", name] => self.set(name, "default").map(|()| "RESET")?,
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
        match (tag, self.is_in_transaction) {
            ("BEGIN", false) => self.begun = self.values.clone(),
            ("ROLLBACK", true) => self.committed = self.begun.clone(),
            _ => {}
        }
        self.is_in_transaction =
            tag == "BEGIN" || self.is_in_transaction && matches!(tag, "SET" | "RESET");
        if !self.is_in_transaction {
            self.values = self.committed.clone();
        }
        Ok(tag)
    }
}
