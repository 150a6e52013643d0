//! Reads dumps of Redis and Valkey (RDB files); [`mod@file`] writes them.
//!
//! ```text
//!   REDIS0010 | VALKEY080                     magic, version in four or three digits
//!   ( opcode …                                aux fields, database, size hints, expiry of the next key, functions
//!   | type  key  value )*                     the key is a string, the value depends on the type
//!   255  CRC64 (8, since version 5)           of all bytes before it; 0: not computed
//!   mark (40 hex digits)                      only in the output of `redis-cli --rdb -`
//!
//!   length   00xxxxxx | 01xxxxxx x | 10000000 x4 | 10000001 x8      big-endian, unlike everything else
//!   string   length bytes | 11000000 i8 | 11000001 i16 | 11000010 i32 | 11000011 packed-length length LZF
//! ```
//!
//! Versions up to 17 (Redis 8.12) are supported, and 80 and 81 (Valkey 9), in which the types from 22 on have other
//! formats. Types that Marline lacks and the values of unwanted modules are skipped and reported. Sources: `src/rdb.c`
//! and `src/rdb.h` of Redis and of Valkey, their dumps, and the LZF format (liblzf by Marc Lehmann).
//!
//! Invariants: no input causes a panic. Memory grows with the input, by up to the factor 88 of LZF. Only for a
//! [bitmap](write::bitmap_bytes) is it allocated by a length in the file. The checksum is at the end, so a program that
//! must not act on a damaged file reads it twice.
//!
//! Deliberately absent: the state of modules, except [search indexes](index); module values from before Redis 4.0 GA
//! and functions from before 7.0 GA, whose length cannot be determined.

mod bitmap;
pub mod error;
pub mod file;
pub mod index;
mod input;
pub mod long;
mod module;
mod output;
mod packed;
mod read;
mod stream;
mod template;
pub mod value;
pub mod write;

use std::borrow::Cow;
use std::io::Read;
use std::ops::RangeInclusive;

use super::number::parse_u64;
use error::RdbError;
use index::Index;
use input::Input;
use value::Value;

/// The latest supported version.
const VERSION_MAX: u32 = 17;
/// The version of Redis 8.10, the first one with templates of hashes.
const VERSION_WITH_TEMPLATES: u32 = 15;
/// The versions of Valkey 9, which Redis does not write.
const VALKEY_VERSIONS: RangeInclusive<u32> = 80..=81;
/// Opcode of a library of functions: its code follows.
const LIBRARY: u8 = 245;
/// Length of the mark with which a server without a disk ends a dump for a replica.
const MARK_BYTES: usize = 40;
/// The aux field with the database that is selected in the stream of commands after the dump.
const STREAM_DB: &[u8] = b"repl-stream-db";
/// The aux fields that are 1 in the dump with which an append-only file begins: since Redis 7.0, and before.
const AOF_BASE: [&[u8]; 2] = [b"aof-base", b"aof-preamble"];
/// The first version with a checksum.
const VERSION_WITH_SUM: u32 = 5;

/// An item of a dump.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The state of the module with this name besides its keys. A module writes it even if it was never used.
    Module(String),
    /// The definition of a search index.
    Index(Index),
    /// Search indexes that cannot be converted, as a text for messages.
    UnknownIndexes(String),
    /// The next key is protected from eviction, which Marline cannot do.
    Protection,
    /// A key and its value.
    Key(Key),
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// A skipped item that is not a key, with its name.
    Skipped(Cow<'static, str>),
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq)]
pub struct Key {
    /// Number of the database.
    pub db: u64,
    /// Name of the key.
    pub name: Vec<u8>,
    /// Expiry in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// Value of the key.
    pub value: Value,
}

impl Key {
    /// Lets the key and its fields expire earlier by this time.
    pub fn expire_earlier(&mut self, ms: u64) {
        self.expires_ms = self.expires_ms.map(|at| at.saturating_sub_unsigned(ms));
        self.value.expire_earlier(ms);
    }
}

/// Reads a dump.
pub struct Rdb<R> {
    input: Input<R>,
    version: u32,
    db: u64,
    stream_db: u64,
    is_aof_base: bool,
    is_ended: bool,
    /// The expiry of the next key.
    expires_ms: Option<i64>,
    /// Indexes that are read, and not returned yet.
    indexes: std::vec::IntoIter<Index>,
}

impl<R: Read> Rdb<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// The source is not a dump, or its version is not supported.
    pub fn new(source: R) -> Result<Rdb<R>, RdbError> {
        let mut input = Input::new(source);
        let magic: [u8; 9] = input.array()?;
        let (digits, supported) = match magic.strip_prefix(b"VALKEY") {
            Some(digits) => (Some(digits), VALKEY_VERSIONS),
            None => (magic.strip_prefix(b"REDIS"), 1..=VERSION_MAX),
        };
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_digit));
        let number = |number, digit: &u8| number * 10 + u32::from(digit - b'0');
        let Some(version) = digits.map(|digits| digits.iter().fold(0, number)) else {
            return Err(input.error("not a backup, and not a dump of Redis or Valkey"));
        };
        if !supported.contains(&version) {
            let (first, last) = supported.into_inner();
            let reason = format!("version {version} is not supported, only {first} to {last}");
            return Err(input.error(reason));
        }
        Ok(Rdb {
            input,
            version,
            db: 0,
            stream_db: 0,
            is_aof_base: false,
            is_ended: false,
            expires_ms: None,
            indexes: Default::default(),
        })
    }

    /// Reads the values of a module instead of skipping them, if the name of their type `is_wanted`.
    pub fn with_modules(mut self, is_wanted: fn(&str) -> bool) -> Rdb<R> {
        self.input.is_module_wanted = is_wanted;
        self
    }

    /// The version of the format.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The database of the first commands that a server sends to a replica after the dump.
    pub fn stream_db(&self) -> u64 {
        self.stream_db
    }

    /// Whether the dump is the base of an append-only file. It is known after the first item.
    pub fn is_aof_base(&self) -> bool {
        self.is_aof_base
    }

    fn is_of_valkey(&self) -> bool {
        VALKEY_VERSIONS.contains(&self.version)
    }

    fn is_of_redis_8_10(&self) -> bool {
        self.version >= VERSION_WITH_TEMPLATES && !self.is_of_valkey()
    }

    /// Number of bytes read.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// Returns the next item, or `None` at the end of the file if the checksum is valid.
    ///
    /// # Errors
    /// The dump is incomplete or damaged, or contains an item that cannot be skipped. Reading cannot continue.
    pub fn next_event(&mut self) -> Result<Option<Event>, RdbError> {
        while !self.is_ended {
            if let Some(index) = self.indexes.next() {
                return Ok(Some(Event::Index(index)));
            }
            let opcode = self.input.byte()?;
            match opcode {
                255 => self.end()?,
                254 => self.db = self.input.length()?,
                253 => {
                    let seconds = i32::from_le_bytes(self.input.array()?);
                    self.expires_ms = Some(i64::from(seconds) * 1000);
                }
                252 => self.expires_ms = Some(i64::from_le_bytes(self.input.array()?)),
                251 => self.lengths(2)?,
                250 => {
                    let (name, value) = (self.input.string()?, self.input.string()?);
                    self.is_aof_base |= AOF_BASE.contains(&name.as_slice()) && value == b"1";
                    if name == STREAM_DB {
                        self.stream_db = parse_u64(&value).unwrap_or_default();
                    }
                }
                249 => self.input.skip(1)?,
                248 => self.lengths(1)?,
                247 => {
                    if let Some(event) = self.module_state()? {
                        return Ok(Some(event));
                    }
                }
                246 => {
                    let reason = "functions of a preview version of Redis 7.0 cannot be skipped";
                    return Err(self.input.error(reason));
                }
                LIBRARY => return Ok(Some(Event::Library(self.input.string()?))),
                244 => self.lengths(3)?,
                243 if self.is_of_valkey() => {
                    self.input.skip_string()?;
                    let ranges = self.input.length()?;
                    for _ in 0..ranges {
                        self.lengths(2)?;
                    }
                    return Ok(Some(Event::Skipped("unfinished migration of slots".into())));
                }
                // Metadata that modules have attached to the next key.
                243 => {
                    for _ in 0..self.input.length()? {
                        self.input.skip(4)?;
                        module::skip(&mut self.input)?;
                    }
                }
                242 if self.is_of_redis_8_10() => template::define(&mut self.input)?,
                241 if self.is_of_redis_8_10() => return Ok(Some(Event::Protection)),
                kind => return self.key(kind).map(Event::Key).map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the state of a module. Returns the event for it, unless it is converted or empty.
    fn module_state(&mut self) -> Result<Option<Event>, RdbError> {
        let id = self.input.length()?;
        self.lengths(2)?;
        let name = module::name(id);
        let convert = match name.as_str() {
            index::REDISEARCH => index::convert,
            index::DICTIONARIES => index::convert_dictionaries,
            _ => {
                // Some modules save a count in every dump, also if they were never used.
                let has_state = !module::skip(&mut self.input)?.is_empty();
                return Ok(has_state.then_some(Event::Module(name)));
            }
        };
        match convert(module::version(id), &module::parts(&mut self.input)?) {
            Ok(all) => self.indexes = all.into_iter(),
            Err(lost) => return Ok(Some(Event::UnknownIndexes(lost))),
        }
        Ok(None)
    }

    fn lengths(&mut self, count: usize) -> Result<(), RdbError> {
        for _ in 0..count {
            self.input.length()?;
        }
        Ok(())
    }

    fn key(&mut self, kind: u8) -> Result<Key, RdbError> {
        read::require_known(kind, self.version, &self.input)?;
        let name = self.input.string()?;
        let value = read::read(kind, self.is_of_valkey(), &mut self.input)?;
        Ok(Key {
            db: self.db,
            name,
            expires_ms: self.expires_ms.take(),
            value,
        })
    }

    /// Whether the rest of the file is the mark at the end of a replica's dump.
    fn is_at_mark(&mut self) -> Result<bool, RdbError> {
        let mark = self.input.array::<MARK_BYTES>();
        let is_mark = mark.is_ok_and(|mark| mark.iter().all(u8::is_ascii_hexdigit));
        Ok(is_mark && self.input.is_at_end()?)
    }

    /// Verifies the checksum after the last opcode, and the end of the file.
    fn end(&mut self) -> Result<(), RdbError> {
        if self.version >= VERSION_WITH_SUM {
            let computed = self.input.checksum();
            let at = self.offset();
            let stored = u64::from_le_bytes(self.input.array()?);
            if stored != 0 && stored != computed {
                let reason = "checksum mismatch: the file is damaged";
                return Err(RdbError {
                    offset: at,
                    reason: reason.to_owned(),
                });
            }
        }
        if !self.input.is_at_end()? && !self.is_at_mark()? {
            let reason = "there is data after the end (is this an append-only file that begins with a dump?)";
            return Err(self.input.error(reason));
        }
        self.is_ended = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
