//! Snapshots of several databases, and samples of their keys.

use super::*;
use crate::command::op::{Encoding, Event};

fn set(databases: &mut Databases, db: u8, key: &[u8]) {
    put(databases, db, key, key);
}

fn put(databases: &mut Databases, db: u8, key: &[u8], value: &[u8]) {
    let action = Action::Put {
        event: Event::Set,
        encoding: Encoding::Plain,
        value,
        expire_at_ms: None,
    };
    let mut unread = Vec::new();
    let mut reply = Reply::discarded(&mut unread);
    databases.apply(&Op { db, key, action }, 0, &mut reply);
}

#[test]
fn a_snapshot_has_the_databases_of_its_begin() {
    let seed = HashSeed(1, 2);
    let mut databases = Databases::new(seed);
    set(&mut databases, 0, b"a");
    set(&mut databases, 3, b"b");
    set(&mut databases, 3, b"c");
    let digest = databases.digest(0);
    databases.begin_snapshot();
    databases.swap(0, 3);
    assert_ne!(databases.digest(0), digest);
    set(&mut databases, 3, b"late");
    set(&mut databases, 5, b"new");
    drop(databases.clear_one(0));
    let mut restored = Databases::new(seed);
    while databases.is_snapshotting() {
        let is_done = databases.advance_snapshot(1);
        if is_done || databases.snapshot_bytes() > 0 {
            let block = databases.take_snapshot_block(1);
            restored.load(&block, 0).expect("a valid block");
        }
    }
    assert_eq!(restored.digest(0), digest);
    assert_eq!((restored.len(), databases.len()), (3, 3));
    assert!(restored.load(&[MARK, 16], 0).is_err() && restored.load(&[MARK, 0], 0).is_err());
}

#[test]
fn a_large_key_in_a_sample_does_not_shrink_the_estimates_of_the_others() {
    let mut with_large_key = 0;
    for seed in 0..12 {
        let mut databases = Databases::new(HashSeed(seed, 2));
        for number in 0..4_000 {
            put(
                &mut databases,
                0,
                format!("{{tag}}{number}").as_bytes(),
                &[0; 1_000],
            );
        }
        put(&mut databases, 0, b"large", &vec![0; 8_000_000]);
        let census = databases.census(1_000, 0);
        let bytes = |name: &[u8]| -> u64 {
            let shares = census.shares.iter().filter(|it| *it.name.text == *name);
            shares.map(|it| it.bytes).sum()
        };
        let (tag, large) = (bytes(b"tag"), bytes(b"large"));
        assert!((4_000_000..4_500_000).contains(&tag), "{seed}: {tag}");
        assert!(large == 0 || large >= 8_000_000, "{seed}: {large}");
        assert!(tag + large <= census.bytes, "{seed}");
        let keys = census.shares.iter().map(|it| it.keys);
        assert_eq!(keys.sum::<u64>(), 4_001, "{seed}");
        let greatest = census.shares.iter().map(|it| it.bytes / it.keys).max();
        assert_eq!(greatest >= Some(8_000_000), large > 0, "{seed}");
        with_large_key += usize::from(large > 0);
    }
    assert!(with_large_key > 0);
}
