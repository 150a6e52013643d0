//! Reads the data of a running Redis or Valkey server as one of its replicas does.
//!
//! ```text
//!   AUTH, PING, REPLCONF …     with replies in RESP
//!   PSYNC ? -1                 +FULLRESYNC id offset; servers before 2.8 have only SYNC, which lacks this line
//!   $length | $EOF:mark        the snapshot follows: `length` bytes, or all bytes before the mark
//!   command …                  RESP arrays without end; each of their bytes increments the offset
//! ```
//!
//! Empty lines keep the connection alive while the source prepares the snapshot. After a lost connection, `PSYNC id
//! offset` continues the stream (`+CONTINUE`) if the source still has the commands since then in its backlog.
//!
//! A thread acknowledges the offset every second, also while the import waits for its target: the source disconnects a
//! replica that is silent for `repl-timeout`. The acknowledged offset is that of the commands which the target has
//! executed, so `WAIT` on the source is right about the import.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::error::Cause;
use crate::client::stream::Stream;
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::transfer::link::info_field;
use crate::tools::transfer::replicas::Replicas;
use crate::wire::encode::encode_request;
use crate::wire::number::parse_u64;
use crate::wire::request::{Limits, OwnedArgs, Parser, Progress};

/// How long the source may be silent; it sends something every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// There is nothing to acknowledge: the snapshot is not imported yet.
const NO_OFFSET: u64 = u64::MAX;
const READ_BYTES: usize = 256 * 1024;
/// Maximum length of an argument, as `proto-max-bulk-len` of the source may allow.
const ARGUMENT_BYTES_MAX: usize = 4 << 30;
/// Length of the mark after a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// Why a connection is lost if the import is slow, and how to avoid it.
pub(super) const BUFFER_HINT: &str = "\
If the log of the source mentions output buffer limits, the import was too slow for its writes. Raise the limit there \
and start again: CONFIG SET client-output-buffer-limit \"replica 0 0 0\"";

const NO_MASTER: &str = "It is a replica without a connection to its master: import from the master, or try again later.";

/// A position in the stream of commands of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Position {
    /// Identifies the stream.
    id: String,
    offset: u64,
}

/// The connection to the source.
pub(super) struct Replication<'o> {
    source: Target<'o>,
    stream: Stream,
    /// Only from the beginning of the snapshot: the source sends it when its replicas have been silent for a while.
    acknowledgements: Option<Acknowledgements>,
    /// Received bytes, of which the first `at` are processed.
    input: Vec<u8>,
    at: usize,
    received_at: Instant,
    parser: Parser,
    /// The position of `input[at]`; `None`: the source has only SYNC.
    position: Option<Position>,
}

impl<'o> Replication<'o> {
    /// Connects and requests all data.
    pub(super) fn open(source: &Target<'o>) -> Result<Replication<'o>, Failure> {
        let failed = |error: ConnectionError| failure(source, &error);
        let mut replication = Replication::connect(source).map_err(failed)?;
        replication.send(&["PSYNC", "?", "-1"]).map_err(failed)?;
        let reply = replication.line(None).map_err(failed)?;
        replication.position = full_resync(&reply);
        if replication.position.is_none() {
            let is_old = reply.starts_with(b"-ERR") && !reply.starts_with(b"-ERR Can't");
            if !is_old {
                return Err(failed(rejected(&reply)));
            }
            // The snapshot, or an error, is the reply to SYNC.
            replication.send(&["SYNC"]).map_err(failed)?;
        }
        Ok(replication)
    }

    /// Connects, authenticates and introduces the import as a replica.
    fn connect(source: &Target<'o>) -> Result<Replication<'o>, ConnectionError> {
        let mut connection = Connection::open(source, None)?;
        // Port 0: no server can be reached at this address.
        let port = ["REPLCONF", "listening-port", "0"].as_slice();
        let abilities = ["REPLCONF", "capa", "eof", "capa", "psync2"].as_slice();
        // Valkey sends no snapshot to a replica whose version lacks one of its types.
        let version = ["REPLCONF", "version", "9.2.0"].as_slice();
        for words in [["PING"].as_slice(), port, abilities, version] {
            let reply = connection.call(words)?;
            // Servers do not know all of REPLCONF, which they do not need.
            let is_unknown = reply.error().is_some_and(|text| text.starts_with(b"ERR"));
            if words.len() == 1 || !is_unknown {
                reply.checked(if words.len() == 1 { "PING" } else { "REPLCONF" })?;
            }
        }
        let stream = connection.into_stream();
        Ok(Replication {
            source: source.clone(),
            acknowledgements: None,
            stream,
            input: Vec::new(),
            at: 0,
            received_at: Instant::now(),
            parser: Parser::default(),
            position: None,
        })
    }

    fn send(&mut self, words: &[&str]) -> Result<(), ConnectionError> {
        let mut request = Vec::new();
        encode_request(words, &mut request);
        Ok(self.stream.write_all(&request).map_err(Cause::Lost)?)
    }

    /// Receives more input. Returns false if there is none for a tenth of a second, and fails if the source is silent
    /// for too long.
    pub(super) fn receive(&mut self) -> Result<bool, Cause> {
        self.input.drain(..self.at);
        self.at = 0;
        let length = self.input.len();
        self.input.resize(length + READ_BYTES, 0);
        let received = self.stream.receive(&mut self.input[length..]);
        let count = *received.as_ref().unwrap_or(&0);
        self.input.truncate(length + count);
        if count > 0 {
            self.received_at = Instant::now();
        } else if received.is_ok() && self.received_at.elapsed() >= SILENCE_MAX {
            return Err(Cause::Timeout(SILENCE_MAX));
        }
        received.map(|count| count > 0)
    }

    /// Waits for more input.
    fn wait(&mut self, interrupt: Option<&AtomicBool>) -> Result<(), ConnectionError> {
        while !interrupt.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            if self.receive()? {
                return Ok(());
            }
        }
        Err(ConnectionError::Interrupted)
    }

    /// Returns the next line that is not empty.
    fn line(&mut self, interrupt: Option<&AtomicBool>) -> Result<Vec<u8>, ConnectionError> {
        loop {
            let rest = &self.input[self.at..];
            let Some(end) = memchr::memchr(b'\n', rest) else {
                self.wait(interrupt)?;
                continue;
            };
            let line = rest[..end].trim_ascii_end().to_vec();
            self.at += end + 1;
            if !line.is_empty() {
                return Ok(line);
            }
        }
    }

    /// Waits until the source sends the snapshot, and returns a reader that ends with it, or fails after `interrupt`.
    pub(super) fn snapshot<'r>(
        &'r mut self,
        interrupt: &'r AtomicBool,
    ) -> Result<Snapshot<'r, 'o>, Failure> {
        let header = self.line(Some(interrupt));
        let header = header.map_err(|error| failure(&self.source, &error))?;
        let end = match header.strip_prefix(b"$EOF:") {
            Some(mark) => mark.try_into().ok().map(End::Mark),
            None => header
                .strip_prefix(b"$")
                .and_then(parse_u64)
                .map(End::Length),
        };
        let end = end.ok_or_else(|| rejected(&header));
        let started =
            end.and_then(|end| Ok((end, Acknowledgements::start(&self.stream, NO_OFFSET)?)));
        let (end, acknowledgements) = started.map_err(|error| failure(&self.source, &error))?;
        self.acknowledgements = Some(acknowledgements);
        Ok(Snapshot {
            replication: self,
            end,
            interrupt,
        })
    }

    /// Returns the next command that is received completely.
    pub(super) fn next_command(&mut self) -> Result<Option<OwnedArgs>, Failure> {
        loop {
            let rest = &self.input[self.at..];
            let limits = Limits::trusted(ARGUMENT_BYTES_MAX);
            let progress = self.parser.next(rest, &limits, false);
            let (consumed, command) = match progress {
                Ok(Progress::Request { consumed }) => {
                    (consumed, Some(OwnedArgs::copy(self.parser.args(rest))))
                }
                Ok(Progress::Skipped { consumed } | Progress::Telnet { consumed, .. }) => {
                    (consumed, None)
                }
                Ok(Progress::Incomplete) => return Ok(None),
                Err(error) => {
                    let (source, text) = (&self.source, error.text());
                    let message = format!("{source}: the commands cannot be read: {text}");
                    return Err(Failure::error(message));
                }
            };
            self.at += consumed;
            if let Some(position) = &mut self.position {
                position.offset += consumed as u64;
            }
            if command.is_some() {
                return Ok(command);
            }
        }
    }

    /// Identifies the stream of commands; `None` if the source has only SYNC.
    pub(super) fn id(&self) -> Option<&str> {
        self.position.as_ref().map(|position| position.id.as_str())
    }

    /// The offset after the last command; 0 if the source has only SYNC.
    pub(super) fn offset(&self) -> u64 {
        self.position.as_ref().map_or(0, |position| position.offset)
    }

    /// Sets the offset to acknowledge; `now`: without waiting for the next second.
    pub(super) fn acknowledge(&self, offset: u64, now: bool) {
        // Servers that have only SYNC do not know the command.
        let acknowledgements = self
            .acknowledgements
            .as_ref()
            .filter(|_| self.position.is_some());
        let Some(Acknowledgements { applied, wake }) = acknowledgements else {
            return;
        };
        applied.store(offset, Ordering::Relaxed);
        if now {
            // The thread has ended if the connection is lost, which the next read reports.
            let _ = wake.send(());
        }
    }

    /// Connects again after the connection was lost, and continues after the last received byte.
    pub(super) fn resume(&mut self) -> Result<Resumed, ConnectionError> {
        let Some(Position { id, offset }) = &self.position else {
            return Ok(Resumed::Impossible);
        };
        let mut next = Replication::connect(&self.source)?;
        let received = offset + (self.input.len() - self.at) as u64;
        next.send(&["PSYNC", id, &(received + 1).to_string()])?;
        let reply = next.line(None)?;
        if full_resync(&reply).is_some() {
            return Ok(Resumed::Impossible);
        }
        let Some(id) = reply.strip_prefix(b"+CONTINUE") else {
            return Err(rejected(&reply));
        };
        // The stream has another name after a failover.
        let id = String::from_utf8_lossy(id.trim_ascii()).into_owned();
        if let Some(position) = self.position.as_mut().filter(|_| !id.is_empty()) {
            position.id = id;
        }
        let before = self.acknowledgements.as_ref();
        let applied = before.map_or(NO_OFFSET, |before| before.applied.load(Ordering::Relaxed));
        self.acknowledgements = Some(Acknowledgements::start(&next.stream, applied)?);
        self.input.extend_from_slice(&next.input[next.at..]);
        self.stream = next.stream;
        self.received_at = Instant::now();
        Ok(Resumed::Continued)
    }
}

/// The result of connecting again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resumed {
    Continued,
    /// The source does not have the missing commands any more.
    Impossible,
}

/// Parses `+FULLRESYNC id offset`.
fn full_resync(reply: &[u8]) -> Option<Position> {
    let reply = str::from_utf8(reply).ok()?;
    let (id, offset) = reply.strip_prefix("+FULLRESYNC ")?.split_once(' ')?;
    Some(Position {
        id: id.to_owned(),
        offset: parse_u64(offset.as_bytes())?,
    })
}

/// The error for a reply to PSYNC or SYNC.
fn rejected(reply: &[u8]) -> ConnectionError {
    match reply.strip_prefix(b"-") {
        Some(text) => ConnectionError::Rejected("PSYNC", text.to_vec()),
        None => {
            let reply = String::from_utf8_lossy(reply);
            ConnectionError::Unexpected("PSYNC", format!("{reply:.80}"))
        }
    }
}

/// The failure because of an error of the source, with a hint.
pub(super) fn failure(source: &Target<'_>, error: &ConnectionError) -> Failure {
    let message = error.message(source);
    let hint = match error {
        ConnectionError::Rejected(_, text) => hint(&String::from_utf8_lossy(text)),
        _ => "",
    };
    let message = format!("{message}\n{hint}").trim_end().to_owned();
    Failure::Exit(error.exit_code(), message)
}

/// What a user can do about an error reply of the source.
fn hint(text: &str) -> &'static str {
    match text.split(' ').next().unwrap_or_default() {
        "NOAUTH" => {
            "It requires a password: --source-password-file FILE, and redis://USER@HOST:PORT if it has users."
        }
        "NOPERM" => "The user needs these rights on the source: +ping +replconf +psync +sync +info",
        "LOADING" => "It is loading its data: start the import when it is ready.",
        "NOMASTERLINK" | "MASTERDOWN" => NO_MASTER,
        _ if text.starts_with("ERR Can't SYNC") => NO_MASTER,
        _ if text.starts_with("ERR unknown command") => {
            "It does not support replication, or does not allow it, as many hosted services: import its dump.rdb \
             instead."
        }
        _ => "",
    }
}

/// The end of a snapshot.
#[derive(Debug, Clone, Copy)]
enum End {
    /// After this number of bytes.
    Length(u64),
    /// Before this mark.
    Mark([u8; MARK_BYTES]),
}

/// Reads the snapshot of a source.
pub(super) struct Snapshot<'r, 'o> {
    replication: &'r mut Replication<'o>,
    end: End,
    interrupt: &'r AtomicBool,
}

impl Read for Snapshot<'_, '_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Snapshot {
            replication,
            end,
            interrupt,
        } = self;
        loop {
            let rest = &replication.input[replication.at..];
            let ready = match end {
                End::Length(0) => return Ok(0),
                End::Length(left) => usize::try_from(*left).unwrap_or(usize::MAX).min(rest.len()),
                End::Mark(mark) => match memchr::memmem::find(rest, mark) {
                    Some(0) => {
                        replication.at += MARK_BYTES;
                        *end = End::Length(0);
                        return Ok(0);
                    }
                    Some(length) => length,
                    // The last bytes may be the beginning of the mark.
                    None => (rest.len() + 1).saturating_sub(MARK_BYTES),
                },
            };
            let count = ready.min(out.len());
            if count > 0 {
                out[..count].copy_from_slice(&rest[..count]);
                replication.at += count;
                if let End::Length(left) = end {
                    *left -= count as u64;
                }
                return Ok(count);
            }
            replication
                .wait(Some(interrupt))
                .map_err(|error| match error {
                    ConnectionError::Cause(Cause::Lost(error)) => error,
                    error => io::Error::other(error.message(&"the source")),
                })?;
        }
    }
}

/// The thread that acknowledges the offset. It ends when this is dropped.
struct Acknowledgements {
    /// Offset of the executed commands, or [`NO_OFFSET`].
    applied: Arc<AtomicU64>,
    wake: Sender<()>,
}

impl Acknowledgements {
    fn start(stream: &Stream, applied: u64) -> Result<Acknowledgements, ConnectionError> {
        let applied = Arc::new(AtomicU64::new(applied));
        let (wake, woken) = mpsc::channel();
        let (stream, offset) = (
            stream.try_clone().map_err(Cause::Lost)?,
            Arc::clone(&applied),
        );
        thread::spawn(move || acknowledge(stream, &offset, &woken));
        Ok(Acknowledgements { applied, wake })
    }
}

fn acknowledge(mut stream: Stream, applied: &AtomicU64, woken: &Receiver<()>) {
    while woken.recv_timeout(ACKNOWLEDGE_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
        let mut request = Vec::new();
        match applied.load(Ordering::Relaxed) {
            NO_OFFSET => request.push(b'\n'),
            offset => encode_request(&["REPLCONF", "ACK", &offset.to_string()], &mut request),
        }
        if stream.write_all(&request).is_err() {
            return;
        }
    }
}

/// What the source reports about itself on a second connection.
pub(super) struct Status<'o> {
    source: Target<'o>,
    connection: Option<Connection>,
    pub(super) replicas: Replicas,
}

impl<'o> Status<'o> {
    pub(super) fn new(source: &Target<'o>) -> Status<'o> {
        Status {
            source: source.clone(),
            connection: None,
            replicas: Replicas::default(),
        }
    }

    /// Asks the source.
    pub(super) fn report(&mut self) -> Result<Report, ConnectionError> {
        let mut connection = match self.connection.take_if(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => Connection::open(&self.source, None)?,
        };
        // The default sections, because servers before 7.0 accept only one name.
        let reply = connection.execute("INFO", &[])?;
        self.connection = Some(connection);
        let info = match &reply {
            Reply::Value(value) => value.text().unwrap_or_default(),
            Reply::Line(_) | Reply::Json(_) => "",
        };
        self.replicas.observe(info);
        Ok(Report::parse(info))
    }
}

/// The position of a source in its stream of commands, from `INFO`.
pub(super) struct Report {
    /// The id of its stream of commands; `None` before Redis 4.0.
    pub(super) id: Option<String>,
    /// The offset of its last write; `None` if it is a replica that has lost its master.
    offset: Option<u64>,
    /// It is a master that accepts no more writes, and exits when its replicas have all of them.
    pub(super) is_stopping: bool,
    /// It lists no database with keys.
    is_empty: bool,
}

impl Report {
    pub(super) fn parse(info: &str) -> Report {
        let field = |name| info_field(info, name);
        let offset = field("master_repl_offset").and_then(|digits| parse_u64(digits.as_bytes()));
        Report {
            id: field("master_replid").map(str::to_owned),
            offset: offset.filter(|_| field("master_link_status") != Some("down")),
            is_stopping: field("shutdown_in_milliseconds").is_some()
                && field("role") == Some("master"),
            is_empty: info.trim_end().ends_with("# Keyspace")
                || info.contains("# Keyspace\r\n\r\n"),
        }
    }

    /// Whether its stream of commands has this id, as those of its master and its replicas.
    pub(super) fn has_id(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    pub(super) fn may_have_keys(&self) -> bool {
        !self.is_empty
    }

    /// The offset of its last write, if it is one of the stream with this id.
    pub(super) fn offset_of(&self, id: &str) -> Option<u64> {
        self.offset
            .filter(|_| self.id.as_ref().is_none_or(|own| own == id))
    }
}
