//! A format changes only together with its version, and a file of a later version is reported as such.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use marline::command::encode;
use marline::directory::{identity, map_file, opening};
use marline::disk::Disk;
use marline::disk::encryption::KEYRING_VERSION;
use marline::disk::header::{HEADER_BYTES, SESSIONS_FORMAT, VERSION};
use marline::disk::snapshot_file::read;
use marline::shard::meta::Meta;
use marline::store::databases;
use marline_storage::store::Taker;

use super::sandbox::{Sandbox, golden};

const NEWER: &str = "written by a newer version";

/// Marks a file as one that needs the next version.
fn raise_version(path: &Path) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut header = [0; HEADER_BYTES];
    file.read_exact_at(&mut header, 0).unwrap();
    header[8..12].copy_from_slice(&(VERSION + 1).to_le_bytes().repeat(2));
    let sum = crc32c::crc32c(&header[..60]);
    header[60..].copy_from_slice(&sum.to_le_bytes());
    file.write_all_at(&header, 0).unwrap();
}

#[test]
fn every_newer_file_of_a_directory_is_reported_and_kept() {
    for name in ["identity", "wal", "snapshot", "users", "functions", "map"] {
        let sandbox = Sandbox::of("1480b58");
        let directory = if name == "map" { "node-1" } else { "single" };
        let path = sandbox.find(directory, name);
        raise_version(&path);
        let content = fs::read(&path).unwrap();
        let log = sandbox.failed_start(&format!("--data {directory}"));
        assert!(log.contains(NEWER) && !log.contains("damage"), "{log}");
        sandbox.run(&format!("check {directory}"), 1, NEWER);
        assert!(fs::read(&path).unwrap() == content, "{name} was changed");
    }
}

#[test]
fn a_newer_backup_or_keyring_is_reported() {
    let sandbox = Sandbox::of("1480b58");
    let node = sandbox.node("--data none");
    raise_version(&sandbox.path("single.backup"));
    sandbox.write(
        "keyring",
        format!("# keys\nformat {}\nanything\n", KEYRING_VERSION + 1).as_bytes(),
    );
    for tool in [
        "backup --verify",
        "restore --data new",
        &format!("import {}", node.address),
    ] {
        for source in [
            "single.backup",
            "encrypted.backup --encryption-keys keyring",
        ] {
            let (code, output) = sandbox.output(&format!("{tool} {source}"));
            assert!(
                code != Some(0) && output.contains(NEWER) && !output.contains("damage"),
                "{output}"
            );
        }
    }
    assert!(
        sandbox
            .failed_start("--data encrypted --encryption-keys keyring")
            .contains(NEWER)
    );
}

#[test]
fn a_backup_without_a_catalog_has_the_format_of_its_entries() {
    let sandbox = Sandbox::of("1480b58");
    let node = sandbox.node("--data new");
    // 1480b58 would drop a pending entry that has no consumer.
    node.call("XADD x 1-1 a 1\nXGROUP CREATE x g 0\nXREADGROUP GROUP g c STREAMS x >");
    assert_eq!(node.call("XNACK x g FAIL IDS 1 1-1"), ":1\r\n");
    sandbox.run(&format!("backup {} new.backup", node.address), 0, "");
    let file = fs::read(sandbox.path("new.backup")).unwrap();
    assert_eq!(file[8..12], SESSIONS_FORMAT.to_le_bytes().repeat(2));
    sandbox.run("restore new.backup --data restored", 0, "restored");
    let pending = sandbox.node("--data restored").call("XPENDING x g");
    assert!(pending.starts_with("*4\r\n:1\r\n"), "{pending}");
}

/// A checksum of what a decoder accepts among all inputs that differ from a sample in one byte. A new tag, code, flag
/// or field changes it. Ones follow the sample, as the fields that a new flag may announce.
fn fingerprint(
    samples: &[Vec<u8>],
    padding: usize,
    decode: impl Fn(&[u8]) -> Option<usize>,
) -> u32 {
    let mut results = Vec::new();
    for sample in samples {
        let mut input = [sample.clone(), vec![1; padding]].concat();
        for at in 0..sample.len().min(128) {
            for byte in 0..=u8::MAX {
                input[at] = byte;
                results.push(decode(&input).map_or(0, |result| result as u8 | 0x80));
            }
            input[at] = sample[at];
        }
    }
    crc32c::crc32c(&results)
}

/// The first example of each operation in `tests/golden/operations.txt`.
fn operations() -> Vec<Vec<u8>> {
    let lines = include_str!("../../golden/operations.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    let examples = lines.filter_map(|line| {
        let digits = line.split_once("  ")?.0.replace(' ', "");
        (0..digits.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).ok())
            .collect()
    });
    let mut tags = BTreeSet::new();
    examples
        .filter(|bytes: &Vec<u8>| tags.insert(bytes[0]))
        .collect()
}

fn open(sandbox: &Sandbox, directory: &str) -> Arc<dyn Disk> {
    Arc::new(opening::open_existing(&sandbox.path(directory)).unwrap())
}

fn meta_block(sandbox: &Sandbox, directory: &str, prefix: &str) -> Vec<u8> {
    let (disk, name) = opening::open_parent(&sandbox.find(directory, prefix)).unwrap();
    read::verify(Arc::new(disk), &name, None)
        .unwrap()
        .meta
        .unwrap()
}

/// A checksum of the snapshot entries that today's code writes for the keys of 1480b58, in any order.
fn written_entries(sandbox: &Sandbox) -> u32 {
    let (disk, mut sum) = (open(sandbox, "single"), 0u32);
    let directory =
        marline::directory::loading::load_directory(&disk, &|_| None, &mut |_, _| {}).unwrap();
    for shard in directory.shards {
        let mut shard = shard.finish();
        let store = shard.store_mut();
        store.begin_snapshot();
        while store.is_snapshotting(Taker::Saver) {
            store.advance_snapshot(Taker::Saver, 1 << 20);
            sum = sum.wrapping_add(crc32c::crc32c(&store.take_snapshot_block(Taker::Saver, 1)));
        }
    }
    sum
}

#[test]
fn formats_change_only_with_their_version() {
    let sandbox = Sandbox::of("1480b58");
    let mut lines = Vec::new();
    let mut add = |name: &str, sum: u32| lines.push(format!("{name} {sum:08x}\n"));
    for sample in operations() {
        let tag = sample[0];
        let decode = |bytes: &[u8]| Some(encode::decode(bytes).ok().filter(|_| bytes[0] == tag)?.1);
        add(
            &format!("operation {tag:02x}"),
            fingerprint(&[sample], 32, decode),
        );
    }
    let is_unknown = |bytes: &[u8]| {
        matches!(
            encode::decode(bytes),
            Err(marline::command::binary::Malformed::Tag(_))
        )
    };
    add(
        "tags",
        fingerprint(&[vec![0]], 0, |bytes| Some(is_unknown(bytes).into())),
    );
    let mut section = Vec::new();
    marline::shard::section::begin(&mut section, 1, Default::default(), 1);
    section.extend(
        [1u64, 0]
            .map(u64::to_le_bytes)
            .concat()
            .iter()
            .chain(&[0; 4]),
    );
    add(
        "log section",
        fingerprint(&[section], 0, |bytes| {
            Some(marline::shard::section::read(bytes).ok()?.len())
        }),
    );
    let metas = ["single", "node-1"].map(|directory| meta_block(&sandbox, directory, "snapshot"));
    add(
        "snapshot metadata",
        fingerprint(&metas, 0, |bytes| {
            Some(Meta::decode(bytes).ok()?.encode().len())
        }),
    );
    let blocks = [
        b"\x00\x01\x01kv".to_vec(),
        b"\x80\x01\x00\x01\x01kv".to_vec(),
    ];
    add(
        "snapshot block",
        fingerprint(&blocks, 0, |bytes| {
            databases::read_block(bytes, &mut |_, _, _| true).ok()
        }),
    );
    add("snapshot entries", written_entries(&sandbox));
    let name = format!("format-{VERSION}.txt");
    let (found, known) = (
        lines.concat(),
        fs::read_to_string(golden(&name)).unwrap_or_default(),
    );
    lines.retain(|line| !known.contains(line));
    assert!(
        found == known,
        "{name} lacks {lines:?}: see \"Changing a format\" in docs/internals/file-formats.md. Now:\n{found}"
    );
}

#[test]
fn identity_and_map_are_written_as_1480b58_wrote_them() {
    let sandbox = Sandbox::of("1480b58");
    let block = || meta_block(&sandbox, "single", "identity");
    let (before, disk) = (block(), open(&sandbox, "single"));
    let stored = identity::read(Arc::clone(&disk)).unwrap();
    identity::write(disk, &mut opening::kernel_entropy(), &stored).unwrap();
    assert_eq!(block(), before);
    let map = map_file::read(open(&sandbox, "node-1")).unwrap();
    assert_eq!(
        map.encode().as_bytes(),
        meta_block(&sandbox, "node-1", "map")
    );
}
