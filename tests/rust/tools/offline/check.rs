//! `marline check`: intact directories are accepted, and all damage is reported with file and offset.

use std::sync::Arc;

use marline::directory::files::BALLAST;
use marline::disk::encryption::Keyring;
use marline::tools::offline::Verdict;
use simulation::disk::SimDisk;

use super::world::{SHARDS, World, check, digests_in, keyring, world};

fn has(lines: &[String], part: &str) -> bool {
    lines.iter().any(|line| line.contains(part))
}

#[test]
fn an_intact_directory_is_accepted_and_not_changed() {
    for keyring in [None, Some(keyring())] {
        let world = world(keyring.clone());
        world.disk.install(BALLAST, &[0; 100]);
        world.disk.install("spare-00000000000000ff", &[0; 100]);
        world.disk.install("identity.tmp", b"half");
        world.disk.install("notes.txt", b"mine");
        let before = world.disk.contents();
        let (verdict, lines) = check(&world.disk, Some(&world.backups), keyring.as_ref(), false);
        assert_eq!(verdict, Verdict::Intact, "{lines:#?}");
        assert_eq!(digests_in(&lines), world.digests(), "{lines:#?}");
        assert_eq!(lines.last().unwrap(), "ok");
        for part in [
            "3 shards, node nnn",
            "backups/monday",
            "3 shards: 30 keys, 2026-11-23T20:10:00Z",
        ] {
            assert!(has(&lines, part), "{part}: {lines:#?}");
        }
        for (name, what) in [
            ("notes.txt", "unknown"),
            ("identity.tmp", "incomplete file"),
            (BALLAST, "the disk is full"),
            ("spare-", "space for the log"),
            ("wal-0000000000000001", "records 2.."),
            ("snapshot-0001-", "shard 1 up to entry"),
        ] {
            let line = lines.iter().find(|line| line.starts_with(name)).unwrap();
            assert!(line.contains(what), "{line}");
        }
        for name in before.keys() {
            assert!(has(&lines, name), "{name}: {lines:#?}");
        }
        assert!(world.disk.contents() == before, "nothing was changed");
    }
}

#[test]
fn verbose_prints_every_change() {
    let keyring = keyring();
    let world = world(Some(keyring.clone()));
    let (_, lines) = check(&world.disk, None, Some(&keyring), true);
    for number in 0..40 {
        let change = format!("SET \"key:{number}\" \"value {number}\"");
        let plain = format!("SET key:{number} \"value {number}\"");
        let printed = lines
            .iter()
            .filter(|line| line.contains(&change) || line.contains(&plain));
        assert_eq!(printed.count(), 1, "{number}: {lines:#?}");
    }
    assert!(
        has(&lines, "shard 1 entry 2 2026-11-23T20:10:00Z SET"),
        "{lines:#?}"
    );
}

#[test]
fn encrypted_files_without_keys_are_only_checked_for_their_checksums() {
    let world = world(Some(keyring()));
    let (verdict, lines) = check(&world.disk, Some(&world.backups), None, false);
    assert_eq!(verdict, Verdict::NotDecrypted, "{lines:#?}");
    assert!(
        lines.last().unwrap().contains("--encryption-keys"),
        "{lines:#?}"
    );
    assert!(digests_in(&lines).is_empty(), "{lines:#?}");

    let mut random = super::world::entropy();
    let other = Keyring::create(&SimDisk::new(5), "keys", 0, &mut random);
    let (verdict, lines) = check(
        &world.disk,
        Some(&world.backups),
        Some(&other.unwrap()),
        false,
    );
    assert_eq!(verdict, Verdict::Damaged, "{lines:#?}");
    assert!(has(&lines, "key 2 is not in the keyring"), "{lines:#?}");
    assert!(has(&lines, "the checksums are valid"), "{lines:#?}");
}

/// Flips bytes of a file, one at a time. Returns how many of them were reported as damage of this file.
fn flips(world: &World, name: &str, is_backup: bool, keyring: Option<&Keyring>) -> usize {
    let disk = if is_backup {
        &world.backups
    } else {
        &world.disk
    };
    let shown = if is_backup {
        format!("backups/{name}")
    } else {
        name.to_owned()
    };
    let length = disk.contents()[name].len();
    let mut found = 0;
    for offset in (0..length).step_by(if length > 500 { 7 } else { 1 }) {
        disk.flip(name, offset, 1 << (offset % 8));
        let (verdict, lines) = check(&world.disk, Some(&world.backups), keyring, false);
        let damage = format!("{shown} at byte ");
        let is_reported = lines.iter().any(|line| line.starts_with(&damage));
        assert_eq!(
            is_reported,
            verdict == Verdict::Damaged,
            "{name}, byte {offset}: {lines:#?}"
        );
        let others = [
            "identity",
            "snapshot-0000",
            "wal-0000000000000002",
            "backups/monday",
        ];
        for other in others {
            assert!(
                lines.iter().any(|line| line.starts_with(other)),
                "{other}: {lines:#?}"
            );
        }
        found += usize::from(is_reported);
        disk.flip(name, offset, 1 << (offset % 8));
    }
    println!("{shown}: {found} of {length} flips are damage");
    found * if length > 500 { 7 } else { 1 }
}

#[test]
fn every_flipped_byte_of_a_snapshot_or_backup_is_reported() {
    for (is_encrypted, with_keys) in [(false, false), (true, true), (true, false)] {
        let keyring = is_encrypted.then(keyring);
        let world = world(keyring.clone());
        let given = keyring.as_ref().filter(|_| with_keys);
        let names = world.disk.contents().into_keys();
        let snapshots =
            names.filter(|name| name.starts_with("snapshot-0001") || name == "identity");
        for name in snapshots {
            let length = world.disk.contents()[&name].len();
            assert!(flips(&world, &name, false, given) >= length, "{name}");
        }
        let length = world.backups.contents()["monday"].len();
        assert!(flips(&world, "monday", true, given) >= length);
    }
}

#[test]
fn flipped_bytes_of_segments_are_reported_with_and_without_keys() {
    for (is_encrypted, with_keys) in [(false, false), (true, true), (true, false)] {
        let keyring = is_encrypted.then(keyring);
        let world = world(keyring.clone());
        let given = keyring.as_ref().filter(|_| with_keys);
        let names = world.disk.contents().into_keys();
        let segments: Vec<String> = names.filter(|name| name.starts_with("wal-")).collect();
        assert!(segments.len() > 3);
        // In a segment that is followed by another, all bytes but unused ones.
        assert!(flips(&world, &segments[1], false, given) > 700);
        // In the latest segment, all bytes before the last record.
        assert!(flips(&world, segments.last().unwrap(), false, given) > 60);
    }
}

#[test]
fn missing_files_are_reported() {
    let world = world(None);
    let names: Vec<String> = world.disk.contents().into_keys().collect();
    let segment = names.iter().find(|name| name.ends_with("0002")).unwrap();
    let disk = Arc::new(world.disk.fork());
    marline::disk::Disk::remove(&*disk, segment).unwrap();
    let (verdict, lines) = check(&disk, None, None, false);
    assert_eq!(verdict, Verdict::Damaged);
    assert!(
        has(&lines, &format!("{segment} at byte 0: missing")),
        "{lines:#?}"
    );

    // The log begins after a missing snapshot: every file is intact, but a node cannot start.
    let disk = Arc::new(world.disk.fork());
    for name in names.iter().filter(|name| name.starts_with("wal-")).take(2) {
        marline::disk::Disk::remove(&*disk, name).unwrap();
    }
    let (verdict, lines) = check(&disk, None, None, false);
    assert_eq!(verdict, Verdict::Damaged);
    assert!(has(&lines, "shard 2: entry 1 is missing"), "{lines:#?}");

    let (verdict, lines) = check(&Arc::new(SimDisk::new(1)), None, None, false);
    assert_eq!(verdict, Verdict::Damaged);
    assert!(has(&lines, "identity at byte 0: missing"), "{lines:#?}");
    assert_eq!(SHARDS, 3);
}
