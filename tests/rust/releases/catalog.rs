//! The users, functions and tables of earlier releases become one catalog.

use std::sync::Arc;

use marline::directory::opening::{kernel_entropy, open_existing};
use marline::directory::{backup, catalog_file};
use marline::disk::Disk;
use marline::disk::snapshot_file::write::SnapshotWriter;
use marline::wire::rdb::write::libraries_payload;

use super::sandbox::Sandbox;

fn open(sandbox: &Sandbox, directory: &str) -> Arc<dyn Disk> {
    Arc::new(open_existing(&sandbox.path(directory)).unwrap())
}

#[test]
fn the_first_change_replaces_the_files_of_users_and_functions() {
    let sandbox = Sandbox::of("1480b58");
    let disk = open(&sandbox, "single");
    let mut expected = catalog_file::read_stored(&disk).unwrap();
    assert_eq!((expected.users.len(), expected.libraries.len()), (1, 1));
    // As 1480b58 stored TABLE ADD.
    let codes = expected.libraries.values().map(|code| &**code);
    let payload = libraries_payload(codes.chain([&b"#!sql name=t\n't.csv'"[..]]));
    let entropy = &mut kernel_entropy();
    let functions = SnapshotWriter::create(Arc::clone(&disk), "functions", None, entropy, &payload);
    functions.unwrap().finish().unwrap();

    let reply = sandbox.node("--data single").call("CONFIG SET timeout 600");
    assert_eq!(reply, "+OK\r\n");
    let files = ["catalog", "users", "functions"];
    let exist = files.map(|name| sandbox.path("single").join(name).exists());
    assert_eq!(exist, [true, false, false]);
    expected.tables.insert("t".into(), "'t.csv'".into());
    expected.settings.insert("timeout".into(), "600".into());
    assert_eq!(catalog_file::read_stored(&disk).unwrap(), expected);
    let node = sandbox.node("--data single");
    sandbox.assert_has_all_data(&node);
    assert_eq!(node.call("AUTH app golden"), "+OK\r\n");
}

#[test]
fn the_libraries_of_an_earlier_backup_are_its_catalog() {
    let sandbox = Sandbox::of("1480b58");
    let mut expected = catalog_file::read_stored(&open(&sandbox, "single")).unwrap();
    expected.users.clear();
    let disk = open(&sandbox, "");
    let read = backup::read(&disk, "single.backup", &[], &mut |_| {}, &mut |_, _, _| {
        true
    });
    assert_eq!(read.unwrap().catalog, expected);
    sandbox.run("restore single.backup --data new", 0, "restored");
    let restored = catalog_file::read_stored(&open(&sandbox, "new"));
    assert_eq!(restored.unwrap(), expected);
}

#[test]
fn the_users_of_an_earlier_member_are_imported() {
    let sandbox = Sandbox::of("1480b58");
    let node = sandbox.node("--data none");
    let import = format!("import --incomplete {} node-1", node.address);
    sandbox.run(&import, 0, "imported user app\n");
    let replies = node.call("AUTH app golden\nGET saved:1\nDEL saved:1");
    assert!(
        replies.starts_with("+OK\r\n$2\r\nv1\r\n-NOPERM"),
        "{replies}"
    );
}
