//! The settings of Redis and Valkey that are not options of a node, in the configuration file and in `CONFIG SET`.
//!
//! A setting is applied as an option, reported as having no effect, or refused if ignoring it would be unsafe. The
//! names are those of Redis 7.0 to 8.8 and Valkey 9.1. They are listed one by one, so that a misspelt option is still
//! an error. `redis_file` handles the settings that depend on other lines.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use log::Level::{self, Info, Warn};

use super::renamed;
use super::table::{self, Mutability, parse_bytes};

/// The setting with the limits of all classes of clients.
pub(super) const OUTPUT_LIMIT: &str = "client-output-buffer-limit";
/// The lowest `client-output-limit`.
const OUTPUT_BYTES_MIN: u64 = 1 << 20;

/// Settings without effect that `CONFIG GET` returns as they were set, because set-up scripts compare them.
const REPORTED: &str = "appendonly save min-replicas-to-write cluster-enabled hash-max-listpack-entries \
    hash-max-listpack-value set-max-intset-entries set-max-listpack-entries set-max-listpack-value \
    zset-max-listpack-entries zset-max-listpack-value list-max-listpack-size";

/// Why settings have no effect, the level of that message, and their names.
#[rustfmt::skip]
const WITHOUT_EFFECT: [(&str, Level, &str); 15] = [
    ("the options data and sync determine durability; by default every write is synced before its reply", Info,
     "appendonly appendfsync save"),
    ("there are no RDB or append-only files", Info,
     "dbfilename appendfilename appenddirname no-appendfsync-on-rewrite auto-aof-rewrite-percentage \
      auto-aof-rewrite-min-size aof-load-truncated aof-use-rdb-preamble aof-timestamp-enabled aof-disable-auto-gc \
      aof-load-corrupt-tail-max-size aof-rewrite-incremental-fsync rdb-save-incremental-fsync rdbcompression \
      rdbchecksum rdb-del-sync-files rdb-version-check stop-writes-on-bgsave-error sanitize-dump-payload \
      shutdown-on-sigint shutdown-on-sigterm"),
    ("the encodings of values are fixed, because all replicas must agree on them", Info,
     "hash-max-listpack-entries hash-max-listpack-value set-max-intset-entries set-max-listpack-entries \
      set-max-listpack-value zset-max-listpack-entries zset-max-listpack-value list-max-listpack-size \
      list-max-ziplist-entries list-max-ziplist-value list-compress-depth hll-sparse-max-bytes stream-node-max-bytes \
      stream-node-max-entries array-slice-size array-sparse-kmax array-sparse-kmin hash-seed"),
    ("the nodes of a cluster replicate with Raft, and acknowledge a write when a majority has it", Info,
     "replicaof masterauth masteruser primaryauth primaryuser min-replicas-to-write min-replicas-max-lag \
      replica-serve-stale-data replica-read-only replica-priority replica-lazy-flush replica-ignore-maxmemory \
      replica-ignore-disk-write-errors replica-announced replica-full-sync-buffer-limit repl-diskless-sync \
      repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-diskless-load repl-disable-tcp-nodelay \
      repl-backlog-size repl-backlog-ttl repl-ping-replica-period repl-timeout repl-mptcp \
      dual-channel-replication-enabled propagation-error-behavior import-mode"),
    ("the options cluster, join and shards configure a cluster", Info,
     "cluster-enabled cluster-config-file cluster-config-save-behavior cluster-node-timeout cluster-port \
      cluster-allow-reads-when-down cluster-allow-pubsubshard-when-down cluster-allow-replica-migration \
      cluster-migration-barrier cluster-require-full-coverage cluster-replica-no-failover \
      cluster-replica-validity-factor cluster-link-sendbuf-limit cluster-preferred-endpoint-type cluster-blacklist-ttl \
      cluster-compatibility-sample-ratio cluster-databases cluster-manual-failover-timeout \
      cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
      cluster-slot-migration-write-pause-timeout slot-migration-max-failover-repl-bytes availability-zone"),
    ("the option announce sets the address of a node", Warn,
     "replica-announce-ip replica-announce-port cluster-announce-ip cluster-announce-port cluster-announce-tls-port \
      cluster-announce-bus-port cluster-announce-hostname cluster-announce-human-nodename \
      cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-client-port \
      cluster-announce-client-tls-port"),
    ("the node runs in the foreground, and notifies systemd whenever NOTIFY_SOCKET is set", Info,
     "daemonize supervised pidfile set-proc-title proc-title-template oom-score-adj oom-score-adj-values"),
    ("the log goes to stderr, and MARLINE_LOG sets its level", Info,
     "logfile loglevel log-timestamp-format syslog-enabled syslog-ident syslog-facility always-show-logo \
      crash-log-enabled crash-memcheck-enabled hide-user-data-from-log ignore-warnings"),
    ("the node manages its memory and threads itself", Info,
     "lazyfree-lazy-eviction lazyfree-lazy-expire lazyfree-lazy-server-del lazyfree-lazy-user-del \
      lazyfree-lazy-user-flush activerehashing activedefrag active-defrag-cycle-min active-defrag-cycle-max \
      active-defrag-cycle-us active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower \
      active-defrag-threshold-upper active-expire-effort maxmemory-eviction-tenacity jemalloc-bg-thread disable-thp hz \
      dynamic-hz io-threads io-threads-do-reads server-cpulist bio-cpulist bgsave-cpulist aof-rewrite-cpulist \
      lookahead prefetch-batch-max-size max-new-connections-per-cycle max-new-tls-connections-per-cycle \
      vset-force-single-threaded-execution"),
    ("the statistics and logs of commands have fixed limits", Info,
     "acllog-max-len latency-tracking latency-tracking-info-percentiles key-memory-histograms slowlog-entry-max-argc \
      slowlog-entry-max-string-len"),
    ("all connections use tls-cert, and only ciphers with forward secrecy and authenticated encryption", Info,
     "tls-ciphers tls-ciphersuites tls-prefer-server-ciphers tls-dh-params-file tls-session-caching \
      tls-session-cache-size tls-session-cache-timeout tls-replication tls-cluster tls-client-cert-file \
      tls-client-key-file tls-client-key-file-pass tls-key-file-pass tls-ca-cert-dir tls-auth-clients-user"),
    ("there are no modules, CONFIG SET changes no path, and DEBUG changes no data", Info,
     "enable-module-command enable-protected-configs enable-debug-command"),
    ("SIGHUP reloads the certificates", Warn, "tls-auto-reload-interval"),
    ("a user has only the channels that its rules name", Info, "acl-pubsub-default"),
    ("Marline has no such setting", Warn,
     "bind-source-addr socket-mark-id mptcp unixsocketgroup rdma-bind rdma-port rdma-rx-size rdma-completion-vector \
      locale-collate extended-redis-compatibility stream-idmp-duration stream-idmp-maxsize"),
];

/// The settings without effect whose values are texts or choices. The others are numbers, sizes, `yes` or `no`.
const TEXTS: &str = "appendfsync save dbfilename appendfilename appenddirname rdb-version-check sanitize-dump-payload \
    shutdown-on-sigint shutdown-on-sigterm hash-seed replicaof masterauth masteruser primaryauth primaryuser \
    repl-diskless-load propagation-error-behavior cluster-config-file cluster-config-save-behavior \
    cluster-preferred-endpoint-type cluster-slot-stats-enabled availability-zone replica-announce-ip \
    cluster-announce-ip cluster-announce-hostname cluster-announce-human-nodename cluster-announce-client-ipv4 \
    cluster-announce-client-ipv6 supervised pidfile proc-title-template oom-score-adj oom-score-adj-values logfile \
    loglevel log-timestamp-format syslog-ident syslog-facility ignore-warnings server-cpulist bio-cpulist \
    bgsave-cpulist aof-rewrite-cpulist latency-tracking-info-percentiles tls-ciphers tls-ciphersuites \
    tls-dh-params-file tls-client-cert-file tls-client-key-file tls-client-key-file-pass tls-key-file-pass \
    tls-ca-cert-dir tls-auth-clients-user enable-module-command enable-protected-configs enable-debug-command \
    acl-pubsub-default bind-source-addr unixsocketgroup rdma-bind locale-collate";

/// Settings that are refused, and what to do instead. Those with a harmless value may have it, or be empty.
#[rustfmt::skip]
const REFUSED: [(&str, Option<&str>, &str); 7] = [
    ("replicaof", Some("no one"), "a node cannot be a replica of Redis: use join for a cluster, or marline import --follow"),
    ("rename-command", None, "commands cannot be renamed or removed: deny them with ACL rules, such as -flushall"),
    ("loadmodule", None, "there are no modules"),
    ("sentinel", None, "this is the configuration of a Sentinel: the nodes of a cluster elect their leader themselves"),
    ("tls-key-file-pass", Some(""), "encrypted keys are not supported: decrypt the key with openssl pkey"),
    ("tls-ca-cert-dir", Some(""), "put the certificates of the authorities into one file, and name it in tls-ca"),
    ("tls-auth-clients-user", Some("off"), "a certificate names no user: clients authenticate with a password or a token"),
];

/// Settings that are options under another name.
const SYNONYMS: [(&str, &str); 3] = [
    ("unixsocketperm", "unix-socket-perm"),
    (
        "commandlog-execution-slower-than",
        "slowlog-log-slower-than",
    ),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
];

/// What becomes of a setting.
#[derive(Debug, Default)]
pub(super) struct Effect {
    /// The option that changes, and its value.
    pub(super) option: Option<(&'static str, String)>,
    /// The message for the log.
    pub(super) note: Option<(Level, String)>,
}

/// The users that the configuration file defines.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConfigUsers {
    /// The value of `requirepass`.
    pub password: Option<String>,
    /// The place and the text of each `user` line.
    pub lines: Vec<(String, String)>,
    /// The files with passwords that are not hashed.
    pub secret_files: BTreeSet<PathBuf>,
}

impl fmt::Debug for ConfigUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigUsers").finish_non_exhaustive()
    }
}

impl ConfigUsers {
    /// Whether the file defines no user.
    pub fn is_empty(&self) -> bool {
        self.password.is_none() && self.lines.is_empty()
    }
}

/// The current spelling of a setting, in lower case.
pub(super) fn current_name(name: &str) -> String {
    let name = renamed::option(name).unwrap_or(name);
    let name = name.to_ascii_lowercase().replace("slave", "replica");
    match name.ends_with("_cpulist") {
        true => name.replace('_', "-"),
        false => name,
    }
}

/// Whether `CONFIG SET` knows this setting of Redis.
pub fn is_setting(name: &str) -> bool {
    translate(&current_name(name), "").is_some()
}

/// The option that a name stands for: its own, or the one that this value of a setting of Redis changes.
pub fn option_of(name: &str, value: &str) -> Option<&'static str> {
    let effect = translate(&current_name(name), value).and_then(Result::ok);
    let translated = effect.and_then(|effect| Some(effect.option?.0));
    translated.or_else(|| table::find(name).map(|(_, setting)| setting.name))
}

/// Whether `CONFIG GET` returns the value that was set, although it has no effect.
pub(super) fn is_reported(name: &str) -> bool {
    REPORTED.split_whitespace().any(|it| it == name)
}

/// The effect of a setting with its [current name](current_name), or why it is refused; `None` for other names.
pub(super) fn translate(name: &str, value: &str) -> Option<Result<Effect, String>> {
    if table::find(name).is_some_and(|(_, setting)| setting.mutability != Mutability::Fixed) {
        return None;
    }
    if let Some((_, harmless, reason)) = REFUSED.iter().find(|it| it.0 == name)
        && !harmless
            .is_some_and(|harmless| value.is_empty() || harmless.eq_ignore_ascii_case(value))
    {
        return Some(Err((*reason).to_owned()));
    }
    let set = |option, value: &str| Effect {
        option: Some((option, value.to_owned())),
        note: None,
    };
    if let Some((_, option)) = SYNONYMS.iter().find(|it| it.0 == name) {
        // In Redis, the mode 0 leaves the permissions to the umask.
        let is_default = name == "unixsocketperm" && value == "0";
        return Some(Ok(set(option, if is_default { "" } else { value })));
    }
    let invalid = |reason: &str| Some(Err(reason.to_owned()));
    match (name, value.to_ascii_lowercase().as_str()) {
        ("protected-mode", "yes") => Some(Ok(set("insecure", "no"))),
        ("protected-mode", "no") => Some(Ok(Effect {
            note: Some((
                Warn,
                "clients of other hosts are accepted even if the default user has no password"
                    .to_owned(),
            )),
            ..set("insecure", "yes")
        })),
        ("protected-mode", _) => invalid("argument must be 'yes' or 'no'"),
        ("tls-protocols", list) if list.is_empty() || list.contains("tlsv1.2") => {
            Some(Ok(set("tls-min-version", "1.2")))
        }
        ("tls-protocols", list) if list.contains("tlsv1.3") => {
            Some(Ok(set("tls-min-version", "1.3")))
        }
        ("tls-protocols", _) => invalid("only TLSv1.2 and TLSv1.3 are supported"),
        (OUTPUT_LIMIT, classes) => Some(output_limits(classes)),
        ("appendfsync", when) if !["always", "everysec", "no"].contains(&when) => {
            invalid("argument must be one of: always, everysec, no")
        }
        ("save", points) if !is_save_points(points) => invalid("Invalid save parameters"),
        _ => without_effect(name).map(Ok),
    }
}

fn without_effect(name: &str) -> Option<Effect> {
    let has_name = |names: &str| names.split_whitespace().any(|it| it == name);
    let (reason, level, _) = WITHOUT_EFFECT.iter().find(|it| has_name(it.2))?;
    Some(Effect {
        option: None,
        note: Some((*level, format!("no effect: {reason}"))),
    })
}

/// Checks the value of a setting without effect, so that `CONFIG SET` reports a mistake as Redis does.
pub(super) fn check_unused(name: &str, value: &str) -> Result<(), String> {
    let is_checked = without_effect(name).is_some()
        && !is_reported(name)
        && !TEXTS.split_whitespace().any(|it| it == name);
    let is_valid = value.parse::<i64>().is_ok()
        || parse_bytes(value).is_some()
        || ["yes", "no"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(value));
    match is_checked && !is_valid {
        true => Err("argument must be a number, a memory value, 'yes' or 'no'".to_owned()),
        false => Ok(()),
    }
}

/// Whether a setting removes the hard limit of the class `normal`, so that `client-output-limit` has its default again.
pub fn disables_output_limit(name: &str, value: &str) -> bool {
    let words: Vec<&str> = value.split_whitespace().collect();
    let mut groups = words.as_chunks::<4>().0.iter();
    let normal = groups.rfind(|[class, ..]| class.eq_ignore_ascii_case("normal"));
    name.eq_ignore_ascii_case(OUTPUT_LIMIT)
        && normal.is_some_and(|[_, hard, ..]| parse_bytes(hard) == Some(0))
}

/// Whether the text consists of pairs of seconds and changes.
fn is_save_points(text: &str) -> bool {
    let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
    numbers.is_ok_and(|numbers| numbers.len().is_multiple_of(2))
}

/// The effect of groups `CLASS HARD SOFT SECONDS`.
fn output_limits(text: &str) -> Result<Effect, String> {
    const INVALID: &str = "argument must be groups of: normal|replica|pubsub HARD SOFT SECONDS";
    const PARTLY: &str = "only a hard limit of the class normal has an effect, as client-output-limit; subscribers \
        are disconnected at 32 MiB";
    let words: Vec<&str> = text.split_whitespace().collect();
    let (groups @ [_, ..], []) = words.as_chunks::<4>() else {
        return Err(INVALID.to_owned());
    };
    let mut effect = Effect::default();
    for [class, hard, soft, seconds] in groups {
        let (Some(hard), Some(soft), Ok(_)) =
            (parse_bytes(hard), parse_bytes(soft), seconds.parse::<u64>())
        else {
            return Err(INVALID.to_owned());
        };
        match *class {
            "normal" if hard > 0 => {
                effect.option = Some((
                    "client-output-limit",
                    hard.max(OUTPUT_BYTES_MIN).to_string(),
                ));
            }
            "normal" => effect.option = None,
            "replica" | "slave" | "pubsub" => {}
            _ => return Err(INVALID.to_owned()),
        }
        if *class != "normal" || hard == 0 || soft > 0 {
            effect.note = Some((Info, PARTLY.to_owned()));
        }
    }
    Ok(effect)
}

/// Why a node with these values of `data` and `sync` is less durable than a setting demands; `None` if it is not.
pub(super) fn shortfall(name: &str, value: &str, data: &str, sync: &str) -> Option<&'static str> {
    const IN_MEMORY: &str = "nothing is stored, because the node runs with data none";
    const LATER: &str = "writes are synced later, as the option sync specifies";
    match (name, value.to_ascii_lowercase().as_str()) {
        ("appendonly", "yes") if data == "none" => Some(IN_MEMORY),
        ("save", points) if data == "none" && !points.trim().is_empty() => Some(IN_MEMORY),
        ("appendfsync", "always") if sync != "always" => Some(LATER),
        ("appendfsync", "everysec") if sync == "never" => Some(LATER),
        _ => None,
    }
}

/// Checks the settings that demand a cluster. `get` returns the value of an option. `replicas` is `None` on a
/// standalone node.
pub(super) fn check_replicas<'v>(
    get: impl Fn(&str) -> &'v str,
    replicas: Option<u8>,
) -> Result<(), (&'static str, String)> {
    if get("cluster-enabled") == "yes" && replicas.is_none() {
        let reason = "name the nodes of the cluster in the option cluster, or one of them in join";
        return Err(("cluster-enabled", reason.to_owned()));
    }
    let followers = u64::from(replicas.unwrap_or(1) / 2);
    match get("min-replicas-to-write").parse::<u64>().unwrap_or(0) > followers {
        true => Err((
            "min-replicas-to-write",
            format!(
                "a write is acknowledged when {followers} other nodes have it; use a cluster with more replicas"
            ),
        )),
        false => Ok(()),
    }
}
