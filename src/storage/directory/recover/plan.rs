//! A recovery in place: the remaining members of a cluster continue together, each with the shards that it has.
//!
//! ```text
//!   each stopped member ── report ──▶ plan, the same on every machine ── apply ──▶ each member, which then starts
//! ```
//!
//! The plan is a function of the [reports](super::report). Each shard continues from the replica with the latest log,
//! as in an election. Its voters are the replicas that the tail of that log brings to the same entry; the others are
//! removed. Loans and the layout are [settled](crate::directory::settlement) from the ledgers alone.
//!
//! Invariants:
//!
//! - No process has more keys in memory than the node whose directory it reads.
//! - If a majority of each shard's replicas is reported, no acknowledged write is lost, and every unit is whole.
//! - The cluster id is a hash of the plan. Former members, and members with another plan, are refused.
//! - No member runs between its report and its part of the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;

use siphasher::sip::SipHasher13;

use super::report::{Replica, Report};
use super::unchanged;
use crate::command::codec::Encoded;
use crate::command::layout::Layout;
use crate::command::ranges::MAIN;
use crate::compact::{CollectMap, CompactSort};
use crate::directory::definitions::MissingDefinitions;
use crate::directory::relocation::{self, Relocation};
use crate::directory::settlement::{self, Settlement};
use crate::disk::header::MOVES_FORMAT;
use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::HashSeed;
use crate::topology::growth::Growth;
use crate::topology::map::{META, Map, NodeId, Placement, ReplicaId};

/// Version of the rules by which each node computes its part of a plan. It is part of the cluster id, so that
/// releases which would write different entries never form one cluster.
const RULES_VERSION: u8 = 2;

/// The remaining replicas of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remains {
    /// The shard has all acknowledged writes: a majority of its replicas remains, or it has never had a key.
    Majority,
    /// Fewer replicas. The latest write in them has this time, in Unix milliseconds.
    Minority(u64),
    /// No replica: it continues without keys.
    Nothing,
}

/// How a shard continues.
#[derive(Debug, Clone)]
pub struct Group {
    /// Its remaining replicas.
    pub remains: Remains,
    /// Its replica with the latest log; `None` if it is created empty.
    pub(super) source: Option<Replica>,
    /// The term of its takeover.
    pub(super) term: u64,
}

/// The new cluster, and how each shard continues in it.
#[derive(Debug)]
pub struct Plan {
    /// The latest map of the former cluster.
    pub former: Map,
    /// The map of the new cluster.
    pub map: Map,
    /// All shards, and the meta shard.
    pub groups: BTreeMap<u16, Group>,
    /// The units that may be partial, and the keys that a move may have lost, as sentences.
    pub warnings: Vec<String>,
    /// The reports of the former cluster, by member.
    pub(super) reports: BTreeMap<NodeId, Report>,
    /// By shard: the changes that end its loans, and the definitions that `main` lacks.
    pub(super) changes: BTreeMap<u16, Vec<u8>>,
    /// Format version of the logs.
    pub(super) format: u16,
}

impl Plan {
    /// The plan for the members with these reports, in any order.
    ///
    /// # Errors
    /// The reports contradict each other, or one is that of a removed node.
    pub fn of(all: Vec<Report>) -> Result<Plan, String> {
        let (reports, others) = of_one_cluster(all)?;
        let order = |it: &&Report| (it.map.epoch, it.replicas.get(&META).map(|meta| meta.last));
        let latest = reports.values().max_by_key(order);
        let former = latest.expect("there is a report").map.clone();
        let numbered = |(name, report): (String, Report)| match former.node_by_name(&name) {
            Some(node) => Ok((node, report)),
            None => Err(unchanged(format!(
                "the node {name} was removed from its cluster: leave its report out"
            ))),
        };
        let reports: BTreeMap<NodeId, Report> = reports
            .into_iter()
            .map(numbered)
            .collect::<Result<_, _>>()?;
        let mut plan = Plan {
            map: former.clone(),
            groups: BTreeMap::new(),
            warnings: Vec::new(),
            changes: BTreeMap::new(),
            format: reports
                .values()
                .map(|it| it.format)
                .max()
                .unwrap_or_default(),
            former,
            reports,
        };
        plan.keep_reported_members();
        plan.choose_sources()?;
        plan.choose_voters();
        plan.settle()?;
        plan.map.replace_cluster(plan.hash());
        plan.map.check().map_err(unchanged)?;
        // Later recoveries of the same members have a report of each of them.
        match others
            .iter()
            .find(|it| it.0 != plan.map.cluster && it.1 >= plan.former.epoch)
        {
            Some(_) => Err(unchanged(
                "a member has applied another plan: use the reports of that plan",
            )),
            None => Ok(plan),
        }
    }

    /// The shards without a replica that may have had keys.
    pub fn lost_shards(&self) -> Vec<u16> {
        let lost = self
            .groups
            .iter()
            .filter(|it| it.1.remains == Remains::Nothing);
        lost.map(|it| *it.0).filter(|&it| it != META).collect()
    }

    /// Number of the keys in the shards' latest logs.
    pub fn keys(&self) -> u64 {
        let sources = self
            .groups
            .range(..META)
            .filter_map(|it| it.1.source.as_ref());
        sources.map(|it| it.part.keys).sum()
    }

    /// The shards without their keys and without the meta shard, before they are settled.
    pub(super) fn outlines(&self) -> Result<Vec<Recovery>, String> {
        let outline = |(&number, group): (&u16, &Group)| match &group.source {
            Some(source) => source.outline(),
            None => empty_shard(number, HashSeed(0, 0)),
        };
        self.groups.range(..META).map(outline).collect()
    }

    /// Whether a replica lacks entries of the latest log of its shard, which has keys.
    pub(super) fn is_earlier(&self, replica: &Replica) -> bool {
        let shard = replica.part.shard;
        let source = self.groups.get(&shard).and_then(|it| it.source.as_ref());
        shard != META && source.is_some_and(|it| it.part.applied != replica.part.applied)
    }

    /// The places of the keys, if a shard is lost or has missed a step of a move.
    pub(super) fn relocation(&self) -> Result<Option<Relocation>, String> {
        let replicas = self.reports.values().flat_map(|it| it.replicas.values());
        let earlier = replicas
            .filter(|it| self.is_earlier(it))
            .map(Replica::outline);
        let earlier = earlier.collect::<Result<Vec<_>, _>>()?;
        Ok(Relocation::of(&self.outlines()?, &self.changes, &earlier))
    }

    /// The layout of the new cluster.
    pub(super) fn layout(&self) -> Result<Arc<Layout>, String> {
        let first_shards = self
            .map
            .growth
            .as_ref()
            .map_or(self.map.shards, |it| it.first_shards);
        let latest = relocation::latest_layout(&self.outlines()?).cloned();
        Ok(latest.unwrap_or_else(|| Arc::new(Layout::first(first_shards))))
    }

    fn replicas(&self, shard: u16) -> impl Iterator<Item = &Replica> {
        self.reports
            .values()
            .filter_map(move |it| it.replicas.get(&shard))
    }

    fn keep_reported_members(&mut self) {
        let map = &mut self.map;
        for (node, member) in &self.former.nodes {
            if !self.reports.contains_key(node) {
                map.nodes.remove(node);
                map.set_zone(&member.name, "");
            }
        }
        let do_all_leave = map.nodes.values().all(|it| it.is_draining);
        for member in map.nodes.values_mut() {
            member.is_lost = false;
            member.is_draining &= !do_all_leave;
        }
        // A replica may be of a later map than the last one that its node has stored.
        let replicas = self.reports.values().flat_map(|it| it.replicas.values());
        let generations = replicas.map(|it| ReplicaId(it.part.replica).generation());
        map.epoch = generations.map(u64::from).fold(map.epoch, u64::max) + 1;
        map.has_chosen_leaders = false;
    }

    /// Finds the latest log of each shard, also of those that only the layout has so far.
    fn choose_sources(&mut self) -> Result<(), String> {
        let mut outlines = Vec::new();
        for shard in 0..self.former.shards {
            outlines.extend(self.source(shard).map(Replica::outline).transpose()?);
        }
        let (layout, growth) = (
            relocation::latest_layout(&outlines),
            self.former.growth.as_ref(),
        );
        let first_shards = growth.map_or(self.former.shards, |it| it.first_shards);
        // Later shards have never had a key, unless the log of a move is lost with `main`.
        let owners = match self.source(MAIN) {
            Some(main) if layout.is_some() || self.has_majority(main) => {
                layout.map_or(first_shards, |it| it.shards)
            }
            _ => META,
        };
        let shards = layout.map_or(0, |it| it.shards).max(self.former.shards);
        if growth.is_some() || shards > self.former.shards {
            self.format = self.format.max(MOVES_FORMAT);
            self.map.growth = Some(Growth {
                first_shards,
                used_shards: self.former.used_shards(),
                main_weight: self.former.weight(MAIN),
                unchanged: BTreeSet::new(),
            });
        }
        self.map.shards = shards;
        for shard in (0..shards).chain([META]) {
            let source = self.source(shard).cloned();
            let remains = match &source {
                None if shard < owners || shard == META => Remains::Nothing,
                Some(source) if !self.has_majority(source) => {
                    Remains::Minority(source.part.applied.at_ms)
                }
                _ => Remains::Majority,
            };
            let terms = self.reports.values().filter_map(|it| it.terms.get(&shard));
            let term = terms.copied().fold(1, u64::max) + 1;
            self.groups.insert(
                shard,
                Group {
                    remains,
                    source,
                    term,
                },
            );
        }
        Ok(())
    }

    fn source(&self, shard: u16) -> Option<&Replica> {
        self.replicas(shard).max_by_key(|it| it.last)
    }

    /// Whether a majority is reported of each set of voters that the latest log or the map has.
    fn has_majority(&self, source: &Replica) -> bool {
        let (shard, members) = (source.part.shard, &source.part.members);
        let is_reported = |id: &&u64| self.replicas(shard).any(|it| it.part.replica == **id);
        let planned: Vec<u64> = self.former.voters(shard).iter().map(|it| it.0).collect();
        [&members.voters, &members.outgoing, &planned]
            .iter()
            .all(|voters| {
                voters.is_empty() || voters.iter().filter(is_reported).count() * 2 > voters.len()
            })
    }

    fn choose_voters(&mut self) {
        let mut loads: BTreeMap<NodeId, usize> = self
            .map
            .active_nodes()
            .into_iter()
            .map(|it| (it, 0))
            .collect_map();
        let mut placements = BTreeMap::new();
        for (&shard, Group { source, .. }) in &self.groups {
            let Some(source) = source else { continue };
            let follows = |it: &&Replica| {
                it.committed <= source.part.applied.index
                    && source.tail.continues(it.committed, it.last)
            };
            let replicas = self.replicas(shard).filter(follows);
            let mut voters: Vec<ReplicaId> =
                replicas.map(|it| ReplicaId(it.part.replica)).collect();
            let former = self.former.voters(shard);
            voters.compact_sort_by_key(|id| {
                former.iter().position(|it| it == id).unwrap_or(usize::MAX)
            });
            voters.truncate(self.map.replicas.into());
            for voter in &voters {
                loads.entry(voter.node()).and_modify(|it| *it += 1);
            }
            placements.insert(shard, Placement::new(voters));
        }
        for &shard in self.groups.keys() {
            placements.entry(shard).or_insert_with(|| {
                let (&node, load) = loads
                    .iter_mut()
                    .min_by_key(|it| *it.1)
                    .expect("a member is active");
                *load += 1;
                Placement::new(vec![ReplicaId::new(node, self.map.epoch as u32)])
            });
        }
        self.map.meta = placements.remove(&META).expect("every shard is placed");
        self.map.placements = placements.into_values().collect();
    }

    fn settle(&mut self) -> Result<(), String> {
        let mut shards = self.outlines()?;
        self.changes = Settlement::of(&shards, false).changes;
        self.warnings = self.partial_units(&shards);
        if let Some(relocation) = self.relocation()? {
            self.warnings
                .extend(relocation.warnings(&self.lost_shards()));
        }
        relocation::apply_changes(&self.changes, &mut shards);
        if self.map.growth.is_some() && relocation::latest_layout(&shards).is_none() {
            // Only a layout shows in a backup that the added shards own no slots.
            self.changes
                .insert(MAIN, relocation::layout_changes(&self.layout()?));
        }
        if self.groups[&MAIN].remains != Remains::Majority
            && let Some(missing) = MissingDefinitions::of(&shards)
        {
            self.changes
                .entry(MAIN)
                .or_default()
                .extend(missing.changes);
            self.warnings.push(missing.warning);
        }
        Ok(())
    }

    /// The warnings about the last units of each lender, unless it and `main` have all their acknowledged writes.
    fn partial_units(&self, shards: &[Recovery]) -> Vec<String> {
        let (main, mut warnings) = (shards[0].store().ledger().latest(), Vec::new());
        for lender in &shards[1..] {
            let (number, state) = (lender.number(), lender.store().ledger().latest());
            match [MAIN, number].map(|it| self.groups[&it].remains) {
                [Remains::Majority, Remains::Majority] | [_, Remains::Nothing] => {}
                [Remains::Nothing, _] => warnings.extend(settlement::undecided(number, state)),
                [of_main, _] => {
                    warnings.extend(settlement::gap(main, number, state, false));
                    warnings.extend(settlement::released(
                        main,
                        number,
                        state,
                        of_main == Remains::Majority,
                    ));
                }
            }
        }
        warnings
    }

    fn hash(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.map.encode().as_bytes());
        self.reports
            .values()
            .for_each(|it| hasher.write(&it.encode()));
        self.changes.values().for_each(|it| hasher.write(it));
        hasher.write_u8(RULES_VERSION);
        hasher.finish()
    }
}

/// Reports by the names of their members.
type Named = BTreeMap<String, Report>;

/// The reports of the latest cluster of which each member has one, and the id and the epoch of all other reports.
fn of_one_cluster(all: Vec<Report>) -> Result<(Named, Vec<(u64, u64)>), String> {
    let names: BTreeSet<String> = all.iter().map(|it| it.name.clone()).collect();
    let mut clusters: BTreeMap<u64, Named> = BTreeMap::new();
    for report in all {
        let reports = clusters.entry(report.map.cluster).or_default();
        if reports.get(&report.name).is_some_and(|it| *it != report) {
            let name = &report.name;
            return Err(unchanged(format!(
                "the node {name} has two different reports: use only its latest one"
            )));
        }
        reports.insert(report.name.clone(), report);
    }
    let epoch = |reports: &Named| reports.values().map(|it| it.map.epoch).max().unwrap_or(0);
    let complete = clusters.iter().filter(|it| it.1.len() == names.len());
    let chosen = complete.max_by_key(|it| epoch(it.1)).map(|it| *it.0);
    let Some(reports) = chosen.and_then(|id| clusters.remove(&id)) else {
        let members = |(id, reports): (&u64, &Named)| {
            let address = |it: &Report| {
                Some(
                    it.map.nodes[&it.map.node_by_name(&it.name)?]
                        .address
                        .to_string(),
                )
            };
            let addresses: Vec<String> = reports.values().filter_map(address).collect();
            format!("{id:016x} ({})", addresses.join(", "))
        };
        let listed: Vec<String> = clusters.iter().map(members).collect();
        return Err(unchanged(format!(
            "the reports belong to different clusters: {}",
            listed.join(", ")
        )));
    };
    Ok((
        reports,
        clusters.iter().map(|it| (*it.0, epoch(it.1))).collect(),
    ))
}

/// A shard that has a replica, but no keys.
pub(super) fn empty_shard(number: u16, seed: HashSeed) -> Result<Recovery, String> {
    let (mut shard, members) = (
        Recovery::new(number, seed),
        Members::from_voters(&[SOLE_REPLICA]),
    );
    shard.apply_base(&Recovery::bootstrap(SOLE_REPLICA, &members, Vec::new()))?;
    Ok(shard)
}
