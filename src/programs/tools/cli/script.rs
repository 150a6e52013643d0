//! Runs the lines of stdin as commands, pipelined and in order.
//!
//! One thread reads lines and sends them. It collects lines while complete ones are buffered: a file is pipelined, and
//! a program that writes to the pipe gets each reply before its next line. Through a bounded channel it reports the
//! expected replies to the other thread, which prints them. The bound limits the number of unanswered commands, and
//! thus the memory for any length of input.
//!
//! Empty lines and lines that begin with `#` are skipped. `quit` and `exit` end the script.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;

use super::escapes::{self, has_unicode_escape};
use crate::client::stream::Stream;
use crate::text::{BYTE_ORDER_MARK, LineEnd, lines_by};
use crate::tools::connection::{Connection, Expected, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::{Style, print, print_error_line, write_reply};
use crate::tools::{EXIT_ERROR, EXIT_OK, split_args};
use crate::wire::decode::Value;
use crate::wire::encode::encode_request;
use crate::wire::quote::Unbalanced;

/// Maximum number of unanswered commands.
const UNANSWERED_MAX: usize = 4096;
const BUFFER_BYTES: usize = 64 * 1024;
const LINE_BYTES_MAX: u64 = 1 << 30;

/// The result of reading a line.
#[derive(Debug)]
enum Line {
    /// A command that was sent: the number of the line, and the replies to expect.
    Command(u64, Expected),
    /// A line that was not executed, and why.
    Wrong(u64, &'static str),
    /// stdin cannot be read.
    Failed(io::Error),
}

/// Runs the script. The exit code is 1 if any line failed.
pub(in crate::tools) fn run(options: &Options) -> Result<i32, Failure> {
    let connection = Connection::open(&Target::new(options)?, None)?;
    let stream = connection.stream()?;
    let (sender, receiver) = sync_channel(UNANSWERED_MAX);
    // Not joined: after a lost connection it can still be waiting for stdin.
    thread::spawn(move || send_lines(stream, &sender));
    let mut printer = Printer {
        connection,
        style: Style::of(options),
        out: Vec::new(),
        code: EXIT_OK,
    };
    let result = printer.print_all(&receiver);
    printer.flush()?;
    result
}

/// Receives and prints replies.
struct Printer {
    connection: Connection,
    style: Style,
    /// Output that is not printed yet. It is flushed before each wait.
    out: Vec<u8>,
    code: i32,
}

impl Printer {
    /// Prints the replies to all lines, and returns the exit code.
    fn print_all(&mut self, receiver: &Receiver<Line>) -> Result<i32, Failure> {
        loop {
            let line = match receiver.try_recv() {
                Ok(line) => line,
                Err(_) => {
                    self.flush()?;
                    match receiver.recv() {
                        Ok(line) => line,
                        Err(_) => return Ok(self.code),
                    }
                }
            };
            match line {
                Line::Command(number, expected) => {
                    let is_ok = self.print_reply(number, &expected)?;
                    if is_ok && expected.is_stream {
                        return self.print_stream();
                    }
                }
                Line::Wrong(number, reason) => self.fail(number, reason),
                Line::Failed(error) => return Err(Failure::Stdin(error)),
            }
        }
    }

    fn fail(&mut self, number: u64, reason: &str) {
        self.code = EXIT_ERROR;
        print_error_line(format!("line {number}: {reason}").as_bytes());
    }

    /// Prints the reply to a line, and push messages before it. Returns whether the reply is no error.
    fn print_reply(&mut self, number: u64, expected: &Expected) -> Result<bool, Failure> {
        self.connection.prepare(expected);
        loop {
            let available = self.connection.next_reply()?;
            if available.is_none() || self.out.len() >= BUFFER_BYTES {
                self.flush()?;
            }
            let reply = match available {
                Some(reply) => reply,
                None => self.connection.receive()?,
            };
            match &reply {
                Reply::Value(Value::Error(text)) => {
                    let label = format!("line {number}: ");
                    print_error_line(&[label.as_bytes(), text].concat());
                }
                _ => write_reply(&reply, self.style, &mut self.out),
            }
            let is_ok = reply.error().is_none();
            if !is_ok {
                self.code = EXIT_ERROR;
            } else if expected.is_transaction && reply.is_nil() {
                self.fail(number, "a watched key has changed: nothing was executed");
            } else if expected.is_transaction && reply.inner_error().is_some() {
                self.fail(number, "a command of the transaction has failed");
            }
            if expected.is_reply(&reply) {
                return Ok(is_ok);
            }
        }
    }

    /// Prints the messages after SUBSCRIBE or MONITOR until the node closes the connection.
    fn print_stream(&mut self) -> Result<i32, Failure> {
        loop {
            self.flush()?;
            match self.connection.receive_within(None) {
                Ok(reply) => write_reply(&reply, self.style, &mut self.out),
                Err(ConnectionError::Cause(cause)) if cause.is_closed() => return Ok(self.code),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn flush(&mut self) -> Result<(), Failure> {
        print(&self.out)?;
        self.out.clear();
        Ok(())
    }
}

/// The sending thread. It ends with the input, or when the printer has ended.
fn send_lines(mut stream: Stream, sender: &SyncSender<Line>) {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, lines_by(line_end, io::stdin()));
    let (mut requests, mut text, mut number) = (Vec::new(), Vec::new(), 0);
    let mut multi = None;
    loop {
        text.clear();
        let mut limited = (&mut input).take(LINE_BYTES_MAX);
        let count = match limited.read_until(b'\n', &mut text) {
            Ok(count) if count as u64 == LINE_BYTES_MAX => Err(ErrorKind::FileTooLarge.into()),
            read => read,
        };
        match count {
            Ok(0) => break,
            Ok(_) => number += 1,
            Err(error) => {
                let _ = sender.send(Line::Failed(error));
                break;
            }
        }
        let line = match parse(&text) {
            Ok(args) => match args.first().map(|name| name.to_ascii_lowercase()) {
                None => None,
                Some(name) if matches!(name.as_slice(), b"quit" | b"exit") => break,
                // The script ends here, as with --pipe: an EXEC must not commit a transaction without this line.
                Some(_) if has_unicode_escape(&text) => {
                    report(
                        Line::Wrong(number, escapes::REFUSAL),
                        sender,
                        &mut stream,
                        &mut requests,
                    );
                    break;
                }
                Some(_) if stops_replies(&args) => Some(Line::Wrong(
                    number,
                    "CLIENT REPLY is not sent: each line needs its reply",
                )),
                Some(name) => {
                    multi = match name.as_slice() {
                        b"multi" => multi.or(Some(number)),
                        b"exec" | b"discard" | b"reset" => None,
                        _ => multi,
                    };
                    encode_request(&args, &mut requests);
                    Some(Line::Command(number, Expected::after(&args)))
                }
            },
            Err(Unbalanced) => Some(Line::Wrong(number, "unbalanced quotes")),
        };
        if let Some(line) = line
            && !report(line, sender, &mut stream, &mut requests)
        {
            return;
        }
        // Every reported command must be sent before this thread waits for stdin.
        let is_last = memchr::memchr(b'\n', input.buffer()).is_none();
        if (is_last || requests.len() >= BUFFER_BYTES) && !flush(&mut stream, &mut requests) {
            return;
        }
    }
    flush(&mut stream, &mut requests);
    if let Some(number) = multi {
        let reason = "MULTI without EXEC: its commands were not executed";
        let _ = sender.send(Line::Wrong(number, reason));
    }
}

/// The line end of commands that begin with `head`. A CR outside of quotes ends a line, also if an LF follows later.
pub(super) fn line_end(head: &[u8]) -> LineEnd {
    let end = memchr::memchr2(b'\r', b'\n', head).unwrap_or(head.len());
    match head[end..] {
        [b'\r', next, ..] if next != b'\n' && parse(&head[..end]).is_ok() => LineEnd::Cr,
        _ => LineEnd::detect(head),
    }
}

/// Whether a command is `CLIENT REPLY OFF` or `CLIENT REPLY SKIP`.
fn stops_replies(args: &[Vec<u8>]) -> bool {
    let is = |at: usize, word: &str| args[at].eq_ignore_ascii_case(word.as_bytes());
    args.len() == 3 && is(0, "client") && is(1, "reply") && (is(2, "off") || is(2, "skip"))
}

/// Reports a line to the printer. Before waiting for a full channel, it sends the collected requests. Returns false if
/// the connection or the printer has ended.
fn report(
    line: Line,
    sender: &SyncSender<Line>,
    stream: &mut Stream,
    requests: &mut Vec<u8>,
) -> bool {
    match sender.try_send(line) {
        Ok(()) => true,
        Err(TrySendError::Full(line)) => flush(stream, requests) && sender.send(line).is_ok(),
        Err(TrySendError::Disconnected(_)) => false,
    }
}

/// Sends the collected requests. Returns false if the connection is lost, which the printer reports.
fn flush(stream: &mut Stream, requests: &mut Vec<u8>) -> bool {
    let is_sent = stream.write_all(requests).is_ok();
    requests.clear();
    is_sent
}

/// The arguments of a line; none if it is empty or a comment.
fn parse(line: &[u8]) -> Result<Vec<Vec<u8>>, Unbalanced> {
    // Files that were concatenated have a byte order mark each.
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
    match line.trim_ascii_start().starts_with(b"#") {
        true => Ok(Vec::new()),
        false => split_args(line),
    }
}
