//! The lines of a `redis.conf` whose meaning depends on other lines, or whose syntax differs from that of an option:
//! the working directory, the addresses, TLS and users. They are rewritten as options of a node.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use log::Level::{Info, Warn};

use super::file::{BadLine, Line};
use super::notes::Notes;
use super::redis::{self, ConfigUsers};
use super::{table, unused};

/// The highest `tcp-backlog`. As in Redis, a higher one is reduced to what is possible.
const BACKLOG_MAX: u64 = 65_535;

/// Settings with a path that is relative to `dir`, and their options.
const PATHS: [(&str, &str); 5] = [
    ("unixsocket", "unix-socket"),
    ("aclfile", "users"),
    ("tls-cert-file", "tls-cert"),
    ("tls-key-file", "tls-key"),
    ("tls-ca-cert-file", "tls-ca"),
];

/// The settings of Redis that are rewritten here, besides [`PATHS`].
const REWRITTEN: [&str; 4] = ["dir", "requirepass", "user", "tls-port"];

/// Where the Redis of a configuration file keeps its data.
#[derive(Debug, Clone)]
pub struct RedisFiles {
    /// The configuration file.
    pub config: String,
    /// `dir`, from the working directory and from that of the file: Redis may have been started in either.
    pub directories: [PathBuf; 2],
    /// `dbfilename`.
    pub dump: String,
    /// `appenddirname` and `appendfilename`; the second one is the whole append-only file before Redis 7.0.
    pub append_only: [String; 2],
    /// `appendonly`: whether Redis loads the append-only files instead of the dump.
    pub is_append_only: bool,
    /// The port of Redis.
    pub port: u16,
}

impl RedisFiles {
    /// The files that the lines of the file `path` name.
    pub(super) fn of(path: &str, lines: &[Line]) -> RedisFiles {
        const DEFAULT_PORT: u16 = 6379;
        let value = |name: &str| match given(lines, name) {
            Some(line) => line.value,
            None => unused::find(name).map_or("", |it| it.default).to_owned(),
        };
        let dir = Path::new(".").join(value("dir"));
        let beside = Path::new(path).with_file_name("").join(&dir);
        RedisFiles {
            config: path.to_owned(),
            directories: [dir, beside],
            dump: value("dbfilename"),
            append_only: [value("appenddirname"), value("appendfilename")],
            is_append_only: value("appendonly").eq_ignore_ascii_case("yes"),
            port: value("port").parse().unwrap_or(DEFAULT_PORT),
        }
    }
}

/// Whether the file `path` was written for Redis or Valkey, by its name or by a setting that is no option of a node.
pub(super) fn is_of_redis(path: &str, lines: &[Line]) -> bool {
    let is_own_setting = |name: &str| {
        redis::is_setting(name) || REWRITTEN.contains(&name) || PATHS.iter().any(|it| it.0 == name)
    };
    let file_name = Path::new(path).file_name().unwrap_or_default();
    let has_their_name = file_name == "redis.conf" || file_name == "valkey.conf";
    has_their_name || lines.iter().any(|line| is_own_setting(&line.name))
}

/// Whether a value of `bind` is a loopback address.
pub(super) fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns the lines without those that define users, and these users.
pub(super) fn rewrite(
    mut lines: Vec<Line>,
    notes: &mut Notes,
) -> Result<(Vec<Line>, ConfigUsers), BadLine> {
    let users = take_users(&mut lines)?;
    report_defaults(&lines, notes);
    choose_port(&mut lines, notes)?;
    apply_directory(&mut lines, notes);
    let mut points = String::new();
    for line in &mut lines {
        match line.name.as_str() {
            "bind" => choose_address(line, notes),
            // Each line adds to the earlier ones.
            "save" if !line.value.is_empty() => {
                points = format!("{points} {}", line.value);
                points.trim_start().clone_into(&mut line.value);
            }
            "save" => points.clear(),
            "tcp-backlog" if line.value.parse().is_ok_and(|it: u64| it > BACKLOG_MAX) => {
                line.value = BACKLOG_MAX.to_string();
            }
            "log-format" if ["legacy", "logfmt"].contains(&line.value.as_str()) => {
                notes.add(&line.path, &line.name, Info, "the format is text");
                "text".clone_into(&mut line.value);
            }
            _ => {}
        }
    }
    undo_output_limits(&mut lines);
    Ok((lines, users))
}

/// The line that determines a setting.
fn last<'l>(lines: &'l [Line], name: &str) -> Option<&'l Line> {
    lines.iter().rfind(|line| line.name == name)
}

/// As [`last`], unless the value is empty.
fn given(lines: &[Line], name: &str) -> Option<Line> {
    last(lines, name).filter(|it| !it.value.is_empty()).cloned()
}

fn take_users(lines: &mut Vec<Line>) -> Result<ConfigUsers, BadLine> {
    let mut users = ConfigUsers::default();
    for line in lines.extract_if(.., |line| ["requirepass", "user"].contains(&&*line.name)) {
        let is_secret =
            |word: &String| word.starts_with('>') || line.name != "user" && !word.is_empty();
        if line.words.iter().any(is_secret) {
            users.secret_files.insert(line.path.clone().into());
        }
        let has_blank = |word: &String| word.starts_with(['>', '<']) && word.contains(' ');
        match (line.name.as_str(), &line.words[..]) {
            ("user", rules) if rules.iter().any(has_blank) => {
                return Err(
                    line.error("write a password with blanks as #, followed by its SHA-256")
                );
            }
            ("user", _) => {
                let place = format!("{}:{}", line.path, line.number);
                users.lines.push((place, format!("user {}", line.value)));
            }
            (_, [password]) => users.password = Some(password.clone()).filter(|it| !it.is_empty()),
            _ => return Err(line.error("expected one password; put it in quotes if it has blanks")),
        }
    }
    Ok(users)
}

/// Warns if a file of Redis relies on a default of Redis that a node does not have.
fn report_defaults(lines: &[Line], notes: &mut Notes) {
    let Some(line) = lines.iter().find(|line| redis::is_setting(&line.name)) else {
        return;
    };
    if last(lines, "port").or(last(lines, "tls-port")).is_none() {
        notes.add(
            &line.path,
            "port",
            Warn,
            "not set; its default is 8001, in Redis 6379",
        );
    }
    let has_tls_port = given(lines, "tls-port").is_some_and(|port| port.value != "0");
    if last(lines, "port").is_some_and(|port| port.value == "0") && !has_tls_port {
        let text = "0 selects a free port; unlike Redis, a node always listens on TCP";
        notes.add(&line.path, "port", Warn, text);
    }
    if last(lines, "bind").is_none() {
        let text = "not set; its default is 127.0.0.1, in Redis all addresses";
        notes.add(&line.path, "bind", Warn, text);
    }
}

/// A node has one port for commands. It is encrypted if the file has a certificate, unless `tls-port` is 0.
fn choose_port(lines: &mut Vec<Line>, notes: &mut Notes) -> Result<(), BadLine> {
    let (tls_port, certificate) = (given(lines, "tls-port"), given(lines, "tls-cert-file"));
    let port = given(lines, "port");
    let has_own_certificate = given(lines, "tls-cert").is_some();
    lines.retain(|line| line.name != "tls-port");
    let is_encrypted = tls_port.as_ref().is_none_or(|it| it.value != "0");
    match (tls_port, &certificate) {
        (Some(_), _) if !is_encrypted && !has_own_certificate => {
            // These concern connections to other servers, and are refused later if they demand TLS.
            let demands_tls = |line: &Line| {
                ["tls-replication", "tls-cluster"].contains(&&*line.name)
                    && line.value.eq_ignore_ascii_case("yes")
            };
            let has_no_effect =
                |line: &mut Line| line.name.starts_with("tls-") && !demands_tls(line);
            for line in lines.extract_if(.., has_no_effect) {
                notes.add(&line.path, &line.name, Info, "no effect: tls-port is 0");
            }
        }
        (Some(line), None) if !has_own_certificate => {
            return Err(line.error("tls-cert-file and tls-key-file are required as well"));
        }
        (Some(line), _) if is_encrypted => {
            if let Some(port) = port.filter(|port| port.value != "0") {
                let text = "no effect: a node has one port for commands, and with tls-port all clients need TLS";
                notes.add(&port.path, "port", Warn, text);
            }
            lines.push(line.with("port", &line.value));
        }
        (None, Some(line)) => {
            let text =
                "all clients need TLS, although there is no tls-port; tls-port 0 disables TLS";
            notes.add(&line.path, &line.name, Warn, text);
        }
        _ => {}
    }
    // Unlike a node, Redis demands client certificates by default.
    if let Some(line) = certificate.filter(|_| is_encrypted)
        && last(lines, "tls-auth-clients").is_none()
    {
        lines.push(line.with("tls-auth-clients", "yes"));
    }
    match (given(lines, "unixsocket"), last(lines, "port")) {
        (Some(_), Some(port)) if port.value == "0" => Err(port.error(
            "a node always listens on TCP, where the mode of unixsocket does not protect it; set a port and a password",
        )),
        _ => Ok(()),
    }
}

/// Puts the data directory into `dir`, and resolves the paths that Redis resolves there.
fn apply_directory(lines: &mut Vec<Line>, notes: &mut Notes) {
    let dir = given(lines, "dir");
    lines.retain(|line| line.name != "dir");
    let base = Path::new(dir.as_ref().map_or("", |line| &line.value));
    for line in lines.iter_mut() {
        if let Some((_, option)) = PATHS.iter().find(|(name, _)| *name == line.name) {
            let path = (!line.value.is_empty()).then(|| base.join(&line.value));
            *line = line.with(option, &path.unwrap_or_default().to_string_lossy());
        }
    }
    let Some(dir) = &dir else {
        return;
    };
    if last(lines, "data").is_some() {
        return notes.add(
            &dir.path,
            "dir",
            Info,
            "no effect: data names the directory",
        );
    }
    let data = base.join(table::DEFAULT_DATA);
    lines.push(dir.with("data", &data.to_string_lossy()));
}

/// A node listens on one address: the first one that other hosts can reach, or else the first one. An optional address
/// counts only if this host has it.
fn choose_address(line: &mut Line, notes: &mut Notes) {
    // A hyphen marks an optional address.
    let addresses = line.value.split_whitespace().map(|word| {
        let address = match word.trim_start_matches('-') {
            "*" => "0.0.0.0",
            "::*" => "::",
            address => address,
        };
        let is_missing = || {
            address
                .parse()
                .is_ok_and(|ip: IpAddr| UdpSocket::bind((ip, 0)).is_err())
        };
        (address, word.starts_with('-') && is_missing())
    });
    let addresses: Vec<(&str, bool)> = addresses.collect();
    let chosen = addresses
        .iter()
        .min_by_key(|(it, is_missing)| (*is_missing, is_local(it)));
    let Some(chosen) = chosen.map(|(it, _)| (*it).to_owned()) else {
        return;
    };
    if addresses.len() > 1 {
        let text = format!("a node listens on one address: {chosen}");
        notes.add(&line.path, "bind", Warn, &text);
    }
    line.value = chosen;
}

/// Removes the limits of the class `normal` from the lines of `client-output-buffer-limit` before one that disables it.
fn undo_output_limits(lines: &mut [Line]) {
    let disables = |line: &Line| redis::disables_output_limit(&line.name, &line.value);
    let end = lines.iter().rposition(disables).unwrap_or(0);
    for line in &mut lines[..end] {
        if line.name == redis::OUTPUT_LIMIT {
            line.value += " normal 0 0 0";
        }
    }
}
