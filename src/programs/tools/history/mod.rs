//! `marline history DIR`: lists the commands that have deleted keys, with the times that `restore --until` takes.

pub(super) mod directories;
pub(super) mod time;

use std::collections::BTreeMap;
use std::io::ErrorKind;

use crate::command::codec::Encoded;
use crate::command::encode::Change;
use crate::command::glob::Glob;
use crate::command::loan::{self, Record};
use crate::command::op::Action;
use crate::compact::CompactSort;
use crate::directory::past;
use crate::shard::committed::Step;

use super::failure::Failure;
use super::offline::{CommandLine, ToolError, run_tool, usage_error};
use super::options::table;
use super::output::{counted, print};
use super::{EXIT_ERROR, EXIT_OK};

const USAGE: &str = "\
Usage: marline history DIRECTORY ... [--pattern GLOB] [--encryption-keys FILE]

Lists FLUSHALL, FLUSHDB, SWAPDB and deleted keys in the log of a node, which may be running. The
deletions of one second share a line. Name several members if none has all shards.

marline restore DIRECTORY --until TIME, with the time of a line, restores the keys just before it.

Exit codes: 0 listed · 1 damaged, or cannot be read · 2 usage";

/// Keys that a line names.
const NAMED_MAX: usize = 3;
/// Bytes of a key that are printed.
const KEY_BYTES_MAX: usize = 80;

/// The keys of a database that were deleted within one second.
#[derive(Default)]
struct Deletions {
    /// Time of the first one.
    at_ms: u64,
    count: u64,
    named: Vec<String>,
}

/// Deletions by second, database and shard.
type Seconds = BTreeMap<(u64, u8, u16), Deletions>;

/// What the log of a directory has shown so far.
#[derive(Default)]
struct Gathered {
    seconds: Seconds,
    /// Shard and index of the entry in which a step of a move has begun. Its keys leave the shard, but still exist.
    moving: Option<(u16, u64)>,
}

/// Runs the tool with the arguments after `marline history`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool("history", USAGE, &table::of_offline("history"), args, list)
}

fn list(line: &CommandLine) -> Result<i32, ToolError> {
    if line.matches.free.is_empty() {
        return Err(usage_error("expected an argument: DIRECTORY"));
    }
    let pattern = line.matches.opt_str("pattern");
    let glob = pattern.as_ref().map(|it| Glob::new(it.as_bytes()));
    let gather = |all: &mut Gathered, shard, step: &Step<'_>, change: &Change<'_>| {
        if let Change::Loan(record) = change {
            let is_step =
                loan::is_of_move(record) && matches!(Record::decode(record), Ok(Record::Step(_)));
            all.moving = is_step.then_some((shard, step.index));
        } else if let Change::One(op) = change
            && all.moving != Some((shard, step.index))
            && matches!(op.action, Action::Del | Action::GetDel)
            && glob.as_ref().is_none_or(|it| it.matches(op.key))
        {
            all.seconds
                .entry((step.at_ms / 1000, op.db, shard))
                .or_default()
                .add(step.at_ms, op.key);
        }
    };
    let (pasts, seconds) =
        directories::read(&line.matches.free, &line.keyrings()?, u64::MAX, gather)?;
    let mut lines = deletion_lines(seconds);
    lines.extend(
        past::flushes(&pasts)
            .into_iter()
            .map(|it| (it.at_ms, it.command.to_string())),
    );
    lines.compact_sort_by_key(|(at_ms, _)| *at_ms);
    let lines = lines
        .iter()
        .map(|(at_ms, text)| format!("{} {text}\n", time::format(*at_ms)));
    let text = format!(
        "# {}\n{}",
        directories::reach(&pasts),
        lines.collect::<String>()
    );
    match print(text.as_bytes()) {
        Ok(()) => Ok(EXIT_OK),
        Err(Failure::Stdout(error)) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to stdout: {error}").into())
        }
        Err(_) => Ok(EXIT_ERROR),
    }
}

impl Deletions {
    fn add(&mut self, at_ms: u64, key: &[u8]) {
        if self.count == 0 {
            self.at_ms = at_ms;
        }
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            let rest = if key.len() > KEY_BYTES_MAX { "…" } else { "" };
            self.named.push(format!(
                "\"{}\"{rest}",
                key[..key.len().min(KEY_BYTES_MAX)].escape_ascii()
            ));
        }
    }
}

/// A line for each second and database, with its time. Each shard counts once, although several directories have it.
fn deletion_lines(directories: Vec<Gathered>) -> Vec<(u64, String)> {
    let mut all: Vec<_> = directories.into_iter().flat_map(|it| it.seconds).collect();
    all.compact_sort_by_key(|(place, it)| (*place, u64::MAX - it.count));
    all.dedup_by_key(|(place, _)| *place);
    let line = |shards: &[((u64, u8, u16), Deletions)]| {
        let (((_, db, _), _), shards) = (&shards[0], shards.iter().map(|(_, it)| it));
        let count: u64 = shards.clone().map(|it| it.count).sum();
        let named: Vec<&str> = shards
            .clone()
            .flat_map(|it| &it.named)
            .take(NAMED_MAX)
            .map(String::as_str)
            .collect();
        let rest = if count > NAMED_MAX as u64 { " …" } else { "" };
        let text = format!(
            "DEL of {} in database {db}: {}{rest}",
            counted(count, "key"),
            named.join(" ")
        );
        (shards.map(|it| it.at_ms).min().unwrap_or(0), text)
    };
    all.chunk_by(|(one, _), (other, _)| (one.0, one.1) == (other.0, other.1))
        .map(line)
        .collect()
}
