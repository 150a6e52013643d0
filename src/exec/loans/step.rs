//! A step of a move: a unit in `main` that borrows an interval of hashes from all shards, and hands its keys over.
//!
//! Each shard gets the same record, and with it the removal of the keys that leave and the images of those that come.
//! No client sees these changes: they cause no notification, and no invalidation.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::command::codec::{Encoded, Key};
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::loan::Record;
use crate::command::op::Op;
use crate::command::session::united_numbers;
use crate::disk::header::MOVES_FORMAT;
use crate::engine::keyspace::KeyChanges;
use crate::exec::eviction;
use crate::node::Node;
use crate::store::HashSeed;
use crate::store::census::INDEX_BYTES;
use crate::store::departure::{Budget, Departure};
use crate::store::images;
use crate::testing::buggify;
use crate::testing::buggify::Size;

/// What a step should read in all shards together: a few milliseconds.
const KEYS: usize = 4_000;
const BYTES: usize = 1 << 20;

/// What a step should read. With a limited rate there are at least ten steps in a second.
pub fn budget(node: &Node) -> Budget {
    let rate = Some(node.config.values.number("move-rate") as usize).filter(|&it| it > 0);
    Budget {
        keys: buggify::size(Size::StepKeys, KEYS),
        bytes: rate.map_or(BYTES, |it| it.div_ceil(10).min(BYTES)),
    }
}

/// What leaves a shard that this node leads, among the keys that were alive at `at_ms`.
pub fn departure(
    node: &Node,
    shard: u16,
    positions: Range<u64>,
    at_ms: u64,
) -> (Departure, Vec<u8>) {
    let (store, Budget { keys, bytes }) = (node.engine.keyspace.shard(shard).store(), budget(node));
    match store.ledger().committed().layout() {
        Some(layout) => store.departure(
            (shard, layout),
            positions,
            Budget {
                keys: 2 * keys,
                bytes: 2 * bytes,
            },
            at_ms,
        ),
        None => (
            Departure {
                end: positions.start,
                ..Departure::default()
            },
            Vec::new(),
        ),
    }
}

/// Whether the keys of a shard are in the order of the running move. Those of an old cluster may still be rehashed.
pub fn is_ordered(node: &Node, shard: u16, positions: &Range<u64>) -> bool {
    let store = node.engine.keyspace.shard(shard).store();
    positions.is_empty()
        || store
            .ledger()
            .latest()
            .layout()
            .is_some_and(|it| HashSeed(it.seed.0, it.seed.1) == store.seed())
}

/// A step that is ready to be logged.
pub struct Handover {
    /// The position at which it ends.
    pub end: u64,
    /// By shard: its encoded changes.
    pub changes: Vec<Vec<u8>>,
    /// By shard: the bytes of memory that it gains.
    pub gains: Vec<i64>,
    /// Bytes of the keys that move.
    pub bytes: u64,
    /// The keys that stay where they are.
    pub pinned: BTreeMap<Key, u16>,
}

impl Handover {
    /// Distributes what the shards have found, by their numbers, up to the position that all have reached.
    pub fn of(layout: &Layout, found: &[(&Departure, &[u8])], node: &Node) -> Handover {
        let HashSeed(first, second) = node.engine.keyspace.shard(0).store().seed();
        let end = found
            .iter()
            .map(|it| it.0.end)
            .min()
            .expect("`main` takes part");
        let all_pinned = (0..)
            .zip(found)
            .flat_map(|(shard, it)| it.0.pinned.iter().map(move |key| (key.clone(), shard)));
        let pinned: BTreeMap<Key, u16> = all_pinned
            .filter(|it| layout.position(&it.0) < end)
            .collect();
        let next = Arc::new(layout.after_step(
            end,
            pinned.clone(),
            ((first, second), node.engine.at_ms()),
        ));
        let (changes, gains) = (
            vec![common_changes(layout, &next, found); found.len()],
            vec![0; found.len()],
        );
        let mut all = Handover {
            end,
            changes,
            gains,
            bytes: 0,
            pinned,
        };
        for (from, &(departure, mut images)) in found.iter().enumerate() {
            while let Ok((Change::One(Op { db, key, .. }), len)) = encode::decode(images)
                && (departure.end == end || layout.position(key) < end)
            {
                let to = usize::from(layout.to.owner(key));
                debug_assert_eq!(
                    [layout, &next].map(|it| usize::from(it.owner(key))),
                    [from, to],
                    "a key has one owner"
                );
                images::put(db, key, None, &mut all.changes[from]);
                all.changes[to].extend_from_slice(&images[..len]);
                all.gains[from] -= (len + INDEX_BYTES) as i64;
                all.gains[to] += (len + INDEX_BYTES) as i64;
                (all.bytes, images) = (all.bytes + len as u64, &images[len..]);
            }
        }
        all
    }
}

/// The changes that all shards get: the next layout, and the finished numbers.
fn common_changes(layout: &Layout, next: &Arc<Layout>, found: &[(&Departure, &[u8])]) -> Vec<u8> {
    let (mut out, mut finished) = (Vec::new(), BTreeMap::<u64, Vec<u8>>::new());
    let is_known = layout.boundary.is_shared && layout.at(next.boundary) == **next;
    for record in (!is_known)
        .then(|| Record::Layout(Arc::clone(next)))
        .into_iter()
        .chain([Record::Step(next.boundary)])
    {
        encode::encode(&Change::Loan(&record.encode()), &mut out);
    }
    for (&session, numbers) in found.iter().flat_map(|it| &it.0.finished) {
        let known = finished.entry(session).or_default();
        *known = united_numbers(known, numbers);
    }
    finished.iter().for_each(|(&session, numbers)| {
        encode::encode(&Change::Finished(session, numbers), &mut out);
    });
    out
}

/// Whether the changes of a return are those of a step.
pub fn is_step(changes: &[u8]) -> bool {
    matches!(encode::changes(changes).next(), Some(Change::Loan(_)))
}

/// Executes the changes of a step in a shard that this node leads. The next record joins the same entry.
pub fn apply(node: &mut Node, shard: u16, changes: &[u8]) {
    eviction::send_departing(node, shard, changes);
    let (at_ms, engine) = (node.engine.at_ms(), &mut node.engine);
    engine.log.raise_version(MOVES_FORMAT);
    engine.keyspace.begin_unit();
    for change in encode::changes(changes) {
        engine
            .keyspace
            .change(shard, &change, at_ms, &mut KeyChanges::default());
    }
    debug_assert!(engine.keyspace.ledger(shard).is_stepping());
}
