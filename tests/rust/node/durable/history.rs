//! Earlier states are read while the node shortens its history.

use std::collections::BTreeMap;
use std::time::Duration;

use marline::directory::past::Past;
use marline::disk::history;

use super::world::{Disks, World};

#[test]
fn a_state_is_loaded_whole_until_a_file_that_it_needs_is_removed() {
    let disks = Disks::plain();
    let mut world = World::start_with(&disks, &[("keep-history", "1h"), ("shards", "1")], 1);
    let client = world.connect();
    world.run_for(Duration::from_secs(1));
    for number in 0..40 {
        world.request(client, &format!("SET {number} {}", "v".repeat(300)));
    }
    for line in ["SAVE", "SET last 1", "FLUSHALL", "SAVE"] {
        world.request(client, line);
        world.run_for(Duration::from_secs(1));
    }
    let disk = disks.fork().files().disk;
    let past = Past::read(&disk, &[], u64::MAX, &mut |_, _, _| {}).unwrap();
    let before = past.listed_flushes().next().unwrap().part.before;
    let states = BTreeMap::from([(0, before)]);
    let plans = past.plan_states(&states).unwrap();
    let mut results = Vec::new();
    for file in disk.list().unwrap() {
        if history::parse(&file.name).is_some() {
            disk.remove(&file.name).unwrap();
            let now = Past::read(&disk, &[], u64::MAX, &mut |_, _, _| {}).unwrap();
            let keys = past.load(&plans).ok().map(|it| it[0].store().len());
            assert_eq!(keys, now.plan_states(&states).map(|_| 41), "{}", file.name);
            results.push(keys);
        }
    }
    results.dedup();
    assert_eq!(results, [Some(41), None]);
}
