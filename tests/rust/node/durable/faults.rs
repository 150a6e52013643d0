//! One fault in each run, at every call of the disk in turn.

use fastrand::Rng;
use simulation::disk::{Crash, Fault};

use super::script::{self, Step, check, play};
use super::world::{Disks, World};
use super::{is_full_run, seed};

const SPECIAL: [&str; 3] = ["SAVE", "BGSAVE", "BACKUP backup-#"];
const STEPS: usize = 200;

/// Returns the script, and the number of disk calls that it causes without a fault.
fn script_and_calls(disks: &Disks, special: &[&str]) -> (Vec<Step>, u64) {
    let steps = script::random(&mut Rng::with_seed(seed()), STEPS, special);
    let disks = disks.fork();
    let mut world = World::start(&disks);
    let history = play(&mut world, &steps, &mut Rng::with_seed(seed()), None);
    check(&disks.crashed(Crash::LoseAll), &history, "no fault");
    (steps, disks.data.calls())
}

/// Runs the script with one fault, at every `stride`th disk call from `first` on.
fn at_calls(first: usize, stride: usize, mut run: impl FnMut(&[Step], u64)) {
    let (steps, calls) = script_and_calls(&Disks::plain(), &SPECIAL);
    let stride = if is_full_run() { 1 } else { stride };
    let first = (first + seed() as usize) % stride;
    println!("{calls} calls");
    assert!(calls > 100, "the script must write to the disk");
    for call in (0..calls).skip(first).step_by(stride) {
        run(&steps, call);
    }
}

fn crashes(call: u64) -> [Crash; 4] {
    [
        Crash::LoseAll,
        Crash::KeepAll,
        Crash::Random(call),
        Crash::Random(!call),
    ]
}

fn disk_error(is_sticky: bool, first: usize, stride: usize) {
    at_calls(first, stride, |steps, call| {
        let disks = Disks::plain();
        disks.data.fail_at(call, Fault::Eio, is_sticky);
        let mut world = World::start(&disks);
        let mut rng = Rng::with_seed(seed());
        let history = play(&mut world, steps, &mut rng, None);
        // The failing call may belong to a snapshot that is still being written.
        world.run_until(|world| world.has_stopped);
        let fatal = world.fatal().unwrap_or_default();
        assert!(
            !fatal.is_empty(),
            "call {call} failed and the node did not stop"
        );
        for how in crashes(call) {
            check(
                &disks.crashed(how),
                &history,
                &format!("call {call} failed, {how:?}"),
            );
        }
    });
}

#[test]
fn a_single_disk_error_stops_the_node_without_data_loss() {
    disk_error(false, 3, 17);
}

#[test]
fn a_failed_disk_stops_the_node_without_data_loss() {
    disk_error(true, 5, 29);
}

#[test]
fn acknowledged_writes_survive_a_power_failure_at_any_disk_call() {
    at_calls(1, 11, |steps, call| {
        let disks = Disks::plain();
        disks.data.crash_at(call);
        let mut world = World::start(&disks);
        let history = play(&mut world, steps, &mut Rng::with_seed(seed()), None);
        for how in crashes(call) {
            check(
                &disks.crashed(how),
                &history,
                &format!("power failure at call {call}, {how:?}"),
            );
        }
    });
}

fn full_disk(is_sticky: bool, first: usize, stride: usize) {
    at_calls(first, stride, |steps, call| {
        let disks = Disks::plain();
        let mut world = World::start(&disks);
        let call = call.max(disks.data.calls());
        disks.data.fail_at(call, Fault::Enospc, is_sticky);
        let mut rng = Rng::with_seed(seed());
        let mut history = play(&mut world, steps, &mut rng, Some(&disks.data));
        let what = format!("no space at call {call}");
        // Some calls need no space unless the file system copies on write. If one of them fails, the node stops.
        if world.fatal().is_some() {
            check(&disks.crashed(Crash::LoseAll), &history, &what);
            check(&disks.crashed(Crash::Random(call)), &history, &what);
            return;
        }
        disks.data.heal();
        world.run_for(std::time::Duration::from_secs(3));
        let last = play(&mut world, &script::parse("SET the end"), &mut rng, None);
        assert_eq!(last[0].1, script::Outcome::Done("OK".to_owned()), "{what}");
        history.extend(last);
        check(&disks.crashed(Crash::LoseAll), &history, &what);
        check(&disks.crashed(Crash::Random(call)), &history, &what);
    });
}

#[test]
fn a_single_enospc_does_not_stop_the_node() {
    full_disk(false, 2, 17);
}

#[test]
fn a_full_disk_does_not_stop_the_node() {
    full_disk(true, 7, 23);
}
