//! `marline restore`, with the backups of every release.

use std::fs;

use super::data::BACKUPS;
use super::sandbox::{RELEASES, Sandbox};

#[test]
fn a_node_starts_from_a_restored_backup_and_accepts_writes() {
    for sandbox in RELEASES.map(Sandbox::of) {
        for (backup, keys) in BACKUPS {
            let directory = format!("from-{backup} {keys}");
            sandbox.run(
                &format!("restore {backup} --data {directory}"),
                0,
                "restored",
            );
            sandbox.run(&format!("check {directory}"), 0, "\nok\n");
            for count in [":1\r\n", ":2\r\n"] {
                let node = sandbox.node(&format!("--data {directory}"));
                sandbox.assert_has_all_data(&node);
                assert!(node.call("SELECT 9\nINCR starts").ends_with(count));
            }
        }
    }
}

#[test]
fn a_new_keyring_encrypts_a_plain_backup() {
    let sandbox = Sandbox::of("4606e55");
    sandbox.run(
        "restore single.backup --data new --encryption-keys new-keys",
        0,
        "created the keyring",
    );
    sandbox.run("check new", 0, "not decrypted: 2");
    sandbox.assert_has_all_data(&sandbox.node("--data new --encryption-keys new-keys"));
}

#[test]
fn force_replaces_a_member_and_keeps_users_and_other_files() {
    let sandbox = Sandbox::of("1480b58");
    sandbox.write("node-1/notes", b"mine");
    sandbox.write(
        "node-1/backups/last",
        &fs::read(sandbox.path("single.backup")).unwrap(),
    );
    sandbox.run(
        "restore node-1/backups/last --data node-1 --force",
        0,
        "kept the unknown file notes",
    );
    assert!(sandbox.path("node-1/notes").exists() && sandbox.path("node-1/backups/last").exists());
    let node = sandbox.node("--data node-1");
    sandbox.assert_has_all_data(&node);
    assert_eq!(node.call("AUTH app golden"), "+OK\r\n");
}

#[test]
fn a_rejected_restore_changes_nothing() {
    let sandbox = Sandbox::of("1480b58");
    let backup = fs::read(sandbox.path("cluster.backup")).unwrap();
    let identity = fs::read(sandbox.path("single/identity")).unwrap();
    sandbox.write("short", &backup[..backup.len() - 1]);
    sandbox.write("single/map.tmp", &backup);
    for (arguments, reason) in [
        ("cluster.backup", "is not empty"),
        ("short --force", "short at byte"),
        ("single/map.tmp --force", "would be removed"),
        (
            "encrypted.backup --force --encryption-keys absent",
            "is encrypted",
        ),
    ] {
        sandbox.run(&format!("restore --data single {arguments}"), 1, reason);
    }
    sandbox.run("restore single.backup", 2, "--data must name");
    let stored = || fs::read(sandbox.path("single/identity")).unwrap();
    assert_eq!(stored(), identity);
    let node = sandbox.node("--data single");
    // The first start adds a line to the identity. The disk thread writes that before this change.
    assert_eq!(node.call("CONFIG SET timeout 600"), "+OK\r\n");
    let identity = stored();
    sandbox.run(
        "restore cluster.backup --data single --force",
        1,
        "nothing was changed",
    );
    sandbox.assert_has_all_data(&node);
    assert_eq!(stored(), identity);
    assert!(!sandbox.path("absent").exists());
}

#[test]
fn no_node_starts_from_an_incomplete_restore() {
    let sandbox = Sandbox::of("4606e55");
    let restore = "restore single.backup --data new --force";
    sandbox.run(restore, 0, "restored");
    let snapshot = sandbox.find("new", "snapshot-0001");
    fs::remove_file(&snapshot).unwrap();
    assert!(
        sandbox
            .failed_start("--data new")
            .contains("snapshot of shard 1 is missing")
    );
    // A directory in the place of the second snapshot interrupts the restore.
    fs::create_dir(&snapshot).unwrap();
    sandbox.run(restore, 1, "was not restored");
    fs::remove_dir(&snapshot).unwrap();
    assert!(
        sandbox
            .failed_start("--data new")
            .contains("a restore was interrupted")
    );
    sandbox.run(restore, 0, "restored");
    sandbox.assert_has_all_data(&sandbox.node("--data new"));
}
