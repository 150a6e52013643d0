//! The command line of `marline balance`.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};

use getopts::{Matches, Options};

use crate::client::identity::Expected;
use crate::config::address::Address;
use crate::config::proxies::TrustedProxies;
use crate::config::{environment, generic, parse_list};
use crate::tls::watch::Watch;

use super::files::Files;
use super::serve::{Config, serve};

const USAGE: &str = "\
Usage: marline balance --nodes HOST:PORT,HOST:PORT,… [options]

One address for a cluster: connects each client to a node that leads shards. If a node is lost, another one continues:
commands without a reply are repeated, and each write is executed once.

Some nodes suffice for --nodes: the others are found. With users, --user NAME and --password-file FILE let the balancer
find the leaders; the permissions +info +cluster|slots are enough. Clients use their own passwords.

Clients are encrypted with --tls-cert and --tls-key, nodes with --tls-ca. Renewed certificates are noticed. SIGHUP reads
them and the password again.

Environment: MARLINE_TLS_CERT, MARLINE_TLS_KEY, MARLINE_TLS_CA, MARLINE_TLS_AUTH_CLIENTS, MARLINE_TLS_MIN_VERSION.

HTTP: /health shows all nodes, /metrics the work of the balancer; everything else is answered by the nodes.

Exit codes: 0 stopped · 1 cannot listen · 2 usage";

const EXIT_USAGE: i32 = 2;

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
        Ok((config, files, certificates)) => serve(&config, files, certificates),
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
        .optopt("", "loops", "event loops, each with a thread and a share of the clients (1)", "NUMBER")
        .optopt("", "io-threads", "threads of each loop: one relays, and the others read, write and encrypt (1)", "NUMBER")
        .optflag("", "one-connection", "each client uses only its own connection to one node, and shares none")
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

fn configuration(matches: &Matches) -> Result<(Config, Files, Watch), String> {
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
    let count = |name: &str| match option(name, "1").parse::<usize>() {
        Ok(count @ 1..=256) => Ok(count),
        _ => Err(format!("--{name} needs a number from 1 to 256")),
    };
    let (loops, threads) = (count("loops")?, count("io-threads")?);
    let files = Files::new(matches)?;
    // It begins before the files are read, so that it misses no change.
    let certificates = Watch::new(&files.certificates());
    let config = Config {
        nodes,
        cluster: (matches.opt_str("cluster-id"))
            .map_or(Ok(Expected::Undecided), |it| it.parse())?,
        clients: SocketAddr::new(ip, port("port", "9000")?),
        http: (http > 0).then_some(SocketAddr::new(ip, http)),
        has_http_on_main_port,
        io_threads: threads - 1,
        loops,
        shares_connections: !matches.opt_present("one-connection"),
        http_hosts: parse_list(&option("http-hosts", "")),
        trusted_proxies: TrustedProxies::parse(&parse_list(&option("trusted-proxies", "")))
            .map_err(|reason| format!("--trusted-proxies: {reason}"))?,
        contents: files.read()?,
    };
    Ok((config, files, certificates))
}
