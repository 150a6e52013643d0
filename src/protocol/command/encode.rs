//! Changes as bytes for the log, which replicas apply and a restarted node replays; and as text, which shows the log.
//!
//! ```text
//! change = tag, key as a string, fields        an operation: the tables in string.rs, bitmap.rs and generic.rs
//!        | 11, database, operation             the same in another database than 0
//!        | 10                                  FLUSHALL
//!        | 12, database                        FLUSHDB
//!        | 13, database, database              SWAPDB
//!        | 14, id (fixed), reply as a string   the reply to a command, kept in case the command is repeated
//!        | 15, id (fixed), RESP3, number       so many operations follow whose replies are kept as that of EXEC
//!        | 16, kind, database, key, database, key    RENAME (0), MOVE (1) or COPY (2) of the first key to the second
//!        | 78, replies                         replies of a [client session](super::session)
//!        | 79, session (fixed), numbers as a string    its finished numbers
//!        | 7a, record as a string              the record of a [loan](super::loan)
//! ```
//!
//! The fields stand in the order of the table, each as its type is written; see [`field`](super::field). These have
//! forms of their own:
//!
//! ```text
//! SET        options, value as a string, a time if the options say so
//!            options: bits 0..=1 expiry, bits 2..=3 condition code (0: none), bits 4..=5 answer code
//! GETEX      expiry, a time if it is 2; the same in HGETEX and HSETEX
//! BITFIELD   number of subcommands, then for each: form, bits, offset as a number, operand (fixed) unless it is GET
//!            form: bits 0..=1 verb (0 GET, 1 SET, 2 INCRBY), bits 2..=3 overflow code, bit 4 signed
//!
//! expiry     0 SET and HSETEX clear, GETEX and HGETEX keep; 1 the other way round; 2 at a time
//!
//! SET k v            01 01 6b 00 01 76
//!                    |  |  k  |  |  v
//!                    |  |     |  length of the value
//!                    |  |     options: no expiry, no condition, answers OK
//!                    |  length of the key
//!                    tag
//! ```
//!
//! Times are unix milliseconds, fixed. The form of the reply is part of a change, because the node that the client is
//! connected to replies from what it decoded.
//!
//! The text of a change is a command that a client could send, with absolute times. It has the same effect on the
//! data, except for the encoding that a value keeps in RENAME, COPY or BITOP, and the expiry of its fields.
//!
//! Tags and codes never change their meaning: logs outlive the program that wrote them. A new operation takes an
//! unused tag from 1 to 7f; 0 is none, so that zeros are not read as a change, and the upper half is reserved for
//! longer tags. `tests/golden/operations.txt` has the bytes of every operation.
//!
//! Invariants: a change has exactly one encoding; a decoded operation satisfies what [`op`](super::op) demands.
//!
//! Not here: the index of a change and the time at which it is applied, which belong to the log.

use super::binary::{Coded, Malformed, Reader, put_fixed, put_number, put_string};
use super::field::{Field, Line};
use super::loan::{self, Record};
use super::modules::{ModuleType, search};
use super::op::{
    Action, DATABASE, Encoding, Event, ExpireCondition, FINISHED, FLUSH, FLUSH_DATABASE,
    GetExExpiry, INDEX, LOAN, Op, REPLIES, REPLY, SWAP_DATABASES, Set, SetAnswer, SetCondition,
    SetExpiry, TRANSACTION, TRANSFER, ValueType,
};
use super::operands::{FIELD_EXPIRY_MARK, SCORE_BYTES, score_of};
use super::session::{Replies, decode_numbers};
use super::stream_id::ID_BYTES;
use super::stream_log;
use super::stream_options::StreamOptions;
use super::strings::Strings;
use crate::config::{DATABASES, KEY_BYTES_MAX};
use crate::wire::number;

/// Expiry code that is followed by a time.
const AT: u8 = 2;

/// A change to a shard.
#[derive(Debug, Clone, PartialEq)]
pub enum Change<'a> {
    /// An operation that writes.
    One(Op<'a>),
    /// All keys are deleted.
    Flush,
    /// All keys of a database are deleted.
    FlushDatabase(u8),
    /// Two databases are exchanged.
    SwapDatabases(u8, u8),
    /// The reply to the command before it, which has this id.
    Reply(u64, &'a [u8]),
    /// The beginning of a transaction.
    Transaction(Transaction),
    /// A key gets the value and the expiry of another one of the same shard.
    Transfer(Transfer<'a>),
    /// The replies to requests of a client session.
    Replies(Replies<'a>),
    /// The requests of a client session with these numbers are never executed again.
    Finished(u64, &'a [u8]),
    /// The encoded [`Record`] of a loan.
    Loan(&'a [u8]),
    /// A command such as FT.CREATE changes the definitions of a database.
    Index(u8, Strings<'a>),
}

/// RENAME, MOVE or COPY, after its conditions were checked. The destination is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer<'a> {
    /// The command.
    pub kind: TransferKind,
    /// Database and key of the source.
    pub from: (u8, &'a [u8]),
    /// Database and key of the destination.
    pub to: (u8, &'a [u8]),
}

/// The command of a [`Transfer`], with its code in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferKind {
    /// RENAME, RENAMENX.
    Rename = 0,
    /// MOVE.
    Move = 1,
    /// COPY.
    Copy = 2,
}

impl TransferKind {
    /// The events of the source, if it is removed, and of the destination.
    pub fn events(self) -> (Option<Event>, Event) {
        match self {
            TransferKind::Rename => (Some(Event::RenameFrom), Event::RenameTo),
            TransferKind::Move => (Some(Event::MoveFrom), Event::MoveTo),
            TransferKind::Copy => (None, Event::CopyTo),
        }
    }
}

impl<'a> Transfer<'a> {
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let kind = match reader.byte()? {
            0 => TransferKind::Rename,
            1 => TransferKind::Move,
            2 => TransferKind::Copy,
            code => {
                return Err(Malformed::Code {
                    field: "the kind of a transfer",
                    code,
                });
            }
        };
        let mut key = || {
            let (db, len) = (database(reader)?, reader.key_len()?);
            Ok((db, reader.bytes(len)?))
        };
        Ok(Transfer {
            kind,
            from: key()?,
            to: key()?,
        })
    }

    /// Writes commands that a client could send; MOVE fails if the destination exists, which was checked.
    fn describe(&self, line: &mut Line) {
        line.word(["RENAME", "MOVE", "COPY"][self.kind as usize]);
        line.argument(self.from.1);
        if self.kind != TransferKind::Move {
            line.argument(self.to.1);
        }
        match self.kind {
            TransferKind::Rename => {}
            TransferKind::Move => line.number(self.to.0),
            TransferKind::Copy => line.word(&format!("DB {} REPLACE", self.to.0)),
        }
    }
}

/// A transaction whose reply is kept: it consists of the replies to the next operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The id of EXEC.
    pub id: u64,
    /// Whether the replies are in RESP3, not RESP2.
    pub is_resp3: bool,
    /// Number of operations, at least 1.
    pub count: u64,
}

impl Change<'_> {
    /// The database that it concerns; 0 if that is not a single one.
    pub fn db(&self) -> u8 {
        match self {
            Change::One(op) => op.db,
            Change::FlushDatabase(db) | Change::Index(db, _) => *db,
            Change::Transfer(transfer) => transfer.from.0,
            Change::Flush
            | Change::SwapDatabases(..)
            | Change::Reply(..)
            | Change::Transaction(_)
            | Change::Replies(_)
            | Change::Finished(..)
            | Change::Loan(_) => 0,
        }
    }

    /// Whether it concerns replies or loans instead of keys.
    pub fn is_bookkeeping(&self) -> bool {
        matches!(
            self,
            Change::Reply(..)
                | Change::Transaction(_)
                | Change::Replies(_)
                | Change::Finished(..)
                | Change::Loan(_)
        )
    }

    /// The file format that it needs, if it defines an index or writes a value of a module type.
    pub fn module_format(&self) -> Option<u16> {
        match self {
            Change::One(op) => op.action.module_format(),
            Change::Index(_, command) => Some(search::format(command.iter())),
            _ => None,
        }
    }
}

impl ModuleType {
    /// The file format that a flat value needs, if it has a module type.
    #[inline]
    pub fn format_of_value(encoding: Encoding, flat: &[u8]) -> Option<u16> {
        let number = match encoding {
            Encoding::ModuleBytes => flat.first(),
            // The first record has the number, after its length.
            Encoding::ModuleFlat | Encoding::ModuleTree => flat.get(1),
            _ => None,
        };
        Some(ModuleType::of(*number?)?.format)
    }
}

impl Action<'_> {
    /// The file format that it needs, if it writes a value of a module type.
    #[inline]
    pub fn module_format(&self) -> Option<u16> {
        match self {
            Action::Put {
                encoding, value, ..
            } => ModuleType::format_of_value(*encoding, value),
            Action::ModuleWrite { call } => Some(ModuleType::of(call.number)?.format),
            _ => None,
        }
    }
}

/// Appends the bytes of `change`.
///
/// # Panics
/// The operation only reads, or its key is longer than `config::KEY_BYTES_MAX`.
pub fn encode(change: &Change<'_>, out: &mut Vec<u8>) {
    match change {
        Change::One(op) => encode_op(op, out),
        Change::Flush => out.push(FLUSH),
        Change::FlushDatabase(db) => out.extend([FLUSH_DATABASE, *db]),
        Change::SwapDatabases(one, other) => out.extend([SWAP_DATABASES, *one, *other]),
        Change::Reply(id, reply) => {
            out.push(REPLY);
            put_fixed(*id, out);
            put_string(reply, out);
        }
        Change::Transaction(it) => {
            out.push(TRANSACTION);
            put_fixed(it.id, out);
            out.push(u8::from(it.is_resp3));
            put_number(it.count, out);
        }
        Change::Replies(replies) => {
            out.push(REPLIES);
            replies.encode(out);
        }
        Change::Finished(session, numbers) => {
            out.push(FINISHED);
            put_fixed(*session, out);
            put_string(numbers, out);
        }
        Change::Index(db, command) => {
            out.extend([INDEX, *db]);
            command.encode(out);
        }
        Change::Loan(record) => {
            out.push(LOAN);
            put_string(record, out);
        }
        Change::Transfer(it) => {
            out.extend([TRANSFER, it.kind as u8]);
            for (db, key) in [it.from, it.to] {
                out.push(db);
                put_string(key, out);
            }
        }
    }
}

/// Appends the bytes of the change that consists of `op`.
///
/// # Panics
/// As [`encode`].
#[inline]
pub fn encode_op(op: &Op<'_>, out: &mut Vec<u8>) {
    assert!(op.key.len() <= KEY_BYTES_MAX, "the parser limits keys");
    if op.db > 0 {
        out.extend([DATABASE, op.db]);
    }
    out.push(op.action.tag());
    put_string(op.key, out);
    op.action.encode(out);
}

/// The change at the start of `bytes`, and its length in bytes.
///
/// # Errors
/// The bytes do not begin with a change. Nothing is allocated for a length that exceeds them.
#[inline(always)]
pub fn decode(bytes: &[u8]) -> Result<(Change<'_>, usize), Malformed> {
    let mut reader = Reader::new(bytes);
    let change = match reader.byte()? {
        FLUSH => Change::Flush,
        DATABASE => {
            let db = database(&mut reader)?;
            if db == 0 {
                return Err(Malformed::Database(db));
            }
            let tag = reader.byte()?;
            decode_op(db, tag, &mut reader)?
        }
        FLUSH_DATABASE => Change::FlushDatabase(database(&mut reader)?),
        SWAP_DATABASES => Change::SwapDatabases(database(&mut reader)?, database(&mut reader)?),
        REPLY => Change::Reply(reader.fixed()?, reader.string()?),
        TRANSACTION => Change::Transaction(Transaction {
            id: reader.fixed()?,
            is_resp3: reader.code()?,
            count: reader.number()?,
        }),
        TRANSFER => Change::Transfer(Transfer::decode(&mut reader)?),
        REPLIES => Change::Replies(Replies::decode(&mut reader)?),
        FINISHED => {
            let (session, numbers) = (reader.fixed()?, reader.string()?);
            decode_numbers(numbers)?;
            Change::Finished(session, numbers)
        }
        LOAN => Change::Loan(checked_loan(reader.string()?)?),
        INDEX => Change::Index(database(&mut reader)?, Strings::decode(&mut reader)?),
        tag => decode_op(0, tag, &mut reader)?,
    };
    Ok((change, bytes.len() - reader.left()))
}

#[inline(always)]
fn decode_op<'a>(db: u8, tag: u8, reader: &mut Reader<'a>) -> Result<Change<'a>, Malformed> {
    if !Action::has_tag(tag) {
        return Err(Malformed::Tag(tag));
    }
    let key_len = reader.key_len()?;
    let key = reader.bytes(key_len)?;
    let action = Action::decode(tag, reader)?;
    if let Action::Put {
        encoding, value, ..
    } = &action
    {
        encoding.check(value)?;
    }
    Ok(Change::One(Op { db, key, action }))
}

#[cold]
fn checked_loan(record: &[u8]) -> Result<&[u8], Malformed> {
    if let Record::Outbox(returned) = super::codec::Encoded::decode(record)? {
        check_images(&returned.changes)?;
    }
    Ok(record)
}

/// Checks the changes with which a loan hands keys over.
///
/// # Errors
/// One of them is malformed, or does not concern keys.
pub fn check_images(mut bytes: &[u8]) -> Result<(), Malformed> {
    while let Some(&tag) = bytes.first() {
        if matches!(tag, REPLY | TRANSACTION | TRANSFER | REPLIES)
            || tag == LOAN && !loan::is_of_move(Reader::new(&bytes[1..]).string()?)
        {
            return Err(Malformed::Tag(tag));
        }
        bytes = &bytes[decode(bytes)?.1..];
    }
    Ok(())
}

/// The changes in bytes that were encoded or checked by this process.
pub fn changes(mut bytes: &[u8]) -> impl Iterator<Item = Change<'_>> {
    std::iter::from_fn(move || {
        bytes.first()?;
        let (change, len) = decode(bytes).expect("the changes are valid");
        bytes = &bytes[len..];
        Some(change)
    })
}

fn database(reader: &mut Reader<'_>) -> Result<u8, Malformed> {
    match reader.byte()? {
        db @ 0..DATABASES => Ok(db),
        db => Err(Malformed::Database(db)),
    }
}

/// `change` as a command in its [database](Change::db), without a newline.
///
/// # Panics
/// The operation only reads.
pub fn describe(change: &Change<'_>) -> String {
    let mut line = Line::default();
    match change {
        Change::One(Op {
            key,
            action: Action::Put {
                encoding, value, ..
            },
            ..
        }) if encoding.value_type() != ValueType::String => {
            describe_collection(key, *encoding, value, &mut line);
        }
        Change::One(Op {
            key,
            action: Action::ModuleWrite { call },
            ..
        }) => {
            let of = ModuleType::of(call.number).expect("a call has a known type");
            (of.describe)(*call, key, &mut line);
        }
        Change::One(op) => {
            stream_log::describe(op.key, &op.action, StreamOptions::default(), &mut line);
        }
        Change::Index(_, command) => command.describe(&mut line),
        Change::Flush => line.word("FLUSHALL"),
        Change::FlushDatabase(_) => line.word("FLUSHDB"),
        Change::SwapDatabases(one, other) => line.word(&format!("SWAPDB {one} {other}")),
        Change::Reply(_, reply) => {
            line.word("ECHO");
            line.argument(reply);
        }
        Change::Transaction(it) => line.word(&format!("ECHO {}", it.id)),
        Change::Replies(replies) => line.word(&format!("ECHO {}", replies.first.number)),
        Change::Finished(..) | Change::Loan(_) => line.word("PING"),
        Change::Transfer(transfer) => transfer.describe(&mut line),
    }
    line.into_text()
}

/// Checks a record of a stream: 0 and an entry, or 1 and a record of its state.
fn check_stream_record(mut record: Reader<'_>) -> Result<(), Malformed> {
    if !record.code::<bool>()? {
        record.bytes(ID_BYTES as u64)?;
        while record.left() > 0 {
            record.string()?;
        }
    }
    Ok(())
}

/// An element of a collection without the expiry that a field of a hash may begin with.
fn checked_expiry(encoding: Encoding, element: &[u8]) -> Result<Reader<'_>, Malformed> {
    let time = element.strip_prefix(&FIELD_EXPIRY_MARK);
    let Some(time) = time.filter(|_| encoding.has_expiring_fields()) else {
        return Ok(Reader::new(element));
    };
    let mut rest = Reader::new(time);
    rest.time()?;
    Ok(rest)
}

impl Encoding {
    /// Checks the form of a value: a collection consists of strings; a field or a score precedes the rest of each.
    ///
    /// # Errors
    /// The value is malformed.
    pub fn check(self, value: &[u8]) -> Result<(), Malformed> {
        let (kind, mut reader) = (self.value_type(), Reader::new(value));
        while !self.is_bytes() && reader.left() > 0 {
            let mut element = checked_expiry(self, reader.string()?)?;
            match kind {
                ValueType::Hash => drop(element.string()?),
                ValueType::SortedSet => drop(score_from(&mut element)?),
                ValueType::Stream => check_stream_record(element)?,
                ValueType::String | ValueType::List | ValueType::Set | ValueType::Module => {}
            }
        }
        Ok(())
    }
}

/// The score at the start of an element of a flat sorted set.
fn score_from<'a>(element: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    match element.byte()? {
        len if usize::from(len) <= SCORE_BYTES => element.bytes(len.into()),
        code => Err(Malformed::Code {
            field: "the length of a score",
            code,
        }),
    }
}

/// A collection that replaces a key, as the command that creates it.
fn describe_collection(key: &[u8], encoding: Encoding, value: &[u8], line: &mut Line) {
    line.word(match encoding.value_type() {
        ValueType::Hash => "HSET",
        ValueType::Set => "SADD",
        ValueType::SortedSet => "ZADD",
        ValueType::Stream | ValueType::Module => "RESTORE",
        ValueType::List | ValueType::String => "RPUSH",
    });
    line.argument(key);
    if encoding.is_bytes() {
        return line.argument(value);
    }
    let mut elements = Reader::new(value);
    while let Ok(element) = elements.string() {
        match encoding.value_type() {
            ValueType::Hash => {
                let mut rest = checked_expiry(encoding, element).unwrap_or(Reader::new(element));
                line.argument(rest.string().unwrap_or_default());
                line.argument(rest.rest());
            }
            ValueType::SortedSet => {
                let mut member = Reader::new(element);
                let score = score_from(&mut member).unwrap_or_default();
                line.word(&number::format_f64(score_of(score)));
                line.argument(member.rest());
            }
            _ => line.argument(element),
        }
    }
}

/// The code of an optional variant, 0 if there is none.
fn optional_code<T: Coded>(value: Option<T>) -> u8 {
    value.map_or(0, T::code)
}

fn optional_of<T: Coded>(code: u8) -> Result<Option<T>, Malformed> {
    match code {
        0 => Ok(None),
        code => T::of(code).map(Some),
    }
}

impl<'a> Set<'a> {
    #[inline]
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, at_ms) = match self.expiry {
            SetExpiry::Clear => (0, None),
            SetExpiry::Keep => (1, None),
            SetExpiry::At(at_ms) => (AT, Some(at_ms)),
        };
        out.push(expiry | optional_code(self.condition) << 2 | self.answer.code() << 4);
        put_string(self.value, out);
        if let Some(at_ms) = at_ms {
            put_fixed(at_ms, out);
        }
    }

    #[inline]
    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let options = reader.byte()?;
        let unknown = Malformed::Code {
            field: "the options of SET",
            code: options,
        };
        if options >> 6 != 0 {
            return Err(unknown);
        }
        let value = reader.string()?;
        let expiry = match options & 0b11 {
            0 => SetExpiry::Clear,
            1 => SetExpiry::Keep,
            AT => SetExpiry::At(reader.time()?),
            _ => return Err(unknown),
        };
        Ok(Set {
            value,
            expiry,
            condition: optional_of(options >> 2 & 0b11)?,
            answer: SetAnswer::of(options >> 4)?,
        })
    }

    pub(super) fn describe(&self, key: &[u8], line: &mut Line) {
        let is_setnx = self.answer == SetAnswer::Integer
            && self.expiry == SetExpiry::Clear
            && self.condition == Some(SetCondition::Absent);
        line.word(if is_setnx { "SETNX" } else { "SET" });
        line.argument(key);
        line.argument(self.value);
        if let Some(condition) = self.condition.filter(|_| !is_setnx) {
            line.word(condition.name());
        }
        if self.answer == SetAnswer::OldValue {
            line.word(self.answer.name());
        }
        self.expiry.describe(line);
    }
}

impl Field<'_> for GetExExpiry {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            GetExExpiry::Keep => out.push(0),
            GetExExpiry::Clear => out.push(1),
            GetExExpiry::At(at_ms) => {
                out.push(AT);
                put_fixed(at_ms, out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            0 => Ok(GetExExpiry::Keep),
            1 => Ok(GetExExpiry::Clear),
            AT => reader.time().map(GetExExpiry::At),
            code => Err(Malformed::Code {
                field: "the expiry of GETEX",
                code,
            }),
        }
    }

    fn describe(&self, line: &mut Line) {
        match *self {
            GetExExpiry::Keep => {}
            GetExExpiry::Clear => line.word("PERSIST"),
            GetExExpiry::At(at_ms) => Some(at_ms).describe(line),
        }
    }
}

impl Field<'_> for SetExpiry {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            SetExpiry::Clear => out.push(0),
            SetExpiry::Keep => out.push(1),
            SetExpiry::At(at_ms) => {
                out.push(AT);
                put_fixed(at_ms, out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            0 => Ok(SetExpiry::Clear),
            1 => Ok(SetExpiry::Keep),
            AT => reader.time().map(SetExpiry::At),
            code => Err(Malformed::Code {
                field: "the expiry of HSETEX",
                code,
            }),
        }
    }

    fn describe(&self, line: &mut Line) {
        match *self {
            SetExpiry::Clear => {}
            SetExpiry::Keep => line.word("KEEPTTL"),
            SetExpiry::At(at_ms) => Some(at_ms).describe(line),
        }
    }
}

impl Field<'_> for Option<ExpireCondition> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(optional_code(*self));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        optional_of(reader.byte()?)
    }

    fn describe(&self, line: &mut Line) {
        if let Some(condition) = self {
            line.word(condition.name());
        }
    }
}

/// Fields without an argument in any command.
macro_rules! hidden_fields {
    ($($type:ty),+) => {
        $(impl Field<'_> for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                out.push(self.code());
            }

            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.code()
            }

            fn describe(&self, _: &mut Line) {}
        })+
    };
}

hidden_fields! { Encoding, Event }
