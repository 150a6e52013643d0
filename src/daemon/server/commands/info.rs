//! INFO: facts and counters in Redis's format: `# Section`, then `name:value` lines.
//!
//! Fields that Redis has keep its names, so that dashboards work; Marline's own begin with `marline_`.

mod persistence;
mod tiering;
mod writer;

use std::fmt::Write;

use crate::catalog::settings;
use crate::catalog::standby::Record;
use crate::cluster::redirect::masters;
use crate::cluster::replicas::sentinel;
use crate::command::parse;
use crate::config::{REDIS_VERSION, VALUE_BYTES_MAX};
use crate::node::Stopping;
use crate::node::context::Observer;
use crate::node::waits::Reason;
use crate::secrets::require_private;

use crate::engine::histogram;
use crate::machine::{allocator, usage};
use crate::node::clients::client_memory;
use crate::release;
use crate::store::sessions::Sessions;
use crate::tls::expiry;
use crate::topology::map::{ReplicaId, shard_name};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::connection::redis_mode;
use crate::node::stats::log_lines;
use persistence::persistence;
use tiering::tiering;
use writer::InfoWriter;

type Section = fn(&Observer<'_, '_>, &mut InfoWriter);

/// Which INFO shows a section that is not named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// Every one.
    Always,
    /// `INFO ALL` and `INFO EVERYTHING`.
    InAll,
    /// None: it is long, and monitoring reads all others often.
    ByName,
}

use Shown::{Always, ByName, InAll};

/// Sections by name.
const SECTIONS: [(&str, Shown, Section); 25] = [
    ("Server", Always, server),
    ("Clients", Always, clients),
    ("Memory", Always, memory),
    ("Persistence", Always, persistence),
    ("Stats", Always, stats),
    ("Replication", Always, replication),
    ("CPU", Always, cpu),
    ("Modules", Always, modules),
    ("Search", InAll, search),
    ("Commandstats", InAll, command_stats),
    ("Latencystats", InAll, latency_stats),
    ("Latency", InAll, latency),
    ("Waits", InAll, waits),
    ("Tiering", InAll, tiering),
    ("Errorstats", Always, error_stats),
    ("Cluster", Always, cluster),
    ("Keyspace", Always, keyspace),
    ("Security", InAll, security),
    ("Nodes", InAll, nodes),
    ("Replicas", ByName, replicas),
    ("Routes", ByName, routes),
    ("Histograms", ByName, histograms),
    ("History", ByName, history),
    ("Events", ByName, events),
    ("Log", ByName, log_lines),
];

/// INFO [section ...].
pub fn info(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let sections = args.skip(1);
    let is_wanted = |name: &str, shown: Shown| {
        let is_all = |word: &[u8]| parse::is(word, "ALL") || parse::is(word, "EVERYTHING");
        let includes = |word: &[u8]| {
            parse::is(word, name)
                || name == "Search" && parse::is(word, "MODULES")
                || is_all(word) && shown != ByName
                || parse::is(word, "DEFAULT") && shown == Always
        };
        match sections.is_empty() {
            true => shown == Always,
            false => sections.iter().any(includes),
        }
    };
    let mut writer = InfoWriter {
        text: String::with_capacity(8 << 10),
    };
    for (name, shown, write) in SECTIONS {
        if is_wanted(name, shown) {
            if !writer.text.is_empty() {
                writer.text.push_str("\r\n");
            }
            writer.text.push_str(&format!("# {name}\r\n"));
            write(it, &mut writer);
        }
    }
    reply.verbatim(&writer.text);
}

fn modules(_: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (name, version) in super::modules::all() {
        let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
        out.add("module", format_args!("name={name},ver={version},{rest}"));
    }
}

fn search(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let report = it.node.metrics.index_report();
    let searches = it.node.searches.counts();
    // Each shard has all definitions.
    let replicas = it.node.engine.keyspace.replicas();
    let count = replicas.map(|shard| shard.store().index_count()).max();
    out.add("search_number_of_indexes", count.unwrap_or(0));
    out.add("search_total_num_docs_in_indexes", report.documents);
    out.add("search_errors_indexing_failures", report.failures);
    out.add("search_total_queries_processed", searches.queries);
    out.add("search_global_total_user", it.node.indexes.cursor_count());
    out.add("marline_search_backlog", report.backlog);
    out.add("marline_search_scans", report.scans);
    out.add("marline_search_scanned_percent", 100 - report.percent_left);
    let is_behind = it.node.shard_behind_in_indexes().is_some();
    out.add("marline_search_behind_leader", u8::from(is_behind));
    out.add("marline_search_vectors", report.vectors);
    out.add("marline_search_vectors_waiting", report.vectors_waiting);
    out.add("marline_search_graph_bytes", report.graph_bytes);
    let unsaved = it.node.indexes.unsaved_graphs();
    out.add("marline_search_graphs_unsaved", unsaved);
    out.add("marline_search_timeouts", searches.timeouts);
    out.add("marline_search_reruns", searches.repeated);
}

fn server(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let (node, options) = (it.node, &it.node.config.options);
    let uptime = it.net.now().saturating_sub(node.lifecycle.started) / 1_000_000_000;

    out.add("redis_version", REDIS_VERSION);
    out.add("redis_mode", redis_mode(node.shows_cluster(it.conn)));
    out.add("server_name", "marline");
    let zone = node.config.values.get("availability-zone");
    if !zone.is_empty() {
        out.add("availability_zone", zone.escape_debug());
    }
    out.add("marline_version", release::VERSION);
    out.add("marline_commit", release::commit());
    out.add("os", std::env::consts::OS);
    out.add("arch_bits", usize::BITS);
    out.add("multiplexing_api", "mio");
    out.add("process_id", node.lifecycle.process_id);
    out.add("run_id", &node.lifecycle.run_id);
    out.add("tcp_port", node.lifecycle.listening.port());
    out.add("marline_ready", u8::from(node.unready_reason().is_none()));
    let own = node
        .cluster
        .place()
        .and_then(|(map, own)| map.nodes.get(&own));
    let is_departing =
        node.lifecycle.stopping != Stopping::No || own.is_some_and(|it| it.is_draining);
    out.add("marline_departing", u8::from(is_departing));
    let is_sql_starting = node.waiting.queries.is_starting;
    out.add("marline_sql_starting", u8::from(is_sql_starting));
    out.add("marline_http_port", node.lifecycle.http_port);
    // The balancer of 0.14.0 reads this.
    out.add("marline_proxy_protocol", 1);
    // An import does not replace these by the less safe settings of a backup.
    let guarded = settings::guarded_options(&node.config.own);
    if !guarded.is_empty() {
        out.add("marline_guarded_options", guarded.join(","));
    }
    out.add(
        "server_time_usec",
        node.engine.unix_us(node.metrics.clock()),
    );
    out.add("marline_time_ahead_ms", node.engine.time().ahead_ms);
    out.add("uptime_in_seconds", uptime);
    out.add("uptime_in_days", uptime / 86_400);
    out.add("hz", 10);
    out.add("configured_hz", 10);
    out.add("executable", node.lifecycle.executable.display());
    out.add("config_file", "");
    out.add(
        "io_threads_active",
        u8::from(node.config.options.io_threads > 0),
    );
    out.add("marline_seed", node.config.seed);
    out.add("marline_shards", options.shards);
}

fn clients(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let clients = &it.node.clients;
    let blocked = clients.iter().filter(|client| client.is_blocked());
    out.add("connected_clients", clients.admitted_count());
    let links = clients.iter().filter(|client| client.peer.is_some());
    out.add("cluster_connections", links.count());
    out.add("maxclients", it.node.config.options.clients_max);
    let waiting = it.node.waiting.blocked.commands.keys();
    let waiting = waiting.filter(|&&conn| clients.get(conn).is_some()).count();
    let paused = it.node.waiting.requests.parked(Reason::Pause);
    out.add("blocked_clients", blocked.count() + waiting + paused);
    out.add("tracking_clients", it.node.listeners.tracking.clients.len());
    let subscribed = clients.iter().filter(|client| client.is_subscribed());
    out.add("pubsub_clients", subscribed.count());
    let watching = clients
        .iter()
        .filter(|client| !client.watched.keys.is_empty());
    out.add("watching_clients", watching.count());
    out.add("clients_in_timeout_table", 0);
    out.add("total_watched_keys", it.node.listeners.watches.key_count());
    out.add(
        "total_blocking_keys",
        it.node.waiting.blocked.queues.key_count(),
    );
}

fn memory(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let keyspace = &it.node.engine.keyspace;
    let account = &it.node.memory.account;
    account.refresh();
    let (used, reserved) = (it.node.used_bytes(), keyspace.reserved());
    let [resident, resident_peak] = usage::resident_bytes();
    let ratio = resident as f64 / used.max(1) as f64;
    let peak = it.node.metrics.stats.memory_peak.max(used);
    out.add_bytes("used_memory", used);
    out.add_bytes("used_memory_rss", resident);
    out.add_bytes("used_memory_peak", peak);
    out.add("used_memory_rss_peak", resident_peak);
    out.add(
        "used_memory_dataset",
        keyspace.memory_bytes().saturating_sub(reserved.free),
    );
    out.add("mem_not_counted_for_evict", it.node.uncounted_bytes());
    out.add("mem_clients_normal", client_memory::total(it.node, it.net));
    let (scripts, script_bytes) = it.node.scripts.usage();
    out.add("number_of_cached_scripts", scripts);
    let functions = &it.node.scripts.functions;
    let (functions_count, function_bytes) = functions.usage();
    out.add("number_of_functions", functions_count);
    out.add("number_of_libraries", functions.libraries().len());
    out.add("used_memory_vm_functions", function_bytes);
    out.add_bytes("used_memory_lua", script_bytes);
    out.add_bytes("maxmemory", it.node.config.options.memory.bytes_max);
    out.add(
        "maxmemory_policy",
        it.node.config.values.get("maxmemory-policy"),
    );
    out.add("mem_fragmentation_ratio", format!("{ratio:.2}"));
    out.add("allocator_frag_bytes", account.unused_bytes());
    let defragmentation = &it.node.memory.defragmentation;
    out.add(
        "active_defrag_running",
        u8::from(defragmentation.pass.is_some()),
    );
    out.add("active_defrag_hits", defragmentation.moved);
    out.add("mem_allocator", allocator::NAME);
    out.add("lazyfree_pending_objects", it.net.stats().jobs_pending);
    out.add("marline_value_bytes_max", VALUE_BYTES_MAX);
    out.add("marline_memory_available", account.bytes_max());
    out.add("marline_memory_left", account.room().max(0));
}

fn stats(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let metrics = &it.node.metrics;
    let (stats, rates) = (&metrics.stats, &metrics.rates);
    let (reactor, base) = (it.net.stats(), &metrics.reactor_base);
    let changes = &it.node.engine.changes;
    let (pubsub, tracking) = (&it.node.listeners.pubsub, &it.node.listeners.tracking);
    let kib = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    let hits = changes.reads.saturating_sub(changes.misses);
    out.add("total_connections_received", stats.connections);
    out.add("total_commands_processed", stats.commands);
    out.add("instantaneous_ops_per_sec", rates.commands.per_second);
    out.add(
        "total_net_input_bytes",
        reactor.bytes_read - base.bytes_read,
    );
    out.add(
        "total_net_output_bytes",
        reactor.bytes_written - base.bytes_written,
    );
    out.add("instantaneous_input_kbps", kib(rates.bytes_read.per_second));
    out.add(
        "instantaneous_output_kbps",
        kib(rates.bytes_written.per_second),
    );
    out.add("rejected_connections", stats.rejected_connections);
    out.add("expired_keys", changes.expired);
    out.add("evicted_keys", it.node.engine.changes.evicted);
    out.add("evicted_clients", stats.evicted_clients);
    out.add("keyspace_hits", hits);
    out.add("keyspace_misses", changes.misses);
    out.add("pubsub_channels", pubsub.channels.len());
    out.add("pubsub_patterns", pubsub.patterns.len());
    out.add("pubsubshard_channels", pubsub.shard_channels.len());
    let [keys, items] = tracking.sizes();
    out.add("tracking_total_keys", keys);
    out.add("tracking_total_items", items);
    out.add("tracking_total_prefixes", tracking.prefixes.len());
    out.add("latest_fork_usec", 0);
    out.add("total_forks", 0);
    out.add("total_error_replies", stats.errors.values().sum::<u64>());
    out.add("total_reads_processed", reactor.reads - base.reads);
    out.add("total_writes_processed", reactor.writes - base.writes);
    for (reason, name) in [
        ("auth", "auth"),
        ("command", "cmd"),
        ("key", "key"),
        ("channel", "channel"),
    ] {
        let count = it.node.access.denials.get(reason);
        out.add(&format!("acl_access_denied_{name}"), count.unwrap_or(&0));
    }
    out.add("marline_forwarded_commands", stats.forwarded);
    out.add("marline_declined_commands", stats.declined);
    out.add("marline_loan_units", stats.loans.units);
    out.add("marline_loan_reruns", stats.loans.reruns);
    out.add("marline_loan_waits", stats.loans.waits);
    out.add("marline_recalled_commands", stats.loans.recalled);
    out.add("marline_loan_calls", stats.loans.calls);
    out.add("marline_loan_bytes", stats.loans.bytes);
    out.add("marline_loop_turns", reactor.turns - base.turns);
    out.add("marline_loop_turn_us_max", reactor.turn_ns_max / 1000);
    out.add("marline_loop_turn_us_last", reactor.turn_ns_last / 1000);
    out.add(
        "marline_clients_overflowed",
        reactor.overflowed - base.overflowed,
    );
    out.add(
        "marline_stale_events",
        reactor.stale_events - base.stale_events,
    );
}

fn replication(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let lost = it.node.metrics.stats.leader_acked_lost;
    let master = sentinel::reported_master(it.node);
    out.add("role", master.map_or("master", |_| "slave"));
    if let Some(master) = master {
        out.add("master_host", master.host());
        out.add("master_port", master.port());
        out.add("master_link_status", "up");
    }
    out.add("connected_slaves", 0);
    let peers = it.node.cluster.peers();
    let state = match peers.is_some_and(|peers| peers.transfers.is_failing_over()) {
        true => "failover-in-progress",
        false => "no-failover",
    };
    out.add("master_failover_state", state);
    let sessions = || {
        it.node
            .engine
            .keyspace
            .replicas()
            .map(|it| it.store().sessions())
    };
    out.add(
        "marline_sessions",
        sessions().map(Sessions::count).sum::<usize>(),
    );
    out.add(
        "marline_session_bytes",
        sessions().map(Sessions::memory_bytes).sum::<usize>(),
    );
    out.add(
        "marline_repeated_replies",
        it.node.metrics.stats.repeated_replies,
    );
    out.add("master_replid", &it.node.lifecycle.run_id);
    out.add("master_replid2", "0".repeat(40));
    out.add("master_repl_offset", it.node.engine.keyspace.log_index());
    if let Some(record) = Record::of(&it.node.catalog.current.settings) {
        out.add("marline_standby_phase", record.phase.name());
    }
    if let Some(id) = it.node.catalog.fenced_by() {
        out.add("marline_fenced_by_standby", id);
    }
    if let Some(lag_s) = it.node.standby_lag_s(it.net.now()) {
        out.add("marline_standby_lag_seconds", lag_s);
    }
    out.add("second_repl_offset", -1);
    out.add("repl_backlog_active", 0);
    out.add("marline_leader_acked_writes_lost", lost);
}

fn cpu(_: &Observer<'_, '_>, out: &mut InfoWriter) {
    let (user, system) = usage::cpu_seconds();
    out.add("used_cpu_sys", format!("{system:.6}"));
    out.add("used_cpu_user", format!("{user:.6}"));
    out.add("used_cpu_sys_children", "0.000000");
    out.add("used_cpu_user_children", "0.000000");
}

fn command_stats(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (name, stats) in it.node.metrics.stats.used() {
        let usec = stats.nanos / 1000;
        let per_call = stats.nanos as f64 / 1000.0 / stats.calls.max(1) as f64;
        let (calls, rejected, failed) = (stats.calls, stats.rejected, stats.failed);
        let text = format!(
            "calls={calls},usec={usec},usec_per_call={per_call:.2},rejected_calls={rejected},failed_calls={failed}"
        );
        out.add(&format!("cmdstat_{name}"), text);
    }
}

fn latency_stats(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let values = &it.node.config.values;
    let percentiles = values
        .get("latency-tracking-info-percentiles")
        .split_whitespace();
    let percentiles: Vec<f64> = percentiles.filter_map(|it| it.parse().ok()).collect();
    if values.get("latency-tracking") == "no" || percentiles.is_empty() {
        return;
    }
    let used = it.node.metrics.stats.used();
    for (name, stats) in used.filter(|(_, stats)| stats.calls > 0) {
        let field = |&p: &f64| format!("p{p}={:.3}", histogram::percentile_us(&stats.histogram, p));
        let name = format!("latency_percentiles_usec_{name}");
        out.add(
            &name,
            percentiles.iter().map(field).collect::<Vec<_>>().join(","),
        );
    }
}

fn error_stats(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (code, count) in &it.node.metrics.stats.errors {
        out.add(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn cluster(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    out.add("cluster_enabled", u8::from(it.node.is_clustered()));
    if let Some(peers) = it.node.cluster.peers() {
        let differences = peers.clock_differences().into_iter();
        let all: Vec<String> = differences
            .map(|(node, ms)| format!("{node}={ms}"))
            .collect();
        out.add("marline_clocks_ahead_ms", all.join(","));
        let health = &peers.membership.health;
        let outages = health.outages.iter();
        let unreachable = outages.filter(|(_, outage)| outage.is_reported);
        let unreachable: Vec<String> = unreachable.map(|(node, _)| node.to_string()).collect();
        out.add("marline_unreachable_nodes", unreachable.join(","));
        let shards = health.shards_without_majority;
        out.add("marline_shards_without_majority", shards);
        out.add(
            "marline_moves_pending",
            it.node
                .engine
                .owners()
                .layout()
                .map_or(0, |it| it.moves.len()),
        );
        let waiting = Some(&health.waiting).filter(|_| peers.map.is_none());
        out.add("marline_waiting", waiting.map_or("", String::as_str));
    }
}

fn keyspace(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (db, [keys, expires]) in it.node.engine.keyspace.databases() {
        out.add(
            &format!("db{db}"),
            format_args!("keys={keys},expires={expires},avg_ttl=0"),
        );
    }
}

/// The health of the cluster, and the state of each node.
fn nodes(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let (node, health) = (it.node, it.node.health(it.net.now()));
    out.add("marline_verdict", health.verdict);
    out.add("marline_findings", health.findings.len());
    for (number, finding) in (1..).zip(health.findings) {
        let (name, level) = (format!("marline_finding{number}"), finding.level as u8);
        out.add(
            &name,
            format_args!("level={level},kind={},node={}", finding.kind, finding.node),
        );
        out.add(&format!("{name}_text"), finding.text);
        out.add(&format!("{name}_fix"), finding.fix);
    }
    let Some((map, peers)) = node
        .cluster
        .peers()
        .and_then(|it| Some((it.map.as_ref()?, it)))
    else {
        let (address, own) = (node.lifecycle.listening, node.state());
        return out.add(
            "node0",
            format_args!("address={address},is_reachable=1,is_this_node=1,leads=1,{own}"),
        );
    };
    out.add("marline_cluster_shards", map.shards);
    let leaders = node.leaders();
    let zones = map.zones();
    for (&id, member) in &map.nodes {
        let is_own = id == peers.own.node;
        let is_reachable = is_own || peers.is_reachable(id);
        let state = node.state_of(id);
        let replicas = (0..map.shards)
            .filter(|&shard| map.voters(shard).iter().any(|it| it.node() == id))
            .count();
        let zone = zones[&id].replace(|c: char| c.is_control() || ",=".contains(c), "_");
        let comma = if state.is_empty() { "" } else { "," };
        let busy = if peers.busy.contains_key(&id) {
            ",is_busy=1"
        } else {
            ""
        };
        let leads = leaders.get(&id).unwrap_or(&0);
        out.add(
            &format!("node{id}"),
            format_args!(
                "address={},is_reachable={},is_this_node={},leads={leads}{comma}{state},replicas={replicas},zone={zone}{busy}",
                member.address,
                u8::from(is_reachable),
                u8::from(is_own)
            ),
        );
    }
}

/// What the balancer needs to find the leader of a key.
fn routes(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    if it.node.cluster.place().is_some() && !it.node.engine.is_loading() {
        for (name, value) in masters::routes(it.node) {
            out.add(name, value.join(","));
        }
    }
    if !it.node.engine.is_loading() {
        out.add(
            "marline_spare_clients",
            masters::spare_clients(&it.node.clients, &it.node.config),
        );
        out.add("marline_outdated_logins", it.node.access.outdated_logins);
        // The balancer of 0.14.0 reads this.
        out.add("marline_shared_connections", 1);
        out.add(
            "marline_exact_routes",
            u8::from(masters::are_routes_exact(&it.node.engine)),
        );
    }
}

/// Histograms of what clients wait for.
fn latency(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let engine = &it.node.engine;
    out.add("marline_request_latency", it.node.metrics.stats.latencies);
    out.add("marline_commit_latency", engine.batches.commits);
    out.add("marline_sync_latency", engine.log.stats.syncs);
}

/// For each reason: the requests that wait now, and the number and time of the waits that have ended.
fn waits(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let waits = &it.node.waiting.requests;
    for name in Reason::NAMES {
        let waiting = waits.iter().filter(|it| it.reason.name() == name).count();
        let total = waits.totals.get(name).copied().unwrap_or_default();
        let (count, usec) = (total.count, total.nanos / 1_000);
        let text = format_args!("waiting={waiting},count={count},usec={usec}");
        out.add(&format!("marline_wait_{name}"), text);
    }
    out.add("marline_tasks", it.node.waiting.tasks.unanswered.len());
}

/// The replicas on this node, with the replication lag of the followers of those that lead.
fn replicas(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let replicas = it.node.engine.keyspace.replicas();
    for shard in replicas.filter(|_| !it.node.engine.is_loading()) {
        let (state, index, store) = (shard.hard_state(), shard.last_index(), shard.store());
        let mut text = format!(
            "is_leader={},term={},index={index},commit={},applied={},keys={},memory={}",
            u8::from(shard.is_leader()),
            state.term,
            state.commit,
            shard.applied().index,
            store.len(),
            store.memory_bytes()
        );
        for follower in shard.followers() {
            let node = ReplicaId(follower.replica).node();
            let lag = index.saturating_sub(follower.matched);
            let _ = write!(text, ",lag_{node}={lag}");
        }
        out.add(&format!("shard_{}", shard_name(shard.number())), text);
    }
}

/// The execution times of each command, in the format of the section `Latency`.
fn histograms(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let used = it.node.metrics.stats.used();
    for (name, stats) in used.filter(|(_, stats)| stats.calls > 0) {
        let histogram = histogram::Histogram::new(stats.histogram, stats.nanos);
        out.add(&format!("histogram_{name}"), histogram);
    }
}

/// The latest changes in the cluster, oldest first.
fn events(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (number, event) in (1..).zip(&it.node.metrics.events.latest) {
        let (name, level) = (format!("event{number}"), event.level as u8);
        out.add(&name, format_args!("time={},level={level}", event.unix_s));
        out.add(&format!("{name}_text"), &event.text);
    }
}

/// The load of this node in each second of the last 15 minutes.
fn history(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    for sample in &it.node.metrics.history.samples {
        out.add(&sample.unix_s.to_string(), sample);
    }
}

/// The latest lines of the log.
fn log_lines(_: &Observer<'_, '_>, out: &mut InfoWriter) {
    for (number, line) in (1..).zip(log_lines::latest()) {
        out.add(&format!("line{number}"), line);
    }
}

/// Not shown by default, because it reads the metadata of files.
fn security(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let options = &it.node.config.options;
    let files = [
        &options.data,
        &options.password_file,
        &options.users,
        &options.cluster_secret_file,
        &options.encryption_keys,
    ];
    let tls = options.tls.as_ref();
    let exposed = files
        .into_iter()
        .flatten()
        .chain(tls.map(|tls| &tls.key))
        .filter(|path| require_private(path).is_err());
    let exposed: Vec<String> = exposed
        .map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()))
        .map(|path| path.display().to_string())
        .collect();
    out.add("marline_exposed_files", exposed.join(","));
    let (certificates, now_ms) = (&it.node.lifecycle.certificates, it.node.engine.unix_ms());
    if let Some((end_ms, renewal)) = certificates
        .first_end_ms()
        .zip(certificates.renewal(now_ms))
    {
        let days = expiry::days_left(end_ms, now_ms);
        out.add("marline_certificate_days_left", days);
        out.add("marline_certificate_level", renewal.level);
    }
}
