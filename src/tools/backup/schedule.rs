//! `marline backup --every TIME --keep N DIRECTORY`: backups whose names are their times.
//!
//! The directory is the only state: the next backup is due one interval after its newest one, also after a restart.
//! Old backups are removed only after a new one is stored, and other files are left alone.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::machine::systemd;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::offline::open_keyrings;
use crate::tools::options::Options;
use crate::tools::options::backups::Backups;
use crate::tools::output::{print, print_error};
use crate::tools::{EXIT_OK, Tool, interrupt_flag, unix_ms};

use super::fetch;

/// The name of a backup, as a format of its time in UTC.
const NAME: &str = "marline-%Y%m%dT%H%M%SZ.backup";
/// Longest time between a failure and the next attempt, in seconds.
const RETRY_S: i64 = 60;
/// Time between two looks at the clock.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs `marline backup`.
pub(in crate::tools) fn run(options: &Options, backups: &Backups) -> Result<i32, Failure> {
    let (path, interrupt) = (&backups.path, interrupt_flag());
    let keyrings = open_keyrings(&backups.keyrings).map_err(Failure::error)?;
    let target = Target::new(options)?;
    if backups.every_s.is_none() && backups.keep.is_none() {
        return fetch::store(&target, path, &keyrings, &interrupt).map(|()| EXIT_OK);
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| failure("create the directory", path, &error))?;
    // Two backups in one second would have the same name.
    let every_s = i64::from(backups.every_s.unwrap_or(1));
    let mut due_s = stored(path, now_s())?
        .last()
        .map_or(0, |(at_s, _)| at_s + every_s);
    if backups.every_s.is_some() && due_s > now_s() {
        let due = Timestamp::from_second(due_s).unwrap_or(Timestamp::MAX);
        print(format!("the next backup is due at {due}\n").as_bytes())?;
    }
    systemd::notify("READY=1");
    while wait_until(due_s, every_s, &interrupt) {
        let at_s = now_s();
        match add(options, backups, at_s, &interrupt) {
            result if backups.every_s.is_none() => return result.map(|()| EXIT_OK),
            Ok(()) => due_s = at_s + every_s,
            Err(_) if interrupt.load(Ordering::Relaxed) => {}
            Err(failure) => {
                let pause_s = every_s.min(RETRY_S);
                failure.report(Tool::Backup, options);
                print_error(Tool::Backup, &format!("trying again in {pause_s} s"));
                due_s = now_s() + pause_s;
            }
        }
    }
    backups
        .every_s
        .map(|_| EXIT_OK)
        .ok_or_else(|| Failure::error("interrupted"))
}

fn now_s() -> i64 {
    unix_ms() / 1000
}

/// Waits for a time, unless the clock was set back so far that it is more than `every_s` ahead. Returns false after
/// Ctrl-C.
fn wait_until(due_s: i64, every_s: i64, interrupt: &AtomicBool) -> bool {
    while (due_s - every_s..due_s).contains(&now_s()) && !interrupt.load(Ordering::Relaxed) {
        thread::sleep(PAUSE);
    }
    !interrupt.load(Ordering::Relaxed)
}

/// Stores the backup of the time `at_s`, and removes the oldest ones. Files with secrets are read again.
fn add(
    options: &Options,
    backups: &Backups,
    at_s: i64,
    interrupt: &Arc<AtomicBool>,
) -> Result<(), Failure> {
    let keyrings = open_keyrings(&backups.keyrings).map_err(Failure::error)?;
    let target =
        Target::new(options)?.with_default_timeout(Duration::from_secs(RETRY_S.unsigned_abs()));
    fetch::store(
        &target,
        &backups.path.join(name_of(at_s)),
        &keyrings,
        interrupt,
    )?;
    let all = stored(&backups.path, at_s)?;
    for (_, path) in &all[..all.len().saturating_sub(backups.keep.unwrap_or(usize::MAX))] {
        fs::remove_file(path).map_err(|error| failure("remove", path, &error))?;
        print(format!("removed {}\n", path.display()).as_bytes())?;
    }
    Ok(())
}

fn name_of(at_s: i64) -> String {
    Timestamp::from_second(at_s)
        .unwrap_or_default()
        .strftime(NAME)
        .to_string()
}

/// The backups in a directory up to the time `until_s`, the oldest first. Later ones stem from a wrong clock.
fn stored(directory: &Path, until_s: i64) -> Result<Vec<(i64, PathBuf)>, Failure> {
    let time_of = |name: &str| {
        let at_s = Offset::UTC
            .to_timestamp(DateTime::strptime(NAME, name).ok()?)
            .ok()?
            .as_second();
        (name_of(at_s) == name && at_s <= until_s).then_some(at_s)
    };
    let entries = fs::read_dir(directory).map_err(|error| failure("read", directory, &error))?;
    let files = entries.flatten().filter(|entry| entry.path().is_file());
    let mut all: Vec<_> = files
        .filter_map(|it| Some((time_of(it.file_name().to_str()?)?, it.path())))
        .collect();
    all.sort();
    Ok(all)
}

fn failure(verb: &str, path: &Path, error: &std::io::Error) -> Failure {
    Failure::error(format!("cannot {verb} {}: {error}", path.display()))
}
