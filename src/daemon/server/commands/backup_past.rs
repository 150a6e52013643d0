//! The forms of BACKUP that read the [earlier states](crate::directory::past) of this node, for `marline unflush`.
//!
//! ```text
//!   BACKUP LIST FLUSHES                             a line for each shard's part of a FLUSHALL or FLUSHDB
//!   BACKUP name AT shard index [shard index ...]    a backup of these shards, each as of that entry of its log
//! ```
//!
//! Both read the whole log and history on a thread of the pool, so only one of them runs at a time. The second builds
//! the shards in memory, which does not count for `maxmemory`, and fails if the process cannot spare that.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::sync::Arc;

use crate::compact::CollectMap;
use crate::directory::backup;
use crate::directory::files::Files;
use crate::directory::opening;
use crate::directory::past::{self, Past};
use crate::disk::{Disk, FileInfo, ReadOnly};
use crate::machine::account;
use crate::node::Node;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::reactor::app::Cx;
use crate::wire::number;
use crate::wire::request::Args;

use super::backup_files::{EXISTS, NO_SHARD, USAGE, find, remove_after_connection};

/// Memory that must be left before each read of a file, for the keys that it contains.
const SPARE_BYTES_MIN: usize = 4 << 20;

const IN_USE: &str = "ERR the node is already reading its history; try again when that has ended";
const NO_STATE: &str = "ERR the files of this node do not have that state of the shard";

/// A directory that cannot be read while the process is short of memory.
struct Sparing(Arc<dyn Disk>);

impl ReadOnly for Sparing {
    fn files(&self) -> io::Result<Vec<FileInfo>> {
        self.0.list()
    }

    fn read_at(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        match account::can_spare(SPARE_BYTES_MIN) {
            true => self.0.read(name, offset, into),
            false => Err(io::Error::other(
                "the node lacks the memory for the earlier keys; use marline restore --until on another machine",
            )),
        }
    }
}

/// BACKUP LIST FLUSHES.
pub(super) fn list_flushes(ctx: &mut Context<'_, '_, '_>, files: Files) -> Flow {
    // The end of a log may have a flush that the cluster has discarded.
    let replicas = ctx.node.engine.keyspace.replicas();
    let applied: BTreeMap<u16, u64> = replicas
        .map(|it| (it.number(), it.applied().index))
        .collect_map();
    let list = move || {
        let mut text = String::new();
        for listed in read(&files)?.listed_flushes() {
            let part = &listed.part;
            if applied.get(&part.shard).is_none_or(|&it| part.before < it) {
                let _ = writeln!(text, "{listed}");
            }
        }
        Ok(TaskResult::Bulk(text.into_bytes()))
    };
    run_alone(ctx, list, |_| {})
}

/// BACKUP name AT. `pairs` are the arguments after AT.
pub(super) fn create(
    ctx: &mut Context<'_, '_, '_>,
    files: Files,
    name: String,
    pairs: Args<'_>,
) -> Flow {
    let numbers: Option<Vec<u64>> = pairs.iter().map(number::parse_u64).collect();
    let Some(numbers) = numbers.filter(|it| it.len() % 2 == 0) else {
        return ctx.error(USAGE);
    };
    let count = ctx.node.engine.keyspace.count();
    let state = |pair: &[u64]| {
        Some((
            u16::try_from(pair[0]).ok().filter(|&it| it < count)?,
            pair[1],
        ))
    };
    let Some(states): Option<BTreeMap<u16, u64>> = numbers.chunks(2).map(state).collect() else {
        return ctx.error(NO_SHARD);
    };
    if ctx.node.waiting.backups.iter().any(|it| it.0 == name) {
        return ctx.error(EXISTS);
    }
    let (conn, file) = (ctx.conn, name.clone());
    let keys_path = ctx.node.config.options.backup_keys.clone();
    let write = move || {
        if find(&*files.backups, &file)?.is_some() {
            return Ok(TaskResult::Error(EXISTS.to_owned()));
        }
        let keyring = keys_path.as_deref().map(opening::open_backup_keyring);
        let keyring = keyring.transpose().map_err(io::Error::other)?;
        let past = read(&files)?;
        let Some(plans) = past.plan_states(&states) else {
            return Ok(TaskResult::Error(NO_STATE.to_owned()));
        };
        let shards = past.load(&plans).map_err(io::Error::other)?;
        let count = past::shard_count_of(std::slice::from_ref(&past), &shards);
        past::saving::write(&files, &file, count, shards, keyring.as_deref())?;
        Ok(TaskResult::Ok)
    };
    run_alone(ctx, write, move |cx| {
        if backup::is_fetched(&name) {
            remove_after_connection(cx, name, conn);
        }
    })
}

/// Reads the directory of this node.
fn read(files: &Files) -> io::Result<Past> {
    let disk: Arc<dyn Disk> = Arc::new(Sparing(Arc::clone(&files.disk)));
    let keyrings = Vec::from_iter(files.keys.as_ref().map(|it| Arc::clone(&it.keyring)));
    past::repeat_reading(|| Past::read(&disk, &keyrings, u64::MAX, &mut |_, _, _| {}))
        .map_err(io::Error::other)
}

/// Runs `task` on another thread, unless such a task is running. `on_created` is called if its result is `OK`.
fn run_alone(
    ctx: &mut Context<'_, '_, '_>,
    task: impl FnOnce() -> io::Result<TaskResult> + Send + 'static,
    on_created: impl FnOnce(&mut Cx<'_, Node>) + 'static,
) -> Flow {
    if ctx.node.waiting.reading_past.is_some() {
        return ctx.error(IN_USE);
    }
    ctx.node.waiting.reading_past = Some(ctx.node.other_bytes());
    let conn = ctx.conn;
    ctx.net.defer_to_thread(task, move |cx, result| {
        cx.app.waiting.reading_past = None;
        let result = result.unwrap_or_else(|error| TaskResult::Error(format!("ERR {error}")));
        if matches!(result, TaskResult::Ok) {
            on_created(cx);
        }
        cx.net.post(conn, Message::Done(result));
    });
    Flow::Later(LateReply::WHEN_DONE)
}
