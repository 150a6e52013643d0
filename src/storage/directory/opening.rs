//! Opens a data directory on the real disk, locked, with its keyring. Both are created if they do not exist.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::encryption::{Entropy, Keyring};
use crate::disk::owner::require_access;
use crate::disk::real::{LOCK, Lock, RealDisk};
use crate::disk::wal::SEGMENT_BYTES;
use crate::secrets::require_private;
use crate::store::HashSeed;

use super::files::{self, BACKUPS, BALLAST_BYTES, Files, IDENTITY, Keys, Kind};

/// Number of retries to lock a directory in use.
const LOCK_RETRIES: u32 = 20;
/// Time between two attempts.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How a directory is opened.
type Open = fn(&Path) -> io::Result<RealDisk>;

/// Opens a data directory for a node and locks it until the lock is dropped. `at_ms` (unix milliseconds) becomes the
/// creation time of a new key.
///
/// # Errors
/// The directory cannot be created, opened or locked; the keyring cannot be read or is accessible to other users; or it
/// does not exist although the directory contains data.
pub fn open(directory: &Path, keyring: Option<&Path>, at_ms: u64) -> Result<(Files, Lock), String> {
    let (mut files, lock) = open_with(RealDisk::open, directory)?;
    let listed = files.disk.list().map_err(|error| error.to_string())?;
    let is_new = !listed.iter().any(|file| file.name == IDENTITY);
    files.keys = keyring
        .map(|path| open_keyring_with(RealDisk::open, path, is_new, at_ms))
        .transpose()?;
    Ok((files, lock))
}

/// As [`open`], for a tool and without a keyring. New files belong to [the user of the node](RealDisk::open_for_owner).
///
/// # Errors
/// The directory cannot be created, opened or locked.
pub fn open_for_tool(directory: &Path) -> Result<(Files, Lock), String> {
    open_with(RealDisk::open_for_owner, directory)
}

/// Checks that a node in this process can open the files of a data directory, also those that it needs only later.
///
/// # Errors
/// The text names a file, its owner and the remedy.
pub fn require_usable(directory: &Path) -> Result<(), String> {
    require_access(directory, true, directory)?;
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap_or_default();
        let to_write = match files::kind(&name) {
            _ if name == LOCK => true,
            // A node runs without making backups.
            _ if name == BACKUPS => false,
            Kind::Segment | Kind::Preallocated | Kind::Manifest | Kind::Ballast => true,
            Kind::Identity | Kind::Map | Kind::Catalog | Kind::Snapshot(..) | Kind::Values => false,
            Kind::Marker
            | Kind::Scrub
            | Kind::Graph
            | Kind::Usage
            | Kind::History
            | Kind::Temporary
            | Kind::Unknown => continue,
        };
        require_access(&entry.path(), to_write, directory)?;
    }
    Ok(())
}

fn open_with(open: Open, directory: &Path) -> Result<(Files, Lock), String> {
    let text = |error: io::Error| error.to_string();
    let disk = open(directory).map_err(text)?;
    let lock = lock(&disk).map_err(text)?;
    let backups = open(&directory.join(BACKUPS)).map_err(text)?;
    let files = Files {
        disk: Arc::new(disk),
        backups: Arc::new(backups),
        keys: None,
        entropy: kernel_entropy,
        segment_bytes: SEGMENT_BYTES,
        ballast_bytes: BALLAST_BYTES,
    };
    Ok((files, lock))
}

/// Locks the directory. Retries for a while if it is in use: a killed process holds the lock until its memory is freed.
#[expect(
    clippy::disallowed_methods,
    reason = "the reactor does not run yet, and simulated disks have no lock"
)]
fn lock(disk: &RealDisk) -> io::Result<Lock> {
    let mut retries = LOCK_RETRIES;
    loop {
        match disk.try_lock() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && retries > 0 => {
                retries -= 1;
                std::thread::sleep(LOCK_RETRY_INTERVAL);
            }
            locked => return locked,
        }
    }
}

/// Opens a keyring file. Creates it if it does not exist and `may_create`: then no data can be encrypted yet. A
/// new one belongs to [the owner of its directory](RealDisk::open_for_owner).
///
/// # Errors
/// The file cannot be read or created, or is accessible to other users.
pub fn open_keyring(path: &Path, may_create: bool, at_ms: u64) -> Result<Keys, String> {
    open_keyring_with(RealDisk::open_for_owner, path, may_create, at_ms)
}

fn open_keyring_with(
    open: Open,
    path: &Path,
    may_create: bool,
    at_ms: u64,
) -> Result<Keys, String> {
    let shown = path.display();
    let (parent, name) = split(path)?;
    require_access(path, false, path)?;
    let disk = open(parent)
        .map_err(|error| format!("{shown}: {error}"))?
        .shared();
    let keyring = if path.exists() {
        require_private(path)?;
        Keyring::open(&disk, name).map_err(|damage| damage.to_string())?
    } else if may_create {
        log::info!(
            "created the keyring {shown}: keep a copy of it, the data cannot be read without it"
        );
        Keyring::create(&disk, name, at_ms, &mut kernel_entropy())
            .map_err(|error| format!("{shown}: {error}"))?
    } else {
        return Err(format!(
            "{shown}: no such keyring; one is created only together with new data"
        ));
    };
    Ok(Keys {
        disk: Arc::new(disk),
        name: name.to_owned(),
        keyring: Arc::new(keyring),
    })
}

/// Reads the keyring of the option `backup-keys`.
///
/// # Errors
/// The file cannot be read, or is accessible to other users.
pub fn open_backup_keyring(path: &Path) -> Result<Arc<Keyring>, String> {
    if path.try_exists().is_ok_and(|exists| !exists) {
        let shown = path.display();
        return Err(format!(
            "backup-keys: {shown}: no such keyring; copy that of the other nodes, or run: marline keys add {shown}"
        ));
    }
    let keys = open_keyring(path, false, 0).map_err(|error| format!("backup-keys: {error}"))?;
    Ok(keys.keyring)
}

/// Opens the parent directory of a file, which need not exist. Returns the directory and the name of the file.
///
/// # Errors
/// The directory does not exist, or the path has no valid file name.
pub fn open_parent(path: &Path) -> Result<(RealDisk, String), String> {
    let (parent, name) = split(path)?;
    Ok((open_existing(parent)?, name.to_owned()))
}

fn split(path: &Path) -> Result<(&Path, &str), String> {
    let name = path.file_name().and_then(|name| name.to_str());
    let Some(name) = name.filter(|name| *name != LOCK) else {
        return Err(format!("{}: not a valid file name", path.display()));
    };
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => Ok((parent, name)),
        _ => Ok((Path::new("."), name)),
    }
}

/// Opens a directory without creating it.
///
/// # Errors
/// It does not exist or cannot be opened.
pub fn open_existing(directory: &Path) -> Result<RealDisk, String> {
    let shown = directory.display();
    match directory.is_dir() {
        true => RealDisk::open_for_owner(directory).map_err(|error| format!("{shown}: {error}")),
        false => Err(format!("{shown}: no such directory")),
    }
}

/// A random hash seed from the kernel.
pub fn kernel_seed() -> HashSeed {
    let mut bytes = [0; 16];
    kernel_entropy()(&mut bytes);
    let half = |at: usize| u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]));
    HashSeed(half(0), half(8))
}

/// Random bytes from the kernel.
pub fn kernel_entropy() -> Entropy {
    Box::new(|bytes| {
        // Keys and salts must be random, so nothing may be written without random numbers.
        getrandom::fill(bytes).expect("the kernel provides random numbers");
    })
}
