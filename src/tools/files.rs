//! Files that tools write for their user. No other file is changed, and none is left behind except after SIGKILL.

use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, ErrorKind, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::thread;

use signal_hook::consts::SIGTERM;
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// Symbolic links that are followed, as in Linux.
const LINKS_MAX: usize = 40;
/// Where open descriptors have names, such as the target of `/dev/stdout`.
const DESCRIPTORS: [&str; 2] = ["/proc", "/dev/fd"];

/// The temporary files of this process.
static TEMPORARIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn temporaries() -> MutexGuard<'static, Vec<PathBuf>> {
    TEMPORARIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets SIGTERM remove the temporary files before it ends the process.
fn clean_up_on_termination() {
    if let Ok(mut signals) = Signals::new([SIGTERM]) {
        thread::spawn(move || {
            signals.forever().next();
            let paths = temporaries();
            paths.iter().for_each(|path| drop(fs::remove_file(path)));
            emulate_default_handler(SIGTERM)
        });
    }
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// An unused name for a file, which is removed when this is dropped or the process gets SIGTERM.
#[derive(Debug)]
pub struct Temporary {
    /// The name in its directory.
    pub name: String,
    /// The path.
    pub path: PathBuf,
}

impl Temporary {
    /// A name in the directory of `path`.
    pub fn beside(path: &Path) -> Temporary {
        static HANDLER: Once = Once::new();
        HANDLER.call_once(clean_up_on_termination);
        let name = format!(".marline-{:016x}.tmp", fastrand::u64(..));
        let path = directory_of(path).join(&name);
        temporaries().push(path.clone());
        Temporary { name, path }
    }

    /// Creates the file with these permissions.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn create(&self, mode: u32) -> io::Result<File> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true);
        options.mode(mode).open(&self.path)
    }

    /// Gives the synced file its final name, durably.
    ///
    /// # Errors
    /// It cannot be renamed, or the directory cannot be synced.
    pub fn publish(&self, path: &Path) -> io::Result<()> {
        fs::rename(&self.path, path)?;
        match File::open(directory_of(path)) {
            // A directory need not be readable in order to be written.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
            directory => directory?.sync_all(),
        }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // It does not exist after an early failure, or after it was renamed.
        let _ = fs::remove_file(&self.path);
        temporaries().retain(|path| *path != self.path);
    }
}

/// New content for a path. A regular file is changed only by [`finish`](Self::finish), and keeps its links, its owner
/// and its permissions. A pipe, a device or an open descriptor is written at once.
#[derive(Debug)]
pub struct Replacement {
    file: BufWriter<File>,
    /// The name of that file, and the one that it will have; `None` if it is the target itself.
    names: Option<(Temporary, PathBuf)>,
}

impl Replacement {
    /// Begins to write. For a named pipe, this waits for its reader.
    ///
    /// # Errors
    /// The path cannot be written.
    pub fn begin(path: &Path) -> io::Result<Replacement> {
        let (file, names) = match regular_file(path)? {
            Some(target) => {
                let temporary = Temporary::beside(&target);
                let mode = if target.exists() { 0o600 } else { 0o666 };
                (temporary.create(mode)?, Some((temporary, target)))
            }
            None => (File::options().append(true).open(path)?, None),
        };
        let file = BufWriter::new(file);
        Ok(Replacement { file, names })
    }

    /// Makes the content durable under its path.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn finish(self) -> io::Result<()> {
        let mut file = self.file.into_inner()?;
        let Some((temporary, target)) = self.names else {
            return Ok(());
        };
        let old = fs::metadata(&target).ok();
        if old.as_ref().is_none_or(|old| take_place(&file, old)) {
            file.sync_all()?;
            match temporary.publish(&target) {
                // A container may have the single file as a mount.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                result => return result,
            }
        }
        let mut old = File::create(&target)?;
        file.rewind()?;
        io::copy(&mut file, &mut old)?;
        old.sync_all()
    }
}

impl Write for Replacement {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.file.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Gives a file the owner and the permissions of another one. Returns whether it can replace that then.
fn take_place(file: &File, old: &Metadata) -> bool {
    old.nlink() == 1
        && fchown(file, Some(old.uid()), Some(old.gid())).is_ok()
        && file.set_permissions(old.permissions()).is_ok()
}

/// The regular file that a path leads to or would create; `None` for anything else.
fn regular_file(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let directory = directory_of(&path).canonicalize()?;
        let is_directory = path
            .as_os_str()
            .as_encoded_bytes()
            .last()
            .is_none_or(|&it| it == b'/');
        if is_directory || DESCRIPTORS.iter().any(|it| directory.starts_with(it)) {
            break;
        }
        match path.symlink_metadata() {
            Ok(found) if found.is_symlink() => path = directory.join(path.read_link()?),
            Ok(found) => return Ok(found.is_file().then_some(path)),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(path)),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
