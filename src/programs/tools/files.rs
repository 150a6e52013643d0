//! Files that tools write for their user. No other file is changed, and none is left behind except after SIGKILL.
//! A temporary file is locked while its process lives, so that a later one can [remove](remove_abandoned) it.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once};
use std::thread;

use signal_hook::consts::{SIGHUP, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use super::lock;
use crate::compact::CollectMap;

/// Symbolic links that are followed, as in Linux.
const LINKS_MAX: usize = 40;
/// Where open descriptors have names, such as the target of `/dev/stdout`.
const DESCRIPTORS: [&str; 2] = ["/proc", "/dev/fd"];
/// Longest value of an extended attribute, and longest list of their names, in Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The temporary files of this process.
static TEMPORARIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn temporaries() -> MutexGuard<'static, Vec<PathBuf>> {
    lock(&TEMPORARIES)
}

/// SIGTERM, and SIGHUP unless `nohup` ignores it. On systems without `/proc`, that cannot be determined.
pub(super) fn termination_signals() -> impl Iterator<Item = i32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let has_hangup = ignored.is_some_and(|mask| mask & 1 << (SIGHUP - 1) == 0);
    [SIGTERM].into_iter().chain(has_hangup.then_some(SIGHUP))
}

/// Removes the temporary files and calls `end`, which ends the process. Waits for a file that is being overwritten.
pub fn clean_up<T>(end: impl FnOnce() -> T) -> T {
    let paths = temporaries();
    paths.iter().for_each(|path| drop(fs::remove_file(path)));
    end()
}

/// Lets the [`termination_signals`] remove the temporary files before they end the process.
fn clean_up_on_termination() {
    if let Ok(mut signals) = Signals::new(termination_signals()) {
        thread::spawn(move || {
            let signal = signals.forever().next().unwrap_or(SIGTERM);
            clean_up(|| emulate_default_handler(signal))
        });
    }
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn temporary_name(random: u64) -> String {
    format!(".marline-{random:016x}.tmp")
}

/// Removes the temporary files that killed processes have left in a directory, as far as it is permitted.
pub(super) fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap_or_default();
        let digits = name
            .trim_start_matches(".marline-")
            .trim_end_matches(".tmp");
        // An empty file may not be locked yet.
        if u64::from_str_radix(digits, 16).is_ok_and(|it| temporary_name(it) == name)
            && entry
                .metadata()
                .is_ok_and(|it| it.is_file() && it.len() > 0)
            && File::options()
                .write(true)
                .open(entry.path())
                .is_ok_and(|it| it.try_lock().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// An unused name for a file, which is removed when this is dropped or the process is terminated.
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
        let name = temporary_name(fastrand::u64(..));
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
        let file = options.mode(mode).open(&self.path)?;
        // On a file system without locks, `remove_abandoned` gets none either, and keeps the file.
        let _ = file.try_lock();
        Ok(file)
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

/// New content for a path. A regular file is changed only by [`finish`](Self::finish), and keeps its links, its owner,
/// its permissions and its attributes. A pipe, a device or an open descriptor is written at once.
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
        let is_alike = || attributes(&temporary.path) == attributes(&target);
        if old.is_none_or(|old| take_place(&file, &old) && is_alike()) {
            file.sync_all()?;
            match temporary.publish(&target) {
                // A container may have the single file as a mount.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                result => return result,
            }
        }
        let _signals_wait = temporaries();
        overwrite(&mut File::options().write(true).open(&target)?, &mut file)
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

/// The extended attributes of a file, among them its access control list.
fn attributes(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let read = |call: &dyn Fn(&mut [u8]) -> rustix::io::Result<usize>| {
        let mut bytes = vec![0; ATTRIBUTE_BYTES_MAX];
        let length = call(&mut bytes).unwrap_or_default();
        bytes.truncate(length);
        bytes
    };
    let value = |name: &[u8]| read(&|bytes| rustix::fs::getxattr(path, name, bytes));
    let names = read(&|bytes| rustix::fs::listxattr(path, bytes));
    let names = names.split(|&byte| byte == 0).filter(|it| !it.is_empty());
    names.map(|name| (name.to_vec(), value(name))).collect_map()
}

/// Gives a file the content of another one. Its end is written first, so that a full disk leaves the old content.
fn overwrite(old: &mut File, new: &mut File) -> io::Result<()> {
    let length = old.seek(SeekFrom::End(0))?;
    new.seek(SeekFrom::Start(length))?;
    if let Err(error) = io::copy(new, old).and_then(|_| old.sync_data()) {
        return old.set_len(length).and(Err(error));
    }
    old.rewind()?;
    new.rewind()?;
    io::copy(&mut new.take(length), old)?;
    old.set_len(new.metadata()?.len())?;
    old.sync_all()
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
