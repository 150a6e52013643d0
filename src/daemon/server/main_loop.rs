//! The end of each turn: the engine's events, forwarded commands, and messages to other nodes.

use std::time::Duration;

use crate::cluster::forwarding::{responses, serve};
use crate::cluster::members::{apply_map, repair};
use crate::cluster::peers::time;
use crate::cluster::pubsub::gaps;
use crate::cluster::replicas::{leader_transfer, snapshot_send};
use crate::cluster::{self, lost, redirect};
use crate::engine::batches::Outcome;
use crate::engine::readers::Consumer;
use crate::engine::startup::Loaded;
use crate::engine::{Event, Job, Thread};
use crate::exec::{defragment, release, shortage, waits};
use crate::features::eviction::{self, usage_file};
use crate::features::search::graph_files;
use crate::features::tiering::spills;
use crate::features::{loans, moves};
use crate::node::catalog::renewal;
use crate::node::clients::client::Client;
use crate::node::clients::held::Held;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::clients::{answer, closing};
use crate::node::pubsub::{invalidation, notifications, tail};
use crate::node::sql::scan;
use crate::node::{Config, Engine, Node, Stopping, dump};
use crate::reactor::app::{App, Cx};
use crate::reactor::timer::Nanos;
use crate::shard::state::SOLE_REPLICA;

use super::catalog;
use super::commands::backup;
use super::commands::server::SAVING_FAILED;
use super::handlers::handle;

/// How long a node that stops waits until others lead its shards.
const HANDOVER_MAX: Nanos = 3_000_000_000;
/// How long a member of a cluster that stops serves its clients, so that a balancer can notice it and use another node.
const FAREWELL: Nanos = 1_500_000_000;
/// How long it stays after the handover and after the last `MOVED`, so that clients get one and can ask for the slots.
const REDIRECTED: Nanos = 1_000_000_000;
/// How long a member that stops waits for the replies to the writes that it has forwarded.
const FORWARDED_MAX: Nanos = 2_000_000_000;

/// Why a member does not start whose map is lost, and which has no replica of the meta shard.
const NO_MAP: &str = "the directory belongs to a cluster, but its file map is missing: start this node with --join \
    and the address of a member";

impl App for Node {
    type Message = Message;

    fn begin(cx: &mut Cx<'_, Node>) {
        time::begin(cx);
        renewal::begin_turn(cx);
        cx.app.evictions.begin_turn();
        if !cx.app.waiting.fences.closed.is_empty() {
            responses::give_up_closed(cx);
        }
        if let Some(peers) = cx.app.cluster.peers_mut() {
            peers.forwarded.turn_nanos = 0;
        }
    }

    fn commit(cx: &mut Cx<'_, Node>) {
        if eviction::evict(cx.app) {
            // There is more to evict.
            cx.net.request_turn();
        }
        if spills::advance(cx.app, cx.net.now()) {
            cx.net.request_turn();
        }
        run(cx);
        if cx.app.waiting.founding.is_some() && cluster::found(cx) {
            run(cx);
        }
        if cx.app.lifecycle.stopping != Stopping::No {
            advance_stop(cx);
            run(cx);
        }
        if !cx.app.engine.is_loading() && crate::features::search::queue::advance(cx) {
            cluster::flush(cx);
        }
        if serve::awaits_turn(&cx.app.cluster, &cx.app.loans) {
            cx.net.request_turn();
        }
        cx.app.watch_memory(&mut cx.net);
        defragment::advance(cx);
        shortage::watch(cx.app, &cx.net);
    }
}

/// Calls [`advance`], and sends the messages for other nodes.
fn run(cx: &mut Cx<'_, Node>) {
    advance(cx);
    cluster::flush(cx);
}

/// Moves everything on as far as possible: at the end of each turn, and after each job of the disk.
fn advance(cx: &mut Cx<'_, Node>) {
    if cx.app.cluster.is_some() {
        cluster::process_link_events(cx);
        moves::announce::adopt(cx.app);
        leader_transfer::advance(cx.app);
    }
    let mut are_clients_first = false;
    loop {
        while cx.app.engine.has_work()
            && let Some(event) = poll(cx)
        {
            // Entries of an earlier leader precede the units that an event may run.
            notifications::report_committed(cx.app, &mut cx.net);
            process(cx, event);
        }
        notifications::report_committed(cx.app, &mut cx.net);
        release::acknowledge(cx);
        are_clients_first |= waits::resume(cx.app, &mut cx.net);
        let has_run = match cx.app.cluster.peers() {
            Some(_) => resume_as_member(cx, are_clients_first),
            None => cluster::blocking::advance(cx, handle),
        };
        let has_ready = !cx.app.engine.is_loading() && cx.app.engine.keyspace.has_ready();
        if !has_run && !has_ready {
            break;
        }
    }
    if are_clients_first {
        cx.net.request_turn();
    }
    if cx.app.listeners.wants_changes {
        cluster::pubsub::broadcast::invalidate_after_elections(cx.app);
    }
    invalidation::send(cx.app, &mut cx.net);
    if !cx.app.listeners.barrier.is_empty() {
        cluster::pubsub::barrier::advance(cx);
    }
}

/// Runs the forwarded and blocked commands that need not wait any longer, and moves the loans on. Returns true after
/// the first of these that has done anything, so that the engine is polled before the next one.
fn resume_as_member(cx: &mut Cx<'_, Node>, are_clients_first: bool) -> bool {
    // They may hold locks, so they get the room that a commit has made before all other writes.
    let has_resumed = serve::resume_aside(cx, handle);
    if !are_clients_first && serve::resume(cx, handle) {
        return true;
    }
    cluster::blocking::advance(cx, handle) || loans::turns::advance(cx, handle) || has_resumed
}

/// The next event of the engine, which may apply or undo long entries meanwhile.
fn poll(cx: &mut Cx<'_, Node>) -> Option<Event<Held>> {
    let now = cx.net.clock();
    cx.net.keep_alive_during(|| cx.app.engine.poll(now))
}

fn process(cx: &mut Cx<'_, Node>, event: Event<Held>) {
    match event {
        Event::Run(job) => run_job(cx, job),
        Event::Write(write) => {
            let started = cx.net.clock();
            let written = cx.net.without_keepalives(|| write.run());
            let took = cx.net.clock() - started;
            cx.app.engine.complete_write(written, took);
        }
        Event::WakeAt(time) => cx.net.request_turn_at(time),
        Event::ContinueReader(reader, consumer) => {
            cx.net.call_later(Duration::ZERO, move |cx| {
                cx.app.engine.continue_reader(reader, cx.net.clock());
                if consumer.is_file() {
                    usage_file::follow_snapshot(cx);
                }
            });
        }
        Event::Delivered(reader, consumer, delivery) => match consumer {
            Consumer::Replica => snapshot_send::on_delivery(cx, reader, delivery),
            Consumer::Client => dump::on_delivery(cx, reader, delivery),
            Consumer::Query => scan::on_delivery(cx, reader, delivery),
            Consumer::Snapshot | Consumer::Backup => {
                unreachable!("the engine writes its files itself")
            }
        },
        Event::Finished(held, outcome) => {
            let left = &mut cx.app.waiting.fences.batches_left;
            *left = left.saturating_sub((outcome == Outcome::Committed).into());
            release::release(cx, held, outcome, |cx, reply| {
                lost::fail(cx, reply, outcome, handle);
            });
            if cx.app.config.options.memory.bytes_max > 0 {
                cx.app.engine.free_removed();
            }
        }
        Event::Applied(entry) => {
            tail::report(&cx.app.clients, &mut cx.app.listeners, &mut cx.net, &entry);
        }
        Event::LayoutChanged => moves::on_layout(cx),
        Event::MapChanged => apply_map::on_meta_changed(cx),
        Event::SnapshotInstalled(shard) => {
            snapshot_send::forget(&mut cx.app.engine, &mut cx.app.cluster, shard);
            cx.app.evictions.on_loaded(shard, false);
        }
        Event::SnapshotsFinished(is_done) => {
            cx.app
                .waiting
                .on_snapshots_finished(&saving_result(is_done), &mut cx.net);
        }
        Event::BackupFinished(name, result) => {
            let result = backup::result(result);
            cx.app
                .waiting
                .on_backup_finished(&name, result, &mut cx.net);
        }
        Event::Loaded(loaded) => on_loaded(cx, *loaded),
        Event::Damaged(damage, remains) => repair::start(cx, &damage, *remains),
        Event::DiskLatency(nanos) => cx.app.record_latency("disk", nanos / 1_000_000),
        Event::Fatal(reason) => fail(cx, reason),
    }
}

/// Takes the number of shards that the directory has, unless it is empty and `--shards` names another one.
fn take_shard_count(engine: &Engine, config: &mut Config, stored: u16, has_map: bool) {
    let wanted = config.options.shards;
    if !has_map && wanted != stored && config.values.is_given("shards") {
        if engine.keyspace.replicas().next().is_none() {
            return;
        }
        log::warn!(
            "shards is {stored} instead of {wanted}: the directory has replicas of a cluster"
        );
    }
    config.set_shard_count(stored);
}

fn saving_result(is_done: bool) -> TaskResult {
    match is_done {
        true => TaskResult::Ok,
        false => TaskResult::Error(SAVING_FAILED.to_owned()),
    }
}

fn run_job(cx: &mut Cx<'_, Node>, Job { thread, run: work }: Job<Held>) {
    match thread {
        Thread::Disk => cx.net.defer_to_disk(work, |cx, completion| {
            cx.app.engine.complete(completion, cx.net.clock());
            advance(cx);
        }),
        Thread::Reads => cx.net.defer_read(work, |cx, completion| {
            cx.app.engine.complete(completion, cx.net.clock());
        }),
        Thread::Pool => cx.net.defer_to_thread(work, |cx, completion| {
            cx.app.engine.complete(completion, cx.net.clock());
        }),
    }
}

/// Stops the node at once. Several jobs may fail for the same reason: the first one counts.
pub fn fail(cx: &mut Cx<'_, Node>, reason: String) {
    if cx.app.lifecycle.fatal.is_none() {
        log::error!("{reason}");
        cx.app.lifecycle.fatal = Some(reason);
        cx.net.stop_now();
    }
}

/// Continues a stop when no command is pending any more.
fn advance_stop(cx: &mut Cx<'_, Node>) {
    if let Stopping::HandingOver(since) = cx.app.lifecycle.stopping {
        let elapsed = cx.net.now() - since;
        let is_handing_over = leader_transfer::has_more(cx.app) && elapsed < HANDOVER_MAX;
        if is_handing_over && redirect::is_enabled(&cx.app.config) {
            cx.app.lifecycle.redirected_at = Some(cx.net.now());
        }
        let has_clients = || cx.app.clients.iter().any(|client| client.peer.is_none());
        let redirected_at = cx.app.lifecycle.redirected_at;
        let is_redirecting = redirected_at.is_some_and(|at| cx.net.now() - at < REDIRECTED);
        // A balancer needs this node in order to move its subscribers without a gap.
        let has_subscribers =
            || (cx.app.clients.iter()).any(|it| it.is_guarded() && it.is_subscribed());
        let is_leaving = is_handing_over
            || cx.app.is_clustered() && elapsed < HANDOVER_MAX && has_subscribers()
            || is_redirecting && elapsed < HANDOVER_MAX + 2 * REDIRECTED
            || cx.app.is_clustered() && has_clients() && elapsed < FAREWELL;
        if is_leaving {
            return;
        }
        cx.app.lifecycle.stopping = Stopping::Draining(cx.net.now());
        while answer::uncork(&mut cx.app.clients, &mut cx.app.waiting, &mut cx.net) {}
    }
    if let Stopping::Draining(since) = cx.app.lifecycle.stopping
        && cx.net.now() - since < FORWARDED_MAX
        && (graph_files::save_before_stop(cx) | usage_file::save_before_stop(cx)
            || has_pending_writes(cx.app)
            || !cx.app.waiting.tasks.unanswered.is_empty())
    {
        return;
    }
    let (engine, stopping) = (&mut cx.app.engine, &mut cx.app.lifecycle.stopping);
    if engine.is_at_rest() {
        let is_closing = matches!(stopping, Stopping::Draining(_)) && engine.close_log();
        *stopping = Stopping::Closing;
        if !is_closing && disconnect_writers(cx) {
            gaps::on_stop(cx);
            cx.net.stop();
        }
    } else if engine.log.is_stuck() && disconnect_writers(cx) {
        log::warn!(
            "stopping although some writes found no space on the disk; they were not acknowledged"
        );
        gaps::on_stop(cx);
        cx.net.stop();
    }
}

/// Before the node stops: disconnects the clients whose pipelines write and will not be completed. Returns true when
/// all of them have been sent their errors.
fn disconnect_writers(cx: &mut Cx<'_, Node>) -> bool {
    let has_errors = |client: &&Client| {
        client.pending.last_replies.is_some() || closing::needs_errors(cx.app, client.conn)
    };
    let writers = cx.app.clients.iter().filter(has_errors);
    let writers: Vec<_> = writers.map(|client| client.conn).collect();
    for &conn in &writers {
        if !closing::has_begun(&cx.app.clients, &cx.net, conn) {
            answer::disconnect(cx.app, &mut cx.net, conn);
        }
    }
    writers.iter().all(|&conn| cx.net.is_disconnecting_of(conn))
}

/// Whether a member waits for the reply to a write. A blocking command counts only while an attempt of it is running.
fn has_pending_writes(node: &Node) -> bool {
    let Some(peers) = node.cluster.peers() else {
        return false;
    };
    let blocked = &node.waiting.blocked;
    let is_parked = |conn| {
        blocked
            .commands
            .get(conn)
            .is_some_and(|it| !it.state.is_running())
    };
    let waits =
        |it: &Client, is_parked: bool| it.pending.has_writes && it.pending.count > is_parked.into();
    // Elements that are put back have no client.
    let mut requests = peers
        .requests
        .busy()
        .into_iter()
        .flat_map(|(shard, _)| peers.requests.of_shard(shard));
    requests.any(|it| it.is_write) || node.clients.iter().any(|it| waits(it, is_parked(&it.conn)))
}

/// Takes over what the data directory has besides the keys, and starts the cluster.
fn on_loaded(cx: &mut Cx<'_, Node>, loaded: Loaded) {
    let Loaded {
        identity,
        map,
        usage,
    } = loaded;
    take_shard_count(
        &cx.app.engine,
        &mut cx.app.config,
        identity.shards,
        map.is_some(),
    );
    cx.app.lifecycle.name = identity.node;
    cx.app.access.admission.has_started_empty = cx.app.engine.keyspace.is_empty();
    for shard in (0..cx.app.engine.keyspace.count()).filter(|_| map.is_some()) {
        cx.app.evictions.on_loaded(shard, usage.is_some());
    }
    cx.app.evictions.keep_tails(usage.unwrap_or_default());
    usage_file::restore_tails(cx.app);
    cluster::start(cx, map);
    if cx.app.cluster.is_some() {
        return;
    }
    // As a standalone node, a member would serve the keys of its replicas without the users of its cluster.
    let shards = cx.app.engine.keyspace.shards();
    let has_replicas = shards.iter().any(|shard| shard.replica() != SOLE_REPLICA);
    match has_replicas || cx.app.catalog.has_lost_map {
        true => fail(cx, NO_MAP.to_owned()),
        false => catalog::on_standalone_start(cx),
    }
}
