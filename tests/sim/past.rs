//! Earlier states, as `marline restore --until` builds them from the files that a run has left.
//!
//! - The log leads from the oldest snapshot of a node to the state with which the node would start.
//! - All nodes that have the state of some moment have the same one.

use marline::directory::settlement::Settlement;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use marline::directory::loading;
use marline::directory::past::{self, Past, Plan};
use marline::disk::{Disk, FileInfo, ReadOnly};
use marline::shard::recovery::Recovery;

use super::models::bank;
use super::swarm::Losses;
use super::world::World;

/// The moments that are compared, in seconds before the last write.
const AGES_S: [u64; 2] = [14, 25];

struct Copied(BTreeMap<String, Vec<u8>>);

impl ReadOnly for Copied {
    fn files(&self) -> io::Result<Vec<FileInfo>> {
        let info = |(name, bytes): (&String, &Vec<u8>)| FileInfo {
            name: name.clone(),
            bytes: bytes.len() as u64,
        };
        Ok(self.0.iter().map(info).collect())
    }

    fn read_at(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.0[name]
            .get(offset as usize..)
            .unwrap_or_default()
            .read(into)
    }
}

/// The shards that a node has of a moment, each from its oldest snapshot.
fn restore(past: Past, until_ms: u64) -> Vec<Recovery> {
    let pasts = [past];
    let from_oldest = |(shard, plan): (u16, Option<Plan>)| {
        let plan = plan?;
        let origin = pasts[0].timelines[usize::from(shard)]
            .origins(plan.last)
            .next()?
            .index;
        Some((shard, Plan { origin, ..plan }))
    };
    let plans = (0..)
        .zip(past::plan(&pasts, until_ms))
        .filter_map(from_oldest);
    pasts[0].load(&plans.collect()).unwrap()
}

/// The shards of one moment have each unit completely, or not at all.
fn check_units(shards: &mut [Recovery], db: u8) {
    assert_eq!(Settlement::of(shards, true).apply(shards), [""; 0]);
    let accounts = shards
        .iter()
        .flat_map(|it| bank::ACCOUNTS.map(|key| it.store().lookup(db, key.as_bytes(), 0)));
    let sum: i64 = accounts
        .flatten()
        .map(|it| bank::balance(it.read().value))
        .sum();
    assert_eq!(sum, 0, "a restored state has a part of a transfer");
}

pub fn check(world: &World, losses: Losses) {
    let (mut end_ms, mut digests) = (None, BTreeMap::new());
    for node in world.members().into_iter().filter(|&it| !world.has_rot(it)) {
        let (files, disk): (_, Arc<dyn Disk>) =
            (world.open_files(node), Arc::new(Copied(world.files(node))));
        let keyrings = Vec::from_iter(files.keys.clone().map(|it| it.keyring));
        let read = |until_ms| {
            restore(
                Past::read(&disk, &keyrings, until_ms, &mut |_, _, _| {}).unwrap(),
                until_ms,
            )
        };
        let loaded =
            loading::load_directory(&disk, &|id| files.secret(id), &mut |_, _| {}).unwrap();
        for shard in read(u64::MAX) {
            // A sole replica removes expired keys without an entry, so its snapshot may lack keys of that time.
            let number = shard.number();
            let at_ms = world.node(node).unwrap().engine.at_ms().max(shard.at_ms());
            let expected = loaded.shards[usize::from(number)].store().digest(at_ms);
            assert_eq!(
                shard.store().digest(at_ms),
                expected,
                "the history of node {node} leads to another shard {number}"
            );
            end_ms.get_or_insert(shard.at_ms());
        }
        let Some(end_ms) = end_ms.filter(|_| losses != Losses::Unsynced) else {
            continue;
        };
        for until_ms in AGES_S.map(|age_s| end_ms.saturating_sub(age_s * 1000)) {
            let mut shards = read(until_ms);
            for shard in &shards {
                let (number, digest) = (shard.number(), shard.store().digest(until_ms));
                let (other, expected) =
                    *digests.entry((until_ms, number)).or_insert((node, digest));
                assert_eq!(
                    digest, expected,
                    "nodes {node} and {other} restore shard {number} of {until_ms} differently"
                );
            }
            if losses == Losses::None && shards.len() == usize::from(world.shard_count()) {
                check_units(&mut shards, world.plan().db);
            }
        }
    }
}
