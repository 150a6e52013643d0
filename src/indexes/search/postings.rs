//! A dictionary: sorted terms, and for each the documents that have it. It exists in memory only.
//!
//! A posting has three parts, each in an array of its own. Most queries decode nothing, and read no details.
//!
//! ```text
//! document   its number
//! mark       one byte: 16 * frequency + fields; or 0, if one of them exceeds 15
//! details    varints: the length of the rest; frequency and fields if the mark is 0; the distances of the positions
//! ```

pub(super) mod building;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::columns::Lists;
use super::schema::Mask;

/// A dictionary knows where the details of one in so many postings begin.
const SKIP_POSTINGS: usize = 8;
/// A search compares so many documents at once.
const WINDOW: usize = 16;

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

/// Removes the details of one posting, and returns them without their length.
#[inline(always)]
fn take_details<'d>(bytes: &mut &'d [u8]) -> &'d [u8] {
    let len = take(bytes) as usize;
    bytes.split_off(..len).expect("details are whole")
}

/// The bytes of the positions within details.
#[inline]
fn distances(mark: u8, mut details: &[u8]) -> &[u8] {
    if mark == 0 {
        take(&mut details);
        take(&mut details);
    }
    details
}

/// The postings of one term. Each is known by its position in `docs`. They are read in ascending order.
pub(super) struct Postings<'d> {
    dictionary: &'d Dictionary,
    pub(super) docs: &'d [u32],
    /// The number of postings of earlier terms.
    start: usize,
    /// A posting of the dictionary, and all details from there on.
    cursor: (usize, &'d [u8]),
}

impl<'d> Postings<'d> {
    #[inline]
    fn mark(&self, at: usize) -> u8 {
        self.dictionary.marks[self.start + at]
    }

    fn details(&mut self, at: usize) -> &'d [u8] {
        let ((mut current, mut rest), wanted) = (self.cursor, self.start + at);
        debug_assert!(current <= wanted, "postings are read in ascending order");
        let skip = wanted / SKIP_POSTINGS;
        if current < skip * SKIP_POSTINGS {
            current = skip * SKIP_POSTINGS;
            rest = &self.dictionary.details[self.dictionary.skips[skip]..];
        }
        (current..wanted).for_each(|_| _ = take_details(&mut rest));
        self.cursor = (wanted, rest);
        take_details(&mut rest)
    }

    /// The frequencies by posting, if the marks have them and all postings are in these fields.
    #[inline]
    pub(super) fn plain_frequencies(&self, fields: Mask) -> Option<impl Iterator<Item = u8>> {
        let marks = &self.dictionary.marks[self.start..][..self.docs.len()];
        let least = marks
            .iter()
            .fold(u8::MAX, |least, it| least.min(it & 15 & fields as u8));
        (least > 0).then(|| marks.iter().map(|it| it >> 4))
    }

    /// The frequency of the term, if it occurs in one of these fields.
    #[inline(always)]
    pub(super) fn frequency(&mut self, at: usize, fields: Mask) -> Option<u32> {
        match self.mark(at) {
            0 => {
                let details = &mut self.details(at);
                Some(take(details) as u32).filter(|_| take(details) & fields != 0)
            }
            mark => (mark & 15 & fields as u8 != 0).then_some((mark >> 4).into()),
        }
    }

    pub(super) fn positions(&mut self, at: usize) -> impl Iterator<Item = u32> {
        let (mut rest, mut position) = (distances(self.mark(at), self.details(at)), 0);
        std::iter::from_fn(move || {
            position += (!rest.is_empty()).then(|| take(&mut rest))? as u32;
            Some(position)
        })
    }

    /// The postings of some ascending documents.
    #[inline]
    pub(super) fn among<T>(&self, mut wanted: &[T], doc: impl Fn(&T) -> u32) -> Vec<u32> {
        let docs = self.docs;
        if WINDOW * docs.len() < wanted.len() {
            let found = (0..).zip(docs).filter(|&(_, &own)| {
                wanted = &wanted[leading(wanted, |it| doc(it) < own)..];
                wanted.first().map(&doc) == Some(own)
            });
            return found.map(|it| it.0).collect();
        }
        // Only a step to another window is a branch that depends on the documents.
        let (mut found, mut count) = (vec![0; wanted.len()], 0);
        let ((windows, last), mut passed) = (docs.as_chunks::<WINDOW>(), 0);
        for doc in wanted.iter().map(doc) {
            passed += leading(&windows[passed..], |it| it[WINDOW - 1] < doc);
            let before = |all: &[u32]| all.iter().map(|&it| u32::from(it < doc)).sum::<u32>();
            let at = (passed * WINDOW) as u32
                + windows
                    .get(passed)
                    .map_or_else(|| before(last), |it| before(it));
            found[count] = at;
            count += usize::from(docs.get(at as usize) == Some(&doc));
        }
        found.truncate(count);
        found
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
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct Dictionary {
    pub(super) terms: Lists<u8>,
    /// By term.
    pub(super) docs: Lists<u32>,
    marks: Vec<u8>,
    details: Vec<u8>,
    skips: Vec<usize>,
    pub(super) bytes: usize,
    /// The number of all positions, and their bytes.
    pub(super) positions: (usize, usize),
}

impl Dictionary {
    /// The number of all postings.
    pub(super) fn records(&self) -> usize {
        self.marks.len()
    }

    pub(super) fn postings(&self, term: usize) -> Postings<'_> {
        Postings {
            dictionary: self,
            docs: self.docs.get(term),
            start: self.docs.range(term).start,
            cursor: (0, &self.details),
        }
    }

    /// Adds the next term, if it has postings: their documents, marks and details.
    fn push(&mut self, term: &[u8], postings: &[(u32, u8, &[u8])]) {
        if !postings.is_empty() {
            self.terms.push(term);
            self.docs.extend(postings.iter().map(|it| it.0));
        }
        for &(_, mark, details) in postings {
            self.push_posting(mark, details);
        }
    }

    /// Adds the mark and the details of the next posting.
    #[inline]
    fn push_posting(&mut self, mark: u8, details: &[u8]) {
        if self.marks.len().is_multiple_of(SKIP_POSTINGS) {
            crate::pulse::tick(1);
            self.skips.push(self.details.len());
        }
        self.marks.push(mark);
        put(&mut self.details, details.len() as u128);
        self.details.extend_from_slice(details);
        let distances = distances(mark, details);
        self.positions.0 += distances.iter().filter(|&&it| it < 0x80).count();
        self.positions.1 += distances.len();
    }

    fn sealed(mut self) -> Dictionary {
        self.marks.shrink_to_fit();
        self.details.shrink_to_fit();
        self.skips.shrink_to_fit();
        self.bytes = self.terms.seal()
            + self.docs.seal()
            + self.marks.len()
            + self.details.len()
            + size_of_val(&self.skips[..]);
        self
    }

    /// Joins dictionaries. For each, `numbers` has the new numbers of the documents that remain.
    pub(super) fn merged(sources: &[&Dictionary], numbers: &[Vec<Option<u32>>]) -> Dictionary {
        let (mut all, mut postings) = (Dictionary::default(), Vec::new());
        let head = |source: usize, term: usize| {
            let terms = &sources[source].terms;
            (term < terms.count()).then(|| Reverse((terms.get(term), source, term)))
        };
        let mut heads = BinaryHeap::from_iter((0..sources.len()).filter_map(|it| head(it, 0)));
        let mut rests = Vec::from_iter(sources.iter().map(|it| &it.details[..]));
        while let Some(Reverse((text, source, term))) = heads.pop() {
            let own = sources[source].postings(term);
            crate::pulse::tick(own.docs.len() / SKIP_POSTINGS);
            for (at, &doc) in own.docs.iter().enumerate() {
                let details = take_details(&mut rests[source]);
                postings
                    .extend(numbers[source][doc as usize].map(|it| (it, own.mark(at), details)));
            }
            if heads.peek().is_none_or(|it| it.0.0 != text) {
                postings.sort_by_key(|it| it.0);
                all.push(text, &postings);
                postings.clear();
            }
            heads.extend(head(source, term + 1));
        }
        all.sealed()
    }
}
