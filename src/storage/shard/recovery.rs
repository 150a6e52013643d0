//! Restores a shard from files: the blocks of a snapshot, then the sections of the log.
//!
//! ```text
//!   snapshot (up to entry i) ─▶ store
//!   sections                 ─▶ entries > i ─▶ those that a later section calls committed ─▶ store
//!                                              the others stay in the log until raft commits or replaces them
//! ```
//!
//! The last entries of the log were committed by being persisted on a majority, which no record states. So they are
//! left to raft: once a leader is elected, it commits them together with a new entry of its own term.
//!
//! The caller has checked the files for damage. Contents that are undamaged and still invalid are reported as an error
//! with a reason, and never guessed at.

pub mod takeover;

use bytes::Bytes;
use raft::eraftpb::{Entry as RaftEntry, EntryType, HardState as RaftHardState};

use super::committed::Step;
use super::fragment::Joiner;
use super::group::Group;
use super::log::Log;
use super::members::Members;
use super::meta::Part;
use super::peer::change::check_change;
use super::section::{self, Base, HardState, NUMBER_MAX, Section};
use super::state::{AppliedState, LastEntry, LogBudget, NO_REPLICA, SOLE_REPLICA};
use crate::command::encode::{self, Change};
use crate::disk::Damage;
use crate::store::HashSeed;
use crate::store::damaged::OnDamage;
use crate::store::databases::Databases;
use crate::store::usage_summary::UsageSummary;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::shard_name;

/// Gets the store and the time after each committed change that is applied. It may spill values.
pub type AfterChange<'a> = &'a mut dyn FnMut(&mut Databases, u64);

/// The same after each block of a snapshot too, for as long as a shard is restored.
pub type OnGrowth = Box<dyn FnMut(&mut Databases, u64) + Send + Sync>;

/// A shard that is being restored.
pub struct Recovery {
    number: u16,
    replica: u64,
    store: Databases,
    applied: AppliedState,
    state: HardState,
    /// Term of the last section.
    log_term: u64,
    /// Entries that are not applied; applied ones may be kept as well.
    log: Log,
    /// The memory that applied entries may take.
    budget: LogBudget,
    /// The time of the loaded snapshot, in Unix milliseconds; 0: none.
    snapshot_ms: u64,
    /// What becomes of an operation that needs a corrupted cold value.
    pub on_damage: OnDamage,
    /// Spills values in a tool.
    pub on_growth: Option<OnGrowth>,
}

/// A complete snapshot of the leader.
pub enum Received {
    /// In memory, beside the store that it replaces.
    Loaded(Box<Recovery>),
    /// Only in its file, which ends here: it is loaded when that store is freed.
    InFile(AppliedState),
}

impl Received {
    /// Its position in the log.
    pub fn applied(&self) -> AppliedState {
        match self {
            Received::Loaded(recovery) => recovery.applied,
            Received::InFile(applied) => *applied,
        }
    }
}

impl Recovery {
    /// An empty shard with a single replica.
    pub fn new(number: u16, seed: HashSeed) -> Recovery {
        Recovery {
            number,
            replica: SOLE_REPLICA,
            store: Databases::new(seed),
            applied: AppliedState::default(),
            state: HardState::default(),
            log_term: 0,
            log: Log::new(Members::from_voters(&[SOLE_REPLICA]), 0, 0),
            budget: LogBudget::of_data(0),
            snapshot_ms: 0,
            on_damage: OnDamage::Fail,
            on_growth: None,
        }
    }

    /// The base of the log of a replica that is bootstrapped together with its group; `changes` are the initial
    /// contents of the store. The log begins after an entry that no replica has, so that each replica added later is
    /// sent a snapshot, which contains the members.
    pub fn bootstrap(replica: u64, members: &Members, changes: Vec<u8>) -> Base {
        Base {
            replica,
            index: 1,
            term: 1,
            at_ms: 0,
            members: members.clone(),
            changes: Some(changes),
        }
    }

    /// A new replica of an existing group, which will be sent a snapshot. Its members are set by that.
    pub fn joining(number: u16, replica: u64, seed: HashSeed) -> Recovery {
        Recovery {
            replica,
            log: Log::new(Members::default(), 0, 0),
            ..Recovery::new(number, seed)
        }
    }

    /// Keeps the term of this node's previous replica `by`, and its vote if that has the same id.
    pub fn with_hard_state(mut self, state: HardState, by: u64) -> Recovery {
        let vote = if by == self.replica { state.vote } else { 0 };
        self.state = HardState {
            term: state.term,
            vote,
            commit: 0,
        };
        self
    }

    /// The tombstone of a removed replica. It keeps the position in the log, so that a restart does not look for the
    /// removed data.
    pub fn tombstone(
        number: u16,
        applied: AppliedState,
        state: HardState,
        seed: HashSeed,
    ) -> Recovery {
        Recovery {
            replica: NO_REPLICA,
            applied,
            log: Log::new(Members::default(), applied.index, applied.term),
            ..Recovery::new(number, seed)
        }
        .with_hard_state(state, 0)
    }

    /// Turns a shard without data into one that is held by other nodes only. Its hard state is kept.
    pub fn into_absent(self) -> Recovery {
        Recovery {
            replica: NO_REPLICA,
            log: Log::new(Members::default(), 0, 0),
            ..self
        }
    }

    /// Starts to load a snapshot with this metadata, and reserves memory for `keys` keys.
    pub fn begin_load(&mut self, part: &Part, keys: usize) {
        (self.applied, self.state) = (part.applied, part.state);
        self.replica = part.replica;
        self.snapshot_ms = part.applied.at_ms;
        let members = match part.replica {
            NO_REPLICA => Members::default(),
            _ => part.members.clone(),
        };
        self.log = Log::new(members, part.applied.index, part.applied.term);
        self.store.reserve(keys);
    }

    /// Loads a block of the snapshot; returns the number of keys in it.
    ///
    /// # Errors
    /// The block is malformed.
    pub fn load(&mut self, block: &[u8]) -> Result<usize, String> {
        let count = self.store.load(block, self.applied.at_ms)?;
        if let Some(on_growth) = &mut self.on_growth {
            on_growth(&mut self.store, self.applied.at_ms);
        }
        Ok(count)
    }

    /// Gives the keys their usage, after the log is replayed.
    pub fn restore_usage(&mut self, summary: &UsageSummary) {
        (self.store).restore_usage(summary, self.snapshot_ms, self.applied.at_ms);
    }

    /// Calls `visit` for the database and the key of each operation in the entries that are left to raft.
    pub fn for_each_unapplied_key(&self, visit: &mut dyn FnMut(u8, &[u8])) {
        let is_normal = |it: &RaftEntry| it.get_entry_type() == EntryType::EntryNormal;
        for entry in self.unapplied().filter(is_normal) {
            let body = section::body(&entry.data).ok().flatten();
            let mut rest = body.map_or(&[][..], |it| it.1);
            while let Ok((change, used)) = encode::decode(rest) {
                if let Change::One(op) = change {
                    visit(op.db, op.key);
                }
                rest = &rest[used..];
            }
        }
    }

    /// Sets the memory that the applied entries of the log may take.
    pub fn set_log_budget(&mut self, budget: LogBudget) {
        self.budget = budget;
    }

    /// Replays a section of the log.
    ///
    /// # Errors
    /// The section contradicts the snapshot or an earlier section.
    pub fn replay(
        &mut self,
        section: &Section<'_>,
        after_change: AfterChange<'_>,
    ) -> Result<(), String> {
        if section.state.term > NUMBER_MAX {
            return Err(self.error("a term is out of range"));
        }
        if let Some(base) = &section.base {
            self.apply_up_to(base.index, after_change)?;
            self.apply_base(base)?;
        }
        let is_tombstone = self.replica == NO_REPLICA;
        for entry in section.entries.iter().filter(|_| !is_tombstone) {
            self.add_entry(entry, section.state.term)?;
        }
        if section.state.term < self.log_term {
            return Err(self.error("the term decreased"));
        }
        self.log_term = section.state.term;
        let commit = match &section.base {
            // A removed replica has no entries here, so none are committed.
            _ if is_tombstone => 0,
            // Entries that arrived together with a snapshot are in the next section.
            Some(base) => section.state.commit.min(base.index),
            None => section.state.commit,
        };
        // The state in the snapshot may be newer than that of the section.
        if section.state.term >= self.state.term {
            self.state = HardState {
                commit,
                ..section.state
            };
        }
        failpoint::reach(Point::SectionRead);
        if commit > self.log.last() {
            return Err(self.error(&format!(
                "entry {} is missing, entries up to {commit} were committed",
                self.log.last() + 1
            )));
        }
        self.apply_up_to(commit, after_change)
    }

    /// Replaces the log by an empty one that begins at `base`: for another replica, or after a snapshot.
    ///
    /// # Errors
    /// The contents of the store up to the base are missing.
    pub fn apply_base(&mut self, base: &Base) -> Result<(), String> {
        self.apply_up_to(base.index, &mut |_, _| {})?;
        self.log.truncate_after(self.applied.index);
        // A tombstone has replaced the snapshot with its index.
        let is_removed = self.replica == NO_REPLICA && base.index == self.applied.index;
        if base.index < self.applied.index || is_removed {
            return Ok(());
        }
        if self.applied.index < base.index {
            let changes = base.changes.as_deref().filter(|_| self.applied.index == 0);
            let index = base.index;
            let missing = || self.error(&format!("the snapshot up to entry {index} is missing"));
            let changes = changes.ok_or_else(missing)?.to_vec();
            self.apply_changes(index, &changes, base.at_ms, &mut |_, _| {})?;
        }
        self.replica = base.replica;
        self.log = Log::new(base.members.clone(), base.index, base.term);
        self.applied = AppliedState {
            index: base.index,
            term: base.term,
            at_ms: base.at_ms.max(self.applied.at_ms),
        };
        if self.state.term < base.term {
            (self.state.term, self.state.vote) = (base.term, 0);
        }
        Ok(())
    }

    /// Appends a section with a base to `record`.
    pub fn write_base(&self, base: &Base, record: &mut Vec<u8>) {
        section::put_base(record, self.number, self.state, base);
    }

    /// Adds an entry to the log that was written when the shard was in `term`.
    fn add_entry(&mut self, entry: &section::Entry<'_>, term: u64) -> Result<(), String> {
        if entry.index <= self.applied.index {
            return Ok(());
        }
        // Left over from the log that the one in the snapshot has replaced. So are the entries after it.
        if entry.term < self.applied.term {
            self.log.truncate_after(entry.index - 1);
            return Ok(());
        }
        if entry.index > self.log.last() + 1 {
            return Err(self.error(&format!(
                "entry {} is missing, the next one is {}",
                self.log.last() + 1,
                entry.index
            )));
        }
        self.log.truncate_after(entry.index - 1);
        if !(self.log.last_term()..=term).contains(&entry.term) || entry.index > NUMBER_MAX {
            return Err(self.error(&format!(
                "entry {} cannot be of term {}",
                entry.index, entry.term
            )));
        }
        let new = entry.to_raft(Bytes::copy_from_slice(entry.data));
        self.log.append(vec![new]);
        Ok(())
    }

    /// Applies the entries of the log up to `index`.
    fn apply_up_to(&mut self, index: u64, after_change: AfterChange<'_>) -> Result<(), String> {
        self.log.set_budget(self.budget);
        while let Some(entry) = self.next_entry(index) {
            let mut at_ms = self.applied.at_ms;
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.apply_members(&entry)?;
            } else if let Some((stamp, changes)) = section::body(&entry.data)? {
                at_ms = at_ms.max(stamp);
                self.apply_changes(entry.index, changes, at_ms, after_change)?;
            }
            self.applied = AppliedState {
                index: entry.index,
                term: entry.term,
                at_ms,
            };
            self.log.on_applied(entry.index);
            self.log.trim(entry.index);
        }
        Ok(())
    }

    /// Applies the complete log, also entries that are not known to be committed. The shard cannot take part in its
    /// group afterwards.
    ///
    /// # Errors
    /// An entry is malformed.
    pub fn apply_all(&mut self) -> Result<(), String> {
        self.apply_up_to(self.log.last(), &mut |_, _| {})
    }

    /// Applies a step that continues the store. The shard cannot take part in its group afterwards.
    ///
    /// # Errors
    /// Its changes are malformed.
    pub fn apply_step(&mut self, step: &Step<'_>) -> Result<(), String> {
        self.applied.index = step.index;
        self.applied.at_ms = self.applied.at_ms.max(step.at_ms);
        self.apply_changes(step.index, step.changes, self.applied.at_ms, &mut |_, _| {})
    }

    /// The next entry up to `index` that is complete and not applied.
    fn next_entry(&self, index: u64) -> Option<RaftEntry> {
        let mut joiner = Joiner::default();
        let committed = self.log.unapplied().take_while(|it| it.index <= index);
        committed.cloned().find_map(|entry| joiner.add(entry))
    }

    /// The complete entries that are not applied.
    fn unapplied(&self) -> impl Iterator<Item = RaftEntry> {
        let mut joiner = Joiner::default();
        let entries = self.log.unapplied().cloned();
        entries.filter_map(move |entry| joiner.add(entry))
    }

    /// Applies the changes of entry `index`.
    fn apply_changes(
        &mut self,
        index: u64,
        mut changes: &[u8],
        at_ms: u64,
        after_change: AfterChange<'_>,
    ) -> Result<(), String> {
        while !changes.is_empty() {
            let (change, used) = encode::decode(changes)
                .map_err(|error| self.error(&format!("entry {index}: {error}")))?;
            let replayed = self.store.replay(&change, at_ms, self.on_damage);
            replayed.map_err(|damage| self.error(&format!("entry {index}: {damage}")))?;
            // No limit counts the long values that it has removed.
            drop(self.store.take_deferred_free());
            after_change(&mut self.store, at_ms);
            if let Some(on_growth) = &mut self.on_growth {
                on_growth(&mut self.store, at_ms);
            }
            changes = &changes[used..];
        }
        Ok(())
    }

    /// Applies a membership change with raft's own code.
    fn apply_members(&mut self, entry: &RaftEntry) -> Result<(), String> {
        let change = check_change(&entry.data)
            .map_err(|error| self.error(&format!("entry {}: {error}", entry.index)))?;
        let log = Log::new(self.log.members().clone(), entry.index, entry.term);
        let mut group = Group::new(self.number, self.replica, log, entry.index);
        group.apply_change(&change);
        self.log.set_members(group.members().clone());
        Ok(())
    }

    fn error(&self, reason: &str) -> String {
        format!("shard {}: {reason}", shard_name(self.number))
    }

    /// Checks the entries that are left to raft.
    ///
    /// # Errors
    /// The first entry that cannot be applied, and why.
    pub fn check(&self) -> Result<(), String> {
        for entry in self.unapplied() {
            let checked = match entry.get_entry_type() {
                EntryType::EntryNormal => section::check_body(&entry.data).map(drop),
                _ => check_change(&entry.data).map(drop),
            };
            checked.map_err(|error| self.error(&format!("entry {}: {error}", entry.index)))?;
        }
        Ok(())
    }

    /// The store and its position in the log.
    pub(super) fn into_store(self) -> (Databases, AppliedState) {
        (self.store, self.applied)
    }

    /// The position of the store in the log.
    pub fn applied(&self) -> AppliedState {
        self.applied
    }

    /// Index of the last entry of the log, applied or not.
    pub fn last_index(&self) -> u64 {
        self.log.last()
    }

    /// The last entry of the log, applied or not.
    pub fn last_entry(&self) -> LastEntry {
        LastEntry {
            term: self.log.last_term(),
            index: self.log.last(),
        }
    }

    /// The latest term that the replica has seen.
    pub fn term(&self) -> u64 {
        self.state.term.max(self.log_term)
    }

    /// Replaces the contents by those of another node's replica, whose log is [applied](Self::apply_all). They end
    /// after the log of this one, so that a snapshot of them supersedes it. Returns the former contents.
    pub fn replace_by(&mut self, other: Recovery, replica: u64) -> Recovery {
        let applied = AppliedState {
            index: other.applied.index.max(self.log.last() + 1),
            ..other.applied
        };
        let state = HardState {
            term: self.term().max(other.term()),
            vote: 0,
            commit: applied.index,
        };
        let log = Log::new(other.log.members().clone(), applied.index, applied.term);
        let new = Recovery {
            replica,
            applied,
            state,
            log,
            ..other
        };
        std::mem::replace(self, new)
    }

    /// The description of a snapshot of the store, as that of `replica`.
    pub fn part(&self, replica: u64) -> Part {
        Part {
            shard: self.number,
            applied: self.applied,
            state: self.state,
            keys: self.store.len() as u64,
            replica,
            members: self.log.members().clone(),
        }
    }

    /// A copy without keys and entries: the position, the layout, the locks and the outbox.
    pub fn outline(&self) -> Recovery {
        let (mut outline, ledger) = (
            Recovery::new(self.number, self.store.seed()),
            self.store.ledger(),
        );
        outline.begin_load(&self.part(self.replica), 0);
        for block in ledger.layout_block().into_iter().chain(ledger.blocks()) {
            outline.load(&block).expect("a ledger reads its own blocks");
        }
        outline
    }

    /// The store, to take a snapshot of it.
    pub fn store_mut(&mut self) -> &mut Databases {
        &mut self.store
    }

    /// The id of the replica.
    pub fn replica(&self) -> u64 {
        self.replica
    }

    /// Whether it has applied an entry, and was not removed since.
    pub fn has_replica(&self) -> bool {
        self.replica != NO_REPLICA && self.applied.index > 0
    }

    /// Number of the shard.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The store as restored so far.
    pub fn store(&self) -> &Databases {
        &self.store
    }

    /// A cold value that could not be read, which is the cause if the replay has failed.
    pub fn value_damage(&self) -> Option<Damage> {
        self.store.value_files()?.damages().into_iter().next()
    }

    /// The latest timestamp in the snapshot and the log, including entries that are not applied.
    pub fn at_ms(&self) -> u64 {
        let stamps = self.unapplied().filter_map(|entry| {
            let (at_ms, _) = section::body(&entry.data).ok()??;
            Some(at_ms)
        });
        stamps.fold(self.applied.at_ms, u64::max)
    }

    /// Appends a section with the hard state and all entries that are not applied. The first record of the next segment
    /// repeats them, because the file that they were read from may never have been synced.
    pub fn write_tail(&self, record: &mut Vec<u8>) {
        let tail = self.log.unapplied();
        section::begin(record, self.number, self.state, tail.len());
        tail.for_each(|entry| section::put_entry(record, entry));
    }

    /// The parts of the restored shard.
    pub(super) fn into_parts(mut self) -> (u16, Databases, Group, AppliedState) {
        self.log.set_hard_state(RaftHardState {
            term: self.state.term,
            vote: self.state.vote,
            // The commit index is persisted without a sync of its own, and may be older than the snapshot.
            commit: self.state.commit.max(self.applied.index),
            ..RaftHardState::default()
        });
        let group = Group::new(self.number, self.replica, self.log, self.applied.index);
        (self.number, self.store, group, self.applied)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Shard;
    use super::super::fragment::Fragment;
    use super::section::Entry;
    use super::*;

    fn section<'e>(term: u64, entries: &[(u64, u64, &'e [u8])]) -> Section<'e> {
        let state = HardState {
            term,
            vote: SOLE_REPLICA,
            commit: 0,
        };
        let entry = |&(index, term, data)| Entry {
            index,
            term,
            is_members: false,
            fragment: Fragment::Whole,
            data,
        };
        Section {
            shard: 0,
            state,
            base: None,
            entries: entries.iter().map(entry).collect(),
        }
    }

    fn restore(sections: &[Section<'_>]) -> Result<(), String> {
        let mut recovery = Recovery::new(0, HashSeed(1, 2));
        sections
            .iter()
            .try_for_each(|it| recovery.replay(it, &mut |_, _| {}))?;
        recovery.check()?;
        let mut shard = recovery.finish();
        shard.process_ready(None, 1);
        Ok(())
    }

    #[test]
    fn tombstone_ignores_entries_and_commit_index_of_the_removed_replica() {
        let applied = AppliedState {
            index: 84,
            term: 2,
            at_ms: 0,
        };
        let part = Part {
            shard: 0,
            replica: NO_REPLICA,
            applied,
            state: HardState {
                term: 2,
                vote: 0,
                commit: 0,
            },
            members: Members::default(),
            keys: 0,
        };
        let mut recovery = Recovery::new(0, HashSeed(1, 2));
        recovery.begin_load(&part, 0);
        let mut before = section(2, &[(85, 2, b""), (86, 2, b""), (87, 2, b"")]);
        before.state.commit = 87;
        assert_eq!(recovery.replay(&before, &mut |_, _| {}), Ok(()));
        let shard = recovery.finish();
        assert_eq!((shard.last_index(), shard.hard_state().commit), (84, 84));
    }

    #[test]
    fn a_base_may_have_the_commit_index_of_the_entries_after_it() {
        let mut sections = [section(2, &[]), section(2, &[(2, 2, b""), (3, 2, b"")])];
        sections[0].base = Some(Recovery::bootstrap(
            7,
            &Members::from_voters(&[7, 8]),
            Vec::new(),
        ));
        sections.iter_mut().for_each(|it| it.state.commit = 3);
        assert_eq!(restore(&sections), Ok(()));
        sections[1].entries.pop();
        assert!(restore(&sections).is_err_and(|it| it.contains("entry 3 is missing")));
    }

    #[test]
    fn sections_with_impossible_or_decreasing_terms_are_rejected() {
        let good = [section(2, &[(1, 2, b"")]), section(3, &[(2, 3, b"")])];
        assert_eq!(restore(&good), Ok(()));
        for (sections, reason) in [
            (vec![section(u64::MAX, &[])], "term is out of range"),
            (vec![section(NUMBER_MAX + 1, &[])], "term is out of range"),
            (vec![section(2, &[(1, 3, b"")])], "entry 1 cannot be"),
            (
                vec![section(3, &[(1, 3, b""), (2, 2, b"")])],
                "entry 2 cannot be",
            ),
            (
                vec![section(3, &[(1, 3, b"")]), section(2, &[])],
                "term decreased",
            ),
        ] {
            let error = restore(&sections).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn entries_replaced_before_the_snapshot_are_skipped() {
        let mut part = Shard::new(0, HashSeed(1, 2)).part();
        (part.applied.index, part.applied.term) = (8, 5);
        (part.state.term, part.state.commit) = (5, 8);
        let mut recovery = Recovery::new(0, HashSeed(1, 2));
        recovery.begin_load(&part, 0);
        let replaced = [(8, 4, &b""[..]), (9, 4, b""), (10, 4, b"")];
        for entry in replaced {
            assert_eq!(
                recovery.replay(&section(4, &[entry]), &mut |_, _| {}),
                Ok(())
            );
        }
        assert_eq!(
            recovery.replay(&section(5, &[(8, 5, b"")]), &mut |_, _| {}),
            Ok(())
        );
        assert_eq!(recovery.last_index(), 8);
        assert_eq!(
            recovery.replay(&section(5, &[(9, 5, b"")]), &mut |_, _| {}),
            Ok(())
        );
        assert_eq!(recovery.last_index(), 9);
    }

    #[test]
    fn indices_and_timestamps_out_of_range_are_rejected() {
        let mut part = Shard::new(0, HashSeed(1, 2)).part();
        (part.applied.index, part.applied.term) = (NUMBER_MAX, 1);
        let mut recovery = Recovery::new(0, HashSeed(1, 2));
        recovery.begin_load(&part, 0);
        let beyond = section(1, &[(NUMBER_MAX + 1, 1, b"")]);
        assert!(recovery.replay(&beyond, &mut |_, _| {}).is_err());
        let late = (NUMBER_MAX + 1).to_le_bytes();
        let error = restore(&[section(1, &[(1, 1, &late)])]).expect_err("too late");
        assert!(error.contains("timestamp"), "{error}");
    }
}
