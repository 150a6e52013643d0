//! SQL on a terminal: queries of several lines, results as tables, and the time of a query that is still running.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use unicode_width::UnicodeWidthStr;

use crate::client::error::Cause;
use crate::tools::connection::{Connection, Reply};
use crate::tools::failure::ConnectionError;
use crate::tools::output::{Style, counted, progress_bar, write_reply};
use crate::wire::decode::Value;

/// Time between two updates of the progress, and before the first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Columns of the terminal to which cells are padded at most. Longer values are complete, but not aligned.
const WIDTH_MAX: usize = 200;
/// Words with which no query ends.
const OPEN_WORDS: [&str; 16] = [
    "sql", "select", "from", "where", "and", "or", "by", "join", "on", "as", "having", "with",
    "union", "into", "distinct", "case",
];

/// Whether a command is `SQL` or `TABLE`.
pub(super) fn is_query(args: &[Vec<u8>]) -> bool {
    let is =
        |name: &Vec<u8>| name.eq_ignore_ascii_case(b"sql") || name.eq_ignore_ascii_case(b"table");
    args.first().is_some_and(is)
}

/// What the shell does with the lines that were typed so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Typed {
    /// It runs this command.
    Complete(String),
    /// It reads another line.
    Incomplete,
}

/// A query that begins with `SELECT` or its kin ends with a semicolon. One after `SQL` does so only if its first line
/// is evidently incomplete.
pub(super) fn complete(lines: &[String]) -> Typed {
    let text = lines.join("\n");
    let words: Vec<String> = lines[0]
        .split_whitespace()
        .map(str::to_ascii_lowercase)
        .collect();
    let is_index = |word: &str| {
        word.chars()
            .all(|it| it.is_alphanumeric() || "-\"'".contains(it))
    };
    let has_command = match (words.first().map(String::as_str), &words[..]) {
        (Some("sql" | "table"), _) => true,
        // The command that selects a database.
        (Some("select"), [_, index]) if is_index(index) => return Typed::Complete(text),
        (Some("select" | "with" | "from" | "describe" | "explain" | "show"), _) => false,
        _ => return Typed::Complete(text),
    };
    let Some(code) = without_quotes(&text) else {
        return Typed::Incomplete;
    };
    let code = code.trim_end();
    let last = code.rsplit(char::is_whitespace).next().unwrap_or_default();
    let is_open = code.matches('(').count() > code.matches(')').count()
        || code.ends_with([',', '=', '<', '>', '+', '|'])
        || OPEN_WORDS
            .iter()
            .any(|word| last.eq_ignore_ascii_case(word));
    match (
        code.ends_with(';') || has_command && lines.len() == 1 && !is_open,
        has_command,
    ) {
        (true, true) => Typed::Complete(text),
        (true, false) => Typed::Complete(format!("SQL {text}")),
        (false, _) => Typed::Incomplete,
    }
}

/// A query without its comments, and with `x` for each quoted text. `None`: one of them is not closed.
fn without_quotes(mut text: &str) -> Option<String> {
    const ENCLOSURES: [(&str, &str, char); 4] = [
        ("'", "'", 'x'),
        ("\"", "\"", 'x'),
        ("--", "\n", ' '),
        ("/*", "*/", ' '),
    ];
    let mut code = String::new();
    while let Some(first) = text.chars().next() {
        let (character, rest) = match ENCLOSURES.iter().find(|it| text.starts_with(it.0)) {
            Some(&("--", end, blank)) => (blank, text.split_once(end).map_or("", |it| it.1)),
            Some(&(start, end, substitute)) => (substitute, text[start.len()..].split_once(end)?.1),
            None => (first, &text[first.len_utf8()..]),
        };
        code.push(character);
        text = rest;
    }
    Some(code)
}

/// Waits for the next reply. Meanwhile, a terminal shows for how long the query has been running.
pub(super) fn receive(
    connection: &mut Connection,
    timeout: Option<Duration>,
) -> Result<Reply, ConnectionError> {
    let (begun, mut bar) = (Instant::now(), None::<ProgressBar>);
    let result = loop {
        let left = timeout.map_or(Duration::MAX, |it| it.saturating_sub(begun.elapsed()));
        match (
            connection.receive_within(Some(left.min(PROGRESS_INTERVAL))),
            timeout,
        ) {
            (Err(ConnectionError::Cause(Cause::Timeout(_))), Some(timeout))
                if left <= PROGRESS_INTERVAL =>
            {
                break Err(Cause::Timeout(timeout).into());
            }
            (Err(ConnectionError::Cause(Cause::Timeout(_))), _) => {
                let seconds = begun.elapsed().as_secs();
                let bar = bar.get_or_insert_with(|| progress_bar(None, "{msg}"));
                bar.set_message(format!("running for {seconds} s; Ctrl-C cancels the query"));
            }
            (result, _) => break result,
        }
    };
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    result
}

/// Appends the reply to a query: in the formatted style, rows as a table and a text as it is.
pub(super) fn write_result(reply: &Reply, style: Style, out: &mut Vec<u8>) {
    match (reply, style) {
        (Reply::Value(Value::Array(rows)), Style::Formatted) if !rows.is_empty() => {
            write_table(rows, out);
        }
        (Reply::Value(Value::Bulk(text) | Value::Verbatim { text, .. }), Style::Formatted) => {
            for line in String::from_utf8_lossy(text).lines() {
                out.extend(format!("{}\n", printable(line)).into_bytes());
            }
        }
        _ => write_reply(reply, style, out),
    }
}

/// A text in one line, without characters that would control the terminal.
fn printable(text: &str) -> String {
    let escape = |it: char| {
        if it.is_control() {
            it.escape_default().to_string()
        } else {
            it.to_string()
        }
    };
    text.chars().map(escape).collect()
}

/// `rows`: arrays, the first with the names of the columns.
fn write_table(rows: &[Value], out: &mut Vec<u8>) {
    let cell = |value: &Value| {
        let mut text = Vec::new();
        write_reply(&Reply::Value(value.clone()), Style::Plain, &mut text);
        text.pop();
        (*value != Value::Nil).then(|| printable(&String::from_utf8_lossy(&text)))
    };
    let cells = |row: &Value| match row {
        Value::Array(values) => values.iter().map(cell).collect(),
        other => vec![cell(other)],
    };
    let rows: Vec<Vec<Option<String>>> = rows.iter().map(cells).collect();
    let layout = |at: usize| {
        let column = || rows.iter().filter_map(move |row| row.get(at));
        let width = column()
            .map(|it| it.as_deref().unwrap_or("NULL").width())
            .max();
        let is_number = |text: &String| text.parse::<f64>().is_ok();
        (
            width.unwrap_or(0).min(WIDTH_MAX),
            column().skip(1).flatten().all(is_number),
        )
    };
    let columns: Vec<(usize, bool)> = (0..rows[0].len()).map(layout).collect();
    for (number, row) in rows.iter().enumerate() {
        let padded = row.iter().zip(&columns).map(|(text, &(width, is_right))| {
            let text = text.as_deref().unwrap_or("NULL");
            let padding = " ".repeat(width.saturating_sub(text.width()));
            if is_right && number > 0 {
                format!("{padding}{text}")
            } else {
                format!("{text}{padding}")
            }
        });
        out.extend(format!("{}\n", padded.collect::<Vec<_>>().join(" | ").trim_end()).into_bytes());
        if number == 0 {
            let lines: Vec<String> = columns.iter().map(|it| "-".repeat(it.0)).collect();
            out.extend(format!("{}\n", lines.join("-+-")).into_bytes());
        }
    }
    out.extend(format!("({})\n", counted(rows.len() as u64 - 1, "row")).into_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(text: &str) -> Typed {
        complete(&text.lines().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn commands_and_whole_queries_run_after_one_line() {
        for line in [
            "get 'a",
            "select 1",
            "SELECT x",
            "sql select * from t",
            "SQL SELECT ',' -- (",
            "table list",
        ] {
            assert_eq!(typed(line), Typed::Complete(line.to_owned()));
        }
    }

    #[test]
    fn incomplete_queries_continue_up_to_a_semicolon() {
        for start in [
            "sql",
            "SQL SELECT a,",
            "sql select (1",
            "sql select ';",
            "select *",
            "sql\nselect 1 -- ;",
        ] {
            assert_eq!(typed(start), Typed::Incomplete, "{start}");
        }
        assert_eq!(
            typed("sql\nselect 1;"),
            Typed::Complete("sql\nselect 1;".to_owned())
        );
        assert_eq!(
            typed("select *\nfrom t;"),
            Typed::Complete("SQL select *\nfrom t;".to_owned())
        );
    }

    #[test]
    fn other_statements_need_no_prefix() {
        for line in [
            "describe 'a.csv';",
            "SHOW TABLES;",
            "from 'a.csv';",
            "explain select 1;",
        ] {
            assert_eq!(typed(line), Typed::Complete(format!("SQL {line}")));
        }
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let row = |cells: [&str; 2]| Value::Array(cells.map(|it| Value::Bulk(it.into())).into());
        let mut out = Vec::new();
        write_table(&[row(["a", "b"]), row(["東京", "x"])], &mut out);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "a    | b\n-----+--\n東京 | x\n(1 row)\n"
        );
    }

    #[test]
    fn rows_are_aligned_and_cannot_control_the_terminal() {
        let text = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let rows = [
            [text("name"), text("n")],
            [text("Zoë\x1b"), Value::Int(5)],
            [Value::Nil, text("12.5")],
        ];
        let rows = Value::Array(rows.map(|row| Value::Array(row.into())).into());
        let mut out = Vec::new();
        write_result(&Reply::Value(rows), Style::Formatted, &mut out);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "name      | n\n----------+-----\nZoë\\u{1b} |    5\nNULL      | 12.5\n(2 rows)\n"
        );
    }
}
