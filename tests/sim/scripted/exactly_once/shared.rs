//! The balancer's clients of spread keys: plain commands go to their leaders on shared connections, keep their order,
//! and are not overtaken after a failure.

use std::time::Duration;

use super::rebalancing::cluster;
use crate::sim::moves;
use crate::sim::world::{Client, Entrance, World};

pub(super) const KEYS: usize = 12;
/// That of the script which sets a key to 1.
const SHA: &str = "910d072e1f1fc4238da25c6537442ddae22c6d46";
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn spread_cluster() -> World {
    let mut world = cluster();
    world.set_round_trips(Duration::from_millis(1));
    assert_eq!(world.request(1, "CLUSTER SPREAD c: FORCE"), "OK");
    moves::finish(&mut world);
    world.run_for(Duration::from_secs(3));
    world
}

pub(super) fn reply(world: &mut World, client: Client) -> String {
    let line = world.wait_for_line(client, TIMEOUT);
    line.expect("there is no reply").trim().to_owned()
}

pub(super) fn call(world: &mut World, client: Client, text: &str) -> String {
    world.send(client, text);
    reply(world, client)
}

/// Increments all keys, one after the other, until they have the last of these values.
fn count(world: &mut World, client: Client, values: std::ops::Range<usize>) {
    for (value, key) in values.flat_map(|value| (0..KEYS).map(move |key| (value, key))) {
        let reply = call(world, client, &format!("INCR c:{key}"));
        assert_eq!(reply, format!(":{value}"));
    }
}

/// A client that uses shared connections to all leaders, and whose keys have the value 20.
pub(super) fn sharing_client(world: &mut World) -> Client {
    let client = world.connect_to_balancer();
    count(world, client, 1..10);
    world.run_for(Duration::from_millis(200));
    count(world, client, 10..15);
    world.run_for(Duration::from_millis(200));
    count(world, client, 15..20);
    let before = world.balancer_counters().direct.get();
    count(world, client, 20..21);
    assert!(world.balancer_counters().direct.get() >= before + KEYS as u64 - 1);
    client
}

/// A key that another node leads than that of the first client, and its leader.
pub(super) fn distant_key(world: &World) -> (String, usize) {
    let own = world.nodes_of_balanced_clients()[0];
    let keys = (0..KEYS).map(|it| format!("c:{it}"));
    let mut keys = keys.map(|key| (world.leader(world.shard_of(&key)).unwrap(), key));
    let (leader, key) = keys.find(|it| it.0 != own).unwrap();
    (key, leader)
}

/// The next reply, which is a string.
fn string(world: &mut World, client: Client) -> String {
    assert!(reply(world, client).starts_with('$'));
    reply(world, client)
}

pub(super) fn forwarded(world: &World) -> u64 {
    let nodes = world.nodes().filter_map(|it| world.node(it));
    nodes.map(|it| it.metrics.stats.forwarded).sum()
}

#[test]
fn shared_commands_follow_the_database_of_their_client() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    assert_eq!(call(&mut world, client, "SELECT 3"), "+OK");
    count(&mut world, client, 1..10);
    assert_eq!(call(&mut world, client, "RESET"), "+RESET");
    count(&mut world, client, 21..30);
}

#[test]
fn pipelined_reads_go_to_their_leaders_and_their_replies_keep_their_order() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    for key in 0..KEYS {
        assert_eq!(world.request(1, &format!("SET c:{key} {key}")), "OK");
    }
    let reads: Vec<String> = (0..300).map(|it| format!("GET c:{}", it % KEYS)).collect();
    let mut rounds = Vec::new();
    for _ in 0..10 {
        let before = forwarded(&world);
        world.send(client, &reads.join("\n"));
        for at in 0..reads.len() {
            assert_eq!(string(&mut world, client), (at % KEYS).to_string());
        }
        rounds.push(forwarded(&world) - before);
    }
    // At first the leaders have no leases.
    assert!(
        rounds.iter().filter(|&&it| it == 0).count() >= 7,
        "{rounds:?}"
    );
}

#[test]
fn a_long_stream_of_reads_is_answered_in_order_after_its_leader_was_silent() {
    const READS: usize = 3_000;
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    let (key, leader) = distant_key(&world);
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    world.cut(leader, Entrance::Balancer.machine());
    world.send(client, &format!("GET {key}"));
    world.run_for(Duration::from_millis(10));
    let before = world.balancer_counters().requests.get();
    let read = format!("EXISTS {key} {{{key}}}{}", "x".repeat(1_000));
    world.send(client, &vec![read; READS].join("\n"));
    world.run_for(Duration::from_millis(300));
    let received = world.balancer_counters().requests.get() - before;
    assert!(received < READS as u64 / 2, "{received} requests were read");
    world.heal();
    assert_eq!(string(&mut world, client), "20");
    for _ in 0..READS {
        assert_eq!(reply(&mut world, client), ":1");
    }
}

#[test]
fn a_read_that_follows_a_declined_one_is_not_older() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    let (key, leader) = distant_key(&world);
    let long = format!("{{{key}}}long");
    assert_eq!(
        world.request(leader, &format!("SETRANGE {long} 40000 x")),
        "40001"
    );
    assert_eq!(world.request(leader, &format!("GET {key}")), "20");
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    let own = world.nodes_of_balanced_clients()[0];
    world.cut(Entrance::Balancer.machine(), own);
    world.send(client, &format!("GET {long}\nGET {key}"));
    world.run_for(Duration::from_millis(50));
    assert_eq!(
        world.request(leader, &format!("MSET {long} 21 {key} 21")),
        "OK"
    );
    world.heal();
    assert_eq!([(); 2].map(|()| string(&mut world, client)), ["21"; 2]);
}

#[test]
fn a_write_that_waits_for_its_commit_delays_no_other_client() {
    let mut world = spread_cluster();
    let writer = sharing_client(&mut world);
    let (key, leader) = distant_key(&world);
    let reader = world.connect_to_balancer();
    for _ in 0..100 {
        world.send(reader, &format!("GET {key}"));
        assert_eq!(string(&mut world, reader), "20");
    }
    assert_eq!(call(&mut world, writer, "PING"), "+PONG");
    for node in world.nodes() {
        world.stall_disk(node, Duration::from_millis(500));
    }
    let (began, shared) = (world.net.now(), world.balancer_counters().direct.get());
    world.send(writer, &format!("INCR {key}"));
    world.run_for(Duration::from_millis(10));
    world.send(reader, &format!("GET {key}"));
    assert_eq!(string(&mut world, reader), "20");
    assert!(
        world.net.now() - began < 100_000_000,
        "the read has waited on {leader}"
    );
    assert_eq!(reply(&mut world, writer), ":21");
    assert_eq!(world.balancer_counters().direct.get(), shared + 2);
}

#[test]
fn a_shared_write_runs_once_and_before_the_next_one_if_its_leader_is_lost() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    let own = world.nodes_of_balanced_clients()[0];
    let (key, node) = distant_key(&world);
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    world.cut(node, Entrance::Balancer.machine());
    for _ in 0..2 {
        world.send(client, &format!("INCR {key}"));
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.request(own, &format!("GET {key}")), "21");
    world.crash(node);
    world.heal();
    let replies = [(); 2].map(|()| reply(&mut world, client));
    assert_eq!(replies, [":21", ":22"]);
    assert_eq!(world.balancer_counters().repeated.get(), 1);
}

#[test]
fn a_client_without_the_required_password_does_not_use_the_connection_of_earlier_ones() {
    let mut world = spread_cluster();
    let earlier = sharing_client(&mut world);
    let admin = world.connect(1);
    assert_eq!(
        call(&mut world, admin, "ACL SETUSER default >a-long-password"),
        "OK"
    );
    let stranger = world.connect_to_balancer();
    let shared = world.balancer_counters().direct.get();
    for at in 0..100 {
        let text = call(&mut world, stranger, &format!("INCR c:{}", at % KEYS));
        assert!(text.starts_with("-NOAUTH"), "{text}");
    }
    assert_eq!(world.balancer_counters().direct.get(), shared);
    count(&mut world, earlier, 21..23);
}

/// The write has reached the leader, and waits for its commit.
#[test]
fn a_shared_read_sees_the_write_of_a_client_that_the_balancer_has_given_up() {
    let mut world = spread_cluster();
    let reader = sharing_client(&mut world);
    let (key, leader) = distant_key(&world);
    let writer = world.connect_to_balancer();
    assert_eq!(call(&mut world, writer, "CLIENT SETNAME writer"), "+OK");
    assert_eq!(call(&mut world, reader, "PING"), "+PONG");
    let admin = world.connect(leader);
    assert_eq!(call(&mut world, admin, &format!("GET {key}")), "20");
    for node in world.nodes() {
        world.stall_disk(node, Duration::from_millis(600));
    }
    world.send(writer, &format!("INCR {key}"));
    world.run_for(Duration::from_millis(10));
    assert_eq!(call(&mut world, admin, "CLIENT KILL NAME writer"), "1");
    assert!(world.run_within(TIMEOUT, |world| world.is_closed(writer)));
    world.run_for(Duration::from_millis(20));
    let shared = world.balancer_counters().direct.get();
    world.send(reader, &format!("GET {key}"));
    assert_eq!(string(&mut world, reader), "21");
    assert_eq!(world.balancer_counters().direct.get(), shared + 1);
}

/// The node of the client lacks a script that the others have, and is lost before the balancer has its error.
#[test]
fn a_failed_write_is_not_repeated_behind_a_later_unit_of_other_shards() {
    let computed = "return redis.call('SET', 'c:' .. 0, 2)";
    for (declared, later) in [
        ("c:0", &["MSET", "c:0", "2", "other", "2"][..]),
        ("c:0", &["EVAL", computed, "1", "other"]),
        ("other", &["SET", "c:0", "2"]),
    ] {
        let mut world = spread_cluster();
        let client = world.connect_to_balancer();
        assert_eq!(call(&mut world, client, "PING"), "+PONG");
        let own = world.nodes_of_balanced_clients()[0];
        let script = "return redis.call('SET', ARGV[1] or KEYS[1], 1)";
        for node in world.nodes().filter(|&it| it != own) {
            let teacher = world.connect(node);
            world.send_args(teacher, &["EVAL", script, "1", "unused"]);
            assert_eq!(reply(&mut world, teacher), "OK");
        }
        // After two minutes, no shard asks the former owner of a key.
        world.run_for(Duration::from_secs(125));
        assert_eq!(world.nodes_of_balanced_clients(), [own]);
        world.cut(own, Entrance::Balancer.machine());
        world.send_args(client, &["EVALSHA", SHA, "1", declared, "c:0"]);
        world.send_args(client, later);
        world.run_for(Duration::from_millis(300));
        world.crash(own);
        world.heal();
        assert_eq!([(); 2].map(|()| reply(&mut world, client)), ["+OK"; 2]);
        assert_eq!(world.request(own % 4 + 1, "GET c:0"), "2", "{later:?}");
    }
}
