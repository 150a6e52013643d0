//! Random sequences of moves and steps on a layout.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use marline_protocol::command::codec::{Encoded, Key};
use marline_protocol::command::encode::Change;
use marline_protocol::command::layout::bundle::{Bundle, Copying, Hindrance, Marking, Stage};
use marline_protocol::command::layout::{Layout, POSITIONS};
use marline_protocol::command::loan::{Claim, Extent, Record};
use marline_protocol::command::op::{Action, Encoding, Event, Op};
use marline_protocol::command::ranges::{Move, Ranges};
use marline_protocol::slot::SLOTS;
use marline_storage::store::databases::Databases;
use marline_storage::store::{HashSeed, Stamp};

fn draw_move(rng: &mut Rng) -> Move {
    let prefix = Key::from(["", "a", "ab", "b"][rng.usize(..4)].as_bytes());
    match rng.u8(..5) {
        0 => Move::Reshard(rng.u16(1..5)),
        1 | 2 => Move::Gather(prefix),
        _ => Move::Spread(prefix, 3),
    }
}

/// The layout with keys that stay in their shards, as stored ones of format 5 have them.
fn pinning(layout: &Layout, keys: impl IntoIterator<Item = (Key, u16)>) -> Layout {
    let mut layout = layout.clone();
    layout.to.pinned.extend(keys);
    layout
}

#[test]
fn only_a_step_changes_an_owner_and_only_that_of_a_key_which_it_locks() {
    let mut rng = Rng::with_seed(crate::settings::seed());
    let keys: Vec<Key> = (0..60)
        .map(|it| {
            format!("{}{it}", ["a", "ab", "b", "c", "x{ab}"][it % 5])
                .as_bytes()
                .into()
        })
        .collect();
    for first in [1, 2, 3].repeat(6) {
        let (mut layout, mut former) = (Layout::first(first), BTreeSet::new());
        for _ in 0..100 {
            let (mut positions, request) = (0..0, draw_move(&mut rng));
            let next = if layout.moves.is_empty() || layout.moves.len() < 3 && rng.u8(..5) == 0 {
                let next = layout.accept(&request, 0).unwrap_or_else(|| layout.clone());
                match (&request, next.goal()) {
                    (Move::Reshard(shards), goal) => assert_eq!(goal.slots.shards, *shards),
                    (Move::Spread(prefix, _), goal) => assert!(goal.range_of(prefix).1),
                    (Move::Unite, _) => unreachable!("it is not drawn"),
                    (Move::Gather(prefix), goal) => assert!(
                        goal.prefixes
                            .iter()
                            .all(|it| !(*it.1 && it.0.starts_with(prefix)))
                    ),
                }
                next
            } else {
                positions = layout.next_positions(rng.u64(1..POSITIONS / 2));
                let large = keys
                    .iter()
                    .filter(|key| layout.moves_in(&positions, key) && rng.u8(..20) == 0);
                let pinned: BTreeMap<Key, u16> =
                    large.map(|key| (key.clone(), layout.owner(key))).collect();
                pinning(&layout, pinned).after_step(positions.end, ((rng.u64(..), 0), 0))
            };
            for key in &keys {
                let (old, new) = (layout.owner(key), next.owner(key));
                assert!(
                    old == new
                        || layout.moves_in(&positions, key)
                            && (old == 0 || layout.from.loses(old, &layout.to)),
                    "{layout:?}"
                );
                former.extend([(key, old), (key, new)]);
            }
            assert!(
                former
                    .iter()
                    .all(|(key, shard)| next.homes(key).contains(shard))
            );
            layout = Layout::decode(&next.encode()).unwrap();
            assert_eq!(layout, next);
        }
    }
}

#[test]
fn further_shards_take_their_share_and_no_other_slot_moves() {
    let (before, mut counts) = (Ranges::first(16), [0; 20]);
    let after = before.after(&Move::Reshard(20), 16);
    for slot in 0..SLOTS {
        let shard = after.slots.of(slot);
        assert!(shard >= 16 || shard == before.slots.of(slot));
        counts[usize::from(shard)] += 1;
    }
    assert!(
        counts.iter().all(|it| (819..=820).contains(it)),
        "{counts:?}"
    );
}

/// Stored layouts must keep their meaning: the keys in a directory are where they say.
#[test]
fn the_records_of_a_move_and_the_owners_that_they_give_never_change() {
    let mut layout = Layout::first(1)
        .accept(&Move::Spread(Key::from(&b"c:"[..]), 4), 5)
        .unwrap();
    for request in [Move::Reshard(6), Move::Gather(Key::from(&b"c:1"[..]))] {
        layout = layout.accept(&request, 6).unwrap();
    }
    let (mut lines, large) = (String::new(), Key::from(&b"c:large"[..]));
    while !layout.moves.is_empty() {
        let positions = layout.next_positions(POSITIONS / 2);
        let pinned = layout
            .moves_in(&positions, &large)
            .then(|| (large.clone(), layout.owner(&large)));
        layout = pinning(&layout, pinned).after_step(positions.end, ((1, 2), 7));
        lines.extend((0..20).map(|it| layout.owner(format!("c:{it}").as_bytes()).to_string()));
        let claim = Claim {
            extent: Extent::Step(positions.start, positions.end),
            ..Claim::default()
        };
        for bytes in [
            claim.encode(),
            Record::Step(layout.boundary).encode(),
            Record::Layout(layout.clone().into()).encode(),
        ] {
            lines.push(' ');
            lines.extend(bytes.iter().map(|it| format!("{it:02x}")));
        }
        lines.push('\n');
    }
    assert!(
        lines == include_str!("../../golden/layouts.txt"),
        "now:\n{lines}"
    );
}

/// The same for format 7: a pinned key joins its tag, and then tags move whole, are copied, or stay.
#[test]
fn the_records_of_bundles_and_the_owners_that_they_give_never_change() {
    let (key, times) = (|text: &str| Key::from(text.as_bytes()), ((1, 2), 7));
    let mut layout = Layout::first(1)
        .accept(&Move::Spread(key("c:"), 4), 5)
        .unwrap();
    while !layout.moves.is_empty() {
        let end = layout.next_positions(POSITIONS).end;
        let pinned = (end > 0).then(|| (key("{c:1}large"), 0));
        layout = pinning(&layout, pinned).after_step(end, times);
    }
    layout = layout
        .extended(8)
        .accept(&Move::Gather(key("c:")), 6)
        .unwrap()
        .forced()
        .unwrap();
    assert_eq!(layout.moves, [Move::Unite, Move::Gather(key("c:"))]);
    let (bundle, mut records, mut lines) = (Bundle::Tag(key("c:1")), Vec::new(), String::new());
    while !layout.moves.is_empty() {
        layout = layout.after_step(layout.next_positions(POSITIONS / 2).end, times);
        let owners =
            |tag| ["a", "b", "large"].map(|it| layout.owner(format!("{{c:{tag}}}{it}").as_bytes()));
        assert!(!layout.is_by_tag() || (0..8).map(owners).all(|[a, b, c]| a == b && b == c));
        lines.extend((0..8).flat_map(owners).map(|it| it.to_string()));
        lines.push('\n');
        records.push(Record::Layout(layout.clone().into()));
    }
    let sending = Copying {
        bundle: bundle.clone(),
        source: 1,
        target: 2,
        stage: Stage::Sending(3, 4),
    };
    let purging = Copying {
        bundle: Bundle::Key(key("k")),
        ..sending.abandoned()
    };
    records.extend([
        Record::Mark(sending.marking(1)),
        Record::Mark(purging.marking(2)),
        Record::Mark(None),
        Record::Piece("items".into(), true),
        Record::Purge(1, 2),
    ]);
    for (copying, hindrance) in [(sending, Hindrance::Writes), (purging, Hindrance::Space)] {
        let next = layout.with_copying(Some(copying), Some(&(bundle.clone(), 1, hindrance)));
        assert_eq!(next.owner(b"x{c:1}"), 1);
        records.push(Record::Layout(next.into()));
    }
    for record in records {
        let bytes = record.encode();
        assert_eq!(Record::decode(&bytes).unwrap(), record);
        lines.extend(bytes.iter().map(|it| format!("{it:02x}")));
        lines.push('\n');
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../golden/bundles.txt");
    assert!(
        lines == std::fs::read_to_string(path).unwrap_or_default(),
        "now:\n{lines}"
    );
}

#[test]
fn a_hidden_tag_counts_an_expired_key_that_an_earlier_move_has_left() {
    let mut layout = Layout::first(2)
        .extended(10)
        .accept(&Move::Reshard(3), 10)
        .unwrap();
    while !layout.moves.is_empty() {
        layout = layout.after_step(layout.next_positions(POSITIONS).end, ((1, 2), 30));
    }
    let action = Action::Put {
        event: Event::Restore,
        encoding: Encoding::Plain,
        value: b"v",
        expire_at_ms: Some(20),
    };
    let marking = Marking {
        bundle: Bundle::Tag(b"t"[..].into()),
        is_hidden: true,
    };
    let mut store = Databases::new(HashSeed(1, 2));
    for (at_ms, change) in [
        (
            15,
            Change::One(Op {
                db: 0,
                key: b"{t}a",
                action,
            }),
        ),
        (30, Change::Loan(&Record::Layout(layout.into()).encode())),
        (40, Change::Loan(&Record::Mark(Some(marking)).encode())),
    ] {
        store.change(&change, Stamp::committed(at_ms), &mut |_, _, _| {});
    }
    assert_eq!(store.hidden_keys(), 1);
}
