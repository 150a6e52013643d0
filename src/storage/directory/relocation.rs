//! Gives shards whose logs end at different steps of a move one layout, and puts each key into its owner.
//!
//! The latest layout decides. If a key is in two shards, the one that has seen more steps has the later value. A key
//! that has left one shard and has not reached the log of the other is lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::layout::{Layout, POSITIONS};
use crate::command::loan::Record;
use crate::command::ranges::MAIN;
use crate::shard::recovery::Recovery;
use crate::store::ledger::State;
use crate::store::{Entry, images};

fn state(shard: &Recovery) -> &State {
    shard.store().ledger().latest()
}

/// The latest layout of these shards; `None` before the first move.
pub fn latest_layout(shards: &[Recovery]) -> Option<&Arc<Layout>> {
    let layouts = shards.iter().filter_map(|it| state(it).layout());
    layouts.max_by_key(|it| (it.boundary.steps, it.boundary.version))
}

/// The changes that give a shard this layout. Those that follow in their entry count as a step.
pub(super) fn layout_changes(layout: &Arc<Layout>) -> Vec<u8> {
    changes_with(layout, false)
}

/// As [`layout_changes`]. With `shows_copy`, the hidden keys become keys of the shard.
fn changes_with(layout: &Arc<Layout>, shows_copy: bool) -> Vec<u8> {
    let mut out = Vec::new();
    // A copy may lack pieces. No source has its copier after a restart, so it begins again.
    let purge = (!shows_copy).then_some(Record::Purge(0, POSITIONS));
    let unmarking = purge.into_iter().chain([Record::Mark(None)]);
    for record in [Record::Layout(Arc::clone(layout))]
        .into_iter()
        .chain(unmarking.filter(|_| layout.extension.is_some()))
        .chain([Record::Step(layout.boundary)])
    {
        encode::encode(&Change::Loan(&record.encode()), &mut out);
    }
    out
}

/// The layouts at the ends of the logs, before the outbox of `main` is applied.
pub(super) struct Relocation {
    latest: Arc<Layout>,
    /// By shard: its own layout, and whether its log reaches a lock that the outbox ends.
    ends: BTreeMap<u16, (Arc<Layout>, bool)>,
}

impl Relocation {
    /// That of these shards; `None` before the first move.
    pub(super) fn of(shards: &[Recovery]) -> Option<Relocation> {
        let latest = Arc::clone(latest_layout(shards)?);
        let (first, main) = (
            Arc::new(Layout::first(latest.first_shards)),
            shards.iter().find(|it| it.number() == MAIN),
        );
        let end = |shard: &Recovery| {
            let mut returns = main.into_iter().flat_map(|it| state(it).outbox().values());
            let is_continued = returns
                .any(|it| it.lender == shard.number() && state(shard).lock(it.lock).is_some());
            (
                shard.number(),
                (
                    Arc::clone(state(shard).layout().unwrap_or(&first)),
                    is_continued,
                ),
            )
        };
        let ends = shards
            .iter()
            .filter(|it| it.has_replica() && it.number() < latest.shards)
            .map(end)
            .collect();
        Some(Relocation { latest, ends })
    }

    /// After the outbox is applied: the shards that have missed a step.
    pub(super) fn behind(&self, shards: &[Recovery]) -> Vec<u16> {
        let steps = self.latest.boundary.steps;
        let is_behind = |shard: &&Recovery| match self.ends.get(&shard.number()) {
            Some((_, true)) => state(shard).steps() < steps,
            Some((own, false)) => own.boundary.steps < steps,
            None => false,
        };
        shards
            .iter()
            .filter(is_behind)
            .map(Recovery::number)
            .collect()
    }

    /// After the outbox is applied: the shards that are [behind](Self::behind), those with earlier values first.
    pub(super) fn behind_by_age(&self, shards: &[Recovery]) -> Vec<u16> {
        let mut behind = self.behind(shards);
        behind.sort_by_key(|it| self.ends[it].0.boundary.steps);
        behind
    }

    /// After the outbox is applied: the encoded changes that give each shard the latest layout.
    pub(super) fn layouts(&self, shards: &[Recovery]) -> BTreeMap<u16, Vec<u8>> {
        let present = || {
            shards
                .iter()
                .filter(|it| self.ends.contains_key(&it.number()))
        };
        // True if the owner's log ends before the handover, and no other shard has the keys.
        let is_last_copy = |shard: &Recovery| {
            let marking = state(shard).marking().filter(|it| it.is_hidden);
            marking.map(|it| it.bundle.name()).is_some_and(|name| {
                let has_keys = |other: &Recovery| {
                    let layout = state(other)
                        .layout()
                        .unwrap_or(&self.ends[&other.number()].0);
                    layout.owner(name) == other.number()
                };
                self.latest.owner(name) == shard.number() && !present().any(has_keys)
            })
        };
        present()
            .map(|it| (it.number(), changes_with(&self.latest, is_last_copy(it))))
            .collect()
    }

    /// After the outbox is applied: visits the keys of the shard `from` that have another owner. A key whose owner is
    /// missing stays.
    pub(super) fn for_each_misplaced(
        &self,
        shards: &[Recovery],
        from: u16,
        visit: OnMisplaced<'_>,
    ) {
        let with_layout = shards
            .iter()
            .filter_map(|it| Some((it.number(), (it.store(), &self.ends.get(&it.number())?.0))));
        let stores: BTreeMap<u16, _> = with_layout.collect();
        let (store, own) = stores[&from];
        store.for_each(0, &mut |db, key, entry| {
            let to = self.latest.owner(key);
            let Some((target, theirs)) = stores.get(&to).filter(|_| to != from) else {
                return;
            };
            let has_arrived = match theirs.owner(key) == to {
                true => theirs.boundary.steps >= own.boundary.steps,
                false => target.lookup(db, key, 0).is_some(),
            };
            visit(db, key, (!has_arrived).then_some((to, entry)));
        });
    }

    /// After the outbox is applied: the encoded changes of each shard.
    pub(super) fn changes(&self, shards: &[Recovery]) -> BTreeMap<u16, Vec<u8>> {
        let mut changes = self.layouts(shards);
        // Later values overwrite earlier ones.
        for from in self.behind_by_age(shards) {
            self.for_each_misplaced(shards, from, &mut |db, key, missing| {
                images::put(db, key, None, changes.entry(from).or_default());
                if let Some((to, entry)) = missing {
                    images::put(db, key, Some(entry), changes.entry(to).or_default());
                }
            });
        }
        changes
    }
}

/// Receives a key with its database. If it has not arrived at its owner, that owner and the value follow.
type OnMisplaced<'v> = &'v mut dyn FnMut(u8, &[u8], Option<(u16, Entry<'_>)>);

/// The warning about shards that are [behind](Relocation::behind).
pub(super) fn warning(behind: &[u16]) -> String {
    format!(
        "the logs of the shards {behind:?} end at an earlier step of a move: keys that have moved into them since may be \
         missing, be incomplete or have earlier values"
    )
}
