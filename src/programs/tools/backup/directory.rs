//! A directory of backups whose names are their times.
//!
//! ```text
//!   marline-20261123T201000Z.backup                      a backup, with its time in UTC
//!   .marline-20261123T201000Z.backup.00c0ffee00c0ffee    its mark: an empty file with the id of its source
//! ```
//!
//! A mark is a name, so it needs no key and no permission to be read. Backups of earlier releases have none. Other
//! files are left alone.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::client::cluster_id::ClusterId;
use crate::compact::CompactSort;
use crate::tools::failure::Failure;
use crate::tools::output::print_report;

/// The name of a backup, as a format of its time in UTC.
const NAME: &str = "marline-%Y%m%dT%H%M%SZ.backup";

/// The files of a directory. Times are Unix seconds.
pub(super) struct Directory<'p> {
    path: &'p Path,
    /// The times of the backups.
    pub(super) backups: BTreeSet<i64>,
    /// The time and the id of each mark.
    marks: Vec<(i64, ClusterId)>,
    /// The id in the newest mark.
    pub(super) source_id: Option<ClusterId>,
}

impl<'p> Directory<'p> {
    /// Lists the files up to the time `until_s`. Later ones stem from a wrong clock.
    pub(super) fn read(path: &'p Path, until_s: i64) -> Result<Directory<'p>, Failure> {
        let (mut backups, mut marks) = (BTreeSet::new(), Vec::new());
        let entries = fs::read_dir(path).map_err(|error| failure("read", path, &error))?;
        for entry in entries.flatten().filter(|it| it.path().is_file()) {
            let name = entry.file_name().into_string().unwrap_or_default();
            backups.extend(time_of(&name).filter(|&at_s| at_s <= until_s));
            let mark = name.strip_prefix('.').and_then(|it| it.rsplit_once('.'));
            marks.extend(mark.and_then(|(name, id)| time_of(name).zip(id.parse().ok())));
        }
        marks.compact_sort_by_key(|(at_s, _)| *at_s);
        let later = marks.split_off(marks.partition_point(|(at_s, _)| *at_s <= until_s));
        Ok(Directory {
            path,
            backups,
            source_id: marks.last().or(later.last()).map(|(_, id)| *id),
            marks,
        })
    }

    /// The path of the backup of a time.
    pub(super) fn backup(&self, at_s: i64) -> PathBuf {
        self.path.join(name_of(at_s))
    }

    fn mark_path(&self, at_s: i64, id: ClusterId) -> PathBuf {
        self.path.join(format!(".{}.{id}", name_of(at_s)))
    }

    /// The backups whose marks have an id for which `is_own` returns true.
    pub(super) fn marked(&self, is_own: impl Fn(ClusterId) -> bool) -> BTreeSet<i64> {
        let own = self.marks.iter().filter(|(_, id)| is_own(*id));
        let times = own.map(|(at_s, _)| *at_s);
        times.filter(|it| self.backups.contains(it)).collect()
    }

    /// The backups without a mark.
    pub(super) fn unmarked(&self) -> BTreeSet<i64> {
        &self.backups - &self.marked(|_| true)
    }

    /// The length of the newest backup that is not an empty file, and its time.
    pub(super) fn newest(&self) -> Option<(u64, i64)> {
        self.backups.iter().rev().find_map(|&at_s| {
            let bytes = self.backup(at_s).metadata().ok()?.len();
            (bytes > 0).then_some((bytes, at_s))
        })
    }

    /// Records the source of the backup of a time.
    pub(super) fn mark(&self, at_s: i64, id: ClusterId) -> Result<(), Failure> {
        let path = self.mark_path(at_s, id);
        match File::create_new(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                Err(failure("create", &path, &error))
            }
            _ => Ok(()),
        }
    }

    /// Removes all but the newest `keep` of the backups `own`.
    pub(super) fn prune(&mut self, own: &mut BTreeSet<i64>, keep: usize) -> Result<(), Failure> {
        while own.len() > keep
            && let Some(at_s) = own.pop_first()
        {
            let path = self.backup(at_s);
            remove(&path)?;
            self.backups.remove(&at_s);
            print_report(&format!("removed {}\n", path.display()));
        }
        Ok(())
    }

    /// Removes the listed marks whose backups no longer exist.
    pub(super) fn remove_unused_marks(&self) -> Result<(), Failure> {
        let marks = self.marks.iter();
        let mut unused = marks.filter(|(at_s, _)| !self.backup(*at_s).exists());
        unused.try_for_each(|(at_s, id)| remove(&self.mark_path(*at_s, *id)))
    }
}

/// Removes a file, unless another process has done so.
fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failure("remove", path, &error)),
        _ => Ok(()),
    }
}

fn name_of(at_s: i64) -> String {
    Timestamp::from_second(at_s)
        .unwrap_or_default()
        .strftime(NAME)
        .to_string()
}

fn time_of(name: &str) -> Option<i64> {
    let time = DateTime::strptime(NAME, name).ok()?;
    let at_s = Offset::UTC.to_timestamp(time).ok()?.as_second();
    (name_of(at_s) == name).then_some(at_s)
}

/// The failure of an operation on a file.
pub(super) fn failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("cannot {verb} {}: {error}", path.display()))
}
