//! Backups: all shards of a node or cluster in one file.
//!
//! ```text
//!   backup = section section ...         together they contain every shard once
//!   section = snapshot file              written by one node: the shards that it led, as of one moment
//!   number in its header                 shards of the section << 32 | shards of the cluster
//!   first block, unless it is empty      the catalog; in the section with shard 0
//! ```
//!
//! Each node encrypts its section with `backup-keys`, or else its own keyring. The number is never encrypted, so that
//! an incomplete copy is detected without keys.
//!
//! A backup of release 4606e55 is a single section with all shards, whose number is 0.
//!
//! A backup is independent of the number of shards and of the hash seed: its readers want keys, not shards.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use crate::catalog::{Catalog, settings};
use crate::command::layout::{Layout, PREPARING_STEPS};
use crate::command::ranges::MAIN;
use crate::disk::encryption::{KeyLookup, Keyring};
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk};
use crate::shard::meta::{Meta, Part};
use crate::store::databases::{self, Databases};
use crate::store::{Entry, HashSeed};
use crate::wire::rdb::index::Index;
use crate::wire::request::OwnedArgs;

use super::catalog_file;
use super::files::Files;
use super::loading::{self, CATALOG, Loader};

/// The name under which `marline backup` has a node create its copy, from Unix seconds and a random number.
pub fn fetched_name(seconds: u64, random: u64) -> String {
    format!("fetched-{seconds}-{random:016x}")
}

/// Whether this is a [`fetched_name`]. Such a copy lasts only as long as the connection that has requested it.
pub fn is_fetched(name: &str) -> bool {
    let parts = name
        .strip_prefix("fetched-")
        .and_then(|it| it.split_once('-'));
    let numbers = parts.and_then(|(seconds, random)| {
        seconds
            .parse()
            .ok()
            .zip(u64::from_str_radix(random, 16).ok())
    });
    numbers.is_some_and(|(seconds, random)| fetched_name(seconds, random) == name)
}

/// The block with the catalog of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogBlock {
    tag: u32,
    bytes: Vec<u8>,
}

impl CatalogBlock {
    /// The block of a catalog, without the entries of single nodes; `None` if it is empty.
    pub fn new(mut catalog: Catalog) -> Option<CatalogBlock> {
        catalog
            .settings
            .retain(|name, _| !settings::is_of_node(name));
        (!catalog.is_empty()).then(|| CatalogBlock {
            tag: CATALOG,
            bytes: catalog.to_string().into_bytes(),
        })
    }
}

/// Begins a section with the shards in `meta`, whose entries may need the format `version`. `keyring` encrypts it in
/// place of the node's.
///
/// # Errors
/// The disk's.
pub fn create(
    files: &Files,
    name: &str,
    meta: &Meta,
    catalog: Option<&CatalogBlock>,
    version: u16,
    keyring: Option<&Keyring>,
) -> io::Result<SnapshotWriter> {
    let disk = Arc::clone(&files.backups);
    let key = keyring.map(Keyring::active).or_else(|| files.active_key());
    let number = (meta.parts.len() as u64) << 32 | u64::from(meta.shards);
    let entropy = &mut (files.entropy)();
    let format = match catalog {
        Some(CatalogBlock { tag: CATALOG, .. }) => version.max(catalog_file::FORMAT),
        _ => version,
    };
    let mut writer =
        SnapshotWriter::create_with(disk, name, key, entropy, &meta.encode(), (format, number))?;
    if let Some(block) = catalog {
        writer.block(block.tag, &block.bytes)?;
    }
    Ok(writer)
}

/// A verified section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    /// Id of its encryption key; 0: it is not encrypted.
    pub key_id: u32,
    /// Its shards; `None` if it is encrypted and was read without keyrings.
    pub parts: Option<Vec<Part>>,
}

/// A verified backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// Length of the file.
    pub bytes: u64,
    /// Number of shards; 0 if a backup of release 4606e55 was not decrypted.
    pub shards: u16,
    /// Its sections.
    pub sections: Vec<Section>,
    /// Its catalog. Backups before format 3 have no users and no settings.
    pub catalog: Catalog,
    /// The layouts of the shards that have one and could be read.
    pub layouts: BTreeMap<u16, Arc<Layout>>,
    /// Its search indexes.
    pub indexes: Vec<Index>,
}

/// Callback that receives keys, with their database, until it returns false.
pub type OnKey<'k> = &'k mut dyn FnMut(u8, &[u8], Entry<'_>) -> bool;

/// Passes the entries of a section to `on_key`.
struct KeyLoader<'l, 'k> {
    on_key: &'l mut OnKey<'k>,
    is_stopped: bool,
    catalog: &'l mut Catalog,
    layouts: &'l mut BTreeMap<u16, Arc<Layout>>,
    /// The shard whose first block is next. That is its layout, if it has one.
    beginning: Option<u16>,
    /// The commands that define indexes, with their databases. All shards have them, so those of `main` are taken.
    definitions: &'l mut Vec<(u8, OwnedArgs)>,
    is_main: bool,
}

impl Loader for KeyLoader<'_, '_> {
    fn begin(&mut self, part: &Part) {
        self.beginning = Some(part.shard);
        self.is_main = part.shard == MAIN;
    }

    fn load(&mut self, entries: &[u8]) -> Result<usize, String> {
        if let Some((db, command)) = databases::read_definition(entries)?.filter(|_| self.is_main) {
            self.definitions.push((db, command.iter().collect()));
        }
        let count = databases::read_block(entries, &mut |db, key, entry| {
            self.is_stopped |= !(self.on_key)(db, key, entry);
            !self.is_stopped
        })?;
        if let Some(shard) = self
            .beginning
            .take()
            .filter(|_| count == 0 && !self.is_stopped)
        {
            let mut store = Databases::new(HashSeed(0, 0));
            store.load(entries, 0)?;
            self.layouts.extend(
                store
                    .ledger()
                    .latest()
                    .layout()
                    .map(|it| (shard, Arc::clone(it))),
            );
        }
        match self.is_stopped {
            true => Err("reading was stopped".to_owned()),
            false => Ok(count),
        }
    }

    fn end(&mut self) {}

    fn load_catalog(&mut self, catalog: Catalog) {
        *self.catalog = catalog;
    }
}

/// Reads a complete backup and passes every key to `on_key`, also expired ones. Reports the position in the file to
/// `on_progress`. Without keyrings, encrypted sections are only checked for their checksums.
///
/// # Errors
/// The file is damaged, lacks a shard, or is encrypted with a key that is in none of the keyrings; or `on_key` has
/// returned false.
pub fn read(
    disk: &Arc<dyn Disk>,
    name: &str,
    keyrings: &[Arc<Keyring>],
    on_progress: &mut dyn FnMut(u64),
    mut on_key: OnKey<'_>,
) -> Result<Backup, Damage> {
    let (mut at, mut count, mut sections, mut catalog) = (0, 0, Vec::new(), Catalog::default());
    let (mut layouts, mut most, mut definitions) = (BTreeMap::new(), 0, Vec::new());
    loop {
        let (mut reader, meta) = open(disk, name, at, keyrings)?;
        let Some((shards, of_all)) = count_shards(&reader, &meta, sections.is_empty()) else {
            return Err(Damage::new(name, at, "this is not a backup"));
        };
        let mut parts = None;
        if reader.is_readable() {
            let meta = Meta::decode(&meta).map_err(|reason| Damage::new(name, at, reason))?;
            let on_progress = &mut |read, _| {
                at += read;
                on_progress(at);
            };
            let mut loader = KeyLoader {
                on_key: &mut on_key,
                is_stopped: false,
                catalog: &mut catalog,
                layouts: &mut layouts,
                definitions: &mut definitions,
                is_main: false,
                beginning: None,
            };
            loading::read_parts(&mut reader, name, &meta, on_progress, &mut loader)?;
            parts = Some(meta.parts);
        } else {
            while reader.next(&mut Vec::new())?.is_some() {
                on_progress(reader.position());
            }
        }
        count += u64::from(shards);
        // Some nodes know of added shards before others.
        most = of_all.max(most);
        let key_id = reader.key_id();
        sections.push(Section { key_id, parts });
        at = reader.position();
        if !reader.is_longer_than(at)? {
            let backup = Backup {
                bytes: at,
                shards: most,
                layouts,
                indexes: Index::of_commands(definitions),
                sections,
                catalog,
            };
            return match backup.check(count) {
                Ok(()) => Ok(backup),
                Err(reason) => Err(Damage::new(name, at, reason)),
            };
        }
    }
}

/// Passes every key of a node's snapshot file to `on_key`, also expired ones. Reports the bytes since its last call to
/// `on_progress`. Returns the latest timestamp, and the search indexes if the file is that of `main`.
///
/// # Errors
/// Those of [`read`].
pub fn read_snapshot(
    disk: &Arc<dyn Disk>,
    name: &str,
    keys: KeyLookup<'_>,
    on_progress: &mut dyn FnMut(u64),
    mut on_key: OnKey<'_>,
) -> Result<(u64, Vec<Index>), Damage> {
    let mut definitions = Vec::new();
    let (mut reader, meta) = SnapshotReader::open(Arc::clone(disk), name, keys)?;
    let meta = Meta::decode(&meta).map_err(|reason| Damage::new(name, 0, reason))?;
    let mut loader = KeyLoader {
        on_key: &mut on_key,
        is_stopped: false,
        catalog: &mut Catalog::default(),
        layouts: &mut BTreeMap::new(),
        definitions: &mut definitions,
        is_main: false,
        beginning: None,
    };
    loading::read_parts(
        &mut reader,
        name,
        &meta,
        &mut |bytes, _| on_progress(bytes),
        &mut loader,
    )?;
    let at_ms = meta.parts.iter().map(|it| it.applied.at_ms).max();
    Ok((at_ms.unwrap_or(0), Index::of_commands(definitions)))
}

/// The numbers of shards in a section and in its cluster; both 0 if they are encrypted. `None` for other files.
fn count_shards(reader: &SnapshotReader, meta: &[u8], is_first: bool) -> Option<(u16, u16)> {
    match reader.number() {
        0 if !is_first => None,
        0 if !reader.is_readable() => Some((0, 0)),
        0 => {
            let Meta { shards, parts } = Meta::decode(meta).ok()?;
            let has_all = shards > 0 && parts.iter().map(|part| part.shard).eq(0..shards);
            has_all.then_some((shards, shards))
        }
        number => Some(((number >> 32) as u16, number as u16)).filter(|(shards, _)| *shards > 0),
    }
}

impl Backup {
    /// The shards that could be read.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.sections
            .iter()
            .flat_map(|section| &section.parts)
            .flatten()
    }

    /// Number of keys in them.
    pub fn keys(&self) -> u64 {
        self.parts().map(|part| part.keys).sum()
    }

    /// Id of the key of a section that was not decrypted.
    pub fn encrypted(&self) -> Option<u32> {
        let mut sections = self.sections.iter();
        let encrypted = sections.find(|section| section.parts.is_none());
        encrypted.map(|section| section.key_id)
    }

    /// Checks that the sections, which have `count` shards in total, contain every shard once.
    fn check(&self, count: u64) -> Result<(), String> {
        let shards = self.shards;
        let found: BTreeSet<u16> = self.parts().map(|part| part.shard).collect();
        let missing = (0..shards).filter(|shard| !found.contains(shard));
        let missing: Vec<String> = missing.map(|shard| shard.to_string()).collect();
        if self.encrypted().is_none() && !missing.is_empty() {
            let missing = missing.join(", ");
            return Err(format!(
                "incomplete: of {shards} shards, these are missing: {missing}"
            ));
        }
        let owners = self.layouts.values().map(|it| it.shards).max().unwrap_or(0);
        let steps = |shard| {
            self.layouts
                .get(shard)
                .map_or(0, |it| it.boundary.steps)
                .max(PREPARING_STEPS.into())
        };
        if found
            .range(..owners)
            .map(steps)
            .collect::<BTreeSet<u64>>()
            .len()
            > 1
        {
            return Err(
                "keys have moved between the moments of its shards: use marline backup".to_owned(),
            );
        }
        match count == u64::from(shards) {
            true => Ok(()),
            false => Err(format!("it contains {count} instead of {shards} shards")),
        }
    }
}

/// Opens the section at `offset` with the keyring that has its key.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    name: &str,
    offset: u64,
    keyrings: &[Arc<Keyring>],
) -> Result<(SnapshotReader, Vec<u8>), Damage> {
    let Some((last, others)) = keyrings.split_last() else {
        return SnapshotReader::open_at(Arc::clone(disk), name, offset, None);
    };
    // Keyrings of different nodes have different keys with the same id.
    let open = |keyring: &Arc<Keyring>| {
        let keys = |id| keyring.secret(id);
        SnapshotReader::open_at(Arc::clone(disk), name, offset, Some(&keys))
    };
    let opened = others.iter().find_map(|keyring| open(keyring).ok());
    opened.map_or_else(|| open(last), Ok)
}
