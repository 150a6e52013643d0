//! Input beyond a limit is refused, and input at the limit fits the stack of a thread.

use super::{FORMS, Key};
use crate::json::error::Error;
use crate::json::flat::DEPTH_MAX;
use crate::json::path::PATH_BYTES_MAX;

fn nested(depth: usize) -> String {
    format!("{}1{}", "[".repeat(depth), "]".repeat(depth))
}

#[test]
fn no_command_nests_a_document_beyond_the_limit() {
    let (deepest, innermost) = (nested(DEPTH_MAX), "[0]".repeat(DEPTH_MAX - 1));
    for sizes in FORMS {
        let mut key = Key::new(sizes, &deepest);
        for words in [
            ["set", "$", &nested(DEPTH_MAX + 1)],
            ["set", "$[0]", &deepest],
            ["merge", &innermost, r#"{"a":{}}"#],
            ["arrappend", "$", &deepest],
            ["arrappend", &innermost, "[]"],
        ] {
            assert!(
                key.run(&words).starts_with("ERR recursion limit exceeded"),
                "{words:?}"
            );
        }
        assert_eq!(key.run(&["arrappend", &innermost, "2"]), ":2");
        assert_eq!(key.run(&["arrpop", &innermost]), "2");
        assert_eq!(key.run(&["get"]), deepest);
    }
}

#[test]
fn paths_beyond_a_limit_are_refused_with_that_limit() {
    let (mut key, down) = (
        Key::new(FORMS[2], &nested(DEPTH_MAX)),
        "[0,9]".repeat(DEPTH_MAX - 1),
    );
    let filters = |depth| {
        (0..depth).fold("1".to_owned(), |inner, _| {
            format!("${down}[?${down}[0]=={inner}]")
        })
    };
    assert_eq!(key.run(&["get", &filters(1)]), "[1]");
    for (path, reason) in [
        (filters(4), "at most 384 levels"),
        (
            format!("$[?{}", "(".repeat(9999)),
            "parentheses nest at most 32 deep",
        ),
        (
            "a".repeat(PATH_BYTES_MAX + 1),
            "a path has at most 65536 bytes",
        ),
        (
            "$[?'a'=~'a{999}{999}']".to_owned(),
            "1 MiB when it is compiled",
        ),
    ] {
        let reply = key.run(&["get", &path]);
        assert!(reply.ends_with(reason), "{reply}");
    }
}

#[test]
fn work_that_multiplies_ends_with_the_budget() {
    let long = format!("\"{}\"", "a".repeat(20_000));
    let text = format!(
        r#"{{"deep":{},"wide":[{}0],"long":{long}}}"#,
        nested(100),
        "0,".repeat(2000)
    );
    for sizes in FORMS {
        let mut key = Key {
            units: 100_000,
            ..Key::new(sizes, &text)
        };
        for words in [
            &["del", "$.deep..*..*..*..*.x"][..],
            &["type", &format!("$.deep{}.x", "[0,0]".repeat(60))],
            &["get", "$.wide[?$.wide[*]==1]"],
            &["get", "$.wide[?$.long<$.long]"],
            &["get", "INDENT", &long],
            &["get", "$[?@=~'(a?){500}b']"],
            &["get", r"$.deep[?'a'=~'(?i)[\\s\\S]']"],
            &["resp", &format!("$[{}'long']", "'long',".repeat(100))],
            &["set", "$.wide[*]", &long],
            &["merge", "$.wide[*]", &long],
        ] {
            assert_eq!(key.answer(words), Err(Error::Budget), "{:.40}", words[1]);
        }
        assert_eq!(key.run(&["get"]), text);
    }
}

#[test]
fn long_names_and_strings_count_for_the_budget() {
    let long = "a".repeat(200_000);
    let text = format!(r#"{{"{long}":[[],[]],"text":"{long}"}}"#);
    let mut key = Key {
        units: 10_000,
        ..Key::new(FORMS[1], &text)
    };
    assert_eq!(key.answer(&["arrpop", ".*[*]"]), Err(Error::Budget));
    assert_eq!(
        key.answer(&["strappend", "text", "\"x\""]),
        Err(Error::Budget)
    );
    assert!(
        key.run(&[&["get"][..], &[&long[..60_000]; 20]].concat())
            .ends_with("at most 1 MiB")
    );
}
