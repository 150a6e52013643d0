//! The keys whose cold values are corrupted: `marline check` names them, and `marline recover --drop-damaged` removes
//! them from the directory of a standalone node.
//!
//! ```text
//!   snapshots, with gaps in the value files ─▶ the log, without the writes on damaged values ─▶ all values are read
//!   for each shard with damage: a snapshot without those keys ─▶ damaged value files are rewritten ─▶ no marker
//! ```
//!
//! The new snapshot ends with the log, so no start replays the skipped writes. It keeps the other stubs. The replaced
//! files are put aside as `damaged.*`. Each step is durable before the next; after a crash, the tool can run again.

use std::io;
use std::sync::Arc;

use super::compaction::Rewrite;
use super::files::{self, DAMAGED, Files, Kind, MAP};
use super::loading::{self, Loader};
use super::overflow::Overflow;
use super::{identity, restore};
use crate::disk::encryption::KeyLookup;
use crate::disk::snapshot_file::read::{self, SnapshotReader};
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::values::ValueFiles;
use crate::disk::values::marker::MARKER;
use crate::disk::values::name::ValueFileName;
use crate::disk::{DIRECTORY, Damage, Disk, FileInfo};
use crate::shard::meta::{Meta, Part, split_block};
use crate::shard::recovery::Recovery;
use crate::shard::state::SOLE_REPLICA;
use crate::store::cold::blocks::{end_block, read_end};
use crate::store::damaged::{DamagedKey, OnDamage};
use crate::topology::map::META;

/// Builds the shard of a snapshot whose value files may be missing or corrupted.
struct GapLoader<'l> {
    shard: Recovery,
    overflow: &'l Overflow,
    disk: &'l Arc<dyn Disk>,
    listed: &'l [FileInfo],
    keys: KeyLookup<'l>,
}

impl Loader for GapLoader<'_> {
    fn begin(&mut self, part: &Part) {
        self.shard = self.overflow.shard(part.shard);
        self.shard.on_damage = OnDamage::Skip;
        self.shard.begin_load(part, 0);
    }

    fn load(&mut self, entries: &[u8]) -> Result<usize, String> {
        let is_first = self.shard.store().value_files().is_none();
        let Some(end) = read_end(entries).filter(|_| is_first) else {
            return self.shard.load(entries);
        };
        let number = self.shard.number();
        let values = ValueFiles::open_with_gaps(self.disk, self.listed, number, end, self.keys);
        let values = values.map_err(|damage| damage.to_string())?;
        self.shard.store_mut().set_value_files(Arc::new(values));
        Ok(0)
    }

    fn end(&mut self) {}
}

/// Loads the snapshot of one shard if that has stubs, whatever damage its value files have. A replay then skips the
/// writes on corrupted values. `None`: it has no stubs.
///
/// # Errors
/// The snapshot is damaged, a value file cannot be read, or `keys` does not have a key.
pub fn load_with_gaps(
    disk: &Arc<dyn Disk>,
    name: &str,
    keys: KeyLookup<'_>,
    overflow: &Overflow,
) -> Result<Option<(Meta, Recovery)>, Damage> {
    let open = || SnapshotReader::open(Arc::clone(disk), name, keys);
    let mut block = Vec::new();
    if open()?.0.next(&mut block)?.and(read_end(&block)).is_none() {
        return Ok(None);
    }
    let (mut reader, meta) = open()?;
    let meta = Meta::decode(&meta).map_err(|reason| Damage::new(name, 0, reason))?;
    let mut loader = GapLoader {
        shard: overflow.shard(0),
        overflow,
        disk,
        listed: &list(&**disk)?,
        keys,
    };
    loading::read_parts(&mut reader, name, &meta, &mut |_, _| {}, &mut loader)?;
    Ok(Some((meta, loader.shard)))
}

fn list(disk: &dyn Disk) -> Result<Vec<FileInfo>, Damage> {
    (disk.list()).map_err(|error| Damage::unreadable("the directory", 0, &error))
}

/// The directory of a standalone node, loaded without its damaged keys.
pub struct Salvage {
    /// The keys that are lost.
    pub keys: Vec<DamagedKey>,
    /// The value files with a corruption.
    pub damaged_files: Vec<ValueFileName>,
    /// All shards with keys.
    shards: Vec<Recovery>,
    /// The format of the log.
    format: u16,
}

impl Salvage {
    /// Loads a directory, and reads all its value files. Changes nothing.
    ///
    /// # Errors
    /// It is that of a member, a file cannot be read, or one with other contents than values is damaged.
    pub fn load(files: &Files) -> Result<Salvage, String> {
        let listed = list(&*files.disk).map_err(|damage| damage.to_string())?;
        if listed.iter().any(|file| file.name == MAP) {
            return Err(
                "this is the directory of a member of a cluster, which gets its data from the other members when it \
                 starts"
                    .to_owned(),
            );
        }
        Salvage::load_standalone(files, &listed).map_err(|damage| damage.to_string())
    }

    fn load_standalone(files: &Files, listed: &[FileInfo]) -> Result<Salvage, Damage> {
        let (disk, secret) = (&files.disk, |id| files.secret(id));
        let identity = identity::read(Arc::clone(disk))?;
        let overflow = Overflow::lasting(files, identity.seed);
        let new_shard = &|number| overflow.shard(number);
        let mut shards = Vec::new();
        // The value files that snapshots need, but that could not be opened.
        let mut unopened = Vec::new();
        for number in (0..identity.shards).chain([META]) {
            let mut shard = new_shard(number);
            if let Some(name) = snapshots_of(listed, number).last() {
                match load_with_gaps(disk, name, &secret, &overflow)? {
                    Some((_, loaded)) => shard = loaded,
                    None => {
                        let (disk, keep) = (Arc::clone(disk), &mut |it| shard = it);
                        loading::load_snapshot(
                            disk,
                            name,
                            &secret,
                            new_shard,
                            &mut |_, _| {},
                            keep,
                        )?;
                    }
                }
            }
            unopened.extend(
                shard
                    .store()
                    .value_files()
                    .iter()
                    .flat_map(|it| it.unopened()),
            );
            shards.push(shard);
        }
        let (end, _) = loading::replay_synced_log(
            &**disk,
            &identity.node,
            &secret,
            &mut shards,
            &mut |_, _| {},
            None,
        )?;
        loading::apply_all(&mut shards)?;
        shards.pop();
        let (mut keys, mut damaged) = (Vec::new(), Vec::new());
        for shard in &mut shards {
            keys.extend(shard.store_mut().remove_damaged()?);
            damaged.extend(
                shard
                    .store()
                    .value_files()
                    .iter()
                    .flat_map(|it| it.damages()),
            );
        }
        let mut damaged_files = Vec::new();
        for name in listed
            .iter()
            .filter_map(|it| ValueFileName::parse(&it.name))
        {
            let text = name.text();
            match read::verify(Arc::clone(disk), &text, None) {
                Ok(_) if damaged.iter().all(|it| it.file != text) && !unopened.contains(&name) => {}
                Err(damage) if !damage.is_corruption => return Err(damage),
                _ => damaged_files.push(name),
            }
        }
        Ok(Salvage {
            keys,
            damaged_files,
            shards,
            format: end.version,
        })
    }

    /// Changes the directory, so that a node starts without the damaged keys.
    ///
    /// # Errors
    /// The disk's.
    pub fn write(mut self, files: &Files) -> io::Result<()> {
        let (disk, count) = (&*files.disk, self.shards.len() as u16);
        let put_aside = |name: &str| disk.rename(name, &format!("{DAMAGED}{name}"));
        for shard in &mut self.shards {
            let number = shard.number();
            let damaged = Vec::from_iter(self.damaged_files.iter().filter(|it| it.shard == number));
            if let Some(values) = shard.store().value_files().map(Arc::clone)
                && (!damaged.is_empty() || shard.value_damage().is_some())
            {
                let format = self.format.max(shard.store().cold_format());
                let own = write_snapshot(files, shard, &values, (count, format))?;
                let listed = disk.list()?;
                let mut older = snapshots_of(&listed, number).filter(|it| *it != own);
                older.try_for_each(put_aside)?;
                disk.sync(DIRECTORY)?;
                let mut stubs = Vec::new();
                shard
                    .store()
                    .for_each_stub(&mut |_, _, stub| stubs.push(stub));
                for file in values
                    .current()
                    .iter()
                    .filter(|it| damaged.contains(&&it.name))
                {
                    Rewrite::of_file(&file.name, &stubs).replace(files, &values)?;
                }
            }
            damaged.iter().try_for_each(|it| put_aside(&it.text()))?;
        }
        if disk
            .list()?
            .iter()
            .any(|it| files::kind(&it.name) == Kind::Marker)
        {
            disk.remove(MARKER)?;
        }
        disk.sync(DIRECTORY)
    }
}

/// The names of the snapshots of a shard, the newest last.
fn snapshots_of(listed: &[FileInfo], shard: u16) -> impl Iterator<Item = &str> {
    let names = listed.iter().map(|file| file.name.as_str());
    names.filter(move |name| files::parse_snapshot_name(name).is_some_and(|it| it.0 == shard))
}

/// Saves a shard with its stubs, on a node with this number of shards, in this format. Returns the name.
fn write_snapshot(
    files: &Files,
    shard: &mut Recovery,
    values: &ValueFiles,
    (shards, format): (u16, u16),
) -> io::Result<String> {
    let (number, parts) = (shard.number(), vec![shard.part(SOLE_REPLICA)]);
    let name = files::snapshot_name(number, shard.applied().index);
    let (disk, entropy) = (Arc::clone(&files.disk), &mut (files.entropy)());
    let (key, meta) = (files.active_key(), Meta { shards, parts }.encode());
    let mut writer = SnapshotWriter::create_with(disk, &name, key, entropy, &meta, (format, 0))?;
    let store = shard.store_mut();
    store.begin_snapshot();
    store.snapshot_sessions();
    let (mut blocks, mut is_last) = (vec![end_block(values.end())], false);
    loop {
        for (tag, block) in blocks.into_iter().flat_map(|it| split_block(number, it)) {
            writer.block(tag, &block)?;
        }
        if is_last {
            return writer.finish().map(|_| name);
        }
        (blocks, is_last) = restore::next_blocks(store);
    }
}
