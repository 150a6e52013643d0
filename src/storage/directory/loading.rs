//! Loads the shards from the files of a data directory: for a node at its start, and for the tools that verify files.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::compact::CollectMap;
use crate::disk::encryption::KeyLookup;
use crate::disk::snapshot_file::BLOCK_BYTES_MAX;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::values::ValueFiles;
use crate::disk::values::name::ValueId;
use crate::disk::wal::Record;
use crate::disk::wal::manifest::{self, Extent, Manifest, Snapshots};
use crate::disk::wal::replay::{self, End};
use crate::disk::{Damage, Disk};
use crate::shard::meta::{CONTINUES, Meta, Part};
use crate::shard::recovery::Recovery;
use crate::shard::section;
use crate::shard::state::{LogBudget, SOLE_REPLICA};
use crate::store::cold::blocks::read_end;
use crate::store::databases::marks::join_piece;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::META;

use super::catalog_file;
use super::files::{self, MAP};
use super::identity::{self, Identity};
use super::overflow::Overflow;
use super::spilling::LoadSpills;

/// Largest number of keys to reserve memory for at once, seven bytes each, because a file claims them.
const RESERVED_KEYS_MAX: u64 = 64 << 20;
/// Smaller numbers of keys are not compared with the length of the file.
const PLAUSIBLE_KEYS: u64 = 64 << 10;
/// Most keys per byte of a file: an entry has at least three bytes, and LZ4 compresses at most 255:1.
const KEYS_PER_BYTE_MAX: u64 = 255 / 3;
/// Tag of the block of a backup that has the catalog, before those of the shards.
pub const CATALOG: u32 = LIBRARIES + 1;
/// Tag of that block before format 3, when it had only the function libraries.
pub const LIBRARIES: u32 = 1 << 30;

/// Receives the shards of a snapshot file, one after the other.
pub trait Loader {
    /// The entries of this shard follow.
    fn begin(&mut self, part: &Part);

    /// Receives entries. Returns their number.
    ///
    /// # Errors
    /// They are malformed.
    fn load(&mut self, entries: &[u8]) -> Result<usize, String>;

    /// The shard is complete.
    fn end(&mut self);

    /// Receives the catalog of a backup.
    fn load_catalog(&mut self, _: Catalog) {}
}

/// Creates the empty shard with a number.
pub type NewShard<'n> = &'n dyn Fn(u16) -> Recovery;

/// Builds shards in memory, and passes them to `on_shard`.
struct ShardLoader<'l> {
    shard: Recovery,
    new_shard: NewShard<'l>,
    on_shard: &'l mut dyn FnMut(Recovery),
    spills: Option<&'l mut LoadSpills>,
    disk: Arc<dyn Disk>,
    keys: KeyLookup<'l>,
    /// Why the value files of the shard could not be opened or written.
    damage: Option<Damage>,
}

impl ShardLoader<'_> {
    /// Opens the value files for stubs whose ids are below `end`.
    fn open_values(&mut self, end: ValueId) -> Result<(), Damage> {
        let listed = self.disk.list();
        let listed = listed.map_err(|error| Damage::unreadable("the directory", 0, &error))?;
        let values = ValueFiles::open(&self.disk, &listed, self.shard.number(), end, self.keys)?;
        self.shard.store_mut().set_value_files(Arc::new(values));
        Ok(())
    }
}

impl Loader for ShardLoader<'_> {
    fn begin(&mut self, part: &Part) {
        self.shard = (self.new_shard)(part.shard);
        let keys = part.keys.min(RESERVED_KEYS_MAX) as usize;
        self.shard.begin_load(part, keys);
    }

    fn load(&mut self, entries: &[u8]) -> Result<usize, String> {
        let is_first = self.shard.store().value_files().is_none();
        let (count, result) = match read_end(entries).filter(|_| is_first) {
            Some(end) => (0, self.open_values(end)),
            None => (
                self.shard.load(entries)?,
                (self.spills.as_mut()).map_or(Ok(()), |it| {
                    it.relieve(std::slice::from_mut(&mut self.shard))
                }),
            ),
        };
        self.damage = result.err();
        (self.damage.as_ref()).map_or(Ok(count), |damage| Err(damage.to_string()))
    }

    fn end(&mut self) {
        let next = (self.new_shard)(0);
        (self.on_shard)(std::mem::replace(&mut self.shard, next));
    }
}

/// Loads a snapshot file shard by shard and passes each complete shard to `on_shard`. Reports the progress to
/// `on_progress`: bytes of the file and keys since the last call. Returns the meta block.
///
/// # Errors
/// The file is damaged, `keys` does not have its key, or its contents differ from its meta block.
pub fn load_snapshot(
    disk: Arc<dyn Disk>,
    name: &str,
    keys: KeyLookup<'_>,
    new_shard: NewShard<'_>,
    on_progress: &mut dyn FnMut(u64, u64),
    on_shard: &mut dyn FnMut(Recovery),
) -> Result<Meta, Damage> {
    load_snapshot_with(disk, name, keys, new_shard, on_progress, on_shard, None)
}

/// As [`load_snapshot`], and spills after each block.
///
/// # Errors
/// Those of [`load_snapshot`], or a spill fails.
pub fn load_snapshot_with(
    disk: Arc<dyn Disk>,
    name: &str,
    keys: KeyLookup<'_>,
    new_shard: NewShard<'_>,
    on_progress: &mut dyn FnMut(u64, u64),
    on_shard: &mut dyn FnMut(Recovery),
    spills: Option<&mut LoadSpills>,
) -> Result<Meta, Damage> {
    let (mut reader, meta) = SnapshotReader::open(Arc::clone(&disk), name, keys)?;
    let meta = Meta::decode(&meta).map_err(|reason| Damage::new(name, 0, reason))?;
    check_key_count(&reader, name, &meta)?;
    let mut loader = ShardLoader {
        shard: new_shard(0),
        new_shard,
        on_shard,
        spills,
        disk,
        keys,
        damage: None,
    };
    let read = read_parts(&mut reader, name, &meta, on_progress, &mut loader);
    read.map_err(|damage| loader.damage.unwrap_or(damage))?;
    Ok(meta)
}

/// Passes all shards of a snapshot file to `loader`, up to the end of the file. Reports the progress like
/// [`load_snapshot`].
///
/// # Errors
/// The file is damaged, or its contents differ from `meta`.
pub fn read_parts(
    reader: &mut SnapshotReader,
    name: &str,
    meta: &Meta,
    on_progress: &mut dyn FnMut(u64, u64),
    loader: &mut dyn Loader,
) -> Result<(), Damage> {
    let (mut block, mut entries) = (Vec::new(), Vec::new());
    let mut at = reader.position();
    let mut tag = reader.next(&mut block)?;
    if let Some(CATALOG | LIBRARIES) = tag {
        let catalog = match tag {
            Some(CATALOG) => Catalog::decode(&block),
            _ => catalog_file::decode_libraries(&block).map(|libraries| Catalog {
                libraries,
                ..Catalog::default()
            }),
        };
        let catalog = catalog.map_err(|reason| Damage::new(name, at, reason))?;
        loader.load_catalog(catalog.with_own_tables());
        at = reader.position();
        tag = reader.next(&mut block)?;
    }
    for part in &meta.parts {
        loader.begin(part);
        let mut count = 0;
        while let Some(of_part) = tag.filter(|tag| tag & !CONTINUES == u32::from(part.shard)) {
            join_piece(&mut entries, &block);
            let mut loaded = 0;
            if of_part & CONTINUES == 0 {
                loaded = loader
                    .load(&entries)
                    .map_err(|reason| Damage::new(name, at, reason))?
                    as u64;
                entries.clear();
                entries.shrink_to(BLOCK_BYTES_MAX);
            }
            count += loaded;
            on_progress(reader.position() - at, loaded);
            at = reader.position();
            tag = reader.next(&mut block)?;
        }
        failpoint::reach(Point::SnapshotLoaded);
        if count != part.keys || !entries.is_empty() {
            let (number, keys) = (part.shard, part.keys);
            let reason = format!("shard {number} ends here with {count} keys instead of {keys}");
            return Err(Damage::new(name, at, reason));
        }
        loader.end();
    }
    match tag {
        None => Ok(()),
        Some(tag) => {
            let reason = format!("unexpected block of shard {}", tag & !CONTINUES);
            Err(Damage::new(name, at, reason))
        }
    }
}

/// Rejects a file that is too short for the number of keys in its meta block, before memory is reserved for them.
fn check_key_count(reader: &SnapshotReader, name: &str, meta: &Meta) -> Result<(), Damage> {
    let keys = meta.parts.iter().map(|part| part.keys);
    let keys = keys.fold(0, u64::saturating_add);
    if keys < PLAUSIBLE_KEYS || reader.is_longer_than(keys / KEYS_PER_BYTE_MAX)? {
        return Ok(());
    }
    Err(Damage::new(name, 0, format!("too short for {keys} keys")))
}

/// Callback that receives each record, with the index of the last entry in it for each shard that has one.
pub type OnRecord<'r> = &'r mut dyn FnMut(&Record<'_>, &[(u16, u64)]);

/// The shard with this number. The meta shard is the last one, if it exists.
fn find(shards: &mut [Recovery], number: u16) -> Option<&mut Recovery> {
    let shard = match number {
        META => shards.last_mut(),
        number => shards.get_mut(usize::from(number)),
    };
    shard.filter(|shard| shard.number() == number)
}

/// Replays the log into the shards, which must be all shards in the order of their numbers.
///
/// # Errors
/// The log is damaged, `keys` does not have its key, or it does not continue the shards.
pub fn replay_log(
    disk: &dyn Disk,
    keys: KeyLookup<'_>,
    shards: &mut [Recovery],
    on_record: OnRecord<'_>,
) -> Result<End, Damage> {
    replay_log_with(disk, keys, shards, on_record, None)
}

/// As [`replay_log`], and spills within and after each record.
fn replay_log_with(
    disk: &dyn Disk,
    keys: KeyLookup<'_>,
    shards: &mut [Recovery],
    on_record: OnRecord<'_>,
    mut spills: Option<&mut LoadSpills>,
) -> Result<End, Damage> {
    let data_shards = shards.iter().filter(|it| it.number() != META).count();
    let budget = LogBudget::of_data(0).divided(vec![usize::MAX; data_shards]);
    shards.iter_mut().for_each(|it| it.set_log_budget(budget));
    let mut marks = Vec::new();
    let mut of_spills = None;
    let end = replay::replay(disk, keys, &mut |record| {
        marks.clear();
        for section in section::read(record.payload)? {
            let growth = spills
                .as_ref()
                .and_then(|it| it.growth_limit(shards, section.shard));
            let Some(shard) = find(shards, section.shard) else {
                // An empty node that joined a cluster with fewer shards has logged empty sections for the others.
                if section.base.is_none() && section.entries.is_empty() {
                    continue;
                }
                return Err(format!("there is no shard {}", section.shard));
            };
            match spills.as_mut().zip(growth) {
                Some((spills, mut growth)) => {
                    shard.replay(&section, &mut |store, at_ms| {
                        if growth.is_due(store) {
                            growth.relieve(spills, store, at_ms);
                        }
                    })?;
                    let ended = growth.error.map_or(Ok(()), |error| spills.fail(&error));
                    ended.map_err(|damage| of_spills.insert(damage).to_string())?;
                }
                None => shard.replay(&section, &mut |_, _| {})?,
            }
            let base = section.base.as_ref().map(|base| base.index);
            let last = section.entries.last().map(|last| last.index);
            marks.extend(base.max(last).map(|index| (section.shard, index)));
        }
        on_record(record, &marks);
        let relieved = spills.as_mut().map_or(Ok(()), |it| it.relieve(shards));
        relieved.map_err(|damage| of_spills.insert(damage).to_string())
    });
    let end = end.map_err(|damage| of_spills.unwrap_or(damage))?;
    for shard in shards {
        shard
            .check()
            .map_err(|reason| Damage::new("the log", 0, reason))?;
    }
    Ok(end)
}

/// Checks that the log that was `found`, which ends at `offset` of its newest segment, is all that was synced.
///
/// # Errors
/// Segments or records are missing.
pub fn check_extent(
    disk: &dyn Disk,
    manifest: &Manifest,
    (found, offset): (Extent, u64),
) -> Result<(), Damage> {
    manifest.check(found, offset)?;
    // A member has a log before it has a map. On a full disk it may have only the manifest.
    let has_map = || {
        disk.list()
            .is_ok_and(|listed| listed.iter().any(|file| file.name == MAP))
    };
    if found.newest == 0 && manifest.synced().is_none() && has_map() {
        let reason = "missing, although the directory has a cluster map";
        return Err(Damage::new("the log", 0, reason));
    }
    Ok(())
}

/// Checks that the shards have all entries of the snapshots in the manifest, after the log was replayed. The log alone
/// does not show the loss of a snapshot if the shard has not changed since.
///
/// # Errors
/// A snapshot is missing.
pub fn check_snapshots(manifest: &Manifest, shards: &mut [Recovery]) -> Result<(), Damage> {
    for &(number, index) in manifest.snapshots() {
        if find(shards, number).map_or(0, |shard| shard.last_index()) < index {
            return Err(manifest::missing_snapshot(&files::snapshot_name(
                number, index,
            )));
        }
    }
    Ok(())
}

/// As [`replay_log`], for the node with this name, whose manifest must not miss anything. Also returns the snapshots
/// that the shards were loaded from.
///
/// # Errors
/// Those of [`replay_log`], a spill fails, or synced data are missing.
pub fn replay_synced_log(
    disk: &dyn Disk,
    node: &str,
    keys: KeyLookup<'_>,
    shards: &mut [Recovery],
    on_record: OnRecord<'_>,
    spills: Option<&mut LoadSpills>,
) -> Result<(End, Snapshots), Damage> {
    let index = |shard: &Recovery| (shard.number(), shard.applied().index);
    let snapshots = shards.iter().map(index).collect();
    let manifest = Manifest::read(disk, node)?;
    let mut end = replay_log_with(disk, keys, shards, on_record, spills)?;
    // A restored or received snapshot may have a later format than the log.
    let needed = shards.iter().filter_map(|it| it.store().modules_format());
    end.version = needed.fold(end.version, u16::max);
    check_extent(disk, &manifest, end.extent())?;
    check_snapshots(&manifest, shards)?;
    Ok((end, snapshots))
}

/// The shards of a data directory, without the meta shard.
pub struct Directory {
    /// All shards, in the order of their numbers.
    pub shards: Vec<Recovery>,
    /// Whether the directory belongs to a member of a cluster.
    pub is_member: bool,
    /// The catalog; `None` if a member has lost its map, which contains it.
    pub catalog: Option<Catalog>,
}

/// Loads all shards of a data directory that no node is using, with their complete log: also entries that this replica
/// does not know to be committed.
///
/// # Errors
/// A file is damaged, or `keys` does not have its key.
pub fn load_directory(
    disk: &Arc<dyn Disk>,
    keys: KeyLookup<'_>,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<Directory, Damage> {
    let mut shards = load_shards(disk, keys, on_progress)?.shards;
    apply_all(&mut shards)?;
    let has_map = disk
        .list()
        .is_ok_and(|listed| listed.iter().any(|file| file.name == MAP));
    let catalog = match catalog_file::read_stored(disk) {
        Ok(catalog) => Some(catalog),
        // If the other members are lost, these keys exist nowhere else.
        Err(damage) if catalog_file::is_lost_map(&damage) => None,
        Err(damage) => return Err(damage),
    };
    let has_replicas = shards.iter().any(|shard| shard.replica() != SOLE_REPLICA);
    let is_member = has_map || has_replicas || catalog.is_none();
    shards.pop();
    Ok(Directory {
        shards,
        is_member,
        catalog,
    })
}

/// The contents of a data directory, as a node finds them at its start.
pub struct Stored {
    /// The identity.
    pub identity: Identity,
    /// All shards in the order of their numbers, and the meta shard after them.
    pub shards: Vec<Recovery>,
    /// The end of the log.
    pub end: End,
    /// The snapshots that the log continues.
    pub snapshots: Snapshots,
}

/// Loads a data directory that no node is using.
///
/// # Errors
/// A file is damaged, or `keys` does not have its key.
pub fn load_shards(
    disk: &Arc<dyn Disk>,
    keys: KeyLookup<'_>,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<Stored, Damage> {
    let identity = identity::read(Arc::clone(disk))?;
    let listed = disk.list();
    let listed = listed.map_err(|error| Damage::new("the directory", 0, error.to_string()))?;
    let numbers = (0..identity.shards).chain([META]);
    let overflow = Overflow::temporary(disk, identity.seed);
    let new_shard = &|number| overflow.shard(number);
    let mut shards: Vec<Recovery> = numbers.map(new_shard).collect();
    // Names are sorted, so a later snapshot of a shard is newer.
    let snapshots: BTreeMap<u16, &str> = (listed.iter())
        .filter_map(|file| Some((files::parse_snapshot_name(&file.name)?.0, &*file.name)))
        .collect_map();
    for (number, name) in snapshots {
        let mut keep = |shard| {
            if let Some(place) = find(&mut shards, number) {
                *place = shard;
            }
        };
        let disk = Arc::clone(disk);
        load_snapshot(disk, name, keys, new_shard, on_progress, &mut keep)?;
    }
    let node = &identity.node;
    let on_record: OnRecord<'_> = &mut |record, _| on_progress(record.payload.len() as u64, 0);
    let (end, snapshots) = replay_synced_log(&**disk, node, keys, &mut shards, on_record, None)?;
    Ok(Stored {
        identity,
        shards,
        end,
        snapshots,
    })
}

/// Applies the complete logs, also entries that are not known to be committed.
///
/// # Errors
/// An entry is malformed.
pub fn apply_all(shards: &mut [Recovery]) -> Result<(), Damage> {
    for shard in shards {
        let applied = shard.apply_all();
        applied.map_err(|reason| Damage::new("the log", 0, reason))?;
    }
    Ok(())
}
