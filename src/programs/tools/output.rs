//! Output of the tools: replies, errors and progress.
//!
//! Replies have two styles. *Formatted* is redis-cli's output on a terminal, except that UTF-8 text is not escaped. A
//! string is printed with the quotes of inline commands, so that it can be pasted as an argument. *Plain* is one line
//! for each element, with nested arrays flattened.

use std::io::ErrorKind;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::EXIT_ERROR;
use super::Tool;
use super::connection::Reply;
use super::failure::Failure;
use super::options::Options;
use crate::wire::decode::Value;
use crate::wire::quote::double_quoted;

/// Error replies that are printed when there are many; all are counted.
const ERRORS_SHOWN_MAX: u64 = 5;
/// How often the progress is printed if there is no terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Without a terminal, an unchanged stage of a move is printed again after this time.
const STAGE_INTERVAL: Duration = Duration::from_secs(30);

/// Whether stdout only reports the work of this tool, instead of being its result.
static ONLY_REPORTS: AtomicBool = AtomicBool::new(false);

/// Makes all further output a [report](print_report), for a tool whose result is not on stdout.
pub(super) fn only_report() {
    ONLY_REPORTS.store(true, Ordering::Relaxed);
}

/// Writes bytes to stdout and flushes them. After [`only_report`], it never fails.
pub(super) fn print(bytes: &[u8]) -> Result<(), Failure> {
    if ONLY_REPORTS.load(Ordering::Relaxed) {
        print_report(&String::from_utf8_lossy(bytes));
        return Ok(());
    }
    write_stdout(bytes).map_err(Failure::Stdout)
}

/// Prints lines about work that is done. Neither the work nor the exit code depends on them: if stdout cannot be
/// written, they go to stderr, unless their reader has ended.
pub fn print_report(text: &str) {
    if let Err(error) = write_stdout(text.as_bytes())
        && error.kind() != ErrorKind::BrokenPipe
    {
        let text = text.trim_end();
        print_warning(&format!("cannot write to stdout: {error}\n{text}"));
    }
}

fn write_stdout(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush())
}

/// Prints a message of a tool to stderr.
pub(super) fn print_error(tool: impl std::fmt::Display, message: &str) {
    print_error_line(format!("marline {tool}: {message}").as_bytes());
}

/// Prints a warning to stderr.
pub(super) fn print_warning(message: &str) {
    print_error_line(format!("marline: warning: {message}").as_bytes());
}

/// Prints a line to stderr unchanged. A failure is ignored: there is no other place to report it.
pub fn print_error_line(line: &[u8]) {
    let mut stderr = io::stderr().lock();
    let _ = stderr
        .write_all(line)
        .and_then(|()| stderr.write_all(b"\n"));
}

/// Counts error replies, and prints the first of them.
#[derive(Debug, Default)]
pub(super) struct ErrorReplies {
    pub(super) count: u64,
}

impl ErrorReplies {
    /// Prints an error reply after `label`, above the progress bar.
    pub(super) fn add(&mut self, bar: &ProgressBar, label: &[u8], text: &[u8]) {
        self.count += 1;
        if self.count <= ERRORS_SHOWN_MAX {
            let line = [label, b": ", text].concat();
            bar.suspend(|| print_error_line(&line));
        }
    }

    /// Prints how many error replies were not printed.
    pub(super) fn finish(&self) {
        if let Some(more @ 1..) = self.count.checked_sub(ERRORS_SHOWN_MAX) {
            print_error_line(format!("and {more} more errors").as_bytes());
        }
    }
}

/// A progress bar on stderr, which is hidden unless that is a terminal. `length` is its maximum in bytes or steps.
pub fn progress_bar(length: Option<u64>, template: &str) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// The progress of a long task: a line on the terminal, or else a message every minute.
pub(super) struct Progress {
    tool: Tool,
    bar: ProgressBar,
    printed: Instant,
}

impl Progress {
    pub(super) fn new(tool: Tool, bar: &ProgressBar) -> Progress {
        let (bar, printed) = (bar.clone(), Instant::now());
        Progress { tool, bar, printed }
    }

    /// Prints a message above the progress.
    pub(super) fn print(&self, message: &str) {
        self.bar.suspend(|| print_error(self.tool, message));
    }

    pub(super) fn show(&mut self, message: String) {
        if self.bar.is_hidden() && self.printed.elapsed() >= REPORT_INTERVAL {
            self.printed = Instant::now();
            self.print(&message);
        }
        self.bar.set_message(message);
    }
}

/// The progress of a move within the cluster: a bar on a terminal, and otherwise a line for each stage.
pub(super) struct MoveProgress {
    tool: Tool,
    pub(super) bar: ProgressBar,
    /// The stage of the last line, and when it was printed.
    printed: Option<(String, Instant)>,
}

impl MoveProgress {
    pub(super) fn new(tool: Tool, length: u64, template: &str) -> MoveProgress {
        MoveProgress {
            tool,
            bar: progress_bar(Some(length), template),
            printed: None,
        }
    }

    /// Prints `line` if there is no bar, unless the same stage was printed recently.
    pub(super) fn report(&mut self, stage: String, line: &str) {
        let is_recent =
            |(printed, at): &(String, Instant)| *printed == stage && at.elapsed() < STAGE_INTERVAL;
        if self.bar.is_hidden() && !self.printed.as_ref().is_some_and(is_recent) {
            print_error(self.tool, line);
            self.printed = Some((stage, Instant::now()));
        }
    }
}

impl Drop for MoveProgress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// A number with its noun: `1 shard`, `2 shards`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// How replies are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Formatted,
    Plain,
}

impl Style {
    /// The style of the options; by default, formatted on a terminal and plain elsewhere.
    pub(super) fn of(options: &Options) -> Style {
        match options.raw.unwrap_or_else(|| !io::stdout().is_terminal()) {
            true => Style::Plain,
            false => Style::Formatted,
        }
    }
}

/// Appends a reply and a newline to `out`.
pub(super) fn write_reply(reply: &Reply, style: Style, out: &mut Vec<u8>) {
    match (reply, style) {
        (Reply::Line(line) | Reply::Json(line), _) => push_line(line, out),
        (Reply::Value(value), Style::Formatted) => formatted(value, 0, out),
        (Reply::Value(value), Style::Plain) => plain(value, out),
    }
}

fn push_line(line: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(line);
    out.push(b'\n');
}

fn plain(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Simple(text)
        | Value::Error(text)
        | Value::Bulk(text)
        | Value::Double(text)
        | Value::BigNumber(text)
        | Value::Verbatim { text, .. } => push_line(text, out),
        Value::Int(number) => push_line(number.to_string().as_bytes(), out),
        Value::Boolean(truth) => push_line(truth.to_string().as_bytes(), out),
        Value::Nil => out.push(b'\n'),
        Value::Array(elements) | Value::Set(elements) | Value::Push(elements) => {
            elements.iter().for_each(|element| plain(element, out));
        }
        Value::Map(pairs) => {
            for (key, value) in pairs {
                plain(key, out);
                plain(value, out);
            }
        }
    }
}

/// Appends a value and a newline. Its first line begins at column `indent`.
fn formatted(value: &Value, indent: usize, out: &mut Vec<u8>) {
    match value {
        Value::Simple(text) | Value::BigNumber(text) | Value::Verbatim { text, .. } => {
            push_line(text, out);
        }
        Value::Error(text) => {
            out.extend_from_slice(b"(error) ");
            push_line(text, out);
        }
        Value::Bulk(text) => {
            double_quoted(text, out);
            out.push(b'\n');
        }
        Value::Double(text) => {
            out.extend_from_slice(b"(double) ");
            push_line(text, out);
        }
        Value::Int(number) => push_line(format!("(integer) {number}").as_bytes(), out),
        Value::Boolean(truth) => push_line(format!("({truth})").as_bytes(), out),
        Value::Nil => push_line(b"(nil)", out),
        Value::Array(elements) => list(elements, ("(empty array)", ')'), indent, out),
        Value::Set(elements) => list(elements, ("(empty set)", '~'), indent, out),
        Value::Push(elements) => list(elements, ("(empty push)", ')'), indent, out),
        Value::Map(pairs) if pairs.is_empty() => push_line(b"(empty hash)", out),
        Value::Map(pairs) => {
            let width = pairs.len().to_string().len();
            for (at, (key, value)) in pairs.iter().enumerate() {
                number(at, width, '#', indent, out);
                formatted(key, indent + width + 2, out);
                out.pop();
                out.extend_from_slice(b" => ");
                formatted(value, indent + width + 2, out);
            }
        }
    }
}

fn list(elements: &[Value], (empty, mark): (&str, char), indent: usize, out: &mut Vec<u8>) {
    if elements.is_empty() {
        return push_line(empty.as_bytes(), out);
    }
    let width = elements.len().to_string().len();
    for (at, element) in elements.iter().enumerate() {
        number(at, width, mark, indent, out);
        formatted(element, indent + width + 2, out);
    }
}

/// Appends the number of an element. The first element continues the current line.
fn number(at: usize, width: usize, mark: char, indent: usize, out: &mut Vec<u8>) {
    let indent = if at == 0 { 0 } else { indent };
    // Writing to memory cannot fail.
    let _ = write!(out, "{:indent$}{:>width$}{mark} ", "", at + 1);
}

impl Failure {
    /// Prints the message, and returns the exit code.
    pub(super) fn report(&self, tool: impl std::fmt::Display, options: &Options) -> i32 {
        let (code, message) = match self {
            Failure::Exit(code, message) => (*code, message.clone()),
            Failure::Connection(error) => (error.exit_code(), error.message_with_hint(options)),
            Failure::Stdin(error) => (EXIT_ERROR, format!("cannot read stdin: {error}")),
            // The reader of the output has ended, as in `marline cli … | head`.
            Failure::Stdout(error) if error.kind() == ErrorKind::BrokenPipe => return EXIT_ERROR,
            Failure::Stdout(error) => (EXIT_ERROR, format!("cannot write to stdout: {error}")),
        };
        print_error(tool, &message);
        code
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(value: Value, style: Style) -> String {
        let mut out = Vec::new();
        write_reply(&Reply::Value(value), style, &mut out);
        String::from_utf8(out).expect("UTF-8")
    }

    fn bulk(text: &str) -> Value {
        Value::Bulk(text.as_bytes().to_vec())
    }

    fn sample() -> Value {
        let mut elements: Vec<Value> = (1..=9).map(Value::Int).collect();
        elements.push(Value::Array(vec![
            bulk("a\n\"b\" \u{fc}"),
            Value::Array(vec![Value::Nil, Value::Array(vec![])]),
        ]));
        elements.push(Value::Map(vec![
            (bulk("k"), Value::Boolean(true)),
            (bulk("l"), Value::Set(vec![Value::Double(b"1.5".to_vec())])),
        ]));
        Value::Array(elements.split_off(7))
    }

    #[test]
    fn formatted_style_equals_redis_cli_on_a_terminal() {
        assert_eq!(
            written(sample(), Style::Formatted),
            "1) (integer) 8\n\
             2) (integer) 9\n\
             3) 1) \"a\\n\\\"b\\\" \u{fc}\"\n   \
                2) 1) (nil)\n      \
                   2) (empty array)\n\
             4) 1# \"k\" => (true)\n   \
                2# \"l\" => 1~ (double) 1.5\n"
        );
        let ten = Value::Array((1..=10).map(|_| Value::Simple(b"x".to_vec())).collect());
        assert!(written(ten, Style::Formatted).starts_with(" 1) x\n 2) x\n"));
        assert_eq!(
            written(Value::Error(b"ERR no".to_vec()), Style::Formatted),
            "(error) ERR no\n"
        );
    }

    #[test]
    fn plain_style_has_one_line_for_each_element() {
        assert_eq!(
            written(sample(), Style::Plain),
            "8\n9\na\n\"b\" \u{fc}\n\nk\ntrue\nl\n1.5\n"
        );
        assert_eq!(written(Value::Array(vec![]), Style::Plain), "");
    }
}
