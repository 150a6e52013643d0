//! Invalid and excessive commands get an error.

use super::*;
use crate::search::limits::{DEPTH_MAX, EXPANSIONS_MAX, TOKENS_MAX, wide_syntax_bytes};

#[test]
#[rustfmt::skip]
fn errors_name_their_position_or_their_option() {
    let index = index("SCHEMA t TEXT g TAG n NUMERIC", &["t=x"]);
    for (line, expected) in [
        ("SEARCH i @g:{}", "Syntax error at offset 4 near }"),
        ("SEARCH i `x (y`", "Syntax error at offset 4 near y"),
        ("SEARCH i `x @n:y` DIALECT 2", "Expected a TEXT field at offset 2 near n"),
        ("SEARCH i @n:[$p] DIALECT 2", "Parameter not found `p`"),
        ("SEARCH i x EXPLAINSCORE", "EXPLAINSCORE is not supported"),
        ("SEARCH i x LIMIT 0 1000001", "LIMIT exceeds maximum of 1000000"),
        ("AGGREGATE i x APPLY `1 + * 2`", "Syntax error at offset 4 near '* 2'"),
        ("AGGREGATE i x APPLY @n+1", "if applicable for n"),
    ] {
        let found = ask(&index, &format!("FT.{line}"));
        assert!(found.ends_with(expected), "{line}: {found}");
    }
}

#[test]
fn a_command_is_wide_by_its_signs_and_blanks() {
    let bytes_of = |word: &[u8]| wide_syntax_bytes([word, word].into_iter());
    for byte in 0..=u8::MAX {
        let is_sign = byte.is_ascii_punctuation() || b" \t\n\x0b\x0c\r".contains(&byte);
        assert_eq!(bytes_of(&[byte; 2_000]), None);
        assert_eq!(bytes_of(&[byte; 2_001]).is_some(), is_sign, "{byte}");
    }
    assert_eq!(bytes_of(&vec![b'|'; TOKENS_MAX]), Some(256 * TOKENS_MAX));
}

#[test]
fn nesting_works_up_to_its_limit() {
    let index = index("SCHEMA t TEXT", &["t=1"]);
    for (start, open) in [("SEARCH i", "(1 1|"), ("AGGREGATE i * FILTER", "abs(")] {
        let nested = |depth| {
            ask(
                &index,
                &format!("FT.{start} `{}1{}`", open.repeat(depth), ")".repeat(depth)),
            )
        };
        assert!(nested(DEPTH_MAX - 1).starts_with("1 "));
        assert!(nested(DEPTH_MAX + 1).starts_with("SEARCH_LIMIT_OVER"));
    }
    let long = format!("FT.SEARCH i `{}`", "x ".repeat(TOKENS_MAX + 1));
    assert!(ask(&index, &long).starts_with("SEARCH_LIMIT_OVER"));
}

#[test]
fn a_reply_is_complete_or_an_error() {
    let tags = Vec::from_iter((0..=EXPANSIONS_MAX).map(|it| format!("x{it}"))).join(",");
    let index = index("SCHEMA g TAG", &[&format!("g={tags}"), "g=xz"]);
    assert!(ask(&index, "FT.SEARCH i @g:{x*}").starts_with("SEARCH_LIMIT_OVER"));
    assert_eq!(ask(&index, "FT.SEARCH i @g:{x*} LIMIT 0 0"), "2");
    let within = |allowance| {
        reply(
            index.definition(),
            (vec![index.view(true)], 0),
            &allowance,
            "FT.SEARCH i *",
        )
    };
    assert!(within(Allowance::new(100_000, &|| false)).starts_with("OOM"));
    assert!(within(Allowance::new(usize::MAX, &|| true)).starts_with("SEARCH_TIMEOUT"));
}

#[test]
fn a_short_document_that_is_too_costly_for_a_path_is_reported_as_invalid() {
    let nested = format!("{}1{}", "[".repeat(100), "]".repeat(100));
    let index = index("ON JSON SCHEMA $..*..*..*..* AS n NUMERIC", &["1", &nested]);
    assert_eq!(ask(&index, "FT.SEARCH i * NOCONTENT"), "1 a");
    assert_eq!(ask(&index, "FT.SEARCH i * NOCONTENT ALLOWPARTIAL"), "1 a");
    let info = ask(&index, "FT.INFO i");
    assert!(info.contains("too costly for the index"), "{info}");
}

#[test]
fn the_copies_within_one_row_count() {
    let index = index(
        "SCHEMA t TEXT NOINDEX",
        &[&format!("t={}", "x".repeat(4 << 20))],
    );
    let nested = format!(
        "FT.AGGREGATE i * FILTER {}@t{}",
        "contains(@t,".repeat(99),
        ")".repeat(99)
    );
    assert!(ask(&index, &nested).starts_with("OOM"));
    let repeated = format!("FT.AGGREGATE i * GROUPBY 99{}", " @t".repeat(99));
    assert!(ask(&index, &repeated).starts_with("SEARCH_FIELD_DUP"));
}
