//! Builds a [`Dictionary`] in bounded memory.
//!
//! ```text
//!   postings ─▶ piece: a hash table of terms ─ cut ─▶ run: a small dictionary ─┬─ join ─▶ dictionary
//!                                                                   more runs ─┘
//! ```
//!
//! A term takes several times as much memory in a piece as in a run. A cut may divide a document: the join then makes
//! one posting of its postings in several runs.
//!
//! Invariant: the dictionary does not depend on the cuts.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Dictionary, SKIP_POSTINGS, distances, put, take, take_details};
use crate::machine::reservation::Reservation;
use crate::search::schema::Mask;

/// The most bytes of a term in a piece besides its text, while the tables grow.
pub(in crate::search) const PIECE_TERM_BYTES: usize = 200;

/// The memory of one build.
#[derive(Default)]
pub(in crate::search) struct Budget {
    /// The bytes of pieces beyond which they are cut.
    pub(in crate::search) piece_bytes: usize,
    /// For the runs and their join.
    pub(in crate::search) reservation: Reservation,
}

/// What the join does with the frequencies of a divided document.
pub(in crate::search) struct Frequencies<'a> {
    /// Whether postings have them. Otherwise each has the frequency 1.
    pub(in crate::search) are_kept: bool,
    /// Receives a document and the sum of the frequencies of one term in it.
    pub(in crate::search) on_sum: &'a mut dyn FnMut(u32, u32),
}

#[derive(Default)]
struct Growing {
    /// For each posting: the distance from the last document, the mark and the details.
    bytes: Vec<u8>,
    doc: u32,
}

/// A dictionary whose documents are added in ascending order.
#[derive(Default)]
pub(in crate::search) struct Builder {
    #[expect(
        clippy::disallowed_types,
        reason = "its entries are sorted before their order matters"
    )]
    numbers: std::collections::HashMap<Box<[u8]>, u32>,
    terms: Vec<Growing>,
    details: Vec<u8>,
    piece_bytes: usize,
    runs: Vec<Dictionary>,
}

/// Appends the start of the details of a posting, and returns its mark.
fn put_head(details: &mut Vec<u8>, frequency: u32, fields: Mask) -> u8 {
    if frequency < 16 && fields < 16 {
        return (frequency as u8) << 4 | fields as u8;
    }
    put(details, frequency.into());
    put(details, fields);
    0
}

/// The frequency and the fields of a posting.
fn head(mark: u8, mut details: &[u8]) -> (u32, Mask) {
    match mark {
        0 => (take(&mut details) as u32, take(&mut details)),
        _ => ((mark >> 4).into(), (mark & 15).into()),
    }
}

impl Builder {
    /// The number of a term in the current piece. New ones count up from 0.
    pub(in crate::search) fn number(&mut self, term: &[u8]) -> u32 {
        self.numbers.get(term).copied().unwrap_or_else(|| {
            let number = self.terms.len() as u32;
            self.numbers.insert(term.into(), number);
            self.terms.push(Growing::default());
            self.piece_bytes += PIECE_TERM_BYTES + term.len();
            number
        })
    }

    /// Adds a posting, unless the term has one for that document in the current piece.
    pub(in crate::search) fn add(
        &mut self,
        (term, doc): (u32, u32),
        (frequency, fields): (u32, Mask),
        positions: impl Iterator<Item = u32>,
    ) {
        let (term, mut last) = (&mut self.terms[term as usize], 0);
        if term.doc == doc && !term.bytes.is_empty() {
            return;
        }
        let mark = put_head(&mut self.details, frequency, fields);
        for position in positions {
            put(&mut self.details, (position - last).into());
            last = position;
        }
        let capacity = term.bytes.capacity();
        for value in [
            (doc - term.doc).into(),
            mark.into(),
            self.details.len() as u128,
        ] {
            put(&mut term.bytes, value);
        }
        term.bytes.append(&mut self.details);
        term.doc = doc;
        self.piece_bytes += term.bytes.capacity() - capacity;
    }

    /// The memory of the current piece.
    pub(in crate::search) fn piece_bytes(&self) -> usize {
        self.piece_bytes
    }

    /// Ends the current piece, and with it the numbers of its terms.
    pub(in crate::search) fn cut(&mut self, budget: &mut Budget) {
        let mut sorted = Vec::from_iter(std::mem::take(&mut self.numbers));
        let terms = std::mem::take(&mut self.terms);
        self.piece_bytes = 0;
        sorted.sort_unstable();
        let (mut run, mut postings) = (Dictionary::default(), Vec::new());
        for (text, number) in sorted {
            let (mut rest, mut doc) = (&terms[number as usize].bytes[..], 0);
            while !rest.is_empty() {
                doc += take(&mut rest) as u32;
                postings.push((doc, take(&mut rest) as u8, take_details(&mut rest)));
            }
            run.push(&text, &postings);
            postings.clear();
        }
        let run = run.sealed();
        budget.reservation.release(run.bytes);
        self.runs.extend((run.records() > 0).then_some(run));
    }

    /// The dictionary of all postings.
    pub(in crate::search) fn finish(
        mut self,
        budget: &mut Budget,
        frequencies: Frequencies<'_>,
    ) -> Dictionary {
        let was_cut = !self.runs.is_empty();
        self.cut(budget);
        match was_cut {
            true => join(&self.runs, budget, frequencies),
            false => self.runs.pop().unwrap_or_default(),
        }
    }
}

/// A posting of a run.
#[derive(Clone, Copy)]
struct Posting<'d> {
    doc: u32,
    mark: u8,
    details: &'d [u8],
}

/// An empty dictionary that takes all postings of these runs without growing.
fn with_room_for(runs: &[Dictionary]) -> Dictionary {
    let sum = |of: fn(&Dictionary) -> usize| runs.iter().map(of).sum::<usize>();
    let (terms, records) = (sum(|it| it.terms.count()), sum(Dictionary::records));
    let mut all = Dictionary::default();
    all.terms.reserve(terms, sum(|it| it.terms.items()));
    all.docs.reserve(terms, records);
    all.marks.reserve_exact(records);
    all.details.reserve_exact(sum(|it| it.details.len()));
    all.skips.reserve_exact(records.div_ceil(SKIP_POSTINGS));
    all
}

/// Joins runs, of which none has an earlier document or position than the one before it.
fn join(runs: &[Dictionary], budget: &mut Budget, mut frequencies: Frequencies<'_>) -> Dictionary {
    // The lists of a run may have needed no offsets.
    let bytes_of = |run: &Dictionary| run.bytes + 2 * size_of::<usize>() * run.terms.count();
    budget.reservation.release(runs.iter().map(bytes_of).sum());
    let mut all = with_room_for(runs);
    let next = |run: usize, term: usize| {
        let terms = &runs[run].terms;
        (term < terms.count()).then(|| Reverse((terms.get(term), run, term)))
    };
    let mut heads = BinaryHeap::from_iter((0..runs.len()).filter_map(|it| next(it, 0)));
    let mut rests = Vec::from_iter(runs.iter().map(|it| &it.details[..]));
    let (mut postings, mut docs, mut joined) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(Reverse((text, run, term))) = heads.pop() {
        let own = runs[run].postings(term);
        for (at, &doc) in own.docs.iter().enumerate() {
            let (mark, details) = (own.mark(at), take_details(&mut rests[run]));
            postings.push(Posting { doc, mark, details });
        }
        if heads.peek().is_none_or(|it| it.0.0 != text) {
            for parts in postings.chunk_by(|one, next| one.doc == next.doc) {
                docs.push(parts[0].doc);
                match parts {
                    [one] if frequencies.are_kept => all.push_posting(one.mark, one.details),
                    _ => {
                        budget.reservation.release(reserve_for(parts, &mut joined));
                        let mark = join_postings(parts, &mut frequencies, &mut joined);
                        all.push_posting(mark, &joined);
                    }
                }
            }
            all.terms.push(text);
            all.docs.push(&docs);
            postings.clear();
            docs.clear();
        }
        heads.extend(next(run, term + 1));
    }
    all.sealed()
}

/// Empties a buffer, and makes room in it for the details of a joined posting. Returns the bytes that it has grown by.
fn reserve_for(parts: &[Posting<'_>], buffer: &mut Vec<u8>) -> usize {
    const HEAD_BYTES_MAX: usize = 32;
    let bytes = HEAD_BYTES_MAX + parts.iter().map(|it| it.details.len()).sum::<usize>();
    let growth = bytes.saturating_sub(buffer.capacity());
    if growth > 0 {
        *buffer = Vec::new();
        buffer.reserve_exact(bytes);
    }
    buffer.clear();
    growth
}

/// Appends the details of one posting for the postings of a term in one document. Returns its mark.
fn join_postings(
    parts: &[Posting<'_>],
    frequencies: &mut Frequencies<'_>,
    details: &mut Vec<u8>,
) -> u8 {
    let (mut sum, mut fields) = (0_u32, 0);
    for part in parts {
        let (frequency, own_fields) = head(part.mark, part.details);
        sum = sum.saturating_add(frequency);
        fields |= own_fields;
    }
    (frequencies.on_sum)(parts[0].doc, sum);
    let mark = put_head(details, if frequencies.are_kept { sum } else { 1 }, fields);
    let mut last = 0;
    for part in parts {
        let (mut rest, mut position) = (distances(part.mark, part.details), 0);
        crate::pulse::tick_bytes(rest.len());
        while !rest.is_empty() {
            position += take(&mut rest);
            put(details, position - last);
            last = position;
        }
    }
    mark
}
