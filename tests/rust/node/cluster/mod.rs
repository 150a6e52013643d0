//! Three real node processes: commands sent to any node of a cluster with one shard or several.
//!
//! A scenario is text. `2b> GET k` sends a command from the client `b` of node 2 (`2>`: its unnamed client), and the
//! next line is the expected reply in the format LINE. `2b< …` is a message that arrives without a request. An expected
//! line that ends with `…` is a prefix.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and may read the clock"
)]

mod one_shard;
mod processes;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use marline::config::address::Address;
use marline::slot;
use marline::topology::map::Map;

use processes::{Client, Cluster, TIMEOUT};

const SHARDS: u16 = 16;

#[test]
fn every_node_serves_every_shard() {
    let mut cluster = Cluster::start("commands", SHARDS);
    commands_over_shards(&mut cluster);
    keyspace_commands(&mut cluster);
    transactions(&mut cluster);
    watches(&mut cluster);
    pubsub(&mut cluster);
    keyspace_events(&mut cluster);
    busy_keys(&mut cluster);
    pipelines(&mut cluster);
    command_statistics(&mut cluster);
    cluster_map(&mut cluster);
    killed_node(&mut cluster);
}

fn commands_over_shards(cluster: &mut Cluster) {
    cluster.play(
        "
        1> SET a 1
        OK
        2> SET b 2
        OK
        3> SET c 3
        OK
        1> MGET a b missing c a
        *5 1 2 (nil) 3 1
        2> EXISTS a b c d a
        4
        3> TOUCH a b d
        2
        2> DEL a d b
        2
        1> UNLINK c
        1
        1> MGET a b c
        *3 (nil) (nil) (nil)
        1> MSET a 1 b 2
        OK
        2> MSETNX a 1 b 2
        0
        3> RENAME a b
        OK
        1> COPY a b
        0
        2> BITOP AND a b c
        1
        3> LCS a b
        \"\"
        1> DEL a b c
        2
        1> MSET {t}a 1 {t}b 2
        OK
        2> RENAME {t}a {t}c
        OK
        3> MGET {t}a {t}b {t}c
        *3 (nil) 2 1
        3> RENAME {t}a {t}c
        -ERR no such key
        1> BITOP OR {t}d {t}b {t}c
        1
        2> DEL {t}b {t}c {t}d
        3
        1> GEOADD {t}a 13 38 x
        1
        2> GEORADIUS {t}a 13 38 1 km
        *1 x
        3> GEORADIUS {t}a 13 38 1 km STORE {t}b
        1
        1> GEORADIUS {t}a 13 38 1 km STORE b
        1
        2> DEL {t}a {t}b b
        3
        ",
    );
}

fn keyspace_commands(cluster: &mut Cluster) {
    cluster.play("2> DBSIZE\n0\n3> RANDOMKEY\n(nil)\n1> KEYS *\n*0");
    // RANDOMKEY keeps its place between the writes of its pipeline.
    for key in (0..20).map(|number| format!("only:{number}")) {
        let client = cluster.client("1");
        client.send(&format!("SET {key} 1\r\nRANDOMKEY\r\nDEL {key}"));
        let replies = [(); 3].map(|()| client.read_line());
        assert_eq!(replies, ["OK", &key, "1"]);
    }
    let keys: Vec<String> = (0..100).map(|number| format!("key:{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        let node = format!("{}", number % 3 + 1);
        assert_eq!(
            cluster
                .client(&node)
                .request(&format!("SET {key} {number}")),
            "OK"
        );
    }
    cluster.play("1> DBSIZE\n100\n2> DBSIZE\n100\n3> EXISTS key:1 key:2 key:3 key:4\n4");
    for node in ["1", "2", "3"] {
        let all = cluster.client(node).request("KEYS key:*");
        let missing = keys.iter().find(|key| !all.contains(key.as_str()));
        assert_eq!(missing, None, "{all}");
        assert!(cluster.client(node).request("RANDOMKEY").contains("key:"));
        let (mut cursor, mut scanned) = ("0".to_owned(), String::new());
        loop {
            let step = cluster
                .client(node)
                .request(&format!("SCAN {cursor} COUNT 7"));
            let (next, found) = step.strip_prefix("*2 ").unwrap().split_once(' ').unwrap();
            next.clone_into(&mut cursor);
            scanned.push_str(found);
            if cursor == "0" {
                break;
            }
        }
        let missing = keys.iter().find(|key| !scanned.contains(key.as_str()));
        assert_eq!(missing, None, "{scanned}");
    }
    cluster.play(
        "
        1> SCAN x
        -ERR invalid cursor
        1> FLUSHALL SOMEHOW
        -ERR syntax error - syntax: FLUSHALL [ASYNC|SYNC]
        3> FLUSHALL
        OK
        1> DBSIZE
        0
        ",
    );
}

fn transactions(cluster: &mut Cluster) {
    cluster.play(
        "
        1> MULTI
        OK
        1> SET {t}a 1
        QUEUED
        1> INCR {t}a
        QUEUED
        1> GET {t}a
        QUEUED
        1> PING
        QUEUED
        1> RENAME {t}a {t}b
        QUEUED
        1> EXEC
        *5 OK 2 2 PONG OK
        2> MULTI
        OK
        2> GET {t}b
        QUEUED
        2> MGET {t}a {t}b
        QUEUED
        2> EXEC
        *2 2 *2 (nil) 2
        3> MULTI
        OK
        3> SET a 1
        QUEUED
        3> SET b 1
        QUEUED
        3> EXEC
        *2 OK OK
        3> DEL a b
        2
        3> MULTI
        OK
        3> MGET a b
        QUEUED
        3> DBSIZE
        QUEUED
        3> DISCARD
        OK
        3> MULTI
        OK
        3> CLIENT GETNAME
        QUEUED
        3> SET a 1
        -ERR Command not allowed…
        3> EXEC
        -EXECABORT…
        3> MULTI
        OK
        3> CLIENT GETNAME
        QUEUED
        3> EXEC
        *1 (nil)
        3> MULTI
        OK
        3> EXEC
        *0
        1> DEL {t}b
        1
        ",
    );
}

fn watches(cluster: &mut Cluster) {
    for node in 1..=3 {
        for key in ["a", "b", "c"] {
            watch(cluster, node, key);
        }
    }
}

fn watch(cluster: &mut Cluster, node: usize, key: &str) {
    let other = node % 3 + 1;
    let scenario = "
        N> SET K 1
        OK
        N> WATCH K
        OK
        N> GET K
        1
        N> MULTI
        OK
        N> SET K 2
        QUEUED
        M> GET K
        1
        N> EXEC
        *1 OK
        N> WATCH K
        OK
        M> SET K 3
        OK
        N> MULTI
        OK
        N> SET K 4
        QUEUED
        N> EXEC
        (nil)
        N> WATCH K
        OK
        M> SET K 5
        OK
        N> UNWATCH
        OK
        N> MULTI
        OK
        N> SET K 6
        QUEUED
        N> EXEC
        *1 OK
        N> WATCH K
        OK
        N> WATCH K another
        OK
        M> FLUSHALL
        OK
        N> MULTI
        OK
        N> GET K
        QUEUED
        N> EXEC
        (nil)
        N> MULTI
        OK
        N> GET K
        QUEUED
        N> EXEC
        *1 (nil)
        ";
    let scenario = scenario
        .replace("N>", &format!("{node}>"))
        .replace("M>", &format!("{other}>"))
        .replace(" K", &format!(" {key}"));
    cluster.play(&scenario);
}

fn pubsub(cluster: &mut Cluster) {
    cluster.play(
        "
        1s> SUBSCRIBE news
        >3 subscribe news 1
        2s> SUBSCRIBE news
        >3 subscribe news 1
        2t> PSUBSCRIBE n*
        >3 psubscribe n* 1
        3> PUBLISH news hello
        3
        1s< >3 message news hello
        2s< >3 message news hello
        2t< >4 pmessage n* news hello
        1> PUBLISH nothing x
        1
        2t< >4 pmessage n* nothing x
        1> PUBLISH other x
        0
        1> MULTI
        OK
        1> SET a 1
        QUEUED
        1> PUBLISH news more
        QUEUED
        1> EXEC
        *2 OK…
        1s< >3 message news more
        2s< >3 message news more
        2t< >4 pmessage n* news more
        1> DEL a
        1
        ",
    );
}

/// Each keyspace event is published once, to subscribers on any node.
fn keyspace_events(cluster: &mut Cluster) {
    cluster.play(
        "
        1> CONFIG SET notify-keyspace-events KEA
        OK
        1e> PSUBSCRIBE __keyspace@0__:*
        >3 psubscribe __keyspace@0__:* 1
        3e> SUBSCRIBE __keyevent@0__:del
        >3 subscribe __keyevent@0__:del 1
        1p> SUBSCRIBE last
        >3 subscribe last 1
        3p> SUBSCRIBE last
        >3 subscribe last 1
        ",
    );
    for key in ["a", "b", "c", "d"] {
        // A script counts the subscribers that the other nodes have announced to the leader of its key.
        let count = format!("EVAL \"return redis.call('PUBLISH', 'last', 'x')\" 1 {key}");
        let until = Instant::now() + TIMEOUT;
        while cluster.client("2").request(&count) != "2" {
            assert!(Instant::now() < until, "a subscriber is not announced");
            thread::sleep(Duration::from_millis(10));
        }
        let before = "
            2> SET K 1
            OK
            1e< >4 pmessage __keyspace@0__:* __keyspace@0__:K set
            3> PEXPIRE K 20
            1
            1e< >4 pmessage __keyspace@0__:* __keyspace@0__:K expire
            ";
        let after = "
            1> SET K 1
            OK
            1e< >4 pmessage __keyspace@0__:* __keyspace@0__:K expired
            1e< >4 pmessage __keyspace@0__:* __keyspace@0__:K set
            2> DEL K
            1
            1e< >4 pmessage __keyspace@0__:* __keyspace@0__:K del
            3e< >3 message __keyevent@0__:del K
            ";
        for scenario in [before, after] {
            let scenario = scenario.replace(" K", &format!(" {key}"));
            cluster.play(&scenario.replace(":K", &format!(":{key}")));
            thread::sleep(Duration::from_millis(30));
        }
    }
    cluster.play("1> CONFIG SET notify-keyspace-events \"\"\nOK");
    for name in ["1e", "3e", "1p", "3p", "1s", "2s", "2t"] {
        cluster.clients.remove(name);
    }
}

/// RENAME and writes to the same busy keys do not starve each other.
fn busy_keys(cluster: &mut Cluster) {
    let addresses = cluster.addresses.clone();
    let writers = addresses.iter().map(|&address| {
        thread::spawn(move || {
            let mut client = Client::connect(address);
            for number in 0..300 {
                assert_eq!(client.request(&format!("SET {{h}}a {number}")), "OK");
            }
        })
    });
    let renamers = addresses.iter().map(|&address| {
        thread::spawn(move || {
            let mut client = Client::connect(address);
            for _ in 0..30 {
                let reply = client.request("RENAME {h}a {h}b");
                assert!(reply == "OK" || reply == "-ERR no such key", "{reply}");
                let reply = client.request("BITOP OR {h}c {h}a {h}b");
                assert!(reply.parse::<u64>().is_ok(), "{reply}");
            }
        })
    });
    let all: Vec<_> = writers.chain(renamers).collect();
    all.into_iter().for_each(|one| one.join().unwrap());
    cluster.play("1> FLUSHALL\nOK");
}

/// Pipelined commands of a client run in order, for any distribution of leaders.
fn pipelines(cluster: &mut Cluster) {
    for node in ["1", "2", "3"] {
        let (mut commands, mut expected) = (String::new(), Vec::new());
        for number in 0..40 {
            for key in ["a", "b", "c"] {
                let lines = [
                    (format!("SET {{{key}}}1 {number}"), "OK".to_owned()),
                    (format!("RENAME {{{key}}}1 {{{key}}}2"), "OK".to_owned()),
                    (format!("SET {{{key}}}1 later"), "OK".to_owned()),
                    (format!("GET {{{key}}}2"), number.to_string()),
                ];
                for (line, reply) in lines {
                    commands.push_str(&format!("{line}\r\n"));
                    expected.push(reply);
                }
            }
            let n = number;
            commands.push_str(
                "MGET {a}2 {b}2 {c}2\r\nDEL {a}2 {b}1 {c}2\r\nEXISTS {a}1 {a}2 {b}1 {b}2\r\n",
            );
            commands.push_str("CLIENT REPLY SKIP\r\nMGET {a}1 {b}1\r\nDBSIZE\r\n");
            expected.extend([
                format!("*3 {n} {n} {n}"),
                "3".to_owned(),
                "2".to_owned(),
                "3".to_owned(),
            ]);
        }
        let client = cluster.client(node);
        client.send(commands.trim_end());
        for (at, expected) in expected.iter().enumerate() {
            assert_eq!(&client.read_line(), expected, "reply {at} of node {node}");
        }
        assert_eq!(client.request("FLUSHALL"), "OK");
    }
}

/// A command is counted once on the node that received it, and on the leaders that execute it.
fn command_statistics(cluster: &mut Cluster) {
    for node in ["1", "2", "3"] {
        assert_eq!(cluster.client(node).request("CONFIG RESETSTAT"), "OK");
    }
    cluster.play("1> MGET a b c d e f\n*6…\n1> GET b\n(nil)\n1> SET b x\nOK\n1> INCR b\n-ERR…\n1> DEL a b c\n1");
    let all = ["1", "2", "3"].map(|node| cluster.client(node).request("INFO commandstats"));
    for command in ["mget", "get", "set", "incr", "del"] {
        let is_counted = |stats: &&String| stats.contains(&format!("cmdstat_{command}:calls=1,"));
        assert!(is_counted(&&all[0]), "{command}: {}", all[0]);
        let is_split = ["mget", "del"].contains(&command);
        assert!(
            is_split || all.iter().filter(is_counted).count() <= 2,
            "{command}: {all:?}"
        );
    }
    for stats in all {
        assert!(!stats.contains("cmdstat_mset:"), "{stats}");
    }
}

fn cluster_map(cluster: &mut Cluster) {
    let maps = ["1", "2", "3"].map(|node| cluster.client(node).request("CLUSTER MAP"));
    assert!(maps[0].starts_with("cluster "), "{maps:?}");
    assert!(maps.iter().all(|map| *map == maps[0]), "{maps:?}");
    let map = format!("{}\n", maps[0]);
    let map = Map::decode(map.as_bytes()).unwrap();
    let addresses: BTreeSet<Address> = cluster.addresses.iter().map(|&it| it.into()).collect();
    let known = map
        .nodes
        .values()
        .map(|member| member.address.clone())
        .collect();
    assert_eq!(addresses, known);
}

/// A node is killed: watches on its shards fail, publishing does not wait for it, and all keys remain available.
fn killed_node(cluster: &mut Cluster) {
    let (victim, shard) = cluster.leaders().pop().unwrap();
    let (node, other) = (victim % 3 + 1, (victim + 1) % 3 + 1);
    let of_shard = |key: &String| slot::shard_of(slot::of_key(key.as_bytes()), SHARDS) == shard;
    let key = (0..)
        .map(|number| format!("k{number}"))
        .find(of_shard)
        .unwrap();
    let scenario = format!(
        "
        {node}> SET {key} 1
        OK
        {node}> WATCH {key}
        OK
        {node}> MULTI
        OK
        {node}> SET {key} 2
        QUEUED
        "
    );
    cluster.play(&scenario);
    cluster.nodes[victim - 1] = None;
    cluster.clients.remove(&victim.to_string());
    // EXEC may have been sent to the killed leader; then its outcome is unknown.
    let reply = cluster.client(&node.to_string()).request("EXEC");
    assert!(
        reply == "(nil)" || reply.starts_with("-UNKNOWN"),
        "EXEC after the leader was killed: {reply}"
    );
    cluster.play(&format!("{other}> GET {key}\n1"));
    let start = Instant::now();
    cluster.play(&format!("{node}> PUBLISH news x\n0"));
    assert!(!crate::settings::is_timed() || start.elapsed() < Duration::from_secs(1));
    cluster.wait_until_ready();
    cluster.play(&format!("{other}> DEL {key} a b c\n1\n{node}> DBSIZE\n0"));
}
