//! The lines of a `redis.conf` whose meaning depends on other lines, or whose syntax differs from that of an option:
//! the working directory, the addresses, TLS and users. They are rewritten as options of a node.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use log::Level::{Info, Warn};

use super::file::{BadLine, Line};
use super::notes::Notes;
use super::redis::{self, ConfigUsers};
use super::table;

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
            for line in lines.extract_if(.., |line| line.name.starts_with("tls-")) {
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
    let files = [
        ("appenddirname", "appendonlydir"),
        ("appendfilename", "appendonly.aof"),
        ("dbfilename", "dump.rdb"),
    ];
    for (name, default) in files {
        let path = base.join(
            given(lines, name)
                .as_ref()
                .map_or(default, |line| &line.value),
        );
        if path.exists() && !data.exists() {
            let from = match name {
                "dbfilename" => "it, or a running Redis",
                _ => "a running Redis, or the file that its SAVE writes",
            };
            let text = format!(
                "{} is not loaded; marline import copies {from}",
                path.display()
            );
            notes.add(&dir.path, "dir", Warn, &text);
        }
    }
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
    let is_local =
        |it: &str| it == "localhost" || it.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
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

/// Removes the lines of `client-output-buffer-limit` before one that disables the limit of the class `normal`.
fn undo_output_limits(lines: &mut Vec<Line>) {
    let disables = |line: &Line| redis::disables_output_limit(&line.name, &line.value);
    let mut earlier = 0..lines.iter().rposition(disables).unwrap_or(0);
    lines.retain(|line| earlier.next().is_none() || line.name != redis::OUTPUT_LIMIT);
}
