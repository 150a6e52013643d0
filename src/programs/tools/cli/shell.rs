//! The interactive shell.
//!
//! It connects at the start, and before a command if the connection is closed. A command that was sent is never sent
//! again automatically, because it may have been executed. Ctrl-C clears the line, ends a stream (SUBSCRIBE, MONITOR)
//! or stops waiting for a reply. The connection is then replaced, since the reply may still arrive. Ctrl-D ends the
//! shell.
//!
//! A new connection gets the [`State`] of the old one. Until it has that, only commands that change settings are sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustyline::error::ReadlineError;
use rustyline::history::MemHistory;
use rustyline::{Config, Editor};

use super::escapes::{self, has_unicode_escape};
use super::hints::Hints;
use super::history::{History, is_secret};
use super::sql::{self, Typed};
use super::state::{State, is_setting};
use crate::tools::connection::{Connection, Expected, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::{Style, print, print_error, write_reply};
use crate::tools::{EXIT_OK, Tool, interrupt_flag, split_args};

/// The duration of a command is printed if it exceeds this.
const SLOW: Duration = Duration::from_millis(500);

const HELP: &str = "\
A line is a command and its arguments: set greeting \"hello world\". In double quotes, \\n \\t \\\" \\\\ and
\\xHH are escapes; single quotes take everything literally.
  help command   its syntax      Tab        completes a command
  quit, Ctrl-D   exits           Up, Ctrl-R earlier lines
  clear          the screen      Ctrl-C     stops waiting, or a stream
`subscribe channel` and `monitor` print messages until Ctrl-C.
A query of several lines begins with `sql` alone, `select`, `describe` or their kin, and ends with a semicolon.
";

type LineEditor = Editor<Hints, MemHistory>;

/// Runs the shell until the user ends it.
pub(in crate::tools) fn run(options: &Options) -> Result<i32, Failure> {
    let mut shell = Shell {
        options,
        target: Target::new(options)?,
        connection: None,
        state: State::default(),
        has_lost_transaction: false,
        interrupt: interrupt_flag(),
    };
    shell.target.cluster().allow_restarts();
    let terminal_error =
        |error: ReadlineError| Failure::error(format!("cannot use this terminal: {error}"));
    let (mut editor, mut history) = editor().map_err(terminal_error)?;
    shell.connect();
    loop {
        let line = match read_command(&mut editor, &shell.prompt()) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(EXIT_OK),
            Err(error) => return Err(terminal_error(error)),
        };
        if line.trim().is_empty() {
            continue;
        }
        if !is_secret(&line) && editor.add_history_entry(line.as_str()).unwrap_or(false) {
            history.add(&line.replace('\n', " "));
        }
        if !shell.run_line(&line, &mut editor)? {
            return Ok(EXIT_OK);
        }
    }
}

/// Reads a line, or the lines of a query.
fn read_command(editor: &mut LineEditor, prompt: &str) -> rustyline::Result<String> {
    let mut lines = vec![editor.readline(prompt)?];
    loop {
        match sql::complete(&lines) {
            Typed::Complete(command) => return Ok(command),
            Typed::Incomplete => lines.push(editor.readline("...> ")?),
        }
    }
}

fn editor() -> rustyline::Result<(LineEditor, History)> {
    let config = Config::builder()
        .completion_type(rustyline::CompletionType::List)
        .build();
    let mut editor = Editor::with_history(config, MemHistory::new())?;
    editor.set_helper(Some(Hints::new()));
    let (history, lines) = History::open();
    for line in lines {
        editor.add_history_entry(line)?;
    }
    Ok((editor, history))
}

struct Shell<'o> {
    options: &'o Options,
    target: Target<'o>,
    connection: Option<Connection>,
    state: State,
    /// Whether MULTI or WATCH has ended with its connection since the last command.
    has_lost_transaction: bool,
    interrupt: Arc<AtomicBool>,
}

impl Shell<'_> {
    fn prompt(&self) -> String {
        match self.connection {
            Some(_) => format!("{}> ", self.options),
            None => format!("{} (not connected)> ", self.options),
        }
    }

    /// Runs a line. Returns false if it ends the shell.
    fn run_line(&mut self, line: &str, editor: &mut LineEditor) -> Result<bool, Failure> {
        let Ok(args) = split_args(line.as_bytes()) else {
            print(b"(error) unbalanced quotes: a closing quote must end its word\n")?;
            return Ok(true);
        };
        let name = args.first().map(|name| name.to_ascii_lowercase());
        match name.as_deref() {
            None => {}
            Some(b"quit" | b"exit") => return Ok(false),
            Some(b"clear") if args.len() == 1 => {
                let _ = editor.clear_screen();
            }
            Some(b"help" | b"?") if print_help(line, editor)? => {}
            Some(_) if has_unicode_escape(line.as_bytes()) => {
                print(format!("(error) {}\n", escapes::REFUSAL).as_bytes())?;
            }
            Some(_) => self.run_command(&args)?,
        }
        Ok(true)
    }

    /// Connects unless the connection is open. Prints the error if that fails.
    fn connect(&mut self) {
        let connection = self.connection.as_mut();
        if connection.is_some_and(|connection| !connection.is_closed()) {
            return;
        }
        if self.state.on_replaced() {
            self.has_lost_transaction = true;
            print_error(
                Tool::Cli,
                "the connection was closed: MULTI and WATCH have ended",
            );
        }
        self.interrupt.store(false, Ordering::Relaxed);
        self.connection = Connection::open(&self.target, Some(&self.interrupt))
            .inspect_err(|error| print_error(Tool::Cli, &error.message_with_hint(self.options)))
            .ok();
    }

    /// The connection, if the command has the same meaning there as on the earlier ones.
    fn take_connection(&mut self, args: &[Vec<u8>]) -> Option<Connection> {
        self.connect();
        let is_whole = !std::mem::take(&mut self.has_lost_transaction);
        let mut connection = self.connection.take()?;
        match self.state.restore(&mut connection) {
            Ok(failed) if is_whole && (failed.is_none() || is_setting(args)) => {
                return Some(connection);
            }
            Ok(failed) => {
                if let Some(error) = failed {
                    let message = format!(
                        "the new connection rejects {error}\nRepeat it with other arguments, or RESET."
                    );
                    print_error(Tool::Cli, &message);
                }
                self.connection = Some(connection);
            }
            Err(error) => print_error(Tool::Cli, &error.message_with_hint(self.options)),
        }
        print_error(Tool::Cli, "the command was not sent");
        None
    }

    fn run_command(&mut self, args: &[Vec<u8>]) -> Result<(), Failure> {
        let Some(mut connection) = self.take_connection(args) else {
            return Ok(());
        };
        self.interrupt.store(false, Ordering::Relaxed);
        let begun = Instant::now();
        let expected = connection.send(args);
        let is_stream = expected.as_ref().is_ok_and(|expected| expected.is_stream);
        let result = match expected {
            Ok(expected) => self.print_replies(&mut connection, &expected, sql::is_query(args)),
            Err(error) => Err(error.into()),
        };
        match result {
            Ok(reply) => {
                self.state.note(args, &reply);
                self.connection = Some(connection);
            }
            Err(Failure::Connection(ConnectionError::Interrupted)) => {
                print(b"\n")?;
                self.connect();
            }
            Err(Failure::Connection(error)) => {
                print_error(Tool::Cli, &error.message_with_hint(self.options));
                if !is_stream {
                    print_error(Tool::Cli, "the command may or may not have been executed");
                }
            }
            Err(failure) => return Err(failure),
        }
        let elapsed = begun.elapsed();
        if elapsed > SLOW && !is_stream {
            print(format!("({:.2}s)\n", elapsed.as_secs_f64()).as_bytes())?;
        }
        Ok(())
    }

    /// Prints the reply to a command, push messages before it, and the messages of a stream. Returns that reply.
    fn print_replies(
        &self,
        connection: &mut Connection,
        expected: &Expected,
        is_query: bool,
    ) -> Result<Reply, Failure> {
        let mut timeout = self.options.timeout;
        loop {
            let reply = match is_query {
                true => sql::receive(connection, timeout)?,
                false => connection.receive_within(timeout)?,
            };
            let write = if is_query {
                sql::write_result
            } else {
                write_reply
            };
            let mut out = Vec::new();
            write(&reply, Style::of(self.options), &mut out);
            print(&out)?;
            let is_stream = expected.is_stream && reply.error().is_none();
            if expected.is_reply(&reply) && !is_stream {
                return Ok(reply);
            }
            timeout = self.options.timeout.filter(|_| !is_stream);
        }
    }
}

/// Prints the help of the shell or of a command. Returns false if only the node can know it.
fn print_help(line: &str, editor: &LineEditor) -> Result<bool, Failure> {
    let topic: Vec<&str> = line.split_whitespace().skip(1).collect();
    if topic.is_empty() {
        print(HELP.as_bytes())?;
        return Ok(true);
    }
    let known = editor.helper().and_then(|hints| hints.find(&topic));
    if let Some((entry, _)) = known {
        let (name, syntax) = (entry.name.to_ascii_uppercase(), entry.syntax);
        print(format!("  {name} {syntax}\n  {}\n", entry.summary).as_bytes())?;
    }
    Ok(known.is_some())
}
