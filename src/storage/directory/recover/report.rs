//! The report of a stopped member: what the other members need to know of its replicas for a [recovery in
//! place](super::plan).
//!
//! A report is a snapshot file whose meta block is [`TITLE`], so that several can be concatenated. It has the last
//! entries and the outbox, and thus some values: it is encrypted like a backup.
//!
//! The directory keeps its report in the file `recovering`, with which no node starts. The file is renamed to
//! `recovered` when the plan is applied. Both are reported again, so that a recovery that is repeated from its first
//! step arrives at the same plan.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::{has_data, latest_map, load_member, unchanged};
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key};
use crate::directory::files::{Files, RECOVERED, RECOVERING};
use crate::directory::{backup, loading, map_file};
use crate::disk::encryption::Keyring;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::wal::segment_name;
use crate::disk::{DIRECTORY, Disk};
use crate::shard::meta::{Meta, Part, split_block};
use crate::shard::recovery::Recovery;
use crate::shard::recovery::takeover::Tail;
use crate::shard::state::LastEntry;
use crate::store::HashSeed;
use crate::topology::map::Map;

/// The meta block. Another encoding needs another number.
const TITLE: &[u8] = b"recovery report 1";

/// A replica with data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// Its state after its complete log.
    pub part: Part,
    /// The last entry of its log.
    pub last: LastEntry,
    /// The index up to which its log is known to be committed.
    pub committed: u64,
    /// The end of its log.
    pub tail: Tail,
    /// Its layout, locks, outbox and search indexes, as blocks of a snapshot.
    ledger: Vec<Key>,
}

/// The state of a stopped member. It depends only on the files, so the same directory yields the same plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Name of the member.
    pub name: String,
    /// Format version of its log.
    pub format: u16,
    /// The latest cluster map that it has.
    pub map: Map,
    /// The latest term that it has seen in each shard, also in those of which it has no replica.
    pub terms: BTreeMap<u16, u64>,
    /// Its replicas, by shard.
    pub replicas: BTreeMap<u16, Replica>,
}

impl Replica {
    /// The shard without its keys.
    ///
    /// # Errors
    /// The ledger is malformed.
    pub(super) fn outline(&self) -> Result<Recovery, String> {
        let mut shard = Recovery::new(self.part.shard, HashSeed(0, 0));
        shard.begin_load(&self.part, 0);
        for block in &self.ledger {
            shard.load(block)?;
        }
        Ok(shard)
    }
}

impl Encoded for Replica {
    fn put(&self, out: &mut Vec<u8>) {
        let (shards, parts) = (self.part.shard + 1, vec![self.part.clone()]);
        Key::from(Meta { shards, parts }.encode()).put(out);
        for entry in [self.last, self.tail.base] {
            (entry.term, entry.index).put(out);
        }
        self.committed.put(out);
        Key::from(&self.tail.section[..]).put(out);
        self.ledger.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Replica, Malformed> {
        let meta = Meta::decode(&Key::take(reader)?).ok();
        let part = meta.and_then(|mut it| it.parts.pop());
        let mut entry = || Encoded::take(reader).map(|(term, index)| LastEntry { term, index });
        let (last, base) = (entry()?, entry()?);
        let (committed, section): (u64, Key) = Encoded::take(reader)?;
        let section = section.into_vec();
        Ok(Replica {
            part: part.ok_or(Malformed::Number)?,
            last,
            committed,
            tail: Tail { base, section },
            ledger: Encoded::take(reader)?,
        })
    }
}

impl Encoded for Report {
    fn put(&self, out: &mut Vec<u8>) {
        for text in [&self.name, &self.map.encode()] {
            Key::from(text.as_bytes()).put(out);
        }
        self.format.put(out);
        self.terms.put(out);
        self.replicas.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Report, Malformed> {
        let (name, map): (Key, Key) = Encoded::take(reader)?;
        let format = Encoded::take(reader)?;
        Ok(Report {
            name: String::from_utf8_lossy(&name).into_owned(),
            format,
            map: Map::decode(&map).map_err(|_| Malformed::Number)?,
            terms: Encoded::take(reader)?,
            replicas: Encoded::take(reader)?,
        })
    }
}

impl Report {
    /// Loads the directory of a member, and describes it.
    fn of(files: &Files) -> Result<Report, String> {
        let (mut stored, map) = load_member(&files.disk, &|id| files.secret(id))?;
        // The plan relies on the whole log, also on what a killed node has not synced.
        if let Some(newest) = stored.end.segments.last() {
            files
                .disk
                .sync(&segment_name(newest.number))
                .map_err(unchanged)?;
        }
        let (mut terms, mut replicas) = (BTreeMap::new(), BTreeMap::new());
        for shard in &mut stored.shards {
            terms.insert(shard.number(), shard.term());
            if !has_data(shard) {
                continue;
            }
            let (last, committed) = (shard.last_entry(), shard.applied().index);
            loading::apply_all(std::slice::from_mut(shard)).map_err(unchanged)?;
            let definitions = shard.store_mut().index_blocks();
            let ledger = shard.store().ledger();
            let blocks = ledger.layout_block().into_iter().chain(ledger.blocks());
            let replica = Replica {
                part: shard.part(shard.replica()),
                last,
                committed,
                tail: shard.tail(),
                ledger: blocks.chain(definitions).map(Key::from).collect(),
            };
            replicas.insert(shard.number(), replica);
        }
        Ok(Report {
            map: latest_map(&stored.shards, map),
            name: stored.identity.node,
            format: stored.end.version,
            terms,
            replicas,
        })
    }

    /// Writes it to a file of the directory. `shared` encrypts it in place of the node's keyring.
    pub(super) fn save(
        &self,
        files: &Files,
        name: &str,
        shared: Option<&Keyring>,
    ) -> io::Result<()> {
        let key = shared.map(Keyring::active).or_else(|| files.active_key());
        let (disk, entropy) = (Arc::clone(&files.disk), &mut (files.entropy)());
        let mut writer =
            SnapshotWriter::create_with(disk, name, key, entropy, TITLE, (self.format, 0))?;
        for (tag, block) in split_block(0, self.encode()) {
            writer.block(tag, &block)?;
        }
        writer.finish().map(drop)
    }
}

/// Reads all reports in a file.
///
/// # Errors
/// It is damaged, has other contents, or none of the keyrings has the key of a report.
pub fn read(
    disk: &Arc<dyn Disk>,
    name: &str,
    keyrings: &[Arc<Keyring>],
) -> Result<Vec<Report>, String> {
    const KEYS: &str = "all nodes and the plan need --backup-keys with one common keyring, and an import needs \
                        it as --encryption-keys";
    let (mut reports, mut at) = (Vec::new(), 0);
    loop {
        let (mut reader, title) =
            backup::open(disk, name, at, keyrings).map_err(|it| match it.lacks_key() {
                true => format!("{it}; {KEYS}"),
                false => format!("{it}; expected the unchanged output of marline recover --report"),
            })?;
        if !reader.is_readable() {
            return Err(format!("{name} is encrypted: {KEYS}"));
        } else if title != TITLE {
            return Err(format!(
                "{name} is not the output of marline recover --report of this release"
            ));
        }
        let (mut bytes, mut block) = (Vec::new(), Vec::new());
        while reader
            .next(&mut block)
            .map_err(|it| it.to_string())?
            .is_some()
        {
            bytes.extend_from_slice(&block);
        }
        reports
            .push(Report::decode(&bytes).map_err(|error| format!("{name} at byte {at}: {error}"))?);
        at = reader.position();
        if !reader.is_longer_than(at).map_err(|it| it.to_string())? {
            return Ok(reports);
        }
    }
}

/// The report in this file of a directory, if the file exists.
pub(super) fn saved(
    files: &Files,
    name: &str,
    shared: Option<&Arc<Keyring>>,
) -> Result<Option<Report>, String> {
    let listed = files.disk.list().map_err(unchanged)?;
    if listed.iter().all(|file| file.name != name) {
        return Ok(None);
    }
    let own = files.keys.as_ref().map(|it| &it.keyring);
    let keyrings: Vec<Arc<Keyring>> = own.into_iter().chain(shared).cloned().collect();
    let reports = read(&files.disk, name, &keyrings).map_err(|reason| {
        unchanged(format!(
            "a recovery was interrupted: repeat it with the same options ({reason})"
        ))
    });
    Ok(reports?.pop())
}

/// Reports a member, which cannot start from then on. Returns the names of the files in its directory that the other
/// members need. `shared` encrypts them in place of the node's keyring.
///
/// # Errors
/// The directory is damaged, or not that of a member; or the disk's.
pub fn create(files: &Files, shared: Option<&Arc<Keyring>>) -> Result<Vec<&'static str>, String> {
    let current = saved(files, RECOVERING, shared)?.map_or_else(|| Report::of(files), Ok)?;
    // The key of a recovery that has ended long ago may be gone.
    let earlier = saved(files, RECOVERED, shared).unwrap_or_default();
    let mut names = Vec::new();
    for (name, report) in [(RECOVERING, Some(current)), (RECOVERED, earlier)] {
        if let Some(report) = report {
            let written = report.save(files, name, shared.map(|it| &**it));
            written.map_err(|error| format!("cannot write the report: {error}"))?;
            names.push(name);
        }
    }
    Ok(names)
}

/// Lets a member start again in the cluster of its report. Returns false if it has no report.
///
/// # Errors
/// A plan was applied to it in part; or the disk's.
pub fn cancel(files: &Files, shared: Option<&Arc<Keyring>>) -> Result<bool, String> {
    let Some(report) = saved(files, RECOVERING, shared)? else {
        return Ok(false);
    };
    if map_file::read(Arc::clone(&files.disk))
        .map_err(unchanged)?
        .cluster
        != report.map.cluster
    {
        return Err(unchanged(
            "the plan is applied in part: repeat marline recover --apply",
        ));
    }
    let removed = files
        .disk
        .remove(RECOVERING)
        .and_then(|()| files.disk.sync(DIRECTORY));
    removed.map(|()| true).map_err(|error| error.to_string())
}
