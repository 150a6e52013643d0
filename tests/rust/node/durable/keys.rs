//! Encryption keys that are rotated during writes.

use std::time::Duration;

use simulation::disk::Crash;

use super::script::line_client;
use super::world::{Disks, World};

#[test]
fn concurrent_rotations_create_one_key_each() {
    let disks = Disks::encrypted();
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(20));
    let [one, other, writer] = [(); 3].map(|()| line_client(&mut world));
    world.request(writer, "SET before 1");
    world.send(one, "KEY ROTATE\n");
    world.send(other, "KEY ROTATE\n");
    world.send(writer, "SET after 2\n");
    let mut ids = [one, other].map(|client| world.lines(client, 1));
    ids.sort();
    assert_eq!(ids, ["2\n", "3\n"]);
    world.lines(writer, 1);
    let dump = world.dump();
    let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
    assert_eq!(restarted.fatal(), None);
    assert_eq!(restarted.dump(), dump);
}
