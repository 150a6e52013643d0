//! Snapshot files: they round-trip, and every corruption is detected.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use marline_storage::directory::loading::load_snapshot;
use marline_storage::disk::encryption::Keyring;
use marline_storage::disk::snapshot_file::BLOCK_BYTES_MAX;
use marline_storage::disk::snapshot_file::read::{SnapshotReader, Summary, verify};
use marline_storage::disk::snapshot_file::write::SnapshotWriter;
use marline_storage::disk::{Damage, Disk};
use marline_storage::shard::members::Members;
use marline_storage::shard::meta::{Meta, Part};
use marline_storage::shard::recovery::Recovery;
use marline_storage::shard::section::HardState;
use marline_storage::shard::state::{AppliedState, SOLE_REPLICA};
use marline_storage::store::HashSeed;

use super::entropy;
use super::memory::MemoryDisk;

const NAME: &str = "snapshot";
const META: &[u8] = b"shard 3 at index 17";
const KEY: (u32, [u8; 32]) = (7, [0x5a; 32]);

type Key = Option<(u32, [u8; 32])>;
type Content = (Vec<u8>, Vec<(u32, Vec<u8>)>);

/// Compressible, incompressible and empty blocks.
fn blocks() -> Vec<(u32, Vec<u8>)> {
    let noise = (0..60u32).map(|i| (i * i * 37 % 251) as u8).collect();
    vec![
        (3, b"abcabc".repeat(20)),
        (u32::MAX, noise),
        (0, Vec::new()),
        (3, b"z".to_vec()),
    ]
}

fn write(disk: &Arc<MemoryDisk>, key: Key, blocks: &[(u32, Vec<u8>)]) -> io::Result<u64> {
    let mut writer = SnapshotWriter::create(disk.clone(), NAME, key, &mut entropy(5), META)?;
    for (tag, raw) in blocks {
        writer.block(*tag, raw)?;
    }
    writer.finish()
}

fn written(key: Key, blocks: &[(u32, Vec<u8>)]) -> Vec<u8> {
    let disk = MemoryDisk::new();
    let bytes = write(&disk, key, blocks).unwrap();
    let content = disk.content(NAME);
    assert_eq!(bytes, content.len() as u64);
    content
}

fn keys(id: u32) -> Option<[u8; 32]> {
    (id == KEY.0).then_some(KEY.1)
}

/// Reads a whole file.
fn read(bytes: &[u8]) -> Result<Content, Damage> {
    let disk = MemoryDisk::with(NAME, bytes);
    let (mut reader, meta) = SnapshotReader::open(disk, NAME, &keys)?;
    let (mut blocks, mut raw) = (Vec::new(), Vec::new());
    loop {
        match reader.next(&mut raw) {
            Ok(Some(tag)) => blocks.push((tag, raw.clone())),
            Ok(None) => {
                assert_eq!(reader.next(&mut raw), Ok(None), "the end is permanent");
                return Ok((meta, blocks));
            }
            Err(damage) => {
                assert_eq!(
                    reader.next(&mut raw),
                    Err(damage.clone()),
                    "damage is permanent"
                );
                return Err(damage);
            }
        }
    }
}

fn error_of(bytes: &[u8]) -> String {
    read(bytes).unwrap_err().to_string()
}

/// The header and the blocks of a file.
fn split(bytes: &[u8]) -> Vec<Vec<u8>> {
    let (mut parts, mut at) = (vec![bytes[..64].to_vec()], 64);
    while at < bytes.len() {
        let stored = u32::from_le_bytes(std::array::from_fn(|i| bytes[at + 12 + i])) as usize;
        parts.push(bytes[at..at + 28 + stored].to_vec());
        at += 28 + stored;
    }
    parts
}

#[test]
fn a_snapshot_round_trips() {
    for key in [None, Some(KEY)] {
        let file = written(key, &blocks());
        assert_eq!(read(&file).unwrap(), (META.to_vec(), blocks()));
        let empty = written(key, &[]);
        assert_eq!(read(&empty).unwrap(), (META.to_vec(), Vec::new()));
    }
    let disk = MemoryDisk::with(NAME, &written(Some(KEY), &[]));
    let (reader, _) = SnapshotReader::open(disk, NAME, &keys).unwrap();
    assert_eq!(reader.key_id(), KEY.0);
}

#[test]
fn blocks_are_compressed_and_an_encrypted_file_shows_no_plaintext() {
    let text = b"canary ".repeat(10_000);
    let plain = written(None, &[(0, text.clone()), (0, b"canary".to_vec())]);
    assert!(plain.len() < text.len() / 50, "{} bytes", plain.len());
    let contains = |bytes: &[u8], word: &[u8]| bytes.windows(word.len()).any(|part| part == word);
    assert!(contains(&plain, b"canary") && contains(&plain, META));
    let encrypted = written(Some(KEY), &[(0, text), (0, b"canary".to_vec())]);
    assert!(!contains(&encrypted, b"canary") && !contains(&encrypted, META));
}

#[test]
fn two_equal_snapshots_with_one_key_have_different_ciphertexts() {
    let disk = MemoryDisk::new();
    let mut random = entropy(6);
    let mut write = |name: &str| {
        let writer = SnapshotWriter::create(disk.clone(), name, Some(KEY), &mut random, META);
        writer.unwrap().finish().unwrap();
        disk.content(name)
    };
    assert_ne!(write("a")[64 + 28..], write("b")[64 + 28..]);
}

#[test]
fn every_flipped_byte_is_detected() {
    for key in [None, Some(KEY)] {
        let file = written(key, &blocks());
        for at in 0..file.len() {
            for flip in [1, 0x80, 0xff] {
                let mut changed = file.clone();
                changed[at] ^= flip;
                let damage = read(&changed).expect_err(&format!("byte {at} ^ {flip}"));
                assert!(damage.offset <= at as u64 || at < 64, "byte {at}: {damage}");
                let disk = MemoryDisk::with(NAME, &changed);
                // A change of the salt is detected by the header's checksum.
                let result = verify(disk, NAME, None);
                assert!(result.is_err(), "byte {at} ^ {flip}, without a key");
            }
        }
    }
}

#[test]
fn every_truncation_and_every_addition_is_detected() {
    for key in [None, Some(KEY)] {
        let file = written(key, &blocks());
        for length in 0..file.len() {
            assert!(error_of(&file[..length]).contains("ends"), "{length}");
        }
        let longer = [file.as_slice(), b"\0"].concat();
        let damage = read(&longer).unwrap_err();
        assert_eq!(damage.offset, file.len() as u64);
        assert!(error_of(&longer).contains("after the end block"));
        let twice = [file.as_slice(), &file].concat();
        assert!(error_of(&twice).contains("after the end block"));
    }
}

#[test]
fn swapped_repeated_missing_and_foreign_blocks_are_detected() {
    for key in [None, Some(KEY)] {
        let whole = split(&written(key, &blocks()));
        let mut other = blocks();
        other[1].1[0] ^= 1;
        let foreign = split(&written(key, &other));
        assert_eq!(whole.len(), 7);
        for one in 1..whole.len() {
            let mut without = whole.clone();
            without.remove(one);
            read(&without.concat()).expect_err(&format!("without {one}"));
            let mut doubled = whole.clone();
            doubled.insert(one, whole[one].clone());
            read(&doubled.concat()).expect_err(&format!("{one} twice"));
            for other in one + 1..whole.len() {
                let mut swapped = whole.clone();
                swapped.swap(one, other);
                read(&swapped.concat()).expect_err(&format!("{one} and {other}"));
            }
        }
        // A valid block with the right number, but of another file.
        let mut mixed = whole.clone();
        mixed[3] = foreign[3].clone();
        read(&mixed.concat()).expect_err("a block of another file");
    }
}

#[test]
fn a_forged_block_with_a_correct_checksum_cannot_be_decrypted() {
    for (at, part) in [(24, "tag"), (28, "stored bytes")] {
        let mut forged = split(&written(Some(KEY), &blocks()));
        forged[2][at] ^= 1;
        let sum = crc32c::crc32c(&forged[2][4..]);
        forged[2][..4].copy_from_slice(&sum.to_le_bytes());
        assert!(
            error_of(&forged.concat()).contains("cannot be decrypted"),
            "{part}"
        );
    }
}

#[test]
fn wrong_lengths_with_a_correct_checksum_are_rejected() {
    let file = split(&written(None, &blocks()));
    for (at, value) in [
        (8, u32::MAX),
        (8, 1 << 24 | 1),
        (8, 119),
        (8, 121),
        (12, u32::MAX),
        (4, 9),
    ] {
        let mut forged = file.clone();
        forged[2][at..at + 4].copy_from_slice(&value.to_le_bytes());
        let sum = crc32c::crc32c(&forged[2][4..]);
        forged[2][..4].copy_from_slice(&sum.to_le_bytes());
        let damage = read(&forged.concat()).expect_err(&format!("{at}: {value}"));
        assert_eq!(damage.offset, (file[0].len() + file[1].len()) as u64);
    }
}

#[test]
fn a_wrong_key_and_a_missing_key_have_different_errors() {
    let disk = MemoryDisk::with(NAME, &written(Some(KEY), &blocks()));
    let open = |keys: &dyn Fn(u32) -> Option<[u8; 32]>| {
        let opened = SnapshotReader::open(disk.clone(), NAME, keys);
        opened.err().unwrap().to_string()
    };
    assert!(open(&|_| Some([0; 32])).contains("cannot be decrypted"));
    assert!(open(&|_| None).contains("encrypted with key 7, which is not in the keyring"));
    assert!(verify(disk.clone(), NAME, Some(&|_| None)).is_err());
    assert!(SnapshotReader::open(disk, "none", &keys).is_err());
}

#[test]
fn verify_summarizes_a_file_with_and_without_its_key() {
    for key in [None, Some(KEY)] {
        let file = written(key, &blocks());
        let whole = Summary {
            meta: Some(META.to_vec()),
            blocks: 4,
            raw_bytes: 120 + 60 + 1,
            stored_bytes: file.len() as u64,
            key_id: key.map_or(0, |(id, _)| id),
        };
        let disk = MemoryDisk::with(NAME, &file);
        assert_eq!(verify(disk.clone(), NAME, Some(&keys)).as_ref(), Ok(&whole));
        let without_key = verify(disk, NAME, None).unwrap();
        assert_eq!(without_key.meta.is_some(), key.is_none());
        let meta = whole.meta.clone();
        assert_eq!(
            Summary {
                meta,
                ..without_key
            },
            whole
        );
    }
}

#[test]
fn random_bytes_are_rejected() {
    let seed = crate::settings::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let files = [None, Some(KEY)].map(|key| written(key, &blocks()));
    for _ in 0..3000 {
        let mut bytes = random.choice(&files).unwrap().clone();
        let keep = random.usize(..bytes.len());
        bytes.truncate(keep);
        let mut noise = vec![0; random.usize(..3000)];
        random.fill(&mut noise);
        bytes.extend(noise);
        // Also with correct checksums: anyone can compute them.
        for at in [64, 64 + 28 + META.len()] {
            if let Some(block) = bytes.get(at..).filter(|block| block.len() > 28) {
                let stored = random.usize(..=block.len() - 28) as u32;
                bytes[at + 12..at + 16].copy_from_slice(&stored.to_le_bytes());
                let end = at + 28 + stored as usize;
                let sum = crc32c::crc32c(&bytes[at + 4..end]);
                bytes[at..at + 4].copy_from_slice(&sum.to_le_bytes());
            }
        }
        assert!(read(&bytes).is_err(), "seed {seed}");
        let _ = verify(MemoryDisk::with(NAME, &bytes), NAME, None);
    }
}

#[test]
fn a_large_snapshot_is_written_in_large_writes_and_synced_often() {
    let disk = MemoryDisk::new();
    let mut noise = vec![0; 100_000];
    entropy(7)(&mut noise);
    let many = vec![(1, noise); 150];
    write(&disk, Some(KEY), &many).unwrap();
    let (writes, unsynced_max) = disk.writes();
    let last = writes.len() - 1;
    assert!(
        writes[..last].iter().all(|&bytes| bytes >= 256 * 1024),
        "{writes:?}"
    );
    assert!(unsynced_max < (4 << 20) + (1 << 20), "{unsynced_max}");
    assert_eq!(read(&disk.content(NAME)).unwrap().1, many);
    let most = vec![(9, vec![1; BLOCK_BYTES_MAX])];
    assert_eq!(read(&written(None, &most)).unwrap().1, most);
}

#[test]
fn a_crash_leaves_the_old_file_until_the_new_one_is_finished() {
    let old = written(None, &[]);
    let new = written(Some(KEY), &blocks());
    for fails_after in 0.. {
        let disk = MemoryDisk::with(NAME, &old);
        disk.write("snapshot.tmp", 0, &[b'x'; 5000]).unwrap();
        disk.fail_after(fails_after);
        let done = write(&disk, Some(KEY), &blocks()).is_ok();
        disk.crash();
        assert_eq!(disk.content(NAME) == new, done, "{fails_after}");
        assert_eq!(disk.content(NAME) == old, !done, "{fails_after}");
        if done {
            // Remove, write, sync, rename, sync of the directory.
            assert_eq!((fails_after, disk.changes()), (5, 5));
            assert_eq!(disk.names(), [NAME]);
            return;
        }
    }
}

#[test]
fn dropping_an_unfinished_writer_removes_its_file() {
    let disk = MemoryDisk::new();
    let begin = || SnapshotWriter::create(disk.clone(), NAME, None, &mut entropy(8), META);
    let mut writer = begin().unwrap();
    let mut noise = vec![0; 300_000];
    entropy(8)(&mut noise);
    writer.block(0, &noise).unwrap();
    assert_eq!(disk.names(), ["snapshot.tmp"]);
    drop(writer);
    assert_eq!(disk.names(), [""; 0]);
    drop(begin());
    assert_eq!(disk.names(), [""; 0]);
}

#[test]
fn writers_and_readers_can_move_between_threads() {
    fn is_send<T: Send>() {}
    is_send::<SnapshotWriter>();
    is_send::<SnapshotReader>();
}

fn golden(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../golden/snapshot-1")
        .join(name)
}

/// Files of format 1, which all later versions must read.
#[test]
fn golden_snapshots_are_read() {
    let disk = MemoryDisk::with("keys", &std::fs::read(golden("keys")).unwrap());
    let keyring = Keyring::open(&*disk, "keys").unwrap();
    for (name, key_id) in [("plain.snapshot", 0), ("encrypted.snapshot", 2)] {
        let disk = MemoryDisk::with(name, &std::fs::read(golden(name)).unwrap());
        let (mut reader, meta) =
            SnapshotReader::open(disk, name, &|id| keyring.secret(id)).unwrap();
        assert_eq!((meta.as_slice(), reader.key_id()), (META, key_id));
        let (mut read, mut raw) = (Vec::new(), Vec::new());
        while let Some(tag) = reader.next(&mut raw).unwrap() {
            read.push((tag, raw.clone()));
        }
        assert_eq!(read, blocks());
    }
}

#[test]
#[ignore = "writes the golden files; only for a new version of the format"]
fn write_the_golden_snapshots() {
    let disk = MemoryDisk::new();
    let mut random = entropy(9);
    let mut keyring = Keyring::create(&*disk, "keys", 1_795_464_600_000, &mut random).unwrap();
    keyring
        .rotate(&*disk, "keys", 1_798_859_045_000, &mut random)
        .unwrap();
    for (name, key) in [
        ("plain.snapshot", None),
        ("encrypted.snapshot", Some(keyring.active())),
    ] {
        let mut writer =
            SnapshotWriter::create(disk.clone(), name, key, &mut random, META).unwrap();
        for (tag, raw) in blocks() {
            writer.block(tag, &raw).unwrap();
        }
        writer.finish().unwrap();
    }
    for name in disk.names() {
        std::fs::write(golden(&name), disk.content(&name)).unwrap();
    }
}

#[test]
fn a_file_too_short_for_its_number_of_keys_is_rejected() {
    for (keys, reason) in [
        ((64 << 10) - 1, "ends here with 0 keys"),
        (64 << 10, "too short"),
        (u64::MAX, "too short"),
    ] {
        let part = Part {
            shard: 0,
            applied: AppliedState::default(),
            state: HardState::default(),
            keys,
            replica: SOLE_REPLICA,
            members: Members::from_voters(&[SOLE_REPLICA]),
        };
        let meta = Meta {
            shards: 2,
            parts: vec![part],
        };
        let disk = MemoryDisk::new();
        let meta = meta.encode();
        let writer = SnapshotWriter::create(disk.clone(), NAME, None, &mut entropy(5), &meta);
        writer.unwrap().finish().unwrap();
        let seed = HashSeed(1, 2);
        let new_shard = &|number| Recovery::new(number, seed);
        let loaded = load_snapshot(disk, NAME, &|_| None, new_shard, &mut |_, _| {}, &mut drop);
        let damage = loaded.unwrap_err();
        assert!(damage.reason.contains(reason), "{damage}");
    }
}
