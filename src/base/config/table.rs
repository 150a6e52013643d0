//! The table of options. An option that Redis has too has Redis's name, with hyphens.

use std::fmt::Display;

use super::{renamed, tls};

/// The lowest `sql-memory`.
pub(super) const SQL_BYTES_MIN: u64 = 64 << 20;

/// The error of a malformed duration.
const NO_TIME: &str = "argument must be seconds, or a time such as 90s, 10m, 24h or 7d";

/// One option.
#[derive(Debug)]
pub struct Setting {
    /// `--name` on the command line, `MARLINE_NAME` in the environment, `name value` in the file.
    pub name: &'static str,
    /// Default value.
    pub default: &'static str,
    /// Type and limits of the value.
    pub value_type: ValueType,
    /// When the value can be changed.
    pub mutability: Mutability,
    /// Help text.
    pub help: &'static str,
}

/// Type and limits of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// `yes` or `no`; the flag without a value means yes.
    YesNo,
    /// An integer between two bounds, both included.
    Integer(i64, i64),
    /// Like `Integer`, or empty.
    OptionalInteger(i64, i64),
    /// A number of bytes between two bounds, with an optional unit (see [`parse_bytes`]).
    Bytes(u64, u64),
    /// A number of seconds, with an optional unit (see [`parse_seconds`]).
    Seconds,
    /// Redis's letters for classes of keyspace events.
    Events,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Some of these words, separated by blanks.
    Words(&'static [&'static str]),
    /// Numbers from 0 to 100, separated by blanks.
    Percentiles,
    /// Any text.
    Text,
}

/// When an option can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutability {
    /// At startup, and by `CONFIG SET` for one node until it stops.
    Runtime,
    /// At startup, and by `CONFIG SET` for all nodes and over restarts.
    Shared,
    /// At startup.
    Startup,
    /// Never with an effect: `CONFIG GET` reports it for clients that expect Redis.
    Fixed,
}

const fn row(
    name: &'static str,
    default: &'static str,
    value_type: ValueType,
    mutability: Mutability,
    help: &'static str,
) -> Setting {
    Setting {
        name,
        default,
        value_type,
        mutability,
        help,
    }
}

use Mutability::{Fixed, Runtime, Shared, Startup};
use ValueType::{
    Bytes, Choice, Events, Integer, OptionalInteger, Percentiles, Seconds, Text, Words, YesNo,
};

/// The default of `data`.
pub const DEFAULT_DATA: &str = "marline-data";

/// The values of `maxmemory-policy`.
pub const EVICTION_POLICIES: [&str; 10] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lrm",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lrm",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

/// All options.
#[rustfmt::skip]
pub static SETTINGS: [Setting; 129] = [
    row("bind", "127.0.0.1", Text, Startup, "IP address or host name to listen on; 0.0.0.0 stands for all addresses"),
    row("port", "8001", Integer(0, 65_535), Startup, "port to listen on; 0 selects a free port and prints it"),
    row("peer-port", "", OptionalInteger(1, 65_535), Startup, "port for the other nodes of a cluster only, so that a firewall can protect it; empty: they use the port of clients"),
    row("http-port", "", OptionalInteger(0, 65_535), Startup, "port for HTTP; 0 disables it; empty: port + 100 if the node listens on a loopback address, else none"),
    row("http-hosts", "", Text, Startup, "names under which HTTP clients may call the node, besides its addresses, localhost and the announced name; * allows all"),
    row("http-on-main-port", "auto", Choice(&["auto", "yes", "no"]), Startup, "whether the port for commands answers HTTP too; auto: if the node listens on a loopback address and http-port is not 0"),
    row("http-api", "yes", YesNo, Startup, "whether HTTP serves keys and commands (/v1) besides probes and metrics; with a configuration file of Redis the default is no"),
    row("trusted-proxies", "", Text, Startup, "IP addresses and networks (10.0.0.0/8) of proxies on other hosts that may name the addresses of their clients (PROXY protocol), separated by commas"),
    row("unix-socket", "", Text, Startup, "path of a Unix socket to listen on as well"),
    row("unix-socket-perm", "", Text, Startup, "file mode of the Unix socket, for example 770: connecting needs write permission; empty: set by the umask"),
    row("unix-socket-group", "", Text, Startup, "group of the Unix socket; empty: that of the process"),
    row("announce", "", Text, Startup, "address for clients and other nodes, host:port, if it is not the one that the node listens on"),
    row("insecure", "no", YesNo, Startup, "accept clients of other hosts without a password"),
    row("password-file", "", Text, Startup, "file whose first line is the password of the default user"),
    row("users", "", Text, Startup, "file with users: lines `user NAME RULES`, with the rules of ACL SETUSER"),
    row("token-keys", "", Text, Startup, "file with the keys of tokens (JWT), which are accepted in place of passwords"),
    row("token-audience", "marline", Text, Startup, "the audience (aud) that tokens must have"),
    row("data", DEFAULT_DATA, Text, Startup, "data directory; none keeps all data in memory"),
    row("sync", "always", Choice(&["always", "1s", "never"]), Startup, "when writes are synced to disk: before the reply (always), every second (1s), or by the system (never)"),
    row("encryption-keys", "", Text, Startup, "keyring file for encryption at rest; created together with a new data directory"),
    row("backup-keys", "", Text, Startup, "keyring file that encrypts backups in place of encryption-keys, the same on all nodes; marline keys add creates it"),
    row("backup-max-age", "0", Seconds, Shared, "age of the latest backup at which the health warns; 0: never"),
    row("keep-history", "0", Seconds, Shared, "how far back marline restore --until can go at least, such as 24h, unless the disk is full"),
    row("snapshot-interval", "0", Integer(0, 86_400), Runtime, "seconds after which changed shards are snapshotted; 0: only when the log is long"),
    row("snapshot-log-size", "256mb", Bytes(1 << 20, 1 << 40), Runtime, "size of the log at which changed shards are snapshotted"),
    row("shards", "1", Integer(1, 16_384), Startup, "number of shards of a new cluster; CLUSTER RESHARD changes it later"),
    row("cluster", "", Text, Startup, "addresses of all nodes of a new cluster, host:port,host:port,…; the same list on each node"),
    row("join", "", Text, Startup, "address of any member of the cluster to join"),
    row("cluster-secret-file", "", Text, Startup, "file with the secret that all nodes of the cluster have; required for nodes on other hosts"),
    row("tls-cert", "", Text, Runtime, "certificate of the node (PEM); encrypts the connections of clients and nodes"),
    row("tls-key", "", Text, Runtime, "key of the certificate (PEM)"),
    row("tls-ca", "", Text, Runtime, "certificate authorities (PEM) that have issued the certificates of all nodes, and those of clients"),
    row("tls-auth-clients", "no", Choice(&tls::CLIENT_AUTH), Startup, "whether clients need a certificate of an authority in tls-ca; optional: one that they present must be valid"),
    row("tls-min-version", "1.2", Choice(&tls::VERSIONS), Startup, "oldest version of TLS that clients may use"),
    row("tls-cluster", "auto", Choice(&["auto", "yes", "no"]), Shared, "whether MIGRATE uses TLS; auto: if the node has a certificate, unless the target is on this machine and answers without"),
    row("replicas", "3", Integer(1, REPLICAS_MAX as i64), Shared, "number of replicas of each shard of a new cluster; CONFIG SET changes that of a running one"),
    row("replace-after", "600", Seconds, Shared, "time for which a member may be unreachable before other nodes take over its replicas; 0: never"),
    row("move-rate", "0", Bytes(0, 1 << 40), Shared, "bytes of keys that CLUSTER SPREAD, GATHER and RESHARD move per second; 0: full speed, and a sixth of that while clients write"),
    row("ignore-settings", "", Text, Startup, "shared settings for which this node uses its own value instead of that of CONFIG SET, separated by commas"),
    row("sentinel-name", "mymaster", Text, Shared, "master names under which clients of Redis Sentinel find the nodes, separated by commas"),
    row("sentinel-roles", "no", YesNo, Shared, "whether followers report the role slave in ROLE and INFO, which some clients of Redis Sentinel require of a replica"),
    row("sentinel-auth", "yes", YesNo, Shared, "whether clients of Redis Sentinel need a password to ask for the addresses of the nodes"),
    row("sentinel-events", "auto", Choice(&["auto", "all", "named"]), Shared, "who gets the events of Redis Sentinel for PSUBSCRIBE *: Lettuce (auto), every client (all), or no client with a login (named)"),
    row("cluster-masters", "auto", Choice(&["auto", "all"]), Shared, "the masters that cluster clients see: one if the cluster was created with one shard (auto), or the leaders of all shards with spread keys (all)"),
    row("cluster-notices", "members", Choice(&["no", "push", "members", "all"]), Shared, "how libraries in cluster mode learn of new masters and members without MOVED: by push messages that they request (push), or also by a closed connection, which ioredis needs, after a change of members (members) or also of masters (all); node-redis gets those of new masters only with all"),
    row("cluster-redirects", "", Text, Shared, "clients in cluster mode that get MOVED from a node that stops or leaves: beginnings of their libraries or names, separated by commas; * stands for all"),
    row("availability-zone", "", Text, Runtime, "the zone of the node, also called zone: replicas are spread over the zones, and clients find a near node by it; empty: its host"),
    row("seed", "", OptionalInteger(0, i64::MAX), Startup, "seed of the random numbers; empty takes one from the kernel"),
    row("maxclients", "10000", Integer(1, 1_000_000), Shared, "maximum number of client connections"),
    row("maxclients-per-address", "0", Integer(0, 1_000_000), Shared, "maximum number of client connections from one address of another host; 0 disables it"),
    row("auth-timeout", "30", Integer(0, 86_400), Shared, "seconds within which a client must authenticate, if a password is required; 0 disables it"),
    row("auth-max-failures", "10", Integer(0, 1_000_000), Shared, "failed authentications after which an address of another host has to wait, up to a minute; 0 disables it"),
    row("acl-pubsub-default", "resetchannels", Choice(&["resetchannels", "allchannels"]), Shared, "the channels of a new user or selector, and after the rule reset"),
    row("acllog-max-len", "128", Integer(0, i64::MAX), Runtime, "maximum number of entries in ACL LOG"),
    row("enable-debug-command", "yes", Choice(&["yes", "no", "local"]), Runtime, "whether clients may use DEBUG; local: those of this machine"),
    row("io-threads", "1", Integer(0, 256), Runtime, "threads for clients: one runs the commands, and the others read, write and encrypt; a lower number applies to new connections; 0 counts as 1"),
    row("tcp-backlog", "511", Integer(1, 65_535), Startup, "length of the queue of connections to accept"),
    row("tcp-keepalive", "300", Integer(0, 86_400), Startup, "seconds of silence before TCP keepalive probes; 0 disables them"),
    row("timeout", "0", Integer(0, 31_536_000), Shared, "seconds after which an idle client is disconnected; 0 disables it"),
    row("proto-max-bulk-len", "512mb", Bytes(1 << 20, 512 << 20), Shared, "maximum size of one argument"),
    row("client-query-buffer-limit", "1gb", Bytes(1 << 20, 1 << 40), Shared, "maximum size of requests that a client sends before they are executed; by default at most 1/8 of the available memory"),
    row("client-output-limit", "1gb", Bytes(1 << 20, 1 << 40), Shared, "size of unread replies at which a client is disconnected; by default at most 1/8 of the available memory"),
    row("client-push-limit", "32mb", Bytes(1 << 20, 1 << 40), Shared, "size of unread messages at which a subscriber or monitor is disconnected; client-output-limit applies as well"),
    row("maxmemory-clients", "2gb", Bytes(0, 1 << 40), Shared, "memory of all clients at which the largest is disconnected, or a percentage of maxmemory; by default at most 1/4 of the available memory; 0 disables it"),
    row("maxmemory", "0", Bytes(0, 1 << 50), Shared, "memory of the node at which maxmemory-policy takes effect; 0: no limit"),
    row("maxmemory-policy", "noeviction", Choice(&EVICTION_POLICIES), Shared, "keys to evict at maxmemory: of all (allkeys) or with an expiry (volatile), those unused for longest (lru), unmodified for longest (lrm), used least (lfu), expiring first (ttl), or any (random); noeviction rejects writes instead"),
    row("maxmemory-samples", "5", Integer(1, 64), Shared, "keys that are examined for each evicted one: more find better ones, and take longer"),
    row("tiering-size", "0", Bytes(0, 1 << 50), Shared, "size of the rarely used values that the node keeps only on disk when it nears maxmemory; 0: no further value leaves the memory"),
    row("lfu-log-factor", "10", Integer(0, 1_000_000), Shared, "how slowly the access counter of a key grows (policies with lfu)"),
    row("lfu-decay-time", "1", Integer(0, 1_000_000), Shared, "minutes after which the counter of an unused key is decremented; 0: never"),
    row("activedefrag", "yes", Choice(&["yes", "no"]), Shared, "whether values are moved in the background, so that the memory of deleted ones returns to the system; no: only near the hard limit"),
    row("tracking-table-max-keys", "1000000", Integer(0, i64::MAX), Shared, "keys that are remembered for client-side caching; beyond that or an eighth of the memory, clients remove keys from their caches; 0: any number"),
    row("cluster-slot-stats-enabled", "no", Words(&["no", "yes", "cpu", "net", "mem"]), Shared, "what CLUSTER SLOT-STATS reports besides key counts, separated by blanks: CPU time (cpu), traffic (net), memory (mem), or all (yes); with cpu or net, every command is timed"),
    row("notify-keyspace-events", "", Events, Shared, "keyspace events to publish, in Redis's letters"),
    row("stream-idmp-duration", "100", Integer(1, 86_400), Shared, "seconds for which a new stream recognizes the messages of idempotent producers"),
    row("stream-idmp-maxsize", "100", Integer(1, 10_000), Shared, "messages of each idempotent producer that a new stream recognizes"),
    row("stream-node-max-entries", "100", Integer(0, i64::MAX), Shared, "entries that trimming with ~ removes together at most; 0: no limit"),
    row("stream-node-max-bytes", "4096", Bytes(0, 1 << 62), Shared, "bytes of those entries at most; 0: no limit"),
    row("search-default-dialect", "1", Integer(1, 4), Shared, "dialect of the search queries that name none"),
    row("search-timeout", "30000", Integer(0, 300_000), Shared, "milliseconds after which a search query without TIMEOUT fails, outside of transactions and scripts; 0: five minutes"),
    row("unknown-outcome", "error-and-disconnect", Choice(&["error-and-disconnect", "error", "disconnect"]), Shared, "what a client gets if its write may or may not have been executed: the error UNKNOWN and then a closed connection (error-and-disconnect), only the error (error), or only a closed connection, after which many libraries send the write again (disconnect)"),
    row("redis-mode", "auto", Choice(&["auto", "cluster", "standalone"]), Shared, "the mode that a member of a cluster reports in INFO and HELLO; auto: standalone through the balancer if the cluster was created with one shard, else cluster; cluster also limits PUBSUB to one node"),
    row("busy-reply-threshold", "5000", Integer(0, i64::MAX), Shared, "milliseconds after which other clients get the error BUSY instead of waiting for a script; 0: never"),
    row("script-time-limit", "60000", Integer(1, 86_400_000), Shared, "milliseconds after which a script is stopped and undone; in a cluster, keep it below keepalive-limit"),
    row("keepalive-limit", "120000", Integer(0, 86_400_000), Shared, "milliseconds for which a node that is busy with long commands keeps its place in the cluster; afterwards the others elect new leaders"),
    row("slow-disk-time", "1000", Integer(0, 86_400_000), Runtime, "milliseconds of a write, a sync or the read of a cold value after which the shards of this node get other leaders; 0: never"),
    row("election-timeout", "1000", Integer(300, 5_000), Shared, "milliseconds without a message of its leader after which a shard elects another one"),
    row("slowlog-log-slower-than", "10000", Integer(-1, i64::MAX), Runtime, "microseconds from which a command enters the slow log; -1 disables it"),
    row("commandlog-request-larger-than", "1048576", Integer(-1, i64::MAX), Runtime, "bytes from which a request enters the log of large requests; -1 disables it"),
    row("commandlog-large-request-max-len", "128", Integer(0, 1_000_000), Runtime, "maximum number of entries in the log of large requests"),
    row("commandlog-reply-larger-than", "1048576", Integer(-1, i64::MAX), Runtime, "bytes from which a reply enters the log of large replies; -1 disables it"),
    row("commandlog-large-reply-max-len", "128", Integer(0, 1_000_000), Runtime, "maximum number of entries in the log of large replies"),
    row("slowlog-max-len", "128", Integer(0, 1_000_000), Runtime, "maximum number of slow log entries"),
    row("slowlog-entry-max-argc", "32", Integer(2, i32::MAX as i64), Runtime, "arguments that an entry of the slow log keeps"),
    row("slowlog-entry-max-string-len", "128", Bytes(1, 1 << 62), Runtime, "bytes that it keeps of each"),
    row("latency-tracking", "yes", YesNo, Runtime, "whether INFO latencystats reports percentiles"),
    row("latency-tracking-info-percentiles", "50 99 99.9", Percentiles, Runtime, "those percentiles, separated by blanks"),
    row("latency-monitor-threshold", "0", Integer(0, i64::MAX), Runtime, "milliseconds from which a latency spike is recorded; 0 disables it"),
    row("sql-engine", "", Text, Startup, "path of marline-sql, the program that runs SQL; empty: the one beside the marline binary, if there is one; none: no SQL"),
    row("sql-port", "", OptionalInteger(1, 65_535), Startup, "port on which the SQL engines of the nodes reach each other, the same on all nodes; empty: port + 200"),
    row("postgres-port", "0", Integer(0, 65_535), Startup, "port for clients of PostgreSQL, such as psql, which run SQL; 0 disables it"),
    row("sql-directories", "", Text, Startup, "directories with files that SQL may read, separated by commas; the same on all nodes"),
    row("sql-output", "", Text, Startup, "directory in which SQL may create files; empty: none"),
    row("sql-memory", "1gb", Bytes(SQL_BYTES_MIN, 1 << 50), Startup, "memory of the SQL engine of this node; what exceeds it is kept on disk, or ends the query; by default at most 1/4 of the available memory"),
    row("sql-timeout", "0", Integer(0, 31_536_000), Startup, "seconds after which a query is cancelled; 0: never"),
    row("sql-dialect", "datafusion", Choice(&["datafusion", "postgresql"]), Shared, "whose meanings operators, literals and casts have in the command SQL; a session on postgres-port has its own, by default postgresql"),
    row("log-format", "text", Choice(&["text", "json"]), Startup, "format of the log: text, or a line of JSON for each message"),
    row("shutdown-timeout", "10", Integer(0, 3_600), Runtime, "seconds that a shutdown waits for clients to read their replies"),
    row("databases", "16", Integer(1, 16), Startup, "number of databases that clients can select; the same on all nodes"),
    row("appendonly", "no", YesNo, Fixed, "there is no append-only file; see data and sync"),
    row("save", "", Text, Fixed, "see snapshot-interval"),
    row("dir", "", Text, Fixed, "see data"),
    row("dbfilename", "", Text, Fixed, "see data"),
    row("hash-max-listpack-entries", "128", Bytes(0, 1 << 62), Fixed, "fields of a compact hash"),
    row("hash-max-listpack-value", "64", Bytes(0, 1 << 62), Fixed, "bytes of a field or value of a compact hash"),
    row("set-max-intset-entries", "512", Bytes(0, 1 << 62), Fixed, "members of a compact set of integers"),
    row("set-max-listpack-entries", "128", Bytes(0, 1 << 62), Fixed, "members of another compact set"),
    row("set-max-listpack-value", "64", Bytes(0, 1 << 62), Fixed, "bytes of a member of a compact set"),
    row("zset-max-listpack-entries", "128", Bytes(0, 1 << 62), Fixed, "members of a compact sorted set"),
    row("zset-max-listpack-value", "64", Bytes(0, 1 << 62), Fixed, "bytes of a member of a compact sorted set"),
    row("list-max-listpack-size", "-2", Integer(-5, i64::MAX), Fixed, "size of a node of a list"),
    row("min-replicas-to-write", "0", Integer(0, i64::MAX), Fixed, "see replicas"),
    row("hz", "10", Integer(10, 10), Fixed, "periodic tasks run every 100 ms"),
    row("cluster-enabled", "no", YesNo, Fixed, "yes on a member of a cluster"),
    row("protected-mode", "yes", YesNo, Fixed, "see insecure"),
    row("requirepass", "", Text, Fixed, "always empty: only the hashes of passwords are kept"),
    row("daemonize", "no", YesNo, Fixed, "the node runs in the foreground"),
    row("lazyfree-lazy-user-flush", "yes", YesNo, Fixed, "flushing never blocks"),
    row("supervised", "no", YesNo, Fixed, "systemd is notified whenever NOTIFY_SOCKET is set"),
];

/// Names under which a secret may be given by mistake, as in Redis, and the option with the file to use instead.
const SECRETS: [(&str, &str); 7] = [
    ("a", "password-file"),
    ("pass", "password-file"),
    ("password", "password-file"),
    ("requirepass", "password-file"),
    ("masterauth", "cluster-secret-file"),
    ("cluster-secret", "cluster-secret-file"),
    ("encryption-key", "encryption-keys"),
];

/// The option with the file to use in place of a secret with this name; `None` for other names.
pub fn secret_file(name: &str) -> Option<&'static str> {
    let found = SECRETS
        .iter()
        .find(|(secret, _)| secret.eq_ignore_ascii_case(name));
    found.map(|&(_, option)| option)
}

/// Position and row of an option, also by an old name; upper and lower case are equal.
pub fn find(name: &str) -> Option<(usize, &'static Setting)> {
    let name = renamed::option(name).unwrap_or(name);
    SETTINGS
        .iter()
        .enumerate()
        .find(|(_, setting)| setting.name.eq_ignore_ascii_case(name))
}

impl Setting {
    /// Validates `text` and returns the value in its normal form.
    ///
    /// # Errors
    /// The reason, with Redis's text if Redis has one.
    pub fn check(&self, text: &str) -> Result<String, String> {
        let outside = |least: &dyn Display, most: &dyn Display| {
            Err(format!(
                "argument must be between {least} and {most} inclusive"
            ))
        };
        match self.value_type {
            YesNo => match text.to_ascii_lowercase().as_str() {
                value @ ("yes" | "no") => Ok(value.to_owned()),
                _ => Err("argument must be 'yes' or 'no'".to_owned()),
            },
            OptionalInteger(..) if text.is_empty() => Ok(String::new()),
            Integer(least, most) | OptionalInteger(least, most) => match text.parse::<i64>() {
                Ok(value) if (least..=most).contains(&value) => Ok(value.to_string()),
                Ok(_) => outside(&least, &most),
                Err(_) => Err("argument couldn't be parsed into an integer".to_owned()),
            },
            Bytes(least, most) => match parse_bytes(text) {
                Some(value) if (least..=most).contains(&value) => Ok(value.to_string()),
                Some(_) => outside(&least, &most),
                None => Err("argument must be a memory value".to_owned()),
            },
            Seconds => parse_seconds(text)
                .map(|it| it.to_string())
                .ok_or_else(|| NO_TIME.to_owned()),
            Events => match text
                .bytes()
                .all(|letter| b"Ag$lshzxeKEtmdnocaSTIV".contains(&letter))
            {
                true => Ok(text.to_owned()),
                false => {
                    Err("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.".to_owned())
                }
            },
            Choice(words) => match words.iter().find(|word| word.eq_ignore_ascii_case(text)) {
                Some(word) => Ok((*word).to_owned()),
                None => Err(format!("argument must be one of: {}", words.join(", "))),
            },
            Words(words) => {
                let text = text.to_ascii_lowercase();
                match text.split(' ').all(|word| words.contains(&word)) {
                    true => Ok(text),
                    false => Err(format!(
                        "argument(s) must be one of the following: {}",
                        words.join(", ")
                    )),
                }
            }
            Percentiles => {
                let is_valid = |word: &str| {
                    word.parse()
                        .is_ok_and(|it: f64| (0.0..=100.0).contains(&it))
                };
                match text.split_whitespace().all(is_valid) {
                    true => Ok(text.to_owned()),
                    false => Err("argument must be numbers between 0.0 and 100.0".to_owned()),
                }
            }
            Text => Ok(text.to_owned()),
        }
    }
}

/// Parses a number of bytes with the units of Redis and Kubernetes: `k m g` are powers of 1,000; `kb mb gb`,
/// `Ki Mi Gi Ti` and `KiB MiB GiB TiB` are powers of 1,024. A number with a unit may have a fraction.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u64 = match &text[number.len()..] {
        "" | "b" => return number.parse().ok(),
        "k" => 1_000,
        "kb" | "ki" | "kib" => 1 << 10,
        "m" => 1_000_000,
        "mb" | "mi" | "mib" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" | "gi" | "gib" => 1 << 30,
        "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scaled = format!("{whole}{fraction}").parse::<u64>().ok();
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(u128::from(scaled?) * u128::from(unit) / divisor).ok()
}

/// Parses a number of seconds, or of the units `s`, `m`, `h` and `d`.
pub fn parse_seconds(text: &str) -> Option<u32> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        "" | "s" => 1,
        "m" => 60,
        "h" => 3_600,
        "d" => 86_400,
        _ => return None,
    };
    number.parse::<u32>().ok()?.checked_mul(unit)
}

/// Maximum number of replicas of a shard.
pub const REPLICAS_MAX: u8 = 7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_valid() {
        for setting in &SETTINGS {
            assert!(setting.check(setting.default).is_ok(), "{}", setting.name);
        }
    }

    #[test]
    fn sizes_are_parsed_with_units() {
        assert_eq!(parse_bytes("1kb"), Some(1024));
        assert_eq!(parse_bytes("2M"), Some(2_000_000));
        assert_eq!(parse_bytes("3gb"), Some(3 << 30));
        assert_eq!(parse_bytes("512Mi"), Some(512 << 20));
        assert_eq!(parse_bytes("1.5Gi"), Some(3 << 29));
        assert_eq!(parse_bytes("2TiB"), Some(2 << 40));
        assert_eq!(parse_bytes("1.5"), None);
        assert_eq!(parse_bytes("1.2.3Mi"), None);
        assert_eq!(parse_bytes("Mi"), None);
        assert_eq!(parse_bytes("3tb"), None);
        assert_eq!(parse_bytes("x"), None);
        assert_eq!(parse_bytes("99999999999gb"), None);
    }
}
