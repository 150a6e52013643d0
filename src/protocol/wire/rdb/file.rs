//! Writes a dump.
//!
//! The dialect of Redis has version 10, which Redis 7.0 and later and every Valkey load. The exception is a hash with
//! fields that expire: it has type 24, which Redis knows since 7.4 and accepts in any version. Valkey has another type
//! for it, and version 80. Likewise, a stream with idempotent producers or released entries has type 27 of Redis 8.8.

use crc::{Digest, Table};

use super::input::CRC64;
use super::long::LongValue;
use super::module::OpenModule;
use super::output::{length, string};
use super::packed::TrailingLength;
use super::value::{Id, Stream, Value};
use super::write::{Dialect, ElementLayout, encoded, stream_kind};
use super::{Key, LIBRARY, read, stream};
use crate::wire::request::OwnedArgs;

const END: u8 = 255;
const DATABASE: u8 = 254;
const EXPIRY_MS: u8 = 252;

/// Encodes a dump piece by piece.
pub struct Encoder {
    dialect: Dialect,
    form: TrailingLength,
    /// Bytes that were not taken yet.
    out: Vec<u8>,
    /// Of the bytes that were taken.
    digest: Digest<'static, u64, Table<16>>,
    db: Option<u64>,
}

/// A stream of which an [`Encoder`] has not got all entries.
pub struct OpenStream {
    kind: u8,
    /// Its entries are those of the next node.
    stream: Box<Stream>,
    node_entries: usize,
    first: Option<Id>,
    len: usize,
    /// The entries that have not been added.
    left: usize,
}

/// A [`LongValue`] of which an [`Encoder`] has not got all parts.
pub struct OpenValue(Format);

enum Format {
    Elements(ElementLayout),
    Stream(OpenStream),
    Module(OpenModule),
}

impl Encoder {
    /// Begins a dump.
    pub fn new(dialect: Dialect) -> Encoder {
        let header = match dialect {
            Dialect::Marline | Dialect::Redis | Dialect::Redis7 => b"REDIS0010",
            Dialect::Valkey => b"VALKEY080",
        };
        Encoder {
            dialect,
            form: TrailingLength::Padded,
            out: header.to_vec(),
            digest: CRC64.digest(),
            db: None,
        }
    }

    /// Begins a dump of Redis 8.8, for values with a [disputed length](Value::has_disputed_length). All later releases
    /// read these correctly, and earlier ones refuse the file.
    pub fn for_disputed_lengths() -> Encoder {
        Encoder {
            form: TrailingLength::Short,
            out: b"REDIS0014".to_vec(),
            ..Encoder::new(Dialect::Redis)
        }
    }

    /// Adds a key, unless its value was skipped. The databases may be in any order. A long value needs
    /// [`begin_long`](Self::begin_long) instead.
    pub fn key(&mut self, key: &Key) {
        let value = encoded(&key.value, self.dialect, self.form);
        let Some((&kind, value)) = value.split_first() else {
            return;
        };
        self.begin_key(key, kind);
        self.out.extend_from_slice(value);
    }

    /// Adds all of a key but its value, which has the type `kind`.
    fn begin_key(&mut self, key: &Key, kind: u8) {
        if self.db.replace(key.db) != Some(key.db) {
            self.out.push(DATABASE);
            length(key.db, &mut self.out);
        }
        if let Some(at_ms) = key.expires_ms {
            self.out.push(EXPIRY_MS);
            self.out.extend(at_ms.to_le_bytes());
        }
        self.out.push(kind);
        string(&key.name, &mut self.out);
    }

    /// Begins a key that is a list. So many [elements](Self::element) follow.
    pub fn begin_list(&mut self, key: &Key, len: usize) {
        self.begin_key(key, read::LIST);
        length(len as u64, &mut self.out);
    }

    /// Adds the next element of a list.
    pub fn element(&mut self, element: &[u8]) {
        string(element, &mut self.out);
    }

    /// Begins a key whose value is a stream without entries. `len` [entries](Self::entry) with about so many bytes
    /// follow, at least one.
    pub fn begin_stream(&mut self, mut key: Key, len: usize, bytes: usize) -> OpenStream {
        let Value::Stream(stream) = std::mem::replace(&mut key.value, Value::String(Vec::new()))
        else {
            unreachable!("the key is a stream");
        };
        let (kind, node_entries) = (
            stream_kind(&stream, self.dialect),
            stream::entries_per_node(bytes / len),
        );
        self.begin_key(&key, kind);
        length(len.div_ceil(node_entries) as u64, &mut self.out);
        OpenStream {
            kind,
            stream,
            node_entries,
            first: None,
            len,
            left: len,
        }
    }

    /// Adds the next entry of a stream. The last one ends its key.
    pub fn entry(&mut self, open: &mut OpenStream, id: Id, fields: OwnedArgs) {
        let (first, entries) = (*open.first.get_or_insert(id), &mut open.stream.entries);
        entries.push((id, fields));
        open.left -= 1;
        if entries.len() == open.node_entries || open.left == 0 {
            stream::write_node(entries, self.form, &mut self.out);
            entries.clear();
        }
        if open.left == 0 {
            stream::write_state(open.kind, &open.stream, open.len, first, &mut self.out);
        }
    }

    /// Begins a key whose value is `long`. All of its [parts](Self::part) follow.
    pub fn begin_long(&mut self, key: &Key, long: &LongValue) -> OpenValue {
        let totals = long.totals;
        if matches!(long.outline, Value::Stream(_)) {
            let outline = Key {
                name: key.name.clone(),
                value: long.outline.clone(),
                ..*key
            };
            let open = self.begin_stream(outline, totals.elements, totals.bytes);
            return OpenValue(Format::Stream(open));
        }
        if let Value::Module(outline) = &long.outline {
            self.begin_key(key, read::MODULE);
            let open = OpenModule::begin(outline, totals.elements, &mut self.out);
            return OpenValue(Format::Module(open));
        }
        let layout = ElementLayout::new(&long.outline, totals.earliest_ms, self.dialect);
        self.begin_key(key, layout.kind);
        layout.write_head(totals.elements, &mut self.out);
        OpenValue(Format::Elements(layout))
    }

    /// Adds the next part of a long value.
    pub fn part(&mut self, open: &mut OpenValue, part: Value) {
        match (&mut open.0, part) {
            (Format::Elements(layout), part) => layout.write_elements(&part, &mut self.out),
            (Format::Module(open), part) => open.add(&part, &mut self.out),
            (Format::Stream(open), Value::Stream(part)) => {
                for (id, fields) in part.entries {
                    self.entry(open, id, fields);
                }
            }
            (Format::Stream(_), _) => unreachable!("the parts of a stream are streams"),
        }
    }

    /// Adds a function library.
    pub fn library(&mut self, code: &[u8]) {
        self.out.push(LIBRARY);
        string(code, &mut self.out);
    }

    /// Number of bytes that [`Encoder::take`] would return.
    pub fn pending_bytes(&self) -> usize {
        self.out.len()
    }

    /// Returns the next bytes of the dump.
    pub fn take(&mut self) -> Vec<u8> {
        self.digest.update(&self.out);
        std::mem::take(&mut self.out)
    }

    /// Returns the last bytes of the dump.
    pub fn finish(mut self) -> Vec<u8> {
        self.out.push(END);
        let mut out = self.take();
        out.extend(self.digest.finalize().to_le_bytes());
        out
    }
}
