//! The settings of Redis and Valkey that are not options of a node, in the configuration file and in `CONFIG SET`.
//!
//! A setting is applied as an option, reported as having no effect, or refused if ignoring it would be unsafe. The
//! names are those of Redis 7.0 to 8.8 and Valkey 9.1. They are listed one by one, so that a misspelt option is still
//! an error. `redis_file` handles the settings that depend on other lines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use log::Level::{self, Info, Warn};

use super::table::{self, Mutability, parse_bytes};
use super::values::Values;
use super::{renamed, unused};

/// The setting with the limits of all classes of clients.
pub(super) const OUTPUT_LIMIT: &str = "client-output-buffer-limit";
/// What `CONFIG GET` returns for it unless it was set.
pub(super) const OUTPUT_LIMIT_DEFAULT: &str = "normal 0 0 0 slave 0 0 0 pubsub 33554432 0 0";
/// The bounds of `client-output-limit` and `client-push-limit`.
const OUTPUT_BYTES_MIN: u64 = 1 << 20;
const OUTPUT_BYTES_MAX: u64 = 1 << 40;

/// The settings that name the files of Redis.
const FILE_NAMES: [&str; 3] = ["dbfilename", "appendfilename", "appenddirname"];

/// Settings without effect that have a row in the table of options, by which their values are checked.
const REPORTED: &str = "appendonly save min-replicas-to-write cluster-enabled hash-max-listpack-entries \
    hash-max-listpack-value set-max-intset-entries set-max-listpack-entries set-max-listpack-value \
    zset-max-listpack-entries zset-max-listpack-value list-max-listpack-size";

/// The settings without effect whose values are texts or choices. The others are numbers, sizes, `yes` or `no`.
const TEXTS: &str = "appendfsync save dbfilename appendfilename appenddirname rdb-version-check sanitize-dump-payload \
    shutdown-on-sigint shutdown-on-sigterm hash-seed replicaof masterauth masteruser primaryauth primaryuser \
    repl-diskless-load propagation-error-behavior cluster-config-file cluster-config-save-behavior \
    bf-error-rate cluster-preferred-endpoint-type cluster-slot-stats-enabled replica-announce-ip \
    cluster-announce-ip cluster-announce-hostname cluster-announce-human-nodename cluster-announce-client-ipv4 \
    cluster-announce-client-ipv6 supervised pidfile proc-title-template oom-score-adj oom-score-adj-values logfile \
    loglevel log-timestamp-format syslog-ident syslog-facility ignore-warnings server-cpulist bio-cpulist \
    bgsave-cpulist aof-rewrite-cpulist tls-ciphers tls-ciphersuites \
    tls-dh-params-file tls-client-cert-file tls-client-key-file tls-client-key-file-pass tls-key-file-pass \
    tls-ca-cert-dir tls-auth-clients-user enable-module-command enable-protected-configs \
    bind-source-addr rdma-bind locale-collate";

/// Settings that are refused, their harmless values, and what to do instead. Those with a harmless value may have it,
/// or be empty.
#[rustfmt::skip]
const REFUSED: [(&str, &[&str], &str); 15] = [
    ("replicaof", &["no one"], "a node cannot be a replica of Redis: use join for a cluster, or marline import --follow"),
    ("rename-command", &[], "commands cannot be renamed or removed: deny them with ACL rules, such as -flushall"),
    ("loadmodule", &[], "no modules can be loaded; JSON, search and the probabilistic types are built in"),
    ("sentinel", &[], "this is the configuration of a Sentinel: the nodes of a cluster elect their leader themselves"),
    ("tls-key-file-pass", &[""], "encrypted keys are not supported: decrypt the key with openssl pkey"),
    ("tls-ca-cert-dir", &[""], "put the certificates of the authorities into one file, and name it in tls-ca"),
    ("tls-auth-clients-user", &["off"], "a certificate names no user: clients authenticate with a password or a token"),
    ("tls-ciphers", &[""], FIXED_CIPHERS),
    ("tls-ciphersuites", &[""], FIXED_CIPHERS),
    ("bind-source-addr", &[""], FIXED_ROUTES),
    ("socket-mark-id", &["0"], FIXED_ROUTES),
    ("hide-user-data-from-log", &["no"], "the log names keys, channels and users: restrict who reads it, or lower its level with MARLINE_LOG"),
    ("import-mode", &["no"], "keys always expire and are evicted: marline import --follow postpones their expiry itself"),
    ("locale-collate", &["C", "POSIX", "C.UTF-8", "C.utf8"], "SORT with ALPHA and scripts compare the bytes of strings, as in the locale C"),
    ("replica-serve-stale-data", &["yes"], "a follower that is cut off answers reads after READONLY: deny that command with the ACL rule -readonly"),
];
const FIXED_CIPHERS: &str =
    "the ciphers are fixed: those with forward secrecy and authenticated encryption";
const FIXED_ROUTES: &str =
    "outgoing connections get the address and the route that the system chooses: set them there";

/// Settings that are options under another name.
pub const SYNONYMS: [(&str, &str); 4] = [
    ("unixsocketgroup", "unix-socket-group"),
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
    /// The options that change, and their values.
    pub(super) options: Vec<(&'static str, String)>,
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
    /// Whether new users begin with all channels: `acl-pubsub-default`.
    pub has_all_channels: bool,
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
pub fn current_name(name: &str) -> String {
    let name = renamed::option(name).unwrap_or(name);
    let name = name.to_ascii_lowercase().replace("slave", "replica");
    match name.ends_with("_cpulist") {
        true => name.replace('_', "-"),
        false => name,
    }
}

/// The option for a file of TLS that a name stands for in `CONFIG`: its own, or that of Redis.
pub fn tls_file_option(name: &str) -> Option<&'static str> {
    const NAMES: [[&str; 2]; 3] = [
        ["tls-cert", "tls-cert-file"],
        ["tls-key", "tls-key-file"],
        ["tls-ca", "tls-ca-cert-file"],
    ];
    let is_named = |names: &&[&str; 2]| names.iter().any(|it| it.eq_ignore_ascii_case(name));
    NAMES.iter().find(is_named).map(|names| names[0])
}

/// Whether `CONFIG SET` knows this setting of Redis.
pub fn is_setting(name: &str) -> bool {
    translate(&current_name(name), "").is_some()
}

/// The options that a name stands for: its own, or those that this value of a setting of Redis changes.
pub fn options_of(name: &str, value: &str) -> Vec<&'static str> {
    match translate(&current_name(name), value) {
        Some(Ok(effect)) if !effect.options.is_empty() => {
            effect.options.iter().map(|(option, _)| *option).collect()
        }
        _ => Vec::from_iter(table::find(name).map(|(_, setting)| setting.name)),
    }
}

/// Whether a setting without effect has its value in the table of options.
pub(super) fn is_reported(name: &str) -> bool {
    REPORTED.split_whitespace().any(|it| it == name)
}

/// The effect of a setting with its [current name](current_name), or why it is refused; `None` for other names.
pub(super) fn translate(name: &str, value: &str) -> Option<Result<Effect, String>> {
    if table::find(name).is_some_and(|(_, setting)| setting.mutability != Mutability::Fixed) {
        return None;
    }
    if let Some((_, harmless, reason)) = REFUSED.iter().find(|it| it.0 == name) {
        let is_harmless = |it: &&str| value.is_empty() || it.eq_ignore_ascii_case(value);
        if !harmless.iter().any(is_harmless) {
            return Some(Err((*reason).to_owned()));
        }
    }
    if let Some(fixed) =
        unused::of_filters().find(|it| it.name == name && !it.is_default_number(value))
    {
        return Some(Err(fixed.reason.to_owned()));
    }
    let set = |option, value: &str| Effect {
        options: vec![(option, value.to_owned())],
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
        _ => without_effect(name, value).map(Ok),
    }
}

fn without_effect(name: &str, value: &str) -> Option<Effect> {
    let setting = unused::find(name)?;
    let level = if is_default(name, value) {
        Info
    } else {
        setting.level
    };
    Some(Effect {
        options: Vec::new(),
        note: Some((level, format!("no effect: {}", setting.reason))),
    })
}

/// Whether a setting without effect has its default in Redis.
pub(super) fn is_default(name: &str, value: &str) -> bool {
    unused::find(name).is_some_and(|it| it.default == normal_form(name, value))
}

/// A value as `CONFIG GET` returns it.
pub(super) fn normal_form(name: &str, value: &str) -> String {
    match parse_bytes(value) {
        _ if unused::is_secret(name) => String::new(),
        _ if is_text(name) => value.to_owned(),
        Some(bytes) => bytes.to_string(),
        None => value.to_ascii_lowercase(),
    }
}

/// The limits of all classes of clients after a valid change of some.
pub(super) fn with_output_limits(before: &str, change: &str) -> String {
    let mut words: Vec<String> = before.split(' ').map(str::to_owned).collect();
    let change = change.to_ascii_lowercase().replace("replica", "slave");
    for group in change.split_whitespace().collect::<Vec<_>>().chunks(4) {
        let class = words.chunks_mut(4).find(|it| it[0] == group[0]);
        for (word, value) in class.into_iter().flatten().zip(group).skip(1) {
            *word = parse_bytes(value).unwrap_or_default().to_string();
        }
    }
    words.join(" ")
}

fn is_text(name: &str) -> bool {
    TEXTS.split_whitespace().any(|it| it == name)
}

/// Checks the value of a setting without effect, so that `CONFIG SET` reports a mistake as Redis does.
pub(super) fn check_unused(name: &str, value: &str) -> Result<(), String> {
    // A script would take the file for its backup after the next SAVE.
    if FILE_NAMES.contains(&name) && !value.is_empty() && !is_default(name, value) {
        return Err(
            "a node writes no such file: use marline backup, or marline export for a dump"
                .to_owned(),
        );
    }
    let is_checked = unused::find(name).is_some() && !is_reported(name) && !is_text(name);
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
    const PARTLY: &str = "only the hard limits of the classes normal and pubsub have an effect, as \
        client-output-limit and client-push-limit";
    let words: Vec<&str> = text.split_whitespace().collect();
    let (groups @ [_, ..], []) = words.as_chunks::<4>() else {
        return Err(INVALID.to_owned());
    };
    let mut note = None;
    let mut limits = BTreeMap::new();
    for [class, hard, soft, seconds] in groups {
        let (Some(hard), Some(soft), Ok(_)) =
            (parse_bytes(hard), parse_bytes(soft), seconds.parse::<u64>())
        else {
            return Err(INVALID.to_owned());
        };
        let bytes = match hard {
            0 => OUTPUT_BYTES_MAX,
            _ => hard.clamp(OUTPUT_BYTES_MIN, OUTPUT_BYTES_MAX),
        };
        match *class {
            "normal" if hard > 0 => _ = limits.insert("client-output-limit", bytes),
            "normal" => _ = limits.remove("client-output-limit"),
            "pubsub" => _ = limits.insert("client-push-limit", bytes),
            "replica" | "slave" => {}
            _ => return Err(INVALID.to_owned()),
        }
        if matches!(*class, "replica" | "slave") || hard == 0 || soft > 0 {
            note = Some((Info, PARTLY.to_owned()));
        }
    }
    let options = limits
        .into_iter()
        .map(|(option, bytes)| (option, bytes.to_string()));
    Ok(Effect {
        options: options.collect(),
        note,
    })
}

/// Why a node with these values of `data` and `sync` is less durable than a setting demands; `None` if it is not.
pub(super) fn shortfall(name: &str, value: &str, data: &str, sync: &str) -> Option<&'static str> {
    const IN_MEMORY: &str = "nothing is stored, because the node runs with data none";
    const LATER: &str = "writes are synced later, as the option sync specifies";
    match (name, value.to_ascii_lowercase().as_str()) {
        ("appendonly", "yes") if data == "none" => Some(IN_MEMORY),
        ("save", points) if data == "none" && !points.trim().is_empty() => Some(IN_MEMORY),
        ("shutdown-on-sigint" | "shutdown-on-sigterm", flags)
            if data == "none" && flags.split(' ').any(|flag| flag == "save") =>
        {
            Some(IN_MEMORY)
        }
        ("appendfsync", "always") if sync != "always" => Some(LATER),
        ("appendfsync", "everysec") if sync == "never" => Some(LATER),
        _ => None,
    }
}

/// Checks the settings that demand encrypted connections to other servers.
pub(super) fn check_tls(values: &Values) -> Result<(), (&'static str, String)> {
    const NO_CERTIFICATE: &str =
        "connections are encrypted only with a certificate: set tls-cert and tls-key";
    if !values.get("tls-cert").is_empty() {
        return Ok(());
    }
    if values.other("tls-replication") == Some("yes") {
        return Err(("tls-replication", NO_CERTIFICATE.to_owned()));
    }
    // As a shared setting it may be meant for other nodes. This one then refuses MIGRATE.
    if values.get("tls-cluster") == "yes" && !values.is_set_by_command("tls-cluster") {
        return Err(("tls-cluster", NO_CERTIFICATE.to_owned()));
    }
    Ok(())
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
