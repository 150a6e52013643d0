//! The state of one node.
//!
//! [`Node`] is shared by all sessions of a reactor. Commands run in [`exec`](crate::exec), and each of the
//! [`features`](crate::features) has its own state. Everything here is the other state, with the operations on it:
//!
//! - [`clients`]: their records, the order of their replies, and what waits for a commit or for elements.
//! - [`auth`]: their users, rights and passwords. [`pubsub`]: what they listen to, and what they have in their caches.
//! - [`functions`]: function libraries. [`long_script`]: a script that takes long. [`memory`]: `maxmemory`.
//! - [`catalog`]: stored users, functions, tables and settings. [`migrating`]: the keys that MIGRATE is sending.
//! - [`sql`]: SQL, which another process computes.
//! - [`waits`], [`tasks`]: requests that wait, or take long. [`pause`]: `CLIENT PAUSE`.
//! - [`stats`]: what is measured and reported.
//! - [`peers`]: the other nodes of the cluster.
//! - [`context`]: what a command runs with, and what it returns.
//!
//! Time: every command runs as of [`Engine::at_ms`], which never decreases. Expired keys are absent at once and removed
//! soon.

pub mod auth;
pub mod catalog;
pub mod clients;
pub mod context;
pub mod documents;
pub mod dump;
pub mod functions;
pub mod long_script;
pub mod memory;
pub mod migrating;
mod overhead;
pub mod pause;
pub mod peers;
pub mod prefetch;
pub mod pubsub;
pub mod shortage;
pub mod sql;
pub mod stats;
pub mod tasks;
pub mod waits;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Weak;

use crate::access::token::TokenKeys;
use crate::access::user::User;
use crate::command::route::Owners;
use crate::config::Options;
use crate::config::address::Address;
use crate::config::streams::StreamSettings;
use crate::config::values::{Origin, Values};
use crate::directory::files::{self, Files};
use crate::directory::identity::Identity;
use crate::disk::real::value_descriptors;
use crate::engine::keyspace::Keyspace;
use crate::engine::snapshots::Policy;
use crate::engine::startup::LoadOptions;
use crate::features::eviction::state::Evictions;
use crate::features::loans::state::Loans;
use crate::features::moves::state::Moves;
use crate::features::search::indexes::Indexes;
use crate::features::search::searches::Searches;
use crate::features::tiering::Tiering;
use crate::machine::account::Account;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::script::Scripts;
use crate::store::HashSeed;
use crate::tls::expiry::Expiry;
use crate::tls::hosts::Hosts;
use crate::wire::request::Parser;

use auth::passwords::cache::Passwords;
use auth::users::Access;
use catalog::state::CatalogState;
use clients::blocked::Blocked;
use clients::client::Clients;
use clients::failures::Failures;
use clients::fences::Fences;
use clients::held::{Held, Notice};
use clients::message::{Message, TaskResult};
use clients::reply_queue::Corks;
use clients::transaction::Watcher;
use clients::transaction::Watches;
use long_script::state::LongScript;
use peers::Cluster;
use peers::secrets::ClusterSecrets;
use pubsub::barrier::Barrier;
use pubsub::event_classes::EventClasses;
use pubsub::subscribers::PubSub;
use pubsub::tails::Tails;
use pubsub::tracking::{Tracking, Writer};
use sql::queries::state::Queries;
use stats::metrics::Metrics;

/// The engine of a node, whose batches hold the replies to clients.
pub type Engine = crate::engine::Engine<Held>;

/// The options of a node.
pub struct Config {
    /// As text, with their origins, without the shared settings.
    pub own: Values,
    /// The values in effect.
    pub values: Values,
    /// Parsed.
    pub options: Options,
    /// The seed of everything random.
    pub seed: u64,
    /// Clients for which the process has descriptors.
    pub clients_max: usize,
}

/// Progress of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopping {
    /// The node is running.
    No,
    /// Since then, other nodes take over its leaderships and clients. It still executes commands.
    HandingOver(Nanos),
    /// Since then, writes are rejected; pending commands finish.
    Draining(Nanos),
    /// The log is being closed.
    Closing,
}

impl Stopping {
    /// Whether commands are still executed.
    pub fn accepts_writes(self) -> bool {
        matches!(self, Stopping::No | Stopping::HandingOver(_))
    }
}

/// Start, identity and end of a node.
pub struct Lifecycle {
    /// Progress of a stop.
    pub stopping: Stopping,
    /// When a client last got `MOVED` because of it, or the handover last kept clients from getting that.
    pub redirected_at: Option<Nanos>,
    /// Whether the node starts again after this stop, to repair its files.
    pub restarts: bool,
    /// Why the process must end with an error.
    pub fatal: Option<String>,
    /// The data directory until it is loaded.
    pub files: Option<Files>,
    /// Random; new at every start.
    pub run_id: String,
    /// The node's name, which lasts as long as its data.
    pub name: String,
    /// The address that the node listens on.
    pub listening: SocketAddr,
    /// The port for HTTP; 0: there is none.
    pub http_port: u16,
    /// When the certificates in use expire.
    pub certificates: Expiry,
    /// The hosts for which its certificate is valid.
    pub certificate_hosts: Option<Hosts>,
    /// How often certificates were loaded.
    pub certificate_loads: u64,
    /// Version of the protocol between nodes.
    pub peer_version: u32,
    /// The id of its process.
    pub process_id: u32,
    /// The path of its program.
    pub executable: std::path::PathBuf,
    /// Monotonic time of the start.
    pub started: Nanos,
    /// Unix milliseconds of the start.
    pub started_ms: u64,
}

/// Clients that wait for something other than the log.
#[derive(Default)]
pub struct Waiting {
    /// The requests that have done nothing yet.
    pub requests: waits::Waits,
    /// By shard: from when to when its lease was needed in vain.
    pub leaseless: BTreeMap<u16, Range<Nanos>>,
    /// The requests that run in slices, or on other threads.
    pub tasks: tasks::Tasks<Node>,
    /// While any JSON task holds memory: the [`Node::other_bytes`] before the first. `maxmemory` ignores their growth.
    pub baseline: Weak<usize>,
    /// The present pause.
    pub pause: Option<pause::Pause>,
    /// The latest CLIENT PAUSE and UNPAUSE of the cluster that this node knows of.
    pub pause_stamps: pause::Stamps,
    /// Clients with corked replies.
    pub corks: Corks,
    /// Commands that wait for elements.
    pub blocked: Blocked,
    /// The unanswered atomic reads of keys in several shards, by client.
    pub reads: BTreeMap<ConnId, clients::reads::Reads>,
    /// Fences that wait for the next unit of their balancer.
    pub fences: Fences,
    /// Errors that their balancers may not have yet.
    pub failures: Failures,
    /// Clients that wait for snapshots of all shards.
    pub snapshots: Vec<ConnId>,
    /// Clients that wait for a backup, with its name.
    pub backups: Vec<(String, ConnId)>,
    /// While a thread reads the history for a client: the [`Node::other_bytes`] before it began.
    pub reading_past: Option<usize>,
    /// The RDB file that a client receives.
    pub dump: Option<dump::Dump>,
    /// The script that is running, if it takes long.
    pub script: Option<LongScript>,
    /// SQL queries.
    pub queries: Queries,
    /// The keys of migrations that wait for their targets.
    pub migrating: migrating::Migrating,
    /// Where another node has reached this standalone one in order to join it. Writes wait until it is a cluster.
    pub founding: Option<Address>,
}

/// What clients listen to.
#[derive(Default)]
pub struct Listeners {
    /// Channels and patterns.
    pub pubsub: PubSub,
    /// Subscribers that a balancer moves.
    pub cuts: pubsub::cuts::Cuts,
    /// Watched keys.
    pub watches: Watches,
    /// Keys in the caches of clients.
    pub tracking: Tracking,
    /// Replies to those clients that wait for the invalidations of other nodes.
    pub barrier: Barrier,
    /// Classes of keyspace notifications.
    pub key_events: EventClasses,
    /// Clients that see all commands: MONITOR.
    pub monitors: Vec<ConnId>,
    /// Clients that follow the log: REPL TAIL.
    pub tails: Tails,
    /// Whether caches or subscribers, here or on other nodes, need to learn of changed keys.
    pub wants_changes: bool,
    /// The notices of the present unit.
    pub notices: Vec<Notice>,
}

/// Capacity that a reused buffer keeps, in bytes.
const SCRATCH_BYTES_MAX: usize = 512 << 10;

/// Buffers that are reused by every turn.
#[derive(Default)]
pub struct Scratch {
    /// Replies of a session.
    pub replies: Vec<u8>,
    /// Replies that arrive from other nodes.
    pub forwarded: Vec<u8>,
    /// Responses on a connection that the clients of a balancer share.
    pub responses: Vec<u8>,
    /// Positions of arguments.
    pub ranges: Vec<Range<usize>>,
    /// A parser at the start of a request.
    pub parser: Parser,
}

impl Scratch {
    /// Clears a buffer for its next use, and frees the memory of an unusually long reply.
    pub fn reuse(mut buffer: Vec<u8>) -> Vec<u8> {
        buffer.clear();
        buffer.shrink_to(SCRATCH_BYTES_MAX);
        buffer
    }
}

/// The state of a node.
pub struct Node {
    /// Shards, log and snapshots.
    pub engine: Engine,
    /// Clients.
    pub clients: Clients,
    /// What clients wait for.
    pub waiting: Waiting,
    /// What clients listen to.
    pub listeners: Listeners,
    /// Users and their rights, and which nodes may become peers.
    pub access: Access,
    /// Stored users, functions, tables and settings.
    pub catalog: CatalogState,
    /// Lua scripts.
    pub scripts: Scripts,
    /// The other nodes, if this one belongs to a cluster or is about to.
    pub cluster: Cluster,
    /// The cold values that requests and loans need.
    pub tiering: Tiering,
    /// The keys to evict.
    pub evictions: Evictions,
    /// The upkeep of indexes, and their cursors.
    pub indexes: Indexes,
    /// The queries of indexes.
    pub searches: Searches,
    /// Units across shards.
    pub loans: Loans,
    /// Moves of keys between shards.
    pub moves: Moves,
    /// The limit of the memory.
    pub memory: Memory,
    /// Counters.
    pub metrics: Metrics,
    /// Options.
    pub config: Config,
    /// Start, identity and end.
    pub lifecycle: Lifecycle,
    /// Buffers.
    pub scratch: Scratch,
}

impl Node {
    /// A node without keys. Everything random depends on `seed`.
    pub fn new(values: Values, options: Options, seed: u64) -> Node {
        Node::with_seeds(values, options, seed, None)
    }

    /// As [`new`](Self::new), but with a `hash_seed` that does not depend on `seed`, if one is given. Members prove to
    /// each other that they know it, whereas `seed` is logged, and follows from the id of the run.
    pub fn with_seeds(
        values: Values,
        options: Options,
        seed: u64,
        hash_seed: Option<HashSeed>,
    ) -> Node {
        let mut random = fastrand::Rng::with_seed(seed);
        let hash_seed = hash_seed.unwrap_or(HashSeed(random.u64(..), random.u64(..)));
        let run_id: String = (0..40)
            .map(|_| char::from_digit(random.u32(..16), 16).unwrap_or('0'))
            .collect();
        let mut password_key = [0; 32];
        random.fill(&mut password_key);
        let keyspace = match options.is_standalone() {
            true => Keyspace::new(options.shards, hash_seed),
            false => Keyspace::absent(options.shards, hash_seed),
        };
        let mut node = Node {
            engine: Engine::new(keyspace, hash_seed),
            clients: Clients::new(random.u64(..)),
            waiting: Waiting::default(),
            listeners: Listeners::default(),
            access: Access::new(password_key),
            catalog: CatalogState::default(),
            scripts: Scripts::default(),
            cluster: Cluster::default(),
            tiering: Tiering::default(),
            evictions: Evictions::default(),
            indexes: Indexes::default(),
            searches: Searches::default(),
            loans: Loans::default(),
            moves: Moves::default(),
            memory: Memory::default(),
            metrics: Metrics::default(),
            config: Config {
                own: values.clone(),
                values: values.clone(),
                options: options.clone(),
                seed,
                clients_max: usize::MAX,
            },
            lifecycle: Lifecycle {
                stopping: Stopping::No,
                redirected_at: None,
                fatal: None,
                files: None,
                restarts: false,
                name: run_id.clone(),
                run_id,
                listening: SocketAddr::from(([0, 0, 0, 0], 0)),
                http_port: 0,
                certificates: Expiry::default(),
                certificate_hosts: None,
                certificate_loads: 0,
                peer_version: peers::VERSION,
                process_id: std::process::id(),
                executable: std::env::current_exe().unwrap_or_default(),
                started: 0,
                started_ms: 0,
            },
            scratch: Scratch::default(),
        };
        if !options.is_standalone() {
            node.clients.number_as_member();
        }
        node.apply_config(values, options);
        node
    }

    /// Uses this version of the protocol between nodes, to test upgrades.
    pub fn with_peer_version(mut self, version: u32) -> Node {
        self.lifecycle.peer_version = version;
        self
    }

    /// Limits `maxclients`, because the process has no descriptors for more.
    pub fn with_clients_max(mut self, clients_max: usize) -> Node {
        self.config.clients_max = clients_max;
        let (values, options) = (self.config.own.clone(), self.config.options.clone());
        self.apply_config(values, options);
        self
    }

    /// Sets the memory that the process may use, from which the default limits of client buffers are derived.
    pub fn with_memory(mut self, account: Account) -> Node {
        self.memory.account = account;
        let (values, options) = (self.config.own.clone(), self.config.options.clone());
        self.apply_config(values, options);
        self
    }

    /// Accepts nodes of other machines, if they know one of these secrets.
    pub fn with_cluster_secrets(mut self, secrets: ClusterSecrets) -> Node {
        self.access.admission.secrets = Some(secrets);
        self
    }

    /// Finds hashes of passwords with this key, which must be secret: see [`Passwords::new`].
    pub fn with_password_key(mut self, key: [u8; 32]) -> Node {
        self.access.passwords = Passwords::new(key);
        self
    }

    /// Accepts tokens with these keys.
    pub fn with_token_keys(mut self, keys: TokenKeys) -> Node {
        self.access.token_keys = keys;
        self
    }

    /// Adds users that files define.
    pub fn with_users(mut self, users: Vec<User>) -> Node {
        self.access.users.configure(users);
        self
    }

    /// Keeps its data in these files.
    pub fn with_files(mut self, files: Files) -> Node {
        self.lifecycle.files = Some(files);
        self
    }

    /// Starts to load the data directory.
    pub fn load(&mut self, files: Files, now: Nanos) {
        let options = &self.config.options;
        let load = LoadOptions {
            identity: Identity {
                shards: options.shards,
                node: self.lifecycle.run_id.clone(),
                seed: self.engine.hash_seed(),
            },
            is_shard_count_given: self.config.values.is_given("shards"),
            is_standalone: options.is_standalone(),
            directory: (options.data.as_ref())
                .map_or(String::new(), |path| path.display().to_string()),
            address: options
                .announce
                .as_ref()
                .unwrap_or(&options.bind)
                .to_string(),
            sync: options.sync,
            tracking: self.config.needed_tracking(),
            hot_bytes_max: self.config.hot_bytes_max(),
            upgraded_version: peers::VERSION,
            has_tiering: self.config.has_tiering(),
        };
        self.engine.load(files, load, now);
    }

    /// Applies the node's own values and the options that were parsed from them. Shared settings take precedence.
    pub fn apply_config(&mut self, own: Values, options: Options) {
        let (mut values, mut options) = self
            .with_settings(&own)
            .unwrap_or_else(|| (own.clone(), options));
        self.config.own = own;
        if let Some((map, _)) = self
            .cluster
            .place()
            .filter(|(map, _)| map.replicas != options.replicas)
        {
            options.replicas = map.replicas;
            // Always valid: the map has the same bounds.
            let _ = values.set("replicas", &map.replicas.to_string(), Origin::Command);
        }
        // An I/O thread has a descriptor to wait on, and one that wakes it.
        let of_threads = 2 * options.io_threads;
        let of_values = usize::from(options.memory.cold_bytes_max > 0) * value_descriptors();
        let clients_max = (self
            .config
            .clients_max
            .saturating_sub(of_threads + of_values))
        .max(1);
        if options.clients_max > clients_max {
            if self.config.options.clients_max != clients_max {
                log::warn!(
                    "maxclients is {clients_max} instead of {}: the process can open no more files (ulimit -n)",
                    options.clients_max
                );
            }
            options.clients_max = clients_max;
        }
        if values.get("maxclients").parse().unwrap_or(0) > clients_max {
            // Always valid: it is lower than the valid value before.
            let _ = values.set("maxclients", &clients_max.to_string(), Origin::Default);
        }
        options.fit_to_memory(&mut values, self.memory.account.bytes_max());
        self.listeners.key_events = EventClasses::parse(&options.notify_keyspace_events);
        let has_short_threshold = options.slowlog_threshold_us.is_some_and(|us| us < 1_000);
        self.metrics.command_logs.configure(&values);
        self.metrics.slots.configure(&values);
        self.metrics.times_each = has_short_threshold
            || options.latency_threshold_ms.is_some()
            || self.metrics.slots.is_measuring();
        self.engine.slow_disk_ms = options.slow_disk_ms;
        self.engine.keyspace.streams = StreamSettings::read(&values);
        self.searches.configure(&values);
        self.access
            .set_log_len(values.get("acllog-max-len").parse().unwrap_or_default());
        self.config.values = values;
        self.config.options = options;
        self.configure_memory();
        self.update_recording();
    }

    /// When all changed shards were last saved, in Unix milliseconds; without a data directory, when the node started.
    pub fn last_save_ms(&self) -> u64 {
        match self.engine.snapshots.files() {
            Some(_) => self.engine.snapshots.saved_ms,
            None => self.lifecycle.started_ms,
        }
    }

    /// Why the process must end with an error.
    pub fn fatal(&self) -> Option<&str> {
        self.lifecycle.fatal.as_deref()
    }

    /// Whether the node belongs to a cluster or is about to.
    pub fn is_clustered(&self) -> bool {
        self.cluster.is_some() || !self.config.options.is_standalone()
    }

    /// Whether the client of a connection sees a cluster: `redis_mode` in INFO, `mode` in HELLO.
    pub fn shows_cluster(&self, conn: ConnId) -> bool {
        let is_proxied =
            (self.clients.get(conn)).is_some_and(|client| client.connection.is_proxied);
        let has_one_address = is_proxied && self.engine.owners().first_shards() == 1;
        self.is_clustered()
            && self
                .config
                .options
                .shows_cluster
                .unwrap_or(!has_one_address)
    }

    /// Whether the leadership of a shard is being transferred, or about to be.
    pub fn is_transferring(&self, shard: u16) -> bool {
        let peers = self.cluster.peers();
        self.engine.keyspace.is_transferring(shard)
            || peers.is_some_and(|peers| peers.is_transferring(shard))
    }

    /// Records changed keys only while a client needs them.
    pub fn update_recording(&mut self) {
        let peers = self.cluster.peers();
        let has_remote = peers.is_some_and(|peers| !peers.broadcast.listeners.is_empty());
        let listeners = &mut self.listeners;
        let has_caches = !listeners.tracking.is_empty() || has_remote;
        let wants_changes = has_caches || listeners.key_events.is_enabled();
        if !std::mem::replace(&mut listeners.wants_changes, wants_changes) && has_caches {
            // Uncommitted writes have left no notices, and the next reads do not see them.
            for shard in 0..self.engine.keyspace.count() {
                let batch = self.engine.hold(shard, 0, 0);
                batch
                    .into_iter()
                    .for_each(|batch| batch.held.notices.push(Notice::AllChanged(Writer::NONE)));
            }
        }
        let mut remote = peers
            .into_iter()
            .flat_map(|it| it.broadcast.listeners.values());
        self.engine.changes.records_fields =
            listeners.key_events.has_fields() || remote.any(|(_, it)| it.events.has_fields());
        self.engine.changes.recording = wants_changes
            || !listeners.watches.is_empty()
            || !self.waiting.blocked.queues.is_empty();
    }

    /// Whether units may have keys of several shards of the cluster.
    #[inline]
    pub fn has_loans(&self) -> bool {
        self.cluster.is_some() && self.engine.keyspace.count() > 1
    }

    /// Whether this node is standalone, or the leader of every shard.
    pub fn leads_all_shards(&self) -> bool {
        let keyspace = &self.engine.keyspace;
        self.cluster.is_none() || (0..keyspace.count()).all(|shard| keyspace.is_leader(shard))
    }

    /// Ends the watches of a client in one shard, or in all. Returns false if this node does not keep them.
    pub fn end_watches(&mut self, watcher: Watcher, shard: Option<u16>) -> bool {
        let is_kept = self.listeners.watches.remove(watcher, shard);
        if is_kept {
            self.update_recording();
        }
        is_kept
    }

    /// Removes the client of a closed connection.
    pub fn remove_client(&mut self, conn: ConnId, now: Nanos) {
        let Some(client) = self.clients.remove(conn) else {
            return;
        };
        if let Some(subscriptions) = &client.subscriptions {
            self.listeners.pubsub.remove_all(subscriptions, conn);
        }
        self.listeners.cuts.remove(conn);
        self.end_watches(client.watcher(), None);
        if let Some(tracking) = &client.tracking {
            self.listeners.tracking.remove(conn, &tracking.prefixes);
            self.update_recording();
        }
        self.listeners.monitors.retain(|&monitor| monitor != conn);
        self.listeners.tails.remove(conn);
        self.engine.marks.remove(&client.id);
        self.engine.reports_entries = !self.listeners.tails.is_empty();
        self.waiting.failures.remove(conn);
        self.waiting.requests.cancel(conn, now);
        self.waiting.tasks.cancel(conn);
    }
}

impl Config {
    /// Takes the number of shards from the data directory or the cluster map.
    pub fn set_shard_count(&mut self, shards: u16) {
        if self.options.shards != shards {
            let origin = Origin::File(files::IDENTITY.to_owned(), 1);
            // Always valid: an identity holds the value of this option.
            for values in [&mut self.own, &mut self.values] {
                let _ = values.set("shards", &shards.to_string(), origin.clone());
            }
            self.options.shards = shards;
        }
    }

    /// When snapshots are due.
    pub fn snapshot_policy(&self) -> Policy {
        let options = &self.options;
        let interval = options.snapshot_interval;
        Policy {
            log_bytes_max: options.snapshot_log_bytes,
            interval_ms: interval.map(|interval| interval.as_millis() as u64),
            keep_ms: self.values.number("keep-history") * 1000,
        }
    }
}

impl Engine {
    /// Which shard has which keys.
    #[inline]
    pub fn owners(&self) -> &Owners {
        self.keyspace.owners()
    }
}

impl Cluster {
    /// Whether all members have this release. Until then the node acts as the last release, whatever version a stored
    /// map has.
    #[inline]
    pub fn is_cluster_upgraded(&self) -> bool {
        let map = self.peers().and_then(|peers| peers.map.as_ref());
        map.is_none_or(|map| map.version >= peers::VERSION)
    }
}

impl Waiting {
    /// Answers the clients that wait for snapshots.
    pub fn on_snapshots_finished(&mut self, result: &TaskResult, net: &mut Net<'_, Node>) {
        for conn in self.snapshots.drain(..) {
            net.post(conn, Message::Done(result.clone()));
        }
    }

    /// Answers the client that waits for a backup.
    pub fn on_backup_finished(&mut self, name: &str, result: TaskResult, net: &mut Net<'_, Node>) {
        let backups = &mut self.backups;
        if let Some(at) = backups.iter().position(|(queued, _)| queued == name) {
            let (_, conn) = backups.remove(at);
            net.post(conn, Message::Done(result));
        }
    }
}

/// The state of the memory.
#[derive(Default)]
pub struct Memory {
    /// The memory that the process may still take.
    pub account: Account,
    /// The time of the last periodic measurement of the memory.
    pub(super) measured_at: Nanos,
    /// When the budget of the logs was last divided.
    pub(super) divided_at: Nanos,
    /// The memory that counted at the end of the last turn, besides keys and values.
    overhead: overhead::Overhead,
    /// Whether writes that need memory are rejected, as of the start of the last unit that may write.
    pub is_exhausted: bool,
    /// The state near the hard limit.
    pub hard_limit: shortage::HardLimit,
    /// The state of defragmentation.
    pub defragmentation: shortage::Defragmentation,
}
