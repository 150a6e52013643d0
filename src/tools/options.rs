//! Command lines of the tools: arguments and environment to [`Options`].
//!
//! The options of `marline cli` end at the first word that is not an option. The rest belongs to the command, so that
//! `marline cli incrby k -5` needs no quotes. No option takes a secret: a password is read from a file.

mod source;
mod texts;
mod tls;

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use getopts::{Fail, Matches, ParsingStyle};

use super::Tool;
use crate::config::renamed;
use crate::config::table;
use crate::wire::number::{parse_i64, parse_u64};

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 8001;
/// Longer intervals and timeouts, beyond a year, are probably typing errors.
const SECONDS_MAX: f64 = 366.0 * 86_400.0;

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
    /// The password is read from the terminal.
    pub(super) asks_password: bool,
    /// Connections are encrypted, with the authorities in this file, or those of the system.
    pub(super) tls: Option<Option<PathBuf>>,
    /// The files with the client certificate and its key.
    pub(super) certificate: Option<(PathBuf, PathBuf)>,
    pub(super) mode: Mode,
    /// Whether output is plain or formatted; `None`: plain unless stdout is a terminal.
    pub(super) raw: Option<bool>,
    /// Replies are requested as JSON.
    pub(super) json: bool,
    /// Timeout for connecting and for each reply; `None`: the default of each tool.
    pub(super) timeout: Option<Duration>,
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
    Import(Import),
    /// Import from a running server.
    Migrate(Migration),
    /// Fetch a backup to this file.
    Backup(PathBuf),
    /// Print the state of the cluster.
    Cluster(Cluster),
    /// Remove the node from its cluster, and wait for this time; `None`: until it has left.
    Leave(Option<Duration>),
    /// Report the weaknesses of the node.
    Doctor,
}

/// How to print the state of the cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cluster {
    pub(super) json: bool,
    /// Time between two reports; `None`: print one.
    pub(super) interval: Option<Duration>,
}

/// What to import, and how.
#[derive(Debug)]
pub(super) struct Import {
    /// A Redis dump, a backup, or a data directory.
    pub(super) path: PathBuf,
    /// Keyring files.
    pub(super) keyrings: Vec<PathBuf>,
    /// The directory may lack shards and the latest writes.
    pub(super) is_incomplete: bool,
    /// Existing keys are not overwritten.
    pub(super) keep_existing: bool,
}

/// Which running server to import from, and how.
#[derive(Debug)]
pub(super) struct Migration {
    /// How to connect to the source.
    pub(super) source: Box<Options>,
    /// The password in the address of the source.
    pub(super) password: Option<Vec<u8>>,
    /// The writes after the snapshot are imported, too.
    pub(super) follow: bool,
    /// Existing keys are not overwritten.
    pub(super) keep_existing: bool,
}

/// One command.
#[derive(Debug)]
pub(super) struct Once {
    pub(super) args: Vec<String>,
    /// stdin is the last argument.
    pub(super) stdin_last: bool,
    /// Number of runs; `None`: until interrupted.
    pub(super) times: Option<u64>,
    /// Time between two runs.
    pub(super) interval: Duration,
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
    let grammar = grammar(tool);
    let matches = renamed::parse_flags(&grammar, args).map_err(|error| match &error {
        Fail::UnrecognizedOption(name) if table::secret_file(name).is_some() => {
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
        (Tool::Import, [path]) => (None, import_mode(&matches, path)?),
        (Tool::Import, [node, path]) => (Some(node), import_mode(&matches, path)?),
        (Tool::Import, _) => return Err("expected arguments: [HOST:PORT] SOURCE".to_owned()),
        (Tool::Backup, [file]) => (None, Mode::Backup(PathBuf::from(file))),
        (Tool::Backup, [node, file]) => (Some(node), Mode::Backup(PathBuf::from(file))),
        (Tool::Backup, _) => return Err("expected arguments: [HOST:PORT] FILE".to_owned()),
        (Tool::Leave, []) => (None, Mode::Leave(seconds(&matches, "wait")?)),
        (Tool::Leave, [node]) => (Some(node), Mode::Leave(seconds(&matches, "wait")?)),
        (Tool::Doctor, []) => (None, Mode::Doctor),
        (Tool::Doctor, [node]) => (Some(node), Mode::Doctor),
        (Tool::Leave | Tool::Doctor, _) => {
            return Err("expected at most one argument: HOST:PORT".to_owned());
        }
    };
    let mut options = connection_options(&matches, environment, mode)?;
    if let Some(node) = node {
        if matches.opt_present("h") || matches.opt_present("p") {
            return Err("HOST:PORT cannot be combined with -h or -p".to_owned());
        }
        options.nodes = vec![address(node)?];
    }
    if tool == Tool::Leave && options.nodes.len() > 1 {
        return Err("-h: name the one node that leaves".to_owned());
    }
    if tool == Tool::Cli {
        options.socket = matches.opt_str("s").map(PathBuf::from);
        if options.socket.is_some() && (matches.opt_present("h") || matches.opt_present("p")) {
            return Err("-s cannot be combined with -h or -p".to_owned());
        }
        output_options(&matches, &mut options)?;
    }
    Ok(Parsed::Run(Box::new(options)))
}

fn import_mode(matches: &Matches, path: &str) -> Result<Mode, String> {
    let given = |names: &[&'static str]| {
        let given = names.iter().find(|name| matches.opt_present(name));
        given.copied()
    };
    if source::is_server(path) {
        return match given(&["encryption-keys", "incomplete"]) {
            Some(name) => Err(format!("--{name} has no effect on a running server")),
            None if matches.opt_present("follow") && matches.opt_present("no-overwrite") => Err(
                "--follow changes existing keys: it cannot be combined with --no-overwrite"
                    .to_owned(),
            ),
            None => source::migration(matches, path).map(Mode::Migrate),
        };
    }
    if let Some(name) = given(&source::OPTIONS) {
        return Err(format!(
            "--{name} requires a running server as the source: redis://HOST:PORT"
        ));
    }
    let keyrings = matches.opt_strs("encryption-keys");
    Ok(Mode::Import(Import {
        path: PathBuf::from(path),
        keyrings: keyrings.into_iter().map(PathBuf::from).collect(),
        is_incomplete: matches.opt_present("incomplete"),
        keep_existing: matches.opt_present("no-overwrite"),
    }))
}

/// Splits HOST:PORT; an IPv6 address is in brackets.
fn address(text: &str) -> Result<(String, u16), String> {
    let invalid = || format!("'{text}' is not HOST:PORT, for example 127.0.0.1:8001 or [::1]:8001");
    let (host, digits) = text.rsplit_once(':').ok_or_else(invalid)?;
    let inner = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host = inner.unwrap_or(host);
    if host.is_empty() || inner.is_none() && host.contains(':') {
        return Err(invalid());
    }
    Ok((host.to_owned(), port(digits)?))
}

/// The options that all tools have, from arguments and environment.
pub(super) fn connection_options(
    matches: &Matches,
    environment: impl Fn(&str) -> Option<String>,
    mode: Mode,
) -> Result<Options, String> {
    let value = |option: &str, variable: &str| {
        let given = matches.opt_str(option);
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
    let certificate = tls::certificate("tls", files)?;
    let options = Options {
        nodes: hosts.split(',').map(node).collect::<Result<_, _>>()?,
        socket: None,
        wait: None,
        user: matches.opt_str("user"),
        password_file: value("password-file", "MARLINE_PASSWORD_FILE").map(PathBuf::from),
        asks_password: matches.opt_present("askpass"),
        tls: (is_encrypted || certificate.is_some()).then_some(authorities),
        certificate,
        mode,
        raw: None,
        json: false,
        timeout: seconds(matches, "timeout")?,
    };
    match options.user.is_some() && options.password_file.is_none() && !options.asks_password {
        true => {
            Err("--user requires --askpass, --password-file or MARLINE_PASSWORD_FILE".to_owned())
        }
        false => Ok(options),
    }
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
        // The tool itself creates the JSON, from replies in RESP.
        Mode::Cluster(_) => {
            options.wait = seconds(matches, "wait")?;
            Ok(())
        }
        _ => {
            options.json = json;
            options.wait = seconds(matches, "wait")?;
            Ok(())
        }
    }
}

/// The options that all tools have.
pub(super) fn common_grammar() -> getopts::Options {
    let mut grammar = getopts::Options::new();
    grammar
        .optopt(
            "h",
            "host",
            "host of the node (default 127.0.0.1), or HOST:PORT,HOST:PORT to try several",
            "HOST",
        )
        .optopt("p", "port", "port of the node (default 8001)", "PORT")
        .optopt("", "user", "user name for authentication", "NAME")
        .optopt(
            "",
            "password-file",
            "file that contains the password",
            "FILE",
        )
        .optflag("", "askpass", "ask for the password on the terminal");
    tls::add_options(&mut grammar)
        .optopt(
            "",
            "timeout",
            "timeout for connecting and for each reply",
            "SECONDS",
        )
        .optflag("", "help", "print this help");
    grammar
}

fn grammar(tool: Tool) -> getopts::Options {
    let mut grammar = common_grammar();
    match tool {
        Tool::Cli => grammar
            .parsing_style(ParsingStyle::StopAtFirstFree)
            .optopt("s", "socket", "Unix socket of the node", "PATH")
            .optflag("", "pipe", "send stdin unchanged, and count the replies")
            .optflag("", "cluster", "print the state of the cluster")
            .optflag("", "json", "print each reply as a line of JSON")
            .optflag("", "raw", "plain output, also on a terminal")
            .optflag(
                "",
                "no-raw",
                "formatted output, also if stdout is not a terminal",
            )
            .optopt("", "wait", "wait until the node is ready", "SECONDS")
            .optflag("x", "", "read the last argument from stdin")
            .optopt(
                "r",
                "",
                "run the command N times (-1: until interrupted)",
                "N",
            )
            .optopt("i", "", "interval of -r and --cluster", "SECONDS"),
        Tool::Import => tls::add_source_options(&mut grammar)
            .optflag("", "no-overwrite", "keep the values of existing keys")
            .optflag(
                "",
                "follow",
                "also import the writes of a running server, until Ctrl-C",
            )
            .optopt(
                "",
                "source-password-file",
                "file that contains the password of a running server",
                "FILE",
            )
            .optmulti(
                "",
                "encryption-keys",
                "keyring of an encrypted source",
                "FILE",
            )
            .optflag(
                "",
                "incomplete",
                "import what one member of a lost cluster has",
            ),
        Tool::Backup | Tool::Doctor => &mut grammar,
        Tool::Leave => grammar.optopt(
            "",
            "wait",
            "maximum time to wait (default: until the node has left)",
            "SECONDS",
        ),
    };
    grammar
}

fn cli_mode(matches: &Matches) -> Result<Mode, String> {
    let mut args = matches.free.clone();
    let pipe = matches.opt_present("pipe");
    if matches.opt_present("cluster") {
        if !args.is_empty() || ["pipe", "x", "r"].iter().any(|it| matches.opt_present(it)) {
            return Err("--cluster cannot be combined with a command, --pipe, -x or -r".to_owned());
        }
        let (json, interval) = (matches.opt_present("json"), seconds(matches, "i")?);
        return Ok(Mode::Cluster(Cluster { json, interval }));
    }
    if args.is_empty() || pipe {
        let mut command_options = ["x", "r", "i"].into_iter();
        return match command_options.find(|name| matches.opt_present(name)) {
            Some(name) => Err(format!("-{name} requires a command")),
            None if !args.is_empty() => {
                Err("--pipe reads commands from stdin, not from the arguments".to_owned())
            }
            None if pipe => Ok(Mode::Pipe),
            None => Ok(Mode::Session),
        };
    }
    let mut stdin_last = matches.opt_present("x");
    if args.len() > 1 && args.last().is_some_and(|last| last == "-") {
        args.pop();
        stdin_last = true;
    }
    if has_password(&args) {
        return Err(format!(
            "{}: every user of this machine can read a password on the command line; send the command through stdin: \
             marline cli < FILE",
            args[0]
        ));
    }
    let times = match matches.opt_str("r") {
        None => Some(1),
        Some(text) => match parse_i64(text.as_bytes()) {
            Some(-1) => None,
            Some(times) if times > 0 => Some(times.unsigned_abs()),
            _ => return Err(format!("-r: '{text}' is not a positive number or -1")),
        },
    };
    Ok(Mode::Once(Once {
        args,
        stdin_last,
        times,
        interval: seconds(matches, "i")?.unwrap_or_default(),
    }))
}

/// Whether a command contains a password.
fn has_password(args: &[String]) -> bool {
    let is = |at: usize, word: &str| args.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word));
    match () {
        () if is(0, "auth") => args.len() > 1,
        () if is(0, "acl") && is(1, "setuser") => {
            args.iter().any(|rule| rule.starts_with(['>', '<']))
        }
        () => is(0, "hello") && (1..args.len()).any(|at| is(at, "auth")),
    }
}

fn port(text: &str) -> Result<u16, String> {
    parse_u64(text.as_bytes())
        .and_then(|port| u16::try_from(port).ok())
        .filter(|&port| port != 0)
        .ok_or_else(|| format!("'{text}' is not a port: use a number from 1 to 65535"))
}

fn seconds(matches: &Matches, name: &str) -> Result<Option<Duration>, String> {
    let Some(text) = matches.opt_str(name) else {
        return Ok(None);
    };
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= SECONDS_MAX => {
            Ok(Some(Duration::from_secs_f64(seconds)))
        }
        _ => Err(format!("'{text}' is not a positive number of seconds")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(tool: Tool, line: &str, variables: &[(&str, &str)]) -> Result<Parsed, String> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(tool, &args, |name| {
            let found = variables.iter().find(|(known, _)| *known == name)?;
            Some(found.1.to_owned())
        })
    }

    fn options(tool: Tool, line: &str, variables: &[(&str, &str)]) -> Options {
        match parsed(tool, line, variables) {
            Ok(Parsed::Run(options)) => *options,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn arguments_override_the_environment() {
        let variables = [("MARLINE_HOST", "db"), ("MARLINE_PORT", "9000")];
        let both = options(Tool::Cli, "", &variables);
        assert_eq!(both.to_string(), "db:9000");
        let given = options(Tool::Cli, "-h ::1 -p 7000", &variables);
        assert_eq!(given.to_string(), "[::1]:7000");
        let several = options(Tool::Cli, "-h a:1,b,[::1]:2 --wait 3", &variables);
        assert_eq!(several.to_string(), "a:1,b:9000,[::1]:2");
        assert_eq!(several.wait, Some(Duration::from_secs(3)));
        let neither = options(Tool::Cli, "", &[("MARLINE_HOST", "")]);
        assert_eq!(neither.to_string(), "127.0.0.1:8001");
    }

    #[test]
    fn a_command_begins_at_the_first_word_that_is_no_option() {
        let Mode::Once(once) = options(Tool::Cli, "-p 1 incrby k -5 --json", &[]).mode else {
            panic!("one command");
        };
        assert_eq!(once.args, ["incrby", "k", "-5", "--json"]);
        assert_eq!((once.times, once.stdin_last), (Some(1), false));
        let Mode::Once(once) = options(Tool::Cli, "-r -1 -i 0.5 set k -", &[]).mode else {
            panic!("one command");
        };
        assert_eq!(
            (once.args, once.times),
            (vec!["set".to_owned(), "k".to_owned()], None)
        );
        assert!(once.stdin_last);
        assert_eq!(once.interval, Duration::from_millis(500));
    }

    #[test]
    fn import_takes_the_address_of_a_running_server() {
        for (line, address, user, password) in [
            ("redis://a", "a:6379", None, None),
            ("rediss://[::1]:7/", "[::1]:7", None, None),
            ("redis://:p%40%3a:@a:1", "a:1", None, Some("p@::")),
            (
                "valkey://me:s/@b@[::1]",
                "[::1]:6379",
                Some("me"),
                Some("s/@b"),
            ),
        ] {
            let Mode::Migrate(found) = options(Tool::Import, line, &[]).mode else {
                panic!("{line}");
            };
            assert_eq!(found.source.to_string(), address, "{line}");
            assert_eq!(found.source.user.as_deref(), user, "{line}");
            assert_eq!(
                found.password.as_deref(),
                password.map(str::as_bytes),
                "{line}"
            );
            assert_eq!(
                found.source.tls.is_some(),
                line.starts_with("rediss"),
                "{line}"
            );
        }
    }

    #[test]
    fn invalid_sources_of_an_import_are_rejected() {
        for line in [
            "--follow a",
            "--follow --no-overwrite redis://a",
            "--incomplete redis://a",
            "--source-password-file f redis://:secret@a",
            "redis://a/1",
            "redis://",
            "redis://me@a",
            "redis://:%@a",
        ] {
            assert!(parsed(Tool::Import, line, &[]).is_err(), "{line}");
        }
    }

    #[test]
    fn backup_takes_the_address_of_a_node() {
        for (line, address) in [
            ("f", "127.0.0.1:9000"),
            ("-h db f", "db:9000"),
            ("db:7 f", "db:7"),
            ("[::1]:7 f", "[::1]:7"),
        ] {
            let options = options(Tool::Backup, line, &[("MARLINE_PORT", "9000")]);
            assert_eq!(options.to_string(), address, "{line}");
        }
    }

    #[test]
    fn cluster_prints_one_report_unless_there_is_an_interval() {
        let once = options(Tool::Cli, "--cluster -p 7 --json", &[]);
        let (json, interval) = (true, None);
        assert!(matches!(once.mode, Mode::Cluster(shown) if shown == Cluster { json, interval }));
        assert!(!once.json, "the connections use RESP");
        let repeated = options(Tool::Cli, "--cluster -i 2", &[]);
        let (json, interval) = (false, Some(Duration::from_secs(2)));
        assert!(
            matches!(repeated.mode, Mode::Cluster(shown) if shown == Cluster { json, interval })
        );
    }

    #[test]
    fn leave_waits_until_the_end_unless_there_is_a_limit() {
        for (line, node, wait) in [
            ("", "127.0.0.1:9000", None),
            ("db:7 --wait 1.5", "db:7", Some(1500)),
            ("-h db --wait 60", "db:9000", Some(60_000)),
        ] {
            let options = options(Tool::Leave, line, &[("MARLINE_PORT", "9000")]);
            assert_eq!(options.to_string(), node, "{line}");
            let limit = wait.map(Duration::from_millis);
            assert!(matches!(options.mode, Mode::Leave(wait) if wait == limit));
        }
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        let cli = [
            "-p 0",
            "-p 65536",
            "-p x",
            "-x",
            "-r 0 ping",
            "-r 3",
            "-i x ping",
            "--timeout -1 ping",
            "--pipe ping",
            "--pipe --json",
            "--cluster ping",
            "--cluster --pipe",
            "--cluster -r 3",
            "--cluster --json --no-raw",
            "--raw --no-raw ping",
            "--json --no-raw ping",
            "--user me ping",
            "--pass secret",
            "-a secret ping",
            "auth secret",
            "acl setuser app on >secret",
            "hello 3 auth app secret",
            "--wait soon ping",
            "-h a:1,b:x ping",
            "-h a, ping",
            "-h",
        ];
        let import = [
            "",
            "a b",
            "a b c",
            "-p 1 a:1 b",
            "-p 0 a",
            "--json a",
            "--user me a",
        ];
        let backup = [
            "",
            "a b c",
            "db f",
            ":1 f",
            "db:0 f",
            "::1:7 f",
            "-p 1 db:1 f",
            "--pipe f",
        ];
        let doctor = ["a:1 b:2", "a", "-p 1 a:1", "--json"];
        let leave = ["-h a,b", "a:1 b:2", "a", "-p 1 a:1", "--wait 0", "--json"];
        for (tool, lines) in [
            (Tool::Cli, &cli[..]),
            (Tool::Import, &import),
            (Tool::Backup, &backup),
            (Tool::Leave, &leave),
            (Tool::Doctor, &doctor),
        ] {
            for line in lines {
                assert!(parsed(tool, line, &[]).is_err(), "{tool} {line}");
            }
        }
        assert!(parsed(Tool::Cli, "ping", &[("MARLINE_PORT", "x")]).is_err());
        let help = parsed(Tool::Cli, "--help", &[]);
        assert!(matches!(help, Ok(Parsed::Help(text)) if text.contains("Exit")));
    }
}
