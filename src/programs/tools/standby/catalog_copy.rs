//! Gives the standby the users, the settings and the SQL tables of its source, with the commands of an administrator.
//!
//! It copies what is in effect, also users and options from the files of the source. The standby keeps the user of the
//! service, the users of its own files, the settings that describe its site, and its other tables.

use std::time::{Duration, Instant};

use crate::access::revoked::REVOKE;
use crate::access::user::DEFAULT;
use crate::catalog::standby::SITE_SETTINGS;
use crate::catalog::{Entries, settings};
use crate::script::library::table_code;
use crate::tools::Tool;
use crate::tools::failure::Failure;
use crate::tools::output::print_error;
use crate::tools::transfer::link::Link;
use crate::wire::decode::Value;

/// How often the source is read between two rounds.
const SOURCE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the standby is read while the source does not change, and how soon a rejected command is repeated.
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
/// Begins the problem in the record while the copy is incomplete. A promotion recognizes it there.
pub(super) const INCOMPLETE: &str = "its users, settings or tables may be outdated";
/// A flag without effect, which the rule `reset` adds.
const SANITIZE: &str = "sanitize-payload";
/// Removes the passwords and the permissions of a user, but adds no flag.
const RESETS: &str = "resetpass resetkeys resetchannels nocommands clearselectors";

/// The entries of one cluster. A kind is `None` if the user of the service may not read it.
#[derive(PartialEq, Eq)]
struct Listing {
    users: Option<Entries>,
    settings: Option<Entries>,
    tables: Option<Entries>,
}

/// A command that changes one entry of the standby.
struct Change {
    entry: String,
    words: Vec<String>,
}

/// The copy of one attempt.
pub(super) struct CatalogCopy {
    /// The users with which the services log in to the standby. A change would lock them out.
    logins: [String; 2],
    /// The source and the standby after the last complete copy. Entries that the standby keeps differ for good.
    copied: Option<(Listing, Listing)>,
    source_read_at: Option<Instant>,
    standby_read_at: Option<Instant>,
    problems: Vec<String>,
}

impl CatalogCopy {
    pub(super) fn new(logins: [String; 2]) -> CatalogCopy {
        CatalogCopy {
            logins,
            copied: None,
            source_read_at: None,
            standby_read_at: None,
            problems: Vec::new(),
        }
    }

    /// Why the last copy was incomplete.
    pub(super) fn problem(&self) -> Option<String> {
        let causes = self.problems.join("; ");
        (!causes.is_empty()).then(|| format!("{INCOMPLETE}: {causes}"))
    }

    /// Copies the changes. A command that a cluster rejects is only a [problem](Self::problem): the keys are still
    /// copied. `before_writing` is called between the reads and the first change.
    pub(super) fn update(
        &mut self,
        source: &mut Link<'_>,
        standby: &mut Link<'_>,
        ends_round: bool,
        before_writing: &dyn Fn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let is_older = |time: Option<Instant>, age| time.is_none_or(|it| it.elapsed() >= age);
        let is_standby_due = is_older(self.standby_read_at, STANDBY_INTERVAL);
        let is_source_due = ends_round || is_older(self.source_read_at, SOURCE_INTERVAL);
        // Each rejected command is a line in the log of its node.
        let is_resting = !self.problems.is_empty() && !is_standby_due;
        if !is_source_due || is_resting {
            return Ok(());
        }
        let mut problems = Vec::new();
        let wanted = Listing::read(source, "source", &mut problems)?;
        self.source_read_at = Some(Instant::now());
        let is_source_unchanged = self.copied.as_ref().is_some_and(|it| it.0 == wanted);
        if is_source_unchanged && !is_standby_due {
            return Ok(());
        }
        let mut found = Listing::read(standby, "standby", &mut problems)?;
        self.standby_read_at = Some(Instant::now());
        let is_standby_unchanged = self.copied.as_ref().is_some_and(|it| it.1 == found);
        let changes = match is_source_unchanged && is_standby_unchanged {
            true => Vec::new(),
            false => self.changes(&wanted, &found),
        };
        let mut is_complete = true;
        if !changes.is_empty() {
            before_writing()?;
            for change in &changes {
                if let Some(problem) = change.apply(standby)? {
                    problems.push(problem);
                    is_complete = false;
                }
            }
            found = Listing::read(standby, "standby", &mut Vec::new())?;
        }
        for problem in problems.iter().filter(|it| !self.problems.contains(it)) {
            print_error(Tool::Standby, problem);
        }
        self.problems = problems;
        self.copied = is_complete.then_some((wanted, found));
        Ok(())
    }

    fn changes(&self, wanted: &Listing, found: &Listing) -> Vec<Change> {
        let mut changes = Vec::new();
        if let (Some(wanted), Some(found)) = (&wanted.users, &found.users) {
            let is_copied = |name: &&String| !self.logins.contains(name);
            for name in found.keys().filter(is_copied) {
                if !wanted.contains_key(name) {
                    changes.push(Change::new("user", name, ["ACL", "DELUSER", name]));
                }
            }
            for name in wanted.keys().filter(is_copied) {
                changes.extend(user_change(name, &wanted[name], found.get(name)));
            }
        }
        if let (Some(wanted), Some(found)) = (&wanted.settings, &found.settings) {
            for (name, value) in wanted {
                // A standby of another release may not have the setting.
                if found.get(name).is_some_and(|it| it != value) {
                    changes.push(Change::new("setting", name, ["CONFIG", "SET", name, value]));
                }
            }
        }
        if let (Some(wanted), Some(found)) = (&wanted.tables, &found.tables) {
            for (name, definition) in wanted {
                if found.get(name) != Some(definition) {
                    let code = table_code(name, definition);
                    changes.push(Change::new(
                        "table",
                        name,
                        ["FUNCTION", "LOAD", "REPLACE", &code],
                    ));
                }
            }
        }
        changes
    }
}

/// The command that gives a user the rules `wanted`, unless it has them.
fn user_change(name: &str, wanted: &str, found: Option<&String>) -> Option<Change> {
    let found = found.map_or("", String::as_str);
    let has = |rules: &str, rule: &str| rules.split(' ').any(|it| it == rule);
    let is_open = |rules: &str| has(rules, "on") && has(rules, "nopass");
    // A source may need no password because only its own machine reaches it. That must not open the standby.
    if name == DEFAULT && is_open(wanted) && !is_open(found) {
        return None;
    }
    let has_effect = |rule: &&str| !rule.ends_with(SANITIZE);
    if (wanted.split(' ').filter(has_effect)).eq(found.split(' ').filter(has_effect)) {
        return None;
    }
    // No other rule removes the revocations of tokens.
    let has_revocations = found.split(' ').any(|it| it.starts_with(REVOKE));
    let reset = has_revocations.then_some("reset");
    let rules = reset
        .into_iter()
        .chain(RESETS.split(' '))
        .chain(wanted.split(' '));
    Some(Change::new(
        "user",
        name,
        ["ACL", "SETUSER", name].into_iter().chain(rules),
    ))
}

impl Change {
    fn new<'w>(kind: &str, name: &str, words: impl IntoIterator<Item = &'w str>) -> Change {
        Change {
            entry: format!("{kind} {name}"),
            words: words.into_iter().map(str::to_owned).collect(),
        }
    }

    /// Returns the problem if the standby rejects it.
    fn apply(&self, standby: &mut Link<'_>) -> Result<Option<String>, Failure> {
        let words: Vec<&[u8]> = self.words.iter().map(String::as_bytes).collect();
        let entry = &self.entry;
        let Value::Error(error) = standby.call(0, &words)? else {
            let verb = if self.words[1] == "DELUSER" {
                "deleted"
            } else {
                "copied"
            };
            print_error(Tool::Standby, &format!("{verb} the {entry}"));
            return Ok(None);
        };
        let error = String::from_utf8_lossy(&error);
        if error.contains("is defined in a file") {
            print_error(
                Tool::Standby,
                &format!("kept the {entry}, which a file of the standby defines"),
            );
            return Ok(None);
        }
        Ok(Some(format!("the {entry} is not copied: {error}")))
    }
}

impl Listing {
    /// Adds the reasons for unread users and settings to `problems`. `role`: that of the cluster.
    fn read(
        link: &mut Link<'_>,
        role: &str,
        problems: &mut Vec<String>,
    ) -> Result<Listing, Failure> {
        let mut read = |kind: &str, command: &str| -> Result<_, Failure> {
            let texts = texts(link, command)?;
            if let Err(error) = &texts {
                problems.push(format!(
                    "the {kind} are not copied, because the {role} replies: {error}"
                ));
            }
            Ok(texts.ok())
        };
        let users = read("users", "ACL LIST")?
            .map(|lines| lines.iter().filter_map(|it| user(it)).collect());
        let mut settings = read("settings", "CONFIG GET *")?.map(|texts| pairs(&texts));
        if let Some(all) = &mut settings {
            all.retain(|name, _| {
                settings::is_shared(name) && !SITE_SETTINGS.contains(&name.as_str())
            });
        }
        // 0.14.0 does not list them, and a missing permission is reported with the marks.
        let tables = texts(link, "REPL STANDBY TABLES")?
            .ok()
            .map(|texts| pairs(&texts));
        Ok(Listing {
            users,
            settings,
            tables,
        })
    }
}

/// The texts in the reply to a command, or its error.
fn texts(link: &mut Link<'_>, command: &str) -> Result<Result<Vec<String>, String>, Failure> {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    let text = |item: &Value| item.text().unwrap_or_default().to_owned();
    Ok(match link.call(0, &words)? {
        Value::Array(items) => Ok(items.iter().map(text).collect()),
        Value::Error(error) => Err(String::from_utf8_lossy(&error).into_owned()),
        _ => Err(format!("{command} has another format")),
    })
}

/// The name and the rules in a line of `ACL LIST`.
fn user(line: &str) -> Option<(String, String)> {
    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
    Some((name.to_owned(), rules.to_owned()))
}

fn pairs(texts: &[String]) -> Entries {
    let pairs = texts.as_chunks().0.iter();
    pairs
        .map(|[name, value]| (name.clone(), value.clone()))
        .collect()
}
