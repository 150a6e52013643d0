//! The state of a link that this node opened to another one: its connection, and what is to be sent on it.
//!
//! ```text
//!   heartbeats, votes, responses ───────────────────────────┐
//!   long appends ─────────────────▶ appends ─┐              ├─▶ connection, with little unsent output
//!   requests, pieces of snapshots ─▶ frames ─┴─ in turn ────┘
//! ```
//!
//! Heartbeats never wait for a long value: what is long gives way after each piece. A frame of more than
//! [`PIECE_BYTES_MAX`] is cut: `REPL PART` contains its beginning, and the last piece the command.

use std::collections::VecDeque;

use raft::eraftpb::{Message, MessageType};

use crate::config::address::Address;
use crate::reactor::app::App;
use crate::reactor::id::{ConnId, ConnectorId};
use crate::reactor::net::Net;
use crate::shard::peer;
use crate::store::HashSeed;
use crate::topology::map::{Map, NodeId};

use super::condition::Condition;
use super::handshake::{Identity, Initiator};
use crate::node::catalog::lease;
use crate::node::pause;
use crate::node::pubsub::event_classes::EventClasses;

/// Longest piece of a frame, in bytes.
pub const PIECE_BYTES_MAX: usize = 256 << 10;
/// Unsent output of a connection at which what is long waits, in bytes.
pub const AHEAD_BYTES_MAX: usize = 256 << 10;
/// Room for the command before a frame, and for its length.
const HEAD_BYTES_MAX: usize = 96;
/// Longest append that is sent without waiting, in bytes.
const SHORT_BYTES_MAX: usize = 16 << 10;
/// Bytes of waiting appends beyond which further ones are dropped; Raft repeats them.
const APPEND_BYTES_MAX: usize = 64 << 20;
/// They take at most this part of the memory of the process.
const APPEND_DIVISOR: usize = 32;

/// What has happened on a link, for the cluster to act on.
pub enum LinkEvent {
    /// The handshake is complete.
    Ready,
    /// A frame of responses has arrived.
    Responses(Vec<u8>),
    /// The connection is closed.
    Lost {
        /// Whether this node has not closed it itself, as it does with a silent one.
        may_have_crashed: bool,
    },
}

/// Failed attempts to connect to a node.
#[derive(Debug, Default)]
pub struct Failures {
    /// Handshakes that have timed out since the last one succeeded.
    pub handshakes: u32,
    /// Why the last attempt failed.
    pub reason: Option<String>,
    /// Whether its port refused it, and no connection has been made since.
    pub is_refused: bool,
}

/// Ticks in the life of a connection.
#[derive(Debug, Default)]
pub struct LinkTicks {
    /// When it was opened.
    pub opened: u64,
    /// When it last received anything.
    pub received: u64,
}

/// What a node wants to know of changes to keys that others lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Listening {
    /// Classes of events for its subscribers.
    pub events: EventClasses,
    /// Whether it has clients that cache keys.
    pub has_caches: bool,
    /// Whether its replicas need each commit at once.
    pub wants_commits: bool,
}

/// What another node has been sent on the present connection.
#[derive(Debug, Default)]
pub struct Announced {
    /// The cluster map of this epoch.
    pub epoch: u64,
    /// What this node listens for.
    pub listening: Listening,
    /// Whether it has the numbers of all subscribers of this node.
    pub has_subscribers: bool,
    /// Whether it has the number of the messages that this node has published.
    pub has_message_count: bool,
    /// The state of this node's disk and memory.
    pub condition: Condition,
    /// How many members this node reaches.
    pub reach: usize,
    /// The version of the format that this node's log entries may need.
    pub log_format: u16,
    /// The layout of this version.
    pub layout: u64,
    /// This version of the list of the shards that this node leads.
    pub leaders: u64,
    /// Whether it has the addresses of cluster clients that this node knows.
    pub has_hosts: bool,
    /// The state of the lease on the catalog.
    pub lease: lease::Message,
    /// The state of CLIENT PAUSE with these stamps.
    pub pause: pause::Stamps,
}

/// What is to be sent, apart from the requests of this turn.
#[derive(Default)]
struct Outbox {
    /// Raft messages to send at the end of the turn.
    messages: Vec<u8>,
    /// Frames of Raft messages that append entries.
    appends: VecDeque<Vec<u8>>,
    /// Their bytes.
    append_bytes: usize,
    /// Other frames, each with its command.
    frames: VecDeque<(&'static str, Vec<u8>)>,
    /// Bytes of the first of them that were sent.
    sent: usize,
}

impl Outbox {
    /// Sends the next append. Returns false if there is none.
    fn send_append(&mut self, net: &mut Net<'_, impl App>, conn: ConnId) -> bool {
        let Some(frame) = self.appends.pop_front() else {
            return false;
        };
        self.append_bytes -= frame.len();
        put_frame(net, conn, "RAFT", &frame);
        true
    }

    /// Sends the next piece of another frame. Returns false if there is none.
    fn send_piece(&mut self, net: &mut Net<'_, impl App>, conn: ConnId) -> bool {
        let Some((verb, frame)) = self.frames.front() else {
            return false;
        };
        let rest = &frame[self.sent..];
        if rest.len() > PIECE_BYTES_MAX {
            put_frame(net, conn, "PART", &rest[..PIECE_BYTES_MAX]);
            self.sent += PIECE_BYTES_MAX;
        } else {
            put_frame(net, conn, verb, rest);
            self.sent = 0;
            self.frames.pop_front();
        }
        true
    }
}

/// A link to another node, connected or not.
pub struct Link {
    /// Where it leads.
    pub address: Address,
    /// The member that it is used for.
    pub member: Option<NodeId>,
    /// Opens the connection again whenever it is lost.
    pub connector: ConnectorId,
    /// The connection.
    pub conn: Option<ConnId>,
    /// When it was opened and used.
    pub ticks: LinkTicks,
    /// Failed attempts.
    pub failures: Failures,
    /// The connection, or attempt, that the other node does not seem to know any more.
    pub suspect: Option<Option<ConnId>>,
    /// The handshake on the present connection.
    pub handshake: Option<Initiator>,
    /// What the other node has been sent.
    pub announced: Announced,
    /// The run of the other node that has been sent the loaded scripts.
    pub supplied_run: String,
    /// The run of the other node at the last handshake.
    pub last_run: String,
    /// Requests to send at the end of the turn.
    pub requests: Vec<u8>,
    /// What else is to be sent.
    outbox: Outbox,
    /// Events that the cluster has not processed.
    pub events: VecDeque<LinkEvent>,
}

impl Link {
    /// A link whose connection is being opened.
    pub fn new(address: Address, connector: ConnectorId) -> Link {
        Link {
            address,
            member: None,
            connector,
            conn: None,
            ticks: LinkTicks::default(),
            failures: Failures::default(),
            suspect: None,
            handshake: None,
            announced: Announced::default(),
            supplied_run: String::new(),
            last_run: String::new(),
            requests: Vec::new(),
            outbox: Outbox::default(),
            events: VecDeque::new(),
        }
    }

    /// The node at the other end, after the handshake.
    pub fn identity(&self) -> Option<&Identity> {
        self.handshake.as_ref()?.identity()
    }

    /// Whether the handshake is complete.
    pub fn is_ready(&self) -> bool {
        self.conn.is_some() && self.identity().is_some()
    }

    /// Whether the node at the other end has this release.
    pub fn is_upgraded(&self) -> bool {
        self.identity()
            .is_some_and(|it| it.version >= super::VERSION)
    }

    /// Adds a Raft message, to be sent at the end of the turn. Returns false if it was dropped. `memory_bytes`: the
    /// limit of the process.
    pub fn add_message(&mut self, shard: u16, message: &Message, memory_bytes: usize) -> bool {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        let outbox = &mut self.outbox;
        // A follower whose disk has hung answers many heartbeats at once, and each answer may cause an append.
        let is_short = bytes <= SHORT_BYTES_MAX && outbox.messages.len() <= AHEAD_BYTES_MAX;
        // Appends keep their order: a follower rejects entries whose predecessors it lacks.
        if !is_append || outbox.appends.is_empty() && is_short {
            peer::encode(shard, message, &mut outbox.messages);
            return true;
        }
        if outbox.append_bytes > APPEND_BYTES_MAX.min(memory_bytes / APPEND_DIVISOR) {
            return false;
        }
        let mut frame = Vec::new();
        peer::encode(shard, message, &mut frame);
        outbox.append_bytes += frame.len();
        match outbox.appends.back_mut() {
            Some(last) if last.len() + frame.len() <= SHORT_BYTES_MAX => last.append(&mut frame),
            _ => outbox.appends.push_back(frame),
        }
        true
    }

    /// Bytes of memory of the log entries that wait to be sent.
    pub fn waiting_log_bytes(&self) -> usize {
        self.outbox.appends.iter().map(Vec::capacity).sum()
    }

    /// Sends the messages and requests of this turn; without a connection they are dropped.
    pub fn flush(&mut self, net: &mut Net<'_, impl App>) {
        let Some(conn) = self.conn else {
            self.requests.clear();
            self.outbox = Outbox::default();
            return;
        };
        if !self.outbox.messages.is_empty() {
            put_frame(net, conn, "RAFT", &self.outbox.messages);
            self.outbox.messages.clear();
        }
        if !self.requests.is_empty() {
            let requests = std::mem::take(&mut self.requests);
            self.requests = self.send(net, "FORWARD", requests);
        }
        if !self.outbox.appends.is_empty() || !self.outbox.frames.is_empty() {
            self.send_waiting(net);
        }
    }

    /// Sends what waits, until the connection has enough output.
    pub fn send_waiting(&mut self, net: &mut Net<'_, impl App>) {
        let Some(conn) = self.conn else { return };
        while net.out_len_of(conn) <= AHEAD_BYTES_MAX {
            let has_append = self.outbox.send_append(net, conn);
            let has_piece = self.outbox.send_piece(net, conn);
            if !has_append && !has_piece {
                return;
            }
        }
    }

    /// Sends a line, if the link is connected.
    pub fn send_line(&self, net: &mut Net<'_, impl App>, line: &str) {
        if let Some(conn) = self.conn {
            net.write_to(conn, line.as_bytes());
            net.write_to(conn, b"\r\n");
        }
    }

    /// Sends `REPL verb frame` at once, if the link is connected.
    pub fn send_now(&self, net: &mut Net<'_, impl App>, verb: &str, frame: &[u8]) {
        if let Some(conn) = self.conn {
            put_frame(net, conn, verb, frame);
        }
    }

    /// Sends `REPL verb frame` after earlier frames, if the link is connected. Returns an empty buffer for reuse.
    pub fn send(
        &mut self,
        net: &mut Net<'_, impl App>,
        verb: &'static str,
        mut frame: Vec<u8>,
    ) -> Vec<u8> {
        if self.outbox.frames.is_empty() && frame.len() <= PIECE_BYTES_MAX {
            self.send_now(net, verb, &frame);
            frame.clear();
            return frame;
        }
        self.outbox.frames.push_back((verb, frame));
        self.send_waiting(net);
        Vec::new()
    }

    /// Sends a cluster map and the hash seed of the cluster, if the link is connected.
    pub fn send_map(&self, net: &mut Net<'_, impl App>, verb: &str, map: &Map, seed: HashSeed) {
        self.send_now(net, verb, format!("{seed}\n{}", map.encode()).as_bytes());
    }
}

fn put_frame(net: &mut Net<'_, impl App>, conn: ConnId, verb: &str, frame: &[u8]) {
    let mut digits = itoa::Buffer::new();
    let head = [
        "*3\r\n$4\r\nREPL\r\n$",
        digits.format(verb.len()),
        "\r\n",
        verb,
        "\r\n",
    ];
    put_bulk(net, conn, &head, frame);
}

/// Sends the short texts of `before`, and then a bulk string.
#[inline]
pub fn put_bulk(net: &mut Net<'_, impl App>, conn: ConnId, before: &[&str], bulk: &[u8]) {
    let (mut head, mut end) = ([0; HEAD_BYTES_MAX], 0);
    let mut push = |text: &&str| {
        head[end..end + text.len()].copy_from_slice(text.as_bytes());
        end += text.len();
    };
    before.iter().for_each(&mut push);
    ["$", itoa::Buffer::new().format(bulk.len()), "\r\n"]
        .iter()
        .for_each(push);
    net.write_to(conn, &head[..end]);
    net.write_to(conn, bulk);
    net.write_to(conn, b"\r\n");
}
