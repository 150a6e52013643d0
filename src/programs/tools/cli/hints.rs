//! Completion, syntax hints and `help` for the commands in the shell.
//!
//! A command has a name of one or two words (`config get`), a syntax and a summary. The hint after the cursor is the
//! syntax without the arguments that are already typed.

use std::borrow::Cow;

use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

use crate::command::rows::ROWS;
use crate::compact::CompactSort;

/// Name, syntax and summary of the commands that the shell has and the node does not.
const SHELL_COMMANDS: [(&str, &str, &str); 2] = [
    ("exit", "", "Ends the shell"),
    ("clear", "", "Clears the screen"),
];

/// One command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    /// In lower case.
    pub(super) name: String,
    /// The arguments, without the name.
    pub(super) syntax: &'static str,
    pub(super) summary: &'static str,
}

/// All commands in the order of their names.
#[derive(Debug)]
pub(super) struct Hints {
    entries: Vec<Entry>,
}

impl Hints {
    /// The commands of the node and of the shell.
    pub(super) fn new() -> Hints {
        let rows = ROWS.iter().filter(|row| !row.is_container());
        let rows = rows.map(|row| (row.typed_name(), row.syntax, row.summary));
        let shell =
            SHELL_COMMANDS.map(|(name, syntax, summary)| (name.to_owned(), syntax, summary));
        Hints::of(rows.chain(shell))
    }

    fn of(commands: impl Iterator<Item = (String, &'static str, &'static str)>) -> Hints {
        let entries = commands.map(|(name, syntax, summary)| Entry {
            name: name.to_ascii_lowercase(),
            syntax,
            summary,
        });
        let mut entries: Vec<Entry> = entries.collect();
        entries.compact_sort_by(|a, b| a.name.cmp(&b.name));
        Hints { entries }
    }

    /// Returns the command that `words` begin with, and the number of words in its name.
    pub(super) fn find(&self, words: &[&str]) -> Option<(&Entry, usize)> {
        [2, 1].into_iter().find_map(|count| {
            let name = words.get(..count)?.join(" ").to_ascii_lowercase();
            let at = self
                .entries
                .binary_search_by(|entry| entry.name.cmp(&name))
                .ok()?;
            Some((&self.entries[at], count))
        })
    }

    /// Returns the names that begin with `typed`, in upper case if that begins with an upper-case letter.
    fn completions(&self, typed: &str) -> Vec<String> {
        let upper = typed.starts_with(|c: char| c.is_ascii_uppercase());
        let start = typed.to_ascii_lowercase();
        self.entries
            .iter()
            .filter(|entry| entry.name.starts_with(&start))
            .map(|entry| match upper {
                true => entry.name.to_ascii_uppercase(),
                false => entry.name.clone(),
            })
            .collect()
    }

    /// Returns the syntax of the arguments that are missing after `line`.
    fn rest(&self, line: &str) -> Option<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (entry, taken) = self.find(&words)?;
        let begun = !line.ends_with(char::is_whitespace);
        let given = words.len() - taken;
        if begun && given > 0 {
            return None;
        }
        let rest = syntax_words(entry.syntax)
            .into_iter()
            .enumerate()
            .skip_while(|(at, word)| *at < given && !word.starts_with('[') && *word != "...")
            .map(|(_, word)| word)
            .collect::<Vec<_>>()
            .join(" ");
        let blank = if begun { " " } else { "" };
        (!rest.is_empty()).then(|| format!("{blank}{rest}"))
    }
}

/// Splits a syntax at spaces outside of brackets.
fn syntax_words(syntax: &str) -> Vec<&str> {
    let (mut words, mut depth, mut from) = (Vec::new(), 0usize, 0);
    for (at, c) in syntax.char_indices() {
        match c {
            '[' | '<' | '(' => depth += 1,
            ']' | '>' | ')' => depth = depth.saturating_sub(1),
            ' ' if depth == 0 => {
                words.push(&syntax[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    words.push(&syntax[from..]);
    words.retain(|word| !word.is_empty());
    words
}

/// A hint that is displayed but never inserted: it contains placeholders.
#[derive(Debug)]
pub(super) struct SyntaxHint(String);

impl Hint for SyntaxHint {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for Hints {
    type Hint = SyntaxHint;

    fn hint(&self, line: &str, pos: usize, _: &Context<'_>) -> Option<SyntaxHint> {
        if pos < line.len() {
            return None;
        }
        self.rest(line).map(SyntaxHint)
    }
}

impl Completer for Hints {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = line[..pos].trim_start();
        let from = match typed.split_once(char::is_whitespace) {
            Some((name, topic)) if name.eq_ignore_ascii_case("help") => topic.trim_start(),
            _ => typed,
        };
        Ok((pos - from.len(), self.completions(from)))
    }
}

impl Highlighter for Hints {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Cow::Owned(format!("\x1b[90m{hint}\x1b[0m"))
    }
}

impl Validator for Hints {}

impl Helper for Hints {}

#[cfg(test)]
mod tests {
    use super::*;

    fn hints() -> Hints {
        Hints::of(
            [
                ("SET", "key value [NX | XX] [GET]", "Sets a key"),
                ("MGET", "key [key ...]", "Reads keys"),
                ("CONFIG GET", "pattern", "Reads options"),
                ("CONFIG", "subcommand", "Options"),
            ]
            .into_iter()
            .map(|(name, syntax, summary)| (name.to_owned(), syntax, summary)),
        )
    }

    #[test]
    fn the_hint_contains_the_missing_arguments() {
        let hints = hints();
        for (line, want) in [
            ("se", None),
            ("set", Some(" key value [NX | XX] [GET]")),
            ("SET ", Some("key value [NX | XX] [GET]")),
            ("set k", None),
            ("set k ", Some("value [NX | XX] [GET]")),
            ("set k v ", Some("[NX | XX] [GET]")),
            ("set k v nx ", Some("[NX | XX] [GET]")),
            ("mget a b c ", Some("[key ...]")),
            ("config get ", Some("pattern")),
            ("config ", Some("subcommand")),
            ("quit", None),
            ("", None),
        ] {
            assert_eq!(hints.rest(line).as_deref(), want, "{line:?}");
        }
    }

    #[test]
    fn names_are_completed_in_the_typed_case() {
        let hints = hints();
        assert_eq!(hints.completions("con"), ["config", "config get"]);
        assert_eq!(hints.completions("CONFIG G"), ["CONFIG GET"]);
        assert_eq!(hints.completions("x"), Vec::<String>::new());
        let (entry, words) = hints.find(&["Config", "GET"]).expect("known");
        assert_eq!((entry.summary, words), ("Reads options", 2));
    }
}
