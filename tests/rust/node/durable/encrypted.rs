//! Disk faults with encryption at rest and key rotation.

use fastrand::Rng;
use simulation::disk::{Crash, Fault, SimDisk};

use super::script::{self, History, check, play};
use super::world::{Disks, World};
use super::{is_full_run, seed};

/// Checks that no file contains keys or values of clients.
fn check_encrypted(disk: &SimDisk) {
    for (name, bytes) in disk.contents() {
        for word in [&b"canary"[..], b"key-", b"number-"] {
            let found = bytes.windows(word.len()).any(|window| window == word);
            assert!(!found, "{name} contains {}", String::from_utf8_lossy(word));
        }
    }
}

/// Runs a script that rotates the key.
fn play_with_rotation(disks: &Disks) -> History {
    let special = ["SAVE", "BGSAVE", "KEY ROTATE", "BACKUP backup-#"];
    let mut steps = script::random(&mut Rng::with_seed(seed()), 150, &special);
    steps.extend(script::parse(
        "KEY ROTATE\nBACKUP last\nSET key-1 canary-last",
    ));
    let mut world = World::start(disks);
    play(&mut world, &steps, &mut Rng::with_seed(seed()), None)
}

#[test]
fn encrypted_files_contain_no_plaintext_and_survive_faults() {
    let empty = Disks::encrypted();
    let disks = empty.fork();
    let history = play_with_rotation(&disks);
    check_encrypted(&disks.data);
    check_encrypted(&disks.backups);
    assert!(!disks.backups.contents().is_empty());
    check(&disks.crashed(Crash::LoseAll), &history, "no fault");
    let calls = disks.data.calls();
    println!("{calls} calls");
    let stride = if is_full_run() { 1 } else { 41 };
    for call in (0..calls).step_by(stride) {
        for fails in [false, true] {
            let disks = empty.fork();
            match fails {
                true => disks.data.fail_at(call, Fault::Eio, false),
                false => disks.data.crash_at(call),
            }
            let history = play_with_rotation(&disks);
            for how in [Crash::LoseAll, Crash::KeepAll, Crash::Random(call)] {
                let crashed = disks.crashed(how);
                check_encrypted(&crashed.data);
                check(&crashed, &history, &format!("call {call}, {how:?}"));
            }
        }
    }
}
