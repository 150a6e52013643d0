//! A blocking connection to one node: sends requests and receives replies, each within a timeout.
//!
//! The connection does not match replies to requests; its user counts them. After an error it must be closed, because
//! later replies would be matched to the wrong command.

use std::io::{self, ErrorKind, Write};
use std::time::{Duration, Instant};

use super::builder::Builder;
use super::error::{Cause, ErrorClass, classify};
use super::identity::{Answer, Expected, Refusal};
use super::members::Members;
use super::membership::{Membership, Probe};
use super::stream::{IdleState, Stream, is_interrupted};
use crate::order::mark;
use crate::wire::decode::{DecodeError, Decoder, Limits, Value};
use crate::wire::encode::encode_request;

const READ_BYTES: usize = 64 * 1024;
/// Least time between two requests for the members.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// That time for each member of a large cluster, whose list is long.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(100);
/// Longest timeout of a [`Probe::Brief`].
const BRIEF_TIMEOUT: Duration = Duration::from_millis(500);

/// A connection of a [`Client`](super::Client).
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream,
    decoder: Decoder,
    buffer: Box<[u8]>,
    /// Maximum length of a reply.
    reply_bytes_max: usize,
    /// Whether the node has reported the client's cluster, or can report none.
    is_checked: bool,
    /// Whether the node sends [marks](mark); `None`: it was not asked.
    has_marks: Option<bool>,
    /// Whether the last reply had one.
    is_marked: bool,
    /// When the node is next asked for the members; `None`: it cannot list any that the client could use.
    members_due: Option<Instant>,
    /// Whether it leads to the announced address of the node.
    is_direct: bool,
}

impl Connection {
    /// Connects to `node`, a `host:port`, checks its cluster, and authenticates. The node may not be ready.
    pub(super) fn open(
        node: &str,
        config: &Builder,
        cluster: &Membership,
    ) -> Result<Connection, Cause> {
        let mut connection = Connection::connect(node, config).map_err(Cause::Connect)?;
        connection.check(node, config, cluster)?;
        let call = |request: &[u8]| connection.call(request, config.reply_timeout);
        match log_in(config, call)? {
            Some(error) => Err(Cause::ErrorReply(error)),
            None => Ok(connection),
        }
    }

    /// Asks `node` for its cluster id, on a connection of its own.
    fn probe(node: &str, config: &Builder, probe: Probe) -> Answer {
        let config = &mut config.clone();
        if probe == Probe::Brief {
            config.connect_timeout = config.connect_timeout.min(BRIEF_TIMEOUT);
        }
        let connection = Connection::connect(node, config).ok();
        let answer = connection.and_then(|mut it| it.ask(config.connect_timeout).ok());
        answer.unwrap_or(Answer::Unreachable)
    }

    /// Checks the cluster of the node, unless that was done. Returns the error of a node that must get no command yet.
    ///
    /// # Errors
    /// The connection has failed, or leads to another cluster.
    pub(super) fn check(
        &mut self,
        node: &str,
        config: &Builder,
        cluster: &Membership,
    ) -> Result<Option<Vec<u8>>, Cause> {
        // Another client of the program may have met a recovered node.
        self.is_checked &= !cluster.is_replaced();
        if self.is_checked || cluster.expected() == Expected::Any {
            self.is_checked = true;
            return Ok(None);
        }
        let answer = self.ask(config.reply_timeout)?;
        match cluster.check(given_nodes(config), node, &answer) {
            Ok(is_checked) => self.is_checked = is_checked,
            Err(Refusal::NotReady(error)) => return Ok(Some(error)),
            Err(Refusal::Wrong(wrong)) => return Err(Cause::Connect(io::Error::other(wrong))),
        }
        Ok(None)
    }

    fn ask(&mut self, timeout: Duration) -> Result<Answer, Cause> {
        let answer = Answer::ask(|request| self.call(request, timeout))?;
        match answer.rejection() {
            Some(text) => Err(Cause::ErrorReply(text.to_vec())),
            None => Ok(answer),
        }
    }

    /// Asks the node for marks, unless that was done. Returns the error of a node that must get no script yet.
    ///
    /// # Errors
    /// The connection has failed.
    pub(super) fn ask_for_marks(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, Cause> {
        if self.has_marks.is_none() {
            let mut request = Vec::new();
            encode_request(&["REPL", "MARKS"], &mut request);
            self.has_marks = match self.call(&request, timeout)? {
                Value::Error(text) if classify(&text) == ErrorClass::NotReady => {
                    return Ok(Some(text));
                }
                reply => Some(matches!(reply, Value::Simple(_))),
            };
        }
        Ok(None)
    }

    /// Asks the node for the members of the cluster, if that is due.
    ///
    /// # Errors
    /// The connection has failed.
    pub(super) fn find_members(
        &mut self,
        timeout: Duration,
        cluster: &Membership,
    ) -> Result<(), Cause> {
        // Without an id, a member cannot be distinguished from a later owner of its address.
        if self.members_due.is_none_or(|it| it > Instant::now())
            || cluster.expected().id().is_none()
        {
            return Ok(());
        }
        let mut request = Vec::new();
        encode_request(&["CLUSTER", "NODES"], &mut request);
        let reply = self.call(&request, timeout)?;
        let members = reply.text().and_then(Members::parse).filter(|members| {
            let peer = self.stream.socket.peer_addr();
            self.is_direct || peer.is_ok_and(|it| members.is_reached_at(it))
        });
        let is_unready = matches!(&reply, Value::Error(it) if classify(it) == ErrorClass::NotReady);
        let count = members.as_ref().map_or(0, |it| it.all.len() as u32);
        let interval = MEMBERS_INTERVAL.max(INTERVAL_PER_MEMBER * count);
        self.members_due = (members.is_some() || is_unready).then(|| Instant::now() + interval);
        if let Some(members) = members {
            self.is_direct = true;
            cluster.set_members(members.all);
        }
        Ok(())
    }

    /// Whether the node sends marks, and so has accepted the connection.
    pub(super) fn has_marks(&self) -> bool {
        self.has_marks == Some(true)
    }

    /// Whether the last reply is known to be the result of an execution.
    pub(super) fn was_executed(&self) -> bool {
        self.has_marks() && !self.is_marked
    }

    fn call(&mut self, request: &[u8], timeout: Duration) -> Result<Value, Cause> {
        self.send(request, timeout).map_err(|(_, cause)| cause)?;
        self.receive(timeout)
    }

    fn connect(node: &str, config: &Builder) -> io::Result<Connection> {
        let (timeout, reply_bytes_max) = (config.connect_timeout, config.reply_bytes_max);
        let mut stream = Stream::connect(node, timeout)?;
        if let Some(tls) = &config.tls {
            let host = node.rsplit_once(':').map_or(node, |(host, _)| host);
            stream = stream.encrypt(tls, host.trim_matches(['[', ']']), timeout)?;
        }
        let limits = Limits {
            text_bytes_max: reply_bytes_max,
            ..Limits::default()
        };
        Ok(Connection {
            stream,
            decoder: Decoder::new(limits),
            buffer: vec![0; READ_BYTES].into(),
            reply_bytes_max,
            is_checked: false,
            has_marks: None,
            is_marked: false,
            members_due: config
                .finds_members
                .then(|| Instant::now() + MEMBERS_INTERVAL),
            is_direct: false,
        })
    }

    /// Whether a request can be sent: the connection is open and has no unexpected input.
    pub(super) fn is_usable(&mut self) -> bool {
        self.decoder.is_between_values() && self.stream.probe() == IdleState::Idle
    }

    /// Sends `bytes` within `timeout`.
    ///
    /// # Errors
    /// The number of bytes that were sent, and why the rest was not.
    pub(super) fn send(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), (usize, Cause)> {
        let begun = Instant::now();
        let mut sent = 0;
        while sent < bytes.len() {
            let written = remaining(begun, timeout).and_then(|remaining| {
                self.stream
                    .set_write_timeout(Some(remaining))
                    .and_then(|()| self.stream.write(&bytes[sent..]))
                    .map_err(Cause::Lost)
            });
            match written {
                Ok(0) => return Err((sent, Cause::Lost(ErrorKind::WriteZero.into()))),
                Ok(count) => sent += count,
                Err(Cause::Lost(error)) if is_interrupted(&error) => {}
                Err(cause) => return Err((sent, cause)),
            }
        }
        Ok(())
    }

    /// Receives the next reply, which must be complete within `timeout`. Push messages are dropped.
    pub(super) fn receive(&mut self, timeout: Duration) -> Result<Value, Cause> {
        let begun = Instant::now();
        let mut received = 0;
        self.is_marked = false;
        loop {
            match self.decoder.next_value() {
                Ok(Some(Value::Push(words))) => {
                    self.is_marked |=
                        matches!(words.first(), Some(Value::Simple(it)) if it == mark::NAME);
                    continue;
                }
                Ok(Some(value)) => return Ok(value),
                Ok(None) if received <= self.reply_bytes_max => {}
                Ok(None) | Err(DecodeError::TextTooLong) => {
                    return Err(Cause::ReplyTooLong(self.reply_bytes_max));
                }
                Err(error) => return Err(Cause::Protocol(error)),
            }
            let remaining = remaining(begun, timeout)?;
            self.stream
                .set_read_timeout(Some(remaining))
                .map_err(Cause::Lost)?;
            let count = self.stream.receive(&mut self.buffer)?;
            received += count;
            self.decoder.feed(&self.buffer[..count]);
        }
    }
}

/// Authenticates a new connection, if `config` has a password. `call` sends an encoded command and returns its reply.
/// Returns the error reply of a node that rejects the login.
///
/// # Errors
/// `call` has failed.
#[doc(hidden)]
pub fn log_in<E>(
    config: &Builder,
    mut call: impl FnMut(&[u8]) -> Result<Value, E>,
) -> Result<Option<Vec<u8>>, E> {
    let Some(login) = &config.login else {
        return Ok(None);
    };
    if config.is_login_stored {
        // After an error reply, the login counts like any other.
        call(b"*2\r\n$4\r\nREPL\r\n$7\r\nRELOGIN\r\n")?;
    }
    let mut request = Vec::new();
    encode_request(login, &mut request);
    match call(&request)? {
        Value::Error(text) => Ok(Some(text)),
        _ => Ok(None),
    }
}

/// The nodes of `config`, and the function that asks one of them for its cluster id.
#[doc(hidden)]
pub fn given_nodes(config: &Builder) -> (&[String], impl Fn(&str, Probe) -> Answer) {
    (&config.nodes, |node, probe| {
        Connection::probe(node, config, probe)
    })
}

/// The rest of `timeout`, which is not zero.
fn remaining(begun: Instant, timeout: Duration) -> Result<Duration, Cause> {
    match timeout.saturating_sub(begun.elapsed()) {
        Duration::ZERO => Err(Cause::Timeout(timeout)),
        remaining => Ok(remaining),
    }
}
