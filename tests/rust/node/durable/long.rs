//! One data directory over many restarts and crashes, with frequent snapshots.

use std::time::Duration;

use fastrand::Rng;
use simulation::disk::Crash;

use super::script::{self, History, Outcome, play};
use super::world::{Disks, World};
use super::{is_full_run, seeds};

const RUNS: usize = 12;
const STEPS: usize = 60;

fn run_and_crash(seed: u64) {
    println!("seed {seed}");
    let mut rng = Rng::with_seed(seed);
    let mut disks = Disks::plain();
    let mut history = History::new();
    for run in 0..RUNS {
        let what = format!("seed {seed}, run {run}");
        let mut world = World::start_with(&disks, &[], rng.u64(..));
        assert_eq!(world.fatal(), None, "{what}");
        script::resolve(&mut world, &mut history, &disks, &what);
        let steps = script::random(&mut rng, STEPS, &["SAVE", "BGSAVE", "BGSAVE"]);
        if rng.bool() {
            disks.data.crash_at(disks.data.calls() + rng.u64(..150));
        }
        history.extend(play(&mut world, &steps, &mut rng, None));
        world.run_for(Duration::from_millis(rng.u64(..200)));
        disks = disks.crashed(match rng.u8(..4) {
            0 => Crash::LoseAll,
            1 => Crash::KeepAll,
            _ => Crash::Random(rng.u64(..)),
        });
    }
    let done = history
        .iter()
        .filter(|(_, outcome)| matches!(outcome, Outcome::Done(_)));
    assert!(
        done.count() > RUNS * STEPS / 4,
        "most runs must execute many commands"
    );
    script::check(
        &disks,
        &history,
        &format!("seed {seed}, after the last run"),
    );
}

#[test]
fn writes_acknowledged_in_any_run_survive_all_later_crashes() {
    let count = if is_full_run() { 100 } else { 6 };
    seeds(count).for_each(run_and_crash);
}
