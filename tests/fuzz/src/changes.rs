//! Fuzzes the log encoding of changes. Any input decodes to changes or to an error. A decoded change encodes to the
//! same bytes, can be described as one line, and can be applied.
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::command::binary::Malformed;
use marline::command::encode::describe;
use marline::command::encode::{Change, decode, encode};
use marline::store::HashSeed;
use marline::store::databases::Databases;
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
    assert!(!ranges.is_empty());
}

fn apply(store: &mut Databases, change: &Change<'_>, at_ms: u64) {
    let op = match *change {
        Change::One(ref op) => op,
        Change::Flush => return drop(store.clear()),
        Change::FlushDatabase(db) => return drop(store.clear_one(db)),
        Change::SwapDatabases(one, other) => return store.swap(one, other),
        Change::Reply(id, reply) => return store.keep_reply(id, reply, at_ms),
        Change::Transaction(transaction) => return store.begin_transaction(transaction),
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
    store.apply(op, at_ms, &mut reply);
    assert!(reply.is_complete(), "an aggregate is incomplete");
    assert!(decoded(&out).len() <= 1, "more than one reply");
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
            apply(&mut store, &change, at_ms);
        }
        rest = &rest[used..];
    }
});
