//! Bloom and cuckoo filters: undo and replay.

use marline::engine::keyspace::{Keyspace, View};
use marline::store::HashSeed;

use super::undo::{play, run_words};

const AT_MS: u64 = 1_700_000_000_000;

#[test]
fn undone_and_uncommitted_writes_to_filters_leave_no_trace() {
    #[rustfmt::skip]
    let writes = [
        "BF.RESERVE S 0.001 30000", "BF.RESERVE S 0.1 n NONSCALING", "BF.ADD S m", "BF.MADD S * m", "BF.LOADCHUNK S n m",
        "BF.INSERT P CAPACITY n EXPANSION 1 ITEMS * m", "CF.RESERVE Z 40000 BUCKETSIZE 1", "CF.RESERVE H 8 EXPANSION 0",
        "CF.INSERT Z ITEMS a a a a a", "CF.DEL Z a", "CF.DEL Z a", "CF.DEL Z a", "CF.COMPACT Z", "CF.ADD H m", "CF.DEL H m",
        "CF.INSERTNX H CAPACITY 99 ITEMS * m", "CF.LOADCHUNK H n m", "DEL K", "PEXPIRE K n", "RENAME S P",
    ];
    let reads = [
        "DUMP K",
        "PTTL Z",
        "BF.MEXISTS S * m",
        "BF.DEBUG P",
        "CF.COUNT Z a",
        "CF.INFO H",
    ];
    let first = crate::settings::seed() * 1_000;
    (first..first + 6).for_each(|seed| play(seed, &writes, &reads));
}

/// The digest never changes: it pins the layouts, the logarithm, and the limits on the work of a command.
#[test]
fn writes_to_filters_give_the_same_bytes_in_every_release_and_on_every_platform() {
    let mut keyspace = Keyspace::new(1, HashSeed(1, 2));
    let mut run = |line: &str| {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        assert_ne!(
            run_words(&mut keyspace, (0, &words), AT_MS, View::Latest)[0],
            b'-',
            "{line:.40}"
        );
    };
    let numbers = |count: u32| String::from_iter((0..count).map(|it| format!(" {it}")));
    run(&format!(
        "BF.INSERT tiny ERROR 0.123 CAPACITY 1 EXPANSION 1 ITEMS{}",
        numbers(1_100)
    ));
    run(&format!("BF.MADD default{}", numbers(1_000)));
    run(&format!(
        "CF.INSERT many CAPACITY 4 ITEMS{}",
        numbers(1_100)
    ));
    run("CF.RESERVE slow 256 MAXITERATIONS 65535");
    run(&format!("CF.INSERT slow ITEMS{}", numbers(2_000)));
    run(&format!(
        "CF.INSERT large CAPACITY 200000 ITEMS a a a a a{}",
        numbers(500)
    ));
    (0..100).for_each(|it| run(&format!("CF.DEL large {it}")));
    assert_eq!(
        keyspace.shard(0).store().digest(AT_MS),
        7_174_007_668_065_300_812
    );
}
