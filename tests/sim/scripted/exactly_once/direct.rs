//! The balancer's clients of spread keys: single commands go to their leaders, and a failed one is never overtaken.

use std::time::Duration;

use super::rebalancing::cluster;
use crate::sim::moves;
use crate::sim::world::{Client, Entrance, World};

const KEYS: usize = 12;
/// That of the script which sets a key to 1.
const SHA: &str = "910d072e1f1fc4238da25c6537442ddae22c6d46";
const TIMEOUT: Duration = Duration::from_secs(20);

fn spread_cluster() -> World {
    let mut world = cluster();
    world.set_round_trips(Duration::from_millis(1));
    assert_eq!(world.request(1, "CLUSTER SPREAD c: FORCE"), "OK");
    moves::finish(&mut world);
    world.run_for(Duration::from_secs(3));
    world
}

fn reply(world: &mut World, client: Client) -> String {
    let line = world.wait_for_line(client, TIMEOUT);
    line.expect("there is no reply").trim().to_owned()
}

fn call(world: &mut World, client: Client, text: &str) -> String {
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

/// A client that has its direct connections, and whose keys have the value 12.
fn direct_client(world: &mut World) -> Client {
    let client = world.connect_to_balancer();
    count(world, client, 1..12);
    let before = world.balancer().metrics.direct.get();
    count(world, client, 12..13);
    assert!(world.balancer().metrics.direct.get() > before + 3);
    client
}

#[test]
fn direct_commands_follow_the_database_of_their_client() {
    let mut world = spread_cluster();
    let client = direct_client(&mut world);
    assert_eq!(call(&mut world, client, "SELECT 3"), "+OK");
    count(&mut world, client, 1..6);
    assert_eq!(call(&mut world, client, "RESET"), "+RESET");
    count(&mut world, client, 13..18);
}

#[test]
fn a_direct_command_runs_once_and_before_the_next_one_if_its_leader_is_lost() {
    let mut world = spread_cluster();
    let client = direct_client(&mut world);
    let own = world.nodes_of_balanced_clients()[0];
    let leader = |world: &World, key: &str| world.leader(world.shard_of(key)).unwrap();
    let mut keys = (0..KEYS).map(|it| format!("c:{it}"));
    let key = keys.find(|it| leader(&world, it) != own).unwrap();
    let node = leader(&world, &key);
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    world.cut(node, Entrance::Balancer.machine());
    for _ in 0..2 {
        world.send(client, &format!("INCR {key}"));
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.request(own, &format!("GET {key}")), "13");
    world.crash(node);
    world.heal();
    let replies = [(); 2].map(|()| reply(&mut world, client));
    assert_eq!(replies, [":13", ":14"]);
    assert_eq!(world.balancer().metrics.repeated.get(), 1);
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
