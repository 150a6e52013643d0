//! The record of each client connection: what other connections may see and change of it.
//!
//! A session owns its bytes. What CLIENT LIST shows, and what a publisher, a write to a watched key or CLIENT KILL must
//! reach, is here, indexed by the connection.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use crate::access::failures::network_of;
use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::flag;
use crate::command::table;
use crate::engine::keyspace::DbKey;
use crate::reactor::app::App;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::ReplyFormat;

use super::marks::Marks;
use super::pending::PendingReplies;
use super::transaction::{Transaction, Watcher};
use super::written::Written;
use crate::node::auth::lockout::LoginKind;
use crate::node::auth::login::Login;
use crate::node::peers::identity::PeerIdentity;
use crate::node::pubsub::tracking::{ClientTracking, Mode};

/// CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReplyMode {
    /// Replies are sent.
    #[default]
    On,
    /// The next reply is not sent: SKIP.
    SkipNext,
    /// No reply is sent.
    Off,
}

/// One end of a client's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientAddress {
    /// An IP address and a port.
    Tcp(SocketAddr),
    /// The path of the Unix socket, for both ends.
    Unix(Arc<str>),
}

impl ClientAddress {
    /// The IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            ClientAddress::Tcp(address) => Some(address.ip()),
            ClientAddress::Unix(_) => None,
        }
    }

    /// The address without the port.
    pub fn host(&self) -> String {
        match self {
            ClientAddress::Tcp(address) => address.ip().to_string(),
            ClientAddress::Unix(path) => path.to_string(),
        }
    }
}

impl fmt::Display for ClientAddress {
    /// The address as Redis shows it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddress::Tcp(address) => address.fmt(f),
            ClientAddress::Unix(path) => write!(f, "{path}:0"),
        }
    }
}

/// A connection and the names that its client gave it.
#[derive(Debug)]
pub struct Connection {
    /// The client's address.
    pub peer: ClientAddress,
    /// The address it connected to.
    pub local: ClientAddress,
    /// When it was opened.
    pub since: Nanos,
    /// When the last request arrived.
    pub active: Nanos,
    /// When a request was last admitted without a lease on the catalog.
    pub unleased_at: Option<Nanos>,
    /// Names; allocated when the first one is set.
    pub labels: Option<Box<Labels>>,
    /// Length of the requests that it has sent and that were not executed.
    pub input_bytes: usize,
    /// The further bytes of their buffer and of their parser.
    pub input_excess: usize,
    /// The last command.
    pub last_command: Option<CommandId>,
    /// Whether it began with the header of a proxy, such as the balancer.
    pub is_proxied: bool,
    /// The number by which a balancer can [fence](crate::cluster::forwarding::fence) its writes.
    pub guard: Option<RequestId>,
    /// The version of the protocol between nodes whose commands that balancer knows; 0 if it has announced none.
    pub known_commands: u32,
    /// The encoded numbers of the requests that the balancer repeats through it.
    pub pipeline: Option<Rc<[u8]>>,
    /// The number of the last request of the balancer that has started.
    pub last_number: u64,
    /// Whether it gets the outcomes of its requests.
    pub marks: Marks,
    /// Its user.
    pub login: Login,
}

/// Names that a client gave its connection, and what is noted for some libraries only.
#[derive(Debug, Default)]
pub struct Labels {
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME.
    pub library: Vec<u8>,
    /// CLIENT SETINFO LIB-VER.
    pub version: Vec<u8>,
    /// CLIENT CAPA redirect.
    pub can_redirect: bool,
    /// Whether it has logged in after it has named its library. ioredis does not repeat such a login.
    pub has_late_login: bool,
    /// For ioredis: whether the last read from its connection may have ended within a pipeline.
    pub has_long_read: bool,
    /// For ioredis: since when its requests have followed each other without a long pause.
    pub used_since: Nanos,
    /// For ioredis: whether its requests may be meant for the master, in spite of READONLY.
    pub needs_latest: bool,
}

/// Modes of a connection, which RESET restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Modes {
    /// The database of its commands.
    pub db: u8,
    /// Format of replies.
    pub format: ReplyFormat,
    /// Whether replies are sent.
    pub replies: ReplyMode,
    /// CLIENT NO-TOUCH: reads leave the access time of keys unchanged.
    pub no_touch: bool,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// READONLY: local replicas may answer reads, however old their data.
    pub allow_stale_reads: bool,
    /// CLIENT ACK LEADER: writes are acknowledged when the leader's own log has them.
    pub ack_on_leader: bool,
    /// MONITOR.
    pub is_monitor: bool,
    /// Whether the audit log has one of the commands that tools repeat.
    pub is_polling: bool,
    /// REPLCONF RDB-ONLY: SYNC returns a file, and no commands after it.
    pub rdb_only: bool,
    /// REPLCONF VERSION: that file is in the format of Valkey 9.
    pub reads_valkey_dumps: bool,
    /// It has sent a command that `sentinel-auth no` permits without a login, so `auth-timeout` does not apply.
    pub is_sentinel_client: bool,
    /// It has sent REPL FENCE: a balancer watches the node on this connection.
    pub is_watch: bool,
    /// It has sent REPL SHARE: its requests are those of a balancer's clients.
    pub is_shared: bool,
    /// What REPL RELOGIN has announced.
    pub next_login: LoginKind,
}

/// Keys that a client watches.
#[derive(Debug, Default)]
pub struct Watched {
    /// The keys.
    pub keys: BTreeSet<DbKey>,
    /// Whether this node leads their shard, and one of them was changed.
    pub is_broken: bool,
}

/// Memory of a watched key or a subscription without its name, in bytes: here, and in the index by name.
const NAME_BYTES: usize = 128;

/// What one client is subscribed to.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// Channels.
    pub channels: BTreeSet<Box<[u8]>>,
    /// Patterns of channel names.
    pub patterns: BTreeSet<Box<[u8]>>,
    /// Shard channels.
    pub shard_channels: BTreeSet<Box<[u8]>>,
    /// Since when it has had any.
    pub since: Nanos,
}

impl Subscriptions {
    /// The names of this kind.
    pub fn of(&mut self, kind: SubscriptionKind) -> &mut BTreeSet<Box<[u8]>> {
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
            SubscriptionKind::ShardChannel => &mut self.shard_channels,
        }
    }

    /// The number that the reply to a command of this kind contains: shard channels are counted apart.
    pub fn count(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::ShardChannel => self.shard_channels.len(),
            _ => self.channels.len() + self.patterns.len(),
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty() && self.shard_channels.is_empty()
    }
}

/// SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubscriptionKind {
    /// One channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// One shard channel.
    ShardChannel,
}

/// A client.
#[derive(Debug)]
pub struct Client {
    /// Its id, never reused.
    pub id: u64,
    /// Its connection in the reactor.
    pub conn: ConnId,
    /// Addresses, times and names.
    pub connection: Connection,
    /// Modes that it set.
    pub modes: Modes,
    /// Replies that it waits for.
    pub pending: PendingReplies,
    /// Whether its session waits for time to pass or for a task.
    pub is_waiting: bool,
    /// Whether it has been sent a part of the reply for which it waits.
    pub has_begun_reply: bool,
    /// Where its writes are; `None` before the first, or outside of a cluster.
    pub written: Option<Box<Written>>,
    /// The node at the other end, if it is one.
    pub peer: Option<Box<PeerIdentity>>,
    /// Keys that it watches.
    pub watched: Watched,
    /// Commands since MULTI.
    pub transaction: Option<Box<Transaction>>,
    /// What it is subscribed to.
    pub subscriptions: Option<Box<Subscriptions>>,
    /// CLIENT TRACKING, if it is on.
    pub tracking: Option<Box<ClientTracking>>,
}

impl Client {
    /// Whether it is a balancer's connection for commands.
    pub fn is_guarded(&self) -> bool {
        self.connection.guard.is_some() && self.pending.unconverted.is_none()
    }

    /// Whether it may set its guard. After REPL RAW its balancer repeats no request, so it may replace that one's.
    pub fn may_set_guard(&self) -> bool {
        self.connection.guard.is_none() || self.connection.marks == Marks::Ended
    }

    /// Its identity in the watches and queues of this node.
    pub fn watcher(&self) -> Watcher {
        Watcher {
            conn: self.conn,
            id: self.id,
        }
    }

    /// Whether its last command was a write, or it has begun a transaction.
    pub fn is_writing(&self) -> bool {
        let last = self.connection.last_command.map(table::spec);
        self.transaction.is_some() || last.is_some_and(|spec| spec.is(flag::WRITE))
    }

    fn new(id: u64, conn: ConnId, connection: Connection) -> Self {
        Client {
            id,
            conn,
            connection,
            modes: Modes::default(),
            pending: PendingReplies::default(),
            is_waiting: false,
            has_begun_reply: false,
            written: None,
            peer: None,
            watched: Watched::default(),
            transaction: None,
            subscriptions: None,
            tracking: None,
        }
    }

    /// Whether its next command waits for the present one; not if that waits for elements.
    pub fn is_blocked(&self) -> bool {
        self.is_waiting || self.pending.wait.is_some()
    }

    /// Its names, to be changed.
    pub fn labels_mut(&mut self) -> &mut Labels {
        self.connection.labels.get_or_insert_with(Default::default)
    }

    /// Its name; empty if it has none.
    pub fn name(&self) -> &[u8] {
        let labels = self.connection.labels.as_ref();
        labels.map_or(&[], |labels| &labels.name)
    }

    /// Number of channels, of patterns and of shard channels that it is subscribed to.
    fn subscription_counts(&self) -> [usize; 3] {
        let subscriptions = self.subscriptions.as_ref();
        subscriptions.map_or([0; 3], |all| {
            [&all.channels, &all.patterns, &all.shard_channels].map(BTreeSet::len)
        })
    }

    /// Whether it is subscribed to anything.
    pub fn is_subscribed(&self) -> bool {
        self.subscription_counts() != [0; 3]
    }

    /// Whether a local replica may answer its reads. What it caches must not be older than the messages that invalidate
    /// it, and what it reads after WATCH not older than the watch.
    pub fn allows_stale_reads(&self) -> bool {
        self.modes.allow_stale_reads
            && self.tracking.is_none()
            && self.watched.keys.is_empty()
            && !(self.connection.labels.as_ref()).is_some_and(|it| it.needs_latest)
    }

    /// Whether its next command runs without special treatment: no transaction, subscription or mode concerns it.
    pub fn is_plain(&self) -> bool {
        self.transaction.is_none()
            && self.subscriptions.is_none()
            && self.tracking.is_none()
            && self.modes.replies == ReplyMode::On
            && !self.modes.no_touch
    }

    /// The memory that it takes, in bytes. `out_bytes`: replies that it has not read.
    pub fn memory(&self, out_bytes: usize) -> usize {
        let names = |names: &BTreeSet<Box<[u8]>>| {
            names
                .iter()
                .map(|name| NAME_BYTES + name.len())
                .sum::<usize>()
        };
        let keys = self
            .watched
            .keys
            .iter()
            .map(|(_, key)| NAME_BYTES + key.len());
        let subscriptions = self.subscriptions.as_ref();
        size_of::<Client>()
            + out_bytes
            + self.connection.input_bytes
            + self.connection.input_excess
            + self.pending.bytes
            + self.pending.queue.bytes()
            + self
                .pending
                .unconverted
                .as_ref()
                .map_or(0, |it| it.bytes.len() + it.decoded_bytes)
            + self
                .transaction
                .as_ref()
                .map_or(0, |transaction| transaction.weight())
            + keys.sum::<usize>()
            + self.tracking.as_ref().map_or(0, |it| it.memory())
            + subscriptions.map_or(0, |all| {
                names(&all.channels) + names(&all.patterns) + names(&all.shard_channels)
            })
    }

    /// Its flags in CLIENT LIST. `awaits_elements`: whether it is in a blocking command.
    pub fn flags(&self, awaits_elements: bool) -> String {
        let tracking = self.tracking.as_deref();
        let mut flags = String::new();
        for (flag, is_set) in [
            ('O', self.modes.is_monitor),
            ('S', self.peer.is_some()),
            ('P', self.is_subscribed()),
            ('r', self.modes.allow_stale_reads),
            ('a', self.modes.ack_on_leader),
            ('x', self.transaction.is_some()),
            ('b', self.is_blocked() || awaits_elements),
            ('t', tracking.is_some()),
            ('R', tracking.is_some_and(|it| it.is_redirect_broken)),
            ('B', tracking.is_some_and(|it| it.mode == Mode::Broadcast)),
            ('d', self.watched.is_broken),
            ('e', self.modes.no_evict),
            ('T', self.modes.no_touch),
            ('U', matches!(self.connection.peer, ClientAddress::Unix(_))),
        ] {
            if is_set {
                flags.push(flag);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        flags
    }

    /// Its line in CLIENT LIST.
    pub fn describe(&self, net: &Net<'_, impl App>, awaits_elements: bool) -> String {
        let (now, out_bytes) = (net.now(), net.out_memory_of(self.conn));
        let seconds = |from: Nanos| now.saturating_sub(from) / 1_000_000_000;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [channels, patterns, shard_channels] = self.subscription_counts();
        let tracking = self.tracking.as_deref();
        let flags = self.flags(awaits_elements);
        let labels = self.connection.labels.as_deref();
        let transaction = self.transaction.as_ref();
        format!(
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={flags} db={} sub={channels} \
             psub={patterns} ssub={shard_channels} multi={} watch={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem={} \
             rbs=0 rbp=0 obl=0 oll={} omem={out_bytes} omem-shared=0 omem-unshared={out_bytes} tot-mem={} events=r \
             cmd={} user={} redir={} resp={} lib-name={} lib-ver={} io-thread={}",
            self.id,
            self.connection.peer,
            self.connection.local,
            self.conn.index(),
            text(self.name()),
            seconds(self.connection.since),
            seconds(self.connection.active),
            self.modes.db,
            transaction.map_or(-1, |transaction| transaction.len() as i64),
            self.watched.keys.len(),
            self.connection.input_bytes,
            transaction.map_or(0, |transaction| transaction.bytes()),
            usize::from(out_bytes > 0),
            self.memory(out_bytes),
            self.connection
                .last_command
                .map_or("NULL", |command| table::spec(command).name),
            self.connection.login.user.name,
            tracking.map_or(-1, |tracking| tracking.redirect.cast_signed()),
            if self.modes.format == ReplyFormat::Resp2 {
                2
            } else {
                3
            },
            text(labels.map_or(&[], |labels| &labels.library)),
            text(labels.map_or(&[], |labels| &labels.version)),
            net.io_thread_of(self.conn).unwrap_or(0),
        )
    }
}

/// The memory of all clients when it was last added up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measured {
    /// The memory.
    pub bytes: usize,
    /// Bytes that the reactor had received by then.
    pub received: u64,
    /// The reactor's unsent output at that time.
    pub unsent: usize,
}

/// All clients, by connection and by id.
#[derive(Debug, Default)]
pub struct Clients {
    slots: Vec<Option<Box<Client>>>,
    ids: BTreeMap<u64, ConnId>,
    /// Number of clients of each [network](network_of).
    by_network: BTreeMap<IpAddr, usize>,
    /// The ids of the [internal](Self::set_internal) connections.
    internal: BTreeSet<u64>,
    /// The ids of the connections that are refused unless they become links.
    nodes_only: BTreeSet<u64>,
    last_id: u64,
    /// The number that the ids follow if the node is a member of a cluster.
    member_base: u64,
    /// Their memory when it was last added up.
    pub measured: Measured,
}

impl Clients {
    /// No clients. Their ids begin at 1, unless the node [is a member](Self::number_as_member).
    pub fn new(random: u64) -> Clients {
        Clients {
            member_base: random >> 12,
            ..Clients::default()
        }
    }

    /// Lets further ids follow a random one, so that they differ from those of other nodes and of earlier starts, also
    /// before the node has joined. They remain exact as doubles.
    pub fn number_as_member(&mut self) {
        self.last_id = self.last_id.max(self.member_base);
    }

    /// Adds a client.
    pub fn add(
        &mut self,
        conn: ConnId,
        [peer, local]: [ClientAddress; 2],
        now: Nanos,
        login: Login,
    ) {
        self.last_id += 1;
        let network = peer.ip().map(network_of);
        let index = conn.index();
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        let connection = Connection {
            peer,
            local,
            since: now,
            active: now,
            unleased_at: None,
            labels: None,
            input_bytes: 0,
            input_excess: 0,
            last_command: None,
            is_proxied: false,
            guard: None,
            pipeline: None,
            last_number: 0,
            known_commands: 0,
            marks: Marks::Off,
            login,
        };
        self.slots[index] = Some(Box::new(Client::new(self.last_id, conn, connection)));
        self.ids.insert(self.last_id, conn);
        if let Some(network) = network {
            *self.by_network.entry(network).or_default() += 1;
        }
    }

    /// Removes a client.
    pub fn remove(&mut self, conn: ConnId) -> Option<Box<Client>> {
        let slot = self.slots.get_mut(conn.index())?;
        let client = slot.take_if(|client| client.conn == conn)?;
        self.ids.remove(&client.id);
        self.nodes_only.remove(&client.id);
        if !self.internal.remove(&client.id) {
            self.uncount(client.connection.peer.ip());
        }
        Some(client)
    }

    /// Leaves a link of another node, or a connection of the SQL engine, out of the limits for clients.
    pub fn set_internal(&mut self, conn: ConnId) {
        let client = self.get(conn).map(|it| (it.id, it.connection.peer.ip()));
        if let Some((id, address)) = client
            && self.internal.insert(id)
        {
            self.nodes_only.remove(&id);
            self.uncount(address);
        }
    }

    /// Notes that only another node may use a connection, so it takes no place of a client.
    pub fn set_nodes_only(&mut self, conn: ConnId) {
        self.nodes_only.extend(self.get(conn).map(|it| it.id));
    }

    /// Number of connections that are not internal.
    pub fn external_count(&self) -> usize {
        self.ids.len() - self.internal.len()
    }

    /// Number of clients that count towards `maxclients`.
    pub fn admitted_count(&self) -> usize {
        self.external_count() - self.nodes_only.len()
    }

    fn uncount(&mut self, address: Option<IpAddr>) {
        if let Some(network) = address.map(network_of)
            && let Entry::Occupied(mut count) = self.by_network.entry(network)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Number of clients with this address, or of its network if it is an IPv6 address.
    pub fn count_of(&self, address: IpAddr) -> usize {
        let count = self.by_network.get(&network_of(address));
        count.copied().unwrap_or_default()
    }

    /// The client of a connection, unless that is closed.
    pub fn get(&self, conn: ConnId) -> Option<&Client> {
        let client = self.slots.get(conn.index())?.as_deref();
        client.filter(|client| client.conn == conn)
    }

    /// As [`get`](Self::get), to be changed.
    pub fn get_mut(&mut self, conn: ConnId) -> Option<&mut Client> {
        let client = self.slots.get_mut(conn.index())?.as_deref_mut();
        client.filter(|client| client.conn == conn)
    }

    /// The connection of the client with this id.
    pub fn by_id(&self, id: u64) -> Option<ConnId> {
        self.ids.get(&id).copied()
    }

    /// The address of a client for log messages.
    pub fn address_of(&self, conn: ConnId) -> String {
        let client = self.get(conn);
        client.map_or_else(
            || "(closed)".to_owned(),
            |client| client.connection.peer.to_string(),
        )
    }

    /// The connections on which the node with this name sends messages and requests.
    pub fn links_of(&self, name: &str) -> Vec<ConnId> {
        let is_of = |client: &&Client| {
            let peer = client.peer.as_ref();
            peer.is_some_and(|peer| peer.is_open && peer.name == name)
        };
        self.iter()
            .filter(is_of)
            .map(|client| client.conn)
            .collect()
    }

    /// The cluster that the node with this name wants to bootstrap, as it sent it last.
    pub fn plan_of(&self, name: &str) -> Option<&str> {
        let peers = self.iter().filter_map(|client| client.peer.as_ref());
        let peers = peers.filter(|peer| peer.name == name && !peer.plan.is_empty());
        peers.last().map(|peer| peer.plan.as_str())
    }

    /// All clients in the order in which they connected.
    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        self.ids.values().filter_map(|&conn| self.get(conn))
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Number of clients.
    pub fn len(&self) -> usize {
        self.ids.len()
    }
}
