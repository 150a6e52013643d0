//! A long pipeline arrives in a shard that its keys have just left. It needs a few commits, not some for each unit.

use std::time::Duration;

use super::{SECOND, cluster, keys, reply, run_move, send};
use crate::sim::world::{Client, World};

const UNITS: usize = 200;
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// A cluster with spread keys, a node that leads neither `main` nor shard 1, and the keys of that shard.
fn spread(has_one_owner: bool) -> (World, usize, Vec<String>) {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    if has_one_owner {
        run_move(&mut world, 1, "RESHARD 2");
    }
    let leaders = [0, 1].map(|shard| world.leader(shard).unwrap());
    let node = world.nodes().find(|it| !leaders.contains(it)).unwrap();
    let keys = keys().filter(|it| world.shard_of(it) == 1).collect();
    (world, node, keys)
}

/// Sends a pipeline that reaches shard 1 only after a move.
fn send_late(world: &mut World, (node, client): (usize, Client), lines: &[String], words: &str) {
    let [main, former] = [0, 1].map(|shard| world.leader(shard).unwrap());
    world.set_round_trips(Duration::from_millis(1));
    world.clog(node, former, SECOND * 9 / 10);
    world.send(client, &lines.join("\n"));
    world.run_for(SECOND / 20);
    run_move(world, main, words);
    assert_eq!(world.line(client), None, "the move was too slow");
    world.set_round_trips(ROUND_TRIP);
}

/// Checks the replies, and that they take at most so many round trips after the delay.
fn check(world: &mut World, client: Client, expected: &[String], round_trips: u32) {
    let start = world.net.now();
    for (at, it) in expected.iter().enumerate() {
        assert_eq!(reply(world, client), *it, "reply {at}");
    }
    let time = Duration::from_nanos(world.net.now() - start);
    assert!(time < SECOND + round_trips * ROUND_TRIP, "{time:?}");
}

fn recalled(world: &World, node: usize) -> usize {
    world.node(node).unwrap().metrics.stats.loans.recalled as usize
}

#[test]
fn a_pipeline_on_one_moved_key_takes_a_few_round_trips() {
    let (mut world, node, keys) = spread(false);
    let (key, mut lines, mut expected) = (&keys[0], Vec::new(), Vec::new());
    for value in 2..UNITS {
        let script = format!(r#"EVAL "return redis.call('INCR', KEYS[1])" 1 {key}"#);
        lines.push([format!("INCR {key}"), script][value % 2].clone());
        expected.push(value.to_string());
    }
    let client = world.connect(node);
    send_late(&mut world, (node, client), &lines, "GATHER c:");
    check(&mut world, client, &expected, 25);
    assert!(recalled(&world, node) > UNITS / 2);
}

#[test]
fn recalled_reads_keep_their_places_between_the_writes() {
    let (mut world, node, keys) = spread(false);
    let (mut lines, mut expected) = (Vec::new(), Vec::new());
    // The first read lets the node expect short replies.
    let client = send(&mut world, node, &format!("GET {}", keys[0]));
    assert_eq!(reply(&mut world, client), "1");
    for (value, key) in (2..6).flat_map(|it| keys[..20].iter().map(move |key| (it, key))) {
        lines.extend([format!("INCR {key}"), format!("GET {key}")]);
        expected.extend([value.to_string(), value.to_string()]);
    }
    send_late(&mut world, (node, client), &lines, "GATHER c:");
    let main = world.leader(0).unwrap();
    world.run_until("the recalled units leave", |it| {
        recalled(it, node) > 0 && !it.node(node).unwrap().loans.has_deferred()
    });
    // They are executed, and then repeated.
    world.clog(main, node, SECOND / 2);
    world.run_for(SECOND / 4);
    world.reset_connections(node, main);
    check(&mut world, client, &expected, 25);
}

#[test]
fn recalled_units_of_several_shards_keep_the_order_of_each_key() {
    let (mut world, node, keys) = spread(true);
    let (mut lines, mut expected) = (Vec::new(), Vec::new());
    // Units on several keys, which have no common shard afterwards, follow and precede those on one key.
    let all = keys[..20].join(" ");
    for value in 2..6 {
        lines.extend(keys[..20].iter().map(|key| format!("INCR {key}")));
        expected.extend(vec![(value * 10 - 18).to_string(); 20]);
        let script = "for _, key in ipairs(KEYS) do redis.call('INCRBY', key, 9) end return 0";
        lines.push(format!(r#"EVAL "{script}" 20 {all}"#));
        expected.push("0".into());
    }
    let client = world.connect(node);
    send_late(&mut world, (node, client), &lines, "RESHARD 3");
    assert!(keys[..20].iter().any(|it| world.shard_of(it) != 1));
    check(&mut world, client, &expected, 80);
    assert!(recalled(&world, node) > 0);
}

#[test]
fn units_that_would_return_to_their_shard_are_not_recalled() {
    let (mut world, node, keys) = spread(true);
    let lines = vec![format!("MSETNX {} 1", keys[..20].join(" 1 ")); 10];
    let client = world.connect(node);
    send_late(&mut world, (node, client), &lines, "RESHARD 3");
    check(&mut world, client, &vec!["0".into(); 10], 80);
    assert_eq!(recalled(&world, node), 0);
}

#[test]
fn the_shards_are_asked_about_all_earlier_requests_of_a_balancer_at_once() {
    let (mut world, node, keys) = spread(false);
    let (key, main) = (&keys[0], world.leader(0).unwrap());
    // A later request of the balancer has run, so the move marks all earlier numbers.
    let other = send(
        &mut world,
        main,
        &format!("REPL GUARD 8:1\nREPL ONCE 1 9:999 INCR {key}"),
    );
    assert!(reply(&mut world, other).starts_with("OK"));
    assert_eq!(reply(&mut world, other), "2");
    let client = send(&mut world, node, "REPL GUARD 8:2");
    assert!(reply(&mut world, client).starts_with("OK"));
    let lines: Vec<_> = (1..=UNITS)
        .map(|it| format!("REPL ONCE 1 9:{it} INCR {key}"))
        .collect();
    let expected: Vec<_> = (1..=UNITS).map(|it| (it + 2).to_string()).collect();
    send_late(&mut world, (node, client), &lines, "GATHER c:");
    check(&mut world, client, &expected, 40);
}

#[test]
fn a_pipeline_runs_once_if_its_link_is_lost_during_the_referrals() {
    let (mut world, node, keys) = spread(false);
    let ([main, former], key) = ([0, 1].map(|shard| world.leader(shard).unwrap()), &keys[0]);
    let client = world.connect(node);
    world.set_round_trips(Duration::from_millis(1));
    world.clog(node, former, SECOND * 9 / 10);
    world.send(client, &vec![format!("INCR {key}"); 20].join("\n"));
    world.run_for(SECOND / 20);
    run_move(&mut world, main, "GATHER c:");
    // The shard refers the first units, and their replies are lost.
    world.clog(former, node, 2 * SECOND);
    world.run_for(SECOND * 3 / 2);
    world.reset_connections(node, former);
    world.set_round_trips(ROUND_TRIP);
    let expected: Vec<_> = (2..22).map(|it| it.to_string()).collect();
    check(&mut world, client, &expected, 200);
    assert_eq!(world.request(main, &format!("GET {key}")), "21");
}
