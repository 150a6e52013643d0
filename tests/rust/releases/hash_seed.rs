//! The members of a cluster of 4606e55 agree on one hash seed.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use marline::command::op::{Action, Op, SetExpiry};
use marline::directory::map_file::put_text;
use marline::directory::{identity, opening};
use marline::store::HashSeed;
use marline::store::databases::Databases;
use marline::wire::reply::{Reply, ReplyFormat};
use marline_storage::store::Taker;

use super::sandbox::{Node, Sandbox, eventually};

fn count_seeds(sandbox: &Sandbox) -> usize {
    let seed = |name| {
        let disk = opening::open_existing(&sandbox.path(name)).unwrap();
        identity::read(Arc::new(disk)).unwrap().seed.to_string()
    };
    BTreeSet::from(["node-1", "node-2", "node-3"].map(seed)).len()
}

/// Each cursor of a complete SCAN, with its keys.
fn scan(node: &Node) -> Vec<(String, BTreeSet<String>)> {
    let (mut pages, mut cursor) = (Vec::new(), "0".to_owned());
    while pages.is_empty() || cursor != "0" {
        let mut reply = String::new();
        eventually("SCAN succeeds", || {
            reply = node.call(&format!("SCAN {cursor} COUNT 20"));
            reply.starts_with('*')
        });
        let mut words = reply
            .lines()
            .filter(|line| !line.starts_with(['*', '$']))
            .map(str::to_owned);
        cursor = words.next().unwrap();
        pages.push((cursor.clone(), words.collect()));
    }
    pages
}

#[test]
fn scan_cursors_survive_a_change_of_leaders() {
    let sandbox = Sandbox::of("4606e55");
    assert_eq!(count_seeds(&sandbox), 3);
    let mut nodes = sandbox.cluster("");
    // Two nodes rehash three shards and the meta shard, with writes in progress.
    let writes: Vec<String> = (0..50)
        .map(|number| format!("INCR counter:{number}"))
        .collect();
    eventually("all shards are rehashed", || {
        nodes[1].call(&writes.join("\n"));
        nodes
            .iter()
            .map(|node| node.log().matches("rehashed").count())
            .sum::<usize>()
            == 8
    });
    eventually("the seed is stored", || count_seeds(&sandbox) == 1);
    nodes[1].call(&writes.join("\n").replace("INCR", "DEL"));
    let before = scan(&nodes[0]);
    let leads = |line: &str| line.contains("role=leader") && !line.contains("shard=meta");
    eventually("a leader is killed", || {
        let leader = nodes
            .iter()
            .position(|node| node.call("REPL STATUS").lines().any(leads));
        leader.map(|at| nodes.remove(at)).is_some()
    });
    assert_eq!(scan(&nodes[0]), before);
    sandbox.assert_has_all_data(&nodes[0]);
}

#[test]
fn the_sql_engines_get_one_token() {
    let sandbox = Sandbox::of("4606e55");
    let engine =
        b"#!/bin/sh\necho \"$MARLINE_SQL\" > engines/$PPID\nwhile echo; do sleep 0.2; done\n";
    sandbox
        .write("engine", engine)
        .set_permissions(Permissions::from_mode(0o700))
        .unwrap();
    fs::create_dir(sandbox.path("engines")).unwrap();
    let _nodes = sandbox.cluster("--sql-engine ./engine");
    let token = |entry: fs::DirEntry| {
        let configuration: serde_json::Value =
            serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
        configuration["token"].as_str().map(str::to_owned)
    };
    eventually("the tokens are equal", || {
        let tokens: Vec<String> = fs::read_dir(sandbox.path("engines"))
            .unwrap()
            .flatten()
            .filter_map(token)
            .collect();
        tokens.len() == 3 && tokens.iter().all(|token| *token == tokens[0])
    });
}

/// A copy that has passed through a snapshot.
fn saved(store: &mut Databases) -> Databases {
    let mut copy = Databases::new(HashSeed(5, 6));
    store.begin_snapshot();
    while store.is_snapshotting(Taker::Saver) {
        store.advance_snapshot(Taker::Saver, 1000);
        copy.load(&store.take_snapshot_block(Taker::Saver, 1 << 16), 0)
            .unwrap();
    }
    copy
}

#[test]
fn rehashing_keeps_keys_expiries_and_snapshots_complete() {
    let keys = || (0..20_000u32).map(|number| ((number % 2) as u8, number.to_le_bytes()));
    let mut store = Databases::new(HashSeed(1, 2));
    for (db, key) in keys() {
        let mut op = Op {
            db,
            ..put_text(&key, b"v")
        };
        if let (Action::Set(set), 1) = (&mut op.action, db) {
            set.expiry = SetExpiry::At(100);
        }
        store.apply(&op, 0, &mut Reply::new(&mut Vec::new(), ReplyFormat::Resp2));
    }
    let digest = store.digest(0);
    for round in 0..4 {
        if round % 2 == 1 {
            // An abandoned snapshot leaves entries with both marks.
            store.begin_snapshot();
            store.advance_snapshot(Taker::Saver, 3000);
            store.abandon_snapshot(Taker::Saver);
        }
        store.rehash(HashSeed(round, 9));
        assert!(keys().all(|(db, key)| store.lookup(db, &key, 0).is_some()));
        assert_eq!((store.len(), store.expiring()), (20_000, 10_000));
        assert_eq!(saved(&mut store).digest(0), digest);
    }
}
