//! The cluster that a program uses, and the two events that end it; without I/O.
//!
//! - A *recovery* replaces the cluster. Its former members may return and acknowledge writes that the recovered nodes
//!   never get. So once any node has listed an id as a former one, the program never uses that id again.
//! - A cluster with `--data none` gets a new id when all its nodes restart. It had no data to keep, so a program that
//!   only serves an application may follow it.

use super::cluster_id::{ClusterId, WrongCluster};
use super::identity::{self, Answer, Expected, Refusal};

/// The warning of a program that follows a restart.
pub const RESTARTED: &str = "the cluster has restarted with --data none: continuing with its new id, without its former keys";

/// An address, and its answer; `None`: it has not been asked, or its reply is pending.
pub type Vote = (String, Option<Answer>);

#[derive(Debug, Clone, Copy)]
struct Replacement {
    former: ClusterId,
    successor: ClusterId,
}

/// Where the nodes of the chosen cluster keep their data, as far as they have reported that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Storage {
    #[default]
    Unknown,
    OnlyMemory,
    SomeDisk,
}

/// The cluster of a program, and what the program has learned from all answers so far.
#[derive(Debug, Default)]
pub struct Choice {
    expected: Expected,
    replacements: Vec<Replacement>,
    storage: Storage,
    follows_restarts: bool,
}

impl Choice {
    /// `expected`: the value of `--cluster-id`.
    pub fn new(expected: Expected) -> Choice {
        Choice {
            expected,
            ..Choice::default()
        }
    }

    /// Lets the program follow a cluster with `--data none` through its restarts, unless the user has named an id.
    pub fn allow_restarts(&mut self) {
        self.follows_restarts |= self.expected == Expected::Undecided;
    }

    pub fn expected(&self) -> Expected {
        self.expected
    }

    /// Forgets the id, and takes the next one that a server reports.
    pub fn forget(&mut self) {
        self.expected = Expected::First;
        self.storage = Storage::Unknown;
    }

    /// Why the chosen cluster must not be used any more, if a recovery has replaced it.
    pub fn replaced(&self) -> Option<WrongCluster> {
        self.replacement_of(self.expected.id()?)
    }

    fn replacement_of(&self, id: ClusterId) -> Option<WrongCluster> {
        let Replacement { former, successor } =
            *self.replacements.iter().find(|it| it.former == id)?;
        Some(WrongCluster::Replaced { former, successor })
    }

    fn note_recoveries(&mut self, answer: &Answer) {
        let Answer::Member(successor, details) = answer else {
            return;
        };
        for &former in &details.former {
            self.replacements.retain(|it| it.former != former);
            self.replacements.push(Replacement {
                former,
                successor: *successor,
            });
        }
    }

    /// [Selects](identity::choose) the cluster of the given addresses, unless one is chosen. Former members have no
    /// vote.
    ///
    /// # Errors
    /// The addresses lead to several clusters.
    pub fn choose(&mut self, given: &[Vote]) -> Result<(), WrongCluster> {
        for answer in given.iter().flat_map(|(_, answer)| answer) {
            self.note_recoveries(answer);
        }
        if self.expected == Expected::Undecided {
            let mut votes = given.to_vec();
            for answer in votes.iter_mut().flat_map(|(_, answer)| answer) {
                if answer
                    .id()
                    .is_some_and(|id| self.replacement_of(id).is_some())
                {
                    *answer = Answer::Unreachable;
                }
            }
            self.expected = identity::choose(&votes)?;
        }
        Ok(())
    }

    /// Checks the answer on a connection.
    pub fn check(&mut self, answer: &Answer) -> Result<(), Refusal> {
        self.note_recoveries(answer);
        self.expected.check(answer)?;
        if let Some(wrong) = self.replaced() {
            return Err(Refusal::Wrong(wrong));
        }
        if let Answer::Member(_, details) = answer {
            self.storage = self.storage.max(match details.is_in_memory {
                true => Storage::OnlyMemory,
                false => Storage::SomeDisk,
            });
        }
        Ok(())
    }

    /// Whether this answer may be from the chosen cluster after a restart that the program follows.
    pub fn may_have_restarted(&self, answer: &Answer) -> bool {
        self.follows_restarts
            && self.storage == Storage::OnlyMemory
            && answer.is_in_memory()
            && answer.id() != self.expected.id()
    }

    /// Takes the id of `answer` if most of the `given` addresses or of the last `members` report it, and none reports
    /// the chosen cluster any more. Returns whether it has.
    pub fn follow_restart(&mut self, answer: &Answer, given: &[Vote], members: &[Vote]) -> bool {
        let Some(id) = answer.id().filter(|_| self.may_have_restarted(answer)) else {
            return false;
        };
        let objects = |(_, vote): &Vote| {
            vote.as_ref().is_none_or(|it| {
                it.id() == self.expected.id() || it.id() == Some(id) && !it.is_in_memory()
            })
        };
        let has_majority = |votes: &[Vote]| {
            let answers = votes.iter().flat_map(|(_, answer)| answer);
            2 * answers.filter(|it| it.id() == Some(id)).count() > votes.len()
        };
        // A stranger would be the majority of a single address.
        let do_given_count = given.len() > 1 || members.len() <= 1;
        let has_restarted = (has_majority(members) || do_given_count && has_majority(given))
            && !given.iter().chain(members).any(objects);
        if has_restarted {
            self.expected = Expected::Id(id);
        }
        has_restarted
    }
}
