//! BACKUP: shards that this node leads at one moment, as a file in the data directory.
//!
//! ```text
//!   BACKUP name [shard ...]          creates it, answers when it is durable; without shards, it contains all
//!   BACKUP LIST                      names and sizes
//!   BACKUP READ name offset count    a part of it, at most 1 MiB; empty at the end
//!   BACKUP REMOVE name               removes it
//!   BACKUP STORED AGE seconds        notes for the health that a complete backup of this age is stored elsewhere
//!   BACKUP CUT BEGIN | END token     with loans: backups that begin in between show one moment of the cluster
//!   BACKUP CUT STATE name            `begun`; else `idle` if it could begin at once, or `busy`. Delays other snapshots
//!   BACKUP LIST FLUSHES, name AT …   see [`backup_past`]
//! ```
//!
//! A name is not a path: clients cannot write elsewhere on the disk. In a cluster, `marline backup` requests each shard
//! from its leader. The node removes [such a copy](is_fetched) when the connection of the tool ends, and at its start.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::catalog::settings::LAST_BACKUP;
use crate::command::parse;
use crate::directory::backup::{CatalogBlock, is_fetched};
use crate::directory::opening;
use crate::disk::Disk;
use crate::disk::encryption::Keyring;
use crate::disk::publish::is_temporary;
use crate::engine::snapshots::{BackupError, QueuedBackup};
use crate::features::loans::cut;
use crate::node::Node;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::server::catalog;
use crate::wire::number;
use crate::wire::request::Args;

use super::backup_files::{
    EXISTS, NO_SHARD, NOT_FOUND, USAGE, find, remove, remove_after_connection,
};
use super::backup_past;
use super::server::{MEMORY_ONLY, SAVING_FAILED};

/// Longest name in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Longest reply to READ in bytes.
const READ_BYTES_MAX: u64 = 1 << 20;
/// Words that cannot be names.
const RESERVED: [&str; 4] = ["LIST", "READ", "REMOVE", "HELP"];

const BAD_NAME: &str =
    "ERR a backup's name has at most 128 letters, digits, '-', '_' and '.', the first no '.'";

/// The reply to a client that has waited for its backup.
pub fn result(result: Result<(), BackupError>) -> TaskResult {
    TaskResult::Error(match result {
        Ok(()) => return TaskResult::Ok,
        Err(BackupError::Incomplete) => SAVING_FAILED.to_owned(),
        Err(BackupError::NotLeader(shard)) => format!(
            "ERR this node does not lead shard {shard}; marline backup saves every shard of a cluster"
        ),
    })
}

/// BACKUP.
pub fn backup(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(files) = ctx.node.engine.snapshots.files().cloned() else {
        return ctx.error(MEMORY_ONLY);
    };
    let disk = Arc::clone(&files.backups);
    let word = args.at(1);
    match args.len() {
        2 if parse::is(word, "LIST") => ctx.run_task(move || list(&*disk)),
        3 if parse::is(word, "LIST") && parse::is(args.at(2), "FLUSHES") => {
            backup_past::list_flushes(ctx, files)
        }
        3 if parse::is(word, "REMOVE") => match valid_name(args.at(2)) {
            Some(name) => ctx.run_task(move || remove(&*disk, &name)),
            None => ctx.error(BAD_NAME),
        },
        5 if parse::is(word, "READ") => read(ctx, disk, args),
        4 if parse::is(word, "STORED") && parse::is(args.at(2), "AGE") => {
            note_stored(ctx, args.at(3))
        }
        3.. if parse::is(word, "CUT")
            && ctx.node.has_loans()
            && let Some(flow) = of_cut(ctx, args) =>
        {
            flow
        }
        _ if RESERVED.iter().any(|reserved| parse::is(word, reserved)) => ctx.error(USAGE),
        4.. if parse::is(args.at(2), "AT") => match valid_name(word) {
            Some(name) => backup_past::create(ctx, files, name, args.skip(3)),
            None => ctx.error(BAD_NAME),
        },
        _ => create(ctx, disk, args),
    }
}

/// BACKUP CUT; `None` if that is the name of a backup.
fn of_cut(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let is = |word: &str, len: usize| parse::is(args.at(2), word) && args.len() == len;
    if is("STATE", 4) {
        let engine = &mut ctx.node.engine;
        ctx.reply
            .simple(match engine.snapshots.has_begun(args.at(3)) {
                true => "begun",
                false if engine.prepare_cut() => "idle",
                false => "busy",
            });
        return Some(Flow::Continue);
    }
    (is("BEGIN", 3) || is("END", 4)).then(|| cut::request(ctx, args.get(3)))
}

fn note_stored(ctx: &mut Context<'_, '_, '_>, age_s: &[u8]) -> Flow {
    let Some(age_s) = number::parse_u64(age_s) else {
        return ctx.error(USAGE);
    };
    let age_s = age_s.min(ctx.node.backup_age_s().unwrap_or(u64::MAX));
    let at_s = (ctx.node.engine.unix_ms() / 1000).saturating_sub(age_s);
    catalog::change_settings(ctx, [(LAST_BACKUP.to_owned(), at_s.to_string())].into())
}

fn valid_name(word: &[u8]) -> Option<String> {
    let is_allowed = |&byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&word.len())
        && word.iter().all(is_allowed)
        && !word.starts_with(b".");
    let text = std::str::from_utf8(word).ok()?;
    (is_valid && !is_temporary(text)).then(|| text.to_owned())
}

/// The shards named in the arguments, in order. `None` if one does not exist.
fn shards(count: u16, args: Args<'_>) -> Option<Vec<u16>> {
    let parse = |word| u16::try_from(number::parse_u64(word)?).ok();
    let shards: Option<BTreeSet<u16>> = args.iter().map(parse).collect();
    let shards = shards?;
    let exists = shards.last().is_none_or(|&last| last < count);
    exists.then(|| shards.into_iter().collect())
}

fn create(ctx: &mut Context<'_, '_, '_>, disk: Arc<dyn Disk>, args: Args<'_>) -> Flow {
    let Some(name) = valid_name(args.at(1)) else {
        return ctx.error(BAD_NAME);
    };
    let Some(shards) = shards(ctx.node.engine.keyspace.count(), args.skip(2)) else {
        return ctx.error(NO_SHARD);
    };
    let (conn, wanted) = (ctx.conn, name.clone());
    let path = ctx.node.config.options.backup_keys.clone();
    let prepare = move || {
        let keyring = path
            .as_deref()
            .map(opening::open_backup_keyring)
            .transpose();
        io::Result::Ok((find(&*disk, &wanted)?, keyring.map_err(io::Error::other)?))
    };
    ctx.net.defer_to_thread(prepare, move |cx, found| {
        // The backup needs a lease at a time after its request, and this turn may have begun before that.
        cx.app.engine.advance_time(cx.net.clock());
        let text = match found {
            Ok((None, keyring)) if queue(cx.app, &name, shards, keyring.clone()) => {
                cx.app.waiting.backups.push((name.clone(), conn));
                if is_fetched(&name) {
                    remove_after_connection(cx, name, conn);
                }
                return;
            }
            Ok(_) => EXISTS.to_owned(),
            Err(error) => format!("ERR {error}"),
        };
        cx.net.post(conn, Message::Done(TaskResult::Error(text)));
    });
    Flow::Later(LateReply::WHEN_DONE)
}

/// Queues a backup. The one with shard 0 has the catalog. Returns false if the name is in use.
fn queue(node: &mut Node, name: &str, shards: Vec<u16>, keyring: Option<Arc<Keyring>>) -> bool {
    let catalog = shards
        .first()
        .is_none_or(|&it| it == 0)
        .then(|| node.catalog.current.clone());
    node.engine.queue_backup(QueuedBackup {
        name: name.to_owned(),
        shards,
        catalog: catalog.and_then(CatalogBlock::new),
        keyring,
    })
}

fn list(disk: &dyn Disk) -> io::Result<TaskResult> {
    let files = disk.list()?;
    let complete = files.into_iter().filter(|file| !is_temporary(&file.name));
    let fields = complete.map(|file| (file.name, vec![("bytes", file.bytes.to_string())]));
    Ok(TaskResult::Fields(fields.collect()))
}

fn read(ctx: &mut Context<'_, '_, '_>, disk: Arc<dyn Disk>, args: Args<'_>) -> Flow {
    let number = |at: usize| number::parse_u64(args.at(at));
    let (Some(name), Some(offset), Some(count)) = (valid_name(args.at(2)), number(3), number(4))
    else {
        return ctx.error(USAGE);
    };
    ctx.run_task(move || {
        if find(&*disk, &name)?.is_none() {
            return Ok(TaskResult::Error(NOT_FOUND.to_owned()));
        }
        let mut bytes = vec![0; count.min(READ_BYTES_MAX) as usize];
        let len = disk.read(&name, offset, &mut bytes)?;
        bytes.truncate(len);
        Ok(TaskResult::Bulk(bytes))
    })
}
