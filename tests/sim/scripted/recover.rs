//! A lost majority of which several members remain: each shard is taken from the best of their directories.

use std::sync::Arc;

use marline::directory::files::{Files, RECOVERING};
use marline::directory::recover::Survivor;
use simulation::disk::{Crash, SimDisk};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;

fn load(files: &Files) -> Survivor {
    Survivor::load(&files.disk, &|id| files.secret(id)).unwrap()
}

/// Recovers the directory `own` with the shards of `other`. Returns the number of keys.
fn recover(own: &Files, other: &Files) -> Result<usize, String> {
    let mut survivor = load(own);
    survivor.take_later(load(other))?;
    Ok(survivor.recover(own)?.keys)
}

/// Five stopped nodes with two shards, and two of them. The first has led the shard of `a`, has the longest log of it
/// and lacks its latest acknowledged write. The second lacks the latest one of the shard of `b`.
fn two_of_five(is_encrypted: bool) -> (World, usize, usize) {
    let plan = Plan {
        nodes: 5,
        replicas: 5,
        is_encrypted,
        segment_bytes: 16 << 10,
        ..Plan::new(seed())
    };
    let world = play_in(
        World::bootstrapped(plan),
        "node 1: SET a 1 -> OK
         node 1: SET b 1 -> OK
         sleep 3 s
         replicas are equal",
    );
    let leader = |world: &World, key| world.leader(world.shard_of(key));
    let [of_a, of_b] = ["a", "b"].map(|key| leader(&world, key).unwrap());
    assert_ne!(of_a, of_b);
    let unacknowledged = format!("node {of_a} receives SET {{a}}never 1\nsleep 10 ms\n").repeat(20);
    // While the leader of `b` is down, a third node is elected for `a`.
    let steps = format!(
        "node {of_a}: SAVE -> OK
         partition {of_a} from rest
         {unacknowledged}
         kill {of_b}
         sleep 5 s
         start {of_b}
         sleep 5 s
         node {of_b}: SET a 2 -> OK
         node {of_b}: ACL SETUSER app on nopass -> OK
         sleep 1 s"
    );
    let world = play_in(world, &steps);
    let new = leader(&world, "a").unwrap();
    assert!(new != of_b && leader(&world, "b") == Some(of_b));
    let rest: Vec<usize> = world
        .nodes()
        .filter(|it| ![of_a, of_b, new].contains(it))
        .collect();
    let (third, other) = (rest[0], rest[1]);
    let steps = format!(
        "kill {other}
         heal
         partition {of_a} from {new} {third}
         node {of_b}: SET b 2 -> OK"
    );
    let mut world = play_in(world, &steps);
    let (of, shard) = ([of_a, of_b], world.shard_of("b"));
    world.run_until("the former leader has the write", |world| {
        let replicas = world.replicas(shard).into_iter();
        let both: Vec<_> = replicas.filter(|(node, _)| of.contains(node)).collect();
        both[0].1.applied == both[1].1.applied
    });
    // A second later, `a` would move to the node that reaches all others.
    (play_in(world, "sleep 100 ms\npower off\nheal"), of_a, other)
}

#[test]
fn each_shard_is_recovered_from_the_member_with_the_latest_term() {
    for (is_encrypted, is_swapped) in [(false, false), (true, true)] {
        let (world, deposed, other) = two_of_five(is_encrypted);
        let [a, b] = ["a", "b"].map(|key| world.shard_of(key));
        let [first, second] =
            [deposed, other].map(|node| load(&world.open_files(node)).last_entries);
        assert!(
            first[&a].index > second[&a].index && first[&a] < second[&a],
            "{first:?} {second:?}"
        );
        assert!(first[&b] > second[&b], "{first:?} {second:?}");
        let (own, other) = if is_swapped {
            (other, deposed)
        } else {
            (deposed, other)
        };
        let files = world.files(other);
        assert_eq!(
            recover(&world.open_files(own), &world.open_files(other)),
            Ok(2)
        );
        assert!(world.files(other) == files);
        let steps = format!(
            "start {own}
             sleep 1 s
             node {own}: INCR a -> 3
             node {own}: INCR b -> 3
             node {own}: ACL USERS -> *2 app default
             restart {own}
             sleep 1 s
             node {own}: SAVE -> OK
             restart {own}
             sleep 1 s
             wipe {other}
             join {other}
             sleep 10 s
             replicas are equal
             node {other}: DBSIZE -> 2"
        );
        play_in(world, &steps);
    }
}

#[test]
fn recovery_can_be_repeated_after_a_crash_in_any_disk_call() {
    let (world, own, other) = two_of_five(false);
    let other = world.open_files(other);
    for call in 0.. {
        let disk = SimDisk::new(call);
        for (name, bytes) in world.files(own) {
            disk.install(&name, &bytes);
        }
        let files = Files {
            disk: Arc::new(disk.clone()),
            ..world.open_files(own)
        };
        disk.crash_at(call);
        let is_done = recover(&files, &other).is_ok();
        disk.crash(Crash::Random(call));
        // Once its record is durable, the directory is that of the new cluster.
        if load(&files).map.cluster == load(&other).map.cluster {
            assert!(!is_done);
            let is_marked = files
                .disk
                .list()
                .unwrap()
                .iter()
                .any(|it| it.name == RECOVERING);
            let is_unchanged =
                load(&files).last_entries == load(&world.open_files(own)).last_entries;
            assert!(is_marked || is_unchanged, "call {call}");
            assert_eq!(recover(&files, &other), Ok(2), "call {call}");
        }
        assert_eq!(load(&files).recover(&files).unwrap().keys, 2, "call {call}");
        if is_done {
            return assert!(call > 10);
        }
    }
}

#[test]
fn members_that_each_lack_a_shard_are_recovered_together() {
    let plan = Plan {
        shards: 3,
        replicas: 2,
        ..Plan::new(seed())
    };
    let world = play_in(
        World::bootstrapped(plan),
        "write 30 values of 1 KiB\nreplicas are equal\npower off",
    );
    let [own, other] = [1, 2].map(|node| world.open_files(node));
    assert!(load(&own).recover(&own).is_err());
    assert_eq!(recover(&own, &other), Ok(30));
    play_in(
        world,
        "start 1\nsleep 1 s\nnode 1: DBSIZE -> 30\nrestart 1\nsleep 1 s\nnode 1: FLUSHALL -> OK",
    );
}

#[test]
fn directory_of_another_cluster_is_refused() {
    let [own, other] = [0, 1].map(|nth| {
        play_in(
            World::bootstrapped(Plan::new(seed() + nth)),
            "sleep 1 s\npower off",
        )
    });
    let files = own.files(1);
    let error = recover(&own.open_files(1), &other.open_files(2)).unwrap_err();
    assert!(
        error.contains("another cluster") && own.files(1) == files,
        "{error}"
    );
}
