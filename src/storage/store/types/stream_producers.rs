//! Idempotent XADD: the latest messages of each producer of a [stream](super::stream), with the ids of their entries.
//!
//! A message expires by the time in its id. Readers ignore expired messages, and each new message removes some.

use twox_hash::XxHash3_128;

use super::stream::{
    IDEMPOTENCY, MESSAGE, MESSAGE_BY_ID, MESSAGE_BY_PRODUCER, Stream, StreamMut, id_at, key,
    key_with_id, number_at, push_names, split_name,
};
use crate::command::stream_id::{ID_BYTES, StreamId};
use crate::store::structures::cursor::Cursor;
use crate::wire::rdb::value::{Message, Producers};

/// The most expired messages that a new one removes.
const REMOVED_MAX: usize = 16;

/// The settings and counters of a stream.
#[derive(Clone, Copy)]
pub(super) struct Idempotency {
    /// How long a message is kept.
    pub(super) duration_seconds: u64,
    /// How many messages of one producer are kept.
    pub(super) messages_max: u64,
    /// Messages that were ever added.
    pub(super) added: u64,
    /// Messages that were sent again.
    pub(super) duplicates: u64,
}

impl Idempotency {
    /// The first id whose message has not expired.
    fn first_kept(self, now_ms: u64) -> StreamId {
        let duration_ms = self.duration_seconds.saturating_mul(1000);
        let ms = now_ms.saturating_add(1).saturating_sub(duration_ms);
        StreamId { ms, number: 0 }
    }
}

/// The name that IDMPAUTO gives a message: a hash of its fields and values, whatever their order is.
pub fn name_of_content<'f>(fields: impl Iterator<Item = (&'f [u8], &'f [u8])>) -> [u8; 16] {
    let hash = |(field, value)| XxHash3_128::oneshot(&key(0, &[field, value]));
    let sum = fields.map(hash).fold(0, u128::wrapping_add);
    sum.to_be_bytes()
}

/// The keys of a message in the two indexes. `names`: the producer and the message.
fn index_keys(names: [&[u8]; 2], id: StreamId) -> [Vec<u8>; 2] {
    let indexes = [(MESSAGE_BY_PRODUCER, 1), (MESSAGE_BY_ID, 0)];
    indexes.map(|(kind, before_id)| {
        let (before, after) = names.split_at(before_id);
        let mut key = Vec::with_capacity(1 + 2 * 4 + ID_BYTES + names[0].len() + names[1].len());
        key.push(kind);
        push_names(&mut key, before);
        key.extend_from_slice(&id.to_bytes());
        push_names(&mut key, after);
        key
    })
}

impl Stream<'_> {
    pub(super) fn idempotency(self) -> Idempotency {
        let found = self.find(&[IDEMPOTENCY]).ok();
        let number = |nth: usize| found.map(|(_, value)| number_at(value, 8 * nth));
        let default = Producers::default();
        Idempotency {
            duration_seconds: number(0).unwrap_or(default.duration_seconds),
            messages_max: number(1).unwrap_or(default.messages_max),
            added: number(2).unwrap_or(0),
            duplicates: number(3).unwrap_or(0),
        }
    }

    /// The settings, the counters, and the messages that have not expired.
    pub(in crate::store) fn producers(self, now_ms: u64) -> Producers {
        let settings = self.idempotency();
        let first = settings.first_kept(now_ms);
        let messages = self.prefixed(&[MESSAGE_BY_PRODUCER]).filter_map(|record| {
            let (producer, rest) = split_name(record);
            let id = id_at(rest, 0);
            (id >= first).then(|| Message {
                producer: producer.to_vec(),
                name: split_name(&rest[ID_BYTES..]).0.to_vec(),
                id: (id.ms, id.number),
            })
        });
        Producers {
            duration_seconds: settings.duration_seconds,
            messages_max: settings.messages_max,
            messages: messages.collect(),
            added: settings.added,
            duplicates: settings.duplicates,
        }
    }

    /// The record and the id of a message, also if it has expired.
    fn stored_message(self, names: [&[u8]; 2]) -> Option<(Cursor, StreamId)> {
        let (at, value) = self.find(&key(MESSAGE, &names)).ok()?;
        Some((at, id_at(value, 0)))
    }

    /// The id of the entry that a message of a producer has added.
    pub(super) fn message(self, names: [&[u8]; 2], now_ms: u64) -> Option<StreamId> {
        let (_, id) = self.stored_message(names)?;
        (id >= self.idempotency().first_kept(now_ms)).then_some(id)
    }

    /// The numbers of producers and of messages that have not expired.
    pub(super) fn count_messages(self, now_ms: u64) -> (usize, usize) {
        let first = self.idempotency().first_kept(now_ms);
        let mut rest = self.span(&[MESSAGE_BY_PRODUCER], &[MESSAGE_BY_PRODUCER]);
        let (mut producers, mut messages) = (0, 0);
        while let Some(record) = self.records(rest.clone(), 1).next() {
            let from = key_with_id(MESSAGE_BY_PRODUCER, &[split_name(record).0], first);
            let kept = self.span(&from[..from.len() - ID_BYTES], &from);
            producers += usize::from(!kept.is_empty());
            messages += kept.len();
            rest.start = kept.end;
        }
        (producers, messages)
    }
}

impl StreamMut<'_> {
    pub(super) fn change_idempotency(&mut self, change: impl FnOnce(&mut Idempotency)) {
        let mut it = self.view().idempotency();
        change(&mut it);
        self.set_idempotency(it);
    }

    fn set_idempotency(&mut self, it: Idempotency) {
        let numbers = [
            it.duration_seconds,
            it.messages_max,
            it.added,
            it.duplicates,
        ];
        self.put(&[IDEMPOTENCY], numbers.map(u64::to_be_bytes).as_flattened());
    }

    /// The inverse of [`Stream::producers`], for a new stream.
    pub(in crate::store) fn set_producers(&mut self, all: &Producers, now_ms: u64) {
        if *all == Producers::default() {
            return;
        }
        self.change_idempotency(|it| {
            (it.duration_seconds, it.messages_max) = (all.duration_seconds, all.messages_max);
        });
        for message in &all.messages {
            let (ms, number) = message.id;
            self.add_message(
                [&message.producer, &message.name],
                StreamId { ms, number },
                now_ms,
            );
        }
        self.change_idempotency(|it| (it.added, it.duplicates) = (all.added, all.duplicates));
    }

    /// Remembers a message. The oldest one of its producer is forgotten if there are too many.
    pub(super) fn add_message(&mut self, names: [&[u8]; 2], id: StreamId, now_ms: u64) {
        let settings = self.view().idempotency();
        let first = settings.first_kept(now_ms);
        for _ in 0..REMOVED_MAX {
            let record = match self.view().seek(&[MESSAGE_BY_ID]).1 {
                Some([MESSAGE_BY_ID, oldest @ ..]) if id_at(oldest, 0) < first => oldest.to_vec(),
                _ => break,
            };
            let (producer, rest) = split_name(&record[ID_BYTES..]);
            self.remove_message([producer, split_name(rest).0]);
        }
        self.remove_message(names);
        let mut own = self.view().prefixed(&key(MESSAGE_BY_PRODUCER, &names[..1]));
        let is_full = own.len() as u64 >= settings.messages_max;
        let oldest = own.next().filter(|_| is_full).map(<[u8]>::to_vec);
        drop(own);
        if let Some(oldest) = oldest {
            self.remove_message([names[0], split_name(&oldest[ID_BYTES..]).0]);
        }
        self.put(&key(MESSAGE, &names), &id.to_bytes());
        self.index_message(names, id);
        let added = settings.added + 1;
        self.set_idempotency(Idempotency { added, ..settings });
    }

    fn index_message(&mut self, names: [&[u8]; 2], id: StreamId) {
        for key in index_keys(names, id) {
            self.put(&key, &[]);
        }
    }

    /// Indexes the record of a message, given without its first byte.
    pub(super) fn index_loaded_message(&mut self, record: &[u8]) {
        let (producer, rest) = split_name(record);
        let (message, id) = split_name(rest);
        self.index_message([producer, message], id_at(id, 0));
    }

    fn remove_message(&mut self, names: [&[u8]; 2]) {
        if let Some((at, id)) = self.view().stored_message(names) {
            self.delete_at(&at);
            for key in index_keys(names, id) {
                self.delete(&key);
            }
        }
    }

    /// Forgets the messages of all producers.
    pub(super) fn clear_messages(&mut self) {
        for kind in [MESSAGE, MESSAGE_BY_PRODUCER, MESSAGE_BY_ID] {
            self.delete_all(&[kind]);
        }
    }
}
