//! Fuzzes commands from request bytes to the reply: every data command gets exactly one reply, in every format.
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::command::data::ArgumentError;
use marline::command::data::{Command, Time};

use marline::command::id::CommandId;
use marline::command::modules::ModuleType;
use marline::command::parse;
use marline::command::spec::CommandSpec;
use marline::command::table;
use marline::engine::interpreter::{Interpreter, Scope};
use marline::engine::keyspace::{KeyChanges, Keyspace, View};
use marline::shard::Shard;
use marline::store::HashSeed;
use marline::wire::reply::{Reply, ReplyFormat};
use marline::wire::request::{Args, Limits, Parser, Progress};
use marline_fuzz::{decoded, one_line};

const FORMATS: [ReplyFormat; 4] = [
    ReplyFormat::Resp2,
    ReplyFormat::Resp3,
    ReplyFormat::Line,
    ReplyFormat::Json,
];
const AT_MS: u64 = 1_700_000_000_000;

/// One keyspace for each format. All four run the same commands.
struct World {
    keyspaces: [Keyspace; 4],
    at_ms: u64,
}

impl World {
    fn new() -> World {
        let keyspaces = [0; 4].map(|_: u8| Keyspace::new(3, HashSeed(1, 2)));
        World {
            keyspaces,
            at_ms: AT_MS,
        }
    }

    fn run(&mut self, spec: &'static CommandSpec, args: Args<'_>) {
        if is_huge(spec, args) {
            return;
        }
        let db = (args.at(0).len() % 2) as u8;
        let Some(parsed) = parse::data(spec, args, Time::exact(self.at_ms), db) else {
            return;
        };

        // Advance the clock, so that keys expire.
        self.at_ms += 1 + args.at(0).len() as u64;
        for (keyspace, format) in self.keyspaces.iter_mut().zip(FORMATS) {
            let mut out = Vec::new();
            let mut reply = Reply::new(&mut out, format);
            match &parsed {
                Ok(command) => {
                    let mut changes = KeyChanges {
                        recording: true,
                        ..KeyChanges::default()
                    };
                    execute(
                        keyspace,
                        (db, command),
                        self.at_ms,
                        &mut reply,
                        &mut changes,
                    );
                }
                Err(ArgumentError { text, .. }) => reply.error_bytes(text),
            }
            assert!(
                reply.is_complete(),
                "{format:?}: an aggregate is incomplete"
            );
            check_reply(format, &out);
            keyspace.take_deferred_free();
        }
        let lens: Vec<usize> = self.keyspaces.iter().map(Keyspace::len).collect();
        assert!(
            lens.iter().all(|len| *len == lens[0]),
            "the reply format changed the data"
        );
    }
}

/// Runs a command, and commits its writes.
fn execute(
    keyspace: &mut Keyspace,
    (db, command): (u8, &Command<'_>),
    at_ms: u64,
    reply: &mut Reply<'_>,
    changes: &mut KeyChanges,
) {
    let scope = Scope {
        view: View::Latest,
        ..Scope::default()
    };
    Interpreter {
        keyspace,
        changes,
        db,
        time: Time::exact(at_ms),
        scope,
    }
    .execute(command, reply);
    for index in keyspace.close_batch() {
        keyspace.propose(index);
    }
    keyspace.process_ready(None, 1);
    keyspace.apply_committed();
    assert!(
        !keyspace.shards().iter().any(Shard::has_uncommitted),
        "an entry was not committed"
    );
}

/// Whether a command may create a value of hundreds of megabytes. That is legal, and too slow for fuzzing.
fn is_huge(spec: &CommandSpec, args: Args<'_>) -> bool {
    let grows = matches!(
        spec.id,
        CommandId::Setrange | CommandId::Setbit | CommandId::Bitfield
    ) || ModuleType::of_command(args.at(0)).is_some_and(ModuleType::is_probabilistic);
    grows
        && args.iter().any(|argument| {
            let digits = argument.strip_prefix(b"#").unwrap_or(argument);
            digits.len() > 4 && digits.iter().all(u8::is_ascii_digit)
        })
}

fn check_reply(format: ReplyFormat, out: &[u8]) {
    match format {
        ReplyFormat::Resp2 | ReplyFormat::Resp3 => assert_eq!(decoded(out).len(), 1, "one reply"),
        ReplyFormat::Line => drop(one_line(out)),
        ReplyFormat::Json => {
            serde_json::from_slice::<serde_json::Value>(one_line(out))
                .expect("a reply line is JSON");
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let (mut parser, mut rest) = (Parser::default(), data);
    let mut world = World::new();
    loop {
        match parser.next(rest, &Limits::trusted(1 << 20), true) {
            Ok(Progress::Incomplete) | Err(_) => return,
            Ok(Progress::Skipped { consumed } | Progress::Telnet { consumed, .. }) => {
                rest = &rest[consumed..];
            }
            Ok(Progress::Request { consumed }) => {
                let args = parser.args(rest);
                match table::find(args.at(0)) {
                    Some(spec) if spec.is_container() => {
                        let sub = args.get(1).and_then(|name| table::find_sub(spec, name));
                        if let Some(sub) = sub.filter(|sub| sub.takes(args.len())) {
                            world.run(sub, args);
                        }
                    }
                    Some(spec) if spec.takes(args.len()) => world.run(spec, args),
                    Some(_) => {}
                    None => drop(table::nearest(args.at(0))),
                }
                rest = &rest[consumed..];
            }
        }
    }
});
