//! Finds the latest remaining state of a key among replicas whose logs end at different steps of a move.
//!
//! The *holders* of a key are:
//!
//! - each replica whose own layout gives it the key, whether the key exists there or not;
//! - a source that has handed a large bundle over, until its purge reaches the key;
//! - an outbox of `main` with an image of the key.
//!
//! The one that has seen the most steps has the latest state. That follows from the ledgers alone, so nodes that cannot
//! read each other's keys agree on it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::codec::{Encoded, Key};
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::layout::bundle::{Bundle, Stage};
use crate::command::loan::{Record, Return};
use crate::command::op::Action;
use crate::command::ranges::MAIN;
use crate::command::remote::is_image;
use crate::compact::{CollectMap, CompactSort};
use crate::shard::recovery::Recovery;
use crate::store::HashSeed;
use crate::store::databases::Databases;
use crate::store::ledger::State;

/// The layout, the locks and the outbox of a shard.
pub(in crate::directory) fn state(shard: &Recovery) -> &State {
    shard.store().ledger().latest()
}

/// Whether a shard has no write, like one that replaces a lost shard. Its keys count as unknown, not as absent.
pub(in crate::directory) fn is_replacement(shard: &Recovery) -> bool {
    shard.at_ms() == 0 && state(shard).layout().is_none()
}

/// A state of a shard. All replicas that have applied the same entry have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogEnd {
    pub(super) shard: u16,
    term: u64,
    index: u64,
}

impl LogEnd {
    /// That of a replica whose log is applied.
    pub(super) fn of(replica: &Recovery) -> LogEnd {
        LogEnd {
            shard: replica.number(),
            term: replica.applied().term,
            index: replica.applied().index,
        }
    }
}

/// The place of a key's state. Within one step, each variant has a later state than those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// The hidden keys that a source has not purged yet.
    Unpurged(LogEnd),
    /// The return of a step.
    StepImage,
    /// A replica that lacks the last entries of its shard.
    Earlier(LogEnd),
    /// The return of a unit, which the latest log of its lender lacks.
    UnitImage,
    /// The latest log of a shard.
    Latest(LogEnd),
}

/// A holder of a key. The greatest one has its latest state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Holder {
    /// The steps that precede its state.
    pub(super) steps: u64,
    place: Place,
    /// The time of its last write, in Unix milliseconds.
    pub(super) at_ms: u64,
}

impl Holder {
    /// The replica with the state; `None` for an outbox.
    pub(super) fn replica(self) -> Option<LogEnd> {
        match self.place {
            Place::Unpurged(end) | Place::Earlier(end) | Place::Latest(end) => Some(end),
            Place::StepImage | Place::UnitImage => None,
        }
    }
}

/// The replicas with the same layout.
struct Cohort {
    layout: Arc<Layout>,
    /// The latest one of each shard.
    holders: BTreeMap<u16, Holder>,
}

/// The rest of a large bundle in its source.
struct Unpurged {
    bundle: Bundle,
    /// The position from which its keys remain.
    start: u64,
    /// An empty store with the source's order of keys.
    order: Databases,
    holder: Holder,
}

/// The state of a key in an outbox.
struct Image {
    holder: Holder,
    operation: Vec<u8>,
}

/// The holders of all keys.
#[derive(Default)]
pub(super) struct Holders {
    /// The latest first.
    cohorts: Vec<Cohort>,
    unpurged: Vec<Unpurged>,
    /// By key and database.
    images: BTreeMap<Key, BTreeMap<u8, Image>>,
}

impl Holders {
    /// Adds the images in the outboxes. `shards` are the latest logs before their settlement.
    pub(super) fn add_outboxes(&mut self, shards: &[Recovery], earlier: &[Recovery]) {
        let Some(main) = shards.iter().find(|it| it.number() == MAIN) else {
            return;
        };
        let of_main = earlier.iter().filter(|it| it.number() == MAIN);
        for replica in of_main.chain([main]) {
            for returned in state(replica).outbox().values() {
                // A deposed leader may have logged a step that was never taken.
                if let Some(steps) = steps_after(returned).filter(|&it| it <= state(main).steps()) {
                    self.add_images(returned, steps, Place::StepImage);
                }
            }
        }
        let mut returns = Vec::from_iter(state(main).outbox().values());
        returns.compact_sort_by_key(|it| it.at_ms);
        for returned in returns {
            let lender = shards.iter().find(|it| it.number() == returned.lender);
            let lacks_lock =
                lender.is_some_and(|it| state(it).last_serial() < returned.lock.serial);
            if lacks_lock && steps_after(returned).is_none() {
                self.add_images(returned, state(main).steps(), Place::UnitImage);
            }
        }
    }

    fn add_images(&mut self, returned: &Return, steps: u64, place: Place) {
        let holder = Holder {
            steps,
            place,
            at_ms: returned.at_ms,
        };
        for change in encode::changes(&returned.changes).filter(is_image) {
            let Change::One(op) = change else { continue };
            // A step removes a key from one shard only to give it to another.
            if place == Place::StepImage && !matches!(op.action, Action::Put { .. }) {
                continue;
            }
            let known = self.images.entry(op.key.into()).or_default();
            if known.get(&op.db).is_none_or(|it| it.holder <= holder) {
                let mut operation = Vec::new();
                encode::encode_op(&op, &mut operation);
                known.insert(op.db, Image { holder, operation });
            }
        }
    }

    /// Adds the settled latest logs and the earlier replicas. `first` is the layout before all moves.
    pub(super) fn add_replicas(
        &mut self,
        shards: &[Recovery],
        earlier: &[Recovery],
        first: &Arc<Layout>,
    ) {
        let steps_by_shard: BTreeMap<u16, u64> = shards
            .iter()
            .map(|it| (it.number(), state(it).steps()))
            .collect_map();
        let latest = shards.iter().map(|it| (it, Place::Latest(LogEnd::of(it))));
        let others = earlier
            .iter()
            .map(|it| (it, Place::Earlier(LogEnd::of(it))));
        for (replica, place) in latest.chain(others).filter(|it| !is_replacement(it.0)) {
            let Some(&steps_max) = steps_by_shard.get(&replica.number()) else {
                continue;
            };
            let layout = state(replica).layout().unwrap_or(first);
            let steps = layout.boundary.steps.min(steps_max);
            let at_ms = replica.at_ms();
            self.add_to_cohort(
                layout,
                replica.number(),
                Holder {
                    steps,
                    place,
                    at_ms,
                },
            );
            let Some((bundle, start)) = purge_of(layout, replica.number()) else {
                continue;
            };
            // These keys have not changed since the handover, which precedes every layout with this purge.
            let layouts = shards
                .iter()
                .chain(earlier)
                .filter_map(|it| state(it).layout());
            let same = layouts
                .filter(|it| purge_of(it, replica.number()).is_some_and(|it| it.0 == bundle));
            self.unpurged.push(Unpurged {
                bundle: bundle.clone(),
                start,
                order: Databases::new(HashSeed(layout.seed.0, layout.seed.1)),
                holder: Holder {
                    steps: same.map(|it| it.boundary.steps).fold(steps, u64::min),
                    place: Place::Unpurged(LogEnd::of(replica)),
                    at_ms,
                },
            });
        }
        self.cohorts
            .compact_sort_by_key(|it| Reverse(it.layout.boundary.steps));
    }

    fn add_to_cohort(&mut self, layout: &Arc<Layout>, shard: u16, holder: Holder) {
        match self.cohorts.iter_mut().find(|it| it.layout == *layout) {
            Some(cohort) => {
                let known = cohort.holders.entry(shard).or_insert(holder);
                *known = holder.max(*known);
            }
            None => self.cohorts.push(Cohort {
                layout: Arc::clone(layout),
                holders: [(shard, holder)].into(),
            }),
        }
    }

    /// The latest replica whose own layout gives it a key, or all keys of a bundle with this name.
    pub(super) fn last_owner(&self, key: &[u8]) -> Option<Holder> {
        let mut last: Option<Holder> = None;
        for Cohort { layout, holders } in &self.cohorts {
            if last.is_some_and(|it| it.steps > layout.boundary.steps) {
                break;
            }
            last = last.max(holders.get(&layout.owner(key)).copied());
        }
        last
    }

    /// The time of the earliest replica that has seen fewer steps, in Unix milliseconds.
    pub(super) fn earliest_ms_before(&self, steps: u64) -> Option<u64> {
        let all = self.cohorts.iter().flat_map(|it| it.holders.values());
        all.filter(|it| it.steps < steps).map(|it| it.at_ms).min()
    }

    /// The holder with the latest state of a key; `None` if all of its holders are lost.
    pub(super) fn latest(&self, db: u8, key: &[u8]) -> Option<Holder> {
        let has_key =
            |it: &&Unpurged| it.bundle.contains(key) && it.order.hash(key).position() >= it.start;
        let unpurged = self.unpurged.iter().filter(has_key).map(|it| it.holder);
        let image = self.images.get(key).and_then(|it| it.get(&db));
        unpurged
            .chain(image.map(|it| it.holder))
            .chain(self.last_owner(key))
            .max()
    }

    /// The keys whose latest state is in an outbox, each with the encoded operation that gives it that state.
    pub(super) fn latest_images(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.images.iter().flat_map(move |(key, images)| {
            let latest = images
                .iter()
                .filter(move |it| self.latest(*it.0, key) == Some(it.1.holder));
            latest.map(move |it| (&key[..], &it.1.operation[..]))
        })
    }
}

/// The bundle that a shard purges after its handover, and the position that the purge has reached.
pub(super) fn purge_of(layout: &Layout, source: u16) -> Option<(&Bundle, u64)> {
    let copying = layout.copying().filter(|it| it.source == source)?;
    match copying.stage {
        Stage::Purging(shard, position) if shard == source => Some((&copying.bundle, position)),
        Stage::Purging(..) | Stage::Sending(..) => None,
    }
}

/// If a return is that of a step: the number of steps including this one.
pub(in crate::directory) fn steps_after(returned: &Return) -> Option<u64> {
    encode::changes(&returned.changes).find_map(|change| match change {
        Change::Loan(record) => match Record::decode(record) {
            Ok(Record::Step(boundary)) => Some(boundary.steps),
            _ => None,
        },
        _ => None,
    })
}
