//! The operations on streams.

use std::collections::BTreeMap;

use super::stream::{self, Group, Header, Pending, Stream, StreamMut, put_id};
use crate::command::op::{Action, Event, ValueType};
use crate::command::stream_id::GROUP_NEEDS_KEY;
use crate::command::stream_id::PendingDetail;
use crate::command::stream_id::{NewId, StreamId};
use crate::store::visit::Visit;
use crate::wire::reply::{Reply, ReplyFormat};

const STREAM: ValueType = ValueType::Stream;
const NO_KEY: &str = "ERR no such key";
const TOO_SMALL: &str =
    "ERR The ID specified in XADD is equal or smaller than the target stream top item";
const NO_ID_LEFT: &str =
    "ERR The stream has exhausted the last possible ID, unable to add more items";
const GROUP_EXISTS: &str = "BUSYGROUP Consumer Group name already exists";
/// Entries that XAUTOCLAIM returns without COUNT.
const CLAIMED_DEFAULT: u64 = 100;
/// Pending entries that XAUTOCLAIM examines for each one that it may return.
const EXAMINED_FACTOR: usize = 10;

pub(in crate::store) fn apply(
    visit: &mut Visit<'_, '_>,
    action: &Action<'_>,
    reply: &mut Reply<'_>,
) {
    match action {
        Action::XAdd { .. } => add(visit, action, reply),
        Action::XTrim { trim } => {
            let count = edit_existing(visit, |stream| stream.trim(*trim)).unwrap_or(0);
            finish(visit, count, Event::XTrim, reply);
        }
        Action::XDel { ids } => {
            let count = edit_existing(visit, |stream| stream.remove(ids)).unwrap_or(0);
            finish(visit, count, Event::XDel, reply);
        }
        Action::XSetId { .. } => set_id(visit, action, reply),
        Action::XAck { group, ids } => {
            let acknowledge = |stream: &mut StreamMut<'_>| {
                ids.iter()
                    .filter(|&&id| stream.acknowledge(group, id))
                    .count()
            };
            reply.count(edit_existing(visit, acknowledge).unwrap_or(0));
        }
        Action::XReadGroup { .. } => read_group(visit, action, reply),
        Action::XClaim { .. } => claim(visit, action, reply),
        Action::XAutoClaim { .. } => auto_claim(visit, action, reply),
        Action::XRange {
            first,
            last,
            count,
            is_reversed,
        } => range(visit, (*first, *last), *count, *is_reversed, reply),
        Action::XPending { group, detail } => pending(visit, group, *detail, reply),
        Action::XInfoStream { full } => info(visit, *full, reply),
        Action::XInfoGroups => info_groups(visit, reply),
        Action::XInfoConsumers { group } => info_consumers(visit, group, reply),
        _ => change_group(visit, action, reply),
    }
}

fn edit_existing<R>(
    visit: &mut Visit<'_, '_>,
    change: impl FnOnce(&mut StreamMut<'_>) -> R,
) -> Option<R> {
    visit.exists().then(|| edit(visit, change))
}

fn edit<R>(visit: &mut Visit<'_, '_>, change: impl FnOnce(&mut StreamMut<'_>) -> R) -> R {
    visit.edit_collection(STREAM, |all| change(&mut StreamMut(all)))
}

fn finish(visit: &mut Visit<'_, '_>, count: usize, event: Event, reply: &mut Reply<'_>) {
    reply.count(count);
    if count > 0 {
        visit.changed(event);
    }
}

fn stream<'v>(visit: &'v mut Visit<'_, '_>) -> Option<Stream<'v>> {
    visit.collection().and_then(Stream::of)
}

/// The error if a group does not exist.
fn no_group(visit: &Visit<'_, '_>, group: &[u8]) -> Vec<u8> {
    [
        b"NOGROUP No such key '",
        visit.key(),
        b"' or consumer group '",
        group,
        b"'",
    ]
    .concat()
}

/// The error of XGROUP and XINFO if a stream does not have the group.
fn no_group_of_key(visit: &Visit<'_, '_>, group: &[u8]) -> Vec<u8> {
    [
        b"NOGROUP No such consumer group '",
        group,
        b"' for key name '",
        visit.key(),
        b"'",
    ]
    .concat()
}

fn has_group(visit: &mut Visit<'_, '_>, group: &[u8]) -> bool {
    stream(visit).is_some_and(|stream| stream.group(group).is_some())
}

fn add(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let Action::XAdd {
        only_present,
        trim,
        id,
        fields,
        now,
    } = action
    else {
        return;
    };
    if only_present.0 && !visit.exists() {
        return reply.nil();
    }
    let last = stream(visit).map_or_else(StreamId::default, |stream| stream.header().last);
    let first_of = |ms| StreamId { ms, number: 0 };
    let id = match *id {
        NewId::Next if now.0 > last.ms => Some(first_of(now.0)),
        NewId::Next => last.next(),
        NewId::NextOf(ms) if ms > last.ms => Some(first_of(ms)),
        NewId::NextOf(ms) if ms == last.ms && last.number < u64::MAX => last.next(),
        NewId::NextOf(_) => return reply.error(TOO_SMALL),
        NewId::Given(id) if id > last => Some(id),
        NewId::Given(_) if last == StreamId::MAX => None,
        NewId::Given(_) => return reply.error(TOO_SMALL),
    };
    let Some(id) = id else {
        return reply.error(NO_ID_LEFT);
    };
    // 0-0 is no valid id.
    let id = if id == StreamId::default() {
        StreamId { ms: 0, number: 1 }
    } else {
        id
    };
    put_id(id, reply);
    let trimmed = edit(visit, |stream| {
        stream.add(id, fields.iter());
        stream.trim(*trim)
    });
    visit.changed(Event::XAdd);
    if trimmed > 0 {
        visit.changed(Event::XTrim);
    }
}

fn set_id(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let Action::XSetId {
        id,
        added,
        max_deleted,
    } = action
    else {
        return;
    };
    let result = edit_existing(visit, |stream| {
        let view = stream.view();
        let (header, len) = (view.header(), view.entries.len() as u64);
        let last_entry = view
            .entries
            .len()
            .checked_sub(1)
            .and_then(|at| view.entries.get(at));
        if last_entry.is_some_and(|entry| StreamId::from_bytes(entry) > *id) {
            return Err(
                "ERR The ID specified in XSETID is smaller than the target stream top item",
            );
        }
        if added.0.is_some_and(|added| added < len) {
            return Err(
                "ERR The entries_added specified in XSETID is smaller than the target stream length",
            );
        }
        stream.set_header(Header {
            last: *id,
            added: added.0.unwrap_or(header.added),
            max_deleted: max_deleted.0.unwrap_or(header.max_deleted),
        });
        Ok(())
    });
    match result {
        None => reply.error(NO_KEY),
        Some(Err(text)) => reply.error(text),
        Some(Ok(())) => {
            reply.ok();
            visit.changed(Event::XSetId);
        }
    }
}

/// XGROUP.
fn change_group(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let must_create = matches!(action, Action::XGroupCreate { create, .. } if create.0);
    if !visit.exists() && !must_create {
        return reply.error(GROUP_NEEDS_KEY);
    }
    let name = match action {
        Action::XGroupCreate { group, .. }
        | Action::XGroupSetId { group, .. }
        | Action::XGroupDestroy { group }
        | Action::XGroupCreateConsumer { group, .. }
        | Action::XGroupDelConsumer { group, .. } => *group,
        _ => return,
    };
    let exists = has_group(visit, name);
    let may_be_absent = matches!(
        action,
        Action::XGroupCreate { .. } | Action::XGroupDestroy { .. }
    );
    if !exists && !may_be_absent {
        return reply.error_bytes(&no_group_of_key(visit, name));
    }
    if exists && matches!(action, Action::XGroupCreate { .. }) {
        return reply.error(GROUP_EXISTS);
    }
    let (count, event, is_changed) = edit(visit, |stream| edit_group(stream, name, action));
    match count {
        None => reply.ok(),
        Some(count) => reply.count(count),
    }
    if is_changed {
        visit.changed(event);
    }
}

/// Changes a group. Returns the reply, `None` for `OK`, the event, and whether there is one.
fn edit_group(
    stream: &mut StreamMut<'_>,
    name: &[u8],
    action: &Action<'_>,
) -> (Option<usize>, Event, bool) {
    let has_consumer =
        |stream: &StreamMut<'_>, consumer: &[u8]| stream.view().has_consumer(name, consumer);
    match action {
        Action::XGroupDestroy { .. } => {
            let is_deleted = stream.delete_group(name);
            (
                Some(usize::from(is_deleted)),
                Event::XGroupDestroy,
                is_deleted,
            )
        }
        Action::XGroupCreateConsumer { consumer, now, .. } => {
            let is_new = !has_consumer(stream, consumer);
            if is_new {
                stream.touch_consumer(name, consumer, now.0);
            }
            (
                Some(usize::from(is_new)),
                Event::XGroupCreateConsumer,
                is_new,
            )
        }
        Action::XGroupDelConsumer { consumer, .. } => {
            let exists = has_consumer(stream, consumer);
            let count = stream.delete_consumer(name, consumer);
            (Some(count), Event::XGroupDelConsumer, exists)
        }
        Action::XGroupCreate { id, read, .. } | Action::XGroupSetId { id, read, .. } => {
            let header = stream.view().header();
            stream.set_header(header);
            let last = id.0.unwrap_or(header.last);
            stream.set_group(name, Group { last, read: read.0 });
            let is_new = matches!(action, Action::XGroupCreate { .. });
            let event = if is_new {
                Event::XGroupCreate
            } else {
                Event::XGroupSetId
            };
            (None, event, true)
        }
        _ => (None, Event::XGroupSetId, false),
    }
}

/// One stream of XREADGROUP: an array of its key and its entries, which the caller has checked to be there; in RESP3
/// only these two, as a part of a map.
fn read_group(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let Action::XReadGroup {
        group,
        consumer,
        after,
        count,
        no_ack,
        now,
    } = action
    else {
        return;
    };
    if !has_group(visit, group) {
        return reply.error_bytes(&no_group(visit, group));
    }
    if reply.format() == ReplyFormat::Resp2 {
        reply.array(2);
    }
    reply.bulk(visit.key());
    let count = count
        .0
        .and_then(|count| usize::try_from(count).ok())
        .unwrap_or(usize::MAX);
    let is_new = edit(visit, |stream| {
        let is_new = stream.touch_consumer(group, consumer, now.0);
        let Some(after) = after.0 else {
            let positions = stream.read_new(group, consumer, count, no_ack.0, now.0);
            stream::put_entries(stream.view().entries, positions, false, reply);
            return is_new;
        };
        let view = stream.view();
        let first = after.next().unwrap_or(StreamId::MAX);
        let own = view
            .pending(group, first)
            .filter(|pending| pending.consumer == *consumer);
        let own: Vec<Pending<'_>> = own.take(count).collect();
        reply.array(own.len());
        own.iter()
            .for_each(|pending| stream::put_entry(pending.id, view.entry(pending.id), reply));
        is_new
    });
    report_consumer(visit, is_new);
}

/// Reports a command that has changed pending entries, and created its consumer if that `is_new`.
fn report_consumer(visit: &mut Visit<'_, '_>, is_new: bool) {
    visit.effect.set_modified();
    if is_new {
        visit.changed(Event::XGroupCreateConsumer);
    }
}

fn range(
    visit: &mut Visit<'_, '_>,
    (first, last): (StreamId, StreamId),
    count: usize,
    is_reversed: bool,
    reply: &mut Reply<'_>,
) {
    let Some(stream) = stream(visit) else {
        return reply.array(0);
    };
    if count == 0 {
        return reply.nil_array();
    }
    let found = stream.positions(first, last);
    let len = found.len().min(count);
    let found = match is_reversed {
        true => found.end - len..found.end,
        false => found.start..found.start + len,
    };
    stream::put_entries(stream.entries, found, is_reversed, reply);
}

fn pending(
    visit: &mut Visit<'_, '_>,
    group: &[u8],
    detail: Option<PendingDetail<'_>>,
    reply: &mut Reply<'_>,
) {
    let now_ms = visit.at_ms;
    if !has_group(visit, group) {
        return reply.error_bytes(&no_group(visit, group));
    }
    let Some(stream) = stream(visit) else { return };
    let Some(detail) = detail else {
        let all: Vec<Pending<'_>> = stream.pending(group, StreamId::default()).collect();
        reply.array(4);
        reply.count(all.len());
        let (Some(first), Some(last)) = (all.first(), all.last()) else {
            reply.nil();
            reply.nil();
            return reply.nil_array();
        };
        put_id(first.id, reply);
        put_id(last.id, reply);
        let mut counts = BTreeMap::<&[u8], usize>::new();
        all.iter()
            .for_each(|pending| *counts.entry(pending.consumer).or_default() += 1);
        reply.array(counts.len());
        for (consumer, count) in counts {
            reply.array(2);
            reply.bulk(consumer);
            reply.bulk(count.to_string().as_bytes());
        }
        return;
    };
    let is_wanted = |pending: &Pending<'_>| {
        detail
            .consumer
            .is_none_or(|consumer| consumer == pending.consumer)
            && now_ms.saturating_sub(pending.delivered_ms) >= detail.min_idle_ms
    };
    let all = stream.pending(group, detail.first);
    let all = all
        .take_while(|pending| pending.id <= detail.last)
        .filter(is_wanted);
    let found: Vec<Pending<'_>> = all.take(detail.count).collect();
    reply.array(found.len());
    for pending in found {
        reply.array(4);
        put_id(pending.id, reply);
        reply.bulk(pending.consumer);
        reply.count(now_ms.saturating_sub(pending.delivered_ms) as usize);
        reply.count(pending.deliveries as usize);
    }
}

fn claim(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let Action::XClaim {
        group,
        consumer,
        min_idle_ms,
        ids,
        delivered,
        retries,
        force,
        only_ids,
        last,
        now,
    } = action
    else {
        return;
    };
    if !has_group(visit, group) {
        return reply.error_bytes(&no_group(visit, group));
    }
    let is_new = edit(visit, |stream| {
        let mut state = stream.view().group(group).unwrap_or_default();
        if let Some(last) = last.0.filter(|&last| last > state.last) {
            state.last = last;
            stream.set_group(group, state);
        }
        let mut claimed = Vec::new();
        for &id in ids {
            let pending = stream.pending(group, id);
            if stream.view().entry(id).is_none() {
                stream.acknowledge(group, id);
                continue;
            }
            let (delivered_ms, deliveries, _) = match pending {
                Some(pending) => pending,
                None if force.0 => (0, 0, Vec::new()),
                None => continue,
            };
            if now.0.saturating_sub(delivered_ms) < *min_idle_ms {
                continue;
            }
            let more = u64::from(!only_ids.0);
            stream.deliver(
                group,
                Pending {
                    id,
                    delivered_ms: delivered.0,
                    deliveries: retries.0.unwrap_or(deliveries + more),
                    consumer,
                },
            );
            claimed.push(id);
        }
        put_claimed(stream.view(), &claimed, only_ids.0, reply);
        !claimed.is_empty() && stream.touch_consumer(group, consumer, now.0)
    });
    report_consumer(visit, is_new);
}

fn put_claimed(stream: Stream<'_>, ids: &[StreamId], only_ids: bool, reply: &mut Reply<'_>) {
    reply.array(ids.len());
    for &id in ids {
        match only_ids {
            true => put_id(id, reply),
            false => stream::put_entry(id, stream.entry(id), reply),
        }
    }
}

fn auto_claim(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let Action::XAutoClaim {
        group,
        consumer,
        min_idle_ms,
        start,
        count,
        only_ids,
        now,
    } = action
    else {
        return;
    };
    if !has_group(visit, group) {
        return reply.error_bytes(&no_group(visit, group));
    }
    let is_new = edit(visit, |stream| {
        let count = usize::try_from(count.0.unwrap_or(CLAIMED_DEFAULT)).unwrap_or(usize::MAX);
        let examined = count.saturating_mul(EXAMINED_FACTOR);
        let view = stream.view();
        let mut all = view
            .pending(group, *start)
            .map(|it| (it.id, it.delivered_ms, it.deliveries));
        let (mut claimed, mut deleted, mut taken) = (Vec::new(), Vec::new(), 0);
        let mut found = Vec::new();
        while taken < examined && found.len() + deleted.len() < count.max(1) {
            let Some((id, delivered_ms, deliveries)) = all.next() else {
                break;
            };
            taken += 1;
            if view.entry(id).is_none() {
                deleted.push(id);
            } else if now.0.saturating_sub(delivered_ms) >= *min_idle_ms {
                found.push((id, deliveries));
            }
        }
        let next = all.next().map(|(id, ..)| id).unwrap_or_default();
        drop(all);
        for &id in &deleted {
            stream.acknowledge(group, id);
        }
        for (id, deliveries) in found {
            let pending = Pending {
                id,
                delivered_ms: now.0,
                deliveries: deliveries + u64::from(!only_ids.0),
                consumer,
            };
            stream.deliver(group, pending);
            claimed.push(id);
        }
        reply.array(3);
        put_id(next, reply);
        put_claimed(stream.view(), &claimed, only_ids.0, reply);
        reply.array(deleted.len());
        deleted.iter().for_each(|id| put_id(*id, reply));
        !claimed.is_empty() && stream.touch_consumer(group, consumer, now.0)
    });
    report_consumer(visit, is_new);
}

fn int_or_nil(number: Option<i64>, reply: &mut Reply<'_>) {
    match number {
        Some(number) => reply.int(number),
        None => reply.nil(),
    }
}

fn info(visit: &mut Visit<'_, '_>, full: Option<usize>, reply: &mut Reply<'_>) {
    let Some(stream) = stream(visit) else {
        return reply.error(NO_KEY);
    };
    let (header, len) = (stream.header(), stream.entries.len());
    reply.map(if full.is_some() { 9 } else { 10 });
    reply.bulk(b"length");
    reply.count(len);
    // Redis's radix tree has nodes of up to 100 entries.
    reply.bulk(b"radix-tree-keys");
    reply.count(len.div_ceil(100));
    reply.bulk(b"radix-tree-nodes");
    reply.count(len.div_ceil(100) + 1);
    for (name, id) in [
        ("last-generated-id", header.last),
        ("max-deleted-entry-id", header.max_deleted),
    ] {
        reply.bulk(name.as_bytes());
        put_id(id, reply);
    }
    reply.bulk(b"entries-added");
    reply.count(header.added as usize);
    reply.bulk(b"recorded-first-entry-id");
    put_id(stream.first_id().unwrap_or_default(), reply);
    if let Some(count) = full {
        let count = if count == 0 { usize::MAX } else { count };
        reply.bulk(b"entries");
        stream::put_entries(stream.entries, 0..len.min(count), false, reply);
        return put_groups(stream, count, reply);
    }
    reply.bulk(b"groups");
    reply.count(stream.groups().count());
    for (name, at) in [("first-entry", Some(0)), ("last-entry", len.checked_sub(1))] {
        reply.bulk(name.as_bytes());
        match at.and_then(|at| stream.entries.get(at)) {
            Some(entry) => {
                let id = StreamId::from_bytes(entry);
                stream::put_entry(id, stream.entry(id), reply);
            }
            None => reply.nil(),
        }
    }
}

/// The groups of XINFO STREAM FULL.
fn put_groups(stream: Stream<'_>, count: usize, reply: &mut Reply<'_>) {
    reply.bulk(b"groups");
    let groups: Vec<(&[u8], Group)> = stream.groups().collect();
    reply.array(groups.len());
    for (name, group) in groups {
        let pending: Vec<Pending<'_>> = stream.pending(name, StreamId::default()).collect();
        reply.map(7);
        reply.bulk(b"name");
        reply.bulk(name);
        reply.bulk(b"last-delivered-id");
        put_id(group.last, reply);
        reply.bulk(b"entries-read");
        int_or_nil(group.read.map(|read| read as i64), reply);
        reply.bulk(b"lag");
        int_or_nil(stream.lag(group), reply);
        reply.bulk(b"pel-count");
        reply.count(pending.len());
        reply.bulk(b"pel");
        reply.array(pending.len().min(count));
        for pending in pending.iter().take(count) {
            reply.array(4);
            put_id(pending.id, reply);
            reply.bulk(pending.consumer);
            reply.count(pending.delivered_ms as usize);
            reply.count(pending.deliveries as usize);
        }
        reply.bulk(b"consumers");
        let consumers: Vec<(&[u8], u64)> = stream.consumers(name).collect();
        let mut owned: BTreeMap<&[u8], Vec<&Pending<'_>>> = BTreeMap::new();
        for pending in &pending {
            owned.entry(pending.consumer).or_default().push(pending);
        }
        reply.array(consumers.len());
        for (consumer, seen_ms) in consumers {
            let own = owned.remove(consumer).unwrap_or_default();
            reply.map(4);
            reply.bulk(b"name");
            reply.bulk(consumer);
            reply.bulk(b"seen-time");
            reply.count(seen_ms as usize);
            reply.bulk(b"pel-count");
            reply.count(own.len());
            reply.bulk(b"pel");
            reply.array(own.len().min(count));
            for pending in own.into_iter().take(count) {
                reply.array(3);
                put_id(pending.id, reply);
                reply.count(pending.delivered_ms as usize);
                reply.count(pending.deliveries as usize);
            }
        }
    }
}

fn info_groups(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    let Some(stream) = stream(visit) else {
        return reply.error(NO_KEY);
    };
    let groups: Vec<(&[u8], Group)> = stream.groups().collect();
    reply.array(groups.len());
    for (name, group) in groups {
        reply.map(6);
        reply.bulk(b"name");
        reply.bulk(name);
        reply.bulk(b"consumers");
        reply.count(stream.consumers(name).count());
        reply.bulk(b"pending");
        reply.count(stream.pending(name, StreamId::default()).count());
        reply.bulk(b"last-delivered-id");
        put_id(group.last, reply);
        reply.bulk(b"entries-read");
        int_or_nil(group.read.map(|read| read as i64), reply);
        reply.bulk(b"lag");
        int_or_nil(stream.lag(group), reply);
    }
}

fn info_consumers(visit: &mut Visit<'_, '_>, group: &[u8], reply: &mut Reply<'_>) {
    let now_ms = visit.at_ms;
    if !visit.exists() {
        return reply.error(NO_KEY);
    }
    if !has_group(visit, group) {
        return reply.error_bytes(&no_group_of_key(visit, group));
    }
    let Some(stream) = stream(visit) else { return };
    let consumers: Vec<(&[u8], u64)> = stream.consumers(group).collect();
    let mut counts = BTreeMap::new();
    for pending in stream.pending(group, StreamId::default()) {
        *counts.entry(pending.consumer).or_insert(0) += 1;
    }
    reply.array(consumers.len());
    for (consumer, seen_ms) in consumers {
        reply.map(3);
        reply.bulk(b"name");
        reply.bulk(consumer);
        reply.bulk(b"pending");
        reply.count(counts.get(consumer).copied().unwrap_or(0));
        reply.bulk(b"idle");
        reply.count(now_ms.saturating_sub(seen_ms) as usize);
    }
}
