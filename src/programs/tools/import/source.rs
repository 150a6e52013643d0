//! What `marline import` and `marline export` read keys from: a Redis dump, a backup, or the data directory of a node.
//!
//! A source is verified completely before its first key is returned. Files are then read a second time; a directory is
//! loaded once, like at the start of a node, and needs as much memory. One that `marline restore` has created, and
//! no node has used, has only snapshots: they are read like files.
//!
//! A long value of a backup or a directory is passed on as a `Value::Long`, whose elements are in a [`Spool`].

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::spool::{self, LONG_BYTES, Spool, has_parts};
use crate::catalog::Catalog;
use crate::command::modules::ModuleType;
use crate::command::op::ValueType;
use crate::config::DATABASES;
use crate::directory::backup::{self, Backup, OnKey};
use crate::directory::recover::lost_keys::LostKeys;
use crate::directory::settlement::Settlement;
use crate::directory::{catalog_file, files, identity, loading, opening};
use crate::disk::encryption::Keyring;
use crate::disk::real::Lock;
use crate::disk::{Damage, Disk, FileInfo};
use crate::shard::recovery::Recovery;
use crate::shard::state::NO_REPLICA;
use crate::store::Entry;
use crate::store::gatherer::{Gatherer, key_of};
use crate::tools::compression::{Compression, MAGIC_BYTES};
use crate::tools::failure::Failure;
use crate::tools::offline::open_keyrings;
use crate::tools::options::Import;
use crate::tools::output::print_error;
use crate::tools::streams::{Input, is_standard};
use crate::tools::{Tool, unix_time};
use crate::wire::rdb::error::RdbError;
use crate::wire::rdb::index::Index;
use crate::wire::rdb::{Event, Key, Rdb};

const DRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The first bytes of every file that Marline writes.
const MAGIC: &[u8] = b"MARLINE";

/// Receives the keys of a source, and what cannot be imported.
pub(in crate::tools) type Handler<'h> = &'h mut dyn FnMut(Event) -> Result<(), Failure>;

/// A verified source.
pub(in crate::tools) struct Source {
    kind: Kind,
    /// How far the last write is ahead of the clock, in milliseconds. A node on these data would go on from that time,
    /// so the keys expire as much earlier by the clock.
    ahead_ms: u64,
    /// The time of the last write, in Unix milliseconds; 0 if it is unknown.
    at_ms: u64,
    /// If it is set, all other keys are left out.
    pub(super) only_lost: Option<LostKeys>,
    /// Whether it has at least one key.
    pub(super) has_keys: bool,
    /// Its catalog; that of a dump is empty.
    pub(super) catalog: Catalog,
    /// If it is set, the keys and indexes of other databases are left out.
    pub(in crate::tools) only_db: Option<u8>,
}

enum Kind {
    Dump(Input),
    Backup(Input, Vec<Arc<Keyring>>),
    Restored(Restored),
    Directory {
        shards: Vec<Recovery>,
        /// No node can start from the directory meanwhile.
        _lock: Lock,
    },
}

/// A data directory without a log.
struct Restored {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    snapshots: Vec<FileInfo>,
    keyrings: Vec<Arc<Keyring>>,
    _lock: Lock,
}

impl Source {
    fn new(kind: Kind, at_ms: u64, has_keys: bool, catalog: Catalog) -> Source {
        Source {
            kind,
            ahead_ms: ahead_ms(at_ms),
            at_ms,
            only_lost: None,
            has_keys,
            catalog,
            only_db: None,
        }
    }

    /// Opens and verifies a source.
    pub(in crate::tools) fn open(import: &Import, bar: &ProgressBar) -> Result<Source, Failure> {
        let keyrings = open_keyrings(&import.keyrings).map_err(Failure::error)?;
        if import.path.is_dir() && !is_standard(&import.path) {
            refuse_append_only(import, None)?;
            if let Some(restored) = Restored::open(&import.path, &keyrings) {
                return Source::verified(Kind::Restored(restored), bar);
            }
            let (kind, at_ms, catalog) = load(import, &keyrings, bar)?;
            let is_filled = |shard: &Recovery| !shard.store().is_empty();
            let has_keys =
                matches!(&kind, Kind::Directory { shards, .. } if shards.iter().any(is_filled));
            return Ok(Source::new(kind, at_ms, has_keys, catalog));
        }
        let input = Input::open(&import.path).map_err(Failure::error)?;
        refuse_append_only(import, Some(&input))?;
        Source::of_file(input, keyrings, bar)
    }

    /// Verifies a dump or a backup.
    pub(in crate::tools) fn of_file(
        input: Input,
        keyrings: Vec<Arc<Keyring>>,
        bar: &ProgressBar,
    ) -> Result<Source, Failure> {
        let kind = match is_backup(&input)? {
            true => Kind::Backup(input, keyrings),
            false => Kind::Dump(input),
        };
        Source::verified(kind, bar)
    }

    /// The source for a backup that is verified already.
    pub(super) fn of_backup(input: Input, keyrings: Vec<Arc<Keyring>>, backup: &Backup) -> Source {
        let at_ms = backup.parts().map(|it| it.applied.at_ms).max().unwrap_or(0);
        let kind = Kind::Backup(input, keyrings);
        Source::new(kind, at_ms, backup.keys() > 0, backup.catalog.clone())
    }

    fn verified(kind: Kind, bar: &ProgressBar) -> Result<Source, Failure> {
        let mut has_keys = false;
        let (at_ms, catalog) = kind.pass("verifying", bar, &mut |event| {
            has_keys |= matches!(event, Event::Key(_));
            Ok(())
        })?;
        Ok(Source::new(kind, at_ms, has_keys, catalog))
    }

    /// Passes all keys to `handle`.
    pub(in crate::tools) fn read(
        &self,
        bar: &ProgressBar,
        handle: Handler<'_>,
    ) -> Result<(), Failure> {
        self.read_for("copying", bar, handle)
    }

    /// As [`Source::read`], before the copy.
    pub(in crate::tools) fn examine(
        &self,
        bar: &ProgressBar,
        handle: Handler<'_>,
    ) -> Result<(), Failure> {
        self.read_for("examining", bar, handle)
    }

    fn read_for(
        &self,
        task: &'static str,
        bar: &ProgressBar,
        handle: Handler<'_>,
    ) -> Result<(), Failure> {
        let mut codes = self.catalog.libraries.values();
        codes.try_for_each(|code| handle(Event::Library(code.to_vec())))?;
        let mut handle = |mut event| {
            if let Event::Key(key) = &mut event {
                let is_kept = |lost: &LostKeys| !lost.contains(key.db as u8, &key.name, self.at_ms);
                if self.only_db.is_some_and(|db| key.db != u64::from(db))
                    || self.only_lost.as_ref().is_some_and(is_kept)
                {
                    return Ok(());
                }
                key.expire_earlier(self.ahead_ms);
            }
            match event {
                Event::Index(index) if self.only_db.is_some_and(|db| index.db != db) => Ok(()),
                Event::Index(_) if self.only_lost.as_ref().is_some_and(|it| !it.has_indexes()) => {
                    Ok(())
                }
                Event::Library(_) if self.only_lost.is_some() => Ok(()),
                event => handle(event),
            }
        };
        self.kind.pass(task, bar, &mut handle).map(drop)
    }
}

impl Kind {
    /// Reads the source once. Returns the time of the last write, 0 if it is unknown, and the catalog of a backup.
    fn pass(
        &self,
        task: &'static str,
        bar: &ProgressBar,
        handle: Handler<'_>,
    ) -> Result<(u64, Catalog), Failure> {
        bar.reset();
        bar.set_message(task);
        let result = match self {
            Kind::Dump(input) => read_dump(input, bar, handle).map(|()| Default::default()),
            Kind::Backup(input, keyrings) => read_backup(input, keyrings, bar, handle),
            Kind::Restored(restored) => restored.read(bar, handle),
            Kind::Directory { shards, .. } => {
                read_shards(shards, bar, handle).map(|()| Default::default())
            }
        };
        bar.finish_and_clear();
        result
    }
}

/// Fails if the source is an append-only file of Redis, or a part of one. `--incomplete` accepts its base.
fn refuse_append_only(import: &Import, input: Option<&Input>) -> Result<(), Failure> {
    const ADVICE: &str = "Import from the running server with redis://HOST:PORT, or run SAVE there and import dump.rdb";
    let (path, shown) = (&import.path, import.path.display());
    let ends_with = |path: &Path, end: &str| path.to_string_lossy().ends_with(end);
    let is_manifest = |path: &Path| ends_with(path, ".aof.manifest");
    let mut files = path.read_dir().into_iter().flatten().flatten();
    let has_manifest = files.any(|file| is_manifest(&file.path()));
    let dump = input.and_then(|it| Rdb::new(it.rewound().ok()?).ok());
    let is_base = match dump {
        // A replica may keep the snapshot of its master as the base, without the aux field.
        Some(mut rdb) => {
            ends_with(path, ".base.rdb") || rdb.next_event().is_ok() && rdb.is_aof_base()
        }
        None if has_manifest
            || (is_manifest(path) || ends_with(path, ".aof"))
                && input.map(is_backup).transpose()? == Some(false) =>
        {
            return Err(Failure::error(format!(
                "{shown} belongs to an append-only file of Redis, which cannot be imported. {ADVICE}"
            )));
        }
        None => false,
    };
    match is_base && !import.is_incomplete {
        true => Err(Failure::error(format!(
            "{shown} is the base of an append-only file, and lacks the writes since its last rewrite. {ADVICE}. \
             --incomplete imports the base alone"
        ))),
        false => Ok(()),
    }
}

/// Whether Marline has written a file.
fn is_backup(input: &Input) -> Result<bool, Failure> {
    Ok(head(input, MAGIC.len())? == MAGIC)
}

/// The first bytes of a file.
fn head(input: &Input, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut head = Vec::new();
    let file = input.rewound();
    let read = file.and_then(|file| file.take(bytes_max as u64).read_to_end(&mut head));
    read.map_err(|error| Failure::error(format!("cannot read {}: {error}", input.name)))?;
    Ok(head)
}

/// How far a time is ahead of the clock.
fn ahead_ms(at_ms: u64) -> u64 {
    let now_ms = u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX);
    at_ms.saturating_sub(now_ms)
}

fn read_dump(input: &Input, bar: &ProgressBar, handle: Handler<'_>) -> Result<(), Failure> {
    let shown = &input.name;
    let invalid = |error: RdbError| Failure::error(format!("{shown} {error}"));
    if let Some(compression) = Compression::detect(&head(input, MAGIC_BYTES)?) {
        let name = compression.name();
        let reason = format!("{shown} is compressed with {name}: decompress it first");
        return Err(Failure::error(reason));
    }
    let file = input
        .rewound()
        .map_err(|error| Failure::error(format!("cannot open {shown}: {error}")))?;
    bar.set_length(input.bytes());
    let mut rdb = Rdb::new(file)
        .map_err(invalid)?
        .with_modules(ModuleType::exists);
    let mut drawn = Instant::now();
    while let Some(event) = rdb.next_event().map_err(invalid)? {
        handle(event)?;
        if drawn.elapsed() >= DRAW_INTERVAL {
            drawn = Instant::now();
            bar.set_position(rdb.offset());
        }
    }
    Ok(())
}

/// The key of a complete entry whose value has about so many bytes.
fn whole_key(db: u8, name: &[u8], entry: Entry<'_>, bytes: usize) -> Result<Key, Failure> {
    if bytes <= LONG_BYTES {
        return Ok(key_of(db, name, entry));
    }
    match entry.encoding.value_type() {
        _ if has_parts(entry) => Spool::new(entry.encoding)?.finish(db, name, entry),
        ValueType::Module => spool::module_key(db, name, entry),
        _ => Ok(key_of(db, name, entry)),
    }
}

/// Passes the entries that `read` finds to `handle`, as whole keys. Returns the result of `read`.
fn gather<T>(handle: Handler<'_>, read: impl FnOnce(OnKey<'_>) -> T) -> Result<T, Failure> {
    let mut gatherer = Gatherer::default();
    let mut keys = GatheredKeys {
        handle,
        spools: BTreeMap::new(),
        result: Ok(()),
    };
    let read = read(&mut |db, name, entry| {
        let added = gatherer.add((db, name), entry, &mut |db, name, entry| {
            keys.pass(db, name, entry);
        });
        if let Err(reason) = added {
            keys.result = Err(Failure::error(reason));
        }
        if keys.result.is_ok() {
            keys.result = keys.spool_if_long(&mut gatherer, db, entry);
        }
        keys.result.is_ok()
    });
    gatherer.finish(&mut |db, name, entry| keys.pass(db, name, entry));
    keys.result.map(|()| read)
}

/// Receives the entries of a [`Gatherer`].
struct GatheredKeys<'h> {
    handle: Handler<'h>,
    /// By database: the first elements of the collection that is being gathered, if it is long.
    spools: BTreeMap<u8, Spool>,
    /// After a failure, no further key is passed on.
    result: Result<(), Failure>,
}

impl GatheredKeys<'_> {
    /// Moves the elements of a long collection out of the gatherer, which has just added `entry`.
    fn spool_if_long(
        &mut self,
        gatherer: &mut Gatherer,
        db: u8,
        entry: Entry<'_>,
    ) -> Result<(), Failure> {
        let is_spooled = self.spools.contains_key(&db);
        let is_long = |gathered: Entry<'_>| {
            is_spooled || gathered.value.len() > LONG_BYTES && has_parts(gathered)
        };
        if entry.encoding.is_tree()
            && let Some(elements) = gatherer.take_if(db, is_long)
        {
            let mut spool = match self.spools.remove(&db) {
                Some(spool) => spool,
                None => Spool::new(entry.encoding)?,
            };
            spool.add(&elements)?;
            self.spools.insert(db, spool);
        }
        Ok(())
    }

    /// Passes on the key of an entry that is complete, or has the last elements of a spool.
    fn pass(&mut self, db: u8, name: &[u8], entry: Entry<'_>) {
        if self.result.is_err() {
            return;
        }
        // Only large collections are gathered. Other keys arrive between their parts.
        let key = if entry.encoding.is_tree()
            && let Some(spool) = self.spools.remove(&db)
        {
            spool.finish(db, name, entry)
        } else {
            whole_key(db, name, entry, entry.value.len())
        };
        self.result = key.and_then(|key| (self.handle)(Event::Key(key)));
    }
}

impl Restored {
    /// Locks the directory; `None` if it is another kind, or needs the checks of [`load`].
    fn open(path: &Path, keyrings: &[Arc<Keyring>]) -> Option<Restored> {
        let disk = opening::open_existing(path).ok()?;
        let lock = disk.try_lock().ok()?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let mut snapshots = disk.list().ok()?;
        snapshots.retain(|it| {
            !matches!(
                files::kind(&it.name),
                files::Kind::Identity | files::Kind::Catalog | files::Kind::Unknown
            )
        });
        let shards = snapshots
            .iter()
            .map(|it| files::parse_snapshot_name(&it.name).map(|it| it.0));
        shards
            .eq((0..identity::read(Arc::clone(&disk)).ok()?.shards).map(Some))
            .then(|| Restored {
                path: path.to_owned(),
                disk,
                snapshots,
                keyrings: keyrings.to_vec(),
                _lock: lock,
            })
    }

    /// Returns the time of the last write, and the catalog.
    fn read(&self, bar: &ProgressBar, handle: Handler<'_>) -> Result<(u64, Catalog), Failure> {
        let keys = |id| self.keyrings.iter().find_map(|keyring| keyring.secret(id));
        bar.set_length(self.snapshots.iter().map(|it| it.bytes).sum());
        let (mut at_ms, mut indexes) = (0, Vec::new());
        for FileInfo { name, .. } in &self.snapshots {
            let read = gather(handle, |on_key| {
                backup::read_snapshot(&self.disk, name, &keys, &mut |bytes| bar.inc(bytes), on_key)
            })?;
            let (of_file, defined) = read.map_err(|damage| damaged(&self.path, damage))?;
            at_ms = at_ms.max(of_file);
            indexes.extend(defined);
        }
        pass_indexes(indexes, handle)?;
        let catalog = catalog_file::read_stored(&self.disk);
        Ok((
            at_ms,
            catalog.map_err(|damage| damaged(&self.path, damage))?,
        ))
    }
}

/// The failure for damage in a directory.
fn damaged(directory: &Path, damage: Damage) -> Failure {
    let file = directory.join(&damage.file).display().to_string();
    Failure::error(Damage { file, ..damage }.to_string())
}

fn read_backup(
    input: &Input,
    keyrings: &[Arc<Keyring>],
    bar: &ProgressBar,
    handle: Handler<'_>,
) -> Result<(u64, Catalog), Failure> {
    bar.set_length(input.bytes());
    let read = gather(handle, |on_key| {
        backup::read(
            &input.disk(),
            &input.name,
            keyrings,
            &mut |at| bar.set_position(at),
            on_key,
        )
    })?;
    let backup = read.map_err(|damage| Failure::error(damage.to_string()))?;
    let at_ms = backup.parts().map(|part| part.applied.at_ms).max();
    match backup.encrypted() {
        None => pass_indexes(backup.indexes, handle).map(|()| (at_ms.unwrap_or(0), backup.catalog)),
        Some(id) => Err(Failure::error(format!(
            "{} is encrypted with key {id}: use --encryption-keys FILE",
            input.name
        ))),
    }
}

/// Loads a data directory. Returns the time of the last write and the catalog, too.
fn load(
    import: &Import,
    keyrings: &[Arc<Keyring>],
    bar: &ProgressBar,
) -> Result<(Kind, u64, Catalog), Failure> {
    let path = &import.path;
    let failed = |error: String| Failure::error(error);
    let disk = opening::open_existing(path).map_err(failed)?;
    let lock = disk.try_lock().map_err(|error| failed(error.to_string()))?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let files = disk.list().map_err(|error| failed(error.to_string()))?;
    bar.set_length(files.iter().map(|file| file.bytes).sum());
    bar.set_message("loading");
    let keys = |id| keyrings.iter().find_map(|keyring| keyring.secret(id));
    let directory = loading::load_directory(&disk, &keys, &mut |bytes, _| bar.inc(bytes));
    bar.finish_and_clear();
    let directory = directory.map_err(|damage| damaged(path, damage))?;
    let shown = path.display();
    if directory.is_member && !import.is_incomplete {
        return Err(failed(format!(
            "{shown} belongs to a member of a cluster, and others may have later writes. Start the members and import \
             a backup instead: marline backup. If most of them are lost, --incomplete imports what this one has"
        )));
    }
    if directory.catalog.is_none() {
        let message = format!(
            "{shown} has lost its file map: the users, passwords, functions, tables and settings are not copied"
        );
        print_error(Tool::Import, &message);
    }
    let mut shards = directory.shards;
    let warnings = Settlement::of(&shards, false).apply(&mut shards);
    warnings
        .iter()
        .for_each(|text| print_error(Tool::Import, text));
    let is_absent = |shard: &&Recovery| {
        directory.is_member && (shard.replica() == NO_REPLICA || shard.last_index() == 0)
    };
    let absent = shards.iter().filter(is_absent);
    let absent: Vec<String> = absent.map(|shard| shard.number().to_string()).collect();
    if !absent.is_empty() {
        let (count, absent) = (shards.len(), absent.join(", "));
        let message = format!("{shown} does not have these of {count} shards: {absent}");
        print_error(Tool::Import, &message);
    }
    let at_ms = shards.iter().map(Recovery::at_ms).max().unwrap_or(0);
    let kind = Kind::Directory {
        shards,
        _lock: lock,
    };
    Ok((kind, at_ms, directory.catalog.unwrap_or_default()))
}

fn read_shards(shards: &[Recovery], bar: &ProgressBar, handle: Handler<'_>) -> Result<(), Failure> {
    bar.set_length(shards.iter().map(|shard| shard.store().len() as u64).sum());
    let mut result = Ok(());
    for shard in shards {
        shard.store().for_each(0, &mut |db, key, stored| {
            if result.is_ok() {
                let bytes = stored.image_bytes().max(stored.cold_bytes());
                let key = whole_key(db, key, stored.read(), bytes);
                result = key.and_then(|key| handle(Event::Key(key)));
                bar.inc(1);
            }
        });
    }
    result?;
    // All shards have the definitions, but a member may lack some shards.
    let first = shards
        .iter()
        .find(|it| it.has_replica() && it.last_index() > 0);
    let commands = first.into_iter().flat_map(|shard| {
        (0..DATABASES).flat_map(|db| shard.store().catalog(db).commands().map(move |it| (db, it)))
    });
    pass_indexes(Index::of_commands(commands), handle)
}

fn pass_indexes(indexes: Vec<Index>, handle: Handler<'_>) -> Result<(), Failure> {
    indexes.into_iter().map(Event::Index).try_for_each(handle)
}
