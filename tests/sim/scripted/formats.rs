//! The format of the log while a cluster is upgraded.

use std::collections::BTreeSet;
use std::time::Duration;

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
fn the_log_has_a_later_format_only_when_all_members_read_it() {
    let mut world = World::new(Plan::new(seed()));
    for node in 1..=3 {
        world.set_version(node, 10);
        world.start(node);
    }
    for upgraded in 1..=3 {
        world.run_for(Duration::from_secs(5));
        assert_eq!(world.request(1, "SET k v"), "OK");
        for node in 1..=3 {
            assert_eq!(world.request(node, "SAVE"), "OK");
            assert_eq!(versions(&world, node, "wal-"), [1].into());
            assert_eq!(versions(&world, node, "snapshot"), [1].into());
        }
        world.kill(upgraded);
        world.set_version(upgraded, 12);
        world.start(upgraded);
    }
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.request(1, "SET k w"), "OK");
    world.wait_until_replicas_are_equal();
    for node in 1..=3 {
        assert_eq!(world.request(node, "SAVE"), "OK");
        assert_eq!(versions(&world, node, "wal-").last(), Some(&3));
        // One with client sessions has the later format.
        assert!(versions(&world, node, "snapshot").is_subset(&[1, 3].into()));
    }
}
