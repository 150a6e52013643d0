//! The settings of Redis and Valkey that are accepted without effect: what happens instead, and their defaults there.
//!
//! Values that could lose, expose or change data if they were ignored are refused in [`redis`](super::redis).

use log::Level::{self, Info, Warn};

/// Why the settings of filters may only have their defaults.
const FIXED_FILTERS: &str =
    "the defaults of filters are fixed: create them with BF.RESERVE or CF.RESERVE";

/// What happens instead, the level of that message unless a setting has its default, and the settings.
#[rustfmt::skip]
const WITHOUT_EFFECT: [(&str, Level, &str); 24] = [
    ("the options data and sync determine durability; by default every write is synced before its reply", Info,
     "appendonly=no, appendfsync=everysec, save=3600 1 300 100 60 10000"),
    ("there are no RDB or append-only files", Info,
     "dbfilename=dump.rdb, appendfilename=appendonly.aof, appenddirname=appendonlydir, no-appendfsync-on-rewrite=no, \
      auto-aof-rewrite-percentage=100, auto-aof-rewrite-min-size=67108864, aof-load-truncated=yes, \
      aof-use-rdb-preamble=yes, aof-timestamp-enabled=no, aof-disable-auto-gc=no, aof-load-corrupt-tail-max-size=0, \
      aof-rewrite-incremental-fsync=yes, rdb-save-incremental-fsync=yes, rdbcompression=yes, rdbchecksum=yes, \
      rdb-del-sync-files=no, rdb-version-check=strict, shutdown-on-sigint=default, shutdown-on-sigterm=default"),
    ("the encodings of values are fixed, so OBJECT ENCODING and the order of unordered replies may differ", Warn,
     "hash-max-listpack-entries=512, hash-max-listpack-value=64, set-max-intset-entries=512, \
      set-max-listpack-entries=128, set-max-listpack-value=64, zset-max-listpack-entries=128, \
      zset-max-listpack-value=64, list-max-listpack-size=-2, list-max-ziplist-entries=0, list-max-ziplist-value=0, \
      list-compress-depth=0, hll-sparse-max-bytes=3000, array-slice-size=4096, array-sparse-kmax=10, \
      array-sparse-kmin=5, hash-seed="),
    ("the nodes of a cluster replicate with Raft, and acknowledge a write when a majority has it", Info,
     "replicaof=, masterauth=, masteruser=, primaryauth=, primaryuser=, min-replicas-to-write=0, \
      min-replicas-max-lag=10, replica-lazy-flush=no, replica-ignore-disk-write-errors=no, \
      replica-full-sync-buffer-limit=0, repl-diskless-sync=yes, repl-diskless-sync-delay=5, \
      repl-diskless-sync-max-replicas=0, repl-diskless-load=disabled, repl-disable-tcp-nodelay=no, \
      repl-backlog-size=1048576, repl-backlog-ttl=3600, repl-ping-replica-period=10, repl-timeout=60, repl-mptcp=no, \
      dual-channel-replication-enabled=no, propagation-error-behavior=ignore"),
    ("the options cluster, join and shards configure a cluster", Info,
     "cluster-enabled=no, cluster-config-file=nodes.conf, cluster-config-save-behavior=sync, cluster-port=0, \
      cluster-allow-replica-migration=yes, cluster-migration-barrier=1, cluster-replica-validity-factor=10, \
      cluster-link-sendbuf-limit=0, cluster-blacklist-ttl=60, cluster-compatibility-sample-ratio=0, \
      cluster-manual-failover-timeout=5000, cluster-slot-migration-handoff-max-lag-bytes=1048576, \
      cluster-slot-migration-log-max-len=1000, cluster-slot-migration-write-pause-timeout=10000, \
      slot-migration-max-failover-repl-bytes=0"),
    ("the option announce sets the address of a node", Warn,
     "replica-announce-ip=, replica-announce-port=0, cluster-announce-ip=, cluster-announce-port=0, \
      cluster-announce-tls-port=0, cluster-announce-bus-port=0, cluster-announce-hostname=, \
      cluster-announce-human-nodename=, cluster-announce-client-ipv4=, cluster-announce-client-ipv6=, \
      cluster-announce-client-port=0, cluster-announce-client-tls-port=0"),
    ("the node runs in the foreground, and notifies systemd whenever NOTIFY_SOCKET is set", Info,
     "daemonize=no, supervised=no, pidfile=, set-proc-title=yes, \
      proc-title-template={title} {listen-addr} {server-mode}, oom-score-adj=no, oom-score-adj-values=0 200 800"),
    ("the log goes to stderr, and MARLINE_LOG sets its level", Info,
     "logfile=, loglevel=notice, log-timestamp-format=legacy, syslog-enabled=no, syslog-ident=redis, \
      syslog-facility=local0, always-show-logo=no, crash-log-enabled=yes, crash-memcheck-enabled=yes, \
      ignore-warnings="),
    ("the node manages its memory and threads itself", Info,
     "lazyfree-lazy-eviction=no, lazyfree-lazy-expire=no, lazyfree-lazy-server-del=no, lazyfree-lazy-user-del=no, \
      lazyfree-lazy-user-flush=no, activerehashing=yes, active-defrag-cycle-min=1, \
      active-defrag-cycle-max=25, active-defrag-cycle-us=500, active-defrag-ignore-bytes=104857600, \
      active-defrag-max-scan-fields=1000, active-defrag-threshold-lower=10, active-defrag-threshold-upper=100, \
      active-expire-effort=1, maxmemory-eviction-tenacity=10, jemalloc-bg-thread=yes, disable-thp=yes, hz=10, \
      dynamic-hz=yes, io-threads-do-reads=no, server-cpulist=, bio-cpulist=, bgsave-cpulist=, \
      aof-rewrite-cpulist=, lookahead=16, prefetch-batch-max-size=16, max-new-connections-per-cycle=10, \
      max-new-tls-connections-per-cycle=1, vset-force-single-threaded-execution=no"),
    (FIXED_FILTERS, Info,
     "bf-error-rate=0.01, bf-initial-size=100, bf-expansion-factor=2, cf-bucket-size=2, cf-initial-size=1024, \
      cf-max-iterations=20, cf-expansion-factor=1, cf-max-expansions=32"),
    ("INFO has no histograms of the memory of keys", Warn,
     "key-memory-histograms=no"),
    ("all connections use tls-cert, and sessions are resumed as the TLS library decides", Info,
     "tls-dh-params-file=, tls-session-caching=yes, tls-session-cache-size=20480, tls-session-cache-timeout=300, \
      tls-replication=no, tls-client-cert-file=, tls-client-key-file=, tls-client-key-file-pass=, \
      tls-key-file-pass=, tls-ca-cert-dir=, tls-auth-clients-user=off"),
    ("no modules can be loaded, and CONFIG SET changes no path to which a node writes", Info,
     "enable-module-command=no, enable-protected-configs=no"),
    ("certificates are loaded whenever their files change", Info,
     "tls-auto-reload-interval=0"),
    ("Marline has no such setting", Warn,
     "mptcp=no, rdma-bind=, rdma-port=0, rdma-rx-size=1048576, rdma-completion-vector=-1, \
      extended-redis-compatibility=no"),
    ("followers forward writes, answer stale reads only after READONLY, obey maxmemory, and may all become the leader", Warn,
     "replica-serve-stale-data=yes, replica-read-only=yes, replica-priority=100, replica-ignore-maxmemory=yes, \
      replica-announced=yes, cluster-replica-no-failover=no"),
    ("keys expire and are evicted as always", Info,
     "import-mode=no"),
    ("a shard answers as long as it has a majority, whatever the others have; election-timeout decides when it fails over", Warn,
     "cluster-allow-reads-when-down=no, cluster-allow-pubsubshard-when-down=yes, cluster-require-full-coverage=yes, \
      cluster-node-timeout=15000"),
    ("clients get the addresses in the option announce, and may select as many databases as the option databases allows", Warn,
     "cluster-preferred-endpoint-type=ip, cluster-databases=1"),
    ("writes continue after a failed snapshot as long as the log has space, and every payload is checked", Warn,
     "stop-writes-on-bgsave-error=yes, sanitize-dump-payload=no"),
    ("the log may contain the names of keys, channels and users", Info,
     "hide-user-data-from-log=no"),
    ("SORT with ALPHA and scripts compare the bytes of strings", Info,
     "locale-collate="),
    ("outgoing connections get the address and the route that the system chooses", Info,
     "bind-source-addr=, socket-mark-id=0"),
    ("clients may use every cipher with forward secrecy and authenticated encryption, and no other", Info,
     "tls-ciphers=, tls-ciphersuites=, tls-prefer-server-ciphers=no"),
];

/// The settings whose values are not kept.
const SECRETS: [&str; 4] = [
    "masterauth",
    "primaryauth",
    "tls-key-file-pass",
    "tls-client-key-file-pass",
];

/// A setting without effect.
#[derive(Debug, Clone, Copy)]
pub struct Unused {
    /// Its name.
    pub name: &'static str,
    /// Its default in Redis.
    pub default: &'static str,
    /// What happens instead.
    pub(super) reason: &'static str,
    /// The level of that message for another value than the default.
    pub(super) level: Level,
}

impl Unused {
    /// Whether a text has the number that is the default.
    pub fn is_default_number(self, text: &str) -> bool {
        text.parse::<f64>() == self.default.parse()
    }
}

/// All settings without effect.
pub fn all() -> impl Iterator<Item = Unused> {
    WITHOUT_EFFECT
        .iter()
        .flat_map(|&(reason, level, settings)| {
            let settings = settings.split(", ").filter_map(|it| it.split_once('='));
            settings.map(move |(name, default)| Unused {
                name,
                default,
                reason,
                level,
            })
        })
}

/// The settings of Bloom and cuckoo filters. Other values than their defaults are refused.
pub fn of_filters() -> impl Iterator<Item = Unused> {
    all().filter(|it| it.reason == FIXED_FILTERS)
}

/// The setting with this name.
pub(super) fn find(name: &str) -> Option<Unused> {
    all().find(|it| it.name == name)
}

/// Whether the value of a setting is a secret.
pub(super) fn is_secret(name: &str) -> bool {
    SECRETS.contains(&name)
}
