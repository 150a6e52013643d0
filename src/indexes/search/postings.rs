//! A dictionary: sorted terms, and for each the documents that have it. It exists in memory only.
//!
//! ```text
//! posting    distance from the last document, frequency, fields, length of the positions, their distances
//! ```
//!
//! All are varints. A term also has a *skip* to every 32nd posting.

use super::columns::Lists;
use super::schema::Mask;

const SKIP_POSTINGS: u32 = 32;

/// The document before a posting, and the first byte of that posting.
type Skip = (u32, usize);

/// The occurrences of a term in one document.
#[derive(Clone, Copy)]
pub(super) struct Posting<'d> {
    pub(super) doc: u32,
    pub(super) frequency: u32,
    pub(super) fields: Mask,
    positions: &'d [u8],
}

fn put(out: &mut Vec<u8>, mut value: u128) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[inline(always)]
fn take(bytes: &mut &[u8]) -> u128 {
    let (value, len) = match **bytes {
        [byte @ ..0x80, ..] => (byte.into(), 1),
        [low, high @ ..0x80, ..] => ((u32::from(high) << 7 | u32::from(low & 0x7F)).into(), 2),
        _ => long(bytes),
    };
    *bytes = &bytes[len..];
    value
}

#[cold]
fn long(bytes: &[u8]) -> (u128, usize) {
    let len = 1 + bytes.iter().take_while(|&&it| it >= 0x80).count();
    (
        bytes[..len]
            .iter()
            .rfold(0, |value, byte| value << 7 | u128::from(byte & 0x7F)),
        len,
    )
}

impl Posting<'_> {
    pub(super) fn positions(mut self) -> impl Iterator<Item = u32> {
        let mut position = 0;
        std::iter::from_fn(move || {
            position += (!self.positions.is_empty()).then(|| take(&mut self.positions))? as u32;
            Some(position)
        })
    }
}

/// The postings of one term that are not read yet.
pub(super) struct Postings<'d> {
    all: &'d [u8],
    rest: &'d [u8],
    skips: &'d [Skip],
    doc: u32,
}

impl<'d> Iterator for Postings<'d> {
    type Item = Posting<'d>;

    #[inline(always)]
    fn next(&mut self) -> Option<Posting<'d>> {
        let rest = Some(&mut self.rest).filter(|it| !it.is_empty())?;
        self.doc += take(rest) as u32;
        let (frequency, fields, len) = (take(rest) as u32, take(rest), take(rest) as usize);
        Some(Posting {
            doc: self.doc,
            frequency,
            fields,
            positions: rest.split_off(..len)?,
        })
    }
}

impl<'d> Postings<'d> {
    /// The next posting from a document on.
    #[inline(always)]
    pub(super) fn seek(&mut self, doc: u32) -> Option<Posting<'d>> {
        if self.skips.first().is_some_and(|it| it.0 < doc) {
            let count = leading(self.skips, |it| it.0 < doc);
            let (before, at) = self.skips[count - 1];
            self.skips = &self.skips[count..];
            if before > self.doc {
                (self.doc, self.rest) = (before, &self.all[at..]);
            }
        }
        self.find(|it| it.doc >= doc)
    }

    /// Calls `visit` for the postings of some ascending documents.
    #[inline(always)]
    pub(super) fn among<T>(
        mut self,
        mut wanted: &[T],
        doc: impl Fn(&T) -> u32,
        mut visit: impl FnMut(Posting<'d>),
    ) {
        while let Some(posting) = wanted.first().and_then(|it| self.seek(doc(it))) {
            let (passed, rest) = wanted.split_at(leading(wanted, |it| doc(it) <= posting.doc));
            if passed.last().map(&doc) == Some(posting.doc) {
                visit(posting);
            }
            wanted = rest;
        }
    }
}

/// As [`slice::partition_point`], in a time that is logarithmic in the result.
#[inline(always)]
pub(super) fn leading<T>(sorted: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    let (mut start, mut end) = (0, 0);
    while sorted.get(end).is_some_and(&is_before) {
        (start, end) = (end + 1, 2 * end + 1);
    }
    start + sorted[start..end.min(sorted.len())].partition_point(is_before)
}

/// The terms of all text fields, or the tags of one field. A term is known by its position.
#[derive(Default)]
pub(super) struct Dictionary {
    pub(super) terms: Lists<u8>,
    /// The number of postings.
    pub(super) counts: Vec<u32>,
    postings: Lists<u8>,
    skips: Lists<Skip>,
    pub(super) bytes: usize,
    /// The number of all positions, and their bytes.
    pub(super) positions: (usize, usize),
}

impl Dictionary {
    pub(super) fn postings(&self, term: usize) -> Postings<'_> {
        let all = self.postings.get(term);
        Postings {
            all,
            rest: all,
            skips: self.skips.get(term),
            doc: 0,
        }
    }
}

#[derive(Default)]
struct Growing {
    bytes: Vec<u8>,
    skips: Vec<Skip>,
    count: u32,
    doc: u32,
}

/// A dictionary whose documents are added in ascending order.
#[derive(Default)]
pub(super) struct Builder {
    #[expect(
        clippy::disallowed_types,
        reason = "its entries are sorted before their order matters"
    )]
    numbers: std::collections::HashMap<Box<[u8]>, u32>,
    terms: Vec<Growing>,
    positions: Vec<u8>,
    /// As [`Dictionary::positions`].
    sums: (usize, usize),
}

impl Builder {
    /// The number of a term. New ones count up from 0.
    pub(super) fn number(&mut self, term: &[u8]) -> u32 {
        self.numbers.get(term).copied().unwrap_or_else(|| {
            let number = self.terms.len() as u32;
            self.numbers.insert(term.into(), number);
            self.terms.push(Growing::default());
            number
        })
    }

    /// Adds a posting, unless the term has one for that document.
    pub(super) fn add(
        &mut self,
        (term, doc): (u32, u32),
        (frequency, fields): (u32, Mask),
        positions: impl Iterator<Item = u32>,
    ) {
        let (term, mut last) = (&mut self.terms[term as usize], 0);
        match term.count {
            1.. if term.doc == doc => return,
            1.. if term.count.is_multiple_of(SKIP_POSTINGS) => {
                term.skips.push((term.doc, term.bytes.len()));
            }
            _ => {}
        }
        for position in positions {
            self.sums.0 += 1;
            put(
                &mut self.positions,
                (position - std::mem::replace(&mut last, position)).into(),
            );
        }
        for value in [
            (doc - term.doc).into(),
            frequency.into(),
            fields,
            self.positions.len() as u128,
        ] {
            put(&mut term.bytes, value);
        }
        self.sums.1 += self.positions.len();
        term.bytes.append(&mut self.positions);
        (term.doc, term.count) = (doc, term.count + 1);
    }

    pub(super) fn finish(mut self) -> Dictionary {
        let (mut sorted, mut all) = (Vec::from_iter(self.numbers), Dictionary::default());
        sorted.retain(|it| self.terms[it.1 as usize].count > 0);
        sorted.sort_unstable();
        all.counts.reserve_exact(sorted.len());
        for (text, number) in sorted {
            let term = std::mem::take(&mut self.terms[number as usize]);
            all.terms.push(&text);
            all.counts.push(term.count);
            all.postings.push(&term.bytes);
            all.skips.push(&term.skips);
        }
        all.positions = self.sums;
        all.bytes = all.terms.seal()
            + all.postings.seal()
            + all.skips.seal()
            + size_of_val(&all.counts[..]);
        all
    }
}
