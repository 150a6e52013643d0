//! The metrics of a node for Prometheus: the fields of `INFO` in the format OpenMetrics 1.0.
//!
//! Everything comes from one reply to `INFO`, so a user gets either all metrics or an error, and no alert is silent for
//! lack of a permission. Names that the common exporter for Redis has (`redis_…`) are the same, so that its dashboards
//! work.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::compact::CollectMap;
use crate::config::DATABASES;
use crate::node::stats::finding::KINDS;
use crate::node::stats::overview::text_in;
use crate::wire::decode::Value;
use crate::wire::http::{Response, problem};

use super::json;

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

use MetricType::{Counter, Gauge};

/// A field of INFO: its name, that of the metric (a counter gets the suffix `_total`), its type, the factor to the base
/// unit, and its description.
type Field = (&'static str, &'static str, MetricType, f64, &'static str);

#[rustfmt::skip]
const FIELDS: [Field; 79] = [
    ("uptime_in_seconds", "redis_uptime_in_seconds", Gauge, 1.0, "Seconds since the start."),
    ("connected_clients", "redis_connected_clients", Gauge, 1.0, "Open connections."),
    ("maxclients", "redis_config_maxclients", Gauge, 1.0, "Limit of open connections."),
    ("blocked_clients", "redis_blocked_clients", Gauge, 1.0, "Clients that wait for a reply."),
    ("total_connections_received", "redis_connections_received", Counter, 1.0, "Accepted connections."),
    ("rejected_connections", "redis_rejected_connections", Counter, 1.0, "Rejected connections."),
    ("used_memory", "redis_memory_used_bytes", Gauge, 1.0, "Memory of keys and values."),
    ("used_memory_rss", "redis_memory_used_rss_bytes", Gauge, 1.0, "Memory of the process."),
    ("maxmemory", "redis_memory_max_bytes", Gauge, 1.0, "Limit of the memory; 0: none."),
    ("mem_fragmentation_ratio", "redis_memory_fragmentation_ratio", Gauge, 1.0, "Memory of the process in relation to that of the keys."),
    ("mem_clients_normal", "marline_client_memory_bytes", Gauge, 1.0, "Memory of all clients."),
    ("total_commands_processed", "redis_commands_processed", Counter, 1.0, "Commands that ran."),
    ("total_net_input_bytes", "redis_net_input_bytes", Counter, 1.0, "Received bytes."),
    ("total_net_output_bytes", "redis_net_output_bytes", Counter, 1.0, "Sent bytes."),
    ("keyspace_hits", "redis_keyspace_hits", Counter, 1.0, "Reads of keys that exist."),
    ("keyspace_misses", "redis_keyspace_misses", Counter, 1.0, "Reads of keys that do not exist."),
    ("expired_keys", "redis_expired_keys", Counter, 1.0, "Keys that have expired."),
    ("evicted_keys", "redis_evicted_keys", Counter, 1.0, "Keys that were removed for lack of memory."),
    ("connected_slaves", "redis_connected_slaves", Gauge, 1.0, "Always 0: see marline_replica_lag_entries."),
    ("loading", "redis_loading_dump_file", Gauge, 1.0, "Whether data are being loaded."),
    ("rdb_last_save_time", "redis_rdb_last_save_timestamp_seconds", Gauge, 1.0, "When the last snapshot was complete."),
    ("rdb_changes_since_last_save", "redis_rdb_changes_since_last_save", Gauge, 1.0, "Writes after it."),
    ("used_cpu_user", "redis_cpu_user_seconds", Counter, 1.0, "Processor time of the process."),
    ("used_cpu_sys", "redis_cpu_sys_seconds", Counter, 1.0, "Processor time of the kernel for it."),
    ("marline_loop_turns", "marline_loop_turns", Counter, 1.0, "Iterations of the event loop."),
    ("marline_loop_turn_us_max", "marline_loop_turn_max_seconds", Gauge, 1e-6, "The longest of them."),
    ("marline_log_records", "marline_log_records", Counter, 1.0, "Records written to the log, each with many commands."),
    ("marline_log_bytes", "marline_log_written_bytes", Counter, 1.0, "Bytes written to the log."),
    ("marline_log_queued_bytes", "marline_log_queued_bytes", Gauge, 1.0, "Bytes that wait for the disk."),
    ("marline_log_write_us_last", "marline_log_write_seconds", Gauge, 1e-6, "Time of the last write with its sync."),
    ("marline_log_write_us_max", "marline_log_write_max_seconds", Gauge, 1e-6, "The longest of them."),
    ("marline_log_segments", "marline_log_segments", Gauge, 1.0, "Files of the log."),
    ("marline_disk_full", "marline_disk_full", Gauge, 1.0, "Whether writes are rejected for lack of space."),
    ("marline_disk_free_bytes", "marline_disk_free_bytes", Gauge, 1.0, "Free space of the disk with the data."),
    ("marline_history_bytes", "marline_history_bytes", Gauge, 1.0, "Disk space that keep-history takes."),
    ("marline_history_shortfall_seconds", "marline_history_shortfall_seconds", Gauge, 1.0, "Part of keep-history that was removed early, for lack of disk space."),
    ("marline_backup_age_seconds", "marline_backup_age_seconds", Gauge, 1.0, "Age of the latest backup that marline backup has stored."),
    ("marline_standby_lag_seconds", "marline_standby_lag_seconds", Gauge, 1.0, "Lag of the standby site, on both of its clusters."),
    ("marline_declined_commands", "marline_declined_commands", Counter, 1.0, "Commands on a shared connection that the balancer had to send again on their client's own one."),
    ("marline_forwarded_commands", "marline_forwarded_commands", Counter, 1.0, "Commands that another node executed, because it leads the shard."),
    ("marline_pending_commands", "marline_pending_commands", Gauge, 1.0, "Commands that wait for the log."),
    ("marline_snapshot_last_bytes", "marline_snapshot_bytes", Gauge, 1.0, "Length of the last snapshot."),
    ("marline_snapshot_last_keys", "marline_snapshot_keys", Gauge, 1.0, "Its keys."),
    ("marline_snapshot_last_ms", "marline_snapshot_seconds", Gauge, 1e-3, "Time that it took."),
    ("marline_snapshot_queue", "marline_snapshot_queue", Gauge, 1.0, "Shards that wait for a snapshot."),
    ("marline_shards_without_majority", "marline_shards_without_majority", Gauge, 1.0, "Shards that cannot accept writes."),
    ("marline_moves_pending", "marline_moves_pending", Gauge, 1.0, "Moves of keys between shards that are running or queued."),
    ("marline_leader_acked_writes_lost", "marline_leader_acked_writes_lost", Counter, 1.0, "Writes that only their leader had acknowledged (CLIENT ACK LEADER) and that may be lost."),
    ("marline_certificate_days_left", "marline_certificate_days_left", Gauge, 1.0, "Days until the certificate or its authority expires."),
    ("marline_certificate_level", "marline_certificate_level", Gauge, 1.0, "Urgency of its renewal: 0 none, 1 a warning, 2 a danger."),
    ("marline_ready", "marline_ready", Gauge, 1.0, "Whether the node is ready for requests, as /readyz reports it."),
    ("marline_memory_left", "marline_memory_left_bytes", Gauge, 1.0, "Memory of the process that data can still take."),
    ("marline_tiering_size", "marline_tiering_size_bytes", Gauge, 1.0, "Limit of the values that are on disk only; 0: no further value leaves the memory."),
    ("marline_cold_keys", "marline_cold_keys", Gauge, 1.0, "Keys whose values are on disk only."),
    ("marline_cold_chunks", "marline_cold_chunks", Gauge, 1.0, "Chunks of lists and streams that are on disk only."),
    ("marline_cold_bytes", "marline_cold_bytes", Gauge, 1.0, "Length of the values and chunks that are on disk only."),
    ("marline_resident_bytes", "marline_resident_bytes", Gauge, 1.0, "Memory of the keys that tiering cannot free, estimated."),
    ("marline_value_file_bytes", "marline_value_file_bytes", Gauge, 1.0, "Length of all values in value files, also of deleted ones."),
    ("marline_cold_cache_bytes", "marline_cold_cache_bytes", Gauge, 1.0, "Memory of the cold values that were read last."),
    ("marline_spilled_values", "marline_spilled_values", Counter, 1.0, "Values that have left the memory."),
    ("marline_loaded_values", "marline_loaded_values", Counter, 1.0, "Cold values that have returned to the memory."),
    ("marline_cold_reads", "marline_cold_reads", Counter, 1.0, "Reads of cold values from the disk."),
    ("marline_cold_blocking_reads", "marline_cold_blocking_reads", Counter, 1.0, "Reads of cold values for which all clients have waited."),
    ("marline_clients_overflowed", "marline_clients_overflowed", Counter, 1.0, "Clients that were closed because they did not read."),
    ("search_number_of_indexes", "marline_search_indexes", Gauge, 1.0, "Indexes of all databases."),
    ("search_total_num_docs_in_indexes", "marline_search_documents", Gauge, 1.0, "Indexed documents of the replicas on this node."),
    ("search_errors_indexing_failures", "marline_search_invalid_keys", Gauge, 1.0, "Keys that an invalid value keeps out of an index."),
    ("marline_search_backlog", "marline_search_backlog", Gauge, 1.0, "Changed keys that wait to be indexed."),
    ("marline_search_scans", "marline_search_scans", Gauge, 1.0, "Indexes that are being built, counted for each shard."),
    ("marline_search_scanned_percent", "marline_search_scanned_ratio", Gauge, 0.01, "Progress of the slowest build; complete if there is none."),
    ("marline_search_behind_leader", "marline_search_behind_leader", Gauge, 1.0, "Whether the node builds an index that its leader has."),
    ("marline_search_vectors", "marline_search_vectors", Gauge, 1.0, "Indexed vectors of the replicas on this node."),
    ("marline_search_vectors_waiting", "marline_search_vectors_waiting", Gauge, 1.0, "Vectors that queries scan until their graph has them."),
    ("marline_search_graph_bytes", "marline_search_graph_bytes", Gauge, 1.0, "Memory of vector graphs."),
    ("marline_search_graphs_unsaved", "marline_search_graphs_unsaved", Gauge, 1.0, "Indexes whose graph file is missing or outdated, counted for each shard."),
    ("search_total_queries_processed", "marline_search_queries", Counter, 1.0, "Queries of indexes."),
    ("marline_search_timeouts", "marline_search_timeouts", Counter, 1.0, "Queries that have timed out."),
    ("marline_search_reruns", "marline_search_reruns", Counter, 1.0, "Queries across shards that ran again because of a transaction or a move."),
    ("search_global_total_user", "marline_search_cursors", Gauge, 1.0, "Open cursors of aggregations."),
];

/// The upper bounds of the buckets for the execution of commands, in microseconds: every second one of these powers of
/// two, from 1 µs to 4 s.
const COMMAND_POWERS: std::ops::RangeInclusive<u32> = 0..=22;

/// The histograms of INFO: the field, the metric and its description.
#[rustfmt::skip]
const LATENCIES: [(&str, &str, &str); 3] = [
    ("marline_request_latency", "marline_request_seconds", "Time from the arrival of a request to its reply, with disk and replication."),
    ("marline_commit_latency", "marline_commit_seconds", "Time from the proposal of a batch of writes to its commit."),
    ("marline_sync_latency", "marline_sync_seconds", "Time of a sync of the log."),
];
/// The upper bounds of their buckets are these powers of two, in microseconds: from 16 µs to 17 s.
const LATENCY_POWERS: std::ops::RangeInclusive<u32> = 4..=24;

type Labels = Vec<(&'static str, String)>;

/// A value, or the calls by duration.
#[derive(Debug)]
enum Sample {
    Number(f64),
    /// Seconds of all calls, and how many took up to so many seconds each.
    Histogram(f64, Vec<(f64, u64)>),
}

#[derive(Debug)]
struct Family {
    help: &'static str,
    metric_type: MetricType,
    samples: Vec<(Labels, Sample)>,
}

/// All metrics by name.
#[derive(Debug, Default)]
struct Metrics(BTreeMap<&'static str, Family>);

impl Metrics {
    fn add(
        &mut self,
        (name, metric_type, help): (&'static str, MetricType, &'static str),
        labels: Labels,
        sample: Sample,
    ) {
        let family = self.0.entry(name).or_insert(Family {
            help,
            metric_type,
            samples: Vec::new(),
        });
        family.samples.push((labels, sample));
    }

    /// Adds the fields of INFO.
    fn add_info(&mut self, fields: &BTreeMap<&str, &str>) {
        for (field, name, metric_type, factor, help) in FIELDS {
            let value = fields.get(field).and_then(|text| text.parse::<f64>().ok());
            if let Some(value) = value {
                let sample = Sample::Number(value * factor);
                self.add((name, metric_type, help), Labels::new(), sample);
            }
        }
        let up = "Always 1: the node answers.";
        self.add(("redis_up", Gauge, up), Labels::new(), Sample::Number(1.0));
        let unreachable = fields.get("marline_unreachable_nodes");
        if let Some(nodes) = unreachable {
            let count = nodes.split(',').filter(|node| !node.is_empty()).count();
            let help = "Members of the cluster that this node cannot reach.";
            let sample = Sample::Number(count as f64);
            self.add(
                ("marline_unreachable_nodes", Gauge, help),
                Labels::new(),
                sample,
            );
        }
        self.add_databases(fields);
        self.add_latencies(fields);
        self.add_health(fields);
        self.add_waits(fields);
        self.add_commands(fields);
        self.add_members(fields);
        self.add_replicas(fields);
    }

    /// Adds the address of each member, by which alerts and dashboards name it.
    fn add_members(&mut self, fields: &BTreeMap<&str, &str>) {
        for (node, text) in with_prefix(fields, "node") {
            let address = text_in(text, "address").unwrap_or_default();
            let labels = vec![("node", node.to_owned()), ("address", address.to_owned())];
            let help = "Always 1: the address of a member of the cluster.";
            self.add(("marline_member", Gauge, help), labels, Sample::Number(1.0));
        }
    }

    /// Adds the level of the worst finding of each kind.
    fn add_health(&mut self, fields: &BTreeMap<&str, &str>) {
        let findings: Vec<_> = (1..)
            .map_while(|at| fields.get(&*format!("marline_finding{at}")))
            .collect();
        let help = "The worst finding of a kind in the cluster: 0 none, 1 a warning, 2 a danger.";
        for kind in KINDS {
            let worst = findings.iter().find(|it| text_in(it, "kind") == Some(kind));
            let sample = Sample::Number(worst.map_or(0.0, |it| part(it, "level")));
            self.add(
                ("marline_health", Gauge, help),
                vec![("kind", kind.to_owned())],
                sample,
            );
        }
    }

    /// Adds the waits by their reason.
    fn add_waits(&mut self, fields: &BTreeMap<&str, &str>) {
        #[rustfmt::skip]
        const PARTS: [Field; 3] = [
            ("waiting", "marline_waiting_requests", Gauge, 1.0, "Requests that wait for this reason."),
            ("count", "marline_waits", Counter, 1.0, "Waits for this reason that have ended."),
            ("usec", "marline_wait_seconds", Counter, 1e-6, "Their time."),
        ];
        for (reason, text) in with_prefix(fields, "marline_wait_") {
            for (key, name, metric_type, factor, help) in PARTS {
                let labels = vec![("reason", reason.to_owned())];
                let sample = Sample::Number(part(text, key) * factor);
                self.add((name, metric_type, help), labels, sample);
            }
        }
    }

    fn add_latencies(&mut self, fields: &BTreeMap<&str, &str>) {
        for (field, name, help) in LATENCIES {
            let Some(text) = fields.get(field) else {
                continue;
            };
            let sample = histogram(text, LATENCY_POWERS);
            self.add((name, MetricType::Histogram, help), Labels::new(), sample);
        }
    }

    /// Adds the number of keys in each database. Database 0 is always among them.
    fn add_databases(&mut self, fields: &BTreeMap<&str, &str>) {
        const SIZES: [(&str, &str, &str); 2] = [
            ("redis_db_keys", "keys", "Keys."),
            (
                "redis_db_keys_expiring",
                "expires",
                "Keys that will expire.",
            ),
        ];
        for db in 0..DATABASES {
            let db = format!("db{db}");
            let sizes = fields.get(&db[..]).copied();
            let sizes = sizes.or((db == "db0").then_some("keys=0,expires=0"));
            for (name, key, help) in sizes.map_or(&[][..], |_| &SIZES) {
                let sample = Sample::Number(part(sizes.unwrap_or_default(), key));
                self.add((name, Gauge, help), vec![("db", db.clone())], sample);
            }
        }
    }

    /// Adds the counters and durations of each command.
    fn add_commands(&mut self, fields: &BTreeMap<&str, &str>) {
        const COUNTERS: [(&str, &str, f64, &str); 4] = [
            ("redis_commands", "calls", 1.0, "Calls of a command."),
            (
                "redis_commands_duration_seconds",
                "usec",
                1e-6,
                "Their duration.",
            ),
            (
                "redis_commands_rejected_calls",
                "rejected_calls",
                1.0,
                "Calls that were rejected.",
            ),
            (
                "redis_commands_failed_calls",
                "failed_calls",
                1.0,
                "Calls that returned an error.",
            ),
        ];
        for (command, text) in with_prefix(fields, "cmdstat_") {
            for (name, key, factor, help) in COUNTERS {
                let labels = vec![("cmd", command.to_owned())];
                let sample = Sample::Number(part(text, key) * factor);
                self.add((name, Counter, help), labels, sample);
            }
        }
        for (command, text) in with_prefix(fields, "histogram_") {
            let sample = histogram(text, COMMAND_POWERS.step_by(2));
            let help = "Time that the node has executed a command, without waiting.";
            let labels = vec![("cmd", command.to_owned())];
            self.add(
                ("marline_command_seconds", MetricType::Histogram, help),
                labels,
                sample,
            );
        }
    }

    /// Adds the state of each replica on this node.
    fn add_replicas(&mut self, fields: &BTreeMap<&str, &str>) {
        #[rustfmt::skip]
        const GAUGES: [(&str, &str, &str); 7] = [
            ("marline_replica_is_leader", "is_leader", "Whether this node leads the shard."),
            ("marline_replica_term", "term", "Raft term: the number of elections."),
            ("marline_replica_log_index", "index", "Last entry in the log."),
            ("marline_replica_commit_index", "commit", "Last committed entry."),
            ("marline_replica_applied_index", "applied", "Last applied entry."),
            ("marline_replica_keys", "keys", "Keys of the replica in all databases."),
            ("marline_replica_memory_bytes", "memory", "Memory of the keys and values of the replica."),
        ];
        for (shard, text) in with_prefix(fields, "shard_") {
            let labels = || vec![("shard", shard.to_owned())];
            for (name, key, help) in GAUGES {
                let sample = Sample::Number(part(text, key));
                self.add((name, Gauge, help), labels(), sample);
            }
            for (node, lag) in parts_with_prefix(text, "lag_") {
                let labels = [("node", node.to_owned())].into_iter().chain(labels());
                let help = "Entries that a follower does not have yet.";
                let metric = ("marline_replica_lag_entries", Gauge, help);
                let sample = Sample::Number(lag.parse().unwrap_or_default());
                self.add(metric, labels.collect(), sample);
            }
        }
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, family) in &self.0 {
            let (help, metric_type) = (family.help.trim_end_matches('.'), family.metric_type);
            let mut encoder = encoder.encode_descriptor(name, help, None, metric_type)?;
            for (labels, sample) in &family.samples {
                match labels.is_empty() {
                    true => write(&mut encoder, metric_type, sample)?,
                    false => write(&mut encoder.encode_family(labels)?, metric_type, sample)?,
                }
            }
        }
        Ok(())
    }
}

fn write(encoder: &mut MetricEncoder<'_>, metric_type: MetricType, sample: &Sample) -> fmt::Result {
    match sample {
        Sample::Number(value) if matches!(metric_type, Counter) => {
            encoder.encode_counter::<NoLabelSet, _, f64>(value, None)
        }
        Sample::Number(value) => encoder.encode_gauge(value),
        Sample::Histogram(sum, buckets) => {
            let count = buckets.iter().map(|(_, count)| count).sum();
            encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
        }
    }
}

/// The fields whose names begin with `prefix`, without it.
fn with_prefix<'t>(
    fields: &BTreeMap<&'t str, &'t str>,
    prefix: &str,
) -> impl Iterator<Item = (&'t str, &'t str)> {
    (fields.iter()).filter_map(move |(&name, &text)| Some((name.strip_prefix(prefix)?, text)))
}

/// The pairs of a list `key=value,…` whose keys begin with `prefix`, without it.
fn parts_with_prefix<'t>(list: &'t str, prefix: &str) -> impl Iterator<Item = (&'t str, &'t str)> {
    (list.split(',')).filter_map(move |part| part.strip_prefix(prefix)?.split_once('='))
}

/// The value of a key in a list `key=value,…` as a number; 0 if it is missing.
fn part(list: &str, key: &str) -> f64 {
    let value = text_in(list, key).and_then(|value| value.parse().ok());
    value.unwrap_or_default()
}

/// A histogram of INFO, in buckets whose upper bounds are these powers of two in microseconds.
fn histogram(text: &str, powers: impl Iterator<Item = u32>) -> Sample {
    let bounds = powers.map(|power| f64::from(1_u32 << power));
    let bounds = bounds.chain([f64::INFINITY]);
    let mut buckets: Vec<(f64, u64)> = bounds.map(|us| (us / 1e6, 0)).collect();
    for (bound, count) in parts_with_prefix(text, "below_") {
        let bound = bound.parse().unwrap_or(f64::INFINITY) / 1e6;
        let at = buckets.partition_point(|(limit, _)| *limit < bound);
        buckets[at].1 += count.parse().unwrap_or(0);
    }
    Sample::Histogram(part(text, "usec") * 1e-6, buckets)
}

/// The response for the reply to INFO.
pub fn response(replies: &[Value]) -> Response {
    let Some(info) = replies.first().and_then(Value::text) else {
        return json::failed(replies);
    };
    let fields = info
        .lines()
        .filter_map(|line| line.split_once(':'))
        .collect_map();
    let mut metrics = Metrics::default();
    metrics.add_info(&fields);
    let mut registry = Registry::default();
    registry.register_collector(Box::new(metrics));
    let mut body = String::new();
    match encode(&mut body, &registry) {
        Ok(()) => Response::new(200, CONTENT_TYPE, body),
        Err(_) => problem(500, "the metrics cannot be encoded"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Value {
        Value::Bulk(text.into())
    }

    #[test]
    fn replies_become_metrics() {
        let info = "# Server\r\nuptime_in_seconds:5\r\nmarline_loop_turn_us_max:1500\r\nkeyspace_hits:7\r\n\
            cmdstat_get:calls=3,usec=1000,usec_per_call=1.00,rejected_calls=1,failed_calls=0\r\n\
            db0:keys=9,expires=2,avg_ttl=0\r\n\
            histogram_get:count=3,usec=1000,below_1=1,below_512=2\r\nnode3:address=db3:8001,leads=0\r\n\
            shard_1:is_leader=1,term=4,index=12,commit=11,applied=10,keys=9,memory=64,lag_2=1,lag_3=5\r\n";
        let response = response(&[bulk(info)]);
        let text = String::from_utf8(response.body).expect("UTF-8");
        for line in [
            "redis_uptime_in_seconds 5.0",
            "# TYPE redis_keyspace_hits counter",
            "redis_keyspace_hits_total 7.0",
            "marline_loop_turn_max_seconds 0.0015",
            "redis_db_keys_expiring{db=\"db0\"} 2.0",
            "redis_commands_total{cmd=\"get\"} 3.0",
            "marline_command_seconds_bucket{le=\"0.000001\",cmd=\"get\"} 1",
            "marline_command_seconds_bucket{le=\"0.001024\",cmd=\"get\"} 3",
            "marline_command_seconds_bucket{le=\"+Inf\",cmd=\"get\"} 3",
            "marline_command_seconds_count{cmd=\"get\"} 3",
            "marline_replica_is_leader{shard=\"1\"} 1.0",
            "marline_replica_lag_entries{node=\"3\",shard=\"1\"} 5.0",
            "marline_replica_keys{shard=\"1\"} 9.0",
            "marline_member{node=\"3\",address=\"db3:8001\"} 1.0",
            "# EOF",
        ] {
            assert!(
                text.lines().any(|it| it == line),
                "{line} is missing in:\n{text}"
            );
        }
    }

    #[test]
    fn a_user_without_info_gets_no_metrics() {
        assert_eq!(response(&[bulk("maxclients:5\r\n")]).status, 200);
        assert_eq!(response(&[Value::Error(b"NOPERM no".to_vec())]).status, 403);
    }
}
