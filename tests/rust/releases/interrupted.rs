//! Clusters of earlier releases that were killed amid a loan or a move open whole after a full stop, and finish it.
//! `tests/faults/upgrade/record_interrupted.py` has recorded them.

use std::sync::Arc;

use marline::command::ranges::MAIN;
use marline::directory::loading::{apply_all, load_shards};
use marline::directory::opening::open_existing;
use marline::disk::Disk;
use marline::shard::recovery::Recovery;
use marline::store::ledger::State;

use super::sandbox::{Node, Sandbox, eventually};

/// Formats 4 and 6, and the last release.
const LOANS: [&str; 3] = ["loan-d4206d9", "loan-47c84916", "loan-ce59005b"];
/// Formats 5 and 7, and the last release.
const MOVES: [&str; 3] = ["move-cb5b69d", "move-46a1e976", "move-ce59005b"];
/// Format 5, whose moves did not keep the keys of a tag together.
const SPLIT_TAG: &str = "split-cb5b69d";

pub(super) fn has_recording(name: &str) -> bool {
    LOANS.contains(&name) || MOVES.contains(&name) || name == SPLIT_TAG
}

/// The shards in a directory, after its whole log.
fn shards(sandbox: &Sandbox, directory: &str) -> Vec<Recovery> {
    let disk: Arc<dyn Disk> = Arc::new(open_existing(&sandbox.path(directory)).unwrap());
    let mut shards = load_shards(&disk, &|_| None, &mut |_, _| {})
        .unwrap()
        .shards;
    apply_all(&mut shards).unwrap();
    shards
}

fn ledger(shards: &[Recovery], number: u16) -> &State {
    let shard = shards.iter().find(|it| it.number() == number).unwrap();
    shard.store().ledger().latest()
}

/// The offline tools see the same data as the cluster.
fn assert_is_checked_and_imported(sandbox: &Sandbox) {
    sandbox.run("check node-2", 0, "\nok\n");
    let empty = sandbox.node("--data none");
    let import = format!("import --incomplete {} node-2", empty.address);
    sandbox.run(&import, 0, "");
    sandbox.assert_has_all_data(&empty);
}

/// The recording has stopped its move by a rate of one byte a second.
fn finish_moves(node: &Node) {
    eventually("the setting", || {
        node.call("CONFIG SET move-rate 0") == "+OK\r\n"
    });
    eventually("the end of the moves", || {
        let ranges = node.call("CLUSTER RANGES");
        let is_whole = ranges.starts_with('*') && !ranges.contains("pinned");
        is_whole
            && node
                .call("CLUSTER INFO")
                .contains("marline_moves_pending:0")
    });
}

#[test]
fn a_committed_unit_is_returned_and_an_undecided_one_is_released() {
    for sandbox in LOANS.map(Sandbox::of) {
        // Node 1 has led the first lender, and was stopped before the second lock.
        let stored = shards(&sandbox, "node-2");
        let outbox = ledger(&stored, MAIN).outbox();
        assert!(outbox.keys().any(|&(lender, _)| lender == 1));
        assert!(!ledger(&stored, 1).locks().is_empty());
        assert!(!ledger(&stored, 2).locks().is_empty());
        assert_is_checked_and_imported(&sandbox);
        // The second start reads files of both versions.
        for _ in 0..2 {
            for node in &sandbox.cluster("") {
                sandbox.assert_has_all_data(node);
            }
        }
    }
}

#[test]
fn a_move_ends() {
    for sandbox in MOVES.map(Sandbox::of) {
        let stored = shards(&sandbox, "node-1");
        assert!(!ledger(&stored, MAIN).layout().unwrap().moves.is_empty());
        assert_is_checked_and_imported(&sandbox);
        assert_ends_with_whole_tags(&sandbox);
    }
}

#[test]
fn a_split_tag_is_joined_with_its_pinned_key() {
    let sandbox = Sandbox::of(SPLIT_TAG);
    let stored = shards(&sandbox, "node-1");
    let layout = ledger(&stored, MAIN).layout().unwrap();
    assert!(layout.splits_tag(b"{cache:q}0"));
    assert_is_checked_and_imported(&sandbox);
    assert_ends_with_whole_tags(&sandbox);
}

fn assert_ends_with_whole_tags(sandbox: &Sandbox) {
    let nodes = sandbox.cluster("");
    sandbox.assert_has_all_data(&nodes[1]);
    finish_moves(&nodes[0]);
    sandbox.assert_has_all_data(&nodes[2]);
    drop(nodes);
    for node in &sandbox.cluster("") {
        sandbox.assert_has_all_data(node);
    }
    let stored = shards(sandbox, "node-1");
    let layout = ledger(&stored, MAIN).layout().unwrap();
    assert!(layout.moves.is_empty());
    assert!(!layout.splits_tag(b"{cache:q}0"));
}
