//! The replicas that WAIT and WAITAOF count have all earlier writes of the connection.

use std::time::Duration;

use super::super::script::play_in;
use super::super::seed;
use super::super::world::plan::Plan;
use super::super::world::{Client, World};
use crate::sim::moves;

const MS: Duration = Duration::from_millis(1);

fn plan(nodes: usize, shards: u16) -> Plan {
    Plan {
        nodes,
        shards,
        db: 0,
        ..Plan::new(seed())
    }
}

fn cluster(plan: Plan) -> World {
    let mut world = World::bootstrapped(plan);
    world.start_balancer();
    world.run_for(3_000 * MS);
    world
}

/// Sends each line after the reply to the one before it. Returns the last reply as soon as it has arrived.
fn call(world: &mut World, client: Client, lines: &str) -> String {
    let mut reply = None;
    for line in lines.lines() {
        world.send(client, line);
        reply = (0..50_000).find_map(|_| {
            world.run_for(MS / 4);
            world.line(client)
        });
        assert!(
            reply.as_ref().is_some_and(|it| !it.starts_with('-')),
            "{line}: {reply:?}"
        );
    }
    reply.unwrap().trim_matches([':', '+', '\r']).to_owned()
}

fn key_in(world: &World, shard: u16) -> String {
    let mut keys = (0..10_000).map(|it| format!("k{it}"));
    keys.find(|it| world.shard_of(it) == shard).unwrap()
}

/// Checks the reply of each node's own replica at one moment.
fn assert_everywhere(world: &mut World, readers: &[Client], read: &str, expected: &str) {
    readers.iter().for_each(|&it| world.send(it, read));
    for &reader in readers {
        assert_eq!(
            world.wait_for_line(reader, 1_000 * MS).unwrap(),
            expected,
            "{read}"
        );
    }
}

fn readers(world: &mut World) -> Vec<Client> {
    let connect = |node| {
        let reader = world.connect(node);
        call(world, reader, "READONLY");
        reader
    };
    (1..=3).map(connect).collect()
}

#[test]
fn the_counted_replicas_have_applied_writes_of_every_kind() {
    let mut world = cluster(plan(3, 3));
    let [main, a, b] = [0, 1, 2].map(|shard| key_in(&world, shard));
    let readers = readers(&mut world);
    let leader = world.leader(1).unwrap();
    let late = world
        .nodes()
        .find(|&it| it != leader && Some(it) != world.leader(0))
        .unwrap();
    world.nodes().for_each(|it| world.steady_disk(it, 5 * MS));
    world.steady_disk(late, 40 * MS);
    world.delay_link(leader, late, 60 * MS, 0);
    let script = format!("EVAL \"return redis.call('del', '{a}')\" 1");
    let cases = [
        (format!("SET {a} 1"), "1"),
        (format!("DEL {a}\nSET {main} 1"), "0"),
        (format!("MSET {a} 1 {b} 1"), "1"),
        (format!("{script} {main}"), "0"),
        (format!("MULTI\nSET {a} 1\nDEL {b}\nEXEC"), "1"),
        (format!("{script} {b}"), "0"),
        (format!("RPUSH {b} x\nBLMOVE {b} {a} LEFT LEFT 0"), "1"),
        (format!("BLPOP {b} {a} 0"), "0"),
        (
            format!("CLIENT ACK LEADER\nSET {a} 1\nCLIENT ACK QUORUM"),
            "1",
        ),
        ("FLUSHALL".to_owned(), "0"),
    ];
    for node in world.nodes() {
        let client = world.connect(node);
        for (lines, exists) in &cases {
            world.log(lines);
            assert_eq!(
                call(&mut world, client, &format!("{lines}\nWAIT 2 0")),
                "2",
                "{lines}"
            );
            assert_everywhere(&mut world, &readers, &format!("EXISTS {a}"), exists);
        }
    }
    let client = world.connect_to_balancer();
    for rounds in [70, 1, 1] {
        let lines = format!("INCR {main}\nINCR {a}\n").repeat(rounds);
        let value = call(&mut world, client, &lines);
        assert_eq!(
            call(&mut world, client, &format!("INCR {main}\nWAIT 2 0")),
            "2"
        );
        assert_everywhere(&mut world, &readers, &format!("GET {a}"), &value);
    }
}

#[test]
fn the_replicas_of_a_lender_count_only_after_the_return_of_its_keys() {
    let mut world = cluster(plan(3, 3));
    let [main, lent] = [0, 1].map(|shard| key_in(&world, shard));
    let [borrower, lender] = [0, 1].map(|shard| world.leader(shard).unwrap());
    let other = world
        .nodes()
        .find(|it| ![borrower, lender].contains(it))
        .unwrap();
    let readers = readers(&mut world);
    let client = world.connect(other);
    world.nodes().for_each(|it| world.steady_disk(it, 20 * MS));
    world.send(client, &format!("MSET {main} 1 {lent} 1"));
    world.run_for(10 * MS);
    // The lender has the request for its key, but gets the new value late.
    world.clog(borrower, lender, 500 * MS);
    assert_eq!(world.wait_for_line(client, 300 * MS).unwrap(), "OK");
    assert_ne!(call(&mut world, client, "WAIT 1 0"), "0");
    world.run_for(50 * MS);
    assert_everywhere(&mut world, &readers, &format!("GET {lent}"), "1");
}

#[test]
fn the_counted_replicas_have_the_writes_to_moving_keys() {
    let mut world = cluster(plan(3, 1));
    let readers = readers(&mut world);
    let client = world.connect(2);
    world.delay_link(1, 3, 20 * MS, 0);
    for words in ["RESHARD 3", "SPREAD k FORCE", "GATHER k"] {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        for _ in 0..30 {
            let value = call(&mut world, client, "INCR k");
            assert_eq!(call(&mut world, client, "WAIT 2 0"), "2");
            assert_everywhere(&mut world, &readers, "GET k", &value);
        }
        moves::finish(&mut world);
    }
}

#[test]
fn a_lost_replica_lowers_the_count_only_after_a_write_to_its_shard() {
    let mut world = cluster(plan(5, 5));
    let [whole, reduced] = [false, true].map(|has_replica| {
        let shard = (0..5).find(|&it| world.nodes_with_replica(it).contains(&5) == has_replica);
        key_in(&world, shard.unwrap())
    });
    world = play_in(world, "crash 5\nsleep 3 s");
    for node in 1..=4 {
        let client = world.connect(node);
        for (key, copies) in [(&whole, "2"), (&reduced, "1"), (&whole, "1")] {
            assert_eq!(
                call(&mut world, client, &format!("INCR {key}\nWAIT 2 200")),
                copies
            );
            assert_eq!(call(&mut world, client, "WAIT 0 0"), copies);
        }
    }
}

#[test]
fn waitaof_counts_followers_once_they_have_synced() {
    let mut world = cluster(Plan {
        sync: "never",
        ..plan(3, 1)
    });
    let leader = world.leader(0).unwrap();
    let client = world.connect(leader);
    assert_eq!(call(&mut world, client, "SET k 1\nWAIT 2 0"), "2");
    assert_eq!(call(&mut world, client, "WAITAOF 0 0 0"), "*2 0 0");
    world.stall_disk(leader % 3 + 1, 600 * MS);
    assert_eq!(call(&mut world, client, "WAITAOF 1 2 200"), "*2 1 1");
    assert_eq!(call(&mut world, client, "WAITAOF 1 2 0"), "*2 1 2");
}

#[test]
fn a_write_that_was_lost_with_its_leader_has_no_copies() {
    for is_balanced in [false, true] {
        let mut world = cluster(plan(3, 1));
        let leader = world.leader(0).unwrap();
        let client = match is_balanced {
            true => world.connect_to_balancer(),
            false => world.connect(leader),
        };
        assert_eq!(
            call(
                &mut world,
                client,
                "CLIENT ACK LEADER\nSET k kept\nWAIT 2 0"
            ),
            "2"
        );
        world = play_in(world, &format!("partition {leader} from rest"));
        assert_eq!(call(&mut world, client, "SET k lost"), "OK");
        world = play_in(world, "sleep 5 s\nheal\nsleep 5 s\nnode 1: GET k -> kept");
        for _ in 0..2 {
            assert_eq!(call(&mut world, client, "WAIT 2 500"), "0", "{is_balanced}");
        }
        assert_eq!(call(&mut world, client, "SET k again\nWAIT 2 0"), "2");
    }
}

#[test]
fn a_wait_continues_at_the_next_leader_and_ends_without_one() {
    let mut world = cluster(plan(3, 1));
    let leader = world.leader(0).unwrap();
    let node = leader % 3 + 1;
    let client = world.connect(node);
    call(&mut world, client, "SET k 1");
    world.crash(leader);
    assert_eq!(call(&mut world, client, "WAIT 1 0"), "1");
    world.crash(node % 3 + 1);
    assert_eq!(call(&mut world, client, "WAIT 1 100"), "0");
}

#[test]
fn a_write_that_is_lost_after_a_timeout_and_a_further_write_has_no_copies() {
    let mut world = cluster(plan(3, 3));
    let [a, b] = [1, 2].map(|shard| key_in(&world, shard));
    let leader = world.leader(1).unwrap();
    let node = world.leader(2).unwrap();
    assert_ne!(leader, node);
    let client = world.connect(leader);
    call(
        &mut world,
        client,
        &format!("SET {a} kept\nCLIENT ACK LEADER"),
    );
    world = play_in(world, &format!("partition {leader} from rest"));
    assert_eq!(
        call(&mut world, client, &format!("SET {a} lost\nWAIT 1 10")),
        "0"
    );
    world.send(client, &format!("CLIENT ACK QUORUM\nSET {b} 1"));
    world = play_in(world, "sleep 3 s\nheal\nsleep 8 s");
    assert_eq!([(); 2].map(|()| world.line(client).unwrap()), ["OK", "OK"]);
    assert_eq!(world.request(node, &format!("GET {a}")), "kept");
    assert_eq!(call(&mut world, client, "WAIT 2 0"), "0");
    assert_eq!(
        call(&mut world, client, &format!("SET {b} 2\nWAIT 2 0")),
        "2"
    );
}

#[test]
fn a_balanced_client_that_prefers_another_node_counts_only_the_writes_that_exist() {
    let cases = [(true, "old", "0"), (false, "new", "2")];
    for (nth, (is_lost, value, copies)) in (0..3).flat_map(|nth| cases.map(|it| (nth, it))) {
        let mut world = cluster(plan(3, 1));
        let leader = world.leader(0).unwrap();
        // After READONLY, each of them prefers another node.
        let client = [(); 3].map(|()| world.connect_to_balancer())[nth];
        call(&mut world, client, "SET k old\nCLIENT ACK LEADER");
        world.run_for(500 * MS);
        if is_lost {
            world = play_in(world, &format!("partition {leader} from rest"));
        }
        call(&mut world, client, "SET k new\nREADONLY\nPING");
        world = play_in(world, "sleep 5 s\nheal\nsleep 5 s");
        assert_eq!(world.request(1, "GET k"), value);
        assert_eq!(call(&mut world, client, "WAIT 2 500"), copies, "{nth}");
    }
}
