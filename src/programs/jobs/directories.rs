//! The directories in which a worker opens the files of tasks.
//!
//! Any user that may start a job chooses these paths, and the worker opens them with the permissions of its own
//! account. So a file is opened only if, after all links are resolved, it is
//!
//! 1. below one of the directories, none of which is `/`;
//! 2. not below the data directory of a node;
//! 3. no secret: neither a credential or the log of the worker, nor a private or hidden file, nor one with
//!    [protected] contents, also if it is compressed;
//! 4. no archive, whose members could be any of these.
//!
//! Errors of the kind [`ErrorKind::InvalidData`] would occur again on every machine.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use marline_reader::protected::{self, Protected};
use rustix::fs::{Mode, OFlags};

use super::files::is_hidden;
use crate::tools::compression::Compression;

/// Opens a directory only to look up names in it, which on Linux needs no permission to list it.
#[cfg(target_os = "linux")]
const FOR_LOOKUP: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
const FOR_LOOKUP: OFlags = OFlags::RDONLY;

/// The files that a worker may open for tasks.
#[derive(Debug)]
pub(super) struct Directories {
    /// Absolute paths without links.
    roots: Vec<PathBuf>,
    /// The files with the password and the TLS key of the worker.
    credentials: Vec<PathBuf>,
    /// Whether archives, hidden files, and those with the mode of a secret, are inputs.
    reads_private_files: bool,
}

/// An open file of a task.
#[derive(Debug)]
pub(super) struct TaskFile {
    /// Its path without links.
    pub(super) path: PathBuf,
    pub(super) file: File,
}

impl Directories {
    /// The `named` directories, or without any the working directory. There is none if that is `/`, as in a service or
    /// a container: such a worker still runs the tasks of stdin and keys.
    ///
    /// # Errors
    /// A named directory does not exist, is `/`, or is part of a data directory.
    pub(super) fn new(
        named: &[String],
        credentials: Vec<PathBuf>,
        reads_private_files: bool,
    ) -> Result<Directories, String> {
        let mut roots = Vec::new();
        for name in named {
            let root = named_root(name).map_err(|error| format!("--directory {name}: {error}"))?;
            roots.push(root);
        }
        if named.is_empty()
            && let Ok(working) = fs::canonicalize(".")
            && working.parent().is_some()
        {
            roots.push(working);
        }
        Ok(Directories {
            roots,
            credentials,
            reads_private_files,
        })
    }

    /// Opens the file of a task.
    ///
    /// # Errors
    /// The file cannot be read, or breaks a rule of this module.
    pub(super) fn open(&self, path: &Path) -> io::Result<TaskFile> {
        // A missing file has the same error as one outside, so that a task cannot test which paths exist.
        let path = path.canonicalize().map_err(|_| self.not_found())?;
        let below_roots = self
            .roots
            .iter()
            .filter_map(|root| path.strip_prefix(root).ok());
        let below_root = below_roots.min_by_key(|it| it.as_os_str().len());
        let is_hidden = below_root
            .ok_or_else(|| self.not_found())?
            .iter()
            .any(is_hidden);
        if is_in_data_directory(&path) {
            return Err(refused("it is in the data directory of a node"));
        }
        let mut file = open_without_links(&path).map_err(|error| {
            let reason = format!("cannot be read on this machine: {error}");
            io::Error::new(error.kind(), reason)
        })?;
        // From here on, only the open file is examined: its name may already lead to another one.
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(refused("it is not a regular file"));
        }
        if self.is_credential(&metadata) {
            return Err(refused("it has the credentials of the worker"));
        }
        if is_own_log(&metadata) {
            return Err(refused("it is the log of the worker"));
        }
        let head = read_decompressed_head(&mut file, protected::head_bytes(&path))?;
        if let Some(contents) = protected::recognise(&path, &head) {
            return Err(refused(match contents {
                Protected::StoredData => "it has the stored data of a node",
                Protected::NodeLog => "it is the log of a node",
                Protected::WorkerLog => "it is the log of a worker",
                Protected::Keyring | Protected::PrivateKey => "it has a private key",
                Protected::Password => {
                    "a line has a password; if it is an input, end its name with .csv, .json or .log"
                }
            }));
        }
        // Only one layer of compression is removed, so a second one hides the contents as an archive does.
        let hides_contents = protected::is_archive(&head) || Compression::detect(&head).is_some();
        if hides_contents && !self.reads_private_files {
            return Err(refused(
                "an archive may have secrets or the data of a node; unpack it, or start the worker with --private-files",
            ));
        }
        if is_private(&metadata) && !self.reads_private_files {
            return Err(refused(&format!(
                "its mode {:04o} is that of a secret file; let others read it, or start the worker with \
                 --private-files",
                metadata.mode() & 0o777
            )));
        }
        if is_hidden && !self.reads_private_files {
            return Err(refused(
                "hidden files such as .env often have secrets; rename it, or start the worker with --private-files",
            ));
        }
        Ok(TaskFile { path, file })
    }

    /// Whether a file is one of the credentials, under any of its names.
    fn is_credential(&self, file: &Metadata) -> bool {
        let credentials = self.credentials.iter().map(fs::metadata);
        credentials.flatten().any(|it| is_same_file(&it, file))
    }

    fn not_found(&self) -> io::Error {
        let roots = self.roots.iter().map(|root| root.to_string_lossy());
        let reason = match roots.collect::<Vec<_>>().join(", ").as_str() {
            "" => "the worker opens no files: start it with --directory".to_owned(),
            roots => format!(
                "there is no such file in the directories of the worker ({roots}): see --directory"
            ),
        };
        io::Error::new(ErrorKind::NotFound, reason)
    }
}

fn refused(cause: &str) -> io::Error {
    let reason = format!("a worker does not read this file: {cause}");
    io::Error::new(ErrorKind::InvalidData, reason)
}

fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    one.dev() == other.dev() && one.ino() == other.ino()
}

/// Whether the worker logs to a file. Its log has messages from the programs of all users' jobs.
fn is_own_log(file: &Metadata) -> bool {
    let stderr = io::stderr().as_fd().try_clone_to_owned();
    let log = stderr.and_then(|it| File::from(it).metadata());
    log.is_ok_and(|it| is_same_file(&it, file))
}

/// The path without links of a directory that an option names.
fn named_root(name: &str) -> io::Result<PathBuf> {
    let root = fs::canonicalize(name)?;
    if !root.is_dir() {
        return Err(io::Error::other("it is not a directory"));
    }
    if root.parent().is_none() {
        return Err(io::Error::other(
            "every job could read the whole machine; name the directories of the inputs",
        ));
    }
    if is_in_data_directory(&root) {
        return Err(io::Error::other("it is in the data directory of a node"));
    }
    Ok(root)
}

/// Whether a path without links is the data directory of a node, or below one.
fn is_in_data_directory(path: &Path) -> bool {
    path.ancestors().any(protected::is_data_directory)
}

/// Opens an absolute path, and fails if a part of it has become a link since it was resolved.
fn open_without_links(path: &Path) -> io::Result<File> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(ErrorKind::IsADirectory.into());
    };
    let common = OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let for_directory = common | OFlags::DIRECTORY | FOR_LOOKUP;
    let mut directory = rustix::fs::open("/", for_directory, Mode::empty())?;
    for part in parent.iter().skip(1) {
        directory = rustix::fs::openat(&directory, part, for_directory, Mode::empty())?;
    }
    // Without NONBLOCK, opening a named pipe would wait for its writer. It has no effect on a regular file.
    let for_file = common | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
    Ok(rustix::fs::openat(&directory, name, for_file, Mode::empty())?.into())
}

/// Reads up to `bytes` bytes from the start of a file after its decompression, and returns to its beginning.
fn read_decompressed_head(file: &mut File, bytes: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    Read::by_ref(file).take(bytes).read_to_end(&mut head)?;
    file.rewind()?;
    if let Some(compression) = Compression::detect(&head) {
        head.clear();
        // A task gets no further than this, and reports the damage.
        let _ = compression
            .decompress(&*file)
            .take(bytes)
            .read_to_end(&mut head);
        file.rewind()?;
    }
    Ok(head)
}

/// Whether only its owner may read a file, or root and one group. A node accepts passwords and keys only in such files,
/// and a worker cannot recognise them by their content.
fn is_private(file: &Metadata) -> bool {
    let readers = if file.uid() == 0 { 0o004 } else { 0o044 };
    file.mode() & readers == 0
}
