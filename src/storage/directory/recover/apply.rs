//! Applies its part of a [plan](super::plan) to the directory of one member.
//!
//! ```text
//!   recovering               exists since the report: no node starts here
//!   backups/strays-…-earlier the keys that only an earlier replica has, which the next steps replace
//!   map := the new one       from now on the recovery cannot be cancelled, and no other plan is applied
//!   identity                 if the cluster has further shards
//!   backups/strays-…         the keys that belong to other shards by the latest layout
//!   snapshot-…               of each shard that is created empty
//!   one record of the log    the missing entries, the new members and the settlement of all shards
//!   recovering ─▶ recovered  from now on the node starts
//! ```
//!
//! Each step is durable before the next, and can be repeated. The node removes the replicas that the map does not have.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::plan::{Plan, empty_shard};
use super::report::{self, Report};
use super::snapshots::write_snapshot;
use super::strays::{StrayFile, Strays};
use super::{FORMER_KEY, add_shards, has_data, load_member, unchanged};
use crate::command::encode::encode_op;
use crate::compact::CollectMap;
use crate::directory::files::{Files, RECOVERED, RECOVERING};
use crate::directory::identity;
use crate::directory::loading::{self, Stored};
use crate::directory::map_file::{self, put_text};
use crate::directory::relocation::{self, Relocation};
use crate::disk::DIRECTORY;
use crate::disk::encryption::Keyring;
use crate::shard::recovery::Recovery;
use crate::topology::map::{MAP_KEY, META, NodeId, shard_name};

/// Most bytes of changes in the record: no entry may be longer.
const CHANGES_BYTES_MAX: usize = 500 << 20;

/// The result for one member.
#[derive(Debug, PartialEq, Eq)]
pub struct Applied {
    /// Its number.
    pub node: NodeId,
    /// The names of its backups with [strays](super::strays), also those of the previous recovery, in the order of
    /// their imports.
    pub strays: Vec<String>,
    /// Whether it had applied the plan before and had a later report, which is now cancelled.
    pub has_cancelled: bool,
}

/// The part of one member.
struct Takeover<'p> {
    plan: &'p Plan,
    stored: Stored,
    /// The ids of the replicas that it has in the new cluster, by shard.
    replicas: BTreeMap<u16, u64>,
    /// The record of the log.
    record: Vec<u8>,
}

/// Makes the directory `files` that of a member of the new cluster. `shared` encrypts the backup of the strays in place
/// of the node's keyring.
///
/// # Errors
/// The plan lacks its report, or it has changed since; or the disk's.
pub fn apply(plan: &Plan, files: &Files, shared: Option<&Arc<Keyring>>) -> Result<Applied, String> {
    let name = identity::read(Arc::clone(&files.disk))
        .map_err(unchanged)?
        .node;
    let node = plan.map.node_by_name(&name);
    let node =
        node.ok_or_else(|| unchanged("the reports do not include that of this directory"))?;
    let cluster = map_file::read(Arc::clone(&files.disk))
        .map_err(unchanged)?
        .cluster;
    if ![plan.former.cluster, plan.map.cluster].contains(&cluster) {
        return Err(unchanged(
            "this directory has applied another plan: use the reports of that plan",
        ));
    }
    let (has_begun, own) = (cluster == plan.map.cluster, &plan.reports[&node]);
    let mut has_cancelled = false;
    match report::saved(files, RECOVERING, shared)? {
        None if has_begun => {}
        // The recovery is repeated from its first step, for another member.
        Some(later) if later.map.cluster == plan.map.cluster => {
            report::cancel(files, shared)?;
            has_cancelled = true;
        }
        _ => {
            let mut takeover = Takeover::load(plan, files, node)?;
            if !(has_begun && takeover.is_logged()) {
                takeover.check(own)?;
                let keyring = shared.map(|it| &**it);
                let relocation = plan.relocation()?;
                let strays = relocation
                    .as_ref()
                    .map(|it| strays_of(plan, it, files, keyring));
                if let Some(strays) = &strays
                    && own.replicas.values().any(|it| plan.is_earlier(it))
                {
                    takeover.save_earlier(own, strays)?;
                    takeover = Takeover::load(plan, files, node)?;
                }
                takeover.write(files, own, keyring, strays)?;
            }
            takeover.log(files).map_err(failed)?;
            files.disk.rename(RECOVERING, RECOVERED).map_err(failed)?;
        }
    }
    files.disk.sync(DIRECTORY).map_err(failed)?;
    let backups = files.backups.list().map_err(failed)?;
    let names = StrayFile::ALL
        .into_iter()
        .flat_map(|it| [it.name(plan.map.cluster), it.name(plan.former.cluster)]);
    let strays = names
        .filter(|name| backups.iter().any(|it| it.name == *name))
        .collect();
    Ok(Applied {
        node,
        strays,
        has_cancelled,
    })
}

fn strays_of<'s>(
    plan: &Plan,
    relocation: &'s Relocation,
    files: &'s Files,
    keyring: Option<&'s Keyring>,
) -> Strays<'s> {
    Strays {
        relocation,
        files,
        cluster: plan.map.cluster,
        format: plan.format,
        keyring,
    }
}

impl<'p> Takeover<'p> {
    fn load(plan: &'p Plan, files: &Files, node: NodeId) -> Result<Takeover<'p>, String> {
        let (mut stored, _) = load_member(&files.disk, &|id| files.secret(id))?;
        add_shards(&mut stored, plan.map.shards);
        let replicas = plan.map.replicas_on(node).into_iter();
        Ok(Takeover {
            plan,
            stored,
            replicas: replicas
                .map(|(shard, replica)| (shard, replica.0))
                .collect_map(),
            record: Vec::new(),
        })
    }

    /// Whether an earlier attempt has written the record.
    fn is_logged(&self) -> bool {
        let has_term = |it: &Recovery| {
            Some(it.last_entry().term) == self.plan.groups.get(&it.number()).map(|it| it.term)
        };
        self.stored.shards.iter().any(has_term)
    }

    /// Checks that the node has not run since its report.
    fn check(&self, own: &Report) -> Result<(), String> {
        for shard in &self.stored.shards {
            let (number, group) = (shard.number(), self.plan.groups.get(&shard.number()));
            // An earlier attempt may have created it.
            let is_created =
                group.is_some_and(|it| it.source.is_none()) && self.replicas.contains_key(&number);
            let is_same = has_data(shard).then(|| shard.last_entry())
                == own.replicas.get(&number).map(|it| it.last)
                && group.is_none_or(|it| shard.term() < it.term);
            if !is_created && !is_same {
                return Err(unchanged(format!(
                    "shard {} has changed since the report of this node: report all nodes again. If another node \
                     has applied the plan, start the cluster without this one, and use marline import --incomplete \
                     --no-overwrite for its directory",
                    shard_name(number)
                )));
            }
        }
        Ok(())
    }

    /// Saves the strays of the earlier replicas. That applies entries which the latest logs may have replaced, so the
    /// directory has to be loaded again.
    fn save_earlier(self, own: &Report, strays: &Strays<'_>) -> Result<(), String> {
        let mut shards = self.stored.shards;
        shards.retain(|it| {
            own.replicas
                .get(&it.number())
                .is_some_and(|it| self.plan.is_earlier(it))
        });
        loading::apply_all(&mut shards).map_err(unchanged)?;
        relocation::show_hidden(&mut shards);
        strays.save(StrayFile::Earlier, &shards).map_err(failed)?;
        strays
            .save(StrayFile::EarlierPartial, &shards)
            .map_err(failed)
    }

    /// Brings each replica to the last entry of its shard, or makes it an empty one.
    fn catch_up(&mut self) -> Result<(), String> {
        let seed = self.stored.identity.seed;
        for shard in &mut self.stored.shards {
            let Some(&replica) = self.replicas.get(&shard.number()) else {
                continue;
            };
            let group = &self.plan.groups[&shard.number()];
            let Some(source) = &group.source else {
                shard.replace_by(empty_shard(shard.number(), seed)?, replica);
                continue;
            };
            shard.take_tail(&source.tail, group.term, &mut self.record)?;
            shard.apply_all()?;
            let [own, latest] =
                [shard.applied(), source.part.applied].map(|it| (it.term, it.index));
            assert_eq!(own, latest, "the tail continues the log of each voter");
        }
        Ok(())
    }

    /// Exchanges the replicas that have keys with the same shards of `outlines`.
    fn exchange(&mut self, outlines: &mut [Recovery]) {
        for (own, outline) in self.stored.shards.iter_mut().zip(outlines) {
            let number = outline.number();
            if self.replicas.contains_key(&number) && self.plan.groups[&number].source.is_some() {
                std::mem::swap(own, outline);
            }
        }
    }

    /// The changes of the meta shard: the new map, and the id of the former cluster after those of earlier ones.
    fn meta_changes(&self) -> Vec<u8> {
        let meta = self
            .stored
            .shards
            .last()
            .expect("the meta shard is the last one");
        let mut former = meta
            .store()
            .lookup(0, FORMER_KEY, 0)
            .map_or(Vec::new(), |it| it.read().value.to_vec());
        former.extend(format!("{:016x}\n", self.plan.former.cluster).bytes());
        let mut changes = Vec::new();
        encode_op(
            &put_text(MAP_KEY, self.plan.map.encode().as_bytes()),
            &mut changes,
        );
        encode_op(&put_text(FORMER_KEY, &former), &mut changes);
        changes
    }

    /// Takes all steps up to the record.
    fn write(
        &mut self,
        files: &Files,
        own: &Report,
        shared: Option<&Keyring>,
        strays: Option<Strays<'_>>,
    ) -> Result<(), String> {
        let plan = self.plan;
        self.catch_up().map_err(unchanged)?;
        let (mut shards, mut changes) = (plan.outlines()?, plan.changes.clone());
        self.exchange(&mut shards);
        relocation::apply_changes(&changes, &mut shards);
        if let Some(strays) = &strays {
            relocation::show_hidden(&mut shards);
            for (shard, more) in strays.relocation.local_changes(&shards) {
                changes.entry(shard).or_default().extend(more);
            }
        }
        changes.insert(META, self.meta_changes());
        changes.retain(|shard, _| self.replicas.contains_key(shard));
        if self.record.len() + changes.values().map(Vec::len).sum::<usize>() > CHANGES_BYTES_MAX {
            return Err(unchanged(
                "this node has too many keys that a move has given to other shards: continue without it, and use marline import --incomplete for it",
            ));
        }
        self.begin(files, own, shared).map_err(failed)?;
        if let Some(strays) = strays {
            // Every voter saves them: any other one may be lost before their import.
            for file in [StrayFile::Latest, StrayFile::Partial] {
                strays.save(file, &shards).map_err(failed)?;
            }
        }
        self.exchange(&mut shards);
        self.take_over(files, &changes).map_err(failed)
    }

    fn begin(&mut self, files: &Files, own: &Report, shared: Option<&Keyring>) -> io::Result<()> {
        // The report may have been cancelled.
        own.save(files, RECOVERING, shared)?;
        let (disk, entropy) = (|| Arc::clone(&files.disk), &mut (files.entropy)());
        map_file::write(disk(), entropy, &self.plan.map)?;
        let identity = &mut self.stored.identity;
        identity.shards = identity.shards.max(self.plan.map.shards);
        identity::write(disk(), entropy, identity)
    }

    /// Saves the shards that are created empty, and adds the takeover of each replica to the record.
    fn take_over(&mut self, files: &Files, changes: &BTreeMap<u16, Vec<u8>>) -> io::Result<()> {
        let (plan, stored) = (self.plan, &mut self.stored);
        for (shard, snapshot) in stored.shards.iter_mut().zip(&mut stored.snapshots) {
            let number = shard.number();
            let Some(&replica) = self.replicas.get(&number) else {
                continue;
            };
            let group = &plan.groups[&number];
            if group.source.is_none() {
                write_snapshot(files, shard, replica, (stored.identity.shards, plan.format))?;
                snapshot.1 = shard.applied().index;
            }
            let voters: Vec<u64> = plan.map.voters(number).iter().map(|it| it.0).collect();
            let changes = changes.get(&number).map_or(&[][..], Vec::as_slice);
            shard.write_takeover((replica, &voters), group.term, changes, &mut self.record);
        }
        Ok(())
    }

    /// Appends the record. If an earlier attempt has written it, this makes that one durable.
    fn log(mut self, files: &Files) -> io::Result<()> {
        let stored = &mut self.stored;
        if self.record.is_empty() {
            stored
                .shards
                .iter()
                .for_each(|it| it.write_tail(&mut self.record));
        }
        stored.end.version = stored.end.version.max(self.plan.format);
        let mut wal =
            files.open_log(&stored.identity.node, &stored.end, stored.snapshots.clone())?;
        wal.append(&self.record, true).map(drop)
    }
}

fn failed(error: impl std::fmt::Display) -> String {
    format!("{error}; repeat the command when the disk works")
}
