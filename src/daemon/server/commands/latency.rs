//! LATENCY: latency spikes by event, and durations by command.

use crate::command::glob::Glob;
use crate::command::table;
use crate::engine::histogram::BUCKETS;
use crate::node::context::{Context, Flow, Observer};
use crate::node::stats::latency::{Spike, Spikes};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// Lines of LATENCY GRAPH.
const GRAPH_LINES: u64 = 8;

/// LATENCY LATEST.
pub fn latest(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let events = &it.node.metrics.latency;
    reply.array(events.len());
    for (event, spikes) in events {
        let last = spikes.latest.back().copied().unwrap_or_default();
        reply.array(4);
        reply.bulk(event.as_bytes());
        reply.int(last.at_seconds.cast_signed());
        reply.int(last.ms.cast_signed());
        reply.int(spikes.max_ms.cast_signed());
    }
}

fn spikes<'a>(it: &Observer<'a, '_>, args: Args<'_>) -> Option<&'a Spikes> {
    let event = std::str::from_utf8(args.at(2)).ok()?;
    it.node.metrics.latency.get(event)
}

/// LATENCY HISTORY event.
pub fn history(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let spikes = spikes(it, args).map_or_else(Vec::new, |spikes| spikes.latest.iter().collect());
    reply.array(spikes.len());
    for Spike { at_seconds, ms } in spikes {
        reply.array(2);
        reply.int(at_seconds.cast_signed());
        reply.int(ms.cast_signed());
    }
}

/// LATENCY RESET [event ...].
pub fn reset(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let events = args.skip(2);
    let known = &mut ctx.node.metrics.latency;
    let before = known.len();
    known.retain(|event, _| {
        !events.is_empty() && !events.iter().any(|name| name == event.as_bytes())
    });
    ctx.reply.count(before - known.len());
    Flow::Continue
}

/// LATENCY GRAPH event.
pub fn graph(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let name = String::from_utf8_lossy(args.at(2));
    let latest = spikes(it, args).map(|spikes| &spikes.latest);
    let max_ms = latest.and_then(|latest| latest.iter().map(|spike| spike.ms).max());
    let (Some(latest), Some(max_ms @ 1..)) = (latest, max_ms) else {
        return reply.error(&format!("ERR No samples available for event '{name}'"));
    };
    let count = latest.len();
    let mut text = format!("{name} - high {max_ms} ms, {count} spikes, oldest first\n");
    for height in (1..=GRAPH_LINES).rev() {
        let reaches = |spike: &Spike| spike.ms * GRAPH_LINES >= height * max_ms;
        let marks = latest
            .iter()
            .map(|spike| if reaches(spike) { '#' } else { ' ' });
        let line: String = marks.collect();
        text.push_str(line.trim_end());
        text.push('\n');
    }
    reply.verbatim(&text);
}

/// LATENCY DOCTOR.
pub fn doctor(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let events = &it.node.metrics.latency;
    if it.node.config.options.latency_threshold_ms.is_none() {
        return reply.verbatim(
            "Latency is not being recorded. CONFIG SET latency-monitor-threshold <milliseconds> turns it on.\n",
        );
    }
    if events.is_empty() {
        return reply.verbatim("No spike has been recorded.\n");
    }
    let mut text = String::new();
    for (event, Spikes { latest, max_ms }) in events {
        let count = latest.len();
        let sum: u64 = latest.iter().map(|spike| spike.ms).sum();
        let mean = sum / (count as u64).max(1);
        text.push_str(&format!(
            "{event}: {count} spikes, mean {mean} ms, worst {max_ms} ms.\n"
        ));
    }
    text.push_str("SLOWLOG GET shows which commands took long.\n");
    reply.verbatim(&text);
}

/// LATENCY HISTOGRAM [command ...]: calls that took less than 1, 2, 4 … microseconds, cumulated.
pub fn histogram(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let patterns = args.skip(2);
    let matches = |pattern: &[u8], name: &str| {
        let named = table::find(pattern).map(|spec| spec.name);
        let is_part_of = |container| {
            name.strip_prefix(container)
                .is_some_and(|it| it.starts_with('|'))
        };
        let is_pattern = pattern.contains(&b'*');
        named.is_some_and(|named| named == name || is_part_of(named))
            || is_pattern && Glob::ignoring_case(pattern).matches(name.as_bytes())
    };
    let is_wanted =
        |name: &str| patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, name));
    let used = it.node.metrics.stats.used();
    let used = used.filter(|(name, stats)| stats.calls > 0 && is_wanted(name));
    let used: Vec<_> = used.collect();
    reply.map(used.len());
    for (name, stats) in used {
        reply.bulk(name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.int(stats.calls.cast_signed());
        reply.bulk(b"histogram_usec");
        let filled = (0..BUCKETS).filter(|&bucket| stats.histogram[bucket] > 0);
        reply.map(filled.clone().count());
        let mut cumulated = 0;
        for bucket in filled {
            cumulated += stats.histogram[bucket];
            reply.int(1 << bucket);
            reply.int(cumulated.cast_signed());
        }
    }
}
