//! The invariants of tags, of the work of a step, and of the events of moving keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use marline::command::codec::Encoded;
use marline::command::encode::{self, Change};
use marline::command::loan::Record;
use marline::command::op::{Action, Op};
use marline::slot;
use marline::store::moving::budget::bundle_bytes_max;
use marline::testing::buggify::{self, Size};

use super::super::world::World;

/// Keys that expire in a check of events, and the milliseconds between two of them.
const EXPIRING: usize = 90;
const INTERVAL_MS: usize = 20;

/// Checks that a replica has whole tags, and counts the keys that it does not hide. All members move tags whole.
pub fn check_tags(world: &World, node: usize, shard: u16) {
    let Some(process) = world.node(node) else {
        return;
    };
    let (store, mut count) = (process.engine.keyspace.shard(shard).store(), 0);
    let Some(layout) = store.ledger().latest().layout() else {
        return;
    };
    store.for_each(0, &mut |_, key, _| {
        count += 1;
        let (owners, name) = (
            [key, slot::hash_tag(key)].map(|it| layout.owner(it)),
            key.escape_ascii(),
        );
        assert_eq!(owners[0], owners[1], "the tag of {name} is split");
    });
    assert_eq!(
        store.len(),
        count,
        "node {node} miscounts its keys of shard {shard}"
    );
}

/// Checks that the steps in the outboxes hand over no large bundle at once, and have no long piece.
pub fn check_steps(world: &World) {
    let keys_max = 2 * buggify::size(Size::StepKeys, 4_000) + 1;
    let ledgers = world
        .nodes()
        .filter_map(|it| Some(world.node(it)?.engine.keyspace.ledger(0)));
    for returned in ledgers.flat_map(|it| it.latest().outbox().values()) {
        let (mut bundles, mut is_step) =
            (BTreeMap::<&[u8], (BTreeSet<&[u8]>, usize)>::new(), false);
        for change in encode::changes(&returned.changes) {
            match change {
                Change::Loan(record) => match Record::decode(record).unwrap() {
                    Record::Piece(items, _) => {
                        let most = 3 * (8 * bundle_bytes_max()).max(64);
                        assert!(items.len() <= most, "a piece has {} bytes", items.len());
                    }
                    _ => is_step = true,
                },
                Change::One(Op {
                    key,
                    action: Action::Put { value, .. },
                    ..
                }) if is_step => {
                    let (keys, bytes) = bundles.entry(slot::hash_tag(key)).or_default();
                    keys.insert(key);
                    *bytes += value.len();
                    assert!(
                        keys.len() <= keys_max && *bytes <= bundle_bytes_max(),
                        "one step hands over {} keys with {bytes} bytes, among them {}",
                        keys.len(),
                        key.escape_ascii()
                    );
                }
                _ => {}
            }
        }
    }
}

fn terms(world: &World) -> BTreeSet<(u16, u64)> {
    let of_shard = |shard| {
        world
            .replicas(shard)
            .into_iter()
            .map(move |it| (shard, it.1.term))
    };
    (0..world.shard_count()).flat_map(of_shard).collect()
}

/// Lets keys and fields with the prefix `event` expire while they move back and forth. Unless a leader changes, each
/// is reported once. Returns false if one has changed.
pub fn check_events(world: &mut World) -> bool {
    let (node, db, before) = (world.members()[0], world.plan().db, terms(world));
    assert_eq!(
        world.request(node, "CONFIG SET notify-keyspace-events Ehx"),
        "OK"
    );
    let listener = world.connect(node);
    world.send(listener, &format!("PSUBSCRIBE __keyevent@{db}__:*expired"));
    assert!(
        world
            .wait_for_line(listener, Duration::from_secs(20))
            .is_some()
    );
    world.run_for(Duration::from_secs(1));
    let (mut expected, writer) = (BTreeMap::new(), world.connect(node));
    for number in 0..EXPIRING {
        let (key, ms) = match number % 3 {
            0 => (format!("event:{number}"), 1_000 + INTERVAL_MS * number),
            1 => (format!("{{event}}:{number}"), 1_000 + INTERVAL_MS * number),
            _ => (
                format!("{{event:{}}}:{number}", number % 7),
                1_000 + INTERVAL_MS * number,
            ),
        };
        world.send(
            writer,
            &match number % 2 {
                0 => format!("SET {key} value PX {ms}"),
                _ => format!("HSET {key} stays 1\nHSETEX {key} PX {ms} FIELDS 1 field value"),
            },
        );
        expected.insert(key, 1);
    }
    let (mut found, mut replies) = (BTreeMap::new(), 0);
    let mut receive = |world: &mut World| {
        replies += std::iter::from_fn(|| world.line(writer))
            .filter(|it| !it.starts_with('-'))
            .count();
        while let Some(line) = world.line(listener) {
            let key = line.rsplit(' ').next().filter(|it| it.contains("event"));
            key.into_iter()
                .for_each(|it| *found.entry(it.to_owned()).or_insert(0) += 1);
        }
        found.len() == EXPIRING
    };
    for round in 0..40 {
        let words = ["SPREAD event FORCE", "GATHER event"][round % 2];
        world.request(node, &format!("CLUSTER {words}"));
        super::finish(world);
        if world.run_within(Duration::from_millis(1), &mut receive) {
            break;
        }
    }
    world.run_within(Duration::from_secs(30), &mut receive);
    world.run_for(Duration::from_secs(3));
    receive(world);
    let is_calm =
        terms(world) == before && !world.is_closed(listener) && replies == EXPIRING * 3 / 2;
    if is_calm {
        assert_eq!(found, expected, "events of expired keys and fields");
    }
    [listener, writer]
        .into_iter()
        .for_each(|it| world.close(it));
    world.wait_until_replicas_are_equal();
    is_calm
}
