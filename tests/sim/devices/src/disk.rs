//! A disk in memory that guarantees only what [`Disk`] documents, with injected faults.
//!
//! ```text
//!  a file     current   = everything written; this is read
//!             durable   = everything synced
//!             pending   = writes since the last sync, in order
//!  directory  the same three: current names, durable names, and pending creations, renames and removals
//! ```
//!
//! A crash ([`SimDisk::crash`]) resets every file to its durable contents and applies the pending writes as [`Crash`]
//! specifies: each one is lost, survives, or is torn at a byte or by sectors. Each pending change of the directory
//! happens or not, independently; a rename is atomic. [`SimDisk::restart`] ends the process only: nothing is lost.
//!
//! Calls that modify something (write, sync, rename, remove) are numbered from 0, so that a test can make call N fail
//! for every N. A failed write has written a part. A failed sync of a file behaves as on ext4: its pending writes are
//! still read but are no longer pending, so the next sync succeeds and a crash loses them. A failed sync of the
//! directory leaves its changes pending, because file systems journal them and stop if that fails. Reads are numbered
//! separately and fail in the same way, except for lack of space. Silent faults of the device are in [`rot`].
//! [`SimDisk::fired`] counts the injected faults.
//!
//! The same seed and the same calls result in the same disk. Deliberately absent: time (the simulated network delays
//! slow jobs), directory listings that fail, and places that can be written but not read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;

use marline_storage::disk::{DIRECTORY, Disk, FileInfo};

pub mod rot;

const SECTOR_BYTES: usize = 512;

/// The error of a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The device failed: `EIO`.
    Eio,
    /// The disk is full: `ENOSPC`. Removing a file still works.
    Enospc,
}

/// The effect of a crash on unsynced changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// All survive.
    KeepAll,
    /// All are lost.
    LoseAll,
    /// Each one survives, is torn or is lost at random, from this seed.
    Random(u64),
    /// All survive, but only this many bytes of the last write.
    TearLast(usize),
}

/// A simulated disk. Clones are handles of the same disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Clone)]
struct State {
    /// Contents by file number. Files without a name are unused.
    files: Vec<Contents>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    pending_names: Vec<Change>,
    calls: u64,
    plan: Option<Plan>,
    reads: u64,
    /// Number of the read that fails, and whether all later ones fail too.
    read_plan: Option<(u64, bool)>,
    is_down: bool,
    capacity_bytes: u64,
    /// Whether [`Disk::free_bytes`] is known. Otherwise a node learns of a full disk only from failed writes.
    reports_space: bool,
    rng: Rng,
    /// Whether overwritten sectors are kept, for [`rot::Rot::StaleSector`].
    keeps_old_sectors: bool,
    /// Randomness for the misdirection of the next write, if it is planned.
    misdirection: Option<Rng>,
    /// Description of the last misdirected write.
    misdirected: Option<String>,
    fired: BTreeMap<&'static str, u64>,
}

#[derive(Clone, Default)]
struct Contents {
    current: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Write>,
    /// True if `current` may differ from `durable` with `pending` applied.
    is_inconsistent: bool,
    /// Previous contents of sectors, by number.
    old_sectors: BTreeMap<usize, Vec<u8>>,
}

/// An unsynced write.
#[derive(Clone)]
struct Write {
    call: u64,
    offset: usize,
    bytes: Vec<u8>,
}

/// An unsynced change of the directory.
#[derive(Clone)]
enum Change {
    Create {
        name: String,
        file: usize,
    },
    Rename {
        from: String,
        to: String,
        file: usize,
    },
    Remove {
        name: String,
        file: usize,
    },
}

/// A planned fault, and the number of the call that has it.
#[derive(Clone, Copy)]
enum Plan {
    Fail {
        at: u64,
        fault: Fault,
        is_sticky: bool,
    },
    Crash {
        at: u64,
    },
}

impl Contents {
    fn write(bytes: &mut Vec<u8>, offset: usize, written: &[u8]) {
        let end = offset + written.len();
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[offset..end].copy_from_slice(written);
    }

    /// Resets the file to its durable contents with the parts of the pending writes that `survivors` returns.
    fn crash(&mut self, mut survivors: impl FnMut(&Write) -> Vec<(usize, usize)>) {
        if self.pending.is_empty() && !self.is_inconsistent {
            return;
        }
        self.is_inconsistent = false;
        for write in std::mem::take(&mut self.pending) {
            for (from, to) in survivors(&write) {
                let part = &write.bytes[from..to];
                Contents::write(&mut self.durable, write.offset + from, part);
            }
        }
        self.current.clone_from(&self.durable);
    }
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        let mut forget = |name: &String, file: &usize| {
            if names.get(name) == Some(file) {
                names.remove(name);
            }
        };
        match self {
            Change::Create { name, file } => {
                names.insert(name.clone(), *file);
            }
            Change::Rename { from, to, file } => {
                forget(from, file);
                names.insert(to.clone(), *file);
            }
            Change::Remove { name, file } => forget(name, file),
        }
    }
}

/// The parts of a write of `length` bytes that survive a random crash.
fn random_parts(rng: &mut Rng, length: usize) -> Vec<(usize, usize)> {
    match rng.u8(..4) {
        0 => Vec::new(),
        1 => vec![(0, length)],
        2 => vec![(0, rng.usize(..=length))],
        _ => (0..length)
            .step_by(SECTOR_BYTES)
            .map(|from| (from, length.min(from + SECTOR_BYTES)))
            .filter(|_| rng.bool())
            .collect(),
    }
}

/// A call that modifies something.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Write,
    Sync,
    Rename,
    Remove,
}

impl Operation {
    /// The name under which its failure is counted.
    fn failed(self, fault: Fault) -> &'static str {
        match (self, fault) {
            (Operation::Write, Fault::Eio) => "write EIO",
            (Operation::Write, Fault::Enospc) => "write ENOSPC",
            (Operation::Sync, Fault::Eio) => "sync EIO",
            (Operation::Sync, Fault::Enospc) => "sync ENOSPC",
            (Operation::Rename, Fault::Eio) => "rename EIO",
            (Operation::Rename, Fault::Enospc) => "rename ENOSPC",
            (Operation::Remove, Fault::Eio) => "remove EIO",
            (Operation::Remove, Fault::Enospc) => "remove ENOSPC",
        }
    }
}

/// The planned result of a call.
enum Outcome {
    Succeed,
    /// The machine crashes during the call, which may or may not have happened.
    Crash,
    Fail(Fault),
}

impl State {
    /// Counts a call and returns its planned result.
    fn call(&mut self, operation: Operation) -> io::Result<Outcome> {
        self.check_up()?;
        let call = self.calls;
        self.calls += 1;
        Ok(match self.plan {
            Some(Plan::Crash { at }) if at == call => {
                self.is_down = true;
                self.count("crash during a call", 1);
                Outcome::Crash
            }
            Some(Plan::Fail {
                at,
                fault,
                is_sticky,
            }) if (at == call || (is_sticky && at < call))
                && !(operation == Operation::Remove && fault == Fault::Enospc) =>
            {
                self.count(operation.failed(fault), 1);
                Outcome::Fail(fault)
            }
            _ => Outcome::Succeed,
        })
    }

    /// Counts injected faults of this kind.
    fn count(&mut self, kind: &'static str, times: u64) {
        if times > 0 {
            *self.fired.entry(kind).or_default() += times;
        }
    }

    /// Counts a read and returns true if it is to fail.
    fn fails_read(&mut self) -> bool {
        let read = self.reads;
        self.reads += 1;
        let fails = |(at, is_sticky)| at == read || (is_sticky && at < read);
        let fails = self.read_plan.is_some_and(fails);
        self.count("read EIO", fails.into());
        fails
    }

    fn check_up(&self) -> io::Result<()> {
        // A failpoint stops a process by unwinding it: its destructors must not modify the disk.
        match self.is_down || std::thread::panicking() {
            true => Err(down()),
            false => Ok(()),
        }
    }

    fn file(&self, name: &str) -> io::Result<usize> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{name}: no such file"));
        self.names.get(name).copied().ok_or_else(missing)
    }

    fn used_bytes(&self) -> u64 {
        let bytes = |file: &usize| self.files[*file].current.len() as u64;
        self.names.values().map(bytes).sum()
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    /// Writes at `offset` as far as readers can see, and at `lands_at` on the device.
    fn write(&mut self, name: &str, offset: usize, lands_at: usize, bytes: &[u8]) {
        let file = self.names.get(name).copied().unwrap_or_else(|| {
            self.files.push(Contents::default());
            let (name, file) = (name.to_owned(), self.files.len() - 1);
            self.change(Change::Create { name, file });
            file
        });
        let contents = &mut self.files[file];
        Contents::write(&mut contents.current, offset, bytes);
        contents.is_inconsistent |= lands_at != offset;
        contents.pending.push(Write {
            call: self.calls - 1,
            offset: lands_at,
            bytes: bytes.to_vec(),
        });
    }

    /// Number of bytes of a write that fit on the disk.
    fn space(&self, name: &str, offset: usize, bytes: usize) -> usize {
        if self.capacity_bytes == u64::MAX {
            return bytes;
        }
        let has = (self.names.get(name)).map_or(0, |file| self.files[*file].current.len());
        let free = self.capacity_bytes.saturating_sub(self.used_bytes());
        let end = has.saturating_add(usize::try_from(free).unwrap_or(usize::MAX));
        end.saturating_sub(offset).min(bytes)
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        if name == DIRECTORY {
            if !self.pending_names.is_empty() {
                self.pending_names.clear();
                self.durable_names.clone_from(&self.names);
                self.free_unnamed();
            }
            return Ok(());
        }
        let file = self.file(name)?;
        let contents = &mut self.files[file];
        if self.keeps_old_sectors {
            contents.keep_old_sectors();
        }
        for write in std::mem::take(&mut contents.pending) {
            Contents::write(&mut contents.durable, write.offset, &write.bytes);
        }
        Ok(())
    }

    fn fail_sync(&mut self, name: &str) -> io::Result<()> {
        if name != DIRECTORY {
            let file = self.file(name)?;
            let contents = &mut self.files[file];
            contents.is_inconsistent |= !contents.pending.is_empty();
            contents.pending.clear();
        }
        Ok(())
    }

    /// Frees the files that have neither a current nor a pending name.
    fn free_unnamed(&mut self) {
        let named: BTreeSet<usize> = self.names.values().copied().collect();
        for (number, file) in self.files.iter_mut().enumerate() {
            if !file.current.is_empty() && !named.contains(&number) {
                *file = Contents::default();
            }
        }
    }

    fn crash(&mut self, how: Crash) {
        let mut rng = Rng::with_seed(match how {
            Crash::Random(seed) => seed,
            _ => 0,
        });
        let writes = self.files.iter().flat_map(|file| &file.pending);
        let last = writes.map(|write| write.call).max();
        let [mut lost, mut torn, mut lost_names] = [0; 3];
        for file in &mut self.files {
            file.crash(|write| {
                let parts = match how {
                    Crash::LoseAll => Vec::new(),
                    Crash::Random(_) => random_parts(&mut rng, write.bytes.len()),
                    Crash::TearLast(bytes) if Some(write.call) == last => {
                        vec![(0, bytes.min(write.bytes.len()))]
                    }
                    Crash::KeepAll | Crash::TearLast(_) => vec![(0, write.bytes.len())],
                };
                let kept: usize = parts.iter().map(|(from, to)| to - from).sum();
                lost += u64::from(kept == 0 && !write.bytes.is_empty());
                torn += u64::from((1..write.bytes.len()).contains(&kept));
                parts
            });
        }
        for change in std::mem::take(&mut self.pending_names) {
            let survives = match how {
                Crash::LoseAll => false,
                Crash::Random(_) => rng.bool(),
                Crash::KeepAll | Crash::TearLast(_) => true,
            };
            if survives {
                change.apply(&mut self.durable_names);
            }
            lost_names += u64::from(!survives);
        }
        self.names.clone_from(&self.durable_names);
        self.free_unnamed();
        self.count("crash", 1);
        self.count("lost write", lost);
        self.count("torn write", torn);
        self.count("lost directory change", lost_names);
    }
}

fn down() -> io::Error {
    io::Error::other("the machine is down")
}

fn failure(name: &str, fault: Fault) -> io::Error {
    match fault {
        Fault::Eio => io::Error::other(format!("{name}: input/output error")),
        Fault::Enospc => io::Error::new(
            io::ErrorKind::StorageFull,
            format!("{name}: no space left on device"),
        ),
    }
}

impl SimDisk {
    /// An empty disk of unlimited size.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk {
            state: Arc::new(Mutex::new(State {
                files: Vec::new(),
                names: BTreeMap::new(),
                durable_names: BTreeMap::new(),
                pending_names: Vec::new(),
                calls: 0,
                plan: None,
                reads: 0,
                read_plan: None,
                is_down: false,
                capacity_bytes: u64::MAX,
                reports_space: false,
                rng: Rng::with_seed(seed),
                keeps_old_sectors: false,
                misdirection: None,
                misdirected: None,
                fired: BTreeMap::new(),
            })),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of the disk in its present state.
    pub fn fork(&self) -> SimDisk {
        let state = self.state().clone();
        SimDisk {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Restores the files, names and pending changes of `backup`, an earlier [`fork`](Self::fork) of this disk.
    /// Counters, limits and other properties of the device stay. Ends planned faults.
    pub fn restore(&self, backup: &SimDisk) {
        let backup = backup.state().clone();
        let mut state = self.state();
        state.files = backup.files;
        state.names = backup.names;
        state.durable_names = backup.durable_names;
        state.pending_names = backup.pending_names;
        (state.plan, state.read_plan, state.is_down) = (None, None, false);
        state.count("restore", 1);
    }

    /// Number of injected faults by kind, in this disk and those it was forked from.
    pub fn fired(&self) -> BTreeMap<&'static str, u64> {
        self.state().fired.clone()
    }

    /// Number of reads so far, which is also the number of the next one.
    pub fn reads(&self) -> u64 {
        self.state().reads
    }

    /// Makes the read with this number fail with [`Fault::Eio`], and all later ones if `is_sticky`. Replaces an earlier
    /// plan for reads, but not one for other calls.
    pub fn fail_read_at(&self, read: u64, is_sticky: bool) {
        self.state().read_plan = Some((read, is_sticky));
    }

    /// Whether a read may still fail.
    pub fn may_fail_reads(&self) -> bool {
        let state = self.state();
        let is_planned = |(at, is_sticky)| is_sticky || at >= state.reads;
        state.is_down || state.read_plan.is_some_and(is_planned)
    }

    /// Number of modifying calls so far, which is also the number of the next one.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }

    /// Makes the modifying call with this number fail, and all later ones if `is_sticky`. Replaces an earlier plan.
    pub fn fail_at(&self, call: u64, fault: Fault, is_sticky: bool) {
        let at = call;
        self.state().plan = Some(Plan::Fail {
            at,
            fault,
            is_sticky,
        });
    }

    /// Makes the machine crash during the modifying call with this number. A write, rename or removal may have
    /// happened, like all unsynced changes; a sync has not. All later calls fail. Replaces an earlier plan.
    pub fn crash_at(&self, call: u64) {
        self.state().plan = Some(Plan::Crash { at: call });
    }

    /// Ends planned faults.
    pub fn heal(&self) {
        let mut state = self.state();
        (state.plan, state.read_plan) = (None, None);
    }

    /// Crashes the machine and starts it again. Ends planned faults.
    pub fn crash(&self, how: Crash) {
        self.restart();
        self.state().crash(how);
    }

    /// Restarts the process without losing unsynced changes. Ends planned faults.
    pub fn restart(&self) {
        let mut state = self.state();
        state.is_down = false;
        (state.plan, state.read_plan) = (None, None);
    }

    /// Limits the total length of all files, in bytes.
    pub fn limit(&self, capacity_bytes: u64) {
        self.state().capacity_bytes = capacity_bytes;
    }

    /// Lets the node see the free space of a limited disk.
    pub fn report_space(&self) {
        self.state().reports_space = true;
    }

    /// Flips the bits of `mask` in a byte of a file, in its durable contents too.
    pub fn flip(&self, name: &str, offset: usize, mask: u8) {
        let mut state = self.state();
        let file = *state.names.get(name).expect("there is such a file");
        let contents = &mut state.files[file];
        contents.current[offset] ^= mask;
        if let Some(byte) = contents.durable.get_mut(offset) {
            *byte ^= mask;
        }
    }

    /// Creates or replaces a file, which is durable at once.
    pub fn install(&self, name: &str, bytes: &[u8]) {
        let mut state = self.state();
        let contents = Contents {
            current: bytes.to_vec(),
            durable: bytes.to_vec(),
            ..Contents::default()
        };
        state.files.push(contents);
        let file = state.files.len() - 1;
        state.names.insert(name.to_owned(), file);
        state.durable_names.insert(name.to_owned(), file);
    }

    /// Whether the machine has crashed in the middle of a call. [`crash`](Self::crash) ends this state.
    pub fn is_down(&self) -> bool {
        self.state().is_down
    }

    /// The current contents of all files, by name.
    pub fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.state();
        let entries = state.names.iter();
        entries
            .map(|(name, file)| (name.clone(), state.files[*file].current.clone()))
            .collect()
    }
}

impl Disk for SimDisk {
    fn free_bytes(&self) -> Option<u64> {
        let state = self.state();
        (state.reports_space).then(|| state.capacity_bytes.saturating_sub(state.used_bytes()))
    }

    fn list(&self) -> io::Result<Vec<FileInfo>> {
        let state = self.state();
        state.check_up()?;
        let files = state.names.iter().map(|(name, file)| FileInfo {
            name: name.clone(),
            bytes: state.files[*file].current.len() as u64,
        });
        Ok(files.collect())
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state();
        state.check_up()?;
        if state.fails_read() {
            return Err(failure(name, Fault::Eio));
        }
        let bytes = &state.files[state.file(name)?].current;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let bytes = bytes.get(offset..).unwrap_or_default();
        let length = bytes.len().min(into.len());
        into[..length].copy_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let outcome = state.call(Operation::Write)?;
        let offset = usize::try_from(offset).expect("a simulated file is small");
        let mut lands_at = offset;
        let (part, result) = match outcome {
            Outcome::Crash => (bytes.len(), Err(down())),
            Outcome::Fail(fault) => (state.rng.usize(..=bytes.len()), Err(failure(name, fault))),
            Outcome::Succeed => match state.space(name, offset, bytes.len()) {
                part if part < bytes.len() => {
                    state.count("full disk", 1);
                    (part, Err(failure(name, Fault::Enospc)))
                }
                whole => {
                    lands_at = state.lands_at(name, offset, whole);
                    (whole, Ok(()))
                }
            },
        };
        state.write(name, offset, lands_at, &bytes[..part]);
        result
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        match state.call(Operation::Sync)? {
            Outcome::Succeed => state.sync(name),
            Outcome::Crash => Err(down()),
            Outcome::Fail(fault) => {
                state.fail_sync(name)?;
                Err(failure(name, fault))
            }
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        let outcome = state.call(Operation::Rename)?;
        let file = state.file(from)?;
        if let Outcome::Fail(fault) = outcome {
            return Err(failure(from, fault));
        }
        let (from, to) = (from.to_owned(), to.to_owned());
        state.change(Change::Rename { from, to, file });
        state.check_up()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        let outcome = state.call(Operation::Remove)?;
        let file = state.file(name)?;
        if let Outcome::Fail(fault) = outcome {
            return Err(failure(name, fault));
        }
        let name = name.to_owned();
        state.change(Change::Remove { name, file });
        state.check_up()
    }
}

impl fmt::Debug for SimDisk {
    /// One line per file: its length, its durable length, and the offsets and lengths of pending writes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        writeln!(f, "a disk after {} calls", state.calls)?;
        for (name, file) in &state.names {
            let contents = &state.files[*file];
            let (current, durable) = (contents.current.len(), contents.durable.len());
            write!(f, "  {name}: {current} bytes, {durable} durable, pending")?;
            for write in &contents.pending {
                write!(f, " {}+{}", write.offset, write.bytes.len())?;
            }
            writeln!(f)?;
        }
        for change in &state.pending_names {
            match change {
                Change::Create { name, .. } => writeln!(f, "  pending: create {name}")?,
                Change::Rename { from, to, .. } => writeln!(f, "  pending: rename {from} to {to}")?,
                Change::Remove { name, .. } => writeln!(f, "  pending: remove {name}")?,
            }
        }
        Ok(())
    }
}
