//! `marline restore DIRECTORY --until TIME`: loads an [earlier state](past) of a node or cluster.
//!
//! Several directories are loaded in parts, so that the keys take less memory than on a node: first for the outlines of
//! their shards, by which all are settled, and then for the keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, process};

use crate::catalog::{Catalog, settings};
use crate::directory::files::Files;
use crate::directory::identity::Identity;
use crate::directory::past::{self, Past, Plan};
use crate::directory::settlement::Settlement;
use crate::directory::{catalog_file, opening, restore};
use crate::disk::Disk;
use crate::disk::encryption::Keyring;
use crate::disk::real::RealDisk;
use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::HashSeed;
use crate::tools::history::{directories, time};
use crate::tools::offline::CommandLine;
use crate::tools::output::{counted, print_warning};
use crate::topology::map::ReplicaId;

/// The parts of one directory. Each takes a pass over its log. With one, the tool needs more memory than the node.
const PARTS_PER_DIRECTORY: usize = 2;

/// Some shards of the directory at a position.
type Part = (usize, BTreeMap<u16, Plan>);

/// The keys of a moment, with the current catalog.
pub(super) struct State {
    pasts: Vec<Past>,
    paths: Vec<String>,
    /// By shard, including those that are left out.
    plans: Vec<Option<Plan>>,
    /// The shards before they are settled.
    shards: Vec<Recovery>,
    /// Whether those have their keys, or are outlines.
    has_keys: bool,
    catalog: Catalog,
    until: String,
    _spills: SpillDirectory,
}

/// The directory for the values that do not fit the memory. It is removed when this is dropped.
struct SpillDirectory(PathBuf);

impl Drop for SpillDirectory {
    fn drop(&mut self) {
        // Its files cannot be decrypted once this process has ended.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl State {
    /// Writes it to a directory. Returns a summary, and the result of [`restore::restore_shards`].
    pub(super) fn restore(
        mut self,
        target: &Files,
        identity: fn(u16) -> Identity,
    ) -> (String, io::Result<Vec<String>>) {
        let (identity, shards) = (identity(self.plans.len() as u16), self.shards.len() as u64);
        let (catalog, until, mut keys) = (std::mem::take(&mut self.catalog), self.until.clone(), 0);
        let parts = parts_of(&self.plans, self.pasts.len(), PARTS_PER_DIRECTORY);
        let rounds = if self.has_keys { 1 } else { parts.len() };
        let settled = (0..rounds).flat_map(|at| match self.settled(&parts[at], at == 0) {
            Ok(shards) => shards.into_iter().map(Ok).collect(),
            Err(reason) => vec![Err(io::Error::other(reason))],
        });
        let settled =
            settled.inspect(|it| keys += it.as_ref().map_or(0, |it| it.store().len() as u64));
        let restored = restore::restore_shards(settled, catalog, target, &identity);
        (
            format!(
                "{}: {}, before {until}",
                counted(shards, "shard"),
                counted(keys, "key")
            ),
            restored,
        )
    }

    /// The settled shards of a part, or all if they have their keys. The first part also returns the empty ones.
    fn settled(&mut self, (at, own): &Part, is_first: bool) -> Result<Vec<Recovery>, String> {
        let mut shards = match self.has_keys {
            true => std::mem::take(&mut self.shards),
            false => {
                let others = (self.shards.iter()).filter(|it| !own.contains_key(&it.number()));
                let mut shards = load_own(&self.pasts[*at], &self.paths[*at], own)?;
                shards.extend(others.map(Recovery::outline));
                shards
            }
        };
        Settlement::of(&shards, true).apply(&mut shards);
        add_empty(
            &mut shards,
            self.plans.len() as u16,
            self.pasts[0].identity.seed,
        )?;
        shards.retain(|it| {
            let is_empty = self.plans[usize::from(it.number())].is_none();
            self.has_keys || own.contains_key(&it.number()) || is_empty && is_first
        });
        Ok(shards)
    }
}

/// Loads the writes before `until_ms` from the directories of the command line.
pub(super) fn load(
    line: &CommandLine,
    keyrings: &[Arc<Keyring>],
    until_ms: u64,
) -> Result<State, String> {
    let (paths, until) = (&line.matches.free, time::format(until_ms));
    let (mut pasts, _) = directories::read(paths, keyrings, until_ms, |(): &mut (), _, _, _| {})?;
    let spills =
        SpillDirectory(std::env::temp_dir().join(format!("marline-restore-{}", process::id())));
    match RealDisk::open(&spills.0) {
        Ok(disk) => {
            let disk: Arc<dyn Disk> = Arc::new(disk);
            for past in &mut pasts {
                past.spill_to(Arc::clone(&disk));
            }
        }
        Err(error) => print_warning(&format!("TMPDIR: {error}; all values stay in memory")),
    }
    let mut plans = past::plan(&pasts, until_ms);
    let mut has_keys = paths.len() == 1;
    let mut shards = load_planned(&pasts, paths, &mut plans, has_keys)?;
    if !has_keys && Settlement::moves_keys(&shards) {
        has_keys = true;
        shards = load_planned(&pasts, paths, &mut plans, has_keys)?;
    }
    let missing: Vec<usize> = (0..plans.len())
        .filter(|&shard| plans[shard].is_none())
        .collect();
    let is_early = directories::first_ms(&pasts).is_some_and(|first_ms| until_ms < first_ms);
    if is_early || missing.len() == plans.len() {
        return Err(format!(
            "the files do not have the keys of {until}: {}",
            directories::reach(&pasts)
        ));
    }
    let accepts_incomplete = line.matches.opt_present("incomplete");
    if !missing.is_empty() {
        let text = format!(
            "the files do not have the shards {missing:?} of {until}: {}",
            directories::reach(&pasts)
        );
        if !accepts_incomplete {
            return Err(format!("{text}. --incomplete restores the other shards"));
        }
        print_warning(&text);
    }
    let flush = past::flushes(&pasts)
        .into_iter()
        .find(|it| it.at_ms == until_ms);
    if let Some(warning) = flush.and_then(|it| it.warning()) {
        print_warning(&warning);
    }
    for (at, (past, path)) in pasts.iter().zip(paths).enumerate() {
        let own = plans_of(&plans, at);
        if let Some(text) = possible_lag(&pasts, past, path, &own) {
            if !accepts_incomplete {
                return Err(format!(
                    "{text}. Name at least half of the replicas of these shards, or add --incomplete if that node was up to date"
                ));
            }
            print_warning(&text);
        }
        warn_of_unconfirmed(past, path, &own);
    }
    let mut outlines: Vec<Recovery> = shards.iter().map(Recovery::outline).collect();
    let warnings = Settlement::of(&outlines, true).apply(&mut outlines);
    warnings.iter().for_each(|text| print_warning(text));
    let disk: Arc<dyn Disk> = Arc::new(opening::open_existing(Path::new(&paths[0]))?);
    let mut catalog = catalog_file::read_stored(&disk)
        .map_err(|damage| directories::message(&paths[0], damage))?;
    catalog
        .settings
        .retain(|name, _| !settings::is_of_node(name));
    Ok(State {
        pasts,
        paths: paths.clone(),
        plans,
        shards,
        has_keys,
        catalog,
        until,
        _spills: spills,
    })
}

/// The plans that use the directory at this position, by shard.
fn plans_of(plans: &[Option<Plan>], directory: usize) -> BTreeMap<u16, Plan> {
    let own = |(shard, plan): (u16, &Option<Plan>)| {
        Some((shard, plan.filter(|it| it.directory == directory)?))
    };
    (0..).zip(plans).filter_map(own).collect()
}

/// Divides the plans of each of the `directories` into at most `count` parts.
fn parts_of(plans: &[Option<Plan>], directories: usize, count: usize) -> Vec<Part> {
    let mut parts = Vec::new();
    for at in 0..directories {
        let own: Vec<(u16, Plan)> = plans_of(plans, at).into_iter().collect();
        let chunks = own.chunks(own.len().div_ceil(count).max(1));
        parts.extend(chunks.map(|it| (at, it.iter().copied().collect())));
    }
    parts
}

/// Loads shards of one directory.
fn load_own(past: &Past, path: &str, plans: &BTreeMap<u16, Plan>) -> Result<Vec<Recovery>, String> {
    let loaded = past.load(plans);
    loaded.map_err(|damage| directories::message(path, damage))
}

/// Loads the shards that the cluster has had at the time of the plans, or their outlines, and leaves one plan for each
/// of them.
fn load_planned(
    pasts: &[Past],
    paths: &[String],
    plans: &mut Vec<Option<Plan>>,
    has_keys: bool,
) -> Result<Vec<Recovery>, String> {
    let mut shards = Vec::new();
    let count = if has_keys { 1 } else { PARTS_PER_DIRECTORY };
    for (at, part) in parts_of(plans, pasts.len(), count) {
        let own = load_own(&pasts[at], &paths[at], &part)?.into_iter();
        shards.extend(own.map(|it| if has_keys { it } else { it.outline() }));
    }
    let count = past::shard_count_of(pasts, &shards);
    plans.resize(count.into(), None);
    shards.retain(|it| it.number() < count);
    Ok(shards)
}

/// Adds the shards below `count` that are left out or have no entry: a node needs all, each with the layout.
fn add_empty(shards: &mut Vec<Recovery>, count: u16, seed: HashSeed) -> Result<(), String> {
    shards.retain(|it| it.applied().index > 0);
    let (present, members): (BTreeSet<u16>, _) = (
        shards.iter().map(Recovery::number).collect(),
        Members::from_voters(&[SOLE_REPLICA]),
    );
    for number in (0..count).filter(|it| !present.contains(it)) {
        let mut shard = Recovery::new(number, seed);
        shard.apply_base(&Recovery::bootstrap(SOLE_REPLICA, &members, Vec::new()))?;
        shards.push(shard);
    }
    // Its warnings would only repeat that these shards are missing.
    Settlement::of(shards, true).apply(shards);
    Ok(())
}

/// The message about the shards for which the member `past` may lack writes before the wanted time. Its own log cannot
/// tell an idle shard from one that has continued without it.
fn possible_lag(
    pasts: &[Past],
    past: &Past,
    path: &str,
    plans: &BTreeMap<u16, Plan>,
) -> Option<String> {
    // A standalone node has the only log.
    past.map.as_ref()?;
    let mut shards = Vec::new();
    for (&shard, plan) in plans {
        let timeline = &past.timelines[usize::from(shard)];
        // A deposed leader may have added later entries too.
        let is_confirmed = (timeline.first_unconfirmed).is_none_or(|(index, _)| index > plan.last);
        let is_proven = plan.is_followed && is_confirmed;
        if !is_proven && !has_all_commits(pasts, shard, timeline.end_ms()) {
            shards.push(shard);
        }
    }
    let end_ms = |&shard: &u16| past.timelines[usize::from(shard)].end_ms();
    let at = time::format(shards.iter().map(end_ms).max()?);
    Some(format!(
        "{path} has no write to the shards {shards:?} after {at}; if its node was down, behind or cut off, other \
         members have more"
    ))
}

/// Whether a log that ends at `end_ms` has all committed writes of a shard: each majority of the replicas includes one
/// of the directories, and that has no later write.
fn has_all_commits(pasts: &[Past], shard: u16, end_ms: u64) -> bool {
    let maps = pasts.iter().filter_map(|past| past.map.as_ref());
    let Some(map) = maps.max_by_key(|map| map.epoch) else {
        return false;
    };
    let has_no_later_write = |past: &&Past| {
        let timeline = past.timelines.get(usize::from(shard));
        timeline.is_none_or(|it| it.end_ms() <= end_ms)
    };
    let nodes: BTreeSet<_> = (pasts.iter().filter(has_no_later_write))
        .filter_map(|past| map.node_by_name(&past.identity.node))
        .collect();
    let meets_each_majority = |voters: &[ReplicaId]| {
        let named = voters.iter().filter(|it| nodes.contains(&it.node()));
        2 * named.count() >= voters.len()
    };
    map.placement(shard).is_some_and(|placement| {
        let next = placement.next.as_deref();
        meets_each_majority(&placement.replicas) && next.is_none_or(meets_each_majority)
    })
}

/// The log of a member may end with writes that the cluster has discarded.
fn warn_of_unconfirmed(past: &Past, path: &str, plans: &BTreeMap<u16, Plan>) {
    let unconfirmed = plans.iter().filter_map(|(&shard, plan)| {
        let (index, at_ms) = past.timelines[usize::from(shard)].first_unconfirmed?;
        (index <= plan.last && past.map.is_some()).then_some((shard, at_ms))
    });
    let (shards, times): (Vec<u16>, Vec<u64>) = unconfirmed.unzip();
    if let Some(at) = times.into_iter().min().map(time::format) {
        print_warning(&format!(
            "{path}: the last writes to the shards {shards:?}, from {at} on, are restored but not known to be committed; \
             if its node had lost contact with the cluster, also name the directory of another member"
        ));
    }
}
