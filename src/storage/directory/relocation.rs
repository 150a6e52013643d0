//! Gives shards whose logs end at different steps of a move one layout, and puts each key into its owner.
//!
//! The latest layout decides the owners. A shard that has missed a step gets each of its keys from the latest of its
//! [holders], which may be an earlier replica of another shard.
//!
//! Invariants:
//!
//! - A shard that has seen all steps gets no key, and loses none of its own.
//! - The partial copy of a large bundle never replaces a value that a holder has. If it is used, a warning names it.

pub(super) mod holders;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::holders::{Holder, Holders, LogEnd, is_replacement, state};
use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::layout::bundle::{Bundle, Stage};
use crate::command::loan::Record;
use crate::compact::CollectMap;
use crate::date;
use crate::shard::recovery::Recovery;
use crate::store::{Entry, Stamp, images};

/// Encoded changes, by shard.
pub(super) type Changes = BTreeMap<u16, Vec<u8>>;

/// Whether a replica may have keys that a move has taken from a later replica of its shard.
pub(super) fn may_have_moved_keys(earlier: &Recovery, later: &Recovery) -> bool {
    let mut returns = state(earlier).outbox().values();
    state(earlier).steps() != state(later).steps()
        || returns.any(|it| holders::steps_after(it).is_some())
}

/// The latest layout of these shards; `None` before the first move.
pub fn latest_layout(shards: &[Recovery]) -> Option<&Arc<Layout>> {
    let layouts = shards.iter().filter_map(|it| state(it).layout());
    layouts.max_by_key(|it| (it.boundary.steps, it.boundary.version))
}

/// The changes that give a shard this layout, and show its hidden keys. Those that follow in their entry count
/// as a step.
pub(super) fn layout_changes(layout: &Arc<Layout>) -> Vec<u8> {
    let mut records = vec![Record::Layout(Arc::clone(layout))];
    if layout.extension.is_some() {
        // No source has its copier after a restart, so a copy begins again.
        records.push(Record::Mark(None));
    }
    records.push(Record::Step(layout.boundary));
    let mut out = Vec::new();
    for record in records {
        encode::encode(&Change::Loan(&record.encode()), &mut out);
    }
    out
}

/// Applies encoded changes to their shards.
pub(super) fn apply_changes(changes: &Changes, shards: &mut [Recovery]) {
    for shard in shards {
        let own = changes.get(&shard.number());
        let at = Stamp::committed(shard.at_ms());
        for change in own.into_iter().flat_map(|it| encode::changes(it)) {
            shard.store_mut().change(&change, at, &mut |_, _, _| {});
        }
    }
}

/// Shows the hidden keys of these replicas, so that a [`Relocation`] finds them.
pub(super) fn show_hidden(replicas: &mut [Recovery]) {
    let record = Record::Mark(None).encode();
    for replica in replicas {
        let at = Stamp::committed(replica.at_ms());
        replica
            .store_mut()
            .change(&Change::Loan(&record), at, &mut |_, _, _| {});
    }
}

/// The result of a relocation for one key of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is in its owner, or its owner is missing.
    Stays,
    /// Another holder has a later state.
    Dropped,
    /// Its owner needs this value.
    Moves,
    /// It belongs to a partial copy. Its owner needs it only if no holder has the key.
    Spare,
}

/// The keys of a large bundle that its target has received before a handover.
struct PartialCopy {
    bundle: Bundle,
    /// The steps that the target has seen.
    steps: u64,
}

/// The places of the keys, if a shard has missed a step.
pub(super) struct Relocation {
    layout: Arc<Layout>,
    /// The latest log of each shard that is present.
    ends: BTreeMap<u16, LogEnd>,
    /// The shards that have missed a step.
    behind: BTreeSet<u16>,
    holders: Holders,
    copies: BTreeMap<LogEnd, PartialCopy>,
    /// Whether partial copies are left out, because directories that were not read may have their keys whole.
    omits_copies: bool,
}

impl Relocation {
    /// That of the latest log of each shard, to which `settlement` is not applied yet, and of their `earlier` replicas.
    /// Outlines suffice. `None` if all shards then have the same step.
    pub(super) fn of(
        shards: &[Recovery],
        settlement: &Changes,
        earlier: &[Recovery],
    ) -> Option<Relocation> {
        let layout = Arc::clone(latest_layout(shards)?);
        let present = shards
            .iter()
            .filter(|it| it.has_replica() && it.number() < layout.shards);
        let mut outlines: Vec<Recovery> = present.map(Recovery::outline).collect();
        let mut holders = Holders::default();
        holders.add_outboxes(&outlines, earlier);
        apply_changes(settlement, &mut outlines);
        let behind = outlines.iter().filter(|it| has_missed_step(it, &layout));
        let behind: BTreeSet<u16> = behind.map(Recovery::number).collect();
        if behind.is_empty() {
            return None;
        }
        holders.add_replicas(
            &outlines,
            earlier,
            &Arc::new(Layout::first(layout.first_shards)),
        );
        let copy = |it| Some((LogEnd::of(it), partial_copy(it)?));
        // A copy that has begun again may have fewer keys than its earlier attempt.
        let is_abandoned = |replica: &&Recovery| {
            let latest = outlines.iter().find(|it| it.number() == replica.number());
            latest.is_some_and(|it| copier(it).is_none() || copier(it) != copier(replica))
        };
        let abandoned = earlier.iter().filter(is_abandoned);
        Some(Relocation {
            ends: outlines
                .iter()
                .map(|it| (it.number(), LogEnd::of(it)))
                .collect_map(),
            copies: outlines.iter().chain(abandoned).filter_map(copy).collect(),
            omits_copies: false,
            layout,
            behind,
            holders,
        })
    }

    /// For a tool that reads only some directories: leaves the partial copies out unless `shards` are all shards.
    pub(super) fn omit_copies_if_incomplete(&mut self, shards: &[Recovery]) {
        let with_data = shards
            .iter()
            .filter(|it| self.ends.contains_key(&it.number()) && !is_replacement(it));
        self.omits_copies = with_data.count() < self.layout.shards.into();
    }

    /// The keys that may be lost or incomplete, as sentences. The caller reports the shards that are `lost`.
    pub(super) fn warnings(&self, lost: &[u16]) -> Vec<String> {
        let mut warnings = Vec::new();
        let behind = Vec::from_iter(self.behind.iter().filter(|it| !lost.contains(it)));
        if !behind.is_empty() {
            warnings.push(format!(
                "the logs of the shards {behind:?} end at an earlier step of a move: keys that have moved into them since may be \
                 missing or have earlier values"
            ));
        }
        if let Some(at_ms) = self.holders.earliest_ms_before(self.layout.boundary.steps) {
            warnings.push(format!(
                "keys that have moved are taken from earlier logs if no later one has them; the earliest ends at {}",
                date::format(at_ms)
            ));
        }
        for PartialCopy { bundle, steps } in self.copies.values() {
            let result = match self.holders.last_owner(bundle.name()) {
                Some(holder) if holder.steps >= *steps => continue,
                _ if self.omits_copies => "it is left out; marline recover keeps it",
                Some(_) => {
                    "an earlier, whole state is used; keys that only the copy has may be incomplete"
                }
                None => "its keys may be missing or be incomplete",
            };
            let name = bundle.name().escape_ascii();
            warnings.push(format!(
                "the last copy of the key or tag \"{name}\" was interrupted: {result}"
            ));
        }
        warnings.dedup();
        warnings
    }

    /// Whether the log of a key's owner lacks it, and no holder has it from `at_ms` or later.
    pub(super) fn is_lost_since(&self, db: u8, key: &[u8], at_ms: u64) -> bool {
        let owner = self.layout.owner(key);
        let is_outdated =
            |it: Holder| it.replica().as_ref() != self.ends.get(&owner) && it.at_ms < at_ms;
        self.behind.contains(&owner) && self.holders.latest(db, key).is_none_or(is_outdated)
    }

    /// A lower bound on the bytes of the keys that these replicas give to other shards.
    pub(super) fn moved_bytes(&self, replicas: &[Recovery]) -> usize {
        let mut bytes = 0;
        for replica in replicas {
            self.for_each(replica, Fate::Moves, &mut |_, key, entry| {
                bytes += key.len() + entry.flat().len();
            });
        }
        bytes
    }

    fn fate(&self, replica: LogEnd, db: u8, key: &[u8]) -> Fate {
        let owner = self.layout.owner(key);
        let is_latest_log = self.ends.get(&replica.shard) == Some(&replica);
        let kept =
            match is_latest_log && (replica.shard == owner || !self.ends.contains_key(&owner)) {
                true => Fate::Stays,
                false => Fate::Moves,
            };
        if replica.shard == owner && is_latest_log && !self.behind.contains(&owner) {
            return Fate::Stays;
        }
        let holder = self.holders.latest(db, key);
        let copy = self
            .copies
            .get(&replica)
            .filter(|it| it.bundle.contains(key));
        let fate = match (copy, holder) {
            (Some(_), _) if self.omits_copies => Fate::Dropped,
            (Some(copy), Some(holder)) if holder.steps < copy.steps => Fate::Spare,
            (Some(_), None) if kept == Fate::Moves => Fate::Spare,
            (None, Some(holder)) if holder.replica() == Some(replica) => kept,
            (_, None) if is_latest_log => kept,
            _ => Fate::Dropped,
        };
        match fate {
            Fate::Moves | Fate::Spare if !self.behind.contains(&owner) => Fate::Dropped,
            fate => fate,
        }
    }

    /// Visits the keys with this fate, in a replica whose hidden keys are [shown](show_hidden).
    pub(super) fn for_each(
        &self,
        replica: &Recovery,
        fate: Fate,
        visit: &mut dyn FnMut(u8, &[u8], Entry<'_>),
    ) {
        if !self.ends.contains_key(&replica.number()) {
            return;
        }
        let end = LogEnd::of(replica);
        replica.store().for_each(0, &mut |db, key, stored| {
            if self.fate(end, db, key) == fate {
                visit(db, key, stored.read());
            }
        });
    }

    /// The changes that need no keys of other shards: the layout, the removal of the keys that do not stay, and the
    /// images of the outboxes. `shards` are settled, and their hidden keys are [shown](show_hidden).
    pub(super) fn local_changes(&self, shards: &[Recovery]) -> Changes {
        let mut changes = Changes::new();
        for shard in shards {
            let Some(&end) = self.ends.get(&shard.number()) else {
                continue;
            };
            let mut own = layout_changes(&self.layout);
            shard.store().for_each(0, &mut |db, key, _| {
                if self.fate(end, db, key) != Fate::Stays {
                    images::put(db, key, None, &mut own);
                }
            });
            changes.insert(shard.number(), own);
        }
        for (key, operation) in self.holders.latest_images() {
            let owner = self.layout.owner(key);
            if self.behind.contains(&owner) {
                changes
                    .entry(owner)
                    .or_default()
                    .extend_from_slice(operation);
            }
        }
        changes
    }

    /// All changes, if the settled `shards` and their `earlier` replicas are in memory.
    pub(super) fn changes(&self, shards: &mut [Recovery], earlier: &mut [Recovery]) -> Changes {
        show_hidden(shards);
        show_hidden(earlier);
        let mut changes = self.local_changes(shards);
        let mut put = |db: u8, key: &[u8], entry: Entry<'_>| {
            images::put(
                db,
                key,
                Some(entry),
                changes.entry(self.layout.owner(key)).or_default(),
            );
        };
        let replicas: BTreeMap<LogEnd, &Recovery> = earlier
            .iter()
            .chain(&*shards)
            .map(|it| (LogEnd::of(it), it))
            .collect_map();
        // Later copies overwrite earlier ones, and whole values overwrite both.
        for end in self.copies.keys() {
            self.for_each(replicas[end], Fate::Spare, &mut |db, key, entry| {
                let owner = self.ends[&self.layout.owner(key)];
                let has_image = self
                    .holders
                    .latest(db, key)
                    .is_some_and(|it| it.replica().is_none());
                let stays = self.fate(owner, db, key) == Fate::Stays
                    && replicas[&owner].store().lookup(db, key, 0).is_some();
                if !has_image && !stays {
                    put(db, key, entry);
                }
            });
        }
        for replica in replicas.values() {
            self.for_each(replica, Fate::Moves, &mut put);
        }
        changes
    }
}

/// Whether a log ends before the last step of a layout, or with another attempt of it: that of a deposed leader.
fn has_missed_step(shard: &Recovery, layout: &Layout) -> bool {
    let own = state(shard)
        .layout()
        .map(|it| it.boundary)
        .unwrap_or_default();
    let latest = layout.boundary;
    own.steps < latest.steps || own.version == latest.version && own.start != latest.start
}

/// The token of the copier whose pieces are sent at the end of a log.
fn copier(shard: &Recovery) -> Option<u64> {
    match state(shard).layout()?.copying()?.stage {
        Stage::Sending(token, _) => Some(token),
        Stage::Purging(..) => None,
    }
}

/// The hidden keys of a shard, unless they are the rest of a bundle that it has handed over.
fn partial_copy(shard: &Recovery) -> Option<PartialCopy> {
    let marking = state(shard).marking().filter(|it| it.is_hidden)?;
    let is_source = holders::purge_of(state(shard).layout()?, shard.number()).is_some();
    (!is_source).then(|| PartialCopy {
        bundle: marking.bundle.clone(),
        steps: state(shard).steps(),
    })
}
