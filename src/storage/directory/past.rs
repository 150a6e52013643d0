//! Earlier states of a data directory, from its snapshots, its log and its [history](crate::disk::history).
//!
//! ```text
//!   Past::read   the whole log ─▶ for each shard: the states that the files contain, and where the wanted time is
//!   plan         for each shard: a directory, a snapshot, and the last entry to apply
//!   Past::load   those snapshots, and the log once more
//! ```
//!
//! A state always ends between two entries, so it never has half of a transaction. The directory is neither locked nor
//! changed: its node may be running.

pub mod flushes;
pub mod saving;
#[cfg(test)]
mod tests;
pub mod timeline;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::overflow::Overflow;
use crate::command::encode::{self, Change};
use crate::disk::encryption::{KEY_BYTES, Keyring};
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::wal::manifest::{self, Manifest};
use crate::disk::wal::replay::{self, End};
use crate::disk::{Damage, Disk};
use crate::shard::committed::{Committed, Step};
use crate::shard::meta::{Meta, Part};
use crate::shard::recovery::Recovery;
use crate::shard::section;
use crate::shard::state::NO_REPLICA;
use crate::topology::map::Map;

use super::files::{self, MAP};
use super::identity::{self, Identity};
use super::{loading, map_file, relocation};
use flushes::{Command, Flush, Listed};
use timeline::Timeline;
use view::View;

/// A file that its node changes while it is read looks damaged, but not each time.
const ATTEMPTS: usize = 3;

/// Receives each committed change with its shard and its step.
pub type OnChange<'c> = &'c mut dyn FnMut(u16, &Step<'_>, &Change<'_>);
type OnStep<'s> = &'s mut dyn FnMut(u16, &Step<'_>) -> Result<(), String>;

/// The files of a directory, ready to be read.
struct Reader {
    view: Arc<View>,
    keyring: Option<Arc<Keyring>>,
    shards: u16,
    /// The snapshots, by shard and age.
    snapshots: Vec<Part>,
}

/// What the files of a directory contain.
pub struct Past {
    reader: Reader,
    /// The identity of its node.
    pub identity: Identity,
    /// The cluster map, if that is a member.
    pub map: Option<Map>,
    /// The shards with keys, by their numbers.
    pub timelines: Vec<Timeline>,
    flushes: Vec<flushes::Part>,
    /// Lets its shards spill while they are loaded.
    overflow: Option<Overflow>,
}

/// How a state of a shard is restored. The greater of two plans is the better one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Plan {
    /// The latest term in the directory. The last entries of an earlier one may be those of a deposed leader.
    pub term: u64,
    /// Whether the log has a later entry, which proves that no earlier one is missing.
    pub is_followed: bool,
    /// Index of the last entry.
    pub last: u64,
    /// Index of the snapshot to begin with; 0: none.
    pub origin: u64,
    /// Position of the directory among the given ones.
    pub directory: usize,
}

impl Reader {
    fn secret(&self, id: u32) -> Option<[u8; KEY_BYTES]> {
        self.keyring.as_ref()?.secret(id)
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.view) as Arc<dyn Disk>
    }

    fn find_snapshots(&mut self) -> Result<(), Damage> {
        for file in self.view.list().unwrap_or_default() {
            if let Some(place) =
                files::parse_snapshot_name(&file.name).filter(|it| it.0 < self.shards)
            {
                let (_, meta) =
                    SnapshotReader::open(self.disk(), &file.name, &|id| self.secret(id))?;
                match Meta::decode(&meta).as_ref().map(|meta| &meta.parts[..]) {
                    Ok([part]) if (part.shard, part.applied.index) == place => {
                        self.snapshots.push(part.clone());
                    }
                    _ => {
                        return Err(Damage::new(
                            &file.name,
                            0,
                            "its contents differ from its name",
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Passes the committed entries of all shards with keys to `on_step`.
    fn replay(&self, on_step: OnStep<'_>) -> Result<End, Damage> {
        let mut logs: Vec<Committed> = (0..self.shards).map(|_| Committed::default()).collect();
        for Part { shard, applied, .. } in &self.snapshots {
            logs[usize::from(*shard)].add_snapshot(applied.index, applied.term);
        }
        let end = replay::replay(&*self.view, &|id| self.secret(id), &mut |record| {
            for section in section::read(record.payload)? {
                if let Some(log) = logs.get_mut(usize::from(section.shard)) {
                    log.add(&section, &mut |step| on_step(section.shard, step))?;
                }
            }
            Ok(())
        })?;
        for (shard, log) in (0..).zip(&mut logs) {
            let finished = log.finish(&mut |step| on_step(shard, step));
            finished.map_err(|reason| Damage::new("the log", 0, reason))?;
        }
        Ok(end)
    }
}

impl Past {
    /// Reads a directory, for a restore that leaves out the writes from `until_ms` on. One of the keyrings is its own.
    ///
    /// # Errors
    /// A file is damaged, or its key is missing. Rarely, the node has written to a file while it was read.
    pub fn read(
        disk: &Arc<dyn Disk>,
        keyrings: &[Arc<Keyring>],
        until_ms: u64,
        on_change: OnChange<'_>,
    ) -> Result<Past, Damage> {
        let identity = identity::read(Arc::clone(disk))?;
        let manifest = Manifest::read(&**disk, &identity.node)?;
        let view =
            View::open(disk).map_err(|error| Damage::unreadable("the directory", 0, &error))?;
        let errors =
            |keyring: &&Arc<Keyring>| replay::opening_errors(&view, &|id| keyring.secret(id)).len();
        let keyring = keyrings.iter().min_by_key(errors).cloned();
        let has_map = view
            .list()
            .is_ok_and(|listed| listed.iter().any(|file| file.name == MAP));
        let mut past = Past {
            reader: Reader {
                view: Arc::new(view),
                keyring,
                shards: identity.shards,
                snapshots: Vec::new(),
            },
            map: has_map
                .then(|| map_file::read(Arc::clone(disk)))
                .transpose()?,
            timelines: (0..identity.shards).map(|_| Timeline::default()).collect(),
            flushes: Vec::new(),
            overflow: None,
            identity,
        };
        let surveyed = past.survey(&manifest, until_ms, on_change);
        surveyed.map_err(|damage| past.reader.view.locate(damage))?;
        Ok(past)
    }

    fn survey(
        &mut self,
        manifest: &Manifest,
        until_ms: u64,
        on_change: OnChange<'_>,
    ) -> Result<(), Damage> {
        self.reader.find_snapshots()?;
        for part in &self.reader.snapshots {
            let timeline = &mut self.timelines[usize::from(part.shard)];
            timeline.term = timeline.term.max(part.applied.term);
            timeline.is_absent = part.replica == NO_REPLICA;
            timeline
                .snapshots
                .extend((!timeline.is_absent).then_some(part.applied));
        }
        let end = self.reader.replay(&mut |shard, step| {
            self.timelines[usize::from(shard)].add(step, until_ms);
            let (mut changes, mut earlier_writes) = (step.changes, 0);
            while !changes.is_empty() {
                let (change, used) = encode::decode(changes).map_err(|error| error.to_string())?;
                let part = |command| flushes::Part {
                    at_ms: step.at_ms,
                    shard,
                    before: step.after,
                    command,
                    earlier_writes,
                };
                self.flushes.extend(Command::of(&change).map(part));
                earlier_writes += u64::from(matches!(change, Change::One(_) | Change::Transfer(_)));
                on_change(shard, step, &change);
                changes = &changes[used..];
            }
            Ok(())
        })?;
        // A snapshot that a removed replica has received and never installed may end after its tombstone.
        let held = (self.map.as_ref())
            .and_then(|map| Some(map.replicas_on(map.node_by_name(&self.identity.node)?)));
        for (shard, timeline) in (0..).zip(&mut self.timelines) {
            timeline.is_absent |= self.map.is_some() && timeline.end() == 0
                || held
                    .as_ref()
                    .is_some_and(|all| all.iter().all(|it| it.0 != shard));
        }
        for &(shard, index) in manifest.snapshots() {
            if self
                .timelines
                .get(usize::from(shard))
                .is_some_and(|it| !it.is_absent && it.end() < index)
            {
                return Err(manifest::missing_snapshot(&files::snapshot_name(
                    shard, index,
                )));
            }
        }
        loading::check_extent(&*self.reader.view, manifest, end.extent())
    }

    /// The parts of `FLUSHALL` and `FLUSHDB` in this directory.
    pub fn listed_flushes(&self) -> impl Iterator<Item = Listed> {
        let parts = self.flushes.iter().enumerate();
        let parts = parts.filter(|(_, it)| !matches!(it.command, Command::Swap(..)));
        parts.map(|(at, part)| Listed {
            is_swapped: self.flushes[at..]
                .iter()
                .any(|later| part.is_swapped_by(later)),
            is_restorable: self.plan_state(part.shard, part.before).is_some(),
            part: part.clone(),
        })
    }

    /// How these states, given as indices by shard, are restored; `None` if the directory lacks one of them.
    pub fn plan_states(&self, states: &BTreeMap<u16, u64>) -> Option<BTreeMap<u16, Plan>> {
        let plan = |(&shard, &last)| Some((shard, self.plan_state(shard, last)?));
        states.iter().map(plan).collect()
    }

    fn plan_state(&self, shard: u16, last: u64) -> Option<Plan> {
        let timeline = self.timelines.get(usize::from(shard))?;
        Some(Plan {
            term: timeline.term,
            is_followed: last < timeline.end(),
            last,
            origin: timeline.origins(last).last()?.index,
            directory: 0,
        })
    }

    /// Lets [`load`](Self::load) spill to another directory. Its own may be that of a running node, whose disk the
    /// spills must not fill.
    pub fn spill_to(&mut self, directory: Arc<dyn Disk>) {
        let overflow = Overflow::temporary(&self.reader.disk(), self.identity.seed);
        self.overflow = Some(overflow.into_directory(directory));
    }

    /// Builds these shards.
    ///
    /// # Errors
    /// A file is damaged, or the node has meanwhile removed one that the plans need.
    pub fn load(&self, plans: &BTreeMap<u16, Plan>) -> Result<Vec<Recovery>, Damage> {
        let (reader, seed, mut shards) = (&self.reader, self.identity.seed, BTreeMap::new());
        let new_shard = &|number| match &self.overflow {
            Some(overflow) => overflow.shard(number),
            None => Recovery::new(number, seed),
        };
        for (&number, plan) in plans {
            let mut shard = new_shard(number);
            if plan.origin > 0 {
                let (name, keys) = (files::snapshot_name(number, plan.origin), |id| {
                    reader.secret(id)
                });
                let keep = &mut |it| shard = it;
                // The node may have removed a value file of the history that this snapshot does not need.
                while let Err(damage) = loading::load_snapshot(
                    reader.disk(),
                    &name,
                    &keys,
                    new_shard,
                    &mut |_, _| {},
                    keep,
                ) {
                    if !reader.view.forget_removed() {
                        return Err(reader.view.locate(damage));
                    }
                }
            }
            shards.insert(number, shard);
        }
        let is_next = |shard: &&mut Recovery, step: &Step<'_>| {
            step.after == shard.applied().index && step.index <= plans[&shard.number()].last
        };
        // The node shortens its history meanwhile, and the plans may not need the oldest segments.
        while let Err(damage) = reader.replay(&mut |number, step| {
            let shard = shards.get_mut(&number).filter(|it| is_next(it, step));
            shard.map_or(Ok(()), |it| it.apply_step(step))
        }) {
            // That shard has a part of a step, so it cannot continue.
            if let Some(damage) = shards.values().find_map(Recovery::value_damage) {
                return Err(reader.view.locate(damage));
            }
            if !reader.view.forget_removed() {
                return Err(reader.view.locate(damage));
            }
        }
        match shards
            .iter()
            .all(|(number, shard)| shard.applied().index == plans[number].last)
        {
            true => Ok(shards.into_values().collect()),
            false => Err(Damage::new(
                "the log",
                0,
                "the node has removed or changed a part of it while it was read",
            )),
        }
    }
}

/// Repeats a reading of the directory of a running node, until it succeeds or has failed several times.
///
/// # Errors
/// That of the last attempt.
pub fn repeat_reading<T, E>(read: impl Fn() -> Result<T, E>) -> Result<T, E> {
    (1..ATTEMPTS)
        .find_map(|_| read().ok())
        .map_or_else(read, Ok)
}

/// The commands on whole databases in any of these directories, in the order of their times.
pub fn flushes(pasts: &[Past]) -> Vec<Flush> {
    flushes::join(pasts.iter().flat_map(|past| &past.flushes).collect(), false)
}

/// Number of shards. A member that was down may not know those that were added.
pub fn shard_count(pasts: &[Past]) -> u16 {
    pasts
        .iter()
        .map(|past| past.identity.shards)
        .max()
        .unwrap_or(0)
}

/// Number of shards that the cluster had at the time of these loaded ones.
pub fn shard_count_of(pasts: &[Past], shards: &[Recovery]) -> u16 {
    let first_shards = |past: &Past| Some(past.map.as_ref()?.growth.as_ref()?.first_shards);
    relocation::latest_layout(shards)
        .map(|it| it.shards)
        .or_else(|| pasts.iter().find_map(first_shards))
        .unwrap_or_else(|| shard_count(pasts))
}

/// How each shard is restored with the writes before `until_ms`; `None` if no directory has that state. If a flush has
/// that time, each shard gets exactly the writes before its part.
pub fn plan(pasts: &[Past], until_ms: u64) -> Vec<Option<Plan>> {
    let flush = flushes(pasts).into_iter().find(|it| it.at_ms == until_ms);
    let plan = |shard: u16, directory: usize| {
        let timeline = pasts[directory].timelines.get(usize::from(shard))?;
        let flushed = flush.as_ref().and_then(|it| it.before.get(&shard).copied());
        let parts = &pasts[directory].flushes;
        let is_here = |&before: &u64| {
            parts
                .iter()
                .any(|it| (it.shard, it.before) == (shard, before))
        };
        let followed = flushed.filter(is_here).or(timeline.before_late);
        let last = followed.or((!timeline.is_absent).then(|| timeline.end()))?;
        let origin = timeline
            .origins(last)
            .filter(|it| it.at_ms < until_ms)
            .last()?;
        Some(Plan {
            term: timeline.term,
            last,
            is_followed: followed.is_some(),
            origin: origin.index,
            directory,
        })
    };
    (0..shard_count(pasts))
        .map(|shard| (0..pasts.len()).filter_map(|at| plan(shard, at)).max())
        .collect()
}
