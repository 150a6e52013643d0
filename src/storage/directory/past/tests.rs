//! Tests of the choice of a directory and a snapshot.

use std::io;

use super::*;
use crate::disk::{FileInfo, ReadOnly};
use crate::shard::state::AppliedState;
use crate::store::HashSeed;

const UNTIL_MS: u64 = 100;

struct NoFiles;

impl ReadOnly for NoFiles {
    fn files(&self) -> io::Result<Vec<FileInfo>> {
        Ok(Vec::new())
    }

    fn read_at(&self, _: &str, _: u64, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// A directory with one shard. Snapshots and entries are given as index, term and time.
fn directory(snapshots: &[[u64; 3]], entries: &[[u64; 3]]) -> Past {
    let mut timeline = Timeline::default();
    for &[index, term, at_ms] in snapshots {
        timeline.snapshots.push(AppliedState { index, term, at_ms });
    }
    for &[index, term, at_ms] in entries {
        let step = Step {
            after: index - 1,
            index,
            term,
            at_ms,
            changes: &[],
            is_confirmed: true,
        };
        timeline.add(&step, UNTIL_MS);
    }
    let disk: Arc<dyn Disk> = Arc::new(NoFiles);
    Past {
        reader: Reader {
            view: Arc::new(View::open(&disk).unwrap()),
            keyring: None,
            shards: 1,
            snapshots: Vec::new(),
        },
        identity: Identity {
            shards: 1,
            node: String::new(),
            seed: HashSeed(0, 0),
        },
        map: None,
        timelines: vec![timeline],
        flushes: Vec::new(),
        overflow: None,
    }
}

/// The directory, the snapshot and the last entry of the plan.
fn chosen(pasts: &[Past]) -> Option<(usize, u64, u64)> {
    plan(pasts, UNTIL_MS)[0].map(|it| (it.directory, it.origin, it.last))
}

#[test]
fn a_later_term_is_preferred_to_a_longer_log() {
    let deposed = || directory(&[], &[[1, 1, 10], [2, 1, 20], [3, 1, 30], [4, 1, 110]]);
    let successor = || directory(&[], &[[1, 1, 10], [2, 2, 40]]);
    assert_eq!(chosen(&[deposed(), successor()]), Some((1, 0, 2)));
    assert_eq!(chosen(&[successor(), deposed()]), Some((0, 0, 2)));
}

#[test]
fn a_snapshot_after_the_wanted_time_is_never_the_origin() {
    let late = || directory(&[[2, 2, 150]], &[[3, 2, 160]]);
    assert_eq!(chosen(&[late()]), None);
    // The state before this flush has the index of the late snapshot, but another term.
    let mut flushed = directory(&[[1, 1, 10]], &[[2, 1, 20], [3, 1, UNTIL_MS]]);
    flushed.flushes.push(flushes::Part {
        at_ms: UNTIL_MS,
        shard: 0,
        before: 2,
        command: Command::All,
        earlier_writes: 0,
    });
    assert_eq!(chosen(&[flushed, late()]), Some((0, 1, 2)));
}
