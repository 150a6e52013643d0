//! The operations that change consumer groups.

use super::stream::{self, Rules, Stream, StreamMut, edit, put_id, visited};
use super::stream_groups::{Group, GroupMut, Pending};
use crate::command::op::{Action, Event};
use crate::command::stream_id::{Count, GROUP_NEEDS_KEY, StreamId};
use crate::command::stream_options::{Release, StreamOptions};
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

const GROUP_EXISTS: &str = "BUSYGROUP Consumer Group name already exists";
/// Entries that XAUTOCLAIM returns without COUNT.
const CLAIMED_DEFAULT: u64 = 100;
/// Pending entries that XAUTOCLAIM examines for each one that it may return.
pub(super) const EXAMINED_FACTOR: usize = 10;
/// The number of deliveries that XNACK FATAL sets. Further deliveries do not increase it.
const DELIVERIES_MAX: u64 = i64::MAX as u64;

pub(super) fn apply(
    visit: &mut Visit<'_, '_>,
    action: &Action<'_>,
    (options, rules): (StreamOptions<'_>, Rules),
    reply: &mut Reply<'_>,
) {
    let name = match *action {
        Action::XAck { group, ref ids } => {
            let acknowledge = |stream: &mut StreamMut<'_>| {
                let mut group = stream.group(group);
                ids.iter().filter(|&&id| group.acknowledge(id)).count()
            };
            return reply.count(if visit.exists() {
                edit(visit, acknowledge)
            } else {
                0
            });
        }
        Action::XReadGroup { group, .. }
        | Action::XClaim { group, .. }
        | Action::XAutoClaim { group, .. }
        | Action::XNack { group, .. } => group,
        _ => return manage(visit, action, rules, reply),
    };
    let key = visit.key();
    if visited(visit).is_none_or(|stream| stream.group(name).is_none()) {
        return reply.error_bytes(&no_group(key, name));
    }
    let has_new_consumer = edit(visit, |stream| {
        let group = &mut stream.group(name);
        match action {
            Action::XReadGroup { .. } => {
                stream::begin_stream(key, reply);
                read(group, action, (options.claim.0, rules), reply)
            }
            Action::XClaim { .. } => claim(group, action, rules, reply),
            Action::XAutoClaim { .. } => auto_claim(group, action, rules, reply),
            _ => {
                reply.count(release(group, action));
                false
            }
        }
    });
    // As in Redis, changes of groups break no watch.
    if has_new_consumer {
        visit.effect.add(Event::XGroupCreateConsumer);
    }
}

/// The error if a stream or its group does not exist.
pub(super) fn no_group(key: &[u8], group: &[u8]) -> Vec<u8> {
    [
        b"NOGROUP No such key '",
        key,
        b"' or consumer group '",
        group,
        b"'",
    ]
    .concat()
}

/// The error of XGROUP and XINFO if a stream does not have the group.
pub(super) fn no_group_of_key(key: &[u8], group: &[u8]) -> Vec<u8> {
    [
        b"NOGROUP No such consumer group '",
        group,
        b"' for key name '",
        key,
        b"'",
    ]
    .concat()
}

/// XGROUP.
fn manage(visit: &mut Visit<'_, '_>, action: &Action<'_>, rules: Rules, reply: &mut Reply<'_>) {
    let (name, event) = match *action {
        Action::XGroupCreate { group, .. } => (group, Event::XGroupCreate),
        Action::XGroupSetId { group, .. } => (group, Event::XGroupSetId),
        Action::XGroupDestroy { group } => (group, Event::XGroupDestroy),
        Action::XGroupCreateConsumer { group, .. } => (group, Event::XGroupCreateConsumer),
        Action::XGroupDelConsumer { group, .. } => (group, Event::XGroupDelConsumer),
        _ => unreachable!("the table of operations names another type"),
    };
    let must_create = matches!(action, Action::XGroupCreate { create, .. } if create.0);
    if !visit.exists() && !must_create {
        return reply.error(GROUP_NEEDS_KEY);
    }
    let exists = visited(visit).is_some_and(|stream| stream.group(name).is_some());
    match (event, exists) {
        (Event::XGroupCreate, true) => return reply.error(GROUP_EXISTS),
        (Event::XGroupCreate | Event::XGroupDestroy, _) | (_, true) => {}
        (_, false) => return reply.error_bytes(&no_group_of_key(visit.key(), name)),
    }
    if edit(visit, |stream| change(stream, name, action, rules, reply)) {
        visit.changed(event);
    }
}

/// Changes a group as XGROUP does, and replies. Returns whether that is an event.
fn change(
    stream: &mut StreamMut<'_>,
    name: &[u8],
    action: &Action<'_>,
    rules: Rules,
    reply: &mut Reply<'_>,
) -> bool {
    let mut group = stream.group(name);
    let (count, is_changed) = match *action {
        Action::XGroupCreate { id, read, .. } | Action::XGroupSetId { id, read, .. } => {
            let header = group.view().header();
            group.stream.set_header(header);
            let most = match rules {
                Rules::Original => u64::MAX,
                Rules::Revised => header.added,
            };
            group.set_state(Group {
                last: id.0.unwrap_or(header.last),
                read: read.0.map(|read| read.min(most)),
            });
            reply.ok();
            return true;
        }
        Action::XGroupCreateConsumer { consumer, now, .. } => {
            let is_new = group.view().consumer(name, consumer).is_none()
                && group.touch(consumer, now.0, false, rules);
            (usize::from(is_new), is_new)
        }
        Action::XGroupDelConsumer { consumer, .. } => {
            let exists = group.view().consumer(name, consumer).is_some();
            (group.delete_consumer(consumer), exists)
        }
        _ => {
            let existed = group.delete();
            (usize::from(existed), existed)
        }
    };
    reply.count(count);
    is_changed
}

/// The number of deliveries after another one.
fn one_more(deliveries: u64, rules: Rules) -> u64 {
    match rules {
        Rules::Revised if deliveries >= DELIVERIES_MAX => deliveries,
        _ => deliveries.wrapping_add(1),
    }
}

/// The entries of one stream of XREADGROUP. Returns whether the consumer is new, as do the next functions.
fn read(
    group: &mut GroupMut<'_, '_>,
    action: &Action<'_>,
    (claim_ms, rules): (Option<u64>, Rules),
    reply: &mut Reply<'_>,
) -> bool {
    let Action::XReadGroup {
        group: name,
        consumer,
        after,
        count,
        no_ack,
        now,
    } = *action
    else {
        return false;
    };
    let count = count.0.and_then(|count| usize::try_from(count).ok());
    let count = count.unwrap_or(usize::MAX);
    let again = |pending: &Pending<'_>| Pending {
        id: pending.id,
        at_ms: now.0,
        deliveries: one_more(pending.deliveries, rules),
        consumer: Some(consumer),
    };
    let new_owner = (!no_ack.0).then_some(consumer);
    let is_active = if let Some(after) = after.0 {
        let (stream, mut delivered) = (group.view(), Vec::new());
        let first = after.next().unwrap_or(StreamId::MAX);
        let own = stream.pending_of(name, consumer, first).take(count);
        reply.array(own.len());
        for pending in own {
            let fields = stream.entry(pending.id);
            stream::put_entry(pending.id, fields, reply);
            delivered
                .extend((fields.is_some() && rules == Rules::Revised).then(|| again(&pending)));
        }
        delivered.into_iter().for_each(|it| group.set_pending(it));
        false
    } else if let Some(idle_ms) = claim_ms {
        group.index_by_time();
        let idle = group.view().claimable(name, (idle_ms, now.0), count);
        let facts = |it: &Pending<'_>| [now.0.saturating_sub(it.delivered_ms()), it.deliveries];
        let mut found: Vec<_> = idle.iter().map(|it| (it.id, facts(it))).collect();
        let claimed: Vec<Pending<'_>> = idle.iter().map(again).collect();
        claimed.iter().for_each(|it| group.set_pending(*it));
        let new = group.read_new(new_owner, count - claimed.len(), now.0, rules);
        found.extend(group.view().entries_at(new).map(|(id, _)| (id, [0, 0])));
        put_with_facts(group.view(), &found, reply);
        !claimed.is_empty() || !found.is_empty() && !no_ack.0
    } else {
        let new = group.read_new(new_owner, count, now.0, rules);
        stream::put_entries(group.view().entries, new.clone(), false, reply);
        !new.is_empty() && !no_ack.0
    };
    group.touch(consumer, now.0, is_active, rules)
}

/// Writes entries with their idle times and numbers of deliveries before this one.
fn put_with_facts(stream: Stream<'_>, found: &[(StreamId, [u64; 2])], reply: &mut Reply<'_>) {
    reply.array(found.len());
    for &(id, facts) in found {
        reply.array(4);
        put_id(id, reply);
        stream::put_fields(stream.entry(id), reply);
        facts.into_iter().for_each(|it| reply.count(it as usize));
    }
}

fn claim(
    group: &mut GroupMut<'_, '_>,
    action: &Action<'_>,
    rules: Rules,
    reply: &mut Reply<'_>,
) -> bool {
    let Action::XClaim {
        group: name,
        consumer,
        min_idle_ms,
        ref ids,
        delivered,
        retries,
        force,
        only_ids,
        last,
        now,
    } = *action
    else {
        return false;
    };
    let state = group.state();
    if let Some(last) = last.0.filter(|&last| last > state.last) {
        group.set_state(Group { last, ..state });
    }
    let mut claimed = Vec::new();
    for &id in ids {
        if group.view().entry(id).is_none() {
            group.acknowledge(id);
            continue;
        }
        let deliveries = match (group.view().pending_one(name, id), rules) {
            (Some(pending), _) if pending.is_idle(min_idle_ms, now.0) => pending.deliveries,
            (None, Rules::Original) if force.0 && now.0 >= min_idle_ms => 0,
            (None, Rules::Revised) if force.0 => 1,
            _ => continue,
        };
        let counted = if only_ids.0 {
            deliveries
        } else {
            one_more(deliveries, rules)
        };
        group.set_pending(Pending {
            id,
            at_ms: delivered.0,
            deliveries: retries.0.unwrap_or(counted),
            consumer: Some(consumer),
        });
        claimed.push(id);
    }
    put_claimed(group.view(), &claimed, only_ids.0, reply);
    touch_claimer(group, consumer, now.0, !claimed.is_empty(), rules)
}

fn touch_claimer(
    group: &mut GroupMut<'_, '_>,
    consumer: &[u8],
    now_ms: u64,
    has_claimed: bool,
    rules: Rules,
) -> bool {
    (has_claimed || rules == Rules::Revised) && group.touch(consumer, now_ms, has_claimed, rules)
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

/// The number of entries that XAUTOCLAIM returns at most.
pub(super) fn most_claimed(count: Count) -> usize {
    usize::try_from(count.0.unwrap_or(CLAIMED_DEFAULT)).unwrap_or(usize::MAX)
}

fn auto_claim(
    group: &mut GroupMut<'_, '_>,
    action: &Action<'_>,
    rules: Rules,
    reply: &mut Reply<'_>,
) -> bool {
    let Action::XAutoClaim {
        group: name,
        consumer,
        min_idle_ms,
        start,
        count,
        only_ids,
        now,
    } = *action
    else {
        return false;
    };
    let count = most_claimed(count);
    let stream = group.view();
    let mut all = stream.pending(name, start);
    let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
    for pending in all.by_ref().take(count.saturating_mul(EXAMINED_FACTOR)) {
        if stream.entry(pending.id).is_none() {
            deleted.push(pending.id);
        } else if pending.is_idle(min_idle_ms, now.0) {
            claimed.push(Pending {
                id: pending.id,
                at_ms: now.0,
                deliveries: match only_ids.0 {
                    true => pending.deliveries,
                    false => one_more(pending.deliveries, rules),
                },
                consumer: Some(consumer),
            });
        }
        if claimed.len() + deleted.len() >= count {
            break;
        }
    }
    let ids: Vec<StreamId> = claimed.iter().map(|pending| pending.id).collect();
    reply.array(3);
    put_id(all.next().map(|next| next.id).unwrap_or_default(), reply);
    put_claimed(stream, &ids, only_ids.0, reply);
    put_claimed(stream, &deleted, true, reply);
    drop(all);
    deleted.into_iter().for_each(|id| _ = group.acknowledge(id));
    claimed.into_iter().for_each(|it| group.set_pending(it));
    touch_claimer(group, consumer, now.0, !ids.is_empty(), rules)
}

/// XNACK. Returns the number of released entries.
fn release(group: &mut GroupMut<'_, '_>, action: &Action<'_>) -> usize {
    let Action::XNack {
        group: name,
        mode,
        ref ids,
        retries,
        force,
        now,
    } = *action
    else {
        return 0;
    };
    let mut count = 0;
    for &id in &ids.0 {
        let before = match group.view().pending_one(name, id) {
            Some(pending) => pending.deliveries,
            None if force.0 && group.view().entry(id).is_some() => 0,
            None => continue,
        };
        let deliveries = match mode {
            Release::Silent => before.saturating_sub(1),
            Release::Fail => before,
            Release::Fatal => DELIVERIES_MAX,
        };
        group.set_pending(Pending {
            id,
            at_ms: now.0,
            deliveries: retries.0.unwrap_or(deliveries),
            consumer: None,
        });
        count += 1;
    }
    count
}
