//! The reports on streams: XPENDING and XINFO.

use super::stream::{self, NO_KEY, NODE_ENTRIES, Stream, put_id, read_visited};
use super::stream_group_ops::{no_group, no_group_of_key};
use super::stream_groups::{Group, Pending};
use crate::command::stream_id::{PendingDetail, StreamId};
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

const FIRST: StreamId = StreamId { ms: 0, number: 0 };

fn put_count(name: &str, count: usize, reply: &mut Reply<'_>) {
    reply.bulk(name.as_bytes());
    reply.count(count);
}

/// Writes a field with a time in milliseconds, or -1.
fn put_time(name: &str, ms: Option<u64>, reply: &mut Reply<'_>) {
    reply.bulk(name.as_bytes());
    reply.int(ms.map_or(-1, u64::cast_signed));
}

/// Begins a map with its field `name`.
fn begin_named(name: &[u8], fields: usize, reply: &mut Reply<'_>) {
    reply.map(fields);
    reply.bulk(b"name");
    reply.bulk(name);
}

/// XPENDING.
pub(super) fn pending(
    visit: &mut Visit<'_, '_>,
    group: &[u8],
    detail: Option<PendingDetail<'_>>,
    reply: &mut Reply<'_>,
) {
    let (key, now_ms) = (visit.key(), visit.at_ms);
    let Some(stream) = read_visited(visit).filter(|stream| stream.group(group).is_some()) else {
        return reply.error_bytes(&no_group(key, group));
    };
    let Some(detail) = detail else {
        return summary(stream, group, reply);
    };
    let all: &mut dyn Iterator<Item = Pending<'_>> = match detail.consumer {
        Some(consumer) => &mut stream.pending_of(group, consumer, detail.first),
        None => &mut stream.pending(group, detail.first),
    };
    let all = all.take_while(|pending| pending.id <= detail.last);
    let idle = all.filter(|pending| pending.is_idle(detail.min_idle_ms, now_ms));
    let found: Vec<Pending<'_>> = idle.take(detail.count).collect();
    reply.array(found.len());
    for pending in found {
        reply.array(4);
        put_id(pending.id, reply);
        reply.bulk(pending.consumer.unwrap_or_default());
        let idle_ms = now_ms.saturating_sub(pending.at_ms).cast_signed();
        reply.int(pending.consumer.map_or(-1, |_| idle_ms));
        reply.count(pending.deliveries as usize);
    }
}

/// XPENDING without a range.
fn summary(stream: Stream<'_>, group: &[u8], reply: &mut Reply<'_>) {
    let mut all = stream.pending(group, FIRST);
    reply.array(4);
    reply.count(all.len());
    let (Some(first), Some(last)) = (all.next(), stream.last_pending(group)) else {
        reply.nil();
        reply.nil();
        return reply.nil_array();
    };
    put_id(first.id, reply);
    put_id(last.id, reply);
    let consumers = stream.consumers(group).into_iter();
    let counts = consumers.map(|(name, _)| (name, stream.pending_of(group, name, FIRST).len()));
    let counts: Vec<(&[u8], usize)> = counts.filter(|&(_, count)| count > 0).collect();
    reply.array(counts.len());
    for (consumer, count) in counts {
        reply.array(2);
        reply.bulk(consumer);
        reply.bulk(count.to_string().as_bytes());
    }
}

/// XINFO STREAM. `full`: the largest number of entries with FULL, 0 for all.
pub(super) fn stream(visit: &mut Visit<'_, '_>, full: Option<usize>, reply: &mut Reply<'_>) {
    let now_ms = visit.at_ms;
    let Some(stream) = read_visited(visit) else {
        return reply.error(NO_KEY);
    };
    let (header, len) = (stream.header(), stream.entries.len());
    reply.map(if full.is_some() { 15 } else { 16 });
    put_count("length", len, reply);
    put_count("radix-tree-keys", len.div_ceil(NODE_ENTRIES), reply);
    put_count("radix-tree-nodes", len.div_ceil(NODE_ENTRIES) + 1, reply);
    reply.bulk(b"last-generated-id");
    put_id(header.last, reply);
    reply.bulk(b"max-deleted-entry-id");
    put_id(header.max_deleted, reply);
    put_count("entries-added", header.added as usize, reply);
    reply.bulk(b"recorded-first-entry-id");
    put_id(stream.first_id().unwrap_or_default(), reply);
    let (idempotency, (producers, messages)) =
        (stream.idempotency(), stream.count_messages(now_ms));
    put_count(
        "idmp-duration",
        idempotency.duration_seconds as usize,
        reply,
    );
    put_count("idmp-maxsize", idempotency.messages_max as usize, reply);
    put_count("pids-tracked", producers, reply);
    put_count("iids-tracked", messages, reply);
    put_count("iids-added", idempotency.added as usize, reply);
    put_count("iids-duplicates", idempotency.duplicates as usize, reply);
    let groups = stream.groups();
    if let Some(count) = full {
        let count = if count == 0 { usize::MAX } else { count };
        reply.bulk(b"entries");
        stream::put_entries(stream.entries, 0..len.min(count), false, reply);
        reply.bulk(b"groups");
        reply.array(groups.len());
        for (name, group) in groups {
            put_full_group(stream, name, group, count, reply);
        }
        return;
    }
    put_count("groups", groups.len(), reply);
    for (name, id) in [
        ("first-entry", stream.first_id()),
        ("last-entry", stream.last_id()),
    ] {
        reply.bulk(name.as_bytes());
        match id {
            Some(id) => stream::put_entry(id, stream.entry(id), reply),
            None => reply.nil(),
        }
    }
}

/// Writes three fields about the progress of a group.
fn put_progress(stream: Stream<'_>, group: Group, reply: &mut Reply<'_>) {
    reply.bulk(b"last-delivered-id");
    put_id(group.last, reply);
    let read = group.read.map(u64::cast_signed);
    for (name, number) in [("entries-read", read), ("lag", stream.lag(group))] {
        reply.bulk(name.as_bytes());
        match number {
            Some(number) => reply.int(number),
            None => reply.nil(),
        }
    }
}

/// A group in XINFO STREAM FULL, with up to `count` pending entries.
fn put_full_group(
    stream: Stream<'_>,
    name: &[u8],
    group: Group,
    count: usize,
    reply: &mut Reply<'_>,
) {
    let (all, consumers) = (stream.pending(name, FIRST), stream.consumers(name));
    let own = |consumer| stream.pending_of(name, consumer, FIRST);
    let owned: usize = consumers.iter().map(|it| own(it.0).len()).sum();
    begin_named(name, 8, reply);
    put_progress(stream, group, reply);
    put_count("pel-count", all.len(), reply);
    put_count("nacked-count", all.len().saturating_sub(owned), reply);
    put_pending(all.take(count), true, reply);
    reply.bulk(b"consumers");
    reply.array(consumers.len());
    for (consumer, times) in consumers {
        let own = own(consumer);
        begin_named(consumer, 5, reply);
        put_time("seen-time", Some(times.seen_ms), reply);
        put_time("active-time", times.active_ms, reply);
        put_count("pel-count", own.len(), reply);
        put_pending(own.take(count), false, reply);
    }
}

/// Writes the field `pending`.
fn put_pending<'a>(
    all: impl ExactSizeIterator<Item = Pending<'a>>,
    with_consumers: bool,
    reply: &mut Reply<'_>,
) {
    reply.bulk(b"pending");
    reply.array(all.len());
    for pending in all {
        reply.array(3 + usize::from(with_consumers));
        put_id(pending.id, reply);
        if with_consumers {
            reply.bulk(pending.consumer.unwrap_or_default());
        }
        reply.count(pending.delivered_ms() as usize);
        reply.count(pending.deliveries as usize);
    }
}

/// XINFO GROUPS.
pub(super) fn groups(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    let Some(stream) = read_visited(visit) else {
        return reply.error(NO_KEY);
    };
    let groups = stream.groups();
    reply.array(groups.len());
    for (name, group) in groups {
        begin_named(name, 6, reply);
        put_count("consumers", stream.count_consumers(name), reply);
        put_count("pending", stream.pending(name, FIRST).len(), reply);
        put_progress(stream, group, reply);
    }
}

/// XINFO CONSUMERS.
pub(super) fn consumers(visit: &mut Visit<'_, '_>, group: &[u8], reply: &mut Reply<'_>) {
    let (key, now_ms) = (visit.key(), visit.at_ms);
    let Some(stream) = read_visited(visit) else {
        return reply.error(NO_KEY);
    };
    if stream.group(group).is_none() {
        return reply.error_bytes(&no_group_of_key(key, group));
    }
    let (consumers, since) = (stream.consumers(group), |ms| now_ms.saturating_sub(ms));
    reply.array(consumers.len());
    for (name, times) in consumers {
        begin_named(name, 4, reply);
        put_count(
            "pending",
            stream.pending_of(group, name, FIRST).len(),
            reply,
        );
        put_time("idle", Some(since(times.seen_ms)), reply);
        put_time("inactive", times.active_ms.map(since), reply);
    }
}
