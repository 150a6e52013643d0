//! Ends the [loans](crate::loan) of shards that a tool has read from files, so that it shows no half of a unit.
//!
//! `main` decides: each return of its outbox that a lender lacks is applied there, and all other locks are released.
//! That is exact for the states of one moment. The logs of a member that was behind may end at different moments:
//! that is reported as far as the serials of their locks show it. During a move, keys are then
//! [relocated](super::relocation).

use std::collections::BTreeMap;

use super::definitions::MissingDefinitions;
use super::relocation::holders::{self, steps_after};
use super::relocation::{Changes, Relocation, apply_changes};
use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::loan::{Lock, LockName, Record, Return};
use crate::command::ranges::MAIN;
use crate::command::remote::is_image;
use crate::compact::CompactSort;
use crate::shard::recovery::Recovery;
use crate::store::ledger::State;

/// Most keys that a warning names.
const NAMED_MAX: usize = 8;

/// What ends the loans of some shards.
#[derive(Debug, Default)]
pub struct Settlement {
    /// By shard: the encoded changes.
    pub changes: BTreeMap<u16, Vec<u8>>,
    /// The shards that may have a part of a unit, as sentences.
    pub warnings: Vec<String>,
    /// Whether the shards are applied up to the same time.
    is_one_moment: bool,
}

impl Settlement {
    /// The settlement of shards whose logs are applied. A shard without entries counts as missing.
    /// `is_one_moment`: they are applied up to the same time, if they reach it.
    pub fn of(shards: &[Recovery], is_one_moment: bool) -> Settlement {
        let present = || shards.iter().filter(|it| it.has_replica());
        let main = present()
            .find(|it| it.number() == MAIN)
            .map(|it| it.store().ledger().latest());
        let mut all = Settlement {
            is_one_moment,
            ..Settlement::default()
        };
        for lender in present().filter(|it| it.number() != MAIN) {
            let (number, state) = (lender.number(), lender.store().ledger().latest());
            let keeps_bundle = main.is_some_and(|main| is_handover_lost(main, lender, shards));
            all.changes.insert(
                number,
                changes(
                    main.unwrap_or(&State::default()),
                    number,
                    state,
                    keeps_bundle,
                ),
            );
            all.warnings.extend(main.map_or_else(
                || undecided(number, state),
                |main| gap(main, number, state, is_one_moment),
            ));
        }
        all
    }

    /// Whether keys may have to change their shard, so that all of these shards are needed with their keys.
    pub fn moves_keys(shards: &[Recovery]) -> bool {
        Relocation::of(shards, &Settlement::of(shards, true).changes, &[]).is_some()
    }

    /// Applies it to the same shards, for a tool that only reads their directories. Returns its warnings.
    pub fn apply(mut self, shards: &mut [Recovery]) -> Vec<String> {
        let mut relocation = Relocation::of(shards, &self.changes, &[]);
        if let Some(relocation) = &mut relocation {
            relocation.omit_copies_if_incomplete(shards);
        }
        self.complete(relocation, shards, &mut []);
        self.warnings
    }

    /// Applies it to the same shards, and extends it by their relocation and by the definitions that `main` lacks.
    pub(super) fn complete(
        &mut self,
        relocation: Option<Relocation>,
        shards: &mut [Recovery],
        earlier: &mut [Recovery],
    ) {
        apply_changes(&self.changes, shards);
        let mut changes = Changes::new();
        if let Some(relocation) = relocation {
            self.warnings.extend(relocation.warnings(&[]));
            changes = relocation.changes(shards, earlier);
        }
        let is_main_whole = self.is_one_moment
            && shards
                .iter()
                .any(|it| it.number() == MAIN && !holders::is_replacement(it));
        if !is_main_whole && let Some(missing) = MissingDefinitions::of(shards) {
            changes.entry(MAIN).or_default().extend(missing.changes);
            self.warnings.push(missing.warning);
        }
        apply_changes(&changes, shards);
        for (shard, more) in changes {
            self.changes.entry(shard).or_default().extend(more);
        }
    }
}

/// Whether the outbox takes a large bundle from `source`, while the log of its target ends before the whole copy.
fn is_handover_lost(main: &State, source: &Recovery, shards: &[Recovery]) -> bool {
    let own = holders::state(source);
    let Some((marking, layout)) = own.marking().filter(|it| !it.is_hidden).zip(main.layout())
    else {
        return false;
    };
    let owner = layout.owner(marking.bundle.name());
    let has_copy = |target: &State| {
        let continued = returns_to(main, owner).filter(|it| target.lock(it.lock).is_some());
        continued
            .filter_map(steps_after)
            .fold(target.steps(), u64::max)
            > own.steps()
    };
    let target = shards.iter().find(|it| it.number() == owner);
    owner != source.number() && !target.map(holders::state).is_some_and(has_copy)
}

fn returns_to(main: &State, lender: u16) -> impl Iterator<Item = &Return> {
    main.outbox().values().filter(move |it| it.lender == lender)
}

/// The changes that end the loans of one lender. It never uses a serial again that `main` knows.
/// `keeps_bundle`: it takes no step, because that would remove the only whole state of a large bundle.
fn changes(main: &State, lender: u16, state: &State, keeps_bundle: bool) -> Vec<u8> {
    let mut missing: Vec<&Return> = returns_to(main, lender)
        .filter(|it| !state.has_ended(it.lock))
        .collect();
    missing.compact_sort_by_key(|it| it.at_ms);
    let mut out = Vec::new();
    for it in &missing {
        let has_lock = state.lock(it.lock).is_some();
        // A step continues only the one before it. Otherwise the relocation takes its images.
        if (keeps_bundle || !has_lock) && steps_after(it).is_some() {
            continue;
        }
        // Without the lock, a remote key may have an earlier value, on which operations would have other effects.
        let changes = encode::changes(&it.changes).filter(|it| has_lock || is_image(it));
        changes.for_each(|it| encode::encode(&it, &mut out));
    }
    let serial = missing
        .iter()
        .map(|it| it.lock.serial)
        .fold(main.last_forgotten(lender), u64::max);
    let used = (serial > state.last_serial()).then_some(LockName { serial, attempt: 0 });
    for name in state.locks().values().map(|lock| lock.name).chain(used) {
        encode::encode(&Change::Loan(&Record::Unlock(name).encode()), &mut out);
    }
    out
}

/// The warning if one of the two logs ends before loans that the other has completed.
pub(super) fn gap(main: &State, lender: u16, state: &State, is_one_moment: bool) -> Option<String> {
    let forgotten = main.last_forgotten(lender);
    let known = main.last_returned(lender);
    let held = || state.locks().values().map(|lock| lock.name.serial);
    // Locks end in any order, so one before the last forgotten one may have ended or not.
    let may_have_ended = |serial| {
        serial == forgotten
            || serial < forgotten
                && !is_one_moment
                && returns_to(main, lender).all(|it| it.lock.serial != serial)
    };
    let (behind, ahead) = if known > state.last_serial() || held().any(may_have_ended) {
        (lender, MAIN)
    } else if state.last_serial() > known + held().filter(|&it| it > known).count() as u64 {
        (MAIN, lender)
    } else {
        return None;
    };
    Some(format!(
        "the log of shard {behind} may end before that of shard {ahead}, and lack its part of the last commands across shards"
    ))
}

/// The warning about the locks of a lender, if `main` is missing.
pub(super) fn undecided(lender: u16, state: &State) -> Option<String> {
    let names = key_names(&Vec::from_iter(state.locks().values()))?;
    Some(format!(
        "without shard {MAIN}, shard {lender} may lack the last write across shards to: {names}"
    ))
}

/// The warning about the locks of a lender that are released, although their units may have been executed.
/// `is_main_whole`: `main` has all its acknowledged writes.
pub(super) fn released(
    main: &State,
    lender: u16,
    state: &State,
    is_main_whole: bool,
) -> Option<String> {
    let may_be_executed = |lock: &&Lock| {
        !main.outbox().contains_key(&(lender, lock.name))
            && (!is_main_whole || lock.name.serial <= main.last_forgotten(lender))
    };
    let names = key_names(&Vec::from_iter(
        state.locks().values().filter(may_be_executed),
    ))?;
    Some(format!(
        "shard {lender} may lack its part of a write across shards to: {names}"
    ))
}

/// The first keys of these locks; `None` without locks.
fn key_names(locks: &[&Lock]) -> Option<String> {
    locks.first()?;
    let keys = locks.iter().flat_map(|lock| &lock.claim.keys);
    let mut names: Vec<String> = keys
        .take(NAMED_MAX + 1)
        .map(|key| format!("\"{}\"", key.escape_ascii()))
        .collect();
    if names.len() > NAMED_MAX || locks.iter().any(|lock| lock.claim.is_whole()) {
        names.splice(names.len().min(NAMED_MAX).., ["any other key".to_owned()]);
    }
    Some(names.join(", "))
}
