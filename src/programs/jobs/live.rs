//! Live data: a program receives the entries of a stream as they arrive.
//!
//! The workers of a name are consumers of one group, so each entry goes to one of them. That a program has read a line
//! does not show that it has processed it: the line may be in a buffer, or in a pipe between two of its processes. Only
//! its exit code does. So the worker ends the input after a [`Batch`] of entries, acknowledges them when the program
//! has succeeded and its output is stored, and starts the program again.
//!
//! Until then the entries are pending. After a failure they are repeated: by the next program of this worker, or after
//! [`SILENCE_MS`] by another worker.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::Failure;
use super::appender::{Appender, Target};
use super::buffering::{Silence, warn_of_silence};
use super::entries::{Entry, deleted_ids, delivered, entries};
use super::lines::{Splitter, print_lines};
use super::program::{Input, Outcome};
use super::retry::RetryingClient;
use super::stream_worker::{Pause, StreamWorker};
use super::terminal;
use crate::client::error::Error;
use crate::wire::decode::Value;

/// Entries that were pending for this time, in ms, without a sign of life from their worker are taken over.
const SILENCE_MS: &str = "10000";
/// Time between two signs of life, and between two searches for entries of silent workers.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for entries, in ms.
const BLOCK_MS: &str = "500";
/// Entries that are received, renewed or acknowledged at once, unless they are large.
const ENTRIES_MAX: usize = 1000;
/// Entries that are taken over at once.
const TAKEN_ENTRIES_MAX: usize = 100;
/// Length of a write. A pipe has space for it if no more than [`UNREAD_BYTES_MAX`] are unread.
const WRITE_BYTES: usize = 16 << 10;
const UNREAD_BYTES_MAX: u64 = 32 << 10;
/// Longest pause between two checks whether the program has read on or has ended.
const PIPE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Time after the end of its input at which a program that still runs causes a warning.
const EXIT_WARNING_TIME: Duration = Duration::from_secs(60);

/// The limits of the input of one run of a program.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batch {
    pub(super) lines_max: usize,
    /// Time from the first line to the end of the input.
    pub(super) time_max: Duration,
}

/// Runs the program until the worker is stopped. `consumer`: the name of the slot in the cluster.
pub(super) fn run(worker: &StreamWorker, consumer: &str, batch: Batch) -> Result<(), Failure> {
    let (key, name) = (worker.stream.as_str(), worker.name.as_str());
    let (mut client, mut pause) = (worker.client(), Pause::default());
    let mut lines_max = batch.lines_max;
    while !worker.is_stopping() {
        // The stream may have been deleted since the last run.
        match client.call(&["XGROUP", "CREATE", key, name, "0", "MKSTREAM"]) {
            Err(Error::Rejected { text, .. }) if text.starts_with(b"BUSYGROUP") => {}
            result => drop(result?),
        }
        let feeder = Feeder::new(worker, consumer, Batch { lines_max, ..batch });
        match run_program(worker, feeder)? {
            Ok(ids) => {
                let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
                for ids in ids.chunks(ENTRIES_MAX) {
                    client.call(&[&["XACK", key, name], ids].concat())?;
                }
                pause = Pause::default();
                lines_max = batch.lines_max.min(2 * lines_max);
            }
            Err(reason) => {
                log::warn!("the program will be started again with the same lines: {reason}");
                // Otherwise the lines before one that always fails would be repeated, with their output, for ever.
                lines_max = lines_max.div_ceil(2);
                pause.wait(|| worker.is_stopping());
            }
        }
    }
    let pending = client.call(&["XPENDING", key, name, "-", "+", "1", consumer])?;
    if pending == Value::Array(Vec::new()) {
        client.call(&["XGROUP", "DELCONSUMER", key, name, consumer])?;
    }
    Ok(())
}

/// Runs the program for one batch. Returns the ids of the entries that it has processed, or why it has failed.
fn run_program(
    worker: &StreamWorker,
    mut feeder: Feeder,
) -> Result<Result<Vec<String>, String>, Failure> {
    let (sender, complete_batch) = mpsc::channel();
    let input = move |stdin: &mut Input| {
        feeder.feed(stdin)?;
        let _ = sender.send(feeder.ids.clone());
        feeder.finish(stdin)
    };
    let mut output = Output::new(worker)?;
    let environment = [("MARLINE_STREAM", worker.stream.clone())];
    let add = |bytes: &[u8]| output.add(bytes);
    let finished = worker
        .program
        .run(&environment, input, add, &AtomicBool::new(false));
    let processed = match finished.outcome {
        Outcome::Failed(reason) => Err(reason),
        Outcome::Stopped => Err("it was stopped".to_owned()),
        // A pipeline has the exit code of its last stage, which also ends if an earlier one has crashed.
        Outcome::Success => complete_batch
            .try_recv()
            .map_err(|_| "it has exited before the end of its input".to_owned()),
    };
    output.finish(processed.is_ok())?;
    Ok(processed)
}

/// Writes a batch of entries to a program.
struct Feeder {
    client: RetryingClient,
    /// The key of the stream, the group, and the consumer.
    names: [String; 3],
    stop: Arc<AtomicBool>,
    batch: Batch,
    /// The entries of the batch so far.
    ids: Vec<String>,
    /// When the first of them has arrived.
    begun: Option<Instant>,
    /// Bytes that were written to the program.
    written: u64,
    silence: Silence,
    has_terminal: bool,
    /// The last entry that was repeated because the program was started again; `None` when there are no more of them.
    repeated: Option<String>,
    /// Where the search for entries of silent workers continues.
    cursor: String,
    /// Whether that search precedes the next request for new entries: at the beginning of a batch, after each sign of
    /// life, and as long as it finds entries.
    is_search_due: bool,
    /// The last sign of life.
    renewed: Instant,
}

impl Feeder {
    fn new(worker: &StreamWorker, consumer: &str, batch: Batch) -> Feeder {
        Feeder {
            client: worker.client(),
            names: [worker.stream.as_str(), &worker.name, consumer].map(str::to_owned),
            stop: Arc::clone(&worker.stop),
            batch,
            ids: Vec::new(),
            begun: None,
            written: 0,
            silence: Silence::default(),
            has_terminal: worker.program.has_terminal,
            repeated: Some("0".to_owned()),
            cursor: "0-0".to_owned(),
            is_search_due: true,
            renewed: Instant::now(),
        }
    }

    /// Writes entries until the batch is complete, and waits until the program has read them.
    ///
    /// # Errors
    /// [`ErrorKind::BrokenPipe`] if the program ends before that.
    fn feed(&mut self, stdin: &mut Input) -> io::Result<()> {
        while !self.is_complete() && !stdin.is_closed() {
            let entries = self.receive().map_err(io::Error::other)?;
            self.check_silence(stdin)?;
            self.silence.on_input(Instant::now(), entries.len());
            self.write(entries, stdin)?;
        }
        self.wait_until_read(0, stdin)
    }

    fn is_complete(&self) -> bool {
        let is_full = self.ids.len() >= self.batch.lines_max;
        let is_due = self
            .begun
            .is_some_and(|it| it.elapsed() >= self.batch.time_max);
        is_full || is_due || self.stop.load(Ordering::Relaxed)
    }

    /// Ends the input, and keeps the entries from other workers until the program has ended.
    fn finish(&mut self, stdin: &mut Input) -> io::Result<()> {
        stdin.end();
        let (ended, mut has_warned) = (Instant::now(), false);
        while !stdin.is_closed() {
            self.renew().map_err(io::Error::other)?;
            if !has_warned && ended.elapsed() >= EXIT_WARNING_TIME {
                has_warned = true;
                log::warn!(
                    "the program still runs {} s after the end of its input; further lines wait until it exits",
                    EXIT_WARNING_TIME.as_secs()
                );
            }
            pause_after(ended);
        }
        Ok(())
    }

    /// Warns if the program seems to hold results back.
    fn check_silence(&mut self, stdin: &Input) -> io::Result<()> {
        let is_silent = self.silence.observe(Instant::now(), stdin.printed());
        if is_silent && !stdin.flushes_lines() && stdin.unread()? < self.written {
            warn_of_silence(self.has_terminal);
        }
        Ok(())
    }

    /// Returns the next entries, or none after half a second.
    fn receive(&mut self) -> Result<Vec<Entry>, Error> {
        self.renew()?;
        let missing = self.batch.lines_max.saturating_sub(self.ids.len());
        // The search would also find the entries that are yet to be repeated, and the batch would have them twice.
        if self.is_search_due && self.repeated.is_none() {
            let taken = self.take_over(missing.min(TAKEN_ENTRIES_MAX))?;
            self.is_search_due = !taken.is_empty();
            if self.is_search_due {
                return Ok(taken);
            }
        }
        let [key, group, consumer] = &self.names;
        let count = missing.min(ENTRIES_MAX).to_string();
        let after = self.repeated.as_deref().unwrap_or(">");
        let words = [
            "XREADGROUP",
            "GROUP",
            group,
            consumer,
            "COUNT",
            &count,
            "BLOCK",
            BLOCK_MS,
            "STREAMS",
            key,
            after,
        ];
        let reply = self.client.call(&words)?;
        let deleted = deleted_ids(&reply);
        if !deleted.is_empty() {
            log::warn!(
                "lines that were removed from {key} before they were processed: {}",
                deleted.len()
            );
            self.client
                .call(&[&["XACK", key, group], &deleted[..]].concat())?;
            // The next request returns the other entries again.
            return Ok(Vec::new());
        }
        let entries = delivered(reply);
        if self.repeated.is_some() {
            self.repeated = entries.last().map(|entry| entry.id.clone());
        }
        Ok(entries)
    }

    /// Every two seconds: resets the idle time of the entries of the batch.
    fn renew(&mut self) -> Result<(), Error> {
        if self.renewed.elapsed() < RENEW_INTERVAL {
            return Ok(());
        }
        let [key, group, consumer] = &self.names;
        let ids: Vec<&str> = self.ids.iter().map(String::as_str).collect();
        for ids in ids.chunks(ENTRIES_MAX) {
            let words = ["XCLAIM", key, group, consumer, "0"];
            self.client.call(&[&words[..], ids, &["JUSTID"]].concat())?;
        }
        self.renewed = Instant::now();
        self.is_search_due = true;
        Ok(())
    }

    /// Returns up to `count` entries of silent workers, which then belong to this one.
    fn take_over(&mut self, count: usize) -> Result<Vec<Entry>, Error> {
        let [key, group, consumer] = &self.names;
        let words = [
            "XAUTOCLAIM",
            key,
            group,
            consumer,
            SILENCE_MS,
            &self.cursor,
            "COUNT",
            &count.to_string(),
        ];
        let Value::Array(mut reply) = self.client.call(&words)? else {
            return Ok(Vec::new());
        };
        reply.truncate(2);
        let found = reply.pop().map(entries).unwrap_or_default();
        if let Some(cursor) = reply.pop().as_ref().and_then(Value::text) {
            self.cursor = cursor.to_owned();
        }
        Ok(found)
    }

    fn write(&mut self, entries: Vec<Entry>, stdin: &mut Input) -> io::Result<()> {
        let mut lines = Vec::new();
        for Entry { id, line } in entries {
            self.begun.get_or_insert_with(Instant::now);
            self.ids.push(id);
            lines.extend(line);
        }
        for part in lines.chunks(WRITE_BYTES) {
            self.wait_until_read(UNREAD_BYTES_MAX, stdin)?;
            stdin.write_all(part)?;
            self.written += part.len() as u64;
        }
        Ok(())
    }

    /// Waits until at most `unread_max` bytes are unread. Meanwhile the entries are kept.
    fn wait_until_read(&mut self, unread_max: u64, stdin: &Input) -> io::Result<()> {
        let begun = Instant::now();
        while !stdin.is_closed() {
            if stdin.unread()? <= unread_max {
                return Ok(());
            }
            self.renew().map_err(io::Error::other)?;
            self.check_silence(stdin)?;
            pause_after(begun);
        }
        Err(ErrorKind::BrokenPipe.into())
    }
}

/// Sleeps between two checks of a wait that has `begun` then. The pauses grow, so that a fast program is not delayed.
fn pause_after(begun: Instant) {
    let pause = begun.elapsed() / 2;
    thread::sleep(pause.clamp(Duration::from_millis(1), PIPE_PAUSE_MAX));
}

/// Passes on the complete lines that a program prints.
struct Output {
    splitter: Splitter,
    /// For the stream that gets them; `None`: stdout does.
    appender: Option<Appender>,
    /// Whether stdout gets the bytes unchanged: there is a zero in the first line.
    is_binary: bool,
    has_terminal: bool,
    /// Why they cannot be written any more.
    failure: Option<Failure>,
}

impl Output {
    fn new(worker: &StreamWorker) -> Result<Output, Failure> {
        let appender = worker.into.clone().map(|stream| {
            let target = Target {
                stream,
                length_max: None,
                from: None,
            };
            Appender::begin(worker.client(), target)
        });
        let mut splitter = Splitter::default();
        splitter.is_unlimited = appender.is_none();
        Ok(Output {
            splitter,
            appender: appender.transpose()?,
            is_binary: false,
            has_terminal: worker.program.has_terminal,
            failure: None,
        })
    }

    fn add(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.is_binary |= self.appender.is_none()
            && self.splitter.count == 0
            && memchr::memchr2(0, b'\n', bytes).is_some_and(|at| bytes[at] == 0);
        let lines = match self.is_binary {
            true => Ok(Some([&self.splitter.take_rest(), bytes].concat())),
            false => self.splitter.push(bytes),
        };
        let lines = lines.map_err(|error| format!("output: {error}"))?;
        self.write(&lines.unwrap_or_default()).map_err(|failure| {
            self.failure = Some(failure);
            "its output cannot be written".to_owned()
        })
    }

    fn write(&mut self, lines: &[u8]) -> Result<(), Failure> {
        let failed = |error| Failure::error(format!("cannot write to stdout: {error}"));
        let lines = match self.has_terminal {
            true => terminal::without_jq_colours(lines),
            false => lines.into(),
        };
        match &mut self.appender {
            Some(appender) => appender.append_next(&lines),
            None => print_lines(&lines).map_err(failed),
        }
    }

    /// A last line without an end is complete only if the program `has_succeeded`.
    fn finish(mut self, has_succeeded: bool) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)?;
        match self.splitter.finish() {
            Some(line) if has_succeeded => self.write(&line)?,
            Some(_) => log::warn!("the program has failed within a line, which is dropped"),
            None => {}
        }
        self.appender.map_or(Ok(()), Appender::finish)
    }
}
