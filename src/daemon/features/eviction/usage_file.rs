//! Saves which keys are hot, so that a restart does not evict them: reads are neither in the log nor in snapshots.
//!
//! A *pass* adds all keys of the node to a [summary](UsageSummary), some in each tick, and a thread then writes the
//! [file](usage_file). Passes keep pace with eviction, so that after a crash a hot key still seems newer than most cold
//! ones. Each snapshot has a quick pass, because it replaces the times of the writes in the log. A node that stops has
//! a last pass. Only a failed sync of the directory stops the node.

use super::state::Summarizing;
use super::usage_ranking;
use crate::directory::usage_file;
use crate::node::{Config, Engine, Node, Stopping};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::store::usage_summary::UsageSummary;

/// Time from the beginning of a pass to that of the next one, at least and at most.
const PASS_NANOS_MIN: Nanos = 1_000_000_000;
const PASS_NANOS_MAX: Nanos = 60_000_000_000;
/// A pass adds so many keys for each evicted one, and the next one is due when this part of the keys was evicted.
const KEYS_PER_EVICTION: usize = 4;
/// Keys of a tick without evictions.
const TICK_KEYS: usize = 1_000;
/// Keys of one turn at most: a few milliseconds.
const TURN_KEYS_MAX: usize = 40_000;
/// Keys beside each slice of a snapshot.
const SLICE_KEYS: usize = 5_000;

/// Beside a slice of a snapshot: begins or continues its pass. A crash between the ends of both loses the usage of the
/// keys that were written last, so the pass does not wait for ticks.
pub fn follow_snapshot(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    if node.lifecycle.stopping != Stopping::No || !is_needed(&node.engine, &node.config) {
        return;
    }
    let state = &node.evictions.usage_file;
    let has_snapshot = node.engine.snapshots.begun != state.snapshots_before_pass;
    if has_snapshot && state.pass.is_none() && !state.is_writing {
        begin(node, cx.net.now());
    }
    advance(cx, SLICE_KEYS);
}

/// Ten times a second: begins or continues a pass.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let (node, now) = (&mut *cx.app, cx.net.now());
    restore_tails(node);
    if node.lifecycle.stopping != Stopping::No {
        return;
    }
    if !is_needed(&node.engine, &node.config) {
        return end(cx);
    }
    let (keys, evicted) = (keys_of(&node.engine), node.engine.changes.evicted);
    let state = &mut node.evictions.usage_file;
    let keys_after = |before: u64| evicted.saturating_sub(before) as usize * KEYS_PER_EVICTION;
    let budget = TICK_KEYS + keys_after(std::mem::replace(&mut state.evicted_before_tick, evicted));
    let elapsed = now - *state.began.get_or_insert(now);
    let has_snapshot = node.engine.snapshots.begun != state.snapshots_before_pass;
    let budget = match has_snapshot || state.is_urgent {
        true => TURN_KEYS_MAX,
        false => budget,
    };
    let is_due = has_snapshot
        || elapsed >= PASS_NANOS_MAX
        || elapsed >= PASS_NANOS_MIN && keys_after(state.evicted_before_pass) > keys
        || state.has_old_key;
    if is_due && state.pass.is_none() && !state.is_writing {
        begin(node, now);
    }
    advance(cx, budget.min(TURN_KEYS_MAX));
}

/// Gives up the pass, and removes the file if the policy no longer needs it.
fn end(cx: &mut Cx<'_, Node>) {
    let is_obsolete = cx.app.config.needed_tracking().is_none();
    let state = &mut cx.app.evictions.usage_file;
    state.pass = None;
    if is_obsolete
        && !state.is_writing
        && state.began.take().is_some()
        && let Some(files) = cx.app.engine.snapshots.files().cloned()
    {
        state.is_writing = true;
        let on_removed = |cx: &mut Cx<'_, Node>, ()| {
            cx.app.evictions.usage_file.is_writing = false;
        };
        cx.net
            .defer_to_thread(move || usage_file::remove(&files), on_removed);
    }
}

/// After a start: gives the keys in the last entries of the logs their saved usage, once these are applied.
pub fn restore_tails(node: &mut Node) {
    if node.evictions.usage_file.tails.is_empty() {
        return;
    }
    let (tracking, at_ms) = (node.config.tracking(), node.engine.at_ms());
    let keyspace = &mut node.engine.keyspace;
    node.evictions.usage_file.tails.retain(|tail| {
        if tail.shard >= keyspace.count() || keyspace.is_absent(tail.shard) {
            return false;
        }
        let replica = keyspace.shard_mut(tail.shard);
        let applied = replica.applied();
        // A new leader may have removed some of the entries.
        let is_applied = applied.index >= tail.last_index.min(replica.last_index());
        if is_applied {
            (tail.usages).apply(replica.store_mut(), tracking, at_ms.max(applied.at_ms));
        }
        !is_applied
    });
}

/// On a node that stops: returns true until the file of the last pass is written.
pub fn save_before_stop(cx: &mut Cx<'_, Node>) -> bool {
    let state = &mut cx.app.evictions.usage_file;
    if !state.is_writing
        && !std::mem::replace(&mut state.is_final, true)
        && is_needed(&cx.app.engine, &cx.app.config)
    {
        begin(cx.app, cx.net.now());
    }
    advance(cx, TURN_KEYS_MAX);
    let state = &cx.app.evictions.usage_file;
    if state.pass.is_some() {
        cx.net.request_turn();
    }
    state.pass.is_some() || state.is_writing
}

fn is_needed(engine: &Engine, config: &Config) -> bool {
    config.needed_tracking().is_some()
        && !engine.is_loading()
        && engine.snapshots.files().is_some()
        && !engine.is_disk_failing()
}

fn keys_of(engine: &Engine) -> usize {
    let replicas = engine.keyspace.replicas();
    replicas.map(|it| it.store().len()).sum()
}

/// Begins a pass, unless the process cannot spare its memory.
fn begin(node: &mut Node, now: Nanos) {
    let (keys, tracking) = (keys_of(&node.engine), node.config.tracking());
    let fits = UsageSummary::bytes_for(keys) <= node.memory.account.spare_bytes();
    let state = &mut node.evictions.usage_file;
    (state.began, state.has_old_key) = (Some(now), false);
    state.evicted_before_pass = node.engine.changes.evicted;
    let begun = node.engine.snapshots.begun;
    state.is_urgent = std::mem::replace(&mut state.snapshots_before_pass, begun) != begun;
    state.pass = fits.then(|| Summarizing {
        summary: UsageSummary::new(tracking, keys),
        shard: 0,
        db: 0,
        table: 0,
    });
}

/// Adds about `keys` keys to the pass, and writes the file after the last one.
fn advance(cx: &mut Cx<'_, Node>, keys: usize) {
    let node = &mut *cx.app;
    let Some(mut pass) = node.evictions.usage_file.pass.take() else {
        return;
    };
    if node.config.needed_tracking() != Some(pass.summary.tracking) {
        return;
    }
    if !summarize(node, &mut pass, keys) {
        node.evictions.usage_file.pass = Some(pass);
        return;
    }
    let Some(files) = node.engine.snapshots.files().cloned() else {
        return;
    };
    // The keys of the first tables thus seem hotter than they are, rather than the others colder.
    pass.summary.at_ms = node.engine.at_ms();
    node.evictions.usage_file.is_writing = true;
    let save = move || usage_file::save(&files, &pass.summary);
    cx.net.defer_to_thread(save, |cx, saved| {
        let saved = saved.unwrap_or_else(|error| {
            cx.app.engine.fail_disk(&error);
            Err(error)
        });
        let state = &mut cx.app.evictions.usage_file;
        state.is_writing = false;
        let had_failed = std::mem::replace(&mut state.has_failed, saved.is_err());
        if !had_failed && let Err(error) = saved {
            log::warn!("cannot save which keys are hot ({error}): a restart may forget that");
        }
    });
}

/// Adds tables with about `keys` keys. Returns true after the last table.
fn summarize(node: &Node, pass: &mut Summarizing, mut keys: usize) -> bool {
    let ranking = usage_ranking(node).expect("evictions or spills need the usage");
    while pass.shard < ranking.keyspace.count() {
        if keys == 0 {
            return false;
        }
        let Some(store) = ranking.keyspace.shard(pass.shard).store().get(pass.db) else {
            (pass.shard, pass.db, pass.table) = (pass.shard + 1, 0, 0);
            continue;
        };
        let at_ms = ranking.time_of(pass.shard);
        let coldness_max = ranking.coldness_max(pass.shard);
        match store.summarize(pass.table, at_ms, coldness_max, &mut pass.summary) {
            Some(added) => {
                keys = keys.saturating_sub(added.max(1));
                pass.table += 1;
            }
            None => (pass.db, pass.table) = (pass.db + 1, 0),
        }
    }
    true
}
