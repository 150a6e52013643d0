//! The upkeep of indexes at the end of each turn, and their jobs on other threads.

use super::indexes::Indexes;
use super::{cursors, kept_views, parts, purge, room, surveys};
use crate::exec::documents;
use crate::node::waits::Reason;
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::backend::Background;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::indexing::upkeep::Upkeep;

const SCAN_PAUSE_NANOS_MAX: Nanos = 1_000_000;
const TIDY_NANOS: Nanos = 500_000_000;

/// Whether [`advance`] has anything to do.
#[inline(always)]
pub(super) fn is_due(engine: &Engine, indexes: &Indexes, now: Nanos) -> bool {
    let keyspace = &engine.keyspace;
    indexes.tidy_at <= now
        || indexes.has_more_room
        || indexes.congestions > 0
        || !indexes.purges.is_empty()
        || (0..keyspace.count()).any(|it| keyspace.shard(it).store().has_index_work())
}

/// Gives captures, scans and purges their slices. It precedes the views of a turn.
#[inline(never)]
pub(super) fn advance(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    let is_thorough = cx.app.indexes.tidy_at <= now;
    if is_thorough {
        cx.app.indexes.tidy_at = now + TIDY_NANOS;
        cursors::expire(&mut cx.app.indexes, &mut cx.net);
        parts::expire(cx);
        surveys::plan(cx);
        kept_views::limit(cx.app, &mut cx.net);
        documents::expire(&mut cx.app.waiting, &mut cx.net);
    }
    let mut upkeep = Upkeep::of_turn(room::for_jobs(cx.app), room::may_scan(cx.app));
    upkeep.is_thorough = is_thorough;
    upkeep.has_more_room = std::mem::take(&mut cx.app.indexes.has_more_room);
    let first = &mut cx.app.indexes.first_shard;
    *first = (*first + 1) % cx.app.engine.keyspace.count().max(1);
    run(cx, upkeep);
    if !cx.app.indexes.purges.is_empty() {
        purge::advance(cx.app, &mut cx.net);
    }
}

/// Begins the builds for which queries have just begun to wait.
pub(super) fn hasten(cx: &mut Cx<'_, Node>) {
    run(cx, Upkeep::of_jobs(room::for_jobs(cx.app)));
}

/// Begins the pause after a slice of a scan, and returns its end. The running build is slower than the scan anyway, and
/// the scheduler would preempt a reactor that never sleeps.
fn end_of_pause(net: &mut Net<'_, Node>, slice_since: Nanos) -> Nanos {
    let end = net.clock() + SCAN_PAUSE_NANOS_MAX.min(2 * (net.clock() - slice_since));
    net.request_turn_at(end);
    end
}

fn run(cx: &mut Cx<'_, Node>, mut upkeep: Upkeep) {
    let (keyspace, indexes) = (&mut cx.app.engine.keyspace, &mut cx.app.indexes);
    let first = indexes.first_shard.min(keyspace.count());
    upkeep.graph_bytes = indexes.job_bytes[2];
    upkeep.has_scan_left &= indexes.scan_at <= cx.net.now();
    let scan_since = (upkeep.has_scan_left && indexes.job_bytes[0] > 0).then(|| cx.net.clock());
    cx.net.keep_alive_during(|| {
        for number in (first..keyspace.count()).chain(0..first) {
            keyspace
                .shard_mut(number)
                .store_mut()
                .keep_indexes(&mut upkeep);
        }
    });
    if let Some(since) = scan_since.filter(|_| !upkeep.has_scan_left) {
        indexes.pause_scans(end_of_pause(&mut cx.net, since));
    }
    let dead_before = std::mem::replace(&mut indexes.dead_bytes, upkeep.dead_bytes);
    let mut freed = upkeep.dropped_bytes + dead_before.saturating_sub(upkeep.dead_bytes);
    let totals = [
        upkeep.room.taken[0],
        upkeep.room.taken[1],
        upkeep.graph_bytes,
    ];
    for (at, jobs) in upkeep
        .jobs
        .into_iter()
        .enumerate()
        .filter(|it| !it.1.is_empty())
    {
        let (taken, freed) = (
            totals[at] - indexes.job_bytes[at],
            std::mem::take(&mut freed),
        );
        indexes.job_bytes[at] += taken;
        indexes.freeing_bytes += freed;
        let lane = [
            Background::Upkeep,
            Background::Compaction,
            Background::Graphs,
        ][at];
        let work = move || jobs.into_iter().for_each(|job| job());
        cx.net.defer_to_background(lane, work, move |cx, ()| {
            let indexes = &mut cx.app.indexes;
            indexes.job_bytes[at] -= taken;
            indexes.freeing_bytes -= freed;
            indexes.has_more_room = true;
        });
    }
    if upkeep.has_more {
        cx.net.request_turn();
    }
    let is_relieved =
        std::mem::replace(&mut indexes.congestions, upkeep.congestions) > upkeep.congestions;
    if is_relieved {
        (cx.app.waiting.requests).wake_all(&mut cx.net, Reason::Index);
    }
}
