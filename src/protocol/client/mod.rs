//! The client library: blocking calls to a Marline cluster from a Rust program.
//!
//! ```no_run
//! # use marline_protocol as marline;
//! use marline::client::Client;
//! use marline::client::error::Error;
//!
//! let mut client = Client::connect(&["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"])?;
//! client.set("greeting", "hello world")?;
//! assert_eq!(client.get("greeting")?, Some(b"hello world".to_vec()));
//! let replies = client.pipeline().add(&["INCR", "a"]).add(&["STRLEN", "greeting"]).run()?;
//! assert_eq!(replies.len(), 2);
//! match client.call(&["APPEND", "log", "a line"]) {
//!     Ok(length) => println!("{length:?}"),
//!     Err(Error::UnknownOutcome { .. }) => println!("check the log before appending again"),
//!     Err(error) => println!("not appended: {error}"),
//! }
//! # Ok::<(), Error>(())
//! ```
//!
//! - [`error`]: errors, which state whether the command was executed.
//! - [`builder`]: nodes, timeouts, retries and limits.
//! - [`cluster_id`]: the id of a cluster. `identity`, `choice`, `membership`: its check on each connection.
//! - `members`: the other members of the cluster.
//! - `calls`: common commands with Rust types; [`Client::call`] sends all others.
//! - [`pipeline`]: pipelines and transactions.
//! - `batch`: encoded commands, and which of them can be sent again.
//! - `connection`: a connection to one node, with timeouts.
//! - [`stream`]: its bytes, encrypted or not.
//!
//! Every node accepts every command, so the client stays connected to one node. If that node fails, times out or is not
//! ready, the client continues with the next one in the list, and after the last one with the first. Names are resolved
//! for each connection.
//!
//! **Retries.** Any command is retried if it was not sent completely, or if the node reported that it was not ready
//! (`-LOADING`, `-CLUSTERDOWN`, `-TRYAGAIN`, too many clients, shutdown): it was not executed. A command whose reply is
//! missing is retried only if it is read-only according to the command table. `SET` is not: the first copy may still be
//! on its way and overwrite a value that another client sets after the second copy. Such a command returns
//! [`Error::UnknownOutcome`], which is never returned for a command that was certainly not executed.
//!
//! A script can return any of these errors. If it has had an effect, it is not retried and the error is
//! [`Error::Rejected`].
//!
//! **Limits.** Connecting, sending, each reply, each pause, the number of attempts and the length of a reply are
//! limited. Only name resolution takes as long as the system allows.
//!
//! A [`Client`] can be sent to another thread, but not be shared by threads. Deliberately absent: background threads,
//! async, subscriptions and WATCH, which depend on one connection.
//!
//! # The cluster of a client
//!
//! An address may be reused by another cluster, so each connection begins with `CLUSTER ID`. A client keeps the id that
//! more than half of its nodes report when it connects, or else the only one that they report. It sends no command to
//! a node with another id. If no node is left, the cause is [`Cause::Connect`] with a [`WrongCluster`]. A new client
//! accepts a cluster that has replaced the former one; see also [`Builder::cluster_id`] and [`Builder::any_cluster`].
//!
//! After a node has reported that a recovery has replaced its cluster, a client never uses the former members again. It
//! follows a cluster with `--data none` through a restart of all nodes, unless it was given an id.
//!
//! # The members of the cluster
//!
//! At most once a second, a call begins with `CLUSTER NODES`. The client tries these members after the given nodes, so
//! it keeps working when all of those have been replaced. It does not if it is connected through a balancer or a mapped
//! port, if its user may not send that command, or after [`Builder::only_given_nodes`].

#![expect(
    clippy::disallowed_methods,
    reason = "a client runs outside the reactor: it blocks, and reads the clock itself"
)]

mod batch;
pub mod builder;
mod calls;
#[doc(hidden)]
pub mod choice;
pub mod cluster_id;
pub mod connection;
pub mod error;
#[doc(hidden)]
pub mod identity;
mod members;
#[doc(hidden)]
pub mod membership;
pub mod pipeline;
pub mod stream;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use crate::wire::decode::Value;

use batch::Batch;
use builder::Builder;
use cluster_id::{ClusterId, WrongCluster};
use connection::Connection;
use error::{Cause, Error, TOO_MANY_CLIENTS};
use membership::Membership;

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A client of a cluster; see the module documentation.
#[derive(Debug)]
pub struct Client {
    config: Builder,
    /// The given nodes, then the other members.
    nodes: Vec<String>,
    /// Index of the connected node, or of the next one to try.
    current: usize,
    connection: Option<Connection>,
    cluster: Membership,
    /// The commands of the last batch that are scripts, have had an effect, and have returned an error.
    results: BTreeSet<usize>,
    jitter: fastrand::Rng,
}

/// A failed attempt.
struct Failure {
    /// Number of commands that were sent completely, counted from the first of the batch.
    sent: usize,
    cause: Cause,
}

/// Whether the address of a node has led to another cluster.
fn is_wrong_cluster(cause: &Cause) -> bool {
    matches!(cause, Cause::Connect(error) if error.get_ref().and_then(|it| it.downcast_ref::<WrongCluster>()).is_some())
}

/// The given nodes, then the other known members.
fn with_members(config: &Builder, cluster: &Membership) -> Vec<String> {
    let mut members = cluster.members();
    members.retain(|it| !config.nodes.contains(it));
    [config.nodes.clone(), members].concat()
}

impl Builder {
    /// Connects to the first reachable node.
    ///
    /// # Errors
    /// [`Error::NotApplied`]: no node is reachable.
    pub fn connect(self) -> Result<Client, Error> {
        let mut client = Client::new(self);
        client.run(&Batch::default())?;
        Ok(client)
    }
}

impl Client {
    /// Connects to the first reachable node of `nodes`, each `host:port`.
    ///
    /// # Errors
    /// [`Error::NotApplied`]: no node is reachable.
    pub fn connect(nodes: &[&str]) -> Result<Client, Error> {
        Client::builder().nodes(nodes.iter().copied()).connect()
    }

    /// Returns a builder with the default configuration.
    pub fn builder() -> Builder {
        Builder::default()
    }

    fn new(config: Builder) -> Client {
        let seed = fastrand::u64(..);
        log::debug!("client: seed {seed} for the jitter of retries");
        let own = || {
            let cluster = Membership::new(config.expected, |text| log::warn!("client: {text}"));
            cluster.allow_restarts();
            cluster
        };
        let cluster = config.shared.clone().unwrap_or_else(own);
        Client {
            nodes: with_members(&config, &cluster),
            cluster,
            config,
            current: 0,
            connection: None,
            results: BTreeSet::new(),
            jitter: fastrand::Rng::with_seed(seed),
        }
    }

    /// The node that the client is connected to or tries next; empty if it has no nodes.
    pub fn node(&self) -> &str {
        let node = self.nodes.get(self.current);
        node.map_or("", String::as_str)
    }

    /// The id of the client's cluster; `None` while no node has reported one, and with [`Builder::any_cluster`].
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.expected().id()
    }

    /// Sends a command, beginning with its name, and returns its reply.
    ///
    /// # Errors
    /// The reply is an error or missing. The error states whether the command was executed.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, Error> {
        let mut batch = Batch::default();
        batch.add(args);
        match self.run(&batch)?.swap_remove(0) {
            Value::Error(text) if self.results.contains(&0) => {
                Err(Error::of_script(self.node(), text))
            }
            Value::Error(text) => Err(Error::from_reply(self.node(), text)),
            value => Ok(value),
        }
    }

    /// Returns one reply for each command, after as many attempts as are allowed and safe.
    fn run(&mut self, batch: &Batch) -> Result<Vec<Value>, Error> {
        if let Some(reason) = batch.unsupported() {
            return Err(Error::not_applied("", Cause::Unsupported(reason)));
        }
        self.results.clear();
        let begun = Instant::now();
        let (mut replies, mut retries, mut pause) = (Vec::new(), 0, PAUSE_MIN);
        loop {
            let jittered = pause.mul_f64(1.0 - self.jitter.f64() / 2.0);
            match self.attempt(batch, &mut replies) {
                Ok(unready) => {
                    let is_expired = begun.elapsed() + jittered >= self.config.reply_timeout;
                    match (unready, batch.retry_from(&replies, &self.results)) {
                        (Some(error), _) if is_expired => {
                            let (node, cause) = (self.node().to_owned(), Cause::ErrorReply(error));
                            return Err(Error::NotApplied {
                                node,
                                cause,
                                replies,
                            });
                        }
                        (Some(_), _) => {}
                        (None, Some(from)) if !is_expired => replies.truncate(from),
                        (None, _) => return Ok(replies),
                    }
                    if with_members(&self.config, &self.cluster).len() > 1 {
                        self.select_next_node();
                    }
                }
                Err(failure) => {
                    let is_last = retries == self.config.retries;
                    self.on_failure(batch, &mut replies, failure, is_last)?;
                    retries += 1;
                }
            }
            thread::sleep(jittered);
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Selects the next node after a failure. Returns `Ok` if the commands without `replies` can be retried.
    fn on_failure(
        &mut self,
        batch: &Batch,
        replies: &mut Vec<Value>,
        Failure { sent, cause }: Failure,
        is_last: bool,
    ) -> Result<(), Error> {
        let node = self.node().to_owned();
        self.select_next_node();
        let is_repeatable = batch.is_repeatable(replies.len(), sent);
        if batch.is_transaction() {
            replies.clear();
        }
        if is_repeatable && !is_last && cause.is_transient() {
            log::debug!("client: {node}: {cause}; trying {}", self.node());
            return Ok(());
        }
        let replies = std::mem::take(replies);
        Err(match is_repeatable {
            true => Error::NotApplied {
                node,
                cause,
                replies,
            },
            false => Error::UnknownOutcome {
                node,
                cause,
                replies,
            },
        })
    }

    /// Closes the connection and selects the next node.
    fn select_next_node(&mut self) {
        self.connection = None;
        let nodes = with_members(&self.config, &self.cluster);
        // An address may be given twice.
        let is_kept = nodes.get(self.current) == self.nodes.get(self.current);
        let position = || nodes.iter().position(|it| it == self.node());
        let current = is_kept.then_some(self.current).or_else(position);
        self.current = current.map_or(0, |it| (it + 1) % nodes.len().max(1));
        self.nodes = nodes;
    }

    /// Sends the commands without `replies`, and appends their replies. If the node cannot report its cluster yet,
    /// sends nothing and returns its error.
    fn attempt(
        &mut self,
        batch: &Batch,
        replies: &mut Vec<Value>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let (timeout, sent) = (self.config.reply_timeout, replies.len());
        let unsent = |cause| Failure { sent, cause };
        let connection = self.connected().map_err(unsent)?;
        let connection = self.connection.insert(connection);
        let node = &self.nodes[self.current];
        if sent < batch.len()
            && let Some(error) =
                (connection.check(node, &self.config, &self.cluster)).map_err(unsent)?
        {
            return Ok(Some(error));
        }
        (connection.find_members(timeout, &self.cluster)).map_err(unsent)?;
        if (sent..batch.len()).any(|at| batch.is_script(at))
            && let Some(error) = connection.ask_for_marks(timeout).map_err(unsent)?
        {
            return Ok(Some(error));
        }
        while replies.len() < batch.len() {
            let from = replies.len();
            let (to, bytes) = batch.window(from);
            connection
                .send(bytes, timeout)
                .map_err(|(count, cause)| Failure {
                    sent: batch.sent_completely(from, count),
                    cause,
                })?;
            while replies.len() < to {
                match connection.receive(timeout) {
                    Ok(error @ Value::Error(_))
                        if batch.is_script(replies.len()) && connection.was_executed() =>
                    {
                        self.results.insert(replies.len());
                        replies.push(error);
                    }
                    Ok(Value::Error(text))
                        if text == TOO_MANY_CLIENTS && !connection.has_marks() =>
                    {
                        let (sent, cause) = (replies.len(), Cause::ErrorReply(text));
                        return Err(Failure { sent, cause });
                    }
                    Ok(reply) => replies.push(reply),
                    Err(cause) => return Err(Failure { sent: to, cause }),
                }
            }
        }
        Ok(None)
    }

    /// Takes the connection, or opens a new one if there is none or the node has closed it.
    fn connected(&mut self) -> Result<Connection, Cause> {
        match self.connection.take_if(Connection::is_usable) {
            Some(connection) => Ok(connection),
            None => self.open(),
        }
    }

    /// Connects to the first node that accepts; each node is tried once.
    fn open(&mut self) -> Result<Connection, Cause> {
        let (mut cause, mut failed) = (Cause::NoNodes, self.current);
        for tried in 0..with_members(&self.config, &self.cluster).len() {
            if tried > 0 {
                self.select_next_node();
            }
            match Connection::open(self.node(), &self.config, &self.cluster) {
                Ok(connection) => return Ok(connection),
                // Another cluster explains the failure better than a node that is down.
                Err(_) if is_wrong_cluster(&cause) => {}
                Err(error) => (cause, failed) = (error, self.current),
            }
        }
        self.current = failed.min(self.nodes.len().saturating_sub(1));
        Err(cause)
    }
}
