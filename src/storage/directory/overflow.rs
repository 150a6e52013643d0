//! Spills of the tools that load a data directory. Its log and its snapshots may have more values than fit the memory,
//! just as at the [start of a node](super::spilling).
//!
//! A tool has no `maxmemory`. So a shard spills what it adds once the process has used a part of its memory limit. If
//! it cannot write, as on a full disk, the values stay in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use super::files::{self, Files, Keys, Kind};
use super::opening::kernel_entropy;
use super::spilling::{GrowthLimit, LoadSpills, bytes_of, without_spare};
use crate::disk::encryption::Keyring;
use crate::disk::values::ValueFiles;
use crate::disk::{DIRECTORY, Disk, FileInfo};
use crate::machine::allocator;
use crate::machine::usage::Memory;
use crate::shard::recovery::Recovery;
use crate::store::HashSeed;
use crate::store::databases::Databases;
use crate::testing::buggify::{self, Size};
use crate::topology::map::META;

/// A store grows by this part of its bytes between two attempts, each of which may examine all its keys.
const STEP_DIVISOR: usize = 16;
const STEP_BYTES_MIN: usize = 256 << 10;

/// Creates the shards of a tool.
#[derive(Clone)]
pub struct Overflow {
    disk: Arc<dyn Disk>,
    seed: HashSeed,
    /// Set if the spills become value files of the directory.
    lasting: Option<Files>,
    /// The memory of the process from which on values are spilled.
    bytes_max: usize,
}

impl Overflow {
    /// For the shards of a directory. Their spills are temporary files in it, which are removed with the shards. So
    /// their stubs must not be saved.
    pub fn temporary(disk: &Arc<dyn Disk>, seed: HashSeed) -> Overflow {
        static LIMIT: LazyLock<usize> = LazyLock::new(|| Memory::limits().least());
        // The loader reports a directory that cannot be listed.
        let listed = disk.list().unwrap_or_default();
        // The stubs of later shards need memory too. Keys without tiering have fitted their node.
        let bytes_max = match listed
            .iter()
            .any(|it| files::kind(&it.name) == Kind::Values)
        {
            true => *LIMIT / 4,
            false => *LIMIT / 3 * 2,
        };
        Overflow {
            disk: Arc::clone(disk),
            seed,
            lasting: None,
            bytes_max: buggify::size(Size::HotBytes, bytes_max),
        }
    }

    /// Lets the temporary files be in another directory.
    #[must_use]
    pub fn into_directory(self, disk: Arc<dyn Disk>) -> Overflow {
        Overflow { disk, ..self }
    }

    /// For shards that may be saved with their stubs. The next start removes the value files that no snapshot needs.
    pub fn lasting(files: &Files, seed: HashSeed) -> Overflow {
        Overflow {
            lasting: Some(files.clone()),
            ..Overflow::temporary(&files.disk, seed)
        }
    }

    /// An empty shard that spills while it is filled.
    pub fn shard(&self, number: u16) -> Recovery {
        let mut shard = Recovery::new(number, self.seed);
        if number == META {
            return shard;
        }
        let overflow = self.clone();
        let mut due_bytes = 0;
        shard.on_growth = Some(Box::new(move |store, at_ms| {
            let used = allocator::requested_bytes();
            if used <= overflow.bytes_max || bytes_of(store) <= due_bytes {
                return;
            }
            let excess = used - without_spare(overflow.bytes_max);
            due_bytes = match overflow.spill(number, store, at_ms, excess) {
                Ok(()) => bytes_of(store) + STEP_BYTES_MIN.max(bytes_of(store) / STEP_DIVISOR),
                Err(error) => {
                    log::warn!("cannot write a value file: {error}; further values stay in memory");
                    usize::MAX
                }
            };
        }));
        shard
    }

    /// Spills so many bytes of a store, or all that it can.
    fn spill(
        &self,
        number: u16,
        store: &mut Databases,
        at_ms: u64,
        bytes: usize,
    ) -> io::Result<()> {
        let files = (self.lasting.clone()).unwrap_or_else(|| TemporaryFiles::within(&self.disk));
        let values = match store.value_files() {
            Some(values) => Arc::clone(values),
            None => {
                let opened =
                    ValueFiles::open(&files.disk, &files.disk.list()?, number, 0, &|_| None);
                Arc::new(opened.map_err(io::Error::other)?)
            }
        };
        let mut limit = GrowthLimit::new(number, store, -bytes.cast_signed(), 0);
        limit.relieve(&mut LoadSpills::beside(files, 0, values), store, at_ms);
        limit.error.map_or(Ok(()), Err)
    }
}

/// Files that have random temporary names in a directory, and are removed when this is dropped. If the tool is killed,
/// the next start of the node removes them.
struct TemporaryFiles {
    disk: Arc<dyn Disk>,
    /// The names in the directory.
    names: Mutex<BTreeMap<String, String>>,
}

impl TemporaryFiles {
    /// Such files. They are encrypted with a key that is never stored, because the directory may be encrypted.
    fn within(directory: &Arc<dyn Disk>) -> Files {
        let disk: Arc<dyn Disk> = Arc::new(TemporaryFiles {
            disk: Arc::clone(directory),
            names: Mutex::default(),
        });
        Files {
            keys: Some(Keys {
                disk: Arc::clone(&disk),
                name: String::new(),
                keyring: Arc::new(Keyring::generate(0, &mut kernel_entropy())),
            }),
            backups: Arc::clone(&disk),
            disk,
            entropy: kernel_entropy,
            segment_bytes: 0,
            ballast_bytes: 0,
        }
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The name of a file in the directory. A new file gets one.
    fn stored_name(&self, name: &str) -> String {
        let draw = || {
            let mut number = [0; 8];
            kernel_entropy()(&mut number);
            files::stubs_name(u64::from_le_bytes(number))
        };
        self.names()
            .entry(name.to_owned())
            .or_insert_with(draw)
            .clone()
    }
}

impl Disk for TemporaryFiles {
    /// No writer has to know the others: their names differ.
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        Ok(Vec::new())
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.disk.read(&self.stored_name(name), offset, into)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.write(&self.stored_name(name), offset, bytes)
    }

    /// Unsynced pages would count for the memory limit of a container, and keep their descriptor open.
    fn sync(&self, name: &str) -> io::Result<()> {
        match name {
            DIRECTORY => Ok(()),
            _ => self.disk.sync(&self.stored_name(name)),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = self.names();
        let stored = names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        names.insert(to.to_owned(), stored);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let stored = self.names().remove(name);
        self.disk.remove(&stored.ok_or(io::ErrorKind::NotFound)?)
    }
}

impl Drop for TemporaryFiles {
    fn drop(&mut self) {
        for name in self.names().values() {
            // After a failure, the next start removes it.
            let _ = self.disk.remove(name);
        }
    }
}
