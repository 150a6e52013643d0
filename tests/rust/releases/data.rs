//! The directories and backups of every release are read completely.

use std::fs;

use super::interrupted;
use super::sandbox::{RELEASES, Sandbox, golden};

/// The recordings of the formats for module types, indexes and cold values; what an import of each reports.
const MODULES: [(&str, &str); 6] = [
    ("format-8", "indexes created: 2"),
    ("format-9", "imported: 15,"),
    ("format-10", "indexes created: 2"),
    ("format-11", "imported: "),
    ("format-12", "imported: "),
    ("format-13", "imported: 7,"),
];
const KEYRING: &str = "--encryption-keys keyring";
pub(super) const BACKUPS: [(&str, &str); 3] = [
    ("single.backup", ""),
    ("encrypted.backup", KEYRING),
    ("cluster.backup", ""),
];

#[test]
fn every_recording_is_tested() {
    for entry in fs::read_dir(golden("")).unwrap().flatten() {
        let name = entry.file_name().into_string().unwrap();
        assert!(
            entry.path().is_file()
                || RELEASES.contains(&&*name)
                || MODULES.iter().any(|it| it.0 == name)
                || interrupted::has_recording(&name),
            "add {name} to RELEASES"
        );
    }
}

#[test]
fn directories_are_checked_imported_and_opened() {
    for sandbox in RELEASES.map(Sandbox::of) {
        for directory in ["single", &format!("encrypted {KEYRING}")] {
            sandbox.run(&format!("check {directory}"), 0, "\nok\n");
            let empty = sandbox.node("--data none");
            sandbox.run(&format!("import {} {directory}", empty.address), 0, "");
            sandbox.assert_has_all_data(&empty);
            // The second start reads files of both versions.
            for count in [":1\r\n", ":2\r\n"] {
                let node = sandbox.node(&format!("--data {directory}"));
                sandbox.assert_has_all_data(&node);
                assert!(node.call("SELECT 9\nINCR starts").ends_with(count));
            }
        }
        assert!(!sandbox.path("single/reserve").exists());
    }
}

#[test]
fn module_types_and_indexes_are_checked_imported_restored_and_opened() {
    for (name, report) in MODULES {
        let sandbox = Sandbox::of(name);
        sandbox.run("check single", 0, "\nok\n");
        sandbox.run("restore single.backup --data restored", 0, "restored");
        for directory in ["single", "restored"] {
            sandbox.assert_has_all_data(&sandbox.node(&format!("--data {directory}")));
        }
        let empty = sandbox.node("--data none");
        let import = format!("import {} single.backup", empty.address);
        sandbox.run(&import, 0, report);
        sandbox.assert_has_all_data(&empty);
    }
}

#[test]
fn clusters_are_checked_and_opened() {
    for sandbox in RELEASES.map(Sandbox::of) {
        sandbox.run("check node-2", 0, "\nok\n");
        let has_users = sandbox.recorded("names.txt").contains("acl|setuser");
        for node in &sandbox.cluster("") {
            sandbox.assert_has_all_data(node);
            assert_eq!(node.call("AUTH app golden") == "+OK\r\n", has_users);
        }
    }
}

#[test]
fn stored_users_keep_their_passwords_and_permissions() {
    let sandbox = Sandbox::of("1480b58");
    let replies = sandbox
        .node("--data single")
        .call("AUTH app golden\nGET saved:1\nDEL saved:1");
    assert!(
        replies.starts_with("+OK\r\n$2\r\nv1\r\n-NOPERM"),
        "{replies}"
    );
}

#[test]
fn a_rotated_keyring_is_readable_by_1480b58() {
    let title = |keyring: &str| keyring.lines().next().unwrap().to_owned();
    let expected = title(&fs::read_to_string(golden("1480b58/keyring")).unwrap());
    for sandbox in RELEASES.map(Sandbox::of) {
        let options = format!("--data encrypted {KEYRING}");
        assert_eq!(sandbox.node(&options).call("KEY ROTATE"), "$1\r\n3\r\n");
        sandbox.assert_has_all_data(&sandbox.node(&options));
        let rotated = fs::read_to_string(sandbox.path("keyring")).unwrap();
        assert_eq!(
            (title(&rotated), rotated.lines().count()),
            (expected.clone(), 4)
        );
    }
}

#[test]
fn a_keyring_may_be_saved_by_any_editor() {
    let sandbox = Sandbox::of("4606e55");
    let keyring = sandbox.recorded("keyring");
    for edited in [
        format!("\u{feff}{}", keyring.replace('\n', "\r\n")),
        keyring.replace('\n', " \n\n# a note\n").replace(' ', "\t"),
        keyring.split_once('\n').unwrap().1.trim_end().to_owned(),
    ] {
        sandbox.write("keyring", edited.as_bytes());
        sandbox.run(
            &format!("backup --verify encrypted.backup {KEYRING}"),
            0,
            "\nok\n",
        );
    }
}

#[test]
fn backups_are_verified_and_imported() {
    for sandbox in RELEASES.map(Sandbox::of) {
        for (backup, keys) in BACKUPS {
            sandbox.run(&format!("backup --verify {backup} {keys}"), 0, "\nok\n");
            let node = sandbox.node("--data none");
            sandbox.run(&format!("import {} {backup} {keys}", node.address), 0, "");
            sandbox.assert_has_all_data(&node);
        }
        sandbox.run("backup --verify encrypted.backup", 0, "was not decrypted");
    }
}

#[test]
fn other_files_are_not_taken_for_old_backups() {
    let sandbox = Sandbox::of("4606e55");
    let read = |directory, prefix| fs::read(sandbox.find(directory, prefix)).unwrap();
    for content in [
        read("single", "identity"),
        read("single", "snapshot"),
        read("", "single.backup").repeat(2),
    ] {
        sandbox.write("other", &content);
        sandbox.run("backup --verify other", 1, "this is not a backup");
    }
}
