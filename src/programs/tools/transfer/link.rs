//! A pipelined connection that is opened again when it is lost, and reports the outcome of each command.
//!
//! Commands are sent in windows, of which at most two are unanswered. Their replies, or the requests if the replies
//! are long, fit into the socket buffers, so that neither side waits for the other to read.

use std::collections::BTreeSet;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::data_id::DataId;
use super::late_writes::ConnectionNumbers;
use crate::catalog::standby::COPY_PREFIX;
use crate::client::cluster_id::ClusterId;
use crate::client::error::{ErrorClass, classify};
use crate::client::identity::Expected;
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::members;
use crate::wire::decode::Value;
use crate::wire::encode::encode_request;

/// Default timeout of each reply.
pub(in crate::tools) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
pub(in crate::tools) const RETRY_PAUSE: Duration = Duration::from_millis(200);
const WINDOW_BYTES: usize = 256 * 1024;
/// Bytes of the length and the line ends of an argument or a request.
const FRAMING_BYTES_MAX: usize = 16;
const WINDOW_COMMANDS: usize = 1000;
const BATCH_WINDOWS: usize = 8;

/// Encoded commands, each with its database.
#[derive(Debug, Default)]
pub(in crate::tools) struct Batch {
    bytes: Vec<u8>,
    commands: Vec<(u8, Range<usize>)>,
}

impl Batch {
    pub(in crate::tools) fn push(&mut self, db: u8, words: &[&[u8]]) {
        let begin = self.bytes.len();
        // The buffer would otherwise double for the bytes that follow a long value.
        let bytes: usize = words.iter().map(|it| it.len() + FRAMING_BYTES_MAX).sum();
        self.bytes.reserve(FRAMING_BYTES_MAX + bytes);
        encode_request(words, &mut self.bytes);
        self.commands.push((db, begin..self.bytes.len()));
    }

    /// Whether the batch is long enough to be sent.
    pub(in crate::tools) fn is_full(&self) -> bool {
        self.bytes.len() >= BATCH_WINDOWS * WINDOW_BYTES
            || self.commands.len() >= BATCH_WINDOWS * WINDOW_COMMANDS
    }

    /// The positions of all commands.
    pub(in crate::tools) fn positions(&self) -> Vec<usize> {
        (0..self.commands.len()).collect()
    }
}

/// What became of a command that was sent once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::tools) enum Outcome {
    /// Its reply, which may be an error that a retry would repeat.
    Reply(Value),
    /// The server was not ready, or the command was not sent.
    NotExecuted,
    /// It was executed or not.
    Unknown,
}

/// Decides whether a [`Link`] may continue on a new connection.
pub(in crate::tools) trait Gate: Sync {
    /// Checks a connection before its first command.
    fn admit(&self, connection: &mut Connection) -> Result<(), ConnectionError>;

    /// Whether no connection will be admitted any more, so that retries are useless.
    fn is_closed(&self) -> bool;
}

/// A connection to one of several nodes that have the same keys.
pub(in crate::tools) struct Link<'o> {
    /// The first one is connected, or is tried next.
    targets: Vec<Target<'o>>,
    connection: Option<Connection>,
    /// The database that the connection has selected.
    db: u8,
    /// One bit for each database that the server is known to have.
    databases: u32,
    /// Number of connections that were lost.
    losses: u64,
    /// The name of the connections, if lost ones are closed on the server before the next command.
    name: Option<String>,
    /// The key of database 0 that each transaction watches. With it, the server must accept the name.
    fence_key: Option<&'static str>,
    /// `None` unless it writes.
    numbers: Option<ConnectionNumbers>,
    gate: Option<&'o dyn Gate>,
    /// The data that the server of each new connection must have.
    data_id: Option<DataId>,
    /// Whether an empty server may take the place of a standalone node.
    accepts_empty: bool,
    /// The latest error, and when the first one occurred after the last success.
    failing: Option<(ConnectionError, Instant)>,
    /// Whether the server is known to lack `PEXPIRETIME`, as Redis 6.2 does.
    pub(super) has_relative_times: bool,
    /// What the values that were read lack, because the server has refused to return it.
    pub(in crate::tools) unread_state: BTreeSet<String>,
}

impl<'o> Link<'o> {
    /// Connects.
    pub(in crate::tools) fn open(target: &Target<'o>) -> Result<Link<'o>, ConnectionError> {
        let target = target.with_default_timeout(REPLY_TIMEOUT);
        let mut link = Link {
            targets: vec![target],
            connection: None,
            db: 0,
            databases: 1,
            losses: 0,
            name: None,
            fence_key: None,
            numbers: None,
            gate: None,
            data_id: None,
            accepts_empty: false,
            failing: None,
            has_relative_times: false,
            unread_state: BTreeSet::new(),
        };
        link.connection = Some(link.connect()?);
        Ok(link)
    }

    /// Adds nodes to continue with if a connection is lost.
    pub(in crate::tools) fn add_nodes(&mut self, nodes: impl Iterator<Item = Target<'o>>) {
        let nodes = nodes.map(|node| node.with_default_timeout(REPLY_TIMEOUT));
        self.targets.extend(nodes);
    }

    /// Prevents commands of a lost connection from being executed after those of the next one: the server may not have
    /// read them yet. A single server needs the permission for `CLIENT`; without it, only a pause does that.
    pub(in crate::tools) fn fence(&mut self) -> Result<(), Failure> {
        self.fence_with_suffix("")
    }

    /// As [`Link::fence`], with the end of the name that its connections have.
    pub(in crate::tools) fn fence_with_suffix(&mut self, suffix: &str) -> Result<(), Failure> {
        let name = format!("{COPY_PREFIX}{:016x}{suffix}", fastrand::u64(..));
        self.name = Some(name.clone());
        self.call(0, &[b"CLIENT", b"SETNAME", name.as_bytes()])?;
        self.number_connections();
        Ok(())
    }

    /// Lets Marline reject the [late writes](super::late_writes) of lost connections from now on.
    pub(super) fn number_connections(&mut self) {
        if self.numbers.is_none() {
            self.numbers = Some(ConnectionNumbers::random());
            // After a failure, the next command opens another connection.
            if let Some(mut connection) = self.connection.take()
                && self.assign_number(&mut connection).is_ok()
            {
                self.connection = Some(connection);
            }
        }
    }

    fn assign_number(&mut self, connection: &mut Connection) -> Result<(), ConnectionError> {
        let expected = self.targets[0].cluster().expected();
        let may_be_marline = expected == Expected::Any || expected.id().is_some();
        match &mut self.numbers {
            Some(numbers) if may_be_marline => numbers.assign(connection),
            _ => Ok(()),
        }
    }

    /// As [`Link::fence`], with a name that the server may refuse, and numbers that a successor fences. A write to
    /// `key` aborts a transaction in flight, also one that a balancer has passed on.
    pub(in crate::tools) fn fence_as(
        &mut self,
        name: String,
        numbers: ConnectionNumbers,
        key: &'static str,
    ) {
        self.name = Some(name);
        self.numbers = Some(numbers);
        self.fence_key = Some(key);
        self.connection = None;
    }

    /// Lets `gate` check all connections, beginning with a new one.
    pub(in crate::tools) fn set_gate(&mut self, gate: &'o dyn Gate) {
        self.gate = Some(gate);
        self.connection = None;
    }

    /// Fails all commands if the server of a later connection has other data.
    pub(in crate::tools) fn require_data(&mut self, id: Option<DataId>) {
        self.data_id = id;
        self.connection = None;
    }

    /// Continues if a standalone node starts again without its data directory. The caller must detect that loss.
    pub(in crate::tools) fn accept_empty_server(&mut self) {
        self.accepts_empty = true;
    }

    /// The server that is connected, or is tried next.
    pub(in crate::tools) fn target(&self) -> &Target<'o> {
        &self.targets[0]
    }

    /// The default sections of `INFO`; empty if the server rejects the command.
    pub(in crate::tools) fn info(&mut self) -> Result<String, Failure> {
        Ok(match self.call(0, &[b"INFO"])? {
            Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
            _ => String::new(),
        })
    }

    /// The value of a setting; `None` if the server does not have it, or rejects `CONFIG GET`.
    pub(in crate::tools) fn setting(&mut self, name: &str) -> Result<Option<String>, Failure> {
        Ok(match self.call(0, &[b"CONFIG", b"GET", name.as_bytes()])? {
            Value::Array(pair) => pair.get(1).and_then(Value::text).map(str::to_owned),
            _ => None,
        })
    }

    /// Runs queries on the connection, and repeats them on another one after a temporary error.
    pub(in crate::tools) fn with_connection<T>(
        &mut self,
        query: impl Fn(&mut Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Failure> {
        self.retry(|_, connection| query(connection))
    }

    /// Runs `step`, and repeats it on a new connection after a temporary error.
    fn retry<T>(
        &mut self,
        step: impl Fn(&mut Self, &mut Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Failure> {
        loop {
            let result = self.take_connection().and_then(|mut connection| {
                let result = step(self, &mut connection);
                self.connection = Some(connection);
                result
            });
            match result {
                Ok(result) => return Ok(result),
                Err(error) => self.on_error(error)?,
            }
            self.wait_to_retry()?;
        }
    }

    /// Number of connections that were lost.
    pub(in crate::tools) fn losses(&self) -> u64 {
        self.losses
    }

    /// A failure that names the server.
    pub(in crate::tools) fn failure(&self, error: &ConnectionError) -> Failure {
        Failure::Exit(error.exit_code(), error.message(&self.targets[0]))
    }

    /// Converts an error reply to `command` into a failure.
    pub(in crate::tools) fn checked(
        &self,
        command: &'static str,
        reply: Value,
    ) -> Result<Value, Failure> {
        match reply {
            Value::Error(text) => Err(self.failure(&ConnectionError::Rejected(command, text))),
            reply => Ok(reply),
        }
    }

    /// The failure for a reply that has another format than that of `command`.
    pub(in crate::tools) fn unexpected(&self, command: &'static str) -> Failure {
        let reason = "it has another format".to_owned();
        self.failure(&ConnectionError::Unexpected(command, reason))
    }

    /// Whether the server has this database.
    pub(in crate::tools) fn has_database(&mut self, db: u8) -> Result<bool, Failure> {
        self.retry(|link, connection| match link.select(connection, db) {
            Err(ConnectionError::Rejected(_, text)) if text.starts_with(b"ERR") => Ok(false),
            selected => selected.map(|()| true),
        })
    }

    /// Executes a command that can be repeated, and returns its reply, which may be an error.
    pub(in crate::tools) fn call(&mut self, db: u8, words: &[&[u8]]) -> Result<Value, Failure> {
        let mut batch = Batch::default();
        batch.push(db, words);
        Ok(self.exchange(&batch)?.swap_remove(0))
    }

    /// As [`Link::call`]; an error reply is a failure. `command` may have several words.
    pub(in crate::tools) fn execute(
        &mut self,
        db: u8,
        command: &'static str,
        args: &[&[u8]],
    ) -> Result<Value, Failure> {
        let name = command.split(' ').map(str::as_bytes);
        let words: Vec<&[u8]> = name.chain(args.iter().copied()).collect();
        let reply = self.call(db, &words)?;
        self.checked(command, reply)
    }

    /// Executes commands that can be repeated in any order, and returns their replies.
    pub(in crate::tools) fn exchange(&mut self, batch: &Batch) -> Result<Vec<Value>, Failure> {
        let mut missing = batch.positions();
        let mut replies = vec![Value::Nil; missing.len()];
        while !missing.is_empty() {
            let outcomes = self.attempt(batch, &missing)?;
            for (at, outcome) in std::mem::take(&mut missing).into_iter().zip(outcomes) {
                match outcome {
                    Outcome::Reply(reply) => replies[at] = reply,
                    Outcome::NotExecuted | Outcome::Unknown => missing.push(at),
                }
            }
            self.wait_to_retry()?;
        }
        Ok(replies)
    }

    /// As [`Link::exchange`], for writes. With a fence key they form a transaction, which that key can abort
    /// after a node has accepted it. If the server refuses the transaction, it gets single commands.
    pub(in crate::tools) fn write(&mut self, batch: &Batch) -> Result<Vec<Value>, Failure> {
        while self.fence_key.is_some() && !batch.commands.is_empty() {
            match self.transact(batch) {
                Ok(replies) => {
                    self.failing = None;
                    return Ok(replies);
                }
                Err(error) if error.is_temporary() => self.on_error(error)?,
                Err(ConnectionError::Rejected(command, text))
                    if matches!(
                        classify(&text),
                        ErrorClass::NotReady | ErrorClass::UnknownOutcome
                    ) =>
                {
                    self.note(ConnectionError::Rejected(command, text));
                }
                Err(_) => break,
            }
            self.wait_to_retry()?;
        }
        self.exchange(batch)
    }

    /// Sends the commands once, in order. Returns their replies, or `None` after a pause unless each has one.
    pub(in crate::tools) fn try_all(
        &mut self,
        batch: &Batch,
    ) -> Result<Option<Vec<Value>>, Failure> {
        let outcomes = self.attempt(batch, &batch.positions())?;
        self.wait_to_retry()?;
        let replies = outcomes.into_iter().map(|outcome| match outcome {
            Outcome::Reply(reply) => Some(reply),
            Outcome::NotExecuted | Outcome::Unknown => None,
        });
        Ok(replies.collect())
    }

    /// Sends the commands once, as a transaction. Returns their replies, or why it may not have been executed.
    pub(in crate::tools) fn transact(
        &mut self,
        batch: &Batch,
    ) -> Result<Vec<Value>, ConnectionError> {
        let mut connection = self.take_connection()?;
        let replies = self.transact_on(&mut connection, batch);
        // After an error, its database is unknown.
        self.connection = replies.is_ok().then_some(connection);
        if replies.is_err() {
            self.losses += 1;
            thread::sleep(RETRY_PAUSE);
        }
        replies
    }

    fn transact_on(
        &mut self,
        connection: &mut Connection,
        batch: &Batch,
    ) -> Result<Vec<Value>, ConnectionError> {
        // A transaction goes on after a SELECT that fails.
        batch
            .commands
            .iter()
            .try_for_each(|(db, _)| self.select(connection, *db))?;
        if let Some(key) = self.fence_key {
            if std::mem::take(&mut self.db) != 0 {
                connection.execute("SELECT", &["0"])?;
            }
            connection.execute("WATCH", &[key])?;
        }
        connection.execute("MULTI", &[])?;
        let mut is_own = Vec::new();
        for window in batch.commands.chunks(WINDOW_COMMANDS) {
            let (mut bytes, before) = (Vec::new(), is_own.len());
            for (db, range) in window {
                if std::mem::replace(&mut self.db, *db) != *db {
                    encode_request(&["SELECT", &db.to_string()], &mut bytes);
                    is_own.push(false);
                }
                bytes.extend_from_slice(&batch.bytes[range.clone()]);
                is_own.push(true);
            }
            connection.send_encoded(&bytes)?;
            (before..is_own.len())
                .try_for_each(|_| connection.receive()?.checked("a command").map(drop))?;
        }
        match connection.execute("EXEC", &[])? {
            Reply::Value(Value::Array(replies)) if replies.len() == is_own.len() => Ok(replies
                .into_iter()
                .zip(is_own)
                .filter(|it| it.1)
                .map(|it| it.0)
                .collect()),
            // A change of the leader ends the watch, too.
            Reply::Value(Value::Nil) => Err(ConnectionError::Rejected(
                "EXEC",
                b"TRYAGAIN the transaction was aborted".to_vec(),
            )),
            _ => Err(ConnectionError::Unexpected(
                "EXEC",
                "it has another format".to_owned(),
            )),
        }
    }

    /// Sends the commands at `positions` once, in order, and returns their outcomes.
    pub(in crate::tools) fn attempt(
        &mut self,
        batch: &Batch,
        positions: &[usize],
    ) -> Result<Vec<Outcome>, Failure> {
        let before = self.failing.take();
        let (mut outcomes, mut sent) = (Vec::new(), 0);
        if !positions.is_empty()
            && let Err(error) = self.pipeline(batch, positions, &mut sent, &mut outcomes)
        {
            self.on_error(error)?;
        }
        outcomes.resize(sent, Outcome::Unknown);
        outcomes.resize(positions.len(), Outcome::NotExecuted);
        if let (Some((_, since)), Some((_, earlier))) = (&mut self.failing, before)
            && !outcomes.iter().any(|it| matches!(it, Outcome::Reply(_)))
        {
            *since = earlier;
        }
        Ok(outcomes)
    }

    /// Pauses if the last attempt was incomplete. Fails if no command has succeeded for too long.
    pub(in crate::tools) fn wait_to_retry(&mut self) -> Result<(), Failure> {
        let Some((error, since)) = &self.failing else {
            return Ok(());
        };
        if since.elapsed() >= self.targets[0].retry_time() || self.gate.is_some_and(Gate::is_closed)
        {
            return Err(self.failure(error));
        }
        thread::sleep(RETRY_PAUSE);
        Ok(())
    }

    /// Closes the connection after an error. Fails if a retry would not help.
    fn on_error(&mut self, error: ConnectionError) -> Result<(), Failure> {
        self.connection = None;
        if !error.is_temporary() {
            return Err(self.failure(&error));
        }
        self.losses += 1;
        self.targets.rotate_left(1);
        self.note(error);
        Ok(())
    }

    fn note(&mut self, error: ConnectionError) {
        let since = self.failing.take().map(|(_, since)| since);
        self.failing = Some((error, since.unwrap_or_else(Instant::now)));
    }

    fn take_connection(&mut self) -> Result<Connection, ConnectionError> {
        if self.connection.take_if(Connection::is_closed).is_some() {
            self.losses += 1;
        }
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        connection.check(&self.targets[0])?;
        Ok(connection)
    }

    /// Connects to the empty standalone node that has the only address of a former one, and takes its id.
    fn open_replacement(&self) -> Result<Option<Connection>, ConnectionError> {
        let target = &self.targets[0];
        let was_standalone =
            (target.cluster().expected().id()).is_some_and(ClusterId::is_standalone);
        if !(self.accepts_empty && was_standalone && target.may_change_cluster()) {
            return Ok(None);
        }
        let mut connection = Connection::open(&target.unchecked(), None)?;
        connection.require_ready()?;
        let keyspace = members::text(&mut connection, "INFO KEYSPACE")?;
        // A member of a cluster lists only the keys of its own replicas.
        let id = members::text(&mut connection, "CLUSTER ID").ok();
        let is_standalone =
            (id.and_then(|it| it.parse().ok())).is_some_and(ClusterId::is_standalone);
        if !is_standalone || keyspace.lines().any(|line| line.starts_with("db")) {
            return Ok(None);
        }
        connection.switch_cluster(target)?;
        Ok(Some(connection))
    }

    fn connect(&mut self) -> Result<Connection, ConnectionError> {
        let mut connection = match Connection::open(&self.targets[0], None) {
            Err(error) if error.is_foreign() => self.open_replacement()?.ok_or(error)?,
            result => result?,
        };
        connection.prepare_for_copying()?;
        self.db = 0;
        if let Some(id) = &self.data_id {
            id.confirm(&mut connection)?;
        }
        if let Some(gate) = self.gate {
            gate.admit(&mut connection)?;
        }
        if let Some(name) = &self.name {
            close_clients(&mut connection, name)?;
            let reply = connection.call(&["CLIENT", "SETNAME", name])?;
            if self.fence_key.is_some() {
                reply.checked("CLIENT SETNAME")?;
            }
        }
        self.assign_number(&mut connection)?;
        Ok(connection)
    }

    fn select(&mut self, connection: &mut Connection, db: u8) -> Result<(), ConnectionError> {
        if self.databases & 1 << db == 0 {
            connection.execute("SELECT", &[&db.to_string()])?;
            self.db = db;
            self.databases |= 1 << db;
        }
        Ok(())
    }

    /// Sends the commands, of which `sent` may have reached the server, and appends the outcomes that it reports.
    fn pipeline(
        &mut self,
        batch: &Batch,
        positions: &[usize],
        sent: &mut usize,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), ConnectionError> {
        let mut connection = self.take_connection()?;
        let commands = positions.iter().map(|&at| &batch.commands[at]);
        // For each request of the previous window: whether it is a SELECT that the link has added.
        let (mut commands, mut unanswered) = (commands.peekable(), Vec::new());
        while commands.peek().is_some() || !unanswered.is_empty() {
            // Commands after a rejected SELECT would change another database, so the first one is sent alone.
            if let Some((db, _)) = commands.peek().filter(|_| unanswered.is_empty()) {
                self.select(&mut connection, *db)?;
            }
            let (mut bytes, mut window, known) = (Vec::new(), Vec::new(), self.databases);
            while let Some((db, range)) = commands.next_if(|(db, _)| {
                known & 1 << db != 0 && bytes.len() < WINDOW_BYTES && window.len() < WINDOW_COMMANDS
            }) {
                if std::mem::replace(&mut self.db, *db) != *db {
                    encode_request(&["SELECT", &db.to_string()], &mut bytes);
                    window.push(true);
                }
                bytes.extend_from_slice(&batch.bytes[range.clone()]);
                window.push(false);
                *sent += 1;
            }
            connection.send_encoded(&bytes)?;
            for is_select in std::mem::replace(&mut unanswered, window) {
                match (connection.receive()?, is_select) {
                    (reply, true) => drop(reply.checked("SELECT")?),
                    (Reply::Value(value), false) => outcomes.push(self.outcome(value)),
                    (Reply::Line(_) | Reply::Json(_), false) => outcomes.push(Outcome::Unknown),
                }
            }
        }
        self.connection = Some(connection);
        Ok(())
    }

    fn outcome(&mut self, reply: Value) -> Outcome {
        let Value::Error(text) = reply else {
            return Outcome::Reply(reply);
        };
        let outcome = match classify(&text) {
            ErrorClass::NotReady => Outcome::NotExecuted,
            _ if text.starts_with(b"BUSY ") => Outcome::NotExecuted,
            ErrorClass::UnknownOutcome => Outcome::Unknown,
            ErrorClass::NotApplied | ErrorClass::Rejected => {
                return Outcome::Reply(Value::Error(text));
            }
        };
        self.note(ConnectionError::Rejected("a command", text));
        outcome
    }
}

/// Closes the connections with this name on the server.
fn close_clients(connection: &mut Connection, name: &str) -> Result<(), ConnectionError> {
    let Reply::Value(list) = connection.call(&["CLIENT", "LIST"])? else {
        return Ok(());
    };
    let name = format!(" name={name} ");
    let lines = list.text().unwrap_or_default().lines();
    for line in lines.filter(|line| line.contains(&name)) {
        if let Some(id) = line.split(' ').find_map(|word| word.strip_prefix("id=")) {
            connection.call(&["CLIENT", "KILL", "ID", id])?;
        }
    }
    Ok(())
}

/// The value of a field in the text of `INFO`.
pub(in crate::tools) fn info_field<'t>(info: &'t str, name: &str) -> Option<&'t str> {
    let mut lines = info.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
