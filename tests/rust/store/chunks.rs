//! Chunks: lists and streams that are partly cold are compared with those in memory.
#![allow(clippy::unwrap_used, reason = "a test")]

use fastrand::Rng;
use marline::command::data::Command;
use marline::engine::keyspace::{Keyspace, View};
use marline::features::tiering::needs;
use marline::store::cold::needs::Need;
use marline::store::cold::prefetch::PinnedValues;
use marline::store::cold::survey::Survey;
use marline::testing::buggify::{self, Size};

use super::cold::{AT_MS, Background, Moment, cold_keyspace};
use super::undo::{SEED, commit, digest, fill, play_beside, run, run_words, with_command};

/// As in `undo`. `w` is an element that is often found, `t` a number below the length of a list.
#[rustfmt::skip]
const WRITES: &[&str] = &[
    "RPUSH L * w", "LPUSH L * w", "RPUSH L * w", "RPUSH L v", "LPOP L n", "RPOP L n", "LPOP L", "RPOP L", "LSET L t w",
    "LTRIM L n -2", "LTRIM L 1 -200", "LREM L 0 w", "LREM L 2 w", "LREM L -3 w", "LINSERT L BEFORE w w",
    "LINSERT L AFTER w v", "LMOVE L L LEFT RIGHT", "LMOVE L L RIGHT LEFT", "LMPOP 2 L L RIGHT COUNT n", "BLPOP L L 1",
    "XADD X s f w", "XADD X s f w", "XADD X s f w", "XADD X s f v", "XADD X s * f w", "XADD X MAXLEN n s f w",
    "XADD X MAXLEN ~ n s f w", "XADD X ACKED MAXLEN n s f w", "XADD X MINID ~ e s f w", "XTRIM X MAXLEN ~ n LIMIT 0",
    "XTRIM X MINID e", "XTRIM X MAXLEN n DELREF", "XTRIM X MINID e ACKED", "XDEL X e e e", "XDELEX X ACKED IDS 2 e e",
    "XGROUP CREATE X g 0 MKSTREAM", "XGROUP SETID X g e", "XREADGROUP GROUP g c COUNT 3 STREAMS X >",
    "XREADGROUP GROUP g c COUNT n STREAMS X X > >", "XREADGROUP GROUP g c COUNT 5 STREAMS X e",
    "XREADGROUP GROUP g d COUNT 4 CLAIM 0 STREAMS X >", "XAUTOCLAIM X g d 0 e COUNT 3", "XAUTOCLAIM X g c 50 0 COUNT 2",
    "XCLAIM X g c 0 e e FORCE", "XNACK X g SILENT IDS 2 e e FORCE", "XACK X g e e e", "XACKDEL X g ACKED IDS 2 e e",
    "XIDMPRECORD X p m e", "XSETID X s", "COPY L L REPLACE", "COPY X X REPLACE", "RENAME L L", "PEXPIRE L 100000",
];
#[rustfmt::skip]
const READS: &[&str] = &[
    "LRANGE L 0 -1", "LRANGE L t t", "LINDEX L t", "LLEN L", "LPOS L w", "LPOS L w RANK -2 COUNT 3", "DUMP L", "DUMP X",
    "LPOS L w COUNT 0 MAXLEN t", "XRANGE X e e", "XRANGE X e + COUNT 4", "XREVRANGE X e - COUNT n", "XLEN X",
    "XREAD COUNT 3 STREAMS X X e e", "XREAD STREAMS X +", "XREAD STREAMS X $", "XINFO STREAM X", "XINFO GROUPS X",
    "XINFO STREAM X FULL COUNT 7", "XPENDING X g - + n",
];

/// Fills the letters that only these templates have. The ids of entries ascend with `step`.
fn fill_own(template: &str, rng: &mut Rng, step: usize) -> String {
    let line = fill(template, rng);
    let words = line.split(' ').map(|word| match word {
        "w" => format!("{:040}", rng.u16(..300)),
        "t" => rng.u16(..1_500).to_string(),
        "s" => format!("{}-1", step + 1),
        "e" => format!("{}-1", rng.usize(..=step)),
        _ => word.to_owned(),
    });
    Vec::from_iter(words).join(" ")
}

fn survey_of(keyspace: &mut Keyspace, line: &str, mut survey: Survey) -> Survey {
    let mut add = |key: &[u8], need: Need<'_>| {
        keyspace.survey((0, key), need, View::Latest, AT_MS, &mut survey);
    };
    with_command(line, AT_MS, |command| match command {
        Command::One(op) => add(op.key, Need::Operation(&op.action)),
        Command::Many(many) => _ = needs::of_operations(many, &mut add),
    });
    survey
}

/// Brings what a command needs into the cache, as a node does while the command waits.
fn prefetch(keyspace: &mut Keyspace, line: &str) -> PinnedValues {
    let mut pinned = PinnedValues::default();
    for _ in 0..8 {
        let survey = survey_of(keyspace, line, Survey::new(keyspace.streams));
        assert!(survey.values.iter().all(|it| pinned.add_blocking(it)));
        if !survey.is_partial {
            return pinned;
        }
    }
    survey_of(keyspace, line, Survey::blocking(keyspace.streams)).into_pinned()
}

#[test]
fn a_command_reads_no_chunk_that_its_survey_lacks() {
    let (first, mut surveyed_reads) = (crate::settings::seed() * 1_000, 0);
    for seed in first..first + 12 {
        let (mut rng, mut background) = (Rng::with_seed(seed), Background::new(seed));
        buggify::set(Size::Chunk, rng.choice([1, 3_000, 9_000]));
        buggify::set(Size::ColdValue, Some(1));
        let [mut cold, mut hot] = [0; 2].map(|_| Keyspace::new(1, SEED));
        for step in 0..1_200 {
            let templates = if rng.u8(..3) == 0 { READS } else { WRITES };
            let line = fill_own(rng.choice(templates).unwrap(), &mut rng, step);
            // A stream that is named twice continues where no survey has been.
            let is_known = !line.ends_with("> >");
            (0..rng.usize(..3)).for_each(|_| background.spill(&mut cold, AT_MS));
            if let Some(cache) = cold.shard(0).store().value_cache() {
                cache.configure(0, false);
            }
            let before = background.disk.reads();
            let pinned = prefetch(&mut cold, &line);
            let reads = background.disk.reads();
            let [got, expected] =
                [&mut cold, &mut hot].map(|it| run(it, &(0, line.clone()), AT_MS, View::Latest));
            assert!(got == expected, "seed {seed}: another reply to {line:.100}");
            assert!(
                background.disk.reads() == reads || !is_known,
                "seed {seed}: {line:.100} has blocked"
            );
            surveyed_reads += reads - before;
            drop(pinned);
            [&mut cold, &mut hot]
                .into_iter()
                .for_each(|it| drop(commit(it)));
        }
        assert_eq!(digest(&cold, AT_MS), digest(&hot, AT_MS), "seed {seed}");
        run(
            &mut cold,
            &(0, "DEL L0 L1 X0 X1".into()),
            AT_MS,
            View::Latest,
        );
        assert!(cold.cold().is_empty() && cold.cold().bytes == 0);
    }
    assert!(
        surveyed_reads > 10_000,
        "too little was tested: {surveyed_reads}"
    );
}

#[test]
fn no_undo_no_log_and_no_snapshot_depends_on_which_chunks_are_cold() {
    let own = |all: &[&str]| {
        let word = |word| match word {
            "w" => "m",
            "t" | "e" => "n",
            "s" => "i",
            _ => word,
        };
        Vec::from_iter(
            all.iter()
                .map(|it| Vec::from_iter(it.split(' ').map(word)).join(" ")),
        )
    };
    let (writes, reads) = (own(WRITES), own(READS));
    let [writes, reads] = [&writes, &reads].map(|it| Vec::from_iter(it.iter().map(String::as_str)));
    let (first, mut chunks) = (crate::settings::seed() * 1_000, 0);
    for seed in first..first + 20 {
        let mut background = Background::new(seed);
        buggify::set(
            Size::ValueFile,
            background.rng.choice([600, 50_000, 64 << 20]),
        );
        buggify::set(Size::Chunk, background.rng.choice([1, 3_000]));
        buggify::set(Size::ColdValue, Some(1));
        buggify::set(Size::SnapshotSlice, Some(3));
        play_beside(seed, &writes, &reads, &mut |leader, reference, at_ms| {
            (0..4).for_each(|_| background.step(leader, reference, at_ms));
            chunks += leader.cold().chunks;
        });
    }
    assert!(chunks > 10_000, "too little was tested: {chunks}");
}

/// A list of 4 MB whose elements are their positions, and a stream with as many entries and a group.
fn long_keys() -> Vec<String> {
    let elements = (0..4_000).map(|it| format!("RPUSH list {it:01000}"));
    let entries = (1..=4_000).map(|it| format!("XADD stream {it} f {it:01000}"));
    Vec::from_iter(
        elements
            .chain(entries)
            .chain(["XGROUP CREATE stream g 0".to_owned()]),
    )
}

#[test]
fn long_keys_keep_a_fiftieth_of_their_memory_and_commands_read_only_their_chunks() {
    #[rustfmt::skip]
    let cases = [
        ("LLEN list", 0), ("RPUSH list a", 0), ("LPUSH list a", 0), ("LINDEX list 2000", 1), ("LRANGE list 100 110", 2),
        ("LSET list 2000 a", 1), ("LPOP list", 1), ("LTRIM list 1000 3000", 2), ("LTRIM list 1 0", 0), ("DEL list", 0),
        ("COPY list copy", 0), ("XLEN stream", 0), ("XADD stream * f v", 0), ("XINFO GROUPS stream", 0),
        ("XRANGE stream 2000 2000", 1), ("XREAD STREAMS stream 4000", 0), ("XTRIM stream MAXLEN 1000", 1),
        ("XREADGROUP GROUP g c COUNT 10 STREAMS stream >", 1), ("XDEL stream 2000", 1), ("XSETID stream 5000", 0),
    ];
    let (mut cold, mut background) = cold_keyspace(&long_keys());
    let store = cold.shard(0).store();
    assert!(store.key_bytes() < 8_000_000 / 50 && store.cold().bytes > 8_000_000);
    for (line, expected) in cases {
        (0..4).for_each(|_| background.spill(&mut cold, AT_MS));
        let cache = cold.shard(0).store().value_cache().unwrap();
        cache.configure(0, true);
        let (reads, before) = (background.disk.reads(), digest(&cold, AT_MS));
        let of_digest = background.disk.reads() - reads;
        cold.begin_unit();
        run(&mut cold, &(0, line.into()), AT_MS, View::Latest);
        cold.undo_unit();
        assert_eq!(
            background.disk.reads() - reads - of_digest,
            expected,
            "{line}"
        );
        assert_eq!(digest(&cold, AT_MS), before, "{line} is not undone");
    }
}

#[test]
fn a_list_that_is_read_twice_returns_to_the_memory_and_is_then_spilled_by_its_use() {
    let elements = Vec::from_iter((0..400).map(|it| format!("RPUSH list {it:01000}")));
    let (mut keyspace, mut background) = cold_keyspace(&elements);
    let read = |keyspace: &mut Keyspace, at_ms| {
        run(
            keyspace,
            &(0, "LRANGE list 0 -1".into()),
            at_ms,
            View::Latest,
        )
    };
    let expected = read(&mut keyspace, AT_MS);
    run(&mut keyspace, &(0, "LLEN list".into()), AT_MS, View::Latest);
    assert!(keyspace.cold().chunks > 10);
    assert_eq!(read(&mut keyspace, AT_MS), expected);
    assert_eq!(keyspace.cold().chunks, 0);

    for number in 0..300 {
        run(
            &mut keyspace,
            &(0, format!("SET k{number} {number:01000}")),
            AT_MS,
            View::Latest,
        );
    }
    commit(&mut keyspace);
    let later_ms = AT_MS + 60_000;
    assert_eq!(read(&mut keyspace, later_ms), expected);
    (0..2).for_each(|_| background.spill(&mut keyspace, later_ms));
    assert!(keyspace.cold().keys > 50 && keyspace.cold().chunks == 0);

    // Once it has grown, its middle goes first again.
    for line in &elements {
        run(&mut keyspace, &(0, line.clone()), later_ms, View::Latest);
    }
    (0..2).for_each(|_| background.spill(&mut keyspace, later_ms));
    assert!(keyspace.cold().chunks > 20);
}

#[test]
fn the_middle_of_a_long_key_is_spilled_first_even_while_it_is_written() {
    let (mut keyspace, mut background) = (Keyspace::new(1, SEED), Background::new(1));
    let strings = (0..1_000).map(|it| format!("SET k{it} {it:01000}"));
    for line in strings.chain(long_keys()) {
        run(&mut keyspace, &(0, line), AT_MS, View::Latest);
    }
    buggify::set(Size::ValueFile, Some(8 * 7_500_000));
    (0..2).for_each(|_| background.spill(&mut keyspace, AT_MS));
    let (cold, reads) = (keyspace.cold(), background.disk.reads());
    assert!(cold.keys == 0 && cold.bytes > 7_400_000, "{cold:?}");
    for line in [
        "LPOP list 20",
        "RPOP list 20",
        "XREVRANGE stream + - COUNT 20",
    ] {
        run(&mut keyspace, &(0, line.into()), AT_MS, View::Latest);
    }
    assert_eq!(background.disk.reads(), reads, "an end is cold");
}

/// Takes a snapshot of the committed state with this digest, commits, and compacts. No value may be lost.
fn assert_compaction_keeps_all(mut keyspace: Keyspace, mut background: Background, committed: u64) {
    let latest = digest(&keyspace, AT_MS);
    let moment = Moment {
        at_ms: AT_MS,
        digest: committed,
    };
    background.begin_saving(&mut keyspace, moment);
    (0..1_000).for_each(|_| background.save(&mut keyspace));
    commit(&mut keyspace);
    background.compact();
    assert_eq!(digest(&keyspace, AT_MS), latest);
}

#[test]
fn compaction_keeps_the_chunks_of_uncommitted_elements() {
    let (mut keyspace, mut background) = (Keyspace::new(1, SEED), Background::new(1));
    for line in long_keys() {
        run(&mut keyspace, &(0, line), AT_MS, View::Latest);
    }
    (0..2).for_each(|_| background.spill(&mut keyspace, AT_MS));
    assert_ne!(keyspace.cold().chunks, 0);
    assert_compaction_keeps_all(keyspace, background, 0);
}

#[test]
fn compaction_keeps_the_chunks_of_an_uncommitted_copy_whose_source_has_loaded_them() {
    let (mut keyspace, background) = cold_keyspace(&long_keys()[..200]);
    let committed = digest(&keyspace, AT_MS);
    let changes = (0..200).map(|it| format!("LSET list {it} new"));
    for line in ["COPY list copy".to_owned()].into_iter().chain(changes) {
        keyspace.begin_unit();
        run(&mut keyspace, &(0, line), AT_MS, View::Latest);
    }
    assert_compaction_keeps_all(keyspace, background, committed);
}

#[test]
fn removing_all_elements_of_many_chunks_loads_none_and_keeps_no_copy() {
    let elements = (0..4_000).map(|_| format!("RPUSH list {:01000}", 7));
    let ends = ["LPUSH list first", "RPUSH list last"].map(String::from);
    let entries = (1..=4_000).map(|it| format!("XADD stream {it} f {it:01000}"));
    let group = ["XGROUP CREATE stream g $".to_owned()];
    let (mut keyspace, _) = cold_keyspace(&Vec::from_iter(
        elements.chain(ends).chain(entries).chain(group),
    ));
    for line in [
        format!("LREM list 0 {:01000}", 7),
        "XTRIM stream MAXLEN 0 ACKED".to_owned(),
    ] {
        assert_eq!(
            run(&mut keyspace, &(0, line), AT_MS, View::Latest),
            b":4000\r\n"
        );
    }
    let store = keyspace.shard(0).store();
    assert!(
        store.undo_bytes() + store.key_bytes() < 300_000,
        "{}",
        store.undo_bytes()
    );
}

#[test]
fn elements_that_are_too_long_for_a_file_keep_no_other_value_from_a_spill() {
    let (mut keyspace, mut background) = (Keyspace::new(1, SEED), Background::new(1));
    let huge = vec![b'v'; 17 << 20];
    for list in ["a", "b", "c"] {
        run(
            &mut keyspace,
            &(0, format!("RPUSH {list} short")),
            AT_MS,
            View::Latest,
        );
        run_words(
            &mut keyspace,
            (0, &[b"RPUSH", list.as_bytes(), &huge]),
            AT_MS,
            View::Latest,
        );
    }
    run(
        &mut keyspace,
        &(0, format!("SET warm {:01000}", 1)),
        AT_MS + 60_000,
        View::Latest,
    );
    commit(&mut keyspace);
    (0..4).for_each(|_| background.spill(&mut keyspace, AT_MS + 60_000));
    assert_eq!((keyspace.cold().keys, keyspace.cold().chunks), (1, 3));
}

#[test]
fn a_key_that_grows_by_one_element_between_spills_keeps_few_chunks() {
    for command in ["XADD key * f", "RPUSH key", "LPUSH key"] {
        let first = (0..70).map(|it| format!("{command} {it:01000}"));
        let (mut cold, mut background) = cold_keyspace(&Vec::from_iter(first.clone()));
        let mut hot = Keyspace::new(1, SEED);
        first.for_each(|line| drop(run(&mut hot, &(0, line), AT_MS, View::Latest)));
        for number in 0..500 {
            for keyspace in [&mut cold, &mut hot] {
                run(
                    keyspace,
                    &(0, format!("{command} {number:01000}")),
                    AT_MS,
                    View::Latest,
                );
                commit(keyspace);
            }
            (0..2).for_each(|_| background.spill(&mut cold, AT_MS));
        }
        assert_eq!(digest(&cold, AT_MS), digest(&hot, AT_MS));
        let written: u64 = background
            .values
            .current()
            .iter()
            .map(|it| it.value_bytes)
            .sum();
        let size = cold.cold();
        assert!(
            size.chunks < 30 && size.bytes > 570_000 && written < 6 * 570_000,
            "{command}: {size:?}, {written}"
        );
    }
}
