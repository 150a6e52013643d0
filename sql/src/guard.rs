//! Which files a query may read and create.
//!
//! Every user with `SQL` reads files with the account of the node. So it may read only below `--sql-directories`, and
//! even there nothing that would bypass its permissions:
//!
//! | file | recognised by | in a pattern |
//! |---|---|---|
//! | one that the node is configured with, or in such a directory | device and inode, so under every name | skipped |
//! | the one that the node logs to | the same | skipped |
//! | a rotation of that one, on Linux | its name in the same directory, such as `node.log.1` | skipped |
//! | the log of any node or worker, also a copy | the line with which it starts | an error |
//! | in the data directory of any node | the file `identity` there | skipped |
//! | a log segment, snapshot, backup, keyring, RDB or append-only file | its first bytes, also if it is compressed | skipped |
//! | one that seems to have the secrets of another program or node | its mode, or a line with a key or a password | an error |
//!
//! A file with an error may be data after all, and a result must not silently lack its rows. One with the name of a table
//! is of the last kind only if it is in the format PEM. [`protected`] examines the contents, as for the workers of jobs.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use marline_reader::protected::{self, Protected};

use crate::config::Config;
use crate::text::stored;

/// The beginning and the end of the name of an incomplete result. Those of the node's tools have them too.
pub const INCOMPLETE_PREFIX: &str = ".marline-";
pub const INCOMPLETE_SUFFIX: &str = ".tmp";
/// The permissions of the group and of others.
const SHARED_MODE: u32 = 0o077;

/// Why a query may not read a file.
#[derive(Debug)]
pub enum Refusal {
    /// It is in no directory of `--sql-directories`.
    Outside,
    /// It belongs to a node, or is a copy of stored data.
    Protected,
    /// Its path leads nowhere. It may be a link outside of the allowed directories, so an error must not name it.
    Unreachable(io::Error),
    /// It is in an allowed directory, but cannot be read.
    Unreadable(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        Refusal::Unreadable(error)
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> io::Error {
        let reason = match refusal {
            Refusal::Outside => "it is in no directory of --sql-directories",
            Refusal::Protected => PROTECTED,
            Refusal::Unreachable(error) | Refusal::Unreadable(error) => return error,
        };
        io::Error::new(ErrorKind::PermissionDenied, reason)
    }
}

/// The reason of [`Refusal::Protected`].
pub const PROTECTED: &str =
    "SQL has no access to data directories, backups, and files with secrets or configuration";

/// Why a file seems to have secrets.
#[derive(Debug, Clone, Copy)]
pub enum Suspicion {
    Log,
    SecretLine,
    PrivateMode,
}

impl Suspicion {
    /// The cause, and what lets a query read such a file.
    pub fn explanation(self) -> String {
        const RENAME: &str =
            "SQL reads such a file only if its name ends with .csv, .json, .parquet or .log";
        match self {
            Suspicion::Log => {
                "it has the line that a node or a worker logs at its start: leave it out of the pattern"
                    .to_owned()
            }
            Suspicion::SecretLine => {
                format!("it has a line with a private key or a password: {RENAME}")
            }
            Suspicion::PrivateMode => format!("only its owner has access to it: {RENAME}"),
        }
    }
}

/// An open file that is not protected.
pub struct Permitted {
    /// Its path, without links.
    pub path: PathBuf,
    pub handle: File,
    /// Why it seems to have secrets, if it does. It may then be listed, but not read.
    pub suspicion: Option<Suspicion>,
}

/// What all names of a file have in common.
#[derive(PartialEq, Eq, Hash)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(metadata: &Metadata) -> FileId {
        FileId {
            device: metadata.dev(),
            inode: metadata.ino(),
        }
    }

    fn at(path: impl AsRef<Path>) -> Option<FileId> {
        Some(FileId::of(&fs::metadata(path).ok()?))
    }

    /// The file that the node logs to: the engine has inherited its stderr.
    fn of_log() -> Option<FileId> {
        let stderr = io::stderr().as_fd().try_clone_to_owned().ok()?;
        Some(FileId::of(&File::from(stderr).metadata().ok()?))
    }

    /// The earlier parts of that file, which lack the line of the start. Their names have a further number or date.
    fn of_rotated_logs() -> Vec<FileId> {
        let Ok(log) = fs::read_link("/proc/self/fd/2") else {
            return Vec::new();
        };
        let log = log.to_string_lossy();
        // After a rotation without `copytruncate`, the node writes to a file that has such a name itself.
        let stem = without_rotation(&log);
        let all = glob::glob(&format!("{}*", glob::Pattern::escape(stem)));
        let paths = all.into_iter().flatten().flatten();
        let rotated = paths.filter(|it| without_rotation(&it.to_string_lossy()) == stem);
        rotated.filter_map(FileId::at).collect()
    }

    fn matching(pattern: &str) -> impl Iterator<Item = FileId> + use<> {
        let paths = glob::glob(pattern).into_iter().flatten();
        paths.flatten().filter_map(FileId::at)
    }
}

/// The allowed and the protected places at one moment. Secrets are replaced and links are changed while the engine
/// runs, so each search for files needs a new guard.
pub struct Guard {
    /// The directories that queries may read, without links.
    allowed: Vec<PathBuf>,
    /// The patterns of the node's own files and directories, and what they match, with its log.
    patterns: Vec<String>,
    own: HashSet<FileId>,
}

impl Guard {
    /// Looks up the places that the configuration names.
    pub fn new(config: &Config) -> Guard {
        let patterns = config.protected();
        let own = patterns.iter().flat_map(|it| FileId::matching(it));
        let logs = FileId::of_rotated_logs()
            .into_iter()
            .chain(FileId::of_log());
        Guard {
            allowed: config.input.iter().flat_map(fs::canonicalize).collect(),
            own: own.chain(logs).collect(),
            patterns,
        }
    }

    /// The path of a file or directory without links.
    ///
    /// # Errors
    /// It does not exist, or is in a place that queries may not read.
    pub fn resolve(&self, path: &Path) -> Result<PathBuf, Refusal> {
        let real = path.canonicalize().map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => Refusal::Outside,
            _ => Refusal::Unreachable(error),
        })?;
        let containing = self.allowed.iter().filter(|it| real.starts_with(it));
        // The nearest one counts: an operator may allow a directory of tables within the data directory.
        let nearest = containing.max_by_key(|it| it.as_os_str().len());
        let nearest = nearest.ok_or(Refusal::Outside)?;
        let mut places = real.ancestors().take_while(|it| it.starts_with(nearest));
        if places.any(|it| self.is_protected(it)) {
            return Err(Refusal::Protected);
        }
        Ok(real)
    }

    /// Opens a file; `None` if the path leads to a directory or to a special file.
    ///
    /// # Errors
    /// It cannot be read, or queries may not read it.
    pub fn open(&self, path: &Path) -> Result<Option<Permitted>, Refusal> {
        let path = self.resolve(path)?;
        if !path.is_file() {
            return Ok(None);
        }
        // The path may lead to another file by now, so all further checks examine the open one.
        let handle = File::open(&path)?;
        let metadata = handle.metadata()?;
        let head = stored::head(&path, &handle, protected::head_bytes(&path))?;
        let is_own = self.own.contains(&FileId::of(&metadata));
        if is_own || is_incomplete(&path) {
            return Err(Refusal::Protected);
        }
        let is_private = metadata.mode() & SHARED_MODE == 0;
        let suspicion = match protected::recognise(&path, &head) {
            Some(Protected::StoredData | Protected::Keyring) => return Err(Refusal::Protected),
            Some(Protected::NodeLog | Protected::WorkerLog) => Some(Suspicion::Log),
            Some(Protected::PrivateKey | Protected::Password) => Some(Suspicion::SecretLine),
            // Marline demands this mode of its secret files, and nothing else distinguishes a password from a text.
            None if is_private && !protected::has_name_of_table(&path) => {
                Some(Suspicion::PrivateMode)
            }
            None => None,
        };
        Ok(Some(Permitted {
            path,
            handle,
            suspicion,
        }))
    }

    /// Whether a query may create a file with this name in the directory for results.
    pub fn may_create(&self, directory: &Path, name: &str) -> bool {
        // With `include conf.d/*`, the node would take the users in a new file for its own.
        let would_match = |pattern: &String| {
            let (parent, last) = pattern.rsplit_once('/').unwrap_or((".", pattern));
            let matches_name = glob::Pattern::new(last).is_ok_and(|it| it.matches(name));
            matches_name && FileId::matching(parent).any(|it| Some(it) == FileId::at(directory))
        };
        !self.is_protected(directory) && !self.patterns.iter().any(would_match)
    }

    /// Whether a path leads to a file or directory of this node, or to the data directory of any node.
    fn is_protected(&self, path: &Path) -> bool {
        FileId::at(path).is_some_and(|it| self.own.contains(&it))
            || protected::is_data_directory(path)
    }
}

/// The path of a log without the suffixes of its rotation and compression, as in `node.log-20260101.gz`.
fn without_rotation(path: &str) -> &str {
    let mut suffixes = protected::COMPRESSION_EXTENSIONS.iter();
    let plain = suffixes.find_map(|it| path.strip_suffix(it)?.strip_suffix('.'));
    let plain = plain.unwrap_or(path);
    let stem = plain.trim_end_matches(|it: char| it.is_ascii_digit() || matches!(it, '.' | '-'));
    // The digits that end a name such as `node1` belong to it.
    let suffix_at = plain[stem.len()..].find(['.', '-']);
    suffix_at.map_or(plain, |at| &plain[..stem.len() + at])
}

fn is_incomplete(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with(INCOMPLETE_PREFIX) && name.ends_with(INCOMPLETE_SUFFIX)
}
