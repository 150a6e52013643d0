//! The section of INFO about loading, the log, snapshots and the disk.

use std::sync::atomic::Ordering;

use super::writer::InfoWriter;
use crate::machine::usage;
use crate::node::context::Observer;

pub(super) fn persistence(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let (node, engine) = (it.node, &it.node.engine);
    let (snapshots, log) = (&engine.snapshots, &engine.log);
    let last = snapshots.last;
    let status = |failed: bool| if failed { "err" } else { "ok" };
    out.add("loading", u8::from(engine.is_loading()));
    if let Some(progress) = engine.loading_progress() {
        let (total, read) = (&progress.bytes_total, &progress.bytes_read);
        let keys = progress.keys.load(Ordering::Relaxed);
        out.add("loading_total_bytes", total.load(Ordering::Relaxed));
        out.add("loading_loaded_bytes", read.load(Ordering::Relaxed));
        out.add("loading_loaded_perc", progress.percent());
        out.add("marline_loading_keys", keys);
    }
    out.add("async_loading", 0);
    out.add("rdb_changes_since_last_save", engine.unsaved_writes());
    out.add("rdb_bgsave_in_progress", u8::from(snapshots.is_busy()));
    out.add("rdb_last_save_time", node.last_save_ms() / 1000);
    out.add("rdb_last_bgsave_status", status(last.failed));
    out.add("aof_enabled", u8::from(!log.is_none()));
    out.add("aof_rewrite_in_progress", 0);
    out.add("aof_last_bgrewrite_status", "ok");
    out.add("aof_last_write_status", status(log.is_full()));
    out.add("marline_sync", node.config.values.get("sync"));
    out.add("marline_snapshot_queue", snapshots.queued());
    out.add("marline_snapshot_last_bytes", last.bytes);
    out.add("marline_snapshot_last_keys", last.keys);
    out.add("marline_snapshot_last_ms", last.took_ms);
    out.add("marline_log_segments", log.segments.count());
    out.add("marline_backlog_bytes", engine.backlog_bytes());
    let feeds = node.cluster.peers().map(|it| &it.feeds);
    out.add(
        "marline_backlog_sent_bytes",
        feeds.map_or(0, |it| it.sent_bytes),
    );
    out.add("marline_log_records", log.stats.records);
    out.add("marline_log_bytes", log.stats.bytes);
    out.add("marline_log_queued_bytes", log.queued_bytes());
    out.add("marline_log_write_us_last", log.stats.last_ns / 1000);
    out.add("marline_log_write_us_max", log.stats.max_ns / 1000);
    out.add("marline_disk_full", u8::from(node.is_disk_full()));
    let free = node.config.options.data.as_deref();
    if let Some(free) = free.and_then(usage::free_bytes) {
        out.add("marline_disk_free_bytes", free);
    }
    out.add("marline_history_bytes", engine.history.bytes);
    out.add(
        "marline_history_shortfall_seconds",
        engine.history.shortfall_s,
    );
    if let Some(age_s) = node.backup_age_s() {
        out.add("marline_backup_age_seconds", age_s);
    }
    for (name, option) in [
        ("marline_backup_max_age_seconds", "backup-max-age"),
        ("marline_keep_history_seconds", "keep-history"),
    ] {
        out.add(name, node.config.values.number(option));
    }
    out.add("marline_pending_commands", engine.batches.len());
}
