//! Value files: each id has its value or an error, also after damage and after an interrupted compaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use marline_storage::disk::values::ValueFiles;
use marline_storage::disk::values::file::{VALUE_BYTES_MAX, ValueFile, ValueWriter};
use marline_storage::disk::values::name::{ValueFileName, ValueId};
use marline_storage::disk::{Damage, Disk, history, snapshot_file};
use simulation::disk::SimDisk;

use super::entropy;

const SHARD: u16 = 3;
const KEY: (u32, [u8; 32]) = (7, [0x5a; 32]);

type Values = BTreeMap<ValueId, Vec<u8>>;

fn keys(id: u32) -> Option<[u8; 32]> {
    (id == KEY.0).then_some(KEY.1)
}

fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

/// Values of random bytes, with these ids and lengths up to `bytes_max`.
fn values(ids: impl Iterator<Item = ValueId>, bytes_max: usize) -> Values {
    let value = |id| {
        let mut rng = fastrand::Rng::with_seed(id);
        let mut value = vec![0; rng.usize(..=bytes_max)];
        rng.fill(&mut value);
        (id, value)
    };
    ids.map(value).collect()
}

fn write(disk: &SimDisk, name: ValueFileName, is_encrypted: bool, values: &Values) -> ValueFile {
    let key = is_encrypted.then_some(KEY);
    let mut writer = ValueWriter::create(shared(disk), &name, key, &mut entropy(1)).unwrap();
    for (id, value) in values {
        writer.add(*id, value).unwrap();
    }
    let bytes = writer.finish().unwrap();
    ValueFile::open(shared(disk), name, bytes, &keys).unwrap()
}

fn open(disk: &SimDisk, end: ValueId) -> Result<ValueFiles, Damage> {
    ValueFiles::open(&shared(disk), &disk.list().unwrap(), SHARD, end, &keys)
}

fn read(files: &ValueFiles, ids: &[ValueId]) -> Result<Vec<Vec<u8>>, Damage> {
    let mut found = Vec::new();
    files.read(ids, &mut |_, value| found.push(value.to_vec()))?;
    Ok(found)
}

/// Adds a spill of so many values.
fn spill(disk: &SimDisk, files: &ValueFiles, count: usize) -> Values {
    let name = files.name_for_spill(count);
    let values = values(name.ids.clone(), 300);
    files.add_spill(write(disk, name, false, &values));
    values
}

#[test]
fn a_value_takes_one_read_and_neighbours_share_it() {
    for is_encrypted in [false, true] {
        let (disk, files) = (SimDisk::new(0), ValueFiles::new(SHARD));
        let name = files.name_for_spill(3_000);
        let mut values = values((1..3_000).step_by(3), 2_000);
        values.insert(1_501, vec![7; VALUE_BYTES_MAX]);
        let text = name.text();
        write(&disk, name, is_encrypted, &values);
        snapshot_file::read::verify(shared(&disk), &text, Some(&keys)).unwrap();
        let files = open(&disk, 3_000).unwrap();
        for (id, value) in &values {
            let before = disk.reads();
            assert!(read(&files, &[*id]).unwrap() == [value.clone()], "{id}");
            assert_eq!(disk.reads() - before, 1);
        }
        let (before, ids) = (disk.reads(), values.keys().flat_map(|&id| [id, id]));
        let found = read(&files, &Vec::from_iter(ids)).unwrap();
        assert!(found.iter().eq(values.values().flat_map(|it| [it, it])));
        assert!(disk.reads() - before <= 7, "{}", disk.reads() - before);
        for missing in [0, 2, 2_999, 3_000] {
            let damage = read(&files, &[missing]).unwrap_err();
            assert_eq!(damage.reason, format!("value {missing} is missing"));
        }
        assert!(read(&files, &[1, 2, 4]).is_err());
    }
}

#[test]
fn no_damage_returns_other_bytes() {
    for is_encrypted in [false, true] {
        let (disk, name) = (SimDisk::new(0), ValueFiles::new(SHARD).name_for_spill(5));
        let (values, text) = (values(0..5, 2_500), name.text());
        write(&disk, name, is_encrypted, &values);
        let intact = disk.contents().remove(&text).unwrap();
        let flipped = (0..intact.len()).map(|at| {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << (at % 8);
            bytes
        });
        let truncated = (0..intact.len())
            .step_by(7)
            .map(|len| intact[..len].to_vec());
        for (nth, bytes) in flipped.chain(truncated).enumerate() {
            let disk = SimDisk::new(0);
            disk.install(&text, &bytes);
            let Ok(files) = open(&disk, 5) else { continue };
            let mut passed = 0;
            let all = files.read(&[0, 1, 2, 3, 4], &mut |id, value| {
                assert!(value == values[&id], "damage {nth} has changed value {id}");
                passed += 1;
            });
            assert!(all.is_err() && passed < 5, "damage {nth} was not detected");
        }
    }
}

#[test]
fn a_file_under_another_name_is_rejected() {
    let (disk, files) = (SimDisk::new(0), ValueFiles::new(SHARD));
    spill(&disk, &files, 5);
    let other = files.name_for(0..5).text();
    disk.rename(&files.current()[0].name.text(), &other)
        .unwrap();
    let damage = open(&disk, 5).err().unwrap();
    assert_eq!(damage.reason, "its contents differ from its name");
}

#[test]
fn a_start_prefers_the_later_file_and_finds_what_a_crash_has_left() {
    let (disk, files) = (SimDisk::new(0), ValueFiles::new(SHARD));
    let mut all = spill(&disk, &files, 10);
    all.extend(spill(&disk, &files, 10));
    spill(&disk, &files, 10);
    let former = Vec::from_iter(files.current().iter().map(|it| it.name.text()));
    let live = Values::from([3, 17].map(|id| (id, all[&id].clone())));
    let merged = write(&disk, files.name_for(0..20), false, &live).name;

    // The snapshot began before the third spill ended.
    let files = open(&disk, 20).unwrap();
    assert_eq!(
        Vec::from_iter(files.current().iter().map(|it| &it.name)),
        [&merged]
    );
    assert!(!files.covers(20));
    // An earlier snapshot has further ids.
    let found = read(&files, &Vec::from_iter(0..20)).unwrap();
    assert!(found.iter().eq(all.values()));
    let mut leftovers = files.take_leftovers();
    leftovers.sort();
    assert_eq!(leftovers, former);
    assert!(read(&files, &[3, 17]).is_ok() && read(&files, &[4]).is_err());
}

#[test]
fn ids_of_a_file_in_the_history_are_not_used_again() {
    let (disk, files) = (SimDisk::new(0), ValueFiles::new(SHARD));
    spill(&disk, &files, 10);
    history::retire(&disk, &files.current()[0].name.text(), Some(5)).unwrap();
    let files = open(&disk, 0).unwrap();
    assert!(files.current().is_empty() && files.take_leftovers().is_empty());
    let next = files.name_for_spill(1);
    assert_eq!((next.number, next.ids), (1, 10..11));
}

#[test]
fn a_failed_read_is_noted_until_its_file_is_verified_or_replaced() {
    let (disk, files) = (SimDisk::new(0), ValueFiles::new(SHARD));
    spill(&disk, &files, 5);
    let name = files.current()[0].name.text();
    let noted = || {
        Vec::from_iter(
            files
                .damages()
                .into_iter()
                .map(|it| (it.file, it.is_corruption)),
        )
    };
    disk.fail_read_at(disk.reads(), false);
    assert!(read(&files, &[1]).is_err());
    assert_eq!(noted(), [(name.clone(), false)]);
    files.verify(&shared(&disk), &name);
    assert_eq!(noted(), []);

    // The checksums of a file do not show that it has another value than a stub.
    files.note_mismatch(1);
    files.verify(&shared(&disk), &name);
    assert_eq!(noted(), [(name, true)]);
    files.replace(&(0..5), None);
    assert_eq!(noted(), []);
}
