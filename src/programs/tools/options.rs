//! Command lines of the tools: arguments and environment to [`Options`].
//!
//! The options of `marline cli` end at the first word that is not an option. The rest belongs to the command, so that
//! `marline cli incrby k -5` needs no quotes. No option takes a secret, except as a part of a URL.

pub(super) mod backups;
pub(super) mod command;
pub(super) mod standby;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod texts;
pub(super) mod unflush;
mod url;
pub(crate) mod values;

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use getopts::{Fail, Matches};

use self::command::Once;
use self::values::{
    address, certificate, database, has_node, is_address, keyrings, parsed, port, reject, seconds,
};
use super::Tool;
use crate::client::identity::Expected;
use crate::config::table::secret_file;
use crate::wire::number::parse_u64;
use crate::wire::rdb::write::Dialect;

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 8001;
const DEFAULT_SCAN_COUNT: u64 = 1000;

/// Why a password cannot be an option.
const PUBLIC_PASSWORD: &str = "every user of this machine can read a password on the command line; use --askpass, \
    --password-file FILE or the variable MARLINE_PASSWORD_FILE";

/// The result of parsing a command line.
#[derive(Debug)]
pub(super) enum Parsed {
    /// Print this help text.
    Help(String),
    /// Run the tool.
    Run(Box<Options>),
}

/// The options of a tool.
#[derive(Debug)]
pub(super) struct Options {
    /// Host and port of each node; the first one that accepts the connection is used.
    pub(super) nodes: Vec<(String, u16)>,
    /// Path of the node's Unix socket, which replaces `nodes`.
    pub(super) socket: Option<PathBuf>,
    /// How long to wait until the node is ready.
    pub(super) wait: Option<Duration>,
    pub(super) user: Option<String>,
    pub(super) password_file: Option<PathBuf>,
    /// The password in a URL.
    pub(super) password: Option<Vec<u8>>,
    /// The password is read from the terminal.
    pub(super) asks_password: bool,
    /// Connections are encrypted, with the authorities in this file, or those of the system.
    pub(super) tls: Option<Option<PathBuf>>,
    /// The files with the client certificate and its key.
    pub(super) certificate: Option<(PathBuf, PathBuf)>,
    /// The database that a connection selects.
    pub(super) db: u8,
    pub(super) mode: Mode,
    /// Whether output is plain or formatted; `None`: plain unless stdout is a terminal.
    pub(super) raw: Option<bool>,
    /// Replies are requested as JSON.
    pub(super) json: bool,
    /// Timeout for connecting and for each reply; `None`: the default of each tool.
    pub(super) timeout: Option<Duration>,
    pub(super) cluster: Expected,
}

impl fmt::Display for Options {
    /// The addresses of the nodes, as typed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = &self.socket {
            return path.display().fmt(f);
        }
        for (at, (host, port)) in self.nodes.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            match host.contains(':') {
                true => write!(f, "{comma}[{host}]:{port}")?,
                false => write!(f, "{comma}{host}:{port}")?,
            }
        }
        Ok(())
    }
}

/// What to run.
#[derive(Debug)]
pub(super) enum Mode {
    /// One command from the arguments.
    Once(Once),
    /// stdin, unchanged and at full speed.
    Pipe,
    /// The shell, or the lines of stdin if that is not a terminal.
    Session,
    /// Import keys.
    Import(Import, Copying),
    /// Import from a running server.
    Migrate(Migration, Copying),
    /// Set the expiries that a killed import has left postponed.
    FinishImport,
    /// Export keys.
    Export(Export, Copying),
    /// Keep or promote a standby.
    Standby(standby::Standby),
    /// List the keys.
    Scan(Scan),
    /// Fetch backups.
    Backup(backups::Backups),
    /// Undo a flush.
    Unflush(unflush::Unflush),
    /// Rotate the encryption keys of all members.
    RotateKeys,
    /// Add a key to this keyring.
    AddKey(PathBuf),
    /// Print the state of the cluster.
    Cluster(Cluster),
    /// Remove the node from its cluster, and wait for this time; `None`: until it has left.
    Leave(Option<Duration>),
    /// Spread or gather a prefix.
    Move(Move),
    /// Print the largest prefixes.
    Prefixes,
    /// Report the weaknesses of the node.
    Doctor,
}

/// Which keys to spread or gather.
#[derive(Debug)]
pub(super) struct Move {
    pub(super) prefix: String,
    pub(super) is_forced: bool,
    /// How long to wait; `None`: until the keys have moved.
    pub(super) wait: Option<Duration>,
}

/// How to print the state of the cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cluster {
    pub(super) json: bool,
    /// Time between two reports; `None`: print one.
    pub(super) interval: Option<Duration>,
    /// How long to wait until one more node may be stopped.
    pub(super) wait: Option<Duration>,
}

/// Which keys to list, and how.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) pattern: Option<String>,
    /// Keys to examine in each step, and the time between two steps.
    pub(super) count: u64,
    pub(super) interval: Duration,
}

/// How keys are copied into a server.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Copying {
    /// Later writes of the source are copied, too.
    pub(super) follow: bool,
    /// Both sides are compared at the end.
    pub(super) verify: bool,
    /// Other keys of the target are deleted.
    pub(super) replace: bool,
    /// Existing keys are not overwritten.
    pub(super) keep_existing: bool,
    /// The copy fails at an existing key or function library that has another value.
    pub(super) refuses_conflicts: bool,
    /// The checks against a wrong address are skipped.
    pub(super) force: bool,
    /// Keys that the target loses, indexes that it lacks, and a failover of Redis, cause only a warning.
    pub(super) allows_loss: bool,
    /// Existing keys are named, and streams that have never had an entry do not count as existing.
    pub(super) undoes_flush: bool,
}

/// The files to read keys from.
#[derive(Debug)]
pub(super) struct Import {
    /// A Redis dump, a backup, or a data directory.
    pub(super) path: PathBuf,
    /// Keyring files.
    pub(super) keyrings: Vec<PathBuf>,
    /// The directory or the base of an append-only file may lack the latest writes, and the directory shards.
    pub(super) is_incomplete: bool,
    /// Users and settings are imported even if the target has keys.
    pub(super) has_catalog: bool,
    /// The reports of a recovery in place, if only the keys that it has lost are imported.
    pub(super) reports: Option<PathBuf>,
}

/// Which running server to import from.
#[derive(Debug)]
pub(super) struct Migration {
    /// How to connect to the source.
    pub(super) source: Box<Options>,
    /// The import fails unless the source is in a Redis Cluster.
    pub(super) requires_cluster: bool,
}

/// What to export, and where to.
#[derive(Debug)]
pub(super) struct Export {
    /// The source, unless it is the running node.
    pub(super) stored: Option<Import>,
    /// Keyring files for the backup of a running node.
    pub(super) keyrings: Vec<PathBuf>,
    pub(super) destination: Destination,
}

/// Where an export goes.
#[derive(Debug)]
pub(super) enum Destination {
    /// An RDB file, and its dialect.
    File(PathBuf, Dialect),
    Server(Box<Options>),
}

/// Parses the arguments after the name of the tool. `environment` returns the value of a variable.
///
/// # Errors
/// The reason, for the user.
pub(super) fn parse(
    tool: Tool,
    args: &[String],
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Parsed, String> {
    let grammar = table::of_client(&tool.to_string());
    let matches = grammar.parse(args).map_err(|error| match &error {
        Fail::UnrecognizedOption(name) if secret_file(name).is_some() => {
            format!("{name}: {PUBLIC_PASSWORD}")
        }
        error => error.to_string(),
    })?;
    if matches.opt_present("help") {
        let (usage, notes) = texts::help(tool);
        return Ok(Parsed::Help(grammar.usage(usage) + notes));
    }
    let (node, mode) = match (tool, matches.free.as_slice()) {
        (Tool::Cli, _) => (None, cli_mode(&matches)?),
        (Tool::Import, nodes @ ([] | [_])) if matches.opt_present("finish") => {
            let names = "follow verify replace overwrite no-overwrite lost-keys incomplete force allow-loss catalog \
                encryption-keys source-cluster source-password-file source-tls-ca source-tls-cert source-tls-key";
            reject(&matches, names, "has no effect with --finish")?;
            (nodes.first(), Mode::FinishImport)
        }
        (Tool::Import, _) if matches.opt_present("finish") => {
            return Err("--finish takes no SOURCE".to_owned());
        }
        (Tool::Import, [path]) => (None, import_mode(&matches, path)?),
        (Tool::Import, [node, path]) => (Some(node), import_mode(&matches, path)?),
        (Tool::Import, _) => return Err("expected arguments: [HOST:PORT] SOURCE".to_owned()),
        (Tool::Export, [to]) => (None, export_mode(&matches, None, to)?),
        (Tool::Export, [node, to]) if is_address(node) => {
            (Some(node), export_mode(&matches, None, to)?)
        }
        (Tool::Export, [path, to]) => (None, export_mode(&matches, Some(path), to)?),
        (Tool::Export, _) => return Err("expected arguments: [SOURCE] DESTINATION".to_owned()),
        (Tool::Standby, _) => {
            let (node, request) = standby::parse(&matches)?;
            (node, Mode::Standby(request))
        }
        (Tool::Backup, [file]) => (None, backup_mode(&matches, file)?),
        (Tool::Backup, [node, file]) => (Some(node), backup_mode(&matches, file)?),
        (Tool::Backup, _) => return Err("expected arguments: [HOST:PORT] FILE".to_owned()),
        (Tool::Keys, [verb]) if verb == "rotate" => (None, Mode::RotateKeys),
        (Tool::Keys, [verb, node]) if verb == "rotate" => (Some(node), Mode::RotateKeys),
        (Tool::Keys, [verb, file]) if verb == "add" && args.len() == 2 && file != "-" => {
            (None, Mode::AddKey(file.into()))
        }
        (Tool::Keys, _) => {
            return Err("expected: rotate [options] [HOST:PORT], or add FILE".to_owned());
        }
        (Tool::Leave, []) => (None, Mode::Leave(seconds(&matches, "wait")?)),
        (Tool::Leave, [node]) => (Some(node), Mode::Leave(seconds(&matches, "wait")?)),
        (Tool::Spread | Tool::Gather, _) => move_mode(tool, &matches)?,
        (Tool::Doctor, nodes @ ([] | [_])) => (nodes.first(), Mode::Doctor),
        (Tool::Unflush, nodes @ ([] | [_])) => {
            (nodes.first(), Mode::Unflush(unflush::parse(&matches)?))
        }
        (Tool::Leave | Tool::Doctor | Tool::Unflush, _) => {
            return Err("expected at most one argument: HOST:PORT".to_owned());
        }
    };
    let mut options = connection_options(&matches, environment, mode)?;
    if let Some(node) = node {
        if has_node(&matches) {
            return Err("HOST:PORT cannot be combined with -h or -p".to_owned());
        }
        options.nodes = vec![address(node)?];
    }
    if tool == Tool::Leave && options.nodes.len() > 1 {
        return Err("-h: name the one node that leaves".to_owned());
    }
    if tool == Tool::Cli {
        options.socket = matches.opt_str("s").map(PathBuf::from);
        if options.socket.is_some() && has_node(&matches) {
            return Err("-s cannot be combined with -h or -p".to_owned());
        }
        output_options(&matches, &mut options)?;
        redis_cli_options(&matches, &mut options)?;
    }
    Ok(Parsed::Run(Box::new(options)))
}

fn copying(matches: &Matches) -> Result<Copying, String> {
    let is_import = matches.opt_defined("no-overwrite");
    let keep_existing = is_import && matches.opt_present("no-overwrite");
    let existing_options = ["overwrite", "no-overwrite", "replace", "lost-keys"];
    let refuses_conflicts = is_import && !existing_options.iter().any(|it| matches.opt_present(it));
    if keep_existing {
        reject(
            matches,
            "follow overwrite replace",
            "changes existing keys: it cannot be combined with --no-overwrite",
        )?;
        reject(
            matches,
            "verify",
            "would report the keys that --no-overwrite keeps",
        )?;
    }
    Ok(Copying {
        follow: matches.opt_present("follow"),
        verify: matches.opt_present("verify"),
        replace: matches.opt_present("replace"),
        keep_existing,
        refuses_conflicts,
        force: matches.opt_present("force"),
        allows_loss: matches.opt_present("allow-loss"),
        undoes_flush: false,
    })
}

fn stored(matches: &Matches, path: &str) -> Import {
    let reports = matches
        .opt_defined("lost-keys")
        .then(|| matches.opt_str("lost-keys"));
    Import {
        reports: reports.flatten().map(PathBuf::from),
        is_incomplete: matches.opt_present("incomplete"),
        has_catalog: matches.opt_defined("catalog") && matches.opt_present("catalog"),
        path: PathBuf::from(path),
        keyrings: keyrings(matches),
    }
}

fn backup_mode(matches: &Matches, path: &str) -> Result<Mode, String> {
    if path == "-" {
        reject(matches, "every keep", "requires a directory, not stdout")?;
    }
    if matches.opt_present("askpass") {
        reject(
            matches,
            "every keep",
            "cannot be combined with --askpass: use --password-file FILE",
        )?;
    }
    backups::parse(matches, path, keyrings(matches)).map(Mode::Backup)
}

/// The address and the mode. A single argument like `user:1` is an address, unless an option names the node.
fn move_mode(tool: Tool, matches: &Matches) -> Result<(Option<&String>, Mode), String> {
    let (node, prefix) = match matches.free.as_slice() {
        [node] if !has_node(matches) && address(node).is_ok() => (Some(node), None),
        [node, prefix] => (Some(node), Some(prefix)),
        [] | [_] => (None, matches.free.first()),
        _ => return Err("expected arguments: [HOST:PORT] PREFIX".to_owned()),
    };
    let mode = match prefix {
        Some(prefix) => Mode::Move(Move {
            prefix: prefix.clone(),
            is_forced: matches.opt_present("force"),
            wait: seconds(matches, "wait")?,
        }),
        None if tool == Tool::Gather => return Err("expected a PREFIX".to_owned()),
        None => reject(matches, "force wait", "requires a PREFIX").map(|()| Mode::Prefixes)?,
    };
    Ok((node, mode))
}

fn import_mode(matches: &Matches, path: &str) -> Result<Mode, String> {
    if !url::is_server(path) {
        let names = "follow source-cluster source-password-file source-tls-ca source-tls-cert source-tls-key";
        reject(
            matches,
            names,
            "requires a running server as the source: redis://HOST:PORT",
        )?;
        if matches.opt_present("lost-keys") {
            reject(
                matches,
                "replace",
                "deletes all keys: it cannot be combined with --lost-keys",
            )?;
        }
        return Ok(Mode::Import(stored(matches, path), copying(matches)?));
    }
    reject(
        matches,
        "encryption-keys incomplete catalog lost-keys",
        "has no effect on a running server",
    )?;
    let migration = Migration {
        source: server(matches, path, "source")?,
        requires_cluster: matches.opt_present("source-cluster"),
    };
    match migration.source.nodes.len() {
        1 => Ok(Mode::Migrate(migration, copying(matches)?)),
        _ => Err("name one server as the source".to_owned()),
    }
}

fn export_mode(matches: &Matches, path: Option<&String>, to: &str) -> Result<Mode, String> {
    match path {
        Some(path) if url::is_server(path) => {
            return Err("write the source as HOST:PORT".to_owned());
        }
        Some(_) => {
            let names = "follow h p user password-file askpass tls tls-ca tls-cert tls-key";
            reject(matches, names, "requires a running node as the source")?;
        }
        None => reject(
            matches,
            "incomplete",
            "requires a file or a data directory as the source",
        )?,
    }
    let destination = if url::is_server(to) {
        reject(matches, "format", "has no effect on a running server")?;
        if path.is_none() {
            reject(
                matches,
                "encryption-keys",
                "has no effect between running servers",
            )?;
        }
        Destination::Server(server(matches, to, "target")?)
    } else {
        let names = "follow verify replace force target-password-file target-tls-ca target-tls-cert \
            target-tls-key";
        reject(
            matches,
            names,
            "requires a running server as the destination: redis://HOST:PORT",
        )?;
        let dialect = match matches.opt_str("format").as_deref() {
            None | Some("redis") => Dialect::Redis,
            Some("redis7") => Dialect::Redis7,
            Some("valkey") => Dialect::Valkey,
            Some(other) => {
                return Err(format!(
                    "--format: '{other}' is not redis, redis7 or valkey"
                ));
            }
        };
        Destination::File(PathBuf::from(to), dialect)
    };
    let export = Export {
        stored: path.map(|path| stored(matches, path)),
        keyrings: keyrings(matches),
        destination,
    };
    Ok(Mode::Export(export, copying(matches)?))
}

/// The other server of an import or export, from its URL and the options that begin with its `role`.
fn server(matches: &Matches, url: &str, role: &str) -> Result<Box<Options>, String> {
    let url = url::parse(url)?;
    if !url.path.is_empty() {
        return Err(format!(
            "all databases of the server are copied: leave out /{}",
            url.path
        ));
    }
    let value = |name: &str| matches.opt_str(&format!("{role}-{name}"));
    let (password_file, authorities) = (value("password-file"), value("tls-ca").map(PathBuf::from));
    if password_file.is_some() && url.password.is_some() {
        return Err(format!(
            "the address of the {role} and --{role}-password-file both have a password"
        ));
    }
    if url.user.is_some() && password_file.is_none() && url.password.is_none() {
        return Err(format!("a user name requires --{role}-password-file FILE"));
    }
    let certificate = certificate(
        &format!("{role}-tls"),
        [value("tls-cert"), value("tls-key")],
    )?;
    Ok(Box::new(Options {
        nodes: url
            .nodes
            .iter()
            .map(|node| address(node))
            .collect::<Result<_, _>>()?,
        socket: None,
        wait: None,
        user: url.user,
        password_file: password_file.map(PathBuf::from),
        password: url.password,
        asks_password: false,
        tls: (url.is_encrypted || authorities.is_some() || certificate.is_some())
            .then_some(authorities),
        certificate,
        db: 0,
        mode: Mode::Session,
        raw: None,
        json: false,
        timeout: seconds(matches, "timeout")?,
        cluster: Expected::Undecided,
    }))
}

/// The options that all tools have, from arguments and environment.
pub(super) fn connection_options(
    matches: &Matches,
    environment: impl Fn(&str) -> Option<String>,
    mode: Mode,
) -> Result<Options, String> {
    let value = |option: &str, variable: &str| {
        // `recover` finds the nodes in its cluster map.
        let given = matches
            .opt_defined(option)
            .then(|| matches.opt_str(option))?;
        given.or_else(|| environment(variable).filter(|value| !value.is_empty()))
    };
    let hosts = value("h", "MARLINE_HOST").unwrap_or_else(|| DEFAULT_HOST.to_owned());
    let port = value("p", "MARLINE_PORT").map_or(Ok(DEFAULT_PORT), |text| port(&text))?;
    let node = |host: &str| match host.contains(':') && host.parse::<Ipv6Addr>().is_err() {
        true => address(host),
        false if host.is_empty() => Err("-h: a host is empty".to_owned()),
        false => Ok((host.to_owned(), port)),
    };
    let authorities = value("tls-ca", "MARLINE_TLS_CA").map(PathBuf::from);
    let is_encrypted = authorities.is_some() || matches.opt_present("tls");
    let files = [
        value("tls-cert", "MARLINE_TLS_CLIENT_CERT"),
        value("tls-key", "MARLINE_TLS_CLIENT_KEY"),
    ];
    let certificate = certificate("tls", files)?;
    let mut options = Options {
        nodes: hosts.split(',').map(node).collect::<Result<_, _>>()?,
        socket: None,
        wait: None,
        user: matches.opt_str("user"),
        password_file: value("password-file", "MARLINE_PASSWORD_FILE").map(PathBuf::from),
        password: None,
        asks_password: matches.opt_present("askpass"),
        tls: (is_encrypted || certificate.is_some()).then_some(authorities),
        certificate,
        db: 0,
        mode,
        raw: None,
        json: false,
        timeout: seconds(matches, "timeout")?,
        cluster: table::cluster(matches)?,
    };
    // The variable belongs to a password. Without one, the tool does not log in.
    if options.password_file.is_some() || options.asks_password {
        options.user = value("user", "MARLINE_USER");
    }
    require_password(&options)?;
    Ok(options)
}

fn require_password(options: &Options) -> Result<(), String> {
    let has_password =
        options.password_file.is_some() || options.password.is_some() || options.asks_password;
    match options.user.is_some() && !has_password {
        true => {
            Err("--user requires --askpass, --password-file or MARLINE_PASSWORD_FILE".to_owned())
        }
        false => Ok(()),
    }
}

/// Sets `-u` and `-n`.
fn redis_cli_options(matches: &Matches, options: &mut Options) -> Result<(), String> {
    let mut db = matches.opt_str("n");
    if let Some(text) = matches.opt_str("u") {
        reject(matches, "h p s", "cannot be combined with -u")?;
        let url = url::parse(&text)?;
        if url.password.is_some() {
            reject(
                matches,
                "askpass password-file",
                "cannot be combined with a password in -u",
            )?;
            (options.user, options.password_file) = (None, None);
        }
        options.nodes = url
            .nodes
            .iter()
            .map(|node| address(node))
            .collect::<Result<_, _>>()?;
        options.tls = options.tls.take().or(url.is_encrypted.then_some(None));
        options.user = matches.opt_str("user").or(url.user).or(options.user.take());
        options.password = url.password;
        db = db.or(Some(url.path.to_owned()).filter(|path| !path.is_empty()));
        require_password(options)?;
    }
    if let Some(text) = db {
        options.db = database(&text)?;
    }
    Ok(())
}

/// Sets the output options of `marline cli`.
fn output_options(matches: &Matches, options: &mut Options) -> Result<(), String> {
    let (raw, no_raw) = (matches.opt_present("raw"), matches.opt_present("no-raw"));
    let json = matches.opt_present("json");
    if no_raw && (raw || json) {
        return Err("--no-raw cannot be combined with --raw or --json".to_owned());
    }
    options.raw = (raw || no_raw).then_some(raw);
    match options.mode {
        Mode::Pipe if json => {
            Err("--json has no effect with --pipe, which prints no replies".to_owned())
        }
        Mode::Scan(_) if json => Err("--json cannot be combined with --scan".to_owned()),
        // The tool itself creates the JSON, from replies in RESP.
        Mode::Cluster(_) => Ok(()),
        _ => {
            options.json = json;
            options.wait = seconds(matches, "wait")?;
            Ok(())
        }
    }
}

fn scan_mode(matches: &Matches) -> Result<Mode, String> {
    reject(
        matches,
        "pipe cluster x r",
        "cannot be combined with --scan",
    )?;
    if !matches.free.is_empty() {
        return Err("--scan takes no command; --pattern GLOB selects keys".to_owned());
    }
    let count = parsed(matches, "count", "a positive number", |text| {
        parse_u64(text.as_bytes()).filter(|&count| count > 0)
    })?;
    Ok(Mode::Scan(Scan {
        pattern: matches.opt_str("pattern"),
        count: count.unwrap_or(DEFAULT_SCAN_COUNT),
        interval: seconds(matches, "i")?.unwrap_or_default(),
    }))
}

fn cli_mode(matches: &Matches) -> Result<Mode, String> {
    if matches.opt_present("scan") {
        return scan_mode(matches);
    }
    reject(matches, "pattern count", "requires --scan")?;
    let args = &matches.free;
    let pipe = matches.opt_present("pipe");
    if matches.opt_present("cluster") {
        if !args.is_empty() || ["pipe", "x", "r"].iter().any(|it| matches.opt_present(it)) {
            return Err("--cluster cannot be combined with a command, --pipe, -x or -r".to_owned());
        }
        reject(matches, "n", "has no effect with --cluster")?;
        let (json, interval) = (matches.opt_present("json"), seconds(matches, "i")?);
        let wait = seconds(matches, "wait")?;
        return Ok(Mode::Cluster(Cluster {
            json,
            interval,
            wait,
        }));
    }
    if args.is_empty() || pipe {
        reject(matches, "x r i", "requires a command")?;
        if !args.is_empty() {
            return Err("--pipe reads commands from stdin, not from the arguments".to_owned());
        }
        return Ok(if pipe { Mode::Pipe } else { Mode::Session });
    }
    command::parse(matches, seconds(matches, "i")?.unwrap_or_default()).map(Mode::Once)
}
