//! Count-min sketches, top-k sketches and t-digests: undo, replay, and damaged dumps.
#![allow(clippy::unwrap_used, reason = "a test")]

use marline::engine::keyspace::{Keyspace, View};
use marline::store::HashSeed;
use marline::store::serialized::value_of;
use marline::wire::rdb::value::{Part, Value};
use marline::wire::rdb::write::payload;

use super::undo::{play, run_words};

const AT_MS: u64 = 1_700_000_000_000;

/// For each type: the command that creates `k`, the start of a write of numbers, and other commands.
#[rustfmt::skip]
const TYPES: [(&str, &str, &[&str]); 3] = [
    ("CMS.INITBYPROB k 0.07 0.03", "CMS.INCRBY k", &["CMS.QUERY k 1", "CMS.INFO k", "CMS.MERGE k 2 k k WEIGHTS 3 -1"]),
    ("TOPK.RESERVE k 9 5 3 0.995", "TOPK.INCRBY k", &["TOPK.LIST k", "TOPK.COUNT k 1", "TOPK.QUERY k 1", "TOPK.ADD k a b"]),
    ("TDIGEST.CREATE k COMPRESSION 20", "TDIGEST.ADD k", &[
        "TDIGEST.QUANTILE k 0 0.01 0.5 1", "TDIGEST.RANK k -inf 0 50 1e300", "TDIGEST.BYREVRANK k 1", "TDIGEST.INFO k",
        "TDIGEST.TRIMMED_MEAN k 0.1 1", "TDIGEST.MERGE k 1 k",
    ]),
];

fn run(keyspace: &mut Keyspace, line: &str) {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let reply = run_words(keyspace, (0, &words), AT_MS, View::Latest);
    let text = String::from_utf8_lossy(&reply);
    assert!(
        reply[0] != b'-' || text.contains("overflow"),
        "{line:.40}: {text}"
    );
}

/// A keyspace with a sketch that has had so many writes.
fn filled(create: &str, write: &str, count: u32) -> Keyspace {
    let mut keyspace = Keyspace::new(1, HashSeed(1, 2));
    run(&mut keyspace, create);
    for at in 0..count {
        run(
            &mut keyspace,
            &format!("{write} {}.123456789 {}", at * at % 101, at * 7919 % 503),
        );
    }
    keyspace
}

#[test]
fn undone_and_uncommitted_writes_to_sketches_leave_no_trace() {
    #[rustfmt::skip]
    let writes = [
        "CMS.INITBYDIM S 400 3", "CMS.INITBYPROB P 0.1 0.1", "CMS.INCRBY S * m n", "CMS.INCRBY P * m n",
        "CMS.MERGE S 2 S S", "CMS.MERGE P 1 P WEIGHTS n", "TOPK.RESERVE T n n 2 0.9", "TOPK.RESERVE T 3",
        "TOPK.ADD T * m", "TOPK.INCRBY T * m n", "TOPK.INCRBY T v n", "TDIGEST.CREATE Z COMPRESSION n",
        "TDIGEST.ADD Z * n", "TDIGEST.ADD Z n", "TDIGEST.MERGE Z 2 Z Z", "TDIGEST.RESET Z", "DEL K", "PEXPIRE K n",
        "COPY T T REPLACE",
    ];
    let reads = [
        "DUMP K",
        "PTTL Z",
        "CMS.QUERY S * m",
        "TOPK.LIST T WITHCOUNT",
        "TDIGEST.CDF Z n",
        "TDIGEST.INFO Z",
    ];
    let first = crate::settings::seed() * 1_000;
    (first..first + 8).for_each(|seed| play(seed, &writes, &reads));
}

/// These digests never change: they pin the layouts, the hashes, the random numbers and the arithmetic of the log.
#[test]
fn writes_to_sketches_give_the_same_bytes_in_every_release_and_on_every_platform() {
    let digests =
        TYPES.map(|(create, write, _)| filled(create, write, 3_000).shard(0).store().digest(AT_MS));
    assert_eq!(
        digests,
        [
            8106095959780229616,
            12586835700115556593,
            9303618119695903222
        ]
    );
}

fn damage(rng: &mut fastrand::Rng, part: &mut Part) {
    let doubles = [
        0.0,
        -0.0,
        -1.0,
        1.0,
        2.0,
        5e-324,
        9e15,
        f64::MAX,
        f64::MIN,
        f64::INFINITY,
        f64::NAN,
    ];
    match part {
        Part::Integer(it) => {
            *it = rng
                .choice([0, 1, *it ^ 1, *it ^ 1 << 32, u64::MAX])
                .unwrap();
        }
        Part::Double(it) => *it = rng.choice(doubles).unwrap(),
        Part::String(it) => {
            let from = rng.usize(..=it.len());
            match rng.u8(..4) {
                0 => it.truncate(from),
                1 => rng.fill(&mut it[from..]),
                _ => it[from..].fill(rng.choice([0, 255]).unwrap()),
            }
        }
        Part::Float(_) | Part::Long(_) => unreachable!("a dump of a sketch has no such part"),
    }
}

#[test]
fn a_damaged_dump_is_rejected_or_gives_a_sketch_that_works() {
    let mut rng = fastrand::Rng::with_seed(crate::settings::seed());
    let dump =
        |keyspace: &Keyspace| value_of(keyspace.lookup(0, b"k", AT_MS).unwrap().read(), AT_MS, 0);
    let restore = |keyspace: &mut Keyspace, value: &Value| {
        let words: [&[u8]; 5] = [b"RESTORE", b"k", b"0", &payload(value), b"REPLACE"];
        run_words(keyspace, (0, &words), AT_MS, View::Latest) == b"+OK\r\n"
    };
    for (create, write, others) in TYPES {
        let mut accepted = 0;
        for _ in 0..500 {
            let mut keyspace = filled(create, write, rng.choice([0, 1, 30]).unwrap());
            let Value::Module(mut module) = dump(&keyspace) else {
                panic!("a sketch has a module type");
            };
            for _ in 0..rng.u8(1..4) {
                let part = rng.choice(&mut module.parts).unwrap();
                damage(&mut rng, part);
            }
            if restore(&mut keyspace, &Value::Module(module)) {
                accepted += 1;
                others.iter().for_each(|it| run(&mut keyspace, it));
                (0..70).for_each(|at| run(&mut keyspace, &format!("{write} {at} {}", 9 * at)));
                let value = dump(&keyspace);
                assert!(restore(&mut keyspace, &value), "{value:?}");
            }
        }
        assert!(
            (20..480).contains(&accepted),
            "{create}: {accepted} were accepted"
        );
    }
}
