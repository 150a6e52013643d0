//! Reads single blocks of a snapshot file whose places are known.
//!
//! Each block is verified as in a sequential read, with its number. The totals of the file are not.

use std::ops::Range;
use std::sync::Arc;

use super::super::encryption::{KeyLookup, TAG_BYTES};
use super::super::{Damage, Disk};
use super::read::{Decryption, SnapshotReader, verified_head};
use super::{BlockPlace, HEAD_BYTES, Head, Kind, TOTALS_BYTES};

/// A snapshot file that several threads may read. Every read blocks on the disk.
pub struct BlockReader {
    disk: Arc<dyn Disk>,
    name: String,
    key_id: u32,
    decryption: Decryption,
}

impl BlockReader {
    /// Opens a file and returns the contents of its meta block.
    ///
    /// # Errors
    /// Those of [`SnapshotReader::open`].
    pub fn open(
        disk: Arc<dyn Disk>,
        name: &str,
        keys: KeyLookup<'_>,
    ) -> Result<(BlockReader, Vec<u8>), Damage> {
        let (reader, meta) = SnapshotReader::open(Arc::clone(&disk), name, keys)?;
        let reader = BlockReader {
            disk,
            name: name.to_owned(),
            key_id: reader.key_id(),
            decryption: reader.into_decryption(),
        };
        Ok((reader, meta))
    }

    /// Id of the encryption key; 0: not encrypted.
    pub fn key_id(&self) -> u32 {
        self.key_id
    }

    /// [Announces](Disk::announce_read) the read of a range.
    pub fn announce(&self, range: Range<u64>) {
        self.disk.announce_read(&self.name, range);
    }

    /// The bytes of the file in this range, as they are stored.
    ///
    /// # Errors
    /// The file cannot be read, or is too short.
    pub fn read_stored(&self, range: Range<u64>) -> Result<Vec<u8>, Damage> {
        let mut stored = vec![0; (range.end - range.start) as usize];
        match self.disk.read(&self.name, range.start, &mut stored) {
            Ok(read) if read == stored.len() => Ok(stored),
            Ok(_) => Err(self.damage(range.start, "the file ends within a block")),
            Err(error) => Err(Damage::unreadable(&self.name, range.start, &error)),
        }
    }

    /// Replaces the contents of `raw` with those of the data block at `place`, of which `stored` are all bytes.
    ///
    /// # Errors
    /// The block is corrupted, or is another one.
    pub fn decode(
        &self,
        place: BlockPlace,
        stored: &[u8],
        raw: &mut Vec<u8>,
    ) -> Result<(), Damage> {
        let head = self.head(place.offset, stored)?;
        if head.kind != Kind::Data || head.number != place.number {
            let (number, expected) = (head.number, place.number);
            let reason = format!("found block {number}, expected block {expected}");
            return Err(self.damage(place.offset, &reason));
        }
        raw.clear();
        let decoded = self.decryption.decode(&head, stored, &mut Vec::new(), raw);
        decoded.map_err(|it| it.in_file(&self.name, place.offset))
    }

    /// The contents of the index of a file with this length, and the place of that block.
    ///
    /// # Errors
    /// The file has no index, is corrupted or cannot be read.
    pub fn read_index(&self, file_bytes: u64) -> Result<(Vec<u8>, BlockPlace), Damage> {
        let tag_bytes = if self.key_id == 0 { 0 } else { TAG_BYTES };
        let end_at = file_bytes.saturating_sub((HEAD_BYTES + TOTALS_BYTES + tag_bytes) as u64);
        let end = self.head(end_at, &self.read_stored(end_at..file_bytes)?)?;
        let place = BlockPlace {
            offset: end.tag.into(),
            number: end.number.saturating_sub(1),
        };
        if end.kind != Kind::End || !(1..end_at).contains(&place.offset) {
            return Err(self.damage(end_at, "the file does not end with an index"));
        }
        let mut index = Vec::new();
        self.decode(place, &self.read_stored(place.offset..end_at)?, &mut index)?;
        Ok((index, place))
    }

    fn head(&self, offset: u64, stored: &[u8]) -> Result<Head, Damage> {
        let verified = verified_head(stored).map(|(head, _)| head);
        verified.map_err(|reason| self.damage(offset, reason))
    }

    /// Damage at a position in this file.
    pub fn damage(&self, offset: u64, reason: &str) -> Damage {
        Damage::new(&self.name, offset, reason)
    }
}
