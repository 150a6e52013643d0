//! `--pipe`: sends stdin to the node at full speed, and counts the replies. Only the encoding of a text, and lines that
//! end in CR, are converted.
//!
//! One thread copies stdin to the socket. The other decodes replies at the same time, so that the socket buffers do not
//! fill up, and memory does not depend on the amount of data. An ECHO of a random marker follows the data: its reply
//! marks the end of the replies, on any Redis. An empty line before it completes a last line without a newline.
//!
//! After a MULTI without EXEC the marker is queued, so the tool reports a timeout.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::escapes::{REFUSAL, UnicodeEscapes};
use super::framing::WholeRequests;
use super::script;
use crate::client::error::Cause;
use crate::client::stream::Stream;
use crate::text::{LineEnd, lines_by};
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::{ErrorReplies, print, print_error, progress_bar};
use crate::tools::{EXIT_CONNECT, EXIT_ERROR, EXIT_OK, Tool};
use crate::wire::decode::Value;
use crate::wire::encode::encode_request;

const CUT: &str =
    "the input ends within a command, which was not sent: it is incomplete, or has a wrong length";
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// Default timeout for the next reply after everything is sent.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const DRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Progress of the sending thread.
#[derive(Debug, Default)]
struct Sent {
    bytes: AtomicU64,
    /// All data and the marker are sent.
    is_complete: AtomicBool,
    /// stdin could not be read, or was not sent, to its end.
    is_broken: AtomicBool,
}

/// Sends stdin. The exit code is 1 if any reply is an error.
pub(in crate::tools) fn run(options: &Options) -> Result<i32, Failure> {
    let connection = Connection::open(&Target::new(options)?, None)?;
    let stream = connection.stream()?;
    let stdin = io::stdin().as_fd().try_clone_to_owned();
    let input = File::from(stdin.map_err(Failure::Stdin)?);
    let metadata = input.metadata().ok().filter(std::fs::Metadata::is_file);
    let template = match metadata {
        Some(_) => "{wide_bar} {percent}% of {total_bytes}, {eta} · {msg}",
        None => "{spinner} {bytes} · {msg}",
    };
    let now = Instant::now();
    let mut tally = Tally {
        begun: now,
        drawn: now,
        bar: progress_bar(metadata.map(|metadata| metadata.len()), template),
        replies: 0,
        errors: ErrorReplies::default(),
    };
    let sent = Arc::new(Sent::default());
    let marker: Vec<u8> = format!("{:032x}", fastrand::u128(..)).into_bytes();
    let (progress, text) = (Arc::clone(&sent), marker.clone());
    let bar = tally.bar.clone();
    // Not joined: after a lost connection it can still be waiting for stdin.
    thread::spawn(move || send(input, stream, &progress, text, &bar));
    let timeout = options.timeout.unwrap_or(REPLY_TIMEOUT);
    let result = tally.receive(connection, &sent, &marker, timeout);
    tally.finish(result, &sent, options)
}

/// Which line ends are converted. The node accepts CRLF, and RESP needs it.
fn line_end(head: &[u8]) -> LineEnd {
    match script::line_end(head) {
        LineEnd::Cr if !head.starts_with(b"*") => LineEnd::Cr,
        _ => LineEnd::Lf,
    }
}

/// The sending thread.
fn send(input: File, mut stream: Stream, sent: &Sent, marker: Vec<u8>, bar: &ProgressBar) {
    let mut escapes = UnicodeEscapes::default();
    let mut input = lines_by(line_end, input);
    let mut buffer = vec![0; SEND_BUFFER_BYTES];
    let mut requests = WholeRequests::default();
    let last_line: Result<&[u8], String> = loop {
        let count = match input.read(&mut buffer) {
            Ok(0) => break requests.last_line().ok_or_else(|| CUT.to_owned()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => break Err(format!("cannot read stdin: {error}")),
        };
        let escape = escapes.find(&buffer[..count]);
        let accepted = &buffer[..escape.unwrap_or(count)];
        if requests.write(accepted, &mut stream).is_err() {
            // The receiving thread reports the lost connection.
            return;
        }
        sent.bytes.fetch_add(count as u64, Ordering::Relaxed);
        if escape.is_some() {
            break Err(format!("line {}: {REFUSAL}", escapes.line()));
        }
    };
    if let Err(message) = &last_line {
        bar.suspend(|| print_error(Tool::Cli, message));
        sent.is_broken.store(true, Ordering::Release);
    }
    let mut last = last_line.unwrap_or_default().to_vec();
    // The second line end makes an HTTP server reply.
    last.extend_from_slice(b"\r\n\r\n");
    encode_request(&[b"ECHO".to_vec(), marker], &mut last);
    if stream.write_all(&last).is_ok() {
        sent.is_complete.store(true, Ordering::Release);
    }
}

/// The replies received so far.
struct Tally {
    begun: Instant,
    drawn: Instant,
    bar: ProgressBar,
    replies: u64,
    errors: ErrorReplies,
}

impl Tally {
    /// Counts replies until the marker arrives.
    fn receive(
        &mut self,
        mut connection: Connection,
        sent: &Sent,
        marker: &[u8],
        timeout: Duration,
    ) -> Result<(), ConnectionError> {
        let mut last_input = Instant::now();
        loop {
            let has_input = connection.read()?;
            while let Some(reply) = connection.next_reply()? {
                match &reply {
                    Reply::Value(Value::Push(_)) => continue,
                    Reply::Value(Value::Bulk(text)) if text == marker => return Ok(()),
                    _ => self.replies += 1,
                }
                if let Some(text) = reply.error().or_else(|| reply.inner_error()) {
                    let label = format!("reply {}", self.replies);
                    self.errors.add(&self.bar, label.as_bytes(), text);
                }
            }
            if self.drawn.elapsed() >= DRAW_INTERVAL {
                self.draw(sent);
            }
            if has_input || !sent.is_complete.load(Ordering::Acquire) {
                last_input = Instant::now();
            } else if last_input.elapsed() >= timeout {
                return Err(Cause::Timeout(timeout).into());
            }
        }
    }

    /// Replies per second.
    fn rate(&self) -> u64 {
        (self.replies as f64 / self.begun.elapsed().as_secs_f64().max(1e-9)) as u64
    }

    fn draw(&mut self, sent: &Sent) {
        self.drawn = Instant::now();
        self.bar.set_position(sent.bytes.load(Ordering::Relaxed));
        let (replies, rate, errors) = (self.replies, self.rate(), self.errors.count);
        self.bar.set_message(format!(
            "{replies} replies · {rate} commands/s · {errors} errors"
        ));
    }

    /// Prints the summary, and returns the exit code.
    fn finish(
        self,
        result: Result<(), ConnectionError>,
        sent: &Sent,
        options: &Options,
    ) -> Result<i32, Failure> {
        let (seconds, rate) = (self.begun.elapsed().as_secs_f64(), self.rate());
        self.bar.finish_and_clear();
        self.errors.finish();
        let is_broken = sent.is_broken.load(Ordering::Acquire);
        let mut code = EXIT_OK;
        let mut summary = String::new();
        match result {
            Ok(()) if is_broken => {}
            Ok(()) => summary.push_str(&format!(
                "All data transferred. Last reply received after {seconds:.2} s, {rate} commands/s.\n"
            )),
            Err(error) => {
                code = EXIT_CONNECT;
                print_error(Tool::Cli, &error.message_with_hint(options));
                if matches!(error, ConnectionError::Cause(Cause::Timeout(_))) {
                    let hint = "is every MULTI followed by EXEC?";
                    print_error(Tool::Cli, hint);
                }
            }
        }
        let (replies, errors) = (self.replies, self.errors.count);
        summary.push_str(&format!("errors: {errors}, replies: {replies}\n"));
        print(summary.as_bytes())?;
        let is_failed = errors > 0 || is_broken;
        Ok(if is_failed { EXIT_ERROR } else { code })
    }
}
