//! Fuzzes snapshot files. Any input is read to its end or to an error. The same input is loaded as shards and as the
//! identity file of a data directory.
#![cfg_attr(not(test), no_main)]

use std::io;
use std::sync::Arc;

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::directory::{identity, loading};
use marline::disk::snapshot_file::BLOCK_BYTES_MAX;
use marline::disk::snapshot_file::read::{SnapshotReader, verify};
use marline::disk::{Disk, FileInfo};
use marline::shard::meta::Meta;
use marline::shard::recovery::Recovery;
use marline::store::HashSeed;

/// A read-only disk with one file.
struct OneFile(Vec<u8>);

impl Disk for OneFile {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        Ok(Vec::new())
    }

    fn read(&self, _: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let rest = &self.0[self.0.len().min(offset as usize)..];
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Returns the input with correct checksums, so that the code after them is fuzzed too.
fn with_valid_checksums(data: &[u8]) -> Vec<u8> {
    let mut bytes = data.to_vec();
    let put_checksum = |bytes: &mut [u8], at: usize, from: usize, to: usize| {
        let sum = crc32c::crc32c(&bytes[from..to]);
        bytes[at..at + 4].copy_from_slice(&sum.to_le_bytes());
    };
    if bytes.len() >= 64 {
        put_checksum(&mut bytes, 60, 0, 60);
    }
    let mut at = 64;
    while at + 28 <= bytes.len() {
        let stored = u32::from_le_bytes(std::array::from_fn(|i| bytes[at + 12 + i])) as usize;
        let end = at + 28 + stored;
        if end > bytes.len() {
            break;
        }
        put_checksum(&mut bytes, at, at + 4, end);
        at = end;
    }
    bytes
}

/// Loads the shards of a snapshot file, and reads the file as an identity file.
fn load(disk: Arc<dyn Disk>) {
    let (mut shards, mut read) = (Vec::new(), 0);
    let keys = |_| Some([7; 32]);
    let loaded = loading::load_snapshot(
        disk.clone(),
        "image",
        &keys,
        &|number| Recovery::new(number, HashSeed(1, 2)),
        &mut |_, keys| read += keys,
        &mut |shard| shards.push(shard),
    );
    if let Ok(meta) = loaded {
        assert_eq!(shards.len(), meta.parts.len());
        let keys: u64 = meta.parts.iter().map(|part| part.keys).sum();
        assert_eq!(read, keys);
    }
    // `check` rejects a shard that cannot be used, before `finish`.
    for shard in shards {
        if shard.check().is_ok() {
            let is_alone = shard.replica() == marline::shard::state::SOLE_REPLICA;
            assert!(shard.finish().last_index() > 0 || !is_alone);
        }
    }
    let _ = identity::read(disk);
}

fuzz_target!(|data: &[u8]| {
    if let Ok(meta) = Meta::decode(data) {
        assert_eq!(meta.encode(), data, "two encodings of the same metadata");
    }
    let keys = |_| Some([7; 32]);
    for bytes in [data.to_vec(), with_valid_checksums(data)] {
        let length = bytes.len() as u64;
        let disk: Arc<dyn Disk> = Arc::new(OneFile(bytes));
        let verified = verify(disk.clone(), "image", Some(&keys));
        load(disk.clone());
        let verified_without_keys = verify(disk.clone(), "image", None);
        assert!(
            verified.is_err() || verified_without_keys.is_ok(),
            "valid with keys, and damaged without"
        );
        let Ok((mut reader, _)) = SnapshotReader::open(disk, "image", &keys) else {
            assert!(verified.is_err());
            continue;
        };
        let (mut blocks, mut raw) = (0, Vec::new());
        let is_complete = loop {
            match reader.next(&mut raw) {
                Ok(Some(_)) => blocks += 1,
                Ok(None) => break true,
                Err(damage) => {
                    assert!(damage.offset <= length, "{damage}");
                    break false;
                }
            }
            assert!(raw.len() <= BLOCK_BYTES_MAX);
        };
        assert_eq!(verified.is_ok(), is_complete);
        assert!(verified.is_err() || verified.is_ok_and(|summary| summary.blocks == blocks));
    }
});
