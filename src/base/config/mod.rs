//! All options of a node: names, defaults, types and limits.
//!
//! - [`address`]: hosts with ports.
//! - [`environment`]: variables that are not options; [`generic`]: those of tutorials, which stand for options.
//! - [`mod@file`]: the syntax of the configuration file.
//! - [`memory`]: `maxmemory`, and what happens when it is reached.
//! - [`redis`], [`redis_file`]: the settings of Redis. [`notes`]: messages about those without effect.
//! - [`printed`]: the lines of `--print-config`.
//! - [`proxies`]: the proxies that may name the address of a client.
//! - [`spelling`]: suggestions for misspelt names.
//! - [`table`]: one row for each option.
//! - [`tls`]: versions and client certificates.
//! - [`values`]: the value of each option and its source (flag > environment > file > default).
//!
//! [`Options::read`] converts the texts to typed fields; no module above this layer parses an option. `CONFIG SET`
//! reads a complete new set of options, so that its changes are applied together or not at all.

pub mod address;
pub mod environment;
pub mod file;
pub mod generic;
pub mod memory;
pub mod notes;
pub mod printed;
pub mod proxies;
pub mod redis;
pub mod redis_file;
pub mod renamed;
pub mod shell;
pub mod spelling;
pub mod streams;
pub mod table;
pub mod tls;
pub mod unix_socket;
pub mod unused;
pub mod values;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use address::Address;
use memory::MemoryLimit;
use proxies::TrustedProxies;
use redis::ConfigUsers;
use table::parse_bytes;
use tls::TlsPolicy;
use values::Values;

/// The Redis version whose commands and replies are implemented; client libraries read it.
pub const REDIS_VERSION: &str = "8.8.0";
/// Number of databases: SELECT accepts 0 to 15.
pub const DATABASES: u8 = 16;
/// Maximum length of a key.
pub const KEY_BYTES_MAX: usize = 65_536;
/// Maximum length of a pattern. Matching takes time up to the product of pattern and channel length.
pub const PATTERN_BYTES_MAX: usize = 1_024;
/// Maximum number of pub/sub patterns: each message is compared with all of them.
pub const PATTERNS_MAX: usize = 100_000;
/// Maximum length of a pub/sub channel name; see [`PATTERN_BYTES_MAX`].
pub const CHANNEL_BYTES_MAX: usize = 65_536;
/// Maximum length of a value, and the default of `proto-max-bulk-len`.
pub const VALUE_BYTES_MAX: usize = 512 << 20;

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 1_000;

/// When writes are synced to disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sync {
    /// Before the reply: acknowledged writes survive a power failure.
    Always,
    /// Within a second of the reply.
    EverySecond,
    /// Whenever the operating system writes them back.
    Never,
}

/// Files for encrypted connections, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of the node, and those between it and the authority.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The certificate authorities that issue the certificates of all nodes; `None`: there are no other nodes.
    pub authorities: Option<PathBuf>,
}

impl TlsFiles {
    /// The paths of all files.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        let own = [&self.certificate, &self.key];
        own.into_iter().chain(&self.authorities).cloned()
    }
}

/// All options as typed values.
#[derive(Debug, Clone)]
pub struct Options {
    /// Address to listen on; port 0 stands for any free port.
    pub bind: Address,
    /// Port for other nodes; `None`: the same as for clients.
    pub peer_port: Option<u16>,
    /// Port for HTTP; `None`: HTTP is disabled.
    pub http_port: Option<u16>,
    /// Names under which HTTP clients may call the node, besides those that it knows.
    pub http_hosts: Vec<String>,
    /// Whether the port for commands answers HTTP too; `None`: if it has a loopback address.
    pub http_on_main_port: Option<bool>,
    /// Whether HTTP serves the paths below `/v1`.
    pub has_http_api: bool,
    /// Proxies on other hosts that may name the addresses of their clients.
    pub trusted_proxies: TrustedProxies,
    /// A Unix socket to listen on, too.
    pub unix_socket: Option<unix_socket::UnixSocket>,
    /// Address for clients and other nodes, if it differs from `bind`.
    pub announce: Option<Address>,
    /// Accepts clients of other hosts without a password.
    pub insecure: bool,
    /// File with the password of the default user; `None`: see `users`.
    pub password_file: Option<PathBuf>,
    /// File with users; `None`: only those that ACL SETUSER stores.
    pub users: Option<PathBuf>,
    /// The users of the configuration file.
    pub config_users: ConfigUsers,
    /// File with the keys of tokens; `None`: no token is accepted.
    pub token_keys: Option<PathBuf>,
    /// The audience that tokens must have.
    pub token_audience: String,
    /// Data directory; `None`: all data is kept in memory only.
    pub data: Option<PathBuf>,
    /// When writes are synced to disk.
    pub sync: Sync,
    /// Keyring file for encryption at rest; `None`: files are not encrypted.
    pub encryption_keys: Option<PathBuf>,
    /// The keyring file that encrypts backups in place of the node's own.
    pub backup_keys: Option<PathBuf>,
    /// Time after which a changed shard is snapshotted; `None`: no time limit.
    pub snapshot_interval: Option<Duration>,
    /// Size of the log, in bytes, at which changed shards are snapshotted.
    pub snapshot_log_bytes: u64,
    /// Milliseconds of a write or sync after which other nodes should lead; 0: never.
    pub slow_disk_ms: u64,
    /// Number of shards.
    pub shards: u16,
    /// Addresses of all nodes that bootstrap a cluster together; empty: no cluster is bootstrapped.
    pub cluster: Vec<Address>,
    /// Address of a member of the cluster to join; `None`: no cluster is joined.
    pub join: Option<Address>,
    /// File with the secrets of the cluster; `None`: its nodes are all on this host.
    pub cluster_secret_file: Option<PathBuf>,
    /// Files for encrypted connections; `None`: connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// What encrypted ports demand of clients.
    pub tls_policy: TlsPolicy,
    /// Number of replicas of each shard.
    pub replicas: u8,
    /// Seed of the random numbers; `None`: from the kernel.
    pub seed: Option<u64>,
    /// Maximum number of client connections.
    pub clients_max: usize,
    /// Maximum number of connections from one address of another host; 0: unlimited.
    pub clients_per_address_max: usize,
    /// Time in which a client must authenticate, if it has to; `None`: unlimited.
    pub auth_timeout: Option<Duration>,
    /// Failed authentications after which an address has to wait; 0: unlimited.
    pub auth_failures_max: u32,
    /// Length of the queue of connections that are not accepted yet.
    pub backlog: u32,
    /// I/O threads besides the reactor's own.
    pub io_threads: usize,
    /// Number of databases that clients can name, up to [`DATABASES`].
    pub databases: u8,
    /// Time after which an idle client is disconnected; `None`: never.
    pub idle_timeout: Option<Duration>,
    /// Silence after which TCP keepalive probes are sent; `None`: never.
    pub keepalive: Option<Duration>,
    /// Maximum length of one argument.
    pub argument_bytes_max: usize,
    /// Maximum length of the requests of one client that were not executed.
    pub request_bytes_max: usize,
    /// Unread reply bytes at which a client is disconnected.
    pub output_bytes_max: usize,
    /// Unread bytes of pushed messages at which a client is disconnected.
    pub pushed_bytes_max: usize,
    /// Memory of all clients at which the largest one is disconnected; 0: unlimited.
    pub client_memory_max: usize,
    /// The limit of the memory.
    pub memory: MemoryLimit,
    /// Maximum number of keys that are remembered for client-side caching.
    pub tracking_keys_max: usize,
    /// Event classes of `notify-keyspace-events`, as configured.
    pub notify_keyspace_events: String,
    /// Whether a client is disconnected if the outcome of its write is unknown.
    pub disconnects_if_unknown: bool,
    /// Whether pending writes get the error `UNKNOWN` before their connection is closed.
    pub answers_before_closing: bool,
    /// Whether a member reports the mode `cluster`; `None`: unless a client has a proxy and there is one shard.
    pub shows_cluster: Option<bool>,
    /// Limits of long commands.
    pub busy: BusyOptions,
    /// Run time from which a command is added to the slow log, in microseconds; `None`: never.
    pub slowlog_threshold_us: Option<u64>,
    /// Duration from which a latency spike is recorded, in milliseconds; `None`: never.
    pub latency_threshold_ms: Option<u64>,
    /// Maximum time that a shutdown waits for clients to read their replies.
    pub shutdown_timeout: Duration,
    /// The SQL engine.
    pub sql: SqlOptions,
}

/// Limits of long commands.
#[derive(Debug, Clone, Copy)]
pub struct BusyOptions {
    /// Run time of a script from which other clients get BUSY; `None`: never.
    pub reply_threshold: Option<Duration>,
    /// Run time at which a script is stopped.
    pub script_limit: Duration,
    /// Length of a turn at which a member of a cluster stops sending keep-alives.
    pub keepalive_limit: Duration,
    /// Silence of a leader, keep-alives included, after which its followers elect another one.
    pub election_timeout: Duration,
}

impl BusyOptions {
    fn read(values: &Values) -> BusyOptions {
        let time = |name| Duration::from_millis(values.get(name).parse().unwrap_or_default());
        BusyOptions {
            reply_threshold: Some(time("busy-reply-threshold")).filter(|it| !it.is_zero()),
            script_limit: time("script-time-limit"),
            keepalive_limit: time("keepalive-limit"),
            election_timeout: time("election-timeout"),
        }
    }
}

/// Options of the SQL engine.
#[derive(Debug, Clone)]
pub struct SqlOptions {
    /// Its program; empty: the one beside this binary; `none`: there is no engine.
    pub engine: String,
    /// Its port on all nodes; `None`: it depends on the port of each node.
    port: Option<u16>,
    /// Its port for PostgreSQL's protocol; 0: none.
    pub postgres_port: u16,
    /// Directories that it may read.
    pub directories: Vec<String>,
    /// The directory in which it may create files; empty: none.
    pub output: String,
    /// Its memory in bytes.
    pub memory: u64,
    /// The longest time of a query; 0: unlimited.
    pub timeout: Duration,
}

impl SqlOptions {
    /// The port of the engine beside the node with this port.
    pub fn port_of(&self, port: u16) -> u16 {
        const OFFSET: u16 = 200;
        self.port
            .unwrap_or_else(|| port.checked_add(OFFSET).unwrap_or(port - OFFSET))
    }

    fn read(values: &Values) -> SqlOptions {
        let seconds = values.get("sql-timeout").parse().unwrap_or_default();
        SqlOptions {
            engine: values.get("sql-engine").to_owned(),
            port: values.get("sql-port").parse().ok(),
            postgres_port: values.get("postgres-port").parse().unwrap_or_default(),
            directories: parse_list(values.get("sql-directories")),
            output: values.get("sql-output").to_owned(),
            memory: parse_bytes(values.get("sql-memory")).unwrap_or_default(),
            timeout: Duration::from_secs(seconds),
        }
    }
}

impl Options {
    /// Whether the node neither bootstraps nor joins a cluster.
    pub fn is_standalone(&self) -> bool {
        self.cluster.is_empty() && self.join.is_none()
    }

    /// Converts `values`, and checks options that depend on each other.
    ///
    /// # Errors
    /// The name of the invalid option and the reason.
    pub fn read(values: &Values) -> Result<Options, (&'static str, String)> {
        let integer = |name: &str| values.get(name).parse::<i64>().unwrap_or_default();
        let unsigned = |name: &str| values.number(name);
        let size = |name: &str| parse_bytes(values.get(name)).unwrap_or_default() as usize;
        let seconds = |name| Some(Duration::from_secs(unsigned(name))).filter(|it| !it.is_zero());
        let bind = bind_address(values.get("bind"), unsigned("port") as u16)?;
        let path = |name: &str| Some(values.get(name)).filter(|path| !path.is_empty());
        let announce = path("announce").map(parse_address).transpose();
        let (data, mode) = (data_directory(values)?, values.get("redis-mode"));
        let cluster = parse_cluster(values.get("cluster")).map_err(|reason| ("cluster", reason))?;
        let join = parse_join(values.get("join"), &cluster).map_err(|reason| ("join", reason))?;
        let tracking_keys = Some(unsigned("tracking-table-max-keys")).filter(|&keys| keys > 0);
        let proxies = TrustedProxies::parse(&parse_list(values.get("trusted-proxies")));
        let options = Options {
            peer_port: Some(unsigned("peer-port") as u16).filter(|&port| port > 0),
            http_port: http_port(values, &bind),
            http_hosts: parse_list(values.get("http-hosts")),
            http_on_main_port: http_on_main_port(values),
            has_http_api: values.get("http-api") == "yes",
            trusted_proxies: proxies.map_err(|reason| ("trusted-proxies", reason))?,
            bind,
            unix_socket: unix_socket::read(values)?,
            announce: announce.map_err(|reason| ("announce", reason))?,
            insecure: values.get("insecure") == "yes",
            password_file: path("password-file").map(PathBuf::from),
            users: path("users").map(PathBuf::from),
            config_users: values.config_users(),
            token_keys: path("token-keys").map(PathBuf::from),
            token_audience: values.get("token-audience").to_owned(),
            data,
            sync: sync(values),
            encryption_keys: path("encryption-keys").map(PathBuf::from),
            backup_keys: path("backup-keys").map(PathBuf::from),
            snapshot_interval: seconds("snapshot-interval"),
            snapshot_log_bytes: size("snapshot-log-size") as u64,
            slow_disk_ms: unsigned("slow-disk-time"),
            shards: unsigned("shards") as u16,
            cluster,
            join,
            cluster_secret_file: path("cluster-secret-file").map(PathBuf::from),
            tls: tls_files(values)?,
            tls_policy: tls_policy(values)?,
            replicas: unsigned("replicas") as u8,
            seed: values.get("seed").parse().ok(),
            clients_max: unsigned("maxclients") as usize,
            clients_per_address_max: unsigned("maxclients-per-address") as usize,
            auth_timeout: seconds("auth-timeout"),
            auth_failures_max: unsigned("auth-max-failures") as u32,
            backlog: unsigned("tcp-backlog") as u32,
            io_threads: unsigned("io-threads").saturating_sub(1) as usize,
            databases: unsigned("databases") as u8,
            idle_timeout: seconds("timeout"),
            keepalive: seconds("tcp-keepalive"),
            argument_bytes_max: size("proto-max-bulk-len"),
            request_bytes_max: size("client-query-buffer-limit"),
            output_bytes_max: size("client-output-limit"),
            pushed_bytes_max: size("client-push-limit"),
            client_memory_max: size("maxmemory-clients"),
            memory: MemoryLimit::read(values),
            tracking_keys_max: tracking_keys.map_or(usize::MAX, |keys| keys as usize),
            notify_keyspace_events: values.get("notify-keyspace-events").to_owned(),
            disconnects_if_unknown: values.get("unknown-outcome") != "error",
            answers_before_closing: values.get("unknown-outcome") != "disconnect",
            shows_cluster: (mode != "auto").then_some(mode == "cluster"),
            busy: BusyOptions::read(values),
            slowlog_threshold_us: u64::try_from(integer("slowlog-log-slower-than")).ok(),
            latency_threshold_ms: Some(unsigned("latency-monitor-threshold")).filter(|&ms| ms > 0),
            shutdown_timeout: Duration::from_secs(unsigned("shutdown-timeout")),
            sql: SqlOptions::read(values),
        };
        options.checked(values)
    }

    /// Checks the options that depend on each other, and completes the addresses.
    fn checked(self, values: &Values) -> Result<Options, (&'static str, String)> {
        let replicas = (!self.is_standalone()).then_some(self.replicas);
        redis::check_replicas(|name| values.get(name), replicas)?;
        redis::check_tls(values)?;
        memory::tiering_error(values).map_or(Ok(()), |it| Err(("tiering-size", it.to_owned())))?;
        ignored_settings(values).map_err(|reason| ("ignore-settings", reason))?;
        self.check_hosts().map(|()| self.with_peer_ports())
    }

    /// Whether a file defines users.
    pub fn has_users(&self) -> bool {
        self.password_file.is_some() || self.users.is_some() || !self.config_users.is_empty()
    }

    /// Lowers the limits of client buffers and of SQL that are not configured, for a process that may use
    /// `memory_bytes`. A buffer grows by doubling and is copied when it is forwarded, so each gets a small part.
    pub fn fit_to_memory(&mut self, values: &mut Values, memory_bytes: usize) {
        let mut limit = |name, divisor| memory::limit_default(values, name, memory_bytes / divisor);
        self.request_bytes_max = limit("client-query-buffer-limit", 8);
        self.output_bytes_max = limit("client-output-limit", 8);
        self.client_memory_max = limit("maxmemory-clients", 4);
        let sql_bytes = (memory_bytes / 4).max(table::SQL_BYTES_MIN as usize);
        self.sql.memory = memory::limit_default(values, "sql-memory", sql_bytes) as u64;
    }

    /// The same options with the peer port in all addresses that have none: nodes are expected to use the same.
    fn with_peer_ports(self) -> Options {
        let complete = |address: Address| address.or_peer_port(self.peer_port);
        Options {
            announce: self.announce.map(complete),
            cluster: self.cluster.into_iter().map(complete).collect(),
            join: self.join.map(complete),
            ..self
        }
    }

    /// Whether other hosts may reach the node: nodes that know the cluster secret, clients with a password, or all on
    /// purpose.
    pub fn is_protected(&self) -> bool {
        self.insecure || self.cluster_secret_file.is_some() || self.has_users()
    }

    /// Checks the ports, and whether the node may be reached by other hosts, and may reach them.
    fn check_hosts(&self) -> Result<(), (&'static str, String)> {
        let tls = self.tls.as_ref();
        if tls.is_some_and(|tls| tls.authorities.is_none()) && !self.is_standalone() {
            let reason =
                "--tls-ca is required in a cluster: the nodes verify each other's certificates";
            return Err(("tls-cert", reason.to_owned()));
        }
        if self.peer_port == Some(self.bind.port()) {
            let reason = "argument must be another port than --port".to_owned();
            return Err(("peer-port", reason));
        }
        if let Some(ip) = self.bind.ip() {
            check_bind(ip, self.is_protected()).map_err(|reason| ("bind", reason))?;
        }
        if self.cluster_secret_file.is_none() {
            check_local(&self.cluster).map_err(|reason| ("cluster", reason))?;
            check_local(self.join.as_slice()).map_err(|reason| ("join", reason))?;
            if self.has_users() && !self.is_standalone() {
                return Err(("cluster-secret-file", PASSWORDS_WITHOUT_SECRET.to_owned()));
            }
        }
        Ok(())
    }
}

/// Why a node with users from files needs `cluster-secret-file` to create or join a cluster.
const PASSWORDS_WITHOUT_SECRET: &str = "required in a cluster with --password-file, --users or requirepass: without \
    a secret, every process of this host could connect as a node, which needs no password";

fn bind_address(host: &str, port: u16) -> Result<Address, (&'static str, String)> {
    let reason = "argument must be an IP address or a host name, for example 127.0.0.1";
    Address::new(host, port).ok_or_else(|| ("bind", reason.to_owned()))
}

/// The data directory; `None`: all data is kept in memory.
fn data_directory(values: &Values) -> Result<Option<PathBuf>, (&'static str, String)> {
    match values.get("data") {
        "" => {
            let reason = "argument must be a directory, or none to keep all data in memory";
            Err(("data", reason.to_owned()))
        }
        "none" if !values.get("encryption-keys").is_empty() => {
            let reason = "there are no files to encrypt with --data none".to_owned();
            Err(("encryption-keys", reason))
        }
        "none" if !values.get("backup-keys").is_empty() => Err((
            "backup-keys",
            "there are no backups with --data none".to_owned(),
        )),
        // As a shared setting it may be meant for other nodes.
        "none"
            if values.number("keep-history") > 0 && !values.is_set_by_command("keep-history") =>
        {
            Err((
                "keep-history",
                "there is no log to keep with --data none".to_owned(),
            ))
        }
        "none" => Ok(None),
        directory => Ok(Some(PathBuf::from(directory))),
    }
}

fn tls_files(values: &Values) -> Result<Option<TlsFiles>, (&'static str, String)> {
    let path = |name: &str| Some(values.get(name)).filter(|path| !path.is_empty());
    let authorities = path("tls-ca").map(PathBuf::from);
    let needs = |option: &str| format!("--{option} is required as well");
    match (path("tls-cert"), path("tls-key")) {
        (None, None) if authorities.is_some() => Err(("tls-ca", needs("tls-cert"))),
        (None, None) => Ok(None),
        (Some(_), None) => Err(("tls-cert", needs("tls-key"))),
        (None, Some(_)) => Err(("tls-key", needs("tls-cert"))),
        (Some(certificate), Some(key)) => Ok(Some(TlsFiles {
            certificate: PathBuf::from(certificate),
            key: PathBuf::from(key),
            authorities,
        })),
    }
}

fn tls_policy(values: &Values) -> Result<TlsPolicy, (&'static str, String)> {
    let has = |name: &str| !values.get(name).is_empty();
    let (client_auth, version) = (
        values.get("tls-auth-clients"),
        values.get("tls-min-version"),
    );
    TlsPolicy::parse(client_auth, version, has("tls-cert"), has("tls-ca"))
}

/// The current names of the settings in `ignore-settings`.
///
/// # Errors
/// One is not a shared setting.
pub fn ignored_settings(values: &Values) -> Result<Vec<&'static str>, String> {
    let current_name = |name: &String| match table::find(name) {
        Some((_, it)) if it.name == "replicas" => {
            Err("all nodes have the same replicas".to_owned())
        }
        Some((_, it)) if it.mutability == table::Mutability::Shared => Ok(it.name),
        _ => Err(format!("{} is not a shared setting", name.escape_debug())),
    };
    let names = parse_list(values.get("ignore-settings"));
    names.iter().map(current_name).collect()
}

/// The words between commas.
pub fn parse_list(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

/// The port for HTTP. By default, only clients of the same machine have one.
fn http_port(values: &Values, bind: &Address) -> Option<u16> {
    const OFFSET: u16 = 100;
    let is_local = bind.port() > 0 && bind.ip().is_some_and(|ip| ip.is_loopback());
    match values.get("http-port") {
        "" => bind.port().checked_add(OFFSET).filter(|_| is_local),
        text => text.parse().ok().filter(|&port| port > 0),
    }
}

fn http_on_main_port(values: &Values) -> Option<bool> {
    match values.get("http-on-main-port") {
        "auto" => (values.get("http-port") == "0").then_some(false),
        choice => Some(choice == "yes"),
    }
}

/// Checks that a node may listen on this address. `is_protected`: see [`Options::is_protected`].
///
/// # Errors
/// Other hosts can reach it, which is not allowed.
pub fn check_bind(ip: IpAddr, is_protected: bool) -> Result<(), String> {
    match ip.is_loopback() || is_protected {
        true => Ok(()),
        false => Err(format!(
            "{ip} is reachable from other hosts; use 127.0.0.1, or --cluster-secret-file FILE to accept the other \
             nodes of a cluster, --password-file FILE to accept clients with a password, or --insecure to accept all \
             clients without one"
        )),
    }
}

/// Checks that these nodes are on this host, as far as that is known: names are resolved later.
fn check_local(nodes: &[Address]) -> Result<(), String> {
    let is_remote = |node: &&Address| node.ip().is_some_and(|ip| !ip.is_loopback());
    match nodes.iter().find(is_remote) {
        None => Ok(()),
        Some(node) => Err(format!(
            "{node} is not a loopback address: nodes on other hosts need --cluster-secret-file FILE, the same for all; \
             create it with: (umask 077; openssl rand -hex 32 > FILE)"
        )),
    }
}

/// Parses `--join`, which excludes `--cluster`.
fn parse_join(text: &str, cluster: &[Address]) -> Result<Option<Address>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    if !cluster.is_empty() {
        return Err(
            "join and cluster exclude each other: join adds a node to a running cluster, \
                    cluster bootstraps a new one"
                .to_owned(),
        );
    }
    parse_address(text).map(Some)
}

/// Parses the comma-separated addresses of `--cluster`.
fn parse_cluster(text: &str) -> Result<Vec<Address>, String> {
    let mut cluster = Vec::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let address = parse_address(part.trim())?;
        if cluster.contains(&address) {
            return Err(format!("{address} is listed twice"));
        }
        if cluster.len() == NODES_MAX {
            return Err(format!("a cluster has at most {NODES_MAX} nodes"));
        }
        cluster.push(address);
    }
    Ok(cluster)
}

/// Parses an address that another node can connect to.
fn parse_address(text: &str) -> Result<Address, String> {
    let address: Address = text.parse()?;
    if address.port() == 0 {
        return Err(format!(
            "{address} has no port; use the port that the node listens on"
        ));
    }
    if address.is_unspecified() {
        return Err(format!(
            "{address} is not reachable; use an address that the other nodes can connect to"
        ));
    }
    Ok(address)
}

fn sync(values: &Values) -> Sync {
    match values.get("sync") {
        "always" => Sync::Always,
        "1s" => Sync::EverySecond,
        _ => Sync::Never,
    }
}

#[cfg(test)]
mod tests;
