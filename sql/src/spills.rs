//! The files of sorts, groups and joins that exceed the memory. DataFusion's own ones would be plain text.

use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use datafusion::common::Result;
use datafusion::execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures::{Stream, StreamExt, stream};

use crate::config::Config;
use crate::temporary::{BLOCK_BYTES, TemporaryFile};

/// Creates the spill files of all queries.
pub struct Spills {
    directory: PathBuf,
    quota: Arc<Quota>,
}

/// The disk space of all spill files.
struct Quota {
    used_bytes: AtomicU64,
    bytes_max: u64,
}

impl Spills {
    /// No files yet.
    pub fn new(config: &Config) -> Spills {
        let quota = Quota {
            used_bytes: AtomicU64::new(0),
            bytes_max: config.disk_bytes(),
        };
        Spills {
            directory: config.directory.clone(),
            quota: Arc::new(quota),
        }
    }
}

impl TempFileFactory for Spills {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn SpillFile>> {
        let charged = ChargedFile {
            file: TemporaryFile::new(&self.directory, BLOCK_BYTES),
            quota: Arc::clone(&self.quota),
        };
        Ok(Arc::new(Spill(Arc::new(charged))))
    }
}

/// A file whose bytes count for the quota until it is dropped.
struct ChargedFile {
    file: TemporaryFile,
    quota: Arc<Quota>,
}

impl Drop for ChargedFile {
    fn drop(&mut self) {
        let bytes = self.file.size();
        self.quota.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// A spill file, or its writer.
#[derive(Clone)]
struct Spill(Arc<ChargedFile>);

impl SpillFile for Spill {
    fn size(&self) -> Option<u64> {
        Some(self.0.file.size())
    }

    /// The stream also returns what is written after it has begun: a repartition reads a file that still grows.
    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let spill = self.clone();
        let mut offset = 0;
        let blocks = std::iter::from_fn(move || match spill.0.file.read_block(offset) {
            Ok(block) if block.is_empty() => None,
            Ok(block) => {
                offset += block.len() as u64;
                Some(Ok(Bytes::from(block)))
            }
            Err(error) => Some(Err(error.into())),
        });
        Ok(stream::iter(blocks).boxed())
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(self.clone()))
    }
}

impl Write for Spill {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let ChargedFile { file, quota } = &*self.0;
        if quota.used_bytes.load(Ordering::Relaxed) + bytes.len() as u64 > quota.bytes_max {
            return Err(io::Error::other(format!(
                "the query needs more than sql-memory: temporary files exceed their limit of {} MiB",
                quota.bytes_max >> 20
            )));
        }
        let len = file.clone().write(bytes)?;
        quota.used_bytes.fetch_add(len as u64, Ordering::Relaxed);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for Spill {
    /// Readers see each write at once, and the file ends with the process, so nothing remains to be done.
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}
