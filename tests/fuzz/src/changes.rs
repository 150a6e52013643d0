//! Fuzzes the log encoding of changes. Any input decodes to changes or to an error. A decoded change encodes to the
//! same bytes, can be described as one line, and can be undone and applied.
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::command::binary::Malformed;
use marline::command::encode::describe;
use marline::command::encode::{Change, decode, encode};
use marline::store::databases::Databases;
use marline::store::{HashSeed, Stamp};
use marline::wire::quote::split_line;
use marline::wire::reply::{Reply, ReplyFormat};
use marline_fuzz::heavy::is_heavy;
use marline_fuzz::{decoded, one_line};

const AT_MS: u64 = 1_700_000_000_000;

fn check(change: &Change<'_>, bytes: &[u8]) {
    let mut encoded = Vec::new();
    encode(change, &mut encoded);
    assert_eq!(encoded, bytes, "{change:?} has two encodings");
    let truncated = decode(&bytes[..bytes.len() - 1]);
    assert_eq!(
        truncated,
        Err(Malformed::Truncated),
        "{change:?} decodes without its last byte"
    );
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    let line = format!("{}\n", describe(change));
    split_line(one_line(line.as_bytes()), &mut text, &mut ranges)
        .expect("a description is a valid command line");
    // A definition is described as its words, whatever they are.
    assert!(!ranges.is_empty() || matches!(change, Change::Index(_, words) if words.is_empty()));
}

fn apply(store: &mut Databases, change: &Change<'_>, at_ms: u64) {
    let Change::One(op) = change else {
        return store.change(change, Stamp::committed(at_ms), &mut |_, _, _| {});
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
    store.apply(op, at_ms, &mut reply);
    assert!(reply.is_complete(), "an aggregate is incomplete");
    assert!(decoded(&out).len() <= 1, "more than one reply");
}

fn check_undo(store: &mut Databases, change: &Change<'_>, at_ms: u64) {
    // Undo exists for what leaders write, and they no longer begin transactions with a record.
    if matches!(change, Change::Transaction(_)) || store.keeps_next_reply() {
        return;
    }
    let before = store.digest(at_ms);
    store.change(change, Stamp { at_ms, mark: at_ms }, &mut |_, _, _| {});
    store.undo(at_ms);
    assert_eq!(store.digest(at_ms), before, "{change:?} was not undone");
}

fuzz_target!(|data: &[u8]| {
    let (mut rest, mut at_ms) = (data, AT_MS);
    let mut store = Databases::new(HashSeed(1, 2));
    while let Ok((change, used)) = decode(rest) {
        assert!(
            used > 0 && used <= rest.len(),
            "consumed more than the input"
        );
        check(&change, &rest[..used]);
        // Advance the clock, so that keys expire.
        at_ms += used as u64;
        if !is_heavy(&change) {
            check_undo(&mut store, &change, at_ms);
            apply(&mut store, &change, at_ms);
        }
        rest = &rest[used..];
    }
});
