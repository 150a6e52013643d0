//! The catalog of a standalone node, as a file. In a cluster it is part of the [map](super::map_file).
//!
//! A snapshot file without data blocks. Its meta block is the text of the [catalog](crate::catalog).
//!
//! Releases before format 3 wrote two files instead: `users`, with the same lines, and `functions`, with the result of
//! `FUNCTION DUMP`. They are read until the first change replaces them.

use std::io;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::disk::encryption::Entropy;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk};
use crate::script::library::{self, Libraries};
use crate::wire::rdb::write::read_libraries;

use super::files::{CATALOG, FUNCTIONS, MAP, USERS};
use super::map_file;

/// The first version of the file format that has tables and settings.
pub const FORMAT: u16 = 3;

/// Writes or replaces the catalog. On return it is durable.
///
/// # Errors
/// The disk's.
pub fn write(disk: &Arc<dyn Disk>, entropy: &mut Entropy, catalog: &Catalog) -> io::Result<()> {
    let (to, text) = (Arc::clone(disk), catalog.to_string());
    SnapshotWriter::create_with(to, CATALOG, None, entropy, text.as_bytes(), (FORMAT, 0))?
        .finish()?;
    for file in disk.list().unwrap_or_default() {
        if [USERS, FUNCTIONS].contains(&&*file.name) {
            // It is no longer read, and the next change tries again.
            let _ = disk.remove(&file.name);
        }
    }
    Ok(())
}

/// The libraries in a result of `FUNCTION DUMP`.
///
/// # Errors
/// One has no valid first line.
pub fn decode_libraries(payload: &[u8]) -> Result<Libraries, String> {
    let codes = read_libraries(payload).unwrap_or_default().into_iter();
    let named = codes.map(|code| Ok((library::split(&code)?.0, code.into())));
    named.collect()
}

/// The stored catalog: that of the last known cluster map, or that of the node itself.
///
/// # Errors
/// A file is damaged or cannot be read.
pub fn read_stored(disk: &Arc<dyn Disk>) -> Result<Catalog, Damage> {
    let unreadable = |error: io::Error| Damage::new("the directory", 0, error.to_string());
    let listed = disk.list().map_err(unreadable)?;
    let has = |name: &&str| listed.iter().any(|file| file.name == *name);
    if has(&MAP) {
        return Ok(map_file::read(Arc::clone(disk))?.catalog.with_own_tables());
    }
    let mut catalog = Catalog::default();
    if let Some(name) = [CATALOG, USERS].into_iter().find(has) {
        catalog = read(disk, name, Catalog::decode)?;
    }
    if has(&FUNCTIONS) && !has(&CATALOG) {
        catalog.libraries = read(disk, FUNCTIONS, decode_libraries)?;
    }
    Ok(catalog.with_own_tables())
}

fn read<T>(
    disk: &Arc<dyn Disk>,
    name: &str,
    decode: fn(&[u8]) -> Result<T, String>,
) -> Result<T, Damage> {
    let (mut reader, meta) = SnapshotReader::open(Arc::clone(disk), name, &|_| None)?;
    reader.next(&mut Vec::new())?;
    decode(&meta).map_err(|reason| Damage::new(name, 0, reason))
}
