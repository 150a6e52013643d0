//! The members of a Raft group, by replica id.
//!
//! ```text
//!   members = voters u16 | learners u16 | outgoing u16 | next u16 | replica u64 replica u64 ...
//! ```
//!
//! The header has the lengths of the four lists, which follow one after the other, each in ascending order. `outgoing`
//! and `next` are empty except during a membership change. Then the group has a *joint configuration* (Ongaro's thesis,
//! 4.3): a decision needs a majority of the voters and a majority of the outgoing voters, and `next` are outgoing
//! voters that will be learners. Integers are little-endian.

use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

/// Longest list that is decoded.
const REPLICAS_MAX: usize = 1_000;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// They elect the leader, and a majority of them commits entries.
    pub voters: Vec<u64>,
    /// They receive the log and do not vote.
    pub learners: Vec<u64>,
    /// The former voters, during a joint configuration.
    pub outgoing: Vec<u64>,
    /// Outgoing voters that remain as learners.
    pub next: Vec<u64>,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner.
    AddLearner(u64),
    /// Removes a learner.
    Remove(u64),
    /// Enters a joint configuration: majorities of both the old and the new voters are required from now on.
    EnterJoint {
        /// Learners that become voters.
        add: Vec<u64>,
        /// Voters to remove.
        remove: Vec<u64>,
    },
    /// Leaves the joint configuration: only the new voters count from now on.
    LeaveJoint,
}

impl Change {
    /// The change as raft represents it.
    pub(super) fn to_conf_change(&self) -> ConfChangeV2 {
        let mut change = ConfChangeV2::default();
        let mut add = |kind, replica: u64| {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = replica;
            change.mut_changes().push(single);
        };
        match self {
            Change::AddLearner(replica) => add(ConfChangeType::AddLearnerNode, *replica),
            Change::Remove(replica) => add(ConfChangeType::RemoveNode, *replica),
            Change::EnterJoint { add: new, remove } => {
                new.iter().for_each(|&id| add(ConfChangeType::AddNode, id));
                remove
                    .iter()
                    .for_each(|&id| add(ConfChangeType::RemoveNode, id));
            }
            Change::LeaveJoint => {}
        }
        if matches!(self, Change::EnterJoint { .. }) {
            change.set_transition(ConfChangeTransition::Explicit);
        }
        change
    }
}

impl Members {
    /// A group of these voters only.
    pub fn from_voters(voters: &[u64]) -> Members {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        Members {
            voters,
            ..Members::default()
        }
    }

    /// Whether `replica` is the only member.
    #[inline]
    pub fn is_alone(&self, replica: u64) -> bool {
        self.voters == [replica] && self.is_one()
    }

    /// Whether there is a single member.
    pub(super) fn is_one(&self) -> bool {
        self.voters.len() == 1 && self.learners.is_empty() && self.outgoing.is_empty()
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// All members, each once.
    pub fn all(&self) -> Vec<u64> {
        let mut all = [&self.voters[..], &self.learners, &self.outgoing].concat();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The members as raft represents them.
    pub(super) fn to_conf_state(&self) -> ConfState {
        let mut state = ConfState::default();
        state.set_voters(self.voters.clone());
        state.set_learners(self.learners.clone());
        state.set_voters_outgoing(self.outgoing.clone());
        state.set_learners_next(self.next.clone());
        state
    }

    /// The members from raft's representation.
    pub(super) fn from_conf_state(state: &ConfState) -> Members {
        let sorted = |list: &[u64]| {
            let mut list = list.to_vec();
            list.sort_unstable();
            list
        };
        Members {
            voters: sorted(state.get_voters()),
            learners: sorted(state.get_learners()),
            outgoing: sorted(state.get_voters_outgoing()),
            next: sorted(state.get_learners_next()),
        }
    }

    /// Appends the encoded members.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let lists = [&self.voters, &self.learners, &self.outgoing, &self.next];
        for list in lists {
            let len = u16::try_from(list.len()).expect("a group has few replicas");
            out.extend_from_slice(&len.to_le_bytes());
        }
        for replica in lists.into_iter().flatten() {
            out.extend_from_slice(&replica.to_le_bytes());
        }
    }

    /// Decodes members and removes them from the front of `bytes`; `None` if they are incomplete or invalid.
    pub(super) fn take(bytes: &mut &[u8]) -> Option<Members> {
        let (lens, mut rest) = bytes.split_first_chunk::<8>()?;
        let mut list = |nth: usize| -> Option<Vec<u64>> {
            let len = usize::from(u16::from_le_bytes([lens[2 * nth], lens[2 * nth + 1]]));
            let (list, after) = rest.split_at_checked(len * 8)?;
            rest = after;
            let number = |bytes: &[u8]| u64::from_le_bytes(std::array::from_fn(|at| bytes[at]));
            let list: Vec<u64> = list.chunks_exact(8).map(number).collect();
            let is_ascending = list.windows(2).all(|pair| pair[0] < pair[1]);
            (len <= REPLICAS_MAX && is_ascending && !list.contains(&0)).then_some(list)
        };
        let members = Members {
            voters: list(0)?,
            learners: list(1)?,
            outgoing: list(2)?,
            next: list(3)?,
        };
        *bytes = rest;
        members.is_valid().then_some(members)
    }

    fn is_valid(&self) -> bool {
        let is_new = |learner: &u64| !self.voters.contains(learner);
        let is_outgoing = |replica: &u64| self.outgoing.contains(replica);
        !self.voters.is_empty()
            && self.learners.iter().all(is_new)
            && !self.learners.iter().any(is_outgoing)
            && self.next.iter().all(is_outgoing)
            && self.next.iter().all(is_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_decoded_and_invalid_ones_rejected() {
        let members = Members {
            voters: vec![1, 2, 5],
            learners: vec![7],
            outgoing: vec![1, 3],
            next: vec![3],
        };
        let mut bytes = Vec::new();
        members.put(&mut bytes);
        bytes.push(9);
        let mut rest = &bytes[..];
        assert_eq!(Members::take(&mut rest), Some(members.clone()));
        assert_eq!(rest, [9], "the bytes after the members are left");
        let back = Members::from_conf_state(&members.to_conf_state());
        assert_eq!(back, members);
        for cut in 0..bytes.len() - 1 {
            assert_eq!(Members::take(&mut &bytes[..cut]), None, "{cut} bytes");
        }
        let is_rejected = |change: &dyn Fn(&mut Members)| {
            let (mut changed, mut bytes) = (members.clone(), Vec::new());
            change(&mut changed);
            changed.put(&mut bytes);
            Members::take(&mut &bytes[..]).is_none()
        };
        assert!(is_rejected(&|members| members.voters.clear()));
        assert!(is_rejected(&|members| members.voters = vec![2, 1]));
        assert!(is_rejected(&|members| members.voters = vec![0, 1]));
        assert!(is_rejected(&|members| members.learners = vec![1]));
        assert!(is_rejected(&|members| members.next = vec![2]));
    }
}
