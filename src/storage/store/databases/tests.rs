//! Snapshots of several databases, and samples of their keys.

use super::marks::MARK;
use super::*;
use crate::command::op::{Encoding, Event};
use crate::store::columns::{ColumnReader, Table};
use crate::store::gatherer::Gatherer;
use crate::store::structures::records;
use crate::wire::request::OwnedArgs;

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
    while databases.is_snapshotting(Taker::Saver) {
        let is_done = databases.advance_snapshot(Taker::Saver, 1);
        if is_done || databases.snapshot_bytes(Taker::Saver) > 0 {
            let block = databases.take_snapshot_block(Taker::Saver, 1);
            restored.load(&block, 0).expect("a valid block");
        }
    }
    assert_eq!(restored.digest(0), digest);
    assert_eq!((restored.len(), databases.len()), (3, 3));
    assert!(restored.load(&[MARK, 16], 0).is_err() && restored.load(&[MARK, 0], 0).is_err());
}

#[test]
fn a_scan_of_an_unused_database_excludes_other_scans() {
    let mut databases = Databases::new(HashSeed(1, 2));
    set(&mut databases, 0, b"a");
    databases.begin_scan(5, b"");
    assert!(databases.is_snapshotting(Taker::Query));
    set(&mut databases, 5, b"late");
    assert!(databases.advance_snapshot(Taker::Query, 100));
    assert_eq!(databases.take_snapshot_block(Taker::Query, 100), b"");
    assert!(!databases.has_snapshots());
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

/// The blocks of a snapshot of lists with these names and lengths in two databases, which change between its slices.
fn blocks_under_writes(lists: &[(Vec<u8>, usize)]) -> Vec<Vec<u8>> {
    let (mut databases, mut blocks) = (Databases::new(HashSeed(1, 2)), Vec::new());
    for (db, (key, count)) in lists.iter().flat_map(|it| [(0, it), (1, it)]) {
        let elements: OwnedArgs = std::iter::repeat_n(&[7; 500][..], *count).collect();
        let action = Action::RPush {
            elements: elements.args().into(),
        };
        databases.apply(
            &Op { db, key, action },
            0,
            &mut Reply::discarded(&mut Vec::new()),
        );
    }
    databases.begin_snapshot();
    for (key, _) in lists.iter().cycle() {
        set(&mut databases, 0, key);
        databases.swap(0, 1);
        let is_done = databases.advance_snapshot(Taker::Saver, 1);
        while databases.snapshot_bytes(Taker::Saver) > 0 {
            blocks.push(databases.take_snapshot_block(Taker::Saver, 1));
        }
        if is_done {
            break;
        }
    }
    blocks
}

#[test]
fn readers_of_a_snapshot_join_parts_that_other_keys_separate() {
    let lists = Vec::from_iter((0..20).map(|it| (vec![it], if it < 4 { 1_000 } else { 1 })));
    let (mut gatherer, mut found) = (Gatherer::default(), [Vec::new(), Vec::new()]);
    let mut on_whole = |db: u8, key: &[u8], entry: Entry<'_>| {
        found[usize::from(db)].push((key.to_vec(), records::count(entry.value)));
    };
    let mut positions = ColumnReader::new(Table::Lists, vec![1], 0).unwrap();
    for block in blocks_under_writes(&lists) {
        read_block(&block, &mut |db, key, entry| {
            gatherer.add((db, key), entry, &mut on_whole).is_ok()
        })
        .unwrap();
        positions
            .read((&block, false), &|_| block[0] != MARK)
            .unwrap();
    }
    gatherer.finish(&mut on_whole);
    for mut of_database in found {
        of_database.sort();
        assert_eq!(of_database, lists);
    }
    let column = positions.take();
    let cells = column.as_rchunks::<8>().1.iter().rev().take(4_016);
    assert_eq!(
        cells.map(|it| i64::from_le_bytes(*it)).sum::<i64>(),
        4 * 499_500
    );
}
