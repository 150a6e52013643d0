//! Members with damaged files, and clusters that have lost their majority.

use std::collections::BTreeMap;
use std::time::Duration;

use marline::directory::files::DAMAGED;
use marline::directory::files::Files;
use marline::directory::recover::{Recovered, Survivor};
use marline::disk::header::{HEADER_BYTES, Header, Kind, VERSION};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

/// The beginnings of the names of all kinds of files that a member reads.
const KINDS: [&str; 5] = ["identity", "map", "snapshot-0000", "snapshot-4000", "wal-"];
/// Beyond the header, and within the first block or record.
const OFFSET: usize = HEADER_BYTES + 30;

fn plan() -> Plan {
    Plan {
        shards: 1,
        segment_bytes: 16 << 10,
        ..Plan::new(seed())
    }
}

/// A cluster whose nodes have snapshots, and a log after them.
fn filled(plan: Plan) -> World {
    play_in(
        World::bootstrapped(plan),
        "node 1: SET a 1 -> OK
         node 1: ACL SETUSER app on nopass -> OK
         replicas are equal
         node 1: SAVE -> OK
         node 2: SAVE -> OK
         node 3: SAVE -> OK
         node 1: INCR a -> 2
         replicas are equal",
    )
}

/// Kills a node and flips a bit of its last file of this kind.
fn damage(world: &mut World, node: usize, kind: &str) {
    world.kill(node);
    let name = world
        .files(node)
        .into_keys()
        .rfind(|name| name.starts_with(kind));
    world.flip(node, &name.expect(kind), OFFSET);
}

/// Waits until a node has replaced its former member, and checks that it can stand in for another one.
fn assert_repaired(mut world: World, node: usize) {
    world.run_until("the node is a member", |world| {
        world
            .node(node)
            .is_some_and(|it| it.cluster.place().is_some())
    });
    let other = node % 3 + 1;
    let world = play_in(
        world,
        &format!(
            "rebalanced within 60 s
             replicas are equal
             node {node}: ACL USERS -> *2 app default
             restart {node}
             kill {other}
             sleep 3 s
             node {node}: INCR a -> 3"
        ),
    );
    let members = &world.map().unwrap().nodes;
    assert!(
        members.len() == 3 && !members.contains_key(&(node as u32)),
        "{members:?}"
    );
    assert!(
        world
            .files(node)
            .keys()
            .any(|name| name.starts_with(DAMAGED))
    );
}

#[test]
fn member_with_a_flipped_bit_in_any_kind_of_file_is_repaired() {
    for (kind, node) in KINDS.into_iter().zip([1, 2, 3].into_iter().cycle()) {
        for has_containers in [false, true] {
            let mut world = filled(Plan {
                has_containers,
                is_encrypted: has_containers,
                ..plan()
            });
            let address = world.map().unwrap().nodes[&(node as u32)].address.clone();
            damage(&mut world, node, kind);
            world.start(node);
            world.run_until("the node is admitted", |world| {
                world.map().unwrap().nodes.contains_key(&4)
            });
            assert_eq!(world.map().unwrap().nodes[&4].address, address, "{kind}");
            assert_repaired(world, node);
        }
    }
}

#[test]
fn damaged_member_at_a_new_address_replaces_its_former_self() {
    let mut world = filled(plan());
    damage(&mut world, 2, "wal-");
    assert_repaired(play_in(world, "move 2 to 127.0.0.1:9002\nstart 2"), 2);
}

#[test]
fn repair_is_completed_after_a_crash_in_any_disk_call() {
    for calls in (0..24).map(|call| call * 2 + seed() % 2) {
        let mut world = filled(plan());
        damage(&mut world, 3, "snapshot-0000");
        world.isolate(3);
        world.start(3);
        world.run_for(Duration::from_millis(200));
        world.crash_in_disk_call(3, calls);
        world.heal();
        world.run_for(Duration::from_secs(3));
        world.repair_disk(3);
        if !world.is_up(3) {
            world.start(3);
        }
        assert_repaired(world, 3);
    }
}

#[test]
fn damaged_member_changes_nothing_until_a_majority_is_back() {
    let mut world = filled(plan());
    damage(&mut world, 3, "wal-");
    let (files, epoch) = (world.files(3), world.map().unwrap().epoch);
    let world = play_in(
        world,
        "kill 2
         start 3
         sleep 10 s
         node 3 receives GET a
         node 3 replies -LOADING the files of this node are damaged*",
    );
    assert!(world.files(3) == files && world.map().unwrap().epoch == epoch);
    assert_repaired(play_in(world, "start 2"), 3);
}

#[test]
fn two_damaged_members_change_nothing_and_found_no_cluster() {
    let mut world = filled(plan());
    damage(&mut world, 2, "map");
    damage(&mut world, 3, "identity");
    let files = [2, 3].map(|node| world.files(node));
    let mut world = play_in(world, "start 2 3\nsleep 10 s");
    // Its users are unknown, so it refuses even the first command of a connection, and closes that.
    let (client, time) = (world.connect_silently(2), Duration::from_secs(5));
    world.send(client, "CONFIG SET maxmemory 1");
    let reply = world.wait_for_line(client, time).unwrap_or_default();
    assert!(
        reply.starts_with("-LOADING the files of this node are damaged"),
        "{reply}"
    );
    assert!(world.run_within(time, |world| world.is_closed(client)));
    assert!([2, 3].map(|node| world.files(node)) == files);
}

/// Starts node 3, which must stop with this reason and leave its files as they are.
fn assert_refused(mut world: World, reason: &str) {
    let files: BTreeMap<String, Vec<u8>> = world.files(3);
    world.start(3);
    world.run_until("the node stops", |world| !world.is_up(3));
    assert!(
        world
            .events()
            .iter()
            .any(|event| event.text.contains(reason))
    );
    assert!(world.files(3) == files && world.map().unwrap().next_node == 4);
}

#[test]
fn damaged_member_with_a_wrong_key_is_not_repaired() {
    let mut world = filled(Plan {
        is_encrypted: true,
        ..plan()
    });
    damage(&mut world, 3, "identity");
    world.replace_keyring(3);
    assert_refused(world, "cannot be decrypted");
}

#[test]
fn damaged_member_with_a_newer_format_is_not_repaired() {
    let mut world = filled(plan());
    damage(&mut world, 3, "snapshot-0000");
    let segment = world
        .files(3)
        .into_iter()
        .rfind(|(name, _)| name.starts_with("wal-"));
    let (name, mut bytes) = segment.unwrap();
    let header = Header {
        version: VERSION + 1,
        ..Header::decode(&bytes, Kind::Segment, &name).unwrap()
    };
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
    world.install_file(3, &name, &bytes);
    assert_refused(world, "written by a newer version");
}

#[test]
fn damaged_member_of_a_cluster_with_two_replicas_is_not_repaired() {
    let mut world = filled(Plan {
        replicas: 2,
        ..plan()
    });
    damage(&mut world, 3, "wal-");
    assert_refused(world, "too few replicas");
}

#[test]
fn recovered_member_continues_alone_refuses_former_members_and_grows_again() {
    for (shards, is_encrypted) in [(1, false), (4, true)] {
        let world = filled(Plan {
            shards,
            is_encrypted,
            ..plan()
        });
        let world = play_in(world, "node 1: INCR a -> 3\nreplicas are equal\npower off");
        let recovered = recover(&world.open_files(2)).unwrap();
        assert_eq!((recovered.keys, recovered.map.nodes.len()), (1, 1));
        let world = play_in(
            world,
            "start 2
             sleep 1 s
             node 2: INCR a -> 4
             node 2: ACL USERS -> *2 app default
             start 1
             sleep 3 s
             node 1: GET a -> -CLUSTERDOWN*
             node 2: SAVE -> OK
             restart 2
             wipe 1 3
             start 1 3
             sleep 5 s
             rebalanced within 60 s
             replicas are equal
             kill 2
             sleep 3 s
             node 3: INCR a -> 5",
        );
        assert_eq!(world.map().unwrap().cluster, recovered.map.cluster);
    }
}

#[test]
fn member_that_lacks_a_shard_is_not_recovered() {
    let mut world = filled(Plan {
        shards: 3,
        replicas: 2,
        ..plan()
    });
    world.kill(1);
    let files = world.files(1);
    let error = recover(&world.open_files(1)).err().unwrap();
    assert!(
        error.contains("import --incomplete") && world.files(1) == files,
        "{error}"
    );
}

#[test]
fn member_that_is_damaged_during_an_upgrade_is_repaired() {
    let mut world = play_in(
        World::new(plan()),
        "downgrade 2
         downgrade 3
         start 1 2 3
         all have leaders within 10 s
         node 1: SET a 2 -> OK
         node 1: ACL SETUSER app on nopass -> OK
         replicas are equal
         node 3: SAVE -> OK",
    );
    damage(&mut world, 3, "snapshot-0000");
    let world = play_in(world, "upgrade 3\nstart 3\nsleep 10 s");
    let mut world = play_in(world, "upgrade 2\nrestart 2");
    world.run_until("the map has the new version", |world| {
        world.map().unwrap().version == marline::node::peers::VERSION
    });
    assert_repaired(world, 3);
}

fn recover(files: &Files) -> Result<Recovered, String> {
    Survivor::load(&files.disk, &|id| files.secret(id))?.recover(files)
}
