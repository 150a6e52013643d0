//! `marline restore FILE --data DIR`: creates the data directory of a standalone node from a backup.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use super::backup::verify;
use super::offline::{CommandLine, EXIT_OK, kernel_seed, print, run_tool, usage_error};
use super::options::table;
use crate::data::files::{self, BACKUPS, Kind};
use crate::data::identity::Identity;
use crate::data::restore::{self, Source};
use crate::data::{backup, opening};
use crate::disk::real::LOCK;
use crate::disk::{Damage, Disk};
use crate::topology::map::NAME_CHARS;

const USAGE: &str = "\
Usage: marline restore FILE --data DIR [--encryption-keys FILE] [--force]

Creates the data directory of a standalone node from a backup, which is verified first. To restore
into a running node or a cluster, use marline import.

DIR must be empty or absent. --force replaces the data in it, and keeps users, backups and unknown files.

An encrypted backup needs its keyrings. The first keyring encrypts the new directory, and is created
if it does not exist.

Exit codes: 0 restored · 1 failed · 2 usage";

/// Runs the tool with the arguments after `marline restore`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "restore",
        USAGE,
        &table::of_offline("restore"),
        args,
        restore_file,
    )
}

fn restore_file(line: &CommandLine) -> Result<i32, i32> {
    let path = line.argument("FILE")?;
    let Some(shown) = line
        .matches
        .opt_str("data")
        .filter(|data| !matches!(&**data, "" | "none"))
    else {
        return Err(usage_error(line.tool, &"--data must name a directory"));
    };
    let directory = Path::new(&shown);
    let keyrings = line.matches.opt_strs("encryption-keys");
    let unchanged = |error: String| line.fail(format!("{error}; nothing was changed"));
    let check_target = || match line.matches.opt_present("force") {
        true => require_outside(&path, directory).map_err(unchanged),
        false => require_empty(directory).map_err(unchanged),
    };
    check_target()?;
    let source = open_source(&path, &keyrings).map_err(unchanged)?;
    let (mut target, _lock) = opening::open(directory, None, 0).map_err(unchanged)?;
    // A node may have used the directory while the backup was verified.
    check_target()?;
    let mut start = format!("marline --data {shown}");
    if let Some(keyring) = keyrings.first() {
        let is_new = !Path::new(keyring).exists();
        target.keys =
            Some(opening::open_keyring(Path::new(keyring), true, now_ms()).map_err(unchanged)?);
        if is_new {
            print(&format!(
                "created the keyring {keyring}: keep a copy of it, the data cannot be read without it"
            ));
        }
        start.push_str(&format!(" --encryption-keys {keyring}"));
    }
    let restored = restore::restore(&source, &target, &new_identity(source.backup.shards));
    let failed = |error| {
        format!("{error}\n{shown} was not restored: repeat with --force, or with another directory")
    };
    for name in restored.map_err(|error| line.fail(failed(error)))? {
        print(&format!("kept the unknown file {name}"));
    }
    print(&format!("restored {}", verify::summary(&source.backup)));
    print(&format!("start it with: {start}"));
    Ok(EXIT_OK)
}

/// Verifies the backup. The first keyring need not exist yet.
fn open_source(path: &Path, keyrings: &[String]) -> Result<Source, String> {
    let is_first_new = keyrings
        .first()
        .is_some_and(|path| !Path::new(path).exists());
    let open = |path| Ok(opening::open_keyring(Path::new(path), false, 0)?.keyring);
    let existing = keyrings.iter().skip(is_first_new.into());
    let keyrings = existing.map(open).collect::<Result<Vec<_>, String>>()?;
    let (disk, name) = opening::open_parent(path)?;
    let (disk, file): (Arc<dyn Disk>, _) = (Arc::new(disk), path.display().to_string());
    match backup::read(&disk, &name, &keyrings, &mut |_| {}, &mut |_, _, _| true) {
        Err(damage) => Err(Damage { file, ..damage }.to_string()),
        Ok(backup) => match backup.encrypted() {
            Some(id) => Err(format!(
                "{file} is encrypted: use --encryption-keys with an existing keyring that has key {id}"
            )),
            None => Ok(Source {
                disk,
                name,
                keyrings,
                backup,
            }),
        },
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
    let mut random = [0; NAME_CHARS / 2];
    opening::kernel_entropy()(&mut random);
    Identity {
        shards,
        node: random.iter().map(|byte| format!("{byte:02x}")).collect(),
        seed: kernel_seed(),
    }
}

#[expect(clippy::disallowed_methods, reason = "the tool has no reactor")]
fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}
