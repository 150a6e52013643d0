//! A snapshot of a store has its content at one moment, whatever is written, removed, moved or cleared meanwhile.

use std::collections::BTreeMap;

use marline_protocol::command::op::{
    Action, BitFieldOp, BitFieldVerb, Encoding, Event, GetExExpiry, Op, Overflow, Set, SetAnswer,
    SetCondition, SetExpiry,
};
use marline_protocol::wire::reply::{Reply, ReplyFormat};
use marline_storage::store::HashSeed;
use marline_storage::store::Taker;
use marline_storage::store::database::Store;

use crate::settings::seed;

const NOW_MS: u64 = 1_700_000_000_000;

const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<Store>();
};

type Contents = BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>, Encoding)>;

/// Everything in a store, expired or not.
fn contents(store: &Store) -> Contents {
    let mut contents = Contents::new();
    store.for_each(0, &mut |key, entry| {
        let held = (
            entry.read().value.to_vec(),
            entry.expire_at_ms,
            entry.encoding,
        );
        assert!(contents.insert(key.to_vec(), held).is_none());
    });
    contents
}

fn apply(store: &mut Store, key: &[u8], action: Action<'_>, at_ms: u64) -> Vec<u8> {
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
    store.apply(&Op { db: 0, key, action }, at_ms, &mut reply);
    out
}

fn set(value: &[u8], expiry: SetExpiry) -> Action<'_> {
    Action::Set(Set {
        value,
        expiry,
        condition: None,
        answer: SetAnswer::Ok,
    })
}

fn loaded(blocks: &[Vec<u8>], seed: HashSeed) -> Store {
    let mut store = Store::new(seed);
    // The expected number of keys may be too low or too high.
    store.reserve(blocks.len() * 50);
    for block in blocks {
        let before = store.len();
        let count = store.load(block, NOW_MS).expect("a block of a snapshot");
        assert_eq!(store.len(), before + count);
    }
    store
}

/// The blocks of a snapshot in progress, to its end.
fn rest_of_snapshot(store: &mut Store, steps: usize, block_bytes: usize) -> Vec<Vec<u8>> {
    let mut blocks = Vec::new();
    while store.is_snapshotting(Taker::Saver) {
        store.advance_snapshot(Taker::Saver, steps);
        while store.snapshot_bytes(Taker::Saver) > 0 {
            blocks.push(store.take_snapshot_block(Taker::Saver, block_bytes));
        }
    }
    blocks
}

/// Counts of snapshots in a run.
#[derive(Debug, Default)]
struct Tally {
    complete: u32,
    abandoned: u32,
    cleared: u32,
    swept: usize,
}

/// A store of which snapshots are taken, and an equal one without snapshots.
struct Run {
    random: fastrand::Rng,
    store: Store,
    twin: Store,
    at_ms: u64,
    keys: u32,
    /// By taker: the expected content of its snapshot in progress, and the blocks so far.
    wanted: [Contents; 2],
    blocks: [Vec<Vec<u8>>; 2],
    tally: Tally,
}

impl Run {
    fn new(seed: u64, keys: u32) -> Run {
        Run {
            random: fastrand::Rng::with_seed(seed),
            store: Store::new(HashSeed(seed, 7)),
            twin: Store::new(HashSeed(seed, 7)),
            at_ms: NOW_MS,
            keys,
            wanted: Default::default(),
            blocks: Default::default(),
            tally: Tally::default(),
        }
    }

    fn key(&mut self) -> Vec<u8> {
        let number = self.random.u32(..self.keys);
        let mut key = format!("key:{number}").into_bytes();
        if number.is_multiple_of(97) {
            key.resize(number as usize % 5000 + 10, b'k');
        }
        key
    }

    fn value(&mut self) -> Vec<u8> {
        let len = match self.random.u8(..20) {
            0 => self.random.usize(..3000),
            1..4 => self.random.usize(500..530),
            _ => self.random.usize(..150),
        };
        vec![self.random.u8(..); len]
    }

    fn apply(&mut self, key: &[u8], action: Action<'_>) {
        let reply = apply(&mut self.twin, key, action.clone(), self.at_ms);
        assert_eq!(apply(&mut self.store, key, action, self.at_ms), reply);
    }

    /// A write of some kind; `removing` of 256 remove a key.
    fn write(&mut self, removing: u8) {
        let (key, value) = (self.key(), self.value());
        if self.random.u8(..) < removing {
            return self.apply(&key, Action::Del);
        }
        let later = self.at_ms + self.random.u64(1..5000);
        let offset = self.random.u64(..700);
        let action = match self.random.u8(..18) {
            0..5 => set(&value, SetExpiry::Clear),
            5 => set(&value, SetExpiry::Keep),
            6 => set(&value, SetExpiry::At(later)),
            7 => Action::Set(Set {
                value: &value,
                expiry: SetExpiry::Clear,
                condition: Some(SetCondition::Absent),
                answer: SetAnswer::OldValue,
            }),
            8 => Action::Append { value: &value },
            9 => Action::SetRange {
                offset,
                value: &value,
            },
            10 => Action::SetBit { offset, bit: true },
            11 => Action::BitField {
                ops: vec![BitFieldOp {
                    bits: 7,
                    signed: false,
                    offset,
                    verb: BitFieldVerb::IncrBy {
                        delta: 1,
                        overflow: Overflow::Wrap,
                    },
                }],
            },
            12 => Action::Expire {
                at_ms: later as i64,
                condition: None,
            },
            13 => Action::Persist,
            14 => Action::GetEx {
                expiry: GetExExpiry::At(later),
            },
            15 => Action::GetDel,
            16 => Action::Put {
                value: &value,
                expire_at_ms: Some(later),
                encoding: Encoding::Text,
                event: Event::RenameTo,
            },
            // Reads remove what has expired.
            _ => Action::Get,
        };
        self.apply(&key, action);
    }

    fn sweep(&mut self) {
        for store in [&mut self.store, &mut self.twin] {
            self.tally.swept += store.sweep(self.at_ms, 3, &mut |_, _| {});
        }
    }

    fn clear(&mut self) {
        self.tally.cleared += u32::from(self.store.has_snapshots());
        drop(self.store.clear());
        drop(self.twin.clear());
    }

    /// One step of a snapshot: begins, advances, takes a block of or abandons it.
    fn snapshot(&mut self, taker: Taker) {
        if !self.store.is_snapshotting(taker) {
            self.wanted[taker as usize] = contents(&self.store);
            self.blocks[taker as usize].clear();
            match taker {
                Taker::Saver => self.store.begin_snapshot(),
                Taker::Query => {
                    let prefix = self.random.choice(["", "key:1"]).expect("some").as_bytes();
                    self.wanted[taker as usize].retain(|key, _| key.starts_with(prefix));
                    self.store.begin_scan(prefix);
                }
            }
            assert!(self.store.is_snapshotting(taker));
        }
        match self.random.u16(..1000) {
            0..3 => {
                self.store.abandon_snapshot(taker);
                assert!(
                    !self.store.is_snapshotting(taker) && self.store.snapshot_bytes(taker) == 0
                );
                self.tally.abandoned += 1;
                return;
            }
            3..600 => {
                let steps = match self.random.u8(..10) {
                    0 => self.random.usize(..300),
                    _ => self.random.usize(..20),
                };
                self.store.advance_snapshot(taker, steps);
            }
            _ => {
                let block_bytes = self.random.usize(1..5000);
                let there = self.store.snapshot_bytes(taker);
                let block = self.store.take_snapshot_block(taker, block_bytes);
                assert!(block.len() >= block_bytes.min(there));
                assert!(block.len() < block_bytes + 12_000);
                assert_eq!(self.store.snapshot_bytes(taker), there - block.len());
                self.blocks[taker as usize].push(block);
            }
        }
        if !self.store.is_snapshotting(taker) {
            self.check(taker);
        }
    }

    /// Checks the snapshot that has just ended.
    fn check(&mut self, taker: Taker) {
        self.tally.complete += 1;
        let copy = loaded(
            &self.blocks[taker as usize],
            HashSeed(self.random.u64(..), 1),
        );
        assert_eq!(copy.len(), self.wanted[taker as usize].len());
        assert!(
            contents(&copy) == self.wanted[taker as usize],
            "the snapshot has the content of its beginning"
        );
        let expiring = self.wanted[taker as usize]
            .values()
            .filter(|held| held.1.is_some());
        assert_eq!(copy.expiring(), expiring.count());
    }

    fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            // Growth, overwriting and mass deletion alternate, so that tables split and pages are emptied.
            let removing = *self.random.choice(&[0, 0, 20, 200]).expect("some");
            for _ in 0..self.keys / 2 + 200 {
                self.write(removing);
                self.at_ms += self.random.u64(..3);
                for taker in [Taker::Saver, Taker::Query] {
                    if self.random.u8(..8) == 0 {
                        self.snapshot(taker);
                    }
                }
                if self.random.u8(..) == 0 {
                    self.sweep();
                }
            }
            if self.random.u8(..10) == 0 {
                self.clear();
            }
        }
        // Snapshots have no effect on the store.
        assert_eq!(self.store.digest(0), self.twin.digest(0));
        assert_eq!(self.store.len(), self.twin.len());
    }
}

#[test]
fn snapshots_have_the_content_of_their_beginning() {
    let seed = seed();
    for (keys, rounds) in [(30, 300), (1000, 100), (20_000, 12)] {
        let mut run = Run::new(seed, keys);
        run.run(rounds);
        println!("{keys} keys: {:?}", run.tally);
        let tally = &run.tally;
        assert!(tally.complete > 0 && tally.abandoned > 0 && tally.swept > 0);
        assert!(keys > 1000 || tally.cleared > 0);
    }
}

fn key(number: u32) -> [u8; 16] {
    let digits = format!("key:{number:012}").into_bytes();
    digits.try_into().expect("sixteen bytes")
}

/// A store of many small keys, some of which expire.
fn many(count: u32) -> Store {
    let mut store = Store::new(HashSeed(1, 2));
    for number in 0..count {
        let expiry = match number % 3 {
            0 => SetExpiry::At(NOW_MS + u64::from(number)),
            _ => SetExpiry::Clear,
        };
        let value = number.to_string();
        apply(
            &mut store,
            &key(number),
            set(value.as_bytes(), expiry),
            NOW_MS,
        );
    }
    store
}

#[test]
fn snapshots_after_abandoned_ones_are_correct() {
    // Several in a row are abandoned at random points, with writes during and between them.
    let mut random = fastrand::Rng::with_seed(seed());
    let mut store = many(3000);
    for round in 0..40 {
        for _ in 0..random.u32(..4) {
            store.begin_snapshot();
            for _ in 0..random.u32(..200) {
                let number = key(random.u32(..6000));
                match random.bool() {
                    true => apply(&mut store, &number, set(b"new", SetExpiry::Clear), NOW_MS),
                    false => apply(&mut store, &number, Action::Del, NOW_MS),
                };
                store.advance_snapshot(Taker::Saver, random.usize(..60));
                if !store.is_snapshotting(Taker::Saver) {
                    break;
                }
            }
            store.abandon_snapshot(Taker::Saver);
            let number = key(random.u32(..6000));
            apply(&mut store, &number, set(b"x", SetExpiry::Clear), NOW_MS);
        }
        let wanted = contents(&store);
        store.begin_snapshot();
        for number in 0..500 {
            let number = key(number * 7 + round);
            apply(&mut store, &number, set(b"later", SetExpiry::Clear), NOW_MS);
        }
        let blocks = rest_of_snapshot(&mut store, 100, 1000);
        assert!(contents(&loaded(&blocks, HashSeed(3, 4))) == wanted);
    }
}

#[test]
fn each_entry_is_emitted_once_although_tables_split_and_pages_are_emptied() {
    let mut store = many(2000);
    let wanted = contents(&store);
    store.begin_snapshot();
    store.advance_snapshot(Taker::Saver, 500);
    // Sixteenfold growth splits tables on both sides of the walk.
    for number in 2000..32_000 {
        apply(
            &mut store,
            &key(number),
            set(&[b'v'; 60], SetExpiry::Clear),
            NOW_MS,
        );
    }
    store.advance_snapshot(Taker::Saver, 1000);
    // Most keys are deleted, so that sparse pages are emptied.
    let full = store.memory_bytes();
    for number in (0..32_000).filter(|number| number % 16 != 0) {
        apply(&mut store, &key(number), Action::Del, NOW_MS);
    }
    assert!(store.memory_bytes() < full / 2, "pages were freed");
    let blocks = rest_of_snapshot(&mut store, 100, 10_000);
    assert!(contents(&loaded(&blocks, HashSeed(5, 6))) == wanted);
    assert_eq!(store.len(), 2000);
    let wanted = contents(&store);
    store.begin_snapshot();
    let blocks = rest_of_snapshot(&mut store, usize::MAX, usize::MAX);
    assert!(contents(&loaded(&blocks, HashSeed(5, 6))) == wanted);
}

#[test]
fn a_snapshot_continues_after_the_store_is_cleared() {
    let mut store = many(5000);
    let wanted = contents(&store);
    store.begin_snapshot();
    store.advance_snapshot(Taker::Saver, 1000);
    let full = store.memory_bytes();
    drop(store.clear());
    assert!(store.is_empty() && store.is_snapshotting(Taker::Saver));
    assert!(
        store.memory_bytes() >= full,
        "the old content is not freed yet"
    );
    for number in 0..500 {
        apply(
            &mut store,
            &key(number),
            set(b"new", SetExpiry::Clear),
            NOW_MS,
        );
    }
    store.advance_snapshot(Taker::Saver, 100);
    drop(store.clear());
    apply(&mut store, b"k", set(b"new", SetExpiry::Clear), NOW_MS);
    assert!(
        store.take_deferred_free().is_none(),
        "the snapshot still needs it"
    );
    let blocks = rest_of_snapshot(&mut store, 100, 10_000);
    assert!(store.take_deferred_free().is_some() && store.take_deferred_free().is_none());
    assert!(contents(&loaded(&blocks, HashSeed(5, 6))) == wanted);

    store.begin_snapshot();
    drop(store.clear());
    store.abandon_snapshot(Taker::Saver);
    assert!(store.take_deferred_free().is_some() && !store.is_snapshotting(Taker::Saver));
    assert!(store.memory_bytes() < 100_000);
    store.begin_snapshot();
    assert!(
        rest_of_snapshot(&mut store, 1, 1).is_empty(),
        "the store is empty"
    );
    assert!(store.take_deferred_free().is_none());
}

#[test]
fn a_slice_is_limited_in_entries_and_in_bytes() {
    let mut store = many(1000);
    store.begin_snapshot();
    for _ in 0..50 {
        let before = store.snapshot_bytes(Taker::Saver);
        assert!(!store.advance_snapshot(Taker::Saver, 10));
        let gathered = store.snapshot_bytes(Taker::Saver) - before;
        assert!(gathered <= 10 * 40, "{gathered} bytes of ten entries");
    }
    store.abandon_snapshot(Taker::Saver);
    for number in 0..40 {
        let value = vec![b'v'; 300_000];
        apply(
            &mut store,
            &key(number),
            set(&value, SetExpiry::Clear),
            NOW_MS,
        );
    }
    store.begin_snapshot();
    let mut slices = 0;
    while store.is_snapshotting(Taker::Saver) {
        store.advance_snapshot(Taker::Saver, usize::MAX);
        assert!(store.snapshot_bytes(Taker::Saver) < (1 << 20) + 300_100);
        store.take_snapshot_block(Taker::Saver, usize::MAX);
        slices += 1;
    }
    assert!(slices > 8, "{slices} slices of twelve megabytes");
}

#[test]
fn a_block_has_the_documented_bytes() {
    let mut store = Store::new(HashSeed(1, 2));
    apply(&mut store, b"k", set(b"v", SetExpiry::At(NOW_MS)), NOW_MS);
    store.begin_snapshot();
    let blocks = rest_of_snapshot(&mut store, 10, 1000);
    assert_eq!(blocks, [b"\x04\x01\x01\x00\x68\xe5\xcf\x8b\x01\x00\x00kv"]);
    let mut copy = loaded(&blocks, HashSeed(3, 4));
    assert_eq!(contents(&copy), contents(&store));
    assert_eq!(
        apply(&mut copy, b"k", Action::IdleTime, NOW_MS),
        b":0\r\n",
        "loading sets the access time"
    );
    let mut copy = Store::new(HashSeed(1, 2));
    assert_eq!(
        copy.load(b"\x02\x00\x81\x01", NOW_MS),
        Err("entry 0: the bytes end within a field".to_owned())
    );
    assert_eq!(
        copy.load(b"\x00\x01\x00k\x03", NOW_MS)
            .expect_err("no entry"),
        "entry 1: the bytes end within a field"
    );
    assert_eq!(
        copy.load(b"\x80\x01\x00a", NOW_MS).expect_err("no entry"),
        "entry 0: unknown code 0x80 as the flags of an entry"
    );
    assert_eq!(
        copy.load(b"\x03\x01\x00a", NOW_MS).expect_err("no entry"),
        "entry 0: unknown code 0x03 as an encoding"
    );
    assert_eq!(
        copy.load(b"\x00\x01\x00k", NOW_MS).expect_err("twice"),
        "entry 0: its key exists already"
    );
    assert_eq!(copy.len(), 1);
    assert_eq!(
        copy.load(b"\x00\x01\x00z\x00\x01\x00z", NOW_MS)
            .expect_err("twice"),
        "entry 1: its key exists already"
    );
    assert_eq!(copy.len(), 2);
}

#[test]
fn loading_random_bytes_does_not_panic() {
    let mut random = fastrand::Rng::with_seed(seed());
    let mut store = many(50);
    apply(
        &mut store,
        b"long",
        set(&[b'x'; 600], SetExpiry::Clear),
        NOW_MS,
    );
    store.begin_snapshot();
    let block = rest_of_snapshot(&mut store, 1000, usize::MAX).concat();
    for cut in 0..block.len() {
        let mut copy = Store::new(HashSeed(1, 2));
        if let Ok(count) = copy.load(&block[..cut], NOW_MS) {
            assert!(count < 51, "a cut between two entries");
        }
    }
    for _ in 0..20_000 {
        let mut bytes = match random.bool() {
            true => block.clone(),
            false => (0..random.usize(..60)).map(|_| random.u8(..)).collect(),
        };
        for _ in 0..random.usize(..3).min(bytes.len()) {
            let at = random.usize(..bytes.len());
            bytes[at] = random.u8(..);
        }
        let mut copy = Store::new(HashSeed(1, 2));
        let loaded = copy.load(&bytes, NOW_MS);
        if let Ok(count) = loaded {
            assert_eq!(copy.len(), count);
        }
        // The loaded entries may be wrong, but the store is consistent.
        let keys: Vec<Vec<u8>> = contents(&copy).into_keys().collect();
        assert_eq!(keys.len(), copy.len());
        for key in keys {
            apply(&mut copy, &key, Action::Append { value: b"more" }, NOW_MS);
            apply(&mut copy, &key, Action::Del, 0);
        }
        assert!(copy.is_empty());
    }
}

#[test]
fn a_reserved_store_works_with_any_number_of_keys() {
    let mut filled = many(5000);
    filled.begin_snapshot();
    let blocks = rest_of_snapshot(&mut filled, 1000, 1000);
    for room in [0, 1, 200, 201, 5000, 100_000] {
        let mut store = Store::new(HashSeed(3, 4));
        store.reserve(room);
        let reserved = store.memory_bytes();
        assert!(reserved < 100_000 + room * 16, "{reserved} for {room}");
        for block in &blocks {
            store.load(block, NOW_MS).expect("a block of a snapshot");
        }
        assert!(room != 5000 || store.memory_bytes() < filled.memory_bytes() * 5 / 4);
        let mut found = Vec::new();
        let mut cursor = 0;
        loop {
            cursor = store.scan(cursor, 100, 0, &mut |key| found.push(key.to_vec()));
            if cursor == 0 {
                break;
            }
        }
        found.sort_unstable();
        assert!(found.iter().eq(contents(&filled).keys()));
        for number in 0..5000 {
            apply(&mut store, &key(number), Action::Del, NOW_MS);
        }
        assert!(store.is_empty() && store.random_key(1, 0).is_none());
    }
}

/// A full node has set memory aside for one such copy.
#[test]
fn a_snapshot_copies_one_long_string_at_a_time() {
    let (mut store, mut blocks) = (Store::new(HashSeed(1, 2)), Vec::new());
    let value = vec![7; (4 << 20) + 100];
    for key in 0..4 {
        apply(&mut store, &[key], set(&value, SetExpiry::Clear), NOW_MS);
    }
    let before = contents(&store);
    store.begin_snapshot();
    for key in 0..3 {
        apply(&mut store, &[key], Action::Del, NOW_MS);
    }
    while store.is_snapshotting(Taker::Saver) {
        store.advance_snapshot(Taker::Saver, 1_000);
        let bytes = store.snapshot_memory();
        assert!(bytes < value.len() * 3 / 2, "{bytes} bytes");
        while store.snapshot_bytes(Taker::Saver) > 0 {
            blocks.push(store.take_snapshot_block(Taker::Saver, 1 << 20));
        }
    }
    assert!(contents(&loaded(&blocks, HashSeed(3, 4))) == before);
}

#[test]
fn equal_stores_have_equal_digests() {
    let mut store = many(3000);
    let digest = store.digest(NOW_MS);
    store.begin_snapshot();
    let mut blocks = rest_of_snapshot(&mut store, 77, 500);
    blocks.reverse();
    let copy = loaded(&blocks, HashSeed(9, 9));
    assert_eq!(
        copy.digest(NOW_MS),
        digest,
        "whatever the order and the seed"
    );
    let alive = store.digest(NOW_MS + 1500);
    assert_ne!(alive, digest);
    while store.sweep(NOW_MS + 1500, 10, &mut |_, _| {}) > 0 {}
    assert_eq!(store.digest(0), alive, "expired keys count as absent");

    let mut seen = vec![store.digest(0)];
    for action in [
        set(b"a", SetExpiry::Clear),
        set(b"b", SetExpiry::Clear),
        set(b"b", SetExpiry::At(NOW_MS)),
        Action::Persist,
        Action::Append { value: b"" },
        Action::Del,
    ] {
        apply(&mut store, b"k", action, NOW_MS);
        seen.push(store.digest(0));
    }
    assert_eq!((seen[2], seen[0]), (seen[4], seen[6]));
    seen.truncate(6);
    seen.sort_unstable();
    seen.dedup();
    assert_eq!(seen.len(), 5, "different states have different digests");
    assert_eq!(Store::new(HashSeed(1, 2)).digest(0), 0);
}

#[test]
#[should_panic(expected = "a snapshot is in progress")]
fn a_second_snapshot_at_the_same_time_panics() {
    let mut store = many(10);
    store.begin_snapshot();
    drop(store.clear());
    store.begin_snapshot();
}

#[test]
fn each_cleared_content_stays_until_its_last_snapshot_has_ended() {
    for clears_between in [false, true] {
        let mut store = many(1000);
        let saved = contents(&store);
        store.begin_snapshot();
        if clears_between {
            drop(store.clear());
        }
        apply(&mut store, b"late", set(b"1", SetExpiry::Clear), NOW_MS);
        let scanned = contents(&store);
        store.begin_scan(b"");
        drop(store.clear());
        let blocks = rest_of_snapshot(&mut store, 100, 1000);
        assert!(contents(&loaded(&blocks, HashSeed(1, 2))) == saved);
        assert_eq!(store.take_deferred_free().is_some(), clears_between);
        while !store.advance_snapshot(Taker::Query, 100) {}
        let block = store.take_snapshot_block(Taker::Query, usize::MAX);
        assert!(contents(&loaded(&[block], HashSeed(1, 2))) == scanned);
        assert!(!store.has_snapshots() && store.take_deferred_free().is_some());
    }
}
