//! The process of `marline balance`: its command line and signals.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::process::exit;
use std::time::Duration;

use getopts::{Matches, Options};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::client::identity::Expected;
use crate::config::address::Address;
use crate::config::proxies::TrustedProxies;
use crate::config::{environment, generic, parse_list};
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
use super::nodes::Nodes;
use super::relay::drain;
use super::{upstream, watch};

const USAGE: &str = "\
Usage: marline balance --nodes HOST:PORT,HOST:PORT,… [options]

One address for a cluster: connects each client to a node that leads shards. If a node is lost, another one continues:
commands without a reply are repeated, and each write is executed once.

Some nodes suffice for --nodes: the others are found. With users, --user NAME and --password-file FILE let the balancer
find the leaders; the permissions +info +cluster|slots are enough. Clients use their own passwords.

Clients are encrypted with --tls-cert and --tls-key, nodes with --tls-ca. Renewed certificates are noticed. SIGHUP reads
them and the password again.

HTTP: /health shows all nodes, /metrics the work of the balancer; everything else is answered by the nodes.

Exit codes: 0 stopped · 1 cannot listen · 2 usage";

const EXIT_FAILURE: i32 = 1;
const EXIT_USAGE: i32 = 2;
/// How long the balancer waits after SIGTERM while no client gets a reply.
const DRAIN: Nanos = 10_000_000_000;
/// Time between two checks whether all clients have left.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);

/// What the command line selects.
struct Config {
    nodes: Vec<Address>,
    cluster: Expected,
    clients: SocketAddr,
    http: Option<SocketAddr>,
    has_http_on_main_port: bool,
    http_hosts: Vec<String>,
    io_threads: usize,
    is_direct: bool,
    trusted_proxies: TrustedProxies,
    files: Files,
    watch: Watch,
    contents: Contents,
}

/// Runs the balancer with the arguments after `marline balance`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    let grammar = grammar();
    let config = match grammar.parse(args) {
        Ok(matches) if matches.opt_present("help") => {
            let _ = writeln!(io::stdout(), "{}", grammar.usage(USAGE).trim_end());
            return 0;
        }
        Ok(matches) => configuration(&matches),
        Err(error) => Err(error.to_string()),
    };
    match config {
        Ok(config) => serve(config),
        Err(error) => {
            let _ = writeln!(
                io::stderr(),
                "marline balance: {error}\nTry: marline balance --help"
            );
            EXIT_USAGE
        }
    }
}

/// The options.
pub fn grammar() -> Options {
    let mut grammar = Options::new();
    grammar
        .optopt("", "nodes", "addresses of the nodes", "LIST")
        .optopt(
            "",
            "cluster-id",
            "use only nodes whose CLUSTER ID is this one; any: no check (default: the cluster of --nodes at the start)",
            "ID",
        )
        .optopt("", "bind", "IP address to listen on (127.0.0.1)", "IP")
        .optopt("", "port", "port for clients (9000)", "PORT")
        .optopt("", "http-port", "port for HTTP (9100); 0: none", "PORT")
        .optopt(
            "",
            "http-on-main-port",
            "HTTP at --port too: yes, no, or auto: on a loopback address unless --http-port is 0",
            "MODE",
        )
        .optopt(
            "",
            "http-hosts",
            "host names under which / lists the nodes, besides addresses and localhost (default: all)",
            "LIST",
        )
        .optopt(
            "",
            "trusted-proxies",
            "addresses and networks of proxies that may name their clients (PROXY protocol)",
            "LIST",
        )
        .optopt("", "io-threads", "threads: one relays, and the others read, write and encrypt (1)", "NUMBER")
        .optflag("", "one-connection", "each client uses one node, also if its keys are spread")
        .optopt("", "user", "user that asks the nodes who leads", "NAME")
        .optopt("", "password-file", "file with its password", "FILE");
    add_tls(&mut grammar).optflag("", "help", "print this help");
    grammar
}

/// Adds the options for encrypted connections.
fn add_tls(grammar: &mut Options) -> &mut Options {
    grammar
        .optopt("", "tls-cert", "certificate for clients", "FILE")
        .optopt("", "tls-key", "key of the certificate", "FILE")
        .optopt(
            "",
            "tls-ca",
            "authorities of the nodes' certificates",
            "FILE",
        )
        .optopt(
            "",
            "tls-auth-clients",
            "clients need a certificate: no, optional or yes (no)",
            "MODE",
        )
        .optopt(
            "",
            "tls-client-ca",
            "authorities of the clients' certificates (--tls-ca)",
            "FILE",
        )
        .optopt(
            "",
            "tls-min-version",
            "oldest version of TLS for clients: 1.2 or 1.3 (1.2)",
            "VERSION",
        )
        .optopt(
            "",
            "tls-node-cert",
            "client certificate for the nodes",
            "FILE",
        )
        .optopt("", "tls-node-key", "its key", "FILE")
}

fn configuration(matches: &Matches) -> Result<Config, String> {
    let mut taken = generic::of_balancer(&environment::variables());
    taken.retain(|(_, option, _)| !matches.opt_present(option));
    for (variable, option, value) in &taken {
        log::info!("environment: {variable}: taken as --{option} {value}");
    }
    let option = |name: &str, default: &str| {
        let default = taken
            .iter()
            .find(|it| it.1 == name)
            .map_or(default, |it| &it.2);
        matches.opt_str(name).unwrap_or_else(|| default.to_owned())
    };
    let nodes = option("nodes", "");
    let nodes = nodes.split(',').map(|node| node.trim().parse().ok());
    let nodes = nodes.collect::<Option<Vec<Address>>>();
    let nodes = nodes.ok_or("--nodes needs a list like node-1:8001,node-2:8001")?;
    let port = |name: &str, default: &str| {
        let port = option(name, default).parse::<u16>();
        port.map_err(|_| format!("--{name} needs a port"))
    };
    let ip = option("bind", "127.0.0.1").parse::<IpAddr>();
    let ip = ip.map_err(|_| "--bind needs an IP address")?;
    let http = port("http-port", "9100")?;
    let has_http_on_main_port = match option("http-on-main-port", "auto").as_str() {
        "auto" => ip.is_loopback() && http > 0,
        "yes" => true,
        "no" => false,
        _ => return Err("--http-on-main-port needs auto, yes or no".to_owned()),
    };
    let Ok(threads @ 1..=256) = option("io-threads", "1").parse::<usize>() else {
        return Err("--io-threads needs a number from 1 to 256".to_owned());
    };
    let files = Files::new(matches)?;
    Ok(Config {
        nodes,
        cluster: (matches.opt_str("cluster-id"))
            .map_or(Ok(Expected::Undecided), |it| it.parse())?,
        clients: SocketAddr::new(ip, port("port", "9000")?),
        http: (http > 0).then_some(SocketAddr::new(ip, http)),
        has_http_on_main_port,
        io_threads: threads - 1,
        is_direct: !matches.opt_present("one-connection"),
        http_hosts: parse_list(&option("http-hosts", "")),
        trusted_proxies: TrustedProxies::parse(&parse_list(&option("trusted-proxies", "")))
            .map_err(|reason| format!("--trusted-proxies: {reason}"))?,
        watch: Watch::new(&files.certificates()),
        contents: files.read()?,
        files,
    })
}

fn fail(what: &str, error: &dyn Display) -> i32 {
    log::error!("{what}: {error}");
    EXIT_FAILURE
}

fn serve(config: Config) -> i32 {
    let backend = match MioBackend::new() {
        Ok(backend) => backend,
        Err(error) => return fail("cannot start", &error),
    };
    let descriptors = raise_descriptor_limit();
    let limits = Limits {
        connections_max: usize::MAX,
        connect_ms: 1_000,
        ..Limits::default()
    };

    let Ok(session) = ring::rand::generate::<[u8; 8]>(&ring::rand::SystemRandom::new()) else {
        return fail("cannot start", &"the system has no random numbers");
    };
    let mut balancer = Balancer::new(
        Nodes::new(config.nodes),
        u64::from_le_bytes(session.expose()),
        upstream::factory,
    );
    balancer.nodes.admission.expect(config.cluster);
    balancer.io_threads = config.io_threads;
    balancer.direct.sockets_max = if config.is_direct { descriptors / 2 } else { 0 };
    balancer.http_hosts = config.http_hosts;
    balancer.trusted_proxies = config.trusted_proxies;
    let mut reactor = Reactor::new(backend, balancer, limits);
    reactor.with(|cx| cx.net.accept_preambles(proxy::length));
    reactor.with(|cx| config.contents.apply(cx));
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
        match reactor.listen(&ListenOptions::new(address), factory) {
            Ok((port, address)) => {
                ports.push(port);
                log::info!("listening on {address}");
            }
            Err(error) => return fail(&format!("cannot listen on {address}"), &error),
        }
    }
    let (files, remote) = (config.files.without_password(), reactor.remote());
    let paths = files.certificates();
    config
        .watch
        .start(move || paths.clone(), move || reload(&files, &remote));
    handle_signals(&reactor, ports, config.files);
    reactor.with(|cx| follow_memory_limit(cx, Memory::limits()));
    reactor.with(watch::start);
    systemd::notify("READY=1");
    match reactor.run() {
        Ok(()) => 0,
        Err(error) => fail("the event loop failed", &error),
    }
}

/// Applies the `limits` of this process, and later ones.
fn follow_memory_limit(cx: &mut Cx<'_, Balancer>, limits: Memory) {
    cx.app.limits.memory_bytes = limits.least();
    cx.net.call_later(LIMITS_INTERVAL, move |cx| {
        follow_memory_limit(cx, limits.changed_limits().unwrap_or(limits));
    });
}

/// The first SIGTERM or SIGINT lets clients get their replies, the second ends the process. SIGHUP reads the files
/// again.
fn handle_signals(reactor: &Reactor<MioBackend, Balancer>, ports: Vec<PortId>, files: Files) {
    let remote = reactor.remote();
    let mut signals = match Signals::new([SIGTERM, SIGINT, SIGHUP]) {
        Ok(signals) => signals,
        Err(error) => return log::warn!("cannot handle signals: {error}"),
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread only waits for signals"
    )]
    std::thread::spawn(move || {
        let mut ports = Some(ports);
        for signal in signals.forever() {
            if signal == SIGHUP {
                reload(&files, &remote);
                continue;
            }
            let Some(ports) = ports.take() else {
                exit(0);
            };
            remote.call(move |cx| {
                ports
                    .into_iter()
                    .for_each(|port| cx.net.stop_listening(port));
                drain(cx);
                stop(cx, usize::MAX, 0);
            });
        }
    });
}

/// Reads the files again. Returns whether they are in use.
fn reload(files: &Files, remote: &Remote<Balancer>) -> bool {
    let applied = files.read().map(|contents| {
        remote.call(|cx| {
            contents.apply(cx);
            log::info!("read the files again");
        });
    });
    let applied = applied.inspect_err(|error| {
        log::error!("the certificates and the password are unchanged: {error}");
    });
    applied.is_ok()
}

/// Stops when all clients have left, or at the deadline. That moves on while the bytes of the requests without a reply
/// fall below the `least` so far.
fn stop(cx: &mut Cx<'_, Balancer>, least: usize, deadline: Nanos) {
    let clients = cx.app.clients.values();
    let bytes = clients.map(|it| it.conversation.bytes()).sum();
    let (least, deadline) = match bytes < least {
        true => (bytes, cx.net.now() + DRAIN),
        false => (least, deadline),
    };
    match cx.app.clients.is_empty() || cx.net.now() >= deadline {
        true => cx.net.stop(),
        false => drop(
            cx.net
                .call_later(DRAIN_INTERVAL, move |cx| stop(cx, least, deadline)),
        ),
    }
}
