//! `marline check DIR`: verifies that a node can start from a directory, and reports all damage.
//!
//! ```text
//!   identity ─▶ snapshots ─▶ segments, one by one ─▶ backups     a line each; damage does not end the check
//!                  └──────────┴─▶ replay of the log over the latest snapshots, as at the start of a node
//!                                   └─▶ a line for each shard: log position, number of keys, digest
//! ```
//!
//! The digest covers the keys that are not expired at the latest time in the data, whether or not expired keys are
//! still stored: directories with the same contents have the same digests.
//!
//! The tool writes only the lock file, and temporary files if the values exceed its memory. An incomplete last record
//! is reported, but is not damage, unless the manifest shows that it was synced.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::io;
use std::sync::Arc;

use super::backup::verify;
use super::offline::{
    CommandLine, KeyStatus, Output, ToolError, Verdict, damaged_key_text, key_text, print,
    run_tool, secret,
};
use super::options::table;
use crate::command::encode;
use crate::command::encode::describe;
use crate::date;
use crate::directory::files::{self, BACKUPS, IDENTITY, Kind};
use crate::directory::overflow::Overflow;
use crate::directory::{backup, catalog_file, damaged_keys, identity, loading, opening};
use crate::disk::encryption::{KEY_BYTES, Keyring};
use crate::disk::header;
use crate::disk::publish::is_temporary;
use crate::disk::snapshot_file::read;
use crate::disk::wal::check::{Checked, Log};
use crate::disk::wal::manifest::{Extent, MANIFEST, Manifest};
use crate::disk::{Damage, Disk, FileInfo};
use crate::shard::Shard;
use crate::shard::fragment::Fragment;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;
use crate::shard::section::{self, Section};
use crate::shard::state::{NO_REPLICA, SOLE_REPLICA};
use crate::store::HashSeed;
use crate::store::databases::Databases;
use crate::topology::map::{META, shard_name};

const USAGE: &str = "\
Usage: marline check DIR [--encryption-keys FILE] [--verbose]

Verifies a data directory that no node is using: reads every file and replays the log, without changing
anything. Prints a line for each file, for each shard, and for each damage: FILE at byte OFFSET: REASON.
It also names each key whose value is in a damaged part of a value file.

Exit codes: 0 intact · 1 damaged, in use, or cannot be read · 2 usage";

/// Printed for an encrypted file without a keyring.
const NOT_DECRYPTED: &str = "checksums are valid, not decrypted";
const LEFTOVER: &str = "incomplete file of an interrupted write; not used";

/// Maximum number of shards whose log entries are listed for a segment.
const RANGES_MAX: usize = 16;

/// Runs the tool with the arguments after `marline check`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "check",
        USAGE,
        &table::of_offline("check"),
        args,
        check_directory,
    )
}

fn check_directory(line: &CommandLine) -> Result<i32, ToolError> {
    let directory = line.argument("DIR")?;
    let keyring = line.keyrings()?.pop();
    let disk = opening::open_existing(&directory)?;
    let _lock = disk.try_lock()?;
    let backups = directory.join(BACKUPS);
    let backups = backups.is_dir().then(|| opening::open_existing(&backups));
    let backups = backups.transpose()?;
    let check = Check {
        disk: Arc::new(disk),
        backups: backups.map(|disk| Arc::new(disk) as Arc<dyn Disk>),
        keyring,
        seed: opening::kernel_seed(),
        is_verbose: line.matches.opt_present("verbose"),
    };
    let verdict = check.run(&mut print)?;
    Ok(verdict.exit_code())
}

/// What to check.
pub struct Check {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The directory of its backups, if there is one.
    pub backups: Option<Arc<dyn Disk>>,
    /// The keyring, if there is one.
    pub keyring: Option<Arc<Keyring>>,
    /// Hash seed of the shards if the identity file cannot be read.
    pub seed: HashSeed,
    /// Whether to print every change in the log.
    pub is_verbose: bool,
}

impl Check {
    fn secret(&self, id: u32) -> Option<[u8; KEY_BYTES]> {
        secret(self.keyring.as_deref(), id)
    }

    /// Checks everything. Prints a line for each file, damage and shard, and the result.
    ///
    /// # Errors
    /// A directory cannot be listed.
    pub fn run(&self, output: Output<'_>) -> io::Result<Verdict> {
        let mut findings = Findings {
            output,
            damages: 0,
            of_values: 0,
            not_decrypted: 0,
            shards: None,
            overflow: Overflow::temporary(&self.disk, self.seed),
            latest: BTreeMap::new(),
            manifest: None,
        };
        let listed = self.disk.list()?;
        self.identity(&listed, &mut findings);
        for file in &listed {
            if let Kind::Snapshot(shard, index) = files::kind(&file.name) {
                self.snapshot(file, shard, index, &mut findings);
            }
        }
        self.log(&mut findings)?;
        for file in &listed {
            match files::kind(&file.name) {
                Kind::Identity | Kind::Segment | Kind::Manifest | Kind::Snapshot(..) => {}
                kind @ (Kind::Map | Kind::Catalog | Kind::Values) => {
                    if let Err(damage) = read::verify(Arc::clone(&self.disk), &file.name, None) {
                        findings.damage(&damage);
                        findings.of_values += u64::from(kind == Kind::Values);
                    }
                }
                Kind::Marker => {
                    findings.other_file(file, "the node has stopped for a damaged value");
                }
                Kind::Scrub => findings.other_file(file, "which value file is verified next"),
                Kind::Preallocated => findings.other_file(file, "space for the log"),
                Kind::Ballast => findings.other_file(file, "space for when the disk is full"),
                Kind::Graph => {
                    let text = match read::verify(Arc::clone(&self.disk), &file.name, None) {
                        Ok(_) => "vector graphs; a cache",
                        Err(_) => "vector graphs; not valid, the next start builds them again",
                    };
                    findings.other_file(file, text);
                }
                Kind::Usage => findings.other_file(file, "which keys are hot; a cache"),
                Kind::History => {
                    findings.other_file(file, "history; marline history verifies its log");
                }
                Kind::Temporary => findings.other_file(file, LEFTOVER),
                Kind::Unknown if file.name.starts_with(files::DAMAGED) => {
                    findings.other_file(file, "put aside by a repair; can be removed");
                }
                Kind::Unknown if file.name == files::RECOVERING => {
                    findings.other_file(file, "a recovery is incomplete; no node starts here");
                }
                Kind::Unknown if file.name == files::RECOVERED => {
                    findings.other_file(
                        file,
                        "report of a recovery; can be removed when all members run",
                    );
                }
                Kind::Unknown => findings.other_file(file, "unknown"),
            }
        }
        let is_readable = findings.damages == findings.of_values && findings.not_decrypted == 0;
        if let Some(shards) = findings.shards.filter(|_| is_readable) {
            self.replay(shards, &mut findings);
        }
        self.backups(&mut findings)?;
        Ok(findings.verdict())
    }

    fn identity(&self, listed: &[FileInfo], findings: &mut Findings<'_>) {
        let Some(file) = listed.iter().find(|file| file.name == IDENTITY) else {
            let reason = "missing: this is not a data directory, or its data cannot be identified";
            return findings.damage(&Damage::new(IDENTITY, 0, reason));
        };
        match identity::read(Arc::clone(&self.disk)) {
            Ok(identity) => {
                let (shards, node) = (identity.shards, identity.node);
                findings.shards = Some(shards);
                // Snapshots load faster with the seed that they were written with.
                findings.overflow = Overflow::temporary(&self.disk, identity.seed);
                findings.file(file, 0, &format!("{shards} shards, node {node}"));
                self.manifest(listed, &node, findings);
                if let Err(damage) = catalog_file::check_required(&self.disk, listed) {
                    findings.damage(&damage);
                }
            }
            Err(damage) => findings.damage(&damage),
        }
    }

    fn manifest(&self, listed: &[FileInfo], node: &str, findings: &mut Findings<'_>) {
        let manifest = match Manifest::read(&*self.disk, node) {
            Ok(manifest) => manifest,
            Err(damage) => return findings.damage(&damage),
        };
        if let Some(file) = listed.iter().find(|file| file.name == MANIFEST) {
            let text = match manifest.synced() {
                Some(next) => format!("the log is synced up to record {}", next.saturating_sub(1)),
                None => "not valid; the next start replaces it".to_owned(),
            };
            findings.other_file(file, &text);
        }
        findings.manifest = Some(manifest);
    }

    fn snapshot(&self, file: &FileInfo, shard: u16, index: u64, findings: &mut Findings<'_>) {
        let mut loaded = None;
        let mut keep = |recovery| loaded = Some(recovery);
        let (key_id, meta) = match self.load(file, &findings.overflow, &mut keep) {
            Ok(read) => read,
            Err(damage) => return findings.damage(&damage),
        };
        findings.not_decrypted += u64::from(meta.is_none());
        let contents = meta.as_ref().map_or(NOT_DECRYPTED.to_owned(), summary);
        findings.file(file, key_id, &contents);
        let Some(meta) = meta else { return };
        let matches_name = matches!(meta.parts.as_slice(),
            [part] if (part.shard, part.applied.index) == (shard, index));
        let reason = match findings.shards {
            _ if !matches_name => Some(format!("contains {}", summary(&meta))),
            Some(shards) if shard >= shards && shard != META => {
                Some(format!("the node has only {shards} shards"))
            }
            // The number of shards of a cluster may have changed since.
            Some(shards) if meta.shards != shards && meta.parts[0].replica == SOLE_REPLICA => {
                Some(format!("written by a node with {} shards", meta.shards))
            }
            _ => None,
        };
        if let Some(reason) = reason {
            return findings.damage(&Damage::new(&file.name, 0, reason));
        }
        // Names are sorted, so a later snapshot of the shard is newer.
        findings
            .latest
            .extend(loaded.map(|recovery| (shard, recovery)));
    }

    /// Verifies a snapshot, and passes its shard to `keep`. Returns the id of its key, and its metadata if it can be
    /// decrypted.
    fn load(
        &self,
        file: &FileInfo,
        overflow: &Overflow,
        keep: &mut dyn FnMut(Recovery),
    ) -> Result<(u32, Option<Meta>), Damage> {
        let (disk, name) = (|| Arc::clone(&self.disk), &file.name);
        // First without keys, so that accidental damage is reported as a checksum mismatch.
        let key_id = read::verify(disk(), name, None)?.key_id;
        match KeyStatus::of(
            &*self.disk,
            name,
            header::Kind::Snapshot,
            self.keyring.as_deref(),
        ) {
            KeyStatus::NoKeyring => return Ok((key_id, None)),
            KeyStatus::Missing(id) => return Err(key_missing(name, id)),
            KeyStatus::Available => {}
        }
        let keys = |id| self.secret(id);
        if let Some((meta, shard)) =
            damaged_keys::load_with_gaps(&self.disk, name, &keys, overflow)?
        {
            keep(shard);
            return Ok((key_id, Some(meta)));
        }
        let new_shard = &|number| overflow.shard(number);
        let meta = loading::load_snapshot(disk(), name, &keys, new_shard, &mut |_, _| {}, keep)?;
        Ok((key_id, Some(meta)))
    }

    fn log(&self, findings: &mut Findings<'_>) -> io::Result<()> {
        let log = Log::open(&*self.disk, &|id| self.secret(id))?;
        // Sequence number and offset after the last record; `None` if the newest segment is damaged.
        let mut end = Some((0, 0));
        for at in 0..log.len() {
            if let Some(damage) = log.missing_before(at) {
                findings.damage(&damage);
            }
            let checked = self.segment(&log, at, findings);
            end = checked.map(|checked| (checked.next, checked.end));
        }
        if let (Some(manifest), Some((sequence, offset))) = (&findings.manifest, end) {
            let (first, newest) = log.numbers();
            let found = Extent {
                first,
                newest,
                sequence,
            };
            if let Err(damage) = loading::check_extent(&*self.disk, manifest, (found, offset)) {
                findings.damage(&damage);
            }
        }
        Ok(())
    }

    fn segment(&self, log: &Log, at: usize, findings: &mut Findings<'_>) -> Option<Checked> {
        let (name, bytes) = log.file(at);
        let mut entries = Entries::default();
        let output = &mut *findings.output;
        let mut print_change = |line: &str| output(&format!("{name} {line}"));
        let mut changes: Option<Output<'_>> = self.is_verbose.then_some(&mut print_change);
        let checked = log.check(&*self.disk, at, &mut |record| {
            for section in section::read(record.payload)? {
                entries.add(&section, &mut changes)?;
            }
            Ok(())
        });
        let checked = checked.map_err(|damage| findings.damage(&damage)).ok()?;
        let contents = match checked.is_decrypted {
            true => entries.text(&checked),
            false => NOT_DECRYPTED.to_owned(),
        };
        let name = name.to_owned();
        let file = FileInfo { name, bytes };
        findings.file(&file, checked.key_id, &contents);
        let kind = header::Kind::Segment;
        match KeyStatus::of(&*self.disk, &file.name, kind, self.keyring.as_deref()) {
            KeyStatus::Available => {}
            KeyStatus::NoKeyring => findings.not_decrypted += 1,
            KeyStatus::Missing(id) => findings.damage(&key_missing(&file.name, id)),
        }
        Some(checked)
    }

    fn backups(&self, findings: &mut Findings<'_>) -> io::Result<()> {
        let Some(disk) = &self.backups else {
            return Ok(());
        };
        let folder = format!("{BACKUPS}/");
        for file in disk.list()? {
            let name = format!("{folder}{}", file.name);
            let shown = FileInfo { name, ..file };
            if is_temporary(&file.name) {
                findings.other_file(&shown, LEFTOVER);
                continue;
            }
            let keyrings = self.keyring.as_slice();
            match backup::read(disk, &file.name, keyrings, &mut |_| {}, &mut |_, _, _| true) {
                Ok(backup) => {
                    let key_id = backup.encrypted();
                    findings.not_decrypted += u64::from(key_id.is_some());
                    findings.file(&shown, key_id.unwrap_or(0), &verify::summary(&backup));
                }
                Err(damage) => {
                    let file = shown.name;
                    findings.damage(&Damage { file, ..damage });
                }
            }
        }
        Ok(())
    }

    /// Replays the log over the latest snapshots and applies it, as at the start of a node. Prints the shards.
    fn replay(&self, shards: u16, findings: &mut Findings<'_>) {
        let (latest, overflow) = (&mut findings.latest, &findings.overflow);
        let mut shards: Vec<Recovery> = (0..shards)
            .chain([META])
            .map(|number| {
                let loaded = latest.remove(&number);
                loaded.unwrap_or_else(|| overflow.shard(number))
            })
            .collect();
        let snapshots = shards.iter().map(|shard| shard.applied().index);
        let snapshots: Vec<u64> = snapshots.collect();
        let keys = |id| self.secret(id);
        let replayed = loading::replay_log(&*self.disk, &keys, &mut shards, &mut |_, _| {});
        let manifest = findings.manifest.take().unwrap_or_default();
        if let Err(damage) = replayed.and_then(|_| loading::check_snapshots(&manifest, &mut shards))
        {
            return findings.damage(&damage);
        }
        let at_ms = shards.iter().map(Recovery::at_ms).max().unwrap_or(0);
        for (mut recovery, snapshot) in shards.into_iter().zip(snapshots) {
            let (number, last) = (recovery.number(), recovery.last_index());
            let name = shard_name(number);
            if recovery.replica() == NO_REPLICA {
                (findings.output)(&format!("shard {name}: not on this node"));
                continue;
            }
            let is_member = recovery.replica() != SOLE_REPLICA;
            // A standalone node has no meta shard.
            if number == META && last == 0 {
                continue;
            }
            let term = recovery.last_entry().term;
            let contents = match recovery.store().value_files() {
                None => contents(apply_committed(recovery.finish()).store(), at_ms),
                Some(_) => match findings.cold_values(&mut recovery) {
                    Ok(()) => contents(recovery.store(), at_ms),
                    Err(damage) => return findings.damage(&damage),
                },
            };
            (findings.output)(&format!(
                "shard {name}: snapshot {snapshot}, log to entry {last}, {contents}"
            ));
            if is_member {
                (findings.output)(&format!(
                    "last entry of shard {name}: term {term}, index {last}"
                ));
            }
        }
        (findings.output)(&format!("data as of {}", date::format(at_ms)));
    }
}

/// The error for a file whose key is not in the keyring. The key id is at byte 12 of the header.
fn key_missing(name: &str, id: u32) -> Damage {
    let reason = format!(
        "the checksums are valid, but the file cannot be decrypted: key {id} is not in the keyring"
    );
    Damage::new(name, 12, reason)
}

/// The shard in a snapshot.
fn summary(meta: &Meta) -> String {
    let parts = meta.parts.iter().map(|part| {
        let (shard, index) = (shard_name(part.shard), part.applied.index);
        let (keys, at) = (part.keys, date::format(part.applied.at_ms));
        format!("shard {shard} up to entry {index}: {keys} keys, {at}")
    });
    parts.collect::<Vec<_>>().join("; ")
}

/// The number and the digest of the keys that are not expired at this time.
fn contents(store: &Databases, at_ms: u64) -> String {
    let mut keys = 0;
    store.for_each(at_ms, &mut |_, _, _| keys += 1);
    format!("{keys} keys, digest {:016x}", store.digest(at_ms))
}

/// Applies all committed log entries of a shard.
fn apply_committed(mut shard: Shard) -> Shard {
    shard.process_ready(None, 1);
    while shard.next_committed().is_some() {
        shard.apply_entry(&mut |_, _, _| {}, &mut |_, _| {});
    }
    shard
}

/// The results so far.
struct Findings<'o> {
    output: Output<'o>,
    /// Number of damages.
    damages: u64,
    /// Those of them that are in value files.
    of_values: u64,
    /// Number of encrypted files that were not decrypted, because there is no keyring.
    not_decrypted: u64,
    /// Number of shards, if the identity file can be read.
    shards: Option<u16>,
    overflow: Overflow,
    /// The latest snapshot of each shard.
    latest: BTreeMap<u16, Recovery>,
    /// The manifest, if it and the identity file can be read.
    manifest: Option<Manifest>,
}

impl Findings<'_> {
    fn damage(&mut self, damage: &Damage) {
        self.damages += 1;
        (self.output)(&damage.to_string());
    }

    /// Applies the committed entries of a shard with stubs, and prints and removes its damaged keys.
    fn cold_values(&mut self, shard: &mut Recovery) -> Result<(), Damage> {
        if shard.replica() == SOLE_REPLICA {
            loading::apply_all(std::slice::from_mut(shard))?;
        }
        let keys = shard.store_mut().remove_damaged()?;
        // A start needs a value that the log changes, even if its key is replaced later.
        if let Some(damage) = shard.value_damage().filter(|_| self.of_values == 0) {
            self.damage(&damage);
        }
        for key in &keys {
            (self.output)(&format!("damaged {}", damaged_key_text(key)));
        }
        Ok(())
    }

    fn file(&mut self, file: &FileInfo, key_id: u32, contents: &str) {
        self.line(file, &key_text(key_id), contents);
    }

    /// Prints a file without contents to verify.
    fn other_file(&mut self, file: &FileInfo, purpose: &str) {
        self.line(file, "-", purpose);
    }

    fn line(&mut self, FileInfo { name, bytes }: &FileInfo, key: &str, text: &str) {
        (self.output)(&format!("{name:<38} {bytes:>12} bytes  {key:<6}  {text}"));
    }

    /// Prints and returns the result.
    fn verdict(self) -> Verdict {
        let (verdict, text) = match (self.damages, self.not_decrypted) {
            (0, 0) => (Verdict::Intact, "ok".to_owned()),
            (0, files) => (
                Verdict::NotDecrypted,
                format!(
                    "all checksums are valid; encrypted files that were not decrypted: {files} \
                     (use --encryption-keys FILE)"
                ),
            ),
            (damages, _) => (Verdict::Damaged, format!("errors: {damages}")),
        };
        (self.output)(&text);
        verdict
    }
}

/// The log entries in a segment.
#[derive(Default)]
struct Entries {
    /// First and last index of each shard.
    ranges: BTreeMap<u16, (u64, u64)>,
    count: u64,
}

impl Entries {
    /// Decodes a section, and prints its changes to `output`.
    fn add(
        &mut self,
        section: &Section<'_>,
        output: &mut Option<Output<'_>>,
    ) -> Result<(), String> {
        let shard = section.shard;
        for entry in &section.entries {
            let index = entry.index;
            let invalid = |error: &dyn Display| format!("shard {shard}, entry {index}: {error}");
            let range = self.ranges.entry(shard).or_insert((index, index));
            *range = (range.0.min(index), range.1.max(index));
            self.count += 1;
            if entry.fragment != Fragment::Whole || entry.is_members {
                // The replay checks it.
                continue;
            }
            let body = section::body(entry.data).map_err(|error| invalid(&error))?;
            let Some((at_ms, mut changes)) = body else {
                continue;
            };
            while !changes.is_empty() {
                let (change, used) = encode::decode(changes).map_err(|error| invalid(&error))?;
                if let Some(output) = output {
                    let (at, change) = (date::format(at_ms), describe(&change));
                    output(&format!("shard {shard} entry {index} {at} {change}"));
                }
                changes = &changes[used..];
            }
        }
        Ok(())
    }

    fn text(&self, segment: &Checked) -> String {
        let (first, last) = (segment.first, segment.next - 1);
        let mut text = format!("records {first}..{last}, {} entries", self.count);
        for (shard, (first, last)) in self.ranges.iter().take(RANGES_MAX) {
            // Writing to a string cannot fail.
            let _ = write!(text, " {shard}:{first}-{last}");
        }
        if self.ranges.len() > RANGES_MAX {
            text.push_str(" …");
        }
        if segment.is_torn {
            let end = segment.end;
            let _ = write!(
                text,
                "; incomplete record at byte {end}: it was never acknowledged, or it is damaged"
            );
        }
        text
    }
}
