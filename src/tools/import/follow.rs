//! `marline import --follow`: applies the commands that the source executes.
//!
//! ```text
//!   source -> received -> complete transactions -> target, pipelined -> all replies -> acknowledged to the source
//! ```
//!
//! Each round sends everything that has arrived, so that batches grow with the load. The commands run in order, but not
//! in transactions: a cluster rejects those over several shards, and one unknown command would void a whole one. An
//! incomplete transaction at the end is dropped, as a replica does.
//!
//! A command like `INCR` cannot be repeated. If the target may have executed a command or not, the import fails and has
//! to be started again.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::expiries::Expiries;
use super::importer::REPLY_TIMEOUT;
use super::replication::{BUFFER_HINT, Replication, Resumed, Status};
use crate::client::error::{Cause, ErrorClass, classify};
use crate::config::DATABASES;
use crate::tools::connection::{Connection, ConnectionError, Target};
use crate::tools::output::{counted, print, print_error, print_error_line, progress_bar};
use crate::tools::{Failure, Tool, interrupt_flag};
use crate::wire::encode::encode_request;
use crate::wire::number::parse_u64;
use crate::wire::quote::double_quoted;
use crate::wire::request::{Args, Limits, OwnedArgs, Parser};

/// How often the source is asked for its offset.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// How often the progress is printed if there is no terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long to try to reach a source after the connection was lost.
const RESUME_TIME: Duration = Duration::from_secs(60);
const RESUME_PAUSE: Duration = Duration::from_millis(200);
const CAUGHT_UP: &str = "the target has all data. To move the application: stop it, press Ctrl-C here, wait for the end of \
    the import, and start the application with the address of the target";
const START_AGAIN: &str =
    "The data of the target may be incomplete: remove it with FLUSHALL and start the import again.";

/// Commands to send together.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// Where each command ends.
    ends: Vec<usize>,
}

impl Batch {
    fn push(&mut self, args: Args<'_>) {
        let words: Vec<&[u8]> = args.iter().collect();
        encode_request(&words, &mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    fn append(&mut self, other: &Batch) {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.ends.extend(other.ends.iter().map(|end| begin + end));
    }
}

/// What became of the commands.
#[derive(Default)]
struct Tally {
    executed: u64,
    /// Number of error replies by the name of the command.
    failed: BTreeMap<String, u64>,
    /// Commands for databases that the target does not have.
    skipped: u64,
}

impl Tally {
    fn is_complete(&self) -> bool {
        self.failed.is_empty() && self.skipped == 0
    }

    fn print(&self) -> Result<(), Failure> {
        let mut text = String::new();
        for (name, count) in &self.failed {
            text.push_str(&format!("failed {count}: {name}\n"));
        }
        let failed: u64 = self.failed.values().sum();
        text.push_str(&format!(
            "commands executed: {}, failed: {failed}, skipped: {}\n",
            self.executed, self.skipped
        ));
        print(text.as_bytes())
    }
}

/// Applies the commands of a source after its snapshot.
pub(super) struct Follower<'f, 'o> {
    source: &'f mut Replication<'o>,
    status: Status<'o>,
    target: Connection,
    expiries: &'f mut Expiries,
    /// The database of the next command.
    db: u64,
    /// Commands to send next.
    batch: Batch,
    /// The commands of a transaction that has not arrived completely.
    transaction: Option<Batch>,
    /// The offset after the commands of `batch`.
    ready: u64,
    /// The offset after the last command that was executed.
    applied: u64,
    tally: Tally,
    progress: Progress,
    /// Set by Ctrl-C.
    interrupt: Arc<AtomicBool>,
}

fn interrupted() -> Failure {
    Failure::error(format!("interrupted before the last writes. {START_AGAIN}"))
}

impl<'f, 'o> Follower<'f, 'o> {
    /// Prepares to follow the source from the end of its snapshot. `db` is the database of the first command.
    pub(super) fn open(
        source: &'f mut Replication<'o>,
        status: Status<'o>,
        target: &Target<'o>,
        expiries: &'f mut Expiries,
        db: u64,
    ) -> Result<Follower<'f, 'o>, Failure> {
        let offset = source.offset();
        // A source without a disk sends no commands before this.
        source.acknowledge(offset, true);
        let mut follower = Follower {
            source,
            status,
            target: Connection::open(&target.with_default_timeout(REPLY_TIMEOUT), None)?,
            expiries,
            db,
            batch: Batch::default(),
            transaction: None,
            ready: offset,
            applied: offset,
            tally: Tally::default(),
            progress: Progress::new(),
            interrupt: interrupt_flag(),
        };
        follower.select(db);
        Ok(follower)
    }

    /// Applies commands until Ctrl-C, or until the source has stopped. Returns whether nothing was left out.
    pub(super) fn run(mut self) -> Result<bool, Failure> {
        let result = self.follow();
        self.progress.bar.finish_and_clear();
        self.tally.print()?;
        result?;
        Ok(self.tally.is_complete())
    }

    fn follow(&mut self) -> Result<(), Failure> {
        // After Ctrl-C, `until` is the last offset to apply as soon as the source has reported it.
        let (mut is_ending, mut until) = (false, None);
        loop {
            let received = self.source.receive();
            self.apply_received()?;
            if let Err(cause) = received
                && !self.resume(&cause)?
            {
                return self.check_end();
            }
            if self.interrupt.swap(false, Ordering::Relaxed) {
                if is_ending {
                    return Err(interrupted());
                }
                is_ending = true;
            }
            if is_ending && until.is_none() {
                let offset = self.status.offset().ok();
                until = offset.map(|offset| offset.unwrap_or(self.ready));
            }
            if until.is_some_and(|until| self.applied >= until) {
                return Ok(());
            }
            if self.progress.asked.elapsed() >= STATUS_INTERVAL {
                self.measure();
            }
        }
    }

    /// Executes all complete commands that have arrived.
    fn apply_received(&mut self) -> Result<(), Failure> {
        let mut is_asked = false;
        while let Some(command) = self.source.next_command()? {
            is_asked |= command.args().at(0).eq_ignore_ascii_case(b"REPLCONF");
            self.add(command.args());
            if self.transaction.is_none() {
                self.ready = self.source.offset();
            }
        }
        self.execute()?;
        self.applied = self.ready;
        self.source.acknowledge(self.applied, is_asked);
        Ok(())
    }

    fn add(&mut self, args: Args<'_>) {
        match args.at(0).to_ascii_lowercase().as_slice() {
            b"ping" | b"replconf" => {}
            b"multi" => self.transaction = Some(Batch::default()),
            b"exec" => {
                if let Some(transaction) = self.transaction.take() {
                    self.batch.append(&transaction);
                }
            }
            b"select" => self.select(args.get(1).and_then(parse_u64).unwrap_or(u64::MAX)),
            _ => match u8::try_from(self.db).ok().filter(|&db| db < DATABASES) {
                None => self.tally.skipped += 1,
                Some(db) => {
                    let replaced = self.expiries.replace(db, args);
                    self.push(replaced.as_ref().map_or(args, OwnedArgs::args));
                }
            },
        }
    }

    fn select(&mut self, db: u64) {
        self.db = db;
        if db < DATABASES.into() {
            let mut select = OwnedArgs::default();
            select.push(b"SELECT");
            select.push(db.to_string().as_bytes());
            self.push(select.args());
        }
    }

    fn push(&mut self, args: Args<'_>) {
        self.transaction
            .as_mut()
            .unwrap_or(&mut self.batch)
            .push(args);
    }

    /// Sends the batch and receives its replies.
    fn execute(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        let lost = |error: ConnectionError| {
            let message = format!("{}\n{START_AGAIN}", error.message(&"the target"));
            Failure::Exit(error.exit_code(), message)
        };
        self.target.send_encoded(&batch.bytes).map_err(lost)?;
        let mut begin = 0;
        for end in batch.ends {
            let reply = self.target.receive().map_err(lost)?;
            match reply.error() {
                Some(text) => self.on_error(&batch.bytes[begin..end], text)?,
                None => self.tally.executed += 1,
            }
            begin = end;
        }
        Ok(())
    }

    /// Counts the error of a command, and prints the first one of each command.
    fn on_error(&mut self, command: &[u8], text: &[u8]) -> Result<(), Failure> {
        let mut parser = Parser::default();
        // The command was encoded here.
        let _ = parser.next(command, &Limits::trusted(usize::MAX), false);
        let args = parser.args(command);
        let name = String::from_utf8_lossy(args.at(0)).to_ascii_uppercase();
        let mut line = name.clone().into_bytes();
        if let Some(key) = args.get(1) {
            line.push(b' ');
            double_quoted(key, &mut line);
        }
        line.extend_from_slice(b": ");
        line.extend_from_slice(text);
        if classify(text) != ErrorClass::Rejected || name == "SELECT" {
            let line = String::from_utf8_lossy(&line);
            return Err(Failure::error(format!("{line}\n{START_AGAIN}")));
        }
        let count = self.tally.failed.entry(name).or_default();
        *count += 1;
        if *count == 1 {
            self.progress.bar.suspend(|| print_error_line(&line));
        }
        Ok(())
    }

    /// Asks the source for the offset of its last write, and shows how far the target is behind.
    fn measure(&mut self) {
        self.progress.asked = Instant::now();
        // If the source is unreachable, the main connection has the error.
        if let Ok(Some(offset)) = self.status.offset() {
            self.progress
                .show(offset, self.applied, self.tally.executed);
        }
    }

    /// Continues after the connection was lost. Returns false if the source has stopped.
    fn resume(&mut self, cause: &Cause) -> Result<bool, Failure> {
        let begun = Instant::now();
        loop {
            let error = match self.source.resume() {
                Ok(Resumed::Continued) => {
                    self.progress
                        .print("continuing after a lost connection to the source");
                    return Ok(true);
                }
                Ok(Resumed::Impossible) => {
                    let message = format!(
                        "the source has closed the connection and does not have the missing commands any more ({cause}). \
                         {START_AGAIN}\n{BUFFER_HINT}"
                    );
                    return Err(Failure::error(message));
                }
                Err(error) => error,
            };
            if let ConnectionError::Cause(Cause::Connect(error)) = &error
                && error.kind() == ErrorKind::ConnectionRefused
            {
                self.progress.print("the source has stopped");
                return Ok(false);
            }
            if begun.elapsed() >= RESUME_TIME {
                let message = format!("{}\n{START_AGAIN}", error.message(&"the source"));
                return Err(Failure::Exit(error.exit_code(), message));
            }
            if self.interrupt.load(Ordering::Relaxed) {
                return Err(interrupted());
            }
            thread::sleep(RESUME_PAUSE);
        }
    }

    /// Fails if the source had more than was applied.
    fn check_end(&self) -> Result<(), Failure> {
        let source_offset = self.progress.source_offset.unwrap_or_default();
        match source_offset.saturating_sub(self.applied) {
            0 => Ok(()),
            missing => Err(Failure::error(format!(
                "the last {missing} bytes of commands that the source has executed are missing"
            ))),
        }
    }
}

/// How far the target is behind the source.
struct Progress {
    bar: ProgressBar,
    /// Offset of the last write of the source when it was asked last, if it was and knows.
    source_offset: Option<u64>,
    asked: Instant,
    printed: Instant,
    has_caught_up: bool,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            bar: progress_bar(None, "{spinner} {msg}"),
            source_offset: None,
            asked: Instant::now(),
            printed: Instant::now(),
            has_caught_up: false,
        }
    }

    /// Prints a message above the progress.
    fn print(&self, message: &str) {
        self.bar.suspend(|| print_error(Tool::Import, message));
    }

    /// Shows the progress after the source has reported its `offset`.
    fn show(&mut self, offset: u64, applied: u64, executed: u64) {
        let before = self.source_offset.replace(offset);
        if !self.has_caught_up && before.is_some_and(|before| applied >= before) {
            self.has_caught_up = true;
            self.print(CAUGHT_UP);
        }
        let behind = counted(offset.saturating_sub(applied), "byte");
        let message = format!("{} executed, {behind} behind", counted(executed, "command"));
        if self.bar.is_hidden() && self.printed.elapsed() >= REPORT_INTERVAL {
            self.printed = Instant::now();
            self.print(&message);
        }
        self.bar.set_message(message);
    }
}
