//! A log file that grows, and is rotated by renaming or by truncation.
//!
//! ```text
//!   app.log.2 ── app.log.1 ── app.log         rotated files, from the oldest; the last one grows
//!                    ▲
//!                 position: inode, offset, a checksum of the content before it, and the time of the file
//! ```
//!
//! A position is found by the content before it, so that it does not matter under which name the file continues: it was
//! renamed, copied and truncated, or compressed. A file that was last modified earlier is not searched. The program
//! that writes a rotated file may not have opened the new one yet, so the reader continues with the next file only when
//! that has content, and nothing was added to the rotated one for [`ROTATION_TIME`] since. Files that were rotated
//! while nothing read them are read in the order of their modification.
//!
//! If lines would be skipped, because the file with the position is gone or an unread file precedes it, reading fails.
//!
//! A truncated log may have the same content again; its [`copies`] show that. If its program does not append, it begins
//! with a hole as long as its former content, which is skipped.

use std::fmt;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant};

use super::copies;
use super::lines::{LINE_BYTES_MAX, LINES_MAX, too_long};
use super::rotation::{self, Candidate, Content, modified_ns};
use crate::compact::CompactSort;
use crate::text::Encoding;
use crate::tools::compression::Compression;
use crate::tools::unix_time;

/// How long nothing is added to a rotated file before the next one is read.
const ROTATION_TIME: Duration = Duration::from_secs(2);
/// Bytes that are read at once, unless a line is longer.
const READ_BYTES: usize = 256 << 10;
/// Maximum number of bytes before a position that identify it.
const CHECKED_BYTES: u64 = 1024;

/// A place between two lines of a log file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    offset: u64,
    inode: u64,
    /// CRC-32C of the last [`CHECKED_BYTES`] before the offset.
    checksum: u32,
    /// When the file was last modified before it was read, in nanoseconds since the Unix epoch.
    modified_ns: i128,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position {
            offset,
            inode,
            checksum,
            modified_ns,
        } = self;
        write!(f, "{offset} {inode} {checksum:08x} {modified_ns}")
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Position, ()> {
        let words: Vec<&str> = text.split(' ').collect();
        let [offset, inode, checksum, modified_ns] = words[..] else {
            return Err(());
        };
        Ok(Position {
            offset: offset.parse().map_err(drop)?,
            inode: inode.parse().map_err(drop)?,
            checksum: u32::from_str_radix(checksum, 16).map_err(drop)?,
            modified_ns: modified_ns.parse().map_err(drop)?,
        })
    }
}

impl Position {
    /// The beginning of a file.
    fn beginning(file: &Metadata) -> Position {
        Position {
            inode: file.ino(),
            modified_ns: modified_ns(file),
            ..Position::default()
        }
    }

    /// Where the bytes begin that identify the position.
    fn checked_from(&self) -> u64 {
        self.offset.saturating_sub(CHECKED_BYTES)
    }

    /// Whether `bytes` begin with those that identify the position.
    fn is_identified_by(&self, bytes: &[u8]) -> bool {
        let checked = bytes.get(..(self.offset - self.checked_from()) as usize);
        checked.is_some_and(|it| it.is_empty() || crc32c::crc32c(it) == self.checksum)
    }

    /// Whether a file has the content before the position.
    fn is_in(&self, file: &mut Content) -> io::Result<bool> {
        let bytes = file.read(self.checked_from(), CHECKED_BYTES as usize)?;
        Ok(self.is_identified_by(&bytes))
    }

    /// Whether the lines before the position repeat, so that they do not identify it well.
    fn follows_repeats(&self, file: &mut Content) -> io::Result<bool> {
        let from = self.checked_from();
        let bytes = file.read(from, (self.offset - from) as usize)?;
        Ok(copies::repeats(&bytes))
    }

    /// Moves from the beginning of a file to the end of its zeros.
    fn skip_hole(&mut self, file: &mut Content) -> io::Result<()> {
        self.offset = file.skip_zeros(0, CHECKED_BYTES)?;
        self.checksum = crc32c::crc32c(&vec![0; (self.offset - self.checked_from()) as usize]);
        Ok(())
    }

    /// The position after `count` more bytes; `bytes` ends there and begins at the bytes that identify this position.
    fn after(&self, count: usize, bytes: &[u8]) -> Position {
        let checked = bytes.len().min(CHECKED_BYTES as usize);
        Position {
            offset: self.offset + count as u64,
            inode: self.inode,
            checksum: crc32c::crc32c(&bytes[bytes.len() - checked..]),
            modified_ns: self.modified_ns,
        }
    }
}

/// The reader of a log file; see the module documentation.
pub(super) struct LogFile {
    path: PathBuf,
    /// The file that is being read, which may have been renamed; `None` until there is one.
    file: Option<Content>,
    position: Position,
    /// Number of bytes after the last complete line.
    unfinished: usize,
    /// When the file was last seen to grow, or to have no successor.
    current_at: Instant,
    /// The beginning of the next line, which was in the former file.
    begun: Vec<u8>,
    /// When the last copy was modified that has proved to be no rotation.
    copied_ns: i128,
    /// Whether the warning about lines that repeat was printed.
    has_warned: bool,
    /// The same for the name of a rotated file.
    has_warned_of_name: bool,
    /// Whether lines that cannot be found are skipped with a warning.
    allows_loss: bool,
    /// When the last read has left no complete line in the file; `None` if it has left some.
    exhausted_at: Option<Instant>,
    /// Whether that was just before the last truncation. No tool could have read more of the file.
    was_truncated_at_end: bool,
}

impl LogFile {
    /// Continues at `position`; without one, at the beginning of the file at `path`, which may not exist yet.
    ///
    /// # Errors
    /// The file or its directory cannot be read, or lines would be skipped without `allows_loss`.
    pub(super) fn open(
        path: &Path,
        position: Option<Position>,
        allows_loss: bool,
    ) -> io::Result<LogFile> {
        let mut log = LogFile {
            path: path.to_owned(),
            file: None,
            position: position.unwrap_or_default(),
            unfinished: 0,
            current_at: Instant::now(),
            begun: Vec::new(),
            copied_ns: 0,
            has_warned: false,
            has_warned_of_name: false,
            allows_loss,
            exhausted_at: None,
            was_truncated_at_end: false,
        };
        let now = unix_time();
        log.find()?;
        // The first file may be rotated before it is found.
        if log.position == Position::default() {
            log.position.modified_ns = now.as_nanos() as i128;
        }
        Ok(log)
    }

    /// The position after the lines that were returned.
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// Returns the next complete lines in UTF-8, or `None` if there are none yet. Each ends in a newline.
    ///
    /// # Errors
    /// The file cannot be read or is compressed, a rotated file is damaged or gone, or a line is too long.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.continue_in_copy()?;
        let lines = self.read_file()?;
        Ok(lines.map(|lines| match self.begun.is_empty() {
            true => lines,
            false => [std::mem::take(&mut self.begun), lines].concat(),
        }))
    }

    fn read_file(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = &mut self.file else {
            self.find()?;
            return Ok(None);
        };
        let modified_ns = modified_ns(&file.metadata()?);
        let head = file.head()?;
        if let Some(compression) = Compression::detect(&head) {
            let name = compression.name();
            let reason =
                format!("it is compressed with {name}; pass it on stdin instead of with --file");
            return Err(io::Error::new(ErrorKind::InvalidData, reason));
        }
        let (encoding, _) = Encoding::from_mark(&head);
        if self.position.offset == 0 && encoding == Encoding::Utf8 && head.first() == Some(&0) {
            self.position.skip_hole(file)?;
        }
        let from = self.position.checked_from();
        let checked = (self.position.offset - from) as usize;
        let mut size = READ_BYTES;
        loop {
            let bytes = file.read(from, checked + size)?;
            if !self.position.is_identified_by(&bytes) {
                return self.on_truncation();
            }
            let new = &bytes[checked..];
            let count = first_lines(encoding, new);
            let rest = &new[count.unwrap_or(0)..];
            let is_exhausted = new.len() < size && first_lines(encoding, rest).is_none();
            self.exhausted_at = is_exhausted.then(Instant::now);
            match count {
                Some(count) => {
                    self.position = self.position.after(count, &bytes[..checked + count]);
                    self.position.modified_ns = modified_ns;
                    (self.unfinished, self.current_at) = (0, Instant::now());
                    return Ok(Some(encoding.decode(&new[..count]).into()));
                }
                None if new.len() > LINE_BYTES_MAX => {
                    let place = format!("{} at byte {}", self.path.display(), self.position.offset);
                    return Err(too_long(&place));
                }
                None if new.len() < size => {
                    file.require_undamaged()?;
                    return self.on_end(encoding.decode(new).into(), modified_ns);
                }
                None => size = (size * 2).min(LINE_BYTES_MAX + 1),
            }
        }
    }

    /// There is no complete line after the position. Opens the next file if this one was rotated and is complete.
    fn on_end(
        &mut self,
        mut unfinished: Vec<u8>,
        modified_ns: i128,
    ) -> io::Result<Option<Vec<u8>>> {
        let count = memchr::memchr_iter(b'\r', &unfinished).take(2).count();
        if count == 2 && (self.position.offset, self.unfinished) == (0, 0) {
            let path = self.path.display();
            log::warn!("{path}: waiting for an LF; if the lines end in CR, pass the file on stdin");
        }
        let next = self.successor(modified_ns)?;
        if unfinished.len() != self.unfinished || next.is_none() {
            (self.unfinished, self.current_at) = (unfinished.len(), Instant::now());
        }
        let Some(next) = next.filter(|_| self.current_at.elapsed() >= ROTATION_TIME) else {
            return Ok(None);
        };
        // A program that compresses the current file may give the result a later time.
        if next.compression.is_some()
            && self.position.offset > 0
            && self.continue_in(&next)? == Some(true)
        {
            return Ok(None);
        }
        let Some(mut file) = Content::open(&next)? else {
            return Ok(None);
        };
        self.check_name()?;
        let path = next.path.display();
        log::info!("{path}: continuing with the next file after rotation");
        if next.compression.is_none()
            && self.position.offset > 0
            && self.position.is_in(&mut file)?
        {
            log::warn!(
                "{path} has the same lines as the former file: if it is a copy, they are stored twice"
            );
        }
        let end = self.position.offset + unfinished.len() as u64;
        self.position = Position::beginning(&next.metadata);
        if file.head()?.starts_with(&[0; 2]) {
            self.position.skip_hole(&mut file)?;
        }
        self.file = Some(file);
        (self.unfinished, self.current_at) = (0, Instant::now());
        // After a hole as long as the former file, the program has continued its line.
        if unfinished.is_empty() || self.position.offset == end {
            self.begun.append(&mut unfinished);
            return self.read_file();
        }
        // The last line of the rotated file has no end.
        unfinished.push(b'\n');
        Ok(Some(unfinished))
    }

    /// If the log has changed and still has the position: continues in a new copy of it that precedes a truncation.
    fn continue_in_copy(&mut self) -> io::Result<()> {
        let (position, Some(log)) = (self.position, &mut self.file) else {
            return Ok(());
        };
        let metadata = log.metadata()?;
        let is_log = || fs::metadata(&self.path).is_ok_and(|it| it.ino() == metadata.ino());
        if modified_ns(&metadata) == position.modified_ns || !is_log() || !position.is_in(log)? {
            return Ok(());
        }
        // A file that is older than the log is its predecessor, which a program may still write. One with a number
        // before its extension may be the log of another process.
        let is_new_copy = |file: &Candidate| {
            file.path != self.path
                && file.number_mark.is_none()
                && file.metadata.len() > 0
                && file.was_made_after(position.modified_ns)
                && modified_ns(&file.metadata) > self.copied_ns
                && file.metadata.created().ok() >= metadata.created().ok()
        };
        let files = rotation::list(&self.path, position.inode, None)?;
        for copy in files.into_iter().filter(is_new_copy).collect::<Vec<_>>() {
            let has_position = Content::open(&copy)?.map(|mut it| position.is_in(&mut it));
            if has_position.transpose()? != Some(true) {
                continue;
            }
            match copies::was_truncated(log, &copy)? {
                Some(true) => return self.continue_in(&copy).map(drop),
                Some(false) => self.copied_ns = modified_ns(&copy.metadata),
                None => {}
            }
        }
        if !self.has_warned && position.follows_repeats(log)? {
            self.has_warned = true;
            let path = self.path.display();
            log::warn!(
                "{path}: its lines repeat, so a truncation may be missed unless it is copied to {path}.1"
            );
        }
        Ok(())
    }

    /// The content before the position has changed: the file was truncated, and perhaps copied before.
    fn on_truncation(&mut self) -> io::Result<Option<Vec<u8>>> {
        let exhausted_at = self.exhausted_at.take();
        self.was_truncated_at_end = exhausted_at.is_some_and(|it| it.elapsed() < ROTATION_TIME);
        self.file = None;
        self.current_at = Instant::now();
        self.find()?;
        Ok(None)
    }

    /// Continues in this file if it has the position, and returns whether it has; `None` if it was just renamed.
    fn continue_in(&mut self, candidate: &Candidate) -> io::Result<Option<bool>> {
        let Some(mut file) = Content::open(candidate)? else {
            return Ok(None);
        };
        let has_position = self.position.is_in(&mut file)?;
        if has_position {
            self.position.inode = candidate.metadata.ino();
            self.file = Some(file);
        }
        Ok(Some(has_position))
    }

    /// Opens the file that has the position. If there is none, continues at the beginning of the first later one.
    fn find(&mut self) -> io::Result<()> {
        let position = self.position;
        let is_same = |file: &Candidate| file.metadata.ino() == position.inode;
        let mut files = rotation::list(&self.path, position.inode, None)?;
        let is_older = |file: &mut Candidate| {
            file.path != self.path && modified_ns(&file.metadata) < position.modified_ns
        };
        let latest_older = files.extract_if(.., is_older).last();
        let may_be_copy = |file: &Candidate| position.offset > 0 && file.may_be_copy();
        let mut likely: Vec<&Candidate> = files
            .iter()
            .filter(|it| is_same(it) || may_be_copy(it))
            .collect();
        likely.compact_sort_by_key(|file| (!is_same(file), file.number_mark.is_some()));
        for file in likely {
            match self.continue_in(file)? {
                Some(true) if file.path != self.path => self.check_order(&files, file)?,
                Some(false) => continue,
                Some(true) | None => {}
            }
            return Ok(());
        }
        let is_later = |file: &Candidate| {
            let is_unread =
                position.offset == 0 || modified_ns(&file.metadata) > position.modified_ns;
            position != Position::default() && file.number_mark.is_none() && is_unread
        };
        let Some(next) = files
            .iter()
            .find(|file| file.path == self.path || is_later(file))
        else {
            return Ok(());
        };
        // A file that is renamed at this moment may not have been found.
        if position.offset > 0 && self.current_at.elapsed() < ROTATION_TIME {
            return Ok(());
        }
        let Some(file) = Content::open(next)? else {
            return Ok(());
        };
        let path = next.path.display();
        if self.was_truncated_at_end {
            log::warn!("{path}: the log was truncated without a copy; reading from the beginning");
        } else if position.offset > 0 {
            // A feed that is behind may have read the log between its copy and its truncation, and so after that copy.
            if let Some(copy) = latest_older.filter(may_be_copy)
                && self.continue_in(&copy)? != Some(false)
            {
                return Ok(());
            }
            let offset = position.offset;
            self.report_loss(
                &format!(
                    "there is no file any more that continues after byte {offset}, so lines before {path} may be \
                     missing"
                ),
                "Put the rotated file back beside the log",
            )?;
        }
        self.file = Some(file);
        self.position = Position::beginning(&next.metadata);
        Ok(())
    }

    /// Fails if one of the `files` has changed since the position was stored, and yet precedes the one that has it.
    fn check_order(&self, files: &[Candidate], found: &Candidate) -> io::Result<()> {
        let is_skipped = |file: &&Candidate| {
            modified_ns(&file.metadata) > self.position.modified_ns
                && file.metadata.len() > 0
                && [None, found.number_mark].contains(&file.number_mark)
        };
        let earlier = files.iter().take_while(|it| it.path != found.path);
        for file in earlier.filter(is_skipped) {
            let (path, found) = (file.path.display(), found.path.display());
            self.report_loss(
                &format!("{path} has changed, but is not read: it is older than {found}, which has the last stored line"),
                "Touch the unread files from the oldest to the newest",
            )?;
        }
        Ok(())
    }

    /// Fails with a message about skipped lines. With `--allow-loss`, it is only a warning.
    fn report_loss(&self, message: &str, remedy: &str) -> io::Result<()> {
        if !self.allows_loss {
            let reason = format!("{message}. {remedy}, or add --allow-loss to continue");
            return Err(io::Error::other(reason));
        }
        log::warn!("{message}");
        Ok(())
    }

    fn rotated_files(&self) -> io::Result<Vec<Candidate>> {
        let moved = self.file.as_ref().and_then(Content::path);
        rotation::list(&self.path, self.position.inode, moved.as_deref())
    }

    /// Warns once if the current file has a name by which no later rotated file is recognized.
    fn check_name(&mut self) -> io::Result<()> {
        let is_unknown = |it: &Candidate| it.number_mark == Some(rotation::OTHER_NAME);
        let file = self.rotated_files()?.into_iter().find(is_unknown);
        if let Some(file) = file.filter(|_| !self.has_warned_of_name) {
            self.has_warned_of_name = true;
            let path = file.path.display();
            log::warn!(
                "{path}: its name has no number, so lines are missed if the log is rotated again before it is read"
            );
        }
        Ok(())
    }

    /// The first file with content after the current one, if that was rotated. `current_ns`: when it was last modified.
    fn successor(&self, current_ns: i128) -> io::Result<Option<Candidate>> {
        let inode = self.position.inode;
        if fs::metadata(&self.path).is_ok_and(|metadata| metadata.ino() == inode) {
            return Ok(None);
        }
        let files = self.rotated_files()?;
        let current = files.iter().position(|file| file.metadata.ino() == inode);
        let mark = current.and_then(|at| files[at].number_mark);
        let is_next = |(at, file): &(usize, Candidate)| {
            let is_later = match current {
                Some(current) => *at > current,
                // It was deleted or compressed.
                None => file.path == self.path || modified_ns(&file.metadata) > current_ns,
            };
            is_later && file.metadata.len() > 0 && [None, mark].contains(&file.number_mark)
        };
        Ok(files.into_iter().enumerate().find(is_next).map(|it| it.1))
    }
}

/// The length of the first complete lines in `bytes`, as many as a batch may have; `None` if there is none.
fn first_lines(encoding: Encoding, bytes: &[u8]) -> Option<usize> {
    let newline = encoding.newline();
    let units = memchr::memchr_iter(b'\n', bytes).map(|at| at - at % newline.len());
    let ends = units.filter(|at| bytes[*at..].starts_with(newline));
    ends.take(LINES_MAX).last().map(|at| at + newline.len())
}
