//! The value of each option and its source: command line, else environment, else file, else default.
//!
//! ```text
//! --port 8002            MARLINE_PORT=8002            port 8002
//! --port=8002            MARLINE_PORT_FILE=/run/port  # a comment
//! ```
//!
//! `MARLINE_*_FILE` names a file whose first line is the value, as container secrets are provided.

use std::collections::BTreeMap;
use std::fmt;

use log::Level;

use super::environment::{self, is_service_link};
use super::file::{self, BadLine, Line, Parsed, ReadFile};
use super::notes::Notes;
use super::redis::{self, ConfigUsers};
use super::redis_file::RedisFiles;
use super::table::{self, Mutability, SETTINGS, Setting, ValueType};
use super::{generic, redis_file, renamed, spelling, unused};

/// The option that may be a percentage of `maxmemory`.
const CLIENT_MEMORY: &str = "maxmemory-clients";

/// The flag with which a service names its state directory.
pub const DEFAULT_DATA: &str = "default-data";
/// The flag with which a new node starts although the files of Redis have keys.
pub const SKIP_REDIS_FILES: &str = "skip-redis-files";
/// The options whose empty value leaves a node without a login or without encryption.
const PROTECTIONS: [&str; 9] = [
    "backup-keys",
    "cluster-secret-file",
    "encryption-keys",
    "password-file",
    "tls-ca",
    "tls-cert",
    "tls-key",
    "token-keys",
    "users",
];

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The default.
    Default,
    /// The configuration file: path and line.
    File(String, usize),
    /// An environment variable.
    Environment(String),
    /// The command line.
    Flag,
    /// CONFIG SET.
    Command,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(path, line) => write!(f, "{path}:{line}"),
            Origin::Environment(name) => write!(f, "environment {name}"),
            Origin::Flag => f.write_str("flag"),
            Origin::Command => f.write_str("CONFIG SET"),
        }
    }
}

/// An invalid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// Its source.
    pub origin: Origin,
    /// The option, as typed.
    pub name: String,
    /// Why it is invalid.
    pub reason: String,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.origin, self.name, self.reason)
    }
}

impl From<BadLine> for Invalid {
    fn from((line, reason): BadLine) -> Invalid {
        Invalid {
            origin: Origin::File(line.path, line.number),
            name: line.name,
            reason,
        }
    }
}

/// A value for every option.
#[derive(Debug, Clone)]
pub struct Values {
    /// In the order of [`SETTINGS`].
    values: Vec<(String, Origin)>,
    /// `maxmemory-clients`, if it is given as a percentage of `maxmemory`.
    client_percent: Option<u64>,
    /// The settings of Redis that were given and have no value among the options.
    others: BTreeMap<String, String>,
    /// The users of the configuration file.
    pub users: ConfigUsers,
    /// Patterns of the configuration file and of those that it includes.
    pub files: Vec<String>,
    /// Where Redis keeps its data, if the configuration file is one of Redis.
    pub redis_files: Option<RedisFiles>,
    /// Messages about settings without effect.
    pub notes: Notes,
}

impl Default for Values {
    fn default() -> Self {
        let default = |setting: &Setting| {
            let value = setting.check(setting.default);
            let value = value.unwrap_or_else(|_| setting.default.to_owned());
            (value, Origin::Default)
        };
        Values {
            values: SETTINGS.iter().map(default).collect(),
            client_percent: None,
            others: BTreeMap::new(),
            users: ConfigUsers::default(),
            redis_files: None,
            files: Vec::new(),
            notes: Notes::default(),
        }
    }
}

impl Values {
    /// The value of an option; empty if there is no such option.
    pub fn get(&self, name: &str) -> &str {
        table::find(name).map_or("", |(index, _)| &self.values[index].0)
    }

    /// The value of an option that is a number; 0 if it is negative or empty.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).parse().unwrap_or_default()
    }

    /// Whether the value has another source than the default.
    pub fn is_given(&self, name: &str) -> bool {
        table::find(name).is_some_and(|(index, _)| self.values[index].1 != Origin::Default)
    }

    /// Whether `CONFIG SET` is the source of the value.
    pub fn is_set_by_command(&self, name: &str) -> bool {
        table::find(name).is_some_and(|(index, _)| self.values[index].1 == Origin::Command)
    }

    /// Every option with its value and the source of the value.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Setting, &str, &Origin)> {
        SETTINGS
            .iter()
            .zip(&self.values)
            .map(|(setting, (value, origin))| (setting, value.as_str(), origin))
    }

    /// The users of the configuration file, and how new users begin.
    pub fn config_users(&self) -> ConfigUsers {
        ConfigUsers {
            has_all_channels: self.get("acl-pubsub-default") == "allchannels",
            ..self.users.clone()
        }
    }

    /// What `CONFIG GET` returns: the options, then the settings of Redis that are accepted.
    pub fn reported(&self) -> Vec<(&'static str, &str)> {
        let appendfsync = match self.get("sync") {
            "1s" => "everysec",
            "never" => "no",
            always => always,
        };
        let own = self.iter().map(|(setting, value, _)| (setting.name, value));
        let synonyms = redis::SYNONYMS.map(|(name, option)| (name, self.get(option)));
        let unused = unused::all().filter(|it| table::find(it.name).is_none());
        let unused = unused.map(|it| match it.name {
            "appendfsync" => (it.name, appendfsync),
            name => (name, it.default),
        });
        let limits = (redis::OUTPUT_LIMIT, redis::OUTPUT_LIMIT_DEFAULT);
        let all = own.chain(synonyms).chain(unused).chain([limits]);
        let given = |(name, value)| (name, self.others.get(name).map_or(value, String::as_str));
        all.map(given).collect()
    }

    /// Sets one option. The file and `CONFIG SET` may have [settings of Redis](redis) as well.
    ///
    /// # Errors
    /// The option is unknown, it cannot be set from this source, or the value is invalid.
    pub fn set(&mut self, name: &str, text: &str, origin: Origin) -> Result<(), Invalid> {
        let set = self.set_redis(name, text, &origin);
        let set = set.unwrap_or_else(|| self.set_option(name, text, &origin));
        set.map_err(|reason| Invalid {
            origin,
            name: name.to_owned(),
            reason,
        })
    }

    fn set_option(&mut self, name: &str, text: &str, origin: &Origin) -> Result<(), String> {
        if let Some(file) =
            table::secret_file(name).filter(|_| *origin != Origin::Command && !text.is_empty())
        {
            return Err(format!("secrets are read from files: use {file}"));
        }
        let Some((index, setting)) = table::find(name) else {
            return Err(
                match spelling::nearest(name.as_bytes(), settable().map(|it| it.name)) {
                    Some(meant) => format!("unknown option; did you mean {meant}?"),
                    None => "unknown option; marline --help lists all options".to_owned(),
                },
            );
        };
        let is_settable = match setting.mutability {
            Mutability::Runtime | Mutability::Shared => true,
            Mutability::Startup => *origin != Origin::Command,
            Mutability::Fixed => false,
        };
        if !is_settable {
            return Err("can't set immutable config".to_owned());
        }
        let percent = text
            .strip_suffix('%')
            .and_then(|digits| digits.parse().ok());
        let percent = percent.filter(|&percent| setting.name == CLIENT_MEMORY && percent <= 100);
        let value = setting.check(if percent.is_some() { "0" } else { text })?;
        self.values[index] = (value, origin.clone());
        if setting.name == CLIENT_MEMORY {
            self.client_percent = percent;
        }
        self.apply_percentage();
        Ok(())
    }

    /// Adds a note for each value of the file that a flag or a variable has replaced by another one.
    fn note_overridden(&mut self, of_file: &[(String, Origin)]) {
        for (index, (earlier, line)) in of_file.iter().enumerate() {
            let (name, (value, origin)) = (SETTINGS[index].name, &self.values[index]);
            let winner = match origin {
                _ if value == earlier || !matches!(line, Origin::File(..)) => continue,
                Origin::Environment(variable) => format!("the variable {variable}"),
                Origin::Flag => format!("the flag --{name}"),
                Origin::Default | Origin::File(..) | Origin::Command => continue,
            };
            let note = format!("ignored, because {winner} takes precedence");
            self.notes.add(&line.to_string(), name, Level::Warn, &note);
        }
    }

    /// Applies [`DEFAULT_DATA`].
    ///
    /// # Errors
    /// The path is invalid. Or that directory `has_data`, and the file or a variable names another one: the node would
    /// either abandon its data, or write to a disk that the operator has not chosen.
    pub fn set_default_data(&mut self, directory: &str, has_data: bool) -> Result<(), Invalid> {
        let Some((index, _)) = table::find("data") else {
            return Ok(());
        };
        match &self.values[index] {
            (_, Origin::Default) => self.set("data", directory, Origin::Flag),
            (path, origin @ (Origin::File(..) | Origin::Environment(_))) if has_data => {
                Err(Invalid {
                    origin: origin.clone(),
                    name: "data".to_owned(),
                    reason: format!(
                        "{directory} holds the data of this node: to keep them there, remove this setting; \
                         to use {path}, stop the node and move all files out of {directory}"
                    ),
                })
            }
            _ => Ok(()),
        }
    }

    /// Computes `maxmemory-clients` from the current `maxmemory`.
    fn apply_percentage(&mut self) {
        if let (Some(percent), Some((index, _))) = (self.client_percent, table::find(CLIENT_MEMORY))
        {
            let memory = table::parse_bytes(self.get("maxmemory")).unwrap_or(0);
            self.values[index].0 = (memory / 100 * percent).to_string();
        }
    }

    /// Adds a note if a percentage disables `maxmemory-clients`. It is called after the last change.
    pub fn note_percentage(&mut self) {
        if let (Some(1..), Some((index, _))) = (self.client_percent, table::find(CLIENT_MEMORY))
            && self.get("maxmemory") == "0"
        {
            let text = "clients have no limit, because it is a percentage and maxmemory is 0";
            let source = self.values[index].1.to_string();
            self.notes.add(&source, CLIENT_MEMORY, Level::Warn, text);
        }
    }

    /// Applies a setting of Redis; `None` if it is none, or if the source has no such settings.
    fn set_redis(&mut self, name: &str, text: &str, origin: &Origin) -> Option<Result<(), String>> {
        let source = match origin {
            Origin::File(path, _) => path.clone(),
            Origin::Command => origin.to_string(),
            Origin::Default | Origin::Environment(_) | Origin::Flag => return None,
        };
        let name = &redis::current_name(name);
        Some(redis::translate(name, text)?.and_then(|effect| {
            if let Some(reason) = self
                .shortfall(name, text)
                .filter(|_| *origin == Origin::Command)
            {
                return Err(reason.to_owned());
            }
            if *origin == Origin::Command {
                redis::check_unused(name, text)?;
            }
            for (option, value) in effect.options {
                self.set_option(option, &value, origin)?;
            }
            if let Some((index, setting)) = table::find(name).filter(|_| redis::is_reported(name)) {
                self.values[index] = (setting.check(text)?, origin.clone());
            } else if name == redis::OUTPUT_LIMIT {
                let before = self
                    .others
                    .get(name)
                    .map_or(redis::OUTPUT_LIMIT_DEFAULT, String::as_str);
                self.others
                    .insert(name.clone(), redis::with_output_limits(before, text));
            } else if unused::find(name).is_some() {
                self.others
                    .insert(name.clone(), redis::normal_form(name, text));
            }
            if let Some((level, note)) = effect.note {
                self.notes.add(&source, name, level, &note);
            }
            Ok(())
        }))
    }

    /// Why the node is less durable than a setting of Redis demands, if it is.
    fn shortfall(&self, name: &str, text: &str) -> Option<&'static str> {
        redis::shortfall(name, text, self.get("data"), self.get("sync"))
    }

    /// Checks that the node is as durable as these lines of its file demand.
    fn check_durability(&mut self, lines: &[Line]) -> Result<(), BadLine> {
        for (at, line) in lines.iter().enumerate() {
            let Some(reason) = self.shortfall(&line.name, &line.value) else {
                continue;
            };
            let is_replaced = lines[at + 1..].iter().any(|it| it.name == line.name);
            if is_replaced {
                continue;
            }
            // Redis's defaults are in files whose author has never chosen them, unlike `data` and `sync`.
            let is_chosen = !redis::is_default(&line.name, &line.value)
                || line.name == "appendfsync" && self.get("appendonly") == "yes";
            if is_chosen {
                return Err(line.error(&format!("{reason}; remove one of the two")));
            }
            self.notes.add(&line.path, &line.name, Level::Warn, reason);
        }
        Ok(())
    }

    /// Checks that a file which accepts clients without a password on a loopback address does not come to accept those
    /// of other hosts. The container image sets `bind` by a variable.
    fn check_open_address(&self, lines: &[Line]) -> Result<(), BadLine> {
        let origin = |name| table::find(name).map(|(index, _)| &self.values[index].1);
        let is_open_by_file =
            self.get("insecure") == "yes" && matches!(origin("insecure"), Some(Origin::File(..)));
        let line = lines.iter().rfind(|line| line.name == "bind");
        let (Some(line), Some(Origin::Environment(variable))) = (line, origin("bind")) else {
            return Ok(());
        };
        let bind = self.get("bind");
        if is_open_by_file && redis_file::is_local(&line.value) && !redis_file::is_local(bind) {
            return Err(line.error(&format!(
                "{variable} replaces this address by {bind}, where other hosts would need no password; use --bind"
            )));
        }
        Ok(())
    }

    /// The value of a setting of Redis that has none among the options, if it was given.
    pub(super) fn other(&self, name: &str) -> Option<&str> {
        self.others.get(name).map(String::as_str)
    }

    /// Takes from `changed` what the catalog does not store: the settings of Redis as `CONFIG GET` reports them, and
    /// the notes.
    pub fn take_unstored(&mut self, changed: Values) {
        self.others = changed.others;
        self.notes = changed.notes;
    }

    /// Sets the options of a configuration file without `include` lines: `path` is its name, `text` its content.
    ///
    /// # Errors
    /// The first invalid line.
    pub fn set_from_file(&mut self, path: &str, text: &str) -> Result<(), Invalid> {
        let read = |path: &str| Err(format!("{path} cannot be included here"));
        self.set_lines(path, text, &read).map(drop)
    }

    /// Sets the options of a configuration file, and returns its lines.
    fn set_lines(
        &mut self,
        path: &str,
        text: &str,
        read: ReadFile<'_>,
    ) -> Result<Vec<Line>, Invalid> {
        let Parsed { lines, files } = file::parse(path, text, read, &mut self.notes)?;
        self.files = files;
        if redis_file::is_of_redis(path, &lines) {
            self.redis_files = Some(RedisFiles::of(path, &lines));
            // Redis refuses HTTP, so its users rely on that if a web application can be made to request any URL.
            self.set("http-api", "no", Origin::Default)?;
        }
        let (lines, users) = redis_file::rewrite(lines, &mut self.notes)?;
        self.users = users;
        for line in &lines {
            let origin = Origin::File(line.path.clone(), line.number);
            self.set(&line.name, &line.value, origin)?;
        }
        Ok(lines)
    }

    /// Sets the options of the environment; `read` reads the file that a `MARLINE_*_FILE` variable names.
    ///
    /// # Errors
    /// The first invalid or unknown variable. A misspelt one may have been meant to set a password or a keyring.
    pub fn set_from_environment(
        &mut self,
        variables: &[(String, String)],
        read: impl Fn(&str) -> Result<String, String>,
    ) -> Result<(), Invalid> {
        let mut with_old_names = Vec::new();
        for (variable, text) in variables {
            let origin = Origin::Environment(variable.clone());
            let invalid = |name: &str, reason: String| Invalid {
                origin: origin.clone(),
                name: name.to_owned(),
                reason,
            };
            let name = environment::option_name(variable).unwrap_or_default();
            let is_option = |name: &str| table::find(name).is_some();
            // The names of some options end in "-file" themselves.
            let (name, is_file) = match name.strip_suffix("-file") {
                Some(option) if !is_option(&name) => (option.to_owned(), true),
                _ => (name, false),
            };
            // A secret gets an error that names the option to use instead.
            let is_for_node = is_option(&name) || table::secret_file(&name).is_some();
            if !is_for_node && environment::is_unknown(variable, text, variables) {
                let hint = match environment::suggestion(variable) {
                    Some(meant) => format!("did you mean {meant}?"),
                    None => "remove it from the environment; marline --help lists all options"
                        .to_owned(),
                };
                return Err(invalid("unknown variable", hint));
            }
            if !is_for_node || is_service_link(variable, text) {
                continue;
            }
            if text.contains(char::REPLACEMENT_CHARACTER) {
                return Err(invalid(&name, "the value is not UTF-8".to_owned()));
            }
            let content = match is_file {
                true => read(text).map_err(|reason| invalid(&name, reason))?,
                false => text.clone(),
            };
            let value = content.split(['\r', '\n']).next().unwrap_or("");
            match renamed::option(&name) {
                Some(_) => with_old_names.push((name, value.to_owned(), origin)),
                None => self.set(&name, value, origin)?,
            }
        }
        // The variable with the current name has precedence, unless it is empty.
        for (name, value, origin) in with_old_names {
            let current = table::find(&name).map(|(index, _)| &self.values[index]);
            if !matches!(current, Some((value, Origin::Environment(_))) if !value.is_empty()) {
                self.set(&name, &value, origin)?;
            }
        }
        // A template with an unset parameter gives an empty variable, which takes precedence over the file.
        for (setting, value, origin) in self.iter() {
            let is_empty_variable =
                matches!(origin, Origin::Environment(_)) && value.trim().is_empty();
            if is_empty_variable && PROTECTIONS.contains(&setting.name) {
                let reason = "the value is empty, which would remove this protection: set the variable, or unset it";
                return Err(Invalid {
                    origin: origin.clone(),
                    name: setting.name.to_owned(),
                    reason: reason.to_owned(),
                });
            }
        }
        Ok(())
    }
}

/// Why a command line is invalid. A secret on it is visible to all users of the machine.
pub fn flag_error(error: &getopts::Fail) -> String {
    let name = match error {
        getopts::Fail::UnrecognizedOption(name) => name,
        error => return error.to_string(),
    };
    match table::secret_file(name) {
        None => error.to_string(),
        Some(file) => format!(
            "--{name}: every user of this machine can read secrets on the command line; use --{file} FILE"
        ),
    }
}

/// The options that can be given on the command line.
fn settable() -> impl Iterator<Item = &'static Setting> {
    SETTINGS
        .iter()
        .filter(|setting| setting.mutability != Mutability::Fixed)
}

/// The flags of the command line.
pub fn flags() -> getopts::Options {
    let mut flags = getopts::Options::new();
    for setting in settable() {
        let help = match setting.default {
            "" => setting.help.to_owned(),
            default => format!("{} (default {default})", setting.help),
        };
        match setting.value_type {
            ValueType::YesNo => flags.optflagopt("", setting.name, &help, "yes|no"),
            _ => flags.optopt("", setting.name, &help, "VALUE"),
        };
    }
    flags
        .optopt(
            "",
            "config",
            "configuration file: `name value` lines",
            "FILE",
        )
        .optopt(
            "",
            DEFAULT_DATA,
            "data directory unless data is set; once it holds data, it takes precedence over the file",
            "DIR",
        )
        .optflag(
            "",
            SKIP_REDIS_FILES,
            "start a new node although the dump or the append-only files of its redis.conf have keys",
        )
        .optflag(
            "",
            "print-config",
            "print all options with their values and sources, and exit",
        )
        .optflag("", "check-config", "validate the configuration, and exit")
        .optflag("h", "help", "print this help, and exit")
        .optflag("V", "version", "print the version, and exit");
    flags
}

/// Sets the options that are not given from the [variables without a prefix](generic).
fn set_from_generic(values: &mut Values, variables: &[(String, String)]) -> Result<(), Invalid> {
    for (variable, option, value) in generic::of_node(variables, |name| values.is_given(name)) {
        values.set(option, &value, Origin::Environment(variable.to_owned()))?;
        let note = format!("taken as --{option} {value}");
        values
            .notes
            .add("environment", variable, Level::Info, &note);
    }
    Ok(())
}

/// Collects all values: defaults, then the file, then the environment, then the flags.
///
/// # Errors
/// The first invalid value, or a file that cannot be read.
pub fn gather(
    matches: &getopts::Matches,
    variables: &[(String, String)],
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<Values, Invalid> {
    let (mut values, mut lines) = (Values::default(), Vec::new());
    let variable = variables.iter().find(|(name, _)| name == "MARLINE_CONFIG");
    let variable = variable.map(|(name, path)| (path.clone(), Origin::Environment(name.clone())));
    let flag = matches.opt_str("config").map(|path| (path, Origin::Flag));
    if let Some((path, origin)) = flag.or(variable) {
        let text = read(&path).map_err(|reason| Invalid {
            origin,
            name: "config".to_owned(),
            reason,
        })?;
        lines = values.set_lines(&path, &text, &read)?;
    }
    let of_file = values.values.clone();
    values.set_from_environment(variables, read)?;
    for setting in settable().filter(|setting| matches.opt_present(setting.name)) {
        let given = matches.opt_str(setting.name);
        let given = given.unwrap_or_else(|| "yes".to_owned());
        values.set(setting.name, &given, Origin::Flag)?;
    }
    set_from_generic(&mut values, variables)?;
    values.note_overridden(&of_file);
    values.check_durability(&lines)?;
    values.check_open_address(&lines)?;
    values.note_percentage();
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(
        args: &[&str],
        variables: &[(&str, &str)],
        file: &'static str,
    ) -> Result<Values, Invalid> {
        let matches = flags().parse(args).expect("flags parse");
        let variables: Vec<_> = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        gather(&matches, &variables, |_| Ok(file.to_owned()))
    }

    #[test]
    fn flags_override_environment_file_and_defaults() {
        let file = "port 1\nshards 2 \n# comment\n\nmaxclients \"3\"\n";
        let args = ["--config", "f", "--port", "4", "--insecure"];
        let values = gathered(
            &args,
            &[("MARLINE_PORT", "5"), ("MARLINE_SHARDS", "6")],
            file,
        )
        .unwrap();
        let origin = |name: &str| {
            values
                .iter()
                .find(|(setting, ..)| setting.name == name)
                .map(|(_, _, origin)| origin.to_string())
        };
        assert_eq!(
            (values.get("port"), origin("port").unwrap().as_str()),
            ("4", "flag")
        );
        assert_eq!(
            (values.get("shards"), origin("shards").unwrap().as_str()),
            ("6", "environment MARLINE_SHARDS")
        );
        assert_eq!(
            (
                values.get("maxclients"),
                origin("maxclients").unwrap().as_str()
            ),
            ("3", "f:5")
        );
        assert_eq!(
            (values.get("timeout"), origin("timeout").unwrap().as_str()),
            ("0", "default")
        );
        assert_eq!(values.get("insecure"), "yes");
    }

    #[test]
    fn invalid_values_are_reported_with_their_source() {
        let bad = |args: &[&str], variables: &[(&str, &str)], file| {
            gathered(args, variables, file).unwrap_err().to_string()
        };
        assert_eq!(
            bad(&["--config", "f"], &[], "port 8001\nbogus 1\n"),
            "f:2: bogus: unknown option; marline --help lists all options"
        );
        assert_eq!(
            bad(&[], &[("MARLINE_PORT", "70000")], ""),
            "environment MARLINE_PORT: port: argument must be between 0 and 65535 inclusive"
        );
        assert_eq!(
            bad(&[], &[("MARLINE_PASSWORD", "canary")], ""),
            "environment MARLINE_PASSWORD: password: secrets are read from files: use password-file"
        );
        assert_eq!(
            bad(&["--config", "f"], &[], "password canary\n"),
            "f:1: password: secrets are read from files: use password-file"
        );
        assert_eq!(
            bad(&[], &[("MARLINE_REQUIREPASS", "canary")], ""),
            "environment MARLINE_REQUIREPASS: requirepass: secrets are read from files: use password-file"
        );
        assert_eq!(
            bad(&["--port", "x"], &[], ""),
            "flag: port: argument couldn't be parsed into an integer"
        );
    }

    #[test]
    fn the_variables_of_kubernetes_services_change_no_option() {
        let variables = [
            ("MARLINE_PORT", "tcp://10.96.0.7:8001"),
            ("MARLINE_PORT_8001_TCP", "tcp://10.96.0.7:8001"),
            ("MARLINE_PORT_8001_TCP_ADDR", "10.96.0.7"),
            ("MARLINE_SERVICE_HOST", "10.96.0.7"),
            ("MARLINE_SERVICE_PORT_CLIENT", "8001"),
            ("MARLINE_HTTP_PORT", "tcp://[fd00::7]:8101"),
            ("MARLINE_PEER_PORT", "udp://10.96.0.8:9001"),
        ];
        let values = gathered(&["--config", "f"], &variables, "port 7000").unwrap();
        let ports = ["port", "http-port", "peer-port"].map(|name| values.get(name));
        assert_eq!(ports, ["7000", "", ""]);
        assert!(variables.iter().all(|it| is_service_link(it.0, it.1)));
        assert!(gathered(&[], &[("MARLINE_PORT", "10.96.0.7:8001")], "").is_err());
    }

    #[test]
    fn file_variables_are_read_from_their_file() {
        let values = gathered(&[], &[("MARLINE_PORT_FILE", "/run/port")], "9000\nrest\n").unwrap();
        assert_eq!(values.get("port"), "9000");
        let variable = ("MARLINE_CLUSTER_SECRET_FILE", "/run/secret");
        let values = gathered(&[], &[variable], "not read").unwrap();
        assert_eq!(values.get("cluster-secret-file"), "/run/secret");
    }

    #[test]
    fn listening_on_a_reachable_address_requires_insecure() {
        let read = |args: &[&str]| super::super::Options::read(&gathered(args, &[], "").unwrap());
        assert_eq!(read(&["--bind", "0.0.0.0"]).unwrap_err().0, "bind");
        assert!(read(&["--bind", "0.0.0.0", "--insecure"]).is_ok());
        assert!(read(&["--bind", "::1"]).is_ok());
        assert!(
            read(&["--bind", "localhost"]).is_ok(),
            "resolved at the start"
        );
    }
}
