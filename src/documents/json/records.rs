//! A large document as a sequence of records, in which finding and replacing one takes logarithmic time.
//!
//! Each large container has a number, and the root has 0. The records are sorted by that number and their section:
//!
//! ```text
//! head      number, 0, whether it is an object
//! element   number, 1, slot                       in the order of the array
//! member    number, 1, serial, name, slot         by serial, which grows with each new member
//! name      number, 2, name, serial               by their bytes
//!
//! slot      a flat value; or B0 for an array, B1 for an object, and its number
//! ```
//!
//! A number or a serial is its length in bytes, then these bytes with the highest one first. A name is a flat string.
//!
//! Invariants: each container except the root is in one slot, of a container with a lower number. So a change within a
//! child moves no record of its parent.

use std::ops::Range;

use super::build;
use super::flat::Flat;

const HEAD: u8 = 0;
const CHILDREN: u8 = 1;
const NAMES: u8 = 2;
const END: u8 = 3;
const LARGE_ARRAY: u8 = 0xB0;
const LARGE_OBJECT: u8 = 0xB1;

/// The records of a document.
pub trait Records {
    /// The number of records.
    fn count(&self) -> usize;

    /// The record at a position.
    fn record(&self, at: usize) -> &[u8];

    /// The records in a range.
    fn range(&self, range: Range<usize>) -> Box<dyn Iterator<Item = &[u8]> + '_>;

    /// The number of records whose bytes are less than `key`. They precede all others.
    fn seek(&self, key: &[u8]) -> usize;
}

/// Records that can be changed.
pub trait RecordsMut: Records {
    /// Inserts a record before a position.
    fn insert(&mut self, at: usize, record: &[u8]);

    /// Replaces the record at a position.
    fn replace(&mut self, at: usize, record: &[u8]);

    /// Removes the records in a range.
    fn remove(&mut self, range: Range<usize>);
}

impl Records for Vec<Vec<u8>> {
    fn count(&self) -> usize {
        self.len()
    }

    fn record(&self, at: usize) -> &[u8] {
        &self[at]
    }

    fn range(&self, range: Range<usize>) -> Box<dyn Iterator<Item = &[u8]> + '_> {
        Box::new(self[range].iter().map(Vec::as_slice))
    }

    fn seek(&self, key: &[u8]) -> usize {
        self.partition_point(|it| it.as_slice() < key)
    }
}

impl RecordsMut for Vec<Vec<u8>> {
    fn insert(&mut self, at: usize, record: &[u8]) {
        Vec::insert(self, at, record.to_vec());
    }

    fn replace(&mut self, at: usize, record: &[u8]) {
        self[at] = record.to_vec();
    }

    fn remove(&mut self, range: Range<usize>) {
        self.drain(range);
    }
}

fn put_ordered(out: &mut Vec<u8>, number: u64) {
    let bytes = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
    out.push(bytes.len() as u8);
    out.extend_from_slice(bytes);
}

fn split_ordered(bytes: &[u8]) -> (u64, &[u8]) {
    let (number, rest) = bytes[1..].split_at(bytes[0].into());
    (
        number
            .iter()
            .fold(0, |value, &byte| value << 8 | u64::from(byte)),
        rest,
    )
}

/// The lowest number above those of all containers.
pub(super) fn next_number(records: &dyn Records) -> u64 {
    let last = records.count().checked_sub(1);
    last.map_or(0, |at| split_ordered(records.record(at)).0 + 1)
}

/// The value of a child.
#[derive(Clone, Copy)]
pub(super) enum Slot<'a> {
    Flat(Flat<'a>),
    Large(Container),
}

/// The serial and the name of a member.
pub(super) type Member<'a> = (u64, &'a [u8]);

/// An array or an object with records of its own.
#[derive(Debug, Clone, Copy)]
pub struct Container {
    pub(super) number: u64,
    pub(super) is_object: bool,
}

impl Container {
    pub(super) fn root(records: &dyn Records) -> Container {
        Container {
            number: 0,
            is_object: records.record(0).ends_with(&[1]),
        }
    }

    /// The first bytes of the records in a section, with capacity for so many bytes of names and values.
    fn key(self, section: u8, more: usize) -> Vec<u8> {
        let mut key = Vec::with_capacity(32 + more);
        put_ordered(&mut key, self.number);
        key.push(section);
        key
    }

    fn sections(self, records: &dyn Records, first: u8, end: u8) -> Range<usize> {
        records.seek(&self.key(first, 0))..records.seek(&self.key(end, 0))
    }

    /// The positions of all its records.
    pub(super) fn all(self, records: &dyn Records) -> Range<usize> {
        self.sections(records, HEAD, END)
    }

    /// The positions of its members or elements.
    pub(super) fn children(self, records: &dyn Records) -> Range<usize> {
        self.sections(records, CHILDREN, NAMES)
    }

    /// The positions of a member and of its name, or else the position at which the name would be inserted.
    pub(super) fn find(self, records: &dyn Records, name: &[u8]) -> Result<(usize, usize), usize> {
        let mut key = self.key(NAMES, name.len());
        let section_at = key.len() - 1;
        build::put_string(&mut key, name);
        let name_at = records.seek(&key);
        let record = (name_at < records.count()).then(|| records.record(name_at));
        let serial = record
            .and_then(|it| it.strip_prefix(&key[..]))
            .ok_or(name_at)?;
        key.truncate(section_at);
        key.push(CHILDREN);
        key.extend_from_slice(serial);
        Ok((records.seek(&key), name_at))
    }

    /// Decodes the record of a child.
    pub(super) fn split(self, record: &[u8]) -> (Option<Member<'_>>, Slot<'_>) {
        let mut rest = &split_ordered(record).1[1..];
        let member = self.is_object.then(|| {
            let serial;
            (serial, rest) = split_ordered(rest);
            (
                serial,
                Flat::take(&mut rest).expect("a member has a name").body,
            )
        });
        let slot = match rest {
            [tag @ (LARGE_ARRAY | LARGE_OBJECT), number @ ..] => Slot::Large(Container {
                number: split_ordered(number).0,
                is_object: *tag == LARGE_OBJECT,
            }),
            flat => Slot::Flat(Flat::of(flat)),
        };
        (member, slot)
    }

    pub(super) fn head_record(self) -> Vec<u8> {
        let mut record = self.key(HEAD, 0);
        record.push(self.is_object.into());
        record
    }

    pub(super) fn child_record(self, member: Option<Member<'_>>, slot: Slot<'_>) -> Vec<u8> {
        let mut record = Vec::with_capacity(128);
        self.put_child_record(&mut record, member, slot);
        record
    }

    pub(super) fn put_child_record(
        self,
        record: &mut Vec<u8>,
        member: Option<Member<'_>>,
        slot: Slot<'_>,
    ) {
        put_ordered(record, self.number);
        record.push(CHILDREN);
        if let Some((serial, name)) = member {
            put_ordered(record, serial);
            build::put_string(record, name);
        }
        match slot {
            Slot::Flat(value) => build::put_flat(record, value),
            Slot::Large(child) => {
                record.push(if child.is_object {
                    LARGE_OBJECT
                } else {
                    LARGE_ARRAY
                });
                put_ordered(record, child.number);
            }
        }
    }

    pub(super) fn put_name_record(self, record: &mut Vec<u8>, (serial, name): Member<'_>) {
        put_ordered(record, self.number);
        record.push(NAMES);
        build::put_string(record, name);
        put_ordered(record, serial);
    }
}
