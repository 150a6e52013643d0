//! Live data: a program that runs until it is stopped receives the entries of a stream as they arrive.
//!
//! The workers of a name are consumers of one group, so each entry goes to one of them. A program that reads lines
//! gives no receipt. But it usually reads on when it has processed what it has read: an entry is acknowledged when the
//! program has read its line and, later, more input, and its output until then is stored; or when it has ended
//! successfully. All other entries are pending and are repeated: at once if the program is started again, after
//! [`SILENCE_MS`] by another worker if this one has died.
//!
//! If the output goes to a stream, an entry also stays pending while its result may be in a [buffer](super::buffering).

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::Failure;
use super::appender::{Appender, Target};
use super::buffering::{Position, Rounds, Silence, warn_of_silence};
use super::entries::{Entry, delivered, entries};
use super::lines::{Splitter, print_lines};
use super::notes::{Names, Notes, require_permissions};
use super::program::{Input, Outcome, OutputMark};
use super::retry::RetryingClient;
use super::stream_worker::{Pause, StreamWorker};
use super::terminal;
use crate::client::error::Error;
use crate::wire::decode::Value;

/// Entries that were pending for this time, in ms, without a sign of life from their worker are taken over.
const SILENCE_MS: u64 = 10_000;
/// Time between two signs of life, and between two searches for entries of silent workers.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for entries, in ms.
const BLOCK_MS: &str = "500";
/// Entries that are received or renewed at once, unless they are large.
const ENTRIES_MAX: usize = 1000;
/// Length of a write. A pipe has space for it if no more than [`UNREAD_BYTES_MAX`] are unread.
const WRITE_BYTES: usize = 16 << 10;
const UNREAD_BYTES_MAX: u64 = 32 << 10;
/// Longest pause between two checks whether the program has read on.
const PIPE_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Runs the program until the worker is stopped. `consumer`: the name of the slot in the cluster.
pub(super) fn run(worker: &StreamWorker, consumer: &str) -> Result<(), Failure> {
    let (key, name) = (&worker.stream, &worker.name);
    let (mut client, mut pause) = (worker.client(), Pause::default());
    let names = [key.as_str(), name, consumer].map(str::to_owned);
    if worker.into.is_some() {
        require_permissions(&mut client, &names)?;
    }
    while !worker.is_stopping() {
        // The stream may have been deleted since the last run.
        match client.call(&["XGROUP", "CREATE", key, name, "0", "MKSTREAM"]) {
            Err(Error::Rejected { text, .. }) if text.starts_with(b"BUSYGROUP") => {}
            result => drop(result?),
        }
        let mut notes = Notes::default();
        if worker.into.is_some() {
            notes.rewind(&mut client, &names, SILENCE_MS);
        }
        let (mut progress, outcome) = run_program(worker, Feeder::new(worker, &names, notes))?;
        (progress.notes).remove_stored(&mut client, &names, outcome == Outcome::Success)?;
        let has_read = !progress.processed.is_empty() || !progress.read.is_empty();
        let mut processed = take_stored(&mut progress.processed);
        let problem = match outcome {
            Outcome::Success => {
                processed.extend(progress.read);
                (!has_read).then(|| "it has ended without reading a line".to_owned())
            }
            Outcome::Failed(reason) => Some(reason),
            Outcome::Stopped => None,
        };
        (progress.notes).acknowledge(&mut client, &names, &processed)?;
        match problem {
            None => pause = Pause::default(),
            Some(reason) => {
                log::warn!("the program will be started again: {reason}");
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

/// Runs the program once. Returns also which entries it has read.
fn run_program(worker: &StreamWorker, mut feeder: Feeder) -> Result<(Progress, Outcome), Failure> {
    let progress = Arc::new(Mutex::new(Progress::default()));
    let shared = Arc::clone(&progress);
    let input = move |stdin: &mut Input| {
        let result = feeder.feed(stdin);
        // The program may have read on since.
        let _ = feeder.measure(stdin);
        *lock(&shared) = feeder.progress();
        result
    };
    let mut output = Output::new(worker)?;
    let environment = [("MARLINE_STREAM", worker.stream.clone())];
    let add = |bytes: &[u8]| output.add(bytes);
    let finished = worker
        .program
        .run(&environment, input, add, &AtomicBool::new(false));
    output.finish(finished.outcome == Outcome::Success)?;
    let progress = std::mem::take(&mut *lock(&progress));
    Ok((progress, finished.outcome))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Entries that a program has processed, each with the end of its output by then.
type Processed = VecDeque<(OutputMark, String)>;

/// Removes the entries whose output is stored, and returns their ids.
fn take_stored(processed: &mut Processed) -> Vec<String> {
    let count = processed
        .iter()
        .take_while(|it| it.0.is_delivered())
        .count();
    processed.drain(..count).map(|it| it.1).collect()
}

/// The entries of a program that has ended, unless they are acknowledged already.
#[derive(Default)]
struct Progress {
    /// The program has read on after them.
    processed: Processed,
    /// The program has read them last, or may have buffered their results.
    read: Vec<String>,
    notes: Notes,
}

/// Writes entries to a program.
struct Feeder {
    client: RetryingClient,
    names: Names,
    stop: Arc<AtomicBool>,
    /// The entries that the program may not have processed, each with the number of bytes up to its end.
    pending: VecDeque<(u64, String)>,
    processed: Processed,
    /// Bytes that were written, and those that the program has read.
    written: u64,
    read: u64,
    /// Number of entries that have left `pending`.
    removed: usize,
    /// `None`: the output does not go to a stream.
    rounds: Option<Rounds>,
    silence: Silence,
    has_terminal: bool,
    notes: Notes,
    /// The output at the beginning of the current round, unless that is the first one.
    round_mark: Option<OutputMark>,
    /// The last entry that was repeated because the program was started again; `None` when there are no more of them.
    repeated: Option<String>,
    /// Where the search for entries of silent workers continues.
    cursor: String,
    /// Whether that search precedes the next request: after each sign of life, and as long as it finds entries.
    is_search_due: bool,
    /// The last sign of life.
    renewed: Instant,
}

impl Feeder {
    fn new(worker: &StreamWorker, names: &Names, notes: Notes) -> Feeder {
        Feeder {
            client: worker.client(),
            names: names.clone(),
            stop: Arc::clone(&worker.stop),
            pending: VecDeque::new(),
            processed: Processed::new(),
            written: 0,
            read: 0,
            removed: 0,
            rounds: worker.into.is_some().then(Rounds::default),
            silence: Silence::default(),
            has_terminal: worker.program.has_terminal,
            notes,
            round_mark: None,
            repeated: Some("0".to_owned()),
            cursor: "0-0".to_owned(),
            is_search_due: false,
            renewed: Instant::now(),
        }
    }

    /// Writes entries until the program ends or the worker is stopped, and then waits until the program has read all of
    /// them.
    fn feed(&mut self, stdin: &mut Input) -> io::Result<()> {
        while !self.stop.load(Ordering::Relaxed) && !stdin.is_closed() {
            let entries = self.receive().map_err(io::Error::other)?;
            self.check_silence(stdin)?;
            self.silence.on_input(Instant::now(), entries.len());
            self.write(entries, stdin)?;
        }
        self.wait_until_read(0, stdin)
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
        if self.is_search_due {
            let taken = self.take_over()?;
            self.is_search_due = !taken.is_empty();
            if self.is_search_due {
                return Ok(taken);
            }
        }
        let [key, group, consumer] = &self.names;
        let (count, after) = (
            ENTRIES_MAX.to_string(),
            self.repeated.as_deref().unwrap_or(">"),
        );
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
        let entries = delivered(self.client.call(&words)?);
        if self.repeated.is_some() {
            self.repeated = entries.last().map(|entry| entry.id.clone());
        }
        Ok(entries)
    }

    /// Every two seconds: acknowledges what the program has processed, and resets the idle time of the other entries.
    fn renew(&mut self) -> Result<(), Error> {
        if self.renewed.elapsed() < RENEW_INTERVAL && self.processed.len() < ENTRIES_MAX {
            return Ok(());
        }
        let [key, group, consumer] = &self.names;
        let stored = take_stored(&mut self.processed);
        (self.notes).acknowledge(&mut self.client, &self.names, &stored)?;
        if self.renewed.elapsed() < RENEW_INTERVAL {
            return Ok(());
        }
        let ids = self.pending.iter().map(|(_, id)| id.as_str());
        let ids = ids.chain(self.processed.iter().map(|(_, id)| id.as_str()));
        for ids in ids.collect::<Vec<_>>().chunks(ENTRIES_MAX) {
            let words = ["XCLAIM", key, group, consumer, "0"];
            self.client.call(&[&words[..], ids, &["JUSTID"]].concat())?;
        }
        (self.renewed, self.is_search_due) = (Instant::now(), true);
        if self.rounds.is_some() {
            (self.notes).remove_stored(&mut self.client, &self.names, false)?;
            (self.notes).rewind(&mut self.client, &self.names, SILENCE_MS);
        }
        Ok(())
    }

    /// Returns some entries of silent workers, which then belong to this one.
    fn take_over(&mut self) -> Result<Vec<Entry>, Error> {
        let [key, group, consumer] = &self.names;
        let words = [
            "XAUTOCLAIM",
            key,
            group,
            consumer,
            &SILENCE_MS.to_string(),
            &self.cursor,
            "COUNT",
            "100",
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
            lines.extend(line);
            self.pending
                .push_back((self.written + lines.len() as u64, id));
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
        let mut pause = Duration::from_millis(1);
        loop {
            self.measure(stdin)?;
            if self.written - self.read <= unread_max {
                return Ok(());
            }
            if stdin.is_closed() {
                return Err(ErrorKind::BrokenPipe.into());
            }
            self.renew().map_err(io::Error::other)?;
            self.check_silence(stdin)?;
            thread::sleep(pause);
            pause = (pause * 2).min(PIPE_PAUSE_MAX);
        }
    }

    /// Finds out how much the program has read. If it has read more, it has processed what it had read before.
    fn measure(&mut self, stdin: &Input) -> io::Result<()> {
        let read = self.written - stdin.unread()?;
        if read > self.read {
            let released = self.release(stdin);
            let count = self.pending.partition_point(|(end, _)| *end <= released);
            self.removed += count;
            self.processed.extend(
                self.pending
                    .drain(..count)
                    .map(|(_, id)| (stdin.mark_output(), id)),
            );
            self.read = read;
        }
        Ok(())
    }

    /// The program has read on. Returns the bytes of input whose results it has written, or that a note covers.
    fn release(&mut self, stdin: &Input) -> u64 {
        let Some(rounds) = &mut self.rounds else {
            return self.read;
        };
        let position = Position {
            bytes: self.read,
            lines: self.removed + self.pending.partition_point(|(end, _)| *end <= self.read),
        };
        let has_printed = self.round_mark.as_ref().is_none_or(OutputMark::is_followed);
        if rounds.advance(position, has_printed, stdin.flushes_lines()) {
            self.round_mark = Some(stdin.mark_output());
        }
        let (flushed, released) = (rounds.flushed_bytes(), rounds.released_bytes());
        let [first, end] =
            [flushed, released].map(|bytes| self.pending.partition_point(|it| it.0 <= bytes));
        let (round, unflushed) = (rounds.output_round(), self.pending.range(first..end));
        self.notes.cover(&self.names[2], round, unflushed);
        self.notes.on_flushed(flushed, || stdin.mark_output());
        released
    }

    /// The entries that are not acknowledged and that the program has read.
    fn progress(&mut self) -> Progress {
        let count = self.pending.partition_point(|(end, _)| *end <= self.read);
        Progress {
            processed: std::mem::take(&mut self.processed),
            notes: std::mem::take(&mut self.notes),
            read: self.pending.drain(..count).map(|(_, id)| id).collect(),
        }
    }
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
