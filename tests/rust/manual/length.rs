//! The length of the guides: all pages except the reference and the internals.

use super::{document, pages};

/// The most words that a new user has to read, counted as by `wc -w`, with examples and tables.
const GUIDE_WORDS_MAX: usize = 15_000;

/// Path prefixes of the reference and the internals.
const EXEMPT: [&str; 8] = [
    "CONTRIBUTING.md",
    "docs/commands.md",
    "docs/commands/",
    "docs/configuration.md",
    "docs/errors.md",
    "docs/internals/",
    "docs/reference/",
    "protocol.md",
];

#[test]
fn guides_stay_within_the_word_limit() {
    let guides: Vec<(usize, String)> = pages()
        .into_iter()
        .filter(|page| !EXEMPT.iter().any(|prefix| page.starts_with(prefix)))
        .map(|page| (document(&page).split_whitespace().count(), page))
        .collect();
    let total: usize = guides.iter().map(|(words, _)| words).sum();
    assert!(
        total <= GUIDE_WORDS_MAX,
        "the guides have {total} words, more than {GUIDE_WORDS_MAX}: \
         shorten them, or move rare cases to docs/reference/. {guides:?}"
    );
}
