//! Keeps the elements of a long value in a temporary file, so that a tool has only one part of it in memory.
//!
//! The parts cannot be passed on as they are read. A snapshot has other keys between them and does not mark the last
//! one, an RDB file has the length before the elements, and a write begins again if a reply is lost.
//!
//! The file has no name. The source may be encrypted, so the file always is, with a key that only this process has.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, mem};

use crate::command::modules::suggestions;
use crate::command::op::{Encoding, ValueType};
use crate::directory::opening::kernel_entropy;
use crate::disk::ReadOnly;
use crate::disk::encryption::{Cipher, KEY_BYTES};
use crate::disk::header::SALT_BYTES;
use crate::store::gatherer::{Piece, key_of, key_with, pieces};
use crate::store::serialized::value_of;
use crate::store::{Entry, modules};
use crate::tools::failure::Failure;
use crate::tools::streams::{Input, Output};
use crate::wire::rdb::Key;
use crate::wire::rdb::long::{LongValue, PartStore, Totals};
use crate::wire::rdb::value::{Part, Value};

/// A value with more bytes is spooled. The copies of a shorter one and the gaps that they leave in the heap take up to
/// thirty times its size, which must fit the memory of the smallest node.
pub(super) const LONG_BYTES: usize = 2 << 20;
/// Bytes of a part, plus the rest of its last element.
const PART_BYTES: usize = 128 << 10;

/// Whether a value can be divided into values of its type.
pub(super) fn has_parts(entry: Entry<'_>) -> bool {
    match entry.encoding.value_type() {
        ValueType::String => true,
        ValueType::Module => {
            entry.encoding.is_tree() && entry.type_name() == suggestions::TYPE.name
        }
        _ => entry.encoding.is_tree(),
    }
}

/// The key of a long value of a module that has no such parts. The long strings of its dump are spooled instead.
pub(super) fn module_key(db: u8, name: &[u8], entry: Entry<'_>) -> Result<Key, Failure> {
    let mut spool = Spool::new(Encoding::Plain)?;
    let mut result = Ok(());
    let outline = modules::saved(entry, &mut |bytes| {
        if result.is_ok() {
            // A chunk of a filter must not span two sub-filters.
            result = spool.add(bytes).and_then(|()| spool.end_part());
        }
        Part::Long(bytes.len())
    });
    result?;
    let mut key = key_with(db, name, entry.expire_at_ms, outline);
    if spool.totals.elements > 0 {
        let mut long = LongValue::new(key.value, spool.totals, Arc::new(spool.written));
        long.first_chunk = modules::first_chunk(entry);
        key.value = Value::Long(Box::new(long));
    }
    Ok(key)
}

/// A long value that is being written.
pub(super) struct Spool {
    output: Output<'static>,
    written: Written,
    totals: Totals,
    /// The elements of the next part.
    part: Vec<u8>,
}

/// The parts in the file.
struct Written {
    file: Input,
    cipher: Cipher,
    encoding: Encoding,
    places: Vec<Range<u64>>,
    /// The flat value without its elements.
    state: Vec<u8>,
}

impl Spool {
    /// Creates the file for a value that [has parts](has_parts).
    pub(super) fn new(encoding: Encoding) -> Result<Spool, Failure> {
        let output = Output::temporary("the temporary file of a long value")?;
        let mut secret = [0; KEY_BYTES];
        kernel_entropy()(&mut secret);
        let written = Written {
            file: output.written.clone(),
            // The secret is used for one file only, so it needs no salt.
            cipher: Cipher::new(&secret, &[0; SALT_BYTES]),
            encoding,
            places: Vec::new(),
            state: Vec::new(),
        };
        Ok(Spool {
            output,
            written,
            totals: Totals::default(),
            part: Vec::new(),
        })
    }

    /// Adds the next elements, as a snapshot has them.
    pub(super) fn add(&mut self, flat: &[u8]) -> Result<(), Failure> {
        for piece in pieces(self.written.encoding, flat) {
            match piece {
                Piece::State(record) => self.written.state.extend_from_slice(record),
                Piece::Elements(bytes) => self.part.extend_from_slice(bytes),
            }
            if self.part.len() >= PART_BYTES {
                self.end_part()?;
            }
        }
        Ok(())
    }

    /// Adds the value of `entry` as the last elements, and returns its key.
    pub(super) fn finish(mut self, db: u8, name: &[u8], entry: Entry<'_>) -> Result<Key, Failure> {
        let mut result = Ok(());
        entry.write_flat(&mut |flat| {
            if result.is_ok() {
                result = self.add(flat);
            }
        });
        result?;
        self.end_part()?;
        let outline = Entry {
            value: &self.written.state,
            large: None,
            ..entry
        };
        let mut key = key_of(db, name, outline);
        // A stream may consist of its consumer groups alone.
        if self.totals.elements > 0 {
            let long = LongValue::new(key.value, self.totals, Arc::new(self.written));
            key.value = Value::Long(Box::new(long));
        }
        Ok(key)
    }

    fn end_part(&mut self) -> Result<(), Failure> {
        if self.part.is_empty() {
            return Ok(());
        }
        let mut part = mem::take(&mut self.part);
        self.totals.add(&self.written.decode(&part));
        let Written { cipher, places, .. } = &mut self.written;
        cipher.encrypt(places.len() as u64, &[], &mut part);
        let begin = places.last().map_or(0, |place| place.end);
        places.push(begin..begin + part.len() as u64);
        self.output.write(&part)
    }
}

impl Written {
    fn decode(&self, flat: &[u8]) -> Value {
        // A module's value cannot be read without its type.
        let flat = match self.encoding {
            Encoding::ModuleTree => Cow::Owned([&self.state[..], flat].concat()),
            _ => Cow::Borrowed(flat),
        };
        let entry = Entry {
            value: &flat,
            expire_at_ms: None,
            encoding: self.encoding,
            large: None,
            continues: false,
        };
        value_of(entry, 0, 0)
    }
}

impl PartStore for Written {
    fn count(&self) -> usize {
        self.places.len()
    }

    fn read(&self, number: usize) -> Result<Value, String> {
        let name = &self.file.name;
        let place = &self.places[number];
        let mut bytes = vec![0; (place.end - place.start) as usize];
        let read = self.file.read_at(name, place.start, &mut bytes);
        read.map_err(|error| format!("cannot read {name}: {error}"))?;
        match self.cipher.decrypt(number as u64, &[], &mut bytes) {
            Some(flat) => Ok(self.decode(flat)),
            None => Err(format!(
                "{name} is damaged; TMPDIR selects another directory"
            )),
        }
    }
}

impl fmt::Debug for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parts", self.places.len())
    }
}
