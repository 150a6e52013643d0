//! A list or a stream as a key of a Redis dump, written part by part: it may not fit the memory.

use super::Entry;
use super::cold::blocks::ChunkedLength;
use super::gatherer::key_of;
use super::structures::records::{self, Records};
use crate::command::op::Encoding;
use crate::command::stream_id::{ID_BYTES, StreamId};
use crate::wire::rdb::file::{Encoder, OpenStream};

/// A key whose parts arrive in their order, without other keys between them.
pub struct LongDump {
    length: ChunkedLength,
    /// The elements that have not arrived.
    left: usize,
    /// How far the times of the store are ahead of the clock.
    ahead_ms: u64,
    /// Of a stream: the records that precede its entries, as a flat stream.
    state: Vec<u8>,
    /// The same, from its first entry on.
    stream: Option<OpenStream>,
}

impl LongDump {
    /// A key with this length, of which no part has arrived.
    pub fn new(length: ChunkedLength, ahead_ms: u64) -> LongDump {
        LongDump {
            length,
            left: length.elements,
            ahead_ms,
            state: Vec::new(),
            stream: None,
        }
    }

    /// Encodes the next part. Returns true if it is the last one.
    pub fn add(&mut self, db: u8, name: &[u8], part: Entry<'_>, encoder: &mut Encoder) -> bool {
        let (length, ahead_ms) = (self.length, self.ahead_ms);
        let key_with = |value: &[u8]| {
            let mut key = key_of(db, name, Entry { value, ..part });
            key.expire_earlier(ahead_ms);
            key
        };
        if part.encoding != Encoding::Stream {
            if !part.continues {
                encoder.begin_list(&key_with(&[]), length.elements);
            }
            self.left -= Records(part.value).map(|it| encoder.element(it)).count();
            return self.left == 0;
        }
        for record in Records(part.value) {
            let Some(entry) = record.strip_prefix(&[0]) else {
                records::push(&mut self.state, &[record]);
                continue;
            };
            let stream = self.stream.get_or_insert_with(|| {
                let key = key_with(&std::mem::take(&mut self.state));
                encoder.begin_stream(key, length.elements, length.bytes)
            });
            let (id, fields) = (StreamId::from_bytes(entry), Records(&entry[ID_BYTES..]));
            encoder.entry(stream, (id.ms, id.number), fields.collect());
            self.left -= 1;
        }
        self.left == 0
    }
}
