//! The metadata of a snapshot file: which shards it contains, and their positions in their logs.
//!
//! ```text
//!   meta  = shards u16 | parts u16 | part part ... | group group ...
//!   part  = shard u16 | index u64 | entry's term u64 | at_ms u64 | term u64 | vote u64 | keys u64
//!   group = replica u64 | members
//! ```
//!
//! `shards` is the number of shards of the node; a snapshot contains one of them, a backup all. If its highest bit is
//! set, a group follows for each part: the id of the replica that was saved, and the members of its group. Otherwise
//! each replica is the only member and has the id 1. The meta shard, which holds the cluster map, has the number
//! 16,384. `at_ms` is the latest timestamp of the part. `keys` includes expired keys. Integers are little-endian. The
//! tag of each block in the file is the number of its shard, with the bit [`CONTINUES`] if more blocks of that shard
//! follow.

use bytes::Bytes;

use super::members::Members;
use super::section::{HardState, NUMBER_MAX};
use super::state::{AppliedState, SOLE_REPLICA};
use crate::topology::map::META;

/// Bit of a block's tag: the next block belongs to the same shard.
pub const CONTINUES: u32 = 1 << 31;

/// Longest block that is written.
const BLOCK_BYTES_MAX: usize = 4 << 20;
const PART_BYTES: usize = 2 + 6 * 8;
/// Bit of `shards`: groups follow.
const GROUPS: u16 = 1 << 15;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meta {
    /// Number of shards of the node.
    pub shards: u16,
    /// The shards in the file, ordered by number.
    pub parts: Vec<Part>,
}

/// One shard in a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Number of the shard.
    pub shard: u16,
    /// Its position in the log.
    pub applied: AppliedState,
    /// Term and vote; the commit index is that of the last applied entry.
    pub state: HardState,
    /// Number of its keys.
    pub keys: u64,
    /// Id of the replica that was saved.
    pub replica: u64,
    /// Members of its group.
    pub members: Members,
}

/// The entries of a shard as blocks of a snapshot file, with their tags. A block that is too long is split.
pub fn split_block(shard: u16, block: Vec<u8>) -> Vec<(u32, Bytes)> {
    let (mut blocks, mut rest) = (Vec::new(), Bytes::from(block));
    while rest.len() > BLOCK_BYTES_MAX {
        let first = rest.split_to(BLOCK_BYTES_MAX);
        blocks.push((u32::from(shard) | CONTINUES, first));
    }
    blocks.extend((!rest.is_empty()).then_some((u32::from(shard), rest)));
    blocks
}

impl Meta {
    /// The encoded metadata.
    pub fn encode(&self) -> Vec<u8> {
        let has_groups = self.parts.iter().any(Part::needs_group);
        let groups = if has_groups { GROUPS } else { 0 };
        let mut bytes = (self.shards | groups).to_le_bytes().to_vec();
        let parts = u16::try_from(self.parts.len()).expect("there are at most 16,384 shards");
        bytes.extend_from_slice(&parts.to_le_bytes());
        for part in &self.parts {
            bytes.extend_from_slice(&part.shard.to_le_bytes());
            let (applied, state) = (part.applied, part.state);
            for number in [
                applied.index,
                applied.term,
                applied.at_ms,
                state.term,
                state.vote,
                part.keys,
            ] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        for part in self.parts.iter().filter(|_| has_groups) {
            bytes.extend_from_slice(&part.replica.to_le_bytes());
            part.members.put(&mut bytes);
        }
        bytes
    }

    /// Decodes metadata.
    ///
    /// # Errors
    /// The bytes are not what `encode` returns.
    pub fn decode(bytes: &[u8]) -> Result<Meta, String> {
        const INVALID: &str = "the metadata of the snapshot is invalid";
        let (head, parts) = bytes.split_first_chunk::<4>().ok_or(INVALID)?;
        let shards = u16::from_le_bytes([head[0], head[1]]);
        let (shards, has_groups) = (shards & !GROUPS, shards & GROUPS != 0);
        let count = u16::from_le_bytes([head[2], head[3]]);
        let (parts, mut groups) = parts
            .split_at_checked(usize::from(count) * PART_BYTES)
            .ok_or(INVALID)?;
        let mut parts: Vec<Part> = parts.chunks_exact(PART_BYTES).map(part).collect();
        for part in parts.iter_mut().filter(|_| has_groups) {
            let (replica, members) = groups.split_first_chunk::<8>().ok_or(INVALID)?;
            part.replica = u64::from_le_bytes(*replica);
            groups = members;
            part.members = Members::take(&mut groups).ok_or(INVALID)?;
        }
        let ascending = parts.windows(2).all(|pair| pair[0].shard < pair[1].shard);
        let exists = |shard: u16| shard < shards || shard == META;
        let is_valid = |part: &Part| exists(part.shard) && part.is_valid();
        // Groups are left out if no part needs one, so that metadata has one encoding only.
        let is_needless = has_groups && !parts.iter().any(Part::needs_group);
        if is_needless || !groups.is_empty() || !ascending || !parts.iter().all(is_valid) {
            return Err(INVALID.to_owned());
        }
        Ok(Meta { shards, parts })
    }
}

impl Part {
    /// Whether its replica belongs to a cluster, so that its id and group must be encoded.
    fn needs_group(&self) -> bool {
        self.replica != SOLE_REPLICA || !self.members.is_alone(SOLE_REPLICA)
    }

    /// Whether the values can be those of a shard.
    fn is_valid(&self) -> bool {
        let (applied, state) = (self.applied, self.state);
        applied.term <= state.term
            && self.replica > 0
            && [applied.index, applied.at_ms, state.term, self.replica]
                .iter()
                .all(|&it| it <= NUMBER_MAX)
    }
}

fn part(bytes: &[u8]) -> Part {
    let number = |nth: usize| {
        let at = 2 + nth * 8;
        u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
    };
    let index = number(0);
    Part {
        shard: u16::from_le_bytes([bytes[0], bytes[1]]),
        applied: AppliedState {
            index,
            term: number(1),
            at_ms: number(2),
        },
        state: HardState {
            term: number(3),
            vote: number(4),
            commit: index,
        },
        keys: number(5),
        replica: SOLE_REPLICA,
        members: Members::from_voters(&[SOLE_REPLICA]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_with_impossible_values_is_rejected() {
        let part = Part {
            shard: 1,
            applied: AppliedState {
                index: 9,
                term: 2,
                at_ms: 1_700_000_000_000,
            },
            state: HardState {
                term: 3,
                vote: 1,
                commit: 9,
            },
            keys: 4,
            replica: SOLE_REPLICA,
            members: Members::from_voters(&[SOLE_REPLICA]),
        };
        let decoded = |change: &dyn Fn(&mut Part)| {
            let mut part = part.clone();
            change(&mut part);
            let meta = Meta {
                shards: 2,
                parts: vec![part],
            };
            Meta::decode(&meta.encode()).map(|decoded| decoded == meta)
        };
        assert_eq!(decoded(&|_| {}), Ok(true));
        assert_eq!(decoded(&|part| part.shard = META), Ok(true));
        assert_eq!(decoded(&|part| part.replica = 7 << 32), Ok(true));
        assert_eq!(
            decoded(&|part| part.members = Members::from_voters(&[1, 2])),
            Ok(true)
        );
        assert!(decoded(&|part| part.replica = 0).is_err());
        assert!(decoded(&|part| part.members.voters.clear()).is_err());
        assert!(decoded(&|part| part.shard = 2).is_err());
        assert!(decoded(&|part| part.applied.index = u64::MAX).is_err());
        assert!(decoded(&|part| part.applied.at_ms = u64::MAX).is_err());
        assert!(decoded(&|part| part.applied.term = 4).is_err());
        assert!(decoded(&|part| part.state.term = u64::MAX).is_err());
    }
}
