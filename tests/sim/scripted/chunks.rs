//! Long lists and streams whose chunks are cold: their memory, their consumers, their copies and their damage.

use std::ops::Range;
use std::time::Duration;

use marline::testing::buggify::{self, Size};

use super::damaged_values::{damage_text, drop_damaged};
use super::script::play_in;
use super::tiering_size::{
    MAXMEMORY, blocking_reads, fill_disks, memory, pipeline, plan, tiered, value, value_file_bytes,
};
use super::world::World;
use super::world::plan::Plan;
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
/// The elements of a key take five times the memory.
const LEN: usize = 1_500;

/// Nodes whose chunks are in proportion to their memory.
fn chunked(plan: Plan) -> World {
    buggify::set(Size::Chunk, Some(8 << 10));
    tiered(plan, 10 << 20)
}

/// Appends to the keys `list` and `stream`, which have the elements before these.
fn append(world: &mut World, numbers: Range<usize>) {
    for start in numbers.step_by(50) {
        let both = |it| {
            [
                format!("RPUSH list {}", value(it)),
                format!("XADD stream {}-1 f {}", it + 1, value(it)),
            ]
        };
        let replies = pipeline(world, 1, (start..start + 50).flat_map(both));
        assert_eq!(
            replies[98..],
            [(start + 50).to_string(), format!("{}-1", start + 50)]
        );
    }
}

fn filled(plan: Plan) -> World {
    let mut world = chunked(plan);
    append(&mut world, 0..LEN);
    world.run_for(SECOND);
    world
}

fn chunks(world: &World, node: usize) -> usize {
    world.node(node).unwrap().engine.keyspace.cold().chunks
}

/// Checks that the replies to a command for each number have the values of these numbers.
fn check(world: &mut World, node: usize, numbers: Range<usize>, command: impl Fn(usize) -> String) {
    let replies = pipeline(world, node, numbers.clone().map(&command));
    for (number, reply) in numbers.zip(replies) {
        assert!(
            reply.contains(&value(number)),
            "{}: {reply:.100}",
            command(number)
        );
    }
}

fn check_both(world: &mut World, node: usize) {
    check(world, node, 0..LEN, |it| format!("LINDEX list {it}"));
    check(world, node, 0..LEN, |it| {
        format!("XRANGE stream {0} {0}", it + 1)
    });
}

#[test]
fn long_keys_stay_within_the_memory_also_in_a_start_and_a_transfer() {
    buggify::set(Size::LogRetained, Some(500));
    buggify::set(Size::Backlog, Some(1));
    buggify::set(Size::SnapshotBlock, Some(8 << 10));
    let mut world = play_in(chunked(plan(3)), "crash 3");
    for start in (0..LEN).step_by(100) {
        append(&mut world, start..start + 100);
        assert!(
            memory(&world, 1) < MAXMEMORY * 5 / 4,
            "after {start} elements"
        );
    }
    let mut world = play_in(world, "restart 2\nstart 3");
    world.run_until("all nodes have the keys", |world| {
        assert!(
            world
                .nodes()
                .all(|it| memory(world, it) < MAXMEMORY * 5 / 4)
        );
        world.nodes().all(|it| chunks(world, it) > LEN / 6)
    });
    let script =
        "sleep 3 s\nreplicas are equal\nrestart 3\nall have leaders within 10 s\nsleep 3 s";
    let mut world = play_in(world, script);
    let of_snapshots = world
        .files(3)
        .into_iter()
        .filter(|it| it.0.starts_with("snapshot-"));
    assert!(of_snapshots.map(|it| it.1.len()).sum::<usize>() < MAXMEMORY);
    assert_eq!(world.request(3, "CLUSTER FAILOVER"), "OK");
    check_both(&mut world, 3);
}

#[test]
fn consumers_block_no_reactor_and_their_chunks_leave_the_disk() {
    let mut world = filled(plan(3));
    assert_eq!(world.request(1, "XGROUP CREATE stream g 0"), "OK");
    let before = value_file_bytes(&world);
    // Node 2 forwards.
    for (node, start) in [(1, 0), (2, LEN / 2)] {
        for at in start..start + LEN / 2 {
            check(&mut world, node, at..at + 1, |_| {
                "XREADGROUP GROUP g c COUNT 1 NOACK STREAMS stream >".to_owned()
            });
            check(&mut world, node, at..at + 1, |_| "BLPOP list 0".to_owned());
        }
    }
    let entry = world.request(1, "XRANGE stream 700 + COUNT 1");
    assert!(entry.contains(&value(699)));
    assert_eq!(world.request(2, "XDEL stream 800-1 900-1"), "2");
    assert_eq!(
        world.request(2, "XTRIM stream MAXLEN 10"),
        (LEN - 12).to_string()
    );
    assert_eq!(blocking_reads(&mut world), 0);
    let world = play_in(world, "replicas are equal\nsleep 40 s");
    assert!(value_file_bytes(&world) < before / 10);
}

#[test]
fn a_long_approximate_trim_reads_only_the_first_node_and_the_chunk_that_it_cuts() {
    let mut world = filled(plan(1));
    let reads = |world: &World| world.node(1).unwrap().engine.cold_reads.count;
    let before = reads(&world);
    // A node of Redis holds four such entries.
    assert_eq!(
        world.request(1, "XTRIM stream MINID ~ 1403 LIMIT 0"),
        "1400"
    );
    assert_eq!(blocking_reads(&mut world), 0);
    assert!(reads(&world) - before < 20, "{}", reads(&world) - before);
    check(&mut world, 1, 1_400..LEN, |it| {
        format!("XRANGE stream {0} {0}", it + 1)
    });
}

#[test]
fn a_pass_waits_for_its_first_chunks_and_keeps_none_of_a_long_list() {
    let mut world = filled(plan(1));
    buggify::set(Size::Job, Some(30));
    assert_eq!(
        world.request(1, &format!("LPOS list {}", value(150))),
        "150"
    );
    assert_eq!(
        world.request(1, &format!("LREM list -1 {}", value(LEN - 150))),
        "1"
    );
    assert_eq!(blocking_reads(&mut world), 0);
    assert_eq!(
        world.request(1, &format!("LINSERT list AFTER {} new", value(1_000))),
        LEN.to_string()
    );
    assert_eq!(world.request(1, "LPOS list new"), "1001");
    assert!(blocking_reads(&mut world) > 0 && memory(&world, 1) < MAXMEMORY);
    assert!(world.node(1).unwrap().engine.tiering_report().cached_bytes < MAXMEMORY / 8);
}

#[test]
fn a_script_and_a_transaction_wait_for_their_chunks_and_take_effect_once() {
    let mut world = filled(plan(3));
    let source = "redis.call('INCR', 'runs') return redis.call('LINDEX', KEYS[1], 700)";
    assert!(
        world
            .request(2, &format!("EVAL \"{source}\" 1 list"))
            .contains(&value(700))
    );
    let commands = [
        "MULTI",
        "INCR runs",
        "XRANGE stream 900 900",
        "LSET list 300 new",
        "EXEC",
    ];
    let replies = pipeline(&mut world, 2, commands.into_iter().map(String::from));
    assert!(replies[4].contains(&value(899)), "{replies:?}");
    assert_eq!(world.request(1, "INCR runs"), "3");
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn long_keys_move_and_lend_their_chunks() {
    let mut world = filled(plan(3));
    buggify::set(Size::MovedKey, Some(20_000));
    assert_eq!(world.request(1, "CLUSTER RESHARD 3"), "OK");
    assert_eq!(world.request(1, "CLUSTER SPREAD \"\" FORCE"), "OK");
    moves::finish(&mut world);
    let keyspace = &world.node(1).unwrap().engine.keyspace;
    assert!(
        keyspace.shard(0).store().cold().chunks < chunks(&world, 1),
        "no key has moved"
    );
    assert!(memory(&world, 1) < MAXMEMORY * 5 / 4);
    let commands = [
        "MULTI",
        "LINDEX list 100",
        "XRANGE stream 200 200",
        "INCR a",
        "INCR b",
        "INCR c",
        "EXEC",
    ];
    let reply = &pipeline(&mut world, 1, commands.into_iter().map(String::from))[6];
    assert!(
        reply.contains(&value(100)) && reply.contains(&value(199)),
        "{reply:.100}"
    );
    let reply = world.request(1, "XREAD COUNT 1 STREAMS stream x y z 400-1 0 0 0");
    assert!(reply.contains(&value(400)), "{reply:.100}");
    assert_eq!(blocking_reads(&mut world), 0);
    let source =
        "return {redis.call('LINDEX', KEYS[1], 700), redis.call('XRANGE', KEYS[2], 900, 900)}";
    let reply = world.request(1, &format!("EVAL \"{source}\" 3 list stream other"));
    assert!(
        reply.contains(&value(700)) && reply.contains(&value(899)),
        "{reply:.100}"
    );
    check_both(&mut world, 2);
}

/// Nodes that slowly copy `list` to another shard, although it has only ten elements by now.
fn copying_trimmed_list() -> World {
    let world = filled(plan(3));
    buggify::set(Size::MovedKey, Some(20_000));
    let mut world = play_in(
        world,
        "node 1: DEL stream -> 1
         node 1: CONFIG SET move-rate 50000 -> OK
         node 1: CLUSTER RESHARD 3 -> OK",
    );
    assert_eq!(world.request(1, "CLUSTER SPREAD \"\" FORCE"), "OK");
    let is_hidden = |world: &mut World| {
        world
            .node(1)
            .unwrap()
            .engine
            .keyspace
            .replicas()
            .any(|it| it.store().hidden_keys() > 0)
    };
    world.run_until("the copy has begun", is_hidden);
    assert_eq!(world.request(1, "LTRIM list 0 9"), "OK");
    assert_eq!(world.request(1, "SAVE"), "OK");
    world.run_for(SECOND);
    assert!(value_file_bytes(&world) > LEN * 1_000);
    world
}

#[test]
fn a_copy_of_a_move_begins_again_if_a_full_disk_needs_the_space_of_its_chunks() {
    let mut world = copying_trimmed_list();
    fill_disks(&mut world);
    world.run_for(3 * SECOND);
    assert!(value_file_bytes(&world) < LEN * 300);
    moves::finish(&mut world);
    check(&mut world, 1, 0..10, |it| format!("LINDEX list {it}"));
    assert_eq!(world.request(1, "LLEN list"), "10");
}

#[test]
fn a_copy_of_a_move_keeps_the_chunks_that_its_key_has_lost() {
    let mut world = copying_trimmed_list();
    moves::finish(&mut world);
    assert!(world.node(1).unwrap().engine.value_damage().is_none());
    check(&mut world, 1, 0..10, |it| format!("LINDEX list {it}"));
    assert_eq!(
        (world.request(1, "LLEN list"), world.incarnation(1)),
        ("10".to_owned(), 1)
    );
}

#[test]
fn a_damaged_chunk_fails_only_the_commands_that_need_it() {
    let mut world = filled(plan(1));
    assert_eq!(world.request(1, "DEL stream"), "1");
    buggify::set(Size::Job, Some(30));
    assert_eq!(world.request(1, "SAVE"), "OK");
    world.run_for(5 * SECOND);
    damage_text(&mut world, 1, &value(700));
    for line in [
        "LINDEX list 700",
        "LRANGE list 690 710",
        "LSET list 700 a",
        "LPOS list a",
        "LREM list 0 a",
        "DUMP list",
    ] {
        let reply = world.request(1, line);
        assert!(
            reply.starts_with("-IOERR") && reply.contains("'list'"),
            "{line}: {reply:.100}"
        );
    }
    check(&mut world, 1, 0..600, |it| format!("LINDEX list {it}"));
    assert_eq!(
        world.request(1, &format!("LPOS list {}", value(650))),
        "650"
    );
    assert_eq!(world.request(1, "LTRIM list 800 -1"), "OK");
    check(&mut world, 1, 800..LEN, |it| {
        format!("LINDEX list {}", it - 800)
    });
}

#[test]
fn a_key_is_dropped_if_a_write_in_the_log_needs_a_damaged_chunk_that_a_later_one_trims() {
    let mut world = play_in(
        filled(plan(1)),
        "node 1: DEL stream -> 1
         node 1: SET other 1 -> OK
         node 1: SAVE -> OK
         sleep 5 s",
    );
    assert_eq!(
        world.request(1, &format!("LREM list 1 {}", value(700))),
        "1"
    );
    assert_eq!(world.request(1, "LTRIM list 800 -1"), "OK");
    damage_text(&mut world, 1, &value(700));
    let mut world = play_in(world, "crash 1");
    assert_eq!(drop_damaged(&mut world), ["list"]);
    assert_eq!(world.request(1, "EXISTS list other"), "1");
}

#[test]
fn compaction_keeps_the_chunks_of_writes_that_a_snapshot_precedes() {
    let mut world = super::tiering::cluster(plan(3));
    buggify::set(Size::Chunk, Some(1));
    let world = &mut world;
    assert_eq!(world.request(1, "CONFIG SET slow-disk-time 0"), "OK");
    assert_eq!(world.request(1, "SET earlier 1"), "OK");
    let [writer, saver] = [1; 2].map(|it| world.connect(it));
    [2, 3]
        .into_iter()
        .for_each(|it| world.stall_disk(it, 2 * SECOND));
    world.send(
        writer,
        &format!(
            "RPUSH list{}",
            String::from_iter((0..20).map(|it| format!(" {}", value(it))))
        ),
    );
    world.run_until("the elements are cold", |world| chunks(world, 1) > 0);
    world.send(saver, "BGSAVE");
    world.run_for(SECOND / 2);
    assert_eq!(world.line(writer), None, "the write is committed");
    assert_eq!(world.wait_for_line(writer, 5 * SECOND).unwrap(), "20");
    world.run_for(SECOND);
    check(world, 1, 0..20, |it| format!("LINDEX list {it}"));
}
