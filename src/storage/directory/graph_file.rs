//! The vector graphs of one index as a [snapshot file](crate::disk::snapshot_file) of the [cache](crate::disk::cache).
//!
//! The meta block has [`TITLE`] and the number of graphs, in four bytes. The data blocks together have the graphs, one
//! after the other. Each begins with its own version, so a change of their encoding raises no data format.

use std::io::{self, Read};
use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::graph::Graph;

use super::cache_file;
use super::files::Files;
use crate::disk::Damage;

const TITLE: &[u8] = b"graphs";

/// Replaces a file by one with these graphs.
///
/// # Errors
/// The disk's, or it is nearly full.
pub fn save(files: &Files, name: &str, graphs: &[Arc<Graph>]) -> io::Result<()> {
    let meta = [TITLE, &(graphs.len() as u32).to_le_bytes()].concat();
    cache_file::save(files, name, &meta, |out| {
        graphs.iter().try_for_each(|it| it.save(out))
    })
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
    let (mut input, count) = cache_file::open(files, name, TITLE)?;
    let mut graphs = Vec::new();
    for _ in 0..u32::from_le_bytes(count) {
        let graph = Graph::load(definition, &mut input, bytes_max)?;
        bytes_max = bytes_max.saturating_sub(graph.bytes());
        graphs.push(Arc::new(graph));
    }
    match input.read(&mut [0])? {
        0 => Ok((graphs, input.key_id())),
        _ => Err(io::Error::other("unexpected bytes after the last graph")),
    }
}

/// Whether a [`load`] that has failed with this error may succeed later.
pub fn is_transient(error: &io::Error) -> bool {
    let damage = error.get_ref().and_then(|it| it.downcast_ref::<Damage>());
    error.kind() == io::ErrorKind::OutOfMemory || damage.is_some_and(Damage::is_unreadable)
}
