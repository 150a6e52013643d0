//! The threads of `marline balance`: one for each [loop](super::loops), and one for signals.

use std::fmt::Display;
use std::net::SocketAddr;
use std::process::exit;
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::client::choice::Choice;
use crate::client::identity::Expected;
use crate::config::address::Address;
use crate::config::proxies::TrustedProxies;
use crate::machine::systemd;
use crate::machine::usage::{LIMITS_INTERVAL, Memory};
use crate::reactor::Reactor;
use crate::reactor::app::Cx;
use crate::reactor::id::PortId;
use crate::reactor::limits::{Limits, ListenOptions, raise_descriptor_limit};
use crate::reactor::mio_backend::MioBackend;
use crate::reactor::protocol::Factory;
use crate::reactor::remote::Remote;
use crate::reactor::timer::Nanos;
use crate::tls::watch::Watch;
use crate::wire::proxy;

use super::balancer::Balancer;
use super::client::ClientFactory;
use super::files::{Contents, Files};
use super::http::HttpFactory;
use super::loops::Common;
use super::nodes::Nodes;
use super::relay::{answer_refused, drain};
use super::{closing, upstream, watch};

const EXIT_FAILURE: i32 = 1;
/// How long the balancer waits after SIGTERM while no client gets a reply.
const DRAIN: Nanos = 10_000_000_000;
/// Time between two checks whether all clients have left.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);

/// What the command line selects for each loop.
#[derive(Clone)]
pub(super) struct Config {
    pub(super) nodes: Vec<Address>,
    pub(super) cluster: Expected,
    pub(super) clients: SocketAddr,
    pub(super) http: Option<SocketAddr>,
    pub(super) has_http_on_main_port: bool,
    pub(super) http_hosts: Vec<String>,
    pub(super) loops: usize,
    pub(super) io_threads: usize,
    pub(super) shares_connections: bool,
    pub(super) trusted_proxies: TrustedProxies,
    pub(super) contents: Contents,
}

/// A running loop, for other threads.
#[derive(Clone)]
struct Handle {
    remote: Remote<Balancer>,
    ports: Vec<PortId>,
}

type Loop = Reactor<MioBackend, Balancer>;

/// Runs the balancer until it is stopped, and returns the exit code. `certificates`: notices their changes.
pub(super) fn serve(config: &Config, files: Files, certificates: Watch) -> i32 {
    let (first, others, handles) = match start(config) {
        Ok(loops) => loops,
        Err(error) => return fail("cannot start", &error),
    };
    let (certificate_files, watching) = (files.without_password(), handles.clone());
    let paths = files.certificates();
    certificates.start(
        move || paths.clone(),
        move || reload(&certificate_files, &watching),
    );
    handle_signals(handles, files);
    systemd::notify("READY=1");
    run(first);
    // A loop that fails ends the process.
    others.into_iter().for_each(|it| drop(it.join()));
    0
}

fn fail(what: &str, error: &dyn Display) -> i32 {
    log::error!("{what}: {error}");
    EXIT_FAILURE
}

/// A number that no client can guess.
fn secret() -> io::Result<u64> {
    let bytes = ring::rand::generate::<[u8; 8]>(&ring::rand::SystemRandom::new());
    let bytes = bytes.map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(u64::from_le_bytes(bytes.expose()))
}

/// Returns the first loop, which has yet to run, the threads of the others, and the handles of all.
fn start(config: &Config) -> io::Result<(Loop, Vec<thread::JoinHandle<()>>, Vec<Handle>)> {
    let sockets_max = raise_descriptor_limit() / 2 / config.loops;
    let mut choice = Choice::new(config.cluster);
    choice.allow_restarts();
    let common = Common::new(config.loops, secret()?, choice);
    let mut backend = MioBackend::new()?;
    let backends = (1..config.loops).map(|_| MioBackend::new());
    let mut backends = backends.collect::<io::Result<Vec<_>>>()?;
    for address in [config.clients].into_iter().chain(config.http) {
        backend.share_port(address, &mut backends);
    }
    let (first, handle) = build(config, &common, backend, sockets_max)?;
    let (mut threads, mut handles) = (Vec::new(), vec![handle]);
    for backend in backends {
        let (sender, receiver) = mpsc::channel();
        let (config, common) = (config.clone(), common.clone());
        let body = move || match build(&config, &common, backend, sockets_max) {
            Ok((reactor, handle)) => {
                drop(sender.send(Ok(handle)));
                run(reactor);
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        let builder = thread::Builder::new().name(format!("loop-{}", handles.len()));
        #[expect(
            clippy::disallowed_methods,
            reason = "each loop is a reactor of its own"
        )]
        threads.push(builder.spawn(body)?);
        handles.push(receiver.recv().map_err(io::Error::other)??);
    }
    Ok((first, threads, handles))
}

/// A loop that listens, and has begun to ask the nodes.
fn build(
    config: &Config,
    common: &Common,
    backend: MioBackend,
    sockets_max: usize,
) -> io::Result<(Loop, Handle)> {
    let nodes = Nodes::new(config.nodes.clone());
    let mut balancer = Balancer::new(nodes, secret()?, common, upstream::factory);
    balancer.io_threads = config.io_threads;
    balancer.sharing.rules.sockets_max = if config.shares_connections {
        sockets_max
    } else {
        0
    };
    balancer.http_hosts.clone_from(&config.http_hosts);
    balancer.trusted_proxies = config.trusted_proxies.clone();
    let limits = Limits {
        connections_max: usize::MAX,
        connect_ms: 1_000,
        ..Limits::default()
    };
    let mut reactor = Reactor::new(backend, balancer, limits);
    reactor.with(|cx| cx.net.accept_preambles(proxy::length));
    reactor.with(|cx| config.contents.clone().apply(cx));
    let accepts_http = config.has_http_on_main_port;
    let factories: [(Option<SocketAddr>, Box<dyn Factory<Balancer>>); 2] = [
        (
            Some(config.clients),
            Box::new(ClientFactory { accepts_http }),
        ),
        (config.http, Box::new(HttpFactory)),
    ];
    let mut ports = Vec::new();
    for (address, factory) in factories {
        let Some(address) = address else {
            continue;
        };
        let (port, address) = match reactor.listen(&ListenOptions::new(address), factory) {
            Ok(listening) => listening,
            Err(error) => exit(fail(&format!("cannot listen on {address}"), &error)),
        };
        ports.push(port);
        if reactor.app().siblings.is_first() {
            log::info!("listening on {address}");
        }
    }
    reactor.with(|cx| follow_memory_limit(cx, Memory::limits()));
    reactor.with(watch::start);
    let remote = reactor.remote();
    Ok((reactor, Handle { remote, ports }))
}

fn run(mut reactor: Loop) {
    if let Err(error) = reactor.run() {
        exit(fail("the event loop failed", &error));
    }
}

/// Applies the `limits` of this process, and later ones.
fn follow_memory_limit(cx: &mut Cx<'_, Balancer>, limits: Memory) {
    cx.app.set_memory(limits.least());
    cx.net.call_later(LIMITS_INTERVAL, move |cx| {
        follow_memory_limit(cx, limits.changed_limits().unwrap_or(limits));
    });
}

/// The first SIGTERM or SIGINT lets clients get their replies, the second ends the process. SIGHUP reads the files
/// again.
fn handle_signals(loops: Vec<Handle>, files: Files) {
    let mut signals = match Signals::new([SIGTERM, SIGINT, SIGHUP]) {
        Ok(signals) => signals,
        Err(error) => return log::warn!("cannot handle signals: {error}"),
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread only waits for signals"
    )]
    thread::spawn(move || {
        let mut is_stopping = false;
        for signal in signals.forever() {
            if signal == SIGHUP {
                reload(&files, &loops);
                continue;
            } else if std::mem::replace(&mut is_stopping, true) {
                exit(0);
            }
            for Handle { remote, ports } in loops.iter().cloned() {
                remote.call(move |cx| {
                    ports.into_iter().for_each(|it| cx.net.stop_listening(it));
                    drain(cx);
                    stop(cx, usize::MAX, 0);
                });
            }
        }
    });
}

/// Reads the files again. Returns whether they are in use.
fn reload(files: &Files, loops: &[Handle]) -> bool {
    let contents = match files.read() {
        Ok(contents) => contents,
        Err(error) => {
            log::error!("the certificates and the password are unchanged: {error}");
            return false;
        }
    };
    // Only the last loop logs the change, by which time each one has it or is about to.
    for (at, it) in loops.iter().enumerate() {
        let (contents, is_last) = (contents.clone(), at + 1 == loops.len());
        it.remote.call(move |cx| {
            contents.apply(cx);
            if is_last {
                log::info!("read the files again");
            }
        });
    }
    true
}

/// Stops when all clients have left, or at the deadline. That moves on while the bytes of the requests without a reply
/// fall below the `least` so far.
fn stop(cx: &mut Cx<'_, Balancer>, least: usize, deadline: Nanos) {
    answer_refused(cx);
    let clients = cx.app.clients.values();
    let bytes = clients.map(|it| it.conversation.bytes()).sum();
    let (least, deadline) = match bytes < least {
        true => (bytes, cx.net.now() + DRAIN),
        false => (least, deadline),
    };
    match cx.app.clients.is_empty() || cx.net.now() >= deadline {
        true => {
            closing::finish_all(cx);
            cx.net.stop();
        }
        false => drop(
            cx.net
                .call_later(DRAIN_INTERVAL, move |cx| stop(cx, least, deadline)),
        ),
    }
}
