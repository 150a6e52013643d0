//! Backups are accepted only if they are intact and contain every shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use marline::directory::backup::{self, Backup};
use marline::disk::encryption::Keyring;
use marline::disk::{Damage, Disk};
use simulation::disk::SimDisk;

use super::world::{World, entropy, keyring, world};

/// Reads a backup; returns it with the keys that have an expiry, and those that have none.
fn read(world: &World, name: &str, keyrings: &[&Keyring]) -> Result<(Backup, [usize; 2]), Damage> {
    let disk = Arc::clone(&world.backups) as Arc<dyn Disk>;
    let keyrings: Vec<_> = keyrings.iter().map(|&it| Arc::new(it.clone())).collect();
    let mut keys = BTreeMap::new();
    let backup = backup::read(
        &disk,
        name,
        &keyrings,
        &mut |_| {},
        &mut |db, key, entry| {
            assert_eq!(db, 0);
            let number = String::from_utf8_lossy(&key[4..]).into_owned();
            assert_eq!(entry.value, format!("value {number}").as_bytes());
            keys.insert(key.to_vec(), entry.expire_at_ms);
            true
        },
    )?;
    let expiring = keys.values().filter(|expiry| expiry.is_some()).count();
    Ok((backup, [expiring, keys.len() - expiring]))
}

/// The backups of two nodes in one file: shard 1, and shards 0 and 2.
fn of_cluster(world: &mut World) -> Vec<u8> {
    world.backup_shards("one", &[1]);
    world.backup_shards("two", &[0, 2]);
    let files = world.backups.contents();
    [&files["one"][..], &files["two"]].concat()
}

#[test]
fn a_backup_contains_all_keys_of_all_sections() {
    let keys = keyring();
    for keyring in [None, Some(&keys)] {
        let mut world = world(keyring.cloned());
        let both = of_cluster(&mut world);
        world.backups.install("both", &both);
        for (name, keys, sections) in [("monday", [16, 14], 1), ("both", [20, 20], 2)] {
            let (backup, found) = read(&world, name, keyring.as_slice()).unwrap();
            assert_eq!(found, keys, "{name}");
            assert_eq!((backup.shards, backup.sections.len()), (3, sections));
            assert_eq!(backup.keys(), (keys[0] + keys[1]) as u64);
            assert_eq!(backup.encrypted(), None);
        }
        let (backup, found) = read(&world, "both", &[]).unwrap();
        let id = keyring.map(|keyring| keyring.active().0);
        assert_eq!(backup.encrypted(), id);
        assert_eq!(found == [0, 0], id.is_some());
    }
}

#[test]
fn a_backup_without_every_shard_once_is_rejected_with_and_without_keys() {
    let keys = keyring();
    for keyring in [None, Some(&keys)] {
        let (mut world, is_encrypted) = (world(keyring.cloned()), keyring.is_some());
        let both = of_cluster(&mut world);
        let one = world.backups.contents()["one"].clone();
        world.backups.install("twice", &[one, both].concat());
        let twice = read(&world, "twice", keyring.as_slice()).unwrap_err();
        assert_eq!(twice.reason, "it contains 4 instead of 3 shards");
        for keyring in [keyring, None] {
            let reason = |name| read(&world, name, keyring.as_slice()).unwrap_err().reason;
            let expected = match keyring {
                None if is_encrypted => ["it contains 1 ", "it contains 2 "],
                _ => ["incomplete: of 3 shards", "incomplete: of 3 shards"],
            };
            for (name, expected) in ["one", "two"].into_iter().zip(expected) {
                let reason = reason(name);
                assert!(reason.starts_with(expected), "{reason}");
            }
        }
    }
    let mut world = world(None);
    world.backup_shards("one", &[1]);
    let damage = read(&world, "one", &[]).unwrap_err();
    assert!(damage.reason.ends_with("missing: 0, 2"), "{damage}");
    let snapshots = world.disk.contents().into_iter();
    let mut snapshots = snapshots.filter(|(name, _)| name.starts_with("snapshot-"));
    world.backups.install("other", &snapshots.next().unwrap().1);
    let damage = read(&world, "other", &[]).unwrap_err();
    assert_eq!(damage.reason, "this is not a backup");
}

#[test]
fn sections_can_have_keys_of_different_nodes() {
    let mut random = entropy();
    random(&mut [0; 100]);
    let other = Keyring::create(&SimDisk::new(5), "keys", 0, &mut random).unwrap();
    let (first, second) = (keyring(), other);
    let (mut one, mut two) = (world(Some(first.clone())), world(Some(second.clone())));
    one.backup_shards("part", &[0, 1]);
    two.backup_shards("part", &[2]);
    let parts = [&one, &two].map(|world| world.backups.contents()["part"].clone());
    one.backups.install("both", &parts.concat());
    for keyrings in [[&first, &second], [&second, &first]] {
        assert_eq!(read(&one, "both", &keyrings).unwrap().1, [20, 20]);
    }
    let damage = read(&one, "both", &[&first]).unwrap_err();
    assert!(damage.offset >= parts[0].len() as u64, "{damage}");
}

#[test]
fn changed_and_truncated_backups_are_rejected() {
    let keys = keyring();
    for keyring in [None, Some(&keys)] {
        let mut world = world(keyring.cloned());
        let whole = of_cluster(&mut world);
        world.backups.install("both", &whole);
        for offset in 0..whole.len() {
            world.backups.flip("both", offset, 1 << (offset % 8));
            let damage = read(&world, "both", keyring.as_slice()).unwrap_err();
            assert_eq!(damage.file, "both", "{damage}");
            assert!(damage.offset <= whole.len() as u64, "{damage}");
            world.backups.flip("both", offset, 1 << (offset % 8));
        }
        for length in 0..whole.len() {
            world.backups.install("both", &whole[..length]);
            for keyring in [keyring, None] {
                let damage = read(&world, "both", keyring.as_slice()).unwrap_err();
                assert!(damage.offset <= length as u64, "{damage}");
            }
        }
    }
}
