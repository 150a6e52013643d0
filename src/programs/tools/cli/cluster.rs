//! `marline cli --cluster`: the state of a cluster, as a table or as JSON.
//!
//! ```text
//!   CLUSTER MAP                       of the given node: the members
//!   CLUSTER MYID, MAP, REPL STATUS    of every member, in parallel: its name, its map and its replicas
//! ```
//!
//! The map with the latest epoch is used. A member that does not reply in time is listed as unreachable. A shard has a
//! leader if a reachable member reports that it leads the shard. With `-i`, the given node is required only for the
//! first report; later ones can start from any known member.
//!
//! The replies are collected in a [`Report`]. The table, the JSON and the exit code are computed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::tools::connection::{Connection, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members::{self, Release, Replica, TIMEOUT};
use crate::tools::options::{Cluster, Options};
use crate::tools::output::{counted, print};
use crate::tools::{EXIT_ERROR, EXIT_OK};
use crate::topology::map::{META, Map, Member, NodeId, shard_name};
use crate::topology::plan;
use crate::topology::target::Moves;

/// Moves the cursor to the top left, and clears the terminal.
const REDRAW: &str = "\x1b[H\x1b[J";

/// Maximum number of shards without a leader that are listed; more are only counted.
const LISTED_MAX: usize = 20;

const NAME_CHARS: usize = 8;
/// Log entries that a replica may lack while clients write.
const LAG_MAX: u64 = 1000;
/// Time between two reports.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);

/// By shard: the leader's last entry when it was first seen. A follower that has stalled does not reach it.
type Goals = BTreeMap<u16, u64>;

/// Prints the state of the cluster once or repeatedly. The exit code is 0 if every shard has a leader.
pub(in crate::tools) fn run(options: &Options, cluster: &Cluster) -> Result<i32, Failure> {
    let target = Target::new(options)?.with_default_timeout(TIMEOUT);
    let is_terminal = io::stdout().is_terminal();
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let is_colored = is_terminal && options.raw != Some(true) && !no_color;
    let text_of = |report: &Report, is_ok: bool| match cluster.json {
        true => format!("{}\n", report.json(is_ok)),
        false => report.table(is_colored),
    };
    if let Some(wait) = cluster.wait {
        let (report, problem) = wait_until_whole(&target, wait)?;
        print(text_of(&report, problem.is_none()).as_bytes())?;
        return problem.map_or(Ok(EXIT_OK), |text| Err(Failure::error(text)));
    }
    let mut known = None;
    loop {
        let report = collect(&target, known)?;
        let is_ok = report.leaderless().is_empty();
        let mut text = text_of(&report, is_ok);
        let Some(interval) = cluster.interval else {
            print(text.as_bytes())?;
            return Ok(if is_ok { EXIT_OK } else { EXIT_ERROR });
        };
        match (cluster.json, is_terminal) {
            (true, _) => {}
            (false, true) => text.insert_str(0, REDRAW),
            (false, false) => text.push('\n'),
        }
        print(text.as_bytes())?;
        known = Some(report.map);
        thread::sleep(interval);
    }
}

/// Waits until one more node may be stopped. Returns the last report, and what is still wrong if the time is over.
fn wait_until_whole(
    target: &Target<'_>,
    wait: Duration,
) -> Result<(Report, Option<String>), Failure> {
    let (begun, mut goals) = (Instant::now(), Goals::new());
    loop {
        let had_goals = !goals.is_empty();
        let result = collect(target, None).map(|report| {
            let problem = problem(&report, &mut goals)
                .or_else(|| missing_link(target, &report.map))
                .or_else(|| missing_queries(target, &report.map));
            (report, problem)
        });
        // While clients write, followers reach their goals only in a later report.
        let has_new_goals = !had_goals && !goals.is_empty();
        if matches!(result, Ok((_, None))) || (begun.elapsed() >= wait && !has_new_goals) {
            return result;
        }
        thread::sleep(WAIT_INTERVAL);
    }
}

/// Returns `None` if all members work, and their replicas are complete.
fn problem(report: &Report, goals: &mut Goals) -> Option<String> {
    let moves = plan::moves(&report.map);
    let mut states = report
        .map
        .nodes
        .keys()
        .map(|&node| (node, report.state(node, &moves)));
    if let Some((node, state)) = states.find(|(_, state)| *state != State::Up) {
        return Some(format!("{} is {}", report.map.describe(node), state.word()));
    }
    if let Some(shard) = report.leaderless().first() {
        return Some(format!("shard {shard} has no leader"));
    }
    if moves.changes > 0 {
        return Some("replicas are moving".to_owned());
    }
    for leader in report.leaders() {
        let goal = goals.entry(leader.shard).or_insert(leader.index);
        // A new leader may have a shorter log.
        *goal = leader.index.min(*goal);
    }
    report
        .leaders()
        .find_map(|leader| follower_problem(report, leader, goals[&leader.shard]))
}

fn follower_problem(report: &Report, leader: &Replica, goal: u64) -> Option<String> {
    let shard = shard_name(leader.shard);
    let follows = |it: &Replica| it.shard == leader.shard && it.has_leader;
    leader.lags.iter().find_map(|&(node, lag)| {
        let name = report.map.describe(node);
        if !report.replicas(node)?.iter().any(follows) {
            return Some(format!(
                "{name} has no contact with the leader of shard {shard}"
            ));
        }
        (lag > LAG_MAX.min(leader.index - goal))
            .then(|| format!("{name} lacks entries of shard {shard}"))
    })
}

/// Followers that reach only their leader could not elect another one.
fn missing_link(target: &Target<'_>, map: &Map) -> Option<String> {
    map.nodes.iter().find_map(|(&node, member)| {
        let name = map.describe(node);
        let reply = Connection::open(&target.with_address(member.address.clone()), None)
            .and_then(|mut connection| members::text(&mut connection, "CLUSTER NODES"));
        let text = match reply {
            Ok(text) => text,
            // The user lacks the permission, or the command is disabled.
            Err(error @ ConnectionError::Rejected(..)) if !error.is_temporary() => return None,
            Err(_) => return Some(format!("{name} is unreachable")),
        };
        let line = text
            .lines()
            .find(|line| line.split(' ').nth(7) == Some("disconnected"))?;
        let (other, _) = map
            .nodes
            .iter()
            .find(|(_, it)| line.starts_with(&it.name))?;
        Some(format!("{name} has no link to {}", map.describe(*other)))
    })
}

/// A follower that builds its indexes, or starts its SQL engine, could not answer queries in place of its leader.
fn missing_queries(target: &Target<'_>, map: &Map) -> Option<String> {
    map.nodes.iter().find_map(|(&node, member)| {
        let mut connection =
            Connection::open(&target.with_address(member.address.clone()), None).ok()?;
        let text = members::text(&mut connection, "INFO server search").ok()?;
        let reasons = [
            ("marline_search_behind_leader:1", "builds an index"),
            ("marline_sql_starting:1", "starts its SQL engine"),
        ];
        let (_, reason) = reasons.iter().find(|(field, _)| text.contains(field))?;
        Some(format!("{} {reason}", map.describe(node)))
    })
}

/// Queries the given node, then every member. If a map is `known`, the given node may fail.
fn collect(target: &Target<'_>, known: Option<Map>) -> Result<Report, Failure> {
    let first = Connection::open(target, None)
        .map_err(Failure::Connection)
        .and_then(|mut connection| members::name_and_map(target, &mut connection));
    let mut map = match (first, known) {
        (Ok((_, map)), Some(known)) => latest(known, map),
        (Ok((_, map)), None) => map,
        (Err(_), Some(known)) => known,
        (Err(failure), None) => return Err(failure),
    };
    let (mut replicas, mut releases) = (BTreeMap::new(), BTreeMap::new());
    let mut denial: Option<ConnectionError> = None;
    loop {
        let new = map.nodes.iter();
        let new = new.filter(|(node, _)| !replicas.contains_key(*node));
        let new: Vec<(NodeId, Member)> = new.map(|(&id, member)| (id, member.clone())).collect();
        if new.is_empty() {
            if let Some(denial) = denial.filter(|_| releases.is_empty()) {
                return Err(denial.into());
            }
            return Ok(Report {
                map,
                replicas,
                releases,
            });
        }
        for (node, state) in members::query_all(target, &new) {
            let state = state.unwrap_or_else(|error| {
                if matches!(&error, ConnectionError::Rejected(_, text) if text.starts_with(b"NOPERM")) {
                    denial = Some(error);
                }
                None
            });
            let state = state.map(|(other, replicas, release)| {
                releases.insert(node, release);
                map = latest(map.clone(), other);
                replicas
            });
            replicas.insert(node, state);
        }
    }
}

/// The map with the later epoch. The map of another cluster is ignored.
fn latest(map: Map, other: Map) -> Map {
    match other.cluster == map.cluster && other.epoch > map.epoch {
        true => other,
        false => map,
    }
}

/// The collected state of a cluster.
struct Report {
    map: Map,
    /// The replicas of each member; `None`: it is unreachable.
    replicas: BTreeMap<NodeId, Option<Vec<Replica>>>,
    /// The release of each reachable member.
    releases: BTreeMap<NodeId, Release>,
}

/// State of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Up,
    Leaving,
    Joining,
    Unreachable,
}

impl State {
    fn word(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Leaving => "leaving",
            State::Joining => "joining",
            State::Unreachable => "unreachable",
        }
    }

    fn color(self) -> Color {
        match self {
            State::Up => Color::Green,
            State::Leaving | State::Joining => Color::Yellow,
            State::Unreachable => Color::Red,
        }
    }
}

/// A terminal color, by its ANSI code.
#[derive(Debug, Clone, Copy)]
enum Color {
    Red = 31,
    Green = 32,
    Yellow = 33,
}

impl Color {
    fn paint(self, text: &str, is_colored: bool) -> String {
        match is_colored {
            true => format!("\x1b[{}m{text}\x1b[0m", self as u8),
            false => text.to_owned(),
        }
    }
}

impl Report {
    /// The replicas of a member, if it is reachable.
    fn replicas(&self, node: NodeId) -> Option<&[Replica]> {
        self.replicas.get(&node)?.as_deref()
    }

    /// The replicas that report that they lead their shard.
    fn leaders(&self) -> impl Iterator<Item = &Replica> {
        let replicas = self.replicas.values().flatten().flatten();
        replicas.filter(|replica| replica.is_leader)
    }

    /// The shards without a leader.
    fn leaderless(&self) -> Vec<String> {
        let led: BTreeSet<u16> = self.leaders().map(|replica| replica.shard).collect();
        let shards = self.map.every_placement().map(|(shard, _)| shard);
        shards
            .filter(|it| !led.contains(it))
            .map(shard_name)
            .collect()
    }

    /// Number of keys in shards that have a leader.
    fn keys(&self) -> u64 {
        keys(self.leaders())
    }

    fn state(&self, node: NodeId, moves: &Moves) -> State {
        let is_leaving = |node: &NodeId| self.map.nodes.get(node).is_some_and(|it| !it.is_active());
        // A node that already has replicas may receive those of a leaving node without being new.
        let is_joining = || {
            let is_new = self.map.replicas_on(node).is_empty();
            moves.to_create.contains_key(&node)
                && (is_new || !self.map.nodes.keys().any(is_leaving))
        };
        match () {
            () if self.replicas(node).is_none() => State::Unreachable,
            () if is_leaving(&node) => State::Leaving,
            () if is_joining() => State::Joining,
            () => State::Up,
        }
    }

    /// The largest lag of a node in log entries, as reported by the leaders, and its shard.
    fn lag(&self, node: NodeId) -> Option<(u64, u16)> {
        let lags = self.leaders().flat_map(|leader| {
            let own = leader.lags.iter().filter(|(follower, _)| *follower == node);
            own.map(|&(_, entries)| (entries, leader.shard))
        });
        // Of equal lags, the first.
        lags.reduce(|most, next| if next.0 > most.0 { next } else { most })
    }

    /// The table and its summary.
    fn table(&self, is_colored: bool) -> String {
        let moves = plan::moves(&self.map);
        let head = [
            "node",
            "name",
            "address",
            "state",
            "leads",
            "replicas",
            "keys",
            "largest lag",
            "version",
        ];
        let mut rows = vec![head.map(str::to_owned)];
        let mut states = vec![None];
        for (&node, member) in &self.map.nodes {
            let state = self.state(node, &moves);
            rows.push(self.row(node, member, state));
            states.push(Some(state));
        }
        let width = |at: usize| rows.iter().map(|row| row[at].len()).max().unwrap_or(0);
        let widths: [usize; 9] = std::array::from_fn(width);
        let mut text = String::new();
        for (row, state) in rows.iter().zip(states) {
            let cells = row
                .iter()
                .zip(widths)
                .enumerate()
                .map(|(at, (cell, width))| {
                    let padding = " ".repeat(if at == 8 { 0 } else { width - cell.len() });
                    let cell = match state.filter(|_| at == 3) {
                        Some(state) => state.color().paint(cell, is_colored),
                        None => cell.clone(),
                    };
                    cell + &padding
                });
            text += &cells.collect::<Vec<_>>().join("  ");
            text.push('\n');
        }
        format!("{text}\n{}\n", self.summary(&moves, is_colored))
    }

    fn row(&self, node: NodeId, member: &Member, state: State) -> [String; 9] {
        let replicas = self.replicas(node);
        let count = |of: &dyn Fn(&[Replica]) -> u64| {
            replicas.map_or_else(|| "-".to_owned(), |replicas| of(replicas).to_string())
        };
        let lag = match self.lag(node) {
            Some((0, _)) => "0".to_owned(),
            Some((entries, shard)) => format!("{entries} (shard {})", shard_name(shard)),
            None => "-".to_owned(),
        };
        [
            node.to_string(),
            member.name.chars().take(NAME_CHARS).collect(),
            member.address.to_string(),
            state.word().to_owned(),
            count(&|replicas| led(replicas)),
            count(&|replicas| replicas.len() as u64),
            count(&|replicas| keys(replicas)),
            lag,
            match self.releases.get(&node) {
                Some([Some(version), Some(commit)]) => format!("{version} ({commit})"),
                Some([Some(version), None]) => version.clone(),
                _ => "-".to_owned(),
            },
        ]
    }

    fn summary(&self, moves: &Moves, is_colored: bool) -> String {
        let leaderless = self.leaderless();
        let (color, leaders) = match leaderless.as_slice() {
            [] => (Color::Green, "every shard has a leader".to_owned()),
            [one] => (Color::Red, format!("shard {one} has no leader")),
            many if many.len() > LISTED_MAX => {
                (Color::Red, format!("{} shards have no leader", many.len()))
            }
            some => {
                let shards = some.join(", ");
                (Color::Red, format!("shards {shards} have no leader"))
            }
        };
        let leaders = color.paint(&leaders, is_colored);
        let moving = match moves.changes {
            0 => "no replicas to move".to_owned(),
            count => {
                let count = counted(count as u64, "replica");
                Color::Yellow.paint(&format!("{count} to move"), is_colored)
            }
        };
        let (cluster, epoch, shards) = (self.map.cluster, self.map.epoch, self.map.used_shards());
        let shards = counted(shards.into(), "shard");
        let keys = counted(self.keys(), "key");
        format!("cluster {cluster:016x}, epoch {epoch}, {shards}, {keys}: {leaders}; {moving}")
    }

    fn json(&self, is_ok: bool) -> serde_json::Value {
        let (moves, leaderless) = (plan::moves(&self.map), self.leaderless());
        let nodes = self.map.nodes.iter().map(|(&node, member)| {
            let replicas = self.replicas(node);
            let lag = self.lag(node);
            let [version, commit] = self.releases.get(&node).cloned().unwrap_or_default();
            json!({
                "version": version,
                "commit": commit,
                "node": node,
                "name": member.name,
                "address": member.address.to_string(),
                "state": self.state(node, &moves).word(),
                "leads": replicas.map(led),
                "replicas": replicas.map(<[Replica]>::len),
                "keys": replicas.map(keys),
                "lag": lag.map(|(entries, _)| entries),
                "lag_shard": lag.filter(|lag| lag.0 > 0).map(|(_, shard)| shard_name(shard)),
            })
        });
        json!({
            "ok": is_ok,
            "cluster": format!("{:016x}", self.map.cluster),
            "epoch": self.map.epoch,
            "shards": self.map.used_shards(),
            "keys": self.keys(),
            "leaderless": leaderless,
            "to_move": moves.changes,
            "nodes": nodes.collect::<Vec<_>>(),
        })
    }
}

/// Number of shards that these replicas lead.
fn led(replicas: &[Replica]) -> u64 {
    replicas.iter().filter(|replica| replica.is_leader).count() as u64
}

/// Number of keys, without the meta shard.
fn keys<'r>(replicas: impl IntoIterator<Item = &'r Replica>) -> u64 {
    let of_clients = replicas.into_iter().filter(|it| it.shard != META);
    of_clients.map(|replica| replica.keys).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 2 is unreachable, node 4 has joined at the address of node 3.
    const MAP: &str = "cluster 00c0ffee00c0ffee\nepoch 12\nshards 4\nreplicas 3\nnext-node 5\n\
        node 1 1111111111111111111111111111111111111111 127.0.0.1:8001\n\
        node 2 2222222222222222222222222222222222222222 [fd00::2]:8002\n\
        node 3 3333333333333333333333333333333333333333 127.0.0.1:8004 lost\n\
        node 4 4444444444444444444444444444444444444444 127.0.0.1:8004\n\
        meta 1.1 2.1 3.1\n\
        shard 0 1.1 2.1 3.1\nshard 1 2.1 3.1 1.1\nshard 2 3.1 1.1 2.1\nshard 3 1.1 3.1 2.1\n";

    fn report(map: &str, status: [Option<&str>; 4]) -> Report {
        let map = Map::decode(map.as_bytes()).unwrap();
        let replica = |line| Replica::parse(line).unwrap();
        let status = status.map(|text| text.map(|text| text.lines().map(replica).collect()));
        let replicas = (1..).zip(status).collect();
        let releases = [(1, ["0.2.0", "1a2b3c4d"].map(|it| Some(it.to_owned())))].into();
        Report {
            map,
            replicas,
            releases,
        }
    }

    fn degraded() -> Report {
        let first = "shard=0 role=leader keys=40 lag-2=7(away) lag-3=2(away)\n\
            shard=1 role=follower keys=41\nshard=2 role=leader keys=42 lag-2=9(away) lag-3=9(away)\n\
            shard=3 role=leader keys=43 lag-2=9(away) lag-3=0(away)\nshard=meta role=leader keys=2 lag-2=1";
        report(MAP, [Some(first), None, None, Some("")])
    }

    #[test]
    fn the_table_has_a_row_for_each_member() {
        assert_eq!(
            degraded().table(false),
            "node  name      address         state        leads  replicas  keys  largest lag  version\n\
             1     11111111  127.0.0.1:8001  up           4      5         166   -            0.2.0 (1a2b3c4d)\n\
             2     22222222  [fd00::2]:8002  unreachable  -      -         -     9 (shard 2)  -\n\
             3     33333333  127.0.0.1:8004  unreachable  -      -         -     9 (shard 2)  -\n\
             4     44444444  127.0.0.1:8004  joining      0      0         0     -            -\n\
             \n\
             cluster 00c0ffee00c0ffee, epoch 12, 4 shards, 125 keys: shard 1 has no leader; \
             5 replicas to move\n"
        );
    }

    #[test]
    fn colors_do_not_change_the_alignment() {
        let table = degraded().table(true);
        for part in [
            "  \x1b[32mup\x1b[0m           4",
            "  \x1b[31munreachable\x1b[0m  -",
            "  \x1b[33mjoining\x1b[0m      0",
            ": \x1b[31mshard 1 has no leader\x1b[0m; \x1b[33m5 replicas to move\x1b[0m\n",
        ] {
            assert!(table.contains(part), "{part:?} in {table}");
        }
        let plain = ["\x1b[31m", "\x1b[32m", "\x1b[33m", "\x1b[0m"]
            .iter()
            .fold(table, |text, code| text.replace(code, ""));
        assert_eq!(plain, degraded().table(false));
    }

    #[test]
    fn json_contains_the_same_values() {
        let json = degraded().json(false);
        assert_eq!(
            json["nodes"][1].to_string(),
            "{\"address\":\"[fd00::2]:8002\",\"commit\":null,\"keys\":null,\"lag\":9,\"lag_shard\":\"2\",\"leads\":null,\
             \"name\":\"2222222222222222222222222222222222222222\",\"node\":2,\"replicas\":null,\
             \"state\":\"unreachable\",\"version\":null}"
        );
        let whole = [
            ("ok", "false"),
            ("cluster", "\"00c0ffee00c0ffee\""),
            ("epoch", "12"),
            ("shards", "4"),
            ("keys", "125"),
            ("leaderless", "[\"1\"]"),
            ("to_move", "5"),
        ];
        for (name, value) in whole {
            assert_eq!(json[name].to_string(), value, "{name}");
        }
    }

    #[test]
    fn nodes_that_replace_a_leaving_node_are_not_joining() {
        let map = MAP
            .replace("8002\n", "8002 leaving\n")
            .replace("8004 lost\n", "8003\n");
        let map = map.replace("shard 0 1.1", "shard 0 4.2");
        let report = report(&map, [Some(""); 4]);
        let moves = plan::moves(&report.map);
        let states: Vec<State> = (1..=4).map(|node| report.state(node, &moves)).collect();
        use State::{Leaving, Up};
        assert_eq!(states, [Up, Leaving, Up, Up]);
        assert!(moves.changes > 0);
        let leaderless = "shards 0, 1, 2, 3, meta have no leader";
        assert!(report.table(false).contains(leaderless));
    }
}
