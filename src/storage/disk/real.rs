//! The disk of the operating system: one directory, used by one process.
//!
//! File descriptors stay open between calls, because a log writes and syncs the same file thousands of times a second.
//! A descriptor with unsynced writes is never closed: Linux reports a failed write-back once per descriptor, and a
//! descriptor opened later may not get the error. Files have mode 0600, the directory has 0700.
//!
//! Errors contain the file name and keep their [`kind`](io::Error::kind): a full disk is
//! [`io::ErrorKind::StorageFull`], an exceeded quota [`io::ErrorKind::QuotaExceeded`]. If a file cannot be opened
//! because too many are open, the kind is `StorageFull` as well: the call had no effect and may succeed later. The
//! [`source`](std::error::Error::source) of the inner error is the error of the operating system.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{Mode, OFlags};

use super::owner::Owner;
use super::publish::is_temporary;
use super::values::name::PREFIX;
use super::{DIRECTORY, Disk, FileInfo};
use crate::compact::CompactSort;
use crate::machine::usage;

/// The file that is locked while a process uses the directory. [`Disk::list`] omits it.
pub const LOCK: &str = "LOCK";
/// Descriptors kept open, not counting those with unsynced writes.
const OPEN_FILES_MAX: usize = 16;
/// Further ones for value files, of which there may be thousands: this part of the limit of the process, at most.
const VALUE_FILES_DIVISOR: u64 = 8;
const VALUE_FILES_MAX: u64 = 4_096;

/// The descriptors that a directory keeps open for its value files.
pub fn value_descriptors() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    (limit.unwrap_or(u64::MAX) / VALUE_FILES_DIVISOR).min(VALUE_FILES_MAX) as usize
}

/// POSIX error numbers for which std has no kind: the system or the process has too many open files.
pub(super) const ENFILE: i32 = 23;
pub(super) const EMFILE: i32 = 24;

/// A directory.
pub struct RealDisk {
    path: PathBuf,
    directory: File,
    device: Option<u64>,
    /// Whether other processes may replace its files.
    is_shared: bool,
    /// The owner of new files; `None`: this process.
    owner: Option<Owner>,
    /// Not locked during system calls, so that a slow call for one file does not block the others.
    open: Mutex<BTreeMap<String, Arc<Open>>>,
}

/// An open file.
struct Open {
    file: File,
    is_writable: bool,
    /// True if it has unsynced writes.
    is_dirty: AtomicBool,
}

/// The lock of a directory, released when dropped.
pub struct Lock {
    _file: File,
}

/// An error of the operating system with the file or directory it concerns.
#[derive(Debug)]
struct Named {
    name: String,
    error: io::Error,
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.error)
    }
}

impl std::error::Error for Named {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.error)
    }
}

/// Adds the name of a file or directory to an error.
pub(super) fn named(name: impl fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let name = name.to_string();
        let kind = match error.raw_os_error() {
            Some(ENFILE | EMFILE) => io::ErrorKind::StorageFull,
            _ => error.kind(),
        };
        io::Error::new(kind, Named { name, error })
    }
}

/// Whether a call has failed because too many files are open.
pub fn lacks_descriptors(error: &io::Error) -> bool {
    let named = error.get_ref().and_then(|it| it.downcast_ref::<Named>());
    named.is_some_and(|it| matches!(it.error.raw_os_error(), Some(ENFILE | EMFILE)))
}

impl RealDisk {
    /// Opens a directory and creates it if it does not exist.
    ///
    /// # Errors
    /// Of the operating system.
    pub fn open(path: &Path) -> io::Result<RealDisk> {
        RealDisk::open_with(path, None)
    }

    /// As [`open`](Self::open), for a tool. If root runs it, new files get the owner of the directory, or else that of
    /// its lock file, so that the node can open them. A new directory gets the owner of its parent.
    ///
    /// # Errors
    /// Of the operating system.
    pub fn open_for_owner(path: &Path) -> io::Result<RealDisk> {
        let existing = path.ancestors().find(|it| it.is_dir());
        let existing = existing.unwrap_or(Path::new("."));
        RealDisk::open_with(path, Owner::of_first(&[existing, &path.join(LOCK)]))
    }

    fn open_with(path: &Path, owner: Option<Owner>) -> io::Result<RealDisk> {
        if !path.is_dir() {
            create_directory(path, owner)?;
        }
        let directory = File::open(path).map_err(named(path.display()))?;
        overwrite_in_place(&directory);
        Ok(RealDisk {
            path: path.to_owned(),
            device: directory.metadata().ok().map(|it| it.dev()),
            directory,
            is_shared: false,
            owner,
            open: Mutex::new(BTreeMap::new()),
        })
    }

    /// This directory, for files that other processes may replace: each read opens its file again, if it exists.
    #[must_use]
    pub fn shared(self) -> RealDisk {
        RealDisk {
            is_shared: true,
            ..self
        }
    }

    /// Locks the directory for this process.
    ///
    /// # Errors
    /// Another process uses it ([`io::ErrorKind::WouldBlock`]), or of the operating system.
    pub fn try_lock(&self) -> io::Result<Lock> {
        let path = self.path.join(LOCK);
        let mut file = self.open_file(&path, true).map_err(named(path.display()))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(named(path.display())(error)),
            Err(TryLockError::WouldBlock) => {
                let mut owner = String::new();
                // The process id is only informative, so a failed read is ignored.
                let _ = file.take(20).read_to_string(&mut owner);
                let reason = format!("another process uses this directory ({})", owner.trim());
                let error = io::Error::new(io::ErrorKind::WouldBlock, reason);
                return Err(named(self.path.display())(error));
            }
        }
        // Informative as well: a node also starts on a full disk.
        let _ = (file.set_len(0)).and_then(|()| writeln!(file, "{}", std::process::id()));
        Ok(Lock { _file: file })
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Open>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path_of(&self, name: &str) -> PathBuf {
        assert!(!name.is_empty() && !name.contains('/') && name != LOCK);
        self.path.join(name)
    }

    /// Opens a file, and creates it `to_write`.
    fn open_file(&self, path: &Path, to_write: bool) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(to_write).mode(0o600);
        let Some(owner) = self.owner.filter(|_| to_write) else {
            return options.create(to_write).truncate(false).open(path);
        };
        match options.clone().create_new(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path),
            created => created.and_then(|file| owner.give(&file).map(|()| file)),
        }
    }

    /// The descriptor of a file. Opens the file if necessary, and creates it `to_write`.
    fn file(&self, name: &str, to_write: bool) -> io::Result<Arc<Open>> {
        if let Some(open) = self.files().get(name)
            && (open.is_writable || !to_write)
        {
            open.is_dirty.fetch_or(to_write, SeqCst);
            return Ok(Arc::clone(open));
        }
        let file = self.open_file(&self.path_of(name), to_write)?;
        let mut files = self.files();
        let is_of_values = |name: &str| name.starts_with(PREFIX);
        let values = files.keys().filter(|it| is_of_values(it)).count();
        let is_full = match is_of_values(name) {
            true => values >= value_descriptors(),
            false => files.len() - values >= OPEN_FILES_MAX,
        };
        if is_full {
            files.retain(|other, open| {
                open.is_dirty.load(SeqCst) || is_of_values(other) != is_of_values(name)
            });
        }
        let open = Arc::new(Open {
            file,
            is_writable: to_write,
            is_dirty: to_write.into(),
        });
        files.insert(name.to_owned(), Arc::clone(&open));
        Ok(open)
    }

    fn sync_file(&self, name: &str) -> io::Result<()> {
        let open = self.file(name, false)?;
        // Cleared before the sync, so that a concurrent write sets it again. `open` keeps the descriptor.
        open.is_dirty.store(false, SeqCst);
        open.file.sync_data()
    }
}

/// Makes Btrfs overwrite new files of a directory in place, so that an allocated segment of the log needs no space
/// later. Other file systems do so anyway, and reject the request.
#[cfg(target_os = "linux")]
fn overwrite_in_place(directory: &File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    if let Ok(flags) = ioctl_getflags(directory) {
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
}

/// Other systems have no such flag.
#[cfg(not(target_os = "linux"))]
fn overwrite_in_place(_: &File) {}

/// Creates a directory and its missing parents, and makes their names durable.
fn create_directory(path: &Path, owner: Option<Owner>) -> io::Result<()> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if !parent.is_dir() {
        create_directory(parent, owner)?;
    }
    let mut builder = DirBuilder::new();
    match builder.mode(0o700).create(path) {
        // Another thread or process has created it concurrently.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created
            .and_then(|()| owner.map_or(Ok(()), |it| it.give(&open_new_directory(path)?)))
            .map_err(named(path.display()))?,
    }
    File::open(parent)
        .and_then(|parent| parent.sync_all())
        .map_err(named(parent.display()))
}

/// Opens a directory, unless a link or a file has replaced it.
fn open_new_directory(path: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Reads from `offset` until `into` is full or the file ends. Returns the number of bytes.
///
/// # Errors
/// Of the operating system.
pub fn read_at(file: &File, offset: u64, into: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < into.len() {
        match file.read_at(&mut into[length..], offset + length as u64) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

impl Disk for RealDisk {
    fn exclude_others(&self) -> io::Result<Option<File>> {
        // The directory stays the same when a file is replaced. Some network file systems cannot lock it.
        let directory = File::open(&self.path).map_err(named(self.path.display()))?;
        Ok(directory.lock().is_ok().then_some(directory))
    }

    fn list(&self) -> io::Result<Vec<FileInfo>> {
        let about = || named(self.path.display());
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(about())? {
            let entry = entry.map_err(about())?;
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata.map_err(about())?,
            };
            if let Ok(name) = entry.file_name().into_string()
                && metadata.is_file()
                && name != LOCK
            {
                let bytes = metadata.len();
                files.push(FileInfo { name, bytes });
            }
        }
        files.compact_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        if self.is_shared && self.path_of(name).exists() {
            self.files().retain(|_, open| open.is_dirty.load(SeqCst));
        }
        let open = self.file(name, false).map_err(named(name))?;
        read_at(&open.file, offset, into).map_err(named(name))
    }

    #[cfg(target_os = "linux")]
    fn announce_read(&self, name: &str, part: std::ops::Range<u64>) {
        let len = std::num::NonZeroU64::new(part.end - part.start);
        if let Ok(open) = self.file(name, false) {
            let _ = rustix::fs::fadvise(&open.file, part.start, len, rustix::fs::Advice::WillNeed);
        }
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let open = self.file(name, true).map_err(named(name))?;
        open.file.write_all_at(bytes, offset).map_err(named(name))?;
        // Set again, because a concurrent sync may have cleared it.
        open.is_dirty.store(true, SeqCst);
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, name: &str, part: std::ops::Range<u64>) -> io::Result<()> {
        use nix::errno::Errno;
        use nix::fcntl::{FallocateFlags, fallocate};

        let open = self.file(name, true).map_err(named(name))?;
        let (offset, len) = (part.start as _, (part.end - part.start) as _);
        match fallocate(&open.file, FallocateFlags::empty(), offset, len) {
            Ok(()) => Ok(()),
            Err(error @ (Errno::ENOSPC | Errno::EDQUOT | Errno::EIO)) => {
                Err(named(name)(error.into()))
            }
            // The file system or a sandbox does not know the call, or a signal has interrupted it.
            Err(_) => super::write_zeros(self, name, part),
        }
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        match name {
            DIRECTORY => (self.directory.sync_all()).map_err(named(self.path.display())),
            _ => self.sync_file(name).map_err(named(name)),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path_of(from), self.path_of(to)).map_err(named(from))?;
        let mut files = self.files();
        files.remove(to);
        // XFS keeps the space that it has preallocated for a growing file until that is closed.
        let is_complete = |open: &Open| is_temporary(from) && !open.is_dirty.load(SeqCst);
        if let Some(open) = files.remove(from)
            && !is_complete(&open)
        {
            files.insert(to.to_owned(), open);
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path_of(name)).map_err(named(name))?;
        self.files().remove(name);
        Ok(())
    }

    fn device(&self) -> Option<u64> {
        self.device
    }

    fn free_bytes(&self) -> Option<u64> {
        usage::free_bytes(&self.path)
    }

    fn has_other_links(&self, name: &str) -> bool {
        fs::metadata(self.path_of(name)).is_ok_and(|it| it.nlink() > 1)
    }

    fn discard(&self, name: &str) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(self.path_of(name));
        self.remove(name)?;
        if let Ok(file) = file
            && file.metadata().is_ok_and(|it| it.nlink() == 0)
        {
            // After a failure, the space is freed when the last reader closes the file.
            let _ = file.set_len(0);
        }
        Ok(())
    }
}
