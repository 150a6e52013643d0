//! Tags move whole, and large tags and keys in pieces.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use marline::command::layout::POSITIONS;
use marline::command::layout::bundle::Stage;
use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::World;
use super::world::plan::Plan;
use crate::sim::moves::{self, bundles};

const SECOND: Duration = Duration::from_secs(1);
/// A tag that moves, and one that stays in `main` and gets the same commands.
const TWINS: [&str; 2] = ["{c:q}", "{stays}"];

/// Four nodes and two shards besides `main`. A bundle is large from 21 keys or 100 bytes on.
fn cluster() -> World {
    buggify::set(Size::StepKeys, Some(10));
    buggify::set(Size::MovedKey, Some(100));
    let mut world = World::bootstrapped(Plan {
        nodes: 4,
        shards: 1,
        snapshot_interval: Some(SECOND / 4),
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    });
    request_move(&mut world, "RESHARD 3");
    moves::finish(&mut world);
    world.run_for(3 * SECOND);
    world
}

fn request_move(world: &mut World, words: &str) {
    assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
}

fn is_moving(world: &World) -> bool {
    !world.layout().unwrap().moves.is_empty()
}

fn stage(world: &World) -> Option<Stage> {
    Some(world.layout()?.copying()?.stage)
}

fn check_invariants(world: &World) {
    bundles::check_steps(world);
    for (node, shard) in world
        .nodes()
        .flat_map(|it| (0..3).map(move |shard| (it, shard)))
    {
        // A node that starts has only its first shard.
        if world
            .node(node)
            .is_some_and(|it| shard < it.engine.keyspace.count())
        {
            moves::check_owners(world, node, shard);
            bundles::check_tags(world, node, shard);
        }
    }
}

/// Runs until the condition holds, and checks the invariants on the way.
fn run_checked(world: &mut World, what: &str, condition: impl Fn(&World) -> bool) {
    let holds = world.run_within(60 * SECOND, |it| {
        check_invariants(it);
        condition(it)
    });
    assert!(holds, "{what}: {:?}", world.layout());
}

/// Ends the moves, and checks that no replica has kept a copy.
fn finish(world: &mut World) {
    run_checked(world, "the moves end", |it| {
        it.has_leaders() && !is_moving(it)
    });
    world.wait_until_replicas_are_equal();
    for (node, shard) in world
        .nodes()
        .flat_map(|it| (0..3).map(move |shard| (it, shard)))
    {
        let store = world
            .node(node)
            .unwrap()
            .engine
            .keyspace
            .shard(shard)
            .store();
        assert_eq!(
            (store.hidden_keys(), store.ledger().latest().marking()),
            (0, None)
        );
    }
}

fn loans(world: &World) -> u64 {
    let nodes = world.nodes().filter_map(|it| world.node(it));
    nodes.map(|it| it.metrics.stats.loans.units).sum()
}

/// Sends a command to both twins, with their tags in place of `@`, and compares the replies.
fn to_twins(world: &mut World, command: &str) {
    let [moving, staying] = TWINS.map(|tag| {
        world
            .request(1, &command.replace('@', tag))
            .replace(tag, "@")
    });
    assert_eq!(moving, staying, "{command}");
    assert!(
        !moving.starts_with("-CLUSTERDOWN") && !moving.starts_with("-UNKNOWN"),
        "{moving}"
    );
}

/// Gives the twins a large value of each type, a long element, and so many further keys.
fn fill_twins(world: &mut World, keys: usize) {
    let numbered = |count: usize, text: &str| -> String {
        (1..=count)
            .map(|it| text.replace('#', &format!("{it:03}")))
            .collect()
    };
    for command in [
        format!("RPUSH @list{} {}", numbered(300, " element#"), "long".repeat(1_000)),
        format!("ZADD @scores{}", numbered(200, " # member#")),
        format!("SADD @set{}", numbered(200, " member#")),
        format!("HSET @hash{}", numbered(200, " field# #")),
        "HPEXPIREAT @hash 9000000000000 FIELDS 2 field001 field150".to_owned(),
        format!("SET @text {} PXAT 9000000000000", numbered(900, "#")),
        "EVAL \"for i = 1, 60 do redis.call('XADD', KEYS[1], i .. '-1', 'field', i) end\" 1 @stream".to_owned(),
        "XGROUP CREATE @stream group 0".to_owned(),
        "XREADGROUP GROUP group worker COUNT 5 STREAMS @stream >".to_owned(),
        "COPY @scores @scores DB 3".to_owned(),
        format!("MSET @n 0{}", numbered(keys, " @key# #")),
    ] {
        let replies = TWINS.map(|tag| world.request(1, &command.replace('@', tag)));
        assert!(!replies[0].starts_with('-'), "{command}: {}", replies[0]);
    }
}

fn random_write(rng: &mut Rng) -> String {
    let number = rng.u8(1..50);
    let commands = [
        "RPUSH @list more#",
        "LMOVE @list @active LEFT RIGHT",
        "ZINCRBY @scores 7 member0#",
        "ZPOPMIN @scores",
        "SREM @set member0#",
        "HINCRBY @hash field1# 1",
        "APPEND @text #",
        "XADD @stream 100-* field #",
        "XACK @stream group #-1",
        "INCR @n",
        "SET @key0# changed",
        "DEL @key0#",
        "COPY @key0# @copy# REPLACE",
        "MOVE @key0# 3",
        "EVAL \"redis.call('RENAME', KEYS[1], KEYS[2]) redis.call('RENAME', KEYS[2], KEYS[1])\" 2 @n @other",
    ];
    rng.choice(commands)
        .unwrap()
        .replace('#', &format!("{number:02}"))
}

fn compare_twins(world: &mut World) {
    for db in [3, 0] {
        assert_eq!(world.request(1, &format!("SELECT {db}")), "OK");
        let [moving, staying] = TWINS.map(|tag| -> BTreeSet<String> {
            let keys = world.request(1, &format!("KEYS {tag}*"));
            keys.split(' ').map(|it| it.replace(tag, "@")).collect()
        });
        assert_eq!(moving, staying);
        for key in moving.iter().filter(|it| it.starts_with('@')) {
            let command = match key.as_str() {
                // Its consumers have times.
                "@stream" => "XRANGE @stream - +".to_owned(),
                _ => format!("DUMP {key}"),
            };
            to_twins(world, &command);
            to_twins(world, &format!("PEXPIRETIME {key}"));
        }
    }
    to_twins(world, "XPENDING @stream group");
}

fn scanned(world: &mut World) -> Vec<String> {
    let (mut cursor, mut found) = (None::<String>, Vec::new());
    while cursor.as_deref() != Some("0") {
        let page = world.request(
            3,
            &format!("SCAN {} COUNT 60", cursor.as_deref().unwrap_or("0")),
        );
        cursor = page.split(' ').nth(1).map(str::to_owned);
        found.extend(page.split(' ').skip(3).map(str::to_owned));
    }
    found.sort();
    found
}

#[test]
fn the_keys_of_a_tag_have_one_owner_and_need_no_loan_in_moves_and_reversals() {
    let mut world = cluster();
    // More than one window of a listing has.
    for tag in 0..130 {
        let command = format!("MSET {{c:{tag}}}a 1 x{{c:{tag}}} 1 {{c:{tag}}}b 1 c:{tag} 1");
        assert_eq!(world.request(1, &command), "OK");
    }
    let (all, mut rng) = (scanned(&mut world), Rng::with_seed(seed()));
    for words in [
        "SPREAD c: FORCE",
        "RESHARD 2",
        "RESHARD 3",
        "GATHER c:",
        "SPREAD c: FORCE",
        "GATHER c:",
    ] {
        request_move(&mut world, words);
        let has_half = |it: &World| it.layout().unwrap().boundary.left < POSITIONS / 2;
        run_checked(&mut world, "half has moved", has_half);
        if words == "RESHARD 2" || rng.bool() && words.starts_with("SPREAD") {
            continue;
        }
        assert_eq!(scanned(&mut world), all);
        finish(&mut world);
    }
    assert_eq!((scanned(&mut world), all.len()), (all.clone(), 520));
    let (mut requests, before) = (0, loans(&world));
    request_move(&mut world, "SPREAD c: FORCE");
    while is_moving(&world) {
        let tag = rng.u8(..130);
        // A key that is created after the listing moves with its tag.
        let command = match rng.bool() {
            true => format!("COPY {{c:{tag}}}a {{c:{tag}}}new{requests}"),
            false => format!("INCR {{c:{tag}}}new{requests}"),
        };
        assert_eq!(world.request(2, &command), "1");
        requests += 1;
    }
    finish(&mut world);
    assert_eq!(world.request(1, "DBSIZE"), (520 + requests).to_string());
    // Only a request that is on its way while its own tag moves is referred to `main`.
    assert!(
        10 * (loans(&world) - before) < requests,
        "{requests} requests"
    );
}

#[test]
fn a_large_tag_is_copied_while_it_changes_and_its_copy_is_invisible() {
    for keys in [5, 80] {
        let (mut world, mut rng) = (cluster(), Rng::with_seed(seed()));
        fill_twins(&mut world, keys);
        for words in ["SPREAD c: FORCE", "RESHARD 2", "RESHARD 3", "GATHER c:"] {
            let before = world.shard_of("c:q");
            request_move(&mut world, words);
            while is_moving(&world) {
                to_twins(&mut world, &random_write(&mut rng));
                let keys = world.request(2, "KEYS {stays}*").split(' ').count() - 1;
                assert_eq!(world.request(2, "DBSIZE"), (2 * keys).to_string());
                if rng.u8(..10) == 0 {
                    assert_eq!(scanned(&mut world).len(), 2 * keys);
                }
                check_invariants(&world);
            }
            finish(&mut world);
            assert!(words.starts_with("RESHARD") || world.shard_of("c:q") != before);
            compare_twins(&mut world);
        }
    }
}

#[test]
fn a_copy_survives_the_loss_of_any_of_its_nodes_at_any_stage() {
    let stages: [fn(Option<Stage>) -> bool; 2] = [
        |it| matches!(it, Some(Stage::Sending(_, 8_000..))),
        |it| matches!(it, Some(Stage::Purging(_, 1..))),
    ];
    let mut world = cluster();
    world.set_round_trips(Duration::from_millis(10));
    fill_twins(&mut world, 80);
    for (is_due, lost) in stages
        .into_iter()
        .flat_map(|it| (0..4).map(move |lost| (it, lost)))
    {
        let words = ["GATHER c:", "SPREAD c: FORCE"][usize::from(world.shard_of("c:q") == 0)];
        request_move(&mut world, words);
        run_checked(&mut world, "the stage", |it| is_due(stage(it)));
        let copying = world.layout().unwrap().copying().unwrap().clone();
        let [source, target] = [copying.source, copying.target].map(|it| world.leader(it).unwrap());
        let mut followers = world.nodes_with_replica(copying.target).into_iter();
        let follower = followers.find(|it| ![source, target].contains(it)).unwrap();
        let text = match lost {
            0 => format!("crash {source}\nsleep 3 s\nstart {source}"),
            1 => format!("crash {target}\nsleep 3 s\nstart {target}"),
            2 => format!("restart {follower}"),
            _ => "power off\nstart all".to_owned(),
        };
        world = play_in(world, &format!("{text}\nall have leaders within 10 s"));
        finish(&mut world);
        assert_eq!(world.shard_of("c:q"), copying.target);
        compare_twins(&mut world);
    }
}

#[test]
fn a_reversal_a_flush_or_an_exchange_discards_the_copy() {
    let mut world = cluster();
    for command in ["CLUSTER GATHER c:", "SWAPDB 0 3", "FLUSHDB", "FLUSHALL"] {
        assert_eq!(world.request(1, "FLUSHALL"), "OK");
        fill_twins(&mut world, 80);
        world.set_round_trips(Duration::from_millis(10));
        request_move(&mut world, "SPREAD c: FORCE");
        let is_due = |it: &World| matches!(stage(it), Some(Stage::Sending(_, 8_000..)));
        run_checked(&mut world, "pieces are sent", is_due);
        assert_eq!(world.request(1, command), "OK");
        finish(&mut world);
        compare_twins(&mut world);
        world.set_round_trips(Duration::from_millis(1));
        request_move(&mut world, "GATHER c:");
        finish(&mut world);
    }
}

#[test]
fn a_write_that_is_undone_does_not_reach_the_copy() {
    let mut world = cluster();
    fill_twins(&mut world, 5);
    assert_eq!(world.request(1, "SET d:foreign 1"), "OK");
    request_move(&mut world, "SPREAD d: FORCE");
    finish(&mut world);
    request_move(&mut world, "SPREAD c: FORCE");
    while is_moving(&world) {
        // The first run meets a key of another shard.
        let script = "redis.call('INCR', KEYS[1]) redis.call('GET', 'd:foreign')";
        to_twins(&mut world, &format!("EVAL \"{script}\" 1 @active"));
    }
    compare_twins(&mut world);
}

#[test]
fn a_key_that_is_kept_alive_during_its_copy_does_not_expire_in_the_target() {
    let mut world = cluster();
    assert_eq!(world.request(1, "SETRANGE c:text 9999 x"), "10000");
    assert_eq!(world.request(1, "CONFIG SET move-rate 1000"), "OK");
    world.run_for(2 * SECOND);
    assert_eq!(world.request(1, "PEXPIRE c:text 4000"), "1");
    request_move(&mut world, "SPREAD c: FORCE");
    run_checked(&mut world, "a piece", |it| {
        matches!(stage(it), Some(Stage::Sending(_, 1..)))
    });
    assert_eq!(world.request(1, "PERSIST c:text"), "1");
    finish(&mut world);
    assert_ne!(world.shard_of("c:text"), 0);
    assert_eq!(world.request(1, "GETRANGE c:text 9999 -1"), "x");
}

#[test]
fn a_tag_that_outruns_its_copy_stays_whole_and_is_reported_until_it_is_forced() {
    let mut world = cluster();
    request_move(&mut world, "SPREAD c:");
    finish(&mut world);
    fill_twins(&mut world, 80);
    assert_eq!(world.request(1, "SET c:other 1"), "OK");
    world.set_round_trips(Duration::from_millis(4));
    let (writer, mut sent) = (world.connect(1), 0);
    let script = "redis.call('SET', KEYS[2], ARGV[1]) return redis.call('INCR', KEYS[1])";
    let write = format!(
        "EVAL \"{script}\" 2 {{c:q}}count {{c:q}}log {}",
        "x".repeat(1_000)
    );
    for (words, has_moved) in [
        ("GATHER c:", false),
        ("GATHER c: FORCE", true),
        ("SPREAD c: FORCE", true),
    ] {
        let (before, mut pending) = (world.shard_of("c:q"), 0);
        request_move(&mut world, words);
        while is_moving(&world) || pending > 0 {
            if pending < 8 && is_moving(&world) {
                world.send(writer, &write);
                (sent, pending) = (sent + 1, pending + 1);
            }
            world.run_for(Duration::from_millis(1));
            while let Some(reply) = world.line(writer) {
                assert_eq!(reply, (sent - pending + 1).to_string());
                pending -= 1;
            }
        }
        finish(&mut world);
        world.run_for(3 * SECOND);
        assert_eq!(world.shard_of("c:q") != before, has_moved, "{words}");
        let (ranges, health) = (
            world.request(1, "CLUSTER RANGES"),
            world.request(2, "INFO NODES"),
        );
        assert_eq!(
            ranges.contains("c:q placement pinned"),
            !has_moved,
            "{ranges}"
        );
        assert_eq!(health.contains("kind=move"), !has_moved, "{health}");
        assert_eq!(world.request(1, "GET {c:q}count"), sent.to_string());
    }
    assert_eq!(world.request(1, "DEL {c:q}count {c:q}log"), "2");
    compare_twins(&mut world);
}

#[test]
fn a_tag_stays_if_a_node_lacks_the_memory_for_its_copy() {
    let mut world = cluster();
    buggify::set(Size::MovedKey, None);
    assert_eq!(world.request(1, "SETRANGE {c:q}text 9999999 x"), "10000000");
    assert_eq!(world.request(1, "MSET {c:q}n 1"), "OK");
    request_move(&mut world, "SPREAD c:");
    finish(&mut world);
    world.run_for(3 * SECOND);
    let source = world.shard_of("c:q");
    let both = |it: &usize| world.nodes_with_replica(0).contains(it);
    let node = world
        .nodes_with_replica(source)
        .into_iter()
        .find(both)
        .unwrap();
    let used = world.node(node).unwrap().used_bytes();
    world.set_maxmemory(node, used + 5_000_000);
    world.run_for(3 * SECOND);
    request_move(&mut world, "GATHER c:");
    finish(&mut world);
    assert_eq!(world.shard_of("{c:q}n"), source);
    let ranges = world.request(1, "CLUSTER RANGES");
    assert!(ranges.contains("lacks the memory"), "{ranges}");
    request_move(&mut world, "GATHER c:");
    world.run_for(3 * SECOND);
    let ranges = world.request(1, "CLUSTER RANGES");
    assert!(
        ranges.contains("c:q placement pinned keys 0 bytes 0 state paused"),
        "{ranges}"
    );
    world.set_maxmemory(node, 0);
    finish(&mut world);
    assert_eq!(world.shard_of("{c:q}n"), 0);
}

#[test]
fn each_key_and_field_that_expires_while_it_moves_is_reported_once() {
    for round_trip_ms in [4, 30] {
        let mut world = cluster();
        world.set_round_trips(Duration::from_millis(round_trip_ms));
        assert!(bundles::check_events(&mut world), "a leader has changed");
    }
}

#[test]
fn a_shard_that_does_not_grant_a_step_delays_the_clients_of_the_others_only_briefly() {
    let mut world = cluster();
    let pairs: String = (0..300).map(|it| format!(" c:{it} 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    request_move(&mut world, "SPREAD c: FORCE");
    finish(&mut world);
    world.wait_until_balanced(60 * SECOND);
    world.set_round_trips(Duration::from_millis(4));
    request_move(&mut world, "GATHER c:");
    let has_half = |it: &World| it.layout().unwrap().boundary.left < POSITIONS / 2;
    run_checked(&mut world, "half has moved", has_half);
    let [main, first, second] = [0, 1, 2].map(|it| world.leader(it).unwrap());
    let (slow, other, quick) = match first == main {
        true => (second, first, 1),
        false => (first, second, 2),
    };
    assert!(slow != main && slow != other, "{main} {first} {second}");
    // The next step has the grant of one shard, and waits for the other.
    world.clog(slow, main, SECOND * 9 / 10);
    world.run_for(SECOND / 25);
    let keys: Vec<String> = (0..300).map(|it| format!("c:{it}")).collect();
    let ledger = world.node(other).unwrap().engine.keyspace.ledger(quick);
    let locked = keys
        .iter()
        .find(|it| world.shard_of(it) == quick && ledger.is_locked(it.as_bytes()));
    let (request, begun) = (format!("GET {}", locked.unwrap()), world.net.now());
    assert_eq!(world.request(other, &request), "1");
    let waited = Duration::from_nanos(world.net.now() - begun);
    assert!(waited < SECOND / 4, "{waited:?}");
    finish(&mut world);
}

#[test]
fn a_small_tag_whose_key_is_created_and_removed_often_moves_in_one_step() {
    let mut world = cluster();
    let pairs: String = (0..100).map(|it| format!(" {{c:{it}}}n 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    assert_eq!(world.request(1, "CONFIG SET move-rate 10"), "OK");
    world.run_for(2 * SECOND);
    request_move(&mut world, "SPREAD c: FORCE");
    world.run_until("keys have moved", |it| {
        it.layout().unwrap().boundary.left < POSITIONS
    });
    world.run_for(SECOND);
    let tags = (0..100).map(|it| format!("{{c:{it}}}lock"));
    let lock = tags
        .max_by_key(|it| world.layout().unwrap().position(it.as_bytes()))
        .unwrap();
    for _ in 0..50 {
        assert_eq!(world.request(1, &format!("SET {lock} 1")), "OK");
        assert_eq!(world.request(1, &format!("DEL {lock}")), "1");
    }
    assert_eq!(
        (
            world.shard_of(&lock),
            world.request(1, "CONFIG SET move-rate 0")
        ),
        (0, "OK".to_owned())
    );
    run_checked(&mut world, "the move ends", |it| {
        assert_eq!(stage(it), None);
        !is_moving(it)
    });
}
