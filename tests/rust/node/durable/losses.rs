//! Files that are lost, truncated, zeroed or replaced by older copies: a node has all acknowledged writes, or refuses
//! to start. `marline check` comes to the same result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use marline::disk::Disk;
use marline::disk::wal::manifest::MANIFEST;
use marline::store::HashSeed;
use marline::tools::check::Check;
use marline::tools::offline::Verdict;
use simulation::disk::Crash;

use super::script::{self, History, check, play};
use super::seed;
use super::world::{Disks, World};

/// A node that has taken snapshots and removed segments. Its last writes, to one shard, fill several segments.
struct Filled {
    disks: Disks,
    world: World,
    history: History,
    /// The files at earlier times; the last ones are from before the last write.
    earlier: Vec<BTreeMap<String, Vec<u8>>>,
}

fn filled(disks: Disks, sync: &str) -> Filled {
    let mut rng = Rng::with_seed(seed());
    let mut world = World::start_with(&disks, &[("sync", sync)], 1);
    let long = |number| format!("SET last {number:0200}\n");
    let phases = [
        script::random(&mut rng, 60, &["SAVE"]),
        script::parse(&format!(
            "MSET a 1 b 1 c 1 d 1\n{}SAVE",
            (0..4).map(long).collect::<String>()
        )),
        script::parse(&format!(
            "SET a 2\n{}",
            (0..7).map(long).collect::<String>()
        )),
        script::parse("SET last write"),
    ];
    let (mut history, mut earlier) = (History::new(), Vec::new());
    for steps in phases {
        // The last write must not be the first record of a segment.
        let full = segments(&disks).pop();
        while earlier.len() == 3 && segments(&disks).pop() == full {
            history.extend(play(&mut world, &script::parse("INCR a"), &mut rng, None));
        }
        world.run_for(Duration::from_millis(300));
        earlier.push(disks.data.contents());
        history.extend(play(&mut world, &steps, &mut rng, None));
    }
    Filled {
        disks,
        world,
        history,
        earlier,
    }
}

fn segments(disks: &Disks) -> Vec<String> {
    let names = disks.data.contents().into_keys();
    names.filter(|name| name.starts_with("wal-")).collect()
}

fn without(disks: &Disks, names: &[String]) -> Disks {
    let disks = disks.fork();
    for name in names {
        disks.data.remove(name).unwrap();
    }
    disks
}

fn with(disks: &Disks, name: &str, bytes: &[u8]) -> Disks {
    let disks = disks.fork();
    disks.data.install(name, bytes);
    disks
}

/// The newest segment has zeros from the record of the last write on.
fn without_last_write(disks: &Disks, earlier: &BTreeMap<String, Vec<u8>>) -> Disks {
    let name = segments(disks).pop().unwrap();
    let mut bytes = disks.data.contents().remove(&name).unwrap();
    let same = earlier.get(&name).map_or(0, |old| {
        let pairs = old.iter().zip(&bytes);
        pairs.take_while(|(old, new)| old == new).count()
    });
    bytes[same..].fill(0);
    with(disks, &name, &bytes)
}

fn verdict(disks: &Disks) -> (Verdict, String) {
    let (files, mut output) = (disks.files(), String::new());
    let check = Check {
        disk: files.disk,
        backups: None,
        keyring: files.keys.map(|keys| Arc::clone(&keys.keyring)),
        seed: HashSeed(1, 2),
        is_verbose: false,
    };
    let verdict = check.run(&mut |line| output += &format!("{line}\n"));
    (verdict.unwrap(), output)
}

/// Returns the error of a node that refuses to start. Otherwise checks that it has every acknowledged write.
fn refusal(disks: &Disks, history: &History, what: &str) -> Option<String> {
    let (files, (verdict, output)) = (disks.data.contents(), verdict(disks));
    let trial = disks.fork();
    let error = World::start(&trial).fatal().map(str::to_owned);
    assert_eq!(
        verdict == Verdict::Damaged,
        error.is_some(),
        "{what}: {error:?}\n{output}"
    );
    match &error {
        Some(error) => {
            assert!(trial.data.contents() == files, "{what}: files were changed");
            assert!(error.contains("marline import"), "{what}: {error}");
        }
        None => check(&disks.fork(), history, what),
    }
    error
}

#[test]
fn no_loss_of_one_file_or_of_a_part_of_it_loses_a_write_silently() {
    for disks in [Disks::plain(), Disks::encrypted()] {
        let it = filled(disks, "always");
        let (disks, history) = (it.disks.crashed(Crash::KeepAll), &it.history);
        assert!(segments(&disks).len() > 2 && !segments(&disks)[0].ends_with("01"));
        for (name, bytes) in disks.data.contents() {
            let is_needed = name.starts_with("wal-") || name == "identity";
            let lost = refusal(
                &without(&disks, std::slice::from_ref(&name)),
                history,
                &format!("no {name}"),
            );
            assert!(lost.is_some() || !is_needed, "{name}");
            let half = &bytes[..bytes.len() / 2];
            refusal(
                &with(&disks, &name, half),
                history,
                &format!("half of {name}"),
            );
            let zeros = [half, &vec![0; bytes.len() - half.len()]].concat();
            refusal(
                &with(&disks, &name, &zeros),
                history,
                &format!("zeros in {name}"),
            );
            let copies = it.earlier.iter().filter_map(|files| files.get(&name));
            for copy in copies.filter(|copy| **copy != bytes) {
                refusal(
                    &with(&disks, &name, copy),
                    history,
                    &format!("an old {name}"),
                );
            }
        }
    }
}

#[test]
fn lost_segments_are_noticed_after_a_power_failure_with_any_sync() {
    for sync in ["always", "1s", "never"] {
        let it = filled(Disks::plain(), sync);
        let disks = it.disks.crashed(Crash::LoseAll);
        let all = segments(&disks);
        assert_eq!(World::start(&disks.fork()).fatal(), None, "{sync}");
        for lost in (0..all.len()).flat_map(|at| [&all[at..], &all[..=at]]) {
            let what = format!("--sync {sync} without {lost:?}");
            assert!(
                refusal(&without(&disks, lost), &it.history, &what).is_some(),
                "{what}"
            );
        }
    }
}

#[test]
fn zeros_over_synced_records_are_noticed_after_a_kill_and_soon_after_a_power_failure() {
    for (sync, seconds, how) in [
        ("always", 0, Crash::KeepAll),
        ("always", 2, Crash::LoseAll),
        ("1s", 3, Crash::LoseAll),
    ] {
        let mut it = filled(Disks::encrypted(), sync);
        it.world.run_for(Duration::from_secs(seconds));
        let disks = without_last_write(&it.disks.crashed(how), it.earlier.last().unwrap());
        let error = refusal(&disks, &it.history, sync).expect(sync);
        assert!(error.contains("that they were synced"), "{error}");
    }
}

#[test]
fn node_starts_without_the_lost_writes_if_the_manifest_is_removed_as_advised() {
    let it = filled(Disks::plain(), "always");
    let disks = without_last_write(
        &it.disks.crashed(Crash::KeepAll),
        it.earlier.last().unwrap(),
    );
    let error = refusal(&disks, &it.history, "zeros").unwrap();
    assert!(error.contains("remove simulated/manifest"), "{error}");
    let kept = it.history[..it.history.len() - 1].to_vec();
    assert_eq!(
        refusal(&without(&disks, &[MANIFEST.to_owned()]), &kept, "accepted"),
        None
    );
}

/// An earlier release leaves the manifest as it is while it begins and removes segments, or replaces all data.
#[test]
fn manifest_that_an_earlier_release_has_ignored_causes_no_error() {
    let mut it = filled(Disks::plain(), "always");
    let disks = it.disks.crashed(Crash::KeepAll);
    let (outdated, before) = (disks.data.contents()[MANIFEST].clone(), segments(&disks));
    let steps = script::parse("SET a 3\nSAVE\nsleep 300");
    it.history.extend(play(
        &mut World::start(&disks),
        &steps,
        &mut Rng::with_seed(1),
        None,
    ));
    assert!(segments(&disks).iter().all(|name| !before.contains(name)));
    assert_eq!(
        refusal(&with(&disks, MANIFEST, &outdated), &it.history, "outdated"),
        None
    );

    let other = Disks::plain();
    let history = play(
        &mut World::start_with(&other, &[], 2),
        &steps,
        &mut Rng::with_seed(1),
        None,
    );
    assert_eq!(
        refusal(
            &with(&other, MANIFEST, &outdated),
            &history,
            "of another node"
        ),
        None
    );
}
