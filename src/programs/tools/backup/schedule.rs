//! `marline backup --every TIME --keep N DIRECTORY`: backups whose names are their times.
//!
//! The directory is the only state: the next backup is due one interval after its newest one, also after a restart.
//! It also names the source of each backup. Another source is refused unless `--cluster-id` names it, and `--keep`
//! removes only backups of the source that is saved.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;

use crate::client::cluster_id::ClusterId;
use crate::client::identity::Expected;
use crate::machine::{systemd, usage};
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::offline::open_keyrings;
use crate::tools::options::Options;
use crate::tools::options::backups::Backups;
use crate::tools::output::{counted, print_error, print_report, print_warning};
use crate::tools::streams::Output;
use crate::tools::{EXIT_OK, Tool, interrupt_flag, unix_ms};

use super::directory::{Directory, failure};
use super::fetch;
use super::source::{Source, refusal};

/// Seconds by which the age of a backup may differ between its name and the note of its source.
const AGE_TOLERANCE_S: u64 = 10;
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
        let output = Output::begin(path)?;
        let source = Source::find(&target, None, &interrupt)?;
        return fetch::store(&source, output, &keyrings, || Ok(())).map(|()| EXIT_OK);
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| failure("create the directory", path, &error))?;
    // Two backups in one second would have the same name.
    let every_s = i64::from(backups.every_s.unwrap_or(1));
    let stored = Directory::read(path, now_s())?.backups;
    let (mut due_s, mut last_id) = (stored.last().map_or(0, |at_s| at_s + every_s), None);
    if backups.every_s.is_some() && due_s > now_s() {
        let due = Timestamp::from_second(due_s).unwrap_or(Timestamp::MAX);
        print_report(&format!("the next backup is due at {due}\n"));
    }
    systemd::notify("READY=1");
    while wait_until(due_s, every_s, &interrupt) {
        let at_s = now_s();
        match add(options, backups, at_s, &mut last_id, &interrupt) {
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

/// Stores the backup of the time `at_s`, and removes the oldest ones. Files with secrets are read again. `last_id` is
/// the source of the last backup of this process, which counts if another program has emptied the directory.
fn add(
    options: &Options,
    backups: &Backups,
    at_s: i64,
    last_id: &mut Option<ClusterId>,
    interrupt: &Arc<AtomicBool>,
) -> Result<(), Failure> {
    let keyrings = open_keyrings(&backups.keyrings).map_err(Failure::error)?;
    let timeout = Duration::from_secs(RETRY_S.unsigned_abs());
    let target = Target::of_service(options)?.with_default_timeout(timeout);
    let mut directory = Directory::read(&backups.path, at_s)?;
    let former = directory.source_id.or(*last_id);
    let source = Source::find(&target, former, interrupt)?;
    let (id, is_expected) = (
        source.id(),
        former.is_some() || options.cluster != Expected::Undecided,
    );
    let mut own = match directory.source_id {
        Some(_) => directory.marked(|marked| id.is_some_and(|id| marked.matches(id))),
        None => own_without_marks(&directory, &source, is_expected)?,
    };
    // After `--keep` was lowered, this makes room on a full disk.
    let keep = backups.keep.unwrap_or(usize::MAX);
    directory.prune(&mut own, keep)?;
    // Claimed backups are removed only after the new one is stored.
    if backups.claims_unmarked {
        own.extend(directory.unmarked());
    }
    let unmarked = &own & &directory.unmarked();
    let mark = || {
        let mut times = unmarked.iter().chain([&at_s]);
        id.map_or(Ok(()), |id| {
            times.try_for_each(|&it| directory.mark(it, id))
        })
    };
    let path = directory.backup(at_s);
    let stored = Output::begin(&path).and_then(|it| fetch::store(&source, it, &keyrings, mark));
    stored.map_err(|failure| match directory.newest() {
        Some((bytes, _)) if usage::free_bytes(&backups.path).is_some_and(|free| free < bytes) => {
            failure.followed_by(
                "The disk needs space for one backup more than --keep: lower --keep, or remove backups",
            )
        }
        _ => failure,
    })?;
    let others = &directory.backups - &own;
    own.insert(at_s);
    directory.prune(&mut own, keep)?;
    match id {
        Some(_) => Directory::read(&backups.path, at_s)?.remove_unused_marks()?,
        None => print_warning(&format!(
            "{} reports no id, so the loss of its data may go unnoticed: upgrade it",
            source.target
        )),
    }
    if backups.keep.is_some() {
        report_kept(&directory, &others);
    }
    *last_id = id;
    Ok(())
}

/// Reports the backups that `--keep` does not count, and warns of those that may be of the source nevertheless.
fn report_kept(directory: &Directory<'_>, others: &BTreeSet<i64>) {
    if !others.is_empty() {
        let count = counted(others.len() as u64, "backup");
        print_report(&format!(
            "kept {count} of another or an unknown cluster, which --keep does not count or remove\n"
        ));
    }
    let unmarked = others & &directory.unmarked();
    if let Some(&newest_s) = unmarked.last() {
        print_warning(&format!(
            "--keep never removes {} without the mark of a cluster, up to {}: earlier releases wrote no marks. If all \
             of them are of this cluster, run this command once with --claim-unmarked. Otherwise move or delete them",
            counted(unmarked.len() as u64, "backup"),
            directory.backup(newest_s).display()
        ));
    }
}

/// The backups of the source in a directory without marks, such as one of an earlier release: all if the latest
/// backup that the source has noted is the newest of them, else none. `is_expected`: the source was chosen by its id.
///
/// # Errors
/// The source is not expected, and has noted no backup that is as recent.
fn own_without_marks(
    directory: &Directory<'_>,
    source: &Source<'_>,
    is_expected: bool,
) -> Result<BTreeSet<i64>, Failure> {
    let Some((_, newest_s)) = directory.newest() else {
        return Ok(directory.backups.clone());
    };
    let (noted_age_s, newest_age_s) = (source.backup_age_s()?, now_s().abs_diff(newest_s));
    let is_own = match noted_age_s {
        Some(age_s) if age_s.abs_diff(newest_age_s) <= AGE_TOLERANCE_S => true,
        // Any cluster may have made a later backup elsewhere.
        Some(age_s) if age_s < newest_age_s => false,
        Some(_) if !is_expected => {
            let newest = directory.backup(newest_s);
            let id = source.id().map_or("any".to_owned(), |id| id.to_string());
            return Err(refusal(&format!(
                "{} knows of no backup as recent as {}, so that one is of another cluster. The new id is {id}",
                source.target,
                newest.display()
            )));
        }
        // A source without an id never gets marks, and its backups must not pile up.
        None => source.id().is_none(),
        Some(_) => false,
    };
    let all = directory.backups.iter().copied();
    Ok(all.filter(|_| is_own).collect())
}
