//! The invariants of a node at its limits: see "Resources" in `docs/internals/architecture.md`.

use std::time::Duration;

use marline::store::Taker;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);

fn standalone(plan: Plan) -> World {
    World::bootstrapped(Plan {
        nodes: 1,
        is_standalone: true,
        ..plan
    })
}

/// A text that cannot be compressed.
fn noise(number: u64, len: usize) -> String {
    let mut random = fastrand::Rng::with_seed(number);
    (0..len).map(|_| random.alphanumeric()).collect()
}

#[test]
fn a_full_cache_accepts_each_write_while_its_values_grow() {
    let mut world = World::bootstrapped(Plan {
        eviction: "allkeys-lru",
        ..Plan::new(seed())
    });
    for number in 0..600 {
        let write = format!(
            "SET key:{number} {}",
            noise(number, 600 + 8 * number as usize)
        );
        assert_eq!(world.request(1, &write), "OK", "write {number}");
        if number == 200 {
            for node in world.nodes() {
                let node = world.node_mut(node).unwrap();
                node.config.options.memory.bytes_max = node.engine.keyspace.dataset_bytes();
            }
        }
    }
    let keys: usize = world.request(1, "DBSIZE").parse().unwrap();
    assert!((10..200).contains(&keys), "{keys} keys");
}

#[test]
fn a_full_disk_accepts_writes_again_after_most_keys_are_deleted() {
    for shards in [1, 4] {
        let mut world = standalone(Plan {
            shards,
            segment_bytes: 16 << 10,
            ..Plan::new(seed())
        });
        let write = |number| format!("SET key:{number} {}", noise(number, 1000));
        for number in 0..400 {
            assert_eq!(world.request(1, &write(number)), "OK");
        }
        world.run_for(5 * SECOND);
        world.limit_disk(1, Some(0));
        let full = (400..)
            .find(|&it| world.request(1, &write(it)) != "OK")
            .unwrap();
        let mut kept = Vec::from_iter((0..full).filter(|it| it % 10 != 0));
        for _ in 0..60 {
            kept.retain(|it| world.request(1, &format!("DEL key:{it}")).starts_with('-'));
            world.run_for(SECOND);
        }
        assert!(
            kept.is_empty(),
            "{shards} shards: {kept:?} cannot be deleted"
        );
        assert_eq!(world.request(1, &write(full)), "OK", "{shards} shards");
    }
}

#[test]
fn a_snapshot_copies_a_long_string_over_many_turns() {
    const MEBIBYTES: u64 = 32;
    let mut world = standalone(Plan::new(seed()));
    world.request(1, &format!("SETRANGE long {} x", MEBIBYTES << 20));
    let is_saving = |world: &World| {
        let shard = world
            .node(1)
            .unwrap()
            .engine
            .keyspace
            .shard(world.shard_of("long"));
        shard.store().is_snapshotting(Taker::Saver)
    };
    let client = world.connect(1);
    world.send(client, "SAVE");
    let mut turns = 0;
    world.run_within(10 * SECOND, |world| {
        turns += u64::from(is_saving(world));
        turns > 0 && !is_saving(world)
    });
    assert!(turns >= MEBIBYTES, "{turns} turns");
    assert_eq!(world.wait_for_line(client, 10 * SECOND).unwrap(), "OK");
    world.crash(1);
    world.start(1);
    world.run_for(5 * SECOND);
    assert_eq!(
        world.request(1, &format!("GETRANGE long {} -1", MEBIBYTES << 20)),
        "x"
    );
}

#[test]
fn a_short_task_passes_the_long_ones_of_other_clients() {
    const COUNT: usize = 30;
    let mut world = standalone(Plan::new(seed()));
    for (key, len) in [("long", 1700), ("short", 600)] {
        assert_eq!(
            world.request(1, &format!("SET {key} {}", noise(0, len))),
            "OK"
        );
    }
    let slow = Vec::from_iter((0..COUNT).map(|_| world.connect(1)));
    let quick = world.connect(1);
    world.run_for(SECOND);
    for &client in &slow {
        world.send(client, "LCS long long LEN");
    }
    let tasks = |world: &World| world.node(1).unwrap().waiting.tasks.unanswered.len();
    // All of them have arrived by then, and a thread takes up to this time for each.
    world.run_for(SECOND / 1000);
    assert!(tasks(&world) > COUNT / 2, "{} tasks", tasks(&world));
    world.send(quick, "LCS short short LEN");
    assert_eq!(world.wait_for_line(quick, 10 * SECOND).unwrap(), "600");
    assert!(tasks(&world) > 2, "the short task was among the last ones");
    for client in slow {
        assert_eq!(world.wait_for_line(client, 10 * SECOND).unwrap(), "1700");
    }
}
