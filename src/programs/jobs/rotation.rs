//! The files of a log that is rotated: their names, their order and their content.
//!
//! | name beside `app.log` | is a rotated file |
//! |---|---|
//! | `app.log.1`, `app.log-20261224`, `app-2026-12-24.log` | always |
//! | `app.1.log`, `app-2.log` | if the log was rotated to such a name; otherwise it is the log of another process |
//! | one of these with `.gz`, `.bz2`, `.xz` or `.zst` | likewise, when the uncompressed file is gone |
//! | any other | if it is the file that was being read, or of the same [`Series`] |
//!
//! If the log is a symbolic link, as in Kubernetes, the names beside its target count too; and those in a directory to
//! which the open file was moved.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::series::Series;
use crate::compact::CompactSort;
use crate::disk::real;
use crate::tools::compression::{Compression, MAGIC_BYTES};
use crate::tools::files::directory_of;

/// Digits of a date. A shorter number before the extension may be that of a process.
const DATE_DIGITS: usize = 8;
/// The [mark](Candidate::number_mark) of a file that only has the inode of the one that was being read.
pub(super) const OTHER_NAME: char = '?';
/// The mark of such a file and its like, if their names form a [`Series`].
const IN_SERIES: char = '#';
/// Symbolic links that are followed.
const LINKS_MAX: usize = 40;
/// Bytes that are read at once in order to find the end of a hole.
const ZEROS_READ_BYTES: usize = 64 << 10;

/// The log itself, or a file that may be a rotated one.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
    /// The character before a number, if that may as well distinguish the log of another process.
    pub(super) number_mark: Option<char>,
    pub(super) compression: Option<Compression>,
}

impl Candidate {
    /// Whether its name is one that copies get. Of the numbered names, that is only `app.1.log`.
    pub(super) fn may_be_copy(&self) -> bool {
        matches!(self.number_mark, None | Some('.'))
    }

    /// Whether it got its content after the log was modified at this time. A plain copy may keep the time of the log.
    pub(super) fn was_made_after(&self, time_ns: i128) -> bool {
        let created = self.metadata.created().ok();
        let created = created.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let is_new = created.is_some_and(|it| it.as_nanos() as i128 > time_ns);
        let modified_ns = modified_ns(&self.metadata);
        modified_ns > time_ns || modified_ns == time_ns && is_new && self.compression.is_none()
    }
}

/// When a file was last modified, in nanoseconds since the Unix epoch.
pub(super) fn modified_ns(metadata: &Metadata) -> i128 {
    i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec())
}

/// The candidates from the oldest, then the log itself if it exists. `read`: the inode of the file that was being read;
/// `moved`: its path, if that is known. Rotation does not interrupt this.
pub(super) fn list(log: &Path, read: u64, moved: Option<&Path>) -> io::Result<Vec<Candidate>> {
    let inode = fs::metadata(log).ok().map(|it| it.ino());
    let target = link_target(log);
    let newest = name_of(target.as_deref().unwrap_or(log));
    let mut files = beside(log, read, &newest)?;
    let places = [target, moved.map(|it| it.with_file_name(&newest))];
    for place in places.into_iter().flatten() {
        let mut others = beside(&place, read, &newest).unwrap_or_default();
        others.retain(|it| {
            files
                .iter()
                .all(|file| file.metadata.ino() != it.metadata.ino())
        });
        files.append(&mut others);
    }
    files.retain(|file| Some(file.metadata.ino()) != inode);
    let latest = match fs::metadata(log) {
        Ok(metadata) => Some(metadata),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if latest.as_ref().map(MetadataExt::ino) != inode {
        return list(log, read, moved);
    }
    if latest.as_ref().is_some_and(|it| !it.is_file()) {
        let reason = "it is not a regular file; pass its content on stdin instead of with --file";
        return Err(io::Error::new(ErrorKind::InvalidInput, reason));
    }
    files.compact_sort_by_key(|file| modified_ns(&file.metadata));
    files.extend(latest.map(|metadata| Candidate {
        path: log.to_owned(),
        metadata,
        number_mark: None,
        compression: None,
    }));
    Ok(files)
}

/// Where a chain of symbolic links ends, also if no file is there at the moment.
fn link_target(path: &Path) -> Option<PathBuf> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let chain = std::iter::successors(Some(path.to_owned()), follow);
    chain.skip(1).take(LINKS_MAX).last()
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The candidates in the directory of a log. `newest`: the name of the file that the log leads to.
fn beside(log: &Path, read: u64, newest: &str) -> io::Result<Vec<Candidate>> {
    let name = name_of(log);
    let mut files = Vec::new();
    let entries = fs::read_dir(directory_of(log))?.collect::<io::Result<Vec<_>>>()?;
    let rotated = entries.iter().find(|entry| entry.ino() == read);
    let rotated = rotated.map(|entry| name_of(&entry.path()));
    let rotated = rotated.filter(|it| version(it, &name).is_none());
    let series = rotated.and_then(|it| Series::of(&it, newest));
    for entry in entries {
        let path = entry.path();
        let compression = Compression::of_name(&path);
        let plain = compression.map_or_else(|| path.clone(), |_| path.with_extension(""));
        let plain_name = name_of(&plain);
        let number_mark = match version(&plain_name, &name) {
            _ if series.as_ref().is_some_and(|it| it.has(&plain_name)) => Some(IN_SERIES),
            Some(version) => version.number_mark,
            None if entry.ino() == read => Some(OTHER_NAME),
            None => continue,
        };
        // It may have been renamed since, or may not be compressed completely.
        let metadata = entry.metadata().ok().filter(Metadata::is_file);
        if let Some(metadata) = metadata.filter(|_| compression.is_none() || !plain.exists()) {
            files.push(Candidate {
                path,
                metadata,
                number_mark,
                compression,
            });
        }
    }
    Ok(files)
}

/// What distinguishes the name of a candidate from that of the log.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    /// See [`Candidate::number_mark`].
    number_mark: Option<char>,
}

/// `Some` if `name` is that of the log `of` with a number or a date at the end or before the extension.
fn version(name: &str, of: &str) -> Option<Version> {
    let digits = |text: &str| text.bytes().filter(u8::is_ascii_digit).count();
    let is_version = |text: &&str| {
        let is_mark = |byte: u8| b".-_:T".contains(&byte);
        text.starts_with(['.', '-', '_'])
            && digits(text) > 0
            && text
                .bytes()
                .all(|byte| byte.is_ascii_digit() || is_mark(byte))
    };
    if name.strip_prefix(of).as_ref().is_some_and(is_version) {
        return Some(Version { number_mark: None });
    }
    let (stem, extension) = of.rsplit_once('.')?;
    let middle = name.strip_prefix(stem)?.strip_suffix(extension)?;
    let middle = middle.strip_suffix('.').filter(is_version)?;
    // `app-2-20261224.log` is a rotated file of `app-2.log`.
    let first = middle[1..].split(|c: char| !c.is_ascii_digit()).next()?;
    let is_date = digits(middle) >= DATE_DIGITS && first.len() >= 4;
    Some(Version {
        number_mark: middle.chars().next().filter(|_| !is_date),
    })
}

/// The content of an open file.
pub(super) struct Content {
    file: File,
    decompressed: Option<Decompressed>,
}

/// Compressed content, which can only be read forwards.
struct Decompressed {
    path: PathBuf,
    reader: Box<dyn Read>,
    head: Vec<u8>,
    /// The bytes that were decompressed last, and their offset.
    window: Vec<u8>,
    offset: u64,
    /// The error at which the content has ended.
    damage: Option<io::Error>,
}

impl Content {
    /// Opens a file, unless it was renamed since its directory was read: the caller tries again later.
    pub(super) fn open(candidate: &Candidate) -> io::Result<Option<Content>> {
        let file = match File::open(&candidate.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        if file.metadata()?.ino() != candidate.metadata.ino() {
            return Ok(None);
        }
        let mut decompressed = None;
        if let Some(compression) = candidate.compression {
            let content = decompressed.insert(Decompressed {
                path: candidate.path.clone(),
                reader: Box::new(compression.decompress(file.try_clone()?)),
                head: Vec::new(),
                window: Vec::new(),
                offset: 0,
                damage: None,
            });
            content.head = content.read(0, MAGIC_BYTES);
        }
        Ok(Some(Content { file, decompressed }))
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    /// Fails if a read has ended early, because the compressed file is damaged there.
    pub(super) fn require_undamaged(&self) -> io::Result<()> {
        let Some(Decompressed {
            path,
            damage: Some(error),
            ..
        }) = &self.decompressed
        else {
            return Ok(());
        };
        let reason = format!(
            "{}: {error}. Put an intact copy in its place, or move it to another directory and add --allow-loss to skip its rest",
            path.display()
        );
        Err(io::Error::new(ErrorKind::InvalidData, reason))
    }

    /// The present path of the file, on a system with `/proc`.
    pub(super) fn path(&self) -> Option<PathBuf> {
        fs::read_link(format!("/proc/self/fd/{}", self.file.as_raw_fd())).ok()
    }

    /// The offset of the first byte from `offset` on that is not zero, or of the end. So many bytes before it are
    /// `kept` for [`read`](Self::read).
    pub(super) fn skip_zeros(&mut self, mut offset: u64, kept: u64) -> io::Result<u64> {
        #[cfg(target_os = "linux")]
        if self.decompressed.is_none() {
            let data = rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(offset));
            offset = data.unwrap_or(offset);
        }
        loop {
            let from = offset.saturating_sub(kept);
            let bytes = self.read(from, (offset - from) as usize + ZEROS_READ_BYTES)?;
            let later = bytes.get((offset - from) as usize..).unwrap_or_default();
            let count = later.iter().take_while(|&&byte| byte == 0).count();
            offset += count as u64;
            if count < ZEROS_READ_BYTES {
                return Ok(offset);
            }
        }
    }

    /// The first [`MAGIC_BYTES`].
    pub(super) fn head(&mut self) -> io::Result<Vec<u8>> {
        match &self.decompressed {
            Some(content) => Ok(content.head.clone()),
            None => self.read(0, MAGIC_BYTES),
        }
    }

    /// The `count` bytes from `offset` on; fewer at the end. The offset is never lower than in the call before.
    pub(super) fn read(&mut self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        if let Some(content) = &mut self.decompressed {
            return Ok(content.read(offset, count));
        }
        let mut bytes = vec![0; count];
        let length = real::read_at(&self.file, offset, &mut bytes)?;
        bytes.truncate(length);
        Ok(bytes)
    }
}

impl Decompressed {
    /// The content ends where the file is damaged. That is no error here: the file may only be searched for a position.
    fn read(&mut self, offset: u64, count: usize) -> Vec<u8> {
        let distance = offset - self.offset;
        let known = distance.min(self.window.len() as u64);
        self.window.drain(..known as usize);
        self.offset = offset;
        let missing = count.saturating_sub(self.window.len()) as u64;
        let reader = &mut self.reader;
        let skipped = io::copy(&mut reader.take(distance - known), &mut io::sink());
        if let Err(error) = skipped.and_then(|_| reader.take(missing).read_to_end(&mut self.window))
        {
            self.damage = Some(error);
            self.reader = Box::new(io::empty());
        }
        self.window[..count.min(self.window.len())].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_number_before_the_extension_may_be_another_process() {
        for (name, expected) in [
            ("worker.log.1", Some(None)),
            ("worker.log-20261224", Some(None)),
            ("worker-20261224.log", Some(None)),
            ("worker-2026-12-24T07-00-00.000.log", Some(None)),
            ("worker-2.log", Some(Some('-'))),
            ("worker-2-20261224.log", Some(Some('-'))),
            ("worker_4194304.log", Some(Some('_'))),
            ("worker.1.log", Some(Some('.'))),
            ("worker-2.log.1", None),
            ("worker2.log", None),
            ("worker.log.old", None),
            ("worker.log", None),
        ] {
            let mark = version(name, "worker.log").map(|it| it.number_mark);
            assert_eq!(mark, expected, "{name}");
        }
    }
}
