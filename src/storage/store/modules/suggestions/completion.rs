//! FT.SUGGET. The sorted records are walked like a trie: those with a common beginning are a range.

use std::cmp::Ordering;
use std::ops::Range;

use super::entry::Suggestion;
use crate::command::parse::is;
use crate::pulse;
use crate::store::modules::key::Records;
use crate::wire::number::parse_u64;
use crate::wire::reply::Reply;

const PREFIX_BYTES_MAX: usize = 256;
const COUNT_MAX: u64 = 10_000;
/// The score of the prefix itself, as in Redis.
const EXACT_SCORE: f32 = i32::MAX as f32;
/// The factor of a score after one edit: e^-2.
const EDIT_FACTOR: f64 = 0.135_335_283_236_612_7;
/// `TRIM` leaves out the scores below this part of the best one.
const TRIM_DIVISOR: f32 = 10.0;

#[derive(Default)]
struct Options {
    count: usize,
    is_fuzzy: bool,
    is_trimmed: bool,
    has_scores: bool,
    has_payloads: bool,
}

impl Options {
    fn parse(mut words: &[&[u8]]) -> Result<Options, &'static str> {
        let mut own = Options {
            count: 5,
            ..Options::default()
        };
        while let Some(word) = words.split_off_first() {
            match () {
                () if is(word, "FUZZY") => own.is_fuzzy = true,
                () if is(word, "TRIM") => own.is_trimmed = true,
                () if is(word, "WITHSCORES") => own.has_scores = true,
                () if is(word, "WITHPAYLOADS") => own.has_payloads = true,
                // It has no effect in Redis either.
                () if is(word, "OPTIMIZE") => {}
                () if is(word, "MAX") => {
                    let count = words.split_off_first().and_then(|it| parse_u64(it));
                    let count = count.filter(|it| (1..=COUNT_MAX).contains(it));
                    own.count = count.ok_or("ERR MAX needs a number from 1 to 10000")? as usize;
                }
                () => return Err("ERR syntax error"),
            }
        }
        Ok(own)
    }
}

/// The same letter for each of its cases.
fn folded(letter: char) -> char {
    let upper = Some(letter.to_uppercase()).filter(|it| it.len() == 1);
    let upper = upper.and_then(|mut it| it.next()).unwrap_or(letter);
    upper.to_lowercase().next().unwrap_or(upper)
}

fn letters(text: &[u8]) -> usize {
    text.iter().filter(|&&it| it & 0xC0 != 0x80).count()
}

/// The best score first, and then by text.
fn order(one: &Suggestion<'_>, other: &Suggestion<'_>) -> Ordering {
    (other.score.total_cmp(&one.score)).then_with(|| one.text.cmp(other.text))
}

struct Walk<'a> {
    all: Records<'a>,
    prefix: Vec<char>,
    /// The prefix as the text that gets the best score.
    exact: String,
    edits: u8,
    count: usize,
    /// With their final scores. It has up to twice the `count`.
    best: Vec<Suggestion<'a>>,
    /// No later suggestion with a lower score is among the best ones.
    least: f32,
}

impl<'a> Walk<'a> {
    fn text(&self, at: usize) -> &'a [u8] {
        Suggestion::of(self.all.get(at).unwrap_or_default()).text
    }

    /// Visits the records whose first `bytes` are equal. `edits`: by length, the distance of the prefix's beginning
    /// from these. `matched`: the least distance of the whole prefix from a shorter beginning of them.
    fn visit(&mut self, mut range: Range<usize>, bytes: usize, edits: &[u8], matched: u8) {
        let matched = matched.min(edits[self.prefix.len()]);
        let nearest = *edits
            .iter()
            .min()
            .expect("the empty beginning has a distance");
        if nearest >= matched || nearest > self.edits {
            return self.add(range, matched);
        }
        while !range.is_empty() {
            pulse::tick(1);
            let text = self.text(range.start);
            let rest = text.get(bytes..).unwrap_or_default().utf8_chunks().next();
            let Some(letter) = rest.and_then(|it| it.valid().chars().next()) else {
                self.add(range.start..range.start + 1, matched);
                range.start += 1;
                continue;
            };
            let head = &text[..bytes + letter.len_utf8()];
            let is_before = |it: &[u8]| it < head || it.starts_with(head);
            let end = self
                .all
                .partition_point(|it| is_before(Suggestion::of(it).text));
            let end = end.clamp(range.start + 1, range.end);
            let next = self.edits_after(edits, folded(letter));
            self.visit(range.start..end, head.len(), &next, matched);
            range.start = end;
        }
    }

    /// The next row of Levenshtein's table.
    fn edits_after(&self, edits: &[u8], letter: char) -> Vec<u8> {
        let mut next = vec![edits[0].saturating_add(1)];
        for (at, &own) in self.prefix.iter().enumerate() {
            let replaced = edits[at].saturating_add((own != letter).into());
            next.push(replaced.min(edits[at + 1].min(next[at]).saturating_add(1)));
        }
        next
    }

    /// Scores the records that have the prefix after so many edits, unless these are too many.
    fn add(&mut self, range: Range<usize>, edits: u8) {
        if edits > self.edits {
            return;
        }
        pulse::tick(range.len() / 8);
        let factor = if edits > 0 { EDIT_FACTOR } else { 1.0 };
        for mut own in self.all.iter(range).map(Suggestion::of) {
            if own.text == self.exact.as_bytes() {
                own.score = EXACT_SCORE;
            } else if own.score.max(0.0) < self.least {
                continue;
            }
            let rest = letters(own.text).abs_diff(self.prefix.len());
            own.score = (f64::from(own.score) * factor / ((1 + rest) as f64).sqrt()) as f32;
            if own.score > self.least || self.best.len() < self.count {
                self.best.push(own);
            }
            if self.best.len() == 2 * self.count {
                self.cut();
                self.least = self.best[self.count - 1].score;
            }
        }
    }

    fn cut(&mut self) {
        self.best.sort_unstable_by(order);
        self.best.truncate(self.count);
    }
}

/// Replies with the best suggestions for a prefix.
pub(super) fn reply(
    all: Option<Records<'_>>,
    prefix: &[u8],
    options: &[&[u8]],
    reply: &mut Reply<'_>,
) -> Result<(), &'static str> {
    let options = Options::parse(options)?;
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err("ERR the prefix of a suggestion has at most 256 bytes");
    }
    let prefix = Vec::from_iter(String::from_utf8_lossy(prefix).chars().map(folded));
    let mut best = all.map_or(Vec::new(), |all| {
        let edits = Vec::from_iter((0..=prefix.len()).map(|it| it.try_into().unwrap_or(u8::MAX)));
        let mut walk = Walk {
            all,
            exact: prefix.iter().collect(),
            prefix,
            edits: options.is_fuzzy.into(),
            count: options.count,
            best: Vec::new(),
            least: f32::NEG_INFINITY,
        };
        walk.visit(0..all.count(), 0, &edits, u8::MAX);
        walk.cut();
        walk.best
    });
    if let Some(first) = best
        .first()
        .filter(|it| options.is_trimmed && it.score > 0.0)
    {
        let least = first.score / TRIM_DIVISOR;
        best.retain(|it| it.score >= least);
    }
    reply.array(
        best.len() * (1 + usize::from(options.has_scores) + usize::from(options.has_payloads)),
    );
    for it in best {
        reply.bulk(it.text);
        if options.has_scores {
            reply.double(it.score.into());
        }
        if options.has_payloads {
            reply.bulk_or_nil(Some(it.payload).filter(|it| !it.is_empty()));
        }
    }
    Ok(())
}
