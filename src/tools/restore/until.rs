//! `marline restore DIRECTORY --until TIME`: loads an [earlier state](past) of a node or cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use crate::catalog::{Catalog, settings};
use crate::data::past::{self, Past, Plan};
use crate::data::settlement::Settlement;
use crate::data::{catalog_file, opening};
use crate::disk::Disk;
use crate::disk::encryption::Keyring;
use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::HashSeed;
use crate::tools::history::{directories, time};
use crate::tools::offline::CommandLine;
use crate::tools::output::{counted, print_warning};

/// The keys of a moment, with the current catalog.
pub(super) struct State {
    /// Number of shards, including those that are left out.
    pub(super) count: u16,
    pub(super) shards: Vec<Recovery>,
    pub(super) catalog: Catalog,
    pub(super) summary: String,
}

/// Loads the writes before `until_ms` from the directories of the command line.
pub(super) fn load(
    line: &CommandLine,
    keyrings: &[Arc<Keyring>],
    until_ms: u64,
) -> Result<State, String> {
    let (paths, until) = (&line.matches.free, time::format(until_ms));
    let (pasts, _) = directories::read(paths, keyrings, until_ms, |(): &mut (), _, _, _| {})?;
    let mut plans = past::plan(&pasts, until_ms);
    let mut shards = load_planned(&pasts, paths, &mut plans)?;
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
    if !missing.is_empty() {
        let text = format!(
            "the files do not have the shards {missing:?} of {until}: {}",
            directories::reach(&pasts)
        );
        if !line.matches.opt_present("incomplete") {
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
        warn_of_lag(past, path, &plans_of(&plans, at));
        warn_of_unconfirmed(past, path, &plans_of(&plans, at));
    }
    let warnings = Settlement::of(&shards, true).apply(&mut shards);
    warnings.iter().for_each(|text| print_warning(text));
    let disk: Arc<dyn Disk> = Arc::new(opening::open_existing(Path::new(&paths[0]))?);
    let mut catalog = catalog_file::read_stored(&disk)
        .map_err(|damage| directories::message(&paths[0], damage))?;
    catalog
        .settings
        .retain(|name, _| !settings::is_of_node(name));
    let keys = counted(shards.iter().map(|it| it.store().len() as u64).sum(), "key");
    let (count, summary) = (
        plans.len() as u16,
        format!(
            "{}: {keys}, before {until}",
            counted(shards.len() as u64, "shard")
        ),
    );
    add_empty(&mut shards, count, pasts[0].identity.seed)?;
    Ok(State {
        count,
        shards,
        catalog,
        summary,
    })
}

/// The plans that use the directory at this position, by shard.
fn plans_of(plans: &[Option<Plan>], directory: usize) -> BTreeMap<u16, Plan> {
    let own = |(shard, plan): (u16, &Option<Plan>)| {
        Some((shard, plan.filter(|it| it.directory == directory)?))
    };
    (0..).zip(plans).filter_map(own).collect()
}

/// Loads the shards that the cluster has had at the time of the plans, and leaves one plan for each of them.
fn load_planned(
    pasts: &[Past],
    paths: &[String],
    plans: &mut Vec<Option<Plan>>,
) -> Result<Vec<Recovery>, String> {
    let mut shards = Vec::new();
    for (at, (past, path)) in pasts.iter().zip(paths).enumerate() {
        let own = plans_of(plans, at);
        if !own.is_empty() {
            shards.extend(
                past.load(&own)
                    .map_err(|damage| directories::message(path, damage))?,
            );
        }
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

/// A member whose log ends before the wanted time may have been down or behind.
fn warn_of_lag(past: &Past, path: &str, plans: &BTreeMap<u16, Plan>) {
    let ended = plans
        .iter()
        .filter(|(_, plan)| !plan.is_followed && past.map.is_some());
    let ended: Vec<usize> = ended.map(|(&shard, _)| shard.into()).collect();
    if let Some(at_ms) = ended
        .iter()
        .map(|&shard| past.timelines[shard].end_ms())
        .max()
    {
        let at = time::format(at_ms);
        print_warning(&format!(
            "{path} has no write to the shards {ended:?} after {at}; if its node was down or behind, other members have more"
        ));
    }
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
