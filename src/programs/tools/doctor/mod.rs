//! `marline doctor`: what is open, weak or about to fail on a running node, and what fixes it.
//!
//! The state of the node comes from `INFO`, `CONFIG GET`, `ACL LIST` and `CLUSTER MAP`. The node judges its health;
//! [`examine`] adds the weaknesses of its configuration, without I/O. The exit code is that of monitoring plugins:
//! 0 nothing found, 1 warnings, 2 dangers, 3 the node cannot be examined.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::connection::{Connection, Target};
use super::failure::ConnectionError;
use super::failure::Failure;
use super::import::{followers, marker};
use super::members::{self, text};
use super::options::Options;
use super::output::{counted, print};
use super::recover::survey::{self, Survey};
use super::spread::report;
use super::transfer::link::Link;
use super::{EXIT_OK, command_line};
use crate::compact::{CollectMap, CompactSort};
use crate::config::shell::{self, word};
use crate::directory::recover;
use crate::topology::map::{Map, NodeId};
use crate::wire::decode::Value;

/// The node cannot be examined.
pub(super) const EXIT_UNKNOWN: i32 = 3;

/// How bad a finding is, by its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Notice = 0,
    Warning = 1,
    Danger = 2,
}

/// A weakness.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    level: Level,
    text: String,
    /// The command that fixes it.
    fix: String,
}

/// The state of a node.
#[derive(Debug, Default)]
struct State {
    info: BTreeMap<String, String>,
    config: BTreeMap<String, String>,
    /// `user NAME RULES`.
    users: Vec<String>,
    map: Option<Map>,
    /// Its name in the cluster.
    name: String,
    /// What helps if the unreachable members are lost for good; only for a cluster without a majority.
    advice: String,
    /// The options with which the printed commands connect to it.
    connection: String,
}

/// Examines a node, prints the findings, and returns the exit code.
pub(super) fn run(options: &Options) -> Result<i32, Failure> {
    let target = Target::new(options)?.with_default_timeout(members::TIMEOUT);
    let mut connection = Connection::open(&target, None)?;
    let mut state = query(&mut connection)?;
    state.connection = command_line::connection(options, &target.to_string());
    if let Some(map) = state.map.as_ref().filter(|_| !state.has_majority()) {
        state.advice = recovery_advice(&target, &state, map);
    }
    let mut findings = examine(&state);
    findings.extend(examine_prefixes(&mut connection, &state));
    findings.extend(examine_imports(&target, &state));
    let mut out = String::new();
    for Finding { level, text, fix } in &findings {
        let word = match level {
            Level::Notice => "notice ",
            Level::Warning => "warning",
            Level::Danger => "DANGER ",
        };
        out += &format!("{word}  {text}\n         fix: {fix}\n");
    }
    let count = |level, noun| {
        let of_level = findings.iter().filter(|it| it.level == level);
        counted(of_level.count() as u64, noun)
    };
    let dangers = count(Level::Danger, "danger");
    out += &format!(
        "{target}: {dangers}, {}\n",
        count(Level::Warning, "warning")
    );
    print(out.as_bytes())?;
    let worst = findings.iter().map(|finding| finding.level as i32).max();
    Ok(worst.unwrap_or(EXIT_OK))
}

fn query(connection: &mut Connection) -> Result<State, ConnectionError> {
    let lines = text(connection, "INFO EVERYTHING")?;
    let fields = lines.lines().filter_map(|line| line.split_once(':'));
    let info: BTreeMap<String, String> = fields
        .map(|(name, value)| (name.into(), value.into()))
        .collect_map();
    let config = strings(members::value(connection, "CONFIG GET *")?);
    let config = config
        .chunks_exact(2)
        .map(|pair| (pair[0].clone(), pair[1].clone()));
    let config = config.collect_map();
    let users = strings(members::value(connection, "ACL LIST")?);
    let is_member = info
        .get("cluster_enabled")
        .is_some_and(|value| value == "1");
    let map = is_member.then(|| members::map(connection)).transpose()?;
    let name = is_member
        .then(|| text(connection, "CLUSTER MYID"))
        .transpose()?;
    Ok(State {
        info,
        config,
        users,
        map,
        name: name.unwrap_or_default(),
        ..State::default()
    })
}

/// The prefixes that are worth gathering, and if there are further nodes or memory is short, those worth spreading.
fn examine_prefixes(connection: &mut Connection, state: &State) -> Vec<Finding> {
    let Some(map) = state.map.as_ref().filter(|_| state.has_majority()) else {
        return Vec::new();
    };
    let has_nodes = map.active_nodes().len() > map.replicas.into();
    let is_short = state.info.values().any(|it| it.contains(",kind=memory,"));
    let finding = |row: &report::Row| {
        let (prefix, advice, command) = (
            shell::quoted(row.prefix()),
            row.text("advice"),
            row.command(&state.connection)?,
        );
        let fix = match has_nodes || advice == "gather" {
            true => command,
            false => is_short.then(|| format!("add nodes with --join, then {command}"))?,
        };
        let text = format!(
            "the prefix {prefix} ({}) is worth {advice}ing: {}",
            row.size(),
            row.text("reason")
        );
        Some(Finding {
            level: Level::Notice,
            text,
            fix,
        })
    };
    // The health names a shard that does not answer.
    let rows = report::read(connection, "CLUSTER PREFIXES").unwrap_or_default();
    rows.iter().filter_map(finding).collect()
}

/// An import that has followed a server of Redis, and has neither ended nor still runs.
fn examine_imports(target: &Target<'_>, state: &State) -> Option<Finding> {
    let serves_keys = state.has_majority() && state.info("loading") != "1";
    let mut link = serves_keys.then(|| Link::open(target))?.ok()?;
    // The user may lack the permissions for these questions.
    let sources = marker::sources(&mut link).ok()?;
    if sources.is_empty() || !followers::followed(&mut link).ok()??.is_empty() {
        return None;
    }
    Some(Finding {
        level: Level::Danger,
        text: format!(
            "the import from {} has not ended: keys may lack writes, and may expire 1,115 years late",
            sources.join(", ")
        ),
        fix: format!(
            "repeat it with --replace, or keep these keys: marline import --finish {}",
            state.connection
        ),
    })
}

/// Compares the last entries of the members that remain, and names those that `marline recover` needs.
fn recovery_advice(target: &Target<'_>, state: &State, map: &Map) -> String {
    let (own, survey) = (
        map.node_by_name(&state.name).unwrap_or_default(),
        Survey::of(target, map),
    );
    let is_held = |shard| {
        survey
            .last_entries
            .values()
            .any(|it| it.contains_key(&shard))
    };
    let is_alone = survey
        .last_entries
        .keys()
        .chain(survey.unknown.keys())
        .all(|&node| node == own);
    let (directory, keyring) = (state.config("data"), state.config("encryption-keys"));
    if is_alone || directory == "none" || survey.unknown.is_empty() && !(0..map.shards).all(is_held)
    {
        return state.place_of_files().to_owned() + &recover::advice(map, own, directory, keyring);
    }
    let has_all = |node: &NodeId| {
        (0..map.shards).all(|shard| map.voters(shard).iter().any(|it| it.node() == *node))
    };
    if !survey
        .last_entries
        .keys()
        .chain(survey.unknown.keys())
        .any(has_all)
    {
        return state.place_of_files().to_owned() + &recover::advice_in_place(directory, keyring);
    }
    let Some((node, later)) = survey.best(own).filter(|_| survey.unknown.is_empty()) else {
        return "stop the remaining nodes, copy their directories to one of them, and run there: marline recover DIR COPY ..."
            .to_owned();
    };
    let target = target.with_address(map.nodes[&node].address.clone());
    let best = Connection::open(&target, None).and_then(|mut connection| query(&mut connection));
    let mut files = word(best.as_ref().map_or("DIR", |it| it.config("data")));
    files.extend(later.keys().map(|node| format!(" COPY-OF-NODE-{node}")));
    if let Some(keyring) = best
        .iter()
        .map(|it| it.config("encryption-keys"))
        .find(|it| !it.is_empty())
    {
        files += &format!(" --encryption-keys {}", word(keyring));
    }
    let node = map.describe(node);
    let place = best.as_ref().map_or("", State::place_of_files);
    match later.is_empty() {
        true => format!(
            "{place}stop {node}, which has the latest entries, and there run: marline recover {files}"
        ),
        false => format!(
            "{place}use {node}, but {}. Stop these nodes, copy their directories to the first, and there run: marline recover {files}",
            survey::later_text(map, &later)
        ),
    }
}

fn strings(value: Value) -> Vec<String> {
    let Value::Array(items) = value else {
        return Vec::new();
    };
    let text = |item| match item {
        Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
        _ => String::new(),
    };
    items.into_iter().map(text).collect()
}

impl State {
    fn info(&self, name: &str) -> &str {
        self.info.get(name).map_or("", String::as_str)
    }

    fn config(&self, name: &str) -> &str {
        self.config.get(name).map_or("", String::as_str)
    }

    fn has_majority(&self) -> bool {
        matches!(self.info("marline_shards_without_majority"), "" | "0")
    }

    /// The beginning of an advice that has its paths, if one of them is relative.
    fn place_of_files(&self) -> &'static str {
        let mut paths = ["data", "encryption-keys"]
            .into_iter()
            .map(|it| self.config(it));
        match paths.all(|it| matches!(it, "" | "none") || it.starts_with('/')) {
            true => "",
            false => "change to the working directory of the node, ",
        }
    }

    /// Whether only processes of its own machine can reach the node.
    fn is_local(&self) -> bool {
        let bind = self.config("bind");
        bind == "localhost" || bind.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// The hosts of all nodes, separated by commas.
    fn hosts(&self) -> String {
        let nodes = self.map.iter().flat_map(|map| map.nodes.values());
        let hosts: Vec<&str> = nodes.map(|member| member.address.host()).collect();
        match hosts.is_empty() {
            true => "HOST".to_owned(),
            false => hosts.join(","),
        }
    }
}

/// All weaknesses, the worst first.
fn examine(state: &State) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |level, text: &str, fix: &str| {
        let (text, fix) = (text.to_owned(), fix.to_owned());
        findings.push(Finding { level, text, fix });
    };
    examine_users(state, &mut add);
    examine_connections(state, &mut add);
    examine_files(state, &mut add);
    examine_tiering(state, &mut add);
    examine_health(state, &mut add);
    findings.compact_sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}

/// Adds a finding: its level, its text, and the command that fixes it.
type Add<'a> = dyn FnMut(Level, &str, &str) + 'a;

fn examine_users(state: &State, add: &mut Add<'_>) {
    let default = state
        .users
        .iter()
        .find_map(|user| user.strip_prefix("user default "));
    let rules: Vec<&str> = default.unwrap_or_default().split(' ').collect();
    let has = |rule| rules.contains(&rule);
    let password = "(umask 077; openssl rand -hex 32 > password), then start the node with --password-file password";
    match () {
        () if !has("on") => {}
        () if has("nopass") && state.config("insecure") == "yes" && !state.is_local() => add(
            Level::Danger,
            "clients of other machines need no password (--insecure)",
            password,
        ),
        () if has("nopass") => add(
            Level::Warning,
            "clients need no password: every process of this machine has the rights of the default user",
            password,
        ),
        () if has("~*") && has("+@all") => add(
            Level::Warning,
            "the default user may do everything: an application with its password is an administrator",
            "ACL SETUSER app on >PASSWORD ~app:* &app:* +@all -@admin -@dangerous -function, and the same for an administrator; then \
             ACL SETUSER default off",
        ),
        () => {}
    }
}

fn examine_connections(state: &State, add: &mut Add<'_>) {
    let create = format!(
        "marline tls init certificates --nodes {}",
        word(&state.hosts())
    );
    if !state.is_local() && state.config("tls-cert").is_empty() {
        let text =
            "connections are not encrypted: the network can read and change passwords and values";
        add(
            Level::Danger,
            text,
            &format!("{create}, then start all nodes with --tls-cert, --tls-key and --tls-ca"),
        );
    }
    if state.map.is_some() && state.config("cluster-secret-file").is_empty() {
        add(
            Level::Warning,
            "the cluster has no secret: every process of this machine can join it, and none can once it has a password",
            "(umask 077; openssl rand -hex 32 > cluster-secret), then start all nodes with --cluster-secret-file cluster-secret",
        );
    }
}

fn examine_files(state: &State, add: &mut Add<'_>) {
    for path in state
        .info("marline_exposed_files")
        .split(',')
        .filter(|path| !path.is_empty())
    {
        add(
            Level::Danger,
            &format!("other users of the machine can access {path}"),
            &format!("chmod go= {}", word(path)),
        );
    }
    if matches!(state.config("sync"), "1s" | "never") && state.config("data") != "none" {
        add(
            Level::Warning,
            "a power failure loses the latest acknowledged writes of this node",
            "start the node with --sync always",
        );
    }
}

/// What `tiering-size` would save, if the keys take half of the memory, and half of them could be spilled.
fn examine_tiering(state: &State, add: &mut Add<'_>) {
    let [keys, spillable, maxmemory, available] = [
        "used_memory_dataset",
        "marline_spillable_bytes",
        "maxmemory",
        "marline_memory_available",
    ]
    .map(|it| state.info(it).parse::<u64>().unwrap_or(0));
    let limit = if maxmemory > 0 { maxmemory } else { available };
    let is_possible = state.config("tiering-size") == "0" && state.config("data") != "none";
    // The operator of a cache has chosen to lose its cold keys.
    let is_cache = maxmemory > 0 && state.config("maxmemory-policy") != "noeviction";
    if is_possible && !is_cache && 2 * keys > limit && 2 * spillable > keys {
        let (saved, all) = (spillable >> 20, keys >> 20);
        add(
            Level::Notice,
            &format!("tiering could move about {saved} of the {all} MiB of keys to the disk"),
            match maxmemory {
                0 => "CONFIG SET maxmemory SIZE tiering-size SIZE",
                _ => "CONFIG SET tiering-size SIZE",
            },
        );
    }
}

/// The findings of the node itself.
fn examine_health(state: &State, add: &mut Add<'_>) {
    let with_advice = |fix: &str| match state.advice.as_str() {
        "" => fix.to_owned(),
        advice => format!("{fix}; only if they are lost for good, {advice}"),
    };
    let count = state.info("marline_findings").parse::<usize>().unwrap_or(0);
    for number in 1..=count {
        let [facts, text, fix] =
            ["", "_text", "_fix"].map(|it| state.info(&format!("marline_finding{number}{it}")));
        let fix = &shell::with_connection(fix, &state.connection);
        let level = match facts.split(',').next() {
            Some("level=0") => Level::Notice,
            Some("level=1") => Level::Warning,
            _ => Level::Danger,
        };
        match facts.contains("kind=majority") {
            true => add(level, text, &with_advice(fix)),
            false => add(level, text, fix),
        }
    }
    // A node that loads has no findings.
    let (verdict, has_danger) = (
        state.info("marline_verdict"),
        state.info("marline_finding1").starts_with("level=2"),
    );
    if verdict.starts_with("Failing") && !has_danger
        || verdict.starts_with("Degraded") && count == 0
    {
        let is_down =
            verdict.starts_with("Failing") || !state.info("marline_unreachable_nodes").is_empty();
        let level = if is_down {
            Level::Danger
        } else {
            Level::Warning
        };
        add(
            level,
            verdict,
            &with_advice("read the log of the node, and start those that are down"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: &str = "user default on nopass ~* &* +@all";
    const PROTECTED: [&str; 2] = [
        "user default off ~* &* +@all",
        "user admin on #00 ~* &* +@all",
    ];

    fn state(users: &[&str], config: &[(&str, &str)], info: &[(&str, &str)]) -> State {
        let owned = |pairs: &[(&str, &str)]| {
            let pairs = pairs
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.to_owned()));
            pairs.collect()
        };
        State {
            info: owned(info),
            config: owned(config),
            users: users.iter().map(|&user| user.to_owned()).collect(),
            ..State::default()
        }
    }

    #[track_caller]
    fn assert_found(state: &State, expected: &[(Level, &str)]) {
        let findings = examine(state);
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        for (finding, (level, part)) in findings.iter().zip(expected) {
            assert_eq!(finding.level, *level, "{finding:?}");
            assert!(
                finding.text.contains(part) && !finding.fix.is_empty(),
                "{finding:?}"
            );
        }
    }

    #[test]
    fn a_node_without_options_has_one_warning() {
        let local = ("bind", "127.0.0.1");
        assert_found(
            &state(&[OPEN], &[local], &[]),
            &[(Level::Warning, "every process")],
        );
        assert_found(&state(&PROTECTED, &[local], &[]), &[]);
    }

    #[test]
    fn an_open_port_and_an_unencrypted_one_are_dangers() {
        let remote = ("bind", "0.0.0.0");
        let open = state(&[OPEN], &[remote, ("insecure", "yes")], &[]);
        assert_found(
            &open,
            &[
                (Level::Danger, "no password"),
                (Level::Danger, "not encrypted"),
            ],
        );
        let encrypted = [remote, ("tls-cert", "node.pem")];
        assert_found(&state(&PROTECTED, &encrypted, &[]), &[]);
    }

    #[test]
    fn exposed_files_and_the_findings_of_the_node_are_reported() {
        let info = [
            ("marline_exposed_files", "/a,/b"),
            ("marline_findings", "2"),
            ("marline_finding1", "level=2,kind=unreachable,node=2"),
            ("marline_finding1_text", "node 2 has been down"),
            ("marline_finding1_fix", "start it"),
            ("marline_finding2", "level=0,kind=idle,node=4"),
            ("marline_finding2_text", "node 4 is idle"),
            ("marline_finding2_fix", "keep it"),
        ];
        assert_found(
            &state(&PROTECTED, &[("bind", "::1")], &info),
            &[
                (Level::Danger, "access /a"),
                (Level::Danger, "access /b"),
                (Level::Danger, "node 2 has been down"),
                (Level::Notice, "node 4 is idle"),
            ],
        );
    }

    #[test]
    fn a_node_without_findings_is_judged_by_its_verdict() {
        let info = [
            ("marline_verdict", "Degraded: node 2 has been down"),
            ("marline_unreachable_nodes", "2"),
        ];
        assert_found(
            &state(&PROTECTED, &[("bind", "::1")], &info),
            &[(Level::Danger, "node 2 has been down")],
        );
    }
}
