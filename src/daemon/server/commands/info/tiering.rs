//! The section of INFO about the values that are on disk only.

use super::writer::InfoWriter;
use crate::node::context::Observer;

pub(super) fn tiering(it: &Observer<'_, '_>, out: &mut InfoWriter) {
    let (node, engine) = (it.node, &it.node.engine);
    let (cold, report) = (engine.keyspace.cold(), engine.tiering_report());
    out.add("marline_tiering_size", node.config.cold_bytes_max());
    out.add("marline_cold_keys", cold.keys);
    out.add("marline_cold_chunks", cold.chunks);
    out.add("marline_cold_bytes", cold.bytes);
    let (dataset, spillable) = (
        engine.keyspace.dataset_bytes(),
        node.engine.spillable_bytes(),
    );
    out.add("marline_spillable_bytes", spillable);
    out.add("marline_resident_bytes", dataset.saturating_sub(spillable));
    out.add("marline_value_files", report.files);
    out.add("marline_value_file_bytes", report.file_bytes);
    out.add("marline_cold_cache_bytes", report.cached_bytes);
    let counts = report.counts;
    out.add("marline_spilled_values", counts.spilled);
    out.add("marline_loaded_values", counts.loaded);
    out.add(
        "marline_cold_reads",
        engine.cold_reads.count + counts.blocking_reads,
    );
    out.add("marline_cold_blocking_reads", counts.blocking_reads);
}
