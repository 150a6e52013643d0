//! Compaction: rewrites the value files of a shard without their dead values. It reads only files.
//!
//! Nothing counts the references to an id. **An id is dead if the snapshot files of the shard lack it, and its spill
//! had ended when the last snapshot began.** A dead id stays dead. `tests/rust/dead_values.rs` checks that rule with a
//! model.
//!
//! A snapshot has the committed state. Uncommitted writes get a stub or a chunk by copying it, and the undo record of
//! their source then keeps it for the snapshot. A spill that takes chunks of a key with uncommitted writes counts as
//! running until these are committed.
//!
//! ```text
//!   a snapshot begins: Cutoff ─▶ it is durable ─▶ plan ─▶ older readers have ended ─▶ each Rewrite runs
//! ```

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::files::{self, Files};
use crate::compact::CompactSort;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::{ValueFile, file_bytes_max};
use crate::disk::values::name::{ValueFileName, ValueId};
use crate::disk::{DIRECTORY, Damage, FileInfo, history};
use crate::shard::meta::CONTINUES;
use crate::store::cold::blocks::{Cold, read_end, take_cold};
use crate::store::cold::stub::Stub;
use crate::store::databases::Databases;
use crate::store::databases::marks::long_entry;

/// Neighbours that are merged if their live values fit into one file.
const MERGED_FILES_MIN: usize = 8;
/// On a full disk, a file is rewritten if this part of it is dead.
const URGENT_DIVISOR: u64 = 32;
/// Live ids that a plan keeps in memory, plus those of its last rewrite.
const PLANNED_IDS_MAX: usize = 1 << 20;

/// What the files of a shard do not show about the moment at which a snapshot began.
#[derive(Debug, Clone, Copy)]
pub struct Cutoff {
    /// The spills of all ids before this one had ended.
    pub end: ValueId,
    /// No id from this one on is dead: uncommitted writes may have it.
    dead_end: ValueId,
    /// Whether the snapshot begins with the block that has `end`. Otherwise it has no stubs.
    pub has_end_block: bool,
    /// Whether the disk was full. Files are then also rewritten for few dead values.
    pub is_urgent: bool,
    readers_begun: u64,
}

impl Cutoff {
    /// The cutoff of a snapshot of this store that begins now.
    pub fn now(values: &ValueFiles, store: &Databases) -> Cutoff {
        Cutoff {
            end: values.end(),
            dead_end: store.first_uncommitted_id().unwrap_or(values.end()),
            has_end_block: store.value_files().is_some(),
            is_urgent: false,
            readers_begun: values.readers_begun(),
        }
    }

    /// Whether a reader of an earlier snapshot may still need ids that this one lacks.
    pub fn has_older_reader(&self, values: &ValueFiles) -> bool {
        values.has_reader_among_first(self.readers_begun)
    }

    /// Cancels these readers.
    pub fn cancel_older_readers(&self, values: &ValueFiles) {
        values.cancel_readers(self.readers_begun);
    }
}

/// The replacement of neighbouring files by one with their live values.
pub struct Rewrite {
    names: Vec<String>,
    ids: Range<ValueId>,
    /// In ascending order. Without any, the files are only removed.
    live: Vec<Live>,
}

/// A value that a stub refers to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Live {
    id: ValueId,
    checksum: u32,
}

impl Live {
    fn of(Stub { id, checksum, .. }: Stub) -> Live {
        Live { id, checksum }
    }
}

/// The rewrites that are due.
pub struct Plan {
    /// In the order in which they run.
    pub rewrites: Vec<Rewrite>,
    /// Whether further ones are due afterwards.
    pub is_partial: bool,
}

/// A value file, and how much of it is live.
struct FileUsage {
    file: Arc<ValueFile>,
    /// A value with several stubs counts for each.
    live_bytes: u64,
    live_stubs: usize,
    /// Whether it is corrupted. A rewrite succeeds once the damaged values are dead.
    is_damaged: bool,
}

impl FileUsage {
    fn live_bytes(&self) -> u64 {
        self.live_bytes.min(self.file.value_bytes)
    }

    fn dead_bytes(&self) -> u64 {
        self.file.value_bytes - self.live_bytes()
    }
}

/// The position of the range that has an id, among ascending ones.
fn position_of<T>(all: &[T], ids_of: impl Fn(&T) -> &Range<ValueId>, id: ValueId) -> Option<usize> {
    let position = all.partition_point(|it| ids_of(it).end <= id);
    ids_of(all.get(position)?).contains(&id).then_some(position)
}

/// Plans the compaction after the snapshot with this index and this cutoff. Blocks on the disk.
///
/// The plan is valid only if no later snapshot of the shard has begun or been installed before this call returns.
///
/// # Errors
/// A snapshot is damaged or cannot be read, or was just replaced.
pub fn plan(
    files: &Files,
    values: &ValueFiles,
    index: u64,
    cutoff: &Cutoff,
) -> Result<Plan, Damage> {
    let mut damages = values.damages();
    damages.retain(|it| it.is_corruption);
    let is_damaged = |name: &String| damages.iter().any(|it| it.file == *name);
    let ended = values.current().into_iter();
    let ended = ended.take_while(|it| it.name.ids.end <= cutoff.dead_end);
    let mut usages = Vec::from_iter(ended.map(|file| FileUsage {
        is_damaged: is_damaged(&file.name.text()),
        file,
        live_bytes: 0,
        live_stubs: 0,
    }));
    let for_each_live =
        |found: &mut dyn FnMut(Stub)| read_all_stubs(files, values.shard(), index, cutoff, found);
    for_each_live(&mut |stub| {
        if let Some(position) = position_of(&usages, |it| &it.file.name.ids, stub.id) {
            usages[position].live_bytes += stub.len as u64;
            usages[position].live_stubs += 1;
        }
    })?;
    let mut plan = Plan {
        rewrites: Vec::new(),
        is_partial: false,
    };
    let mut planned_ids = 0;
    let key_id = files.active_key().map_or(0, |(id, _)| id);
    for group in choose(&usages, key_id, cutoff.is_urgent)
        .into_iter()
        .map(|it| &usages[it])
    {
        let count: usize = group.iter().map(|it| it.live_stubs).sum();
        if count > 0 && planned_ids >= PLANNED_IDS_MAX {
            plan.is_partial = true;
            continue;
        }
        planned_ids += count;
        plan.rewrites.push(Rewrite {
            names: group.iter().map(|it| it.file.name.text()).collect(),
            ids: group[0].file.name.ids.start..group[group.len() - 1].file.name.ids.end,
            live: Vec::with_capacity(count),
        });
    }
    let rewrites = &mut plan.rewrites;
    if planned_ids > 0 {
        for_each_live(&mut |stub| {
            if let Some(position) = position_of(rewrites, |it| &it.ids, stub.id) {
                rewrites[position].live.push(Live::of(stub));
            }
        })?;
    }
    for rewrite in rewrites.iter_mut() {
        rewrite.live.sort_unstable();
        rewrite.live.dedup();
    }
    // Removals need no space, and make some. A rewrite that fails ends the plan.
    rewrites.compact_sort_by_key(|it| (it.names.iter().any(is_damaged), it.live.len()));
    Ok(plan)
}

/// Passes the stubs in all snapshot files of a shard to `found`, among them the one with this index and this cutoff.
fn read_all_stubs(
    files: &Files,
    shard: u16,
    index: u64,
    cutoff: &Cutoff,
    found: &mut dyn FnMut(Stub),
) -> Result<(), Damage> {
    let own = files::snapshot_name(shard, index);
    // A snapshot of the leader with the same index replaces the file, even if it is never installed.
    if read_stubs(files, &own, found)? != cutoff.has_end_block.then_some(cutoff.end) {
        return Err(Damage::new(&own, 0, "another snapshot has replaced it").of_intact_file());
    }
    let listed = (files.disk.list()).map_err(|error| Damage::unreadable(&own, 0, &error))?;
    for FileInfo { name, .. } in &listed {
        if files::parse_snapshot_name(name).is_some_and(|it| it.0 == shard && it.1 != index) {
            read_stubs(files, name, found)?;
        }
    }
    Ok(())
}

/// Passes the stubs of a snapshot file to `found`. Returns the end of their ids; `None` if it cannot have any.
fn read_stubs(
    files: &Files,
    name: &str,
    found: &mut dyn FnMut(Stub),
) -> Result<Option<ValueId>, Damage> {
    let (mut reader, _) =
        SnapshotReader::open(Arc::clone(&files.disk), name, &|id| files.secret(id))?;
    let (mut block, mut entries) = (Vec::new(), Vec::new());
    let Some(end) = reader.next(&mut block)?.and_then(|_| read_end(&block)) else {
        return Ok(None);
    };
    // The rest of a long string. It is not kept: a backup may have a copy of it at the same time.
    let mut skipped_bytes = 0;
    while let Some(tag) = reader.next(&mut block)? {
        let first = block.len().min(skipped_bytes);
        skipped_bytes -= first;
        entries.extend_from_slice(&block[first..]);
        if tag & CONTINUES != 0 {
            if let Some(entry) = long_entry(&entries) {
                skipped_bytes = entry.end - entries.len();
                entries.truncate(entry.start);
            }
        } else if skipped_bytes > 0 {
            return Err(Damage::new(
                name,
                reader.position(),
                "a block ends within a value",
            ));
        } else {
            let taken = take_cold(&mut entries, &mut |cold| match cold {
                Cold::Entry(entry) => found(entry.stub),
                Cold::Part(part) => part.stubs().for_each(&mut *found),
            });
            taken.map_err(|reason| Damage::new(name, reader.position(), reason))?;
            entries.clear();
        }
    }
    Ok(Some(end))
}

/// The positions of the groups of neighbours that are replaced, in ascending order. `key_id` is the active key's.
fn choose(usages: &[FileUsage], key_id: u32, is_urgent: bool) -> Vec<Range<usize>> {
    let mut groups = Vec::new();
    let mut single = Vec::new();
    let mut start = 0;
    while start < usages.len() {
        let mut bytes = 0;
        let fitting = usages[start..].iter().take_while(|it| {
            bytes += it.live_bytes();
            bytes <= file_bytes_max() as u64
        });
        let (count, live) = fitting.fold((0, 0), |(count, live), it| {
            (count + 1, live + usize::from(it.live_stubs > 0))
        });
        let first = &usages[start];
        let end = match first.live_stubs > 0 && live >= MERGED_FILES_MIN {
            true => start + count,
            false => start + 1,
        };
        let is_due = first.live_stubs == 0 || first.is_damaged || first.file.key_id() != key_id;
        match end > start + 1 || is_due {
            true => groups.push(start..end),
            false => single.push(start),
        }
        start = end;
    }
    // While a third of the bytes that stay is dead, the emptiest file is rewritten.
    let live: u64 = usages.iter().map(FileUsage::live_bytes).sum();
    let mut dead: u64 = single.iter().map(|&it| usages[it].dead_bytes()).sum();
    single.compact_sort_by_key(|&it| {
        usages[it].live_bytes() * 1000 / usages[it].file.value_bytes.max(1)
    });
    for position in single {
        let usage = &usages[position];
        let frees_space = is_urgent && URGENT_DIVISOR * usage.dead_bytes() > usage.file.value_bytes;
        if dead > 0 && 3 * dead >= live + dead || frees_space {
            dead -= usages[position].dead_bytes();
            groups.push(position..position + 1);
        }
    }
    groups.compact_sort_by_key(|it| it.start);
    groups
}

impl Rewrite {
    /// Writes the new file, and retires the former ones with the time `history_ms`. Blocks on the disk.
    ///
    /// # Errors
    /// A value is damaged or cannot be read, or the disk's. No value is lost then.
    pub fn run(
        &self,
        files: &Files,
        values: &ValueFiles,
        history_ms: Option<u64>,
    ) -> io::Result<()> {
        self.replace(files, values)?;
        retire(files, &self.names, history_ms)
    }

    /// The rewrite of one file, which keeps the values of those `stubs` that it covers.
    pub(super) fn of_file(name: &ValueFileName, stubs: &[Stub]) -> Rewrite {
        let own = stubs.iter().filter(|it| name.ids.contains(&it.id));
        let mut live = Vec::from_iter(own.copied().map(Live::of));
        live.sort_unstable();
        live.dedup();
        Rewrite {
            names: vec![name.text()],
            ids: name.ids.clone(),
            live,
        }
    }

    /// Writes the new file, from which `values` reads afterwards.
    pub(super) fn replace(&self, files: &Files, values: &ValueFiles) -> io::Result<()> {
        let mut replacement = None;
        if !self.live.is_empty() {
            let file = files.write_values(values.name_for(self.ids.clone()), |writer| {
                let ids = Vec::from_iter(self.live.iter().map(|it| it.id));
                let (mut live, mut written) = (self.live.iter(), Ok(()));
                let read = values.read(&ids, &mut |id, value| {
                    let checksum = live.next().expect("each id has one value").checksum;
                    if written.is_ok() {
                        written = match crc32c::crc32c(value) == checksum {
                            true => writer.add(id, value),
                            false => Err(io::Error::other(values.note_mismatch(id))),
                        };
                    }
                });
                read.map_err(io::Error::other).and(written)
            });
            replacement = Some(file?);
        }
        values.replace(&self.ids, replacement);
        Ok(())
    }
}

/// Moves value files to the history with the time `history_ms`; without one, removes them.
///
/// # Errors
/// The disk's. The next start finds the files that are left.
pub fn retire(files: &Files, names: &[String], history_ms: Option<u64>) -> io::Result<()> {
    for name in names {
        history::retire(&*files.disk, name, history_ms)?;
    }
    files.disk.sync(DIRECTORY)
}
