//! The fast parser against `serde_json`.

use fastrand::Rng;

use crate::json::parse::deserialize;
use crate::json::print;
use crate::json::scan::scan;
use crate::json::value::Value;

const SCALARS: &str = "true|false|null|0|-0|-0.0|0e999999999999|1e999|1E-999|99999999.9999999|100000000.0|\
    18446744073709551615|18446744073709551616|-9223372036854775808|-9223372036854775809";
const LETTERS: &str =
    r#"a|\u0061|abcdefg|é|\u00E9|\ud83d\ude00|😀|\"|\\|\/|\b\f\n\r\t|\u0000| !#[]"#;

fn pick<'a>(rng: &mut Rng, all: &'a str) -> &'a str {
    rng.choice(Vec::from_iter(all.split('|'))).unwrap()
}

fn string(rng: &mut Rng) -> String {
    let count = rng.usize(..80) >> rng.u32(..8);
    format!(
        "\"{}\"",
        String::from_iter((0..count).map(|_| pick(rng, LETTERS)))
    )
}

fn text(rng: &mut Rng, depth: u32) -> String {
    let (integer, count) = (
        rng.i64(..) >> rng.u32(..64),
        rng.usize(..100) >> rng.u32(4 * depth..14),
    );
    let mut list =
        |item: &dyn Fn(&mut Rng) -> String| Vec::from_iter((0..count).map(|_| item(rng))).join(",");
    let value = match integer.rem_euclid(7) {
        0 => format!("[{} ]", list(&|rng| text(rng, depth + 1))),
        1 => format!(
            "{{{}}}",
            list(&|rng| format!(" {}\t:{}", string(rng), text(rng, depth + 1)))
        ),
        2 => string(rng),
        3 => pick(rng, SCALARS).to_owned(),
        4 => integer.to_string(),
        _ => format!(
            "{integer}.{:02}{}",
            rng.u32(..) >> rng.u32(..32),
            pick(rng, "||||00|e+2|E-30")
        ),
    };
    [pick(rng, "||| |\r\n"), &value, pick(rng, "|||\t ")].concat()
}

#[test]
fn both_parsers_accept_the_same_texts_and_return_the_same_bytes() {
    let check = |text: &[u8]| {
        assert_eq!(
            scan(text),
            deserialize(text, None).ok(),
            "{}",
            text.escape_ascii()
        );
    };
    let mut rng = Rng::with_seed(1);
    for _ in 0..10_000 {
        let mut text = text(&mut rng, 0).into_bytes();
        check(&text);
        let at = rng.usize(..text.len());
        check(&text[..at]);
        for byte in [rng.u8(..), rng.choice(*b"\"\\,:[]{}0.-+ed ").unwrap()] {
            text[at] = byte;
            check(&text);
        }
    }
    for depth in [127, 128, 100_000] {
        check(["[", "]"].map(|it| it.repeat(depth)).concat().as_bytes());
        check(
            ["{\"\":", "}"]
                .map(|it| it.repeat(depth))
                .join("1")
                .as_bytes(),
        );
    }
}

#[test]
fn a_repeated_name_keeps_its_first_place_and_last_value_in_objects_of_any_size() {
    for count in 0..140 {
        let (name, others) = (
            "n".repeat(count),
            String::from_iter((0..count).map(|it| format!(",\"{it}\":0"))),
        );
        let value =
            scan(format!(r#"{{"{name}a":1{others},"{name}\u0061":2}}"#).as_bytes()).unwrap();
        assert_eq!(
            print::plain(Value::of_bytes(&value)),
            format!(r#"{{"{name}a":2{others}}}"#).as_bytes()
        );
    }
}
