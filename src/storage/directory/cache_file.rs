//! A file of the [cache](crate::disk::cache): a [snapshot file](crate::disk::snapshot_file) whose meta block begins
//! with a title, and whose data blocks together are one stream of bytes.

use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::Arc;

use super::files::Files;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::testing::buggify::{self, Size};

const BLOCK_BYTES: usize = 256 << 10;

/// Writes the data blocks.
pub(super) struct BlockWriter<'a> {
    files: &'a Files,
    file: &'a mut SnapshotWriter,
}

impl Write for BlockWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let reserve = 2 * self.files.segment_bytes + self.files.ballast_bytes;
        if self.files.disk.free_bytes().is_some_and(|it| it < reserve) {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the log needs the remaining disk space",
            ));
        }
        let len = bytes
            .len()
            .min(buggify::size(Size::SnapshotBlock, BLOCK_BYTES));
        self.file.block(0, &bytes[..len]).map(|()| len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the data blocks.
pub(super) struct BlockReader {
    file: SnapshotReader,
    block: Cursor<Vec<u8>>,
}

impl Read for BlockReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            self.block.set_position(0);
            if self
                .file
                .next(self.block.get_mut())
                .map_err(io::Error::other)?
                .is_none()
            {
                self.block.get_mut().clear();
            }
        }
        self.block.read(into)
    }
}

impl BlockReader {
    /// The id of the key that encrypts the file; 0: none.
    pub(super) fn key_id(&self) -> u32 {
        self.file.key_id()
    }
}

fn open_reader(files: &Files, name: &str) -> io::Result<(SnapshotReader, Vec<u8>)> {
    SnapshotReader::open(Arc::clone(&files.disk), name, &|id| files.secret(id))
        .map_err(io::Error::other)
}

/// Replaces a file by one with this meta block and the bytes that `write` writes.
pub(super) fn save(
    files: &Files,
    name: &str,
    meta: &[u8],
    write: impl FnOnce(&mut BufWriter<BlockWriter<'_>>) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = SnapshotWriter::create(
        Arc::clone(&files.disk),
        name,
        files.active_key(),
        &mut (files.entropy)(),
        meta,
    )?;
    let mut out = BufWriter::with_capacity(
        BLOCK_BYTES,
        BlockWriter {
            files,
            file: &mut file,
        },
    );
    let written = write(&mut out).and_then(|()| out.flush());
    // A plain drop would write again after an error.
    drop(out.into_parts());
    written?;
    file.finish_as_cache()?;
    // If another write has taken its space meanwhile, the file begins with zeros.
    open_reader(files, name).map(drop)
}

/// Opens a file whose meta block has `title` and `N` further bytes, and returns these.
pub(super) fn open<const N: usize>(
    files: &Files,
    name: &str,
    title: &[u8],
) -> io::Result<(BlockReader, [u8; N])> {
    let (file, meta) = open_reader(files, name)?;
    if file.key_id() == 0 && files.keys.is_some() {
        return Err(io::Error::other("it is not encrypted"));
    }
    let rest = meta.strip_prefix(title).and_then(|it| it.try_into().ok());
    let rest = rest.ok_or_else(|| io::Error::other("it is another kind of file"))?;
    let block = Cursor::default();
    Ok((BlockReader { file, block }, rest))
}
