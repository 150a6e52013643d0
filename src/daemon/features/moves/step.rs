//! A step of a move: a unit in `main` that borrows an interval of hashes from all shards, and hands its keys over.
//!
//! Each shard gets the same record, and with it the removal of the keys that leave and the images of those that come.
//! No client sees these changes: they cause no notification, and no invalidation.

pub mod copying;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::step::copying::Advance;
use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::loan::Record;
use crate::command::op::Op;
use crate::command::session::united_numbers;
use crate::directory::formats::layout_format;
use crate::engine::keyspace::KeyChanges;
use crate::features::eviction;
use crate::features::loans::cold_keys;
use crate::node::{Config, Engine, Node};
use crate::store::census::INDEX_BYTES;
use crate::store::departure::{Departure, StepRequest};
use crate::store::moving::budget::Budget;
use crate::store::{HashSeed, images};
use crate::testing::buggify::{self, Size};

/// What a step should read in all shards together: a few milliseconds.
const KEYS: usize = 4_000;
const BYTES: usize = 1 << 20;

/// What a step should read. With a limited rate there are at least ten steps in a second.
pub fn budget(config: &Config) -> Budget {
    let rate = Some(config.values.number("move-rate") as usize).filter(|&it| it > 0);
    Budget {
        keys: buggify::size(Size::StepKeys, KEYS),
        bytes: rate.map_or(BYTES, |it| it.div_ceil(10).min(BYTES)),
    }
}

/// What leaves a shard that this node leads.
pub fn departure(node: &mut Node, shard: u16, positions: Range<u64>) -> (Departure, Vec<u8>) {
    let (Budget { keys, bytes }, keyspace) = (budget(&node.config), &node.engine.keyspace);
    let Some(layout) = keyspace.ledger(shard).committed().layout().cloned() else {
        let departure = Departure {
            end: positions.start,
            ..Departure::default()
        };
        return (departure, Vec::new());
    };
    node.moves.departures = node.moves.departures.wrapping_add(1);
    let term = keyspace.term(shard);
    let request = StepRequest {
        shard,
        layout: &layout,
        positions,
        budget: Budget {
            keys: 2 * keys,
            bytes: 2 * bytes,
        },
        term,
        token: term << 32 | u64::from(node.moves.departures),
        at_ms: node.engine.at_ms(),
    };
    let store = node.engine.keyspace.shard_mut(shard).store_mut();
    let mut cold = Vec::new();
    let departure = store.departure(&request, &mut cold);
    cold_keys::keep_for_step(node, shard, cold);
    departure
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
    /// Its end, and what it does with a large bundle.
    pub advance: Advance,
    /// The layout after it.
    pub next: Arc<Layout>,
    /// By shard: its encoded changes.
    pub changes: Vec<Vec<u8>>,
    /// By shard: the bytes of memory that it gains.
    pub gains: Vec<i64>,
    /// Bytes of the keys that move, or are copied.
    pub bytes: u64,
}

impl Handover {
    /// Distributes what the shards have found, by their numbers, up to the position that all have reached.
    /// `lacks_space`: a large bundle does not fit its target.
    pub fn of(
        layout: &Layout,
        found: &[(&Departure, &[u8])],
        engine: &Engine,
        lacks_space: bool,
    ) -> Handover {
        let HashSeed(first, second) = engine.keyspace.shard(0).store().seed();
        let departures: Vec<&Departure> = found.iter().map(|it| it.0).collect();
        let advance = Advance::of(layout, &departures, lacks_space);
        let end = advance.end;
        let mut stepped = layout.with_copying(advance.copying.clone(), advance.stayed.as_ref());
        for (shard, departure) in (0..).zip(&departures) {
            let passed = departure
                .pinned
                .iter()
                .filter(|it| layout.position(it) < end);
            stepped
                .to
                .pinned
                .extend(passed.map(|key| (key.clone(), shard)));
        }
        let next = Arc::new(stepped.after_step(end, ((first, second), engine.at_ms())));
        let mut gains = vec![0; found.len()];
        if let Some((shard, _)) = advance.records {
            gains[usize::from(shard)] = advance.bytes.cast_signed();
        }
        let mut all = Handover {
            changes: first_changes(layout, &next, &departures, &advance),
            gains,
            bytes: advance.bytes,
            advance,
            next: Arc::clone(&next),
        };
        for new in &mut all.changes[layout.shards.into()..] {
            engine.keyspace.shard(0).store().put_definitions(new);
        }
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

/// By shard: the records of a step, the finished numbers, and the removal of a bundle that was copied.
fn first_changes(
    layout: &Layout,
    next: &Arc<Layout>,
    found: &[&Departure],
    advance: &Advance,
) -> Vec<Vec<u8>> {
    let encoded = |record: Record| {
        let mut out = Vec::new();
        encode::encode(&Change::Loan(&record.encode()), &mut out);
        out
    };
    let (mut step, mut finished) = (encoded(Record::Step(next.boundary)), BTreeMap::new());
    for (&session, numbers) in found.iter().flat_map(|it| &it.finished) {
        let known: &mut Vec<u8> = finished.entry(session).or_default();
        *known = united_numbers(known, numbers);
    }
    for (&session, numbers) in &finished {
        encode::encode(&Change::Finished(session, numbers), &mut step);
    }
    let is_known = layout.boundary.is_shared && layout.at(next.boundary) == **next;
    let new = (!is_known).then(|| encoded(Record::Layout(Arc::clone(next))));
    let of_shard = |shard: u16| {
        let own = |it: &Option<(u16, Bytes)>| it.clone().filter(|it| it.0 == shard).map(|it| it.1);
        let mut out = new.clone().unwrap_or_default();
        out.extend_from_slice(&own(&advance.records).unwrap_or_default());
        if !is_known && next.extension.is_some() {
            let marking = next.copying().and_then(|it| it.marking(shard));
            out.extend(encoded(Record::Mark(marking)));
        }
        out.extend_from_slice(&step);
        out.extend_from_slice(&own(&advance.removals).unwrap_or_default());
        out
    };
    (0..found.len() as u16).map(of_shard).collect()
}

/// Whether the changes of a return are those of a step.
pub fn is_step(changes: &[u8]) -> bool {
    matches!(encode::changes(changes).next(), Some(Change::Loan(_)))
}

/// Executes the changes of a step in a shard that this node leads. The next record joins the same entry.
pub fn apply(node: &mut Node, shard: u16, changes: &[u8]) {
    eviction::send_departing(node, shard, changes);
    let (at_ms, engine) = (node.engine.at_ms(), &mut node.engine);
    engine.keyspace.begin_unit();
    for change in encode::changes(changes) {
        engine
            .keyspace
            .change(shard, &change, at_ms, &mut KeyChanges::default());
    }
    let ledger = engine.keyspace.ledger(shard);
    debug_assert!(ledger.is_stepping());
    let format = layout_format(ledger.latest().layout().expect("a step follows a layout"));
    engine.log.raise_version(format);
}
