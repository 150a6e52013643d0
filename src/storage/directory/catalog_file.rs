//! The catalog of a standalone node, as a file. In a cluster it is part of the [map](super::map_file).
//!
//! A snapshot file without data blocks. Its meta block is the text of the [catalog](crate::catalog).
//!
//! Releases before format 3 wrote two files instead: `users`, with the same lines, and `functions`, with the result of
//! `FUNCTION DUMP`. They are read until the first change replaces them.
//!
//! A directory without any of these files has no password. So the [identity](super::identity) names those that the
//! directory has had, and their loss is damage. A file is durable before the identity requires it.

use std::io;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::disk::encryption::Entropy;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk, FileInfo};
use crate::script::library::{self, Libraries};
use crate::wire::rdb::write::read_libraries;

use super::files::{CATALOG, FUNCTIONS, MAP, USERS};
use super::{identity, map_file};

/// The first version of the file format that has tables and settings.
pub const FORMAT: u16 = 3;
/// The reason of the damage if a required file is absent.
const MISSING: &str = "missing, although the identity shows that it has existed";

/// Writes or replaces the catalog. On return it is durable.
///
/// # Errors
/// The disk's.
pub fn write(disk: &Arc<dyn Disk>, entropy: &mut Entropy, catalog: &Catalog) -> io::Result<()> {
    let (to, text) = (Arc::clone(disk), catalog.to_string());
    SnapshotWriter::create_with(to, CATALOG, None, entropy, text.as_bytes(), (FORMAT, 0))?
        .finish()?;
    identity::require(disk, entropy, &[CATALOG])?;
    for file in disk.list().unwrap_or_default() {
        if [USERS, FUNCTIONS].contains(&&*file.name) {
            // It is no longer read, and the next change tries again.
            let _ = disk.remove(&file.name);
        }
    }
    Ok(())
}

/// Makes the identity require the files that have the catalog now. An earlier release has not done that, nor has a node
/// that has crashed directly after writing the first one.
///
/// # Errors
/// The disk's.
pub fn require(disk: &Arc<dyn Disk>, entropy: &mut Entropy) -> io::Result<()> {
    let listed = disk.list()?;
    let has = |name: &&str| listed.iter().any(|file| file.name == *name);
    let names: Vec<&str> = match [MAP, CATALOG].into_iter().find(has) {
        Some(name) => vec![name],
        None => [USERS, FUNCTIONS].into_iter().filter(has).collect(),
    };
    identity::require(disk, entropy, &names)
}

/// Checks that a directory with the `listed` files has those that its identity requires.
///
/// # Errors
/// The first one that is missing.
pub fn check_required(disk: &Arc<dyn Disk>, listed: &[FileInfo]) -> Result<(), Damage> {
    let has = |name: &str| listed.iter().any(|file| file.name == name);
    // A standalone node has become a member, and its identity does not show that yet.
    if has(MAP) {
        return Ok(());
    }
    match identity::required(disk).into_iter().find(|name| !has(name)) {
        Some(name) => Err(Damage::new(&name, 0, MISSING)),
        None => Ok(()),
    }
}

/// Whether the damage is that of [`check_required`] in the directory of a member.
pub fn is_lost_map(damage: &Damage) -> bool {
    damage.file == MAP && damage.reason == MISSING
}

/// The libraries in a result of `FUNCTION DUMP`.
///
/// # Errors
/// One has no valid first line.
pub fn decode_libraries(payload: &[u8]) -> Result<Libraries, String> {
    let codes = read_libraries(payload, |_| true)
        .unwrap_or_default()
        .into_iter();
    let named = codes.map(|code| Ok((library::split(&code)?.0, code.into())));
    named.collect()
}

/// The stored catalog: that of the last known cluster map, or that of the node itself.
///
/// # Errors
/// A file is missing, damaged or cannot be read.
pub fn read_stored(disk: &Arc<dyn Disk>) -> Result<Catalog, Damage> {
    let unreadable = |error: io::Error| Damage::new("the directory", 0, error.to_string());
    let listed = disk.list().map_err(unreadable)?;
    check_required(disk, &listed)?;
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
