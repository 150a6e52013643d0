//! Fuzzes the dumps of the probabilistic types, and the chunks of filters. A value that is accepted answers the
//! commands of its type.
//!
//! The first byte selects the type. Each further three are a position and a byte that damage its dump and its header.
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::command::data::{Command, Time};
use marline::command::op::Action;
use marline::command::{parse, table};
use marline::engine::interpreter::{Interpreter, Scope};
use marline::engine::keyspace::{KeyChanges, Keyspace, View};
use marline::store::serialized::value_of;
use marline::store::{HashSeed, modules};
use marline::wire::decode::Value;
use marline::wire::rdb::value::{self, Part};
use marline::wire::rdb::write::payload;
use marline::wire::reply::{ReplyFormat, encoded};
use marline::wire::request::OwnedArgs;
use marline_fuzz::decoded;

const AT_MS: u64 = 1_700_000_000_000;
/// Larger values are legal, and too slow for fuzzing.
const BYTES_MAX: usize = 1 << 20;
/// The prefix of each type, and its commands without their key. The first two create the value.
#[rustfmt::skip]
const TYPES: [(&str, &str); 5] = [
    ("BF", "RESERVE 0.1 2, MADD a b c d, MEXISTS a z, MADD e f g h i j k, INFO, DEBUG, SCANDUMP 9, LOADCHUNK 9 abcd"),
    ("CF", "RESERVE 4, INSERT ITEMS a a a a a b c, COUNT a, DEL a, ADDNX z, COMPACT, INFO, SCANDUMP 2, LOADCHUNK 5 abcd"),
    ("CMS", "INITBYDIM 3 2, INCRBY a 1 b 2, QUERY a, MERGE 2 k k, INFO"),
    ("TOPK", "RESERVE 2 2 2 0.9, ADD a b c a, INCRBY d 9, LIST WITHCOUNT, COUNT a, QUERY a, INFO"),
    ("TDIGEST", "CREATE COMPRESSION 3, ADD 1 2 3 4 5, QUANTILE 0 0.5 1, CDF 2, BYRANK 1, TRIMMED_MEAN 0 1, INFO"),
];

fn run(keyspace: &mut Keyspace, name: &str, rest: &[&[u8]]) -> Value {
    let words = OwnedArgs::from_iter(
        [name.as_bytes(), b"k"]
            .into_iter()
            .chain(rest.iter().copied()),
    );
    let (spec, time) = (
        table::find(name.as_bytes()).expect("a command"),
        Time::exact(AT_MS),
    );
    let command = parse::data(spec, words.args(), time, 0)
        .expect("a data command")
        .expect("valid arguments");
    if let Command::One(op) = &command
        && let Action::ModuleWrite { call } = op.action
        && modules::bytes_after(keyspace.outline(0, b"k", AT_MS), call) > Some(BYTES_MAX)
    {
        return Value::Nil;
    }
    let scope = Scope {
        view: View::Latest,
        ..Scope::default()
    };
    let mut interpreter = Interpreter {
        keyspace,
        changes: &mut KeyChanges::default(),
        db: 0,
        time,
        scope,
    };
    let mut replies = decoded(&encoded(ReplyFormat::Resp2, |it| {
        interpreter.execute(&command, it);
    }));
    assert_eq!(replies.len(), 1, "one reply");
    replies.remove(0)
}

fn run_all(keyspace: &mut Keyspace, (prefix, commands): (&str, &str), count: usize) {
    for command in commands.split(", ").take(count) {
        let mut words = command.split(' ');
        let name = format!("{prefix}.{}", words.next().expect("a name"));
        run(keyspace, &name, &Vec::from_iter(words.map(str::as_bytes)));
    }
}

fn damage(bytes: &mut [u8], at: u8, byte: u8) {
    if let Some(at) = usize::from(at).checked_rem(bytes.len()) {
        bytes[at] = byte;
    }
}

fn damage_part(part: &mut Part, at: u8, byte: u8) {
    let damaged = |mut word: [u8; 8]| {
        damage(&mut word, at, byte);
        word
    };
    match part {
        Part::Integer(it) => *it = u64::from_le_bytes(damaged(it.to_le_bytes())),
        Part::Double(it) => *it = f64::from_le_bytes(damaged(it.to_le_bytes())),
        Part::String(it) if at == u8::MAX => it.resize(byte.into(), 0),
        Part::String(it) => damage(it, at, byte),
        Part::Float(it) => *it = byte.into(),
        Part::Long(_) => unreachable!("a dump has no such part"),
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((&first, rest)) = data.split_first() else {
        return;
    };
    let (kind, edits) = (
        TYPES[usize::from(first) % TYPES.len()],
        rest.as_chunks::<3>().0,
    );
    let keyspace = &mut Keyspace::new(1, HashSeed(1, 2));
    run_all(keyspace, kind, 2);
    let mut dump = value_of(
        keyspace.outline(0, b"k", AT_MS).expect("a value").read(),
        AT_MS,
        0,
    );
    if let ("BF" | "CF", _) = kind
        && let Value::Array(mut pair) = run(keyspace, &format!("{}.SCANDUMP", kind.0), &[b"0"])
        && let Some(Value::Bulk(mut header)) = pair.pop()
    {
        edits
            .iter()
            .for_each(|&[_, at, byte]| damage(&mut header, at, byte));
        run(keyspace, "DEL", &[]);
        run(keyspace, &format!("{}.LOADCHUNK", kind.0), &[b"1", &header]);
        run_all(keyspace, kind, usize::MAX);
    }
    if let value::Value::Module(module) = &mut dump {
        for &[nth, at, byte] in edits {
            let nth = usize::from(nth) % module.parts.len();
            damage_part(&mut module.parts[nth], at, byte);
        }
    }
    let reply = run(keyspace, "RESTORE", &[b"0", &payload(&dump), b"REPLACE"]);
    assert!(
        !edits.is_empty() || !matches!(reply, Value::Error(_)),
        "an intact dump is rejected"
    );
    run_all(keyspace, kind, usize::MAX);
    run(keyspace, "DUMP", &[]);
});
