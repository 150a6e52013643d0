//! `marline spread PREFIX` and `marline gather PREFIX`: request a move, and follow it until none is pending.
//!
//! If a node fails, the next member is queried. The move continues without this tool, which can be run again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::HumanDuration;

use super::report::{self, Row};
use crate::config::shell::quoted;
use crate::slot;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::options::{Move, Options};
use crate::tools::output::{MoveProgress, print, print_error};
use crate::tools::{EXIT_CONNECT, EXIT_ERROR, EXIT_OK, Tool, interrupt_flag, members};

/// Default timeout of a reply, which may wait for an election.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// Attempts while the outcome of the request is unknown. Repeating it is harmless.
const ATTEMPTS: usize = 3;
/// Time between two queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(500);
/// The tool ends if no member has replied for this time.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(60);

/// The note after a spread that cluster clients do not see.
const ONE_MASTER: &str = "clients in cluster mode still send all commands to one node. \
    CONFIG SET cluster-masters all shows them every leader; clients that add up DBSIZE or SCAN of all masters then count each key several times";

/// Requests the move, and waits for its end.
pub(in crate::tools) fn run(options: &Options, tool: Tool, request: &Move) -> Result<i32, Failure> {
    let (interrupt, prefix) = (interrupt_flag(), request.prefix.as_bytes());
    let target = Target::new(options)?.with_default_timeout(REPLY_TIMEOUT);
    let mut connection = Connection::open(&target, Some(&interrupt))?;
    let (_, map) = members::name_and_map(&target, &mut connection)?;
    let (command, placement, result) = match tool {
        Tool::Spread => ("CLUSTER SPREAD", "spread", "is spread"),
        _ => ("CLUSTER GATHER", "main", "is in one shard"),
    };
    if tool == Tool::Spread {
        for warning in report::warnings(&mut connection, &request.prefix)? {
            print_error(tool, &format!("warning: {warning}"));
        }
    }
    send(&mut connection, command, request)?;
    let others = target.members(&map);
    let mut cluster = Cluster {
        nodes: [target.clone()].into_iter().chain(others).collect(),
        connection: Some(connection),
        interrupt,
    };
    let rows = cluster.follow(tool, request.wait)?;
    let (pinned, ranges): (Vec<&Row>, Vec<&Row>) =
        rows.iter().partition(|it| it.text("placement") == "pinned");
    for key in &pinned {
        print_error(
            tool,
            &format!(
                "{}: {}",
                quoted(key.prefix()),
                key.text("reason").replace("FORCE", "--force")
            ),
        );
    }
    let range = ranges
        .into_iter()
        .filter(|it| prefix.starts_with(it.prefix()))
        .max_by_key(|it| it.prefix().len());
    let size = match range.filter(|it| it.text("placement") == placement) {
        Some(range) if range.prefix() == prefix => format!(": {}", range.size()),
        Some(_) => String::new(),
        None => return Err(Failure::error("another command has reversed the move")),
    };
    if pinned
        .iter()
        .any(|it| slot::hash_tag(it.prefix()).starts_with(prefix))
    {
        return Err(Failure::error(format!(
            "{} has moved, except for the keys above, which remain usable",
            quoted(prefix)
        )));
    }
    print(format!("{} {result}{size}\n", quoted(prefix)).as_bytes())?;
    if tool == Tool::Spread && cluster.shows_one_master() {
        print_error(tool, ONE_MASTER);
    }
    Ok(EXIT_OK)
}

fn send(connection: &mut Connection, command: &'static str, request: &Move) -> Result<(), Failure> {
    let words: Vec<&str> = command
        .split(' ')
        .chain([&*request.prefix])
        .chain(request.is_forced.then_some("FORCE"))
        .collect();
    let mut attempt = 1;
    loop {
        match connection
            .call(&words)?
            .error()
            .map(String::from_utf8_lossy)
        {
            None => return Ok(()),
            Some(text) if text.starts_with("UNKNOWN ") && attempt < ATTEMPTS => attempt += 1,
            Some(text) => return Err(Failure::error(text.replace("add FORCE", "add --force"))),
        }
    }
}

/// The members, of which the first is queried.
struct Cluster<'o> {
    nodes: VecDeque<Target<'o>>,
    connection: Option<Connection>,
    interrupt: Arc<AtomicBool>,
}

impl Cluster<'_> {
    /// The ranges, and whether all moves have ended.
    fn query(&mut self) -> Result<(Vec<Row>, bool), ConnectionError> {
        let open = || Connection::open(&self.nodes[0], Some(&self.interrupt));
        let mut connection = self.connection.take().map_or_else(open, Ok)?;
        let info = members::text(&mut connection, "CLUSTER INFO")?;
        let ranges = report::read(&mut connection, "CLUSTER RANGES")?;
        self.connection = Some(connection);
        // A member that has just restarted may not know of the move yet.
        let is_done = info.lines().any(|it| it == "marline_moves_pending:0")
            && ranges.iter().all(|it| it.text("state") == "stable");
        Ok((ranges, is_done))
    }

    /// Whether cluster clients are shown one master although there are several members.
    fn shows_one_master(&mut self) -> bool {
        let info = (self.connection.as_mut()).and_then(|it| members::text(it, "CLUSTER INFO").ok());
        let has = |line: &str| info.iter().flat_map(|it| it.lines()).any(|it| it == line);
        has("cluster_size:1") && !has("cluster_known_nodes:1")
    }

    /// Returns the ranges when no move is pending.
    fn follow(&mut self, tool: Tool, wait: Option<Duration>) -> Result<Vec<Row>, Failure> {
        let stopped = |code, text: &str| {
            Failure::Exit(
                code,
                format!("{text}\nThe move continues. To follow it, run the same command again."),
            )
        };
        let (begun, mut last_reply, mut progress) =
            (Instant::now(), Instant::now(), Progress::new(tool));
        while !self.interrupt.load(Ordering::Relaxed) {
            match self.query() {
                Ok((ranges, true)) => return Ok(ranges),
                Ok((ranges, false)) => {
                    last_reply = Instant::now();
                    progress.show_ranges(&ranges);
                }
                Err(ConnectionError::Interrupted) => break,
                Err(error) => {
                    if matches!(error, ConnectionError::Rejected(..)) {
                        last_reply = Instant::now();
                    }
                    let text = error.message(&self.nodes[0]);
                    if !error.is_temporary() || last_reply.elapsed() >= MEMBERS_TIMEOUT {
                        return Err(stopped(error.exit_code(), &text));
                    }
                    progress.show("error".to_owned(), text);
                    self.nodes.rotate_left(1);
                }
            }
            if wait.is_some_and(|it| begun.elapsed() >= it) {
                return Err(stopped(EXIT_ERROR, "--wait has expired"));
            }
            thread::sleep(QUERY_INTERVAL);
        }
        Err(stopped(EXIT_CONNECT, "interrupted"))
    }
}

/// A progress bar on a terminal. Elsewhere a line for each tenth and each pause, and after [`REPORT_INTERVAL`].
struct Progress {
    shown: MoveProgress,
    /// The percent from which the move has run without a pause, and since when.
    start: Option<(u64, Instant)>,
}

impl Progress {
    fn new(tool: Tool) -> Progress {
        Progress {
            shown: MoveProgress::new(tool, 100, "{bar:30} {msg}"),
            start: None,
        }
    }

    fn show_ranges(&mut self, ranges: &[Row]) {
        let Some(range) = ranges
            .iter()
            .find(|it| matches!(it.text("state"), "moving" | "paused"))
        else {
            return self.show("waiting".to_owned(), "waiting for the shards".to_owned());
        };
        let (percent, reason, mut text) = (
            range.number("progress"),
            range.text("reason"),
            range.state(),
        );
        self.start
            .take_if(|it| percent == 0 || percent < it.0 || !reason.is_empty());
        let (first, since) = *self.start.get_or_insert((percent, Instant::now()));
        if let Some(each) = since.elapsed().checked_div((percent - first) as u32) {
            text += &format!(
                ", about {} left",
                HumanDuration(each * 100u32.saturating_sub(percent as u32))
            );
        }
        self.shown.bar.set_position(percent);
        self.show(format!("{} {reason}", percent / 10), text);
    }

    fn show(&mut self, stage: String, text: String) {
        self.shown.report(stage, &text);
        self.shown.bar.set_message(text);
    }
}
