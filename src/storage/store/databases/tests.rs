//! Snapshots of several databases.

use super::*;
use crate::command::op::{Encoding, Event};

fn set(databases: &mut Databases, db: u8, key: &[u8]) {
    let action = Action::Put {
        event: Event::Set,
        encoding: Encoding::Plain,
        value: key,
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
