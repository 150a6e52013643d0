//! Keys move between shards, in interleavings that random faults seldom produce.

mod recalls;
mod repeats;

use std::collections::BTreeSet;
use std::time::Duration;

use marline::command::layout::POSITIONS;
use marline::disk::header::{BUNDLES_FORMAT, MOVES_FORMAT};
use marline::testing::buggify::{self, Size};
use marline::topology::map::META;

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 200;

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|it| format!("c:{it}"))
}

/// Four nodes with the keys `c:N` in `main`, and two further shards. A move takes some twenty steps.
fn cluster(sync: &'static str) -> World {
    buggify::set(Size::StepKeys, Some(10));
    let mut world = World::bootstrapped(Plan {
        nodes: 4,
        shards: 1,
        sync,
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    });
    let pairs: String = keys().map(|key| format!(" {key} 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    run_move(&mut world, 1, "RESHARD 3");
    world.run_for(3 * SECOND);
    world
}

fn run_move(world: &mut World, node: usize, words: &str) {
    assert_eq!(world.request(node, &format!("CLUSTER {words}")), "OK");
    moves::finish(world);
}

fn begin_half(world: &mut World, words: &str) {
    assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
    world.run_until("half has moved", |it| {
        it.layout().unwrap().boundary.left < POSITIONS / 2
    });
}

fn send(world: &mut World, node: usize, text: &str) -> Client {
    let client = world.connect(node);
    world.send(client, text);
    client
}

fn reply(world: &mut World, client: Client) -> String {
    world.wait_for_line(client, 15 * SECOND).unwrap_or_default()
}

/// Sends an attempt of a request as a balancer does, on a connection with this guard.
fn attempt(world: &mut World, guard: &str, requests: &str) -> Client {
    let client = send(world, 1, &format!("REPL GUARD {guard}"));
    assert!(reply(world, client).starts_with("OK"));
    world.send(client, requests);
    client
}

fn once(world: &mut World, guard: &str, request: &str) -> String {
    let client = attempt(world, guard, &format!("REPL ONCE {request}"));
    reply(world, client)
}

/// Checks that every key exists once, in its owner.
fn check_keys(world: &mut World) {
    moves::finish(world);
    world.wait_until_replicas_are_equal();
    assert_eq!(world.request(1, "DBSIZE"), KEYS.to_string());
    assert_eq!(
        world.request(
            2,
            &format!("EXISTS {}", keys().collect::<Vec<_>>().join(" "))
        ),
        KEYS.to_string()
    );
    for node in world.members() {
        (0..3).for_each(|shard| moves::check_owners(world, node, shard));
    }
}

#[test]
fn a_move_continues_whichever_leader_is_lost_at_whichever_moment() {
    for (lost, moment) in (0..2).flat_map(|lost| (0..4).map(move |it| (lost, it))) {
        let mut world = cluster("always");
        world.set_round_trips(Duration::from_millis(40));
        begin_half(&mut world, "SPREAD c:");
        world.run_for(Duration::from_millis(30 * moment));
        let node = world.leader(lost).unwrap();
        let mut world = play_in(world, &format!("crash {node}\nsleep 3 s\nstart {node}"));
        check_keys(&mut world);
        assert!(keys().all(|key| world.shard_of(&key) != 0));
    }
}

#[test]
fn a_power_failure_without_syncs_loses_no_moved_key() {
    let mut world = cluster("never");
    for words in ["SPREAD c:", "RESHARD 2", "GATHER c:"] {
        begin_half(&mut world, words);
        world = play_in(world, "power off\nstart all\nall have leaders within 10 s");
        check_keys(&mut world);
    }
}

#[test]
fn the_ranges_count_all_keys_as_soon_as_a_move_has_ended() {
    let mut world = cluster("always");
    buggify::set(Size::StepKeys, None);
    world.set_round_trips(Duration::from_millis(40));
    let main = world.leader(0).unwrap();
    run_move(&mut world, main, "SPREAD c:");
    let ranges = world.request(main, "CLUSTER RANGES");
    assert!(ranges.contains(&format!("spread keys {KEYS} ")), "{ranges}");
}

#[test]
fn a_unit_that_was_sent_before_the_first_move_delays_no_other_client() {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    assert_eq!(world.request(1, "MSET c:0 1 stays 2"), "OK");
    let (main, meta) = (world.leader(0).unwrap(), world.leader(META).unwrap());
    let sender = (1..=3).find(|it| ![main, meta].contains(it)).unwrap();
    world.set_round_trips(Duration::from_millis(10));
    world.clog(sender, main, 5 * SECOND);
    let unit = send(
        &mut world,
        sender,
        r#"EVAL "return redis.call('DBSIZE')" 1 stays"#,
    );
    world.run_for(Duration::from_millis(20));
    let later = send(&mut world, sender, "INCR stays");
    assert_eq!(world.request(main, "CLUSTER SPREAD c:"), "OK");
    let mut world = play_in(
        world,
        &format!("pause {sender}\nsleep 5 s\nresume {sender}"),
    );
    assert_eq!(reply(&mut world, later), "3");
    assert_eq!(world.wait_for_line(unit, Duration::from_millis(1)), None);
    assert_eq!(reply(&mut world, unit), "2");
}

#[test]
fn a_move_rests_while_clients_write_unless_it_has_a_rate() {
    let [idle, busy, with_rate] = [(0, "0"), (2, "0"), (2, "1gb")].map(|(writes, rate)| {
        let mut world = cluster("always");
        for key in keys() {
            assert_eq!(
                world.request(1, &format!("SETRANGE {key} 19999 v")),
                "20000"
            );
        }
        assert_eq!(
            world.request(1, &format!("CONFIG SET move-rate {rate}")),
            "OK"
        );
        world.run_for(2 * SECOND);
        world.set_round_trips(Duration::from_millis(20));
        assert_eq!(world.request(1, "CLUSTER SPREAD c:"), "OK");
        let (writer, mut rounds) = (world.connect(1), 0);
        while !world.layout().unwrap().moves.is_empty() {
            (0..writes).for_each(|_| world.send(writer, "INCR stays"));
            world.run_for(Duration::from_millis(5));
            rounds += 1;
        }
        rounds
    });
    assert!(
        2 * busy > 3 * idle.max(with_rate),
        "{idle} {busy} {with_rate}"
    );
}

#[test]
fn a_move_also_rests_while_clients_write_to_spread_keys() {
    let [idle, busy] = [0, 2].map(|writes| {
        let mut world = cluster("always");
        for key in keys() {
            world.request(1, &format!("SETRANGE {key} 19999 v"));
        }
        run_move(&mut world, 1, "SPREAD d:");
        world.set_round_trips(Duration::from_millis(20));
        assert_eq!(world.request(1, "CLUSTER SPREAD c:"), "OK");
        let (writer, mut rounds) = (world.connect(1), 0);
        while !world.layout().unwrap().moves.is_empty() {
            (0..writes).for_each(|_| world.send(writer, "INCR d:stays"));
            world.run_for(Duration::from_millis(5));
            rounds += 1;
        }
        rounds
    });
    assert!(2 * busy > 3 * idle, "{idle} {busy}");
}

#[test]
fn a_random_key_is_found_at_once_between_the_steps_of_a_move() {
    let mut world = cluster("always");
    world.set_round_trips(Duration::from_millis(10));
    assert_eq!(world.request(1, "CLUSTER SPREAD c:"), "OK");
    while !world.layout().unwrap().moves.is_empty() {
        let client = send(&mut world, 2, "RANDOMKEY");
        let key = world.wait_for_line(client, SECOND);
        assert!(
            key.as_ref().is_some_and(|it| it.starts_with("c:")),
            "{key:?}"
        );
        world.close(client);
    }
}

/// Spread keys, 80 clients that have all sent the first request, and a second request that borrows another key.
fn long_queue_of_loans() -> (World, Vec<Client>, [String; 2]) {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c: FORCE");
    let lent: Vec<String> = keys().filter(|it| world.shard_of(it) != 0).collect();
    world.set_round_trips(Duration::from_millis(30));
    let requests = [0, 1].map(|it| format!("MSET in-main 1 {} 1", lent[it]));
    let queue = (0..80).map(|_| send(&mut world, 1, &requests[0])).collect();
    (world, queue, requests)
}

/// Lets each client that has its reply send the request again. Returns their number.
fn requeue(world: &mut World, queue: &[Client], request: &str) -> usize {
    let mut served = 0;
    for &client in queue {
        if let Some(reply) = world.line(client) {
            assert_eq!(reply, "OK");
            world.send(client, request);
            served += 1;
        }
    }
    served
}

fn check_prompt_reply(world: &mut World, request: &str, expected: &str) {
    let client = send(world, 2, request);
    let reply = world.wait_for_line(client, SECOND);
    assert_eq!(reply.as_deref(), Some(expected), "{request}");
    world.close(client);
}

#[test]
fn a_unit_on_all_keys_that_waits_for_a_long_queue_of_loans_delays_no_other_client() {
    let (mut world, queue, [busy, other]) = long_queue_of_loans();
    world.run_for(SECOND / 2);
    let counting = send(
        &mut world,
        3,
        "EVAL \"return redis.call('DBSIZE')\" 1 in-main",
    );
    let count = (0..100).find_map(|_| {
        check_prompt_reply(&mut world, &other, "OK");
        requeue(&mut world, &queue, &busy);
        world.line(counting)
    });
    assert_eq!(count, Some((KEYS + 1).to_string()));
}

#[test]
fn a_step_that_waits_for_a_long_queue_of_loans_delays_no_other_client() {
    let (mut world, queue, [busy, other]) = long_queue_of_loans();
    assert_eq!(world.request(1, "CLUSTER SPREAD d: FORCE"), "OK");
    let (start, mut served) = (world.net.now(), 0);
    while !world.layout().unwrap().moves.is_empty() {
        let elapsed = Duration::from_nanos(world.net.now() - start);
        assert!(elapsed < 300 * SECOND, "the queue starves the move");
        check_prompt_reply(&mut world, &other, "OK");
        check_prompt_reply(&mut world, "DBSIZE", &(KEYS + 1).to_string());
        served += requeue(&mut world, &queue, &busy);
    }
    assert!(served > 2 * queue.len(), "steps pass the queue: {served}");
}

#[test]
fn keys_move_after_a_link_was_closed_during_a_read_of_all_keys() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    world.set_round_trips(Duration::from_millis(40));
    let main = world.leader(0).unwrap();
    let other = main % 4 + 1;
    let client = send(&mut world, other, "DBSIZE");
    world.run_until("main asks the other shards", |it| {
        let pending = it.node(main).unwrap().pending_work();
        pending.contains(&("units that wait for keys", 1))
    });
    world.reset_connections(main, other);
    assert_eq!(reply(&mut world, client), KEYS.to_string());
    run_move(&mut world, 1, "GATHER c:");
    check_keys(&mut world);
}

#[test]
fn pipelined_reads_do_not_go_back_if_a_key_of_the_first_has_just_left_main() {
    let mut world = cluster("always");
    buggify::set(Size::StepKeys, None);
    let main = world.leader(0).unwrap();
    let (reader, writer) = (world.connect(main % 4 + 1), world.connect(main));
    world.run_for(SECOND);
    world.clog(main % 4 + 1, main, Duration::from_millis(700));
    world.send(reader, "MGET c:0 count\nGET count");
    run_move(&mut world, main, "SPREAD c:");
    assert_eq!(world.line(reader), None);
    for node in world.members() {
        world.steady_disk(node, Duration::from_millis(20));
    }
    for _ in 0..400 {
        world.send(writer, "INCR count");
        world.run_for(Duration::from_millis(3));
    }
    let count = |reply: String| reply.rsplit(' ').next().unwrap().parse::<u32>().unwrap();
    let [first, second] = [(); 2].map(|()| count(reply(&mut world, reader)));
    assert!(first < 400 && first <= second, "{first}, then {second}");
}

#[test]
fn outdated_reads_fail_together_if_the_new_shard_of_their_key_is_silent() {
    let mut world = cluster("always");
    buggify::set(Size::StepKeys, None);
    let main = world.leader(0).unwrap();
    let mut lenders = (1..3).map(|it| world.leader(it).unwrap());
    let lender = lenders.find(|&it| it != main).unwrap();
    let other = (1..).find(|it| ![main, lender].contains(it)).unwrap();
    let reader = world.connect(other);
    world.run_for(SECOND);
    world.clog(other, main, Duration::from_millis(700));
    let all = keys().collect::<Vec<_>>().join(" ");
    world.send(reader, &vec![format!("EXISTS {all}"); 5].join("\n"));
    run_move(&mut world, main, "SPREAD c:");
    assert_eq!(world.line(reader), None);
    world.pause_commands(lender, 60 * SECOND, true);
    assert!(reply(&mut world, reader).starts_with("-CLUSTERDOWN"));
    for _ in 1..5 {
        let error = world.wait_for_line(reader, SECOND);
        assert!(error.is_some_and(|it| it.starts_with("-CLUSTERDOWN")));
    }
}

#[test]
fn the_reverse_command_cancels_a_move() {
    let mut world = cluster("always");
    world.set_round_trips(Duration::from_millis(40));
    begin_half(&mut world, "SPREAD c:");
    assert_eq!(world.request(1, "CLUSTER GATHER c:"), "OK");
    assert_eq!(world.layout().unwrap().moves.len(), 1);
    check_keys(&mut world);
    assert!(keys().all(|key| world.shard_of(&key) == 0));
}

#[test]
fn a_repeated_request_gets_its_reply_after_its_key_has_moved() {
    let mut world = cluster("always");
    for (number, words) in (1..).zip(["SPREAD c:", "GATHER c:"]) {
        let (command, value) = (format!("9:{number} INCR c:0"), (number + 1).to_string());
        assert_eq!(once(&mut world, "8:1", &format!("1 {command}")), value);
        run_move(&mut world, 1, words);
        assert_eq!(once(&mut world, "8:2", &format!("2 {command}")), value);
        assert_eq!(world.request(1, "GET c:0"), value);
    }
}

#[test]
fn a_late_first_attempt_does_not_run_at_the_new_owner() {
    let mut world = cluster("always");
    // Before the move, and when the shards know each other.
    assert_eq!(once(&mut world, "8:2", "2 9:1 INCR c:0"), "2");
    run_move(&mut world, 1, "SPREAD c:");
    assert_eq!(once(&mut world, "8:1", "1 9:1 INCR c:0"), "2");
    assert_eq!(world.request(1, "CONFIG SET move-rate 1"), "OK");
    assert_eq!(world.request(1, "CLUSTER GATHER c:"), "OK");
    world.run_until("keys move", |it| {
        it.layout().unwrap().boundary.left < POSITIONS
    });
    let key = keys()
        .skip(1)
        .max_by_key(|key| world.layout().unwrap().position(key.as_bytes()))
        .unwrap();
    assert_eq!(once(&mut world, "8:4", &format!("2 9:2 INCR {key}")), "2");
    assert_eq!(world.request(1, "CONFIG SET move-rate 0"), "OK");
    moves::finish(&mut world);
    let late = attempt(
        &mut world,
        "8:3",
        &format!("REPL ONCE 1 9:2 INCR {key}\nREPL ONCE 1 9:3 INCR {key}"),
    );
    assert!(reply(&mut world, late).contains("not executed"));
    world.run_for(SECOND);
    assert_eq!(world.request(1, &format!("MGET c:0 {key}")), "*2 2 2");
}

#[test]
fn a_repeated_request_does_not_follow_a_later_one_of_its_pipeline() {
    let mut world = cluster("always");
    assert_eq!(world.request(1, "ACL SETUSER default -set"), "OK");
    let first = attempt(&mut world, "8:1", "REPL ONCE 1 9:1 SET c:0 first");
    assert!(reply(&mut world, first).starts_with("-NOPERM"));
    assert_eq!(world.request(1, "ACL SETUSER default +set"), "OK");
    world.send(first, "REPL ONCE 1 9:2 SET c:0 second");
    assert_eq!(reply(&mut world, first), "OK");
    run_move(&mut world, 1, "SPREAD c:");
    assert!(once(&mut world, r#"8:2 "\x01\x02""#, "2 9:1 SET c:0 first").starts_with("-TRYAGAIN"));
    assert_eq!(world.request(1, "GET c:0"), "second");
}

#[test]
fn a_fence_holds_in_shards_that_are_added_later() {
    let mut world = cluster("always");
    assert_eq!(world.request(1, r#"REPL FENCE 8 "\x01\x01""#), "0");
    assert_eq!(once(&mut world, "8:2", "1 9:1 SET c:0 2"), "OK");
    run_move(&mut world, 1, "RESHARD 5");
    run_move(&mut world, 1, "SPREAD c:");
    let key = keys().find(|key| world.shard_of(key) == 4).unwrap();
    let late = attempt(&mut world, "8:1", &format!("SET {key} old"));
    assert!(reply(&mut world, late).contains("not executed"));
}

#[test]
fn pipelines_on_moving_keys_keep_their_order_and_scans_find_each_key_once() {
    let mut world = cluster("always");
    world.set_round_trips(Duration::from_millis(10));
    let (client, mut count) = (world.connect(4), 1);
    for words in ["SPREAD c: FORCE", "GATHER c:"] {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        let first = count;
        while !world.layout().unwrap().moves.is_empty() {
            keys()
                .take(10)
                .for_each(|key| world.send(client, &format!("INCR {key}")));
            world.run_for(Duration::from_millis(4));
            count += 1;
        }
        for value in (first + 1..=count).flat_map(|it| [it; 10]) {
            assert_eq!(reply(&mut world, client), value.to_string());
        }
    }
    assert_eq!(world.request(1, "CLUSTER SPREAD c: FORCE"), "OK");
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    while found.is_empty() || cursor != "0" {
        assert_eq!(world.request(2, "DBSIZE"), KEYS.to_string());
        let page = world.request(3, &format!("SCAN {cursor} COUNT 30"));
        page.split(' ').nth(1).unwrap().clone_into(&mut cursor);
        found.extend(page.split(' ').skip(3).map(str::to_owned));
    }
    assert_eq!(
        (found.len(), BTreeSet::from_iter(found)),
        (KEYS, keys().collect())
    );
}

#[test]
fn blocked_clients_follow_their_keys_and_watches_end() {
    let mut world = cluster("always");
    for (id, words) in (1..).zip(["SPREAD c: FORCE", "GATHER c:"]) {
        let waiting = [1, 2, 3, 4].map(|node| {
            ["BLPOP c:list 0", "XREAD BLOCK 0 STREAMS c:stream $"]
                .map(|it| send(&mut world, node, it))
        });
        world.run_for(SECOND);
        run_move(&mut world, 1, words);
        assert_eq!(
            world.request(1, &format!("XADD c:stream {id}-1 a b")),
            format!("{id}-1")
        );
        assert_eq!(world.request(1, "RPUSH c:list x x x x"), "4");
        for [popping, reading] in waiting {
            assert_eq!(reply(&mut world, popping), "*2 c:list x");
            assert!(reply(&mut world, reading).contains(&format!("{id}-1")));
        }
    }
    let watching = send(&mut world, 1, "WATCH c:0");
    assert_eq!(reply(&mut world, watching), "OK");
    run_move(&mut world, 1, "SPREAD c: FORCE");
    assert_eq!(world.request(1, "SET c:0 changed"), "OK");
    run_move(&mut world, 1, "GATHER c:");
    world.send(watching, "MULTI\nSET c:0 lost\nEXEC");
    world.run_for(SECOND);
    assert_eq!(world.request(1, "GET c:0"), "changed");
}

#[test]
fn an_element_returns_once_to_a_moved_list_if_its_referral_is_repeated() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    let main = world.leader(0).unwrap();
    let leader_of = |key: &str| world.leader(world.shard_of(key)).unwrap();
    let list = keys()
        .map(|it| it + ":list")
        .find(|it| leader_of(it) != main)
        .unwrap();
    let former = leader_of(&list);
    let node = world
        .nodes()
        .find(|it| ![main, former].contains(it))
        .unwrap();
    let waiting = send(&mut world, node, &format!("BLPOP {list} 0"));
    world.run_for(SECOND);
    world.set_round_trips(Duration::from_millis(40));
    send(&mut world, former, &format!("RPUSH {list} job"));
    world.close(waiting);
    // The withdrawal arrives after the push, and the element's way back is delayed until the list has moved.
    world.run_for(Duration::from_millis(30));
    world.clog(node, former, SECOND * 9 / 10);
    world.run_for(SECOND / 10);
    world.set_round_trips(Duration::from_millis(1));
    assert_eq!(world.request(former, &format!("LLEN {list}")), "0");
    run_move(&mut world, main, "GATHER c:");
    world.set_round_trips(Duration::from_millis(40));
    world.run_until("the element is referred", |it| {
        let aside = it.node(former).unwrap().loans.aside();
        aside.values().any(|it| it.progress.referral.is_some())
    });
    world.reset_connections(node, former);
    world.run_for(3 * SECOND);
    assert_eq!(
        world.request(main, &format!("LRANGE {list} 0 -1")),
        "*1 job"
    );
    assert_eq!(world.node(main).unwrap().loans.aside().len(), 0);
}

#[test]
fn mget_of_spread_keys_is_atomic_and_takes_no_lock_unless_they_change() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    let [x, y] = [1, 2].map(|shard| keys().find(|key| world.shard_of(key) == shard).unwrap());
    let loans = |world: &World| {
        world
            .nodes()
            .map(|it| world.node(it).unwrap().metrics.stats.loans.units)
            .sum::<u64>()
    };
    assert_eq!(
        (
            world.request(4, &format!("MGET {x} other {y} {x}")),
            loans(&world)
        ),
        ("*4 1 (nil) 1 1".to_owned(), 0)
    );
    let [near, far] = [1, 2].map(|it| world.leader(it).unwrap());
    let reader = world
        .nodes()
        .find(|it| ![near, far, world.leader(0).unwrap()].contains(it))
        .unwrap();
    world.delay_link(reader, far, SECOND / 10, 0);
    send(
        &mut world,
        near,
        &(2..200)
            .map(|it| format!("MSET {x} {it} {y} {it}\n"))
            .collect::<String>(),
    );
    let check = |values: String| {
        assert!(
            matches!(values.split(' ').collect::<Vec<_>>()[..], ["*2", one, other] if one == other),
            "{values}"
        );
    };
    for _ in 0..10 {
        check(world.request(reader, &format!("MGET {x} {y}")));
    }
    // A pipeline is committed at once. These writes go on while the read is between its two shards.
    let (writer, client) = (
        world.connect(near),
        send(&mut world, reader, &format!("MGET {x} {y}")),
    );
    for number in 200..240 {
        world.send(writer, &format!("MSET {x} {number} {y} {number}"));
        world.run_for(SECOND / 50);
    }
    check(reply(&mut world, client));
}

#[test]
fn the_format_rises_with_the_first_move() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    let formats = |world: &World| [1, 2, 3].map(|it| world.node(it).unwrap().engine.log.version());
    assert_eq!(formats(&world), [MOVES_FORMAT - 1; 3]);
    run_move(&mut world, 1, "RESHARD 3");
    assert_eq!(formats(&world), [BUNDLES_FORMAT; 3]);
}

/// The node's command line has `--shards 1`, and its identity gets the three shards of the cluster before its map.
#[test]
fn a_replaced_machine_of_a_grown_cluster_may_stop_before_it_has_written_the_map() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    world.wipe(2);
    world.steady_disk(2, Duration::from_millis(20));
    world.start(2);
    world.run_until("the node has a map", |it| {
        it.node(2).unwrap().cluster.place().is_some()
    });
    let text = "restart 2
         sleep 5 s
         rebalanced within 60 s";
    check_keys(&mut play_in(world, text));
}

#[test]
fn a_command_that_has_run_in_parts_does_not_run_again_after_the_first_move() {
    let mut world = World::bootstrapped(Plan {
        shards: 3,
        ..Plan::new(seed())
    });
    assert_eq!(world.request(1, "MSET a 1 c 1"), "OK");
    assert_eq!(once(&mut world, "8:1", "1 9:1 DEL a c"), "2");
    run_move(&mut world, 1, "GATHER c");
    assert_eq!(world.request(1, "MSET a 2 c 2"), "OK");
    let repeated = once(&mut world, "8:2", "2 9:1 DEL a c");
    assert!(repeated.starts_with("-UNKNOWN"), "{repeated}");
    assert_eq!(world.request(1, "MGET a c"), "*2 2 2");
}

#[test]
fn a_write_does_not_overtake_one_that_is_on_its_way_to_the_former_owner() {
    let mut world = cluster("always");
    buggify::set(Size::StepKeys, None);
    let leaders = [0, 1, 2].map(|shard| world.leader(shard).unwrap());
    let sender = world.nodes().find(|it| !leaders.contains(it)).unwrap();
    let client = send(&mut world, sender, "PING");
    assert_eq!(reply(&mut world, client), "PONG");
    world.clog(sender, leaders[0], SECOND);
    keys().for_each(|key| world.send(client, &format!("INCR {key}")));
    assert_eq!(world.request(leaders[0], "CLUSTER SPREAD c: FORCE"), "OK");
    world.run_for(SECOND * 7 / 10);
    assert!(world.layout().unwrap().moves.is_empty());
    keys().for_each(|key| world.send(client, &format!("INCR {key}")));
    for value in ["2", "3"] {
        keys().for_each(|_| assert_eq!(reply(&mut world, client), value));
    }
}
