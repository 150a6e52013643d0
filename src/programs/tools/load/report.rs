//! What `marline load` prints. Text from the file never reaches a terminal with control characters.

use std::io::{self, IsTerminal};

use indicatif::ProgressBar;

use super::columns::ColumnType;
use super::ids::Defect;
use super::plan::Plan;
use super::request::{KeyType, Request};
use super::rows::{Entry, Row};
use super::writer::{self, Fate};
use crate::config::shell;
use crate::tools::output::{counted, print_error_line, print_report};
use crate::wire::quote;

/// Rows that are reported on a terminal. A file or a pipe gets all of them.
const SHOWN_MAX: u64 = 20;
/// Commands that a dry run prints, and the characters of each.
const PREVIEWS_MAX: u64 = 3;
const PREVIEW_CHARS_MAX: usize = 400;

/// A text as one line without control characters.
pub(super) fn printable(text: &str) -> String {
    let mut line = Vec::new();
    quote::printable(text.as_bytes(), &mut line);
    String::from_utf8_lossy(&line).into_owned()
}

/// A word in a form that is the same for a shell and for an inline command, if there is one.
fn portable(word: &str) -> Option<String> {
    let is_plain = |it: char| it.is_alphanumeric() || "%+,-./:=@_".contains(it);
    let rest = word.strip_prefix("$.").unwrap_or(word);
    if word == "$" || !rest.is_empty() && rest.chars().all(is_plain) {
        return Some(word.to_owned());
    }
    let is_quotable = !word.contains('\'') && !word.ends_with('\\') && printable(word) == word;
    is_quotable.then(|| format!("'{word}'"))
}

/// A word of an inline command. `$`, `!` and backticks are escaped, because users also paste it into a shell.
pub(super) fn inline(word: &str) -> String {
    portable(word).unwrap_or_else(|| {
        let mut text = Vec::new();
        quote::double_quoted(word.as_bytes(), &mut text);
        let text = String::from_utf8_lossy(&text);
        text.replace('$', "\\$")
            .replace('`', "\\`")
            .replace('!', "\\x21")
    })
}

/// Whether a shell reads the [`inline`] form of a word as another word: it has no escapes such as `\x21` or `\n` in
/// double quotes.
pub(super) fn differs_in_shell(word: &str) -> bool {
    portable(word).is_none() && word.contains(|it: char| it == '!' || it.is_control())
}

/// A word of a shell command.
pub(super) fn for_shell(word: &str) -> String {
    portable(word).unwrap_or_else(|| shell::quoted(word.as_bytes()))
}

/// Counts the rows, and prints those that are not stored.
pub(super) struct Report<'r> {
    request: &'r Request,
    bar: ProgressBar,
    stored: u64,
    first_key: Option<String>,
    malformed: u64,
    without_id: u64,
    repeated: u64,
    existing: u64,
    rejected: u64,
    /// Rows that were reported, also if they were not shown.
    reported: u64,
    /// Their lines for stderr, which are written once for each batch.
    unwritten: Vec<String>,
    is_terminal: bool,
}

impl<'r> Report<'r> {
    pub(super) fn new(request: &'r Request, bar: &ProgressBar) -> Report<'r> {
        Report {
            request,
            bar: bar.clone(),
            stored: 0,
            first_key: None,
            malformed: 0,
            without_id: 0,
            repeated: 0,
            existing: 0,
            rejected: 0,
            reported: 0,
            unwritten: Vec::new(),
            is_terminal: io::stderr().is_terminal(),
        }
    }

    /// Prints a line to stdout, above the progress bar.
    pub(super) fn print(&self, line: &str) {
        self.bar.suspend(|| print_report(&(printable(line) + "\n")));
    }

    /// Prints a warning to stderr, above the progress bar.
    pub(super) fn warn(&self, message: &str) {
        let line = format!("marline load: warning: {}", printable(message));
        self.bar.suspend(|| print_error_line(line.as_bytes()));
    }

    /// Prints the layout of the file and the remarks on its columns. A dry run lists all columns.
    pub(super) fn describe(&self, plan: &Plan) {
        let (name, layout) = (&plan.source.name, plan.source.layout.describe());
        self.print(&format!(
            "{name} has {}: {layout}",
            counted(plan.rows, "row")
        ));
        for note in &plan.notes {
            self.print(&format!("  {note}"));
        }
        for column in &plan.columns {
            let (name, note) = (&column.name, &column.note);
            let type_name = match column.column_type {
                ColumnType::Text => "text",
                ColumnType::Boolean => "booleans",
                ColumnType::Number(_) => "numbers",
                ColumnType::Date(_) => "dates",
            };
            match column.column_type {
                _ if note.is_empty() && !self.request.is_dry_run => {}
                _ if note.is_empty() => self.print(&format!("  {name}: {type_name}")),
                ColumnType::Text => self.print(&format!("  {name}: {note}")),
                _ => self.print(&format!("  {name}: {type_name}; {note}")),
            }
        }
    }

    /// Counts a row. `fate`: `None` if it was not sent.
    pub(super) fn add(&mut self, entry: &Entry, fate: Option<Fate>) {
        let row = match &entry.row {
            Ok(row) => row,
            Err(Defect::Malformed(reason)) => {
                self.malformed += 1;
                return self.report(entry, reason);
            }
            Err(Defect::MissingId(reason)) => {
                self.without_id += 1;
                return self.report(entry, reason);
            }
        };
        let key = || inline(row.key());
        match (fate, entry.earlier_line) {
            (Some(Fate::Refused(_)), _) => self.rejected += 1,
            (Some(Fate::Rejected(text)), _) => {
                self.rejected += 1;
                self.report(
                    entry,
                    &format!("{}: {}", key(), String::from_utf8_lossy(&text)),
                );
            }
            (_, Some(line)) => {
                self.repeated += 1;
                let verb = if self.request.replaces {
                    "replaces"
                } else {
                    "repeats"
                };
                self.report(entry, &format!("{} {verb} the key of line {line}", key()));
            }
            (Some(Fate::Exists), None) => {
                self.existing += 1;
                match self.request.replaces {
                    true => self.add_stored(row),
                    false => self.report(entry, &format!("{} exists", key())),
                }
            }
            (Some(Fate::Stored) | None, None) => self.add_stored(row),
        }
    }

    fn add_stored(&mut self, row: &Row) {
        self.stored += 1;
        self.first_key.get_or_insert_with(|| inline(row.key()));
        if self.request.is_dry_run && self.stored <= PREVIEWS_MAX {
            let command = writer::with_command(self.request, row, |words| {
                let words = words.iter().map(|it| inline(&String::from_utf8_lossy(it)));
                words.collect::<Vec<_>>().join(" ")
            });
            let start: String = command.chars().take(PREVIEW_CHARS_MAX).collect();
            let more = if start.len() < command.len() {
                "…"
            } else {
                ""
            };
            self.print(&format!("Would send: {start}{more}"));
        }
    }

    fn report(&mut self, entry: &Entry, reason: &str) {
        self.reported += 1;
        if self.reported <= SHOWN_MAX || !self.is_terminal {
            let line = format!("line {}: {}", entry.line, printable(reason));
            self.unwritten.push(line);
        }
    }

    /// Prints the rows that were reported since the last call, and updates the progress bar.
    pub(super) fn flush(&mut self) {
        if !self.unwritten.is_empty() {
            let lines = std::mem::take(&mut self.unwritten).join("\n");
            self.bar.suspend(|| print_error_line(lines.as_bytes()));
        }
        let verb = if self.request.is_dry_run {
            "checked"
        } else {
            "stored"
        };
        self.bar
            .set_message(format!("{} {verb}", counted(self.stored, "row")));
    }

    /// Removes the progress bar, and prints the summary. Returns whether no row was skipped.
    pub(super) fn finish(&self) -> bool {
        self.bar.finish_and_clear();
        if self.is_terminal && self.reported > SHOWN_MAX {
            let more = self.reported - SHOWN_MAX;
            print_error_line(format!("and {more} more; 2> FILE saves all of them").as_bytes());
        }
        let Request {
            replaces,
            is_dry_run,
            ..
        } = *self.request;
        let (store, skip) = match is_dry_run {
            true => ("Would store", "Would skip"),
            false => ("Stored", "Skipped"),
        };
        let keys = match (self.request.key_type, self.stored) {
            (KeyType::Document, count) => counted(count, "document"),
            (KeyType::Hash, 1) => "1 hash".to_owned(),
            (KeyType::Hash, count) => format!("{count} hashes"),
        };
        let example = self
            .first_key
            .as_ref()
            .map(|key| format!(", such as {key}"));
        self.print(&format!("{store} {keys}{}.", example.unwrap_or_default()));
        if replaces && self.existing > 0 {
            self.print(&format!(
                "Would replace {}.",
                counted(self.existing, "existing key")
            ));
        }
        let unless_replaced = |count| if replaces { 0 } else { count };
        let skipped = [
            (self.malformed, "malformed"),
            (self.without_id, "without an id"),
            (unless_replaced(self.repeated), "with a repeated id"),
            (
                unless_replaced(self.existing),
                "with an existing key (--replace overwrites it)",
            ),
            (self.rejected, "rejected by the node"),
        ];
        let count: u64 = skipped.iter().map(|it| it.0).sum();
        if count > 0 {
            let parts = skipped.iter().filter(|it| it.0 > 0);
            let parts: Vec<String> = parts.map(|(count, why)| format!("{count} {why}")).collect();
            self.print(&format!(
                "{skip} {}: {}.",
                counted(count, "row"),
                parts.join(", ")
            ));
        }
        count == 0
    }
}
