//! The vector graphs of one index as a [snapshot file](crate::disk::snapshot_file) of the [cache](crate::disk::cache).
//!
//! The meta block has [`TITLE`] and the number of graphs, in four bytes. The data blocks together have the graphs, one
//! after the other. Each begins with its own version, so a change of their encoding raises no data format.

use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::graph::Graph;

use super::files::Files;
use crate::disk::Damage;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::testing::buggify::{self, Size};

const TITLE: &[u8] = b"graphs";
const BLOCK_BYTES: usize = 256 << 10;

struct BlockWriter<'a> {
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

struct BlockReader {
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

fn open(files: &Files, name: &str) -> io::Result<(SnapshotReader, Vec<u8>)> {
    SnapshotReader::open(Arc::clone(&files.disk), name, &|id| files.secret(id))
        .map_err(io::Error::other)
}

/// Replaces a file by one with these graphs.
///
/// # Errors
/// The disk's, or it is nearly full.
pub fn save(files: &Files, name: &str, graphs: &[Arc<Graph>]) -> io::Result<()> {
    let (disk, meta) = (
        Arc::clone(&files.disk),
        [TITLE, &(graphs.len() as u32).to_le_bytes()].concat(),
    );
    let mut file = SnapshotWriter::create(
        disk,
        name,
        files.active_key(),
        &mut (files.entropy)(),
        &meta,
    )?;
    let mut out = BufWriter::with_capacity(
        BLOCK_BYTES,
        BlockWriter {
            files,
            file: &mut file,
        },
    );
    let written = graphs
        .iter()
        .try_for_each(|it| it.save(&mut out))
        .and_then(|()| out.flush());
    // A plain drop would write again after an error.
    drop(out.into_parts());
    written?;
    file.finish_as_cache()?;
    // If another write has taken its space meanwhile, the file begins with zeros.
    open(files, name).map(drop)
}

/// Reads the graphs of an index, which may take `bytes_max` of memory. Also returns the id of the file's key.
///
/// # Errors
/// The file is unreadable, damaged, too large, or of another definition or version.
pub fn load(
    files: &Files,
    name: &str,
    definition: &Definition,
    mut bytes_max: usize,
) -> io::Result<(Vec<Arc<Graph>>, u32)> {
    let (file, meta) = open(files, name)?;
    let key_id = file.key_id();
    if key_id == 0 && files.keys.is_some() {
        return Err(io::Error::other("it is not encrypted"));
    }
    let count = meta
        .strip_prefix(TITLE)
        .and_then(|it| it.try_into().ok())
        .map(u32::from_le_bytes);
    let count = count.ok_or_else(|| io::Error::other("it is another kind of file"))?;
    let (mut input, mut graphs) = (
        BlockReader {
            file,
            block: Cursor::default(),
        },
        Vec::new(),
    );
    for _ in 0..count {
        let graph = Graph::load(definition, &mut input, bytes_max)?;
        bytes_max = bytes_max.saturating_sub(graph.bytes());
        graphs.push(Arc::new(graph));
    }
    match input.read(&mut [0])? {
        0 => Ok((graphs, key_id)),
        _ => Err(io::Error::other("unexpected bytes after the last graph")),
    }
}

/// Whether a [`load`] that has failed with this error may succeed later.
pub fn is_transient(error: &io::Error) -> bool {
    let damage = error.get_ref().and_then(|it| it.downcast_ref::<Damage>());
    error.kind() == io::ErrorKind::OutOfMemory || damage.is_some_and(Damage::is_unreadable)
}
