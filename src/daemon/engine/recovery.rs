//! Recovery: from the files of a data directory to shards in memory.
//!
//! ```text
//!   identity ─▶ snapshots, several at once ─▶ log, from its oldest segment ─▶ new segment ─▶ loaded
//!               (pool threads)                (one thread)                    (synced first)
//! ```
//!
//! The last records of the log are written again, to the new segment, before anything is served: they may never have
//! been synced. Until then nothing in the directory changes except leftovers of unfinished writes, so that a crash at
//! any point finds the same data again.
//!
//! Damage ends the start with the file, the offset and the cause, unless the other members of a cluster can
//! [replace the data](crate::directory::repair): then loading waits until they have admitted a new member.
//!
//! A torn last record is not damage: it is reported and left out. With `--sync always` it was never acknowledged. But
//! records and files that the [`manifest`] misses are damage, so a replica never votes without them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compact::CollectMap;
use crate::directory::backup::is_fetched;
use crate::directory::files::{self, BALLAST, Files, IDENTITY, Kind, MAP};
use crate::directory::identity::{self, Identity};
use crate::directory::loading::{self, OnRecord};
use crate::directory::repair::{self, Prognosis};
use crate::directory::spilling::LoadSpills;
use crate::directory::{map_file, usage_file};
use crate::disk::publish::is_temporary;
use crate::disk::values::marker::MARKER;
use crate::disk::wal::is_full;
use crate::disk::wal::manifest::{self, MANIFEST};
use crate::disk::wal::replay::End;
use crate::disk::wal::writer::Wal;
use crate::disk::{DIRECTORY, Damage, FileInfo, header};
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::HashSeed;
use crate::store::memory::usage::Tracking;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, Map};

use super::keyspace::Keyspace;
use super::log_writer::LogWriter;
use super::log_writer::segments::Segments;
use super::snapshots::Snapshots;
use super::snapshots::plan::SavedSize;
use super::startup::{FirstRecord, LoadOptions, Loaded, Loading, Marked, Progress, Spilling};
use super::tiers::Tiering;
use super::{Engine, Event, Thread};

/// The contents of a data directory.
struct Directory {
    identity: Identity,
    /// The newest snapshot of each shard that has one.
    snapshots: BTreeMap<u16, FileInfo>,
    map: Option<Map>,
    /// Bytes of snapshots and log.
    bytes: u64,
    has_history: bool,
    has_graphs: bool,
    has_values: bool,
    /// The corruption of a value file for which the last process has stopped.
    marked: Option<Damage>,
}

/// All shards after the log was replayed.
struct Replayed {
    shards: Vec<Recovery>,
    end: End,
    segments: Segments,
    /// Number and last index of each shard's snapshot.
    saved: Vec<(u16, u64)>,
    /// If the keys have their usage from before the stop: that of the entries which are not applied yet.
    usage: Option<Vec<usage_file::Tail>>,
    tiering: Tiering,
}

/// Reads the contents of the directory, which gets `options.identity` if it is new.
fn read_directory(files: &Files, own: &Identity) -> Result<Directory, Damage> {
    let disk = &*files.disk;
    let unreadable =
        |error: io::Error| Damage::new("the directory", 0, error.to_string()).of_intact_file();
    let listed = disk.list().map_err(unreadable)?;
    if listed.iter().any(|file| file.name == files::RECOVERING) {
        let reason = "a recovery is incomplete: repeat marline recover. After --report, continue with --apply or --cancel";
        return Err(Damage::new(files::RECOVERING, 0, reason).of_intact_file());
    }
    let is_leftover = |file: &&FileInfo| files::kind(&file.name) == Kind::Temporary;
    for file in listed.iter().filter(is_leftover) {
        disk.remove(&file.name).map_err(unreadable)?;
    }
    failpoint::reach(Point::LeftoversRemoved);
    let backups = files.backups.list().map_err(unreadable)?;
    let is_abandoned = |file: &&FileInfo| is_temporary(&file.name) || is_fetched(&file.name);
    for file in backups.iter().filter(is_abandoned) {
        files.backups.remove(&file.name).map_err(unreadable)?;
    }
    // Files that only look like a log are reason enough not to create a new identity.
    let is_data = |file: &FileInfo| {
        file.name.starts_with("wal-")
            || matches!(
                files::kind(&file.name),
                Kind::Snapshot(..) | Kind::Values | Kind::Map | Kind::Manifest
            )
    };
    let identity = match listed.iter().any(|file| file.name == IDENTITY) {
        true => identity::read(Arc::clone(&files.disk))?,
        false if listed.iter().any(is_data) => {
            let reason = "missing, although the directory holds data";
            return Err(Damage::new(IDENTITY, 0, reason));
        }
        false => {
            let disk = Arc::clone(&files.disk);
            identity::write(disk, &mut (files.entropy)(), own).map_err(unreadable)?;
            own.clone()
        }
    };
    failpoint::reach(Point::IdentityKnown);
    let (snapshots, bytes) = newest_snapshots(&listed);
    let has_map = listed.iter().any(|file| file.name == MAP);
    Ok(Directory {
        marked: repair::marked_damage(files, &listed)?,
        identity,
        snapshots,
        map: has_map
            .then(|| map_file::read(Arc::clone(&files.disk)))
            .transpose()?,
        bytes,
        has_history: listed
            .iter()
            .any(|file| files::kind(&file.name) == Kind::History),
        has_graphs: listed
            .iter()
            .any(|file| files::kind(&file.name) == Kind::Graph),
        has_values: listed
            .iter()
            .any(|file| files::kind(&file.name) == Kind::Values),
    })
}

/// The newest snapshot of each shard, and the bytes of these and of the log.
fn newest_snapshots(listed: &[FileInfo]) -> (BTreeMap<u16, FileInfo>, u64) {
    let mut bytes = 0;
    let mut newest: BTreeMap<u16, (u64, u64)> = BTreeMap::new();
    for file in listed {
        match files::kind(&file.name) {
            Kind::Snapshot(shard, index) => {
                let entry = newest.entry(shard).or_default();
                *entry = (*entry).max((index, file.bytes));
            }
            Kind::Segment => bytes += file.bytes,
            _ => {}
        }
    }
    bytes += newest.values().map(|(_, bytes)| bytes).sum::<u64>();
    let snapshots = newest.into_iter().map(|(shard, (index, bytes))| {
        let name = files::snapshot_name(shard, index);
        (shard, FileInfo { name, bytes })
    });
    (snapshots.collect_map(), bytes)
}

/// Checks that `--shards` does not contradict the directory.
fn check_shard_count(directory: &Directory, options: &LoadOptions) -> Result<(), String> {
    let fixed = match &directory.map {
        // The command lines of the members stay the same when a cluster gets other shards.
        Some(map) => map.growth.is_none().then_some(map.shards),
        // The number in the identity of a future member is replaced by that of its cluster.
        None => options.is_standalone.then_some(directory.identity.shards),
    };
    match fixed.filter(|&it| options.is_shard_count_given && it != options.identity.shards) {
        Some(shards) => Err(format!(
            "cannot load the data: {} has another number of shards: start with --shards {shards}. Nothing was changed",
            options.directory
        )),
        None => Ok(()),
    }
}

/// Loads the snapshot of a shard.
pub(super) fn load_snapshot(
    files: &Files,
    number: u16,
    name: &str,
    seed: HashSeed,
    progress: &Progress,
    spills: Option<&mut LoadSpills>,
) -> Result<Recovery, Damage> {
    let mut report = |bytes, keys| {
        progress.bytes_read.fetch_add(bytes, Ordering::Relaxed);
        progress.keys.fetch_add(keys, Ordering::Relaxed);
    };
    let mut shards = Vec::new();
    let (disk, keys) = (Arc::clone(&files.disk), |id| files.secret(id));
    let keep = &mut |shard| shards.push(shard);
    let new_shard = &|number| Recovery::new(number, seed);
    loading::load_snapshot_with(disk, name, &keys, new_shard, &mut report, keep, spills)?;
    match shards.pop() {
        Some(shard) if shards.is_empty() && shard.number() == number => Ok(shard),
        _ => {
            let reason = format!("does not hold exactly shard {number}");
            Err(Damage::new(name, 0, reason))
        }
    }
}

fn replay_log(
    files: &Files,
    node: &str,
    mut shards: Vec<Recovery>,
    tracking: Option<Tracking>,
    now_ms: u64,
    progress: &Progress,
    spilling: Option<&Spilling>,
) -> Result<Replayed, Damage> {
    let disk = &*files.disk;
    let (mut segments, keys) = (Segments::default(), |id| files.secret(id));
    let mut spills = spilling.map(|it| it.of_replay(files));
    let note: OnRecord<'_> = &mut |record, indices| {
        segments.note(record.segment, indices);
        let bytes = record.payload.len() as u64;
        progress.bytes_read.fetch_add(bytes, Ordering::Relaxed);
    };
    let replayed =
        loading::replay_synced_log(disk, node, &keys, &mut shards, note, spills.as_mut());
    let of_values = || shards.iter().find_map(Recovery::value_damage);
    let (end, saved) = replayed.map_err(|damage| of_values().unwrap_or(damage))?;
    let has_spilled = |shard: u16| {
        spilling.is_some_and(|it| it.shards.contains(&shard))
            || (spills.as_ref()).is_some_and(|it| it.freed.contains_key(&shard))
    };
    failpoint::reach(Point::LogReplayed);
    Ok(Replayed {
        usage: usage_file::restore(files, tracking, now_ms, &mut shards),
        tiering: Tiering::open(files, &shards, &saved, &has_spilled)?,
        shards,
        end,
        segments,
        saved,
    })
}

/// Whether a value file is corrupted or missing.
fn is_of_values(damage: &Damage) -> bool {
    let names_values =
        files::kind(&damage.file) == Kind::Values || damage.to_string().contains("value file");
    damage.is_corruption && names_values
}

/// The shards that the node starts with: those of a standalone node, or those of a member of a cluster.
///
/// # Errors
/// The directory of a standalone node cannot be used in a cluster.
fn shards_of_node(
    mut shards: Vec<Recovery>,
    has_map: bool,
    options: &LoadOptions,
) -> Result<Vec<Recovery>, String> {
    let has_data = |shard: &Recovery| shard.last_index() > 0;
    let is_of_group = |shard: &Recovery| shard.replica() != SOLE_REPLICA;
    let is_member = has_map || shards.iter().any(is_of_group);
    if !is_member && options.is_standalone {
        shards.pop();
        return Ok(shards);
    }
    if !is_member && shards.iter().any(has_data) {
        let (directory, address) = (&options.directory, &options.address);
        return Err(format!(
            "{directory} holds the data of a standalone node, and a cluster starts with empty directories. Start it \
             alone and the other nodes with --join {address}. Or start this node with another --data, and when the \
             cluster is running, copy the keys: marline import {address} {directory}"
        ));
    }
    let absent_unless_member = |shard: Recovery| match has_data(&shard) && is_of_group(&shard) {
        true => shard,
        false => shard.into_absent(),
    };
    Ok(shards.into_iter().map(absent_unless_member).collect())
}

impl FirstRecord {
    /// Opens the log with this record in a new segment, synced. Returns the log and the number of the segment.
    fn write(&self) -> io::Result<(Wal, u64)> {
        let snapshots = self.snapshots.clone();
        let mut wal = self.files.open_log(&self.node, &self.end, snapshots)?;
        wal.raise_version(self.version);
        failpoint::reach(Point::LogOpened);
        let segment = wal.append(&self.payload, true)?;
        Ok((wal, segment))
    }

    /// As [`write`](Self::write); on a full disk the ballast is removed for it.
    fn write_with_ballast(&self) -> io::Result<(Wal, u64)> {
        let disk = &self.files.disk;
        match self.write() {
            Err(error) if is_full(&error) => {
                if !disk.list()?.iter().any(|file| file.name == BALLAST) {
                    return Err(error);
                }
                disk.remove(BALLAST)?;
                disk.sync(DIRECTORY)?;
                self.write()
            }
            written => written,
        }
    }
}

impl<T: Default + 'static> Engine<T> {
    /// Starts to load a data directory. Ends with [`Event::Loaded`], [`Event::Damaged`] or [`Event::Fatal`].
    pub fn load(&mut self, files: Files, options: LoadOptions, now: Nanos) {
        self.clock.now = now;
        let (disk, own) = (files.clone(), options.identity.clone());
        self.startup.loading = Some(Loading {
            options,
            files,
            progress: Arc::default(),
            started: now,
            snapshots_left: 0,
            shards: Vec::new(),
            map: None,
            damage: None,
            usage: None,
            sizes: BTreeMap::new(),
            spilling: None,
        });
        self.defer(
            Thread::Pool,
            move || read_directory(&disk, &own),
            Engine::on_directory_read,
        );
    }

    /// The damage for which the last process has stopped fails the first attempt to load.
    fn on_directory_read(&mut self, directory: Result<Directory, Damage>) {
        match directory.as_ref().ok().and_then(|it| it.marked.clone()) {
            Some(damage) if self.startup.marked.is_none() => {
                self.startup.marked = Some(Marked {
                    damage: damage.clone(),
                    is_tolerated: false,
                });
                self.fail_loading(damage);
            }
            _ => self.on_directory(directory),
        }
    }

    fn on_directory(&mut self, directory: Result<Directory, Damage>) {
        let Some(loading) = &mut self.startup.loading else {
            return;
        };
        if let Ok(directory) = &directory
            && let Err(reason) = check_shard_count(directory, &loading.options)
        {
            return self.fail(reason);
        }
        let Directory {
            identity,
            snapshots,
            map,
            bytes,
            has_history,
            has_graphs,
            has_values,
            ..
        } = match directory {
            Ok(directory) => directory,
            Err(damage) => return self.fail_loading(damage),
        };
        let (count, seed) = (identity.shards, identity.seed);
        let has_shard = |&shard: &u16| shard < count || shard == META;
        if let Some(shard) = snapshots.keys().find(|shard| !has_shard(shard)) {
            let damage = Damage::new(&snapshots[shard].name, 0, "there is no such shard");
            return self.fail_loading(damage);
        }
        if has_history {
            self.history.on_found();
        }
        self.snapshots.has_graphs = has_graphs;
        self.hash_seed = seed;
        // Values that were cold before the stop may be in the log, also if `tiering-size` is 0 by now.
        let may_spill = has_values || loading.options.has_tiering;
        let bytes_max = loading.options.hot_bytes_max.filter(|_| may_spill);
        let upgraded_version = loading.options.upgraded_version;
        loading.spilling = bytes_max.map(|bytes_max| Spilling {
            bytes_max,
            history_ms: has_history.then_some(self.clock.at_ms),
            leaves_expiring_hashes: map.as_ref().is_some_and(|it| it.version < upgraded_version),
            shards: BTreeSet::new(),
        });
        let snapshot_bytes = snapshots.values().map(|it| it.bytes).sum();
        (loading.options.identity, loading.map) = (identity, map);
        loading.progress.bytes_total.store(bytes, Ordering::Relaxed);
        loading.snapshots_left = snapshots.len();
        let without_snapshot = |number: u16| {
            let is_new = !snapshots.contains_key(&number);
            is_new.then(|| Recovery::new(number, seed))
        };
        loading.shards = (0..count).chain([META]).map(without_snapshot).collect();
        if snapshots.is_empty() {
            return self.replay();
        }
        for (number, FileInfo { name, bytes }) in snapshots {
            let Some(loading) = &self.startup.loading else {
                return;
            };
            let (files, progress) = (loading.files.clone(), Arc::clone(&loading.progress));
            let spilling = loading.spilling.as_ref();
            let mut spills = spilling.map(|it| it.of_part(&files, bytes, snapshot_bytes));
            let load = move || {
                let loaded = load_snapshot(&files, number, &name, seed, &progress, spills.as_mut());
                (loaded, spills.and_then(|it| it.freed.get(&number).copied()))
            };
            self.defer(Thread::Pool, load, move |engine, (loaded, freed)| {
                engine.on_snapshot_loaded(loaded, bytes, freed);
            });
        }
    }

    /// `freed`: the bytes of memory that its spills have freed, if there were any.
    fn on_snapshot_loaded(
        &mut self,
        recovery: Result<Recovery, Damage>,
        file_bytes: u64,
        freed: Option<usize>,
    ) {
        let Some(loading) = &mut self.startup.loading else {
            return;
        };
        match recovery {
            Ok(recovery) => {
                let index = match recovery.number() {
                    META => loading.shards.len() - 1,
                    number => number.into(),
                };
                let mut size = SavedSize {
                    file_bytes,
                    ..SavedSize::of(recovery.store())
                };
                if let (Some(freed), Some(spilling)) = (freed, &mut loading.spilling) {
                    size.key_bytes += freed as u64;
                    spilling.shards.insert(recovery.number());
                }
                loading.sizes.insert(recovery.number(), size);
                loading.shards[index] = Some(recovery);
            }
            Err(damage) => loading.damage = loading.damage.take().or(Some(damage)),
        }
        // Also after damage: no job of this attempt may end during the one after a repair.
        loading.snapshots_left -= 1;
        match (loading.snapshots_left, loading.damage.clone()) {
            (0, None) => self.replay(),
            (0, Some(damage)) => self.fail_loading(damage),
            _ => {}
        }
    }

    /// Replays the log after all snapshots are loaded.
    fn replay(&mut self) {
        let Some(loading) = &mut self.startup.loading else {
            return;
        };
        let shards: Vec<Recovery> = loading.shards.drain(..).flatten().collect();
        let (files, progress) = (loading.files.clone(), Arc::clone(&loading.progress));
        let node = loading.options.identity.node.clone();
        let spilling = loading.spilling.take();
        let (tracking, now_ms) = (loading.options.tracking, self.at_ms());
        self.defer(
            Thread::Pool,
            move || {
                replay_log(
                    &files,
                    &node,
                    shards,
                    tracking,
                    now_ms,
                    &progress,
                    spilling.as_ref(),
                )
            },
            Engine::on_log_replayed,
        );
    }

    /// Everything is in memory: the log continues in a new segment.
    fn on_log_replayed(&mut self, replayed: Result<Replayed, Damage>) {
        let replayed = match replayed {
            Ok(replayed) => replayed,
            Err(damage) => return self.fail_loading(damage),
        };
        let Some(loading) = &mut self.startup.loading else {
            return;
        };
        loading.usage = replayed.usage;
        self.tiering = replayed.tiering;
        let sizes = std::mem::take(&mut loading.sizes);
        if let Some(torn) = &replayed.end.torn {
            log::warn!(
                "{}: ignoring a torn record at byte {}: with --sync always it was never acknowledged",
                torn.file,
                torn.offset
            );
        }
        let (files, sync) = (loading.files.clone(), loading.options.sync);
        let (has_map, node) = (loading.map.is_some(), loading.options.identity.node.clone());
        let recovered = match shards_of_node(replayed.shards, has_map, &loading.options) {
            Ok(recovered) => recovered,
            Err(reason) => return self.fail(reason),
        };
        // A member of a cluster raises its format when it applies its map.
        let is_alone = |shard: &Recovery| shard.replica() == SOLE_REPLICA;
        let version = match loading.options.is_standalone && recovered.iter().all(is_alone) {
            true => header::SESSIONS_FORMAT.max(replayed.end.version),
            false => replayed.end.version,
        };
        self.watch_values(&files);
        let mut payload = Vec::new();
        let mut shards = Vec::with_capacity(recovered.len());
        for recovery in recovered {
            recovery.write_tail(&mut payload);
            self.clock.keep(recovery.at_ms());
            shards.push(recovery.finish());
        }
        let numbers: Vec<u16> = shards.iter().map(Shard::number).collect();
        let mut saved = replayed.saved;
        saved.retain(|(number, _)| numbers.contains(number));
        failpoint::reach(Point::ShardsRecovered);
        self.batches.set_shards(shards.len());
        self.keyspace = Keyspace::of(shards);
        let number = self.record.close();
        self.keyspace.process_ready(Some(&mut payload), number);
        let last_indices = self.keyspace.begin_first_write();
        // Each start begins a segment, however little it holds: the size of whole files counts.
        let bytes = replayed.end.segments.iter().map(|segment| segment.bytes);
        self.log = LogWriter::new(files.clone(), sync, replayed.segments, bytes.sum());
        self.log.raise_version(version);
        let earlier = std::mem::replace(
            &mut self.snapshots,
            Snapshots::new(files.clone(), &saved, &sizes, &self.clock),
        );
        self.snapshots.has_graphs = earlier.has_graphs;
        self.write_first(FirstRecord {
            files,
            node,
            end: replayed.end,
            snapshots: saved,
            version,
            payload,
            number,
            last_indices,
        });
    }

    fn write_first(&mut self, first: FirstRecord) {
        let write = move || {
            let written = first.write_with_ballast();
            (first, written)
        };
        self.defer(Thread::Disk, write, Engine::on_first_written);
    }

    /// Tries again to begin the log, if that failed on a full disk.
    pub(super) fn retry_first_record(&mut self) {
        if let Some(first) = self.startup.unwritten.take() {
            self.write_first(first);
        }
    }

    /// If the disk is full, the data can be read, but nothing can be written until there is space.
    fn on_first_written(&mut self, (first, written): (FirstRecord, io::Result<(Wal, u64)>)) {
        match written {
            Ok((wal, segment)) => {
                failpoint::reach(Point::FirstRecordSynced);
                self.open_log(wal, segment, &first.last_indices);
                self.finish_loading(first.number);
            }
            Err(error) if is_full(&error) => {
                self.on_disk_full(&error);
                self.finish_loading(first.number);
                self.startup.unwritten = Some(first);
            }
            Err(error) => self.fail_disk(&error),
        }
    }

    fn finish_loading(&mut self, record: u64) {
        let Some(loading) = self.startup.loading.take() else {
            return;
        };
        self.keyspace.on_persisted(record);
        let open = &mut self.record.open;
        self.keyspace.process_ready(Some(open), self.record.number);
        self.apply_recovered();
        self.take_layouts(0..self.keyspace.count().into());
        let took_ms = self.clock.now.saturating_sub(loading.started) / 1_000_000;
        log::info!("ready: {} keys loaded in {took_ms} ms", self.keyspace.len());
        failpoint::reach(Point::StartEnded);
        self.events.push_back(Event::Loaded(Box::new(Loaded {
            identity: loading.options.identity,
            map: loading.map,
            usage: loading.usage,
        })));
    }

    fn fail_loading(&mut self, damage: Damage) {
        let Some(loading) = &mut self.startup.loading else {
            return;
        };
        loading.shards.clear();
        let files = loading.files.clone();
        let examine = move || (repair::examine(&files, &damage), damage);
        self.defer(Thread::Pool, examine, Engine::on_examined);
    }

    fn on_examined(&mut self, (prognosis, damage): (Prognosis, Damage)) {
        const KEY_ADVICE: &str = ". Start with --encryption-keys and a keyring that has this key";
        let Some(Loading { options, .. }) = &self.startup.loading else {
            return;
        };
        let (directory, address) = (&options.directory, &options.address);
        let check = format!(". All damage: marline check {directory}");
        let keep = match self.may_load_damaged() {
            true => format!(". To start with the damaged values, remove {directory}/{MARKER}"),
            false => String::new(),
        };
        let (damage, advice) = match prognosis {
            Prognosis::Repairable(remains) => {
                return self.events.push_back(Event::Damaged(damage, remains));
            }
            Prognosis::Refused(damage) if damage.lacks_key() => (damage, KEY_ADVICE.to_owned()),
            Prognosis::Standalone if damage.lacks_key() => (damage, KEY_ADVICE.to_owned()),
            Prognosis::Refused(damage) => (damage, String::new()),
            Prognosis::Standalone if damage.is_newer() => (damage, String::new()),
            Prognosis::Standalone if is_of_values(&damage) => {
                let drop = format!(
                    ". To remove the damaged keys: marline recover --drop-damaged {directory}"
                );
                (damage, format!("{check}{drop}{keep}"))
            }
            Prognosis::Standalone => {
                let restore =
                    "To restore a backup, start with another --data, then: marline import";
                let accept = match manifest::is_evidence_of(&damage) {
                    true => {
                        format!(". To start without the lost writes, remove {directory}/{MANIFEST}")
                    }
                    false => String::new(),
                };
                (
                    damage,
                    format!("{check}{accept}. {restore} {address} BACKUP"),
                )
            }
            Prognosis::Indispensable => {
                let recover = "The cluster has too few replicas to repair this one; to continue with another member \
                    alone, stop it and run marline recover on its directory";
                (damage, format!("{check}{keep}. {recover}"))
            }
        };
        self.fail(format!(
            "cannot load the data: {damage}. Nothing was changed{advice}"
        ));
    }

    /// After [`Event::Damaged`]: puts the files aside, and loads the directory of the new member `identity` of `map`.
    pub fn begin_again(&mut self, identity: Identity, map: Map) {
        let Some(loading) = &self.startup.loading else {
            return;
        };
        let files = loading.files.clone();
        let replace = move || repair::begin_again(&files, &identity, &map);
        self.defer(Thread::Disk, replace, |engine, replaced| {
            if let Err(error) = replaced {
                return engine.fail_disk(&error);
            }
            engine.startup.marked = None;
            engine.load_again();
        });
    }

    /// After [`Event::Damaged`]: whether the only known damage is that of a value file, which a start does not need.
    pub fn may_load_damaged(&self) -> bool {
        (self.startup.marked.as_ref()).is_some_and(|it| !it.is_tolerated)
    }

    /// Loads the directory with that damage, in place of [`begin_again`](Self::begin_again).
    pub fn load_damaged(&mut self) {
        let marked = self.startup.marked.as_mut();
        marked.expect("other damage prevents a start").is_tolerated = true;
        self.load_again();
    }

    fn load_again(&mut self) {
        if let Some(Loading { files, options, .. }) = self.startup.loading.take() {
            self.load(files, options, self.clock.now);
        }
    }
}
