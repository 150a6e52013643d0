//! `SET`, `RESET` and transactions, which drivers send by themselves.
//!
//! A transaction only reads, and each of its queries sees its own moment. That is `READ COMMITTED`, and leaves nothing
//! but settings to commit or to roll back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::startup::ParameterStatus;

use super::link::{self, Failure, Link, Result, SYNTAX, UNSUPPORTED};
use super::variables::{self, APPLICATION, DIALECT, MESSAGES, READ_ONLY, TIMEOUT, USER, ZONE};
use crate::dialects::Dialect;
use crate::zone;

/// Savepoints whose settings are kept. JDBC can set one before each statement.
const SAVEPOINTS_MAX: usize = 100;
/// Words of a statement for transactions that need no action.
const MODES: &str =
    "transaction work isolation level read committed uncommitted only write not deferrable , as";

/// The value of each setting, by its name.
type Values = BTreeMap<&'static str, Arc<str>>;

/// The values in effect, and those that a commit leaves: without `SET LOCAL`.
#[derive(Clone)]
struct State {
    current: Values,
    lasting: Values,
}

/// The state of a session.
pub struct Settings {
    state: State,
    /// The values after the login, which `RESET` restores.
    defaults: Values,
    /// The state at the start of the open transaction, and at its savepoints.
    begun: Option<State>,
    savepoints: VecDeque<(String, State)>,
    /// The values that the client has received, and the warnings that it has not.
    reported: Values,
    warnings: Vec<String>,
}

/// The names and values in the parameter `options`, such as `-c a=1 --b=x\ y`.
fn options(text: &str) -> Vec<(String, String)> {
    let text = text.replace("\\ ", "\0");
    let pair = |option: &str| {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let name = name
            .strip_prefix("--")
            .or(name.strip_prefix("-c"))
            .unwrap_or(name);
        (name.to_owned(), value.replace('\0', " "))
    };
    text.split_whitespace()
        .filter(|it| *it != "-c")
        .map(pair)
        .collect()
}

/// The zone in `SET TIME ZONE INTERVAL '-03:30'`, whose sign is that of ISO 8601.
fn interval_zone(text: &str) -> Option<String> {
    let (hours, minutes) = text.split_once(':')?;
    let minutes =
        i32::from(hours.parse::<i8>().ok()?).abs() * 60 + i32::from(minutes.parse::<u8>().ok()?);
    let sign = if text.starts_with('-') { -1 } else { 1 };
    Some(variables::offset_name(sign * minutes))
}

impl Settings {
    /// Applies the parameters of a new connection, and reports the settings to it.
    pub fn new(parameters: &BTreeMap<String, String>, link: &mut Link) -> Result<Settings> {
        let mut values: Values = variables::ALL
            .iter()
            .map(|it| (it.name, it.default.into()))
            .collect();
        values.insert(
            USER,
            parameters
                .get("user")
                .map_or("default", String::as_str)
                .into(),
        );
        let mut settings = Settings {
            state: State {
                current: values.clone(),
                lasting: values.clone(),
            },
            defaults: values,
            begun: None,
            savepoints: VecDeque::new(),
            reported: Values::new(),
            warnings: Vec::new(),
        };
        let options = options(parameters.get("options").map_or("", String::as_str));
        let has_zone_option = options.iter().any(|it| it.0.eq_ignore_ascii_case(ZONE));
        for (name, value) in parameters {
            match &**name {
                "user" | "database" | "options" => {}
                _ if name.starts_with("_pq_.") || value.is_empty() => {}
                // JDBC always sends the zone of its machine, which may have a name that only Java knows.
                ZONE | "timezone" if has_zone_option => {}
                ZONE | "timezone" => settings.set(name, value).map_err(|_| unknown_zone(value))?,
                // asyncpg puts its encoding in quotes.
                _ => settings.set(name, value.trim_matches('\''))?,
            }
        }
        for (name, value) in options {
            settings.set(&name, &value)?;
        }
        settings.defaults = settings.state.current.clone();
        settings.report(link)?;
        Ok(settings)
    }

    /// Sends the warnings, and the values that have changed.
    pub fn report(&mut self, link: &mut Link) -> Result<()> {
        for warning in std::mem::take(&mut self.warnings) {
            if self.shows("warning") {
                link.put(link::notice("WARNING", "01000", &warning))?;
            }
        }
        for name in variables::ALL
            .iter()
            .filter(|it| it.is_reported)
            .map(|it| it.name)
        {
            let value = &self.state.current[name];
            if self.reported.insert(name, Arc::clone(value)).as_ref() != Some(value) {
                link.put(ParameterStatus::new(name.to_owned(), value.to_string()))?;
            }
        }
        Ok(())
    }

    fn get(&self, name: &str) -> &str {
        &self.state.current[name]
    }

    /// The values of all settings, by their names in lower case.
    pub fn all(&self) -> BTreeMap<String, String> {
        let pair = |(name, value): (&&str, &Arc<str>)| match *name {
            "transaction_read_only" if self.is_read_only() => (name.to_string(), "on".to_owned()),
            _ => (name.to_lowercase(), value.to_string()),
        };
        self.state.current.iter().map(pair).collect()
    }

    pub fn user(&self) -> &str {
        self.get(USER)
    }

    pub fn dialect(&self) -> Dialect {
        Dialect::named(self.get(DIALECT)).expect("the setting accepts only the names of dialects")
    }

    /// The time zone, as Arrow names it.
    pub fn zone(&self) -> Arc<str> {
        zone::parse(self.get(ZONE)).unwrap_or_else(|| zone::UTC.into())
    }

    /// The time after which a query is cancelled.
    pub fn timeout(&self) -> Duration {
        let time = variables::duration(self.get(TIMEOUT));
        time.filter(|it| !it.is_zero()).unwrap_or(Duration::MAX)
    }

    /// Whether the client receives messages of a level such as `notice`.
    pub fn shows(&self, level: &str) -> bool {
        let rank = |level: &str| variables::LEVELS.iter().position(|it| *it == level);
        rank(level) >= rank(self.get(MESSAGES))
    }

    pub fn is_read_only(&self) -> bool {
        self.get(READ_ONLY) == "on" || self.get("transaction_read_only") == "on"
    }

    pub fn is_in_transaction(&self) -> bool {
        self.begun.is_some()
    }

    fn set(&mut self, name: &str, text: &str) -> Result<()> {
        let variable = variables::find(name)
            .ok_or_else(|| Failure::new("42704", format!("Marline has no setting {name}")))?;
        let initial = &self.defaults[variable.name];
        let value = match text {
            "default" => Arc::clone(initial),
            _ => variable.parse(text, initial)?.into(),
        };
        self.state.current.insert(variable.name, Arc::clone(&value));
        self.state.lasting.insert(variable.name, value);
        Ok(())
    }

    /// Runs `SET`, `RESET` or a statement for transactions, and returns its tag.
    pub fn run(&mut self, words: &[&str]) -> Result<&'static str> {
        let tag = match words {
            ["set", "local", rest @ ..] => {
                let lasting = self.state.lasting.clone();
                self.run_set(rest)?;
                self.state.lasting = lasting;
                "SET"
            }
            ["set", "session", rest @ ..] | ["set", rest @ ..] => {
                self.run_set(rest).map(|()| "SET")?
            }
            ["reset", "all"] => {
                self.state.current = self.defaults.clone();
                self.state.lasting = self.defaults.clone();
                "RESET"
            }
            ["reset", name @ ..] => self.set(&name.concat(), "default").map(|()| "RESET")?,
            _ => self.run_transaction(words)?,
        };
        if !self.is_in_transaction() {
            self.state.current = self.state.lasting.clone();
            self.savepoints.clear();
        }
        Ok(tag)
    }

    fn run_set(&mut self, words: &[&str]) -> Result<()> {
        match words {
            ["transaction", modes @ ..] => self.check_modes(modes),
            ["characteristics", modes @ ..] => {
                self.check_modes(modes)?;
                match modes.iter().rfind(|it| matches!(**it, "only" | "write")) {
                    Some(mode) => self.set(READ_ONLY, &(*mode == "only").to_string()),
                    None => Ok(()),
                }
            }
            ["time", "zone", "local"] => self.set(ZONE, "default"),
            ["time", "zone", "interval", text, ..] => {
                self.set(ZONE, &interval_zone(text).unwrap_or_default())
            }
            ["time", "zone", value @ ..] => self.set(ZONE, &value.concat()),
            ["names", value] => self.set("client_encoding", value),
            ["schema", value] => self.set("search_path", value),
            ["role", value] => self.set("role", value),
            ["authorization", value] => self.set(USER, value),
            _ => {
                let at = words.iter().position(|it| matches!(*it, "=" | "to"));
                let at = at.ok_or_else(|| unknown_form("set"))?;
                let value = words[at + 1..]
                    .iter()
                    .map(|it| if *it == "," { ", " } else { it });
                self.set(&words[..at].concat(), &String::from_iter(value))
            }
        }
    }

    fn run_transaction(&mut self, words: &[&str]) -> Result<&'static str> {
        let savepoint = |name: &str| self.savepoints.iter().rposition(|it| it.0 == name);
        Ok(match words {
            ["savepoint", name] if name.len() > variables::TEXT_BYTES_MAX => {
                return Err(Failure::new(
                    link::LIMIT,
                    "the name of the savepoint is too long",
                ));
            }
            ["savepoint", name] => {
                if self.savepoints.len() == SAVEPOINTS_MAX {
                    self.savepoints.pop_front();
                }
                self.savepoints
                    .push_back((name.to_string(), self.state.clone()));
                "SAVEPOINT"
            }
            ["release", .., name] => {
                self.savepoints
                    .truncate(savepoint(name).unwrap_or(SAVEPOINTS_MAX));
                "RELEASE"
            }
            ["rollback", "to", .., name] | ["rollback", _, "to", .., name] => {
                if let Some(at) = savepoint(name) {
                    self.savepoints.truncate(at + 1);
                    self.state = self.savepoints[at].1.clone();
                }
                "ROLLBACK"
            }
            ["begin" | "start", modes @ ..] => {
                self.check_modes(modes)?;
                self.begun.get_or_insert_with(|| self.state.clone());
                "BEGIN"
            }
            ["commit" | "end", modes @ ..] => {
                self.check_modes(modes)?;
                self.begun = None;
                "COMMIT"
            }
            ["rollback" | "abort", modes @ ..] => {
                self.check_modes(modes)?;
                if let Some(begun) = self.begun.take() {
                    self.state = begun;
                }
                "ROLLBACK"
            }
            _ => return Err(unknown_form(words.first().unwrap_or(&""))),
        })
    }

    fn check_modes(&mut self, modes: &[&str]) -> Result<()> {
        for mode in modes
            .iter()
            .filter(|it| !MODES.split(' ').any(|mode| mode == **it))
        {
            // It has no option for a lower level.
            if *mode != "repeatable" || !self.get(APPLICATION).starts_with("postgres_fdw") {
                let message =
                    format!("a transaction cannot be {mode}: it is always READ COMMITTED");
                return Err(Failure::new(UNSUPPORTED, message));
            }
            let warning = "this transaction of postgres_fdw is READ COMMITTED: each scan reads the current data";
            self.warnings.push(warning.to_owned());
        }
        Ok(())
    }
}

fn unknown_zone(name: &str) -> Failure {
    let message =
        format!("there is no time zone {name}: name another one, as in options='-c TimeZone=UTC'");
    Failure::new("22023", message)
}

fn unknown_form(first: &str) -> Failure {
    let message = format!("this form of {} is not supported", first.to_uppercase());
    Failure::new(SYNTAX, message)
}
