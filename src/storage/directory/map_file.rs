//! The last known cluster map, as a file.
//!
//! A snapshot file without data blocks, like the identity. Its meta block is the text that
//! [`Map::decode`](crate::topology::map::Map::decode) reads. Replicas of the meta shard have the map in their store as
//! well; other nodes find here the addresses of their peers after a restart. The map may be outdated.

use std::io;
use std::sync::Arc;

use crate::command::op::{Action, Op, Set, SetAnswer, SetExpiry};
use crate::disk::encryption::Entropy;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::Map;

use super::files::MAP;

/// The operation that stores a text in the meta shard.
pub fn put_text<'o>(key: &'o [u8], text: &'o [u8]) -> Op<'o> {
    let set = Set {
        value: text,
        expiry: SetExpiry::Clear,
        condition: None,
        answer: SetAnswer::Silent,
    };
    Op {
        db: 0,
        key,
        action: Action::Set(set),
    }
}

/// Writes or replaces the map. On return it is durable.
///
/// # Errors
/// The disk's.
pub fn write(disk: Arc<dyn Disk>, entropy: &mut Entropy, map: &Map) -> io::Result<()> {
    failpoint::reach(Point::MapFileBegun);
    let format = if map.growth.is_some() {
        crate::disk::header::MOVES_FORMAT
    } else {
        super::catalog_file::FORMAT
    };
    let text = map.encode();
    let writer =
        SnapshotWriter::create_with(disk, MAP, None, entropy, text.as_bytes(), (format, 0))?;
    writer.finish().map(drop)
}

/// Reads the map.
///
/// # Errors
/// It is damaged or cannot be read.
pub fn read(disk: Arc<dyn Disk>) -> Result<Map, Damage> {
    let (mut reader, text) = SnapshotReader::open(disk, MAP, &|_| None)?;
    reader.next(&mut Vec::new())?;
    Map::decode(&text).map_err(|reason| Damage::new(MAP, 0, reason))
}
