//! `marline import`: writes the keys of a Redis dump, a backup or a data directory into a node or cluster.
//!
//! ```text
//!   source   verified completely before anything is sent
//!   keys     SET key value [PXAT ms] [NX], RESTORE for other types, in batches; a batch is answered while the next
//!            one is sent; FUNCTION LOAD for libraries of functions
//! ```
//!
//! At most two batches of a thousand commands are unanswered. Their replies fit into the socket buffers even if all of
//! them are errors, so that neither side waits for the other to read.
//!
//! A command can be repeated. So the tool sends it again if a leader has changed or the connection was lost, and an
//! import that was interrupted can be started again.
//!
//! Deliberately absent: standard input, which cannot be read twice, and MIGRATE.

use std::collections::{BTreeMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::source::Source;
use crate::client::error::{ErrorClass, classify};
use crate::config::DATABASES;
use crate::tools::connection::{Connection, ConnectionError, Reply, Target};
use crate::tools::options::{Import, Options};
use crate::tools::output::{ErrorReplies, print, progress_bar};
use crate::tools::{EXIT_ERROR, EXIT_OK, Failure, unix_time};
use crate::wire::decode::Value as ReplyValue;
use crate::wire::encode::encode_request;
use crate::wire::quote::double_quoted;
use crate::wire::rdb::value::Value;
use crate::wire::rdb::write::payload;
use crate::wire::rdb::{Event, Key};

const BATCH_BYTES: usize = 256 * 1024;
const BATCH_COMMANDS: usize = 1000;
/// Default timeout of each reply.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Default time for which commands are sent again while none succeeds.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Imports a source. The exit code is 1 if any of its keys is not in the node afterwards, except expired ones.
pub(in crate::tools) fn run(options: &Options, import: &Import) -> Result<i32, Failure> {
    let bar = progress_bar(None, "{msg} {wide_bar} {percent}%, {eta}");
    let source = Source::open(import, &bar)?;
    let target = Target::new(options)?;
    let mut importer = Importer::open(&target, options.timeout, import.keep_existing, &bar)?;
    let read = source.read(&bar, &mut |event| importer.handle(event));
    let result = read.and_then(|()| importer.finish());
    importer.tally.print()?;
    result?;
    Ok(match importer.tally.is_complete() {
        true => EXIT_OK,
        false => EXIT_ERROR,
    })
}

/// Encoded commands that are sent together.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// The key of each command that is not answered, and where its command ends in `bytes`.
    keys: VecDeque<(Vec<u8>, usize)>,
    /// Where the first unanswered command begins.
    begin: usize,
}

impl Batch {
    /// The unanswered commands.
    fn unanswered(&self) -> &[u8] {
        &self.bytes[self.begin..]
    }

    /// Removes the first unanswered command. Returns its key and its bytes.
    fn pop(&mut self) -> Option<(Vec<u8>, &[u8])> {
        let (key, end) = self.keys.pop_front()?;
        let begin = std::mem::replace(&mut self.begin, end);
        Some((key, &self.bytes[begin..end]))
    }
}

/// How long commands are sent again.
struct Retries {
    /// The time after which the import fails.
    time: Duration,
    /// When the first command failed after the last one that succeeded.
    failing_since: Option<Instant>,
}

impl Retries {
    /// A command has failed: whether all have failed for too long.
    fn are_over(&mut self) -> bool {
        let since = self.failing_since.get_or_insert_with(Instant::now);
        since.elapsed() >= self.time
    }
}

/// Writes keys into the target.
pub(super) struct Importer<'o> {
    connection: Connection,
    target: Target<'o>,
    timeout: Duration,
    retries: Retries,
    keep_existing: bool,
    /// The database of the connection.
    db: u8,
    now_ms: i64,
    /// Commands that are not sent yet.
    batch: Batch,
    /// Batches that are sent and not answered completely.
    unanswered: VecDeque<Batch>,
    /// Commands that the node could not execute yet.
    rejected: Batch,
    pub(super) tally: Tally,
    pub(super) bar: ProgressBar,
}

impl<'o> Importer<'o> {
    /// Connects to the target. `timeout` limits each reply, and the time for which commands are sent again.
    pub(super) fn open(
        target: &Target<'o>,
        timeout: Option<Duration>,
        keep_existing: bool,
        bar: &ProgressBar,
    ) -> Result<Importer<'o>, Failure> {
        Ok(Importer {
            connection: Connection::open(target, None)?,
            target: target.clone(),
            timeout: timeout.unwrap_or(REPLY_TIMEOUT),
            retries: Retries {
                time: timeout.unwrap_or(RETRY_TIME),
                failing_since: None,
            },
            keep_existing,
            db: 0,
            now_ms: i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX),
            batch: Batch::default(),
            unanswered: VecDeque::new(),
            rejected: Batch::default(),
            tally: Tally::default(),
            bar: bar.clone(),
        })
    }

    /// Imports a key, or counts what cannot be imported.
    pub(super) fn handle(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Skipped(what) => self.tally.skip(what.into_owned()),
            Event::Library(code) => {
                let mut args = vec![b"FUNCTION".to_vec(), b"LOAD".to_vec()];
                args.extend((!self.keep_existing).then(|| b"REPLACE".to_vec()));
                args.push(code);
                return self.add(&args, b"library of functions".to_vec());
            }
            Event::Key(Key { db, .. }) if db >= DATABASES.into() => {
                self.tally.skip(format!("key of database {db}"));
            }
            Event::Key(key) => match key.value {
                Value::Other(name) => self.tally.skip(name.into_owned()),
                _ if key.expires_ms.is_some_and(|at| at <= self.now_ms) => {
                    self.tally.expired += 1;
                }
                value => {
                    self.select(key.db as u8)?;
                    return self.write(key.name, value, key.expires_ms);
                }
            },
        }
        Ok(())
    }

    /// Changes the database of the connection, after everything that was sent before.
    fn select(&mut self, db: u8) -> Result<(), Failure> {
        if db == self.db {
            return Ok(());
        }
        self.finish()?;
        self.db = db;
        let selected = self.send_select();
        selected.or_else(|error| self.reconnect(error))
    }

    fn send_select(&mut self) -> Result<(), ConnectionError> {
        let request = [b"SELECT".to_vec(), self.db.to_string().into_bytes()];
        self.connection.call(&request)?.checked("SELECT").map(drop)
    }

    fn write(
        &mut self,
        key: Vec<u8>,
        value: Value,
        expires_ms: Option<i64>,
    ) -> Result<(), Failure> {
        let time = expires_ms.map(|at| at.to_string().into_bytes());
        let args = match value {
            Value::String(value) => {
                let mut args = vec![b"SET".to_vec(), key, value];
                args.extend(time.into_iter().flat_map(|at| [b"PXAT".to_vec(), at]));
                args.extend(self.keep_existing.then(|| b"NX".to_vec()));
                args
            }
            value => {
                let time = time.unwrap_or_else(|| b"0".to_vec());
                let mut args = vec![b"RESTORE".to_vec(), key, time, payload(&value)];
                args.push(b"ABSTTL".to_vec());
                args.extend((!self.keep_existing).then(|| b"REPLACE".to_vec()));
                args
            }
        };
        let key = args[1].clone();
        self.add(&args, key)
    }

    /// Adds a command to the batch. `label`: what errors name.
    fn add(&mut self, args: &[Vec<u8>], label: Vec<u8>) -> Result<(), Failure> {
        encode_request(args, &mut self.batch.bytes);
        let end = self.batch.bytes.len();
        self.batch.keys.push_back((label, end));
        match end >= BATCH_BYTES || self.batch.keys.len() >= BATCH_COMMANDS {
            true => self.send(),
            false => Ok(()),
        }
    }

    /// Sends the batch, then receives the replies to the previous one.
    fn send(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        self.send_batch(batch)?;
        self.receive(1)
    }

    fn send_batch(&mut self, batch: Batch) -> Result<(), Failure> {
        let sent = self.connection.send_encoded(batch.unanswered());
        self.unanswered.push_back(batch);
        sent.or_else(|error| self.reconnect(error))
    }

    /// Sends the last batch, and receives all replies.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        self.send()?;
        self.receive(0)
    }

    /// Receives replies until at most `left` batches are unanswered.
    fn receive(&mut self, left: usize) -> Result<(), Failure> {
        while self.unanswered.len() > left {
            let is_answered = |batch: &mut Batch| batch.keys.is_empty();
            if self.unanswered.pop_front_if(is_answered).is_none() {
                match self.connection.receive_within(Some(self.timeout)) {
                    Ok(reply) => self.on_reply(&reply)?,
                    Err(error) => self.reconnect(error)?,
                }
            } else if !self.rejected.keys.is_empty() {
                thread::sleep(RETRY_PAUSE);
                let batch = std::mem::take(&mut self.rejected);
                self.send_batch(batch)?;
            }
        }
        Ok(())
    }

    fn on_reply(&mut self, reply: &Reply) -> Result<(), Failure> {
        let answered = self.unanswered.front_mut().and_then(Batch::pop);
        let Some((key, command)) = answered else {
            return Ok(());
        };
        let Some(text) = reply.error() else {
            self.retries.failing_since = None;
            match reply {
                Reply::Value(ReplyValue::Nil) => self.tally.existing += 1,
                _ => self.tally.imported += 1,
            }
            return Ok(());
        };
        let is_library = text.starts_with(b"ERR Library ") && text.ends_with(b" already exists");
        if text.starts_with(b"BUSYKEY ") || is_library {
            self.retries.failing_since = None;
            self.tally.existing += 1;
            return Ok(());
        }
        // These commands can be repeated, even if they may have been executed.
        if matches!(
            classify(text),
            ErrorClass::NotReady | ErrorClass::UnknownOutcome
        ) {
            self.rejected.bytes.extend_from_slice(command);
            let end = self.rejected.bytes.len();
            self.rejected.keys.push_back((key, end));
            if self.retries.are_over() {
                return Err(ConnectionError::Rejected("SET", text.to_vec()).into());
            }
            return Ok(());
        }
        let mut label = Vec::new();
        double_quoted(&key, &mut label);
        self.tally.errors.add(&self.bar, &label, text);
        Ok(())
    }

    /// Opens another connection after an error, and sends all unanswered commands again.
    fn reconnect(&mut self, mut error: ConnectionError) -> Result<(), Failure> {
        while matches!(error, ConnectionError::Cause(_)) && !self.retries.are_over() {
            thread::sleep(RETRY_PAUSE);
            match self.resend() {
                Ok(()) => return Ok(()),
                Err(next) => error = next,
            }
        }
        Err(error.into())
    }

    fn resend(&mut self) -> Result<(), ConnectionError> {
        self.connection = Connection::open(&self.target, None)?;
        if self.db > 0 {
            self.send_select()?;
        }
        let mut batches = self.unanswered.iter();
        batches.try_for_each(|batch| self.connection.send_encoded(batch.unanswered()))
    }
}

/// The number of keys by result.
#[derive(Debug, Default)]
pub(super) struct Tally {
    imported: u64,
    expired: u64,
    /// Keys that existed and were not overwritten.
    existing: u64,
    errors: ErrorReplies,
    /// By type, or by the reason.
    skipped: BTreeMap<String, u64>,
}

impl Tally {
    fn skip(&mut self, what: String) {
        *self.skipped.entry(what).or_default() += 1;
    }

    /// Whether nothing was left out.
    pub(super) fn is_complete(&self) -> bool {
        self.errors.count == 0 && self.skipped.is_empty()
    }

    /// Prints the summary.
    pub(super) fn print(&self) -> Result<(), Failure> {
        self.errors.finish();
        let mut text = String::new();
        for (what, count) in &self.skipped {
            text.push_str(&format!("skipped {count}: {what}\n"));
        }
        let skipped: u64 = self.skipped.values().sum();
        text.push_str(&format!(
            "imported: {}, expired: {}, existing: {}, failed: {}, skipped: {skipped}\n",
            self.imported, self.expired, self.existing, self.errors.count
        ));
        print(text.as_bytes())
    }
}
