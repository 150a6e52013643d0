//! Pipelines of units across shards share their loans and their rounds, and keep their order.
//!
//! The keys `c:N` are spread over the shards 1 and 2. Each message takes 20 ms.

mod reads;

use std::time::Duration;

use marline::loan::shared::KEY_BYTES_MAX;

use super::script::play_in;
use super::seed;
use super::world::connection::Format;
use super::world::plan::Plan;
use super::world::{Client, Entrance, World};
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(40);
const DEPTH: usize = 50;

/// A spread cluster, and some keys of each lender.
fn cluster(plan: Plan) -> (World, [Vec<String>; 2]) {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        resolution_ns: 1_000_000,
        ..plan
    });
    for words in ["RESHARD 3", "SPREAD c:"] {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        moves::finish(&mut world);
    }
    world.run_for(3 * SECOND);
    world.set_round_trips(ROUND_TRIP);
    let keys = [1, 2].map(|shard| {
        let all = (0..).map(|it| format!("c:{it}"));
        let own = all.filter(|key| world.shard_of(key) == shard);
        own.take(DEPTH).collect()
    });
    (world, keys)
}

fn spread() -> (World, [Vec<String>; 2]) {
    cluster(Plan::new(seed()))
}

/// The leader of `main`, and another node.
fn nodes(world: &World) -> [usize; 2] {
    let main = world.leader(0).unwrap();
    [main, main % 3 + 1]
}

fn send(world: &mut World, node: usize, text: &str) -> Client {
    let client = world.connect(node);
    world.send(client, text.trim_end());
    client
}

/// The replies to all lines of a pipeline, without those to the commands within transactions.
fn replies(world: &mut World, client: Client, text: &str) -> Vec<String> {
    let reply = |line| (line, world.wait_for_line(client, 25 * SECOND).unwrap());
    let all = text.lines().map(reply);
    let results = all.filter(|(line, reply)| *line != "MULTI" && reply != "QUEUED");
    results.map(|it| it.1).collect()
}

fn run(world: &mut World, node: usize, text: &str) -> Vec<String> {
    let client = send(world, node, text);
    replies(world, client, text)
}

/// The number of the locks that shard 1 has taken so far.
fn locks(world: &World) -> u64 {
    let leader = world.node(world.leader(1).unwrap()).unwrap();
    leader.engine.keyspace.ledger(1).latest().last_serial()
}

/// Sends a pipeline. Returns its replies, the locks that it has taken in shard 1, and its time in round trips.
fn measure(world: &mut World, client: Client, text: &str) -> (Vec<String>, u64, u64) {
    world.run_for(SECOND / 2);
    let (before, sent_at) = (locks(world), world.net.now());
    world.send(client, text.trim_end());
    let replies = replies(world, client, text);
    let trips = (world.net.now() - sent_at) / ROUND_TRIP.as_nanos() as u64;
    (replies, locks(world) - before, trips)
}

fn pipeline(unit: impl Fn(usize) -> String) -> String {
    (0..DEPTH).map(|at| unit(at) + "\n").collect()
}

fn increments(one: &str, other: &str) -> String {
    format!("MULTI\nINCR {one}\nINCR {other}\nEXEC")
}

fn counted(first: usize) -> Vec<String> {
    let numbers = first..first + DEPTH;
    numbers.map(|it| format!("*2 {it} {it}")).collect()
}

fn check_idle(world: World) {
    let world = play_in(world, "heal\nsleep 3 s\nreplicas are equal");
    for node in world.members() {
        let pending = world.node(node).unwrap().pending_work();
        for kind in ["locks and returns", "units that borrow", "atomic reads"] {
            assert!(pending.contains(&(kind, 0)), "{pending:?}");
        }
    }
}

#[test]
fn fifty_writes_across_shards_take_one_lock_on_a_leader_a_follower_and_the_balancer() {
    let (mut world, [x, y]) = spread();
    let balanced = balanced(&mut world);
    let [leader, follower] = nodes(&world).map(|it| world.connect(it));
    let script = "EVAL \"return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])\" 2";
    for client in [leader, follower, balanced] {
        for (text, expected) in [
            (pipeline(|at| format!("MSET {} 1 {} 2", x[at], y[at])), "OK"),
            (pipeline(|at| increments(&x[at], &y[at])), "*2 2 3"),
            (pipeline(|at| format!("{script} {} {}", x[at], y[at])), "7"),
            (pipeline(|at| format!("DEL {} {}", x[at], y[at])), "2"),
        ] {
            let (replies, locks, trips) = measure(&mut world, client, &text);
            assert_eq!(replies, [expected; DEPTH]);
            assert!(
                locks <= 2 && trips <= 8,
                "{locks} locks, {trips} round trips"
            );
        }
    }
    check_idle(world);
}

/// Every third transaction has both keys in one lender.
fn increments_by_chance([x, y]: &[Vec<String>; 2]) -> String {
    pipeline(|at| increments(&x[0], [&y[0], &x[1], &y[1]][at % 3]))
}

fn counted_by_chance() -> Vec<String> {
    Vec::from_iter((0..DEPTH).map(|at| format!("*2 {} {}", at + 1, at / 3 + 1)))
}

fn balanced(world: &mut World) -> Client {
    world.start_balancer();
    world.run_for(2 * SECOND);
    world.open(Entrance::Balancer, Format::Resp2)
}

#[test]
fn keys_that_share_a_shard_by_chance_do_not_end_a_pipeline_of_the_balancer() {
    let (mut world, keys) = spread();
    let client = balanced(&mut world);
    let (replies, locks, trips) = measure(&mut world, client, &increments_by_chance(&keys));
    assert_eq!(replies, counted_by_chance());
    assert!(
        locks <= 2 && trips <= 8,
        "{locks} locks, {trips} round trips"
    );
}

#[test]
fn the_balancer_repeats_such_a_pipeline_without_a_second_effect_or_an_error() {
    for (lost, step) in (1..=3).flat_map(|it| (0..4).map(move |step| (it, step))) {
        let (mut world, keys) = spread();
        // No move is recent.
        world.run_for(125 * SECOND * u32::from(step == 2));
        let (client, text) = (balanced(&mut world), increments_by_chance(&keys));
        world.send(client, text.trim_end());
        world.run_for(ROUND_TRIP * (step + 1));
        world.crash(lost);
        assert_eq!(replies(&mut world, client, &text), counted_by_chance());
        let read = format!("GET {}", keys[0][0]);
        assert_eq!(world.request(lost % 3 + 1, &read), "50");
    }
}

#[test]
fn units_on_the_same_keys_see_each_other_within_one_loan() {
    let (mut world, [x, y]) = spread();
    let client = world.connect(1);
    let text = pipeline(|_| increments(&x[0], &y[0]));
    let (replies, locks, _) = measure(&mut world, client, &text);
    assert_eq!((replies, locks), (counted(1), 1));
    assert_eq!(world.request(2, &format!("GET {}", y[0])), "50");
}

/// Lets fifty clients of a node send one unit each at the same time, and then calls `meanwhile`. Returns their sorted
/// replies, and the number of the locks that they have taken in shard 1.
fn crowd(
    world: &mut World,
    node: usize,
    unit: impl Fn(usize) -> String,
    meanwhile: impl FnOnce(&mut World),
) -> (Vec<String>, u64) {
    let before = locks(world);
    let clients: Vec<Client> = (0..DEPTH).map(|at| send(world, node, &unit(at))).collect();
    meanwhile(world);
    let all = clients.iter().enumerate();
    let mut all = Vec::from_iter(all.flat_map(|(at, &it)| replies(world, it, &unit(at))));
    all.sort_by_key(|it| (it.len(), it.clone()));
    (all, locks(world) - before)
}

#[test]
fn fifty_clients_that_wait_for_the_same_keys_share_a_few_loans() {
    let (mut world, [x, y]) = spread();
    let (replies, locks) = crowd(&mut world, 1, |_| increments(&x[0], &y[0]), |_| ());
    assert_eq!(replies, counted(1));
    assert!(locks <= 3, "{locks} locks");
    // Each also has a key of its own.
    let (replies, locks) = crowd(
        &mut world,
        1,
        |at| format!("MSET {} 1 {} 2", x[0], y[at]),
        |_| (),
    );
    assert_eq!(replies, ["OK"; DEPTH]);
    assert!(locks <= 3, "{locks} locks");
    assert_eq!(
        world.request(1, &format!("EXISTS {}", y.join(" "))),
        DEPTH.to_string()
    );
    check_idle(world);
}

#[test]
fn clients_whose_scripts_use_undeclared_keys_waste_one_shared_loan() {
    let (mut world, [x, y]) = spread();
    let script = "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])\" 2";
    let (replies, locks) = crowd(
        &mut world,
        1,
        |_| format!("{script} {} {} {}", x[0], y[0], y[1]),
        |_| (),
    );
    assert_eq!(
        replies,
        Vec::from_iter((1..=DEPTH).map(|it| it.to_string()))
    );
    assert!(locks <= DEPTH as u64 + 2, "{locks} locks");
    check_idle(world);
}

#[test]
fn each_client_of_a_shared_loan_has_one_effect_whichever_leader_is_lost_at_whichever_step() {
    for (lost, step) in [0, 1]
        .into_iter()
        .flat_map(|it| (2..7).map(move |step| (it, step)))
    {
        let (mut world, [x, y]) = spread();
        let leader = world.leader(lost).unwrap();
        let fault = |world: &mut World| {
            world.run_for(ROUND_TRIP * step);
            world.isolate(leader);
        };
        let (replies, _) = crowd(
            &mut world,
            leader % 3 + 1,
            |_| increments(&x[0], &y[0]),
            fault,
        );
        assert_eq!(replies, counted(1), "shard {lost} after {step} round trips");
        check_idle(world);
    }
}

#[test]
fn commands_and_errors_between_units_across_shards_keep_their_places_in_one_loan() {
    let (mut world, [x, y]) = spread();
    let (a, b, c) = (&x[0], &x[1], &y[0]);
    let steps = [
        (format!("MSET {a} 1 {c} 2"), "OK"),
        (format!("SET {a} 3 EX 100"), "OK"),
        ("INCR other".to_owned(), "1"),
        (format!("MGET {a} {c} other"), "*3 3 2 1"),
        (format!("RENAME {a} {b}"), "OK"),
        (format!("RENAME {a} {c}"), "-ERR no such key"),
        ("SELECT 1".to_owned(), "OK"),
        (format!("MSETNX {b} 4 {c} 5"), "1"),
        ("SELECT 0".to_owned(), "OK"),
        (format!("DEL {c}"), "1"),
        (format!("MSETNX {b} 6 {c} 7"), "0"),
        (format!("GET {b}"), "3"),
        (format!("EXISTS {a} {b} {c}"), "1"),
    ];
    let text: String = steps.iter().map(|it| format!("{}\n", it.0)).collect();
    let client = world.connect(2);
    let (replies, locks, _) = measure(&mut world, client, &text);
    assert_eq!(replies, steps.map(|it| it.1));
    assert_eq!(locks, 1);
    let read = run(
        &mut world,
        3,
        &format!("PERSIST {b}\nSELECT 1\nMGET {b} {c}"),
    );
    assert_eq!(read, ["1", "OK", "*2 4 5"]);
}

#[test]
fn a_command_in_its_own_shard_follows_an_earlier_unit_across_shards() {
    let (mut world, [x, y]) = spread();
    // A script that is not confined borrows nothing for the sake of its pipeline.
    let script = "EVAL \"return redis.call('INCR', ARGV[1])\" 1";
    let text = format!("MSET {} 5 {} 5\n{script} {0} {0}\n", x[0], y[0]).repeat(3);
    for node in 1..=3 {
        assert_eq!(run(&mut world, node, &text), ["OK", "6"].repeat(3));
    }
}

#[test]
fn commands_on_one_key_return_to_their_own_shards_after_a_unit_across_shards() {
    let (mut world, [x, y]) = spread();
    let text = format!("MSET {} 1 {} 1\n", x[0], y[0]) + &pipeline(|at| format!("SET {} 2", x[at]));
    assert_eq!(run(&mut world, 1, &text), ["OK"; DEPTH + 1]);
    let main = world.node(nodes(&world)[0]).unwrap();
    assert_eq!(main.metrics.stats.loans.units, 33);
}

#[test]
fn a_mix_of_commands_on_one_key_and_units_across_shards_takes_one_lock() {
    let (mut world, [x, y]) = spread();
    let script = "EVAL \"return redis.call('INCR', KEYS[1])\" 1";
    let unit = |at: usize| match (at % 5, &x[at / 5], &y[at / 5]) {
        (0, a, b) => (format!("MSET {a} 1 {b} 1"), "OK"),
        (1, a, _) => (format!("INCR {a}"), "2"),
        (2, a, _) => (format!("{script} {a}"), "3"),
        (3, a, _) => (format!("GET {a}"), "3"),
        (_, _, b) => (format!("MULTI\nINCR {b}\nEXPIRE {b} 99\nEXEC"), "*2 2 1"),
    };
    for node in nodes(&world) {
        let (client, text) = (world.connect(node), pipeline(|at| unit(at).0));
        let (replies, locks, trips) = measure(&mut world, client, &text);
        assert_eq!(replies, Vec::from_iter((0..DEPTH).map(|at| unit(at).1)));
        assert!(
            locks == 1 && trips <= 5,
            "{locks} locks, {trips} round trips"
        );
    }
    check_idle(world);
}

#[test]
fn a_key_that_several_clients_wait_for_is_not_borrowed_for_the_sake_of_a_pipeline() {
    let (mut world, [x, y]) = spread();
    let hot = &x[9];
    let texts = [0, 1, 2].map(|it| format!("MSET {} 1 {} 1\nINCR {hot}", x[it], y[it]));
    let borrowed = |world: &mut World| {
        let units = |it: &World| it.node(nodes(it)[0]).unwrap().metrics.stats.loans.units;
        let before = units(world);
        let clients = [0, 1, 2].map(|it| send(world, it + 1, &texts[it]));
        for (client, text) in clients.into_iter().zip(&texts) {
            replies(world, client, text);
        }
        units(world) - before
    };
    assert_eq!([(); 2].map(|()| borrowed(&mut world)), [6, 3]);
    world.run_for(11 * SECOND);
    assert_eq!(borrowed(&mut world), 6);
    assert_eq!(world.request(1, &format!("GET {hot}")), "9");
}

#[test]
fn each_unit_of_a_shared_loan_has_one_effect_whichever_leader_is_lost_at_whichever_step() {
    for (lost, step) in [0, 1]
        .into_iter()
        .flat_map(|it| (0..5).map(move |step| (it, step)))
    {
        let (mut world, [x, y]) = spread();
        let leader = world.leader(lost).unwrap();
        let text = pipeline(|_| increments(&x[0], &y[0]));
        let client = send(&mut world, leader % 3 + 1, &text);
        world.run_for(ROUND_TRIP * (step + 1));
        world.isolate(leader);
        assert_eq!(replies(&mut world, client, &text), counted(1));
        let read = format!("MGET {} {}", x[0], y[0]);
        assert_eq!(world.request(leader % 3 + 1, &read), "*2 50 50");
        check_idle(world);
    }
}

#[test]
fn pipelines_that_lock_keys_in_opposite_orders_all_end() {
    let (mut world, [x, y]) = spread();
    let texts = [0, 1, 2].map(|it| pipeline(|at| increments(&x[(at + it) % 3], &y[(at * it) % 3])));
    let clients = [0, 1, 2].map(|it| send(&mut world, it + 1, &texts[it]));
    for (client, text) in clients.into_iter().zip(&texts) {
        let replies = replies(&mut world, client, text);
        assert!(replies.iter().all(|it| it.starts_with("*2")), "{replies:?}");
    }
    let read = format!("MGET {} {} {}", x[0], x[1], x[2]);
    assert_eq!(world.request(1, &read), "*3 50 50 50");
    check_idle(world);
}

#[test]
fn units_with_a_large_or_an_undeclared_key_keep_their_places() {
    let (mut world, [x, y]) = spread();
    let (a, b, large, hidden) = (&x[0], &y[0], &x[1], &y[1]);
    let grow = format!("SETRANGE {large} {KEY_BYTES_MAX} x");
    assert_eq!(world.request(1, &grow), (KEY_BYTES_MAX + 1).to_string());
    let script = "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])\" 2";
    let text = [
        increments(a, b),
        format!("MULTI\nAPPEND {large} y\nINCR {b}\nEXEC"),
        format!("MSET {hidden} 10 {a} 10"),
        format!("{script} {a} {b} {hidden}"),
        increments(a, hidden),
    ];
    let appended = format!("*2 {} 2", KEY_BYTES_MAX + 2);
    assert_eq!(
        run(&mut world, 2, &text.join("\n")),
        ["*2 1 1", &appended, "OK", "11", "*2 12 12"]
    );
    check_idle(world);
}

#[test]
fn a_shared_loan_ends_after_a_unit_that_leaves_a_large_image() {
    let (mut world, [x, y]) = spread();
    let grow = |at: usize| {
        format!(
            "MULTI\nSETRANGE {} {KEY_BYTES_MAX} x\nDEL {}\nEXEC\n",
            x[at], y[at]
        )
    };
    let (client, text) = (world.connect(1), (0..3).map(grow).collect::<String>());
    let (replies, locks, _) = measure(&mut world, client, &text);
    assert_eq!(replies, vec![format!("*2 {} 0", KEY_BYTES_MAX + 1); 3]);
    assert_eq!(locks, 3);
}

#[test]
fn a_blocked_client_is_served_between_two_units_of_a_pipeline() {
    let (mut world, [x, y]) = spread();
    let (queue, other) = (&x[0], &y[0]);
    let worker = send(&mut world, 1, &format!("BLPOP {queue} 0"));
    world.run_for(SECOND);
    let text = format!(
        "MULTI\nRPUSH {queue} job\nINCR {other}\nEXEC\nMULTI\nLPOP {queue}\nINCR {other}\nEXEC"
    );
    assert_eq!(run(&mut world, 2, &text), ["*2 1 1", "*2 (nil) 2"]);
    let served = world.wait_for_line(worker, SECOND);
    assert_eq!(served, Some(format!("*2 {queue} job")));
}

#[test]
fn a_blocked_client_gets_the_element_of_a_detour_before_a_later_command() {
    let (mut world, [x, y]) = spread();
    let queue = &x[1];
    for node in 1..=3 {
        let worker = send(&mut world, 1, &format!("BLPOP {queue} 0"));
        world.run_for(SECOND);
        let text = format!("MSET {} 1 {} 1\nRPUSH {queue} job", x[0], y[0]);
        assert_eq!(run(&mut world, node, &text), ["OK", "1"]);
        let leader = world.leader(1).unwrap();
        assert_eq!(world.request(leader, &format!("LPOP {queue}")), "(nil)");
        let served = world.wait_for_line(worker, SECOND);
        assert_eq!(served, Some(format!("*2 {queue} job")));
    }
}

#[test]
fn commands_on_a_large_key_stop_taking_detours() {
    let (mut world, [x, y]) = spread();
    let grow = format!("SETRANGE {} {KEY_BYTES_MAX} x", x[1]);
    world.request(1, &grow);
    let appends = format!("APPEND {} y\n", x[1]).repeat(20);
    let (client, text) = (
        world.connect(2),
        format!("MSET {} 1 {} 1\n{appends}", x[0], y[0]),
    );
    measure(&mut world, client, &text);
    let (replies, locks, _) = measure(&mut world, client, &text);
    assert_eq!(
        (&replies[20], locks),
        (&(KEY_BYTES_MAX + 41).to_string(), 1)
    );
}

#[test]
fn reads_across_shards_that_alternate_with_writes_share_loans() {
    let (mut world, [x, y]) = spread();
    let unit = |at: usize| match (at % 2, at / 2) {
        (0, 0) => (
            format!("MGET {} {}", x[0], y[0]),
            "*2 (nil) (nil)".to_owned(),
        ),
        (0, n) => (format!("MGET {} {}", x[n], y[n]), format!("*2 {n} (nil)")),
        (_, n) => (format!("SET {} {}", x[n + 1], n + 1), "OK".to_owned()),
    };
    let client = world.connect(2);
    let (replies, locks, trips) = measure(&mut world, client, &pipeline(|at| unit(at).0));
    assert_eq!(replies, Vec::from_iter((0..DEPTH).map(|at| unit(at).1)));
    assert!(
        locks == 1 && trips <= 12,
        "{locks} locks, {trips} round trips"
    );
    let (_, locks, _) = measure(&mut world, client, &format!("{}\n{}", unit(1).0, unit(2).0));
    assert_eq!(locks, 0);
}

#[test]
fn units_that_wait_behind_a_failed_one_do_not_wait_for_the_same_lender_again() {
    let (mut world, [x, y]) = spread();
    let [main, one, other] = [0, 1, 2].map(|it| world.leader(it).unwrap());
    let (paused, x, y) = match other == main {
        true => (one, y, x),
        false => (other, x, y),
    };
    world.pause_commands(paused, 60 * SECOND, false);
    let (healthy, sent_at) = (increments(&x[0], "other"), world.net.now());
    let text = format!("{healthy}\nSET {} 1\nMSET {} 1 {} 1\n", y[0], x[1], y[1]).repeat(5);
    for (at, replies) in run(&mut world, main, &text).chunks(3).enumerate() {
        assert_eq!(replies[0], format!("*2 {0} {0}", at + 1));
        assert!(
            replies[1..].iter().all(|it| it.starts_with("-CLUSTERDOWN")),
            "{replies:?}"
        );
    }
    assert!(world.net.now() - sent_at < 14_000_000_000);
}

#[test]
fn a_detour_needs_no_memory_on_the_leader_of_main() {
    let (mut world, [x, y]) = cluster(Plan {
        nodes: 6,
        ..Plan::new(seed())
    });
    world.wait_until_balanced(60 * SECOND);
    let main = world.leader(0).unwrap();
    let lacks_main = |shard| !world.nodes_with_replica(shard).contains(&main);
    let key = if lacks_main(1) { &x[1] } else { &y[1] };
    assert!(lacks_main(world.shard_of(key)));
    let entrance = world.leader(world.shard_of(key)).unwrap();
    world.set_maxmemory(main, 1);
    world.run_for(3 * SECOND);
    let text = format!("DEL {} {}\nSET {key} 1\nSET other 1", x[0], y[0]);
    let replies = run(&mut world, entrance, &text);
    assert_eq!(replies[..2], ["0", "OK"]);
    assert!(replies[2].starts_with("-OOM"), "{replies:?}");
}

#[test]
fn a_lender_that_grants_nothing_fails_only_the_units_that_need_it() {
    let (mut world, [x, y]) = spread();
    let [main, one, other] = [0, 1, 2].map(|it| world.leader(it).unwrap());
    assert_ne!(one, other);
    let (paused, x, y) = if other == main {
        (one, y, x)
    } else {
        (other, x, y)
    };
    world.pause_commands(paused, 15 * SECOND, false);
    let (healthy, sent_at) = (increments(&x[0], "other"), world.net.now());
    let text = format!(
        "{healthy}\n{healthy}\nMSET {} 7 {} 7\n{healthy}",
        x[0], y[0]
    );
    let replies = run(&mut world, main, &text);
    assert!(replies[2].starts_with("-CLUSTERDOWN"), "{replies:?}");
    assert_eq!(
        [0, 1, 3].map(|it| &replies[it]),
        ["*2 1 1", "*2 2 2", "*2 3 3"]
    );
    assert!(world.net.now() - sent_at < 14_000_000_000);
}

#[test]
fn a_pipeline_keeps_its_order_while_its_keys_move() {
    let (mut world, [x, y]) = spread();
    let text = pipeline(|_| increments(&x[0], &y[0]));
    let (client, mut first) = (world.connect(2), 1);
    for words in ["GATHER c:", "SPREAD c: FORCE"] {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        for _ in 0..6 {
            world.send(client, text.trim_end());
            assert_eq!(replies(&mut world, client, &text), counted(first));
            first += DEPTH;
        }
        moves::finish(&mut world);
    }
    check_idle(world);
}
