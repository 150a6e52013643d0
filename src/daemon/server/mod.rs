//! The server: sessions of clients, the commands they send, and the main loop that ties the layers together.
//!
//! The way of a `SET k v`:
//!
//! 1. [`session`] parses the request from the bytes that the reactor has read.
//! 2. [`dispatch`] checks whether the command may run now.
//! 3. [`exec`](crate::exec) executes it on the store and holds its reply; the session goes on.
//! 4. [`main_loop`], at the end of the turn: the [engine](crate::engine) hands all changes to Raft and the log.
//! 5. When they are persisted and committed, [`exec::release`](crate::exec::release) sends the replies.
//!
//! In a cluster, [`cluster::route`](crate::cluster::route) forwards the command after step 2 if another node leads its
//! shard.

pub mod access;
pub mod audit;
mod catalog;
pub mod certificates;
pub mod commands;
pub mod dispatch;
pub mod entrance;
pub mod handlers;
pub mod http;
mod input;
mod login_timeout;
pub mod main_loop;
mod multiplexed;
pub mod session;
pub mod session_factory;
pub mod shutdown;
pub mod user_files;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::access::user::DEFAULT;
use crate::catalog::Catalog;
use crate::cluster;
use crate::config::{self, Options};
use crate::directory::files::{Files, MAP};
use crate::directory::{catalog_file, identity};
use crate::exec::wake;
use crate::features::loans::state::Loans;
use crate::node::clients::client_memory;
use crate::node::peers::Cluster;
use crate::node::pubsub::notifications;
use crate::node::{Engine, Node};
use crate::reactor::Reactor;
use crate::reactor::app::Cx;
use crate::reactor::backend::Backend;

use crate::reactor::limits::{Limits, ListenOptions};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::state::TICK_NANOS;
use crate::testing::buggify::{self, Size};

use entrance::Port;
use session_factory::SessionFactory;

/// Time between two ticks. The same as Raft's, so that an idle node wakes up for both at once.
const TICK: Duration = Duration::from_nanos(TICK_NANOS);
/// Timeout of a connection attempt to another node, in milliseconds. A new attempt begins sooner than TCP repeats a
/// lost one for the second time.
const CONNECT_MS: u64 = 1_000;
/// Ticks per second.
const TICKS_PER_SECOND: u64 = 1_000_000_000 / TICK_NANOS;
/// Shards that are swept for expired keys in one tick, and the time after which the others follow in the next turn.
const SWEEPS_PER_TICK: usize = 4;
const SWEEP_NANOS: Nanos = 2_000_000;

/// Starts a node on `backend`. Returns the reactor and the address that the node listens on.
///
/// # Errors
/// The address cannot be listened on.
pub fn start<B: Backend>(mut backend: B, node: Node) -> io::Result<(Reactor<B, Node>, SocketAddr)> {
    let options = node.config.options.clone();
    let address = resolve_bind(&mut backend, &options)?;
    let limits = Limits {
        // The session factory limits clients, and CONFIG SET can change that limit.
        connections_max: usize::MAX,
        drain_ms: options.shutdown_timeout.as_millis() as u64,
        connect_ms: CONNECT_MS,
        ..Limits::default()
    };
    let mut reactor = Reactor::new(backend, node, limits);
    let listen = listen_options(&options, address);
    let has_http = options
        .http_on_main_port
        .unwrap_or(address.ip().is_loopback());
    let main = if has_http { Port::Both } else { Port::Commands };
    let (_, address) = reactor.listen(&listen, Box::new(main))?;
    if let Some(port) = options.peer_port {
        let addr = SocketAddr::new(address.ip(), port);
        let factory = SessionFactory {
            peer_address: Some(addr),
            ..SessionFactory::default()
        };
        let listens = reactor.listen(&ListenOptions { addr, ..listen }, Box::new(factory));
        listens
            .map_err(|error| io::Error::new(error.kind(), format!("peer-port {port}: {error}")))?;
    }
    reactor.with(|cx| {
        let (now, wall_ms) = (cx.net.now(), cx.net.wall_ms());
        cx.app.lifecycle.listening = address;
        cx.app.lifecycle.http_port = if has_http { address.port() } else { 0 };
        cx.app.lifecycle.started = now;
        cx.app.lifecycle.started_ms = wall_ms;
        cx.net.call_later(TICK, tick);
        match cx.app.lifecycle.files.take() {
            Some(files) => load(cx, files),
            None => cluster::start(cx, None),
        }
    });
    Ok((reactor, address))
}

/// How to listen on an address.
pub fn listen_options(options: &Options, addr: SocketAddr) -> ListenOptions {
    ListenOptions {
        addr,
        backlog: options.backlog,
        keepalive_secs: options.keepalive.map_or(0, |time| time.as_secs()),
    }
}

/// Starts to load the data directory. The catalog is in effect before the first client connects.
fn load(cx: &mut Cx<'_, Node>, files: Files) {
    let stored = catalog_file::read_stored(&files.disk);
    let has_lost_map = stored.as_ref().is_err_and(catalog_file::is_lost_map);
    // A member needs no --cluster, and accepts clients while it loads.
    let listed = files.disk.list().unwrap_or_default();
    if has_lost_map || listed.iter().any(|file| file.name == MAP) {
        cx.app.clients.number_as_member();
        cx.app.catalog.validity.until = 0;
        // With the seed, it can prove that it is a member even if loading fails.
        if let Ok(identity) = identity::read(Arc::clone(&files.disk)) {
            cx.app.engine.set_hash_seed(identity.seed);
        }
    }
    match stored {
        Ok(catalog) => cx.app.apply_catalog(catalog, &mut cx.net),
        // Its replica of the meta shard or another member has the users. Until then no client can log in.
        Err(_) if has_lost_map => {
            cx.app.catalog.has_lost_map = true;
            let mut closed = Catalog::default();
            closed.users.insert(DEFAULT.to_owned(), "off".to_owned());
            cx.app.apply_catalog(closed, &mut cx.net);
        }
        // Loading finds the same damage, and has it repaired.
        Err(damage) if damage.file == MAP && damage.is_corruption => {}
        Err(damage) if damage.is_corruption => {
            let directory = cx.app.config.options.data.clone().unwrap_or_default();
            let reason = format!(
                "cannot load the data: {damage}. Nothing was changed. Put the file back, or give up the stored users, \
                 passwords, functions, tables and settings: marline recover --drop-catalog {}",
                directory.display()
            );
            return main_loop::fail(cx, reason);
        }
        Err(damage) => return main_loop::fail(cx, damage.to_string()),
    }
    cx.app.load(files, cx.net.clock());
}

/// The address to listen on.
fn resolve_bind(backend: &mut impl Backend, options: &Options) -> io::Result<SocketAddr> {
    let bind = &options.bind;
    if let Some(ip) = bind.ip() {
        return Ok((ip, bind.port()).into());
    }
    let found = backend.lookup(&bind.to_string())()?;
    let address = found.first().ok_or(io::ErrorKind::NotFound)?;
    config::check_bind(address.ip(), options.is_protected()).map_err(io::Error::other)?;
    Ok(*address)
}

/// Ten times a second: log, snapshots, expired keys, samples for INFO, and the cluster.
fn tick(cx: &mut Cx<'_, Node>) {
    crate::features::search::graph_files::tick(cx);
    crate::features::eviction::usage_file::tick(cx);
    crate::node::sql::queries::tick(cx);
    client_memory::evict_unread(cx.app, &mut cx.net);
    let now = cx.net.clock();
    let node = &mut *cx.app;
    let ticks = (cx.net.now() - node.lifecycle.started) / TICK_NANOS;
    let policy = node.config.snapshot_policy();
    node.engine.tick(now, &policy);
    if ticks.is_multiple_of(buggify::size(Size::SweepRounds, 1) as u64) {
        sweep(&mut node.engine, &node.loans, &mut cx.net, SWEEPS_PER_TICK);
    }
    node.engine.free_removed();
    node.sample_indexes(ticks, TICKS_PER_SECOND);
    if ticks.is_multiple_of(TICKS_PER_SECOND) {
        log_loading(&node.engine, &node.cluster);
        node.engine.record_time();
        node.engine.keyspace.expire_sessions(node.engine.at_ms());
        node.take_sample();
        node.log_health(now);
        node.record_events();
        if let Some(hot_keys) = &mut node.metrics.hot_keys {
            hot_keys.is_active_at(cx.net.now());
        }
        node.set_tracking();
    }
    notifications::report_committed(node, &mut cx.net);
    wake::tick(node, &mut cx.net);
    sample(cx);
    client_memory::evict(cx.app, &mut cx.net);
    catalog::store_deferred(cx.app, &mut cx.net);
    cluster::tick(cx);
    cluster::redirect::notices::tick(cx);
    // Timeouts count ticks, so two ticks must never be closer than their length, also after a stall within this turn.
    cx.net.call_later_from_now(TICK, tick);
}

/// Sweeps so many shards for expired keys. If many keys expire at once, that takes several turns.
fn sweep(engine: &mut Engine, loans: &Loans, net: &mut Net<'_, Node>, count: usize) {
    // A unit that pauses `main` needs the same keys in its next run.
    if loans.borrower.pausing().is_some() {
        return;
    }
    let end = net.clock() + SWEEP_NANOS;
    for left in (0..count).rev() {
        engine.sweep();
        if left > 0 && net.clock() > end {
            net.call_later(Duration::ZERO, move |cx| {
                sweep(&mut cx.app.engine, &cx.app.loans, &mut cx.net, left);
                notifications::report_committed(cx.app, &mut cx.net);
            });
            return;
        }
    }
}

/// Logs the progress of loading.
fn log_loading(engine: &Engine, cluster: &Cluster) {
    let is_waiting = cluster::members::repair::pending(cluster).is_some();
    if let Some(progress) = engine.loading_progress().filter(|_| !is_waiting) {
        let keys = progress.keys.load(Ordering::Relaxed);
        log::info!("loading: {} %, {keys} keys", progress.percent());
    }
}

/// Takes samples of rates, memory and latency.
fn sample(cx: &mut Cx<'_, Node>) {
    let reactor = *cx.net.stats();
    let memory = cx.app.used_bytes();
    let (stats, rates) = (&mut cx.app.metrics.stats, &mut cx.app.metrics.rates);
    let counters = [
        (&mut rates.commands, stats.commands),
        (&mut rates.bytes_read, reactor.bytes_read),
        (&mut rates.bytes_written, reactor.bytes_written),
    ];
    for (rate, count) in counters {
        rate.sample(count, TICKS_PER_SECOND);
    }
    stats.memory_peak = stats.memory_peak.max(memory);
    cx.app
        .record_latency("turn", reactor.turn_ns_last / 1_000_000);
}
