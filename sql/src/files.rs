//! The files of a query: which ones a pattern matches, and whether they are the same on all nodes and until its end.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use datafusion::common::{
    DataFusionError, Result, exec_datafusion_err, plan_datafusion_err, plan_err,
};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::guard::{Guard, PROTECTED, Refusal, Suspicion};

/// Bytes at each end of a file that its fingerprint covers.
const FINGERPRINT_BYTES: u64 = 4096;

/// A file as it was when the query began. It may grow afterwards, as logs do.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InputFile {
    /// Its path, without links.
    pub path: PathBuf,
    /// Its length.
    pub bytes: u64,
    /// A hash of its first and last bytes.
    pub fingerprint: u64,
    /// The time of its last change. `None` on other nodes, whose copies have other times.
    #[serde(skip)]
    pub modified: Option<SystemTime>,
}

impl InputFile {
    /// The present state of a file.
    ///
    /// # Errors
    /// It cannot be read.
    fn new(path: PathBuf, file: &File) -> io::Result<InputFile> {
        let metadata = file.metadata()?;
        Ok(InputFile {
            path,
            bytes: metadata.len(),
            fingerprint: fingerprint(file, metadata.len())?,
            modified: metadata.modified().ok(),
        })
    }

    /// Opens the file.
    ///
    /// # Errors
    /// It was removed, replaced, truncated or changed.
    pub fn open(&self) -> io::Result<File> {
        let file = File::open(&self.path)?;
        let now = file.metadata()?;
        let is_rewritten = now.len() == self.bytes
            && self.modified.is_some()
            && self.modified != now.modified().ok();
        if is_rewritten
            || now.len() < self.bytes
            || fingerprint(&file, self.bytes)? != self.fingerprint
        {
            return Err(io::Error::other(CHANGED));
        }
        Ok(file)
    }

    /// Checks that the file is unchanged, apart from appended bytes.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn check(&self) -> Result<()> {
        self.open()
            .map(drop)
            .map_err(|cause| error(&self.path, cause))
    }
}

/// A file that matches a pattern.
pub struct Found {
    /// The file.
    pub file: InputFile,
    /// Its path below the allowed directory.
    pub name: String,
    /// Whether the pattern names only a directory above it.
    pub is_implied: bool,
    /// Why it seems to have secrets, if it does.
    suspicion: Option<Suspicion>,
}

impl Found {
    /// Checks that a query may read the file.
    ///
    /// # Errors
    /// It seems to have secrets.
    pub fn check_secrets(&self) -> Result<()> {
        match self.suspicion {
            None => Ok(()),
            Some(suspicion) => plan_err!(
                "{} seems to be a file with secrets, because {}",
                self.name,
                suspicion.explanation()
            ),
        }
    }
}

/// The last extension of a path in lower case.
pub fn extension(path: &Path) -> String {
    path.extension()
        .unwrap_or_default()
        .to_string_lossy()
        .to_ascii_lowercase()
}

/// The cause of an error if a file is not the one for which the query was planned.
pub const CHANGED: &str = "the file has changed during the query, or differs between nodes";

/// An error that names a file.
pub fn error(path: &Path, cause: impl std::fmt::Display) -> DataFusionError {
    exec_datafusion_err!("{}: {cause}", path.display())
}

fn fingerprint(file: &File, bytes: u64) -> io::Result<u64> {
    let len = bytes.min(FINGERPRINT_BYTES);
    let (mut block, mut hasher) = (vec![0; len as usize], DefaultHasher::new());
    for offset in [0, bytes - len] {
        file.read_exact_at(&mut block, offset)?;
        hasher.write(&block);
    }
    Ok(hasher.finish())
}

/// The files that match a pattern, in the order of their names. If only directories match, all files below them,
/// except those whose names begin with `.` or `_`. [Protected](crate::guard) files are left out.
///
/// # Errors
/// There is none, or one is outside of the allowed directories. No error reveals which files exist there.
pub fn find(config: &Config, pattern: &str) -> Result<Vec<Found>> {
    if config.input.is_empty() {
        return plan_err!(
            "SQL may read no files: --sql-directories names the directories that it may read"
        );
    }
    let path = Path::new(pattern);
    let outside = || plan_datafusion_err!("{pattern} is in no directory of --sql-directories");
    let real = config
        .input
        .iter()
        .filter_map(|directory| directory.canonicalize().ok());
    let directories = config.input.iter().cloned().chain(real);
    let candidates: Vec<_> = directories
        .filter_map(|directory| {
            let relative = if path.is_absolute() {
                path.strip_prefix(&directory).ok()?
            } else {
                path
            };
            let escaped = Path::new(&glob::Pattern::escape(directory.to_str()?)).join(relative);
            Some((escaped, directory.join(relative), directory))
        })
        .collect();
    if candidates.is_empty() || path.components().any(|part| part == Component::ParentDir) {
        return Err(outside());
    }
    // A wildcard after a leading dot also matches the parent directory.
    let may_ascend = |part: &str| {
        part.starts_with('.') && glob::Pattern::new(part).is_ok_and(|it| it.matches(".."))
    };
    if pattern.split('/').any(may_ascend) {
        return Err(outside());
    }
    let guard = Guard::new(config);
    let mut matches_protected = false;
    for (candidate, literal, directory) in candidates {
        let base = directory
            .components()
            .filter(|it| *it != Component::CurDir)
            .collect::<PathBuf>();
        let mut find = |candidate: &Path, is_implied: bool| -> Result<Vec<Found>> {
            let (found, mut files) = (glob::glob(&candidate.to_string_lossy()), Vec::new());
            for path in found.map_err(|cause| error(path, cause.msg))? {
                let path = path.map_err(|cause| error(Path::new(pattern), cause.error()))?;
                let relative = path
                    .strip_prefix(&directory)
                    .or(path.strip_prefix(&base))
                    .unwrap_or(&path);
                let name = relative.to_string_lossy().into_owned();
                let is_hidden = |part: &str| {
                    part.starts_with(['.', '_']) && !pattern.split('/').any(|it| it == part)
                };
                // macOS writes the attributes of `a.csv` to `._a.csv`.
                let is_attributes = |part: &str| part.starts_with("._") && !pattern.contains("._");
                let is_skipped = |part: &str| is_implied && is_hidden(part) || is_attributes(part);
                if name.split('/').any(is_skipped) {
                    continue;
                }
                let permitted = match guard.open(&path) {
                    Ok(Some(permitted)) => permitted,
                    Ok(None) => continue,
                    Err(Refusal::Protected) => {
                        matches_protected = true;
                        continue;
                    }
                    Err(Refusal::Outside) => return Err(outside()),
                    Err(Refusal::Unreachable(cause)) => {
                        return Err(error(Path::new(pattern), cause));
                    }
                    Err(Refusal::Unreadable(cause)) => return Err(error(&path, cause)),
                };
                let file = InputFile::new(permitted.path, &permitted.handle);
                files.push(Found {
                    file: file.map_err(|cause| error(&path, cause))?,
                    name,
                    is_implied,
                    suspicion: permitted.suspicion,
                });
            }
            Ok(files)
        };
        // A name such as `sales [2].csv` is not meant as a pattern.
        let is_literal = pattern.contains('[') && guard.resolve(&literal).is_ok();
        let candidate = if is_literal {
            glob::Pattern::escape(&literal.to_string_lossy()).into()
        } else {
            candidate
        };
        for (candidate, is_implied) in [(candidate.clone(), false), (candidate.join("**/*"), true)]
        {
            let files = find(&candidate, is_implied)?;
            if !files.is_empty() {
                return Ok(files);
            }
        }
    }
    if matches_protected {
        return plan_err!("{pattern}: {PROTECTED}");
    }
    let directories: Vec<_> = config
        .input
        .iter()
        .map(|path| path.to_string_lossy())
        .collect();
    plan_err!("no file matches '{pattern}' in {}", directories.join(", "))
}
