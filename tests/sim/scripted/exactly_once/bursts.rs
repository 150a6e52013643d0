//! Pipelined writes on the balancer's shared connections run once and in their order, also if only some are executed.

use std::time::Duration;

use super::shared::{KEYS, call, distant_key, forwarded, reply, sharing_client, spread_cluster};
use crate::sim::world::{Client, Entrance, World};

/// Sends two increments for each key, after these lines.
fn send_increments(world: &mut World, client: Client, first: &str) {
    let lines = (0..2 * KEYS).map(|it| format!("INCR c:{}\n", it % KEYS));
    let text = first.to_owned() + &lines.collect::<String>();
    world.send(client, text.trim_end());
}

/// Reads their replies, if all keys had this value.
fn expect_increments(world: &mut World, client: Client, value: usize) {
    for at in 0..2 * KEYS {
        assert_eq!(reply(world, client), format!(":{}", value + 1 + at / KEYS));
    }
}

/// A key that the node of the first client leads.
fn near_key(world: &World) -> String {
    let own = world.nodes_of_balanced_clients()[0];
    let mut keys = (0..1_000).map(|it| format!("c:near{it}"));
    let key = keys.find(|it| world.leader(world.shard_of(it)) == Some(own));
    key.expect("the node leads a shard")
}

#[test]
fn pipelined_writes_go_to_their_leaders_unless_their_client_does_not_wait() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    let before = forwarded(&world);
    for value in [20, 22, 24] {
        send_increments(&mut world, client, "");
        expect_increments(&mut world, client, value);
    }
    assert_eq!(forwarded(&world), before);
    let shared = world.balancer_counters().direct.get();
    send_increments(&mut world, client, "");
    let first = shared + 2 * KEYS as u64;
    let is_sent = |world: &World| world.balancer_counters().direct.get() == first;
    assert!(world.run_within(Duration::from_secs(1), |world| is_sent(world)));
    world
        .nodes()
        .for_each(|it| world.stall_disk(it, Duration::from_millis(100)));
    send_increments(&mut world, client, "");
    expect_increments(&mut world, client, 26);
    expect_increments(&mut world, client, 28);
    assert!(is_sent(&world));
}

#[test]
fn a_burst_runs_once_if_one_of_its_leaders_is_lost() {
    for has_arrived in [false, true] {
        let mut world = spread_cluster();
        let client = sharing_client(&mut world);
        let (_, leader) = distant_key(&world);
        assert_eq!(call(&mut world, client, "PING"), "+PONG");
        match has_arrived {
            true => world.cut(leader, Entrance::Balancer.machine()),
            false => world.cut(Entrance::Balancer.machine(), leader),
        }
        let shared = world.balancer_counters().direct.get();
        send_increments(&mut world, client, "");
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.balancer_counters().direct.get(), shared + 24);
        world.crash(leader);
        world.heal();
        expect_increments(&mut world, client, 20);
        send_increments(&mut world, client, "");
        expect_increments(&mut world, client, 22);
    }
}

#[test]
fn replies_keep_their_order_after_a_declined_write_also_if_the_own_node_is_lost() {
    for is_lost in [false, true] {
        let mut world = spread_cluster();
        let client = sharing_client(&mut world);
        let (key, _) = distant_key(&world);
        let own = world.nodes_of_balanced_clients()[0];
        assert_eq!(call(&mut world, client, "PING"), "+PONG");
        let shared = world.balancer_counters().direct.get();
        let declined = |world: &World| {
            let nodes = world.nodes().filter_map(|it| world.node(it));
            nodes.map(|it| it.metrics.stats.declined).sum::<u64>()
        };
        let (before, sent) = (declined(&world), forwarded(&world));
        send_increments(&mut world, client, &format!("INCRBY {key} x\n"));
        if is_lost {
            let is_repeated = |world: &World| forwarded(world) > sent;
            assert!(world.run_within(Duration::from_secs(1), |world| is_repeated(world)));
            assert!(declined(&world) >= before + 3);
            world.crash(own);
        }
        assert!(reply(&mut world, client).starts_with("-ERR value is not an integer"));
        expect_increments(&mut world, client, 20);
        assert_eq!(world.balancer_counters().direct.get(), shared + 25);
        assert_eq!(world.balancer_counters().repeated.get(), u64::from(is_lost));
        if !is_lost {
            send_increments(&mut world, client, "");
            expect_increments(&mut world, client, 22);
            assert_eq!(world.balancer_counters().direct.get(), shared + 49);
        }
    }
}

#[test]
fn a_write_does_not_overtake_an_earlier_one_whose_key_is_locked() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    let main = world.leader(0).unwrap();
    let keys = (0..KEYS).map(|it| format!("c:{it}"));
    let mut keys = keys.map(|key| (world.leader(world.shard_of(&key)).unwrap(), key));
    let (leader, key) = keys.find(|it| it.0 != main).unwrap();
    let (borrower, reader) = (world.connect(main), world.connect(leader));
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    world.cut(leader, main);
    world.send(borrower, &format!("MSET {key} 30 other 1"));
    world.run_for(Duration::from_millis(50));
    let shared = world.balancer_counters().direct.get();
    world.send(client, &format!("INCR {key}\nINCR {{{key}}}later"));
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.balancer_counters().direct.get(), shared + 2);
    let exists = format!("EXISTS {{{key}}}later");
    assert_eq!(call(&mut world, reader, &exists), "0");
    world.heal();
    assert_eq!([(); 2].map(|()| reply(&mut world, client)), [":31", ":1"]);
}

#[test]
fn a_push_or_a_write_in_main_follows_the_earlier_writes_of_other_shards() {
    for is_push in [true, false] {
        let mut world = spread_cluster();
        let client = sharing_client(&mut world);
        for _ in 0..3 {
            assert_eq!(call(&mut world, client, "SET in-main 1"), "+OK");
            assert!(call(&mut world, client, "DEL in-main").starts_with(':'));
            let near = near_key(&world);
            assert_eq!(call(&mut world, client, &format!("DEL {near}")), ":0");
            world.run_for(Duration::from_millis(200));
        }
        let (own, main) = (
            world.nodes_of_balanced_clients()[0],
            world.leader(0).unwrap(),
        );
        let keys = (0..KEYS).map(|it| format!("c:{it}"));
        let mut keys = keys.map(|key| (world.leader(world.shard_of(&key)).unwrap(), key));
        let (leader, key) = keys.find(|it| it.0 != own && it.0 != main).unwrap();
        let (signal, command) = match is_push {
            true => (near_key(&world), "RPUSH"),
            false => ("in-main".to_owned(), "SADD"),
        };
        assert_eq!(call(&mut world, client, "PING"), "+PONG");
        world.cut(Entrance::Balancer.machine(), leader);
        world.send(client, &format!("INCR {key}\n{command} {signal} 1"));
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.request(own, &format!("EXISTS {signal}")), "1");
        assert_eq!(world.request(own, &format!("GET {key}")), "21");
    }
}

#[test]
fn a_burst_stays_in_one_shard_if_a_write_has_several_keys_or_keys_are_moving() {
    let mut world = spread_cluster();
    let client = sharing_client(&mut world);
    assert_eq!(call(&mut world, client, "PING"), "+PONG");
    let shared = world.balancer_counters().direct.get();
    world.send(client, "MSET {c:0}a 1 {c:0}b 1\nINCR {c:0}a");
    assert_eq!([(); 2].map(|()| reply(&mut world, client)), ["+OK", ":2"]);
    send_increments(&mut world, client, "MSET {c:0}a 1 {c:0}b 1\n");
    assert_eq!(reply(&mut world, client), "+OK");
    expect_increments(&mut world, client, 20);
    assert_eq!(world.balancer_counters().direct.get(), shared + 2);

    world.send(client, "CONFIG SET move-rate 1\nCLUSTER RESHARD 5");
    assert_eq!([(); 2].map(|()| reply(&mut world, client)), ["+OK"; 2]);
    world.run_for(Duration::from_millis(600));
    for value in [22, 24, 26] {
        send_increments(&mut world, client, "");
        expect_increments(&mut world, client, value);
    }
    assert!(
        world
            .node(1)
            .unwrap()
            .engine
            .owners()
            .layout()
            .is_some_and(|it| !it.moves.is_empty())
    );
    assert_eq!(world.balancer_counters().direct.get(), shared + 2);
}
