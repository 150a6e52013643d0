//! The format of the log in a cluster.

use std::collections::BTreeSet;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// The versions that the files of a node with this prefix need of a reader.
fn versions(world: &World, node: usize, prefix: &str) -> BTreeSet<u8> {
    let files = world.files(node).into_iter();
    let files = files.filter(|(name, _)| name.starts_with(prefix));
    files.map(|(_, bytes)| bytes[10]).collect()
}

#[test]
fn the_log_has_the_format_of_sessions_or_of_loans_from_its_first_write_on() {
    for (shards, format) in [(1, 3), (2, 4)] {
        let mut world = World::bootstrapped(Plan {
            shards,
            ..Plan::new(seed())
        });
        assert_eq!(world.request(1, "SET k v"), "OK");
        world.wait_until_replicas_are_equal();
        for node in 1..=3 {
            assert_eq!(versions(&world, node, "wal-").last(), Some(&format));
            assert_eq!(world.request(node, "SAVE"), "OK");
            // One with client sessions has the later format.
            assert!(versions(&world, node, "snapshot").is_subset(&[1, format].into()));
        }
    }
}
