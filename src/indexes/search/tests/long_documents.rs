//! Builds in pieces, and the count of their memory.

use std::sync::Arc;

use super::{Sample, define};
use crate::search::document::Document;
use crate::search::long_documents::{PIECE_WORDS, count};
use crate::search::postings::building::Budget;
use crate::search::segment::Segment;

/// So many words of a vocabulary of this size, with stems and stop words.
fn text(rng: &mut fastrand::Rng, words: usize, vocabulary: u32, separator: &str) -> String {
    let word = |_| match rng.u32(..vocabulary).min(rng.u32(..vocabulary)) {
        0 => "the".to_owned(),
        number => format!(
            "w{:x}{}",
            number / 2,
            ["alk", "alking"][number as usize % 2]
        ),
    };
    Vec::from_iter((0..words).map(word)).join(separator)
}

fn document(rng: &mut fastrand::Rng, words: usize, vocabulary: u32) -> Arc<dyn Document> {
    let [title, body] = [words / 3, words].map(|it| text(rng, it, vocabulary, " "));
    let tags = text(rng, words, vocabulary, ",");
    Arc::new(Sample::of(&format!(
        "title={title};body={body};tags={tags}"
    )))
}

fn within(piece_bytes: usize) -> Result<Budget, usize> {
    Ok(Budget {
        piece_bytes,
        ..Budget::default()
    })
}

const SCHEMA: &str = "SCHEMA title TEXT WEIGHT 3 body TEXT tags TAG";

#[test]
fn a_segment_does_not_depend_on_its_cuts() {
    let mut rng = fastrand::Rng::with_seed(1);
    let sizes = [5, 2 * PIECE_WORDS + 7, 0, 40, PIECE_WORDS, 3];
    let all = sizes.map(|words| document(&mut rng, words, 3_000));
    let keys = [b"a", b"b", b"c", b"d", b"e", b"f"];
    let documents = Vec::from_iter(keys.iter().map(|it| &it[..]).zip(&all));
    for options in ["", "NOFREQS", "NOOFFSETS"] {
        let definition = define(&format!("{options} {SCHEMA}"));
        let build = |piece_bytes| Segment::within(&definition, 1, &documents, within(piece_bytes));
        let whole = build(usize::MAX);
        let measures =
            |it: &Segment| Vec::from_iter(it.measures.iter().map(|it| (it.length, it.peak)));
        for cut in [build(0), build(100_000)] {
            assert!(cut.text == whole.text, "the terms with {options:?}");
            assert!(cut.columns[2].tags == whole.columns[2].tags, "the tags");
            assert_eq!(measures(&cut), measures(&whole), "{options:?}");
        }
    }
}

#[test]
fn the_count_covers_the_runs_and_their_join() {
    let (mut rng, definition) = (fastrand::Rng::with_seed(2), define(SCHEMA));
    for vocabulary in [2, 500, 20_000, u32::MAX] {
        let document = document(&mut rng, 3 * PIECE_WORDS, vocabulary);
        let need = count(&definition, b"k", &*document, &|_| true);
        let segment = Segment::within(&definition, 1, &[(b"k", &document)], within(0));
        let range = 2 * segment.bytes..12 * segment.bytes;
        assert!(
            range.contains(&need.reserved),
            "{vocabulary}: {need:?} for {}",
            segment.bytes
        );
    }
}

#[test]
fn a_document_without_memory_is_a_failure_of_its_largest_field() {
    let definition = define(SCHEMA);
    let document: Arc<dyn Document> = Arc::new(Sample::of("title=x;body=a long text;tags=y"));
    let segment = Segment::within(&definition, 1, &[(b"k", &document)], Err(7));
    assert_eq!(segment.left_out, [(0, 7)]);
    assert!(segment.excluded.contains(0) && segment.text.records() == 0);
    let (doc, field, error) = &segment.failures[0];
    assert!((*doc, *field) == (0, 1) && error.0.starts_with("OOM"));
}
