//! Every modifying call of the log fails once, fails permanently, or is interrupted by a crash; then every call of the
//! recovery is interrupted by another crash.
//!
//! A script of operations runs on a simulated disk until it ends or the log is broken, and a model records the
//! guarantees given. After any fault, the replayed records must be a contiguous part of the appended ones: no rejected
//! or recycled record appears, and no synced record or one before a replayed record is lost. The manifest misses
//! nothing.

use std::sync::Arc;

use marline_storage::disk::wal::manifest::Manifest;
use marline_storage::disk::wal::writer::Wal;
use marline_storage::disk::wal::{self, replay};
use marline_storage::disk::{Damage, Disk};
use simulation::disk::{Crash, Fault, SimDisk};

use super::{entropy, key, secret};

const SEGMENT_BYTES: u64 = 512;
const NODE: &str = "node";
const OPERATIONS: usize = 200;

#[derive(Debug, Clone, Copy)]
enum Operation {
    Append {
        bytes: usize,
        sync: bool,
    },
    Sync,
    Preallocate,
    /// Keeps this many segments.
    Recycle {
        kept: u64,
    },
    SetKey(u32),
    /// The process ends, and another opens the log.
    Reopen,
}

/// An appended record.
#[derive(Debug, Clone)]
struct Entry {
    payload: Vec<u8>,
    /// Its segment, if the append succeeded.
    segment: Option<u64>,
}

/// The guarantees given so far.
#[derive(Debug, Clone, Default)]
struct Model {
    /// Records that may be replayed. The last one has no segment if it is unknown whether its append succeeded.
    entries: Vec<Entry>,
    /// Number of synced records.
    durable: usize,
    /// Segments below this number are recycled.
    recycled: u64,
    /// Segments below this number may be recycled.
    recycling: u64,
    key_id: u32,
    /// Number of appends rejected for lack of space.
    rejected: usize,
    is_broken: bool,
}

/// A random script, reproducible by its seed.
fn script(seed: u64) -> Vec<Operation> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut script = vec![Operation::Reopen];
    while script.len() < OPERATIONS {
        script.push(match rng.u8(..100) {
            0..55 => Operation::Append {
                bytes: [0, 1, 8, 30, 60, 120, 700][rng.usize(..7)] * rng.usize(1..=2) / 2,
                sync: rng.bool(),
            },
            55..65 => Operation::Sync,
            65..80 => Operation::Preallocate,
            80..92 => Operation::Recycle {
                kept: rng.u64(1..4),
            },
            92..96 => Operation::SetKey(rng.u32(..3)),
            _ => Operation::Reopen,
        });
    }
    script
}

/// All payloads differ, except empty ones.
fn payload(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = format!("{number:06}").into_bytes();
    payload.resize(bytes.max(6), b'.');
    payload.truncate(if bytes == 0 { 0 } else { usize::MAX });
    payload
}

/// The log as a process finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Found {
    /// Number of the first segment; 0: there is none.
    first: u64,
    payloads: Vec<Vec<u8>>,
}

fn read(disk: &dyn Disk) -> Result<(Found, replay::End), Damage> {
    let (payloads, end) = super::read(disk)?;
    let (extent, offset) = end.extent();
    Manifest::read(disk, NODE)?.check(extent, offset)?;
    let first = end.segments.first().map_or(0, |info| info.number);
    Ok((Found { first, payloads }, end))
}

/// Runs the script until it ends or the log is broken.
fn run(sim: &SimDisk, script: &[Operation]) -> Model {
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let mut model = Model::default();
    let mut wal = None;
    for (number, operation) in script.iter().enumerate() {
        if let Operation::Reopen = operation {
            drop(wal.take());
            let found = read(&*disk);
            let Ok((found, end)) = found else {
                // Reading fails here only if the machine has crashed.
                sim.list().unwrap_err();
                model.is_broken = true;
                return model;
            };
            let checked = model.check(&found);
            checked.unwrap_or_else(|wrong| panic!("reopened: {wrong}\n{sim:?}"));
            let seed = number as u64;
            let opened = Wal::open(
                Arc::clone(&disk),
                key(model.key_id),
                entropy(seed),
                &end,
                SEGMENT_BYTES,
            );
            match opened {
                Ok(opened) => wal.insert(opened).keep_manifest(NODE, Vec::new()),
                Err(_) => {
                    model.is_broken = true;
                    return model;
                }
            }
            model.durable = model.entries.len();
        } else {
            let open = wal.as_mut().unwrap();
            if let Err(error) = step(open, *operation, number, &mut model)
                && !wal::is_full(&error)
            {
                let calls = sim.calls();
                open.append(b"never", true).unwrap_err();
                open.preallocate().unwrap_err();
                assert_eq!(sim.calls(), calls, "a broken log does not access the disk");
                model.is_broken = true;
                return model;
            }
        }
    }
    model
}

fn step(
    wal: &mut Wal,
    operation: Operation,
    number: usize,
    model: &mut Model,
) -> std::io::Result<()> {
    match operation {
        Operation::Append { bytes, sync } => {
            let payload = payload(number, bytes);
            let mut result = append(wal, payload.clone(), sync, model);
            if result.as_ref().is_err_and(wal::is_full) {
                result = append(wal, payload, sync, model);
            }
            result
        }
        Operation::Sync => {
            wal.sync()?;
            model.durable = model.entries.len();
            Ok(())
        }
        Operation::Preallocate => wal.preallocate(),
        Operation::Recycle { kept } => {
            let newest = wal.segments().last().map_or(0, |info| info.number);
            let below = (newest + 1).saturating_sub(kept);
            model.recycling = model.recycling.max(below);
            wal.recycle(below)?;
            model.recycled = model.recycled.max(below);
            Ok(())
        }
        Operation::SetKey(id) => {
            model.key_id = id;
            wal.set_key(key(id))
        }
        Operation::Reopen => unreachable!(),
    }
}

fn append(wal: &mut Wal, payload: Vec<u8>, sync: bool, model: &mut Model) -> std::io::Result<()> {
    let result = wal.append(&payload, sync);
    match &result {
        Ok(segment) => {
            let segment = Some(*segment);
            model.entries.push(Entry { payload, segment });
            if sync {
                model.durable = model.entries.len();
            }
        }
        Err(error) if wal::is_full(error) => model.rejected += 1,
        Err(_) => model.entries.push(Entry {
            payload,
            segment: None,
        }),
    }
    result.map(|_| ())
}

impl Model {
    /// Number of entries in segments below this number.
    fn below(&self, number: u64) -> usize {
        let before = |entry: &&Entry| entry.segment.is_some_and(|segment| segment < number);
        self.entries.iter().take_while(before).count()
    }

    /// Verifies that `found` satisfies the guarantees. Returns the number of entries up to its end.
    fn check(&self, found: &Found) -> Result<usize, String> {
        let skipped = self.below(found.first);
        let end = skipped + found.payloads.len();
        let recycled = self.below(self.recycled)..=self.below(self.recycling);
        let may_be_end = self.durable..=self.entries.len();
        let mut pairs = self.entries[skipped..].iter().zip(&found.payloads);
        if recycled.contains(&skipped)
            && may_be_end.contains(&end)
            && pairs.all(|(entry, payload)| entry.payload == *payload)
        {
            return Ok(end);
        }
        let number = |payload: &Vec<u8>| {
            let digits = payload.get(..6).unwrap_or(b"-").to_vec();
            String::from_utf8(digits).unwrap()
        };
        let found: Vec<String> = found.payloads.iter().map(number).collect();
        let expected = self.entries.iter().map(|entry| number(&entry.payload));
        let expected: Vec<String> = expected.skip(skipped).collect();
        Err(format!(
            "skipped {skipped} of {recycled:?}, end {end} of {may_be_end:?}\nfound {found:?}\nof    {expected:?}"
        ))
    }
}

/// Replays the log, opens it and appends twice; the machine crashes during the call with number `last`. Returns the
/// guarantees given, in addition to those of `model`.
fn recover(sim: &SimDisk, model: &Model, last: Option<u64>) -> Result<Model, String> {
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let (found, end) = read(&*disk).map_err(|damage| damage.to_string())?;
    let mut model = model.clone();
    model.entries.truncate(model.check(&found)?);
    if let Some(last) = last {
        sim.crash_at(sim.calls() + last);
    }
    let opened = Wal::open(disk, key(1), entropy(99), &end, SEGMENT_BYTES);
    if let Ok(mut wal) = opened {
        wal.keep_manifest(NODE, Vec::new());
        model.durable = model.entries.len();
        model.recycled = found.first;
        for _ in 0..2 {
            if append(&mut wal, b"more".to_vec(), true, &mut model).is_err() {
                break;
            }
        }
    }
    Ok(model)
}

/// Recovers the log after a failure. Another crash during the recovery must not lose anything either.
fn verify(sim: &SimDisk, model: &Model, rng: &mut fastrand::Rng) -> Result<(), String> {
    let begin = sim.calls();
    let whole = sim.fork();
    recover(&whole, model, None)?;
    let calls = whole.calls() - begin;
    for last in [None, Some(rng.u64(..calls))] {
        for how in [Crash::LoseAll, Crash::Random(rng.u64(..))] {
            let place = format!("crashed in call {last:?} of {calls} of the recovery, {how:?}");
            let cut = sim.fork();
            let guaranteed = recover(&cut, model, last)?;
            cut.crash(how);
            let (again, _) = read(&cut).map_err(|damage| format!("{place}: {damage}"))?;
            guaranteed
                .check(&again)
                .map_err(|wrong| format!("{place}: {wrong}"))?;
        }
    }
    Ok(())
}

/// Events that may follow a failure: a restart of the process (`None`) or a crash of the machine.
fn aftermaths(rng: &mut fastrand::Rng) -> [Option<Crash>; 5] {
    [
        None,
        Some(Crash::KeepAll),
        Some(Crash::LoseAll),
        Some(Crash::Random(rng.u64(..))),
        Some(Crash::Random(rng.u64(..))),
    ]
}

/// Runs the script once for each of its modifying calls, with `plan` for that call. Returns the numbers of calls, of
/// broken logs, and of rejected appends.
fn explore(seed: u64, plan: &dyn Fn(&SimDisk, u64)) -> (u64, u64, usize) {
    let script = script(seed);
    let calm = SimDisk::new(seed);
    let model = run(&calm, &script);
    assert!(!model.is_broken && model.rejected == 0);
    assert!(secret(1).is_some() && model.entries.len() > 80);
    let (mut broken, mut rejected) = (0, 0);
    for call in 0..calm.calls() {
        let mut rng = fastrand::Rng::with_seed(seed ^ call);
        let sim = SimDisk::new(seed);
        plan(&sim, call);
        let model = run(&sim, &script);
        broken += u64::from(model.is_broken);
        rejected += model.rejected;
        for aftermath in aftermaths(&mut rng) {
            let sim = sim.fork();
            match aftermath {
                None => sim.restart(),
                Some(how) => sim.crash(how),
            }
            let verified = verify(&sim, &model, &mut rng);
            verified.unwrap_or_else(|wrong| {
                panic!("seed {seed}, call {call}, then {aftermath:?}: {wrong}\n{sim:?}")
            });
        }
    }
    (calm.calls(), broken, rejected)
}

#[test]
fn failed_background_sync_breaks_the_log() {
    let sim = SimDisk::new(1);
    let (_, mut wal) = super::reopen(&(Arc::new(sim.clone()) as Arc<dyn Disk>), 0, SEGMENT_BYTES);
    wal.keep_manifest(NODE, Vec::new());
    wal.append(b"first", true).unwrap();
    wal.append(b"lost", false).unwrap();
    sim.fail_at(sim.calls(), Fault::Eio, false);
    assert!(wal.plan_sync().run(&sim).is_err());
    wal.append(b"would confirm the lost one", true).unwrap_err();
    sim.crash(Crash::KeepAll);
    assert_eq!(read(&sim).unwrap().0.payloads, [b"first"]);
}

#[test]
fn no_guarantee_is_broken_by_a_crash_in_any_call() {
    for seed in 0..4 {
        let (calls, broken, _) = explore(seed, &|sim, call| sim.crash_at(call));
        assert!(calls > 300 && broken == calls, "{broken} of {calls}");
    }
}

#[test]
fn no_guarantee_is_broken_if_any_call_fails_once() {
    let (calls, broken, _) = explore(1, &|sim, call| sim.fail_at(call, Fault::Eio, false));
    assert!(broken > calls * 9 / 10, "{broken} of {calls}");
}

#[test]
fn no_guarantee_is_broken_if_all_calls_fail_from_any_call_on() {
    let (calls, broken, _) = explore(2, &|sim, call| sim.fail_at(call, Fault::Eio, true));
    assert!(broken == calls, "{broken} of {calls}");
}

#[test]
fn no_guarantee_is_broken_if_any_call_lacks_space_once() {
    for seed in 3..5 {
        let (calls, broken, rejected) =
            explore(seed, &|sim, call| sim.fail_at(call, Fault::Enospc, false));
        assert!(
            broken < calls / 2 && rejected > 50,
            "{broken} of {calls}, {rejected} rejected"
        );
    }
}

#[test]
fn no_guarantee_is_broken_if_all_calls_lack_space_from_any_call_on() {
    let (calls, _, rejected) = explore(5, &|sim, call| sim.fail_at(call, Fault::Enospc, true));
    assert!(rejected > 100, "{calls} calls, {rejected} rejected");
}

#[test]
fn no_guarantee_is_broken_by_a_disk_full_at_any_size() {
    for seed in 0..150 {
        let sim = SimDisk::new(seed);
        sim.limit(1000 + 37 * seed);
        let script = script(6);
        let model = run(&sim, &script);
        assert!(!model.is_broken);
        for how in [Crash::KeepAll, Crash::LoseAll, Crash::Random(seed)] {
            let sim = sim.fork();
            sim.crash(how);
            let found = read(&sim).map(|(found, _)| found);
            let found = found.unwrap_or_else(|damage| panic!("limit of seed {seed}: {damage}"));
            let checked = model.check(&found);
            checked.unwrap_or_else(|wrong| panic!("limit of seed {seed}: {wrong}"));
        }
    }
}
