//! The keyring: it round-trips, every corruption is detected, and a crash leaves the old file or the new one.

use std::io::ErrorKind;
use std::sync::Arc;

use marline_base::secrets::require_private;
use marline_storage::disk::Disk;
use marline_storage::disk::encryption::Keyring;

use super::entropy;
use super::memory::MemoryDisk;

const NAME: &str = "keys";
/// 2026-11-23T20:10:00Z
const AT_MS: u64 = 1_795_464_600_000;

fn two_keys() -> (Arc<MemoryDisk>, Keyring) {
    let disk = MemoryDisk::new();
    let mut random = entropy(1);
    let mut keyring = Keyring::create(&*disk, NAME, AT_MS + 7, &mut random).unwrap();
    let id = keyring.rotate(&*disk, NAME, AT_MS + 60_000, &mut random);
    assert_eq!(id.unwrap(), 2);
    (disk, keyring)
}

fn text(disk: &MemoryDisk) -> String {
    String::from_utf8(disk.content(NAME)).unwrap()
}

fn is_same(one: &Keyring, other: &Keyring) -> bool {
    one.ids().eq(other.ids()) && one.ids().all(|(id, _)| one.secret(id) == other.secret(id))
}

#[test]
fn a_keyring_round_trips() {
    let (disk, keyring) = two_keys();
    let read = Keyring::open(&*disk, NAME).unwrap();
    assert!(is_same(&keyring, &read));
    let ids: Vec<_> = read.ids().collect();
    assert_eq!(ids, [(1, AT_MS), (2, AT_MS + 60_000)]);
    let (id, secret) = read.active();
    assert_eq!((id, Some(secret)), (2, read.secret(2)));
    assert_ne!(read.secret(1), read.secret(2));
    assert_eq!((read.secret(0), read.secret(3)), (None, None));
    assert_eq!(disk.names(), [NAME]);

    let text = text(&disk);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("# Marline encryption keys"), "{text}");
    assert!(lines[1].starts_with("1 2026-11-23T20:10:00Z "), "{text}");
    assert!(lines[2].starts_with("2 2026-11-23T20:11:00Z "), "{text}");
    assert_eq!(lines.len(), 3);
}

#[test]
fn create_does_not_replace_an_existing_keyring() {
    let (disk, _) = two_keys();
    let before = text(&disk);
    let created = Keyring::create(&*disk, NAME, AT_MS, &mut entropy(2));
    assert_eq!(created.unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(text(&disk), before);
}

#[test]
fn debug_output_and_errors_contain_no_key() {
    let (disk, keyring) = two_keys();
    assert_eq!(format!("{keyring:?}"), "Keyring { ids: [1, 2] }");
    let whole = text(&disk);
    let key = whole.lines().nth(2).unwrap().split(' ').nth(2).unwrap();
    let changed = whole.replace(key, &format!("{}g", &key[..63]));
    let damage = Keyring::open(&*MemoryDisk::with(NAME, changed.as_bytes()), NAME).unwrap_err();
    let message = format!("{damage} {damage:?}");
    for at in 0..key.len() - 8 {
        assert!(!message.contains(&key[at..at + 8]), "{message}");
    }
}

#[test]
fn no_flipped_bit_and_no_truncation_changes_a_key() {
    let (disk, keyring) = two_keys();
    let whole = disk.content(NAME);
    for at in 0..whole.len() {
        for bit in 0..8 {
            let mut changed = whole.clone();
            changed[at] ^= 1 << bit;
            let read = Keyring::open(&*MemoryDisk::with(NAME, &changed), NAME);
            // Comments and white space may change.
            let is_harmless = read.ok().is_none_or(|read| is_same(&read, &keyring));
            assert!(is_harmless, "byte {at}, bit {bit}");
        }
        let cut = MemoryDisk::with(NAME, &whole[..at]);
        match Keyring::open(&*cut, NAME) {
            Err(_) => {}
            // The file does not contain the number of keys, so it is valid after any of them.
            Ok(_) => assert!(whole[at - 1..=at].contains(&b'\n'), "cut at {at}"),
        }
    }
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let (disk, _) = two_keys();
    let whole = text(&disk);
    let lines: Vec<&str> = whole.split_inclusive('\n').collect();
    let fields: Vec<&str> = lines[2].trim_end().split(' ').collect();
    let checked_line = |id: &str, time: &str, key: &str| {
        let line = format!("{id} {time} {key}");
        format!("{line} {:08x}\n", crc32c::crc32c(line.as_bytes()))
    };
    let with = |line: String| format!("{}{}{line}", lines[0], lines[1]);
    let (time, key) = (fields[1], fields[2]);
    let flipped = key.replacen(&key[9..10], if &key[9..10] == "0" { "1" } else { "0" }, 1);
    for (content, reason) in [
        (String::new(), "no key"),
        ("hello\n".to_owned(), "not a keyring"),
        (lines[0].to_owned(), "no key"),
        (with("2\n".to_owned()), "line 3: expected 4 fields"),
        (with(format!("# {}", lines[2])), "line 3: a comment"),
        (with("format x\n".to_owned()), "line 3: the format"),
        (with(checked_line("x", time, key)), "line 3: the id is not"),
        (
            with(checked_line("2", "yesterday", key)),
            "line 3: the time",
        ),
        (
            with(checked_line("2", time, &key[1..])),
            "not have 64 digits",
        ),
        (
            with(checked_line("2", time, &format!("{}Z", &key[1..]))),
            "a digit",
        ),
        (with(lines[2].replace(key, &flipped)), "checksum mismatch"),
        (with(lines[1].to_owned()), "line 3: duplicate id"),
        (with(checked_line("0", time, key)), "line 3: ids must begin"),
        (with(checked_line("+2", time, key)), "not in canonical form"),
        (
            format!("{}{}{}", lines[0], lines[2], lines[1]),
            "line 3: ids",
        ),
    ] {
        let damage = Keyring::open(&*MemoryDisk::with(NAME, content.as_bytes()), NAME);
        let message = damage.unwrap_err().to_string();
        assert!(message.contains(reason), "{message}, not: {reason}");
    }
    let too_long = "\u{e9}".repeat(600_000);
    assert!(Keyring::open(&*MemoryDisk::with(NAME, too_long.as_bytes()), NAME).is_err());
    assert!(Keyring::open(&*MemoryDisk::with(NAME, b"\xff"), NAME).is_err());
    assert!(Keyring::open(&*MemoryDisk::new(), NAME).is_err());
}

#[test]
fn a_crash_during_rotation_leaves_the_old_keyring_or_the_new() {
    let mut outcomes = Vec::new();
    for fails_after in 0.. {
        let (disk, mut keyring) = two_keys();
        // An earlier crash left a longer temporary file.
        disk.write("keys.tmp", 0, &[b'x'; 5000]).unwrap();
        let old = keyring.clone();
        disk.fail_after(fails_after);
        let rotated = keyring.rotate(&*disk, NAME, AT_MS, &mut entropy(3));
        let is_done = rotated.is_ok();
        assert_eq!(keyring.ids().count(), if is_done { 3 } else { 2 });
        disk.crash();
        let read = Keyring::open(&*disk, NAME).unwrap();
        assert!(
            is_same(&read, if is_done { &keyring } else { &old }),
            "{fails_after}"
        );
        assert_eq!(rotated.ok(), is_done.then_some(3));
        outcomes.push(is_done);
        if is_done {
            break;
        }
    }
    // Remove, write, sync, rename, sync of the directory.
    assert_eq!(outcomes, [false, false, false, false, false, true]);
}

#[cfg(unix)]
#[test]
fn a_keyring_accessible_to_other_users_is_rejected() {
    use std::fs::{Permissions, set_permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    let path = std::env::temp_dir().join(format!("marline-keyring-test-{}", std::process::id()));
    std::fs::write(&path, "").unwrap();
    let is_of_root = std::fs::metadata(&path).unwrap().uid() == 0;
    for (mode, is_private) in [
        (0o600, true),
        (0o400, true),
        (0o440, is_of_root),
        (0o640, is_of_root),
        (0o660, false),
        (0o604, false),
        (0o610, false),
    ] {
        set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let result = require_private(&path);
        assert_eq!(result.is_ok(), is_private, "{mode:o}");
        if let Err(message) = result {
            let fix = format!("chmod 600 {}", path.display());
            assert!(message.contains(&fix), "{message}");
            assert!(message.contains(&format!("{mode:04o}")), "{message}");
        }
    }
    std::fs::remove_file(&path).unwrap();
    assert!(require_private(&path).is_err());
}
