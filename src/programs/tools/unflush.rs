//! `marline unflush`: brings back the keys that a `FLUSHALL` or `FLUSHDB` has deleted, in a running node or cluster.
//!
//! ```text
//!   BACKUP LIST FLUSHES          each member lists the parts of flushes in its files; the tool joins them
//!   BACKUP name AT shard index   for each shard, one member saves the state before its part
//!   fetch, verify                together these are a backup of the moment before the flush
//!   import                       without overwriting keys
//! ```
//!
//! A flush locks all shards, so their states before it contain whole transactions. No machine needs memory for all
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::backup::past::{self, Holder, States};
use super::backup::source::Source;
use super::connection::Target;
use super::failure::Failure;
use super::history::time;
use super::import::{self, importer};
use super::offline::open_keyrings;
use super::options::unflush::Unflush;
use super::options::{Copying, Options};
use super::output::{counted, print, print_report, print_warning, progress_bar};
use super::streams::Output;
use super::transfer::link::Link;
use super::{EXIT_OK, exit_code};
use crate::directory::past::flushes::{self, Command, Flush};
use crate::disk::encryption::Keyring;

/// Flushes that a message names.
const NAMED_MAX: usize = 5;
const BAR: &str = "{msg} {wide_bar} {percent}%, {eta}";

/// Runs the tool. The exit code is 1 if a key could not be written.
pub(super) fn run(options: &Options, request: &Unflush) -> Result<i32, Failure> {
    let keyrings = open_keyrings(&request.keyrings).map_err(Failure::error)?;
    let target = Target::new(options)?;
    // Ctrl-C may end the process at any time: the nodes then remove their copies.
    let source = Source::find(&target, None, &Arc::default())?;
    let holders = past::holders(&source)?;
    let parts = holders.iter().flat_map(|it| &it.flushes).map(|it| &it.part);
    let all = flushes::join(parts.collect(), true);
    if request.only_lists {
        let text: String = all.iter().map(|it| line(it) + "\n").collect();
        return print(text.as_bytes()).map(|()| EXIT_OK);
    }
    let (earlier, chosen) = choose(&all, request.at_ms)?;
    let is_swapped = |flush: &&Flush| holders.iter().any(|it| it.has_swap_after(flush));
    if !request.ignores_swaps
        && let Some(flush) = chosen.iter().find(is_swapped)
    {
        return Err(Failure::error(format!(
            "a SWAPDB has followed {}, so its keys could mix with those of another database; nothing was changed. \
             --ignore-swaps restores them under their former database numbers",
            line(flush)
        )));
    }
    // The latest value of a key is written first, and is then kept.
    let plans = chosen
        .iter()
        .rev()
        .map(|it| Ok((it, assign(it, &holders)?)));
    let copying = Copying {
        keep_existing: true,
        allows_loss: request.allows_loss,
        undoes_flush: true,
        ..Copying::default()
    };
    let mut is_complete = true;
    for (flush, states) in plans.collect::<Result<Vec<_>, Failure>>()? {
        let keys = fetch(&source, flush, states, &keyrings)?;
        let bar = progress_bar(None, BAR);
        is_complete &= importer::copy(&keys, Link::open(&target)?, copying, "restored", &bar)?;
    }
    if request.at_ms.is_none() && !earlier.is_empty() {
        let (count, named) = (
            counted(earlier.len() as u64, "earlier command"),
            lines(earlier),
        );
        print_report(&format!("--at TIME undoes one of {count}:{named}\n"));
    }
    Ok(exit_code(is_complete))
}

/// Fetches and verifies the keys that a flush has deleted.
fn fetch(
    source: &Source<'_>,
    flush: &Flush,
    states: States<'_>,
    keyrings: &[Arc<Keyring>],
) -> Result<import::source::Source, Failure> {
    let at = time::format(flush.at_ms);
    print_report(&format!("undoing the {} of {at}\n", flush.command));
    if let Some(warning) = flush.warning() {
        print_warning(&warning);
    }
    let output = Output::temporary(&format!("the state before {at}"))?;
    past::fetch(source, states, &output)?;
    let bar = progress_bar(None, BAR);
    let mut keys = import::source::Source::of_file(output.written, keyrings.to_vec(), &bar)?;
    if let Command::Database(db) = flush.command {
        keys.only_db = Some(db);
    }
    Ok(keys)
}

fn line(flush: &Flush) -> String {
    format!("{} {}", time::format(flush.at_ms), flush.command)
}

/// The last of these flushes, each on a new line.
fn lines(all: &[Flush]) -> String {
    let last = &all[all.len().saturating_sub(NAMED_MAX)..];
    last.iter().map(|it| format!("\n  {}", line(it))).collect()
}

/// The flushes before this time, and those at it. By default, that is the time of the latest one.
fn choose(all: &[Flush], at_ms: Option<u64>) -> Result<(&[Flush], &[Flush]), Failure> {
    let Some(latest) = all.last() else {
        return Err(Failure::error(
            "the files of the nodes have no FLUSHALL or FLUSHDB. Without keep-history, they reach back only to the latest \
             snapshot: import a backup with --no-overwrite",
        ));
    };
    let at_ms = at_ms.unwrap_or(latest.at_ms);
    let (earlier, rest) = all.split_at(all.partition_point(|it| it.at_ms < at_ms));
    match rest.partition_point(|it| it.at_ms == at_ms) {
        0 => Err(Failure::error(format!(
            "there is no flush at {}; --list prints all, of which the last are:{}",
            time::format(at_ms),
            lines(all)
        ))),
        count => Ok((earlier, &rest[..count])),
    }
}

/// For each shard of a flush, chooses the member with the fewest shards so far among those that have its earlier state.
fn assign<'o>(flush: &Flush, holders: &[Holder<'o>]) -> Result<States<'o>, Failure> {
    let mut states = vec![BTreeMap::new(); holders.len()];
    let last = flush.before.keys().max().copied().unwrap_or(0);
    let mut missing: BTreeSet<u16> = (0..=last).collect();
    for (&shard, &before) in &flush.before {
        let able = (0..holders.len()).filter(|&at| holders[at].can_restore(shard, before));
        if let Some(at) = able.min_by_key(|&at| states[at].len()) {
            states[at].insert(shard, before);
            missing.remove(&shard);
        }
    }
    if !missing.is_empty() {
        return Err(Failure::error(format!(
            "no node has the keys of the shards {:?} before {}. Start the missing nodes. If their history does not reach \
             that far, import a backup with --no-overwrite. Nothing was changed",
            Vec::from_iter(missing),
            line(flush)
        )));
    }
    let assigned = holders.iter().map(|it| it.target.clone()).zip(states);
    Ok(assigned.filter(|it| !it.1.is_empty()).collect())
}
