//! The stored forms: their sizes, their exactness, and documents from Redis's dumps.

use fastrand::Rng;

use super::Key;
use crate::json::apply::{Document, Sizes};
use crate::json::budget::Budget;
use crate::json::cbor;
use crate::json::flat::{Flat, Kind};
use crate::json::parse::parse;
use crate::json::print::{self, Style};
use crate::json::value::Value;

fn array_of(count: usize, element: impl Fn(usize) -> String) -> String {
    format!(
        "[{}]",
        (0..count).map(element).collect::<Vec<_>>().join(",")
    )
}

fn order(number: usize) -> String {
    format!(r#"{{"id":{number},"price":{number}.95,"tags":["new","sale"],"note":null}}"#)
}

#[test]
fn a_flat_value_is_shorter_than_its_text_and_a_vector_is_packed() {
    let len = |text: &str| parse(text.as_bytes(), None).unwrap().len();
    for text in [
        array_of(18, order),
        array_of(250, |it| format!("{}.5", it % 10)),
    ] {
        assert!(len(&text) < text.len(), "{text}");
    }
    let vector = array_of(768, |it| format!("{:?}", f64::from(it as f32 / 777.0)));
    assert_eq!(len(&vector), 6 + 4 * 768);
}

#[test]
fn every_double_keeps_its_bits() {
    let mut rng = Rng::with_seed(1);
    for _ in 0..10_000 {
        let decimal = (rng.i64(..) >> rng.u32(8..64)) as f64 / 10_f64.powi(rng.i32(0..10));
        let all = [decimal, f64::from_bits(rng.u64(..)), rng.f32().into()];
        for value in all.into_iter().filter(|it| it.is_finite()) {
            let bytes = parse(format!("{value:?}").as_bytes(), None).unwrap();
            let is_same = matches!(Flat::of(&bytes).kind(), Kind::Number(it) if it.to_f64().to_bits() == value.to_bits());
            assert!(is_same, "{value:?}");
        }
    }
}

#[test]
fn a_small_change_of_a_large_document_takes_few_units_one_record_and_a_short_patch() {
    let text = format!(r#"{{"orders":{}}}"#, array_of(20_000, order));
    let mut key = Key {
        units: 200,
        ..Key::new(Sizes::default(), &text)
    };
    let before = key.document.clone();
    assert_eq!(
        key.run(&["numincrby", "$.orders[12345].id", "1"]),
        "[12346]"
    );
    assert_eq!(
        key.logged.unwrap(),
        b"\0\x01\0\x06orders\0\x01\xBA\x60\0\x01\0\x02id\x01\x92\x3A\x30\0"
    );
    let (Some(Document::Large(old)), Some(Document::Large(new))) = (before, key.document) else {
        panic!("the document is flat");
    };
    assert_eq!(
        old.iter().zip(&new).filter(|(old, new)| old != new).count(),
        1
    );
}

/// The bytes are from DUMP of Redis 8.8, the last three with `FPHA`.
#[test]
fn cbor_of_redis_is_read_and_any_part_of_it_rejected() {
    for (hex, text) in [
        (
            "a46161d8484201fe6162d84542409c6163d856509a9999999999b93f0000000000000440616485f6f562c3a939012bf93e00",
            r#"{"a":[1,-2],"b":[40000],"c":[0.1,2.5],"d":[null,true,"é",-300,1.5]}"#,
        ),
        ("d85444662e0042", "[0.1,3.0]"),
        ("da0001000044cd3d4040", "[0.1,3.0]"),
        ("d85548cdcccc3d00004040", "[0.1,3.0]"),
    ] {
        let bytes = Vec::from_iter(
            (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap()),
        );
        let flat = cbor::decode(&bytes).unwrap();
        assert_eq!(
            print::text(&Budget::new(1000), Style::default(), Value::of_bytes(&flat)),
            Ok(text.into())
        );
        assert!((0..bytes.len()).all(|len| cbor::decode(&bytes[..len]).is_none()));
    }
    for invalid in [
        &[0x81; 100_000][..],
        b"\x61\xFF",
        b"\xF9\x7E\x00",
        b"\xD8\x54\x41\x00",
        b"\x01\x01",
    ] {
        assert_eq!(cbor::decode(invalid), None);
    }
}
