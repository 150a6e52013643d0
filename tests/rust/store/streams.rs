//! Streams: the original effects of their operations, and the indexes that are not stored.
#![allow(clippy::unwrap_used, reason = "a test")]

use marline::command::data::Time;
use marline::command::{parse, resolve};
use marline::engine::interpreter::{Interpreter, Scope};
use marline::engine::keyspace::{KeyChanges, Keyspace, View};
use marline::store::HashSeed;
use marline::wire::reply::{self, ReplyFormat};
use marline::wire::request::OwnedArgs;

struct Leader {
    keyspace: Keyspace,
    has_earlier_replicas: bool,
    at_ms: u64,
}

impl Leader {
    /// Has the stream `s` with three entries, of which the consumer `c` of the group `g` has received two.
    fn new(has_earlier_replicas: bool) -> Leader {
        let keyspace = Keyspace::new(1, HashSeed(1, 2));
        let mut leader = Leader {
            keyspace,
            has_earlier_replicas,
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
                has_earlier_replicas: self.has_earlier_replicas,
                ..Scope::default()
            },
        };
        let command = command.unwrap().unwrap();
        let out = reply::encoded(ReplyFormat::Json, |reply| {
            interpreter.execute(&command, reply);
        });
        String::from_utf8(out).unwrap().trim_end().replace('"', "'")
    }
}

#[test]
fn effects_are_corrected_only_when_all_replicas_know_them() {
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
        for (has_earlier_replicas, expected) in [(true, original), (false, revised)] {
            let mut leader = Leader::new(has_earlier_replicas);
            leader.run(change);
            assert_eq!(leader.run(read), expected, "{change}");
        }
    }
}

#[test]
fn new_options_are_rejected_while_a_replica_does_not_know_them() {
    let mut leader = Leader::new(true);
    let logged = leader.keyspace.logged();
    for line in [
        "XADD s IDMP p 1 * a b",
        "XTRIM s MAXLEN 0 DELREF",
        "XREADGROUP GROUP g c CLAIM 0 STREAMS s >",
    ] {
        assert!(
            leader.run(line).contains("upgrade all nodes first"),
            "{line}"
        );
    }
    assert_eq!(leader.keyspace.logged(), logged);
}

#[test]
fn a_stored_stream_has_no_indexes_and_gets_them_again() {
    let mut leader = Leader::new(false);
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
    // Without `logs_transfers`, COPY stores the flat value.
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
    let mut leader = Leader::new(false);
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
    let mut leader = Leader::new(false);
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
