//! Crashes while a node starts, and repeated restarts.

use std::time::Duration;

use fastrand::Rng;
use simulation::disk::Crash;

use super::script::{self, play};
use super::world::{Disks, World};
use super::{is_full_run, seeds};

/// Crashes in a row during a start.
const CRASHES: usize = 4;

/// Disks of a node that crashed during a script, at some disk call.
fn crashed_disks(seed: u64) -> Disks {
    println!("seed {seed}");
    let mut rng = Rng::with_seed(seed);
    let steps = script::random(&mut rng, 150, &["SAVE", "BGSAVE"]);
    let disks = Disks::plain();
    disks.data.crash_at(rng.u64(50..400));
    let mut world = World::start(&disks);
    play(&mut world, &steps, &mut rng, None);
    disks.crashed(Crash::Random(seed))
}

fn dump_of(disks: &Disks) -> String {
    let mut world = World::start(&disks.fork());
    assert_eq!(world.fatal(), None);
    script::dump_after_expiry(&mut world)
}

#[test]
fn crashes_during_a_start_change_no_data() {
    let count = if is_full_run() { 40 } else { 4 };
    for seed in seeds(count) {
        let disks = crashed_disks(seed);
        let dump = dump_of(&disks);
        let trial = disks.fork();
        let before = trial.data.calls();
        drop(World::start(&trial));
        for call in before..trial.data.calls() {
            let mut rng = Rng::with_seed(call);
            let mut trial = disks.fork();
            trial.data.crash_at(call);
            for crash in 0..CRASHES {
                let mut world = World::start(&trial);
                world.run_for(Duration::from_millis(rng.u64(..300)));
                trial = trial.crashed(match crash {
                    0 => Crash::LoseAll,
                    _ => Crash::Random(rng.u64(..)),
                });
                let next = trial.data.calls() + rng.u64(..12);
                trial.data.crash_at(next);
            }
            trial.data.heal();
            assert_eq!(
                dump_of(&trial),
                dump,
                "seed {seed}, call {call}: {:?}",
                trial.data
            );
        }
    }
}

#[test]
fn repeated_restarts_change_no_data() {
    let mut disks = crashed_disks(7);
    let dump = dump_of(&disks);
    for restart in 0..50 {
        let mut world = World::start(&disks);
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.fatal(), None);
        disks = disks.crashed(Crash::Random(restart));
        assert_eq!(dump_of(&disks), dump, "restart {restart}");
    }
}
