//! A cluster with one shard behaves like a single Redis: commands and transactions on any keys, through any node.

use super::processes::Cluster;

#[test]
fn one_shard_serves_any_keys_atomically_through_every_node() {
    let mut cluster = Cluster::start("one-shard", 1);
    for node in 1..=3 {
        play(&mut cluster, node, COMMANDS);
        play(&mut cluster, node, TRANSACTIONS);
        play(&mut cluster, node, WATCHES);
        scan(&mut cluster, node);
    }
    new_leader(&mut cluster);
}

const COMMANDS: &str = "
    N> MSET a 1 b 2 c 3
    OK
    M> MGET a b c d
    *4 1 2 3 (nil)
    N> MSETNX d 4 a 5
    0
    N> RENAME a d
    OK
    M> COPY d e
    1
    N> BITOP OR f b c
    1
    N> LCS b c LEN
    0
    M> DBSIZE
    5
    N> SCAN x
    -ERR invalid cursor
    N> FLUSHALL SOMEHOW
    -ERR syntax error…
    N> DEL b c d e f
    5
    M> RANDOMKEY
    (nil)
    M> KEYS *
    *0
    ";

const TRANSACTIONS: &str = "
    N> MULTI
    OK
    N> MSET a 1 b 2
    QUEUED
    N> INCR c
    QUEUED
    N> RENAME a d
    QUEUED
    N> DBSIZE
    QUEUED
    N> EXEC
    *4 OK 1 OK 3
    M> MGET a b c d
    *4 (nil) 2 1 1
    N> MULTI
    OK
    N> FLUSHALL
    QUEUED
    N> SET b 3
    QUEUED
    N> KEYS *
    QUEUED
    N> EXEC
    *3 OK OK *1 b
    M> DEL b
    1
    ";

const WATCHES: &str = "
    N> MSET a 1 b 2
    OK
    N> WATCH a
    OK
    N> WATCH b c
    OK
    M> SET c 3
    OK
    N> MULTI
    OK
    N> SET d 4
    QUEUED
    N> EXEC
    (nil)
    N> WATCH a b c
    OK
    N> MULTI
    OK
    N> MSET a 4 d 4
    QUEUED
    N> EXEC
    *1 OK
    M> FLUSHALL
    OK
    ";

/// Plays a scenario in which `N` is this node and `M` the next one.
fn play(cluster: &mut Cluster, node: usize, scenario: &str) {
    let scenario = scenario.replace("N>", &format!("{node}>"));
    cluster.play(&scenario.replace("M>", &format!("{}>", node % 3 + 1)));
}

/// SCAN returns every key exactly once, whichever node receives each call.
fn scan(cluster: &mut Cluster, node: usize) {
    let keys: Vec<String> = (10..99).map(|number| format!("key:{number}")).collect();
    let pairs: Vec<String> = keys.iter().map(|key| format!("{key} 1")).collect();
    play(cluster, node, &format!("N> MSET {}\nOK", pairs.join(" ")));
    let (mut found, mut cursor) = (Vec::new(), "0".to_owned());
    for call in 0.. {
        let client = cluster.client(&format!("{}", (node + call) % 3 + 1));
        let reply = client.request(&format!("SCAN {cursor} COUNT 7"));
        let mut words = reply.split(' ').skip(1).map(str::to_owned);
        cursor = words.next().unwrap();
        found.extend(words.skip(1));
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    assert_eq!(found, keys);
    play(cluster, node, "N> FLUSHALL\nOK\nM> DBSIZE\n0");
}

/// The leader is killed: both other nodes serve commands and transactions on any keys. A write that was forwarded to it
/// may return UNKNOWN, but a read waits for the next leader.
fn new_leader(cluster: &mut Cluster) {
    cluster.play("1> MSET a 1 b 2\nOK");
    let (victim, _) = cluster.leaders()[0];
    cluster.nodes[victim - 1] = None;
    cluster.clients.remove(&victim.to_string());
    for node in (1..=3).filter(|&node| node != victim) {
        let scenario = "
            N> GET b
            2
            N> RENAME a c
            OK
            N> MULTI
            OK
            N> MSET a 1 d 4
            QUEUED
            N> MGET a b c d
            QUEUED
            N> EXEC
            *2 OK *4 1 2 1 4
            ";
        cluster.play(&scenario.replace("N>", &format!("{node}>")));
    }
}
