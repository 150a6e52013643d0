//! The operations on the entries of streams. Those on groups are in `stream_group_ops`, reports in `stream_info`.

use super::stream::{
    self, Header, NO_KEY, NODE_ENTRIES, Rules, Stream, StreamMut, edit, id_at, put_id,
    read_visited, visited,
};
use super::stream_groups::Group;
use super::{stream_group_ops, stream_info, stream_producers};
use crate::command::op::{Action, Event};
use crate::command::stream_id::{NewId, StreamId, Trim};
use crate::command::stream_options::{References, StreamOptions};
use crate::store::structures::removals::Removals;
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

const TOO_SMALL: &str =
    "ERR The ID specified in XADD is equal or smaller than the target stream top item";
const NO_ID_LEFT: &str =
    "ERR The stream has exhausted the last possible ID, unable to add more items";
/// The most entries that approximate trimming removes without LIMIT.
const TRIMMED_DEFAULT: u64 = 100 * NODE_ENTRIES as u64;

/// The results of XDELEX and XACKDEL for one id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const REFERENCED: i64 = 2;

/// An operation without its [`Action::XRevised`], with its options and its rules.
#[inline]
pub(super) fn unwrapped<'o, 'a>(
    action: &'o Action<'a>,
) -> (&'o Action<'a>, StreamOptions<'a>, Rules) {
    match action {
        Action::XRevised { options, action } => (&**action, *options, Rules::Revised),
        action => (action, StreamOptions::default(), Rules::Original),
    }
}

pub(in crate::store) fn apply(
    visit: &mut Visit<'_, '_>,
    action: &Action<'_>,
    reply: &mut Reply<'_>,
) {
    let (action, options, rules) = unwrapped(action);
    if let Action::XAck { .. }
    | Action::XAckDel { .. }
    | Action::XAutoClaim { .. }
    | Action::XClaim { .. } = action
    {
        visit.inspect();
    }
    match *action {
        Action::XAdd { .. } => add(visit, action, (options, rules), reply),
        Action::XTrim { trim: how } => {
            let remove = |stream: &mut StreamMut<'_>| trim(stream, how, (options, rules));
            count_removed(visit, remove, Event::XTrim, reply);
        }
        Action::XDel { ref ids } => {
            let remove = |it: &mut StreamMut<'_>| ids.iter().filter(|&&id| it.remove(id)).count();
            count_removed(visit, remove, Event::XDel, reply);
        }
        Action::XDelEx {
            references,
            ref ids,
        } => delete(visit, None, references, &ids.0, reply),
        Action::XAckDel {
            group,
            references,
            ref ids,
        } => delete(visit, Some(group), references, &ids.0, reply),
        Action::XSetId { .. } => set_id(visit, action, rules, reply),
        Action::XCfgSet { duration, messages } => configure(visit, duration.0, messages.0, reply),
        Action::XIdmpRecord {
            producer,
            message,
            id,
        } => record_message(visit, [producer, message], id, reply),
        Action::XRange {
            first,
            last,
            count,
            is_reversed,
        } => range(visit, (first, last), count, is_reversed, reply),
        Action::XPending { group, detail } => stream_info::pending(visit, group, detail, reply),
        Action::XInfoStream { full } => stream_info::stream(visit, full, reply),
        Action::XInfoGroups => stream_info::groups(visit, reply),
        Action::XInfoConsumers { group } => stream_info::consumers(visit, group, reply),
        _ => stream_group_ops::apply(visit, action, (options, rules), reply),
    }
}

/// Replies with the number of entries that `remove` removes.
fn count_removed(
    visit: &mut Visit<'_, '_>,
    remove: impl FnOnce(&mut StreamMut<'_>) -> usize,
    event: Event,
    reply: &mut Reply<'_>,
) {
    let count = if visit.exists() {
        edit(visit, remove)
    } else {
        0
    };
    reply.count(count);
    if count > 0 {
        visit.changed(event);
    }
}

/// The id of an entry that follows `last`.
fn next_id(id: NewId, last: StreamId, now_ms: u64) -> Result<StreamId, &'static str> {
    let first_of = |ms| Ok(StreamId { ms, number: 0 });
    let next = last.next().ok_or(NO_ID_LEFT)?;
    match id {
        NewId::Next if now_ms > last.ms => first_of(now_ms),
        NewId::Next => Ok(next),
        NewId::NextOf(ms) if ms > last.ms => first_of(ms),
        NewId::NextOf(ms) if ms == last.ms && ms == next.ms => Ok(next),
        NewId::Given(id) if id > last => Ok(id),
        NewId::NextOf(_) | NewId::Given(_) => Err(TOO_SMALL),
    }
}

fn add(
    visit: &mut Visit<'_, '_>,
    action: &Action<'_>,
    (options, rules): (StreamOptions<'_>, Rules),
    reply: &mut Reply<'_>,
) {
    let Action::XAdd {
        only_present,
        trim: how,
        id,
        fields,
        now,
    } = *action
    else {
        return;
    };
    let stream = visited(visit);
    if only_present.0 && stream.is_none() {
        return reply.nil();
    }
    let content;
    let message = match options.producer {
        Some((producer, b"")) => {
            content = stream_producers::name_of_content(fields.pairs());
            Some([producer, &content])
        }
        named => named.map(|(producer, message)| [producer, message]),
    };
    if let Some(id) = message.and_then(|names| stream?.message(names, now.0)) {
        edit(visit, |it| it.change_idempotency(|it| it.duplicates += 1));
        return put_id(id, reply);
    }
    let last = stream.map_or_else(StreamId::default, |stream| stream.header().last);
    let id = match next_id(id, last, now.0) {
        Ok(id) => id,
        Err(text) => return reply.error(text),
    };
    put_id(id, reply);
    let trimmed = edit(visit, |stream| {
        stream.add(id, fields.iter());
        if let Some(names) = message {
            stream.add_message(names, id, now.0);
        }
        trim(stream, how, (options, rules))
    });
    visit.changed(Event::XAdd);
    if trimmed > 0 {
        visit.changed(Event::XTrim);
    }
}

/// Removes the oldest entries. Returns their number.
fn trim(
    stream: &mut StreamMut<'_>,
    how: Trim,
    (options, rules): (StreamOptions<'_>, Rules),
) -> usize {
    let len = stream.view().entries.len();
    let excess = match how {
        Trim::None => return 0,
        Trim::MaxLen { len: kept, .. } => len.saturating_sub(usize::try_from(kept).unwrap_or(len)),
        Trim::MinId { id, .. } => stream.view().position(id),
    };
    let count = most_trimmed(len, excess, how, (options, rules));
    match options.references {
        References::Keep => {}
        References::Delete => {
            let (view, groups, mut ids) = (stream.view(), stream.groups(), Vec::new());
            let examined = if groups.is_empty() { 0 } else { count };
            view.entries.for_each(0..examined, false, |record| {
                let id = id_at(record, 0);
                if groups
                    .iter()
                    .any(|(name, _)| view.pending_one(name, id).is_some())
                {
                    ids.push(id);
                }
            });
            forget(stream, &groups, &ids);
        }
        References::Acknowledged => {
            let is_by_id = matches!(how, Trim::MinId { .. });
            return trim_acknowledged(stream, if is_by_id { excess } else { len }, count);
        }
    }
    stream.0.remove(0..count);
    count
}

/// How many of `len` entries trimming removes, if there is this `excess`. With ACKED it may be fewer.
pub(super) fn most_trimmed(
    len: usize,
    excess: usize,
    how: Trim,
    (options, rules): (StreamOptions<'_>, Rules),
) -> usize {
    let whole_nodes = |count: usize| match count < len {
        true => count / NODE_ENTRIES * NODE_ENTRIES,
        false => len,
    };
    let most = match options.limit.0.unwrap_or(TRIMMED_DEFAULT) {
        limit @ 1.. if how.is_approximate() && rules == Rules::Revised => {
            whole_nodes(usize::try_from(limit).unwrap_or(len))
        }
        _ => len,
    };
    match options.references {
        References::Keep if how.is_approximate() => whole_nodes(excess).min(most),
        _ => excess.min(most),
    }
}

/// Removes up to `count` of the first `end` entries that all groups have acknowledged. Returns their number.
fn trim_acknowledged(stream: &mut StreamMut<'_>, end: usize, mut count: usize) -> usize {
    if count == 0 {
        return 0;
    }
    let view = stream.view();
    let groups = view.groups();
    let received = groups
        .iter()
        .map(|(_, it)| view.positions_after(it.last).start);
    let (mut free, mut at) = (Removals::default(), 0);
    (view.entries).visit(0..received.fold(end, usize::min), false, |record| {
        if !view.is_referenced(&groups, id_at(record, 0)) {
            free.add(at);
            count -= 1;
        }
        at += 1;
        count > 0
    });
    free.remove_from(stream.0)
}

/// Removes ids from the pending entries of all groups.
fn forget(stream: &mut StreamMut<'_>, groups: &[(Vec<u8>, Group)], ids: &[StreamId]) {
    for (name, _) in groups {
        let mut group = stream.group(name);
        ids.iter().for_each(|&id| _ = group.acknowledge(id));
    }
}

/// XDELEX, or XACKDEL for a `group`.
fn delete(
    visit: &mut Visit<'_, '_>,
    group: Option<&[u8]>,
    references: References,
    ids: &[StreamId],
    reply: &mut Reply<'_>,
) {
    reply.array(ids.len());
    let has_group = |stream: Stream<'_>| group.is_none_or(|name| stream.group(name).is_some());
    if !visited(visit).is_some_and(has_group) {
        return ids.iter().for_each(|_| reply.int(NOT_FOUND));
    }
    let has_deleted = edit(visit, |stream| {
        let (groups, len) = (stream.groups(), stream.view().entries.len());
        for &id in ids {
            if group.is_some_and(|name| !stream.group(name).acknowledge(id)) {
                reply.int(NOT_FOUND);
                continue;
            }
            if references == References::Delete {
                forget(stream, &groups, &[id]);
            }
            reply.int(match references {
                References::Acknowledged if stream.view().is_referenced(&groups, id) => REFERENCED,
                _ if stream.remove(id) || group.is_some() => DELETED,
                _ => NOT_FOUND,
            });
        }
        stream.view().entries.len() < len
    });
    if has_deleted {
        visit.changed(Event::XDel);
    }
}

fn set_id(visit: &mut Visit<'_, '_>, action: &Action<'_>, rules: Rules, reply: &mut Reply<'_>) {
    let Action::XSetId {
        id,
        added,
        max_deleted,
    } = *action
    else {
        return;
    };
    let Some(stream) = visited(visit) else {
        return reply.error(NO_KEY);
    };
    let (header, len) = (stream.header(), stream.entries.len() as u64);
    if rules == Rules::Revised && id < header.max_deleted {
        return reply
            .error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    }
    if stream.last_id() > Some(id) {
        return reply
            .error("ERR The ID specified in XSETID is smaller than the target stream top item");
    }
    if added.0.is_some_and(|added| added < len) {
        return reply.error(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        );
    }
    let header = Header {
        last: id,
        added: added.0.unwrap_or(header.added),
        max_deleted: max_deleted.0.unwrap_or(header.max_deleted),
    };
    edit(visit, |stream| stream.set_header(header));
    reply.ok();
    visit.changed(Event::XSetId);
}

/// XCFGSET. Other settings than before clear the messages.
fn configure(
    visit: &mut Visit<'_, '_>,
    duration_seconds: Option<u64>,
    messages_max: Option<u64>,
    reply: &mut Reply<'_>,
) {
    let Some(old) = visited(visit).map(Stream::idempotency) else {
        return reply.error(NO_KEY);
    };
    let old = (old.duration_seconds, old.messages_max);
    let new = (
        duration_seconds.unwrap_or(old.0),
        messages_max.unwrap_or(old.1),
    );
    if new != old {
        edit(visit, |stream| {
            stream.clear_messages();
            stream.change_idempotency(|it| (it.duration_seconds, it.messages_max) = new);
        });
    }
    reply.ok();
}

/// XIDMPRECORD. `names`: the producer and the message.
fn record_message(
    visit: &mut Visit<'_, '_>,
    names: [&[u8]; 2],
    id: StreamId,
    reply: &mut Reply<'_>,
) {
    let (Some(stream), now_ms) = (visited(visit), visit.at_ms) else {
        return reply.error(NO_KEY);
    };
    match stream.message(names, now_ms) {
        _ if stream.entry(id).is_none() => reply.error("ERR No such message in stream"),
        Some(known) if known == id => reply.ok(),
        Some(_) => {
            reply.error("ERR IID already exists for this producer with a different stream ID");
        }
        None => {
            edit(visit, |stream| stream.add_message(names, id, now_ms));
            reply.ok();
        }
    }
}

fn range(
    visit: &mut Visit<'_, '_>,
    (first, last): (StreamId, StreamId),
    count: usize,
    is_reversed: bool,
    reply: &mut Reply<'_>,
) {
    let Some(stream) = read_visited(visit) else {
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
