//! Runs one command from the arguments. The exit code depends on the reply, for scripts.
//!
//! `get` writes the exact bytes of the value unless stdout is a terminal, so that its output can be a copy of a file.
//! All other replies are lines.

use std::io::{self, IsTerminal, Read};
use std::thread;

use rustix::fs::{FileType, fstat};

use super::sql;
use crate::tools::connection::{Connection, Expected, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::options::command::Once;
use crate::tools::output::{Style, print, print_error_line, write_reply};
use crate::tools::{EXIT_ERROR, EXIT_NIL, EXIT_OK, EXIT_USAGE};
use crate::wire::decode::Value;

/// Maximum length of a string in Marline and Redis.
const ARGUMENT_BYTES_MAX: u64 = 512 << 20;
const AMBIGUOUS_DASH: &str = "the last argument '-' is ambiguous, because stdin is a file or a pipe. To send stdin, \
    omit the dash and add -x: marline cli -x set KEY. To send a dash, put -- before the command: \
    marline cli -- set KEY -";

/// Runs the command as often as requested. Returns the first exit code that is not 0.
pub(in crate::tools) fn run(options: &Options, command: &Once) -> Result<i32, Failure> {
    let args = arguments(command)?;
    let mut connection = Connection::open(&Target::new(options)?, None)?;
    let printer = Printer::new(options, command, sql::is_query(&args));
    let (mut code, mut runs) = (EXIT_OK, 0);
    loop {
        let expected = connection.send(&args)?;
        let this = print_reply(&mut connection, options, &expected, &printer)?;
        code = if code == EXIT_OK { this } else { code };
        if code == EXIT_OK && expected.is_stream {
            return print_stream(&mut connection, &printer);
        }
        runs += 1;
        if command.times == Some(runs) {
            return Ok(code);
        }
        thread::sleep(command.interval);
    }
}

fn arguments(command: &Once) -> Result<Vec<Vec<u8>>, Failure> {
    let mut args = command.args.clone();
    let has_input = || {
        let kind = fstat(io::stdin()).map(|it| FileType::from_raw_mode(it.st_mode));
        matches!(
            kind,
            Ok(FileType::RegularFile | FileType::Fifo | FileType::Socket)
        )
    };
    if command.has_ambiguous_dash && has_input() {
        return Err(Failure::Exit(EXIT_USAGE, AMBIGUOUS_DASH.to_owned()));
    }
    if command.stdin_last {
        let mut last = Vec::new();
        io::stdin()
            .lock()
            .take(ARGUMENT_BYTES_MAX + 1)
            .read_to_end(&mut last)
            .map_err(Failure::Stdin)?;
        if last.len() as u64 > ARGUMENT_BYTES_MAX {
            let message = "stdin exceeds the maximum length of an argument, 512 MiB";
            return Err(Failure::Exit(EXIT_USAGE, message.to_owned()));
        }
        args.push(last);
    }
    Ok(args)
}

/// Prints the reply, and push messages before it. Returns the exit code.
fn print_reply(
    connection: &mut Connection,
    options: &Options,
    expected: &Expected,
    printer: &Printer,
) -> Result<i32, Failure> {
    loop {
        let reply = match printer.is_query {
            true => sql::receive(connection, options.timeout)?,
            false => connection.receive()?,
        };
        let code = printer.print(&reply)?;
        if expected.is_reply(&reply) {
            return Ok(code);
        }
    }
}

/// Prints messages until the node closes the connection.
fn print_stream(connection: &mut Connection, printer: &Printer) -> Result<i32, Failure> {
    loop {
        match connection.receive_within(None) {
            Ok(reply) => printer.print(&reply)?,
            Err(ConnectionError::Cause(cause)) if cause.is_closed() => return Ok(EXIT_OK),
            Err(error) => return Err(error.into()),
        };
    }
}

/// Prints the replies to one command.
struct Printer {
    style: Style,
    is_terminal: bool,
    /// Strings are written without a newline.
    is_exact: bool,
    /// The command is `SQL` or `TABLE`.
    is_query: bool,
}

impl Printer {
    fn new(options: &Options, command: &Once, is_query: bool) -> Printer {
        let (style, is_terminal) = (Style::of(options), io::stdout().is_terminal());
        let name = command.args.first();
        let is_get = name.is_some_and(|name| name.eq_ignore_ascii_case(b"get"));
        Printer {
            style,
            is_terminal,
            is_query,
            is_exact: is_get && style == Style::Plain && !is_terminal && command.times == Some(1),
        }
    }

    /// Prints a reply, and returns its exit code.
    fn print(&self, reply: &Reply) -> Result<i32, Failure> {
        let code = match (reply.error().is_some(), reply.is_nil()) {
            (true, _) => EXIT_ERROR,
            (_, true) => EXIT_NIL,
            _ => EXIT_OK,
        };
        match reply {
            Reply::Value(Value::Error(text)) => print_error_line(text),
            Reply::Value(Value::Bulk(text)) if self.is_exact => print(text)?,
            // A script gets only the exit code: any output would look like a value.
            Reply::Value(Value::Nil) if self.style == Style::Plain || !self.is_terminal => {}
            _ => {
                let mut out = Vec::new();
                let write = if self.is_query {
                    sql::write_result
                } else {
                    write_reply
                };
                write(reply, self.style, &mut out);
                print(&out)?;
            }
        }
        Ok(code)
    }
}
