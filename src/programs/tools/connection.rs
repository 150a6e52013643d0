//! A blocking connection to a node: authentication, commands, and replies in each of the node's formats.
//!
//! A read returns at least ten times a second, so that the deadline and the flag that Ctrl-C sets are checked. Replies
//! are returned as soon as they arrive.
//!
//! All connections of a [`Target`] and its clones must lead to the [same cluster](crate::client::identity).
//!
//! A connection begins in RESP. `HELLO JSON` and `HELLO LINE` switch its replies to lines, `HELLO 2` and `HELLO 3` back
//! to RESP. [`Expected`] contains the format in which the reply to a command arrives.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustls::ClientConfig;

use super::EXIT_USAGE;
use super::failure::ConnectionError;
use super::failure::Failure;
use super::options::{Mode, Options};
use super::prompt;
use serde_json::value::RawValue;

use crate::client::Client;
use crate::client::builder::Builder;
use crate::client::connection::{given_nodes, log_in};
use crate::client::error::Cause;
use crate::client::identity::{self, Answer, Refusal};
use crate::client::membership::Membership;
use crate::client::stream::{IdleState, Stream};
use crate::config::address::Address;
use crate::tls;
use crate::topology::map::Map;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::encode::encode_request;
use crate::wire::reply::ReplyFormat;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of the last check whether the node is ready.
const READY_TIMEOUT_MIN: Duration = Duration::from_secs(1);
pub(super) const WAKE_INTERVAL: Duration = Duration::from_millis(100);
/// Default time for which commands are sent again while none succeeds.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 64 * 1024;
const LINE_BYTES_MAX: usize = 1 << 30;
/// Replaces the limits of strings and lines in a connection that copies values: a line of `REPL TAIL` quotes one.
const COPIED_BYTES_MAX: usize = u32::MAX as usize;
/// Minimum time for sending commands whose replies are read afterwards.
const SEND_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const PUBLIC_PASSWORD: &str = "marline: warning: every user of this machine can read a password on the command line; \
    a password file avoids that";
const PASSWORD_BYTES_MAX: u64 = 64 * 1024;

/// One reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// A RESP value.
    Value(Value),
    /// A line of `HELLO LINE` without its end, or the lines of a text.
    Line(Vec<u8>),
    /// A line of `HELLO JSON`, without its end.
    Json(Vec<u8>),
}

impl Reply {
    /// The text of an error reply.
    pub(super) fn error(&self) -> Option<&[u8]> {
        match self {
            Reply::Value(Value::Error(text)) => Some(text),
            Reply::Json(line) if is_json_error(line) => Some(line),
            Reply::Line(line) => match line.as_slice() {
                [b'-', b'A'..=b'Z', ..] => Some(&line[1..]),
                _ => None,
            },
            _ => None,
        }
    }

    /// The text of the first error among the replies of a transaction.
    pub(super) fn inner_error(&self) -> Option<&[u8]> {
        match self {
            Reply::Value(Value::Array(replies)) => replies.iter().find_map(|it| match it {
                Value::Error(text) => Some(&text[..]),
                _ => None,
            }),
            Reply::Json(line) => {
                let replies: Vec<&RawValue> = serde_json::from_slice(line).ok()?;
                let mut texts = replies.into_iter().map(|it| it.get().as_bytes());
                texts.find(|it| is_json_error(it))
            }
            _ => None,
        }
    }

    pub(super) fn is_nil(&self) -> bool {
        match self {
            Reply::Value(value) => *value == Value::Nil,
            Reply::Json(line) => line == b"null",
            Reply::Line(line) => line == b"(nil)",
        }
    }

    /// Converts an error reply to `command` into an error.
    pub(super) fn checked(self, command: &'static str) -> Result<Reply, ConnectionError> {
        match self.error() {
            Some(text) => Err(ConnectionError::Rejected(command, text.to_vec())),
            None => Ok(self),
        }
    }
}

/// Whether a JSON value is an error, and no map with further keys.
fn is_json_error(text: &[u8]) -> bool {
    let value = text.strip_prefix(b"{\"error\":");
    let value = value.and_then(|it| it.strip_suffix(b"}"));
    value.is_some_and(|it| serde_json::from_slice::<String>(it).is_ok())
}

/// The replies to expect after a command.
#[derive(Debug)]
pub(super) struct Expected {
    /// The format that the command selects (`HELLO`); both versions of RESP are `Resp2`.
    format: Option<ReplyFormat>,
    /// The reply is a push message in RESP3 (`SUBSCRIBE`, `UNSUBSCRIBE`).
    is_push: bool,
    /// Messages follow until the connection ends (`SUBSCRIBE`, `MONITOR`).
    pub(super) is_stream: bool,
    /// The reply has those of a transaction (`EXEC`).
    pub(super) is_transaction: bool,
}

impl Expected {
    pub(super) fn after<A: AsRef<[u8]>>(args: &[A]) -> Expected {
        let word = |at: usize| args.get(at).map(|word| word.as_ref().to_ascii_lowercase());
        let name = word(0).unwrap_or_default();
        let format = word(1).filter(|_| name == b"hello");
        Expected {
            format: format.map(|format| match format.as_slice() {
                b"json" => ReplyFormat::Json,
                b"line" => ReplyFormat::Line,
                _ => ReplyFormat::Resp2,
            }),
            is_push: name.ends_with(b"subscribe"),
            is_transaction: name == b"exec",
            is_stream: matches!(
                name.as_slice(),
                b"subscribe" | b"psubscribe" | b"ssubscribe" | b"monitor"
            ),
        }
    }

    /// Whether this is the reply to the command, and not a push message that arrived before it.
    pub(super) fn is_reply(&self, reply: &Reply) -> bool {
        self.is_push || !matches!(reply, Reply::Value(Value::Push(_)))
    }
}

/// The node to connect to, with timeout and credentials.
#[derive(Debug, Clone)]
pub(super) struct Target<'o> {
    options: &'o Options,
    /// Replaces the address of the options.
    address: Option<Address>,
    /// Limit for connecting, and for each reply.
    timeout: Option<Duration>,
    /// A configuration of the client library that contains only the login.
    login: Builder,
    /// Encrypts the connection.
    tls: Option<Arc<ClientConfig>>,
    cluster: Membership,
}

impl<'o> Target<'o> {
    /// The node of the options. Reads the password and the certificate authorities, if there are any.
    pub(super) fn new(options: &'o Options) -> Result<Target<'o>, Failure> {
        Target::read(options).map_err(|reason| Failure::Exit(EXIT_USAGE, reason))
    }

    /// Like [`Target::new`], for a caller that has another type of errors.
    pub(super) fn read(options: &'o Options) -> Result<Target<'o>, String> {
        let password = match &options.password_file {
            _ if options.asks_password => {
                let error = |error| format!("cannot read a password from the terminal: {error}");
                Some(prompt::read_password().map_err(error))
            }
            Some(path) => Some(read_password(path).map_err(|error| {
                let path = path.display();
                format!("cannot read the password file {path}: {error}")
            })),
            None => options.password.clone().map(|password| {
                // A failure is ignored: there is no other place to report it.
                let _ = writeln!(io::stderr(), "{PUBLIC_PASSWORD}");
                Ok(password)
            }),
        };
        let password = password.transpose()?;
        let tls = options.tls.as_ref();
        let tls = tls.map(|authorities| match &options.certificate {
            Some((certificate, key)) => {
                tls::read_client_with_certificate(authorities.as_deref(), certificate, key)
            }
            None => tls::read_client(authorities.as_deref()),
        });
        let tls = tls
            .transpose()
            .map_err(|error| format!("cannot read the certificates: {error}"))?;
        // A single connection to a single address has nothing to compare.
        let connects_once = matches!(options.mode, Mode::Once(_) | Mode::Pipe | Mode::Scan(_));
        let cluster = match options.cluster {
            identity::Expected::Undecided if connects_once && options.nodes.len() == 1 => {
                identity::Expected::Any
            }
            cluster => cluster,
        };
        let mut login = Client::builder();
        if let Some(password) = password {
            login = login.login(options.user.as_deref(), &password);
        }
        Ok(Target {
            cluster: Membership::new(cluster, warn),
            options,
            tls,
            address: None,
            timeout: options.timeout,
            login,
        })
    }

    /// The same for a service. After a change of the password, its retries must not lock out its machine.
    pub(super) fn of_service(options: &'o Options) -> Result<Target<'o>, Failure> {
        let mut target = Target::new(options)?;
        target.login = target.login.stored_login();
        Ok(target)
    }

    /// The same node, with a timeout unless the options have one.
    pub(super) fn with_default_timeout(&self, timeout: Duration) -> Target<'o> {
        Target {
            timeout: self.options.timeout.or(Some(timeout)),
            ..self.clone()
        }
    }

    /// The value of `--timeout`.
    pub(super) fn given_timeout(&self) -> Option<Duration> {
        self.options.timeout
    }

    /// How long a tool that copies data retries while no attempt succeeds.
    pub(super) fn retry_time(&self) -> Duration {
        self.options.timeout.unwrap_or(RETRY_TIME)
    }

    /// Another node, with the same timeout and credentials.
    pub(super) fn with_address(&self, address: Address) -> Target<'o> {
        Target {
            address: Some(address),
            ..self.clone()
        }
    }

    /// The nodes and the cluster of other options, with the same credentials.
    pub(super) fn with_options<'n>(&self, options: &'n Options) -> Target<'n> {
        Target {
            options,
            address: None,
            timeout: options.timeout,
            login: self.login.clone(),
            tls: self.tls.clone(),
            cluster: Membership::new(options.cluster, warn),
        }
    }

    /// The same node, whatever its cluster is.
    pub(super) fn unchecked(&self) -> Target<'o> {
        Target {
            cluster: Membership::new(identity::Expected::Any, warn),
            ..self.clone()
        }
    }

    /// The cluster of all connections.
    pub(super) fn cluster(&self) -> &Membership {
        &self.cluster
    }

    /// Whether the tool has one address for its server.
    fn is_single(&self) -> bool {
        self.options.nodes.len() == 1 || self.options.socket.is_some()
    }

    /// Whether the user has named the server by one address alone, without `--cluster-id`.
    pub(super) fn may_change_cluster(&self) -> bool {
        self.is_single() && self.options.cluster == identity::Expected::Undecided
    }

    /// Each address at which a connection may be opened, in order.
    pub(super) fn alternatives(&self) -> Vec<Target<'o>> {
        if self.address.is_some() || self.is_single() {
            return vec![self.clone()];
        }
        self.nodes().collect()
    }

    /// A target for each address in the options.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Target<'o>> {
        let nodes = self.options.nodes.iter();
        let addresses = nodes.filter_map(|(host, port)| Address::new(host, *port));
        addresses.map(|it| self.with_address(it))
    }

    /// A target for each member of a cluster, with the same login.
    pub(super) fn members(&self, map: &Map) -> Vec<Target<'o>> {
        let addresses = map.nodes.values().map(|it| it.address.clone());
        addresses.map(|it| self.with_address(it)).collect()
    }

    /// Whether the node is down or frozen: it accepts no connection, or sends no reply within `timeout` or `--timeout`.
    pub(super) fn is_unresponsive(
        &self,
        timeout: Duration,
        interrupt: Option<&Arc<AtomicBool>>,
    ) -> bool {
        let target = self.unchecked().with_default_timeout(timeout);
        let connection = Connection::open(&target, interrupt);
        // HELLO needs no permission, so it adds nothing to the ACL log.
        matches!(
            connection.and_then(|mut it| it.call(&["HELLO"])),
            Err(ConnectionError::Cause(
                Cause::Connect(_) | Cause::Timeout(_)
            ))
        )
    }

    /// The first of several nodes of the options that replies and belongs to the cluster, if any does. A frozen node
    /// still accepts connections.
    pub(super) fn first_responsive(&self, interrupt: Option<&Arc<AtomicBool>>) -> Target<'o> {
        if self.address.is_some() || self.is_single() {
            return self.clone();
        }
        let replies = |node: &Target<'_>| {
            let connection =
                Connection::open(&node.with_default_timeout(CONNECT_TIMEOUT), interrupt);
            connection.and_then(|mut it| it.call(&["HELLO"])).is_ok()
        };
        let found = self.alternatives().into_iter().find(replies);
        found.unwrap_or_else(|| self.clone())
    }

    /// The configuration of a client of the same nodes.
    pub(super) fn client(&self) -> Builder {
        let nodes = self.options.nodes.iter();
        let nodes = nodes.filter(|_| self.options.socket.is_none());
        let nodes = nodes.map(|(host, port)| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        });
        let mut builder = self.login.clone().nodes(nodes);
        builder = builder.membership(self.cluster.clone());
        if let Some(timeout) = self.timeout {
            builder = builder.connect_timeout(timeout).reply_timeout(timeout);
        }
        if let Some(tls) = &self.tls {
            builder = builder.tls(Arc::clone(tls));
        }
        builder
    }

    fn connect(&self) -> io::Result<Stream> {
        let stream = match (&self.address, &self.options.socket) {
            (Some(address), _) => self.connect_to(address.host(), address.port())?,
            (None, Some(path)) => TcpStream::from(OwnedFd::from(UnixStream::connect(path)?)).into(),
            (None, None) => self.connect_to(&self.options.nodes[0].0, self.options.nodes[0].1)?,
        };
        stream.set_read_timeout(Some(WAKE_INTERVAL))?;
        Ok(stream)
    }

    fn connect_to(&self, host: &str, port: u16) -> io::Result<Stream> {
        let timeout = self.timeout.unwrap_or(CONNECT_TIMEOUT);
        let stream = Stream::connect((host, port), timeout)?;
        match &self.tls {
            Some(config) => stream.encrypt(config, host, timeout),
            None => Ok(stream),
        }
    }
}

impl fmt::Display for Target<'_> {
    /// The address of the node, as typed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => address.fmt(f),
            None => self.options.fmt(f),
        }
    }
}

/// Logs a warning in a worker, and prints it in a tool that has no log.
fn warn(text: &str) {
    match log::log_enabled!(log::Level::Warn) {
        true => log::warn!("{text}"),
        false => drop(writeln!(io::stderr(), "marline: warning: {text}")),
    }
}

/// Reads the first line of the file.
fn read_password(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    std::fs::File::open(path)?
        .take(PASSWORD_BYTES_MAX)
        .read_to_end(&mut content)?;
    let mut content = crate::text::normalize(&content);
    let end = memchr::memchr2(b'\r', b'\n', &content).unwrap_or(content.len());
    content.truncate(end);
    match content.is_empty() {
        true => Err(io::Error::new(
            ErrorKind::InvalidData,
            "its first line is empty",
        )),
        false => Ok(content),
    }
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream,
    timeout: Option<Duration>,
    interrupt: Option<Arc<AtomicBool>>,
    format: ReplyFormat,
    decoder: Decoder,
    /// Input in a line format. There is no line end before `searched`.
    lines: Vec<u8>,
    searched: usize,
    buffer: Box<[u8]>,
    /// Whether the node has reported the tool's cluster, or can report none.
    is_checked: bool,
}

impl Connection {
    /// Connects, authenticates and selects the format. Setting `interrupt` ends every wait for a reply. With `--wait`,
    /// repeats this until a node is ready.
    pub(super) fn open(
        target: &Target<'_>,
        interrupt: Option<&Arc<AtomicBool>>,
    ) -> Result<Connection, ConnectionError> {
        let wait = target.options.wait.filter(|_| target.address.is_none());
        let until = wait.map(|wait| Instant::now() + wait);
        loop {
            let error = match Connection::open_once(target, interrupt, until) {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };
            if !error.is_temporary() || until.is_none_or(|until| Instant::now() >= until) {
                return Err(error);
            }
            thread::sleep(WAKE_INTERVAL);
        }
    }

    fn open_once(
        target: &Target<'_>,
        interrupt: Option<&Arc<AtomicBool>>,
        ready_until: Option<Instant>,
    ) -> Result<Connection, ConnectionError> {
        let mut connection = Connection::connect_to_first(target, interrupt)?;
        if let Some(error) = log_in(&target.login, |request| connection.call_encoded(request))? {
            return Err(ConnectionError::Rejected("AUTH", error));
        }
        if let Some(until) = ready_until {
            let left = until.saturating_duration_since(Instant::now());
            connection.timeout = Some(left.max(READY_TIMEOUT_MIN));
            connection.require_ready()?;
            connection.timeout = target.timeout;
            connection.check(target)?;
        }
        if target.options.db > 0 {
            let db = target.options.db.to_string();
            connection.execute("SELECT", &[&db])?;
        }
        if target.options.json {
            connection
                .call(&["HELLO", "JSON"])?
                .checked("HELLO JSON (--json requires a Marline node)")?;
        }
        Ok(connection)
    }

    /// Connects to the first address of `target` that leads to its cluster.
    fn connect_to_first(
        target: &Target<'_>,
        interrupt: Option<&Arc<AtomicBool>>,
    ) -> Result<Connection, ConnectionError> {
        let mut failure = ConnectionError::from(Cause::NoNodes);
        for node in target.alternatives() {
            match Connection::connect(&node, interrupt) {
                Ok(connection) => return Ok(connection),
                Err(error) if !error.is_temporary() && !error.is_foreign() => return Err(error),
                // A refused node explains the failure better than a node that is down.
                Err(_) if failure.is_foreign() || failure.is_unconfirmed() => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn connect(
        node: &Target<'_>,
        interrupt: Option<&Arc<AtomicBool>>,
    ) -> Result<Connection, ConnectionError> {
        let mut connection = Connection {
            stream: node.connect().map_err(Cause::Connect)?,
            timeout: node.timeout,
            interrupt: interrupt.cloned(),
            format: ReplyFormat::Resp2,
            decoder: Decoder::new(Limits::default()),
            lines: Vec::new(),
            searched: 0,
            buffer: vec![0; READ_BYTES].into(),
            is_checked: node.cluster.expected() == identity::Expected::Any,
        };
        connection.check(node)?;
        Ok(connection)
    }

    /// Checks the cluster of the node, unless that was done. It was not if the node had no id yet, and the tool knew
    /// none either. The replies must be in RESP, and none may be pending.
    pub(super) fn check(&mut self, node: &Target<'_>) -> Result<(), ConnectionError> {
        if self.is_checked {
            return Ok(());
        }
        let answer = Answer::ask(|request| self.call_encoded(request))?;
        let checked = match answer.rejection() {
            Some(error) => Err(Refusal::NotReady(error.to_vec())),
            None => (node.cluster).check(given_nodes(&node.client()), &node.to_string(), &answer),
        };
        self.is_checked = checked.map_err(|refusal| match refusal {
            Refusal::NotReady(error) => ConnectionError::Rejected("CLUSTER ID", error),
            Refusal::Wrong(wrong) => ConnectionError::WrongCluster(wrong),
        })?;
        Ok(())
    }

    /// Makes the cluster of this connection that of `target`, in place of its former one.
    pub(super) fn switch_cluster(&mut self, target: &Target<'_>) -> Result<(), ConnectionError> {
        target.cluster.forget();
        self.is_checked = false;
        self.check(target)
    }

    /// Sends an encoded command of the handshake, and returns the next reply.
    fn call_encoded(&mut self, request: &[u8]) -> Result<Value, ConnectionError> {
        self.send_encoded(request)?;
        Ok(match self.receive()? {
            Reply::Value(value) => value,
            Reply::Line(line) | Reply::Json(line) => Value::Bulk(line),
        })
    }

    /// Accepts replies of any length, and limits the time for sending. No reply may be pending.
    pub(super) fn prepare_for_copying(&mut self) -> Result<(), ConnectionError> {
        self.decoder = Decoder::new(Limits {
            line_bytes_max: COPIED_BYTES_MAX,
            text_bytes_max: COPIED_BYTES_MAX,
            ..Limits::default()
        });
        let timeout = self.timeout.map(|timeout| timeout.max(SEND_TIMEOUT_MIN));
        Ok(self
            .stream
            .set_write_timeout(timeout)
            .map_err(Cause::Lost)?)
    }

    /// Another handle of the connection, for a thread that sends.
    pub(super) fn stream(&self) -> Result<Stream, ConnectionError> {
        Ok(self.stream.try_clone().map_err(Cause::Lost)?)
    }

    /// The stream, for a protocol other than commands and replies.
    pub(super) fn into_stream(self) -> Stream {
        self.stream
    }

    /// Whether the peer has closed the connection, as far as known without waiting.
    pub(super) fn is_closed(&mut self) -> bool {
        self.stream.probe() == IdleState::Closed
    }

    /// Sends a command, and prepares for its reply.
    pub(super) fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Expected, ConnectionError> {
        let mut request = Vec::new();
        encode_request(args, &mut request);
        self.send_encoded(&request)?;
        let expected = Expected::after(args);
        self.prepare(&expected);
        Ok(expected)
    }

    /// Sends encoded commands.
    pub(super) fn send_encoded(&mut self, requests: &[u8]) -> Result<(), ConnectionError> {
        Ok(self.stream.write_all(requests).map_err(Cause::Lost)?)
    }

    /// Sends a command and returns its reply. Push messages are dropped.
    pub(super) fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Reply, ConnectionError> {
        let expected = self.send(args)?;
        loop {
            let reply = self.receive()?;
            if expected.is_reply(&reply) {
                return Ok(reply);
            }
        }
    }

    /// Calls `command`, which may have several words, and fails on an error reply.
    pub(super) fn execute(
        &mut self,
        command: &'static str,
        args: &[&str],
    ) -> Result<Reply, ConnectionError> {
        let mut words: Vec<&str> = command.split(' ').collect();
        words.extend(args);
        self.call(&words)?.checked(command)
    }

    /// Fails unless the node has loaded its data and, in a cluster, reaches the leaders.
    pub(super) fn require_ready(&mut self) -> Result<(), ConnectionError> {
        self.execute("DBSIZE", &[]).map(drop)
    }

    /// Switches to the format of the next reply, if its command changes the format.
    pub(super) fn prepare(&mut self, expected: &Expected) {
        if let Some(format) = expected.format {
            self.set_format(format);
        }
    }

    fn set_format(&mut self, format: ReplyFormat) {
        let is_resp = |format| format == ReplyFormat::Resp2;
        match (is_resp(self.format), is_resp(format)) {
            (true, false) => self.lines = self.decoder.take_unread(),
            (false, true) => self.decoder.feed(&std::mem::take(&mut self.lines)),
            _ => {}
        }
        self.searched = 0;
        self.format = format;
    }

    /// Waits for the next reply, up to the timeout of the connection.
    pub(super) fn receive(&mut self) -> Result<Reply, ConnectionError> {
        self.receive_within(self.timeout)
    }

    /// Waits for the next reply; without a timeout, until the connection ends.
    pub(super) fn receive_within(
        &mut self,
        timeout: Option<Duration>,
    ) -> Result<Reply, ConnectionError> {
        let begun = Instant::now();
        loop {
            if let Some(reply) = self.next_reply()? {
                return Ok(reply);
            }
            let interrupt = self.interrupt.as_ref();
            if interrupt.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
                return Err(ConnectionError::Interrupted);
            }
            if let Some(timeout) = timeout.filter(|&timeout| begun.elapsed() >= timeout) {
                return Err(Cause::Timeout(timeout).into());
            }
            self.read()?;
        }
    }

    /// Sets how long [`Connection::read`] waits, in place of [`WAKE_INTERVAL`].
    pub(super) fn wake_after(&self, interval: Duration) -> Result<(), Cause> {
        (self.stream.set_read_timeout(Some(interval))).map_err(Cause::Lost)
    }

    /// Waits a tenth of a second at most for input. Returns whether there was any.
    pub(super) fn read(&mut self) -> Result<bool, ConnectionError> {
        let count = self.stream.receive(&mut self.buffer)?;
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => self.decoder.feed(&self.buffer[..count]),
            ReplyFormat::Line | ReplyFormat::Json => {
                self.lines.extend_from_slice(&self.buffer[..count]);
            }
        }
        Ok(count > 0)
    }

    /// Returns the next reply if it has been received completely.
    pub(super) fn next_reply(&mut self) -> Result<Option<Reply>, ConnectionError> {
        let reply: fn(Vec<u8>) -> Reply = match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                let value = self.decoder.next_value().map_err(Cause::Protocol)?;
                return Ok(value.map(Reply::Value));
            }
            ReplyFormat::Line => Reply::Line,
            ReplyFormat::Json => Reply::Json,
        };
        // A text of several lines begins and ends with an empty one.
        let end: &[u8] = match self.lines.first() {
            Some(b'\n') => b"\n\n",
            _ => b"\n",
        };
        let from = self.searched.saturating_sub(1);
        let Some(offset) = memchr::memmem::find(&self.lines[from..], end) else {
            self.searched = self.lines.len();
            return match self.searched > LINE_BYTES_MAX {
                true => Err(Cause::ReplyTooLong(LINE_BYTES_MAX).into()),
                false => Ok(None),
            };
        };
        let rest = self.lines.split_off(from + offset + end.len());
        let mut line = std::mem::replace(&mut self.lines, rest);
        self.searched = 0;
        line.truncate(line.len() - end.len());
        if line.first() == Some(&b'\n') {
            line.remove(0);
        }
        if line.starts_with(b"-") && line.ends_with(b"\r") {
            // Only RESP ends lines like this: the server does not support the format and has rejected it.
            self.set_format(ReplyFormat::Resp2);
            let text = line[1..line.len() - 1].to_vec();
            return Ok(Some(Reply::Value(Value::Error(text))));
        }
        Ok(Some(reply(line)))
    }
}
