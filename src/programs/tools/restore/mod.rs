//! `marline restore FILE --data DIR`: creates the data directory of a standalone node from a backup, or
//! with `--until` from an earlier state of a node. With `--into`, it [fills a running cluster](Restore) instead.

mod until;

use std::fmt::Display;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use super::backup::verify;
use super::history::time;
use super::import::restore::Restore;
use super::offline::{CommandLine, ToolError, open_keyrings, print, run_tool, usage_error};
use super::options::{Mode, connection_options, table, values};
use super::output::only_report;
use super::streams::Input;
use super::{EXIT_OK, random_hex, unix_ms};
use crate::config::environment;
use crate::directory::backup::Backup;
use crate::directory::catalog_file;
use crate::directory::files::{self, BACKUPS, Kind};
use crate::directory::identity::Identity;
use crate::directory::opening;
use crate::directory::restore::{self, Source};
use crate::disk::encryption::Keyring;
use crate::disk::real::LOCK;
use crate::topology::map::NAME_CHARS;
use crate::wire::rdb::Rdb;

const USAGE: &str = "\
Usage: marline restore FILE --data DIR [--encryption-keys FILE] [--force]
       marline restore FILE --into HOST:PORT [--encryption-keys FILE] [--force] [--allow-loss]
       marline restore DIRECTORY ... --until TIME --data DIR [--encryption-keys FILE] [--force]

Creates the data directory of a standalone node from a backup, which is verified first. The FILE - is
stdin.

With --into, it fills a running node or cluster that has no keys. A cluster first spreads the same
prefixes, so no process needs the memory for all keys. --force deletes the keys and functions of
the target first. To add keys to those of a target, use marline import.

With --until, DIR gets the keys that a node had before TIME. DIRECTORY is the data directory of that
node, which may be running; name several members if none has all shards. marline history lists the
times of deletions. TIME is like 2026-11-23T20:10:00.250Z or 2026-11-23T21:10+01:00, an age such as
10m, or Unix seconds. If a shard of a cluster has no write after TIME, name half of its replicas, or
add --incomplete if the node was up to date.

DIR must be empty or absent. --force replaces the data in it, and keeps users, backups and unknown files.

An encrypted backup needs its keyrings. The first keyring encrypts the new directory, and is created
if it does not exist.

Exit codes: 0 restored · 1 failed · 2 usage · 4 cannot connect";

/// Runs the tool with the arguments after `marline restore`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "restore",
        USAGE,
        &table::of_offline("restore"),
        args,
        restore,
    )
}

fn restore(line: &CommandLine) -> Result<i32, ToolError> {
    let reject = |names, reason| values::reject(&line.matches, names, reason).map_err(usage_error);
    if let Some(address) = line.matches.opt_str("into") {
        reject("data until incomplete", "cannot be combined with --into")?;
        return restore_into(line, &address);
    }
    for names in [table::OF_CONNECTIONS, "cluster-id allow-loss"] {
        reject(names, "requires --into HOST:PORT")?;
    }
    restore_file(line)
}

fn restore_into(line: &CommandLine, address: &str) -> Result<i32, ToolError> {
    let path = line.argument("FILE")?;
    if path.is_dir() {
        return Err(usage_error(
            "--into requires a backup; marline import reads a data directory",
        ));
    }
    let mut options = connection_options(&line.matches, environment::variable, Mode::Session)
        .map_err(usage_error)?;
    options.nodes = address
        .split(',')
        .map(values::address)
        .collect::<Result<_, _>>()
        .map_err(usage_error)?;
    let keyrings = line.keyrings()?;
    let (input, backup) = open_backup(&path, &keyrings).map_err(unchanged)?;
    let restore = Restore {
        input,
        keyrings,
        backup,
        is_forced: line.matches.opt_present("force"),
        allows_loss: line.matches.opt_present("allow-loss"),
    };
    only_report();
    let result = restore.run(&options);
    Ok(result.unwrap_or_else(|failure| failure.report(line.tool, &options)))
}

fn restore_file(line: &CommandLine) -> Result<i32, ToolError> {
    let until_ms = until_ms(line)?;
    let Some(shown) = line
        .matches
        .opt_str("data")
        .filter(|data| !matches!(&**data, "" | "none"))
    else {
        return Err(usage_error(
            "--data must name a directory, or --into a running node",
        ));
    };
    let directory = Path::new(&shown);
    let keyrings = line.matches.opt_strs("encryption-keys");
    let check_target = || match line.matches.opt_present("force") {
        true => line
            .matches
            .free
            .iter()
            .try_for_each(|it| require_outside(Path::new(it), directory))
            .map_err(unchanged),
        false => require_empty(directory).map_err(unchanged),
    };
    check_target()?;
    let data = open_data(line, until_ms, &keyrings).map_err(unchanged)?;
    let (mut target, _lock) = opening::open_for_tool(directory).map_err(unchanged)?;
    // A node may have used the directory while the backup was verified.
    check_target()?;
    // The users of the backup may be older than the lost ones, or absent, so they do not silently take their place.
    if let Err(damage) = catalog_file::read_stored(&target.disk) {
        return Err(unchanged(format!(
            "the users of {shown} cannot be kept: {damage}. Put that file back, or restore into an empty directory, \
             which gets the users of the source"
        )));
    }
    let mut files = shown.clone();
    if let Some(keyring) = keyrings.first() {
        let is_new = !Path::new(keyring).exists();
        target.keys = Some(
            opening::open_keyring(Path::new(keyring), true, unix_ms().cast_unsigned())
                .map_err(unchanged)?,
        );
        if is_new {
            print(&format!(
                "created the keyring {keyring}: keep a copy of it, the data cannot be read without it"
            ));
        }
        files.push_str(&format!(" --encryption-keys {keyring}"));
    }
    let (summary, restored) = match data {
        Data::Backup(it) => (
            verify::summary(&it.backup),
            restore::restore(&it, &target, &new_identity(it.backup.shards)),
        ),
        Data::Earlier(it) => it.restore(&target, new_identity),
    };
    let failed = |error| {
        format!("{error}\n{shown} was not restored: repeat with --force, or with another directory")
    };
    for name in restored.map_err(failed)? {
        print(&format!("kept the unknown file {name}"));
    }
    print(&format!("restored {summary}"));
    print(&format!("start it with: marline --data {files}"));
    if until_ms.is_some() {
        print(&format!(
            "or bring the missing keys back: marline import --no-overwrite HOST:PORT {files}"
        ));
    }
    Ok(EXIT_OK)
}

/// An error that has occurred before the first write.
fn unchanged(error: impl Display) -> ToolError {
    ToolError::Failed(format!("{error}; nothing was changed"))
}

/// The data to restore.
enum Data {
    Backup(Source),
    Earlier(until::State),
}

/// Verifies or loads the data. The first keyring need not exist yet.
fn open_data(
    line: &CommandLine,
    until_ms: Option<u64>,
    keyrings: &[String],
) -> Result<Data, String> {
    let is_first_new = keyrings
        .first()
        .is_some_and(|path| !Path::new(path).exists());
    let keyrings = open_keyrings(&keyrings[is_first_new.into()..])?;
    if let Some(until_ms) = until_ms {
        if until_ms > unix_ms().cast_unsigned() {
            let until = time::format(until_ms);
            // The result would be the latest state, with the mistake that the restore is to undo.
            return Err(format!(
                "{until} is in the future: check the time zone of --until. The age 0s restores the latest state"
            ));
        }
        return until::load(line, &keyrings, until_ms).map(Data::Earlier);
    }
    let (input, backup) = open_backup(Path::new(&line.matches.free[0]), &keyrings)?;
    Ok(Data::Backup(Source {
        disk: input.disk(),
        name: input.name,
        keyrings,
        backup,
    }))
}

/// Verifies a backup, which the keyrings must decrypt.
fn open_backup(path: &Path, keyrings: &[Arc<Keyring>]) -> Result<(Input, Backup), String> {
    let input = Input::open(path)?;
    let name = &input.name;
    if input.rewound().is_ok_and(|file| Rdb::new(file).is_ok()) {
        return Err(format!(
            "{name} is a dump of Redis, not a backup: start a node, and use marline import"
        ));
    }
    let backup = verify::read(&input, keyrings).map_err(|damage| damage.to_string())?;
    match backup.encrypted() {
        Some(id) => Err(format!(
            "{name} is encrypted: use --encryption-keys with an existing keyring that has key {id}"
        )),
        None => Ok((input, backup)),
    }
}

/// The time of `--until`, which directories need and a backup must not have.
fn until_ms(line: &CommandLine) -> Result<Option<u64>, ToolError> {
    let matches = &line.matches;
    match matches.opt_str("until") {
        Some(_)
            if matches.free.is_empty() || matches.free.iter().any(|it| Path::new(it).is_file()) =>
        {
            Err(usage_error(
                "--until requires the data directory of a node; a backup has only one moment",
            ))
        }
        Some(text) => time::parse(&text, unix_ms().cast_unsigned())
            .map(Some)
            .map_err(usage_error),
        None if line.argument("FILE")?.is_dir() || matches.opt_present("incomplete") => {
            Err(usage_error(
                "a data directory and --incomplete require --until TIME; marline history DIR lists times",
            ))
        }
        None => Ok(None),
    }
}

fn require_empty(directory: &Path) -> Result<(), String> {
    if !directory.exists() {
        return Ok(());
    }
    let shown = directory.display();
    let unreadable = |error| format!("{shown}: {error}");
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        if name != LOCK && name != BACKUPS {
            let name = name.display();
            return Err(format!(
                "{shown} is not empty, it contains {name} (--force replaces the data)"
            ));
        }
    }
    Ok(())
}

/// Checks that the backup is not one of the files that the restore removes.
fn require_outside(backup: &Path, directory: &Path) -> Result<(), String> {
    let (Ok(backup), Ok(directory)) = (backup.canonicalize(), directory.canonicalize()) else {
        return Ok(());
    };
    if backup == directory {
        return Err("--data must name another directory than the one that is read".to_owned());
    }
    let name = backup.strip_prefix(directory).ok().and_then(Path::to_str);
    match name.is_some_and(|name| files::kind(name) != Kind::Unknown) {
        true => Err(format!(
            "{} would be removed: copy it to another directory",
            backup.display()
        )),
        false => Ok(()),
    }
}

fn new_identity(shards: u16) -> Identity {
    Identity {
        shards,
        node: random_hex(NAME_CHARS / 2),
        seed: opening::kernel_seed(),
    }
}
