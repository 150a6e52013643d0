//! Consumer groups of a [stream](super::stream): their consumers and pending entries.
//!
//! Counting or finding pending entries takes logarithmic time, also those of one consumer. Only XREADGROUP with CLAIM
//! needs them in the order of their deliveries, so a group has that index from its first such command on.
//!
//! `lag` and the number of read entries are estimated as in Redis (`t_stream.c`).

use std::cmp::Ordering;
use std::ops::Range;

use super::stream::{
    CONSUMER, GROUP, Header, PENDING, PENDING_BY_CONSUMER, PENDING_BY_TIME, Rules, Stream,
    StreamMut, id_at, key, key_with_id, number_at, split_name,
};
use crate::command::stream_id::{ID_BYTES, StreamId};
use crate::store::Entry;
use crate::wire::rdb::value::Times as Consumer;

/// Set in the stored time of a pending entry that XNACK has released, which has no consumer.
const RELEASED: u64 = 1 << 63;
/// The longest time for which commands without a result do not update the time of their consumer, in milliseconds. An
/// update is a write to the log.
const UNSEEN_MS_MAX: u64 = 1_000;

/// A consumer group.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Group {
    /// The last id that it has received.
    pub(in crate::store) last: StreamId,
    /// How many entries that are, if it is known.
    pub(in crate::store) read: Option<u64>,
}

/// An entry that a group has received and not acknowledged.
#[derive(Clone, Copy)]
pub(in crate::store) struct Pending<'a> {
    pub(in crate::store) id: StreamId,
    /// When it was delivered or released.
    pub(in crate::store) at_ms: u64,
    pub(in crate::store) deliveries: u64,
    /// `None` if it was released.
    pub(in crate::store) consumer: Option<&'a [u8]>,
}

impl<'a> Pending<'a> {
    /// Reads the value of its record.
    fn read(id: StreamId, value: &'a [u8]) -> Pending<'a> {
        let (at_ms, consumer) = (number_at(value, 0), value.get(16..).unwrap_or_default());
        let is_released = at_ms & RELEASED != 0 && consumer.is_empty();
        Pending {
            id,
            at_ms: if is_released { at_ms ^ RELEASED } else { at_ms },
            deliveries: number_at(value, 8),
            consumer: (!is_released).then_some(consumer),
        }
    }

    /// Reads the id and the value of its record.
    fn read_with_id(bytes: &'a [u8]) -> Pending<'a> {
        Pending::read(id_at(bytes, 0), bytes.get(ID_BYTES..).unwrap_or_default())
    }

    fn stored_time(self) -> u64 {
        self.at_ms | if self.consumer.is_none() { RELEASED } else { 0 }
    }

    /// The time from which it counts as idle: 0 if it was released.
    pub(in crate::store) fn delivered_ms(self) -> u64 {
        self.consumer.map_or(0, |_| self.at_ms)
    }

    /// Whether another consumer may claim it.
    pub(super) fn is_idle(self, min_idle_ms: u64, now_ms: u64) -> bool {
        self.consumer.is_none() || now_ms.saturating_sub(self.at_ms) >= min_idle_ms
    }

    /// Its place in the order of claiming: released entries come first.
    fn rank(self) -> (u64, StreamId) {
        (self.stored_time() ^ RELEASED, self.id)
    }

    fn key_by_consumer(self, group: &[u8]) -> Option<Vec<u8>> {
        let names = [group, self.consumer?];
        Some(key_with_id(PENDING_BY_CONSUMER, &names, self.id))
    }

    fn key_by_time(self, group: &[u8]) -> Vec<u8> {
        let mut key = key(PENDING_BY_TIME, &[group]);
        key.extend(self.rank().0.to_be_bytes());
        key.extend(self.id.to_bytes());
        key
    }
}

fn read_group(value: &[u8]) -> Group {
    Group {
        last: id_at(value, 0),
        read: Some(number_at(value, ID_BYTES)).filter(|&read| read != u64::MAX),
    }
}

/// A record with one time is older than the time of the last delivery. Redis takes the one for both, too.
fn read_consumer(value: &[u8]) -> Consumer {
    Consumer {
        seen_ms: number_at(value, 0),
        active_ms: Some(number_at(value, value.len().saturating_sub(8))).filter(|&ms| ms > 0),
    }
}

impl<'a> Stream<'a> {
    pub(super) fn group(self, name: &[u8]) -> Option<Group> {
        let (_, value) = self.find(&key(GROUP, &[name])).ok()?;
        Some(read_group(value))
    }

    /// The records with this prefix and a name after it, in the order of the names.
    fn named<T>(self, prefix: &[u8], read: fn(&[u8]) -> T) -> Vec<(&'a [u8], T)> {
        let all = self.prefixed(prefix).map(split_name);
        let mut all: Vec<_> = all.map(|(name, value)| (name, read(value))).collect();
        all.sort_unstable_by_key(|(name, _)| *name);
        all
    }

    /// The groups in the order of their names.
    pub(in crate::store) fn groups(self) -> Vec<(&'a [u8], Group)> {
        self.named(&[GROUP], read_group)
    }

    /// The consumers of a group in the order of their names.
    pub(in crate::store) fn consumers(self, group: &[u8]) -> Vec<(&'a [u8], Consumer)> {
        self.named(&key(CONSUMER, &[group]), read_consumer)
    }

    pub(super) fn count_consumers(self, group: &[u8]) -> usize {
        self.prefixed(&key(CONSUMER, &[group])).len()
    }

    pub(super) fn consumer(self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        let (_, value) = self.find(&key(CONSUMER, &[group, name])).ok()?;
        Some(read_consumer(value))
    }

    /// The pending entries of a group from an id on.
    pub(in crate::store) fn pending(
        self,
        group: &[u8],
        first: StreamId,
    ) -> impl ExactSizeIterator<Item = Pending<'a>> + use<'a> {
        let from = key_with_id(PENDING, &[group], first);
        let prefix = &from[..from.len() - ID_BYTES];
        let all = self.records(self.span(prefix, &from), prefix.len());
        all.map(Pending::read_with_id)
    }

    /// The pending entry of a group with the largest id.
    pub(super) fn last_pending(self, group: &[u8]) -> Option<Pending<'a>> {
        let prefix = key(PENDING, &[group]);
        let last = self.span(&prefix, &prefix).next_back()?;
        let record = self.records(last..last + 1, prefix.len()).next();
        record.map(Pending::read_with_id)
    }

    /// The pending entries of a consumer from an id on.
    pub(super) fn pending_of<'g>(
        self,
        group: &'g [u8],
        consumer: &[u8],
        first: StreamId,
    ) -> impl ExactSizeIterator<Item = Pending<'a>> + use<'a, 'g> {
        let from = key_with_id(PENDING_BY_CONSUMER, &[group, consumer], first);
        let prefix = &from[..from.len() - ID_BYTES];
        let ids = self.records(self.span(prefix, &from), prefix.len());
        ids.map(move |id| self.indexed(group, id_at(id, 0)))
    }

    fn indexed(self, group: &[u8], id: StreamId) -> Pending<'a> {
        let pending = self.pending_one(group, id);
        pending.unwrap_or_else(|| Pending::read(id, &[]))
    }

    pub(super) fn pending_one(self, group: &[u8], id: StreamId) -> Option<Pending<'a>> {
        let (_, value) = self.find(&key_with_id(PENDING, &[group], id)).ok()?;
        Some(Pending::read(id, value))
    }

    /// Up to `count` pending entries that XREADGROUP with CLAIM takes, the longest idle first.
    pub(super) fn claimable(
        self,
        group: &[u8],
        times: (u64, u64),
        count: usize,
    ) -> Vec<Pending<'a>> {
        self.claimable_if(group, times, count, &mut |id| self.entry(id).is_some())
    }

    /// The same, among those whose entry `exists`.
    pub(super) fn claimable_if(
        self,
        group: &[u8],
        (min_idle_ms, now_ms): (u64, u64),
        count: usize,
        exists: &mut dyn FnMut(StreamId) -> bool,
    ) -> Vec<Pending<'a>> {
        let is_idle = |pending: &Pending<'_>| pending.is_idle(min_idle_ms, now_ms);
        let exists = |pending: &Pending<'_>| exists(pending.id);
        let mut index = self.prefixed(&key(PENDING_BY_TIME, &[group]));
        // The first record only shows that the index exists.
        if index.next().is_some() {
            let all = index.map(|record| self.indexed(group, id_at(record, 8)));
            return all.take_while(is_idle).filter(exists).take(count).collect();
        }
        let all = self.pending(group, StreamId::default());
        let mut idle: Vec<Pending<'a>> = all.filter(is_idle).collect();
        idle.sort_unstable_by_key(|pending| pending.rank());
        idle.into_iter().filter(exists).take(count).collect()
    }

    /// Whether one of `groups` has not received or not acknowledged the entry with this id.
    pub(super) fn is_referenced(self, groups: &[(impl AsRef<[u8]>, Group)], id: StreamId) -> bool {
        let mut groups = groups.iter();
        groups.any(|(name, group)| id > group.last || self.pending_one(name.as_ref(), id).is_some())
    }

    /// Whether an entry from this id on may have been deleted.
    fn has_gaps_from(self, header: Header, id: StreamId, rules: Rules) -> bool {
        let is_within = |first| rules == Rules::Revised || first <= header.max_deleted;
        header.max_deleted != StreamId::default()
            && id <= header.max_deleted
            && self.first_id().is_some_and(is_within)
    }

    /// How many entries were ever added up to an id, if it can be known.
    fn count_up_to(self, header: Header, id: StreamId, rules: Rules) -> Option<u64> {
        let len = self.entries.len() as u64;
        if header.added == 0 {
            return Some(0);
        }
        if len == 0 && id <= header.last {
            return Some(header.added);
        }
        if rules == Rules::Revised && id != StreamId::default() && id < header.max_deleted {
            return None;
        }
        if id == header.last {
            return Some(header.added);
        }
        let first = self.first_id()?;
        let has_no_gaps = header.max_deleted == StreamId::default() || header.max_deleted < first;
        match id.cmp(&first) {
            _ if id > header.last || !has_no_gaps => None,
            Ordering::Less => Some(header.added - len),
            Ordering::Equal => Some(header.added - len + 1),
            Ordering::Greater => None,
        }
    }

    /// How many entries a group has not received yet, if it can be known.
    pub(super) fn lag(self, group: Group) -> Option<i64> {
        let header = self.header();
        let Some(first) = self.first_id() else {
            return Some(0);
        };
        if group.last < first && header.max_deleted < first {
            return Some(self.entries.len() as i64);
        }
        let has_gaps = self.has_gaps_from(header, group.last, Rules::Revised);
        let estimate = || self.count_up_to(header, group.last, Rules::Revised);
        let read = group.read.filter(|_| !has_gaps).or_else(estimate)?;
        Some((header.added as i64).wrapping_sub(read as i64))
    }

    /// A group after it has received the next entry, which has this id.
    fn advanced(self, header: Header, group: Group, id: StreamId, rules: Rules) -> Group {
        let is_counted = || match rules {
            Rules::Original => !self.has_gaps_from(header, id, rules),
            Rules::Revised => {
                self.first_id() <= Some(group.last)
                    && !self.has_gaps_from(header, group.last, rules)
            }
        };
        let read = match group.read {
            Some(read) if is_counted() => Some(read + 1),
            _ => self.count_up_to(header, id, rules),
        };
        Group { last: id, read }
    }
}

impl<'c> StreamMut<'c> {
    /// A group, which need not exist yet, for changes.
    pub(in crate::store) fn group<'s>(&'s mut self, name: &'s [u8]) -> GroupMut<'s, 'c> {
        let has_time_index = self.view().find(&key(PENDING_BY_TIME, &[name])).is_ok();
        GroupMut {
            stream: self,
            name,
            has_time_index,
        }
    }

    /// The groups, with copies of their names.
    pub(super) fn groups(&self) -> Vec<(Vec<u8>, Group)> {
        let all = self.view().groups().into_iter();
        all.map(|(name, group)| (name.to_vec(), group)).collect()
    }

    /// Indexes the record of a pending entry, given without its first byte.
    pub(super) fn index_loaded_pending(&mut self, record: &[u8]) {
        let (group, rest) = split_name(record);
        let key = Pending::read_with_id(rest).key_by_consumer(group);
        if let Some(key) = key.filter(|_| rest.len() >= ID_BYTES) {
            self.put(&key, &[]);
        }
    }
}

/// A consumer group that is being changed.
pub(in crate::store) struct GroupMut<'s, 'c> {
    pub(super) stream: &'s mut StreamMut<'c>,
    name: &'s [u8],
    has_time_index: bool,
}

impl GroupMut<'_, '_> {
    pub(super) fn view(&self) -> Stream<'_> {
        self.stream.view()
    }

    pub(super) fn state(&self) -> Group {
        self.view().group(self.name).unwrap_or_default()
    }

    pub(in crate::store) fn set_state(&mut self, group: Group) {
        let read = group.read.unwrap_or(u64::MAX).to_be_bytes();
        let value = [&group.last.to_bytes()[..], &read].concat();
        self.stream.put(&key(GROUP, &[self.name]), &value);
    }

    /// Deletes the group. Returns whether it existed.
    pub(super) fn delete(self) -> bool {
        for kind in [CONSUMER, PENDING, PENDING_BY_CONSUMER, PENDING_BY_TIME] {
            self.stream.delete_all(&key(kind, &[self.name]));
        }
        self.stream.delete(&key(GROUP, &[self.name]))
    }

    /// Sets the times of a consumer, which is created if necessary.
    pub(in crate::store) fn set_consumer(&mut self, name: &[u8], times: Consumer) {
        let both = [times.seen_ms, times.active_ms.unwrap_or(0)].map(u64::to_be_bytes);
        let stored = &both[..if times.is_single() { 1 } else { 2 }];
        (self.stream).put(&key(CONSUMER, &[self.name, name]), stored.as_flattened());
    }

    /// Records a command of a consumer, which `is_active` if it has got pending entries. Returns whether it is new.
    pub(super) fn touch(
        &mut self,
        name: &[u8],
        now_ms: u64,
        is_active: bool,
        rules: Rules,
    ) -> bool {
        let key = key(CONSUMER, &[self.name, name]);
        let found = self.view().find(&key);
        let before = found.ok().and_then(|(_, it)| read_consumer(it).active_ms);
        let active_ms = if is_active { Some(now_ms) } else { before };
        let times = [now_ms, active_ms.unwrap_or(0)].map(u64::to_be_bytes);
        let times = match rules {
            Rules::Original => &times[0],
            Rules::Revised => times.as_flattened(),
        };
        let found = found.map(|(at, _)| at);
        self.stream.put_at(found, &[&key, times]);
        found.is_err()
    }

    /// Deletes a consumer. Returns the number of its pending entries, which are deleted as well.
    pub(super) fn delete_consumer(&mut self, name: &[u8]) -> usize {
        let own = self.view().pending_of(self.name, name, StreamId::default());
        let own: Vec<StreamId> = own.map(|pending| pending.id).collect();
        for &id in &own {
            self.acknowledge(id);
        }
        self.stream.delete(&key(CONSUMER, &[self.name, name]));
        own.len()
    }

    /// The keys of a pending entry in the indexes.
    fn index_keys(&self, pending: Pending<'_>) -> [Option<Vec<u8>>; 2] {
        let by_time = self.has_time_index.then(|| pending.key_by_time(self.name));
        [pending.key_by_consumer(self.name), by_time]
    }

    /// Deletes a pending entry. Returns whether there was one.
    pub(super) fn acknowledge(&mut self, id: StreamId) -> bool {
        let Ok((at, value)) = self.view().find(&key_with_id(PENDING, &[self.name], id)) else {
            return false;
        };
        let keys = self.index_keys(Pending::read(id, value));
        self.stream.delete_at(&at);
        for key in keys.into_iter().flatten() {
            self.stream.delete(&key);
        }
        true
    }

    /// Adds or replaces a pending entry.
    pub(in crate::store) fn set_pending(&mut self, pending: Pending<'_>) {
        let key = key_with_id(PENDING, &[self.name], pending.id);
        let found = self.view().find(&key);
        let old = found.map(|(_, value)| self.index_keys(Pending::read(pending.id, value)));
        let numbers = [pending.stored_time(), pending.deliveries].map(u64::to_be_bytes);
        let consumer = pending.consumer.unwrap_or_default();
        let found = found.map(|(at, _)| at);
        (self.stream).put_at(found, &[&key, numbers.as_flattened(), consumer]);
        let keys = old.unwrap_or_default().into_iter();
        for (old, new) in keys.zip(self.index_keys(pending)) {
            if old != new {
                old.inspect(|key| _ = self.stream.delete(key));
                new.inspect(|key| self.stream.put(key, &[]));
            }
        }
    }

    /// Builds the index of the pending entries by time, unless it exists.
    pub(super) fn index_by_time(&mut self) {
        if !std::mem::replace(&mut self.has_time_index, true) {
            let all = self.view().pending(self.name, StreamId::default());
            let keys: Vec<Vec<u8>> = all.map(|it| it.key_by_time(self.name)).collect();
            self.stream.put(&key(PENDING_BY_TIME, &[self.name]), &[]);
            keys.iter().for_each(|key| self.stream.put(key, &[]));
        }
    }

    /// Receives up to `count` new entries, which become pending if there is a `consumer`. Returns their positions.
    pub(super) fn read_new(
        &mut self,
        consumer: Option<&[u8]>,
        count: usize,
        now_ms: u64,
        rules: Rules,
    ) -> Range<usize> {
        let (stream, state) = (self.view(), self.state());
        let (header, found) = (stream.header(), stream.positions_after(state.last));
        let found = found.start..found.start + found.len().min(count);
        let ids: Vec<StreamId> = stream.entries_at(found.clone()).map(|it| it.0).collect();
        if !ids.is_empty() {
            let advance = |state, &id: &StreamId| stream.advanced(header, state, id, rules);
            self.set_state(ids.iter().fold(state, advance));
        }
        for id in ids.into_iter().filter(|_| consumer.is_some()) {
            self.set_pending(Pending {
                id,
                at_ms: now_ms,
                deliveries: 1,
                consumer,
            });
        }
        found
    }
}

/// Whether a stream has a group.
///
/// # Errors
/// The entry has another type.
pub fn has_group(entry: Entry<'_>, group: &[u8]) -> Result<bool, &'static str> {
    Stream::of_entry(entry).map(|stream| stream.group(group).is_some())
}

/// Number of entries that a group has not received, `usize::MAX` if the command returns an error: there is no such
/// group, or the entry has another type.
pub fn count_undelivered(entry: Entry<'_>, group: &[u8]) -> usize {
    let count = |stream: Stream<'_>| Some(stream.positions_after(stream.group(group)?.last).len());
    let stream = Stream::of_entry(entry).ok();
    stream.and_then(count).unwrap_or(usize::MAX)
}

/// Number of the pending entries of a group, or of one of its consumers.
pub fn count_pending(entry: Entry<'_>, group: &[u8], consumer: Option<&[u8]>) -> usize {
    let first = StreamId::default();
    Stream::of_entry(entry).map_or(0, |stream| match consumer {
        Some(consumer) => stream.pending_of(group, consumer, first).len(),
        None => stream.pending(group, first).len(),
    })
}

/// Whether XREADGROUP with `>` has a result or an error. `claim_ms`: the argument of CLAIM.
pub fn has_result(entry: Entry<'_>, group: &[u8], claim_ms: Option<u64>, now_ms: u64) -> bool {
    let can_claim = |(stream, idle_ms): (Stream<'_>, u64)| {
        !stream.claimable(group, (idle_ms, now_ms), 1).is_empty()
    };
    let stream = Stream::of_entry(entry).ok();
    let has_news = |it: Stream<'_>| {
        it.group(group)
            .is_none_or(|own| it.last_id() > Some(own.last))
    };
    stream.is_none_or(has_news) || stream.zip(claim_ms).is_some_and(can_claim)
}

/// Whether a command without a result must still create a consumer, or update its time.
pub fn is_unseen(entry: Entry<'_>, group: &[u8], consumer: &[u8], now_ms: u64) -> bool {
    let stream = Stream::of_entry(entry).ok();
    let consumer = stream.and_then(|stream| stream.consumer(group, consumer));
    consumer.is_none_or(|it| now_ms.saturating_sub(it.seen_ms) >= UNSEEN_MS_MAX)
}
