//! Cold values: a leader that spills, takes snapshots and compacts between its commands is compared with a keyspace
//! that has all values in memory.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use fastrand::Rng;
use marline::directory::compaction::{self, Cutoff};
use marline::directory::expansion::{Expansion, Slice};
use marline::directory::files::{self, Files};
use marline::directory::loading;
use marline::directory::opening::kernel_entropy;
use marline::disk::Disk;
use marline::disk::snapshot_file::write::SnapshotWriter;
use marline::disk::values::ValueFiles;
use marline::disk::values::file::{ValueFile, file_bytes_max};
use marline::engine::keyspace::{Keyspace, View};
use marline::shard::meta::{Meta, split_block};
use marline::shard::recovery::Recovery;
use marline::store::cold::blocks::end_block;
use marline::store::cold::search::SpillSearch;
use marline::store::cold::spill::Spill;
use marline::store::databases::Databases;
use marline::testing::buggify::{self, Size};
use marline_storage::store::Taker;
use simulation::disk::SimDisk;

use super::undo::{READS, SEED, WRITES, commit, digest, play_beside, run};

pub(super) const AT_MS: u64 = 1_700_000_000_000;

/// The digest of the committed keys at some time.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) at_ms: u64,
    pub(super) digest: u64,
}

/// A snapshot for the file of the shard.
struct Saving {
    writer: SnapshotWriter,
    cutoff: Cutoff,
    moment: Moment,
}

/// A snapshot for another node.
struct Sending {
    expansion: Option<Box<Expansion>>,
    is_gathered: bool,
    received: Databases,
    moment: Moment,
}

/// The work of an engine beside its commands, one step at a time.
pub(super) struct Background {
    pub(super) rng: Rng,
    pub(super) disk: SimDisk,
    files: Files,
    pub(super) values: Arc<ValueFiles>,
    spill: Option<(Spill, ValueFile)>,
    saving: Option<Saving>,
    /// The last snapshot in a file. Its index is `saves`.
    saved: Option<(Cutoff, Moment)>,
    saves: u64,
    sending: Vec<Sending>,
    stubs: usize,
    sent: usize,
    rewrites: usize,
}

impl Background {
    pub(super) fn new(seed: u64) -> Background {
        let disk = SimDisk::new(seed);
        Background {
            rng: Rng::with_seed(seed),
            files: Files {
                disk: Arc::new(disk.clone()),
                backups: Arc::new(SimDisk::new(0)),
                keys: None,
                entropy: kernel_entropy,
                segment_bytes: 0,
                ballast_bytes: 0,
            },
            disk,
            values: Arc::new(ValueFiles::new(0)),
            spill: None,
            saving: None,
            saved: None,
            saves: 0,
            sending: Vec::new(),
            stubs: 0,
            sent: 0,
            rewrites: 0,
        }
    }

    pub(super) fn step(&mut self, leader: &mut Keyspace, reference: &Keyspace, at_ms: u64) {
        let is_free = !leader.is_snapshotting(0, Taker::Saver);
        let moment = || Moment {
            at_ms,
            digest: digest(reference, at_ms),
        };
        match self.rng.u8(..40) {
            0..16 => self.spill(leader, at_ms),
            16 | 17 if is_free => self.begin_saving(leader, moment()),
            18 if is_free => self.begin_sending(leader, moment()),
            19..28 => self.save(leader),
            28..36 => self.send(leader),
            36.. => self.compact(),
            _ => {}
        }
    }

    /// Writes the next spill, or gives the last one its stubs.
    pub(super) fn spill(&mut self, leader: &mut Keyspace, at_ms: u64) {
        let (store, search) = (
            leader.shard_mut(0).store_mut(),
            SpillSearch::new(usize::MAX),
        );
        if let Some((spill, file)) = self.spill.take() {
            self.values.add_spill(file);
            self.stubs += store.finish_spill(&spill, &self.values);
            let cache = store.value_cache().unwrap();
            cache.configure(file_bytes_max() / 4, true);
        } else if let Some(mut spill) = store.search_spill(search, at_ms).into_spill() {
            let name = self.values.name_for_spill(spill.count());
            let first = name.ids.start;
            let file = self.files.write_values(name, |it| spill.write(it, first));
            self.spill = Some((spill, file.unwrap()));
        }
    }

    pub(super) fn begin_saving(&mut self, leader: &mut Keyspace, moment: Moment) {
        let mut part = leader.begin_snapshot(0);
        let store = leader.shard_mut(0).store_mut();
        part.keys = store.with_committed(|it| it.len()) as u64;
        let meta = Meta {
            shards: 1,
            parts: vec![part],
        };
        let (disk, name) = (
            Arc::new(self.disk.clone()),
            files::snapshot_name(0, self.saves + 1),
        );
        let writer =
            SnapshotWriter::create(disk, &name, None, &mut kernel_entropy(), &meta.encode());
        let (mut writer, cutoff) = (writer.unwrap(), Cutoff::now(&self.values, store));
        if cutoff.has_end_block {
            writer.block(0, &end_block(cutoff.end)).unwrap();
        }
        self.saving = Some(Saving {
            writer,
            cutoff,
            moment,
        });
    }

    pub(super) fn save(&mut self, leader: &mut Keyspace) {
        let Some(mut saving) = self.saving.take() else {
            return;
        };
        let (blocks, is_last) = leader.next_snapshot_blocks(0);
        for (tag, block) in blocks.into_iter().flat_map(|it| split_block(0, it)) {
            saving.writer.block(tag, &block).unwrap();
        }
        if !is_last {
            self.saving = Some(saving);
            return;
        }
        saving.writer.finish().unwrap();
        if self.saved.replace((saving.cutoff, saving.moment)).is_some() {
            let older = files::snapshot_name(0, self.saves);
            self.disk.remove(&older).unwrap();
        }
        self.saves += 1;
    }

    fn begin_sending(&mut self, leader: &mut Keyspace, moment: Moment) {
        leader.begin_snapshot(0);
        self.sending.push(Sending {
            expansion: Expansion::begin(leader.shard(0).store(), &self.files),
            is_gathered: false,
            received: Databases::new(SEED),
            moment,
        });
    }

    /// Sends the next slice of the latest snapshot, so that older ones wait for long.
    fn send(&mut self, leader: &mut Keyspace) {
        let is_due = |it: &mut Sending| !it.is_gathered || self.rng.u8(..4) == 0;
        let Some(mut sending) = self.sending.pop_if(is_due) else {
            return;
        };
        let slice = Slice::of(sending.expansion.take(), || leader.next_snapshot_blocks(0));
        sending.is_gathered |= slice.is_last;
        let expanded = slice.expand().unwrap();
        for block in expanded.blocks {
            sending.received.load(&block, 0).unwrap();
        }
        sending.expansion = expanded.expansion;
        if !sending.is_gathered || sending.expansion.is_some() {
            return self.sending.push(sending);
        }
        let Moment { at_ms, digest } = sending.moment;
        assert_eq!(sending.received.digest(at_ms), digest, "a copy differs");
        self.sent += 1;
    }

    /// Compacts the value files, and loads the snapshot as a start would.
    pub(super) fn compact(&mut self) {
        let saved = self.saved.as_ref();
        let Some((cutoff, moment)) = saved.filter(|it| !it.0.has_older_reader(&self.values)) else {
            return;
        };
        let plan = compaction::plan(&self.files, &self.values, self.saves, cutoff).unwrap();
        for rewrite in plan.rewrites {
            rewrite.run(&self.files, &self.values, None).unwrap();
            self.rewrites += 1;
        }
        let (disk, name) = (
            Arc::new(self.disk.clone()),
            files::snapshot_name(0, self.saves),
        );
        let loaded = loading::load_snapshot(
            disk,
            &name,
            &|_| None,
            &|it| Recovery::new(it, SEED),
            &mut |_, _| {},
            &mut |it| {
                assert_eq!(
                    it.store().digest(moment.at_ms),
                    moment.digest,
                    "a snapshot differs"
                );
            },
        );
        loaded.unwrap();
    }
}

#[test]
fn no_reply_no_log_and_no_snapshot_depends_on_which_values_are_cold() {
    let first = crate::settings::seed() * 1_000;
    let mut totals = [0; 3];
    for seed in first..first + 30 {
        let mut background = Background::new(seed);
        let file_bytes = background.rng.choice([600, 50_000, 64 << 20]);
        buggify::set(Size::ValueFile, file_bytes);
        buggify::set(Size::ColdValue, Some(1));
        buggify::set(Size::Chunk, (seed % 2 == 0).then_some(1));
        buggify::set(Size::SnapshotSlice, Some(3));
        play_beside(seed, WRITES, READS, &mut |leader, reference, at_ms| {
            (0..4).for_each(|_| background.step(leader, reference, at_ms));
        });
        let counts = [background.stubs, background.sent, background.rewrites];
        totals = std::array::from_fn(|nth| totals[nth] + counts[nth]);
    }
    assert!(
        totals.iter().all(|&it| it > 100),
        "too little was tested: {totals:?}"
    );
}

/// A keyspace in which these commands have run, and whose values are cold.
pub(super) fn cold_keyspace(lines: &[String]) -> (Keyspace, Background) {
    let (mut keyspace, mut background) = (Keyspace::new(1, SEED), Background::new(1));
    for line in lines {
        run(&mut keyspace, &(0, line.clone()), AT_MS, View::Latest);
    }
    commit(&mut keyspace);
    (0..40).for_each(|_| background.spill(&mut keyspace, AT_MS));
    (keyspace, background)
}

fn is_cold(keyspace: &Keyspace, key: &str) -> bool {
    let stored = keyspace.lookup(0, key.as_bytes(), AT_MS);
    stored.unwrap().stub().is_some()
}

#[test]
fn commands_that_need_no_value_do_not_read_the_disk() {
    let value = "v".repeat(1_000);
    let writes = [
        format!("SET k {value}"),
        format!("HSET k f {value}"),
        format!("HSETEX k EX 1000 FIELDS 1 f {value}"),
        format!("RPUSH k{}", " element".repeat(2_000)),
        format!("JSON.SET k $ \"{value}\""),
    ];
    #[rustfmt::skip]
    let lines = [
        "TYPE k", "EXISTS k k", "TOUCH k", "TTL k", "EXPIRE k 100", "PERSIST k", "STRLEN k", "OBJECT ENCODING k",
        "SCAN 0 TYPE hash", "KEYS *", "RANDOMKEY", "SETNX k v", "SADD k m", "COPY k copy", "RENAME k other",
        "MOVE k 1", "SET k v", "MSET k v", "DEL k", "UNLINK k",
    ];
    for (write, line) in writes.iter().flat_map(|it| lines.map(|line| (it, line))) {
        let (mut cold, background) = cold_keyspace(std::slice::from_ref(write));
        let mut hot = Keyspace::new(1, SEED);
        run(&mut hot, &(0, write.clone()), AT_MS, View::Latest);
        assert!(is_cold(&cold, "k"), "{write:.20}");
        let reads = background.disk.reads();
        // Loans and moves decide by these sizes.
        let sizes = [&cold, &hot].map(|it| {
            it.lookup(0, b"k", AT_MS)
                .map(|it| (it.image_bytes(), it.remote_bytes()))
        });
        assert_eq!(sizes[0], sizes[1]);
        let replies =
            [&mut cold, &mut hot].map(|it| run(it, &(0, line.into()), AT_MS, View::Latest));
        assert_eq!(replies[0], replies[1], "{line} after {write:.20}");
        assert_eq!(background.disk.reads(), reads, "{line} after {write:.20}");
        assert_eq!(digest(&cold, AT_MS), digest(&hot, AT_MS));
    }
}

#[test]
fn a_write_or_a_second_read_loads_a_value_and_a_pass_over_all_keys_does_not() {
    let value = "v".repeat(100);
    for (write, line, times) in [
        ("SET k", "GET k", 2),
        ("HSET k f", "HGETALL k", 2),
        ("SADD k", "SUNION k k2", 2),
        ("SET k", "APPEND k v", 1),
        ("HSET k f", "HSET k g v", 1),
    ] {
        let (mut keyspace, background) = cold_keyspace(&[format!("{write} {value}")]);
        (0..3).for_each(|_| _ = digest(&keyspace, AT_MS));
        let reads = background.disk.reads();
        for _ in 0..times {
            assert!(is_cold(&keyspace, "k"), "{line}");
            run(&mut keyspace, &(0, line.into()), AT_MS, View::Latest);
        }
        assert!(!is_cold(&keyspace, "k"), "{line}");
        assert_eq!(background.disk.reads() - reads, 1, "{line}");
    }
}

#[test]
fn short_values_large_collections_and_groups_are_not_spilled_whole() {
    let value = "v".repeat(100);
    let (keyspace, _) = cold_keyspace(&[
        format!("SET short {}", "v".repeat(63)),
        format!("RPUSH large{}", " e".repeat(10_001)),
        format!(
            "SADD set{}",
            String::from_iter((0..10_001).map(|it| format!(" {it}")))
        ),
        format!("XADD groups * f {}", value.repeat(10)),
        "XGROUP CREATE groups g 0".into(),
        format!("HSETEX expiring EX 100 FIELDS 1 f {value}"),
        format!("SET string {}", "v".repeat(64)),
        format!("RPUSH list{}", " e".repeat(10_000)),
        format!("XADD stream * f {value}"),
    ]);
    let keys = [
        "short", "large", "set", "groups", "expiring", "string", "list", "stream",
    ];
    let cold = keys.into_iter().filter(|key| is_cold(&keyspace, key));
    assert_eq!(
        Vec::from_iter(cold),
        ["expiring", "string", "list", "stream"]
    );
    let has_chunks = |key: &&str| {
        keyspace
            .lookup(0, key.as_bytes(), AT_MS)
            .unwrap()
            .has_chunks()
    };
    assert_eq!(
        Vec::from_iter(keys.into_iter().filter(has_chunks)),
        ["large", "groups"]
    );
}

#[test]
fn no_plan_follows_from_a_received_snapshot_that_has_replaced_the_one_with_stubs() {
    let (mut keyspace, mut background) = cold_keyspace(&[format!("SET k {}", "v".repeat(100))]);
    let digest = digest(&keyspace, AT_MS);
    background.begin_saving(
        &mut keyspace,
        Moment {
            at_ms: AT_MS,
            digest,
        },
    );
    background.save(&mut keyspace);
    let (cutoff, _) = background.saved.unwrap();
    let plan = || compaction::plan(&background.files, &background.values, 1, &cutoff);
    assert!(plan().unwrap().rewrites.is_empty());
    let (disk, name) = (
        Arc::new(background.disk.clone()),
        files::snapshot_name(0, 1),
    );
    let received = SnapshotWriter::create(disk, &name, None, &mut kernel_entropy(), &[]);
    received.unwrap().finish().unwrap();
    assert_eq!(
        plan().err().unwrap().reason,
        "another snapshot has replaced it"
    );
}

#[test]
fn compaction_finds_the_stubs_around_strings_that_exceed_a_block() {
    let lines = Vec::from_iter((0..300).map(|it| format!("SET k{it} {it:0100}")));
    let (mut keyspace, mut background) = cold_keyspace(&lines);
    for line in [
        "SETRANGE a 17000000 x",
        "SETRANGE b 40000000 x",
        "EXPIRE b 1000",
        "DEL k1",
    ] {
        run(&mut keyspace, &(0, line.into()), AT_MS, View::Latest);
    }
    commit(&mut keyspace);
    let digest = digest(&keyspace, AT_MS);
    background.begin_saving(
        &mut keyspace,
        Moment {
            at_ms: AT_MS,
            digest,
        },
    );
    while background.saving.is_some() {
        background.save(&mut keyspace);
    }
    // This compares the snapshot with that digest.
    background.compact();
    assert!(background.rewrites > 0);
}

#[test]
fn an_uncommitted_copy_keeps_its_value_although_its_source_is_loaded() {
    let (mut keyspace, mut background) = cold_keyspace(&[format!("SET a {}", "v".repeat(100))]);
    let committed = digest(&keyspace, AT_MS);
    for line in ["COPY a b", "GET a", "GET a"] {
        run(&mut keyspace, &(0, line.into()), AT_MS, View::Latest);
    }
    assert!(!is_cold(&keyspace, "a") && is_cold(&keyspace, "b"));
    let latest = digest(&keyspace, AT_MS);
    background.begin_saving(
        &mut keyspace,
        Moment {
            at_ms: AT_MS,
            digest: committed,
        },
    );
    background.save(&mut keyspace);
    commit(&mut keyspace);
    background.compact();
    assert_eq!(digest(&keyspace, AT_MS), latest);
}

#[test]
fn a_command_reads_each_value_once_however_often_it_names_its_key() {
    let lines =
        Vec::from_iter((0..20).map(|it| format!("SET k{it} {}", it.to_string().repeat(100))));
    let (mut keyspace, background) = cold_keyspace(&lines);
    // The cache holds one value.
    let cache = keyspace.shard(0).store().value_cache().unwrap();
    cache.configure(0, true);
    let (reads, keys) = (
        background.disk.reads(),
        String::from_iter((0..200).map(|it| format!(" k{}", it % 20))),
    );
    let reply = run(
        &mut keyspace,
        &(0, format!("BITOP OR all{keys}")),
        AT_MS,
        View::Latest,
    );
    assert_eq!(
        (&reply[..], background.disk.reads() - reads),
        (&b":200\r\n"[..], 20)
    );
}
