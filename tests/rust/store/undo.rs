//! Uncommitted writes: a leader that executes ahead, undoes and rewinds is compared with a keyspace that has seen
//! nothing but the committed commands, and with a follower that has seen nothing but the log.
#![allow(clippy::unwrap_used, reason = "a test")]

use marline::command::data::{Command, Time};
use marline::command::{parse, table};
use marline::engine::interpreter::{Interpreter, Scope};
use marline::engine::keyspace::{KeyChanges, Keyspace, View};
use marline::shard::recovery::Recovery;
use marline::shard::section;
use marline::store::HashSeed;
use marline::wire::reply::{Reply, ReplyFormat, encoded};
use marline::wire::request::{Limits, Parser};

pub(super) const SEED: HashSeed = HashSeed(1, 2);

/// A capital is a key of one type, `K` of any. `n` is a small number, `m` a member, `v` a value of any length. What
/// follows `*` is repeated, sometimes often enough for a large collection.
#[rustfmt::skip]
pub(super) const WRITES: &[&str] = &[
    "SET T v", "SET K v PX n", "APPEND T v", "SETRANGE T n v", "SETBIT T n 1", "INCR T", "GETDEL T", "GETEX T PX n",
    "BITFIELD T SET u8 n 7 INCRBY i5 n 3", "MSET T v T v", "BITOP XOR T T T", "PFADD P * m", "PFMERGE P P",
    "DEL K", "UNLINK K K", "PEXPIRE K n", "PERSIST K", "RENAME K K", "RENAMENX L L", "COPY L L REPLACE",
    "COPY Z Z REPLACE", "COPY X X REPLACE", "COPY T T REPLACE", "COPY H H DB 1 REPLACE", "MOVE K 1", "MOVE K 0",
    "RPUSH L * m", "LPUSH L * m", "LPUSH L v", "LPOP L n", "RPOP L", "LSET L n v", "LTRIM L n -2", "LREM L 0 m",
    "LINSERT L BEFORE m v", "LMOVE L L LEFT RIGHT", "LMPOP 2 L L RIGHT COUNT n", "SORT S ALPHA STORE L",
    "HSET H * m m", "HSET H m v", "HDEL H * m", "HINCRBY H m 1", "HPEXPIRE H n FIELDS 2 m m", "HPERSIST H FIELDS 1 m",
    "SADD S * m", "SADD S * n", "SREM S * m", "SPOP S", "SPOP S n", "SMOVE S S m", "SUNIONSTORE S S S",
    "ZADD Z * n m", "ZINCRBY Z n m", "ZREM Z * m", "ZPOPMIN Z n", "ZREMRANGEBYSCORE Z n n", "ZUNIONSTORE Z 2 Z Z",
    "XADD X i m v", "XADD X MAXLEN n i m m", "XADD X i * m m", "XTRIM X MAXLEN n", "XGROUP CREATE X g 0 MKSTREAM",
    "XREADGROUP GROUP g m COUNT n STREAMS X >", "XAUTOCLAIM X g m 0 0 COUNT n", "XGROUP DESTROY X g",
    "XGROUP SETID X g 0", "XGROUP DELCONSUMER X g m", "XADD X i m m", "XADD X n m m", "XREADGROUP GROUP g c STREAMS X >",
    "XREADGROUP GROUP g c STREAMS X 0", "XREADGROUP GROUP g m COUNT n CLAIM n STREAMS X >", "XCLAIM X g c 0 n n FORCE",
    "XNACK X g SILENT IDS 2 n n FORCE", "XACKDEL X g ACKED IDS 2 n n", "XDELEX X DELREF IDS 2 n n", "XIDMPRECORD X p m n",
    "XADD X IDMP p n i m m", "XADD X ACKED MAXLEN 2 i m m", "XTRIM X MAXLEN ~ 1 DELREF", "XCFGSET X IDMP-MAXSIZE 2",
    "SET T v IFNE v", "DELEX T IFNE v", "MSETEX 2 T v T v PX n", "INCREX T UBOUND n SATURATE PX n",
];
const RARE_WRITES: &[&str] = &["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"];
#[rustfmt::skip]
pub(super) const READS: &[&str] = &[
    "GET T", "MGET T T", "PTTL K", "TYPE K", "EXISTS K K", "OBJECT ENCODING K", "DUMP K", "LRANGE L 0 -1", "LINDEX L n",
    "HGETALL H", "HPTTL H FIELDS 1 m", "SMEMBERS S", "SINTER S S", "ZRANGE Z 0 -1 WITHSCORES", "ZRANK Z m",
    "XINFO STREAM X FULL", "PFCOUNT P P", "PFCOUNT P", "STRLEN T", "GETBIT T n", "GETRANGE T n n", "GETRANGE T n -2",
    "BITFIELD_RO T GET u8 n GET i33 n", "BITCOUNT T", "XPENDING X g", "XPENDING X g - + n c", "DIGEST T",
];

pub(super) fn fill(template: &str, rng: &mut fastrand::Rng) -> String {
    let (head, repeated) = template.split_once('*').unwrap_or((template, ""));
    let times = rng.choice([1, 1, 2, 5, 150, 700]).unwrap();
    let words = format!("{head}{}", repeated.repeat(times));
    let word = |word: &str| match word {
        "K" => format!(
            "{}{}",
            rng.choice(*b"TPLHSZX").unwrap() as char,
            rng.u8(..2)
        ),
        "T" | "P" | "L" | "H" | "S" | "Z" | "X" => format!("{word}{}", rng.u8(..2)),
        "n" => rng.u32(1..300).to_string(),
        "m" => format!("m{}", rng.u32(..900)),
        "v" => rng
            .digit(10)
            .to_string()
            .repeat(rng.choice([1, 3, 80, 3_000, 40_000]).unwrap()),
        "i" => "*".to_owned(),
        _ => word.to_owned(),
    };
    words
        .split_whitespace()
        .map(word)
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn run(
    keyspace: &mut Keyspace,
    (db, line): &(u8, String),
    at_ms: u64,
    view: View,
) -> Vec<u8> {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    run_words(keyspace, (*db, &words), at_ms, view)
}

/// Executes a command, and returns its reply.
pub(super) fn run_words(
    keyspace: &mut Keyspace,
    (db, words): (u8, &[&[u8]]),
    at_ms: u64,
    view: View,
) -> Vec<u8> {
    let (time, mut out) = (Time::exact(at_ms), Vec::new());
    let scope = Scope {
        view,
        ..Scope::default()
    };
    let mut interpreter = Interpreter {
        keyspace,
        changes: &mut KeyChanges::default(),
        db,
        time,
        scope,
    };
    with_parsed(db, words, time, |command| {
        interpreter.execute(command, &mut Reply::new(&mut out, ReplyFormat::Resp2));
    });
    out
}

/// Passes the command in a line to `on_command`, unless its arguments are invalid.
pub(super) fn with_command(line: &str, at_ms: u64, on_command: impl FnOnce(&Command<'_>)) {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    with_parsed(0, &words, Time::exact(at_ms), on_command);
}

fn with_parsed(db: u8, words: &[&[u8]], time: Time, on_command: impl FnOnce(&Command<'_>)) {
    let request = encoded(ReplyFormat::Resp2, |out| {
        out.array(words.len());
        words.iter().for_each(|word| out.bulk(word));
    });
    let mut parser = Parser::default();
    parser
        .next(&request, &Limits::trusted(32 << 20), true)
        .unwrap();
    let args = parser.args(&request);
    let spec = table::find(args.at(0)).unwrap();
    let spec = if spec.is_container() {
        table::find_sub(spec, args.at(1)).unwrap()
    } else {
        spec
    };
    if let Ok(command) = parse::data(spec, args, time, db).unwrap() {
        on_command(&command);
    }
}

/// Commits what was executed, and returns the record of the log.
pub(super) fn commit(keyspace: &mut Keyspace) -> Vec<u8> {
    let mut record = Vec::new();
    for index in keyspace.close_batch() {
        keyspace.propose(index);
    }
    keyspace.process_ready(Some(&mut record), 1);
    keyspace.begin_write();
    keyspace.on_persisted(1);
    keyspace.process_ready(Some(&mut record), 2);
    keyspace.apply_committed();
    record
}

pub(super) fn digest(keyspace: &Keyspace, at_ms: u64) -> u64 {
    keyspace.shard(0).store().digest(at_ms)
}

/// Plays random commands from these templates.
pub(super) fn play(seed: u64, writes: &[&str], reads: &[&str]) {
    play_beside(seed, writes, reads, &mut |_, _, _| {});
}

/// As [`play`]. After each write, `beside` gets the leader, the keyspace with the committed writes, and the time.
pub(super) fn play_beside(
    seed: u64,
    writes: &[&str],
    reads: &[&str],
    beside: &mut dyn FnMut(&mut Keyspace, &Keyspace, u64),
) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let [mut leader, mut reference] = [0; 2].map(|_| Keyspace::new(1, SEED));
    let mut follower = Recovery::new(0, SEED);
    let mut command = |templates: &[&str]| {
        let templates = if templates == writes && rng.u8(..200) == 0 {
            RARE_WRITES
        } else {
            templates
        };
        let template = rng.choice(templates).unwrap();
        (u8::from(rng.u8(..8) == 0), fill(template, &mut rng))
    };
    let mut rng = fastrand::Rng::with_seed(!seed);
    for at_ms in (1_700_000_000_000..).step_by(20).take(40) {
        let mut pending = Vec::new();
        for _ in 0..rng.u8(1..12) {
            leader.begin_unit();
            let before = pending.len();
            for _ in 0..rng.u8(1..4) {
                let (write, read) = (command(writes), command(reads));
                pending.push((run(&mut leader, &write, at_ms, View::Latest), write));
                beside(&mut leader, &reference, at_ms);
                let [got, expected] =
                    [&mut leader, &mut reference].map(|it| run(it, &read, at_ms, View::Committed));
                assert!(
                    got == expected,
                    "seed {seed}: {read:.80?} saw an uncommitted write"
                );
            }
            if rng.u8(..4) == 0 {
                leader.undo_unit();
                pending.truncate(before);
            }
        }
        if rng.u8(..4) == 0 {
            leader.undo_open(0);
            pending.clear();
        }
        for (reply, write) in pending {
            let expected = run(&mut reference, &write, at_ms, View::Latest);
            assert!(
                reply == expected,
                "seed {seed}: another reply to {:.80}",
                write.1
            );
        }
        commit(&mut reference);
        for section in section::read(&commit(&mut leader)).unwrap() {
            follower.replay(&section, &mut |_, _| {}).unwrap();
        }
        assert_eq!(leader.shard(0).store().undo_records(), 0, "seed {seed}");
        assert_eq!(
            digest(&leader, at_ms),
            digest(&reference, at_ms),
            "seed {seed}"
        );
    }
    let mut follower = Keyspace::of(vec![follower.finish()]);
    follower.mark_dirty(0);
    commit(&mut follower);
    let end_ms = 1_700_000_000_800;
    assert_eq!(
        digest(&follower, end_ms),
        digest(&leader, end_ms),
        "seed {seed}: the log differs"
    );
}

#[test]
fn undone_and_uncommitted_writes_leave_no_trace() {
    let first = crate::settings::seed() * 1_000;
    (first..first + 60).for_each(|seed| play(seed, WRITES, READS));
}

/// A snapshot has the committed state, from which the log must reproduce the copy.
#[test]
fn the_source_of_an_uncommitted_copy_is_not_swept() {
    let (mut leader, at_ms) = (Keyspace::new(1, SEED), 1_700_000_000_000);
    run(
        &mut leader,
        &(0, "SET from v PX 10".into()),
        at_ms,
        View::Latest,
    );
    commit(&mut leader);
    let committed = digest(&leader, at_ms);
    run(
        &mut leader,
        &(0, "COPY from to".into()),
        at_ms,
        View::Latest,
    );
    leader.sweep(
        at_ms + 20,
        1_000,
        &mut KeyChanges::default(),
        &mut |_, _| false,
    );
    run(
        &mut leader,
        &(0, "GET from".into()),
        at_ms + 20,
        View::Committed,
    );
    leader.undo_open(0);
    assert_eq!(digest(&leader, at_ms), committed);
}

#[test]
fn reads_of_a_long_string_see_none_of_many_patches() {
    let (mut rng, at_ms) = (
        fastrand::Rng::with_seed(crate::settings::seed()),
        1_700_000_000_000,
    );
    let [mut leader, mut reference] = [0; 2].map(|_| Keyspace::new(1, SEED));
    let writes = [
        "SETRANGE t n m",
        "SETBIT t n 1",
        "APPEND t m",
        "PEXPIRE t n",
        "PERSIST t",
        "SETRANGE t n v",
    ];
    let reads = [
        "GET t",
        "STRLEN t",
        "PTTL t",
        "GETBIT t n",
        "GETRANGE t n n",
        "GETRANGE t -9 -1",
        "BITFIELD_RO t GET i64 n",
    ];
    for _ in 0..20 {
        let set = (0, format!("SET t {}", "abcdefg".repeat(300)));
        for keyspace in [&mut leader, &mut reference] {
            run(keyspace, &set, at_ms, View::Latest);
            commit(keyspace);
        }
        for step in 0..100 {
            leader.begin_unit();
            // Long values replace the patches by an image.
            let write = fill(writes[rng.usize(..if step < 80 { 5 } else { 6 })], &mut rng);
            run(&mut leader, &(0, write), at_ms, View::Latest);
            let (latest, read) = (
                digest(&leader, at_ms),
                (0, fill(rng.choice(reads).unwrap(), &mut rng)),
            );
            let [got, expected] =
                [&mut leader, &mut reference].map(|it| run(it, &read, at_ms, View::Committed));
            assert!(got == expected, "{read:?} saw an uncommitted write");
            assert_eq!(
                digest(&leader, at_ms),
                latest,
                "{read:?} has changed the string"
            );
        }
    }
}
