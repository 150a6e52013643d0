//! The syntax of the configuration file: that of `redis.conf`, with comments at the ends of lines.
//!
//! ```text
//! # a comment
//! data /srv/my store        # a comment begins with a # after a blank
//! data "/srv/#1\tstore"     # in double quotes: \" \\ \n \r \t \b \a \xHH; in single quotes: \'
//! include conf.d/*.conf
//! ```
//!
//! A `#` with text directly after it begins no comment as the first word of a value or in a `user` line: passwords and
//! hashes begin with it.

use std::path::Path;

use log::Level;

use super::notes::Notes;
use super::table::{self, Mutability};

/// Maximum depth of `include` lines.
const INCLUDES_MAX: usize = 16;
const UNBALANCED: &str = "a quote is not closed, or is not followed by a blank";

/// Returns the text of a file, or why it cannot be read.
pub(super) type ReadFile<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// A line with a setting.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) path: String,
    /// From 1.
    pub(super) number: usize,
    /// In lower case.
    pub(super) name: String,
    /// The words after the name, without their quotes.
    pub(super) words: Vec<String>,
    /// The same as one text.
    pub(super) value: String,
}

/// A line that cannot be used, and the reason.
pub(super) type BadLine = (Box<Line>, String);

impl Line {
    /// The error of this line.
    pub(super) fn error(&self, reason: &str) -> BadLine {
        (Box::new(self.clone()), reason.to_owned())
    }

    /// Another setting at the same place.
    pub(super) fn with(&self, name: &str, value: &str) -> Line {
        Line {
            name: name.to_owned(),
            words: vec![value.to_owned()],
            value: value.to_owned(),
            ..self.clone()
        }
    }
}

/// The contents of a file and of those that it includes.
pub(super) struct Parsed {
    pub(super) lines: Vec<Line>,
    /// Patterns of all these files, which also match those that a reload would include.
    pub(super) files: Vec<String>,
}

/// The settings in `text`, the content of the file `path`, and in the files that it includes.
pub(super) fn parse(
    path: &str,
    text: &str,
    read: ReadFile<'_>,
    notes: &mut Notes,
) -> Result<Parsed, BadLine> {
    let mut parsed = Parsed {
        lines: Vec::new(),
        files: vec![glob::Pattern::escape(path)],
    };
    parse_nested(path, text, read, notes, 0, &mut parsed)?;
    Ok(parsed)
}

fn parse_nested(
    path: &str,
    text: &str,
    read: ReadFile<'_>,
    notes: &mut Notes,
    depth: usize,
    parsed: &mut Parsed,
) -> Result<(), BadLine> {
    for (number, text) in (1..).zip(text.lines()) {
        // Files that were concatenated have a byte order mark each.
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() || text.starts_with('#') || is_placeholder(text) {
            continue;
        }
        let line = parse_line(path, number, text, notes)?;
        if line.name != "include" {
            parsed.lines.push(line);
            continue;
        }
        if depth == INCLUDES_MAX {
            return Err(line.error("the files include each other"));
        }
        let dir = parsed.lines.iter().rfind(|line| line.name == "dir");
        let in_dir = dir.map(|dir| Path::new(&glob::Pattern::escape(&dir.value)).join(&line.value));
        let in_dir = in_dir.map(|pattern| pattern.to_string_lossy().into_owned());
        let paths = included(&line.value, in_dir.as_deref());
        let paths = paths.map_err(|reason| line.error(&reason))?;
        parsed.files.push(line.value.clone());
        parsed.files.extend(in_dir);
        if paths.is_empty() {
            let text = format!("no file matches {}", line.value);
            notes.add(path, "include", Level::Info, &text);
        }
        for path in paths {
            let text = read(&path).map_err(|reason| line.error(&reason))?;
            parse_nested(&path, &text, read, notes, depth + 1, parsed)?;
        }
    }
    Ok(())
}

/// The files of an `include` line, in the order of their names. A pattern may match none.
///
/// Redis changes its working directory at a `dir` line, so the pattern `in_dir` of an earlier line has precedence.
fn included(pattern: &str, in_dir: Option<&str>) -> Result<Vec<String>, String> {
    if let Some(in_dir) = in_dir {
        let mut paths = included(in_dir, None)?;
        paths.retain(|path| Path::new(path).exists());
        if !paths.is_empty() {
            return Ok(paths);
        }
    }
    if !pattern.contains(['*', '?', '[']) {
        return Ok(vec![pattern.to_owned()]);
    }
    let paths = glob::glob(pattern).map_err(|error| error.to_string())?;
    let paths = paths.map(|path| path.map(|path| path.to_string_lossy().into_owned()));
    let paths: Result<_, _> = paths.collect();
    paths.map_err(|error| error.to_string())
}

fn parse_line(path: &str, number: usize, text: &str, notes: &mut Notes) -> Result<Line, BadLine> {
    let end = text.find(|c: char| c.is_whitespace() || c == '=' || c == ':');
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let mut line = Line {
        path: path.to_owned(),
        number,
        name: name.to_ascii_lowercase(),
        words: Vec::new(),
        value: String::new(),
    };
    let all = rest.trim_start();
    if rest.starts_with(['=', ':']) || all.split_whitespace().next() == Some("=") {
        return Err(line.error("write a blank between name and value, without = or :"));
    }
    let (mut rest, mut has_quotes) = (all, false);
    while !rest.is_empty() {
        let is_data = (line.words.is_empty() || line.name == "user")
            && rest.chars().nth(1).is_some_and(|c| !c.is_whitespace());
        if rest.starts_with('#') && !is_data {
            break;
        }
        has_quotes |= rest.starts_with(['"', '\'']);
        let (word, after) = match take_rule(rest).filter(|_| line.name == "user") {
            Some(rule) => {
                has_quotes = true;
                rule
            }
            None => take_word(rest).map_err(|reason| line.error(reason))?,
        };
        line.words.push(word);
        rest = after.trim_start();
    }
    line.value = match has_quotes {
        true => line.words.join(" "),
        false => all[..all.len() - rest.len()].trim_end().to_owned(),
    };
    if !rest.is_empty() && Path::new(all).exists() {
        // An earlier release has taken the comment for a part of the path, and may have stored data there.
        let text = "the comment is read as a part of the path, because a file of that name exists; put the path in quotes";
        notes.add(path, &line.name, Level::Warn, text);
        return Ok(line.with(&line.name, all));
    }
    let literal = all.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let literal = literal.unwrap_or(all);
    if literal != line.value && Path::new(literal).exists() && !Path::new(&line.value).exists() {
        // An earlier release has removed only the outer double quotes, and may have stored data there.
        let text = format!(
            "backslashes and quotes are read as a part of the path, because a file of that name exists; write {}",
            quoted(literal)
        );
        notes.add(path, &line.name, Level::Warn, &text);
        return Ok(line.with(&line.name, literal));
    }
    match !rest.is_empty() && line.words.is_empty() {
        true => {
            Err(line.error("there is a comment in place of the value; write \"\" for an empty one"))
        }
        false => Ok(line),
    }
}

/// The first word of `text` if it ends with a part in quotes, as `>"secret"` does, and what follows it.
fn take_rule(text: &str) -> Option<(String, &str)> {
    let (prefix, rest) =
        text.split_at(text.find(|c: char| c.is_whitespace() || "\"'".contains(c))?);
    let (quoted, rest) = take_word(rest)
        .ok()
        .filter(|_| !rest.starts_with(char::is_whitespace))?;
    Some((format!("{prefix}{quoted}"), rest))
}

/// The first word of `text`, and what follows it.
fn take_word(text: &str) -> Result<(String, &str), &'static str> {
    let bytes = text.as_bytes();
    let Some(&quote @ (b'"' | b'\'')) = bytes.first() else {
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        return Ok((word.to_owned(), rest));
    };
    let (mut word, mut at) = (Vec::new(), 1);
    loop {
        let hex = text.get(at + 2..at + 4);
        let hex = hex.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let (byte, length) = match (quote, &bytes[at..], hex) {
            (_, [], _) => return Err(UNBALANCED),
            (_, [byte, ..], _) if *byte == quote => break,
            (b'"', [b'\\', b'x', ..], Some(byte)) => (byte, 4),
            (b'"', [b'\\', b'n', ..], _) => (b'\n', 2),
            (b'"', [b'\\', b'r', ..], _) => (b'\r', 2),
            (b'"', [b'\\', b't', ..], _) => (b'\t', 2),
            (b'"', [b'\\', b'b', ..], _) => (0x08, 2),
            (b'"', [b'\\', b'a', ..], _) => (0x07, 2),
            (b'"', [b'\\', byte, ..], _) | (_, [b'\\', byte @ b'\'', ..], _) => (*byte, 2),
            (_, [byte, ..], _) => (*byte, 1),
        };
        word.push(byte);
        at += length;
    }
    let rest = &text[at + 1..];
    if rest.starts_with(|c: char| !c.is_whitespace()) {
        return Err(UNBALANCED);
    }
    let word = String::from_utf8(word).map_err(|_| "the value is not UTF-8")?;
    Ok((word, rest))
}

/// A value as one word of the file, in quotes if it needs them.
pub fn quoted(value: &str) -> String {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || "\"'".contains(c);
    if !value.is_empty() && !value.starts_with(['#', '=']) && !value.contains(is_special) {
        return value.to_owned();
    }
    let escaped = value.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Options whose default is determined at the start, from the data directory or the memory.
pub(super) const DERIVED: [&str; 5] = [
    "shards",
    "client-query-buffer-limit",
    "client-output-limit",
    "maxmemory-clients",
    "sql-memory",
];

/// A line that sets an option, with its source as a comment.
pub(super) fn printed_line(name: &str, value: &str, source: &str) -> String {
    format!("{name:<28} {:<14} # {source}", quoted(value))
}

/// Whether a line of a file is an unedited placeholder of `--print-config`.
pub(super) fn is_placeholder(text: &str) -> bool {
    let Some((_, setting)) = text.split(' ').next().and_then(table::find) else {
        return false;
    };
    let is_printed = |value: String| text == printed_line(setting.name, &value, "default");
    (setting.mutability == Mutability::Fixed || DERIVED.contains(&setting.name))
        && setting.check(setting.default).is_ok_and(is_printed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(line: &str) -> Result<String, String> {
        let line = parse_line("f", 1, line, &mut Notes::default());
        line.map(|line| line.value).map_err(|(_, reason)| reason)
    }

    #[test]
    fn a_value_ends_at_a_comment() {
        for (line, expected) in [
            ("data store # the fast disk", "store"),
            ("data\tstore\t#it's fast", "store"),
            ("data my  store", "my  store"),
            ("data it's#1", "it's#1"),
            ("data \"a # b\" # c", "a # b"),
            ("data 'a\\'b\\n'", "a'b\\n"),
            ("data \"\\xc3\\xa9\\t\\\"\\é\"", "é\t\"é"),
            ("data \"\" # none", ""),
            ("data", ""),
            ("bind ::1", "::1"),
            ("requirepass #1 # the first", "#1"),
            ("user a on #0f ~* # reports", "a on #0f ~*"),
        ] {
            assert_eq!(value(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn ambiguous_lines_are_rejected() {
        for (line, reason) in [
            ("data \"store", "quote"),
            ("data \"a\"b", "quote"),
            ("data \"\\xff\"", "UTF-8"),
            ("password-file # later", "comment"),
            ("data=store", "blank"),
            ("data = store", "blank"),
            ("data: store", "blank"),
        ] {
            assert!(value(line).unwrap_err().contains(reason), "{line}");
        }
    }

    #[test]
    fn every_quoted_value_is_read_back() {
        let alphabet: Vec<char> = "ax0#=: \t\n\"'\\é\u{a0}\u{85}".chars().collect();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            let length = random.usize(..6);
            let text = (0..length).map(|_| alphabet[random.usize(..alphabet.len())]);
            let text: String = text.collect();
            let line = format!("data {} # flag", quoted(&text));
            assert_eq!(value(&line), Ok(text), "{line}");
        }
    }
}
