//! Cold hashes whose fields expire, or are deleted on a full disk.

use std::ops::Range;
use std::time::Duration;

use marline::disk::header::{FIELD_TIMES_FORMAT, TIERING_FORMAT};
use marline::node::peers::OLDEST_VERSION;

use super::script::play_in;
use super::tiering_size::{
    MAXMEMORY, blocking_reads, is_cold, memory, pipeline, plan, tiered, value,
};
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
/// Their values take five times the memory.
const HASHES: usize = 1_500;

fn each(world: &mut World, numbers: Range<usize>, command: impl Fn(usize) -> String, reply: &str) {
    let replies = pipeline(world, 1, numbers.map(command));
    assert!(replies.iter().all(|it| it == reply), "{replies:?}");
}

/// Writes hashes whose field `body` stays, and whose field `note` expires after so many seconds.
fn fill(world: &mut World, numbers: Range<usize>, seconds: u64) {
    let write = |it| format!("HSET hash{it} body {} note owl", value(it));
    each(world, numbers.clone(), write, "2");
    each(
        world,
        numbers,
        |it| format!("HEXPIRE hash{it} {seconds} FIELDS 1 note"),
        "*1 1",
    );
}

fn cold_format(world: &World, node: usize) -> u16 {
    world
        .node(node)
        .unwrap()
        .engine
        .keyspace
        .shard(0)
        .store()
        .cold_format()
}

#[test]
fn hashes_with_expiring_fields_stay_within_the_memory_and_each_expiry_is_reported_once() {
    let mut world = tiered(plan(3), 10 << 20);
    fill(&mut world, 0..HASHES, 60);
    assert_eq!(world.request(1, "SAVE"), "OK");
    let mut world = play_in(world, "sleep 1 s\nrestart 2\nsleep 3 s\nreplicas are equal");
    assert_eq!(
        world.request(1, "CONFIG SET notify-keyspace-events Eh"),
        "OK"
    );
    let subscriber = world.connect(1);
    world.send(subscriber, "SUBSCRIBE __keyevent@0__:hexpired");
    world.wait_for_line(subscriber, SECOND).unwrap();
    let before = blocking_reads(&mut world);
    let mut keys = Vec::new();
    while let Some(line) = world.wait_for_line(subscriber, 60 * SECOND) {
        keys.push(line);
        assert!(
            world
                .nodes()
                .all(|it| memory(&world, it) < MAXMEMORY * 5 / 4)
        );
    }
    assert_eq!(keys.len(), HASHES);
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), HASHES);
    assert_eq!(blocking_reads(&mut world), before);
    each(
        &mut world,
        0..HASHES,
        |it| format!("HKEYS hash{it}"),
        "*1 body",
    );
}

#[test]
fn a_cold_hash_whose_fields_have_all_expired_is_removed_without_a_read() {
    let mut world = tiered(plan(1), 10 << 20);
    let write = |it| format!("HSETEX hash{it} EX 30 FIELDS 1 body {}", value(it));
    each(&mut world, 0..HASHES, write, "1");
    assert!(memory(&world, 1) < MAXMEMORY * 5 / 4);
    world.run_for(40 * SECOND);
    assert_eq!(world.request(1, "DBSIZE"), "0");
    assert_eq!(world.node(1).unwrap().engine.cold_reads.count, 0);
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn reads_and_queries_hide_the_expired_fields_of_a_hash_that_no_sweep_has_read() {
    let mut world = tiered(plan(1), 10 << 20);
    assert_eq!(
        world.request(1, "FT.CREATE i PREFIX 1 hash SCHEMA note TAG"),
        "OK"
    );
    fill(&mut world, 0..20, 20);
    each(
        &mut world,
        0..1,
        |_| "HEXPIRE hash0 20 FIELDS 1 body".into(),
        "*1 1",
    );
    each(
        &mut world,
        0..600,
        |it| format!("SET other{it} {}", value(it)),
        "OK",
    );
    world.run_for(2 * SECOND);
    each(
        &mut world,
        600..1_200,
        |it| format!("SET other{it} {}", value(it)),
        "OK",
    );
    // A node that is short of memory loads no hash for a sweep.
    assert_eq!(world.request(1, "CONFIG SET maxmemory 1"), "OK");
    let query = "FT.SEARCH i '@note:{owl}' LIMIT 0 0";
    assert!(world.request(1, query).contains("total_results 20 "));
    world.run_for(25 * SECOND);
    assert!(world.request(1, query).contains("total_results 0 "));
    assert!(
        world
            .request(1, "FT.SEARCH i * LIMIT 0 0")
            .contains("total_results 19 ")
    );
    assert_eq!(world.request(1, "EXISTS hash0 hash1"), "1");
    assert_eq!(world.request(1, "HKEYS hash1"), "*1 body");
    assert!(is_cold(&world, 1, "hash1"));
    let commands = ["WATCH hash2", "MULTI", "HLEN hash2", "EXEC"].map(String::from);
    assert_eq!(pipeline(&mut world, 1, commands.into_iter())[3], "*1 1");
}

#[test]
fn such_hashes_go_cold_only_when_no_member_can_be_downgraded() {
    let last_release = Plan {
        version: OLDEST_VERSION,
        ..plan(3)
    };
    let mut world = tiered(last_release, 10 << 20);
    fill(&mut world, 0..100, 1_000);
    each(
        &mut world,
        0..1_000,
        |it| format!("SET other{it} {}", value(it)),
        "OK",
    );
    let mut world = play_in(world, "upgrade 2\nrestart 2\nsleep 3 s");
    assert!(
        world
            .nodes()
            .all(|it| cold_format(&world, it) == TIERING_FORMAT)
    );
    world = play_in(
        world,
        "upgrade 1 3\nrestart 3\nsleep 3 s\nrestart 1\nsleep 5 s",
    );
    fill(&mut world, 100..HASHES, 1_000);
    assert!(
        world
            .nodes()
            .all(|it| cold_format(&world, it) == FIELD_TIMES_FORMAT)
    );
}

#[test]
fn deleting_fields_cures_a_full_disk() {
    // The fields that are deleted of each hash, and the part of the hashes.
    for (fields, step) in [("a", 1), ("a b c", 1), ("a b c", 3), ("a b c d", 4)] {
        // As on a real node, a segment of the log is a fraction of the ballast.
        let plan = Plan {
            segment_bytes: 64 << 10,
            ..plan(1)
        };
        let mut world = tiered(plan, 100 << 20);
        let write = |it: usize| {
            let [a, b, c, d] = [0, 1, 2, 3].map(|field| value(4 * it + field));
            format!("HSET hash{it} a {a} b {b} c {c} d {d}")
        };
        each(&mut world, 0..200, write, "4");
        world.run_for(SECOND);
        world.limit_disk_visibly(1, 2 << 20);
        // A snapshot frees the space of the log, so the first errors pass.
        let (mut count, mut failures) = (200, 0);
        while failures < 5 {
            if world.request(1, &write(count)) == "4" {
                count += 1;
                failures = 0;
            } else {
                failures += 1;
                world.run_for(2 * SECOND);
            }
        }
        let deletes = (0..count)
            .step_by(step)
            .map(|it| format!("HDEL hash{it} {fields}"));
        let deleted = fields.split(' ').count().to_string();
        let replies = pipeline(&mut world, 1, deletes);
        assert!(
            replies.iter().all(|it| *it == deleted),
            "{fields}: {replies:?}"
        );
        for number in count..count + 20 {
            let is_accepted = |_| {
                world.run_for(SECOND);
                world.request(1, &write(number)) == "4"
            };
            assert!(
                (0..30).any(is_accepted),
                "the disk stays full after {fields} of every {step}"
            );
        }
    }
}
