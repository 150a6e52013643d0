//! What a search box needs: users' text, Unicode, marks, synonyms and spelling.

use super::*;

const FILMS: [&str; 4] = [
    "t=Star Wars: the rebels are running;g=p",
    "t=L’été «chaud» à la STRAẞE;g=p",
    "t=A star is born;g=q",
    "t=The wars of the roses;g=p",
];

fn films(tokenizer: &str) -> Index {
    index(
        &format!("TOKENIZER {tokenizer} SCHEMA t TEXT g TAG"),
        &FILMS,
    )
}

/// The keys of the matches, without blanks.
fn keys(index: &Index, query: &str, text: &str) -> String {
    let options = "NOCONTENT SCORER DOCSCORE DIALECT 2";
    let reply = ask(
        index,
        &format!("FT.SEARCH i `{query}` {options} PARAMS 2 q `{text}`"),
    );
    reply.split(' ').skip(1).collect()
}

/// An index of the films after some commands, and its catalog.
fn revised(lines: &[&str]) -> Index {
    let mut catalog = Catalog::default();
    for line in ["FT.CREATE i SCHEMA t TEXT g TAG"].iter().chain(lines) {
        assert_eq!(revise(&mut catalog, line), "OK");
    }
    let mut index = Index::new(Arc::clone(catalog.find(b"i").unwrap()));
    for (key, text) in (b'a'..).zip(FILMS) {
        index.put(&[key], Some(Arc::new(Sample::of(text))));
    }
    index
}

#[test]
#[rustfmt::skip]
fn the_text_of_a_user_is_only_words() {
    for index in ["ASCII", "UNICODE"].map(films) {
        for (words, text, expected) in [
            ("all", "star wars", "a"), ("any", "star wars", "ad"), ("prefix", "STAR wa", "a"),
            ("prefix", "star wa ", ""), ("prefix", "wars b", ""), ("prefix", "wars of the ro", "d"), ("all", "the war", "ad"), ("all", "the", ""), ("all", "", ""),
            ("all", "*", ""), ("any", ") | @g:{q} -(born", ""), ("all", "-star", "a"), ("prefix", "the", ""),
        ] {
            let query = format!("@g:{{p}} $q=>{{$words:{words}}}");
            assert_eq!(keys(&index, &query, text), expected, "{words} of {text}");
        }
    }
}

#[test]
fn a_sign_or_a_field_does_not_extend_to_the_text_of_a_user() {
    for query in [
        "-rebels $q=>{$words:all}",
        "-@t:rebels $q=>{$weight:2; $words:any}",
    ] {
        assert_eq!(keys(&films("ASCII"), query, "star"), "c", "{query}");
    }
}

#[test]
fn an_excerpt_is_short_although_its_word_recurs() {
    let index = index("SCHEMA t TEXT", &[&format!("t={}", "puma x ".repeat(100))]);
    let reply = ask(&index, "FT.SEARCH i puma SUMMARIZE FRAGS 1 LEN 10");
    assert!((5..10).contains(&reply.matches("puma").count()), "{reply}");
}

#[test]
fn unicode_separates_and_folds_words() {
    let [ascii, unicode] = ["ASCII", "UNICODE"].map(films);
    for query in ["été", "chaud", "strasse", "e\u{301}te\u{301}", "ÉT*"] {
        let found = [&ascii, &unicode].map(|it| keys(it, query, ""));
        assert_eq!(found, ["", "b"], "{query}");
    }
    assert_eq!(keys(&unicode, "l’été", ""), "b");
    assert_eq!(keys(&unicode, "été’l", ""), "");
}

#[test]
#[rustfmt::skip]
fn matches_are_marked_and_cut_out() {
    let index = films("UNICODE");
    for (rest, expected) in [
        ("`run rebel*` HIGHLIGHT", "Star Wars: the <b>rebels</b> are <b>running</b>"),
        ("`chaud -born` HIGHLIGHT FIELDS 1 t TAGS [ ]", "L’été «[chaud]» à la STRAẞE"),
        ("rebels SUMMARIZE LEN 2 SEPARATOR | HIGHLIGHT", "the <b>rebels</b> are|"),
        ("@g:{q} HIGHLIGHT", "A star is born"),
    ] {
        let reply = ask(&index, &format!("FT.SEARCH i {rest} RETURN 1 t"));
        assert_eq!(reply[4..], format!("(t {expected})"), "{rest}");
    }
}

#[test]
#[rustfmt::skip]
fn each_string_of_a_path_is_marked() {
    let index = index("ON JSON SCHEMA $.t[*] AS each TEXT $.t AS all TEXT", &[r#"{"t":["red sky","blue"]}"#]);
    for (rest, expected) in [
        ("each DIALECT 2", "each red sky"),
        ("each DIALECT 3", r#"each ["red sky","\"blue\""]"#),
        ("all DIALECT 2", r#"all ["red sky","\"blue\""]"#),
    ] {
        let reply = ask(&index, &format!("FT.SEARCH i blue HIGHLIGHT TAGS \" \" RETURN 1 {rest}"));
        assert_eq!(reply, format!("1 a ({expected})"));
    }
}

#[test]
fn synonyms_hold_within_their_group() {
    let index = revised(&[
        "FT.SYNUPDATE i one Sun star",
        "FT.SYNUPDATE i two star roses",
    ]);
    let found = ["sun", "star", "roses", "\"sun\""].map(|it| keys(&index, it, ""));
    assert_eq!(found, ["ac", "acd", "acd", ""]);
    let marked = ask(&index, "FT.SEARCH i `sun born` RETURN 1 t HIGHLIGHT");
    assert_eq!(marked, "1 c (t A <b>star</b> is <b>born</b>)");
}

#[test]
fn unknown_words_get_the_similar_ones_of_the_documents() {
    let reply = ask(&films("ASCII"), "FT.SPELLCHECK i `stars born wqrs xyz`");
    let expected = "(TERM stars ((0.5 star))) (TERM wqrs ((0.5 wars))) (TERM xyz ())";
    assert_eq!(reply, expected);
}

#[test]
fn a_query_is_explained_and_profiled() {
    let index = films("ASCII");
    assert_eq!(
        ask(&index, "FT.EXPLAINCLI i `-wars @g:{p}` DIALECT 2"),
        "INTERSECT {   NOT{     UNION {       wars       +war(expanded)       war(expanded)     }   }   TAG:@g {p} } "
    );
    let profile = ask(&index, "FT.PROFILE i SEARCH LIMITED QUERY `star @g:{p}`");
    let counts = profile.split("Number of reading operations ").skip(1);
    assert_eq!(String::from_iter(counts.map(|it| &it[..1])), "123");
}
