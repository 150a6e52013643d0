//! Streams: the original effects of their operations, and the indexes that are not stored.
#![allow(clippy::unwrap_used, reason = "a test")]

use marline::command::data::{Command, Many, Time};
use marline::command::op::{Action, Op};
use marline::command::stream_id::{Count, NoAck, Now, OptionalId, StreamId};
use marline::command::{parse, resolve};
use marline::engine::interpreter::{Interpreter, Scope};
use marline::engine::keyspace::{KeyChanges, Keyspace, View};
use marline::store::HashSeed;
use marline::wire::reply::{self, ReplyFormat};
use marline::wire::request::OwnedArgs;

struct Leader {
    keyspace: Keyspace,
    at_ms: u64,
}

impl Leader {
    /// Has the stream `s` with three entries, of which the consumer `c` of the group `g` has received two.
    fn new() -> Leader {
        let keyspace = Keyspace::new(2, HashSeed(1, 2));
        let mut leader = Leader {
            keyspace,
            at_ms: 1_000_000,
        };
        for line in [
            "XADD s 1 f v",
            "XADD s 2 f v",
            "XADD s 3 f v",
            "XGROUP CREATE s g 0",
        ] {
            leader.run(line);
        }
        leader.run("XREADGROUP GROUP g c COUNT 2 STREAMS s >");
        leader
    }

    /// The reply in JSON, with apostrophes for quotation marks.
    fn run(&mut self, line: &str) -> String {
        self.run_as(line, |command| command)
    }

    fn run_as(&mut self, line: &str, change: fn(Command<'_>) -> Command<'_>) -> String {
        let mut args = OwnedArgs::default();
        line.split(' ').for_each(|word| args.push(word.as_bytes()));
        let (args, time) = (args.args(), Time::exact(self.at_ms));
        let command = parse::data(resolve::command(args).unwrap(), args, time, 0);
        let mut interpreter = Interpreter {
            keyspace: &mut self.keyspace,
            changes: &mut KeyChanges::default(),
            db: 0,
            time,
            scope: Scope {
                view: View::Latest,
                ..Scope::default()
            },
        };
        let command = change(command.unwrap().unwrap());
        let out = reply::encoded(ReplyFormat::Json, |reply| {
            interpreter.execute(&command, reply);
        });
        String::from_utf8(out).unwrap().trim_end().replace('"', "'")
    }
}

/// The operation that releases before format 3 have logged for a command.
fn unrevised(command: Command<'_>) -> Command<'_> {
    Command::One(match command {
        Command::One(op) => match op.action {
            Action::XRevised { action, .. } => Op {
                action: *action,
                ..op
            },
            _ => panic!("the operation is not revised"),
        },
        Command::Many(Many::ReadGroup(read)) => Op {
            db: 0,
            key: b"s",
            action: Action::XReadGroup {
                group: read.group,
                consumer: read.consumer,
                after: OptionalId(Some(StreamId::default())),
                count: Count(None),
                no_ack: NoAck(false),
                now: Now(read.now_ms),
            },
        },
        _ => panic!("no command on a stream"),
    })
}

#[test]
fn logged_operations_keep_their_original_effects() {
    for (change, read, original, revised) in [
        (
            "XREADGROUP GROUP g c STREAMS s 0",
            "XPENDING s g - 1 1",
            "[['1-0','c',0,1]]",
            "[['1-0','c',0,2]]",
        ),
        (
            "XCLAIM s g d 0 3 FORCE",
            "XPENDING s g 3 + 1",
            "[['3-0','d',0,1]]",
            "[['3-0','d',0,2]]",
        ),
        (
            "XAUTOCLAIM s g d 999 0",
            "XGROUP CREATECONSUMER s g d",
            "1",
            "0",
        ),
        ("XADD s MAXLEN ~ 0 LIMIT 1 * a b", "XLEN s", "0", "4"),
        ("XTRIM s MINID ~ 9 LIMIT 2", "XLEN s", "0", "3"),
    ] {
        let mut leader = Leader::new();
        leader.run_as(change, unrevised);
        assert_eq!(leader.run(read), original, "{change}");
        let mut leader = Leader::new();
        leader.run(change);
        assert_eq!(leader.run(read), revised, "{change}");
    }
}

#[test]
fn a_stored_stream_has_no_indexes_and_gets_them_again() {
    let mut leader = Leader::new();
    for line in [
        "XNACK s g FAIL IDS 1 2",
        "XADD s IDMP p 1 * a b",
        "XREADGROUP GROUP g d STREAMS s 0",
    ] {
        leader.run(line);
    }
    let digest = |leader: &Leader| leader.keyspace.shard(0).store().digest(leader.at_ms);
    let before = digest(&leader);
    leader.run("XGROUP CREATE s h 0");
    leader.run("XREADGROUP GROUP h c CLAIM 0 STREAMS s >");
    leader.run("XGROUP DESTROY s h");
    assert_eq!(digest(&leader), before);
    // The copy is in the other shard, so COPY stores the flat value.
    leader.run("COPY s t");
    for read in [
        "XINFO STREAM _ FULL",
        "XPENDING _ g - + 9 c",
        "XADD _ IDMP p 1 * a b",
    ] {
        let [source, copy] = ["s", "t"].map(|key| leader.run(&read.replace('_', key)));
        assert_eq!(source, copy, "{read}");
    }
    assert_eq!(leader.run("XPENDING t g"), "[2,'1-0','2-0',[['c','1']]]");
}

#[test]
fn claim_takes_released_entries_first_and_then_the_longest_idle() {
    let mut leader = Leader::new();
    leader.run("XREADGROUP GROUP g c STREAMS s >");
    for (line, claimed) in [
        ("XCLAIM s g c 0 2 IDLE 50", "['2-0',['f','v'],150,2]"),
        ("XNACK s g SILENT IDS 1 2", "['2-0',['f','v'],1000200,2]"),
        ("XACK s g 1", "['3-0',['f','v'],300,1]"),
    ] {
        leader.run(line);
        leader.at_ms += 100;
        let reply = leader.run("XREADGROUP GROUP g d COUNT 1 CLAIM 100 STREAMS s >");
        assert_eq!(reply, format!("{{'s':[{claimed}]}}"), "{line}");
    }
}

#[test]
fn messages_of_producers_expire_after_their_duration() {
    let mut leader = Leader::new();
    leader.run("XCFGSET s IDMP-DURATION 2");
    for (passed_ms, id) in [
        (0, "'1000000-0'"),
        (1_999, "'1000000-0'"),
        (1, "'1002000-0'"),
    ] {
        leader.at_ms += passed_ms;
        assert_eq!(leader.run("XADD s IDMPAUTO p * a b"), id);
    }
    assert!(
        leader
            .run("XINFO STREAM s")
            .contains("'pids-tracked':1,'iids-tracked':1,'iids-added':2")
    );
    leader.at_ms += 2_000;
    assert!(
        leader
            .run("XINFO STREAM s")
            .contains("'pids-tracked':0,'iids-tracked':0")
    );
}
