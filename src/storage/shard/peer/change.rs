//! The decoder of membership changes in log entries.
//!
//! Raft encodes a membership change with protobuf, and decodes its own proposals. Changes that were received or read
//! from a file are decoded here, by a parser that accepts only what raft writes:
//!
//! ```text
//!   data   = [0x08 transition] change change ...     transition: 1 implicit, 2 explicit; omitted if automatic
//!   change = 0x12 length | [0x08 type] 0x10 id       type: 1 remove, 2 add a learner; omitted to add a voter
//! ```
//!
//! Numbers are LEB128 in their shortest form. Empty data is valid: it leaves a joint configuration.
//!
//! Deliberately absent: the context of a change, which is never used.

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use crate::command::binary::{Malformed, Reader};
use crate::shard::section::NUMBER_MAX;

/// The most members in one change.
pub const CHANGES_MAX: usize = 1_000;

const TRANSITION: u8 = 0x08;
const CHANGE: u8 = 0x12;
const TYPE: u8 = 0x08;
const ID: u8 = 0x10;

/// Decodes and checks a membership change.
///
/// # Errors
/// Raft would not write this, or it changes impossible members.
pub fn check_change(data: &[u8]) -> Result<ConfChangeV2, String> {
    let mut reader = Reader::new(data);
    let mut change = ConfChangeV2::default();
    let mut changes = Vec::new();
    while reader.left() > 0 {
        match reader.byte().map_err(malformed)? {
            TRANSITION if reader.left() + 1 == data.len() => {
                change.set_transition(match reader.number().map_err(malformed)? {
                    1 => ConfChangeTransition::Implicit,
                    2 => ConfChangeTransition::Explicit,
                    other => return Err(format!("a membership change has transition {other}")),
                });
            }
            CHANGE if changes.len() < CHANGES_MAX => {
                let bytes = reader.string().map_err(malformed)?;
                changes.push(single(bytes)?);
            }
            CHANGE => {
                return Err(format!(
                    "a membership change has more than {CHANGES_MAX} members"
                ));
            }
            other => return Err(format!("a membership change has tag {other:#04x}")),
        }
    }
    change.set_changes(changes.into());
    Ok(change)
}

fn single(bytes: &[u8]) -> Result<ConfChangeSingle, String> {
    let mut reader = Reader::new(bytes);
    let mut single = ConfChangeSingle::default();
    let mut tag = reader.byte().map_err(malformed)?;
    if tag == TYPE {
        single.set_change_type(match reader.number().map_err(malformed)? {
            1 => ConfChangeType::RemoveNode,
            2 => ConfChangeType::AddLearnerNode,
            other => return Err(format!("a membership change has type {other}")),
        });
        tag = reader.byte().map_err(malformed)?;
    }
    if tag != ID {
        return Err(format!("the change of a member has tag {tag:#04x}"));
    }
    single.node_id = match reader.number().map_err(malformed)? {
        id @ 1..=NUMBER_MAX => id,
        id => return Err(format!("the replica id {id} is out of range")),
    };
    match reader.left() {
        0 => Ok(single),
        left => Err(format!("{left} bytes follow the change of a member")),
    }
}

fn malformed(error: Malformed) -> String {
    format!("a membership change: {error}")
}

#[cfg(test)]
mod tests {
    use protobuf::Message as _;

    use super::*;

    fn encoded(transition: ConfChangeTransition, changes: &[(ConfChangeType, u64)]) -> Vec<u8> {
        let mut change = ConfChangeV2::default();
        change.set_transition(transition);
        for &(kind, id) in changes {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = id;
            change.mut_changes().push(single);
        }
        change.write_to_bytes().expect("changes can be encoded")
    }

    #[test]
    fn changes_encoded_by_raft_are_decoded() {
        let seed = std::env::var("MARLINE_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("MARLINE_SEED={seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let transitions = [
            ConfChangeTransition::Auto,
            ConfChangeTransition::Implicit,
            ConfChangeTransition::Explicit,
        ];
        let kinds = [
            ConfChangeType::AddNode,
            ConfChangeType::RemoveNode,
            ConfChangeType::AddLearnerNode,
        ];
        for _ in 0..2_000 {
            let transition = transitions[random.usize(..3)];
            let changes: Vec<(ConfChangeType, u64)> = (0..random.usize(..6))
                .map(|_| {
                    let id = random.u64(..=NUMBER_MAX) >> random.u32(..62);
                    (kinds[random.usize(..3)], id.max(1))
                })
                .collect();
            let data = encoded(transition, &changes);
            let read = check_change(&data).expect("encoded by raft");
            assert_eq!(read.get_transition(), transition);
            let of = |it: &ConfChangeSingle| (it.get_change_type(), it.node_id);
            assert_eq!(read.changes.iter().map(of).collect::<Vec<_>>(), changes);
            let again = read.write_to_bytes();
            assert_eq!(again.expect("changes can be encoded"), data);
        }
    }

    #[test]
    fn other_encodings_are_rejected() {
        let invalid: [&[u8]; 15] = [
            b"\x08",                         // a transition without a value
            b"\x08\x00",                     // a transition that is always omitted
            b"\x08\x03",                     // an unknown transition
            b"\x08\x81\x00",                 // a number longer than necessary
            b"\x08\x01\x08\x01",             // two transitions
            b"\x12\x02\x10\x01\x08\x01",     // a transition after the changes
            b"\x12\x00",                     // a change without an id
            b"\x12\x02\x10\x00",             // the id 0
            b"\x12\x03\x10\x01",             // a length beyond the end
            b"\x12\x04\x08\x00\x10\x01",     // a type that is always omitted
            b"\x12\x04\x08\x03\x10\x01",     // an unknown type
            b"\x12\x04\x10\x01\x08\x01",     // fields in the wrong order
            b"\x12\x04\x10\x01\x10\x01",     // two ids
            b"\x1a\x01x",                    // a context
            b"\x0b\x0b\x0b\x0b\x0c\x0c\x0c", // nested groups, at which protobuf's parser recurses
        ];
        for data in invalid {
            assert!(check_change(data).is_err(), "{}", data.escape_ascii());
        }
        let mut out_of_range = vec![CHANGE, 11, ID];
        out_of_range.extend([[0xFF; 9].as_slice(), &[0x01]].concat());
        assert!(check_change(&out_of_range).is_err());
    }

    #[test]
    fn changes_of_more_than_1000_members_are_rejected() {
        let many = |count: u64| {
            let changes: Vec<_> = (1..=count)
                .map(|id| (ConfChangeType::AddNode, id))
                .collect();
            check_change(&encoded(ConfChangeTransition::Explicit, &changes))
        };
        assert_eq!(many(1_000).map(|change| change.changes.len()), Ok(1_000));
        assert!(many(1_001).is_err());
    }

    #[test]
    fn empty_change_leaves_a_joint_configuration() {
        assert!(check_change(b"").is_ok_and(|change| change.leave_joint()));
    }
}
